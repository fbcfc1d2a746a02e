//! Checks for conditions that make a node refuse writes, now or after its promotion. They mirror the admission checks
//! in `dispatch`.

use super::Checker;
use super::Severity::{Critical, Warning};
use crate::settings::{ReplicaKind, RequiredReplicas, Settings};
use crate::survey::Node;

impl Checker<'_> {
    pub(super) fn writes(&mut self, all: &[&Settings<'_>]) {
        for node in self.survey.reachable() {
            let config = all.iter().find(|settings| settings.node.id() == node.id()).map(|settings| &settings.config);
            // INFO stands in for directives that cannot be read.
            let value = |name: &str| {
                config
                    .and_then(|config| config.0.get(name))
                    .map_or(node.info.text(&name.replace('-', "_")), String::as_str)
            };
            let number = |name| value(name).parse().unwrap_or(node.info.number(name));
            let evictable = node.info.evictable_keys(value("maxmemory-policy"), value("maxmemory-exempt-databases"));
            if evictable == 0 {
                self.memory(node, number("maxmemory"));
            }
            self.clients(node, number("maxclients"));
        }
        for settings in all {
            self.min_replicas(settings);
        }
    }

    fn memory(&mut self, Node { address, info, .. }: &Node, maxmemory: u64) {
        for (used, bytes, limit) in [
            (info.data_memory(), maxmemory, "maxmemory"),
            (info.number("used_memory_rss"), info.number("process_memory_limit"), "its process's memory limit"),
        ] {
            if let Some(percent) = percent_if_nearly_full(used, bytes) {
                let message = format!("{address} uses {percent} % of {limit} and cannot evict");
                let last_resort = if self.is_cluster { "add a shard" } else { "delete keys" };
                self.add(
                    Warning,
                    "memory",
                    message,
                    &format!("Raise {limit}, set maxmemory-policy, or {last_resort}."),
                );
            }
        }
    }

    fn clients(&mut self, node: &Node, maxclients: u64) {
        let address = &node.address;
        let info = &node.info;
        if info.text("paused_reason") == "client_pause" {
            let seconds = info.number("paused_timeout_milliseconds").div_ceil(1000);
            let message = format!("CLIENT PAUSE blocks writes on {address} for another {seconds} s");
            self.add(Warning, "paused", message, "Wait, or run CLIENT UNPAUSE on that node.");
        }
        // Count the master's clients too, because a promoted replica inherits them.
        let inherited = self.survey.master_of(node).map_or(0, |master| master.info.number("connected_clients"));
        let count = info.number("connected_clients").max(inherited).saturating_add(info.number("cluster_connections"));
        if let Some(percent) = percent_if_nearly_full(count, maxclients) {
            let clients = if self.is_cluster { "the clients of its shard" } else { "the clients" };
            let message = format!("{clients} need {percent} % of maxclients on {address}");
            self.add(Warning, "maxclients", message, "Raise maxclients and the limit on open files.");
        }
    }

    fn min_replicas(&mut self, settings: &Settings<'_>) {
        let survey = self.survey;
        let node = settings.node;
        let master = survey.master_of(node).unwrap_or(node);
        if master.member.slots.is_empty() || node.member.has_flag("nofailover") && !node.member.is_master() {
            return;
        }
        // INFO has these counts only while the directives are in effect.
        let online = node.online_replicas().len() as u64;
        let good = node.info.text("min_slaves_good_slaves").parse().unwrap_or(online);
        let in_sync =
            node.sync_state().map_or(online, |_| node.info.text("sync_replication_set").matches(',').count() as u64);
        for RequiredReplicas { directive, kind, count: required } in settings.required_replicas() {
            let present = if kind == ReplicaKind::Connected { good } else { in_sync };
            let (severity, refuses, available) = match node.member.is_master() {
                true => (Critical, "refuses writes", present),
                false => (
                    Warning,
                    "would refuse writes after replacing its master",
                    survey.replicas_of(master).count().saturating_sub(1) as u64,
                ),
            };
            if available < required {
                let message =
                    format!("{} {refuses}: {directive} is {required}, with {available} available", node.address);
                let scope = if self.is_cluster { " to the shard" } else { "" };
                self.add(severity, "min-replicas", message, &format!("Add a replica{scope}, or lower {directive}."));
            }
        }
    }
}

fn percent_if_nearly_full(used: u64, limit: u64) -> Option<u64> {
    used.saturating_mul(100).checked_div(limit).filter(|percent| *percent >= 90)
}
