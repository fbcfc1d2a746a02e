//! Eviction: chooses a key to delete when memory is short, by Redis's policies and sampling.
//!
//! For the LRU, LFU and TTL policies a few keys are sampled and the best candidates kept in a pool between rounds. The
//! exact order of TTLs would evict every short-lived lock as soon as it is taken.
//!
//! A *blessed* key (BLESS SET key NO-EVICT) is never evicted. A *spared* key has just been written, and is evicted only
//! if no other key can be.

use super::spared::Spared;
use super::{DbIndex, DbState, Keyspace, KeyspacePolicy, KnownKey, lru};
use crate::base::{Rng, UnixMillis};
use crate::config::MaxmemoryPolicy;
use crate::storage::{EntryRef, Table};

const POOL_SIZE: usize = 32;
/// The number of evictions that one batch of samples serves. The sampled keys are adjacent in the table and may share a
/// hash tag, so the pool must hold the candidates of several batches.
pub(super) const VICTIMS_PER_BATCH: usize = 4;
/// If fewer than one key in this many has an expiry, sampling through the expiry index is cheaper.
const RARITY_MAX: usize = 16;
/// The number of batches that are sampled if nearly all keys are blessed. It bounds the time of an eviction.
const BLESSED_BATCHES_MAX: usize = 128;
/// The number of keys and buckets that one step of the search among blessed keys visits.
const SEARCH_VISITS_MAX: usize = 16 * 1024;

/// The bits of an LFU score that are random in a sample. Most keys have the same counter, and without them the first
/// keys of each batch would be the victims, which favors the sparse parts of a table.
const LFU_TIE_BITS: u64 = 0xff;

/// 2^64 divided by the golden ratio. Positions that advance by this step cover a table evenly in any number of steps.
const POSITION_STEP: u64 = 0x9e37_79b9_7f4a_7c15;

/// How the victim is chosen.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VictimOrder {
    /// Least recently used (or modified) first.
    Lru,
    /// Least frequently used first.
    Lfu,
    /// Soonest to expire first.
    Ttl,
    /// A random key.
    Random,
    /// The S3-FIFO order (see `s3fifo`).
    Queues,
    /// The fewest expected hits for its memory first (see `adaptive`).
    Adaptive,
}

/// An eviction policy other than `noeviction`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EvictionPolicy {
    /// The order in which keys are evicted.
    pub order: VictimOrder,
    /// Whether only keys with an expiry may be evicted.
    pub volatile_only: bool,
    /// The number of keys sampled per eviction (`maxmemory-samples`).
    pub samples: usize,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Candidate {
    /// A greater score is evicted sooner.
    pub(crate) score: u64,
    pub(crate) db: DbIndex,
    /// The hash of the candidate's key, used to look its entry up again.
    pub(crate) hash: u64,
}

/// The best eviction candidates so far, sorted so that the best is last.
#[derive(Debug, Default)]
pub(crate) struct Pool {
    pub(super) candidates: Vec<Candidate>,
    /// The number of keys that may still be evicted before the next batch of samples is taken.
    pub(super) victims_left: usize,
    /// The next two sampling positions of each database, chosen in advance so that they can be prefetched.
    sample_positions: Vec<[u64; 2]>,
    /// The last sampling position, as a fraction of 2^64.
    fraction: u64,
    pub(super) spared: Spared,
    /// The cursor of the search among blessed keys, for each database.
    search_cursors: Vec<u64>,
    /// Whether the last eviction stopped that search before it had found a victim.
    is_search_unfinished: bool,
    /// The victim's key, in a reused buffer.
    key: Vec<u8>,
}

impl Pool {
    /// Returns the next table position to sample in a non-empty database.
    pub(super) fn next_sample_position(&mut self, db: usize, table: &Table, rng: &mut Rng) -> u64 {
        while self.sample_positions.len() <= db {
            self.sample_positions.push([rng.next_u64(), rng.next_u64()]);
        }
        let [current, next] = self.sample_positions[db];
        let after_next = self.next_place(table);
        self.sample_positions[db] = [next, after_next];
        table.prefetch_place(next);
        current
    }

