//! The candidate's side of an election: a replica replaces its master by the votes of a majority of the masters with
//! slots.
//!
//! ```text
//! Idle ── `candidacy` has a reason ──> Planned ── the delay has passed ──> Asked ── a majority votes ──> master
//!   ^                                                                        │
//!   └────────────── the attempt times out, or another node wins ─────────────┘
//! ```
//!
//! Any change of the reason restarts the election from `Idle`.
//!
//! The replica with the newest data should win, so each replica's delay grows with its rank: the number of siblings
//! ahead of it. Siblings that know of the failure report it in their headers, with their offsets. Once all have, the
//! best-ranked replica need not wait. If several masters fail or pause together, their replicas would split the votes
//! of one epoch, so these elections are staggered.
//!
//! A failover is *early* if it replaces a master before the node timeout. The winner then *stands in* for that master,
//! and returns the role later (`failback`). A graceful failover is *revocable* if the paused master may abort it, and
//! have the other masters decide which of the two nodes keeps the slots (`arbitration`).

use std::collections::BTreeSet;

use super::authority::{Dispute, Party};
use super::candidacy::Reason;
use super::failback::Departure;
use super::failure::can_take_over;
use super::node::{MYSELF, Node, NodeFlags, NodeKey};
use super::wire::{Body, Header, Kind, MessageFlags, StatusFlags};
use super::{Cluster, EPOCHS_AHEAD, SaveNeed};
use crate::base::{MonoTime, log};

/// The maximum delay per rank while some siblings have not reported their offsets.
const DELAY_US_MAX: u64 = 500_000;
/// The delay between the elections for masters that failed together. It exceeds the time for an epoch to propagate.
const STAGGER_US: u64 = 30_000;
/// How long the first election attempt waits for votes. Each further attempt waits twice as long, up to four node
/// timeouts.
const FIRST_VOTE_TIMEOUT_US: u64 = 1_000_000;
/// The maximum random delay before a manual election is retried. It is short, because the master has paused writes.
const MANUAL_RETRY_US_MAX: u64 = 100_000;

/// How long a candidate waits before an early election. Other nodes can object during this time, or stop too if the
/// whole cluster is being shut down.
const EARLY_DELAY_US: u64 = 200_000;

#[derive(Clone, Debug, Default)]
enum Phase {
    #[default]
    Idle,
    /// The replica waits for its election delay to pass.
    Planned { since: MonoTime, jitter_us: u64 },
    /// The replica has requested votes in this epoch.
    Asked { epoch: u64, since: MonoTime, until: MonoTime, votes: BTreeSet<NodeKey> },
}

/// The state of this replica's election attempts.
#[derive(Clone, Debug, Default)]
pub(super) struct Election {
    phase: Phase,
    /// The number of attempts that have timed out.
    attempts: u32,
    reason: Option<Reason>,
    /// Whether the vote requests still wait for this node's own write of nodes.conf.
    are_requests_held: bool,
    /// When this node was promoted by an early failover: an automatic one that followed its master's exit or shutdown,
    /// without waiting for the node timeout.
    pub(super) won_early_at: Option<MonoTime>,
}

impl Election {
    pub(super) fn is_counting_votes(&self) -> bool {
        matches!(self.phase, Phase::Asked { .. })
    }

    /// Is the reason for this election that the master is marked `fail`?
    pub(super) fn follows_failure(&self) -> bool {
        self.reason == Some(Reason::Failed)
    }

    /// Is this an automatic election before the node timeout?
    pub(super) fn is_early(&self) -> bool {
        matches!(self.reason, Some(Reason::Exited | Reason::Yielded))
    }
}

impl Cluster {
    /// Is this a replica in a manual failover or an election, or one that suspects its master?
    pub fn may_replace_master(&self) -> bool {
        let is_suspected =
            self.master_node().is_some_and(|master| master.flags.has(NodeFlags::PFAIL.or(NodeFlags::FAIL)));
        is_suspected || self.manual.is_replica() || !matches!(self.election.phase, Phase::Idle)
    }

