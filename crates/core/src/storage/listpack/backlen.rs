//! The entries on whose backlen servers disagree: those with a body of 16,383, 2,097,151 or 268,435,455 bytes.
//!
//! Russet and Redis before 8.8 write the *wide* form, which starts with a zero byte. Redis 8.8 and Valkey 9.1 omit that
//! byte, and misread the wide form. Loading converts to the wide form, and saving avoids listpacks for such elements.

use super::entry::{backlen_bytes, checked_body_bytes};
use super::{Element, HEADER, write_total};

/// The shortest text with a disputed backlen.
pub const DISPUTED_BYTES_MIN: usize = 16_383 - STRING_HEAD_BYTES;
const STRING_HEAD_BYTES: usize = 5;

/// Whether servers disagree on the backlen of this element.
#[inline]
pub fn is_disputed(element: Element<'_>) -> bool {
    matches!(element, Element::Str(text) if is_disputed_body(text.len() + STRING_HEAD_BYTES))
}

/// A copy of an untrusted listpack in which every backlen is wide; None if there is nothing to convert. The result must
/// still be validated.
pub fn widened(bytes: &[u8]) -> Option<Vec<u8>> {
    if bytes.len() <= DISPUTED_BYTES_MIN || u32::from_le_bytes(*bytes.first_chunk()?) as usize != bytes.len() {
        return None;
    }
    let mut wide = Vec::new();
    let mut copied = 0;
    let mut at = HEADER;
    while let Some(body) = bytes.get(at..).and_then(checked_body_bytes) {
        let backlen_at = at + body;
        at = backlen_at + backlen_bytes(body);
        if is_disputed_body(body) && bytes.get(backlen_at) == Some(&0x7f) {
            wide.reserve(bytes.len() - copied + 1);
            wide.extend_from_slice(&bytes[copied..backlen_at]);
            wide.extend_from_slice(&[0, 0xff]);
            copied = backlen_at + 1;
            at -= 1;
        }
    }
    if wide.is_empty() {
        return None;
    }
    wide.extend_from_slice(&bytes[copied..]);
    let total = u32::try_from(wide.len()).ok()?;
    write_total(&mut wide, total as usize);
    Some(wide)
}

fn is_disputed_body(body: usize) -> bool {
    matches!(body, 16_383 | 2_097_151 | 268_435_455)
}

#[cfg(test)]
mod tests {
    use super::super::{EMPTY, from_elements, validate};
    use super::*;

    #[test]
    #[cfg_attr(miri, ignore = "slow")]
    fn narrow_backlens_are_widened_and_nothing_else_changes() {
        for len in [16_378, 2_097_146] {
            let text = vec![0x7f; len];
            let wide = from_elements([Element::Str(&text), Element::Int(7), Element::Str(&text)].into_iter());
            let zeros =
                (EMPTY.len() + STRING_HEAD_BYTES..wide.len()).rev().filter(|&at| wide[at..].starts_with(&[0, 0xff]));
            let mut narrow = wide.clone();
            zeros.for_each(|at| drop(narrow.splice(at..at + 2, [0x7f])));
            write_total(&mut narrow, wide.len() - 2);
            assert!(validate(&narrow).is_err() && widened(&narrow) == Some(wide.clone()));
            assert_eq!((widened(&wide), widened(&narrow[..len + 20])), (None, None));
            assert!(is_disputed(Element::Str(&text)) && !is_disputed(Element::Str(&text[1..])));
        }
    }
}
