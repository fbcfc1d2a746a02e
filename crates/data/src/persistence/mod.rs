//! Data on disk: RDB files, append-only files, snapshots and their scheduling. Deliberately absent: commands, threads
//! (the host runs the jobs), and the disk implementation (the caller passes it in). Called by `service`, `dispatch`,
//! `node`, and by `commands` (DUMP, RESTORE).

pub mod aof;
pub mod backup;
mod call_count;
pub mod claims;
pub mod convert;
pub mod last_run;
pub mod load;
pub mod pace;
pub mod pinned;
pub mod rdb;
pub mod reserve;
pub mod slot_stream;
pub mod snapshot;
pub mod state;
pub mod state_file;
pub mod workers;

pub use backup::Backup;
pub use state::Persistence;
