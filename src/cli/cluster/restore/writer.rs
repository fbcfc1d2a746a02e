//! Sends keys to one master as pipelined RESTORE commands. One batch is in flight while the next is built.

use std::io::Write;

use russet_server::internal::RESTORE_CLIENT_NAME;

use crate::admin::connection::{Connection, FrameExt};
use crate::admin::survey::Node;
use crate::admin::{ErrorKind, Result};
use crate::base::crc::crc64;
use crate::cli::session::Session;
use crate::persistence::rdb::encode::{self, Compression, Form};
use crate::persistence::rdb::version_of;
use crate::resp::client::write_request;
use crate::storage::EntryRef;

const BATCH_BYTES: usize = 128 << 10;

pub(super) struct Writer<'a> {
    pub(super) master: &'a Node,
    connection: Connection,
    db: u16,
    batch: Vec<u8>,
    batched: usize,
    in_flight: usize,
}

impl<'a> Writer<'a> {
    pub(super) async fn open(session: &Session<'_>, master: &'a Node) -> Result<Writer<'a>> {
        let connection = announce_restore(session, master).await?;
        Ok(Writer { master, connection, db: 0, batch: Vec::new(), batched: 0, in_flight: 0 })
    }

    pub(super) async fn restore(&mut self, db: u16, entry: EntryRef<'_>, payload: &[u8]) -> Result<()> {
        if std::mem::replace(&mut self.db, db) != db {
            self.drain().await?;
            self.connection.call(&["SELECT", &db.to_string()]).await?;
        }
        let key = entry.key();
        let expire_at = entry.expire_at().unwrap_or(0).to_string();
        // Writing to a Vec cannot fail.
        let _ = write!(self.batch, "*6\r\n$7\r\nRESTORE\r\n${}\r\n", key.len());
        self.batch.extend_from_slice(key);
        let _ = write!(self.batch, "\r\n${}\r\n{expire_at}\r\n${}\r\n", expire_at.len(), payload.len());
        if payload.len() >= BATCH_BYTES {
            self.send_batch().await?;
            self.connection.send(payload).await?;
        } else {
            self.batch.extend_from_slice(payload);
        }
        self.batch.extend_from_slice(b"\r\n$7\r\nREPLACE\r\n$6\r\nABSTTL\r\n");
        self.batched += 1;
        if self.batch.len().max(payload.len()) >= BATCH_BYTES { self.send_batch().await } else { Ok(()) }
    }

    /// Sends a PING, so that the server's `timeout` does not close the connection while other masters receive keys.
    pub(super) async fn keep_alive(&mut self) -> Result<()> {
        write_request(&mut self.batch, &[b"PING"]);
        self.batched += 1;
        self.drain().await
    }

    /// Waits until the master has executed every command.
    pub(super) async fn drain(&mut self) -> Result<()> {
        self.send_batch().await?;
        self.read_replies().await
    }

    /// Waits up to 500 ms for `replicas` replicas to acknowledge all writes, and returns whether they did. `drain` must
    /// be called first.
    pub(super) async fn is_replicated(&mut self, replicas: usize) -> Result<bool> {
        Ok(self.connection.call(&["WAIT", &replicas.to_string(), "500"]).await?.count() >= replicas as u64)
    }

    async fn send_batch(&mut self) -> Result<()> {
        self.read_replies().await?;
        self.connection.send(&self.batch).await?;
        self.batch.clear();
        self.in_flight = std::mem::take(&mut self.batched);
        Ok(())
    }

    async fn read_replies(&mut self) -> Result<()> {
        for _ in 0..std::mem::take(&mut self.in_flight) {
            self.connection.reply().await.map_err(|error| match error.message.contains(": MOVED ") {
                true => error.with_hint("A failover or a slot migration has occurred."),
                false => error,
            })?;
        }
        Ok(())
    }
}

/// Opens a connection to `master`, which starts no failback while the connection is open.
pub(super) async fn announce_restore(session: &Session<'_>, master: &Node) -> Result<Connection> {
    let mut connection = session.transfer_connection(&master.address).await?;
    match connection.call(&["CLIENT", "SETNAME", RESTORE_CLIENT_NAME]).await {
        Err(error) if matches!(error.kind, ErrorKind::Connection(_)) => Err(error),
        // A user who may not set a name can still restore.
        _ => Ok(connection),
    }
}

/// Replaces `payload` with the value in the format of DUMP, but uncompressed, which saves CPU time on both ends.
pub(super) fn encode_payload(payload: &mut Vec<u8>, entry: EntryRef<'_>) {
    if let Some(blessed) = russet_data::internal::dump_with_blessing(entry) {
        return *payload = blessed;
    }
    let kind = encode::kind_of(entry, Form::Redis);
    payload.clear();
    payload.push(kind);
    encode::value(payload, entry, kind, Compression::None);
    payload.extend_from_slice(&version_of(kind).to_le_bytes());
    let checksum = crc64(0, payload);
    payload.extend_from_slice(&checksum.to_le_bytes());
}
