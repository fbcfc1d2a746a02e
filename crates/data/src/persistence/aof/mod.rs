//! The runtime state of the append-only file, in Redis 7's multi-part format. Deliberately absent: commands, clients,
//! clocks, and scheduling (`service` decides that).
//!
//! Commands are grouped into epochs, one for each event loop iteration that wrote any. An epoch is released once its
//! replies may be sent: with appendfsync `always`, once it is durable. After a failed fsync or manifest update the file
//! is distrusted: no more commands are written to it, and only a rewrite, which creates a new base, recovers from that.
//! `service::aof` makes and lists the transitions of `AofState` and `Trust`.

mod background;
mod check;
mod checksum;
mod lineage;
mod loader;
mod manifest;
mod position;
mod reader;
mod rewrite;
mod successor;
mod writer;

pub use background::{Background, Commit, NewManifest, Order, Pin, PinFailure, sync_names};
pub use check::{Check, Console, Mode};
pub use checksum::SharedChecksum;
pub use lineage::{Comparison, Files, Lineage, RecordLock, Relation};
pub use loader::{AofSource, FileToLoad, TornEnd};
pub use manifest::{Manifest, Names, path_of};
pub use position::{LAST_KNOWN_FIELD, Position};
pub use reader::{CommandBatch, CommandReader, Source, Stop};
pub use rewrite::CommandSink;
pub use successor::Successor;
pub use writer::Writer;

use crate::base::{CommitEpoch, MonoTime, PropagationOffset};

/// Whether the AOF is enabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AofState {
    /// The AOF is disabled.
    Off,
    /// The AOF is enabled and valid.
    On,
    /// The AOF is enabled, but not valid until the running or scheduled rewrite completes.
    WaitRewrite,
}

/// Whether the AOF can be written, and the reason if it cannot.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Trust {
    /// The file is writable.
    Good,
    /// The last write failed, for this reason; it is retried.
    WriteFailed(String),
    /// An fsync or a manifest update failed, for this reason; a rewrite must create a new base.
    Lost(String),
}

/// A rewrite that is running or is being committed.
#[derive(Clone, Debug)]
pub struct Rewrite {
    /// Is the new base an RDB file, or made of commands?
    pub base_is_rdb: bool,
    /// Do concurrent writes go to a file that takes effect only if the rewrite succeeds?
    pub incremental_is_temp: bool,
    /// The last commit epoch whose writes the base file contains.
    pub epoch: CommitEpoch,
    /// The propagation offset up to which the base file contains all writes.
    pub offset: PropagationOffset,
    /// When the rewrite began.
    pub started: MonoTime,
    /// The path of the base until it is committed.
    pub temp_base: std::path::PathBuf,
    /// The checksum of the new base.
    pub checksum: SharedChecksum,
    /// Was the rewrite triggered automatically, by AOF growth?
    pub is_automatic: bool,
}

/// A rewrite whose files are complete and whose manifest is being installed.
#[derive(Clone, Debug)]
pub struct Committing {
    /// The rewrite that produced the files.
    pub rewrite: Rewrite,
    /// The new manifest.
    pub manifest: Manifest,
    /// Bytes of the new base.
    pub base_bytes: u64,
    /// Whether the rewrite's files are to be discarded.
    pub is_unwanted: bool,
}

/// The backoff for automatic rewrites after failures.
#[derive(Clone, Copy, Debug, Default)]
pub struct Limit {
    /// Failures since the last success.
    pub consecutive_failures: u64,
    /// The delay between attempts, in minutes. It grows with repeated failures.
    minutes: u64,
    /// When the next attempt may begin.
    next: Option<MonoTime>,
}

impl Limit {
    /// The number of consecutive failures after which automatic rewrites are delayed.
    const THRESHOLD: u64 = 3;
    const MINUTES_MAX: u64 = 60;

