//! Data on disk: RDB files, append-only files, snapshots and their scheduling. Deliberately absent: commands, threads
//! (the host runs the jobs), and the disk implementation (the caller passes it in). Called by `service`, `dispatch`,
//! `node`, and by `commands` (DUMP, RESTORE).

pub mod aof;
mod backup;
mod call_count;
pub mod claims;
pub mod convert;
pub mod last_run;
mod load;
mod pace;
pub mod pinned;
pub mod rdb;
mod reserve;
mod slot_stream;
mod snapshot;
mod state;
mod state_file;
mod workers;

pub use backup::{Backup, BackupState};
pub use load::{CompressingSource, Head, LoadSource, Loaded, Loading, RdbSource};
pub use pace::Pace;
pub use reserve::{Reserves, StateKind};
pub use slot_stream::{Encoded, SlotStream};
pub use snapshot::{PieceSink, Snapshot, SnapshotEnd, SnapshotOptions};
pub use state::{LoadedAside, LoadedFrom, LoadingState, Persistence, Purpose, RecordedRun, Running};
pub use state_file::StateFile;
pub use workers::Workers;
