//! The state of atomic slot migrations, for `service::slot_migration`, CLUSTER GETSLOTMIGRATIONS and CLUSTER MIGRATION
//! STATUS.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::base::{CommitEpoch, MonoTime, PropagationOffset, Slot};
use crate::cluster::{NodeId, NodeKey, SlotSet};
use crate::keyspace::DbIndex;
use crate::persistence::SlotStream;
use crate::replication::Stream;
use crate::replication::master_link::write_request;

use super::client::ClientId;

/// The state of a migration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveState {
    // The states of the source start here.
    Connecting,
    AwaitingAnswer,
    WaitingToSnapshot,
    Snapshotting,
    WaitingToPause,
    Paused,
    // The states of the target start here.
    AwaitingAck,
    ReceivingSnapshot,
    AwaitingPause,
    AskingForSlots,
    /// The state on a replica of the target.
    OnMaster,
    /// The target may take the slots at any time.
    Granted,
    Success,
    Failed,
    Cancelled,
}

impl MoveState {
    /// The name that CLUSTER GETSLOTMIGRATIONS reports.
    pub fn name(self) -> &'static str {
        match self {
            MoveState::Connecting => "connecting",
            MoveState::AwaitingAnswer => "reading-establish-response",
            MoveState::WaitingToSnapshot => "waiting-to-snapshot",
            MoveState::Snapshotting => "snapshotting",
            MoveState::WaitingToPause => "waiting-to-pause",
            MoveState::Paused => "failover-paused",
            MoveState::AwaitingAck => "waiting-for-ack",
            MoveState::ReceivingSnapshot => "receiving-snapshot",
            MoveState::AwaitingPause => "waiting-for-paused",
            MoveState::AskingForSlots => "failover-requested",
            MoveState::OnMaster => "occurring-on-primary",
            MoveState::Granted => "failover-granted",
            MoveState::Success => "success",
            MoveState::Failed => "failed",
            MoveState::Cancelled => "cancelled",
        }
    }

    /// The name that CLUSTER MIGRATION STATUS reports.
    pub fn task_name(self) -> &'static str {
        match self {
            MoveState::Connecting | MoveState::AwaitingAnswer | MoveState::AwaitingAck => "connecting",
            MoveState::WaitingToSnapshot => "wait-bgsave-start",
            MoveState::Snapshotting => "send-bulk-and-stream",
            MoveState::WaitingToPause => "send-stream",
            MoveState::Paused | MoveState::Granted => "handoff",
            MoveState::ReceivingSnapshot | MoveState::OnMaster => "accumulate-buffer",
            MoveState::AwaitingPause => "wait-stream-eof",
            MoveState::AskingForSlots => "takeover",
            MoveState::Success => "completed",
            MoveState::Failed => "failed",
            MoveState::Cancelled => "canceled",
        }
    }

    /// Has the migration ended?
    pub fn is_over(self) -> bool {
        matches!(self, MoveState::Success | MoveState::Failed | MoveState::Cancelled)
    }
}

/// The reported status of a migration. Times are in Unix milliseconds, or -1 if unset.
#[derive(Clone, Debug)]
pub struct SlotMigration {
    /// The migration's name: 40 hexadecimal digits.
    pub name: String,
    /// The task name, if CLUSTER MIGRATION IMPORT started the migration.
    pub task: String,
    pub is_import: bool,
    pub slots: SlotSet,
    pub source: NodeId,
    pub target: NodeId,
    pub created: i64,
    pub updated: i64,
    pub acknowledged: i64,
    pub ended: i64,
    pub state: MoveState,
    pub message: String,
    /// Microseconds for which writes were paused.
    pub pause_us: u64,
    /// How often the task was restarted, if this server received the CLUSTER MIGRATION IMPORT.
    pub retries: Option<u32>,
    /// The time in `ended`, but by the monotonic clock.
    pub(crate) ended_at: MonoTime,
}

impl SlotMigration {
    /// Is this a task that waits to be retried?
    pub(crate) fn is_failed_task(&self) -> bool {
        self.state == MoveState::Failed && self.retries.is_some()
    }

    /// Does the migration or its task have this name?
    pub fn is_named(&self, name: &str) -> bool {
        self.name == name || !self.task.is_empty() && self.task == name
    }
}

/// The latest measurement of a migration (`service::slot_migration::progress`).
#[derive(Clone, Copy, Debug, Default)]
pub struct MigrationProgress {
    /// Whether the snapshot has been transferred, so that only later writes remain.
    pub has_snapshot: bool,
    pub processed_keys: usize,
    /// The keys of the snapshot; 0 while that is unknown.
    pub total_keys: usize,
    /// After the snapshot, the bytes that wait to be sent or applied.
    pub lag_bytes: usize,
    pub(crate) lag_bytes_peak: usize,
    pub(crate) counted_at: MonoTime,
}

