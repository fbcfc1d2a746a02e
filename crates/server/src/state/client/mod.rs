//! The state of a client connection: settings, subscriptions, buffers and blocking state. The socket itself belongs to
//! the reactor. Used by all higher layers.

pub(crate) mod address;
pub(crate) mod blocking;
pub(crate) mod closing;
pub mod describe;
mod fieldset;
mod identity;
mod input;
pub mod messages;
pub(crate) mod output;
pub(super) mod pause;
mod queued;
mod rare;
mod stalled;
pub mod tracking;
pub mod transaction;
mod usage;
pub mod wake;
pub(crate) mod watch;

use std::collections::{BTreeSet, VecDeque};

use crate::base::bits::bits;
use crate::base::{CommitEpoch, MonoTime, PropagationOffset, shrink_slots};
use crate::cluster::ClientTransport;
use crate::keyspace::DbIndex;
use crate::pubsub::Subscriptions;
use crate::resp::{Output, Proto};
use crate::storage::Incoming;

use super::overload::{Consumption, UserIndex};
use super::table::CommandId;
use super::workers::Prepared;
pub use address::ip_of;
use blocking::Blocked;
pub use blocking::{Block, ReplicaWait, TimeoutReply, WaitPlace};
pub use fieldset::Fieldset;
pub(crate) use fieldset::Fieldsets;
pub use input::Partial;
pub use queued::{Queued, QueuedRead};
use rare::RareState;
use tracking::TrackingOptions;
pub use usage::ClientUsage;
pub use watch::Watched;
use watch::WatchedKey;

/// An I/O thread reports that it has written a client's output only if the output exceeds this many bytes, so short
/// replies cause no report.
pub const UNREPORTED_BYTES_MAX: usize = 16 * 1024;

/// The ID of a client. A process never reuses an ID.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientId(pub u64);

/// A client's position in `Clients`, for lookups in constant time. Unlike a `ClientId`, it is reused as soon as the client
/// has disconnected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientIndex(pub u32);

impl ClientIndex {
    /// The index into a table with one entry per client.
    #[inline]
    pub const fn as_usize(self) -> usize {
        self.0 as usize
    }
}

/// The name that the web console gives its connections in HELLO, which needs no ACL permission.
pub const CONSOLE_CLIENT_NAME: &str = "russet-console";

bits! {
    /// The kind and state of a client, with the letters that CLIENT LIST shows.
    ClientFlags: u64 {
        MONITOR = 0, "O";
        PUBSUB = 1, "P";
        MULTI = 2, "x";
        BLOCKED = 3, "b";
        DIRTY_CAS = 4, "d";
        CLOSE_AFTER_REPLY = 5, "c";
        CLOSING = 6, "A";
        UNIX_SOCKET = 7, "U";
        NO_EVICT = 8, "e";
        NO_TOUCH = 9, "T";
        DIRTY_EXEC = 10, "";
        REPLY_OFF = 11, "";
        REPLY_SKIP_NEXT = 12, "";
        REPLY_SKIP = 13, "";
        AUTHENTICATED = 14, "";
        PAUSED = 15, "";
        DENY_BLOCKING = 16, "";
        PROTOCOL_ERROR = 17, "";
        INPUT_LEFT = 18, "";
        RESTRICTED = 19, "";
        TRACKING = 20, "t";
        TRACKING_BROKEN = 21, "R";
        TRACKING_BCAST = 22, "B";
        SCRIPT = 23, "";
        READONLY = 24, "r";
        ASKING = 25, "";
        ASKED = 26, "";
        TLS = 27, "";
        REPLICA = 28, "S";
        MASTER = 29, "M";
        SLOT_SOURCE = 30, "i";
        SLOT_TARGET = 31, "E";
        FLUSHING = 32, "";
        OUTPUT_PAUSED = 33, "";
        DELAYED = 34, "";
        QUEUED = 35, "";
        READ_PAUSED = 36, "";
        RATE_LIMITED = 37, "";
        EOF = 38, "";
        DETACHED = 39, "";
        ASYNC_REPLICATION = 40, "";
        PRIORITY = 41, "";
        YIELDING = 42, "";
        EOF_IN_PAUSE = 43, "";
        PROXY = 44, "";
        PROXY_LINK = 45, "";
        PROXY_GUARDED = 46, "";
    }
    unnamed {
        /// A write waits among the requests of a client whose output is paused.
        WRITE_WAITS = 47;
        /// A link from another node's proxy port, authenticated as a user who may run ACL SETUSER.
        TRUSTED_LINK = 48;
        /// The internal client that replays the commands of a file.
        LOADER = 49;
        /// The client is being closed to free its socket buffers. That needs a TCP reset, because after a plain close the
        /// kernel keeps the unsent bytes.
        MUST_RESET = 50;
        /// The scripts of this proxy link return their messages to the proxy, which publishes them.
        RETURNS_MESSAGES = 51;
        /// `CLIENT IMPORT-SOURCE`: in `import-mode`, the client sees expired keys.
        IMPORT_SOURCE = 52;
        /// The long arguments of the current request are discarded, because they could never fit.
        OVERSIZED_REQUEST = 53;
        /// The client's current upload has had to wait.
        UPLOAD_WAITED = 54;
        /// The kernel does not enlarge the receive buffer of the client's socket.
        BUFFER_FROZEN = 55;
        /// The client's name is `CONSOLE_CLIENT_NAME`. Its reads are not hits, misses, accesses or load on hot keys.
        CONSOLE = 56;
        /// `DEBUG MARK-INTERNAL-CLIENT`: the client may send the commands with `Properties::REPLAY_ONLY`.
        REPLAYS = 57;
    }
}

