//! `allkeys-s3fifo`: S3-FIFO eviction (Yang et al., 2023), by sampling instead of linked queues.
//!
//! A new key enters the small queue, a tenth of all keys, and is evicted from there unless it is accessed. An accessed
//! key moves to the main queue, where each access lets it be reinserted once more instead of evicted. A key that
//! returns soon after its eviction enters the main queue directly. Scans and keys that are used once therefore displace
//! no others.
//!
//! A key's queue, entry time and access count are in its 24 access bits. The victim is the oldest sampled key of its
//! queue. The ghost queue keeps 16 hash bits per evicted key.
//!
//! ```text
//! bits 0-1 uses (0 to 3) | bit 2 main queue | bits 3-23 entry time, in ticks of the queue
//! ```

use super::evict::{Candidate, offer};
use super::{AccessPolicy, DbIndex, Keyspace, KeyspacePolicy, footprint, lru};
use crate::base::UnixMillis;

const USES: u32 = 3;
const MAIN: u32 = 4;
const TICK_SHIFT: u32 = 3;
const TICKS: u32 = (1 << 21) - 1;
/// A queue's clock ticks each time 1/`TICKS_PER_TURNOVER` of all keys in the keyspace has entered that queue.
const TICKS_PER_TURNOVER: usize = 1024;
/// The small queue's share of all keys, in 65,536ths.
const SMALL_SHARE: u32 = 65_536 / 10;
/// The window of the moving average in `Queues::small_share`, in samples.
const WEIGHT: u32 = 256;
/// The maximum number of candidates for one eviction. If all of them are in use, a random key is evicted.
const ROUNDS_MAX: usize = 64;

/// The clock of a queue.
#[derive(Debug, Default)]
struct Clock {
    tick: u32,
    entered: usize,
}

/// The state of both queues, apart from the access bits of their keys.
#[derive(Debug, Default)]
pub(crate) struct Queues {
    small: Clock,
    main: Clock,
    /// The number of keys that enter a queue per clock tick, minus one.
    tick_keys: usize,
    /// The small queue's share of the keys, estimated from samples, in 65,536ths.
    small_share: u32,
    /// The ghost queue: hashes of keys evicted from the small queue. Empty until the first eviction.
    ghosts: Vec<u16>,
    /// The oldest sampled keys of each queue, the oldest last.
    oldest_small: Vec<Candidate>,
    oldest_main: Vec<Candidate>,
}

/// The oldest sampled key of the queue from which to evict next.
#[derive(Clone, Copy)]
pub(super) struct Oldest {
    pub(crate) candidate: Candidate,
    is_small: bool,
}

/// The eviction decision for the oldest sampled key.
pub(super) enum Verdict {
    /// The key has re-entered a queue since it was sampled.
    Outdated,
    /// The key is reinserted into a queue instead of evicted, with these new access bits.
    Keep(u32),
    Evict,
}

impl Clock {
    /// Records that a key enters the queue, and returns its entry time in ticks.
    fn enter(&mut self, tick_keys: usize) -> u32 {
        self.entered += 1;
        if self.entered > tick_keys {
            self.entered = 0;
            self.tick = (self.tick + 1) & TICKS;
        }
        self.tick << TICK_SHIFT
    }

    fn age(&self, bits: u32) -> u64 {
        u64::from(self.tick.wrapping_sub(bits >> TICK_SHIFT) & TICKS)
    }
}

/// The access bits of a key with unknown history, which make it the oldest key of the main queue.
pub(super) const UNKNOWN: u32 = MAIN;

/// Returns the access bits with the use count incremented.
#[inline]
pub(super) fn used(bits: u32) -> u32 {
    if bits & USES < USES { bits + 1 } else { bits }
}

/// Merges a replica's own bits with its master's hint: the master's queue position, and the higher number of uses.
pub(super) fn merged(own: u32, hint: u32) -> u32 {
    let own_position = own & !USES;
    let position = hint & !USES;
    // A reinsertion consumes a use. A replica evicts nothing, so its counts would otherwise never fall.
    let are_positions_known = own_position != UNKNOWN && position != UNKNOWN;
    let is_reinserted = are_positions_known && position & MAIN != 0 && position != own_position;
    let own_uses = (own & USES).saturating_sub(u32::from(is_reinserted));
    position | own_uses.max(hint & USES)
}

impl Queues {
    /// The access bits of a key that is added, whatever the policy.
    #[inline]
    pub(super) fn bits_of_new(&mut self, policy: &KeyspacePolicy, now: UnixMillis, hash: u64) -> u32 {
        if policy.access == AccessPolicy::Queues { self.enter(hash) } else { lru::initial(policy, now) }
    }

