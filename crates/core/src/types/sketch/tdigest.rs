//! Merging t-digests (Dunning and Ertl, 2019) with the scale function k2.
//!
//! ```text
//! RDB  compression, min, max, capacity, n, unmerged nodes, merges, merged weight, unmerged weight, n means, n weights
//! ```
//!
//! Only writes change a digest. A query reads a cached, merged copy of the nodes, and an exact snapshot stores the
//! nodes sorted but not merged, which is a valid digest too. A master and its replicas therefore stay identical,
//! regardless of which of them is queried or saved.

use std::sync::OnceLock;

use crate::storage::{FieldReader, FieldWriter, Mover, Type};

use super::{Budget, CreateError, Sketch};

/// The maximum of the compression parameter. A merge sorts six times this many nodes.
pub(crate) const COMPRESSION_MAX: u64 = 1_000_000;
/// Up to this total weight, all sums of weights are exact.
const WEIGHT_MAX: f64 = ((1u64 << 53) - 1) as f64;

const MALFORMED: &str = "a t-digest with invalid parameters";

/// A t-digest.
#[derive(Clone)]
pub struct TDigest {
    compression: u32,
    min: f64,
    max: f64,
    /// The centroids from the last merge, followed by the observations added since.
    nodes: Vec<Centroid>,
    merged_nodes: usize,
    merged_weight: f64,
    unmerged_weight: f64,
    merges: u64,
    /// A cached, merged copy of `nodes` for queries. The next write clears it.
    centroids: OnceLock<Box<[Centroid]>>,
}

/// A view of a digest that answers each query by binary search.
pub struct Distribution<'a> {
    centroids: &'a [Centroid],
    /// The cumulative weights: for each centroid, the weight of all centroids before it. The last element is the total
    /// weight.
    weights_below: Vec<f64>,
    min: f64,
    max: f64,
}

/// The total weight would exceed its range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WeightOverflow;

#[derive(Clone, Copy)]
struct Centroid {
    mean: f64,
    /// The centroid's weight, which is a positive integer.
    weight: f64,
}

impl TDigest {
    /// An empty digest.
    ///
    /// # Errors
    /// If the compression is out of range, or a full digest would exceed the budget.
    pub fn new(compression: u64, mut budget: Budget) -> Result<TDigest, CreateError> {
        if !(1..=COMPRESSION_MAX).contains(&compression) {
            return Err(CreateError::Invalid);
        }
        let digest = TDigest::empty(compression as u32);
        budget.spend((digest.capacity() * size_of::<Centroid>()) as u64)?;
        Ok(digest)
    }

    /// Removes all observations.
    pub fn reset(&mut self) {
        *self = TDigest::empty(self.compression);
    }

    /// Adds finite observations.
    ///
    /// # Errors
    /// If there would be too many observations. The digest is unchanged then.
    pub fn add(&mut self, values: &[f64]) -> Result<(), WeightOverflow> {
        self.check_weight(values.len() as f64)?;
        for &mean in values {
            self.push(Centroid { mean, weight: 1.0 });
        }
        Ok(())
    }

    /// Adds the observations of another digest to one that is being built by TDIGEST.MERGE.
    ///
    /// # Errors
    /// If there would be too many observations. The digest is unchanged then.
    pub fn absorb(&mut self, other: &TDigest) -> Result<(), WeightOverflow> {
        self.check_weight(other.weight())?;
        if self.nodes.len() > self.merged_nodes {
            self.merge();
        }
        for &centroid in other.centroids().iter() {
            self.push(centroid);
        }
        self.min = self.min.min(other.min);
        self.max = self.max.max(other.max);
        Ok(())
    }

    /// The t-digest's compression parameter.
    pub fn compression(&self) -> u64 {
        self.compression.into()
    }

    /// The number of observations.
    pub fn observations(&self) -> u64 {
        self.weight() as u64
    }