    /// Returns a position to sample in a non-empty table. Random positions would sometimes miss a part of the table for
    /// so long that the pool runs out of its keys.
    pub(super) fn next_place(&mut self, table: &Table) -> u64 {
        self.fraction = self.fraction.wrapping_add(POSITION_STEP);
        table.place_at(self.fraction)
    }

    /// Scans a part of a table for an evictable key that is not spared, because samples miss it if nearly all keys are
    /// blessed. Each call continues the previous scan, so every such key is found eventually. Stores the key with
    /// `hold_key`, and returns whether one was found.
    fn hold_victim_among_blessed(&mut self, db: usize, table: &Table, volatile_only: bool) -> bool {
        if self.search_cursors.len() <= db {
            self.search_cursors.resize(db + 1, 0);
        }
        let mut visits = 0;
        let mut has_wrapped = false;
        while visits < SEARCH_VISITS_MAX {
            let mut is_found = false;
            let next = table.scan(self.search_cursors[db], |entry| {
                visits += 1;
                if is_evictable(entry, volatile_only) && !self.spared.contains(|| table.hash(entry.key())) {
                    self.hold_key(entry.key());
                    is_found = true;
                }
            });
            if is_found {
                return true;
            }
            visits += 1;
            self.search_cursors[db] = next;
            let has_seen_all = next == 0 && has_wrapped;
            if has_seen_all {
                return false;
            }
            has_wrapped |= next == 0;
        }
        self.is_search_unfinished = true;
        false
    }

    /// Stores the victim's key.
    pub(super) fn hold_key(&mut self, key: &[u8]) {
        self.key.clear();
        self.key.extend_from_slice(key);
    }

    pub(super) fn held_key(&self) -> &[u8] {
        &self.key
    }
}

/// Inserts a key into the sorted candidates (best last), unless it is already among them. If the pool is full, the key
/// replaces the worst candidate, but only if it scores higher.
pub(super) fn offer(candidates: &mut Vec<Candidate>, score: u64, db: DbIndex, hash: impl FnOnce() -> u64) {
    let is_full = candidates.len() == POOL_SIZE;
    if is_full && score <= candidates[0].score {
        return;
    }
    let hash = hash();
    if candidates.iter().any(|candidate| candidate.hash == hash && candidate.db == db) {
        return;
    }
    let at = candidates.partition_point(|candidate| candidate.score < score);
    if is_full {
        debug_assert!(at > 0, "the key scores higher than the worst candidate");
        // Drop the worst candidate, at index 0, by shifting the other lower-scoring ones down.
        candidates.copy_within(1..at, 0);
        candidates[at - 1] = Candidate { score, db, hash };
    } else {
        candidates.insert(at, Candidate { score, db, hash });
    }
}

impl EvictionPolicy {
    /// The policy that `maxmemory-policy` names; None for `noeviction`.
    #[inline]
    pub fn of(policy: MaxmemoryPolicy, samples: usize) -> Option<EvictionPolicy> {
        use VictimOrder::{Adaptive, Lfu, Lru, Queues, Random, Ttl};
        let (order, volatile_only) = match policy {
            MaxmemoryPolicy::NoEviction => return None,
            // LRM (least recently modified) differs from LRU only in that reads do not update a key's time.
            MaxmemoryPolicy::AllkeysLru | MaxmemoryPolicy::AllkeysLrm => (Lru, false),
            MaxmemoryPolicy::AllkeysLfu => (Lfu, false),
            MaxmemoryPolicy::AllkeysRandom => (Random, false),
            MaxmemoryPolicy::AllkeysS3fifo => (Queues, false),
            MaxmemoryPolicy::AllkeysAdaptive => (Adaptive, false),
            MaxmemoryPolicy::VolatileLru | MaxmemoryPolicy::VolatileLrm => (Lru, true),
            MaxmemoryPolicy::VolatileLfu => (Lfu, true),
            MaxmemoryPolicy::VolatileRandom => (Random, true),
            MaxmemoryPolicy::VolatileTtl => (Ttl, true),
        };
        Some(EvictionPolicy { order, volatile_only, samples })
    }

