//! Russet's addition to the header: the facts that an early failover and a restart depend on. It fills the last 22 of
//! the header's 30 unused bytes, which Redis and Valkey send as zero and ignore.
//!
//! ```text
//! high flags u16 | "Ru" | low flags u16 | run u64 | master_run u64
//! ```

use std::num::NonZeroU64;

use super::Malformed;
use super::bytes::{Reader, put_u16, put_u64};

pub(super) const STATUS_BYTES: usize = 22;
const MARKER: u16 = u16::from_be_bytes(*b"Ru");

/// A random number that identifies one process of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunId(pub(crate) NonZeroU64);

/// A node's configured persistence, weakest first. It takes bits 6 and 7 of the flags.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Durability {
    /// No files.
    #[default]
    None,
    /// Save points.
    Rdb,
    /// An AOF.
    Aof,
    /// An AOF with `appendfsync always`.
    AofAlways,
}

/// What the sender reports about itself and about the receiver.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StatusFlags(u32);

impl StatusFlags {
    /// The sender has just started and is loading its files.
    pub(crate) const LOADING: StatusFlags = StatusFlags(1);
    /// The sender is a master that asks for the confirmation of its slots, after a restart or a partition.
    pub(crate) const UNCONFIRMED: StatusFlags = StatusFlags(1 << 1);
    /// The sender is a restarted master that wants a replica with more data to be elected.
    pub(crate) const YIELDING: StatusFlags = StatusFlags(1 << 2);
    /// The sender is shutting down.
    pub(crate) const SHUTTING_DOWN: StatusFlags = StatusFlags(1 << 3);
    /// The sender has requested votes, and its election is still open.
    pub(crate) const ELECTING: StatusFlags = StatusFlags(1 << 4);
    /// The sender is a candidate because its master has exited or is yielding.
    pub(crate) const EARLY_CANDIDATE: StatusFlags = StatusFlags(1 << 5);
    /// Sent in the reply to a ping: the slots that the ping claimed still belong to the node that sent the ping.
    pub(crate) const CONFIRMED: StatusFlags = StatusFlags(1 << 8);
    /// Sent to a replica of the sender: its replication link is connected and keeps up.
    pub(crate) const IN_SYNC: StatusFlags = StatusFlags(1 << 9);
    /// Sent to a replica: its master's process `master_run` has exited.
    pub(crate) const MASTER_EXITED: StatusFlags = StatusFlags(1 << 10);
    /// Sent to a replica: the sender still has a link to that replica's master.
    pub(crate) const MASTER_LINKED: StatusFlags = StatusFlags(1 << 11);
    /// The sender can take part in synchronous replication.
    pub(crate) const SYNC_REPLICATION: StatusFlags = StatusFlags(1 << 12);
    /// The sender is a replica that is confirmed to be in its shard's in-sync set.
    pub(crate) const MEMBER: StatusFlags = StatusFlags(1 << 13);
    /// The sender is a master outside its shard's in-sync set, and wants a member to be elected.
    pub(crate) const EXCLUDED: StatusFlags = StatusFlags(1 << 14);
    /// Sent to a former master: less than the node timeout ago, the sender voted to replace it in an early failover.
    pub(crate) const REPLACED_EARLY: StatusFlags = StatusFlags(1 << 15);
    /// The sender can take part in the arbitration of a graceful failover.
    pub(crate) const ARBITRATES: StatusFlags = StatusFlags(1 << 16);
    /// The graceful failover for which the sender has paused writes, or requests votes, is subject to arbitration.
    pub(crate) const REVOCABLE: StatusFlags = StatusFlags(1 << 17);
    /// The sender stores native bitmaps. A Russet node without this flag turns those that it imports into strings.
    pub(crate) const STORES_BITMAPS: StatusFlags = StatusFlags(1 << 18);

    /// Flags that contain only this persistence level, in bits 6 and 7.
    pub(crate) const fn of(durability: Durability) -> StatusFlags {
        StatusFlags((durability as u32) << 6)
    }

    /// The persistence level in bits 6 and 7.
    pub(crate) const fn durability(self) -> Durability {
        [Durability::None, Durability::Rdb, Durability::Aof, Durability::AofAlways][(self.0 >> 6 & 3) as usize]
    }

    /// Returns these flags, plus `other` if `condition` is true.
    #[must_use]
    pub(crate) const fn or_if(self, other: StatusFlags, condition: bool) -> StatusFlags {
        if condition { StatusFlags(self.0 | other.0) } else { self }
    }

    pub(crate) const fn has(self, other: StatusFlags) -> bool {
        self.0 & other.0 != 0
    }
}

/// The status of a Russet node. All fields are empty in packets from Redis and Valkey.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Status {
    pub(crate) flags: StatusFlags,
    /// The run ID of the sender's process.
    pub(crate) run: Option<RunId>,
    /// The run ID of the master process that `MASTER_EXITED` or a request for votes refers to.
    pub(crate) master_run: Option<RunId>,
}

impl Status {
    /// The status with these fields of a packet. It is empty without a run id.
    pub fn from_wire(flags: u16, run: u64, master_run: u64) -> Status {
        Status::from_fields(StatusFlags(flags.into()), run, master_run)
    }

    fn from_fields(flags: StatusFlags, run: u64, master_run: u64) -> Status {
        let run = NonZeroU64::new(run).map(RunId);
        let master_run = NonZeroU64::new(master_run).map(RunId);
        if run.is_some() { Status { flags, run, master_run } } else { Status::default() }
    }

    /// Was this status sent by a Russet node? Only those have a run ID.
    pub(crate) fn is_from_russet(&self) -> bool {
        self.run.is_some()
    }

    pub(crate) fn has(&self, flag: StatusFlags) -> bool {
        self.flags.has(flag)
    }

    /// Reads the status. It is empty if the marker is missing, as in packets from Redis and Valkey.
    pub(super) fn parse(reader: &mut Reader<'_>) -> Result<Status, Malformed> {
        let high_flags = u32::from(reader.u16()?);
        let marker = reader.u16()?;
        let low_flags = u32::from(reader.u16()?);
        let run = reader.u64()?;
        let master_run = reader.u64()?;
        if marker != MARKER {
            return Ok(Status::default());
        }
        Ok(Status::from_fields(StatusFlags(high_flags << 16 | low_flags), run, master_run))
    }

    pub(super) fn emit(&self, out: &mut Vec<u8>) {
        put_u16(out, (self.flags.0 >> 16) as u16);
        put_u16(out, if self.run.is_some() { MARKER } else { 0 });
        put_u16(out, self.flags.0 as u16);
        for run in [self.run, self.master_run] {
            put_u64(out, run.map_or(0, |run| run.0.get()));
        }
    }
}
