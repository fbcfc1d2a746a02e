//! The sampled keys that any simulated cache holds. They are stored in a chained hash table of fixed capacity, whose
//! records never move.

use std::ops::{Index, IndexMut, Range};

use super::FACTORS;
use crate::keyspace::footprint;

/// The sentinel value for a missing record or position. It exceeds every valid index.
pub(super) const NONE: u16 = u16::MAX;

#[derive(Clone, Copy, Debug)]
pub(super) struct Record {
    pub(crate) id: u64,
    /// The TTL of the key's last write, which a simulated refill reuses. Zero if that write had no TTL, or one too long
    /// for 32 bits.
    pub(crate) ttl_ms: u32,
    /// Did the real cache miss, so that the next write is a refill?
    pub(crate) awaits_refill: bool,
    /// The key's index in each miniature.
    pub(crate) positions: [u16; FACTORS.len()],
    next: u16,
}

#[derive(Debug)]
pub(super) struct Sample {
    records: Vec<Record>,
    heads: Vec<u16>,
    free: u16,
}

impl Sample {
    /// Creates an empty table. `capacity` must be a power of two.
    pub(super) fn new(capacity: usize) -> Sample {
        Sample { records: Vec::with_capacity(capacity), heads: vec![NONE; capacity], free: NONE }
    }

    pub(super) fn memory_bytes(&self) -> usize {
        footprint::of_vec(&self.records) + footprint::of_vec(&self.heads)
    }

    /// The indexes of all records, including free records, which have no positions.
    pub(super) fn indexes(&self) -> Range<u16> {
        0..self.records.len() as u16
    }

    pub(super) fn is_full(&self) -> bool {
        self.free == NONE && self.records.len() == self.heads.len()
    }

    #[inline]
    pub(super) fn find(&self, id: u64) -> Option<u16> {
        let mut index = self.heads[self.bucket(id)];
        while self.records.get(usize::from(index))?.id != id {
            index = self[index].next;
        }
        Some(index)
    }

    /// Adds a record for this key ID, and returns its index. The table must not be full.
    pub(super) fn insert(&mut self, id: u64) -> u16 {
        let bucket = self.bucket(id);
        let mut index = self.free;
        let record = Record { id, ttl_ms: 0, awaits_refill: false, positions: [NONE; _], next: self.heads[bucket] };
        if index == NONE {
            index = self.records.len() as u16;
            self.records.push(record);
        } else {
            self.free = std::mem::replace(&mut self[index], record).next;
        }
        self.heads[bucket] = index;
        index
    }

    /// Frees a record unless a miniature still holds its key.
    pub(super) fn release(&mut self, index: u16) {
        let Record { id, next, positions, .. } = self[index];
        if positions != [NONE; FACTORS.len()] {
            return;
        }
        let bucket = self.bucket(id);
        let mut link = &mut self.heads[bucket];
        while *link != index {
            let previous = usize::from(*link);
            link = &mut self.records[previous].next;
        }
        *link = next;
        self[index].next = std::mem::replace(&mut self.free, index);
    }

    #[inline]
    fn bucket(&self, id: u64) -> usize {
        (id >> 16) as usize & (self.heads.len() - 1)
    }
}

impl Index<u16> for Sample {
    type Output = Record;

    #[inline]
    fn index(&self, index: u16) -> &Record {
        &self.records[usize::from(index)]
    }
}

impl IndexMut<u16> for Sample {
    #[inline]
    fn index_mut(&mut self, index: u16) -> &mut Record {
        &mut self.records[usize::from(index)]
    }
}
