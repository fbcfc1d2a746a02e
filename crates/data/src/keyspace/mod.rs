//! The keyspace: databases of keys, expiry, eviction, and the events that follow from changes.
//!
//! **Every change of a key goes through one of the functions of `Db`**: `lookup_write`, `add`, `set_value`,
//! `set_expire`, `delete`, `take`, `put_back`, and through `Keyspace::{flush, swap}`. Each of them first calls
//! `Keyspace::before_change`, where a snapshot copies the entry that is about to change. Storage provides no other
//! write access (`EntryMut` comes from `lookup_write` and `add` only), and a test counts the calls. Defragmentation
//! and compression bypass it, because they leave the value as it is.
//!
//! Deliberately absent: what values mean (`types`), commands, clients. Called by `commands` and `dispatch`.

mod access;
mod access_hints;
mod adaptive;
pub mod cache_stats;
mod capacity;
mod compression;
mod db;
mod defrag;
mod event;
mod evict;
mod expire;
pub(crate) mod features;
mod fields;
mod footprint;
mod idempotency;
pub mod indexes;
mod key_filter;
mod key_scan;
mod labels;
mod lazyfree;
mod leases;
mod load;
pub mod lru;
mod occupied;
mod piece;
mod pinned;
mod retention;
mod s3fifo;
mod size_histograms;
mod sizing;
mod slot_export;
mod slot_import;
mod slots;
mod snapshot;
mod spared;
mod state;
mod unsynced;

pub use access_hints::{AccessScan, apply_access_hints};
pub use adaptive::{maintain_adaptive, restored_bits};
pub use capacity::shrink_keyspace_tables;
pub use db::{Db, DbIndex, Freeing, KeepTtl, OnDue, is_due};
pub use event::{Events, Notification, Notify, Touched, Vanished};
pub use evict::{EvictionPolicy, VictimOrder};
pub use idempotency::free_idempotency_records;
pub use key_filter::KeyFilter;
pub use lazyfree::{Bin, Garbage, KeptEntry, LAZYFREE_EFFORT_MAX, LAZYFREE_EFFORT_MIN, Waste};
pub use leases::{Fallback, RecordKind};
pub use load::{Aside, LoadedKey, OnExisting};
pub use lru::AccessPolicy;
pub use retention::{Hold, Retention};
pub use size_histograms::SizeHistograms;
pub use sizing::FACTORS;
pub use snapshot::{SnapshotPiece, SnapshotSize, SnapshotStep};
pub(crate) use state::DbState;
pub use state::Expiries;

use std::sync::Arc;

use smallvec::SmallVec;

use crate::base::{HashSeed, KeyHasher, KeyOrder, Ledger, PinnedDatabases, Rng, Slot, UnixMillis};
use crate::storage::{EntryRef, Object};

/// Counters that INFO stats shows.
#[derive(Clone, Copy, Debug, Default)]
pub struct KeyspaceStats {
    pub keyspace_hits: u64,
    pub keyspace_misses: u64,
    pub expired_keys: u64,
    pub expired_subkeys: u64,
    pub evicted_keys: u64,
    pub expire_cycle_cpu_us: u64,
    pub expired_time_cap_reached_count: u64,
}

/// The server settings that control expiry, freeing and access tracking. They are set by `CONFIG`, and read on every
/// access.
#[derive(Clone, Copy, Debug)]
pub struct KeyspacePolicy {
    pub access: AccessPolicy,
    pub lfu_log_factor: u32,
    pub(crate) lfu_decay_time: u32,
    pub lazyfree_lazy_expire: bool,
    pub lazyfree_lazy_eviction: bool,
    pub lazyfree_lazy_server_del: bool,
    pub lazyfree_lazy_user_del: bool,
    /// What happens to an expired key when a command finds it.
    pub on_due: OnDue,
    /// Whether replayed JSON writes come from Redis 8. Otherwise they follow the rules from before Redis 8 (see
    /// `json::Budget::choose`).
    pub replays_redis_8_json: bool,
    /// Whether the running command of a replication stream or an AOF originates from Redis 8.12 or later. None at
    /// other times, and in a slot import, where `replays_redis_8_json` identifies the source.
    pub replays_redis: Option<bool>,
}

