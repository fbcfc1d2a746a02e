//! Replica migration: a spare replica moves to a master that has none left.

use std::collections::BTreeMap;

use super::Cluster;
use super::node::{MYSELF, NodeFlags, NodeKey};
use crate::base::log;
use crate::base::time::Now;

/// How long a master must be without replicas. A replica that merely restarts is back by then.
const ORPHANED_US: u64 = 5_000_000;

impl Cluster {
    /// Moves this replica to an orphaned master, if it is the chosen candidate.
    pub(super) fn migration_cron(&mut self) {
        let mut replicas: BTreeMap<NodeKey, usize> = BTreeMap::new();
        for (_, node) in self.nodes.iter().filter(|(_, node)| node.is_replica() && !node.is_suspect()) {
            if let Some(master) = node.master {
                *replicas.entry(master).or_default() += 1;
            }
        }
        let now = self.now.mono;
        let mut orphan = None;
        for (key, node) in self.nodes.others_mut() {
            let had_replicas = node.is_voter() && node.flags.has(NodeFlags::MIGRATE_TO);
            if had_replicas && !node.flags.has(NodeFlags::FAIL) && !replicas.contains_key(&key) {
                let since = *node.orphaned_since.get_or_insert(now);
                if now.since(since) > ORPHANED_US && orphan.is_none() {
                    orphan = Some(key);
                }
            } else {
                node.orphaned_since = None;
            }
        }
        let may_move = |orphan: &NodeKey| self.state.is_ok && !self.expects_former_master(*orphan);
        let Some(orphan) = orphan.filter(|_| self.settings.allow_replica_migration).filter(may_move) else { return };
        let Some(master) = self.nodes.myself().master else { return };
        let most = replicas.values().copied().max().unwrap_or(0);
        let mine = replicas.get(&master).copied().unwrap_or(0);
        if mine < most || mine < 2 || mine <= self.settings.migration_barrier {
            return;
        }
        let from_rich = |master: Option<NodeKey>| master.is_some_and(|master| replicas.get(&master) == Some(&most));
        let movable =
            self.nodes.iter().filter(|(_, node)| node.is_replica() && !node.is_suspect() && from_rich(node.master));
        if movable.min_by_key(|(_, node)| node.id).map(|(key, _)| key) == Some(MYSELF) {
            if let Some(node) = self.nodes.get(orphan) {
                log::notice(&format!("Migrating to orphaned master {}", node.shown()));
            }
            self.replicate_node(orphan);
        }
    }

    /// Was this master's predecessor replaced before its node timeout, which has still not passed?
    fn expects_former_master(&self, master: NodeKey) -> bool {
        let shard_id = self.nodes.get(master).map(|master| master.shard_id);
        let is_recent = |pong: Now| self.now.mono.since(pong.mono) < self.settings.node_timeout_us();
        self.nodes.iter().any(|(key, node)| {
            key != master
                && node.is_master()
                && Some(node.shard_id) == shard_id
                && node.pong_received.is_some_and(is_recent)
        })
    }
}
