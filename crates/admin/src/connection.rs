//! One RESP2 connection. Replies are bounded in size and depth, and every read and write has a timeout.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use redis_protocol::resp2::decode::decode_bytes;
pub use redis_protocol::resp2::types::BytesFrame as Frame;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;

use super::address::Address;
use super::{Error, ErrorKind, Fault, Result};
use crate::base::disk::reason;
use crate::base::number::parse_i64;
use crate::resp::client::write_request;

const REPLY_BYTES_MAX: usize = 64 << 20;
/// The memory that is assumed for a decoded element.
const ELEMENT_BYTES: usize = 64;
const DEPTH_MAX: usize = 16;
const LINE_BYTES_MAX: usize = 64 << 10;
const CHUNK_BYTES: usize = 64 << 10;
const TLS_HINT: &str = "; does this port require TLS?";

/// A byte stream to a node: TCP, TLS or an in-process pipe.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

type AllocationHook = Box<dyn Fn(usize) -> Result<()> + Send + Sync>;

/// A connection to a node. It must be dropped after an error of the kind `Connection`, or after a cancelled call.
pub struct Connection {
    stream: Box<dyn Stream>,
    pub(crate) address: Address,
    /// The user that AUTH has logged in, if the connector records it.
    pub user: Option<Vec<u8>>,
    /// Bytes that were received and not yet consumed.
    pub input: BytesMut,
    /// How long a read or write may make no progress before it fails.
    pub timeout: Duration,
    pub(crate) reply_bytes_max: usize,
    /// A reference that is dropped with the connection, so that a connector can count its open connections by the
    /// reference count.
    pub(crate) reservation: Option<Arc<()>>,
    /// Called with the size of each allocation for replies. An error aborts the read.
    pub(crate) on_allocate: Option<AllocationHook>,
    has_received: bool,
}

impl Connection {
    pub fn new(address: Address, stream: Box<dyn Stream>, timeout: Duration) -> Connection {
        Connection {
            stream,
            address,
            user: None,
            input: BytesMut::new(),
            timeout,
            reply_bytes_max: REPLY_BYTES_MAX,
            reservation: None,
            on_allocate: None,
            has_received: false,
        }
    }

    /// Returns a half that only reads and a half that only sends, for concurrent use.
    pub fn split(self) -> (Connection, Connection) {
        use tokio::io::{empty, join, split};
        let (reader, writer) = split(self.stream);
        let writer = Connection::new(self.address.clone(), Box::new(join(empty(), writer)), self.timeout);
        (Connection { stream: Box::new(join(reader, empty())), ..self }, writer)
    }

    /// Runs a command. An error reply is returned as `Err`.
    pub async fn call(&mut self, words: &[&str]) -> Result<Frame> {
        let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
        self.call_bytes(&words).await
    }

    pub async fn call_bytes(&mut self, words: &[&[u8]]) -> Result<Frame> {
        let mut request = Vec::new();
        write_request(&mut request, words);
        self.send(&request).await?;
        self.reply().await
    }

    /// Runs commands in one round trip. A failure of the connection is the result of every unanswered command.
    pub async fn pipeline<const N: usize>(&mut self, commands: [&[&str]; N]) -> Result<[Result<Frame>; N]> {
        let mut requests = Vec::new();
        for words in commands {
            let words: Vec<&[u8]> = words.iter().map(|word| word.as_bytes()).collect();
            write_request(&mut requests, &words);
        }
        self.send(&requests).await?;
        let mut replies = [const { Ok(Frame::Null) }; N];
        for index in 0..N {
            match self.reply().await {
                Err(error) if error.is_connection_failure() => {
                    replies[index..].fill(Err(error));
                    break;
                }
                reply => replies[index] = reply,
            }
        }
        Ok(replies)
    }

    /// Sends encoded requests. No reply is read meanwhile, so all their replies must fit into the node's output buffer.
    pub async fn send(&mut self, requests: &[u8]) -> Result<()> {
        for chunk in requests.chunks(16 * CHUNK_BYTES) {
            let written = timeout(self.timeout, self.stream.write_all(chunk)).await;
            written.map_err(|_| self.timed_out())?.map_err(|error| self.io_error(&error))?;
        }
        let flushed = timeout(self.timeout, self.stream.flush()).await;
        flushed.map_err(|_| self.timed_out())?.map_err(|error| self.io_error(&error))
    }

