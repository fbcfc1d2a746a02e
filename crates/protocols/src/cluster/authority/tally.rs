//! The answers to one question that a master has put to the other nodes.

use std::collections::BTreeMap;

use crate::base::MonoTime;
use crate::cluster::node::{MYSELF, NodeKey, Nodes};

/// The nodes that have agreed, each with the time from which its answer counts.
#[derive(Clone, Debug, Default)]
pub(super) struct Tally(BTreeMap<NodeKey, MonoTime>);

impl Tally {
    /// Records a node's agreement. A repeated answer keeps the time of the first.
    pub(super) fn add(&mut self, key: NodeKey, counts_from: MonoTime) {
        self.0.entry(key).or_insert(counts_from);
    }

    pub(super) fn withdraw(&mut self, key: NodeKey) {
        self.0.remove(&key);
    }

    /// Must this node still be asked?
    pub(super) fn awaits(&self, key: NodeKey) -> bool {
        key != MYSELF && !self.0.contains_key(&key)
    }

    /// The number of other voters that agree.
    pub(super) fn voter_count(&self, nodes: &Nodes, now: MonoTime) -> usize {
        nodes.iter().filter(|(key, node)| node.is_voter() && self.counts(*key, now)).count()
    }

    /// Do the voters that agree form a majority together with this master?
    pub(super) fn has_majority(&self, nodes: &Nodes, now: MonoTime) -> bool {
        self.voter_count(nodes, now) + 1 >= nodes.quorum()
    }

    /// Do all other nodes agree, including the replicas?
    pub(super) fn is_unanimous(&self, nodes: &Nodes, now: MonoTime) -> bool {
        nodes.iter().all(|(key, _)| key == MYSELF || self.counts(key, now))
    }

    fn counts(&self, key: NodeKey, now: MonoTime) -> bool {
        self.0.get(&key).is_some_and(|counts_from| *counts_from <= now)
    }
}
