//! Failover: a leader is elected, the best replica is promoted, and the other replicas are reconfigured. Steps advance
//! on what servers report in INFO, never on their command replies. `election`, `reports` and `topology` hold the parts
//! that also act outside a failover.
//!
//! A failover starts when the master is objectively down (`odown`: a quorum of sentinels agrees), or on SENTINEL
//! FAILOVER. `sdown` means that this sentinel considers a server down. The steps follow each other in this order:
//!
//! | `Step` | advances when | aborts when |
//! |---|---|---|
//! | `WaitStart` | this sentinel is elected, or the failover is an operator's | the vote is split or times out |
//! | `SelectSlave` | a replica is chosen | no replica qualifies, or the failover is obsolete |
//! | `SendSlaveofNoone` | the promotion is sent | the replica is forgotten, or the step is late |
//! | `WaitPromotion` | the replica reports that it is a master | the step is late |
//! | `ReconfSlaves` | all other replicas are done or down, or `failover-timeout` passes | never |
//!
//! A step is late after `failover-timeout`, or once a crashed master that has paused for the failover may resume writes.
//!
//! In the last step, each other replica passes through the states of `Reconf`: `None`, `Sent` (SLAVEOF is sent),
//! `InProgress` (it reports the new master) and `Done` (its link is up). `switch_master` then ends the failover.
//!
//! Throughout, `name` is the name of a monitored master. An `Instance` holds the connections to one server, and its
//! latest INFO. A server is *foreign* if, under `sync-replication`, it belongs to another master's in-sync set.

use super::instance::InstanceKey;
use super::master::{Master, Replica};
use super::{Address, Crash, EPOCH_MAX, Output, Period, Sentinel};
use crate::base::MonoTime;

/// The maximum random delay of a failover, in microseconds, so that two sentinels rarely start an election at the same
/// time.
pub(super) const DESYNC_US: u64 = 1_000_000;
/// A sentinel waits for a random fraction of this time before it requests votes, because all sentinels may detect a
/// failure at the same moment.
pub(super) const CANDIDACY_DELAY_US: u64 = 200_000;
/// The maximum number of monitored replicas per master. A server that reports more is faulty.
pub(super) const REPLICAS_MAX: usize = 1000;
/// The longest wait for fresh INFO from the candidates.
const FRESH_INFO_US: u64 = 1_000_000;
/// How long before the reported end of a crashed master's pause its successor must be confirmed, so that the demotion
/// arrives in time.
const PAUSE_MARGIN_US: u64 = 1_500_000;

/// The steps of a failover, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    /// The sentinel is requesting votes.
    WaitStart,
    SelectSlave,
    SendSlaveofNoone,
    WaitPromotion,
    ReconfSlaves,
}

impl Step {
    /// The step's name in the `failover-state` field of SENTINEL MASTER.
    pub(super) fn name(self) -> &'static str {
        match self {
            Step::WaitStart => "wait_start",
            Step::SelectSlave => "select_slave",
            Step::SendSlaveofNoone => "send_slaveof_noone",
            Step::WaitPromotion => "wait_promotion",
            Step::ReconfSlaves => "reconf_slaves",
        }
    }
}

/// The progress of reconfiguring a replica for the new master.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Reconf {
    #[default]
    None,
    Sent,
    InProgress,
    Done,
}

impl Reconf {
    /// The state's name in the `flags` field of SENTINEL REPLICAS.
    pub(super) fn flag(self) -> Option<&'static str> {
        match self {
            Reconf::None => None,
            Reconf::Sent => Some("reconf_sent"),
            Reconf::InProgress => Some("reconf_inprog"),
            Reconf::Done => Some("reconf_done"),
        }
    }
}

/// Why a failover was started.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The master is down: sentinels elect a leader.
    Down,
    /// An operator has requested the failover, so there is no election.
    Forced,
    /// Like `Forced`, but the master fails over gracefully: it stops writes and waits until the replica has them all.
    Coordinated,
}

#[derive(Clone, Debug)]
pub(super) struct Failover {
    pub(super) step: Step,
    /// When the step began.
    pub(super) since: MonoTime,
    begun: MonoTime,
    pub(super) epoch: u64,
    pub(super) promoted: Option<Address>,
    pub(super) reason: Reason,
    /// Whether the failover was started because the master restarted without its data.
    pub(super) has_master_lost_data: bool,
    /// When a promotion stops counting, because the master may then acknowledge writes again.
    promote_by: Option<MonoTime>,
}

