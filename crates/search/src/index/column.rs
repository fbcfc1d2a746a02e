//! Sparse arrays indexed by document or term id. They grow and shrink by pages, so no change moves a whole array.

const PAGE_CELLS: usize = 1024;
/// A page becomes dense once `1 / DENSE_ONE_IN` of its cells are occupied, and sparse again below half of that share.
const DENSE_ONE_IN: usize = 4;
const INLINE_BYTES_MAX: usize = 22;

/// The element type of a column. The sentinel value `VACANT` marks an empty cell.
pub(crate) trait Cell: Clone {
    const VACANT: Self;

    fn is_vacant(&self) -> bool;

    /// Bytes of the allocations that the value owns.
    fn heap_bytes(&self) -> usize {
        0
    }
}

/// An array in which every cell is vacant until it is set. Its memory is proportional to the occupied cells.
pub(crate) struct Column<T> {
    pages: Vec<Page<T>>,
    vacant: T,
    /// The memory of the pages and of their cells' allocations.
    bytes: usize,
}

/// A page of cells, which is either dense or sparse. At most one of the two vectors is in use.
struct Page<T> {
    /// All cells up to the last occupied one, and possibly more.
    dense: Vec<T>,
    /// The occupied cells, by ascending offset.
    sparse: Vec<(u16, T)>,
    occupied: usize,
}

/// A byte string that needs no allocation if it is short.
#[derive(Clone)]
pub(crate) enum SmallBytes {
    Inline(u8, [u8; INLINE_BYTES_MAX]),
    Heap(Box<[u8]>),
}

impl<T: Cell> Default for Column<T> {
    fn default() -> Column<T> {
        Column { pages: Vec::new(), vacant: T::VACANT, bytes: 0 }
    }
}

impl<T: Cell> Column<T> {
    #[inline]
    pub(crate) fn get(&self, id: u32) -> &T {
        let page = self.pages.get(id as usize / PAGE_CELLS);
        let offset = id as usize % PAGE_CELLS;
        page.and_then(|page| page.dense.get(offset).or_else(|| page.sparse_cell(offset))).unwrap_or(&self.vacant)
    }

    /// The cells from `id` to the end of its page, or None if the page is sparse. Trailing vacant cells may be omitted.
    #[inline]
    pub(crate) fn run(&self, id: u32) -> Option<&[T]> {
        let Some(page) = self.pages.get(id as usize / PAGE_CELLS) else { return Some(&[]) };
        page.sparse.is_empty().then(|| page.dense.get(id as usize % PAGE_CELLS..).unwrap_or(&[]))
    }

    /// Stores a value and returns the previous one.
    pub(crate) fn replace(&mut self, id: u32, value: T) -> T {
        if value.is_vacant() && self.get(id).is_vacant() {
            return value;
        }
        self.update(id, |cell| std::mem::replace(cell, value))
    }

    /// Makes a cell vacant and returns its value.
    pub(crate) fn take(&mut self, id: u32) -> T {
        self.replace(id, T::VACANT)
    }

    /// Changes a cell in place.
    pub(crate) fn update<R>(&mut self, id: u32, change: impl FnOnce(&mut T) -> R) -> R {
        let page_index = id as usize / PAGE_CELLS;
        let offset = id as usize % PAGE_CELLS;
        if page_index >= self.pages.len() {
            self.pages.resize_with(page_index + 1, || Page { dense: Vec::new(), sparse: Vec::new(), occupied: 0 });
        }
        let page = &mut self.pages[page_index];
        self.bytes -= page.memory_bytes();
        let cell = page.cell_mut(offset);
        self.bytes -= cell.heap_bytes();
        let was_vacant = cell.is_vacant();
        let result = change(cell);
        self.bytes += cell.heap_bytes();
        match (was_vacant, cell.is_vacant()) {
            (false, false) => {}
            (true, false) => page.note_insertion(),
            (_, true) => page.note_vacancy(offset, usize::from(!was_vacant)),
        }
        self.bytes += page.memory_bytes();
        if page.occupied == 0 {
            self.pages.truncate(self.pages.iter().rposition(|page| page.occupied > 0).map_or(0, |last| last + 1));
            shrink_if_mostly_unused(&mut self.pages);
        }
        result
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.bytes + self.pages.capacity() * size_of::<Page<T>>()
    }

    /// The cells that are not vacant. Panics unless the counters agree with them.
    #[cfg(test)]
    pub(crate) fn checked_cells(&self) -> Vec<(u32, &T)> {
        let mut found = Vec::new();
        let mut bytes = 0;
        for (first, page) in (0..).step_by(PAGE_CELLS).zip(&self.pages) {
            let before = found.len();
            let sparse = page.sparse.iter().map(|(offset, cell)| (first + u32::from(*offset), cell));
            found.extend((first..).zip(&page.dense).filter(|(_, cell)| !cell.is_vacant()).chain(sparse));
            assert_eq!(found.len() - before, page.occupied);
            assert!(page.dense.is_empty() || page.sparse.is_empty());
            bytes += page.memory_bytes() + found[before..].iter().map(|(_, cell)| cell.heap_bytes()).sum::<usize>();
        }
        assert_eq!(bytes, self.bytes);
        found
    }
}

impl<T: Cell> Page<T> {
    fn sparse_cell(&self, offset: usize) -> Option<&T> {
        self.search(offset).ok().map(|index| &self.sparse[index].1)
    }

