//! The expiry index, which orders hashes with expiring fields, or a table's segments, by time.
//!
//! A record is a time and 40 bits of a hash, by which the table finds the entry or segment again. Records are stored
//! unsorted in leaves of up to 256; a leaf covers an interval of (expiry, hash bits) and packs a record into 64 bits,
//! as the milliseconds since the leaf's base (24 bits) and the hash bits. Adding and removing cost a search among
//! leaves and a scan of one leaf; due records are taken leaf by leaf, from the first.

mod leaves;

use super::alloc::good_size;
use leaves::{FIRST, Leaf, Leaves, Position};

const LEAF_MAX: usize = 256;
const SPAN_BITS: u32 = 24;
const SPAN: i64 = 1 << SPAN_BITS;
const HASH_BITS: u32 = 40;
const MEMORY_SAMPLES: usize = 256;

/// An ordered multiset of (expiry in ms, 40 hash bits).
#[derive(Debug, Default)]
pub struct ExpiryIndex {
    leaves: Leaves,
    len: usize,
    /// The earliest expiry in `leaves`.
    first: Option<i64>,
    /// Indexes adopted by `join`. Their records count as part of this index until `merge` has moved them.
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

    /// Adopts all records of `other` without moving them. Later calls of `merge` move them into this index's own
    /// leaves.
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

    /// Moves one leaf of the records adopted by `join` into this index's own leaves.
    pub fn merge(&mut self) {
        let Some(other) = self.joined.last_mut() else { return };
        let leaf = other.leaves.remove(FIRST);
        other.update_first();
        other.len -= leaf.records.len();
        if other.len == 0 {
            self.joined.pop();
        }
        for (at, hash) in unpack_all(&leaf) {
            self.insert(at, hash);
        }
    }

    /// Returns the position of the leaf that covers the record (`at`, `hash`), and the record in that leaf's packed
    /// form.
    #[inline]
    fn locate(&self, at: i64, hash: u64) -> Option<(Position, u64)> {
        let position = self.leaves.find((at, hash))?;
        let base = self.leaves[position].key.0;
        (at.abs_diff(base) >> SPAN_BITS == 0).then(|| (position, record(at, base, hash)))
    }

    /// Adds a record for a key that expires at `at`. `hash` holds 40 bits of the key's hash.
    pub fn insert(&mut self, at: i64, hash: u64) {
        debug_assert!(hash >> HASH_BITS == 0);
        self.first = Some(self.first.map_or(at, |first| first.min(at)));
        self.len += 1;
        match self.locate(at, hash).map(|(position, record)| (&mut self.leaves[position].records, record)) {
            Some((records, record)) if records.len() < LEAF_MAX => push(records, record),
            _ => self.insert_with_new_leaf(at, hash),
        }
    }

    #[cold]
    fn insert_with_new_leaf(&mut self, at: i64, hash: u64) {
        let Some((position, packed)) = self.locate(at, hash) else {
            // The new leaf must start after the time span of the preceding leaf, which may hold records up to the end
            // of that span.
            let before = self.leaves.find((at, hash));
            let base_min = before.map_or(i64::MIN, |before| self.leaves[before].key.0 + SPAN);
            let base = (at >> SPAN_BITS << SPAN_BITS).max(base_min);
            return self.leaves.insert(before, Leaf { key: (base, 0), records: vec![record(at, base, hash)] });
        };
        let Leaf { key: (base, _), records } = &mut self.leaves[position];
        push(records, packed);
        if records.len() > LEAF_MAX {
            let key = unpack(*records.select_nth_unstable(LEAF_MAX / 2).1, *base);
            let right = records.drain(LEAF_MAX / 2..).map(|packed| unpack(packed, *base));
            let right = right.map(|(at, hash)| record(at, key.0, hash)).collect();
            records.shrink_to_fit();
            self.leaves.insert(Some(position), Leaf { key, records: right });
        }
    }

