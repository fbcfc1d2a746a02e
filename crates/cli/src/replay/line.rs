//! Parses one line of MONITOR's output. The fuzz targets include this file, so it imports only `russet_core`.
//!
//! ```text
//! 1700000000.123456 [0 10.0.0.5:41234] "SET" "key" "a\x00b"
//! ```

use russet_core::config::words::split_words;

/// The error for arguments whose quotes do not pair up.
pub(super) const UNBALANCED: &str = "the arguments have unbalanced quotes";
/// A replay remembers many addresses. The longest real one has the path of a Unix socket, of about 100 bytes.
const ADDRESS_BYTES_MAX: usize = 256;

#[derive(Debug, PartialEq, Eq)]
pub(super) struct Line {
    pub(super) db: u16,
    /// The client's address, or `lua` for a script's own call.
    pub(super) client: Vec<u8>,
    /// The command and its arguments. Never empty.
    pub(super) words: Vec<Vec<u8>>,
}

/// Returns None for an empty line, and for the reply to MONITOR itself. An error never quotes the line, which may hold
/// secrets.
pub(super) fn parse_line(text: &[u8]) -> Result<Option<Line>, &'static str> {
    let text = text.trim_ascii();
    // A recording that was made without redis-cli has the protocol's prefix.
    let text = text.strip_prefix(b"+").unwrap_or(text);
    if text.is_empty() || text == b"OK" {
        return Ok(None);
    }
    let (time, rest) = split_at_first(text, b" [").ok_or("expected a time, and a client in brackets")?;
    if time.is_empty() || !time.iter().all(|byte| byte.is_ascii_digit() || *byte == b'.') {
        return Err("the line does not begin with a time");
    }
    // The address of an IPv6 client and the path of a Unix socket can contain brackets too.
    let (origin, command) = split_at_first(rest, b"] \"").ok_or("expected a quoted command after the client")?;
    let (db, client) = split_at_first(origin, b" ").ok_or("expected a database and a client")?;
    if client.len() > ADDRESS_BYTES_MAX {
        return Err("the client's address is too long");
    }
    let db =
        str::from_utf8(db).ok().and_then(|db| db.parse().ok()).ok_or("the database is not a number below 65536")?;
    let quoted = &rest[rest.len() - command.len() - 1..];
    if !quoted.ends_with(b"\"") || quoted.contains(&0) || quoted.contains(&b'\r') {
        return Err("the arguments are not quoted as MONITOR quotes them");
    }
    let words = split_words(quoted).map_err(|_| UNBALANCED)?;
    // Unescaped quotes can pair up by chance, and leave a word outside them.
    let gap_count = words.len().saturating_sub(1);
    let separators = quoted.split(|byte| *byte == b'"').filter(|part| *part == b" ");
    if separators.take(gap_count).count() < gap_count {
        return Err(UNBALANCED);
    }
    Ok(Some(Line { db, client: client.to_vec(), words }))
}

fn split_at_first<'a>(text: &'a [u8], separator: &[u8]) -> Option<(&'a [u8], &'a [u8])> {
    let mut start = 0;
    while !text.get(start..)?.starts_with(separator) {
        start += 1;
    }
    Some((&text[..start], &text[start + separator.len()..]))
}