impl ClientFlags {
    /// The client is another server: a replica, the master, or a node of the cluster.
    pub const PEER: ClientFlags =
        ClientFlags::REPLICA.or(ClientFlags::MASTER).or(ClientFlags::SLOT_SOURCE).or(ClientFlags::SLOT_TARGET);

    /// The flags that are set in both `self` and `others`.
    pub const fn of(self, others: ClientFlags) -> ClientFlags {
        ClientFlags(self.0 & others.0)
    }

    /// These flags without `other`.
    pub const fn without(self, other: ClientFlags) -> ClientFlags {
        ClientFlags(self.0 & !other.0)
    }
}

/// A command queued by MULTI.
#[derive(Clone, Debug)]
pub(crate) struct QueuedCommand {
    /// The command.
    pub(crate) id: CommandId,
    /// The request.
    pub(crate) argv: Vec<Vec<u8>>,
}

/// A transaction between MULTI and EXEC.
#[derive(Clone, Debug, Default)]
pub struct MultiState {
    /// The commands queued so far.
    pub(crate) queue: Vec<QueuedCommand>,
    /// The total length of the queued commands' arguments.
    pub(crate) bytes: usize,
    /// The allocated size of the arguments.
    pub(crate) allocated: usize,
    /// The database of the last queued SELECT, if the client is restricted by ACL rules.
    pub(crate) selected: Option<DbIndex>,
}

