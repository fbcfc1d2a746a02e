//! The statistics of CACHE.STATS: traffic and memory by key prefix, the causes of misses, and the input of the sizing
//! advice. `docs/internals/cache-stats.md` explains the samples.
//!
//! The statistics only observe: they have their own random generator, and all their allocations are working memory.
//! Deliberately absent: permissions and the reply format. `Db` calls the `note_*` functions.

mod census;
mod countdown;
mod groups;
mod prefixes;
mod removals;
pub mod report;
mod uses;

use super::db::is_due;
use super::evict::EvictionPolicy;
use super::sizing::Setup;
use super::{AccessPolicy, Db, DbIndex, Keyspace, KeyspaceStats, OnDue, footprint, lru};
use crate::base::{Account, Charge, Ledger, Rng, UnixMillis};
use crate::storage::EntryRef;
use countdown::{Countdown, Target};
use prefixes::Prefixes;
pub(super) use removals::Cause;
use removals::Removals;
pub use report::{Curve, Figure, Figures, Report};
use uses::Uses;

/// A report covers the current period and the previous one. Periods follow the wall clock, so that all nodes of a
/// cluster report the same time.
const PERIOD_SECONDS: i64 = 120;

pub(super) struct CacheStats {
    is_enabled: bool,
    /// Whether the running command only measures a key.
    is_inspecting: bool,
    /// One sampling countdown for each kind of `Event`.
    countdowns: [Countdown; 5],
    prefixes: Prefixes,
    removals: Removals,
    uses: Uses,
    /// The database and hash of the sampled key that the running command is changing. The key's size is known only
    /// after the command.
    changing: Option<(DbIndex, u64)>,
    /// The prefix row and event count that `count` returned for the key in `changing`, if its insertion was sampled.
    insertion: Option<(usize, u32)>,
    /// A random salt for each database, mixed into its key IDs. A flush replaces the salt, which invalidates the
    /// records of the database's keys.
    salts: Vec<u64>,
    /// The Unix time of the last `advance`, and the Unix time at which counting started.
    second: i64,
    since_second: i64,
    rng: Rng,
    charge: Charge,
}

/// The memory limit that the sizing advice refers to.
pub struct Limit {
    /// The eviction policy; None if eviction is disabled.
    pub eviction: Option<EvictionPolicy>,
    pub limit_bytes: usize,
    /// The part of the memory limit that a server without keys uses.
    pub fixed_bytes: usize,
}

#[derive(Clone, Copy)]
enum Event {
    Hit,
    Miss,
    /// A miss on a key that is in the `Removals` sample, so the cause of the miss can be determined.
    ExplainedMiss,
    Insertion,
    Eviction,
}

/// Identifies a key in the hash-based samples. The high half decides whether a sample includes the key. It is taken
/// from the low half of the key's table hash, because the high half of that hash starts with the slot. The low half
/// distinguishes keys and databases.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct KeyId(u64);

/// Applies `cache-stats` and the sorted `cache-stats-prefixes`. A change of either resets the counters.
pub fn configure(keyspace: &mut Keyspace, is_enabled: bool, prefixes: &[&[u8]]) {
    let stats = &mut keyspace.cache_stats;
    if is_enabled != stats.is_enabled {
        stats.removals = if is_enabled { Removals::new() } else { Removals::default() };
        stats.uses = Uses::default();
    } else if stats.prefixes.configured().eq(prefixes.iter().copied()) {
        return;
    }
    stats.is_enabled = is_enabled;
    stats.prefixes = Prefixes::new(prefixes);
    reset(keyspace);
}

/// Updates the statistics for the current time, number of keys and eviction settings. Called periodically, and after
/// `configure`.
///
/// Only this function and `configure` free the statistics' memory. If that happened during a command, eviction would
/// mistake the freed bytes for space available to data.
pub fn cron(keyspace: &mut Keyspace, Limit { eviction, limit_bytes, fixed_bytes }: Limit) {
    if !keyspace.cache_stats.is_enabled {
        return;
    }
    let key_count = keyspace.total_keys();
    let stats = &mut keyspace.cache_stats;
    stats.advance(keyspace.now);
    stats.removals.cron(key_count);
    let setup = Setup { eviction, access: keyspace.policy, limit_bytes, fixed_bytes, keys: key_count };
    stats.uses.configure(setup, &keyspace.exempt);
    stats.update_charge();
}

