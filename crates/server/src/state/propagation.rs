//! Propagates writes to the AOF and the replicas (the "listeners"), either as the original request or as a
//! deterministic replacement.
//!
//! All commands of a turn are buffered as one contiguous run of RESP, including the SELECTs between them. Every byte of
//! the run counts toward the propagation offset. Marks identify the commands that are meant for only one kind of
//! listener.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::base::{CommitEpoch, PropagationOffset, Slot, Table};
use crate::keyspace::DbIndex;
use crate::replication::{Feature, FeatureSet};
use crate::resp::write_command;
use crate::storage::alloc;

/// The listeners that get a command.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Listeners {
    /// The append-only file and replicas.
    #[default]
    All,
    /// Replicas only: messages, and pings that keep their connections alive.
    Replicas,
    /// The append-only file only.
    AppendOnlyFile,
    /// Neither the AOF nor replicas, as requested by a script's `set_repl`.
    Nobody,
}

/// Commands that must be propagated as one transaction.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Unit {
    /// The offset in the turn's buffer at which the commands begin.
    start: usize,
    /// Number of commands so far.
    count: usize,
    /// The database that was selected before the unit's first command.
    selected: Option<DbIndex>,
    /// The listeners that get any of the commands.
    listeners: Listeners,
}

impl Unit {
    fn new(start: usize, selected: Option<DbIndex>) -> Unit {
        Unit { start, count: 0, selected, listeners: Listeners::All }
    }
}

/// The commands buffered in the current turn.
#[derive(Debug, Default)]
pub struct Propagation {
    /// Is there any listener? If not, nothing is buffered.
    pub enabled: bool,
    /// The listeners of the commands that follow.
    pub(crate) listeners: Listeners,
    /// The encoded commands to propagate instead of the request. `replacement_ends` holds the database and the end
    /// offset of each.
    instead: Vec<u8>,
    replacement_ends: Vec<(DbIndex, usize)>,
    /// All commands to propagate since the end of the last turn, in order.
    bytes: Vec<u8>,
    /// Offsets in `bytes`, each with the listeners that receive the commands from that offset on. Commands before the
    /// first mark are sent to all listeners.
    marks: Vec<(usize, Listeners)>,
    /// The database that was selected last. With None the next command begins with a SELECT.
    selected: Option<DbIndex>,
    /// The offset of the last SELECT of each database.
    selected_at: BTreeMap<DbIndex, PropagationOffset>,
    /// The slots named by a CLUSTER SETSLOT in the replication stream; replicas record them too. The value is true if
    /// the latest such command assigns the slot to this shard's master.
    pub slot_changes: BTreeMap<Slot, bool>,
    /// The unit that is open, if any.
    unit: Option<Unit>,
    /// The number of bytes propagated in all earlier turns.
    offset: u64,
    /// The last epoch that has ended.
    ended_epoch: CommitEpoch,
    /// The features that replicas need in order to apply the buffered commands.
    buffered_features: FeatureSet,
    /// The features that handlers have passed to `note_feature`, whether or not there is a listener.
    noted_features: FeatureSet,
}

/// The commands of one turn.
pub(crate) struct Run<'a> {
    /// The commands as RESP.
    pub(crate) bytes: &'a mut Vec<u8>,
    marks: &'a [(usize, Listeners)],
}

impl Run<'_> {
    /// Do all listeners get all commands?
    pub(crate) fn is_for_all(&self) -> bool {
        self.marks.is_empty()
    }

    /// All parts in order, each with its listeners.
    pub(crate) fn parts(&self) -> impl Iterator<Item = (Listeners, &[u8])> {
        let ends = self.marks.iter().map(|&(at, _)| at).chain([self.bytes.len()]);
        let parts = [(0, Listeners::All)].into_iter().chain(self.marks.iter().copied()).zip(ends);
        parts.map(|((from, listeners), to)| (listeners, &self.bytes[from..to]))
    }

    /// The parts that this listener gets, in order.
    pub(crate) fn parts_for(&self, listener: Listeners) -> impl Iterator<Item = &[u8]> {
        self.parts().filter(move |(of, _)| *of == Listeners::All || *of == listener).map(|(_, part)| part)
    }
}

/// A buffer larger than this is not kept for reuse. It is freed incrementally while its contents are copied out.
const BYTES_KEPT: usize = 4 << 20;
const MULTI: &[u8] = b"*1\r\n$5\r\nMULTI\r\n";
const EXEC: &[u8] = b"*1\r\n$4\r\nEXEC\r\n";

