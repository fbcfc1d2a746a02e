//! A server's state for synchronous replication. It exists once the directive is set, a state file is found, or another node has
//! asked this one to vote. `service::sync_replication` drives it; `dispatch` reads `Admission`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::ClientId;
use super::metrics::latency::Histogram;
use super::{Client, ClientFlags, Server};
use crate::base::commit::CommitEpoch;
use crate::base::slot::Slot;
use crate::base::time::MonoTime;
use crate::cluster::node::NodeId;
use crate::cluster::slots::SlotSet;
use crate::persistence::state_file::StateFile;
use crate::replication::sync_replication::Rule;
use crate::replication::sync_replication::follower::Follower;
use crate::replication::sync_replication::members::Members;
use crate::replication::sync_replication::proposer::{Proposer, Sponsor};
use crate::replication::sync_replication::record::{CopyId, Record};
use crate::replication::sync_replication::stored::{AofMark, Stored};
use crate::replication::sync_replication::wire::Message;
use crate::sentinel::HELLO_CHANNEL;

const LATENCY_PERIOD_US: u64 = 30_000_000;

pub struct SyncReplication {
    pub(crate) stored: Stored,
    pub saving: Saving,
    pub(crate) proposer: Proposer,
    pub(crate) members: Members,
    pub(crate) follower: Follower,
    pub(crate) admission: Admission,
    pub status: Status,
    pub logged_status: Status,
    /// The last epoch that every member has acknowledged. None while replies do not wait for replicas.
    pub(crate) committed_epoch: Option<CommitEpoch>,
    /// Has this master stored its term and begun to commit its log?
    pub(crate) is_leading: bool,
    /// When this node started, changed its role, began to lead, or had the directive set.
    pub(crate) began_at: MonoTime,
    /// Since when requests have had to wait.
    pub(crate) blocked_since: Option<MonoTime>,
    /// Was this node promoted by its master's FAILOVER, which needs no sentinel's consent?
    pub is_successor: bool,
    /// Has the operator forced a takeover that this node is to begin as soon as it is a master?
    pub(crate) wants_takeover: bool,
    /// A member whose data this master has, and when it last asked for a sync.
    pub(crate) sponsor: Option<(Sponsor, MonoTime)>,
    /// The address of the member whose data this master has last failed to copy.
    pub(crate) failed_source: Option<String>,
    /// Has this process not served yet? The voters may know of a record that its lost state file had.
    pub(crate) is_starting: bool,
    /// Does this node's membership rest only on an AOF after a crash, which may be a recent backup?
    pub(crate) may_be_restored: bool,
    /// Has a slot been opened or closed since the cluster's outputs were last executed?
    pub has_changed_slots: bool,
    /// Does nodes.conf lack such a change? Acknowledgements wait, since a successor or a restart must not forget it.
    pub awaits_nodes_conf: bool,
    pub(crate) transfers: Transfers,
    /// The connections on which sentinels have voted.
    pub voter_clients: BTreeSet<ClientId>,
    /// Shards of which no node is known, and since when.
    pub orphans: BTreeMap<String, MonoTime>,
    pub(crate) timers: Timers,
    pub(crate) stats: Stats,
}

/// The progress of the state file.
pub struct Saving {
    pub file: StateFile,
    pub(crate) is_needed: bool,
    /// The number of the state file version that has the newest registers.
    pub(crate) registers_number: u64,
    /// For each version of the state file that may be on disk: its number, and its claim about this node's data.
    pub(crate) claims: VecDeque<(u64, DataClaim)>,
    /// Messages, each with the state file version that must be written before it is sent.
    pub(crate) outbox: VecDeque<(u64, Recipient, Message)>,
    /// A point of the AOF that becomes the proof once this epoch is fsynced.
    pub(crate) next_mark: Option<(CommitEpoch, AofMark)>,
    pub marked_at: MonoTime,
}

/// The conclusion that a restart would draw from a state file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DataClaim {
    /// The node is not a member.
    Nothing,
    /// This copy has everything that it acknowledged, because it acknowledges only what it has fsynced.
    Fsynced(CopyId),
    /// The files of the last shutdown have everything.
    Closed,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Recipient {
    /// The voters, and every node that lacks the newest record.
    Voters,
    /// A node of the cluster, by its id.
    Node(String),
    /// A server that this sentinel monitors.
    Instance(u64),
}

