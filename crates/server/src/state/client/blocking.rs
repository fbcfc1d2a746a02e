//! Clients that are blocked on keys. When a key becomes ready their commands run again, longest wait first. A client
//! that is not served keeps its position.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::base::{CommitEpoch, MonoTime, PropagationOffset, Slot, Table};
use crate::cluster::{NodeId, SlotAction};
use crate::keyspace::DbIndex;
use crate::storage::Type;
use crate::storage::alloc::good_size;

use super::ClientId;

/// The reply for a blocked client that times out, or for a client that cannot block because it is in MULTI.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeoutReply {
    Null,
    NullArray,
    /// A miss without a token: the holder of the lease has not filled the key (CACHE.GET).
    CacheMiss,
    /// OK, once all values discarded so far are freed.
    Freed,
    /// The reply that a worker thread computes for the work with this number.
    Found {
        number: u64,
    },
    /// The reply of the search task with this number.
    Searched {
        number: u64,
    },
    /// OK, once the AOF background job has executed the operations that the client requested.
    CarriedOut,
    /// OK, once nodes.conf holds the client's change.
    NodesSaved,
    /// OK, once the keys of the transfer with this number are at the other server (MIGRATE).
    Migrated {
        number: u64,
    },
    /// An error: not all replicas have acknowledged the slot change (CLUSTER SETSLOT).
    SlotUntold,
    /// An error: the two shards have not agreed on a slot's new owner (CLUSTER SETSLOT).
    SlotNotTransferred,
    /// An error: the server did not shut down (SHUTDOWN).
    ShuttingDown,
    /// The given integer (WAIT).
    Int(i64),
    /// Two integers (WAITAOF): whether this server has fsynced its AOF up to this propagation offset, and how many
    /// replicas have done so.
    Synced {
        offset: PropagationOffset,
    },
    /// The number of replicas that have acknowledged this propagation offset (WAIT).
    Acknowledged {
        offset: PropagationOffset,
    },
}

impl TimeoutReply {
    /// Whether the command had already executed when its client blocked. If so, the call is already counted in the
    /// command statistics, and neither CLIENT UNBLOCK nor a role change unblocks the client.
    pub(crate) fn is_afterwards(self) -> bool {
        matches!(self, TimeoutReply::Freed | TimeoutReply::CarriedOut | TimeoutReply::NodesSaved)
            || matches!(self, TimeoutReply::Found { .. } | TimeoutReply::Searched { .. })
    }

    /// May CLIENT UNBLOCK end the wait? Not if the reply would report unfinished work as done.
    pub fn may_end_early(self) -> bool {
        let is_order = matches!(
            self,
            TimeoutReply::Migrated { .. }
                | TimeoutReply::SlotUntold
                | TimeoutReply::SlotNotTransferred
                | TimeoutReply::ShuttingDown
        );
        !self.is_afterwards() && !is_order
    }
}

/// What a client in WAIT or WAITAOF waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaWait {
    /// The propagation offset after the client's last write.
    pub offset: PropagationOffset,
    /// How many replicas must have the writes up to `offset`.
    pub replicas: usize,
    /// Whether the replicas must have the writes in memory or on the disk.
    pub place: WaitPlace,
}

/// Where a write must be stored before the client is unblocked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WaitPlace {
    /// In the replicas' memory (WAIT).
    Memory,
    /// In the replicas' append-only files, and with `local` in this server's file too (WAITAOF).
    File { local: bool },
}

/// A CLUSTER SETSLOT that waits for the replicas.
#[derive(Clone, Copy, Debug)]
pub struct SlotChange {
    pub(crate) client: ClientId,
    pub(crate) slot: Slot,
    pub(crate) action: SlotAction,
    /// Has the client stopped waiting, because of a timeout or an error?
    pub(crate) is_abandoned: bool,
    /// The shard that owned the slot when the command arrived.
    pub(crate) owning_shard: Option<NodeId>,
    /// The propagation offset after the command.
    pub(crate) offset: PropagationOffset,
    /// The commit epoch in which the command was propagated.
    pub(crate) epoch: CommitEpoch,
}

