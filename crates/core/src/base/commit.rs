//! Positions in the sequence of writes, which the keyspace, the AOF and replication share.

use std::fmt;
use std::ops::{Add, AddAssign, Sub};

/// The sequence number of an event loop iteration (a *turn*) that writes. It is local to the process, and unrelated to
/// a cluster's configuration epochs.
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

/// A count of the bytes that this server has propagated. WAIT and the AOF identify a write by it.
/// `Replication::offset_of` converts it to a `ReplOffset`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct PropagationOffset(pub u64);

impl PropagationOffset {
    /// Precedes every write.
    pub const ZERO: PropagationOffset = PropagationOffset(0);
}

impl Sub for PropagationOffset {
    type Output = u64;

    #[inline]
    fn sub(self, earlier: PropagationOffset) -> u64 {
        self.0 - earlier.0
    }
}

/// A position in the replication stream, in bytes. It has the same meaning on a master and on its replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReplOffset(pub u64);

impl ReplOffset {
    /// The start of a stream.
    pub const ZERO: ReplOffset = ReplOffset(0);
    /// An offset that no stream reaches.
    pub const MAX: ReplOffset = ReplOffset(u64::MAX);

    /// The number of bytes from `earlier` to this offset, or 0 if `earlier` is greater.
    #[inline]
    pub const fn bytes_since(self, earlier: ReplOffset) -> u64 {
        self.0.saturating_sub(earlier.0)
    }

    /// The offset `bytes` later, at most `MAX`.
    #[inline]
    pub const fn saturating_add(self, bytes: u64) -> ReplOffset {
        ReplOffset(self.0.saturating_add(bytes))
    }

    /// The offset `bytes` earlier, at least `ZERO`.
    #[inline]
    pub const fn saturating_sub(self, bytes: u64) -> ReplOffset {
        ReplOffset(self.0.saturating_sub(bytes))
    }
}

impl Add<u64> for ReplOffset {
    type Output = ReplOffset;

    #[inline]
    fn add(self, bytes: u64) -> ReplOffset {
        ReplOffset(self.0 + bytes)
    }
}

impl AddAssign<u64> for ReplOffset {
    #[inline]
    fn add_assign(&mut self, bytes: u64) {
        self.0 += bytes;
    }
}

impl Sub for ReplOffset {
    type Output = u64;

    #[inline]
    fn sub(self, earlier: ReplOffset) -> u64 {
        self.0 - earlier.0
    }
}

impl fmt::Display for ReplOffset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