/// A connection.
#[derive(Debug, Default)]
pub struct Client {
    pub id: ClientId,
    pub db: DbIndex,
    pub proto: Proto,
    /// The client's RESP version, saved while the client runs a script. During the script, `proto` holds the version
    /// for the script's calls.
    pub own_proto: Option<Proto>,
    pub flags: ClientFlags,
    pub out: Output,
    pub partial: Option<Box<Partial>>,
    /// Input that follows `partial` and is waiting in the overload scheduler.
    pub queued: Option<Box<Queued>>,
    pub multi: Option<Box<MultiState>>,
    pub watched: Vec<WatchedKey>,
    pub subscriptions: Option<Box<Subscriptions>>,
    pub blocked: Option<Box<Blocked>>,
    pub tracking: Option<Box<TrackingOptions>>,
    /// The sets of field names that HIMPORT PREPARE has defined.
    pub fieldsets: Option<Box<Fieldsets>>,
    /// The result of the work that another thread does for the current request.
    pub prepared: Option<Prepared>,
    /// Does the client follow a replica's REDIRECT to the master (CLIENT CAPA)?
    pub capa_redirect: bool,
    /// Was the client authenticated before a RESET?
    pub was_authenticated: bool,
    /// Has the client ever used CLIENT TRACKING?
    pub has_tracked: bool,
    pub name: Vec<u8>,
    pub lib_name: Vec<u8>,
    pub lib_ver: Vec<u8>,
    pub user: Vec<u8>,
    pub user_index: UserIndex,
    /// The commands and bytes of this client that have already been charged to its user's rate limit.
    pub charged: Consumption,
    pub addr: String,
    pub laddr: String,
    pub fd: i64,
    pub created: MonoTime,
    pub last_interaction: MonoTime,
    pub last_command: Option<CommandId>,
    pub net_input_bytes: u64,
    pub net_output_bytes: u64,
    pub commands_processed: u64,
    /// The reads from the client's socket.
    pub read_events: u64,
    /// The time slices in which requests of the client were executed, and the number of those requests.
    pub pipelines: u64,
    pub pipelined_requests: u64,
    /// Messages that arrived while the client's transaction ran. They are sent after the whole reply of EXEC.
    pub deferred: Option<Box<Output>>,
    /// The length in bytes of the running request, and the total length of its arguments alone. Set only while CLIENT
    /// LIST or CLIENT INFO writes its reply.
    pub request_bytes: (usize, usize),
    /// When the client's output first exceeded the soft limit.
    pub soft_limit_since: Option<MonoTime>,
    /// The amount that this client currently contributes to the total that `maxmemory-clients` limits.
    pub counted_memory: usize,
    /// This client's contribution to `Clients::usage`.
    pub usage: ClientUsage,
    /// The output position at which the client's unsent output is next checked against its budget.
    pub next_output_check: u64,
    /// An upper bound on the bytes of push messages in the client's output.
    pub unread_pushes: usize,
    /// Pairs of output position and commit epoch (`service::commit`), in order. The output starting at each position is
    /// held back until its epoch is released.
    pub holds: VecDeque<(u64, CommitEpoch)>,
    /// The last epoch that held a reply when the client opted out of synchronous replication. Replies up to this epoch
    /// still wait for the replicas.
    pub last_sync_epoch: CommitEpoch,
    /// The propagation offset after the client's last write.
    pub write_offset: PropagationOffset,
    /// Whether the client is in the list of clients whose output is to be written.
    pub pending_write: bool,
    /// The I/O thread that serves its socket; 0 is the main thread.
    pub io_thread: u16,
    /// Bytes of output that were passed to the client's I/O thread and have not been reported as written.
    pub bytes_in_flight: usize,
    /// The peak size of the unsent output since `buf_peak_since`.
    pub buf_peak: usize,
    /// When the measurement of `buf_peak` began.
    pub buf_peak_since: MonoTime,
    /// See `Client::rare`.
    pub rare: Option<Box<RareState>>,
}

impl Client {
    /// The client's transport. It determines which addresses and ports of cluster nodes are reported to the client.
    pub fn transport(&self) -> ClientTransport {
        let is_ipv6 = self.addr.starts_with('[') && !self.addr.starts_with("[::ffff:");
        ClientTransport { is_tls: self.flags.has(ClientFlags::TLS), is_ipv6 }
    }

    /// The protocol in which messages are sent to this client.
    #[inline]
    pub(crate) fn message_proto(&self) -> Proto {
        self.own_proto.unwrap_or(self.proto)
    }

    /// Whether the client's output of this epoch must wait for the in-sync replicas, if there are any.
    #[inline]
    pub(crate) fn is_sync_in(&self, epoch: CommitEpoch) -> bool {
        !self.flags.has(ClientFlags::ASYNC_REPLICATION) || epoch <= self.last_sync_epoch
    }

    /// Bytes of output that may be sent.
    #[inline]
    pub fn sendable(&self) -> usize {
        self.holds.front().map_or(self.out.len(), |&(position, _)| self.out.len_before(position))
    }

    /// The bytes of output held by the client's I/O thread that count toward output limits.
    #[inline]
    pub fn detached_bytes(&self) -> usize {
        if self.bytes_in_flight > UNREPORTED_BYTES_MAX { self.bytes_in_flight } else { 0 }
    }

