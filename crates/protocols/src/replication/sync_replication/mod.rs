//! The protocol of synchronous replication: the record of a shard's in-sync set, the voters' registers that store it, the
//! master that proposes it, and the acknowledgements and leases of its members. See docs/internals/sync-replication.md.
//!
//! Deliberately absent: transports, files, clients and elections. The cluster and Sentinel only choose which node tries to
//! take the record; safety does not depend on their choice. Called by `service::sync_replication`.

mod follower;
mod members;
mod proposer;
mod record;
mod stored;
pub mod wire;

pub use follower::Follower;
pub use members::Members;
pub use proposer::{Answer, Candidacy, Elector, Proposer, Sponsor};
pub use record::{CopyId, Member, Record, Register, StoreId, Transfer, TransferStep, Version, Voter};
pub use stored::{AofMark, Proof, Stored};

/// The interval of a master's heartbeats to its replicas.
pub const HEARTBEAT_US: u64 = 100_000;
/// A replica's echo of a heartbeat lets the master serve for this long after it sent the heartbeat.
pub(crate) const LEASE_US: u64 = 500_000;
/// After its last heartbeat echo, a replica does not serve as a master for this long. The margin over `LEASE_US` allows
/// for clock drift.
pub(crate) const LEASE_WAIT_US: u64 = LEASE_US + LEASE_US / 10;

/// A rule of the protocol. The simulator disables one at a time, to prove that its checker detects the consequences.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// A write is answered only after every member has acknowledged it.
    HoldWrites,
    /// The reply to a read of an uncommitted key is held too.
    HoldReads,
    /// The master waits for a member until a quorum has stored a record without it.
    StoreBeforeDrop,
    /// A replica joins the in-sync set only after it has every write that was committed without it.
    WaitBeforeAdd,
    /// Only a member listed in the newest record may take over that record as master.
    OnlyMembers,
    /// A node that restarts without proof that its data is complete is not a member.
    ProveData,
    /// The master serves only under a lease from every member.
    Lease,
    /// A promoted replica waits until the leases that it granted have expired.
    WaitOutLease,
    /// A new master commits its log before it serves any data from it.
    CommitLogFirst,
    /// A demoted master closes the connections that have held replies.
    CloseUnknown,
    /// Slots change their owner through the records of both shards.
    RecordTransfers,
}
