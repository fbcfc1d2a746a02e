//! Top-k lists by HeavyKeeper (Gong et al., 2018): a table of decaying counters, and a min-heap of the k leading items.
//!
//! ```text
//! RDB         k, width, depth, decay, cells, heap, then k names that end in NUL
//! cell        u32 fingerprint, count
//! heap entry  u32 fingerprint, name length; 8 unused bytes; u32 count; 4 bytes of padding
//! ```
//!
//! Counters decay at random. The random numbers are derived from a counter that is part of the value, so a replica draws
//! the same ones. That counter is stored in the padding of the first heap entry, which RedisBloom ignores.

use std::sync::Arc;

use crate::base::murmur::{murmur32, murmur64a};
use crate::storage::{FieldReader, FieldWriter, Mover, PagedBytes, Type};

use super::{Budget, CreateError, Sketch};

/// The largest k. Finding an item in the heap takes time proportional to k.
pub const K_MAX: u32 = 1_000_000;
/// The maximum number of rows. In each row, an increment by n can take n steps.
pub const DEPTH_MAX: u32 = 255;
/// The largest increment.
pub const INCREMENT_MAX: u32 = 100_000;

const FINGERPRINT_SEED: u32 = 1919;
const CELL_BYTES: usize = 8;
const HEAP_ENTRY_BYTES: usize = 24;

const MALFORMED: &str = "a top-k list with invalid parameters";

/// A top-k list.
#[derive(Clone)]
pub struct TopK {
    parameters: TopKParameters,
    cells: PagedBytes,
    /// The min-heap of the leading items, ordered by count. It has exactly k entries.
    heap: Box<[HeapEntry]>,
    /// The sum of the lengths of the names in the heap.
    name_bytes: usize,
    /// The number of random numbers drawn so far. It wraps around.
    draws: u32,
}

/// The fixed parameters of a list.
#[derive(Clone, Copy, Debug)]
pub struct TopKParameters {
    /// The number of items to keep.
    pub k: u32,
    /// Cells in a row.
    pub width: u32,
    /// The number of rows.
    pub depth: u32,
    /// A collision decrements a cell with probability `decay` to the power of the cell's count.
    pub decay: f64,
}

#[derive(Clone, Default)]
struct HeapEntry {
    fingerprint: u32,
    count: u32,
    /// None in an unused entry.
    name: Option<Arc<[u8]>>,
}

impl TopK {
    /// An empty list.
    ///
    /// # Errors
    /// If the parameters are out of range, or the list exceeds the budget.
    pub fn new(parameters: TopKParameters, mut budget: Budget) -> Result<TopK, CreateError> {
        let cell_bytes = parameters.cell_bytes().ok_or(CreateError::Invalid)?;
        budget.spend(u64::from(parameters.k) * size_of::<HeapEntry>() as u64)?;
        let cells = budget.zeroed(cell_bytes)?;
        let heap = vec![HeapEntry::default(); parameters.k as usize].into();
        Ok(TopK { parameters, cells, heap, name_bytes: 0, draws: 0 })
    }

    /// The fixed parameters.
    pub fn parameters(&self) -> TopKParameters {
        self.parameters
    }

    /// Counts an item `increment` times. Returns the item that it displaces from the top-k list, if any.
    pub fn add(&mut self, item: &[u8], increment: u32) -> Option<Arc<[u8]>> {
        let fingerprint = murmur32(item, FINGERPRINT_SEED);
        let mut count = 0;
        for row in 0..self.parameters.depth {
            let offset = self.offset(item, row);
            let (owner, before) = self.cell(offset);
            let (owner, after) = if before == 0 || owner == fingerprint {
                (fingerprint, before.saturating_add(increment))
            } else {
                match self.decay(fingerprint, before, increment) {
                    (0, units_left) => (fingerprint, units_left),
                    (decayed, _) => (owner, decayed),
                }
            };
            self.cells.set(offset, (u64::from(after) << 32 | u64::from(owner)).to_le_bytes());
            if owner == fingerprint {
                count = count.max(after);
            }
        }
        if count < self.heap[0].count {
            return None;
        }
        if let Some(index) = self.position(item, fingerprint) {
            self.heap[index].count = count;
            self.sift_down(index);
            return None;
        }
        let expelled =
            std::mem::replace(&mut self.heap[0], HeapEntry { fingerprint, count, name: Some(item.into()) }).name;
        self.name_bytes = self.name_bytes + item.len() - expelled.as_ref().map_or(0, |name| name.len());
        self.sift_down(0);
        expelled
    }

