//! `Block`: the set bits among `BLOCK_BITS` consecutive offsets of a bitmap. It holds the low 32 bits of each offset.
//!
//! A Roaring container covers 65,536 offsets and costs about 50 bytes besides its content. A block with only a few bits
//! in each container is therefore a sorted vector instead.

use std::borrow::Cow;
use std::ops::RangeInclusive;

use roaring::RoaringBitmap;

use crate::storage::alloc::{self, good_size};
use crate::storage::{Mover, Shared, flush_thread_cache};

pub(super) const CONTAINER_BITS: u64 = 1 << 16;
pub(crate) const BLOCK_BITS: u64 = 64 * CONTAINER_BITS;
pub(crate) const BLOCK_BYTES: usize = (BLOCK_BITS / 8) as usize;
/// A container with more values is a bitset, of `BITSET_BYTES`.
pub(super) const ARRAY_VALUES_MAX: usize = 4096;
pub(super) const BITSET_BYTES: usize = 8192;
/// A vector takes 4 bytes for each bit and a container 2, so the vector is smaller up to this many bits per container.
const SPARSE_BITS_PER_CONTAINER: usize = 24;

#[derive(Clone)]
pub(crate) enum Block {
    /// The values in ascending order.
    Sparse(Vec<u32>),
    Roaring(Shared<Containers>),
}

/// A Roaring bitmap, and the memory that the allocator has counted for it.
pub(crate) struct Containers {
    bits: RoaringBitmap,
    bytes: usize,
}

/// An iterator over either form of a block.
enum Either<S, R> {
    Sparse(S),
    Roaring(R),
}

impl Block {
    /// The block of this index, from its part of a string. None if no bit is set.
    pub(crate) fn from_bytes(index: u64, bytes: &[u8]) -> Option<Block> {
        Block::from_roaring(Block::roaring_of_bytes(index, bytes))
    }

    /// Like `from_bytes`, without choosing the smallest form.
    pub(crate) fn roaring_of_bytes(index: u64, bytes: &[u8]) -> RoaringBitmap {
        let reversed: Vec<u8> = bytes.iter().map(|byte| byte.reverse_bits()).collect();
        RoaringBitmap::from_lsb0_bytes((index * BLOCK_BITS) as u32, &reversed)
    }

    /// The block of these ascending values, in its smallest form. None if there are none.
    pub(crate) fn from_values(mut values: Vec<u32>) -> Option<Block> {
        if values.is_empty() {
            return None;
        }
        if !is_sparse(values.len() as u64, containers_of(&values)) {
            return Some(Block::packed(roaring_of(&values)));
        }
        values.shrink_to_fit();
        Some(Block::Sparse(values))
    }

    /// Like `from_values`.
    pub(crate) fn from_roaring(bits: RoaringBitmap) -> Option<Block> {
        let statistics = bits.statistics();
        if !is_sparse(statistics.cardinality, u64::from(statistics.n_containers)) {
            return Some(Block::packed(bits));
        }
        let mut values = Vec::with_capacity(statistics.cardinality as usize);
        values.extend(&bits);
        Block::from_values(values)
    }

    /// Like `from_roaring`, without its copy. `build` must return a bitmap without spare capacity, and must neither
    /// keep nor free other memory.
    pub(super) fn build(build: impl FnOnce() -> Option<RoaringBitmap>) -> Option<Block> {
        let (bits, bytes) = alloc::measure(|| {
            let mut bits = build()?;
            bits.optimize();
            Some(bits)
        });
        let bits = bits?;
        let statistics = bits.statistics();
        if is_sparse(statistics.cardinality, u64::from(statistics.n_containers)) {
            return Block::from_roaring(bits);
        }
        Some(Block::Roaring(Shared::new(Containers { bits, bytes: bytes.max(0) as usize })))
    }

    fn packed(mut bits: RoaringBitmap) -> Block {
        bits.optimize();
        Block::Roaring(Shared::new(Containers::copy_of(&bits)))
    }

