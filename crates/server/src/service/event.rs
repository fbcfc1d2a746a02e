//! The events that a subsystem reports to higher layers. `commit::route` delivers them.

use crate::base::ReplOffset;
use crate::persistence::{Running, SnapshotEnd};

/// An event must be routed before the next request executes.
pub enum Event {
    /// The snapshot for an AOF rewrite, a full sync or a safety copy has ended.
    SnapshotEnded(Box<Running>, SnapshotEnd),
    /// A replica has finished its full sync or partial resync.
    ReplicaOnline,
    /// Replicas have acknowledged more of the stream, or one that lagged has disconnected.
    Replicated,
    /// This master lacks acknowledged writes. An in-sync member that cannot be promoted has those writes, up to
    /// `offset`.
    BehindMember { host: String, port: u16, offset: ReplOffset },
}
