//! How close the process is to its memory limit. Every protection that depends on that limit asks `Pressure`; only
//! `service::memory` computes it.

use crate::base::{Host, KernelCharges};
use crate::storage::Headroom;

/// The process is about to be killed once less than `1 / FATAL_RESERVE_DIVISOR` of its limit is left.
const FATAL_RESERVE_DIVISOR: usize = 128;
const FATAL_RESERVE_MIN: usize = 1 << 20;

/// Stands for no limit, and does not overflow in sums.
pub(crate) const UNLIMITED: usize = usize::MAX / 4;

/// The result of the last reading of the resident memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Pressure {
    pub(crate) level: Level,
    /// The bytes just below the limit in which the process frees memory by force.
    pub(crate) margin: usize,
    /// The allocator's total at which the process would enter the margin below its limit. None without a limit. Between
    /// readings, the allocator's total stands in for the resident memory, because it is far cheaper to read.
    pub(crate) allocatable: Option<usize>,
    /// The charges toward the limit besides the anonymous memory.
    pub(crate) charges: KernelCharges,
    /// A reduced data limit. It is set within the margin, and lifted only well below it.
    pub(crate) data_cap: Option<usize>,
    /// `Server::copy_shortfall`. Eviction frees these bytes in advance.
    pub(crate) copy_shortfall: usize,
}

/// The scale of the pressure. Each level includes the remedies of the lower ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Level {
    /// The process is far from its limit, or has none.
    #[default]
    Low,
    /// The process is within one and a half margins of its limit.
    AboveTarget,
    /// The process is within the margin, and waiting has not taken it out.
    InMargin,
    /// The process is within half a margin of its limit.
    Critical,
    /// The process has exceeded its limit and survived, so the limit is evidently not fatal.
    Exceeded,
}

impl Pressure {
    /// Was the process within the margin, or beyond it, at the last reading?
    pub(crate) fn is_near(&self) -> bool {
        self.level >= Level::InMargin
    }

    /// Has the data limit been reduced?
    pub(crate) fn is_capped(&self) -> bool {
        self.data_cap.is_some()
    }

    /// The bytes that can be allocated beside `bytes` before the process enters the margin.
    #[inline]
    pub(crate) fn headroom_beside(&self, bytes: usize) -> usize {
        self.allocatable.map_or(UNLIMITED, |total| total.saturating_sub(bytes))
    }

    /// Would allocating `bytes` more take the process into the margin?
    pub(crate) fn lacks_headroom_for(&self, bytes: usize) -> bool {
        self.allocatable.is_some_and(|total| !Headroom::below(total).fits(bytes))
    }

    /// Would allocating `bytes` more take the process beyond the middle of the margin, from the margin's start or below?
    pub(crate) fn would_be_critical_with(&self, bytes: usize) -> bool {
        let excess_bytes = bytes.saturating_sub(self.margin / 2);
        excess_bytes > 0 && self.lacks_headroom_for(excess_bytes)
    }

    /// Whether the kernel is about to kill the process at `limit`. It reads the resident memory itself, for work that
    /// keeps allocating without reaching the regular reading at the end of a turn.
    pub(crate) fn is_fatal(&self, host: &mut dyn Host, limit: usize) -> bool {
        self.level != Level::Exceeded
            && self.lacks_headroom_for(0)
            && host.anonymous_memory().saturating_add_signed(self.charges.bytes) + fatal_reserve(limit) > limit
    }
}

/// The free bytes below `limit` at which the process counts as about to be killed.
pub(crate) fn fatal_reserve(limit: usize) -> usize {
    (limit / FATAL_RESERVE_DIVISOR).max(FATAL_RESERVE_MIN)
}