    /// The fields of TDIGEST.INFO. The memory usage is that of RedisBloom, which allocates all nodes in advance.
    pub fn info(&self) -> [(&'static str, u64); 9] {
        [
            ("Compression", self.compression()),
            ("Capacity", self.capacity() as u64),
            ("Merged nodes", self.merged_nodes as u64),
            ("Unmerged nodes", (self.nodes.len() - self.merged_nodes) as u64),
            ("Merged weight", self.merged_weight as u64),
            ("Unmerged weight", self.unmerged_weight as u64),
            ("Observations", self.observations()),
            ("Total compressions", self.merges),
            ("Memory usage", (80 + self.capacity() * size_of::<Centroid>()) as u64),
        ]
    }

    /// The least observation; NaN if there is none.
    pub fn min(&self) -> f64 {
        if self.nodes.is_empty() { f64::NAN } else { self.min }
    }

    /// The greatest observation; NaN if there is none.
    pub fn max(&self) -> f64 {
        if self.nodes.is_empty() { f64::NAN } else { self.max }
    }

    /// Prepares for quantile and CDF queries, in time proportional to the number of centroids.
    pub fn distribution(&self) -> Distribution<'_> {
        let centroids = self.centroids();
        let mut sum = 0.0;
        let sums = centroids.iter().map(|centroid| {
            sum += centroid.weight;
            sum
        });
        Distribution { centroids, weights_below: [0.0].into_iter().chain(sums).collect(), min: self.min, max: self.max }
    }

    /// The estimated mean of the observations between two quantiles; NaN if there are none.
    pub fn trimmed_mean(&self, low: f64, high: f64) -> f64 {
        let from = (self.weight() * low).floor();
        let to = (self.weight() * high).ceil();
        let mut start = 0.0;
        let mut sum = 0.0;
        let mut weight = 0.0;
        for centroid in self.centroids() {
            let overlap = (to.min(start + centroid.weight) - from.max(start)).max(0.0);
            start += centroid.weight;
            sum += centroid.mean * overlap;
            weight += overlap;
        }
        sum / weight
    }

    fn empty(compression: u32) -> TDigest {
        TDigest {
            compression,
            min: f64::MAX,
            max: f64::MIN,
            nodes: Vec::new(),
            merged_nodes: 0,
            merged_weight: 0.0,
            unmerged_weight: 0.0,
            merges: 0,
            centroids: OnceLock::new(),
        }
    }

    fn capacity(&self) -> usize {
        6 * self.compression as usize + 10
    }

    fn weight(&self) -> f64 {
        self.merged_weight + self.unmerged_weight
    }

    fn check_weight(&self, added: f64) -> Result<(), WeightOverflow> {
        if self.weight() + added <= WEIGHT_MAX { Ok(()) } else { Err(WeightOverflow) }
    }

    fn push(&mut self, node: Centroid) {
        if self.nodes.len() >= self.capacity() - 1 {
            self.merge();
        }
        if self.nodes.len() == self.nodes.capacity() {
            self.nodes.reserve_exact(self.nodes.len().max(4).min(self.capacity() - self.nodes.len()));
        }
        self.nodes.push(node);
        self.unmerged_weight += node.weight;
        self.min = self.min.min(node.mean);
        self.max = self.max.max(node.mean);
        self.centroids.take();
    }

    fn merge(&mut self) {
        let centroids = self.centroids.take().unwrap_or_else(|| self.merged());
        self.nodes.clear();
        self.nodes.extend_from_slice(&centroids);
        let weight = self.weight();
        self.merged_nodes = centroids.len();
        self.merged_weight = weight;
        self.unmerged_weight = 0.0;
        self.merges = self.merges.saturating_add(1);
    }

    fn centroids(&self) -> &[Centroid] {
        self.centroids.get_or_init(|| self.merged())
    }

    /// Returns the nodes sorted by mean. The sort is stable, so sorting earlier does not change the result of a later
    /// merge.
    fn sorted(&self) -> Vec<Centroid> {
        let mut nodes = self.nodes.clone();
        nodes.sort_by(|a, b| a.mean.total_cmp(&b.mean));
        nodes
    }

    /// Returns the merged centroids. Adjacent centroids are combined as long as the result satisfies the scale
    /// function's weight limit at the quantiles of both its edges.
    fn merged(&self) -> Box<[Centroid]> {
        let mut nodes = self.sorted();
        let total = self.weight();
        let mut scale = f64::from(self.compression) / (2.0 * std::f64::consts::PI * total * total.ln());
        loop {
            let mut below = 0.0;
            nodes.dedup_by(|next, current| {
                let weight = current.weight + next.weight;
                let fits_at = |q: f64| weight * scale <= q * (1.0 - q);
                let fits = fits_at(below / total) && fits_at((below + weight) / total);
                if fits {
                    let mean = current.mean + (next.mean - current.mean) * next.weight / weight;
                    let exact = || interpolate(current.mean, current.weight, next.mean, next.weight);
                    *current = Centroid { mean: if mean.is_finite() { mean } else { exact() }, weight };
                } else {
                    below += current.weight;
                }
                fits
            });
            // Check the size: with a tiny compression parameter and a huge weight, the centroids of the tails alone can
            // fill the capacity.
            if nodes.len() < self.capacity() - 1 {
                return nodes.into();
            }
            scale /= 2.0;
        }
    }

