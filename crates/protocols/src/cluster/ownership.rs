//! Applies what other nodes report about their roles and slots.
//!
//! A master's header is a **claim** to its slots, and its `configEpoch` the claim's version: the higher one wins. A
//! node that sees a claim that is out of date answers with an UPDATE about the present owner.

use super::failure::forget_failure;
use super::node::{MYSELF, Node, NodeFlags, NodeId, NodeKey};
use super::slots::SlotSet;
use super::wire::{Body, Header, StatusFlags};
use super::{Cluster, SaveNeed};
use crate::base::{Slot, log};

impl Cluster {
    /// Whether this header was sent by a replica before its promotion. Messages on a node's two links are not ordered,
    /// so such a header can arrive after the node's claim.
    pub(super) fn predates_promotion(&self, sender: NodeKey, header: &Header) -> bool {
        let Some(node) = self.nodes.get(sender) else { return false };
        let is_from_replica = !header.is_from_master();
        // Only a replica's header from a node that is known as a master with slots (a voter) is checked.
        if !node.is_voter() || !is_from_replica {
            return false;
        }
        // A promoted node's `config_epoch` is the epoch of its election, so a lower `current_epoch` predates the
        // promotion. An equal one does so only if the sender was still a candidate. Redis and Valkey do not flag their
        // elections, so they count as candidates for one node timeout after their promotion.
        let may_be_candidate = if header.status.is_from_russet() {
            header.status.has(StatusFlags::ELECTING)
        } else {
            node.promoted_at.is_some_and(|at| self.now.mono.since(at) < self.settings.node_timeout_us())
        };
        header.current_epoch < node.config_epoch || (header.current_epoch == node.config_epoch && may_be_candidate)
    }

    /// Records that a node has become a master, a replica, or the replica of another master.
    pub(super) fn update_role(&mut self, sender: NodeKey, header: &Header) {
        let Some(node) = self.nodes.get(sender) else { return };
        let Some(master_id) = header.master else {
            if node.is_replica() {
                self.set_master(sender);
            }
            return;
        };
        let master = self.nodes.find(&master_id).filter(|master| *master != sender);
        if node.is_replica() && node.master == master {
            // The sender's role is unchanged. However, a delayed header from the new master may have made this replica
            // follow the sender, its former master, again. In that case, return to the master that has the slots.
            let is_my_master = self.nodes.myself().master == Some(sender);
            let follows_voter = master.and_then(|key| self.nodes.get(key)).is_some_and(Node::is_voter);
            if is_my_master && follows_voter {
                self.leave_chain();
            }
            return;
        }
        if node.is_master() {
            log::notice(&format!("Node {} is now a replica of node {master_id}", node.shown_with_address()));
            // The demoted node's slots pass directly to its new master, so that no request finds them unassigned. As a
            // replica's header, this one carries the epoch and slots of that master.
            if let Some(master) = master.filter(|master| *master != MYSELF) {
                self.apply_newer_claim(master, header.config_epoch, &header.slots);
            }
            self.nodes.disown(sender);
        }
        self.set_replica(sender, master);
    }

    /// Notes that another node is a replica. `master` is None if this node does not know its master yet. `MIGRATE_TO`,
    /// which makes a master eligible for a spare replica, passes from the node to its master. If the node was this
    /// replica's master, this replica follows `master` instead.
    fn set_replica(&mut self, key: NodeKey, master: Option<NodeKey>) {
        let shard_id = master.and_then(|master| self.nodes.get(master)).map(|master| master.shard_id);
        let Some(node) = self.nodes.get_mut(key) else { return };
        node.flags = node.flags.without(NodeFlags::MASTER.or(NodeFlags::MIGRATE_TO)).or(NodeFlags::REPLICA);
        node.master = master;
        node.shard_id = shard_id.unwrap_or(node.shard_id);
        if let Some(master) = master.and_then(|master| self.nodes.get_mut(master)) {
            master.flags = master.flags.or(NodeFlags::MIGRATE_TO);
        }
        self.mark_changed(SaveNeed::Lazy);
        self.leave_chain();
    }

    /// Notes that another node is a master.
    fn set_master(&mut self, key: NodeKey) {
        let Some(node) = self.nodes.get_mut(key) else { return };
        // A promoted replica may have no replica of its own yet, but its shard has had one.
        let migrate_to = if node.master.is_some() { NodeFlags::MIGRATE_TO } else { NodeFlags::default() };
        node.flags = node.flags.without(NodeFlags::REPLICA).or(NodeFlags::MASTER).or(migrate_to);
        node.master = None;
        node.promoted_at = Some(self.now.mono);
        log::notice(&format!("Node {} is now a master", node.shown_with_address()));
        self.mark_changed(SaveNeed::Lazy);
    }

    /// If this node's master has become a replica, switches to replicating that node's master.
    fn leave_chain(&mut self) {
        let myself = self.nodes.myself();
        let master = myself.master.and_then(|master| self.nodes.get(master));
        if let Some(next) = master.and_then(|master| master.master).filter(|next| *next != MYSELF) {
            log::notice("I'm a sub-replica! My master is now a replica: following its master");
            self.replicate_node(next);
        }
    }

