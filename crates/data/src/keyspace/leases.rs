//! The lease table: leases, stale copies and absent markers of `CACHE.*` commands. See docs/internals/leases.md.
//!
//! The table is neither saved nor replicated, and no ordinary lookup reads it, so a record never becomes a hit. Dropping
//! a record is always safe: the key is then a plain miss. `Keyspace::before_change` drops the record of every key that
//! is about to change.
//!
//! Deliberately absent: permissions, roles and waiting clients (`commands/cache`, `dispatch/unblock.rs`).

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU64;

use super::{Db, DbIndex, Events, Keyspace};
use crate::base::{KeyHasher, MonoTime, SLOT_BITS, Slot};
use crate::storage::{EntryRef, OwnedEntry};
use crate::types::string;

/// The approximate memory of a record and its deadline in B-trees of average load, excluding the key.
const RECORD_BYTES: usize = 160;
/// The number of records evicted before an insertion into a full table. It is more than one, so that an oversized table
/// shrinks to its limit.
const EVICTIONS_PER_INSERT: usize = 2;
/// The number of hexadecimal digits of the run ID that a lease token includes, which gives 96 random bits.
const TOKEN_PREFIX_LEN: usize = 24;

/// The records of all databases.
#[derive(Default)]
pub struct LeaseTable {
    /// The records of each database that has any.
    dbs: BTreeMap<DbIndex, Records>,
    /// The slots that have migrated, each with the last serial number issued before the migration. The slot's records
    /// up to that number are invalid immediately, and are removed incrementally.
    migrated: BTreeMap<Slot, u64>,
    /// The last serial number that was assigned to a record or a lease.
    serial: u64,
    /// Distinguishes this process's tokens from those of all others.
    token_prefix: String,
    /// The limit of `evictable_bytes`.
    pub bytes_max: usize,
    /// The lease counters for INFO stats.
    pub stats: LeaseStats,
}

/// Counters that INFO stats shows.
#[derive(Clone, Copy, Debug, Default)]
pub struct LeaseStats {
    pub granted: u64,
    pub expired: u64,
    pub waits: u64,
    pub stale_hits: u64,
    pub absent_hits: u64,
    pub rejected_sets: u64,
    pub evictions: u64,
}

/// The cached state of a key that is missing or has expired.
#[derive(Clone, Copy)]
pub enum Fallback<'a> {
    /// The last value, within its stale period.
    Stale(EntryRef<'a>),
    /// The origin (the database behind the cache) has no value for this key.
    Absent,
}

/// Selects records for `Db::drop_records`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum RecordKind {
    /// All records.
    Any,
    /// The records that hold a stale copy.
    StaleCopy,
}

/// The records of one database, by the hash of their key. Two keys with one hash displace each other's record.
#[derive(Default)]
struct Records {
    by_hash: BTreeMap<u64, Record>,
    lease_deadlines: BTreeSet<(MonoTime, u64)>,
    /// Deadlines of stale copies and absent markers.
    fallback_deadlines: BTreeSet<(MonoTime, u64)>,
    bytes: usize,
    evictable_bytes: usize,
}

struct Record {
    key: Box<[u8]>,
    serial: u64,
    lease: Option<Lease>,
    state: State,
}

#[derive(Clone, Copy)]
struct Lease {
    serial: NonZeroU64,
    until: MonoTime,
    /// The ID of the client that received the lease token; 0 if none is recorded.
    holder: u64,
}

enum State {
    Missing,
    /// The key exists. When it expires, its entry moves into the record and is served as a stale copy until `until`.
    Fresh {
        stale_ms: u64,
        until: MonoTime,
    },
    Stale {
        entry: OwnedEntry,
        until: MonoTime,
    },
    Absent {
        until: MonoTime,
    },
}

impl LeaseTable {
    /// Does any key have a record?
    #[inline]
    pub fn is_active(&self) -> bool {
        !self.dbs.is_empty()
    }

    /// Sets the prefix of lease tokens from `run_id`, the random ID of this process.
    pub fn set_run_id(&mut self, run_id: &str) {
        let start = run_id.len().saturating_sub(TOKEN_PREFIX_LEN);
        self.token_prefix = run_id.get(start..).unwrap_or(run_id).to_owned();
    }

