//! Data on disk: RDB files, append-only files, snapshots and when they are taken. Deliberately absent: commands,
//! threads (jobs are handed to the host), the disk itself (it is handed in). Called by `service`, `dispatch`, `node`,
//! and by `commands` (DUMP, RESTORE).

pub mod aof;
pub mod backup;
pub mod claims;
pub mod convert;
pub mod last_run;
pub mod load;
pub mod pace;
pub mod pinned;
pub mod rdb;
pub mod slot_stream;
pub mod snapshot;
pub mod state;
pub mod state_file;
pub(crate) mod workers;

pub use backup::Backup;
pub use state::Persistence;
