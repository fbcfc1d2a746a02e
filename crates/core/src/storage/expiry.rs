//! The expiry index: which keys are due, in order of time, at about eight bytes a key.
//!
//! A record is a key's expiry and 40 bits of its hash, by which the table finds the entry again. Records lie unsorted
//! in leaves of up to 256; a leaf covers an interval of (expiry, hash bits) and packs a record into 64 bits, as the
//! milliseconds since the leaf's base (24 bits) and the hash bits. Adding and removing cost a search among leaves and a
//! look through one; due records are taken leaf by leaf, from the first.

use std::cell::Cell;
use std::collections::BTreeMap;

use super::alloc::good_size;
use super::prefetch::prefetch;

const LEAF_MAX: usize = 256;
const SPAN_BITS: u32 = 24;
const SPAN: i64 = 1 << SPAN_BITS;
const HASH_BITS: u32 = 40;
const MEMORY_SAMPLES: usize = 256;

/// An ordered multiset of (expiry in ms, 40 hash bits).
#[derive(Debug, Default)]
pub struct ExpiryIndex {
    leaves: BTreeMap<(i64, u64), Vec<u64>>,
    len: usize,
    /// The earliest expiry, if it is known: looking for it means going through the first leaf.
    first: Cell<Option<i64>>,
    /// Indexes whose records belong here too, until `merge` has moved them.
    joined: Vec<ExpiryIndex>,
}

impl ExpiryIndex {
    /// Number of records: the keys with an expiry.
    pub fn len(&self) -> usize {
        self.len + self.joined.iter().map(ExpiryIndex::len).sum::<usize>()
    }

