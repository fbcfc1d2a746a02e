//! Ownership changes for atomic slot migration, which does not use the open slots of CLUSTER SETSLOT.
//!
//! A *claim* is a master's slots with its configuration epoch. The *voters* are the masters with slots.
//!
//! The server raises an epoch only through the `try_` functions, which apply the rule of `authority`.

use super::node::MYSELF;
use super::slots::SlotSet;
use super::wire::Kind;
use super::{Cluster, SaveNeed};
use crate::base::{MonoTime, Now, log};

impl Cluster {
    /// Calls `claim_slots`, unless this master may have been replaced. Returns whether it did.
    pub fn try_claim_slots(&mut self, now: Now, slots: &SlotSet) -> bool {
        let is_allowed = self.may_raise_epoch(now);
        if is_allowed {
            self.claim_slots(now, slots);
        }
        is_allowed
    }

    /// Calls `renew_claim`, unless this master may have been replaced. Returns whether it did.
    pub fn try_renew_claim(&mut self, now: Now) -> bool {
        let is_allowed = self.may_raise_epoch(now);
        if is_allowed {
            self.renew_claim(now);
        }
        is_allowed
    }

    /// Like `take_slots_back`, but also fails if this master may have been replaced.
    pub fn try_take_slots_back(&mut self, now: Now, asked: MonoTime) -> bool {
        self.may_raise_epoch(now) && self.take_slots_back(now, asked)
    }

    /// Claims these slots while their former owner has paused writes. The claim is broadcast once it is saved. The
    /// caller must have checked `is_up_to_date`, as for `renew_claim` and `take_slots_back`.
    pub(crate) fn claim_slots(&mut self, now: Now, slots: &SlotSet) {
        self.now = now;
        for slot in slots.iter() {
            self.nodes.assign(slot, Some(MYSELF));
        }
        // Take a new epoch, so that this claim wins against the former owner's.
        self.ensure_highest_epoch();
        log::notice(&format!("Imported slots {slots} with their keys"));
        self.has_import_claim = true;
        self.mark_changed(SaveNeed::Synced);
        self.announce_claim();
        self.finish_call();
    }

    /// Returns true once after `claim_slots`. The server must then pause writes until the claim is saved: the former
    /// owner takes the slots back if it hears no claim.
    pub fn take_import_claim(&mut self) -> bool {
        std::mem::take(&mut self.has_import_claim)
    }

    /// Announces this master's slots with a new configuration epoch, so that they win against a claim made in the
    /// meantime. Does nothing if this node has no slots, or already has the highest epoch.
    pub(crate) fn renew_claim(&mut self, now: Now) {
        self.now = now;
        if self.nodes.myself().is_voter() && self.ensure_highest_epoch() {
            self.announce_claim();
        }
        self.finish_call();
    }

    /// Asks all nodes whether they know a newer claim to this master's slots. A node that does replies with an UPDATE.
    /// An ordinary ping is the question, because its header carries this master's claim.
    pub fn ask_about_slots(&mut self, now: Now) {
        self.now = now;
        for key in self.linked_nodes() {
            self.send_heartbeat(key, Kind::Ping);
        }
        self.finish_call();
    }

    /// Reclaims slots that this master granted to another master, which has been silent since. The other master may
    /// have claimed them and crashed before announcing that, so this node takes an epoch that wins against such a
    /// claim. Returns false, and changes nothing, unless a majority of the voters has answered a ping since `asked`,
    /// because other nodes may already serve the slots. `asked` is the time of `ask_about_slots`. Only the epoch
    /// changes, since this node still lists the slots as its own.
    pub(crate) fn take_slots_back(&mut self, now: Now, asked: MonoTime) -> bool {
        self.now = now;
        if !self.has_majority_answered(asked) {
            return false;
        }
        // The other master can have claimed the slots with at most the next epoch, so skip that epoch.
        let highest = self.nodes.iter().map(|(_, node)| node.config_epoch).max().unwrap_or(0);
        self.current_epoch = self.current_epoch.max(highest) + 2;
        self.nodes.myself_mut().config_epoch = self.current_epoch;
        log::notice(&format!("Reclaiming slots with configEpoch {}", self.current_epoch));
        self.mark_changed(SaveNeed::Synced);
        self.announce_claim();
        self.finish_call();
        true
    }

    /// Returns whether CLUSTER SETSLOT has marked any slot as migrating, and whether it has marked any as importing.
    pub fn has_open_slots(&self) -> (bool, bool) {
        (!self.migrating.is_empty(), !self.importing.is_empty())
    }
}
