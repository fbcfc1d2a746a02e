//! A segment of a `Dict`: up to 64 entries whose hashes agree in their leading bits, in one allocation.
//!
//! ```text
//! | count u16 | slots u16 | end u16 | large u16 | tags: slots x u8 | offsets: slots x u16 | entries: end bytes | slack |
//! ```
//! `entry` describes the format of an entry.
//!
//! Tags are the low byte of the hash and are compared sixteen at a time. Entries lie in the order of their offsets and
//! without gaps, so an entry ends where the next begins. `large` counts the entries of kind 3, so that a segment
//! without any can be copied and freed without scanning its entries.

use super::entry::{FieldRef, KIND_EXPIRING, KIND_FIELD, KIND_LARGE, NEVER, Parts, unpack, unpack_field};
use crate::base::HashSeed;
use crate::storage::block::{Block, capacity_for};
use crate::storage::directory::Segment;
use crate::storage::large;
use crate::storage::mover::Mover;
use crate::storage::prefetch::prefetch_slice;
use crate::storage::segment_view::{self, HEAD, Layout, put_u16, set_count, set_end, set_slots, u16_at};

/// The maximum length of a segment's hash prefix, and the width of a scan cursor, in bits. The hash is keyed, so a
/// client cannot make more than a few fields collide in this many bits.
pub(crate) const DEPTH_MAX: u32 = 48;

/// The maximum number of entries in a segment, unless it has the maximum depth.
pub(crate) const ENTRIES_MAX: usize = 64;

/// The maximum combined length of a field and its value that are stored inline in a segment.
pub(crate) const INLINE_MAX: usize = 512;

const BYTES_MAX: usize = 4096 - 8;
/// The minimum number of slots. Tags are read sixteen bytes at a time, and with this many slots the last read stays
/// within the offsets that follow the tags.
const SLOTS_MIN: usize = 6;
/// The spare capacity of a new allocation, in quarters of its content. Compared with an eighth, a quarter takes 9 % more
/// memory but makes inserts into a large dictionary a third faster, since reallocation dominates them.
const SLACK: usize = 1;
const NO_SLACK: usize = 0;
/// The spare capacity that a segment keeps after a removal, and after a replacement. A value that was shortened is
/// likely to grow again.
const REMOVED_SLACK_MAX: usize = 2;
const REPLACED_SLACK_MAX: usize = 8;
const _: () = assert!(ENTRIES_MAX >= SLOTS_MIN && BYTES_MAX < u16::MAX as usize);

/// What `DictSegment::upsert` did.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Upsert {
    /// The field is new.
    Added,
    /// The field already existed, with this expiry.
    Replaced(Option<i64>),
    /// Nothing was stored: the segment must be split first.
    Full,
}

/// A segment's position in its dictionary, which determines how it grows.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Role {
    /// The segment holds the whole dictionary. Most such dictionaries stay small, so it grows without slack.
    Only,
    Ordinary,
    /// The segment has the maximum depth. It cannot be split, so it accepts more entries than usual.
    Deepest,
}

impl Role {
    fn slack(self) -> usize {
        if self == Role::Only { NO_SLACK } else { SLACK }
    }
}

/// The packed entries; see the module documentation.
#[derive(Clone)]
pub(crate) struct DictSegment {
    block: Block<Entries>,
}

struct Entries;

type View<'a> = segment_view::View<'a, Entries>;

// SAFETY: only entries of kind 3 hold a pointer, which follows their first byte.
unsafe impl Layout for Entries {
    fn for_each_large(bytes: &[u8], mut visit: impl FnMut(&[u8])) {
        let view = View::of(bytes);
        if view.large() == 0 {
            return;
        }
        for index in 0..view.count() {
            let entry = view.entry_bytes(index);
            if entry[0] & 3 == KIND_LARGE {
                visit(&entry[1..]);
            }
        }
    }
}

impl Segment for DictSegment {
    const DEPTH_MAX: u32 = DEPTH_MAX;

    #[inline]
    fn count(&self) -> usize {
        self.view().count()
    }

    fn memory_bytes(&self) -> usize {
        segment_view::memory_bytes(&self.block)
    }

    fn prefetch_refs(&self) {
        self.block.prefetch(0);
    }

    fn relocate(&mut self, mover: &mut Mover) {
        segment_view::relocate(&mut self.block, mover);
    }
}

