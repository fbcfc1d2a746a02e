//! The time for which a session's slots have been unavailable, which `proxy-timeout` limits.

use std::collections::BTreeMap;

use super::View;
use crate::base::{MonoTime, Slot};
use crate::cluster::NodeKey;

/// For this many microseconds after a request times out, the requests that were queued behind it time out immediately.
const QUEUED_US_MAX: u64 = 1_000_000;

#[derive(Default)]
pub(super) struct Outages {
    /// For each unavailable slot: the node of the last failed attempt, and the time of the first failed attempt.
    slots: BTreeMap<Slot, (Option<NodeKey>, MonoTime)>,
    /// When a request of this pipeline last timed out on each master. The rest of the pipeline has already waited as
    /// long as that request.
    timeouts: BTreeMap<Option<NodeKey>, MonoTime>,
}

impl Outages {
    pub(crate) fn note_failure(&mut self, slot: Slot, node: Option<NodeKey>, since: MonoTime) {
        self.slots.entry(slot).or_insert((node, since)).0 = node;
    }

    pub(crate) fn end(&mut self, slot: Slot) {
        self.slots.remove(&slot);
    }

    /// Whether the waiting parts of this slot must fail with a timeout. They never fail before the slot's current
    /// master has been tried.
    pub(crate) fn expire(&mut self, view: View<'_>, slot: Slot) -> bool {
        let Some(&(node, since)) = self.slots.get(&slot) else { return false };
        let has_expired = node == view.nodes.owner(slot)
            && (view.now.since(since) >= view.timeout_us() || self.has_timed_out(view.now, node));
        if has_expired {
            self.timeouts.insert(node, view.now);
            self.end(slot);
        }
        has_expired
    }

    pub(crate) fn has_timed_out(&self, now: MonoTime, node: Option<NodeKey>) -> bool {
        self.timeouts.get(&node).is_some_and(|&at| now.since(at) < QUEUED_US_MAX)
    }

    #[inline]
    pub(crate) fn has_timeouts(&self) -> bool {
        !self.timeouts.is_empty()
    }

    pub(crate) fn end_stall(&mut self) {
        self.slots.clear();
    }

    #[inline]
    pub(crate) fn end_pipeline(&mut self) {
        if self.has_timeouts() {
            self.timeouts.clear();
        }
    }
}