    fn search(&self, offset: usize) -> Result<usize, usize> {
        self.sparse.binary_search_by_key(&offset, |(offset, _)| usize::from(*offset))
    }

    /// Returns the cell at `offset`, adding it if necessary. If the cell is or becomes vacant, the caller must call
    /// `note_vacancy`.
    fn cell_mut(&mut self, offset: usize) -> &mut T {
        if offset >= self.dense.len() && !self.dense.is_empty() {
            let len = (offset + 1).next_power_of_two();
            if self.is_too_sparse_for(len) { self.make_sparse() } else { self.dense.resize(len, T::VACANT) }
        }
        if offset < self.dense.len() {
            return &mut self.dense[offset];
        }
        let index = self.search(offset).unwrap_or_else(|index| {
            self.sparse.insert(index, (offset as u16, T::VACANT));
            index
        });
        &mut self.sparse[index].1
    }

    fn note_insertion(&mut self) {
        self.occupied += 1;
        let Some(len) = self.sparse.last().map(|(last, _)| (usize::from(*last) + 1).next_power_of_two()) else {
            return;
        };
        if self.occupied * DENSE_ONE_IN >= len {
            self.dense = vec![T::VACANT; len];
            for (offset, cell) in std::mem::take(&mut self.sparse) {
                self.dense[usize::from(offset)] = cell;
            }
        }
    }

    /// Updates a page after a cell was left vacant. `removed` is 1 if the cell was occupied before, and otherwise 0.
    fn note_vacancy(&mut self, offset: usize, removed: usize) {
        self.occupied -= removed;
        if let Ok(index) = self.search(offset) {
            self.sparse.remove(index);
            shrink_if_mostly_unused(&mut self.sparse);
        } else if self.is_too_sparse_for(self.dense.len()) {
            self.make_sparse();
        }
    }

    fn is_too_sparse_for(&self, dense_len: usize) -> bool {
        self.occupied * 2 * DENSE_ONE_IN < dense_len
    }

    fn make_sparse(&mut self) {
        self.sparse.reserve_exact(self.occupied);
        self.sparse.extend((0..).zip(std::mem::take(&mut self.dense)).filter(|(_, cell)| !cell.is_vacant()));
    }

    fn memory_bytes(&self) -> usize {
        self.dense.capacity() * size_of::<T>() + self.sparse.capacity() * size_of::<(u16, T)>()
    }
}

fn shrink_if_mostly_unused<T>(items: &mut Vec<T>) {
    if items.len() * 3 <= items.capacity() {
        items.shrink_to_fit();
    }
}

impl From<&[u8]> for SmallBytes {
    fn from(bytes: &[u8]) -> SmallBytes {
        if bytes.len() > INLINE_BYTES_MAX {
            return SmallBytes::Heap(bytes.into());
        }
        let mut inline = [0; INLINE_BYTES_MAX];
        inline[..bytes.len()].copy_from_slice(bytes);
        SmallBytes::Inline(bytes.len() as u8, inline)
    }
}

impl std::ops::Deref for SmallBytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            SmallBytes::Inline(len, bytes) => &bytes[..usize::from(*len)],
            SmallBytes::Heap(bytes) => bytes,
        }
    }
}

impl Cell for Option<SmallBytes> {
    const VACANT: Self = None;

    fn is_vacant(&self) -> bool {
        self.is_none()
    }

    fn heap_bytes(&self) -> usize {
        if let Some(SmallBytes::Heap(bytes)) = self { bytes.len() } else { 0 }
    }
}

impl Cell for u32 {
    const VACANT: u32 = 0;

    fn is_vacant(&self) -> bool {
        *self == 0
    }
}

impl Cell for f64 {
    const VACANT: f64 = f64::NAN;

    fn is_vacant(&self) -> bool {
        self.is_nan()
    }
}

impl<T: Copy> Cell for Option<Box<[T]>> {
    const VACANT: Self = None;

    fn is_vacant(&self) -> bool {
        self.is_none()
    }

    fn heap_bytes(&self) -> usize {
        self.as_deref().map_or(0, size_of_val)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::base::Rng;

    #[test]
    fn a_column_equals_a_map_and_its_memory_follows_the_occupied_cells() {
        let (mut rng, mut column, mut model) = (Rng::new(1), Column::<u32>::default(), BTreeMap::new());
        for (ids, occupied_percent) in [(40, 90), (3000, 5), (3000, 90), (3000, 20), (3000, 1)] {
            for _ in 0..15_000 {
                let (id, value) = (rng.below(ids) as u32, 1 + rng.below(9) as u32);
                let (old, expected) = match rng.below(100) < occupied_percent {
                    true => (column.replace(id, value), model.insert(id, value)),
                    false => (column.update(id, std::mem::take), model.remove(&id)),
                };
                assert_eq!(old, expected.unwrap_or(0));
                assert_eq!(column.get(id + 1), model.get(&(id + 1)).unwrap_or(&0));
            }
            assert!(column.checked_cells().into_iter().eq(model.iter().map(|(id, value)| (*id, value))));
            assert!(column.memory_bytes() < 512 + 32 * model.len());
        }
        for &id in model.keys() {
            assert_ne!(column.take(id), 0);
        }
        assert_eq!(column.memory_bytes(), 0);
    }
}
