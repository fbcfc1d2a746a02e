//! Computes the cluster state (`ok` or `fail`) from this node's point of view.
//!
//! The state is `fail` while this node lacks a majority, while its own slots are in doubt, or while a slot has no
//! working master and `cluster-require-full-coverage` is set. `authority` decides whether its slots are in doubt.

use super::node::{MYSELF, Node, NodeFlags, NodeKey};
use super::{Cluster, Event};
use crate::base::log;
use crate::base::slot::SLOTS;

/// How long a newly started master waits to learn of configuration changes made while it was down.
pub(super) const STARTUP_WAIT_US: u64 = 2_000_000;

/// The state of the cluster.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct State {
    pub(super) is_ok: bool,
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

    /// Recomputes the state, and reports a change.
    pub(super) fn update_state(&mut self) {
        let has_majority = self.reaches_majority();
        if !has_majority && !self.is_starting() {
            self.authority.note_minority(self.now.mono);
        }
        self.update_confirmation();
        if self.is_starting() {
            return;
        }
        let is_ok = has_majority && self.may_serve() && self.has_required_coverage();
        if is_ok == self.state.is_ok {
            return;
        }
        self.state.is_ok = is_ok;
        log::notice(&format!("Cluster state changed: {}", if is_ok { "ok" } else { "fail" }));
        self.emit_event(Event::StateChanged { is_ok });
    }

    /// Is this a master that is still within `STARTUP_WAIT_US`? A confirmation ends that wait.
    fn is_starting(&self) -> bool {
        let is_recent = self.now.mono.since(self.started) < STARTUP_WAIT_US;
        self.nodes.myself().is_master() && is_recent && !self.state.is_ok && !self.was_ever_confirmed()
    }

    /// Is a majority of the masters with slots free of failure flags? A voter must also have heard from a majority.
    pub(super) fn reaches_majority(&self) -> bool {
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
