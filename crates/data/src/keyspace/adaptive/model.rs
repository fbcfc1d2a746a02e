//! Learns how soon keys are reused, by their class and age, and ranks them for eviction.
//!
//! A key's *class* is a frequency level that rises as the key is accessed. Its *age* is the number of ticks since its
//! last use or write. A *turnover*, in which as many keys are inserted as are resident, takes `TURNOVER_TICKS`. Each
//! pair of a class and a range of ages is a *cell*, whose reuse rate is its uses divided by the time that keys have
//! waited in it.
//!
//! The access bits have LFU's layout, so files, RESTORE and OBJECT FREQ treat the class as a frequency counter:
//!
//! ```text
//! bits 0-7 class + 5 | bits 8-23 tick
//! ```

use super::ghosts::Ghosts;
use crate::base::Rng;
use crate::keyspace::lru::LFU_INIT;
use crate::storage::alloc::good_size;

const CLASSES: usize = 8;
/// The number of age ranges. Each doubling of the age is divided into two ranges.
const RANGES: usize = 32;
/// Keys in this age range or above are evicted first, so that their ages do not wrap around.
const STALE_RANGE: usize = 31;
const TURNOVER_TICKS: usize = 1024;
/// An insertion that replaces an expired or deleted key evicts nothing, so it advances the clock less, by this factor.
/// Otherwise short-lived keys, such as locks, would make the ages of all other keys wrap around.
const REPLACEMENT_DIVISOR: usize = 128;
/// Accesses within this many ticks count as one burst, which predicts little about later accesses.
const BURST_TICKS: u16 = 32;
/// A freshly used or written key is evicted last for `FRESH_TICKS` ticks, and for at least `FRESH_INSERTIONS`
/// insertions.
const FRESH_TICKS: usize = 8;
const FRESH_INSERTIONS: usize = 64;
/// The assumed age of a key whose last use is unknown.
const UNKNOWN_AGE: u16 = 128;
/// Key accesses train the model only for this many ticks after the last eviction sample, because idle time is measured
/// only by those samples.
const OBSERVED_TICKS_MAX: u64 = 64;
const GHOST_SAMPLES: usize = 16;
const LEARNING_TICKS: u64 = 64;
/// The factor by which the statistics decay at each learning step.
const DECAY: f64 = 0.97;
/// The size above which a key's eviction score stops growing, because large keys are also the most expensive to
/// recreate.
const WEIGHED_BYTES_MAX: usize = 256 << 10;
/// The ghost table grows by at most one page per this many new keys.
const GROWTH_KEYS: u32 = 32;

/// The decoded access bits of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct History {
    pub(crate) tick: u16,
    pub(crate) class: u8,
}

#[derive(Clone, Copy, Debug, Default)]
struct Cell {
    uses: f64,
    waited_ticks: f64,
}

/// The state of the policy, apart from the access bits.
#[derive(Debug)]
pub(crate) struct Model {
    tick: u64,
    /// Progress toward the next clock tick, which occurs when this counter reaches the number of keys.
    progress: usize,
    /// The evictable keys at the last count, adjusted for insertions and evictions since.
    keys: usize,
    /// The number of expired and deleted keys that no insertion has replaced yet.
    vacancies: usize,
    added: u32,
    fresh_ticks: u16,
    observed_at: u64,
    learned_at: u64,
    cells: [[Cell; RANGES]; CLASSES],
    /// The cost of each cell, indexed by class and age range: the square of the expected number of ticks in memory per
    /// hit.
    costs: [[f32; RANGES]; CLASSES],
    ghosts: Ghosts,
    rng: Rng,
}

impl History {
    /// Decodes access bits. Any value is accepted, because bits written under the previous policy remain for a while.
    #[inline]
    fn of(bits: u32) -> History {
        History { tick: (bits >> 8) as u16, class: (bits as u8).saturating_sub(LFU_INIT as u8).min(CLASSES as u8 - 1) }
    }

