//! Finds a master and its replicas by following INFO.

use std::collections::BTreeSet;

use futures_util::future::join_all;

use super::{ADDRESSES_MAX, reported_address};
use crate::Result;
use crate::address::Address;
use crate::client::{Client, Fields};
use crate::survey::{Node, Survey};
use crate::topology::Member;

/// A replica acknowledges every second.
const ACK_AGE_SECONDS_MAX: u64 = 2;

pub(crate) enum Search {
    /// Starts at any server, and covers its whole tree of replicas.
    FromAnyServer,
    /// Starts at the master that sentinels name, and covers its direct replicas and the servers that they know.
    FromMaster { known: Vec<Address> },
}

/// Returns one shard: exactly one node is the master, and all others count as its replicas, whatever they report.
/// A replica that no sentinel may promote has the flag `nofailover`.
pub(crate) async fn survey_servers(client: &Client, start: &Address, search: Search) -> Survey {
    let (master, mut pending, has_sentinels) = match search {
        Search::FromAnyServer => {
            let (master, chain) = find_master(client, start).await;
            (master, chain, false)
        }
        Search::FromMaster { known } => (query(client, start).await, known, true),
    };
    // The master's addresses for its replicas come first, so that they prevail over other names of the same servers.
    pending.splice(..0, listed_replicas(&master));
    let mut queried = BTreeSet::from([master.address.clone()]);
    let master_id = master.id().to_owned();
    let mut nodes = vec![master];
    while !pending.is_empty() {
        let mut addresses = std::mem::take(&mut pending);
        addresses.retain(|address| queried.len() < ADDRESSES_MAX && queried.insert(address.clone()));
        let queries: Vec<_> = addresses.iter().map(|address| query(client, address)).collect();
        for mut node in join_all(queries).await {
            if nodes.iter().any(|known| known.id() == node.id()) {
                continue;
            }
            if !has_sentinels {
                pending.extend(listed_replicas(&node));
            }
            node.member.demote(&master_id);
            if !has_sentinels || node.info.text("slave_priority") == "0" {
                node.member.add_flag("nofailover");
            }
            nodes.push(node);
        }
    }
    nodes.sort_by(|one, other| one.address.cmp(&other.address));
    Survey { nodes }
}

/// Surveys one server without contacting its master or its replicas.
pub(crate) async fn survey_alone(client: &Client, address: &Address) -> Result<Survey> {
    let mut node = query(client, address).await;
    node.require_reachable()?;
    if node.info.text("role") == "slave" {
        node.member.demote("unknown");
    }
    Ok(Survey { nodes: vec![node] })
}

/// The addresses of a server's direct replicas, also of those in a full sync. Backup tools have no port, and are
/// omitted.
pub fn listed_replicas(node: &Node) -> Vec<Address> {
    let addresses = node.replica_lines().map(|replica| replica.address);
    addresses.filter_map(|listed| reported_address(&node.address, &listed.host, &listed.port.to_string())).collect()
}

/// Does `master` list a replica at `address` that has just acknowledged?
pub(crate) fn has_live_replica(master: &Node, address: &Address) -> bool {
    let mut live = master.replica_lines().filter(|line| line.is_online && line.lag_seconds <= ACK_AGE_SECONDS_MAX);
    live.any(|line| {
        reported_address(&master.address, &line.address.host, &line.address.port.to_string()).as_ref() == Some(address)
    })
}

fn listed_master(node: &Node) -> Option<Address> {
    reported_address(&node.address, node.info.text("master_host"), node.info.text("master_port"))
}

/// Follows a chain of replicas to a master, to an unreachable server, or once around a cycle. Also returns the
/// addresses of the replicas on the way.
pub(crate) async fn find_master(client: &Client, start: &Address) -> (Node, Vec<Address>) {
    let mut chain = Vec::new();
    let mut node = query(client, start).await;
    while let Some(next) = listed_master(&node)
        && !chain.contains(&next)
        && chain.len() < ADDRESSES_MAX
    {
        chain.push(node.address);
        node = query(client, &next).await;
    }
    (node, chain)
}

/// The node's ID is its run ID, or its address if that is unknown.
async fn query(client: &Client, address: &Address) -> Node {
    let (info, error) = match client.fields(address, &["INFO"]).await {
        Ok(info) => (info, None),
        Err(error) => (Fields::default(), Some(error)),
    };
    let mut member = Member::standalone(address);
    member.id = info.0.get("run_id").cloned().unwrap_or_else(|| address.to_string());
    Node { address: address.clone(), member, error, info, view: Vec::new(), migrations: Vec::new() }
}
