//! A snapshot without fork: a consistent view of all databases for saves, AOF rewrites and full syncs.
//!
//! Starting one flips the parity of every table and copies nothing. `snapshot_step` then copies one segment at a time,
//! and **an entry that is about to change is copied first** (`before_change`). Entries go into the current piece; of a
//! large value only the root node is copied. `take_snapshot_pieces` returns the full pieces for writing. A database
//! that is flushed meanwhile is kept until it has been copied. After SWAPDB, each database is still written under the
//! number that it had when the snapshot began.
//!
//! The snapshot of a single slot (`slot_export`) and KEYS (`key_scan`) use the same hook, and may run at the same time.
//!
//! Deliberately absent: time slices, threads, and writing the pieces.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::base::{Account, Charge, PinnedDatabases};

use super::key_scan::KeyScans;
pub use super::piece::SnapshotPiece;
use super::piece::{InFlight, Pieces};
use super::retention::Retention;
use super::slot_export::SlotWalk;
use super::state::Keys;
use super::{DbIndex, DbState, Keyspace};

/// The contents of a snapshot, as known when it begins.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotSize {
    /// Every database that has keys: its number, its number of keys, and the number of keys that expire.
    pub dbs: Vec<(DbIndex, usize, usize)>,
    /// Do fields of any hash expire?
    pub has_field_expiry: bool,
    /// Whether there may be a stream with features that older RDB versions cannot represent.
    pub has_stream_extras: bool,
    /// May there be an array?
    pub has_arrays: bool,
    pub has_bitmaps: bool,
    pub has_path_hashes: bool,
    /// The pinned databases, on which the slots of the keys depend.
    pub pinned: PinnedDatabases,
}

impl SnapshotSize {
    /// Number of keys in all databases.
    pub fn keys(&self) -> usize {
        self.dbs.iter().map(|(_, keys, _)| keys).sum()
    }
}

/// The result of one step of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotStep {
    /// More entries remain to be copied.
    More,
    /// All entries have been copied; `take_snapshot_pieces` returns the last pieces.
    Done,
}

/// A database in the snapshot.
struct Part {
    /// The number that the database had when the snapshot began.
    db: DbIndex,
    /// Where the keys are now: the database's current number, or the retained database if it has been flushed since.
    place: Location,
    cursor: u64,
}

enum Location {
    At(DbIndex),
    /// The keys are in this database of the slot import with this number.
    Arriving(u64, DbIndex),
    Flushed(Box<DbState>, Charge),
}

impl Location {
    /// Retains a removed database, whose memory no longer counts as data.
    fn flushed(retention: &Retention, state: DbState) -> Location {
        let charge = retention.ledger().charge(Account::Snapshots, state.estimated_bytes());
        Location::Flushed(Box::new(state), charge)
    }
}

/// A running snapshot.
pub(crate) struct SnapshotState {
    /// The databases that are not completely copied yet. The last one is being scanned.
    parts: Vec<Part>,
    pieces: Pieces,
    /// Whether the snapshot was aborted. The scan then continues, but copies nothing.
    discarding: bool,
    /// Whether a snapshot is running. If not, this state exists only for a slot scan or key scans.
    is_running: bool,
    /// The running scan of a single slot, for slot migration.
    pub(super) slot: Option<SlotWalk>,
    pub(super) key_scans: KeyScans,
    /// The number of the slot import whose databases are temporarily swapped in for the visible ones, if any.
    pub(super) within: Option<u64>,
}

impl SnapshotState {
    /// The idle state, without a snapshot or slot scan.
    pub(super) fn idle(in_flight: &Arc<InFlight>) -> SnapshotState {
        SnapshotState {
            parts: Vec::new(),
            pieces: Pieces::new(Account::Snapshots, in_flight),
            discarding: false,
            is_running: false,
            slot: None,
            key_scans: KeyScans::default(),
            within: None,
        }
    }

