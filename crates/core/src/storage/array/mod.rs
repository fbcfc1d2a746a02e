//! `Array`: a sparse array with up to 2^64 - 1 indexes. The index range is divided into slices of a fixed size. A
//! sparse slice stores its few elements with their offsets. A dense slice stores a contiguous window of cells, with
//! eight bytes per index.
//!
//! Slices are shared nodes in an ordered map: cloning an array takes one reference, and a later writer copies the slice
//! that it changes. Deliberately absent: command semantics (`types::array`).

mod cell;
mod slice;
#[cfg(test)]
mod tests;

use std::ops::{Bound, ControlFlow, RangeInclusive};

pub use cell::{Item, TEXT_BYTES_MAX};
pub use slice::SliceLimits;

use super::mover::{Mover, NodePlace};
use super::ordered::OrderedMap;
use super::shared::Shared;
use crate::storage::size_sample::SizeSample;
use cell::Cell;
use slice::Slice;

/// The greatest index.
pub const INDEX_MAX: u64 = u64::MAX - 1;
/// The number of slices sampled to estimate the memory of an array.
const MEMORY_SAMPLES: usize = 64;

/// The direction of iteration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    Forward,
    Backward,
}

/// An array.
#[derive(Clone)]
pub struct Array {
    /// The slices, by slice number. Empty slices are removed.
    slices: OrderedMap<u64, Shared<Slice>>,
    slice_size: u32,
    count: u64,
    /// The number of heap-allocated strings, and the total size of their allocations.
    long: u64,
    long_bytes: u64,
    /// The index of the last element that ARINSERT or ARRING appended, or the position that ARSEEK set.
    pub cursor: Option<u64>,
}

/// Statistics about an array's slices.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Form {
    pub dense: u64,
    pub sparse: u64,
    /// The total capacity of the dense slices, and the number of elements in them.
    pub dense_room: u64,
    pub dense_used: u64,
    /// The total capacity of the sparse slices, in elements.
    pub sparse_room: u64,
}

impl Array {
    /// Creates an empty array. `slice_size` is the number of indexes per slice, and must be a power of two of at most
    /// 65,536.
    pub fn new(slice_size: u32) -> Array {
        debug_assert!(slice_size.is_power_of_two() && slice_size <= 1 << 16);
        Array { slices: OrderedMap::default(), slice_size, count: 0, long: 0, long_bytes: 0, cursor: None }
    }

    /// Number of elements.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// Whether the array has no elements.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// One more than the greatest index that has an element.
    pub fn len(&self) -> u64 {
        let Some((number, slice)) = self.slices.last() else { return 0 };
        number * u64::from(self.slice_size) + slice.last().unwrap_or(0) as u64 + 1
    }

    /// The number of indexes that each slice covers.
    pub fn slice_size(&self) -> u32 {
        self.slice_size
    }

    /// Number of slices.
    pub fn slice_count(&self) -> usize {
        self.slices.len()
    }

    /// The numbers of the slices in order.
    pub fn slice_numbers(&self) -> impl Iterator<Item = u64> {
        self.slices.iter().map(|(number, _)| *number)
    }

    /// Counts the dense and the sparse slices, and their capacity.
    pub fn form(&self) -> Form {
        let mut form = Form::default();
        for (_, slice) in self.slices.iter() {
            if slice.is_dense() {
                form.dense += 1;
                form.dense_room += slice.room() as u64;
                form.dense_used += slice.len() as u64;
            } else {
                form.sparse += 1;
                form.sparse_room += slice.room() as u64;
            }
        }
        form
    }

    #[inline]
    fn slice_and_offset(&self, index: u64) -> (u64, usize) {
        let size = u64::from(self.slice_size);
        (index / size, (index % size) as usize)
    }