    /// Reads the next reply. An error reply is returned as `Err`.
    pub async fn reply(&mut self) -> Result<Frame> {
        let length = self.buffer_reply().await?;
        let bytes = self.input.split_to(length).freeze();
        // Error replies are handled here, because the decoder rejects those that quote binary arguments.
        if let Some(message) = bytes.strip_prefix(b"-") {
            return Err(self.error_reply(String::from_utf8_lossy(message).trim_end()));
        }
        match decode_bytes(&bytes) {
            Ok(Some((frame, _))) => Ok(frame),
            _ => Err(self.failure("invalid reply")),
        }
    }

    /// Buffers one complete reply and returns its length. The size and depth limits are enforced here, because the
    /// decoder is recursive and has no limits of its own.
    async fn buffer_reply(&mut self) -> Result<usize> {
        let mut offset = 0;
        let mut elements = 0;
        let mut remaining_by_depth = vec![1];
        while let Some(remaining) = remaining_by_depth.pop() {
            if remaining == 0 {
                continue;
            }
            remaining_by_depth.push(remaining - 1);
            let end = self.buffer_line(offset).await?;
            let kind = self.input[offset];
            let number = parse_i64(self.input[offset + 1..end].trim_ascii_end());
            offset = end;
            elements += 1;
            match (kind, number) {
                (b'+' | b'-' | b':', _) | (b'$' | b'*', Some(-1)) => {}
                (b'$', Some(length @ 0..)) => offset += length.min(REPLY_BYTES_MAX as i64) as usize + 2,
                (b'*', Some(count @ 0..)) => remaining_by_depth.push(count),
                _ => return Err(self.failure("invalid reply; is this a client port?")),
            }
            if offset.max(elements * ELEMENT_BYTES) > self.reply_bytes_max || remaining_by_depth.len() > DEPTH_MAX {
                return Err(self.failure("the reply is too large"));
            }
            while self.input.len() < offset {
                self.fill().await?;
            }
        }
        self.announce_allocation(elements * ELEMENT_BYTES)?;
        Ok(offset)
    }

    fn announce_allocation(&self, bytes: usize) -> Result<()> {
        self.on_allocate.as_ref().map_or(Ok(()), |hook| hook(bytes))
    }

    /// Reads a line, without its terminator.
    pub async fn line(&mut self) -> Result<String> {
        let end = self.buffer_line(0).await?;
        let line = String::from_utf8_lossy(self.input[..end].trim_ascii_end()).into_owned();
        self.input.advance(end);
        Ok(line)
    }

    /// Buffers the line that starts at `offset`, and returns the offset after it.
    async fn buffer_line(&mut self, offset: usize) -> Result<usize> {
        loop {
            match memchr::memchr(b'\n', &self.input[offset..]) {
                Some(index) => return Ok(offset + index + 1),
                None if self.input.len() - offset > LINE_BYTES_MAX => return Err(self.failure("invalid reply")),
                None => self.fill().await?,
            }
        }
    }

    /// Appends at least one byte to `input`.
    pub async fn fill(&mut self) -> Result<()> {
        if self.input.len() == self.input.capacity() {
            let growth = self.input.len().max(CHUNK_BYTES);
            self.announce_allocation(self.input.len() + growth)?;
            self.input.reserve(growth);
        }
        match timeout(self.timeout, self.stream.read_buf(&mut self.input)).await {
            Ok(Ok(0)) if !self.has_received => {
                Err(self.fault(Fault::Closed, &format!("closed without a reply{TLS_HINT}")))
            }
            Ok(Ok(0)) => Err(self.fault(Fault::Closed, "the node closed the connection")),
            Ok(Ok(_)) => {
                self.has_received = true;
                Ok(())
            }
            Ok(Err(error)) => Err(self.io_error(&error)),
            Err(_) => Err(self.timed_out()),
        }
    }

    pub fn error_reply(&self, message: &str) -> Error {
        Error::of_reply(&self.address, message)
    }