    /// Starts, continues or abandons the election.
    pub(super) fn election_step(&mut self) {
        let Some(master_key) = self.nodes.myself().master else { return };
        self.refresh_candidacy();
        let reason = self.election_reason();
        if reason != self.election.reason {
            self.election = Election { reason, ..Election::default() };
        }
        let Some(reason) = reason else { return };
        let now = self.now.mono;
        if let Some(epoch) = self.lost_epoch() {
            log::notice(&format!("Another node has won the election for epoch {epoch}; retrying"));
            self.election.phase = Phase::Idle;
        }
        let vote_timeout_us = self.vote_timeout_us();
        if let Phase::Asked { until, epoch, .. } = &mut self.election.phase {
            // The timeout runs from when the requests are sent. A new attempt would only wait for the disk again.
            if self.election.are_requests_held {
                *until = now.plus_us(vote_timeout_us);
            }
            let until = *until;
            if now < until {
                self.wake_at(until);
                return;
            }
            log::notice(&format!("The election for epoch {epoch} timed out without a majority"));
            self.election.attempts += 1;
            self.election.phase = Phase::Idle;
        }
        if matches!(self.election.phase, Phase::Idle) {
            self.plan_election(reason);
        }
        if let Phase::Planned { since, jitter_us } = self.election.phase {
            let start = match reason {
                Reason::Manual if self.election.attempts == 0 => since.plus_us(self.graceful_stagger_us(master_key)),
                // Candidates of several shards that have split the votes of one epoch must not collide again.
                Reason::Manual => since.plus_us(jitter_us),
                _ => self.election_start(master_key, since, jitter_us),
            };
            if now < start {
                self.wake_at(start);
            } else if reason != Reason::Exited || self.is_exit_witnessed(since) {
                self.ask_for_votes(master_key, reason);
            }
        }
    }

    /// The epoch in which another node has won, if that ends the current attempt and a retry can succeed at once. A
    /// higher current epoch alone proves no loss, because this node's votes may be waiting for the voters' disks.
    fn lost_epoch(&self) -> Option<u64> {
        let Phase::Asked { epoch, since, .. } = self.election.phase else { return None };
        let voters = || self.nodes.iter().map(|(_, node)| node).filter(|node| node.is_voter());
        // Voters deny a request once they have heard of a later epoch. The master of a manual election has paused
        // writes, so that election does not wait for its timeout if a later epoch has a winner.
        let is_manual = self.election.reason == Some(Reason::Manual);
        let has_won = |node: &&Node| {
            let is_later_in_other_shard = node.config_epoch > epoch && node.shard_id != self.nodes.myself().shard_id;
            let ends_attempt = node.config_epoch == epoch || (is_manual && is_later_in_other_shard);
            ends_attempt && node.promoted_at.is_some_and(|at| at >= since)
        };
        let winner = voters().find(has_won)?;
        // A Redis master that has voted for this node refuses its shard's next requests for two node timeouts.
        let votes_again = |node: &Node| node.process.status.is_from_russet();
        voters().all(votes_again).then_some(winner.config_epoch)
    }

    /// Asks the other nodes whether they have seen the master exit, until the node timeout makes that irrelevant. An
    /// ordinary ping suffices: a Russet node's heartbeat to a replica reports whether that replica's master has exited.
    pub(super) fn election_cron(&mut self) {
        if self.election.reason != Some(Reason::Exited) {
            return;
        }
        let Phase::Planned { since, .. } = &self.election.phase else { return };
        if self.now.mono.since(*since) > self.settings.node_timeout_us() {
            return;
        }
        let is_due = |node: &Node| {
            let status = node.process.status;
            let is_russet = status.is_from_russet();
            let has_witnessed = node.data_received >= *since && status.has(StatusFlags::MASTER_EXITED);
            is_russet && !has_witnessed && node.ping_sent.is_none()
        };
        let due: Vec<NodeKey> = self.nodes.iter().filter(|(_, node)| is_due(node)).map(|(key, _)| key).collect();
        for key in due {
            self.send_heartbeat(key, Kind::Ping);
        }
    }

