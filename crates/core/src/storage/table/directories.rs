//! The directories that map the leading bits of a hash to a table's segment.
//!
//! A table has one directory, or one for each hash slot of a cluster, where the slot number forms the leading bits of
//! the hash. A single directory for all slots could become huge: it is as deep as its deepest segment, and a hash tag
//! can put a million keys into one slot. A slot with few keys has a single segment and no directory. All slots without
//! keys share one segment that is never written to, so that lookups need not check whether there is a segment.

use super::super::prefetch::prefetch;
use super::{SIZES, SegmentPtr};
use crate::base::{Rng, SLOT_BITS, SLOTS, Slot};

/// The number of consecutive slots that share a subtotal of keys.
const BLOCK: usize = 128;

pub(super) enum Directories {
    Whole(Directory),
    BySlot(Slots),
}

/// The directory for all hashes that share their first `common` bits. `common` is zero for a whole table, or the number
/// of slot bits for one slot. Every caller passes it as a constant.
pub(super) struct Directory {
    segments: Vec<SegmentPtr>,
    /// The depth of each directory entry's segment, stored here so that a lookup need not load the segment's header.
    depths: Vec<u8>,
    /// The directory has 2^(63 - shift) entries.
    shift: u32,
}

pub(super) struct Slots {
    /// Indexed by slot. Empty until the first key is inserted.
    parts: Vec<Part>,
    /// The number of keys in each slot, and in each block of `BLOCK` slots.
    counts: Vec<usize>,
    block_counts: Vec<usize>,
    /// The empty segment that all slots without keys share.
    vacant: SegmentPtr,
    /// The number of buckets in the first segment that is allocated for a slot.
    first_buckets: u8,
    /// Bytes of the slots' directories.
    directory_bytes: usize,
}

/// A range of hashes that share their first `common` bits.
pub(super) struct Area {
    first: u64,
    common: u32,
    /// An upper bound on the depth of the area's segments.
    pub(super) depth_max: u32,
    /// An upper bound on the bucket count of the area's segments.
    pub(super) buckets_max: u64,
}

enum Part {
    One(SegmentPtr),
    Many(Box<Directory>),
}

impl Directories {
    /// The segment of this hash, and its depth.
    #[inline]
    pub(super) fn find(&self, hash: u64) -> (SegmentPtr, u32) {
        match self {
            Directories::Whole(directory) => directory.find::<0>(hash),
            Directories::BySlot(slots) => slots.find(hash),
        }
    }

    /// Points the directory entries of all hashes that share their first `depth` bits with `hash` to the segment `new`.
    pub(super) fn replace(&mut self, hash: u64, depth: u32, new: SegmentPtr) {
        match self {
            Directories::Whole(directory) => directory.replace::<0>(hash, depth, new),
            Directories::BySlot(slots) => slots.replace(hash, depth, new),
        }
    }

    /// Ensures that each half of the segment that covers `hash` has its own directory entries, so that the segment can
    /// be split.
    pub(super) fn part(&mut self, hash: u64) {
        let (segment, depth) = self.find(hash);
        match self {
            Directories::Whole(directory) if depth == directory.bits() => directory.double(),
            Directories::Whole(_) => {}
            Directories::BySlot(slots) => slots.part(hash, segment, depth),
        }
    }

    /// Halves the directory of this hash if it is oversized for its number of keys. Called after segments merge. `len`
    /// is the number of keys in the whole table.
    pub(super) fn halve(&mut self, hash: u64, len: usize) {
        match self {
            Directories::Whole(directory) => directory.halve(len),
            Directories::BySlot(slots) => {
                let slot = slot_of(hash);
                if let Part::Many(directory) = &mut slots.parts[slot] {
                    let before = directory.bytes();
                    directory.halve(slots.counts[slot]);
                    slots.directory_bytes -= before - directory.bytes();
                }
            }
        }
    }

