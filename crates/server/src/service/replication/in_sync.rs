//! The master's half of the proof that a cluster replica has every acknowledged write when the master's process dies.
//!
//! In each turn the stream is written to such a replica before any client gets a reply. If the socket does not accept
//! all of it, the socket is set to close with a reset (`SO_LINGER` zero) until the replica has caught up. A master that
//! keeps running always closes the socket with a reset. The replica therefore reads a clean EOF only if the process
//! exited and the kernel has delivered every acknowledged write.
//!
//! A proxy can turn a reset into an EOF, so the master also reports on the bus when the link closes or stays behind.

use crate::cluster::NodeId;
use crate::resp::CommandError;
use crate::service::replication::ReplicationContext;
use crate::state::{ClientId, Server};

/// A link that is behind for this many microseconds is reported on the bus.
const BEHIND_US: u64 = 100_000;

/// `REPLCONF cluster-master ID`: a replica names the node that it intends to replicate, because that node's address may
/// now belong to another node.
///
/// # Errors
/// If this server is not that node.
pub fn check_node_id(server: &Server, id: &[u8]) -> Result<(), CommandError> {
    match &server.cluster {
        Some(cluster) if cluster.nodes().myself().id.as_bytes() == id => Ok(()),
        _ => Err(CommandError::coded("WRONGNODE This server has another node id")),
    }
}

/// The client of the `index`th replica that relies on the proof described in the module documentation.
pub fn tracked(server: &Server, index: usize) -> Option<ClientId> {
    server.replication.replicas.tracked.get(index).copied().map(ClientId)
}

/// Returns whether a tracked replica has been sent the whole stream, and reports a change of its state to the cluster.
/// Called after the replica's output is written and before any client reply is written.
pub fn check(cx: &mut ReplicationContext<'_>, id: ClientId) -> bool {
    let now = cx.now.mono;
    let end = cx.replication.offset();
    // Propagated writes enter the replication log only at the end of their turn.
    let offset_after_last_turn = cx.propagation.ended_at();
    let is_all_logged = cx.propagation.offset() == offset_after_last_turn;
    let is_written = cx.clients.get(id).is_some_and(|client| client.out.is_empty());
    let Some(replica) = cx.replication.replicas.get_mut(id.0) else { return false };
    let has_all = is_all_logged && is_written && replica.is_online() && replica.cursor == end;
    let kept_up_before = replica.keeps_up;
    if has_all {
        replica.behind_since = None;
        replica.keeps_up = true;
    } else {
        let behind_since = *replica.behind_since.get_or_insert(now);
        if now.since(behind_since) >= BEHIND_US {
            replica.keeps_up = false;
        }
    }
    if replica.keeps_up != kept_up_before {
        let node_id = replica.node_id.clone();
        let is_node_known = report(cx, &node_id);
        if !is_node_known {
            // The report has failed because gossip has not introduced the replica's node yet. The next turn tries
            // again.
            cx.replication.replicas.of(id.0, now).keeps_up = false;
        }
    }
    has_all
}

/// Reports to the cluster whether any connection of this node keeps up with the stream. A node without a connection is
/// reported as out of sync. Returns false if the node is unknown, or outside a cluster.
pub(crate) fn report(cx: &mut ReplicationContext<'_>, node_id: &[u8]) -> bool {
    let keeps_up = cx.replication.replicas.iter().any(|(_, replica)| replica.node_id == node_id && replica.keeps_up);
    let Some(cluster) = &mut cx.cluster else { return false };
    let Some(node_id) = NodeId::parse(node_id) else { return false };
    cluster.set_replica_in_sync(cx.now, &node_id, keeps_up)
}