    /// Returns whether an automatic rewrite must wait. If this call starts a new delay, also returns its length in
    /// minutes.
    pub fn holds_back(&mut self, now: MonoTime) -> (bool, Option<u64>) {
        if self.consecutive_failures < Limit::THRESHOLD {
            self.minutes = 0;
            self.next = None;
            return (false, None);
        }
        match self.next {
            Some(next) if now < next => (true, None),
            Some(_) => {
                // The delay has ended, so one attempt is allowed. If it fails, the next call starts another delay.
                self.next = None;
                (false, None)
            }
            None => {
                self.minutes = (self.minutes * 2).clamp(1, Limit::MINUTES_MAX);
                self.next = Some(now.plus_us(self.minutes * 60_000_000));
                (true, Some(self.minutes))
            }
        }
    }
}

/// The append-only file.
pub struct Aof {
    /// Is the AOF enabled?
    pub state: AofState,
    /// The names of the AOF's files.
    pub names: Names,
    /// The list of the AOF's files.
    pub manifest: Manifest,
    /// How the dataset relates to those files while they are not being written.
    pub lineage: Lineage,
    /// Held while that relation is recorded.
    pub record_lock: RecordLock,
    /// The file that is being written.
    pub writer: Option<Writer>,
    /// Executes slow disk operations.
    pub background: Option<Background>,
    /// Whether the AOF can be written, and the reason if it cannot.
    pub trust: Trust,
    /// The last epoch whose replies may be sent.
    pub released: CommitEpoch,
    /// Do replies wait for the fsync of their writes?
    pub holds_replies: bool,
    /// The propagation offset up to which everything is written.
    pub written_offset: PropagationOffset,
    /// The propagation offset up to which everything is durable.
    pub synced_offset: PropagationOffset,
    /// When the running fsync began, if any.
    pub syncing_since: Option<MonoTime>,
    /// The group commit target, as a number of clients and a deadline. With `appendfsync always`, the next fsync is
    /// delayed until that many clients wait for it, or until the deadline, because clients that have just received a
    /// reply are likely to write again.
    pub gathering: (usize, MonoTime),
    /// Until this time, fsyncs are considered slow, and the event loop does not wait for the fsync of its own writes.
    pub slow_until: MonoTime,
    /// How far into the future the next slow fsync sets `slow_until`, in microseconds.
    pub sync_wait_pause_us: u64,
    /// Was anything written since the last fsync request?
    pub unsynced: bool,
    /// When the last fsync was requested.
    pub last_sync: MonoTime,
    /// The time of the last retry of a failed write, or of a rewrite after `Trust::Lost`.
    pub last_retry: MonoTime,
    /// When the applied replication offset was last recorded in the file.
    pub last_note: MonoTime,
    /// Does the loaded file end with a known replication position?
    pub tells_position: bool,
    /// The checksum of the files that were loaded.
    pub loaded_checksum: SharedChecksum,
    /// Is a rewrite scheduled to start as soon as possible?
    pub rewrite_scheduled: bool,
    /// Set while the AOF is being turned off. Its writes are durable once the background job has executed this many
    /// orders.
    pub turning_off: Option<u64>,
    /// The running rewrite.
    pub rewrite: Option<Rewrite>,
    /// The rewrite that is being committed.
    pub committing: Option<Committing>,
    /// The backoff for automatic rewrites after failures.
    pub limit: Limit,
    /// Rewrites that succeeded.
    pub rewrites: u64,
    /// Did the last rewrite succeed?
    pub last_rewrite_ok: bool,
    /// Seconds that the last rewrite took; -1 if there was none.
    pub last_rewrite_seconds: i64,
    /// The peak working memory of the last rewrite, in bytes.
    pub last_copied: usize,
    /// The total size of the base and incremental files, excluding the open one.
    pub other_bytes: u64,
    /// The total size of all files after the last rewrite, or at startup if there has been none.
    pub rewrite_base_bytes: u64,
    /// The number of writes that proceeded without waiting any longer for a running fsync.
    pub delayed_fsync: u64,
}

