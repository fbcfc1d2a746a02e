//! The probabilistic types of RedisBloom: Bloom and cuckoo filters, count-min sketches, top-k lists and t-digests, with
//! its hashes and serialized formats. Deliberately absent: argument parsing, settings and the choice of a memory limit.
//! Called by `commands::sketch` and, through `ModuleValue`, by persistence.
//!
//! Every value is a pure function of its serialized form and the writes that follow, so replicas stay identical.

pub mod bloom;
mod count_min;
pub mod cuckoo;
mod tdigest;
mod topk;

pub use count_min::{CELL_SIZE, CountMin, has_sized_cells};
pub use tdigest::{Distribution, TDigest};
pub use topk::{DEPTH_MAX, INCREMENT_MAX, K_MAX, TopK, TopKParameters};

use crate::storage::mover::NodePlace;
use crate::storage::paged::OutOfMemory;
use crate::storage::{
    EXTENT_BYTES, EntryMut, EntryRef, Fidelity, FieldReader, FieldWriter, ModuleValue, Mover, NewValue, PagedBytes,
    Shared, Type, address_space,
};

use super::module::{self, ModuleType};

/// The maximum size of a SCANDUMP chunk.
pub(crate) const SCANDUMP_BYTES_MAX: usize = EXTENT_BYTES;

/// A value of one of the five probabilistic types. It is stored as `Shared<Self>`: a snapshot takes a reference, and
/// the next write clones the value, whose large arrays stay shared.
pub trait Sketch: Clone + Send + Sync + 'static {
    /// The type of one of the five sketches. Any other type implements `ModuleValue` itself.
    const TYPE: Type;
    /// The current encoding version. Older ones are loaded too.
    const VERSION: u64;

    fn load(fields: &mut dyn FieldReader, version: u64) -> Result<Self, &'static str>;

    /// Serializes the exact state.
    fn save(self, out: &mut dyn FieldWriter);

    /// Serializes the value as RedisBloom would.
    fn save_settled(self, out: &mut dyn FieldWriter) {
        self.save(out);
    }

    /// Writes the fields that DEBUG DIGEST covers.
    fn describe(&self, out: &mut dyn FieldWriter) {
        self.clone().save(out);
    }

    /// Bytes of the allocations that the value points to.
    fn heap_bytes(&self) -> usize;

    fn defragment(&mut self, mover: &mut Mover);
}

/// A filter that SCANDUMP and LOADCHUNK transfer as a header, followed by the bytes of its layers.
pub trait Layered {
    /// The header, which is the first SCANDUMP chunk.
    fn header(&self) -> Vec<u8>;

    /// The layers, oldest first.
    fn layers(&self) -> impl Iterator<Item = &PagedBytes>;

    /// The layers, to be overwritten.
    fn layers_mut(&mut self) -> impl Iterator<Item = &mut PagedBytes>;

    /// The chunk that starts at `offset` in the concatenated layers. None at or beyond their end.
    fn chunk(&self, offset: u64) -> Option<Vec<u8>> {
        let (layer, offset) = locate(self.layers(), offset)?;
        let mut chunk = vec![0; SCANDUMP_BYTES_MAX.min(layer.len() - offset)];
        layer.read(offset, &mut chunk);
        Some(chunk)
    }

    /// Overwrites the bytes at `offset` in the concatenated layers.
    ///
    /// # Errors
    /// If the chunk does not lie within one layer.
    fn load_chunk(&mut self, offset: u64, chunk: &[u8]) -> Result<(), BadChunk> {
        let (layer, offset) = locate(self.layers_mut(), offset).ok_or(BadChunk::NoLayer)?;
        if chunk.len() > layer.len() - offset {
            return Err(BadChunk::TooLong);
        }
        layer.write(offset, chunk);
        Ok(())
    }
}

/// Why a chunk cannot be loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BadChunk {
    /// The chunk starts beyond the last layer.
    NoLayer,
    /// The chunk ends beyond its layer.
    TooLong,
}

/// Why a value cannot be created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CreateError {
    /// The parameters are out of range or inconsistent.
    Invalid,
    /// The value exceeds the budget, or an allocation failed.
    OutOfMemory,
}

impl From<OutOfMemory> for CreateError {
    fn from(_: OutOfMemory) -> CreateError {
        CreateError::OutOfMemory
    }
}

/// The bytes that an operation may still allocate.
#[derive(Clone, Copy, Debug)]
pub struct Budget(pub usize);

impl Budget {
    /// Deducts `bytes`, if they also fit into the address space.
    fn spend(&mut self, bytes: u64) -> Result<usize, OutOfMemory> {
        let bytes = usize::try_from(bytes).map_err(|_| OutOfMemory)?;
        self.0 = self.0.checked_sub(bytes).ok_or(OutOfMemory)?;
        if address_space::fits(bytes) { Ok(bytes) } else { Err(OutOfMemory) }
    }

