//! Connecting to a hostname while DNS fails or is slow. The name is tried first, because the server may have moved; the last
//! address that it resolved to is the fallback. A slow lookup continues in the background and corrects that address.

use std::net::IpAddr;

use super::instance::{Channel, InstanceKey};
use super::{Output, Sentinel, link_id};

/// How long a connection by hostname is waited for when the last address is known.
const LOOKUP_US_MAX: u64 = 200_000;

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

    /// A detached connection has opened after all. If the name has a new address, all its links move there.
    pub(super) fn finish_slow_lookup(&mut self, number: u64, host: &str, ip: IpAddr) {
        self.outputs.push_back(Output::Close { link: link_id(number) });
        if self.names.last_ip(host) != Some(&ip.to_canonical().to_string()) {
            self.learn_name(host, ip);
            let moved = self.instances.iter().filter(|(_, instance)| instance.address.host == host);
            self.reconnect(&moved.map(|(key, _)| *key).collect::<Vec<_>>());
        }
        self.settle();
    }
}
