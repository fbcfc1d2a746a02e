//! A map by the names of a compact value's elements. It exists only while one request executes.

use crate::base::HashSeed;
use crate::storage::listpack::Element;

/// The content of an unused slot. It is beyond the end of `NameIndex::entries`.
const VACANT: u32 = u32::MAX;

/// Keeps its entries in the order of insertion. Names must be canonical, as `Element::from_text` returns them.
pub(super) struct NameIndex<'a, T> {
    entries: Vec<(Element<'a>, T)>,
    /// Indexes into `entries`, placed by linear probing. At least half of the slots are vacant.
    slots: Vec<u32>,
    seed: HashSeed,
}

impl<'a, T> NameIndex<'a, T> {
    /// An index for at most `capacity` names.
    pub(super) fn with_capacity(capacity: usize, seed: HashSeed) -> NameIndex<'a, T> {
        let slot_count = (2 * capacity).next_power_of_two();
        NameIndex { entries: Vec::with_capacity(capacity), slots: vec![VACANT; slot_count], seed }
    }

    pub(super) fn entries(&self) -> &[(Element<'a>, T)] {
        &self.entries
    }

    pub(super) fn get(&self, name: Element<'_>) -> Option<&T> {
        let index = self.slots[self.slot_of(name)];
        self.entries.get(index as usize).map(|(_, value)| value)
    }

    /// Replaces the value of a name, or appends the name. Returns true if the name is new.
    pub(super) fn insert(&mut self, name: Element<'a>, value: T) -> bool {
        let slot = self.slot_of(name);
        if let Some((_, old)) = self.entries.get_mut(self.slots[slot] as usize) {
            *old = value;
            return false;
        }
        debug_assert!(2 * self.entries.len() < self.slots.len(), "the capacity covers all names");
        self.slots[slot] = self.entries.len() as u32;
        self.entries.push((name, value));
        true
    }

    /// The slot that refers to `name`, or else the vacant slot in which it belongs.
    fn slot_of(&self, name: Element<'_>) -> usize {
        let hash = match name {
            Element::Str(text) => self.seed.hash(text),
            Element::Int(number) => self.seed.hash(&number.to_le_bytes()),
        };
        let mask = self.slots.len() - 1;
        let mut slot = hash as usize & mask;
        while self.entries.get(self.slots[slot] as usize).is_some_and(|(other, _)| *other != name) {
            slot = (slot + 1) & mask;
        }
        slot
    }
}
