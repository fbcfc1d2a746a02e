//! The resumable search for the documents nearest to a vector.
//!
//! A graph search runs within one step, because a removal renumbers elements; its size is therefore bounded. Larger
//! searches, and those for which the graph yields too few accepted documents, scan instead. A scan proceeds by document
//! number, which no removal changes.

use std::cmp::Ordering;
use std::collections::BinaryHeap;

use super::{Probe, VectorIndex, WINDOW};
use crate::Budget;
use crate::schema::Algorithm;
use crate::storage::vectors::Filter;

/// The maximum number of candidates that a graph search keeps.
const GRAPH_EF_MAX: usize = 1024;
/// An index with at most this many vectors per search candidate (`ef`) is scanned instead, which is exact and no
/// slower.
const SCANNED_PER_EF: usize = 24;
/// A graph search is abandoned once it has passed this many elements to the filter, or 1/`OFFERED_SHARE_MAX` of the
/// index.
const OFFERED_MAX: usize = 8192;
const OFFERED_SHARE_MAX: usize = 2;
/// A scan keeps this many documents beyond `k`, to replace results that are removed before it completes.
const EXTRA_CANDIDATES: usize = 8;
/// The estimated time of a call to the filter, in nanoseconds. The next constant is that of an operation on the heap.
const ACCEPT_NS: usize = 10;
const HEAP_NS: usize = 60;
/// The time limit of the filter in a graph search, which runs in one step. If the filter takes longer, the search falls
/// back to a scan.
const GRAPH_FILTER_NS_MAX: usize = 2_000_000;

/// A filter on documents, which accounts for its own work.
type Accepts<'a> = dyn FnMut(u32, &mut Budget) -> bool + 'a;

/// A KNN search over a whole field.
pub(crate) struct Nearest {
    probe: Probe,
    k: usize,
    phase: Phase,
    /// The nearest documents so far, with the farthest on top.
    candidates: BinaryHeap<Candidate>,
    /// Documents taken from `candidates`, farthest first.
    results: Vec<(u32, f64)>,
    /// The version of the index when the search began.
    version: u64,
    /// Whether the filter is applied to every candidate during the graph search. At first only the results are
    /// filtered, which saves a cache miss per candidate. This is set once the filter rejects a result.
    filters_graph: bool,
    /// The numbers of documents that the filter accepted and rejected in the scan.
    accepted: usize,
    rejected: usize,
}

#[derive(Clone, Copy)]
enum Phase {
    Graph {
        ef: usize,
    },
    /// Scanning the window of documents that begins at `start`. `remaining` has a bit for each document of the window
    /// that is still to be compared. It is None until the window has been prefiltered by approximate distance.
    Scan {
        start: u32,
        remaining: Option<u64>,
    },
    Sort,
}

/// Ordered by distance, then by document.
struct Candidate {
    distance: f64,
    doc: u32,
}

impl Nearest {
    /// A search for `k` documents. `ef` overrides the field's EF_RUNTIME.
    pub(crate) fn new(index: &VectorIndex, probe: Probe, k: usize, ef: Option<usize>) -> Nearest {
        let phase = match index.spec.algorithm {
            _ if k == 0 => Phase::Sort,
            Algorithm::Flat => Phase::Scan { start: 0, remaining: None },
            Algorithm::Hnsw { ef_runtime, .. } => {
                Phase::Graph { ef: ef.unwrap_or(ef_runtime).max(k.saturating_mul(index.vectors_per_document())) }
            }
        };
        let candidates = BinaryHeap::new();
        let results = Vec::new();
        Nearest {
            probe,
            k,
            phase,
            candidates,
            results,
            version: index.version,
            filters_graph: false,
            accepted: 0,
            rejected: 0,
        }
    }

    /// Continues the search. Once complete, it returns `k` accepted documents with their distances, or all if there
    /// are fewer, nearest first. `accepts` may be asked about a document more than once.
    pub(crate) fn step(
        &mut self,
        index: &VectorIndex,
        accepts: &mut Accepts<'_>,
        budget: &mut Budget,
    ) -> Option<Vec<(u32, f64)>> {
        loop {
            match self.phase {
                Phase::Graph { ef } => {
                    if let Some(results) = self.search_graph(index, ef, accepts, budget) {
                        return Some(results);
                    }
                }
                Phase::Scan { start, remaining } => self.scan(index, start, remaining, accepts, budget),
                Phase::Sort => return self.sort(index, accepts, budget),
            }
            if budget.is_spent() {
                return None;
            }
        }
    }

