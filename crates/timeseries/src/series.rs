//! A time series: its options, samples, labels and rules.

use crate::chunks::Chunks;
use crate::{Chunk, Compaction, Encoding, Error, Key, Labels, Relocator, Rule, Sample};

/// A clone shares all chunks but the last.
#[derive(Clone, Debug)]
pub struct Series {
    pub(crate) chunks: Chunks,
    pub options: Options,
    /// A rule is in effect only while its destination names this series as its `source`, and vice versa.
    pub rules: Vec<Rule>,
    pub source: Option<Key>,
    /// The name of the series' key, which is part of its serialized form.
    pub key: Key,
    pub labels: Labels,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Options {
    /// How much older than the latest sample a sample may be. Zero means no limit.
    pub retention_ms: u64,
    pub chunk_bytes: usize,
    /// None in a series from before Redis 8 that follows the server's setting.
    pub duplicate_policy: Option<DuplicatePolicy>,
    /// Under the policy `last`, a new sample is ignored if it is this close to the latest in both time and value.
    pub ignore_ms: u64,
    pub ignore_value: f64,
}

/// What a second sample with the same time does. In the order of the numbers in RDB files, which start at 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DuplicatePolicy {
    Block,
    Last,
    First,
    Min,
    Max,
    Sum,
}

/// The samples within the retention period. Older ones remain until their whole chunk can be removed.
#[derive(Clone, Copy)]
pub(crate) struct Retained<'a> {
    pub(crate) chunks: &'a Chunks,
    pub(crate) oldest: u64,
}

impl DuplicatePolicy {
    pub(crate) const ALL: [Self; 6] = [Self::Block, Self::Last, Self::First, Self::Min, Self::Max, Self::Sum];

    pub fn name(self) -> &'static str {
        ["block", "last", "first", "min", "max", "sum"][self as usize]
    }

    pub fn parse(word: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|policy| word.eq_ignore_ascii_case(policy.name().as_bytes()))
    }

    fn resolve(self, old: f64, new: f64) -> Result<f64, Error> {
        Ok(match self {
            Self::Block => {
                return Err(Error::Text(
                    "Error at upsert, update is not supported when DUPLICATE_POLICY is set to BLOCK mode",
                ));
            }
            Self::Min | Self::Max | Self::Sum if old.is_nan() != new.is_nan() => {
                return Err(Error::Text(
                    "Error at upsert, the policies MIN, MAX and SUM cannot combine NaN with a number",
                ));
            }
            Self::Sum => old + new,
            Self::Last if !new.is_nan() => new,
            Self::First if old.is_nan() => new,
            Self::Min if new <= old => new,
            Self::Max if new >= old => new,
            _ => old,
        })
    }
}

impl Series {
    pub fn new(key: Key, encoding: Encoding, options: Options, labels: Labels) -> Series {
        Series { chunks: Chunks::new(encoding), options, rules: Vec::new(), source: None, key, labels }
    }

    pub fn encoding(&self) -> Encoding {
        self.chunks.open.encoding
    }

    #[inline]
    pub fn last(&self) -> Option<Sample> {
        self.chunks.last()
    }

    /// The first retained sample at or after `time`, and the number of samples from it to the end.
    pub fn tail(&self, time: u64) -> (Option<Sample>, usize) {
        self.chunks.tail(time.max(self.retained().oldest))
    }

    pub fn chunks(&self) -> impl ExactSizeIterator<Item = &Chunk> {
        (0..self.chunks.len()).map(|index| self.chunks.get(index))
    }

    pub fn memory_bytes(&self) -> usize {
        let rules: usize = self.rules.iter().map(|rule| size_of::<Rule>() + rule.destination.len()).sum();
        size_of::<Series>() + self.key.len() + self.labels.heap_bytes() + rules + self.chunks.heap_bytes()
    }

    /// Defragments everything but the chunks.
    pub fn relocate_metadata(&mut self, relocator: &mut impl Relocator) {
        /// Bounds the time of a defragmentation step. The destinations of further rules stay in place.
        const RULES_MAX: usize = 256;
        relocator.bytes(&mut self.key);
        if let Some(source) = &mut self.source {
            relocator.bytes(source);
        }
        for rule in self.rules.iter_mut().take(RULES_MAX) {
            relocator.bytes(&mut rule.destination);
        }
        relocator.vec(&mut self.rules);
        self.labels.relocate(relocator);
        self.chunks.relocate_list(relocator);
    }

    /// Defragments a chunk, unless a clone shares it.
    pub fn relocate_chunk(&mut self, index: usize, relocator: &mut impl Relocator) {
        self.chunks.relocate(index, relocator);
    }