    /// Starts the election delay. An automatic election also sends this replica's offset to its siblings, for ranking.
    fn plan_election(&mut self, reason: Reason) {
        let since = self.now.mono;
        let jitter_us_max = if reason == Reason::Manual { MANUAL_RETRY_US_MAX } else { self.delay_us().max(1) };
        let jitter_us = self.rng.below(jitter_us_max);
        self.election.phase = Phase::Planned { since, jitter_us };
        let why = match reason {
            Reason::Manual => return,
            Reason::Failed => "has failed",
            Reason::Exited => "has exited and this replica is in sync",
            Reason::Yielded => "has restarted with less data",
            Reason::Excluded => "is not in the in-sync set",
        };
        let rank = self.rank();
        let offset = self.my_offset();
        let master = self.master_node().map(Node::shown_with_address).unwrap_or_default();
        log::notice(&format!("Start of election planned: master {master} {why} (rank #{rank}, offset {offset})"));
        let siblings = self.siblings().map(|(key, _)| key).collect::<Vec<_>>();
        self.send_pongs(&siblings);
    }

    /// When this node was promoted by an early failover, in which case Redis would not have replaced the master yet.
    pub fn promoted_early_at(&self) -> Option<MonoTime> {
        self.election.won_early_at
    }

    /// Whether this node was promoted by an early failover less than the node timeout ago.
    pub fn was_just_promoted_early(&self) -> bool {
        self.election.won_early_at.is_some_and(|at| self.now.mono.since(at) < self.settings.node_timeout_us())
    }

    /// The unit of the delay before an election by timeout.
    fn delay_us(&self) -> u64 {
        DELAY_US_MAX.min(self.settings.node_timeout_us() / 30)
    }

    /// The time at which this replica may request votes in the election that it planned at `since`.
    fn election_start(&self, master: NodeKey, since: MonoTime, jitter_us: u64) -> MonoTime {
        let rank = self.rank();
        let delay_us = self.delay_us();
        // After a lost election, the retry is delayed randomly so that it does not collide again.
        let retry_us = if self.election.attempts > 0 { jitter_us } else { 0 };
        let has_heard_all = self.siblings().all(|(_, node)| node.flags.has(NodeFlags::MY_MASTER_FAILED));
        let wait_us = if self.election.is_early() {
            EARLY_DELAY_US + DELAY_US_MAX * rank
        } else if rank == 0 && has_heard_all {
            0
        } else {
            delay_us + jitter_us + 2 * delay_us * rank
        };
        since.plus_us(wait_us + retry_us + self.stagger_us(master))
    }

    /// The additional delay if several masters need a successor. Their elections run in the order of their IDs.
    fn stagger_us(&self, master: NodeKey) -> u64 {
        let Some(master) = self.nodes.get(master) else { return 0 };
        // A yielding or excluded master is running, but asks to be replaced because it may lack data.
        let is_leaving = |node: &Node| {
            node.flags.has(NodeFlags::FAIL)
                || self.exited_run(node).is_some()
                || node.process.inbound_flags.has(StatusFlags::YIELDING)
                || node.process.inbound_flags.has(StatusFlags::EXCLUDED)
        };
        let earlier = self.nodes.iter().filter(|(_, node)| node.is_voter() && is_leaving(node) && node.id < master.id);
        earlier.count() as u64 * STAGGER_US
    }

    /// The delay of a graceful failover's election while other masters have paused for theirs. The order is that of
    /// the masters' IDs. The first interval is left to a candidate that has not heard of the other pauses.
    fn graceful_stagger_us(&self, master: NodeKey) -> u64 {
        let Some(master) = self.nodes.get(master) else { return 0 };
        let is_paused = |node: &&Node| node.is_voter() && node.process.status.has(StatusFlags::REVOCABLE);
        let paused = || self.nodes.iter().map(|(_, node)| node).filter(is_paused);
        if paused().all(|node| node.id == master.id) {
            return 0;
        }
        let earlier_count = paused().filter(|node| node.id < master.id).count() as u64;
        (earlier_count + 1) * STAGGER_US
    }

