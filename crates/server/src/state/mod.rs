//! The server's state: the state of each subsystem, the clients, and the contexts that handlers see. Apart from
//! the proxy's state machine, logic beyond bookkeeping is in `service`, `dispatch` and `commands`. Called by those
//! modules and by `node`.

pub(crate) mod access_feed;
pub mod apply;
pub mod audit;
mod buffer_memory;
mod candidates;
mod capacity;
mod certificates;
pub mod client;
pub(crate) mod cluster_compatibility;
mod command;
mod config_origin;
pub mod config_rewrite;
pub mod context;
pub(crate) mod defrag_progress;
pub(crate) mod disk_stall;
pub mod exec_conditions;
pub mod exposure;
pub mod external_users;
pub(crate) mod memory;
pub mod metrics;
pub(crate) mod migrate;
pub mod next_start;
pub(crate) mod older_replicas;
mod overload;
pub(crate) mod paid_defrag;
pub mod peer;
pub mod permission;
pub(crate) mod pressure;
pub(crate) mod propagation;
pub mod proxy;
pub(crate) mod replication_state;
mod scan_cursor;
pub(crate) mod scripting;
pub(crate) mod search;
pub(crate) mod secrets;
pub(crate) mod sentinel_group;
pub(crate) mod sliced;
pub(crate) mod slot_migration;
pub mod slot_transfer;
pub(crate) mod sync_replication;
mod table;
mod tls_sessions;
pub(crate) mod uploads;
mod workers;

pub use capacity::shrink_tables;
pub use certificates::{Certificate, Certificates};
pub use client::blocking::{Blocking, SlotChange};
pub use client::pause::{Pause, PauseCause};
pub use client::{Block, Client, ClientFlags, ClientId, ClientIndex, Clients, ReplicaWait, TimeoutReply};
pub use command::{Command, CommandResult, Handler, Outcome, WaitReason};
pub use context::{DataContext, ServerContext};
pub use memory::{CONSOLE_BYTES, Usage};
pub use metrics::stats::Stats;
pub use migrate::{Target, Transfer};
pub use overload::{Lane, Ticket, UserIndex};
pub use propagation::Propagation;
pub use scan_cursor::parse_scan_cursor;
pub use scripting::{Freeing, ScriptRequest, Scripting};
pub use sliced::{Header, SLICED_ELEMENTS_MIN, SlicedReply, Step};
pub use slot_migration::{MigrationProgress, MoveState, SlotMigration};
pub use sync_replication::State;
pub use table::{CommandEntry, CommandId, CommandTable, KeyPlace};
pub use tls_sessions::{TLS_SESSION_BYTES, tls_session_bytes_max};
pub use workers::LongWork;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::acl::Acl;
use crate::base::one_line::is_line_break;
use crate::base::{Charge, CommitEpoch, Host, LinkId, MonoTime, Now, PropagationOffset, Rng};
use crate::cluster::{Cluster, NodeFlags, NodeId};
use crate::config::{Config, SlotStats};
use crate::keyspace::{DbIndex, Keyspace, OnDue, SizeHistograms};
use crate::persistence::Persistence;
use crate::pubsub::Pubsub;
use crate::replication::Replication;
use crate::replication::replicas::Replica;
use crate::replication::sync_replication::Rule;
use crate::resp::Output;
use crate::sentinel::Sentinel;
use crate::storage::{Shared, alloc};
use crate::time_share::Overrun;
use crate::tracking::Tracking;

/// The version of Redis whose replies, files and protocol this server follows.
pub const REDIS_VERSION: &str = "8.12.0";
/// The first Valkey version that has all of Valkey's types that this server has. Files of Valkey's format record it,
/// and a Valkey master chooses the format of a replica's snapshot by it.
pub const VALKEY_VERSION: &str = "9.2.0";

