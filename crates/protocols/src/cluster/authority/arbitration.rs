//! Arbitration: the voters decide between a master and its candidate when a graceful failover has no known outcome.
//!
//! The candidate may have won its election and fallen silent before any node heard its claim. Its master cannot tell
//! this from a lost election. Neither node therefore accepts writes until its own claim can no longer be displaced.
//!
//! ```text
//! former master ──> Electing ──── a quorum has voted ────> Confirming <── winner
//!                       ^                                   │      │
//!                       └── a voter is in a later epoch ────┘      └── a quorum has stored the claim ──> settled
//! ```
//!
//! The winner's claim is also settled as soon as the former master replicates it, which is the ordinary case. In any
//! phase, a node that hears a newer claim becomes a replica, as usual.
//!
//! The two phases are those of Paxos, with epochs as ballots; `arbiter` has the voter's rules. A voter gives no vote
//! against a newer claim that it has stored, and confirms no claim after a vote in a later epoch. The quorums of the
//! two rivals intersect, so a settled claim is always the one with the highest epoch.
//!
//! The *voters* are the masters with slots. A *claim* is a master's slots with its configuration epoch.

use super::tally::Tally;
use crate::base::{MonoTime, log};
use crate::cluster::arbiter::{Message, MessageKind};
use crate::cluster::node::{Node, NodeKey};
use crate::cluster::wire::{Header, StatusFlags};
use crate::cluster::{CRON_US, Cluster, EPOCHS_AHEAD, Event, SaveNeed};

/// How long a winner waits for its former master to replicate it, before it asks the voters instead.
const CONCESSION_US: u64 = 100_000;
/// The interval at which unanswered requests are repeated.
const REPEAT_US: u64 = 200_000;
/// The delay before another election doubles at most this many times.
const BACKOFF_DOUBLINGS_MAX: u32 = 5;

/// This node's part in the graceful failover.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cluster) enum Party {
    /// This node paused its writes for a candidate.
    FormerMaster,
    /// This node won the election.
    Winner,
}

/// A graceful failover whose outcome is not settled. nodes.conf stores it, so that a restart does not end it.
#[derive(Clone, Copy, Debug)]
pub(in crate::cluster) struct Dispute {
    pub(in crate::cluster) party: Party,
    /// The other node of the failover.
    pub(in crate::cluster) rival: NodeKey,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// This node has not asked the voters yet.
    Pending,
    /// This node asks for votes, to claim its slots in this epoch.
    Electing { epoch: u64 },
    /// This node asks the voters to confirm that they have stored its claim.
    Confirming,
}

/// This master's attempt to settle a dispute in its favor.
#[derive(Clone, Debug)]
pub(super) struct Arbitration {
    dispute: Dispute,
    phase: Phase,
    /// The other voters that have granted the request of the current phase.
    granted_by: Tally,
    next_request_at: MonoTime,
    /// When another election starts. It is set once a voter has reported that the current phase's epoch is outdated.
    next_election_at: Option<MonoTime>,
    election_count: u32,
    /// Writes wait until this time. Afterwards it is None, and requests fail with CLUSTERDOWN.
    paused_until: Option<MonoTime>,
}

impl Arbitration {
    /// A pending arbitration without a pause of writes, so client requests fail with CLUSTERDOWN, as after a restart.
    fn new(dispute: Dispute) -> Arbitration {
        Arbitration {
            dispute,
            phase: Phase::Pending,
            granted_by: Tally::default(),
            next_request_at: MonoTime(0),
            next_election_at: None,
            election_count: 0,
            paused_until: None,
        }
    }

    /// Starts `phase` without any grants. Its request is due immediately.
    fn enter(&mut self, phase: Phase, now: MonoTime) {
        self.phase = phase;
        self.granted_by = Tally::default();
        self.next_request_at = now;
        self.next_election_at = None;
    }
}

