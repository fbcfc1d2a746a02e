//! The entries that a snapshot has copied, grouped into *pieces* that another thread writes. A piece is charged for its
//! copies, and for the values that only the piece keeps alive.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use crate::base::Account;
use crate::storage::{EntryCopies, EntryCopy, EntryRef, Value, alloc};

use super::DbIndex;
use super::retention::{Hold, Retention};

/// A piece is full when it holds this many bytes.
const PIECE_BYTES: usize = 128 * 1024;
/// The maximum size that one shared value adds toward a piece's limit, so that the writer always has several large
/// values queued.
const SHARED_MAX: usize = 256 * 1024;
/// An upper bound of the memory with which `Retention` tracks one key.
const HOLD_BYTES: usize = 160;
/// An upper bound on a piece's memory besides its copied entries: its `Hold`, its first runs and its queue slot.
const FIXED_BYTES: usize = 512;

/// Some entries of a snapshot, in runs of one database each.
pub struct SnapshotPiece {
    /// Runs of consecutive entries of the same database, each as the database's number and the number of entries.
    runs: Vec<(DbIndex, usize)>,
    entries: EntryCopies,
    /// Bytes of the values that the piece shares with their keys, and the plain length of compressed ones.
    shared: usize,
    /// The charge for the piece's memory. It is declared after `entries`, so that the memory is freed before the charge
    /// is released.
    hold: Hold,
    /// The piece's contribution to the `InFlight` totals. It is set once the piece is complete.
    queued: Option<Queued>,
}

/// The size of all complete pieces that are not dropped yet, for flow control.
#[derive(Debug, Default)]
pub(super) struct InFlight {
    /// Bytes of copied entries.
    pub(super) copies: AtomicUsize,
    /// Bytes of shared values.
    pub(super) shared: AtomicUsize,
    /// The bytes of `copies` that the process can hold. Zero is no limit.
    pub(super) copies_max: AtomicUsize,
    /// Has the latest snapshot exceeded `copies_max`?
    pub(super) has_overflowed: AtomicBool,
}

/// A piece's contribution to the `InFlight` totals.
struct Queued {
    in_flight: Arc<InFlight>,
    copies: usize,
    shared: usize,
}

/// The pieces of one snapshot that have not been passed to its writer.
pub(super) struct Pieces {
    account: Account,
    in_flight: Arc<InFlight>,
    filling: Option<SnapshotPiece>,
    full: Vec<SnapshotPiece>,
}

impl SnapshotPiece {
    /// The entries with the numbers that their databases had when the snapshot began.
    pub fn iter(&self) -> impl Iterator<Item = (DbIndex, EntryRef<'_>)> {
        dbs_of(&self.runs).zip(self.entries.iter())
    }

    /// Like `iter`, with write access. The writer can then take large values out of their entries and free them
    /// incrementally.
    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = (DbIndex, EntryCopy<'_>)> {
        dbs_of(&self.runs).zip(self.entries.iter_mut())
    }

    /// Number of entries.
    pub(crate) fn len(&self) -> usize {
        self.entries.len()
    }

    /// The database and approximate size of the entries. None unless all belong to one database and none has a large
    /// value.
    pub(crate) fn db_and_bytes(&self) -> Option<(DbIndex, usize)> {
        let [(db, _)] = self.runs[..] else { return None };
        (self.shared < SHARED_MAX).then_some((db, self.entries.bytes() + self.shared))
    }

    /// Moves the content into a new piece, and leaves this piece empty.
    pub(crate) fn take(&mut self) -> SnapshotPiece {
        let entries = EntryCopies::default();
        let hold = self.hold.clone();
        std::mem::replace(self, SnapshotPiece { runs: Vec::new(), entries, shared: 0, hold, queued: None })
    }

    /// The entries whose values are shared with their keys, or compressed.
    pub(crate) fn shared_entries(&self) -> impl Iterator<Item = EntryRef<'_>> {
        let count = if self.shared == 0 { 0 } else { self.len() };
        self.entries.iter().take(count).filter(|entry| matches!(entry.value(), Value::Object(_) | Value::Compressed(_)))
    }
}

