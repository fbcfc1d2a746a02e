//! Computes the cluster state (`ok` or `fail`) from this node's point of view.

use super::node::{MYSELF, Node, NodeFlags, NodeKey};
use super::wire::{Header, Kind, StatusFlags};
use super::{Cluster, Event};
use crate::base::log;
use crate::base::slot::SLOTS;
use crate::base::time::{MonoTime, Now};

/// How long a newly started master waits to learn of configuration changes made while it was down.
pub(super) const START_US: u64 = 2_000_000;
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
        let timeout_us = self.settings.contact_us();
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
        self.has_majority_contact(now)
            && !self.is_unconfirmed()
            && self.state.minority_at.is_none_or(|minority| now.mono.since(minority) >= self.rejoin_us())
    }

    /// Is this a master that was in a minority so recently that it may have been replaced?
    pub(super) fn is_rejoining(&self) -> bool {
        let is_recent = |minority| self.now.mono.since(minority) < self.rejoin_us();
        self.nodes.myself().is_voter() && self.state.minority_at.is_some_and(is_recent)
    }

    /// Records a node's answer to the ping that was sent at `asked`.
    pub(super) fn note_rejoin_answer(&mut self, key: NodeKey, asked: MonoTime, header: &Header) {
        let is_confirmed = header.status.has(StatusFlags::CONFIRMED);
        // A node that refuses to confirm is asked again by cron, and not at once.
        self.has_changed |= self.is_rejoining() && (is_confirmed || self.state.minority_at >= Some(asked));
        if let Some(node) = self.nodes.get_mut(key) {
            node.process.answered_ping = Some((asked, is_confirmed));
        }
    }

    /// Ends the wait after a partition if a majority has since confirmed this master's slots, or else asks for that.
    /// As after a restart, such a majority excludes an election. Redis and Valkey confirm nothing.
    fn confirm_rejoin(&mut self) {
        let since = self.state.minority_at;
        let has_confirmed = |key: NodeKey, node: &Node| {
            key == MYSELF || node.process.answered_ping.is_some_and(|(at, confirms)| confirms && Some(at) >= since)
        };
        let voters = self.nodes.iter().filter(|(_, node)| node.is_voter());
        let (confirmed, others): (Vec<_>, Vec<_>) = voters.partition(|(key, node)| has_confirmed(*key, node));
        let can_confirm = |node: &Node| node.ping_sent.is_none() && node.process.status.run.is_some();
        let due: Vec<NodeKey> = others.into_iter().filter(|(_, node)| can_confirm(node)).map(|(key, _)| key).collect();
        if confirmed.len() >= self.nodes.quorum() && !self.awaits_election(MYSELF) {
            self.state.minority_at = None;
        } else {
            for key in due {
                self.send_heartbeat(key, Kind::Ping);
            }
        }
    }

    pub(super) fn update_state(&mut self) {
        let now = self.now.mono;
        let is_master = self.nodes.myself().is_master();
        if is_master && !self.state.is_ok && !self.state.is_confirmed && now.since(self.started) < START_US {
            return;
        }
        let mut covered = 0;
        let mut reachable = 0;
        let mut has_failed_owner = false;
        for (_, node) in self.nodes.iter().filter(|(_, node)| node.is_voter()) {
            covered += node.slot_count;
            reachable += usize::from(!node.is_suspect());
            has_failed_owner |= node.flags.has(NodeFlags::FAIL);
        }
        let is_whole = covered == SLOTS && !has_failed_owner;
        let has_majority = reachable >= self.nodes.quorum() && !self.has_lost_majority();
        if !has_majority {
            self.state.minority_at = Some(now);
        } else if self.is_rejoining() && self.confirmation.is_none() {
            self.confirm_rejoin();
        }
        let is_fenced = self.confirmation.is_some() || self.is_arbitration_overdue();
        let is_ok = has_majority && !is_fenced && (is_whole || !self.settings.require_full_coverage);
        let is_early = self.state.minority_at.is_some_and(|minority| now.since(minority) < self.rejoin_us());
        if is_ok == self.state.is_ok || is_ok && is_master && is_early {
            return;
        }
        self.state.is_ok = is_ok;
        log::notice(&format!("Cluster state changed: {}", if is_ok { "ok" } else { "fail" }));
        self.emit_event(Event::StateChanged { is_ok });
    }
}
