//! Strings: integers, short strings that their entry owns, long ones in a shared allocation.

use std::borrow::Cow;

use crate::base::number::{decimal_len, parse_i64};
use crate::storage::{Encoding, EntryRef, LentString, NewValue, Object, Shared, Type, Value, prefetch_spare_capacity};

/// Strings up to this length are stored inline in their entry. Replies share longer ones instead of copying them.
pub const INLINE_MAX: usize = 4 * 1024 - 1;
/// Up to this length, OBJECT ENCODING reports `embstr`.
const EMBSTR_MAX: usize = 44;

/// Chooses the encoding of a string: integer if possible, otherwise inline if it is short. `shared` is an existing
/// allocation that holds the value, which a long string reuses.
#[inline]
pub fn new_value<'a>(value: &'a [u8], shared: Option<Shared<Vec<u8>>>) -> NewValue<'a> {
    if value.len() <= 20
        && let Some(number) = parse_i64(value)
    {
        return NewValue::Int(number);
    }
    new_bytes(value, shared)
}

/// Like `new_value`, but never as an integer.
#[inline(always)]
pub fn new_bytes<'a>(value: &'a [u8], shared: Option<Shared<Vec<u8>>>) -> NewValue<'a> {
    if value.len() <= INLINE_MAX {
        return NewValue::Bytes(Encoding::Inline, value);
    }
    let blob = shared.unwrap_or_else(|| copy_to_blob(value));
    NewValue::Object(Encoding::Blob, Box::new(Object::Blob(blob)))
}

fn copy_to_blob(value: &[u8]) -> Shared<Vec<u8>> {
    let mut bytes = Vec::with_capacity(value.len());
    prefetch_spare_capacity(&bytes);
    bytes.extend_from_slice(value);
    Shared::new(bytes)
}

/// The bytes of a string value; an integer is formatted in decimal. Empty for other types, so callers must check the
/// type first.
pub fn bytes<'a>(entry: EntryRef<'a>) -> Cow<'a, [u8]> {
    match entry.value() {
        Value::Int(number) => Cow::Owned(itoa::Buffer::new().format(number).as_bytes().to_vec()),
        Value::Bytes(bytes) => Cow::Borrowed(bytes),
        Value::Compressed(value) => Cow::Owned(value.decompress()),
        Value::Object(Object::Blob(blob)) => Cow::Borrowed(blob),
        value @ Value::Object(_) => LentString::of(value).map(LentString::to_vec).unwrap_or_default().into(),
    }
}

/// The bytes of a plain string. None if it was changed in place, as bitmaps are, since it is likely to change again.
pub fn compressible(entry: EntryRef<'_>) -> Option<&[u8]> {
    match (entry.value_type() == Type::String && !entry.is_raw()).then(|| entry.value())? {
        Value::Bytes(bytes) => Some(bytes),
        Value::Object(Object::Blob(blob)) => Some(blob),
        Value::Int(_) | Value::Compressed(_) | Value::Object(_) => None,
    }
}

/// The length of a string.
#[inline]
pub fn len(entry: EntryRef<'_>) -> usize {
    match entry.value() {
        Value::Int(number) => decimal_len(number),
        Value::Bytes(bytes) => bytes.len(),
        Value::Compressed(value) => value.plain_len(),
        Value::Object(Object::Blob(blob)) => blob.len(),
        value @ Value::Object(_) => LentString::of(value).map_or(0, LentString::bytes),
    }
}

/// The length of a digest, in hexadecimal digits.
pub const DIGEST_LEN: usize = 16;

/// The XXH3 hash of a string, in hexadecimal.
pub fn digest(entry: EntryRef<'_>) -> [u8; DIGEST_LEN] {
    let hash = xxhash_rust::xxh3::xxh3_64(&bytes(entry));
    std::array::from_fn(|digit| b"0123456789abcdef"[(hash >> (60 - 4 * digit)) as usize & 15])
}

/// The encoding of a string, as OBJECT ENCODING reports it.
pub fn encoding_name(entry: EntryRef<'_>) -> &'static str {
    match entry.value() {
        Value::Int(_) => "int",
        Value::Bytes(bytes) if bytes.len() <= EMBSTR_MAX && !entry.is_raw() => "embstr",
        Value::Compressed(value) if value.plain_len() <= EMBSTR_MAX => "embstr",
        _ => "raw",
    }
}
