//! Acts on a server's INFO: discovers replicas, tracks a failover, and corrects a wrong role or master.

use super::candidates::RECENT_START_SECONDS;
use super::failover::{Reason, Reconf, Step};
use super::info::{Role, ServerInfo};
use super::instance::{Instance, InstanceKey, KILL_NORMAL, KILL_PUBSUB, REWRITE};
use super::{Address, Crash, Period, Sentinel};
use crate::base::MonoTime;

impl Sentinel {
    /// Handles a server's INFO reply: stores it, and reports a restart or a new role. A master's reply reveals its
    /// replicas. A replica's reply may advance a failover, or show that the replica must be corrected.
    pub(super) fn handle_info(&mut self, key: InstanceKey, text: &[u8]) {
        let now = self.now.mono;
        let info = ServerInfo::parse(text);
        let Some(instance) = self.instances.get_mut(&key) else { return };
        // This is the name under which the server's group is monitored. Another sentinel has none.
        let Some(name) = instance.master.clone() else { return };
        let changes = store_info(instance, &info, text, now);
        let role = instance.role_reported;
        let Some(master) = self.masters.get_mut(&name) else { return };
        // The address is None if the reply comes from the master.
        let address = master.replicas.iter().find(|(_, replica)| replica.instance == key).map(|(at, _)| at.clone());
        let expected = if address.is_some() { Role::Replica } else { Role::Master };
        if let Some(replica) = address.as_ref().and_then(|address| master.replicas.get_mut(address)) {
            if changes.has_new_master {
                replica.master_since = now;
            }
            let follows = info.master.as_ref().is_some_and(|followed| self.names.is_same(followed, &master.address));
            let has_synced = follows && !info.was_never_linked;
            // `is_demoted` marks a former master, which is promoted only as a last resort until it has synced.
            if has_synced {
                replica.is_demoted = false;
            }
        }
        let text = match &address {
            Some(address) => master.replica_text(address, &self.names),
            None => master.text(&self.names),
        };
        if changes.has_rebooted {
            self.emit_event(&name, "+reboot", &text);
            // A restarted master may have lost its data, which only its replicas can report, so query them.
            self.ask_replicas_for_info(&name);
        }
        if changes.has_new_role {
            let event = if role == expected { "+role-change" } else { "-role-change" };
            self.emit_event(&name, event, &format!("{text} new reported role is {}", role.name()));
        }
        // This makes `finish_call` check whether a failover can start or advance.
        self.has_new_input = true;
        if let Some(address) = address {
            if self.running_failover(&name).is_some() {
                self.track_failover_progress(&name, &address, &info, role);
            } else {
                self.correct_replica(&name, &address, key, &info, role);
            }
        } else if role == Role::Master && !self.is_foreign_server(&name, key) {
            // A foreign server is excluded because its replicas belong to another master's group.
            self.discover_replicas(&name, &info);
        }
    }

    /// Starts monitoring the unknown replicas in a master's INFO. Hostnames are ignored without `resolve-hostnames`.
    fn discover_replicas(&mut self, name: &str, info: &ServerInfo) {
        for address in &info.replicas {
            let is_allowed = self.names.takes(address);
            if !is_allowed {
                continue;
            }
            let is_added = self.add_replica(name, address);
            if is_added {
                self.needs_save = true;
            }
        }
    }

    /// Processes a replica's INFO during a failover. It may show that the chosen replica has become a master, or that
    /// another replica follows the chosen one.
    fn track_failover_progress(&mut self, name: &str, address: &Address, info: &ServerInfo, role: Role) {
        let Some(master) = self.masters.get(name) else { return };
        let Some(replica) = master.replicas.get(address) else { return };
        let Some(failover) = &master.failover else { return };
        let Some(promoted) = &failover.promoted else { return };
        let awaits_promotion = failover.step == Step::WaitPromotion && !failover.is_too_late(self.now.mono);
        if address == promoted && role == Role::Master && awaits_promotion {
            self.note_promotion(name, address);
            return;
        }
        let follows_promoted = info.master.as_ref().is_some_and(|followed| self.names.is_same(followed, promoted));
        if role != Role::Replica || !follows_promoted {
            return;
        }
        let reconf = replica.reconf;
        if reconf == Reconf::Sent {
            self.note_reconf(name, address, Reconf::InProgress);
        }
        if matches!(reconf, Reconf::Sent | Reconf::InProgress) && info.is_master_link_up {
            self.note_reconf(name, address, Reconf::Done);
        }
    }

