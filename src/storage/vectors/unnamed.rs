//! The vectors of a search index: the records and graph of a vector set, without names and with a choice of metric.

use super::distance::{Product, squared_differences};
use super::{Filter, Metric, Name, Near, Quantization, Shape, Stored, VectorSet, halves};
use crate::base::rng::Rng;
use crate::storage::prefetch::prefetch;

/// Below this cosine distance, one minus the dot product has lost too many digits to cancellation.
const COSINE_CANCELLED: f32 = 1.0 / 16.0;

/// Vectors of floats, numbered from 0 without gaps.
pub struct UnnamedSet {
    set: VectorSet,
    /// The number of candidates for a new element's neighbours. None if the elements are not linked.
    ef_construction: Option<usize>,
    squared_difference: Product,
    /// The name that all elements share.
    blank: Name,
}

impl UnnamedSet {
    /// An empty set whose elements form a graph, with `m` links per level.
    pub fn linked(dim: usize, metric: Metric, m: usize, ef_construction: usize) -> UnnamedSet {
        UnnamedSet::new(dim, metric, m.max(2), Some(ef_construction.max(m).max(1)))
    }

    /// An empty set without a graph: `search` finds nothing.
    pub fn unlinked(dim: usize, metric: Metric) -> UnnamedSet {
        UnnamedSet::new(dim, metric, 1, None)
    }

    fn new(dim: usize, metric: Metric, m: usize, ef_construction: Option<usize>) -> UnnamedSet {
        let mut set = VectorSet::new(Shape { dim, quantization: Quantization::F32, m, projection: None });
        let (exact, rough) = squared_differences();
        set.metric = metric;
        if metric == Metric::L2 {
            (set.product, set.rough_product) = (exact, Some(rough));
        }
        UnnamedSet { set, ef_construction, squared_difference: exact, blank: Name::new(b"") }
    }

    /// The number of elements.
    pub fn len(&self) -> usize {
        self.set.len()
    }

    /// Has the set no elements?
    pub fn is_empty(&self) -> bool {
        self.set.is_empty()
    }

    /// Has the set as many elements as it can hold?
    pub fn is_full(&self) -> bool {
        self.set.is_full()
    }

    /// The stored form of a vector. None if the vector has no distance from others: its size is wrong, a component is
    /// not finite, or it has no direction and the metric is cosine.
    pub fn store(&self, vector: &[f32]) -> Option<Stored> {
        let length = vector.iter().map(|&component| f64::from(component) * f64::from(component)).sum::<f64>().sqrt();
        let scale = if self.set.metric == Metric::Cosine { 1.0 / length } else { 1.0 };
        (vector.len() == self.set.shape.dim && length.is_finite() && scale.is_finite()).then(|| Stored {
            bytes: halves::split(vector.iter().map(|&component| (f64::from(component) * scale) as f32)),
            length: length as f32,
        })
    }

    /// Has the element exactly this vector?
    pub fn has_vector(&self, id: u32, vector: &Stored) -> bool {
        self.set.has_vector(id, vector)
    }

    /// Appends an element and returns its number. The set must not be full.
    pub fn push(&mut self, vector: Stored, rng: &mut Rng) -> u32 {
        self.set.length_max = self.set.length_max.max(vector.length);
        let Some(ef) = self.ef_construction else { return self.set.push_records(self.blank.clone(), &vector, None, 0) };
        let site = self.set.find_site(vector, ef, rng);
        let id = self.set.push_records(self.blank.clone(), &site.vector, None, site.level);
        self.set.connect(id, &site);
        id
    }

    /// Removes an element. The last element takes its number.
    pub fn swap_remove(&mut self, id: u32) {
        self.set.remove_records(id);
    }

    /// The distance of an element from a vector. Never NaN; except for the inner product, 0 if they are equal.
    #[inline]
    pub fn distance(&self, vector: &Stored, id: u32) -> f32 {
        let distance = self.set.distance(vector, id);
        if self.set.metric == Metric::Cosine && distance < COSINE_CANCELLED {
            return (self.squared_difference)(&vector.bytes, self.set.vectors.get(id)) / 2.0;
        }
        distance
    }

    /// The distance, if it is at most `limit`. Only the upper halves of most farther elements are read.
    #[inline]
    pub fn distance_within(&self, vector: &Stored, id: u32, limit: f32) -> Option<f32> {
        if let Some(rough_product) = self.set.rough_product.filter(|_| limit < f32::INFINITY)
            && self.set.is_farther(vector, rough_product(&vector.bytes, self.set.vectors.get(id)), limit)
        {
            return None;
        }
        Some(self.distance(vector, id)).filter(|&distance| distance <= limit)
    }

    /// Requests the upper halves of an element's vector.
    #[inline]
    pub fn prefetch(&self, id: u32) {
        let vector = self.set.vectors.get(id);
        vector[..vector.len() / 2].chunks(64).for_each(|line| prefetch(line.as_ptr()));
    }

    /// Up to `ef` elements near a vector, found through the graph, nearest first.
    pub fn search(&self, vector: &Stored, ef: usize, filter: Filter<'_>) -> Vec<Near> {
        self.set.search_level(vector, &self.set.descend(&vector.bytes, 0), ef, 0, Some(filter))
    }

    /// The estimated time of one comparison, in nanoseconds.
    pub fn compare_ns(&self) -> usize {
        self.set.compare_ns()
    }

    /// The estimated time of a graph search, in nanoseconds.
    pub fn search_ns(&self, ef: usize) -> usize {
        self.set.compared(ef) * self.compare_ns()
    }

    /// The estimated time of `push`, in nanoseconds.
    pub fn push_ns(&self) -> usize {
        self.compare_ns() * 8 + self.ef_construction.map_or(0, |ef| self.search_ns(ef))
    }

    /// The estimated time of `swap_remove`, in nanoseconds.
    pub fn remove_ns(&self) -> usize {
        self.compare_ns() * (2 * self.set.m * self.set.m.min(32))
    }

    /// Bytes of all allocations, with links above the lowest level at their expected size.
    pub fn memory_bytes(&self) -> usize {
        let set = &self.set;
        let upper = self.ef_construction.map_or(0, |_| self.len() / (set.m - 1) * (set.m * size_of::<u32>() + 32));
        set.vectors.memory_bytes() + set.links.memory_bytes() + set.items.memory_bytes() + upper
    }

    /// Asserts that records and links agree.
    pub fn check_invariants(&self) {
        assert_eq!([self.set.vectors.len(), self.set.links.len()], [self.len(); 2]);
        assert_eq!(self.set.entry.is_some(), self.ef_construction.is_some() && !self.is_empty());
        self.set.check_links();
    }
}
