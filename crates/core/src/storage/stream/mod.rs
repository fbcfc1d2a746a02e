//! Streams: entries with increasing IDs, and the consumer groups that read them. Entries are stored in listpack nodes,
//! in the same format as in RDB files.
//!
//! Nodes, groups, consumers and pending entries are stored in `OrderedMap`s, so cloning increments only a few reference
//! counts regardless of length, and a later write copies the node and the branches that it touches. No entry and no
//! pending entry has an allocation of its own. Deliberately absent: which IDs are allowed, what a group's lag is,
//! replies (`types`, `commands`).

mod additions;
mod group;
mod id;
mod lookup;
mod node;
pub mod trimmed;

use std::ops::Bound;

use self::trimmed::Trimmed;
use super::mover::{Mover, NodePlace};
use super::ordered::{self, OrderedMap};
use super::shared::Shared;
use super::size_sample::SizeSample;

pub use additions::Additions;
pub use group::{Consumer, ConsumerGroup, Name, Pending};
pub use id::StreamId;
pub use lookup::EntryLookup;
pub use node::{Entries, Entry, Node, NodeLimits};

/// The number of nodes defragmented in one step, which is a few tens of KiB.
const NODES_MOVED: usize = 4;
/// The number of nodes sampled to estimate the memory of a stream.
const MEMORY_SAMPLES: usize = 64;
/// The number of groups, consumers or producers that count as one sample of a memory estimate.
const NAMES_PER_SAMPLE: usize = 16;

/// A stream.
#[derive(Clone, Default)]
pub struct Stream {
    nodes: OrderedMap<StreamId, Node>,
    len: u64,
    /// The greatest ID that was ever given to an entry.
    pub last_id: StreamId,
    /// The greatest ID among the entries that were deleted individually, as by XDEL.
    pub max_deleted_id: StreamId,
    /// How many entries were ever added.
    pub entries_added: u64,
    /// The lifetime of idempotency records in seconds, and their maximum number per producer.
    pub idmp_duration: u32,
    pub idmp_maxsize: u32,
    /// The idempotency records, allocated on first use.
    pub additions: Option<Box<Additions>>,
    groups: OrderedMap<Name, Shared<ConsumerGroup>>,
}

/// The point at which trimming stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Threshold {
    /// Trims to this number of entries.
    MaxLen(u64),
    /// Removes the entries before this ID.
    MinId(StreamId),
}

/// How deleting a stream entry affects the pending entries that refer to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum References {
    /// The pending entries are kept.
    Keep,
    /// The pending entries are deleted too.
    Delete,
    /// The entry stays until every group has read and acknowledged it.
    Acknowledged,
}

/// The result of deleting one entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Deletion {
    /// There is no such entry.
    Absent,
    Deleted,
    /// The entry, if it exists, is kept, because a group has not read or not acknowledged it.
    Referenced,
}

/// The parameters of a trim operation.
#[derive(Clone, Copy, Debug)]
pub struct Trim {
    pub threshold: Threshold,
    /// If set, only whole nodes are removed, with at most this many entries (0 for no limit).
    pub approximate: Option<u64>,
    pub references: References,
    /// Whether to stop after the node in which a `MaxLen` could have been reached, even if unacknowledged entries have
    /// prevented that. Redis did so before 8.12.
    pub stops_early: bool,
}

impl Stream {
    /// An empty stream with these limits for idempotency records.
    pub fn new(idmp_duration: u32, idmp_maxsize: u32) -> Stream {
        Stream { idmp_duration, idmp_maxsize, ..Stream::default() }
    }

    /// Number of entries.
    #[inline]
    pub fn len(&self) -> u64 {
        self.len
    }

    /// Whether the stream has no entries.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// The ID of the first entry.
    pub fn first_id(&self) -> Option<StreamId> {
        self.range(StreamId::MIN, StreamId::MAX).next().map(|entry| entry.id)
    }