    /// Counts an inserted key.
    #[inline]
    pub(super) fn count_in(&mut self, hash: u64) {
        if let Directories::BySlot(slots) = self {
            slots.counts[slot_of(hash)] += 1;
            slots.block_counts[slot_of(hash) / BLOCK] += 1;
        }
    }

    /// Prefetches the counter that `count_in` changes.
    #[inline]
    pub(super) fn prefetch_count(&self, hash: u64) {
        if let Directories::BySlot(slots) = self {
            prefetch(slots.counts.as_ptr().wrapping_add(slot_of(hash)).cast());
        }
    }

    /// Subtracts `keys` removed keys from the count of the slot of `hash`. Returns true if that slot has become empty.
    /// Does nothing unless the table is ordered by slot.
    #[inline]
    pub(super) fn count_out(&mut self, hash: u64, keys: usize) -> bool {
        let Directories::BySlot(slots) = self else { return false };
        let count = &mut slots.counts[slot_of(hash)];
        *count -= keys;
        slots.block_counts[slot_of(hash) / BLOCK] -= keys;
        *count == 0 && keys > 0
    }

    /// The number of buckets for the first segment of this hash's slot. None if the slot already has keys.
    pub(super) fn first_buckets(&self, hash: u64) -> Option<u8> {
        let Directories::BySlot(slots) = self else { return None };
        (self.find(hash).0 == slots.vacant).then_some(slots.first_buckets)
    }

    /// Removes and returns the segments of a slot that has become empty.
    pub(super) fn vacate(&mut self, hash: u64) -> Vec<SegmentPtr> {
        let Directories::BySlot(slots) = self else { return Vec::new() };
        let Some(part) = slots.parts.get_mut(slot_of(hash)) else { return Vec::new() };
        match std::mem::replace(part, Part::One(slots.vacant)) {
            Part::One(segment) => vec![segment],
            Part::Many(directory) => {
                slots.directory_bytes -= directory.bytes();
                directory.distinct::<SLOT_BITS>().collect()
            }
        }
    }

    /// Returns `hash` if its slot has keys, or else the first hash of the next slot that has keys.
    pub(super) fn skip_vacant(&self, hash: u64) -> Option<u64> {
        let Directories::BySlot(slots) = self else { return Some(hash) };
        let mut slot = slot_of(hash);
        if slots.counts.get(slot).is_some_and(|&count| count > 0) {
            return Some(hash);
        }
        while let Some(&count) = slots.counts.get(slot) {
            if count > 0 {
                return Some(first_hash(slot));
            }
            let block_is_empty = slot.is_multiple_of(BLOCK) && slots.block_counts[slot / BLOCK] == 0;
            slot += if block_is_empty { BLOCK } else { 1 };
        }
        None
    }

    /// Moves a slot's segments to `other`, where the slot must be empty. Returns the key count and the segments.
    pub(super) fn move_slot(&mut self, slot: Slot, other: &mut Directories) -> (usize, Vec<SegmentPtr>) {
        let (Directories::BySlot(from), Directories::BySlot(to)) = (self, other) else { return (0, Vec::new()) };
        let slot = slot.index();
        let keys = from.counts.get(slot).copied().unwrap_or(0);
        if keys == 0 {
            return (0, Vec::new());
        }
        to.make_parts();
        assert_eq!(to.counts[slot], 0, "the slot has no keys where others come");
        let part = std::mem::replace(&mut from.parts[slot], Part::One(from.vacant));
        let segments = match &part {
            Part::One(segment) => vec![*segment],
            Part::Many(directory) => {
                from.directory_bytes -= directory.bytes();
                to.directory_bytes += directory.bytes();
                directory.distinct::<SLOT_BITS>().collect()
            }
        };
        to.parts[slot] = part;
        for (slots, keys) in [(&mut *to, keys), (&mut *from, 0)] {
            let before = std::mem::replace(&mut slots.counts[slot], keys);
            slots.block_counts[slot / BLOCK] = slots.block_counts[slot / BLOCK] + keys - before;
        }
        (keys, segments)
    }

