//! Positions in the sequence of writes, which the keyspace, the AOF and replication share.

/// The number of a turn that writes. It is local to the process, and unrelated to a cluster's configuration epochs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct CommitEpoch(pub u64);

impl CommitEpoch {
    /// Precedes every write, so a reply never waits for it.
    pub const NONE: CommitEpoch = CommitEpoch(0);
    /// Follows every write.
    pub const MAX: CommitEpoch = CommitEpoch(u64::MAX);

    /// The epoch after this one.
    #[inline]
    pub const fn next(self) -> CommitEpoch {
        CommitEpoch(self.0 + 1)
    }

    /// The epoch before this one, which must not be `NONE`.
    #[inline]
    pub const fn previous(self) -> CommitEpoch {
        CommitEpoch(self.0 - 1)
    }
}
