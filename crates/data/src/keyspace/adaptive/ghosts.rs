//! The history of recently evicted keys (*ghosts*): a direct-mapped table with about one slot per resident key.
//!
//! The table grows and shrinks by one page at a time (linear hashing), so resizing never pauses the server.
//!
//! ```text
//! bits 0-2 class | bits 3-15 tick / 8 | bits 16-31 fingerprint, never zero
//! ```

use super::model::History;
use crate::base::Rng;
use crate::keyspace::footprint;

const PAGE_SLOTS: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Ghosts {
    pages: Vec<Box<[u32]>>,
}

impl Ghosts {
    pub(super) fn slots(&self) -> usize {
        self.pages.len() * PAGE_SLOTS
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.slots() * size_of::<u32>() + footprint::of_vec(&self.pages)
    }

    /// Adds one page if the table has fewer slots than `keys`.
    pub(super) fn grow(&mut self, keys: usize) {
        if self.slots() < keys {
            if let Some(level) = self.pages.len().checked_ilog2() {
                // Clear the page that is split. Half of its ghosts become unreachable, and if kept they would be
                // counted as evicted keys that are never requested again.
                let split = self.pages.len() - (1 << level);
                self.pages[split].fill(0);
            }
            self.pages.push(vec![0; PAGE_SLOTS].into());
        }
    }

    /// Frees up to `pages_max` pages if the table has more slots than `keys` resident keys need.
    pub(super) fn shrink(&mut self, keys: usize, pages_max: usize) {
        let wanted = (keys + keys / 4).div_ceil(PAGE_SLOTS);
        self.pages.truncate(wanted.max(self.pages.len().saturating_sub(pages_max)));
        if self.pages.len() * 4 < self.pages.capacity() {
            self.pages.shrink_to_fit();
        }
    }

    pub(super) fn insert(&mut self, hash: u64, history: History) {
        if let Some(slot) = self.slot(hash) {
            *slot = fingerprint(hash) << 16 | u32::from(history.tick & !7) | u32::from(history.class);
        }
    }

    pub(super) fn remove(&mut self, hash: u64) -> Option<History> {
        self.slot(hash).filter(|slot| **slot >> 16 == fingerprint(hash)).map(|slot| unpack(std::mem::take(slot)))
    }

    /// The ghosts in `count` adjacent slots, starting at a random slot.
    pub(super) fn sample(&self, count: usize, rng: &mut Rng) -> impl Iterator<Item = History> {
        let first = rng.below(self.slots().max(1) as u64) as usize;
        let page = self.pages.get(first / PAGE_SLOTS);
        (first..first + count).filter_map(move |at| Some(page?[at % PAGE_SLOTS])).filter(|&slot| slot != 0).map(unpack)
    }

    fn slot(&mut self, hash: u64) -> Option<&mut u32> {
        let index = (hash >> 16) as usize;
        let span = self.pages.len().next_power_of_two();
        let page = (index / PAGE_SLOTS) & (span - 1);
        let page = if page < self.pages.len() { page } else { page - span / 2 };
        self.pages.get_mut(page)?.get_mut(index % PAGE_SLOTS)
    }
}

fn fingerprint(hash: u64) -> u32 {
    u32::from(hash as u16).max(1)
}

fn unpack(slot: u32) -> History {
    History { tick: slot as u16 & !7, class: slot as u8 & 7 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn resizing_takes_small_steps_and_keeps_most_ghosts() {
        let (mut ghosts, mut rng) = (Ghosts::default(), Rng::new(1));
        let history = History { tick: 65_528, class: 7 };
        ghosts.insert(1, history);
        assert_eq!((ghosts.remove(1), ghosts.sample(16, &mut rng).count()), (None, 0));
        (0..63).for_each(|_| ghosts.grow(30_000_000));
        let hashes: Vec<u64> = (0..1000).map(|_| rng.next_u64()).collect();
        for &hash in hashes.iter() {
            ghosts.insert(hash, history);
        }
        (0..3).for_each(|_| ghosts.grow(30_000_000));
        ghosts.shrink(0, 1);
        assert_eq!(ghosts.slots(), 65 * PAGE_SLOTS);
        assert!(hashes.iter().filter(|&&hash| ghosts.remove(hash) == Some(history)).count() > 850);
        ghosts.shrink(0, 65);
        assert_eq!(ghosts.memory_bytes(), 0);
    }
}
