//! Reports to the cluster's state machine whether this server's state allows a failback.

use crate::cluster::FailbackFacts;
use crate::replication::replicas::Replica;
use crate::service::sync_replication::master::is_successor;
use crate::state::Server;

/// The client name by which `russet cluster restore` postpones a failback.
pub const RESTORE_CLIENT_NAME: &str = "russet-restore";

/// The input of `Cluster::step_failback`.
pub fn failback_facts(server: &Server) -> FailbackFacts {
    // As a master, this node would end the shard's synchronous replication.
    let would_end_sync = server.has_in_sync_set() && !server.config.sync_replication;
    let awaits_snapshot = |replica: &Replica| replica.rdb_only || !replica.is_online();
    FailbackFacts {
        is_enabled: server.config.cluster_failback && !would_end_sync,
        window_ms: server.config.cluster_failback_window,
        is_target_ready: is_target_synced(server) && !is_busy(server),
        is_transferring: server.replication.replicas.attached().any(|(_, replica)| awaits_snapshot(replica)),
    }
}

/// Does the target of a failback replicate this master? Its access hints get only the quiet period to arrive.
fn is_target_synced(server: &Server) -> bool {
    let Some(target) = server.cluster.as_ref().and_then(|cluster| cluster.failback_target()) else { return false };
    server.replication.replicas.iter().any(|(_, replica)| {
        replica.node_id == target.as_bytes()
            && replica.is_online()
            && (!server.has_in_sync_set() || is_successor(server.sync_replication.as_deref(), replica, server.now.mono))
    })
}

/// Is a pause, a slot migration or a restore in progress?
fn is_busy(server: &Server) -> bool {
    let is_migrating = !server.slot_moves.exports.is_empty() || !server.slot_moves.imports.is_empty();
    let is_restoring = server.clients.iter().any(|client| client.name == RESTORE_CLIENT_NAME.as_bytes());
    server.pause.until.is_some() || is_migrating || is_restoring
}
