//! The claim of an unconfirmed master takes no slot from another shard.
//!
//! A migration's target may save its claim to the imported slots, and crash before it announces that claim. Its replica
//! is then elected without those slots. If the source accepted the claim after the target's restart, it would delete
//! the only copy of the keys. Three rules prevent that:
//!
//! - Other shards defer the claim until a majority has confirmed the target, which rules out a successor.
//! - Once the target has a successor, its claim is *void*: no node confirms it, or accepts it from a third node.
//! - The source outbids a void claim, so that the target loses its last slots and becomes a replica.

use super::node::{MYSELF, NodeKey};
use super::slots::SlotSet;
use super::wire::{Header, Kind, Status, StatusFlags};
use super::{CRON_US, Cluster};
use crate::base::{Slot, log};

/// How long the answers to the question before an outbid stay valid, in microseconds.
const ANSWERS_US_MAX: u64 = 2_000_000;

impl Cluster {
    /// Must this node ignore the claim in `header` for now? The sender repeats it when its status changes.
    pub(super) fn defers_claim(&self, sender: NodeKey, header: &Header) -> bool {
        // A replica that is elected after it has heard its master's claim takes over those slots too.
        let is_my_master = self.nodes.myself().master == Some(sender);
        if is_my_master || !header.is_from_master() || !is_unconfirmed(header.status) {
            return false;
        }
        self.takes_from_another_shard(sender, header.config_epoch, &header.slots)
    }

    /// Is this a deferred claim that must never take effect, because its sender has been replaced?
    pub(super) fn is_void_claim(&self, sender: NodeKey, header: &Header) -> bool {
        self.has_successor(sender, header.config_epoch) && self.defers_claim(sender, header)
    }

    /// Does this UPDATE about `master` relay a void claim?
    pub(super) fn is_void_update(&self, master: NodeKey, epoch: u64, slots: &SlotSet) -> bool {
        let has_restarted = self.nodes.get(master).is_some_and(|node| is_unconfirmed(node.process.status));
        has_restarted && self.has_successor(master, epoch) && self.takes_from_another_shard(master, epoch, slots)
    }

    /// Is this another master of this node's shard, whose claim this node has accepted before its confirmation?
    pub(super) fn is_unconfirmed_in_own_shard(&self, master: NodeKey) -> bool {
        if master == MYSELF {
            return false;
        }
        let Some(node) = self.nodes.get(master) else { return false };
        node.shard_id == self.nodes.myself().shard_id && is_unconfirmed(node.process.status)
    }

    /// Takes a new epoch if the header has a void claim to this master's slots.
    pub(super) fn outbid_if_void(&mut self, sender: NodeKey, header: &Header) {
        let claims_own_slots = header.slots.without(&self.nodes.myself().slots) != header.slots;
        if !claims_own_slots || !self.may_raise_epoch(self.now) || !self.is_void_claim(sender, header) {
            return;
        }
        // The new epoch would also override a claim to other slots that this master has not heard, so it asks first.
        let now = self.now.mono;
        let Some(asked_at) = self.void_claim_asked_at.filter(|at| now.since(*at) < ANSWERS_US_MAX) else {
            self.void_claim_asked_at = Some(now);
            for key in self.linked_nodes() {
                self.send_heartbeat(key, Kind::Ping);
            }
            return;
        };
        // An UPDATE travels on another link than the pong, and may arrive a little later.
        if now.since(asked_at) < CRON_US || !self.has_majority_answered(asked_at) {
            return;
        }
        log::notice(&format!("Keeping the slots that the replaced master {} claims", header.sender));
        if self.ensure_highest_epoch() {
            self.announce_claim();
        }
    }

    /// Would this claim take a slot that a master of another shard still claims?
    fn takes_from_another_shard(&self, claimer: NodeKey, epoch: u64, slots: &SlotSet) -> bool {
        let Some(node) = self.nodes.get(claimer) else { return false };
        let is_taken = |slot: Slot| {
            // In a key-by-key migration, the keys have left this shard before the target claims their slot.
            if self.migrating.contains_key(&slot) {
                return false;
            }
            let Some(owner) = self.nodes.owner(slot).and_then(|key| self.nodes.get(key)) else { return false };
            owner.shard_id != node.shard_id && owner.claims(slot) && owner.config_epoch < epoch
        };
        slots.without(&node.slots).iter().any(is_taken)
    }

    /// Does another master in the shard of `master` own slots with an epoch above `epoch`?
    fn has_successor(&self, master: NodeKey, epoch: u64) -> bool {
        let Some(shard_id) = self.nodes.get(master).map(|node| node.shard_id) else { return false };
        let mut voters = self.nodes.iter().filter(|(key, node)| *key != master && node.is_voter());
        voters.any(|(_, node)| node.shard_id == shard_id && node.config_epoch > epoch)
    }
}

/// Is the sender of this status a master that may not serve yet?
pub(super) fn is_unconfirmed(status: Status) -> bool {
    [StatusFlags::LOADING, StatusFlags::UNCONFIRMED, StatusFlags::YIELDING].into_iter().any(|flag| status.has(flag))
}