impl Failover {
    pub(super) fn is_too_late(&self, now: MonoTime) -> bool {
        self.promote_by.is_some_and(|deadline| now >= deadline)
    }
}

/// The replica that a failover promotes.
struct Promoted {
    instance: InstanceKey,
    address: Address,
    /// The replica's description in events.
    text: String,
}

/// Why SENTINEL FAILOVER is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailoverRefusal {
    NoSuchMaster,
    InProgress,
    NoGoodSlave,
    /// The master cannot perform a graceful failover.
    NoGoodPrimary,
}

impl Sentinel {
    /// Starts a failover if one is due, and asks the other sentinels for their votes. Then advances a running failover
    /// as far as possible.
    pub(super) fn fail_over(&mut self, name: &str) {
        let Some(master) = self.masters.get(name) else { return };
        if self.is_failover_due(name, master) {
            self.start_failover(name, Reason::Down);
            let at_once = true;
            self.ask_other_sentinels(name, at_once);
        }
        // A master that has become a replica is promoted again if no other member of its in-sync set can be.
        self.restore_only_member(name);
        // Each step may end the failover or start the next step. The bound guards against an infinite loop.
        for _ in 0..8 {
            self.follow_masters_pause(name);
            let Some(before) = self.running_failover(name) else { return };
            let step = before.step;
            match step {
                Step::SendSlaveofNoone | Step::WaitPromotion if before.is_too_late(self.now.mono) => {
                    self.abort_late_promotion(name);
                }
                Step::WaitStart => self.count_votes(name),
                Step::SelectSlave => self.select_slave(name),
                Step::SendSlaveofNoone => self.promote(name),
                Step::WaitPromotion => self.abort_if_timed_out(name),
                Step::ReconfSlaves => self.reconf_slaves(name),
            }
            let failover = self.running_failover(name);
            if failover.is_none_or(|failover| failover.step == step) {
                return;
            }
        }
    }

    pub(super) fn running_failover(&self, name: &str) -> Option<&Failover> {
        self.masters.get(name)?.failover.as_ref()
    }

    /// Derives the deadline of the promotion from the latest INFO in which a crashed master holds its writes.
    fn follow_masters_pause(&mut self, name: &str) {
        let Some(master) = self.masters.get_mut(name) else { return };
        let Some(failover) = &mut master.failover else { return };
        let Some(instance) = self.instances.get(&master.instance) else { return };
        if failover.reason == Reason::Down && failover.has_master_lost_data && instance.info.holds_writes {
            let left_us = instance.info.pause_ms.saturating_mul(1000).saturating_sub(PAUSE_MARGIN_US);
            failover.promote_by = instance.info_at.map(|at| at.plus_us(left_us));
        }
    }

    /// Keeps the master. A replica that still promotes itself is converted back, like any server with the wrong role.
    fn abort_late_promotion(&mut self, name: &str) {
        let text = self.masters.get(name).map(|master| master.text(&self.names)).unwrap_or_default();
        self.abort(name, "-failover-abort-slave-timeout", &text);
        self.allow_prompt_retry(name);
    }

    /// Replaces the usual pause before another election by a short random delay.
    pub(super) fn allow_prompt_retry(&mut self, name: &str) {
        let retry_at = self.now.mono.plus_us(CANDIDACY_DELAY_US + self.rng.below(DESYNC_US));
        if let Some(master) = self.masters.get_mut(name) {
            master.last_failover = None;
            master.election_not_before = retry_at;
        }
    }

    /// Should this sentinel start an election to replace `master` now?
    fn is_failover_due(&self, name: &str, master: &Master) -> bool {
        if master.failover.is_some() || master.odown.is_none() {
            return false;
        }
        let now = self.now.mono;
        let pause_us = master.failover_timeout_us().saturating_mul(2);
        let has_recent_attempt = master.last_failover.is_some_and(|last| now.since(last) <= pause_us);
        if has_recent_attempt || now < master.election_not_before {
            return false;
        }
        if self.best_replica(name, Reason::Down).is_some() {
            return true;
        }
        // No replica qualifies now, and a failed attempt would delay the next by `pause_us`. So none starts if a
        // candidate may yet appear: a member of the in-sync set, or a replica of last resort, which only an operator
        // may promote while the master has time to return.
        let awaits_candidate =
            self.in_sync_shard(master).is_some() || self.best_replica(name, Reason::Forced).is_some();
        !awaits_candidate
    }

