//! The global allocator, jemalloc, and the byte counters from which `used_memory` is computed.
//!
//! jemalloc keeps, per thread, the bytes ever allocated and ever freed, in usable sizes. Their difference is the
//! thread's *balance*. A thread reads its own counters with two loads, so `used_memory` is exact for the calling thread
//! and costs almost nothing. The allocator publishes the balance of every other thread each time that thread has
//! allocated or freed 64 KiB (`track_other_threads`).
//!
//! jemalloc is built with size classes 8 bytes apart (`russet-native`), so a class need not be 16-byte aligned: every
//! alignment above 8 is asked for explicitly.

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ops::Range;
use std::ptr::NonNull;
#[cfg(not(any(miri, fuzzing)))]
use std::sync::OnceLock;
use std::sync::RwLock;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};

use crate::base::Slack;

pub use super::size_class::good_size;

/// The jemalloc functions in use, with the symbol prefix that `russet-native` configures.
#[allow(non_snake_case)]
pub(super) mod ffi {
    #[cfg(not(any(miri, fuzzing)))]
    use libc::c_char;
    use libc::{c_int, c_void, size_t};
    use russet_native as _;

    pub(crate) const MALLOCX_ZERO: c_int = 0x40;
    #[cfg(not(any(miri, fuzzing)))]
    pub(crate) const MALLOCX_TCACHE_NONE: c_int = 0x100;

    /// The flag for arena 0, which holds the data.
    pub(crate) const MALLOCX_DATA_ARENA: c_int = 1 << 20;

    /// The flag for an alignment, which is a power of two.
    pub(crate) const fn MALLOCX_ALIGN(align: usize) -> c_int {
        align.trailing_zeros() as c_int
    }

    #[link(name = "jemalloc_pic", kind = "static")]
    unsafe extern "C" {
        #[link_name = "_rjem_malloc"]
        pub(crate) fn malloc(size: size_t) -> *mut c_void;
        #[link_name = "_rjem_calloc"]
        pub(crate) fn calloc(number: size_t, size: size_t) -> *mut c_void;
        #[link_name = "_rjem_mallocx"]
        pub(crate) fn mallocx(size: size_t, flags: c_int) -> *mut c_void;
        #[link_name = "_rjem_rallocx"]
        pub(crate) fn rallocx(ptr: *mut c_void, size: size_t, flags: c_int) -> *mut c_void;
        #[cfg(not(any(miri, fuzzing)))]
        #[link_name = "_rjem_xallocx"]
        pub(crate) fn xallocx(ptr: *mut c_void, size: size_t, extra: size_t, flags: c_int) -> size_t;
        #[link_name = "_rjem_sdallocx"]
        pub(crate) fn sdallocx(ptr: *mut c_void, size: size_t, flags: c_int);
        #[cfg(test)]
        #[link_name = "_rjem_nallocx"]
        pub(crate) fn nallocx(size: size_t, flags: c_int) -> size_t;
        #[cfg(not(any(miri, fuzzing)))]
        #[link_name = "_rjem_mallctl"]
        pub(crate) fn mallctl(
            name: *const c_char,
            old: *mut c_void,
            old_len: *mut size_t,
            new: *mut c_void,
            new_len: size_t,
        ) -> c_int;
        #[cfg(not(any(miri, fuzzing)))]
        #[link_name = "_rjem_mallctlnametomib"]
        pub(crate) fn mallctlnametomib(name: *const c_char, mib: *mut size_t, mib_len: *mut size_t) -> c_int;
        #[cfg(not(any(miri, fuzzing)))]
        #[link_name = "_rjem_mallctlbymib"]
        pub(crate) fn mallctlbymib(
            mib: *const size_t,
            mib_len: size_t,
            old: *mut c_void,
            old_len: *mut size_t,
            new: *mut c_void,
            new_len: size_t,
        ) -> c_int;
    }
}

/// The global allocator of the program and of its tests.
pub struct Jemalloc;

