//! The messages of synchronous replication. Messages that carry in-sync records are JSON; the frequent messages are
//! short lines of text.

use serde::{Deserialize, Serialize};

use super::record::{CopyId, Record, Register, StoreId, Term, Transfer, TransferStep, Voter};
use crate::base::{ReplOffset, SLOTS};

/// The maximum length of a message. It is enough for the voters of the largest cluster.
pub(crate) const MESSAGE_BYTES_MAX: usize = 4 << 20;
/// The argument of the PING by which a master asks its replicas to open their acknowledgement links.
pub const LINK_REQUEST: &[u8] = b"sync-replication";
/// Counters above this are refused, so that incrementing one never overflows.
pub(super) const COUNTER_MAX: u64 = 1 << 62;
const WORD_BYTES_MAX: usize = 300;

/// A register of one shard, sent by a proposer to the voters or by a voter in reply. It is sent only once it is on
/// disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Message {
    pub from: Voter,
    pub shard: String,
    pub register: Register,
    pub kind: Kind,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    Request {
        /// Has a quorum stored the register's record?
        is_committed: bool,
        /// Whether the sender is a master that must be replaced, because it is not in the in-sync set or is shutting
        /// down.
        is_excluded: bool,
    },
    Reply(Option<SentinelView>),
    /// The sender has imported this slot key by key, and asks the slot's owner to offer it in a `Transfer`.
    SlotRequest(u16),
}

/// A sentinel's view of the replication group to which the requesting server belongs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SentinelView {
    /// Whether the sentinel regards the requesting server as the master.
    pub is_master: bool,
    /// The names of all sentinels, each with whether it is reachable.
    pub sentinels: Vec<(String, bool)>,
}

/// A heartbeat from a master to a replica, sent on the acknowledgement link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Heartbeat {
    /// The master's monotonic clock, in microseconds.
    pub stamp: u64,
    pub copy: CopyId,
    pub shard: String,
    /// The master's register. Its record is omitted if it has already been sent on this link.
    pub register: Register,
}

/// From a replica to its master: the value of `SYNC` in `REPLCONF ACK`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ack {
    pub copy: CopyId,
    /// The replica's promised term. A master with a lower term must not count this acknowledgement.
    pub promised: Term,
    /// The replication offset up to which the replica has the stream, on disk if its `appendfsync` is `always`.
    pub offset: ReplOffset,
    /// The timestamp of the latest heartbeat. Echoing it grants the master a lease.
    pub(crate) stamp: u64,
}

/// A replica's capability in the handshake. Other servers ignore it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Introduction {
    /// A token that identifies the replication link in `REPLCONF ack-for`.
    pub stream_token: String,
    /// The replica's shard ID. Empty unless the replica has an active record.
    pub shard: String,
    pub copy: CopyId,
    pub promised: Term,
    /// May the replica be promoted without an operator?
    pub is_eligible: bool,
    /// If set, a master that has all of this replica's data may use the replica as its `Sponsor`, relying on `copy` and
    /// `promised`. The value is a checksum of the slots that such a master must own.
    pub sponsored_slots: Option<u64>,
}

impl Message {
    /// Parses a message. None if the bytes are malformed.
    pub fn parse(bytes: &[u8]) -> Option<Message> {
        let message: Message = parse_json(bytes)?;
        let mut sentinels = match &message.kind {
            Kind::Reply(Some(view)) => view.sentinels.iter(),
            _ => [].iter(),
        };
        let is_valid = is_word(&message.from.name)
            && is_word(&message.shard)
            && is_valid(&message.register)
            && sentinels.all(|(name, _)| is_word(name));
        is_valid.then_some(message)
    }

    pub fn emit(&self) -> Vec<u8> {
        serde_json::to_vec(self).unwrap_or_default()
    }
}