    /// Number of leases.
    pub fn lease_count(&self) -> usize {
        self.dbs.values().map(|records| records.lease_deadlines.len()).sum()
    }

    /// Number of stale copies and absent markers.
    pub fn fallback_count(&self) -> usize {
        self.dbs.values().map(|records| records.fallback_deadlines.len()).sum()
    }

    /// Estimated bytes of all records.
    pub fn bytes(&self) -> usize {
        self.dbs.values().map(|records| records.bytes).sum()
    }

    /// Like `bytes`, excluding the records that hold the stale period of an existing key. Those are freed with their
    /// keys.
    pub fn evictable_bytes(&self) -> usize {
        self.dbs.values().map(|records| records.evictable_bytes).sum()
    }

    /// When `Keyspace::expire_leases` has work next.
    #[inline]
    pub fn next_due(&self) -> Option<MonoTime> {
        if !self.is_active() {
            return None;
        }
        if !self.migrated.is_empty() || self.evictable_bytes() > self.bytes_max {
            return Some(MonoTime(0));
        }
        [self.first_lease(), self.first_fallback()].into_iter().flatten().map(|(at, ..)| at).min()
    }

    /// Invalidates the records of a slot whose keys another node may change, or may have changed.
    pub fn invalidate_slot(&mut self, slot: Slot) {
        if self.is_active() {
            self.migrated.insert(slot, self.serial);
        }
    }

    /// Checks the indexes and byte counts against the records.
    ///
    /// # Panics
    /// If they disagree.
    pub fn check_invariants(&self) {
        for records in self.dbs.values() {
            let all = || records.by_hash.iter();
            let leases = all().filter_map(|(&hash, record)| Some((record.lease?.until, hash)));
            let fallbacks = all().filter_map(|(&hash, record)| Some((record.fallback_deadline()?, hash)));
            assert!(!records.by_hash.is_empty());
            assert!(all().all(|(_, record)| !record.is_empty()));
            assert_eq!(records.lease_deadlines, leases.collect());
            assert_eq!(records.fallback_deadlines, fallbacks.collect());
            assert_eq!(records.bytes, all().map(|(_, record)| record.bytes()).sum::<usize>());
            assert_eq!(records.evictable_bytes, all().map(|(_, record)| record.evictable_bytes()).sum::<usize>());
        }
    }

    /// Drops the record of a key that is about to change, and wakes the clients that wait for its lease.
    #[inline(never)]
    pub(super) fn invalidate(&mut self, events: &mut Events, db: DbIndex, hash: u64) {
        if let Some(record) = self.remove(db, hash)
            && record.lease.is_some()
        {
            events.ready(db, &record.key);
        }
    }

    /// If an expired key has a stale period, keeps its `entry` as the stale copy and returns None. Otherwise returns
    /// the entry to the caller. A lease stays valid, because expiry does not mean that the origin's value has changed.
    #[inline(never)]
    pub(super) fn keep_expired(
        &mut self,
        events: &mut Events,
        db: DbIndex,
        hash: u64,
        entry: OwnedEntry,
    ) -> Option<OwnedEntry> {
        let Some(&Record { state: State::Fresh { until, .. }, .. }) = self.record(db, hash, entry.read().key()) else {
            return Some(entry);
        };
        self.trim(events);
        self.update(db, hash, |record| record.state = State::Stale { entry, until });
        None
    }

    fn record(&self, db: DbIndex, hash: u64, key: &[u8]) -> Option<&Record> {
        let record = self.dbs.get(&db)?.by_hash.get(&hash)?;
        let has_migrated = self.migrated.get(&KeyHasher::slot_of(hash)).is_some_and(|&last| record.serial <= last);
        (*record.key == *key && !has_migrated).then_some(record)
    }

    /// Changes the record of a key, which is created if the key has no valid one.
    fn upsert(&mut self, events: &mut Events, db: DbIndex, hash: u64, key: &[u8], change: impl FnOnce(&mut Record)) {
        self.trim(events);
        if self.record(db, hash, key).is_some() {
            return self.update(db, hash, change);
        }
        self.invalidate(events, db, hash);
        let serial = self.next_serial().get();
        let mut record = Record { key: key.into(), serial, lease: None, state: State::Missing };
        change(&mut record);
        self.insert(db, hash, record);
    }

