//! The operator on NUMERIC and GEO fields.
//!
//! A narrow range is collected from the ordered values before the scan begins. For a wide range, or beside a more
//! selective condition, it is cheaper to check the values of each candidate.

use crate::index::id_set::BLOCK_IDS;
use std::ops::{Bound, Range, RangeInclusive};

use super::Visit;
use super::operator::Plan;
use crate::Budget;
use crate::index::geohash::{self, Circle};
use crate::index::id_set::{Bitmap, IdSet};
use crate::index::numbers::{NumberIndex, key_of, number_of};
use crate::index::sorted::KeyedId;
use crate::index::{DocId, Index};
use crate::schema::FieldId;
use crate::types::Point;

/// A numeric range is narrow if it matches at most `1 / NARROW_SHARE` of the documents.
const NARROW_SHARE: usize = 4;
const DISTANCE_NS: usize = 40;

pub(crate) struct RangeScan {
    field: FieldId,
    condition: Condition,
    /// The ranges of the sorted values that remain to be collected, in descending order.
    spans: Vec<RangeInclusive<KeyedId>>,
    access: Access,
}

enum Condition {
    Between(RangeInclusive<f64>),
    Within(Circle),
}

enum Access {
    Undecided,
    Collected(IdSet),
    ByDocument,
}

impl RangeScan {
    pub(crate) fn between(field: FieldId, min: Bound<f64>, max: Bound<f64>) -> RangeScan {
        // An exclusive bound at the opposite infinity admits no value. It becomes NaN, which makes the range empty.
        let inclusive = |bound, unbounded: f64, inward: fn(f64) -> f64| match bound {
            Bound::Unbounded => unbounded,
            Bound::Included(limit) => limit,
            Bound::Excluded(limit) if limit == -unbounded => f64::NAN,
            Bound::Excluded(limit) => inward(limit),
        };
        let range = inclusive(min, f64::NEG_INFINITY, f64::next_up)..=inclusive(max, f64::INFINITY, f64::next_down);
        let spans = if range.is_empty() { Vec::new() } else { vec![span(*range.start(), *range.end())] };
        RangeScan { field, condition: Condition::Between(range), spans, access: Access::Undecided }
    }

    pub(crate) fn within(field: FieldId, centre: Point, radius_m: f64) -> RangeScan {
        let cover = if centre.is_valid() && radius_m >= 0.0 { geohash::cover(centre, radius_m) } else { Vec::new() };
        let spans = cover.iter().rev().map(|hashes| span(*hashes.start() as f64, *hashes.end() as f64)).collect();
        RangeScan {
            field,
            condition: Condition::Within(Circle::new(centre, radius_m)),
            spans,
            access: Access::Undecided,
        }
    }

    /// Collects the documents of a narrow range. None if the budget is spent first. Each block of collected documents
    /// counts toward the query's expansion limit, which bounds their memory.
    pub(crate) fn prepare(
        &mut self,
        index: &Index,
        bound: usize,
        expansions: &mut usize,
        budget: &mut Budget,
    ) -> Option<Plan> {
        let documents = index.documents.live.len();
        let Some(numbers) = index.numbers(self.field) else {
            self.access = Access::Collected(IdSet::default());
            return Some(Plan { estimate: 0, postings: 0, is_exact: true });
        };
        let is_numeric = matches!(self.condition, Condition::Between(_));
        if let Access::Undecided = self.access {
            let count_max = if is_numeric { bound.min(documents / NARROW_SHARE) } else { bound };
            let blocks =
                self.count_up_to(numbers, count_max, budget).map(|count| count.min(documents / BLOCK_IDS as usize + 1));
            let left = blocks.and_then(|blocks| expansions.checked_sub(blocks));
            *expansions = left.unwrap_or(*expansions);
            self.access = if left.is_some() { Access::Collected(IdSet::default()) } else { Access::ByDocument };
        }
        let Access::Collected(docs) = &mut self.access else {
            return Some(Plan { estimate: documents, postings: numbers.len() / 4, is_exact: is_numeric });
        };
        while let Some(span) = self.spans.pop() {
            for (position, run) in runs_in(numbers, &span).enumerate() {
                if budget.is_spent() && position > 0 {
                    self.spans.push(run[0]..=*span.end());
                    return None;
                }
                budget.spend(run.len() * if is_numeric { 4 } else { DISTANCE_NS });
                let matching = run.iter().filter(|entry| is_numeric || self.condition.accepts(number_of(entry.key)));
                for entry in matching {
                    docs.insert(entry.id);
                }
            }
            if budget.is_spent() && !self.spans.is_empty() {
                return None;
            }
        }
        Some(Plan { estimate: docs.len(), postings: 0, is_exact: true })
    }

