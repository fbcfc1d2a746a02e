//! Bytes of the RDB format, read from memory or from a stream. Resident memory grows with the bytes read, never with a
//! declared length.

use std::borrow::Cow;
use std::io::Read;

use crate::base::{LzfStream, crc, lzf};
use crate::storage::{PagedBytes, TOO_LARGE};

use super::compressed::{Codec, Frame, FrameInput};
use super::{BadFormat, UNEXPECTED_EOF};

/// How much is read from a stream at a time.
const STEP_BYTES: usize = 256 * 1024;
/// A bound on LZF's expansion ratio: a back-reference of three bytes yields up to 264.
const UNPACK_MAX: u64 = 90;
/// A string of this length is read in parts, directly into the allocation that keeps it.
pub(super) const LONG_BYTES: usize = 1 << 20;
/// The most address space that is reserved for a long string before its bytes have arrived.
pub(super) const RESERVED_BYTES_MAX: usize = 1 << 30;
const CORRUPT: &str = "corrupt compressed string";

/// A buffered input with its read offset.
pub struct Reader<'a> {
    source: Option<Box<dyn Read + Send + 'a>>,
    /// The decoder that replaces `source` while a compressed frame is read. Offsets then count decompressed bytes.
    frame: Option<Box<Frame<'a>>>,
    window: Cow<'a, [u8]>,
    at: usize,
    /// The input offset of the first byte in `window`.
    start: u64,
    /// The offset of the end of the input, if it is known.
    end: Option<u64>,
    /// The checksum of all bytes before the buffer, and of the first `summed` bytes in it.
    crc: u64,
    summed: usize,
    failure: Option<std::io::Error>,
}

/// A length, or the tag of a special string encoding.
enum Length {
    Plain(u64),
    Encoded(u8),
}

/// The header of a string.
#[derive(Clone, Copy)]
pub(super) enum StringHead {
    Number(i64),
    Plain(usize),
    Compressed { packed: usize, len: usize },
}

impl<'a> Reader<'a> {
    /// Reads these bytes.
    pub fn of_bytes(bytes: &'a [u8]) -> Reader<'a> {
        Reader {
            source: None,
            frame: None,
            window: Cow::Borrowed(bytes),
            at: 0,
            start: 0,
            end: Some(bytes.len() as u64),
            crc: 0,
            summed: 0,
            failure: None,
        }
    }

    /// Reads a stream, whose `size` may be unknown.
    pub fn of_stream(source: Box<dyn Read + Send + 'a>, size: Option<u64>) -> Reader<'a> {
        Reader { source: Some(source), window: Cow::Owned(Vec::new()), end: size, ..Reader::of_bytes(&[]) }
    }

    /// A second reader over the buffered, unread bytes. Reading from it does not advance this reader.
    pub(super) fn lookahead(&self) -> Reader<'_> {
        Reader::of_bytes(&self.window[self.at..])
    }

    /// Moves `count` buffered bytes into a new reader, and appends the byte `last` to them.
    pub(super) fn split_off(&mut self, count: usize, last: u8) -> Reader<'static> {
        let start = self.offset();
        let window = [&self.window[self.at..][..count], &[last]].concat();
        self.at += count;
        Reader { start, end: Some(self.offset() + 1), window: Cow::Owned(window), ..Reader::of_bytes(&[]) }
    }

    /// The offset of the next byte.
    pub(crate) fn offset(&self) -> u64 {
        self.start + self.at as u64
    }

    /// Like `offset`, but counts compressed bytes within a frame.
    pub(super) fn file_offset(&self) -> u64 {
        self.frame.as_ref().map_or(self.offset(), |frame| frame.offset())
    }

    /// Consumes `prefix` if the input continues with it. Returns whether it did.
    pub(super) fn skip_prefix(&mut self, prefix: &[u8]) -> bool {
        let Ok(is_next) = self.take(prefix.len()).map(|next| next == prefix) else { return false };
        if !is_next {
            self.at -= prefix.len();
        }
        is_next
    }

