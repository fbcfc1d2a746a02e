//! This node's contact with a majority of the *voters*, the masters with slots. The state `ok` needs any recent packet
//! from them, a new claim needs their pongs, and an election needs open links.
//!
//! Deliberately absent: agreement on a claim, which `authority` collects.

use super::Cluster;
use super::node::{MYSELF, Node, NodeKey};
use crate::base::MonoTime;

impl Cluster {
    /// Is a majority free of failure flags? A voter must also have heard from a majority within the node timeout. Other
    /// nodes cannot replace it sooner, because their timeout starts with a later ping. Refusing writes from this point
    /// on therefore prevents their loss.
    pub(super) fn reaches_majority(&self) -> bool {
        if !self.has_majority(|_, node| !node.is_suspect()) {
            return false;
        }
        let timeout_us = self.settings.contact_timeout_us();
        !self.nodes.myself().is_voter()
            || self.has_majority(|_, node| self.now.mono.since(node.data_received) < timeout_us)
    }

    /// Has a majority sent a pong since this time?
    pub(super) fn has_majority_answered(&self, since: MonoTime) -> bool {
        self.has_majority(|_, node| node.pong_received.is_some_and(|pong| pong.mono >= since))
    }

    /// Has a majority answered a ping that was sent at or after this time?
    pub(super) fn has_majority_answered_ping(&self, sent_since: MonoTime) -> bool {
        self.has_majority(|_, node| node.answered_ping_at >= sent_since)
    }

    /// Could a majority vote now?
    pub(super) fn has_linked_majority(&self) -> bool {
        self.has_majority(|key, node| !node.is_suspect() && self.is_available(key, node))
    }

    /// Do the other voters that meet the condition form a majority, together with this node if it is a voter?
    fn has_majority(&self, condition: impl Fn(NodeKey, &Node) -> bool) -> bool {
        let voters = self.nodes.iter().filter(|(_, node)| node.is_voter());
        let count = voters.filter(|(key, node)| *key == MYSELF || condition(*key, node)).count();
        count >= self.nodes.quorum()
    }
}
