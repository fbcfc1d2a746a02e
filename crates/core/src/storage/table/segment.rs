//! A segment of a table: one cache line of header, up to 63 buckets of 64 bytes, and the placement of entries in them
//! (see `table`). Deliberately absent: which segment a hash belongs to (`directories`), and when segments change their
//! size (`growth`).

use std::alloc::Layout;
use std::ptr::NonNull;

use super::super::alloc::good_size;
use super::super::entry::RawEntry;
use super::expiries::Bounds;
use crate::base::SLOT_BITS;

pub(super) const SLOTS: usize = 7;
/// The bucket counts through which a segment grows; after the last, it splits. Including the header, each size is a
/// size class of the allocator.
pub(super) const SIZES: [u8; 11] = [1, 2, 4, 6, 9, 13, 19, 27, 39, 47, 63];
pub(super) const PARITY: u8 = 0x80;
pub(super) const OVERFLOW: u8 = 0x7f;
/// The tag bit that marks an entry which has overflowed from an earlier bucket.
pub(super) const AWAY: u8 = 0x80;

#[repr(C, align(64))]
pub(super) struct Bucket {
    pub(super) slots: [Option<RawEntry>; SLOTS],
    pub(super) tags: [u8; SLOTS],
    pub(super) meta: u8,
}

#[repr(C, align(64))]
pub(super) struct Header {
    pub(super) depth: u32,
    pub(super) count: u16,
    /// The number of entries with an expiry.
    pub(super) expiring: u16,
    pub(super) bounds: Bounds,
}

const _: () = assert!(size_of::<Bucket>() == 64 && size_of::<Header>() == 64);
const _: () = {
    let mut index = 0;
    while index < SIZES.len() {
        let bytes = (SIZES[index] as usize + 1) * 64;
        assert!(good_size(bytes) == bytes);
        index += 1;
    }
};

/// A pointer to a segment's header, with the number of buckets in the low six bits.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct SegmentPtr(NonNull<Header>);

impl SegmentPtr {
    pub(super) fn allocate(buckets: u8, depth: u32) -> SegmentPtr {
        let layout = Self::layout(buckets);
        // SAFETY: the layout's size is positive. Zeroed memory is a valid header and valid empty buckets.
        let raw = unsafe { std::alloc::alloc_zeroed(layout) }.cast::<Header>();
        let Some(header) = NonNull::new(raw) else { std::alloc::handle_alloc_error(layout) };
        // SAFETY: the segment was just allocated, so no other reference to it exists.
        unsafe { (*header.as_ptr()).depth = depth };
        SegmentPtr(header.map_addr(|address| address | usize::from(buckets)))
    }

    /// An empty segment that counts as full, so that an insertion allocates a real segment first.
    pub(super) fn vacant() -> SegmentPtr {
        let segment = SegmentPtr::allocate(SIZES[0], SLOT_BITS);
        // SAFETY: the segment was just allocated, so no other reference to it exists.
        unsafe { segment.header().as_mut() }.count = segment.capacity() as u16;
        segment
    }

    pub(super) fn layout(buckets: u8) -> Layout {
        // SAFETY: the alignment is a power of two, and the size is at most 64 cache lines of 64 bytes.
        unsafe { Layout::from_size_align_unchecked((usize::from(buckets) + 1) * 64, 64) }
    }

    /// Frees the segment. Its entries must have been moved or freed.
    pub(super) fn free(self) {
        // SAFETY: allocated with this layout, and the caller drops every copy of the pointer.
        unsafe { std::alloc::dealloc(self.header().as_ptr().cast(), Self::layout(self.buckets())) };
    }

    #[inline]
    pub(super) fn buckets(self) -> u8 {
        (self.0.addr().get() & 63) as u8
    }

    #[inline]
    pub(super) fn header(self) -> NonNull<Header> {
        // SAFETY: the header is 64-byte aligned and never at address zero, so clearing six bits keeps it non-null.
        unsafe { NonNull::new_unchecked(self.0.as_ptr().map_addr(|address| address & !63)) }
    }

    #[inline]
    pub(super) fn bucket(self, index: usize) -> *mut Bucket {
        debug_assert!(index < usize::from(self.buckets()));
        // SAFETY: the buckets follow the header line; the index is below their number.
        unsafe { self.header().as_ptr().cast::<Bucket>().add(1 + index) }
    }