    fn count_up_to(&self, numbers: &NumberIndex, count_max: usize, budget: &mut Budget) -> Option<usize> {
        let mut count = 0;
        budget.spend(300 * self.spans.len());
        let is_within = self.spans.iter().flat_map(|span| runs_in(numbers, span)).all(|run| {
            budget.spend(10);
            count += run.len();
            count <= count_max
        });
        is_within.then_some(count)
    }

    pub(crate) fn next_candidate(&self, from: DocId) -> Option<DocId> {
        if let Access::Collected(docs) = &self.access { docs.next(from) } else { Some(from) }
    }

    /// Removes candidates that do not match. Geo distances that were not collected in advance are checked later by
    /// `matches`.
    pub(crate) fn retain(&self, index: &Index, window: &Range<DocId>, bitmap: &mut Bitmap, budget: &mut Budget) {
        match (&self.access, &self.condition, index.numbers(self.field)) {
            (Access::Collected(docs), ..) => bitmap.combine(docs.block(window.start), |all, found| all & found),
            (_, Condition::Between(range), Some(numbers)) => retain_between(numbers, range, window, bitmap, budget),
            _ => {}
        }
    }

    pub(crate) fn matches(&self, visit: &mut Visit<'_>) -> bool {
        let values = visit.index.numbers(self.field).map_or(&[][..], |numbers| numbers.values(visit.doc));
        visit.cost_ns += values.len() * if let Condition::Within(..) = self.condition { DISTANCE_NS } else { 10 };
        !visit.is_expired(self.field) && values.iter().any(|&value| self.condition.accepts(value))
    }
}

impl Condition {
    fn accepts(&self, value: f64) -> bool {
        match self {
            Condition::Between(range) => range.contains(&value),
            Condition::Within(circle) => circle.contains(value),
        }
    }
}

fn span(min: f64, max: f64) -> RangeInclusive<KeyedId> {
    KeyedId { key: key_of(min), id: 0 }..=KeyedId { key: key_of(max), id: DocId::MAX }
}

/// The entries of `numbers` that lie within `span`, as non-empty slices.
fn runs_in<'a>(numbers: &'a NumberIndex, span: &RangeInclusive<KeyedId>) -> impl Iterator<Item = &'a [KeyedId]> {
    numbers.runs_from(*span.start()).map_while(move |run| {
        let is_inside = |entry: &KeyedId| entry <= span.end();
        let len = if run.last().is_some_and(is_inside) { run.len() } else { run.partition_point(is_inside) };
        (len > 0).then(|| &run[..len])
    })
}

fn retain_between(
    numbers: &NumberIndex,
    range: &RangeInclusive<f64>,
    window: &Range<DocId>,
    bitmap: &mut Bitmap,
    budget: &mut Budget,
) {
    let min = *range.start();
    let max = *range.end();
    let has_several = numbers.has_several().block(window.start);
    for first in window.clone().step_by(64) {
        let position = first as usize / 64 % bitmap.0.len();
        let word = &mut bitmap.0[position];
        if *word == 0 {
            continue;
        }
        // Check candidates individually if there are few of them, or if they have several values or lie in a sparse
        // page.
        let mut singly = *word;
        if word.count_ones() > 8
            && let Some(run) = numbers.first().run(first)
        {
            budget.spend(64);
            let values = run.iter().take(64).enumerate();
            *word &= values.fold(0, |bits, (bit, &value)| bits | u64::from((min <= value) & (value <= max)) << bit);
            singly &= has_several.0[position];
        }
        *word &= !singly;
        while singly != 0 {
            let bit = singly.trailing_zeros();
            singly &= singly - 1;
            let values = numbers.values(first + bit);
            budget.spend(10 + values.len());
            *word |= u64::from(values.iter().any(|value| range.contains(value))) << bit;
        }
    }
}
