//! The client side of RESP2: encodes requests and parses replies, for the links of Sentinel and search.

/// A reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reply {
    Simple(Vec<u8>),
    Error(Vec<u8>),
    Int(i64),
    Bulk(Vec<u8>),
    Null,
    Array(Vec<Reply>),
}

/// The reply is malformed or exceeds the limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrokenReply;

/// The maximum length of a reply. An INFO reply has roughly 10 KB.
pub const REPLY_BYTES_MAX: usize = 4 << 20;
const ELEMENTS_MAX: usize = 1024;
const DEPTH_MAX: usize = 4;

impl Reply {
    /// The text of a bulk or simple reply.
    pub fn text(&self) -> Option<&[u8]> {
        match self {
            Reply::Simple(text) | Reply::Bulk(text) => Some(text),
            _ => None,
        }
    }

    /// Parses the reply at the start of `stream`. Returns the reply and its length in bytes, or None if it is
    /// incomplete.
    pub fn parse(stream: &[u8]) -> Result<Option<(Reply, usize)>, BrokenReply> {
        Reply::parse_up_to(stream, REPLY_BYTES_MAX)
    }

    /// Like `parse`, but limits bulk strings to `bulk_bytes_max` bytes.
    pub(crate) fn parse_up_to(stream: &[u8], bulk_bytes_max: usize) -> Result<Option<(Reply, usize)>, BrokenReply> {
        parse(stream, 0, bulk_bytes_max)
    }
}

fn parse(stream: &[u8], depth: usize, bulk_bytes_max: usize) -> Result<Option<(Reply, usize)>, BrokenReply> {
    let Some(end) = stream.windows(2).position(|bytes| bytes == b"\r\n") else {
        return if stream.len() > REPLY_BYTES_MAX { Err(BrokenReply) } else { Ok(None) };
    };
    let line = &stream[..end];
    let after = end + 2;
    let Some((kind, rest)) = line.split_first() else { return Err(BrokenReply) };
    let number = || crate::base::number::parse_i64(rest).ok_or(BrokenReply);
    let reply = match kind {
        b'+' => Reply::Simple(rest.to_vec()),
        b'-' => Reply::Error(rest.to_vec()),
        b':' => Reply::Int(number()?),
        b'$' | b'*' if number()? == -1 => Reply::Null,
        b'$' => {
            let length = usize::try_from(number()?).map_err(|_| BrokenReply)?;
            if length > bulk_bytes_max {
                return Err(BrokenReply);
            }
            let Some(text) = stream.get(after..after + length + 2) else { return Ok(None) };
            return match text.strip_suffix(b"\r\n") {
                Some(text) => Ok(Some((Reply::Bulk(text.to_vec()), after + length + 2))),
                None => Err(BrokenReply),
            };
        }
        b'*' => {
            let count = usize::try_from(number()?).map_err(|_| BrokenReply)?;
            if count > ELEMENTS_MAX || depth == DEPTH_MAX {
                return Err(BrokenReply);
            }
            let mut elements = Vec::new();
            let mut at = after;
            for _ in 0..count {
                let Some((element, length)) = parse(&stream[at..], depth + 1, bulk_bytes_max)? else { return Ok(None) };
                elements.push(element);
                at += length;
            }
            return Ok(Some((Reply::Array(elements), at)));
        }
        _ => return Err(BrokenReply),
    };
    Ok(Some((reply, after)))
}

/// Appends a request.
pub fn write_request(out: &mut Vec<u8>, words: &[&[u8]]) {
    /// An upper bound of the bytes that frame a word or a request.
    const FRAME_BYTES_MAX: usize = 16;
    // Without this, the line end after a long word would double the buffer.
    let word_bytes: usize = words.iter().map(|word| word.len() + FRAME_BYTES_MAX).sum();
    out.reserve(FRAME_BYTES_MAX + word_bytes);
    out.extend_from_slice(format!("*{}\r\n", words.len()).as_bytes());
    for word in words {
        out.extend_from_slice(format!("${}\r\n", word.len()).as_bytes());
        out.extend_from_slice(word);
        out.extend_from_slice(b"\r\n");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_are_read_whole_or_not_at_all() {
        let stream = b"*3\r\n:1\r\n$1\r\n*\r\n*-1\r\n+PONG\r\n";
        let expected = Reply::Array(vec![Reply::Int(1), Reply::Bulk(b"*".to_vec()), Reply::Null]);
        let first = stream.len() - 7;
        for length in 0..first {
            assert_eq!(Reply::parse(&stream[..length]), Ok(None), "{length} bytes");
        }
        assert_eq!(Reply::parse(stream), Ok(Some((expected, first))));
        assert_eq!(Reply::parse(&stream[first..]), Ok(Some((Reply::Simple(b"PONG".to_vec()), 7))));
    }

    #[test]
    fn broken_replies_are_refused() {
        for stream in [&b"\r\n"[..], b"x\r\n", b"$99999999999\r\n", b"*5000\r\n", b"$1\r\nabc", b"$-5\r\n", b":a\r\n"] {
            assert_eq!(Reply::parse(stream), Err(BrokenReply), "{:?}", String::from_utf8_lossy(stream));
        }
        assert_eq!(Reply::parse(&b"*1\r\n".repeat(DEPTH_MAX + 1)), Err(BrokenReply));
    }

    #[test]
    fn requests_are_arrays_of_bulks() {
        let mut out = Vec::new();
        write_request(&mut out, &[b"PING"]);
        write_request(&mut out, &[b"a", b""]);
        assert_eq!(out, b"*1\r\n$4\r\nPING\r\n*2\r\n$1\r\na\r\n$0\r\n\r\n");
    }
}
