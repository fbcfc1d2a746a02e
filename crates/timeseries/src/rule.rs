//! Compaction rules, which aggregate the samples of a series into another series.
//!
//! A rule keeps the state of the bucket of the latest sample, which is *open*. The destination gets a bucket's value
//! when a later sample closes it, and again when the samples of a closed bucket change.

use crate::aggregator::Accumulator;
use crate::series::Retained;
use crate::{Aggregator, Buckets, Key, Sample};

#[derive(Clone, Debug)]
pub struct Rule {
    pub destination: Key,
    pub buckets: Buckets,
    /// The start of the open bucket.
    pub(crate) open: Option<u64>,
    pub(crate) state: Accumulator,
}

/// A change that a rule makes in its destination.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Compaction {
    Put(Sample),
    /// Removes the samples in this range of times, inclusive.
    Delete(u64, u64),
}

impl Rule {
    pub fn new(destination: Key, aggregator: Aggregator, buckets: Buckets) -> Rule {
        Rule { destination, buckets, open: None, state: Accumulator::new(aggregator, [0; 2], None) }
    }

    pub fn aggregator(&self) -> Aggregator {
        self.state.aggregator
    }

    /// The value that the open bucket has so far.
    pub fn latest(&self) -> Option<Sample> {
        if !self.state.has_samples {
            return None;
        }
        self.open.map(|time| Sample { time, value: self.state.result(None) })
    }

    /// Follows the addition of the latest sample.
    pub(crate) fn append(&mut self, sample: Sample) -> Option<Compaction> {
        let edges = self.buckets.edges(sample.time);
        let mut closed = None;
        if self.open.is_none_or(|open| open < edges[0]) {
            let previous = self.open.replace(edges[0]);
            let time = if self.state.has_samples { previous } else { None };
            closed = time.map(|time| Compaction::Put(Sample { time, value: self.state.result(Some(sample)) }));
            self.state = Accumulator::new(self.aggregator(), edges, self.state.previous);
        }
        self.state.add(&[sample]);
        closed
    }

    /// Follows a change of the samples from `from` to `to`. All samples strictly between these times are gone.
    pub(crate) fn revise(&mut self, samples: Retained<'_>, from: u64, to: u64, mut emit: impl FnMut(Compaction)) {
        let start = |time| self.buckets.edges(time)[0];
        let first = start(from);
        let last = start(to);
        let open = samples.chunks.last().map(|last| start(last.time));
        if first != last {
            emit(Compaction::Delete(first, last));
        }
        for time in [first, last].into_iter().skip(usize::from(first == last)) {
            let (state, next) = self.aggregate(samples, time);
            emit(match state.has_samples && Some(time) < open {
                true => Compaction::Put(Sample { time, value: state.result(next) }),
                false if Some(time) == open && self.open <= open => continue,
                false => Compaction::Delete(time, time),
            });
        }
        if let Some(time) = open
            && open < self.open
        {
            emit(Compaction::Delete(time, time));
        }
        if Some(last) >= open {
            let empty = Accumulator::new(self.aggregator(), [0; 2], None);
            self.state = open.map_or(empty, |time| self.aggregate(samples, time).0);
            self.open = open;
        }
    }

    /// The state of the bucket that contains `time`, and for `twa` the sample after it.
    fn aggregate(&self, samples: Retained<'_>, time: u64) -> (Accumulator, Option<Sample>) {
        let [start, end] = self.buckets.edges(time);
        let is_weighted = self.aggregator() == Aggregator::Twa;
        let previous = if is_weighted { samples.before(start) } else { None };
        let mut state = Accumulator::new(self.aggregator(), [start, end], previous);
        samples.chunks.visit(start.max(samples.oldest), end - 1, |run| state.add(run));
        (state, if is_weighted { samples.chunks.after(end - 1) } else { None })
    }
}
