//! The request parser. It is incremental: when called again with more bytes of an unfinished request, it resumes where
//! it stopped. A request that arrives in many small reads therefore costs no more than one that arrives in a single
//! read.

use std::fmt;
use std::ops::Range;

use memchr::memchr2;

use crate::base::shown::shown;

const INLINE_MAX: usize = 64 * 1024;
const UNAUTHENTICATED_ARGS_MAX: i64 = 10;
const UNAUTHENTICATED_BULK_MAX: i64 = 16 * 1024;
/// An unfinished argument of at least this size is read into an allocation of its own.
pub(crate) const BIG_ARG: usize = 32 * 1024;

/// A malformed request. The connection is closed after the reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProtocolError {
    InvalidMultibulkLength,
    UnauthenticatedMultibulk,
    TooBigMultibulkCount,
    ExpectedDollar(u8),
    TooBigBulkCount,
    InvalidBulkLength,
    UnauthenticatedBulk,
    TooBigInline,
    UnbalancedQuotes,
}

impl fmt::Display for ProtocolError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ERR Protocol error: ")?;
        match self {
            ProtocolError::InvalidMultibulkLength => f.write_str("invalid multibulk length"),
            ProtocolError::UnauthenticatedMultibulk => f.write_str("unauthenticated multibulk length"),
            ProtocolError::TooBigMultibulkCount => f.write_str("too big mbulk count string"),
            ProtocolError::ExpectedDollar(got) => write!(f, "expected '$', got '{}'", shown(&[*got])),
            ProtocolError::TooBigBulkCount => f.write_str("too big bulk count string"),
            ProtocolError::InvalidBulkLength => f.write_str("invalid bulk length"),
            ProtocolError::UnauthenticatedBulk => f.write_str("unauthenticated bulk length"),
            ProtocolError::TooBigInline => f.write_str("too big inline request"),
            ProtocolError::UnbalancedQuotes => f.write_str("unbalanced quotes in request"),
        }
    }
}

/// The bounds of a request.
#[derive(Clone, Copy, Debug)]
pub struct RequestLimits {
    /// The maximum length of an argument (`proto-max-bulk-len`).
    pub bulk_max: i64,
    /// Whether the client is authenticated or needs no authentication. Otherwise, only small requests are accepted.
    pub authenticated: bool,
}

/// The location of an argument's bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArgAt {
    /// `len` bytes from `start`, counted from the request's first byte.
    Buffer { start: usize, len: usize },
    /// The argument has an allocation of its own. The field is its index among such arguments of the request.
    Big(usize),
}

/// The capacity, in arguments, that is kept from one request to the next.
const ARGS_KEPT: usize = 4096;

/// What a call of `parse` found.
#[derive(Debug, PartialEq, Eq)]
pub enum Status {
    /// A whole request of `consumed` bytes; its arguments are in `Parser::args`.
    Complete { consumed: usize },
    /// A complete inline request of `consumed` bytes. `argv` holds its unquoted arguments.
    Inline { consumed: usize, argv: Vec<Vec<u8>> },
    /// An empty request of `consumed` bytes: a blank line or `*0`.
    Nothing { consumed: usize },
    /// More bytes are needed.
    Incomplete,
    /// A large argument follows. The `consumed` bytes before it are parsed. The caller should read the argument of
    /// `len` bytes and its CRLF into a separate allocation, and then call `Parser::big_done`.
    Big { consumed: usize, len: usize },
}

/// The state of a partly parsed request.
#[derive(Clone, Debug, Default)]
pub struct Parser {
    /// The arguments found so far.
    pub args: Vec<ArgAt>,
    /// The number of arguments not parsed yet; zero before the array header is parsed.
    left: usize,
    /// The length of the current argument, once its header has been parsed.
    bulk_len: Option<usize>,
    /// Bytes of the buffer that are parsed.
    pos: usize,
    bigs: usize,
}

impl Parser {
    /// Resets the parser for the next request.
    #[inline]
    pub fn reset(&mut self) {
        self.args.clear();
        if self.args.capacity() > ARGS_KEPT {
            self.args = Vec::new();
        }
        self.left = 0;
        self.bulk_len = None;
        self.pos = 0;
        self.bigs = 0;
    }

    /// Bytes of the buffer that are parsed.
    pub fn parsed(&self) -> usize {
        self.pos
    }

    /// Records that the argument announced by `Status::Big` has been received. That argument bypassed the input buffer,
    /// so parsing continues in a new buffer that starts with the bytes of this request retained so far.
    pub fn big_done(&mut self) {
        self.args.push(ArgAt::Big(self.bigs));
        self.bigs += 1;
        self.left -= 1;
        self.bulk_len = None;
    }