const PLAIN_ALIGN_MAX: usize = 8;
/// The largest alignment that is obtained by rounding up the size, since size classes that are multiples of it are
/// aligned to it. Lua requests this alignment, and an explicit alignment flag would make allocation twice as slow.
const ROUNDED_ALIGN: usize = 16;
/// The page size for which jemalloc configures itself. On aarch64 Linux, it is the largest page size that a kernel may
/// use.
pub(super) const PAGE_BYTES: usize = match (cfg!(target_arch = "aarch64"), cfg!(target_vendor = "apple")) {
    (true, true) => 16 * 1024,
    (true, false) if cfg!(target_os = "linux") => 64 * 1024,
    _ => 4 * 1024,
};

/// The size to ask jemalloc for, and the flag for the alignment if it needs one.
#[inline]
fn request_of(size: usize, align: usize) -> (usize, libc::c_int) {
    match align {
        ..=PLAIN_ALIGN_MAX => (size, 0),
        ROUNDED_ALIGN => (size.next_multiple_of(ROUNDED_ALIGN), 0),
        _ => (size, ffi::MALLOCX_ALIGN(align)),
    }
}

// SAFETY: mallocx, rallocx and sdallocx fulfil GlobalAlloc's contract for the flags that carry the alignment, and the
// same flags are derived from the same layout at every call. A layout of size zero never reaches a GlobalAlloc.
unsafe impl GlobalAlloc for Jemalloc {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let (size, flags) = request_of(layout.size(), layout.align());
        // SAFETY: the size is positive, by the caller's contract.
        unsafe {
            if flags == 0 {
                checked(ffi::malloc(size), size, move |arena| ffi::mallocx(size, arena))
            } else {
                checked(ffi::mallocx(size, flags), size, move |arena| ffi::mallocx(size, flags | arena))
            }
        }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        let (size, flags) = request_of(layout.size(), layout.align());
        let zeroed = flags | ffi::MALLOCX_ZERO;
        // SAFETY: as in alloc.
        unsafe {
            let pointer = if flags == 0 { ffi::calloc(1, size) } else { ffi::mallocx(size, zeroed) };
            checked(pointer, size, move |arena| ffi::mallocx(size, zeroed | arena))
        }
    }

    #[inline]
    unsafe fn dealloc(&self, ptr: *mut u8, layout: Layout) {
        let (size, flags) = request_of(layout.size(), layout.align());
        // SAFETY: the pointer came from this allocator with this layout.
        unsafe { ffi::sdallocx(ptr.cast(), size, flags) }
    }

    #[inline]
    unsafe fn realloc(&self, ptr: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        let (size, flags) = request_of(new_size, layout.align());
        // SAFETY: the pointer came from this allocator with this layout; the new size is positive. A failed attempt
        // leaves the allocation unchanged.
        let resize = move |arena| unsafe { ffi::rallocx(ptr.cast(), size, flags | arena) };
        checked(resize(0), size, resize)
    }
}

/// The size of the last allocation that failed; zero if none has.
static LAST_FAILURE_BYTES: AtomicUsize = AtomicUsize::new(0);

/// Returns `pointer` unless it is null. `retry` repeats the allocation with the flag of an arena.
#[inline(always)]
fn checked(pointer: *mut libc::c_void, size: usize, retry: impl FnOnce(libc::c_int) -> *mut libc::c_void) -> *mut u8 {
    if pointer.is_null() { retry_in_data_arena(size, retry) } else { pointer.cast() }
}

/// Under `ulimit -v`, the only free address space may be that of deleted data, because jemalloc never unmaps memory.
/// Very large allocations and other threads use other arenas. A second failure is recorded for the crash report.
#[cold]
#[inline(never)]
fn retry_in_data_arena(size: usize, retry: impl FnOnce(libc::c_int) -> *mut libc::c_void) -> *mut u8 {
    let pointer = retry(ffi::MALLOCX_DATA_ARENA);
    if pointer.is_null() {
        LAST_FAILURE_BYTES.store(size, Ordering::Relaxed);
    }
    pointer.cast()
}

/// The size of the last allocation that failed, if any has.
pub fn last_failure_bytes() -> Option<usize> {
    Some(LAST_FAILURE_BYTES.load(Ordering::Relaxed)).filter(|&bytes| bytes > 0)
}

