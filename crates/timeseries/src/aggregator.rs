//! The functions that reduce the samples of a bucket to one value. All but `countnan` and `countall` skip NaN.

use crate::Sample;

/// In the order of the numbers in RDB files, which start at 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aggregator {
    Min,
    Max,
    Sum,
    Avg,
    Count,
    First,
    Last,
    Range,
    StdP,
    StdS,
    VarP,
    VarS,
    Twa,
    CountNan,
    CountAll,
}

use Aggregator::*;

pub(crate) const AGGREGATORS: [(Aggregator, &str); 15] = [
    (Min, "min"),
    (Max, "max"),
    (Sum, "sum"),
    (Avg, "avg"),
    (Count, "count"),
    (First, "first"),
    (Last, "last"),
    (Range, "range"),
    (StdP, "std.p"),
    (StdS, "std.s"),
    (VarP, "var.p"),
    (VarS, "var.s"),
    (Twa, "twa"),
    (CountNan, "countnan"),
    (CountAll, "countall"),
];

/// The state of an aggregator within one bucket.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Accumulator {
    pub(crate) aggregator: Aggregator,
    /// Has the bucket a sample that the aggregator does not skip?
    pub(crate) has_samples: bool,
    /// The maximum, sum, count, selected value or area.
    pub(crate) value: f64,
    /// The minimum, or the sum of squares.
    pub(crate) second: f64,
    pub(crate) count: u64,
    /// For `avg`: has the sum overflowed, so that `value` is the mean?
    pub(crate) is_mean: bool,
    /// For `twa`: the latest sample so far, which may precede the bucket.
    pub(crate) previous: Option<Sample>,
    /// For `twa`: the times at which the samples enter and leave the bucket, and those that the area covers so far.
    pub(crate) edges: [u64; 2],
    pub(crate) covered: [u64; 2],
}

impl Aggregator {
    pub fn name(self) -> &'static str {
        AGGREGATORS[self as usize].1
    }

    /// The aggregator that gives the same result for samples in descending order of time.
    pub(crate) fn reversed(self) -> Aggregator {
        match self {
            First => Last,
            Last => First,
            other => other,
        }
    }

    pub(crate) fn parse(word: &[u8]) -> Option<Aggregator> {
        AGGREGATORS.iter().find(|(_, name)| word.eq_ignore_ascii_case(name.as_bytes())).map(|found| found.0)
    }
}

impl Accumulator {
    /// An empty bucket between `edges` that follows the sample `previous`.
    pub(crate) fn new(aggregator: Aggregator, edges: [u64; 2], previous: Option<Sample>) -> Accumulator {
        let (value, second) = if matches!(aggregator, Min | Max | Range) { (f64::MIN, f64::MAX) } else { (0.0, 0.0) };
        let previous = previous.filter(|sample| !sample.value.is_nan());
        Accumulator {
            aggregator,
            has_samples: false,
            value,
            second,
            count: 0,
            is_mean: false,
            previous,
            edges,
            covered: [0; 2],
        }
    }

    #[inline]
    pub(crate) fn add(&mut self, samples: &[Sample]) {
        let mut state = *self;
        let numbers = samples.iter().filter(|sample| !sample.value.is_nan());
        let mut values = numbers.clone().map(|sample| sample.value);
        match self.aggregator {
            // A comparison with NaN is false.
            Min | Max | Range => {
                for &Sample { value, .. } in samples {
                    state.value = if value > state.value { value } else { state.value };
                    state.second = if value < state.second { value } else { state.second };
                }
            }
            Sum => {
                for value in values {
                    state.value += value;
                }
            }
            Avg => match samples.iter().fold(state.value, |sum, sample| sum + sample.value) {
                sum if sum.is_finite() && !state.is_mean => {
                    state.value = sum;
                    state.count = state.count.wrapping_add(samples.len() as u64);
                }
                _ => {
                    for value in values {
                        state.add_to_mean(value);
                    }
                }
            },
            Count => state.value += values.count() as f64,
            CountNan => state.value += (samples.len() - values.count()) as f64,
            CountAll => state.value += samples.len() as f64,
            First if state.has_samples => {}
            First => {
                if let Some(first) = values.next() {
                    state.value = first;
                }
            }
            Last => {
                if let Some(last) = values.next_back() {
                    state.value = last;
                }
            }
            StdP | StdS | VarP | VarS => {
                for value in values {
                    state.value += value;
                    state.second += value * value;
                    state.count = state.count.wrapping_add(1);
                }
            }
            Twa => {
                for sample in numbers.clone() {
                    state.add_area(*sample);
                }
            }
        }
        state.has_samples |= match self.aggregator {
            CountNan | CountAll => state.value > 0.0,
            _ => samples.iter().any(|sample| !sample.value.is_nan()),
        };
        *self = state;
    }

