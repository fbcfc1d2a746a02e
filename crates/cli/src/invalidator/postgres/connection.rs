//! A connection in PostgreSQL's wire protocol, with simple queries.

use std::io;

use bytes::Buf;
use fallible_iterator::FallibleIterator;
use postgres_protocol::message::backend::{DataRowBody, ErrorResponseBody, Header, Message};
use postgres_protocol::message::frontend;

use crate::admin::{Error, ErrorKind, Result};
use crate::invalidator::database::Row;
use crate::invalidator::socket::Socket;

/// The limit of a message outside the replication stream.
const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// The reply to START_REPLICATION, which the protocol's crate does not know.
const COPY_BOTH_RESPONSE: u8 = b'W';

pub(in crate::invalidator) struct Connection {
    pub(super) socket: Socket,
    /// The ID of the server's process.
    pub(super) pid: i32,
}

impl Connection {
    /// Runs statements in one transaction, and returns the rows of all.
    pub(super) async fn query(&mut self, sql: &str) -> Result<Vec<Row>> {
        self.socket.send(|out| frontend::query(sql, out)).await?;
        let mut rows = Vec::new();
        let mut failure = None;
        loop {
            match self.message().await {
                Ok(Some(Message::DataRow(row))) => {
                    rows.push(parse_row(&row).map_err(|error| self.socket.io_error(&error))?)
                }
                Ok(Some(Message::ErrorResponse(body))) => failure = Some(self.server_error(&body)),
                Ok(Some(Message::ReadyForQuery(_)) | None) => return failure.map_or(Ok(rows), Err),
                Ok(Some(_)) => {}
                // The server closes the connection after a fatal error.
                Err(error) => return Err(failure.map_or(error.clone(), |fatal| fatal.with_kind(error.kind))),
            }
        }
    }

    /// Runs statements that return `N` values in all, none of them null.
    pub(super) async fn values<const N: usize>(&mut self, sql: &str) -> Result<[String; N]> {
        let values: Option<Vec<String>> = self.query(sql).await?.into_iter().flatten().collect();
        values.and_then(|values| values.try_into().ok()).ok_or_else(|| self.socket.unexpected_result())
    }

    /// The next message. None is the start of a replication stream.
    pub(super) async fn message(&mut self) -> Result<Option<Message>> {
        loop {
            match Header::parse(&self.socket.input).map_err(|error| self.socket.io_error(&error))? {
                Some(header) if header.len() as usize > MESSAGE_BYTES_MAX => {
                    return Err(self.socket.failure("invalid reply; is this PostgreSQL's port?"));
                }
                Some(header) if self.socket.input.len() > header.len() as usize => {
                    if header.tag() == COPY_BOTH_RESPONSE {
                        self.socket.input.advance(header.len() as usize + 1);
                        return Ok(None);
                    }
                    return Message::parse(&mut self.socket.input).map_err(|error| self.socket.io_error(&error));
                }
                _ => self.socket.fill().await.map(drop)?,
            }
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
        let message = format!("{}: {} {}", self.socket.host, field(b'M'), field(b'D'));
        Error::with_code(kind, message.trim_end().to_owned(), &sqlstate)
    }
}

fn parse_row(row: &DataRowBody) -> io::Result<Row> {
    let text = |range| String::from_utf8_lossy(row.buffer().get(range).unwrap_or_default()).into_owned();
    row.ranges().map(|range| Ok(range.map(text))).collect()
}
