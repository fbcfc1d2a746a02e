//! Failover: a leader is elected, the best replica is promoted, and the other replicas are reconfigured. Steps advance
//! on what servers report in INFO, never on their command replies. Servers that have the wrong role or the wrong master
//! are corrected here as well.
//!
//! A failover starts when the master is objectively down (`odown`: a quorum of sentinels agrees), or on SENTINEL
//! FAILOVER. `sdown` means that this sentinel considers a server down. The steps follow each other in this order:
//!
//! | `Step` | advances when | aborts when |
//! |---|---|---|
//! | `WaitStart` | this sentinel is elected, or the failover is an operator's | the vote is split or times out |
//! | `SelectSlave` | a replica is chosen | no replica qualifies, or the failover is obsolete |
//! | `SendSlaveofNoone` | the promotion is sent | the replica is forgotten, or the step is late |
//! | `WaitPromotion` | the replica reports that it is a master | the step is late |
//! | `ReconfSlaves` | all other replicas are done or down, or `failover-timeout` passes | never |
//!
//! A step is late after `failover-timeout`, or once a crashed master that has paused for the failover may resume writes.
//!
//! In the last step, each other replica passes through the states of `Reconf`: `None`, `Sent` (SLAVEOF is sent),
//! `InProgress` (it reports the new master) and `Done` (its link is up). `switch_master` then ends the failover.
//!
//! Throughout, `name` is the name of a monitored master. An `Instance` holds the connections to one server, and its
//! latest INFO. A server is *foreign* if, under `sync-replication`, it belongs to another master's in-sync set.

use std::collections::BTreeMap;

use super::candidates::RECENT_START_SECONDS;
use super::info::{Role, ServerInfo};
use super::instance::{Instance, InstanceKey, KILL_NORMAL, KILL_PUBSUB, REWRITE};
use super::master::{Master, PeerSentinel, Replica};
use super::{Address, Crash, EPOCH_MAX, Output, Period, Sentinel};
use crate::base::time::MonoTime;

/// The maximum random delay of a failover, in microseconds, so that two sentinels rarely start an election at the same
/// time.
const DESYNC_US: u64 = 1_000_000;
/// A sentinel waits for a random fraction of this time before it requests votes, because all sentinels may detect a
/// failure at the same moment.
pub(super) const CANDIDACY_DELAY_US: u64 = 200_000;
/// The maximum number of monitored replicas per master. A server that reports more is faulty.
const REPLICAS_MAX: usize = 1000;
/// The longest wait for fresh INFO from the candidates.
const FRESH_INFO_US: u64 = 1_000_000;
/// How long before the reported end of a crashed master's pause its successor must be confirmed, so that the demotion
/// arrives in time.
const PAUSE_MARGIN_US: u64 = 1_500_000;

/// The steps of a failover, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    /// The sentinel is requesting votes.
    WaitStart,
    SelectSlave,
    SendSlaveofNoone,
    WaitPromotion,
    ReconfSlaves,
}

impl Step {
    /// The step's name in the `failover-state` field of SENTINEL MASTER.
    pub(super) fn name(self) -> &'static str {
        match self {
            Step::WaitStart => "wait_start",
            Step::SelectSlave => "select_slave",
            Step::SendSlaveofNoone => "send_slaveof_noone",
            Step::WaitPromotion => "wait_promotion",
            Step::ReconfSlaves => "reconf_slaves",
        }
    }
}

/// The progress of reconfiguring a replica for the new master.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Reconf {
    #[default]
    None,
    Sent,
    InProgress,
    Done,
}

impl Reconf {
    /// The state's name in the `flags` field of SENTINEL REPLICAS.
    pub(super) fn flag(self) -> Option<&'static str> {
        match self {
            Reconf::None => None,
            Reconf::Sent => Some("reconf_sent"),
            Reconf::InProgress => Some("reconf_inprog"),
            Reconf::Done => Some("reconf_done"),
        }
    }
}

/// Why a failover was started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The master is down: sentinels elect a leader.
    Down,
    /// An operator has requested the failover, so there is no election.
    Forced,
    /// Like `Forced`, but the master fails over gracefully: it stops writes and waits until the replica has them all.
    Coordinated,
}

#[derive(Clone, Debug)]
pub(super) struct Failover {
    pub(super) step: Step,
    /// When the step began.
    pub(super) since: MonoTime,
    begun: MonoTime,
    epoch: u64,
    pub(super) promoted: Option<Address>,
    pub(super) reason: Reason,
    /// Whether the failover was started because the master restarted without its data.
    has_master_lost_data: bool,
    /// When a promotion stops counting, because the master may then acknowledge writes again.
    promote_by: Option<MonoTime>,
}