    /// Applies the claim in a master's header, and corrects the sender if the claim is stale.
    pub(super) fn update_claim(&mut self, sender: NodeKey, header: &Header) {
        // The epoch of a deferred claim is not recorded either, or a later UPDATE about the sender would look stale.
        if self.defers_claim(sender, header) {
            self.outbid_if_void(sender, header);
            self.correct_stale_claim(sender, Some(sender), header);
            return;
        }
        if self.postpone_claim(sender, header) {
            return;
        }
        let Some(node) = self.nodes.get_mut(sender) else { return };
        let is_master = header.is_from_master();
        if is_master {
            // Remember the slots that the sender owns here but no longer claims, for `takes_slot`.
            node.note_claim(header.config_epoch, &header.slots);
            if header.config_epoch > node.config_epoch {
                node.config_epoch = header.config_epoch;
                self.mark_changed(SaveNeed::Lazy);
            }
            // Resolve the slot migrations in which SETSLOT NODE has reached only one of the two masters.
            self.offer_released(sender, header);
            self.mark_outbid_assignments(sender, header.config_epoch, &header.slots);
        }
        // A replica's header repeats the claim of its master. That claim is not applied, but corrected if it is stale.
        let claimer = if is_master { Some(sender) } else { self.nodes.get(sender).and_then(|node| node.master) };
        let known = claimer.and_then(|claimer| self.nodes.get(claimer));
        if known.is_some_and(|known| known.slots == header.slots) {
            return;
        }
        if is_master {
            self.apply_claim(sender, header.config_epoch, &header.slots);
        }
        self.correct_stale_claim(sender, claimer, header);
    }

    /// Sends an UPDATE to `sender` if a newer claim overrides the claim of `claimer` in its header.
    fn correct_stale_claim(&mut self, sender: NodeKey, claimer: Option<NodeKey>, header: &Header) {
        // Other shards defer an unconfirmed claim, so this node does not relay one to them.
        let owner = self.first_newer_owner(claimer, header);
        let is_to_own_shard = self.nodes.get(sender).is_some_and(|node| node.shard_id == self.nodes.myself().shard_id);
        if let Some(owner) = owner.filter(|owner| is_to_own_shard || !self.is_unconfirmed_in_own_shard(*owner)) {
            log::verbose(&format!("Node {} has old slots configuration, sending an UPDATE", header.sender));
            self.send_update(sender, owner);
        }
    }

    /// The owner of the header's first slot that a master other than `claimer` claims with a higher epoch.
    fn first_newer_owner(&self, claimer: Option<NodeKey>, header: &Header) -> Option<NodeKey> {
        header.slots.iter().find_map(|slot| {
            let key = self.nodes.owner(slot)?;
            if Some(key) == claimer {
                return None;
            }
            let owner = self.nodes.get(key)?;
            let is_newer = owner.config_epoch > header.config_epoch && owner.claims(slot);
            is_newer.then_some(key)
        })
    }

    /// Sends a node an UPDATE with the slots and epoch of `owner`.
    pub(super) fn send_update(&mut self, to: NodeKey, owner: NodeKey) {
        if let Some(owner) = self.nodes.get(owner) {
            let slots = Box::new(owner.claimed_slots());
            self.send_to(to, Body::Update { node: owner.id, config_epoch: owner.config_epoch, slots });
        }
    }

    /// Handles an UPDATE, in which a peer reports the claim of the master `id`.
    pub(super) fn handle_update(&mut self, id: &NodeId, config_epoch: u64, slots: &SlotSet) {
        let Some(key) = self.nodes.find(id) else { return };
        if key == MYSELF {
            self.adopt_recorded_epoch(config_epoch, slots);
        } else if !self.is_void_update(key, config_epoch, slots) {
            self.apply_newer_claim(key, config_epoch, slots);
        }
    }

    /// Records `epoch` as the configuration epoch of `master` and applies its claim with `apply_claim`. A node that was
    /// known as a replica becomes a master. Does nothing unless `epoch` is higher than the epoch known for the node.
    pub(super) fn apply_newer_claim(&mut self, master: NodeKey, epoch: u64, slots: &SlotSet) {
        let Some(node) = self.nodes.get_mut(master).filter(|node| node.config_epoch < epoch) else { return };
        node.config_epoch = epoch;
        node.note_claim(epoch, slots);
        if node.is_replica() {
            self.set_master(master);
        }
        self.apply_claim(master, epoch, slots);
        self.mark_changed(SaveNeed::Synced);
    }

