//! Finds the cluster node behind a replication link, so that a master knows whether that replica could replace it.

use super::Cluster;
use super::node::{MYSELF, Node, NodeFlags, NodeId};

/// The ID and addresses of the replica at the other end of a replication link.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaIdentity<'a> {
    /// Redis and Valkey send no node ID.
    pub node_id: Option<NodeId>,
    /// The address from which the link was opened.
    pub peer_ip: &'a str,
    /// The replica's `replica-announce-ip`, or empty.
    pub announced_ip: &'a str,
    /// The replica's listening port. It is 0 for a tool.
    pub port: u16,
}

impl Cluster {
    /// Does this master have a replica that has data, and could be elected? It need not be connected.
    pub fn has_candidate(&self) -> bool {
        self.nodes.replicas_of(MYSELF).any(|(key, node)| is_electable(node) && !self.is_loading(key))
    }

    /// Could this replica be elected once it has synced? If several nodes match, that must hold for all of them.
    pub fn is_candidate(&self, replica: ReplicaIdentity<'_>) -> bool {
        let nodes = self.nodes_matching(replica);
        !nodes.is_empty() && nodes.into_iter().all(is_electable)
    }

    fn nodes_matching(&self, replica: ReplicaIdentity<'_>) -> Vec<&Node> {
        if let Some(id) = replica.node_id {
            return Vec::from_iter(self.nodes.find(&id).and_then(|key| self.nodes.get(key)));
        }
        if replica.port == 0 {
            return Vec::new();
        }
        let mut exact = Vec::new();
        let mut translated = Vec::new();
        for (_, node) in self.nodes.replicas_of(MYSELF) {
            let address = &node.address;
            let bus_link = node.inbound.and_then(|link| self.links.get(link));
            let has_same_source = bus_link.is_some_and(|link| link.peer_ip == replica.peer_ip);
            let has_ip = address.ip == replica.peer_ip || address.ip == replica.announced_ip;
            let has_port = address.port == replica.port || address.tls_port == replica.port;
            if !has_ip && !has_same_source {
                continue;
            }
            if has_port {
                exact.push(node);
            } else if !node.process.status.is_from_russet() {
                // Behind NAT, a node can announce different ports on the bus and to its master.
                translated.push(node);
            }
        }
        if exact.is_empty() { translated } else { exact }
    }
}

/// `PFAIL` does not disqualify a replica, because it is only this master's opinion.
fn is_electable(node: &Node) -> bool {
    !node.flags.has(NodeFlags::FAIL.or(NodeFlags::NOFAILOVER))
}