/// Passes a buffer's contents to `take`, and empties the buffer. A large buffer is freed chunk by chunk as it is
/// passed. That is slower than a plain copy, but its bytes are never resident twice.
pub(crate) fn drain_in_chunks(buffer: &mut Vec<u8>, mut take: impl FnMut(&[u8])) {
    // Split chunks off the end of the buffer, because an allocation can shrink in place only from its end.
    let mut chunks = Vec::new();
    while buffer.len() > BYTES_KEPT {
        chunks.push(buffer.split_off(buffer.len() - BYTES_KEPT.max(buffer.len() / 16)));
        buffer.shrink_to_fit();
        alloc::purge();
    }
    take(buffer);
    buffer.clear();
    for chunk in chunks.into_iter().rev() {
        take(&chunk);
        drop(chunk);
        alloc::purge();
    }
}

/// Updates `marks` for an insertion, at offset `start`, of `len` bytes that all listeners receive.
#[cold]
fn insert_for_all(marks: &mut Vec<(usize, Listeners)>, start: usize, len: usize) {
    let after = marks.split_off(marks.partition_point(|&(at, _)| at < start));
    let before = marks.last().map_or(Listeners::All, |&(_, last)| last);
    let first = after.iter().take_while(|&&(at, _)| at == start).last().map_or(before, |&(_, listeners)| listeners);
    if before != Listeners::All {
        marks.push((start, Listeners::All));
    }
    if first != Listeners::All {
        marks.push((start + len, first));
    }
    marks.extend(after.into_iter().filter(|&(at, _)| at > start).map(|(at, listeners)| (at + len, listeners)));
}

/// Updates `marks` so that only `listeners` receive the bytes in `range`.
#[cold]
fn restrict(marks: &mut Vec<(usize, Listeners)>, range: Range<usize>, listeners: Listeners) {
    let first = marks.partition_point(|&(at, _)| at < range.start);
    let end = marks.partition_point(|&(at, _)| at <= range.end);
    let following = marks[..end].last().map_or(Listeners::All, |&(_, last)| last);
    marks.splice(first..end, [(range.start, listeners), (range.end, following)]);
}

impl Propagation {
    /// The current epoch, to which the commands in the buffer belong.
    #[inline]
    pub(crate) fn epoch(&self) -> CommitEpoch {
        self.ended_epoch.next()
    }

    /// The last epoch whose commands were passed to the AOF and the replication log.
    #[inline]
    pub fn ended_epoch(&self) -> CommitEpoch {
        self.ended_epoch
    }

    /// Ends the current epoch, and returns it.
    pub(crate) fn end_epoch(&mut self) -> CommitEpoch {
        debug_assert!(self.bytes.is_empty(), "the epoch's commands have been passed on");
        self.ended_epoch = self.epoch();
        self.ended_epoch
    }

    /// The memory of the buffers.
    #[inline]
    pub(crate) fn memory_bytes(&self) -> usize {
        self.bytes.capacity() + self.instead.capacity()
    }

    /// Releases the capacity that a large turn has left. Returns the memory that `memory_bytes` omits.
    pub(super) fn shrink_buffers(&mut self) -> usize {
        self.bytes.shrink_if_sparse();
        self.instead.shrink_if_sparse();
        self.marks.shrink_if_sparse() + self.replacement_ends.shrink_if_sparse()
    }

    /// Reserves the whole buffer for a huge transaction of `bytes` bytes in advance. Growing it by doubling would leave
    /// the earlier allocations resident.
    pub(crate) fn expect(&mut self, bytes: usize) {
        if self.enabled && bytes > BYTES_KEPT {
            self.bytes.reserve(bytes + bytes / 16);
        }
    }

    /// Frees what `expect` has allocated, if nothing was written.
    pub(crate) fn free_unused(&mut self) {
        if self.bytes.is_empty() && self.bytes.capacity() > BYTES_KEPT {
            self.bytes = Vec::new();
        }
    }

    /// Propagates this command instead of the request. Several calls propagate all their commands.
    pub fn instead(&mut self, db: DbIndex, argv: &[&[u8]]) {
        if self.enabled {
            self.detect_feature(argv);
            write_command(&mut self.instead, argv);
            self.replacement_ends.push((db, self.instead.len()));
        }
    }

    /// Has the running command called `instead`?
    pub fn is_rewritten(&self) -> bool {
        !self.replacement_ends.is_empty()
    }

