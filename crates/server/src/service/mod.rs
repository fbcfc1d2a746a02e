//! Services apply the subsystems' state machines to a `Server`: persistence, replication, the cluster, Sentinel, search and
//! shutdown. Deliberately absent: the protocols themselves (lower layers), request routing (`dispatch`) and sockets.
//! Called by `commands` and `node`.
//!
//! The submodules form layers, listed in `tests/it/tidy.rs`. Each calls only those below it, and reports to those above
//! it by returning an `event::Event`, which `commit::route` delivers.

pub mod aof;
pub mod cache_purge;
pub mod cluster;
pub mod commit;
mod decoder;
pub mod disk_stall;
mod epoch;
mod event;
mod history;
pub mod last_run;
mod lineage;
pub mod load;
pub mod memory;
mod persistence_context;
pub mod pinned;
mod preload;
mod progress;
mod propagation_error;
pub mod proxy;
mod replay;
pub mod replication;
pub mod reserves;
pub mod search;
pub mod sentinel;
pub mod shutdown;
pub mod slot_migration;
pub mod snapshot;
pub mod snapshot_queue;
mod sweep;
pub mod sync_replication;
pub mod task;
mod timeseries;
mod workers;

pub use event::Event;
pub use persistence_context::PersistenceContext;
pub use progress::log_progress;
pub use timeseries::{
    LabelQuery, STEP_BUDGET, ShardRequest, command_error, latest_of, write_labels, write_last, write_row, write_value,
};