impl Heartbeat {
    /// Parses a line without its line ending. None if it is not a heartbeat.
    pub(crate) fn parse(line: &[u8]) -> Option<Heartbeat> {
        let heartbeat: Heartbeat = parse_json(line.strip_prefix(b"+SYNC ")?)?;
        (is_word(&heartbeat.shard) && is_valid(&heartbeat.register)).then_some(heartbeat)
    }

    pub fn emit(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(b"+SYNC ");
        out.extend(serde_json::to_vec(self).unwrap_or_default());
        out.extend_from_slice(b"\r\n");
    }
}

impl Ack {
    /// Parses `copy/term/proposer/offset/stamp`, and ignores any further fields.
    pub fn parse(text: &[u8]) -> Option<Ack> {
        let mut fields = std::str::from_utf8(text).ok()?.split('/');
        let (copy, promised) = parse_identity(&mut fields)?;
        Some(Ack {
            copy,
            promised,
            offset: ReplOffset(fields.next()?.parse().ok()?),
            stamp: fields.next()?.parse().ok()?,
        })
    }

    pub fn emit(&self) -> String {
        let Ack { copy, promised, offset, stamp } = self;
        format!("{}/{}/{}/{offset}/{stamp}", copy.0, promised.number, promised.proposer.0)
    }
}

impl Introduction {
    /// Parses the capability. None if the text is a different capability.
    pub fn parse(text: &[u8]) -> Option<Introduction> {
        let text = std::str::from_utf8(text).ok().filter(|text| is_word(text))?;
        let mut fields = text.strip_prefix("sync/")?.split('/');
        let stream_token = fields.next()?.to_owned();
        let shard = fields.next()?.to_owned();
        let (copy, promised) = parse_identity(&mut fields)?;
        let is_eligible = fields.next()?.parse().ok()?;
        let sponsored_slots = fields.next()?.parse().ok();
        Some(Introduction { stream_token, shard, copy, promised, is_eligible, sponsored_slots })
    }

    pub(crate) fn emit(&self) -> String {
        let Introduction { stream_token, shard, copy, promised, is_eligible, sponsored_slots } = self;
        let slots = sponsored_slots.map(|checksum| checksum.to_string()).unwrap_or_default();
        format!(
            "sync/{stream_token}/{shard}/{}/{}/{}/{is_eligible}/{slots}",
            copy.0, promised.number, promised.proposer.0
        )
    }
}

/// Consumes three fields: the ID of the replica's copy of the data, and the number and proposer of its promised term.
fn parse_identity<'a>(fields: &mut impl Iterator<Item = &'a str>) -> Option<(CopyId, Term)> {
    let mut number = || fields.next()?.parse::<u64>().ok();
    let copy = CopyId(number()?);
    let term = Term { number: number()?, proposer: StoreId(number()?) };
    (term.number <= COUNTER_MAX).then_some((copy, term))
}

fn parse_json<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    if bytes.len() > MESSAGE_BYTES_MAX { None } else { serde_json::from_slice(bytes).ok() }
}

/// Is this text safe in a log line and in an INFO list?
pub fn is_word(text: &str) -> bool {
    (1..=WORD_BYTES_MAX).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_graphic() && byte != b',')
}

/// Are all counters, names and slot ranges of a register from a peer or a file within their bounds?
pub(super) fn is_valid(register: &Register) -> bool {
    register.promised.number <= COUNTER_MAX && register.record.as_ref().is_none_or(is_valid_record)
}

/// Does this record of an in-sync set have bounded counters, names that are safe to log, and valid slot transfers?
fn is_valid_record(record: &Record) -> bool {
    record.version.term.number <= COUNTER_MAX
        && record.version.serial <= COUNTER_MAX
        && record.members.iter().all(|member| is_word(&member.address))
        && record.all_voters().all(|voter| is_word(&voter.name))
        && record.transfers.iter().all(is_valid_transfer)
}

