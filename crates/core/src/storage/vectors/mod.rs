//! Vector sets: named elements with one vector each, and a graph for approximate nearest-neighbour search.
//!
//! Elements are numbered from 0 without gaps: when an element is removed, the last element takes its number. Vectors,
//! links and the other fields of the elements are in separate arrays (`records`), so that a write during a snapshot
//! copies links, but no vectors.
//!
//! Search indexes use the same graph through `UnnamedSet`, which adds other metrics.

mod defrag;
mod distance;
mod graph;
mod halves;
mod load;
mod measure;
mod projection;
mod records;
#[cfg(test)]
mod tests;
mod unnamed;

use std::borrow::Cow;
use std::collections::BinaryHeap;
use std::ops::Bound;
use std::sync::atomic::{AtomicU64, Ordering};

use super::ordered::OrderedMap;
use super::shared::Shared;
use super::stream::Name;
use crate::base::Rng;

use distance::Product;
pub use distance::Quantization;
use graph::NONE;
pub use graph::{Filter, Near, Site};
pub use load::{LOADED_LEVEL_MAX, Loader};
pub use measure::Metric;
use measure::{Measure, clamp_cosine};
pub use projection::Projection;
use records::{RECORDS_MAX, Records};
pub use unnamed::UnnamedSet;

/// If the set has at most `ef` times this many elements, a search scans all of them instead of using the graph.
const SCANNED_PER_EF: usize = 16;
/// The number of elements sampled to estimate the memory of names and attributes.
const MEMORY_SAMPLES: usize = 64;

/// The properties of a vector set that are fixed when its first element is added.
#[derive(Clone, Debug)]
pub struct Shape {
    /// The number of components in a stored vector.
    pub dim: usize,
    /// How the components are quantized.
    pub quantization: Quantization,
    /// The maximum number of links per element on each upper level. The lowest level allows twice as many.
    pub m: usize,
    /// The projection that reduces the dimension of input vectors.
    pub projection: Option<Projection>,
}

/// A vector in stored form: its normalized direction and its length. Metrics other than cosine store the original
/// components instead of the direction.
#[derive(Clone, Debug, PartialEq)]
pub struct Stored {
    /// The quantized components. For `Int8`, the largest magnitude follows as a float.
    bytes: Vec<u8>,
    length: f32,
}

/// An element's fields other than its vector and its links on the lowest level.
#[derive(Clone)]
struct Item {
    name: Name,
    attributes: Option<Name>,
    /// The element's links on the levels above the lowest. Each level has `Shape::m` slots.
    upper: Option<Shared<Vec<u32>>>,
    length: f32,
}

/// The distance function of a quantization.
#[derive(Clone, Copy)]
enum Kernel {
    F32(Measure),
    Int8(Product),
    Binary(Product),
}

/// A vector set.
#[derive(Clone)]
pub struct VectorSet {
    shape: Shape,
    m: usize,
    kernel: Kernel,
    vectors: Records<u8>,
    links: Records<u32>,
    items: Records<Item>,
    names: OrderedMap<Name, u32>,
    /// Where searches begin: an element of the highest level.
    entry: Option<u32>,
    with_attributes: usize,
    /// The number of elements ever added.
    added: u64,
    uid: u64,
}

impl VectorSet {
    /// An empty set.
    pub fn new(shape: Shape) -> VectorSet {
        static SETS: AtomicU64 = AtomicU64::new(0);
        let trailer = if shape.quantization == Quantization::Int8 { size_of::<f32>() } else { 0 };
        VectorSet {
            m: shape.m,
            kernel: match shape.quantization {
                Quantization::F32 => Kernel::F32(Measure::new(Metric::Cosine)),
                Quantization::Int8 => Kernel::Int8(distance::int8_product()),
                Quantization::Binary => Kernel::Binary(distance::bit_product()),
            },
            vectors: Records::new(shape.quantization.bytes(shape.dim) + trailer),
            links: Records::new(shape.m * 2),
            items: Records::new(1),
            names: OrderedMap::default(),
            entry: None,
            with_attributes: 0,
            added: 0,
            uid: SETS.fetch_add(1, Ordering::Relaxed) + 1,
            shape,
        }
    }

    /// The properties that the first element set.
    pub fn shape(&self) -> &Shape {
        &self.shape
    }

    /// Number of elements.
    pub fn len(&self) -> usize {
        self.items.len()
    }

    /// Whether the set has no elements.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether the set has reached the maximum number of elements.
    pub fn is_full(&self) -> bool {
        self.len() == RECORDS_MAX
    }