    /// The value of the bucket. `next` is the sample after it.
    pub(crate) fn result(&self, next: Option<Sample>) -> f64 {
        let count = self.count as f64;
        let next = next.filter(|sample| !sample.value.is_nan());
        let variance = || match self.count {
            1 => 0.0,
            _ => (self.second - 2.0 * self.value * self.value / count + (self.value / count).powi(2) * count) / count,
        };
        let sample_variance = || if self.count == 1 { 0.0 } else { variance() * count / (count - 1.0) };
        match self.aggregator {
            Sum | Count | CountNan | CountAll => self.value,
            Twa => self.time_weighted(next).unwrap_or(f64::NAN),
            Last if !self.has_samples => self.previous.map_or(f64::NAN, |sample| sample.value),
            _ if !self.has_samples => f64::NAN,
            Avg if !self.is_mean => self.value / count,
            Max | First | Last | Avg => self.value,
            Min => self.second,
            Range => self.value - self.second,
            VarP => variance(),
            VarS => sample_variance(),
            StdP => variance().sqrt(),
            StdS => sample_variance().sqrt(),
        }
    }

    /// Like `result`, for a `reversed` aggregator. `next` is the sample before the bucket in time.
    pub(crate) fn reversed_result(&self, next: Option<Sample>) -> f64 {
        match self.aggregator.reversed() {
            // An empty bucket repeats the earlier value, never the later one.
            Last if !self.has_samples => next.map_or(f64::NAN, |sample| sample.value),
            First if !self.has_samples => f64::NAN,
            _ => self.result(next),
        }
    }

    #[inline]
    fn add_to_mean(&mut self, value: f64) {
        self.count = self.count.wrapping_add(1);
        let sum = self.value + value;
        if sum.is_finite() && !self.is_mean {
            self.value = sum;
            return;
        }
        let count = self.count as f64;
        let weight = if std::mem::replace(&mut self.is_mean, true) { count - 1.0 } else { 1.0 };
        let mean = self.value / count * weight + value / count;
        // Rounding must not make the mean of finite values infinite.
        let are_finite = self.value.is_finite() && value.is_finite();
        self.value = if are_finite { mean.clamp(f64::MIN, f64::MAX) } else { mean };
    }

    fn add_area(&mut self, sample: Sample) {
        match self.previous {
            Some(previous) if self.count > 0 => self.value += area(previous, sample),
            Some(previous) => {
                self.covered[0] = self.edges[0];
                self.value += area(interpolate(previous, sample, self.edges[0]), sample);
            }
            None => self.covered[0] = sample.time,
        }
        self.previous = Some(sample);
        self.covered[1] = sample.time;
        self.count = self.count.wrapping_add(1);
    }

    fn time_weighted(&self, next: Option<Sample>) -> Option<f64> {
        let last = self.previous?;
        if !self.has_samples {
            let next = next?;
            return Some(self.edges.map(|edge| interpolate(last, next, edge).value).iter().sum::<f64>() / 2.0);
        }
        let end = next.map_or(last, |next| interpolate(last, next, self.edges[1]));
        Some(match end.time.abs_diff(self.covered[0]) {
            0 => last.value,
            duration => (self.value + area(last, end)) / duration as f64,
        })
    }
}

/// The point at `time` on the line through two samples.
fn interpolate(a: Sample, b: Sample, time: u64) -> Sample {
    let since = |time: u64| time.wrapping_sub(a.time) as i64 as f64;
    Sample { time, value: a.value + since(time) * (b.value - a.value) / since(b.time) }
}

fn area(a: Sample, b: Sample) -> f64 {
    (a.value + b.value) * a.time.abs_diff(b.time) as f64 / 2.0
}
