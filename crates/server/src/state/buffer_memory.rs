//! The INFO fields that break down replication memory, as Redis defines them.

use super::{ClientId, Server};

impl Server {
    /// `mem_replication_backlog` of INFO. Without replicas, the whole replication log is backlog.
    pub fn mem_replication_backlog(&self) -> usize {
        let for_replicas = if self.replication.replicas.is_empty() { 0 } else { self.log_excess_bytes() };
        self.mem_total_replication_buffers() - for_replicas
    }

    /// `mem_clients_slaves` of INFO: the rest of the replication log, and the replicas' output buffers.
    pub fn mem_clients_slaves(&self) -> usize {
        self.mem_total_replication_buffers() - self.mem_replication_backlog() + self.replica_output_bytes()
    }

    /// `mem_total_replication_buffers` of INFO: the replication log.
    pub(crate) fn mem_total_replication_buffers(&self) -> usize {
        self.replication.log.memory_bytes() + self.replication.log.overhead_bytes()
    }

    fn log_excess_bytes(&self) -> usize {
        self.mem_total_replication_buffers().saturating_sub(self.config.repl_backlog_size as usize)
    }

    fn replica_output_bytes(&self) -> usize {
        let clients = self.replication.replicas.iter().filter_map(|(id, _)| self.clients.get(ClientId(id)));
        clients.map(|client| client.out.allocated_bytes()).sum()
    }
}