thread_local! {
    static COUNTERS: Cell<Option<(*const u64, *const u64)>> = const { Cell::new(None) };
    static PUBLISHED: Cell<i64> = const { Cell::new(0) };
    /// Whether this is the thread that calls `used_memory`. That thread reads its own counters directly, and does not
    /// publish them.
    static IS_READER: Cell<bool> = const { Cell::new(false) };
    /// The part of this thread's net allocations that `used_memory` excludes.
    static EXCLUDED_BYTES: Cell<i64> = const { Cell::new(0) };
    /// Whether a simulator runs on this thread. If so, memory accounting stays local to the thread, because simulators
    /// on different threads must not affect each other.
    static IS_SIMULATOR: Cell<bool> = const { Cell::new(false) };
}

/// The net allocations that other threads have published, including memory transferred between threads.
static OTHER_THREADS_BYTES: AtomicI64 = AtomicI64::new(0);

#[cfg(not(any(miri, fuzzing)))]
#[cold]
fn find_counters() -> (*const u64, *const u64) {
    let read = |name: &[u8]| {
        let mut pointer: *const u64 = std::ptr::null();
        let mut len = size_of::<*const u64>();
        // SAFETY: the name is NUL-terminated; each of the two controls writes one pointer, which is `len` bytes long.
        let code =
            unsafe { ffi::mallctl(name.as_ptr().cast(), (&raw mut pointer).cast(), &mut len, std::ptr::null_mut(), 0) };
        assert!(code == 0 && !pointer.is_null(), "jemalloc is built with thread statistics");
        pointer
    };
    let pair = (read(b"thread.allocatedp\0"), read(b"thread.deallocatedp\0"));
    COUNTERS.set(Some(pair));
    pair
}

/// Bytes allocated minus bytes freed by this thread, in usable sizes. Negative on a thread that frees what others
/// allocated.
#[cfg(not(any(miri, fuzzing)))]
#[inline]
pub fn thread_balance() -> i64 {
    let (allocated, freed) = COUNTERS.get().unwrap_or_else(find_counters);
    // SAFETY: jemalloc guarantees both pointers for the life of the thread, and only this thread writes there.
    unsafe { (*allocated).wrapping_sub(*freed) as i64 }
}

/// Without jemalloc (Miri, fuzzing) nothing is counted.
#[cfg(any(miri, fuzzing))]
pub fn thread_balance() -> i64 {
    let _ = &COUNTERS;
    0
}

/// The bytes that this thread has ever allocated, in usable sizes.
#[cfg(not(any(miri, fuzzing)))]
#[inline]
pub fn thread_allocated_bytes() -> u64 {
    let (allocated, _) = COUNTERS.get().unwrap_or_else(find_counters);
    // SAFETY: as in `thread_balance`.
    unsafe { *allocated }
}

/// Without jemalloc nothing is counted.
#[cfg(any(miri, fuzzing))]
pub fn thread_allocated_bytes() -> u64 {
    0
}

/// Makes jemalloc publish the allocation balance of every other thread, including threads started by libraries. Call it
/// once.
#[cfg(not(any(miri, fuzzing)))]
pub fn track_other_threads() {
    /// jemalloc's `user_hook_object_t`.
    #[repr(C)]
    struct Hook {
        callback: extern "C" fn(bool, u64, u64),
        interval_bytes: u64,
        is_alloc_only: bool,
    }
    extern "C" fn callback(_is_alloc: bool, allocated: u64, freed: u64) {
        publish(allocated.wrapping_sub(freed) as i64);
    }
    IS_READER.set(true);
    let mut hook = Hook { callback, interval_bytes: 64 << 10, is_alloc_only: false };
    let name = c"experimental.hooks.thread_event";
    // SAFETY: the control copies one struct of this layout. The callback neither allocates nor unwinds, and its
    // thread-local variables have no destructors.
    let code = unsafe {
        ffi::mallctl(
            name.as_ptr(),
            std::ptr::null_mut(),
            std::ptr::null_mut(),
            (&raw mut hook).cast(),
            size_of::<Hook>(),
        )
    };
    assert_eq!(code, 0, "jemalloc has thread event hooks");
}

