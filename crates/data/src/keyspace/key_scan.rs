//! An incremental KEYS. It collects the key names that matched a pattern at one instant, while other commands continue
//! to run.
//!
//! A scan visits the table in hash order. Before a command changes a key that the scan has not reached, the scan
//! examines that key and records its hash, which it later skips. It marks nothing in the table, so it is independent of
//! snapshots and other scans. A change that bypasses `before_change`, such as a flush, completes the scan first.

use std::cell::RefCell;
use std::collections::{BTreeSet, VecDeque};
use std::rc::{Rc, Weak};

use crate::base::Texts;
use crate::base::glob::{self, Case};
use crate::storage::{EntryRef, Table};

use super::db::is_due;
use super::snapshot::SnapshotState;
use super::state::Keys;
use super::{DbIndex, KeyFilter, Keyspace};

/// The maximum number of concurrent scans, because every write must notify each of them. A further scan runs to
/// completion immediately.
const SCANS_MAX: usize = 64;
/// A scan step stops at the end of the segment in which it reaches this many examined keys. Each segment also counts as
/// one key.
const STEP_KEYS: usize = 512;
/// A batch of names is full at this many bytes.
const BATCH_BYTES: usize = 16 * 1024;

/// A running KEYS scan. After dropping it, call `Keyspace::remove_dropped_key_scans`.
pub struct KeyScan(Rc<RefCell<State>>);

/// The running scans.
#[derive(Default)]
pub(super) struct KeyScans(Vec<Weak<RefCell<State>>>);

struct State {
    db: DbIndex,
    /// The first hash that has not been visited; none at the end.
    next: Option<u64>,
    /// The hashes at or after `next` that the scan must skip, because their keys were examined before a change or did
    /// not exist when the scan began.
    examined: BTreeSet<u64>,
    matches: Matches,
}

struct Matches {
    pattern: Vec<u8>,
    filter: Option<KeyFilter>,
    now: i64,
    batches: VecDeque<Texts>,
    bytes: usize,
}

impl Keyspace {
    /// Begins a scan for the unexpired keys that match `pattern` now, and pass the filter.
    pub fn begin_key_scan(&mut self, db: DbIndex, pattern: Vec<u8>, filter: Option<KeyFilter>) -> KeyScan {
        let now = if self.features.is_import { i64::MIN } else { self.now.0 };
        let matches = Matches { pattern, filter, now, batches: VecDeque::new(), bytes: 0 };
        let state = Rc::new(RefCell::new(State { db, next: Some(0), examined: BTreeSet::new(), matches }));
        let scans =
            &mut self.snapshot.get_or_insert_with(|| Box::new(SnapshotState::idle(&self.snapshot_in_flight))).key_scans;
        if scans.0.len() < SCANS_MAX {
            scans.0.push(Rc::downgrade(&state));
        } else {
            state.borrow_mut().advance(self.dbs[usize::from(db.0)].table(), usize::MAX);
        }
        KeyScan(state)
    }

    /// Whether a further scan would run in slices.
    pub fn has_free_key_scan(&self) -> bool {
        self.snapshot.as_ref().is_none_or(|snapshot| snapshot.key_scans.0.len() < SCANS_MAX)
    }

    /// Visits the keys in the bucket of `hash`, including expired keys, for a scan that needs only the guarantee of
    /// `Table::scan`. Returns the first hash of the next bucket, if any.
    pub fn visit_bucket(&self, db: DbIndex, hash: u64, mut visit: impl FnMut(&[u8])) -> Option<u64> {
        /// A table cursor is a hash without its lowest 16 bits.
        const SHIFT: u32 = 16;
        let cursor = self.dbs[usize::from(db.0)].table().scan(hash >> SHIFT, |entry| visit(entry.key()));
        (cursor != 0).then_some(cursor << SHIFT)
    }

