//! Defragments a table: moves entries and the nodes of large values out of nearly empty pages (see `mover`). An entry's
//! position and content stay the same, so a running snapshot is unaffected.

use super::super::entry;
use super::super::mover::{Mover, NodePlace};
use super::super::prefetch::prefetch;
use super::segment::SegmentPtr;
use super::{EntryMut, Table};

/// The distance at which the entries of later buckets are prefetched.
const PREFETCH_BUCKETS: usize = 4;

/// A partly defragmented large value: the hash of its key, and the cursor to resume from.
#[derive(Clone, Copy, Debug)]
pub struct Unfinished {
    hash: u64,
    place: NodePlace,
}

impl Table {
    /// Defragments the entries of the bucket at the cursor, and returns the next cursor (0 at the end). Large values
    /// that need more steps are added to `unfinished`, for `move_nodes`.
    pub fn move_entries(&mut self, cursor: u64, mover: &mut Mover, unfinished: &mut Vec<Unfinished>) -> u64 {
        let hash = cursor << 16;
        let (segment, depth) = self.directories.find(hash);
        let index = segment.home(hash, depth);
        prefetch_entries(segment, index);
        // SAFETY: the segment is live and exclusively held by `&mut self`.
        let bucket = unsafe { &mut *segment.bucket(index) };
        for raw in bucket.slots.iter_mut().flatten() {
            let moved_before = mover.moved;
            let old = *raw;
            // SAFETY: entries in slots are live allocations.
            *raw = unsafe { mover.relocate_with(old, || entry::relocate(old)) };
            // SAFETY: the slot holds a live entry, and is held exclusively as the segment is.
            let mut entry = unsafe { EntryMut::from_slot(raw) };
            if let Some(place) = entry.move_nodes(NodePlace::default(), mover) {
                unfinished.push(Unfinished { hash: self.hasher.hash_near(hash, entry.read().key()), place });
            }
            let is_moved = mover.moved > moved_before;
            *if is_moved { &mut mover.keys_moved } else { &mut mover.keys_stayed } += 1;
        }
        self.cursor_after(hash, segment, depth, index)
    }

    /// Continues defragmenting a large value. Returns the position to resume from, or None if the value is finished.
    pub fn move_nodes(&mut self, unfinished: Unfinished, mover: &mut Mover) -> Option<Unfinished> {
        let hash = unfinished.hash;
        let place = self.get_mut_by_hash(hash)?.move_nodes(unfinished.place, mover)?;
        Some(Unfinished { hash, place })
    }
}

/// Prefetches the entries that the pass will read soon after the bucket at `index`.
fn prefetch_entries(segment: SegmentPtr, index: usize) {
    let ahead = index + PREFETCH_BUCKETS;
    let first = if index == 0 { 0 } else { ahead };
    let end = usize::from(segment.buckets()).min(ahead + 1);
    for index in first..end {
        // SAFETY: the segment is live, and the caller holds no reference to a bucket.
        let bucket = unsafe { &*segment.bucket(index) };
        for raw in bucket.slots.iter().flatten() {
            prefetch(raw.as_ptr());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{HashSeed, Rng};
    use crate::storage::{Encoding, NewValue, Type, Value};

    /// Returns the freed bytes.
    fn walk(table: &mut Table, mover: &mut Mover) -> usize {
        let mut cursor = 0;
        loop {
            cursor = table.move_entries(cursor, mover, &mut Vec::new());
            if cursor == 0 {
                return mover.end_pass();
            }
        }
    }

    #[test]
    fn entries_are_compacted_into_few_pages_after_random_deletions() {
        let (mut rng, mut mover) = (Rng::new(3), Mover::default());
        let mut table = Table::new(HashSeed::new(9));
        // The last run of each size class stays sparse. Arm's larger pages need more keys to keep its share small.
        let scale = if cfg!(target_arch = "aarch64") { 16 } else { 1 };
        let keys = if cfg!(miri) { 200 } else { 40_000u64 * scale };
        for n in 0..keys {
            let (key, value) = (n.to_be_bytes(), vec![n as u8; [100, 300, 900][n as usize % 3]]);
            table.insert(table.hash(&key), &key, NewValue::Bytes(Encoding::Inline, &value), Type::String, None, 0);
        }
        let mut left = Vec::new();
        for n in 0..keys {
            let key = n.to_be_bytes();
            if rng.below(10) < 7 { drop(table.remove(table.hash(&key), &key)) } else { left.push(n) }
        }
        let freed_bytes = walk(&mut table, &mut mover);
        // The deleted values have 300 bytes for each key.
        assert!(cfg!(miri) || freed_bytes as u64 > keys * 200, "{freed_bytes} bytes");
        for _ in 0..3 {
            walk(&mut table, &mut mover);
        }
        table.check_invariants();
        for &n in &left {
            let entry = table.get(table.hash(&n.to_be_bytes()), &n.to_be_bytes()).expect("it stays in the table");
            let Value::Bytes(value) = entry.value() else { panic!("it stays as it is") };
            assert!(value.len() == [100, 300, 900][n as usize % 3] && value.iter().all(|&byte| byte == n as u8));
        }
        assert!(mover.moved < left.len() as u64 * 2, "{mover:?}");
        let before = mover.moved;
        walk(&mut table, &mut mover);
        let more = mover.moved - before;
        assert!(cfg!(miri) || (before > 0 && more < left.len() as u64 / 20), "{more} of {} move on", left.len());
    }
}
