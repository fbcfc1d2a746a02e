//! A master that starts serves nothing until a majority of the voters has confirmed its slots.
//!
//! Confirmation and election quorums always intersect. A voter that has voted for one of the master's replicas confirms
//! nothing until that election is over, and a voter that has heard from the new process casts no early vote. So a
//! restart and a failover never both succeed.
//!
//! Until it serves, a master can *yield*: if a replica has data that the master has lost, the master asks for that
//! replica's election.
//!
//! ```text
//! loading ──> asking ── a majority has confirmed, and no replica is awaited ──> serving
//!              │  ^
//!              v  │ no election within `YIELD_US`
//!            yielding ── the replica is elected ──> replica
//! ```
//!
//! A serving master returns to asking if a replica and a majority of the voters close their links.
//!
//! The *voters* are the masters with slots. A vote or promotion is *early* if it precedes the node timeout.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::log;
use crate::base::time::{MonoTime, Now};
use crate::cluster::Cluster;
use crate::cluster::failure::can_take_over;
use crate::cluster::node::{MYSELF, Node, NodeId, NodeKey};
use crate::cluster::state::STARTUP_WAIT_US;
use crate::cluster::wire::{Header, Kind, Status, StatusFlags};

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
    /// When this master stops yielding. It stays set afterwards, because a master yields only once.
    yield_until: Option<MonoTime>,
}

impl Confirmation {
    pub(super) fn after_restart() -> Confirmation {
        Confirmation { is_restart: true, ..Confirmation::default() }
    }

    /// Does this node's confirmation count at the time `now`?
    fn has_confirmed(&self, key: NodeKey, now: MonoTime) -> bool {
        key == MYSELF || self.confirmed_by.get(&key).is_some_and(|counts_from| *counts_from <= now)
    }
}

impl Cluster {
    /// Is this master asking for confirmations now? It does not ask while it loads its files or yields.
    pub(in crate::cluster) fn wants_confirmation(&self) -> bool {
        self.authority.confirmation.is_some() && !self.readiness.is_loading_files && !self.is_yielding()
    }

    /// Does this master wait for a replica with more data to be elected?
    pub fn is_yielding(&self) -> bool {
        self.authority
            .confirmation
            .as_ref()
            .and_then(|waiting| waiting.yield_until)
            .is_some_and(|until| self.now.mono < until)
    }

    /// Asks for the election of a replica that has more data. Returns false if this master has already served since it
    /// started, or an earlier attempt timed out. `replica` is only a name for the log.
    pub fn yield_to(&mut self, now: Now, replica: &str) -> bool {
        self.now = now;
        if let Some(waiting) = &mut self.authority.confirmation
            && waiting.is_restart
            && waiting.yield_until.is_none()
        {
            log::warning(&format!(
                "Replica {replica} has data that this master lost in its restart; failing over to it"
            ));
            waiting.yield_until = Some(now.mono.plus_us(YIELD_US));
            waiting.confirmed_by.clear();
            // This broadcasts the status flag `YIELDING`, which permits the election.
            self.finish_call();
        }
        self.is_yielding()
    }

    /// Records that this replica has no more data than this master, so there is no reason to yield to it.
    pub fn note_compared(&mut self, replica: &NodeId) {
        if let Some(waiting) = &mut self.authority.confirmation
            && let Some(key) = self.nodes.find(replica)
        {
            waiting.compared.insert(key);
        }
    }

    /// Stops serving if a replica and a majority of the voters have closed their links. A proxy in front of this master
    /// may have died, which those nodes cannot distinguish from an exit of this process.
    pub(in crate::cluster) fn fence_if_abandoned(&mut self) {
        // Without `cluster-fail-on-refused`, closed links do not count as an exit.
        if self.authority.confirmation.is_some() || !self.nodes.myself().is_voter() || !self.settings.fail_on_refused {
            return;
        }
        let voters = self.nodes.iter().filter(|(_, node)| node.is_voter() && self.has_disconnected(node)).count();
        let may_be_elected = |node: &Node| can_take_over(node) && self.has_disconnected(node);
        if voters >= self.nodes.quorum() && self.nodes.replicas_of(MYSELF).any(|(_, node)| may_be_elected(node)) {
            log::warning(
                "A replica and a majority of masters closed their links; serving no keys until a majority is back",
            );
            self.authority.confirmation = Some(Confirmation::default());
            self.needs_state_update = true;
        }
    }