    pub fn failure(&self, cause: &str) -> Error {
        self.fault(Fault::Other, cause)
    }

    fn fault(&self, fault: Fault, cause: &str) -> Error {
        Error::new(ErrorKind::Connection(fault), format!("{}: {cause}", self.address))
    }

    fn io_error(&self, error: &io::Error) -> Error {
        let may_need_tls = !self.has_received && error.kind() == io::ErrorKind::ConnectionReset;
        let fault = match error.kind() {
            // This is how rustls reports a peer that has closed the socket without ending the TLS session.
            io::ErrorKind::UnexpectedEof => Fault::Closed,
            io::ErrorKind::TimedOut => Fault::TimedOut,
            _ => Fault::Other,
        };
        self.fault(fault, &format!("{}{}", reason(error), if may_need_tls { TLS_HINT } else { "" })).caused_by(error)
    }

    fn timed_out(&self) -> Error {
        self.fault(Fault::NoReply, &format!("no reply within {} s", self.timeout.as_secs_f64()))
    }
}

/// Lenient accessors: a reply of another type reads as empty.
pub trait FrameExt {
    fn bytes(&self) -> &[u8];
    fn text(&self) -> String;
    fn count(&self) -> u64;
    fn elements(&self) -> &[Frame];
    /// Looks up a name in an array of alternating names and values.
    fn field(&self, name: &str) -> Option<&Frame>;
}

impl FrameExt for Frame {
    fn bytes(&self) -> &[u8] {
        if let Frame::SimpleString(bytes) | Frame::BulkString(bytes) = self { bytes } else { &[] }
    }

    fn text(&self) -> String {
        String::from_utf8_lossy(self.bytes()).into_owned()
    }

    fn count(&self) -> u64 {
        if let Frame::Integer(number @ 0..) = self { *number as u64 } else { 0 }
    }

    fn elements(&self) -> &[Frame] {
        if let Frame::Array(elements) = self { elements } else { &[] }
    }

    fn field(&self, name: &str) -> Option<&Frame> {
        let (pairs, _) = self.elements().as_chunks();
        pairs.iter().find(|[own, _]| own.bytes() == name.as_bytes()).map(|[_, value]| value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Reads a reply that arrives one byte at a time.
    fn receive(bytes: &[u8]) -> Result<Frame> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime");
        let ((near, mut far), bytes) = (tokio::io::duplex(1), bytes.to_vec());
        runtime.spawn(async move { far.write_all(&bytes).await });
        runtime.block_on(Connection::new(Address::loopback(1), Box::new(near), Duration::from_secs(60)).reply())
    }

    #[test]
    fn a_reply_is_read_completely_or_fails() {
        let bytes = b"*3\r\n*0\r\n*2\r\n:7\r\n$-1\r\n$2\r\n\r\n\r\n";
        let reply = receive(bytes).expect("a reply");
        assert_eq!((reply.elements()[1].elements()[0].count(), reply.elements()[2].bytes()), (7, &b"\r\n"[..]));
        assert!((0..bytes.len()).all(|length| receive(&bytes[..length]).is_err()));
    }

    #[test]
    fn only_the_end_of_the_stream_counts_as_a_closed_connection() {
        let kind = |bytes: &[u8]| receive(bytes).expect_err("no valid reply").kind;
        assert_eq!(kind(b""), ErrorKind::Connection(Fault::Closed));
        assert_eq!(kind(b"+O"), ErrorKind::Connection(Fault::Closed));
        assert_eq!(kind(b"?\r\n"), ErrorKind::Connection(Fault::Other));
        assert_eq!(kind(b"-ERR the node closed the connection\r\n"), ErrorKind::Reply);
    }

    #[test]
    fn bad_replies_name_their_cause() {
        for (bytes, cause) in [
            (&b"*1\r\n".repeat(100)[..], "too large"),
            (b"$9223372036854775807\r\n", "too large"),
            (b"$-2\r\n", "invalid"),
            (b"\n", "invalid"),
            (b"HTTP/1.1 400\r\n", "client port"),
            (b"-ERR \xff\r\n", "ERR"),
        ] {
            assert!(receive(bytes).expect_err(cause).message.contains(cause), "{cause}");
        }
    }
}
