//! The bytes of a connection to a database. Reads and writes have a timeout.

use std::io;
use std::time::Duration;

use bytes::BytesMut;
use russet_invalidator::target::Host;
use tokio::io::{AsyncReadExt, AsyncWriteExt, empty, join, split};
use tokio::time::timeout;

use crate::admin::{Error, ErrorKind, Fault, Result, Stream};
use crate::base::disk::reason;

const CHUNK_BYTES: usize = 128 << 10;
const CLOSED: &str = "the database closed the connection";
const REPLY_TIMEOUT: Duration = Duration::from_secs(15);
/// The timeout of a stream. The server may send nothing while it works through a large transaction.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(60);

/// A socket must be dropped after a failure of the kind `Connection`, or after a cancelled call.
pub(super) struct Socket {
    pub(super) stream: Box<dyn Stream>,
    pub(super) host: Host,
    pub(super) input: BytesMut,
    pub(super) timeout: Duration,
}

impl Socket {
    pub(super) fn new(stream: Box<dyn Stream>, host: Host) -> Socket {
        Socket { stream, host, input: BytesMut::new(), timeout: REPLY_TIMEOUT }
    }

    /// Returns a half that only reads and a half that only sends.
    pub(super) fn split(self) -> (Socket, Socket) {
        let (reader, writer) = split(self.stream);
        let writer =
            Socket { timeout: self.timeout, ..Socket::new(Box::new(join(empty(), writer)), self.host.clone()) };
        (Socket { stream: Box::new(join(reader, empty())), ..self }, writer)
    }

    pub(super) async fn send(&mut self, encode: impl FnOnce(&mut BytesMut) -> io::Result<()>) -> Result<()> {
        let mut bytes = BytesMut::new();
        encode(&mut bytes).map_err(|error| Error::from(format!("{}: {error}", self.host)))?;
        let write = async {
            self.stream.write_all(&bytes).await?;
            self.stream.flush().await
        };
        let written = timeout(self.timeout, write).await;
        written.unwrap_or_else(|elapsed| Err(elapsed.into())).map_err(|error| self.io_error(&error))
    }

    /// Appends to `input`, and returns the number of new bytes.
    pub(super) async fn fill(&mut self) -> Result<usize> {
        // Release the memory of a large row.
        if self.input.len() < CHUNK_BYTES && self.input.try_reclaim(8 * CHUNK_BYTES) {
            self.input = BytesMut::from(&self.input[..]);
        }
        self.input.reserve(CHUNK_BYTES);
        match timeout(self.timeout, self.stream.read_buf(&mut self.input)).await {
            Ok(Ok(0)) => Err(self.failure(CLOSED)),
            Ok(Ok(count)) => Ok(count),
            Ok(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => Err(self.failure(CLOSED)),
            Ok(Err(error)) => Err(self.io_error(&error)),
            Err(_) => Err(self.failure(&format!("no reply within {} s", self.timeout.as_secs()))),
        }
    }

    pub(super) fn failure(&self, cause: &str) -> Error {
        Error::new(ErrorKind::Connection(Fault::Other), format!("{}: {cause}", self.host))
    }

    pub(super) fn io_error(&self, error: &io::Error) -> Error {
        self.failure(&reason(error).to_string())
    }

    pub(super) fn unexpected_result(&self) -> Error {
        self.failure("unexpected result of a query")
    }
}
