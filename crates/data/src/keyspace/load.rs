//! Keys that come from a file or a master: made on another thread, put into their databases here.

use crate::storage::{OwnedEntry, Table, Type};
use crate::types::stream;

use super::state::Expiries;
use super::{DbIndex, DbState, Keyspace};

/// The prefetch distance, in keys.
const AHEAD: usize = 8;

/// A loaded key, with the precomputed values needed to insert it.
pub struct LoadedKey {
    /// Its database.
    pub db: DbIndex,
    /// The hash of its name, by the keyspace's seed.
    pub hash: u64,
    /// When it and its fields expire.
    pub expiries: Expiries,
    /// The entry.
    pub entry: OwnedEntry,
}

impl LoadedKey {
    /// Wraps an entry for this database, and reads its expiry times.
    pub fn new(db: DbIndex, hash: u64, entry: OwnedEntry) -> LoadedKey {
        LoadedKey { db, hash, expiries: Expiries::of(entry.read()), entry }
    }
}

/// Databases that are filled while clients see others.
pub struct Aside(Vec<DbState>);

/// What becomes of a key that exists already.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OnExisting {
    /// Loading fails, because the file has a duplicate key.
    Refuse,
    /// The loaded one takes its place.
    Replace,
}

impl Keyspace {
    /// A full set of empty databases that clients cannot see yet.
    pub fn aside(&self) -> Aside {
        Aside(self.empty_databases())
    }

    /// Lets `fill` put keys into these databases instead of those that clients see. A snapshot still reads the latter.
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

    /// Replaces all databases with these. Another thread frees what they held.
    pub fn replace_by(&mut self, aside: Aside) {
        self.flush(None, true);
        self.occupied.insert_all(&self.dbs);
        for (db, new) in self.dbs.iter_mut().zip(aside.0) {
            let resizing = db.table().resizing;
            *db = new;
            db.set_resizing(resizing);
        }
        // Treat each replaced database as swapped: a key that a client watches or is blocked on may now exist.
        (0..self.dbs.len() as u16).map(DbIndex).for_each(|db| self.events.swapped(db, db));
    }

    /// Lets another thread free databases that nobody will see.
    pub fn discard_aside(&mut self, aside: Aside) {
        aside.0.into_iter().filter(|db| !db.table().is_empty()).for_each(|db| self.garbage.push_db(db));
    }

    /// Gives a database an empty table, preallocated on another thread, unless it has keys, is being saved or is
    /// pinned.
    pub fn adopt_table(&mut self, db: DbIndex, table: Table) {
        let state = &mut self.dbs[usize::from(db.0)];
        if state.table().is_empty() && self.snapshot.is_none() && !self.pinned.contains(db.0) {
            state.adopt_table(table);
            self.occupied.insert(db);
        }
    }

    /// Records whether a loaded value needs a newer RDB version.
    pub(super) fn note_type(&mut self, entry: &OwnedEntry) {
        self.has_arrays |= entry.read().type_() == Type::Array;
        if entry.read().type_() == Type::Stream {
            self.has_stream_extras |= stream::read(entry.read()).is_some_and(stream::has_extras);
        }
    }

    /// Inserts loaded keys into their databases, without emitting events.
    ///
    /// # Errors
    /// The first key that exists already, if that is refused; the keys after it are dropped.
    pub fn insert_loaded(&mut self, keys: Vec<LoadedKey>, on_existing: OnExisting) -> Result<(), (DbIndex, Vec<u8>)> {
        let places: Vec<(DbIndex, u64)> = keys.iter().map(|key| (key.db, self.hash_in(key.db, key.hash))).collect();
        for (index, key) in keys.into_iter().enumerate() {
            if let Some(&(db, hash)) = places.get(index + AHEAD) {
                self.dbs[usize::from(db.0)].table().prefetch_bucket(hash);
            }
            let (LoadedKey { expiries, entry, .. }, (db, hash)) = (key, places[index]);
            self.note_type(&entry);
            if let Some(state) = self.arrivals.db_for(hash, db) {
                // The key's slot is being imported.
                if state.table().get(hash, entry.read().key()).is_some() {
                    return Err((db, entry.read().key().to_vec()));
                }
                state.keys().insert_owned(hash, expiries, entry);
                continue;
            }
            self.before_change(db, hash, entry.read().key());
            if self.dbs[usize::from(db.0)].table().get(hash, entry.read().key()).is_some() {
                if on_existing == OnExisting::Refuse {
                    return Err((db, entry.read().key().to_vec()));
                }
                drop(self.db(db).take(entry.read().key()));
            }
            self.dbs[usize::from(db.0)].keys().insert_owned(hash, expiries, entry);
        }
        Ok(())
    }
}
