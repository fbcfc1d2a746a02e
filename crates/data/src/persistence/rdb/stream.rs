//! Decodes streams from RDB bytes. The input is untrusted, so nodes are fully validated, and each pending entry is
//! checked to have one owner.

use std::collections::BTreeMap;

use crate::storage::stream::{Additions, ConsumerGroup, Node, Stream, StreamId};
use crate::types::stream::entries_before;

use super::reader::{LONG_BYTES, RESERVED_BYTES_MAX, Reader, StringHead};
use super::{BadFormat, code};

/// Reads a stream of this type byte. `defaults` are the idempotency duration and size for formats that lack them.
///
/// # Errors
/// If the stream is malformed.
pub(crate) fn read(
    reader: &mut Reader<'_>,
    kind: u8,
    defaults: (u32, u32),
    blob: &mut Vec<u8>,
) -> Result<Stream, BadFormat> {
    let mut stream = Stream::new(defaults.0, defaults.1);
    for _ in 0..reader.count(2)? {
        blob.clear();
        reader.string_to(blob)?;
        let key = <[u8; 16]>::try_from(&blob[..]);
        let id = StreamId::from_bytes(key.map_err(|_| reader.bad("a stream node without an ID"))?);
        let (node, count) =
            node(reader, id, blob)?.ok_or_else(|| reader.bad("Stream listpack integrity check failed"))?;
        if !stream.push_node(id, node, count) {
            return Err(reader.bad("a stream node out of order"));
        }
    }
    if reader.number()? != stream.len() {
        return Err(reader.bad("a stream whose length differs from its entries"));
    }
    stream.last_id = stream_id(reader)?;
    let last = stream.range_back(StreamId::MIN, StreamId::MAX).next();
    if last.is_some_and(|last| last.id > stream.last_id) {
        return Err(reader.bad("a stream whose last ID is less than that of an entry"));
    }
    if kind == code::STREAM {
        stream.entries_added = stream.len();
    } else {
        // Skip the stored first ID, which is derived from the entries instead.
        stream_id(reader)?;
        stream.max_deleted_id = stream_id(reader)?;
        stream.entries_added = reader.number()?;
    }
    for _ in 0..reader.count(4)? {
        blob.clear();
        reader.string_to(blob)?;
        let group = group(reader, kind, &stream)?;
        if !stream.add_group(blob, group) {
            return Err(reader.bad("duplicate consumer group"));
        }
    }
    if matches!(kind, code::STREAM_4 | code::STREAM_5) {
        additions(reader, &mut stream)?;
    }
    Ok(stream)
}

/// Reads a node and its entry count. None if its listpack is invalid.
fn node(reader: &mut Reader<'_>, id: StreamId, blob: &mut Vec<u8>) -> Result<Option<(Node, u64)>, BadFormat> {
    let head = reader.string_head()?;
    if let StringHead::Plain(len) | StringHead::Compressed { len, .. } = head
        && (LONG_BYTES..=RESERVED_BYTES_MAX).contains(&len)
    {
        let mut result = Ok(());
        let mut filled = 0;
        let node = Node::filled(id, len, |bytes| {
            result = reader.long_body(head, &mut |part| {
                bytes[filled..][..part.len()].copy_from_slice(part);
                filled += part.len();
            });
            result.is_ok()
        });
        return result.map(|()| node);
    }
    blob.clear();
    reader.string_body_to(head, blob)?;
    Ok(Node::from_listpack(id, blob).ok())
}

fn stream_id(reader: &mut Reader<'_>) -> Result<StreamId, BadFormat> {
    Ok(StreamId::new(reader.number()?, reader.number()?))
}

