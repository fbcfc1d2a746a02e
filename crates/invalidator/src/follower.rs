//! The interface between the driver and the decoder of a database's log, whatever the kind of database.

use std::fmt;

use crate::base::MonoTime;
use crate::replicas::{Progress, Replicas};
use crate::source::{Changes, Position};

/// Turns one stream into changes, and holds each transaction back until all readers can see it.
pub trait Follower {
    /// The transactions that the primary's readers could see at one moment.
    type Snapshot;
    /// How far a read replica has applied the log.
    type Progress: Progress;

    fn handle_snapshot(&mut self, snapshot: Self::Snapshot);

    /// Takes a probe's snapshot, and the end of the log as it was read before an unchanged catalog.
    fn handle_inspection(&mut self, snapshot: Self::Snapshot, end_of_log: Position);

    fn replicas(&mut self) -> &mut Replicas<Self::Progress>;

    /// Adds the stream's progress to the changes that have been decoded so far.
    fn report(&mut self, now: MonoTime, changes: &mut Changes);

    /// Names the transaction that keeps the stream from settling, and where an operator finds it.
    fn awaited_transaction(&self) -> Option<String> {
        None
    }
}

/// Why a follower has stopped decoding.
#[derive(Debug, PartialEq, Eq)]
pub enum Stop {
    NeedsInput,
    /// The next message belongs to a transaction that this server must be asked about.
    Blocked(Obstacle),
    /// The input has more changes than one batch should hold.
    BatchIsFull,
}

/// The server that cannot see a transaction yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    Primary,
    Replica(usize),
}

/// The stream cannot be continued, and a replay would fail at the same message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DecodeError(pub(crate) &'static str);

impl fmt::Display for DecodeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}
