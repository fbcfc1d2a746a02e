//! The state of MIGRATE: connections, waiting requests and keys in flight. `service::cluster::migrate` moves the keys.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::base::{CommitEpoch, MonoTime, Slot};
use crate::keyspace::DbIndex;
use crate::storage::alloc::good_size;

use super::client::ClientId;

/// The server that keys are migrated to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    pub host: String,
    pub port: u16,
}

/// One MIGRATE request.
#[derive(Clone, Debug)]
pub struct Transfer {
    /// Identifies the transfer for the waiting client. Never reused.
    pub number: u64,
    pub client: ClientId,
    /// The source database.
    pub db: DbIndex,
    /// The destination database.
    pub target_db: i64,
    /// The target's inactivity timeout, in microseconds.
    pub silence_us_max: u64,
    /// Whether the keys are kept on this server (COPY).
    pub copies: bool,
    pub replaces: bool,
    /// The AUTH command with its arguments. Empty if no authentication was requested.
    pub auth: Vec<Vec<u8>>,
    /// Keys still to be sent.
    pub keys: VecDeque<Vec<u8>>,
    /// The keys that the target has refused with their blessing, and that are to be sent without it.
    pub refused_blessings: BTreeSet<Vec<u8>>,
    /// The first error that the other server replied with.
    pub error: Option<String>,
    /// The commit epoch in which the last of the keys was deleted here.
    pub epoch: CommitEpoch,
}

/// A request in flight. Replies arrive in order.
#[derive(Clone, Debug)]
pub(crate) enum Sent {
    Auth,
    Select(i64),
    /// The request whose error shows whether the target converts native bitmaps.
    BitmapProbe,
    Restore {
        key: Vec<u8>,
        /// Length of the value.
        bytes: usize,
        format: PayloadFormat,
    },
}

/// The formats in which a value is offered, in this order, until the target accepts one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PayloadFormat {
    /// With the key's blessing, which only Russet reads.
    Blessed,
    /// As DUMP returns it.
    Usual,
    /// The portable format that most servers can read.
    Wide,
}

/// A connection to a target server. It is kept for the next MIGRATE.
#[derive(Debug)]
pub(crate) struct Way {
    pub(crate) target: Target,
    pub(crate) is_open: bool,
    /// Has the first transfer in `transfers` sent its AUTH and SELECT?
    pub(crate) is_greeted: bool,
    /// Did an earlier transfer use this connection? The other server may have closed it since.
    pub(crate) is_reused: bool,
    /// Whether the target needs values in the portable DUMP format that most servers can read.
    pub(crate) wants_wide: bool,
    /// Whether the target turns a restored native bitmap into a string. None until it has answered `BitmapProbe`.
    pub(crate) converts_bitmaps: Option<bool>,
    /// The database that is selected on the target.
    pub(crate) selected: i64,
    /// The first transfer is running, and the others wait.
    pub(crate) transfers: VecDeque<Transfer>,
    pub(crate) sent: VecDeque<Sent>,
    /// The bytes of a partially received reply.
    pub(crate) received: Vec<u8>,
    /// When the connection last made progress.
    pub(crate) active_at: MonoTime,
}

/// Keys that were sent to a target and are not confirmed yet, each with the number of its transfer. These keys must not
/// be modified.
#[derive(Debug, Default)]
pub struct InFlight(BTreeMap<(Vec<u8>, DbIndex), u64>);

impl InFlight {
    /// Is any key in flight?
    pub fn has_any(&self) -> bool {
        !self.0.is_empty()
    }

    /// Is a key of this name in flight, in any database?
    pub(crate) fn has(&self, key: &[u8]) -> bool {
        let all = (key.to_vec(), DbIndex(0))..=(key.to_vec(), DbIndex(u16::MAX));
        self.0.range(all).next().is_some()
    }

    /// Locks a key for a transfer. False if another transfer has locked it.
    pub(crate) fn lock(&mut self, db: DbIndex, key: &[u8], transfer: u64) -> bool {
        *self.0.entry((key.to_vec(), db)).or_insert(transfer) == transfer
    }

    /// Unlocks a key, if this transfer holds its lock.
    pub(crate) fn unlock(&mut self, db: DbIndex, key: &[u8], transfer: u64) {
        let place = (key.to_vec(), db);
        if self.0.get(&place) == Some(&transfer) {
            self.0.remove(&place);
        }
    }
}

/// The buffers that a connection has yet to write. Each stays allocated until its last byte is written.
#[derive(Debug, Default)]
pub(crate) struct UnsentOutput {
    buffers: VecDeque<BufferSize>,
    /// The bytes of the first buffer that have been written.
    written: usize,
    allocated: usize,
}

#[derive(Debug)]
struct BufferSize {
    len: usize,
    allocated: usize,
}

impl UnsentOutput {
    pub(crate) fn push(&mut self, buffer: &Vec<u8>) {
        let allocated = good_size(buffer.capacity());
        self.allocated += allocated;
        self.buffers.push_back(BufferSize { len: buffer.len(), allocated });
    }

    /// Records that this many more bytes have been written.
    fn advance(&mut self, bytes: usize) {
        self.written += bytes;
        while let Some(buffer) = self.buffers.pop_front_if(|buffer| buffer.len <= self.written) {
            self.written -= buffer.len;
            self.allocated -= buffer.allocated;
        }
    }
}

/// All transfers.
#[derive(Debug, Default)]
pub struct Migrations {
    /// The connections to target servers, by link number.
    pub(crate) ways: BTreeMap<u64, Way>,
    /// The output of each connection, by link number. It may outlive its request, which a target can refuse early.
    pub(crate) unsent: BTreeMap<u64, UnsentOutput>,
    pub in_flight: InFlight,
    /// Slots whose missing keys may still arrive (`service::cluster::repair`), each with the time when a key last
    /// arrived.
    pub(crate) repairs: BTreeMap<Slot, MonoTime>,
    /// The last client that counted the keys of an importing or migrating slot, which is the first step of a repair.
    pub(crate) counted: Option<(ClientId, Slot)>,
    /// Are clients waiting to modify a key in flight?
    pub(crate) holds_clients: bool,
    /// Is a client waiting until no key is in flight? No further keys are sent until it has resumed.
    pub(crate) is_resting: bool,
    /// The number of keys that have left this server. A search query restarts when this number changes.
    pub(crate) moved_keys: u64,
    /// The last number given to a link or a transfer.
    pub(crate) last_number: u64,
}

impl Migrations {
    /// The memory of the requests that MIGRATE is sending.
    pub(crate) fn memory_bytes(&self) -> usize {
        self.unsent.values().map(|output| output.allocated).sum()
    }

    /// Records that the connection with this link number has written more bytes.
    pub fn note_written(&mut self, number: u64, bytes: usize) {
        if let Some(output) = self.unsent.get_mut(&number) {
            output.advance(bytes);
        }
    }

    /// Allocates a new number for a link or a transfer.
    pub fn next_number(&mut self) -> u64 {
        self.last_number += 1;
        self.last_number
    }
}
