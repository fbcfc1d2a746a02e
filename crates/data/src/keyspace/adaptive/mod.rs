//! `allkeys-adaptive`: evicts the sampled key that is expected to yield the fewest hits for its memory.
//!
//! This file connects the pure `Model` to the databases. A key's class is in the byte that holds LFU's counter, so
//! OBJECT FREQ and RDB files treat it as a frequency that does not decay. Called by `db`, `load` and `evict`.

mod ghosts;
mod model;

use smallvec::SmallVec;

pub(super) use model::Model;

use super::evict::{Candidate, VICTIMS_PER_BATCH, offer};
use super::lru::AccessNotes;
use super::{Db, DbIndex, Keyspace, KnownKey, footprint};
use crate::base::UnixMillis;

/// The model's clock also ticks at this interval, so that keys age even while nothing is inserted.
const TICK_MS: u64 = 60_000;
/// The maximum number of ghost table pages that one periodic call frees.
const FREED_PAGES_MAX: usize = 1024;
const ROUNDS_MAX: usize = 8;

/// The adaptive policy's state in a keyspace. Keys of exempt databases get timestamps, but do not train the model.
#[derive(Debug)]
pub(super) struct Adaptive {
    model: Box<Model>,
    pub(super) exempt: Vec<DbIndex>,
    ticked_at: UnixMillis,
}

impl Adaptive {
    #[inline(never)]
    pub(super) fn inserted(&mut self, db: DbIndex, hash: u64) -> u32 {
        if self.exempt.contains(&db) { self.model.refreshed(0) } else { self.model.inserted(ghost_hash(db, hash)) }
    }

    #[inline(never)]
    pub(super) fn used(&mut self, db: DbIndex, bits: u32) -> u32 {
        if self.exempt.contains(&db) { self.model.refreshed(bits) } else { self.model.used(bits) }
    }

    #[inline(never)]
    pub(super) fn missed(&mut self, db: DbIndex, hash: u64) {
        self.model.missed(ghost_hash(db, hash));
    }

    #[inline(never)]
    pub(super) fn overwritten(&mut self, db: DbIndex, bits: u32) -> u32 {
        if self.exempt.contains(&db) { self.model.refreshed(bits) } else { self.model.overwritten(bits) }
    }

    /// Registers a key loaded from a file or another node, and converts its LFU `bits` to this policy's access bits.
    pub(super) fn loaded(&mut self, db: DbIndex, bits: u32) -> u32 {
        if !self.exempt.contains(&db) {
            self.model.count_key();
        }
        self.model.undated(bits)
    }

    /// The access bits for a key whose history is unknown, because it was written under another policy.
    pub(super) fn unknown(&self) -> u32 {
        self.model.undated(0)
    }

    /// Merges a replica's own bits with its master's hint.
    pub(super) fn merged(&self, own: u32, hint: u32) -> u32 {
        self.model.merged(own, hint)
    }

    /// The clock, as the access bits hold it.
    pub(super) fn tick(&self) -> u16 {
        (self.model.refreshed(0) >> 8) as u16
    }

    /// Advances the clock to that of the master. A clock that is slightly ahead stays, because the keys that it has
    /// stamped would otherwise appear to be the oldest.
    pub(super) fn adopt_tick(&mut self, tick: u16) {
        const AHEAD_MAX: u16 = 64;
        if self.tick().wrapping_sub(tick) > AHEAD_MAX {
            self.model.skip_ticks(tick.wrapping_sub(self.tick()));
        }
    }

    /// Replaces the model with an untrained one, and returns the old model. The clock keeps running, because keys that
    /// were loaded into staging databases carry its timestamps.
    pub(super) fn take_model(&mut self) -> Box<Model> {
        let successor = self.model.successor();
        std::mem::replace(&mut self.model, successor)
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.model.memory_bytes()
    }
}

/// Advances the model's clock and updates its key count. Called periodically, because eviction, which otherwise does
/// this, does not run while memory is free.
pub fn maintain_adaptive(keyspace: &mut Keyspace) {
    let Keyspace { adaptive: Some(adaptive), occupied, dbs, exempt, now, .. } = keyspace else { return };
    adaptive.model.set_keys(occupied.evictable_keys(dbs, exempt), FREED_PAGES_MAX);
    if now.0.abs_diff(adaptive.ticked_at.0) >= TICK_MS {
        adaptive.ticked_at = *now;
        adaptive.model.tick();
    }
}

