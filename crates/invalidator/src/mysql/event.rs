//! The events of a binlog.
//!
//! ```text
//! time (4)  type (1)  server ID (4)  length (4)  end offset (4)  flags (2)  body  [CRC-32 (4)]
//! ```

use std::borrow::Cow;
use std::io::Read;

use crc_fast::CrcAlgorithm;
use flate2::bufread::ZlibDecoder;
use mysql_common::io::ParseBuf;
use mysql_common::misc::read_varlen_uint;
use mysql_common::packets::Tag;

use super::gtid::{Gtid, Last, Origin};
use super::position::parse_position;
use super::tokens::Dialect;
use crate::follower::DecodeError;
use crate::source::Position;

pub(super) const HEADER_BYTES: usize = 19;
/// The servers' own limit.
pub(super) const EVENT_BYTES_MAX: usize = (1 << 30) + (1 << 20);
const CHECKSUM_BYTES: usize = 4;
const MALFORMED: DecodeError = DecodeError("an event is malformed");

/// The server has made up the event, which is in no file.
const ARTIFICIAL_FLAG: u16 = 0x20;
/// A reader that does not know the event may skip it.
const IGNORABLE_FLAG: u16 = 0x80;
/// The flags of MariaDB's GTID event.
const STANDALONE_FLAG: u8 = 1;
const PREPARED_XA_FLAG: u8 = 64;

pub(super) struct Event<'a> {
    /// The low 32 bits of the offset of the event's end. None if the event has no place in the file.
    pub(super) end_offset: Option<u32>,
    pub(super) body: Body<'a>,
}

