//! Encodes replies as JSON.

use std::fmt::{self, Write};
use std::io;

use bytes::Bytes;
use serde::{Serialize, Serializer};

use super::budget::Charge;
use crate::Result;
use crate::connection::Frame;

/// The maximum size of an encoded reply. In JSON, a control byte expands to six bytes.
const ENCODED_BYTES_MAX: usize = 12 << 20;
/// The largest integer that JavaScript represents exactly.
const SAFE_INTEGER_MAX: u64 = (1 << 53) - 1;

/// Encodes a reply as JSON. The result holds the memory charge until it has been sent or dropped.
pub(super) fn encode(reply: &Frame, charge: Charge) -> Result<Bytes> {
    let mut body = Body { bytes: Vec::new(), charge };
    serde_json::to_writer(&mut body, &Reply(reply)).map_err(|error| format!("{error}. The command was executed."))?;
    Ok(Bytes::from_owner(body))
}

struct Body {
    bytes: Vec<u8>,
    charge: Charge,
}

impl AsRef<[u8]> for Body {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl io::Write for Body {
    fn write(&mut self, part: &[u8]) -> io::Result<usize> {
        let length = self.bytes.len() + part.len();
        if length > ENCODED_BYTES_MAX {
            return Err(io::Error::other("The reply is too large"));
        }
        if length > self.bytes.capacity() {
            let capacity = length.next_power_of_two().min(ENCODED_BYTES_MAX);
            // The old buffer stays allocated until it has been copied, so its charge is kept.
            self.charge.add(capacity).map_err(|error| io::Error::other(error.message))?;
            self.bytes.reserve_exact(capacity - self.bytes.len());
        }
        self.bytes.extend_from_slice(part);
        Ok(part.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

struct Reply<'a>(&'a Frame);

impl Serialize for Reply<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        match self.0 {
            Frame::Null => serializer.serialize_none(),
            Frame::BulkString(bytes) => Latin1(bytes).serialize(serializer),
            Frame::Integer(number) if number.unsigned_abs() <= SAFE_INTEGER_MAX => serializer.serialize_i64(*number),
            Frame::Integer(number) => serializer.collect_map([("integer", number.to_string())]),
            Frame::SimpleString(bytes) => serializer.collect_map([("status", Latin1(bytes))]),
            Frame::Error(message) => serializer.collect_map([("error", Latin1(message.as_bytes()))]),
            Frame::Array(elements) => serializer.collect_seq(elements.iter().map(Reply)),
        }
    }
}

/// A string with one character per byte, written without a copy.
struct Latin1<'a>(&'a [u8]);

impl fmt::Display for Latin1<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match str::from_utf8(self.0) {
            Ok(text) if text.is_ascii() => f.write_str(text),
            _ => self.0.iter().try_for_each(|byte| f.write_char(char::from(*byte))),
        }
    }
}

impl Serialize for Latin1<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> std::result::Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}
