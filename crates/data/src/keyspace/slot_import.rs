//! The keys of slots that are being imported (`arrivals`). They are kept in separate databases, where they are not
//! visible, counted, expired or evicted until this server owns the slots. They are then merged a whole slot at a time.
//!
//! Deliberately absent: the migration protocol and slot ownership.

use std::collections::BTreeMap;

use super::{DbIndex, DbState, Freeing, Keyspace};
use crate::base::{KeyHasher, Slot};

/// The keys of one slot import.
struct Arrival {
    slots: Vec<Slot>,
    dbs: Vec<DbState>,
}

/// All running slot imports, by number.
#[derive(Default)]
pub(super) struct Arrivals {
    all: BTreeMap<u64, Arrival>,
    by_slot: BTreeMap<Slot, u64>,
}

impl Arrivals {
    pub(super) fn dbs(&self) -> impl Iterator<Item = &DbState> {
        self.all.values().flat_map(|arrival| &arrival.dbs)
    }

    pub(super) fn dbs_mut(&mut self) -> impl Iterator<Item = &mut DbState> {
        self.all.values_mut().flat_map(|arrival| &mut arrival.dbs)
    }

    /// The non-empty databases of the imports, each with its import's number.
    pub(super) fn with_keys(&mut self) -> impl Iterator<Item = (u64, DbIndex, &mut DbState)> {
        let all = self.all.iter_mut().flat_map(|(&number, arrival)| {
            let dbs = arrival.dbs.iter_mut().enumerate();
            dbs.map(move |(db, state)| (number, DbIndex(db as u16), state))
        });
        all.filter(|(_, _, state)| !state.table().is_empty())
    }

    /// A database of an import in progress.
    pub(super) fn db(&mut self, number: u64, db: DbIndex) -> &mut DbState {
        let arrival = self.all.get_mut(&number);
        &mut arrival.expect("a snapshot lets go of an arrival before it ends").dbs[usize::from(db.0)]
    }

    pub(super) fn has_keys_in(&self, db: DbIndex) -> bool {
        self.all.values().any(|arrival| !arrival.dbs[usize::from(db.0)].table().is_empty())
    }

    pub(super) fn db_of_slot(&self, slot: Slot, db: DbIndex) -> Option<&DbState> {
        let number = self.by_slot.get(&slot)?;
        self.all.get(number)?.dbs.get(usize::from(db.0))
    }

    /// The import database for a key with this hash, if its slot is being imported.
    #[inline]
    pub(super) fn db_for(&mut self, hash: u64, db: DbIndex) -> Option<&mut DbState> {
        if self.by_slot.is_empty() {
            return None;
        }
        let number = self.by_slot.get(&KeyHasher::slot_of(hash))?;
        self.all.get_mut(number)?.dbs.get_mut(usize::from(db.0))
    }
}

impl Keyspace {
    /// Starts an import of these slots, which no other import may include. The keyspace must be ordered by slot.
    pub fn begin_arrival(&mut self, number: u64, slots: Vec<Slot>) {
        self.arrivals.by_slot.extend(slots.iter().map(|slot| (*slot, number)));
        let dbs = self.dbs.iter().map(DbState::for_import_into).collect();
        self.arrivals.all.insert(number, Arrival { slots, dbs });
    }

    /// The import that a slot belongs to.
    pub fn arrival_of(&self, slot: Slot) -> Option<u64> {
        self.arrivals.by_slot.get(&slot).copied()
    }

    /// Is any slot being imported?
    #[inline]
    pub fn has_arrivals(&self) -> bool {
        !self.arrivals.by_slot.is_empty()
    }

