//! The persistence state: the running save or load, the result of the last save, and when the next is due.

use std::path::PathBuf;

use crate::base::{MonoTime, Now, UnixMillis};
use crate::config::SavePoints;
use crate::keyspace::{AccessPolicy, Aside, DbIndex, OnExisting};

use super::aof::{Aof, CommandBatch, Trust};
use super::backup::Backup;
use super::claims::Claims;
use super::last_run::{LastRun, Record, Run, RunFiles};
use super::load::Loading;
use super::pace::Pace;
use super::reserve::Reserves;
use super::snapshot::Snapshot;

/// Seconds after a failed save before a save point tries again.
const RETRY_SECONDS: i64 = 5;

/// What a snapshot is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// BGSAVE, SAVE or a save point.
    Rdb,
    /// A rewrite of the append-only file.
    AofRewrite,
    /// A full sync of replicas.
    Replicas,
    /// The copy that a replica keeps before a resync.
    SafetyCopy,
}

/// A snapshot that is being taken or written.
pub struct Running {
    /// The handle to its writer.
    pub snapshot: Snapshot,
    /// The snapshot's purpose.
    pub purpose: Purpose,
    /// When the snapshot began.
    pub started: MonoTime,
    /// The number of keys in the snapshot.
    pub keys: usize,
    /// The keyspace's change counter when the snapshot began.
    pub dirty: u64,
    /// Is the scan complete, so that only the writing is left?
    pub all_taken: bool,
    /// The peak of the snapshot's working memory.
    pub copied_peak: usize,
}

/// What is being loaded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoadedFrom {
    /// An RDB file.
    Rdb,
    /// The append-only file.
    Aof,
    /// The snapshot of a master.
    Master,
}

/// A dataset that is loaded beside the old one, and replaces it once the load is complete.
pub struct LoadedAside {
    /// The keys.
    pub dbs: Aside,
    /// The code of the function libraries.
    pub libraries: Vec<Vec<u8>>,
    /// The definitions of the search indexes.
    pub catalog: std::sync::Arc<crate::search::catalog::Catalog>,
    /// Are clients served from the old data meanwhile?
    pub serves: bool,
}

/// A load in progress.
pub struct LoadingState {
    /// The handle to the loading job.
    pub loading: Loading,
    /// The kind of source.
    pub from: LoadedFrom,
    /// When the load began.
    pub started: Now,
    /// When loading of the current file began.
    pub file_started: MonoTime,
    /// The database that the replayed commands have selected.
    pub db: DbIndex,
    /// Bytes of all files.
    pub total_bytes: u64,
    /// How to handle keys that already exist.
    pub on_existing: OnExisting,
    /// Commands that were received but not yet replayed.
    pub commands: Option<CommandBatch>,
    /// Did the last slice run out of time, so that more input may be ready?
    pub has_more: bool,
    /// The eviction policy under which the loaded keys' access bits were computed.
    pub access: AccessPolicy,
    /// Holds the loaded keys while they must not be visible.
    pub aside: Option<LoadedAside>,
}

impl LoadingState {
    /// Are clients served from old data meanwhile?
    pub fn serves(&self) -> bool {
        self.aside.as_ref().is_some_and(|aside| aside.serves)
    }
}

/// What the `last_run` record depends on. A change of any field makes it outdated.
#[derive(Clone, PartialEq, Eq)]
pub struct RecordedRun {
    pub files: RunFiles,
    pub run: Run,
    pub saved_at: MonoTime,
    /// When a replica's link came up, which may have replaced the RDB file.
    pub synced_at: Option<MonoTime>,
}