/// A handler's request to block its client.
#[derive(Clone, Debug)]
pub struct Block {
    /// The keys to wait for. Any one of them may serve the client.
    pub keys: Vec<Vec<u8>>,
    /// The type that a key must have to serve the client. With `None`, only the timeout unblocks the client.
    pub wanted: Option<Type>,
    /// Milliseconds until the timeout; 0 for none.
    pub timeout_ms: u64,
    /// The reply to send on timeout.
    pub timeout_reply: TimeoutReply,
    /// Does the command also run again when the key is deleted or changes its type (XREADGROUP)?
    pub unblock_on_nokey: bool,
    /// The consumer group, if the client waits only for new entries of that group. If one such client finds no entries,
    /// the other clients of the group need not be tried.
    pub group: Option<Box<[u8]>>,
    /// The request to run again, if it differs from the one that the client sent (XREAD `$`).
    pub request: Option<Vec<Vec<u8>>>,
    /// Milliseconds after which the command runs again though none of its keys changed (XREADGROUP CLAIM).
    pub retry_ms: Option<u64>,
}

/// A waiting client.
#[derive(Clone, Debug)]
pub struct Blocked {
    /// Its handler's block request.
    pub block: Block,
    /// The database of its keys.
    pub(crate) db: DbIndex,
    /// Its request, to run again.
    pub(crate) argv: Vec<Vec<u8>>,
    /// When the client times out.
    pub(crate) deadline: Option<MonoTime>,
    /// When the command runs again though none of its keys changed.
    pub(crate) retry_at: Option<MonoTime>,
}

impl Blocked {
    /// An estimate of the memory of the request, and of its keys here and in `Blocking`.
    fn memory_bytes(&self) -> usize {
        const KEY_ENTRY_BYTES: usize = 176;
        // A wait without keys uses little memory, and may never have been registered with `Blocking::add`.
        if self.block.keys.is_empty() {
            return 0;
        }
        let of = |text: &Vec<u8>| good_size(text.len()) + size_of::<Vec<u8>>();
        let keys: usize = self.block.keys.iter().map(|key| 2 * of(key) + KEY_ENTRY_BYTES).sum();
        size_of::<Blocked>() + keys + self.argv.iter().map(of).sum::<usize>()
    }

    /// The next time at which the client must be woken: its timeout or its retry.
    fn wakes_at(&self) -> Option<MonoTime> {
        self.deadline.into_iter().chain(self.retry_at).min()
    }
}

/// Clients of the same class compete for the same change to a key. Once one of them cannot be served, the rest are
/// skipped.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct WaitClass {
    wanted: Option<u8>,
    unblock_on_nokey: bool,
    group: Option<Box<[u8]>>,
}

/// The clients of one class that wait for a key, each with its serial number, in arrival order. A key's queues are
/// sorted by class.
#[derive(Debug)]
struct Queue {
    class: WaitClass,
    clients: VecDeque<(u64, ClientId)>,
}

/// All waiting clients, by key and by time.
#[derive(Debug, Default)]
pub struct Blocking {
    by_key: BTreeMap<(DbIndex, Vec<u8>), Vec<Queue>>,
    /// The serial number of each blocked client, which gives its position in the arrival order of all waits.
    serials: BTreeMap<ClientId, u64>,
    last_serial: u64,
    deadlines: BTreeSet<(MonoTime, ClientId)>,
    on_nokey: usize,
    /// The sum of `Blocked::memory_bytes`.
    bytes: usize,
}

impl Blocking {
    /// The memory of all waiting requests.
    #[inline]
    pub(crate) fn memory_bytes(&self) -> usize {
        self.bytes
    }

    /// Registers a blocked client.
    pub(crate) fn add(&mut self, client: ClientId, blocked: &Blocked) {
        self.bytes += blocked.memory_bytes();
        self.last_serial += 1;
        let class = blocked.block.class();
        let waiter = (self.last_serial, client);
        self.serials.insert(client, self.last_serial);
        for key in &blocked.block.keys {
            let queues = self.by_key.entry((blocked.db, key.clone())).or_insert_with(|| Vec::with_capacity(1));
            let position = find_queue(queues, &class).unwrap_or_else(|position| {
                queues.insert(position, Queue { class: class.clone(), clients: VecDeque::with_capacity(2) });
                position
            });
            let waiting = &mut queues[position].clients;
            // A request may name a key twice.
            if waiting.back() != Some(&waiter) {
                waiting.push_back(waiter);
                self.on_nokey += usize::from(blocked.block.unblock_on_nokey);
            }
        }
        if let Some(at) = blocked.wakes_at() {
            self.deadlines.insert((at, client));
        }
    }

