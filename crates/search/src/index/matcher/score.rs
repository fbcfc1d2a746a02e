//! The scoring functions of RediSearch.

use super::operator::Operator;
use super::{Match, Visit};
use crate::Budget;
use crate::index::{DocId, Index};
use crate::query::{QueryOptions, Rescorer, Scorer};

// The BM25 parameters. RediSearch stores them in single precision, which affects its scores.
const K1: f64 = 1.2f32 as f64;
const K1_PLUS_ONE: f64 = 2.2f32 as f64;
/// The weight of the document's length in BM25STD. The next constant is the weight of the average length in the legacy
/// BM25.
const B: f64 = 0.75;
const LEGACY_B: f64 = 0.5;

/// A scorer with the statistics of the index when the query began.
pub(crate) struct Scoring {
    scorer: Scorer,
    documents: f64,
    average_length: f64,
}

/// The state of a `Rescorer`.
pub(crate) enum Rescoring {
    /// The highest score of the query on this shard.
    Norm(f64),
    Tanh(f64),
    /// The payload of the query.
    Hamming(Vec<u8>),
}

impl Rescoring {
    pub(crate) fn new(rescorer: Rescorer, options: &QueryOptions) -> Rescoring {
        match rescorer {
            Rescorer::Norm => Rescoring::Norm(0.0),
            Rescorer::Tanh => Rescoring::Tanh(options.tanh_factor as f64),
            Rescorer::Hamming => Rescoring::Hamming(options.payload.clone()),
        }
    }

    pub(crate) fn score(&self, index: &Index, found: &Match<'_>, budget: &mut Budget) -> f64 {
        match self {
            Rescoring::Norm(highest) if *highest > 0.0 => (found.score / highest).min(1.0),
            Rescoring::Norm(_) => 0.0,
            Rescoring::Tanh(factor) => (found.score / factor).tanh(),
            Rescoring::Hamming(wanted) => match index.documents.payloads.get(found.doc).as_deref() {
                Some(payload) if payload.len() == wanted.len() && !wanted.is_empty() => {
                    budget.spend(wanted.len());
                    let bits: u64 = payload.iter().zip(wanted).map(|(a, b)| u64::from((a ^ b).count_ones())).sum();
                    1.0 / (1 + bits) as f64
                }
                _ => 0.0,
            },
        }
    }
}

impl Scoring {
    pub(crate) fn new(index: &Index, scorer: Scorer) -> Scoring {
        let documents = index.documents.live.len().max(1) as f64;
        Scoring { scorer, documents, average_length: index.text.total_length() as f64 / documents }
    }

    /// The inverse document frequency of a term, from the number of documents that contain it.
    pub(crate) fn idf(&self, documents: usize) -> f64 {
        let containing = (documents as f64).clamp(1.0, self.documents);
        match self.scorer {
            Scorer::Bm25Std => (1.0 + (self.documents - containing + 0.5) / (containing + 0.5)).ln(),
            _ => (1.0 + (self.documents + 1.0) / containing).log2().floor(),
        }
    }

    /// The score of one term in a document.
    #[inline]
    pub(crate) fn term(&self, index: &Index, doc: DocId, idf: f64, frequency: u32) -> f64 {
        let frequency = f64::from(frequency);
        if self.scorer != Scorer::Bm25Std {
            return self.legacy_term(idf, frequency);
        }
        let length = f64::from(index.text.length(doc).total);
        // In an index without text, every document has the average length.
        let length_share = if self.average_length > 0.0 { B * length / self.average_length } else { B };
        idf * frequency * K1_PLUS_ONE / (frequency + K1 * (1.0 - B + length_share))
    }

    /// The score of a condition on a number, a location or a missing field.
    pub(crate) fn condition(&self) -> f64 {
        self.legacy_term(1.0, 1.0)
    }

    /// The combined score of two alternatives that both match.
    #[inline]
    pub(crate) fn either(&self, left: f64, right: f64) -> f64 {
        if self.scorer == Scorer::DisMax { left.max(right) } else { left + right }
    }

    /// The final score of a document, computed from `sum`, the total of the operators' scores. It is never NaN.
    #[inline]
    pub(crate) fn finish(&self, root: &mut Operator, visit: &mut Visit<'_>, sum: f64) -> f64 {
        let index = visit.index;
        let own_score = *index.documents.scores.get(visit.doc);
        let document_score = if own_score.is_nan() { index.schema.default_score } else { own_score };
        let document_score = f64::from(document_score as f32);
        let normalized = |norm: u32| if norm == 0 { 0.0 } else { sum * document_score / f64::from(norm) };
        let score = match self.scorer {
            Scorer::Bm25Std => sum * document_score,
            Scorer::Bm25 => sum * document_score / slop(root, visit),
            Scorer::TfIdf => normalized(index.text.length(visit.doc).frequency_max) / slop(root, visit),
            Scorer::TfIdfDocNorm => normalized(index.text.length(visit.doc).total) / slop(root, visit),
            Scorer::DisMax => sum,
            Scorer::DocScore => document_score,
        };
        if score.is_nan() { 0.0 } else { score }
    }

    fn legacy_term(&self, idf: f64, frequency: f64) -> f64 {
        match self.scorer {
            Scorer::Bm25 => idf * frequency / (frequency + K1 * (1.0 - LEGACY_B + LEGACY_B * self.average_length)),
            Scorer::TfIdf | Scorer::TfIdfDocNorm => idf * frequency,
            Scorer::DisMax => frequency,
            Scorer::Bm25Std | Scorer::DocScore => 0.0,
        }
    }
}

/// The proximity penalty: the Euclidean norm of the minimum distances between successive parts of the query. If there
/// is no such distance, the penalty is the number of parts minus one.
fn slop(root: &mut Operator, visit: &mut Visit<'_>) -> f64 {
    let (parts, count) = root.parts();
    let mut previous = Vec::new();
    let mut squares = 0.0;
    for part in parts {
        let mut positions = Vec::new();
        part.positions(visit, &mut positions);
        positions.sort_unstable();
        if !positions.is_empty() {
            squares += least_distance(&previous, &positions).map_or(0.0, |distance| (distance as f64).powi(2));
            previous = positions;
        }
    }
    if squares > 0.0 { f64::sqrt(squares).floor() } else { count.max(2) as f64 - 1.0 }
}

/// The smallest distance between a position in `left` and one in `right`. Both slices must be ascending.
fn least_distance(left: &[usize], right: &[usize]) -> Option<usize> {
    let distances = left.iter().flat_map(|&position| {
        let after = right.partition_point(|&other| other < position);
        right.iter().skip(after.saturating_sub(1)).take(2).map(move |other| other.abs_diff(position))
    });
    distances.min()
}
