//! Computes the cluster state (`ok` or `fail`) from this node's point of view.
//!
//! The state is `fail` while this node lacks a majority, while its own slots are in doubt, or while a slot has no
//! working master and `cluster-require-full-coverage` is set. `authority` decides whether its slots are in doubt.

use super::node::NodeFlags;
use super::{Cluster, Event};
use crate::base::{SLOTS, log};

/// How long a newly started master waits to learn of configuration changes made while it was down.
pub(super) const STARTUP_WAIT_US: u64 = 2_000_000;

/// The state of the cluster.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct State {
    pub(super) is_ok: bool,
    /// Whether every slot had an owner, failed or not, when the state was last computed.
    are_slots_assigned: bool,
}

impl Cluster {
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
        if is_ok != self.state.is_ok {
            self.state.is_ok = is_ok;
            log::notice(&format!("Cluster state changed: {}", if is_ok { "ok" } else { "fail" }));
            self.emit_event(Event::StateChanged { is_ok });
        }
        if has_majority {
            self.warn_of_unassigned_slots();
        }
    }

    /// Logs the remedy when slots lose their owner, if the cluster is down. It may have been down before.
    fn warn_of_unassigned_slots(&mut self) {
        let assigned_count: usize = self.nodes.iter().map(|(_, node)| node.slot_count).sum();
        let were_assigned = self.state.are_slots_assigned;
        self.state.are_slots_assigned = assigned_count == SLOTS;
        if were_assigned && assigned_count < SLOTS && !self.state.is_ok {
            log::warning(&format!(
                "No master owns {} of the slots. If this persists, `russet cluster fix` assigns them",
                SLOTS - assigned_count
            ));
        }
    }

    /// Is this a master that is still within `STARTUP_WAIT_US`? A confirmation ends that wait.
    fn is_starting(&self) -> bool {
        let is_recent = self.now.mono.since(self.started) < STARTUP_WAIT_US;
        self.nodes.myself().is_master() && is_recent && !self.state.is_ok && !self.was_ever_confirmed()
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
