//! The messages of the cluster bus: `frame` splits a link's byte stream into packets, and `Packet::parse` and
//! `Packet::emit` are inverses. All numbers are big-endian. Deliberately absent: what a message means to the receiver.
//!
//! ```text
//! full    header 2256 bytes | gossip entries, 104 bytes each | extensions      (ping, pong, meet)
//!         header 2256 bytes | body                                             (all others)
//! light   header 16 bytes   | body                                             (publish and module, among Valkey's nodes)
//! ```

mod bytes;
mod extension;
mod gossip;
mod header;
mod status;

pub(crate) use bytes::EPOCH_MAX;
pub use extension::Extension;
pub use gossip::GossipEntry;
pub use header::{HEADER_BYTES, Header, MessageFlags};
pub use status::{Durability, RunId, Status, StatusFlags};

use super::node::NodeId;
use super::slots::SlotSet;
use bytes::{Reader, put_u16, put_u32, put_u64};

/// The magic bytes at the start of every packet.
const SIGNATURE: &[u8; 4] = b"RCmb";
const VERSION: u16 = 1;
/// The positions of the total length and of the message type, in both kinds of header.
const LENGTH_FIELD: std::ops::Range<usize> = 4..8;
const TYPE_FIELD: std::ops::Range<usize> = 12..14;
/// Bytes of the header of a light packet.
const LIGHT_HEADER_BYTES: usize = 16;
/// The number of leading bytes that `frame` and `is_ping` need.
pub const HEAD_BYTES: usize = LIGHT_HEADER_BYTES;
/// Set in the type of a light packet.
const LIGHT: u16 = 0x8000;

/// The maximum length of a packet other than a Pub/Sub or module message. It is enough for gossip about every node of
/// the largest cluster.
const PLAIN_BYTES_MAX: usize = 16 << 20;
/// The maximum total length of a Pub/Sub message and its channel: two arguments of the default `proto-max-bulk-len`.
const PUBLISHED_BYTES_MAX: usize = 1 << 30;
/// The maximum length of any packet, which is that of a Pub/Sub message.
const PACKET_BYTES_MAX: usize = PUBLISHED_BYTES_MAX + HEADER_BYTES + 8;

/// The kinds of messages, as the header numbers them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Ping,
    Pong,
    Meet,
    Fail,
    Publish,
    AuthRequest,
    AuthAck,
    Update,
    MfStart,
    Module,
    PublishShard,
}

impl Kind {
    /// All kinds by their number, with their names in CLUSTER INFO.
    pub const ALL: [(Kind, &'static str); 11] = [
        (Kind::Ping, "ping"),
        (Kind::Pong, "pong"),
        (Kind::Meet, "meet"),
        (Kind::Fail, "fail"),
        (Kind::Publish, "publish"),
        (Kind::AuthRequest, "auth-req"),
        (Kind::AuthAck, "auth-ack"),
        (Kind::Update, "update"),
        (Kind::MfStart, "mfstart"),
        (Kind::Module, "module"),
        (Kind::PublishShard, "publishshard"),
    ];

    fn new(number: u16) -> Option<Kind> {
        Kind::ALL.get(usize::from(number)).map(|(kind, _)| *kind)
    }
}

/// A message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Packet {
    /// The sender's state; None in a light packet.
    pub header: Option<Box<Header>>,
    /// The message itself.
    pub body: Body,
}

/// The payload that follows a message's header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    /// A ping, pong or meet.
    Heartbeat {
        kind: Kind,
        gossip: Vec<GossipEntry>,
        extensions: Vec<Extension>,
    },
    /// The named node has failed.
    Fail(NodeId),
    Publish {
        is_sharded: bool,
        channel: Vec<u8>,
        message: Vec<u8>,
    },
    /// The sender asks for a vote.
    AuthRequest,
    /// The sender gives its vote.
    AuthAck,
    /// A master's slots, sent to a node with a stale claim to some of them.
    Update {
        node: NodeId,
        config_epoch: u64,
        slots: Box<SlotSet>,
    },
    /// The sender asks its master to pause writes for a manual failover.
    MfStart,
    Module {
        id: [u8; 8],
        kind: u8,
        payload: Vec<u8>,
    },
}