    /// Is the item in the list?
    pub fn contains(&self, item: &[u8]) -> bool {
        self.position(item, murmur32(item, FINGERPRINT_SEED)).is_some()
    }

    /// The estimated count of an item. For an item in the top-k list, cells whose count has decayed below the list's
    /// minimum are ignored.
    pub fn count(&self, item: &[u8]) -> u32 {
        let fingerprint = murmur32(item, FINGERPRINT_SEED);
        let cells = (0..self.parameters.depth).map(|row| self.cell(self.offset(item, row)));
        let count = cells.filter(|(owner, _)| *owner == fingerprint).map(|(_, count)| count).max().unwrap_or(0);
        if count < self.heap[0].count && self.position(item, fingerprint).is_some() { 0 } else { count }
    }

    /// The listed items with their counts, the highest first.
    pub fn list(&self) -> Vec<(&[u8], u32)> {
        let counted = self.heap.iter().filter(|entry| entry.count > 0);
        let mut list: Vec<_> = counted.filter_map(|entry| Some((entry.name.as_deref()?, entry.count))).collect();
        list.sort_by_key(|(_, count)| std::cmp::Reverse(*count));
        list
    }

    /// Applies `units` collisions to a positive count, each of which may decrement it. Returns the new count and, if
    /// that is zero, the number of unused collisions, including the one that zeroed it.
    fn decay(&mut self, fingerprint: u32, mut count: u32, mut units: u32) -> (u32, u32) {
        while units > 0 {
            let probability = power(self.parameters.decay, count);
            let random = self.draw(fingerprint);
            if random >= probability {
                if units == 1 {
                    break;
                }
                // The number of failures before the next decrement is geometrically distributed.
                let failures = (((-random).ln_1p() / (-probability).ln_1p()) as u32).max(1);
                if probability == 0.0 || failures >= units {
                    break;
                }
                units -= failures;
            }
            count -= 1;
            if count == 0 {
                break;
            }
            units -= 1;
        }
        (count, units)
    }

    /// A pseudo-random number in [0, 1).
    fn draw(&mut self, fingerprint: u32) -> f64 {
        self.draws = self.draws.wrapping_add(1);
        let state = u64::from(fingerprint) << 32 | u64::from(self.draws);
        (murmur64a(&state.to_le_bytes(), 0) >> 11) as f64 / (1u64 << 53) as f64
    }

    fn offset(&self, item: &[u8], row: u32) -> usize {
        let width = self.parameters.width;
        (row as usize * width as usize + (murmur32(item, row) % width) as usize) * CELL_BYTES
    }

    /// The fingerprint and count of a cell.
    fn cell(&self, offset: usize) -> (u32, u32) {
        let cell = u64::from_le_bytes(self.cells.array(offset));
        (cell as u32, (cell >> 32) as u32)
    }

    fn position(&self, item: &[u8], fingerprint: u32) -> Option<usize> {
        self.heap.iter().rposition(|entry| entry.fingerprint == fingerprint && entry.name.as_deref() == Some(item))
    }

    /// Restores the heap order below an entry. The first step also swaps with a child of equal count, which keeps ties
    /// in RedisBloom's order.
    fn sift_down(&mut self, start: usize) {
        let mut index = start;
        while let Some(child) = (2 * index + 1..self.heap.len()).take(2).min_by_key(|&child| self.heap[child].count) {
            let count = self.heap[index].count;
            let least = self.heap[child].count;
            if least > count || (least == count && index != start) {
                return;
            }
            self.heap.swap(index, child);
            index = child;
        }
    }
}

