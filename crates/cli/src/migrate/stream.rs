//! Reads the consumer groups of a stream, with the commands that Redis 5 has.

use bytes::Bytes;

use super::keys::{Database, shared};
use crate::admin::{Frame, FrameExt, Result};

/// The number of pending entries in one reply, and the size that is assumed for each.
const PENDING_COUNT: usize = 200;
const PENDING_ENTRY_BYTES: usize = 64;

pub(super) struct Group {
    key: Bytes,
    pub(super) name: Bytes,
    pub(super) last_id: Bytes,
    pub(super) entries_read: Option<Bytes>,
    pub(super) consumers: Vec<Bytes>,
    /// The ID from which the next pending entries are read. None once all have been read.
    cursor: Option<String>,
}

/// The groups of each stream.
pub(super) async fn groups(database: &mut Database<'_>, keys: &[Bytes]) -> Result<Vec<Vec<Group>>> {
    let mut streams = Vec::new();
    for (key, reply) in keys.iter().zip(database.each("XINFO GROUPS", keys).await?) {
        streams.push(reply.elements().iter().map(|group| Group::parse(key, group)).collect::<Vec<_>>());
    }
    let mut all: Vec<&mut Group> = streams.iter_mut().flatten().collect();
    for batch in all.chunks_mut(groups_per_pipeline(database)) {
        for group in batch.iter() {
            database.push("XINFO CONSUMERS", &group.key, &[&group.name]);
        }
        for (group, reply) in batch.iter_mut().zip(database.run().await?) {
            group.consumers = reply.elements().iter().filter_map(|consumer| field(consumer, "name")).collect();
        }
    }
    Ok(streams)
}

/// For how many groups the consumers, or the next pending entries, fit into a page.
pub(super) fn groups_per_pipeline(database: &Database<'_>) -> usize {
    (database.page_bytes as usize / (PENDING_COUNT * PENDING_ENTRY_BYTES)).max(1)
}

impl Group {
    fn parse(key: &Bytes, reply: &Frame) -> Group {
        Group {
            key: key.clone(),
            name: field(reply, "name").unwrap_or_default(),
            last_id: field(reply, "last-delivered-id").unwrap_or_default(),
            entries_read: field(reply, "entries-read"),
            consumers: Vec::new(),
            cursor: Some("-".to_owned()),
        }
    }

    /// The next pending entries, each with its ID, consumer, idle time and delivery count.
    pub(super) async fn pending(&mut self, database: &mut Database<'_>) -> Result<Option<Vec<[Bytes; 4]>>> {
        if self.is_done() {
            return Ok(None);
        }
        self.request_pending(database);
        Ok(database.run().await?.last().map(|reply| self.handle_pending(reply)))
    }

    pub(super) fn is_done(&self) -> bool {
        self.cursor.is_none()
    }

    /// Queues the command that reads the next pending entries, unless all have been read.
    pub(super) fn request_pending(&self, database: &mut Database<'_>) {
        if let Some(start) = &self.cursor {
            let count = PENDING_COUNT.to_string();
            database.push("XPENDING", &self.key, &[&self.name, start.as_bytes(), b"+", count.as_bytes()]);
        }
    }

    pub(super) fn handle_pending(&mut self, reply: &Frame) -> Vec<[Bytes; 4]> {
        let entries = || reply.elements().iter().filter_map(|entry| entry.elements().first_chunk::<4>());
        self.cursor = entries().nth(PENDING_COUNT - 1).and_then(|[id, ..]| next_id(id));
        entries().map(|entry| entry.each_ref().map(text)).collect()
    }
}

/// A value in a reply to XINFO, unless it is null.
pub(super) fn field(reply: &Frame, name: &str) -> Option<Bytes> {
    let mut pairs = reply.elements().as_chunks().0.iter();
    pairs.find(|[own, value]| own.bytes() == name.as_bytes() && *value != Frame::Null).map(|[_, value]| text(value))
}

pub(super) fn next_id(id: &Frame) -> Option<String> {
    let (time, sequence) = str::from_utf8(id.bytes()).ok()?.split_once('-')?;
    Some(match sequence.parse::<u64>().ok()?.checked_add(1) {
        Some(sequence) => format!("{time}-{sequence}"),
        None => format!("{}-0", time.parse::<u64>().ok()?.checked_add(1)?),
    })
}

fn text(reply: &Frame) -> Bytes {
    if let Frame::Integer(number) = reply { number.to_string().into() } else { shared(reply) }
}
