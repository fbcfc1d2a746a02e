//! The state of atomic slot migrations, for `service::slot_migration`, CLUSTER GETSLOTMIGRATIONS and CLUSTER MIGRATION
//! STATUS.

use std::collections::{BTreeMap, VecDeque};

use crate::base::commit::{CommitEpoch, PropagationOffset};
use crate::base::slot::Slot;
use crate::base::time::MonoTime;
use crate::cluster::node::{NodeId, NodeKey};
use crate::cluster::slots::SlotSet;
use crate::keyspace::DbIndex;
use crate::persistence::slot_stream::SlotStream;
use crate::replication::master_link::write_request;
use crate::replication::stream::Stream;

use super::client::ClientId;

/// Where a move is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveState {
    // Of the source.
    Connecting,
    AwaitingAnswer,
    WaitingToSnapshot,
    Snapshotting,
    WaitingToPause,
    Paused,
    // Of the target.
    AwaitingAck,
    ReceivingSnapshot,
    AwaitingPause,
    AskingForSlots,
    /// Of a replica of the target.
    OnMaster,
    /// The target may take the slots at any time.
    Granted,
    Success,
    Failed,
    Cancelled,
}

impl MoveState {
    /// As CLUSTER GETSLOTMIGRATIONS names it.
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

    /// As CLUSTER MIGRATION STATUS names it.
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

    /// Has the move ended?
    pub fn is_over(self) -> bool {
        matches!(self, MoveState::Success | MoveState::Failed | MoveState::Cancelled)
    }
}

/// What others are told of a move. Times are Unix times in milliseconds, and -1 where there is none.
#[derive(Clone, Debug)]
pub struct SlotMigration {
    /// 40 hexadecimal digits.
    pub name: String,
    /// The name that CLUSTER MIGRATION IMPORT gave it, if that began it.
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
    /// Microseconds for which writes were held back.
    pub pause_us: u64,
    /// Where CLUSTER MIGRATION IMPORT was sent to this server: how often the task was begun anew.
    pub retries: Option<u32>,
    /// `ended` by the monotonic clock.
    pub ended_at: MonoTime,
}

impl SlotMigration {
    /// Is this a task that waits to be begun anew?
    pub fn is_failed_task(&self) -> bool {
        self.state == MoveState::Failed && self.retries.is_some()
    }

    /// Is it this one?
    pub fn is_named(&self, name: &str) -> bool {
        self.name == name || !self.task.is_empty() && self.task == name
    }
}

/// Commands on their way, with the SELECTs between them.
#[derive(Debug, Default)]
pub struct Commands {
    bytes: Vec<u8>,
    selected: Option<DbIndex>,
}

impl Commands {
    /// Adds a command, as RESP.
    pub fn push(&mut self, db: DbIndex, command: &[u8]) {
        if self.selected != Some(db) {
            self.selected = Some(db);
            write_request(&mut self.bytes, &[b"SELECT", db.0.to_string().as_bytes()]);
        }
        self.bytes.extend_from_slice(command);
    }

    /// Takes all. What comes next begins with a SELECT.
    pub fn take(&mut self) -> Vec<u8> {
        self.bytes.shrink_to_fit();
        std::mem::take(self).bytes
    }

    /// Number of bytes.
    pub fn len(&self) -> usize {
        self.bytes.len()
    }

    /// Are there none?
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty()
    }
}

/// The connections on which a node of Redis 8 pulls slots from here.
pub struct Puller {
    /// Carries what is written to the slots since the keys were sent.
    pub stream: ClientId,
    /// Carries the keys, until the last is sent.
    pub keys: Option<ClientId>,
}