/// Without jemalloc nothing is counted.
#[cfg(any(miri, fuzzing))]
pub fn track_other_threads() {}

/// Publishes this thread's allocation balance immediately. Call it after work whose effect on `used_memory` must be
/// exact.
pub fn publish_thread() {
    publish(thread_balance());
}

fn publish(balance: i64) {
    if IS_READER.get() || IS_SIMULATOR.get() {
        return;
    }
    PUBLISHED.with(|published| {
        OTHER_THREADS_BYTES.fetch_add(balance - published.get(), Ordering::Relaxed);
        published.set(balance);
    });
}

/// Excludes `bytes` additional bytes from `used_memory`; a negative number includes them again. Use it for memory that
/// is allocated but untouched, and therefore not resident.
pub fn set_aside(bytes: i64) {
    if IS_SIMULATOR.get() {
        return EXCLUDED_BYTES.set(EXCLUDED_BYTES.get() + bytes);
    }
    OTHER_THREADS_BYTES.fetch_sub(bytes, Ordering::Relaxed);
}

/// The bytes in use by the program: this thread's net allocations, plus those that other threads have published.
#[inline]
pub fn used_memory() -> usize {
    (thread_balance() - EXCLUDED_BYTES.get() + OTHER_THREADS_BYTES.load(Ordering::Relaxed)).max(0) as usize
}

/// Runs `work`. Returns its result, and the net number of bytes that this thread allocated meanwhile.
#[inline]
pub fn measure<T>(work: impl FnOnce() -> T) -> (T, i64) {
    let before = thread_balance();
    let result = work();
    (result, thread_balance() - before)
}

/// Sets this thread's balance to `bytes` for `used_memory`. A simulator that runs several nodes on one thread uses this
/// to restore each node's usage.
pub fn count_from(bytes: i64) {
    IS_SIMULATOR.set(true);
    EXCLUDED_BYTES.set(thread_balance() - bytes);
}

/// This thread's balance since `count_from`.
pub fn counted() -> i64 {
    thread_balance() - EXCLUDED_BYTES.get()
}

/// What jemalloc itself reports, for INFO and MEMORY STATS.
#[derive(Clone, Copy, Debug, Default)]
pub struct AllocatorStats {
    /// Bytes allocated by the program.
    pub allocated: usize,
    /// Bytes in pages that hold at least one allocation.
    pub active: usize,
    /// The allocator's estimate of its resident bytes.
    pub resident: usize,
    /// Bytes in pages kept but unused, returned lazily.
    pub retained: usize,
}

impl AllocatorStats {
    /// The statistics that INFO reports. A simulated node reports zeros, because the real figures cover all nodes of the
    /// process, and would make two runs of one seed differ.
    pub fn for_info() -> AllocatorStats {
        if IS_SIMULATOR.get() { AllocatorStats::default() } else { allocator_stats() }
    }
}

/// Reads the allocator's statistics. This first refreshes them by advancing jemalloc's epoch, which takes a few
/// microseconds.
#[cfg(not(any(miri, fuzzing)))]
pub fn allocator_stats() -> AllocatorStats {
    let mut epoch: u64 = 1;
    let mut len = size_of::<u64>();
    // SAFETY: "epoch" reads and writes one u64.
    unsafe {
        ffi::mallctl(c"epoch".as_ptr(), (&raw mut epoch).cast(), &mut len, (&raw mut epoch).cast(), len);
    }
    AllocatorStats {
        allocated: read_statistic(c"stats.allocated"),
        active: read_statistic(c"stats.active"),
        resident: read_statistic(c"stats.resident"),
        retained: read_statistic(c"stats.retained"),
    }
}