impl MigrationProgress {
    /// The measurement as it applies to a migration in this state.
    pub fn in_state(self, state: MoveState) -> MigrationProgress {
        if state != MoveState::Success {
            return self;
        }
        let keys = self.processed_keys.max(self.total_keys);
        MigrationProgress { has_snapshot: true, processed_keys: keys, total_keys: keys, lag_bytes: 0, ..self }
    }

    pub fn snapshot_percent(&self) -> f64 {
        match self.total_keys {
            _ if self.has_snapshot => 100.0,
            0 => 0.0,
            total_keys => 100.0 * self.processed_keys as f64 / total_keys as f64,
        }
    }

    /// The share of the highest lag that has been caught up. Only a migration that has succeeded reaches 100.
    pub fn incremental_percent(&self, state: MoveState) -> f64 {
        if state == MoveState::Success {
            return 100.0;
        }
        if !self.has_snapshot {
            return 0.0;
        }
        (100.0 - 100.0 * self.lag_bytes as f64 / self.lag_bytes_peak.max(1) as f64).min(99.99)
    }
}

/// Buffered commands, with the SELECTs between them.
#[derive(Debug, Default)]
pub(crate) struct Commands {
    bytes: Vec<u8>,
    selected: Option<DbIndex>,
}

impl Commands {
    /// Adds a command, as RESP.
    pub(crate) fn push(&mut self, db: DbIndex, command: &[u8]) {
        if self.selected != Some(db) {
            self.selected = Some(db);
            write_request(&mut self.bytes, &[b"SELECT", db.0.to_string().as_bytes()]);
        }
        self.bytes.extend_from_slice(command);
    }

    /// Takes the buffer. The next command is preceded by a SELECT.
    pub(crate) fn take(&mut self) -> Vec<u8> {
        self.bytes.shrink_to_fit();
        std::mem::take(self).bytes
    }

    /// Number of bytes.
    pub(crate) fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Is the buffer empty?
    pub(crate) fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }
}

/// The connections over which a Redis 8 node pulls slots from this node.
pub(crate) struct Puller {
    /// The connection that carries writes made to the slots after their keys were sent.
    pub(crate) stream: ClientId,
    /// The connection that carries the keys. None after the last key is sent.
    pub(crate) keys: Option<ClientId>,
}

/// A migration to another master.
pub struct Export {
    pub about: SlotMigration,
    /// The target's connections if it pulls the slots. None if this server has opened a link and pushes them.
    pub(crate) puller: Option<Puller>,
    /// The pseudo-client that represents the outgoing link in CLIENT LIST.
    pub client: Option<ClientId>,
    /// Outstanding status replies: to AUTH, if there is a password, and to the request that starts the migration.
    pub(crate) replies_due: usize,
    /// The bytes of a partially received reply.
    pub(crate) line: Vec<u8>,
    /// Requests received from the target.
    pub(crate) requests: Stream,
    /// Slots that remain to be scanned, in reverse order.
    pub(crate) to_walk: Vec<Slot>,
    pub(crate) walking: Option<Slot>,
    /// Slots that have been scanned. Writes to them are forwarded.
    pub(crate) walked: SlotSet,
    /// Writes to the slot being scanned, since its scan began.
    pub(crate) held: Commands,
    /// Encodes keys as commands, until all are encoded.
    pub(crate) encoder: Option<SlotStream>,
    /// Writes to scanned slots since commands were last passed to the encoder.
    pub(crate) tail: Commands,
    /// Output queued for the link.
    pub(crate) outbox: VecDeque<Vec<u8>>,
    pub(crate) outbox_bytes: usize,
    /// Does the outbox end within a command?
    pub(crate) is_within_command: bool,
    /// Bytes that were passed to the link but are not sent yet.
    pub(crate) unsent: usize,
    /// When the target was last heard from.
    pub(crate) heard_at: MonoTime,
    pub(crate) told_at: MonoTime,
    /// When the target requested the write pause.
    pub(crate) asked_at: Option<MonoTime>,
    /// Since when writes to the slots are paused.
    pub(crate) paused_at: Option<MonoTime>,
    /// Since when the target may take the slots: the timeout of the write pause restarts then.
    pub(crate) granted_at: Option<MonoTime>,
    /// When other nodes were asked whether the target has taken the slots.
    pub(crate) others_asked_at: Option<MonoTime>,
    /// Whether the transfer of ownership is decided through the in-sync records of the two shards, instead of by a
    /// grant from the source.
    pub is_offered: bool,
}

