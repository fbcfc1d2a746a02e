//! The header of a full packet: the sender's state, included in every message.

use super::bytes::{Reader, put_text, put_u16, put_u32, put_u64};
use super::status::{STATUS_BYTES, Status};
use super::{Malformed, SIGNATURE, VERSION};
use crate::cluster::node::{NodeFlags, NodeId};
use crate::cluster::slots::SlotSet;

/// Bytes of a full header.
pub const HEADER_BYTES: usize = 2256;
/// Bytes of an address in text.
pub(super) const IP_BYTES: usize = 46;
/// Redis leaves 30 bytes of the header unused. `Status` occupies their end, and this many remain before it.
const UNUSED_BYTES: usize = 30 - STATUS_BYTES;

/// Header flags that describe the message itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct MessageFlags(pub u8);

impl MessageFlags {
    /// The sender has paused writes, so its offset is final.
    pub(crate) const PAUSED: MessageFlags = MessageFlags(1);
    /// The sender requests a vote even though its master may not have failed.
    pub(crate) const FORCE_ACK: MessageFlags = MessageFlags(2);
    /// The sender understands extensions, and may have sent some.
    pub const EXTENSIONS: MessageFlags = MessageFlags(4);

    /// The union of both sets of flags.
    pub const fn or(self, other: MessageFlags) -> MessageFlags {
        MessageFlags(self.0 | other.0)
    }

    /// The flags that are not in `other`.
    pub(crate) const fn without(self, other: MessageFlags) -> MessageFlags {
        MessageFlags(self.0 & !other.0)
    }

    /// Whether any flag of `other` is set.
    pub(crate) const fn has(self, other: MessageFlags) -> bool {
        self.0 & other.0 != 0
    }
}

/// How many entries follow a header.
#[derive(Clone, Copy, Default)]
pub(super) struct Counts {
    pub(super) gossip: u16,
    pub(super) extensions: u16,
}

/// The sender's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// The sender's node ID.
    pub sender: NodeId,
    /// The sender's master; `None` if the sender is a master.
    pub master: Option<NodeId>,
    /// The highest epoch that the sender knows of.
    pub current_epoch: u64,
    /// The version of the claim to `slots`: a master's own, or that of a replica's master.
    pub config_epoch: u64,
    /// The sender's replication offset.
    pub repl_offset: u64,
    /// The slots of this master, or of this replica's master.
    pub slots: SlotSet,
    /// The sender's IP address, if it announces one.
    pub ip: String,
    /// The sender's client port, or its TLS port if the bus uses TLS.
    pub port: u16,
    /// The sender's other client port (TLS or plain), or 0.
    pub other_port: u16,
    /// The sender's bus port.
    pub bus_port: u16,
    /// The sender's node flags.
    pub flags: NodeFlags,
    /// Whether the sender considers the cluster down.
    pub is_cluster_down: bool,
    /// The flags of this message.
    pub message_flags: MessageFlags,
    /// The status fields that only Russet nodes send.
    pub status: Status,
}

impl Header {
    /// Is the sender a master? Only a replica names a master of its own.
    pub(crate) fn is_from_master(&self) -> bool {
        self.master.is_none()
    }

    /// Reads the header at the start of a full packet, and the numbers of entries that follow it.
    pub(super) fn parse(packet: &[u8]) -> Result<(Header, Counts), Malformed> {
        let mut reader = Reader::new(packet);
        // Skip the signature, the length and the version.
        reader.take(10)?;
        let port = reader.u16()?;
        // Skip the message type, which the caller has read.
        reader.take(2)?;
        let gossip = reader.u16()?;
        let current_epoch = reader.epoch()?;
        let config_epoch = reader.epoch()?;
        let repl_offset = reader.u64()?;
        let sender = reader.id()?;
        let slots = reader.slots()?;
        let master = Some(reader.id()?).filter(|master| !master.is_zero());
        let ip = reader.text(IP_BYTES)?;
        let extensions = reader.u16()?;
        reader.take(UNUSED_BYTES)?;
        let status = Status::parse(&mut reader)?;
        let other_port = reader.u16()?;
        let bus_port = reader.u16()?;
        let flags = NodeFlags(reader.u16()?);
        let is_cluster_down = reader.u8()? != 0;
        // The message flags take three bytes, of which only the first is used.
        let [message_flags, _, _] = reader.array()?;
        let header = Header {
            sender,
            master,
            current_epoch,
            config_epoch,
            repl_offset,
            slots,
            ip,
            port,
            other_port,
            bus_port,
            flags,
            is_cluster_down,
            message_flags: MessageFlags(message_flags),
            status,
        };
        Ok((header, Counts { gossip, extensions }))
    }

    /// Writes the header of a message of this kind. The packet's total length is written as zero, for the caller to
    /// fill in.
    pub(super) fn emit(&self, kind: u16, counts: Counts, out: &mut Vec<u8>) {
        out.extend_from_slice(SIGNATURE);
        put_u32(out, 0);
        put_u16(out, VERSION);
        put_u16(out, self.port);
        put_u16(out, kind);
        put_u16(out, counts.gossip);
        put_u64(out, self.current_epoch);
        put_u64(out, self.config_epoch);
        put_u64(out, self.repl_offset);
        out.extend_from_slice(self.sender.as_bytes());
        out.extend_from_slice(self.slots.as_bytes());
        out.extend_from_slice(self.master.unwrap_or(NodeId::ZERO).as_bytes());
        put_text(out, &self.ip, IP_BYTES);
        put_u16(out, counts.extensions);
        out.resize(out.len() + UNUSED_BYTES, 0);
        self.status.emit(out);
        put_u16(out, self.other_port);
        put_u16(out, self.bus_port);
        put_u16(out, self.flags.0);
        out.push(u8::from(self.is_cluster_down));
        out.extend_from_slice(&[self.message_flags.0, 0, 0]);
    }
}