    /// The other replicas of this replica's master that might take over. In an early election, only those count that
    /// announce an early election of their own.
    fn siblings(&self) -> impl Iterator<Item = (NodeKey, &Node)> {
        let master = self.nodes.myself().master;
        let replicas = self.nodes.iter().filter(move |(_, node)| node.is_replica() && node.master == master);
        let competes = |node: &Node| !self.election.is_early() || node.process.status.has(StatusFlags::EARLY_CANDIDATE);
        replicas.filter(move |(key, node)| *key != MYSELF && can_take_over(node) && competes(node))
    }

    /// The number of sibling replicas that rank ahead of this replica. At equal offsets, the smaller node ID ranks
    /// first.
    fn rank(&self) -> u64 {
        let offset = self.my_offset();
        let id = self.nodes.myself().id;
        let is_ahead = |node: &Node| node.repl_offset > offset || (node.repl_offset == offset && node.id < id);
        self.siblings().filter(|(_, node)| is_ahead(node)).count() as u64
    }

    /// Starts an election attempt in a new epoch.
    fn ask_for_votes(&mut self, master: NodeKey, reason: Reason) {
        self.current_epoch += if self.manual.is_agreed() { 1 } else { EPOCHS_AHEAD };
        let epoch = self.current_epoch;
        debug_assert!(self.last_vote_epoch < epoch, "a candidate has not voted in the epoch of its election");
        let until = self.now.mono.plus_us(self.vote_timeout_us());
        self.election.phase = Phase::Asked { epoch, since: self.now.mono, until, votes: BTreeSet::new() };
        self.wake_at(until);
        self.mark_changed(SaveNeed::Synced);
        log::notice(&format!("Starting a failover election for epoch {epoch}."));
        self.broadcast_vote_request(master, reason);
    }

    /// How long the current attempt waits for votes.
    fn vote_timeout_us(&self) -> u64 {
        let longest_us = self.settings.node_timeout_us().saturating_mul(4).max(FIRST_VOTE_TIMEOUT_US);
        (FIRST_VOTE_TIMEOUT_US << self.election.attempts.min(10)).min(longest_us)
    }

    /// Records whether any packet waits for nodes.conf. A candidate's vote requests are the last of its packets to
    /// wait.
    pub fn note_held_packets(&mut self, has_held_packets: bool) {
        self.election.are_requests_held = has_held_packets;
    }

    /// Is this a master with slots for which the other masters could elect a replica?
    pub fn is_replaceable(&self) -> bool {
        let has_majority_without_me = self.nodes.voter_count() > self.nodes.quorum();
        self.nodes.myself().is_voter() && has_majority_without_me && self.has_candidate()
    }

    /// Sends the request to all nodes, once its epoch is saved. The header tells them which rules apply to the vote.
    fn broadcast_vote_request(&mut self, master: NodeKey, reason: Reason) {
        let mut header = self.header();
        // Under `sync-replication`, only a member of the in-sync set has all acknowledged writes, and gets votes.
        header.status.flags = header.status.flags.or_if(StatusFlags::MEMBER, self.in_sync.is_member == Some(true));
        header.status.flags = header.status.flags.or_if(StatusFlags::REVOCABLE, self.revocation_time().is_some());
        if matches!(reason, Reason::Manual | Reason::Yielded | Reason::Excluded) {
            // This flag asks for a vote although the master has not failed.
            header.message_flags = header.message_flags.or(MessageFlags::FORCE_ACK);
        }
        let Some(master) = self.nodes.get(master) else { return };
        if reason == Reason::Exited {
            // Each voter checks that it has seen this same process of the master exit.
            header.status.master_run = self.exited_run(master);
        }
        // Broadcast FAIL again only if the failure is recent: the master may have recovered without this node noticing.
        let has_just_failed = reason == Reason::Failed && self.now.mono.since(master.failed_at) < DELAY_US_MAX;
        let failed = master.id;
        for key in self.linked_nodes() {
            // Send FAIL first, because Redis and Valkey deny their vote if the request arrives before it.
            if has_just_failed && self.nodes.get(key).is_some_and(|node| !node.process.status.is_from_russet()) {
                self.send_to(key, Body::Fail(failed));
            }
            self.send_after_save(key, header.clone(), Body::AuthRequest);
        }
    }

