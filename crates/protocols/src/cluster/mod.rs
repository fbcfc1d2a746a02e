//! A node's cluster state: membership, slot ownership, failure detection and failover. A sans-I/O state machine that
//! implements the binary cluster bus protocol of Redis 7 and later and of Valkey. Deliberately absent: sockets, files
//! and clocks (the node executes each `Output`), the keys themselves, and how a command is redirected (`dispatch`).
//! Called by `commands`, `dispatch` and `node`.
//!
//! After any function that takes `now`, the caller must poll all outputs, and `poll_timeout` for the next call of
//! `handle_timeout`. `local` and `readiness` must be updated before each call.

mod admin;
mod arbiter;
mod authority;
mod candidacy;
mod claim;
mod election;
mod failback;
mod failure;
mod gossip;
mod links;
mod majority;
mod manual;
mod node;
mod nodes_conf;
mod open_slots;
mod ownership;
mod process;
mod replica_identity;
mod replica_migration;
mod replies;
mod restored_master;
mod settings;
mod shutdown_failover;
mod slots;
mod state;
mod sync_replication;
mod unconfirmed_claim;
mod vote;
pub mod wire;

pub use admin::SlotAction;
pub use failback::FailbackFacts;
pub use manual::Failover;
pub use node::{Address, MYSELF, Node, NodeFlags, NodeId, NodeKey, Nodes};
pub use nodes_conf::CorruptNodesConf;
pub use replica_identity::ReplicaIdentity;
pub use replies::{ClientTransport, Endpoint, LinkInfo};
pub use settings::{BUS_PORT_DISTANCE, Settings};
pub use shutdown_failover::JOINT_STOP_US;
pub use slots::SlotSet;
pub use sync_replication::InSyncFacts;

use std::collections::{BTreeMap, VecDeque};
use std::num::NonZeroU64;

use crate::base::{LinkId, LinkOwner, MonoTime, Now, Rng, Slot, Table, log};
use wire::{Durability, Kind, RunId, StatusFlags};

/// The interval of the periodic checks, in microseconds.
const CRON_US: u64 = 100_000;

/// The number of epochs that a replica skips when it replaces a master without its agreement. A master can increment
/// its epoch once or twice without votes when it claims slots, and may crash or be partitioned before any node learns
/// of that. If it returns, its epoch must still be lower than its successor's.
pub(super) const EPOCHS_AHEAD: u64 = 8;

/// The polling interval while waiting for the server to pause writes.
pub(super) const POLL_US: u64 = 1000;

/// The server state that the cluster state machine depends on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LocalState {
    /// The replication offset: what a master has sent, or what a replica has applied.
    pub repl_offset: u64,
    /// Is this replica's dataset incomplete, because a full sync is in progress or was aborted?
    pub is_incomplete: bool,
    /// Is this replica in sync with its master's stream?
    pub is_master_link_up: bool,
    /// Since when the link to the master is down, if it was up before.
    pub master_link_down_since: Option<MonoTime>,
    /// Are writes paused with no slot transfer pending, so that neither `repl_offset` nor this master's slot claim can
    /// change?
    pub is_paused: bool,
}

/// The facts about the server that decide whether it may serve as a master, or be promoted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Readiness {
    /// Is this node still loading its RDB file or AOF at start-up?
    pub is_loading_files: bool,
    /// Whether this node started without data and has not synced since.
    pub has_no_data: bool,
    /// Whether this node started without data, or after a crash.
    pub may_have_lost_data: bool,
    /// The master that this node replaced, if this node then crashed while its RDB file was still the one saved as a
    /// replica.
    pub former_master: Option<NodeId>,
    /// Has a shutdown been requested?
    pub is_shutting_down: bool,
    /// This node's configured persistence level.
    pub durability: Durability,
    /// Whether this node's persistence is failing or stalled, or its first AOF is still being written.
    pub is_not_durable: bool,
    /// Did this replica stop replicating because of a disk error that persists?
    pub has_dropped_writes: bool,
    /// Is this replica still applying what it received before its link closed?
    pub is_draining_stream: bool,
    /// Whether the replication link ended with a clean EOF, and everything received on it has been applied.
    pub has_complete_stream: bool,
    /// Did the master answer the last PSYNC by yielding, that is, by asking for this replica's election because the
    /// replica has more data?
    pub has_master_yielded: bool,
}

