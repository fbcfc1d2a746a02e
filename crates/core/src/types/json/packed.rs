//! The encoding of small values. It exists only in memory and is written only by this module, so reading trusts it.
//!
//! ```text
//! 0..=63     that integer            INT_16, INT_32, INT_64, UINT_64   little-endian
//! 64..=191   a string of 0..=127 B   FLOAT_32 (if exact), FLOAT_64     little-endian
//! NULL, FALSE, TRUE                  STRING_16, STRING_64              length, bytes
//! ARRAY, OBJECT   u16 bytes of the items, u16 number of items, the items
//! ```
//! An item of an array is a value. An item of an object is a string, its name, followed by a value.

use super::value::Form;
use super::{Container, Kind, Number, Value};

/// The maximum size of a packed value, and of a run of several items. One change copies at most this many bytes.
pub(super) const BYTES_MAX: usize = 4096;
/// The maximum number of items in a packed container or a run. One lookup scans at most this many.
pub(super) const ITEMS_MAX: usize = 256;
/// Bytes before the items of a container.
pub(super) const HEADER_BYTES: usize = 5;

const SHORT_STRING: u8 = 64;
const NULL: u8 = 192;
const FALSE: u8 = 193;
const TRUE: u8 = 194;
const INT_16: u8 = 195;
const INT_32: u8 = 196;
const INT_64: u8 = 197;
const UINT_64: u8 = 198;
const FLOAT_32: u8 = 199;
const FLOAT_64: u8 = 200;
const STRING_16: u8 = 201;
const STRING_64: u8 = 202;
const ARRAY: u8 = 203;
const OBJECT: u8 = 204;

const _: () = assert!(ITEMS_MAX <= BYTES_MAX && BYTES_MAX <= u16::MAX as usize);

/// Decodes the first value in `bytes`, and advances `bytes` past it.
#[inline]
pub(super) fn take_value<'a>(bytes: &mut &'a [u8]) -> Value<'a> {
    let int = |value| Value::Number(Number::Int(value));
    let [tag] = take_array(bytes);
    match tag {
        0..SHORT_STRING => int(tag.into()),
        SHORT_STRING..NULL => Value::String(take(bytes, usize::from(tag - SHORT_STRING))),
        NULL => Value::Null,
        FALSE => Value::Bool(false),
        TRUE => Value::Bool(true),
        INT_16 => int(i16::from_le_bytes(take_array(bytes)).into()),
        INT_32 => int(i32::from_le_bytes(take_array(bytes)).into()),
        INT_64 => int(i64::from_le_bytes(take_array(bytes))),
        UINT_64 => Value::Number(Number::Uint(u64::from_le_bytes(take_array(bytes)))),
        FLOAT_32 => Value::Number(Number::Float(f32::from_le_bytes(take_array(bytes)).into())),
        FLOAT_64 => Value::Number(Number::Float(f64::from_le_bytes(take_array(bytes)))),
        STRING_16 => {
            let len = u16::from_le_bytes(take_array(bytes));
            Value::String(take(bytes, len.into()))
        }
        STRING_64 => {
            let len = u64::from_le_bytes(take_array(bytes));
            Value::String(take(bytes, len as usize))
        }
        _ => {
            let kind = if tag == ARRAY { Kind::Array } else { Kind::Object };
            let size = u16::from_le_bytes(take_array(bytes));
            let len = u16::from_le_bytes(take_array(bytes));
            Container(Form::Packed { kind, len, items: take(bytes, size.into()) }).to_value()
        }
    }
}

/// Decodes the name and value of the first item in `bytes`, and advances `bytes` past them.
#[inline]
pub(super) fn take_item<'a>(kind: Kind, bytes: &mut &'a [u8]) -> (&'a [u8], Value<'a>) {
    (take_name(kind, bytes), take_value(bytes))
}

/// Decodes the name of the first item in `bytes`, and advances `bytes` past it. An array element has an empty name.
#[inline]
pub(super) fn take_name<'a>(kind: Kind, bytes: &mut &'a [u8]) -> &'a [u8] {
    match (kind, *bytes) {
        (Kind::Array, _) => &[],
        (Kind::Object, [tag @ SHORT_STRING..NULL, rest @ ..]) => {
            *bytes = rest;
            take(bytes, usize::from(tag - SHORT_STRING))
        }
        (Kind::Object, _) => take_value(bytes).as_string().unwrap_or_default(),
    }
}

