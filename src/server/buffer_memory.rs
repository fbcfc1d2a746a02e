//! Memory that holds writes in flight to replicas and the append-only file. Eviction does not count it: each evicted key
//! would add a DEL to these buffers, and cause more eviction.

use std::sync::atomic::{AtomicUsize, Ordering};

use super::{ClientId, Server};

/// The web console's buffers, which have their own limit. Process-wide, like the allocator's counters.
pub(crate) static CONSOLE_BYTES: AtomicUsize = AtomicUsize::new(0);

impl Server {
    /// `mem_not_counted_for_evict` of INFO.
    pub(crate) fn mem_not_counted_for_evict(&self) -> usize {
        let spooled = self.sharing.as_ref().map_or(0, |sharing| sharing.spool.memory_bytes());
        let aof_buffer = self.persistence.aof.writer.as_ref().map_or(0, |writer| writer.pending());
        let output = if self.replication.replicas.is_empty() { 0 } else { self.replica_output_bytes() };
        self.log_excess_bytes() + spooled + aof_buffer + output + CONSOLE_BYTES.load(Ordering::Relaxed)
    }

    /// `mem_replication_backlog` of INFO. Without replicas, the whole replication log is backlog.
    pub(crate) fn mem_replication_backlog(&self) -> usize {
        let for_replicas = if self.replication.replicas.is_empty() { 0 } else { self.log_excess_bytes() };
        self.mem_total_replication_buffers() - for_replicas
    }

    /// `mem_clients_slaves` of INFO: the rest of the replication log, and the replicas' output buffers.
    pub(crate) fn mem_clients_slaves(&self) -> usize {
        self.mem_total_replication_buffers() - self.mem_replication_backlog() + self.replica_output_bytes()
    }

    /// `mem_total_replication_buffers` of INFO: the replication log.
    pub(crate) fn mem_total_replication_buffers(&self) -> usize {
        self.replication.log.memory_bytes() + self.replication.log.index_bytes()
    }

    fn log_excess_bytes(&self) -> usize {
        self.mem_total_replication_buffers().saturating_sub(self.config.repl_backlog_size as usize)
    }

    fn replica_output_bytes(&self) -> usize {
        let clients = self.replication.replicas.iter().filter_map(|(id, _)| self.clients.get(ClientId(id)));
        clients.map(|client| client.out.allocated_bytes()).sum()
    }
}
