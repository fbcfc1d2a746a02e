//! Operations on one slot of a cluster's table: iterating over its keys, and moving all of them to another table.

use super::segment::{PARITY, SegmentPtr};
use super::walk::hash_after;
use super::{EntryRef, Table, prefetch, tag_of};
use crate::base::{KeyHasher, SLOT_BITS, Slot};

/// The prefetch distance, in buckets.
const AHEAD: usize = 3;

/// The first hash of a slot.
pub fn first_hash_of(slot: Slot) -> u64 {
    (slot.index() as u64) << (64 - SLOT_BITS)
}

impl Table {
    /// An empty table whose keys all belong to `pinned_slot`, if that is given.
    pub fn with_pinned_slot(hasher: KeyHasher, pinned_slot: Option<Slot>) -> Table {
        let mut table = Table::new(hasher);
        table.pinned_slot = pinned_slot;
        table
    }

    /// An empty table with the snapshot parity of `other`, so that keys can move between them without being visited.
    pub fn like(other: &Table) -> Table {
        let mut table = Table::with_pinned_slot(other.hasher, other.pinned_slot);
        table.parity = other.parity;
        table
    }

    /// Moves all keys of a slot from `other` to this table, where the slot must be empty. The time depends at most on
    /// the slot's number of segments, not on its keys. No snapshot may be running on `other`. A snapshot running on
    /// this table treats the keys as created after it began.
    pub fn adopt_slot(&mut self, other: &mut Table, slot: Slot) {
        assert!(!other.snapshotting, "a snapshot shows all keys of its table");
        let (keys, segments) = other.directories.move_slot(slot, &mut self.directories);
        let buckets: usize = segments.iter().map(|segment| usize::from(segment.buckets())).sum();
        self.len += keys;
        other.len -= keys;
        self.segment_count += segments.len();
        self.bucket_count += buckets;
        other.segment_count -= segments.len();
        other.bucket_count -= buckets;
        let mut next = if keys > 0 { Some(first_hash_of(slot)) } else { None };
        while let Some(hash) = next {
            let (segment, depth) = self.directories.find(hash);
            other.unlist(segment, hash);
            self.list(segment, hash);
            next = next_in_slot(hash, depth);
        }
        if self.parity != other.parity {
            for segment in segments {
                flip_parity(segment);
            }
        }
    }

