//! Search commands as tasks that run in steps, on this node and on the other shards (docs/design/search.md).
//! CACHE.PURGE uses the same scheduler and links (docs/design/leases.md).
//! Deliberately absent: the indexes and the query language (`search`), and keeping indexes current (`keyspace::indexes`).
//! Called by `commands::search`, `cache_purge` and, for scheduling and links, by `node`.

pub(super) mod calls;
pub mod catalog_sync;
mod context;
pub mod cursor;
pub mod definitions;
mod gather;
pub mod links;
mod local_query;
pub mod protocol;
pub mod purge;
pub mod query;
pub mod scheduler;
pub mod shard;
pub(crate) mod vocabulary;

pub use super::task::access;
pub use context::SearchContext;

use super::task::writes;
use crate::base::slot::SLOTS;
use crate::server::Server;

/// Evaluates to the result of a finished step. If the step is not finished, returns it from the enclosing function.
macro_rules! ready {
    ($step:expr) => {
        match $step {
            Step::Done(result) => result,
            Step::More => return Ok(Step::More),
            Step::Wait(until) => return Ok(Step::Wait(until)),
        }
    };
}
pub(super) use ready;

/// Whether this server answers search commands without consulting other nodes.
pub fn is_alone(server: &Server) -> bool {
    server
        .cluster
        .as_ref()
        .is_none_or(|cluster| cluster.nodes().myself().slot_count == SLOTS && cluster.open_slots().is_empty())
}

/// Periodic work.
pub fn cron(server: &mut Server) {
    scheduler::check_memory(server);
    cursor::expire(&mut SearchContext::of(server));
    links::close_unused(&mut SearchContext::of(server));
    catalog_sync::cron(&mut SearchContext::of(server));
}
