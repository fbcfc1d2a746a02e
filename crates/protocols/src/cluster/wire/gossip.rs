//! A gossip entry: the report about another node in a ping or pong.

use super::Malformed;
use super::bytes::{Reader, put_text, put_u16, put_u32};
use super::header::IP_BYTES;
use crate::cluster::node::{NodeFlags, NodeId};

/// One node, as the sender sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GossipEntry {
    /// The node that the entry describes.
    pub id: NodeId,
    /// When the unanswered ping was sent, in Unix seconds, or 0 if there is none.
    pub ping_sent: u32,
    /// Unix seconds of the last pong.
    pub pong_received: u32,
    /// The node's IP address.
    pub ip: String,
    /// The node's client port, or its TLS port if the bus uses TLS.
    pub port: u16,
    /// The node's other client port (TLS or plain), or 0.
    pub other_port: u16,
    /// The node's cluster bus port.
    pub bus_port: u16,
    /// The node's flags, as the sender sees them.
    pub flags: NodeFlags,
}

impl GossipEntry {
    pub(super) fn parse(reader: &mut Reader<'_>) -> Result<GossipEntry, Malformed> {
        let id = reader.id()?;
        let ping_sent = reader.u32()?;
        let pong_received = reader.u32()?;
        let ip = reader.text(IP_BYTES)?;
        let port = reader.u16()?;
        let bus_port = reader.u16()?;
        let flags = NodeFlags(reader.u16()?);
        let other_port = reader.u16()?;
        // The last two bytes are unused.
        reader.take(2)?;
        Ok(GossipEntry { id, ping_sent, pong_received, ip, port, other_port, bus_port, flags })
    }

    pub(super) fn emit(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(self.id.as_bytes());
        put_u32(out, self.ping_sent);
        put_u32(out, self.pong_received);
        put_text(out, &self.ip, IP_BYTES);
        put_u16(out, self.port);
        put_u16(out, self.bus_port);
        put_u16(out, self.flags.0);
        put_u16(out, self.other_port);
        // The last two bytes are unused.
        put_u16(out, 0);
    }
}
