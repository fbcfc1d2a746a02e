//! Table traversal: scans, samples, random entries, slots, and emptying it in slices. Buckets are in hash order, and a
//! cursor is a position in that order.

use std::ops::RangeInclusive;

use smallvec::SmallVec;

use super::super::entry::EntryRef;
use super::super::owned::OwnedEntry;
use super::super::prefetch::prefetch;
use super::Table;
use super::segment::{AWAY, OVERFLOW, PARITY, SLOTS, SegmentPtr};
use crate::base::{KeyOrder, Rng, SLOT_BITS, Slot};

impl Table {
    /// Visits every entry, in hash order.
    pub fn for_each(&self, mut visit: impl FnMut(EntryRef<'_>)) {
        let mut cursor = 0;
        loop {
            cursor = self.scan(cursor, &mut visit);
            if cursor == 0 {
                return;
            }
        }
    }

    /// The range of hashes that the segment of `hash` covers.
    pub fn segment_hashes(&self, hash: u64) -> RangeInclusive<u64> {
        let low_bits = u64::MAX >> self.directories.find(hash).1;
        hash & !low_bits..=hash | low_bits
    }

    /// Visits the entries in the segment of `hash`, in no order. Returns the first hash of the next segment, if any.
    pub fn for_each_in_segment(&self, hash: u64, mut visit: impl FnMut(EntryRef<'_>)) -> Option<u64> {
        /// The prefetch distance, in entries.
        const AHEAD: usize = 24;
        let (segment, depth) = self.directories.find(hash);
        // Collect the occupied slots without branching, which avoids a misprediction at each empty slot.
        let mut entries = [None; 64 * SLOTS];
        let mut count = 0;
        for index in 0..usize::from(segment.buckets()) {
            // SAFETY: buckets of a directory's segment are live, and `&self` excludes writers.
            for slot in unsafe { &*segment.bucket(index) }.slots {
                entries[count] = slot;
                count += usize::from(slot.is_some());
            }
        }
        let entries = &entries[..count];
        for raw in entries.iter().take(AHEAD).flatten() {
            prefetch(raw.as_ptr());
        }
        for (index, raw) in entries.iter().flatten().enumerate() {
            if let Some(Some(ahead)) = entries.get(index + AHEAD) {
                prefetch(ahead.as_ptr());
                // The key may continue in the next cache line.
                prefetch(ahead.as_ptr().wrapping_add(24));
            }
            // SAFETY: entries in slots are live.
            visit(unsafe { EntryRef::from_raw(*raw) });
        }
        self.directories.skip_vacant(hash_after(hash, depth)?)
    }

    /// Visits the entries of one bucket, the one that holds the cursor, and returns the cursor of the next (0 at the
    /// end). An entry that stays in the table through a whole scan is visited, however the table changes in between.
    /// A cursor is the top 48 bits of a hash.
    pub fn scan(&self, cursor: u64, mut visit: impl FnMut(EntryRef<'_>)) -> u64 {
        let hash = cursor << 16;
        let (segment, depth) = self.directories.find(hash);
        let buckets = usize::from(segment.buckets());
        let home = segment.home(hash, depth);
        let mut index = home;
        for _ in 0..buckets {
            // SAFETY: the segment is live.
            let bucket = unsafe { &*segment.bucket(index) };
            let is_home = index == home;
            for (raw, tag) in bucket.slots.iter().zip(bucket.tags) {
                // In the home bucket, the entries without `AWAY` belong there. In later buckets, only the hash shows an
                // entry's home.
                let Some(raw) = *raw else { continue };
                let is_in_home_bucket = tag & AWAY == 0;
                if is_in_home_bucket != is_home {
                    continue;
                }
                // SAFETY: entries in slots are live.
                let entry = unsafe { EntryRef::from_raw(raw) };
                if is_home || segment.home(self.hasher.hash_near(hash, entry.key()), depth) == home {
                    visit(entry);
                }
            }
            if bucket.meta & OVERFLOW == 0 {
                break;
            }
            index = if index + 1 == buckets { 0 } else { index + 1 };
        }
        self.cursor_after(hash, segment, depth, home)
    }

    /// The cursor of the bucket after `home` in the segment that covers `hash`, or 0 at the end of the table.
    pub(super) fn cursor_after(&self, hash: u64, segment: SegmentPtr, depth: u32, home: usize) -> u64 {
        let buckets = usize::from(segment.buckets());
        let prefix = if depth == 0 { 0 } else { (hash >> (64 - depth)) << (64 - depth) };
        let next = bucket_position(prefix, depth, buckets, home + 1);
        if next >> 48 != 0 { 0 } else { self.cursor_from(next << 16) }
    }

    /// The cursor for this hash. In a table ordered by slot, empty slots are skipped, and 0 is returned if no later
    /// slot has keys.
    #[inline]
    pub(super) fn cursor_from(&self, hash: u64) -> u64 {
        self.directories.skip_vacant(hash).map_or(0, |hash| hash >> 16)
    }

    /// A uniformly random entry.
    pub fn random(&self, rng: &mut Rng) -> Option<EntryRef<'_>> {
        if self.len == 0 {
            return None;
        }
        let area = self.directories.random_area(rng);
        loop {
            let (segment, depth) = self.directories.find(area.random_hash(rng));
            // A segment is picked with probability 2^-depth, and each of its slots with a probability proportional to
            // 1/`buckets`. Rejection sampling corrects both biases.
            let buckets = u64::from(segment.buckets());
            let chance = (1u64 << 40 >> (area.depth_max - depth).min(40)) / area.buckets_max * buckets;
            if rng.below(1 << 40) >= chance {
                continue;
            }
            let index = rng.below(buckets) as usize;
            let slot = rng.below(SLOTS as u64) as usize;
            // SAFETY: the segment is live.
            if let Some(raw) = unsafe { (*segment.bucket(index)).slots[slot] } {
                // SAFETY: entries in slots are live.
                return Some(unsafe { EntryRef::from_raw(raw) });
            }
        }
    }

    /// Picks a random position for `sample` and prefetches its bucket. The table must not be empty.
    pub fn random_place(&self, rng: &mut Rng) -> u64 {
        let place = self.directories.random_area(rng).random_hash(rng);
        self.prefetch_bucket(place);
        place
    }

    /// Like `random_place`, for the position at this fraction of 2^64 through the table.
    pub fn place_at(&self, fraction: u64) -> u64 {
        let place = self.directories.hash_at(fraction, self.len);
        self.prefetch_bucket(place);
        place
    }

    /// Prefetches the entries at a position whose bucket was already prefetched.
    pub fn prefetch_place(&self, place: u64) {
        let (segment, home) = self.home_of(place);
        // SAFETY: buckets of a directory's segment are live; this only reads.
        let bucket = unsafe { &*segment.bucket(home) };
        for entry in bucket.slots.iter().flatten() {
            prefetch(entry.as_ptr());
        }
    }

    /// Visits about `count` entries, starting at the bucket of the hash `place`. The last bucket is visited whole, so
    /// that an entry's position in its bucket causes no bias.
    pub fn sample(&self, place: u64, count: usize, mut visit: impl FnMut(EntryRef<'_>)) {
        if self.len == 0 {
            return;
        }
        let mut hash = place;
        let mut seen = 0;
        // The number of empty buckets examined is limited to about one segment.
        let mut buckets_left = 64 + count;
        loop {
            let (segment, depth) = self.directories.find(hash);
            for index in segment.home(hash, depth)..usize::from(segment.buckets()) {
                // SAFETY: the segment is live.
                let bucket = unsafe { &*segment.bucket(index) };
                for raw in bucket.slots.iter().flatten() {
                    // SAFETY: entries in slots are live.
                    visit(unsafe { EntryRef::from_raw(*raw) });
                    seen += 1;
                }
                buckets_left -= 1;
                if seen >= count || buckets_left == 0 {
                    return;
                }
            }
            hash = self.next_segment_wrapping(hash, depth);
        }
    }

    /// Visits `count` entries on average, starting at `hash`. Each is passed with a hash that identifies its slot (see
    /// `KeyHasher::hash_near`). All buckets and then all entries are prefetched, so that their cache misses overlap.
    ///
    /// A batch covers a range of hashes of constant width. All keys are therefore equally likely to be visited, also
    /// after a SCAN has deleted those in one part of the table.
    pub fn sample_batch(&self, mut hash: u64, count: usize, mut visit: impl FnMut(u64, EntryRef<'_>)) {
        const BUCKETS_MAX: usize = 64;
        let (segment, depth) = self.directories.find(hash);
        let (area_len, common) = self.directories.area_of(hash, self.len);
        // The number of buckets for `len` keys, if all segments were like this one. A batch spans several small slots.
        let (bucket_count, len) = match depth - common {
            0 => (self.bucket_count, self.len),
            bits => (usize::from(segment.buckets()) << bits, area_len),
        };
        let wanted = count.saturating_mul(bucket_count).div_ceil(len.max(1)).min(self.bucket_count).min(BUCKETS_MAX);
        let mut buckets = SmallVec::<_, BUCKETS_MAX>::new();
        while buckets.len() < wanted {
            let (segment, depth) = self.directories.find(hash);
            // Prefetch the segment's header too, because removing an entry changes it.
            prefetch(segment.header().as_ptr().cast());
            for index in (segment.home(hash, depth)..usize::from(segment.buckets())).take(wanted - buckets.len()) {
                prefetch(segment.bucket(index).cast());
                // SAFETY: buckets of a directory's segment are live, and `&self` excludes writers.
                buckets.push((hash, unsafe { &*segment.bucket(index) }));
            }
            hash = self.next_segment_wrapping(hash, depth);
        }
        let mut entries = SmallVec::<_, 64>::new();
        for &(near, bucket) in &buckets {
            for raw in bucket.slots.iter().flatten() {
                prefetch(raw.as_ptr());
                entries.push((near, *raw));
            }
        }
        for &(near, raw) in &entries {
            // SAFETY: entries in slots are live.
            visit(near, unsafe { EntryRef::from_raw(raw) });
        }
    }

    /// The first hash of the segment after the one of `hash`. The first segment follows the last.
    #[inline]
    fn next_segment_wrapping(&self, hash: u64, depth: u32) -> u64 {
        let next = hash_after(hash, depth).and_then(|next| self.directories.skip_vacant(next));
        next.or_else(|| self.directories.skip_vacant(0)).unwrap_or(0)
    }

    /// Takes all entries out of one segment, the one that holds the cursor, and returns the next cursor (0 at the
    /// end). For emptying a table in slices; the table stays usable.
    pub(crate) fn drain_segment(&mut self, cursor: u64, mut take: impl FnMut(OwnedEntry)) -> u64 {
        let hash = cursor << 16;
        let (segment, depth) = self.directories.find(hash);
        let before = self.len;
        for index in 0..usize::from(segment.buckets()) {
            // SAFETY: the segment is live and exclusively held.
            let bucket = unsafe { &mut *segment.bucket(index) };
            bucket.tags = [0; SLOTS];
            bucket.meta &= PARITY;
            for slot in &mut bucket.slots {
                if let Some(raw) = slot.take() {
                    self.len -= 1;
                    // SAFETY: the slot that held the live entry was just emptied.
                    take(unsafe { OwnedEntry::from_raw(raw) });
                }
            }
        }
        if before > self.len {
            self.unlist(segment, hash);
            // SAFETY: as above.
            let header = unsafe { segment.header().as_mut() };
            header.count = 0;
            header.expiring = 0;
            if self.directories.count_out(hash, before - self.len) {
                self.end_slot(hash);
            }
        }
        hash_after(hash, depth).map_or(0, |next| self.cursor_from(next))
    }

    /// Number of keys in a slot.
    pub fn count_in_slot(&self, slot: Slot) -> usize {
        self.directories.count_in_slot(slot).unwrap_or_else(|| {
            let mut count = 0;
            self.for_each(|entry| count += usize::from(Slot::of_key(entry.key()) == slot));
            count
        })
    }

    /// Up to `max` keys in a slot. Unless the table is ordered by slot, this scans all keys.
    pub fn keys_in_slot(&self, slot: Slot, max: usize) -> Vec<Vec<u8>> {
        let mut keys = Vec::new();
        let mut cursor = 0;
        let wanted = self.count_in_slot(slot).min(max);
        if self.hasher.order() == KeyOrder::BySlot {
            cursor = (slot.index() as u64) << (48 - SLOT_BITS);
        }
        while keys.len() < wanted {
            cursor = self.scan(cursor, |entry| {
                if keys.len() < wanted && self.pinned_slot.unwrap_or_else(|| Slot::of_key(entry.key())) == slot {
                    keys.push(entry.key().to_vec());
                }
            });
        }
        keys
    }
}

/// The first hash after the segment that covers `hash`, whose depth is `depth`. None if that segment is the last.
#[inline]
pub(super) fn hash_after(hash: u64, depth: u32) -> Option<u64> {
    let next = (u128::from(hash >> (63 - depth) >> 1) + 1) << (64 - depth);
    u64::try_from(next).ok()
}

/// The 48-bit position at which the bucket `index` begins, in the segment that begins at `first_hash`. If `index` equals
/// `buckets`, that is the end of the segment.
#[inline]
pub(super) fn bucket_position(first_hash: u64, depth: u32, buckets: usize, index: usize) -> u64 {
    // The bucket's first hash lies `index / buckets` of the way into the segment's hash range, rounded up.
    let fraction = ((index as u64) << 32).div_ceil(buckets as u64);
    let hash = u128::from(first_hash) + ((u128::from(fraction) << 32) >> depth);
    // Even after rounding up to 48 bits, the position is still in that bucket, because a bucket spans more than 2^16
    // hashes at any depth. The bucket is visited in full.
    hash.div_ceil(1 << 16) as u64
}
