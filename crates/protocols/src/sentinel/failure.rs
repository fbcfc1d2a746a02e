//! Failure detection: an instance is first subjectively down for this sentinel (sdown). A master is objectively down
//! (odown) once a quorum agrees. The request for other sentinels' opinions also requests their vote.

use super::failover::{CANDIDACY_DELAY_US, Reason};
use super::info::Role;
use super::instance::{InstanceKey, RequestKind};
use super::{Address, Period, Sentinel};
use crate::base::number::parse_u64;
use crate::base::{MonoTime, log};
use crate::resp::client::Reply;

impl Sentinel {
    /// Sends the pings and queries that are due to the master `name`, its replicas and its other sentinels.
    pub(super) fn watch(&mut self, name: &str) {
        let now = self.now.mono;
        let Some(master) = self.masters.get(name) else { return };
        let down_after_us = master.down_after_us();
        let is_troubled = master.sdown.is_some() || master.failover.is_some();
        let is_hello_due = master.last_hello.is_none_or(|last| now.since(last) >= self.period_us(Period::Publish));
        let master_key = master.instance;
        // Whether a refused master is replaced depends on its own state, which must therefore be recent.
        let mut replicas = master.replicas.values().filter_map(|replica| self.instances.get(&replica.instance));
        let is_refused = replicas.any(|replica| replica.info.is_sync_refused);
        let ping_us = self.period_us(Period::Ping).min(down_after_us);
        let info_us = self.period_us(Period::Info);
        let quick_us = self.period_us(Period::Ping);
        for key in master.instances() {
            self.maintain_links(key, down_after_us);
            let Some(instance) = self.instances.get(&key) else { continue };
            let is_due = |last: Option<MonoTime>, period: u64| last.is_none_or(|last| now.since(last) >= period);
            let is_unanswered = instance.last_ping.is_some_and(|last| instance.last_reply < last);
            if is_due(instance.last_ping, if is_unanswered { ping_us / 2 } else { ping_us }) {
                self.ping(key);
            }
            let Some(instance) = self.instances.get(&key) else { continue };
            let is_cut_off = instance.role_reported == Role::Replica && !instance.info.is_master_link_up;
            let is_quick = if key == master_key { is_refused } else { is_troubled || is_cut_off };
            if is_due(instance.info_asked, if is_quick { quick_us.min(info_us) } else { info_us }) {
                self.ask_info(key);
            }
        }
        if is_hello_due {
            self.send_hellos(name);
        }
    }

    /// Updates the subjective down state (sdown) of the master `name`, its replicas and its other sentinels.
    pub(super) fn update_sdown(&mut self, name: &str) {
        let now = self.now.mono;
        let info_us = self.period_us(Period::Info);
        let has_lost_data = self.has_lost_data(name);
        let Some(master) = self.masters.get_mut(name) else { return };
        let down_after_us = master.down_after_us();
        let is_silent =
            |key: &InstanceKey| self.instances.get(key).is_some_and(|instance| instance.silent_us(now) > down_after_us);
        // A master that was turned into a replica is unavailable to its clients.
        let is_demoted = self.instances.get(&master.instance).is_some_and(|instance| {
            instance.role_reported == Role::Replica
                && now.since(instance.role_since) > down_after_us.saturating_add(2 * info_us)
        });
        let mut changes = Vec::new();
        let loads_since = self.instances.get(&master.instance).and_then(|instance| instance.loading_since);
        let reboot_us = master.reboot_down_after_ms.saturating_mul(1000);
        let loads_for_too_long = reboot_us > 0 && loads_since.is_some_and(|since| now.since(since) > reboot_us);
        let is_down = is_silent(&master.instance) || is_demoted || loads_for_too_long || has_lost_data;
        if has_lost_data && master.sdown.is_none() {
            let text = master.text(&self.names);
            let why = match master.in_sync_shard {
                Some(_) => "is outside its in-sync set or shutting down",
                None => "restarted without the data that a replica still holds",
            };
            log::unlimited_warning(&format!("{text} {why}; treating it as down"));
        }
        if let Some(event) = change(&mut master.sdown, is_down, now) {
            changes.push((event, master.text(&self.names)));
        }
        let mut replicas = std::mem::take(&mut master.replicas);
        for (address, replica) in &mut replicas {
            if let Some(event) = change(&mut replica.sdown, is_silent(&replica.instance), now) {
                changes.push((event, master.replica_text(address, &self.names)));
            }
        }
        master.replicas = replicas;
        for id in master.sentinels.keys().cloned().collect::<Vec<_>>() {
            let Some(witness) = master.sentinels.get_mut(&id) else { continue };
            if let Some(event) = change(&mut witness.sdown, is_silent(&witness.instance), now) {
                changes.push((event, master.sentinel_text(&id, &self.names)));
            }
        }
        for (event, text) in changes {
            self.emit_event(name, event, &text);
        }
        self.update_odown(name);
    }

