//! The reply to an arbitrary command, in RESP2 or RESP3. It is a flat list of tokens, so that no depth of nesting can
//! overflow the stack. Memory grows only with the bytes that have arrived.

use bytes::{Buf, Bytes};

use crate::admin::{Connection, Result};
use crate::resp::client::write_request;

/// The maximum nesting depth. Scripts can nest replies almost 8,000 levels deep.
const DEPTH_MAX: usize = 10_000;

pub(super) struct Reply(pub(super) Vec<Token>);

pub(super) enum Token {
    Status(Bytes),
    Error(Bytes),
    Integer(i64),
    Bulk(Bytes),
    Verbatim(Bytes),
    Double(Bytes),
    BigNumber(Bytes),
    Boolean(bool),
    Null,
    /// The start of an aggregate, with its number of elements. A map has two elements per entry.
    Open(Aggregate, usize),
    Close,
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Aggregate {
    Array,
    Set,
    Map,
    Push,
    Attributes,
}

pub(super) async fn send(connection: &mut Connection, words: &[&[u8]]) -> Result<()> {
    let mut request = Vec::new();
    write_request(&mut request, words);
    connection.send(&request).await
}

impl Reply {
    /// Reads one reply. RESP3 attributes are discarded.
    pub(super) async fn read(connection: &mut Connection) -> Result<Reply> {
        // `open` holds, for each unfinished aggregate, the index of its token and the number of elements still to be
        // read.
        let mut tokens = Vec::new();
        let mut open = Vec::<(usize, usize)>::new();
        while tokens.is_empty() || !open.is_empty() {
            let token = Token::read(connection).await?;
            if let Some((_, missing)) = open.last_mut()
                && !token.opens(Aggregate::Attributes)
            {
                *missing -= 1;
            }
            if let Token::Open(_, count) = token {
                if open.len() == DEPTH_MAX {
                    return Err(connection.failure("the reply is nested too deeply"));
                }
                open.push((tokens.len(), count));
            }
            tokens.push(token);
            while let Some((index, _)) = open.pop_if(|(_, missing)| *missing == 0) {
                if tokens[index].opens(Aggregate::Attributes) {
                    tokens.truncate(index)
                } else {
                    tokens.push(Token::Close)
                }
            }
        }
        Ok(Reply(tokens))
    }

    pub(super) fn error(&self) -> Option<String> {
        if let [Token::Error(message)] = &self.0[..] {
            Some(String::from_utf8_lossy(message).into_owned())
        } else {
            None
        }
    }

    /// The text of all elements that are not aggregates, in order.
    pub(super) fn scalars(&self) -> impl Iterator<Item = Bytes> {
        self.0.iter().filter_map(Token::text)
    }
}

impl Token {
    pub(super) fn opens(&self, kind: Aggregate) -> bool {
        matches!(self, Token::Open(own, _) if *own == kind)
    }

    pub(super) fn text(&self) -> Option<Bytes> {
        use Token::*;
        match self {
            Status(text) | Error(text) | Bulk(text) | Verbatim(text) | Double(text) | BigNumber(text) => {
                Some(text.clone())
            }
            Integer(number) => Some(number.to_string().into()),
            Boolean(value) => Some(value.to_string().into()),
            Null => Some(Bytes::new()),
            Open(..) | Close => None,
        }
    }

    async fn read(connection: &mut Connection) -> Result<Token> {
        let mut searched = 0;
        let end = loop {
            if let Some(index) = memchr::memchr(b'\n', &connection.input[searched..]) {
                break searched + index;
            }
            searched = connection.input.len();
            connection.fill().await?;
        };
        let line = connection.input.split_to(end + 1).freeze();
        let invalid = |connection: &Connection| connection.failure("invalid reply; is this a client port?");
        let [kind, text @ .., b'\r', b'\n'] = &line[..] else { return Err(invalid(connection)) };
        let number = crate::base::number::parse_i64(text);
        let text = line.slice_ref(text);
        Ok(match (kind, number) {
            (b'+', _) => Token::Status(text),
            (b'-', _) => Token::Error(text),
            (b',', _) => Token::Double(text),
            (b'(', _) => Token::BigNumber(text),
            (b'#', _) => Token::Boolean(text == "t"),
            (b':', Some(number)) => Token::Integer(number),
            (b'_', _) | (b'$' | b'*', Some(-1)) => Token::Null,
            (b'$', Some(length @ 0..)) => Token::Bulk(read_blob(connection, length as usize).await?),
            (b'!', Some(length @ 0..)) => Token::Error(read_blob(connection, length as usize).await?),
            (b'=', Some(length @ 4..)) => Token::Verbatim(read_blob(connection, length as usize).await?.slice(4..)),
            (b'*', Some(count @ 0..)) => Token::Open(Aggregate::Array, count as usize),
            (b'~', Some(count @ 0..)) => Token::Open(Aggregate::Set, count as usize),
            (b'>', Some(count @ 0..)) => Token::Open(Aggregate::Push, count as usize),
            (b'%', Some(count @ 0..)) => Token::Open(Aggregate::Map, 2 * count as usize),
            (b'|', Some(count @ 0..)) => Token::Open(Aggregate::Attributes, 2 * count as usize),
            _ => return Err(invalid(connection)),
        })
    }
}

async fn read_blob(connection: &mut Connection, length: usize) -> Result<Bytes> {
    while connection.input.len() < length + 2 {
        connection.fill().await?;
    }
    let blob = connection.input.split_to(length).freeze();
    connection.input.advance(2);
    Ok(blob)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::admin::address::Address;

    fn read(bytes: &[u8]) -> Result<Reply> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
        let stream = Box::new(std::io::Cursor::new(bytes.to_vec()));
        runtime.block_on(Reply::read(&mut Connection::new(Address::loopback(1), stream, Duration::from_secs(60))))
    }

    #[test]
    fn a_reply_is_read_completely_or_fails() {
        let bytes = b"|0\r\n%2\r\n+\r\n|1\r\n:1\r\n*0\r\n=5\r\ntxt:a\r\n~0\r\n$2\r\n\r\n\r\n";
        assert_eq!(read(bytes).expect("a reply").scalars().collect::<Vec<_>>(), ["", "a", "\r\n"]);
        assert!((0..bytes.len()).all(|length| read(&bytes[..length]).is_err()));
        for text in ["\n", "\r\n", "=1\r\na\r\n", "$9223372036854775807\r\n", "%9223372036854775807\r\n", "*-2\r\n"] {
            assert!(read(text.as_bytes()).is_err(), "{text}");
        }
    }
}