    fn write(&self, out: &mut dyn FieldWriter, nodes: &[Centroid], merges: u64) {
        for value in [self.compression.into(), self.min, self.max] {
            out.double(value);
        }
        for number in [self.capacity() as u64, nodes.len() as u64, 0, merges] {
            out.number(number);
        }
        let means = nodes.iter().map(|node| node.mean);
        let weights = nodes.iter().map(|node| node.weight);
        for value in [self.weight(), 0.0].into_iter().chain(means).chain(weights) {
            out.double(value);
            out.end_element();
        }
    }
}

impl Distribution<'_> {
    /// The estimated value below which the fraction `q` of the observations lies; NaN if there are none.
    pub fn quantile(&self, q: f64) -> f64 {
        let centroids = self.centroids;
        let total = self.weight();
        let Some(first) = centroids.first() else { return f64::NAN };
        let rank = q * total;
        if rank < 1.0 {
            return self.min;
        }
        if rank > total - 1.0 {
            return self.max;
        }
        // The outer centroids contain the minimum and the maximum, whose values are known exactly.
        if rank < first.weight / 2.0 {
            return interpolate(self.min, first.weight / 2.0 - rank, first.mean, rank - 1.0);
        }
        let center_of = |index: usize| self.weights_below[index] + centroids[index].weight / 2.0;
        let containing = self.weights_below.partition_point(|&below| below <= rank) - 1;
        let index = containing - usize::from(rank < center_of(containing));
        let left = centroids[index];
        let center = center_of(index);
        match centroids.get(index + 1) {
            Some(right) => {
                let behind = rank - center - left.exact_half();
                let ahead = center_of(index + 1) - rank - right.exact_half();
                match (behind < 0.0, ahead <= 0.0) {
                    (true, _) => left.mean,
                    (_, true) => right.mean,
                    _ => interpolate(left.mean, ahead, right.mean, behind),
                }
            }
            None if rank <= center => left.mean,
            None => interpolate(left.mean, total - 1.0 - rank, self.max, rank - center),
        }
    }

    /// The estimated fraction of the observations below `value`, plus half of those equal to it; NaN if there are none.
    pub fn cdf(&self, value: f64) -> f64 {
        let centroids = self.centroids;
        let total = self.weight();
        if centroids.is_empty() {
            return f64::NAN;
        }
        if value < self.min || value > self.max {
            return f64::from(value > self.max);
        }
        let (below, rest) = centroids.split_at(centroids.partition_point(|centroid| centroid.mean < value));
        let weight_below = self.weights_below[below.len()];
        let rank = match (below.last(), rest.first()) {
            (_, Some(right)) if right.mean == value => {
                let equal = rest.partition_point(|centroid| centroid.mean <= value);
                weight_below + (self.weights_below[below.len() + equal] - weight_below) / 2.0
            }
            (Some(left), Some(right)) => {
                let between = (left.weight + right.weight) / 2.0 - left.exact_half() - right.exact_half();
                let start = weight_below - left.weight / 2.0 + left.exact_half();
                start + share(between, left.mean, value, right.mean)
            }
            (None, Some(first)) if value > self.min => {
                1.0 + share(first.weight / 2.0 - 1.0, self.min, value, first.mean)
            }
            (Some(last), None) if value < self.max => {
                total - 1.0 - share(last.weight / 2.0 - 1.0, self.max, value, last.mean)
            }
            (None, _) => 0.5,
            (_, None) => total - 0.5,
        };
        rank / total
    }

    fn weight(&self) -> f64 {
        self.weights_below[self.centroids.len()]
    }
}

impl Centroid {
    /// The weight on each side of the mean that is not spread out: a single observation lies exactly at its mean.
    fn exact_half(&self) -> f64 {
        if self.weight == 1.0 { 0.5 } else { 0.0 }
    }
}

/// The weighted average of two finite values. It lies between them, even if an intermediate result overflows.
fn interpolate(a: f64, a_weight: f64, b: f64, b_weight: f64) -> f64 {
    let weight = a_weight + b_weight;
    let average = (a * a_weight + b * b_weight) / weight;
    let average = if average.is_finite() { average } else { a * (a_weight / weight) + b * (b_weight / weight) };
    average.max(a.min(b)).min(a.max(b))
}

