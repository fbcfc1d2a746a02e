//! Operations for the other crates that are not part of the `russet` library.

use crate::cluster::Cluster;
use crate::cluster::node::NodeId;

/// The master that this node has replaced, if its last promotion was a graceful failover.
pub fn predecessor(cluster: &Cluster) -> Option<NodeId> {
    cluster.predecessor()
}

/// Would `Cluster::poll_output` return anything?
#[inline]
pub fn has_output(cluster: &Cluster) -> bool {
    cluster.has_output()
}
