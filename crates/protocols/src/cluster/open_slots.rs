//! Key-by-key slot migration: the migrating and importing states that CLUSTER SETSLOT sets.
//!
//! A master sends these states to its replicas in the replication stream. A replica redirects readers as its master
//! does, and continues the migration if it is promoted.
//!
//! A slot in either state is *open*. A source *releases* a slot by assigning it to the target with SETSLOT NODE. Under
//! `sync-replication`, the *in-sync set* lists the nodes of a shard that have every acknowledged write.

use std::collections::BTreeMap;

use super::admin::SlotAction;
use super::node::{MYSELF, Node, NodeFlags, NodeId, NodeKey};
use super::slots::SlotSet;
use super::wire::{Body, Header, Kind};
use super::{Cluster, Event, SaveNeed};
use crate::base::{Now, Slot, log};

/// A replica's record that its master has accepted a slot. If a claim with a higher epoch has overridden (*outbid*) the
/// assignment, the record survives the replica's promotion, until the source has claimed or released the slot.
#[derive(Clone, Copy, Debug)]
pub(super) struct Assignment {
    /// The shard that the slot comes from.
    source: NodeId,
    /// Has a master with a higher epoch claimed the slot since, and not released it to this shard?
    is_outbid: bool,
}

impl Cluster {
    /// The migrating and importing slots, each as the arguments of CLUSTER SETSLOT: the slot, the action, and the ID of
    /// the target or source node.
    pub fn open_slots(&self) -> Vec<(Slot, &'static str, NodeId)> {
        let notes = |notes: &BTreeMap<Slot, NodeKey>, word| {
            let noted = notes.iter().filter_map(|(slot, key)| Some((*slot, word, self.nodes.get(*key)?.id)));
            noted.collect::<Vec<_>>()
        };
        [notes(&self.migrating, "MIGRATING"), notes(&self.importing, "IMPORTING")].concat()
    }

    /// The shard ID of the slot's owner. None if the slot is unassigned.
    pub fn owning_shard(&self, slot: Slot) -> Option<NodeId> {
        Some(self.nodes.get(self.nodes.owner(slot)?)?.shard_id)
    }

    /// Applies a CLUSTER SETSLOT from the replication stream. The action is not validated, because this replica's
    /// master has already done so.
    pub fn note_slot(&mut self, now: Now, slot: Slot, action: SlotAction) {
        let Some(master) = self.nodes.myself().master else { return };
        self.now = now;
        // The master has accepted a slot that it does not own yet in this replica's view. The assignment is only
        // recorded, and the slot keeps its importing state, if it has one.
        if action == SlotAction::Node(master)
            && self.nodes.owner(slot) != Some(master)
            && let Some(source) = self.importing_from(slot).map(|node| node.shard_id).or(self.owning_shard(slot))
        {
            // `slot_loss_offsets` has the master's offset at which this shard last lost the slot, as seen on the bus.
            // An assignment that precedes that offset in the stream is already outdated.
            let is_outbid = self.slot_loss_offsets.get(&slot).is_some_and(|offset| self.local.repl_offset < *offset);
            // The stream may lag behind the bus, so the owner changes only with the master's claim. If the master dies
            // first, this replica claims the slot.
            self.pending_assignments.insert(slot, Assignment { source, is_outbid });
            return;
        }
        if matches!(action, SlotAction::Node(target) if self.migrating.get(&slot) == Some(&target)) {
            // The slot stays in the migrating state until the target's claim arrives. If this replica is promoted
            // before then, it must still redirect clients to the moved keys.
            return;
        }
        self.set_migration_state(slot, action);
        if action == SlotAction::Node(master) {
            // The master already owns the slot, or the slot is unassigned and not being imported.
            self.nodes.assign(slot, Some(master));
        }
        self.mark_changed(SaveNeed::Lazy);
        self.finish_call();
    }

    /// Handles a new connection to this replica's master, which now sends all migrating and importing slots. The states
    /// that this replica kept from before its restart or change of master are cleared, because those migrations may
    /// have ended meanwhile. A member of the in-sync set (`is_member`) keeps them, because it receives every change.
    pub fn note_master_link_up(&mut self, is_member: bool) {
        let may_be_outdated = self.has_inherited_slots && !is_member;
        self.has_inherited_slots = false;
        let has_slot_states =
            !self.migrating.is_empty() || !self.importing.is_empty() || !self.pending_assignments.is_empty();
        if may_be_outdated && has_slot_states {
            self.clear_open_slots();
            self.mark_changed(SaveNeed::Lazy);
            self.finish_call();
        }
    }

    /// Discards the recorded slot assignments after a full sync, because the part of the replication stream that this
    /// replica has skipped may have revoked them.
    pub fn note_full_sync(&mut self) {
        self.pending_assignments.clear();
        self.slot_loss_offsets.clear();
    }

