//! Reading and writing the fields of packets.

use super::Malformed;
use crate::cluster::node::{ID_BYTES, NodeId};
use crate::cluster::slots::{SLOT_SET_BYTES, SlotSet};

/// The largest epoch that a peer may send. It is far above what CLUSTER SET-CONFIG-EPOCH accepts, and far enough below
/// the maximum that elections never overflow.
pub(crate) const EPOCH_MAX: u64 = u64::MAX / 3 * 2;

/// The unread part of a packet. Reading past its end returns `Malformed::Packet`.
pub(super) struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    pub(super) fn new(bytes: &'a [u8]) -> Reader<'a> {
        Reader(bytes)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn take(&mut self, count: usize) -> Result<&'a [u8], Malformed> {
        let (taken, rest) = self.0.split_at_checked(count).ok_or(Malformed::Packet)?;
        self.0 = rest;
        Ok(taken)
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let (taken, rest) = self.0.split_first_chunk::<N>().ok_or(Malformed::Packet)?;
        self.0 = rest;
        Ok(*taken)
    }

    pub(super) fn u8(&mut self) -> Result<u8, Malformed> {
        Ok(u8::from_be_bytes(self.array()?))
    }

    pub(super) fn u16(&mut self) -> Result<u16, Malformed> {
        Ok(u16::from_be_bytes(self.array()?))
    }

    pub(super) fn u32(&mut self) -> Result<u32, Malformed> {
        Ok(u32::from_be_bytes(self.array()?))
    }

    pub(super) fn u64(&mut self) -> Result<u64, Malformed> {
        Ok(u64::from_be_bytes(self.array()?))
    }

    pub(super) fn epoch(&mut self) -> Result<u64, Malformed> {
        Some(self.u64()?).filter(|epoch| *epoch <= EPOCH_MAX).ok_or(Malformed::Packet)
    }

    pub(super) fn id(&mut self) -> Result<NodeId, Malformed> {
        Ok(NodeId::from_wire(self.array::<ID_BYTES>()?))
    }

    pub(super) fn slots(&mut self) -> Result<SlotSet, Malformed> {
        Ok(SlotSet::from_bytes(&self.array::<SLOT_SET_BYTES>()?))
    }

    /// Reads a string from a fixed-size field, whose last byte is always treated as NUL.
    pub(super) fn text(&mut self, field_bytes: usize) -> Result<String, Malformed> {
        Ok(text_of(&self.take(field_bytes)?[..field_bytes - 1]))
    }
}

/// The text before the first zero; empty if it is not UTF-8.
pub(super) fn text_of(field: &[u8]) -> String {
    let end = memchr::memchr(0, field).unwrap_or(field.len());
    std::str::from_utf8(&field[..end]).unwrap_or_default().to_owned()
}

pub(super) fn put_u16(out: &mut Vec<u8>, value: u16) {
    out.extend_from_slice(&value.to_be_bytes());
}

pub(super) fn put_u32(out: &mut Vec<u8>, value: u32) {
    out.extend_from_slice(&value.to_be_bytes());
}

pub(super) fn put_u64(out: &mut Vec<u8>, value: u64) {
    out.extend_from_slice(&value.to_be_bytes());
}

/// Writes a string into a fixed-size field, followed by at least one NUL. A longer string is truncated.
pub(super) fn put_text(out: &mut Vec<u8>, text: &str, field_bytes: usize) {
    let end = out.len() + field_bytes;
    out.extend_from_slice(&text.as_bytes()[..text.len().min(field_bytes - 1)]);
    out.resize(end, 0);
}
