//! Sizing advice: the hit ratio that the running policy would reach with other memory limits.
//!
//! Four simulated caches (*miniatures*) run the policy on the same hash-based sample of the keys, with their memory
//! scaled by the sampling rate (Waldspurger et al., 2017). The advice for a limit is the observed hit ratio, plus the
//! difference between the hit ratios of that limit's miniature and of the current limit's miniature. Errors that the
//! two share therefore cancel out. The simulated application refills a key after a miss.
//!
//! Deliberately absent: key names, and any effect on the real cache. The caller reports the events of sampled keys.

mod miniature;
mod sample;

use super::adaptive::Model;
use super::evict::{EvictionPolicy, VictimOrder};
use super::{KeyspacePolicy, KeyspaceStats};
use crate::base::{Rng, UnixMillis};
use crate::storage::alloc::good_size;
use miniature::{Context, Miniature, NEVER, Resident};
use sample::{NONE, Sample};

/// The simulated multiples of the memory limit.
pub const FACTORS: [f64; 4] = [0.5, 1.0, 2.0, 4.0];
/// The index in `FACTORS` of the current memory limit (factor 1).
const CURRENT: usize = 1;

/// The maximum number of keys in the simulated cache of the current size. The sampling rate is lowered when any
/// simulated cache is full.
const KEYS_MAX: usize = 2048;
/// If the simulated cache of the current size holds fewer keys than this, the simulation restarts at a higher sampling
/// rate.
const KEYS_MIN: usize = KEYS_MAX / 8;
const RECORDS_MAX: usize = 16_384;
const _: () = assert!(RECORDS_MAX < NONE as usize && RECORDS_MAX.is_power_of_two());
/// The key size that is assumed when choosing the initial sampling rate.
const ASSUMED_BYTES: usize = 4096;
/// One key may occupy at most 1/`KEY_DIVISOR` of a simulated cache. A larger key would evict all others.
const KEY_DIVISOR: usize = 4;

/// The warm-up period, as inserted bytes in multiples of the memory limit. The counts restart after it, because larger
/// caches show no gain until they are full.
const WARM_TURNOVERS: f64 = 2.0;
/// The minimum observation for reliable advice. The inserted bytes must reach `RELIABLE_TURNOVERS` times the memory
/// limit, unless nothing was evicted, and `RELIABLE_READS` reads must have been sampled.
const RELIABLE_TURNOVERS: f64 = 5.0;
const RELIABLE_READS: f64 = 2000.0;
/// For reliable advice, the hit ratios of the real cache and of its simulation may differ by at most this much.
const DEVIATION_MAX: f64 = 0.05;
/// For reliable advice, the simulation must represent this fraction of the real keys. It lacks older keys that have not
/// been accessed since it began.
const COVERAGE_MIN: f64 = 0.75;
/// The counts are halved after this time or this many sampled reads.
const WINDOW_MS: u64 = 6 * 3_600_000;
const WINDOW_READS: f64 = 1e6;

/// The metadata of a key in the live keyspace, as the simulated caches need it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Item {
    pub(crate) bytes: usize,
    pub(crate) expire_at: Option<i64>,
    pub(crate) is_exempt: bool,
}

/// The configuration of the real cache.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Setup {
    pub(crate) eviction: Option<EvictionPolicy>,
    pub(crate) access: KeyspacePolicy,
    pub(crate) limit_bytes: usize,
    /// The part of the memory limit that a server without keys uses.
    pub(crate) fixed_bytes: usize,
    pub(crate) keys: usize,
}

/// The expected hit ratios of the recent reads.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Advice {
    /// The expected hit ratio, from 0 to 1, for each multiple of the memory limit in `FACTORS`. The ratio for factor 1
    /// is the observed one.
    pub(crate) hit_ratios: [f64; FACTORS.len()],
    pub(crate) reads: u64,
    /// Whether the simulation has observed enough traffic for the ratios to be reliable.
    pub(crate) is_reliable: bool,
}

/// The estimator. It is idle unless the server has a limit and an eviction policy.
///
/// An `id` is a uniform hash of a key and its database.
#[derive(Debug, Default)]
pub(crate) struct Sizing(Option<Box<Simulation>>);

