//! The values of rows, and their encoding.
//!
//! Sort keys, group keys, stored rows and partial results share an encoding. Encodings compare bytewise as their
//! values sort, and none is a prefix of another.
//!
//! ```text
//! NULL
//! NUMBER  8 bytes in numeric order  (END | TEXT ...)      the text is that of a `Formatted` number
//! TEXT    bytes, with 0 written as 0 1  0 0
//! LIST    values  END
//! MAP     names and values  END
//! MISSING
//! ```

use std::borrow::Cow;
use std::rc::Rc;

use super::{GROUPINGS_MAX, ROW_BYTES_MAX, ROW_WORK_MAX, malformed};
use crate::arguments::check_limit;
use crate::base::number::parse_f64;
use crate::resp::{CommandError, Reply};
use crate::results::load::format_number;

const END: u8 = 0;
const NULL: u8 = 1;
const NUMBER: u8 = 2;
const TEXT: u8 = 3;
const LIST: u8 = 4;
const MAP: u8 = 5;
const MISSING: u8 = 255;
/// The maximum nesting depth of lists. Only `split` and reducers create lists, and each GROUPBY adds at most two levels.
const LIST_DEPTH_MAX: usize = 2 * GROUPINGS_MAX + 1;
const SIGN: u64 = 1 << 63;

/// The value of a property.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) enum Value {
    /// The row lacks the property, which a reply then omits.
    #[default]
    Missing,
    Null,
    Number(f64),
    /// A number with the text that replies show for it, such as `[1.5]` in dialect 3.
    Formatted(f64, Rc<[u8]>),
    Text(Rc<[u8]>),
    List(Rc<[Value]>),
    /// An entry of COLLECT: names, each followed by its value.
    Map(Rc<[Value]>),
}

/// The bytes processed for one row so far.
#[derive(Default)]
pub(crate) struct Work(usize);

/// Decodes values from bytes that may be malformed.
pub(crate) struct Reader<'a>(pub &'a [u8]);

impl Value {
    pub(crate) fn text(bytes: &[u8]) -> Value {
        Value::Text(bytes.into())
    }

    /// The value as a number. Text is parsed, and empty text is 0.
    pub(crate) fn as_number(&self) -> Option<f64> {
        match self {
            Value::Number(number) | Value::Formatted(number, _) => Some(*number),
            Value::Text(text) if text.is_empty() => Some(0.0),
            Value::Text(text) => parse_f64(text.trim_ascii_start()),
            _ => None,
        }
    }