    /// Checks whether enough sentinels consider the master down (odown).
    fn update_odown(&mut self, name: &str) {
        let now = self.now.mono;
        let Some(master) = self.masters.get_mut(name) else { return };
        let others = master.sentinels.values().filter(|witness| matches!(witness.down_report, Some((_, true)))).count();
        let votes = if master.sdown.is_some() { 1 + others } else { 0 };
        let is_down = votes >= master.quorum;
        let text = master.text(&self.names);
        if is_down && master.odown.is_none() {
            master.odown = Some(now);
            if !master.sentinels.is_empty() {
                master.election_not_before =
                    master.election_not_before.max(now.plus_us(self.rng.below(CANDIDACY_DELAY_US)));
            }
            let quorum = master.quorum;
            self.emit_event(name, "+odown", &format!("{text} #quorum {votes}/{quorum}"));
        } else if !is_down && master.odown.take().is_some() {
            self.emit_event(name, "-odown", &text);
        }
    }

    /// Asks the other sentinels whether the master is down. If this sentinel wants to lead the failover, also requests
    /// their votes.
    pub(super) fn ask_other_sentinels(&mut self, name: &str, at_once: bool) {
        let now = self.now.mono;
        let ask_us = self.period_us(Period::Ask);
        let Some(master) = self.masters.get_mut(name) else { return };
        let is_candidate = master.failover.as_ref().is_some_and(|failover| failover.reason == Reason::Down);
        for witness in master.sentinels.values_mut() {
            // Another sentinel's opinion on the master expires after five ask periods.
            if witness.down_report.is_some_and(|(at, _)| now.since(at) > 5 * ask_us) {
                witness.down_report = None;
            }
        }
        if master.sdown.is_none() {
            return;
        }
        let is_due = |last: Option<MonoTime>| at_once || last.is_none_or(|last| now.since(last) >= ask_us);
        let due: Vec<(String, InstanceKey)> = master
            .sentinels
            .iter()
            .filter(|(_, witness)| is_due(witness.last_asked))
            .map(|(id, witness)| (id.clone(), witness.instance))
            .collect();
        let Address { host, port } = self.names.announced(&master.address);
        let port = port.to_string();
        let epoch = self.current_epoch.to_string();
        let candidate = if is_candidate { self.id.clone() } else { "*".into() };
        for (id, key) in due {
            let words: [&[u8]; 6] = [
                b"SENTINEL",
                b"is-master-down-by-addr",
                host.as_bytes(),
                port.as_bytes(),
                epoch.as_bytes(),
                candidate.as_bytes(),
            ];
            if self.ask(key, RequestKind::IsDown(name.to_owned()), &words)
                && let Some(witness) = self.masters.get_mut(name).and_then(|master| master.sentinels.get_mut(&id))
            {
                witness.last_asked = Some(now);
            }
        }
    }

    /// Records another sentinel's reply: whether the master is down, its vote, and the vote's epoch.
    pub(super) fn handle_is_down_reply(&mut self, name: &str, key: InstanceKey, parts: &[Reply]) {
        let [Reply::Int(is_down), leader, Reply::Int(epoch)] = parts else { return };
        let now = self.now.mono;
        let Some(master) = self.masters.get_mut(name) else { return };
        let Some(witness) = master.sentinels.values_mut().find(|witness| witness.instance == key) else { return };
        witness.down_report = Some((now, *is_down == 1));
        let leader = leader.text().and_then(|text| std::str::from_utf8(text).ok()).filter(|leader| *leader != "*");
        if let Some(leader) = leader {
            witness.vote = Some((leader.to_owned(), u64::try_from(*epoch).unwrap_or(0)));
        }
        self.has_new_input = true;
    }

    /// Answers SENTINEL IS-MASTER-DOWN-BY-ADDR: is this master down, and whom has this sentinel voted for? A vote must
    /// be on disk first, so the caller sends it only after the last `Save` has completed.
    pub fn is_master_down_by_addr(&mut self, ip: &[u8], port: &[u8], epoch: u64, candidate: &[u8]) -> Opinion {
        let port = parse_u64(port).and_then(|port| u16::try_from(port).ok()).unwrap_or(0);
        let asked = Address::new(&String::from_utf8_lossy(ip), port);
        let is_it =
            |name: &&String| self.masters.get(*name).is_some_and(|master| self.names.is_same(&master.address, &asked));
        let Some(name) = self.masters.keys().find(is_it).cloned() else { return Opinion::default() };
        let is_down = self.tilt_since.is_none() && self.masters.get(&name).is_some_and(|master| master.sdown.is_some());
        let vote = match std::str::from_utf8(candidate) {
            Ok(candidate) if candidate != "*" && !candidate.is_empty() => self.vote(&name, epoch, candidate),
            _ => None,
        };
        self.finish_call();
        Opinion { is_down, vote }
    }
}

/// A sentinel's reply to SENTINEL IS-MASTER-DOWN-BY-ADDR.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Opinion {
    /// Whether the sentinel considers the master down.
    pub is_down: bool,
    /// The ID of the candidate that the sentinel has voted for, and the epoch of that vote.
    pub vote: Option<(String, u64)>,
}

/// Records an instance's down state. Returns the event name if the state changed.
fn change(since: &mut Option<MonoTime>, is_down: bool, now: MonoTime) -> Option<&'static str> {
    match (is_down, since.is_some()) {
        (true, false) => {
            *since = Some(now);
            Some("+sdown")
        }
        (false, true) => {
            *since = None;
            Some("-sdown")
        }
        _ => None,
    }
}
