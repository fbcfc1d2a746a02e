//! Changes made by CLUSTER's subcommands. Each function checks everything first; an error changes nothing.
//!
//! A *claim* is a master's slots with its configuration epoch. `mark_changed` and `save_later` schedule a write of
//! nodes.conf, with an fsync for `SaveNeed::Synced`. `finish_call` queues that write, recomputes the cluster state, and
//! reports role changes and lost slots to the server.

use super::manual::Failover;
use super::node::{Address, MYSELF, Node, NodeFlags, NodeId, NodeKey};
use super::{Cluster, EPOCHS_AHEAD, SaveNeed};
use crate::base::{Now, Slot, log};
use crate::resp::CommandError;

/// A change of a slot by CLUSTER SETSLOT.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotAction {
    /// The slot is migrating from this node to the given node.
    Migrating(NodeKey),
    /// The slot is being imported from the given node.
    Importing(NodeKey),
    /// The slot is neither migrating nor importing.
    Stable,
    /// Assigns the slot to the given node.
    Node(NodeKey),
}

impl SlotAction {
    /// The node to which the slot is assigned.
    pub fn owner(self) -> Option<NodeKey> {
        if let SlotAction::Node(owner) = self { Some(owner) } else { None }
    }
}

impl Cluster {
    /// The node with this id.
    ///
    /// # Errors
    /// If it is not known.
    pub fn find_node(&self, id: &[u8]) -> Result<NodeKey, CommandError> {
        let key = NodeId::parse(id).and_then(|id| self.nodes.find(&id));
        key.ok_or_else(|| CommandError::err(format!("Unknown node {}", String::from_utf8_lossy(id))))
    }

    /// CLUSTER MEET: starts a handshake. `port` is the node's TLS port under `tls-cluster`, and otherwise its plain
    /// port.
    pub fn meet(&mut self, now: Now, ip: String, port: u16, bus_port: u16) {
        self.now = now;
        let (plain, tls) = if self.settings.tls_cluster { (0, port) } else { (port, 0) };
        self.begin_handshake(Address { ip, port: plain, tls_port: tls, bus_port }, NodeFlags::MEET);
        self.finish_call();
    }

    /// CLUSTER FORGET.
    ///
    /// # Errors
    /// If the node is unknown, is this node itself, or is this node's master.
    pub fn forget(&mut self, now: Now, id: &[u8]) -> Result<(), CommandError> {
        self.now = now;
        let node_id = NodeId::parse(id);
        // Gossip about the same CLUSTER FORGET may have removed the node already, which counts as success.
        let is_forgotten = node_id.is_some_and(|id| self.nodes.find(&id).is_none() && self.banned.contains_key(&id));
        if is_forgotten {
            return Ok(());
        }
        let key = self.find_node(id)?;
        if key == MYSELF {
            return Err(CommandError::err("I tried hard but I can't forget myself..."));
        }
        if self.nodes.myself().master == Some(key) {
            return Err(CommandError::err("Can't forget my master!"));
        }
        if let Some(id) = node_id {
            self.ban(id, self.settings.blacklist_ttl_s);
        }
        self.remove_node(key);
        self.save_later(SaveNeed::Synced);
        // Heartbeats list the banned nodes, so these pongs make the other nodes forget the node too.
        let nodes = self.linked_nodes();
        self.send_pongs(&nodes);
        self.finish_call();
        Ok(())
    }

    /// CLUSTER REPLICATE. `has_keys` is whether this node stores any key.
    ///
    /// # Errors
    /// If the target is not a master, or this node would lose slots or keys.
    pub fn replicate(&mut self, now: Now, id: &[u8], has_keys: bool) -> Result<(), CommandError> {
        self.now = now;
        let key = self.find_node(id)?;
        if key == MYSELF {
            return Err(CommandError::err("Can't replicate myself"));
        }
        if self.nodes.get(key).is_some_and(Node::is_replica) {
            return Err(CommandError::err("I can only replicate a master, not a replica."));
        }
        let myself = self.nodes.myself();
        if myself.is_master() && (myself.slot_count > 0 || has_keys) {
            return Err(CommandError::err("To set a master the node must be empty and without assigned slots."));
        }
        if myself.master != Some(key) {
            self.replicate_node(key);
        }
        self.finish_call();
        Ok(())
    }

    /// CLUSTER REPLICATE NO ONE: this replica becomes a master without slots, in a shard of its own. The caller deletes
    /// its keys.
    pub fn leave_shard(&mut self, now: Now) {
        self.now = now;
        self.become_master();
        let myself = self.nodes.myself_mut();
        myself.shard_id = NodeId::random(&mut self.rng);
        self.migrating.clear();
        self.importing.clear();
        self.needs_broadcast = true;
        self.finish_call();
    }