#[derive(Debug)]
struct Simulation {
    setup: Setup,
    threshold: u32,
    cx: Context,
    miniatures: [Miniature; FACTORS.len()],
    /// The bytes inserted into the simulated cache of the current size, in multiples of its capacity.
    turnovers: f64,
    window: Window,
}

/// The counts of the recent reads.
#[derive(Debug, Default)]
struct Window {
    /// The server's counters at the first and the last sampled read. When the counts are halved, the first moves
    /// halfway toward the last.
    first: Totals,
    last: Totals,
    halved_at: i64,
    sampled_reads: f64,
    /// For each simulated cache, its hits minus the real cache's hits, extrapolated to all keys.
    gains: [f64; FACTORS.len()],
}

#[derive(Clone, Copy, Debug, Default)]
struct Totals {
    hits: u64,
    misses: u64,
    evictions: u64,
}

impl Sizing {
    /// Applies the configuration, and restarts the simulation if its results no longer apply. Called periodically.
    pub(crate) fn configure(&mut self, setup: Setup) {
        let rate = match self.0.as_deref_mut().filter(|simulation| simulation.setup.resembles(&setup)) {
            None => setup.initial_rate(),
            Some(simulation) => {
                simulation.cx.access = setup.access;
                simulation.setup.keys = setup.keys;
                if !simulation.is_sparse() {
                    return;
                }
                simulation.rate() * (KEYS_MAX / simulation.miniatures[CURRENT].keys().max(1)) as f64
            }
        };
        self.0 = Simulation::new(setup, rate);
    }

    /// A key is sampled if the upper half of its ID is below this. Only `configure` raises it.
    pub(crate) fn threshold(&self) -> u32 {
        self.0.as_ref().map_or(0, |simulation| simulation.threshold)
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.0.as_ref().map_or(0, |simulation| {
            let miniatures: usize = simulation.miniatures.iter().map(Miniature::memory_bytes).sum();
            good_size(size_of::<Simulation>()) + simulation.cx.sample.memory_bytes() + miniatures
        })
    }

    /// Records a lookup that counts as a hit or a miss. Returns true if the caller need not report immediate
    /// repetitions of the lookup.
    pub(crate) fn read(&mut self, id: u64, found: Option<Item>, now: UnixMillis, stats: &KeyspaceStats) -> bool {
        let Some(simulation) = self.sampling(id) else { return true };
        simulation.cx.now = now;
        simulation.window.count_read(stats, now);
        simulation.read(id, found)
    }

    /// Notes the state of a key after it was created or changed.
    pub(crate) fn write(&mut self, id: u64, item: Item, now: UnixMillis) {
        if let Some(simulation) = self.sampling(id) {
            simulation.cx.now = now;
            simulation.write(id, item);
        }
    }

    /// Records the new size of a key whose value was compressed or decompressed. This does not count as an access.
    pub(crate) fn resize(&mut self, id: u64, bytes: usize) {
        let Some(simulation) = self.sampling(id) else { return };
        let Some(record) = simulation.cx.sample.find(id) else { return };
        let bytes = simulation.capped(bytes);
        for (miniature, position) in simulation.miniatures.iter_mut().zip(simulation.cx.sample[record].positions) {
            miniature.resize(position, bytes);
        }
    }

    /// Notes that a command deleted a key. The miniatures expire and evict keys themselves.
    pub(crate) fn delete(&mut self, id: u64) {
        if let Some(simulation) = self.sampling(id)
            && let Some(record) = simulation.cx.sample.find(id)
        {
            simulation.remove(record);
        }
    }

    pub(crate) fn advice(&self) -> Option<Advice> {
        let simulation = self.0.as_ref()?;
        let Window { first, last, sampled_reads, gains, .. } = simulation.window;
        let hits = last.hits - first.hits;
        let reads = hits + (last.misses - first.misses);
        let ratio = |gain: f64| ((hits as f64 + gain - gains[CURRENT]) / reads.max(1) as f64).clamp(0.0, 1.0);
        let is_warm = simulation.turnovers >= RELIABLE_TURNOVERS || last.evictions == first.evictions;
        let represented_keys = simulation.miniatures[CURRENT].keys() as f64 / simulation.rate();
        let is_faithful = represented_keys >= COVERAGE_MIN * simulation.setup.keys as f64
            && gains[CURRENT].abs() <= DEVIATION_MAX * reads as f64
            && !simulation.is_sparse();
        Some(Advice {
            hit_ratios: gains.map(ratio),
            reads,
            is_reliable: is_warm && is_faithful && sampled_reads >= RELIABLE_READS,
        })
    }

