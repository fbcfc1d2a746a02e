//! Converts a value of the binlog into the form that its [`ColumnKind`] states, which is the same for all databases.

use std::io::Write;

use encoding_rs::Encoding;
use mysql_common::io::ParseBuf;

use super::rows::{Layout, little_endian};
#[cfg(doc)]
use crate::rules::ColumnKind;

/// A decimal is stored in groups of nine digits.
const GROUP_DIGITS: u8 = 9;

/// The meaning of a column's bytes. The catalog states it, because MySQL and MariaDB differ in how their logs do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Form {
    Signed,
    Unsigned,
    Bit,
    /// Text, or the label of an enum.
    Text(&'static Encoding),
    Binary,
    /// MariaDB's type of that name.
    Uuid,
    Date,
    Decimal,
}

impl Form {
    /// Appends the converted value. Returns None if the log has the column with another type.
    pub(super) fn convert(self, layout: Layout, labels: &[u8], value: &[u8], out: &mut Vec<u8>) -> Option<()> {
        match (self, layout) {
            (Form::Signed, Layout::Integer { bytes }) => {
                let unused_bits = 64 - 8 * bytes;
                let number = (little_endian(value) << unused_bits).cast_signed() >> unused_bits;
                out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes());
            }
            (Form::Unsigned, Layout::Integer { .. }) | (Form::Bit, Layout::Bit { bytes: 1 }) => {
                out.extend_from_slice(itoa::Buffer::new().format(little_endian(value)).as_bytes());
            }
            (Form::Text(encoding), Layout::Variable { .. } | Layout::Padded { .. }) => decode(encoding, value, out)?,
            (Form::Text(encoding), Layout::Enum { .. }) => decode(encoding, label(labels, little_endian(value))?, out)?,
            (Form::Binary, Layout::Variable { .. }) => write!(out, "\\x{}", hex::encode(value)).ok()?,
            (Form::Binary, Layout::Padded { bytes }) => write!(out, "\\x{}", padded_hex(value, bytes)).ok()?,
            (Form::Uuid, Layout::Padded { bytes: 16 }) => {
                let hex = padded_hex(value, 16);
                write!(out, "{}-{}-{}-{}-{}", &hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]).ok()?;
            }
            (Form::Date, Layout::Date) => {
                let date = little_endian(value);
                write!(out, "{:04}-{:02}-{:02}", date >> 9, date >> 5 & 15, date & 31).ok()?;
            }
            (Form::Decimal, Layout::Decimal { precision, scale }) => {
                write_decimal(value, precision.checked_sub(scale)?, scale, out)?;
            }
            _ => return None,
        }
        Some(())
    }
}

/// The bytes that this many digits take, on one side of a decimal's point.
pub(super) fn decimal_bytes(digits: u8) -> usize {
    4 * usize::from(digits / GROUP_DIGITS) + usize::from(digits % GROUP_DIGITS).div_ceil(2)
}

fn decode(encoding: &'static Encoding, text: &[u8], out: &mut Vec<u8>) -> Option<()> {
    out.extend_from_slice(encoding.decode_without_bom_handling_and_without_replacement(text)?.as_bytes());
    Some(())
}

/// Labels count from one. Zero is the empty text, which stands for an invalid value.
fn label(labels: &[u8], number: u64) -> Option<&[u8]> {
    let mut reader = ParseBuf(labels);
    (0..number).try_fold(&[][..], |_, _| reader.checked_eat_lenenc_str())
}

/// The log omits the trailing zero bytes of `BINARY(n)`.
fn padded_hex(value: &[u8], bytes: usize) -> String {
    format!("{:0<width$}", hex::encode(value), width = 2 * bytes)
}

/// The groups are big-endian, and the outer ones may be shorter. The first bit is set unless the number is negative,
/// and a negative number has all its other bits inverted.
fn write_decimal(value: &[u8], integer_digits: u8, fraction_digits: u8, out: &mut Vec<u8>) -> Option<()> {
    let is_negative = value.first()? & 0x80 == 0;
    let mut bytes: Vec<u8> = value.iter().map(|&byte| if is_negative { !byte } else { byte }).collect();
    bytes[0] &= 0x7f;
    let mut reader = ParseBuf(&bytes);
    let mut group = |digits: u8| {
        let number = reader.checked_eat(decimal_bytes(digits))?.iter().fold(0, |sum, &byte| sum << 8 | u32::from(byte));
        Some(if digits == 0 { String::new() } else { format!("{number:0width$}", width = digits.into()) })
    };
    let full_groups = |digits: u8| std::iter::repeat_n(GROUP_DIGITS, (digits / GROUP_DIGITS).into());
    let integer_groups = [integer_digits % GROUP_DIGITS].into_iter().chain(full_groups(integer_digits));
    let integer: String = integer_groups.map(&mut group).collect::<Option<_>>()?;
    let fraction_groups = full_groups(fraction_digits).chain([fraction_digits % GROUP_DIGITS]);
    let fraction: String = fraction_groups.map(&mut group).collect::<Option<_>>()?;
    let sign = if is_negative { "-" } else { "" };
    let point = if fraction.is_empty() { "" } else { "." };
    write!(out, "{sign}{:0>1}{point}{fraction}", integer.trim_start_matches('0')).ok()
}