    fn update(&mut self, db: DbIndex, hash: u64, change: impl FnOnce(&mut Record)) {
        if let Some(mut record) = self.remove(db, hash) {
            change(&mut record);
            self.insert(db, hash, record);
        }
    }

    fn insert(&mut self, db: DbIndex, hash: u64, record: Record) {
        if record.is_empty() {
            return;
        }
        let records = self.dbs.entry(db).or_default();
        records.lease_deadlines.extend(record.lease.map(|lease| (lease.until, hash)));
        records.fallback_deadlines.extend(record.fallback_deadline().map(|until| (until, hash)));
        records.bytes += record.bytes();
        records.evictable_bytes += record.evictable_bytes();
        records.by_hash.insert(hash, record);
    }

    fn remove(&mut self, db: DbIndex, hash: u64) -> Option<Record> {
        let records = self.dbs.get_mut(&db)?;
        let record = records.by_hash.remove(&hash)?;
        if let Some(lease) = record.lease {
            records.lease_deadlines.remove(&(lease.until, hash));
        }
        if let Some(until) = record.fallback_deadline() {
            records.fallback_deadlines.remove(&(until, hash));
        }
        records.bytes -= record.bytes();
        records.evictable_bytes -= record.evictable_bytes();
        if records.by_hash.is_empty() {
            self.dbs.remove(&db);
        }
        Some(record)
    }

    fn end_lease(&mut self, events: &mut Events, db: DbIndex, hash: u64) {
        self.update(db, hash, |record| {
            record.lease = None;
            events.ready(db, &record.key);
        });
    }

    fn first_lease(&self) -> Option<(MonoTime, DbIndex, u64)> {
        self.first_deadline(|records| &records.lease_deadlines)
    }

    fn first_fallback(&self) -> Option<(MonoTime, DbIndex, u64)> {
        self.first_deadline(|records| &records.fallback_deadlines)
    }

    fn first_deadline(&self, index: fn(&Records) -> &BTreeSet<(MonoTime, u64)>) -> Option<(MonoTime, DbIndex, u64)> {
        self.dbs.iter().filter_map(|(&db, records)| index(records).first().map(|&(at, hash)| (at, db, hash))).min()
    }

    fn trim(&mut self, events: &mut Events) {
        for _ in 0..EVICTIONS_PER_INSERT {
            if self.evictable_bytes() > self.bytes_max {
                self.evict(events);
            }
        }
    }

    /// Evicts one record. Leases are evicted last, because each protects the origin from duplicates of a query in
    /// progress.
    fn evict(&mut self, events: &mut Events) -> bool {
        if let Some((_, db, hash)) = self.first_fallback() {
            self.update(db, hash, |record| record.state = State::Missing);
        } else if let Some((_, db, hash)) = self.first_lease() {
            self.end_lease(events, db, hash);
        } else {
            return false;
        }
        self.stats.evictions += 1;
        true
    }

    /// Removes up to `limit` invalid records of one migrated slot. False if no such slot is left.
    fn sweep_migrated(&mut self, events: &mut Events, limit: usize) -> bool {
        let Some((&slot, &last)) = self.migrated.first_key_value() else { return false };
        let first = (slot.index() as u64) << (64 - SLOT_BITS);
        let in_slot = self.dbs.iter().flat_map(|(&db, records)| {
            let range = records.by_hash.range(first..=first | u64::MAX >> SLOT_BITS);
            range.filter(move |(_, record)| record.serial <= last).map(move |(&hash, _)| (db, hash))
        });
        let invalid: Vec<(DbIndex, u64)> = in_slot.take(limit).collect();
        if invalid.len() < limit {
            self.migrated.remove(&slot);
        }
        for (db, hash) in invalid {
            self.invalidate(events, db, hash);
        }
        true
    }

