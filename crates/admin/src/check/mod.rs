//! Finds problems in a deployment, each with its remedy. Findings never contain secrets or password hashes.
//! This file selects the checks of a cluster; `deployment` selects the checks for any node.

mod announced;
mod cluster;
mod configuration;
mod deployment;
mod failover;
mod finding;
mod health;
mod hostnames;
mod ignored_password;
mod lockouts;
mod old_files;
mod own_user;
mod required_replicas;
mod restore;
mod sentinel;
mod servers;
mod stalls;
mod this_node;
mod write_probe;
mod writes;

use std::collections::BTreeMap;

use futures_util::future::join_all;

use super::client::Client;
use super::placement::Domain;
use super::settings::{SHARED_DIRECTIVES, SHARED_SECRETS, Settings};
use super::survey::{Node, Survey};
use super::{Error, ErrorKind, Result};
use Severity::{Notice, Warning};
pub use deployment::{Report, Request};
pub use finding::{CODES, DEPLOYMENT_CODES, Finding, Severity};
pub use restore::RESTORE_MARKER;
pub(crate) use restore::{is_restore_incomplete, may_read_restore_marker};
pub use sentinel::SentinelConfig;
pub(crate) use this_node::{check_sentinel, check_server};
use write_probe::probe_writes;

/// A replica that is this far behind its master does not count as in sync.
pub const LAG_BYTES_MAX: u64 = 16 << 20;

/// Ends the remedy for an unreachable node that the others do not depend on.
const WRONG_ADDRESS_HINT: &str = "If it is running, check the network, and the address that it announces.";

/// The queries that a check may send. The rest is reported as `not-checked`, without a request.
#[derive(Clone, Copy)]
pub(crate) struct Permissions {
    pub(crate) may_read_settings: bool,
    pub(crate) may_read_restore_marker: bool,
}

impl Permissions {
    const ALL: Permissions = Permissions { may_read_settings: true, may_read_restore_marker: true };
}

/// Returns all findings of a cluster, which must survive the loss of each domain in `survive`.
async fn check_cluster(client: &Client, survey: &Survey, survive: &[Domain]) -> Vec<Finding> {
    let results = fetch_settings(client, survey, Permissions::ALL).await;
    let mut checker = inspect_cluster(client, survey, &results, Permissions::ALL).await;
    checker.probed_writes(&probe_writes(client, survey, &results).await);
    let settings = Vec::from_iter(results.iter().flatten());
    checker.findings.extend(announced::check_announced_address(client, survey).await);
    checker.findings.extend(hostnames::check_hostnames(client, survey, &settings).await);
    for &domain in survive {
        checker.survival(domain);
        checker.required_replicas(&settings, domain, &|node| domain.of(&node.server()).to_owned());
    }
    checker.findings
}

/// The findings of a cluster that need no write, the most severe first.
pub(crate) async fn check_permitted(client: &Client, survey: &Survey, permissions: Permissions) -> Vec<Finding> {
    let results = fetch_settings(client, survey, permissions).await;
    let mut findings = inspect_cluster(client, survey, &results, permissions).await.findings;
    findings.sort_by_key(|finding| finding.severity);
    findings
}

async fn inspect_cluster<'a>(
    client: &Client,
    survey: &'a Survey,
    results: &[Result<Settings<'_>>],
    permissions: Permissions,
) -> Checker<'a> {
    let mut checker = Checker::of_cluster(survey);
    checker.cluster();
    if let Some(message) = pinning_conflict(survey.reachable()) {
        let remedy = "Restart the nodes with a current Russet and the same value before you use these databases.";
        checker.add(Warning, "pinned-databases", message, remedy);
    }
    if permissions.may_read_restore_marker {
        checker.restore(is_restore_incomplete(client, survey).await);
    } else {
        checker.restore(Err(not_permitted()));
    }
    for node in &survey.nodes {
        checker.node(node);
    }
    for master in survey.masters() {
        checker.shard(master);
    }
    let settings = checker.readable_settings(results, Notice);
    checker.settings(&settings);
    checker
}

/// The problems that `check` would newly report if the nodes' settings changed from `before` to `after`.
pub fn new_findings(survey: &Survey, before: &[Settings<'_>], after: &[Settings<'_>]) -> Vec<Finding> {
    let [before, mut after] = [before, after].map(|settings| {
        let mut checker = Checker::of_cluster(survey);
        checker.settings(&Vec::from_iter(settings));
        checker.findings
    });
    after.retain(|new| new.severity != Notice && !before.iter().any(|old| old.message == new.message));
    after.sort_by_key(|finding| finding.severity);
    after
}

/// Describes the users and directives in which `node` differs from `reference`.
pub async fn differences(client: &Client, reference: &Node, node: &Node) -> Result<Vec<String>> {
    let expected = Settings::fetch(client, reference).await?;
    let actual = Settings::fetch(client, node).await?;
    let address = &node.address;
    let reference = &reference.address;
    let mut found = Vec::new();
    for (name, rules) in &expected.users.0 {
        match actual.users.0.get(name) {
            None => found.push(format!(
                "{address} lacks the user {name:?} of {reference}, and would refuse that user's clients; \
                 create the user there first"
            )),
            Some(own) if own != rules => found.push(format!("user {name:?} differs between {address} and {reference}")),
            Some(_) => {}
        }
    }
    for name in SHARED_DIRECTIVES.iter().chain(SHARED_SECRETS) {
        match (actual.config.0.get(*name), expected.config.0.get(*name)) {
            (Some(own), Some(other)) if own != other => found.push(match SHARED_SECRETS.contains(name) {
                true => format!("{name} differs between {address} and {reference}"),
                false => format!("{name} is {own:?} on {address}, but {other:?} on {reference}"),
            }),
            _ => {}
        }
    }
    Ok(found)
}