impl Cluster {
    /// Can the voters arbitrate between this node and `rival`? Redis and Valkey cannot take part.
    pub(in crate::cluster) fn can_arbitrate_with(&self, rival: NodeKey) -> bool {
        if self.nodes.get(rival).is_none() {
            return false;
        }
        // A node that has not been heard yet has the benefit of the doubt. The question is asked again at each step.
        let is_capable = |node: &Node| !node.process.is_heard || node.process.status.has(StatusFlags::ARBITRATES);
        let mut participants = self.nodes.iter().filter(|(key, node)| *key == rival || node.is_voter());
        participants.all(|(_, node)| is_capable(node))
    }

    pub fn is_arbitrating(&self) -> bool {
        self.authority.arbitration.is_some()
    }

    /// The dispute that this node would have to settle after a restart. A master has one even before its arbitration,
    /// once it has sent its final offset in a failover that it can revoke.
    pub(in crate::cluster) fn open_dispute(&self) -> Option<Dispute> {
        match &self.authority.arbitration {
            Some(arbitration) => Some(arbitration.dispute),
            None => self.manual.dispute(),
        }
    }

    /// Has this node won a graceful failover that its former master could still revoke?
    pub(in crate::cluster) fn is_unsettled_winner(&self) -> bool {
        self.open_dispute().is_some_and(|dispute| dispute.party == Party::Winner)
    }

    /// Must requests for this node's role wait? A script that sees a new role may stop the former master, whose
    /// concession is still needed.
    pub fn is_role_pending(&self) -> bool {
        let awaits_concession = self.is_unsettled_winner() && !self.is_arbitration_overdue();
        awaits_concession || self.is_conceding()
    }

    /// Has an arbitration outlasted the pause of writes, so that requests must fail?
    pub(in crate::cluster) fn is_arbitration_overdue(&self) -> bool {
        self.authority.arbitration.as_ref().is_some_and(|arbitration| arbitration.paused_until.is_none())
    }

    /// Continues the dispute that nodes.conf records, unless this node is the former master and the only voter.
    pub(in crate::cluster) fn restore_dispute(&mut self, dispute: Dispute) {
        if dispute.party == Party::Winner || self.would_reclaim_after_restart(dispute) {
            self.authority.arbitration = Some(Arbitration::new(dispute));
        }
    }

    /// Would this node try to outbid its rival if it restarted with this dispute in nodes.conf? The only master of a
    /// cluster does not, because no other voter could report that the rival already serves.
    pub(in crate::cluster) fn would_reclaim_after_restart(&self, dispute: Dispute) -> bool {
        dispute.party == Party::FormerMaster && self.nodes.voter_count() > 1
    }

    /// Starts an arbitration, during which writes wait until `pause_end` at the latest.
    pub(in crate::cluster) fn begin_arbitration(&mut self, dispute: Dispute, pause_end: MonoTime) {
        debug_assert!(self.nodes.myself().is_master(), "only a master has a claim to defend");
        debug_assert!(self.authority.arbitration.is_none(), "no failover starts during an arbitration");
        let mut arbitration = Arbitration::new(dispute);
        // The server lifts the pause by its own timer, so requests must begin to fail a little earlier.
        let MonoTime(pause_end_us) = pause_end;
        arbitration.paused_until = Some(MonoTime(pause_end_us.saturating_sub(CRON_US)));
        if dispute.party == Party::Winner {
            arbitration.next_request_at = self.now.mono.plus_us(CONCESSION_US);
        }
        self.authority.arbitration = Some(arbitration);
        self.emit_event(Event::PauseWrites { until: pause_end });
        self.wake_at(self.now.mono);
    }

    /// Advances the arbitration, if there is one. It ends undecided, and writes resume, if this node has no slots left,
    /// the rival is forgotten, or a participant does not support arbitration.
    pub(in crate::cluster) fn arbitration_step(&mut self) {
        let Some(arbitration) = &self.authority.arbitration else { return };
        if !self.nodes.myself().is_voter() || !self.can_arbitrate_with(arbitration.dispute.rival) {
            self.end_arbitration();
            return;
        }
        self.expire_arbitration_pause();
        // A restarted master may have to yield to a replica with more data, so it must not outbid that replica yet.
        if self.is_fenced() {
            return;
        }
        if self.has_irrevocable_vote_in(self.nodes.myself().shard_id) {
            // This node has voted for its own replacement. If that election fails, it starts over.
            if let Some(arbitration) = &mut self.authority.arbitration {
                arbitration.enter(Phase::Pending, self.now.mono);
            }
            return;
        }
        self.start_due_phase();
        self.complete_granted_phases();
        self.send_due_requests();
    }

