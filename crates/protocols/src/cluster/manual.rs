//! CLUSTER FAILOVER: a replica takes over from a healthy master, without losing a write.
//!
//! ```text
//! replica   idle ── sends MFSTART ──> awaits the offset ──> catches up ──> may start its `election` ──> master
//! master    idle ── gets MFSTART ──> pauses writes ──> has sent its final offset ── hears the claim ──> replica
//! ```
//!
//! With FORCE, the replica starts its election at once. Each side returns to idle at its own timeout, and the replica
//! then sends `GAVE_UP`.
//!
//! A master starts a `shutdown_failover` or a `failback` by sending MFSTART to its replica, which proceeds as above.
//! Replicas of other servers ignore that message.
//!
//! A master that aborts the failover after it has reported its offset cannot know whether the replica has won. If the
//! replica and all voters support it, an `arbitration` decides before writes resume. Such a failover is *revocable*.

use super::authority::{Dispute, Party};
use super::node::{MYSELF, NodeId, NodeKey};
use super::shutdown_failover::ShutdownFailover;
use super::wire::{Body, Header, Kind, RunId, StatusFlags};
use super::{Cluster, Event, POLL_US, SaveNeed, failback};
use crate::base::{MonoTime, log};

/// The module ID of the message by which a replica tells its master that it will not win its manual failover.
pub(super) const GAVE_UP: [u8; 8] = *b"russetGU";
/// The mode of CLUSTER FAILOVER.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failover {
    /// Coordinated with the master.
    Agreed,
    /// FORCE: an election without the master's agreement.
    Force,
    /// TAKEOVER: no election.
    Takeover,
}

/// The replica's side of a manual failover.
#[derive(Clone, Copy, Debug)]
struct Replica {
    /// When this replica aborts the failover. Nothing may postpone this, because the master's pause ends regardless.
    until: MonoTime,
    /// The run ID of the master process that was asked to pause.
    master_run: Option<RunId>,
    /// The offset at which the master has paused.
    master_offset: Option<u64>,
    /// Whether this replica may request votes.
    can_start: bool,
    /// Did the master, and not an operator, ask for this failover?
    is_requested: bool,
    is_forced: bool,
    /// Set if the paused master has declared the failover revocable.
    revocation: Option<Revocation>,
}

/// A replica's record of its master's right to revoke the failover.
#[derive(Clone, Copy, Debug)]
struct Revocation {
    /// The master's current epoch during its pause. It resumes writes only with a higher configuration epoch. Its own
    /// configuration epoch is no such bound: after a restore from old files, the voters report a higher one.
    master_epoch: u64,
    /// When the master stops waiting for this replica's claim.
    at: MonoTime,
}

/// The master's side of a manual failover.
#[derive(Clone, Copy, Debug)]
struct Master {
    /// When this master aborts the failover.
    until: MonoTime,
    /// The latest end of the pause: twice the replica's timeout.
    pause_end: MonoTime,
    is_revocable: bool,
    /// When a failback is aborted, provided that it is still revocable.
    failback_until: Option<MonoTime>,
    replica: NodeKey,
    /// The link on which the replica requested the failover.
    link: u64,
    has_sent_offset: bool,
}

impl Master {
    /// When this master stops waiting for its replica's claim.
    fn deadline(&self) -> MonoTime {
        match self.failback_until {
            // Without an arbitration, an early abort would resume writes although the replica may have won.
            Some(failback_until) if self.is_revocable => self.until.min(failback_until),
            _ => self.until,
        }
    }
}

/// A replica's request for a failover, which waits until the dispute about an earlier failover is settled.
#[derive(Clone, Copy, Debug)]
struct DeferredRequest {
    replica: NodeKey,
    link: u64,
    /// When the replica stops waiting.
    until: MonoTime,
}

/// This node's side of a manual failover.
#[derive(Clone, Debug, Default)]
pub(super) struct ManualFailover {
    as_replica: Option<Replica>,
    as_master: Option<Master>,
    deferred_request: Option<DeferredRequest>,
    /// Set while this former master's concession waits for nodes.conf: when clients stop waiting for it.
    conceding_until: Option<MonoTime>,
    pub(super) shutdown_failover: Option<ShutdownFailover>,
    /// The former master, if this node had its complete replication stream when it was last promoted.
    pub(super) predecessor: Option<NodeId>,
}

impl ManualFailover {
    /// Is this node the replica in a manual failover?
    pub(super) fn is_replica(&self) -> bool {
        self.as_replica.is_some()
    }

    /// May this replica ask for votes although its master is healthy?
    pub(super) fn can_start(&self) -> bool {
        self.as_replica.is_some_and(|replica| replica.can_start)
    }

    /// Has the master paused writes for this replica?
    pub(super) fn is_agreed(&self) -> bool {
        self.as_replica.is_some_and(|replica| replica.master_offset.is_some())
    }

