//! Prefetches memory before it is read, so that cache misses overlap.

/// Prefetches the cache line at `address`, which need not be valid.
#[inline]
#[allow(clippy::not_unsafe_ptr_arg_deref, reason = "a prefetch does not dereference")]
pub fn prefetch(address: *const u8) {
    #[cfg(all(target_arch = "x86_64", not(miri)))]
    // SAFETY: a prefetch has no effect but on caches, whatever the address.
    unsafe {
        std::arch::x86_64::_mm_prefetch::<{ std::arch::x86_64::_MM_HINT_T0 }>(address.cast());
    }
    #[cfg(all(target_arch = "aarch64", not(miri)))]
    // SAFETY: as above.
    unsafe {
        std::arch::asm!("prfm pldl1keep, [{}]", in(reg) address, options(nostack, readonly, preserves_flags));
    }
    let _ = address;
}

/// Prefetches every cache line of a slice.
#[inline]
pub(super) fn prefetch_slice<T>(slice: &[T]) {
    let start = slice.as_ptr().cast::<u8>();
    let end = slice.as_ptr_range().end.addr();
    for line in (start.addr() & !63..end).step_by(64) {
        prefetch(start.with_addr(line));
    }
}

/// Prefetches the start of `buffer`'s spare capacity into the L2 cache before it is filled. A new allocation usually
/// reuses uncached memory, and prefetching overlaps more cache misses than the copy alone would.
#[inline]
pub(crate) fn prefetch_spare_capacity(buffer: &Vec<u8>) {
    /// Prefetching more is useless: the lines would leave the cache before they are written.
    const BYTES_MAX: usize = 256 * 1024;
    for offset in (buffer.len()..buffer.capacity().min(BYTES_MAX)).step_by(64) {
        let address = buffer.as_ptr().wrapping_add(offset);
        #[cfg(all(target_arch = "x86_64", not(miri)))]
        // SAFETY: a prefetch has no effect but on caches, whatever the address.
        unsafe {
            std::arch::x86_64::_mm_prefetch::<{ std::arch::x86_64::_MM_HINT_T1 }>(address.cast());
        }
        #[cfg(all(target_arch = "aarch64", not(miri)))]
        // SAFETY: as above.
        unsafe {
            std::arch::asm!("prfm pstl2keep, [{}]", in(reg) address, options(nostack, readonly, preserves_flags));
        }
        let _ = address;
    }
}