pub(super) enum Body<'a> {
    /// Begins each file.
    Format {
        has_checksums: bool,
    },
    /// The next event is at this position.
    Rotate(Position),
    /// The server has sent or skipped everything before this position.
    Heartbeat(Position),
    /// Begins a transaction.
    Gtid {
        gtid: Gtid,
        scope: Scope,
    },
    Query(Query<'a>),
    Commit,
    XaPrepare {
        is_one_phase: bool,
    },
    /// Describes a table for the rows of one statement.
    TableMap(&'a [u8]),
    Rows(RowsEvent<'a>),
    /// The remaining events of a transaction, as a zstd stream.
    Payload(&'a [u8]),
    /// The server has failed to log some changes.
    Incident,
    Irrelevant,
}

/// The event that ends a transaction. MySQL chooses it with `BEGIN` or `XA START`, and MariaDB with the GTID.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// Its first statement.
    Statement,
    Commit,
    XaPrepare,
}

/// A statement that is logged as text.
pub(super) struct Query<'a> {
    /// The session's default database.
    pub(super) schema: &'a [u8],
    pub(super) dialect: Dialect,
    /// In the client's character set.
    pub(super) text: Cow<'a, [u8]>,
}

pub(super) struct RowsEvent<'a> {
    pub(super) table_id: u64,
    pub(super) operation: Operation,
    pub(super) column_count: usize,
    /// Bitmaps of the columns that each image has. Only an update has two images.
    pub(super) first_columns: &'a [u8],
    pub(super) second_columns: &'a [u8],
    rows: &'a [u8],
    is_compressed: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Operation {
    Insert,
    Update,
    /// An update whose second image may have the differences of JSON documents.
    PartialUpdate,
    Delete,
}

/// The types of events. Those from 160 on are MariaDB's.
mod kind {
    pub(super) const QUERY: u8 = 2;
    pub(super) const ROTATE: u8 = 4;
    pub(super) const FORMAT_DESCRIPTION: u8 = 15;
    pub(super) const XID: u8 = 16;
    pub(super) const EXECUTE_LOAD_QUERY: u8 = 18;
    pub(super) const TABLE_MAP: u8 = 19;
    pub(super) const WRITE_ROWS_V1: u8 = 23;
    pub(super) const UPDATE_ROWS_V1: u8 = 24;
    pub(super) const DELETE_ROWS_V1: u8 = 25;
    pub(super) const INCIDENT: u8 = 26;
    pub(super) const HEARTBEAT: u8 = 27;
    pub(super) const WRITE_ROWS: u8 = 30;
    pub(super) const UPDATE_ROWS: u8 = 31;
    pub(super) const DELETE_ROWS: u8 = 32;
    pub(super) const GTID: u8 = 33;
    pub(super) const ANONYMOUS_GTID: u8 = 34;
    pub(super) const XA_PREPARE: u8 = 38;
    pub(super) const PARTIAL_UPDATE_ROWS: u8 = 39;
    pub(super) const TRANSACTION_PAYLOAD: u8 = 40;
    pub(super) const TAGGED_GTID: u8 = 42;
    pub(super) const MARIADB_GTID: u8 = 162;
    pub(super) const COMPRESSED_QUERY: u8 = 165;
    pub(super) const COMPRESSED_WRITE_ROWS: u8 = 166;
    pub(super) const COMPRESSED_UPDATE_ROWS: u8 = 167;
    pub(super) const COMPRESSED_DELETE_ROWS: u8 = 168;

    /// Types without rows: a shutdown (3); the inputs of a later statement (5, 9, 11, 13, 14, 17); the text that has
    /// caused some rows (29, 160); lists of GTIDs (35, 163); Group Replication's own (36, 37); and notes about the file
    /// (161, 164).
    pub(super) const WITHOUT_ROWS: [u8; 15] = [3, 5, 9, 11, 13, 14, 17, 29, 160, 35, 163, 36, 37, 161, 164];
}

impl<'a> Event<'a> {
    /// `has_checksums` comes from the latest [`Body::Format`].
    pub(super) fn parse(bytes: &'a [u8], has_checksums: bool) -> Result<Event<'a>, DecodeError> {
        let (header, mut body) = bytes.split_first_chunk::<HEADER_BYTES>().ok_or(MALFORMED)?;
        if length_of(header) != bytes.len() {
            return Err(MALFORMED);
        }
        let kind = header[4];
        let server_id = u32::from_le_bytes([header[5], header[6], header[7], header[8]]);
        let end_offset = u32::from_le_bytes([header[13], header[14], header[15], header[16]]);
        let flags = u16::from_le_bytes([header[17], header[18]]);
        // A format description has the file's algorithm in the byte before its own checksum.
        let has_checksums = if kind == kind::FORMAT_DESCRIPTION {
            body.last_chunk::<{ CHECKSUM_BYTES + 1 }>().ok_or(MALFORMED)?[0] == 1
        } else {
            has_checksums
        };
        if has_checksums {
            let (rest, checksum) = body.split_last_chunk::<CHECKSUM_BYTES>().ok_or(MALFORMED)?;
            let computed = crc_fast::checksum(CrcAlgorithm::Crc32IsoHdlc, &bytes[..bytes.len() - CHECKSUM_BYTES]);
            if computed != u64::from(u32::from_le_bytes(*checksum)) {
                return Err(DecodeError("an event has a wrong checksum"));
            }
            body = rest;
        }
        let reader = ParseBuf(body);
        let body = match kind {
            kind::FORMAT_DESCRIPTION => Some(Body::Format { has_checksums }),
            kind::ROTATE => parse_rotate(reader),
            kind::HEARTBEAT => parse_position(body, end_offset.into()).map(Body::Heartbeat),
            kind::GTID => parse_gtid(reader),
            kind::TAGGED_GTID => parse_tagged_gtid(reader),
            kind::MARIADB_GTID => parse_mariadb_gtid(reader, server_id),
            kind::QUERY | kind::EXECUTE_LOAD_QUERY | kind::COMPRESSED_QUERY => parse_query(reader, kind),
            kind::XID => Some(Body::Commit),
            kind::XA_PREPARE => body.first().map(|&flag| Body::XaPrepare { is_one_phase: flag != 0 }),
            kind::TABLE_MAP => Some(Body::TableMap(body)),
            kind::TRANSACTION_PAYLOAD => parse_payload(reader),
            kind::ANONYMOUS_GTID => return Err(DecodeError("a transaction has no GTID")),
            kind::INCIDENT => Some(Body::Incident),
            _ if let Some(operation) = operation_of(kind) => parse_rows(reader, kind, operation),
            _ if kind::WITHOUT_ROWS.contains(&kind) || flags & IGNORABLE_FLAG != 0 => Some(Body::Irrelevant),
            _ => return Err(DecodeError("an event has an unknown type")),
        };
        // The server repeats a file's format description wherever a stream starts.
        let is_made_up = flags & ARTIFICIAL_FLAG != 0 || matches!(kind, kind::HEARTBEAT | kind::FORMAT_DESCRIPTION);
        let has_place = end_offset != 0 && !is_made_up;
        Ok(Event { end_offset: has_place.then_some(end_offset), body: body.ok_or(MALFORMED)? })
    }
}

impl<'a> RowsEvent<'a> {
    /// The images of the rows. None if they cannot be decompressed.
    pub(super) fn rows(&self) -> Option<Cow<'a, [u8]>> {
        if self.is_compressed { inflate(self.rows).map(Cow::Owned) } else { Some(Cow::Borrowed(self.rows)) }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }
}

/// The length of the whole event.
pub(super) fn length_of(header: &[u8; HEADER_BYTES]) -> usize {
    u32::from_le_bytes([header[9], header[10], header[11], header[12]]) as usize
}

fn operation_of(kind: u8) -> Option<Operation> {
    match kind {
        kind::WRITE_ROWS | kind::WRITE_ROWS_V1 | kind::COMPRESSED_WRITE_ROWS => Some(Operation::Insert),
        kind::UPDATE_ROWS | kind::UPDATE_ROWS_V1 | kind::COMPRESSED_UPDATE_ROWS => Some(Operation::Update),
        kind::DELETE_ROWS | kind::DELETE_ROWS_V1 | kind::COMPRESSED_DELETE_ROWS => Some(Operation::Delete),
        kind::PARTIAL_UPDATE_ROWS => Some(Operation::PartialUpdate),
        _ => None,
    }
}

fn parse_rotate(mut reader: ParseBuf<'_>) -> Option<Body<'_>> {
    let offset = reader.checked_eat_u64_le()?;
    parse_position(reader.eat_all(), offset).map(Body::Rotate)
}

fn parse_gtid(mut reader: ParseBuf<'_>) -> Option<Body<'_>> {
    let _flags = reader.checked_eat_u8()?;
    let origin = Origin { uuid: reader.checked_eat(16)?.try_into().ok()?, tag: None };
    let number = reader.checked_eat_i64_le()?.try_into().ok()?;
    Some(Body::Gtid { gtid: Gtid::Mysql { origin, number }, scope: Scope::Statement })
}

/// This event has numbered fields, and each integer has a variable length, even each byte of the UUID.
fn parse_tagged_gtid(mut reader: ParseBuf<'_>) -> Option<Body<'_>> {
    let mut integer = || read_varlen_uint(&mut reader).ok();
    let mut integers = |count: usize| (0..count).map(|_| integer()).collect::<Option<Vec<u64>>>();
    let [_version, _length, _last_required_field, 0, _flags, 1] = integers(6)?[..] else { return None };
    let uuid: Vec<u8> = integers(16)?.into_iter().map(|byte| byte as u8).collect();
    // The number is signed, and has its sign in the lowest bit.
    let [2, signed_number, 3, tag_length] = integers(4)?[..] else { return None };
    let tag = str::from_utf8(reader.checked_eat(tag_length.try_into().ok()?)?).ok()?;
    let origin = Origin { uuid: uuid.try_into().ok()?, tag: Some(Tag::new(tag.to_owned()).ok()?) };
    Some(Body::Gtid { gtid: Gtid::Mysql { origin, number: signed_number >> 1 }, scope: Scope::Statement })
}

fn parse_mariadb_gtid(mut reader: ParseBuf<'_>, server_id: u32) -> Option<Body<'_>> {
    let last = Last { server_id, sequence: reader.checked_eat_u64_le()? };
    let domain = reader.checked_eat_u32_le()?;
    let scope = match reader.checked_eat_u8()? {
        flags if flags & PREPARED_XA_FLAG != 0 => Scope::XaPrepare,
        flags if flags & STANDALONE_FLAG != 0 => Scope::Statement,
        _ => Scope::Commit,
    };
    Some(Body::Gtid { gtid: Gtid::Mariadb { domain, last }, scope })
}

fn parse_query(mut reader: ParseBuf<'_>, kind: u8) -> Option<Body<'_>> {
    let _thread_and_duration = reader.checked_eat(8)?;
    let schema_length = reader.checked_eat_u8()?;
    let _error_code = reader.checked_eat_u16_le()?;
    let variables_length = reader.checked_eat_u16_le()?;
    if kind == kind::EXECUTE_LOAD_QUERY {
        let _file = reader.checked_eat(13)?;
    }
    // The session's variables begin with its options, numbered 0, and its SQL mode, numbered 1.
    let sql_mode = match reader.checked_eat(variables_length.into())? {
        [0, _, _, _, _, 1, rest @ ..] | [1, rest @ ..] => u64::from_le_bytes(*rest.first_chunk()?),
        _ => 0,
    };
    let schema = reader.checked_eat(schema_length.into())?;
    let _terminator = reader.checked_eat_u8()?;
    let text = reader.eat_all();
    let text = if kind == kind::COMPRESSED_QUERY { Cow::Owned(inflate(text)?) } else { Cow::Borrowed(text) };
    Some(Body::Query(Query { schema, dialect: Dialect::of_sql_mode(sql_mode), text }))
}

fn parse_rows(mut reader: ParseBuf<'_>, kind: u8, operation: Operation) -> Option<Body<'_>> {
    let table_id = reader.checked_eat_u48_le()?;
    let _flags = reader.checked_eat_u16_le()?;
    if matches!(kind, kind::WRITE_ROWS | kind::UPDATE_ROWS | kind::DELETE_ROWS | kind::PARTIAL_UPDATE_ROWS) {
        // This length counts itself.
        let extra_length = reader.checked_eat_u16_le()?.checked_sub(2)?;
        reader.checked_eat(extra_length.into())?;
    }
    let column_count = usize::try_from(reader.checked_eat_lenenc_int()?).ok()?;
    let first_columns = reader.checked_eat(column_count.div_ceil(8))?;
    let second_columns = match operation {
        Operation::Update | Operation::PartialUpdate => reader.checked_eat(first_columns.len())?,
        Operation::Insert | Operation::Delete => &[],
    };
    let rows = reader.eat_all();
    let is_compressed = kind >= kind::COMPRESSED_WRITE_ROWS;
    Some(Body::Rows(RowsEvent {
        table_id,
        operation,
        column_count,
        first_columns,
        second_columns,
        rows,
        is_compressed,
    }))
}

/// Numbered fields precede the compressed bytes, and end with the number zero.
fn parse_payload(mut reader: ParseBuf<'_>) -> Option<Body<'_>> {
    while reader.checked_eat_lenenc_int()? != 0 {
        reader.checked_eat_lenenc_str()?;
    }
    Some(Body::Payload(reader.eat_all()))
}

/// Decompresses a part of one of MariaDB's events. The low bits of its first byte count the bytes of its length.
fn inflate(bytes: &[u8]) -> Option<Vec<u8>> {
    let (header, rest) = bytes.split_first()?;
    let (_length, compressed) = rest.split_at_checked(usize::from(header & 7))?;
    let mut content = Vec::new();
    ZlibDecoder::new(compressed).take(EVENT_BYTES_MAX as u64).read_to_end(&mut content).ok()?;
    (content.len() < EVENT_BYTES_MAX).then_some(content)
}