    /// Has this replica, at `offset`, applied all writes of its paused master?
    pub(super) fn has_caught_up(&self, offset: u64) -> bool {
        self.as_replica.is_some_and(|replica| replica.master_offset.is_some_and(|last| last <= offset))
    }

    /// Did this replica's master ask it to take over?
    pub(super) fn is_requested(&self) -> bool {
        self.as_replica.is_some_and(|replica| replica.is_requested)
    }

    /// Has this master paused writes for a replica?
    pub(super) fn is_master_paused(&self) -> bool {
        self.as_master.is_some()
    }

    /// Has this master reported its final offset, so that its replica can start the election?
    pub(super) fn has_sent_offset(&self) -> bool {
        self.as_master.is_some_and(|master| master.has_sent_offset)
    }

    /// The dispute that the voters must decide if this master aborts its failover now.
    pub(super) fn dispute(&self) -> Option<Dispute> {
        let master = self.as_master?;
        // Without the final offset, the replica cannot have started its election.
        if !master.is_revocable || !master.has_sent_offset {
            return None;
        }
        Some(Dispute { party: Party::FormerMaster, rival: master.replica })
    }

    /// When this replica's master starts to revoke the failover. None if the failover is not revocable.
    pub(super) fn master_gives_up_at(&self) -> Option<MonoTime> {
        Some(self.as_replica?.revocation?.at)
    }

    /// The replica for which this master has paused writes.
    pub(super) fn paused_for(&self) -> Option<NodeKey> {
        self.as_master.map(|master| master.replica)
    }
}

impl Cluster {
    /// The former master, if this node had its complete replication stream when it was last promoted.
    pub fn predecessor(&self) -> Option<NodeId> {
        self.manual.predecessor
    }

    /// Starts a manual failover on the replica's side.
    pub(super) fn begin_manual_failover(&mut self, master: NodeKey, is_forced: bool) {
        let until = self.now.mono.plus_us(self.settings.manual_failover_timeout_ms.saturating_mul(1000));
        let master_run = self.master_node().and_then(|master| master.process.status.run);
        self.manual.as_replica = Some(Replica {
            until,
            master_run,
            master_offset: None,
            can_start: is_forced,
            is_requested: false,
            is_forced,
            revocation: None,
        });
        self.wake_at(until);
        if !is_forced {
            self.send_to(master, Body::MfStart);
        }
    }

    /// Is this master paused for a failover? Its slots must not change meanwhile, because the replica claims the slots
    /// that it knows of.
    pub fn is_failing_over(&self) -> bool {
        self.manual.is_master_paused() || self.is_arbitrating()
    }

    /// Handles a request to take over from this replica's master, which is shutting down or failing back. The request
    /// is ignored, without a reply, if this replica is unfit or is already in a manual failover.
    fn handle_takeover_request(&mut self, master: NodeKey) {
        // `is_not_durable` means that persistence is failing or stalled, or that the first AOF is not complete yet.
        let is_fit = self.local.is_master_link_up && self.allows_automatic_failover() && !self.readiness.is_not_durable;
        if !is_fit || self.manual.as_replica.is_some() {
            return;
        }
        let Some(node) = self.nodes.get(master) else { return };
        // The request follows the announcement of a shutdown on the inbound link.
        let is_leaving = node.process.inbound_flags.has(StatusFlags::SHUTTING_DOWN);
        let is_failback = node.process.status.is_from_russet() && !is_leaving;
        if is_failback && self.failback.is_transferring {
            log::notice("Postponing the failback, because this node is sending a snapshot.");
            return;
        }
        let why = if is_failback { "returns its role to this node" } else { "is shutting down" };
        log::notice(&format!("The master {why}; starting a graceful failover."));
        let is_forced = false;
        self.begin_manual_failover(master, is_forced);
        let Some(replica) = &mut self.manual.as_replica else { return };
        replica.is_requested = true;
        if is_failback {
            replica.until = replica.until.min(self.now.mono.plus_us(failback::CANDIDATE_TIMEOUT_US));
        }
    }