/// Resets the counters (CONFIG RESETSTAT). The records of removed keys stay, since they explain later misses.
pub fn reset(keyspace: &mut Keyspace) {
    let stats = &mut keyspace.cache_stats;
    stats.countdowns = Default::default();
    stats.prefixes.reset();
    stats.insertion = None;
    stats.second = keyspace.now.seconds();
    stats.since_second = keyspace.now.seconds();
    stats.update_charge();
}

/// The figures of all prefixes. None if the statistics are off.
pub fn report(keyspace: &mut Keyspace) -> Option<Report> {
    let mut report = keyspace.cache_stats.report(keyspace.now)?;
    census::add_to(&mut report, keyspace);
    Some(report)
}

/// Like `report`, for metrics: only configured prefixes are listed by name. Also returns their counts since the last
/// reset, in the same order.
pub fn metrics(keyspace: &mut Keyspace) -> Option<(Report, Vec<Figures>)> {
    let mut report = keyspace.cache_stats.report(keyspace.now)?;
    if keyspace.cache_stats.prefixes.configured().next().is_some() {
        census::add_to(&mut report, keyspace);
    }
    let prefixes = &keyspace.cache_stats.prefixes;
    report.retain(|name| prefixes.configured().any(|configured| configured == name));
    Some((report, prefixes.lifetime_counts()))
}

/// While set, lookups count as neither hits nor misses in these statistics.
pub fn set_inspecting(keyspace: &mut Keyspace, is_inspecting: bool) {
    keyspace.cache_stats.is_inspecting = is_inspecting;
}

/// Records a request to delete a missing key. If the key had been evicted, later misses are attributed to this
/// deletion, since more memory would not have prevented them.
pub fn note_absent_deletion(db: &mut Db<'_>, key: &[u8]) {
    let hash = db.keyspace.hash_of(db.index, key);
    let stats = &mut db.keyspace.cache_stats;
    if stats.removals.records(hash) {
        stats.removals.invalidate(stats.id(db.index, hash));
    }
    if stats.uses.covers(hash) {
        stats.uses.remove(stats.id(db.index, hash), Cause::Deleted);
    }
}

impl CacheStats {
    pub(super) fn new(databases: usize, seed: u64, ledger: &Ledger) -> CacheStats {
        let mut rng = Rng::new(seed);
        CacheStats {
            is_enabled: false,
            is_inspecting: false,
            countdowns: Default::default(),
            prefixes: Prefixes::new(&[]),
            removals: Removals::default(),
            uses: Uses::default(),
            changing: None,
            insertion: None,
            salts: (0..databases).map(|_| rng.next_u64()).collect(),
            second: 0,
            since_second: 0,
            rng,
            charge: ledger.charge(Account::CacheStats, 0),
        }
    }

    #[inline(always)]
    pub(super) fn note_hit(&mut self, key: &[u8]) {
        if !self.is_inspecting && self.is_due(Event::Hit) {
            self.count_read(Event::Hit, key, Figure::Hits);
        }
    }

    #[inline(always)]
    pub(super) fn note_miss(&mut self, db: DbIndex, hash: u64, key: &[u8], now: UnixMillis) {
        if self.is_inspecting {
            return;
        }
        if self.is_due(Event::Miss) {
            self.count_read(Event::Miss, key, Figure::Misses);
        }
        if self.removals.covers(hash) && self.is_due(Event::ExplainedMiss) {
            self.count_cause(db, hash, key, now);
        }
    }

    /// Whether a read of this key is sampled, and so must be passed to `feed_read`.
    #[inline(always)]
    pub(super) fn wants_read(&self, db: DbIndex, hash: u64) -> bool {
        self.uses.wants_read(db, hash) && !self.is_inspecting
    }

    /// Records the insertion of a key. Keys from a file, a master or a slot import are ignored; for them, `on_due` is
    /// `OnDue::Ignore`.
    #[inline]
    pub(super) fn note_insertion(&mut self, db: DbIndex, hash: u64, key: &[u8], on_due: OnDue) {
        if on_due != OnDue::Ignore && self.is_due(Event::Insertion) {
            self.insertion = self.count(Event::Insertion, key, Figure::InsertedKeys, 1.0);
            self.changing = Some((db, hash));
        }
    }