/// An action for the node. Actions must be executed in the order in which they are polled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Open a link to this address.
    Connect {
        link: LinkId,
        host: String,
        port: u16,
    },
    /// Send these bytes. If `after_save` is set, they must not be sent before the last `Save` is on disk.
    Send {
        link: LinkId,
        bytes: Vec<u8>,
        after_save: bool,
    },
    /// Close this link, which the state machine has already removed.
    Close {
        link: LinkId,
    },
    /// Replace nodes.conf with `text`. If `sync` is set, the file must be fsynced, because other nodes will rely on its
    /// content.
    Save {
        text: String,
        sync: bool,
    },
    Event(Event),
}

/// An event for the rest of the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// This node now replicates the master at this address. `has_moved` is true if it is the same master at a new
    /// address.
    Replicate { host: String, port: u16, has_moved: bool },
    /// This node has become a master.
    Promoted,
    /// This shard no longer owns these slots. Subscribers of their shard channels are notified, and blocked clients are
    /// redirected. If `delete_keys` is set, their keys are deleted, because another master has them.
    SlotsLost { slots: Box<SlotSet>, delete_keys: bool },
    /// The cluster state has changed between `ok` and `fail`.
    StateChanged { is_ok: bool },
    /// A Pub/Sub message that was published on another node.
    Publish { channel: Vec<u8>, message: Vec<u8>, is_sharded: bool },
    /// Pause writes for a manual failover, at most until this time.
    PauseWrites { until: MonoTime },
    /// The manual failover is over.
    ResumeWrites,
    /// A majority of masters considers this node failed.
    NodeFailed { id: NodeId },
    /// A new process of this replica's master has loaded its files, and waits for its replicas to connect.
    MasterRestarted,
    /// The first message from a new process of the node `id` has arrived.
    NodeStarted { id: NodeId },
    /// A message of synchronous replication.
    QuorumMessage { sender: NodeId, payload: Vec<u8> },
    /// The preceding `Save` contains a new slot claim of this node, or its concession of a graceful failover. No packet
    /// may be sent before it is on disk, because every header repeats the claim.
    ClaimChanged,
}

/// How urgently nodes.conf is to be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum SaveNeed {
    None,
    /// Write at most once per cron run. Used for changes to other nodes' slots, which are frequent during resharding
    /// and which gossip would restore after a crash.
    Batched,
    /// Write by the end of the current call, without requiring an fsync.
    Lazy,
    /// Write by the end of the current call, and fsync.
    Synced,
}

/// The epoch and slot count, which show whether a node's claim has changed.
#[derive(Clone, Copy, Debug)]
struct ClaimVersion {
    config_epoch: u64,
    slot_count: usize,
}

impl ClaimVersion {
    fn of(node: &Node) -> ClaimVersion {
        ClaimVersion { config_epoch: node.config_epoch, slot_count: node.slot_count }
    }

    /// Could this claim take a slot from another node, where `earlier` could not?
    fn exceeds(self, earlier: ClaimVersion) -> bool {
        let has_more_slots = self.slot_count > earlier.slot_count;
        let has_higher_epoch = self.slot_count > 0 && self.config_epoch > earlier.config_epoch;
        has_more_slots || has_higher_epoch
    }
}

/// The role last reported to the server by an event.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Role {
    Master,
    ReplicaOf { id: NodeId, host: String, port: u16 },
}

/// Messages by kind, for CLUSTER INFO.
#[derive(Clone, Debug, Default)]
struct MessageCounts([u64; Kind::ALL.len()]);

impl MessageCounts {
    fn count(&mut self, kind: Kind) {
        self.0[kind as usize] += 1;
    }
}

