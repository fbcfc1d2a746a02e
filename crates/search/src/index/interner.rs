//! Assigns dense ids to byte strings: to keys, words and tags.
//!
//! The table uses linear hashing: each insertion splits at most one bucket, so there is never a full rehash.

use rapidhash::v3::{RapidSecrets, rapidhash_v3_nano_inline};

use super::column::{Cell, Column, SmallBytes};
use super::id_set::IdSet;

/// An id that is never assigned to a string.
pub(crate) const NO_ID: u32 = 0;

/// A set of strings, each with an id that is stable until its removal. The smallest free id is assigned first.
pub(crate) struct Interner {
    secrets: RapidSecrets,
    slots: Column<Slot>,
    /// For each hash bucket, the first ID in its chain.
    buckets: Column<u32>,
    bucket_count: u32,
    /// The first ID that has never been assigned.
    end: u32,
    free: IdSet,
    /// No id below this one is free.
    free_min: u32,
}

#[derive(Clone)]
struct Slot {
    bytes: Option<SmallBytes>,
    hash: u32,
    next: u32,
}

impl Interner {
    pub(crate) fn new(seed: u64) -> Interner {
        Interner {
            secrets: RapidSecrets::seed(seed),
            slots: Column::default(),
            buckets: Column::default(),
            bucket_count: 1,
            end: 1,
            free: IdSet::default(),
            free_min: 1,
        }
    }

    pub(crate) fn len(&self) -> usize {
        self.end as usize - 1 - self.free.len()
    }

    /// An upper bound on the assigned IDs.
    pub(crate) fn end(&self) -> u32 {
        self.end
    }

    /// The string with this ID; empty if the ID is free.
    #[inline]
    pub(crate) fn bytes(&self, id: u32) -> &[u8] {
        self.slots.get(id).bytes.as_deref().unwrap_or_default()
    }

    /// The seeded hash of a string.
    pub(crate) fn hash(&self, bytes: &[u8]) -> u64 {
        rapidhash_v3_nano_inline::<true, true>(bytes, &self.secrets)
    }

    pub(crate) fn find(&self, bytes: &[u8]) -> Option<u32> {
        self.find_hashed(bytes, self.hash(bytes) as u32)
    }

    /// Adds a string if it is absent. Returns its ID, and whether the string is new.
    pub(crate) fn intern(&mut self, bytes: &[u8]) -> (u32, bool) {
        let hash = self.hash(bytes) as u32;
        if let Some(id) = self.find_hashed(bytes, hash) {
            return (id, false);
        }
        let id = self.free.next(self.free_min).unwrap_or(self.end);
        self.free.remove(id);
        self.free_min = id + 1;
        self.end = self.end.max(id + 1);
        let next = self.buckets.replace(self.bucket_of(hash), id);
        self.slots.replace(id, Slot { bytes: Some(bytes.into()), hash, next });
        if self.len() > self.bucket_count as usize {
            let split = self.bucket_count - (1 << self.bucket_count.ilog2());
            self.bucket_count += 1;
            self.redistribute(split);
        }
        (id, true)
    }

    /// Frees an id that is in use.
    pub(crate) fn remove(&mut self, id: u32) {
        let Slot { hash, next, .. } = self.slots.take(id);
        let bucket = self.bucket_of(hash);
        let previous = self.chain(bucket).find_map(|(other, slot)| (slot.next == id).then_some(other));
        match previous {
            Some(previous) => self.slots.update(previous, |slot| slot.next = next),
            None => self.buckets.update(bucket, |first| *first = next),
        }
        self.free.insert(id);
        self.free_min = self.free_min.min(id);
        while self.bucket_count as usize > 2 * self.len() + 1 {
            self.bucket_count -= 1;
            self.redistribute(self.bucket_count);
        }
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.slots.memory_bytes() + self.buckets.memory_bytes() + self.free.memory_bytes()
    }

    fn find_hashed(&self, bytes: &[u8], hash: u32) -> Option<u32> {
        let is_equal = |slot: &Slot| slot.hash == hash && slot.bytes.as_deref() == Some(bytes);
        self.chain(self.bucket_of(hash)).find_map(|(id, slot)| is_equal(slot).then_some(id))
    }

    fn bucket_of(&self, hash: u32) -> u32 {
        let mask = self.bucket_count.next_power_of_two() - 1;
        if hash & mask < self.bucket_count { hash & mask } else { hash & (mask >> 1) }
    }

    fn chain(&self, bucket: u32) -> impl Iterator<Item = (u32, &Slot)> {
        let link = |id| (id != NO_ID).then(|| (id, self.slots.get(id)));
        std::iter::successors(link(*self.buckets.get(bucket)), move |(_, slot)| link(slot.next))
    }

    /// Rehashes the strings of a bucket for the current number of buckets.
    fn redistribute(&mut self, bucket: u32) {
        let mut id = self.buckets.take(bucket);
        while id != NO_ID {
            let next = self.buckets.replace(self.bucket_of(self.slots.get(id).hash), id);
            id = self.slots.update(id, |slot| std::mem::replace(&mut slot.next, next));
        }
    }

    /// The ids in use. Panics unless looking up each ID's string returns that ID.
    #[cfg(test)]
    pub(crate) fn checked_ids(&self) -> Vec<u32> {
        let ids: Vec<u32> = self.slots.checked_cells().into_iter().map(|(id, _)| id).collect();
        assert_eq!(ids.len(), self.len());
        assert_eq!((0..self.bucket_count).map(|bucket| self.chain(bucket).count()).sum::<usize>(), ids.len());
        assert!(ids.iter().all(|&id| self.find(self.bytes(id)) == Some(id)));
        ids
    }
}

impl Cell for Slot {
    const VACANT: Slot = Slot { bytes: None, hash: 0, next: NO_ID };

    fn is_vacant(&self) -> bool {
        self.bytes.is_none()
    }

    fn heap_bytes(&self) -> usize {
        self.bytes.heap_bytes()
    }
}
