//! Count-min sketches (Cormode and Muthukrishnan, 2005) with saturating 32-bit counters.
//!
//! ```text
//! RDB  width, depth, total, counters (u32, row after row)
//! ```

use crate::base::murmur::murmur32;
use crate::released::Type;
use crate::storage::module::{FieldReader, FieldWriter};
use crate::storage::mover::Mover;
use crate::storage::paged::PagedBytes;

use super::{Budget, CreateError, Sketch};

/// The maximum number of rows. Each row costs one hash per item.
pub const DEPTH_MAX: u64 = 65_535;
/// The number of counters that a merge sums at a time.
const MERGE_COUNTERS: usize = 1024;

/// A count-min sketch.
#[derive(Clone)]
pub struct CountMin {
    width: u64,
    depth: u32,
    /// The sum of all increments, which wraps around.
    total: u64,
    counters: PagedBytes,
}

/// A merged counter would be negative or exceed its range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MergeOverflow;

impl CountMin {
    /// An empty sketch.
    ///
    /// # Errors
    /// If the dimensions are out of range, or the sketch exceeds the budget.
    pub fn new(width: u64, depth: u64, mut budget: Budget) -> Result<CountMin, CreateError> {
        let counters = budget.zeroed(counter_bytes(width, depth).ok_or(CreateError::Invalid)?)?;
        Ok(CountMin { width, depth: depth as u32, total: 0, counters })
    }

    /// Returns the width and depth for the given error bounds: an estimate then exceeds the true count by more than
    /// `error` times the total with at most this `probability`. RedisBloom computes the depth in single precision.
    pub fn dimensions_for(error: f64, probability: f64) -> (u64, u64) {
        ((2.0 / error).ceil() as u64, ((probability as f32).log10() / 0.5f32.log10()).ceil() as u64)
    }

    /// Width and depth.
    pub fn dimensions(&self) -> (u64, u64) {
        (self.width, self.depth.into())
    }

    /// The sum of all increments.
    pub fn total(&self) -> u64 {
        self.total
    }

    /// The estimated count of an item.
    pub fn query(&self, item: &[u8]) -> u32 {
        let counter = |row| u32::from_le_bytes(self.counters.array(self.offset(item, row)));
        (0..self.depth).map(counter).fold(u32::MAX, u32::min)
    }

    /// Raises the count of an item, and returns the new estimate.
    pub fn increment(&mut self, item: &[u8], increment: u64) -> u32 {
        self.total = self.total.wrapping_add(increment);
        let (increment, mut least) = (u32::try_from(increment).unwrap_or(u32::MAX), u32::MAX);
        for row in 0..self.depth {
            let offset = self.offset(item, row);
            let count = u32::from_le_bytes(self.counters.array(offset)).saturating_add(increment);
            self.counters.set(offset, count.to_le_bytes());
            least = least.min(count);
        }
        least
    }

    /// Replaces each counter by a weighted sum of this sketch's counter and those of `others`. All sketches must have
    /// the same dimensions.
    ///
    /// # Errors
    /// If a sum is out of range. The sketch is unchanged then.
    pub fn merge(&mut self, own_weight: i64, others: &[(CountMin, i64)]) -> Result<(), MergeOverflow> {
        debug_assert!(others.iter().all(|(source, _)| source.dimensions() == self.dimensions()));
        let total = others.iter().try_fold(i128::from(self.total) * i128::from(own_weight), |sum, (source, weight)| {
            sum.checked_add(i128::from(source.total) * i128::from(*weight))
        });
        let total = total.and_then(|total| u64::try_from(total).ok()).ok_or(MergeOverflow)?;
        let (len, mut buffer) = (self.counters.len(), [[0; 4]; MERGE_COUNTERS]);
        let chunks = (0..len).step_by(4 * MERGE_COUNTERS).map(|at| (at, ((len - at) / 4).min(MERGE_COUNTERS)));
        // The first pass only checks for overflow, so that the second pass can merge in place.
        chunks
            .clone()
            .try_for_each(|(offset, count)| self.weighted_sums(own_weight, others, offset, &mut buffer[..count]))?;
        for (offset, count) in chunks {
            self.weighted_sums(own_weight, others, offset, &mut buffer[..count])?;
            self.counters.write(offset, buffer[..count].as_flattened());
        }
        self.total = total;
        Ok(())
    }

    /// Fills `out` with the merged counters from the byte `offset` on.
    fn weighted_sums(
        &self,
        own_weight: i64,
        others: &[(CountMin, i64)],
        offset: usize,
        out: &mut [[u8; 4]],
    ) -> Result<(), MergeOverflow> {
        let mut sums = [0i128; MERGE_COUNTERS];
        let sources = others.iter().map(|(source, weight)| (source, *weight)).chain([(self, own_weight)]);
        for (source, weight) in sources.filter(|(_, weight)| *weight != 0) {
            source.counters.read(offset, out.as_flattened_mut());
            for (sum, counter) in sums.iter_mut().zip(&*out) {
                *sum += i128::from(u32::from_le_bytes(*counter)) * i128::from(weight);
            }
        }
        for (counter, sum) in out.iter_mut().zip(sums) {
            *counter = u32::try_from(sum).map_err(|_| MergeOverflow)?.to_le_bytes();
        }
        Ok(())
    }

    #[inline]
    fn offset(&self, item: &[u8], row: u32) -> usize {
        let hash = murmur32(item, row);
        let column = u32::try_from(self.width).map_or(hash, |width| hash % width);
        (u64::from(row) * self.width + u64::from(column)) as usize * 4
    }
}

fn counter_bytes(width: u64, depth: u64) -> Option<u64> {
    width.checked_mul(depth)?.checked_mul(4).filter(|&bytes| bytes > 0 && depth <= DEPTH_MAX)
}

impl Sketch for CountMin {
    const TYPE: Type = Type::CountMin;
    const VERSION: u64 = 0;

    fn load(fields: &mut dyn FieldReader, _: u64) -> Result<CountMin, &'static str> {
        let (width, depth, total, counters) = (fields.number()?, fields.number()?, fields.number()?, fields.paged()?);
        if counter_bytes(width, depth) != Some(counters.len() as u64) {
            return Err("a count-min sketch with invalid dimensions");
        }
        Ok(CountMin { width, depth: depth as u32, total, counters })
    }

    fn save(self, out: &mut dyn FieldWriter) {
        [self.width, self.depth.into(), self.total].into_iter().for_each(|number| out.number(number));
        out.paged(self.counters);
    }

    fn heap_bytes(&self) -> usize {
        self.counters.memory_bytes()
    }

    fn defragment(&mut self, mover: &mut Mover) {
        self.counters.defragment(mover);
    }
}
