//! A slice of an array: the elements of one run of indexes. A sparse slice stores its elements with their offsets. A
//! dense slice has a window of cells, which grows by doubling and never leaves the slice.

use std::ops::RangeInclusive;

use super::cell::Cell;

/// The thresholds for converting slices between the sparse and the dense encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SliceLimits {
    /// The maximum number of elements in a sparse slice.
    pub sparse_max: usize,
    /// The minimum number of elements in a dense slice.
    pub dense_min: usize,
}

/// The capacity of a new sparse slice.
const SPARSE_CAPACITY: usize = 4;
/// The minimum number of cells in a dense slice's window.
const WINDOW_MIN: usize = 8;

#[derive(Clone)]
pub(super) enum Slice {
    /// Elements with their offsets, sorted by offset.
    Sparse(Vec<(u16, Cell)>),
    /// Consecutive cells from offset `start`, of which `used` hold elements.
    Dense { start: usize, used: usize, cells: Vec<Cell> },
}

impl Slice {
    pub(crate) fn new() -> Slice {
        Slice::Sparse(Vec::new())
    }

    pub(crate) fn len(&self) -> usize {
        match self {
            Slice::Sparse(items) => items.len(),
            Slice::Dense { used, .. } => *used,
        }
    }

    /// The offset of the last element.
    pub(crate) fn last(&self) -> Option<usize> {
        match self {
            Slice::Sparse(items) => items.last().map(|(place, _)| usize::from(*place)),
            Slice::Dense { start, cells, .. } => cells.iter().rposition(|cell| !cell.is_empty()).map(|at| start + at),
        }
    }

    #[inline]
    pub(crate) fn get(&self, place: usize) -> Option<&Cell> {
        match self {
            Slice::Sparse(items) => {
                let at = items.binary_search_by_key(&place, |item| usize::from(item.0)).ok()?;
                Some(&items[at].1)
            }
            Slice::Dense { start, cells, .. } => cells.get(place.checked_sub(*start)?).filter(|cell| !cell.is_empty()),
        }
    }

    /// Stores an element at an offset in a slice of `size` cells. Returns the previous element.
    pub(crate) fn set(&mut self, place: usize, cell: Cell, size: usize, limits: SliceLimits) -> Option<Cell> {
        if let Slice::Sparse(items) = self {
            match items.binary_search_by_key(&place, |item| usize::from(item.0)) {
                Ok(at) => return Some(std::mem::replace(&mut items[at].1, cell)),
                Err(at) if items.len() < limits.sparse_max => {
                    if items.len() == items.capacity() {
                        let room = (items.len() * 2).clamp(SPARSE_CAPACITY, limits.sparse_max.max(SPARSE_CAPACITY));
                        items.reserve_exact(room - items.len());
                    }
                    items.insert(at, (place as u16, cell));
                    return None;
                }
                Err(_) => self.make_dense(place, size),
            }
        }
        self.widen(place, size);
        let Slice::Dense { start, used, cells } = self else { return None };
        let old = std::mem::replace(&mut cells[place - *start], cell);
        if old.is_empty() {
            *used += 1;
            return None;
        }
        Some(old)
    }

    /// Removes and returns the element at an offset.
    pub(crate) fn remove(&mut self, place: usize, limits: SliceLimits) -> Option<Cell> {
        let old = match self {
            Slice::Sparse(items) => {
                let at = items.binary_search_by_key(&place, |item| usize::from(item.0)).ok()?;
                return Some(items.remove(at).1);
            }
            Slice::Dense { start, used, cells } => {
                let cell = cells.get_mut(place.checked_sub(*start)?).filter(|cell| !cell.is_empty())?;
                *used -= 1;
                std::mem::replace(cell, Cell::EMPTY)
            }
        };
        if self.len() <= limits.dense_min {
            self.make_sparse();
        }
        Some(old)
    }

    /// Removes the elements at these offsets, passing each to `gone`.
    pub(crate) fn remove_range(
        &mut self,
        places: RangeInclusive<usize>,
        limits: SliceLimits,
        mut gone: impl FnMut(&Cell),
    ) {
        match self {
            Slice::Sparse(items) => items.retain(|(place, cell)| {
                let stays = !places.contains(&usize::from(*place));
                if !stays {
                    gone(cell);
                }
                stays
            }),
            Slice::Dense { start, used, cells } => {
                let from = places.start().saturating_sub(*start).min(cells.len());
                let to = (places.end() + 1).saturating_sub(*start).min(cells.len());
                for cell in cells[from.min(to)..to].iter_mut().filter(|cell| !cell.is_empty()) {
                    gone(cell);
                    *cell = Cell::EMPTY;
                    *used -= 1;
                }
                if *used <= limits.dense_min {
                    self.make_sparse();
                }
            }
        }
    }