    /// If the current election belongs to a graceful failover that the master can revoke, the time at which it may
    /// start to do so.
    fn revocation_time(&self) -> Option<MonoTime> {
        if self.election.reason == Some(Reason::Manual) { self.manual.master_gives_up_at() } else { None }
    }

    /// Counts a master's vote, and promotes this replica once a majority has voted.
    pub(super) fn handle_auth_ack(&mut self, sender: NodeKey, header: &Header) {
        // The election may have expired or lost its reason since the last step.
        self.manual_step();
        self.election_step();
        let is_voter = self.nodes.get(sender).is_some_and(Node::is_voter);
        let quorum = self.nodes.quorum();
        let Phase::Asked { epoch, votes, .. } = &mut self.election.phase else { return };
        if !is_voter || header.current_epoch < *epoch {
            return;
        }
        votes.insert(sender);
        if votes.len() >= quorum {
            let epoch = *epoch;
            self.win_election(epoch);
        }
    }

    /// Replaces this replica's master, and records whether the role is to be returned by a failback.
    fn win_election(&mut self, epoch: u64) {
        let former = self.master_node().map(Node::shown_with_address).unwrap_or_default();
        log::notice(&format!("Failover election won: I'm the new master. Replacing {former}."));
        log::notice(&format!("configEpoch set to {epoch} after successful failover"));
        // The promotion resets the election and the master, and writes nodes.conf, so it comes last.
        let is_early = self.election.is_early() || self.is_master_shutting_down();
        if let Some(master) = self.nodes.myself().master
            && let Some(departure) = self.departure()
        {
            self.stand_in_for(master, departure);
        }
        self.take_over(epoch);
        self.election.won_early_at = is_early.then_some(self.now.mono);
    }

    /// How the master has left. None if Redis would replace it too: on an operator's request, or by timeout.
    fn departure(&self) -> Option<Departure> {
        let is_shutdown = self.is_master_shutting_down();
        match self.election.reason? {
            // `is_requested` means that the master, and not an operator, asked for the failover.
            Reason::Manual if is_shutdown && self.manual.is_requested() => Some(Departure::Shutdown),
            Reason::Exited if is_shutdown => Some(Departure::Shutdown),
            Reason::Exited | Reason::Yielded | Reason::Excluded => Some(Departure::Crash),
            Reason::Manual | Reason::Failed => None,
        }
    }

    fn is_master_shutting_down(&self) -> bool {
        self.master_node().is_some_and(|master| master.process.status.has(StatusFlags::SHUTTING_DOWN))
    }

