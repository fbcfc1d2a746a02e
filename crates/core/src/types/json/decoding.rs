//! The checks and errors that the RDB and CBOR forms of a document share.

use super::{Number, Value};

pub(super) const MALFORMED: &str = "a malformed JSON document";
pub(super) const TOO_DEEP: &str = "a JSON document that is nested too deeply";

pub(super) fn utf8(bytes: &[u8]) -> Result<&[u8], &'static str> {
    str::from_utf8(bytes).map(str::as_bytes).map_err(|_| "a JSON string that is not UTF-8")
}

pub(super) fn finite(value: f64) -> Result<Value<'static>, &'static str> {
    Number::float(value).map(Value::Number).ok_or("a JSON number that is not finite")
}