    /// Whether the unexecuted input is approaching `client-query-buffer-limit`. A delay that Redis would not impose
    /// must then let no more input accumulate.
    pub fn is_near_query_limit(&self, limit: u64) -> bool {
        self.query_bytes() as u64 > limit / 2
    }

    /// Bytes of requests that are read but not executed.
    pub fn query_bytes(&self) -> usize {
        self.partial.as_ref().map_or(0, |partial| {
            partial.buffered_bytes()
                + partial.big.as_ref().map_or(0, Incoming::len)
                + partial.bigs.iter().map(|big| big.len()).sum::<usize>()
        })
    }

    /// Bytes of requests that are read but not split into arguments.
    pub fn unparsed_bytes(&self) -> usize {
        self.partial.as_ref().map_or(0, |partial| match &partial.big {
            Some(big) => big.len(),
            None => partial.buffered_bytes().saturating_sub(partial.parser.parsed()),
        })
    }

    /// Bytes of memory held for requests.
    pub fn query_capacity(&self) -> usize {
        self.partial.as_ref().map_or(0, |partial| {
            partial.buffer_capacity()
                + partial.parser.args.capacity() * 24
                + partial.big.as_ref().map_or(0, Incoming::len)
                + partial.bigs.iter().map(|big| big.capacity()).sum::<usize>()
        })
    }

    /// The memory of this client's watched keys, subscriptions, tracking prefixes and fieldsets.
    pub(crate) fn state_bytes(&self) -> usize {
        let watched: usize = self.watched.iter().map(|(_, key)| key.capacity() + 64).sum();
        let subscribed = self.subscriptions.as_ref().map_or(0, |subscriptions| subscriptions.memory_bytes());
        let prefixes = self.tracking.as_ref().map_or(0, |options| options.prefix_bytes);
        watched + subscribed + prefixes + self.fieldset_bytes()
    }

    /// The total memory attributed to this client. A long argument counts with its announced length even before its
    /// bytes arrive. A string that a reply shares with its key does not count.
    pub fn memory_bytes(&self) -> usize {
        let multi = self.multi.as_ref().map_or(0, |multi| multi.bytes + multi.queue.capacity() * 32);
        let announced = self.partial.as_ref().and_then(|partial| partial.big.as_ref()).map_or(0, Incoming::missing);
        size_of::<Client>()
            + self.query_capacity()
            + self.queued_bytes()
            + announced
            + self.out.memory_bytes().saturating_sub(self.out.borrowed_bytes())
            + self.detached_bytes()
            + multi
            + self.state_bytes()
            + self.name.capacity()
            + self.lib_name.capacity()
            + self.lib_ver.capacity()
            + self.addr.capacity()
            + self.laddr.capacity()
    }

    fn fieldset_bytes(&self) -> usize {
        let fieldsets = self.fieldsets.iter().flat_map(|sets| sets.iter());
        fieldsets.map(|(name, set)| name.capacity() + set.memory_bytes + 64).sum()
    }

    /// Sets the name that the client has chosen, and `ClientFlags::CONSOLE` with it.
    pub fn set_name(&mut self, name: &[u8]) {
        self.name = name.to_vec();
        self.flags = self.flags.without(ClientFlags::CONSOLE);
        if name == CONSOLE_CLIENT_NAME.as_bytes() {
            self.flags = self.flags.or(ClientFlags::CONSOLE);
        }
    }

    /// Whether the client will be closed in this turn. False for a client that closes only after its output is written:
    /// that can take arbitrarily long, so CLIENT LIST, CLIENT KILL and limits still apply to it.
    pub fn is_gone(&self) -> bool {
        self.flags.of(ClientFlags::CLOSING.or(ClientFlags::FLUSHING)) == ClientFlags::CLOSING
    }

    /// Whether the client is a subscriber, which in RESP2 may only send pub/sub commands.
    pub fn is_subscriber(&self) -> bool {
        self.subscriptions.as_ref().is_some_and(|subscriptions| !subscriptions.is_empty())
    }