/// Describes how `cluster-pinned-databases` differs between these nodes, if it does.
pub fn pinning_conflict<'a>(nodes: impl IntoIterator<Item = &'a Node>) -> Option<String> {
    let mut groups: BTreeMap<&str, Vec<&Node>> = BTreeMap::new();
    for node in nodes {
        groups.entry(node.pinned_databases()).or_default().push(node);
    }
    let describe = |(value, nodes): (&&str, &Vec<&Node>)| match value.is_empty() {
        true => format!("unset or unsupported on {}", list(nodes)),
        false => format!("{value:?} on {}", list(nodes)),
    };
    let values: Vec<String> = groups.iter().map(describe).collect();
    (values.len() > 1).then(|| format!("cluster-pinned-databases differs: {}", values.join("; ")))
}

async fn fetch_settings<'a>(
    client: &Client,
    survey: &'a Survey,
    permissions: Permissions,
) -> Vec<Result<Settings<'a>>> {
    if !permissions.may_read_settings {
        return vec![Err(not_permitted())];
    }
    let queries: Vec<_> = survey.reachable().map(|node| Settings::fetch(client, node)).collect();
    join_all(queries).await
}

fn not_permitted() -> Error {
    Error::new(ErrorKind::Denied, "this user lacks the permission".to_owned())
}

fn loss_code(domain: Domain) -> &'static str {
    match domain {
        Domain::Host => "host-loss",
        Domain::Zone => "zone-loss",
    }
}

struct Checker<'a> {
    survey: &'a Survey,
    /// Outside a cluster, remedies cannot refer to `russet cluster`.
    is_cluster: bool,
    findings: Vec<Finding>,
}

impl Checker<'_> {
    fn of_cluster(survey: &Survey) -> Checker<'_> {
        Checker { survey, is_cluster: true, findings: Vec::new() }
    }

    fn of_servers(survey: &Survey) -> Checker<'_> {
        Checker { survey, is_cluster: false, findings: Vec::new() }
    }

    /// Adds a finding. `ADDR` in the remedy is a placeholder for the address of a reachable node.
    fn add(&mut self, severity: Severity, code: &'static str, message: String, remedy: &str) {
        debug_assert!(CODES.contains(&code) || DEPLOYMENT_CODES.contains(&code));
        let seed = self.survey.reachable().next().map_or("ADDR".to_owned(), |node| node.address.to_string());
        self.findings.push(Finding { severity, code, message, remedy: remedy.replace("ADDR", &seed) });
    }

    /// The remedy that gives a directive one value in the whole cluster.
    fn set_config_remedy(&self, name: &str, value: &str) -> String {
        let lacks_file = self.survey.reachable().any(|node| node.info.text("config_file").is_empty());
        if lacks_file {
            return format!(
                "Run `russet cluster set-config ADDR {name} {value} --no-persist`, and change the nodes' startup \
                 options too."
            );
        }
        format!("Run `russet cluster set-config ADDR {name} {value}`.")
    }

    /// Returns the settings that could be read, and reports a failure with the given severity.
    fn readable_settings<'r, 's>(
        &mut self,
        results: &'r [Result<Settings<'s>>],
        severity: Severity,
    ) -> Vec<&'r Settings<'s>> {
        if let Some(Err(error)) = results.iter().find(|result| result.is_err()) {
            let subject = "configuration, users and the logins between nodes were not checked on every node";
            if !self.is_cluster && error.is_unknown_command() {
                // The reply is not quoted, because it may contain the secret name of CONFIG.
                let remedy = "Restrict these commands by ACL rules instead. Under Sentinel, --sentinel-config \
                              supplies the name of CONFIG.";
                self.add(severity, "not-checked", format!("{subject}: CONFIG or ACL is renamed or disabled"), remedy);
            } else {
                self.add(
                    severity,
                    "not-checked",
                    format!("{subject}: {error}"),
                    "Grant +config|get and +acl|list to this user.",
                );
            }
        }
        results.iter().flatten().collect()
    }

    fn settings(&mut self, all: &[&Settings<'_>]) {
        self.failover(all);
        self.writes(all);
        self.directives(all);
        self.users(all);
        self.bus(all);
    }
}

fn list(nodes: &[&Node]) -> String {
    match nodes {
        [first, _, _, _, ..] => format!("{} and {} other nodes", first.address, nodes.len() - 1),
        _ => nodes.iter().map(|node| node.address.to_string()).collect::<Vec<_>>().join(", "),
    }
}

/// Checks at compile time that the futures are `Send`, as HTTP handlers and `tokio::spawn` require.
const _: fn(&Client, &super::address::Address) = |client, seed| {
    let _: &dyn Send =
        &async { Some(check_permitted(client, &Survey::take(client, seed).await.ok()?, Permissions::ALL).await) };
};
