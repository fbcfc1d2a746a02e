//! The sizes to which jemalloc rounds allocations, as `russet-native` configures it.

use super::alloc::PAGE_BYTES;

/// The number of size classes between two powers of two.
pub const CLASSES_PER_DOUBLING: usize = 8;
/// The distance between the smallest size classes.
const QUANTUM_BYTES: usize = 8;
/// Above this size, allocations take whole pages.
const PAGED_FROM: usize = CLASSES_PER_DOUBLING * PAGE_BYTES;

/// The usable size of an allocation of `size` bytes: the next size class (8 bytes apart up to 128, then eight classes
/// per doubling, whole pages above eight pages). Asking for exactly this many bytes wastes none.
#[inline]
pub const fn good_size(size: usize) -> usize {
    if size > PAGED_FROM {
        return (size + (PAGE_BYTES - 1)) & !(PAGE_BYTES - 1);
    }
    geometric_size(size)
}

/// Like `good_size`, but the steps grow with the size beyond eight pages too. A buffer that grows through these sizes is
/// therefore copied in amortized constant time.
#[inline]
pub(super) const fn geometric_size(size: usize) -> usize {
    if size <= QUANTUM_BYTES {
        return QUANTUM_BYTES;
    }
    if size <= 2 * CLASSES_PER_DOUBLING * QUANTUM_BYTES {
        return (size + (QUANTUM_BYTES - 1)) & !(QUANTUM_BYTES - 1);
    }
    let step = 1usize << ((size - 1).ilog2() - CLASSES_PER_DOUBLING.ilog2());
    (size + step - 1) & !(step - 1)
}
