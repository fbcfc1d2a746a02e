//! A TLS connection: ciphertext on the socket's side, requests and replies on the other. No call blocks; bytes that the
//! socket does not accept stay in the session, up to a limit.

use std::io::{self, ErrorKind, IoSlice, Read, Write};
use std::sync::Arc;

use mio::net::TcpStream;
use rustls::pki_types::ServerName;
use rustls::{ClientConfig, ClientConnection, Connection, Error, InvalidMessage, ServerConfig, ServerConnection};

use super::buffers::BufferCharges;
use crate::base::{Account, Ledger};
use crate::storage::alloc;

/// The maximum number of encrypted bytes that wait to be sent. The rest of the output stays in the client's buffer,
/// where it counts toward the output limits.
const UNSENT_MAX: usize = 64 * 1024;

/// The maximum number of encrypted bytes that one read consumes from the socket; it may be exceeded by one record. A
/// client that sends continuously, even empty records, must not monopolize the event loop.
const TAKEN_MAX: usize = 128 * 1024;

/// A socket and the TLS session on it.
pub struct TlsStream {
    stream: TcpStream,
    session: Connection,
    /// Whether the last read drained the socket.
    is_drained: bool,
    /// Whether the last write filled the socket.
    is_blocked: bool,
    /// Whether the peer does not use TLS, and would misread a TLS close notification as a reply.
    is_foreign: bool,
    /// The bytes that the last read from the socket has decrypted.
    decrypted_bytes: usize,
    charges: BufferCharges,
}

/// The result of one read from the socket.
struct SocketRead {
    /// Zero if the peer has closed the connection.
    byte_count: usize,
    /// Whether the socket had fewer bytes than the session asked for.
    is_short: bool,
}

impl TlsStream {
    /// The server's side of a new connection.
    ///
    /// # Errors
    /// If rustls refuses this configuration.
    pub(crate) fn accept(stream: TcpStream, config: Arc<ServerConfig>) -> Result<TlsStream, rustls::Error> {
        Ok(TlsStream::over(stream, ServerConnection::new(config)?.into()))
    }

    /// The client's side of a connection to this host or address.
    ///
    /// # Errors
    /// If rustls refuses this configuration, or the host name is not valid.
    pub fn connect(stream: TcpStream, config: Arc<ClientConfig>, host: &str) -> Result<TlsStream, rustls::Error> {
        let name = ServerName::try_from(host.to_owned()).map_err(|error| rustls::Error::General(error.to_string()))?;
        Ok(TlsStream::over(stream, ClientConnection::new(config, name)?.into()))
    }

    fn over(stream: TcpStream, mut session: Connection) -> TlsStream {
        session.set_buffer_limit(Some(UNSENT_MAX));
        let charges = BufferCharges::new(&Ledger::default(), Account::Connections);
        TlsStream {
            stream,
            session,
            is_drained: false,
            is_blocked: false,
            is_foreign: false,
            decrypted_bytes: 0,
            charges,
        }
    }

    /// Makes a new session charge its buffers to a server's accounts.
    pub(crate) fn charged_to(self, ledger: &Ledger, unsent_account: Account) -> TlsStream {
        TlsStream { charges: BufferCharges::new(ledger, unsent_account), ..self }
    }

    /// The socket, for the poll.
    pub fn stream(&mut self) -> &mut TcpStream {
        &mut self.stream
    }

    /// Frees the session, and returns its socket.
    pub(crate) fn into_stream(self) -> TcpStream {
        self.stream
    }

    /// Is the handshake incomplete?
    pub fn is_handshaking(&self) -> bool {
        self.session.is_handshaking()
    }

    /// Has the first message of the handshake been processed?
    pub(crate) fn has_answered_hello(&self) -> bool {
        self.session.protocol_version().is_some()
    }

    /// The certificate that the client presented.
    pub(crate) fn certificate(&self) -> Option<&[u8]> {
        self.session.peer_certificates().and_then(|chain| chain.first()).map(|first| first.as_ref())
    }

    /// Whether another read may return more data immediately, although the last read did not fill its buffer.
    pub(crate) fn may_hold_more(&self) -> bool {
        !self.is_drained
    }

    /// Whether the last write found the socket full.
    pub(crate) fn is_blocked(&self) -> bool {
        self.is_blocked
    }

    /// Are encrypted bytes left to send?
    pub(crate) fn wants_write(&self) -> bool {
        self.session.wants_write() && !self.is_foreign
    }

    /// Continues the handshake as far as the socket allows. Ok means that it is complete.
    ///
    /// # Errors
    /// The handshake has failed, or must wait for the peer or the socket (`WouldBlock`).
    pub fn handshake(&mut self) -> io::Result<()> {
        self.flush()?;
        while self.session.is_handshaking() {
            if self.read_encrypted()?.byte_count == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
            if !self.session.is_handshaking() {
                self.charges.add_certificates(&self.session);
            }
        }
        Ok(())
    }

