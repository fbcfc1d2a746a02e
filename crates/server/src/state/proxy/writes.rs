//! The masters that a client has written to, which its WAIT must consult.

use std::collections::BTreeMap;

use crate::base::MonoTime;
use crate::cluster::wire::RunId;
use crate::cluster::{NodeKey, Nodes};

/// With more users in `Failures::closed`, a closed link counts against all of them.
const USERS_MAX: usize = 1024;

#[derive(Default)]
pub(super) struct Failures {
    /// When each node was last unreachable or not a master. The node may have lost writes made before that time.
    latest: BTreeMap<NodeKey, MonoTime>,
    /// Like `latest`, but only up to the node's replacement by another node of its shard.
    before_replacement: BTreeMap<NodeKey, MonoTime>,
    /// When each master last closed a link of each user. It may have exited, or only have deleted or killed that user.
    closed: BTreeMap<NodeKey, BTreeMap<Vec<u8>, MonoTime>>,
    /// The process of each node, as last observed.
    runs: BTreeMap<NodeKey, RunId>,
}

#[derive(Default)]
pub(super) struct Writes {
    /// Each master, with the time of the client's first write to it.
    masters: Vec<(NodeKey, MonoTime)>,
    /// Whether a WAIT has reported on all writes so far. If so, the next write removes the failed masters from the
    /// list.
    pub(crate) is_reported: bool,
}

impl Writes {
    pub(crate) fn add(&mut self, nodes: &Nodes, failures: &Failures, user: &[u8], now: MonoTime, master: NodeKey) {
        if std::mem::take(&mut self.is_reported) {
            self.masters.retain_mut(|write| match failures.witness(nodes, user, *write) {
                Some(node) if node != write.0 => {
                    *write = (node, now);
                    true
                }
                witness => witness.is_some(),
            });
            self.masters.sort_unstable();
            self.masters.dedup_by_key(|write| write.0);
        }
        if self.masters.iter().all(|&(known, _)| known != master) {
            self.masters.push((master, now));
        }
    }

    /// Pairs each master that the client has written to with the node that can confirm those writes (see `witness`).
    /// None if some of the writes may be lost.
    pub(crate) fn witnesses(&self, nodes: &Nodes, failures: &Failures, user: &[u8]) -> Option<Vec<(NodeKey, NodeKey)>> {
        self.masters.iter().map(|&write| Some((write.0, failures.witness(nodes, user, write)?))).collect()
    }
}

impl Failures {
    pub(crate) fn note(&mut self, nodes: &Nodes, key: NodeKey, now: MonoTime) {
        self.latest.insert(key, now);
        if nodes.get(key).is_some_and(|node| node.slot_count > 0) {
            self.before_replacement.insert(key, now);
        }
    }

    /// Records that a node has closed a link of this user. If the node has exited, each other user's links show that too.
    pub(crate) fn note_closed(&mut self, nodes: &Nodes, key: NodeKey, user: &[u8], now: MonoTime) {
        let users = self.closed.entry(key).or_default();
        if nodes.get(key).is_none_or(|node| node.slot_count == 0) {
            return self.note(nodes, key, now);
        }
        users.insert(user.to_vec(), now);
        if users.len() > USERS_MAX {
            users.clear();
            self.note(nodes, key, now);
        }
    }

    pub(crate) fn observe(&mut self, nodes: &Nodes, now: MonoTime) {
        // `witness` needs no record of a node that has left the cluster, and its key is never reused.
        let is_known = |key: &NodeKey| nodes.get(*key).is_some();
        self.latest.retain(|key, _| is_known(key));
        self.before_replacement.retain(|key, _| is_known(key));
        self.closed.retain(|key, _| is_known(key));
        self.runs.retain(|key, _| is_known(key));
        for (key, node) in nodes.iter() {
            let has_restarted =
                node.run_id().is_some_and(|run| self.runs.insert(key, run).is_some_and(|old| old != run));
            if !node.is_master() || node.is_suspect() || has_restarted {
                self.latest.insert(key, now);
            }
            if let Some(&at) = self.latest.get(&key)
                && node.slot_count > 0
            {
                self.before_replacement.insert(key, at);
            }
        }
    }

    /// The node that can confirm the writes to a master: the master itself, or its successor, which must still confirm
    /// that the failover was graceful.
    fn witness(&self, nodes: &Nodes, user: &[u8], (key, since): (NodeKey, MonoTime)) -> Option<NodeKey> {
        let closed_at = self.closed.get(&key).and_then(|users| users.get(user));
        let master = nodes.get(key)?;
        if closed_at.is_some_and(|&at| at >= since) {
            return None;
        }
        let is_intact = |failures: &BTreeMap<NodeKey, MonoTime>| failures.get(&key).is_none_or(|&at| at < since);
        if master.slot_count == 0
            && let Some((successor, _)) =
                nodes.iter().find(|(_, node)| node.slot_count > 0 && node.shard_id == master.shard_id)
        {
            return is_intact(&self.before_replacement).then_some(successor);
        }
        (master.is_master() && is_intact(&self.latest)).then_some(key)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Rng;
    use crate::cluster::{Node, NodeFlags, NodeId};

    #[test]
    fn the_failures_of_a_forgotten_node_are_dropped() {
        let now = MonoTime(1);
        let mut rng = Rng::new(1);
        let mut new_node = || Node::new(NodeId::random(&mut rng), NodeId::random(&mut rng), NodeFlags::MASTER, now);
        let mut nodes = Nodes::new(new_node());
        let key = nodes.add(new_node());
        let mut failures = Failures::default();
        failures.note_closed(&nodes, key, b"user", now);
        failures.observe(&nodes, now);
        assert!(failures.latest.contains_key(&key));
        nodes.remove(key);
        failures.observe(&nodes, now);
        assert!(failures.latest.is_empty());
        assert!(failures.closed.is_empty());
    }
}