    /// The number of elements that have attributes.
    pub fn with_attributes(&self) -> usize {
        self.with_attributes
    }

    /// How many elements were ever added.
    pub fn added(&self) -> u64 {
        self.added
    }

    /// Distinguishes this set from all others that this process made.
    pub fn uid(&self) -> u64 {
        self.uid
    }

    /// The highest level of the graph.
    pub fn top_level(&self) -> usize {
        self.entry.map_or(0, |entry| self.level(entry))
    }

    /// The number of an element.
    pub fn find(&self, name: &[u8]) -> Option<u32> {
        self.names.get(name).copied()
    }

    /// The name of an element.
    pub fn name(&self, id: u32) -> &[u8] {
        self.items.get(id)[0].name.bytes()
    }

    /// The attributes of an element.
    pub fn attributes(&self, id: u32) -> Option<&[u8]> {
        self.items.get(id)[0].attributes.as_ref().map(Name::bytes)
    }

    /// Gives an element other attributes, or none.
    pub fn set_attributes(&mut self, id: u32, attributes: Option<&[u8]>) {
        let had = self.attributes(id).is_some();
        self.with_attributes = self.with_attributes - usize::from(had) + usize::from(attributes.is_some());
        self.items.get_mut(id)[0].attributes = attributes.map(Name::new);
    }

    /// Iterates over the names in order, from a lower bound.
    pub fn names_from(&self, from: Bound<&[u8]>) -> impl Iterator<Item = &[u8]> {
        self.names.iter_from(from).map(|(name, _)| name.bytes())
    }

    /// Converts a vector to the stored form. It must have the set's dimension, or the input dimension of its
    /// projection.
    pub fn store(&self, vector: &[f32]) -> Stored {
        match &self.shape.projection {
            Some(projection) if projection.input_dim() == vector.len() => {
                self.shape.store(&projection.apply(vector, self.shape.dim))
            }
            _ => self.shape.store(vector),
        }
    }

    /// The stored vector of an element.
    pub fn stored(&self, id: u32) -> Stored {
        Stored { bytes: self.vectors.get(id).to_vec(), length: self.items.get(id)[0].length }
    }

    /// An element's normalized vector, for use as a query. Quantization may have changed its length.
    pub fn direction(&self, id: u32) -> Stored {
        self.shape.store(&self.shape.components(&self.stored(id)))
    }

    /// Does the element have exactly this vector?
    pub fn has_vector(&self, id: u32, vector: &Stored) -> bool {
        self.vectors.get(id) == vector.bytes && self.items.get(id)[0].length == vector.length
    }

    /// The distance from a vector to an element, which is never NaN. For `Metric::Cosine` it is 0 for the same
    /// direction and 2 for the opposite one.
    #[inline]
    fn distance_to(&self, vector: &[u8], id: u32) -> f32 {
        let other = self.vectors.get(id);
        match &self.kernel {
            Kernel::F32(measure) => measure.distance(vector, halves::of(other)),
            Kernel::Int8(product) => {
                let (a, a_greatest) = split_greatest(vector);
                let (b, b_greatest) = split_greatest(other);
                // Rounded as Redis does it, so that scores match to the last digit.
                clamp_cosine(1.0 - product(a, b) * ((a_greatest / 127.0) * (b_greatest / 127.0)))
            }
            Kernel::Binary(product) => clamp_cosine(product(vector, other) * 2.0 / self.shape.dim as f32),
        }
    }

    /// How far an element's vector is from this one.
    pub fn distance(&self, vector: &Stored, id: u32) -> f32 {
        self.distance_to(&vector.bytes, id)
    }

    /// Adds an element with a new name. Its neighbours are chosen among about `ef` nearby candidates.
    pub fn insert(&mut self, name: &[u8], vector: &Stored, attributes: Option<&[u8]>, ef: usize, rng: &mut Rng) {
        let site = self.find_site(vector.clone(), ef, rng);
        self.insert_at(name, attributes, &site);
    }

    /// Adds an element with a new name at an insertion point, which `fits` must have accepted.
    pub fn insert_at(&mut self, name: &[u8], attributes: Option<&[u8]>, site: &Site) {
        let id = self.push(name, &site.vector, attributes, site.level);
        self.connect(id, site);
    }

    /// The estimated time of one vector comparison on a typical CPU, in nanoseconds.
    pub fn compare_ns(&self) -> usize {
        compare_ns(self.shape.quantization.bytes(self.shape.dim))
    }

