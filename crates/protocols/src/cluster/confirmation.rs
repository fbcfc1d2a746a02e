//! A master that starts serves nothing until a majority of the voters has confirmed its slots.
//!
//! Confirmation and election quorums always intersect. A voter that has voted for one of the master's replicas confirms
//! nothing until that election is over, and a voter that has heard from the new process casts no early vote. So a
//! restart and a failover never both succeed.
//!
//! Until it serves, a master can *yield*: if a replica has data that the master has lost, the master asks for that replica's election.

use std::collections::{BTreeMap, BTreeSet};

use super::Cluster;
use super::failure::can_take_over;
use super::node::{MYSELF, Node, NodeId, NodeKey};
use super::state::START_US;
use super::wire::{Header, Kind, Status, StatusFlags};
use crate::base::log;
use crate::base::time::{MonoTime, Now};

/// Redis and Valkey nodes send no confirmation; they answer a stale claim with an UPDATE on their own link. Their pong
/// therefore counts as a confirmation only after this delay.
const UPDATE_US: u64 = 500_000;
/// How long a yielding master waits for its replica's election, and how long an empty master waits for a live replica
/// to connect.
const YIELD_US: u64 = 10_000_000;

/// The state of a master that waits for a majority of the voters to confirm that it still owns its slots.
#[derive(Clone, Debug, Default)]
pub(super) struct Confirmation {
    /// Whether this master has not served any request since its process started.
    is_restart: bool,
    /// When this master finished loading its files.
    loaded_at: Option<MonoTime>,
    /// The nodes that have confirmed this master's slots, each with the time from which its confirmation counts.
    confirmed_by: BTreeMap<NodeKey, MonoTime>,
    /// Replicas whose sync request showed that they have no more data than this master.
    compared: BTreeSet<NodeKey>,
    yield_until: Option<MonoTime>,
}

impl Confirmation {
    pub(super) fn after_restart() -> Confirmation {
        Confirmation { is_restart: true, ..Confirmation::default() }
    }
}

impl Cluster {
    /// Is this a master that may have been replaced without knowing it?
    pub fn is_unconfirmed(&self) -> bool {
        self.confirmation.is_some() || self.arbitration.is_some()
    }

    pub(super) fn wants_confirmation(&self) -> bool {
        self.confirmation.is_some() && !self.readiness.is_loading_files && !self.is_yielding()
    }

    /// Does this master wait for a replica with more data to be elected?
    pub fn is_yielding(&self) -> bool {
        self.confirmation.as_ref().and_then(|waiting| waiting.yield_until).is_some_and(|until| self.now.mono < until)
    }

    /// Asks for the election of a replica that has more data. Returns false if this master has already served since it
    /// started, or an earlier attempt timed out.
    pub fn yield_to(&mut self, now: Now, replica: &str) -> bool {
        self.now = now;
        if let Some(waiting) =
            self.confirmation.as_mut().filter(|waiting| waiting.is_restart && waiting.yield_until.is_none())
        {
            log::warning(&format!(
                "Replica {replica} has data that this master lost in its restart; failing over to it"
            ));
            waiting.yield_until = Some(now.mono.plus_us(YIELD_US));
            waiting.confirmed_by.clear();
            self.finish_call();
        }
        self.is_yielding()
    }

    /// Records that this replica has no more data than this master, so there is no reason to yield to it.
    pub fn note_compared(&mut self, replica: &NodeId) {
        if let Some(waiting) = &mut self.confirmation {
            waiting.compared.extend(self.nodes.find(replica));
        }
    }

    /// Stops serving if a replica and a majority of the voters have closed their links. A proxy in front of this master
    /// may have died, which those nodes cannot distinguish from an exit of this process.
    pub(super) fn fence_if_abandoned(&mut self) {
        if self.confirmation.is_some() || !self.nodes.myself().is_voter() || !self.settings.fail_on_refused {
            return;
        }
        let voters = self.nodes.iter().filter(|(_, node)| node.is_voter() && self.has_disconnected(node)).count();
        let may_be_elected = |node: &Node| can_take_over(node) && self.has_disconnected(node);
        if voters >= self.nodes.quorum() && self.nodes.replicas_of(MYSELF).any(|(_, node)| may_be_elected(node)) {
            log::warning(
                "A replica and a majority of masters closed their links; serving no keys until a majority is back",
            );
            self.confirmation = Some(Confirmation::default());
            self.has_changed = true;
        }
    }

