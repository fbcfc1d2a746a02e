//! Selects the best matches of a shard.
//!
//! Most matches are rejected by one comparison with the cutoff, the worst match that is still needed. The others enter
//! the `Batch` of the current step, which borrows their sort values and does not hold their keys. Only the matches that
//! survive the batch's pruning are copied. That happens at the end of the step, because their document IDs may be
//! reused afterwards. So even input in the worst order copies few keys. The kept matches are always sorted.

use std::collections::BTreeMap;

use smallvec::SmallVec;

use super::RESULT_BYTES_MAX;
use super::row::{Content, Position, Row};
use crate::Budget;
use crate::arguments::check_limit;
use crate::index::{DocId, Index, Match};
use crate::resp::CommandError;

/// The minimum length at which a batch is pruned.
const BATCH_LEN_MIN: usize = 128;
const OFFER_NS: usize = 4;
const ADMIT_NS: usize = 20;
const KEEP_NS: usize = 250;

/// The distances of a match, as in `Match::distances`.
pub(crate) type Distances = SmallVec<f64, 1>;

/// The best matches of the steps so far, without their content.
pub(crate) struct Top {
    limit: usize,
    rows: BTreeMap<Row, Distances>,
    bytes: usize,
}

/// The matches of one step that may be among the best.
pub(crate) struct Batch<'a> {
    limit: usize,
    /// A match is a candidate only if it sorts before this position.
    cutoff: Option<Position<'a>>,
    candidates: Vec<Candidate<'a>>,
}

struct Candidate<'a> {
    position: Position<'a>,
    doc: DocId,
    score: f64,
    distances: Distances,
}

impl Top {
    pub(crate) fn new(limit: usize) -> Top {
        Top { limit, rows: BTreeMap::new(), bytes: 0 }
    }

    /// An empty batch for the next step.
    pub(crate) fn batch<'a>(&self) -> Batch<'a> {
        let is_full = self.rows.len() >= self.limit;
        let worst = if is_full { self.rows.last_key_value() } else { None };
        Batch { limit: self.limit, cutoff: worst.map(|(row, _)| row.position.clone()), candidates: Vec::new() }
    }

    /// Keeps the best matches of a batch. The index must not have changed since they were offered.
    pub(crate) fn absorb(&mut self, mut batch: Batch<'_>, index: &Index) -> Result<(), CommandError> {
        batch.prune();
        for Candidate { position, doc, score, distances } in batch.candidates {
            let row = Row {
                position: position.into_owned(),
                key: index.key(doc).to_vec(),
                score,
                content: Content::default(),
            };
            self.bytes += row.size() + size_of_val(&distances[..]);
            self.rows.insert(row, distances);
            if self.rows.len() > self.limit
                && let Some((worst, distances)) = self.rows.pop_last()
            {
                self.bytes -= worst.size() + size_of_val(&distances[..]);
            }
            check_bytes(self.bytes)?;
        }
        Ok(())
    }

    pub(crate) fn len(&self) -> usize {
        self.rows.len()
    }

    /// Removes the best match.
    pub(crate) fn pop(&mut self) -> Option<(Row, Distances)> {
        self.rows.pop_first()
    }
}

impl<'a> Batch<'a> {
    #[inline]
    pub(crate) fn offer(&mut self, position: Position<'a>, found: &Match<'_>, budget: &mut Budget) {
        budget.spend(OFFER_NS);
        if self.cutoff.as_ref().is_some_and(|cutoff| position >= *cutoff) {
            return;
        }
        // `absorb` copies at most `limit` candidates; that work is charged to the budget here.
        let is_copied = self.candidates.len() < self.limit;
        budget.spend(if is_copied { KEEP_NS + position.rank.text().len() / 8 } else { ADMIT_NS });
        let distances = Distances::from(found.distances);
        self.candidates.push(Candidate { position, doc: found.doc, score: found.score, distances });
        if self.candidates.len() >= BATCH_LEN_MIN.max(2 * self.limit) {
            self.prune();
        }
    }

    /// Reduces the candidates to the best `limit`, and tightens the cutoff.
    fn prune(&mut self) {
        if self.candidates.len() > self.limit {
            self.candidates.select_nth_unstable_by(self.limit, |first, second| first.position.cmp(&second.position));
            self.candidates.truncate(self.limit + 1);
            self.cutoff = self.candidates.pop().map(|best_rejected| best_rejected.position);
        }
    }
}

/// Fails if the rows of a query take too much memory.
pub(crate) fn check_bytes(bytes: usize) -> Result<(), CommandError> {
    check_limit(bytes, RESULT_BYTES_MAX, "bytes in the search result")
}