    /// The hash range to sample a random key from: the whole table, or a slot weighted by its key count. The table must
    /// not be empty.
    pub(super) fn random_area(&self, rng: &mut Rng) -> Area {
        let largest = u64::from(SIZES[SIZES.len() - 1]);
        match self {
            Directories::Whole(directory) => {
                Area { first: 0, common: 0, depth_max: directory.bits(), buckets_max: largest }
            }
            Directories::BySlot(slots) => {
                let (slot, _) = slots.nth(rng.below(slots.len() as u64) as usize);
                let (depth_max, buckets_max) = match &slots.parts[slot] {
                    Part::One(segment) => (SLOT_BITS, u64::from(segment.buckets())),
                    Part::Many(directory) => (SLOT_BITS + directory.bits(), largest),
                };
                Area { first: first_hash(slot), common: SLOT_BITS, depth_max, buckets_max }
            }
        }
    }

    /// The hash at this fraction of 2^64 through the table. Slots are weighted by their share of the `len` keys, which
    /// must be positive.
    pub(super) fn hash_at(&self, fraction: u64, len: usize) -> u64 {
        let Directories::BySlot(slots) = self else { return fraction };
        let position = u128::from(fraction) * len as u128;
        let (slot, nth) = slots.nth((position >> 64) as usize);
        let within = ((nth as u64) << 24 | position as u64 >> 40) / slots.counts[slot].max(1) as u64;
        first_hash(slot) | within << (40 - SLOT_BITS)
    }

    /// The number of keys in the directory of this hash, and the number of bits that their hashes share. `len` is the
    /// number of keys in the whole table.
    pub(super) fn area_of(&self, hash: u64, len: usize) -> (usize, u32) {
        match self {
            Directories::Whole(_) => (len, 0),
            Directories::BySlot(slots) => (slots.counts.get(slot_of(hash)).copied().unwrap_or(0), SLOT_BITS),
        }
    }

    /// The number of keys in a slot; none unless the table is ordered by slot.
    pub(super) fn count_in_slot(&self, slot: Slot) -> Option<usize> {
        match self {
            Directories::Whole(_) => None,
            Directories::BySlot(slots) => Some(slots.counts.get(slot.index()).copied().unwrap_or(0)),
        }
    }

    /// All segments, in order.
    pub(super) fn segments(&self) -> Vec<SegmentPtr> {
        match self {
            Directories::Whole(directory) => directory.distinct::<0>().collect(),
            Directories::BySlot(slots) => {
                let segments = slots.parts.iter().flat_map(|part| match part {
                    Part::One(segment) => vec![*segment],
                    Part::Many(directory) => directory.distinct::<SLOT_BITS>().collect(),
                });
                segments.filter(|segment| *segment != slots.vacant).collect()
            }
        }
    }

    /// Bytes of directories.
    pub(super) fn bytes(&self) -> usize {
        match self {
            Directories::Whole(directory) => directory.bytes(),
            Directories::BySlot(slots) => {
                let counts = slots.counts.capacity() + slots.block_counts.capacity();
                slots.directory_bytes + slots.parts.capacity() * size_of::<Part>() + counts * size_of::<usize>()
            }
        }
    }

    /// Panics unless the directories are valid and the slots' counts agree. `count` returns a segment's key count.
    pub(super) fn check_invariants(&self, depth: impl Fn(SegmentPtr) -> u32, count: impl Fn(SegmentPtr) -> usize) {
        match self {
            Directories::Whole(directory) => directory.check_invariants::<0>(depth),
            Directories::BySlot(slots) => {
                for (slot, part) in slots.parts.iter().enumerate() {
                    let mut keys = 0;
                    match part {
                        Part::One(segment) if *segment == slots.vacant => {}
                        Part::One(segment) => keys = count(*segment),
                        Part::Many(directory) => {
                            directory.check_invariants::<SLOT_BITS>(&depth);
                            keys = directory.distinct::<SLOT_BITS>().map(&count).sum();
                        }
                    }
                    assert_eq!(slots.counts[slot], keys, "slot {slot}");
                    assert_eq!(self.find(first_hash(slot)).0 == slots.vacant, keys == 0, "slot {slot}");
                }
                let blocks = slots.counts.chunks(BLOCK).map(|counts| counts.iter().sum::<usize>());
                assert!(blocks.eq(slots.block_counts.iter().copied()));
                let bytes = slots.parts.iter().map(|part| match part {
                    Part::One(_) => 0,
                    Part::Many(directory) => directory.bytes(),
                });
                assert_eq!(slots.directory_bytes, bytes.sum::<usize>());
            }
        }
    }
}

