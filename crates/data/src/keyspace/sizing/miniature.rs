//! A *miniature*: a scaled-down simulation of the cache, without values. It keeps the same access bits as the real
//! cache, and evicts by the same scores.

use super::sample::{NONE, Sample};
use crate::base::{Rng, UnixMillis};
use crate::keyspace::adaptive::Model;
use crate::keyspace::evict::{EvictionPolicy, VictimOrder};
use crate::keyspace::s3fifo::{Queues, Verdict};
use crate::keyspace::{DbIndex, KeyspacePolicy, footprint, lru};

/// The expiry time of a key without a TTL.
pub(super) const NEVER: i64 = i64::MAX;
/// The number of keys that each write checks for expiry.
const SWEPT_KEYS: usize = 16;
/// Limits on the work that one simulated write performs. Later writes evict any excess.
const EVICTIONS_MAX: usize = 256;
const ATTEMPTS_MAX: usize = 32;
/// After this many attempts, S3-FIFO evicts its oldest key even if it is in use.
const GRANTS_MAX: usize = 20;

/// A key in a simulated cache.
#[derive(Clone, Copy, Debug)]
pub(super) struct Resident {
    pub(crate) expire_at: i64,
    pub(crate) bytes: u32,
    pub(crate) bits: u32,
    pub(crate) record: u16,
    pub(crate) is_evictable: bool,
}

/// The state that all miniatures share.
#[derive(Debug)]
pub(super) struct Context {
    pub(crate) sample: Sample,
    pub(crate) eviction: EvictionPolicy,
    pub(crate) access: KeyspacePolicy,
    pub(crate) now: UnixMillis,
    pub(crate) rng: Rng,
}

#[derive(Debug)]
pub(super) struct Miniature {
    /// This simulated cache's index in `Record::positions`.
    number: usize,
    /// The resident keys, in random order so that adjacent keys form an unbiased sample. The vector is never
    /// reallocated.
    residents: Vec<Resident>,
    bytes: usize,
    pub(crate) capacity_bytes: usize,
    pub(crate) has_evicted: bool,
    /// No key expires before this time.
    first_expiry: i64,
    sweep_cursor: usize,
    model: Option<Box<Model>>,
    queues: Queues,
}

impl Miniature {
    pub(super) fn new(number: usize, keys_max: usize, model: Option<Box<Model>>) -> Miniature {
        Miniature {
            number,
            residents: Vec::with_capacity(keys_max),
            bytes: 0,
            capacity_bytes: 0,
            has_evicted: false,
            first_expiry: NEVER,
            sweep_cursor: 0,
            model,
            queues: Queues::default(),
        }
    }

    pub(super) fn keys(&self) -> usize {
        self.residents.len()
    }

    pub(super) fn is_full(&self) -> bool {
        self.keys() == self.residents.capacity()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        let policy_bytes = self.model.as_ref().map_or(self.queues.memory_bytes(), |model| model.memory_bytes());
        footprint::of_vec(&self.residents) + policy_bytes
    }

    /// The key at this position, unless it has expired.
    #[inline]
    pub(super) fn live(&self, position: u16, now: UnixMillis) -> Option<&Resident> {
        self.residents.get(usize::from(position)).filter(|key| now.0 <= key.expire_at)
    }

    /// Notes a read, and returns whether it hits.
    #[inline]
    pub(super) fn read(&mut self, cx: &mut Context, id: u64, position: u16) -> bool {
        let Some(&Resident { bits, .. }) = self.live(position, cx.now) else {
            if let Some(model) = &mut self.model {
                model.missed(id);
            }
            return false;
        };
        self.residents[usize::from(position)].bits = match &mut self.model {
            Some(model) => model.used(bits),
            None => lru::accessed(bits, &cx.access, cx.now, &mut cx.rng),
        };
        true
    }

    /// Inserts or overwrites a key, and assigns its bits. The miniature must not be full.
    pub(super) fn write(&mut self, cx: &mut Context, mut key: Resident) {
        let id = cx.sample[key.record].id;
        let position = cx.sample[key.record].positions[self.number];
        key.bits = match (self.live(position, cx.now).map(|old| old.bits), &mut self.model) {
            (Some(bits), Some(model)) => model.overwritten(bits),
            (Some(bits), None) => lru::overwritten(bits, &cx.access, cx.now, &mut cx.rng),
            (None, Some(model)) => model.inserted(id),
            (None, None) => self.queues.bits_of_new(&cx.access, cx.now, id),
        };
        self.bytes += key.bytes as usize;
        self.first_expiry = self.first_expiry.min(key.expire_at);
        if let Some(old) = self.residents.get_mut(usize::from(position)) {
            self.bytes -= std::mem::replace(old, key).bytes as usize;
            return;
        }
        let last = self.keys();
        let other = cx.rng.below(last as u64 + 1) as usize;
        self.residents.push(key);
        self.residents.swap(other, last);
        for position in [other, last] {
            cx.sample[self.residents[position].record].positions[self.number] = position as u16;
        }
    }

