//! Extensions of pings and pongs: fields beyond the fixed header. Unknown types are preserved unchanged.

use super::Malformed;
use super::bytes::{Reader, put_u16, put_u32, put_u64, text_of};
use crate::cluster::node::{ID_BYTES, NodeId};

const HEADER_BYTES: usize = 8;

/// One extension.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Extension {
    /// The sender's host name.
    Hostname(String),
    /// The sender's human-readable name.
    HumanName(String),
    /// A node to forget, and the remaining seconds of its ban.
    Forgotten(NodeId, u64),
    /// The shard that the sender belongs to.
    ShardId(NodeId),
    /// Type 4, whose meaning depends on the sender: the client IPv4 address in Valkey, and a 40-byte internal secret in
    /// Redis.
    Ambiguous(Vec<u8>),
    /// The IPv6 address for clients.
    ClientIpv6(String),
    /// The plain port for clients.
    ClientPort(u16),
    /// The TLS port for clients.
    ClientTlsPort(u16),
    /// The sender's availability zone.
    AvailabilityZone(String),
    /// Another kind, with its data.
    Other(u16, Vec<u8>),
}

impl Extension {
    /// Reads one extension: its total length (u32), its type (u16), two unused bytes, and the padded data.
    pub(super) fn parse(reader: &mut Reader<'_>) -> Result<Extension, Malformed> {
        let length = reader.u32()? as usize;
        let kind = reader.u16()?;
        reader.take(2)?;
        if length < HEADER_BYTES || !length.is_multiple_of(8) {
            return Err(Malformed::Packet);
        }
        let data = reader.take(length - HEADER_BYTES)?;
        let mut fields = Reader::new(data);
        Ok(match kind {
            0 => Extension::Hostname(text_of(data)),
            1 => Extension::HumanName(text_of(data)),
            2 => {
                let id = fields.id()?;
                Extension::Forgotten(id, fields.u64()?)
            }
            3 => Extension::ShardId(fields.id()?),
            4 => Extension::Ambiguous(data.to_vec()),
            5 => Extension::ClientIpv6(text_of(data)),
            6 => Extension::ClientPort(fields.u16()?),
            7 => Extension::ClientTlsPort(fields.u16()?),
            8 => Extension::AvailabilityZone(text_of(data)),
            other => Extension::Other(other, data.to_vec()),
        })
    }

    /// Appends the extension: its total length, its type, two unused bytes, and the data, padded to a multiple of
    /// eight.
    pub(super) fn emit(&self, out: &mut Vec<u8>) {
        let start = out.len();
        // The length is filled in at the end.
        put_u32(out, 0);
        let kind = match self {
            Extension::Hostname(_) => 0,
            Extension::HumanName(_) => 1,
            Extension::Forgotten(..) => 2,
            Extension::ShardId(_) => 3,
            Extension::Ambiguous(_) => 4,
            Extension::ClientIpv6(_) => 5,
            Extension::ClientPort(_) => 6,
            Extension::ClientTlsPort(_) => 7,
            Extension::AvailabilityZone(_) => 8,
            Extension::Other(kind, _) => *kind,
        };
        put_u16(out, kind);
        put_u16(out, 0);
        match self {
            Extension::Hostname(text)
            | Extension::HumanName(text)
            | Extension::ClientIpv6(text)
            | Extension::AvailabilityZone(text) => {
                out.extend_from_slice(text.as_bytes());
                out.push(0);
            }
            Extension::Forgotten(id, seconds) => {
                out.extend_from_slice(id.as_bytes());
                put_u64(out, *seconds);
            }
            Extension::ShardId(id) => out.extend_from_slice(id.as_bytes()),
            Extension::Ambiguous(data) | Extension::Other(_, data) => out.extend_from_slice(data),
            Extension::ClientPort(port) | Extension::ClientTlsPort(port) => put_u16(out, *port),
        }
        out.resize(start + (out.len() - start).next_multiple_of(8), 0);
        let length = (out.len() - start) as u32;
        out[start..start + 4].copy_from_slice(&length.to_be_bytes());
    }
}

const _: () = assert!(ID_BYTES.is_multiple_of(8));