/// This node's cluster state machine.
pub struct Cluster {
    /// The server's replication state. The caller updates it before each call.
    pub local: LocalState,
    /// The server's readiness to serve or be promoted. The caller updates it before each call.
    pub readiness: Readiness,
    /// The random ID of this process, by which other nodes detect a restart.
    run: RunId,
    /// The status flags that were last announced to all nodes.
    announced: StatusFlags,
    /// This node's epoch and number of slots in the last `Save`.
    saved_claim: ClaimVersion,
    authority: authority::Authority,
    candidacy: candidacy::Candidacy,
    in_sync: InSyncFacts,
    settings: Settings,
    now: Now,
    started: MonoTime,
    rng: Rng,
    nodes: Nodes,
    /// The highest epoch that this node knows of.
    current_epoch: u64,
    /// The last epoch in which this node gave its vote.
    last_vote_epoch: u64,
    /// The secret with which Redis 8 nodes authenticate on each other's client port. It comes from `set_secret` and
    /// never from `rng`, whose state can be recovered from the node ID.
    secret: Option<NodeId>,
    /// Slots migrating from this master, with their targets.
    migrating: BTreeMap<Slot, NodeKey>,
    /// Slots being imported by this master, with their sources.
    importing: BTreeMap<Slot, NodeKey>,
    /// Whether this replica's migrating and importing slots date from before its restart or its change of master.
    has_inherited_slots: bool,
    /// On a replica: slots that its master has accepted by SETSLOT NODE, but not yet claimed on the bus.
    pending_assignments: BTreeMap<Slot, open_slots::Assignment>,
    /// On a replica: the master's replication offset when the shard lost each slot. Assignments earlier in the stream
    /// are outdated.
    slot_loss_offsets: BTreeMap<Slot, u64>,
    /// Migrating slots whose target may have copies of keys that are still here.
    in_doubt: SlotSet,
    /// Nodes removed by CLUSTER FORGET, each with the time until which gossip must not add it again.
    banned: BTreeMap<NodeId, MonoTime>,
    links: links::Links,
    absence: failure::Absence,
    election: election::Election,
    manual: manual::ManualFailover,
    failback: failback::Failback,
    state: state::State,
    sent: MessageCounts,
    received: MessageCounts,
    /// Has this process learned its own address from another node's connection?
    knows_own_ip: bool,
    /// The number of links closed for exceeding the send buffer limit.
    pub(crate) links_over_limit: u64,
    /// Messages of this kind are dropped, for tests.
    pub dropped_kind: Option<Kind>,
    /// Whether dropping a message also closes the link on which it arrived.
    pub closes_on_drop: bool,
    outputs: VecDeque<Output>,
    save_need: SaveNeed,
    /// Must `finish_call` recompute the derived state?
    needs_state_update: bool,
    /// Whether this node's role or description has changed, and must be broadcast before the next regular ping.
    needs_broadcast: bool,
    /// When this master last asked the other nodes about its slots because of a void claim (`unconfirmed_claim`).
    void_claim_asked_at: Option<MonoTime>,
    /// The claim that this restarted master has heard, but not applied yet (`restored_master`).
    postponed_claim: Option<Box<restored_master::PostponedClaim>>,
    /// Was this node a replica without data at the last cron?
    was_loading: bool,
    reported_role: Role,
    /// This shard's slots as last reported to the server.
    reported_slots: SlotSet,
    /// The slots whose requests are served here without further checks.
    served: SlotSet,
    /// The slots whose reads are served here without further checks for READONLY connections.
    served_reads: SlotSet,
    next_cron: MonoTime,
    /// The earliest time at which `finish_call` writes nodes.conf for `SaveNeed::Batched`.
    next_gathered_save: MonoTime,
    next_random_ping: MonoTime,
    /// An extra wake-up time before the next cron run.
    alarm: Option<MonoTime>,
    /// Whether the pongs that `take_answers` prepared for the ping responder may be out of date.
    has_stale_pongs: bool,
    /// See `take_import_claim`.
    has_import_claim: bool,
}

impl Cluster {
    /// A new node that knows no peers.
    pub fn new(settings: Settings, now: Now, seed: u64) -> Cluster {
        let mut rng = Rng::new(seed);
        let flags = NodeFlags::MYSELF.or(NodeFlags::MASTER);
        let id = NodeId::random(&mut rng);
        let shard_id = NodeId::random(&mut rng);
        log::notice(&format!("No cluster configuration found, I'm {id}"));
        let mut cluster = Cluster::with_nodes(settings, now, rng, Nodes::new(Node::new(id, shard_id, flags, now.mono)));
        cluster.save_later(SaveNeed::Synced);
        cluster.finish_call();
        cluster
    }

    /// Restores a node's state from its nodes.conf.
    ///
    /// # Errors
    /// If the text is not a valid nodes.conf.
    pub fn restore(text: &[u8], settings: Settings, now: Now, seed: u64) -> Result<Cluster, CorruptNodesConf> {
        let mut rng = Rng::new(seed);
        let file = nodes_conf::parse(text, now, &mut rng)?;
        let mut cluster = Cluster::with_nodes(settings, now, rng, file.nodes);
        cluster.current_epoch = file.current_epoch;
        cluster.last_vote_epoch = file.last_vote_epoch;
        cluster.migrating = file.migrating;
        cluster.importing = file.importing;
        cluster.has_inherited_slots = true;
        log::notice(&format!("Node configuration loaded, I'm {}", cluster.nodes.myself().id));
        cluster.reported_slots = cluster.shard_slots();
        cluster.forget_saved_failures();
        cluster.authority = authority::Authority::after_restart();
        if let Some(dispute) = file.dispute {
            cluster.restore_dispute(dispute);
        }
        if let Some(failback) = file.failback {
            cluster.restore_failback(failback);
        }
        // The server loads its files next, so this node must already count as loading when its initial state is
        // computed.
        cluster.readiness.is_loading_files = true;
        cluster.finish_call();
        cluster.readiness.is_loading_files = false;
        Ok(cluster)
    }