impl Body {
    /// The kind of the message.
    pub fn kind(&self) -> Kind {
        match self {
            Body::Heartbeat { kind, .. } => *kind,
            Body::Fail(_) => Kind::Fail,
            Body::Publish { is_sharded: false, .. } => Kind::Publish,
            Body::Publish { is_sharded: true, .. } => Kind::PublishShard,
            Body::AuthRequest => Kind::AuthRequest,
            Body::AuthAck => Kind::AuthAck,
            Body::Update { .. } => Kind::Update,
            Body::MfStart => Kind::MfStart,
            Body::Module { .. } => Kind::Module,
        }
    }
}

/// Why bytes could not be parsed as a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Malformed {
    /// The stream's framing is lost, so the link is closed.
    Stream,
    /// This packet is skipped; the next one may be valid.
    Packet,
}

/// The length of the next packet in the stream, which may not have arrived in full. `None` until its first `HEAD_BYTES`
/// have arrived.
///
/// # Errors
/// `Malformed::Stream` if the signature is wrong, or the length is out of range.
pub fn frame(stream: &[u8]) -> Result<Option<usize>, Malformed> {
    let known = stream.len().min(SIGNATURE.len());
    if stream[..known] != SIGNATURE[..known] {
        return Err(Malformed::Stream);
    }
    let Some((start, _)) = stream.split_first_chunk::<LIGHT_HEADER_BYTES>() else { return Ok(None) };
    let mut reader = Reader::new(&start[LENGTH_FIELD.start..]);
    let length = reader.u32()? as usize;
    // Skip the version and the port.
    reader.take(4)?;
    let number = reader.u16()?;
    let is_light = number & LIGHT != 0;
    let is_message = matches!(Kind::new(number & !LIGHT), Some(Kind::Publish | Kind::PublishShard | Kind::Module));
    let longest = if is_message { PACKET_BYTES_MAX } else { PLAIN_BYTES_MAX };
    let shortest = if is_light { LIGHT_HEADER_BYTES } else { HEADER_BYTES };
    if length < shortest || length > longest { Err(Malformed::Stream) } else { Ok(Some(length)) }
}

/// Does a Pub/Sub message fit a packet?
pub fn fits_packet(channel: &[u8], message: &[u8]) -> bool {
    channel.len() + message.len() <= PUBLISHED_BYTES_MAX
}

/// Do these leading bytes belong to a ping packet?
pub fn is_ping(head: &[u8]) -> bool {
    head.get(TYPE_FIELD) == Some(&(Kind::Ping as u16).to_be_bytes())
}

/// Do these leading bytes belong to a manual failover request?
pub fn is_mfstart(head: &[u8]) -> bool {
    head.get(TYPE_FIELD) == Some(&(Kind::MfStart as u16).to_be_bytes())
}