/// A statistic of type `size_t`, as of the last epoch.
#[cfg(not(any(miri, fuzzing)))]
fn read_statistic(name: &std::ffi::CStr) -> usize {
    let mut value: usize = 0;
    let mut len = size_of::<usize>();
    // SAFETY: the name is NUL-terminated, and the control writes at most `len` bytes.
    unsafe {
        ffi::mallctl(name.as_ptr(), (&raw mut value).cast(), &mut len, std::ptr::null_mut(), 0);
    }
    value
}

/// Without jemalloc there is nothing to report.
#[cfg(any(miri, fuzzing))]
pub fn allocator_stats() -> AllocatorStats {
    AllocatorStats::default()
}

/// The run of pages (slab) that an allocation shares with others of its size class. A large allocation has its own run.
#[repr(C)]
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Run {
    /// The number of free regions in the run. A region holds one allocation.
    pub(crate) free: usize,
    /// The total number of regions; zero if the allocator does not know.
    pub(crate) places: usize,
    /// The size of the run, in bytes.
    pub(crate) bytes: usize,
}

impl Run {
    /// The pages that certainly belong to this run, given the address of an allocation in it. That is the whole run,
    /// unless its size class is a power of two. The run must have several regions.
    pub(super) fn addresses_around(self, address: usize) -> Range<usize> {
        let region_bytes = self.bytes / self.places;
        let offset_in_page = address % PAGE_BYTES;
        if region_bytes.is_power_of_two() {
            // Any page of the run could be its first.
            let start = address - offset_in_page;
            return start..start + region_bytes.max(PAGE_BYTES);
        }
        // A run's size is the least common multiple of the sizes of a page and of a region. Only one of the page
        // boundaries before the allocation is therefore a whole number of regions away.
        let mut offsets = (offset_in_page..self.bytes).step_by(PAGE_BYTES);
        let offset = offsets.find(|offset| offset.is_multiple_of(region_bytes)).unwrap_or(offset_in_page);
        let start = address - offset;
        start..start + self.bytes
    }
}

/// Looks up the runs of some allocations, by their addresses.
///
/// # Safety
/// Each must be the address of an allocation that is not freed yet.
#[cfg(not(any(miri, fuzzing)))]
pub(super) unsafe fn runs_of<const N: usize>(addresses: &[usize; N]) -> [Run; N] {
    static MIB: OnceLock<[usize; 3]> = OnceLock::new();
    let mib = MIB.get_or_init(|| {
        let mut mib = [0; 3];
        let mut len = 3;
        // SAFETY: the name has three components, and `mib` has three elements.
        unsafe { ffi::mallctlnametomib(c"experimental.utilization.batch_query".as_ptr(), mib.as_mut_ptr(), &mut len) };
        mib
    });
    let mut runs = [Run::default(); N];
    let mut len = size_of_val(&runs);
    // SAFETY: the control reads an array of addresses of allocations, and writes three numbers for each. If jemalloc
    // lacks the control, nothing is written.
    unsafe {
        let asked = addresses.as_ptr().cast_mut().cast();
        ffi::mallctlbymib(mib.as_ptr(), 3, runs.as_mut_ptr().cast(), &mut len, asked, size_of_val(addresses));
    }
    runs
}

/// Without jemalloc there are no statistics of runs, so every field is zero.
///
/// # Safety
/// There are no requirements.
#[cfg(any(miri, fuzzing))]
pub(super) unsafe fn runs_of<const N: usize>(_: &[usize; N]) -> [Run; N] {
    [Run::default(); N]
}

/// Moves an allocation to the allocator's next free region of its size class, which is in the oldest run that is not
/// full. If allocation fails, nothing is moved.
///
/// # Safety
/// The pointer must be an allocation of this layout, with an alignment of at most 8. The caller must use only the
/// returned pointer afterwards.
#[cfg(not(any(miri, fuzzing)))]
pub(super) unsafe fn relocate(pointer: NonNull<u8>, layout: Layout) -> NonNull<u8> {
    debug_assert!(layout.align() <= PLAIN_ALIGN_MAX);
    // Bypass the thread cache, which would return memory just freed in a run that is being emptied.
    let flags = ffi::MALLOCX_TCACHE_NONE;
    // SAFETY: the size is positive.
    let new = unsafe { ffi::mallocx(layout.size(), flags) }.cast::<u8>();
    let Some(new) = NonNull::new(new) else { return pointer };
    // SAFETY: both allocations have `layout.size()` bytes, and the caller transfers ownership of the old one.
    unsafe {
        std::ptr::copy_nonoverlapping(pointer.as_ptr(), new.as_ptr(), layout.size());
        ffi::sdallocx(pointer.as_ptr().cast(), layout.size(), flags);
    }
    new
}

