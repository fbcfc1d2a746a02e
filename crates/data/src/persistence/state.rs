//! What is known of saving: what goes on, how the last one ended, and when the next is due.

use std::path::PathBuf;

use crate::base::time::{MonoTime, Now};
use crate::config::SavePoints;
use crate::keyspace::load::OnExisting;
use crate::keyspace::{AccessPolicy, Aside, DbIndex};

use super::aof::reader::CommandBatch;
use super::aof::{Aof, Trust};
use super::backup::Backup;
use super::claims::Claims;
use super::last_run::{LastRun, RunFiles, RunState};
use super::load::Loading;
use super::pace::Pace;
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
    /// Full syncs.
    Replicas,
    /// The copy that a replica keeps before a resync.
    SafetyCopy,
}

/// A snapshot that is being taken or written.
pub struct Running {
    /// Where its pieces go.
    pub snapshot: Snapshot,
    /// What it is for.
    pub purpose: Purpose,
    /// When it began.
    pub started: MonoTime,
    /// Keys it will hold.
    pub keys: usize,
    /// Changes of the keyspace when it began.
    pub dirty: u64,
    /// Is the cut complete, so that only the writing is left?
    pub all_taken: bool,
    /// The peak of the snapshot's working memory.
    pub copied_peak: usize,
    /// Has no effect: `service::memory` watches the progress of the writer.
    pub last_sign: (usize, u64),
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

/// Data that are loaded while the old ones are still there, and take their place when all has come.
pub struct LoadedAside {
    /// The keys.
    pub dbs: Aside,
    /// The code of the libraries of functions.
    pub libraries: Vec<Vec<u8>>,
    /// The definitions of the search indexes.
    pub catalog: std::sync::Arc<crate::search::catalog::Catalog>,
    /// Are clients served from the old data meanwhile?
    pub serves: bool,
}

/// A loading that goes on.
pub struct LoadingState {
    /// Where keys come from.
    pub loading: Loading,
    /// What they come from.
    pub from: LoadedFrom,
    /// When it began.
    pub started: Now,
    /// When the file in hand was begun.
    pub file_started: MonoTime,
    /// The database that its commands selected.
    pub db: DbIndex,
    /// Bytes of all files.
    pub total_bytes: u64,
    /// What becomes of keys that exist.
    pub on_existing: OnExisting,
    /// Commands that came and are not repeated yet.
    pub commands: Option<CommandBatch>,
    /// Did the last slice end for want of time, so that more may be there?
    pub has_more: bool,
    /// The policy that decided what the keys' access bits mean.
    pub access: AccessPolicy,
    /// Where keys go that are not to be seen yet.
    pub aside: Option<LoadedAside>,
}

impl LoadingState {
    /// Are clients served from old data meanwhile?
    pub fn serves(&self) -> bool {
        self.aside.as_ref().is_some_and(|aside| aside.serves)
    }
}

/// The state of saving and loading.
pub struct Persistence {
    /// Have the files been loaded that this process started with?
    pub has_started: bool,
    /// How the previous process of this cluster node ended, until this one serves or syncs.
    pub last_run: LastRun,
    /// What the record of this run was last written for: files, replid, the time of the last save and that of the last sync.
    pub recorded_run: Option<(RunFiles, RunState, String, MonoTime, Option<MonoTime>)>,
    /// How much of the time the cut which goes on gets.
    pub pace: Pace,
    /// The loading that goes on.
    pub loading: Option<LoadingState>,
    /// Keys that the last loading made, and left out because their time had come.
    pub last_load: (u64, u64),
    /// The append-only file.
    pub aof: Aof,
    /// The last backup.
    pub backup: Backup,
    /// The files that no other server may write.
    pub claims: Claims,
    /// The snapshot that goes on.
    pub running: Option<Running>,
    /// Is a BGSAVE to begin when what goes on has ended? (BGSAVE SCHEDULE)
    pub rdb_scheduled: bool,
    /// Has a save begun that waits for an abandoned cut to be walked to its end?
    pub rdb_waits: bool,
    /// Has no effect: `working-memory` bounds a snapshot.
    pub copies_max: usize,
    /// Is a command at work whose changes are in the data, but not in the log yet?
    pub is_ahead: bool,
    /// When a save that was aborted for lack of memory may begin again.
    pub saves_resume_at: MonoTime,
    /// Changes of the keyspace that the last save holds.
    pub dirty_saved: u64,
    /// When the last successful save ended (or the server began), seconds since the epoch: what clients are told.
    pub last_save: i64,
    /// The same on the clock that save points go by.
    pub last_save_at: MonoTime,
    /// When one was last begun.
    pub last_try_at: Option<MonoTime>,
    /// Did the last background save succeed?
    pub last_bgsave_ok: bool,
    /// Seconds that the last background save took; -1 if there was none.
    pub last_bgsave_seconds: i64,
    /// Successful saves.
    pub saves: u64,
    /// Failed ones since the last success.
    pub consecutive_failures: u64,
    /// Bytes that the last save copied at most at a time.
    pub last_copied: usize,
    /// Saves begun so far.
    pub saves_begun: u64,
    /// Where the last one begun writes until it is whole.
    pub temp_file: Option<PathBuf>,
}

impl Persistence {
    /// Nothing saved yet.
    pub fn new(now: Now) -> Persistence {
        Persistence {
            pace: Pace::new(),
            has_started: false,
            last_run: LastRun::default(),
            recorded_run: None,
            loading: None,
            last_load: (0, 0),
            aof: Aof::default(),
            backup: Backup::default(),
            claims: Claims::default(),
            running: None,
            rdb_scheduled: false,
            rdb_waits: false,
            copies_max: 0,
            is_ahead: false,
            saves_resume_at: MonoTime(0),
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

    /// Do writes fail, to the RDB file or the append-only file?
    #[inline]
    pub fn is_failing(&self) -> bool {
        !self.last_bgsave_ok || self.aof.trust != Trust::Good
    }

    /// Is a snapshot for this purpose going on?
    pub fn is_running(&self, purpose: Purpose) -> bool {
        self.running.as_ref().is_some_and(|running| running.purpose == purpose)
    }

    /// Is a save going on in the background, or about to as soon as the last cut is out of the way?
    pub fn is_saving(&self) -> bool {
        self.rdb_waits || self.is_running(Purpose::Rdb)
    }

    /// Does a running snapshot prevent a save? A save waits for an automatic AOF rewrite, which nobody can foresee.
    pub fn refuses_saves(&self) -> bool {
        let is_automatic = self.aof.rewrite.as_ref().is_some_and(|rewrite| rewrite.is_automatic);
        self.running.is_some() && !(self.is_running(Purpose::AofRewrite) && is_automatic)
    }

    /// The save point that is reached after `dirty` changes in all: its changes and seconds.
    pub fn due_save_point(&self, points: &SavePoints, dirty: u64, now: MonoTime) -> Option<(i64, i64)> {
        let changes = i64::try_from(dirty - self.dirty_saved).unwrap_or(i64::MAX);
        let seconds_since = |at: MonoTime| (now.0 / 1_000_000) as i64 - (at.0 / 1_000_000) as i64;
        let may_try = self.last_bgsave_ok || self.last_try_at.is_none_or(|at| seconds_since(at) > RETRY_SECONDS);
        let elapsed = seconds_since(self.last_save_at);
        let point = points.0.iter().find(|point| changes >= point.changes && elapsed > point.seconds);
        point.filter(|_| may_try).map(|point| (point.changes, point.seconds))
    }
}
