//! Atomic slot migration, in the protocols of Valkey and Redis 8. Deliberately absent: migration key by key
//! (`service::cluster`). Called by `commands`, `node` and the other services.

pub mod export;
pub mod export_redis;
pub mod import;
pub mod import_redis;
pub mod tasks;

use crate::base::slot::Slot;
use crate::keyspace::DbIndex;
use crate::server::Server;

/// Are there keys in this slot?
pub fn has_keys(server: &Server, slot: Slot) -> bool {
    let keyspace = &server.keyspace;
    (0..keyspace.databases()).any(|db| keyspace.count_in_slot(DbIndex(db as u16), slot) > 0)
}