    /// Removes one record; false if it does not exist.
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
        if !self.locate(at, hash).is_some_and(|(position, record)| self.remove_from(position, record)) {
            return false;
        }
        if self.first == Some(at) {
            self.update_first();
        }
        self.len -= 1;
        true
    }

    fn remove_from(&mut self, position: Position, record: u64) -> bool {
        let records = &mut self.leaves[position].records;
        let Some(index) = index_of(records, record) else { return false };
        records.swap_remove(index);
        if records.is_empty() {
            self.leaves.remove(position);
        } else if records.len() < records.capacity() / 2 {
            records.shrink_to(records.len() + records.len() / 4);
            self.join_next(position);
        }
        true
    }

    /// Merges the next leaf into this one if both are small, so that removals do not leave many sparse leaves.
    fn join_next(&mut self, position: Position) {
        let Some(next) = self.leaves.after(position) else { return };
        let base = self.leaves[position].key.0;
        if self.leaves[position].records.len() + self.leaves[next].records.len() > LEAF_MAX / 2
            || unpack_all(&self.leaves[next]).any(|(at, _)| at.abs_diff(base) >> SPAN_BITS != 0)
        {
            return;
        }
        // Removing a leaf shifts only later leaves, so `position` stays valid.
        let next = self.leaves.remove(next);
        let records = &mut self.leaves[position].records;
        records.reserve_exact(next.records.len());
        records.extend(unpack_all(&next).map(|(at, hash)| record(at, base, hash)));
    }

    /// The earliest expiry.
    #[inline]
    pub fn next_due(&self) -> Option<i64> {
        if !self.joined.is_empty() {
            return self.first().map(|(at, _)| at);
        }
        self.first
    }

    fn update_first(&mut self) {
        self.first = self.own_first().map(|(at, _)| at);
    }

    /// The first record.
    pub(crate) fn first(&self) -> Option<(i64, u64)> {
        self.joined.iter().filter_map(ExpiryIndex::first).chain(self.own_first()).min()
    }

    fn own_first(&self) -> Option<(i64, u64)> {
        // The expiry time is in a packed record's highest bits, so the smallest record of the first leaf expires first.
        self.leaves.iter().next().and_then(|leaf| Some(unpack(*leaf.records.iter().min()?, leaf.key.0)))
    }

    /// The records at these indexes, which must be ascending. Takes time in proportion to the number of leaves.
    pub(crate) fn select(&self, indexes: impl IntoIterator<Item = usize>) -> impl Iterator<Item = (i64, u64)> {
        let mut leaves = self.joined.iter().chain([self]).flat_map(|index| index.leaves.iter()).peekable();
        let mut passed = 0;
        indexes.into_iter().filter_map(move |index| {
            while let Some(leaf) = leaves.next_if(|leaf| passed + leaf.records.len() <= index) {
                passed += leaf.records.len();
            }
            leaves.peek().map(|leaf| unpack(leaf.records[index - passed], leaf.key.0))
        })
    }

    /// Removes up to `limit` records whose expiry is at or before `now`, earliest leaves first, and appends them to
    /// `due`.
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
        while left > 0 && self.len > 0 {
            let first = &mut self.leaves[FIRST];
            let base = first.key.0;
            if base > now {
                return;
            }
            let before = due.len();
            first.records.retain(|&r| {
                let (at, hash) = unpack(r, base);
                let take = at <= now && left > 0;
                if take {
                    due.push((at, hash));
                    left -= 1;
                }
                !take
            });
            if first.records.is_empty() {
                self.leaves.remove(FIRST);
            }
            if due.len() == before {
                return;
            }
            self.len -= due.len() - before;
            self.update_first();
        }
    }

    /// Bytes of the index's own allocations: exact up to a few hundred leaves, and otherwise extrapolated from a
    /// sample.
    pub(crate) fn memory_bytes(&self) -> usize {
        let samples = self.leaves.len().min(MEMORY_SAMPLES);
        let bytes: usize = self.leaves.iter().take(samples).map(|leaf| leaf.records.capacity() * 8 + 48).sum();
        let own = if samples == 0 { 0 } else { (bytes as u128 * self.leaves.len() as u128 / samples as u128) as usize };
        own + self.joined.iter().map(ExpiryIndex::memory_bytes).sum::<usize>()
    }

    /// Panics unless every record lies in its leaf's interval.
    pub fn check_invariants(&self) {
        self.leaves.check_invariants();
        let mut later = self.leaves.iter().skip(1);
        for leaf in self.leaves.iter() {
            assert!((1..=LEAF_MAX).contains(&leaf.records.len()));
            let end = later.next().map(|next| next.key);
            assert!(unpack_all(leaf).all(|whole| whole >= leaf.key && end.is_none_or(|end| whole < end)));
        }
        let total: usize = self.leaves.iter().map(|leaf| leaf.records.len()).sum();
        assert_eq!(total, self.len);
        assert!(self.joined.iter().all(|other| other.len > 0 && other.joined.is_empty()));
        for index in self.joined.iter() {
            index.check_invariants();
        }
    }
}

