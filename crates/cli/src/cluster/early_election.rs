//! Which replicas can be elected before their first sync in a new shard. Such a replica lacks the shard's data, and the
//! other nodes of the shard then discard theirs. This concerns only a replica that comes from another shard.

use crate::admin::Node;

/// Could the replica win an election in which no synced replica takes part? Only Russet is known not to.
pub(super) fn may_win_unopposed(replica: &Node) -> bool {
    replica.product().0 != "Russet"
}

/// Could the replica win even against a synced replica? Only Russet and Valkey 9 are known not to.
pub(super) fn may_beat_synced_replica(replica: &Node) -> bool {
    match replica.product() {
        ("Russet", _) => false,
        ("Valkey", version) => version.starts_with("7.") || version.starts_with("8."),
        _ => true,
    }
}

/// Why `replica` must not move to `master`, and the alternative.
pub(super) fn describe_move(replica: &Node, master: &Node) -> String {
    format!("{}. Add an empty node with `russet cluster add-node --replica-of` instead", describe_risk(replica, master))
}

pub(super) fn describe_risk(replica: &Node, master: &Node) -> String {
    let (product, version) = replica.product();
    format!(
        "it runs {product} {version}; if {} failed during the sync, it could be elected without that master's data",
        master.address
    )
}