    /// Reads decrypted bytes until the buffer is full, the socket is empty, or `TAKEN_MAX` is reached.
    /// As with a socket, `Ok(0)` for a non-empty buffer means that the peer has closed the connection.
    ///
    /// # Errors
    /// The connection is broken, no bytes have arrived (`WouldBlock`), or only records without content so far
    /// (`Interrupted`).
    pub fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.is_drained = false;
        self.charges.set_decrypted(0);
        let mut filled = 0;
        let mut taken = 0;
        let mut was_short = false;
        while filled < buf.len() {
            match self.session.reader().read(&mut buf[filled..]) {
                Ok(0) => break,
                Ok(count) => {
                    filled += count;
                    continue;
                }
                // A close without a TLS close notification counts as an ordinary end of the stream.
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => break,
                // The session has no decrypted bytes left, and needs more from the socket.
                Err(error) if error.kind() == ErrorKind::WouldBlock => {}
                Err(error) => return Err(error),
            }
            // A short read has emptied the socket. Reading until `WouldBlock` would cost every request a system call.
            if was_short && filled > 0 {
                self.is_drained = true;
                break;
            }
            if taken >= TAKEN_MAX {
                return if filled > 0 { Ok(filled) } else { Err(ErrorKind::Interrupted.into()) };
            }
            match self.read_encrypted() {
                Ok(read) if read.byte_count == 0 => break,
                Ok(read) => {
                    taken += read.byte_count;
                    was_short = read.is_short;
                }
                Err(error) if filled == 0 => return Err(error),
                // The error is dropped here, because the next read reports a fatal error again.
                Err(_) => break,
            }
        }
        if filled == buf.len() {
            // The session keeps the records that did not fit.
            self.charges.set_decrypted(alloc::good_size(self.decrypted_bytes));
        }
        Ok(filled)
    }

    /// Reads encrypted bytes from the socket into the session, and sends the session's answers to them.
    fn read_encrypted(&mut self) -> io::Result<SocketRead> {
        let mut reader = MeasuringReader { stream: &mut self.stream, offered: 0 };
        // rustls does not report the size of its buffer for incoming records, but resizes it only in this call.
        let balance_before = alloc::thread_balance();
        let result = self.session.read_tls(&mut reader);
        self.charges.adjust_received((alloc::thread_balance() - balance_before) as isize);
        let read = match result {
            Ok(byte_count) => SocketRead { byte_count, is_short: byte_count < reader.offered },
            Err(error) => {
                self.is_drained = error.kind() == ErrorKind::WouldBlock;
                return Err(error);
            }
        };
        let result = self.session.process_new_packets();
        if let Err(Error::InvalidMessage(InvalidMessage::InvalidContentType | InvalidMessage::UnknownProtocolVersion)) =
            result
        {
            self.is_foreign = true;
            return Err(io::Error::new(ErrorKind::InvalidData, "the peer is not using TLS"));
        }
        // Send the session's responses or, after an error, the alert that reports the reason to the peer. A failure
        // here is ignored: it recurs at the next write, and must not discard the requests that have arrived.
        let _ = self.flush();
        let state = result.map_err(|error| io::Error::new(ErrorKind::InvalidData, error))?;
        self.decrypted_bytes = state.plaintext_bytes_to_read();
        Ok(read)
    }

    /// Encrypts bytes and sends as many as the socket accepts. Returns the number of bytes that the session has
    /// accepted and will send.
    ///
    /// # Errors
    /// If the connection is broken, or the socket is full (`WouldBlock`).
    pub fn write_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.flush()?;
        let count = self.session.writer().write_vectored(slices)?;
        match self.flush() {
            Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
            _ => Ok(count),
        }
    }

    /// Sends the encrypted bytes that wait in the session.
    pub(crate) fn flush(&mut self) -> io::Result<()> {
        let was_blocked = std::mem::take(&mut self.is_blocked);
        while self.wants_write() {
            match self.session.write_tls(&mut self.stream) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => {
                    self.is_blocked = error.kind() == ErrorKind::WouldBlock;
                    self.charges.measure_unsent(&mut self.session);
                    return Err(error);
                }
            }
        }
        if was_blocked {
            self.charges.measure_unsent(&mut self.session);
        }
        Ok(())
    }

    /// Sends a TLS close notification to the peer. Failures are ignored, because the connection closes anyway.
    pub(crate) fn say_goodbye(&mut self) {
        if self.is_foreign || !self.has_answered_hello() {
            return;
        }
        self.session.send_close_notify();
        let _ = self.flush();
    }
}

/// A reader that records in `offered` the size of the buffer that the TLS session reads into.
struct MeasuringReader<'a> {
    stream: &'a mut TcpStream,
    offered: usize,
}

impl Read for MeasuringReader<'_> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        self.offered = buf.len();
        self.stream.read(buf)
    }
}