    fn bits(self) -> u32 {
        u32::from(self.tick) << 8 | (u32::from(self.class) + LFU_INIT)
    }
}

impl Model {
    pub(crate) fn new() -> Box<Model> {
        let mut model = Box::new(Model {
            tick: OBSERVED_TICKS_MAX,
            progress: 0,
            keys: 0,
            vacancies: 0,
            added: 0,
            fresh_ticks: 0,
            observed_at: 0,
            learned_at: 0,
            cells: Default::default(),
            costs: Default::default(),
            ghosts: Ghosts::default(),
            rng: Rng::new(0),
        });
        model.learn();
        model
    }

    /// A new model with the same clock.
    pub(super) fn successor(&self) -> Box<Model> {
        let mut model = Model::new();
        model.tick = self.tick;
        model
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        good_size(size_of::<Model>()) + self.ghosts.memory_bytes()
    }

    /// Sets the number of evictable keys to `keys`, and frees up to `pages_max` surplus pages of the ghost table.
    pub(crate) fn set_keys(&mut self, keys: usize, pages_max: usize) {
        self.vacancies = (self.vacancies + self.keys.saturating_sub(keys)).min(keys);
        self.keys = keys;
        self.progress = self.progress.min(keys.max(TURNOVER_TICKS));
        self.fresh_ticks = (FRESH_INSERTIONS * TURNOVER_TICKS / keys.max(TURNOVER_TICKS)).max(FRESH_TICKS) as u16;
        self.ghosts.shrink(keys, pages_max);
    }

    /// Records the insertion of a key, and returns its access bits. A recently evicted key regains its previous class.
    pub(crate) fn inserted(&mut self, hash: u64) -> u32 {
        self.count_key();
        self.advance(TURNOVER_TICKS / if self.vacancies > 0 { REPLACEMENT_DIVISOR } else { 1 });
        self.vacancies = self.vacancies.saturating_sub(1);
        History { tick: self.tick as u16, class: self.ghosts.remove(hash).map_or(0, |ghost| ghost.class) }.bits()
    }

    /// Records an access to a key, and returns its new access bits.
    pub(crate) fn used(&mut self, bits: u32) -> u32 {
        let history = History::of(bits);
        self.advance_for(history);
        self.count_use(history).bits()
    }

    /// Records a miss. If the key was recently evicted, the miss counts as an access that it would have received.
    pub(crate) fn missed(&mut self, hash: u64) {
        if let Some(ghost) = self.ghosts.remove(hash) {
            let ghost = self.count_use(ghost);
            self.ghosts.insert(hash, ghost);
        }
    }

    /// The access bits after an overwrite. An overwrite does not count as an access, because it does not show that the
    /// key is read.
    pub(crate) fn overwritten(&mut self, bits: u32) -> u32 {
        self.advance_for(History::of(bits));
        self.refreshed(bits)
    }

    /// Returns access bits with the same class and the current tick.
    pub(super) fn refreshed(&self, bits: u32) -> u32 {
        History { tick: self.tick as u16, ..History::of(bits) }.bits()
    }

    /// The access bits for a key whose class is known, but not its last access time.
    pub(super) fn undated(&self, bits: u32) -> u32 {
        History { tick: (self.tick as u16).wrapping_sub(UNKNOWN_AGE), ..History::of(bits) }.bits()
    }

    /// The higher class and the later use of a replica's own bits and its master's hint.
    pub(super) fn merged(&self, own: u32, hint: u32) -> u32 {
        let own = History::of(own);
        let hint = History::of(hint);
        // A key of class 0 has never been read here.
        let is_used_later = own.class > 0 && self.age(own) < self.age(hint);
        let tick = if is_used_later { own.tick } else { hint.tick };
        History { tick, class: own.class.max(hint.class) }.bits()
    }