    /// Makes client requests fail with CLUSTERDOWN instead of wait, once the pause is over.
    fn expire_arbitration_pause(&mut self) {
        let Some(arbitration) = &mut self.authority.arbitration else { return };
        let Some(until) = arbitration.paused_until else { return };
        if self.now.mono < until {
            self.wake_at(until);
            return;
        }
        log::unlimited_warning(
            "The outcome of the graceful failover is unknown; serving no keys until a majority has decided it",
        );
        arbitration.paused_until = None;
        self.needs_state_update = true;
    }

    /// Starts the first phase, or another election if the current phase's epoch is outdated.
    fn start_due_phase(&mut self) {
        let now = self.now.mono;
        let Some(arbitration) = &mut self.authority.arbitration else { return };
        let is_pending = arbitration.phase == Phase::Pending;
        if is_pending && arbitration.dispute.party == Party::Winner {
            // The election of the failover was the winner's first phase.
            arbitration.phase = Phase::Confirming;
            return;
        }
        let is_retry_due = arbitration.next_election_at.is_some_and(|at| at <= now);
        if !is_pending && !is_retry_due {
            return;
        }
        self.current_epoch += 1;
        let epoch = self.current_epoch;
        // This node votes for itself, and so for no other node in this epoch.
        self.last_vote_epoch = epoch;
        arbitration.election_count += 1;
        arbitration.enter(Phase::Electing { epoch }, now);
        log::notice(&format!(
            "The graceful failover is undecided; requesting votes to keep the slots in epoch {epoch}"
        ));
        self.save_later(SaveNeed::Synced);
    }

    /// Leaves each phase that a quorum has granted. The only master of a cluster passes both phases at once.
    fn complete_granted_phases(&mut self) {
        if let Some(Phase::Electing { epoch }) = self.granted_phase() {
            self.claim_in_epoch(epoch);
        }
        if self.granted_phase() == Some(Phase::Confirming) {
            log::notice("A majority of masters has stored the claim of this node; accepting writes");
            self.end_arbitration();
        }
    }

    /// The current phase, if a quorum has granted its request.
    fn granted_phase(&self) -> Option<Phase> {
        let arbitration = self.authority.arbitration.as_ref()?;
        // Both rivals regard themselves as their shard's voter. If both counted that vote, their quorums could be
        // disjoint. It belongs to the former master, and the winner needs enough of the others to deny it a majority.
        let grants = &arbitration.granted_by;
        let is_granted = match arbitration.dispute.party {
            Party::FormerMaster => grants.has_majority(&self.nodes, self.now.mono),
            Party::Winner => grants.voter_count(&self.nodes, self.now.mono) >= self.nodes.voter_count().div_ceil(2),
        };
        is_granted.then_some(arbitration.phase)
    }

    /// Announces this node's claim with the epoch that it has won, and starts to collect confirmations.
    fn claim_in_epoch(&mut self, epoch: u64) {
        debug_assert!(epoch <= self.current_epoch, "no claim in a future epoch");
        let Some(arbitration) = &mut self.authority.arbitration else { return };
        arbitration.enter(Phase::Confirming, self.now.mono);
        // An operator's CLUSTER BUMPEPOCH may have raised the epoch further in the meantime.
        let myself = self.nodes.myself_mut();
        myself.config_epoch = myself.config_epoch.max(epoch);
        self.mark_changed(SaveNeed::Synced);
        self.queue_pending_save();
        self.announce_claim();
    }

