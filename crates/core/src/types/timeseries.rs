//! Makes the `Series` of `russet-timeseries` a value type.

use russet_timeseries::{Relocator, Series, rdb};

use crate::storage::mover::NodePlace;
use crate::storage::{EntryRef, FieldReader, FieldWriter, ModuleValue, Mover, Type};

use super::module::{self, ModuleType};

/// The number of chunks that one step defragments.
const DEFRAGMENTED_CHUNKS: usize = 8;

pub(super) fn module_type() -> ModuleType {
    ModuleType {
        rdb_id: module::rdb_id(Type::TimeSeries.name(), rdb::VERSION),
        version_max: rdb::VERSION_MAX,
        load: |fields, version, _| Ok(Box::new(rdb::load(&mut Reader(fields, Vec::new()), version)?)),
    }
}

/// The entry's value, if it is a time series.
#[inline]
pub fn read_series(entry: EntryRef<'_>) -> Option<&Series> {
    module::read(entry)
}

/// Is this a time series that needs the encoding version after the usual one?
pub fn is_newer_series(value: &dyn ModuleValue) -> bool {
    (value as &dyn std::any::Any).downcast_ref().is_some_and(|series| rdb::version_of(series) > rdb::VERSION)
}

impl ModuleValue for Series {
    fn clone_shared(&self) -> Box<dyn ModuleValue> {
        Box::new(self.clone())
    }

    fn memory_bytes(&self) -> usize {
        Series::memory_bytes(self)
    }

    fn free_effort(&self) -> usize {
        2 * self.chunks().len()
    }

    fn defragment(&mut self, cursor: NodePlace, mover: &mut Mover) -> Option<NodePlace> {
        let first = cursor.tree as usize * DEFRAGMENTED_CHUNKS;
        let count = self.chunks().len();
        if first == 0 {
            self.relocate_metadata(&mut SeriesMover(mover));
        }
        for index in first..count.min(first + DEFRAGMENTED_CHUNKS) {
            self.relocate_chunk(index, &mut SeriesMover(mover));
        }
        cursor.after(None, count.div_ceil(DEFRAGMENTED_CHUNKS) as u32)
    }

    fn box_mover(&self) -> Option<fn(&mut Mover, &mut Box<dyn ModuleValue>)> {
        Some(Mover::relocate_module::<Self>)
    }

    fn digest(&self, visit: &mut dyn FnMut(&[&[u8]])) {
        rdb::save(self, &mut Digester { visit, position: 0 });
    }

    fn save(&self, out: &mut dyn FieldWriter) {
        rdb::save(self, &mut Writer(out));
    }
}

struct SeriesMover<'a>(&'a mut Mover);

impl Relocator for SeriesMover<'_> {
    fn bytes(&mut self, bytes: &mut Box<[u8]>) {
        self.0.relocate_slice(bytes);
    }

    fn vec<T>(&mut self, vec: &mut Vec<T>) {
        self.0.relocate_vec(vec);
    }
}

struct Reader<'a>(&'a mut dyn FieldReader, Vec<u8>);

impl rdb::Reader for Reader<'_> {
    fn number(&mut self) -> Result<u64, &'static str> {
        self.0.number()
    }

    fn double(&mut self) -> Result<f64, &'static str> {
        self.0.double()
    }

    fn string(&mut self) -> Result<&[u8], &'static str> {
        self.0.string(&mut self.1)
    }
}

struct Writer<'a>(&'a mut dyn FieldWriter);

impl rdb::Writer for Writer<'_> {
    fn number(&mut self, value: u64) {
        self.0.number(value);
    }

    fn double(&mut self, value: f64) {
        self.0.double(value);
    }

    fn string(&mut self, bytes: &[u8]) {
        self.0.string(bytes);
        self.0.end_element();
    }
}

/// Pairs each field with its position, because DEBUG DIGEST ignores the order of elements.
struct Digester<'a> {
    visit: &'a mut dyn FnMut(&[&[u8]]),
    position: u64,
}

impl rdb::Writer for Digester<'_> {
    fn number(&mut self, value: u64) {
        self.string(&value.to_le_bytes());
    }

    fn double(&mut self, value: f64) {
        self.number(if value.is_nan() { u64::MAX } else { value.to_bits() });
    }

    fn string(&mut self, bytes: &[u8]) {
        self.position += 1;
        (self.visit)(&[&self.position.to_le_bytes(), bytes]);
    }
}