    /// Have all arguments been parsed? Called after `big_done`.
    pub fn is_complete(&self) -> bool {
        self.left == 0 && !self.args.is_empty()
    }

    /// Continues parsing `buf`, which starts at the request's first byte and must include all the bytes passed to the
    /// previous call.
    ///
    /// # Errors
    /// When the bytes are not a valid request; the connection must be closed.
    pub fn parse(&mut self, buf: &[u8], limits: RequestLimits) -> Result<Status, ProtocolError> {
        if self.left == 0 {
            match buf.first() {
                None => return Ok(Status::Incomplete),
                Some(b'*') => {}
                Some(_) => return parse_inline(buf),
            }
            let Some((count, next)) = number_line(buf, 1, ProtocolError::TooBigMultibulkCount)? else {
                return Ok(Status::Incomplete);
            };
            let count = count.filter(|&count| count <= i64::from(i32::MAX));
            let count = count.ok_or(ProtocolError::InvalidMultibulkLength)?;
            if count > UNAUTHENTICATED_ARGS_MAX && !limits.authenticated {
                return Err(ProtocolError::UnauthenticatedMultibulk);
            }
            if count <= 0 {
                return Ok(Status::Nothing { consumed: next });
            }
            self.pos = next;
            self.left = count as usize;
        }
        while self.left > 0 {
            let len = match self.bulk_len {
                Some(len) => len,
                None => {
                    match buf.get(self.pos) {
                        None => return Ok(Status::Incomplete),
                        Some(b'$') => {}
                        Some(&other) => {
                            // Like Redis, wait for the whole line before reporting the protocol error.
                            return match line_end(b'\r', &buf[self.pos..]) {
                                None if buf.len() - self.pos <= INLINE_MAX => Ok(Status::Incomplete),
                                None => Err(ProtocolError::TooBigBulkCount),
                                Some(_) => Err(ProtocolError::ExpectedDollar(other)),
                            };
                        }
                    }
                    let Some((len, next)) = number_line(buf, self.pos + 1, ProtocolError::TooBigBulkCount)? else {
                        return Ok(Status::Incomplete);
                    };
                    let len = len.filter(|&len| (0..=limits.bulk_max).contains(&len));
                    let len = len.ok_or(ProtocolError::InvalidBulkLength)?;
                    if len > UNAUTHENTICATED_BULK_MAX && !limits.authenticated {
                        return Err(ProtocolError::UnauthenticatedBulk);
                    }
                    self.pos = next;
                    self.bulk_len = Some(len as usize);
                    len as usize
                }
            };
            if buf.len() - self.pos < len + 2 {
                if len >= BIG_ARG {
                    return Ok(Status::Big { consumed: self.pos, len });
                }
                return Ok(Status::Incomplete);
            }
            self.args.push(ArgAt::Buffer { start: self.pos, len });
            self.pos += len + 2;
            self.bulk_len = None;
            self.left -= 1;
        }
        Ok(Status::Complete { consumed: self.pos })
    }
}

/// Parses the request at `start` if it is a complete array, appends the offsets of its arguments to `args`, and returns
/// its end. Returns None for any other input, which `Parser` must then handle; `args` may already have been extended.
/// The caller enforces the request limits by limiting the length of `buf`.
#[inline]
pub fn parse_complete(buf: &[u8], start: usize, args: &mut Vec<Range<u32>>) -> Option<usize> {
    let (mut left @ 1.., mut pos) = header(buf, start, b'*')? else { return None };
    while left > 0 {
        let (len, data) = header(buf, pos, b'$')?;
        pos = data + len + 2;
        if pos > buf.len() {
            return None;
        }
        args.push(data as u32..(data + len) as u32);
        left -= 1;
    }
    Some(pos)
}

/// Parses the header line at `at`, which must start with the type byte `kind`. Returns its number and the offset of the
/// next line. None if the line is incomplete or invalid.
#[inline(always)]
fn header(buf: &[u8], at: usize, kind: u8) -> Option<(usize, usize)> {
    const NUMBER_MAX: i64 = i32::MAX as i64;
    if at >= buf.len() || buf[at] != kind {
        return None;
    }
    match number_line(buf, at + 1, ProtocolError::TooBigBulkCount) {
        Ok(Some((Some(number @ 0..=NUMBER_MAX), next))) => Some((number as usize, next)),
        _ => None,
    }
}

