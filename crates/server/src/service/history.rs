//! Starts and stops a master's replication log, and maps between its offsets and propagation offsets.

use crate::base::log;
use crate::replication::Replication;
use crate::replication::log::Log;
use crate::state::{Propagation, Server};

use super::aof;

/// Starts the replication log, unless it exists.
pub fn activate(server: &mut Server) {
    if server.replication.is_active {
        return;
    }
    // Flush the pending writes first, because they do not belong in the new log.
    aof::write_now(server);
    debug_assert_eq!(server.propagation.offset(), server.propagation.ended_at(), "the log starts between epochs");
    let start = server.repl_offset().max(server.replication.offset());
    server.replication.log = Log::at(start);
    server.replication.is_active = true;
    if server.replication.master.is_none() {
        server.replication.new_replid(&mut server.rng);
        log::notice(&format!(
            "Replication backlog created, my new replication IDs are '{}' and '{}'",
            server.replication.replid, server.replication.replid2
        ));
    }
    align(&mut server.replication, &server.propagation);
    aof::follow(server);
}

/// Aligns propagation offsets with the offsets of the replication stream. The log does not contain this turn's commands
/// yet.
pub(crate) fn align(replication: &mut Replication, propagation: &Propagation) {
    replication.base = replication.log.end().0 as i64 - propagation.ended_at().0 as i64;
}

/// Frees the replication backlog after `repl-backlog-ttl` without replicas. Later writes no longer advance the
/// replication offset, so the replication ID changes to rule out a partial resync.
pub(super) fn expire(server: &mut Server) {
    aof::write_now(server);
    let replication = &mut server.replication;
    replication.is_active = false;
    replication.alone_since = None;
    replication.log = Log::at(replication.log.end());
    replication.new_replid(&mut server.rng);
    aof::follow(server);
    let ttl = server.config.repl_backlog_ttl;
    log::notice(&format!("Replication backlog freed after {ttl} seconds without connected replicas."));
}