    /// The initial state for these known nodes, with a new random ID for this process.
    fn with_nodes(settings: Settings, now: Now, mut rng: Rng, nodes: Nodes) -> Cluster {
        let mut cluster = Cluster {
            local: LocalState::default(),
            readiness: Readiness::default(),
            run: RunId(NonZeroU64::MIN | rng.next_u64()),
            announced: StatusFlags::default(),
            saved_claim: ClaimVersion::of(nodes.myself()),
            authority: authority::Authority::default(),
            candidacy: candidacy::Candidacy::default(),
            in_sync: InSyncFacts::default(),
            pending_assignments: BTreeMap::new(),
            slot_loss_offsets: BTreeMap::new(),
            in_doubt: SlotSet::default(),
            settings,
            now,
            started: now.mono,
            rng,
            nodes,
            current_epoch: 0,
            last_vote_epoch: 0,
            secret: None,
            migrating: BTreeMap::new(),
            has_inherited_slots: false,
            importing: BTreeMap::new(),
            banned: BTreeMap::new(),
            links: links::Links::default(),
            absence: failure::Absence::default(),
            election: election::Election::default(),
            manual: manual::ManualFailover::default(),
            failback: failback::Failback::default(),
            state: state::State::default(),
            sent: MessageCounts::default(),
            received: MessageCounts::default(),
            knows_own_ip: false,
            links_over_limit: 0,
            dropped_kind: None,
            closes_on_drop: false,
            outputs: VecDeque::new(),
            save_need: SaveNeed::None,
            needs_state_update: true,
            needs_broadcast: false,
            void_claim_asked_at: None,
            postponed_claim: None,
            was_loading: false,
            reported_role: Role::Master,
            reported_slots: SlotSet::default(),
            served: SlotSet::default(),
            served_reads: SlotSet::default(),
            next_cron: now.mono,
            next_gathered_save: now.mono,
            next_random_ping: now.mono,
            alarm: None,
            has_stale_pongs: false,
            has_import_claim: false,
        };
        cluster.describe_myself();
        cluster
    }

    /// Applies changed directives.
    pub fn set_settings(&mut self, now: Now, settings: Settings) {
        self.now = now;
        if settings != self.settings {
            self.settings = settings;
            self.describe_myself();
            self.needs_broadcast = true;
            self.mark_changed(SaveNeed::Lazy);
        }
        self.finish_call();
    }

    /// The directives in force.
    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    /// The next action for the caller to execute, if any.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When `handle_timeout` is to be called.
    pub fn poll_timeout(&self) -> Option<MonoTime> {
        Some(self.alarm.map_or(self.next_cron, |alarm| alarm.min(self.next_cron)))
    }

    #[inline]
    pub fn has_output(&self) -> bool {
        !self.outputs.is_empty()
    }

    /// Runs the timers that are due.
    pub fn handle_timeout(&mut self, now: Now) {
        self.now = now;
        self.alarm = None;
        self.open_links();
        if now.mono >= self.next_cron {
            self.note_waking();
            self.absence.note_cron(self.next_cron, now.mono);
            self.next_cron = now.mono.plus_us(CRON_US);
            self.has_stale_pongs = true;
            // Other nodes regard a replica with offset 0 as loading, so a change is broadcast at once.
            let is_loading = self.is_loading(MYSELF);
            if is_loading != self.was_loading {
                self.was_loading = is_loading;
                self.needs_broadcast = true;
            }
            self.heartbeat_cron();
            self.failure_cron();
            self.postponed_claim_cron();
            self.confirmation_cron();
            self.election_cron();
            self.close_abandoned_links();
            self.replica_migration_cron();
            self.outputs.shrink_if_sparse();
            // The state can change by the mere passage of time.
            if !self.state.is_ok || !self.reaches_majority() {
                self.needs_state_update = true;
            }
        }
        self.manual_step();
        self.arbitration_step();
        self.election_step();
        self.finish_call();
    }