#[inline]
fn push(records: &mut Vec<u64>, record: u64) {
    if records.len() == records.capacity() {
        records.reserve_exact(good_size((records.len() + 3) * 8) / 8 - records.len());
    }
    records.push(record);
}

fn index_of(leaf: &[u64], wanted: u64) -> Option<usize> {
    let lacks = |line: &&[u64; 8]| line.iter().fold(true, |lacks, &record| lacks & (record != wanted));
    let start = 8 * leaf.as_chunks().0.iter().take_while(lacks).count();
    leaf[start..].iter().position(|&record| record == wanted).map(|index| start + index)
}

fn record(at: i64, base: i64, hash: u64) -> u64 {
    let delta = at.wrapping_sub(base) as u64;
    debug_assert!(delta >> SPAN_BITS == 0);
    delta << HASH_BITS | hash
}

fn unpack_all(leaf: &Leaf) -> impl Iterator<Item = (i64, u64)> {
    leaf.records.iter().map(|&record| unpack(record, leaf.key.0))
}

fn unpack(record: u64, base: i64) -> (i64, u64) {
    (base + (record >> HASH_BITS) as i64, record & ((1 << HASH_BITS) - 1))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::base::Rng;

    #[test]
    fn it_behaves_as_an_ordered_multiset() {
        let mut rng = Rng::new(23);
        // The spread of the expiry times, and their advance per step.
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
                        // Merges a second index whose records interleave with these.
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
        // A split gives the second half of the first time block its own leaf, whose span extends into the next block.
        let times: Vec<i64> = (0..600).map(|n| n * (BLOCK / 600)).chain([BLOCK + 1, BLOCK * 2 - 1]).collect();
        for &at in times.iter() {
            index.insert(at, 7);
        }
        index.check_invariants();
        for &at in times.iter() {
            assert!(index.remove(at, 7), "{at}");
        }
        assert!(index.is_empty());
    }

    #[test]
    fn leaves_stay_compact_after_random_removals() {
        let (mut index, mut rng) = (ExpiryIndex::default(), Rng::new(5));
        let count = if cfg!(miri) { 2000 } else { 100_000 };
        let mut left: Vec<(i64, u64)> = (0..count).map(|n| (n * 1000, rng.below(1 << HASH_BITS))).collect();
        left.sort_by_key(|&(_, hash)| hash);
        for &(at, hash) in left.iter() {
            index.insert(at, hash);
        }
        while left.len() > count as usize / 50 {
            let (at, hash) = left.swap_remove(rng.below(left.len() as u64) as usize);
            assert!(index.remove(at, hash));
        }
        index.check_invariants();
        let bytes = index.memory_bytes() / left.len();
        assert!(bytes < 16, "{bytes} bytes a record, {} leaves", index.leaves.len());
    }
}