    /// Assigns to a master the slots that it claims, except those that their owner still claims with an equal or higher
    /// epoch. If this node or its master thereby loses its last slot, this node may replicate another master.
    fn apply_claim(&mut self, claimer: NodeKey, epoch: u64, slots: &SlotSet) {
        let my_master = self.nodes.my_master();
        let claiming_shard = self.nodes.get(claimer).map(|node| node.shard_id);
        let taken: Vec<Slot> = slots.iter().filter(|slot| self.takes_slot(claimer, epoch, *slot)).collect();
        if taken.is_empty() {
            return;
        }
        let has_lost_slots = my_master.is_some() && taken.iter().any(|slot| self.nodes.owner(*slot) == my_master);
        // A node that receives its first slots is evidently alive, so earlier failure flags must not trigger its
        // failover.
        if let Some(node) = self.nodes.get_mut(claimer).filter(|node| node.slot_count == 0) {
            forget_failure(node);
        }
        // After a failover within this shard, the new master continues the migrations, so their states are kept.
        let is_failover = claiming_shard == Some(self.nodes.myself().shard_id);
        for slot in taken {
            self.nodes.assign(slot, Some(claimer));
            if !is_failover {
                self.migrating.remove(&slot);
            }
        }
        // If this master has lost slots, fsync nodes.conf, so that it does not serve them again after a restart.
        let has_lost_own_slots = has_lost_slots && my_master == Some(MYSELF);
        self.mark_changed(if has_lost_own_slots { SaveNeed::Synced } else { SaveNeed::Batched });
        if has_lost_slots {
            self.follow_if_emptied(claimer);
        }
    }

    /// Does a claim of this epoch change the owner of `slot`? A slot that its owner no longer claims goes to any
    /// claimer.
    fn takes_slot(&self, claimer: NodeKey, epoch: u64, slot: Slot) -> bool {
        let Some(owner) = self.nodes.owner(slot) else { return true };
        if owner == claimer {
            return false;
        }
        self.nodes.get(owner).is_none_or(|owner| owner.config_epoch < epoch || !owner.claims(slot))
    }

    /// Handles the shard ID of a node whose claim may have arrived first. That claim looked like a slot migration, but
    /// was a failover if the node belongs to this shard.
    pub(super) fn follow_if_successor(&mut self, key: NodeKey) {
        let shard_id = self.nodes.myself().shard_id;
        if self.nodes.get(key).is_some_and(|node| node.is_voter() && node.shard_id == shard_id) {
            self.follow_if_emptied(key);
        }
    }

    /// Replicates another master if this node, or its master, has just lost its last slot to `claimer`.
    fn follow_if_emptied(&mut self, claimer: NodeKey) {
        let Some(master) = self.nodes.my_master().and_then(|key| self.nodes.get(key)) else { return };
        if master.slot_count > 0 {
            return;
        }
        let successor_key = self.master_to_follow(claimer);
        let Some(successor) = self.nodes.get(successor_key) else { return };
        let is_failover = master.shard_id == successor.shard_id;
        // Under `sync-replication`, a shard's in-sync record can assign slots to it regardless of other claims. Such a
        // shard will claim them again, so it does not follow another shard.
        let may_change_shard = self.settings.allow_replica_migration && !self.in_sync.has_taken_slots;
        if is_failover || may_change_shard {
            log::notice(&format!(
                "Configuration change detected. Reconfiguring myself as a replica of {}",
                successor.shown_with_address()
            ));
            self.replicate_node(successor_key);
        } else if self.nodes.myself().is_master() {
            log::notice("Lost my last slot to another node: I am now an empty primary");
        }
    }

    /// Returns `claimer`, unless it belongs to another shard while this node's own shard has a master with slots. That
    /// master may have taken over the other slots before `claimer` took the last one.
    fn master_to_follow(&self, claimer: NodeKey) -> NodeKey {
        let shard_id = self.nodes.myself().shard_id;
        let is_own_voter = |node: &Node| node.is_voter() && node.shard_id == shard_id;
        if self.nodes.get(claimer).is_some_and(is_own_voter) {
            return claimer;
        }
        let own_voters = self.nodes.iter().filter(|(key, node)| *key != MYSELF && is_own_voter(node));
        own_voters.last().map_or(claimer, |(key, _)| key)
    }

    /// Resolves a configuration epoch collision between two masters: the one with the smaller node ID takes a new
    /// epoch.
    pub(super) fn resolve_epoch_collision(&mut self, sender: NodeKey, header: &Header) {
        let Some(other) = self.nodes.get(sender) else { return };
        let myself = self.nodes.myself();
        let collides = myself.is_master() && header.is_from_master() && header.config_epoch == myself.config_epoch;
        if !collides || myself.id >= other.id {
            return;
        }
        // A master without slots has no claim that a new epoch could revive. Any other master tries again at the next
        // heartbeat.
        if myself.is_voter() && !self.may_raise_epoch(self.now) {
            return;
        }
        let other = other.id;
        self.current_epoch += 1;
        let epoch = self.current_epoch;
        self.nodes.myself_mut().config_epoch = epoch;
        log::unlimited_warning(&format!("configEpoch collision with node {other}. configEpoch set to {epoch}"));
        self.mark_changed(SaveNeed::Synced);
    }
}
