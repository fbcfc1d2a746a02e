//! Loads a vector set from a file, in which links refer to elements by the file's own numbering.

use super::graph::NONE;
use super::{Quantization, Shape, Stored, VectorSet, halves};

/// The highest level that is accepted from a file.
pub const LOADED_LEVEL_MAX: usize = 16;

/// A vector set that is being loaded. Until `finish` is called, its links hold the element IDs that the file uses.
pub struct Loader {
    set: VectorSet,
    /// The file's ID of the first loaded element.
    first: Option<u64>,
    greatest: u64,
    /// Each element's ID in the file, with its index in the set.
    numbers: Vec<(u32, u32)>,
}

impl Loader {
    /// An empty set of this shape.
    pub(crate) fn new(shape: Shape) -> Loader {
        Loader { set: VectorSet::new(shape), first: None, greatest: 0, numbers: Vec::new() }
    }

    /// Adds an element with its neighbours on each level, the lowest first. False if the element is a duplicate or
    /// invalid.
    pub(crate) fn push(
        &mut self,
        number: u64,
        name: &[u8],
        vector: &Stored,
        attributes: Option<&[u8]>,
        neighbours: &[Vec<u64>],
    ) -> bool {
        let first = *self.first.get_or_insert(number);
        // Links have 32 bits, so IDs are stored relative to the first ID minus 2^31.
        let short = |number: u64| {
            let short = number.wrapping_sub(first).wrapping_add(1 << 31);
            u32::try_from(short).ok().filter(|&short| short != NONE)
        };
        let levels = 1..=LOADED_LEVEL_MAX + 1;
        let Some(place) = short(number) else { return false };
        if !levels.contains(&neighbours.len()) {
            return false;
        }
        if self.set.is_full() || self.set.find(name).is_some() {
            return false;
        }
        let id = self.set.push(name, vector, attributes, neighbours.len() - 1);
        self.greatest = self.greatest.max(number);
        self.numbers.push((place, id));
        for (level, neighbours) in neighbours.iter().enumerate() {
            let links = self.set.links_mut(id, level);
            // Redis lets an element exceed its link limit temporarily. The surplus links are dropped.
            for (link, other) in links.iter_mut().zip(neighbours.iter().filter_map(|&other| short(other))) {
                *link = other;
            }
        }
        true
    }

    /// Returns the loaded set, or None if two elements have the same ID. `salt` seeds the link hashes that verify that
    /// each link has its reverse (see `mix`). It must be secret, or a crafted file could make the hashes of unpaired
    /// links cancel out.
    pub(crate) fn finish(mut self, salt: u64) -> Option<VectorSet> {
        self.numbers.sort_unstable();
        if self.numbers.windows(2).any(|pair| pair[0].0 == pair[1].0) {
            return None;
        }
        let numbers = &self.numbers;
        let least = numbers.first().map_or(0, |pair| pair.0);
        let place = |number: u32| {
            // If the numbering has no gaps, a number gives the index directly.
            let guess = number.checked_sub(least)? as usize;
            match numbers.get(guess) {
                Some(&(found, id)) if found == number => Some(id),
                _ => {
                    let before = &numbers[..guess.min(numbers.len())];
                    before.binary_search_by_key(&number, |pair| pair.0).ok().map(|at| before[at].1)
                }
            }
        };
        let set = &mut self.set;
        let mut pairs = 0;
        for id in 0..set.len() as u32 {
            let levels = set.level(id);
            if levels > set.entry.map_or(0, |entry| set.level(entry)) || set.entry.is_none() {
                set.entry = Some(id);
            }
            for level in 0..=levels {
                let mut links: Vec<u32> =
                    set.neighbours(id, level).iter().filter_map(|&number| place(number)).collect();
                links.retain(|&other| other != id && set.level(other) >= level);
                links.sort_unstable();
                links.dedup();
                for &other in &links {
                    pairs ^= mix(salt, id.min(other), id.max(other), level);
                }
                let mut kept = links.into_iter();
                set.links_mut(id, level).fill_with(|| kept.next().unwrap_or(NONE));
            }
        }
        if pairs != 0 {
            set.drop_one_way_links();
        }
        set.added = self.greatest.max(set.len() as u64);
        Some(self.set)
    }
}

/// A hash of a link. The hashes of all links cancel out if each link has its reverse.
fn mix(salt: u64, low: u32, high: u32, level: usize) -> u128 {
    const ODD: u128 = 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835;
    let odd = ODD ^ u128::from(salt) << 1;
    let mixed = (u128::from(low) << 64 | u128::from(high) << 8 | level as u128).wrapping_mul(odd);
    (mixed ^ mixed >> 61).wrapping_mul(odd)
}

impl VectorSet {
    /// Removes links that have no reverse link. Each element's links must be sorted.
    fn drop_one_way_links(&mut self) {
        for id in 0..self.len() as u32 {
            for level in 0..=self.level(id) {
                let has_counterpart = |&other: &u32| self.neighbours(other, level).binary_search(&id).is_ok();
                let links = self.neighbours(id, level);
                let kept: Vec<u32> = links.iter().copied().filter(has_counterpart).collect();
                if kept.len() < links.len() {
                    let mut kept = kept.into_iter();
                    self.links_mut(id, level).fill_with(|| kept.next().unwrap_or(NONE));
                }
            }
        }
    }
}

impl Shape {
    /// Builds a stored vector from serialized bytes. None if their length is wrong.
    pub(crate) fn stored_of(&self, raw: &[u8], length: f32, greatest: f32) -> Option<Stored> {
        if raw.len() != self.quantization.bytes(self.dim) {
            return None;
        }
        let mut bytes = raw.to_vec();
        match self.quantization {
            Quantization::F32 => {
                let components = raw.as_chunks().0.iter().map(|number| f32::from_le_bytes(*number));
                match components.clone().all(|component| component.abs() <= 2.0) {
                    true => bytes = halves::split(components),
                    false => bytes.fill(0),
                }
            }
            Quantization::Int8 => {
                for byte in bytes.iter_mut().filter(|byte| **byte == 0x80) {
                    *byte = 0x81;
                }
                let greatest = if (0.0..=2.0).contains(&greatest) { greatest } else { 0.0 };
                bytes.extend_from_slice(&greatest.to_le_bytes());
            }
            Quantization::Binary => {}
        }
        Some(Stored { bytes, length: if length.is_finite() { length } else { 1.0 } })
    }
}