    /// Continues with the content of the compressed frame that comes next.
    pub(super) fn enter_frame(&mut self, codec: Codec) {
        let offset = self.offset();
        let (rest, source) = std::mem::replace(self, Reader::of_bytes(&[])).into_rest();
        let file = Box::new(std::io::Cursor::new(rest).chain(source.unwrap_or_else(|| Box::new(std::io::empty()))));
        self.frame = Some(Box::new(Frame::new(codec, FrameInput { file, offset })));
        self.end = None;
    }

    /// Verifies that the current frame has no unread content, and continues with the input after the frame. Returns
    /// false if no frame is being read.
    pub(super) fn leave_frame(&mut self) -> Result<bool, BadFormat> {
        if self.frame.is_some() && !self.is_at_end() {
            return Err(self.bad("trailing bytes in the compressed frame"));
        }
        let Some(frame) = self.frame.take() else { return Ok(false) };
        let FrameInput { file, offset } = frame.into_input();
        *self = Reader { start: offset, ..Reader::of_stream(file, None) };
        Ok(true)
    }

    /// The I/O error that caused the last failure, if any.
    pub(crate) fn take_failure(&mut self) -> Option<std::io::Error> {
        self.failure.take()
    }

    /// An error at the current offset.
    pub(crate) fn bad(&self, what: &'static str) -> BadFormat {
        BadFormat { offset: self.offset() as usize, what }
    }

    /// An upper bound of the remaining bytes.
    pub(crate) fn left(&self) -> u64 {
        self.end.map_or(u64::MAX, |end| end.saturating_sub(self.offset()))
    }

    /// The checksum of all that was read so far.
    pub(crate) fn checksum(&mut self) -> u64 {
        self.crc = crc::crc64(self.crc, &self.window[self.summed..self.at]);
        self.summed = self.at;
        self.crc
    }

    /// Ensures that `count` bytes from the current position are buffered, if the input has that many.
    #[cold]
    fn fill(&mut self, count: usize) -> Result<(), BadFormat> {
        if (self.source.is_none() && self.frame.is_none()) || count as u64 > self.left() {
            return Err(self.bad(UNEXPECTED_EOF));
        }
        self.checksum();
        let window = self.window.to_mut();
        window.drain(..self.at);
        self.start += self.at as u64;
        self.at = 0;
        self.summed = 0;
        while window.len() < count {
            let from = window.len();
            let step = STEP_BYTES.max(window.len() / 4);
            window.resize(from + step, 0);
            let read = match (&mut self.source, &mut self.frame) {
                (Some(source), _) => source.read(&mut window[from..]),
                (_, Some(frame)) => frame.read(&mut window[from..]),
                _ => Ok(0),
            };
            window.truncate(from + read.as_ref().copied().unwrap_or(0));
            match read {
                Ok(0) => return Err(BadFormat { offset: self.start as usize + from, what: UNEXPECTED_EOF }),
                Ok(_) => {}
                Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
                Err(error) => {
                    self.failure = Some(error);
                    return Err(BadFormat { offset: self.start as usize + from, what: "the file cannot be read" });
                }
            }
        }
        Ok(())
    }

    /// The next bytes.
    ///
    /// # Errors
    /// If fewer than `count` bytes remain.
    #[inline]
    pub fn take(&mut self, count: usize) -> Result<&[u8], BadFormat> {
        if self.window.len() - self.at < count {
            self.fill(count)?;
        }
        let from = self.at;
        self.at += count;
        Ok(&self.window[from..self.at])
    }

    /// Is everything read?
    pub(crate) fn is_at_end(&mut self) -> bool {
        self.at == self.window.len() && self.fill(1).is_err() && self.failure.is_none()
    }

    /// Returns the unconsumed buffered bytes, and the stream.
    pub(crate) fn into_rest(self) -> (Vec<u8>, Option<Box<dyn Read + Send + 'a>>) {
        (self.window[self.at..].to_vec(), self.source)
    }

    /// The next `N` bytes.
    ///
    /// # Errors
    /// As `take`.
    #[inline]
    pub(crate) fn array<const N: usize>(&mut self) -> Result<[u8; N], BadFormat> {
        let mut array = [0; N];
        array.copy_from_slice(self.take(N)?);
        Ok(array)
    }

