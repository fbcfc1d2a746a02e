//! SORTBY and LIMIT. Sorting uses a bounded heap of encoded rows; without SORTBY, LIMIT selects a range of the rows as
//! they arrive.

use std::cmp::Ordering;
use std::collections::BinaryHeap;

use super::records::check_bytes;
use super::value::Value;
use super::{ID_SLOT, ROWS_MAX};
use crate::arguments::check_limit;
use crate::resp::CommandError;
use crate::{Budget, Progress};

/// The estimated time of an operation on the heap, in nanoseconds.
const HEAP_NS: usize = 150;

/// A step that keeps a range of the rows.
pub(crate) struct Arrange {
    /// The sort keys, or None if the rows keep their order.
    pub(crate) keys: Option<Vec<SortKey>>,
    pub(crate) offset: usize,
    pub(crate) count: usize,
    /// Whether rows after the range must still be counted. If not, a shard stops at the end of the range.
    pub(crate) counts_all: bool,
}

#[derive(Clone, Copy)]
pub(crate) struct SortKey {
    pub(crate) slot: usize,
    pub(crate) is_descending: bool,
}

/// Keeps the rows that sort first, up to a capacity.
#[derive(Default)]
pub(crate) struct Sorter {
    /// A max-heap: the row that sorts last is on top.
    heap: BinaryHeap<Entry>,
    /// The rows that `sort` has taken from the heap, in reverse sort order.
    sorted: Vec<Entry>,
    bytes: usize,
    /// The encoded sort key of the row that was last passed to `offer`.
    buffer: Vec<u8>,
}

/// A sort key that ends with the row's identifier, followed by the row.
pub(crate) struct Entry {
    bytes: Box<[u8]>,
    key_len: usize,
}

impl Arrange {
    /// The position after the last row of the range.
    pub(crate) fn end(&self) -> usize {
        self.offset.saturating_add(self.count)
    }
}

impl Sorter {
    /// Whether a row may be among the first `capacity` rows in sort order. Reads only the row's slots that `keys`
    /// refers to.
    pub(crate) fn offer(
        &mut self,
        keys: &[SortKey],
        capacity: usize,
        row: &[Value],
        budget: &mut Budget,
    ) -> Result<bool, CommandError> {
        self.buffer.clear();
        for key in keys {
            row[key.slot].encode_sort_key(key.is_descending, &mut self.buffer)?;
        }
        budget.spend(20 + self.buffer.len());
        Ok(self.heap.len() < capacity || self.heap.peek().is_some_and(|last| &self.buffer[..] <= last.key()))
    }

    /// Adds `row`, which must be the row that was last passed to `offer`. Drops the row that sorts last if there are
    /// then more than `capacity` rows.
    pub(crate) fn insert(&mut self, capacity: usize, row: &[Value], budget: &mut Budget) -> Result<(), CommandError> {
        row[ID_SLOT].encode(&mut self.buffer)?;
        let key_len = self.buffer.len();
        row.iter().try_for_each(|value| value.encode(&mut self.buffer))?;
        budget.spend(HEAP_NS + self.buffer.len());
        let entry = Entry { bytes: self.buffer[..].into(), key_len };
        self.bytes += entry.size();
        self.heap.push(entry);
        if self.heap.len() > capacity {
            self.take_last();
        }
        check_limit(self.heap.len(), ROWS_MAX, "sorted rows")?;
        check_bytes(self.bytes)
    }

    /// Takes the last row in sort order.
    pub(crate) fn take_last(&mut self) -> Option<Entry> {
        self.heap.pop().inspect(|entry| self.bytes -= entry.size())
    }

    /// Sorts the kept rows for `take_first`.
    pub(crate) fn sort(&mut self, budget: &mut Budget) -> Progress {
        while let Some(entry) = self.heap.pop() {
            self.sorted.push(entry);
            budget.spend(HEAP_NS);
            if budget.is_spent() {
                return Progress::More;
            }
        }
        Progress::Done
    }

    /// Takes the first row in sort order, once `sort` is done.
    pub(crate) fn take_first(&mut self) -> Option<Entry> {
        self.sorted.pop().inspect(|entry| self.bytes -= entry.size())
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.bytes
    }
}

impl Entry {
    /// The encoded row.
    pub(crate) fn row(&self) -> &[u8] {
        &self.bytes[self.key_len..]
    }

    fn key(&self) -> &[u8] {
        &self.bytes[..self.key_len]
    }

    fn size(&self) -> usize {
        size_of::<Entry>() + self.bytes.len()
    }
}

impl Ord for Entry {
    fn cmp(&self, other: &Entry) -> Ordering {
        self.key().cmp(other.key())
    }
}

impl PartialOrd for Entry {
    fn partial_cmp(&self, other: &Entry) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Entry {
    fn eq(&self, other: &Entry) -> bool {
        self.key() == other.key()
    }
}

impl Eq for Entry {}
