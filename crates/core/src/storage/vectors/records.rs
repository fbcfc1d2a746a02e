//! `Records`: an array of fixed-length records in shared blocks. Cloning increments one reference count per few hundred
//! blocks, and a later write copies the block that it changes.

use crate::storage::alloc::good_size;
use crate::storage::mover::Mover;
use crate::storage::shared::Shared;

/// The maximum size of a block, unless a single record is larger.
const BLOCK_BYTES: usize = 1 << 13;
const CHUNK_SHIFT: u32 = 7;
const CHUNK_BLOCKS: usize = 1 << CHUNK_SHIFT;
/// The maximum number of records. Up to this limit, the multiplication by a reciprocal in `Records::place` is an exact
/// division, because a block has fewer than 2^15 records.
pub(super) const RECORDS_MAX: usize = 1 << 31;
const RECIPROCAL_SHIFT: u32 = 48;

/// Consecutive records.
#[derive(Clone)]
struct Block<T> {
    items: Shared<Vec<T>>,
    /// Always `items.as_ptr()`. Reading the address through `items` would cost a second cache miss per record.
    start: *const T,
}

// SAFETY: `start` only aliases the buffer of `items`, so the bounds are those of `Shared`.
unsafe impl<T: Send + Sync> Send for Block<T> {}
// SAFETY: as above.
unsafe impl<T: Send + Sync> Sync for Block<T> {}

impl<T: Clone> Block<T> {
    fn new() -> Block<T> {
        let items = Shared::<Vec<T>>::default();
        Block { start: items.as_ptr(), items }
    }

    /// The items, unshared and with a capacity of at least `capacity`. The caller must not reallocate them.
    fn make_mut(&mut self, capacity: usize) -> &mut Vec<T> {
        let items = self.items.make_mut();
        items.reserve_exact(capacity.saturating_sub(items.len()));
        self.start = items.as_ptr();
        items
    }
}

/// An array of records, each of `stride` items.
#[derive(Clone)]
pub(super) struct Records<T> {
    chunks: Vec<Shared<Vec<Block<T>>>>,
    stride: usize,
    /// The number of records in a full block.
    per_block: usize,
    /// 2^`RECIPROCAL_SHIFT` / `per_block`, rounded up: a division by `per_block` is a multiplication by this.
    reciprocal: u64,
    len: usize,
}

impl<T: Clone> Records<T> {
    /// An empty array of records of this many items.
    pub(crate) fn new(stride: usize) -> Records<T> {
        let per_block = (BLOCK_BYTES / (stride * size_of::<T>())).max(1);
        let reciprocal = (1u64 << RECIPROCAL_SHIFT).div_ceil(per_block as u64);
        Records { chunks: Vec::new(), stride, per_block, reciprocal, len: 0 }
    }

    /// Number of records.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Returns the number of the block that holds record `index`, and the offset of the record's first item in that
    /// block.
    #[inline]
    fn place(&self, index: u32) -> (usize, usize) {
        let block = ((u128::from(index) * u128::from(self.reciprocal)) >> RECIPROCAL_SHIFT) as usize;
        (block, (index as usize - block * self.per_block) * self.stride)
    }

    /// A record.
    #[inline]
    pub(crate) fn get(&self, index: u32) -> &[T] {
        assert!((index as usize) < self.len);
        let (block, at) = self.place(index);
        let block = &self.chunks[block >> CHUNK_SHIFT][block % CHUNK_BLOCKS];
        debug_assert_eq!(block.start, block.items.as_ptr());
        // SAFETY: `Block::make_mut` and `move_block` keep `start` pointing to the buffer of `items`. `push` and `pop`
        // ensure that this buffer holds every record below `len` that `place` assigns to the block. A shared buffer is
        // never changed.
        unsafe { std::slice::from_raw_parts(block.start.add(at), self.stride) }
    }

    /// Mutable access to a record. A shared block is copied first.
    pub(crate) fn get_mut(&mut self, index: u32) -> &mut [T] {
        let (block, at) = self.place(index);
        let block = &mut self.chunks[block >> CHUNK_SHIFT].make_mut()[block % CHUNK_BLOCKS];
        &mut block.make_mut(0)[at..at + self.stride]
    }

    /// Like `get_mut`, but None if the record's block is shared.
    pub(crate) fn get_unshared(&mut self, index: u32) -> Option<&mut [T]> {
        let (block, at) = self.place(index);
        let chunk = self.chunks[block >> CHUNK_SHIFT].get_mut()?;
        let items = chunk[block % CHUNK_BLOCKS].items.get_mut()?;
        Some(&mut items[at..at + self.stride])
    }