impl Packet {
    /// Reads a packet that `frame` has measured.
    ///
    /// # Errors
    /// If its version or kind is unsupported, a field is invalid, or its length does not match its kind and counts.
    pub fn parse(packet: &[u8]) -> Result<Packet, Malformed> {
        let mut reader = Reader::new(packet);
        // Skip the signature and the length, which `frame` has checked.
        reader.take(8)?;
        let version = reader.u16()?;
        // Skip the port.
        reader.take(2)?;
        let number = reader.u16()?;
        if version != VERSION {
            return Err(Malformed::Packet);
        }
        let kind = Kind::new(number & !LIGHT).ok_or(Malformed::Packet)?;
        let (header, counts, mut reader) = if number & LIGHT == 0 {
            let (header, counts) = Header::parse(packet)?;
            (Some(Box::new(header)), counts, Reader::new(&packet[HEADER_BYTES..]))
        } else if matches!(kind, Kind::Publish | Kind::PublishShard | Kind::Module) {
            let body = packet.get(LIGHT_HEADER_BYTES..).ok_or(Malformed::Packet)?;
            (None, header::Counts::default(), Reader::new(body))
        } else {
            return Err(Malformed::Packet);
        };
        let body = match kind {
            Kind::Ping | Kind::Pong | Kind::Meet => {
                let carries = header.as_ref().is_some_and(|header| header.message_flags.has(MessageFlags::EXTENSIONS));
                if counts.extensions > 0 && !carries {
                    return Err(Malformed::Packet);
                }
                let gossip = (0..counts.gossip).map(|_| GossipEntry::parse(&mut reader)).collect::<Result<_, _>>()?;
                let extensions =
                    (0..counts.extensions).map(|_| Extension::parse(&mut reader)).collect::<Result<_, _>>()?;
                Body::Heartbeat { kind, gossip, extensions }
            }
            Kind::Fail => Body::Fail(reader.id()?),
            Kind::Publish | Kind::PublishShard => {
                let channel_len = reader.u32()? as usize;
                let message_len = reader.u32()? as usize;
                let is_sharded = kind == Kind::PublishShard;
                let channel = reader.take(channel_len)?.to_vec();
                let message = reader.take(message_len)?.to_vec();
                Body::Publish { is_sharded, channel, message }
            }
            Kind::AuthRequest => Body::AuthRequest,
            Kind::AuthAck => Body::AuthAck,
            Kind::Update => {
                let config_epoch = reader.epoch()?;
                Body::Update { config_epoch, node: reader.id()?, slots: Box::new(reader.slots()?) }
            }
            Kind::MfStart => Body::MfStart,
            Kind::Module => {
                let id = reader.array()?;
                let length = reader.u32()? as usize;
                let kind = reader.u8()?;
                Body::Module { id, kind, payload: reader.take(length)?.to_vec() }
            }
        };
        if reader.is_empty() { Ok(Packet { header, body }) } else { Err(Malformed::Packet) }
    }

    /// The bytes of this packet.
    pub fn emit(&self) -> Vec<u8> {
        let number = Kind::ALL.iter().position(|(kind, _)| *kind == self.body.kind()).unwrap_or_default() as u16;
        let mut out = Vec::with_capacity(HEADER_BYTES + 1024);
        match &self.header {
            Some(header) => {
                let counts = match &self.body {
                    Body::Heartbeat { gossip, extensions, .. } => {
                        header::Counts { gossip: gossip.len() as u16, extensions: extensions.len() as u16 }
                    }
                    _ => header::Counts::default(),
                };
                header.emit(number, counts, &mut out);
            }
            None => {
                // A light header has an unused field on each side of the type. The length is filled in at the end.
                out.extend_from_slice(SIGNATURE);
                put_u32(&mut out, 0);
                put_u16(&mut out, VERSION);
                put_u16(&mut out, 0);
                put_u16(&mut out, number | LIGHT);
                put_u16(&mut out, 0);
            }
        }
        match &self.body {
            Body::Heartbeat { gossip, extensions, .. } => {
                for entry in gossip {
                    entry.emit(&mut out);
                }
                for extension in extensions {
                    extension.emit(&mut out);
                }
            }
            Body::Fail(node) => out.extend_from_slice(node.as_bytes()),
            Body::Publish { channel, message, .. } => {
                put_u32(&mut out, channel.len() as u32);
                put_u32(&mut out, message.len() as u32);
                out.extend_from_slice(channel);
                out.extend_from_slice(message);
            }
            Body::Update { node, config_epoch, slots } => {
                put_u64(&mut out, *config_epoch);
                out.extend_from_slice(node.as_bytes());
                out.extend_from_slice(slots.as_bytes());
            }
            Body::Module { id, kind, payload } => {
                out.extend_from_slice(id);
                put_u32(&mut out, payload.len() as u32);
                out.push(*kind);
                out.extend_from_slice(payload);
            }
            Body::AuthRequest | Body::AuthAck | Body::MfStart => {}
        }
        let length = (out.len() as u32).to_be_bytes();
        out[LENGTH_FIELD].copy_from_slice(&length);
        out
    }
}

#[cfg(test)]
mod tests;
