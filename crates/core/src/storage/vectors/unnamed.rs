//! `UnnamedSet`: the vector storage of a search index. Unlike a `VectorSet`, it identifies elements only by number, not
//! by name, and supports several distance metrics. Its vectors are either linked in an HNSW graph for approximate
//! search, or stored flat for exhaustive scans.

use super::distance::{FloatProduct, GROUP, squared_differences};
use super::halves::{self, Half, Halves};
use super::records::{RECORDS_MAX, Records};
use super::{Filter, Kernel, Measure, Metric, Name, Near, Quantization, Shape, Stored, VectorSet, compare_ns};
use crate::base::Rng;
use crate::storage::prefetch::prefetch;

/// Below this cosine distance, one minus the dot product has lost too many digits to cancellation.
const COSINE_CANCELLED: f32 = 1.0 / 16.0;

/// Vectors of floats, numbered from 0 without gaps.
pub struct UnnamedSet {
    dim: usize,
    measure: Measure,
    squared_difference: FloatProduct,
    elements: Elements,
}

enum Elements {
    Graph {
        set: Box<VectorSet>,
        /// The number of candidates from which a new element's neighbours are chosen (HNSW's `EF_CONSTRUCTION`).
        ef_construction: usize,
        /// A placeholder name that all elements share, because `VectorSet` stores a name for each element.
        blank: Name,
    },
    /// A set without a graph. The upper and lower halves are in separate arrays, so that the hardware prefetcher does
    /// not load the lower halves during a scan.
    Flat { uppers: Records<Half>, lowers: Records<Half> },
}

impl UnnamedSet {
    /// Creates an empty set whose elements form an HNSW graph, with `m` links per level.
    pub fn linked(dim: usize, metric: Metric, m: usize, ef_construction: usize) -> UnnamedSet {
        let set =
            Box::new(VectorSet::new(Shape { dim, quantization: Quantization::F32, m: m.max(2), projection: None }));
        let ef_construction = ef_construction.max(m).max(1);
        UnnamedSet::new(dim, metric, Elements::Graph { set, ef_construction, blank: Name::new(b"") })
    }

    /// Creates an empty set without a graph. The caller must scan it, because `search` returns nothing.
    pub fn unlinked(dim: usize, metric: Metric) -> UnnamedSet {
        UnnamedSet::new(dim, metric, Elements::Flat { uppers: Records::new(dim), lowers: Records::new(dim) })
    }

    fn new(dim: usize, metric: Metric, elements: Elements) -> UnnamedSet {
        UnnamedSet { dim, measure: Measure::new(metric), squared_difference: squared_differences().0, elements }
    }

    /// The number of elements.
    pub fn len(&self) -> usize {
        match &self.elements {
            Elements::Graph { set, .. } => set.len(),
            Elements::Flat { uppers, .. } => uppers.len(),
        }
    }

    /// Has the set as many elements as it can hold?
    pub fn is_full(&self) -> bool {
        self.len() == RECORDS_MAX
    }

    /// Converts a vector to the stored form. None if distances to it are undefined: its dimension is wrong, a component
    /// is not finite, or it is the zero vector and the metric is cosine.
    pub fn store(&self, vector: &[f32]) -> Option<Stored> {
        let length = vector.iter().map(|&component| f64::from(component) * f64::from(component)).sum::<f64>().sqrt();
        let scale = if self.measure.metric == Metric::Cosine { 1.0 / length } else { 1.0 };
        (vector.len() == self.dim && length.is_finite() && scale.is_finite()).then(|| Stored {
            bytes: halves::split(vector.iter().map(|&component| (f64::from(component) * scale) as f32)),
            length: length as f32,
        })
    }

    /// Has the element exactly these stored components?
    pub fn has_vector(&self, id: u32, vector: &Stored) -> bool {
        self.halves(id) == halves::of(&vector.bytes)
    }

    /// Appends an element and returns its number. The set must not be full.
    pub fn push(&mut self, vector: Stored, rng: &mut Rng) -> u32 {
        let id = self.len() as u32;
        self.measure.length_max = self.measure.length_max.max(vector.length);
        match &mut self.elements {
            Elements::Graph { set, ef_construction, blank } => {
                set.kernel = Kernel::F32(self.measure);
                let site = set.find_site(vector, *ef_construction, rng);
                set.push_records(blank.clone(), &site.vector, None, site.level);
                set.connect(id, &site);
            }
            Elements::Flat { uppers, lowers } => {
                let halves = halves::of(&vector.bytes);
                uppers.push(halves.0.iter().copied());
                lowers.push(halves.1.iter().copied());
            }
        }
        id
    }

    /// Removes an element. The last element takes its number.
    pub fn swap_remove(&mut self, id: u32) {
        match &mut self.elements {
            Elements::Graph { set, .. } => set.remove_records(id),
            Elements::Flat { uppers, lowers } => {
                for half in [uppers, lowers] {
                    half.swap_remove(id);
                }
            }
        }
    }