/// The items after the first `count`.
#[inline]
pub(super) fn skip(kind: Kind, mut items: &[u8], count: usize) -> &[u8] {
    for _ in 0..count {
        if items.is_empty() {
            break;
        }
        take_item(kind, &mut items);
    }
    items
}

/// Omits the `count` items that start at `position`. Returns the items before them and the items after them.
pub(super) fn split_around(kind: Kind, items: &[u8], position: usize, count: usize) -> (&[u8], &[u8]) {
    let rest = skip(kind, items, position);
    (&items[..items.len() - rest.len()], skip(kind, rest, count))
}

/// The position and value of a member.
pub(super) fn find<'a>(mut items: &'a [u8], name: &[u8]) -> Option<(usize, Value<'a>)> {
    let members = std::iter::from_fn(|| (!items.is_empty()).then(|| take_item(Kind::Object, &mut items)));
    members.enumerate().find(|(_, (found, _))| *found == name).map(|(position, (_, value))| (position, value))
}

/// Appends a value.
///
/// # Panics
/// If the value is a container in tree form.
#[inline]
pub(super) fn write_value(out: &mut Vec<u8>, value: Value<'_>) {
    match value {
        Value::Null => out.push(NULL),
        Value::Bool(value) => out.push(if value { TRUE } else { FALSE }),
        Value::Number(number) => {
            let (bytes, len) = encode_number(number);
            out.extend_from_slice(&bytes[..len]);
        }
        Value::String(bytes) => write_string(out, bytes),
        Value::Array(Container(form)) | Value::Object(Container(form)) => {
            let Form::Packed { kind, len, items } = form else { unreachable!("a tree cannot be packed") };
            out.extend_from_slice(&header(kind, len.into(), items.len()));
            out.extend_from_slice(items);
        }
    }
}

/// Appends the name of an item. An element of an array has none.
#[inline]
pub(super) fn write_name(out: &mut Vec<u8>, kind: Kind, name: &[u8]) {
    if kind == Kind::Object {
        write_string(out, name);
    }
}

/// The header of a container whose items satisfy `fits`.
pub(super) fn header(kind: Kind, len: usize, items_bytes: usize) -> [u8; HEADER_BYTES] {
    debug_assert!(fits(len, items_bytes));
    let size = (items_bytes as u16).to_le_bytes();
    let len = (len as u16).to_le_bytes();
    [if kind == Kind::Array { ARRAY } else { OBJECT }, size[0], size[1], len[0], len[1]]
}

/// Can this many items of this total size form a packed container or a run?
pub(super) fn fits(len: usize, items_bytes: usize) -> bool {
    len <= ITEMS_MAX && items_bytes <= BYTES_MAX - HEADER_BYTES
}

/// Encodes a number. Returns a buffer and the number of bytes used in it.
#[inline]
pub(super) fn encode_number(number: Number) -> ([u8; 9], usize) {
    let (tag, bits, len) = match number {
        Number::Int(value @ 0..64) => (value as u8, 0, 0),
        Number::Int(value) if i16::try_from(value).is_ok() => (INT_16, value as u64, 2),
        Number::Int(value) if i32::try_from(value).is_ok() => (INT_32, value as u64, 4),
        Number::Int(value) => (INT_64, value as u64, 8),
        Number::Uint(value) => (UINT_64, value, 8),
        Number::Float(value) if f64::from(value as f32) == value => (FLOAT_32, (value as f32).to_bits().into(), 4),
        Number::Float(value) => (FLOAT_64, value.to_bits(), 8),
    };
    let mut bytes = [tag; 9];
    bytes[1..].copy_from_slice(&bits.to_le_bytes());
    (bytes, 1 + len)
}

#[inline]
fn write_string(out: &mut Vec<u8>, bytes: &[u8]) {
    if bytes.len() < usize::from(NULL - SHORT_STRING) {
        out.push(SHORT_STRING + bytes.len() as u8);
    } else if let Ok(len) = u16::try_from(bytes.len()) {
        out.push(STRING_16);
        out.extend_from_slice(&len.to_le_bytes());
    } else {
        out.push(STRING_64);
        out.extend_from_slice(&(bytes.len() as u64).to_le_bytes());
    }
    out.extend_from_slice(bytes);
}

#[inline]
fn take<'a>(bytes: &mut &'a [u8], len: usize) -> &'a [u8] {
    let (taken, rest) = bytes.split_at(len);
    *bytes = rest;
    taken
}

#[inline]
fn take_array<const N: usize>(bytes: &mut &[u8]) -> [u8; N] {
    let (taken, rest) = bytes.split_first_chunk().expect("a complete packed value");
    *bytes = rest;
    *taken
}