    /// Starts a failover in a new epoch, at `Step::WaitStart`.
    fn start_failover(&mut self, name: &str, reason: Reason) {
        let now = self.now.mono;
        debug_assert!(self.current_epoch <= EPOCH_MAX, "epochs are bounded on input");
        self.current_epoch = (self.current_epoch + 1).min(EPOCH_MAX);
        self.needs_save = true;
        let has_master_lost_data = self.has_lost_data(name);
        let epoch = self.current_epoch;
        let delay = self.rng.below(DESYNC_US);
        let Some(master) = self.masters.get_mut(name) else { return };
        master.failover = Some(Failover {
            step: Step::WaitStart,
            since: now,
            begun: now,
            epoch,
            promoted: None,
            reason,
            has_master_lost_data,
            promote_by: None,
        });
        // The pause before another attempt counts from this time. Its random part keeps sentinels from retrying
        // together.
        master.last_failover = Some(now.plus_us(delay));
        let text = master.text(&self.names);
        self.emit_event(name, "+new-epoch", &epoch.to_string());
        self.emit_event(name, "+try-failover", &text);
    }

    /// SENTINEL FAILOVER: promotes a replica without asking other sentinels. `reason` is `Forced` or `Coordinated`.
    ///
    /// # Errors
    /// If the failover cannot start.
    pub fn force_failover(&mut self, name: &[u8], reason: Reason) -> Result<(), FailoverRefusal> {
        let name = self.find(name).ok_or(FailoverRefusal::NoSuchMaster)?;
        let master = self.masters.get(&name).ok_or(FailoverRefusal::NoSuchMaster)?;
        if master.failover.is_some() {
            return Err(FailoverRefusal::InProgress);
        }
        if self.best_replica(&name, reason).is_none() {
            return Err(FailoverRefusal::NoGoodSlave);
        }
        let supports_failover_command =
            self.instances.get(&master.instance).is_some_and(|instance| instance.info.knows_failover);
        if reason == Reason::Coordinated && !supports_failover_command {
            return Err(FailoverRefusal::NoGoodPrimary);
        }
        self.start_failover(&name, reason);
        self.fail_over(&name);
        self.finish_call();
        Ok(())
    }

    /// Requests a crash of the process if SENTINEL SIMULATE-FAILURE has selected the failover step `crash`.
    pub(super) fn crash_if_simulated(&mut self, crash: Crash) {
        if self.crashes.contains(&crash) {
            self.outputs.push_back(Output::Crash);
        }
    }

    pub(super) fn enter_step(&mut self, name: &str, step: Step) {
        let now = self.now.mono;
        if let Some(failover) = self.masters.get_mut(name).and_then(|master| master.failover.as_mut()) {
            debug_assert!(step > failover.step, "a failover only moves forward");
            failover.step = step;
            failover.since = now;
        }
    }

    /// Aborts the failover, and emits `event` with `text`, the master's description.
    pub(super) fn abort(&mut self, name: &str, event: &str, text: &str) {
        self.emit_event(name, event, text);
        if let Some(master) = self.masters.get_mut(name) {
            master.failover = None;
            for replica in master.replicas.values_mut() {
                replica.reconf = Reconf::None;
            }
        }
    }