    pub(crate) fn to_roaring(&self) -> Cow<'_, RoaringBitmap> {
        match self {
            Block::Sparse(values) => Cow::Owned(roaring_of(values)),
            Block::Roaring(containers) => Cow::Borrowed(&containers.bits),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        match self {
            Block::Sparse(values) => values.is_empty(),
            Block::Roaring(containers) => containers.bits.is_empty(),
        }
    }

    /// The greatest value.
    pub(super) fn last(&self) -> Option<u32> {
        match self {
            Block::Sparse(values) => values.last().copied(),
            Block::Roaring(containers) => containers.bits.max(),
        }
    }

    pub(super) fn contains(&self, value: u32) -> bool {
        match self {
            Block::Sparse(values) => values.binary_search(&value).is_ok(),
            Block::Roaring(containers) => containers.bits.contains(value),
        }
    }

    pub(super) fn count(&self, range: RangeInclusive<u32>) -> u64 {
        match self {
            Block::Sparse(values) => within(values, range).len() as u64,
            Block::Roaring(containers) => containers.bits.range_cardinality(range),
        }
    }

    pub(super) fn container_count(&self) -> u64 {
        match self {
            Block::Sparse(values) => containers_of(values),
            Block::Roaring(containers) => u64::from(containers.bits.statistics().n_containers),
        }
    }

    pub(super) fn ones(&self, range: RangeInclusive<u32>) -> impl Iterator<Item = u32> {
        match self {
            Block::Sparse(values) => Either::Sparse(within(values, range).iter().copied()),
            Block::Roaring(containers) => Either::Roaring(containers.bits.range(range)),
        }
    }

    /// Ranges of set bits, which may be adjacent.
    pub(super) fn runs(&self, range: RangeInclusive<u32>) -> impl Iterator<Item = RangeInclusive<u32>> {
        match self {
            Block::Sparse(values) => Either::Sparse(within(values, range).iter().map(|&value| value..=value)),
            Block::Roaring(containers) => {
                let mut bits = containers.bits.range(range);
                Either::Roaring(std::iter::from_fn(move || bits.next_range()))
            }
        }
    }

    /// Returns whether the value is new.
    pub(super) fn insert(&mut self, value: u32) -> bool {
        let values = match self {
            Block::Sparse(values) => values,
            Block::Roaring(containers) => return containers.make_mut().insert(value),
        };
        let Err(position) = values.binary_search(&value) else { return false };
        let is_full = values.len() == values.capacity();
        if is_full {
            values.reserve_exact(good_size(size_of::<u32>() * (values.len() + 1)) / size_of::<u32>() - values.len());
        }
        values.insert(position, value);
        if is_full && !is_sparse(values.len() as u64, containers_of(values)) {
            *self = Block::packed(roaring_of(values));
        }
        true
    }

    /// Returns whether the block had the value.
    pub(super) fn remove(&mut self, value: u32) -> bool {
        match self {
            Block::Sparse(values) => {
                let Ok(position) = values.binary_search(&value) else { return false };
                values.remove(position);
                if values.len() <= values.capacity() / 2 {
                    values.shrink_to_fit();
                }
                true
            }
            Block::Roaring(containers) => containers.make_mut().change(|bits| bits.remove(value)),
        }
    }

    /// The memory outside of the enum. It does not change when the block is cloned.
    pub(super) fn memory_bytes(&self) -> usize {
        match self {
            Block::Sparse(values) => good_size(size_of::<u32>() * values.len()),
            Block::Roaring(containers) => good_size(size_of::<u64>() + size_of::<Containers>()) + containers.bytes,
        }
    }

    pub(super) fn defragment(&mut self, mover: &mut Mover) {
        match self {
            Block::Sparse(values) => mover.relocate_vec(values),
            Block::Roaring(containers) => {
                if let Some(containers) = containers.relocate(mover) {
                    containers.defragment(mover);
                }
            }
        }
    }
}