    /// The clocks of the small and of the main queue.
    pub(super) fn ticks(&self) -> [u32; 2] {
        [self.small.tick, self.main.tick]
    }

    /// Sets the clocks to those of the master. They then do not advance until this server evicts a key itself.
    pub(super) fn adopt_ticks(&mut self, ticks: [u32; 2]) {
        [self.small, self.main] = ticks.map(|tick| Clock { tick: tick & TICKS, entered: 0 });
        self.tick_keys = usize::MAX;
    }

    /// Enqueues a new key, and returns its access bits. The key enters the main queue if it is in the ghost queue, and
    /// the small queue otherwise.
    fn enter(&mut self, hash: u64) -> u32 {
        if self.is_remembered(hash) { self.enter_main(0) } else { self.small.enter(self.tick_keys) }
    }

    fn enter_main(&mut self, uses: u32) -> u32 {
        self.main.enter(self.tick_keys) | MAIN | uses
    }

    /// A key's index and fingerprint in the ghost queue.
    fn memory_of(&self, hash: u64) -> (usize, u16) {
        (hash as usize & (self.ghosts.len() - 1), (hash >> 32) as u16 | 1)
    }

    fn is_remembered(&self, hash: u64) -> bool {
        !self.ghosts.is_empty() && {
            let (place, what) = self.memory_of(hash);
            self.ghosts[place] == what
        }
    }

    fn remember(&mut self, hash: u64, keys: usize) {
        if self.ghosts.len() < keys {
            self.ghosts = vec![0; keys.next_power_of_two()];
        }
        let (place, what) = self.memory_of(hash);
        self.ghosts[place] = what;
    }

    /// Shrinks the ghost queue if it has four times the slots that `keys` resident keys need. The ghosts in the
    /// remaining slots stay valid, because a slot's index is the low bits of a hash.
    pub(super) fn shrink_ghosts(&mut self, keys: usize) {
        let slot_count = keys.next_power_of_two();
        if self.ghosts.len() >= 4 * slot_count {
            self.ghosts.truncate(slot_count);
            self.ghosts.shrink_to_fit();
        }
    }

    /// The memory of the ghost queue and the candidates, in bytes.
    pub(super) fn memory_bytes(&self) -> usize {
        footprint::of_vec(&self.ghosts) + footprint::of_vec(&self.oldest_small) + footprint::of_vec(&self.oldest_main)
    }

    /// Clears the candidates, because keys have changed databases or their bits have changed meaning.
    pub(super) fn forget_candidates(&mut self) {
        self.oldest_small.clear();
        self.oldest_main.clear();
    }

    /// Records a sampled key as an eviction candidate.
    pub(super) fn add_candidate(&mut self, bits: u32, db: DbIndex, hash: impl FnOnce() -> u64) {
        let is_main = bits & MAIN != 0;
        let met = if is_main { 0 } else { 65_536 / WEIGHT };
        self.small_share = self.small_share - self.small_share / WEIGHT + met;
        let (clock, oldest) = match is_main {
            true => (&self.main, &mut self.oldest_main),
            false => (&self.small, &mut self.oldest_small),
        };
        offer(oldest, clock.age(bits), db, hash);
    }

    #[inline]
    pub(super) fn pop_oldest(&mut self, keys: usize) -> Option<Oldest> {
        self.tick_keys = keys / TICKS_PER_TURNOVER;
        let is_small_due = self.small_share >= SMALL_SHARE && !self.oldest_small.is_empty();
        let is_small = is_small_due || self.oldest_main.is_empty();
        let oldest = if is_small { &mut self.oldest_small } else { &mut self.oldest_main };
        oldest.pop().map(|candidate| Oldest { candidate, is_small })
    }

    /// Decides from the key's current access bits whether to evict it.
    #[inline]
    pub(super) fn verdict_for(&mut self, oldest: Oldest, bits: u32, may_grant: bool, keys: usize) -> Verdict {
        let Oldest { candidate, is_small } = oldest;
        let clock = if is_small { &self.small } else { &self.main };
        if (bits & MAIN == 0) != is_small || clock.age(bits) < candidate.score {
            return Verdict::Outdated;
        }
        if bits & USES > 0 && may_grant {
            return Verdict::Keep(self.enter_main(if is_small { 0 } else { (bits & USES) - 1 }));
        }
        if is_small {
            self.remember(candidate.hash, keys);
        }
        Verdict::Evict
    }
}

