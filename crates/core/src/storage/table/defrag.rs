//! Defragments a table: moves entries and the nodes of large values out of nearly empty pages (see `mover`). An entry's
//! position and content stay the same, so a running snapshot is unaffected.

use super::super::alloc::runs_of;
use super::super::entry;
use super::super::mover::{Mover, NodePlace};
use super::{EntryMut, SLOTS, Table};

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
        // SAFETY: the segment is live and exclusively held by `&mut self`.
        let bucket = unsafe { &mut *segment.bucket(index) };
        if let Some(any) = bucket.slots.iter().flatten().next().copied() {
            // The allocator accepts only addresses of live allocations, so empty slots repeat one.
            let addresses: [usize; SLOTS] = bucket.slots.map(|slot| slot.unwrap_or(any).addr().get());
            // SAFETY: entries in slots are live allocations.
            for (slot, run) in bucket.slots.iter_mut().zip(unsafe { runs_of(&addresses) }) {
                let Some(raw) = slot else { continue };
                let moved_before = mover.moved;
                if mover.should_relocate(run) {
                    *raw = entry::relocate(*raw);
                }
                // SAFETY: the slot holds a live entry, and is held exclusively as the segment is.
                let mut entry = unsafe { EntryMut::from_slot(raw) };
                if let Some(place) = entry.move_nodes(NodePlace::default(), mover) {
                    unfinished.push(Unfinished { hash: self.hasher.hash_near(hash, entry.read().key()), place });
                }
                let is_moved = mover.moved > moved_before;
                *if is_moved { &mut mover.keys_moved } else { &mut mover.keys_stayed } += 1;
            }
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::hash::HashSeed;
    use crate::base::rng::Rng;
    use crate::storage::{Encoding, NewValue, Type, Value};

    fn walk(table: &mut Table, mover: &mut Mover) {
        let mut cursor = 0;
        loop {
            cursor = table.move_entries(cursor, mover, &mut Vec::new());
            if cursor == 0 {
                return;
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
            table.insert_new(table.hash(&key), &key, NewValue::Bytes(Encoding::Inline, &value), Type::String, None, 0);
        }
        let mut left = Vec::new();
        for n in 0..keys {
            let key = n.to_be_bytes();
            if rng.below(10) < 7 { drop(table.remove(table.hash(&key), &key)) } else { left.push(n) }
        }
        (0..4).for_each(|_| walk(&mut table, &mut mover));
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
