//! Numbers the slow file calls of a background job, so that the node can tell one hung call from a series of short
//! ones. The quick calls before an fsync share its number.

use std::sync::atomic::{AtomicU64, Ordering};

#[derive(Default)]
pub(super) struct CallCount(AtomicU64);

impl CallCount {
    /// Records that a call has returned.
    pub(super) fn advance(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn current(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}