    /// Asks for a call of `handle_timeout` at this time, or sooner.
    fn wake_at(&mut self, time: MonoTime) {
        self.alarm = Some(self.alarm.map_or(time, |alarm| alarm.min(time)));
    }

    /// Notes that nodes.conf must be written.
    fn save_later(&mut self, need: SaveNeed) {
        self.save_need = self.save_need.max(need);
    }

    /// Marks nodes or slots as changed: schedules a write of nodes.conf and a recomputation of the derived state.
    fn mark_changed(&mut self, need: SaveNeed) {
        self.save_later(need);
        self.needs_state_update = true;
    }

    /// Queues any pending write of nodes.conf ahead of the next packet. If this node's claim has grown,
    /// `Event::ClaimChanged` holds back all packets until the file is written.
    fn queue_pending_save(&mut self) {
        if self.save_need != SaveNeed::None {
            let text = self.nodes_conf();
            self.outputs.push_back(Output::Save { text, sync: self.save_need == SaveNeed::Synced });
            self.save_need = SaveNeed::None;
            self.next_gathered_save = self.now.mono.plus_us(CRON_US);
            let claim = ClaimVersion::of(self.nodes.myself());
            if claim.exceeds(self.saved_claim) {
                self.emit_event(Event::ClaimChanged);
            }
            self.saved_claim = claim;
        }
    }

    fn emit_event(&mut self, event: Event) {
        self.outputs.push_back(Output::Event(event));
    }

    /// Runs at the end of each call: recomputes the derived state and emits events for the server. It also queues a due
    /// write of nodes.conf, and broadcasts any change of this node's role or status.
    fn finish_call(&mut self) {
        if self.needs_state_update {
            self.needs_state_update = false;
            // If the peer of a slot migration has failed over, the migration continues with its successor.
            self.follow_open_slots();
            self.update_state();
            self.emit_lost_slots();
            self.emit_role_change();
            self.update_served();
            self.has_stale_pongs = true;
        }
        if self.save_need > SaveNeed::Batched || self.now.mono >= self.next_gathered_save {
            self.queue_pending_save();
        }
        assert!(self.last_vote_epoch <= self.current_epoch, "no vote in a future epoch");
        let flags = self.own_status().flags;
        if self.needs_broadcast || flags != self.announced {
            self.needs_broadcast = false;
            self.announced = flags;
            let nodes = self.linked_nodes();
            self.send_pongs(&nodes);
        }
    }

    /// The slots that this node's shard owns.
    pub fn shard_slots(&self) -> SlotSet {
        let master = self.nodes.my_master().and_then(|master| self.nodes.get(master));
        master.map(|master| master.slots.clone()).unwrap_or_default()
    }

    /// Reports the slots that this shard has lost since the last call.
    fn emit_lost_slots(&mut self) {
        let slots = self.shard_slots();
        if slots == self.reported_slots {
            return;
        }
        let lost = self.reported_slots.without(&slots);
        self.reported_slots = slots;
        if let Some(offset) = self.master_node().map(|master| master.repl_offset) {
            self.slot_loss_offsets.extend(lost.iter().map(|slot| (slot, offset)));
        }
        // The keys of a slot are deleted only if another master owns it. An unassigned slot keeps its keys.
        let (taken, free): (Vec<Slot>, Vec<Slot>) = lost.iter().partition(|slot| self.nodes.owner(*slot).is_some());
        if !taken.is_empty() {
            // A replica receives the deletions from its master.
            let delete_keys = self.nodes.myself().is_master();
            self.emit_event(Event::SlotsLost { slots: Box::new(taken.into_iter().collect()), delete_keys });
        }
        if !free.is_empty() {
            self.emit_event(Event::SlotsLost { slots: Box::new(free.into_iter().collect()), delete_keys: false });
        }
    }

    /// Reports a promotion, another master, or a new address of the master. A master without an address is not
    /// reported.
    fn emit_role_change(&mut self) {
        let myself = self.nodes.myself();
        let role = if myself.is_master() {
            Role::Master
        } else {
            let master = myself.master.and_then(|master| self.nodes.get(master));
            let Some(master) = master.filter(|master| !master.address.ip.is_empty()) else { return };
            let address = &master.address;
            let port = if self.settings.tls_replication { address.tls_port } else { address.port };
            Role::ReplicaOf { id: master.id, host: address.ip.clone(), port }
        };
        if role == self.reported_role {
            return;
        }
        let former = std::mem::replace(&mut self.reported_role, role.clone());
        self.emit_event(match role {
            Role::Master => Event::Promoted,
            Role::ReplicaOf { id, host, port } => {
                let has_moved = matches!(former, Role::ReplicaOf { id: former_id, .. } if former_id == id);
                Event::Replicate { host, port, has_moved }
            }
        });
    }

