//! The shards that a task needs: which masters own the slots, and whether they can answer.

use std::ops::RangeInclusive;

use crate::base::SLOTS;
use crate::cluster::{Cluster, Node, NodeId};
use crate::resp::CommandError;
use crate::state::Server;

use super::message::Failure;

/// Whether this server answers queries without consulting other nodes.
pub fn is_alone(server: &Server) -> bool {
    server
        .cluster
        .as_ref()
        .is_none_or(|cluster| cluster.nodes().myself().slot_count == SLOTS && cluster.open_slots().is_empty())
}

/// The masters that own slots.
pub(crate) fn owners(cluster: Option<&Cluster>) -> Result<Vec<NodeId>, Failure> {
    let owners = cluster_of(cluster)?.nodes().iter().map(|(_, node)| node).filter(|node| node.slot_count > 0);
    let mut ids = Vec::new();
    let mut slots = 0;
    for owner in owners {
        if !is_healthy(cluster, owner.id) {
            return Err(unavailable(cluster, owner.id, "it is failing"));
        }
        ids.push(owner.id);
        slots += owner.slot_count;
    }
    if slots < SLOTS {
        return Err(Failure::Unavailable("some slots have no master".to_owned()));
    }
    Ok(ids)
}

/// Checks that every slot is in exactly one of the ranges that the shards have reported.
pub(crate) fn check_partition(mut ranges: Vec<RangeInclusive<usize>>) -> Result<(), Failure> {
    ranges.sort_unstable_by_key(|range| *range.start());
    match ranges.iter().try_fold(0, |next, range| range.end().checked_add(1).filter(|_| *range.start() == next)) {
        Some(SLOTS) => Ok(()),
        _ => Err(Failure::Unavailable("the masters disagree about the owners of some slots".to_owned())),
    }
}

pub(crate) fn cluster_of(cluster: Option<&Cluster>) -> Result<&Cluster, Failure> {
    cluster.ok_or_else(|| CommandError::err("This instance has cluster support disabled").into())
}

/// The failure for a response of the wrong kind.
pub(crate) fn unexpected() -> Failure {
    CommandError::err("A shard has sent the response to another request").into()
}

fn node_of(cluster: Option<&Cluster>, id: NodeId) -> Option<&Node> {
    let nodes = cluster?.nodes();
    nodes.get(nodes.find(&id)?)
}

pub(super) fn is_healthy(cluster: Option<&Cluster>, id: NodeId) -> bool {
    node_of(cluster, id).is_some_and(|node| !node.is_suspect())
}

pub(super) fn name_of(cluster: Option<&Cluster>, id: NodeId) -> String {
    node_of(cluster, id)
        .map_or_else(|| id.as_str().to_owned(), |node| format!("{}:{}", node.address.ip, node.address.port))
}

pub(super) fn unavailable(cluster: Option<&Cluster>, node: NodeId, why: &str) -> Failure {
    Failure::Unavailable(format!("{}: {why}", name_of(cluster, node)))
}