impl Default for KeyspacePolicy {
    fn default() -> KeyspacePolicy {
        KeyspacePolicy {
            access: AccessPolicy::Lru,
            lfu_log_factor: 10,
            lfu_decay_time: 1,
            lazyfree_lazy_expire: false,
            lazyfree_lazy_eviction: false,
            lazyfree_lazy_server_del: false,
            lazyfree_lazy_user_del: false,
            on_due: OnDue::Delete,
            replays_redis_8_json: false,
            replays_redis: None,
        }
    }
}

/// A cache for the hash of the current request's key. The key is identified by its memory address, so the cache must be
/// cleared before that memory can change.
#[derive(Clone, Copy, Debug, Default)]
struct KnownKey {
    address: usize,
    len: usize,
    hash: u64,
}

impl KnownKey {
    #[inline]
    fn new(key: &[u8], hash: u64) -> KnownKey {
        KnownKey { address: key.as_ptr().addr(), len: key.len(), hash }
    }
}

/// All databases, and what they share.
pub struct Keyspace {
    pub(crate) dbs: Vec<DbState>,
    occupied: occupied::Occupied,
    /// See `polled_next_due`.
    sampled_next_due: Option<i64>,
    /// The frozen time of the running command.
    pub now: UnixMillis,
    /// Do accesses leave the access bits of keys unchanged (CLIENT NO-TOUCH)?
    pub no_touch: bool,
    /// Was the running command called by a script?
    pub for_script: bool,
    /// The settings that control expiry and access tracking.
    pub policy: KeyspacePolicy,
    /// The counters for INFO stats.
    pub stats: KeyspaceStats,
    /// Number of changes so far, for save points, propagation and WATCH.
    pub dirty: u64,
    /// The consequences of changes, queued until dispatch delivers them.
    pub events: Events,
    /// Values for the lazy-free thread.
    pub garbage: Garbage,
    /// Whether the keyspace has ever held a stream with features that older RDB versions cannot represent.
    pub has_stream_extras: bool,
    /// Whether the keyspace has ever held an array, which older RDB versions cannot represent.
    pub has_arrays: bool,
    features: features::Features,
    /// For each `Vanished::FieldExpired` in `events.vanished`, at the same index: is it the member of a set?
    expired_members: Vec<bool>,
    /// The number of warnings so far about JSON writes that were replayed under the rules from before Redis 8.
    pub legacy_json_warnings: u64,
    /// Bytes of physical memory, which bound the size of a filter or sketch. Zero if unknown.
    pub system_memory: usize,
    /// The process's memory limit, which bounds the size of a filter or sketch that a client creates. Zero if unknown.
    pub process_limit: usize,
    /// Allocated bytes that are not data, as last measured.
    pub working_memory: usize,
    /// The changes that are not durable yet. A reply that reveals such a change must wait.
    pub unsynced: unsynced::Unsynced,
    /// Leases, stale copies and absent markers.
    pub leases: leases::LeaseTable,
    /// Search indexes.
    pub indexes: indexes::Indexes,
    /// The source of random choices.
    pub rng: Rng,
    pub(crate) evict_pool: evict::Pool,
    /// The databases whose keys are never evicted (`maxmemory-exempt-databases`).
    exempt: Vec<DbIndex>,
    queues: s3fifo::Queues,
    /// The state of the `allkeys-adaptive` policy; None under other policies.
    adaptive: Option<Box<adaptive::Adaptive>>,
    cache_stats: cache_stats::CacheStats,
    /// The progress of active defragmentation.
    pub defrag: defrag::Defrag,
    /// The queues and dictionaries of `value-compression`.
    pub compression: compression::Compression,
    /// The state of the running snapshot, slot scan and KEYS scans, if any. It is boxed, so that each change of a key
    /// tests only one word.
    snapshot: Option<Box<snapshot::SnapshotState>>,
    /// The memory of the completed snapshot pieces that the writer has not dropped yet.
    snapshot_in_flight: Arc<piece::InFlight>,
    /// The last pieces of a snapshot that has ended.
    snapshot_pieces: Vec<SnapshotPiece>,
    /// Number of calls of `flush`.
    flushes: u64,
    /// Keys of slots that are being imported.
    arrivals: slot_import::Arrivals,
    seed: HashSeed,
    hasher: KeyHasher,
    pinned: PinnedDatabases,
    known: KnownKey,
    /// The position of the running scan that resets access bits after a policy change, if any.
    access_walk: Option<access::Walk>,
    /// Number of calls of `before_change`. A test compares it with the number of changes, to find any that bypass it.
    changes_announced: u64,
}

