//! Services apply the subsystems' state machines to a `Server`: persistence, replication, the cluster, Sentinel, search and
//! shutdown. Deliberately absent: the protocols themselves (lower layers), request routing (`dispatch`) and sockets.
//! Called by `commands` and `node`.

pub mod aof;
pub mod cluster;
pub(crate) mod commit;
pub(crate) mod last_run;
pub mod load;
pub(crate) mod memory;
mod propagation_error;
pub(crate) mod quorum;
pub mod replication;
pub(crate) mod search;
pub mod sentinel;
pub mod shutdown;
pub mod slot_migration;
pub mod snapshot;