impl Area {
    /// A uniformly random hash in the area.
    pub(super) fn random_hash(&self, rng: &mut Rng) -> u64 {
        self.first | rng.next_u64() >> self.common
    }
}

impl Slots {
    /// Creates the state with all slots empty. `vacant` is an empty segment that is marked as full; the caller frees
    /// it.
    pub(super) fn new(vacant: SegmentPtr) -> Slots {
        Slots {
            parts: Vec::new(),
            counts: Vec::new(),
            block_counts: Vec::new(),
            vacant,
            first_buckets: SIZES[0],
            directory_bytes: 0,
        }
    }

    pub(super) fn vacant(&self) -> SegmentPtr {
        self.vacant
    }

    pub(super) fn set_first_buckets(&mut self, buckets: u8) {
        self.first_buckets = buckets;
    }

    fn find(&self, hash: u64) -> (SegmentPtr, u32) {
        match self.parts.get(slot_of(hash)) {
            Some(Part::One(segment)) => (*segment, SLOT_BITS),
            Some(Part::Many(directory)) => directory.find::<SLOT_BITS>(hash),
            None => (self.vacant, SLOT_BITS),
        }
    }

    /// Allocates the per-slot vectors, before the first key is inserted.
    fn make_parts(&mut self) {
        if self.parts.is_empty() {
            self.parts = (0..SLOTS).map(|_| Part::One(self.vacant)).collect();
            self.counts = vec![0; SLOTS];
            self.block_counts = vec![0; SLOTS / BLOCK];
        }
    }

    fn replace(&mut self, hash: u64, depth: u32, new: SegmentPtr) {
        self.make_parts();
        let part = &mut self.parts[slot_of(hash)];
        match part {
            Part::Many(directory) if depth > SLOT_BITS => directory.replace::<SLOT_BITS>(hash, depth, new),
            Part::Many(directory) => {
                self.directory_bytes -= directory.bytes();
                *part = Part::One(new);
            }
            Part::One(segment) => *segment = new,
        }
    }

    fn part(&mut self, hash: u64, segment: SegmentPtr, depth: u32) {
        let part = &mut self.parts[slot_of(hash)];
        if let Part::One(_) = part {
            *part = Part::Many(Box::new(Directory::new(1, depth, || segment)));
        } else if let Part::Many(directory) = part
            && depth == SLOT_BITS + directory.bits()
        {
            self.directory_bytes -= directory.bytes();
            directory.double();
        } else {
            return;
        }
        if let Part::Many(directory) = part {
            self.directory_bytes += directory.bytes();
        }
    }

    /// The slot of the key with this index in slot order, and the key's index within that slot.
    fn nth(&self, mut nth: usize) -> (usize, usize) {
        let mut choose = |counts: &[usize]| {
            let mut chosen = 0;
            // Skip eight counts at a time, which shortens the chain of dependent subtractions.
            for sum in counts.as_chunks::<8>().0.iter().map(|chunk| chunk.iter().sum::<usize>()) {
                if nth < sum {
                    break;
                }
                nth -= sum;
                chosen += 8;
            }
            while let Some(count) = counts.get(chosen).filter(|&&count| count <= nth) {
                nth -= count;
                chosen += 1;
            }
            chosen % counts.len()
        };
        let first = choose(&self.block_counts) * BLOCK;
        let slot = first + choose(&self.counts[first..first + BLOCK]);
        (slot, nth)
    }

