//! A link's socket and buffers, shared under a lock by the event loop and the thread that answers pings while the loop
//! is blocked (`ping_responder`).

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::base::Table;
use crate::cluster::wire;

use super::bus_auth::AuthLayer;
use super::connection::Socket;

/// The maximum number of slices in one vectored write.
const SLICES: usize = 64;
/// The bytes that the ping responder reads at a time. The next constant is the most that it buffers for the event loop.
const AHEAD_STEP: usize = 16 * 1024;
const AHEAD_MAX: usize = 1 << 20;

/// A link's socket and its buffers.
pub(crate) struct Line {
    pub(super) socket: Socket,
    /// The bus authentication layer, through which all reads and writes of the socket pass.
    pub(super) auth: AuthLayer,
    /// The output queue. The next field is the number of bytes of its first buffer that have been sent.
    out: VecDeque<Vec<u8>>,
    sent: usize,
    pub(super) queued: usize,
    /// Input that the ping responder has read ahead, to be processed by the event loop.
    ahead: VecDeque<u8>,
    /// The number of bytes that the ping responder has sent since the event loop last wrote.
    sent_by_responder: usize,
    /// The framing state of another node's message stream. None on all other links.
    messages: Option<Messages>,
    /// The pong to send while the loop is busy.
    answer: Option<Arc<[u8]>>,
}

/// A `Line` shared by the event loop and the ping responder thread.
#[derive(Clone)]
pub(crate) struct SharedLine(Arc<Mutex<Line>>);

impl SharedLine {
    /// Creates a line. `is_heard` is true if the link carries another node's pings, which the ping responder may
    /// answer.
    pub(super) fn new(socket: Socket, auth: AuthLayer, is_heard: bool) -> SharedLine {
        SharedLine(Arc::new(Mutex::new(Line {
            socket,
            auth,
            out: VecDeque::new(),
            sent: 0,
            queued: 0,
            ahead: VecDeque::new(),
            sent_by_responder: 0,
            messages: is_heard.then(Messages::default),
            answer: None,
        })))
    }

    /// Locks the line. The other thread holds the lock only for microseconds.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Line> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Line {
    /// Reads input, starting with any bytes that the ping responder has buffered.
    pub(super) fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        if !self.ahead.is_empty() {
            return io::Read::read(&mut self.ahead, buf);
        }
        let count = self.auth.read(&mut self.socket, buf)?;
        if let Some(messages) = &mut self.messages {
            messages.pass(&buf[..count]);
        }
        Ok(count)
    }

    /// Queues bytes for sending.
    pub(super) fn push(&mut self, bytes: Vec<u8>) {
        self.queued += bytes.len();
        self.out.push_back(bytes);
    }

    /// The unsent bytes of the oldest buffer.
    pub(super) fn first_bytes(&self) -> usize {
        self.out.front().map_or(0, |first| first.len() - self.sent)
    }

    /// Whether any output has not been written to the socket yet.
    pub(super) fn has_unsent(&self) -> bool {
        !self.out.is_empty() || self.auth.wants_write() || self.socket.wants_write()
    }

    /// Writes as much as the socket accepts. Returns the number of bytes sent since the event loop's last call,
    /// including those that the ping responder sent, and any write error.
    pub(super) fn write(&mut self) -> (usize, io::Result<()>) {
        let mut written = std::mem::take(&mut self.sent_by_responder);
        let mut result = self.auth.flush(&mut self.socket);
        while result.is_ok() && !self.out.is_empty() {
            let mut slices = [IoSlice::new(&[]); SLICES];
            let mut count = 0;
            for (slice, bytes) in slices.iter_mut().zip(&self.out) {
                *slice = IoSlice::new(if count == 0 { &bytes[self.sent..] } else { bytes });
                count += 1;
            }
            match self.auth.write_vectored(&mut self.socket, &slices[..count]) {
                Ok(0) => result = Err(io::ErrorKind::WouldBlock.into()),
                Ok(taken) => {
                    self.advance(taken);
                    written += taken;
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => result = Err(error),
            }
        }
        (written, result.or_else(|error| if error.kind() == io::ErrorKind::WouldBlock { Ok(()) } else { Err(error) }))
    }

    /// Discards the queued output, because the peer no longer accepts any.
    pub(super) fn forget_output(&mut self) {
        self.out.clear();
        self.queued = 0;
        self.sent = 0;
    }

    /// Releases the unused capacity of the queues, and returns their memory without that of the queued buffers.
    pub(super) fn shrink_queues(&mut self) -> usize {
        self.out.shrink_if_sparse() + self.ahead.shrink_if_sparse() + self.auth.shrink_buffers()
    }

    fn advance(&mut self, mut written: usize) {
        self.queued -= written;
        while let Some(first) = self.out.front() {
            let left = first.len() - self.sent;
            if written < left {
                self.sent += written;
                return;
            }
            written -= left;
            self.sent = 0;
            self.out.pop_front();
        }
    }

    /// Sets the pong with which the ping responder answers pings on this link.
    pub(super) fn set_answer(&mut self, answer: Arc<[u8]>) {
        self.answer = Some(answer);
    }

    /// Has the ping responder read a request for a manual failover that the loop has not seen yet?
    pub(crate) fn has_failover_request(&self) -> bool {
        self.messages.as_ref().is_some_and(|messages| messages.has_mfstart) && !self.ahead.is_empty()
    }

    /// Called by the ping responder. Reads ahead, and answers the pings among the messages. An EOF or error is left to
    /// the loop, whose next read sees it again.
    pub(crate) fn answer_pings(&mut self) {
        let (Some(answer), Some(messages)) = (self.answer.clone(), &mut self.messages) else { return };
        if self.socket.is_handshaking() {
            return;
        }
        messages.has_mfstart &= !self.ahead.is_empty();
        let mut pings = 0;
        let mut step = [0; AHEAD_STEP];
        while self.ahead.len() < AHEAD_MAX
            && let Ok(count @ 1..) = self.auth.read(&mut self.socket, &mut step)
        {
            pings += messages.pass(&step[..count]);
            self.ahead.extend(&step[..count]);
        }
        // If the read-ahead buffer is full, assume that a ping is among the bytes that cannot be read.
        if self.ahead.len() >= AHEAD_MAX {
            pings = pings.max(1);
        }
        // Queue no more pongs for a peer that is not reading.
        if pings > 0 && self.queued <= AHEAD_MAX {
            for _ in 0..pings {
                self.push(answer.to_vec());
            }
            self.sent_by_responder = self.write().0;
        }
    }
}

