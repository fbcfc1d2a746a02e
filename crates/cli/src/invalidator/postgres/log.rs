//! A logical replication stream, and the confirmations that let the server discard its log.

use std::rc::Rc;
use std::time::Duration;

use bytes::Buf;
use postgres_protocol::escape::{escape_identifier, escape_literal};
use postgres_protocol::message::backend::Message;
use postgres_protocol::message::frontend::CopyData;
use russet_invalidator::Settings;
use russet_invalidator::follower::Stop;
use russet_invalidator::postgres::{COPY_DATA, PgoutputFollower, format_position, status_update};
use russet_invalidator::source::{Changes, Position};
use tokio::time::sleep;

use super::connection::Connection;
use super::control::Control;
use crate::admin::{Error, Result};
use crate::base::MonoTime;
use crate::invalidator::database::Log;
use crate::invalidator::driver::Driver;
use crate::invalidator::socket::Socket;

/// Each status update requests a keepalive.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);

impl Log<Control> for Connection {
    fn decode(&mut self, follower: &mut PgoutputFollower, now: MonoTime, changes: &mut Changes) -> Result<Stop> {
        let mut input = &self.socket.input[..];
        let stop = follower.consume(now, &mut input, changes);
        let consumed = self.socket.input.len() - input.len();
        self.socket.input.advance(consumed);
        stop.map_err(|error| format!("cannot decode the log: {error}").into())
    }

    async fn receive(&mut self) -> Result<usize> {
        if matches!(self.socket.input.first(), None | Some(&COPY_DATA)) {
            return self.socket.fill().await;
        }
        match self.message().await? {
            Some(Message::NoticeResponse(_) | Message::ParameterStatus(_)) => Ok(0),
            Some(Message::ErrorResponse(body)) => Err(self.server_error(&body)),
            _ => Err(self.socket.failure("the database has ended the stream")),
        }
    }
}

pub(super) fn start_command(settings: &Settings, from: Position) -> String {
    format!(
        "START_REPLICATION SLOT {} LOGICAL {} (proto_version '1', publication_names {})",
        escape_identifier(&settings.name),
        format_position(from),
        escape_literal(&escape_identifier(&settings.publication)),
    )
}

/// Confirmations continue while reading pauses, so that the server keeps the stream open.
pub(super) async fn confirm(driver: Rc<Driver>, mut socket: Socket) -> Error {
    loop {
        let update = status_update(driver.engine.borrow().confirmed());
        if let Err(error) = socket.send(|out| CopyData::new(&update[..]).map(|message| message.write(out))).await {
            return error;
        }
        sleep(STATUS_INTERVAL).await;
    }
}
