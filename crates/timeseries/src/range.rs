//! Range queries over one series, in steps of one chunk.

use std::sync::Arc;

use crate::aggregator::Accumulator;
use crate::{Aggregator, Error, Rows, Sample, Series};

/// A step ends after about this many rows.
const STEP_ROWS: usize = 512;
/// The maximum number of values that a command with EMPTY reports. Two samples could otherwise produce 2^63.
const EMPTY_VALUES_MAX: u64 = 1_000_000;

#[derive(Clone, Debug, Default)]
pub struct Query {
    /// The range of times, inclusive.
    pub from: u64,
    pub to: u64,
    pub is_reverse: bool,
    /// Include the open bucket of the rule that feeds the series?
    pub wants_latest: bool,
    /// FILTER_BY_TS, sorted.
    pub times: Option<Arc<[u64]>>,
    /// FILTER_BY_VALUE.
    pub values: Option<(f64, f64)>,
    pub count: Option<usize>,
    pub aggregation: Option<Aggregation>,
}

#[derive(Clone, Debug)]
pub struct Aggregation {
    pub aggregators: Vec<Aggregator>,
    pub(crate) buckets: Buckets,
    /// The distance from a bucket's start to its reported time.
    pub(crate) offset_ms: u64,
    pub(crate) reports_empty: bool,
}

/// A division of time into intervals, one of which starts at `alignment`. The first interval is truncated at zero.
#[derive(Clone, Copy, Debug)]
pub struct Buckets {
    /// Not zero.
    pub duration_ms: u64,
    pub alignment: u64,
}

/// A running query. Every step must get the same series, or a clone of it.
pub struct Range {
    query: Query,
    unread_chunks: std::ops::Range<usize>,
    latest: Option<Sample>,
    /// The filtered samples of one chunk, in the query's order, and how many of them are consumed.
    samples: Vec<Sample>,
    consumed: usize,
    rows_left: usize,
    /// The edges of the bucket that `states` belongs to.
    open: Option<[u64; 2]>,
    states: Vec<Accumulator>,
    /// With EMPTY, a time in the first bucket that is not reported yet.
    gap: Option<u64>,
    /// The searches before and after the range, until both are complete.
    neighbor_searches: Option<Box<[NeighborSearch; 2]>>,
    /// The last consumed number. If the query needs the neighbors of the range, it starts as one of them.
    previous: Option<Sample>,
    /// The other neighbor: the first number beyond the range, in the query's order.
    beyond: Option<Sample>,
    ahead: Ahead,
}

/// The last search past NaN samples. Its result spares that search for the following buckets.
enum Ahead {
    Unknown,
    Searching(NeighborSearch),
    Number(Sample),
    /// Only NaN samples follow.
    Nothing,
}

impl Query {
    fn accepts(&self, sample: &Sample) -> bool {
        let has_time = self.times.as_ref().is_none_or(|times| times.binary_search(&sample.time).is_ok());
        has_time && self.values.is_none_or(|(min, max)| (min..=max).contains(&sample.value))
    }

    /// Can a bucket's value, or whether it is reported, depend on samples outside it?
    fn needs_neighbors(&self) -> bool {
        let Some(aggregation) = &self.aggregation else { return false };
        aggregation.reports_empty || aggregation.aggregators.contains(&Aggregator::Twa)
    }
}

/// A search for the nearest retained sample on one side of a time that passes the filters and is not NaN.
struct NeighborSearch {
    unread_chunks: std::ops::Range<usize>,
    /// The times to search, inclusive.
    from: u64,
    to: u64,
    is_backward: bool,
    found: Option<Sample>,
}

impl NeighborSearch {
    /// Searches the samples before `time` if `is_backward`, and otherwise those after it.
    fn new(series: &Series, time: u64, is_backward: bool) -> NeighborSearch {
        let (from, to) = if is_backward {
            (series.retained().oldest, time.saturating_sub(1))
        } else {
            (time.saturating_add(1), u64::MAX)
        };
        let is_empty = from > to || (is_backward && time == 0);
        let unread_chunks = if is_empty { 0..0 } else { series.chunks.find(from)..series.chunks.find(to) + 1 };
        NeighborSearch { unread_chunks, from, to, is_backward, found: None }
    }

    /// Reads one chunk. Returns the cost, or None if the search is complete.
    fn step(&mut self, query: &Query, series: &Series) -> Option<usize> {
        if self.found.is_some() {
            return None;
        }
        let index = if self.is_backward { self.unread_chunks.next_back() } else { self.unread_chunks.next() }?;
        let chunk = series.chunks.get(index);
        let mut samples = Vec::new();
        if chunk.span().is_some_and(|(first, last)| first <= self.to && self.from <= last) {
            chunk.decode(self.from, self.to, &mut samples);
        }
        let mut numbers = samples.iter().filter(|sample| !sample.value.is_nan() && query.accepts(sample));
        self.found = if self.is_backward { numbers.next_back() } else { numbers.next() }.copied();
        Some(Rows::VALUE_COST + samples.len())
    }
}

