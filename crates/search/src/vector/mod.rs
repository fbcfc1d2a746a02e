//! The index of a VECTOR field, FLAT or HNSW, on the graph and distance functions of vector sets.
//!
//! Components of every element type are held as 32-bit floats. A vector with no defined distance (a NaN or infinite
//! component, or zero length under COSINE) is not stored: it is infinitely far from all vectors, so it comes last
//! in a KNN query and lies in no finite range.

mod element;
mod nearest;
#[cfg(test)]
mod tests;

use smallvec::SmallVec;

use super::Budget;
use super::schema::{Algorithm, Metric, VectorSpec};
use crate::base::Rng;
use crate::storage::vectors::{self, Stored, UnnamedSet};

pub(crate) use element::components;
pub(crate) use nearest::Nearest;

/// The sentinel value for an absent element.
const NONE: u32 = u32::MAX;
/// The sentinel value for the first element of a document that has vectors, but none with a defined distance.
const UNDEFINED: u32 = u32::MAX - 1;
/// The number of documents that a scan tests at once.
const WINDOW: usize = 64;
/// The number of entries in a page of a `Table`.
const PAGE_LEN: usize = 256;

/// The vectors of one field. A document may have several, in which case its distance is the smallest of their
/// distances.
pub(crate) struct VectorIndex {
    spec: VectorSpec,
    set: UnnamedSet,
    /// For each document, its first element. An element is one vector in `set`.
    first: Table,
    /// For each element, its document.
    owner: Table,
    /// For each element, the next and the previous element of the same document.
    next: Table,
    previous: Table,
    documents: usize,
    /// Counts changes, so that a query can tell whether its earlier steps are still valid.
    version: u64,
    rng: Rng,
}

/// A query vector, prepared for comparisons. It holds None if the vector has no defined distance.
#[derive(Clone, Debug)]
pub(crate) struct Probe(Option<Stored>);

/// A paged array of numbers that default to `NONE`. Only pages with other values are allocated, so growth copies no
/// entries.
#[derive(Default)]
struct Table {
    pages: Vec<Option<Box<[u32; PAGE_LEN]>>>,
    allocated: usize,
}

impl VectorIndex {
    /// An empty index. The seed determines the levels of the graph.
    pub(crate) fn new(spec: VectorSpec, seed: u64) -> VectorIndex {
        let metric = match spec.metric {
            Metric::L2 => vectors::Metric::L2,
            Metric::InnerProduct => vectors::Metric::InnerProduct,
            Metric::Cosine => vectors::Metric::Cosine,
        };
        let set = match spec.algorithm {
            Algorithm::Flat => UnnamedSet::unlinked(spec.dim, metric),
            Algorithm::Hnsw { m, ef_construction, .. } => UnnamedSet::linked(spec.dim, metric, m, ef_construction),
        };
        let [first, owner, next, previous] = std::array::from_fn(|_| Table::default());
        VectorIndex { spec, set, first, owner, next, previous, documents: 0, version: 0, rng: Rng::new(seed) }
    }

    /// Replaces the vectors of a document; an empty list removes the document. Unchanged vectors cost only a
    /// comparison.
    pub(crate) fn set(&mut self, doc: u32, vectors: &[Vec<f32>], budget: &mut Budget) {
        let store = |vector: &Vec<f32>| self.set.store(&element::rounded(self.spec.element, vector));
        let stored: SmallVec<Stored, 1> = vectors.iter().filter_map(store).collect();
        budget.spend(20 + vectors.len() * self.spec.dim * 4);
        let was_present = self.contains(doc);
        let pairs = self.elements(doc).zip(&stored);
        let kept = pairs.take_while(|(id, vector)| self.set.has_vector(*id, vector)).count();
        let count = self.elements(doc).count();
        if kept == count && kept == stored.len() && was_present != vectors.is_empty() {
            return;
        }
        let mut last = self.elements(doc).last().unwrap_or(NONE);
        for _ in kept..count {
            last = self.remove_last(last);
            budget.spend(self.set.remove_ns());
        }
        for vector in stored.into_iter().skip(kept) {
            if !self.set.is_full() {
                budget.spend(self.set.push_ns());
                let id = self.set.push(vector, &mut self.rng);
                self.attach(id, doc, last, NONE);
                last = id;
            }
        }
        if last == NONE {
            self.first.set(doc, if vectors.is_empty() { NONE } else { UNDEFINED });
        }
        self.documents = self.documents - usize::from(was_present) + usize::from(!vectors.is_empty());
        self.version += 1;
    }

    /// Does the document have a vector?
    pub(crate) fn contains(&self, doc: u32) -> bool {
        self.first.get(doc) != NONE
    }

    /// Prepares the query vector `blob`, which must have the field's dimension and element type.
    pub(crate) fn probe(&self, blob: &[u8]) -> Probe {
        Probe(self.set.store(&components(self.spec.element, blob)))
    }

    /// The distance as RediSearch reports it: squared for L2, one minus the product for IP and COSINE. Never NaN.
    /// None if the document has no vector.
    pub(crate) fn distance(&self, probe: &Probe, doc: u32) -> Option<f64> {
        self.distance_within(probe, doc, f64::INFINITY)
    }

    /// The distance, if it is at most `limit`. Rejecting a document takes about half the time of `distance`.
    #[inline]
    pub(crate) fn distance_within(&self, probe: &Probe, doc: u32, limit: f64) -> Option<f64> {
        let first = self.first.get(doc);
        let vector = if first < UNDEFINED { probe.0.as_ref() } else { None };
        let Some(vector) = vector else {
            return (first != NONE && limit == f64::INFINITY).then_some(limit);
        };
        // Converting the limit to `f32` rounds it, so apply the exact limit afterwards.
        let distances = self.elements(doc).filter_map(|id| self.set.distance_within(vector, id, limit as f32));
        distances.reduce(f32::min).map(f64::from).filter(|&distance| distance <= limit)
    }

