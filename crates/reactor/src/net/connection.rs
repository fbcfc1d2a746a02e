//! One connection: a socket, and the state of reading and writing it.

use std::io::{self, IoSlice, Read, Write};
use std::net::SocketAddr;
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use mio::event::Source;
use mio::net::{TcpStream, UnixStream};
use mio::{Interest, Registry, Token};

use super::zero_copy::{self, SPLICED_BYTES_MIN};
use crate::node::{READ_BYTES_MAX, ReadBatch};
use crate::state::ClientId;
use crate::storage::{Incoming, Shared};
use crate::sys;
use crate::tls::stream::TlsStream;

/// Enough bytes for a command name and its key.
const HEAD_BYTES: usize = 512;

/// A socket of any kind.
pub(crate) enum Socket {
    Tcp(TcpStream),
    Tls(Box<TlsStream>),
    Unix(UnixStream),
}

/// The peer of a completed TLS handshake.
pub(crate) struct Peer {
    pub(crate) is_local: bool,
    pub(crate) certificate: Option<Vec<u8>>,
}

/// The state of a socket after a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReadEnd {
    /// The socket must be read again without waiting for a new event.
    More,
    Drained,
    Eof,
    Failed,
}

impl Socket {
    #[inline]
    pub(crate) fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        match self {
            Socket::Tcp(stream) => stream.read(buf),
            Socket::Tls(stream) => stream.read(buf),
            Socket::Unix(stream) => stream.read(buf),
        }
    }

    #[inline]
    pub(crate) fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match (self, slices) {
            (Socket::Tcp(stream), [one]) => stream.write(one),
            // sendmsg is used because it skips the kernel's file layer, which writev goes through.
            (Socket::Tcp(stream), _) => socket2::SockRef::from(&*stream).send_vectored(slices),
            (Socket::Tls(stream), _) => stream.write_vectored(slices),
            (Socket::Unix(stream), _) => stream.write_vectored(slices),
        }
    }

    /// Like `write_vectored`, for replies that total `offered` bytes. `string_at` returns the shared string that a
    /// slice is a part of.
    #[inline]
    pub(super) fn write_replies<'a>(
        &mut self,
        slices: &[IoSlice<'_>],
        offered: usize,
        string_at: impl Fn(usize) -> Option<&'a Shared<Vec<u8>>>,
    ) -> io::Result<usize> {
        match self {
            Socket::Tcp(stream) if offered >= SPLICED_BYTES_MIN => zero_copy::write(stream, slices, &string_at),
            _ => self.write_vectored(slices),
        }
    }

    pub(crate) fn source(&mut self) -> &mut dyn Source {
        match self {
            Socket::Tcp(stream) => stream,
            Socket::Tls(stream) => stream.stream(),
            Socket::Unix(stream) => stream,
        }
    }

    /// Whether the socket may have more input right after a read that did not fill its buffer. A plain stream socket
    /// does not: such a read has drained it, and new bytes trigger a new event (epoll(7)). A TLS socket may, because it
    /// delivers whole records, whose sizes are unrelated to the buffer's.
    #[inline]
    pub(crate) fn may_hold_more(&self) -> bool {
        matches!(self, Socket::Tls(stream) if stream.may_hold_more())
    }

    /// After a partial write, whether the socket itself was full.
    #[inline]
    pub(crate) fn is_blocked(&self) -> bool {
        match self {
            Socket::Tls(stream) => stream.is_blocked(),
            _ => true,
        }
    }

    /// Whether the TLS handshake is incomplete, so that no requests can arrive yet.
    #[inline]
    pub(crate) fn is_handshaking(&self) -> bool {
        matches!(self, Socket::Tls(stream) if stream.is_handshaking())
    }

    pub(super) fn has_answered_hello(&self) -> bool {
        matches!(self, Socket::Tls(stream) if stream.has_answered_hello())
    }

    /// Continues the TLS handshake; `WouldBlock` until it is complete.
    pub(crate) fn handshake(&mut self) -> io::Result<Peer> {
        let Socket::Tls(stream) = self else { return Err(io::ErrorKind::Unsupported.into()) };
        stream.handshake()?;
        // If the peer's address is unknown, the connection is closed already.
        let is_local = stream.stream().peer_addr().is_ok_and(is_loopback);
        Ok(Peer { is_local, certificate: stream.certificate().map(<[u8]>::to_vec) })
    }

    /// Does the TLS session have bytes of its own to send, besides the client's output?
    #[inline]
    pub(crate) fn wants_write(&self) -> bool {
        matches!(self, Socket::Tls(stream) if stream.wants_write())
    }

    /// Sends the encrypted bytes that the TLS session has buffered. Does nothing on other sockets.
    #[inline]
    pub(crate) fn flush(&mut self) -> io::Result<()> {
        match self {
            Socket::Tls(stream) => stream.flush(),
            _ => Ok(()),
        }
    }

    /// Frees any TLS session, and leaves the socket open.
    pub(super) fn into_descriptor(self) -> OwnedFd {
        match self {
            Socket::Tcp(stream) => stream.into(),
            Socket::Tls(stream) => stream.into_stream().into(),
            Socket::Unix(stream) => stream.into(),
        }
    }

    fn tcp(&mut self) -> Option<&TcpStream> {
        match self {
            Socket::Tcp(stream) => Some(stream),
            Socket::Tls(stream) => Some(stream.stream()),
            Socket::Unix(_) => None,
        }
    }

    /// After a read of zero bytes, whether the peer closed the connection cleanly. Reads also return zero after a reset
    /// whose error another call has consumed; that case is recognized because a reset socket has no peer address.
    pub(crate) fn is_clean_eof(&mut self) -> bool {
        self.tcp().is_some_and(|stream| stream.peer_addr().is_ok())
    }

    /// Ends the TLS session before the socket is closed.
    pub(crate) fn send_close_notify(&mut self) {
        if let Socket::Tls(stream) = self {
            stream.say_goodbye();
        }
    }
}

