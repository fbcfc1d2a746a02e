//! Operations that the other workspace crates need. They are not part of the public API of the `russet` library.

use crate::base::slot::Slot;
use crate::cluster::Cluster;
use crate::cluster::node::NodeId;
use crate::replication::master_link::Master;
use crate::replication::replicas::Replica;

/// The master that this node has replaced, if its last promotion was a graceful failover.
pub fn predecessor(cluster: &Cluster) -> Option<NodeId> {
    cluster.predecessor()
}

/// Would `Cluster::poll_output` return anything?
#[inline]
pub fn has_output(cluster: &Cluster) -> bool {
    cluster.has_output()
}

/// See `Cluster::awaits_release`.
pub fn awaits_release(cluster: &Cluster, slot: Slot) -> bool {
    cluster.awaits_release(slot)
}

/// See `Cluster::note_pinning_conflict`.
pub fn note_pinning_conflict(cluster: &mut Cluster) {
    cluster.note_pinning_conflict();
}

/// See `Master::has_pinning_conflict`.
pub fn has_pinning_conflict(master: &Master) -> bool {
    master.has_pinning_conflict
}

/// Chooses whether the next handshake asks for an uncompressed snapshot.
pub fn set_loads_directly(master: &mut Master, loads_directly: bool) {
    master.loads_directly = loads_directly;
}

/// Has the replica asked for an uncompressed snapshot?
pub fn rdb_no_compress(replica: &Replica) -> bool {
    replica.rdb_no_compress
}

/// Records `REPLCONF rdb-no-compress`.
pub fn set_rdb_no_compress(replica: &mut Replica, rdb_no_compress: bool) {
    replica.rdb_no_compress = rdb_no_compress;
}