impl DictSegment {
    /// A segment without entries.
    pub(crate) fn new() -> DictSegment {
        DictSegment::with_capacity(0, 0, SLACK)
    }

    /// An empty segment with the capacity for as many of these fields and values as a dictionary's only segment holds.
    pub(super) fn sized_for<'a>(pairs: impl Iterator<Item = (&'a [u8], &'a [u8])>) -> DictSegment {
        let mut count = 0;
        let mut entries_bytes = 0;
        for (field, value) in pairs.take(ENTRIES_MAX) {
            let is_large = field.len() + value.len() > INLINE_MAX;
            let bytes = Parts { field, value, expire_at: None, is_large }.bytes();
            if HEAD + 3 * (count + 1) + entries_bytes + bytes > BYTES_MAX {
                break;
            }
            count += 1;
            entries_bytes += bytes;
        }
        DictSegment::with_capacity(count, entries_bytes, NO_SLACK)
    }

    fn with_capacity(count: usize, entries_bytes: usize, slack: usize) -> DictSegment {
        let (capacity, slots) = shape_for(count, entries_bytes, slack);
        let mut segment = DictSegment { block: Block::zeroed(capacity) };
        set_slots(segment.block.bytes_mut(), slots);
        segment
    }

    #[inline]
    fn view(&self) -> View<'_> {
        self.block.view()
    }

    /// The index of `field`, whose hash is `hash`.
    #[inline]
    pub(crate) fn find(&self, hash: u64, field: &[u8]) -> Option<usize> {
        self.prefetch_tags();
        let view = self.view();
        let count = view.count();
        let tag = hash as u8;
        let mut base = 0;
        while base < count {
            let mut matches = matches_of(&view.bytes[HEAD + base..HEAD + base + 16], tag);
            if count - base < 16 {
                matches &= (1 << (count - base)) - 1;
            }
            while matches != 0 {
                let index = base + matches.trailing_zeros() as usize;
                if view.field(index) == field {
                    return Some(index);
                }
                matches &= matches - 1;
            }
            base += 16;
        }
        None
    }

    /// Prefetches the tags and the offsets.
    #[inline]
    pub(super) fn prefetch_tags(&self) {
        self.block.prefetch(HEAD + 3 * ENTRIES_MAX);
    }

    /// Prefetches the first entry that has the tag of `hash`.
    pub(super) fn prefetch_entry(&self, hash: u64) {
        let view = self.view();
        if let Some(index) = memchr::memchr(hash as u8, &view.bytes[HEAD..HEAD + view.count()]) {
            prefetch_slice(view.entry_bytes(index));
        }
    }

    /// The entry at `index`.
    #[inline]
    pub(crate) fn entry(&self, index: usize) -> FieldRef<'_> {
        self.view().entry(index)
    }

    /// All entries, in arbitrary order.
    pub(crate) fn iter(&self) -> impl Iterator<Item = FieldRef<'_>> {
        (0..self.count()).map(|index| self.entry(index))
    }

    /// Inserts the field, or replaces its value and expiry. A segment of the maximum depth cannot be split, so it
    /// accepts more entries than usual.
    pub(super) fn upsert(&mut self, role: Role, hash: u64, entry: FieldRef<'_>) -> Upsert {
        let FieldRef { field, value, expire_at } = entry;
        let deepest = role == Role::Deepest;
        let is_large = deepest || field.len() + value.len() > INLINE_MAX;
        let new = Parts { field, value, expire_at, is_large };
        let new_bytes = new.bytes();
        let found = self.find(hash, field);
        let view = self.view();
        let count = view.count();
        let end = view.end();
        if let Some(index) = found {
            let old = view.entry(index).expire_at;
            let old_bytes = view.entry_bytes(index).len();
            if count > 1 && !deepest && HEAD + 3 * count + end - old_bytes + new_bytes > BYTES_MAX {
                return Upsert::Full;
            }
            self.replace(index, &new, role.slack());
            return Upsert::Replaced(old);
        }
        if !deepest && (count >= ENTRIES_MAX || (count > 0 && HEAD + 3 * (count + 1) + end + new_bytes > BYTES_MAX)) {
            return Upsert::Full;
        }
        // This fails only with a broken hash function: thousands of fields would have to collide in 48 keyed bits.
        assert!(end + new_bytes <= usize::from(u16::MAX), "too many fields of one hash");
        self.reserve(1, new_bytes, role.slack());
        let bytes = self.block.bytes_mut();
        let view = View::of(bytes);
        let offsets = view.offsets_at();
        let entries = view.entries_at();
        bytes[HEAD + count] = hash as u8;
        put_u16(bytes, offsets + 2 * count, end);
        set_count(bytes, count + 1);
        set_end(bytes, end + new_bytes);
        new.write(&mut bytes[entries + end..entries + end + new_bytes]);
        self.count_large(isize::from(is_large));
        Upsert::Added
    }

    /// Gives the entry at `index` another expiry. Returns false, and changes nothing, if the segment must be split
    /// first.
    pub(crate) fn set_expire(&mut self, index: usize, expire_at: Option<i64>, deepest: bool) -> bool {
        let view = self.view();
        let range = view.entry_range(index);
        let kind = view.bytes[range.start] & 3;
        if kind == KIND_LARGE || (kind == KIND_EXPIRING && expire_at.is_some()) {
            let at = expire_at.unwrap_or(NEVER).to_le_bytes();
            self.block.bytes_mut()[range.end - 8..range.end].copy_from_slice(&at);
            return true;
        }
        let entry = view.entry(index);
        if entry.expire_at == expire_at {
            return true;
        }
        let longest = HEAD + 3 * view.count() + view.end() + 10;
        if longest > BYTES_MAX && view.count() > 1 && !deepest {
            return false;
        }
        let field = entry.field.to_vec();
        let value = entry.value.to_vec();
        self.replace(index, &Parts { field: &field, value: &value, expire_at, is_large: false }, SLACK);
        true
    }

    /// Removes the entry at `index`.
    pub(crate) fn remove(&mut self, index: usize) {
        self.release_large(index);
        let bytes = self.block.bytes_mut();
        let view = View::of(bytes);
        let count = view.count();
        let range = view.entry_range(index);
        let offsets = view.offsets_at();
        resize_entry(bytes, index, range.len(), 0);
        bytes.copy_within(HEAD + index + 1..HEAD + count, HEAD + index);
        bytes.copy_within(offsets + 2 * (index + 1)..offsets + 2 * count, offsets + 2 * index);
        set_count(bytes, count - 1);
        self.shrink_beyond(REMOVED_SLACK_MAX);
    }

    /// Reallocates the segment if its spare capacity exceeds this many quarters of its content.
    #[inline]
    fn shrink_beyond(&mut self, slack_max: usize) {
        let view = self.view();
        let needed = HEAD + 3 * view.count().max(SLOTS_MIN) + view.end();
        if capacity_for(needed + needed * slack_max / 4) < view.bytes.len() {
            self.rebuild(0, 0, SLACK);
        }
    }

    /// Splits by hash bit `bit`, counted from the most significant. Keeps the entries with that bit clear, and returns
    /// the others.
    pub(crate) fn part(&mut self, bit: u32, seed: HashSeed) -> DictSegment {
        // Unshare the block first, because the entries' references move from it to the two new segments.
        self.block.bytes_mut();
        let view = self.view();
        let mut counts = [0; 2];
        let mut sizes = [0; 2];
        let count = view.count();
        let sides: Vec<bool> =
            (0..count).map(|i| crate::storage::directory::bit(seed.hash(view.field(i)), bit)).collect();
        for (index, &side) in sides.iter().enumerate() {
            counts[usize::from(side)] += 1;
            sizes[usize::from(side)] += view.entry_range(index).len();
        }
        let mut halves = [0, 1].map(|side: usize| DictSegment::with_capacity(counts[side], sizes[side], SLACK));
        for (index, &side) in sides.iter().enumerate() {
            halves[usize::from(side)].push_packed(view.bytes[HEAD + index], view.entry_bytes(index));
        }
        let [low, high] = halves;
        self.replace_with_moved(low);
        high
    }

    /// Moves all entries of `other` into this segment. The two segments must have no field in common.
    pub(crate) fn absorb(&mut self, mut other: DictSegment) {
        other.block.bytes_mut();
        let view = other.view();
        self.reserve(view.count(), view.end(), SLACK);
        for index in 0..view.count() {
            self.push_packed(view.bytes[HEAD + index], view.entry_bytes(index));
        }
        set_large(other.block.bytes_mut(), 0);
    }

    /// Is the segment sparse enough to try merging it with its neighbour?
    pub(crate) fn is_sparse(&self) -> bool {
        self.count() <= ENTRIES_MAX / 4
    }

    /// Whether the merged segment would be at most half full, in both entries and bytes.
    pub(crate) fn fits_with(&self, other: &DictSegment) -> bool {
        let a = self.view();
        let b = other.view();
        let count = a.count() + b.count();
        count <= ENTRIES_MAX / 2 && HEAD + 3 * count + a.end() + b.end() <= BYTES_MAX / 2
    }

    /// Appends a packed entry, taking over any reference that it holds. The space must be reserved.
    fn push_packed(&mut self, tag: u8, entry: &[u8]) {
        let bytes = self.block.bytes_mut();
        let view = View::of(bytes);
        let count = view.count();
        let end = view.end();
        let large = view.large();
        let offsets = view.offsets_at();
        let entries = view.entries_at();
        bytes[HEAD + count] = tag;
        put_u16(bytes, offsets + 2 * count, end);
        bytes[entries + end..entries + end + entry.len()].copy_from_slice(entry);
        set_count(bytes, count + 1);
        set_end(bytes, end + entry.len());
        set_large(bytes, large + usize::from(entry[0] & 3 == KIND_LARGE));
    }

    fn replace(&mut self, index: usize, new: &Parts<'_>, slack: usize) {
        let old_bytes = self.view().entry_range(index).len();
        let new_bytes = new.bytes();
        self.release_large(index);
        if new_bytes != old_bytes {
            self.reserve(0, new_bytes.saturating_sub(old_bytes), slack);
            resize_entry(self.block.bytes_mut(), index, old_bytes, new_bytes);
        }
        let range = self.view().entry_range(index);
        new.write(&mut self.block.bytes_mut()[range]);
        self.count_large(isize::from(new.is_large));
        if new_bytes < old_bytes {
            self.shrink_beyond(REPLACED_SLACK_MAX);
        }
    }

    /// Releases the out-of-line data of the entry at `index`, and marks the entry as holding none.
    fn release_large(&mut self, index: usize) {
        let range = self.view().entry_range(index);
        let bytes = self.block.bytes_mut();
        if bytes[range.start] & 3 != KIND_LARGE {
            return;
        }
        // SAFETY: an entry of kind 3 holds the pointer there; the next line makes sure that it is not used again.
        unsafe { large::release(&bytes[range.start + 1..]) };
        bytes[range.start] = KIND_FIELD;
        self.count_large(-1);
    }

    fn count_large(&mut self, by: isize) {
        if by != 0 {
            let bytes = self.block.bytes_mut();
            let large = View::of(bytes).large().wrapping_add_signed(by);
            set_large(bytes, large);
        }
    }

    fn reserve(&mut self, more_entries: usize, more_bytes: usize, slack: usize) {
        let view = self.view();
        let has_slots = view.count() + more_entries <= view.slots();
        if !has_slots || view.entries_at() + view.end() + more_bytes > view.bytes.len() {
            self.rebuild(more_entries, more_bytes, slack);
        }
    }

    /// Moves the entries to the smallest allocation that holds them.
    pub(super) fn shrink_to_fit(&mut self) {
        let view = self.view();
        if shape_for(view.count(), view.end(), NO_SLACK).0 < view.bytes.len() {
            self.rebuild(0, 0, NO_SLACK);
        }
    }

    /// Reallocates the segment with the given additional capacity.
    fn rebuild(&mut self, more_entries: usize, more_bytes: usize, slack: usize) {
        self.block.bytes_mut();
        let view = self.view();
        let count = view.count();
        let end = view.end();
        let (capacity, slots) = shape_for(count + more_entries, end + more_bytes, slack);
        let mut head = [0; HEAD];
        set_count(&mut head, count);
        set_slots(&mut head, slots);
        set_end(&mut head, end);
        set_large(&mut head, view.large());
        let tags = &view.bytes[HEAD..HEAD + count];
        let offsets = &view.bytes[view.offsets_at()..][..2 * count];
        let entries = &view.bytes[view.entries_at()..][..end];
        let parts = [(&head[..], HEAD), (tags, slots), (offsets, 2 * slots), (entries, end)];
        let new = DictSegment { block: Block::of_parts(capacity, &parts) };
        self.replace_with_moved(new);
    }

    /// Replaces `self` with `new`, which has already taken over this segment's references to out-of-line entries.
    fn replace_with_moved(&mut self, new: DictSegment) {
        set_large(self.block.bytes_mut(), 0);
        *self = new;
    }

    /// Panics unless the packed bytes are valid, and every hash matches `prefix` in its first `depth` bits.
    pub(crate) fn check_invariants(&self, seed: HashSeed, prefix: u64, depth: u32) {
        let view = self.view();
        assert!(view.count() <= view.slots() && view.slots() >= SLOTS_MIN);
        assert!(view.entries_at() + view.end() <= view.bytes.len());
        let mut end = 0;
        let mut large = 0;
        for index in 0..view.count() {
            let range = view.entry_range(index);
            assert_eq!(range.start - view.entries_at(), end);
            end += range.len();
            let entry = view.entry(index);
            let hash = seed.hash(entry.field);
            assert!(depth == 0 || (hash ^ prefix) >> (64 - depth) == 0);
            assert_eq!(view.bytes[HEAD + index], hash as u8);
            assert_eq!(self.find(hash, entry.field), Some(index));
            let is_large = view.bytes[range.start] & 3 == KIND_LARGE;
            large += usize::from(is_large);
            let parts = Parts { field: entry.field, value: entry.value, expire_at: entry.expire_at, is_large };
            assert_eq!(parts.bytes(), range.len());
        }
        assert_eq!((end, large), (view.end(), view.large()));
    }
}

