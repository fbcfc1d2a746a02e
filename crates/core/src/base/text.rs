//! Byte-order marks and line endings in text files.

use std::borrow::Cow;

use encoding_rs::{Encoding, UTF_8};

/// The text of a file without its byte-order mark, converted to UTF-8 if the mark announces UTF-16. Any other content
/// keeps its bytes, because passwords and scripts need not be valid UTF-8.
pub fn decode(content: &[u8]) -> Cow<'_, [u8]> {
    let (encoding, mark_len) = Encoding::for_bom(content).unwrap_or((UTF_8, 0));
    let text = &content[mark_len..];
    if encoding == UTF_8 {
        return text.into();
    }
    encoding.decode_without_bom_handling(text).0.into_owned().into_bytes().into()
}

/// Like `decode`, for input that is never converted: it may hold a password, or be only the start of a stream.
///
/// # Errors
/// If the file is in UTF-16, as shown by its byte-order mark or by a zero byte in its first character.
pub fn without_mark(content: &[u8]) -> Result<&[u8], &'static str> {
    let (encoding, mark_len) = Encoding::for_bom(content).unwrap_or((UTF_8, 0));
    if encoding != UTF_8 || matches!(content, [0, 1..=255, ..] | [1..=255, 0, ..]) {
        return Err("the file is UTF-16: save it as UTF-8");
    }
    Ok(&content[mark_len..])
}

/// Replaces each CR with LF if the text has no LF at all. A comment would otherwise extend to the end of the file.
pub fn with_line_feeds(text: &[u8]) -> Vec<u8> {
    if text.contains(&b'\n') {
        return text.to_vec();
    }
    text.iter().map(|&byte| if byte == b'\r' { b'\n' } else { byte }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_that_are_not_utf_8_are_kept() {
        for content in [&b"caf\xe9"[..], b"\xef\xbb\xbfcaf\xe9"] {
            assert_eq!(*decode(content), *b"caf\xe9");
            assert_eq!(without_mark(content), Ok(&b"caf\xe9"[..]));
        }
    }

    #[test]
    fn a_byte_order_mark_is_stripped_and_utf_16_is_refused() {
        for (content, text) in
            [(&b""[..], &b""[..]), (b"a", b"a"), (b"\xef\xbb\xbfport 1", b"port 1"), (b"\xef\xbb", b"\xef\xbb")]
        {
            assert_eq!(without_mark(content), Ok(text));
        }
        for wide in ["port 1", "\u{feff}port 1"] {
            let little: Vec<u8> = wide.encode_utf16().flat_map(u16::to_le_bytes).collect();
            let big: Vec<u8> = wide.encode_utf16().flat_map(u16::to_be_bytes).collect();
            assert!(without_mark(&little).is_err() && without_mark(&big).is_err());
        }
    }
}
