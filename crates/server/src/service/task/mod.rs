//! The rules for commands that continue as tasks: their permissions and their writes. Deliberately absent: scheduling
//! (`search::scheduler`). Called by `search`, `sweep` and `cache_purge`.

pub mod access;
pub(super) mod writes;