impl Default for DictSegment {
    fn default() -> DictSegment {
        DictSegment::new()
    }
}

/// The byte capacity and slot count for the given entries and `slack`, rounded up to a size class.
fn shape_for(count: usize, entries_bytes: usize, slack: usize) -> (usize, usize) {
    let slots_min = count.max(SLOTS_MIN);
    let needed = HEAD + 3 * slots_min + entries_bytes;
    let capacity = capacity_for(needed + if count < ENTRIES_MAX { needed * slack / 4 } else { 0 });
    // Size the slots by the current mean entry length, so that slots and bytes run out together.
    let mean = if count == 0 { 16 } else { entries_bytes.div_ceil(count) };
    let spare = capacity - needed;
    let slots = (slots_min + spare.div_ceil(mean + 3)).min(slots_min + spare / 3).min(ENTRIES_MAX.max(slots_min));
    (capacity, slots)
}

/// Resizes the entry at `index` from `old` to `new` bytes by shifting later entries. The capacity must be reserved.
fn resize_entry(bytes: &mut [u8], index: usize, old: usize, new: usize) {
    let view = View::of(bytes);
    let count = view.count();
    let end = view.end();
    let offsets = view.offsets_at();
    let entries = view.entries_at();
    let after = view.entry_range(index).end;
    bytes.copy_within(after..entries + end, after - old + new);
    for offset in bytes[offsets + 2 * (index + 1)..offsets + 2 * count].as_chunks_mut().0 {
        let moved = u16::from_le_bytes(*offset).wrapping_add(new as u16).wrapping_sub(old as u16);
        *offset = moved.to_le_bytes();
    }
    set_end(bytes, end - old + new);
}