/// Parses the number from `at` to the end of the line. Returns the number (None if it is not an integer) and the offset
/// of the next line, or None if the line is incomplete.
#[inline(always)]
fn number_line(buf: &[u8], at: usize, too_big: ProtocolError) -> Result<Option<(Option<i64>, usize)>, ProtocolError> {
    let digit = |byte: u8| i64::from(byte - b'0');
    // Nearly all numbers are of one or two digits.
    match buf[at..] {
        [one @ b'0'..=b'9', b'\r', _, ..] => Ok(Some((Some(digit(one)), at + 3))),
        [ten @ b'1'..=b'9', one @ b'0'..=b'9', b'\r', _, ..] => Ok(Some((Some(digit(ten) * 10 + digit(one)), at + 4))),
        _ => any_number_line(buf, at, too_big),
    }
}

#[inline(never)]
fn any_number_line(
    buf: &[u8],
    at: usize,
    too_big: ProtocolError,
) -> Result<Option<(Option<i64>, usize)>, ProtocolError> {
    let rest = &buf[at..];
    let mut number = 0i64;
    for (index, &byte) in rest.iter().take(7).enumerate() {
        match byte {
            b'0'..=b'9' => number = number * 10 + i64::from(byte - b'0'),
            b'\r' if index > 0 && (rest[0] != b'0' || index == 1) => {
                return Ok((rest.len() > index + 1).then_some((Some(number), at + index + 2)));
            }
            _ => break,
        }
    }
    let Some(end) = line_end(b'\r', rest) else {
        return if rest.len() > INLINE_MAX { Err(too_big) } else { Ok(None) };
    };
    if rest.len() <= end + 1 {
        return Ok(None);
    }
    Ok(Some((strict_integer(&rest[..end]), at + end + 2)))
}

/// Finds the end of a line. As in Redis, a line that contains a NUL never ends, and eventually exceeds the length
/// limit.
fn line_end(end: u8, bytes: &[u8]) -> Option<usize> {
    memchr2(end, 0, bytes).filter(|&at| bytes[at] == end)
}

/// A canonical decimal integer: no plus sign, no leading zeros.
fn strict_integer(text: &[u8]) -> Option<i64> {
    let digits = text.strip_prefix(b"-").unwrap_or(text);
    let canonical = match digits {
        [] => false,
        [b'0'] => text.len() == 1,
        [first, ..] => *first != b'0' && digits.iter().all(u8::is_ascii_digit),
    };
    if !canonical {
        return None;
    }
    std::str::from_utf8(text).ok()?.parse().ok()
}

fn parse_inline(buf: &[u8]) -> Result<Status, ProtocolError> {
    let Some(end) = line_end(b'\n', buf) else {
        return if buf.len() > INLINE_MAX { Err(ProtocolError::TooBigInline) } else { Ok(Status::Incomplete) };
    };
    let consumed = end + 1;
    let line = buf[..end].strip_suffix(b"\r").unwrap_or(&buf[..end]);
    let argv = split_args(line).ok_or(ProtocolError::UnbalancedQuotes)?;
    Ok(if argv.is_empty() { Status::Nothing { consumed } } else { Status::Inline { consumed, argv } })
}

/// Splits a line as redis-cli and redis.conf do: words, `'literal'` (with `\'`), `"escaped"` (with `\n \r \t \b \a
/// \xHH`). None if a quote is not closed or not followed by a space.
pub fn split_args(line: &[u8]) -> Option<Vec<Vec<u8>>> {
    let mut argv = Vec::new();
    let mut at = 0;
    loop {
        while line.get(at).is_some_and(|byte| byte.is_ascii_whitespace() || *byte == 0x0b) {
            at += 1;
        }
        if at >= line.len() {
            return Some(argv);
        }
        let mut word = Vec::new();
        while let Some(&byte) = line.get(at) {
            match byte {
                b'"' | b'\'' => {
                    at = unquote(line, at + 1, byte, &mut word)?;
                    // A closing quote ends the word.
                    if line.get(at).is_some_and(|byte| !byte.is_ascii_whitespace()) {
                        return None;
                    }
                    break;
                }
                b' ' | b'\n' | b'\r' | b'\t' | 0 => break,
                _ => {
                    word.push(byte);
                    at += 1;
                }
            }
        }
        argv.push(word);
        // As in C, a NUL terminates the word. Skip it.
        if line.get(at) == Some(&0) {
            at += 1;
        }
    }
}