    /// Remembers a key that is about to change, for `Keyspace::note_modified`.
    #[inline(always)]
    pub(super) fn note_change(&mut self, db: DbIndex, hash: u64) {
        if self.uses.covers(hash) {
            self.changing = Some((db, hash));
            self.insertion = None;
        }
    }

    /// Notes that compression has changed the size of a key.
    pub(super) fn note_resize(&mut self, db: DbIndex, hash: u64, entry: EntryRef<'_>) {
        if self.uses.covers(hash) {
            self.uses.resize(self.id(db, hash), entry);
        }
    }

    /// Records the removal of a key and its cause. Returns the Unix time of the key's last use, if it is known.
    #[inline]
    pub(super) fn note_removal(&mut self, db: DbIndex, hash: u64, cause: Cause) -> Option<i64> {
        if self.removals.records(hash) && self.removals.insert(self.id(db, hash), cause) {
            self.update_charge();
        }
        if self.uses.covers(hash) { self.uses.remove(self.id(db, hash), cause) } else { None }
    }

    /// Records the flush of one database. The sizing simulation restarts only if the database was large; otherwise the
    /// simulated caches eventually evict its keys.
    pub(super) fn note_flush(&mut self, db: DbIndex, key_count: usize, total_keys: usize) {
        self.salts[usize::from(db.0)] = self.rng.next_u64();
        if key_count > total_keys / 16 {
            self.uses.clear();
        }
    }

    /// Records a flush of all databases. Unlike deleting every key individually, a flush lets the sampling rate rise
    /// immediately.
    pub(super) fn note_flush_all(&mut self) {
        if self.is_enabled {
            self.removals.clear();
        }
        self.uses.clear();
    }

    pub(super) fn note_swap(&mut self, a: DbIndex, b: DbIndex) {
        self.salts.swap(usize::from(a.0), usize::from(b.0));
    }

    #[inline(always)]
    fn is_due(&mut self, event: Event) -> bool {
        self.countdowns[event as usize].step()
    }

    #[inline]
    fn id(&self, db: DbIndex, hash: u64) -> KeyId {
        let mixed = (hash ^ self.salts[usize::from(db.0)]).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        KeyId((hash << 32) | (mixed >> 32))
    }

    #[cold]
    pub(super) fn feed_read(
        &mut self,
        db: DbIndex,
        hash: u64,
        found: Option<EntryRef<'_>>,
        now: UnixMillis,
        all: &KeyspaceStats,
    ) {
        if self.uses.read(self.id(db, hash), db, found, now, all) {
            self.uses.skip_repeats(db, hash);
        } else {
            self.update_charge();
        }
    }

    #[cold]
    fn count_read(&mut self, event: Event, key: &[u8], figure: Figure) {
        let Some((row, _)) = self.count(event, key, figure, 1.0) else { return };
        self.prefixes.add(row, Figure::SampledReads, 1);
        if self.uses.start() {
            self.update_charge();
        }
    }

    #[cold]
    fn count_cause(&mut self, db: DbIndex, hash: u64, key: &[u8], now: UnixMillis) {
        let id = self.id(db, hash);
        let cause = self.removals.explain(id, now);
        if let Some((row, _)) = self.count(Event::ExplainedMiss, key, cause, self.removals.scale()) {
            self.prefixes.note_missed_key(row, id);
        }
    }

    /// Adds a sampled event and the unsampled events before it to a counter, each weighted by `scale`. Returns the row
    /// of the key's prefix, and the number of events.
    #[cold]
    fn count(&mut self, event: Event, key: &[u8], figure: Figure, scale: f64) -> Option<(usize, u32)> {
        if !self.is_enabled {
            return None;
        }
        let events = self.countdowns[event as usize].restart(&mut self.rng);
        let target = Target { row: self.row_of(key, events), figure, scale };
        self.countdowns[event as usize].target = Some(target);
        target.add(&mut self.prefixes, events);
        Some((target.row, events))
    }

