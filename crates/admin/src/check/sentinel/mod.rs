//! Looks for obstacles to the next failover of a Sentinel group. Any sentinel may be elected to lead it, so each one
//! must be able to. Whatever the user may not read is a warning here. Deliberately absent: the checks of each server
//! (`servers`). Called by `deployment`.

mod addresses;
mod candidates;
mod clients;
mod election;
mod monitored_replica;
mod peer_logins;
mod placement;
mod server_access;

use std::collections::BTreeMap;

use futures_util::future::{join, join_all};

use super::Severity::{Notice, Warning};
use super::restore::check_restore_unless_denied;
use super::write_probe::probe_writes;
use super::{Checker, Finding};
use crate::group::{Clients, Group, Sentinel};
use crate::placement::Domain;
use crate::settings::Settings;
pub(super) use clients::check_muted_sentinels;
use monitored_replica::actual_master;
use peer_logins::PeerLogin;
use server_access::ServerAccess;

/// A sentinel's settings for one master that no command reports.
#[derive(Default)]
pub struct SentinelConfig {
    pub auth_user: String,
    pub auth_pass: Vec<u8>,
    /// The new name of each renamed command, by its original name in upper case.
    pub renamed: BTreeMap<String, String>,
}

pub(super) async fn check_group(
    clients: Clients<'_>,
    group: &Group,
    config: Option<&SentinelConfig>,
    survive: &[Domain],
) -> Vec<Finding> {
    let Group { servers, sentinels, untrusted } = group;
    let mut checker = Checker::of_servers(servers);
    if let Some(actual) = actual_master(clients.servers, group).await {
        // The other remedies would treat the replica as a master.
        checker.monitored_replica(group, &actual);
        checker.election(sentinels);
        checker.agreement(sentinels);
        return checker.findings;
    }
    let config_name = command_name(config, "CONFIG");
    let queries: Vec<_> =
        servers.reachable().map(|node| Settings::fetch_renamed(clients.servers, node, config_name)).collect();
    let results = join_all(queries).await;
    let accesses: Vec<_> = servers.reachable().map(|node| ServerAccess::fetch(clients.servers, node, config)).collect();
    let logins: Vec<_> =
        sentinels.reachable.iter().map(|sentinel| PeerLogin::fetch(clients.sentinels, sentinel)).collect();
    let (accesses, logins) = join(join_all(accesses), join_all(logins)).await;

    if let Some(address) = untrusted {
        let message = format!("a sentinel names the server {address}, which no other server lists");
        checker.add(Warning, "not-checked", message, "Repeat the check with the address of a sentinel.");
    }
    checker.timeouts(sentinels);
    checker.election(sentinels);
    checker.agreement(sentinels);
    checker.addresses(&sentinels.reachable);
    checker.successors(group);
    checker.renamed_commands(&accesses, config);
    let settings = checker.readable_settings(&results, Warning);
    checker.servers(&settings);
    checker.server_logins(&accesses, &settings, &sentinels.reachable, config);
    checker.peer_logins(&logins);
    checker.possible_masters(&settings);
    checker.sentinel_certificates(&sentinels.reachable, &settings);
    checker.placement(group, &settings, survive);
    checker.probed_writes(&probe_writes(clients.servers, servers, &results).await);
    checker.findings.extend(check_restore_unless_denied(clients.servers, servers, &results).await);
    checker.findings
}

impl Checker<'_> {
    /// Every server must be able to follow each server that can be the master, and clients must find those alike.
    fn possible_masters(&mut self, all: &[&Settings<'_>]) {
        let mut masters = all.to_vec();
        masters.retain(|settings| !settings.node.member.has_flag("nofailover"));
        for master in &masters {
            for replica in all.iter().filter(|replica| replica.node.id() != master.node.id()) {
                self.replication_login(replica, master);
            }
        }
        self.directives(&masters);
        self.users(&masters);
    }

    fn sentinel_certificates(&mut self, sentinels: &[Sentinel], servers: &[&Settings<'_>]) {
        for sentinel in sentinels {
            self.certificates(&format!("sentinel {}", sentinel.address), &sentinel.certificates);
        }
        let uses_tls = servers.iter().any(|server| server.is_enabled("tls-replication"));
        if uses_tls && let Some(silent) = named(sentinels.iter().filter(|sentinel| sentinel.certificates.0.is_empty()))
        {
            let message = format!("the certificates of {silent} were not checked, because INFO does not report them");
            self.add(Notice, "not-checked", message, "Monitor the expiry of their certificate files.");
        }
    }
}

/// The name under which the sentinels send a command.
fn command_name<'a>(config: Option<&'a SentinelConfig>, command: &'a str) -> &'a str {
    config.and_then(|config| config.renamed.get(command)).map_or(command, String::as_str)
}

/// Names these sentinels in a message. None if there are none.
fn named<'a>(sentinels: impl IntoIterator<Item = &'a Sentinel>) -> Option<String> {
    let addresses: Vec<String> = sentinels.into_iter().map(|sentinel| sentinel.address.to_string()).collect();
    match &addresses[..] {
        [] => None,
        [only] => Some(format!("sentinel {only}")),
        [first, _, _, _, ..] => Some(format!("sentinel {first} and {} others", addresses.len() - 1)),
        _ => Some(format!("sentinels {}", addresses.join(", "))),
    }
}