/// The state of saving and loading.
pub struct Persistence {
    /// Whether the initial load at startup has completed.
    pub has_started: bool,
    /// How the previous process of this cluster node terminated. It is kept until this process serves clients or syncs.
    pub last_run: LastRun,
    /// The record that the previous process of a server outside a cluster has left.
    pub previous_record: Option<Record>,
    /// The values from which the `last_run` record was last written.
    pub recorded_run: Option<RecordedRun>,
    /// The running snapshot's share of the event loop's time.
    pub pace: Pace,
    /// The load in progress.
    pub loading: Option<LoadingState>,
    /// The number of keys that the last load created, and the number that it skipped as expired.
    pub last_load: (u64, u64),
    /// The append-only file.
    pub aof: Aof,
    /// The last backup.
    pub backup: Backup,
    /// The files that no other server may write.
    pub claims: Claims,
    /// The running snapshot.
    pub running: Option<Running>,
    /// Is a BGSAVE scheduled to start after the running snapshot? (BGSAVE SCHEDULE)
    pub rdb_scheduled: bool,
    /// Is a save waiting for the scan of an aborted snapshot to finish?
    pub rdb_waits: bool,
    /// Whether a running command has changed the dataset, but has not been propagated yet.
    pub is_ahead: bool,
    /// When a save that was aborted for lack of memory may begin again.
    pub saves_resume_at: MonoTime,
    /// Saves that were aborted for lack of memory since the last success.
    pub consecutive_postponements: u64,
    /// The keyspace's change counter as of the last save.
    pub dirty_saved: u64,
    /// When the last successful save ended (or the server started), in Unix seconds, as reported to clients.
    pub last_save: i64,
    /// The same time on the monotonic clock, which save points use.
    pub last_save_at: MonoTime,
    /// When the last save was attempted.
    pub last_try_at: Option<MonoTime>,
    /// Did the last background save succeed?
    pub last_bgsave_ok: bool,
    /// Seconds that the last background save took; -1 if there was none.
    pub last_bgsave_seconds: i64,
    /// Successful saves.
    pub saves: u64,
    /// Failed saves since the last success.
    pub consecutive_failures: u64,
    /// The peak working memory of the last save, in bytes.
    pub last_copied: usize,
    /// Saves begun so far.
    pub saves_begun: u64,
    /// The temporary file of the last save, if that is running or was cancelled.
    pub temp_file: Option<PathBuf>,
    /// The disk space that is reserved for the state files, and the results of their last writes.
    pub reserves: Reserves,
    /// When this server last finished loading a dataset.
    pub loaded_at: UnixMillis,
    /// When a failed write of the `last_run` record may next be repeated.
    pub last_run_retry_at: MonoTime,
    /// When the AOF was last written although an fsync was running. The next write is postponed again.
    pub aof_write_forced_at: MonoTime,
}

impl Persistence {
    /// The initial state, before any save.
    pub fn new(now: Now) -> Persistence {
        Persistence {
            pace: Pace::new(),
            has_started: false,
            reserves: Reserves::default(),
            loaded_at: UnixMillis::default(),
            last_run_retry_at: MonoTime::default(),
            aof_write_forced_at: MonoTime::default(),
            last_run: LastRun::default(),
            previous_record: None,
            recorded_run: None,
            loading: None,
            last_load: (0, 0),
            aof: Aof::default(),
            backup: Backup::default(),
            claims: Claims::default(),
            running: None,
            rdb_scheduled: false,
            rdb_waits: false,
            is_ahead: false,
            saves_resume_at: MonoTime(0),
            consecutive_postponements: 0,
            dirty_saved: 0,
            last_save: now.unix().seconds(),
            last_save_at: now.mono,
            last_try_at: None,
            last_bgsave_ok: true,
            last_bgsave_seconds: -1,
            saves: 0,
            consecutive_failures: 0,
            last_copied: 0,
            saves_begun: 0,
            temp_file: None,
        }
    }

    /// Whether the status of background saves is `err`. Unlike a failure, repeated postponements refuse no writes.
    pub fn reports_failed_save(&self) -> bool {
        const POSTPONEMENTS_REPORTED: u64 = 3;
        !self.last_bgsave_ok || self.consecutive_postponements >= POSTPONEMENTS_REPORTED
    }

    /// Whether writes to the RDB file or the AOF are failing.
    #[inline]
    pub fn is_failing(&self) -> bool {
        !self.last_bgsave_ok || self.aof.trust != Trust::Good
    }

    /// Is a snapshot for this purpose running?
    pub fn is_running(&self, purpose: Purpose) -> bool {
        self.running.as_ref().is_some_and(|running| running.purpose == purpose)
    }

    /// Is a background save running, or waiting for the previous snapshot's scan to finish?
    pub fn is_saving(&self) -> bool {
        self.rdb_waits || self.is_running(Purpose::Rdb)
    }

    /// Whether a running snapshot makes save commands fail. During an automatic AOF rewrite, which clients cannot
    /// foresee, a save waits instead.
    pub fn refuses_saves(&self) -> bool {
        let is_automatic = self.aof.rewrite.as_ref().is_some_and(|rewrite| rewrite.is_automatic);
        self.running.is_some() && !(self.is_running(Purpose::AofRewrite) && is_automatic)
    }

    /// Finds a save point that is due, given the keyspace's change counter `dirty`. Returns its thresholds as (changes,
    /// seconds).
    pub fn due_save_point(&self, points: &SavePoints, dirty: u64, now: MonoTime) -> Option<(i64, i64)> {
        let changes = i64::try_from(dirty - self.dirty_saved).unwrap_or(i64::MAX);
        let seconds_since = |at: MonoTime| (now.0 / 1_000_000) as i64 - (at.0 / 1_000_000) as i64;
        let may_try = self.last_bgsave_ok || self.last_try_at.is_none_or(|at| seconds_since(at) > RETRY_SECONDS);
        let elapsed = seconds_since(self.last_save_at);
        let point = points.0.iter().find(|point| changes >= point.changes && elapsed > point.seconds);
        if may_try { point.map(|point| (point.changes, point.seconds)) } else { None }
    }
}