    /// Buffers the result of the running command: the commands given to `instead`, or the request itself if it changed
    /// data.
    pub(crate) fn settle(&mut self, db: DbIndex, argv: &[&[u8]], changed: bool) {
        if !self.enabled {
            // Writes are counted even without listeners, because WAITAOF needs the offset to determine which writes the
            // AOF does not contain.
            self.offset += u64::from(changed);
        } else if self.listeners == Listeners::Nobody {
            self.instead.clear();
            self.replacement_ends.clear();
        } else if let [(db, BYTES_KEPT..)] = self.replacement_ends[..]
            && self.bytes.len() < BYTES_KEPT
        {
            self.replacement_ends.clear();
            self.begin_command(db);
            // Prepend the earlier commands to the large command and swap the buffers, which avoids copying the large
            // command to a second buffer.
            self.instead.splice(..0, self.bytes.drain(..));
            std::mem::swap(&mut self.bytes, &mut self.instead);
        } else if !self.replacement_ends.is_empty() {
            let mut start = 0;
            let instead = std::mem::take(&mut self.instead);
            let mut ends = std::mem::take(&mut self.replacement_ends);
            for (db, end) in ends.drain(..) {
                self.begin_command(db);
                self.bytes.extend_from_slice(&instead[start..end]);
                start = end;
            }
            self.instead = instead;
            self.replacement_ends = ends;
            self.instead.clear();
        } else if changed {
            self.command(db, argv);
        }
    }

    /// Buffers this command.
    #[inline]
    pub fn command(&mut self, db: DbIndex, argv: &[&[u8]]) {
        self.begin_command(db);
        self.detect_feature(argv);
        write_command(&mut self.bytes, argv);
    }

    /// Records that the running command uses a feature that `Feature::of_write` cannot see in its arguments. Call it
    /// once the command can no longer fail.
    pub fn note_feature(&mut self, feature: Feature) {
        self.noted_features.insert(feature);
        self.buffer_feature(feature);
    }

    /// The features passed to `note_feature` since the last call. A replica needs them for its log, which holds the
    /// master's bytes instead of the buffered commands.
    #[inline]
    pub(crate) fn take_noted_features(&mut self) -> FeatureSet {
        std::mem::take(&mut self.noted_features)
    }

    /// The features that replicas need in order to apply the commands buffered since the last call.
    pub(crate) fn take_buffered_features(&mut self) -> FeatureSet {
        // If an epoch ends within a command, that command's replacements are buffered in the next epoch.
        if self.is_rewritten() {
            return self.buffered_features;
        }
        std::mem::take(&mut self.buffered_features)
    }

    #[inline]
    fn detect_feature(&mut self, argv: &[&[u8]]) {
        if let Some(feature) = Feature::of_write(argv) {
            self.buffer_feature(feature);
        }
    }

    fn buffer_feature(&mut self, feature: Feature) {
        let reaches_replicas = self.enabled && matches!(self.listeners, Listeners::All | Listeners::Replicas);
        if reaches_replicas {
            self.buffered_features.insert(feature);
        }
    }

    fn begin_command(&mut self, db: DbIndex) {
        if let Some(unit) = &mut self.unit {
            let is_uniform = unit.count == 0 || unit.listeners == self.listeners;
            unit.listeners = if is_uniform { self.listeners } else { Listeners::All };
            unit.count += 1;
            if unit.count == 2 {
                // When a unit gets its second command, it is wrapped in MULTI/EXEC. The SELECT is placed inside the
                // transaction.
                self.bytes.splice(unit.start..unit.start, MULTI.iter().copied());
                if !self.marks.is_empty() {
                    insert_for_all(&mut self.marks, unit.start, MULTI.len());
                }
            }
        }
        if self.selected != Some(db) {
            self.select(db);
        }
        self.mark(self.listeners);
    }

    #[cold]
    fn select(&mut self, db: DbIndex) {
        self.selected = Some(db);
        self.selected_at.insert(db, self.offset());
        self.mark(Listeners::All);
        write_command(&mut self.bytes, &[b"SELECT", db.0.to_string().as_bytes()]);
    }

    /// Records which listeners receive the bytes that follow.
    #[inline]
    fn mark(&mut self, listeners: Listeners) {
        let last = self.marks.last().map_or(Listeners::All, |&(_, last)| last);
        if last != listeners {
            self.marks.push((self.bytes.len(), listeners));
        }
    }