/// Facts about this process that are known from its start.
#[derive(Clone, Debug, Default)]
pub struct Identity {
    /// 40 hexadecimal digits, new at each start.
    pub run_id: String,
    pub process_id: u32,
    pub executable: String,
    /// Absolute path of the configuration file; empty without one.
    pub config_file: String,
    pub started: MonoTime,
    /// The supervisor of the process, as INFO's process_supervised names it.
    pub supervised: &'static str,
    /// The operating system, as DEBUG's and INFO's `os` line shows it.
    pub os: String,
    /// The source of the monotonic clock, as INFO's monotonic_clock names it.
    pub monotonic_clock: String,
}

/// An I/O operation that the node asks the reactor to perform.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// Close this connection. With `flush` the client's output is sent first.
    Close { client: ClientId, flush: bool },
    /// Exit the process.
    Exit { code: u8 },
    /// Open a link to another server. `Node::link_opened` or `Node::link_closed` follows.
    Connect { link: LinkId, host: String, port: u16, is_tls: bool },
    /// Send these bytes on a link.
    Send { link: LinkId, bytes: Vec<u8> },
    /// Close a link. With `flush` all bytes given to it are sent first.
    CloseLink { link: LinkId, flush: bool },
}

/// The progress of a shutdown.
#[derive(Debug, Default)]
pub struct Shutdown {
    /// The requested shutdown, until it is executed.
    pub requested: Option<ShutdownRequest>,
    /// A shutdown that a signal has requested and cron has not started yet. SHUTDOWN ABORT can still cancel it.
    pub signaled: Option<ShutdownRequest>,
    /// The shutdown that waits until replicas have caught up.
    pub wait: Option<ShutdownWait>,
    /// Has the server stopped serving clients? See `stop_serving`.
    pub is_over: bool,
}

/// The options of a shutdown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShutdownRequest {
    pub nosave: bool,
    pub save: bool,
    pub now: bool,
    pub force: bool,
    /// A failover was requested explicitly.
    pub failover: bool,
    /// `cluster-failover-on-shutdown` applies.
    pub failover_by_default: bool,
    /// The shutdown is refused if the server still owns slots (SAFE).
    pub safe: bool,
    pub abort: bool,
}

/// A shutdown that waits for replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShutdownWait {
    /// The latest request.
    pub(crate) request: ShutdownRequest,
    /// When the server shuts down even if its replicas have not caught up.
    pub(crate) until: MonoTime,
    /// The state of this cluster node's failover.
    pub(crate) hand_over: HandOver,
}

/// The progress of a graceful failover before a node shuts down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HandOver {
    /// No failover: the node keeps its slots.
    None,
    /// Waiting for a replica to finish its full sync.
    AwaitingSync,
    /// A replica was asked to take over.
    Asked,
    /// A replica owns the slots. Clients are redirected until this time, and then disconnected.
    Done(MonoTime),
}

/// The progress of eviction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Eviction {
    /// Microseconds spent on eviction in this turn.
    pub spent_us: u64,
    /// As long as the allocator's total is at most this value, the dataset is known to be within its limit. Every turn
    /// resets the value to the dataset's limit, because working memory may have been freed.
    pub safe_below: usize,
    /// Bytes in use if eviction last stopped above `maxmemory` although more keys could be evicted; 0 otherwise.
    pub left_over: usize,
    /// Since when memory has been above `maxmemory` although more keys could be evicted.
    pub over_since: Option<MonoTime>,
    /// Whether memory was over the limit with nothing left to evict when the current request arrived. It is decided
    /// once per request, and applies to all commands of a script or transaction.
    pub(crate) is_exhausted: bool,
}

