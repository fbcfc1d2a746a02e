//! The election of the sentinel that leads a failover.

use std::collections::BTreeMap;

use super::failover::{DESYNC_US, Reason, Step};
use super::master::{Master, PeerSentinel};
use super::{Crash, Period, Sentinel};

impl Sentinel {
    /// Votes for the first candidate that asks in an epoch. Returns the candidate and the epoch of this sentinel's
    /// latest vote for the master `name`.
    pub(super) fn vote(&mut self, name: &str, epoch: u64, candidate: &str) -> Option<(String, u64)> {
        // An epoch that is far ahead gets no vote, because adopting it could use up the range of epochs.
        if !self.is_plausible_epoch(epoch) {
            return self.masters.get(name)?.vote.clone();
        }
        if epoch > self.current_epoch {
            self.current_epoch = epoch;
            self.needs_save = true;
            self.emit_event(name, "+new-epoch", &epoch.to_string());
        }
        let now = self.now.mono;
        let delay = self.rng.below(DESYNC_US);
        let master = self.masters.get_mut(name)?;
        let last_epoch = master.vote.as_ref().map_or(0, |(_, epoch)| *epoch);
        debug_assert!(last_epoch <= self.current_epoch, "the current epoch covers every vote cast");
        let has_voted = last_epoch >= epoch;
        let is_outdated = epoch < self.current_epoch;
        if !has_voted && !is_outdated {
            master.vote = Some((candidate.to_owned(), epoch));
            if candidate != self.id {
                // Give the candidate that got the vote time to complete its failover.
                master.last_failover = Some(now.plus_us(delay));
            }
            self.needs_save = true;
            self.emit_event(name, "+vote-for-leader", &format!("{candidate} {epoch}"));
        }
        self.masters.get(name)?.vote.clone()
    }

    /// Casts this sentinel's vote for the leading candidate, or for itself if there is none, and counts the votes of
    /// `epoch`. Returns the ID of the candidate that has enough votes, if any.
    fn vote_and_find_leader(&mut self, name: &str, epoch: u64) -> Option<String> {
        let master = self.masters.get(name)?;
        let needed = master.votes_needed();
        let mut votes = peer_votes(master, epoch);
        let candidate = leading_candidate(&votes).unwrap_or(&self.id).clone();
        let own_vote = self.vote(name, epoch, &candidate);
        // A vote counts once it is on disk. As in Redis, an unwritable file does not prevent a failover.
        let may_count_own_vote = self.is_saved() || self.is_save_failing;
        if may_count_own_vote && let Some(candidate) = candidate_in_epoch(&own_vote, epoch) {
            *votes.entry(candidate.clone()).or_default() += 1;
        }
        let leader = leading_candidate(&votes)?;
        if votes[leader] >= needed { Some(leader.clone()) } else { None }
    }

    /// Runs `Step::WaitStart`: advances if this sentinel may lead the failover, and aborts if the election has failed.
    pub(super) fn count_votes(&mut self, name: &str) {
        let now = self.now.mono;
        let election_us = self.period_us(Period::Election);
        let Some(master) = self.masters.get(name) else { return };
        let Some(failover) = master.failover.clone() else { return };
        let timeout_us = election_us.min(master.failover_timeout_us());
        let text = master.text(&self.names);
        // This also casts this sentinel's own vote, even in an operator's failover, which ignores the result.
        let leader = self.vote_and_find_leader(name, failover.epoch);
        let needs_election = failover.reason == Reason::Down;
        let is_elected = leader.as_ref() == Some(&self.id);
        if is_elected || !needs_election {
            self.emit_event(name, "+elected-leader", &text);
            self.crash_if_simulated(Crash::AfterElection);
            self.enter_step(name, Step::SelectSlave);
            self.emit_event(name, "+failover-state-select-slave", &text);
        } else if self.is_split(name, failover.epoch) {
            self.abort(name, "-failover-abort-not-elected", &text);
            // No sentinel leads a failover in this epoch.
            self.allow_prompt_retry(name);
        } else if now.since(failover.since) > timeout_us {
            self.abort(name, "-failover-abort-not-elected", &text);
        }
    }

    /// Is the vote split? Enough sentinels have voted in this epoch to elect a leader, but the remaining reachable ones
    /// cannot give any candidate enough votes.
    fn is_split(&self, name: &str, epoch: u64) -> bool {
        let Some(master) = self.masters.get(name) else { return false };
        let mut votes = peer_votes(master, epoch);
        if let Some(candidate) = candidate_in_epoch(&master.vote, epoch) {
            *votes.entry(candidate.clone()).or_default() += 1;
        }
        let may_vote = |peer: &&PeerSentinel| peer.sdown.is_none() && candidate_in_epoch(&peer.vote, epoch).is_none();
        let undecided_count = master.sentinels.values().filter(may_vote).count();
        let cast_count: usize = votes.values().sum();
        let needed = master.votes_needed();
        let can_any_win = votes.values().any(|count| count + undecided_count >= needed);
        cast_count >= needed && !can_any_win
    }
}

/// The number of votes that each candidate has received from the other sentinels in `epoch`.
fn peer_votes(master: &Master, epoch: u64) -> BTreeMap<String, usize> {
    let mut votes = BTreeMap::new();
    for peer in master.sentinels.values() {
        if let Some(candidate) = candidate_in_epoch(&peer.vote, epoch) {
            *votes.entry(candidate.clone()).or_default() += 1;
        }
    }
    votes
}

/// The candidate of a sentinel's latest vote, if that vote was cast in `epoch`.
fn candidate_in_epoch(vote: &Option<(String, u64)>, epoch: u64) -> Option<&String> {
    let (candidate, vote_epoch) = vote.as_ref()?;
    (*vote_epoch == epoch).then_some(candidate)
}

/// The candidate with the most votes. The greatest ID wins a tie.
fn leading_candidate(votes: &BTreeMap<String, usize>) -> Option<&String> {
    let (candidate, _) = votes.iter().max_by_key(|(_, count)| **count)?;
    Some(candidate)
}