    pub(crate) fn evicted(&mut self, hash: u64, bits: u32) {
        self.keys = self.keys.saturating_sub(1);
        // If a key is evicted although a deleted key has left a vacancy, the deleted key was smaller than the new ones.
        // Consume the vacancy and advance the clock, which would otherwise stall.
        if self.vacancies > 0 {
            self.vacancies -= 1;
            self.advance(TURNOVER_TICKS);
        }
        self.ghosts.insert(hash, History::of(bits));
    }

    /// The eviction score of a key; a greater score is evicted sooner. Keys are ranked by cost * sqrt(bytes), and then
    /// by age.
    #[inline]
    pub(crate) fn score(&self, bits: u32, bytes: usize) -> u64 {
        let history = History::of(bits);
        let age = self.age(history);
        let cost = if age < self.fresh_ticks { 0.0 } else { self.costs[usize::from(history.class)][range_of(age)] };
        u64::from((cost * bytes.min(WEIGHED_BYTES_MAX) as f32).to_bits()) << 16 | u64::from(age)
    }

    /// Starts an observation, and returns the ticks elapsed since the previous one. The caller then passes a sample of
    /// the keys to `observe`. Returns None if the clock has not ticked since the previous observation.
    pub(crate) fn begin_observation(&mut self) -> Option<f64> {
        if self.tick == self.observed_at {
            return None;
        }
        if self.tick - self.learned_at >= LEARNING_TICKS {
            self.learn();
        }
        let ticks = (self.tick - self.observed_at).min(OBSERVED_TICKS_MAX) as f64;
        self.observed_at = self.tick;
        let weight = ticks * (self.ghosts.slots() / GHOST_SAMPLES) as f64;
        for ghost in self.ghosts.sample(GHOST_SAMPLES, &mut self.rng) {
            let age = (self.tick as u16).wrapping_sub(ghost.tick);
            self.cells[usize::from(ghost.class)][range_of(age)].waited_ticks += weight;
        }
        Some(ticks)
    }

    /// Records a sampled key. `waited_ticks` is the total time that the keys it represents have spent in memory since
    /// the previous observation.
    pub(crate) fn observe(&mut self, bits: u32, waited_ticks: f64) {
        self.cell(History::of(bits)).waited_ticks += waited_ticks;
    }

    pub(super) fn count_key(&mut self) {
        self.keys += 1;
        self.added = self.added.wrapping_add(1);
        if self.added.is_multiple_of(GROWTH_KEYS) {
            self.ghosts.grow(self.keys);
        }
    }

    pub(super) fn skip_ticks(&mut self, ticks: u16) {
        self.tick += u64::from(ticks);
    }

    pub(super) fn tick(&mut self) {
        self.tick += 1;
    }

    /// Advances the clock slightly for an access to an old key, so that keys are still ordered by recency while nothing
    /// is inserted. The advance is too small for accesses alone to keep the clock running.
    fn advance_for(&mut self, history: History) {
        self.advance(usize::from(self.age(history)).min(TURNOVER_TICKS) / 16);
    }

    fn advance(&mut self, progress: usize) {
        self.progress += progress;
        if let Some(rest) = self.progress.checked_sub(self.keys.max(TURNOVER_TICKS)) {
            self.progress = rest;
            self.tick();
        }
    }

    #[inline]
    fn age(&self, history: History) -> u16 {
        (self.tick as u16).wrapping_sub(history.tick)
    }

    fn cell(&mut self, history: History) -> &mut Cell {
        let range = range_of(self.age(history));
        &mut self.cells[usize::from(history.class)][range]
    }

    fn count_use(&mut self, history: History) -> History {
        if self.tick - self.observed_at < OBSERVED_TICKS_MAX {
            self.cell(history).uses += 1.0;
        }
        let class = history.class.max(1);
        // From class 4 on, each promotion needs twice as many accesses as the previous one.
        let is_promoted = self.age(history) >= BURST_TICKS
            && usize::from(class) < CLASSES - 1
            && (class < 4 || self.rng.below(1 << (class - 3)) == 0);
        History { tick: self.tick as u16, class: class + u8::from(is_promoted) }
    }

