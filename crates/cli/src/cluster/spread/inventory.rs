//! The nodes behind a layout, with the memory and users that decide which masters each of them could replace.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use indicatif::HumanBytes;

use crate::admin::{Capacity, Client, Node, Result, Server, Settings, Survey};
use crate::cluster::early_election;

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
        if Capacity::of(&replica.info).maxmemory < Capacity::of(&master.info).maxmemory {
            return Some(format!("it has less maxmemory than {relation} {}", master.address));
        }
        if let Some(shortage) = memory_shortage(master, replica) {
            return Some(shortage);
        }
        if !is_own_master && early_election::may_beat_synced_replica(replica) {
            return Some(early_election::describe_move(replica, master));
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

/// Why `replica` could not keep the data of `master` after a promotion.
fn memory_shortage(master: &Node, replica: &Node) -> Option<String> {
    let capacity = Capacity::of(&replica.info);
    let saved_bytes = if replica.compresses_values() { 0 } else { master.info.number("compression_saved_bytes") };
    let needed = match replica.member.replicates(&master.member) {
        true => replica.info.data_memory(),
        false => master.info.data_memory().saturating_add(saved_bytes),
    };
    // A master that is full can exceed the estimate. A replica of the same size is no worse than that master.
    let is_as_large = saved_bytes == 0 && capacity.at_best().process_bytes >= Capacity::of(&master.info).process_bytes;
    if is_as_large || needed <= capacity.process_bytes {
        return None;
    }
    Some(format!(
        "its process's memory limit leaves {}, and the data of {} need {}",
        HumanBytes(capacity.process_bytes),
        master.address,
        HumanBytes(needed)
    ))
}

/// Why `replica` might be unable to load the data of `master`, which it does not follow yet.
fn sync_obstacle(master: &Node, replica: &Node) -> Option<String> {
    let mut needed = master.info.data_memory();
    let mut available = match replica.info.number("total_system_memory") {
        0 => u64::MAX,
        bytes => bytes,
    };
    let saved = master.info.number("compression_saved_bytes");
    if saved > 0 && !replica.compresses_values() {
        // Without compression, the master's data can exceed an equal `maxmemory`.
        needed = needed.saturating_add(saved);
        available = available.min(Capacity::of(&replica.info).maxmemory);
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
