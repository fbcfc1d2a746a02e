//! Replication applied to a `Server`, on the master's and the replica's side. Deliberately absent: the log and the
//! handshake's state machine (`crate::replication`). Called by `commands`, `node` and the other services.

pub mod access_hints;
mod context;
pub mod dual_channel;
pub mod failover;
pub mod full_sync;
pub mod in_sync;
pub mod lost_data;
pub mod master;
mod older_replicas;
pub(super) mod recovery;
pub mod replica;
pub(super) mod retention;
pub(super) mod safety_copy;
pub(super) mod spill;
pub mod stale_master;

pub use context::ReplicationContext;
pub use older_replicas::check_sync;

/// The `flush` argument that closes a client's connection without sending its pending output.
const DISCARD_OUTPUT: bool = false;
