//! A master is *fenced* when it starts, and when a replica and a majority of the voters close their links. In both cases
//! the others may have seen it exit, and replaced it before the node timeout. Only a `confirmation` lifts the fence.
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

use std::collections::BTreeSet;

use crate::base::{MonoTime, Now, log};
use crate::cluster::Cluster;
use crate::cluster::failure::can_take_over;
use crate::cluster::node::{MYSELF, Node, NodeId, NodeKey};
use crate::cluster::state::STARTUP_WAIT_US;

/// How long a yielding master waits for its replica's election, and how long an empty master waits for a live replica
/// to connect.
const YIELD_US: u64 = 10_000_000;

#[derive(Clone, Debug, Default)]
pub(super) struct Fence {
    /// Whether this master has not served any request since its process started.
    is_restart: bool,
    /// When this master finished loading its files.
    loaded_at: Option<MonoTime>,
    /// Replicas whose sync request showed that they have no more data than this master.
    compared: BTreeSet<NodeKey>,
    /// When this master stops yielding. It stays set afterwards, because a master yields only once.
    yield_until: Option<MonoTime>,
}

impl Fence {
    pub(super) fn after_restart() -> Fence {
        Fence { is_restart: true, ..Fence::default() }
    }
}

impl Cluster {
    /// Does this master wait for a replica with more data to be elected?
    pub fn is_yielding(&self) -> bool {
        self.authority.fence.as_ref().and_then(|fence| fence.yield_until).is_some_and(|until| self.now.mono < until)
    }

    /// Asks for the election of a replica that has more data. Returns false if this master has already served since it
    /// started, or an earlier attempt timed out. `replica` is only a name for the log.
    pub fn yield_to(&mut self, now: Now, replica: &str) -> bool {
        self.now = now;
        if let Some(fence) = &mut self.authority.fence
            && fence.is_restart
            && fence.yield_until.is_none()
        {
            log::unlimited_warning(&format!(
                "Replica {replica} has data that this master lost in its restart; failing over to it"
            ));
            fence.yield_until = Some(now.mono.plus_us(YIELD_US));
            self.authority.renew_doubt(now.mono);
            // This broadcasts the status flag `YIELDING`, which permits the election.
            self.finish_call();
        }
        self.is_yielding()
    }

    /// Records that this replica has no more data than this master, so there is no reason to yield to it.
    pub fn note_compared(&mut self, replica: &NodeId) {
        if let Some(fence) = &mut self.authority.fence
            && let Some(key) = self.nodes.find(replica)
        {
            fence.compared.insert(key);
        }
    }

    /// Stops serving if a replica and a majority of the voters have closed their links. A proxy in front of this master
    /// may have died, which those nodes cannot distinguish from an exit of this process.
    pub(in crate::cluster) fn fence_if_abandoned(&mut self) {
        // Without `cluster-fail-on-refused`, closed links do not count as an exit.
        if self.authority.fence.is_some() || !self.nodes.myself().is_voter() || !self.settings.fail_on_refused {
            return;
        }
        let voters = self.nodes.iter().filter(|(_, node)| node.is_voter() && self.has_disconnected(node)).count();
        let may_be_elected = |node: &Node| can_take_over(node) && self.has_disconnected(node);
        if voters >= self.nodes.quorum() && self.nodes.replicas_of(MYSELF).any(|(_, node)| may_be_elected(node)) {
            log::unlimited_warning(
                "A replica and a majority of masters closed their links; serving no keys until a majority is back",
            );
            self.authority.fence = Some(Fence::default());
            self.authority.renew_doubt(self.now.mono);
            self.needs_state_update = true;
        }
    }

    /// Keeps yielding while no majority is reachable: no election can succeed then, and this master could not serve
    /// either.
    pub(super) fn extend_yield(&mut self) {
        if self.is_yielding()
            && !self.has_linked_majority()
            && let Some(fence) = &mut self.authority.fence
        {
            fence.yield_until = Some(self.now.mono.plus_us(YIELD_US));
        }
    }

    /// At the first call, starts the time for which this master waits for nodes with newer data.
    pub(super) fn start_waiting_once(&mut self) {
        let former_master_us = self.former_master_wait_us();
        let Some(fence) = &mut self.authority.fence else { return };
        if fence.loaded_at.is_some() {
            return;
        }
        fence.loaded_at = Some(self.now.mono);
        if former_master_us > 0 {
            log::unlimited_warning(&format!(
                "This master crashed before its first save. It waits up to {} seconds for its former master, which may \
                 have newer data. CONFIG SET cluster-replica-validity-factor 0 stops the wait",
                former_master_us / 1_000_000
            ));
        }
    }

    /// Must this master keep waiting, even if a majority has confirmed it?
    pub(super) fn must_stay_fenced(&self) -> bool {
        let Some(fence) = &self.authority.fence else { return false };
        // A slot migration changes the owner without votes, so give the nodes outside the majority some time to object.
        let is_unanimous = self.authority.confirmations.is_unanimous(&self.nodes, self.now.mono);
        let awaits_objections = !is_unanimous && self.now.mono.since(self.started) < STARTUP_WAIT_US;
        awaits_objections || self.postponed_claim.is_some() || self.awaits_newer_data(fence)
    }

    /// Must this master still wait for a node that may have data that it has lost?
    fn awaits_newer_data(&self, fence: &Fence) -> bool {
        let waited_us = fence.loaded_at.map_or(0, |at| self.now.mono.since(at));
        if waited_us < self.former_master_wait_us() {
            return true;
        }
        if !fence.is_restart || !self.readiness.may_have_lost_data {
            return false;
        }
        let mut uncompared = self.nodes.replicas_of(MYSELF).filter(|(key, _)| !fence.compared.contains(key));
        uncompared.any(|(_, replica)| waited_us < self.replica_wait_us(replica))
    }

    /// How long this master waits for the master that it replaced, or 0.
    ///
    /// If this node crashed right after an early promotion, the former master's file is newer. Redis would not have
    /// failed over, and would wait for that master too.
    fn former_master_wait_us(&self) -> u64 {
        let Some(fence) = &self.authority.fence else { return 0 };
        // `former_master` is set only if this node crashed while its RDB file was still the one saved as a replica.
        let Some(former_master) = self.readiness.former_master.and_then(|id| self.nodes.find(&id)) else { return 0 };
        if fence.compared.contains(&former_master) {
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
