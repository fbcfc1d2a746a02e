//! Looks up many entries of a stream. A node has no index, so `Stream::get` scans it from its start for each ID.

use std::iter::Peekable;

use super::{Entries, Entry, Stream, StreamId};

/// Finds entries by their IDs. The IDs may come in any order, but ascending IDs scan each node only once.
pub struct EntryLookup<'a> {
    stream: &'a Stream,
    scan: Option<NodeScan<'a>>,
}

/// The state in which the previous lookup has left its node.
struct NodeScan<'a> {
    node_id: StreamId,
    /// The ID of the previous lookup. `rest` starts at the first entry that is not below it.
    position: StreamId,
    rest: Peekable<Entries<'a>>,
}

impl<'a> EntryLookup<'a> {
    pub fn new(stream: &'a Stream) -> EntryLookup<'a> {
        EntryLookup { stream, scan: None }
    }

    /// Returns the same entry as `Stream::get`.
    pub fn get(&mut self, id: StreamId) -> Option<Entry<'a>> {
        let (&node_id, node) = self.stream.nodes.at_or_before(&id)?;
        let can_resume = self.scan.as_ref().is_some_and(|scan| scan.node_id == node_id && scan.position <= id);
        if !can_resume {
            self.scan = Some(NodeScan { node_id, position: id, rest: node.entries(node_id).peekable() });
        }
        let scan = self.scan.as_mut()?;
        scan.position = id;
        while scan.rest.peek()?.id < id {
            scan.rest.next();
        }
        scan.rest.peek().filter(|entry| entry.id == id && !entry.is_deleted).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::stream::{NodeLimits, References};

    #[test]
    fn every_pair_of_lookups_agrees_with_get() {
        let id = |ms| StreamId { ms, seq: 0 };
        let mut stream = Stream::default();
        for ms in (2..30).step_by(2) {
            stream.push(id(ms), &[b"field", b"value"], NodeLimits { bytes: 4096, entries: 4 });
        }
        for ms in [2, 8, 12] {
            stream.delete(id(ms), References::Keep);
        }
        for first in 0..32 {
            for second in 0..32 {
                let mut lookup = EntryLookup::new(&stream);
                for ms in [first, second] {
                    let expected = stream.get(id(ms)).map(|entry| entry.id);
                    assert_eq!(lookup.get(id(ms)).map(|entry| entry.id), expected, "{first}, {second}");
                }
            }
        }
    }
}