impl<'a> View<'a> {
    #[inline]
    fn large(self) -> usize {
        u16_at(self.bytes, 6)
    }

    #[inline]
    fn offsets_at(self) -> usize {
        HEAD + self.slots()
    }

    #[inline]
    fn entries_at(self) -> usize {
        HEAD + 3 * self.slots()
    }

    /// The entry's byte range within the segment.
    #[inline(always)]
    fn entry_range(self, index: usize) -> std::ops::Range<usize> {
        let offsets = self.offsets_at();
        let entries = self.entries_at();
        let start = u16_at(self.bytes, offsets + 2 * index);
        let end = if index + 1 < self.count() { u16_at(self.bytes, offsets + 2 * index + 2) } else { self.end() };
        entries + start..entries + end
    }

    #[inline(always)]
    fn entry_bytes(self, index: usize) -> &'a [u8] {
        &self.bytes[self.entry_range(index)]
    }

    #[inline]
    fn field(self, index: usize) -> &'a [u8] {
        let start = self.entries_at() + u16_at(self.bytes, self.offsets_at() + 2 * index);
        let entry = &self.bytes[start..];
        // SAFETY: an offset leads to an entry that `Parts::write` wrote, in a segment that still owns its references.
        unsafe { unpack_field(entry) }
    }

    #[inline]
    fn entry(self, index: usize) -> FieldRef<'a> {
        // SAFETY: as in `field`.
        unsafe { unpack(self.entry_bytes(index)) }
    }
}