    /// Visits the entries of the segment that covers `hash`, each with its own hash, until `visit` returns false.
    /// Returns the first hash of the slot's next segment, or None after the last. If `visit` returned false, returns
    /// `hash` again.
    pub fn visit_segment(&self, hash: u64, mut visit: impl FnMut(u64, EntryRef<'_>) -> bool) -> Option<u64> {
        let (segment, depth) = self.directories.find(hash);
        let buckets = usize::from(segment.buckets());
        for index in 0..buckets + AHEAD {
            if index < buckets {
                // SAFETY: buckets of a directory's segment are live, and `&self` excludes writers.
                let bucket = unsafe { &*segment.bucket(index) };
                for entry in bucket.slots.iter().flatten() {
                    prefetch(entry.as_ptr());
                }
            }
            let Some(behind) = index.checked_sub(AHEAD) else { continue };
            // SAFETY: as above.
            let bucket = unsafe { &*segment.bucket(behind) };
            for raw in bucket.slots.iter().flatten() {
                // SAFETY: entries in slots are live.
                let entry = unsafe { EntryRef::from_raw(*raw) };
                if !visit(self.hasher.hash_near(hash, entry.key()), entry) {
                    return Some(hash);
                }
            }
        }
        next_in_slot(hash, depth)
    }

    /// Visits all entries whose key has exactly this hash. There is almost never more than one.
    pub fn visit_hash(&self, hash: u64, mut visit: impl FnMut(EntryRef<'_>)) {
        let (segment, home) = self.home_of(hash);
        self.find_from(segment, home, tag_of(hash), |entry| {
            if self.hasher.hash_near(hash, entry.key()) == hash {
                visit(entry);
            }
            false
        });
    }
}

/// Like `hash_after`, but None at the end of the slot.
fn next_in_slot(hash: u64, depth: u32) -> Option<u64> {
    hash_after(hash, depth).filter(|next| next >> (64 - SLOT_BITS) == hash >> (64 - SLOT_BITS))
}

fn flip_parity(segment: SegmentPtr) {
    for index in 0..usize::from(segment.buckets()) {
        // SAFETY: the segment is live, and its table exclusively held by the caller.
        unsafe { (*segment.bucket(index)).meta ^= PARITY };
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::base::{HashSeed, KeyHasher, KeyOrder};
    use crate::storage::{NewValue, Type};

    fn add(table: &mut Table, key: &str) {
        let hash = table.hash(key.as_bytes());
        table.insert(hash, key.as_bytes(), NewValue::Int(1), Type::String, None, 0);
    }

    #[test]
    fn a_slot_moves_between_tables_regardless_of_earlier_snapshots() {
        let hasher = KeyHasher::new(HashSeed::new(5), KeyOrder::BySlot);
        let (tagged, other) = (Slot::of_key(b"{tag}"), Slot::of_key(b"{other}"));
        for (count, snapshots) in [(3, 0), (3000, 0), (3000, 1), (3000, 2)] {
            let mut from = Table::new(hasher);
            let mut to = Table::like(&from);
            for number in 0..count {
                add(&mut from, &format!("{{tag}}:{number}"));
                add(&mut from, &format!("{{other}}:{number}"));
                add(&mut to, &format!("key:{number}"));
            }
            for _ in 0..snapshots {
                to.begin_snapshot();
                let mut cursor = 0;
                while {
                    cursor = to.take_segments(cursor, |_| ());
                    cursor != 0
                } {}
                to.end_snapshot();
            }
            to.adopt_slot(&mut from, tagged);
            from.check_invariants();
            to.check_invariants();
            assert_eq!((from.len(), to.len()), (count, 2 * count));
            assert_eq!((from.count_in_slot(tagged), from.count_in_slot(other)), (0, count));
            assert_eq!(to.count_in_slot(tagged), count);
            add(&mut from, "{tag}:new");
            assert!(to.get(to.hash(b"{tag}:1"), b"{tag}:1").is_some());
            // The next snapshot of either table visits every key once.
            for table in [&mut from, &mut to] {
                table.begin_snapshot();
                let (mut cursor, mut shown) = (0, 0);
                while {
                    cursor = table.take_segments(cursor, |_| shown += 1);
                    cursor != 0
                } {}
                table.end_snapshot();
                assert_eq!(shown, table.len());
                table.check_invariants();
            }
        }
    }

    #[test]
    fn a_running_snapshot_omits_keys_moved_in_from_another_table() {
        let hasher = KeyHasher::new(HashSeed::new(5), KeyOrder::BySlot);
        let (mut from, mut to) = (Table::new(hasher), Table::new(hasher));
        (0..500).for_each(|number| add(&mut to, &format!("key:{number}")));
        (0..500).for_each(|number| add(&mut from, &format!("{{tag}}:{number}")));
        to.begin_snapshot();
        to.adopt_slot(&mut from, Slot::of_key(b"{tag}"));
        let (mut cursor, mut shown) = (0, 0);
        while {
            cursor = to.take_segments(cursor, |_| shown += 1);
            cursor != 0
        } {}
        to.end_snapshot();
        to.check_invariants();
        assert_eq!((shown, to.len()), (500, 1000));
    }

    #[test]
    fn the_segments_of_a_slot_are_visited_in_order() {
        let hasher = KeyHasher::new(HashSeed::new(5), KeyOrder::BySlot);
        let mut table = Table::new(hasher);
        for number in 0..3000 {
            add(&mut table, &format!("{{tag}}:{number}"));
            add(&mut table, &format!("key:{number}"));
        }
        let (mut seen, mut next, mut highest) = (BTreeSet::new(), Some(first_hash_of(Slot::of_key(b"{tag}"))), 0);
        while let Some(hash) = next {
            next = table.visit_segment(hash, |own, entry| {
                assert!(own >= hash && own == table.hash(entry.key()));
                highest = highest.max(own);
                seen.insert(entry.key().to_vec())
            });
            assert!(next.is_none_or(|next| next > highest));
        }
        assert_eq!(seen.len(), 3000);
        let mut found = 0;
        table.visit_hash(table.hash(b"{tag}:7"), |entry| found += usize::from(entry.key() == b"{tag}:7"));
        assert_eq!(found, 1);
        assert_eq!(table.visit_segment(first_hash_of(Slot::of_key(b"nobody")), |_, _| panic!("no keys")), None);
    }
}