impl Failover {
    fn is_too_late(&self, now: MonoTime) -> bool {
        self.promote_by.is_some_and(|deadline| now >= deadline)
    }
}

/// The replica that a failover promotes.
struct Promoted {
    instance: InstanceKey,
    address: Address,
    /// The replica's description in events.
    text: String,
}

/// The differences between a server's INFO reply and its previous one.
#[derive(Clone, Copy)]
struct InfoChanges {
    has_rebooted: bool,
    has_new_role: bool,
    /// Whether the server reports another master than before. Also true for its first reply.
    has_new_master: bool,
}

/// Why SENTINEL FAILOVER is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailoverRefusal {
    NoSuchMaster,
    InProgress,
    NoGoodSlave,
    /// The master cannot perform a graceful failover.
    NoGoodPrimary,
}

impl Sentinel {
    /// Starts a failover if one is due, and asks the other sentinels for their votes. Then advances a running failover
    /// as far as possible.
    pub(super) fn fail_over(&mut self, name: &str) {
        let Some(master) = self.masters.get(name) else { return };
        if self.is_failover_due(name, master) {
            self.start_failover(name, Reason::Down);
            let at_once = true;
            self.ask_other_sentinels(name, at_once);
        }
        // A master that has become a replica is promoted again if no other member of its in-sync set can be.
        self.restore_only_member(name);
        // Each step may end the failover or start the next step. The bound guards against an infinite loop.
        for _ in 0..8 {
            self.follow_masters_pause(name);
            let Some(before) = self.running_failover(name) else { return };
            let step = before.step;
            match step {
                Step::SendSlaveofNoone | Step::WaitPromotion if before.is_too_late(self.now.mono) => {
                    self.abort_late_promotion(name);
                }
                Step::WaitStart => self.count_votes(name),
                Step::SelectSlave => self.select_slave(name),
                Step::SendSlaveofNoone => self.promote(name),
                Step::WaitPromotion => self.abort_if_timed_out(name),
                Step::ReconfSlaves => self.reconf_slaves(name),
            }
            let failover = self.running_failover(name);
            if failover.is_none_or(|failover| failover.step == step) {
                return;
            }
        }
    }

    fn running_failover(&self, name: &str) -> Option<&Failover> {
        self.masters.get(name)?.failover.as_ref()
    }

    /// Derives the deadline of the promotion from the latest INFO in which a crashed master holds its writes.
    fn follow_masters_pause(&mut self, name: &str) {
        let Some(master) = self.masters.get_mut(name) else { return };
        let Some(failover) = &mut master.failover else { return };
        let Some(instance) = self.instances.get(&master.instance) else { return };
        if failover.reason == Reason::Down && failover.has_master_lost_data && instance.info.holds_writes {
            let left_us = instance.info.pause_ms.saturating_mul(1000).saturating_sub(PAUSE_MARGIN_US);
            failover.promote_by = instance.info_at.map(|at| at.plus_us(left_us));
        }
    }

    /// Keeps the master. A replica that still promotes itself is converted back, like any server with the wrong role.
    fn abort_late_promotion(&mut self, name: &str) {
        let text = self.masters.get(name).map(|master| master.text(&self.names)).unwrap_or_default();
        self.abort(name, "-failover-abort-slave-timeout", &text);
        self.allow_prompt_retry(name);
    }

    /// Replaces the usual pause before another election by a short random delay.
    fn allow_prompt_retry(&mut self, name: &str) {
        let retry_at = self.now.mono.plus_us(CANDIDACY_DELAY_US + self.rng.below(DESYNC_US));
        if let Some(master) = self.masters.get_mut(name) {
            master.last_failover = None;
            master.election_not_before = retry_at;
        }
    }

    /// Should this sentinel start an election to replace `master` now?
    fn is_failover_due(&self, name: &str, master: &Master) -> bool {
        if master.failover.is_some() || master.odown.is_none() {
            return false;
        }
        let now = self.now.mono;
        let pause_us = master.failover_timeout_us().saturating_mul(2);
        let has_recent_attempt = master.last_failover.is_some_and(|last| now.since(last) <= pause_us);
        if has_recent_attempt || now < master.election_not_before {
            return false;
        }
        if self.best_replica(name, Reason::Down).is_some() {
            return true;
        }
        // No replica qualifies now, and a failed attempt would delay the next by `pause_us`. So none starts if a
        // candidate may yet appear: a member of the in-sync set, or a replica of last resort, which only an operator
        // may promote while the master has time to return.
        let awaits_candidate =
            self.in_sync_shard(master).is_some() || self.best_replica(name, Reason::Forced).is_some();
        !awaits_candidate
    }

