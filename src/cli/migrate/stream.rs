//! Reads the consumer groups of a stream, with the commands that Redis 5 has.

use bytes::Bytes;

use super::keys::{Database, shared};
use crate::admin::Result;
use crate::admin::connection::{Frame, FrameExt};

pub(super) struct Group {
    pub(super) name: Bytes,
    pub(super) last_id: Bytes,
    pub(super) entries_read: Option<Bytes>,
    pub(super) consumers: Vec<Bytes>,
    /// The ID from which the next pending entries are read. None once all have been read.
    cursor: Option<String>,
}

pub(super) async fn groups(database: &mut Database<'_>, key: &[u8]) -> Result<Vec<Group>> {
    let mut groups = Vec::new();
    for group in database.call("XINFO GROUPS", key, &[]).await?.elements() {
        let [name, last_id] = ["name", "last-delivered-id"].map(|name| field(group, name).unwrap_or_default());
        let consumers = database.call("XINFO CONSUMERS", key, &[&name]).await?;
        let consumers = consumers.elements().iter().filter_map(|consumer| field(consumer, "name")).collect();
        let entries_read = field(group, "entries-read");
        groups.push(Group { name, last_id, entries_read, consumers, cursor: Some("-".to_owned()) });
    }
    Ok(groups)
}

impl Group {
    /// The next pending entries, each with its ID, consumer, idle time and delivery count.
    pub(super) async fn pending(&mut self, database: &mut Database<'_>, key: &[u8]) -> Result<Option<Vec<[Bytes; 4]>>> {
        const COUNT: usize = 200;
        let Some(start) = self.cursor.take() else { return Ok(None) };
        let reply =
            database.call("XPENDING", key, &[&self.name, start.as_bytes(), b"+", COUNT.to_string().as_bytes()]).await?;
        let entries = || reply.elements().iter().filter_map(|entry| entry.elements().first_chunk::<4>());
        self.cursor = entries().nth(COUNT - 1).and_then(|[id, ..]| next_id(id));
        Ok(Some(entries().map(|entry| entry.each_ref().map(text)).collect()))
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