/// Appends the unescaped text from `at` up to the closing `quote` to `word`. Returns the offset after that quote.
fn unquote(line: &[u8], mut at: usize, quote: u8, word: &mut Vec<u8>) -> Option<usize> {
    loop {
        let byte = *line.get(at)?;
        let next = line.get(at + 1).copied();
        match (byte, next) {
            _ if byte == quote => return Some(at + 1),
            (b'\\', Some(b'\'')) if quote == b'\'' => {
                word.push(b'\'');
                at += 2;
            }
            (b'\\', Some(b'x')) if quote == b'"' && hex_pair(line, at + 2).is_some() => {
                word.push(hex_pair(line, at + 2)?);
                at += 4;
            }
            (b'\\', Some(escaped)) if quote == b'"' => {
                word.push(match escaped {
                    b'n' => b'\n',
                    b'r' => b'\r',
                    b't' => b'\t',
                    b'b' => 8,
                    b'a' => 7,
                    other => other,
                });
                at += 2;
            }
            _ => {
                word.push(byte);
                at += 1;
            }
        }
    }
}

fn hex_pair(line: &[u8], at: usize) -> Option<u8> {
    let digit = |index: usize| line.get(index).and_then(|&byte| char::from(byte).to_digit(16));
    Some((digit(at)? * 16 + digit(at + 1)?) as u8)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: RequestLimits = RequestLimits { bulk_max: 1 << 20, authenticated: true };

    fn texts(parser: &Parser, buf: &[u8]) -> Vec<String> {
        let text = |arg: &ArgAt| match *arg {
            ArgAt::Buffer { start, len } => String::from_utf8_lossy(&buf[start..start + len]).into_owned(),
            ArgAt::Big(index) => format!("big {index}"),
        };
        parser.args.iter().map(text).collect()
    }

    #[test]
    fn a_request_may_come_in_any_number_of_parts() {
        let request = b"*3\r\n$3\r\nSET\r\n$4\r\nke\r\n\r\n$11\r\nhello world\r\nrest";
        for first in 0..request.len() {
            let mut parser = Parser::default();
            let mut status = Status::Incomplete;
            for end in [first, (first + request.len()) / 2, request.len()] {
                if status == Status::Incomplete {
                    status = parser.parse(&request[..end.max(first)], LIMITS).unwrap();
                }
            }
            assert_eq!(status, Status::Complete { consumed: request.len() - 4 });
            assert_eq!(texts(&parser, request), ["SET", "ke\r\n", "hello world"]);
        }
    }

    #[test]
    fn a_long_argument_requests_its_own_buffer() {
        let mut parser = Parser::default();
        let request = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$40000\r\nxx";
        assert_eq!(parser.parse(request, LIMITS).unwrap(), Status::Big { consumed: request.len() - 2, len: 40000 });
        parser.big_done();
        assert!(parser.is_complete());
        assert_eq!(texts(&parser, request), ["SET", "k", "big 0"]);
    }

    #[test]
    fn malformed_requests_are_refused() {
        let refusal = |text: &[u8]| Parser::default().parse(text, LIMITS).unwrap_err().to_string();
        assert_eq!(refusal(b"*3000000000\r\n"), "ERR Protocol error: invalid multibulk length");
        assert_eq!(refusal(b"*x\r\n"), "ERR Protocol error: invalid multibulk length");
        assert_eq!(refusal(b"*1\r\n:1\r\n"), "ERR Protocol error: expected '$', got ':'");
        assert_eq!(refusal(b"*1\r\n$-1\r\n"), "ERR Protocol error: invalid bulk length");
        assert_eq!(refusal(b"*1\r\n$01\r\n"), "ERR Protocol error: invalid bulk length");
        assert_eq!(refusal(b"get \"a\r\n"), "ERR Protocol error: unbalanced quotes in request");
        assert_eq!(refusal(&[b'a'; INLINE_MAX + 1]), "ERR Protocol error: too big inline request");
        let strangers = RequestLimits { authenticated: false, ..LIMITS };
        assert!(Parser::default().parse(b"*11\r\n", strangers).is_err());
        assert!(Parser::default().parse(b"*1\r\n$16385\r\n", strangers).is_err());
    }

    #[test]
    fn inline_requests_are_split_and_unquoted() {
        let words = |line: &str| split_args(line.as_bytes());
        let expect = |list: &[&str]| Some(list.iter().map(|word| word.as_bytes().to_vec()).collect::<Vec<_>>());
        assert_eq!(words("  set k  v "), expect(&["set", "k", "v"]));
        assert_eq!(words(r#""a\x41\n\"" 'it\'s' """#), expect(&["aA\n\"", "it's", ""]));
        assert_eq!(words(r#"pre"fix""#), expect(&["prefix"]));
        assert_eq!(words(r#""a"b"#), None);
        let parsed = Parser::default().parse(b"PING\r\nmore", LIMITS).unwrap();
        assert_eq!(parsed, Status::Inline { consumed: 6, argv: vec![b"PING".to_vec()] });
        assert_eq!(Parser::default().parse(b"\r\n", LIMITS).unwrap(), Status::Nothing { consumed: 2 });
    }
}