    /// Computes each cell's cost in ticks of residence per hit, assuming that its keys are evicted at the age that
    /// minimizes this cost.
    fn learn(&mut self) {
        /// The expected hits and ticks of residence for a key that is kept from the start of one age range to the start
        /// of the range `end`.
        #[derive(Clone, Copy, Default)]
        struct Residency {
            hits: f64,
            ticks: f64,
            end: usize,
        }
        self.learned_at = self.tick;
        for (class, (cells, costs)) in self.cells.iter_mut().zip(&mut self.costs).enumerate() {
            costs[STALE_RANGE..].fill(f32::MAX);
            let mut best = [Residency::default(); STALE_RANGE];
            for range in (range_of(0)..STALE_RANGE).rev() {
                let cell = &mut cells[range];
                let age = first_age(range);
                // The `prior` reuse rate has the weight of one access. It makes an untrained model keep recently and
                // frequently used keys.
                let prior = 0.1 * (class + 1) as f64 / (age + 128.0) / (1.0 + age / 16_384.0);
                let rate = (cell.uses + 1.0) / (cell.waited_ticks + 1.0 / prior);
                *cell = Cell { uses: cell.uses * DECAY, waited_ticks: cell.waited_ticks * DECAY };
                let hits = -(rate * (age - first_age(range + 1))).exp_m1();
                let mut stay = Residency { hits, ticks: hits / rate, end: range + 1 };
                while let Some(next) = best.get(stay.end).filter(|next| next.hits * stay.ticks > stay.hits * next.ticks)
                {
                    let unused = 1.0 - stay.hits;
                    stay = Residency {
                        hits: stay.hits + unused * next.hits,
                        ticks: stay.ticks + unused * next.ticks,
                        ..*next
                    };
                }
                best[range] = stay;
                costs[range] = (stay.ticks / stay.hits).powi(2) as f32;
            }
        }
    }
}

#[inline]
fn range_of(age: u16) -> usize {
    // The range index is the float's exponent and first mantissa bit, which gives two ranges per doubling.
    ((f32::from(age.max(2)).to_bits() >> 22) as usize - 2 * 127) % RANGES
}

fn first_age(range: usize) -> f64 {
    ((2 + range % 2) << (range / 2 - 1)) as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_age_lies_in_its_range() {
        for age in 2..=u16::MAX {
            assert!((first_age(range_of(age))..first_age(range_of(age) + 1)).contains(&f64::from(age)), "{age}");
        }
    }

    #[test]
    fn an_unused_key_becomes_the_first_victim_before_its_age_wraps() {
        let mut model = Model::new();
        model.tick = 65_000;
        let (bits, mut score) = (model.refreshed(255), 0);
        for _ in 0..50_000 {
            model.tick();
            assert!(std::mem::replace(&mut score, model.score(bits, 20)) < score);
        }
        assert!(score > model.score(model.undated(0), usize::MAX));
    }

    #[test]
    fn short_lived_keys_barely_age_the_others() {
        let mut model = Model::new();
        model.set_keys(10_000, 0);
        for _ in 0..1000 {
            (0..100).for_each(|hash| _ = model.inserted(hash));
            model.set_keys(10_000, 0);
        }
        assert!(model.tick < 200, "{}", model.tick);
    }

    #[test]
    fn reads_promote_an_evicted_key_and_writes_do_not() {
        let mut model = Model::new();
        let bits = model.inserted(1);
        (2..200).for_each(|hash| _ = model.inserted(hash));
        let [read, written] = [1 << 16, 2 << 16];
        model.evicted(read, bits);
        model.evicted(written, bits);
        model.missed(read);
        let bits = [model.inserted(read), model.inserted(written), model.overwritten(bits)];
        assert_eq!(bits.map(|bits| History::of(bits).class), [2, 0, 0]);
    }
}