impl Containers {
    /// A copy without spare capacity.
    fn copy_of(bits: &RoaringBitmap) -> Containers {
        let (bits, bytes) = alloc::measure(|| bits.clone());
        Containers { bits, bytes: bytes.max(0) as usize }
    }

    fn change<R>(&mut self, edit: impl FnOnce(&mut RoaringBitmap) -> R) -> R {
        let (result, growth) = alloc::measure(|| edit(&mut self.bits));
        self.bytes = self.bytes.saturating_add_signed(growth as isize);
        result
    }

    fn insert(&mut self, value: u32) -> bool {
        /// Less growth is not worth an effort.
        const TRIMMED_BYTES_MIN: usize = 64;
        let bytes_before = self.bytes;
        let is_new = self.change(|bits| bits.insert(value));
        if self.bytes >= bytes_before + TRIMMED_BYTES_MIN {
            self.change(|bits| trim_container(bits, value));
        }
        // Only a container of runs grows by this much. It is larger than a bitset now.
        if self.bytes > bytes_before + BITSET_BYTES {
            self.change(RoaringBitmap::optimize);
        }
        is_new
    }

    /// The crate does not expose its allocations, so they are copied whether or not their pages are sparsely used.
    fn defragment(&mut self, mover: &mut Mover) {
        let statistics = self.bits.statistics();
        // A bitset occupies whole pages.
        if statistics.n_bitset_containers == statistics.n_containers {
            return;
        }
        // The cache would return memory that was just freed, in the pages that are being emptied.
        flush_thread_cache();
        *self = self.clone();
        mover.moved += u64::from(statistics.n_containers);
        mover.moved_bytes += self.bytes as u64;
    }
}

impl Clone for Containers {
    fn clone(&self) -> Containers {
        Containers::copy_of(&self.bits)
    }
}

impl<T, S: Iterator<Item = T>, R: Iterator<Item = T>> Iterator for Either<S, R> {
    type Item = T;

    #[inline]
    fn next(&mut self) -> Option<T> {
        match self {
            Either::Sparse(items) => items.next(),
            Either::Roaring(items) => items.next(),
        }
    }
}

/// Reduces the spare capacity of the array container of `value`, which has just doubled, to an eighth. The crate has no
/// call for that, but a union allocates the sum of both lengths, also if one side is a subset of the other.
fn trim_container(bits: &mut RoaringBitmap, value: u32) {
    const SPARE_MIN: usize = 8;
    let container = value & !0xffff..=value | 0xffff;
    let count = bits.range_cardinality(container.clone()) as usize;
    if (2 * SPARE_MIN..ARRAY_VALUES_MAX).contains(&count) {
        let spare = (count / 8).max(SPARE_MIN).min(ARRAY_VALUES_MAX - count);
        let subset: RoaringBitmap = bits.range(container).take(spare).collect();
        *bits |= &subset;
    }
}

pub(super) fn is_sparse(bit_count: u64, container_count: u64) -> bool {
    bit_count <= container_count * SPARSE_BITS_PER_CONTAINER as u64
}

/// The number of containers that these ascending values need.
fn containers_of(values: &[u32]) -> u64 {
    let changes = values.array_windows().filter(|[left, right]| left >> 16 != right >> 16).count();
    (changes + usize::from(!values.is_empty())) as u64
}

fn roaring_of(values: &[u32]) -> RoaringBitmap {
    RoaringBitmap::from_sorted_iter(values.iter().copied()).expect("the values ascend")
}

fn within(values: &[u32], range: RangeInclusive<u32>) -> &[u32] {
    let is_whole = [values.first(), values.last()].into_iter().flatten().all(|value| range.contains(value));
    if is_whole {
        return values;
    }
    let start = values.partition_point(|value| value < range.start());
    let end = values.partition_point(|value| value <= range.end());
    &values[start..end]
}