    /// The entries from one ID up to another.
    pub fn range(&self, from: StreamId, to: StreamId) -> Range<'_> {
        let start = self.nodes.at_or_before(&from).map_or(Bound::Unbounded, |(id, _)| Bound::Included(id));
        Range { nodes: self.nodes.iter_from(start), entries: None, from, to }
    }

    /// Like `range`, in reverse order.
    pub fn range_back(&self, from: StreamId, to: StreamId) -> RangeBack<'_> {
        RangeBack { nodes: self.nodes.iter_back_from(Bound::Included(&to)), entries: None, from, to }
    }

    /// The entry of an ID.
    pub fn get(&self, id: StreamId) -> Option<Entry<'_>> {
        self.range(id, id).next()
    }

    /// Defragments a few nodes, starting at the cursor `place`. Returns the next cursor, or None at the end.
    pub(super) fn move_nodes(&mut self, place: NodePlace, mover: &mut Mover) -> Option<NodePlace> {
        let next = match place.tree {
            0 => self.nodes.move_nodes(place.path, NODES_MOVED, mover, |_, node, mover| node.relocate(mover)),
            _ => self.groups.move_nodes(place.path, 1, mover, |name, group, mover| {
                name.relocate(mover);
                if let Some(group) = group.relocate(mover) {
                    group.move_nodes(mover);
                }
            }),
        };
        place.after(next, 2)
    }

    /// The nodes with their IDs.
    pub fn nodes(&self) -> impl Iterator<Item = (StreamId, &Node)> {
        self.nodes.iter().map(|(id, node)| (*id, node))
    }

    /// Number of nodes.
    pub fn node_count(&self) -> usize {
        self.nodes.len()
    }

    /// Appends an entry, whose `id` must be greater than `last_id`. `pairs` holds its alternating fields and values.
    pub fn push(&mut self, id: StreamId, pairs: &[&[u8]], limits: NodeLimits) {
        debug_assert!(id > self.last_id);
        let bytes: usize = pairs.iter().map(|text| text.len()).sum();
        let joins = self.nodes.last().is_some_and(|(_, node)| node.accepts(bytes, limits));
        match self.nodes.last_mut() {
            Some((first, node)) if joins => node.push(*first, id, pairs),
            _ => {
                self.nodes.insert(id, Node::new(pairs));
            }
        }
        self.len += 1;
        self.last_id = id;
        self.entries_added = self.entries_added.wrapping_add(1);
    }

    /// Appends a validated node with `count` entries. Returns false, and adds nothing, if it is out of order. A node
    /// whose entries are all deleted is skipped.
    pub fn push_node(&mut self, id: StreamId, node: Node, count: u64) -> bool {
        let before = self.nodes.last().and_then(|(first, node)| node.entries(*first).next_back());
        if before.is_some_and(|before| before.id >= id) {
            return false;
        }
        if count > 0 {
            self.nodes.insert(id, node);
        }
        self.len += count;
        true
    }

    /// Deletes an entry; false if there is none.
    fn remove(&mut self, id: StreamId) -> bool {
        let Some((&first, node)) = self.nodes.at_or_before(&id) else { return false };
        let found = node.entries(first).take_while(|entry| entry.id <= id).find(|entry| entry.id == id);
        let Some(entry) = found.filter(|entry| !entry.is_deleted) else { return false };
        let at = entry.at;
        self.delete_at_offsets(first, &[at]);
        true
    }

    /// Deletes an entry by its ID.
    pub fn delete(&mut self, id: StreamId, references: References) -> Deletion {
        match references {
            References::Acknowledged if self.is_referenced(id) => return Deletion::Referenced,
            References::Keep | References::Acknowledged => {}
            References::Delete => self.forget_references(id),
        }
        if !self.remove(id) {
            return Deletion::Absent;
        }
        self.max_deleted_id = self.max_deleted_id.max(id);
        Deletion::Deleted
    }

    /// Whether any group has not read the entry `id` yet, or has not acknowledged it.
    pub(crate) fn is_referenced(&self, id: StreamId) -> bool {
        self.groups.iter().any(|(_, group)| group.last_id < id || group.pending().contains(&id))
    }

    /// Removes an ID from the pending entries of all groups.
    fn forget_references(&mut self, id: StreamId) {
        let holding: Vec<Name> = self
            .groups
            .iter()
            .filter(|(_, group)| group.pending().contains(&id))
            .map(|(name, _)| name.clone())
            .collect();
        for name in holding {
            if let Some(group) = self.groups.get_mut(name.bytes()) {
                group.make_mut().remove(id);
            }
        }
    }

    /// Trims the oldest entries.
    pub fn trim(&mut self, trim: Trim) -> Trimmed {
        let mut trimmed = Trimmed::default();
        let mut next = self.nodes.first().map(|(id, _)| *id);
        // Entries that a group has not read are still needed, so trimming stops there.
        let needed = self.groups().map(|(_, group)| group.last_id).min();
        let needed = if trim.references == References::Acknowledged { needed } else { None };
        while let Some(first) = next.filter(|first| needed.is_none_or(|needed| *first <= needed)) {
            let Some(node) = self.nodes.get(&first) else { break };
            let count = node.count();
            let goes_whole = match trim.threshold {
                Threshold::MaxLen(len) if self.len <= len => break,
                Threshold::MaxLen(len) => self.len - count >= len,
                Threshold::MinId(id) if first >= id => break,
                Threshold::MinId(id) => node.entries(first).next_back().is_none_or(|last| last.id < id),
            };
            // Unless `references` is `Keep`, each entry must be examined individually anyway. Approximate trimming then
            // differs from exact trimming only by its limit.
            if let Some(limit) = trim.approximate
                && ((!goes_whole && trim.references == References::Keep)
                    || (limit > 0 && trimmed.count + count > limit))
            {
                break;
            }
            next = self.nodes.iter_from(Bound::Excluded(&first)).next().map(|(id, _)| *id);
            if goes_whole && trim.references == References::Keep {
                self.nodes.remove(&first);
                self.len -= count;
                trimmed.count += count;
                continue;
            }
            self.trim_node(first, trim, &mut trimmed);
            // Unacknowledged entries stay, so later nodes may have to make up for them.
            let may_fall_short =
                trim.references == References::Acknowledged && matches!(trim.threshold, Threshold::MaxLen(_));
            if !goes_whole && (trim.stops_early || !may_fall_short) {
                break;
            }
        }
        trimmed
    }

    /// Deletes entries of one node individually, until the trim threshold is reached.
    fn trim_node(&mut self, first: StreamId, trim: Trim, trimmed: &mut Trimmed) {
        let Some(node) = self.nodes.get(&first) else { return };
        let mut places = Vec::new();
        let mut doomed = Vec::new();
        for entry in node.entries(first).filter(|entry| !entry.is_deleted) {
            let is_enough = match trim.threshold {
                Threshold::MaxLen(len) => self.len - places.len() as u64 <= len,
                Threshold::MinId(least) => entry.id >= least,
            };
            if is_enough {
                break;
            }
            if trim.references != References::Acknowledged || !self.is_referenced(entry.id) {
                places.push(entry.at);
                doomed.push(entry.id);
            }
        }
        if places.is_empty() {
            return;
        }
        trimmed.count += doomed.len() as u64;
        trimmed.last = doomed.last().copied();
        if trim.references == References::Delete {
            for id in doomed {
                self.forget_references(id);
            }
        }
        self.delete_at_offsets(first, &places);
    }

    /// Deletes the entries at these offsets of a node. Removes the node if no entry remains.
    fn delete_at_offsets(&mut self, first: StreamId, places: &[usize]) {
        // Count first, because a node that a snapshot shares would be copied only to be dropped.
        if self.nodes.get(&first).is_some_and(|node| node.count() == places.len() as u64) {
            self.nodes.remove(&first);
        } else if let Some(node) = self.nodes.get_mut(&first) {
            node.delete(places);
        }
        self.len -= places.len() as u64;
    }

    /// Whether any idempotency record is stored, even an expired one.
    pub fn has_idempotency_records(&self) -> bool {
        self.additions.as_ref().is_some_and(|records| records.producers(0).next().is_some())
    }

    /// Iterates over the groups in order of their names.
    pub fn groups(&self) -> impl Iterator<Item = (&Name, &ConsumerGroup)> {
        self.groups.iter().map(|(name, group)| (name, &**group))
    }

    /// Number of groups.
    pub fn group_count(&self) -> usize {
        self.groups.len()
    }

    /// A group.
    pub fn group(&self, name: &[u8]) -> Option<&ConsumerGroup> {
        self.groups.get(name).map(|group| &**group)
    }

    /// Mutable access to the group.
    pub fn group_mut(&mut self, name: &[u8]) -> Option<&mut ConsumerGroup> {
        self.groups.get_mut(name).map(Shared::make_mut)
    }

    /// Adds a group; false if there is one of this name.
    pub fn add_group(&mut self, name: &[u8], group: ConsumerGroup) -> bool {
        if self.groups.contains(name) {
            return false;
        }
        self.groups.insert(Name::new(name), Shared::new(group));
        true
    }

    /// Removes a group. Returns it, wrapped in an otherwise empty stream, so that the caller decides which thread frees
    /// it; None if there is none of this name.
    pub fn remove_group(&mut self, name: &[u8]) -> Option<Stream> {
        let group = self.groups.remove(name)?;
        let mut removed = Stream::default();
        removed.groups.insert(Name::new(name), group);
        Some(removed)
    }

    /// The approximate number of allocations that dropping the stream frees.
    pub(crate) fn free_effort(&self) -> usize {
        let additions = self.additions.as_ref().map_or(0, |additions| additions.free_effort());
        self.nodes.len() + additions + self.groups().map(|(_, group)| group.free_effort()).sum::<usize>()
    }

    /// The total size of all allocations. It is exact for a stream with few nodes, and otherwise extrapolated from a
    /// sample.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.sampled_bytes(MEMORY_SAMPLES)
    }

    /// Like `memory_bytes`, from at most `samples` nodes at each end, and a sample of the groups and producers.
    pub(crate) fn sampled_bytes(&self, samples: usize) -> usize {
        // Sample both ends, because new entries may be longer than old ones.
        let all = self.nodes.len();
        let first = all.min(samples);
        let last = all.saturating_sub(samples).min(samples);
        let from_end = self.nodes.iter_back_from(Bound::Unbounded::<&StreamId>).take(last);
        let sampled = self.nodes.iter().take(first).chain(from_end);
        let content = SizeSample::total_of(sampled.map(|(_, node)| node.memory_bytes()), all);
        let groups = self.groups().map(|(name, group)| name.bytes().len() + 24 + group.sampled_bytes(samples));
        let groups = estimate_total(groups, self.groups.len(), samples);
        let additions = self.additions.as_ref().map_or(0, |additions| additions.sampled_bytes(samples));
        let trees = self.nodes.memory_bytes() + self.groups.memory_bytes();
        size_of::<Stream>() + content + trees + groups + additions
    }

    /// Asserts that counts, order and the views of pending entries agree.
    pub fn check_invariants(&self) {
        self.nodes.check_invariants();
        self.groups.check_invariants();
        let mut len = 0;
        let mut last = StreamId::MIN;
        for (id, node) in self.nodes() {
            let (_, count) = Node::from_listpack(id, node.listpack()).expect("a valid node");
            assert!(count > 0, "an empty node is removed");
            assert!(id > last || len == 0);
            last = node.entries(id).next_back().expect("a node has entries").id;
            len += count;
        }
        assert_eq!(len, self.len);
        assert!(last <= self.last_id);
        for (_, group) in self.groups() {
            group.check_invariants();
        }
        if let Some(additions) = &self.additions {
            additions.check_invariants();
        }
    }
}