    /// CLUSTER RESET: forgets all other nodes, and with `is_hard` also this node's identity. A replica's keys are to be
    /// deleted by the caller.
    ///
    /// # Errors
    /// If this is a master with keys.
    pub fn reset(&mut self, now: Now, is_hard: bool, has_keys: bool) -> Result<(), CommandError> {
        self.now = now;
        if self.nodes.myself().is_master() && has_keys {
            return Err(CommandError::err("CLUSTER RESET can't be called with master nodes containing keys"));
        }
        if self.nodes.myself().is_replica() {
            self.become_master();
        }
        self.end_manual_failover();
        self.nodes.disown(MYSELF);
        self.migrating.clear();
        self.importing.clear();
        for key in self.nodes.other_keys() {
            self.remove_node(key);
        }
        self.banned.clear();
        let shard_id = NodeId::random(&mut self.rng);
        self.nodes.myself_mut().shard_id = shard_id;
        if is_hard {
            let id = NodeId::random(&mut self.rng);
            self.nodes.rename(MYSELF, id);
            self.nodes.myself_mut().config_epoch = 0;
            self.current_epoch = 0;
            self.last_vote_epoch = 0;
            log::notice(&format!("Node hard reset, now I'm {id}"));
        }
        self.mark_changed(SaveNeed::Synced);
        self.finish_call();
        Ok(())
    }

    /// CLUSTER ADDSLOTS: assigns unassigned slots to this node.
    ///
    /// # Errors
    /// If a slot already has an owner, or is named twice.
    pub fn add_slots(&mut self, now: Now, slots: &[Slot]) -> Result<(), CommandError> {
        self.now = now;
        self.check_slots(slots, |owner, slot| {
            owner.map(|_| CommandError::err(format!("Slot {slot} is already busy")))
        })?;
        for slot in slots {
            self.importing.remove(slot);
            self.nodes.assign(*slot, Some(MYSELF));
        }
        self.mark_changed(SaveNeed::Synced);
        self.finish_call();
        Ok(())
    }

    /// CLUSTER DELSLOTS: marks these slots as unassigned in this node's view.
    ///
    /// # Errors
    /// If a slot has no owner, or is named twice.
    pub fn del_slots(&mut self, now: Now, slots: &[Slot]) -> Result<(), CommandError> {
        self.now = now;
        self.check_slots(slots, |owner, slot| match owner {
            None => Some(CommandError::err(format!("Slot {slot} is already unassigned"))),
            Some(_) => None,
        })?;
        for slot in slots {
            self.migrating.remove(slot);
            self.nodes.assign(*slot, None);
        }
        self.mark_changed(SaveNeed::Synced);
        self.finish_call();
        Ok(())
    }

    /// Fails for the first slot that is named twice, or for which `refusal`, given its owner, returns an error.
    fn check_slots(
        &self,
        slots: &[Slot],
        refusal: impl Fn(Option<NodeKey>, Slot) -> Option<CommandError>,
    ) -> Result<(), CommandError> {
        let mut named = super::slots::SlotSet::default();
        for slot in slots {
            if let Some(error) = refusal(self.nodes.owner(*slot), *slot) {
                return Err(error);
            }
            if named.has(*slot) {
                return Err(CommandError::err(format!("Slot {slot} specified multiple times")));
            }
            named.insert(*slot);
        }
        Ok(())
    }

    /// CLUSTER FLUSHSLOTS: unassigns all slots of this node. The caller has checked that it stores no keys.
    pub fn flush_slots(&mut self, now: Now) {
        self.now = now;
        self.migrating.clear();
        self.nodes.disown(MYSELF);
        self.mark_changed(SaveNeed::Synced);
        self.finish_call();
    }

    /// Validates a SETSLOT action. `has_keys` is whether this node stores any key in the slot.
    ///
    /// # Errors
    /// If the slot's state or the target node does not allow the action.
    pub fn check_slot(&self, slot: Slot, action: SlotAction, has_keys: bool) -> Result<(), CommandError> {
        let not_master = || CommandError::err("Target node is not a master");
        if self.nodes.myself().is_replica() {
            return Err(CommandError::err("Please use SETSLOT only with masters."));
        }
        match action {
            SlotAction::Migrating(key) | SlotAction::Importing(key) | SlotAction::Node(key) => {
                if self.nodes.get(key).is_none_or(Node::is_replica) {
                    return Err(not_master());
                }
            }
            SlotAction::Stable => {}
        }
        match action {
            SlotAction::Migrating(_) => self.check_can_migrate(slot),
            SlotAction::Importing(_) => self.check_can_import(slot),
            SlotAction::Node(to) if has_keys && to != MYSELF && self.nodes.owner(slot) == Some(MYSELF) => {
                Err(CommandError::err(format!(
                    "Can't assign hashslot {slot} to a different node while I still hold keys for this hash slot."
                )))
            }
            SlotAction::Node(_) | SlotAction::Stable => Ok(()),
        }
    }

