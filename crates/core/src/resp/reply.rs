//! The reply writer: one call per RESP element, in the protocol version that the client speaks.

use crate::base::shown::write_shown;
use crate::storage::{CompressedRef, Shared};

use super::output::{LongReply, Mark, Output, SHARE_MIN, SLICE_BYTES};

/// The header and the line end of a bulk string take at most this many bytes.
const FRAMING_BYTES_MAX: usize = 26;
/// A bulk string of this size is checked against the output's bound while it is copied.
const LONG_BULK_MIN: usize = 32 * 1024;

/// The protocol version of a connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Proto {
    #[default]
    Resp2,
    Resp3,
}

/// Writes one client's replies.
pub struct Reply<'a> {
    out: &'a mut Output,
    proto: Proto,
}

impl<'a> Reply<'a> {
    /// Appends to `out` in this protocol version.
    pub fn new(out: &'a mut Output, proto: Proto) -> Reply<'a> {
        Reply { out, proto }
    }

    /// The protocol version spoken.
    pub fn proto(&self) -> Proto {
        self.proto
    }

    /// Changes the protocol version, from the next element on (HELLO).
    pub fn set_proto(&mut self, proto: Proto) {
        self.proto = proto;
    }

    /// Is this RESP3?
    #[inline]
    pub fn is_resp3(&self) -> bool {
        self.proto == Proto::Resp3
    }

    /// The client's unsent output, to which this reply is appended.
    pub fn unsent(&self) -> &Output {
        self.out
    }

    /// The number of unsent bytes in the output.
    pub fn len(&self) -> usize {
        self.out.len()
    }

    /// Whether the output has reached the size of one slice. Generators of long replies use this to decide when to
    /// stop.
    #[inline]
    pub fn is_slice_full(&self) -> bool {
        self.len() >= SLICE_BYTES
    }

    /// Whether the output has exceeded its bound, so that the rest of the reply would be discarded.
    #[inline]
    pub fn has_overflowed(&self) -> bool {
        self.out.has_overflowed()
    }

    /// Removes and returns the bytes that were written since `len` returned `start`. They must not include a shared
    /// value.
    pub fn split_off(&mut self, start: usize) -> Vec<u8> {
        self.out.split_off(start)
    }

    #[cfg(test)]
    pub(super) fn output(&mut self) -> &mut Output {
        self.out
    }

    /// Appends bytes that are already encoded as RESP.
    #[inline]
    pub fn raw(&mut self, bytes: &[u8]) {
        self.out.reserve(bytes.len()).extend_from_slice(bytes);
    }

    #[inline]
    fn header(&mut self, kind: u8, number: i64) {
        if (0..10).contains(&number) {
            return self.raw(&[kind, b'0' + number as u8, b'\r', b'\n']);
        }
        write_header(self.out.reserve(FRAMING_BYTES_MAX), kind, number);
    }

    /// Moves a reply that was written elsewhere to the end of this one.
    pub fn append(&mut self, other: &mut Output) {
        self.out.append(other);
    }

    /// `+OK`.
    #[inline]
    pub fn ok(&mut self) {
        self.raw(b"+OK\r\n");
    }

    /// Writes a simple string, which must not contain CR or LF.
    pub fn simple(&mut self, text: &str) {
        let tail = self.out.reserve(text.len() + 3);
        tail.push(b'+');
        tail.extend_from_slice(text.as_bytes());
        tail.extend_from_slice(b"\r\n");
    }

    /// An error line. Only dispatch calls this; handlers return a `CommandError`. Line ends become spaces.
    pub fn error(&mut self, line: &str) {
        let tail = self.out.reserve(line.len() + 3);
        tail.push(b'-');
        let start = tail.len();
        write_shown(line, tail);
        for byte in tail[start..].iter_mut().filter(|byte| matches!(byte, b'\r' | b'\n')) {
            *byte = b' ';
        }
        tail.extend_from_slice(b"\r\n");
    }

    /// An integer.
    #[inline]
    pub fn int(&mut self, number: i64) {
        self.header(b':', number);
    }

    /// A bulk string.
    #[inline]
    pub fn bulk(&mut self, bytes: &[u8]) {
        let tail = self.out.tail();
        if tail.capacity() - tail.len() >= bytes.len() + FRAMING_BYTES_MAX {
            write_bulk(tail, bytes);
        } else {
            self.bulk_beyond_capacity(bytes);
        }
    }

    #[cold]
    fn bulk_beyond_capacity(&mut self, bytes: &[u8]) {
        if bytes.len() < LONG_BULK_MIN {
            write_bulk(self.out.reserve(bytes.len() + FRAMING_BYTES_MAX), bytes);
        } else {
            self.header(b'$', bytes.len() as i64);
            self.out.extend_long_line(bytes);
        }
    }

    /// Splits `bytes` into consecutive parts with the lengths in `lens`, and writes each part as a bulk string.
    pub fn bulks(&mut self, mut bytes: &[u8], lens: &[usize]) {
        for part in lens.iter().map_while(|&len| bytes.split_off(..len)) {
            write_bulk(self.out.reserve(part.len() + FRAMING_BYTES_MAX), part);
        }
    }

    /// Writes `text` as a bulk string, restoring the non-UTF-8 bytes that `base::shown` embedded in it.
    pub fn bulk_shown(&mut self, text: &str) {
        let mut bytes = Vec::with_capacity(text.len());
        write_shown(text, &mut bytes);
        self.bulk(&bytes);
    }

    /// A bulk string that is a number in decimal.
    pub fn bulk_int(&mut self, number: i64) {
        let mut digits = itoa::Buffer::new();
        self.bulk(digits.format(number).as_bytes());
    }

    /// A bulk string that is shared instead of copied if it is long.
    pub fn bulk_shared(&mut self, blob: &Shared<Vec<u8>>) {
        if blob.len() < SHARE_MIN {
            return self.bulk(blob);
        }
        self.header(b'$', blob.len() as i64);
        self.out.push_blob(blob.clone());
        self.raw(b"\r\n");
    }

    /// Decompresses `value`, and writes it as a bulk string.
    pub fn bulk_compressed(&mut self, value: CompressedRef<'_>) {
        self.header(b'$', value.plain_len() as i64);
        if self.out.has_overflowed() {
            self.out.discard(value.plain_len());
        } else {
            value.decompress_to(self.out.reserve(value.plain_len() + FRAMING_BYTES_MAX));
        }
        self.raw(b"\r\n");
    }

    /// Writes a long bulk string without copying it: `bytes` is moved into the output.
    pub fn bulk_owned(&mut self, bytes: Vec<u8>) {
        self.header(b'$', bytes.len() as i64);
        self.out.push_buffer(bytes);
        self.raw(b"\r\n");
    }

    /// Appends bytes that are already encoded as RESP, sharing them instead of copying.
    pub fn raw_shared(&mut self, bytes: &Shared<Vec<u8>>) {
        if !bytes.is_empty() {
            self.out.push_blob(bytes.clone());
        }
    }

    /// Appends a long reply, whose elements are generated incrementally as the client reads them.
    pub fn long(&mut self, long: Box<dyn LongReply>) {
        self.out.push_long(long);
    }

    /// Writes a null.
    #[inline]
    pub fn null(&mut self) {
        self.raw(if self.is_resp3() { b"_\r\n" } else { b"$-1\r\n" });
    }

    /// Writes a null array.
    pub fn null_array(&mut self) {
        self.raw(if self.is_resp3() { b"_\r\n" } else { b"*-1\r\n" });
    }

    /// The header of an array of `count` elements, which follow.
    #[inline]
    pub fn array(&mut self, count: usize) {
        self.header(b'*', count as i64);
    }

    /// Writes the header of a map of `count` pairs. In RESP2, it is an array of `2 * count` elements.
    pub fn map(&mut self, count: usize) {
        if self.is_resp3() { self.header(b'%', count as i64) } else { self.header(b'*', count as i64 * 2) }
    }

    /// Writes the header of a set. In RESP2, it is an array.
    pub fn set(&mut self, count: usize) {
        self.header(if self.is_resp3() { b'~' } else { b'*' }, count as i64);
    }

    /// Writes the header of an out-of-band push. In RESP2, it is an array.
    pub fn push(&mut self, count: usize) {
        self.header(if self.is_resp3() { b'>' } else { b'*' }, count as i64);
    }

    /// The header of an attribute, RESP3 only.
    pub fn attribute(&mut self, count: usize) {
        self.header(b'|', count as i64);
    }

    /// Writes a boolean. In RESP2, it is the integer 1 or 0.
    pub fn bool(&mut self, value: bool) {
        self.raw(match (self.is_resp3(), value) {
            (true, true) => b"#t\r\n",
            (true, false) => b"#f\r\n",
            (false, true) => b":1\r\n",
            (false, false) => b":0\r\n",
        });
    }

    /// Writes a double from its decimal text; in RESP2, as a bulk string.
    pub fn double_text(&mut self, text: &[u8]) {
        if !self.is_resp3() {
            return self.bulk(text);
        }
        let tail = self.out.reserve(text.len() + 3);
        tail.push(b',');
        tail.extend_from_slice(text);
        tail.extend_from_slice(b"\r\n");
    }

    /// Writes a big number from its decimal digits. In RESP2, it is a bulk string.
    pub fn big_number(&mut self, digits: &[u8]) {
        if !self.is_resp3() {
            return self.bulk(digits);
        }
        let tail = self.out.reserve(digits.len() + 3);
        tail.push(b'(');
        tail.extend_from_slice(digits);
        tail.extend_from_slice(b"\r\n");
    }

    /// Writes a verbatim string with its format (`txt`, `mkd`); in RESP2, as a bulk string.
    pub fn verbatim(&mut self, kind: &[u8; 3], text: &[u8]) {
        if !self.is_resp3() {
            return self.bulk(text);
        }
        self.header(b'=', text.len() as i64 + 4);
        let tail = self.out.reserve(text.len() + 6);
        tail.extend_from_slice(kind);
        tail.push(b':');
        tail.extend_from_slice(text);
        tail.extend_from_slice(b"\r\n");
    }

    /// Marks the position for an aggregate's header, which is inserted once the number of elements is known.
    pub fn mark(&self) -> Mark {
        self.out.mark()
    }

    fn insert_header(&mut self, mark: Mark, kind: u8, count: usize) {
        let mut line = Vec::with_capacity(24);
        line.push(kind);
        line.extend_from_slice(itoa::Buffer::new().format(count).as_bytes());
        line.extend_from_slice(b"\r\n");
        self.out.insert(mark, &line);
    }

    /// Puts an array header at a mark.
    pub fn array_at(&mut self, mark: Mark, count: usize) {
        self.insert_header(mark, b'*', count);
    }

    /// Puts a set header at a mark.
    pub fn set_at(&mut self, mark: Mark, count: usize) {
        self.insert_header(mark, if self.is_resp3() { b'~' } else { b'*' }, count);
    }

    /// Puts a map header of `count` pairs at a mark.
    pub fn map_at(&mut self, mark: Mark, count: usize) {
        if self.is_resp3() {
            self.insert_header(mark, b'%', count);
        } else {
            self.insert_header(mark, b'*', count * 2);
        }
    }

    /// Discards everything written since the mark.
    pub fn truncate(&mut self, mark: Mark) {
        self.out.truncate(mark);
    }
}

/// Appends a command as an array of bulk strings.
pub fn write_command(bytes: &mut Vec<u8>, argv: &[&[u8]]) {
    let len: usize = argv.iter().map(|arg| arg.len() + 16).sum();
    // Reserve some spare capacity, so that a short command after a huge one does not double the buffer.
    bytes.reserve(len + len / 64 + 32);
    match argv.len() {
        count @ 0..10 => bytes.extend_from_slice(&[b'*', b'0' + count as u8, b'\r', b'\n']),
        count => write_header(bytes, b'*', count as i64),
    }
    for arg in argv {
        write_bulk(bytes, arg);
    }
}

#[inline(always)]
fn write_bulk(tail: &mut Vec<u8>, bytes: &[u8]) {
    let len = bytes.len();
    match len {
        0..10 => tail.extend_from_slice(&[b'$', b'0' + len as u8, b'\r', b'\n']),
        10..100 => tail.extend_from_slice(&[b'$', b'0' + (len / 10) as u8, b'0' + (len % 10) as u8, b'\r', b'\n']),
        _ => write_header(tail, b'$', len as i64),
    }
    tail.extend_from_slice(bytes);
    tail.extend_from_slice(b"\r\n");
}

/// Writes a RESP header line: the type byte `kind`, a decimal number and CRLF.
fn write_header(tail: &mut Vec<u8>, kind: u8, number: i64) {
    // The buffer holds the type byte, a sign and up to 19 digits. It is filled backward from the CRLF.
    const LINE_END: usize = 21;
    let mut line = [b'\r'; LINE_END + 2];
    line[LINE_END + 1] = b'\n';
    let mut start = LINE_END - 1;
    let mut rest = number.unsigned_abs();
    while rest >= 10 {
        line[start] = b'0' + (rest % 10) as u8;
        start -= 1;
        rest /= 10;
    }
    line[start] = b'0' + rest as u8;
    start -= 1;
    if number < 0 {
        line[start] = b'-';
        start -= 1;
    }
    line[start] = kind;
    tail.extend_from_slice(&line[start..]);
}
