//! Atomic slot migration, in the protocols of Valkey and Redis 8. Deliberately absent: migration key by key
//! (`service::cluster`). Called by `commands`, `node` and the other services.

mod context;
pub mod export;
pub mod export_redis;
pub mod import;
pub mod import_redis;
pub(crate) mod leftovers;
mod pause_probe;
pub mod progress;
mod reclaim;
pub mod tasks;

pub use context::MigrationContext;
pub use leftovers::{end_leftovers_in, is_trimming};

use crate::base::Slot;
use crate::keyspace::{DbIndex, Keyspace};

/// The `flush` argument that closes a client's connection without sending its pending output.
const DISCARD_OUTPUT: bool = false;

/// Are there keys in this slot?
pub fn has_keys(keyspace: &Keyspace, slot: Slot) -> bool {
    (0..keyspace.databases()).any(|db| keyspace.count_in_slot(DbIndex(db as u16), slot) > 0)
}