impl Export {
    /// Bytes that wait to be sent.
    pub fn waiting_bytes(&self) -> usize {
        self.outbox_bytes + self.unsent + self.tail.len() + self.held.len()
    }
}

/// A migration from another master.
pub struct Import {
    pub about: SlotMigration,
    /// The connection from the source; none on a replica of the target.
    pub(crate) client: Option<ClientId>,
    pub(crate) heard_at: MonoTime,
    pub(crate) told_at: MonoTime,
    /// When the snapshot was loaded, and the propagation offset that a replica must reach to have it too.
    pub(crate) loaded: Option<(MonoTime, PropagationOffset)>,
    /// When all keys had arrived, with the commit epoch and the propagation offset at which they are durable.
    pub(crate) complete: Option<(MonoTime, CommitEpoch, PropagationOffset)>,
    /// When the source was asked for the slots. For a Redis 8 source, the earliest time at which it can have paused.
    pub(crate) asked_at: Option<MonoTime>,
    /// The links to the source if it is a Redis 8 node. `client` represents them.
    pub(crate) fetch: Option<Fetch>,
}

/// The links to a node of Redis 8 from which slots are pulled.
pub(crate) struct Fetch {
    pub(crate) from: NodeKey,
    /// Carries the writes to the slots, which are executed after the last key.
    pub(crate) writes: FetchLink,
    /// Carries the keys.
    pub(crate) keys: Option<FetchLink>,
    pub(crate) has_all_keys: bool,
    /// The bytes received on the `writes` link after its last reply.
    pub(crate) received: u64,
    /// When these bytes were last acknowledged to the source.
    pub(crate) told_at: Option<MonoTime>,
}

/// A request that checks whether a Redis 8 source has paused writes yet.
pub(crate) struct PauseProbe {
    /// The number of the link. None once the probe has finished.
    pub(crate) link: Option<u64>,
    pub(crate) started_at: MonoTime,
    pub(crate) input: Vec<u8>,
}

/// One of the links of a `Fetch`.
pub(crate) struct FetchLink {
    pub(crate) number: u64,
    /// Unsent requests. Each waits for the previous reply, because the source sends some replies out of order.
    pub(crate) requests: VecDeque<Vec<u8>>,
    pub(crate) replies_due: usize,
    pub(crate) line: Vec<u8>,
    /// The writes that the source sends after its replies.
    pub(crate) stream: Stream,
    /// Has the source closed the link? Commands already received are still executed.
    pub(crate) is_closed: bool,
}

impl FetchLink {
    /// A link that is not open yet.
    pub(crate) fn new(number: u64) -> FetchLink {
        FetchLink {
            number,
            requests: VecDeque::new(),
            replies_due: 0,
            line: Vec::new(),
            stream: Stream::default(),
            is_closed: false,
        }
    }
}

/// A request to another master to start a migration to this node (CLUSTER MIGRATION IMPORT).
pub struct Pull {
    pub about: SlotMigration,
    pub(crate) replies_due: usize,
    pub(crate) line: Vec<u8>,
    pub(crate) begun_at: MonoTime,
}

/// Statistics on the deletion of keys in slots that other nodes own.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Trim {
    /// The number of keys when the deletion began. `trimmed` is the number deleted since.
    pub(crate) keys: u64,
    pub(crate) trimmed: u64,
    pub(crate) started: u64,
    pub(crate) completed: u64,
    /// Deletions cancelled because this server became a replica.
    pub(crate) cancelled: u64,
}

/// All migrations. The numbers of migrations and links are never reused.
#[derive(Default)]
pub struct SlotMigrations {
    /// Bytes that all exports have passed to their connections.
    pub(crate) sent_bytes: u64,
    /// The most bytes that one import has buffered: see `input_bytes`.
    pub(crate) input_bytes_peak: usize,
    /// The user and password of the exports that are still connecting and do not use `masterauth`, by export number.
    pub(crate) logins: BTreeMap<u64, [Vec<u8>; 2]>,
    /// The numbers of the exports whose handshake includes FUNCTION RESTORE.
    pub(crate) exports_with_functions: BTreeSet<u64>,
    /// The latest probe of each import from Redis 8, by import number.
    pub(crate) pause_probes: BTreeMap<u64, PauseProbe>,
    pub exports: BTreeMap<u64, Export>,
    pub imports: BTreeMap<u64, Import>,
    pub pulls: BTreeMap<u64, Pull>,
    /// A client, and the name for the next migration that it starts.
    pub next_name: Option<(ClientId, NodeId)>,
    /// Connections from Redis 8 nodes, with their node IDs.
    pub(crate) pullers: BTreeMap<ClientId, NodeId>,
    /// Finished migrations, newest first.
    pub(crate) ended: VecDeque<SlotMigration>,
    /// By the names of running and finished migrations.
    pub progress: BTreeMap<String, MigrationProgress>,
    /// The number of finished exports, by the name of their final state.
    pub ended_exports: BTreeMap<&'static str, u64>,
    /// The database that is selected in the stream of propagated writes. Maintained only while there are exports.
    pub(crate) selected: DbIndex,
    /// Slots of other nodes whose keys are still to be deleted here.
    pub leftovers: SlotSet,
    pub has_leftovers: bool,
    pub(crate) trim: Trim,
    /// Are clients waiting to write to a slot whose ownership is being transferred?
    pub(crate) holds_clients: bool,
    /// The number of keyspace flushes already handled.
    pub(crate) flushes_seen: u64,
    /// A test switch that DEBUG SLOTMIGRATION sets.
    pub prevent_pause: bool,
    pub prevent_failover: bool,
    pub(crate) last_number: u64,
}

