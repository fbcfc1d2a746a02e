//! The disk space that replication's spill files may use. They only avoid a full sync or speed one up, so they must
//! never take the space that the AOF or the next snapshot needs.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};

use crate::base::disk::Disk;

/// The maximum number of spill files that are open at a time: those of the log, and one for a snapshot.
pub const FILES_MAX: usize = super::log::FILES_MAX + 1;

/// The disk space accounting of the spill files, shared by the main thread and the threads that write them.
#[derive(Debug, Default)]
pub struct SpillBudget {
    /// Bytes in all spill files.
    pub used: AtomicU64,
    /// Free bytes to leave for the next snapshot.
    pub reserve: AtomicU64,
    /// Is spilling off because the disk was full recently?
    pub is_suspended: AtomicBool,
    /// Is a call of `probe` queued?
    pub is_probing: AtomicBool,
    /// Whether `probe` last found less than half of `margin` free on the disk.
    pub is_low: AtomicBool,
}

impl SpillBudget {
    /// Checks that `bytes` more may be written in `dir`. May block.
    pub(crate) fn admit(&self, disk: &dyn Disk, dir: &Path, bytes: u64) -> io::Result<()> {
        if self.is_suspended.load(Relaxed) || disk.free_bytes(dir).is_some_and(|free| free < self.margin() + bytes) {
            return Err(io::Error::new(io::ErrorKind::StorageFull, "too little free disk space"));
        }
        Ok(())
    }

    /// Updates `is_low`. May block.
    pub fn probe(&self, disk: &dyn Disk, dir: &Path) {
        self.is_low.store(disk.free_bytes(dir).is_some_and(|free| free < self.margin() / 2), Relaxed);
        self.is_probing.store(false, Relaxed);
    }

    /// The disk space that must stay free: the size of the spill files or the snapshot reserve, whichever is greater.
    fn margin(&self) -> u64 {
        self.used.load(Relaxed).max(self.reserve.load(Relaxed))
    }
}
