//! The state of a backup: its progress, and the AOF files that it *pins* by hard-linking them. A backup is a directory
//! with a base, the later writes and a manifest: an AOF that is no longer appended to. Its files are hard links to the
//! server's files, so it needs no extra disk space until a rewrite replaces them. Deliberately absent: when it starts
//! and ends (`service`).

use std::path::PathBuf;

use crate::base::MonoTime;

/// The stage of a backup.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BackupState {
    /// No backup exists.
    #[default]
    Idle,
    /// Waiting for the running snapshot or rewrite to finish.
    Pending,
    /// The rewrite that creates the base is running.
    Snapshotting,
    /// The base is complete, and later writes accumulate.
    Incrementing,
    /// The incremental files are being hard-linked.
    Sealing,
    /// The backup is complete.
    Sealed,
    /// The backup failed.
    Failed,
}

impl BackupState {
    /// The name that BACKUP STATUS reports.
    pub fn name(self) -> &'static str {
        match self {
            BackupState::Idle => "idle",
            BackupState::Pending => "pending",
            BackupState::Snapshotting => "snapshotting",
            // Sealing is reported as `incrementing`, because the same operations are allowed until the backup is
            // sealed.
            BackupState::Incrementing | BackupState::Sealing => "incrementing",
            BackupState::Sealed => "sealed",
            BackupState::Failed => "failed",
        }
    }

    /// Is a backup in progress?
    pub fn is_in_progress(self) -> bool {
        !matches!(self, BackupState::Idle | BackupState::Sealed | BackupState::Failed)
    }

    /// Whether the backup needs the server's current base and incremental file. If so, no rewrite may replace them.
    pub fn needs_files(self) -> bool {
        matches!(self, BackupState::Snapshotting | BackupState::Incrementing | BackupState::Sealing)
    }
}

/// A backup.
#[derive(Clone, Debug, Default)]
pub struct Backup {
    /// The backup's stage.
    pub state: BackupState,
    /// Why the backup failed.
    pub error: String,
    /// When its snapshot began, and when it was sealed, in Unix seconds.
    pub start_time: i64,
    /// When the backup was sealed, in Unix seconds.
    pub end_time: i64,
    /// When the backup was sealed, on the monotonic clock. Its age is measured from this time.
    pub sealed: MonoTime,
    /// The backup's directory, independent of the working directory.
    pub dir: PathBuf,
    /// The names of its files, in the order in which they were linked.
    pub files: Vec<Vec<u8>>,
    /// The names of the files that are being linked.
    pub pinning: Vec<Vec<u8>>,
    /// The number of the pin request for `pinning`.
    pub pin: u64,
    /// The number of orders that had been submitted to the AOF's background job when the pin request was made.
    pub pin_orders: u64,
    /// Whether the AOF was enabled only for this backup.
    pub turned_on_aof: bool,
    /// Whether the AOF files must be removed after the backup, because none existed before it.
    pub removes_aof: bool,
    /// Whether to seal the backup at the end of this event loop iteration, for BACKUP SEAL in a transaction.
    pub seals_after_turn: bool,
}