/// The access bits of a key that RESTORE creates, under any policy.
pub fn restored_bits(db: &mut Db<'_>, key: &[u8], notes: AccessNotes) -> u32 {
    let keyspace = &mut *db.keyspace;
    let bits = notes.bits(&keyspace.policy, keyspace.now);
    let hash = keyspace.adaptive.is_some().then(|| keyspace.hash_of(db.index, key));
    let (Some(adaptive), Some(hash)) = (&mut keyspace.adaptive, hash) else { return bits };
    let new = adaptive.inserted(db.index, hash);
    if notes.frequency.is_some() { adaptive.model.refreshed(bits) } else { new }
}

impl Keyspace {
    /// Enables or disables `allkeys-adaptive`.
    pub(super) fn set_adaptive(&mut self, is_adaptive: bool) {
        if is_adaptive == self.adaptive.is_some() {
            return;
        }
        match self.adaptive.take() {
            Some(adaptive) => self.garbage.push_other(adaptive, 0),
            None => {
                let adaptive = Adaptive { model: Model::new(), exempt: self.exempt.clone(), ticked_at: self.now };
                self.adaptive = Some(Box::new(adaptive));
                maintain_adaptive(self);
            }
        }
        self.access_walk = (self.total_keys() > 0).then(Default::default);
        self.reset_eviction_pool();
    }

    /// Evicts one key; false if there is none.
    #[inline(never)]
    pub(super) fn evict_adaptively(&mut self, samples: usize) -> bool {
        for _ in 0..ROUNDS_MAX {
            if self.evict_pool.victims_left == 0 || self.evict_pool.candidates.is_empty() {
                self.sample_adaptively(samples * VICTIMS_PER_BATCH);
                self.evict_pool.victims_left = VICTIMS_PER_BATCH;
            }
            self.evict_pool.victims_left -= 1;
            if let Some(victim) = self.choose_adaptively() {
                let victim_key = KnownKey::new(self.evict_pool.held_key(), victim.hash);
                let request_key = std::mem::replace(&mut self.known, victim_key);
                let is_evicted = self.evict_chosen(victim.db);
                self.known = request_key;
                return is_evicted;
            }
        }
        self.evict_random(false)
    }

    fn sample_adaptively(&mut self, count: usize) {
        let Some(Adaptive { model, .. }) = self.adaptive.as_deref_mut() else { return };
        model.set_keys(self.occupied.evictable_keys(&self.dbs, &self.exempt), 1);
        // Do not train the model while some keys still have access bits of the previous policy.
        let ticks = if self.access_walk.is_none() { model.begin_observation() } else { None };
        for (index, db) in self.occupied.evictable(&self.dbs, &self.exempt).filter(|(_, db)| !db.table().is_empty()) {
            let mut observed = SmallVec::<u32, 64>::new();
            db.table().sample_batch(self.evict_pool.next_place(db.table()), count, |near, entry| {
                if entry.is_blessed() {
                    return;
                }
                let score = model.score(entry.lru(), footprint::estimate(entry));
                let hash = || self.hasher.hash_near(near, entry.key());
                offer(&mut self.evict_pool.candidates, score, DbIndex(index as u16), hash);
                if ticks.is_some() {
                    observed.push(entry.lru());
                }
            });
            if let Some(ticks) = ticks {
                let waited_ticks = ticks * db.evictable(false) as f64 / observed.len() as f64;
                for &bits in &observed {
                    model.observe(bits, waited_ticks);
                }
            }
        }
    }

    /// Removes the best candidate from the pool, stores its key as the victim, and records it in the ghost table.
    fn choose_adaptively(&mut self) -> Option<Candidate> {
        let model = &mut self.adaptive.as_mut()?.model;
        let pool = &mut self.evict_pool;
        loop {
            let best = pool.candidates.pop()?;
            let entry = self.dbs[usize::from(best.db.0)].table().get_by_hash(best.hash);
            let Some(entry) = entry.filter(|entry| !entry.is_blessed()) else { continue };
            let score = model.score(entry.lru(), footprint::estimate(entry));
            if score < best.score {
                offer(&mut pool.candidates, score, best.db, || best.hash);
                continue;
            }
            if let Some(next) = pool.candidates.last() {
                self.dbs[usize::from(next.db.0)].table().prefetch_bucket(next.hash);
            }
            model.evicted(ghost_hash(best.db, best.hash), entry.lru());
            pool.hold_key(entry.key());
            return Some(best);
        }
    }
}

/// The hash of a key in the ghost table. It includes the database, to distinguish equal names in different databases.
fn ghost_hash(db: DbIndex, hash: u64) -> u64 {
    hash ^ (u64::from(db.0) * 0x1_0001)
}

#[cfg(test)]
mod tests;
