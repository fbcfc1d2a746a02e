//! Data structures, and all unsafe code of the keyspace: the table and its entries, the packed encodings, and the
//! shared nodes of large collections. Deliberately absent: commands, clocks, configuration, IO. Called by
//! `types` and `keyspace`.
#![allow(unsafe_code)]

pub(crate) mod address_space;
mod adoption;
pub mod alloc;
pub(crate) mod arena;
mod array;
pub(crate) mod bitmap;
mod block;
pub(crate) mod compressed;
mod copies;
mod cursor;
pub(crate) mod decimal;
mod dict;
mod directory;
mod encoding;
mod entry;
mod expiry;
pub mod frozen;
pub(crate) mod growth;
mod headroom;
mod incoming;
pub mod intset;
mod large;
pub mod listpack;
pub(crate) mod loan;
mod malformed;
mod module;
pub(crate) mod mover;
mod object;
mod ordered;
mod owned;
pub mod packed;
mod page_set;
pub(crate) mod paged;
mod path_hash;
pub mod prefetch;
pub(crate) mod quicklist;
pub(crate) mod region;
pub(crate) mod segment_view;
pub(crate) mod shared;
pub(crate) mod simd;
mod size_class;
mod size_sample;
pub mod stream;
pub mod table;
pub mod template;
pub mod vectors;
pub mod zset;

pub use address_space::set_address_space_probe;
pub use adoption::with_large_entry;
pub use arena::{
    Advice, advance_decay, advise_data_arena, decay_idle_arenas, flush_thread_cache, keep_unused_pages,
    purge_completely, use_data_arena,
};
pub use array::{Array, INDEX_MAX, Item, Order, SliceLimits, TEXT_BYTES_MAX};
pub use bitmap::{Bitmap, BitmapLoader};
pub use compressed::{Compressed, CompressedRef, Predecessor, Totals};
pub use copies::{EntryCopies, EntryCopy};
pub use dict::{Dict, DictCursor, FieldRef};
pub use entry::{Encoding, EntryMut, EntryRef, KEY_BYTES_MAX, NewValue, Type, Value};
pub use expiry::ExpiryIndex;
pub use headroom::Headroom;
pub use incoming::Incoming;
pub use loan::LentString;
pub use module::{Chunks, Fidelity, FieldReader, FieldWriter, ModuleValue, TOO_LARGE};
pub use mover::Mover;
pub use object::Object;
pub use owned::OwnedEntry;
pub use paged::{EXTENT_BYTES, PagedBytes, is_zero};
pub use path_hash::{FieldSettings, PathFields, PathHash};
pub(crate) use prefetch::prefetch_spare_capacity;
pub use quicklist::{Entry, NodeLimits, NodeRef, Quicklist};
pub use region::ByteRegion;
pub use shared::Shared;
pub use size_class::CLASSES_PER_DOUBLING;
pub use table::Table;