    /// Executes CLUSTER SETSLOT. `has_keys` is whether this node stores any key in the slot.
    ///
    /// # Errors
    /// See `check_slot`.
    pub fn set_slot(&mut self, now: Now, slot: Slot, action: SlotAction, has_keys: bool) -> Result<(), CommandError> {
        self.check_slot(slot, action, has_keys)?;
        self.now = now;
        let slot_count = self.nodes.myself().slot_count;
        let target = self.migrating.get(&slot).copied();
        let source = self.importing.get(&slot).copied();
        match action {
            SlotAction::Node(to) => self.complete_slot_migration(slot, to, has_keys),
            _ => self.set_migration_state(slot, action),
        }
        // After a crash, gossip restores the slots of other nodes, but not this node's own state.
        let has_changed_own_state = self.nodes.myself().slot_count != slot_count
            || self.migrating.get(&slot).copied() != target
            || self.importing.get(&slot).copied() != source;
        self.mark_changed(if has_changed_own_state { SaveNeed::Synced } else { SaveNeed::Batched });
        self.finish_call();
        Ok(())
    }

    /// Checks that `slot` may enter the migrating state if `leaves` is true, or else the importing state.
    ///
    /// # Errors
    /// If a slot to migrate belongs to another node, or a slot to import already belongs to this node.
    pub fn check_open(&self, slot: Slot, leaves: bool) -> Result<(), CommandError> {
        if leaves { self.check_can_migrate(slot) } else { self.check_can_import(slot) }
    }

    fn check_can_migrate(&self, slot: Slot) -> Result<(), CommandError> {
        if self.nodes.owner(slot) != Some(MYSELF) {
            return Err(CommandError::err(format!("I'm not the owner of hash slot {slot}")));
        }
        Ok(())
    }

    fn check_can_import(&self, slot: Slot) -> Result<(), CommandError> {
        if self.nodes.owner(slot) == Some(MYSELF) {
            return Err(CommandError::err(format!("I'm already the owner of hash slot {slot}")));
        }
        Ok(())
    }

    /// CLUSTER SETSLOT NODE: assigns the slot to `to`, whether or not it was being migrated. A master that loses its
    /// last slot may become a replica of `to`. A master that completes an import announces its new claim.
    fn complete_slot_migration(&mut self, slot: Slot, to: NodeKey, has_keys: bool) {
        let was_mine = self.nodes.owner(slot) == Some(MYSELF);
        // If the owner assigns a migrating slot to itself, the slot stays migrating unless it is empty.
        if !has_keys {
            self.migrating.remove(&slot);
        }
        let was_importing = to == MYSELF && self.importing.contains_key(&slot);
        self.nodes.assign(slot, Some(to));
        if was_mine && to != MYSELF {
            self.migrating.remove(&slot);
            let follows = self.settings.allow_replica_migration;
            if self.nodes.myself().slot_count == 0 && !follows {
                log::notice("My last slot was migrated: I am now an empty primary");
            }
            if self.nodes.myself().slot_count == 0 && follows {
                log::notice("My last slot was migrated: following its new owner as a replica");
                self.replicate_node(to);
            }
        }
        if was_importing {
            self.importing.remove(&slot);
            // Take a new epoch, so that this claim wins against the former owner's. No election is needed, because the
            // former owner has no keys left in the slot.
            self.ensure_highest_epoch();
            self.announce_claim();
        }
    }

    /// CLUSTER SET-CONFIG-EPOCH.
    ///
    /// # Errors
    /// If this node already knows other nodes, or already has a configuration epoch.
    pub fn set_config_epoch(&mut self, now: Now, epoch: u64) -> Result<(), CommandError> {
        self.now = now;
        if self.nodes.len() > 1 {
            return Err(CommandError::err(
                "The user can assign a config epoch only when the node does not know any other node.",
            ));
        }
        if self.nodes.myself().config_epoch != 0 {
            return Err(CommandError::err("Node config epoch is already non-zero"));
        }
        self.nodes.myself_mut().config_epoch = epoch;
        self.current_epoch = self.current_epoch.max(epoch);
        log::notice(&format!("configEpoch set to {epoch} via CLUSTER SET-CONFIG-EPOCH"));
        self.mark_changed(SaveNeed::Synced);
        self.finish_call();
        Ok(())
    }

