//! A connection in MySQL's wire protocol, with queries whose results are text.

use std::io;

use mysql_common::constants::{Command, StatusFlags};
use mysql_common::io::ParseBuf;
use mysql_common::proto::MySerialize;
use mysql_common::proto::codec::PacketCodec;

use crate::admin::{Error, ErrorKind, Result};
use crate::invalidator::database::Row;
use crate::invalidator::socket::Socket;

/// The first bytes of packets.
pub(super) const OK: u8 = 0x00;
const NULL: u8 = 0xfb;
pub(super) const END: u8 = 0xfe;
pub(super) const ERROR: u8 = 0xff;
/// The limit of a packet outside the binlog.
pub(super) const PACKET_BYTES_MAX: usize = 16 << 20;
const BUFFER_BYTES_KEPT: usize = 1 << 20;
/// After these errors, the same request can succeed without an operator: too many connections, a shutdown, a network
/// failure, a lock timeout, an interruption, a server that is offline, an idle timeout, and a displaced stream.
const TRANSIENT_ERRORS: [u16; 21] = [
    1040, 1203, 1226, 1053, 1152, 1154, 1156, 1158, 1159, 1160, 1161, 1205, 1213, 1317, 1927, 1969, 3024, 3169, 3032,
    4031, 4052,
];

/// The values of a row, as the server sends them.
pub(super) type RawRow = Vec<Option<Vec<u8>>>;

pub(in crate::invalidator) struct Connection {
    pub(super) socket: Socket,
    pub(super) codec: PacketCodec,
    /// The next packet, or its beginning.
    packet: Vec<u8>,
    is_packet_complete: bool,
}

impl Connection {
    pub(super) fn new(socket: Socket) -> Connection {
        let mut codec = PacketCodec::default();
        codec.max_allowed_packet = PACKET_BYTES_MAX;
        Connection { socket, codec, packet: Vec::new(), is_packet_complete: false }
    }

    /// Runs statements, and returns the rows of all.
    pub(super) async fn query(&mut self, sql: &str) -> Result<Vec<Row>> {
        let text = |value: Option<Vec<u8>>| value.map(|bytes| String::from_utf8_lossy(&bytes).into_owned());
        Ok(self.query_raw(sql).await?.into_iter().map(|row| row.into_iter().map(text).collect()).collect())
    }

    /// Runs statements that return `N` values in all, none of them null.
    pub(super) async fn values<const N: usize>(&mut self, sql: &str) -> Result<[String; N]> {
        let values: Option<Vec<String>> = self.query(sql).await?.into_iter().flatten().collect();
        values.and_then(|values| values.try_into().ok()).ok_or_else(|| self.socket.unexpected_result())
    }

    pub(super) async fn query_raw(&mut self, sql: &str) -> Result<Vec<RawRow>> {
        self.codec.reset_seq_id();
        self.send(&[&[Command::COM_QUERY as u8], sql.as_bytes()].concat()).await?;
        let mut rows = Vec::new();
        loop {
            let mut last = self.reply().await?;
            if last.first() != Some(&OK) {
                // The descriptions of the columns precede the rows.
                while !is_end(&self.reply().await?) {}
                last = self.reply().await?;
                while !is_end(&last) {
                    rows.push(parse_row(&last).ok_or_else(|| self.socket.unexpected_result())?);
                    last = self.reply().await?;
                }
            }
            let status = parse_status(&last).ok_or_else(|| self.socket.unexpected_result())?;
            if status & StatusFlags::SERVER_MORE_RESULTS_EXISTS.bits() == 0 {
                return Ok(rows);
            }
        }
    }

    pub(super) async fn send(&mut self, mut packet: &[u8]) -> Result<()> {
        self.socket.send(|out| self.codec.encode(&mut packet, out).map_err(io::Error::other)).await
    }

    pub(super) async fn send_message(&mut self, message: &impl MySerialize) -> Result<()> {
        let mut packet = Vec::new();
        message.serialize(&mut packet);
        self.send(&packet).await
    }

    /// Takes the next packet, or fails with the error that it holds.
    pub(super) async fn reply(&mut self) -> Result<Vec<u8>> {
        self.await_packet().await?;
        let error = self.error();
        self.is_packet_complete = false;
        let packet = std::mem::take(&mut self.packet);
        error.map_or(Ok(packet), Err)
    }

    pub(super) async fn await_packet(&mut self) -> Result<()> {
        while self.buffered_packet()?.is_none() {
            self.socket.fill().await?;
        }
        Ok(())
    }

    /// The next packet, if it has arrived. It stays the next until it is discarded.
    pub(super) fn buffered_packet(&mut self) -> Result<Option<&[u8]>> {
        if !self.is_packet_complete {
            let decoded = self.codec.decode(&mut self.socket.input, &mut self.packet);
            self.is_packet_complete =
                decoded.map_err(|error| self.socket.failure(&format!("{error}; is this MySQL's port?")))?;
        }
        Ok(self.is_packet_complete.then_some(&self.packet))
    }

    pub(super) fn discard_packet(&mut self) {
        self.is_packet_complete = false;
        self.packet.clear();
        self.packet.shrink_to(BUFFER_BYTES_KEPT);
    }

    /// The error in the buffered packet. Its code is the server's number.
    pub(super) fn error(&self) -> Option<Error> {
        let [ERROR, low, high, ref rest @ ..] = self.packet[..] else { return None };
        let number = u16::from_le_bytes([low, high]);
        // An error before the handshake has no SQLSTATE.
        let message = if let [b'#', _, _, _, _, _, message @ ..] = rest { message } else { rest };
        let message = format!("{}: {}", self.socket.host, String::from_utf8_lossy(message));
        let kind = if TRANSIENT_ERRORS.contains(&number) { ErrorKind::Reply } else { ErrorKind::Other };
        Some(Error::with_code(kind, message, &number.to_string()))
    }
}

/// A row can begin with the same byte, but is then longer.
fn is_end(packet: &[u8]) -> bool {
    packet.first() == Some(&END) && packet.len() < 9
}

fn parse_row(packet: &[u8]) -> Option<RawRow> {
    let mut reader = ParseBuf(packet);
    let mut row = Vec::new();
    while let Some((&first, rest)) = reader.0.split_first() {
        if first == NULL {
            reader.0 = rest;
            row.push(None);
        } else {
            row.push(Some(reader.checked_eat_lenenc_str()?.to_vec()));
        }
    }
    Some(row)
}

/// The server's status, from the packet that ends a result.
fn parse_status(packet: &[u8]) -> Option<u16> {
    let mut reader = ParseBuf(packet);
    if reader.checked_eat_u8()? == OK {
        let _affected_rows = reader.checked_eat_lenenc_int()?;
        let _last_insert_id = reader.checked_eat_lenenc_int()?;
    } else {
        let _warnings = reader.checked_eat_u16_le()?;
    }
    reader.checked_eat_u16_le()
}
