//! Sparse arrays indexed by document or term id. They grow and shrink by pages, so no change moves a whole array.

const PAGE_CELLS: usize = 1024;
const INLINE_BYTES_MAX: usize = 22;

/// A value of a column. One of its values is vacant: it stands for "nothing stored".
pub trait Cell: Clone {
    const VACANT: Self;

    fn is_vacant(&self) -> bool;

    /// Bytes of the allocations that the value owns.
    fn heap_bytes(&self) -> usize {
        0
    }
}

/// An array in which every cell is vacant until it is set. A page of vacant cells is freed.
pub struct Column<T> {
    pages: Vec<Page<T>>,
    vacant: T,
    /// The memory of the pages and of their cells' allocations.
    bytes: usize,
}

struct Page<T> {
    cells: Vec<T>,
    occupied: usize,
}

/// A byte string that needs no allocation if it is short.
#[derive(Clone)]
pub enum SmallBytes {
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
    pub fn get(&self, id: u32) -> &T {
        let page = self.pages.get(id as usize / PAGE_CELLS);
        page.and_then(|page| page.cells.get(id as usize % PAGE_CELLS)).unwrap_or(&self.vacant)
    }

    /// The cells from `id` to the end of its page. Vacant cells at the end may be left out.
    #[inline]
    pub fn run(&self, id: u32) -> &[T] {
        let page = self.pages.get(id as usize / PAGE_CELLS);
        page.and_then(|page| page.cells.get(id as usize % PAGE_CELLS..)).unwrap_or(&[])
    }

    /// Stores a value and returns the previous one.
    pub fn replace(&mut self, id: u32, value: T) -> T {
        if value.is_vacant() && self.get(id).is_vacant() {
            return value;
        }
        self.update(id, |cell| std::mem::replace(cell, value))
    }

    /// Makes a cell vacant and returns its value.
    pub fn take(&mut self, id: u32) -> T {
        self.replace(id, T::VACANT)
    }

    /// Changes a cell in place.
    pub fn update<R>(&mut self, id: u32, change: impl FnOnce(&mut T) -> R) -> R {
        let (page_index, offset) = (id as usize / PAGE_CELLS, id as usize % PAGE_CELLS);
        if page_index >= self.pages.len() {
            self.pages.resize_with(page_index + 1, || Page { cells: Vec::new(), occupied: 0 });
        }
        let page = &mut self.pages[page_index];
        self.bytes -= page.cells.capacity() * size_of::<T>();
        if offset >= page.cells.len() {
            page.cells.resize((offset + 1).next_power_of_two(), T::VACANT);
        }
        let cell = &mut page.cells[offset];
        self.bytes -= cell.heap_bytes();
        page.occupied -= usize::from(!cell.is_vacant());
        let result = change(cell);
        self.bytes += cell.heap_bytes();
        page.occupied += usize::from(!cell.is_vacant());
        if page.occupied == 0 {
            page.cells = Vec::new();
        }
        self.bytes += page.cells.capacity() * size_of::<T>();
        result
    }

    pub fn memory_bytes(&self) -> usize {
        self.bytes + self.pages.capacity() * size_of::<Page<T>>()
    }

    /// The cells that are not vacant. Panics unless the counters agree with them.
    #[cfg(test)]
    pub fn checked_cells(&self) -> Vec<(u32, &T)> {
        let (mut found, mut bytes) = (Vec::new(), 0);
        for (first, page) in (0..).step_by(PAGE_CELLS).zip(&self.pages) {
            let before = found.len();
            found.extend((first..).zip(&page.cells).filter(|(_, cell)| !cell.is_vacant()));
            assert_eq!(found.len() - before, page.occupied);
            bytes += page.cells.capacity() * size_of::<T>() + page.cells.iter().map(T::heap_bytes).sum::<usize>();
        }
        assert_eq!(bytes, self.bytes);
        found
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