    /// Starts a failover in a new epoch, at `Step::WaitStart`.
    fn start_failover(&mut self, name: &str, reason: Reason) {
        let now = self.now.mono;
        debug_assert!(self.current_epoch <= EPOCH_MAX, "epochs are bounded on input");
        self.current_epoch = (self.current_epoch + 1).min(EPOCH_MAX);
        self.needs_save = true;
        let has_master_lost_data = self.has_lost_data(name);
        let epoch = self.current_epoch;
        let delay = self.rng.below(DESYNC_US);
        let Some(master) = self.masters.get_mut(name) else { return };
        master.failover = Some(Failover {
            step: Step::WaitStart,
            since: now,
            begun: now,
            epoch,
            promoted: None,
            reason,
            has_master_lost_data,
            promote_by: None,
        });
        // The pause before another attempt counts from this time. Its random part keeps sentinels from retrying
        // together.
        master.last_failover = Some(now.plus_us(delay));
        let text = master.text(&self.names);
        self.emit_event(name, "+new-epoch", &epoch.to_string());
        self.emit_event(name, "+try-failover", &text);
    }

    /// SENTINEL FAILOVER: promotes a replica without asking other sentinels. `reason` is `Forced` or `Coordinated`.
    ///
    /// # Errors
    /// If the failover cannot start.
    pub fn force_failover(&mut self, name: &[u8], reason: Reason) -> Result<(), FailoverRefusal> {
        let name = self.find(name).ok_or(FailoverRefusal::NoSuchMaster)?;
        let master = self.masters.get(&name).ok_or(FailoverRefusal::NoSuchMaster)?;
        if master.failover.is_some() {
            return Err(FailoverRefusal::InProgress);
        }
        if self.best_replica(&name, reason).is_none() {
            return Err(FailoverRefusal::NoGoodSlave);
        }
        let supports_failover_command =
            self.instances.get(&master.instance).is_some_and(|instance| instance.info.knows_failover);
        if reason == Reason::Coordinated && !supports_failover_command {
            return Err(FailoverRefusal::NoGoodPrimary);
        }
        self.start_failover(&name, reason);
        self.fail_over(&name);
        self.finish_call();
        Ok(())
    }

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
    fn count_votes(&mut self, name: &str) {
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

    /// Requests a crash of the process if SENTINEL SIMULATE-FAILURE has selected the failover step `crash`.
    fn crash_if_simulated(&mut self, crash: Crash) {
        if self.crashes.contains(&crash) {
            self.outputs.push_back(Output::Crash);
        }
    }

    fn enter_step(&mut self, name: &str, step: Step) {
        let now = self.now.mono;
        if let Some(failover) = self.masters.get_mut(name).and_then(|master| master.failover.as_mut()) {
            debug_assert!(step > failover.step, "a failover only moves forward");
            failover.step = step;
            failover.since = now;
        }
    }

    /// Aborts the failover, and emits `event` with `text`, the master's description.
    fn abort(&mut self, name: &str, event: &str, text: &str) {
        self.emit_event(name, event, text);
        if let Some(master) = self.masters.get_mut(name) {
            master.failover = None;
            for replica in master.replicas.values_mut() {
                replica.reconf = Reconf::None;
            }
        }
    }

    /// Runs `Step::SelectSlave`: chooses the replica to promote, or aborts the failover if there is none.
    fn select_slave(&mut self, name: &str) {
        let now = self.now.mono;
        let Some(master) = self.masters.get(name) else { return };
        let Some(failover) = &master.failover else { return };
        let text = master.text(&self.names);
        // Wait for fresh INFO: INFO from before the master failed does not show how much data a replica has.
        let expects_info = master.replicas.values().any(|replica| self.expects_fresh_info(master, replica));
        if expects_info && now.since(failover.since) < FRESH_INFO_US {
            return;
        }
        let reason = failover.reason;
        // A master that has lost its data counts as down while its replicas refuse to sync. If it is up again, they
        // have discarded their data, so the master has the newest data, and the failover is obsolete.
        let is_obsolete = reason == Reason::Down && failover.has_master_lost_data && master.sdown.is_none();
        let selected = if is_obsolete { None } else { self.best_replica(name, reason) };
        let Some(address) = selected else {
            self.abort(name, "-failover-abort-no-good-slave", &text);
            return;
        };
        let Some(master) = self.masters.get_mut(name) else { return };
        let text = master.replica_text(&address, &self.names);
        if let Some(failover) = &mut master.failover {
            failover.promoted = Some(address);
        }
        self.emit_event(name, "+selected-slave", &text);
        self.enter_step(name, Step::SendSlaveofNoone);
        self.emit_event(name, "+failover-state-send-slaveof-noone", &text);
    }

    /// Is `replica` reachable, but has sent no INFO since `master` went down?
    fn expects_fresh_info(&self, master: &Master, replica: &Replica) -> bool {
        let Some(master_down_at) = master.sdown else { return false };
        let Some(instance) = self.instances.get(&replica.instance) else { return false };
        let is_reachable = replica.sdown.is_none() && instance.command.is_open;
        let has_fresh_info = instance.info_at.is_some_and(|at| at >= master_down_at);
        is_reachable && !has_fresh_info
    }

    /// The replica being promoted. None if none is chosen, or if it is no longer monitored.
    fn promoted(&self, name: &str) -> Option<Promoted> {
        let master = self.masters.get(name)?;
        let address = master.failover.as_ref()?.promoted.clone()?;
        let replica = master.replicas.get(&address)?;
        let text = master.replica_text(&address, &self.names);
        Some(Promoted { instance: replica.instance, address, text })
    }

    /// Runs `Step::SendSlaveofNoone`: sends SLAVEOF NO ONE to the chosen replica or, in a coordinated failover,
    /// FAILOVER to the master. If the request cannot be sent, the step is repeated until it times out.
    fn promote(&mut self, name: &str) {
        let Some(Promoted { instance, address, text }) = self.promoted(name) else {
            let text = self.masters.get(name).map(|master| master.text(&self.names)).unwrap_or_default();
            self.abort(name, "-failover-abort-no-good-slave", &text);
            return;
        };
        let is_sent = match self.running_failover(name) {
            Some(failover) if failover.reason == Reason::Coordinated => self.send_failover(name, &address),
            _ => self.send_slaveof(instance, None),
        };
        if is_sent {
            self.enter_step(name, Step::WaitPromotion);
            self.emit_event(name, "+failover-state-wait-promotion", &text);
        } else {
            self.abort_if_timed_out(name);
        }
    }

    /// Asks the master `name` to fail over to the replica at `to`, with writes paused meanwhile. Returns false if the
    /// request could not be sent.
    fn send_failover(&mut self, name: &str, to: &Address) -> bool {
        let now = self.now.mono;
        let Some(master) = self.masters.get(name) else { return false };
        let begun = master.failover.as_ref().map_or(now, |failover| failover.begun);
        let left_us = master.failover_timeout_us().saturating_sub(now.since(begun));
        // FAILOVER rejects a timeout of zero.
        let left_ms = (left_us / 1000).max(1).to_string();
        let key = master.instance;
        let to = self.names.announced(to);
        let port = to.port.to_string();
        let left_ms = left_ms.as_bytes();
        let failover: &[&[u8]] = &[b"FAILOVER", b"TO", to.host.as_bytes(), port.as_bytes(), b"TIMEOUT", left_ms];
        self.send_transaction(key, &[&[b"CLIENT", b"PAUSE", left_ms, b"WRITE"], failover])
    }

    /// Aborts the failover if its current step has taken longer than `failover-timeout`.
    fn abort_if_timed_out(&mut self, name: &str) {
        let now = self.now.mono;
        let Some(master) = self.masters.get(name) else { return };
        let is_late =
            master.failover.as_ref().is_some_and(|failover| now.since(failover.since) > master.failover_timeout_us());
        if is_late {
            let text = master.text(&self.names);
            self.abort(name, "-failover-abort-slave-timeout", &text);
        }
    }

    /// Reconfigures the other replicas for the new master, `parallel-syncs` at a time, and ends the failover.
    fn reconf_slaves(&mut self, name: &str) {
        let Some(Promoted { address: promoted, .. }) = self.promoted(name) else { return };
        self.skip_unconfigurable_replicas(name);
        let Some(master) = self.masters.get(name) else { return };
        let Some(failover) = &master.failover else { return };
        let has_timed_out = self.now.mono.since(failover.since) > master.failover_timeout_us();
        let mut others = master.replicas.iter().filter(|(address, _)| **address != promoted);
        let is_done = others.all(|(_, replica)| replica.reconf == Reconf::Done || replica.sdown.is_some());
        if !is_done && !has_timed_out {
            let is_syncing = |replica: &&Replica| matches!(replica.reconf, Reconf::Sent | Reconf::InProgress);
            let syncing_count = master.replicas.values().filter(is_syncing).count();
            let count_max = master.parallel_syncs.saturating_sub(syncing_count);
            self.send_reconfs(name, &promoted, count_max);
            return;
        }
        // The failover ends now, so all remaining replicas are reconfigured at once.
        self.send_reconfs(name, &promoted, usize::MAX);
        let text = self.masters.get(name).map(|master| master.text(&self.names)).unwrap_or_default();
        if !is_done {
            self.emit_event(name, "+failover-end-for-timeout", &text);
        }
        self.emit_event(name, "+failover-end", &text);
        self.switch_master(name, &promoted);
    }

    /// Marks the replicas that the failover must not wait for as `Reconf::Done`: those that belong to the in-sync set
    /// of another group, and those that have not reacted to SLAVEOF in time.
    fn skip_unconfigurable_replicas(&mut self, name: &str) {
        let now = self.now.mono;
        let reconf_us = self.period_us(Period::SlaveReconf);
        let Some(master) = self.masters.get(name) else { return };
        let mut foreign = master.instances();
        foreign.retain(|key| self.is_foreign_server(name, *key));
        let Some(master) = self.masters.get_mut(name) else { return };
        let mut timed_out = Vec::new();
        for (address, replica) in &mut master.replicas {
            if foreign.contains(&replica.instance) {
                replica.reconf = Reconf::Done;
            } else if replica.reconf == Reconf::Sent && now.since(replica.reconf_at) > reconf_us {
                replica.reconf = Reconf::Done;
                timed_out.push(address.clone());
            }
        }
        let texts: Vec<String> = timed_out.iter().map(|address| master.replica_text(address, &self.names)).collect();
        for text in &texts {
            self.emit_event(name, "-slave-reconf-sent-timeout", text);
        }
    }

    /// Sends SLAVEOF with the address `promoted` to at most `count_max` other replicas that have not received it yet.
    fn send_reconfs(&mut self, name: &str, promoted: &Address, count_max: usize) {
        let Some(master) = self.masters.get(name) else { return };
        let mut unsent = Vec::new();
        for (address, replica) in &master.replicas {
            if address != promoted && replica.reconf == Reconf::None {
                unsent.push((address.clone(), replica.instance));
            }
        }
        let mut sent_count = 0;
        for (address, instance) in unsent {
            if sent_count == count_max {
                break;
            }
            let target = self.names.announced(promoted);
            let is_sent = self.send_slaveof(instance, Some(&target));
            if is_sent {
                sent_count += 1;
                self.note_reconf(name, &address, Reconf::Sent);
            }
        }
    }

    /// Moves a replica to the state `reconf`, and emits the event for that state.
    fn note_reconf(&mut self, name: &str, address: &Address, reconf: Reconf) {
        let now = self.now.mono;
        let Some(master) = self.masters.get_mut(name) else { return };
        let Some(replica) = master.replicas.get_mut(address) else { return };
        replica.reconf = reconf;
        replica.reconf_at = now;
        let text = master.replica_text(address, &self.names);
        let event = match reconf {
            Reconf::None => return,
            Reconf::Sent => "+slave-reconf-sent",
            Reconf::InProgress => "+slave-reconf-inprog",
            Reconf::Done => "+slave-reconf-done",
        };
        self.emit_event(name, event, &text);
    }

    /// Makes the server at `to` the master that is monitored under `name`. The old master is recorded as one of its
    /// replicas.
    pub(super) fn switch_master(&mut self, name: &str, to: &Address) {
        let Some(master) = self.masters.get(name) else { return };
        let old = master.address.clone();
        // `reset_master` forgets the replicas, so their addresses and `is_demoted` flags are saved, and restored below.
        let others = master.replicas.iter().filter(|(address, _)| !self.names.is_same(address, to));
        let mut replicas: Vec<_> = others.map(|(address, replica)| (address.clone(), replica.is_demoted)).collect();
        if !self.names.is_same(&old, to) {
            // The old master counts as demoted until it has synced with its successor.
            let is_demoted = true;
            replicas.push((old.clone(), is_demoted));
        }
        self.swap_duplicate(name, &old, to);
        self.reset_master(name, to);
        if let Some(instance) = self.masters.get(name).map(|master| master.instance) {
            self.open_instance_links(instance);
        }
        let from = self.names.announced(&old);
        let to = self.names.announced(to);
        self.emit_event(name, "+switch-master", &format!("{name} {} {} {} {}", from.host, from.port, to.host, to.port));
        for (address, is_demoted) in replicas {
            self.add_replica(name, &address);
            if let Some(replica) = self.masters.get_mut(name).and_then(|master| master.replicas.get_mut(&address)) {
                replica.is_demoted = is_demoted;
            }
        }
        self.needs_save = true;
    }

    /// Handles a new master at `new` that had been dropped as a duplicate, because it shared an IP address with another
    /// server. If that server is the old master and has a hostname, its DNS record may be stale. The old master then
    /// becomes the duplicate, and its hostname is rechecked.
    fn swap_duplicate(&mut self, name: &str, old: &Address, new: &Address) {
        let Some(master) = self.masters.get_mut(name) else { return };
        let was_duplicate = master.duplicates.remove(new).is_some();
        let old_has_hostname = old.host.parse::<std::net::IpAddr>().is_err();
        if was_duplicate && self.names.is_same(old, new) && old_has_hostname {
            let is_demoted = true;
            master.duplicates.insert(old.clone(), is_demoted);
            // This schedules repeated DNS lookups of the hostname.
            self.distrust(old);
        }
    }

    /// Forgets the replicas, the down state and any failover of the master `name`, and starts monitoring that master at
    /// the address `to`. The other sentinels stay known, but their opinions on the master are cleared.
    pub(super) fn reset_master(&mut self, name: &str, to: &Address) {
        let Some(master) = self.masters.get_mut(name) else { return };
        master.sdown = None;
        master.odown = None;
        master.failover = None;
        // This makes the next hello message due at once.
        master.last_hello = None;
        // A later failure of the master is a new incident, and must not be delayed by this one.
        master.last_failover = None;
        // Forget any report of the master that it is outside its in-sync set.
        master.excluded_at = None;
        let replicas = std::mem::take(&mut master.replicas);
        // The key 0 is a placeholder until the new instance is created below.
        let old = std::mem::replace(&mut master.instance, 0);
        to.clone_into(&mut master.address);
        for peer in master.sentinels.values_mut() {
            peer.down_report = None;
        }
        self.release_instance(old);
        for replica in replicas.values() {
            self.release_instance(replica.instance);
        }
        let instance = self.server_instance(name, to, Role::Master);
        if let Some(master) = self.masters.get_mut(name) {
            master.instance = instance;
        }
    }

    /// Adds a newly discovered replica. Returns false if the address is already known, or the master has `REPLICAS_MAX`
    /// replicas.
    pub(super) fn add_replica(&mut self, name: &str, address: &Address) -> bool {
        let Some(master) = self.masters.get(name) else { return false };
        if master.replicas.len() >= REPLICAS_MAX {
            return false;
        }
        let mut known_addresses = std::iter::once(&master.address).chain(master.replicas.keys());
        if known_addresses.any(|known| self.names.is_same(known, address)) {
            return false;
        }
        let now = self.now.mono;
        let instance = self.server_instance(name, address, Role::Replica);
        let replica = Replica {
            instance,
            sdown: None,
            reconf: Reconf::None,
            reconf_at: now,
            master_since: now,
            is_demoted: false,
        };
        let Some(master) = self.masters.get_mut(name) else { return false };
        master.replicas.insert(address.clone(), replica);
        let text = master.replica_text(address, &self.names);
        self.emit_event(name, "+slave", &text);
        self.open_instance_links(instance);
        true
    }

    /// Opens the links to a newly monitored server, which cannot have timed out yet.
    fn open_instance_links(&mut self, key: InstanceKey) {
        let down_after_us = u64::MAX;
        self.maintain_links(key, down_after_us);
    }

    /// Handles a server's INFO reply: stores it, and reports a restart or a new role. A master's reply reveals its
    /// replicas. A replica's reply may advance a failover, or show that the replica must be corrected.
    pub(super) fn handle_info(&mut self, key: InstanceKey, text: &[u8]) {
        let now = self.now.mono;
        let info = ServerInfo::parse(text);
        let Some(instance) = self.instances.get_mut(&key) else { return };
        // This is the name under which the server's group is monitored. Another sentinel has none.
        let Some(name) = instance.master.clone() else { return };
        let changes = store_info(instance, &info, text, now);
        let role = instance.role_reported;
        let Some(master) = self.masters.get_mut(&name) else { return };
        // The address is None if the reply comes from the master.
        let address = master.replicas.iter().find(|(_, replica)| replica.instance == key).map(|(at, _)| at.clone());
        let expected = if address.is_some() { Role::Replica } else { Role::Master };
        if let Some(replica) = address.as_ref().and_then(|address| master.replicas.get_mut(address)) {
            if changes.has_new_master {
                replica.master_since = now;
            }
            let follows = info.master.as_ref().is_some_and(|followed| self.names.is_same(followed, &master.address));
            let has_synced = follows && !info.was_never_linked;
            // `is_demoted` marks a former master, which is promoted only as a last resort until it has synced.
            if has_synced {
                replica.is_demoted = false;
            }
        }
        let text = match &address {
            Some(address) => master.replica_text(address, &self.names),
            None => master.text(&self.names),
        };
        if changes.has_rebooted {
            self.emit_event(&name, "+reboot", &text);
            // A restarted master may have lost its data, which only its replicas can report, so query them.
            self.ask_replicas_for_info(&name);
        }
        if changes.has_new_role {
            let event = if role == expected { "+role-change" } else { "-role-change" };
            self.emit_event(&name, event, &format!("{text} new reported role is {}", role.name()));
        }
        // This makes `finish_call` check whether a failover can start or advance.
        self.has_new_input = true;
        if let Some(address) = address {
            if self.running_failover(&name).is_some() {
                self.track_failover_progress(&name, &address, &info, role);
            } else {
                self.correct_replica(&name, &address, key, &info, role);
            }
        } else if role == Role::Master && !self.is_foreign_server(&name, key) {
            // A foreign server is excluded because its replicas belong to another master's group.
            self.discover_replicas(&name, &info);
        }
    }

    /// Starts monitoring the unknown replicas in a master's INFO. Hostnames are ignored without `resolve-hostnames`.
    fn discover_replicas(&mut self, name: &str, info: &ServerInfo) {
        for address in &info.replicas {
            let is_allowed = self.names.takes(address);
            if !is_allowed {
                continue;
            }
            let is_added = self.add_replica(name, address);
            if is_added {
                self.needs_save = true;
            }
        }
    }

    /// Processes a replica's INFO during a failover. It may show that the chosen replica has become a master, or that
    /// another replica follows the chosen one.
    fn track_failover_progress(&mut self, name: &str, address: &Address, info: &ServerInfo, role: Role) {
        let Some(master) = self.masters.get(name) else { return };
        let Some(replica) = master.replicas.get(address) else { return };
        let Some(failover) = &master.failover else { return };
        let Some(promoted) = &failover.promoted else { return };
        let awaits_promotion = failover.step == Step::WaitPromotion && !failover.is_too_late(self.now.mono);
        if address == promoted && role == Role::Master && awaits_promotion {
            self.note_promotion(name, address);
            return;
        }
        let follows_promoted = info.master.as_ref().is_some_and(|followed| self.names.is_same(followed, promoted));
        if role != Role::Replica || !follows_promoted {
            return;
        }
        let reconf = replica.reconf;
        if reconf == Reconf::Sent {
            self.note_reconf(name, address, Reconf::InProgress);
        }
        if matches!(reconf, Reconf::Sent | Reconf::InProgress) && info.is_master_link_up {
            self.note_reconf(name, address, Reconf::Done);
        }
    }

    /// Processes a replica's INFO outside a failover, and sends SLAVEOF if it has had the wrong role or master for
    /// long.
    fn correct_replica(&mut self, name: &str, address: &Address, key: InstanceKey, info: &ServerInfo, role: Role) {
        let now = self.now.mono;
        let Some(master) = self.masters.get(name) else { return };
        debug_assert!(master.failover.is_none(), "a correction would undo the work of a failover");
        let Some(replica) = master.replicas.get(address) else { return };
        let Some(instance) = self.instances.get(&key) else { return };
        // In TILT mode, after a clock jump or a stall, this sentinel's view may be outdated.
        let trusts_configuration = self.tilt_since.is_none() && self.is_master_healthy(name);
        let is_correctable = replica.sdown.is_none() && !self.is_foreign_server(name, key);
        // Limit the retry rate: a server that rejects SLAVEOF immediately answers with the same INFO again.
        let is_too_soon = now.since(replica.reconf_at) < self.period_us(Period::Ping);
        if !trusts_configuration || !is_correctable || is_too_soon {
            return;
        }
        let target = self.names.announced(&master.address);
        let text = master.replica_text(address, &self.names);
        let has_wrong_role = role == Role::Master;
        let follows_other = info.master.as_ref().is_some_and(|followed| !self.names.is_same(followed, &target));
        let has_wrong_master = role == Role::Replica && follows_other;
        // Wait before enforcing the configuration, so that a newer one has time to reach this sentinel.
        let event = if has_wrong_role && now.since(instance.role_since) > 4 * self.period_us(Period::Publish) {
            "+convert-to-slave"
        } else if has_wrong_master && now.since(replica.master_since) > master.failover_timeout_us() {
            "+fix-slave-config"
        } else {
            return;
        };
        let is_sent = self.send_slaveof(key, Some(&target));
        if !is_sent {
            return;
        }
        if let Some(replica) = self.masters.get_mut(name).and_then(|master| master.replicas.get_mut(address)) {
            replica.reconf_at = now;
        }
        self.emit_event(name, event, &text);
    }

    /// The chosen replica has become a master. Notifies clients and other sentinels immediately.
    fn note_promotion(&mut self, name: &str, address: &Address) {
        let Some(master) = self.masters.get_mut(name) else { return };
        let Some(failover) = &master.failover else { return };
        let is_coordinated = failover.reason == Reason::Coordinated;
        let old_instance = master.instance;
        let old_address = master.address.clone();
        let has_master_lost_data = failover.has_master_lost_data;
        debug_assert!(failover.epoch <= self.current_epoch, "the current epoch never decreases");
        // The higher epoch makes the other sentinels adopt the new master from the hello messages below.
        master.config_epoch = failover.epoch;
        self.needs_save = true;
        let master_text = master.text(&self.names);
        let text = master.replica_text(address, &self.names);
        self.emit_event(name, "+promoted-slave", &text);
        self.enter_step(name, Step::ReconfSlaves);
        self.emit_event(name, "+failover-state-reconf-slaves", &master_text);
        self.call_reconfig_script(name, "leader", &old_address, address);
        self.crash_if_simulated(Crash::AfterPromotion);
        if is_coordinated {
            // Both servers already have their roles. They must still persist them, and disconnect their clients so that
            // the clients query a sentinel again.
            let new_instance =
                self.masters.get(name).and_then(|master| master.replicas.get(address)).map(|replica| replica.instance);
            for key in std::iter::once(old_instance).chain(new_instance) {
                self.send_transaction(key, &[REWRITE, KILL_NORMAL, KILL_PUBSUB, &[b"CLIENT", b"UNPAUSE"]]);
            }
        }
        self.send_hellos(name);
        if has_master_lost_data && !self.is_foreign_server(name, old_instance) {
            // Demote the old master immediately: it is still running, and every further write that it accepts will be
            // lost.
            self.send_slaveof(old_instance, Some(&self.names.announced(address)));
        }
    }

    /// Is the master healthy and in its expected role, so that replicas may be pointed at it?
    fn is_master_healthy(&self, name: &str) -> bool {
        let now = self.now.mono;
        let Some(master) = self.masters.get(name) else { return false };
        let Some(instance) = self.instances.get(&master.instance) else { return false };
        let has_recent_info = instance.info_at.is_some_and(|at| now.since(at) < 2 * self.period_us(Period::Info));
        master.sdown.is_none() && instance.role_reported == Role::Master && has_recent_info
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

/// Stores a server's INFO reply, both parsed and as text, and returns how it differs from the previous reply.
fn store_info(instance: &mut Instance, info: &ServerInfo, text: &[u8], now: MonoTime) -> InfoChanges {
    let role = info.role.unwrap_or(instance.role_reported);
    let changes = InfoChanges {
        has_rebooted: !instance.run_id.is_empty() && instance.run_id != info.run_id,
        has_new_role: role != instance.role_reported,
        has_new_master: instance.info_at.is_none() || instance.info.master != info.master,
    };
    // `previous_run_seen` is when the server was last seen before a restart. If the previous process was itself only
    // just started, both restarts count as one outage, so keep the time from before the first.
    let is_same_outage = instance.previous_run_seen.is_some() && instance.info.uptime_seconds <= RECENT_START_SECONDS;
    if changes.has_rebooted && !is_same_outage {
        instance.previous_run_seen = instance.info_at;
    }
    if changes.has_new_role {
        instance.role_reported = role;
        instance.role_since = now;
    }
    instance.info_at = Some(now);
    instance.info = info.clone();
    instance.info_text = text.to_vec();
    info.run_id.clone_into(&mut instance.run_id);
    changes
}