/// Which requests for data this master executes now.
#[derive(Debug, Default)]
pub(crate) struct Admission {
    /// Does synchronous replication restrict requests?
    pub(crate) is_limited: bool,
    /// Is this master free to serve, because it holds its shard's record or needs none?
    pub(crate) is_open: bool,
    /// Requests wait from this time on, unless their connection has opted out.
    pub(crate) lease_until: MonoTime,
    /// Are there fewer in-sync replicas than `min-sync-replicas`?
    pub(crate) lacks_replicas: bool,
    /// Slots that have been offered to another shard.
    pub(crate) frozen: Option<Box<SlotSet>>,
    /// Requests have waited for too long, and get this error instead.
    pub(crate) refusal: Option<String>,
    pub(crate) has_postponed: bool,
}

/// The state as INFO shows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    pub state: State,
    pub(crate) reason: String,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum State {
    #[default]
    Off,
    /// The directive is set, but replication is asynchronous.
    Inactive,
    /// A master that is replicating synchronously.
    Active,
    /// A master that waits for its replicas, in a cluster or group that has a voter without synchronous replication.
    Unguaranteed,
    /// A master whose requests wait.
    Waiting,
    /// A master that refuses requests.
    Down,
    /// A replica that may be promoted.
    InSync,
    /// A replica that may not be promoted.
    OutOfSync,
}

/// The changes of slot ownership that are in progress.
#[derive(Debug, Default)]
pub struct Transfers {
    /// The newest committed record of each shard that has a transfer with this one.
    pub(crate) announced: BTreeMap<String, Record>,
    /// Imports by name whose keys have become visible in this epoch, which must commit before the slots are taken.
    pub(crate) finishing: BTreeMap<String, CommitEpoch>,
    /// Did the committed record have taken slots at the last step?
    pub had_taken: bool,
    pub frozen_since: Option<MonoTime>,
    /// Slots of a key-by-key migration that this master is to offer, each with the target's shard.
    pub requested: BTreeMap<Slot, String>,
    pub(crate) waits: Vec<SlotWait>,
}

/// A client whose SETSLOT NODE waits until `shard` owns the slot.
#[derive(Debug)]
pub(crate) struct SlotWait {
    pub(crate) client: ClientId,
    pub(crate) slot: Slot,
    pub(crate) shard: NodeId,
    /// When the target next asks the source for the slot.
    pub(crate) request_at: MonoTime,
}

#[derive(Debug, Default)]
pub struct Timers {
    pub(crate) step_at: MonoTime,
    pub(crate) stepped_at: MonoTime,
    pub heartbeat_at: MonoTime,
    pub(crate) link_request_at: MonoTime,
    /// When a member that may be promoted last asked for a sync, or the register last changed.
    pub(crate) member_seen_at: MonoTime,
    /// Before this time, a master outside the set does not recover from a member that may not be promoted.
    pub(crate) recovery_at: MonoTime,
    /// Before this time, it does not copy a member's data.
    pub(crate) copy_at: MonoTime,
    /// Until when this master asks the sentinels to replace it, because it is shutting down.
    pub(crate) leaving_until: MonoTime,
}

#[derive(Default)]
pub struct Stats {
    pub(crate) commits: u64,
    /// Commit latencies of the current and the previous period, and when the current one began.
    latencies: [Histogram; 2],
    period_began_at: MonoTime,
    pub(crate) commit_us: u64,
    pub(crate) replicas_added: u64,
    pub(crate) replicas_dropped: u64,
    pub(crate) clients_closed: u64,
}

impl Stats {
    pub(crate) fn note_commit(&mut self, latency_us: u64) {
        self.commits += 1;
        self.commit_us += latency_us;
        self.latencies[0].record(latency_us.saturating_mul(1000));
    }

    pub fn begin_period_if_due(&mut self, now: MonoTime) {
        if now.since(self.period_began_at) >= LATENCY_PERIOD_US {
            self.period_began_at = now;
            self.latencies[1] = std::mem::take(&mut self.latencies[0]);
        }
    }

    /// The commit latencies of the last one or two periods.
    pub(crate) fn recent_latency(&self) -> Histogram {
        let mut recent = self.latencies[0].clone();
        recent.merge(&self.latencies[1]);
        recent
    }
}

