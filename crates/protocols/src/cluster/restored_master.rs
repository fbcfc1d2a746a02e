//! A master that starts from an old nodes.conf gets back the epoch that the cluster has recorded for it.
//!
//! With its old epoch, such a master would lose its slots to a node that it has replaced since, and that returns late.
//! A node that has recorded a higher epoch therefore precedes each pong with an UPDATE about the master itself.
//!
//! The master takes no new epoch. It only repeats a claim that it has made before, or a part of one. That overrides
//! neither a successor nor the target of a migration, so it needs no confirmation.
//!
//! If the master yielded to the replaced node before that UPDATE arrives, the node would yield to the recorded claim,
//! and each would replicate the other. The master therefore postpones that node's claim briefly.

use super::node::{Node, NodeKey};
use super::slots::SlotSet;
use super::unconfirmed_claim::is_unconfirmed;
use super::wire::{Body, Header, StatusFlags};
use super::{Cluster, SaveNeed};
use crate::base::log;

/// How long a restarted master waits for its recorded claim, before it yields to an unconfirmed master of its shard.
const RECORDED_CLAIM_WAIT_US: u64 = 1_000_000;

/// The newer claim of an unconfirmed master of this shard. This master stays fenced while it holds one.
#[derive(Debug)]
pub(super) struct PostponedClaim {
    claimer: NodeKey,
    epoch: u64,
    slots: SlotSet,
}

impl Cluster {
    /// Sends a master its recorded claim, if its ping has a lower epoch. The message takes the link of the pong, so the
    /// master has its epoch before that pong can confirm it.
    pub(super) fn send_recorded_claim(&mut self, link: u64, sender: NodeKey, ping: &Header) {
        let Some(master) = self.nodes.get(sender) else { return };
        let is_outdated = master.is_voter() && ping.config_epoch < master.config_epoch;
        if !is_outdated || !ping.is_from_master() || !ping.status.is_from_russet() {
            return;
        }
        let forgotten = master.slots.without(&ping.slots);
        if !forgotten.is_empty() {
            warn_of_forgotten_slots(master, ping, &forgotten);
            // A member of an in-sync set takes over only the slots of its master's newest claim. It has the keys of the
            // forgotten slots, so no claim without them may become the newest.
            if self.in_sync.shards.contains(&master.shard_id) {
                return;
            }
        }
        let slots = Box::new(master.claimed_slots());
        self.send_on(link, Body::Update { node: master.id, config_epoch: master.config_epoch, slots });
    }

    /// Handles an UPDATE about this node, which reports its recorded claim.
    pub(super) fn adopt_recorded_epoch(&mut self, epoch: u64, recorded_slots: &SlotSet) {
        let myself = self.nodes.myself();
        // The header of the UPDATE has raised `current_epoch` to every epoch that its sender knows.
        let is_newer = myself.config_epoch < epoch && epoch <= self.current_epoch;
        if !myself.is_voter() || !is_newer {
            return;
        }
        // The epoch could override the owner of a slot that was exported since. That owner's claim must arrive first.
        let has_exported_slots = !myself.slots.without(recorded_slots).is_empty();
        if has_exported_slots {
            return;
        }
        log::unlimited_warning(&format!(
            "This master has started with an outdated nodes.conf; continuing with its recorded configEpoch {epoch}"
        ));
        self.nodes.myself_mut().config_epoch = epoch;
        self.mark_changed(SaveNeed::Synced);
        self.announce_claim();
    }

    /// Postpones an unconfirmed claim from this master's shard, if this master has just started. Returns whether it did.
    pub(super) fn postpone_claim(&mut self, claimer: NodeKey, header: &Header) -> bool {
        if !self.awaits_recorded_claim() || !header.is_from_master() || !is_unconfirmed(header.status) {
            return false;
        }
        let myself = self.nodes.myself();
        let is_own_shard = self.nodes.get(claimer).is_some_and(|node| node.shard_id == myself.shard_id);
        let epoch = header.config_epoch;
        if !is_own_shard || epoch <= myself.config_epoch {
            return false;
        }
        if self.postponed_claim.as_ref().is_none_or(|known| known.epoch <= epoch) {
            self.postponed_claim = Some(Box::new(PostponedClaim { claimer, epoch, slots: header.slots.clone() }));
        }
        true
    }

    /// Drops a postponed claim that has become outdated, or applies it at the end of the wait. Its sender may be silent
    /// by then.
    pub(super) fn postponed_claim_cron(&mut self) {
        let Some(claim) = self.postponed_claim.take() else { return };
        let is_still_master = self.nodes.get(claim.claimer).is_some_and(Node::is_master);
        if !is_still_master || claim.epoch <= self.nodes.myself().config_epoch {
            return;
        }
        if self.awaits_recorded_claim() {
            self.postponed_claim = Some(claim);
        } else {
            self.apply_newer_claim(claim.claimer, claim.epoch, &claim.slots);
        }
    }

    /// The only master of a cluster does not wait. A postponed claim is not saved, and no other master would repeat it
    /// after a restart.
    fn awaits_recorded_claim(&self) -> bool {
        self.nodes.quorum() > 1 && self.is_fenced() && self.now.mono.since(self.started) < RECORDED_CLAIM_WAIT_US
    }
}

/// Logs the slots that a master has acquired after the files with which it has restarted were written.
fn warn_of_forgotten_slots(master: &Node, ping: &Header, forgotten: &SlotSet) {
    // Any other ping with a lower epoch may just have been overtaken by a new claim.
    let has_restarted = ping.status.has(StatusFlags::LOADING) || ping.status.has(StatusFlags::UNCONFIRMED);
    if has_restarted {
        log::warning(&format!(
            "Node {} has restarted with an outdated nodes.conf, and no longer serves {} of its slots. Restore its \
             newer files if they exist; otherwise assign the slots with `russet cluster fix`",
            master.shown_with_address(),
            forgotten.len()
        ));
    }
}
