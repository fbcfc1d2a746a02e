//! The RDB format: serialization and parsing of values and files. A value is a type byte and a body; DUMP adds a footer
//! with a two-byte version and an eight-byte CRC-64. <https://rdb.fnordig.de/file_format.html> describes the older
//! types.

mod build;
pub mod check;
mod commands;
mod compressed;
pub mod decode;
pub mod encode;
pub mod functions;
mod indexes;
mod legacy;
mod load;
pub mod module;
mod reader;
mod redis_8_12;
mod save;
mod skip;
pub mod sliced_dump;
mod stream;
mod writer;

pub use build::{BuildLimits, Building, Head};
pub use indexes::read_payload;
pub use load::{Item, LoadError, LoadOptions, LoadReport, REDIS_8_STREAM, REDIS_STREAM, RdbLoader};
pub use reader::Reader;
pub use redis_8_12::{COMMANDS_IN_RDB, dump_with_blessing, features_field, is_intact_payload, is_newer_payload};
pub use save::FileSink;
pub use writer::{AccessNote, ByteSink, RdbOptions, RdbWriter};

/// The oldest RDB version that Russet writes. Every server since Redis 7.0 reads it.
pub(crate) const VERSION_OLDEST: u16 = 10;
/// The version that added sets as listpacks.
pub(crate) const VERSION_SET_LISTPACK: u16 = 11;
/// The version that added fields with an expiry.
pub(crate) const VERSION_FIELD_TTL: u16 = 12;
/// The newest Redis RDB version that can be loaded.
pub(crate) const VERSION_MAX: u16 = 17;
/// The version that added idempotency records and released pending entries to streams.
pub(crate) const VERSION_STREAM_5: u16 = 15;
/// The version of Valkey 9.0 and 9.1.
pub const VERSION_VALKEY: u16 = 80;
/// The version of Valkey 9.2. It adds commands between the keys, and path hashes.
pub(crate) const VERSION_VALKEY_MAX: u16 = 81;

/// Whether `head`, the start of a file, has the signature of an RDB file. Six bytes are enough to decide.
pub(crate) fn has_signature(head: &[u8]) -> bool {
    head.starts_with(b"REDIS") || head.starts_with(b"VALKEY") || head.starts_with(compressed::MAGIC)
}

/// The oldest version that has this type byte.
pub fn version_of(kind: u8) -> u16 {
    match kind {
        code::HASH_METADATA | code::HASH_LISTPACK_EX => VERSION_FIELD_TTL,
        code::SET_LISTPACK | code::STREAM_3 => VERSION_SET_LISTPACK,
        code::STREAM_4 | code::STREAM_5 | code::ARRAY => VERSION_STREAM_5,
        code::SET_METADATA | code::BITMAP_ROARING => redis_8_12::VERSION_REDIS_8_12,
        code::PATH_HASH => VERSION_VALKEY_MAX,
        _ => VERSION_OLDEST,
    }
}

/// Whether a type byte of this Valkey version stands for a type that Russet lacks. Valkey numbers its new types as
/// Redis does its own. No release of Valkey uses the numbers of arrays and bitmaps, which Russet keeps in such a file.
fn is_unknown_valkey_type(kind: u8, version: u32) -> bool {
    let is_kept = version == u32::from(VERSION_VALKEY_MAX) && matches!(kind, code::ARRAY | code::BITMAP_ROARING);
    version > u32::from(VERSION_VALKEY) && kind > code::PATH_HASH && !is_kept
}

/// Type bytes.
pub mod code {
    pub(crate) const STRING: u8 = 0;
    pub const LIST: u8 = 1;
    pub const SET: u8 = 2;
    pub(crate) const ZSET: u8 = 3;
    pub const HASH: u8 = 4;
    pub const ZSET_2: u8 = 5;
    pub(crate) const MODULE_2: u8 = 7;
    pub(crate) const HASH_ZIPMAP: u8 = 9;
    pub(crate) const LIST_ZIPLIST: u8 = 10;
    pub(crate) const SET_INTSET: u8 = 11;
    pub(crate) const ZSET_ZIPLIST: u8 = 12;
    pub(crate) const HASH_ZIPLIST: u8 = 13;
    pub(crate) const LIST_QUICKLIST: u8 = 14;
    pub(crate) const STREAM: u8 = 15;
    pub(crate) const HASH_LISTPACK: u8 = 16;
    pub(crate) const ZSET_LISTPACK: u8 = 17;
    pub(crate) const LIST_QUICKLIST_2: u8 = 18;
    pub(crate) const STREAM_2: u8 = 19;
    pub(crate) const SET_LISTPACK: u8 = 20;
    pub(crate) const STREAM_3: u8 = 21;
    pub const HASH_2: u8 = 22;
    /// Only in Valkey's format.
    pub(crate) const PATH_HASH: u8 = 23;
    pub(crate) const HASH_METADATA: u8 = 24;
    pub(crate) const HASH_LISTPACK_EX: u8 = 25;
    pub(crate) const STREAM_4: u8 = 26;
    pub(crate) const STREAM_5: u8 = 27;
    pub(crate) const ARRAY: u8 = 28;
    pub(crate) const HASH_TEMPLATE_LISTPACK: u8 = 29;
    pub(crate) const HASH_TEMPLATE_LISTPACK_REF: u8 = 30;
    pub(crate) const HASH_TEMPLATE_ARRAY: u8 = 31;
    pub(crate) const HASH_TEMPLATE_ARRAY_REF: u8 = 32;
    pub(crate) const BITMAP_ROARING: u8 = 33;
    pub(crate) const SET_LISTPACK_EX: u8 = 34;
    pub(crate) const SET_METADATA: u8 = 35;
}

/// How an element of an array is written.
pub mod element {
    pub(crate) const LONG: u8 = 0;
    pub(crate) const INT: u8 = 1;
    pub(crate) const FLOAT: u8 = 2;
    pub(crate) const SHORT: u8 = 3;
}

/// Opcodes, which appear between values instead of a type byte.
pub mod opcode {
    pub(crate) const BLESSED: u8 = 0xf1;
    pub(crate) const HASH_TEMPLATE: u8 = 0xf2;
    /// Valkey's meaning of the same byte.
    pub(crate) const COMMAND: u8 = 0xf2;
    pub(crate) const ARRIVAL: u8 = 0xf3;
    pub(crate) const SLOT_INFO: u8 = 0xf4;
    pub(crate) const FUNCTION: u8 = 0xf5;
    pub(crate) const FUNCTION_OLD: u8 = 0xf6;
    pub(crate) const MODULE_AUX: u8 = 0xf7;
    pub(crate) const IDLE: u8 = 0xf8;
    pub(crate) const FREQUENCY: u8 = 0xf9;
    pub(crate) const AUX: u8 = 0xfa;
    pub(crate) const RESIZE_DB: u8 = 0xfb;
    pub(crate) const EXPIRE_MS: u8 = 0xfc;
    pub(crate) const EXPIRE_S: u8 = 0xfd;
    pub(crate) const SELECT_DB: u8 = 0xfe;
    pub(crate) const EOF: u8 = 0xff;
}

/// The error message for truncated input.
pub(crate) const UNEXPECTED_EOF: &str = "unexpected end of data";

/// Malformed or truncated RDB data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BadFormat {
    /// The offset of the error.
    pub offset: usize,
    /// A description of the problem.
    pub what: &'static str,
}

impl std::fmt::Display for BadFormat {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} at offset {}", self.what, self.offset)
    }
}