/// The part of `weight`, spread evenly from `from` to `to`, that lies before `value`.
fn share(weight: f64, from: f64, value: f64, to: f64) -> f64 {
    let part = weight * (value - from) / (to - from);
    let is_exact = part.is_finite() && (to - from).is_finite();
    if is_exact { part } else { weight * ((value / 2.0 - from / 2.0) / (to / 2.0 - from / 2.0)) }
}

impl Sketch for TDigest {
    const TYPE: Type = Type::TDigest;
    const VERSION: u64 = 0;

    fn load(fields: &mut dyn FieldReader, _: u64) -> Result<TDigest, &'static str> {
        let compression = fields.double()?;
        let min = fields.double()?;
        let max = fields.double()?;
        let capacity = fields.number()?;
        let count = fields.number()?;
        let unmerged = fields.number()?;
        let merges = fields.number()?;
        let weight = fields.double()? + fields.double()?;
        let is_count = |value: f64, max: f64| (1.0..=max).contains(&value) && value.fract() == 0.0;
        let mut digest = TDigest { merges, ..TDigest::empty(compression as u32) };
        if !is_count(compression, COMPRESSION_MAX as f64) || capacity != digest.capacity() as u64 || count > capacity {
            return Err(MALFORMED);
        }
        for _ in 0..count {
            digest.nodes.push(Centroid { mean: fields.double()?, weight: 1.0 });
        }
        for node in &mut digest.nodes {
            node.weight = fields.double()?;
        }
        match (count, unmerged) {
            // RedisBloom saves a single observation without its node.
            (0, 1) => digest.nodes.push(Centroid { mean: min, weight: 1.0 }),
            (_, 0) => {}
            _ => return Err(MALFORMED),
        }
        digest.nodes.shrink_to_fit();
        digest.merged_nodes = digest.nodes.len();
        digest.merged_weight = digest.nodes.iter().fold(0.0, |sum, node| sum + node.weight);
        let is_valid = |node: &Centroid| node.mean.is_finite() && is_count(node.weight, WEIGHT_MAX);
        if !digest.nodes.iter().all(is_valid) || digest.merged_weight != weight || weight > WEIGHT_MAX {
            return Err(MALFORMED);
        }
        if !digest.nodes.is_empty() {
            if !(min.is_finite() && max.is_finite() && min <= max) {
                return Err(MALFORMED);
            }
            digest.min = min;
            digest.max = max;
        }
        Ok(digest)
    }

    fn save(self, out: &mut dyn FieldWriter) {
        self.write(out, &self.sorted(), self.merges);
    }

    /// Merges the nodes first. RedisBloom would answer queries from unmerged nodes less accurately.
    fn save_settled(self, out: &mut dyn FieldWriter) {
        let is_merge = self.nodes.len() > self.merged_nodes;
        self.write(out, self.centroids(), self.merges.saturating_add(is_merge.into()));
    }

    /// Omits the count of merges, which depends on when the digest was loaded.
    fn describe(&self, out: &mut dyn FieldWriter) {
        self.write(out, self.centroids(), 0);
    }

    fn heap_bytes(&self) -> usize {
        (self.nodes.capacity() + self.centroids.get().map_or(0, |centroids| centroids.len())) * size_of::<Centroid>()
    }

    fn defragment(&mut self, mover: &mut Mover) {
        mover.relocate_vec(&mut self.nodes);
        self.centroids.take();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// This test would take billions of steps if each query scanned all centroids.
    #[test]
    fn many_centroids_answer_as_many_queries() {
        const COUNT: u32 = 1 << 16;
        let values: Vec<f64> = (0..COUNT).map(|index| f64::from(index >= COUNT / 2) * f64::from(index)).collect();
        let mut digest = TDigest::empty(COMPRESSION_MAX as u32);
        digest.add(&values).expect("a small weight");
        assert_eq!(digest.centroids().len(), values.len());
        let (distribution, total) = (digest.distribution(), f64::from(COUNT));
        for (rank, value) in (0..COUNT).map(f64::from).zip(values) {
            assert_eq!(distribution.quantile(rank / total), value);
            assert_eq!(distribution.cdf(value), if value == 0.0 { 0.25 } else { (rank + 0.5) / total });
        }
    }
}
