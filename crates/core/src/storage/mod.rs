//! Data structures, and all unsafe code of the keyspace: the table and its entries, the packed encodings, and the
//! shared nodes of large collections. Deliberately absent: commands, clocks, configuration, IO. Called by
//! `types` and `keyspace`.
#![allow(unsafe_code)]

pub(crate) mod address_space;
pub(crate) mod adoption;
pub mod alloc;
pub(crate) mod arena;
pub mod array;
pub mod block;
pub mod compressed;
pub mod copies;
mod cursor;
pub mod decimal;
pub mod dict;
pub mod directory;
mod encoding;
pub mod entry;
pub mod expiry;
pub mod frozen;
pub(crate) mod growth;
pub(crate) mod headroom;
pub mod incoming;
pub mod intset;
pub mod large;
pub mod listpack;
pub(crate) mod loan;
pub mod malformed;
pub mod module;
pub mod mover;
pub mod object;
pub mod ordered;
pub mod owned;
pub mod packed;
mod page_set;
pub mod paged;
pub(crate) mod pass;
pub(crate) mod prefetch;
pub mod quicklist;
pub mod region;
pub mod segment_view;
pub mod shared;
pub(crate) mod simd;
pub(crate) mod size_class;
mod size_sample;
pub mod stream;
pub mod table;
pub mod template;
pub mod vectors;
pub mod zset;

pub use copies::{EntryCopies, EntryCopy};
pub use entry::{Encoding, EntryMut, EntryRef, NewValue, Type, Value};
pub use incoming::Incoming;
pub use object::Object;
pub use owned::OwnedEntry;
pub(crate) use prefetch::prefetch_spare_capacity;
pub use region::ByteRegion;
pub use shared::Shared;
pub use table::Table;
