//! Count-min sketches (Cormode and Muthukrishnan, 2005) with counters of 1, 2, 4 or 8 bytes.
//!
//! ```text
//! RDB  width, depth, total, counter size (version 1 only), counters (little endian, row after row)
//! ```
//! A sketch with counters of four bytes is written as version 0.

use crate::base::murmur::murmur32;
use crate::storage::{FieldReader, FieldWriter, ModuleValue, Mover, PagedBytes, Shared, Type};

use super::{Budget, CreateError, Sketch};

/// The total saturates at the largest integer of a reply.
const TOTAL_MAX: u64 = i64::MAX as u64;
/// The maximum number of rows. Each row costs one hash per item.
pub(crate) const DEPTH_MAX: u64 = 65_535;
/// The default size of a counter, in bytes.
pub const CELL_SIZE: u64 = 4;
/// The number of counters that a merge sums at a time.
const MERGE_COUNTERS: usize = 1024;

/// A count-min sketch.
#[derive(Clone)]
pub struct CountMin {
    width: u64,
    depth: u32,
    cell_size: usize,
    /// The sum of all increments, which wraps around.
    total: u64,
    counters: PagedBytes,
}

/// A merged counter would be negative or exceed its range.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MergeOverflow;

/// Is this a count-min sketch that needs encoding version 1?
pub fn has_sized_cells(value: &dyn ModuleValue) -> bool {
    let sketch = (value as &dyn std::any::Any).downcast_ref::<Shared<CountMin>>();
    sketch.is_some_and(|sketch| sketch.cell_size() != CELL_SIZE)
}

