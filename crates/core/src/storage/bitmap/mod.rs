//! `Bitmap`: a native bitmap, which stores only its set bits and its length. The offsets are divided into blocks of a
//! fixed size, in an `OrderedMap`. A clone shares the blocks, and a later write copies only the block that it changes.
//!
//! Deliberately absent: BITOP and integer fields, which are in `types`.

mod block;
mod portable;

use std::ops::{Bound, Range};

use super::module::{FieldWriter, ModuleValue};
use super::mover::{Mover, NodePlace};
use super::ordered::OrderedMap;

pub(crate) use block::{BLOCK_BITS, BLOCK_BYTES, Block};
pub use portable::BitmapLoader;

/// A sequence of bits whose length is a whole number of bytes.
#[derive(Clone, Default)]
pub struct Bitmap {
    /// The blocks that have a set bit, by their first offset divided by `BLOCK_BITS`.
    blocks: OrderedMap<u64, Block>,
    len_bytes: u64,
    /// The sum of `Block::memory_bytes`.
    block_bytes: usize,
}

impl Bitmap {
    /// The greatest length. Every offset then fits in an `i64`.
    pub const BYTES_MAX: u64 = (1 << 60) - 1;

    /// A bitmap with the bits of a string. The most significant bit of each byte comes first.
    pub fn from_bytes(bytes: &[u8]) -> Bitmap {
        let mut bitmap = Bitmap::default();
        bitmap.grow(bytes.len() as u64);
        for (index, chunk) in (0..).zip(bytes.chunks(BLOCK_BYTES)) {
            if let Some(block) = Block::from_bytes(index, chunk) {
                bitmap.add_block(index, block);
            }
        }
        bitmap
    }

    /// The length of the equivalent string.
    pub fn len_bytes(&self) -> u64 {
        self.len_bytes
    }

    /// Extends the bitmap with zeros, unless it is this long already.
    pub fn grow(&mut self, len_bytes: u64) {
        debug_assert!(len_bytes <= Bitmap::BYTES_MAX);
        self.len_bytes = self.len_bytes.max(len_bytes);
    }

    /// Whether the bit at `offset` is set.
    pub fn get(&self, offset: u64) -> bool {
        self.block(offset / BLOCK_BITS).is_some_and(|block| block.contains(offset as u32))
    }

    /// Sets or clears a bit within the bitmap's length. Returns whether it was set.
    pub fn set(&mut self, offset: u64, is_set: bool) -> bool {
        debug_assert!(offset / 8 < self.len_bytes);
        let index = offset / BLOCK_BITS;
        let Some(block) = self.blocks.get_mut(&index) else {
            if is_set {
                self.add_block(index, Block::Sparse(vec![offset as u32]));
            }
            return false;
        };
        self.block_bytes -= block.memory_bytes();
        let was_set = if is_set { !block.insert(offset as u32) } else { block.remove(offset as u32) };
        if !is_set && block.is_empty() {
            self.blocks.remove(&index);
        } else {
            self.block_bytes += block.memory_bytes();
        }
        was_set
    }

    /// Counts the set bits in a range.
    pub fn count(&self, bits: Range<u64>) -> u64 {
        self.blocks_within(bits).map(|part| part.block.count(part.first..=part.last)).sum()
    }

    /// The maximal runs of set bits, clipped to `bits`, in ascending order.
    pub fn runs(&self, bits: Range<u64>) -> impl Iterator<Item = Range<u64>> {
        let pieces = self.blocks_within(bits).flat_map(|part| {
            let runs = part.block.runs(part.first..=part.last);
            runs.map(move |run| part.base + u64::from(*run.start())..part.base + u64::from(*run.end()) + 1)
        });
        let mut pieces = pieces.peekable();
        std::iter::from_fn(move || {
            let mut run = pieces.next()?;
            while let Some(next) = pieces.next_if(|next| next.start == run.end) {
                run.end = next.end;
            }
            Some(run)
        })
    }

    /// The offsets of the set bits in a range, in ascending order.
    pub fn ones(&self, bits: Range<u64>) -> impl Iterator<Item = u64> {
        self.blocks_within(bits)
            .flat_map(|part| part.block.ones(part.first..=part.last).map(move |low| part.base + u64::from(low)))
    }

    /// The offsets of the clear bits in a range, in ascending order.
    pub fn zeros(&self, bits: Range<u64>) -> impl Iterator<Item = u64> {
        let mut gap_start = bits.start;
        let end = bits.end..bits.end;
        self.runs(bits).chain([end]).flat_map(move |run| std::mem::replace(&mut gap_start, run.end)..run.start)
    }