    /// Is no snapshot, slot walk or key scan using this state?
    pub(super) fn is_idle(&self) -> bool {
        !self.is_running && self.slot.is_none() && self.key_scans.is_empty()
    }

    fn part_at(&mut self, db: DbIndex) -> Option<&mut Part> {
        let within = self.within;
        self.parts.iter_mut().find(|part| match part.place {
            Location::At(at) => within.is_none() && at == db,
            Location::Arriving(number, at) => within == Some(number) && at == db,
            Location::Flushed(..) => false,
        })
    }

    /// Copies the entries that a write to `hash` may modify, before that write happens. `keys` gives access to the
    /// table of `db`.
    #[cold]
    pub(super) fn take_before_change(
        &mut self,
        retention: &mut Retention,
        keys: &mut Keys<'_>,
        db: DbIndex,
        hash: u64,
    ) {
        if let Some(walk) = self.slot.as_mut()
            && self.within.is_none()
        {
            walk.take_before_change(retention, keys, db, hash);
        }
        if !self.key_scans.is_empty() && self.within.is_none() {
            self.key_scans.before_change(keys, db, hash);
        }
        let Some(Part { db: number, .. }) = self.part_at(db) else { return };
        let number = *number;
        let SnapshotState { pieces, discarding, .. } = self;
        keys.take_before_change(hash, |entry| {
            if !*discarding {
                pieces.push(retention, number, entry);
            }
        });
        self.discard_if_overflowing();
    }

    /// Stops copying once the process cannot hold more copies. One operation can change many keys, and cannot wait for
    /// the snapshot's writer.
    fn discard_if_overflowing(&mut self) {
        if self.is_running && !self.discarding && self.pieces.note_overflow() {
            self.discarding = true;
            self.pieces.clear();
        }
    }
}

impl Keyspace {
    /// Begins a snapshot of all databases in their present state. Only one snapshot can run at a time.
    pub fn begin_snapshot(&mut self) -> SnapshotSize {
        self.begin_snapshot_of(false)
    }

    /// Like `begin_snapshot`, including the keys of slots that are being imported. A reader needs them if it then
    /// applies the subsequent command stream.
    pub fn begin_snapshot_with_arrivals(&mut self) -> SnapshotSize {
        self.begin_snapshot_of(true)
    }

    fn begin_snapshot_of(&mut self, with_arrivals: bool) -> SnapshotSize {
        assert!(!self.is_snapshotting(), "a snapshot ends before the next begins");
        let mut snapshot =
            self.snapshot.take().unwrap_or_else(|| Box::new(SnapshotState::idle(&self.snapshot_in_flight)));
        self.snapshot_in_flight.has_overflowed.store(false, Ordering::Relaxed);
        snapshot.is_running = true;
        snapshot.discarding = false;
        let mut size = SnapshotSize {
            dbs: Vec::new(),
            has_field_expiry: false,
            has_stream_extras: self.has_stream_extras,
            has_arrays: self.has_arrays,
            has_bitmaps: self.has_bitmaps(),
            has_path_hashes: self.has_path_hashes(),
            pinned: self.pinned,
        };
        for (index, state) in self.dbs.iter_mut().enumerate() {
            if state.table().is_empty() {
                continue;
            }
            let db = DbIndex(index as u16);
            state.begin_snapshot();
            size.dbs.push((db, state.table().len(), state.expiring()));
            size.has_field_expiry |= state.with_expiring_fields() > state.expiring_sets();
            snapshot.parts.push(Part { db, place: Location::At(db), cursor: 0 });
        }
        // The scan starts with the last part, so reverse the parts to scan the databases in ascending order.
        snapshot.parts.reverse();
        if with_arrivals {
            // Imported keys are copied first, because they may soon be merged into the visible databases.
            for (number, db, state) in self.arrivals.with_keys() {
                state.begin_snapshot();
                let keys = state.table().len();
                let expiring = state.expiring();
                size.has_field_expiry |= state.with_expiring_fields() > state.expiring_sets();
                match size.dbs.iter_mut().find(|(known, ..)| *known == db) {
                    Some(known) => {
                        known.1 += keys;
                        known.2 += expiring;
                    }
                    None => size.dbs.push((db, keys, expiring)),
                }
                snapshot.parts.push(Part { db, place: Location::Arriving(number, db), cursor: 0 });
            }
            size.dbs.sort_by_key(|(db, ..)| db.0);
        }
        self.snapshot = Some(snapshot);
        size
    }

