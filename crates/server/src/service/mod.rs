//! Services apply the subsystems' state machines to a `Server`: persistence, replication, the cluster, Sentinel, search and
//! shutdown. Deliberately absent: the protocols themselves (lower layers), request routing (`dispatch`) and sockets.
//! Called by `commands` and `node`.

pub mod aof;
pub mod cluster;
pub mod commit;
pub mod last_run;
pub mod load;
pub mod memory;
mod propagation_error;
pub mod quorum;
pub mod replication;
pub mod search;
pub mod sentinel;
pub mod shutdown;
pub mod slot_migration;
pub mod snapshot;
