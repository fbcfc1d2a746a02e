//! How much more the process can allocate below a memory limit.

use super::alloc;

/// The distance between the allocator's current total and a limit. The caller chooses the limit: protections use the
/// start of the margin, through `Pressure`, while a single large value is refused only at the process's limit itself.
#[derive(Clone, Copy, Debug)]
pub struct Headroom {
    limit_bytes: usize,
    used_bytes: usize,
}

impl Headroom {
    /// Measures the headroom below `limit_bytes`.
    #[inline]
    pub fn below(limit_bytes: usize) -> Headroom {
        Headroom { limit_bytes, used_bytes: alloc::used_memory() }
    }

    /// Like `below`, for the process's memory limit, where zero means that there is none.
    #[inline]
    pub fn below_process_limit(limit_bytes: usize) -> Headroom {
        Headroom::below(if limit_bytes == 0 { usize::MAX } else { limit_bytes })
    }

    /// The bytes that can still be allocated.
    #[inline]
    pub fn bytes(self) -> usize {
        self.limit_bytes.saturating_sub(self.used_bytes)
    }

    /// Whether the total would be within the limit after allocating `bytes`. Above the limit, not even zero bytes fit.
    #[inline]
    pub fn fits(self, bytes: usize) -> bool {
        self.used_bytes.saturating_add(bytes) <= self.limit_bytes
    }
}
