//! Entries that are too long for a segment are stored out of line in a `Shared`, and the segment holds the pointer.
//! Moving a segment's bytes transfers ownership of the pointers; only copying or freeing a segment changes their
//! reference counts.

use std::mem::ManuallyDrop;
use std::ptr::NonNull;

use super::mover::Mover;
use super::shared::Shared;

/// The size of a pointer to an out-of-line entry, as stored in a segment.
pub(crate) const LARGE_POINTER_BYTES: usize = size_of::<NonNull<u8>>();

/// An out-of-line entry: a field (or member) and its value, stored consecutively in one buffer.
#[derive(Clone)]
pub(crate) struct LargeEntry {
    field_bytes: usize,
    bytes: Box<[u8]>,
}

impl LargeEntry {
    /// An entry of these two parts.
    pub(crate) fn new(field: &[u8], value: &[u8]) -> Shared<LargeEntry> {
        super::adoption::offered(field, value)
            .unwrap_or_else(|| LargeEntry::of_buffer([field, value].concat(), field.len()))
    }

    /// An entry whose field is the first `field_bytes` of `buffer`.
    pub(super) fn of_buffer(buffer: Vec<u8>, field_bytes: usize) -> Shared<LargeEntry> {
        Shared::new(LargeEntry { field_bytes, bytes: buffer.into_boxed_slice() })
    }

    /// The field, or the member of a sorted set.
    pub(crate) fn field(&self) -> &[u8] {
        &self.bytes[..self.field_bytes]
    }

    /// The value; empty for a member.
    pub(crate) fn value(&self) -> &[u8] {
        &self.bytes[self.field_bytes..]
    }

    /// Bytes of its allocations.
    pub(crate) fn memory_bytes(&self) -> usize {
        size_of::<usize>() + size_of::<LargeEntry>() + super::alloc::good_size(self.bytes.len())
    }
}

/// Writes the pointer into the first bytes of `at`, which then own the reference.
pub(crate) fn put(at: &mut [u8], entry: Shared<LargeEntry>) {
    let at = &mut at[..LARGE_POINTER_BYTES];
    // SAFETY: the slice is long enough for a pointer, and the write needs no alignment.
    unsafe { at.as_mut_ptr().cast::<NonNull<u8>>().write_unaligned(entry.into_raw()) };
}

/// The entry whose pointer `put` wrote at the start of `at`.
///
/// # Safety
/// The bytes at the start of `at` were written by `put`, or moved from there by a byte copy, and their reference has
/// not been released.
pub(crate) unsafe fn at(at: &[u8]) -> &LargeEntry {
    // SAFETY: the entry lives as long as the bytes that own its reference, and the result borrows those bytes.
    unsafe { Shared::peek(pointer(at)) }
}

/// Defragments an entry, unless it is shared.
///
/// # Safety
/// As for `at`.
pub(crate) unsafe fn relocate(at: &mut [u8], mover: &mut Mover) {
    // SAFETY: guaranteed by the caller.
    let mut entry = unsafe { held(at) };
    if let Some(entry) = entry.relocate(mover) {
        mover.relocate_slice(&mut entry.bytes);
    }
    put(at, ManuallyDrop::into_inner(entry));
}

/// Takes one more reference for the copied pointer at the start of `at`.
///
/// # Safety
/// The requirements of the function `at` apply, except that the bytes need not own a reference yet.
pub(crate) unsafe fn retain(at: &[u8]) {
    // SAFETY: the entry is alive, since the bytes copied from still own a reference.
    let entry = unsafe { held(at) };
    std::mem::forget(Shared::clone(&*entry));
}

/// Releases the reference of the pointer at the start of `at`, which must not be used again.
///
/// # Safety
/// As for `at`.
pub(crate) unsafe fn release(at: &[u8]) {
    // SAFETY: the caller gives up the reference that the bytes own.
    drop(ManuallyDrop::into_inner(unsafe { held(at) }));
}

/// The reference that the pointer at the start of `at` owns, without taking it over.
///
/// # Safety
/// As for `at`.
unsafe fn held(at: &[u8]) -> ManuallyDrop<Shared<LargeEntry>> {
    // SAFETY: guaranteed by the caller.
    ManuallyDrop::new(unsafe { Shared::from_raw(pointer(at)) })
}

/// # Safety
/// As for `at`.
unsafe fn pointer(at: &[u8]) -> NonNull<u8> {
    let at = &at[..LARGE_POINTER_BYTES];
    // SAFETY: the slice holds a pointer that `put` wrote, and the read needs no alignment.
    unsafe { at.as_ptr().cast::<NonNull<u8>>().read_unaligned() }
}