    /// The eviction score of an entry. A greater score is evicted sooner.
    fn score(self, entry: EntryRef<'_>, keyspace_policy: &KeyspacePolicy, now: UnixMillis) -> u64 {
        match self.order {
            // Idle times are whole seconds. Among keys of the same second, those with short values, such as locks, are
            // evicted last, because they free the least memory.
            VictimOrder::Lru => lru::idle_ms(entry.lru(), now) + u64::from(!entry.has_short_value()),
            VictimOrder::Lfu => {
                let frequency = u64::from(lru::lfu_counter(entry.lru(), keyspace_policy, now));
                // A lower frequency gives a higher score. It is stored above the eight tie bits.
                // All tie bits are set, so that a key that is scored again never falls below its randomized sample
                // score unless its frequency has risen.
                ((255 - frequency) << 8) | LFU_TIE_BITS
            }
            // An earlier expiry is further from the maximum time, so it scores higher.
            VictimOrder::Ttl => entry.expire_at().map_or(0, |at| i64::MAX.abs_diff(at)),
            // These policies choose their victims without this score.
            VictimOrder::Random | VictimOrder::Queues | VictimOrder::Adaptive => 0,
        }
    }

    fn is_evictable(self, entry: EntryRef<'_>) -> bool {
        is_evictable(entry, self.volatile_only)
    }
}

#[inline]
fn is_evictable(entry: EntryRef<'_>, volatile_only: bool) -> bool {
    if volatile_only && entry.expire_at().is_none() {
        return false;
    }
    !entry.is_blessed()
}

impl Keyspace {
    /// Evicts one key by this policy; false if there is none to evict.
    pub fn evict_one(&mut self, policy: EvictionPolicy) -> bool {
        self.evict_pool.is_search_unfinished = false;
        let mut is_evicted = self.evict_unspared(policy);
        if !is_evicted {
            // The spared keys are the last resort.
            let had_spared_keys = self.evict_pool.spared.clear();
            if had_spared_keys {
                is_evicted = self.evict_unspared(policy);
            }
        }
        // An eviction changes a key too, but must not count as a write whose key is to be spared.
        self.evict_pool.spared.skip_changes();
        is_evicted
    }

    /// Whether `policy` could evict a key if it were not blessed.
    pub fn has_blessed_candidates(&self, policy: EvictionPolicy) -> bool {
        let mut dbs = self.occupied.0.iter().filter(|index| !self.exempt.contains(index));
        dbs.any(|index| self.dbs[usize::from(index.0)].blessed(policy.volatile_only) > 0)
    }

    /// After `evict_one` has failed: is there an evictable key, which a later call will find?
    pub fn is_searching_for_victim(&self) -> bool {
        self.evict_pool.is_search_unfinished
    }

    /// Until `end_sparing`, the keys that the last writing request changed are evicted only if no others can be.
    pub fn spare_last_writes(&mut self) {
        self.evict_pool.spared.add_last_request();
    }

    /// Makes the spared keys ordinary candidates again.
    #[inline]
    pub fn end_sparing(&mut self) {
        self.evict_pool.spared.clear();
    }

