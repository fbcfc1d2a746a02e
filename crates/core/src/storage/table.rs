//! The table of keys: extendible hashing over segments of 64-byte buckets.
//!
//! A bucket is one cache line: seven entry pointers, seven one-byte tags (seven bits of the hash, and whether the entry
//! is displaced from its home bucket; 0 is empty) and a byte with the parity bit and a count of the entries that found
//! this bucket full and overflowed into a later one. A segment is one cache line of header and up to 63 buckets, so it
//! fits into one page. A directory, indexed by the top bits of the hash, points to the segments; the pointer's low six
//! bits hold the segment's number of buckets, so that a lookup touches the directory, one bucket (rarely a second) and
//! the entry, and never the header. In a cluster the hash begins with the slot, and each slot has a directory of its
//! own (`directories`): its keys are counted, and are contiguous in the table's order.
//!
//! Within a segment a bucket is chosen by the hash bits below the segment's prefix, in order. **So the buckets of the
//! whole table are in hash order**, and a SCAN cursor is a position in that order: splitting, growing, shrinking or
//! merging segments never changes which side of the cursor an entry is on. Unlike in a table that doubles, no step is
//! ever larger than one segment (some 400 entries), no second table exists during growth, and memory grows smoothly.
//!
//! **An entry is displaced from its home bucket only while all buckets in between are full.** A deletion from a bucket
//! that has overflowed moves one displaced entry back, and repeats that for the new gap. So past deletions never
//! degrade the table.
//!
//! Lookups ignore expiry times; the keyspace checks them, and finds expired keys through `expiries`. Of a snapshot, the
//! table keeps only the bits of buckets (`snapshot`).

mod cursor;
mod defrag;
mod directories;
mod expiries;
mod growth;
mod segment;
mod slots;
mod snapshot;
mod walk;

pub use defrag::Unfinished;
pub use slots::first_hash_of;

use super::entry::{self, EntryMut, EntryRef, NewValue, RawEntry, Type};
use super::expiry::ExpiryIndex;
use super::owned::OwnedEntry;
use super::prefetch::prefetch;
use super::{Object, Value};
use crate::base::{KeyHasher, KeyOrder, Slot};

use directories::{Directories, Directory, Slots};
use segment::{
    AWAY, Bucket, OVERFLOW, PARITY, Position, SIZES, SLOTS, SegmentPtr, lower_overflow, match_away, match_tags, put,
    tag_of,
};
use walk::hash_after;

const PREFIX_HASH_BITS: u32 = 40;