    /// The approximate number of elements that a search with this `ef` compares.
    pub fn compared(&self, ef: usize) -> usize {
        self.len().min(ef.saturating_mul(24))
    }

    /// Adds an element without links.
    fn push(&mut self, name: &[u8], vector: &Stored, attributes: Option<&[u8]>, level: usize) -> u32 {
        let name = Name::new(name);
        let old = self.names.insert(name.clone(), self.len() as u32);
        assert!(old.is_none(), "an element is added once");
        self.push_records(name, vector, attributes, level)
    }

    /// Appends the records of an element without links.
    fn push_records(&mut self, name: Name, vector: &Stored, attributes: Option<&[u8]>, level: usize) -> u32 {
        let id = self.len() as u32;
        let upper = (level > 0).then(|| Shared::new(vec![NONE; level * self.m]));
        self.items.push([Item { name, attributes: attributes.map(Name::new), upper, length: vector.length }]);
        self.vectors.push(vector.bytes.iter().copied());
        self.links.push((0..self.m * 2).map(|_| NONE));
        self.with_attributes += usize::from(attributes.is_some());
        self.added += 1;
        id
    }

    /// Removes an element. False if there is none of this name.
    pub fn remove(&mut self, name: &[u8]) -> bool {
        let Some(id) = self.names.remove(name) else { return false };
        let last = self.len() as u32 - 1;
        if let Some(number) = self.names.get_mut(self.items.get(last)[0].name.bytes()) {
            *number = id;
        }
        self.remove_records(id);
        true
    }

    /// Removes the records of an element. The last element takes its number.
    fn remove_records(&mut self, id: u32) {
        self.disconnect(id);
        self.set_attributes(id, None);
        let last = self.len() as u32 - 1;
        if id != last {
            self.renumber(last, id);
        }
        self.vectors.swap_remove(id);
        self.links.swap_remove(id);
        self.items.swap_remove(id);
    }

    /// The approximate `count` nearest neighbours of a vector, in order, found with a candidate list of size `ef`.
    pub fn search(&self, vector: &Stored, count: usize, ef: usize, filter: Option<Filter<'_>>) -> Vec<Near> {
        let ef = ef.max(count);
        if self.len() <= ef.saturating_mul(SCANNED_PER_EF) {
            return self.scan(vector, count, filter);
        }
        let from = self.descend(&vector.bytes, 0);
        let mut found = self.search_level(vector, &from, ef, 0, filter);
        found.truncate(count);
        found
    }

    /// The exact `count` nearest neighbours of a vector, in order, found by comparing it with all elements.
    pub fn scan(&self, vector: &Stored, count: usize, filter: Option<Filter<'_>>) -> Vec<Near> {
        let near = |id| Near::new(self.distance_to(&vector.bytes, id), id);
        let all = (0..self.len() as u32).map(near);
        let Some(filter) = filter else {
            let mut nearest = BinaryHeap::with_capacity(count.min(self.len()) + 1);
            for one in all {
                if nearest.len() < count {
                    nearest.push(one);
                } else if nearest.peek().is_some_and(|farthest| one < *farthest) {
                    nearest.pop();
                    nearest.push(one);
                }
            }
            return nearest.into_sorted_vec();
        };
        // The filter costs more than a comparison, so test the nearest elements first.
        let mut in_order: BinaryHeap<_> = all.map(std::cmp::Reverse).collect();
        let in_order = std::iter::from_fn(|| in_order.pop()).map(|near| near.0);
        in_order.take(filter.effort).filter(|near| (filter.accepts)(near.id())).take(count).collect()
    }

    /// Bytes of all allocations: exact for vectors and links, an estimate for names and attributes.
    pub(crate) fn memory_bytes(&self) -> usize {
        let text = |name: &Name| super::alloc::good_size(name.bytes().len()) + 24;
        let samples = self.len().min(MEMORY_SAMPLES);
        let step = self.len() / samples.max(1);
        let sampled: usize = (0..samples)
            .map(|at| &self.items.get((at * step) as u32)[0])
            .map(|item| {
                let upper = item.upper.as_ref().map_or(0, |upper| upper.len() * 4 + 32);
                text(&item.name) + item.attributes.as_ref().map_or(0, text) + upper
            })
            .sum();
        size_of::<VectorSet>()
            + self.shape.projection.as_ref().map_or(0, Projection::memory_bytes)
            + self.vectors.memory_bytes()
            + self.links.memory_bytes()
            + self.items.memory_bytes()
            + self.names.memory_bytes()
            + sampled * self.len() / samples.max(1)
    }