impl Buckets {
    /// The start and the exclusive end of the bucket that contains `time`.
    #[inline]
    pub(crate) fn edges(self, time: u64) -> [u64; 2] {
        let offset = match time.checked_sub(self.alignment) {
            Some(since) => since % self.duration_ms,
            None => self.duration_ms - 1 - (self.alignment - time - 1) % self.duration_ms,
        };
        [time.saturating_sub(offset), time.saturating_add(self.duration_ms - offset)]
    }
}

/// Adds the values that EMPTY makes the query report for `series` to a command's `total`, and checks their limit.
pub fn check_empty_buckets(
    total: &mut u64,
    query: &Query,
    series: &Series,
    latest: Option<Sample>,
) -> Result<(), Error> {
    if let Some(Aggregation { aggregators, buckets, reports_empty: true, .. }) = &query.aggregation
        && let Some(last) = series.last()
    {
        let last = last.time.max(latest.map_or(0, |sample| sample.time));
        let first = series.chunks.get(0).first.time.min(latest.map_or(last, |sample| sample.time));
        let span = query.to.min(last).saturating_sub(query.from.max(first).max(series.retained().oldest));
        let rows = (span / buckets.duration_ms).min(query.count.map_or(u64::MAX, |count| count as u64));
        *total = total.saturating_add(rows.saturating_mul(aggregators.len() as u64));
    }
    match *total > EMPTY_VALUES_MAX {
        true => Err(Error::Text("EMPTY would report more than 1000000 values; use COUNT or a shorter range")),
        false => Ok(()),
    }
}

impl Range {
    /// `latest` is the open bucket of the rule that feeds the series, if the query wants it.
    pub fn new(mut query: Query, series: &Series, latest: Option<Sample>) -> Range {
        let retained = series.retained();
        query.from = query.from.max(retained.oldest);
        let from = query.from;
        let to = query.to;
        let is_new = |sample: &Sample| series.last().is_none_or(|last| last.time < sample.time);
        let neighbor_searches = (from <= to && query.needs_neighbors())
            .then(|| Box::new([NeighborSearch::new(series, from, true), NeighborSearch::new(series, to, false)]));
        Range {
            unread_chunks: series.chunks.find(from)..series.chunks.find(to) + 1,
            latest: latest.filter(is_new).filter(|sample| (from..=to).contains(&sample.time)),
            samples: Vec::new(),
            consumed: 0,
            rows_left: query.count.unwrap_or(usize::MAX),
            open: None,
            states: Vec::new(),
            gap: None,
            neighbor_searches,
            previous: None,
            beyond: None,
            ahead: Ahead::Unknown,
            query,
        }
    }

    /// An empty result of the right width.
    pub fn rows(&self) -> Rows {
        Rows::new(self.query.aggregation.as_ref().map_or(1, |aggregation| aggregation.aggregators.len()))
    }

    /// Appends rows until the query is complete, or `budget` is spent. Returns whether it is complete. A unit of the
    /// budget is the time to decode one sample.
    pub fn run(&mut self, series: &Series, rows: &mut Rows, budget: &mut usize) -> bool {
        while *budget > 0 && self.rows_left > 0 {
            if let Some(cost) = self.search_neighbors(series).or_else(|| self.ahead.step(&self.query, series)) {
                *budget = budget.saturating_sub(cost);
                continue;
            }
            let before = rows.len();
            let is_exhausted = self.consumed == self.samples.len();
            let cost = if is_exhausted { self.read_chunk(series) } else { None };
            let is_end = is_exhausted && cost.is_none();
            let rows_max = before + self.rows_left.min(STEP_ROWS);
            if self.query.aggregation.is_some() {
                self.aggregate(series, rows, rows_max, is_end);
            } else {
                let run = self.samples[self.consumed..].iter().take(rows_max - before);
                self.consumed += run.len();
                for sample in run {
                    rows.push(sample.time, [sample.value]);
                }
            }
            self.rows_left = if is_end && rows.len() < rows_max { 0 } else { self.rows_left - (rows.len() - before) };
            *budget =
                budget.saturating_sub(cost.unwrap_or(0) + (rows.len() - before) * rows.width() * Rows::VALUE_COST);
        }
        self.rows_left == 0
    }