fn dbs_of(runs: &[(DbIndex, usize)]) -> impl Iterator<Item = DbIndex> + '_ {
    runs.iter().flat_map(|&(db, count)| std::iter::repeat_n(db, count))
}

impl Drop for Queued {
    fn drop(&mut self) {
        self.in_flight.copies.fetch_sub(self.copies, Ordering::Relaxed);
        self.in_flight.shared.fetch_sub(self.shared, Ordering::Relaxed);
    }
}

impl Pieces {
    pub(super) fn new(account: Account, in_flight: &Arc<InFlight>) -> Pieces {
        Pieces { account, in_flight: in_flight.clone(), filling: None, full: Vec::new() }
    }

    /// Captures an entry.
    pub(super) fn push(&mut self, retention: &mut Retention, db: DbIndex, entry: EntryRef<'_>) {
        let piece = self.filling.get_or_insert_with(|| {
            let entries = EntryCopies::with_capacity(PIECE_BYTES + PIECE_BYTES / 8);
            let hold = Arc::new(retention.ledger().charge(self.account, entries.allocated_bytes() + FIXED_BYTES));
            SnapshotPiece { runs: Vec::new(), entries, shared: 0, hold, queued: None }
        });
        match piece.runs.last_mut() {
            Some((last, count)) if *last == db => *count += 1,
            _ => piece.runs.push((db, 1)),
        }
        if let Value::Object(object) = entry.value() {
            let ((), bytes) = alloc::measure(|| piece.entries.push(entry));
            piece.hold.add(bytes.max(0) as usize + HOLD_BYTES);
            let bytes = object.memory_bytes();
            piece.shared += bytes.min(SHARED_MAX);
            retention.hold(entry.key(), bytes, &piece.hold);
        } else {
            let capacity = piece.entries.capacity();
            piece.entries.push(entry);
            if piece.entries.capacity() > capacity {
                piece.hold.add(piece.entries.allocated_bytes() - alloc::good_size(capacity));
            }
            piece.shared += entry.shared_bytes();
        }
        if piece.entries.bytes() + piece.shared >= PIECE_BYTES {
            self.complete();
        }
    }

    /// Completes the piece that is being filled, if there is one.
    pub(super) fn complete(&mut self) {
        let Some(mut piece) = self.filling.take() else { return };
        let untrimmed = piece.entries.allocated_bytes();
        piece.entries.trim();
        piece.hold.subtract(untrimmed - piece.entries.allocated_bytes());
        let copies = piece.entries.bytes();
        let shared = piece.shared;
        self.in_flight.copies.fetch_add(copies, Ordering::Relaxed);
        self.in_flight.shared.fetch_add(shared, Ordering::Relaxed);
        piece.queued = Some(Queued { in_flight: self.in_flight.clone(), copies, shared });
        self.full.push(piece);
    }

    /// Records whether the copies in flight exceed what the process can hold, and returns that.
    pub(super) fn note_overflow(&self) -> bool {
        let copies_max = self.in_flight.copies_max.load(Ordering::Relaxed);
        let overflows = copies_max > 0 && self.in_flight.copies.load(Ordering::Relaxed) > copies_max;
        if overflows {
            self.in_flight.has_overflowed.store(true, Ordering::Relaxed);
        }
        overflows
    }

    /// Takes the complete pieces.
    pub(super) fn take_full(&mut self) -> Vec<SnapshotPiece> {
        std::mem::take(&mut self.full)
    }

    pub(super) fn clear(&mut self) {
        self.filling = None;
        self.full = Vec::new();
    }

    /// For the piece that is being filled, returns the bytes of its copied entries and the bytes of its shared values.
    pub(super) fn filling_bytes(&self) -> (usize, usize) {
        self.filling.as_ref().map_or((0, 0), |piece| (piece.entries.bytes(), piece.shared))
    }
}
