//! A blocking connection to one of the two servers. Replies stay encoded, because most are compared only as bytes.

use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;

use super::reply::Reply;
use crate::admin::{Error, Result, bail};
use crate::base::disk::reason;
use crate::resp::client::write_request;
use crate::state::peer::frame::Scanner;

/// The user of the tool's own requests. The recorded commands run as `default`.
pub(super) const TOOL_USER: &str = "replay";
/// A larger reply is discarded as it arrives.
const REPLY_BYTES_MAX: usize = 4 << 20;
const BUFFER_BYTES: usize = 16 << 10;

/// How to reach a server that the tool has started.
#[derive(Clone)]
pub(super) struct Target {
    /// `reference` or `candidate`.
    pub(super) role: &'static str,
    pub(super) socket: Socket,
    /// The password of `TOOL_USER`.
    pub(super) password: String,
    pub(super) timeout: Duration,
}

#[derive(Clone)]
pub(super) enum Socket {
    Unix(PathBuf),
    /// A proxy port on loopback, with the password of `default`.
    Proxy {
        port: u16,
        password: String,
    },
}

trait Stream: Read + Write {}

impl<T: Read + Write> Stream for T {}

pub(super) struct Link {
    stream: Box<dyn Stream>,
    role: &'static str,
    /// `buffer[start..end]` has arrived, and has not been consumed.
    buffer: Vec<u8>,
    start: usize,
    end: usize,
}

impl Target {
    pub(super) fn is_proxy(&self) -> bool {
        matches!(self.socket, Socket::Proxy { .. })
    }

    /// A connection for recorded commands.
    pub(super) fn connect(&self) -> Result<Link> {
        let mut link = self.open()?;
        if let Socket::Proxy { password, .. } = &self.socket {
            link.require(&[b"AUTH", password.as_bytes()])?;
        }
        Ok(link)
    }

    pub(super) fn connect_as_tool(&self) -> Result<Link> {
        let mut link = self.open()?;
        link.require(&[b"AUTH", TOOL_USER.as_bytes(), self.password.as_bytes()])?;
        Ok(link)
    }

    fn open(&self) -> Result<Link> {
        let stream = self.open_stream();
        let stream = stream.map_err(|error| format!("cannot connect to the {}: {}", self.role, reason(&error)))?;
        Ok(Link { stream, role: self.role, buffer: vec![0; BUFFER_BYTES], start: 0, end: 0 })
    }

    fn open_stream(&self) -> io::Result<Box<dyn Stream>> {
        let timeout = Some(self.timeout);
        match &self.socket {
            Socket::Unix(path) => {
                let stream = UnixStream::connect(path)?;
                stream.set_read_timeout(timeout)?;
                stream.set_write_timeout(timeout)?;
                Ok(Box::new(stream))
            }
            Socket::Proxy { port, .. } => {
                let stream = TcpStream::connect((Ipv4Addr::LOCALHOST, *port))?;
                stream.set_nodelay(true)?;
                stream.set_read_timeout(timeout)?;
                stream.set_write_timeout(timeout)?;
                Ok(Box::new(stream))
            }
        }
    }
}

impl Link {
    pub(super) fn call(&mut self, words: &[&[u8]]) -> Result<Reply> {
        let mut request = Vec::new();
        write_request(&mut request, words);
        self.send(&request)?;
        self.reply()
    }

    /// Like `call`, but an error reply fails. Use it only if that reply cannot quote the user's data.
    pub(super) fn require(&mut self, words: &[&[u8]]) -> Result<Reply> {
        let reply = self.call(words)?;
        if reply.is_error() {
            bail!("the {} has refused {}: {}", self.role, words[0].escape_ascii(), reply.text().escape_ascii());
        }
        Ok(reply)
    }

    pub(super) fn send(&mut self, requests: &[u8]) -> Result<()> {
        self.stream.write_all(requests).map_err(|error| self.failure(&error))
    }

    /// The next reply. The pushes of RESP3 are skipped.
    pub(super) fn reply(&mut self) -> Result<Reply> {
        loop {
            if self.start == self.end {
                self.fill()?;
            }
            let is_push = self.buffer[self.start] == b'>';
            let reply = self.read_frame()?;
            if !is_push {
                return Ok(reply);
            }
        }
    }

    fn read_frame(&mut self) -> Result<Reply> {
        let mut scanner = Scanner::default();
        let mut is_too_large = false;
        loop {
            let pending = &self.buffer[self.start..self.end];
            let Ok(scanned) = scanner.scan(pending) else { bail!("the {} has sent an invalid reply", self.role) };
            if let Some(length) = scanned {
                let reply = if is_too_large { Reply::TOO_LARGE } else { Reply::new(&pending[..length]) };
                self.consume(length);
                return Ok(reply);
            }
            if pending.len() >= REPLY_BYTES_MAX {
                is_too_large = true;
                let scanned_length = scanner.consume(pending.len());
                if scanned_length == 0 {
                    bail!("the {} has sent a line of more than {REPLY_BYTES_MAX} bytes", self.role);
                }
                self.start += scanned_length;
            }
            self.fill()?;
        }
    }

    fn consume(&mut self, length: usize) {
        self.start += length;
        if self.start == self.end {
            self.start = 0;
            self.end = 0;
            self.buffer.truncate(BUFFER_BYTES);
            self.buffer.shrink_to_fit();
        }
    }

    /// Reads at least one byte.
    fn fill(&mut self) -> Result<()> {
        if self.end == self.buffer.len() {
            self.buffer.copy_within(self.start..self.end, 0);
            self.end -= self.start;
            self.start = 0;
        }
        if self.end == self.buffer.len() {
            let mut larger = vec![0; 2 * self.end];
            larger[..self.end].copy_from_slice(&self.buffer);
            self.buffer = larger;
        }
        loop {
            match self.stream.read(&mut self.buffer[self.end..]) {
                Ok(0) => bail!("the {} has closed the connection", self.role),
                Ok(count) => {
                    self.end += count;
                    return Ok(());
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(self.failure(&error)),
            }
        }
    }

    fn failure(&self, error: &io::Error) -> Error {
        match error.kind() {
            io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut => {
                format!("the {} has not replied within --timeout", self.role).into()
            }
            _ => format!("the connection to the {} has failed: {}", self.role, reason(error)).into(),
        }
    }
}