    /// Evicts one key that is not spared. Returns false if none was found.
    fn evict_unspared(&mut self, policy: EvictionPolicy) -> bool {
        match policy.order {
            VictimOrder::Random => return self.evict_random(policy.volatile_only),
            VictimOrder::Queues => return self.evict_from_queues(policy.samples),
            VictimOrder::Adaptive => return self.evict_adaptively(policy.samples),
            VictimOrder::Lru | VictimOrder::Lfu | VictimOrder::Ttl => {}
        }
        // Retry, because a pool full of already deleted keys rejects new candidates. Such a pool is empty by the next
        // attempt.
        for _ in 0..3 {
            if self.evict_pool.victims_left == 0 || self.evict_pool.candidates.is_empty() {
                let has_evictable_keys = self.fill_pool(policy);
                if !has_evictable_keys {
                    return false;
                }
                self.evict_pool.victims_left = VICTIMS_PER_BATCH;
            }
            self.evict_pool.victims_left -= 1;
            let is_evicted = self.evict_best(policy);
            if is_evicted {
                return true;
            }
        }
        // Sampling has missed the few eligible keys, so evict a random one.
        self.evict_random(policy.volatile_only)
    }

    /// Evicts the best candidate in the pool. Returns false if none of the candidates can still be evicted.
    fn evict_best(&mut self, policy: EvictionPolicy) -> bool {
        while let Some(best) = self.evict_pool.candidates.pop() {
            let found = self.dbs[usize::from(best.db.0)].table().get_by_hash(best.hash);
            let is_spared = self.evict_pool.spared.contains(|| best.hash);
            let Some(entry) = found else { continue };
            if !policy.is_evictable(entry) || is_spared {
                continue;
            }
            let score = policy.score(entry, &self.policy, self.now);
            if score < best.score {
                // The key was accessed since it was sampled. Reinsert it with its current score, which may still be the
                // best.
                offer(&mut self.evict_pool.candidates, score, best.db, || best.hash);
                continue;
            }
            if let Some(next) = self.evict_pool.candidates.last() {
                self.prefetch_bucket_of_hash(next.db, next.hash);
            }
            self.evict_pool.hold_key(entry.key());
            // `known` caches the hash of the current request's key. It holds the victim's hash during the deletion, so
            // that the victim's key is not hashed again.
            let request_key = std::mem::replace(&mut self.known, KnownKey::new(&self.evict_pool.key, best.hash));
            let is_evicted = self.evict_chosen(best.db);
            self.known = request_key;
            return is_evicted;
        }
        false
    }

    /// Samples every database into the pool; false if none holds an evictable key.
    fn fill_pool(&mut self, policy: EvictionPolicy) -> bool {
        let mut has_evictable_keys = false;
        let now = self.now;
        let keyspace_policy = self.policy;
        for (index, db) in self.occupied.evictable(&self.dbs, &self.exempt) {
            let evictable_count = db.evictable(policy.volatile_only);
            if evictable_count == 0 {
                continue;
            }
            has_evictable_keys = true;
            let pool = &mut self.evict_pool;
            let wanted = policy.samples * VICTIMS_PER_BATCH;
            let mut seen = 0;
            // The size of a batch varies around `wanted`, so accept two thirds of it as enough.
            let enough = (wanted * 2 / 3).min(evictable_count);
            for _ in 0..table_attempts(db, policy.volatile_only) {
                db.table().sample_batch(pool.next_place(db.table()), wanted, |neighbour_hash, entry| {
                    if policy.is_evictable(entry) {
                        seen += 1;
                        // In a cluster, a hash begins with the key's slot. `neighbour_hash` is a table position in the
                        // same slot, so the slot need not be computed from the key.
                        let hash = || self.hasher.hash_near(neighbour_hash, entry.key());
                        let tie = if policy.order == VictimOrder::Lfu { self.rng.next_u64() & LFU_TIE_BITS } else { 0 };
                        let score = policy.score(entry, &keyspace_policy, now) ^ tie;
                        offer(&mut pool.candidates, score, DbIndex(index as u16), hash);
                    }
                });
                if seen >= enough {
                    break;
                }
            }
            // If the table yields too few keys with an expiry, the expiry index supplies the rest.
            if seen < enough && policy.volatile_only {
                for entry in sample_expiring(db, &mut self.rng, wanted - seen) {
                    let hash = || db.table().hash(entry.key());
                    let score = policy.score(entry, &keyspace_policy, now);
                    offer(&mut pool.candidates, score, DbIndex(index as u16), hash);
                }
            }
        }
        has_evictable_keys
    }

