//! The replica's side of a dual-channel full sync: buffers the stream that arrives on the main connection while the
//! second connection transfers the snapshot. The chunks stay here until the snapshot is loaded.

use std::collections::VecDeque;

use crate::base::LinkId;

use super::stream::{Garbled, Stream};

/// The number of bytes that are moved to the stream's buffer at a time.
const PART_BYTES: usize = 1 << 20;
/// The maximum length of a reply line that precedes the stream.
const LINE_MAX: usize = 1024;

/// The master's dual-channel protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// Redis: the second connection sends the client ID of the main connection.
    Redis(u64),
    /// Valkey: the main connection requests the stream once the second connection has received its start offset.
    Valkey,
}

/// The part of the replication stream that has arrived during a full sync, and cannot be applied until the snapshot is
/// loaded.
#[derive(Debug, Default)]
pub struct Early {
    /// The link that carries the stream while another link carries the snapshot.
    pub link: Option<LinkId>,
    /// The dual-channel protocol of the current full sync, if any.
    pub way: Option<Way>,
    /// The number of reply lines still expected before the stream starts.
    lines_left: usize,
    /// The request that is sent after the first reply, because masters refuse PSYNC while another reply is pending.
    second_request: Vec<u8>,
    line: Vec<u8>,
    parts: VecDeque<Vec<u8>>,
    len: usize,
    /// Whether a message that the buffer is full has been logged.
    pub is_full: bool,
    /// The peak of buffered bytes during one sync.
    pub peak: usize,
}

impl Early {
    /// Buffered bytes.
    pub fn bytes(&self) -> usize {
        self.len
    }

    /// Are no bytes buffered and no replies outstanding?
    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0 && self.lines_left == 0
    }

    /// Expects two replies before the stream. `second_request` is sent after the first reply.
    pub(crate) fn expect_replies(&mut self, second_request: Vec<u8>) {
        self.lines_left = 2;
        self.second_request = second_request;
    }

    /// Returns `second_request` once, after the first reply has arrived.
    pub(crate) fn poll_request(&mut self) -> Option<Vec<u8>> {
        let is_due = self.lines_left == 1 && !self.second_request.is_empty();
        if is_due { Some(std::mem::take(&mut self.second_request)) } else { None }
    }

    /// Consumes the replies that `expect_replies` has announced (to REPLCONF, then to PSYNC), and buffers the stream
    /// that follows them.
    ///
    /// # Errors
    /// If the master refuses either request, or a reply is too long.
    pub(crate) fn push(&mut self, mut bytes: &[u8]) -> Result<(), Garbled> {
        while self.lines_left > 0 {
            let Some(end) = memchr::memchr(b'\n', bytes) else {
                self.line.extend_from_slice(bytes);
                return if self.line.len() > LINE_MAX { Err(Garbled) } else { Ok(()) };
            };
            self.line.extend_from_slice(&bytes[..=end]);
            bytes = &bytes[end + 1..];
            let line = std::mem::take(&mut self.line);
            let line = line.trim_ascii_end();
            // An empty line is a keepalive.
            if line.is_empty() {
                continue;
            }
            let is_psync_reply = self.lines_left == 1;
            let expected: &[u8] = if is_psync_reply { b"+CONTINUE" } else { b"+" };
            if !line.starts_with(expected) {
                return Err(Garbled);
            }
            self.lines_left -= 1;
        }
        if !bytes.is_empty() {
            self.len += bytes.len();
            self.peak = self.peak.max(self.len);
            match self.parts.back_mut().filter(|last| last.len() + bytes.len() <= PART_BYTES) {
                Some(last) => last.extend_from_slice(bytes),
                None => self.parts.push_back(bytes.to_vec()),
            }
        }
        Ok(())
    }

    /// Moves chunks to `stream` while it is nearly empty, or needs the rest of a long command or transaction.
    pub fn refill(&mut self, stream: &mut Stream) {
        // `has_more` is false if the stream has parsed all its bytes, and has no command that is ready to apply.
        while stream.len() < PART_BYTES || !stream.has_more() {
            let Some(part) = self.parts.pop_front() else { break };
            self.len -= part.len();
            stream.push(&part);
        }
    }

    /// Resets the buffer at the end of a sync.
    pub(crate) fn clear(&mut self) {
        *self = Early { peak: self.peak, ..Early::default() };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stream_starts_after_the_handshake_replies_however_the_input_is_split() {
        let text = b"+OK\r\n\n+CONTINUE 0123\r\n*1\r\n$4\r\nping\r\n";
        for step in 1..text.len() {
            let (mut early, mut stream) = (Early::default(), Stream::default());
            early.expect_replies(b"PSYNC".to_vec());
            assert!(early.poll_request().is_none());
            text.chunks(step).for_each(|part| early.push(part).unwrap());
            assert_eq!((early.bytes(), early.peak), (14, 14));
            early.refill(&mut stream);
            assert!(early.is_empty() && stream.len() == 14);
        }
        for refusal in ["-ERR Unrecognized RDB client id 3\r\n", "+OK\r\n+FULLRESYNC 0123 5\r\n", "+OK\r\n-LOADING\r\n"]
        {
            let mut early = Early::default();
            early.expect_replies(Vec::new());
            assert!(early.push(refusal.as_bytes()).is_err(), "{refusal}");
        }
    }

    #[test]
    fn a_command_longer_than_a_part_is_completed() {
        let (mut early, mut stream, mut command) = (Early::default(), Stream::default(), Vec::new());
        crate::replication::master_link::write_request(&mut command, &[b"SET", b"key", &vec![0; 3 * PART_BYTES]]);
        command.chunks(100_000).for_each(|part| early.push(part).unwrap());
        for _ in 0..5 {
            early.refill(&mut stream);
            stream.parse().unwrap();
        }
        assert!(stream.next_command().is_some());
    }

    #[test]
    fn a_long_stream_is_delivered_in_parts() {
        let (mut early, mut stream) = (Early::default(), Stream::default());
        (0..100).for_each(|_| early.push(&[b'\n'; 100_000]).unwrap());
        early.refill(&mut stream);
        assert!(stream.len() < 2 * PART_BYTES + 100_000 && early.bytes() == 10_000_000 - stream.len());
        while !early.is_empty() {
            stream.clear();
            early.refill(&mut stream);
        }
    }
}