/// Switches that DEBUG sets, for tests.
#[derive(Clone, Copy, Debug)]
pub struct DebugSwitches {
    pub active_expire: bool,
    pub pause_cron: bool,
    /// Does this replica stop its process before it requests the stream in a dual-channel sync?
    pub pause_before_stream: bool,
    pub skip_checksum_validation: bool,
    pub quicklist_packed_threshold: usize,
    pub disable_deny_scripts: bool,
    /// Milliseconds between resets of the reply buffers' peaks; -1: never. Set by DEBUG REPLYBUFFER.
    pub replybuffer_peak_reset_ms: i64,
    pub replybuffer_resizing: bool,
    /// Microseconds to sleep before each write of the append-only file.
    pub aof_flush_sleep_us: u64,
    /// The rule of synchronous replication that the simulator has disabled. No command sets it.
    pub broken_rule: Option<Rule>,
    /// Whether cron calls `Server::check_invariants` even in a build without debug assertions.
    pub checks_invariants: bool,
}

impl DebugSwitches {
    /// Whether this rule of synchronous replication is enabled.
    #[inline]
    pub(crate) fn keeps(&self, rule: Rule) -> bool {
        self.broken_rule != Some(rule)
    }
}

impl Default for DebugSwitches {
    fn default() -> DebugSwitches {
        DebugSwitches {
            active_expire: true,
            pause_cron: false,
            pause_before_stream: false,
            skip_checksum_validation: false,
            quicklist_packed_threshold: 0,
            disable_deny_scripts: false,
            replybuffer_peak_reset_ms: 5000,
            replybuffer_resizing: true,
            aof_flush_sleep_us: 0,
            broken_rule: None,
            checks_invariants: false,
        }
    }
}

/// Clients that wait for something other than a key.
#[derive(Default)]
pub struct Waiters {
    /// Clients that wait for the AOF background job, in arrival order, each with the total number of operations that
    /// the job must have executed.
    pub(crate) aof_orders: VecDeque<(u64, ClientId)>,
    /// Clients that wait for their writes to be synced (WAITAOF), with the propagation offset that must be durable.
    pub fsync: BTreeSet<(PropagationOffset, ClientId)>,
    /// Clients that wait for replicas to have their writes (WAIT, WAITAOF).
    pub replicas: BTreeMap<ClientId, ReplicaWait>,
    /// Slot changes that wait for the replicas' acknowledgements.
    pub(crate) slot_changes: Vec<SlotChange>,
    /// Clients whose request has been postponed. Some may have resumed since.
    pub postponed: BTreeSet<ClientId>,
    /// Clients that wait for lazy freeing, in arrival order, each with the total number of values that must have been
    /// freed.
    pub awaiting_freed: VecDeque<(u64, ClientId)>,
    /// Clients that wait for their cluster changes to be saved to nodes.conf, in order. The number identifies the
    /// version of the file that holds the change; None until that version is generated.
    pub awaiting_nodes_conf: VecDeque<(Option<u64>, ClientId)>,
    /// Clients that have output held back.
    pub held: Vec<ClientIndex>,
    /// Clients that stopped waiting, and whose further requests must be executed.
    pub unblocked: Vec<ClientId>,
}

impl Waiters {
    /// Removes a client whose wait has ended.
    fn remove(&mut self, id: ClientId, reply: TimeoutReply) {
        self.replicas.remove(&id);
        if let TimeoutReply::Synced { offset } = reply {
            self.fsync.remove(&(offset, id));
        }
        for change in &mut self.slot_changes {
            change.is_abandoned |= change.client == id;
        }
    }
}

