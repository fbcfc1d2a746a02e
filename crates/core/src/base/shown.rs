//! Embeds a client's bytes in a message that is sent back to it. Messages are `String`s, but the bytes need not be
//! UTF-8 and must come back unchanged, so each invalid byte is mapped to a private-use character.

use std::fmt::Write;

/// The start of the private-use range: byte `n` maps to this code point plus `n`.
const FIRST: u32 = 0x10_ff00;
const LAST: u32 = FIRST + 0xff;

/// Converts bytes to message text. Stops at the first NUL, because Redis prints C strings.
pub fn shown(bytes: &[u8]) -> String {
    let bytes = bytes.split(|&byte| byte == 0).next().unwrap_or_default();
    let mut text = String::with_capacity(bytes.len());
    for chunk in bytes.utf8_chunks() {
        for c in chunk.valid().chars() {
            if is_private(c) {
                let mut utf8 = [0; 4];
                push_bytes(&mut text, c.encode_utf8(&mut utf8).as_bytes());
            } else {
                text.push(c);
            }
        }
        push_bytes(&mut text, chunk.invalid());
    }
    text
}

/// Appends a text, converting private-use characters back to the original bytes.
pub fn write_shown(text: &str, out: &mut Vec<u8>) {
    // In UTF-8, every character that stands for an invalid byte begins with 0xf4. A text without it needs no
    // conversion.
    if !text.as_bytes().contains(&0xf4) {
        return out.extend_from_slice(text.as_bytes());
    }
    let mut utf8 = [0; 4];
    for c in text.chars() {
        if is_private(c) {
            out.push((u32::from(c) - FIRST) as u8);
        } else {
            out.extend_from_slice(c.encode_utf8(&mut utf8).as_bytes());
        }
    }
}

fn is_private(c: char) -> bool {
    (FIRST..=LAST).contains(&u32::from(c))
}

fn push_bytes(text: &mut String, bytes: &[u8]) {
    for &byte in bytes {
        let private = char::from_u32(FIRST + u32::from(byte)).unwrap_or(char::REPLACEMENT_CHARACTER);
        // Writing to a String cannot fail.
        let _ = text.write_char(private);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arbitrary_bytes_round_trip_through_error_text() {
        for bytes in [
            &b"plain"[..],
            b"\xff\xfe",
            "\u{e4}\u{20ac}\u{10ffff}\u{10ff00}".as_bytes(),
            b"a\xc3",
            b"\xf4\x8f\xbf",
            b"",
        ] {
            let mut out = b"-".to_vec();
            write_shown(&format!("x{}y", shown(bytes)), &mut out);
            assert_eq!(out, [b"-x", bytes, b"y"].concat());
        }
        assert_eq!(shown(b"ab\0cd"), "ab");
    }
}