    /// The rule that leads to this key.
    pub fn rule_to(&self, destination: &[u8]) -> Option<&Rule> {
        self.rules.iter().find(|rule| *rule.destination == *destination)
    }

    /// Does this series have a rule that is in effect for `destination`?
    pub fn feeds(&self, destination: &Series) -> bool {
        destination.source.as_ref() == Some(&self.key) && self.rule_to(&destination.key).is_some()
    }

    /// Do the IGNORE options drop this sample?
    #[inline]
    pub fn ignores(&self, sample: Sample, policy: DuplicatePolicy) -> bool {
        policy == DuplicatePolicy::Last
            && self.source.is_none()
            && self.last().is_some_and(|last| {
                sample.time.checked_sub(last.time).is_some_and(|ms| ms <= self.options.ignore_ms)
                    && (sample.value - last.value).abs() <= self.options.ignore_value
            })
    }

    /// Adds a sample, and appends the changes of the rules' destinations to `out`.
    #[inline]
    pub fn add(
        &mut self,
        sample: Sample,
        policy: DuplicatePolicy,
        out: &mut Vec<(Key, Compaction)>,
    ) -> Result<(), Error> {
        if self.last().is_some_and(|last| sample.time <= last.time) {
            return self.upsert(sample, policy, out);
        }
        if !self.chunks.open.push(sample, self.options.chunk_bytes) {
            self.start_chunk(sample);
        }
        for rule in &mut self.rules {
            out.extend(rule.append(sample).map(|change| (rule.destination.clone(), change)));
        }
        Ok(())
    }

    /// Removes the samples from `from` to `to`, inclusive, and returns their number. `out` is as for `add`.
    pub fn delete(&mut self, from: u64, to: u64, out: &mut Vec<(Key, Compaction)>) -> Result<usize, Error> {
        let oldest = self.retained().oldest;
        if self.rules.iter().any(|rule| rule.buckets.edges(from)[0] < oldest) {
            return Err(Error::Text(
                "When a series has compactions, deleting samples or compaction buckets beyond the series retention period is not possible",
            ));
        }
        if from > to {
            return Ok(0);
        }
        let count = self.chunks.delete(from, to, self.options.chunk_bytes);
        self.revise_rules(from, to, out);
        Ok(count)
    }

    /// Applies a change of the source's rule. A destination has no rules of its own.
    pub fn compact(&mut self, change: Compaction) -> bool {
        match change {
            Compaction::Put(sample) => self.add(sample, DuplicatePolicy::Last, &mut Vec::new()).is_ok(),
            Compaction::Delete(from, to) => self.chunks.delete(from, to, self.options.chunk_bytes) > 0,
        }
    }

    pub(crate) fn retained(&self) -> Retained<'_> {
        let last = if self.options.retention_ms > 0 { self.last().map_or(0, |last| last.time) } else { 0 };
        Retained { chunks: &self.chunks, oldest: last.saturating_sub(self.options.retention_ms) }
    }

    #[cold]
    fn start_chunk(&mut self, sample: Sample) {
        self.chunks.remove(0..self.chunks.find(self.retained().oldest));
        self.chunks.push(Chunk::of(self.encoding(), &[sample]));
    }

    fn upsert(
        &mut self,
        sample: Sample,
        policy: DuplicatePolicy,
        out: &mut Vec<(Key, Compaction)>,
    ) -> Result<(), Error> {
        if sample.time < self.retained().oldest {
            return Err(Error::Text("Timestamp is older than retention"));
        }
        let index = self.chunks.find(sample.time);
        let mut samples = self.chunks.get(index).samples();
        match samples.binary_search_by_key(&sample.time, |sample| sample.time) {
            Ok(at) => samples[at].value = policy.resolve(samples[at].value, sample.value)?,
            Err(at) => samples.insert(at, sample),
        }
        self.chunks.rewrite(index, &samples, self.options.chunk_bytes);
        self.revise_rules(sample.time, sample.time, out);
        Ok(())
    }

    fn revise_rules(&mut self, from: u64, to: u64, out: &mut Vec<(Key, Compaction)>) {
        let samples = Retained { chunks: &self.chunks, oldest: self.retained().oldest };
        for rule in &mut self.rules {
            let destination = rule.destination.clone();
            rule.revise(samples, from, to, |change| out.push((destination.clone(), change)));
        }
    }
}

impl Retained<'_> {
    pub(crate) fn before(self, time: u64) -> Option<Sample> {
        self.chunks.before(time).filter(|sample| sample.time >= self.oldest)
    }
}
