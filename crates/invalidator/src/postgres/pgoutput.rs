//! The messages of a replication stream, and within them those of `pgoutput` in protocol version 1 with text values.

use crate::follower::DecodeError;
use crate::rules::Value;
use crate::source::Position;

/// The payload of a CopyData message.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Message<'a> {
    /// Outside a transaction, every commit before `sent` has been sent.
    Keepalive {
        sent: Position,
    },
    Begin {
        commit: Position,
        xid: u32,
    },
    Commit {
        end: Position,
    },
    /// Precedes the first change of a table, and the first after its definition has changed.
    Relation {
        oid: u32,
        columns: Vec<RelationColumn<'a>>,
    },
    /// An insertion, update or deletion.
    Change {
        oid: u32,
        rows: Rows<'a>,
    },
    Truncate {
        oids: Vec<u32>,
    },
    /// The name of a type, or of a replication origin.
    Irrelevant,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) struct RelationColumn<'a> {
    pub(super) name: &'a [u8],
    pub(super) type_oid: u32,
    /// Does an old row have this column? Otherwise it appears as a null there.
    pub(super) is_identity: bool,
}

/// The rows of a change. They are decoded only for the tables of rules.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Rows<'a> {
    operation: u8,
    bytes: &'a [u8],
}

/// A value of `Value::Unknown` is a large one that has not changed.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Operation<'a> {
    Insert {
        new: Vec<Value<'a>>,
    },
    /// `old` is absent if no column of the identity has changed.
    Update {
        old: Option<Vec<Value<'a>>>,
        new: Vec<Value<'a>>,
    },
    Delete {
        old: Vec<Value<'a>>,
    },
}

struct Reader<'a>(&'a [u8]);

const TRUNCATED: DecodeError = DecodeError("a message is truncated");

/// The payload of a CopyData message that lets the server discard its log before `confirmed`, and requests a keepalive.
pub fn status_update(confirmed: Position) -> Vec<u8> {
    let position = confirmed.0.to_be_bytes();
    // The written, flushed and applied positions precede the client's clock, which only statistics show.
    [&b"r"[..], &position, &position, &position, &[0; 8], &[1]].concat()
}

impl<'a> Message<'a> {
    pub(super) fn parse(payload: &'a [u8]) -> Result<Message<'a>, DecodeError> {
        let mut reader = Reader(payload);
        match reader.byte()? {
            b'k' => Ok(Message::Keepalive { sent: reader.position()? }),
            b'w' => {
                // The position of the data, the end of the log, and the server's clock.
                reader.take(24)?;
                Message::parse_logical(reader)
            }
            _ => Err(DecodeError("unknown replication message")),
        }
    }

    fn parse_logical(mut reader: Reader<'a>) -> Result<Message<'a>, DecodeError> {
        match reader.byte()? {
            b'B' => {
                let commit = reader.position()?;
                // The commit's time.
                reader.take(8)?;
                Ok(Message::Begin { commit, xid: reader.u32()? })
            }
            b'C' => {
                // Flags, and the start of the commit record.
                reader.take(9)?;
                Ok(Message::Commit { end: reader.position()? })
            }
            b'R' => Message::parse_relation(reader),
            operation @ (b'I' | b'U' | b'D') => {
                let oid = reader.u32()?;
                Ok(Message::Change { oid, rows: Rows { operation, bytes: reader.0 } })
            }
            b'T' => {
                let count = reader.u32()?;
                // CASCADE and RESTART IDENTITY. The message lists cascaded tables too.
                reader.byte()?;
                Ok(Message::Truncate { oids: (0..count).map(|_| reader.u32()).collect::<Result<_, _>>()? })
            }
            b'Y' | b'O' => Ok(Message::Irrelevant),
            _ => Err(DecodeError("unknown pgoutput message")),
        }
    }

    fn parse_relation(mut reader: Reader<'a>) -> Result<Message<'a>, DecodeError> {
        let oid = reader.u32()?;
        // The schema, the table's name, and the kind of its replica identity.
        reader.string()?;
        reader.string()?;
        reader.byte()?;
        let mut columns = Vec::new();
        for _ in 0..reader.u16()? {
            let is_identity = reader.byte()? & 1 != 0;
            let name = reader.string()?;
            let type_oid = reader.u32()?;
            // The type's modifier.
            reader.take(4)?;
            columns.push(RelationColumn { name, type_oid, is_identity });
        }
        Ok(Message::Relation { oid, columns })
    }
}

impl<'a> Rows<'a> {
    pub(super) fn parse(&self) -> Result<Operation<'a>, DecodeError> {
        let mut reader = Reader(self.bytes);
        let old = reader.row(b"KO")?;
        let new = reader.row(b"N")?;
        match (self.operation, old, new) {
            _ if !reader.0.is_empty() => Err(DecodeError("a change has surplus bytes")),
            (b'I', None, Some(new)) => Ok(Operation::Insert { new }),
            (b'U', old, Some(new)) => Ok(Operation::Update { old, new }),
            (b'D', Some(old), None) => Ok(Operation::Delete { old }),
            _ => Err(DecodeError("a change lacks its row")),
        }
    }
}

impl<'a> Reader<'a> {
    /// Reads a row if the next byte is one of `tags`.
    fn row(&mut self, tags: &[u8]) -> Result<Option<Vec<Value<'a>>>, DecodeError> {
        if !self.0.first().is_some_and(|tag| tags.contains(tag)) {
            return Ok(None);
        }
        self.byte()?;
        let count = usize::from(self.u16()?);
        let mut values = Vec::with_capacity(count.min(self.0.len()));
        for _ in 0..count {
            values.push(match self.byte()? {
                b'n' => Value::Null,
                b'u' => Value::Unknown,
                b't' => {
                    let length = self.u32()?;
                    Value::Present(self.take(length as usize)?)
                }
                _ => return Err(DecodeError("a value has an unknown format")),
            });
        }
        Ok(Some(values))
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], DecodeError> {
        self.0.split_off(..length).ok_or(TRUNCATED)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        let (array, rest) = self.0.split_first_chunk().ok_or(TRUNCATED)?;
        self.0 = rest;
        Ok(*array)
    }

    fn string(&mut self) -> Result<&'a [u8], DecodeError> {
        let length = self.0.iter().position(|&byte| byte == 0).ok_or(TRUNCATED)?;
        Ok(&self.take(length + 1)?[..length])
    }

    fn byte(&mut self) -> Result<u8, DecodeError> {
        self.array().map(u8::from_be_bytes)
    }

    fn u16(&mut self) -> Result<u16, DecodeError> {
        self.array().map(u16::from_be_bytes)
    }

    fn u32(&mut self) -> Result<u32, DecodeError> {
        self.array().map(u32::from_be_bytes)
    }

    fn position(&mut self) -> Result<Position, DecodeError> {
        self.array().map(u64::from_be_bytes).map(Position)
    }
}
