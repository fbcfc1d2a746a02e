//! Failures and failovers as this node has observed them, found by comparing successive views of the topology.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use serde::Serialize;

use super::prometheus::attribute;
use crate::address::Address;
use crate::cluster::NodeFlags;
use crate::state::Server;

const EVENTS_MAX: usize = 200;

#[derive(Default)]
pub(super) struct Timeline {
    /// The events, newest first.
    pub(super) events: VecDeque<Event>,
    pub(super) failovers: u64,
    /// The last observed state of each node, by node ID, or by master name on a sentinel.
    view: BTreeMap<String, Observed>,
}

#[derive(Clone, Serialize)]
pub(super) struct Event {
    unix_ms: i64,
    kind: &'static str,
    message: String,
}

#[derive(PartialEq)]
struct Observed {
    address: String,
    /// The address of a replica's master.
    master: Option<String>,
    is_failed: bool,
}

impl Timeline {
    pub(super) fn advance(previous: Option<&Arc<Timeline>>, server: &Server, myself: &Address) -> Arc<Timeline> {
        let view = observe(server, myself);
        let Some(previous) = previous else { return Arc::new(Timeline { view, ..Timeline::default() }) };
        if previous.view == view {
            return previous.clone();
        }
        let mut events = previous.events.clone();
        let mut failovers = previous.failovers;
        let mut changes = changes(&previous.view, &view, server.sentinel.is_some());
        // List failures first, because a failure and its failover may be observed in the same interval.
        changes.sort_by_key(|(kind, _)| *kind != "failure");
        for (kind, message) in changes {
            failovers += u64::from(kind == "failover");
            events.push_front(Event { unix_ms: server.now.unix().0, kind, message });
        }
        events.truncate(EVENTS_MAX);
        Arc::new(Timeline { events, failovers, view })
    }
}

fn changes(
    before: &BTreeMap<String, Observed>,
    after: &BTreeMap<String, Observed>,
    is_sentinel: bool,
) -> Vec<(&'static str, String)> {
    let mut changes = Vec::new();
    for (id, node @ Observed { address, .. }) in after {
        let Some(old) = before.get(id) else {
            changes.push(("membership", format!("{address} joined")));
            continue;
        };
        if is_sentinel && old.address != *address {
            changes.push(("failover", format!("{address} replaced {} as master of {id}", old.address)));
            continue;
        }
        match (old.is_failed, node.is_failed) {
            (false, true) => changes.push(("failure", format!("{address} failed"))),
            (true, false) => changes.push(("recovery", format!("{address} is reachable again"))),
            _ => {}
        }
        match (&old.master, &node.master) {
            // This is not a failover: CLUSTER RESET turns a replica into a master that knows no other node.
            (Some(_), None) if before.len() > 1 && after.len() == 1 => {}
            (Some(master), None) => changes.push(("failover", format!("{address} replaced {master} as master"))),
            (_, Some(master)) if old.master != node.master => {
                changes.push(("role", format!("{address} replicates {master}")))
            }
            _ => {}
        }
    }
    let removed = before.iter().filter(|(id, _)| !after.contains_key(*id));
    changes.extend(removed.map(|(_, node)| ("membership", format!("{} was removed", node.address))));
    changes
}

fn observe(server: &Server, myself: &Address) -> BTreeMap<String, Observed> {
    let mut view = BTreeMap::new();
    if let Some(cluster) = &server.cluster {
        let address = |node| {
            let host = cluster.client_ip(node, Default::default()).to_owned();
            Address { host, port: cluster.client_port(node, server.config.tls_cluster) }.to_string()
        };
        for (_, node) in cluster.nodes().iter().filter(|(_, node)| !node.flags.has(NodeFlags::HANDSHAKE)) {
            let master = node.master.and_then(|key| cluster.nodes().get(key));
            let master = node.is_replica().then(|| master.map_or_else(|| "an unknown node".to_owned(), address));
            view.insert(
                node.id.to_string(),
                Observed { address: address(node), master, is_failed: node.flags.has(NodeFlags::FAIL) },
            );
        }
    } else if let Some(sentinel) = &server.sentinel {
        for (_, line) in sentinel.info_text().lines().filter_map(|line| line.strip_prefix("master")?.split_once(':')) {
            let [name, address, status] = ["name", "address", "status"].map(|name| attribute(line, name).to_owned());
            view.insert(name, Observed { address, master: None, is_failed: status != "ok" });
        }
    } else {
        let master = server.replication.master.as_ref().map(|master| format!("{}:{}", master.host, master.port));
        view.insert(String::new(), Observed { address: myself.to_string(), master, is_failed: false });
    }
    view
}
