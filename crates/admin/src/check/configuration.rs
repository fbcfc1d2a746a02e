//! Checks the directives and users that the servers must share, and the authentication of the cluster bus.

use std::collections::{BTreeMap, BTreeSet};

use super::Severity::{Notice, Warning};
use super::{Checker, list};
use crate::peer_access::{is_bus_authenticated, is_bus_exposed};
use crate::settings::{SHARED_DIRECTIVES, SHARED_SECRETS, Settings};
use crate::survey::Node;
use crate::users::in_canonical_order;

impl Checker<'_> {
    pub(super) fn directives(&mut self, all: &[&Settings<'_>]) {
        for name in SHARED_DIRECTIVES.iter().chain(SHARED_SECRETS) {
            if !self.is_cluster && name.contains("cluster") {
                continue;
            }
            let groups = group_by(all, &|settings| settings.config.0.get(*name).cloned());
            if groups.len() > 1 {
                let describe = |(value, nodes): (&String, &Vec<&Node>)| match SHARED_SECRETS.contains(name) {
                    true => format!("one value on {}", list(nodes)),
                    false => format!("{value:?} on {}", list(nodes)),
                };
                let values: Vec<String> = groups.iter().map(describe).collect();
                let remedy = match self.is_cluster {
                    true => self.set_config_remedy(name, "VALUE"),
                    false => format!("Run `CONFIG SET {name} VALUE` and `CONFIG REWRITE` on each server."),
                };
                self.add(Warning, "config-differs", format!("{name} differs: {}", values.join("; ")), &remedy);
            }
        }
    }

    pub(super) fn users(&mut self, all: &[&Settings<'_>]) {
        let names: BTreeSet<&String> = all.iter().flat_map(|settings| settings.users.0.keys()).collect();
        for name in names {
            let groups = group_by(all, &|settings| Some(in_canonical_order(settings.users.text(name))));
            if groups.len() > 1
                && let Some(minority) = groups.values().min_by_key(|nodes| nodes.len())
            {
                let message = format!("user {name:?} differs between {} and the other nodes", list(minority));
                let remedy = match self.is_cluster {
                    true => {
                        "Users are not replicated. Compare them with `russet cluster call ADDR ACL LIST`, and \
                              correct them with `russet cluster set-user`."
                    }
                    false => "Users are not replicated. Compare them with ACL LIST, and correct them with ACL SETUSER.",
                };
                self.add(Warning, "acl-differs", message, remedy);
            }
        }
    }

    /// Outside a cluster, a replica that no sentinel promotes may have other users on purpose.
    pub(super) fn users_of_read_replicas(&mut self, all: &[&Settings<'_>]) {
        let Some(master) = all.iter().find(|settings| settings.node.member.is_master()) else { return };
        let replicas = all.iter().filter(|settings| settings.node.member.has_flag("nofailover"));
        for (name, rules) in &master.users.0 {
            let expected = in_canonical_order(rules);
            let differing = replicas.clone().filter(|replica| in_canonical_order(replica.users.text(name)) != expected);
            let nodes: Vec<&Node> = differing.map(|replica| replica.node).collect();
            if !nodes.is_empty() {
                let message = format!("the master's user {name:?} is missing or different on {}", list(&nodes));
                let remedy = "Users are not replicated. If that user's clients read there, or would move there after \
                              a promotion, compare the users with ACL LIST, and correct them with ACL SETUSER.";
                self.add(Notice, "acl-differs", message, remedy);
            }
        }
    }

    pub(super) fn bus(&mut self, all: &[&Settings<'_>]) {
        let mut open = Vec::new();
        let mut severity = Notice;
        for settings in all.iter().filter(|settings| !is_bus_authenticated(&settings.config)) {
            open.push(settings.node);
            if is_bus_exposed(&settings.config) {
                severity = Warning;
            }
        }
        if open.is_empty() {
            return;
        }
        let remedy = if all.iter().any(|settings| settings.node.product().0 != "Russet") {
            "Redis and Valkey cannot use cluster-bus-secret. Use tls-cluster on all nodes, or let a firewall admit only \
             the nodes to the bus ports."
                .to_owned()
        } else {
            format!(
                "Choose a random secret. {} Wait until INFO reports cluster_bus_unauthenticated_links:0 on every node. \
                 {} Alternatively, use tls-cluster.",
                self.set_config_remedy("cluster-bus-secret", "SECRET"),
                self.set_config_remedy("cluster-bus-require-auth", "yes cluster-bus-port-protected-mode yes"),
            )
        };
        self.add(severity, "open-bus", format!("the cluster bus is not authenticated on {}", list(&open)), &remedy);
    }
}

fn group_by<'a>(
    all: &[&Settings<'a>],
    value_of: &dyn Fn(&Settings<'a>) -> Option<String>,
) -> BTreeMap<String, Vec<&'a Node>> {
    let mut groups: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for settings in all {
        if let Some(value) = value_of(settings) {
            groups.entry(value).or_default().push(settings.node);
        }
    }
    groups
}
