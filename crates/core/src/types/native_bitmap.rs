//! Native bitmaps (`storage::Bitmap`): access to their entries, and BITOP with a native result.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::BinaryHeap;

use roaring::RoaringBitmap;

use crate::storage::bitmap::{BLOCK_BITS, BLOCK_BYTES, Block};
use crate::storage::{Bitmap, EntryRef, Type};

use super::bit_operation::Operation;
use super::bitmap::Bits;
use super::module;

/// The bitmap that an entry holds; none if it holds another type.
#[inline]
pub fn read(entry: EntryRef<'_>) -> Option<&Bitmap> {
    if entry.value_type() == Type::Bitmap { module::read(entry) } else { None }
}

/// Applies a bitwise operation to bitmaps and strings, one block at a time. The work is proportional to the size of the
/// sources, except that NOT also fills their gaps (see `Bitmap::missing_containers`).
pub fn combine(operation: Operation, sources: &[Bits<'_>]) -> Bitmap {
    let mut result = Bitmap::default();
    result.grow(sources.iter().map(Bits::len_bytes).max().unwrap_or(0));
    if let (Operation::Not, [source]) = (operation, sources) {
        add_complement(&mut result, source);
        return result;
    }
    // For each source, the index of its next block and its position among the sources.
    let mut queue = BinaryHeap::new();
    for (position, source) in sources.iter().enumerate() {
        queue.extend(next_block_index(source, 0).map(|index| Reverse((index, position))));
    }
    let mut positions = Vec::new();
    while let Some(&Reverse((index, _))) = queue.peek() {
        positions.clear();
        while let Some(&Reverse((next, position))) = queue.peek()
            && next == index
        {
            queue.pop();
            positions.push(position);
            queue.extend(next_block_index(&sources[position], index + 1).map(|index| Reverse((index, position))));
        }
        if let Some(block) = combine_block(operation, sources, &positions, index) {
            result.add_block(index, block);
        }
    }
    result
}

fn add_complement(result: &mut Bitmap, source: &Bits<'_>) {
    let len_bits = source.len_bytes() * 8;
    for index in 0..len_bits.div_ceil(BLOCK_BITS) {
        let first = index * BLOCK_BITS;
        let last = len_bits.min(first + BLOCK_BITS) - 1;
        let mut bits = RoaringBitmap::new();
        bits.insert_range(first as u32..=last as u32);
        bits -= &*roaring_at(source, index);
        if let Some(block) = Block::from_roaring(bits) {
            result.add_block(index, block);
        }
    }
}

/// The result's block at `index`. `positions` lists the sources that have such a block, in ascending order.
fn combine_block(operation: Operation, sources: &[Bits<'_>], positions: &[usize], index: u64) -> Option<Block> {
    let has_first = positions[0] == 0;
    if operation == Operation::And && positions.len() < sources.len() {
        return None;
    }
    let stored = |position: usize| match sources[position] {
        Bits::Native(bitmap) => bitmap.block(index),
        Bits::String(_) => None,
    };
    if let [only] = *positions
        && let Some(block) = stored(only)
    {
        return operation.sets_bit(has_first, 1, sources.len()).then(|| block.clone());
    }
    let sparse = positions.iter().map(|&position| match stored(position) {
        Some(Block::Sparse(values)) => Some(values.as_slice()),
        _ => None,
    });
    /// More sources would make the merge large, if one key is repeated.
    const MERGED_SOURCES_MAX: usize = 64;
    if positions.len() <= MERGED_SOURCES_MAX
        && let Some(vectors) = sparse.collect::<Option<Vec<_>>>()
    {
        return Block::from_values(merge(operation, &vectors, has_first, sources.len()));
    }
    let first = roaring_at(&sources[0], index);
    let others = positions[usize::from(has_first)..].iter().map(|&position| roaring_at(&sources[position], index));
    Block::from_roaring(fold(operation, first, others))
}

/// Combines sorted vectors. `has_first` says whether the first of them belongs to the first source.
fn merge(operation: Operation, vectors: &[&[u32]], has_first: bool, source_count: usize) -> Vec<u32> {
    // The lowest bit marks the values of other sources than the first, so that those of the first are sorted ahead.
    let mut marked: Vec<u64> = Vec::with_capacity(vectors.iter().map(|values| values.len()).sum());
    for (position, values) in vectors.iter().enumerate() {
        let mark = u64::from(position > 0 || !has_first);
        marked.extend(values.iter().map(|&value| u64::from(value) << 1 | mark));
    }
    // The stable sort merges the ascending runs.
    marked.sort();
    let groups = marked.chunk_by(|left, right| left >> 1 == right >> 1);
    let kept = groups.filter(|group| operation.sets_bit(group[0] & 1 == 0, group.len(), source_count));
    kept.map(|group| (group[0] >> 1) as u32).collect()
}

fn fold<'a>(
    operation: Operation,
    first: Cow<'a, RoaringBitmap>,
    others: impl Iterator<Item = Cow<'a, RoaringBitmap>>,
) -> RoaringBitmap {
    type Apply = fn(&RoaringBitmap, &RoaringBitmap) -> RoaringBitmap;
    let apply: Apply = match operation {
        Operation::And => |left, right| left & right,
        Operation::Or => |left, right| left | right,
        Operation::Xor => |left, right| left ^ right,
        Operation::Diff | Operation::Not => |left, right| left - right,
        Operation::Diff1 | Operation::AndOr => {
            let any = others.reduce(|any, other| Cow::Owned(&*any | &*other)).unwrap_or_default();
            return if operation == Operation::Diff1 { &*any - &*first } else { &*any & &*first };
        }
        Operation::One => {
            let mut any = first.into_owned();
            let mut repeated = RoaringBitmap::new();
            for other in others {
                repeated |= &any & &*other;
                any |= &*other;
            }
            return any - repeated;
        }
    };
    others.fold(first, |result, other| Cow::Owned(apply(&result, &other))).into_owned()
}

/// The least index, from `index` on, at which the source may have a set bit.
fn next_block_index(source: &Bits<'_>, index: u64) -> Option<u64> {
    match source {
        Bits::Native(bitmap) => bitmap.next_block_index(index),
        Bits::String(bytes) => (index < bytes.len().div_ceil(BLOCK_BYTES) as u64).then_some(index),
    }
}

fn roaring_at<'a>(source: &'a Bits<'_>, index: u64) -> Cow<'a, RoaringBitmap> {
    match source {
        Bits::Native(bitmap) => bitmap.block(index).map(Block::to_roaring).unwrap_or_default(),
        Bits::String(bytes) => {
            let chunk = bytes.chunks(BLOCK_BYTES).nth(index as usize).unwrap_or_default();
            Cow::Owned(Block::roaring_of_bytes(index, chunk))
        }
    }
}