/// Tracks message boundaries in a stream that may be split at any point.
#[derive(Default)]
struct Messages {
    /// The start of the next message, which contains its length and type.
    head: Vec<u8>,
    /// The bytes of the current message that have not arrived yet.
    left: usize,
    /// Whether the stream is malformed. The event loop will then close the link.
    is_broken: bool,
    /// Was one of the messages MFSTART?
    has_mfstart: bool,
}

impl Messages {
    /// Consumes these bytes, and counts the pings that begin in them.
    fn pass(&mut self, mut bytes: &[u8]) -> usize {
        let mut pings = 0;
        while !bytes.is_empty() && !self.is_broken {
            if self.left > 0 {
                let passed = self.left.min(bytes.len());
                self.left -= passed;
                bytes = &bytes[passed..];
                continue;
            }
            let taken = (wire::HEAD_BYTES - self.head.len()).min(bytes.len());
            self.head.extend_from_slice(&bytes[..taken]);
            bytes = &bytes[taken..];
            if self.head.len() < wire::HEAD_BYTES {
                break;
            }
            match wire::frame(&self.head) {
                Ok(Some(length)) if length >= wire::HEAD_BYTES => self.left = length - wire::HEAD_BYTES,
                _ => self.is_broken = true,
            }
            pings += usize::from(!self.is_broken && wire::is_ping(&self.head));
            self.has_mfstart |= wire::is_mfstart(&self.head);
            self.head.clear();
        }
        pings
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Rng;
    use crate::cluster::wire::Kind;

    /// A message of this kind, with a body that looks like pings.
    fn message(kind: u16, length: usize) -> Vec<u8> {
        let mut bytes = b"RCmb".to_vec();
        bytes.extend_from_slice(&(length as u32).to_be_bytes());
        bytes.extend_from_slice(&[0, 1, 0, 0]);
        bytes.extend_from_slice(&kind.to_be_bytes());
        let fill = b"RCmb\0\0\0\x10\0\x01\0\0\0\0\0\0";
        bytes.extend(fill.iter().cycle().take(length - bytes.len()));
        bytes
    }

    #[test]
    fn pings_are_counted_however_the_stream_is_cut() {
        let ping = Kind::Ping as u16;
        let publish = Kind::Publish as u16;
        let sizes = [(ping, 2256), (publish, 5000), (ping, 2360), (0x8000 | publish, 33), (ping, 2256)];
        let stream: Vec<u8> = sizes.iter().flat_map(|(kind, length)| message(*kind, *length)).collect();
        let mut rng = Rng::new(7);
        for _ in 0..200 {
            let (mut messages, mut rest, mut pings) = (Messages::default(), &stream[..], 0);
            while !rest.is_empty() {
                let cut = 1 + rng.below(rest.len().min(3000) as u64) as usize;
                pings += messages.pass(&rest[..cut]);
                rest = &rest[cut..];
            }
            assert_eq!((pings, messages.left, messages.head.len()), (3, 0, 0));
        }
    }

    #[test]
    fn counting_stops_after_a_malformed_message() {
        let mut messages = Messages::default();
        assert_eq!(messages.pass(b"GET / HTTP/1.1\r\n\r\n"), 0);
        assert_eq!(messages.pass(&message(Kind::Ping as u16, 2256)), 0);
    }
}
