//! Values that are too large to be stored inline in their entry: one box per key, which points to shared nodes.

use std::num::NonZeroUsize;

use super::Shared;
use super::array::Array;
use super::dict::Dict;
use super::module::ModuleValue;
use super::mover::{Mover, NodePlace};
use super::quicklist::Quicklist;
use super::stream::Stream;
use super::zset::Zset;

/// A value with an allocation of its own.
#[derive(Clone)]
pub enum Object {
    /// A long string. Shared, so that a reply can hold on to it while the key changes.
    Blob(Shared<Vec<u8>>),
    /// A large list.
    List(Quicklist),
    /// A large set or hash.
    Dict(Dict),
    /// A large sorted set.
    Zset(Box<Zset>),
    /// A stream.
    Stream(Box<Stream>),
    /// An array.
    Array(Box<Array>),
    /// A value of a module type.
    Module(Box<dyn ModuleValue>),
}

impl Object {
    /// Prefetches the fields or members that one command names, so that their cache misses overlap.
    pub fn prefetch_elements(&self, names: &[&[u8]]) {
        /// A smaller collection is likely to be in the CPU's cache.
        const LEN_MIN: usize = 20_000;
        match self {
            Object::Dict(dict) if dict.len() >= LEN_MIN => {
                for names in names.chunks(16) {
                    dict.prefetch(names);
                }
            }
            Object::Zset(zset) if zset.len() >= LEN_MIN as u64 => {
                for names in names.chunks(8) {
                    zset.prefetch(names);
                }
            }
            _ => {}
        }
    }

    /// A clone for serialization, which shares its nodes with this object. The clone of a sorted set supports only
    /// ordered iteration, not lookup by member.
    pub(crate) fn clone_for_snapshot(&self) -> Object {
        match self {
            Object::Zset(zset) => Object::Zset(Box::new(zset.clone_in_order())),
            other => other.clone(),
        }
    }

    /// Defragments at most a few tens of KiB of the value's nodes, and returns the next cursor; none at the end. Nodes
    /// shared with a snapshot or a reply are not moved.
    pub(super) fn move_nodes(&mut self, place: NodePlace, mover: &mut Mover) -> Option<NodePlace> {
        match self {
            Object::Blob(blob) => {
                if let Some(bytes) = blob.relocate(mover) {
                    mover.relocate_vec(bytes);
                }
                None
            }
            Object::List(list) => list.move_nodes(place, mover),
            Object::Dict(dict) => dict.move_nodes(place, mover),
            Object::Zset(zset) => {
                if place == NodePlace::default() {
                    mover.relocate_box(zset);
                }
                zset.move_nodes(place, mover)
            }
            Object::Stream(stream) => {
                if place == NodePlace::default() {
                    mover.relocate_box(stream);
                }
                stream.move_nodes(place, mover)
            }
            Object::Array(array) => {
                if place == NodePlace::default() {
                    mover.relocate_box(array);
                }
                array.move_nodes(place, mover)
            }
            Object::Module(value) => {
                if place == NodePlace::default()
                    && let Some(move_box) = value.box_mover()
                {
                    move_box(mover, value);
                }
                value.defragment(place, mover)
            }
        }
    }

    /// The approximate number of allocations in this value, which decides whether a background thread frees it.
    pub fn free_effort(&self) -> usize {
        match self {
            Object::Blob(_) => 1,
            Object::List(list) => list.node_count(),
            // Each segment or leaf holds a few dozen elements.
            Object::Dict(dict) => dict.len() / 32 + 1,
            Object::Zset(zset) => zset.len() as usize / 24 + 1,
            Object::Stream(stream) => stream.free_effort() + 1,
            Object::Array(array) => array.free_effort() + 1,
            Object::Module(value) => value.free_effort() + 1,
        }
    }

    /// Bytes of all allocations of this value. For a large collection, it is estimated from up to a few hundred nodes.
    pub fn memory_bytes(&self) -> usize {
        let own = size_of::<Object>();
        own + match self {
            Object::Blob(bytes) => super::alloc::good_size(bytes.capacity()) + 32,
            Object::List(list) => list.memory_bytes(64),
            Object::Dict(dict) => dict.memory_bytes(),
            Object::Zset(zset) => zset.memory_bytes(),
            Object::Stream(stream) => stream.memory_bytes(),
            Object::Array(array) => array.memory_bytes(),
            Object::Module(value) => value.memory_bytes(),
        }
    }

    /// Like `memory_bytes`, from at least `samples` nodes of a collection.
    pub fn sampled_bytes(&self, samples: NonZeroUsize) -> usize {
        /// A sample of a hash table is random, but the nodes of a sequence can differ with their position.
        const SEQUENCE_FACTOR: usize = 16;
        let samples = samples.get();
        let sequence_samples = samples.saturating_mul(SEQUENCE_FACTOR);
        let collection_bytes = match self {
            Object::List(list) => list.sampled_bytes(sequence_samples),
            Object::Dict(dict) => dict.sampled_bytes(samples),
            Object::Zset(zset) => zset.sampled_bytes(samples),
            Object::Stream(stream) => stream.sampled_bytes(sequence_samples),
            Object::Array(array) => array.sampled_bytes(sequence_samples),
            Object::Blob(_) | Object::Module(_) => return self.memory_bytes(),
        };
        size_of::<Object>() + collection_bytes
    }
}

impl std::fmt::Debug for Object {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Object::Blob(bytes) => write!(f, "Blob({} bytes)", bytes.len()),
            Object::List(list) => write!(f, "List({} elements)", list.len()),
            Object::Dict(dict) => write!(f, "Dict({} elements)", dict.len()),
            Object::Zset(zset) => write!(f, "Zset({} members)", zset.len()),
            Object::Stream(stream) => write!(f, "Stream({} entries)", stream.len()),
            Object::Array(array) => write!(f, "Array({} elements)", array.count()),
            Object::Module(value) => write!(f, "Module({} bytes)", value.memory_bytes()),
        }
    }
}