    /// Sends the current phase's request to the voters that have not granted it.
    fn send_due_requests(&mut self) {
        let now = self.now.mono;
        let Some(request) = self.current_request() else { return };
        let Some(arbitration) = &mut self.authority.arbitration else { return };
        let next_request_at = arbitration.next_request_at;
        if now < next_request_at {
            self.wake_at(next_request_at);
            return;
        }
        arbitration.next_request_at = now.plus_us(REPEAT_US);
        let is_awaited = |key: NodeKey, node: &Node| {
            let is_arbiter = node.is_voter() && node.process.status.has(StatusFlags::ARBITRATES);
            is_arbiter && arbitration.granted_by.awaits(key)
        };
        let awaited = self.nodes.iter().filter(|(key, node)| is_awaited(*key, node));
        let awaited: Vec<NodeKey> = awaited.map(|(key, _)| key).collect();
        for voter in awaited {
            self.send_to(voter, request.emit());
        }
    }

    /// The request that the voters must grant in the current phase. None before the first phase.
    fn current_request(&self) -> Option<Message> {
        match self.authority.arbitration.as_ref()?.phase {
            Phase::Pending => None,
            Phase::Electing { epoch } => Some(Message { kind: MessageKind::VoteRequest, epoch }),
            Phase::Confirming => {
                Some(Message { kind: MessageKind::ConfirmationRequest, epoch: self.nodes.myself().config_epoch })
            }
        }
    }

    /// Records a voter's answer, unless it answers an earlier request.
    pub(in crate::cluster) fn handle_arbiter_answer(&mut self, voter: NodeKey, answer: Message) {
        let Some(request) = self.current_request() else { return };
        let Some(arbitration) = &mut self.authority.arbitration else { return };
        if answer.epoch != request.epoch {
            return;
        }
        match (request.kind, answer.kind) {
            (MessageKind::VoteRequest, MessageKind::Vote)
            | (MessageKind::ConfirmationRequest, MessageKind::Confirmation) => {
                arbitration.granted_by.add(voter, self.now.mono);
            }
            (_, MessageKind::Outdated) if arbitration.next_election_at.is_none() => {
                // The other voters may still form a quorum. The delay is random and grows, so that the elections of
                // several shards stop invalidating each other.
                let delay_us = CRON_US << arbitration.election_count.min(BACKOFF_DOUBLINGS_MAX);
                let jitter_us = self.rng.below(delay_us);
                arbitration.next_election_at = Some(self.now.mono.plus_us(delay_us + jitter_us));
            }
            _ => {}
        }
    }

    /// Settles a winner's claim if this header shows that the former master has become its replica.
    pub(in crate::cluster) fn note_concession(&mut self, sender: NodeKey, header: &Header) {
        let Some(Arbitration { dispute, .. }) = self.authority.arbitration else { return };
        let is_from_former_master = dispute.party == Party::Winner && dispute.rival == sender;
        let myself = self.nodes.myself();
        // A replica's header carries its master's configuration epoch. Comparing it excludes a delayed header from an
        // earlier time at which the sender replicated this node.
        let follows_claim = header.master == Some(myself.id) && header.config_epoch == myself.config_epoch;
        if is_from_former_master && follows_claim {
            self.end_arbitration();
        }
    }

    /// Decides the dispute in this node's favor without votes, for CLUSTER FAILOVER TAKEOVER.
    pub(in crate::cluster) fn overrule_arbitration(&mut self) {
        log::unlimited_warning("Keeping the slots without a majority (user request).");
        // Skip any epochs that the rival may have taken without this node's knowledge.
        self.current_epoch += EPOCHS_AHEAD;
        self.claim_in_epoch(self.current_epoch);
        self.end_arbitration();
    }

    /// Ends the arbitration, whatever its outcome: lifts the pause of writes and removes the dispute from nodes.conf.
    pub(in crate::cluster) fn end_arbitration(&mut self) {
        if self.authority.arbitration.take().is_some() {
            self.emit_event(Event::ResumeWrites);
            self.mark_changed(SaveNeed::Lazy);
            // A failover request or a shutdown may be waiting for this.
            self.wake_at(self.now.mono);
        }
    }
}