/// Without jemalloc the allocation is still moved, so that Miri checks the callers.
///
/// # Safety
/// As above.
#[cfg(any(miri, fuzzing))]
pub(super) unsafe fn relocate(pointer: NonNull<u8>, layout: Layout) -> NonNull<u8> {
    // SAFETY: the size is positive.
    let Some(new) = NonNull::new(unsafe { std::alloc::alloc(layout) }) else { return pointer };
    // SAFETY: both allocations have `layout.size()` bytes, and the caller transfers ownership of the old one.
    unsafe {
        std::ptr::copy_nonoverlapping(pointer.as_ptr(), new.as_ptr(), layout.size());
        std::alloc::dealloc(pointer.as_ptr(), layout);
    }
    new
}

/// Raises the capacity of `bytes` to `capacity`, if that is possible without moving them. Returns whether it was.
#[cfg(not(any(miri, fuzzing)))]
pub(super) fn grow_in_place(bytes: &mut Vec<u8>, capacity: usize) -> bool {
    assert!((1..capacity).contains(&bytes.capacity()));
    let pointer = bytes.as_mut_ptr();
    let len = bytes.len();
    // SAFETY: a vector with a capacity owns an allocation of jemalloc, the global allocator.
    let is_grown = unsafe { ffi::xallocx(pointer.cast(), capacity, 0, 0) } >= capacity;
    if is_grown {
        // SAFETY: the allocation now has this size, and its previous owner is forgotten.
        std::mem::forget(std::mem::replace(bytes, unsafe { Vec::from_raw_parts(pointer, len, capacity) }));
    }
    is_grown
}

/// Without jemalloc no allocation grows in place.
#[cfg(any(miri, fuzzing))]
pub(super) fn grow_in_place(_: &mut Vec<u8>, _: usize) -> bool {
    false
}

/// Bytes of resident pages that hold no allocation, which `purge` would return.
pub fn dirty_bytes() -> usize {
    dirty_bytes_of(&allocator_stats())
}

/// The allocator's memory that holds no allocation.
pub fn slack() -> Slack {
    let stats = allocator_stats();
    Slack::new(stats.active.saturating_sub(stats.allocated), dirty_bytes_of(&stats))
}

/// `dirty_bytes` at the time of `stats`, which must be the latest result of `allocator_stats`.
#[cfg(not(any(miri, fuzzing)))]
fn dirty_bytes_of(stats: &AllocatorStats) -> usize {
    stats.resident.saturating_sub(stats.active + read_statistic(c"stats.metadata"))
}

/// Without jemalloc, no dirty pages are reported.
#[cfg(any(miri, fuzzing))]
fn dirty_bytes_of(_: &AllocatorStats) -> usize {
    0
}

/// The address space that the data arena has mapped, and that holds no allocation.
#[cfg(not(any(miri, fuzzing)))]
pub(super) fn reusable_data_bytes() -> usize {
    // This refreshes all statistics.
    allocator_stats();
    let unused_pages = read_statistic(c"stats.arenas.0.pdirty") + read_statistic(c"stats.arenas.0.pmuzzy");
    read_statistic(c"stats.arenas.0.retained") + unused_pages * PAGE_BYTES
}

/// Without jemalloc there are no arenas.
#[cfg(any(miri, fuzzing))]
pub(super) fn reusable_data_bytes() -> usize {
    0
}

/// Each running call of `purge` holds a read lock.
static PURGES: RwLock<()> = RwLock::new(());

/// Waits until no thread is within `purge`.
pub(super) fn await_purges() {
    drop(PURGES.write());
}