    /// Returns a bitmask with one bit for each of the `WINDOW` documents from `start` on. A bit is set if the document
    /// may be within the distance `limit` of `probe`. `start` must be a multiple of `WINDOW`.
    fn may_be_within(&self, probe: &Probe, start: u32, limit: f64, budget: &mut Budget) -> u64 {
        budget.spend(WINDOW);
        let Some(Some(page)) = self.first.pages.get(start as usize / PAGE_LEN) else { return 0 };
        let ids = &page.as_chunks::<WINDOW>().0[start as usize % PAGE_LEN / WINDOW];
        let is_single_valued = self.next.allocated == 0;
        let vector = if is_single_valued && limit < f64::INFINITY { probe.0.as_ref() } else { None };
        match vector {
            Some(vector) => {
                budget.spend(WINDOW * self.set.compare_ns());
                self.set.may_be_within(vector, ids, limit as f32)
            }
            None => ids.iter().rfold(0, |bits, &id| bits << 1 | u64::from(id != NONE)),
        }
    }

    /// Prefetches the cache lines that a later comparison with the document reads first.
    #[inline]
    pub(crate) fn prefetch(&self, doc: u32) {
        let id = self.first.get(doc);
        if id < UNDEFINED {
            self.set.prefetch(id);
        }
    }

    /// The estimated time to compare an average document with a probe, in nanoseconds.
    pub(crate) fn compare_ns(&self) -> usize {
        self.set.compare_ns() * self.vectors_per_document()
    }

    /// The number of documents.
    pub(crate) fn len(&self) -> usize {
        self.documents
    }

    /// Bytes of all allocations.
    pub(crate) fn memory_bytes(&self) -> usize {
        let tables = [&self.first, &self.owner, &self.next, &self.previous];
        size_of::<VectorIndex>() + self.set.memory_bytes() + tables.map(Table::memory_bytes).iter().sum::<usize>()
    }

    /// Asserts that the graph is consistent and that each element belongs to exactly one document.
    #[cfg(test)]
    pub(crate) fn check_invariants(&self) {
        self.set.check_invariants();
        let mut documents = 0;
        let mut elements = 0;
        for doc in (0..self.first.end() as u32).filter(|&doc| self.contains(doc)) {
            documents += 1;
            let mut previous = NONE;
            for id in self.elements(doc) {
                assert!((id as usize) < self.set.len());
                assert_eq!((self.owner.get(id), self.previous.get(id)), (doc, previous));
                previous = id;
                elements += 1;
            }
        }
        assert_eq!((documents, elements), (self.documents, self.set.len()));
    }

    fn vectors_per_document(&self) -> usize {
        self.set.len().div_ceil(self.documents.max(1)).max(1)
    }

    #[inline]
    fn elements(&self, doc: u32) -> impl Iterator<Item = u32> {
        let element = |id: u32| (id < UNDEFINED).then_some(id);
        std::iter::successors(element(self.first.get(doc)), move |&id| element(self.next.get(id)))
    }

    /// Links the element `id` into the element list of `doc`, between `previous` and `next`.
    fn attach(&mut self, id: u32, doc: u32, previous: u32, next: u32) {
        self.owner.set(id, doc);
        self.previous.set(id, previous);
        self.next.set(id, next);
        match previous {
            NONE => self.first.set(doc, id),
            _ => self.next.set(previous, id),
        }
        if next != NONE {
            self.previous.set(next, id);
        }
    }

    /// Removes the last element of a document, and returns the new last element.
    fn remove_last(&mut self, id: u32) -> u32 {
        let previous = self.previous.get(id);
        match previous {
            NONE => self.first.set(self.owner.get(id), NONE),
            _ => self.next.set(previous, NONE),
        }
        self.set.swap_remove(id);
        let moved = self.set.len() as u32;
        if moved != id {
            self.attach(id, self.owner.get(moved), self.previous.get(moved), self.next.get(moved));
        }
        for table in [&mut self.owner, &mut self.previous, &mut self.next] {
            table.set(moved, NONE);
        }
        if previous == moved { id } else { previous }
    }
}

impl Table {
    #[inline]
    fn get(&self, index: u32) -> u32 {
        match self.pages.get(index as usize / PAGE_LEN) {
            Some(Some(page)) => page[index as usize % PAGE_LEN],
            _ => NONE,
        }
    }

    fn set(&mut self, index: u32, value: u32) {
        if self.get(index) == value {
            return;
        }
        let page = index as usize / PAGE_LEN;
        if page >= self.pages.len() {
            self.pages.resize_with(page + 1, || None);
        }
        self.allocated += usize::from(self.pages[page].is_none());
        let entries = self.pages[page].get_or_insert_with(|| Box::new([NONE; PAGE_LEN]));
        entries[index as usize % PAGE_LEN] = value;
        if value == NONE && **entries == [NONE; PAGE_LEN] {
            self.pages[page] = None;
            self.allocated -= 1;
        }
    }

    /// The index after the table's last page. Every entry from that index on is `NONE`.
    fn end(&self) -> usize {
        self.pages.len() * PAGE_LEN
    }

    fn memory_bytes(&self) -> usize {
        self.pages.capacity() * size_of::<usize>() + self.allocated * size_of::<[u32; PAGE_LEN]>()
    }
}