    /// The approximate number of allocations that dropping the set frees.
    pub(crate) fn free_effort(&self) -> usize {
        self.len() * 2 + self.with_attributes
    }

    /// Asserts that names, links and counts agree.
    pub fn check_invariants(&self) {
        assert_eq!([self.vectors.len(), self.links.len(), self.names.len()], [self.len(); 3]);
        self.names.check_invariants();
        assert!(self.names.iter().all(|(name, &id)| self.name(id) == name.bytes()));
        assert_eq!((0..self.len() as u32).filter(|&id| self.attributes(id).is_some()).count(), self.with_attributes);
        assert_eq!(self.entry.is_none(), self.is_empty());
        self.check_links();
    }

    fn check_links(&self) {
        for id in 0..self.len() as u32 {
            for level in 0..=self.level(id) {
                let neighbours = self.neighbours(id, level);
                assert!(self.links(id, level)[neighbours.len()..].iter().all(|&link| link == NONE));
                for (at, &other) in neighbours.iter().enumerate() {
                    assert!(other != id && !neighbours[..at].contains(&other));
                    assert!(self.neighbours(other, level).contains(&id), "links go both ways");
                }
            }
        }
    }
}

/// The estimated time to compare vectors of this many bytes, in nanoseconds.
fn compare_ns(bytes: usize) -> usize {
    20 + bytes / 16
}

/// Splits an `Int8` vector into its components and its largest magnitude.
#[inline]
fn split_greatest(vector: &[u8]) -> (&[u8], f32) {
    match vector.split_last_chunk() {
        Some((components, greatest)) => (components, f32::from_le_bytes(*greatest)),
        None => (vector, 0.0),
    }
}

impl Shape {
    /// Converts a vector of `dim` components to the stored form. A vector whose norm is not a number becomes zero.
    fn store(&self, vector: &[f32]) -> Stored {
        let length = vector.iter().map(|component| component * component).sum::<f32>().sqrt();
        let is_sound = length.is_finite() && length > 0.0;
        let unit = |component: &f32| if is_sound { component / length } else { 0.0 };
        let units = vector.iter().map(unit);
        let bytes = match self.quantization {
            Quantization::F32 => halves::split(units),
            Quantization::Int8 => {
                let greatest = units.clone().fold(0.0, |greatest: f32, unit| greatest.max(unit.abs()));
                let scale = if greatest > 0.0 { 127.0 / greatest } else { 0.0 };
                let numbers = units.map(|unit| (unit * scale).round() as i8 as u8);
                numbers.chain(greatest.to_le_bytes()).collect()
            }
            Quantization::Binary => {
                let mut bytes = vec![0; self.quantization.bytes(self.dim)];
                for (at, _) in units.enumerate().filter(|(_, unit)| *unit > 0.0) {
                    bytes[at / 8] |= 1 << (at % 8);
                }
                bytes
            }
        };
        Stored { bytes, length: if is_sound { length } else { 1.0 } }
    }

    /// Reconstructs the components of a stored vector, with the precision that quantization has left.
    pub fn components(&self, stored: &Stored) -> Vec<f32> {
        let length = stored.length;
        match self.quantization {
            Quantization::F32 => halves::joined(&stored.bytes).map(|unit| unit * length).collect(),
            Quantization::Int8 => {
                let (numbers, greatest) = split_greatest(&stored.bytes);
                numbers.iter().map(|&number| f32::from(number as i8) * greatest / 127.0 * length).collect()
            }
            Quantization::Binary => {
                let is_set = |at: usize| stored.bytes[at / 8] >> (at % 8) & 1 == 1;
                (0..self.dim).map(|at| if is_set(at) { 1.0 } else { -1.0 }).collect()
            }
        }
    }
}

impl Stored {
    /// The quantized components, and for `Int8` the largest magnitude.
    pub fn raw(&self, quantization: Quantization) -> (Cow<'_, [u8]>, Option<f32>) {
        match quantization {
            Quantization::Int8 => {
                let (numbers, greatest) = split_greatest(&self.bytes);
                (numbers.into(), Some(greatest))
            }
            Quantization::F32 => (halves::joined(&self.bytes).flat_map(f32::to_le_bytes).collect(), None),
            Quantization::Binary => (self.bytes.as_slice().into(), None),
        }
    }

    /// The norm of the original vector.
    pub fn length(&self) -> f32 {
        self.length
    }
}
