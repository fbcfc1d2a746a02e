//! The masters that a client has written to, which its WAIT must consult.

use std::collections::BTreeMap;

use crate::base::time::MonoTime;
use crate::cluster::node::{NodeKey, Nodes};

/// When each node was last unreachable or no master. It may have lost the writes before that time.
pub(super) type Failures = BTreeMap<NodeKey, MonoTime>;

#[derive(Default)]
pub(super) struct Writes {
    /// Each master with the time of the first write.
    masters: Vec<(NodeKey, MonoTime)>,
    /// Has a WAIT reported on all writes so far? Then the next write forgets the failed masters.
    pub is_reported: bool,
}

impl Writes {
    pub fn add(&mut self, nodes: &Nodes, failures: &Failures, now: MonoTime, master: NodeKey) {
        if std::mem::take(&mut self.is_reported) {
            self.masters.retain(|&write| !is_in_doubt(nodes, failures, write));
        }
        if self.masters().all(|known| known != master) {
            self.masters.push((master, now));
        }
    }

    pub fn masters(&self) -> impl Iterator<Item = NodeKey> {
        self.masters.iter().map(|&(master, _)| master)
    }

    pub fn may_be_lost(&self, nodes: &Nodes, failures: &Failures) -> bool {
        self.masters.iter().any(|&write| is_in_doubt(nodes, failures, write))
    }
}

fn is_in_doubt(nodes: &Nodes, failures: &Failures, (master, since): (NodeKey, MonoTime)) -> bool {
    nodes.get(master).is_none_or(|node| !node.is_master()) || failures.get(&master).is_some_and(|&at| at >= since)
}
