//! Decides when the heap may use transparent huge pages. They avoid most page faults and TLB misses of a large heap,
//! and since Russet does not fork, they are never copied on write. Disabling them does not split existing huge pages.
//! See docs/internals/memory.md.

use crate::config::Config;
use crate::state::Server;
use crate::storage::{Advice, advance_decay, advise_data_arena, alloc, keep_unused_pages};

use super::sys;

const HEAP_BYTES_MIN: usize = 128 << 20;
/// Huge pages are allowed while resident memory exceeds allocated memory by at most `1 / SLACK_DIVISOR` plus
/// `SLACK_BYTES`. Beyond that, the kernel would make the gaps left by deleted keys resident again.
const SLACK_DIVISOR: usize = 8;
const SLACK_BYTES: usize = 32 << 20;
/// Huge pages are allowed only while `1 / HEADROOM_DIVISOR` of the process's memory limit is free, and at least
/// `HEADROOM_MIN` bytes.
const HEADROOM_DIVISOR: usize = 8;
const HEADROOM_MIN: usize = 96 << 20;
/// Returning an unused page to the kernel splits the huge page around it, so up to `1 / UNUSED_DIVISOR` of the heap is
/// kept for reuse.
const UNUSED_DIVISOR: usize = 64;
/// The unused pages are measured again once the heap or the resident memory has changed by this much, or
/// this much has been allocated.
const MEASURED_BYTES_MIN: usize = 1 << 20;
const CHECK_US: u64 = 100_000;
/// A turn that takes this long while the heap grows and the kernel compacts memory has probably waited for a huge page.
const STALL_US: u64 = 5000;
const PAUSE_US: u64 = 10_000_000;

#[derive(Default)]
pub(super) struct HugePages {
    is_allowed: bool,
    keeps_unused: bool,
    check_at_us: u64,
    paused_until_us: u64,
    /// Has a turn since the last check stalled clients?
    has_stalled: bool,
    last: Sample,
    unused: UnusedPages,
}

/// A measurement of the allocator's unused pages, which takes tens of microseconds, and the state in which it was taken.
#[derive(Clone, Copy, Default)]
struct UnusedPages {
    bytes: usize,
    used: usize,
    resident: usize,
    allocated_total: u64,
}

#[derive(Clone, Copy, Default)]
struct Sample {
    used: usize,
    resident: usize,
    compaction_stalls: u64,
}

impl HugePages {
    /// Disables huge pages initially, and permanently if the configuration or the parent process forbids them.
    pub(super) fn start(config: &Config) -> HugePages {
        let is_available = sys::allow_huge_pages(false)
            && !config.disable_thp
            && advise_data_arena(Advice { mapped: sys::advise_huge_pages, purging: sys::split_huge_pages });
        HugePages { check_at_us: if is_available { 0 } else { u64::MAX }, ..HugePages::default() }
    }

    #[inline]
    pub(super) fn handle_turn(&mut self, server: &Server, turn_us: u64) {
        self.has_stalled |= turn_us >= STALL_US && server.persistence.loading.is_none();
        if server.now.mono.0 >= self.check_at_us {
            self.check(server.now.mono.0, server.memory.process_limit);
        }
    }

    #[cold]
    fn check(&mut self, now_us: u64, limit: usize) {
        self.check_at_us = now_us + CHECK_US;
        let mut sample = Sample { used: alloc::used_memory(), ..self.last };
        if sample.used >= HEAP_BYTES_MIN {
            sample.resident = sys::anonymous_bytes();
        }
        if sample.resident > self.last.resident {
            sample.compaction_stalls = sys::compaction_stalls();
        }
        let was_allowed = self.is_allowed;
        if self.decide(now_us, limit, sample) != was_allowed {
            sys::allow_huge_pages(self.is_allowed);
        }
        // Once the allocator has begun to return unused pages, it resumes keeping them only at half the threshold, so
        // that its decay can make progress.
        let unused_max = sample.used / UNUSED_DIVISOR / if self.keeps_unused { 1 } else { 2 };
        let keeps_unused = self.is_allowed && self.unused.refresh(sample) <= unused_max;
        if std::mem::replace(&mut self.keeps_unused, keeps_unused) != keeps_unused {
            keep_unused_pages(keeps_unused);
        }
        advance_decay();
    }

    fn decide(&mut self, now_us: u64, limit: usize, sample: Sample) -> bool {
        let Sample { used, resident, compaction_stalls } = sample;
        if std::mem::take(&mut self.has_stalled) && self.is_allowed && compaction_stalls > self.last.compaction_stalls {
            self.paused_until_us = now_us + PAUSE_US;
        }
        self.last = sample;
        self.is_allowed = used >= HEAP_BYTES_MIN
            && resident <= used + used / SLACK_DIVISOR + SLACK_BYTES
            && resident + HEADROOM_MIN.max(limit / HEADROOM_DIVISOR) <= limit
            && now_us >= self.paused_until_us;
        self.is_allowed
    }
}

impl UnusedPages {
    /// Returns the size of the unused pages. A quiet server reuses the last measurement.
    fn refresh(&mut self, sample: Sample) -> usize {
        let Sample { used, resident, .. } = sample;
        let allocated_total = alloc::thread_allocated_bytes();
        let allocated = (allocated_total - self.allocated_total) as usize;
        let change = allocated.max(used.abs_diff(self.used)).max(resident.abs_diff(self.resident));
        if change >= MEASURED_BYTES_MIN {
            *self = UnusedPages { bytes: alloc::dirty_bytes(), used, resident, allocated_total };
        }
        self.bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(used_mb: usize, resident_mb: usize, compaction_stalls: u64) -> Sample {
        Sample { used: used_mb << 20, resident: resident_mb << 20, compaction_stalls }
    }

    #[test]
    fn only_a_large_dense_heap_far_from_its_limit_gets_huge_pages() {
        let decide = |used_mb, resident_mb| HugePages::default().decide(0, 1 << 30, sample(used_mb, resident_mb, 0));
        assert!(decide(768, 800));
        assert!(!decide(100, 100));
        assert!(!decide(400, 800));
        assert!(!decide(900, 910));
    }

    #[test]
    fn only_a_long_turn_during_compaction_pauses_huge_pages() {
        let mut pages = HugePages::default();
        let mut decide = |now_us, has_stalled, compaction_stalls| {
            pages.has_stalled = has_stalled;
            pages.decide(now_us, 1 << 30, sample(500, 500, compaction_stalls))
        };
        assert!(decide(0, true, 7) && decide(1, true, 7) && decide(2, false, 8));
        assert!(!decide(3, true, 9) && !decide(PAUSE_US, true, 10));
        assert!(decide(PAUSE_US + 3, false, 10));
    }
}