    #[inline(always)]
    fn length(&mut self) -> Result<Length, BadFormat> {
        let [first] = self.array()?;
        Ok(match (first >> 6, first) {
            (0, _) => Length::Plain(u64::from(first & 63)),
            (1, _) => {
                let [second] = self.array()?;
                Length::Plain(u64::from(first & 63) << 8 | u64::from(second))
            }
            (3, _) => Length::Encoded(first & 63),
            (_, 0x80) => Length::Plain(u64::from(u32::from_be_bytes(self.array()?))),
            (_, 0x81) => Length::Plain(u64::from_be_bytes(self.array()?)),
            _ => return Err(self.bad("unknown length encoding")),
        })
    }

    /// A length-encoded number.
    ///
    /// # Errors
    /// If it is malformed or truncated.
    pub fn number(&mut self) -> Result<u64, BadFormat> {
        match self.length()? {
            Length::Plain(number) => Ok(number),
            Length::Encoded(_) => Err(self.bad("a string where a length should be")),
        }
    }

    /// The next number if it has the 64-bit form, without consuming it.
    pub(super) fn peek_wide_number(&mut self) -> Option<u64> {
        let [form, number @ ..] = self.array::<9>().ok()?;
        self.at -= 9;
        (form == 0x81).then_some(u64::from_be_bytes(number))
    }

    /// Reads the number of elements in a collection. `least` is the minimum encoded size of one element, in bytes.
    ///
    /// # Errors
    /// If the remaining input cannot hold that many.
    pub(crate) fn count(&mut self, least: u64) -> Result<usize, BadFormat> {
        let count = self.number()?;
        if count > self.left() / least {
            return Err(self.bad("more elements than bytes"));
        }
        usize::try_from(count).map_err(|_| self.bad("more elements than bytes"))
    }

    fn size(&mut self) -> Result<usize, BadFormat> {
        let size = self.number()?;
        usize::try_from(size).map_err(|_| self.bad("a string too long"))
    }

    /// Reads a string, decompresses it if necessary, and appends it to `out`.
    ///
    /// # Errors
    /// If it is malformed or truncated.
    pub(crate) fn string_to(&mut self, out: &mut Vec<u8>) -> Result<(), BadFormat> {
        let head = self.string_head()?;
        self.string_body_to(head, out)
    }

    /// Reads the header of a string. The caller must read its body next.
    #[inline(always)]
    pub(super) fn string_head(&mut self) -> Result<StringHead, BadFormat> {
        Ok(match self.length()? {
            Length::Plain(len) if len > self.left() => return Err(self.bad(UNEXPECTED_EOF)),
            Length::Plain(len) => StringHead::Plain(usize::try_from(len).map_err(|_| self.bad("a string too long"))?),
            Length::Encoded(0) => StringHead::Number(i8::from_le_bytes(self.array()?).into()),
            Length::Encoded(1) => StringHead::Number(i16::from_le_bytes(self.array()?).into()),
            Length::Encoded(2) => StringHead::Number(i32::from_le_bytes(self.array()?).into()),
            Length::Encoded(3) => {
                let packed = self.size()?;
                let len = self.size()?;
                if len as u64 > (packed as u64).saturating_mul(UNPACK_MAX).saturating_add(64) {
                    return Err(self.bad("a compressed string that is too short for its declared length"));
                }
                if packed as u64 > self.left() {
                    return Err(self.bad(UNEXPECTED_EOF));
                }
                StringHead::Compressed { packed, len }
            }
            Length::Encoded(_) => return Err(self.bad("unknown string encoding")),
        })
    }

    /// Appends the string that has this header to `out`.
    #[inline(always)]
    pub(super) fn string_body_to(&mut self, head: StringHead, out: &mut Vec<u8>) -> Result<(), BadFormat> {
        match head {
            StringHead::Number(number) => out.extend_from_slice(itoa::Buffer::new().format(number).as_bytes()),
            StringHead::Plain(len @ LONG_BYTES..) | StringHead::Compressed { len: len @ LONG_BYTES.., .. } => {
                // If the capacity cannot be reserved, it grows with the bytes that arrive.
                let _ = out.try_reserve_exact(len.min(RESERVED_BYTES_MAX));
                self.long_body(head, &mut |part| out.extend_from_slice(part))?;
            }
            StringHead::Plain(len) => out.extend_from_slice(self.take(len)?),
            StringHead::Compressed { packed, len } => {
                if lzf::decompress_to(self.take(packed)?, len, out).is_err() {
                    return Err(self.bad(CORRUPT));
                }
            }
        }
        Ok(())
    }