    fn len(&self) -> usize {
        self.block_counts.iter().sum()
    }
}

impl Directory {
    /// A directory with 2^bits entries, whose segments `make` creates.
    pub(super) fn new(bits: u32, depth: u32, make: impl FnMut() -> SegmentPtr) -> Directory {
        let segments: Vec<SegmentPtr> = std::iter::repeat_with(make).take(1 << bits).collect();
        Directory { depths: vec![depth as u8; segments.len()], segments, shift: 63 - bits }
    }

    /// The directory has 2^bits entries.
    fn bits(&self) -> u32 {
        63 - self.shift
    }

    #[inline]
    fn index<const COMMON: u32>(&self, hash: u64) -> usize {
        // Use two shifts: a directory with a single entry would need a shift by 64, which is undefined.
        ((hash << COMMON) >> 1).wrapping_shr(self.shift) as usize
    }

    #[inline]
    fn find<const COMMON: u32>(&self, hash: u64) -> (SegmentPtr, u32) {
        let index = self.index::<COMMON>(hash);
        debug_assert!(index < self.depths.len());
        // SAFETY: `segments` and `depths` both have 2^bits entries, and the index has only that many bits.
        unsafe { (*self.segments.get_unchecked(index), u32::from(*self.depths.get_unchecked(index))) }
    }

    fn replace<const COMMON: u32>(&mut self, hash: u64, depth: u32, new: SegmentPtr) {
        let span = 1usize << (COMMON + self.bits() - depth);
        let first = self.index::<COMMON>(hash) & !(span - 1);
        self.segments[first..first + span].fill(new);
        self.depths[first..first + span].fill(depth as u8);
    }

    fn double(&mut self) {
        self.segments = doubled(&self.segments);
        self.depths = doubled(&self.depths);
        self.shift -= 1;
    }

    fn halve(&mut self, len: usize) {
        // Halving scans the directory, so try it only when the directory is large for the number of keys.
        if self.segments.len() <= 16 || len >= self.segments.len() * 8 {
            return;
        }
        while self.bits() > 0 && self.segments.as_chunks().0.iter().all(|[low, high]| low == high) {
            self.segments = self.segments.iter().step_by(2).copied().collect();
            self.depths = self.depths.iter().step_by(2).copied().collect();
            self.shift += 1;
        }
    }

    fn distinct<const COMMON: u32>(&self) -> impl Iterator<Item = SegmentPtr> + '_ {
        let mut index = 0;
        std::iter::from_fn(move || {
            let segment = *self.segments.get(index)?;
            index += 1 << (COMMON + self.bits() - u32::from(self.depths[index]));
            Some(segment)
        })
    }

    fn bytes(&self) -> usize {
        self.segments.capacity() * size_of::<SegmentPtr>() + self.depths.capacity()
    }

    fn check_invariants<const COMMON: u32>(&self, depth: impl Fn(SegmentPtr) -> u32) {
        assert!(self.segments.len() == 1 << self.bits() && self.depths.len() == 1 << self.bits());
        assert!(self.segments.iter().zip(&self.depths).all(|(&segment, &noted)| depth(segment) == u32::from(noted)));
        assert!(self.depths.iter().all(|&depth| u32::from(depth) <= COMMON + self.bits()));
    }
}

/// Duplicates each item: `[a, b]` becomes `[a, a, b, b]`.
fn doubled<T: Copy>(items: &[T]) -> Vec<T> {
    let mut all = Vec::with_capacity(items.len() * 2);
    for &item in items {
        all.extend_from_slice(&[item, item]);
    }
    all
}

fn slot_of(hash: u64) -> usize {
    (hash >> (64 - SLOT_BITS)) as usize
}

fn first_hash(slot: usize) -> u64 {
    (slot as u64) << (64 - SLOT_BITS)
}
