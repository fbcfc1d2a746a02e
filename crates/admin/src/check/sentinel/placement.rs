//! Checks that a failover is still possible when the master fails together with its host or zone.

use std::collections::BTreeSet;

use super::named;
use crate::address::Address;
use crate::check::Severity::{Notice, Warning};
use crate::check::{Checker, loss_code};
use crate::client::Fields;
use crate::group::{Group, Sentinel, is_local};
use crate::placement::Domain;
use crate::settings::Settings;
use crate::survey::Node;

impl Checker<'_> {
    pub(super) fn placement(&mut self, group: &Group, all: &[&Settings<'_>], survive: &[Domain]) {
        let Some(master) = group.master() else { return };
        let hosts = locations(group, Domain::Host);
        let zones = locations(group, Domain::Zone);
        let is_one_machine = hosts.iter().all(|host| *host == "localhost");
        if is_one_machine {
            let remedy = "In production, spread the servers and sentinels over at least three hosts.";
            self.add(Notice, "single-host", "all nodes run on this machine".to_owned(), remedy);
        }
        if hosts.len() > 1 && !hosts.iter().all(|host| is_local(host)) {
            self.loopback_addresses(&group.sentinels.reachable);
        }
        for domain in Domain::ALL {
            let is_required = survive.contains(&domain);
            if domain == Domain::Zone && zones.contains("") {
                if is_required {
                    let message = "the zone of a server or sentinel is unknown".to_owned();
                    self.add(Warning, "zone-loss", message, "Set availability-zone on every server and sentinel.");
                }
                continue;
            }
            if is_required {
                self.required_replicas(all, domain, &|node| {
                    location(group, domain, &node.address, &node.info).to_owned()
                });
            }
            let Some(message) = self.outage(group, master, domain) else { continue };
            let remedy =
                format!("Spread the sentinels over at least three {}s, and the servers over two.", domain.noun());
            match domain {
                _ if is_required => self.add(Warning, loss_code(domain), message, &remedy),
                // Without every sentinel, the number of those elsewhere is unknown.
                _ if !group.sentinels.failed.is_empty() => {}
                // The layout is not to blame for a replica that is down.
                _ if group.servers.replicas_of(master).any(|replica| !replica.is_link_up()) => {}
                Domain::Host if !is_one_machine => self.add(Warning, "single-host", message, &remedy),
                Domain::Zone if zones.len() > 1 => self.add(Notice, "single-host", message, &remedy),
                _ => {}
            }
        }
    }

    /// Describes why no failover would follow the loss of the master's host or zone.
    fn outage(&self, group: &Group, master: &Node, domain: Domain) -> Option<String> {
        let lost = location(group, domain, &master.address, &master.info);
        let mut survivors = Vec::from_iter(&group.sentinels.reachable);
        survivors.retain(|sentinel| location(group, domain, &sentinel.address, &sentinel.info) != lost);
        let mut replicas = Vec::from_iter(group.servers.replicas_of(master));
        replicas.retain(|replica| location(group, domain, &replica.address, &replica.info) != lost);
        let has_candidate = |sentinel: &&Sentinel| replicas.iter().any(|replica| self.would_promote(sentinel, replica));
        let consequence = if survivors.iter().all(|sentinel| survivors.len() < sentinel.votes_needed()) {
            format!("{} of {} sentinels, too few for a failover", survivors.len(), group.sentinels.count())
        } else if !survivors.iter().any(has_candidate) {
            "no replica to promote".to_owned()
        } else {
            return None;
        };
        Some(format!("losing the master's {} {lost:?} leaves {consequence}", domain.noun()))
    }

    /// In a group on several machines, a loopback address means a different server to each sentinel and client.
    fn loopback_addresses(&mut self, sentinels: &[Sentinel]) {
        let uses_loopback = |sentinel: &&Sentinel| {
            let mut records = sentinel.replicas.iter().chain(&sentinel.peers).chain([&sentinel.master]);
            records.any(|record| is_local(record.fields.text("ip")))
        };
        if let Some(observers) = named(sentinels.iter().filter(uses_loopback)) {
            let message =
                format!("the group spans several hosts, but a node is known to {observers} by a loopback address");
            let remedy = "Use addresses that every host can reach in `sentinel monitor` and replicaof.";
            self.add(Warning, "no-failover", message, remedy);
        }
    }
}

fn locations(group: &Group, domain: Domain) -> BTreeSet<&str> {
    let servers = group.servers.reachable().map(|node| location(group, domain, &node.address, &node.info));
    let sentinels =
        group.sentinels.reachable.iter().map(|sentinel| location(group, domain, &sentinel.address, &sentinel.info));
    servers.chain(sentinels).collect()
}

/// A node's host or zone. A node without a zone has that of a server on its host, or else an empty one.
fn location<'a>(group: &'a Group, domain: Domain, address: &'a Address, info: &'a Fields) -> &'a str {
    match domain {
        Domain::Host if matches!(address.host.as_str(), "127.0.0.1" | "::1") => "localhost",
        Domain::Host => &address.host,
        Domain::Zone => {
            let neighbors = group.servers.reachable().filter(|node| node.address.host == address.host);
            let infos = std::iter::once(info).chain(neighbors.map(|node| &node.info));
            infos.map(|info| info.text("availability_zone")).find(|zone| !zone.is_empty()).unwrap_or_default()
        }
    }
}