    /// The text of a string or number; empty for other values.
    pub(crate) fn to_text(&self) -> Cow<'_, [u8]> {
        match self {
            Value::Text(text) | Value::Formatted(_, text) => Cow::Borrowed(text),
            Value::Number(number) => Cow::Owned(format_number(*number).into_bytes()),
            _ => Cow::Borrowed(b""),
        }
    }

    pub(crate) fn is_true(&self) -> bool {
        match self {
            Value::Missing | Value::Null => false,
            Value::Number(number) | Value::Formatted(number, _) => *number != 0.0,
            Value::Text(text) => !text.is_empty(),
            Value::List(values) | Value::Map(values) => !values.is_empty(),
        }
    }

    /// The value, with null in place of a missing one.
    pub(crate) fn or_null(&self) -> &Value {
        if matches!(self, Value::Missing) { &Value::Null } else { self }
    }

    /// The approximate size in memory.
    pub(crate) fn size(&self) -> usize {
        size_of::<Value>()
            + match self {
                Value::Text(text) | Value::Formatted(_, text) => text.len(),
                Value::List(values) | Value::Map(values) => values.iter().map(Value::size).sum(),
                _ => 0,
            }
    }

    /// Appends the value's encoding to an encoded row.
    pub(crate) fn encode(&self, out: &mut Vec<u8>) -> Result<(), CommandError> {
        self.encode_nested(0, out)
    }

    /// Encodes a value at this nesting depth. Fails for lists nested too deeply for `Reader`, which can result only
    /// from a malformed partial result.
    fn encode_nested(&self, depth: usize, out: &mut Vec<u8>) -> Result<(), CommandError> {
        match self {
            Value::Missing => out.push(MISSING),
            Value::Null => out.push(NULL),
            Value::Number(number) | Value::Formatted(number, _) => {
                out.push(NUMBER);
                out.extend_from_slice(&ordered_bytes(*number));
                match self {
                    Value::Formatted(_, text) => encode_text(text, out)?,
                    _ => out.push(END),
                }
            }
            Value::Text(text) => encode_text(text, out)?,
            Value::List(_) | Value::Map(_) if depth == LIST_DEPTH_MAX => return Err(malformed()),
            Value::List(values) | Value::Map(values) => {
                check_row_bytes(out.len() + values.len())?;
                out.push(if matches!(self, Value::Map(_)) { MAP } else { LIST });
                values.iter().try_for_each(|value| value.encode_nested(depth + 1, out))?;
                out.push(END);
            }
        }
        Ok(())
    }

    /// Appends the encoding to a sort key. A missing value sorts last in both directions.
    pub(crate) fn encode_sort_key(&self, is_descending: bool, out: &mut Vec<u8>) -> Result<(), CommandError> {
        let start = out.len();
        self.encode(out)?;
        if is_descending && !matches!(self, Value::Missing) {
            for byte in out[start..].iter_mut() {
                *byte = !*byte;
            }
        }
        Ok(())
    }

    pub(crate) fn write(&self, reply: &mut Reply<'_>) {
        match self {
            Value::Missing | Value::Null => reply.null(),
            Value::List(values) => {
                reply.array(values.len());
                for value in values.iter() {
                    value.write(reply);
                }
            }
            Value::Map(values) => {
                reply.map(values.len() / 2);
                for value in values.iter() {
                    value.write(reply);
                }
            }
            _ => reply.bulk(&self.to_text()),
        }
    }
}

impl From<bool> for Value {
    fn from(is_true: bool) -> Value {
        Value::Number(f64::from(u8::from(is_true)))
    }
}

impl Work {
    /// Accounts for bytes that are about to be read or produced.
    pub(crate) fn charge(&mut self, bytes: usize) -> Result<(), CommandError> {
        self.0 += bytes;
        check_limit(self.0, ROW_WORK_MAX, "bytes processed for one row")
    }

    /// The estimated time of the work, in nanoseconds.
    pub(crate) fn ns(&self) -> usize {
        self.0
    }
}

impl<'a> Reader<'a> {
    pub(crate) fn value(&mut self) -> Result<Value, CommandError> {
        self.nested_value(0)
    }

    /// Decodes the remaining values into `row`, replacing its content. There must be exactly `width` values.
    pub(crate) fn row(mut self, width: usize, row: &mut Vec<Value>) -> Result<(), CommandError> {
        row.clear();
        for _ in 0..width {
            row.push(self.value()?);
        }
        if self.0.is_empty() { Ok(()) } else { Err(malformed()) }
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], CommandError> {
        let (bytes, rest) = self.0.split_first_chunk().ok_or_else(malformed)?;
        self.0 = rest;
        Ok(*bytes)
    }

