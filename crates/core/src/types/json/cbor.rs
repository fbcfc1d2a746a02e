//! The CBOR (RFC 8949) that Redis 8.8 and later save, with the little-endian typed arrays of RFC 8746.

use super::builder::Builder;
use super::decoding::{MALFORMED, TOO_DEEP, finite, utf8};
use super::limits::DEPTH_MAX;
use super::precision::{Precision, half_to_f32};
use super::{Document, Kind, Number, Value};

const BYTES: u8 = 2;
const TEXT: u8 = 3;
/// The CBOR "additional information" value that marks a container of indefinite length, which ends with `BREAK`.
const INDEFINITE: u8 = 31;
const BREAK: u8 = 0xff;
/// Redis's tag for an array of bfloat16.
const BFLOAT16_ARRAY: u64 = 65_536;

type Result<T> = std::result::Result<T, &'static str>;

pub(super) fn decode(input: &[u8]) -> Result<Document> {
    let mut decoder = Decoder { input, builder: Builder::for_input(input.len()) };
    decoder.value(0)?;
    if decoder.input.is_empty() { Ok(decoder.builder.finish()) } else { Err(MALFORMED) }
}

struct Decoder<'a> {
    input: &'a [u8],
    builder: Builder,
}

impl<'a> Decoder<'a> {
    /// Decodes one value, which is nested in `depth` containers.
    fn value(&mut self, depth: usize) -> Result<()> {
        let (major, info, argument) = self.head()?;
        let scalar = match (major, info) {
            (4..=6, _) if depth == DEPTH_MAX => return Err(TOO_DEEP),
            (4, _) => return self.container(Kind::Array, (info != INDEFINITE).then_some(argument), depth),
            (5, _) => return self.container(Kind::Object, (info != INDEFINITE).then_some(argument), depth),
            (_, INDEFINITE) => return Err(MALFORMED),
            (0, _) => Value::Number(Number::unsigned(argument)),
            (1, _) => Value::Number(Number::Int(!i64::try_from(argument).map_err(|_| MALFORMED)?)),
            (TEXT, _) => Value::String(utf8(self.take(argument)?)?),
            (6, _) => return self.typed_array(argument),
            (7, 20) => Value::Bool(false),
            (7, 21) => Value::Bool(true),
            (7, 22) => Value::Null,
            (7, 25) => finite(half_to_f32(argument as u16).into())?,
            (7, 26) => finite(f32::from_bits(argument as u32).into())?,
            (7, 27) => finite(f64::from_bits(argument))?,
            _ => return Err(MALFORMED),
        };
        self.builder.scalar(scalar);
        Ok(())
    }

    fn container(&mut self, kind: Kind, len: Option<u64>, depth: usize) -> Result<()> {
        let mut open = self.builder.open(kind);
        for _ in 0..len.unwrap_or(u64::MAX) {
            if let (None, [BREAK, rest @ ..]) = (len, self.input) {
                self.input = rest;
                break;
            }
            if kind == Kind::Object {
                let name = utf8(self.string(TEXT)?)?;
                self.builder.name(&mut open, name);
            }
            self.value(depth + 1)?;
            self.builder.end_item(&mut open);
        }
        self.builder.close(open);
        Ok(())
    }

    fn typed_array(&mut self, tag: u64) -> Result<()> {
        let width = match tag {
            64 | 72 => 1,
            69 | 77 | 84 | BFLOAT16_ARRAY => 2,
            70 | 78 | 85 => 4,
            71 | 79 | 86 => 8,
            _ => return Err(MALFORMED),
        };
        let elements = self.string(BYTES)?.chunks_exact(width);
        if !elements.remainder().is_empty() {
            return Err(MALFORMED);
        }
        let mut open = self.builder.open(Kind::Array);
        let unused_bits = 64 - 8 * width;
        for element in elements {
            let bits = element.iter().rev().fold(0, |bits, byte| bits << 8 | u64::from(*byte));
            self.builder.scalar(match tag {
                64..=71 => Value::Number(Number::unsigned(bits)),
                72..=79 => Value::Number(Number::Int((bits << unused_bits) as i64 >> unused_bits)),
                84 => finite(Precision::Fp16.shortest(half_to_f32(bits as u16).into()))?,
                85 => finite(Precision::Fp32.shortest(f32::from_bits(bits as u32).into()))?,
                86 => finite(f64::from_bits(bits))?,
                _ => finite(Precision::Bf16.shortest(f32::from_bits((bits as u32) << 16).into()))?,
            });
            self.builder.end_item(&mut open);
        }
        self.builder.close(open);
        Ok(())
    }

    /// A string of this major type.
    fn string(&mut self, major: u8) -> Result<&'a [u8]> {
        match self.head()? {
            (found, info, len) if found == major && info != INDEFINITE => self.take(len),
            _ => Err(MALFORMED),
        }
    }

    /// The major type, the additional information and the argument of the next data item.
    fn head(&mut self) -> Result<(u8, u8, u64)> {
        let first = self.take(1)?[0];
        let info = first & 31;
        let argument = match info {
            0..24 | INDEFINITE => info.into(),
            24..28 => self.take(1 << (info - 24))?.iter().fold(0, |value, byte| value << 8 | u64::from(*byte)),
            _ => return Err(MALFORMED),
        };
        Ok((first >> 5, info, argument))
    }

    fn take(&mut self, len: u64) -> Result<&'a [u8]> {
        let split = usize::try_from(len).ok().and_then(|len| self.input.split_at_checked(len));
        let (taken, rest) = split.ok_or(MALFORMED)?;
        self.input = rest;
        Ok(taken)
    }
}