    /// Recomputes the slot sets behind `serves` and `serves_reads`. Both are empty while the cluster is down.
    fn update_served(&mut self) {
        self.served = SlotSet::default();
        self.served_reads = SlotSet::default();
        if self.state.is_ok && self.nodes.myself().is_master() {
            assert!(self.may_serve(), "a master in doubt serves nothing");
            self.served = self.nodes.myself().slots.clone();
            for slot in self.migrating.keys() {
                self.served.remove(*slot);
            }
        } else if self.state.is_ok {
            self.served_reads = self.shard_slots();
            for slot in self.migrating.keys() {
                self.served_reads.remove(*slot);
            }
        }
    }

    /// Can a request for this slot be served without further checks? True if this node owns the slot, the slot is not
    /// migrating, and the cluster is up.
    #[inline]
    pub fn serves(&self, slot: Slot) -> bool {
        self.served.has(slot)
    }

    /// Can a READONLY connection's read be served without further checks? True on the replicas of the slot's master.
    #[inline]
    pub fn serves_reads(&self, slot: Slot) -> bool {
        self.served_reads.has(slot)
    }

    /// Does the cluster serve keys?
    pub fn is_ok(&self) -> bool {
        self.state.is_ok
    }

    /// Is this a replica that does not have the data of its shard yet?
    pub fn is_loading(&self, key: NodeKey) -> bool {
        let offset = |node: &Node| if key == MYSELF { self.my_offset() } else { node.repl_offset };
        self.nodes.get(key).is_some_and(|node| node.is_replica() && offset(node) == 0)
    }

    /// The highest epoch that this node knows of.
    pub fn current_epoch(&self) -> u64 {
        self.current_epoch
    }

    /// Sets this node's internal secret from the output of a cryptographic generator.
    pub fn set_secret(&mut self, random: &[u8; node::ID_BYTES / 2]) {
        self.secret = NodeId::parse(hex::encode(random).as_bytes());
    }

    /// The internal secret with which this node authenticates to a Redis 8 node. It is `NodeId::ZERO` if the secret is
    /// not set, or is not shared because `cluster-bus-secret` is configured. A secret has the format of a node ID.
    pub fn secret(&self) -> &NodeId {
        match &self.secret {
            Some(secret) if self.settings.shares_internal_secret => secret,
            _ => &NodeId::ZERO,
        }
    }

    /// All internal secrets with which a Redis 8 node may authenticate to this node. There can be several, because each
    /// node uses its own until all converge on the smallest.
    pub fn secrets(&self) -> impl Iterator<Item = &NodeId> {
        let known = self.nodes.iter().filter_map(|(_, node)| node.secret.as_ref()).chain(&self.secret);
        known.filter(|_| self.settings.shares_internal_secret)
    }

    /// All nodes and their slots.
    pub fn nodes(&self) -> &Nodes {
        &self.nodes
    }

    /// The node to which `slot` is migrating, if any.
    pub fn migrating_to(&self, slot: Slot) -> Option<&Node> {
        self.migrating.get(&slot).and_then(|key| self.nodes.get(*key))
    }

    /// The node from which this slot is being imported.
    pub fn importing_from(&self, slot: Slot) -> Option<&Node> {
        self.importing.get(&slot).and_then(|key| self.nodes.get(*key))
    }

    /// Panics if the state is inconsistent.
    pub fn check_invariants(&self) {
        self.nodes.check_invariants();
        self.check_authority_invariants();
        let myself = self.nodes.myself();
        assert!(myself.is_master() != myself.is_replica(), "a node is a master or a replica");
        assert!(myself.is_master() || myself.slot_count == 0, "a replica owns slots");
        assert!(self.last_vote_epoch <= self.current_epoch, "a vote in an epoch to come");
        assert!(
            self.migrating.keys().all(|slot| self.nodes.is_in_own_shard(*slot)),
            "another shard's slot is migrating"
        );
    }
}

fn link_id(number: u64) -> LinkId {
    LinkId { owner: LinkOwner::Bus, number }
}