    fn zeroed(&mut self, bytes: u64) -> Result<PagedBytes, OutOfMemory> {
        PagedBytes::zeroed(self.spend(bytes)?)
    }
}

/// The registry entry of a type.
pub(super) fn module_type<T: Sketch>() -> ModuleType {
    ModuleType {
        rdb_id: module::rdb_id(T::TYPE.name(), T::VERSION),
        version_max: T::VERSION,
        load: |fields, version, _| Ok(Box::new(Shared::new(T::load(fields, version)?))),
    }
}

/// The entry's value, if it is of type `T`.
#[inline]
pub fn read<T: Sketch>(entry: EntryRef<'_>) -> Option<&T> {
    module::read::<Shared<T>>(entry).map(|shared| &**shared)
}

/// The entry's value, to be changed, if it is of type `T`.
#[inline]
pub fn write<'e, T: Sketch>(entry: &'e mut EntryMut<'_>) -> Option<&'e mut T> {
    module::write::<Shared<T>>(entry).map(Shared::make_mut)
}

/// The value of a key that is about to be added.
pub fn new_value<T: Sketch>(value: T) -> NewValue<'static> {
    module::new_value(Box::new(Shared::new(value)))
}

impl<T: Sketch> ModuleValue for Shared<T> {
    fn clone_shared(&self) -> Box<dyn ModuleValue> {
        Box::new(Shared::clone(self))
    }

    fn memory_bytes(&self) -> usize {
        2 * size_of::<usize>() + size_of::<T>() + self.heap_bytes()
    }

    /// Count one unit per KiB, because unmapping a KiB takes about as long as freeing a small allocation.
    fn free_effort(&self) -> usize {
        self.heap_bytes() / 1024
    }

    fn defragment(&mut self, _: NodePlace, mover: &mut Mover) -> Option<NodePlace> {
        self.relocate(mover)?.defragment(mover);
        None
    }

    fn box_mover(&self) -> Option<fn(&mut Mover, &mut Box<dyn ModuleValue>)> {
        Some(Mover::relocate_module::<Self>)
    }

    fn digest(&self, visit: &mut dyn FnMut(&[&[u8]])) {
        self.describe(&mut DigestWriter { visit, position: 0 });
    }

    fn save(&self, out: &mut dyn FieldWriter) {
        T::clone(self).save_settled(out);
    }

    fn save_snapshot(self: Box<Self>, out: &mut dyn FieldWriter, fidelity: Fidelity) {
        let value = T::clone(&self);
        drop(self);
        match fidelity {
            Fidelity::Exact => value.save(out),
            Fidelity::Settled => value.save_settled(out),
        }
    }
}

/// Feeds a value's fields into DEBUG DIGEST. Each field is paired with its position, because the digest ignores the
/// order of elements.
struct DigestWriter<'a> {
    visit: &'a mut dyn FnMut(&[&[u8]]),
    position: u64,
}

impl FieldWriter for DigestWriter<'_> {
    fn number(&mut self, value: u64) {
        self.string(&value.to_le_bytes());
    }

    fn double(&mut self, value: f64) {
        self.number(value.to_bits());
    }

    fn string(&mut self, bytes: &[u8]) {
        self.position += 1;
        (self.visit)(&[&self.position.to_le_bytes(), bytes]);
    }

    fn incompressible(&mut self, bytes: &[u8]) {
        self.string(bytes);
    }

    fn paged(&mut self, bytes: PagedBytes) {
        bytes.consume(|chunk| self.string(chunk));
    }

    fn end_element(&mut self) {}
}

/// The layer that holds this offset of the concatenated layers, and the offset within that layer.
fn locate<L: std::ops::Deref<Target = PagedBytes>>(
    layers: impl Iterator<Item = L>,
    mut offset: u64,
) -> Option<(L, usize)> {
    for layer in layers {
        match offset.checked_sub(layer.len() as u64) {
            Some(rest) => offset = rest,
            None => return Some((layer, offset as usize)),
        }
    }
    None
}

/// The little-endian fields of a SCANDUMP header.
struct HeaderReader<'a>(&'a [u8]);

impl HeaderReader<'_> {
    /// The next unsigned field of `N` bytes.
    fn next<const N: usize>(&mut self) -> Result<u64, CreateError> {
        let (field, rest) = self.0.split_first_chunk::<N>().ok_or(CreateError::Invalid)?;
        self.0 = rest;
        Ok(field.iter().rev().fold(0, |value, byte| value << 8 | u64::from(*byte)))
    }
}

/// Appends to a boxed slice, which unlike a `Vec` has no spare capacity.
fn push<T>(slice: &mut Box<[T]>, item: T) {
    let mut items = std::mem::take(slice).into_vec();
    items.reserve_exact(1);
    items.push(item);
    *slice = items.into_boxed_slice();
}

/// The maximum number of layers of a filter that are defragmented, which bounds the time of one step.
const DEFRAGMENTED_LAYERS_MAX: usize = 32;