    /// Does no key expire?
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.len == 0 && self.joined.is_empty()
    }

    /// Adopts all records of another index without moving them. `merge` integrates them later.
    pub fn join(&mut self, mut other: ExpiryIndex) {
        self.joined.append(&mut other.joined);
        if other.len > 0 {
            self.joined.push(other);
        }
    }

    /// Are there records that `merge` has not moved yet?
    pub fn is_joined(&self) -> bool {
        !self.joined.is_empty()
    }

    /// Integrates one leaf of the records adopted by `join`.
    pub fn merge(&mut self) {
        let Some(other) = self.joined.last_mut() else { return };
        let leaf = other.leaves.pop_first();
        other.first.set(None);
        other.len -= leaf.as_ref().map_or(0, |(_, leaf)| leaf.len());
        if other.len == 0 {
            self.joined.pop();
        }
        if let Some((key, leaf)) = leaf {
            leaf.into_iter().map(|record| unpack(record, key.0)).for_each(|(at, hash)| self.insert(at, hash));
        }
    }

    fn leaf_of(&mut self, at: i64, hash: u64) -> Option<((i64, u64), &mut Vec<u64>)> {
        // With one TTL for all keys, new records belong to the last leaf.
        let (key, leaf) = match *self.leaves.last_key_value()?.0 {
            last if last <= (at, hash) => (last, self.leaves.last_entry()?.into_mut()),
            _ => self.leaves.range_mut(..=(at, hash)).next_back().map(|(&key, leaf)| (key, leaf))?,
        };
        (at.abs_diff(key.0) >> SPAN_BITS == 0).then_some((key, leaf))
    }

    /// Notes that a key expires at `at`. `hash` holds 40 bits.
    pub fn insert(&mut self, at: i64, hash: u64) {
        debug_assert!(hash >> HASH_BITS == 0);
        if self.len == 0 || self.first.get().is_some_and(|first| at < first) {
            self.first.set(Some(at));
        }
        self.len += 1;
        let Some((key, leaf)) = self.leaf_of(at, hash) else {
            // The leaf before may hold records up to the end of its span.
            let before = self.leaves.range(..=(at, hash)).next_back().map_or(i64::MIN, |(key, _)| key.0 + SPAN);
            let base = (at >> SPAN_BITS << SPAN_BITS).max(before);
            self.leaves.insert((base, 0), vec![record(at, base, hash)]);
            return;
        };
        if leaf.len() == leaf.capacity() {
            leaf.reserve_exact(good_size((leaf.len() + 3) * 8) / 8 - leaf.len());
        }
        leaf.push(record(at, key.0, hash));
        if leaf.len() > LEAF_MAX {
            leaf.select_nth_unstable(LEAF_MAX / 2);
            let right = leaf.split_off(LEAF_MAX / 2);
            leaf.shrink_to_fit();
            let (first_at, first_hash) = unpack(right[0], key.0);
            let right = right.into_iter().map(|r| unpack(r, key.0)).map(|(at, hash)| record(at, first_at, hash));
            self.leaves.insert((first_at, first_hash), right.collect());
        }
    }

    /// Forgets one record; false if there is none such.
    pub fn remove(&mut self, at: i64, hash: u64) -> bool {
        self.remove_own(at, hash) || !self.joined.is_empty() && self.remove_joined(at, hash)
    }

    #[cold]
    fn remove_joined(&mut self, at: i64, hash: u64) -> bool {
        let was_there = self.joined.iter_mut().any(|other| other.remove(at, hash));
        self.joined.retain(|other| other.len > 0);
        was_there
    }

    fn remove_own(&mut self, at: i64, hash: u64) -> bool {
        let Some((key, leaf)) = self.leaf_of(at, hash) else { return false };
        let wanted = record(at, key.0, hash);
        let Some(index) = position(leaf, wanted) else { return false };
        leaf.swap_remove(index);
        if leaf.is_empty() {
            self.leaves.remove(&key);
        } else if leaf.len() < leaf.capacity() / 2 {
            leaf.shrink_to(leaf.len() + leaf.len() / 4);
            self.join_next(key);
        }
        if self.first.get() == Some(at) {
            self.first.set(None);
        }
        self.len -= 1;
        true
    }

    /// Takes the records of the next leaf into this one where both are small, so that many removals leave no trail of leaves.
    fn join_next(&mut self, key: (i64, u64)) {
        let mut leaves = self.leaves.range_mut(key..);
        let (Some((_, leaf)), Some((&next_key, next))) = (leaves.next(), leaves.next()) else { return };
        let last = next.iter().max().map_or(next_key.0, |&record| unpack(record, next_key.0).0);
        if leaf.len() + next.len() > LEAF_MAX / 2 || last.abs_diff(key.0) >> SPAN_BITS != 0 {
            return;
        }
        leaf.reserve_exact(next.len());
        leaf.extend(next.iter().map(|&r| unpack(r, next_key.0)).map(|(at, hash)| record(at, key.0, hash)));
        self.leaves.remove(&next_key);
    }

    /// The earliest expiry.
    #[inline]
    pub fn next_due(&self) -> Option<i64> {
        if !self.joined.is_empty() {
            return self.first().map(|(at, _)| at);
        }
        if self.len == 0 {
            return None;
        }
        self.first.get().or_else(|| self.find_first())
    }

    #[cold]
    fn find_first(&self) -> Option<i64> {
        self.first.set(self.first().map(|(at, _)| at));
        self.first.get()
    }

    /// The first record.
    pub fn first(&self) -> Option<(i64, u64)> {
        // Records begin with the time.
        let own = self.leaves.first_key_value();
        let own = own.and_then(|(key, leaf)| leaf.iter().min().map(|&record| unpack(record, key.0)));
        self.joined.iter().filter_map(ExpiryIndex::first).chain(own).min()
    }

    /// The records at these indexes, which must be ascending. Takes time in proportion to the number of leaves.
    pub(crate) fn select(&self, indexes: impl IntoIterator<Item = usize>) -> impl Iterator<Item = (i64, u64)> {
        let mut leaves = self.joined.iter().chain([self]).flat_map(|index| &index.leaves).peekable();
        let mut passed = 0;
        indexes.into_iter().filter_map(move |index| {
            while let Some((_, leaf)) = leaves.next_if(|(_, leaf)| passed + leaf.len() <= index) {
                passed += leaf.len();
            }
            leaves.peek().map(|(key, leaf)| unpack(leaf[index - passed], key.0))
        })
    }

    /// Takes up to `limit` records due at or before `now` into `due`, earliest leaves first.
    pub fn pop_due(&mut self, now: i64, limit: usize, due: &mut Vec<(i64, u64)>) {
        let before = due.len();
        self.pop_own_due(now, limit, due);
        for other in &mut self.joined {
            other.pop_due(now, limit - (due.len() - before), due);
        }
        self.joined.retain(|other| other.len > 0);
    }

    fn pop_own_due(&mut self, now: i64, limit: usize, due: &mut Vec<(i64, u64)>) {
        let mut left = limit;
        while left > 0 {
            let Some(mut first) = self.leaves.first_entry() else { return };
            let base = first.key().0;
            if base > now {
                return;
            }
            let before = due.len();
            first.get_mut().retain(|&r| {
                let (at, hash) = unpack(r, base);
                let take = at <= now && left > 0;
                if take {
                    due.push((at, hash));
                    left -= 1;
                }
                !take
            });
            if first.get().is_empty() {
                first.remove();
            }
            if due.len() == before {
                return;
            }
            self.len -= due.len() - before;
            self.first.set(None);
        }
    }

    /// Bytes of the index's own allocations: exact up to a few hundred leaves, above that an estimate from as many.
    pub fn memory_bytes(&self) -> usize {
        let samples = self.leaves.len().min(MEMORY_SAMPLES);
        let bytes: usize = self.leaves.values().take(samples).map(|leaf| leaf.capacity() * 8 + 48).sum();
        let own = if samples == 0 { 0 } else { (bytes as u128 * self.leaves.len() as u128 / samples as u128) as usize };
        own + self.joined.iter().map(ExpiryIndex::memory_bytes).sum::<usize>()
    }

    /// Panics unless every record lies in its leaf's interval.
    pub fn check_invariants(&self) {
        let keys: Vec<_> = self.leaves.keys().copied().collect();
        let mut total = 0;
        for (index, (&key, leaf)) in self.leaves.iter().enumerate() {
            assert!(!leaf.is_empty() && leaf.len() <= LEAF_MAX);
            total += leaf.len();
            for &r in leaf {
                let whole = unpack(r, key.0);
                assert!(whole >= key && keys.get(index + 1).is_none_or(|next| whole < *next));
            }
        }
        assert_eq!(total, self.len);
        assert!(self.joined.iter().all(|other| other.len > 0 && other.joined.is_empty()));
        self.joined.iter().for_each(ExpiryIndex::check_invariants);
    }
}