/// The whole state of one server.
pub struct Server {
    pub config: Config,
    pub keyspace: Keyspace,
    pub commands: CommandTable,
    pub clients: Clients,
    pub pubsub: Pubsub,
    pub acl: Acl,
    pub tracking: Tracking,
    /// This node's view of its cluster; None if cluster mode is off.
    pub cluster: Option<Box<Cluster>>,
    /// The Sentinel state, if this process is a sentinel. It has no dataset then.
    pub sentinel: Option<Box<Sentinel>>,
    pub blocking: Blocking,
    pub scripting: scripting::Scripting,
    pub compatibility: cluster_compatibility::CompatibilityCheck,
    pub watches: client::watch::Watches,
    pub propagation: Propagation,
    pub replication: Replication,
    /// Synchronous replication, if this node takes any part in it.
    pub sync_replication: Option<Box<sync_replication::SyncReplication>>,
    /// The state of MIGRATE.
    pub migrations: migrate::Migrations,
    /// Atomic slot migrations from or to other masters.
    pub slot_moves: slot_migration::SlotMigrations,
    /// Whether client writes may be refused or postponed: because this is a replica, min-replicas-to-write or
    /// sync-replication is set, or keys are being migrated.
    pub limits_writes: bool,
    pub persistence: Persistence,
    pub stats: Stats,
    pub metrics: metrics::Metrics,
    pub waiters: Waiters,
    /// Clients in MONITOR.
    pub monitors: Vec<ClientId>,
    pub pause: Pause,
    pub overload: overload::Overload,
    pub memory: memory::Memory,
    pub debug: DebugSwitches,
    pub identity: Identity,
    pub certificates: certificates::Certificates,
    pub host: Box<dyn Host>,
    pub rng: Rng,
    /// The clocks as read at the start of the turn or of the running command.
    pub now: Now,
    /// The monotonic clock at the end of the last command, in microseconds.
    pub clock_us: u64,
    pub actions: Vec<Action>,
    /// Clients whose output is to be written at the end of the turn.
    pub pending_writes: Vec<ClientIndex>,
    /// Replies that other threads compute.
    pub long_works: workers::LongWorks,
    /// Search commands in progress, and their cursors and links.
    pub search: search::Search,
    pub proxy: proxy::Proxy,
    /// Large replies that are being serialized.
    pub sliced_replies: sliced::SlicedReplies,
    pub replication_state: replication_state::ReplicationState,
    pub config_origin: config_origin::ConfigOrigin,
    pub shutdown: Shutdown,
    /// The input of the time budgets.
    pub overrun: Overrun,
    pub disk_stall: disk_stall::DiskStall,
    /// Set by the program if `audit-log` is configured.
    pub audit_log: Option<std::sync::Arc<audit::AuditLog>>,
    /// The reply to COMMAND in RESP2 and RESP3, once a client has asked for it.
    pub command_replies: [Option<(Shared<Vec<u8>>, Charge)>; 2],
}

impl Server {
    /// Stops executing requests, either because the final save is done or because the data is incomplete. Replies that
    /// are already buffered are still sent, and then the connections close.
    pub(crate) fn stop_serving(&mut self) {
        self.shutdown.is_over = true;
        for id in self.clients.ids() {
            if let Some(client) = self.clients.get_mut(id) {
                client.flags = client.flags.or(ClientFlags::CLOSING);
            }
        }
    }