impl Keyspace {
    /// Creates `databases` empty databases. `seed` decides hashing and every random choice. In a cluster, `order` keeps
    /// keys in the order of their slots.
    pub fn new(databases: usize, seed: u64, order: KeyOrder) -> Keyspace {
        let hash_seed = HashSeed::new(seed);
        let hasher = KeyHasher::new(hash_seed, order);
        let ledger = Ledger::default();
        Keyspace {
            dbs: (0..databases).map(|_| DbState::new(hasher, None)).collect(),
            occupied: occupied::Occupied::new(),
            sampled_next_due: None,
            now: UnixMillis(0),
            no_touch: false,
            for_script: false,
            policy: KeyspacePolicy::default(),
            stats: KeyspaceStats::default(),
            dirty: 0,
            events: Events::default(),
            garbage: Garbage::new(ledger.clone(), hash_seed),
            has_stream_extras: false,
            has_arrays: false,
            features: features::Features::default(),
            expired_members: Vec::new(),
            legacy_json_warnings: 0,
            system_memory: 0,
            process_limit: 0,
            working_memory: 0,
            unsynced: unsynced::Unsynced::default(),
            leases: leases::LeaseTable::default(),
            indexes: indexes::Indexes::default(),
            rng: Rng::new(seed ^ 0x5eed),
            evict_pool: evict::Pool::default(),
            exempt: Vec::new(),
            queues: s3fifo::Queues::default(),
            adaptive: None,
            cache_stats: cache_stats::CacheStats::new(databases, seed, &ledger),
            defrag: defrag::Defrag::default(),
            compression: compression::Compression::new(ledger),
            snapshot: None,
            snapshot_in_flight: Arc::default(),
            snapshot_pieces: Vec::new(),
            flushes: 0,
            arrivals: slot_import::Arrivals::default(),
            seed: hash_seed,
            hasher,
            pinned: PinnedDatabases::default(),
            known: KnownKey::default(),
            access_walk: None,
            changes_announced: 0,
        }
    }

    /// Number of databases.
    pub fn databases(&self) -> usize {
        self.dbs.len()
    }

    /// The accounts of the server's working memory.
    #[inline]
    pub fn ledger(&self) -> &Ledger {
        self.garbage.retention.ledger()
    }

    /// The seed of all hashes, for the data structures inside values.
    pub fn hash_seed(&self) -> HashSeed {
        self.seed
    }

    /// The hash that determines a key's position in its table.
    #[inline]
    fn hash_of(&self, db: DbIndex, key: &[u8]) -> u64 {
        self.hash_in(db, self.hash_of_name(key))
    }

    /// The hash of a key in any database that is not pinned.
    #[inline]
    fn hash_of_name(&self, key: &[u8]) -> u64 {
        let KnownKey { address, len, hash } = self.known;
        if key.as_ptr().addr() == address && key.len() == len { hash } else { self.hasher.hash(key) }
    }

    /// Caches a key's hash, as returned by `prefetch_bucket`, until `forget_key` is called. The key's bytes must not
    /// change before then.
    #[inline]
    pub fn know_key(&mut self, key: &[u8], hash: u64) {
        self.known = KnownKey::new(key, hash);
    }

    /// Forgets the key that `know_key` or `slot_of` remembered.
    #[inline]
    pub fn forget_key(&mut self) {
        self.evict_pool.spared.end_request();
        self.known = KnownKey::default();
    }

    /// The slot of a key in a database that is not pinned. Remembers the key's hash for the lookup that follows; see
    /// `know_key`. The keyspace must be ordered by slot.
    #[inline]
    pub fn slot_of(&mut self, key: &[u8]) -> Slot {
        debug_assert!(self.hasher.order() == KeyOrder::BySlot);
        let hash = self.hash_of_name(key);
        self.know_key(key, hash);
        KeyHasher::slot_of(hash)
    }

    /// The hash function that places keys in the tables of this keyspace.
    pub fn key_hasher(&self) -> KeyHasher {
        self.hasher
    }

