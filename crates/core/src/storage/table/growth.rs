//! Growing and shrinking a table, one segment at a time. A segment is resized, split, or merged with its neighbour.

use super::super::entry::EntryRef;
use super::super::prefetch::prefetch;
use super::segment::{SIZES, SLOTS, SegmentPtr, mark_parity, put, size_for};
use super::{Directories, Directory, PARITY, Table};
use crate::base::{KeyOrder, SLOT_BITS, SLOTS as HASH_SLOTS};

pub(super) const DEPTH_MAX: u32 = 40;
/// The maximum number of entries per segment that `reserve` plans for, and the maximum number of segments that it
/// creates (2^20 segments take 4 GiB).
const RESERVE_PER_SEGMENT: usize = 256;
const RESERVE_DEPTH_MAX: u32 = 20;

impl Table {
    /// Reserves capacity for `count` entries, if the table is empty.
    pub fn reserve(&mut self, count: usize) {
        if self.len > 0 || self.snapshotting || count <= RESERVE_PER_SEGMENT {
            return;
        }
        // Size segments for the mean number of entries plus its square root, which suffices for most. The others grow
        // by one size later.
        let size_for_mean = |mean: usize| {
            let is_enough = |size: &u8| usize::from(*size) * SLOTS * 9 / 10 > mean + mean.isqrt();
            SIZES.iter().copied().find(is_enough).unwrap_or(SIZES[SIZES.len() - 1])
        };
        if let Directories::BySlot(slots) = &mut self.directories {
            // It is not known which slots will have keys, so only record the size. Each slot allocates its segment when
            // it gets its first key.
            return slots.set_first_buckets(size_for_mean(count / HASH_SLOTS));
        }
        let depth = count.div_ceil(RESERVE_PER_SEGMENT).next_power_of_two().ilog2().min(RESERVE_DEPTH_MAX);
        let size = size_for_mean(count >> depth);
        let old = self.directories.segments();
        let parity = self.parity;
        self.directories = Directories::Whole(Directory::new(depth, depth, || {
            let segment = SegmentPtr::allocate(size, depth);
            mark_parity(segment, parity);
            segment
        }));
        self.segment_count = 1 << depth;
        self.bucket_count = usize::from(size) << depth;
        for segment in old {
            segment.free();
        }
    }

    pub(super) fn grow(&mut self, hash: u64) {
        if let Some(buckets) = self.directories.first_buckets(hash) {
            return self.begin_slot(hash, buckets);
        }
        let (segment, _) = self.directories.find(hash);
        let size = SIZES.iter().position(|&size| size == segment.buckets());
        match size.and_then(|index| SIZES.get(index + 1)) {
            Some(&bigger) => self.resize(hash, bigger),
            None => self.split(hash),
        }
    }

    /// Gives a slot without keys its first segment.
    fn begin_slot(&mut self, hash: u64, buckets: u8) {
        let new = SegmentPtr::allocate(buckets, SLOT_BITS);
        // A running snapshot need not scan the new segment: the slot was empty when the snapshot began, or its keys
        // were copied before their deletion.
        mark_parity(new, self.parity);
        self.directories.replace(hash, SLOT_BITS, new);
        self.segment_count += 1;
        self.bucket_count += usize::from(buckets);
    }

    /// Frees the segments of a slot whose last key was removed.
    #[cold]
    pub(super) fn end_slot(&mut self, hash: u64) {
        for segment in self.directories.vacate(hash) {
            self.segment_count -= 1;
            self.bucket_count -= usize::from(segment.buckets());
            segment.free();
        }
    }

    /// Rebuilds one segment with another number of buckets.
    fn resize(&mut self, hash: u64, buckets: u8) {
        let (old, depth) = self.directories.find(hash);
        let new = SegmentPtr::allocate(buckets, depth);
        let parity = self.rehash_into(hash, old, |_| new);
        mark_parity(new, parity);
        self.directories.replace(hash, depth, new);
        self.list(new, hash);
        self.bucket_count = self.bucket_count + usize::from(buckets) - usize::from(old.buckets());
        old.free();
    }

    /// Moves every entry of `old` to the segment that `target` returns for its hash, which the caller must then `list`.
    /// `near` is any hash that belongs to `old`. Returns the parity bit of `old`, which is the same in all its buckets,
    /// because a snapshot scans whole segments.
    fn rehash_into(&mut self, near: u64, old: SegmentPtr, mut target: impl FnMut(u64) -> SegmentPtr) -> u8 {
        self.unlist(old, near);
        let mut parity = 0;
        let buckets = usize::from(old.buckets());
        for index in 0..buckets {
            // SAFETY: the segment is live, and the caller holds the table exclusively.
            let bucket = unsafe { &*old.bucket(index) };
            for entry in bucket.slots.iter().flatten() {
                prefetch(entry.as_ptr());
            }
        }
        for index in 0..buckets {
            // SAFETY: as above.
            let bucket = unsafe { &*old.bucket(index) };
            parity = bucket.meta & PARITY;
            for raw in bucket.slots.iter().flatten() {
                // SAFETY: entries in slots are live.
                let entry = unsafe { EntryRef::from_raw(*raw) };
                let hash = self.hasher.hash_near(near, entry.key());
                let new = target(hash);
                // SAFETY: the target is a live segment of this table. It is either not in the directory yet, or
                // exclusively held by the caller.
                let header = unsafe { new.header().as_mut() };
                header.count += 1;
                if let Some(at) = entry.expire_at() {
                    header.add_expiry(hash, at);
                }
                put(new, header.depth, hash, *raw);
            }
        }
        parity
    }

