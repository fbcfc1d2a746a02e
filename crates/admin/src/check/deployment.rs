//! `russet check`: determines what kind of deployment a node belongs to, and runs the checks for that kind.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::join_all;

use super::Severity::{Notice, Warning};
use super::restore::check_restore_unless_denied;
use super::sentinel::{SentinelConfig, check_group, check_muted_sentinels};
use super::stalls::check_stalls;
use super::write_probe::probe_writes;
use super::{Checker, Finding, Permissions, check_cluster, fetch_settings, loss_code};
use crate::address::Address;
use crate::client::{Client, Fields};
use crate::group::{Clients, Group, Search, announced_sentinels, hello_subscribers, master_names, survey_servers};
use crate::placement::Domain;
use crate::proxy_port::is_proxy_port;
use crate::survey::Survey;
use crate::{Result, bail};

/// Each group needs its own connection to every sentinel.
const CONCURRENT_GROUPS_MAX: usize = 16;

pub struct Request<'a> {
    pub clients: Clients<'a>,
    pub seed: &'a Address,
    /// Whether `clients.servers` sends a password.
    pub has_server_password: bool,
    /// The seed's reply to INFO.
    pub seed_info: &'a Fields,
    /// Restricts the check to one of the masters that the sentinels monitor.
    pub master_name: Option<&'a str>,
    /// The contents of a sentinel's file by master name, if the operator has supplied one.
    pub sentinel_configs: &'a BTreeMap<String, SentinelConfig>,
    /// The losses that the deployment must survive.
    pub survive: &'a [Domain],
}

#[derive(Default)]
pub struct Report {
    pub findings: Vec<Finding>,
    /// The number of servers and sentinels, including the unreachable ones.
    pub node_count: usize,
    /// The hostnames that the nodes of a cluster announce, by address.
    pub hostnames: BTreeMap<String, String>,
}

impl Request<'_> {
    fn is_seed_a_sentinel(&self) -> bool {
        self.seed_info.0.contains_key("sentinel_masters")
    }
}

impl Report {
    /// The report of `russet cluster check`.
    pub async fn of_cluster(client: &Client, survey: &Survey, survive: &[Domain]) -> Report {
        let findings = check_cluster(client, survey, survive).await;
        let hostnames =
            survey.nodes.iter().filter_map(|node| Some((node.address.to_string(), node.member.hostname.clone()?)));
        Report { findings, node_count: survey.nodes.len(), hostnames: hostnames.collect() }
    }

    pub async fn of_deployment(request: &Request<'_>) -> Result<Report> {
        let Request { clients, seed, seed_info, .. } = *request;
        if request.is_seed_a_sentinel() {
            let names = master_names(clients.sentinels, seed).await?;
            let groups = names.into_iter().map(|name| (name, vec![seed.clone()])).collect();
            return check_groups(request, groups, None).await;
        }
        if seed_info.number("cluster_enabled") == 0 {
            return check_from_server(request).await;
        }
        if request.master_name.is_some() || !request.sentinel_configs.is_empty() {
            bail!("{seed} is a node of a cluster; --master-name and --sentinel-config apply only to Sentinel");
        }
        let survey = Survey::take(clients.servers, seed).await?;
        let mut report = Report::of_cluster(clients.servers, &survey, request.survive).await;
        report.findings.extend(check_stalls(clients.servers, &survey).await);
        Ok(report)
    }
}