impl State {
    pub(crate) fn name(self) -> &'static str {
        match self {
            State::Off => "off",
            State::Inactive => "inactive",
            State::Active => "active",
            State::Unguaranteed => "unguaranteed",
            State::Waiting => "waiting",
            State::Down => "down",
            State::InSync => "in-sync",
            State::OutOfSync => "out-of-sync",
        }
    }
}

impl SyncReplication {
    /// The record that is in force for this node's shard: the one that it has committed as the master, or else the newest it knows.
    pub(crate) fn record(&self) -> Option<&Record> {
        self.proposer.committed().or(self.stored.own().active())
    }

    /// See `Server::has_in_sync_set`.
    pub(crate) fn has_in_sync_set(&self) -> bool {
        self.record().is_some()
    }

    /// See `Server::is_fenced`.
    pub(crate) fn is_fenced(&self) -> bool {
        self.admission.is_limited && !self.admission.is_open
    }

    /// Requests a step at the end of this turn.
    pub(crate) fn wake(&mut self) {
        self.timers.step_at = MonoTime(0);
    }
}

impl Server {
    /// Does this server's shard have an in-sync set whose data another server may be serving now?
    pub(crate) fn lacks_lease(&self) -> bool {
        self.sync_replication.as_ref().filter(|_| self.has_in_sync_set()).is_some_and(|sync| {
            self.is_replica() || !sync.admission.is_open || self.host.mono_us() >= sync.admission.lease_until.0
        })
    }

    /// Does this node's shard have an in-sync set?
    pub fn has_in_sync_set(&self) -> bool {
        self.sync_replication.as_deref().is_some_and(SyncReplication::has_in_sync_set)
    }

    /// Is a message on this channel the hello of a sentinel that votes? Its votes follow on the same connection, so the
    /// message waits neither for a pause nor for the replicas, to which the sentinel sends it too.
    pub fn is_voters_hello(&self, channel: &[u8]) -> bool {
        channel == HELLO_CHANNEL && self.cluster.is_none() && self.has_in_sync_set()
    }

    /// Is this a master that replicates a member for the moment, to get its data back (`service::sync_replication::recovery`)?
    #[inline]
    pub fn is_recovering(&self) -> bool {
        self.replication.is_recovering()
    }

    /// Is this a master that must not serve or delete keys, because another node may hold its shard's record?
    pub(crate) fn is_fenced(&self) -> bool {
        self.sync_replication.as_deref().is_some_and(SyncReplication::is_fenced)
    }

    /// Do the in-sync replicas have the writes of this epoch? The epoch must contain writes.
    pub(crate) fn is_committed_past(&self, epoch: CommitEpoch) -> bool {
        self.sync_replication.as_ref().and_then(|sync| sync.committed_epoch).is_none_or(|committed| committed >= epoch)
    }

    /// Do the in-sync replicas have all writes up to this epoch? The turn's writes must have been propagated.
    pub(crate) fn is_committed(&self, epoch: CommitEpoch) -> bool {
        self.is_committed_past(epoch.min(self.propagation.ended_epoch()))
    }

    /// Is no write waiting for the in-sync replicas?
    pub fn is_all_committed(&self) -> bool {
        let holds = self.sync_replication.as_ref().is_some_and(|sync| sync.committed_epoch.is_some());
        !holds || self.propagation.offset() == self.propagation.ended_at() && self.is_committed(CommitEpoch::MAX)
    }

    /// Does a reply of this client wait for the in-sync replicas?
    pub(crate) fn awaits_commit(&self, client: &Client) -> bool {
        let Some(committed) = self.sync_replication.as_ref().and_then(|sync| sync.committed_epoch) else {
            return false;
        };
        // A script's reply is held when the script ends.
        let script = client.flags.has(ClientFlags::SCRIPT).then_some(CommitEpoch::MAX);
        let mut epochs = client.holds.iter().map(|&(_, epoch)| epoch).chain(script);
        epochs.any(|epoch| epoch > committed && client.is_sync_in(epoch))
    }

    /// Is this rule of the protocol in force? Only the simulator disables one.
    #[inline]
    pub(crate) fn keeps(&self, rule: Rule) -> bool {
        self.debug.keeps(rule)
    }
}
