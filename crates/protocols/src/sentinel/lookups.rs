//! Connecting to a hostname while DNS fails or is slow. The name is tried first, because the server may have moved; the last
//! address that it resolved to is the fallback. A slow lookup continues in the background and corrects that address.
//!
//! A stale DNS record can lead to another server that has taken over the address, and whose replies keep the link open.
//! So after a reconnection, a name is *rechecked* for a while: resolved again by a connection that is closed at once.

use std::net::IpAddr;

use super::instance::{Channel, Instance, InstanceKey};
use super::{Address, Output, Sentinel, link_id};
use crate::base::MonoTime;

/// How long to wait for a connection by hostname before falling back to the hostname's last known IP address.
const LOOKUP_US_MAX: u64 = 200_000;
/// The interval between rechecks. It is shorter than the wait before a replica with the wrong role is reconfigured.
const RECHECK_US: u64 = 3_000_000;
/// The longest time for which a DNS record is assumed to remain stale.
const STALE_US_MAX: u64 = 300_000_000;

/// The rechecks of one hostname and port.
pub(super) struct Recheck {
    next_at: MonoTime,
    until: MonoTime,
    /// The link number of the recheck's pending connection, if any.
    link: Option<u64>,
}

impl Sentinel {
    /// Stops waiting for a connection by hostname that is taking too long.
    pub(super) fn detach_slow_lookup(&mut self, key: InstanceKey, channel: Channel) {
        let now = self.now.mono;
        let Some(instance) = self.instances.get_mut(&key) else { return };
        if self.names.last_ip(&instance.address.host).is_none() {
            return;
        }
        let connection = instance.connection(channel);
        if connection.lookup_since.is_some_and(|since| now.since(since) >= LOOKUP_US_MAX)
            && let Some(number) = std::mem::take(connection).link
        {
            self.links.remove(&number);
            self.slow_lookups.insert(number, instance.address.host.clone());
        }
    }

    /// Starts or prolongs the rechecks of an address, if it has a hostname.
    pub(super) fn distrust(&mut self, address: &Address) {
        if address.host.parse::<IpAddr>().is_err() && address.port != 0 {
            let next_at = self.now.mono.plus_us(RECHECK_US);
            let until = self.now.mono.plus_us(STALE_US_MAX);
            self.rechecks.entry(address.clone()).or_insert(Recheck { next_at, until, link: None }).until = until;
        }
    }

    /// Starts the rechecks that are due, and drops those that are no longer needed.
    pub(super) fn run_rechecks(&mut self) {
        let now = self.now.mono;
        self.rechecks.retain(|address, recheck| {
            if recheck.link.is_some() || now < recheck.next_at {
                return true;
            }
            let is_used = self.instances.values().any(|instance| instance.address == *address)
                || self.masters.values().any(|master| master.duplicates.contains_key(address));
            if !is_used || now > recheck.until {
                for master in self.masters.values_mut() {
                    master.duplicates.remove(address);
                }
                return false;
            }
            self.next_number += 1;
            recheck.link = Some(self.next_number);
            recheck.next_at = now.plus_us(RECHECK_US);
            let Address { host, port } = address.clone();
            self.outputs.push_back(Output::Connect { link: link_id(self.next_number), host, port });
            true
        });
    }

    /// If this link is a pending recheck, completes it and returns its address.
    pub(super) fn complete_recheck(&mut self, number: u64) -> Option<Address> {
        let (address, recheck) = self.rechecks.iter_mut().find(|(_, recheck)| recheck.link == Some(number))?;
        recheck.link = None;
        Some(address.clone())
    }

    /// Handles the opening of a recheck or of a detached slow connection. The hostname's links to any other IP address
    /// are reconnected to this address.
    pub(super) fn finish_lookup(&mut self, number: u64, host: &str, ip: IpAddr) {
        self.outputs.push_back(Output::Close { link: link_id(number) });
        let is_new = self.names.last_ip(host) != Some(&ip.to_canonical().to_string());
        if is_new {
            self.learn_name(host, ip);
        }
        let has_moved = |instance: &Instance| {
            let mut peers = instance.command.peer_ip.into_iter().chain(instance.pubsub.peer_ip);
            instance.address.host == host && (is_new || peers.any(|peer| peer != ip))
        };
        let moved: Vec<_> =
            self.instances.iter().filter(|(_, instance)| has_moved(instance)).map(|(key, _)| *key).collect();
        self.reconnect(&moved);
        // Reopen the links now. If `maintain_links` found them closed, it would extend the rechecks forever for a
        // hostname with several addresses.
        for key in moved {
            self.open_links(key);
        }
        self.finish_call();
    }
}
