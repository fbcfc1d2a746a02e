//! Shrinks the server's tables and queues after a burst of clients. Called by `node`'s cron.

use crate::base::Table;

use super::Server;

/// Releases the unused capacity of the tables that belong to no single client. Returns the memory of those that have no
/// other account.
pub fn shrink_tables(server: &mut Server) -> usize {
    server.propagation.shrink_buffers()
        + server.clients.shrink_tables()
        + server.overload.users.shrink_table()
        + server.proxy.shrink_tables()
        + server.search.shrink_queues()
        + server.sliced_replies.shrink_queue()
        + server.monitors.shrink_if_sparse()
        + server.pending_writes.shrink_if_sparse()
        + server.waiters.held.shrink_if_sparse()
        + server.waiters.awaiting_freed.shrink_if_sparse()
        + server.waiters.awaiting_nodes_conf.shrink_if_sparse()
        + server.waiters.aof_orders.shrink_if_sparse()
        + server.stats.errors.keys().map(String::capacity).sum::<usize>()
}
