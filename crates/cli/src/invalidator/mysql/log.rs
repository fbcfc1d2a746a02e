//! Requests the binlog as a replica does, and passes its events to the follower.
//!
//! The connection never announces semi-synchronous replication, so the server counts it as no replica of a commit.

use mysql_common::packets::{ComBinlogDump, ComBinlogDumpGtid};
use russet_invalidator::follower::Stop;
use russet_invalidator::mysql::{BinlogFollower, Flavor, GtidSet, Server, quote_text};
use russet_invalidator::source::Changes;
use russet_invalidator::target::Host;

use super::connection::{Connection, OK};
use super::control::Control;
use super::login::connect;
use super::queries::PRIVILEGE_NEEDED;
use crate::admin::{Error, ErrorKind, Result};
use crate::base::MonoTime;
use crate::invalidator::database::Log;
use crate::invalidator::login::Login;
use crate::invalidator::socket::SILENCE_MAX;

/// The numbers of errors.
const ACCESS_DENIED: &str = "1045";
const STREAM_FAILED: &str = "1236";
/// An event of 1 GB, with its headers.
const PACKET_BYTES_MAX: usize = (1 << 30) + (1 << 20);
/// The first event of a file.
const FIRST_OFFSET: u32 = 4;
/// `NONE` leaves the events before the first file without a checksum; each file then states whether it has them. A
/// heartbeat, every 250 ms, shows the position of an idle log.
const STREAM_SETTINGS: &str = "SET @master_binlog_checksum = 'NONE', @source_binlog_checksum = 'NONE', \
                               @master_heartbeat_period = 250000000, @source_heartbeat_period = 250000000";

/// Requests the transactions that are not among `skipped`. A server that cannot supply them says so in the stream.
pub(super) async fn open_log(login: &Login, host: &Host, server: &Server, skipped: &GtidSet) -> Result<Connection> {
    let mut connection = connect(login, host).await?;
    if connection.read_server().await?.identity() != server.identity() {
        return Err(connection.socket.failure("a second connection has reached another server"));
    }
    connection.query(STREAM_SETTINGS).await?;
    // A stream displaces any other with the same ID, also that of a real replica.
    let server_id = getrandom::u32().map_err(|error| format!("cannot draw a server ID: {error}"))? | 1 << 31;
    if server.flavor() == Flavor::Mariadb {
        let state = quote_text(&skipped.to_string());
        connection.query(&format!("SET @mariadb_slave_capability = 4, @slave_connect_state = {state}")).await?;
        connection.codec.reset_seq_id();
        connection.send_message(&ComBinlogDump::new(server_id).with_pos(FIRST_OFFSET)).await?;
    } else {
        let request = ComBinlogDumpGtid::new(server_id).with_pos(FIRST_OFFSET.into()).with_sids(skipped.sids());
        connection.codec.reset_seq_id();
        connection.send_message(&request).await?;
    }
    connection.codec.max_allowed_packet = PACKET_BYTES_MAX;
    connection.await_packet().await?;
    connection.socket.timeout = SILENCE_MAX;
    match connection.error() {
        Some(error) if error.code() != STREAM_FAILED => Err(error),
        _ => Ok(connection),
    }
}

pub(super) fn is_privilege_missing(error: &Error) -> bool {
    [PRIVILEGE_NEEDED, ACCESS_DENIED].contains(&error.code())
}

impl Log<Control> for Connection {
    fn decode(&mut self, follower: &mut BinlogFollower, now: MonoTime, changes: &mut Changes) -> Result<Stop> {
        while let Some(packet) = self.buffered_packet()? {
            let [OK, event @ ..] = packet else { return Err(self.ending()) };
            match follower
                .handle_event(now, event, changes)
                .map_err(|error| format!("cannot decode the log: {error}"))?
            {
                Stop::NeedsInput => self.discard_packet(),
                stop => return Ok(stop),
            }
        }
        Ok(Stop::NeedsInput)
    }

    async fn receive(&mut self) -> Result<usize> {
        self.socket.fill().await
    }
}

impl Connection {
    fn ending(&self) -> Error {
        match self.error() {
            // The error for a removed log also ends a stream that another one has displaced, or that could not be sent.
            Some(error)
                if ["same server_", "on_flush", "my_net_write"].iter().any(|part| error.message.contains(part)) =>
            {
                error.with_kind(ErrorKind::Reply)
            }
            Some(error) => error,
            None => self.socket.failure("the database has ended the stream"),
        }
    }
}
