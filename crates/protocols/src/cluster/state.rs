//! Computes the cluster state (`ok` or `fail`) from this node's point of view.
//!
//! The state is `fail` while this node lacks a majority, while its own slots are in doubt, or while a slot has no
//! working master and `cluster-require-full-coverage` is set. A replica returns to `ok` at once. A master that was in a
//! minority is first *rejoining*: it may have been replaced, and waits for confirmations or for `rejoin_us`.

use super::node::{MYSELF, Node, NodeFlags, NodeKey};
use super::process::AnsweredPing;
use super::wire::{Header, Kind, StatusFlags};
use super::{Cluster, Event};
use crate::base::log;
use crate::base::slot::SLOTS;
use crate::base::time::{MonoTime, Now};

/// How long a newly started master waits to learn of configuration changes made while it was down.
pub(super) const STARTUP_WAIT_US: u64 = 2_000_000;
/// The bounds on how long a master waits, after a partition from the majority ends, to learn of configuration changes.
/// Within them, it waits for the node timeout, or until a majority has confirmed its slots.
const REJOIN_US: std::ops::RangeInclusive<u64> = 500_000..=5_000_000;

/// The state of the cluster.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct State {
    pub(super) is_ok: bool,
    /// Has a majority confirmed the slots that this master started with?
    pub(super) is_confirmed: bool,
    /// When this node last saw less than a majority of masters.
    minority_at: Option<MonoTime>,
}

impl Cluster {
    /// Has this master heard nothing from a majority for the node timeout? Other nodes cannot replace it sooner,
    /// because their timeout starts with a later ping. Refusing writes from this point on therefore prevents their
    /// loss.
    pub(super) fn has_lost_majority(&self) -> bool {
        let now = self.now.mono;
        let timeout_us = self.settings.contact_timeout_us();
        let is_heard = |key: NodeKey, node: &Node| key == MYSELF || now.since(node.data_received) < timeout_us;
        let heard = self.nodes.iter().filter(|(key, node)| node.is_voter() && is_heard(*key, node)).count();
        self.nodes.myself().is_voter() && heard < self.nodes.quorum()
    }

    /// The time that a master needs after a partition to learn of configuration changes.
    fn rejoin_us(&self) -> u64 {
        self.settings.node_timeout_us().clamp(*REJOIN_US.start(), *REJOIN_US.end())
    }

    /// Whether a majority of the masters is answering this master, and has been for long enough that it would have
    /// learned of a successor.
    pub fn is_up_to_date(&self, now: Now) -> bool {
        self.has_majority_contact(now) && !self.is_unconfirmed() && !self.was_recently_in_minority(now.mono)
    }

    /// Is this a master that was in a minority so recently that it may have been replaced?
    pub(super) fn is_rejoining(&self) -> bool {
        self.nodes.myself().is_voter() && self.was_recently_in_minority(self.now.mono)
    }

    fn was_recently_in_minority(&self, now: MonoTime) -> bool {
        self.state.minority_at.is_some_and(|at| now.since(at) < self.rejoin_us())
    }

    /// Records whether a node's answer to the ping sent at `asked` confirms this master's slots, for `confirm_rejoin`.
    pub(super) fn note_rejoin_answer(&mut self, key: NodeKey, asked: MonoTime, header: &Header) {
        let is_confirmed = header.status.has(StatusFlags::CONFIRMED);
        let is_from_partition = self.state.minority_at.is_some_and(|at| at >= asked);
        // The state update runs `confirm_rejoin`. It counts a confirmation, or asks the node again at once if the ping
        // dates from the partition and so does not count. A node that has refused to confirm is asked again only by
        // cron.
        if self.is_rejoining() && (is_confirmed || is_from_partition) {
            self.needs_state_update = true;
        }
        if let Some(node) = self.nodes.get_mut(key) {
            node.process.answered_ping = Some(AnsweredPing { sent_at: asked, is_confirmed });
        }
    }

    /// Ends the wait after a partition if a majority has since confirmed this master's slots, or else pings the voters
    /// that have not. A voter confirms nothing while its vote could elect a replica of this master, so such a majority
    /// rules out a successor. Redis and Valkey confirm nothing.
    fn confirm_rejoin(&mut self) {
        let Some(minority_at) = self.state.minority_at else { return };
        let is_confirmation = |ping: AnsweredPing| ping.is_confirmed && ping.sent_at >= minority_at;
        let mut confirmation_count = 0;
        let mut to_ask = Vec::new();
        for (key, node) in self.nodes.iter().filter(|(_, node)| node.is_voter()) {
            let is_russet = node.process.status.is_from_russet();
            if key == MYSELF || node.process.answered_ping.is_some_and(is_confirmation) {
                confirmation_count += 1;
            } else if is_russet && node.ping_sent.is_none() {
                to_ask.push(key);
            }
        }
        if confirmation_count >= self.nodes.quorum() {
            // The count includes this node, so its own vote must not be able to elect one of its replicas either.
            let has_voted_for_replica = self.poll_open_vote(MYSELF);
            if !has_voted_for_replica {
                self.state.minority_at = None;
                return;
            }
        }
        for key in to_ask {
            self.send_heartbeat(key, Kind::Ping);
        }
    }

    /// Recomputes the state, and reports a change.
    pub(super) fn update_state(&mut self) {
        let now = self.now.mono;
        let is_master = self.nodes.myself().is_master();
        let is_starting = !self.state.is_ok && !self.state.is_confirmed && now.since(self.started) < STARTUP_WAIT_US;
        if is_master && is_starting {
            return;
        }
        let has_majority = self.reaches_majority();
        if !has_majority {
            self.state.minority_at = Some(now);
        } else if self.is_rejoining() && self.confirmation.is_none() {
            // This runs only after any `confirmation`, as after a restart, has finished its own poll of the voters.
            self.confirm_rejoin();
        }
        // This master may have been replaced: its slots are unconfirmed, or a graceful failover is undecided.
        let is_fenced = self.confirmation.is_some() || self.is_arbitration_overdue();
        let is_ok = has_majority && !is_fenced && self.has_required_coverage();
        if is_ok == self.state.is_ok {
            return;
        }
        // A rejoining master stays in the state `fail`.
        if is_ok && is_master && self.was_recently_in_minority(now) {
            return;
        }
        self.state.is_ok = is_ok;
        log::notice(&format!("Cluster state changed: {}", if is_ok { "ok" } else { "fail" }));
        self.emit_event(Event::StateChanged { is_ok });
    }

    /// Is a majority of the masters with slots free of failure flags? A voter must also have heard from a majority.
    fn reaches_majority(&self) -> bool {
        let reachable = self.nodes.iter().filter(|(_, node)| node.is_voter() && !node.is_suspect());
        reachable.count() >= self.nodes.quorum() && !self.has_lost_majority()
    }

    /// Does every slot have a master that has not failed, if `cluster-require-full-coverage` demands that?
    fn has_required_coverage(&self) -> bool {
        if !self.settings.require_full_coverage {
            return true;
        }
        let working = self.nodes.iter().filter(|(_, node)| node.is_voter() && !node.flags.has(NodeFlags::FAIL));
        let covered_count: usize = working.map(|(_, node)| node.slot_count).sum();
        covered_count == SLOTS
    }
}
