//! A connection in PostgreSQL's wire protocol, with simple queries. Reads and writes have a timeout.

use std::io;
use std::time::Duration;

use bytes::{Buf, BytesMut};
use fallible_iterator::FallibleIterator;
use postgres_protocol::message::backend::{DataRowBody, ErrorResponseBody, Header, Message};
use postgres_protocol::message::frontend;
use russet_invalidator::postgres::Host;
use tokio::io::{AsyncReadExt, AsyncWriteExt, empty, join, split};
use tokio::time::timeout;

use crate::admin::{Error, ErrorKind, Fault, Result, Stream};
use crate::base::disk::reason;

/// The limit of a message outside the replication stream.
const MESSAGE_BYTES_MAX: usize = 64 << 20;
const CHUNK_BYTES: usize = 128 << 10;
/// The reply to START_REPLICATION, which the protocol's crate does not know.
const COPY_BOTH_RESPONSE: u8 = b'W';

/// The values of a row, in their text form.
pub(crate) type Row = Vec<Option<String>>;

/// A connection must be dropped after a failure of the kind `Connection`, or after a cancelled call.
pub(crate) struct Connection {
    stream: Box<dyn Stream>,
    pub(crate) host: Host,
    pub(super) input: BytesMut,
    pub(super) timeout: Duration,
    /// The ID of the server's process.
    pub(super) pid: i32,
}

impl Connection {
    pub(super) fn new(stream: Box<dyn Stream>, host: Host, timeout: Duration) -> Connection {
        Connection { stream, host, input: BytesMut::new(), timeout, pid: 0 }
    }

    /// Returns a half that only reads and a half that only sends.
    pub(super) fn split(self) -> (Connection, Connection) {
        let (reader, writer) = split(self.stream);
        let writer = Connection::new(Box::new(join(empty(), writer)), self.host.clone(), self.timeout);
        (Connection { stream: Box::new(join(reader, empty())), ..self }, writer)
    }

    /// Runs statements in one transaction, and returns the rows of all.
    pub(crate) async fn query(&mut self, sql: &str) -> Result<Vec<Row>> {
        self.send(|out| frontend::query(sql, out)).await?;
        let mut rows = Vec::new();
        let mut failure = None;
        loop {
            match self.message().await {
                Ok(Some(Message::DataRow(row))) => rows.push(parse_row(&row).map_err(|error| self.io_error(&error))?),
                Ok(Some(Message::ErrorResponse(body))) => failure = Some(self.server_error(&body)),
                Ok(Some(Message::ReadyForQuery(_)) | None) => return failure.map_or(Ok(rows), Err),
                Ok(Some(_)) => {}
                // The server closes the connection after a fatal error.
                Err(error) => return Err(failure.map_or(error.clone(), |fatal| fatal.with_kind(error.kind))),
            }
        }
    }

    /// Runs statements that return `N` values in all, none of them null.
    pub(crate) async fn values<const N: usize>(&mut self, sql: &str) -> Result<[String; N]> {
        let values: Option<Vec<String>> = self.query(sql).await?.into_iter().flatten().collect();
        values.and_then(|values| values.try_into().ok()).ok_or_else(|| self.failure("unexpected result of a query"))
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

    /// The next message. None is the start of a replication stream.
    pub(super) async fn message(&mut self) -> Result<Option<Message>> {
        loop {
            match Header::parse(&self.input).map_err(|error| self.io_error(&error))? {
                Some(header) if header.len() as usize > MESSAGE_BYTES_MAX => {
                    return Err(self.failure("invalid reply; is this PostgreSQL's port?"));
                }
                Some(header) if self.input.len() > header.len() as usize => {
                    if header.tag() == COPY_BOTH_RESPONSE {
                        self.input.advance(header.len() as usize + 1);
                        return Ok(None);
                    }
                    return Message::parse(&mut self.input).map_err(|error| self.io_error(&error));
                }
                _ => self.fill().await.map(drop)?,
            }
        }
    }

    /// Appends to `input`, and returns the number of new bytes.
    pub(super) async fn fill(&mut self) -> Result<usize> {
        // Release the memory of a large row.
        if self.input.len() < CHUNK_BYTES && self.input.try_reclaim(8 * CHUNK_BYTES) {
            self.input = BytesMut::from(&self.input[..]);
        }
        self.input.reserve(CHUNK_BYTES);
        match timeout(self.timeout, self.stream.read_buf(&mut self.input)).await {
            Ok(Ok(0)) => Err(self.failure("the database closed the connection")),
            Ok(Ok(count)) => Ok(count),
            Ok(Err(error)) => Err(self.io_error(&error)),
            Err(_) => Err(self.failure(&format!("no reply within {} s", self.timeout.as_secs()))),
        }
    }

    /// The error's code is its SQLSTATE. It is transient if the same request can succeed without an operator.
    pub(super) fn server_error(&self, body: &ErrorResponseBody) -> Error {
        let field = |wanted: u8| {
            let found = body.fields().find(|field| Ok(field.type_() == wanted)).ok().flatten();
            found.map(|field| String::from_utf8_lossy(field.value_bytes()).into_owned()).unwrap_or_default()
        };
        let sqlstate = field(b'C');
        // A connection failure, a conflict, a lack of resources, an object in use, or a shutdown.
        let is_transient = ["08", "40", "53", "55006", "55P03", "57"].iter().any(|class| sqlstate.starts_with(class));
        let kind = if is_transient { ErrorKind::Reply } else { ErrorKind::Other };
        let message = format!("{}: {} {}", self.host, field(b'M'), field(b'D'));
        Error::with_code(kind, message.trim_end().to_owned(), &sqlstate)
    }

    pub(super) fn failure(&self, cause: &str) -> Error {
        Error::new(ErrorKind::Connection(Fault::Other), format!("{}: {cause}", self.host))
    }

    pub(super) fn io_error(&self, error: &io::Error) -> Error {
        self.failure(&reason(error).to_string())
    }
}

fn parse_row(row: &DataRowBody) -> io::Result<Row> {
    let text = |range| String::from_utf8_lossy(row.buffer().get(range).unwrap_or_default()).into_owned();
    row.ranges().map(|range| Ok(range.map(text))).collect()
}
