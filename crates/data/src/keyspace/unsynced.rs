//! Keys whose last change is not durable yet: not fsynced under `appendfsync always`, or not on the in-sync replicas
//! under `sync-replication`. A command that reads such a key must wait with its reply, because the value could still be
//! lost. Keys are tracked only by hash, across all databases, so a read may also wait for another key with the same
//! hash. A command that reads all keys at once (KEYS, DEBUG DIGEST) calls `see_all`. The libraries of functions count
//! as one more key.

use std::collections::BTreeMap;

use crate::base::{CommitEpoch, Table};

/// A hash value that stands for all function libraries, which are tracked like a single key.
const LIBRARIES: u64 = u64::MAX;
/// The base-2 logarithm of the size of the table of recent changes.
const TABLE_BITS: u32 = 12;

/// The keys that were changed in commit epochs whose replies are not released yet.
#[derive(Debug, Default)]
pub struct Unsynced {
    active: bool,
    /// The current epoch.
    epoch: CommitEpoch,
    /// Recent changes, as pairs of a key hash and the last epoch in which a key with that hash changed. An entry whose
    /// epoch is released can be reused.
    table: Vec<(u64, CommitEpoch)>,
    /// The pairs that collided with an occupied entry of the table.
    overflow: BTreeMap<u64, CommitEpoch>,
    /// The hashes recorded in the current epoch, each with its previously recorded epoch (`NONE` if there is none), for
    /// `forget_fresh`.
    fresh: Vec<(u64, CommitEpoch)>,
    /// The last epoch in which all keys were changed at once (FLUSHALL, SWAPDB); `NONE` if there is none.
    all: CommitEpoch,
    /// The latest commit epoch whose changes the running command has read.
    seen: CommitEpoch,
    /// The last epoch that was released.
    released: CommitEpoch,
}

impl Unsynced {
    /// Whether changes are being tracked.
    #[inline]
    pub fn is_active(&self) -> bool {
        self.active
    }

    /// Starts tracking changes from this epoch, or stops tracking and clears all records.
    pub fn set_active(&mut self, active: bool, epoch: CommitEpoch) {
        if active && self.active {
            return;
        }
        let table = if active { vec![(0, CommitEpoch::NONE); 1 << TABLE_BITS] } else { Vec::new() };
        *self = Unsynced { active, epoch, table, ..Unsynced::default() };
    }

    /// Notes that a command reads a key with this hash.
    #[inline]
    pub(super) fn note_read(&mut self, hash: u64) {
        self.seen = self.seen.max(self.last_change(hash)).max(self.all);
    }

    /// The last epoch in which a key with this hash was changed. `NONE` if there is no such epoch, or if it is already
    /// released.
    #[inline(never)]
    fn last_change(&self, hash: u64) -> CommitEpoch {
        let in_table = self
            .table
            .get(table_index(hash))
            .filter(|entry| entry.0 == hash)
            .map_or(CommitEpoch::NONE, |entry| entry.1);
        let epoch = in_table.max(self.overflow.get(&hash).copied().unwrap_or(CommitEpoch::NONE));
        if epoch > self.released { epoch } else { CommitEpoch::NONE }
    }

    fn set_last_change(&mut self, hash: u64, epoch: CommitEpoch) {
        match self.table.get_mut(table_index(hash)) {
            Some(entry) if entry.0 == hash || entry.1 <= self.released => *entry = (hash, epoch),
            _ => _ = self.overflow.insert(hash, epoch),
        }
    }

    /// Notes that a command reads a key with this hash and may change it.
    #[inline(never)]
    pub(super) fn note_change(&mut self, hash: u64) {
        let before = self.last_change(hash);
        self.seen = self.seen.max(before).max(self.all);
        if before != self.epoch {
            self.set_last_change(hash, self.epoch);
            self.fresh.push((hash, before));
        }
    }

    /// Notes that all keys may be changed.
    #[cold]
    pub fn note_all(&mut self) {
        self.seen = self.seen.max(self.all);
        self.all = self.epoch;
    }

    /// Notes that a command reads all keys, or something that depends on any of them.
    pub fn see_all(&mut self) {
        if self.active {
            self.seen = self.epoch;
        }
    }

    /// Notes that a command reads the libraries of functions.
    pub fn see_libraries(&mut self) {
        if self.active {
            self.note_read(LIBRARIES);
        }
    }