/// Gives unused pages back to the system. It skips an arena that another thread is purging.
#[cfg(not(any(miri, fuzzing)))]
pub fn purge() {
    let _running = PURGES.read();
    // SAFETY: MALLCTL_ARENAS_ALL is 4096 in jemalloc's public interface; "purge" takes no value.
    unsafe {
        ffi::mallctl(c"arena.4096.purge".as_ptr(), std::ptr::null_mut(), std::ptr::null_mut(), std::ptr::null_mut(), 0);
    }
}

/// Chooses whether jemalloc returns unused pages on a background thread, or inline on the threads that free memory.
///
/// # Errors
/// The thread cannot be started or stopped; nothing changes then.
#[cfg(not(any(miri, fuzzing)))]
pub fn set_background_thread(runs: bool) -> Result<(), std::io::Error> {
    let mut runs = runs;
    // SAFETY: "background_thread" takes one bool; nothing is read back.
    let code = unsafe {
        ffi::mallctl(
            c"background_thread".as_ptr(),
            std::ptr::null_mut(),
            std::ptr::null_mut(),
            (&raw mut runs).cast(),
            size_of::<bool>(),
        )
    };
    if code == 0 { Ok(()) } else { Err(std::io::Error::from_raw_os_error(code)) }
}

/// Without jemalloc there are no such threads.
#[cfg(any(miri, fuzzing))]
pub fn set_background_thread(_: bool) -> Result<(), std::io::Error> {
    Ok(())
}

/// Without jemalloc, purging does nothing.
#[cfg(any(miri, fuzzing))]
pub fn purge() {}

#[cfg(all(test, not(miri)))]
mod tests {
    use super::*;

    #[test]
    fn good_sizes_are_size_classes() {
        for size in (1..20_000).chain((20_000..300_000).step_by(511)).chain([64 << 20, (64 << 20) + 2]) {
            let good = good_size(size);
            assert!(good >= size && good_size(good) == good);
            // SAFETY: nallocx has no precondition beyond a positive size.
            assert_eq!(good, unsafe { ffi::nallocx(size, 0) }, "class of {size}");
        }
    }

    #[test]
    fn a_large_allocation_has_no_padding() {
        let block = vec![1u8; 8 * PAGE_BYTES];
        // SAFETY: `block` is allocated.
        let [run] = unsafe { runs_of(&[block.as_ptr().addr()]) };
        assert_eq!(run.bytes, block.len());
    }

    #[test]
    fn the_addresses_of_a_run_follow_from_any_of_its_allocations() {
        for size in (8..3 * PAGE_BYTES).step_by(8).filter(|&size| good_size(size) == size) {
            let blocks: Vec<Vec<u8>> = (0..300).map(|_| Vec::with_capacity(size)).collect();
            let mut runs = Vec::new();
            for address in blocks.iter().map(|block| block.as_ptr().addr()) {
                // SAFETY: the blocks are allocated.
                let [run] = unsafe { runs_of(&[address]) };
                let addresses = run.addresses_around(address);
                assert!(addresses.start <= address && address + size <= addresses.end, "{size}");
                runs.push(addresses);
            }
            runs.sort_by_key(|run| run.start);
            runs.dedup();
            assert!(runs.windows(2).all(|pair| pair[0].end <= pair[1].start), "runs of {size} bytes overlap");
        }
    }

    #[test]
    fn a_slab_of_a_common_size_class_has_at_least_12_kib() {
        for size in (64..=16 * 1024).filter(|&size| good_size(size) == size) {
            let block: Vec<u8> = Vec::with_capacity(size);
            // SAFETY: `block` is allocated.
            let [run] = unsafe { runs_of(&[block.as_ptr().addr()]) };
            assert!(run.bytes >= 12 * 1024, "the class of {size} bytes has slabs of {}", run.bytes);
        }
    }

    #[test]
    fn the_balance_follows_allocations() {
        let before = thread_balance();
        let block = vec![1u8; 1000];
        assert_eq!(thread_balance() - before, good_size(1000) as i64);
        drop(block);
        assert_eq!(thread_balance(), before);
    }
}
