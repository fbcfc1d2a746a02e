//! Finds and queries a deployment without cluster mode: a master, its replicas and their sentinels. The servers are
//! presented as the survey of one shard, so that the checks of a cluster apply to them. Deliberately absent: any
//! judgement. Called by `check`, `restore`, the relay and the chart's pods.

mod current_master;
mod hello;
mod sentinels;
mod servers;

use super::address::Address;
use super::client::Client;
use super::survey::{Node, Survey};
pub use current_master::CurrentMaster;
pub(super) use hello::{announced_sentinels, hello_subscribers};
pub(super) use sentinels::{Instance, Sentinel, Sentinels, master_names};
pub use servers::listed_replicas;
pub(super) use servers::{Search, find_master, has_live_replica, survey_alone, survey_servers};

/// The most addresses of servers, and of sentinels, that are queried for one master. Further addresses are ignored.
const ADDRESSES_MAX: usize = 256;

/// Sentinels have their own users, and therefore their own client.
#[derive(Clone, Copy)]
pub struct Clients<'a> {
    pub servers: &'a Client,
    pub sentinels: &'a Client,
}

/// The sentinels that monitor one master name, and their servers.
pub(super) struct Group {
    pub(super) sentinels: Sentinels,
    pub(super) servers: Survey,
    /// A server that a sentinel names, but that may not be contacted. If it is their master, they are left out.
    pub(super) untrusted: Option<Address>,
}

impl Group {
    /// Starts from the sentinels at `seeds`. Also includes `server`, even if the sentinels do not know it.
    /// If `trusted` is given, the sentinels cannot cause a connection to any other server.
    pub(super) async fn survey(
        clients: Clients<'_>,
        name: &str,
        seeds: Vec<Address>,
        server: Option<&Address>,
        trusted: Option<&Survey>,
    ) -> Group {
        let mut sentinels = Sentinels::default();
        sentinels.discover(clients.sentinels, name, seeds).await;
        let instances =
            sentinels.reachable.iter().flat_map(|sentinel| sentinel.replicas.iter().chain([&sentinel.master]));
        let named_master = sentinels.master_address();
        let mut master = None;
        let mut known = Vec::new();
        let mut untrusted = None;
        for instance in instances {
            let Some(address) = contact_address(instance, trusted) else {
                untrusted = untrusted.or_else(|| instance.address.clone());
                continue;
            };
            if instance.address == named_master {
                master = Some(address.clone());
            }
            known.push(address);
        }
        let Some(master) = master else {
            if untrusted.is_some() {
                sentinels = Sentinels::default();
            }
            let servers = match server {
                Some(server) => survey_servers(clients.servers, server, Search::FromAnyServer).await,
                None => Survey { nodes: Vec::new() },
            };
            return Group { sentinels, servers, untrusted };
        };
        known.extend(server.cloned());
        let servers = survey_servers(clients.servers, &master, Search::FromMaster { known }).await;

        // Sentinels that share an ID ignore each other, but the master still counts their subscriptions. If the user
        // may not listen, the known sentinels are judged alone.
        if servers.masters().all(|node| node.error.is_none())
            && let Ok(subscribers) = hello_subscribers(clients.servers, &master).await
            && subscribers > sentinels.count()
            && let Ok(mut announced) = announced_sentinels(clients.servers, &master, subscribers).await
        {
            sentinels.discover(clients.sentinels, name, announced.remove(name).unwrap_or_default()).await;
        }
        Group { sentinels, servers, untrusted }
    }

    /// The master that the sentinels name. None if no sentinel could be queried.
    pub(super) fn master(&self) -> Option<&Node> {
        if self.sentinels.reachable.is_empty() {
            return None;
        }
        self.servers.masters().next()
    }
}

/// The address at which to query a server that a sentinel names. None if `trusted` lacks that server.
fn contact_address(instance: &Instance, trusted: Option<&Survey>) -> Option<Address> {
    let named = instance.address.as_ref()?;
    let Some(trusted) = trusted else { return Some(named.clone()) };
    // A sentinel may know the same process by another name.
    let node = trusted.nodes.iter().find(|node| node.address == *named || node.id() == instance.id())?;
    Some(node.address.clone())
}

pub(super) fn is_local(host: &str) -> bool {
    host == "localhost" || host.parse().is_ok_and(|ip: std::net::IpAddr| ip.is_loopback())
}

/// The address at which to contact a node that `reporter` lists. A loopback address means the reporter's machine.
fn reported_address(reporter: &Address, host: &str, port: &str) -> Option<Address> {
    let host = if is_local(host) && !is_local(&reporter.host) { &reporter.host } else { host };
    format!("{host}:{port}").parse().ok()
}