    /// Is a snapshot running?
    pub fn is_snapshotting(&self) -> bool {
        self.snapshot.as_ref().is_some_and(|snapshot| snapshot.is_running)
    }

    /// Immediately copies the keys of a slot import that the snapshot still needs.
    pub(super) fn end_snapshot_of_arrival(&mut self, number: u64) {
        let is_of = |part: &Part| matches!(part.place, Location::Arriving(of, _) if of == number);
        while let Some(snapshot) = &mut self.snapshot
            && let Some(at) = snapshot.parts.iter().position(is_of)
        {
            let part = snapshot.parts.remove(at);
            snapshot.parts.push(part);
            snapshot.discard_if_overflowing();
            self.snapshot_step();
        }
    }

    /// Takes ownership of `state`, a database of the aborted import `number`, if the snapshot still needs it. Otherwise
    /// returns `state` to the caller.
    pub(super) fn keep_arrived_for_snapshot(&mut self, number: u64, db: DbIndex, state: DbState) -> Option<DbState> {
        let is_it = |part: &&mut Part| matches!(part.place, Location::Arriving(of, at) if (of, at) == (number, db));
        let Some(part) = self.snapshot.as_mut().and_then(|snapshot| snapshot.parts.iter_mut().find(is_it)) else {
            return Some(state);
        };
        part.place = Location::flushed(&self.garbage.retention, state);
        None
    }

