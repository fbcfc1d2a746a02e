//! The cursor argument of SCAN and its relatives.

use crate::base::number::{parse_i64, parse_u64};

/// Parses a cursor as Redis does: a negative integer in canonical form is invalid, and anything else follows C's
/// `strtoull`.
#[inline]
pub fn parse_scan_cursor(text: &[u8]) -> Option<u64> {
    parse_u64(text).or_else(|| parse_uncommon(text))
}

#[cold]
fn parse_uncommon(text: &[u8]) -> Option<u64> {
    if parse_i64(text).is_some() {
        return None;
    }
    let start = text.iter().position(|byte| !matches!(byte, b' ' | b'\t'..=b'\r'))?;
    let number = text[start..].split(|byte| *byte == 0).next()?;
    let digits = number.strip_prefix(b"+").or_else(|| number.strip_prefix(b"-")).unwrap_or(number);
    let zeros = digits.iter().take_while(|digit| **digit == b'0').count();
    let magnitude = parse_u64(&digits[zeros.min(digits.len().saturating_sub(1))..])?;
    Some(if number.starts_with(b"-") { magnitude.wrapping_neg() } else { magnitude })
}