    /// Passes the equivalent string to `visit`, in chunks.
    pub fn for_each_chunk(&self, visit: &mut dyn FnMut(&[u8])) {
        const CHUNK_BYTES: u64 = 32 * 1024;
        let mut chunk = Vec::new();
        for start in (0..self.len_bytes).step_by(CHUNK_BYTES as usize) {
            let end = self.len_bytes.min(start + CHUNK_BYTES);
            chunk.clear();
            chunk.resize((end - start) as usize, 0);
            for offset in self.ones(start * 8..end * 8) {
                chunk[(offset / 8 - start) as usize] |= 0x80 >> (offset % 8);
            }
            visit(&chunk);
        }
    }

    /// The number of ranges of 65,536 bits in which no bit is set. A complement allocates a container for each.
    pub fn missing_containers(&self) -> u64 {
        let present: u64 = self.blocks.iter().map(|(_, block)| block.container_count()).sum();
        (self.len_bytes * 8).div_ceil(block::CONTAINER_BITS) - present
    }

    pub(crate) fn block(&self, index: u64) -> Option<&Block> {
        self.blocks.get(&index)
    }

    /// The least index of a block that is at least `index`.
    pub(crate) fn next_block_index(&self, index: u64) -> Option<u64> {
        self.blocks.iter_from(Bound::Included(&index)).next().map(|(index, _)| *index)
    }

    /// Adds a block that the bitmap lacks. Its bits must be within the length.
    pub(crate) fn add_block(&mut self, index: u64, block: Block) {
        self.block_bytes += block.memory_bytes();
        let old = self.blocks.insert(index, block);
        debug_assert!(old.is_none());
    }

    /// The blocks that overlap a range.
    fn blocks_within(&self, bits: Range<u64>) -> impl Iterator<Item = BlockPart<'_>> {
        let blocks = self.blocks.iter_from(Bound::Included(&(bits.start / BLOCK_BITS)));
        blocks.map_while(move |(index, block)| {
            let start = bits.start.max(index * BLOCK_BITS);
            let end = bits.end.min((index + 1) * BLOCK_BITS);
            let base = start & !u64::from(u32::MAX);
            (start < end).then(|| BlockPart { block, base, first: start as u32, last: (end - 1) as u32 })
        })
    }

    /// Asserts that every block has bits, that they are within the block and the length, and that the sizes add up.
    pub fn check_invariants(&self) {
        self.blocks.check_invariants();
        for (index, block) in self.blocks.iter() {
            assert!(!block.is_empty());
            let end = (self.len_bytes * 8).min((index + 1) * BLOCK_BITS);
            assert_eq!(self.count(index * BLOCK_BITS..end), block.count(0..=u32::MAX));
        }
        assert_eq!(self.block_bytes, self.blocks.iter().map(|(_, block)| block.memory_bytes()).sum::<usize>());
    }
}

/// A range within a block. Adding `base` to one of the block's values gives the bit's offset.
#[derive(Clone, Copy)]
struct BlockPart<'a> {
    block: &'a Block,
    base: u64,
    first: u32,
    last: u32,
}

impl ModuleValue for Bitmap {
    fn clone_shared(&self) -> Box<dyn ModuleValue> {
        Box::new(self.clone())
    }

    fn memory_bytes(&self) -> usize {
        size_of::<Bitmap>() + self.blocks.memory_bytes() + self.block_bytes
    }

    fn free_effort(&self) -> usize {
        /// A container takes between 50 bytes and 8 KiB. This errs on the side of more containers.
        const CONTAINER_BYTES: usize = 256;
        self.blocks.len() + self.block_bytes / CONTAINER_BYTES
    }

    fn defragment(&mut self, cursor: NodePlace, mover: &mut Mover) -> Option<NodePlace> {
        let block_bytes = &mut self.block_bytes;
        let next = self.blocks.move_nodes(cursor.path, 1, mover, |_, block, mover| {
            *block_bytes -= block.memory_bytes();
            block.defragment(mover);
            *block_bytes += block.memory_bytes();
        });
        cursor.after(next, 1)
    }

    fn box_mover(&self) -> Option<fn(&mut Mover, &mut Box<dyn ModuleValue>)> {
        Some(Mover::relocate_module::<Bitmap>)
    }

    fn digest(&self, visit: &mut dyn FnMut(&[&[u8]])) {
        visit(&[&self.len_bytes.to_le_bytes()]);
        for run in self.runs(0..self.len_bytes * 8) {
            visit(&[&run.start.to_le_bytes(), &run.end.to_le_bytes()]);
        }
    }

    /// Writes the fields of RDB type 33: the length, and the bits in the portable format.
    fn save(&self, out: &mut dyn FieldWriter) {
        const CONTIGUOUS_BYTES_MAX: usize = 16 * 1024;
        out.number(self.len_bytes);
        let layout = portable::Layout::of(self);
        if self.memory_bytes() > CONTIGUOUS_BYTES_MAX {
            out.chunked(&|visit| layout.write(visit));
            return;
        }
        let mut bytes = Vec::new();
        layout.write(&mut |chunk| bytes.extend_from_slice(chunk));
        out.string(&bytes);
    }
}
