//! A set of hash slots: the bitmap of the bus, and the ranges that nodes.conf and replies show.

use std::fmt;
use std::ops::RangeInclusive;

use crate::base::{SLOTS, Slot};

/// The size of the slot bitmap, in bytes.
pub(crate) const SLOT_SET_BYTES: usize = SLOTS / 8;

/// A set of slots. Slot `n` is bit `n % 8`, counted from the lowest, of byte `n / 8`, as on the bus.
#[derive(Clone, PartialEq, Eq)]
pub struct SlotSet {
    bits: [u8; SLOT_SET_BYTES],
}

impl Default for SlotSet {
    fn default() -> SlotSet {
        SlotSet { bits: [0; SLOT_SET_BYTES] }
    }
}

impl SlotSet {
    /// The set with this bitmap.
    pub fn from_bytes(bits: &[u8; SLOT_SET_BYTES]) -> SlotSet {
        SlotSet { bits: *bits }
    }

    /// The bitmap.
    pub fn as_bytes(&self) -> &[u8; SLOT_SET_BYTES] {
        &self.bits
    }

    /// Is this slot in the set?
    #[inline]
    pub fn has(&self, slot: Slot) -> bool {
        self.bits[slot.index() / 8] >> (slot.index() % 8) & 1 != 0
    }

    /// Adds a slot.
    pub fn insert(&mut self, slot: Slot) {
        self.bits[slot.index() / 8] |= 1 << (slot.index() % 8);
    }

    /// Takes a slot out.
    pub fn remove(&mut self, slot: Slot) {
        self.bits[slot.index() / 8] &= !(1 << (slot.index() % 8));
    }

    /// The number of slots in the set.
    pub fn len(&self) -> usize {
        self.words().map(|word| word.count_ones() as usize).sum()
    }

    /// Is no slot in the set?
    pub fn is_empty(&self) -> bool {
        self.words().all(|word| word == 0)
    }

    /// The slots in order.
    pub fn iter(&self) -> impl Iterator<Item = Slot> + '_ {
        ones(self.words()).filter_map(|index| Slot::new(index as u64))
    }

    /// The slots as maximal ranges, in ascending order.
    pub fn ranges(&self) -> Vec<RangeInclusive<usize>> {
        // A range begins or ends where a bit differs from the one before it.
        let previous_words = std::iter::once(0).chain(self.words());
        let changes = self.words().zip(previous_words).map(|(word, previous)| {
            let preceding_bits = (word << 1) | (previous >> 63);
            word ^ preceding_bits
        });
        let mut edges = ones(changes);
        let mut ranges = Vec::new();
        while let Some(start) = edges.next() {
            let end = edges.next().unwrap_or(SLOTS);
            ranges.push(start..=end - 1);
        }
        ranges
    }

    /// The bitmap in words of 64 slots, with the lowest slot in the lowest bit.
    fn words(&self) -> impl Iterator<Item = u64> + '_ {
        let (chunks, _remainder) = self.bits.as_chunks();
        chunks.iter().map(|bytes| u64::from_le_bytes(*bytes))
    }

    /// The slots that are in this set and not in `other`.
    pub fn without(&self, other: &SlotSet) -> SlotSet {
        let mut left = self.clone();
        for (bits, others) in left.bits.iter_mut().zip(&other.bits) {
            *bits &= !others;
        }
        left
    }
}

/// The positions of the bits that are set.
fn ones(mut words: impl Iterator<Item = u64>) -> impl Iterator<Item = usize> {
    // `word` holds the unreported bits of the 64 positions before `end`.
    let mut word = 0u64;
    let mut end = 0;
    std::iter::from_fn(move || {
        while word == 0 {
            word = words.next()?;
            end += 64;
        }
        let position = end - 64 + word.trailing_zeros() as usize;
        // Clear the lowest set bit.
        word &= word - 1;
        Some(position)
    })
}

impl FromIterator<Slot> for SlotSet {
    fn from_iter<I: IntoIterator<Item = Slot>>(slots: I) -> SlotSet {
        let mut set = SlotSet::default();
        for slot in slots {
            set.insert(slot);
        }
        set
    }
}

/// As in CLUSTER NODES: `0-5460 9000`.
impl fmt::Display for SlotSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, range) in self.ranges().iter().enumerate() {
            let space = if index == 0 { "" } else { " " };
            if range.start() == range.end() {
                write!(f, "{space}{}", range.start())?;
            } else {
                write!(f, "{space}{}-{}", range.start(), range.end())?;
            }
        }
        Ok(())
    }
}

impl fmt::Debug for SlotSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{self}]")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(slots: &[u64]) -> SlotSet {
        slots.iter().filter_map(|slot| Slot::new(*slot)).collect()
    }

    #[test]
    fn slots_are_added_removed_and_formatted_as_ranges() {
        let mut slots = set(&[0, 1, 2, 7, 8, 9, 100, 16383]);
        assert_eq!(slots.to_string(), "0-2 7-9 100 16383");
        assert_eq!((slots.len(), slots.as_bytes()[0], slots.as_bytes()[2047]), (8, 0b1000_0111, 0b1000_0000));
        slots.remove(set(&[8]).iter().next().expect("a slot"));
        assert_eq!(slots.to_string(), "0-2 7 9 100 16383");
        assert_eq!(slots.without(&set(&[0, 7, 100, 5])).to_string(), "1-2 9 16383");
        assert_eq!(set(&[63, 127, 128, 192]).to_string(), "63 127-128 192");
        assert!(SlotSet::default().is_empty() && !slots.is_empty());
        assert_eq!(Slot::all().collect::<SlotSet>().to_string(), "0-16383");
    }
}