    fn sampling(&mut self, id: u64) -> Option<&mut Simulation> {
        self.0.as_deref_mut().filter(|simulation| simulation.samples(id))
    }
}

impl Setup {
    fn resembles(&self, other: &Setup) -> bool {
        let policy = |setup: &Setup| (setup.eviction, setup.access.access);
        let change = self.limit_bytes.abs_diff(other.limit_bytes).max(self.fixed_bytes.abs_diff(other.fixed_bytes));
        policy(self) == policy(other) && change <= self.limit_bytes / 16
    }

    fn initial_rate(&self) -> f64 {
        (KEYS_MAX * ASSUMED_BYTES) as f64 / self.limit_bytes as f64
    }
}

impl Simulation {
    fn new(setup: Setup, rate: f64) -> Option<Box<Simulation>> {
        if setup.limit_bytes <= setup.fixed_bytes {
            return None;
        }
        let eviction = setup.eviction?;
        let sample = Sample::new(RECORDS_MAX);
        let mut simulation = Box::new(Simulation {
            setup,
            threshold: 0,
            cx: Context { sample, eviction, access: setup.access, now: UnixMillis(0), rng: Rng::new(0) },
            miniatures: std::array::from_fn(|number| {
                // Allow twice the proportional number of keys: if the server's fixed overhead dominates, a larger limit
                // holds disproportionately more keys.
                let keys_max = FACTORS[number] * KEYS_MAX as f64 * if number == CURRENT { 1.0 } else { 2.0 };
                Miniature::new(number, keys_max as usize, (eviction.order == VictimOrder::Adaptive).then(Model::new))
            }),
            turnovers: 0.0,
            window: Window::default(),
        });
        simulation.set_rate(rate);
        Some(simulation)
    }

    fn rate(&self) -> f64 {
        f64::from(self.threshold) / f64::from(u32::MAX)
    }

    fn set_rate(&mut self, rate: f64) {
        self.threshold = (rate * f64::from(u32::MAX)) as u32;
        let rate = self.rate();
        let Setup { limit_bytes, fixed_bytes, .. } = self.setup;
        for (miniature, factor) in self.miniatures.iter_mut().zip(FACTORS) {
            miniature.capacity_bytes = ((limit_bytes as f64 * factor - fixed_bytes as f64) * rate) as usize;
        }
        for record in self.cx.sample.indexes() {
            if !self.samples(self.cx.sample[record].id) {
                self.remove(record);
            }
        }
    }

    fn capped(&self, bytes: usize) -> u32 {
        bytes.min(self.miniatures[CURRENT].capacity_bytes / KEY_DIVISOR).try_into().unwrap_or(u32::MAX)
    }

    fn samples(&self, id: u64) -> bool {
        id >> 32 < u64::from(self.threshold)
    }

    fn remove(&mut self, record: u16) {
        for (miniature, position) in self.miniatures.iter_mut().zip(self.cx.sample[record].positions) {
            if position != NONE {
                miniature.remove(&mut self.cx.sample, usize::from(position));
            }
        }
    }

    /// Whether the sample holds too few keys because they are large, although it has capacity for more.
    fn is_sparse(&self) -> bool {
        let [_, current, _, largest] = &self.miniatures;
        let is_few = current.keys() < KEYS_MIN && largest.keys() < KEYS_MAX;
        is_few && current.has_evicted && self.threshold < u32::MAX
    }

    fn read(&mut self, id: u64, found: Option<Item>) -> bool {
        let record = self.cx.sample.find(id);
        let positions = record.map_or([NONE; _], |record| self.cx.sample[record].positions);
        let hits: [bool; FACTORS.len()] =
            std::array::from_fn(|number| self.miniatures[number].read(&mut self.cx, id, positions[number]));
        // Count only the first miss before the key is refilled, so that one repeatedly polled key cannot outweigh the
        // rest of the sample.
        let had_missed =
            record.is_some_and(|record| std::mem::replace(&mut self.cx.sample[record].awaits_refill, found.is_none()));
        if hits == [found.is_some(); FACTORS.len()] || (had_missed && found.is_none()) {
            return true;
        }
        let weight = if found.is_some() { -1.0 } else { 1.0 } / self.rate();
        for ((gain, miniature), is_hit) in self.window.gains.iter_mut().zip(&self.miniatures).zip(hits) {
            // A key without a record predates the simulation, so ignore it, unless this simulated cache has evicted
            // keys and may therefore have evicted this one.
            if is_hit != found.is_some() && (record.is_some() || miniature.has_evicted) {
                *gain += weight;
            }
        }
        if let Some(mut item) = found {
            let record = record.unwrap_or_else(|| self.cx.sample.insert(id));
            let refilled_until = self.cx.now.0 + i64::from(self.cx.sample[record].ttl_ms);
            item.expire_at = item.expire_at.map(|at| at.max(refilled_until));
            self.store(record, item, hits);
        }
        false
    }