    /// The version of Redis that INFO and HELLO name.
    pub fn redis_version(&self) -> Cow<'_, str> {
        match &self.config.redis_version[..] {
            b"" => REDIS_VERSION.into(),
            version => String::from_utf8_lossy(version),
        }
    }

    /// The server's mode, as INFO's redis_mode and HELLO report it.
    pub fn mode(&self) -> &'static str {
        match (&self.sentinel, &self.cluster) {
            (Some(_), _) => "sentinel",
            (None, Some(_)) => "cluster",
            (None, None) => "standalone",
        }
    }

    /// Exits the process. Data files stay as they are.
    pub fn exit(&mut self, code: u8) {
        self.stop_serving();
        self.actions.push(Action::Exit { code });
    }

    /// Asks the reactor to close this connection. No further requests of the client are executed. With `flush`, its
    /// pending output is sent first; a later call without `flush` discards any output that is still unsent.
    pub fn close_client(&mut self, id: ClientId, flush: bool) {
        self.clients.close(&mut self.actions, id, flush);
    }

    /// Adds a client to the list for the next write step.
    pub fn schedule_write(&mut self, index: ClientIndex) {
        self.clients.schedule_write(&mut self.pending_writes, index);
    }

    /// Holds back a client's output from `position` on until `epoch` is released.
    pub(crate) fn hold_output(&mut self, index: ClientIndex, position: u64, epoch: CommitEpoch) {
        debug_assert!(epoch <= self.propagation.epoch(), "a reply waits for no future epoch");
        let Some(client) = self.clients.at(index) else { return };
        if client.holds.is_empty() {
            self.waiters.held.push(index);
        }
        if client.holds.back().is_none_or(|&(_, last)| last < epoch) {
            client.holds.push_back((position, epoch));
        }
    }

    /// If any output after `position` is held back, holds back everything from `position` on.
    pub(crate) fn hold_whole(&mut self, index: ClientIndex, position: u64) {
        let Some(client) = self.clients.at(index) else { return };
        if let Some(hold) = client.holds.iter_mut().find(|(at, _)| *at >= position) {
            hold.0 = position;
        }
    }

    /// Recomputes `limits_writes`, and sets how expired keys are treated. A replica hides expired keys until its master
    /// deletes them. They are also hidden, not deleted, while writes are paused and in `import-mode`. During loading,
    /// commands see them as if they had no expiry.
    pub(crate) fn update_write_restrictions(&mut self) {
        if self.is_replica() {
            self.keyspace.clear_leases(None);
        }
        let hides = self.may_delete_nothing() || self.slot_moves.is_handing_over() || self.config.import_mode;
        self.keyspace.policy.on_due = match &self.persistence.loading {
            Some(loading) if !loading.serves() => OnDue::Ignore,
            _ if hides => OnDue::Hide,
            _ => OnDue::Delete,
        };
        self.limits_writes = self.must_limit_writes();
        if self.replication.master.is_some() || self.persistence.loading.is_some() {
            // Replayed writes are never refused.
            self.replication_state.older_replicas.known.clear();
        }
    }

    /// The online replicas, except those that the cluster has flagged as failed. The link of a frozen or vanished
    /// replica stays open until `repl-timeout`.
    pub(crate) fn working_replicas(&self) -> impl Iterator<Item = &Replica> {
        let node_of = |replica: &Replica| {
            let nodes = self.cluster.as_ref()?.nodes();
            nodes.get(nodes.find(&NodeId::parse(&replica.node_id)?)?)
        };
        let replicas = self.replication.replicas.iter().map(|(_, replica)| replica);
        replicas.filter(move |replica| {
            replica.is_online() && node_of(replica).is_none_or(|node| !node.flags.has(NodeFlags::FAIL))
        })
    }

    /// Runs a step of `INFO keysizes`.
    pub fn with_size_histograms(&mut self, step: fn(&mut SizeHistograms, &Keyspace)) {
        let (flushes, known) = std::mem::take(&mut self.metrics.size_histograms);
        let mut histograms = if flushes == self.keyspace.flushes() { known } else { SizeHistograms::default() };
        let measures_slot_memory =
            self.cluster.is_some() && self.config.cluster_slot_stats_enabled.contains(SlotStats::MEM);
        histograms.measures_memory = self.config.key_memory_histograms || measures_slot_memory;
        step(&mut histograms, &self.keyspace);
        self.metrics.size_histograms = (self.keyspace.flushes(), histograms);
    }

    /// Raises the peak of the memory usage to `used`.
    pub fn note_used_memory(&mut self, used: usize) {
        if used > self.stats.peak_memory {
            self.stats.peak_memory = used;
            self.stats.peak_memory_time = self.now.unix().seconds();
        }
    }

    /// Whether expired keys of every slot must stay.
    pub(crate) fn may_delete_nothing(&self) -> bool {
        self.pause.until.is_some() || self.replication.master.is_some() || self.is_fenced()
    }

    /// The value that `limits_writes` caches. Call `update_write_restrictions` after changing any of these conditions.
    pub(crate) fn must_limit_writes(&self) -> bool {
        self.replication.master.is_some()
            || self.config.min_replicas_to_write > 0
            || self.migrations.in_flight.has_any()
            || !self.migrations.repairs.is_empty()
            || !self.search.holds.is_empty()
            || self.sync_replication.as_ref().is_some_and(|sync| sync.admission.is_limited)
            || self.slot_moves.is_handing_over()
    }

    /// Compares cached and redundant state with its recomputation. Cron calls it in development builds and in tests.
    pub fn check_invariants(&self) {
        assert_eq!(self.limits_writes, self.must_limit_writes(), "limits_writes is current");
        self.clients.check_invariants();
        self.overload.users.check_invariants(self.clients.iter());
        if let Some(sync) = self.sync_replication.as_deref() {
            assert!(!sync.is_leading || !self.is_replica(), "only a master leads an in-sync set");
        }
    }

    /// Whether this server is a replica.
    #[inline]
    pub fn is_replica(&self) -> bool {
        self.replication.is_replica()
    }

    /// The database that the replication stream has selected.
    pub(crate) fn stream_db(&self) -> Option<DbIndex> {
        match &self.replication.master {
            Some(master) => Some(DbIndex(master.db)),
            None => self.propagation.selected(),
        }
    }

    /// Reads the clocks again within a turn, after work that may have taken a while.
    pub fn catch_up_clocks(&mut self) {
        let elapsed = self.host.mono_us().saturating_sub(self.now.mono.0);
        self.now.mono = self.now.mono.plus_us(elapsed);
        self.now.unix_us = self.now.unix_us.saturating_add_unsigned(elapsed);
        self.keyspace.now = self.now.unix();
    }

    /// The `used_memory` field of INFO. It excludes values copied for a running snapshot, as in Redis, where the forked
    /// child process holds them.
    pub fn used_memory(&self) -> usize {
        let aside =
            self.memory.pooled_bytes + self.keyspace.snapshot_bytes_in_flight() + self.slot_moves.waiting_bytes();
        alloc::used_memory().saturating_sub(aside)
    }
}

