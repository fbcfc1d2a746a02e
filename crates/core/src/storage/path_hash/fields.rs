//! `PathFields`: the hash of one path. A small one is packed in the order of insertion, and a large one is a `Dict`.

use crate::storage::listpack::Element;
use crate::storage::mover::NodePlace;
use crate::storage::packed::{self, Item};
use crate::storage::{Dict, Mover};

use super::FieldSettings;
use super::bytes::CheapBytes;

/// A name and its value.
const STRIDE: usize = 2;
/// The size from which fields are no longer packed, regardless of the settings.
const PACKED_BYTES_MAX: usize = 1 << 20;
/// The typical memory of a field in a `Dict`, besides its name and value.
const FIELD_OVERHEAD_BYTES: usize = 8;

#[derive(Clone)]
pub struct PathFields(Form);

#[derive(Clone)]
enum Form {
    Packed(CheapBytes),
    Table(Box<Table>),
}

#[derive(Clone)]
struct Table {
    dict: Dict,
    /// The estimated memory of the fields. `Dict::memory_bytes` is too slow to be called for each write.
    bytes: usize,
    /// Where the current pass of defragmentation continues.
    defrag_cursor: NodePlace,
}

impl PathFields {
    pub(crate) fn new() -> PathFields {
        PathFields(Form::Packed(packed::EMPTY.to_vec().into()))
    }

    /// The number of fields.
    pub fn len(&self) -> usize {
        match &self.0 {
            Form::Packed(bytes) => packed::count(bytes) / STRIDE,
            Form::Table(table) => table.dict.len(),
        }
    }

    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The value of a field.
    pub fn get(&self, name: &[u8]) -> Option<Element<'_>> {
        match &self.0 {
            Form::Packed(bytes) => {
                let name_at = packed::find(bytes, STRIDE, name)?;
                packed::get(bytes, packed::next(bytes, name_at)).element()
            }
            Form::Table(table) => table.dict.get(name).map(|field| Element::Str(field.value)),
        }
    }

    /// Passes each name and value to `visit`.
    pub fn for_each(&self, mut visit: impl FnMut(&[u8], &[u8])) {
        match &self.0 {
            Form::Packed(bytes) => for_each_packed(bytes, visit),
            Form::Table(table) => {
                for field in table.dict.iter() {
                    visit(field.field, field.value);
                }
            }
        }
    }

    /// Visits about `count` fields from `cursor` on, or all if they are packed. Returns the next cursor; 0 at the end.
    pub fn scan(&self, cursor: u64, count: usize, mut visit: impl FnMut(&[u8], &[u8])) -> u64 {
        match &self.0 {
            Form::Packed(bytes) => {
                for_each_packed(bytes, visit);
                0
            }
            Form::Table(table) => table.dict.scan(cursor, count, |field| visit(field.field, field.value)),
        }
    }

    /// Sets fields from alternating names and values. Returns the number of new fields.
    pub(crate) fn set(&mut self, pairs: &[&[u8]], settings: FieldSettings) -> usize {
        let count_before = self.len();
        let mut pairs = pairs.as_chunks().0;
        if let Form::Packed(stored) = &mut self.0 {
            let mut bytes = stored.take();
            while let [[name, value], rest @ ..] = pairs
                && set_packed(&mut bytes, name, value, settings)
            {
                pairs = rest;
            }
            if pairs.is_empty() {
                *stored = bytes.into();
            } else {
                let mut table = Table { dict: Dict::new(settings.seed), bytes: 0, defrag_cursor: NodePlace::default() };
                for_each_packed(&bytes, |name, value| table.set(name, value));
                self.0 = Form::Table(Box::new(table));
            }
        }
        if let Form::Table(table) = &mut self.0 {
            for [name, value] in pairs {
                table.set(name, value);
            }
        }
        self.len() - count_before
    }

    /// Returns the number of removed fields.
    pub(super) fn remove(&mut self, names: &[&[u8]]) -> usize {
        let count_before = self.len();
        match &mut self.0 {
            Form::Packed(stored) => {
                let mut bytes = stored.take();
                for name in names {
                    if let Some(name_at) = packed::find(&bytes, STRIDE, name) {
                        packed::remove(&mut bytes, name_at, STRIDE);
                    }
                }
                *stored = bytes.into();
            }
            Form::Table(table) => {
                for name in names {
                    table.bytes -= table.bytes_of(name);
                    table.dict.remove(name);
                }
            }
        }
        count_before - self.len()
    }

    /// The memory outside of the struct. It does not change when the fields are cloned.
    pub(super) fn memory_bytes(&self) -> usize {
        match &self.0 {
            Form::Packed(bytes) => bytes.memory_bytes(),
            Form::Table(table) => size_of::<Table>() + table.bytes,
        }
    }

    /// Defragments some of the fields. Returns whether more are left for the next call.
    pub(super) fn defragment(&mut self, mover: &mut Mover) -> bool {
        match &mut self.0 {
            Form::Packed(bytes) => {
                bytes.defragment(mover);
                false
            }
            Form::Table(table) => {
                if table.defrag_cursor == NodePlace::default() {
                    mover.relocate_box(table);
                }
                let next = table.dict.move_nodes(table.defrag_cursor, mover);
                table.defrag_cursor = next.unwrap_or_default();
                next.is_some()
            }
        }
    }
}

impl Table {
    fn set(&mut self, name: &[u8], value: &[u8]) {
        self.bytes -= self.bytes_of(name);
        self.bytes += name.len() + value.len() + FIELD_OVERHEAD_BYTES;
        self.dict.insert(name, value, None);
    }

    /// The share of a field in `bytes`; zero if it is missing.
    fn bytes_of(&self, name: &[u8]) -> usize {
        self.dict.get(name).map_or(0, |field| name.len() + field.value.len() + FIELD_OVERHEAD_BYTES)
    }
}

/// Sets a packed field. Returns false, and changes nothing, if that would exceed a limit.
fn set_packed(bytes: &mut Vec<u8>, name: &[u8], value: &[u8], settings: FieldSettings) -> bool {
    if name.len().max(value.len()) > settings.packed_bytes_max || bytes.len() > PACKED_BYTES_MAX {
        return false;
    }
    if let Some(name_at) = packed::find(bytes, STRIDE, name) {
        let value_at = packed::next(bytes, name_at);
        packed::replace(bytes, value_at, Item::from_text(value));
        return true;
    }
    let has_room = packed::count(bytes) / STRIDE < settings.packed_count_max;
    if has_room {
        packed::push_back(bytes, &[Item::from_text(name), Item::from_text(value)]);
    }
    has_room
}

fn for_each_packed(bytes: &[u8], mut visit: impl FnMut(&[u8], &[u8])) {
    let mut name_digits = itoa::Buffer::new();
    let mut value_digits = itoa::Buffer::new();
    let mut elements = packed::iter(bytes).filter_map(Item::element);
    while let (Some(name), Some(value)) = (elements.next(), elements.next()) {
        visit(name.as_bytes(&mut name_digits), value.as_bytes(&mut value_digits));
    }
}
