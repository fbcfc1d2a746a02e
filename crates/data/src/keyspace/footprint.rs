//! A key's memory, estimated in constant time. `Object::memory_bytes` is more exact, but visits hundreds of nodes.

use super::Db;
use crate::storage::alloc::good_size;
use crate::storage::{EntryRef, Object, Value};

const FIELD_SAMPLES: usize = 4;
/// Typical sizes of an element's overhead and of a node.
const ELEMENT_BYTES: usize = 24;
const LIST_NODE_BYTES: usize = 4096;

/// The bytes that evicting this key would free. A compressed string counts with its stored size.
#[inline]
pub(super) fn estimate(entry: EntryRef<'_>) -> usize {
    Db::entry_overhead(entry) + if let Value::Object(object) = entry.value() { of_object(object) } else { 0 }
}

/// The bytes that the allocator counts for a vector's buffer.
pub(super) fn of_vec<T>(vec: &Vec<T>) -> usize {
    if vec.capacity() == 0 { 0 } else { good_size(vec.capacity() * size_of::<T>()) }
}

fn of_object(object: &Object) -> usize {
    match object {
        Object::Dict(dict) => {
            let sampled = dict.iter().take(FIELD_SAMPLES).map(|field| field.field.len() + field.value.len() + 8);
            sampled.sum::<usize>() / dict.len().clamp(1, FIELD_SAMPLES) * dict.len()
        }
        Object::List(list) if list.node_count() > 4 => list.node_count() * LIST_NODE_BYTES,
        Object::Zset(zset) => {
            zset.len() as usize * zset.tree().first().map_or(0, |(_, member)| member.len() + ELEMENT_BYTES)
        }
        Object::Stream(stream) => {
            stream.node_count() * stream.nodes().next().map_or(0, |(_, node)| node.memory_bytes())
        }
        Object::Array(array) => array.count() as usize * ELEMENT_BYTES,
        Object::Blob(_) | Object::List(_) | Object::Module(_) => object.memory_bytes(),
    }
}