    /// The distance from a vector to an element, which is never NaN. It is 0 for equal vectors, except with the inner
    /// product metric.
    #[inline]
    pub(crate) fn distance(&self, vector: &Stored, id: u32) -> f32 {
        let other = self.halves(id);
        let distance = self.measure.distance(&vector.bytes, other);
        if self.measure.metric == Metric::Cosine && distance < COSINE_CANCELLED {
            return (self.squared_difference)(&vector.bytes, other) / 2.0;
        }
        distance
    }

    /// Returns a mask in which bit i is set if element `ids[i]` may be within the distance `limit` of `vector`, judging
    /// by the upper 16 bits of its components. IDs that belong to no element are ignored.
    pub fn may_be_within(&self, vector: &Stored, ids: &[u32; 64], limit: f32) -> u64 {
        let len = self.len();
        let own = halves::of(&vector.bytes).0;
        let mut rows = [own; 64];
        let mut present = 0;
        for (index, &id) in ids.iter().enumerate().filter(|(_, id)| (**id as usize) < len) {
            rows[index] = self.uppers(id);
            present |= 1 << index;
        }
        let groups = rows.as_chunks::<GROUP>().0;
        let mut farther = 0;
        for (index, group) in groups.iter().enumerate() {
            for row in groups.get(index + 1).into_iter().flatten() {
                prefetch_all(row);
            }
            if present >> (index * GROUP) & ((1 << GROUP) - 1) != 0 {
                farther |= self.measure.are_farther(vector, group, limit) << (index * GROUP);
            }
        }
        present & !farther
    }

    /// The distance from `vector` to element `id`, or None if it exceeds `limit`. Most farther elements are rejected
    /// after reading only the upper 16 bits of their components.
    #[inline]
    pub fn distance_within(&self, vector: &Stored, id: u32, limit: f32) -> Option<f32> {
        if limit < f32::INFINITY && self.measure.is_farther(vector, self.uppers(id), limit) {
            return None;
        }
        Some(self.distance(vector, id)).filter(|&distance| distance <= limit)
    }

    /// Prefetches the upper halves of an element's vector.
    #[inline]
    pub fn prefetch(&self, id: u32) {
        prefetch_all(self.uppers(id));
    }

    /// Up to `ef` elements near a vector, found through the graph, nearest first.
    pub fn search(&self, vector: &Stored, ef: usize, filter: Filter<'_>) -> Vec<Near> {
        let Elements::Graph { set, .. } = &self.elements else { return Vec::new() };
        set.search_level(vector, &set.descend(&vector.bytes, 0), ef, 0, Some(filter))
    }

    /// The estimated time of one comparison, in nanoseconds.
    pub fn compare_ns(&self) -> usize {
        compare_ns(Quantization::F32.bytes(self.dim))
    }

    /// The estimated time of a graph search, in nanoseconds.
    pub fn search_ns(&self, ef: usize) -> usize {
        let Elements::Graph { set, .. } = &self.elements else { return 0 };
        set.compared(ef) * self.compare_ns()
    }

    /// The estimated time of `push`, in nanoseconds.
    pub fn push_ns(&self) -> usize {
        let ef = if let Elements::Graph { ef_construction, .. } = self.elements { ef_construction } else { 0 };
        self.compare_ns() * 8 + self.search_ns(ef)
    }

    /// The estimated time of `swap_remove`, in nanoseconds.
    pub fn remove_ns(&self) -> usize {
        let m = if let Elements::Graph { set, .. } = &self.elements { set.m } else { 1 };
        self.compare_ns() * (2 * m * m.min(32))
    }

    /// Bytes of all allocations, with links above the lowest level at their expected size.
    pub fn memory_bytes(&self) -> usize {
        match &self.elements {
            Elements::Graph { set, .. } => {
                let upper = set.len() / (set.m - 1) * (set.m * size_of::<u32>() + 32);
                set.vectors.memory_bytes() + set.links.memory_bytes() + set.items.memory_bytes() + upper
            }
            Elements::Flat { uppers, lowers } => uppers.memory_bytes() + lowers.memory_bytes(),
        }
    }

    /// Asserts that the records and the graph's links are consistent.
    pub fn check_invariants(&self) {
        match &self.elements {
            Elements::Graph { set, .. } => {
                assert_eq!([set.vectors.len(), set.links.len()], [set.len(); 2]);
                assert_eq!(set.entry.is_none(), set.is_empty());
                set.check_links();
            }
            Elements::Flat { uppers, lowers } => assert_eq!(uppers.len(), lowers.len()),
        }
    }

    #[inline(always)]
    fn uppers(&self, id: u32) -> &[Half] {
        match &self.elements {
            Elements::Graph { set, .. } => halves::of(set.vectors.get(id)).0,
            Elements::Flat { uppers, .. } => uppers.get(id),
        }
    }

    #[inline]
    fn halves(&self, id: u32) -> Halves<'_> {
        match &self.elements {
            Elements::Graph { set, .. } => halves::of(set.vectors.get(id)),
            Elements::Flat { uppers, lowers } => (uppers.get(id), lowers.get(id)),
        }
    }
}

#[inline]
fn prefetch_all(halves: &[Half]) {
    for byte in halves.as_flattened().iter().step_by(64) {
        prefetch(byte);
    }
}