    fn row_of(&mut self, key: &[u8], events: u32) -> usize {
        let bytes = self.prefixes.memory_bytes();
        let row = self.prefixes.row_of(key, events);
        if self.prefixes.memory_bytes() != bytes {
            self.update_charge();
        }
        row
    }

    /// Counts the events since the last samples, and begins a new second and period if they are due.
    fn advance(&mut self, now: UnixMillis) {
        for countdown in &mut self.countdowns {
            countdown.settle(&mut self.prefixes);
        }
        let last = self.second;
        let second = now.seconds();
        if second == last {
            return;
        }
        self.countdowns = Default::default();
        self.uses.forget_repeats();
        let period = second / PERIOD_SECONDS;
        for _ in 0..period.abs_diff(last / PERIOD_SECONDS).min(2) {
            self.prefixes.end_period();
        }
        self.second = second;
        self.since_second = self.since_second.max((period - 1) * PERIOD_SECONDS).min(second);
    }

    /// A report without the number of keys and their memory.
    fn report(&mut self, now: UnixMillis) -> Option<Report> {
        if !self.is_enabled {
            return None;
        }
        self.advance(now);
        let sizing = self.uses.curve();
        Some(Report { seconds: self.second.abs_diff(self.since_second).max(1), rows: self.prefixes.figures(), sizing })
    }

    fn update_charge(&mut self) {
        let tables = self.prefixes.memory_bytes() + self.removals.memory_bytes() + self.uses.memory_bytes();
        self.charge.set(tables + footprint::of_vec(&self.salts));
    }
}

impl Keyspace {
    /// Notes that the change of a key is complete.
    #[inline(always)]
    pub(super) fn note_modified(&mut self) {
        if self.cache_stats.changing.is_some() {
            self.feed_write();
        }
    }

    pub(super) fn note_eviction(&mut self, db: DbIndex, hash: u64, entry: EntryRef<'_>) {
        let has_access_times = self.policy.access == AccessPolicy::Lru && !self.is_renewing_access();
        let stats = &mut self.cache_stats;
        let used_at = stats.note_removal(db, hash, Cause::Evicted { expire_at: entry.expire_at() });
        if stats.is_due(Event::Eviction)
            && let Some((row, events)) = stats.count(Event::Eviction, entry.key(), Figure::EvictedKeys, 1.0)
            && has_access_times
        {
            stats.prefixes.note_idle_time(row, lru::idle_ms(entry.lru(), self.now), events);
        }
        if let Some(used_at) = used_at
            && !has_access_times
        {
            let row = stats.row_of(entry.key(), 0);
            stats.prefixes.note_idle_time(row, (self.now.seconds() - used_at).max(0) as u64 * 1000, 1);
        }
    }

    #[inline]
    pub(super) fn note_deletion(&mut self, db: DbIndex, hash: u64, entry: EntryRef<'_>) {
        // A master and an AOF also send expiry and eviction as DEL, so a DEL does not identify the cause.
        let cause = match self.policy.on_due {
            OnDue::Ignore if is_due(entry.expire_at(), self.now.0) => Cause::Expired,
            OnDue::Ignore => Cause::Unknown,
            OnDue::Delete | OnDue::Hide => Cause::Deleted,
        };
        self.cache_stats.note_removal(db, hash, cause);
    }

    /// Replaces the cause of removal that `note_deletion` recorded for `key` with `cause`.
    pub(super) fn correct_removal(&mut self, db: DbIndex, key: &[u8], cause: Cause) {
        self.cache_stats.note_removal(db, self.hash_of(db, key), cause);
    }

    #[cold]
    fn feed_write(&mut self) {
        let stats = &mut self.cache_stats;
        let insertion = stats.insertion.take();
        if let Some((db, hash)) = stats.changing.take()
            && let Some(entry) = self.dbs[usize::from(db.0)].table().get_by_hash(hash)
        {
            if let Some((row, events)) = insertion {
                stats.prefixes.note_inserted_size(row, footprint::estimate(entry), events);
            }
            if stats.uses.covers(hash) {
                stats.uses.write(stats.id(db, hash), db, entry, self.now);
                stats.update_charge();
            }
        }
    }
}