    /// Unregisters a client that is no longer blocked.
    pub(crate) fn remove(&mut self, client: ClientId, blocked: &Blocked) {
        self.bytes = self.bytes.saturating_sub(blocked.memory_bytes());
        let class = blocked.block.class();
        let serial = self.serials.remove(&client).unwrap_or_default();
        for key in &blocked.block.keys {
            let key = (blocked.db, key.clone());
            let Some(queues) = self.by_key.get_mut(&key) else { continue };
            let Ok(position) = find_queue(queues, &class) else { continue };
            let waiting = &mut queues[position].clients;
            if let Ok(index) = waiting.binary_search(&(serial, client)) {
                waiting.remove(index);
                waiting.shrink_if_sparse();
                self.on_nokey -= usize::from(blocked.block.unblock_on_nokey);
            }
            if waiting.is_empty() {
                queues.remove(position);
                queues.shrink_if_sparse();
            }
            if queues.is_empty() {
                self.by_key.remove(&key);
            }
        }
        if let Some(at) = blocked.wakes_at() {
            self.deadlines.remove(&(at, client));
        }
    }

    /// Sets when a waiting client's command runs again though none of its keys changed.
    pub(crate) fn set_retry(&mut self, client: ClientId, blocked: &mut Blocked, at: Option<MonoTime>) {
        if let Some(before) = blocked.wakes_at() {
            self.deadlines.remove(&(before, client));
        }
        blocked.retry_at = at;
        if let Some(at) = blocked.wakes_at() {
            self.deadlines.insert((at, client));
        }
    }

    /// The longest-waiting client of each class that waits for `key`, keyed by its serial number and ID.
    pub(crate) fn firsts(&self, key: &(DbIndex, Vec<u8>)) -> BTreeMap<(u64, ClientId), WaitClass> {
        let queues = self.by_key.get(key).into_iter().flatten();
        queues.filter_map(|queue| Some((*queue.clients.front()?, queue.class.clone()))).collect()
    }

    /// The next client of `class` that waits for `key` after the one with the serial number `serial`. Returns its
    /// serial number and ID.
    pub(crate) fn next(&self, key: &(DbIndex, Vec<u8>), class: &WaitClass, serial: u64) -> Option<(u64, ClientId)> {
        let queues = self.by_key.get(key)?;
        let waiting = &queues[find_queue(queues, class).ok()?].clients;
        waiting.get(waiting.partition_point(|&(other, _)| other <= serial)).copied()
    }

    /// All keys of a database that clients wait for.
    pub(crate) fn keys_in(&self, db: DbIndex) -> Vec<Vec<u8>> {
        let range = (db, Vec::new())..(DbIndex(db.0 + 1), Vec::new());
        self.by_key.range(range).map(|((_, key), _)| key.clone()).collect()
    }

    /// Number of keys that clients wait for.
    pub(crate) fn key_count(&self) -> usize {
        self.by_key.len()
    }

    /// Number of pairs of client and key in which deleting the key also wakes the client.
    pub(crate) fn nokey_count(&self) -> usize {
        self.on_nokey
    }

    /// Number of clients with a timeout or a retry.
    pub(crate) fn deadline_count(&self) -> usize {
        self.deadlines.len()
    }

    /// The client with the earliest timeout or retry, and its time.
    pub fn next_deadline(&self) -> Option<(MonoTime, ClientId)> {
        self.deadlines.first().copied()
    }
}

fn find_queue(queues: &[Queue], class: &WaitClass) -> Result<usize, usize> {
    queues.binary_search_by(|queue| queue.class.cmp(class))
}

impl Block {
    fn class(&self) -> WaitClass {
        WaitClass {
            wanted: self.wanted.map(|type_| type_ as u8),
            unblock_on_nokey: self.unblock_on_nokey,
            group: self.group.clone(),
        }
    }

    /// A wait for an event other than a key.
    pub fn without_keys(timeout_ms: u64, timeout_reply: TimeoutReply) -> Box<Block> {
        Box::new(Block {
            keys: Vec::new(),
            wanted: None,
            timeout_ms,
            timeout_reply,
            unblock_on_nokey: false,
            group: None,
            request: None,
            retry_ms: None,
        })
    }
}