    /// Handles MFSTART: either a replica asks this master to pause writes, or this replica's master asks it to take
    /// over.
    pub(super) fn handle_mfstart(&mut self, link: u64, sender: NodeKey) {
        if self.nodes.myself().master == Some(sender) {
            self.handle_takeover_request(sender);
            return;
        }
        let Some(node) = self.nodes.get(sender) else { return };
        if !self.nodes.myself().is_master() || node.master != Some(MYSELF) {
            return;
        }
        let timeout_us = self.settings.manual_failover_timeout_ms.saturating_mul(1000);
        // Two candidates could both win. The later request therefore revokes the earlier one first.
        let has_other_candidate = self.manual.dispute().is_some_and(|dispute| dispute.rival != sender);
        if has_other_candidate || self.is_arbitrating() {
            let until = self.now.mono.plus_us(timeout_us);
            self.manual.deferred_request = Some(DeferredRequest { replica: sender, link, until });
            self.abort_pause();
            return;
        }
        log::unlimited_warning(&format!("Manual failover requested by replica {}.", node.shown_with_address()));
        let pause_end = self.now.mono.plus_us(timeout_us.saturating_mul(2));
        // `can_arbitrate_with` assumes support in a node that has sent no heartbeat yet, so require a heartbeat.
        let is_revocable = node.process.is_heard && self.can_arbitrate_with(sender);
        let until = if is_revocable { self.now.mono.plus_us(self.revocation_delay_us()) } else { pause_end };
        let is_failback = self.note_pause_for(sender);
        let failback_until = is_failback.then_some(self.now.mono.plus_us(failback::REVOCATION_DELAY_US));
        self.manual.as_master = Some(Master {
            until,
            pause_end,
            is_revocable,
            failback_until,
            replica: sender,
            link,
            has_sent_offset: false,
        });
        self.emit_event(Event::PauseWrites { until: pause_end });
    }

    /// How long a master waits for the claim of a revocable failover. The last quarter of its pause is left for the
    /// arbitration.
    fn revocation_delay_us(&self) -> u64 {
        // The pause lasts two timeouts, so this is one and a half, in microseconds.
        self.settings.manual_failover_timeout_ms.saturating_mul(1500)
    }

    /// Handles `GAVE_UP`. It counts only on the link that carried the request. On another link, it could be a delayed
    /// message about an earlier request.
    pub(super) fn handle_gave_up(&mut self, link: u64, sender: NodeKey) {
        if self.manual.deferred_request.is_some_and(|request| request.replica == sender && request.link == link) {
            self.manual.deferred_request = None;
        }
        let Some(master) = &mut self.manual.as_master else { return };
        if master.replica != sender || master.link != link {
            return;
        }
        // Expire the timeout, so that the next `paused_master_step` resumes writes.
        master.until = self.now.mono;
        // The replica has not won, so there is nothing to arbitrate.
        self.waive_arbitration();
        self.wake_at(self.now.mono);
    }

    /// Waives this master's right to revoke its failover. If an arbitration is running, it is aborted and writes
    /// resume.
    pub(super) fn waive_arbitration(&mut self) {
        if let Some(master) = &mut self.manual.as_master {
            master.is_revocable = false;
            // Remove the dispute from nodes.conf.
            self.save_later(SaveNeed::Lazy);
        }
        self.end_arbitration();
    }

    /// Handles a header with the flag `PAUSED`: records the offset at which this replica's master has paused. Only the
    /// first such header of an attempt counts.
    pub(super) fn note_paused_master(&mut self, sender: NodeKey, header: &Header) {
        let revocation_time = self.now.mono.plus_us(self.revocation_delay_us());
        let Some(replica) = &mut self.manual.as_replica else { return };
        if self.nodes.myself().master != Some(sender) || replica.master_offset.is_some() {
            return;
        }
        // The master may still be paused for an earlier attempt. FORCE must not wait for its offset.
        if replica.is_forced {
            return;
        }
        let offset = header.repl_offset;
        replica.master_offset = Some(offset);
        if header.status.has(StatusFlags::REVOCABLE) {
            replica.revocation = Some(Revocation { master_epoch: header.current_epoch, at: revocation_time });
        }
        log::notice(&format!("Received replication offset for paused master manual failover: {offset}"));
    }

    /// Advances a manual failover in progress.
    pub(super) fn manual_step(&mut self) {
        self.abort_outdated_attempt();
        self.track_master_offset();
        self.start_deferred_request();
        self.paused_master_step();
        self.shutdown_failover_step();
    }

    /// Aborts this replica's failover if its master may no longer be paused.
    fn abort_outdated_attempt(&mut self) {
        let Some(replica) = self.manual.as_replica else { return };
        let master_epoch = self.master_node().map_or(0, |master| master.config_epoch);
        let is_revoked = replica.revocation.is_some_and(|revocation| master_epoch > revocation.master_epoch);
        if is_revoked || self.now.mono >= replica.until {
            let outcome = if is_revoked { "aborted: the master has a new epoch" } else { "timed out" };
            log::unlimited_warning(&format!("Manual failover {outcome}."));
            self.manual.as_replica = None;
            if let Some(master) = self.nodes.myself().master {
                self.send_signal(master, GAVE_UP);
            }
            return;
        }
        let master_run = self.master_node().and_then(|master| master.process.status.run);
        if replica.master_offset.is_some() && replica.master_run != master_run {
            log::unlimited_warning("Manual failover aborted: the master has restarted.");
            self.manual.as_replica = None;
        }
    }

