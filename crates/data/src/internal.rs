//! Items that Russet's other crates need, but that are excluded from the public API of the `russet` library.

use crate::base::account::Ledger;
use crate::base::slot::Slot;
use crate::keyspace::{DbIndex, Keyspace};
use crate::persistence::aof::loader::AofSource;
use crate::persistence::load::RdbSource;
use crate::persistence::rdb::writer::RdbWriter;

pub use crate::keyspace::adaptive::{maintain_adaptive, restored_bits, set_adaptive};
pub use crate::persistence::workers::Workers;

/// See `Keyspace::delete_slot`.
pub fn delete_slot(keyspace: &mut Keyspace, slot: Slot, propagate: impl FnMut(DbIndex, &[u8])) {
    keyspace.delete_slot(slot, propagate);
}

/// Lets `workers` encode the pieces of a snapshot. Their buffers are charged to `ledger`.
pub fn parallel_writer(mut writer: RdbWriter, workers: Option<Workers>, ledger: &Ledger) -> RdbWriter {
    writer.workers = workers.map(|workers| (workers, ledger.clone()));
    writer
}

/// Lets `workers` decode the keys of an RDB file.
pub fn parallel_rdb_source(mut source: RdbSource, workers: Option<Workers>) -> RdbSource {
    source.workers = workers;
    source
}

/// Lets `workers` decode the keys of an AOF's base file.
pub fn parallel_aof_source(mut source: AofSource, workers: Option<Workers>) -> AofSource {
    source.workers = workers;
    source
}

/// The statistics that CACHE.STATS reports.
pub mod cache_stats {
    pub use crate::keyspace::cache_stats::{Curve, Figure, Figures, Report};
    pub use crate::keyspace::cache_stats::{
        Limit, configure, cron, memory_bytes, metrics, note_absent_deletion, report, reset,
    };
    pub use crate::keyspace::sizing::FACTORS;
}
