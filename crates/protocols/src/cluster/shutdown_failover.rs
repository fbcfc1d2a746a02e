//! A master that shuts down asks one replica after another to take over by a `manual` failover.
//!
//! ```text
//! serving for `JOINT_STOP_US` ── a majority has answered ──> a replica is asked ── it takes over ──> done
//!                                                              ^            │
//!                                                              └────────────┘ it does not start, or disconnects
//! ```
//!
//! Masters that shut down together fail over in the order of their IDs, and keep serving until then. Simultaneous
//! elections would split the votes while writes are paused.
//!
//! The attempt is aborted without a majority, when no replica is left, or when a started failover times out.
//!
//! If the outcome of an aborted failover is unknown, the other masters settle that *dispute* in an `arbitration`. In a
//! `failback`, a promoted replica later returns the role to its former master.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::failback::KEEP;
use super::failure::can_take_over;
use super::node::{MYSELF, Node, NodeKey};
use super::wire::{Body, Durability, Kind, Status, StatusFlags};
use super::{Cluster, POLL_US};
use crate::base::{MonoTime, Now, log};

/// How long the voters have to answer, and a replica to start the requested failover. TCP needs 1.4 s for three
/// retransmissions. The master keeps serving meanwhile.
const ANSWER_US: u64 = 2_000_000;
/// How long a master that shuts down keeps serving before it fails over. If all nodes are being stopped, the others
/// stop within this time, and every node keeps its role.
pub const JOINT_STOP_US: u64 = 500_000;

/// The state of a master that is shutting down and looking for a replica to fail over to.
#[derive(Clone, Debug)]
pub(super) struct ShutdownFailover {
    /// Replicas that were already asked, or are ineligible.
    asked: BTreeSet<NodeKey>,
    /// The replica that was asked last. None during the initial wait of `JOINT_STOP_US`.
    pub(super) last: Option<NodeKey>,
    /// The end of the initial wait, and later the deadline for the last replica asked to start its failover.
    until: MonoTime,
    began: MonoTime,
    /// How long after `began` this master still lets other masters fail over first.
    queue_us_max: u64,
    /// Does the successor keep its role when this node returns?
    is_final: bool,
}

impl Cluster {
    /// Begins a failover to this master's best replica, since this node is shutting down. `shutdown_failover_step` asks
    /// the replica after the initial wait. Returns `is_handing_over`; no failover begins without slots, a reachable
    /// majority and an eligible replica.
    ///
    /// A replica that reports a persistence level below `durability` is not eligible. One that reports none is.
    pub fn hand_over(&mut self, now: Now, durability: Durability) -> bool {
        self.now = now;
        let is_weaker = |status: Status| status.is_from_russet() && status.flags.durability() < durability;
        let weaker = self.nodes.replicas_of(MYSELF).filter(|(_, node)| is_weaker(node.process.status));
        let asked: BTreeSet<NodeKey> = weaker.map(|(key, _)| key).collect();
        if self.nodes.myself().is_voter() && self.has_linked_majority() && self.best_successor(&asked).is_some() {
            let began = now.mono;
            let until = now.mono.plus_us(JOINT_STOP_US);
            self.manual.shutdown_failover =
                Some(ShutdownFailover { asked, last: None, until, began, queue_us_max: 0, is_final: false });
            // An open link does not show that its node still runs, so no replica is asked until a majority of the
            // voters (the masters with slots) has answered.
            let voters: Vec<NodeKey> =
                self.nodes.iter().filter(|(_, node)| node.is_voter()).map(|(key, _)| key).collect();
            for key in voters {
                self.send_heartbeat(key, Kind::Ping);
            }
            self.wake_at(now.mono);
        }
        self.is_handing_over()
    }

    /// Lets the failover that `hand_over` has started wait for those of other masters, for at most this time.
    pub fn queue_shutdown_failover(&mut self, queue_us_max: u64) {
        if let Some(failover) = &mut self.manual.shutdown_failover {
            failover.queue_us_max = queue_us_max;
        }
    }

    /// Makes the failover that `hand_over` has started permanent: no failback follows.
    pub fn forgo_failback(&mut self) {
        if let Some(failover) = &mut self.manual.shutdown_failover {
            failover.is_final = true;
        }
    }

    /// Should the shutdown wait, because a replica may still take over or an arbitration can still be settled?
    pub fn is_handing_over(&self) -> bool {
        // A master that exits with an open dispute would have to settle it at its next start, which takes longer.
        let is_settling = self.is_arbitrating() && !self.is_arbitration_overdue() && self.has_linked_majority();
        self.manual.shutdown_failover.is_some() || is_settling || self.has_connected_candidate()
    }

    /// Could a winner still need this node's concession, including one that only waits for nodes.conf?
    pub fn may_have_to_concede(&self) -> bool {
        self.has_connected_candidate() || self.is_conceding()
    }

    /// Could a connected candidate have won its graceful failover? Without this master's concession, it would need
    /// voters that may not exist, or that wait for concessions themselves.
    fn has_connected_candidate(&self) -> bool {
        let Some(dispute) = self.manual.dispute() else { return false };
        self.nodes.get(dispute.rival).is_some_and(|rival| self.is_available(dispute.rival, rival))
    }