    /// Runs `Step::SelectSlave`: chooses the replica to promote, or aborts the failover if there is none.
    fn select_slave(&mut self, name: &str) {
        let now = self.now.mono;
        let Some(master) = self.masters.get(name) else { return };
        let Some(failover) = &master.failover else { return };
        let text = master.text(&self.names);
        // Wait for fresh INFO: INFO from before the master failed does not show how much data a replica has.
        let expects_info = master.replicas.values().any(|replica| self.expects_fresh_info(master, replica));
        if expects_info && now.since(failover.since) < FRESH_INFO_US {
            return;
        }
        let reason = failover.reason;
        // A master that has lost its data counts as down while its replicas refuse to sync. If it is up again, they
        // have discarded their data, so the master has the newest data, and the failover is obsolete.
        let is_obsolete = reason == Reason::Down && failover.has_master_lost_data && master.sdown.is_none();
        let selected = if is_obsolete { None } else { self.best_replica(name, reason) };
        let Some(address) = selected else {
            self.abort(name, "-failover-abort-no-good-slave", &text);
            return;
        };
        let Some(master) = self.masters.get_mut(name) else { return };
        let text = master.replica_text(&address, &self.names);
        if let Some(failover) = &mut master.failover {
            failover.promoted = Some(address);
        }
        self.emit_event(name, "+selected-slave", &text);
        self.enter_step(name, Step::SendSlaveofNoone);
        self.emit_event(name, "+failover-state-send-slaveof-noone", &text);
    }

    /// Is `replica` reachable, but has sent no INFO since `master` went down?
    fn expects_fresh_info(&self, master: &Master, replica: &Replica) -> bool {
        let Some(master_down_at) = master.sdown else { return false };
        let Some(instance) = self.instances.get(&replica.instance) else { return false };
        let is_reachable = replica.sdown.is_none() && instance.command.is_open;
        let has_fresh_info = instance.info_at.is_some_and(|at| at >= master_down_at);
        is_reachable && !has_fresh_info
    }

    /// The replica being promoted. None if none is chosen, or if it is no longer monitored.
    fn promoted(&self, name: &str) -> Option<Promoted> {
        let master = self.masters.get(name)?;
        let address = master.failover.as_ref()?.promoted.clone()?;
        let replica = master.replicas.get(&address)?;
        let text = master.replica_text(&address, &self.names);
        Some(Promoted { instance: replica.instance, address, text })
    }

    /// Runs `Step::SendSlaveofNoone`: sends SLAVEOF NO ONE to the chosen replica or, in a coordinated failover,
    /// FAILOVER to the master. If the request cannot be sent, the step is repeated until it times out.
    fn promote(&mut self, name: &str) {
        let Some(Promoted { instance, address, text }) = self.promoted(name) else {
            let text = self.masters.get(name).map(|master| master.text(&self.names)).unwrap_or_default();
            self.abort(name, "-failover-abort-no-good-slave", &text);
            return;
        };
        let is_sent = match self.running_failover(name) {
            Some(failover) if failover.reason == Reason::Coordinated => self.send_failover(name, &address),
            _ => self.send_slaveof(instance, None),
        };
        if is_sent {
            self.enter_step(name, Step::WaitPromotion);
            self.emit_event(name, "+failover-state-wait-promotion", &text);
        } else {
            self.abort_if_timed_out(name);
        }
    }

    /// Asks the master `name` to fail over to the replica at `to`, with writes paused meanwhile. Returns false if the
    /// request could not be sent.
    fn send_failover(&mut self, name: &str, to: &Address) -> bool {
        let now = self.now.mono;
        let Some(master) = self.masters.get(name) else { return false };
        let begun = master.failover.as_ref().map_or(now, |failover| failover.begun);
        let left_us = master.failover_timeout_us().saturating_sub(now.since(begun));
        // FAILOVER rejects a timeout of zero.
        let left_ms = (left_us / 1000).max(1).to_string();
        let key = master.instance;
        let to = self.names.announced(to);
        let port = to.port.to_string();
        let left_ms = left_ms.as_bytes();
        let failover: &[&[u8]] = &[b"FAILOVER", b"TO", to.host.as_bytes(), port.as_bytes(), b"TIMEOUT", left_ms];
        self.send_transaction(key, &[&[b"CLIENT", b"PAUSE", left_ms, b"WRITE"], failover])
    }

    /// Aborts the failover if its current step has taken longer than `failover-timeout`.
    fn abort_if_timed_out(&mut self, name: &str) {
        let now = self.now.mono;
        let Some(master) = self.masters.get(name) else { return };
        let is_late =
            master.failover.as_ref().is_some_and(|failover| now.since(failover.since) > master.failover_timeout_us());
        if is_late {
            let text = master.text(&self.names);
            self.abort(name, "-failover-abort-slave-timeout", &text);
        }
    }