fn group(reader: &mut Reader<'_>, kind: u8, stream: &Stream) -> Result<ConsumerGroup, BadFormat> {
    let last = stream_id(reader)?;
    let entries_read = if kind == code::STREAM {
        entries_before(stream, last)
    } else {
        // Valkey lets a group's read counter exceed the number of entries ever added, which leaves the lag undefined.
        i64::try_from(reader.number()?).ok().map(|count| count.unsigned_abs().min(stream.entries_added))
    };
    let mut group = ConsumerGroup::new(last, entries_read);
    // The group's pending entries are stored first; their owners follow with the consumers.
    let mut pending: BTreeMap<StreamId, (i64, u64)> = BTreeMap::new();
    for _ in 0..reader.count(25)? {
        let id = StreamId::from_bytes(reader.array()?);
        let time = i64::from_le_bytes(reader.array()?).max(0);
        if pending.insert(id, (time, reader.number()?)).is_some() {
            return Err(reader.bad("duplicate pending entry in a consumer group"));
        }
    }
    let mut name = Vec::new();
    let mut owned = Vec::with_capacity(pending.len());
    for _ in 0..reader.count(10)? {
        name.clear();
        reader.string_to(&mut name)?;
        let seen = i64::from_le_bytes(reader.array()?);
        let active = match kind {
            code::STREAM | code::STREAM_2 => seen,
            _ => i64::from_le_bytes(reader.array()?),
        };
        if !group.add_consumer(&name, seen) {
            return Err(reader.bad("Duplicate stream consumer detected"));
        }
        let Some(owner) = group.name_of(&name) else { return Err(reader.bad("a group without its consumer")) };
        if let Some(consumer) = group.consumer_mut(&name) {
            consumer.active_time = (active >= 0).then_some(active);
        }
        for _ in 0..reader.count(16)? {
            let id = StreamId::from_bytes(reader.array()?);
            let Some((time, deliveries)) = pending.remove(&id) else {
                return Err(reader.bad("a consumer with a pending entry that its group does not have"));
            };
            owned.push((id, owner.clone(), time, deliveries));
        }
    }
    // Insert in the order of delivery, which fills the nodes of the group's indexes as the original deliveries did.
    owned.sort_unstable_by_key(|&(id, _, time, _)| (time, id));
    for (id, owner, time, deliveries) in owned {
        group.assign(id, owner, time, deliveries);
    }
    if kind == code::STREAM_5 {
        for _ in 0..reader.count(16)? {
            let id = StreamId::from_bytes(reader.array()?);
            let Some((_, deliveries)) = pending.remove(&id) else {
                return Err(reader.bad("a released entry that is not pending"));
            };
            group.give_back(id, deliveries);
        }
    }
    if pending.is_empty() { Ok(group) } else { Err(reader.bad("a pending entry without a consumer")) }
}

fn additions(reader: &mut Reader<'_>, stream: &mut Stream) -> Result<(), BadFormat> {
    let duration = reader.number()?;
    let maxsize = reader.number()?;
    if !(1..=86_400).contains(&duration) || !(1..=10_000).contains(&maxsize) {
        return Err(reader.bad("stream idempotency settings out of range"));
    }
    stream.idmp_duration = duration as u32;
    stream.idmp_maxsize = maxsize as u32;
    let mut additions = Additions::default();
    let mut producer = Vec::new();
    let mut id = Vec::new();
    for _ in 0..reader.count(2)? {
        producer.clear();
        reader.string_to(&mut producer)?;
        for _ in 0..reader.count(3)? {
            id.clear();
            reader.string_to(&mut id)?;
            let entry = stream_id(reader)?;
            if producer.is_empty() || id.is_empty() || additions.find(&producer, &id, 0).is_some() {
                return Err(reader.bad("unnamed or duplicate stream idempotency record"));
            }
            additions.remember(&producer, &id, entry, 0, maxsize as usize);
        }
    }
    additions.added = reader.number()?;
    additions.duplicates = reader.number()?;
    if additions.added > 0 || additions.producers(0).next().is_some() {
        stream.additions = Some(Box::new(additions));
    }
    Ok(())
}