    /// Notes that a command may change the libraries of functions.
    pub fn change_libraries(&mut self) {
        if self.active {
            self.note_change(LIBRARIES);
        }
    }

    /// The latest epoch whose changes were seen since `take_seen`; `NONE` if there is none.
    pub fn seen(&self) -> CommitEpoch {
        self.seen
    }

    /// As `seen`, and resets it.
    pub fn take_seen(&mut self) -> CommitEpoch {
        std::mem::take(&mut self.seen)
    }

    /// Restores the value that `take_seen` returned, after other commands ran in between.
    pub fn resume_seen(&mut self, seen: CommitEpoch) {
        self.seen = seen;
    }

    /// Ends the current epoch, whose changes have been written, and starts `epoch`.
    pub fn end_epoch(&mut self, epoch: CommitEpoch) {
        self.epoch = epoch;
        self.fresh.clear();
    }

    pub(super) fn shrink_tables(&mut self) {
        self.fresh.shrink_if_sparse();
    }

    /// Discards the records of this event loop iteration. Called when the iteration wrote nothing, which means that the
    /// recorded keys did not actually change.
    pub fn forget_fresh(&mut self) {
        while let Some((hash, before)) = self.fresh.pop() {
            self.overflow.remove(&hash);
            self.set_last_change(hash, before);
        }
        if self.all == self.epoch {
            self.all = self.epoch.previous();
        }
    }

    /// Removes the records up to this epoch, whose changes are now durable. Called in every event loop iteration, but
    /// scans the overflow map only if the epoch has advanced.
    pub fn release(&mut self, epoch: CommitEpoch) {
        if epoch <= self.released {
            return;
        }
        self.released = epoch;
        self.overflow.retain(|_, last| *last > epoch);
        if self.all <= epoch {
            self.all = CommitEpoch::NONE;
        }
    }
}

/// The table index of a hash. All bits are mixed, because in a cluster the leading bits hold only the slot.
fn table_index(hash: u64) -> usize {
    (hash.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (64 - TABLE_BITS)) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn colliding_hashes_keep_their_own_epochs() {
        let mut rng = crate::base::Rng::new(1);
        let mut unsynced = Unsynced::default();
        let mut model = BTreeMap::new();
        unsynced.set_active(true, CommitEpoch(1));
        for epoch in 1..40 {
            let hashes: Vec<u64> = (0..1500).map(|_| rng.below(20_000)).collect();
            for hash in hashes.iter() {
                unsynced.note_change(*hash);
            }
            unsynced.forget_fresh();
            hashes[..1000].iter().for_each(|hash| unsynced.note_change(*hash));
            model.extend(hashes[..1000].iter().map(|hash| (*hash, CommitEpoch(epoch))));
            unsynced.end_epoch(CommitEpoch(epoch + 1));
            unsynced.release(CommitEpoch(epoch.saturating_sub(4)));
            model.retain(|_, last| last.0 + 4 > epoch);
            assert!(
                (0..20_000)
                    .all(|hash| unsynced.last_change(hash) == model.get(&hash).copied().unwrap_or(CommitEpoch::NONE))
            );
        }
    }

    #[test]
    fn a_read_reports_the_epoch_of_the_last_unreleased_change() {
        let mut unsynced = Unsynced::default();
        unsynced.set_active(true, CommitEpoch(1));
        unsynced.note_change(10);
        assert_eq!(unsynced.take_seen(), CommitEpoch(0));
        unsynced.note_read(10);
        unsynced.note_read(11);
        assert_eq!(unsynced.take_seen(), CommitEpoch(1));
        unsynced.end_epoch(CommitEpoch(2));
        unsynced.note_change(11);
        unsynced.forget_fresh();
        unsynced.note_read(11);
        assert_eq!(unsynced.take_seen(), CommitEpoch(0));
        unsynced.note_all();
        unsynced.end_epoch(CommitEpoch(3));
        unsynced.release(CommitEpoch(1));
        unsynced.note_read(99);
        assert_eq!(unsynced.take_seen(), CommitEpoch(2));
        unsynced.release(CommitEpoch(2));
        unsynced.note_read(10);
        assert_eq!(unsynced.take_seen(), CommitEpoch(0));
    }
}