    /// The element of an index.
    #[inline]
    pub fn get(&self, index: u64) -> Option<Item<'_>> {
        let (number, place) = self.slice_and_offset(index);
        self.slices.get(&number)?.get(place)?.read()
    }

    /// Stores `text` at `index`. Returns true if that index was empty.
    ///
    /// # Panics
    /// If the text is longer than `TEXT_BYTES_MAX`, or the index greater than `INDEX_MAX`.
    pub fn set(&mut self, index: u64, text: &[u8], limits: SliceLimits) -> bool {
        self.put(index, Cell::new(text), limits)
    }

    fn put(&mut self, index: u64, cell: Cell, limits: SliceLimits) -> bool {
        assert!(index <= INDEX_MAX);
        let (number, place) = self.slice_and_offset(index);
        if let Some(bytes) = cell.heap_bytes() {
            self.long += 1;
            self.long_bytes += bytes as u64;
        }
        let size = self.slice_size as usize;
        let old = match self.slices.get_mut(&number) {
            Some(slice) => slice.make_mut().set(place, cell, size, limits),
            None => {
                let mut slice = Slice::new();
                slice.set(place, cell, size, limits);
                self.slices.insert(number, Shared::new(slice));
                None
            }
        };
        match &old {
            Some(old) => forget(old, &mut self.long, &mut self.long_bytes),
            None => self.count += 1,
        }
        old.is_none()
    }

    /// Removes the element of an index. False if there is none.
    pub fn remove(&mut self, index: u64, limits: SliceLimits) -> bool {
        let (number, place) = self.slice_and_offset(index);
        if self.slices.get(&number).is_none_or(|slice| slice.get(place).is_none()) {
            return false;
        }
        let Some(slice) = self.slices.get_mut(&number) else { return false };
        let slice = slice.make_mut();
        if let Some(old) = slice.remove(place, limits) {
            forget(&old, &mut self.long, &mut self.long_bytes);
            self.count -= 1;
        }
        if slice.len() == 0 {
            self.slices.remove(&number);
        }
        true
    }

    /// Removes the elements of these indexes. Returns how many there were.
    pub fn remove_range(&mut self, indexes: RangeInclusive<u64>, limits: SliceLimits) -> u64 {
        let before = self.count;
        let (first, first_place) = self.slice_and_offset(*indexes.start());
        let (last, last_place) = self.slice_and_offset(*indexes.end());
        let mut next = Some(first);
        let size = self.slice_size as usize;
        while let Some(from) = next.filter(|from| *from <= last) {
            let Some((&number, slice)) = self.slices.iter_from(Bound::Included(&from)).next() else { break };
            if number > last {
                break;
            }
            next = number.checked_add(1);
            let from = if number == first { first_place } else { 0 };
            let to = if number == last { last_place } else { size - 1 };
            let mut here = slice.range(from..=to);
            let Some(one) = here.next() else { continue };
            if here.next().is_none() {
                let index = number * size as u64 + one.0 as u64;
                self.remove(index, limits);
                continue;
            }
            let Some(slice) = self.slices.get_mut(&number) else { break };
            let count = &mut self.count;
            let long = &mut self.long;
            let long_bytes = &mut self.long_bytes;
            let slice = slice.make_mut();
            slice.remove_range(from..=to, limits, |cell| {
                forget(cell, long, long_bytes);
                *count -= 1;
            });
            if slice.len() == 0 {
                self.slices.remove(&number);
            }
        }
        before - self.count
    }

    /// Visits the elements in the range `indexes`, in the direction `order`, until `visit` breaks.
    pub fn visit(
        &self,
        indexes: RangeInclusive<u64>,
        order: Order,
        mut visit: impl FnMut(u64, Item<'_>) -> ControlFlow<()>,
    ) {
        let (first, first_place) = self.slice_and_offset(*indexes.start());
        let (last, last_place) = self.slice_and_offset(*indexes.end());
        let size = u64::from(self.slice_size);
        let places = |number: u64| {
            let from = if number == first { first_place } else { 0 };
            from..=if number == last { last_place } else { size as usize - 1 }
        };
        let mut show = |number: u64, (place, cell): (usize, &Cell)| {
            cell.read().map_or(ControlFlow::Continue(()), |item| visit(number * size + place as u64, item))
        };
        // A break in one slice stops the whole iteration. The caller does not need the result.
        let _ = match order {
            Order::Forward => {
                let slices = self.slices.iter_from(Bound::Included(&first)).take_while(|(number, _)| **number <= last);
                slices.into_iter().try_for_each(|(&number, slice)| {
                    slice.range(places(number)).try_for_each(|cell| show(number, cell))
                })
            }
            Order::Backward => {
                let slices =
                    self.slices.iter_back_from(Bound::Included(&last)).take_while(|(number, _)| **number >= first);
                slices.into_iter().try_for_each(|(&number, slice)| {
                    slice.range(places(number)).rev().try_for_each(|cell| show(number, cell))
                })
            }
        };
    }

    /// Visits all elements in order.
    pub fn for_each(&self, mut visit: impl FnMut(u64, Item<'_>)) {
        self.visit(0..=INDEX_MAX, Order::Forward, |index, item| {
            visit(index, item);
            ControlFlow::Continue(())
        });
    }

    /// Keeps only the elements at these indexes, and renumbers them from 0 in the given order.
    pub(crate) fn keep_only(&mut self, indexes: impl Iterator<Item = u64>, limits: SliceLimits) {
        let mut kept = Array::new(self.slice_size);
        for index in indexes {
            let (number, place) = self.slice_and_offset(index);
            if let Some(cell) = self.slices.get(&number).and_then(|slice| slice.get(place)) {
                kept.put(kept.count, cell.clone(), limits);
            }
        }
        *self = kept;
    }

    /// Defragments one unshared slice and its elements, and returns the next cursor.
    pub(super) fn move_nodes(&mut self, place: NodePlace, mover: &mut Mover) -> Option<NodePlace> {
        let next = self.slices.move_nodes(place.path, 1, mover, |_, slice, mover| {
            let Some(slice) = slice.relocate(mover) else { return };
            match slice {
                Slice::Sparse(items) => mover.relocate_vec(items),
                Slice::Dense { cells, .. } => mover.relocate_vec(cells),
            }
            for cell in slice.cells_mut() {
                cell.relocate(mover);
            }
        });
        place.after(next, 1)
    }

    /// The approximate number of allocations that dropping the array frees.
    pub(crate) fn free_effort(&self) -> usize {
        self.slices.len() * 2 + self.long as usize
    }

    /// The total size of all allocations. It is exact for an array with few slices, and estimated otherwise.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.sampled_bytes(MEMORY_SAMPLES)
    }

    /// Like `memory_bytes`, from at most `samples` slices.
    pub(crate) fn sampled_bytes(&self, samples: usize) -> usize {
        // The elements are counted exactly, so only the overhead of a slice is extrapolated.
        let cell_bytes = self.count() as usize * size_of::<Cell>();
        let overhead = |slice: &Slice| slice.memory_bytes() - slice.len() * size_of::<Cell>() + size_of::<Slice>() + 8;
        let overheads = self.slices.iter().take(samples).map(|(_, slice)| overhead(slice));
        let overhead_bytes = SizeSample::total_of(overheads, self.slices.len());
        size_of::<Array>() + self.slices.memory_bytes() + cell_bytes + overhead_bytes + self.long_bytes as usize
    }

    /// Asserts that the counts and the slices are consistent.
    pub fn check_invariants(&self) {
        self.slices.check_invariants();
        let mut count = 0;
        let mut long = 0;
        let mut long_bytes = 0;
        for (_, slice) in self.slices.iter() {
            slice.check_invariants(self.slice_size as usize);
            count += slice.len() as u64;
            for (_, cell) in slice.range(0..=self.slice_size as usize - 1) {
                long += u64::from(cell.heap_bytes().is_some());
                long_bytes += cell.heap_bytes().unwrap_or(0) as u64;
            }
        }
        assert_eq!((count, long, long_bytes), (self.count, self.long, self.long_bytes));
    }
}

/// Subtracts a removed element from the totals.
fn forget(cell: &Cell, long: &mut u64, long_bytes: &mut u64) {
    if let Some(bytes) = cell.heap_bytes() {
        *long -= 1;
        *long_bytes -= bytes as u64;
    }
}