    /// The slots whose pending assignments are still valid. A replica claims them if it is promoted now, and a promoted
    /// replica once their source has released them.
    pub(super) fn assigned_slots(&self) -> impl Iterator<Item = Slot> {
        self.pending_assignments.iter().filter_map(|(&slot, assignment)| {
            // Skip a slot that a third shard owns: that claim is newer than the assignment, which a lagging replica may
            // have replayed late.
            let is_at_source = self.owning_shard(slot).is_none_or(|shard| shard == assignment.source);
            (is_at_source && !assignment.is_outbid).then_some(slot)
        })
    }

    /// After this replica's promotion, keeps the outbid ones among its former `assignments` and pings all linked nodes,
    /// so that each source either claims or releases its slot. Slots in the importing state need no such record,
    /// because `claim_released` finds them by that state. If the shard has an in-sync set, nothing is kept, because the
    /// set's records decide ownership.
    pub(super) fn await_releases(&mut self, mut assignments: BTreeMap<Slot, Assignment>) {
        assignments.retain(|slot, assignment| assignment.is_outbid && !self.importing.contains_key(slot));
        if !assignments.is_empty() && !self.has_in_sync_set() {
            self.pending_assignments = assignments;
            for key in self.linked_nodes() {
                self.send_heartbeat(key, Kind::Ping);
            }
        }
    }

    /// Must this master keep its keys in a slot of another master, which may have released the slot to this shard?
    pub fn awaits_release(&self, slot: Slot) -> bool {
        self.pending_assignments.contains_key(&slot)
    }

    /// Applies the claim of the master `sender` to the pending assignments. A replica marks those that the claim
    /// outbids, and a promoted replica drops those that it has lost.
    pub(super) fn mark_outbid_assignments(&mut self, sender: NodeKey, epoch: u64, slots: &SlotSet) {
        if self.nodes.myself().is_master() {
            self.drop_lost_assignments(sender, slots);
            return;
        }
        let outbids_master = self.master_node().is_some_and(|master| master.config_epoch < epoch);
        if !outbids_master {
            return;
        }
        for (slot, assignment) in &mut self.pending_assignments {
            // `note_slot` keeps the importing state when it records an assignment, so that state shows whether the
            // master was importing the slot. If so, the master took the highest epoch when it accepted the slot.
            // Otherwise it kept its epoch, and loses to this claim.
            if slots.has(*slot) && !self.importing.contains_key(slot) {
                assignment.is_outbid = true;
            }
        }
    }

    /// On a promoted replica, drops the assignments of slots that their owner still claims, and has their keys deleted.
    fn drop_lost_assignments(&mut self, sender: NodeKey, claimed: &SlotSet) {
        // The former master of this shard may still claim the slot, but never becomes its owner.
        let is_lost = |slot: &Slot| claimed.has(*slot) && self.nodes.owner(*slot) == Some(sender);
        let lost: SlotSet = self.pending_assignments.keys().copied().filter(is_lost).collect();
        if !lost.is_empty() {
            self.pending_assignments.retain(|slot, _| !lost.has(*slot));
            self.emit_event(Event::SlotsLost { slots: Box::new(lost), delete_keys: true });
        }
    }

    /// Notes that the target of this slot's migration may have copies of keys that are still here, which makes those
    /// keys read-only. Does nothing unless the slot is migrating.
    pub fn doubt(&mut self, slot: Slot) {
        if self.migrating.contains_key(&slot) && !self.in_doubt.has(slot) {
            log::unlimited_warning(&format!(
                "The migration of slot {slot} was interrupted; its remaining keys are read-only until it is completed"
            ));
            self.in_doubt.insert(slot);
        }
    }

    /// Applies `doubt` to every migrating slot, which makes its remaining keys read-only.
    pub fn doubt_migrating_slots(&mut self) {
        for slot in self.migrating.keys().copied().collect::<Vec<_>>() {
            self.doubt(slot);
        }
    }

    /// Could a change to a key of this migrating slot be undone by an older copy at the target?
    pub fn is_in_doubt(&self, slot: Slot) -> bool {
        self.in_doubt.has(slot)
    }

    /// Clears all migrating and importing states, and the pending assignments.
    pub(super) fn clear_open_slots(&mut self) {
        self.migrating.clear();
        self.importing.clear();
        self.pending_assignments.clear();
    }

    /// Sets or clears a slot's migrating or importing state, and discards its pending assignment.
    pub(super) fn set_migration_state(&mut self, slot: Slot, action: SlotAction) {
        // A pending assignment has ended the import, although the slot has kept its importing state so far.
        let assignment = self.pending_assignments.remove(&slot);
        if assignment.is_some() {
            self.importing.remove(&slot);
        }
        match action {
            SlotAction::Migrating(to) => {
                let earlier_target = self.migrating.insert(slot, to);
                if earlier_target.is_none() {
                    // `in_doubt` is not cleared when a migration ends, so a new migration must reset it.
                    self.in_doubt.remove(slot);
                }
            }
            SlotAction::Importing(from) => {
                self.importing.insert(slot, from);
            }
            SlotAction::Stable | SlotAction::Node(_) => {
                self.migrating.remove(&slot);
                self.importing.remove(&slot);
            }
        }
    }

