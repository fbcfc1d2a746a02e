//! The cluster's part in synchronous replication: it carries the messages, and elects only replicas of the in-sync set.
//!
//! The messages are module messages, which go only to nodes that announce `StatusFlags::SYNC_REPLICATION`.

use std::collections::BTreeSet;

use super::node::{MYSELF, NodeId, NodeKey};
use super::wire::{Body, StatusFlags};
use super::{Cluster, Event};
use crate::base::{Now, Slot};

/// The module ID that marks a module message on the bus as a message of synchronous replication.
const MODULE_ID: [u8; 8] = *b"russetSR";

/// The server's knowledge of in-sync sets.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InSyncFacts {
    /// The shards that have an in-sync set.
    pub shards: BTreeSet<NodeId>,
    /// Whether this replica is in its shard's in-sync set. None until its master or a quorum has answered.
    pub is_member: Option<bool>,
    /// Whether this node is a master outside the in-sync set, which a member of the set must replace.
    pub is_excluded: bool,
    /// Whether this shard's in-sync record assigns slots to it, regardless of other nodes' claims.
    pub has_taken_slots: bool,
}

impl Cluster {
    /// Stores the facts. A change may start or abort this replica's election.
    pub fn set_in_sync_facts(&mut self, now: Now, facts: InSyncFacts) {
        if facts != self.in_sync {
            self.now = now;
            self.in_sync = facts;
            self.election_step();
            self.finish_call();
        }
    }

    /// Does this node's shard have an in-sync set, the list of nodes that have every acknowledged write?
    pub(super) fn has_in_sync_set(&self) -> bool {
        self.in_sync.shards.contains(&self.nodes.myself().shard_id)
    }

    /// Is this node known to be a server without synchronous replication?
    pub fn lacks_sync_replication(&self, key: NodeKey) -> bool {
        let Some(node) = self.nodes.get(key) else { return false };
        key != MYSELF && node.process.is_heard && !node.process.status.has(StatusFlags::SYNC_REPLICATION)
    }

    /// Sends `payload` to those nodes in `to` that are connected and support synchronous replication.
    pub fn send_sync_replication_message(&mut self, now: Now, to: &[NodeId], payload: &[u8]) {
        self.now = now;
        for id in to {
            let supports = |key: &NodeKey| {
                self.nodes.get(*key).is_some_and(|node| node.process.status.has(StatusFlags::SYNC_REPLICATION))
            };
            if let Some(key) = self.nodes.find(id).filter(supports) {
                self.send_to(key, Body::Module { id: MODULE_ID, kind: 0, payload: payload.to_vec() });
            }
        }
    }

    /// Sends the nodes in `to`, except the owner itself, an UPDATE with the epoch and all claimed slots of the owner of
    /// `slot`. Does nothing if the slot is unassigned or this node owns it.
    pub fn send_owner_of(&mut self, now: Now, to: &[NodeId], slot: Slot) {
        self.now = now;
        let Some(owner) = self.nodes.owner(slot).filter(|owner| *owner != MYSELF) else { return };
        for id in to {
            if let Some(key) = self.nodes.find(id).filter(|key| *key != owner) {
                self.send_update(key, owner);
            }
        }
    }

    /// Passes a message of synchronous replication to the server. Other module messages are ignored.
    pub(super) fn handle_module_message(&mut self, sender: NodeId, id: [u8; 8], payload: Vec<u8>) {
        if id == MODULE_ID {
            self.emit_event(Event::QuorumMessage { sender, payload });
        }
    }
}
