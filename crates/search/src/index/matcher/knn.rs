//! KNN queries. The query's filter condition is applied before the nearest documents are chosen.
//!
//! The condition is scanned first. If it has few matches, their distances are computed directly, which is exact. Once
//! it has so many that a graph search is cheaper, the scan is abandoned, and the graph search tests the condition on
//! each document that it visits.

use std::collections::BinaryHeap;
use std::ops::ControlFlow;

use super::score::Scoring;
use super::{Filter, Match, Origin, due_expiries, is_field_expired};
use crate::index::numbers::{key_of, number_of};
use crate::index::{DocId, Index};
use crate::query::{Knn, Node};
use crate::schema::{Algorithm, FieldId, FieldKind};
use crate::vector::{Nearest, Probe, VectorIndex};
use crate::{Budget, Progress, Scope};

/// An unfiltered graph search compares about this many vectors per candidate that it keeps.
const COMPARISONS_PER_EF: usize = 32;
/// The maximum number of matches that are collected before their distances are computed, or the graph is chosen.
const BATCH_DOCS_MAX: usize = 1 << 16;
/// This many documents are kept beyond `k`, to replace those that are removed before the search completes.
const EXTRA_CANDIDATES: usize = 8;
const PREFETCH_DISTANCE: usize = 4;
const HEAP_NS: usize = 60;

pub(crate) struct KnnSearch {
    field: FieldId,
    k: usize,
    ef_runtime: Option<usize>,
    has_filter: bool,
    phase: Phase,
    /// The nearest documents with their distances, farthest first.
    results: Vec<(DocId, f64)>,
    emitted: usize,
}

enum Phase {
    BruteForce(Box<BruteForce>),
    Whole(Box<Nearest>),
    Emitting,
}

/// A brute-force search among the matches of the condition.
struct BruteForce {
    probe: Probe,
    /// Matches whose distances remain to be computed.
    batch: Vec<DocId>,
    batch_len_max: usize,
    /// Whether to switch to a graph search when the batch fills up, because that is then cheaper.
    yields_to_graph: bool,
    is_batch_complete: bool,
    is_scan_complete: bool,
    /// A max-heap of the nearest documents so far, by the sort key of their distance.
    nearest: BinaryHeap<(u64, DocId)>,
}

impl KnnSearch {
    pub(crate) fn new(index: &Index, knn: &Knn, condition: &Node) -> KnnSearch {
        let Knn { field, k, ef_runtime, .. } = *knn;
        let has_filter = *condition != Node::All;
        let vectors = if k > 0 { index.vectors(field) } else { None };
        let phase = match vectors.map(|vectors| (vectors, vectors.probe(&knn.vector))) {
            None => Phase::Emitting,
            Some((vectors, probe)) if !has_filter => {
                Phase::Whole(Box::new(Nearest::new(vectors, probe, k, ef_runtime)))
            }
            Some((vectors, probe)) => {
                // Compute the number of matches at which both methods cost the same. If n of N documents are accepted,
                // a graph search makes N / n times its usual comparisons, whereas a brute-force search makes n.
                let break_even = graph_ef(index, knn)
                    .map(|ef| ef.saturating_mul(COMPARISONS_PER_EF).saturating_mul(vectors.len()).isqrt())
                    .filter(|&count| count < vectors.len() / 2);
                Phase::BruteForce(Box::new(BruteForce {
                    probe,
                    batch: Vec::new(),
                    batch_len_max: break_even.unwrap_or(256).clamp(1, BATCH_DOCS_MAX),
                    yields_to_graph: break_even.is_some(),
                    is_batch_complete: false,
                    is_scan_complete: false,
                    nearest: BinaryHeap::new(),
                }))
            }
        };
        KnnSearch { field, k, ef_runtime, has_filter, phase, results: Vec::new(), emitted: 0 }
    }

    pub(crate) fn has_filter(&self) -> bool {
        self.has_filter
    }

