//! Changes of a monitored master's address and replicas.

use super::failover::{REPLICAS_MAX, Reconf};
use super::info::Role;
use super::instance::InstanceKey;
use super::master::Replica;
use super::{Address, Sentinel};

impl Sentinel {
    /// Makes the server at `to` the master that is monitored under `name`. The old master is recorded as one of its
    /// replicas.
    pub(super) fn switch_master(&mut self, name: &str, to: &Address) {
        let Some(master) = self.masters.get(name) else { return };
        let old = master.address.clone();
        // `reset_master` forgets the replicas, so their addresses and `is_demoted` flags are saved, and restored below.
        let others = master.replicas.iter().filter(|(address, _)| !self.names.is_same(address, to));
        let mut replicas: Vec<_> = others.map(|(address, replica)| (address.clone(), replica.is_demoted)).collect();
        if !self.names.is_same(&old, to) {
            // The old master counts as demoted until it has synced with its successor.
            let is_demoted = true;
            replicas.push((old.clone(), is_demoted));
        }
        self.swap_duplicate(name, &old, to);
        self.reset_master(name, to);
        if let Some(instance) = self.masters.get(name).map(|master| master.instance) {
            self.open_instance_links(instance);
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

    /// Handles a new master at `new` that had been dropped as a duplicate, because it shared an IP address with another
    /// server. If that server is the old master and has a hostname, its DNS record may be stale. The old master then
    /// becomes the duplicate, and its hostname is rechecked.
    fn swap_duplicate(&mut self, name: &str, old: &Address, new: &Address) {
        let Some(master) = self.masters.get_mut(name) else { return };
        let was_duplicate = master.duplicates.remove(new).is_some();
        let old_has_hostname = old.host.parse::<std::net::IpAddr>().is_err();
        if was_duplicate && self.names.is_same(old, new) && old_has_hostname {
            let is_demoted = true;
            master.duplicates.insert(old.clone(), is_demoted);
            // This schedules repeated DNS lookups of the hostname.
            self.distrust(old);
        }
    }

    /// Forgets the replicas, the down state and any failover of the master `name`, and starts monitoring that master at
    /// the address `to`. The other sentinels stay known, but their opinions on the master are cleared.
    pub(super) fn reset_master(&mut self, name: &str, to: &Address) {
        let Some(master) = self.masters.get_mut(name) else { return };
        master.sdown = None;
        master.odown = None;
        master.failover = None;
        // This makes the next hello message due at once.
        master.last_hello = None;
        // A later failure of the master is a new incident, and must not be delayed by this one.
        master.last_failover = None;
        // Forget any report of the master that it is outside its in-sync set.
        master.excluded_at = None;
        let replicas = std::mem::take(&mut master.replicas);
        // The key 0 is a placeholder until the new instance is created below.
        let old = std::mem::replace(&mut master.instance, 0);
        to.clone_into(&mut master.address);
        for peer in master.sentinels.values_mut() {
            peer.down_report = None;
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
        let Some(master) = self.masters.get(name) else { return false };
        if master.replicas.len() >= REPLICAS_MAX {
            return false;
        }
        let mut known_addresses = std::iter::once(&master.address).chain(master.replicas.keys());
        if known_addresses.any(|known| self.names.is_same(known, address)) {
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
        self.open_instance_links(instance);
        true
    }

    /// Opens the links to a newly monitored server, which cannot have timed out yet.
    fn open_instance_links(&mut self, key: InstanceKey) {
        let down_after_us = u64::MAX;
        self.maintain_links(key, down_after_us);
    }
}