impl Clients {
    /// See `Server::close_client`.
    pub(crate) fn close(&mut self, actions: &mut Vec<Action>, id: ClientId, flush: bool) {
        if let Some(client) = self.get_mut(id)
            && !(flush && client.flags.has(ClientFlags::CLOSING))
        {
            client.flags = client.flags.or(ClientFlags::CLOSING);
            if flush {
                client.flags = client.flags.or(ClientFlags::FLUSHING);
            } else {
                client.flags = client.flags.without(ClientFlags::FLUSHING);
                client.out = Output::default();
                client.deferred = None;
            }
            actions.push(Action::Close { client: id, flush });
            if let Some(index) = self.index_of(id) {
                self.recount_output(index);
            }
        }
    }

    /// See `Server::schedule_write`.
    #[inline]
    pub(crate) fn schedule_write(&mut self, pending_writes: &mut Vec<ClientIndex>, index: ClientIndex) {
        if self.at(index).is_some_and(|client| !std::mem::replace(&mut client.pending_write, true)) {
            pending_writes.push(index);
        }
    }

    /// See `Server::replica_ip`.
    pub(crate) fn replica_ip<'a>(&'a self, replication: &'a Replication, client: ClientId) -> &'a str {
        let announced = replication.replicas.get(client.0).map_or("", |replica| replica.announced_ip.as_str());
        // A text with a line break is no address, and would add lines to INFO.
        if !announced.is_empty() && !announced.contains(is_line_break) {
            return announced;
        }
        let addr = self.get(client).map_or("", |client| client.addr.as_str());
        // The address may be the path of a Unix socket.
        let addr = addr.split(is_line_break).next().unwrap_or_default();
        client::address::ip_of(addr).unwrap_or(addr)
    }
}