    /// Takes one step of the searches for the range's neighbors. Returns the cost, or None if they are complete.
    fn search_neighbors(&mut self, series: &Series) -> Option<usize> {
        let [before, after] = self.neighbor_searches.as_deref_mut()?;
        let cost = before.step(&self.query, series).or_else(|| after.step(&self.query, series));
        if cost.is_some() {
            return cost;
        }
        let Query { from, to, is_reverse, .. } = self.query;
        self.previous = if is_reverse { after.found } else { before.found };
        self.beyond = if is_reverse { before.found } else { after.found };
        self.gap = self.previous.map(|_| if is_reverse { to } else { from });
        self.neighbor_searches = None;
        None
    }

    /// Refills `samples`. Returns the cost, or None at the end of the range.
    fn read_chunk(&mut self, series: &Series) -> Option<usize> {
        let Query { from, to, is_reverse, .. } = self.query;
        self.samples.clear();
        self.consumed = 0;
        let mut cost = Rows::VALUE_COST;
        if let Some(latest) = self.latest.take_if(|_| is_reverse || self.unread_chunks.is_empty()) {
            self.samples.push(latest);
        } else {
            let index = if is_reverse { self.unread_chunks.next_back() } else { self.unread_chunks.next() }?;
            series.chunks.get(index).decode(from, to, &mut self.samples);
            cost += series.chunks.get(index).count();
        }
        if self.query.times.is_some() || self.query.values.is_some() {
            self.samples.retain(|sample| self.query.accepts(sample));
        }
        if is_reverse {
            self.samples.reverse();
        }
        Some(cost)
    }

    /// Consumes `samples` until there are `rows_max` rows. At the end of the range, reports the remaining buckets.
    fn aggregate(&mut self, series: &Series, rows: &mut Rows, rows_max: usize, is_end: bool) {
        let Query { from, to, is_reverse, aggregation: Some(ref aggregation), .. } = self.query else { return };
        while rows.len() < rows_max && (is_end || self.consumed < self.samples.len()) {
            let rest = &self.samples[self.consumed..];
            let Some([start, end]) = self.open else {
                let has_gap = aggregation.reports_empty && (!is_end || self.beyond.is_some());
                let gap = if has_gap { self.gap } else { None };
                let Some(time) = gap.or(rest.first().map(|sample| sample.time)) else {
                    return;
                };
                let [start, end] = *self.open.insert(aggregation.buckets.edges(time));
                let edges = if is_reverse { [end.min(to), start.max(from)] } else { [start.max(from), end.min(to)] };
                self.states.clear();
                for &aggregator in &aggregation.aggregators {
                    let aggregator = if is_reverse { aggregator.reversed() } else { aggregator };
                    self.states.push(Accumulator::new(aggregator, edges, self.previous));
                }
                continue;
            };
            let len = rest.partition_point(|sample| (start..end).contains(&sample.time));
            for state in &mut self.states {
                state.add(&rest[..len]);
            }
            self.previous = rest[..len].iter().rfind(|sample| !sample.value.is_nan()).copied().or(self.previous);
            self.consumed += len;
            if len == rest.len() && !is_end {
                return;
            }
            if aggregation.reports_empty || self.states.iter().any(|state| state.has_samples) {
                let mut next = rest.get(len).copied().or(self.beyond);
                if let Some(nan) = next.filter(|sample| sample.value.is_nan() && self.query.needs_neighbors()) {
                    let is_ahead = |time| if is_reverse { time < nan.time } else { time > nan.time };
                    next = match self.ahead {
                        Ahead::Number(sample) if is_ahead(sample.time) => Some(sample),
                        Ahead::Nothing => self.latest,
                        _ => {
                            // The bucket stays open until `run` has completed the search.
                            self.ahead = Ahead::Searching(NeighborSearch::new(series, nan.time, is_reverse));
                            return;
                        }
                    };
                }
                let result = if is_reverse { Accumulator::reversed_result } else { Accumulator::result };
                let values = self.states.iter().map(|state| result(state, next));
                rows.push(start.saturating_add(aggregation.offset_ms), values);
            }
            self.open = None;
            self.gap =
                if is_reverse { start.checked_sub(1) } else { Some(end) }.filter(|time| (from..=to).contains(time));
        }
    }
}

impl Ahead {
    /// Takes one step of the search. Returns the cost, or None if no search is running any more.
    fn step(&mut self, query: &Query, series: &Series) -> Option<usize> {
        let Ahead::Searching(search) = self else { return None };
        let cost = search.step(query, series);
        if cost.is_none() {
            *self = search.found.map_or(Ahead::Nothing, Ahead::Number);
        }
        cost
    }
}
