//! Reports whether the data use features that an older server cannot load from a snapshot.

use super::{Db, DbState, Keyspace, OnDue};
use crate::storage::Type;

/// The state that is not derived from the keys.
#[derive(Debug, Default)]
pub struct Features {
    /// Whether the running command is from `CLIENT IMPORT-SOURCE`. It ignores expiry, but has a client's limits.
    pub is_import: bool,
    /// Whether the keyspace has held a count-min sketch of encoding version 1 since it was last flushed.
    pub has_sized_cells: bool,
}

impl Keyspace {
    #[inline]
    pub fn features(&mut self) -> &mut Features {
        &mut self.features
    }

    /// Whether the running command is replayed from a master or an AOF.
    #[inline]
    pub fn is_replaying(&self) -> bool {
        self.policy.on_due == OnDue::Ignore && !self.features.is_import
    }

    /// Whether the running command has the result that it had up to Russet 0.9, which differs from Redis 8.12's for
    /// SMOVE, SUNIONSTORE, COPY, XSETID and trimming with ACKED. That holds for every replayed command that is not
    /// known to originate from Redis 8.12 or later. Later releases of Russet propagate these commands so that both
    /// results lead to the same data.
    pub fn uses_legacy_results(&self) -> bool {
        let is_from_redis = self.policy.replays_redis.unwrap_or(self.policy.replays_redis_8_json);
        self.is_replaying() && !is_from_redis
    }

    /// The names of the features of Redis 8.12 that a snapshot would contain, as its header lists them.
    pub fn redis_8_12_features(&self) -> Vec<&'static str> {
        let features = [
            ("member-expiry", self.has_expiring_members()),
            ("blessed-keys", self.has_blessed_keys()),
            ("count-min-cell-size", self.has_sized_cells()),
        ];
        features.into_iter().filter(|(_, is_used)| *is_used).map(|(name, _)| name).collect()
    }

    /// Would a snapshot contain a set with expiring members?
    pub fn has_expiring_members(&self) -> bool {
        self.dbs_with_arrivals().any(|db| db.expiring_sets() > 0)
    }

    /// Would a snapshot contain a blessed key?
    pub fn has_blessed_keys(&self) -> bool {
        self.dbs_with_arrivals().any(|db| db.blessed(false) > 0)
    }

    /// Might a snapshot contain a count-min sketch with a `CELL_SIZE` other than the default?
    pub fn has_sized_cells(&self) -> bool {
        self.features.has_sized_cells
    }

    /// Would a snapshot contain a time series or suggestions?
    pub fn has_series_or_suggestions(&self) -> bool {
        self.has_type(Type::TimeSeries) || self.has_type(Type::Suggestions)
    }

    /// Would a snapshot contain a native bitmap?
    pub fn has_bitmaps(&self) -> bool {
        self.has_type(Type::Bitmap)
    }

    /// Would a snapshot contain a path hash?
    pub fn has_path_hashes(&self) -> bool {
        self.has_type(Type::PathHash)
    }

    fn has_type(&self, tracked: Type) -> bool {
        self.dbs_with_arrivals().any(|db| db.tracked_types().contains(tracked))
    }

    /// All databases, including the hidden ones of slot imports.
    fn dbs_with_arrivals(&self) -> impl Iterator<Item = &DbState> {
        self.dbs.iter().chain(self.arrivals.dbs())
    }

    /// The number of blessed keys in all databases.
    pub fn blessed_keys(&self) -> usize {
        self.occupied.of(&self.dbs).map(|(_, db)| db.blessed(false)).sum()
    }
}

impl Db<'_> {
    /// Exempts an existing key from eviction, or ends that. The caller must report the change with `modified`.
    pub fn set_blessed(&mut self, key: &[u8], is_blessed: bool) {
        if let Some(mut found) = self.find_to_change(key) {
            found.set_blessed(is_blessed);
        }
    }
}