    /// Allows the election for as long as this replica has all writes of its paused master.
    fn track_master_offset(&mut self) {
        let Some(replica) = &mut self.manual.as_replica else { return };
        if replica.is_forced {
            debug_assert!(replica.can_start, "a forced failover waits for nothing");
            return;
        }
        // With two voters, the election needs the master's own vote. The master stores the dispute with that vote, so
        // it accepts no write without an arbitration, even after a restart. Its link may therefore break meanwhile.
        let survives_restart = replica.can_start && replica.revocation.is_some() && self.nodes.voter_count() == 2;
        // Offsets can be compared only within the stream of the process that has paused.
        let is_comparable = (self.local.is_master_link_up || survives_restart) && !self.local.is_incomplete;
        let has_all = is_comparable && replica.master_offset.is_some_and(|offset| self.local.repl_offset >= offset);
        if replica.can_start {
            // If the link has broken, the master may have restarted unnoticed, which would have ended its pause.
            replica.can_start = has_all;
        } else if has_all {
            replica.can_start = true;
            log::notice("All master replication stream processed, manual failover can start.");
        } else {
            // The remaining writes arrive on the replication link, which does not wake this state machine.
            self.wake_at(self.now.mono.plus_us(POLL_US));
        }
    }

    /// Handles a request that has waited for an arbitration, once that is over.
    fn start_deferred_request(&mut self) {
        if self.is_arbitrating() {
            return;
        }
        let Some(request) = self.manual.deferred_request.take() else { return };
        if self.now.mono < request.until {
            self.handle_mfstart(request.link, request.replica);
        }
    }

    /// Reports this master's final offset once its writes are paused, and aborts the failover at its timeout.
    fn paused_master_step(&mut self) {
        let Some(master) = self.manual.as_master else { return };
        debug_assert!(self.nodes.myself().is_master(), "a demotion ends the pause");
        debug_assert!(!self.is_arbitrating(), "an arbitration defers further failovers");
        let now = self.now.mono;
        if now >= master.deadline() {
            log::unlimited_warning("Manual failover timed out.");
            self.abort_pause();
            // If this master requested the failover for its shutdown, it asks no further replica: a second attempt
            // would use up the time that the shutdown has for its final save.
            let asked_at_shutdown = self.manual.shutdown_failover.as_ref().and_then(|failover| failover.last);
            if asked_at_shutdown == Some(master.replica) {
                self.manual.shutdown_failover = None;
            }
        } else if !self.local.is_paused {
            self.wake_at(now.plus_us(POLL_US));
        } else if !master.has_sent_offset {
            self.manual.as_master = Some(Master { has_sent_offset: true, ..master });
            // The dispute is stored for a restart. The failover does not wait for that, since a failing disk is a
            // common reason for it.
            self.save_later(SaveNeed::Lazy);
            // The ping's header carries the offset and the flag `PAUSED`.
            let ping = self.heartbeat(Some(master.replica), Kind::Ping);
            self.send_on(master.link, ping);
        }
        self.wake_at(master.deadline());
    }

    /// Stops waiting for this master's replica to take over. If the replica may have won, writes stay paused for an
    /// arbitration.
    pub(super) fn abort_pause(&mut self) {
        let dispute = self.manual.dispute();
        let Some(master) = self.manual.as_master.take() else { return };
        match dispute {
            Some(dispute) => self.begin_arbitration(dispute, master.pause_end),
            None => self.emit_event(Event::ResumeWrites),
        }
    }

    /// Clears both sides of a manual failover and any arbitration, whatever the outcome, and resumes writes.
    pub(super) fn end_manual_failover(&mut self) {
        self.end_arbitration();
        self.manual.deferred_request = None;
        self.manual.as_replica = None;
        let was_conceding = self.end_concession();
        if self.manual.as_master.take().is_some() || was_conceding {
            self.emit_event(Event::ResumeWrites);
        }
    }

    /// Holds this former master's packets until its demotion is saved, because the winner accepts writes as soon as a
    /// header shows this node as its replica. The pause delays only requests for the role; writes are redirected.
    pub(super) fn begin_concession(&mut self) {
        let until = self.now.mono.plus_us(self.settings.manual_failover_timeout_ms.saturating_mul(1000));
        self.manual.conceding_until = Some(until);
        self.queue_pending_save();
        self.emit_event(Event::ClaimChanged);
        self.emit_event(Event::PauseWrites { until });
    }

    /// Does this node's concession still wait for nodes.conf, within the time limit?
    pub(super) fn is_conceding(&self) -> bool {
        self.manual.conceding_until.is_some_and(|until| self.now.mono < until)
    }

    /// Records that no concession waits any longer. Returns whether one did, in which case its pause must be lifted.
    pub fn end_concession(&mut self) -> bool {
        self.manual.conceding_until.take().is_some()
    }
}
