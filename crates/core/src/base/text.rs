//! Byte-order marks and line endings in text files.

const UTF_8: &[u8] = b"\xef\xbb\xbf";

/// The text of a file without the byte-order mark that editors on Windows put before it.
///
/// # Errors
/// If the file is in UTF-16, as shown by its byte-order mark or by a zero byte in its first character.
pub fn without_mark(content: &[u8]) -> Result<&[u8], &'static str> {
    if matches!(content, [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [0, 1..=255, ..] | [1..=255, 0, ..]) {
        return Err("the file is UTF-16: save it as UTF-8");
    }
    Ok(content.strip_prefix(UTF_8).unwrap_or(content))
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