    /// CLUSTER BUMPEPOCH: ensures that this master has the highest configuration epoch. Returns whether the epoch was
    /// incremented, and its value.
    pub fn bump_epoch(&mut self, now: Now) -> (bool, u64) {
        self.now = now;
        let has_bumped = self.ensure_highest_epoch();
        self.finish_call();
        (has_bumped, self.nodes.myself().config_epoch)
    }

    /// Takes a new configuration epoch without votes, unless this node's is nonzero and no known epoch is higher.
    /// Returns whether it took one. The new epoch is saved, but not announced.
    pub(super) fn ensure_highest_epoch(&mut self) -> bool {
        let highest = self.nodes.iter().map(|(_, node)| node.config_epoch).max().unwrap_or(0);
        let own = self.nodes.myself().config_epoch;
        if own != 0 && own == highest.max(self.current_epoch) {
            return false;
        }
        self.current_epoch = self.current_epoch.max(highest) + 1;
        let epoch = self.current_epoch;
        self.nodes.myself_mut().config_epoch = epoch;
        log::notice(&format!("New configEpoch set to {epoch}"));
        self.mark_changed(SaveNeed::Synced);
        true
    }

    /// CLUSTER FAILOVER.
    ///
    /// # Errors
    /// If this node is not a replica, or its master is unavailable for a coordinated failover.
    pub fn failover(&mut self, now: Now, how: Failover) -> Result<(), CommandError> {
        self.now = now;
        // During an arbitration, this master waits for the others to decide the outcome of a graceful failover.
        if how == Failover::Takeover && self.is_arbitrating() {
            self.cancel_failback();
            self.overrule_arbitration();
            self.finish_call();
            return Ok(());
        }
        // An overdue arbitration has outlasted its pause of writes, so this master serves no keys.
        if self.is_arbitration_overdue() {
            return Err(CommandError::err(
                "The last failover is undecided until a majority of masters answers. CLUSTER FAILOVER TAKEOVER decides it",
            ));
        }
        let myself = self.nodes.myself();
        if myself.is_master() {
            // With Redis, an operator can stop a master and then force its replica's promotion. Russet may already have
            // promoted the replica by then, in an early failover, so report success.
            let is_recent = |at| now.mono.since(at) < self.settings.node_timeout_us();
            let is_already_forced = how != Failover::Agreed && self.election.won_early_at.is_some_and(is_recent);
            // In Redis, a stand-in would still be a replica, and would accept any form of the command.
            if is_already_forced || self.can_cancel_failback() {
                // The operator wants this node as the master, so it must not return the role to the former master.
                self.cancel_failback();
                self.finish_call();
                return Ok(());
            }
            return Err(CommandError::err("You should send CLUSTER FAILOVER to a replica"));
        }
        let Some((key, master)) = myself.master.and_then(|key| self.nodes.get(key).map(|node| (key, node))) else {
            return Err(CommandError::err("I'm a replica but my master is unknown to me"));
        };
        let is_away = master.flags.has(NodeFlags::FAIL) || self.open_link_to(key).is_none();
        if how == Failover::Agreed && is_away {
            return Err(CommandError::err("Master is down or failed, please use CLUSTER FAILOVER FORCE"));
        }
        // This time is set during an earlier graceful failover that the master can still revoke.
        if self.manual.master_gives_up_at().is_some() {
            // The votes of an election that the master can revoke must not count for one that it cannot.
            self.election = super::election::Election::default();
        }
        self.end_manual_failover();
        match how {
            Failover::Agreed => log::unlimited_warning("Manual failover user request accepted."),
            Failover::Force => log::unlimited_warning("Forced failover user request accepted."),
            Failover::Takeover => {
                log::unlimited_warning("Taking over the master (user request).");
                // Skip any epochs that the master may have taken without this node's knowledge.
                self.current_epoch += EPOCHS_AHEAD;
                // A master needs recent contact with a majority, but as a replica this node has skipped pings.
                self.trust_gossip_for_skipped_pings();
                self.take_over(self.current_epoch);
                self.finish_call();
                return Ok(());
            }
        }
        let is_forced = how == Failover::Force;
        self.begin_manual_failover(key, is_forced);
        self.election_step();
        self.finish_call();
        Ok(())
    }

    /// CLUSTER SAVECONFIG.
    pub fn save_config(&mut self, now: Now) {
        self.now = now;
        self.save_later(SaveNeed::Synced);
        self.finish_call();
    }

    /// CLUSTER COUNT-FAILURE-REPORTS.
    pub fn count_failure_reports(&mut self, now: Now, key: NodeKey) -> usize {
        self.now = now;
        self.failure_reports(key)
    }
}
