//! The voter's side of an election. Each master with slots votes at most once in an epoch.
//!
//! An *early* candidate asks for votes before the node timeout, because its master has exited, or *yields* after a
//! restart with less data. `FORCE_ACK` asks for a vote although the master has not failed.
//!
//! A graceful failover is *revocable* if the master may abort it. Until its outcome is *settled*, the master and the
//! candidate are *rivals* in a *dispute*, which the voters decide by `arbitration`.

use super::node::{MYSELF, Node, NodeId, NodeKey};
use super::process::EarlyVote;
use super::wire::{Body, Header, Kind, MessageFlags, StatusFlags};
use super::{Cluster, SaveNeed};
use crate::base::{MonoTime, log};

/// This node's vote for a replica, in an election whose result it has not heard.
#[derive(Clone, Copy, Debug)]
pub(super) struct OpenVote {
    /// The master that would be replaced.
    master: NodeKey,
    epoch: u64,
    /// The vote's expiry. A candidate that has not reported by then has lost the election, or can no longer reach a
    /// majority.
    until: MonoTime,
    /// Whether the winner accepts no write before its claim is settled (`arbitration`).
    is_revocable: bool,
}

impl Cluster {
    /// Handles a replica's request for this node's vote. The caller has already raised `current_epoch` to the request's
    /// epoch. A vote is sent once it is on disk, and a denial gets no reply of its own.
    pub(super) fn handle_auth_request(&mut self, sender: NodeKey, header: &Header) {
        // Notify the candidate of slots that were migrated to its shard, but are missing from its claim.
        self.offer_released(sender, header);
        if !self.nodes.myself().is_voter() {
            return;
        }
        let Some(shown) = self.nodes.get(sender).map(Node::shown_with_address) else { return };
        let epoch = header.current_epoch;
        match self.check_request(sender, header) {
            Ok(master) => {
                self.record_vote(sender, master, header);
                log::notice(&format!("Failover auth granted to {shown} for epoch {epoch}"));
                self.send_after_save(sender, self.header(), Body::AuthAck);
            }
            Err(why) => {
                // Send the newer claim to the candidate. A replica that missed its dead master's last claim could
                // otherwise never win.
                if let Some(owner) = self.newer_owner(header) {
                    self.send_update(sender, owner);
                }
                log::notice(&format!("Failover auth denied to {shown} for epoch {epoch}: {why}"));
            }
        }
    }

    /// Records this node's vote for `candidate` to replace `master`.
    fn record_vote(&mut self, candidate: NodeKey, master: NodeKey, request: &Header) {
        assert!(self.last_vote_epoch < self.current_epoch, "one vote per epoch");
        debug_assert_eq!(request.current_epoch, self.current_epoch, "a vote is for the current epoch");
        self.last_vote_epoch = self.current_epoch;
        let until = self.now.mono.plus_us(self.settings.contact_timeout_us().saturating_mul(2));
        let is_revocable = request.status.has(StatusFlags::REVOCABLE);
        if let Some(node) = self.nodes.get_mut(candidate) {
            node.open_vote = Some(OpenVote { master, epoch: self.current_epoch, until, is_revocable });
        }
        // If this master votes for its rival in an irrevocable election, the rival may win and accept writes at once.
        // The master therefore waives its right to reclaim the slots in a later epoch.
        let is_rival = self.open_dispute().is_some_and(|dispute| dispute.rival == candidate);
        if master == MYSELF && is_rival && !is_revocable {
            self.waive_arbitration();
        }
        if let Some(node) = self.nodes.get_mut(master) {
            let is_shutdown = node.process.status.has(StatusFlags::SHUTTING_DOWN);
            let is_early = is_shutdown || request.status.has(StatusFlags::EARLY_CANDIDATE);
            // Remember the vote, so that the master remains a candidate of last resort if it returns within the node
            // timeout. A suspected master is excluded, because it would be replaced without an early failover too.
            if is_early && !node.is_suspect() {
                node.process.replaced_early = Some(EarlyVote { at: self.now.mono, successor: candidate });
            }
        }
        self.mark_changed(SaveNeed::Synced);
    }