/// A move to another master.
pub struct Export {
    pub about: SlotMigration,
    /// None: this server has made a link, and pushes.
    pub puller: Option<Puller>,
    /// Stands for that link in CLIENT LIST.
    pub client: Option<ClientId>,
    /// Status replies that are still to come: of AUTH, where there is a password, and of the request to begin.
    pub replies_due: usize,
    /// The beginning of a reply.
    pub line: Vec<u8>,
    /// Requests of the target.
    pub requests: Stream,
    /// Slots whose keys are still to be walked, the last first.
    pub to_walk: Vec<Slot>,
    pub walking: Option<Slot>,
    /// Slots whose keys are on their way: what is written to them follows.
    pub walked: SlotSet,
    /// What was written to the slot that is walked, since the walk began.
    pub held: Commands,
    /// Makes commands of keys, until all are made.
    pub encoder: Option<SlotStream>,
    /// What was written to slots whose keys are on their way, since the encoder last got commands.
    pub tail: Commands,
    /// What the link is to get.
    pub outbox: VecDeque<Vec<u8>>,
    pub outbox_bytes: usize,
    /// Does the outbox end within a command?
    pub is_within_command: bool,
    /// Bytes that the link was given and has not sent.
    pub unsent: usize,
    /// When the target last said something.
    pub heard_at: MonoTime,
    pub told_at: MonoTime,
    /// When the target asked that writes are held back.
    pub asked_at: Option<MonoTime>,
    /// Since when writes to the slots are held back.
    pub paused_at: Option<MonoTime>,
    /// Since when the target may take the slots: the time for which writes wait begins anew.
    pub granted_at: Option<MonoTime>,
    /// When others were asked whether it has taken them.
    pub others_asked_at: Option<MonoTime>,
    /// Do the records of the two shards' in-sync sets decide whether the target takes them, instead of a grant?
    pub is_offered: bool,
}

impl Export {
    /// Bytes that wait to be sent.
    pub fn waiting_bytes(&self) -> usize {
        self.outbox_bytes + self.unsent + self.tail.len() + self.held.len()
    }
}

/// A move from another master.
pub struct Import {
    pub about: SlotMigration,
    /// The connection from the source; none on a replica of the target.
    pub client: Option<ClientId>,
    pub heard_at: MonoTime,
    pub told_at: MonoTime,
    /// Since when the snapshot is here, and the offset of propagation by which a replica has it too.
    pub loaded: Option<(MonoTime, PropagationOffset)>,
    /// Since when all keys are here, with the commit epoch and the offset of propagation by which they are safe.
    pub complete: Option<(MonoTime, CommitEpoch, PropagationOffset)>,
    /// When the source was asked for the slots.
    pub asked_at: Option<MonoTime>,
    /// Where the source is a node of Redis 8: the links to it, for which `client` stands.
    pub fetch: Option<Fetch>,
}

/// The links to a node of Redis 8 from which slots are pulled.
pub struct Fetch {
    pub from: NodeKey,
    /// Carries what is written to the slots. It is executed behind the last key.
    pub writes: FetchLink,
    /// Carries the keys.
    pub keys: Option<FetchLink>,
    pub has_all_keys: bool,
    /// Bytes of `writes` behind the last reply.
    pub received: u64,
    /// When the source was last told how much of them is here.
    pub told_at: Option<MonoTime>,
}

/// One of these links.
pub struct FetchLink {
    pub number: u64,
    /// Requests that are still to be sent, each behind the reply to the one before: the source writes some replies past others.
    pub requests: VecDeque<Vec<u8>>,
    pub replies_due: usize,
    pub line: Vec<u8>,
    /// The writes that the source sends behind its replies.
    pub stream: Stream,
    /// Has the source closed it? What came before is still executed.
    pub is_closed: bool,
}

