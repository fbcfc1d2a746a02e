//! Finds the end of a key without decoding it, so that another thread can decode it. Only the common value types are
//! supported.

use super::reader::Reader;
use super::{code, opcode};

/// Skips a key with its expiry and access metadata, and returns the uncompressed size of its strings. None if the next
/// item is not a key of a common type, or is incomplete or malformed.
pub(super) fn key(reader: &mut Reader<'_>) -> Option<usize> {
    let kind = loop {
        match reader.array().ok()? {
            [opcode::EXPIRE_MS] => _ = reader.take(8).ok()?,
            [opcode::IDLE] => _ = reader.number().ok()?,
            [opcode::FREQUENCY] => _ = reader.take(1).ok()?,
            [kind] => break kind,
        }
    };
    let mut bytes = reader.skip_string().ok()?;
    let strings = match kind {
        code::STRING | code::SET_INTSET | code::SET_LISTPACK | code::ZSET_LISTPACK | code::HASH_LISTPACK => 1,
        code::SET | code::ZSET_2 | code::LIST_QUICKLIST_2 => reader.count(1).ok()?,
        code::HASH => 2 * reader.count(2).ok()?,
        _ => return None,
    };
    for _ in 0..strings {
        if kind == code::LIST_QUICKLIST_2 {
            reader.number().ok()?;
        }
        bytes = bytes.saturating_add(reader.skip_string().ok()?);
        if kind == code::ZSET_2 {
            reader.take(8).ok()?;
        }
    }
    Some(bytes)
}