    /// The bucket where an entry of this hash belongs.
    #[inline]
    pub(super) fn home(self, hash: u64, depth: u32) -> usize {
        (((hash.wrapping_shl(depth) >> 32) * u64::from(self.buckets())) >> 32) as usize
    }

    pub(super) fn capacity(self) -> usize {
        usize::from(self.buckets()) * SLOTS
    }
}

/// The tag of an entry that is in its home bucket.
#[inline]
pub(super) fn tag_of(hash: u64) -> u8 {
    (hash as u8 & !AWAY).max(1)
}

/// The seven tags of a bucket, the first in the lowest byte.
#[inline]
fn tags_of(bucket: &Bucket) -> u64 {
    let tags_and_meta = (&raw const *bucket).cast::<u64>();
    // SAFETY: the tags and the meta byte are the last, aligned eight bytes of the bucket.
    u64::from_le(unsafe { *tags_and_meta.add(SLOTS) }) & !(0xff << 56)
}

/// Returns a mask in which bit i*8+7 is set if the entry in slot i has overflowed from an earlier bucket.
#[inline]
pub(super) fn match_away(bucket: &Bucket) -> u64 {
    tags_of(bucket) & (u64::from(AWAY) * 0x0101_0101_0101_0101)
}

/// Returns a mask in which bit i*8+7 is set if the tag of slot i equals `tag`.
#[inline]
pub(super) fn match_tags(bucket: &Bucket, tag: u8) -> u64 {
    let word = tags_of(bucket);
    // `tags_of` clears the eighth byte, so that byte never matches an entry's tag, which is at least 1.
    let x = word ^ (u64::from(tag) * 0x0101_0101_0101_0101);
    // Exact zero-byte test (no false positives across byte borders).
    !(((x & 0x7f7f_7f7f_7f7f_7f7f).wrapping_add(0x7f7f_7f7f_7f7f_7f7f)) | x | 0x7f7f_7f7f_7f7f_7f7f)
}

/// The position of an entry, valid until the table changes.
#[derive(Clone, Copy)]
pub(super) struct Position {
    pub(super) segment: SegmentPtr,
    pub(super) bucket: usize,
    pub(super) slot: usize,
}

/// The number of buckets of a new segment that begins with this many entries.
pub(super) fn size_for(count: usize) -> u8 {
    // Half of a full segment gets the second-largest size, so it grows once before it splits again.
    let roomy = |size: &u8| usize::from(*size) * SLOTS * 2 >= count * 3;
    SIZES.iter().copied().find(roomy).unwrap_or(SIZES[SIZES.len() - 1])
}

/// Applies the given parity bit to every bucket of a new segment.
pub(super) fn mark_parity(segment: SegmentPtr, parity: u8) {
    for index in 0..usize::from(segment.buckets()) {
        // SAFETY: the segment is new: live, and reachable only by the caller.
        unsafe { (*segment.bucket(index)).meta |= parity };
    }
}

/// Decrements the overflow counts of the buckets from `home` up to `bucket`, after a displaced entry has left.
pub(super) fn lower_overflow(segment: SegmentPtr, home: usize, bucket: usize) {
    let mut index = home;
    while index != bucket {
        // SAFETY: the caller holds the live segment exclusively.
        let passed = unsafe { &mut *segment.bucket(index) };
        // A saturated count is never decremented. That only costs a probe of the next bucket.
        if passed.meta & OVERFLOW != OVERFLOW {
            passed.meta -= 1;
        }
        index = if index + 1 == usize::from(segment.buckets()) { 0 } else { index + 1 };
    }
}

/// Puts an entry into the first free slot at or after its home bucket. The segment must have a free slot.
pub(super) fn put(segment: SegmentPtr, depth: u32, hash: u64, entry: RawEntry) -> Position {
    let buckets = usize::from(segment.buckets());
    let mut index = segment.home(hash, depth);
    let mut tag = tag_of(hash);
    loop {
        // SAFETY: the caller holds the live segment exclusively.
        let bucket = unsafe { &mut *segment.bucket(index) };
        let free = match_tags(bucket, 0) & 0x0080_8080_8080_8080;
        if free != 0 {
            let slot = (free.trailing_zeros() / 8) as usize;
            bucket.slots[slot] = Some(entry);
            bucket.tags[slot] = tag;
            return Position { segment, bucket: index, slot };
        }
        if bucket.meta & OVERFLOW != OVERFLOW {
            bucket.meta += 1;
        }
        index = if index + 1 == buckets { 0 } else { index + 1 };
        tag |= AWAY;
    }
}