impl FetchLink {
    /// A link that is not open yet.
    pub fn new(number: u64) -> FetchLink {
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

/// A request to another master to begin a move to this one (CLUSTER MIGRATION IMPORT).
pub struct Pull {
    pub about: SlotMigration,
    pub replies_due: usize,
    pub line: Vec<u8>,
    pub begun_at: MonoTime,
}

/// How the keys of slots are deleted that others have.
#[derive(Clone, Copy, Debug, Default)]
pub struct Trim {
    /// Keys that there were when the deletion began, and those that are gone since.
    pub keys: u64,
    pub trimmed: u64,
    pub started: u64,
    pub completed: u64,
    /// Ended since this server has become a replica.
    pub cancelled: u64,
}

/// All moves. Numbers are never used twice, also not those of links.
#[derive(Default)]
pub struct SlotMigrations {
    /// Bytes that all exports have passed to their connections.
    pub(crate) sent_bytes: u64,
    pub exports: BTreeMap<u64, Export>,
    pub imports: BTreeMap<u64, Import>,
    pub pulls: BTreeMap<u64, Pull>,
    /// How the next move that this client begins is called.
    pub next_name: Option<(ClientId, NodeId)>,
    /// Connections of nodes of Redis 8, and who they are.
    pub pullers: BTreeMap<ClientId, NodeId>,
    /// Moves that have ended, the newest first.
    pub ended: VecDeque<SlotMigration>,
    /// The number of finished exports, by the name of their final state.
    pub ended_exports: BTreeMap<&'static str, u64>,
    /// The database that the stream of writes has selected, while there are exports.
    pub selected: DbIndex,
    /// Slots of others whose keys are still to be deleted here.
    pub leftovers: SlotSet,
    pub has_leftovers: bool,
    pub trim: Trim,
    /// Do clients wait that wanted to write to a slot which is being handed over?
    pub holds_clients: bool,
    /// Flushes of the keyspace that were looked at.
    pub flushes_seen: u64,
    /// DEBUG SLOTMIGRATION.
    pub prevent_pause: bool,
    pub prevent_failover: bool,
    pub last_number: u64,
}

impl SlotMigrations {
    /// A number for a move.
    pub fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }

    /// Are writes to any slot held back?
    pub fn is_handing_over(&self) -> bool {
        self.exports.values().any(|export| export.paused_at.is_some())
    }

    /// May this server claim slots with a new epoch at any time?
    pub fn is_taking_over(&self) -> bool {
        let claims = |state| matches!(state, MoveState::AskingForSlots | MoveState::Granted);
        self.imports.values().any(|import| import.client.is_some() && claims(import.about.state))
    }

    /// Does nothing go on that needs a look at the end of a turn?
    #[inline]
    pub fn is_quiet(&self) -> bool {
        self.exports.is_empty() && self.imports.is_empty() && !self.has_leftovers
    }

    /// The lines of CLUSTER INFO about moves.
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

    /// Bytes that wait to be sent. They are no data.
    pub fn waiting_bytes(&self) -> usize {
        self.exports.values().map(Export::waiting_bytes).sum()
    }

    /// The memory of `waiting_bytes`. Chunks are rounded up to their size class, by an eighth on average.
    pub(crate) fn memory_bytes(&self) -> usize {
        let of = |export: &Export| {
            (export.outbox_bytes + export.unsent) / 8 * 9 + export.tail.bytes.capacity() + export.held.bytes.capacity()
        };
        self.exports.values().map(of).sum()
    }

    /// All moves, the newest first.
    pub fn all(&self) -> impl Iterator<Item = &SlotMigration> {
        let exports = self.exports.iter().map(|(number, export)| (*number, &export.about));
        let imports = self.imports.iter().map(|(number, import)| (*number, &import.about));
        let mut running: Vec<(u64, &SlotMigration)> = exports.chain(imports).collect();
        running.sort_by_key(|(number, _)| u64::MAX - number);
        running.into_iter().map(|(_, about)| about).chain(&self.ended)
    }

    /// Notes a move that has ended, and forgets the oldest beyond so many, except tasks that will be tried again.
    pub fn note_ended(&mut self, about: SlotMigration, most: usize) {
        *self.ended_exports.entry(about.state.name()).or_default() += u64::from(!about.is_import);
        self.ended.push_front(about);
        let older = self.ended.split_off(most.min(self.ended.len()));
        self.ended.extend(older.into_iter().filter(SlotMigration::is_failed_task));
    }
}