    /// Pings the nodes that have not confirmed.
    pub(super) fn confirmation_cron(&mut self) {
        // Keep yielding while no majority is reachable: no election can succeed then, and this master could not serve
        // either.
        let extends_yield = self.is_yielding() && !self.has_linked_majority();
        let Some(waiting) = self.confirmation.as_mut().filter(|_| !self.readiness.is_loading_files) else { return };
        if extends_yield {
            waiting.yield_until = Some(self.now.mono.plus_us(YIELD_US));
        }
        let is_due =
            |(key, node): &(NodeKey, &Node)| node.ping_sent.is_none() && !waiting.confirmed_by.contains_key(key);
        let due: Vec<NodeKey> = self.nodes.iter().filter(is_due).map(|(key, _)| key).collect();
        for key in due {
            self.send_heartbeat(key, Kind::Ping);
        }
    }

    /// Whether this node confirms the slots that the sender of a ping claims.
    pub(super) fn confirms(&mut self, sender: NodeKey, header: &Header) -> bool {
        if !header.status.has(StatusFlags::UNCONFIRMED) {
            return false;
        }
        let is_current = !self.awaits_election(sender) && self.newer_owner(header).is_none();
        let Some(node) = self.nodes.get_mut(sender).filter(|node| is_current && !node.is_suspect()) else {
            return false;
        };
        node.confirmed_at = Some(self.now.mono);
        true
    }

    /// Records a pong as a possible confirmation of this master's slots.
    pub(super) fn note_confirmation(&mut self, sender: NodeKey, status: Status) {
        if self.wants_confirmation()
            && let Some(waiting) = &mut self.confirmation
            && (status.has(StatusFlags::CONFIRMED) || status.run.is_none())
        {
            let delay_us = if status.run.is_none() { UPDATE_US } else { 0 };
            waiting.confirmed_by.entry(sender).or_insert(self.now.mono.plus_us(delay_us));
            self.has_changed = true;
        }
    }

    /// Ends the wait for confirmation if this master may serve, or has no slots left.
    pub(super) fn update_confirmation(&mut self) {
        if !self.nodes.myself().is_voter() {
            self.confirmation = None;
        }
        if !self.wants_confirmation() || self.awaits_election(MYSELF) {
            return;
        }
        let now = self.now.mono;
        let Some(waiting) = &mut self.confirmation else { return };
        // If this node crashed right after an early promotion, wait for the former master, whose file is newer. Redis
        // would not have failed over, and would wait for it too.
        let former_master = self.readiness.former_master.and_then(|id| self.nodes.find(&id));
        let is_pending = former_master.is_some_and(|key| !waiting.compared.contains(&key));
        let factor = if is_pending { self.settings.replica_validity_factor } else { 0 };
        let former_master_us = self.settings.node_timeout_us().saturating_mul(factor);
        if waiting.loaded_at.is_none() && former_master_us > 0 {
            log::warning(&format!(
                "This master crashed before its first save. It waits up to {} seconds for its former master, which may \
                 have newer data. CONFIG SET cluster-replica-validity-factor 0 stops the wait",
                former_master_us / 1_000_000
            ));
        }
        let waited_us = now.since(*waiting.loaded_at.get_or_insert(now));
        let has_confirmed = |key: NodeKey| key == MYSELF || waiting.confirmed_by.get(&key).is_some_and(|at| *at <= now);
        let voters = self.nodes.iter().filter(|(key, node)| node.is_voter() && has_confirmed(*key)).count();
        let is_awaited = |(key, node): (NodeKey, &Node)| {
            let is_live = node.inbound.is_some() && node.process.status.run.is_some() && can_take_over(node);
            let patience_us = if is_live && self.readiness.has_no_data { YIELD_US } else { START_US };
            waited_us < patience_us && !waiting.compared.contains(&key)
        };
        let awaits_replica = waited_us < former_master_us
            || waiting.is_restart
                && self.readiness.may_have_lost_data
                && self.nodes.replicas_of(MYSELF).any(is_awaited);
        // A slot migration changes the owner without votes, so give the nodes outside the majority some time to object.
        let is_unanimous = self.nodes.iter().all(|(key, _)| has_confirmed(key));
        if voters < self.nodes.quorum() || awaits_replica || !is_unanimous && now.since(self.started) < START_US {
            return;
        }
        log::notice("A majority of masters has confirmed the slots of this node");
        self.confirmation = None;
        self.state.is_confirmed = true;
    }
}
