//! Tracks the databases that may hold keys, so that the cost of expiry and eviction does not grow with the number of
//! empty databases.

use super::{DbIndex, DbState, Keyspace};

/// A sorted superset of the non-empty databases. Database 0 is always a member, so the check when a key is added to it
/// is a single comparison.
pub(super) struct Occupied(pub(super) Vec<DbIndex>);

impl Occupied {
    pub(super) fn new() -> Occupied {
        Occupied(vec![DbIndex(0)])
    }

    /// Must be called when a database gets a key.
    #[inline]
    pub(super) fn insert(&mut self, db: DbIndex) {
        if db != DbIndex(0) {
            self.insert_other(db);
        }
    }

    #[inline(never)]
    fn insert_other(&mut self, db: DbIndex) {
        if let Err(position) = self.0.binary_search(&db) {
            self.0.insert(position, db);
        }
    }

    /// Adds every database to the set. Used when the databases are replaced as a whole.
    pub(super) fn insert_all(&mut self, dbs: &[DbState]) {
        self.0 = (0..dbs.len()).map(|index| DbIndex(index as u16)).collect();
    }

    #[inline]
    pub(super) fn of<'a>(&self, dbs: &'a [DbState]) -> impl Iterator<Item = (usize, &'a DbState)> {
        self.0.iter().map(move |db| (usize::from(db.0), &dbs[usize::from(db.0)]))
    }

    /// As `of`, without the databases that are exempt from eviction.
    #[inline]
    pub(super) fn evictable<'a>(
        &self,
        dbs: &'a [DbState],
        exempt: &[DbIndex],
    ) -> impl Iterator<Item = (usize, &'a DbState)> {
        self.of(dbs).filter(|(index, _)| !exempt.contains(&DbIndex(*index as u16)))
    }

    #[inline]
    pub(super) fn evictable_keys(&self, dbs: &[DbState], exempt: &[DbIndex]) -> usize {
        self.evictable(dbs, exempt).map(|(_, db)| db.evictable(false)).sum()
    }
}

impl Keyspace {
    /// Stops visiting the databases that have become empty. Called periodically, between commands.
    pub fn forget_empty_databases(&mut self) {
        self.occupied.0.retain(|db| db.0 == 0 || !self.dbs[usize::from(db.0)].table().is_empty());
        self.sample_next_due();
        debug_assert_eq!(self.total_keys(), self.dbs.iter().map(|db| db.table().len()).sum::<usize>());
    }
}