    /// Removes one lease, stale copy or absent marker that has expired or exceeds the table's memory limit. Returns
    /// false if there is none.
    fn expire_one(&mut self, events: &mut Events, now: MonoTime) -> bool {
        if let Some((_, db, hash)) = self.first_lease().filter(|&(at, ..)| at <= now) {
            self.stats.expired += 1;
            self.end_lease(events, db, hash);
        } else if let Some((_, db, hash)) = self.first_fallback().filter(|&(at, ..)| at <= now) {
            self.update(db, hash, |record| record.state = State::Missing);
        } else {
            return self.evictable_bytes() > self.bytes_max && self.evict(events);
        }
        true
    }

    fn next_serial(&mut self) -> NonZeroU64 {
        let serial = NonZeroU64::MIN.saturating_add(self.serial);
        self.serial = serial.get();
        serial
    }

    /// Formats a lease's token. The hyphen prevents client libraries from converting the token to a number.
    fn token(&self, lease: Lease) -> String {
        format!("{}-{}", self.token_prefix, lease.serial)
    }
}

impl Record {
    fn is_empty(&self) -> bool {
        self.lease.is_none() && matches!(self.state, State::Missing)
    }

    fn fallback_deadline(&self) -> Option<MonoTime> {
        match self.state {
            State::Stale { until, .. } | State::Absent { until } => Some(until),
            State::Missing | State::Fresh { .. } => None,
        }
    }

    fn bytes(&self) -> usize {
        let value_bytes = match &self.state {
            State::Stale { entry, .. } => {
                let entry = entry.read();
                entry.allocated_bytes().max(entry.key().len() + string::len(entry))
            }
            _ => 0,
        };
        RECORD_BYTES + self.key.len() + value_bytes
    }

    fn evictable_bytes(&self) -> usize {
        if self.lease.is_none() && matches!(self.state, State::Fresh { .. }) { 0 } else { self.bytes() }
    }
}

impl Keyspace {
    /// Removes about `limit` records that have expired, have migrated or exceed the table's limit. False if none is left.
    pub fn expire_leases(&mut self, now: MonoTime, limit: usize) -> bool {
        let Keyspace { leases, events, .. } = self;
        let has_swept = leases.sweep_migrated(events, limit);
        (0..limit).all(|_| leases.expire_one(events, now)) || has_swept
    }

    /// Evicts one stale copy, absent marker or lease. False if there is none.
    pub fn evict_from_lease_table(&mut self) -> bool {
        self.leases.evict(&mut self.events)
    }

    /// Drops the records of one database, or of all. The lazy-free thread frees them. The caller wakes waiting clients.
    pub fn clear_leases(&mut self, which: Option<DbIndex>) {
        for (_, records) in self.leases.dbs.extract_if(.., |&db, _| which.is_none_or(|only| only == db)) {
            let count = records.by_hash.len() as u64;
            self.garbage.push_other(records, count);
        }
    }
}