    /// While this master is unconfirmed, pings the nodes that have not confirmed, and extends a yield if necessary.
    pub(in crate::cluster) fn confirmation_cron(&mut self) {
        if self.readiness.is_loading_files {
            return;
        }
        // Keep yielding while no majority is reachable: no election can succeed then, and this master could not serve
        // either.
        let extends_yield = self.is_yielding() && !self.has_linked_majority();
        let Some(waiting) = &mut self.authority.confirmation else { return };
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

    /// Decides whether to confirm the slots that the sender of a ping claims, and records a confirmation's time.
    pub(in crate::cluster) fn confirms(&mut self, sender: NodeKey, header: &Header) -> bool {
        // A master asks for confirmation by setting this flag.
        if !header.status.has(StatusFlags::UNCONFIRMED) {
            return false;
        }
        // An open vote is one that this node gave to a replica of the sender, in an election with no known result.
        // Polling it may ping that replica for the result.
        let may_be_replaced = self.poll_open_vote(sender) || self.newer_owner(header).is_some();
        if may_be_replaced || self.is_void_claim(sender, header) {
            return false;
        }
        let Some(node) = self.nodes.get_mut(sender) else { return false };
        if node.is_suspect() {
            return false;
        }
        // For half a node timeout, a voter now ignores FAIL messages about the sender, which may predate its return.
        node.confirmed_at = Some(self.now.mono);
        true
    }

    /// Records a pong as a possible confirmation of this master's slots.
    pub(in crate::cluster) fn note_confirmation(&mut self, sender: NodeKey, status: Status) {
        if !self.wants_confirmation() {
            return;
        }
        let is_russet = status.is_from_russet();
        if is_russet && !status.has(StatusFlags::CONFIRMED) {
            return;
        }
        let Some(waiting) = &mut self.authority.confirmation else { return };
        let delay_us = if is_russet { 0 } else { UPDATE_US };
        waiting.confirmed_by.entry(sender).or_insert(self.now.mono.plus_us(delay_us));
        self.needs_state_update = true;
    }

    /// Ends the wait for confirmation if this master may serve, or has no slots left.
    pub(in crate::cluster) fn update_confirmation(&mut self) {
        if !self.nodes.myself().is_voter() {
            self.authority.confirmation = None;
        }
        if !self.wants_confirmation() {
            return;
        }
        // This master must not serve while a replica could still win with its vote. Polling may ping that replica.
        let has_voted_for_replica = self.poll_open_vote(MYSELF);
        if has_voted_for_replica {
            return;
        }
        self.start_waiting_once();
        let Some(waiting) = &self.authority.confirmation else { return };
        if !self.has_enough_confirmations(waiting) || self.awaits_newer_data(waiting) {
            return;
        }
        log::notice("A majority of masters has confirmed the slots of this node");
        self.authority.confirmation = None;
        self.authority.is_confirmed = true;
    }

    /// At the first call, starts the time for which this master waits for nodes with newer data.
    fn start_waiting_once(&mut self) {
        let former_master_us = self.former_master_wait_us();
        let Some(waiting) = &mut self.authority.confirmation else { return };
        if waiting.loaded_at.is_some() {
            return;
        }
        waiting.loaded_at = Some(self.now.mono);
        if former_master_us > 0 {
            log::warning(&format!(
                "This master crashed before its first save. It waits up to {} seconds for its former master, which may \
                 have newer data. CONFIG SET cluster-replica-validity-factor 0 stops the wait",
                former_master_us / 1_000_000
            ));
        }
    }

    /// Have all nodes confirmed the slots? After `STARTUP_WAIT_US`, a majority of the voters is enough.
    fn has_enough_confirmations(&self, waiting: &Confirmation) -> bool {
        let now = self.now.mono;
        let voters = self.nodes.iter().filter(|(key, node)| node.is_voter() && waiting.has_confirmed(*key, now));
        if voters.count() < self.nodes.quorum() {
            return false;
        }
        // A slot migration changes the owner without votes, so give the nodes outside the majority some time to object.
        let is_unanimous = self.nodes.iter().all(|(key, _)| waiting.has_confirmed(key, now));
        is_unanimous || now.since(self.started) >= STARTUP_WAIT_US
    }

    /// Must this master still wait for a node that may have data that it has lost?
    fn awaits_newer_data(&self, waiting: &Confirmation) -> bool {
        let waited_us = waiting.loaded_at.map_or(0, |at| self.now.mono.since(at));
        if waited_us < self.former_master_wait_us() {
            return true;
        }
        if !waiting.is_restart || !self.readiness.may_have_lost_data {
            return false;
        }
        let mut uncompared = self.nodes.replicas_of(MYSELF).filter(|(key, _)| !waiting.compared.contains(key));
        uncompared.any(|(_, replica)| waited_us < self.replica_wait_us(replica))
    }

    /// How long this master waits for the master that it replaced, or 0.
    ///
    /// If this node crashed right after an early promotion, the former master's file is newer. Redis would not have
    /// failed over, and would wait for that master too.
    fn former_master_wait_us(&self) -> u64 {
        let Some(waiting) = &self.authority.confirmation else { return 0 };
        // `former_master` is set only if this node crashed while its RDB file was still the one saved as a replica.
        let Some(former_master) = self.readiness.former_master.and_then(|id| self.nodes.find(&id)) else { return 0 };
        if waiting.compared.contains(&former_master) {
            return 0;
        }
        self.settings.node_timeout_us().saturating_mul(self.settings.replica_validity_factor)
    }

    /// How long this master waits for a replica's sync request. An empty master waits longer for a running Russet
    /// replica, whose data it would otherwise erase.
    fn replica_wait_us(&self, replica: &Node) -> u64 {
        let is_live = replica.inbound.is_some() && replica.process.status.is_from_russet() && can_take_over(replica);
        if is_live && self.readiness.has_no_data { YIELD_US } else { STARTUP_WAIT_US }
    }
}