/// A client connection in the event loop. It has the same index as its client in the node.
pub(crate) struct Connection {
    pub(crate) socket: Socket,
    pub(crate) client: ClientId,
    /// Whether the socket is registered for writability events.
    pub(crate) wants_write: bool,
    /// Whether the connection is closed once all its output is written.
    pub(crate) closing: bool,
    /// Is the connection in the list of connections that must be read without a new event?
    pub(crate) more_to_read: bool,
    /// Whether the poll has reported that the peer closed its side. That is reported only once, so the connection is
    /// read until EOF.
    pub(crate) ended: bool,
    /// Whether a write has failed. The requests that the socket still holds are read first; the next read after them
    /// fails.
    pub(crate) is_broken: bool,
    /// The last turn in which the connection was read from the `unread` list. An event in the same turn needs no second
    /// read.
    pub(crate) last_pending_read_turn: u64,
    /// Does closing the socket send a reset, also when the process is killed?
    pub(crate) resets_on_close: bool,
    /// Did the last request have an argument that exceeds one read?
    pub(crate) sent_long_argument: bool,
    /// Whether output remained unsent after the last write.
    pub(crate) has_backlog: bool,
    /// Whether the client's address is in `priority-subnets`.
    pub(crate) has_priority: bool,
}

impl Connection {
    pub(crate) fn new(socket: Socket, client: ClientId) -> Connection {
        Connection {
            socket,
            client,
            wants_write: false,
            closing: false,
            more_to_read: false,
            ended: false,
            is_broken: false,
            last_pending_read_turn: 0,
            resets_on_close: false,
            sent_long_argument: false,
            has_backlog: false,
            has_priority: false,
        }
    }