    pub(super) fn resize(&mut self, position: u16, bytes: u32) {
        if let Some(key) = self.residents.get_mut(usize::from(position)) {
            self.bytes = self.bytes + bytes as usize - std::mem::replace(&mut key.bytes, bytes) as usize;
        }
    }

    pub(super) fn remove(&mut self, sample: &mut Sample, position: usize) {
        let key = self.residents.swap_remove(position);
        self.bytes -= key.bytes as usize;
        if let Some(moved) = self.residents.get(position) {
            sample[moved.record].positions[self.number] = position as u16;
        }
        sample[key.record].positions[self.number] = NONE;
        sample.release(key.record);
    }

    /// Removes some expired keys, and evicts down to the capacity.
    pub(super) fn reclaim(&mut self, cx: &mut Context) {
        if cx.now.0 > self.first_expiry {
            let end = if self.sweep_cursor == 0 { self.keys() } else { self.sweep_cursor.min(self.keys()) };
            self.sweep_cursor = end.saturating_sub(SWEPT_KEYS);
            for position in (self.sweep_cursor..end).rev() {
                if cx.now.0 > self.residents[position].expire_at {
                    self.remove(&mut cx.sample, position);
                }
            }
        }
        if let Some(model) = &mut self.model {
            model.set_keys(self.residents.len(), 1);
        }
        for _ in 0..EVICTIONS_MAX {
            if self.bytes <= self.capacity_bytes {
                return;
            }
            let Some(victim) = (0..ATTEMPTS_MAX).find_map(|attempt| self.choose(cx, attempt)) else { return };
            self.has_evicted = true;
            self.remove(&mut cx.sample, victim);
        }
    }

    /// Takes one sample, and returns the position of the victim if there is one.
    fn choose(&mut self, cx: &mut Context, attempt: usize) -> Option<usize> {
        // Sample twice as many keys, to compensate for lacking the real cache's pool of candidates.
        let keys = self.keys();
        let count = cx.eviction.samples * 2;
        let first = cx.rng.below(keys as u64) as usize / count * count;
        let first = first.min(keys.saturating_sub(count));
        let run = &self.residents[first..keys.min(first + count)];
        let mut eligible = (first..).zip(run).filter(|(_, key)| key.is_evictable);
        let victim = match cx.eviction.order {
            VictimOrder::Lru => eligible.max_by_key(|(_, key)| lru::idle_ms(key.bits, cx.now)),
            VictimOrder::Lfu => eligible.min_by_key(|(_, key)| lru::lfu_counter(key.bits, &cx.access, cx.now)),
            VictimOrder::Ttl => eligible.min_by_key(|(_, key)| key.expire_at),
            VictimOrder::Random => eligible.nth(cx.rng.below(run.len() as u64) as usize),
            VictimOrder::Adaptive => {
                let model = self.model.as_mut()?;
                if let Some(ticks) = model.begin_observation() {
                    for key in run {
                        model.observe(key.bits, ticks * keys as f64 / run.len() as f64);
                    }
                }
                let victim = eligible.max_by_key(|(_, key)| model.score(key.bits, key.bytes as usize));
                victim.inspect(|(_, key)| model.evicted(cx.sample[key.record].id, key.bits))
            }
            VictimOrder::Queues => {
                for (_, key) in eligible {
                    self.queues.add_candidate(key.bits, DbIndex(0), || cx.sample[key.record].id);
                }
                return self.choose_from_queues(&cx.sample, attempt);
            }
        };
        victim.map(|(position, _)| position)
    }

    fn choose_from_queues(&mut self, sample: &Sample, attempt: usize) -> Option<usize> {
        let keys = self.keys();
        let oldest = self.queues.pop_oldest(keys)?;
        let position = usize::from(sample[sample.find(oldest.candidate.hash)?].positions[self.number]);
        let key = self.residents.get_mut(position)?;
        match self.queues.verdict_for(oldest, key.bits, attempt < GRANTS_MAX, keys) {
            Verdict::Outdated => {}
            Verdict::Keep(bits) => key.bits = bits,
            Verdict::Evict => return Some(position),
        }
        None
    }

    #[cfg(test)]
    pub(super) fn check_invariants(&self, sample: &Sample) {
        assert_eq!(self.bytes, self.residents.iter().map(|key| key.bytes as usize).sum::<usize>());
        for (position, key) in self.residents.iter().enumerate() {
            assert_eq!(usize::from(sample[key.record].positions[self.number]), position);
            assert_eq!(sample.find(sample[key.record].id), Some(key.record));
        }
    }
}