    /// Evicts a random key that is not spared. The databases are tried in order, starting at a random one. Returns
    /// false if no key was found.
    pub(super) fn evict_random(&mut self, volatile_only: bool) -> bool {
        // `occupied` lists the databases that may have keys.
        let count = self.occupied.0.len();
        let start = self.rng.below(count as u64) as usize;
        for step in 0..count {
            let index = self.occupied.0[(start + step) % count];
            let db = &self.dbs[usize::from(index.0)];
            if db.evictable(volatile_only) == 0 || self.exempt.contains(&index) {
                continue;
            }
            if let Some(entry) = random_victim(db, &self.evict_pool.spared, &mut self.rng, volatile_only) {
                self.evict_pool.hold_key(entry.key());
                return self.evict_chosen(index);
            }
            if db.blessed(volatile_only) > 0 {
                let is_found =
                    self.evict_pool.hold_victim_among_blessed(usize::from(index.0), db.table(), volatile_only);
                if is_found {
                    return self.evict_chosen(index);
                }
            }
        }
        false
    }

    /// Evicts the victim whose key `Pool::hold_key` stored. Returns false if that key does not exist.
    pub(super) fn evict_chosen(&mut self, db: DbIndex) -> bool {
        /// A larger buffer is not reused, or evicting a long key would not free the memory of its name.
        const KEPT_BYTES_MAX: usize = 1024;
        let key = std::mem::take(&mut self.evict_pool.key);
        let is_gone = self.db(db).evict(&key);
        if key.capacity() <= KEPT_BYTES_MAX {
            self.evict_pool.key = key;
        }
        is_gone
    }

    /// Sets the databases whose keys are never evicted, and clears the eviction pool.
    pub fn exempt_from_eviction(&mut self, dbs: impl Iterator<Item = DbIndex>) {
        self.exempt = dbs.collect();
        if let Some(adaptive) = &mut self.adaptive {
            adaptive.exempt.clone_from(&self.exempt);
        }
        self.reset_eviction_pool();
    }

    /// Clears the eviction pool after a policy change, because scores of different policies are not comparable.
    pub(crate) fn reset_eviction_pool(&mut self) {
        self.evict_pool.candidates.clear();
        self.queues.forget_candidates();
    }
}

/// Draws a random evictable entry that is not spared: from the table or, if that fails, from the expiry index.
fn random_victim<'d>(db: &'d DbState, spared: &Spared, rng: &mut Rng, volatile_only: bool) -> Option<EntryRef<'d>> {
    let is_spared = |entry: EntryRef<'_>| spared.contains(|| db.table().hash(entry.key()));
    for _ in 0..table_attempts(db, volatile_only) {
        let Some(entry) = db.table().random(rng) else { break };
        if is_evictable(entry, volatile_only) && !is_spared(entry) {
            return Some(entry);
        }
    }
    sample_expiring(db, rng, 1).find(|&entry| !is_spared(entry))
}

/// The number of attempts to sample a table that has evictable keys. Zero if those are so rare that sampling the expiry
/// index is cheaper.
fn table_attempts(db: &DbState, volatile_only: bool) -> usize {
    // One key in `rarity` is evictable.
    let rarity = db.table().len() / db.evictable(volatile_only);
    if rarity <= RARITY_MAX {
        // This many single samples find 32 evictable keys on average, so they almost never find none.
        32 * rarity
    } else if db.blessed(volatile_only) > 0 {
        // The expiry index may yield only blessed keys, and it lacks keys without a TTL, so the table is searched too.
        BLESSED_BATCHES_MAX
    } else {
        0
    }
}

