//! Who has failed. A node that is silent for the node timeout is `fail?` here; once a majority of the masters with slots say
//! so it is `fail`, and whoever notices first tells everybody.
//!
//! **Refused is proof.** A process that is gone refuses connections at once, where a partition only keeps silent. A node that
//! was linked, and then refuses two connections in a row, is `fail?` without waiting for the node timeout. That goes out as
//! any other `fail?` does, so that nodes of other servers count it too. A master is treated so only while a replica can take
//! over: without one, the cluster is better off if it comes back before the node timeout.

use super::node::{MYSELF, Node, NodeFlags, NodeId, NodeKey};
use super::wire::{Body, Kind};
use super::{Cluster, Event, SaveNeed};
use crate::base::log;

/// Refused connections in a row that prove that a process is gone. The first may have met one that was about to end.
const REFUSALS: u32 = 2;
/// Masters that are told at once of a node that refuses connections, beside its replicas. Each can find the majority.
const COLLECTORS: usize = 3;
/// A master that was called failed since it refused connections, and is back with its slots, is trusted again after so many
/// microseconds: a replica would have taken over by then.
const REFUSED_UNDO_US: u64 = 5_000_000;

impl Cluster {
    /// Looks for nodes that keep silent.
    pub(super) fn failure_cron(&mut self) {
        let now = self.now.mono;
        let timeout_us = self.settings.contact_us();
        for key in self.nodes.other_keys() {
            let Some(node) = self.nodes.get(key) else { continue };
            // A node without an address is silent like any other.
            let Some(ping) = node.ping_sent.filter(|_| !node.flags.has(NodeFlags::HANDSHAKE)) else { continue };
            let silence_us = now.since(ping.mono.max(node.data_received));
            let link = node.link.and_then(|link| self.links.get(link));
            let is_stuck =
                silence_us > timeout_us / 2 && link.is_some_and(|link| now.since(link.created.mono) > timeout_us / 2);
            if silence_us > timeout_us && !node.is_suspect() {
                log::verbose(&format!("*** NODE {} possibly failing", node.shown()));
                self.suspect(key);
            }
            if is_stuck {
                // Perhaps only the connection is broken.
                self.reconnect(key);
            }
            self.fail_if_majority(key);
        }
    }

    fn suspect(&mut self, key: NodeKey) {
        if let Some(node) = self.nodes.get_mut(key) {
            node.flags = node.flags.or(NodeFlags::PFAIL);
            self.touch(SaveNeed::Lazy);
        }
    }

    /// A connection to this node was refused.
    pub(super) fn suspect_refusing(&mut self, key: NodeKey) {
        let Some(node) = self.nodes.get_mut(key) else { return };
        let is_proven = node.was_linked && node.refusals >= REFUSALS && !node.flags.has(NodeFlags::HANDSHAKE);
        if !is_proven || !self.settings.fail_on_refused {
            return;
        }
        node.is_refusing = true;
        let Some(node) = self.nodes.get(key) else { return };
        let has_successor = self.nodes.replicas_of(key).any(|(_, node)| can_take_over(node));
        if node.is_suspect() || node.is_voter() && !has_successor {
            return;
        }
        log::notice(&format!("Node {} refuses connections: its process is gone", node.shown()));
        self.suspect(key);
        if self.nodes.myself().is_voter() {
            let replicas = self.nodes.replicas_of(key).map(|(key, _)| key);
            let mut masters: Vec<(NodeId, NodeKey)> =
                self.nodes.iter().filter(|(_, node)| node.is_voter()).map(|(key, node)| (node.id, key)).collect();
            masters.retain(|(_, master)| *master != key);
            masters.sort_unstable();
            let told: Vec<NodeKey> = replicas.chain(masters.into_iter().map(|(_, key)| key).take(COLLECTORS)).collect();
            told.into_iter().filter(|key| *key != MYSELF).for_each(|key| self.send_heartbeat(key, Kind::Pong));
        }
        self.fail_if_majority(key);
    }

