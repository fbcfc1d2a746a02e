//! The types of values: their encodings and when they change. Deliberately absent: keys, commands, replies, clocks. Called by
//! `keyspace` and `commands`.

pub mod array;
pub mod bit_operation;
pub mod bitmap;
mod compression;
pub mod digest;
mod filter;
mod geo;
mod geo_circle;
mod geo_polygon;
pub mod hash;
mod hash_template;
pub mod hyperloglog;
pub mod json;
mod label_index;
pub mod list;
mod list_compression;
mod lookup;
pub mod module;
mod name_index;
pub mod native_bitmap;
pub mod path_hash;
pub mod set;
mod set_expiry;
pub mod sketch;
pub mod stream;
pub mod string;
mod string_edit;
pub mod subkey;
mod suggestions;
mod timeseries;
pub mod vectors;
pub mod zset;

pub use compression::{Codec, Thresholds, prefix_hash};
pub use filter::Filter;
pub use geo::{LATITUDE_MAX, LONGITUDE_MAX, Point, Shape};
pub use geo_circle::Circle;
pub use geo_polygon::Polygon;
pub use hash_template::{
    TemplateRange, adopt_sticky_template, entry_with_template, has_sorted_template, has_sticky_template,
    import_template, is_table_template, restore_template,
};
pub use label_index::{LabelCursor, LabelIndex, LabelScan};
pub use list_compression::compress_list;
pub use lookup::{Expiries, Lookup};
pub use set_expiry::Member;
pub use string_edit::change_ranges;
pub use suggestions::Suggestions;
pub use timeseries::{is_newer_series, read_series};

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