/// Up to `count` random entries that expire and are not blessed.
fn sample_expiring<'d>(db: &'d DbState, rng: &mut Rng, count: usize) -> impl Iterator<Item = EntryRef<'d>> + use<'d> {
    let mut entries = Vec::new();
    db.table().sample_expiring(rng, count, |entry| {
        if !entry.is_blessed() {
            entries.push(entry);
        }
    });
    // The table visits whole segments, so it may yield too many entries. A partial shuffle keeps `count` random ones,
    // because more samples would make eviction follow the exact order of TTLs.
    let count = count.min(entries.len());
    for index in 0..count {
        let other = index + rng.below((entries.len() - index) as u64) as usize;
        entries.swap(index, other);
    }
    entries.into_iter().take(count)
}

#[cfg(test)]
mod tests {
    use super::super::KeepTtl;
    use super::*;
    use crate::base::{KeyOrder, UnixMillis};
    use crate::storage::{Encoding, NewValue, Type};

    fn filled(policy: EvictionPolicy) -> Keyspace {
        let mut keyspace = Keyspace::new(1, 4, KeyOrder::ByHash);
        for n in 0..2000i64 {
            keyspace.now = UnixMillis(n * 1000 + 1);
            let ttl = if n % 2 == 0 { KeepTtl::At(10_000_000 + n * 1000) } else { KeepTtl::Clear };
            keyspace.db(DbIndex(0)).set_value(format!("{n}").as_bytes(), Type::String, NewValue::Int(n), ttl);
        }
        for _ in 0..800 {
            assert!(keyspace.evict_one(policy));
        }
        keyspace
    }

    fn survivors(keyspace: &mut Keyspace, range: std::ops::Range<usize>) -> usize {
        range.filter(|n| keyspace.db(DbIndex(0)).exists(format!("{n}").as_bytes())).count()
    }

    #[test]
    fn old_keys_are_evicted_before_recent_ones() {
        let policy = EvictionPolicy { order: VictimOrder::Lru, volatile_only: false, samples: 10 };
        let mut keyspace = filled(policy);
        assert!(survivors(&mut keyspace, 0..500) < 60);
        assert!(survivors(&mut keyspace, 1500..2000) > 490);
    }

    #[test]
    fn recent_keys_under_one_hash_tag_survive() {
        let mut keyspace = Keyspace::new(1, 4, KeyOrder::BySlot);
        for n in 0..20_000i64 {
            keyspace.now = UnixMillis(n * 1000);
            let key = if n < 12_000 { format!("{n}") } else { format!("{{recent}}{n}") };
            keyspace.db(DbIndex(0)).set_value(key.as_bytes(), Type::String, NewValue::Int(n), KeepTtl::Clear);
        }
        let policy = EvictionPolicy { order: VictimOrder::Lru, volatile_only: false, samples: 5 };
        assert!((0..4000).all(|_| keyspace.evict_one(policy)));
        assert!(survivors(&mut keyspace, 0..12_000) < 8040);
    }

    #[test]
    fn locks_in_use_survive_like_under_redis_sampling() {
        use VictimOrder::{Lru, Random, Ttl};
        for (order, persistent, volatile, kept_min) in
            [(Lru, 100_000, 150, 50), (Random, 100_000, 150, 30), (Ttl, 0, 10_000, 44)]
        {
            let mut keyspace = Keyspace::new(1, 4, KeyOrder::ByHash);
            for n in (0..50 + volatile + persistent).rev() {
                keyspace.now = UnixMillis(if n < 50 { 60_000 } else { 1 });
                let ttl = if n < 50 + volatile { KeepTtl::At(90_000 + n * 1000) } else { KeepTtl::Clear };
                keyspace.db(DbIndex(0)).set_value(format!("{n}").as_bytes(), Type::String, NewValue::Int(n), ttl);
            }
            assert!((0..50).all(|_| keyspace.evict_one(EvictionPolicy { order, volatile_only: true, samples: 5 })));
            assert!(survivors(&mut keyspace, 0..50) >= kept_min, "{order:?}");
        }
    }