/// Does this transfer of slots between shards have safe names, ascending slot ranges and a bounded version?
fn is_valid_transfer(transfer: &Transfer) -> bool {
    let has_valid_names = is_word(&transfer.name) && is_word(&transfer.peer);
    let has_valid_ranges = transfer.slots.iter().all(|&(first, last)| first <= last && usize::from(last) < SLOTS);
    let are_ranges_disjoint = transfer.slots.is_sorted_by(|(_, last), (next_first, _)| last < next_first);
    let has_valid_version = match transfer.step {
        TransferStep::Offered => true,
        TransferStep::Taken(version) | TransferStep::Refused(version) => version.serial <= COUNTER_MAX,
    };
    has_valid_names && has_valid_ranges && are_ranges_disjoint && has_valid_version
}

#[cfg(test)]
mod tests {
    use super::super::record::{Member, Transfer};
    use super::*;
    use crate::base::Rng;

    fn message() -> Message {
        let from = Voter { name: "voter".to_owned(), store: StoreId(u64::MAX) };
        let record = Record {
            members: vec![Member { copy: CopyId(7), address: "10.0.0.1:6379".to_owned() }],
            voters: vec![from.clone()],
            transfers: vec![Transfer {
                name: "move".to_owned(),
                peer: "other".to_owned(),
                slots: vec![(0, 5), (16383, 16383)],
                step: TransferStep::Offered,
            }],
            ..Record::default()
        };
        let register = Register { promised: Term { number: 3, proposer: from.store }, record: Some(record) };
        Message { from, shard: "shard".to_owned(), register, kind: Kind::Reply(None) }
    }

    #[test]
    fn parsing_inverts_emitting() {
        let message = message();
        assert_eq!(Message::parse(&message.emit()), Some(message.clone()));
        let (copy, promised) = (CopyId(u64::MAX), message.register.promised);
        let ack = Ack { copy, promised, offset: ReplOffset(1 << 40), stamp: 5 };
        assert_eq!(Ack::parse(ack.emit().as_bytes()), Some(ack));
        let introduction = Introduction {
            stream_token: "run-1".to_owned(),
            shard: String::new(),
            copy,
            promised,
            is_eligible: true,
            sponsored_slots: Some(7),
        };
        assert_eq!(Introduction::parse(introduction.emit().as_bytes()), Some(introduction));
        let without_slots = Introduction::parse(b"sync/run-1/shard/1/2/3/false/").expect("an introduction");
        assert_eq!(without_slots.sponsored_slots, None);
        let (heartbeat, mut line) =
            (Heartbeat { stamp: 9, copy, shard: message.shard, register: message.register }, vec![]);
        heartbeat.emit(&mut line);
        assert_eq!(Heartbeat::parse(line.trim_ascii_end()), Some(heartbeat));
    }

    #[test]
    fn values_out_of_range_and_unsafe_text_are_refused() {
        let text = String::from_utf8(message().emit()).expect("JSON");
        for (valid, invalid) in [
            ("16383,16383", "16383,16384"),
            ("[0,5]", "[5,0]"),
            ("\"number\":3", "\"number\":18446744073709551615"),
            ("10.0.0.1", "a\\r\\nb"),
            ("\"shard\":\"shard\"", "\"shard\":\"\""),
        ] {
            assert!(text.contains(valid), "{valid}");
            assert_eq!(Message::parse(text.replace(valid, invalid).as_bytes()), None, "{invalid}");
        }
    }

    #[test]
    fn a_damaged_message_is_refused_or_valid() {
        let mut rng = Rng::new(1);
        for _ in 0..2000 {
            let mut bytes = message().emit();
            let at = rng.below(bytes.len() as u64) as usize;
            bytes[at] = b"019\",:{[]} \n"[rng.below(12) as usize];
            if let Some(parsed) = Message::parse(&bytes) {
                assert_eq!(Message::parse(&parsed.emit()), Some(parsed));
            }
        }
    }
}
