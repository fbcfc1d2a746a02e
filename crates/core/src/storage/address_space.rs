//! Whether a large filter fits below the limits on the process's address space (`ulimit -v` and `ulimit -d`).
//!
//! A filter is allocated extent by extent, and jemalloc never unmaps memory. An attempt that fails halfway would thus
//! leave all remaining address space in the data arena, which cannot provide the stack of a new thread.

use std::sync::OnceLock;

use super::alloc;

/// A smaller allocation is not checked, because its failure leaves little behind.
const CHECKED_BYTES_MIN: usize = 4 << 20;
/// Address space for the metadata that the allocator maps beside the extents.
const METADATA_BYTES: usize = 16 << 20;

static PROBE: OnceLock<fn() -> Option<usize>> = OnceLock::new();

/// Installs the function that returns how many bytes the process may still map, or None if there is no limit.
pub fn set_address_space_probe(probe: fn() -> Option<usize>) {
    PROBE.get_or_init(|| probe);
}

/// Whether the data arena has, or can map, the address space for `bytes`.
#[inline]
pub(crate) fn fits(bytes: usize) -> bool {
    if bytes < CHECKED_BYTES_MIN {
        return true;
    }
    let Some(free_bytes) = PROBE.get().and_then(|probe| probe()) else { return true };
    let mappable_bytes = free_bytes.saturating_sub(METADATA_BYTES);
    bytes <= mappable_bytes || bytes - mappable_bytes <= alloc::reusable_data_bytes()
}