    /// Returns the master that the candidate may replace, or the reason to deny the vote.
    fn check_request(&self, sender: NodeKey, header: &Header) -> Result<NodeKey, String> {
        if header.current_epoch < self.current_epoch {
            return Err(format!("the current epoch is {}", self.current_epoch));
        }
        if self.last_vote_epoch == self.current_epoch {
            return Err("already voted in this epoch".to_owned());
        }
        // While this node's own graceful failover is unsettled, its former master may still use this shard's vote on
        // the other side of a partition.
        let is_after_failure = !header.message_flags.has(MessageFlags::FORCE_ACK);
        if is_after_failure && self.is_unsettled_winner() {
            return Err("this node's own failover is undecided".to_owned());
        }
        let unknown_master = "it is not a replica of a known master";
        let candidate = self.nodes.get(sender).filter(|node| node.is_replica()).ok_or(unknown_master)?;
        let key = candidate.master.ok_or(unknown_master)?;
        let master = self.nodes.get(key).ok_or(unknown_master)?;
        // An arbitration is already deciding this master's graceful failover, so the request comes too late.
        if key == MYSELF && self.is_arbitrating() && header.status.has(StatusFlags::REVOCABLE) {
            return Err("this master has aborted the failover".to_owned());
        }
        // Ignore the in-sync set if the master does not support synchronous replication: the shard may have been rolled
        // back to an older version without retiring its set.
        let has_set = self.in_sync.shards.contains(&master.shard_id) && !self.lacks_sync_replication(key);
        if has_set && !header.status.has(StatusFlags::MEMBER) {
            return Err("it is not in its shard's in-sync set".to_owned());
        }
        if header.status.has(StatusFlags::EARLY_CANDIDATE) {
            // The candidate names the master process that has exited. This voter must have seen the same process exit.
            let has_exited = header.status.master_run.is_some() && self.exited_run(master) == header.status.master_run;
            let yields = if key == MYSELF {
                self.is_yielding()
            } else {
                master.process.inbound_flags.has(StatusFlags::YIELDING)
            };
            // If this voter is shutting down too, the whole cluster may be stopping, and should keep its roles.
            let is_replaceable = yields || (has_exited && !self.readiness.is_shutting_down);
            if !is_replaceable {
                return Err("its master is not known to have exited".to_owned());
            }
        } else if !master.is_suspect() && !header.message_flags.has(MessageFlags::FORCE_ACK) {
            // PFAIL suffices: a majority of such votes is what FAIL means, and the FAIL message may still be in flight.
            return Err("its master is up".to_owned());
        }
        match self.newer_owner(header).and_then(|owner| self.nodes.get(owner)) {
            Some(owner) => Err(format!("node {} has a newer claim to its slots", owner.id)),
            None => Ok(key),
        }
    }

    /// A node that owns one of the header's slots with a higher epoch.
    fn newer_owner(&self, header: &Header) -> Option<NodeKey> {
        self.newer_owners(header).next()
    }

    /// Like `newer_owner`, for a master that asks about its own claim. A master that was restored from old files has a
    /// lower epoch than this node has recorded for it, but is not its own successor.
    pub(super) fn other_newer_owner(&self, master: NodeKey, header: &Header) -> Option<NodeKey> {
        self.newer_owners(header).find(|owner| *owner != master)
    }

    fn newer_owners(&self, header: &Header) -> impl Iterator<Item = NodeKey> {
        let is_newer = |node: &Node| node.is_voter() && node.config_epoch > header.config_epoch;
        let overlaps = |node: &Node| header.slots.without(&node.claimed_slots()) != header.slots;
        self.nodes.iter().filter(move |(_, node)| is_newer(node) && overlaps(node)).map(|(key, _)| key)
    }

    /// Clears the `OpenVote` that this node gave to `sender`, if the sender's heartbeat shows that its election is
    /// over. A winner's claim has been recorded by then.
    pub(super) fn note_election_result(&mut self, sender: NodeKey, header: &Header) {
        let Some(node) = self.nodes.get_mut(sender) else { return };
        let Some(vote) = node.open_vote else { return };
        let predates_election = header.current_epoch < vote.epoch;
        if predates_election {
            return;
        }
        let has_won = header.is_from_master();
        // Only Russet reports whether it is still counting votes.
        let has_stopped = header.status.is_from_russet() && !header.status.has(StatusFlags::ELECTING);
        if has_won || has_stopped {
            node.open_vote = None;
        }
    }

    /// Could a replica of this shard have won with this node's vote, and accept writes without an arbitration?
    pub(super) fn has_irrevocable_vote_in(&self, shard_id: NodeId) -> bool {
        let members = self.nodes.iter().filter(|(_, node)| node.shard_id == shard_id);
        let mut votes = members.filter_map(|(_, node)| node.open_vote);
        votes.any(|vote| !vote.is_revocable && self.can_still_elect(vote))
    }

    /// A vote elects nobody after its expiry, or after the master has claimed its slots in a later epoch.
    fn can_still_elect(&self, vote: OpenVote) -> bool {
        let is_outbid = self.nodes.get(vote.master).is_some_and(|master| master.config_epoch > vote.epoch);
        self.now.mono < vote.until && !is_outbid
    }

    /// Returns whether a replica could still replace `master` with this node's vote. If so, pings that replica for the
    /// result, at most once per cron interval.
    pub(super) fn poll_open_vote(&mut self, master: NodeKey) -> bool {
        let is_open = |vote: OpenVote| vote.master == master && self.can_still_elect(vote);
        let Some((key, node)) = self.nodes.iter().find(|(_, node)| node.open_vote.is_some_and(is_open)) else {
            return false;
        };
        if node.ping_sent.is_none() && self.now.mono.since(node.data_received) >= super::CRON_US {
            self.send_heartbeat(key, Kind::Ping);
        }
        true
    }
}
