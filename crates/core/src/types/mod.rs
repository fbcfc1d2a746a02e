//! The types of values: their encodings and when they change. Deliberately absent: keys, commands, replies, clocks. Called by
//! `keyspace` and `commands`.

pub mod array;
pub mod bit_operation;
pub mod bitmap;
pub mod compression;
pub mod digest;
pub mod filter;
pub mod geo;
pub mod geo_circle;
pub mod geo_polygon;
pub mod hash;
pub mod hash_template;
pub mod hyperloglog;
pub mod json;
pub mod list;
pub mod list_compression;
pub mod lookup;
pub mod module;
mod name_index;
pub mod set;
pub mod set_expiry;
pub mod sketch;
pub mod stream;
pub mod string;
pub mod string_edit;
pub mod subkey;
pub mod suggestions;
pub mod timeseries;
pub mod vectors;
pub mod zset;

/// The size limits of a packed collection.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The maximum number of elements.
    pub entries: usize,
    /// The maximum length of an element, in bytes.
    pub bytes: usize,
}

impl Limits {
    /// Creates the limits from an encoding's `max-listpack-entries` and `max-listpack-value` directives. An element
    /// longer than a megabyte is never packed.
    pub fn new(entries: u64, bytes: u64) -> Limits {
        Limits { entries: usize::try_from(entries).unwrap_or(usize::MAX), bytes: bytes.min(1 << 20) as usize }
    }
}

/// The maximum size of a packed collection, regardless of the configured limits.
const PACKED_BYTES_MAX: usize = 1 << 30;
