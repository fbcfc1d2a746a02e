//! Pinned databases, whose keys all belong to one slot. The leading bits of a key's hash hold its slot, so pinning
//! replaces those bits. They are replaced at each lookup, because a request's key is hashed before its database is
//! known.

use super::{DbIndex, DbState, Keyspace};
use crate::base::{KeyHasher, KeyOrder, PinnedDatabases, Slot};

impl Keyspace {
    /// Applies `cluster-pinned-databases`. The keyspace must be ordered by slot.
    ///
    /// # Panics
    /// If the setting changes while there are keys.
    pub fn pin_databases(&mut self, pinned: PinnedDatabases) {
        if pinned != self.pinned {
            assert_eq!(self.total_keys(), 0, "databases are pinned before keys are loaded");
            self.pinned = pinned;
            self.dbs = self.empty_databases();
        }
    }

    /// The databases whose keys all belong to one slot.
    #[inline]
    pub fn pinned_databases(&self) -> PinnedDatabases {
        self.pinned
    }

    /// The slot of all keys in `db`, if it is pinned.
    #[inline]
    pub fn pinned_slot(&self, db: DbIndex) -> Option<Slot> {
        self.pinned.slot(db.0)
    }

    /// The slot of a key in `db`. Shard channels belong to no database, and use `Slot::of_key`.
    #[inline]
    pub fn slot_in(&self, db: DbIndex, key: &[u8]) -> Slot {
        self.pinned.slot_in(db.0, key)
    }

    /// Finds a database whose keys would belong to different slots if `other` were the set of pinned databases. Keys
    /// that are being imported count too.
    pub fn conflicting_database(&self, other: PinnedDatabases) -> Option<DbIndex> {
        if self.hasher.order() == KeyOrder::ByHash {
            return None;
        }
        let mut disputed = self.pinned.symmetric_difference(other).iter().filter_map(|db| self.index_of(db.into()));
        disputed.find(|&db| !self.dbs[usize::from(db.0)].table().is_empty() || self.arrivals.has_keys_in(db))
    }

    /// Converts the hash of a key's name to the key's hash in `db`.
    #[inline]
    pub(super) fn hash_in(&self, db: DbIndex, hash: u64) -> u64 {
        if self.pinned.is_empty() {
            return hash;
        }
        std::hint::cold_path();
        self.pinned_slot(db).map_or(hash, |slot| KeyHasher::with_slot(hash, slot))
    }

    pub(super) fn empty_databases(&self) -> Vec<DbState> {
        (0..self.dbs.len()).map(|db| DbState::new(self.hasher, self.pinned.slot(db as u16))).collect()
    }
}
