//! Tracks which entries of a table a snapshot has *taken* (copied). Starting a snapshot flips the table's parity bit. A
//! segment whose buckets have the other parity has not been scanned yet. In such a segment, an entry that is about to
//! change is taken individually and marked, and new entries are inserted marked. The scan takes a whole segment, skips
//! marked entries and clears their marks. Each entry is thus visited exactly once, as it was when the snapshot began,
//! and no mark outlives the snapshot.
//!
//! Marks move with their entries, so a segment may be rebuilt or split before it is scanned; the new segments inherit
//! its parity bit.

use super::{
    AWAY, EntryMut, EntryRef, OVERFLOW, PARITY, Position, SegmentPtr, Table, hash_after, match_tags, prefetch, tag_of,
};

/// The prefetch distance, in buckets.
const AHEAD: usize = 3;
/// The maximum number of bytes to prefetch per entry. The CPU prefetches the rest of a longer entry by itself.
const PREFETCHED_MAX: usize = 512;
/// A segment with more bytes of entries than this is scanned in several steps: copying it at once would take too long.
const STEP_BYTES: usize = 256 * 1024;
/// One step scans small segments until it has covered this many buckets.
const STEP_BUCKETS: usize = 32;

impl Table {
    /// Begins a snapshot, which marks all existing entries as not yet copied.
    pub fn begin_snapshot(&mut self) {
        assert!(!self.snapshotting, "a snapshot ends before the next begins");
        self.parity ^= PARITY;
        self.snapshotting = true;
    }

    /// Ends a snapshot that has copied all entries.
    pub fn end_snapshot(&mut self) {
        self.snapshotting = false;
    }