async fn check_from_server(request: &Request<'_>) -> Result<Report> {
    let client = request.clients.servers;
    let survey = survey_servers(client, request.seed, Search::FromAnyServer).await;
    if let Some(seed) = survey.nodes.iter().find(|node| node.address == *request.seed) {
        seed.require_reachable()?;
    }
    // Sentinels may not know a replica, so the master is asked if possible.
    let master = survey.masters().find(|master| master.error.is_none());
    let source = master.map_or(request.seed, |master| &master.address);
    let has_replicas = survey.nodes.len() > 1;
    let mut checker = Checker::of_servers(&survey);
    let remedy = "Give the address of a sentinel, or grant +pubsub|numsub +subscribe &__sentinel__:hello to this user.";
    // None if that is unknown.
    let mut has_subscribers = None;
    match hello_subscribers(client, source).await {
        Ok(0) => has_subscribers = Some(false),
        Ok(subscribers) => match announced_sentinels(client, source, subscribers).await {
            Ok(groups) if groups.is_empty() => {
                has_subscribers = Some(true);
                let message = format!("sentinels seem to monitor {source}, but none has published its address");
                checker.add(Warning, "not-checked", message, "Repeat the check with the address of a sentinel.");
            }
            Ok(groups) => {
                // Any client that may publish can announce a sentinel, which must not decide who gets the password.
                let trusted = request.has_server_password.then_some(&survey);
                return check_groups(request, groups, trusted).await;
            }
            Err(error) => checker.add(Warning, "not-checked", format!("cannot find the sentinels: {error}"), remedy),
        },
        Err(error) => {
            let severity = if has_replicas { Warning } else { Notice };
            checker.add(severity, "not-checked", format!("cannot look for sentinels: {error}"), remedy);
        }
    }
    if let Some(name) = request.master_name {
        bail!("found no sentinel that monitors {source} as {name:?}; give the address of a sentinel");
    }
    if !request.sentinel_configs.is_empty() {
        bail!(
            "found no sentinel that monitors {source}, so --sentinel-config does not apply; give a sentinel's address"
        );
    }
    let results = fetch_settings(client, &survey, Permissions::ALL).await;
    let settings = checker.readable_settings(&results, Notice);
    if let Some(has_subscribers) = has_subscribers {
        let findings = check_muted_sentinels(client, &survey, &results).await;
        let has_muted_sentinels = findings.iter().any(|finding| finding.code == "peer-access");
        if !has_muted_sentinels && !has_subscribers && has_replicas {
            let message = format!("no sentinel is subscribed to {source}, so no replica is promoted automatically");
            let remedy = "If you run sentinels, repeat the check with the address of one.";
            checker.add(Notice, "no-failover", message, remedy);
        }
        checker.findings.extend(findings);
    }
    checker.servers(&settings);
    checker.reconnections(&settings);
    checker.probed_writes(&probe_writes(client, &survey, &results).await);
    if let Some(master) = master
        && is_proxy_port(client, master).await
    {
        let message = format!("{} is the proxy port of a cluster, whose nodes were not checked", request.seed);
        checker.add(Notice, "not-checked", message, "Repeat the check with the ordinary port of a node.");
    }
    for domain in request.survive {
        let message = format!("without sentinels, nothing replaces the master after the loss of its {}", domain.noun());
        checker.add(
            Warning,
            loss_code(*domain),
            message,
            "Run replicas and sentinels, as docs/operations/sentinel.md describes.",
        );
    }
    let mut findings = checker.findings;
    findings.extend(check_restore_unless_denied(client, &survey, &results).await);
    findings.extend(check_stalls(client, &survey).await);
    Ok(Report { findings, node_count: survey.nodes.len(), ..Report::default() })
}

/// Checks each master name, starting from the given addresses of its sentinels. See `Group::survey` for `trusted`.
async fn check_groups(
    request: &Request<'_>,
    mut groups: BTreeMap<String, Vec<Address>>,
    trusted: Option<&Survey>,
) -> Result<Report> {
    if let Some(wanted) = request.master_name {
        if !groups.contains_key(wanted) {
            bail!("{wanted:?} is not among the monitored masters: {:?}", groups.keys());
        }
        groups.retain(|name, _| name == wanted);
    }
    if groups.is_empty() {
        bail!("the sentinel {} monitors no master; add one with SENTINEL MONITOR", request.seed);
    }
    let configs = request.sentinel_configs;
    if !configs.is_empty()
        && let Some(name) = groups.keys().find(|name| !configs.contains_key(*name))
    {
        bail!("the file of --sentinel-config does not monitor {name:?}");
    }
    let groups = Vec::from_iter(groups);
    let mut report = Report::default();
    let mut addresses = BTreeSet::new();
    for chunk in groups.chunks(CONCURRENT_GROUPS_MAX) {
        let checks: Vec<_> =
            chunk.iter().map(|(name, seeds)| survey_and_check(request, name, seeds, trusted)).collect();
        for ((name, _), (group, findings)) in chunk.iter().zip(join_all(checks).await) {
            addresses.extend(group.servers.nodes.into_iter().map(|node| node.address));
            addresses.extend(group.sentinels.reachable.into_iter().map(|sentinel| sentinel.address));
            addresses.extend(group.sentinels.failed.into_keys());
            for mut finding in findings {
                if groups.len() > 1 {
                    finding.message = format!("{name}: {}", finding.message);
                }
                report.findings.push(finding);
            }
        }
    }
    report.node_count = addresses.len();
    Ok(report)
}

async fn survey_and_check(
    request: &Request<'_>,
    name: &str,
    seeds: &[Address],
    trusted: Option<&Survey>,
) -> (Group, Vec<Finding>) {
    let clients = request.clients;
    let server = if request.is_seed_a_sentinel() { None } else { Some(request.seed) };
    let group = Group::survey(clients, name, seeds.to_vec(), server, trusted).await;
    let mut findings = check_group(clients, &group, request.sentinel_configs.get(name), request.survive).await;
    findings.extend(check_stalls(clients.servers, &group.servers).await);
    (group, findings)
}
