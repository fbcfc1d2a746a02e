//! What the main thread and an I/O thread exchange. Each side owns a fixed number of batches, which the other side returns
//! after use. That bounds the queues, and lets the thread that allocated a buffer reuse or free it.

use std::ops::Range;
use std::time::Instant;

use crate::base::account::Charge;
use crate::node::ReadBatch;
use crate::reactor::net::connection::{Connection, Peer};
use crate::resp::output::Detached;
use crate::server::{ClientId, ClientIndex};
use crate::storage::Incoming;

/// Batches of each I/O thread: it fills one while the main thread executes the other.
pub(super) const INBOUND_BATCHES: usize = 2;
/// Batches of the main thread that one I/O thread may hold.
pub(super) const OUTBOUND_BATCHES: usize = 4;

pub(super) enum Message {
    Inbound(Box<Inbound>),
    Outbound(Box<Outbound>),
}

/// Names a connection. Its index is reused at once, so a message in flight may name a client that no longer exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::reactor::net) struct Address {
    pub(in crate::reactor::net) index: ClientIndex,
    pub(in crate::reactor::net) client: ClientId,
}

/// Input for the main thread. A connection is not read again before the batch with its last read has returned.
pub(super) struct Inbound {
    pub(super) batch: ReadBatch,
    /// Since when the first read of `batch` had been ready.
    pub(super) ready_since: Option<Instant>,
    /// Handled after the reads.
    pub(super) reports: Vec<(Address, Report)>,
    pub(super) progress: Progress,
    /// Set by the main thread: connections of `batch` that wait for `Order::Resume`.
    pub(super) paused: Vec<Address>,
}

/// An event of a connection. The I/O thread then does not read it before `Order::Resume`.
pub(super) enum Report {
    /// The TLS handshake has finished, or failed for this reason.
    Handshake(Result<Peer, String>),
    /// The argument of `Order::Resume`, with more bytes.
    Argument(Box<Incoming>),
    Eof,
    /// A write has failed. Unlike after other reports, reading continues, until `Failed`.
    Broken,
    Failed,
    /// The response to `Order::Return`.
    Returned(Box<Connection>),
}

/// Orders for an I/O thread.
#[derive(Default)]
pub(super) struct Outbound {
    pub(super) orders: Vec<(Address, Order)>,
    pub(super) output: Detached,
    /// The long arguments of closed clients, which the I/O thread holds until it has executed `Order::Close`.
    pub(super) charges: Vec<Charge>,
    /// Does the main thread need this batch back to send the next one?
    pub(super) is_awaited: bool,
    /// Is the process about to exit?
    pub(super) is_last: bool,
    /// This batch's part of `Server::pooled_bytes`.
    pub(super) pooled_bytes: usize,
    /// Set by the I/O thread.
    pub(super) progress: Progress,
}

pub(super) enum Order {
    Adopt(Box<Connection>),
    /// Write these chunks of `Outbound::output`.
    Write(Range<u32>),
    /// Report the progress and wake the main thread once everything is written.
    Flush,
    /// Continue reading, into this long argument if there is one.
    Resume(Option<Box<Incoming>>),
    /// Hand the connection back. All its output has been written.
    Return,
    Close,
    /// Close, and discard the bytes that the socket has not sent.
    Reset,
}

/// What an I/O thread has done since its last message.
#[derive(Default)]
pub(super) struct Progress {
    /// Bytes that each connection's socket has taken.
    pub(super) written: Vec<(Address, usize)>,
    pub(super) busy_us: u64,
}