    /// Marks a bucket as scanned, visits its entries that are not taken yet, and clears the marks of the others.
    /// Returns the bytes of the visited entries, including long strings that a copy shares.
    fn walk_bucket(&mut self, segment: SegmentPtr, index: usize, visit: &mut impl FnMut(EntryRef<'_>)) -> usize {
        let mut shown = 0;
        // SAFETY: the segment is live and exclusively held by `&mut self`.
        let bucket = unsafe { &mut *segment.bucket(index) };
        bucket.meta ^= PARITY;
        for raw in bucket.slots.iter_mut().flatten() {
            // SAFETY: entries in slots are live, and exclusively held as the bucket is.
            let mut entry = unsafe { EntryMut::from_slot(raw) };
            if entry.read().is_taken() {
                entry.set_taken(false);
            } else {
                shown += entry.read().used() + entry.read().shared_bytes();
                visit(entry.read());
            }
        }
        shown
    }

    /// Suspends the scan of a segment after `buckets` buckets: they count as unscanned again, and their entries are
    /// marked as taken.
    #[cold]
    fn walk_back(&mut self, segment: SegmentPtr, buckets: usize) {
        for index in 0..buckets {
            // SAFETY: as in walk_bucket.
            let bucket = unsafe { &mut *segment.bucket(index) };
            bucket.meta ^= PARITY;
            for raw in bucket.slots.iter_mut().flatten() {
                // SAFETY: as in walk_bucket.
                unsafe { EntryMut::from_slot(raw) }.set_taken(true);
            }
        }
    }

    /// Visits the entries that a write to this hash may change and that the snapshot has not copied yet. These are the
    /// entries with the same tag: the key's own entry, if it exists, and rarely another.
    #[inline]
    pub fn take_before_change(&mut self, hash: u64, mut visit: impl FnMut(EntryRef<'_>)) {
        let (segment, mut index) = self.home_of(hash);
        let mut tag = tag_of(hash);
        let buckets = usize::from(segment.buckets());
        for _ in 0..buckets {
            // SAFETY: as in walk_bucket.
            let bucket = unsafe { &mut *segment.bucket(index) };
            if bucket.meta & PARITY == self.parity {
                return;
            }
            let mut matches = match_tags(bucket, tag);
            while matches != 0 {
                let slot = (matches.trailing_zeros() / 8) as usize;
                matches &= matches - 1;
                let Some(raw) = &mut bucket.slots[slot] else { continue };
                // SAFETY: as in walk_bucket.
                let mut entry = unsafe { EntryMut::from_slot(raw) };
                if !entry.read().is_taken() {
                    visit(entry.read());
                    entry.set_taken(true);
                }
            }
            if bucket.meta & OVERFLOW == 0 {
                return;
            }
            index = if index + 1 == buckets { 0 } else { index + 1 };
            tag |= AWAY;
        }
    }

    /// Whether this key exists, and the running snapshot has either copied it already or does not need it.
    pub fn is_taken(&self, hash: u64, key: &[u8]) -> bool {
        let (segment, index) = self.home_of(hash);
        // SAFETY: the segment is live, and `index` is one of its buckets.
        let is_walked = unsafe { (*segment.bucket(index)).meta } & PARITY == self.parity;
        self.get(hash, key).is_some_and(|entry| is_walked || entry.is_taken())
    }

    /// Marks an entry that was inserted during a snapshot, so that the snapshot skips it.
    #[cold]
    pub(super) fn mark_born(&mut self, position: Position) {
        // SAFETY: as in walk_bucket.
        let walked = unsafe { (*position.segment.bucket(position.bucket)).meta } & PARITY == self.parity;
        // SAFETY: the slot holds the live entry that was just placed, and is held exclusively.
        unsafe { EntryMut::from_slot(self.slot_at(position)) }.set_taken(!walked);
    }

    /// Visits the untaken entries of the segment at the cursor, or of several small segments. Returns the next cursor
    /// (0 at the end). A segment with large entries is visited in part; the returned cursor is then within that
    /// segment, and never zero.
    pub fn take_segments(&mut self, mut cursor: u64, mut visit: impl FnMut(EntryRef<'_>)) -> u64 {
        let mut shown = 0;
        let mut walked = 0;
        let mut has_long_entries = false;
        loop {
            let hash = cursor << 16;
            let (segment, depth) = self.directories.find(hash);
            let buckets = usize::from(segment.buckets());
            // SAFETY: as in walk_bucket. A segment has at least one bucket, and all its buckets have the same parity
            // bit.
            if unsafe { (*segment.bucket(0)).meta } & PARITY != self.parity {
                for index in 0..buckets + AHEAD {
                    if index < buckets {
                        // SAFETY: as in walk_bucket.
                        let bucket = unsafe { &*segment.bucket(index) };
                        for entry in bucket.slots.iter().flatten() {
                            prefetch(entry.as_ptr());
                        }
                    }
                    if let Some(next) = index.checked_sub(AHEAD - 1).filter(|&next| has_long_entries && next < buckets)
                    {
                        // SAFETY: as in walk_bucket.
                        for &raw in unsafe { &*segment.bucket(next) }.slots.iter().flatten() {
                            // SAFETY: entries in slots are live.
                            unsafe { EntryRef::from_raw(raw) }.prefetch_bytes(PREFETCHED_MAX);
                        }
                    }
                    if let Some(behind) = index.checked_sub(AHEAD) {
                        let bytes = self.walk_bucket(segment, behind, &mut visit);
                        shown += bytes;
                        has_long_entries |= bytes > super::SLOTS * 64;
                        if shown >= STEP_BYTES && behind + 1 < buckets {
                            self.walk_back(segment, behind + 1);
                            // A cursor of zero means that the scan is finished, so set the lowest bit. The cursor stays
                            // in the same segment, which spans many cursor values.
                            return cursor | 1;
                        }
                    }
                }
            }
            walked += buckets;
            cursor = hash_after(hash, depth).map_or(0, |next| self.cursor_from(next));
            if cursor == 0 || walked >= STEP_BUCKETS || shown >= STEP_BYTES {
                return cursor;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::super::SLOTS;
    use super::STEP_BYTES;
    use crate::base::{HashSeed, KeyHasher, KeyOrder, Rng};
    use crate::storage::{Encoding, EntryRef, NewValue, Table, Type, Value};

    fn number_of(entry: EntryRef<'_>) -> i64 {
        match entry.value() {
            Value::Int(number) => number,
            _ => panic!("the test stores integers"),
        }
    }

    #[test]
    fn a_snapshot_yields_every_entry_once_with_its_original_value() {
        let mut rng = Rng::new(23);
        for round in 0..if cfg!(miri) { 2 } else { 30 } {
            let order = if round % 2 == 0 { KeyOrder::ByHash } else { KeyOrder::BySlot };
            let mut table = Table::new(KeyHasher::new(HashSeed::new(round), order));
            let mut model = BTreeMap::new();
            let keys = 1 + rng.below(if cfg!(miri) { 200 } else { 4000 });
            let change = |table: &mut Table, model: &mut BTreeMap<Vec<u8>, i64>, rng: &mut Rng, adds: u64| {
                let n = rng.below(keys);
                let key = if n.is_multiple_of(2) { format!("key:{n}") } else { format!("{{tag}}:{n}") }.into_bytes();
                let (hash, number) = (table.hash(&key), rng.below(1 << 40) as i64);
                let mut taken = Vec::new();
                table.take_before_change(hash, |entry| taken.push((entry.key().to_vec(), number_of(entry))));
                if rng.below(10) >= adds {
                    table.remove(hash, &key);
                    model.remove(&key);
                } else if let Some(mut entry) = table.get_mut(hash, &key) {
                    entry.set_int(number);
                    model.insert(key, number);
                } else {
                    table.insert(hash, &key, NewValue::Int(number), Type::String, None, 0);
                    model.insert(key, number);
                }
                taken
            };
            // Several snapshots one after the other, the table growing and shrinking in between.
            for snapshot in 0..4 {
                for _ in 0..keys * 2 {
                    let taken = change(&mut table, &mut model, &mut rng, if snapshot % 2 == 0 { 9 } else { 3 });
                    assert!(taken.is_empty(), "no snapshot is going on");
                }
                table.begin_snapshot();
                let expected = model.clone();
                let mut seen = Vec::new();
                let mut cursor = 0;
                // A table ordered by slot has many small segments, which makes each check expensive.
                let (changes, checks) = if order == KeyOrder::ByHash { (60, 1) } else { (4, 100) };
                loop {
                    for _ in 0..rng.below(changes) {
                        seen.extend(change(&mut table, &mut model, &mut rng, 6));
                    }
                    if rng.below(checks) == 0 {
                        table.check_invariants();
                    }
                    cursor = table.take_segments(cursor, |entry| seen.push((entry.key().to_vec(), number_of(entry))));
                    if cursor == 0 {
                        break;
                    }
                }
                table.end_snapshot();
                table.check_invariants();
                let count = seen.len();
                assert_eq!(seen.into_iter().collect::<BTreeMap<_, _>>(), expected, "round {round}");
                assert_eq!(count, expected.len(), "round {round}: shown twice");
            }
        }
    }

    #[test]
    fn a_segment_of_large_entries_is_captured_in_several_steps() {
        const LEN: usize = 8000;
        let mut rng = Rng::new(29);
        let mut table = Table::new(HashSeed::new(4));
        let keys = if cfg!(miri) { 70 } else { 3000 };
        let add = |table: &mut Table, n: u64, fill: u8| {
            let (key, value) = (format!("key:{n}").into_bytes(), vec![fill; LEN]);
            let hash = table.hash(&key);
            table.insert(hash, &key, NewValue::Bytes(Encoding::Inline, &value), Type::String, None, 0);
        };
        (0..keys).for_each(|n| add(&mut table, n, 1));
        table.begin_snapshot();
        let (mut seen, mut cursor) = (Vec::new(), 0);
        loop {
            // Replace some keys and add as many new ones, so that segments grow and split during the scan.
            for _ in 0..4 {
                let n = rng.below(keys);
                let key = format!("key:{n}").into_bytes();
                let hash = table.hash(&key);
                table.take_before_change(hash, |entry| seen.push(entry.key().to_vec()));
                if rng.below(2) == 0 && table.remove(hash, &key).is_some() {
                    add(&mut table, n, 2);
                }
                let new = keys + seen.len() as u64;
                if table.get(table.hash(format!("key:{new}").as_bytes()), format!("key:{new}").as_bytes()).is_none() {
                    add(&mut table, new, 2);
                }
            }
            let mut bytes = 0;
            cursor = table.take_segments(cursor, |entry| {
                assert!(matches!(entry.value(), Value::Bytes([1, ..])), "it is shown as it was");
                bytes += entry.used();
                seen.push(entry.key().to_vec());
            });
            table.check_invariants();
            assert!(bytes < STEP_BYTES + SLOTS * (LEN + 100), "{bytes} bytes in one step");
            if cursor == 0 {
                break;
            }
        }
        table.end_snapshot();
        table.check_invariants();
        let mut expected: Vec<_> = (0..keys).map(|n| format!("key:{n}").into_bytes()).collect();
        seen.sort();
        expected.sort();
        assert_eq!(seen, expected);
    }
}