    /// The database of this number, if there is one.
    pub fn index_of(&self, number: i64) -> Option<DbIndex> {
        let index = u16::try_from(number).ok()?;
        (usize::from(index) < self.dbs.len()).then_some(DbIndex(index))
    }

    /// One database.
    ///
    /// # Panics
    /// If the database does not exist. `SELECT` validates the index.
    #[inline]
    pub fn db(&mut self, index: DbIndex) -> Db<'_> {
        assert!(usize::from(index.0) < self.dbs.len());
        Db { keyspace: self, index }
    }

    /// Returns a key's entry even if it has expired, without side effects.
    pub fn inspect(&self, index: DbIndex, key: &[u8]) -> Option<EntryRef<'_>> {
        self.dbs.get(usize::from(index.0))?.table().get(self.hash_of(index, key), key)
    }

    /// Number of hashes and sets in one database that have expiring fields or members.
    pub fn keys_with_field_expiry(&self, index: DbIndex) -> usize {
        self.dbs[usize::from(index.0)].with_expiring_fields()
    }

    /// For one database: the number of keys, the number of keys that expire, and their average time to live in
    /// milliseconds.
    pub fn db_size(&self, index: DbIndex) -> (usize, usize, i64) {
        let db = &self.dbs[usize::from(index.0)];
        (db.table().len(), db.expiring(), db.avg_ttl_ms(self.now))
    }

    /// Number of keys in all databases.
    pub fn total_keys(&self) -> usize {
        self.occupied.of(&self.dbs).map(|(_, db)| db.table().len()).sum()
    }

    /// Must be called before every change of a key. A running snapshot copies the entry of `hash` in database `db`
    /// here, unless it has already copied it. The key's record in the lease table is dropped, and the key is queued for
    /// search indexing.
    #[inline]
    pub(crate) fn before_change(&mut self, db: DbIndex, hash: u64, key: &[u8]) {
        self.occupied.insert(db);
        self.evict_pool.spared.note_change(hash);
        self.cache_stats.note_change(db, hash);
        if self.leases.is_active() {
            self.leases.invalidate(&mut self.events, db, hash);
        }
        self.before_expiry(db, hash, key);
    }

    /// As `before_change`, but the key keeps its record in the lease table.
    #[inline]
    fn before_expiry(&mut self, db: DbIndex, hash: u64, key: &[u8]) {
        self.indexes.note_change(&mut self.events, db, key);
        if let Some(snapshot) =
            announce_change(&mut self.changes_announced, &mut self.unsynced, &mut self.snapshot, hash)
        {
            snapshot.take_before_change(&mut self.garbage.retention, &mut self.dbs[usize::from(db.0)].keys(), db, hash);
        }
    }

    /// The number of calls of `before_change`, for tests.
    pub fn changes_announced(&self) -> u64 {
        self.changes_announced
    }

    /// Removes all keys of one database (or of all) and returns how many there were. With `lazy` another thread frees
    /// them.
    pub fn flush(&mut self, which: Option<DbIndex>, lazy: bool) -> usize {
        self.complete_key_scans(which);
        self.clear_leases(which);
        let mut removed = 0;
        let total_keys = self.total_keys();
        self.flushes += 1;
        if which.is_none() {
            // No keys are left whose access bits need resetting, so stop that scan. New keys get the bits of the
            // current policy.
            self.access_walk = None;
            self.cache_stats.note_flush_all();
            self.features.has_sized_cells &= self.arrivals.dbs().next().is_some();
            if let Some(adaptive) = &mut self.adaptive {
                self.garbage.push_other(adaptive.take_model(), 0);
            }
        }
        self.events.flushing();
        for index in 0..self.dbs.len() {
            if which.is_some_and(|only| usize::from(only.0) != index) {
                continue;
            }
            let db = DbIndex(index as u16);
            // Replace the database even if it is empty, because its table may still be sized for earlier keys.
            let old = std::mem::replace(&mut self.dbs[index], DbState::new(self.hasher, self.pinned.slot(db.0)));
            self.dbs[index].set_resizing(old.table().resizing);
            let keys = old.table().len();
            // Report the flush even if the database was empty, as `flushing` does above: tracking clients are notified
            // of every flush.
            self.events.flushed(db);
            self.cache_stats.note_flush(db, keys, total_keys);
            if keys > 0 {
                self.changes_announced += 1;
                if self.unsynced.is_active() {
                    self.unsynced.note_all();
                }
            }
            removed += keys;
            match self.keep_for_snapshot(db, old).filter(|_| keys > 0) {
                Some(old) if lazy => self.garbage.push_db(old),
                Some(_) => self.garbage.retention.note_flush(),
                None => {}
            }
        }
        if which.is_none_or(|db| db == indexes::INDEXED_DB) {
            self.flush_indexes();
        }
        removed
    }

    /// How often databases were emptied.
    pub fn flushes(&self) -> u64 {
        self.flushes
    }

    /// Exchanges two databases (SWAPDB).
    pub fn swap(&mut self, a: DbIndex, b: DbIndex) {
        self.changes_announced += 1;
        if self.unsynced.is_active() {
            self.unsynced.note_all();
        }
        self.clear_leases(Some(a));
        self.clear_leases(Some(b));
        self.swap_in_snapshot(a, b);
        self.occupied.insert(a);
        self.occupied.insert(b);
        self.dbs.swap(usize::from(a.0), usize::from(b.0));
        if a != b && [a, b].contains(&indexes::INDEXED_DB) {
            self.rebuild_indexes();
        }
        self.restart_access_walk(a, b);
        self.compression.note_swap(a, b);
        self.cache_stats.note_swap(a, b);
        // Every key that a client has cached may now have another value.
        self.events.flushing();
        self.events.swapped(a, b);
    }

    /// Bytes of tables and indexes, without entries: what INFO calls overhead.
    pub fn overhead_bytes(&self) -> usize {
        let tables: usize = self.dbs.iter().map(|db| db.table().capacity().1 + db.index_bytes()).sum();
        tables + self.adaptive.as_ref().map_or(0, |adaptive| adaptive.memory_bytes())
    }

    /// For one database, returns the table's capacity in entries, the table's size in bytes, and the expiry index's
    /// size in bytes.
    pub fn db_overhead(&self, index: DbIndex) -> (usize, usize, usize) {
        let db = &self.dbs[usize::from(index.0)];
        let (slots, bytes) = db.table().capacity();
        (slots, bytes, db.index_bytes())
    }

    /// May tables shrink? (DEBUG DICT-RESIZING)
    pub fn set_resizing(&mut self, on: bool) {
        for db in &mut self.dbs {
            db.set_resizing(on);
        }
    }

    /// Prefetches the bucket of a key that a command will look up. Returns the key's hash.
    #[inline]
    pub fn prefetch_bucket(&self, db: DbIndex, key: &[u8]) -> u64 {
        let hash = self.hasher.hash(key);
        self.dbs[usize::from(db.0)].table().prefetch_bucket(hash);
        hash
    }

    /// As `prefetch_bucket`, for a key that has been hashed already.
    #[inline]
    pub fn prefetch_bucket_of_hash(&self, db: DbIndex, hash: u64) {
        self.dbs[usize::from(db.0)].table().prefetch_bucket(hash);
    }

    /// Prefetches the entry of a key after `prefetch_bucket`.
    #[inline]
    pub fn prefetch_entry(&self, db: DbIndex, hash: u64) {
        self.dbs[usize::from(db.0)].table().prefetch_entry(hash);
    }

    /// Prefetches the objects of keys after `prefetch_entry`, and then the headers of long strings.
    pub fn prefetch_objects(&self, keys: impl Iterator<Item = (DbIndex, u64)>) {
        let objects: SmallVec<_, 16> =
            keys.filter_map(|(db, hash)| self.dbs[usize::from(db.0)].table().prefetch_object(hash)).collect();
        for object in objects {
            if let Object::Blob(blob) = object {
                blob.prefetch_refs();
            }
        }
    }
}

/// Counts and records a change of the key with this hash. Returns the running snapshot, if any, which must copy the
/// entry first. This is a free function, for callers that have already borrowed the table.
#[inline]
fn announce_change<'c>(
    announced: &mut u64,
    unsynced: &mut unsynced::Unsynced,
    snapshot: &'c mut Option<Box<snapshot::SnapshotState>>,
    hash: u64,
) -> Option<&'c mut snapshot::SnapshotState> {
    *announced += 1;
    if unsynced.is_active() {
        unsynced.note_change(hash);
    }
    snapshot.as_deref_mut()
}