    fn write(&mut self, id: u64, item: Item) {
        let Context { sample, now, .. } = &mut self.cx;
        let index = sample.find(id).unwrap_or_else(|| sample.insert(id));
        let record = &mut sample[index];
        // In a simulated cache where the read was a hit, the application would not have rewritten the key or renewed
        // its TTL, so skip the write there.
        let skipped = std::array::from_fn(|number| {
            record.awaits_refill && self.miniatures[number].live(record.positions[number], *now).is_some()
        });
        // The application may set the TTL of a refilled key with a second command, which is then still part of the
        // refill.
        record.awaits_refill &= record.ttl_ms > 0 && item.expire_at.is_none();
        record.ttl_ms = item.expire_at.and_then(|at| at.saturating_sub(now.0).try_into().ok()).unwrap_or(0);
        self.store(index, item, skipped);
    }

    /// Writes a key to the miniatures that are not `skipped`, and leaves space for the next one.
    fn store(&mut self, record: u16, item: Item, skipped: [bool; FACTORS.len()]) {
        let capacity_bytes = self.miniatures[CURRENT].capacity_bytes.max(1);
        let key = Resident {
            expire_at: item.expire_at.unwrap_or(NEVER),
            bytes: self.capped(item.bytes),
            bits: 0,
            record,
            is_evictable: !item.is_exempt && (item.expire_at.is_some() || !self.cx.eviction.volatile_only),
        };
        let old = self.miniatures[CURRENT].live(self.cx.sample[record].positions[CURRENT], self.cx.now);
        let was_cold = self.turnovers < WARM_TURNOVERS;
        self.turnovers += f64::from(key.bytes.saturating_sub(old.map_or(0, |old| old.bytes))) / capacity_bytes as f64;
        if was_cold && self.turnovers >= WARM_TURNOVERS {
            self.window = Window::default();
        }
        // Write to all simulated caches before evicting, because an eviction may free the record.
        let numbers = (0..FACTORS.len()).filter(|&number| !skipped[number]);
        for number in numbers.clone() {
            self.miniatures[number].write(&mut self.cx, key);
        }
        for number in numbers {
            self.miniatures[number].reclaim(&mut self.cx);
        }
        while self.cx.sample.is_full() || self.miniatures.iter().any(Miniature::is_full) {
            self.set_rate(self.rate() * 0.875);
        }
    }
}

impl Window {
    fn count_read(&mut self, stats: &KeyspaceStats, now: UnixMillis) {
        let totals = Totals { hits: stats.keyspace_hits, misses: stats.keyspace_misses, evictions: stats.evicted_keys };
        // Restart the window if the counters have decreased, as after CONFIG RESETSTAT.
        if self.sampled_reads == 0.0 || totals.hits < self.last.hits || totals.misses < self.last.misses {
            *self = Window { first: totals, halved_at: now.0, ..Window::default() };
        }
        self.last = totals;
        self.sampled_reads += 1.0;
        let is_old = now.0.abs_diff(self.halved_at) >= WINDOW_MS && self.sampled_reads >= 4.0 * RELIABLE_READS;
        if is_old || self.sampled_reads >= WINDOW_READS {
            self.first.hits = self.first.hits.midpoint(totals.hits);
            self.first.misses = self.first.misses.midpoint(totals.misses);
            self.first.evictions = self.first.evictions.midpoint(totals.evictions + 1);
            self.halved_at = now.0;
            self.sampled_reads /= 2.0;
            self.gains = self.gains.map(|gain| gain / 2.0);
        }
    }
}

#[cfg(test)]
mod tests;