    /// Copies the next entries: one segment, a few small segments, or part of a segment with large entries. That is at
    /// most a few hundred entries. After `Done` the snapshot has ended.
    pub fn snapshot_step(&mut self) -> SnapshotStep {
        let Some(snapshot) = self.snapshot.as_mut().filter(|snapshot| snapshot.is_running) else {
            return SnapshotStep::Done;
        };
        let SnapshotState { parts, pieces, discarding, .. } = &mut **snapshot;
        if let Some(Part { db, place, cursor }) = parts.last_mut() {
            let state = match place {
                Location::At(at) => Some(&mut self.dbs[usize::from(at.0)]),
                Location::Arriving(number, at) => Some(self.arrivals.db(*number, *at)),
                // No later snapshot will scan a flushed table, so an aborted snapshot can skip it without clearing its
                // marks.
                Location::Flushed(state, _) => (!*discarding).then_some(&mut **state),
            };
            let visit = |entry: crate::storage::EntryRef<'_>| {
                if !*discarding {
                    pieces.push(&mut self.garbage.retention, *db, entry);
                }
            };
            *cursor = state.map_or(0, |state| state.take_segments(*cursor, visit));
            if *cursor == 0
                && let Some(Part { place: Location::Flushed(state, charge), .. }) = parts.pop()
            {
                let keys = state.table().len() as u64;
                self.garbage.retention.note_flush();
                self.garbage.push_sized(state, keys, charge.bytes());
            }
        }
        if !snapshot.parts.is_empty() {
            return SnapshotStep::More;
        }
        snapshot.pieces.complete();
        self.snapshot_pieces.extend(snapshot.pieces.take_full());
        snapshot.is_running = false;
        snapshot.discarding = false;
        if snapshot.is_idle() {
            self.snapshot = None;
        }
        SnapshotStep::Done
    }

    /// Takes the full pieces; after `Done`, all pieces that are left.
    pub fn take_snapshot_pieces(&mut self) -> Vec<SnapshotPiece> {
        let mut pieces = std::mem::take(&mut self.snapshot_pieces);
        if let Some(snapshot) = &mut self.snapshot {
            pieces.extend(snapshot.pieces.take_full());
        }
        pieces
    }

    /// Aborts the snapshot. The scan must still visit every segment, although it copies nothing, before the next
    /// snapshot can begin.
    pub fn discard_snapshot(&mut self) {
        self.snapshot_pieces.clear();
        if let Some(snapshot) = self.snapshot.as_mut().filter(|snapshot| snapshot.is_running) {
            snapshot.discarding = true;
            snapshot.pieces.clear();
        }
    }

    /// Lets the copies in flight grow by `bytes`. Beyond that, a snapshot overflows.
    pub fn allow_snapshot_growth(&mut self, bytes: usize) {
        let in_flight = &self.snapshot_in_flight;
        let copies = in_flight.copies.load(Ordering::Relaxed);
        in_flight.copies_max.store(copies.saturating_add(bytes), Ordering::Relaxed);
    }

    /// Has the latest snapshot discarded its copies? It is then incomplete, and its owner must abort it.
    pub fn has_snapshot_overflowed(&self) -> bool {
        self.snapshot_in_flight.has_overflowed.load(Ordering::Relaxed)
    }

    /// Is the running snapshot being discarded?
    pub fn is_discarding_snapshot(&self) -> bool {
        self.snapshot.as_ref().is_some_and(|snapshot| snapshot.discarding)
    }

    /// Bytes of copied entries in all pieces that are not dropped yet.
    pub fn snapshot_bytes_in_flight(&self) -> usize {
        let filling = self.snapshot.as_ref().map_or(0, |snapshot| snapshot.pieces.filling_bytes().0);
        self.snapshot_in_flight.copies.load(Ordering::Relaxed) + filling
    }

    /// As `snapshot_bytes_in_flight`, with the values that the pieces share with their keys.
    pub fn snapshot_bytes_held(&self) -> usize {
        let filling = self.snapshot.as_ref().map_or(0, |snapshot| snapshot.pieces.filling_bytes().1);
        self.snapshot_bytes_in_flight() + self.snapshot_in_flight.shared.load(Ordering::Relaxed) + filling
    }

    /// Does this key exist, and can it change without adding to the memory of the running snapshot?
    pub fn is_captured(&self, db: DbIndex, key: &[u8]) -> bool {
        let table = self.dbs[usize::from(db.0)].table();
        table.is_taken(self.hash_of(db, key), key) && !self.garbage.retention.is_held(key)
    }

    /// Takes ownership of `state`, the content of the flushed database `db`, if the snapshot still needs it. Otherwise
    /// returns `state` to the caller.
    pub(super) fn keep_for_snapshot(&mut self, db: DbIndex, state: DbState) -> Option<DbState> {
        match self.snapshot.as_mut().filter(|snapshot| !snapshot.discarding).and_then(|snapshot| snapshot.part_at(db)) {
            Some(part) => {
                part.place = Location::flushed(&self.garbage.retention, state);
                None
            }
            None => {
                // A snapshot that is being discarded needs no more of this database.
                if let Some(snapshot) = &mut self.snapshot {
                    snapshot.parts.retain(|part| !matches!(part.place, Location::At(at) if at == db));
                }
                Some(state)
            }
        }
    }

    /// Exchanges two databases in the snapshot (SWAPDB).
    pub(super) fn swap_in_snapshot(&mut self, a: DbIndex, b: DbIndex) {
        if let Some(snapshot) = self.snapshot.as_ref().filter(|snapshot| snapshot.within.is_none()) {
            snapshot.key_scans.swap(a, b);
        }
        for part in self.snapshot.iter_mut().flat_map(|snapshot| &mut snapshot.parts) {
            if let Location::At(at) = &mut part.place {
                *at = if *at == a {
                    b
                } else if *at == b {
                    a
                } else {
                    *at
                };
            }
        }
    }
}