    /// The database that was selected last.
    pub(crate) fn selected(&self) -> Option<DbIndex> {
        self.selected
    }

    /// The propagation offset of the last SELECT of this database.
    pub(crate) fn selected_at(&self, db: DbIndex) -> Option<PropagationOffset> {
        self.selected_at.get(&db).copied()
    }

    /// Makes the next command begin with a SELECT, because a new listener starts reading there.
    pub(crate) fn forget_selected(&mut self) {
        self.selected = None;
    }

    /// Sends replicas a command that changes no data. It needs no SELECT and belongs to no unit.
    pub fn tell_replicas(&mut self, argv: &[&[u8]]) {
        if self.enabled {
            self.mark(Listeners::Replicas);
            write_command(&mut self.bytes, argv);
        }
    }

    /// Buffers a command that changes no data as part of the open unit, unless a script has turned replication off.
    pub fn command_for_replicas(&mut self, db: DbIndex, argv: &[&[u8]]) {
        if self.enabled && matches!(self.listeners, Listeners::All | Listeners::Replicas) {
            let listeners = std::mem::replace(&mut self.listeners, Listeners::Replicas);
            self.command(db, argv);
            self.listeners = listeners;
        }
    }

    /// Opens a unit: the commands until `end_unit` must be applied atomically.
    #[inline]
    pub(crate) fn begin_unit(&mut self) {
        self.unit = Some(Unit::new(self.bytes.len(), self.selected));
    }

    /// Closes the unit.
    #[inline]
    pub fn end_unit(&mut self) {
        if let Some(Unit { count: 2.., start, listeners, .. }) = self.unit.take() {
            if listeners != Listeners::All {
                // The other listener would get an empty transaction.
                restrict(&mut self.marks, start..start + MULTI.len(), listeners);
            }
            self.mark(listeners);
            self.bytes.extend_from_slice(EXEC);
        }
    }

    /// Suspends the open unit and returns it, so that it can be resumed in a later turn. No command may be buffered
    /// until then.
    pub(crate) fn suspend_unit(&mut self) -> Option<Unit> {
        self.unit.take()
    }

    /// Continues a unit that `suspend_unit` returned.
    pub(crate) fn resume_unit(&mut self, unit: Option<Unit>) {
        self.unit = unit;
    }

    /// Drops the commands of a unit that `suspend_unit` returned.
    pub(crate) fn discard_unit(&mut self, unit: Option<Unit>) {
        if let Some(unit) = unit {
            self.bytes.truncate(unit.start);
            self.marks.retain(|(at, _)| *at < unit.start);
            self.selected = unit.selected;
        }
    }

    /// Whether a unit with at least one command is open. Flushing the buffer now would split that transaction.
    pub(crate) fn is_within_unit(&self) -> bool {
        matches!(self.unit, Some(Unit { count: 1.., .. }))
    }

    /// The propagation offset: bytes propagated since the server started.
    #[inline]
    pub fn offset(&self) -> PropagationOffset {
        PropagationOffset(self.offset + self.bytes.len() as u64)
    }

    /// The length of this turn's commands.
    pub(crate) fn gathered_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// The offset at the end of the last turn.
    pub(crate) fn ended_at(&self) -> PropagationOffset {
        PropagationOffset(self.offset)
    }

    /// Continues from the offset at which an earlier process ended its append-only file.
    pub(crate) fn resume(&mut self, PropagationOffset(offset): PropagationOffset) {
        self.offset = self.offset.max(offset);
    }

    /// The commands buffered since this offset; None if some have already left the buffer.
    pub(crate) fn since(&self, PropagationOffset(offset): PropagationOffset) -> Option<&[u8]> {
        self.bytes.get(usize::try_from(offset.checked_sub(self.offset)?).ok()?..)
    }

