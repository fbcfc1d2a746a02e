//! Determines whether one node would accept a new connection from another. An established link proves nothing, because
//! it survives a password change. The answer is computed from the settings of both nodes, so no secret is sent
//! anywhere.

use std::net::IpAddr;

use super::client::Fields;
use super::settings::{Settings, missing_rules, writes_every_key};

#[derive(Clone, Copy, PartialEq)]
pub enum Purpose {
    Replication,
    Proxy,
    EmptySlotMigration,
    SlotMigration,
}

/// Describes each connection between these nodes that a failover or a proxy port needs, and that would fail.
pub fn obstacles(all: &[&Settings<'_>]) -> Vec<String> {
    let shard = |settings: &Settings<'_>| {
        settings.node.member.master_id.clone().unwrap_or_else(|| settings.node.id().to_owned())
    };
    let mut found = Vec::new();
    // Nodes with equal credentials get the same result, so the proxy connections of only two such nodes are checked.
    // Two are needed because a node is not checked against itself.
    let mut proxies: Vec<&Settings<'_>> = Vec::new();
    for from in all {
        let peers = || all.iter().filter(|to| to.node.id() != from.node.id());
        let own_shard = shard(from);
        found.extend(
            peers().filter(|to| shard(to) == own_shard).filter_map(|to| obstacle(from, to, Purpose::Replication)),
        );
        let alike = proxies
            .iter()
            .filter(|other| other.masteruser() == from.masteruser() && other.masterauth == from.masterauth);
        if ["proxy-port", "tls-proxy-port"].iter().any(|port| from.config.number(port) != 0) && alike.count() < 2 {
            proxies.push(from);
            found.extend(peers().filter_map(|to| obstacle(from, to, Purpose::Proxy)));
        }
    }
    found
}

pub fn obstacle(from: &Settings<'_>, to: &Settings<'_>, purpose: Purpose) -> Option<String> {
    let action = match purpose {
        Purpose::Replication => "replicate from",
        Purpose::Proxy => "forward requests to",
        Purpose::EmptySlotMigration | Purpose::SlotMigration => "migrate slots to",
    };
    Some(format!("{} could not {action} {}: {}", from.node.address, to.node.address, cause(from, to, purpose)?))
}

/// What a cluster with nodes of Redis or Valkey needs, because those cannot use `cluster-bus-secret`.
pub const MIXED_BUS_REMEDY: &str = "Redis and Valkey cannot use cluster-bus-secret. Use tls-cluster on all nodes. \
    Otherwise let a firewall admit only the nodes to the bus ports, and give Russet's nodes \
    `cluster-bus-port-protected-mode no` and `cluster-bus-require-auth no`.";

pub(super) fn is_bus_authenticated(config: &Fields) -> bool {
    config.text("tls-cluster") == "yes" || config.text("cluster-bus-require-auth") == "yes"
}

/// Whether another machine could join the cluster through this node without credentials.
pub fn is_bus_exposed(config: &Fields) -> bool {
    let is_loopback = |host: &str| host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    let mut hosts = config.text("bind").split(' ').map(|bind| bind.trim_start_matches('-'));
    !is_bus_authenticated(config) && !hosts.all(is_loopback)
}

/// Whether the cluster bus secrets of these two nodes allow them to connect.
pub fn shares_bus_secret(one: &Fields, other: &Fields) -> bool {
    const SECRETS: [&str; 2] = ["cluster-bus-secret", "cluster-bus-previous-secret"];
    let mut secrets = SECRETS.iter().map(|name| one.text(name)).filter(|secret| !secret.is_empty());
    secrets.any(|secret| SECRETS.iter().any(|name| other.text(name) == secret))
        || [one, other].iter().all(|config| !config.text("cluster-bus-require-auth").eq_ignore_ascii_case("yes"))
}

fn cause(from: &Settings<'_>, to: &Settings<'_>, purpose: Purpose) -> Option<String> {
    // A Russet target does not check the migrated writes against the user's rules.
    let checks_writes = purpose == Purpose::SlotMigration && to.node.product().0 != "Russet";
    let (tls_directive, commands): (_, &[&str]) = match purpose {
        Purpose::Replication => ("tls-replication", &["psync", "replconf"]),
        Purpose::Proxy => ("tls-cluster", &["_proxy|hello", "acl|setuser"]),
        Purpose::SlotMigration if checks_writes => ("tls-cluster", &["cluster|syncslots", "restore", "set", "del"]),
        Purpose::SlotMigration | Purpose::EmptySlotMigration => ("tls-cluster", &["cluster|syncslots"]),
    };
    let uses_tls = from.is_enabled(tls_directive);
    let has_password = !from.masterauth.is_empty();
    let port = if uses_tls { "tls-port" } else { "port" };
    if to.config.number(port) == 0 {
        return Some(format!("{tls_directive} selects {port}, which is disabled"));
    }
    let is_open = to.user("default").is_some_and(|user| user.no_password);
    if is_open
        && to.is_enabled("protected-mode")
        && to.node.member.address.host.parse().is_ok_and(|ip: IpAddr| !ip.is_loopback())
    {
        return Some("protected-mode admits only loopback clients".to_owned());
    }
    if uses_tls && !has_password && to.has_certificate_login() {
        return None;
    }
    let name = if has_password { from.masteruser() } else { "default" };
    let Some(user) = to.user(name) else { return Some(format!("masteruser {name:?} does not exist")) };
    if !user.admits(&from.masterauth) {
        return Some(match (has_password, user.is_on) {
            (false, _) => "masterauth is not set".to_owned(),
            (true, false) => format!("user {name:?} is disabled"),
            (true, true) => format!("masterauth is not a password of user {name:?}"),
        });
    }
    if has_password && is_open && from.config.text("masteruser").is_empty() {
        return Some("masterauth is set, but the default user has no password".to_owned());
    }
    let keys = (checks_writes && !writes_every_key(&user)).then(|| "~*".to_owned());
    let missing: Vec<String> = missing_rules(&user, commands).into_iter().chain(keys).collect();
    (!missing.is_empty()).then(|| format!("user {name:?} lacks {}", missing.join(" ")))
}