    #[test]
    fn short_values_outlast_only_long_values_of_the_same_second() {
        for (long_written_at, short_kept) in [(1999, 50..51), (2000, 0..10)] {
            let mut keyspace = Keyspace::new(1, 4, KeyOrder::ByHash);
            for n in 0..250 {
                keyspace.now = UnixMillis(if n < 50 { 1000 } else { long_written_at });
                let value = if n < 50 { NewValue::Int(n) } else { NewValue::Bytes(Encoding::Inline, &[0; 1000]) };
                keyspace.db(DbIndex(0)).set_value(format!("{n}").as_bytes(), Type::String, value, KeepTtl::Clear);
            }
            let policy = EvictionPolicy { order: VictimOrder::Lru, volatile_only: false, samples: 5 };
            assert!((0..100).all(|_| keyspace.evict_one(policy)));
            assert!(short_kept.contains(&survivors(&mut keyspace, 0..50)), "{long_written_at}");
        }
    }

    #[test]
    fn old_keys_are_evicted_first_after_a_scan_has_deleted_a_part_of_the_table() {
        use VictimOrder::{Lfu, Lru};
        // Under LFU all keys are equal, so the new ones lose their share of three quarters.
        for (order, victims, lost_max) in
            [(KeyOrder::ByHash, Lru, 100), (KeyOrder::BySlot, Lru, 100), (KeyOrder::ByHash, Lfu, 1600)]
        {
            let mut keyspace = Keyspace::new(1, 4, order);
            let set = |keyspace: &mut Keyspace, n: i64| {
                keyspace.now = UnixMillis(if victims == Lru { n * 100 } else { 0 });
                keyspace.db(DbIndex(0)).set_value(
                    format!("{n}").as_bytes(),
                    Type::String,
                    NewValue::Int(n),
                    KeepTtl::Clear,
                );
            };
            for n in 0..40_000 {
                set(&mut keyspace, n);
            }
            let mut scanned = Vec::new();
            keyspace.dbs[0].table().for_each(|entry| scanned.push(entry.key().to_vec()));
            for key in &scanned[..30_000] {
                assert!(keyspace.db(DbIndex(0)).delete(key));
            }
            for n in 40_000..70_000 {
                set(&mut keyspace, n);
            }
            let policy = EvictionPolicy { order: victims, volatile_only: false, samples: 5 };
            assert!((0..2000).all(|_| keyspace.evict_one(policy)));
            let lost = 30_000 - survivors(&mut keyspace, 40_000..70_000);
            assert!(lost < lost_max, "{order:?}, {victims:?}: {lost}");
        }
    }

    #[test]
    fn the_keys_of_the_last_write_are_evicted_last_while_they_are_spared() {
        for order in [VictimOrder::Lfu, VictimOrder::Lru, VictimOrder::Random] {
            let policy = EvictionPolicy { order, volatile_only: false, samples: 5 };
            let mut keyspace = Keyspace::new(1, 4, KeyOrder::ByHash);
            for n in (0..200).rev() {
                keyspace.db(DbIndex(0)).set_value(
                    format!("{n}").as_bytes(),
                    Type::String,
                    NewValue::Int(n),
                    KeepTtl::Clear,
                );
                if n != 1 {
                    keyspace.forget_key();
                }
            }
            keyspace.spare_last_writes();
            assert!((0..197).all(|_| keyspace.evict_one(policy)));
            assert_eq!(survivors(&mut keyspace, 0..2), 2, "{order:?}");
            assert!((0..3).all(|_| keyspace.evict_one(policy)));
        }
    }

    #[test]
    fn volatile_policies_evict_only_keys_with_an_expiry() {
        for order in [VictimOrder::Ttl, VictimOrder::Lru, VictimOrder::Lfu, VictimOrder::Random] {
            let policy = EvictionPolicy { order, volatile_only: true, samples: 5 };
            let mut keyspace = filled(policy);
            let mut more = 0;
            while keyspace.evict_one(policy) {
                more += 1;
            }
            assert_eq!((more, keyspace.total_keys()), (200, 1000), "{order:?}");
        }
    }
}