    /// The commands of this turn. An open unit ends here, and its further commands form a new unit.
    pub(crate) fn gathered(&mut self) -> Run<'_> {
        if self.unit.is_some() {
            self.end_unit();
            self.unit = Some(Unit::new(0, self.selected));
        }
        self.offset += self.bytes.len() as u64;
        Run { bytes: &mut self.bytes, marks: &self.marks }
    }

    /// Clears the commands of this turn after the listeners got them.
    pub(crate) fn clear(&mut self) {
        if self.bytes.capacity() > BYTES_KEPT {
            (self.bytes, self.marks) = Default::default();
        }
        if self.instead.capacity() > BYTES_KEPT {
            self.instead.shrink_to_fit();
            self.replacement_ends.shrink_to_fit();
        }
        self.bytes.clear();
        self.marks.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_rewritten_command_keeps_its_position_and_leaves_no_buffer() {
        let value: Vec<u8> = (0..3 * BYTES_KEPT).map(|index| (index % 251) as u8).collect();
        let commands: [&[&[u8]]; 5] =
            [&[b"MULTI"], &[b"SELECT", b"0"], &[b"DEL", b"k"], &[b"SET", b"k", &value], &[b"EXEC"]];
        let mut propagation = Propagation { enabled: true, ..Propagation::default() };
        propagation.begin_unit();
        propagation.command(DbIndex(0), commands[2]);
        propagation.instead(DbIndex(0), commands[3]);
        propagation.settle(DbIndex(0), &[], true);
        propagation.end_unit();
        let (mut expected, mut drained) = (Vec::new(), Vec::new());
        for argv in commands.iter() {
            write_command(&mut expected, argv);
        }
        drain_in_chunks(propagation.gathered().bytes, |chunk| drained.extend_from_slice(chunk));
        propagation.clear();
        assert!(drained == expected && propagation.memory_bytes() <= BYTES_KEPT);
    }

    fn text(run: &Run<'_>, listener: Listeners) -> String {
        String::from_utf8(run.parts_for(listener).flatten().copied().collect()).unwrap().replace("\r\n", " ")
    }

    #[test]
    fn several_commands_of_one_unit_become_a_transaction() {
        let mut propagation = Propagation { enabled: true, ..Propagation::default() };
        propagation.begin_unit();
        propagation.settle(DbIndex(0), &[b"SET", b"a", b"1"], true);
        propagation.end_unit();
        propagation.begin_unit();
        propagation.settle(DbIndex(1), &[b"GET", b"a"], false);
        propagation.instead(DbIndex(1), &[b"DEL", b"b"]);
        propagation.instead(DbIndex(0), &[b"DEL", b"c"]);
        propagation.settle(DbIndex(1), &[b"X"], true);
        propagation.end_unit();
        let offset = propagation.offset();
        let run = propagation.gathered();
        assert_eq!(offset.0, run.bytes.len() as u64);
        assert!(run.is_for_all());
        let expected = "*2 $6 SELECT $1 0 *3 $3 SET $1 a $1 1 *1 $5 MULTI *2 $6 SELECT $1 1 *2 $3 DEL $1 b *2 $6 SELECT $1 0 \
                        *2 $3 DEL $1 c *1 $4 EXEC ";
        assert_eq!(text(&run, Listeners::AppendOnlyFile), expected);
    }

    #[test]
    fn commands_can_be_propagated_to_only_the_aof_or_only_the_replicas() {
        let mut propagation = Propagation { enabled: true, ..Propagation::default() };
        propagation.tell_replicas(&[b"ping"]);
        propagation.begin_unit();
        propagation.command(DbIndex(0), &[b"A"]);
        propagation.listeners = Listeners::Replicas;
        propagation.command(DbIndex(3), &[b"B"]);
        propagation.listeners = Listeners::AppendOnlyFile;
        propagation.command(DbIndex(3), &[b"C"]);
        propagation.end_unit();
        let run = propagation.gathered();
        let file = text(&run, Listeners::AppendOnlyFile);
        assert_eq!(file, "*1 $5 MULTI *2 $6 SELECT $1 0 *1 $1 A *2 $6 SELECT $1 3 *1 $1 C *1 $4 EXEC ");
        let replicas = text(&run, Listeners::Replicas);
        assert_eq!(replicas, "*1 $4 ping *1 $5 MULTI *2 $6 SELECT $1 0 *1 $1 A *2 $6 SELECT $1 3 *1 $1 B *1 $4 EXEC ");
    }

    #[test]
    fn a_discarded_unit_propagates_nothing() {
        let mut propagation = Propagation { enabled: true, ..Propagation::default() };
        propagation.command(DbIndex(2), &[b"SET", b"a", b"1"]);
        let (bytes, selected) = (propagation.bytes.clone(), propagation.selected);
        propagation.begin_unit();
        for (db, key) in [(2, b"b"), (3, b"c")] {
            propagation.settle(DbIndex(db), &[b"DEL", key], true);
        }
        let unit = propagation.suspend_unit();
        propagation.discard_unit(unit);
        assert_eq!((propagation.bytes, propagation.selected), (bytes, selected));
    }
}
