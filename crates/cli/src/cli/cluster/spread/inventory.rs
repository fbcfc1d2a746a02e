//! The nodes behind a layout, with the memory and users that decide which masters each of them could replace.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use indicatif::HumanBytes;

use crate::admin::Result;
use crate::admin::client::Client;
use crate::admin::placement::Server;
use crate::admin::settings::Settings;
use crate::admin::survey::{Node, Survey};

pub(super) struct Inventory<'a> {
    pub(super) survey: &'a Survey,
    by_id: BTreeMap<&'a str, Entry<'a>>,
}

struct Entry<'a> {
    node: &'a Node,
    settings: Result<Settings<'a>>,
}

impl<'a> Inventory<'a> {
    pub(super) async fn take(client: &Client, survey: &'a Survey) -> Inventory<'a> {
        let query = async |node: &'a Node| {
            let settings = match node.require_reachable() {
                Ok(()) => Settings::fetch(client, node).await,
                Err(error) => Err(error),
            };
            (node.id(), Entry { node, settings })
        };
        Inventory { survey, by_id: join_all(survey.nodes.iter().map(query)).await.into_iter().collect() }
    }

    /// The node of a server in the survey's layout.
    pub(super) fn node(&self, server: &Server<'_>) -> &'a Node {
        self.by_id[server.id].node
    }

    pub(super) fn settings(&self, server: &Server<'_>) -> Result<&Settings<'a>> {
        self.by_id[server.id].settings.as_ref().map_err(Clone::clone)
    }

    pub(super) fn is_fit(&self, master: &Server<'_>, replica: &Server<'_>) -> bool {
        self.deficiency(master, replica).is_none()
    }

    /// Why `replica` would evict keys or reject clients as the successor of `master`, if it would.
    pub(super) fn deficiency(&self, master: &Server<'_>, replica: &Server<'_>) -> Option<String> {
        let Entry { node: master, settings: expected } = &self.by_id[master.id];
        let Entry { node: replica, settings: actual } = &self.by_id[replica.id];
        let is_own_master = replica.member.replicates(&master.member);
        let relation = if is_own_master { "its master" } else { "the master" };
        if limit(replica, "maxmemory") < limit(master, "maxmemory") {
            return Some(format!("it has less maxmemory than {relation} {}", master.address));
        }
        if !is_own_master && may_be_elected_before_sync(replica) {
            let (product, version) = replica.product();
            return Some(format!(
                "it runs {product} {version}; if {} failed during the sync, it could be elected without that \
                 master's data. Add an empty node with `russet cluster add-node --replica-of` instead",
                master.address
            ));
        }
        if !is_own_master && let Some(obstacle) = sync_obstacle(master, replica) {
            return Some(obstacle);
        }
        // If the users cannot be read, a failover's plan warns that they were not compared, and a move is refused.
        let users = &actual.as_ref().ok()?.users.0;
        let missing = expected.as_ref().ok()?.users.0.keys().find(|name| !users.contains_key(*name))?;
        Some(format!("it lacks the user {missing:?} of {relation} {}", master.address))
    }
}

/// Could this replica win an election in a new shard before its first sync there? Redis does so even against a synced
/// replica, which then discards the shard's data. Only Russet and Valkey 9 are known not to.
fn may_be_elected_before_sync(replica: &Node) -> bool {
    match replica.product() {
        ("Russet", _) => false,
        ("Valkey", version) => version.starts_with("7.") || version.starts_with("8."),
        _ => true,
    }
}

/// Why `replica` might be unable to load the data of `master`, which it does not follow yet.
fn sync_obstacle(master: &Node, replica: &Node) -> Option<String> {
    let mut needed = master.info.data_memory();
    let mut available = limit(replica, "process_memory_limit").min(limit(replica, "total_system_memory"));
    let saved = master.info.number("compression_saved_bytes");
    if saved > 0 && !replica.compresses_values() {
        // Without compression, the master's data can exceed an equal `maxmemory`.
        needed = needed.saturating_add(saved);
        available = available.min(limit(replica, "maxmemory"));
    }
    if needed > available {
        let [needed, available] = [needed, available].map(HumanBytes);
        return Some(format!("it is limited to {available}, and the data of {} need {needed}", master.address));
    }
    // Russet loads the data of Redis and Valkey. Between other versions, that depends on the data.
    let (product, version) = replica.product();
    let is_compatible =
        master.product() == (product, version) || (product == "Russet" && master.product().0 != "Russet");
    (!is_compatible).then(|| format!("it runs {product} {version}, and may not load the data of {}", master.address))
}

/// The value of an INFO field in which zero means no limit.
fn limit(node: &Node, field: &str) -> u64 {
    match node.info.number(field) {
        0 => u64::MAX,
        bytes => bytes,
    }
}
