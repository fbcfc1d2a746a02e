//! A survey as a serializable summary. The field names are the output of `russet cluster status --json`.

use serde::Serialize;

use super::address::Address;
use super::migration::Migration;
use super::placement::Domain;
use super::survey::{Node, Survey};
use super::survival::Survival;

#[derive(Debug, Serialize)]
pub struct Status {
    /// `ok`; `degraded` if a node has another state; `down` if some slots are not served.
    pub state: &'static str,
    pub keys: u64,
    pub(crate) uncovered_slots: usize,
    pub shards: Vec<Shard>,
    pub migrations: Vec<Migration>,
    /// The judgements for the loss of a host and of a zone.
    pub(crate) survival: [Survival; 2],
}

#[derive(Debug, Serialize)]
pub struct Shard {
    pub slot_count: usize,
    /// The shard's slots, as inclusive ranges.
    pub(crate) slots: Vec<(usize, usize)>,
    /// The shard's nodes, master first. A replica whose master is unknown forms its own shard.
    pub nodes: Vec<NodeStatus>,
}

#[derive(Debug, Serialize)]
pub struct NodeStatus {
    pub id: String,
    pub address: Address,
    pub hostname: Option<String>,
    /// The node's `availability-zone`. Null if it is not set, or if the node is unreachable.
    pub zone: Option<String>,
    pub role: &'static str,
    /// `ok`, `unreachable`, `loading`, `link-down`, `cluster-down`, `shard-down` or `out-of-sync`.
    pub state: &'static str,
    pub(crate) error: Option<String>,
    pub version: Option<String>,
    pub keys: Option<u64>,
    pub(crate) used_memory: Option<u64>,
    /// The part of `used_memory` that counts toward `maxmemory`.
    pub data_memory: Option<u64>,
    pub maxmemory: Option<u64>,
    pub ops_per_sec: Option<u64>,
    pub lag_bytes: Option<u64>,
    /// Null unless synchronous replication is on.
    pub sync_replication: Option<SyncStatus>,
}

#[derive(Debug, Serialize)]
pub struct SyncStatus {
    /// INFO's `sync_replication_state`.
    pub state: String,
    pub(crate) reason: String,
    /// The addresses of the members of the in-sync set.
    pub set: Vec<String>,
    /// Null unless the node is a master that has committed writes recently.
    pub commit_p50_usec: Option<u64>,
    pub commit_p99_usec: Option<u64>,
}

impl Status {
    pub fn of(survey: &Survey) -> Status {
        let shard = |head: &Node| {
            let replicas = survey.replicas_of(head).filter(|_| head.member.is_master());
            Shard {
                slot_count: head.member.slots.len(),
                slots: head.member.slots.ranges().into_iter().map(|range| range.into_inner()).collect(),
                nodes: [head].into_iter().chain(replicas).map(|node| NodeStatus::of(survey, node)).collect(),
            }
        };
        let uncovered_slots = survey.uncovered_slots().len();
        let state = if uncovered_slots > 0 || survey.owners().any(|node| state_of(node) != "ok") {
            "down"
        } else if survey.nodes.iter().any(|node| state_of(node) != "ok") {
            "degraded"
        } else {
            "ok"
        };
        let exports = survey
            .masters()
            .flat_map(|node| node.migrations.iter().filter(|migration| migration.source_id == node.id()));
        Status {
            state,
            keys: survey.masters().fold(0, |sum, node| sum.saturating_add(node.info.key_count())),
            uncovered_slots,
            shards: survey.nodes.iter().filter(|node| survey.master_of(node).is_none()).map(shard).collect(),
            migrations: exports.cloned().collect(),
            survival: Domain::ALL.map(|domain| Survival::of(survey, domain)),
        }
    }
}

impl NodeStatus {
    fn of(survey: &Survey, node: &Node) -> NodeStatus {
        let info = node.error.is_none().then_some(&node.info);
        let number = |name| info.map(|info| info.number(name));
        let (product, version) = node.product();
        NodeStatus {
            id: node.id().to_owned(),
            address: node.address.clone(),
            hostname: node.member.hostname.clone(),
            zone: node.info.0.get("availability_zone").filter(|zone| !zone.is_empty()).cloned(),
            role: if node.member.is_master() { "master" } else { "replica" },
            state: state_of(node),
            error: node.error.as_ref().map(ToString::to_string),
            version: info.map(|_| format!("{product} {version}")),
            keys: info.map(|info| info.key_count()),
            used_memory: number("used_memory"),
            data_memory: info.map(|info| info.data_memory()),
            maxmemory: number("maxmemory"),
            ops_per_sec: number("instantaneous_ops_per_sec"),
            lag_bytes: survey.lag_bytes(node),
            sync_replication: SyncStatus::of(node),
        }
    }
}

impl SyncStatus {
    fn of(node: &Node) -> Option<SyncStatus> {
        let latency = |name| Some(node.info.number(name)).filter(|usec| node.member.is_master() && *usec > 0);
        Some(SyncStatus {
            state: node.sync_state()?.to_owned(),
            reason: node.info.text("sync_replication_reason").to_owned(),
            set: node.info.text("sync_replication_set").split_terminator(',').map(str::to_owned).collect(),
            commit_p50_usec: latency("sync_replication_commit_p50_usec"),
            commit_p99_usec: latency("sync_replication_commit_p99_usec"),
        })
    }
}

fn state_of(node: &Node) -> &'static str {
    match node {
        _ if node.error.is_some() => "unreachable",
        _ if node.is_loading() => "loading",
        _ if !node.member.is_master() && !node.is_link_up() => "link-down",
        _ if !node.is_cluster_up() => "cluster-down",
        _ if node.sync_state() == Some("down") => "shard-down",
        _ if node.sync_state() == Some("out-of-sync") => "out-of-sync",
        _ => "ok",
    }
}