    /// Swaps the visible databases with those of a slot import, to execute one command from the migration's source. A
    /// second call swaps them back.
    pub fn exchange_arrival(&mut self, number: u64) {
        let Some(arrival) = self.arrivals.all.get_mut(&number) else { return };
        std::mem::swap(&mut self.dbs, &mut arrival.dbs);
        self.indexes.is_exchanged ^= true;
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.within = if snapshot.within.is_some() { None } else { Some(number) };
        }
    }

    /// Completes an import: this server now owns the slots, and their keys become visible.
    pub fn take_arrival(&mut self, number: u64) {
        self.end_snapshot_of_arrival(number);
        self.complete_key_scans(None);
        let Some(arrival) = self.arrivals.all.remove(&number) else { return };
        self.arrivals.by_slot.retain(|_, of| *of != number);
        for slot in &arrival.slots {
            self.leases.invalidate_slot(*slot);
        }
        // If this server owned the slots before, a crash may have left some of their old keys behind.
        for (db, slot) in (0..self.dbs.len()).flat_map(|db| arrival.slots.iter().map(move |slot| (db, *slot))) {
            while self.dbs[db].table().count_in_slot(slot) > 0 {
                let keys = self.dbs[db].table().keys_in_slot(slot, 256);
                for key in keys {
                    self.db(DbIndex(db as u16)).delete_by(&key, Freeing::Lazy);
                }
            }
        }
        for (state, arrived) in self.dbs.iter_mut().zip(arrival.dbs) {
            state.adopt(arrived, &arrival.slots);
        }
        self.occupied.insert_all(&self.dbs);
        self.index_slots(&arrival.slots);
        self.compression.note_import();
        self.changes_announced += 1;
        if self.unsynced.is_active() {
            self.unsynced.note_all();
        }
    }

    /// Aborts an import. Another thread frees its keys.
    pub fn drop_arrival(&mut self, number: u64) {
        let Some(arrival) = self.arrivals.all.remove(&number) else { return };
        self.arrivals.by_slot.retain(|_, of| *of != number);
        for (db, state) in arrival.dbs.into_iter().enumerate().filter(|(_, state)| !state.table().is_empty()) {
            if let Some(state) = self.keep_arrived_for_snapshot(number, DbIndex(db as u16), state) {
                self.garbage.push_db(state);
            }
        }
    }

    /// Merges some expiry records of imported keys into the index. False if there are none left.
    pub fn merge_expiries(&mut self) -> bool {
        self.dbs.iter_mut().any(DbState::merge_expiries)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{KeyOrder, UnixMillis};
    use crate::keyspace::{KeepTtl, SnapshotStep};
    use crate::storage::{NewValue, Type};

    const DB: DbIndex = DbIndex(0);

    fn fill(keyspace: &mut Keyspace, prefix: &str, count: i64) {
        for number in 0..count {
            let ttl = if number % 2 == 0 { KeepTtl::At(1000 + number) } else { KeepTtl::Clear };
            let key = format!("{prefix}:{number}");
            keyspace.db(DB).set_value(key.as_bytes(), Type::String, NewValue::Int(number), ttl);
        }
    }

    /// Takes the rest of a snapshot, and counts its entries.
    fn take_all(keyspace: &mut Keyspace) -> usize {
        while keyspace.snapshot_step() == SnapshotStep::More {}
        keyspace.take_snapshot_pieces().iter().map(|piece| piece.len()).sum()
    }

    #[test]
    fn imported_keys_are_invisible_until_their_slots_are_owned() {
        let slot = Slot::of_key(b"{tag}");
        for snapshot in ["none", "before", "during"] {
            let mut keyspace = Keyspace::new(2, 3, KeyOrder::BySlot);
            keyspace.now = UnixMillis(5);
            fill(&mut keyspace, "key", 1000);
            if snapshot == "before" {
                keyspace.begin_snapshot();
            }
            keyspace.begin_arrival(7, vec![slot]);
            keyspace.exchange_arrival(7);
            fill(&mut keyspace, "{tag}", 3000);
            keyspace.exchange_arrival(7);
            assert_eq!(keyspace.db_size(DB), (1000, 500, keyspace.db_size(DB).2));
            assert_eq!(keyspace.count_in_slot(DB, slot), 3000);
            assert!(keyspace.inspect(DB, b"{tag}:1").is_none());
            let mut expected = 1000;
            if snapshot == "during" {
                assert_eq!(keyspace.begin_snapshot_with_arrivals().keys(), 4000);
                expected = 4000;
                keyspace.exchange_arrival(7);
                fill(&mut keyspace, "{tag}", 3001);
                keyspace.exchange_arrival(7);
            }
            keyspace.take_arrival(7);
            if snapshot != "none" {
                assert_eq!(take_all(&mut keyspace), expected, "{snapshot}");
            }
            let all = 4000 + usize::from(snapshot == "during");
            assert_eq!(keyspace.total_keys(), all);
            assert!(keyspace.inspect(DB, b"{tag}:1").is_some() && !keyspace.has_arrivals());
            // Expiry works whether or not the records have been merged.
            keyspace.now = UnixMillis(2001);
            while keyspace.active_expire_slice(100) == 100 {
                keyspace.merge_expiries();
            }
            keyspace.now = UnixMillis(90_000);
            while keyspace.merge_expiries() {}
            while keyspace.active_expire_slice(100) == 100 {}
            assert_eq!((keyspace.db_size(DB).0, keyspace.db_size(DB).1), (2000, 0));
            keyspace.begin_snapshot();
            assert_eq!(take_all(&mut keyspace), 2000);
        }
    }

    #[test]
    fn an_aborted_import_leaves_only_the_keys_that_a_snapshot_retains() {
        let mut keyspace = Keyspace::new(1, 3, KeyOrder::BySlot);
        fill(&mut keyspace, "key", 10);
        keyspace.begin_arrival(1, vec![Slot::of_key(b"{tag}")]);
        keyspace.exchange_arrival(1);
        fill(&mut keyspace, "{tag}", 1000);
        keyspace.exchange_arrival(1);
        keyspace.begin_snapshot_with_arrivals();
        keyspace.drop_arrival(1);
        assert!(!keyspace.has_arrivals() && keyspace.count_in_slot(DB, Slot::of_key(b"{tag}")) == 0);
        assert_eq!(take_all(&mut keyspace), 1010);
        assert_eq!(keyspace.garbage.pending(), 1000);
    }
}