    /// Whether the client has set the kind of connection name that sentinels use.
    pub fn is_sentinel(&self) -> bool {
        self.name.starts_with(b"sentinel-")
    }

    /// Whether the client is blocked in SHUTDOWN. Such a client interprets the closing of its connection as the
    /// server's exit.
    pub fn awaits_exit(&self) -> bool {
        self.blocked.as_ref().is_some_and(|blocked| blocked.block.timeout_reply == blocking::TimeoutReply::ShuttingDown)
    }

    /// Whether the client has connected from this machine.
    pub fn is_local(&self) -> bool {
        let is_loopback = self.addr.starts_with("127.") || self.addr.starts_with("[::1]");
        self.flags.has(ClientFlags::UNIX_SOCKET) || is_loopback
    }

    /// Has the client authenticated, or does it need no password?
    pub fn is_authenticated(&self) -> bool {
        self.flags.has(ClientFlags::AUTHENTICATED)
    }

    /// Has the client never been authenticated? Such a client gets only small buffers.
    pub fn is_anonymous(&self) -> bool {
        !self.is_authenticated() && !self.was_authenticated
    }
}

/// All clients, by ID and by index.
#[derive(Debug, Default)]
pub struct Clients {
    by_index: Vec<Option<Box<Client>>>,
    /// Whether any client can have a `read_progress`. Otherwise cron need not visit them all.
    watches_readers: bool,
    /// The vacant indexes. The lowest is reused first, so that the tables with an entry per client can shrink.
    free: BTreeSet<ClientIndex>,
    /// The index of each client.
    by_id: std::collections::BTreeMap<ClientId, ClientIndex>,
    next_id: u64,
    /// The sum of all clients' `usage`.
    usage: ClientUsage,
    /// The part of `usage` that belongs to clients with `OUTPUT_PAUSED`.
    paused_usage: ClientUsage,
}

impl Clients {
    /// Adds a client, and returns the ID and the index assigned to it.
    pub fn add(&mut self, mut client: Client) -> (ClientId, ClientIndex) {
        self.next_id += 1;
        let id = ClientId(self.next_id);
        client.id = id;
        client.usage = client.measure();
        self.usage.replace(&ClientUsage::default(), &client.usage);
        let index = self.free.pop_first().unwrap_or(ClientIndex(self.by_index.len() as u32));
        if index.as_usize() == self.by_index.len() {
            self.by_index.push(None);
        }
        self.by_index[index.as_usize()] = Some(Box::new(client));
        self.by_id.insert(id, index);
        (id, index)
    }

    /// Removes a client.
    pub fn remove(&mut self, id: ClientId) -> Option<Box<Client>> {
        let index = self.by_id.remove(&id)?;
        self.resume_output(index);
        self.free.insert(index);
        self.by_index[index.as_usize()]
            .take()
            .inspect(|client| self.usage.replace(&client.usage, &ClientUsage::default()))
    }

    /// Releases the indexes above the highest one in use. Returns the memory of the tables.
    pub(super) fn shrink_tables(&mut self) -> usize {
        let slot_bytes = shrink_slots(&mut self.by_index);
        let end = ClientIndex(self.by_index.len() as u32);
        if self.free.last().is_some_and(|&last| last >= end) {
            drop(self.free.split_off(&end));
        }
        // The nodes of a B-tree are at least half full.
        slot_bytes + 2 * self.free.len() * size_of::<ClientIndex>()
    }

    /// The working memory of all clients, as last counted.
    #[inline]
    pub fn usage(&self) -> &ClientUsage {
        &self.usage
    }

    /// The part of `usage` from clients that are paused for their unread replies.
    #[inline]
    pub(crate) fn paused_usage(&self) -> &ClientUsage {
        &self.paused_usage
    }

    /// Sets `OUTPUT_PAUSED`.
    pub(crate) fn pause_output(&mut self, index: ClientIndex) {
        if let Some(client) = self.at(index).filter(|client| !client.flags.has(ClientFlags::OUTPUT_PAUSED)) {
            client.flags = client.flags.or(ClientFlags::OUTPUT_PAUSED);
            let usage = client.usage;
            self.paused_usage.replace(&ClientUsage::default(), &usage);
        }
    }