    /// Updates the open slots after topology changes. If a source or target has failed over, its successor continues
    /// the migration. A state is dropped once its slot has moved, or if its peer is now this shard's master.
    /// A pending assignment is dropped once this shard's master owns the slot.
    pub(super) fn follow_open_slots(&mut self) {
        // On a master, `own` is this node itself.
        let own = self.nodes.my_master();
        let has_arrived = |slot: Slot| own.is_some() && self.nodes.owner(slot) == own;
        self.pending_assignments.retain(|slot, _| !has_arrived(*slot));
        if self.migrating.is_empty() && self.importing.is_empty() {
            return;
        }
        let heir = |key: &NodeKey| self.successor_of(*key).unwrap_or(*key);
        let mut migrating = self.migrating.clone();
        for to in migrating.values_mut() {
            *to = heir(to);
        }
        migrating.retain(|slot, to| self.nodes.is_in_own_shard(*slot) && Some(*to) != own);
        let mut importing = self.importing.clone();
        for from in importing.values_mut() {
            *from = heir(from);
        }
        importing.retain(|slot, from| !has_arrived(*slot) && Some(*from) != own);
        if migrating != self.migrating || importing != self.importing {
            self.migrating = migrating;
            self.importing = importing;
            self.save_later(SaveNeed::Lazy);
        }
    }

    /// The master that has replaced the given node, if any.
    fn successor_of(&self, key: NodeKey) -> Option<NodeKey> {
        let node = self.nodes.get(key)?;
        if node.is_replica() {
            return node.master;
        }
        // A failed master cannot announce its demotion, so look for its successor by shard ID once it has no slots.
        if !node.flags.has(NodeFlags::FAIL) || node.slot_count > 0 {
            return None;
        }
        // The successor has no slots if the shard was importing its first slot. The replaced master has a lower epoch.
        let is_newer =
            |other: &Node| other.is_master() && !other.is_suspect() && other.config_epoch > node.config_epoch;
        let is_heir = |other: &Node| other.shard_id == node.shard_id && (other.is_voter() || is_newer(other));
        let heirs = self.nodes.iter().filter(|(other, node)| *other != key && is_heir(node));
        // A successor with slots (a voter) is preferred.
        heirs.max_by_key(|(_, node)| node.is_voter()).map(|(other, _)| other)
    }

    /// Notifies the sender of `header`, a master or candidate, of slots that this node assigns to its shard but that it
    /// does not claim. This happens when SETSLOT NODE has reached only the source. The message is an UPDATE about the
    /// receiver itself, with epoch 0, and is sent only to Russet nodes. They handle it in `claim_released`.
    pub(super) fn offer_released(&mut self, target: NodeKey, header: &Header) {
        let Some(shard_id) = self.nodes.get(target).map(|node| node.shard_id) else { return };
        if !header.status.is_from_russet() || !self.nodes.myself().is_master() {
            return;
        }
        let mut offers = Vec::new();
        for (_, owner) in self.nodes.iter() {
            if owner.slot_count == 0 || owner.shard_id != shard_id || owner.slots == header.slots {
                continue;
            }
            let unclaimed = owner.slots.without(&header.slots);
            if !unclaimed.is_empty() {
                offers.push(Box::new(unclaimed));
            }
        }
        for slots in offers {
            self.send_to(target, Body::Update { node: header.sender, config_epoch: 0, slots });
        }
    }

    /// Handles the message of `offer_released`: completes the import of the `offered` slots, which `source`, the sender
    /// of `header`, has assigned to this shard. Their outbid assignments become valid again, on a replica too.
    ///
    /// That a header omits a slot does not prove such an assignment: the source may have moved the slot to a third node
    /// after this import was abandoned.
    pub(super) fn claim_released(&mut self, source: NodeKey, header: &Header, offered: &SlotSet) {
        let Some(source_node) = self.nodes.get(source) else { return };
        let is_outdated = header.config_epoch < source_node.config_epoch;
        if is_outdated {
            return;
        }
        for (slot, assignment) in &mut self.pending_assignments {
            if offered.has(*slot) && assignment.source == source_node.shard_id {
                assignment.is_outbid = false;
            }
        }
        if !self.nodes.myself().is_master() || !self.may_raise_epoch(self.now) {
            return;
        }
        let is_released = |(slot, from): &(&Slot, &NodeKey)| {
            **from == source && self.nodes.owner(**slot) == Some(source) && offered.has(**slot)
        };
        let imported = self.importing.iter().filter(is_released).map(|(slot, _)| *slot);
        let slots: Vec<Slot> = imported.chain(self.assigned_slots().filter(|slot| offered.has(*slot))).collect();
        if slots.is_empty() {
            return;
        }
        for slot in &slots {
            log::notice(&format!("Completing the import of slot {slot}: its previous owner has released it"));
            self.importing.remove(slot);
            self.pending_assignments.remove(slot);
            self.nodes.assign(*slot, Some(MYSELF));
        }
        self.mark_changed(SaveNeed::Synced);
        self.ensure_highest_epoch();
        self.announce_claim();
    }
}