fn set_large(bytes: &mut [u8], large: usize) {
    put_u16(bytes, 6, large);
}

/// Bit i is set when `tags[i] == tag`, of sixteen tags.
#[inline]
fn matches_of(tags: &[u8], tag: u8) -> u32 {
    #[cfg(target_arch = "x86_64")]
    {
        use std::arch::x86_64::{_mm_cmpeq_epi8, _mm_loadu_si128, _mm_movemask_epi8, _mm_set1_epi8};
        let tags = &tags[..16];
        // SAFETY: `tags` has at least sixteen readable bytes, as the slicing above checks. SSE2 is part of x86-64.
        unsafe {
            let tags = _mm_loadu_si128(tags.as_ptr().cast());
            _mm_movemask_epi8(_mm_cmpeq_epi8(tags, _mm_set1_epi8(tag as i8))) as u32
        }
    }
    #[cfg(not(target_arch = "x86_64"))]
    tags[..16].iter().enumerate().map(|(i, &other)| u32::from(other == tag) << i).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_segment_at_the_maximum_depth_may_exceed_the_entry_limit() {
        let seed = HashSeed::new(3);
        let mut segment = DictSegment::new();
        let fields = if cfg!(miri) { 80 } else { 300 };
        for n in 0..fields {
            let field = format!("{n}").into_bytes();
            let hash = seed.hash(&field);
            let deepest = n >= ENTRIES_MAX;
            if deepest {
                assert_eq!(
                    segment.upsert(Role::Ordinary, hash, FieldRef { field: &field, value: b"v", expire_at: None }),
                    Upsert::Full
                );
            }
            assert_eq!(
                segment.upsert(
                    if deepest { Role::Deepest } else { Role::Ordinary },
                    hash,
                    FieldRef { field: &field, value: b"v", expire_at: Some(7) }
                ),
                Upsert::Added
            );
            assert_eq!(
                segment.upsert(
                    if deepest { Role::Deepest } else { Role::Ordinary },
                    hash,
                    FieldRef { field: &field, value: b"w", expire_at: None }
                ),
                Upsert::Replaced(Some(7))
            );
            segment.check_invariants(seed, 0, 0);
        }
        let copy = segment.clone();
        let index = segment.find(seed.hash(b"70"), b"70").unwrap();
        assert_eq!(
            segment.upsert(Role::Deepest, seed.hash(b"70"), FieldRef { field: b"70", value: b"x", expire_at: None }),
            Upsert::Replaced(None)
        );
        assert_eq!((segment.entry(index).value, copy.entry(index).value), (&b"x"[..], &b"w"[..]));
        while segment.count() > 0 {
            segment.remove(segment.count() / 2);
            segment.check_invariants(seed, 0, 0);
        }
        assert!(copy.iter().all(|entry| entry.value == b"w"));
    }

    #[test]
    fn entries_of_all_lengths_are_read_as_written() {
        let seed = HashSeed::new(4);
        let mut segment = DictSegment::new();
        for field_bytes in [0, 1, 31, 32, 63, 127, 128, 255, 511, 512, 513, 5000] {
            for value_bytes in [0, 1, 127, 128, 300, 513, 20_000] {
                for expire_at in [None, Some(-1), Some(1 << 41)] {
                    let (field, value) = (vec![b'f'; field_bytes], vec![b'v'; value_bytes]);
                    let hash = seed.hash(&field);
                    assert_ne!(
                        segment.upsert(Role::Ordinary, hash, FieldRef { field: &field, value: &value, expire_at }),
                        Upsert::Full
                    );
                    let index = segment.find(hash, &field).unwrap();
                    assert_eq!(segment.entry(index), FieldRef { field: &field, value: &value, expire_at });
                    segment.check_invariants(seed, 0, 0);
                    for other in [Some(5), None, expire_at] {
                        assert!(segment.set_expire(index, other, false));
                        assert_eq!(segment.entry(index), FieldRef { field: &field, value: &value, expire_at: other });
                    }
                }
            }
            while segment.count() > 3 {
                segment.remove(0);
            }
        }
    }
}
