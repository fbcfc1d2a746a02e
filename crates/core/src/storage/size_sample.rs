//! Estimates the size of a collection from some of its nodes.

/// The measured nodes of a collection. A node's *weight* is its share of a known total: its elements, or 1.
#[derive(Default)]
pub(super) struct SizeSample {
    bytes: usize,
    weight: u64,
    largest_bytes: usize,
    largest_weight: u64,
}

impl SizeSample {
    /// Estimates the sum of `count` sizes, from those in `measured`.
    pub(super) fn total_of(measured: impl Iterator<Item = usize>, count: usize) -> usize {
        let mut sample = SizeSample::default();
        for bytes in measured {
            sample.add(bytes, 1);
        }
        sample.total(count as u64)
    }

    pub(super) fn add(&mut self, bytes: usize, weight: u64) {
        self.bytes += bytes;
        self.weight += weight;
        if bytes > self.largest_bytes {
            self.largest_bytes = bytes;
            self.largest_weight = weight;
        }
    }

    /// Whether the sample allows an extrapolation.
    pub(super) fn has_typical_nodes(&self) -> bool {
        self.weight > self.largest_weight
    }

    /// The size of all nodes. The largest measured node counts only once, because it may hold an exceptional element.
    pub(super) fn total(&self, total_weight: u64) -> usize {
        let typical_bytes = (self.bytes - self.largest_bytes) as u128;
        let typical_weight = u128::from(self.weight - self.largest_weight);
        let unmeasured_weight = u128::from(total_weight.saturating_sub(self.weight));
        self.bytes + (typical_bytes * unmeasured_weight / typical_weight.max(1)) as usize
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exceptional_node_is_not_multiplied() {
        assert_eq!(SizeSample::total_of([10, 5000, 10].into_iter(), 3), 5020);
        assert_eq!(SizeSample::total_of([10, 5000, 10].into_iter(), 101), 6000);
        assert_eq!(SizeSample::total_of([].into_iter(), 0), 0);
    }
}