    /// Appends a record.
    pub(crate) fn push(&mut self, record: impl IntoIterator<Item = T>) {
        assert!(self.len < RECORDS_MAX);
        let (block, at) = self.place(self.len as u32);
        if at == 0 {
            if block.is_multiple_of(CHUNK_BLOCKS) {
                self.chunks.push(Shared::default());
            }
            self.chunks[block >> CHUNK_SHIFT].make_mut().push(Block::new());
        }
        let block = &mut self.chunks[block >> CHUNK_SHIFT].make_mut()[block % CHUNK_BLOCKS];
        let is_full = block.make_mut(0).capacity() < at + self.stride;
        // Double the capacity, up to the size of a full block. Small arrays then stay small, and no block has capacity
        // that it never uses.
        let items = block.make_mut(if is_full { (at * 2).clamp(self.stride, self.per_block * self.stride) } else { 0 });
        items.extend(record.into_iter().take(self.stride));
        assert_eq!(items.len(), at + self.stride);
        self.len += 1;
    }

    /// Removes a record. The last record takes its index.
    pub(crate) fn swap_remove(&mut self, index: u32) {
        let last = self.len as u32 - 1;
        if index != last {
            let record = self.get(last).to_vec();
            self.get_mut(index).clone_from_slice(&record);
        }
        self.pop();
    }

    /// Removes the last record.
    fn pop(&mut self) {
        self.len -= 1;
        let (block, at) = self.place(self.len as u32);
        let chunk = self.chunks[block >> CHUNK_SHIFT].make_mut();
        if at > 0 {
            chunk[block % CHUNK_BLOCKS].make_mut(0).truncate(at);
            return;
        }
        chunk.pop();
        if chunk.is_empty() {
            self.chunks.pop();
        }
    }

    /// Number of blocks.
    pub(crate) fn block_count(&self) -> usize {
        self.len.div_ceil(self.per_block)
    }

    /// Defragments a block, if it exists and is not shared. The first block of a chunk includes the chunk itself.
    pub(crate) fn move_block(&mut self, index: usize, mover: &mut Mover) {
        if index == 0 {
            mover.relocate_vec(&mut self.chunks);
        }
        let Some(chunk) = self.chunks.get_mut(index >> CHUNK_SHIFT) else { return };
        if index.is_multiple_of(CHUNK_BLOCKS)
            && let Some(blocks) = chunk.relocate(mover)
        {
            mover.relocate_vec(blocks);
        }
        let Some(block) = chunk.get_mut().and_then(|blocks| blocks.get_mut(index % CHUNK_BLOCKS)) else { return };
        if let Some(items) = block.items.relocate(mover) {
            mover.relocate_vec(items);
            block.start = items.as_ptr();
        }
    }

    /// Bytes of all blocks.
    pub(crate) fn memory_bytes(&self) -> usize {
        let block = |items: usize| good_size(items * size_of::<T>()) + size_of::<Vec<T>>() + 24;
        let last = self.chunks.last().and_then(|chunk| chunk.last()).map_or(0, |last| block(last.items.capacity()));
        (self.len / self.per_block) * block(self.per_block * self.stride) + last
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Rng;

    #[test]
    fn agrees_with_a_vec_and_clones_do_not_change() {
        for seed in 0..if cfg!(miri) { 2 } else { 12 } {
            let mut rng = Rng::new(seed);
            let stride = 1 + rng.below(700) as usize;
            let (mut records, mut model) = (Records::new(stride), Vec::<Vec<u32>>::new());
            let mut copies = Vec::new();
            for step in 0..if cfg!(miri) { 60 } else { 6000 } {
                if model.is_empty() || rng.below(10) < 6 {
                    records.push(vec![step; stride]);
                    model.push(vec![step; stride]);
                } else if rng.below(2) == 0 {
                    let at = rng.below(model.len() as u64) as usize;
                    records.swap_remove(at as u32);
                    model.swap_remove(at);
                } else {
                    let at = rng.below(model.len() as u64) as usize;
                    records.get_mut(at as u32)[stride / 2] = step;
                    model[at][stride / 2] = step;
                }
                if rng.below(1000) == 0 {
                    copies.push((records.clone(), model.clone()));
                }
            }
            copies.push((records, model));
            for (records, model) in copies {
                assert_eq!(records.len(), model.len());
                assert!(model.iter().enumerate().all(|(at, record)| records.get(at as u32) == record));
            }
        }
    }

    #[test]
    fn record_offsets_are_exact_up_to_the_greatest_index() {
        for stride in [1, 3, 7, 33, 100, 1000, 5000] {
            let records = Records::<u8>::new(stride);
            for index in (0..RECORDS_MAX as u32).step_by(999_983).chain([RECORDS_MAX as u32 - 1]) {
                let (block, at) = records.place(index);
                let expected = (index as usize / records.per_block, index as usize % records.per_block * stride);
                assert_eq!((block, at), expected);
            }
        }
    }
}