    /// A master says that a node fails, or that it is well.
    pub(super) fn handle_report(&mut self, teller: NodeKey, about: NodeKey, flags: NodeFlags) {
        let now = self.now.mono;
        let Some(shown) = self.nodes.get(teller).map(Node::shown) else { return };
        let Some(node) = self.nodes.get_mut(about) else { return };
        if flags.has(NodeFlags::PFAIL.or(NodeFlags::FAIL)) {
            if node.failure_reports.insert(teller, now).is_none() {
                log::verbose(&format!("Node {shown} reported node {} as not reachable.", node.shown()));
            }
            if node.is_refusing && !node.is_suspect() {
                // The teller knows of a replica that can take over.
                self.suspect(about);
            }
            self.fail_if_majority(about);
        } else if node.failure_reports.remove(&teller).is_some() {
            log::verbose(&format!("Node {shown} reported node {} is back online.", node.shown()));
        }
    }

    /// How many other masters say that this node fails?
    pub(super) fn failure_reports(&mut self, key: NodeKey) -> usize {
        let (now, valid_us) = (self.now.mono, self.settings.node_timeout_us().saturating_mul(2));
        let Some(node) = self.nodes.get_mut(key) else { return 0 };
        node.failure_reports.retain(|_, time| now.since(*time) <= valid_us);
        let tellers: Vec<NodeKey> = node.failure_reports.keys().copied().collect();
        tellers.into_iter().filter(|teller| self.nodes.get(*teller).is_some_and(Node::is_voter)).count()
    }

    fn fail_if_majority(&mut self, key: NodeKey) {
        let Some(node) = self.nodes.get(key) else { return };
        if !node.flags.has(NodeFlags::PFAIL) || node.flags.has(NodeFlags::FAIL) {
            return;
        }
        let (id, shown) = (node.id, node.shown());
        let own = usize::from(self.nodes.myself().is_voter());
        if self.failure_reports(key) + own < self.nodes.quorum() {
            return;
        }
        log::notice(&format!("Marking node {shown} as failing (quorum reached)."));
        self.mark_failed(key);
        self.linked_nodes().into_iter().for_each(|to| self.send_to(to, Body::Fail(id)));
    }

    /// Another node has seen a majority.
    pub(super) fn handle_fail(&mut self, teller: NodeKey, id: &NodeId) {
        let Some(key) = self.nodes.find(id).filter(|key| *key != MYSELF) else { return };
        let Some((node, teller)) = self.nodes.get(key).zip(self.nodes.get(teller)) else { return };
        if !node.flags.has(NodeFlags::FAIL.or(NodeFlags::HANDSHAKE)) {
            log::notice(&format!("FAIL message received from {} about {}", teller.shown(), node.shown()));
            self.mark_failed(key);
        }
    }

    fn mark_failed(&mut self, key: NodeKey) {
        let now = self.now.mono;
        let Some(node) = self.nodes.get_mut(key) else { return };
        node.flags = node.flags.without(NodeFlags::PFAIL).or(NodeFlags::FAIL);
        node.failed_at = now;
        let id = node.id;
        self.tell(Event::NodeFailed { id });
        self.touch(SaveNeed::Lazy);
    }

    /// A node has answered.
    pub(super) fn clear_failure(&mut self, key: NodeKey) {
        let now = self.now.mono;
        let timeout_us = self.settings.node_timeout_us().saturating_mul(2);
        let Some(node) = self.nodes.get_mut(key).filter(|node| node.is_suspect()) else { return };
        let undo_us = if node.is_refusing { timeout_us.min(REFUSED_UNDO_US) } else { timeout_us };
        if node.flags.has(NodeFlags::FAIL) {
            let why = if !node.is_voter() {
                let role = if node.is_replica() { "replica" } else { "master without slots" };
                format!("{role} is reachable again.")
            } else if now.since(node.failed_at) > undo_us {
                "is reachable again and nobody is serving its slots after some time.".to_owned()
            } else {
                return;
            };
            log::notice(&format!("Clear FAIL state for node {}: {why}", node.shown()));
        }
        node.flags = node.flags.without(NodeFlags::PFAIL.or(NodeFlags::FAIL));
        node.is_refusing = false;
        self.touch(SaveNeed::Lazy);
    }
}

/// May this replica become a master on its own?
pub(super) fn can_take_over(node: &Node) -> bool {
    !node.is_suspect() && !node.flags.has(NodeFlags::NOFAILOVER)
}