    /// Passes the string that has this header to `visit` in parts, which together never exceed its declared length.
    #[cold]
    pub(super) fn long_body(&mut self, head: StringHead, visit: &mut dyn FnMut(&[u8])) -> Result<(), BadFormat> {
        let (mut stored, mut plain, mut stream) = match head {
            StringHead::Number(_) => return Err(self.bad("a number where a long string should be")),
            StringHead::Plain(len) => (len, len, None),
            StringHead::Compressed { packed, len } => (packed, len, Some(LzfStream::default())),
        };
        while stored > 0 {
            let count = stored.min(STEP_BYTES);
            let input = self.take(count)?;
            let step = stream.as_mut().map_or(Ok((count, input)), |stream| stream.step(input));
            let Some((used, part)) = step.ok().filter(|(_, part)| part.len() <= plain) else {
                return Err(self.bad(CORRUPT));
            };
            visit(part);
            stored -= used;
            plain -= part.len();
            self.at -= count - used;
        }
        if plain == 0 { Ok(()) } else { Err(self.bad(CORRUPT)) }
    }

    /// Skips a string without checking its content. Returns its declared uncompressed length.
    pub(super) fn skip_string(&mut self) -> Result<usize, BadFormat> {
        let (stored, plain) = match self.length()? {
            Length::Plain(len) => (len as usize, len as usize),
            Length::Encoded(width @ 0..3) => (1 << width, 1 << width),
            Length::Encoded(3) => (self.size()?, self.size()?),
            Length::Encoded(_) => return Err(self.bad("unknown string encoding")),
        };
        self.take(stored).map(|_| plain)
    }

    /// Reads a string of at most `len_max` bytes into a paged array, decompressing it without a contiguous copy.
    pub(super) fn paged_string(&mut self, len_max: usize) -> Result<PagedBytes, &'static str> {
        let what = |bad: BadFormat| bad.what;
        match self.length().map_err(what)? {
            Length::Plain(len) if len > self.left() => Err(UNEXPECTED_EOF),
            Length::Plain(len) if len > len_max as u64 => Err(TOO_LARGE),
            Length::Plain(len) => PagedBytes::from_chunks(len as usize, TOO_LARGE, |chunk| {
                self.take(chunk.len()).map(|bytes| chunk.copy_from_slice(bytes)).map_err(what)
            }),
            Length::Encoded(3) => {
                let packed = self.size().map_err(what)?;
                let len = self.size().map_err(what)?;
                let mut stream = lzf::Decompressor::new(self.take(packed).map_err(what)?);
                if len > len_max {
                    return Err(TOO_LARGE);
                }
                let bytes = PagedBytes::from_chunks(len, TOO_LARGE, |chunk| stream.fill(chunk).map_err(|_| CORRUPT))?;
                if stream.is_at_end() { Ok(bytes) } else { Err(CORRUPT) }
            }
            Length::Encoded(_) => {
                // The bytes happened to form a decimal integer, so the writer stored them in the integer encoding.
                self.at -= 1;
                let digits = self.string().map_err(what)?;
                let mut bytes = PagedBytes::zeroed(digits.len()).map_err(|_| TOO_LARGE)?;
                bytes.write(0, &digits);
                Ok(bytes)
            }
        }
    }

    /// Reads a string, and decompresses it if necessary.
    ///
    /// # Errors
    /// If it is malformed or truncated.
    pub fn string(&mut self) -> Result<Vec<u8>, BadFormat> {
        let mut string = Vec::new();
        self.string_to(&mut string)?;
        Ok(string)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn huge_lengths_are_refused() {
        for form in [0x80u8, 0x81, 0xc3] {
            let bytes = [&[form][..], &[0x81], &[0xff; 8], &[0x81], &[0xff; 8]].concat();
            assert!(Reader::of_bytes(&bytes).string().is_err(), "{form:x}");
            let stream = Box::new(std::io::Cursor::new(bytes));
            assert!(Reader::of_stream(stream, None).string().is_err(), "{form:x}");
        }
    }
}