    /// Reconfigures the other replicas for the new master, `parallel-syncs` at a time, and ends the failover.
    fn reconf_slaves(&mut self, name: &str) {
        let Some(Promoted { address: promoted, .. }) = self.promoted(name) else { return };
        self.skip_unconfigurable_replicas(name);
        let Some(master) = self.masters.get(name) else { return };
        let Some(failover) = &master.failover else { return };
        let has_timed_out = self.now.mono.since(failover.since) > master.failover_timeout_us();
        let mut others = master.replicas.iter().filter(|(address, _)| **address != promoted);
        let is_done = others.all(|(_, replica)| replica.reconf == Reconf::Done || replica.sdown.is_some());
        if !is_done && !has_timed_out {
            let is_syncing = |replica: &&Replica| matches!(replica.reconf, Reconf::Sent | Reconf::InProgress);
            let syncing_count = master.replicas.values().filter(is_syncing).count();
            let count_max = master.parallel_syncs.saturating_sub(syncing_count);
            self.send_reconfs(name, &promoted, count_max);
            return;
        }
        // The failover ends now, so all remaining replicas are reconfigured at once.
        self.send_reconfs(name, &promoted, usize::MAX);
        let text = self.masters.get(name).map(|master| master.text(&self.names)).unwrap_or_default();
        if !is_done {
            self.emit_event(name, "+failover-end-for-timeout", &text);
        }
        self.emit_event(name, "+failover-end", &text);
        self.switch_master(name, &promoted);
    }

    /// Marks the replicas that the failover must not wait for as `Reconf::Done`: those that belong to the in-sync set
    /// of another group, and those that have not reacted to SLAVEOF in time.
    fn skip_unconfigurable_replicas(&mut self, name: &str) {
        let now = self.now.mono;
        let reconf_us = self.period_us(Period::SlaveReconf);
        let Some(master) = self.masters.get(name) else { return };
        let mut foreign = master.instances();
        foreign.retain(|key| self.is_foreign_server(name, *key));
        let Some(master) = self.masters.get_mut(name) else { return };
        let mut timed_out = Vec::new();
        for (address, replica) in &mut master.replicas {
            if foreign.contains(&replica.instance) {
                replica.reconf = Reconf::Done;
            } else if replica.reconf == Reconf::Sent && now.since(replica.reconf_at) > reconf_us {
                replica.reconf = Reconf::Done;
                timed_out.push(address.clone());
            }
        }
        let texts: Vec<String> = timed_out.iter().map(|address| master.replica_text(address, &self.names)).collect();
        for text in &texts {
            self.emit_event(name, "-slave-reconf-sent-timeout", text);
        }
    }

    /// Sends SLAVEOF with the address `promoted` to at most `count_max` other replicas that have not received it yet.
    fn send_reconfs(&mut self, name: &str, promoted: &Address, count_max: usize) {
        let Some(master) = self.masters.get(name) else { return };
        let mut unsent = Vec::new();
        for (address, replica) in &master.replicas {
            if address != promoted && replica.reconf == Reconf::None {
                unsent.push((address.clone(), replica.instance));
            }
        }
        let mut sent_count = 0;
        for (address, instance) in unsent {
            if sent_count == count_max {
                break;
            }
            let target = self.names.announced(promoted);
            let is_sent = self.send_slaveof(instance, Some(&target));
            if is_sent {
                sent_count += 1;
                self.note_reconf(name, &address, Reconf::Sent);
            }
        }
    }

    /// Moves a replica to the state `reconf`, and emits the event for that state.
    pub(super) fn note_reconf(&mut self, name: &str, address: &Address, reconf: Reconf) {
        let now = self.now.mono;
        let Some(master) = self.masters.get_mut(name) else { return };
        let Some(replica) = master.replicas.get_mut(address) else { return };
        replica.reconf = reconf;
        replica.reconf_at = now;
        let text = master.replica_text(address, &self.names);
        let event = match reconf {
            Reconf::None => return,
            Reconf::Sent => "+slave-reconf-sent",
            Reconf::InProgress => "+slave-reconf-inprog",
            Reconf::Done => "+slave-reconf-done",
        };
        self.emit_event(name, event, &text);
    }
}
