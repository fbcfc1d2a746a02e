//! Keys by hash slot: counting, listing and deleting the keys of one slot. In cluster mode the cost depends only on the
//! number of keys in the slot; otherwise all keys are searched.

use super::cache_stats::Cause;
use super::event::Vanished;
use super::{DbIndex, DbState, Freeing, Keyspace, Notify};
use crate::base::Slot;

/// Number of keys that are listed and deleted at a time.
const FLUSH_KEYS: usize = 256;

impl Keyspace {
    /// The number of keys that `db` has in `slot`. If the slot is being imported, its imported keys are counted.
    pub fn count_in_slot(&self, db: DbIndex, slot: Slot) -> usize {
        self.state_of_slot(db, slot).table().count_in_slot(slot)
    }

    /// Up to `max` keys that `db` has in `slot`. If the slot is being imported, its imported keys are listed.
    pub fn keys_in_slot(&self, db: DbIndex, slot: Slot, max: usize) -> Vec<Vec<u8>> {
        self.state_of_slot(db, slot).table().keys_in_slot(slot, max)
    }

    fn state_of_slot(&self, db: DbIndex, slot: Slot) -> &DbState {
        self.arrivals.db_of_slot(slot, db).unwrap_or(&self.dbs[usize::from(db.0)])
    }

    /// Deletes the keys of a slot in all databases, because another master now serves it. Returns their number. Watchers
    /// and tracking clients are notified, but there is no keyspace event: the keys still exist in the cluster.
    pub fn flush_slot(&mut self, slot: Slot) -> usize {
        self.leases.invalidate_slot(slot);
        std::iter::repeat_with(|| self.flush_some_of_slot(slot)).take_while(|count| *count > 0).sum()
    }

    /// Like `flush_slot`, but deletes at most a few hundred keys. Returns the number deleted, which is zero when none
    /// are left.
    pub fn flush_some_of_slot(&mut self, slot: Slot) -> usize {
        let Some((db, keys)) = self.delete_batch(slot) else { return 0 };
        for key in &keys {
            self.events.vanished(db, key, Vanished::SlotLost);
            self.correct_removal(db, key, Cause::Unknown);
        }
        keys.len()
    }

    /// Deletes the keys of a slot in all databases at a client's request, with a `del` event for each.
    pub fn delete_slot(&mut self, slot: Slot, mut propagate: impl FnMut(DbIndex, &[u8])) {
        self.leases.invalidate_slot(slot);
        while let Some((db, keys)) = self.delete_batch(slot) {
            for key in &keys {
                self.events.notify(Notify::GENERIC, "del", key, db);
                propagate(db, key);
            }
        }
    }

    /// Deletes and returns some keys of the first database that has any in this slot.
    fn delete_batch(&mut self, slot: Slot) -> Option<(DbIndex, Vec<Vec<u8>>)> {
        let mut batches = self.dbs.iter().map(|state| state.table().keys_in_slot(slot, FLUSH_KEYS)).enumerate();
        let (db, keys) = batches.find(|(_, keys)| !keys.is_empty())?;
        let db = DbIndex(db as u16);
        for key in &keys {
            self.db(db).delete_by(key, Freeing::Lazy);
            self.events.note_expired_or_evicted(db, key);
        }
        Some((db, keys))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{KeyOrder, UnixMillis};
    use crate::keyspace::KeepTtl;
    use crate::storage::{NewValue, Type};

    #[test]
    fn flushing_a_slot_removes_its_expiries_and_spares_other_slots() {
        let slot = Slot::of_key(b"{tag}");
        for order in [KeyOrder::ByHash, KeyOrder::BySlot] {
            let mut keyspace = Keyspace::new(2, 3, order);
            keyspace.now = UnixMillis(5);
            for n in 0..3000i64 {
                let key = if n % 3 == 0 { format!("key:{n}") } else { format!("{{tag}}:{n}") };
                let ttl = if n % 2 == 0 { KeepTtl::At(1000 + n) } else { KeepTtl::Clear };
                keyspace.db(DbIndex(0)).set_value(key.as_bytes(), Type::String, NewValue::Int(n), ttl);
            }
            let tagged = (0..3000).filter(|n| n % 3 != 0).count();
            assert_eq!(keyspace.count_in_slot(DbIndex(0), slot), tagged);
            assert_eq!(keyspace.count_in_slot(DbIndex(1), slot), 0);
            assert_eq!(keyspace.keys_in_slot(DbIndex(0), slot, 10).len(), 10);
            assert_eq!(keyspace.flush_slot(slot), tagged);
            assert_eq!(keyspace.count_in_slot(DbIndex(0), slot), 0);
            assert_eq!(keyspace.db_size(DbIndex(0)).0, 1000);
            assert_eq!(keyspace.db_size(DbIndex(0)).1, 500);
            assert_eq!(keyspace.next_due(), Some(1000));
        }
    }

    #[test]
    fn the_key_of_the_current_request_is_hashed_once() {
        let mut keyspace = Keyspace::new(1, 3, KeyOrder::BySlot);
        let (key, other) = (b"{tag}:1".to_vec(), b"{tag}:2".to_vec());
        assert_eq!(keyspace.slot_of(&key), Slot::of_key(&key));
        // A key is recognised by its address, not by its bytes.
        keyspace.know_key(&key, 5);
        assert_eq!((keyspace.hash_of_name(&key), keyspace.hash_of_name(&key.clone())), (5, keyspace.hasher.hash(&key)));
        assert_eq!((keyspace.hash_of_name(&other), keyspace.hash_of_name(&key[..3])), {
            (keyspace.hasher.hash(&other), keyspace.hasher.hash(b"{ta"))
        });
        keyspace.forget_key();
        assert_eq!(keyspace.hash_of_name(&key), keyspace.hasher.hash(&key));
    }
}