    /// Becomes the master of its master's slots, and announces that claim with `config_epoch`. After a revocable
    /// failover, writes stay paused until the former master concedes or the arbitration confirms the claim.
    pub(super) fn take_over(&mut self, config_epoch: u64) {
        let Some(master) = self.nodes.myself().master else { return };
        assert!(self.nodes.myself().is_replica(), "only a replica is promoted");
        assert!(config_epoch <= self.current_epoch, "no claim in a future epoch");
        // With an in-sync set, take over only the slots that the master still claimed. An omitted slot may have moved
        // to another master. Leaving it uncovered is safer than claiming it, which would make that master delete the
        // slot's keys.
        let slots_of =
            |master: &Node| if self.has_in_sync_set() { master.claimed_slots() } else { master.slots.clone() };
        let mut slots = self.nodes.get(master).map(slots_of).unwrap_or_default();
        // Add the slots that the master received by SETSLOT NODE, but has not announced on the bus.
        for slot in self.assigned_slots() {
            slots.insert(slot);
        }
        // `become_master` clears the assignments and the state of the manual failover, so these are read first.
        let assignments = std::mem::take(&mut self.pending_assignments);
        let is_graceful = self.manual.has_caught_up(self.local.repl_offset);
        let revocation_time = self.revocation_time();
        self.become_master();
        if let Some(pause_end) = revocation_time {
            self.begin_arbitration(Dispute { party: Party::Winner, rival: master }, pause_end);
        }
        // `predecessor` records that this node has the former master's complete replication stream.
        if is_graceful {
            self.manual.predecessor = self.nodes.get(master).map(|master| master.id);
        }
        self.nodes.myself_mut().config_epoch = config_epoch;
        for slot in slots.iter() {
            self.nodes.assign(slot, Some(MYSELF));
        }
        self.mark_changed(SaveNeed::Synced);
        self.announce_claim();
        // The sources of the remaining assigned slots may still release them to this node.
        self.await_releases(assignments);
    }

    /// Turns this node into a master, without assigning slots to it. `MIGRATE_TO` makes it eligible for a spare replica
    /// of another master.
    pub(super) fn become_master(&mut self) {
        self.failback.is_role_change_unasked = self.manual.is_requested() || self.departure().is_some();
        self.manual.predecessor = None;
        let myself = self.nodes.myself_mut();
        myself.flags = myself.flags.without(NodeFlags::REPLICA).or(NodeFlags::MASTER).or(NodeFlags::MIGRATE_TO);
        myself.master = None;
        self.election = Election::default();
        self.pending_assignments.clear();
        self.in_sync.is_member = None;
        self.end_manual_failover();
        self.mark_changed(SaveNeed::Synced);
    }

    /// Becomes a replica of this master, or switches to it from another master. A master loses its slots. The server
    /// starts to replicate when `finish_call` reports the new role.
    pub(super) fn replicate_node(&mut self, master: NodeKey) {
        let Some(shard_id) = self.nodes.get(master).map(|master| master.shard_id) else { return };
        let was_master = self.nodes.myself().is_master();
        let must_save_concession = self.open_dispute().is_some_and(|dispute| self.would_reclaim_after_restart(dispute));
        if was_master {
            self.note_demotion();
            self.nodes.disown(MYSELF);
            // A winner whose claim was never settled has accepted no write, so its data are still those of a replica.
            let has_replica_data = self.is_unsettled_winner() && self.candidacy.has_synced();
            if !has_replica_data {
                // Until it has synced, this node advertises offset 0 and is normally not a candidate.
                self.candidacy.demote();
            }
        }
        let myself = self.nodes.myself_mut();
        myself.flags = myself.flags.without(NodeFlags::MASTER.or(NodeFlags::MIGRATE_TO)).or(NodeFlags::REPLICA);
        myself.master = Some(master);
        let is_same_shard = myself.shard_id == shard_id;
        myself.shard_id = shard_id;
        if !is_same_shard {
            self.candidacy.change_shard();
        }
        self.election = Election::default();
        // The replication state that the server reported refers to the former master.
        self.local.is_master_link_up = false;
        self.local.master_link_down_since = None;
        self.readiness.has_complete_stream = false;
        self.readiness.has_master_yielded = false;
        self.in_sync.is_member = None;
        self.in_sync.is_excluded = false;
        // Keep the migrating and importing slots within the same shard, because this node may be promoted before it
        // hears from its new master.
        self.has_inherited_slots = is_same_shard;
        if !self.has_inherited_slots {
            self.clear_open_slots();
        }
        self.end_manual_failover();
        self.needs_broadcast = true;
        self.mark_changed(SaveNeed::Synced);
        if must_save_concession {
            self.begin_concession();
        }
    }
}