impl Db<'_> {
    /// Invalidates the lease, stale copy and absent marker of a key. Call it for a deletion of a missing key, and for a
    /// conditional write that skips the key. A change of an existing key invalidates them automatically.
    #[inline]
    pub fn invalidate_missing(&mut self, key: &[u8]) {
        if self.keyspace.leases.is_active() {
            let hash = self.keyspace.hash_of(self.index, key);
            self.keyspace.leases.invalidate(&mut self.keyspace.events, self.index, hash);
        }
    }

    /// Examines up to `limit` records, starting at the hash `from`, and drops those of this `kind` whose key starts
    /// with `prefix`. Returns the hash of the next record, if any.
    pub fn drop_records(&mut self, prefix: &[u8], kind: RecordKind, from: u64, limit: usize) -> Option<u64> {
        let Keyspace { leases, events, .. } = &mut *self.keyspace;
        let mut records = leases.dbs.get(&self.index)?.by_hash.range(from..);
        let matching = records.by_ref().take(limit).filter(|(_, record)| {
            (kind == RecordKind::Any || matches!(record.state, State::Stale { .. })) && record.key.starts_with(prefix)
        });
        let hashes: Vec<u64> = matching.map(|(&hash, _)| hash).collect();
        let next = records.next().map(|(&hash, _)| hash);
        for hash in hashes {
            leases.invalidate(events, self.index, hash);
        }
        next
    }

    /// The stale value or absent marker of a key whose lookup has just missed.
    pub fn fallback(&self, key: &[u8], now: MonoTime) -> Option<Fallback<'_>> {
        match &self.record(key)?.state {
            // The key has expired but still has its entry, because an expired key is hidden instead of deleted while
            // writes are paused.
            State::Fresh { until, .. } if now < *until => self.keyspace.inspect(self.index, key).map(Fallback::Stale),
            State::Stale { entry, until } if now < *until => Some(Fallback::Stale(entry.read())),
            State::Absent { until } if now < *until => Some(Fallback::Absent),
            _ => None,
        }
    }

    /// Does the key have a valid lease?
    pub fn is_leased(&self, key: &[u8], now: MonoTime) -> bool {
        self.lease(key, now).is_some()
    }

    /// The id of the client that got the key's valid lease.
    pub fn lease_holder(&self, key: &[u8], now: MonoTime) -> Option<u64> {
        self.lease(key, now).map(|lease| lease.holder)
    }

    /// Is this the token of the key's valid lease?
    pub fn is_valid_token(&self, key: &[u8], token: &[u8], now: MonoTime) -> bool {
        self.lease(key, now).is_some_and(|lease| self.keyspace.leases.token(lease).as_bytes() == token)
    }

    /// Grants a lease on a key that has no valid one, to the client with the ID `holder`. Returns the token.
    pub fn grant_lease(&mut self, holder: u64, key: &[u8], until: MonoTime) -> String {
        let lease = Lease { serial: self.keyspace.leases.next_serial(), until, holder };
        let mut replaced = None;
        self.upsert(key, |record| replaced = record.lease.replace(lease));
        let leases = &mut self.keyspace.leases;
        leases.stats.granted += 1;
        leases.stats.expired += u64::from(replaced.is_some());
        leases.token(lease)
    }

    /// Revokes the lease of a key and wakes its waiters. A stale copy remains.
    pub fn release_lease(&mut self, key: &[u8]) {
        let hash = self.keyspace.hash_of(self.index, key);
        self.keyspace.leases.end_lease(&mut self.keyspace.events, self.index, hash);
    }

    /// The stale period of an existing key, in milliseconds.
    pub fn stale_period_ms(&self, key: &[u8]) -> Option<u64> {
        match self.record(key)?.state {
            State::Fresh { stale_ms, .. } => Some(stale_ms),
            _ => None,
        }
    }

    /// Gives the string that was just stored a stale period, which ends at `until` if the key expires.
    pub fn set_stale_period(&mut self, key: &[u8], stale_ms: u64, until: MonoTime) {
        self.upsert(key, |record| record.state = State::Fresh { stale_ms, until });
    }

    /// Keeps the string of a key that was just deleted as its stale copy.
    pub fn set_stale_copy(&mut self, key: &[u8], entry: OwnedEntry, until: MonoTime) {
        self.upsert(key, |record| record.state = State::Stale { entry, until });
    }

    /// Drops the record of a missing key, and returns its stale copy with the deadline.
    pub fn take_stale_copy(&mut self, key: &[u8]) -> Option<(OwnedEntry, MonoTime)> {
        let mut state = State::Missing;
        if self.record(key).is_some() {
            let hash = self.keyspace.hash_of(self.index, key);
            self.keyspace.leases.update(self.index, hash, |record| std::mem::swap(&mut record.state, &mut state));
        }
        self.invalidate_missing(key);
        super::cache_stats::note_absent_deletion(self, key);
        match state {
            State::Stale { entry, until } => Some((entry, until)),
            _ => None,
        }
    }

    /// Marks a missing key as absent from the origin.
    pub fn set_absent(&mut self, key: &[u8], until: MonoTime) {
        self.upsert(key, |record| record.state = State::Absent { until });
    }

    fn record(&self, key: &[u8]) -> Option<&Record> {
        self.keyspace.leases.record(self.index, self.keyspace.hash_of(self.index, key), key)
    }

    fn lease(&self, key: &[u8], now: MonoTime) -> Option<Lease> {
        self.record(key)?.lease.filter(|lease| now < lease.until)
    }

    fn upsert(&mut self, key: &[u8], change: impl FnOnce(&mut Record)) {
        let hash = self.keyspace.hash_of(self.index, key);
        self.keyspace.leases.upsert(&mut self.keyspace.events, self.index, hash, key, change);
    }
}