    /// Clears `OUTPUT_PAUSED`. The caller must then resume processing the client's input.
    pub fn resume_output(&mut self, index: ClientIndex) {
        if let Some(client) = self.at(index).filter(|client| client.flags.has(ClientFlags::OUTPUT_PAUSED)) {
            client.flags = client.flags.without(ClientFlags::OUTPUT_PAUSED);
            let usage = client.usage;
            self.paused_usage.replace(&usage, &ClientUsage::default());
        }
    }

    /// Recomputes a client's working memory. Do not call this while the client's requests execute, because its input
    /// buffer is moved out during that time.
    pub fn recount(&mut self, index: ClientIndex) {
        self.update(index, Client::measure);
    }

    /// Recomputes the memory of a client's output.
    pub fn recount_output(&mut self, index: ClientIndex) {
        self.update(index, |client| client.measure_output(client.usage));
    }

    #[inline]
    fn update(&mut self, index: ClientIndex, measure: impl FnOnce(&mut Client) -> ClientUsage) {
        if let Some(Some(client)) = self.by_index.get_mut(index.as_usize()) {
            let new = measure(client);
            if client.flags.has(ClientFlags::OUTPUT_PAUSED) {
                self.paused_usage.replace(&client.usage, &new);
            }
            self.usage.replace(&std::mem::replace(&mut client.usage, new), &new);
        }
    }

    /// The index of a client.
    pub fn index_of(&self, id: ClientId) -> Option<ClientIndex> {
        self.by_id.get(&id).copied()
    }

    /// The client at an index.
    #[inline]
    pub fn at(&mut self, index: ClientIndex) -> Option<&mut Client> {
        self.by_index.get_mut(index.as_usize())?.as_deref_mut()
    }

    /// Shared access to the client at an index.
    #[inline]
    pub fn get_at(&self, index: ClientIndex) -> Option<&Client> {
        self.by_index.get(index.as_usize())?.as_deref()
    }

    /// The client with this ID.
    pub fn get(&self, id: ClientId) -> Option<&Client> {
        self.by_index[self.by_id.get(&id)?.as_usize()].as_deref()
    }

    /// Mutable access to a client.
    pub fn get_mut(&mut self, id: ClientId) -> Option<&mut Client> {
        self.by_index[self.by_id.get(&id)?.as_usize()].as_deref_mut()
    }

    /// All clients, the oldest first.
    pub fn iter(&self) -> impl Iterator<Item = &Client> {
        self.by_id.values().filter_map(|&index| self.by_index[index.as_usize()].as_deref())
    }

    /// The IDs of all clients, oldest first.
    pub fn ids(&self) -> Vec<ClientId> {
        self.by_id.keys().copied().collect()
    }

    /// The next occupied index after `index`, wrapping around to the first.
    pub fn next_index_after(&self, index: ClientIndex) -> Option<ClientIndex> {
        let start = (index.as_usize() + 1).min(self.by_index.len());
        let mut indexes = (start..self.by_index.len()).chain(0..start);
        indexes.find(|&index| self.by_index[index].is_some()).map(|index| ClientIndex(index as u32))
    }

    pub(crate) fn check_invariants(&self) {
        let mut sum = ClientUsage::default();
        for client in self.iter() {
            sum.replace(&ClientUsage::default(), &client.usage);
        }
        assert_eq!(sum, self.usage, "the accounts are the sum of the clients' usage");
        let running = self.iter().filter(|client| !client.flags.has(ClientFlags::OUTPUT_PAUSED));
        for client in running {
            sum.replace(&client.usage, &ClientUsage::default());
        }
        assert_eq!(sum, self.paused_usage, "the paused clients' sum follows their flag");
        assert_eq!(self.by_id.len() + self.free.len(), self.by_index.len(), "every index is used or free");
    }

    /// Number of clients.
    pub fn len(&self) -> usize {
        self.by_id.len()
    }

    /// Are there no clients?
    pub fn is_empty(&self) -> bool {
        self.by_id.is_empty()
    }
}