impl SlotMigrations {
    /// Allocates a new number for a migration.
    pub(crate) fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Are writes to any slot paused?
    pub fn is_handing_over(&self) -> bool {
        self.exports.values().any(|export| export.paused_at.is_some())
    }

    /// Whether an import has progressed so far that this server may claim its slots, with a new config epoch, at any
    /// moment.
    pub fn is_taking_over(&self) -> bool {
        let claims = |state| matches!(state, MoveState::AskingForSlots | MoveState::Granted);
        self.imports.values().any(|import| import.client.is_some() && claims(import.about.state))
    }

    /// Is there no work for the end of a turn?
    #[inline]
    pub fn is_quiet(&self) -> bool {
        self.exports.is_empty() && self.imports.is_empty() && !self.has_leftovers
    }

    /// The lines of CLUSTER INFO about migrations.
    pub fn info_text(&self) -> String {
        let trim = if self.has_leftovers { self.trim } else { Trim { keys: 0, trimmed: 0, ..self.trim } };
        let failed = self.ended.iter().filter(|about| about.is_failed_task()).count();
        let lines = [
            ("active_tasks", (self.exports.len() + self.imports.len() + self.pulls.len() + failed) as u64),
            ("active_trim_running", u64::from(self.has_leftovers)),
            ("active_trim_current_job_keys", trim.keys),
            ("active_trim_current_job_trimmed", trim.trimmed),
            ("stats_active_trim_started", trim.started),
            ("stats_active_trim_completed", trim.completed),
            ("stats_active_trim_cancelled", trim.cancelled),
        ];
        lines.map(|(name, value)| format!("cluster_slot_migration_{name}:{value}\r\n")).concat()
    }

    /// Bytes that wait to be sent. They are not part of the dataset.
    pub(crate) fn waiting_bytes(&self) -> usize {
        self.exports.values().map(Export::waiting_bytes).sum()
    }

    /// The memory of `waiting_bytes`. Chunks are rounded up to their size class, by at most an eighth.
    pub(crate) fn memory_bytes(&self) -> usize {
        let of = |export: &Export| {
            (export.outbox_bytes + export.unsent) / 8 * 9 + export.tail.bytes.capacity() + export.held.bytes.capacity()
        };
        self.exports.values().map(of).sum()
    }

    /// Bytes of the writes that imports from Redis have buffered until their keys are loaded. Other sources buffer them.
    pub(crate) fn input_bytes(&self) -> usize {
        self.imports.values().filter_map(|import| Some(import.fetch.as_ref()?.writes.stream.len())).sum()
    }

    /// All migrations, the newest first.
    pub fn all(&self) -> impl Iterator<Item = &SlotMigration> {
        let exports = self.exports.iter().map(|(number, export)| (*number, &export.about));
        let imports = self.imports.iter().map(|(number, import)| (*number, &import.about));
        let mut running: Vec<(u64, &SlotMigration)> = exports.chain(imports).collect();
        running.sort_by_key(|(number, _)| u64::MAX - number);
        running.into_iter().map(|(_, about)| about).chain(&self.ended)
    }

    /// Records a finished migration. At most `most` entries are kept: the oldest are dropped, except tasks that will be
    /// retried.
    pub(crate) fn note_ended(&mut self, about: SlotMigration, most: usize) {
        *self.ended_exports.entry(about.state.name()).or_default() += u64::from(!about.is_import);
        self.ended.push_front(about);
        let older = self.ended.split_off(most.min(self.ended.len()));
        self.ended.extend(older.into_iter().filter(SlotMigration::is_failed_task));
    }
}