    /// Processes a replica's INFO outside a failover, and sends SLAVEOF if it has had the wrong role or master for
    /// long.
    fn correct_replica(&mut self, name: &str, address: &Address, key: InstanceKey, info: &ServerInfo, role: Role) {
        let now = self.now.mono;
        let Some(master) = self.masters.get(name) else { return };
        debug_assert!(master.failover.is_none(), "a correction would undo the work of a failover");
        let Some(replica) = master.replicas.get(address) else { return };
        let Some(instance) = self.instances.get(&key) else { return };
        // In TILT mode, after a clock jump or a stall, this sentinel's view may be outdated.
        let trusts_configuration = self.tilt_since.is_none() && self.is_master_healthy(name);
        let is_correctable = replica.sdown.is_none() && !self.is_foreign_server(name, key);
        // Limit the retry rate: a server that rejects SLAVEOF immediately answers with the same INFO again.
        let is_too_soon = now.since(replica.reconf_at) < self.period_us(Period::Ping);
        if !trusts_configuration || !is_correctable || is_too_soon {
            return;
        }
        let target = self.names.announced(&master.address);
        let text = master.replica_text(address, &self.names);
        let has_wrong_role = role == Role::Master;
        let follows_other = info.master.as_ref().is_some_and(|followed| !self.names.is_same(followed, &target));
        let has_wrong_master = role == Role::Replica && follows_other;
        // Wait before enforcing the configuration, so that a newer one has time to reach this sentinel.
        let event = if has_wrong_role && now.since(instance.role_since) > 4 * self.period_us(Period::Publish) {
            "+convert-to-slave"
        } else if has_wrong_master && now.since(replica.master_since) > master.failover_timeout_us() {
            "+fix-slave-config"
        } else {
            return;
        };
        let is_sent = self.send_slaveof(key, Some(&target));
        if !is_sent {
            return;
        }
        if let Some(replica) = self.masters.get_mut(name).and_then(|master| master.replicas.get_mut(address)) {
            replica.reconf_at = now;
        }
        self.emit_event(name, event, &text);
    }

    /// The chosen replica has become a master. Notifies clients and other sentinels immediately.
    fn note_promotion(&mut self, name: &str, address: &Address) {
        let Some(master) = self.masters.get_mut(name) else { return };
        let Some(failover) = &master.failover else { return };
        let is_coordinated = failover.reason == Reason::Coordinated;
        let old_instance = master.instance;
        let old_address = master.address.clone();
        let has_master_lost_data = failover.has_master_lost_data;
        debug_assert!(failover.epoch <= self.current_epoch, "the current epoch never decreases");
        // The higher epoch makes the other sentinels adopt the new master from the hello messages below.
        master.config_epoch = failover.epoch;
        self.needs_save = true;
        let master_text = master.text(&self.names);
        let text = master.replica_text(address, &self.names);
        self.emit_event(name, "+promoted-slave", &text);
        self.enter_step(name, Step::ReconfSlaves);
        self.emit_event(name, "+failover-state-reconf-slaves", &master_text);
        self.call_reconfig_script(name, "leader", &old_address, address);
        self.crash_if_simulated(Crash::AfterPromotion);
        if is_coordinated {
            // Both servers already have their roles. They must still persist them, and disconnect their clients so that
            // the clients query a sentinel again.
            let new_instance =
                self.masters.get(name).and_then(|master| master.replicas.get(address)).map(|replica| replica.instance);
            for key in std::iter::once(old_instance).chain(new_instance) {
                self.send_transaction(key, &[REWRITE, KILL_NORMAL, KILL_PUBSUB, &[b"CLIENT", b"UNPAUSE"]]);
            }
        }
        self.send_hellos(name);
        if has_master_lost_data && !self.is_foreign_server(name, old_instance) {
            // Demote the old master immediately: it is still running, and every further write that it accepts will be
            // lost.
            self.send_slaveof(old_instance, Some(&self.names.announced(address)));
        }
    }

    /// Is the master healthy and in its expected role, so that replicas may be pointed at it?
    fn is_master_healthy(&self, name: &str) -> bool {
        let now = self.now.mono;
        let Some(master) = self.masters.get(name) else { return false };
        let Some(instance) = self.instances.get(&master.instance) else { return false };
        let has_recent_info = instance.info_at.is_some_and(|at| now.since(at) < 2 * self.period_us(Period::Info));
        master.sdown.is_none() && instance.role_reported == Role::Master && has_recent_info
    }
}

/// Stores a server's INFO reply, both parsed and as text, and returns how it differs from the previous reply.
fn store_info(instance: &mut Instance, info: &ServerInfo, text: &[u8], now: MonoTime) -> InfoChanges {
    let role = info.role.unwrap_or(instance.role_reported);
    let changes = InfoChanges {
        has_rebooted: !instance.run_id.is_empty() && instance.run_id != info.run_id,
        has_new_role: role != instance.role_reported,
        has_new_master: instance.info_at.is_none() || instance.info.master != info.master,
    };
    // `previous_run_seen` is when the server was last seen before a restart. If the previous process was itself only
    // just started, both restarts count as one outage, so keep the time from before the first.
    let is_same_outage = instance.previous_run_seen.is_some() && instance.info.uptime_seconds <= RECENT_START_SECONDS;
    if changes.has_rebooted && !is_same_outage {
        instance.previous_run_seen = instance.info_at;
    }
    if changes.has_new_role {
        instance.role_reported = role;
        instance.role_since = now;
    }
    instance.info_at = Some(now);
    instance.info = info.clone();
    instance.info_text = text.to_vec();
    info.run_id.clone_into(&mut instance.run_id);
    changes
}

/// The differences between a server's INFO reply and its previous one.
#[derive(Clone, Copy)]
struct InfoChanges {
    has_rebooted: bool,
    has_new_role: bool,
    /// Whether the server reports another master than before. Also true for its first reply.
    has_new_master: bool,
}
