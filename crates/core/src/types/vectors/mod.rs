//! Vector sets as a module type: limits, access and serialization. Deliberately absent: the graph (`storage::vectors`).
//! Called by `commands` and, through `ModuleValue`, by persistence.

mod rdb;

use crate::storage::mover::NodePlace;
use crate::storage::vectors::VectorSet;
use crate::storage::{EntryMut, EntryRef, FieldWriter, ModuleValue, Mover, NewValue};

use super::module::{self, ModuleType};

pub(super) const MODULE_TYPE: ModuleType = ModuleType {
    rdb_id: 0xbde7_2da2_bb1e_b400,
    version_max: 0,
    load: |fields, _, salt| Ok(Box::new(rdb::read(fields, salt)?)),
};

/// The maximum dimension of a vector.
pub const DIM_MAX: usize = 65_536;
/// The minimum of M, the number of links per element on the upper levels.
pub const M_MIN: usize = 4;
/// The maximum of M.
pub const M_MAX: usize = 4096;
/// The largest `EF`.
pub const EF_MAX: usize = 1_000_000;

/// The vector set that an entry holds; None if it holds another type.
pub fn read(entry: EntryRef<'_>) -> Option<&VectorSet> {
    module::read(entry)
}

/// Mutable access to the vector set that an entry holds.
pub fn write<'e>(entry: &'e mut EntryMut<'_>) -> Option<&'e mut VectorSet> {
    module::write(entry)
}

/// Wraps a vector set as the value of a new key.
pub fn new_value(set: VectorSet) -> NewValue<'static> {
    module::new_value(Box::new(set))
}

impl ModuleValue for VectorSet {
    fn clone_shared(&self) -> Box<dyn ModuleValue> {
        Box::new(self.clone())
    }

    fn memory_bytes(&self) -> usize {
        VectorSet::memory_bytes(self)
    }

    fn free_effort(&self) -> usize {
        VectorSet::free_effort(self)
    }

    fn defragment(&mut self, cursor: NodePlace, mover: &mut Mover) -> Option<NodePlace> {
        self.move_nodes(cursor, mover)
    }

    fn box_mover(&self) -> Option<fn(&mut Mover, &mut Box<dyn ModuleValue>)> {
        Some(Mover::relocate_module::<Self>)
    }

    /// Omits the graph's links, which differ between servers. The result differs from Redis's digest.
    fn digest(&self, visit: &mut dyn FnMut(&[&[u8]])) {
        for id in 0..self.len() as u32 {
            let stored = self.stored(id);
            let (vector, _) = stored.raw(self.shape().quantization);
            match self.attributes(id) {
                Some(attributes) => visit(&[self.name(id), &vector, attributes]),
                None => visit(&[self.name(id), &vector]),
            }
        }
    }

    fn save(&self, out: &mut dyn FieldWriter) {
        rdb::write(out, self);
    }
}