    /// Runs the graph search. Returns the `k` nearest documents with their distances. If it cannot find them, it
    /// returns None and sets `phase` to the next phase of the search.
    fn search_graph(
        &mut self,
        index: &VectorIndex,
        ef: usize,
        accepts: &mut Accepts<'_>,
        budget: &mut Budget,
    ) -> Option<Vec<(u32, f64)>> {
        self.phase = Phase::Scan { start: 0, remaining: None };
        let vector = self.probe.0.as_ref()?;
        let uses_graph = ef <= GRAPH_EF_MAX && index.set.len() > ef * SCANNED_PER_EF;
        if !uses_graph {
            return None;
        }
        let effort = OFFERED_MAX.min(index.set.len() / OFFERED_SHARE_MAX);
        let mut offered = 0;
        let mut filter_budget = Budget(GRAPH_FILTER_NS_MAX);
        let accepts_element = &mut |id| {
            offered += 1;
            !self.filters_graph || !filter_budget.is_spent() && accepts(index.owner.get(id), &mut filter_budget)
        };
        let found = index.set.search(vector, ef, Filter { accepts: accepts_element, effort });
        budget.spend(index.set.search_ns(ef.max(offered / 4)) + GRAPH_FILTER_NS_MAX - filter_budget.0);
        if offered == effort || filter_budget.is_spent() || found.len() < ef {
            return None;
        }
        let is_single_valued = index.next.allocated == 0;
        let nearest = found.iter().take(if is_single_valued { self.k } else { ef });
        let mut docs: Vec<u32> = nearest.map(|near| index.owner.get(near.id())).collect();
        docs.sort_unstable();
        docs.dedup();
        if docs.len() < self.k {
            self.phase = Phase::Graph { ef: ef * 2 };
            return None;
        }
        if !self.filters_graph {
            let are_accepted = docs.iter().all(|&doc| !filter_budget.is_spent() && accepts(doc, &mut filter_budget));
            budget.spend(GRAPH_FILTER_NS_MAX - filter_budget.0);
            if !are_accepted {
                self.filters_graph = true;
                self.phase = Phase::Graph { ef };
                return None;
            }
        }
        budget.spend(docs.len() * index.compare_ns());
        let candidate = |&doc: &u32| Some(Candidate { distance: index.distance(&self.probe, doc)?, doc });
        let mut candidates: Vec<Candidate> = docs.iter().filter_map(candidate).collect();
        candidates.sort_unstable();
        Some(candidates.iter().take(self.k).map(|candidate| (candidate.doc, candidate.distance)).collect())
    }

    /// Scans the rest of a window, or as much of it as the budget allows.
    fn scan(
        &mut self,
        index: &VectorIndex,
        start: u32,
        remaining: Option<u64>,
        accepts: &mut Accepts<'_>,
        budget: &mut Budget,
    ) {
        let compare_ns = index.compare_ns();
        // Run first whichever test, the filter or the distance, rejects more documents.
        let filters_first = self.rejected > self.accepted;
        let limit = if filters_first { f64::INFINITY } else { self.limit() };
        let mut docs = remaining.unwrap_or_else(|| index.may_be_within(&self.probe, start, limit, budget));
        while docs != 0 {
            let doc = start + docs.trailing_zeros();
            docs &= docs - 1;
            budget.spend(ACCEPT_NS);
            if index.contains(doc) && (!filters_first || self.count(accepts(doc, budget))) {
                budget.spend(compare_ns);
                if let Some(distance) = index.distance_within(&self.probe, doc, self.limit())
                    && (filters_first || self.count(accepts(doc, budget)))
                {
                    budget.spend(HEAP_NS);
                    self.candidates.push(Candidate { distance, doc });
                    if self.candidates.len() > self.capacity() {
                        self.candidates.pop();
                    }
                }
            }
            if docs != 0 && budget.is_spent() {
                self.phase = Phase::Scan { start, remaining: Some(docs) };
                return;
            }
        }
        let next = start.checked_add(WINDOW as u32).filter(|&doc| (doc as usize) < index.first.end());
        self.phase = next.map_or(Phase::Sort, |start| Phase::Scan { start, remaining: None });
    }

    /// The number of candidates that a scan keeps.
    fn capacity(&self) -> usize {
        self.k.saturating_add(EXTRA_CANDIDATES)
    }

    /// The distance beyond which a scan can skip a document.
    fn limit(&self) -> f64 {
        let is_full = self.candidates.len() == self.capacity();
        let farthest = if is_full { self.candidates.peek() } else { None };
        farthest.map_or(f64::INFINITY, |farthest| farthest.distance)
    }

    /// Counts the filter's answer in `accepted` or `rejected`, and returns that answer.
    fn count(&mut self, is_accepted: bool) -> bool {
        *(if is_accepted { &mut self.accepted } else { &mut self.rejected }) += 1;
        is_accepted
    }

    /// Empties the heap, leaving out documents that changed after the scan had passed them.
    fn sort(&mut self, index: &VectorIndex, accepts: &mut Accepts<'_>, budget: &mut Budget) -> Option<Vec<(u32, f64)>> {
        let has_changed = index.version != self.version;
        while let Some(Candidate { distance, doc }) = self.candidates.pop() {
            if !has_changed || (index.distance(&self.probe, doc) == Some(distance) && accepts(doc, budget)) {
                self.results.push((doc, distance));
            }
            budget.spend(HEAP_NS + if has_changed { index.compare_ns() } else { 0 });
            if budget.is_spent() && !self.candidates.is_empty() {
                return None;
            }
        }
        self.results.reverse();
        self.results.truncate(self.k);
        Some(std::mem::take(&mut self.results))
    }
}

impl Ord for Candidate {
    fn cmp(&self, other: &Candidate) -> Ordering {
        self.distance.total_cmp(&other.distance).then(self.doc.cmp(&other.doc))
    }
}

impl PartialOrd for Candidate {
    fn partial_cmp(&self, other: &Candidate) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Candidate {
    fn eq(&self, other: &Candidate) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Candidate {}