    /// Like `Socket::handshake`, but skips the expensive signature if the peer has disconnected.
    pub(super) fn handshake(&mut self) -> io::Result<Peer> {
        if self.ended && !self.socket.has_answered_hello() {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.socket.handshake()
    }

    /// Reads into the batch's buffer, and returns the number of bytes. A known EOF is reported with the last bytes, so
    /// that the requests of a disconnected client are recognized as such.
    #[inline]
    pub(crate) fn read(&mut self, batch: &mut ReadBatch) -> (usize, ReadEnd) {
        if self.sent_long_argument {
            return self.read_head(batch);
        }
        let result = self.socket.read(batch.buffer());
        match result {
            Ok(count @ ..READ_BYTES_MAX) if self.ended && !self.is_broken && !self.socket.may_hold_more() => {
                (count, ReadEnd::Eof)
            }
            result => self.classify(result, READ_BYTES_MAX),
        }
    }

    /// Like `read`, but reads only `HEAD_BYTES` first, and stops there if they start another long argument. Bytes of
    /// such an argument would otherwise have to be copied out of the batch's buffer.
    fn read_head(&mut self, batch: &mut ReadBatch) -> (usize, ReadEnd) {
        let result = self.socket.read(&mut batch.buffer()[..HEAD_BYTES]);
        let (count, end) = self.classify(result, HEAD_BYTES);
        self.sent_long_argument = count == 0;
        if count < HEAD_BYTES || batch.starts_long_argument(count) {
            return (count, end);
        }
        let result = self.socket.read(&mut batch.buffer()[count..]);
        // An EOF or error is not lost here: the next read reports it again.
        let (more, end) = self.classify(result, READ_BYTES_MAX - count);
        (count + more, if end == ReadEnd::Drained { end } else { ReadEnd::More })
    }

    /// Reads once, directly into a long argument.
    pub(crate) fn read_argument(&mut self, argument: &mut Incoming) -> (usize, ReadEnd) {
        self.sent_long_argument = argument.len() + argument.missing() > READ_BYTES_MAX;
        let mut offered = 0;
        let descriptor = match &mut self.socket {
            Socket::Tcp(stream) => (*stream).as_fd(),
            Socket::Unix(stream) => (*stream).as_fd(),
            Socket::Tls(stream) => {
                let result = argument.read(|space| {
                    offered = space.len();
                    stream.read(space)
                });
                return self.classify(result, offered);
            }
        };
        let result = argument.append(|bytes, count, trailer| {
            offered = count + trailer.len();
            sys::read_appending(descriptor, bytes, count, trailer)
        });
        self.classify(result, offered)
    }

    #[inline]
    fn classify(&self, result: io::Result<usize>, offered: usize) -> (usize, ReadEnd) {
        match result {
            Ok(0) if self.is_broken => (0, ReadEnd::Failed),
            Ok(0) => (0, ReadEnd::Eof),
            Ok(count) if count < offered && !self.ended && !self.socket.may_hold_more() => (count, ReadEnd::Drained),
            Ok(count) => (count, ReadEnd::More),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock && !self.is_broken => (0, ReadEnd::Drained),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => (0, ReadEnd::More),
            Err(_) => (0, ReadEnd::Failed),
        }
    }

    /// Records a failed write. Returns whether it is the first failure.
    pub(super) fn note_broken(&mut self) -> bool {
        self.ended = true;
        !std::mem::replace(&mut self.is_broken, true)
    }

    pub(crate) fn set_reset_on_close(&mut self, resets: bool) {
        if std::mem::replace(&mut self.resets_on_close, resets) != resets
            && let Some(stream) = self.socket.tcp()
        {
            // This fails only on a connection that is broken already.
            let _ = socket2::SockRef::from(stream).set_linger(resets.then_some(Duration::ZERO));
        }
    }

    /// Closes the TLS session, unless the peer must not see a clean shutdown.
    pub(crate) fn send_close_notify(&mut self) {
        if !self.resets_on_close {
            self.socket.send_close_notify();
        }
    }

    /// Registers or deregisters interest in the socket's writability.
    pub(crate) fn watch_write(&mut self, registry: &Registry, token: Token, on: bool) -> io::Result<()> {
        if self.wants_write == on {
            return Ok(());
        }
        self.wants_write = on;
        let interest = if on { Interest::READABLE.add(Interest::WRITABLE) } else { Interest::READABLE };
        registry.reregister(self.socket.source(), token, interest)
    }
}

pub(super) fn is_loopback(addr: SocketAddr) -> bool {
    addr.ip().to_canonical().is_loopback()
}
