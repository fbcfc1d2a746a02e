//! Operations for the other crates that are not part of the `russet` library.

use crate::server::{ClientIndex, Clients};
use crate::service::{PersistenceContext, commit, snapshot_queue};

pub use crate::service::progress::log_progress;

/// See `Clients::resume_output`.
pub fn resume_output(clients: &mut Clients, index: ClientIndex) {
    clients.resume_output(index);
}

/// See `Memory::resets`.
pub fn must_reset(memory: &crate::server::memory::Memory, id: crate::server::ClientId) -> bool {
    memory.resets.contains(&id)
}

/// The `total_net_output_bytes` at which a turn stops writing, because socket buffers could fill the container.
#[inline]
pub fn sent_bytes_max(server: &crate::server::Server) -> u64 {
    server.memory.probe_above_sent.max(server.stats.total_net_output_bytes + (1 << 20))
}

/// The boundaries of replies from other nodes.
pub mod frame {
    pub use crate::server::peer::frame::{Malformed, Scanner, elements, text};
}

/// The proxy port.
pub mod proxy {
    pub use crate::server::proxy::handlers::*;
    pub use crate::server::proxy::route::classify;
}

/// See `snapshot_queue::abort_obsolete`.
pub fn abort_obsolete_snapshot(cx: &mut crate::server::context::ServerContext<'_>) {
    let event = snapshot_queue::abort_obsolete(&mut PersistenceContext::of(cx.server));
    commit::route(cx.server, event);
}
