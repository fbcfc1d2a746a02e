//! Hostnames of servers and sentinels. The caller resolves a name for each new link, and its address is recorded when
//! the link opens.

use std::collections::BTreeMap;
use std::net::IpAddr;

use super::{Address, Sentinel};

/// The maximum number of cached addresses. At the limit, the first entries are dropped and must be learned again.
const NAMES_MAX: usize = 4096;

#[derive(Clone, Debug, Default)]
pub(super) struct Names {
    /// `resolve-hostnames`: may an address be a hostname?
    pub(super) resolve_hostnames: bool,
    /// `announce-hostnames`: are hostnames announced instead of IP addresses?
    pub(super) announce_hostnames: bool,
    ips: BTreeMap<String, String>,
}

impl Names {
    /// Whether this address is allowed for a server or sentinel under `resolve-hostnames`.
    pub(super) fn takes(&self, address: &Address) -> bool {
        self.resolve_hostnames || address.host.parse::<IpAddr>().is_ok()
    }

    /// Records the IP address at which a hostname was reached.
    pub(super) fn learn(&mut self, host: &str, ip: IpAddr) {
        if host.parse::<IpAddr>().is_ok() {
            return;
        }
        if self.ips.len() >= NAMES_MAX {
            self.ips.pop_first();
        }
        self.ips.insert(host.to_owned(), ip.to_canonical().to_string());
    }

    /// The address at which this hostname was last reached.
    pub(super) fn last_ip(&self, host: &str) -> Option<&String> {
        self.ips.get(host)
    }

    fn ip<'a>(&'a self, host: &'a str) -> &'a str {
        self.ips.get(host).map_or(host, String::as_str)
    }

    /// Do both addresses refer to the same server?
    pub(super) fn is_same(&self, one: &Address, other: &Address) -> bool {
        one.port == other.port && (one.host == other.host || self.ip(&one.host) == self.ip(&other.host))
    }

    /// The address as it is announced: unchanged with `announce-hostnames`, or else with the hostname replaced by its
    /// IP address if that is known.
    pub(super) fn announced(&self, address: &Address) -> Address {
        match self.announce_hostnames {
            true => address.clone(),
            false => Address::new(self.ip(&address.host), address.port),
        }
    }
}

impl Sentinel {
    /// Records the current IP address of a hostname.
    pub fn learn_name(&mut self, host: &str, ip: IpAddr) {
        self.names.learn(host, ip);
        self.remove_duplicate_replicas();
        self.restore_duplicates();
    }

    /// Does every server and sentinel have an IP address, either configured or resolved?
    pub(super) fn has_addresses(&self) -> bool {
        let has_address = |address: &Address| self.names.ip(&address.host).parse::<IpAddr>().is_ok();
        self.masters.values().all(|master| {
            let sentinels = master.sentinels.values().map(|witness| &witness.address);
            [&master.address, master.current_address()]
                .into_iter()
                .chain(master.replicas.keys())
                .chain(sentinels)
                .all(has_address)
        })
    }

    /// Replaces hostnames with their IP addresses.
    pub(super) fn drop_names(&mut self) {
        let names = &self.names;
        let replace = |address: &mut Address| address.host = names.ip(&address.host).to_owned();
        for master in self.masters.values_mut() {
            replace(&mut master.address);
            master.duplicates.clear();
            if let Some(failover) = &mut master.failover
                && let Some(promoted) = &mut failover.promoted
            {
                replace(promoted);
            }
            for witness in master.sentinels.values_mut() {
                replace(&mut witness.address);
            }
            let replicas = std::mem::take(&mut master.replicas).into_iter();
            master.replicas = replicas
                .map(|(mut address, replica)| {
                    replace(&mut address);
                    (address, replica)
                })
                .collect();
        }
        for instance in self.instances.values_mut() {
            replace(&mut instance.address);
        }
    }

    /// Adds back the replicas that were dropped as duplicates, if they no longer share an IP address with another
    /// server.
    fn restore_duplicates(&mut self) {
        for name in self.names_of_masters() {
            let duplicates = self.masters.get(&name).map(|master| master.duplicates.clone()).unwrap_or_default();
            for (address, is_demoted) in duplicates {
                if self.add_replica(&name, &address)
                    && let Some(master) = self.masters.get_mut(&name)
                {
                    master.duplicates.remove(&address);
                    master.replicas.entry(address).and_modify(|replica| replica.is_demoted = is_demoted);
                    self.needs_save = true;
                }
            }
        }
    }

    /// Removes replicas that duplicate another replica, or the master, under a second name.
    fn remove_duplicate_replicas(&mut self) {
        for name in self.names_of_masters() {
            let Some(master) = self.masters.get(&name) else { continue };
            let mut known = vec![&master.address];
            let mut doubles = Vec::new();
            for address in master.replicas.keys() {
                let is_promoted =
                    master.failover.as_ref().is_some_and(|failover| failover.promoted.as_ref() == Some(address));
                if !is_promoted && known.iter().any(|known| self.names.is_same(known, address)) {
                    doubles.push(address.clone());
                } else {
                    known.push(address);
                }
            }
            for address in doubles {
                let Some(master) = self.masters.get_mut(&name) else { break };
                let Some(replica) = master.replicas.remove(&address) else { continue };
                if address.host.parse::<IpAddr>().is_err() {
                    master.duplicates.insert(address.clone(), replica.is_demoted);
                }
                self.release_instance(replica.instance);
                self.distrust(&address);
                self.needs_save = true;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_and_its_address_are_one_server() {
        let mut names = Names::default();
        let (by_name, by_ip) = (Address::new("db.example", 6379), Address::new("10.0.0.7", 6379));
        assert!(!names.takes(&by_name) && names.takes(&by_ip) && !names.is_same(&by_name, &by_ip));
        names.learn("db.example", "::ffff:10.0.0.7".parse().expect("an address"));
        assert!(names.is_same(&by_name, &by_ip) && !names.is_same(&by_name, &Address::new("10.0.0.7", 1)));
        assert_eq!(names.announced(&by_name), by_ip);
        names.announce_hostnames = true;
        assert_eq!(names.announced(&by_name), by_name);
    }
}