/// Finds a record in a leaf, which is usually not in the CPU cache.
fn position(leaf: &[u64], wanted: u64) -> Option<usize> {
    leaf.chunks(8).for_each(|line| prefetch(line.as_ptr().cast()));
    let lacks = |line: &&[u64; 8]| line.iter().fold(true, |lacks, &record| lacks & (record != wanted));
    let start = 8 * leaf.as_chunks().0.iter().take_while(lacks).count();
    leaf[start..].iter().position(|&record| record == wanted).map(|index| start + index)
}

fn record(at: i64, base: i64, hash: u64) -> u64 {
    let delta = at.wrapping_sub(base) as u64;
    debug_assert!(delta >> SPAN_BITS == 0);
    delta << HASH_BITS | hash
}

fn unpack(record: u64, base: i64) -> (i64, u64) {
    (base + (record >> HASH_BITS) as i64, record & ((1 << HASH_BITS) - 1))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::base::rng::Rng;

    #[test]
    fn it_behaves_as_an_ordered_multiset() {
        let mut rng = Rng::new(23);
        // How far apart times are, and how far they move on with each step.
        for (spread, drift) in [(1u64, 0), (50, 0), (100_000, 0), (1 << 25, 1 << 12), (1 << 40, 0)] {
            let mut index = ExpiryIndex::default();
            let mut model: BTreeMap<(i64, u64), usize> = BTreeMap::new();
            for step in 0..if cfg!(miri) { 300 } else { 8000i64 } {
                let at = rng.below(spread) as i64 + step * drift;
                let hash = rng.below(1 << 40);
                match rng.below(10) {
                    0..6 => {
                        index.insert(at, hash);
                        *model.entry((at, hash)).or_default() += 1;
                    }
                    6..9 => {
                        let pick = model.range((at, hash)..).next().map(|(&key, _)| key);
                        let (at, hash) = pick.unwrap_or((at, hash));
                        let had = model.get(&(at, hash)).copied().unwrap_or(0);
                        assert_eq!(index.remove(at, hash), had > 0);
                        match had {
                            0 => {}
                            1 => {
                                model.remove(&(at, hash));
                            }
                            _ => {
                                model.insert((at, hash), had - 1);
                            }
                        }
                    }
                    9 if step % 50 == 0 => {
                        // Another index comes in, and is merged in between.
                        let mut other = ExpiryIndex::default();
                        for _ in 0..rng.below(700) {
                            let (at, hash) = (rng.below(spread) as i64 + step * drift, rng.below(1 << 40));
                            other.insert(at, hash);
                            *model.entry((at, hash)).or_default() += 1;
                        }
                        index.join(other);
                    }
                    _ => {
                        index.merge();
                        let now = at / 8;
                        let mut due = Vec::new();
                        index.pop_due(now, 40, &mut due);
                        assert!(due.len() == 40 || model.range(..=(now, u64::MAX)).count() <= due.len());
                        for key in due {
                            assert!(key.0 <= now && model.contains_key(&key));
                            let left = model[&key] - 1;
                            if left == 0 {
                                model.remove(&key);
                            } else {
                                model.insert(key, left);
                            }
                        }
                    }
                }
                if step % 64 == 0 {
                    index.check_invariants();
                }
                assert_eq!(index.len(), model.values().sum::<usize>());
                assert_eq!(index.next_due(), model.keys().next().map(|key| key.0));
                assert_eq!(index.first(), model.keys().next().copied());
            }
        }
    }

    #[test]
    fn leaves_never_overlap() {
        const BLOCK: i64 = 1 << SPAN_BITS;
        let mut index = ExpiryIndex::default();
        // The second half of the first block gets a leaf of its own, which takes in the beginning of the next block, too.
        let times: Vec<i64> = (0..600).map(|n| n * (BLOCK / 600)).chain([BLOCK + 1, BLOCK * 2 - 1]).collect();
        times.iter().for_each(|&at| index.insert(at, 7));
        index.check_invariants();
        times.iter().for_each(|&at| assert!(index.remove(at, 7), "{at}"));
        assert!(index.is_empty());
    }

    #[test]
    fn what_random_removals_leave_is_packed() {
        let (mut index, mut rng) = (ExpiryIndex::default(), Rng::new(5));
        let count = if cfg!(miri) { 2000 } else { 100_000 };
        let mut left: Vec<(i64, u64)> = (0..count).map(|n| (n * 1000, rng.below(1 << HASH_BITS))).collect();
        left.iter().for_each(|&(at, hash)| index.insert(at, hash));
        while left.len() > count as usize / 50 {
            let (at, hash) = left.swap_remove(rng.below(left.len() as u64) as usize);
            assert!(index.remove(at, hash));
        }
        index.check_invariants();
        let bytes = index.memory_bytes() / left.len();
        assert!(bytes < 16, "{bytes} bytes a record, {} leaves", index.leaves.len());
    }
}