    /// Reads the length-prefixed bytes that `write_sized` wrote.
    pub(crate) fn sized(&mut self) -> Result<&'a [u8], CommandError> {
        let len = u32::from_le_bytes(self.array()?);
        self.0.split_off(..len as usize).ok_or_else(malformed)
    }

    fn nested_value(&mut self, depth: usize) -> Result<Value, CommandError> {
        Ok(match self.array()? {
            [MISSING] => Value::Missing,
            [NULL] => Value::Null,
            [NUMBER] => match (from_ordered_bytes(self.array()?), self.array()?) {
                (number, [END]) => Value::Number(number),
                (number, [TEXT]) => Value::Formatted(number, self.text()?),
                _ => return Err(malformed()),
            },
            [TEXT] => Value::Text(self.text()?),
            [tag @ (LIST | MAP)] if depth < LIST_DEPTH_MAX => {
                let mut values = Vec::new();
                while self.0.first() != Some(&END) {
                    values.push(self.nested_value(depth + 1)?);
                }
                self.0 = &self.0[1..];
                match tag {
                    LIST => Value::List(values.into()),
                    _ if values.len() % 2 == 0 => Value::Map(values.into()),
                    _ => return Err(malformed()),
                }
            }
            _ => return Err(malformed()),
        })
    }

    fn text(&mut self) -> Result<Rc<[u8]>, CommandError> {
        let mut text = Vec::new();
        loop {
            let (run, rest) = self.0.split_at(memchr::memchr(0, self.0).ok_or_else(malformed)?);
            self.0 = rest;
            match self.array()? {
                [_, 0] if text.is_empty() => return Ok(run.into()),
                [_, 0] => {
                    text.extend_from_slice(run);
                    return Ok(text.into());
                }
                _ => text.extend(run.iter().chain(&[0])),
            }
        }
    }
}

/// Appends bytes, prefixed with their length.
pub(crate) fn write_sized(bytes: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(&(bytes.len() as u32).to_le_bytes());
    out.extend_from_slice(bytes);
}

/// Fails if a row of this size is too large.
pub(crate) fn check_row_bytes(bytes: usize) -> Result<(), CommandError> {
    check_limit(bytes, ROW_BYTES_MAX, "bytes in one row")
}

/// An order-preserving encoding of a number. 0.0 and -0.0 are equal, and NaN is the greatest number.
pub(crate) fn ordered_bytes(number: f64) -> [u8; 8] {
    let bits = if number.is_nan() { !SIGN } else { (number + 0.0).to_bits() };
    (if bits & SIGN == 0 { bits | SIGN } else { !bits }).to_be_bytes()
}

/// The inverse of `ordered_bytes`.
pub(crate) fn from_ordered_bytes(bytes: [u8; 8]) -> f64 {
    let bits = u64::from_be_bytes(bytes);
    f64::from_bits(if bits & SIGN == 0 { !bits } else { bits & !SIGN })
}

fn encode_text(text: &[u8], out: &mut Vec<u8>) -> Result<(), CommandError> {
    check_row_bytes(out.len() + text.len())?;
    out.push(TEXT);
    let mut start = 0;
    for zero in memchr::memchr_iter(0, text) {
        out.extend_from_slice(&text[start..=zero]);
        out.push(1);
        start = zero + 1;
    }
    out.extend_from_slice(&text[start..]);
    out.extend_from_slice(&[0, 0]);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodings_sort_as_their_values_and_decode_to_them() {
        let numbers = [f64::NEG_INFINITY, -2.0, -1e-300, 0.0, 1.5, f64::INFINITY].map(Value::Number);
        let texts = [&b""[..], b"\0", b"\0\0", b"\x01", b"a", b"a\0b", b"ab", b"\xff"].map(Value::text);
        let formatted = [Value::Formatted(f64::INFINITY, b"[inf]"[..].into())];
        let lists = [&[][..], &numbers[..1], &numbers, &texts].map(|values| Value::List(values.into()));
        let values = [&[Value::Null][..], &numbers, &formatted, &texts, &lists, &[Value::Missing]].concat();
        let key = |value: &Value, is_descending| {
            let mut key = Vec::new();
            value.encode_sort_key(is_descending, &mut key).expect("a small value");
            key
        };
        for pair in values.windows(2) {
            assert_eq!(Reader(&key(&pair[0], false)).value().as_ref(), Ok(&pair[0]));
            assert!(key(&pair[0], false) < key(&pair[1], false), "{pair:?}");
            assert_eq!(key(&pair[0], true) > key(&pair[1], true), pair[1] != Value::Missing, "{pair:?}");
        }
    }

    #[test]
    fn deeply_nested_lists_are_refused() {
        assert!(Reader(&[LIST; 100_000]).value().is_err());
    }
}
