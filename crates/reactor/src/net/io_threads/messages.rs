//! The messages between the main thread and an I/O thread. Each side owns a fixed number of batches, which the other
//! side returns after use. That bounds the queues, and lets the thread that allocated a buffer reuse or free it.

use std::ops::Range;
use std::time::Instant;

use crate::base::Charge;
use crate::net::connection::{Connection, Peer};
use crate::node::ReadBatch;
use crate::resp::output::Detached;
use crate::state::{ClientId, ClientIndex};
use crate::storage::Incoming;
use crate::tls::failure::HandshakeFailure;

/// The number of inbound batches per I/O thread. The thread fills one while the main thread executes the other.
pub(super) const INBOUND_BATCHES: usize = 2;
/// The number of outbound batches that one I/O thread may hold at a time.
pub(super) const OUTBOUND_BATCHES: usize = 4;

pub(super) enum Message {
    Inbound(Box<Inbound>),
    Outbound(Box<Outbound>),
}

/// Identifies a connection. Indexes are reused immediately, so a message in flight may refer to a client that no longer
/// exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::net) struct Address {
    pub(in crate::net) index: ClientIndex,
    pub(in crate::net) client: ClientId,
}

/// Input for the main thread. A connection is not read again before the batch with its last read has returned.
pub(super) struct Inbound {
    pub(super) batch: ReadBatch,
    /// When the first read of `batch` became ready.
    pub(super) ready_since: Option<Instant>,
    /// Connection events, which are handled after the reads.
    pub(super) reports: Vec<(Address, Report)>,
    pub(super) progress: Progress,
    /// The connections of `batch` that the I/O thread must not read until it receives `Instruction::Resume`. The main
    /// thread fills this in.
    pub(super) paused: Vec<Address>,
}

/// An event on a connection. After reporting it, the I/O thread does not read the connection until it receives
/// `Instruction::Resume`.
pub(super) enum Report {
    /// The TLS handshake has completed, or has failed for the reason in `Err`.
    Handshake(Result<Peer, HandshakeFailure>),
    /// The long argument that `Instruction::Resume` passed to the thread, with more bytes read into it.
    Argument(Box<Incoming>),
    Eof,
    /// A write has failed. Unlike after other reports, reading continues until `Failed` is reported.
    Broken,
    Failed,
    /// The response to `Instruction::Return`.
    Returned(Box<Connection>),
}

/// Instructions for an I/O thread.
#[derive(Default)]
pub(super) struct Outbound {
    pub(super) instructions: Vec<(Address, Instruction)>,
    pub(super) output: Detached,
    /// The memory charges for the connections and long arguments of closed clients. The I/O thread holds both until it
    /// has executed `Instruction::Close`.
    pub(super) charges: Vec<Charge>,
    /// Is the main thread waiting for this batch to be returned before it can send the next batch?
    pub(super) is_awaited: bool,
    /// Is the process about to exit?
    pub(super) is_last: bool,
    /// The bytes that this batch contributes to `Memory::pooled_bytes`.
    pub(super) pooled_bytes: usize,
    /// The I/O thread's progress report, which it fills in before returning the batch.
    pub(super) progress: Progress,
}

pub(super) enum Instruction {
    Adopt(Box<Connection>),
    /// Write these chunks of `Outbound::output`.
    Write(Range<u32>),
    /// Report the progress and wake the main thread once everything is written.
    Flush,
    /// Continue reading, into this long argument if there is one.
    Resume(Option<Box<Incoming>>),
    /// Return the connection to the main thread. All its output has been written.
    Return,
    Close,
    /// Close the connection with a reset, which discards the bytes that the socket has not sent.
    Reset,
}

/// An I/O thread's progress since its last message.
#[derive(Default)]
pub(super) struct Progress {
    /// The number of bytes written to each connection's socket.
    pub(super) written: Vec<(Address, usize)>,
    pub(super) busy_us: u64,
}