impl Keyspace {
    /// Evicts one key; false if there is none.
    pub(super) fn evict_from_queues(&mut self, samples: usize) -> bool {
        for _ in 0..ROUNDS_MAX {
            let keys = self.occupied.evictable_keys(&self.dbs, &self.exempt);
            if keys == 0 {
                return false;
            }
            self.sample_queues(samples);
            let Some(oldest) = self.queues.pop_oldest(keys) else { continue };
            let Candidate { db, hash, .. } = oldest.candidate;
            let state = &mut self.dbs[usize::from(db.0)];
            let Some(entry) = state.table().get_by_hash(hash).filter(|entry| !entry.is_blessed()) else { continue };
            self.evict_pool.hold_key(entry.key());
            match self.queues.verdict_for(oldest, entry.lru(), true, keys) {
                Verdict::Outdated => {}
                Verdict::Keep(bits) => {
                    if let Some(mut found) = state.get_mut(hash, self.evict_pool.held_key()) {
                        found.entry.set_lru(bits);
                    }
                }
                Verdict::Evict => return self.evict_chosen(db),
            }
        }
        self.evict_random(false)
    }

    fn sample_queues(&mut self, samples: usize) {
        for (index, db) in self.occupied.evictable(&self.dbs, &self.exempt).filter(|(_, db)| !db.table().is_empty()) {
            let place = self.evict_pool.next_sample_position(index, db.table(), &mut self.rng);
            let queues = &mut self.queues;
            db.table().sample(place, samples, |entry| {
                if !entry.is_blessed() {
                    queues.add_candidate(entry.lru(), DbIndex(index as u16), || db.table().hash(entry.key()));
                }
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{KeyOrder, Rng};
    use crate::keyspace::KeepTtl;
    use crate::keyspace::evict::{EvictionPolicy, VictimOrder};
    use crate::storage::{NewValue, Type};

    const POLICY: EvictionPolicy = EvictionPolicy { order: VictimOrder::Queues, volatile_only: false, samples: 5 };

    /// Reads `key`. After a miss, writes it and evicts until at most `room` keys remain. Returns whether the read was a
    /// hit.
    fn read(keyspace: &mut Keyspace, key: &str, room: usize) -> bool {
        let mut db = keyspace.db(DbIndex(0));
        if db.lookup_read(key.as_bytes()).is_some() {
            return true;
        }
        db.set_value(key.as_bytes(), Type::String, NewValue::Int(1), KeepTtl::Clear);
        while keyspace.total_keys() > room {
            assert!(keyspace.evict_one(POLICY));
        }
        false
    }

    #[test]
    fn keys_in_use_outlast_a_scan_of_many_times_their_number() {
        let mut keyspace = Keyspace::new(2, 3, KeyOrder::ByHash);
        keyspace.set_access(AccessPolicy::Queues);
        let mut rng = Rng::new(5);
        let hot = |rng: &mut Rng| format!("hot:{}", rng.below(1000));
        for _ in 0..20_000 {
            read(&mut keyspace, &hot(&mut rng), 2000);
        }
        let (mut hits, mut reads) = (0, 0);
        for n in 0..60_000 {
            read(&mut keyspace, &format!("once:{n}"), 2000);
            if n % 10 == 0 {
                hits += usize::from(read(&mut keyspace, &hot(&mut rng), 2000));
                reads += 1;
            }
        }
        assert!(hits * 100 > reads * 90, "{hits} of {reads}");
    }

    #[test]
    fn a_recently_evicted_key_is_recognized_on_reinsertion() {
        let mut queues = Queues::default();
        assert_eq!(queues.enter(7) & MAIN, 0);
        queues.remember(7, 1000);
        assert_eq!((queues.enter(7) & MAIN, queues.enter(8) & MAIN), (MAIN, 0));
    }

    #[test]
    fn all_keys_can_be_evicted() {
        let mut keyspace = Keyspace::new(3, 4, KeyOrder::BySlot);
        keyspace.set_access(AccessPolicy::Queues);
        for n in 0..3000 {
            let mut db = keyspace.db(DbIndex(n % 3));
            db.set_value(n.to_string().as_bytes(), Type::String, NewValue::Int(1), KeepTtl::Clear);
            db.lookup_read(n.to_string().as_bytes());
        }
        (0..3000).for_each(|n| assert!(keyspace.evict_one(POLICY), "{n}"));
        assert!(!keyspace.evict_one(POLICY));
    }
}
