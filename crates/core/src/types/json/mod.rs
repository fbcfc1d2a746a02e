//! JSON documents, compatible with RedisJSON: the stored form, text, paths and the RDB formats. Deliberately absent:
//! argument parsing and replies. Called by `commands::json` and, through `ModuleValue`, by persistence.
//!
//! A small value is one allocation in the `packed` encoding. A large array or object is a copy-on-write `tree` of packed
//! runs, so a clone takes constant time and a later change copies a few KiB per level of nesting. Readers see neither
//! form, only `Value`:
//!
//! ```
//! use russet::types::json::{Budget, Document, Path};
//!
//! let document = Document::parse(br#"{"tags":["a","b"]}"#).unwrap();
//! let path = Path::parse(b"$.tags[*]").unwrap();
//! let tags = path.select(document.value(), &mut Budget::for_input(document.size())).unwrap();
//! assert_eq!(tags[1].as_string(), Some(&b"b"[..]));
//! ```

mod builder;
mod cbor;
mod decoding;
mod defrag;
mod document;
mod format;
mod limits;
mod number;
mod packed;
mod parse;
mod path;
mod precision;
mod rdb;
mod tree;
mod update;
mod value;

pub use document::Document;
pub use format::{Formatter, Style};
pub use limits::{Budget, Error};
pub use number::{Number, Operator};
pub use path::{Item, Location, Path};
pub use precision::Precision;
pub use update::{Condition, Growth, Write};
pub use value::{Container, Items, Kind, Value};

use crate::storage::mover::NodePlace;
use crate::storage::{EntryRef, FieldWriter, ModuleValue, Mover, Type};

use super::module::{self, ModuleType};

/// The entry's document, if it is a JSON key.
#[inline]
pub fn read(entry: EntryRef<'_>) -> Option<&Document> {
    module::read(entry)
}

/// The registry entry of the type.
pub(super) fn module_type() -> ModuleType {
    ModuleType {
        rdb_id: module::rdb_id(Type::Json.name(), rdb::TEXT_VERSION),
        version_max: rdb::CBOR_VERSION,
        load: |fields, version, _| Ok(Box::new(rdb::load(fields, version)?)),
    }
}

impl ModuleValue for Document {
    fn clone_shared(&self) -> Box<dyn ModuleValue> {
        Box::new(self.clone())
    }

    fn memory_bytes(&self) -> usize {
        size_of::<Document>() + self.size()
    }

    fn free_effort(&self) -> usize {
        self.size() / (packed::BYTES_MAX / 2)
    }

    fn defragment(&mut self, cursor: NodePlace, mover: &mut Mover) -> Option<NodePlace> {
        defrag::step(self, cursor, mover)
    }

    fn box_mover(&self) -> Option<fn(&mut Mover, &mut Box<dyn ModuleValue>)> {
        Some(Mover::relocate_module::<Self>)
    }

    fn digest(&self, visit: &mut dyn FnMut(&[&[u8]])) {
        visit(&[&self.value().to_text()]);
    }

    fn save(&self, out: &mut dyn FieldWriter) {
        if self.size() > format::CHUNK_BYTES {
            out.chunked(&|visit| self.value().text_chunks(visit));
        } else {
            out.string(&self.value().to_text());
        }
        out.end_element();
    }
}