impl CountMin {
    /// An empty sketch.
    ///
    /// # Errors
    /// If the dimensions are out of range, or the sketch exceeds the budget.
    pub fn new(width: u64, depth: u64, cell_size: u64, mut budget: Budget) -> Result<CountMin, CreateError> {
        let counters = budget.zeroed(counter_bytes(width, depth, cell_size).ok_or(CreateError::Invalid)?)?;
        Ok(CountMin { width, depth: depth as u32, cell_size: cell_size as usize, total: 0, counters })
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

    /// The size of a counter, in bytes.
    pub fn cell_size(&self) -> u64 {
        self.cell_size as u64
    }

    /// The sum of all increments.
    pub fn total(&self) -> u64 {
        self.total.min(TOTAL_MAX)
    }

    /// Like `estimate`, but at most `u32::MAX`.
    pub fn query(&self, item: &[u8]) -> u32 {
        self.estimate(item).try_into().unwrap_or(u32::MAX)
    }

    /// The estimated count of an item.
    pub fn estimate(&self, item: &[u8]) -> u64 {
        (0..self.depth).map(|row| self.counter(self.offset(item, row))).fold(self.count_max(), u64::min)
    }

    /// Changes the count of an item, and returns the new estimate. None if a counter would leave its range; nothing is
    /// changed then. But counters of four bytes saturate instead of overflowing, as in the servers that know no other
    /// size, and None then means that all of the item's counters are saturated.
    pub fn change(&mut self, item: &[u8], increment: i64) -> Option<u64> {
        let count_max = self.count_max();
        let saturates = self.cell_size() == CELL_SIZE && increment >= 0;
        let fits = |row| {
            self.counter(self.offset(item, row)).checked_add_signed(increment).is_some_and(|count| count <= count_max)
        };
        if !saturates && !(0..self.depth).all(fits) {
            return None;
        }
        self.total = self.total().saturating_add_signed(increment).min(TOTAL_MAX);
        let mut least = count_max;
        for row in 0..self.depth {
            let offset = self.offset(item, row);
            let count = self.counter(offset).saturating_add_signed(increment).min(count_max);
            match self.cell_size {
                4 => self.counters.set(offset, (count as u32).to_le_bytes()),
                size => self.counters.write(offset, &count.to_le_bytes()[..size]),
            }
            least = least.min(count);
        }
        (!saturates || least < count_max).then_some(least)
    }

    /// Replaces each counter by a weighted sum of this sketch's counter and those of `others`. All sketches must have
    /// the same dimensions and cell size.
    ///
    /// # Errors
    /// If a sum is out of range. The sketch is unchanged then.
    pub fn merge(&mut self, own_weight: i64, others: &[(CountMin, i64)]) -> Result<(), MergeOverflow> {
        debug_assert!(others.iter().all(|(source, _)| source.dimensions() == self.dimensions()));
        let total = others.iter().try_fold(i128::from(self.total) * i128::from(own_weight), |sum, (source, weight)| {
            sum.checked_add(i128::from(source.total) * i128::from(*weight))
        });
        let total = total.and_then(|total| u64::try_from(total.min(TOTAL_MAX.into())).ok()).ok_or(MergeOverflow)?;
        match self.cell_size {
            1 => self.merge_cells::<1>(own_weight, others),
            2 => self.merge_cells::<2>(own_weight, others),
            4 => self.merge_cells::<4>(own_weight, others),
            _ => self.merge_cells::<8>(own_weight, others),
        }?;
        self.total = total;
        Ok(())
    }

    fn merge_cells<const N: usize>(
        &mut self,
        own_weight: i64,
        others: &[(CountMin, i64)],
    ) -> Result<(), MergeOverflow> {
        let len = self.counters.len();
        let mut buffer = [[0; N]; MERGE_COUNTERS];
        let chunks = (0..len).step_by(N * MERGE_COUNTERS).map(|at| (at, ((len - at) / N).min(MERGE_COUNTERS)));
        // The first pass only checks for overflow, so that the second pass can merge in place.
        chunks
            .clone()
            .try_for_each(|(offset, count)| self.weighted_sums(own_weight, others, offset, &mut buffer[..count]))?;
        for (offset, count) in chunks {
            self.weighted_sums(own_weight, others, offset, &mut buffer[..count])?;
            self.counters.write(offset, buffer[..count].as_flattened());
        }
        Ok(())
    }

    /// Fills `out` with the merged counters from the byte `offset` on.
    fn weighted_sums<const N: usize>(
        &self,
        own_weight: i64,
        others: &[(CountMin, i64)],
        offset: usize,
        out: &mut [[u8; N]],
    ) -> Result<(), MergeOverflow> {
        let mut sums = [0i128; MERGE_COUNTERS];
        let sources = others.iter().map(|(source, weight)| (source, *weight)).chain([(self, own_weight)]);
        for (source, weight) in sources.filter(|(_, weight)| *weight != 0) {
            source.counters.read(offset, out.as_flattened_mut());
            for (sum, counter) in sums.iter_mut().zip(&*out) {
                let mut wide = [0; 8];
                wide[..N].copy_from_slice(counter);
                *sum =
                    sum.checked_add(i128::from(u64::from_le_bytes(wide)) * i128::from(weight)).ok_or(MergeOverflow)?;
            }
        }
        for (counter, sum) in out.iter_mut().zip(sums) {
            let sum = u64::try_from(sum).ok().filter(|&sum| sum <= self.count_max()).ok_or(MergeOverflow)?;
            counter.copy_from_slice(&sum.to_le_bytes()[..N]);
        }
        Ok(())
    }

    /// The largest count. A reply cannot hold more than `i64::MAX`.
    fn count_max(&self) -> u64 {
        (u64::MAX >> (64 - 8 * self.cell_size)).min(i64::MAX as u64)
    }

    #[inline]
    fn counter(&self, offset: usize) -> u64 {
        match self.cell_size {
            1 => u8::from_le_bytes(self.counters.array(offset)).into(),
            2 => u16::from_le_bytes(self.counters.array(offset)).into(),
            4 => u32::from_le_bytes(self.counters.array(offset)).into(),
            _ => u64::from_le_bytes(self.counters.array(offset)),
        }
    }

    #[inline]
    fn offset(&self, item: &[u8], row: u32) -> usize {
        let hash = murmur32(item, row);
        let column = u32::try_from(self.width).map_or(hash, |width| hash % width);
        (u64::from(row) * self.width + u64::from(column)) as usize * self.cell_size
    }
}

fn counter_bytes(width: u64, depth: u64, cell_size: u64) -> Option<u64> {
    let is_valid = depth <= DEPTH_MAX && matches!(cell_size, 1 | 2 | 4 | 8);
    width.checked_mul(depth)?.checked_mul(cell_size).filter(|&bytes| bytes > 0 && is_valid)
}

impl Sketch for CountMin {
    const TYPE: Type = Type::CountMin;
    const VERSION: u64 = 0;

    fn load(fields: &mut dyn FieldReader, version: u64) -> Result<CountMin, &'static str> {
        let width = fields.number()?;
        let depth = fields.number()?;
        let total = fields.number()?;
        let cell_size = if version == 0 { CELL_SIZE } else { fields.number()? };
        let counters = fields.paged()?;
        if counter_bytes(width, depth, cell_size) != Some(counters.len() as u64) {
            return Err("a count-min sketch with invalid dimensions");
        }
        Ok(CountMin { width, depth: depth as u32, cell_size: cell_size as usize, total, counters })
    }

    fn save(self, out: &mut dyn FieldWriter) {
        for number in [self.width, self.depth.into(), self.total] {
            out.number(number);
        }
        if self.cell_size() != CELL_SIZE {
            out.number(self.cell_size());
        }
        out.paged(self.counters);
    }

    fn heap_bytes(&self) -> usize {
        self.counters.memory_bytes()
    }

    fn defragment(&mut self, mover: &mut Mover) {
        self.counters.defragment(mover);
    }
}