impl Default for Aof {
    fn default() -> Aof {
        Aof {
            state: AofState::Off,
            names: Names::default(),
            manifest: Manifest::default(),
            lineage: Lineage::default(),
            record_lock: RecordLock::default(),
            writer: None,
            background: None,
            trust: Trust::Good,
            released: CommitEpoch::NONE,
            holds_replies: false,
            written_offset: PropagationOffset::ZERO,
            synced_offset: PropagationOffset::ZERO,
            syncing_since: None,
            gathering: (0, MonoTime(0)),
            slow_until: MonoTime(0),
            sync_wait_pause_us: 0,
            unsynced: false,
            last_sync: MonoTime(0),
            last_retry: MonoTime(0),
            last_note: MonoTime(0),
            tells_position: false,
            loaded_checksum: SharedChecksum::default(),
            rewrite_scheduled: false,
            turning_off: None,
            rewrite: None,
            committing: None,
            limit: Limit::default(),
            rewrites: 0,
            last_rewrite_ok: true,
            last_rewrite_seconds: -1,
            last_copied: 0,
            other_bytes: 0,
            rewrite_base_bytes: 0,
            delayed_fsync: 0,
        }
    }
}

impl Aof {
    /// The total size of the current files.
    pub fn current_bytes(&self) -> u64 {
        self.other_bytes + self.writer.as_ref().map_or(0, Writer::len)
    }

    /// Why writes are refused, if they are.
    pub fn refusal(&self) -> Option<&str> {
        match &self.trust {
            Trust::WriteFailed(why) | Trust::Lost(why) if self.state != AofState::Off => Some(why),
            _ => None,
        }
    }

    /// Are commands appended, to a file that is or will be part of the AOF?
    pub fn takes_commands(&self) -> bool {
        let is_file_abandoned = matches!(self.trust, Trust::Lost(_)) && !self.is_repairing();
        self.writer.is_some() && !is_file_abandoned
    }

    /// Whether a rewrite that will repair the AOF after a disk failure is running or being committed. Its files do not
    /// depend on the damaged ones.
    fn is_repairing(&self) -> bool {
        let committing = self.committing.as_ref().map(|committing| &committing.rewrite);
        self.rewrite.as_ref().or(committing).is_some_and(|rewrite| rewrite.incremental_is_temp)
    }

    /// Is a rewrite running or being committed?
    pub fn is_rewriting(&self) -> bool {
        self.rewrite.is_some() || self.committing.is_some()
    }

    /// The deadline until which a due fsync is delayed to cover more clients (group commit). `waiting` is the number of
    /// clients that wait for it now. None if no fsync is being delayed. The deadline may already have passed.
    pub fn gathers_until(&self, waiting: usize) -> Option<MonoTime> {
        let (expected_clients, deadline) = self.gathering;
        let is_fsync_due = self.unsynced && self.syncing_since.is_none();
        if is_fsync_due && waiting < expected_clients { Some(deadline) } else { None }
    }

    /// Whether the replies of `epoch` may be sent. `ended` is the last epoch that has ended. A later epoch has written
    /// nothing, so it waits only for the earlier epochs.
    pub fn is_released(&self, epoch: CommitEpoch, ended: CommitEpoch) -> bool {
        !self.holds_replies || self.released >= epoch.min(ended)
    }

    /// Serializes a manifest and resolves its paths.
    pub fn new_manifest(
        &self,
        manifest: &Manifest,
        absolute: impl Fn(&std::path::Path) -> std::path::PathBuf,
    ) -> NewManifest {
        let path = |name: &[u8]| absolute(&self.names.path(name));
        NewManifest {
            temp: path(&self.names.temp_manifest()),
            path: path(&self.names.manifest()),
            text: manifest.emit(),
        }
    }

    /// Submits an order to the background job. The order is dropped if there is no job.
    pub fn send(&mut self, order: Order) {
        if let Some(background) = &mut self.background {
            background.send(order);
        }
    }

    /// The number of orders submitted to the background job.
    pub fn orders(&self) -> u64 {
        self.background.as_ref().map_or(0, Background::sent)
    }
}
