//! Failover: a leader is elected, the best replica is promoted, and the other replicas are reconfigured. Steps advance
//! on what servers report in INFO, never on their command replies. Servers that have the wrong role or the wrong master
//! are corrected here as well.

use std::collections::BTreeMap;

use super::candidates::RECENT_START_SECONDS;
use super::info::{Role, ServerInfo};
use super::instance::{InstanceKey, KILL_NORMAL, KILL_PUBSUB, REWRITE};
use super::master::{Master, PeerSentinel, Replica};
use super::{Address, Crash, EPOCH_MAX, Output, Period, Sentinel};
use crate::base::time::MonoTime;

/// The maximum random delay of a failover, in microseconds, so that two sentinels rarely start an election at the same
/// time.
const DESYNC_US: u64 = 1_000_000;
/// A sentinel waits for a random fraction of this time before it requests votes, because all sentinels may detect a
/// failure at the same moment.
pub(super) const CANDIDACY_DELAY_US: u64 = 200_000;
/// The maximum number of monitored replicas per master. A server that reports more is faulty.
const REPLICAS_MAX: usize = 1000;
/// The longest wait for fresh INFO from the candidates.
const FRESH_INFO_US: u64 = 1_000_000;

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
    epoch: u64,
    pub(super) promoted: Option<Address>,
    pub(super) reason: Reason,
    /// Whether the failover was started because the master restarted without its data.
    has_master_lost_data: bool,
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
    /// Starts a failover if one is due, and advances a running failover as far as possible.
    pub(super) fn fail_over(&mut self, name: &str) {
        let now = self.now.mono;
        let Some(master) = self.masters.get(name) else { return };
        let pause_us = master.failover_timeout_us().saturating_mul(2);
        let is_free =
            master.last_failover.is_none_or(|last| now.since(last) > pause_us) && now >= master.election_not_before;
        // A failed attempt delays the next by twice the failover timeout. So none starts without an in-sync member to
        // promote, or while a replica of last resort waits for the master.
        let has_candidate = || {
            self.best_replica(name, Reason::Down).is_some()
                || self.in_sync_shard(master).is_none() && self.best_replica(name, Reason::Forced).is_none()
        };
        if master.failover.is_none() && master.odown.is_some() && is_free && has_candidate() {
            self.start_failover(name, Reason::Down);
            self.ask_other_sentinels(name, true);
        }
        self.restore_only_member(name);
        // Each step may end the failover or start the next step. The bound guards against an infinite loop.
        for _ in 0..8 {
            let Some(before) = self.masters.get(name).and_then(|master| master.failover.as_ref()) else { return };
            let step = before.step;
            match step {
                Step::WaitStart => self.count_votes(name),
                Step::SelectSlave => self.select_slave(name),
                Step::SendSlaveofNoone => self.promote(name),
                Step::WaitPromotion => self.await_promotion(name),
                Step::ReconfSlaves => self.reconf_slaves(name),
            }
            let failover = self.masters.get(name).and_then(|master| master.failover.as_ref());
            if failover.is_none_or(|failover| failover.step == step) {
                return;
            }
        }
    }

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
        });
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
        let knows_failover = self.instances.get(&master.instance).is_some_and(|instance| instance.info.knows_failover);
        if reason == Reason::Coordinated && !knows_failover {
            return Err(FailoverRefusal::NoGoodPrimary);
        }
        self.start_failover(&name, reason);
        self.fail_over(&name);
        self.finish_call();
        Ok(())
    }

    /// Votes for the first candidate that asks in an epoch. Returns the candidate and the epoch of this sentinel's
    /// latest vote for the master `name`.
    pub(super) fn vote(&mut self, name: &str, epoch: u64, candidate: &str) -> Option<(String, u64)> {
        if !self.is_plausible_epoch(epoch) {
            return self.masters.get(name)?.vote.clone();
        }
        if epoch > self.current_epoch {
            self.current_epoch = epoch;
            self.needs_save = true;
            self.emit_event(name, "+new-epoch", &epoch.to_string());
        }
        let now = self.now.mono;
        let delay = self.rng.below(DESYNC_US);
        let master = self.masters.get_mut(name)?;
        let last_epoch = master.vote.as_ref().map_or(0, |(_, epoch)| *epoch);
        debug_assert!(last_epoch <= self.current_epoch, "the current epoch covers every vote cast");
        if last_epoch < epoch && self.current_epoch <= epoch {
            master.vote = Some((candidate.to_owned(), epoch));
            if candidate != self.id {
                // Give the candidate that got the vote time to complete its failover.
                master.last_failover = Some(now.plus_us(delay));
            }
            self.needs_save = true;
            self.emit_event(name, "+vote-for-leader", &format!("{candidate} {epoch}"));
        }
        self.masters.get(name)?.vote.clone()
    }

    /// Casts this sentinel's vote for the leading candidate, or for itself if there is none, and counts the votes of
    /// `epoch`. Returns the ID of the candidate that has enough votes, if any.
    fn elected(&mut self, name: &str, epoch: u64) -> Option<String> {
        let master = self.masters.get(name)?;
        let needed = master.votes_needed();
        let mut votes: BTreeMap<String, usize> = BTreeMap::new();
        for (leader, of) in master.sentinels.values().filter_map(|witness| witness.vote.as_ref()) {
            if *of == epoch {
                *votes.entry(leader.clone()).or_default() += 1;
            }
        }
        let winner = |votes: &BTreeMap<String, usize>| {
            votes.iter().max_by_key(|(_, count)| **count).map(|(id, count)| (id.clone(), *count))
        };
        let candidate = winner(&votes).map_or_else(|| self.id.clone(), |(id, _)| id);
        // A vote counts once it is on disk. As in Redis, an unwritable file does not prevent a failover.
        if let Some((leader, of)) = self.vote(name, epoch, &candidate)
            && of == epoch
            && (self.is_saved() || self.is_save_failing)
        {
            *votes.entry(leader).or_default() += 1;
        }
        winner(&votes).filter(|(_, count)| *count >= needed).map(|(id, _)| id)
    }

    fn count_votes(&mut self, name: &str) {
        let now = self.now.mono;
        let election_us = self.period_us(Period::Election);
        let Some(master) = self.masters.get(name) else { return };
        let Some(failover) = master.failover.clone() else { return };
        let timeout_us = election_us.min(master.failover_timeout_us());
        let text = master.text(&self.names);
        let leader = self.elected(name, failover.epoch);
        if failover.reason != Reason::Down || leader.as_ref() == Some(&self.id) {
            self.emit_event(name, "+elected-leader", &text);
            self.crash_if_simulated(Crash::AfterElection);
            self.enter_step(name, Step::SelectSlave);
            self.emit_event(name, "+failover-state-select-slave", &text);
        } else if self.is_split(name, failover.epoch) {
            self.abort(name, "-failover-abort-not-elected", &text);
            let retry_at = now.plus_us(CANDIDACY_DELAY_US + self.rng.below(DESYNC_US));
            if let Some(master) = self.masters.get_mut(name) {
                master.last_failover = None;
                master.election_not_before = retry_at;
            }
        } else if now.since(failover.since) > timeout_us {
            self.abort(name, "-failover-abort-not-elected", &text);
        }
    }

    /// Is the vote split? Enough sentinels have voted in this epoch to elect a leader, but the remaining reachable ones
    /// cannot give any candidate enough votes.
    fn is_split(&self, name: &str, epoch: u64) -> bool {
        let Some(master) = self.masters.get(name) else { return false };
        let votes = master.sentinels.values().filter_map(|witness| witness.vote.as_ref()).chain(&master.vote);
        let leaders: Vec<&String> = votes.filter(|(_, of)| *of == epoch).map(|(leader, _)| leader).collect();
        let may_vote = |witness: &&PeerSentinel| {
            witness.sdown.is_none() && witness.vote.as_ref().is_none_or(|(_, of)| *of != epoch)
        };
        let undecided = master.sentinels.values().filter(may_vote).count();
        let can_win = |leader: &&String| {
            leaders.iter().filter(|other| *other == leader).count() + undecided >= master.votes_needed()
        };
        leaders.len() >= master.votes_needed() && !leaders.iter().any(can_win)
    }

    /// Requests a crash of the process if SENTINEL SIMULATE-FAILURE has selected the failover step `crash`.
    fn crash_if_simulated(&mut self, crash: Crash) {
        if self.crashes.contains(&crash) {
            self.outputs.push_back(Output::Crash);
        }
    }

    fn enter_step(&mut self, name: &str, step: Step) {
        let now = self.now.mono;
        if let Some(failover) = self.masters.get_mut(name).and_then(|master| master.failover.as_mut()) {
            failover.step = step;
            failover.since = now;
        }
    }

    fn abort(&mut self, name: &str, event: &str, text: &str) {
        self.emit_event(name, event, text);
        if let Some(master) = self.masters.get_mut(name) {
            master.failover = None;
            for replica in master.replicas.values_mut() {
                replica.reconf = Reconf::None;
            }
        }
    }

    fn select_slave(&mut self, name: &str) {
        let now = self.now.mono;
        let Some(master) = self.masters.get(name) else { return };
        let (Some(failover), text) = (&master.failover, master.text(&self.names)) else { return };
        // Wait for fresh INFO: INFO from before the master failed does not show how much data a replica has.
        let is_stale = |replica: &Replica| {
            let instance = self.instances.get(&replica.instance);
            let is_reached = instance.is_some_and(|instance| instance.command.is_open);
            let told = instance.and_then(|instance| instance.info_at);
            replica.sdown.is_none() && is_reached && master.sdown.is_some_and(|down| told.is_none_or(|at| at < down))
        };
        if master.replicas.values().any(is_stale) && now.since(failover.since) < FRESH_INFO_US {
            return;
        }
        let reason = failover.reason;
        // If the replicas have discarded their data meanwhile, the master has the newest data, and the failover is
        // obsolete.
        let is_obsolete = reason == Reason::Down && failover.has_master_lost_data && master.sdown.is_none();
        let Some(address) = self.best_replica(name, reason).filter(|_| !is_obsolete) else {
            return self.abort(name, "-failover-abort-no-good-slave", &text);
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

    /// The instance and address of the replica being promoted, and its description for events.
    fn promoted(&self, name: &str) -> Option<(InstanceKey, Address, String)> {
        let master = self.masters.get(name)?;
        let address = master.failover.as_ref()?.promoted.clone()?;
        let replica = master.replicas.get(&address)?;
        let text = master.replica_text(&address, &self.names);
        Some((replica.instance, address, text))
    }

    fn promote(&mut self, name: &str) {
        let Some((key, address, text)) = self.promoted(name) else {
            let text = self.masters.get(name).map(|master| master.text(&self.names)).unwrap_or_default();
            return self.abort(name, "-failover-abort-no-good-slave", &text);
        };
        let is_sent = match self.masters.get(name).and_then(|master| master.failover.as_ref()) {
            Some(failover) if failover.reason == Reason::Coordinated => self.send_failover(name, &address),
            _ => self.send_slaveof(key, None),
        };
        if is_sent {
            self.enter_step(name, Step::WaitPromotion);
            self.emit_event(name, "+failover-state-wait-promotion", &text);
        } else {
            self.await_promotion(name);
        }
    }

    /// Asks the master `name` to fail over to the replica at `to`, with writes paused meanwhile. Returns false if the
    /// request could not be sent.
    fn send_failover(&mut self, name: &str, to: &Address) -> bool {
        let now = self.now.mono;
        let Some(master) = self.masters.get(name) else { return false };
        let begun = master.failover.as_ref().map_or(now, |failover| failover.begun);
        let left_ms = (master.failover_timeout_us().saturating_sub(now.since(begun)) / 1000).max(1).to_string();
        let key = master.instance;
        let to = self.names.announced(to);
        let port = to.port.to_string();
        let left_ms = left_ms.as_bytes();
        let failover: &[&[u8]] = &[b"FAILOVER", b"TO", to.host.as_bytes(), port.as_bytes(), b"TIMEOUT", left_ms];
        self.send_transaction(key, &[&[b"CLIENT", b"PAUSE", left_ms, b"WRITE"], failover])
    }

    fn await_promotion(&mut self, name: &str) {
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
        let now = self.now.mono;
        let reconf_us = self.period_us(Period::SlaveReconf);
        let Some((_, promoted, _)) = self.promoted(name) else { return };
        let instances = self.masters.get(name).into_iter().flat_map(Master::instances);
        let foreign: Vec<InstanceKey> = instances.filter(|key| self.is_foreign_server(name, *key)).collect();
        let Some(master) = self.masters.get_mut(name) else { return };
        let Some(failover) = &master.failover else { return };
        let is_late = now.since(failover.since) > master.failover_timeout_us();
        let mut late = Vec::new();
        for (address, replica) in &mut master.replicas {
            if foreign.contains(&replica.instance) {
                replica.reconf = Reconf::Done;
            }
            if replica.reconf == Reconf::Sent && now.since(replica.reconf_at) > reconf_us {
                replica.reconf = Reconf::Done;
                late.push(address.clone());
            }
        }
        let texts: Vec<String> = late.iter().map(|address| master.replica_text(address, &self.names)).collect();
        let is_left = |address: &Address, replica: &Replica| *address != promoted && replica.reconf != Reconf::Done;
        let is_open = |address: &Address, replica: &Replica| is_left(address, replica) && replica.sdown.is_none();
        let is_done = !master.replicas.iter().any(|(address, replica)| is_open(address, replica));
        let under_way =
            master.replicas.values().filter(|replica| matches!(replica.reconf, Reconf::Sent | Reconf::InProgress));
        let room =
            if is_late || is_done { usize::MAX } else { master.parallel_syncs.saturating_sub(under_way.count()) };
        let next: Vec<(Address, InstanceKey)> = master
            .replicas
            .iter()
            .filter(|(address, replica)| is_left(address, replica) && replica.reconf == Reconf::None)
            .map(|(address, replica)| (address.clone(), replica.instance))
            .collect();
        for text in &texts {
            self.emit_event(name, "-slave-reconf-sent-timeout", text);
        }
        let mut sent = 0;
        for (address, key) in next {
            if sent == room {
                break;
            }
            let target = self.names.announced(&promoted);
            if self.send_slaveof(key, Some(&target)) {
                sent += 1;
                self.note_reconf(name, &address, Reconf::Sent);
            }
        }
        if is_done || is_late {
            let text = self.masters.get(name).map(|master| master.text(&self.names)).unwrap_or_default();
            if is_late && !is_done {
                self.emit_event(name, "+failover-end-for-timeout", &text);
            }
            self.emit_event(name, "+failover-end", &text);
            self.switch_master(name, &promoted);
        }
    }

    fn note_reconf(&mut self, name: &str, address: &Address, reconf: Reconf) {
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

    /// Makes the server at `to` the master that is monitored under `name`. The old master is recorded as one of its
    /// replicas.
    pub(super) fn switch_master(&mut self, name: &str, to: &Address) {
        let Some(master) = self.masters.get(name) else { return };
        let old = master.address.clone();
        let others = master.replicas.iter().filter(|(address, _)| !self.names.is_same(address, to));
        let mut replicas: Vec<_> = others.map(|(address, replica)| (address.clone(), replica.is_demoted)).collect();
        if !self.names.is_same(&old, to) {
            replicas.push((old.clone(), true));
        }
        if let Some(master) = self.masters.get_mut(name)
            && master.duplicates.remove(to).is_some()
            && self.names.is_same(&old, to)
            && old.host.parse::<std::net::IpAddr>().is_err()
        {
            master.duplicates.insert(old.clone(), true);
            self.distrust(&old);
        }
        self.reset_master(name, to);
        if let Some(instance) = self.masters.get(name).map(|master| master.instance) {
            self.maintain_links(instance, u64::MAX);
        }
        let from = self.names.announced(&old);
        let to = self.names.announced(to);
        self.emit_event(name, "+switch-master", &format!("{name} {} {} {} {}", from.host, from.port, to.host, to.port));
        for (address, is_demoted) in replicas {
            self.add_replica(name, &address);
            if let Some(replica) = self.masters.get_mut(name).and_then(|master| master.replicas.get_mut(&address)) {
                replica.is_demoted = is_demoted;
            }
        }
        self.needs_save = true;
    }

    /// Forgets the replicas, the down state and any failover of the master `name`, and starts monitoring that master at
    /// the address `to`. The other sentinels stay known, but their opinions on the master are cleared.
    pub(super) fn reset_master(&mut self, name: &str, to: &Address) {
        let Some(master) = self.masters.get_mut(name) else { return };
        master.sdown = None;
        master.odown = None;
        master.failover = None;
        master.last_hello = None;
        // A later failure of the master is a new incident, and must not be delayed by this one.
        master.last_failover = None;
        master.excluded_at = None;
        let replicas = std::mem::take(&mut master.replicas);
        let old = std::mem::replace(&mut master.instance, 0);
        to.clone_into(&mut master.address);
        for witness in master.sentinels.values_mut() {
            witness.down_report = None;
        }
        self.release_instance(old);
        for replica in replicas.values() {
            self.release_instance(replica.instance);
        }
        let instance = self.server_instance(name, to, Role::Master);
        if let Some(master) = self.masters.get_mut(name) {
            master.instance = instance;
        }
    }

    /// Adds a newly discovered replica. Returns false if the address is already known, or the master has `REPLICAS_MAX`
    /// replicas.
    pub(super) fn add_replica(&mut self, name: &str, address: &Address) -> bool {
        let names = &self.names;
        let is_known = |master: &Master| {
            master.replicas.len() >= REPLICAS_MAX
                || std::iter::once(&master.address)
                    .chain(master.replicas.keys())
                    .any(|known| names.is_same(known, address))
        };
        if self.masters.get(name).is_none_or(is_known) {
            return false;
        }
        let now = self.now.mono;
        let instance = self.server_instance(name, address, Role::Replica);
        let replica = Replica {
            instance,
            sdown: None,
            reconf: Reconf::None,
            reconf_at: now,
            master_since: now,
            is_demoted: false,
        };
        let Some(master) = self.masters.get_mut(name) else { return false };
        master.replicas.insert(address.clone(), replica);
        let text = master.replica_text(address, &self.names);
        self.emit_event(name, "+slave", &text);
        self.maintain_links(instance, u64::MAX);
        true
    }

    /// Handles a server's INFO reply.
    pub(super) fn handle_info(&mut self, key: InstanceKey, text: &[u8]) {
        let now = self.now.mono;
        let info = ServerInfo::parse(text);
        let Some(instance) = self.instances.get_mut(&key) else { return };
        let Some(name) = instance.master.clone() else { return };
        let previous_info_at = instance.info_at.replace(now);
        let old = std::mem::replace(&mut instance.info, info.clone());
        instance.info_text = text.to_vec();
        let is_reboot = !instance.run_id.is_empty() && instance.run_id != info.run_id;
        // Restarts in quick succession count as one outage, so keep the time from before the first restart.
        if is_reboot && (instance.previous_run_seen.is_none() || old.uptime_seconds > RECENT_START_SECONDS) {
            instance.previous_run_seen = previous_info_at;
        }
        info.run_id.clone_into(&mut instance.run_id);
        let role = info.role.unwrap_or(instance.role_reported);
        let is_new_role = role != instance.role_reported;
        if is_new_role {
            instance.role_reported = role;
            instance.role_since = now;
        }
        let Some(master) = self.masters.get_mut(&name) else { return };
        let address = master.replicas.iter().find(|(_, replica)| replica.instance == key).map(|(at, _)| at.clone());
        let expected = if address.is_some() { Role::Replica } else { Role::Master };
        if let Some(replica) = address.as_ref().and_then(|address| master.replicas.get_mut(address)) {
            if previous_info_at.is_none() || old.master != info.master {
                replica.master_since = now;
            }
            let follows = info.master.as_ref().is_some_and(|followed| self.names.is_same(followed, &master.address));
            replica.is_demoted &= !follows || info.was_never_linked;
        }
        let text = address
            .as_ref()
            .map_or_else(|| master.text(&self.names), |address| master.replica_text(address, &self.names));
        if is_reboot {
            self.emit_event(&name, "+reboot", &text);
            // A restarted master may have lost its data, which only its replicas can report, so query them.
            self.ask_replicas_for_info(&name);
        }
        if is_new_role {
            let event = if role == expected { "+role-change" } else { "-role-change" };
            self.emit_event(&name, event, &format!("{text} new reported role is {}", role.name()));
        }
        self.has_new_input = true;
        match address {
            None if role == Role::Master && !self.is_foreign_server(&name, key) => {
                for address in info.replicas.iter().filter(|address| self.names.takes(address)).collect::<Vec<_>>() {
                    self.needs_save |= self.add_replica(&name, address);
                }
            }
            None => {}
            Some(address) => self.correct_replica(&name, &address, key, &info, role),
        }
    }

    /// Processes a replica's INFO, and corrects a wrong role or master.
    fn correct_replica(&mut self, name: &str, address: &Address, key: InstanceKey, info: &ServerInfo, role: Role) {
        let now = self.now.mono;
        let Some(master) = self.masters.get(name) else { return };
        let Some(replica) = master.replicas.get(address) else { return };
        let reconf = replica.reconf;
        let master_since = replica.master_since;
        let is_down = replica.sdown.is_some();
        if let Some(failover) = &master.failover {
            let is_promoted = failover.promoted.as_ref() == Some(address);
            if is_promoted && role == Role::Master && failover.step == Step::WaitPromotion {
                return self.note_promotion(name, address);
            }
            let is_same = |(one, other)| self.names.is_same(one, other);
            let follows_promoted =
                role == Role::Replica && info.master.as_ref().zip(failover.promoted.as_ref()).is_some_and(is_same);
            if reconf == Reconf::Sent && follows_promoted {
                self.note_reconf(name, address, Reconf::InProgress);
            }
            if matches!(reconf, Reconf::Sent | Reconf::InProgress) && follows_promoted && info.is_master_link_up {
                self.note_reconf(name, address, Reconf::Done);
            }
            return;
        }
        let Some(instance) = self.instances.get(&key) else { return };
        let role_us = now.since(instance.role_since);
        // Limit the retry rate: a server that rejects SLAVEOF immediately answers with the same INFO again.
        let is_too_soon = now.since(replica.reconf_at) < self.period_us(Period::Ping);
        if self.tilt_since.is_some()
            || is_down
            || is_too_soon
            || !self.is_sane(name)
            || self.is_foreign_server(name, key)
        {
            return;
        }
        let target = self.names.announced(&master.address);
        let text = master.replica_text(address, &self.names);
        // Wait before enforcing the configuration, so that a newer one has time to reach this sentinel.
        let event = if role == Role::Master && role_us > 4 * self.period_us(Period::Publish) {
            "+convert-to-slave"
        } else if role == Role::Replica
            && info.master.as_ref().is_some_and(|master| !self.names.is_same(master, &target))
            && now.since(master_since) > master.failover_timeout_us()
        {
            "+fix-slave-config"
        } else {
            return;
        };
        if self.send_slaveof(key, Some(&target)) {
            if let Some(replica) = self.masters.get_mut(name).and_then(|master| master.replicas.get_mut(address)) {
                replica.reconf_at = now;
            }
            self.emit_event(name, event, &text);
        }
    }

    /// The chosen replica has become a master. Notifies clients and other sentinels immediately.
    fn note_promotion(&mut self, name: &str, address: &Address) {
        let Some(master) = self.masters.get_mut(name) else { return };
        let Some(failover) = &master.failover else { return };
        let is_coordinated = failover.reason == Reason::Coordinated;
        let old = (master.instance, master.address.clone());
        let has_master_lost_data = failover.has_master_lost_data;
        debug_assert!(failover.epoch <= self.current_epoch, "the current epoch never decreases");
        master.config_epoch = failover.epoch;
        self.needs_save = true;
        let master_text = master.text(&self.names);
        let text = master.replica_text(address, &self.names);
        self.emit_event(name, "+promoted-slave", &text);
        self.enter_step(name, Step::ReconfSlaves);
        self.emit_event(name, "+failover-state-reconf-slaves", &master_text);
        self.call_reconfig_script(name, "leader", &old.1, address);
        self.crash_if_simulated(Crash::AfterPromotion);
        if is_coordinated {
            // Both servers already have their roles. They must still persist them, and disconnect their clients so that
            // the clients query a sentinel again.
            let new =
                self.masters.get(name).and_then(|master| master.replicas.get(address)).map(|replica| replica.instance);
            for key in std::iter::once(old.0).chain(new) {
                self.send_transaction(key, &[REWRITE, KILL_NORMAL, KILL_PUBSUB, &[b"CLIENT", b"UNPAUSE"]]);
            }
        }
        self.send_hellos(name);
        if has_master_lost_data && !self.is_foreign_server(name, old.0) {
            // Demote the old master immediately: it is still running, and every further write that it accepts will be
            // lost.
            self.send_slaveof(old.0, Some(&self.names.announced(address)));
        }
    }

    /// Is the master healthy and in its expected role, so that replicas may be pointed at it?
    fn is_sane(&self, name: &str) -> bool {
        let now = self.now.mono;
        let Some(master) = self.masters.get(name) else { return false };
        let Some(instance) = self.instances.get(&master.instance) else { return false };
        let is_told = instance.info_at.is_some_and(|at| now.since(at) < 2 * self.period_us(Period::Info));
        master.sdown.is_none() && instance.role_reported == Role::Master && is_told
    }
}
