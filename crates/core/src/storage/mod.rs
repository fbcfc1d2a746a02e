//! Data structures, and all unsafe code of the keyspace: the table and its entries, the packed encodings, and the
//! shared nodes of large collections. Deliberately absent: commands, clocks, configuration, IO. Called by
//! `types` and `keyspace`.
#![allow(unsafe_code)]

pub mod address_space;
pub mod adoption;
pub mod alloc;
pub mod arena;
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
pub mod headroom;
pub mod incoming;
pub mod intset;
pub mod large;
pub mod listpack;
pub mod loan;
pub mod malformed;
pub mod module;
pub mod mover;
pub mod object;
pub mod ordered;
pub mod owned;
pub mod packed;
mod page_set;
pub mod paged;
pub mod pass;
pub mod prefetch;
pub mod quicklist;
pub mod region;
pub(crate) mod segment_view;
pub mod shared;
pub(crate) mod simd;
pub mod size_class;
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
