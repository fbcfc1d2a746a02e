//! JSON values as RESP.

use crate::commands::elements::reply_double;
use crate::resp::{CommandError, Reply};
use crate::types::json::{Number, Value};

/// A text longer than this is sent from its own allocation instead of being copied.
const COPIED_TEXT_BYTES_MAX: usize = 64 * 1024;

/// The FORMAT option of JSON.GET and JSON.ARRPOP.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    /// JSON text.
    Text,
    /// Strings and containers as JSON text, and other values as RESP3 types.
    ExpandScalars,
    /// Everything as RESP3 types.
    Expand,
}

impl Format {
    /// `text_name` is the command's keyword for `Text`.
    pub(super) fn parse(reply: &Reply<'_>, name: &[u8], text_name: &str) -> Result<Format, CommandError> {
        if !reply.is_resp3() {
            return Err(CommandError::err("FORMAT argument is not supported on RESP2"));
        }
        let formats = [(text_name, Format::Text), ("EXPAND1", Format::ExpandScalars), ("EXPAND", Format::Expand)];
        let found = formats.into_iter().find(|(keyword, _)| name.eq_ignore_ascii_case(keyword.as_bytes()));
        found.map(|(_, format)| format).ok_or(CommandError::err("wrong reply format"))
    }

    pub(super) fn write(self, reply: &mut Reply<'_>, value: Value<'_>) {
        match (self, value) {
            (Format::Text, _) | (Format::ExpandScalars, Value::String(_) | Value::Array(_) | Value::Object(_)) => {
                text(reply, value.to_text());
            }
            (_, Value::Null) => reply.null(),
            (_, Value::Bool(value)) => reply.bool(value),
            (_, Value::Number(value)) => number(reply, value),
            (_, Value::String(bytes)) => reply.bulk(bytes),
            (_, Value::Array(array)) => {
                reply.array(array.len());
                for element in array.values() {
                    self.write(reply, element);
                }
            }
            (_, Value::Object(object)) => {
                reply.map(object.len());
                for (name, member) in object.items() {
                    reply.bulk(name);
                    self.write(reply, member);
                }
            }
        }
    }
}

/// The encoding of JSON.RESP, in which a container is an array that starts with its opening bracket.
pub(super) fn tagged(reply: &mut Reply<'_>, value: Value<'_>) {
    match value {
        Value::Bool(value) => reply.simple(if value { "true" } else { "false" }),
        Value::Array(array) => {
            reply.array(1 + array.len());
            reply.simple("[");
            for element in array.values() {
                tagged(reply, element);
            }
        }
        Value::Object(object) => {
            reply.array(1 + 2 * object.len());
            reply.simple("{");
            for (name, member) in object.items() {
                reply.bulk(name);
                tagged(reply, member);
            }
        }
        Value::Null | Value::Number(_) | Value::String(_) => Format::Expand.write(reply, value),
    }
}

pub(super) fn text(reply: &mut Reply<'_>, text: Vec<u8>) {
    if text.len() <= COPIED_TEXT_BYTES_MAX { reply.bulk(&text) } else { reply.bulk_owned(text) }
}

pub(super) fn number(reply: &mut Reply<'_>, number: Number) {
    match number {
        Number::Int(value) => reply.int(value),
        Number::Uint(_) | Number::Float(_) => reply_double(reply, number.to_f64()),
    }
}

pub(super) fn count(reply: &mut Reply<'_>, count: usize) {
    reply.int(count as i64);
}

/// Writes an array with one element per match.
pub(super) fn each<T>(
    reply: &mut Reply<'_>,
    results: impl IntoIterator<Item = Option<T>, IntoIter: ExactSizeIterator>,
    mut write: impl FnMut(&mut Reply<'_>, T),
) {
    let results = results.into_iter();
    reply.array(results.len());
    for result in results {
        match result {
            Some(result) => write(reply, result),
            None => reply.null(),
        }
    }
}
