//! Inserts keys from a file or a master into their databases. Another thread has already built their entries.

use crate::storage::{OwnedEntry, Table, Type, prefetch};
use crate::types::{module, stream};

use super::state::Expiries;
use super::{DbIndex, DbState, Keyspace};

/// The prefetch distance, in keys.
const AHEAD: usize = 8;

/// A loaded key, with the precomputed values needed to insert it.
pub struct LoadedKey {
    /// The key's database.
    pub db: DbIndex,
    /// The hash of the key's name, computed with the keyspace's seed.
    pub(crate) hash: u64,
    /// The expiry times of the key and of its hash fields.
    pub(crate) expiries: Expiries,
    /// The entry.
    pub entry: OwnedEntry,
}

impl LoadedKey {
    /// Wraps an entry for this database, and reads its expiry times.
    pub(crate) fn new(db: DbIndex, hash: u64, entry: OwnedEntry) -> LoadedKey {
        LoadedKey { db, hash, expiries: Expiries::of(entry.read()), entry }
    }
}

/// Staging databases, which are loaded while clients still see the current ones.
pub struct Aside(Vec<DbState>);

/// How to handle a loaded key that already exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnExisting {
    /// Loading fails, because the file has a duplicate key.
    Refuse,
    /// The loaded key replaces the existing key.
    Replace,
}

impl Keyspace {
    /// A full set of empty databases that clients cannot see yet.
    pub fn aside(&self) -> Aside {
        Aside(self.empty_databases())
    }

    /// Runs `fill` with the staging databases swapped in for the visible ones. A running snapshot still reads the
    /// visible databases.
    pub fn fill_aside<R>(&mut self, aside: &mut Aside, fill: impl FnOnce(&mut Keyspace) -> R) -> R {
        let snapshot = self.snapshot.take();
        std::mem::swap(&mut self.dbs, &mut aside.0);
        self.indexes.is_exchanged = true;
        let result = fill(self);
        self.indexes.is_exchanged = false;
        std::mem::swap(&mut self.dbs, &mut aside.0);
        self.snapshot = snapshot;
        result
    }

    /// Replaces all databases with the staging databases. Another thread frees the old content.
    pub fn replace_by(&mut self, aside: Aside) {
        self.flush(None, true);
        self.occupied.insert_all(&self.dbs);
        for (db, new) in self.dbs.iter_mut().zip(aside.0) {
            let resizing = db.table().resizing;
            *db = new;
            db.set_resizing(resizing);
        }
        // Treat each replaced database as swapped: a key that a client watches or is blocked on may now exist.
        for db in (0..self.dbs.len() as u16).map(DbIndex) {
            self.events.swapped(db, db);
        }
    }

    /// Discards the staging databases. Another thread frees them.
    pub fn discard_aside(&mut self, aside: Aside) {
        for db in aside.0.into_iter().filter(|db| !db.table().is_empty()) {
            self.garbage.push_db(db);
        }
    }

    /// Replaces a database's table with an empty one that another thread has preallocated. Does nothing if the database
    /// has keys, is being saved or is pinned.
    pub fn adopt_table(&mut self, db: DbIndex, table: Table) {
        let state = &mut self.dbs[usize::from(db.0)];
        if state.table().is_empty() && self.snapshot.is_none() && !self.pinned.contains(db.0) {
            state.adopt_table(table);
            self.occupied.insert(db);
        }
    }

    /// Records whether a loaded value needs a newer RDB version.
    pub(super) fn note_type(&mut self, entry: &OwnedEntry) {
        self.has_arrays |= entry.read().value_type() == Type::Array;
        if entry.read().value_type() == Type::CountMin {
            self.features.has_sized_cells |=
                module::value(entry.read()).is_some_and(crate::types::sketch::has_sized_cells);
        }
        if entry.read().value_type() == Type::Stream {
            self.has_stream_extras |= stream::read(entry.read()).is_some_and(stream::has_extras);
        }
    }

    /// Inserts loaded keys into their databases, without emitting events.
    ///
    /// # Errors
    /// Under `OnExisting::Refuse`, the first key that already exists. The keys after it are dropped.
    pub fn insert_loaded(&mut self, keys: Vec<LoadedKey>, on_existing: OnExisting) -> Result<(), (DbIndex, Vec<u8>)> {
        let mut keys = keys.into_iter();
        while let Some(key) = keys.next() {
            if let Some(LoadedKey { db, hash, entry, .. }) = keys.as_slice().get(AHEAD) {
                prefetch::prefetch(std::ptr::without_provenance(entry.read().address()));
                self.dbs[usize::from(db.0)].table().prefetch_bucket(self.hash_in(*db, *hash));
            }
            let db = key.db;
            self.insert_one(key, on_existing).map_err(|key| (db, key))?;
        }
        Ok(())
    }

    fn insert_one(&mut self, key: LoadedKey, on_existing: OnExisting) -> Result<(), Vec<u8>> {
        let LoadedKey { db, hash, expiries, mut entry } = key;
        if let Some(adaptive) = &mut self.adaptive {
            let bits = adaptive.loaded(db, entry.read().lru());
            entry.edit().set_lru(bits);
        }
        let hash = self.hash_in(db, hash);
        self.note_type(&entry);
        if let Some(state) = self.arrivals.db_for(hash, db) {
            // The key's slot is being imported, so the key goes into the import's separate database.
            if state.table().get(hash, entry.read().key()).is_some() {
                return Err(entry.read().key().to_vec());
            }
            state.keys().insert_owned(hash, expiries, entry);
            return Ok(());
        }
        self.before_change(db, hash, entry.read().key());
        if self.dbs[usize::from(db.0)].table().get(hash, entry.read().key()).is_some() {
            if on_existing == OnExisting::Refuse {
                return Err(entry.read().key().to_vec());
            }
            drop(self.db(db).take(entry.read().key()));
        }
        self.dbs[usize::from(db.0)].keys().insert_owned(hash, expiries, entry);
        Ok(())
    }
}
