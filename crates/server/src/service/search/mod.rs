//! Search commands as tasks that run in steps, on this node and on the other shards (docs/internals/search.md).
//! Deliberately absent: the indexes and the query language (`search`), keeping indexes current (`keyspace::indexes`),
//! and scheduling and links (`task`). Called by `commands::search`, and by `cache_purge`, whose requests are part of
//! the same protocol.

pub(super) mod calls;
mod catalog_sync;
pub mod cursor;
pub mod definitions;
mod gather;
mod local_query;
pub mod protocol;
mod purge;
mod query;
mod shard;
pub mod vocabulary;

pub use super::task::{SearchContext, access, is_alone, links, scheduler};
pub use catalog_sync::{CatalogTask, Purpose};
pub use purge::DropTask;
pub use query::QueryTask;
pub use shard::Execution;

use super::task::{ready, writes};
use crate::state::Server;

/// Periodic work.
pub fn cron(server: &mut Server) {
    scheduler::check_memory(server);
    cursor::expire(&mut SearchContext::of(server));
    links::close_unused(&mut SearchContext::of(server));
    catalog_sync::cron(&mut SearchContext::of(server));
}