    pub(crate) fn step(
        &mut self,
        filter: &mut Filter,
        index: &Index,
        scope: Scope<'_>,
        scoring: Option<&Scoring>,
        budget: &mut Budget,
        sink: &mut dyn FnMut(Match<'_>, &mut Budget),
    ) -> Progress {
        let Some(vectors) = index.vectors(self.field) else { return Progress::Done };
        let field = self.field;
        let has_vector = |doc| {
            vectors.contains(doc) && !is_field_expired(due_expiries(index, doc, scope.now_ms), field, scope.now_ms)
        };
        loop {
            match &mut self.phase {
                Phase::BruteForce(brute_force) if brute_force.is_batch_complete => {
                    brute_force.compare(vectors, self.k.saturating_add(EXTRA_CANDIDATES), budget);
                }
                Phase::BruteForce(brute_force) if brute_force.is_scan_complete => {
                    budget.spend(HEAP_NS);
                    match brute_force.nearest.pop() {
                        Some((key, doc)) => self.results.push((doc, number_of(key))),
                        None => self.phase = Phase::Emitting,
                    }
                }
                Phase::BruteForce(brute_force) => {
                    let progress = filter.scan(index, scope, None, budget, |found, _| {
                        brute_force.batch.extend(Some(found.doc).filter(|&doc| has_vector(doc)));
                        brute_force.is_batch_complete = brute_force.batch.len() >= brute_force.batch_len_max;
                        if brute_force.is_batch_complete { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
                    });
                    if progress == Progress::Done {
                        brute_force.is_scan_complete = true;
                        brute_force.is_batch_complete = true;
                    } else if brute_force.is_batch_complete && brute_force.yields_to_graph {
                        let nearest = Nearest::new(vectors, brute_force.probe.clone(), self.k, self.ef_runtime);
                        self.phase = Phase::Whole(Box::new(nearest));
                    }
                }
                Phase::Whole(nearest) => {
                    let mut accepts = |doc, budget: &mut Budget| {
                        let (score, cost_ns) = filter.visit(index, scope, None, doc, Origin::Elsewhere);
                        budget.spend(cost_ns);
                        score.is_some() && has_vector(doc)
                    };
                    let Some(results) = nearest.step(vectors, &mut accepts, budget) else { return Progress::More };
                    self.results = results;
                    self.results.reverse();
                    self.phase = Phase::Emitting;
                }
                Phase::Emitting => {
                    let Some((doc, distance)) = self.results.pop() else { return Progress::Done };
                    if self.emitted >= self.k {
                        return Progress::Done;
                    }
                    let (score, cost_ns) = filter.visit(index, scope, scoring, doc, Origin::Elsewhere);
                    budget.spend(cost_ns);
                    if let Some(score) = score
                        && has_vector(doc)
                    {
                        filter.distances[0] = distance;
                        self.emitted += 1;
                        sink(Match { doc, score, distances: &filter.distances }, budget);
                    }
                }
            }
            if budget.is_spent() {
                return Progress::More;
            }
        }
    }
}

/// The number of candidates that a graph search keeps. None for a FLAT field.
fn graph_ef(index: &Index, knn: &Knn) -> Option<usize> {
    let FieldKind::Vector(spec) = &index.schema.fields[usize::from(knn.field)].kind else { return None };
    let Algorithm::Hnsw { ef_runtime, .. } = spec.algorithm else { return None };
    Some(knn.ef_runtime.unwrap_or(ef_runtime).max(knn.k))
}

impl BruteForce {
    /// Computes distances until the batch is empty or the budget is spent.
    fn compare(&mut self, vectors: &VectorIndex, k: usize, budget: &mut Budget) {
        let compare_ns = vectors.compare_ns();
        while let Some(doc) = self.batch.pop() {
            if let Some(&ahead) = self.batch.iter().nth_back(PREFETCH_DISTANCE) {
                vectors.prefetch(ahead);
            }
            let is_full = self.nearest.len() >= k;
            let farthest = if is_full { self.nearest.peek() } else { None };
            let limit = farthest.map_or(f64::INFINITY, |(key, _)| number_of(*key));
            if let Some(distance) = vectors.distance_within(&self.probe, doc, limit) {
                budget.spend(HEAP_NS);
                self.nearest.push((key_of(distance), doc));
                if self.nearest.len() > k {
                    self.nearest.pop();
                }
            }
            budget.spend(compare_ns);
            if budget.is_spent() {
                return;
            }
        }
        self.is_batch_complete = false;
    }
}
