//! A master that is fenced, or rejoins after a partition, asks the voters whether it still owns its slots. The question
//! is the flag `UNCONFIRMED` in a ping, and the answer the flag `CONFIRMED` in its pong.
//!
//! Confirmation and election quorums always intersect. A voter that has voted for one of the master's replicas confirms
//! nothing until that election is over, and a voter that has heard from the new process casts no early vote. So a
//! restart and a failover never both succeed.
//!
//! The *voters* are the masters with slots. A vote is *early* if it precedes the node timeout.

use crate::base::{MonoTime, log};
use crate::cluster::Cluster;
use crate::cluster::node::{MYSELF, Node, NodeKey};
use crate::cluster::wire::{Header, Kind, Status, StatusFlags};

/// Redis and Valkey nodes send no confirmation; they answer a stale claim with an UPDATE on their own link. Their pong
/// therefore counts as a confirmation only after this delay.
const UPDATE_US: u64 = 500_000;

impl Cluster {
    /// Is this master asking for confirmations now? It does not ask while it loads its files or yields.
    pub(in crate::cluster) fn wants_confirmation(&self) -> bool {
        self.needs_confirmation() && !self.readiness.is_loading_files && !self.is_yielding()
    }

    fn needs_confirmation(&self) -> bool {
        self.is_fenced() || (self.nodes.myself().is_voter() && self.is_rejoining(self.now.mono))
    }

    /// Repeats the question, and extends a yield if necessary.
    pub(in crate::cluster) fn confirmation_cron(&mut self) {
        if self.needs_confirmation() && !self.readiness.is_loading_files {
            self.extend_yield();
            self.ask_for_confirmations();
        }
    }

    /// Pings the nodes that have not confirmed. Only a fenced master needs the answers of nodes that are not voters.
    fn ask_for_confirmations(&mut self) {
        // In a minority, the doubt is renewed all the time, so no answer would count.
        if !self.reaches_majority() {
            return;
        }
        let is_due = |(key, node): &(NodeKey, &Node)| {
            let is_needed = node.is_voter() || self.is_fenced();
            is_needed && node.ping_sent.is_none() && self.authority.confirmations.awaits(*key)
        };
        let due: Vec<NodeKey> = self.nodes.iter().filter(is_due).map(|(key, _)| key).collect();
        for key in due {
            self.send_heartbeat(key, Kind::Ping);
        }
    }

    /// Decides whether to confirm the slots that the sender of a ping claims, and records a confirmation's time.
    pub(in crate::cluster) fn confirms(&mut self, sender: NodeKey, header: &Header) -> bool {
        // A master asks for confirmation by setting this flag.
        if !header.status.has(StatusFlags::UNCONFIRMED) {
            return false;
        }
        // An open vote is one that this node gave to a replica of the sender, in an election with no known result.
        // Polling it may ping that replica for the result.
        let may_be_replaced = self.poll_open_vote(sender) || self.other_newer_owner(sender, header).is_some();
        if may_be_replaced || self.is_void_claim(sender, header) {
            return false;
        }
        let Some(node) = self.nodes.get_mut(sender) else { return false };
        if node.is_suspect() {
            return false;
        }
        // For half a node timeout, a voter now ignores FAIL messages about the sender, which may predate its return.
        node.confirmed_at = Some(self.now.mono);
        true
    }

    /// Records a node's answer to the ping that this master sent at `asked_at`.
    pub(in crate::cluster) fn note_confirmation(&mut self, sender: NodeKey, asked_at: MonoTime, status: Status) {
        if !self.wants_confirmation() {
            return;
        }
        if asked_at < self.authority.doubted_at {
            self.ask_for_confirmations();
            return;
        }
        let now = self.now.mono;
        if !status.is_from_russet() {
            // Such a pong does not shorten the wait after a partition.
            let counts_from = now.plus_us(UPDATE_US).max(self.rejoins_at().unwrap_or(now));
            self.authority.confirmations.add(sender, counts_from);
        } else if status.has(StatusFlags::CONFIRMED) {
            self.authority.confirmations.add(sender, now);
            self.needs_state_update = true;
        } else {
            self.authority.confirmations.withdraw(sender);
        }
    }

    /// Lifts the fence and ends the wait after a partition, if a majority has confirmed this master.
    pub(in crate::cluster) fn update_confirmation(&mut self) {
        if !self.nodes.myself().is_voter() {
            self.authority.fence = None;
        }
        if !self.wants_confirmation() {
            return;
        }
        // This master must not serve while a replica could still win with its vote. Polling may ping that replica.
        let has_voted_for_replica = self.poll_open_vote(MYSELF);
        if has_voted_for_replica {
            return;
        }
        self.start_waiting_once();
        if !self.authority.confirmations.has_majority(&self.nodes, self.now.mono) || self.must_stay_fenced() {
            return;
        }
        log::notice("A majority of masters has confirmed the slots of this node");
        self.authority.fence = None;
        self.authority.minority_at = None;
        self.authority.was_ever_confirmed = true;
    }
}
