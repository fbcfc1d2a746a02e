//! The data features of Redis 8.12. An older replica would skip their commands, and an older server rejects a file with
//! them, so the keyspace tracks their use.

use std::collections::BTreeMap;

use super::{Db, DbState, Keyspace, OnDue};
use crate::base::time::MonoTime;

/// The state that is not derived from the keys.
#[derive(Debug, Default)]
pub struct Features {
    /// The addresses of this master's replicas that lack the features, and when each was last connected.
    pub older_replicas: BTreeMap<String, MonoTime>,
    /// Whether the running command is from `CLIENT IMPORT-SOURCE`. It ignores expiry, but has a client's limits.
    pub is_import: bool,
    /// Whether a command has used one of them, so that the replication log may contain it.
    pub were_used: bool,
    /// Whether the keyspace has held a count-min sketch of encoding version 1 since it was last flushed.
    pub has_sized_cells: bool,
    /// Like `older_replicas` and `were_used`, for time series, suggestions, synonyms and dictionaries.
    pub replicas_without_new_types: BTreeMap<String, MonoTime>,
    pub were_new_types_used: bool,
}

impl Keyspace {
    #[inline]
    pub(crate) fn features(&mut self) -> &mut Features {
        &mut self.features
    }

    /// Whether the running command is replayed from a master or an AOF.
    #[inline]
    pub(crate) fn is_replaying(&self) -> bool {
        self.policy.on_due == OnDue::Ignore && !self.features.is_import
    }

    /// The names of the features that a snapshot would contain.
    pub(crate) fn stored_features(&self) -> Vec<&'static str> {
        let any = |count: fn(&DbState) -> usize| self.dbs.iter().chain(self.arrivals.dbs()).any(|db| count(db) > 0);
        let features = [
            ("member-expiry", any(DbState::expiring_sets)),
            ("blessed-keys", any(|db| db.blessed(false))),
            ("count-min-cell-size", self.features.has_sized_cells),
        ];
        features.into_iter().filter(|(_, is_used)| *is_used).map(|(name, _)| name).collect()
    }

    /// Would a snapshot contain a time series or suggestions?
    pub(crate) fn has_new_types(&self) -> bool {
        self.dbs.iter().chain(self.arrivals.dbs()).any(|db| db.new_types().count > 0)
    }

    /// The number of blessed keys in all databases.
    pub(crate) fn blessed_keys(&self) -> usize {
        self.occupied.of(&self.dbs).map(|(_, db)| db.blessed(false)).sum()
    }
}

impl Db<'_> {
    /// Exempts an existing key from eviction, or ends that. The caller must report the change with `modified`.
    pub(crate) fn set_blessed(&mut self, key: &[u8], is_blessed: bool) {
        if let Some(mut found) = self.find_to_change(key) {
            found.set_blessed(is_blessed);
        }
    }
}
