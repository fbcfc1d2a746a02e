//! Replica migration: a spare replica moves to a master that has none left.

use std::collections::{BTreeMap, BTreeSet};

use super::Cluster;
use super::node::{MYSELF, Node, NodeFlags, NodeId, NodeKey};
use crate::base::log;

/// How long a master must be without replicas after their node timeout, as in Redis.
const ORPHANED_US: u64 = 5_000_000;

impl Cluster {
    /// Moves this replica to an orphaned master, if it is the chosen candidate.
    pub(super) fn replica_migration_cron(&mut self) {
        let replica_counts = self.count_working_replicas();
        self.track_orphans(&replica_counts);
        if !self.settings.allow_replica_migration || !self.state.is_ok {
            return;
        }
        let is_due = |node: &Node| node.orphaned_since.is_some_and(|since| self.now.mono.since(since) > ORPHANED_US);
        let Some((key, orphan)) = self.nodes.iter().find(|(_, node)| is_due(node)) else { return };
        if !self.is_chosen_spare(&replica_counts) {
            return;
        }
        log::notice(&format!("Migrating to orphaned master {}", orphan.shown()));
        self.replicate_node(key);
    }

    /// The number of working replicas of each master that has any.
    fn count_working_replicas(&self) -> BTreeMap<NodeKey, usize> {
        let mut counts = BTreeMap::new();
        for (_, node) in self.nodes.iter() {
            if is_working_replica(node)
                && let Some(master) = node.master
            {
                *counts.entry(master).or_default() += 1;
            }
        }
        counts
    }

    /// Records since when each other master has been without a working replica.
    fn track_orphans(&mut self, replica_counts: &BTreeMap<NodeKey, usize>) {
        let expecting = self.shards_expecting_replica();
        for (key, node) in self.nodes.others_mut() {
            // `MIGRATE_TO` marks a master that has had replicas, or has joined a cluster with some.
            let wants_replica = node.is_voter() && node.flags.has(NodeFlags::MIGRATE_TO);
            let has_replica = replica_counts.contains_key(&key) || expecting.contains(&node.shard_id);
            let is_orphan = wants_replica && !node.flags.has(NodeFlags::FAIL) && !has_replica;
            if is_orphan {
                node.orphaned_since.get_or_insert(self.now.mono);
            } else {
                node.orphaned_since = None;
            }
        }
    }

    /// Is this the replica that moves? All nodes choose the same one: that with the smallest ID among the replicas of
    /// the masters that have the most. Its master must keep at least one replica, and `cluster-migration-barrier` many.
    fn is_chosen_spare(&self, replica_counts: &BTreeMap<NodeKey, usize>) -> bool {
        let most = replica_counts.values().copied().max().unwrap_or(0);
        if most < 2 || most <= self.settings.migration_barrier {
            return false;
        }
        let is_spare = |node: &Node| node.master.is_some_and(|master| replica_counts.get(&master) == Some(&most));
        let spares = self.nodes.iter().filter(|(_, node)| is_working_replica(node) && is_spare(node));
        let chosen = spares.min_by_key(|(_, node)| node.id);
        chosen.is_some_and(|(key, _)| key == MYSELF)
    }

    /// The shards in which a replica or a replaced master has been silent for less than the node timeout. Such a node is
    /// flagged as soon as it exits, but Redis would still count on its return.
    fn shards_expecting_replica(&self) -> BTreeSet<NodeId> {
        let mut shards = BTreeSet::new();
        for (_, node) in self.nodes.iter().filter(|(_, node)| !node.is_voter()) {
            let silence_us = node.ping_sent.map_or(0, |ping| self.now.mono.since(ping.mono));
            if silence_us < self.settings.node_timeout_us() {
                let master = node.master.and_then(|key| self.nodes.get(key));
                shards.insert(master.unwrap_or(node).shard_id);
            }
        }
        shards
    }
}

fn is_working_replica(node: &Node) -> bool {
    node.is_replica() && !node.is_suspect()
}
