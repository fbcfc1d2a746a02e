//! A server's state for synchronous replication. It is created when `sync-replication` is set, a state file is found,
//! or another node asks this one to vote. `service::sync_replication` drives it; `dispatch` reads `Admission`.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::metrics::Histogram;
use super::{Client, ClientFlags, ClientId, Server};
use crate::base::{CommitEpoch, MonoTime, Slot};
use crate::cluster::{NodeId, SlotSet};
use crate::persistence::StateFile;
use crate::replication::sync_replication::wire::Message;
use crate::replication::sync_replication::{
    AofMark, CopyId, Follower, Members, Proposer, Record, Rule, Sponsor, Stored,
};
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
    pub(crate) logged_status: Status,
    /// The last epoch that every member of the in-sync set has acknowledged. None while replies do not wait for
    /// replicas.
    pub(crate) committed_epoch: Option<CommitEpoch>,
    /// Has this master stored its term and begun to commit its log?
    pub(crate) is_leading: bool,
    /// The latest time at which this node started, changed its role, began to lead, or had `sync-replication` set.
    pub(crate) began_at: MonoTime,
    /// Since when requests have had to wait.
    pub(crate) blocked_since: Option<MonoTime>,
    /// Whether this node was promoted by its master's FAILOVER command, which needs no approval from the sentinels.
    pub is_successor: bool,
    /// Whether the operator has forced a takeover, which this node must begin as soon as it is a master.
    pub(crate) wants_takeover: bool,
    /// The sponsor (an in-sync member whose data this master has in full), and when it last asked for a sync.
    pub(crate) sponsor: Option<SponsorContact>,
    /// The address of the member whose data this master has last failed to copy.
    pub(crate) failed_source: Option<String>,
    /// Whether this process has yet to serve requests. Until then, the voters may know of a record that was in this
    /// node's state file before the file was lost.
    pub(crate) is_starting: bool,
    /// Whether this node's membership in the in-sync set is based only on an AOF loaded after a crash. That AOF could
    /// be a recently restored backup.
    pub(crate) may_be_restored: bool,
    /// Whether a slot's migrating or importing state has changed since the cluster's outputs were last processed.
    pub has_changed_slots: bool,
    /// Whether a change of a slot's migrating or importing state is not yet saved in nodes.conf. Acknowledgements wait
    /// for the save, because the change must survive a restart or a failover.
    pub awaits_nodes_conf: bool,
    pub(crate) transfers: Transfers,
    /// The connections on which sentinels have voted.
    pub(crate) voter_clients: BTreeSet<ClientId>,
    /// Shards that have no known node, each with the time since which that has been the case.
    pub(crate) orphans: BTreeMap<String, MonoTime>,
    pub(crate) timers: Timers,
    pub(crate) stats: Stats,
}

/// The latest PSYNC of a sponsor.
#[derive(Clone, Copy)]
pub(crate) struct SponsorContact {
    pub(crate) sponsor: Sponsor,
    pub(crate) heard_at: MonoTime,
}

/// The progress of writing the state file.
pub struct Saving {
    pub file: StateFile,
    pub(crate) is_needed: bool,
    /// The number of the state file version that contains the newest voter registers.
    pub(crate) registers_number: u64,
    /// The claim of each version of the state file that may be on disk, oldest first.
    pub(crate) claims: VecDeque<VersionClaim>,
    pub(crate) outbox: VecDeque<QueuedMessage>,
    pub(crate) next_mark: Option<PendingMark>,
    pub(crate) marked_at: MonoTime,
}

/// What one version of the state file claims about this node's data.
pub(crate) struct VersionClaim {
    pub(crate) file_version: u64,
    pub(crate) claim: DataClaim,
}

/// A message that is sent once `file_version` of the state file is written.
pub(crate) struct QueuedMessage {
    pub(crate) file_version: u64,
    pub(crate) to: Recipient,
    pub(crate) message: Message,
}

/// A position in the AOF. Once `epoch` is fsynced, it becomes the state file's proof that the data is complete.
#[derive(Clone, Copy)]
pub(crate) struct PendingMark {
    pub(crate) epoch: CommitEpoch,
    pub(crate) mark: AofMark,
}

/// What a restarted node would conclude about its data from the state file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DataClaim {
    /// The node is not a member of the in-sync set.
    Nothing,
    /// This copy of the data has every write that the node acknowledged, because it acknowledges only fsynced writes.
    Fsynced(CopyId),
    /// The data files written at the last shutdown contain all acknowledged writes.
    Closed,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Recipient {
    /// The voters, and every node that lacks the newest in-sync record.
    Voters,
    /// A node of the cluster, by its id.
    Node(String),
    /// A server that this sentinel monitors.
    Instance(u64),
}

