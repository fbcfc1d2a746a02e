//! The boundaries of RESP2 and RESP3 replies. Replies are relayed as bytes, so nothing is decoded.

use crate::base::number::parse_i64;

/// The type byte of the line that precedes a retryable refusal on a link. No command or script can produce it.
pub const REFUSAL_MARKER: u8 = b'@';

/// The bytes are not a reply.
#[derive(Debug, PartialEq, Eq)]
pub struct Malformed;

/// Finds the end of a reply that arrives in pieces, in linear time.
#[derive(Debug, Default)]
pub struct Scanner {
    offset: usize,
    /// The number of elements that remain after the one at `offset`.
    remaining: u64,
    /// Does the reply end at `offset`?
    is_last: bool,
}

impl Scanner {
    /// Returns the length of the reply at the start of `bytes`, or None if it is incomplete. After None, the next call
    /// must pass the same bytes with the new bytes appended.
    pub fn scan(&mut self, bytes: &[u8]) -> Result<Option<usize>, Malformed> {
        loop {
            let Some(rest) = bytes.get(self.offset..) else { return Ok(None) };
            if self.is_last {
                return Ok(Some(std::mem::take(self).offset));
            }
            let Some(newline) = memchr::memchr(b'\n', rest) else { return Ok(None) };
            let [kind, text @ .., b'\r'] = &rest[..newline] else { return Err(Malformed) };
            let number = || parse_i64(text).filter(|number| (-1..1 << 40).contains(number)).ok_or(Malformed);
            let (body, children) = match *kind {
                b'+' | b'-' | b':' | b',' | b'(' | b'#' | b'_' | REFUSAL_MARKER => (0, 0),
                b'$' | b'=' | b'!' => (usize::try_from(number()?).map_or(0, |len| len + 2), 0),
                b'*' | b'~' | b'>' => (0, number()?),
                b'%' => (0, 2 * number()?),
                b'|' => (0, 2 * number()? + 1),
                _ => return Err(Malformed),
            };
            self.offset += newline + 1 + body;
            match self.remaining.saturating_add(children.max(0) as u64).checked_sub(1) {
                Some(remaining) => self.remaining = remaining,
                None => self.is_last = true,
            }
        }
    }

    /// Call after `scan` has returned None for `len` bytes. Returns how many leading bytes the caller must omit from
    /// the next call.
    pub fn consume(&mut self, len: usize) -> usize {
        let consumed = self.offset.min(len);
        self.offset -= consumed;
        consumed
    }
}

/// The elements of a complete array, set, map or push. Any other reply has none.
pub fn elements(reply: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut rest = body(reply);
    std::iter::from_fn(move || rest.split_off(..Scanner::default().scan(rest).ok()??))
}

/// The bytes of all `elements`.
pub(crate) fn body(reply: &[u8]) -> &[u8] {
    if matches!(reply, [b'*' | b'~' | b'%' | b'>', ..]) { after_header(reply) } else { &[] }
}

/// Removes an attribute with one field from the start of a reply, and returns the field's name and value.
pub(crate) fn take_attribute<'a>(reply: &mut &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
    *reply = reply.strip_prefix(b"|1\r\n")?;
    let mut next = || reply.split_off(..Scanner::default().scan(reply).ok()??).map(text);
    next().zip(next())
}

/// The text of a one-line reply, or the content of a bulk string.
pub fn text(reply: &[u8]) -> &[u8] {
    let rest = if reply.starts_with(b"$") { after_header(reply) } else { reply.get(1..).unwrap_or_default() };
    rest.strip_suffix(b"\r\n").unwrap_or_default()
}

pub(crate) fn is_error(reply: &[u8]) -> bool {
    reply.starts_with(b"-")
}

pub(crate) fn is_null(reply: &[u8]) -> bool {
    matches!(reply, b"_\r\n" | b"$-1\r\n" | b"*-1\r\n")
}

fn after_header(reply: &[u8]) -> &[u8] {
    memchr::memchr(b'\n', reply).map_or(&[], |newline| &reply[newline + 1..])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_ends_at_its_last_byte_however_it_arrives() {
        let nested = "*3\r\n%1\r\n+k\r\n~0\r\n|1\r\n+a\r\n#t\r\n,1.5\r\n=5\r\ntxt:\n\r\n";
        for reply in ["+OK\r\n", "$-1\r\n", "*-1\r\n", "$0\r\n\r\n", "$4\r\n\r\n@\n\r\n", nested] {
            let mut scanner = Scanner::default();
            (0..reply.len()).for_each(|len| assert_eq!(scanner.scan(&reply.as_bytes()[..len]), Ok(None), "{reply}"));
            assert_eq!(scanner.scan(format!("{reply}:1\r\n").as_bytes()), Ok(Some(reply.len())));
        }
        assert_eq!(elements(nested.as_bytes()).count(), 3);
        assert_eq!(elements(b"~2\r\n+a\r\n+b\r\n").count(), 2);
    }

    #[test]
    fn other_bytes_are_malformed() {
        for bytes in ["\n", "\r\n", "+OK\n", "HTTP/1.1\r\n", "$-2\r\n", "%9223372036854775807\r\n", "*x\r\n"] {
            assert_eq!(Scanner::default().scan(bytes.as_bytes()), Err(Malformed), "{bytes}");
        }
    }
}