    /// Cancels the graceful failover because the shutdown was aborted. Writes resume, unless an arbitration must first
    /// decide whether the replica has won.
    pub fn keep_slots(&mut self, now: Now) {
        self.now = now;
        if self.manual.shutdown_failover.take().is_some() {
            self.abort_pause();
        }
    }

    /// Advances the graceful failover of a master that is shutting down, which asks one replica after another to take
    /// over.
    pub(super) fn shutdown_failover_step(&mut self) {
        // The attempt ends here unless it is put back.
        let Some(failover) = self.manual.shutdown_failover.take() else { return };
        if self.nodes.myself().is_replica() {
            log::notice("Graceful failover completed.");
            return;
        }
        // A failover that was running before the shutdown is not aborted. It may have its votes already.
        if failover.last.is_none() && self.may_have_to_concede() {
            self.manual.shutdown_failover = Some(failover);
            return;
        }
        let has_answers = self.has_majority_answered(failover.began);
        let are_answers_overdue = !has_answers && self.now.mono.since(failover.began) >= ANSWER_US;
        if !self.has_linked_majority() || are_answers_overdue {
            log::notice("Graceful failover aborted: a majority of masters is not reachable.");
            self.abort_pause();
            return;
        }
        if !has_answers || self.is_current_wait_running(&failover) || self.is_queued(&failover) {
            // `until` may have passed while the wait continues. In that case, poll.
            self.wake_at(failover.until.max(self.now.mono.plus_us(POLL_US)));
            self.manual.shutdown_failover = Some(failover);
            return;
        }
        // Abort any pause for the replica that was asked last. This can start an arbitration.
        self.abort_pause();
        if self.is_arbitrating() {
            // The next replica is asked once it is certain that the last one has not taken over.
            self.manual.shutdown_failover = Some(failover);
            return;
        }
        if !self.ask_successor(failover) {
            log::notice("Graceful failover failed: no replica was promoted.");
        }
    }

    /// Is the initial wait still running, or may the replica that was asked last still take over?
    fn is_current_wait_running(&self, failover: &ShutdownFailover) -> bool {
        let has_disconnected = failover.last.is_some_and(|replica| self.open_link_to(replica).is_none());
        if has_disconnected {
            return false;
        }
        // Once the replica has started its failover, this master is paused and the timeout in `manual` applies instead.
        self.manual.is_master_paused() || self.now.mono < failover.until
    }

    /// Does this master wait for the failover of another one that is shutting down? That failover lasts until the other
    /// master has conceded.
    fn is_queued(&self, failover: &ShutdownFailover) -> bool {
        if failover.last.is_some() || self.now.mono.since(failover.began) >= failover.queue_us_max {
            return false;
        }
        let has_successor = |master: &Node| {
            let mut members = self.nodes.iter().filter(|(_, node)| node.shard_id == master.shard_id);
            members.any(|(key, node)| can_take_over(node) && self.is_available(key, node))
        };
        let own_id = self.nodes.myself().id;
        self.nodes.iter().any(|(_, node)| {
            let is_leaving = node.process.inbound_flags.has(StatusFlags::SHUTTING_DOWN) && self.is_linked(node);
            node.is_master() && node.id < own_id && is_leaving && has_successor(node)
        })
    }

    /// Asks the best remaining replica to take over, and stores the attempt. Returns false if no replica is left.
    fn ask_successor(&mut self, mut failover: ShutdownFailover) -> bool {
        let Some((key, node)) = self.best_successor(&failover.asked) else { return false };
        log::notice(&format!("Requesting a graceful failover to replica {}.", node.shown_with_address()));
        // `KEEP` asks the successor not to return the role when this node is back. That includes the former master that
        // this node replaced (the failback target), which was due to get the role back anyway.
        if failover.is_final || self.is_failback_target(key) {
            self.send_signal(key, KEEP);
        }
        failover.asked.insert(key);
        let until = self.now.mono.plus_us(ANSWER_US);
        self.manual.shutdown_failover = Some(ShutdownFailover { last: Some(key), until, ..failover });
        self.send_to(key, Body::MfStart);
        self.wake_at(self.now.mono);
        true
    }

    /// Among the replicas that have not been asked to take over yet, the former master if it is in sync, or else the
    /// one with the highest replication offset.
    fn best_successor(&self, asked: &BTreeSet<NodeKey>) -> Option<(NodeKey, &Node)> {
        let replicas = self.nodes.replicas_of(MYSELF);
        let candidates =
            replicas.filter(|(key, node)| can_take_over(node) && !asked.contains(key) && self.is_available(*key, node));
        let candidates = candidates.filter(|(_, node)| !self.may_be_cut_off_from_voter(node));
        candidates.max_by_key(|(key, node)| {
            let is_synced_former_master = self.is_failback_target(*key) && node.process.is_in_sync;
            (is_synced_former_master, node.repl_offset, Reverse(node.id))
        })
    }

    /// Is the node connected, and not shutting down?
    pub(super) fn is_available(&self, key: NodeKey, node: &Node) -> bool {
        self.open_link_to(key).is_some() && !node.process.status.has(StatusFlags::SHUTTING_DOWN)
    }
}
