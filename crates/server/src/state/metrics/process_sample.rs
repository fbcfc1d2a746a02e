//! The readings of the kernel and the allocator for INFO. They cost twice as much as all its other fields, so a burst of
//! requests shares them.

use crate::base::{MonoTime, ProcessFacts};
use crate::state::Server;
use crate::storage::alloc::{self, AllocatorStats};

/// A sample is replaced after this time, or when the memory usage has changed by this many bytes.
const AGE_MAX_US: u64 = 2000;
const CHANGE_BYTES_MAX: usize = 256 << 10;

#[derive(Clone, Copy, Debug)]
pub(crate) struct ProcessSample {
    pub(crate) process: ProcessFacts,
    pub(crate) allocator: AllocatorStats,
    at: MonoTime,
    used_memory: usize,
}

impl ProcessSample {
    pub(crate) fn of(server: &mut Server) -> ProcessSample {
        let at = MonoTime(server.host.mono_us());
        let used_memory = alloc::used_memory();
        let is_current = |last: &ProcessSample| {
            at.since(last.at) < AGE_MAX_US && used_memory.abs_diff(last.used_memory) < CHANGE_BYTES_MAX
        };
        let sample = server.metrics.process_sample.filter(is_current).unwrap_or_else(|| ProcessSample {
            process: server.host.process_facts(),
            allocator: AllocatorStats::for_info(),
            at,
            used_memory,
        });
        *server.metrics.process_sample.insert(sample)
    }
}