    fn split(&mut self, hash: u64) {
        let (old, depth) = self.directories.find(hash);
        assert!(depth < DEPTH_MAX, "the hash spreads keys over segments");
        self.directories.part(hash);
        let bit = 63 - depth;
        // Count the entries of each half instead of assuming an even split. Keys that arrive in hash order, as from a
        // file or a scan, all fall into one half.
        let mut counts = [0; 2];
        for index in 0..usize::from(old.buckets()) {
            // SAFETY: the segment is live, and `&mut self` makes the access exclusive.
            for raw in unsafe { &*old.bucket(index) }.slots.iter().flatten() {
                // SAFETY: entries in slots are live.
                let hash = self.hasher.hash_near(hash, unsafe { EntryRef::from_raw(*raw) }.key());
                counts[(hash >> bit) as usize & 1] += 1;
            }
        }
        let halves = counts.map(|count| SegmentPtr::allocate(size_for(count), depth + 1));
        let parity = self.rehash_into(hash, old, |hash| halves[(hash >> bit) as usize & 1]);
        for half in halves {
            mark_parity(half, parity);
        }
        for (half, value) in [(0, 0), (1, 1u64 << bit)] {
            self.directories.replace(hash & !(1 << bit) | value, depth + 1, halves[half]);
            self.list(halves[half], hash & !(1 << bit) | value);
        }
        self.segment_count += 1;
        let new_buckets: usize = halves.iter().map(|half| usize::from(half.buckets())).sum();
        self.bucket_count = self.bucket_count + new_buckets - usize::from(old.buckets());
        old.free();
    }

    /// Shrinks the segment that covers `hash`, or merges it with its neighbour, if it is sparse. The work is bounded by
    /// the entries of one segment.
    pub(super) fn shrink(&mut self, hash: u64) {
        let (segment, depth) = self.directories.find(hash);
        // SAFETY: the segment is live.
        let count = unsafe { segment.header().as_ref() }.count as usize;
        // Nothing shrinks during a snapshot, which may have scanned only one of two neighbouring segments.
        if !self.resizing || self.snapshotting || count * 4 > segment.capacity() || segment.buckets() == SIZES[0] {
            return;
        }
        let least_depth = if self.hasher.order() == KeyOrder::BySlot { SLOT_BITS } else { 0 };
        if depth > least_depth {
            let bit = 64 - depth;
            let (buddy, other_depth) = self.directories.find(hash ^ (1 << bit));
            // SAFETY: the segment is live.
            let other = unsafe { buddy.header().as_ref() }.count as usize;
            if other_depth == depth && count + other <= segment.capacity().max(buddy.capacity()) / 2 {
                self.merge(hash, segment, buddy, depth);
                return;
            }
            // A segment that resulted from a split keeps a minimum size, so that the next write does not grow it again.
            return self.shrink_to_fit(hash, segment, count, 16);
        }
        self.shrink_to_fit(hash, segment, count, 1);
    }

    fn shrink_to_fit(&mut self, hash: u64, segment: SegmentPtr, count: usize, least: u8) {
        let fits = |size: u8| size >= least && usize::from(size) * SLOTS > count * 2;
        if let Some(&size) = SIZES.iter().find(|&&size| fits(size))
            && size < segment.buckets()
        {
            self.resize(hash, size);
        }
    }

    fn merge(&mut self, hash: u64, a: SegmentPtr, b: SegmentPtr, depth: u32) {
        let new = SegmentPtr::allocate(a.buckets().max(b.buckets()), depth - 1);
        let parity = self.rehash_into(hash, a, |_| new);
        let other_parity = self.rehash_into(hash ^ (1 << (64 - depth)), b, |_| new);
        debug_assert_eq!(parity, other_parity, "no segments merge during a snapshot, and after it all bits are alike");
        mark_parity(new, parity);
        self.directories.replace(hash, depth - 1, new);
        self.list(new, hash);
        self.segment_count -= 1;
        self.bucket_count = self.bucket_count + usize::from(new.buckets()) - usize::from(a.buckets() + b.buckets());
        a.free();
        b.free();
        self.directories.halve(hash, self.len);
    }
}
