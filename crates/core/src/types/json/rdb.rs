//! Loads the encoding versions of `ReJSON-RL`.

use crate::storage::FieldReader;

use super::builder::Builder;
use super::decoding::{MALFORMED, TOO_DEEP, finite, utf8};
use super::limits::DEPTH_MAX;
use super::{Document, Kind, Number, Value, cbor};

/// Compact text. Russet writes this version, which every RedisJSON since 2.0 and valkey-json read.
pub(super) const TEXT_VERSION: u64 = 3;
/// CBOR, which Redis 8.8 and later write.
pub(super) const CBOR_VERSION: u64 = 4;

/// The node kinds of version 0.
mod node {
    pub(crate) const NULL: u64 = 1;
    pub(crate) const STRING: u64 = 2;
    pub(crate) const FLOAT: u64 = 4;
    pub(crate) const INTEGER: u64 = 8;
    pub(crate) const BOOLEAN: u64 = 16;
    pub(crate) const OBJECT: u64 = 32;
    pub(crate) const ARRAY: u64 = 64;
    pub(crate) const MEMBER: u64 = 128;
}

pub(super) fn load(fields: &mut dyn FieldReader, version: u64) -> Result<Document, &'static str> {
    let mut buffer = Vec::new();
    match version {
        0 => {
            let mut builder = Builder::default();
            load_node(fields, &mut builder, &mut buffer, 0)?;
            Ok(builder.finish())
        }
        2 | TEXT_VERSION => {
            let document = Document::parse(fields.string(&mut buffer)?)
                .map_err(|error| if error.to_string().starts_with("recursion") { TOO_DEEP } else { MALFORMED })?;
            // A version 2 value may be followed by the names of a search index and of one of its fields. Skip them.
            if version == 2 && fields.number()? != 0 {
                fields.string(&mut buffer)?;
                fields.string(&mut buffer)?;
            }
            Ok(document)
        }
        CBOR_VERSION => cbor::decode(fields.string(&mut buffer)?),
        _ => Err("an unknown encoding version of a JSON document"),
    }
}

/// Loads one node in encoding version 0. `depth` is the number of containers that enclose it.
fn load_node(
    fields: &mut dyn FieldReader,
    builder: &mut Builder,
    buffer: &mut Vec<u8>,
    depth: usize,
) -> Result<(), &'static str> {
    match fields.number()? {
        node::NULL => builder.scalar(Value::Null),
        node::STRING => builder.scalar(Value::String(utf8(fields.string(buffer)?)?)),
        node::FLOAT => builder.scalar(finite(fields.double()?)?),
        node::INTEGER => builder.scalar(Value::Number(Number::Int(fields.number()? as i64))),
        node::BOOLEAN => builder.scalar(Value::Bool(fields.string(buffer)? == b"1")),
        node::OBJECT | node::ARRAY if depth == DEPTH_MAX => return Err(TOO_DEEP),
        tag @ (node::OBJECT | node::ARRAY) => {
            let mut open = builder.open(if tag == node::OBJECT { Kind::Object } else { Kind::Array });
            for _ in 0..fields.number()? {
                if tag == node::OBJECT {
                    if fields.number()? != node::MEMBER {
                        return Err(MALFORMED);
                    }
                    builder.name(&mut open, utf8(fields.string(buffer)?)?);
                }
                load_node(fields, builder, buffer, depth + 1)?;
                builder.end_item(&mut open);
            }
            builder.close(open);
        }
        _ => return Err(MALFORMED),
    }
    Ok(())
}