/// The result of `Table::lookup`.
pub enum Lookup<'t> {
    /// The key's entry.
    Found(EntryMut<'t>),
    /// The key exists, but the `judge` callback rejected its entry.
    Refused(&'t mut Table),
    /// The key has no entry.
    Absent(&'t mut Table),
}

/// A hash table of entries. See the module documentation.
pub struct Table {
    directories: Directories,
    len: usize,
    /// The number of segments, and their total number of buckets.
    segment_count: usize,
    bucket_count: usize,
    /// The segments that have expiring keys (see `expiries`).
    expiries: ExpiryIndex,
    hasher: KeyHasher,
    /// The slot of all keys, in the table of a pinned database.
    pinned_slot: Option<Slot>,
    /// May segments shrink and merge? (DEBUG DICT-RESIZING)
    pub resizing: bool,
    /// The parity bit of the buckets that the current snapshot has scanned. It flips with each snapshot. A segment that
    /// is rebuilt or split keeps its parity.
    parity: u8,
    /// Is a snapshot running?
    snapshotting: bool,
}

// SAFETY: the table owns its segments and entries, whose content (bytes and Objects) is Send and Sync.
unsafe impl Send for Table {}
// SAFETY: `&Table` gives read access only.
unsafe impl Sync for Table {}

impl Table {
    /// An empty table that orders its keys by `hasher`.
    pub fn new(hasher: impl Into<KeyHasher>) -> Table {
        let hasher = hasher.into();
        let (directories, segment_count) = match hasher.order() {
            KeyOrder::ByHash => (Directories::Whole(Directory::new(0, 0, || SegmentPtr::allocate(SIZES[0], 0))), 1),
            KeyOrder::BySlot => (Directories::BySlot(Slots::new(SegmentPtr::vacant())), 0),
        };
        Table {
            directories,
            len: 0,
            segment_count,
            bucket_count: segment_count * usize::from(SIZES[0]),
            expiries: ExpiryIndex::default(),
            hasher,
            pinned_slot: None,
            resizing: true,
            parity: 0,
            snapshotting: false,
        }
    }

    /// Number of entries.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether the table has no entries.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The hash that determines the position of `key` in this table.
    #[inline]
    pub fn hash(&self, key: &[u8]) -> u64 {
        let hash = self.hasher.hash(key);
        self.pinned_slot.map_or(hash, |slot| KeyHasher::with_slot(hash, slot))
    }

    /// The segment of this hash, and the bucket in it where an entry of this hash belongs.
    #[inline]
    fn home_of(&self, hash: u64) -> (SegmentPtr, usize) {
        let (segment, depth) = self.directories.find(hash);
        (segment, segment.home(hash, depth))
    }

    /// Prefetches the bucket of this hash, ahead of its use.
    #[inline]
    pub fn prefetch_bucket(&self, hash: u64) {
        let (segment, home) = self.home_of(hash);
        prefetch(segment.bucket(home).cast());
    }

    /// Prefetches the entry of `hash`. If there is none, prefetches the counters that adding it would change. Call it
    /// after `prefetch_bucket`.
    #[inline]
    pub fn prefetch_entry(&self, hash: u64) {
        if let Some(entry) = self.likely_entry(hash) {
            prefetch(entry.as_ptr());
            // The key or its value often continues in the next cache lines.
            prefetch(entry.as_ptr().wrapping_add(64));
            prefetch(entry.as_ptr().wrapping_add(128));
            prefetch(entry.as_ptr().wrapping_add(192));
        } else {
            prefetch(self.directories.find(hash).0.header().as_ptr().cast());
            self.directories.prefetch_count(hash);
        }
    }

    /// The first entry in the home bucket of `hash` whose tag matches. It may belong to another key.
    #[inline]
    fn likely_entry(&self, hash: u64) -> Option<RawEntry> {
        let (segment, home) = self.home_of(hash);
        // SAFETY: buckets of a directory's segment are live; this only reads.
        let bucket = unsafe { &*segment.bucket(home) };
        let matches = match_tags(bucket, tag_of(hash));
        if matches == 0 { None } else { bucket.slots[(matches.trailing_zeros() / 8) as usize] }
    }

    /// Prefetches the object or external string of this hash's entry after `prefetch_entry`. Returns the object without
    /// reading it.
    #[inline]
    pub fn prefetch_object(&self, hash: u64) -> Option<&Object> {
        // SAFETY: the table owns its entries, and is borrowed for as long as the result.
        let entry = unsafe { EntryRef::from_raw(self.likely_entry(hash)?) };
        if entry.is_external() {
            entry.prefetch_bytes(192);
        }
        let Value::Object(object) = entry.value() else { return None };
        prefetch(std::ptr::from_ref(object).cast());
        Some(object)
    }

    #[inline]
    fn find(&self, hash: u64, is_it: impl FnMut(EntryRef<'_>) -> bool) -> Option<Position> {
        let (segment, home) = self.home_of(hash);
        self.find_from(segment, home, tag_of(hash), is_it)
    }

    /// Finds an entry with this tag and home bucket that satisfies `is_it`.
    #[inline]
    fn find_from(
        &self,
        segment: SegmentPtr,
        home: usize,
        mut tag: u8,
        mut is_it: impl FnMut(EntryRef<'_>) -> bool,
    ) -> Option<Position> {
        let buckets = usize::from(segment.buckets());
        let mut index = home;
        for _ in 0..buckets {
            // SAFETY: buckets of a directory's segment are live, and `&self` excludes writers.
            let bucket = unsafe { &*segment.bucket(index) };
            let mut matches = match_tags(bucket, tag);
            while matches != 0 {
                let slot = (matches.trailing_zeros() / 8) as usize;
                matches &= matches - 1;
                if let Some(raw) = bucket.slots[slot]
                    // SAFETY: entries in slots are live.
                    && is_it(unsafe { EntryRef::from_raw(raw) })
                {
                    return Some(Position { segment, bucket: index, slot });
                }
            }
            if bucket.meta & OVERFLOW == 0 {
                return None;
            }
            index = if index + 1 == buckets { 0 } else { index + 1 };
            tag |= AWAY;
        }
        None
    }

    #[inline]
    fn entry_at(&self, position: Position) -> EntryRef<'_> {
        // SAFETY: a position was found in this table, which has not changed since; its slot is occupied.
        unsafe {
            EntryRef::from_raw((*position.segment.bucket(position.bucket)).slots[position.slot].unwrap_unchecked())
        }
    }

    fn slot_at(&mut self, position: Position) -> &mut RawEntry {
        // SAFETY: as in `entry_at`, the slot is occupied. `&mut self` makes the borrow exclusive.
        unsafe {
            let slot = &mut (*position.segment.bucket(position.bucket)).slots[position.slot];
            slot.as_mut().unwrap_unchecked()
        }
    }

    /// The entry of a key.
    #[inline]
    pub fn get(&self, hash: u64, key: &[u8]) -> Option<EntryRef<'_>> {
        self.find(hash, |entry| entry.key() == key).map(|position| self.entry_at(position))
    }

    /// The entry whose key has this hash.
    pub fn get_by_hash(&self, hash: u64) -> Option<EntryRef<'_>> {
        let is_it = |entry: EntryRef<'_>| self.hasher.hash_near(hash, entry.key()) == hash;
        self.find(hash, is_it).map(|position| self.entry_at(position))
    }

    /// The mutable version of `get_by_hash`.
    pub fn get_mut_by_hash(&mut self, hash: u64) -> Option<EntryMut<'_>> {
        let position = self.find(hash, |entry| self.hasher.hash_near(hash, entry.key()) == hash)?;
        // SAFETY: the slot is occupied by a live entry, borrowed with self.
        Some(unsafe { EntryMut::from_slot(self.slot_at(position)) })
    }

    /// Mutable access to the entry of a key.
    #[inline]
    pub fn get_mut(&mut self, hash: u64, key: &[u8]) -> Option<EntryMut<'_>> {
        let position = self.find(hash, |entry| entry.key() == key)?;
        // SAFETY: the slot is occupied by a live entry, borrowed with self.
        Some(unsafe { EntryMut::from_slot(self.slot_at(position)) })
    }

    /// Returns a key's entry if it exists and `judge`, which may modify it, accepts it. Otherwise returns the table, so
    /// that the caller can continue without a second borrow.
    #[inline]
    pub fn lookup(&mut self, hash: u64, key: &[u8], judge: impl FnOnce(&mut EntryMut<'_>) -> bool) -> Lookup<'_> {
        let Some(position) = self.find(hash, |entry| entry.key() == key) else { return Lookup::Absent(self) };
        // SAFETY: the slot is occupied by a live entry, borrowed with self.
        let accepted = judge(&mut unsafe { EntryMut::from_slot(self.slot_at(position)) });
        if !accepted {
            return Lookup::Refused(self);
        }
        // SAFETY: as above; `judge` cannot move the entry to another slot.
        Lookup::Found(unsafe { EntryMut::from_slot(self.slot_at(position)) })
    }

    /// Finds the entry whose hash has the 40-bit `prefix` (see `prefix_of_hash`) and that satisfies `is_it`.
    pub fn find_by_prefix(&self, prefix: u64, mut is_it: impl FnMut(EntryRef<'_>) -> bool) -> Option<EntryRef<'_>> {
        // The hash bits between the top 32 and the tag are unknown, so search every home bucket that they could select.
        // That is one or two buckets, or more in a slot with millions of keys.
        let mut is_it = |entry: EntryRef<'_>| {
            prefix_of_hash(self.hasher.hash_near(hash_of_prefix(prefix), entry.key())) == prefix && is_it(entry)
        };
        let most = hash_of_prefix(prefix) | 0xffff_ff00;
        let mut hash = hash_of_prefix(prefix);
        loop {
            let (segment, depth) = self.directories.find(hash);
            let end = hash_after(hash, depth).filter(|&end| end <= most);
            let last = if end.is_some() { usize::from(segment.buckets()) - 1 } else { segment.home(most, depth) };
            for home in segment.home(hash, depth)..=last {
                if let Some(position) = self.find_from(segment, home, tag_of(prefix), &mut is_it) {
                    return Some(self.entry_at(position));
                }
            }
            hash = end?;
        }
    }

    /// Adds an entry for a key that has none.
    pub fn insert(
        &mut self,
        hash: u64,
        key: &[u8],
        value: NewValue<'_>,
        type_: Type,
        expire: Option<i64>,
        lru: u32,
    ) -> EntryMut<'_> {
        debug_assert!(self.get(hash, key).is_none());
        let entry = entry::create(key, value, type_, expire, lru);
        let position = self.place(hash, entry);
        // SAFETY: the slot was just filled with a live entry.
        unsafe { EntryMut::from_slot(self.slot_at(position)) }
    }

    /// Puts an entry into its segment, which grows or splits before it is too full.
    fn place(&mut self, hash: u64, entry: RawEntry) -> Position {
        loop {
            let (segment, _) = self.directories.find(hash);
            // SAFETY: the segment is live, and `&mut self` makes the access exclusive.
            let header = unsafe { segment.header().as_mut() };
            let count = header.count as usize;
            if count < segment.capacity() - segment.capacity() / 10 {
                header.count += 1;
                self.len += 1;
                self.directories.count_in(hash);
                let position = put(segment, header.depth, hash, entry);
                if let Some(at) = self.entry_at(position).expire_at() {
                    self.add_expiry(segment, hash, at);
                }
                if self.snapshotting {
                    self.mark_born(position);
                }
                return position;
            }
            self.grow(hash);
        }
    }

    fn detach(&mut self, hash: u64, key: &[u8]) -> Option<RawEntry> {
        let position = self.find(hash, |entry| entry.key() == key)?;
        let mut raw = *self.slot_at(position);
        let segment = position.segment;
        if self.entry_at(position).expire_at().is_some() {
            self.remove_expiry(segment, hash);
        }
        // SAFETY: the position's segment is live and exclusively held.
        let (bucket, header) = unsafe { (&mut *segment.bucket(position.bucket), segment.header().as_mut()) };
        bucket.slots[position.slot] = None;
        bucket.tags[position.slot] = 0;
        header.count -= 1;
        lower_overflow(segment, segment.home(hash, header.depth), position.bucket);
        if bucket.meta & OVERFLOW != 0 {
            self.close_gap(hash, position);
        }
        self.len -= 1;
        if self.snapshotting {
            // SAFETY: the live entry was just detached, so nobody else holds it.
            unsafe { EntryMut::from_slot(&mut raw) }.set_taken(false);
        }
        Some(raw)
    }

    /// Fills the free slot `gap` with an entry that overflowed past its bucket, and repeats that for each slot that
    /// becomes free. `near` is the hash of any entry of the segment.
    fn close_gap(&mut self, near: u64, mut gap: Position) {
        let segment = gap.segment;
        loop {
            // SAFETY: the segment is live and exclusively held by `&mut self`.
            let bucket = unsafe { &mut *segment.bucket(gap.bucket) };
            if bucket.meta & OVERFLOW == 0 {
                return;
            }
            let Some((from, home)) = self.find_passed(near, gap) else {
                // The overflow count had saturated and no displaced entry remains, so reset it.
                bucket.meta &= PARITY;
                return;
            };
            // SAFETY: as above. `from` is in a different bucket than `gap`, so the two borrows do not overlap.
            let other = unsafe { &mut *segment.bucket(from.bucket) };
            bucket.slots[gap.slot] = other.slots[from.slot].take();
            bucket.tags[gap.slot] = std::mem::take(&mut other.tags[from.slot]);
            if home == gap.bucket {
                bucket.tags[gap.slot] &= !AWAY;
            }
            lower_overflow(segment, gap.bucket, from.bucket);
            gap = from;
        }
    }

    /// The nearest entry that overflowed past this position's bucket, and its home bucket.
    fn find_passed(&self, near: u64, position: Position) -> Option<(Position, usize)> {
        let segment = position.segment;
        // SAFETY: the segment is live, and `&self` excludes writers.
        let depth = unsafe { segment.header().as_ref() }.depth;
        let buckets = usize::from(segment.buckets());
        let mut index = position.bucket;
        for distance in 1..buckets {
            index = if index + 1 == buckets { 0 } else { index + 1 };
            // SAFETY: as above.
            let bucket = unsafe { &*segment.bucket(index) };
            let mut away = match_away(bucket);
            while away != 0 {
                let slot = (away.trailing_zeros() / 8) as usize;
                away &= away - 1;
                let Some(raw) = bucket.slots[slot] else { continue };
                // SAFETY: entries in slots are live.
                let hash = self.hasher.hash_near(near, unsafe { EntryRef::from_raw(raw) }.key());
                let home = segment.home(hash, depth);
                let from_home = if index >= home { index - home } else { index + buckets - home };
                if from_home >= distance {
                    return Some((Position { segment, bucket: index, slot }, home));
                }
            }
            if bucket.meta & OVERFLOW == 0 {
                return None;
            }
        }
        None
    }

    /// Removes a key and returns its entry. The segment may shrink or merge with its neighbour.
    pub fn remove(&mut self, hash: u64, key: &[u8]) -> Option<OwnedEntry> {
        // SAFETY: a detached entry is live, and nobody else has it any more.
        let entry = unsafe { OwnedEntry::from_raw(self.detach(hash, key)?) };
        if self.directories.count_out(hash, 1) {
            self.end_slot(hash);
        } else {
            self.shrink(hash);
        }
        Some(entry)
    }

    /// Inserts an entry with this hash. Its key must not be in the table.
    pub fn insert_owned(&mut self, hash: u64, entry: OwnedEntry) {
        debug_assert!(self.get(hash, entry.read().key()).is_none());
        self.place(hash, entry.into_raw());
    }

    /// The total number of entry slots in all segments, and the memory of the segments and the directory in bytes.
    pub fn capacity(&self) -> (usize, usize) {
        (
            self.bucket_count * SLOTS,
            self.directories.bytes() + (self.bucket_count + self.segment_count) * size_of::<Bucket>(),
        )
    }

    /// Panics unless every entry can be found, the counts are correct and the directory is consistent.
    pub fn check_invariants(&self) {
        // SAFETY: all segments of the directories are live.
        let header = |segment: SegmentPtr| unsafe { segment.header().as_ref() };
        self.directories.check_invariants(|segment| header(segment).depth, |segment| header(segment).count as usize);
        let segments = self.directories.segments();
        let buckets = segments.iter().map(|segment| usize::from(segment.buckets())).sum();
        assert_eq!((self.segment_count, self.bucket_count), (segments.len(), buckets));
        let mut total = 0;
        for segment in segments {
            let header = header(segment);
            assert!(SIZES.contains(&segment.buckets()));
            let mut count = 0;
            let mut passes = vec![0u32; usize::from(segment.buckets())];
            for index in 0..usize::from(segment.buckets()) {
                // SAFETY: the segment is live.
                let bucket = unsafe { &*segment.bucket(index) };
                // SAFETY: as above.
                assert_eq!(bucket.meta & PARITY, unsafe { (*segment.bucket(0)).meta } & PARITY);
                for slot in 0..SLOTS {
                    assert_eq!(bucket.slots[slot].is_some(), bucket.tags[slot] != 0);
                    let Some(raw) = bucket.slots[slot] else { continue };
                    // SAFETY: entries in slots are live.
                    let entry = unsafe { EntryRef::from_raw(raw) };
                    let hash = self.hash(entry.key());
                    assert!(self.directories.find(hash).0 == segment && bucket.tags[slot] & !AWAY == tag_of(hash));
                    assert!(!entry.is_taken() || (self.snapshotting && bucket.meta & PARITY != self.parity));
                    assert!(self.get(hash, entry.key()).is_some());
                    let mut home = segment.home(hash, header.depth);
                    assert_eq!(home != index, bucket.tags[slot] & AWAY != 0);
                    while home != index {
                        // SAFETY: as above.
                        let free = unsafe { &*segment.bucket(home) }.slots.iter().any(Option::is_none);
                        assert!(!free, "an entry is no farther from home than it must");
                        passes[home] += 1;
                        home = (home + 1) % passes.len();
                    }
                    count += 1;
                }
            }
            for (index, &passed) in passes.iter().enumerate() {
                // SAFETY: the segment is live.
                let noted = u32::from(unsafe { (*segment.bucket(index)).meta } & OVERFLOW);
                assert!(noted == passed || noted == u32::from(OVERFLOW));
            }
            assert_eq!(count, header.count as usize);
            total += count;
        }
        assert_eq!(total, self.len);
    }
}

impl Drop for Table {
    fn drop(&mut self) {
        let mut cursor = 0;
        loop {
            cursor = self.drain_segment(cursor, drop);
            if cursor == 0 {
                break;
            }
        }
        for segment in self.directories.segments() {
            segment.free();
        }
        if let Directories::BySlot(slots) = &self.directories {
            slots.vacant().free();
        }
    }
}

/// The 40 bits of a hash with which an external index can find an entry: the top 32 bits, and the 8 bits that contain
/// the tag.
pub fn prefix_of_hash(hash: u64) -> u64 {
    const _: () = assert!(PREFIX_HASH_BITS == 32 + 8);
    (hash >> 32) << 8 | hash & 0xff
}

fn hash_of_prefix(prefix: u64) -> u64 {
    (prefix >> 8) << 32 | (prefix & 0xff)
}

#[cfg(test)]
mod tests;
