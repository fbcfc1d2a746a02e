//! The names under which earlier releases exported the snapshot functions.

use super::{Keyspace, SnapshotPiece, SnapshotSize, SnapshotStep};

#[doc(hidden)]
impl Keyspace {
    pub fn begin_cut(&mut self) -> SnapshotSize {
        self.begin_snapshot()
    }

    pub fn begin_cut_with_arrivals(&mut self) -> SnapshotSize {
        self.begin_snapshot_with_arrivals()
    }

    pub fn is_cutting(&self) -> bool {
        self.is_snapshotting()
    }

    pub fn cut_step(&mut self) -> SnapshotStep {
        self.snapshot_step()
    }

    pub fn take_cut_pieces(&mut self) -> Vec<SnapshotPiece> {
        self.take_snapshot_pieces()
    }

    pub fn discard_cut(&mut self) {
        self.discard_snapshot();
    }

    pub fn is_discarding_cut(&self) -> bool {
        self.is_discarding_snapshot()
    }

    pub fn cut_bytes_in_flight(&self) -> usize {
        self.snapshot_bytes_in_flight()
    }

    pub fn cut_bytes_held(&self) -> usize {
        self.snapshot_bytes_held()
    }
}