/// The state that decides which data requests this master may execute now.
#[derive(Debug, Default)]
pub(crate) struct Admission {
    /// Does synchronous replication restrict requests?
    pub(crate) is_limited: bool,
    /// Whether this master may serve requests, because it holds its shard's in-sync record or needs none.
    pub(crate) is_open: bool,
    /// When the lease expires. After that, requests wait unless their connection has opted out of synchronous
    /// replication.
    pub(crate) lease_until: MonoTime,
    /// Are there fewer in-sync replicas than `min-sync-replicas`?
    pub(crate) lacks_replicas: bool,
    /// Slots that have been offered to another shard.
    pub(crate) frozen: Option<Box<SlotSet>>,
    /// The error that requests receive instead of waiting, once they have waited too long.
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
    /// `sync-replication` is set, but replication is asynchronous.
    Inactive,
    /// A master that is replicating synchronously.
    Active,
    /// A master that waits for its replicas but cannot give the full guarantee, because a voter in its cluster or
    /// Sentinel group does not support synchronous replication.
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
pub(crate) struct Transfers {
    /// The newest committed record of each shard that has a transfer with this one.
    pub(crate) announced: BTreeMap<String, Record>,
    /// Imports by name, each with the epoch in which its keys became visible. That epoch must commit before this shard
    /// takes the slots.
    pub(crate) finishing: BTreeMap<String, CommitEpoch>,
    /// Whether the committed record listed any slots as taken over in the previous step.
    pub(crate) had_taken: bool,
    pub(crate) frozen_since: Option<MonoTime>,
    /// Slots of a key-by-key migration that this master is to offer, each with the target's shard.
    pub(crate) requested: BTreeMap<Slot, String>,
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
pub(crate) struct Timers {
    pub(crate) step_at: MonoTime,
    pub(crate) stepped_at: MonoTime,
    pub(crate) heartbeat_at: MonoTime,
    pub(crate) link_request_at: MonoTime,
    /// When a promotable member of the in-sync set last asked for a sync, or the voter register last changed.
    pub(crate) member_seen_at: MonoTime,
    /// Before this time, a master outside the in-sync set does not recover from a member that cannot be promoted.
    pub(crate) recovery_at: MonoTime,
    /// Before this time, a master outside the in-sync set does not copy a member's data.
    pub(crate) copy_at: MonoTime,
    /// Until when this master asks the sentinels to replace it, because it is shutting down.
    pub(crate) shutdown_failover_until: MonoTime,
}

#[derive(Default)]
pub(crate) struct Stats {
    pub(crate) commits: u64,
    /// The commit latencies of the current and the previous period. The current one began at `period_began_at`.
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

    pub(crate) fn begin_period_if_due(&mut self, now: MonoTime) {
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
    /// The in-sync record that applies to this node's shard: the record that this node has committed as master, or else
    /// the newest one that it knows.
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

    /// Schedules a step of synchronous replication for the end of this turn.
    pub(crate) fn wake(&mut self) {
        self.timers.step_at = MonoTime(0);
    }
}

impl Server {
    /// Whether this shard has an in-sync set and this server lacks the lease, so that another server may be serving the
    /// data now.
    pub(crate) fn lacks_lease(&self) -> bool {
        let Some(sync) = self.sync_replication.as_ref() else { return false };
        if !self.has_in_sync_set() {
            return false;
        }
        self.is_replica() || !sync.admission.is_open || self.host.mono_us() >= sync.admission.lease_until.0
    }

    /// Does this node's shard have an in-sync set?
    pub fn has_in_sync_set(&self) -> bool {
        self.sync_replication.as_deref().is_some_and(SyncReplication::has_in_sync_set)
    }

    /// Whether a message on this channel is the hello message of a voting sentinel. The sentinel's votes follow on the
    /// same connection and must not be delayed, so the message waits neither for a pause nor for the replicas. The
    /// sentinel sends it to the replicas directly.
    pub fn is_voters_hello(&self, channel: &[u8]) -> bool {
        channel == HELLO_CHANNEL && self.cluster.is_none() && self.has_in_sync_set()
    }

    /// Whether this master is temporarily replicating from an in-sync member to recover its data
    /// (`service::sync_replication::recovery`).
    #[inline]
    pub fn is_recovering(&self) -> bool {
        self.replication.is_recovering()
    }

    /// Whether this is a master that must not serve or delete keys, because another node may hold its shard's in-sync
    /// record.
    pub(crate) fn is_fenced(&self) -> bool {
        self.sync_replication.as_deref().is_some_and(SyncReplication::is_fenced)
    }

    /// Whether the in-sync replicas have the writes of `epoch`, which must be an epoch that contains writes.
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
        // A running script has no hold yet, because its reply is held only when it ends. Treat it as waiting for the
        // latest epoch.
        let script = client.flags.has(ClientFlags::SCRIPT).then_some(CommitEpoch::MAX);
        let mut epochs = client.holds.iter().map(|&(_, epoch)| epoch).chain(script);
        epochs.any(|epoch| epoch > committed && client.is_sync_in(epoch))
    }

    /// Is this rule of the synchronous replication protocol enabled? Only the simulator disables one.
    #[inline]
    pub(crate) fn keeps(&self, rule: Rule) -> bool {
        self.debug.keeps(rule)
    }
}
