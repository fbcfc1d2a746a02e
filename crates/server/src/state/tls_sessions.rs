//! The memory of cached TLS sessions. The reactor owns the caches.

use std::sync::atomic::AtomicUsize;

use super::Server;

/// The memory of all caches. It is process-wide, like the allocator's counters. It is reported in the account of
/// connections, but comes on top of the budget, so that it displaces neither keys nor replies.
pub static TLS_SESSION_BYTES: AtomicUsize = AtomicUsize::new(0);

/// The limit of one cache.
pub fn tls_session_bytes_max(server: &Server) -> usize {
    let bytes_max = server.working_allowance() / 8;
    match server.memory.process_limit {
        0 => bytes_max,
        process_limit => bytes_max.min(process_limit / 128),
    }
}