    /// The cells at these offsets, including the empty cells of a dense slice.
    pub(crate) fn range(&self, places: RangeInclusive<usize>) -> Run<'_> {
        match self {
            Slice::Sparse(items) => {
                let from = items.partition_point(|item| usize::from(item.0) < *places.start());
                let to = items.partition_point(|item| usize::from(item.0) <= *places.end());
                Run::Sparse(&items[from.min(to)..to])
            }
            Slice::Dense { start, cells, .. } => {
                let from = places.start().saturating_sub(*start).min(cells.len());
                let to = (places.end() + 1).saturating_sub(*start).min(cells.len());
                Run::Dense(start + from.min(to), &cells[from.min(to)..to])
            }
        }
    }

    /// Iterates mutably over all cells, for defragmentation.
    pub(crate) fn cells_mut(&mut self) -> impl Iterator<Item = &mut Cell> {
        let (sparse, dense) = match self {
            Slice::Sparse(items) => (&mut items[..], &mut [][..]),
            Slice::Dense { cells, .. } => (&mut [][..], &mut cells[..]),
        };
        sparse.iter_mut().map(|item| &mut item.1).chain(dense)
    }

    /// The capacity, in elements.
    pub(crate) fn room(&self) -> usize {
        match self {
            Slice::Sparse(items) => items.capacity(),
            Slice::Dense { cells, .. } => cells.len(),
        }
    }

    pub(crate) fn is_dense(&self) -> bool {
        matches!(self, Slice::Dense { .. })
    }

    /// The memory of the cells and their offsets.
    pub(crate) fn memory_bytes(&self) -> usize {
        match self {
            Slice::Sparse(items) => items.capacity() * size_of::<(u16, Cell)>(),
            Slice::Dense { cells, .. } => cells.capacity() * size_of::<Cell>(),
        }
    }

    fn make_dense(&mut self, place: usize, size: usize) {
        let Slice::Sparse(items) = self else { return };
        let first = items.first().map_or(place, |item| usize::from(item.0));
        let last = items.last().map_or(place, |item| usize::from(item.0));
        let window = (last - first + 1).next_power_of_two().max(WINDOW_MIN).min(size);
        let start = first.min(size - window);
        let mut cells = vec![Cell::EMPTY; window];
        let used = items.len();
        for (place, cell) in items.drain(..) {
            cells[usize::from(place) - start] = cell;
        }
        *self = Slice::Dense { start, used, cells };
    }

    fn make_sparse(&mut self) {
        let Slice::Dense { start, used, cells } = self else { return };
        let mut items = Vec::with_capacity(*used);
        for (at, cell) in cells.iter_mut().enumerate().filter(|(_, cell)| !cell.is_empty()) {
            items.push(((*start + at) as u16, std::mem::replace(cell, Cell::EMPTY)));
        }
        *self = Slice::Sparse(items);
    }

    /// Doubles the dense window toward the offset `place` until it covers that offset. The window's other end stays
    /// fixed.
    fn widen(&mut self, place: usize, size: usize) {
        let Slice::Dense { start, cells, .. } = self else { return };
        let mut first = *start;
        let mut window = cells.len();
        while place < first && window < size {
            let end = first + window;
            window = (window * 2).min(size);
            first = end.saturating_sub(window);
        }
        while place >= first + window && window < size {
            window = (window * 2).min(size);
            first = first.min(size - window);
        }
        if window == cells.len() {
            return;
        }
        let mut wider = Vec::with_capacity(window);
        wider.resize_with(*start - first, || Cell::EMPTY);
        wider.append(cells);
        wider.resize_with(window, || Cell::EMPTY);
        *start = first;
        *cells = wider;
    }

    pub(crate) fn check_invariants(&self, size: usize) {
        match self {
            Slice::Sparse(items) => {
                assert!(items.is_sorted_by(|a, b| a.0 < b.0));
                assert!(items.iter().all(|(place, cell)| usize::from(*place) < size && !cell.is_empty()));
            }
            Slice::Dense { start, used, cells } => {
                assert!(start + cells.len() <= size && cells.len().is_power_of_two());
                assert_eq!(cells.iter().filter(|cell| !cell.is_empty()).count(), *used);
            }
        }
        assert!(self.len() > 0);
    }
}

/// Neighbouring cells of a slice.
#[derive(Clone)]
pub(super) enum Run<'a> {
    Sparse(&'a [(u16, Cell)]),
    /// The offset of the first cell, and the cells.
    Dense(usize, &'a [Cell]),
}

impl<'a> Iterator for Run<'a> {
    type Item = (usize, &'a Cell);

    #[inline]
    fn next(&mut self) -> Option<(usize, &'a Cell)> {
        match self {
            Run::Sparse(items) => {
                let (first, rest) = items.split_first()?;
                *items = rest;
                Some((usize::from(first.0), &first.1))
            }
            Run::Dense(place, cells) => loop {
                let (first, rest) = cells.split_first()?;
                *place += 1;
                *cells = rest;
                if !first.is_empty() {
                    return Some((*place - 1, first));
                }
            },
        }
    }
}

impl<'a> DoubleEndedIterator for Run<'a> {
    fn next_back(&mut self) -> Option<(usize, &'a Cell)> {
        match self {
            Run::Sparse(items) => {
                let (last, rest) = items.split_last()?;
                *items = rest;
                Some((usize::from(last.0), &last.1))
            }
            Run::Dense(place, cells) => loop {
                let (last, rest) = cells.split_last()?;
                *cells = rest;
                if !last.is_empty() {
                    return Some((*place + rest.len(), last));
                }
            },
        }
    }
}