/// Entries in order; see `Stream::range`.
pub struct Range<'a> {
    nodes: ordered::Iter<'a, StreamId, Node>,
    entries: Option<Entries<'a>>,
    from: StreamId,
    to: StreamId,
}

impl<'a> Iterator for Range<'a> {
    type Item = Entry<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Entry<'a>> {
        loop {
            for entry in self.entries.iter_mut().flatten() {
                if entry.id > self.to {
                    return None;
                }
                if !entry.is_deleted && entry.id >= self.from {
                    return Some(entry);
                }
            }
            let (id, node) = self.nodes.next().filter(|(id, _)| **id <= self.to)?;
            self.entries = Some(node.entries(*id));
        }
    }
}

/// Entries, the last first; see `Stream::range_back`.
pub struct RangeBack<'a> {
    nodes: ordered::IterBack<'a, StreamId, Node>,
    entries: Option<Entries<'a>>,
    from: StreamId,
    to: StreamId,
}

impl<'a> Iterator for RangeBack<'a> {
    type Item = Entry<'a>;

    fn next(&mut self) -> Option<Entry<'a>> {
        loop {
            while let Some(entry) = self.entries.as_mut().and_then(Entries::next_back) {
                if entry.id < self.from {
                    return None;
                }
                if !entry.is_deleted && entry.id <= self.to {
                    return Some(entry);
                }
            }
            let (id, node) = self.nodes.next()?;
            self.entries = Some(node.entries(*id));
        }
    }
}

/// Estimates the sum of `count` sizes of groups, consumers or producers from the first ones.
fn estimate_total(sizes: impl Iterator<Item = usize>, count: usize, samples: usize) -> usize {
    SizeSample::total_of(sizes.take(samples.saturating_mul(NAMES_PER_SAMPLE)), count)
}

#[cfg(test)]
mod tests;