impl TopKParameters {
    /// The size of the table of counters. None if a parameter is out of range.
    fn cell_bytes(&self) -> Option<u64> {
        let TopKParameters { k, width, depth, decay } = *self;
        let is_valid =
            (1..=K_MAX).contains(&k) && width > 0 && (1..=DEPTH_MAX).contains(&depth) && decay > 0.0 && decay <= 1.0;
        is_valid.then(|| u64::from(width) * u64::from(depth) * CELL_BYTES as u64)
    }
}

/// Raises `base` to `exponent` by repeated squaring. Unlike `powi` and `powf`, this gives the same result on every
/// platform.
fn power(mut base: f64, mut exponent: u32) -> f64 {
    let mut result = 1.0;
    while exponent > 0 {
        if exponent % 2 == 1 {
            result *= base;
        }
        base = base * base;
        exponent /= 2;
    }
    result
}

impl Sketch for TopK {
    const TYPE: Type = Type::TopK;
    const VERSION: u64 = 0;

    fn load(fields: &mut dyn FieldReader, _: u64) -> Result<TopK, &'static str> {
        let mut dimension = || u32::try_from(fields.number()?).map_err(|_| MALFORMED);
        let k = dimension()?;
        let width = dimension()?;
        let depth = dimension()?;
        let parameters = TopKParameters { k, width, depth, decay: fields.double()? };
        let cell_bytes = parameters.cell_bytes().ok_or(MALFORMED)?;
        let cells = fields.paged()?;
        let entries = fields.paged()?;
        if cells.len() as u64 != cell_bytes || entries.len() != k as usize * HEAP_ENTRY_BYTES {
            return Err(MALFORMED);
        }
        let word = |index: usize, offset: usize| u32::from_le_bytes(entries.array(index * HEAP_ENTRY_BYTES + offset));
        let mut heap = Vec::with_capacity(k as usize);
        let mut name_bytes = 0;
        let mut buffer = Vec::new();
        for index in 0..k as usize {
            let fingerprint = word(index, 0);
            let count = word(index, 16);
            let name = fields.string(&mut buffer)?.strip_suffix(&[0]).ok_or("a top-k item without a final NUL")?;
            let is_used = !name.is_empty() || fingerprint != 0 || count != 0;
            name_bytes += name.len();
            heap.push(HeapEntry { fingerprint, count, name: is_used.then(|| name.into()) });
        }
        Ok(TopK { parameters, cells, heap: heap.into(), name_bytes, draws: word(0, 20) })
    }

    fn save(self, out: &mut dyn FieldWriter) {
        let TopKParameters { k, width, depth, decay } = self.parameters;
        for number in [k, width, depth] {
            out.number(number.into());
        }
        out.double(decay);
        out.paged(self.cells);
        let mut buffer = Vec::with_capacity(self.heap.len() * HEAP_ENTRY_BYTES);
        for (index, HeapEntry { fingerprint, count, name }) in self.heap.iter().enumerate() {
            let len = name.as_ref().map_or(0, |name| name.len());
            let padding = if index == 0 { self.draws } else { 0 };
            buffer.extend([*fingerprint, len as u32, 0, 0, *count, padding].map(u32::to_le_bytes).as_flattened());
        }
        out.string(&buffer);
        for entry in &self.heap {
            buffer.clear();
            buffer.extend_from_slice(entry.name.as_deref().unwrap_or_default());
            buffer.push(0);
            out.string(&buffer);
            out.end_element();
        }
    }

    fn heap_bytes(&self) -> usize {
        // Each name also has the two reference counts of its `Arc`.
        self.cells.memory_bytes() + self.heap.len() * (size_of::<HeapEntry>() + 16) + self.name_bytes
    }

    fn defragment(&mut self, mover: &mut Mover) {
        self.cells.defragment(mover);
        mover.relocate_slice(&mut self.heap);
    }
}
