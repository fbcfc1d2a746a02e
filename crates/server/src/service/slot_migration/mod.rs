//! Atomic slot migration, in the protocols of Valkey and Redis 8. Deliberately absent: migration key by key
//! (`service::cluster`). Called by `commands`, `node` and the other services.

pub mod export;
pub mod export_redis;
pub mod import;
pub mod import_redis;
pub mod tasks;