    /// Stops reporting changes to scans that were dropped.
    pub fn remove_dropped_key_scans(&mut self) {
        let Some(snapshot) = &mut self.snapshot else { return };
        snapshot.key_scans.0.retain(|scan| scan.strong_count() > 0);
        if snapshot.is_idle() {
            self.snapshot = None;
        }
    }

    /// Runs the scans of the database `which` to completion, or those of all databases if it is None.
    pub(super) fn complete_key_scans(&mut self, which: Option<DbIndex>) {
        let Some(snapshot) = self.snapshot.as_ref().filter(|snapshot| snapshot.within.is_none()) else { return };
        snapshot.key_scans.for_each(|scan| {
            if which.is_none_or(|db| db == scan.db) {
                scan.advance(self.dbs[usize::from(scan.db.0)].table(), usize::MAX);
            }
        });
    }
}

impl KeyScan {
    /// Advances the scan, and returns the next batch of matching names, which may be empty. Returns `None` at the end.
    pub fn next_batch(&self, keyspace: &Keyspace) -> Option<Texts> {
        let scan = &mut *self.0.borrow_mut();
        if scan.matches.batches.len() <= 1 {
            scan.advance(keyspace.dbs[usize::from(scan.db.0)].table(), STEP_KEYS);
        }
        let batch = scan.matches.batches.pop_front().or_else(|| scan.next.map(|_| Texts::default()))?;
        scan.matches.bytes -= batch.total_bytes();
        Some(batch)
    }

    /// Approximate bytes of memory.
    pub fn memory_bytes(&self) -> usize {
        let scan = self.0.borrow();
        scan.matches.pattern.len() + scan.matches.bytes + 2 * size_of::<u64>() * scan.examined.len()
    }
}

impl KeyScans {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Lets each scan examine the key of this hash before it changes.
    pub(super) fn before_change(&self, keys: &Keys<'_>, db: DbIndex, hash: u64) {
        self.for_each(|scan| {
            if scan.db == db && scan.next.is_some_and(|next| hash >= next) && scan.examined.insert(hash) {
                keys.visit_hash(hash, |entry| scan.matches.examine(entry));
            }
        });
    }

    /// Updates the scans after SWAPDB.
    pub(super) fn swap(&self, a: DbIndex, b: DbIndex) {
        self.for_each(|scan| {
            if scan.db == a || scan.db == b {
                scan.db = if scan.db == a { b } else { a };
            }
        });
    }

    fn for_each(&self, mut visit: impl FnMut(&mut State)) {
        for scan in self.0.iter().filter_map(Weak::upgrade) {
            visit(&mut scan.borrow_mut());
        }
    }
}

impl State {
    fn advance(&mut self, table: &Table, keys_max: usize) {
        let mut count = 0;
        let mut skipped = Vec::new();
        while let Some(from) = self.next
            && count < keys_max
        {
            let hashes = table.segment_hashes(from);
            skipped.clear();
            while self.examined.first().is_some_and(|first| first <= hashes.end()) {
                skipped.extend(self.examined.pop_first());
            }
            // After a segment merge, the segment may also hold keys that were already visited.
            let is_whole = *hashes.start() == from && skipped.is_empty();
            let is_new = |hash: u64| hash >= from && skipped.binary_search(&hash).is_err();
            count += 1;
            self.next = table.for_each_in_segment(from, |entry| {
                count += 1;
                if is_whole || is_new(table.hash(entry.key())) {
                    self.matches.examine(entry);
                }
            });
        }
    }
}

impl Matches {
    #[inline]
    fn examine(&mut self, entry: EntryRef<'_>) {
        let key = entry.key();
        if !glob::is_match(&self.pattern, key, Case::Sensitive) || is_due(entry.expire_at(), self.now) {
            return;
        }
        if self.filter.as_ref().is_some_and(|filter| !filter.admits(key)) {
            return;
        }
        self.bytes += key.len();
        match self.batches.back_mut() {
            Some(batch) if batch.total_bytes() < BATCH_BYTES => batch.push(key),
            _ => self.batches.push_back(Texts::of(&[key])),
        }
    }
}
