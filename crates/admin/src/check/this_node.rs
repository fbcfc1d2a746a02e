//! The checks that the console runs outside a cluster, where it may contact only the node that serves it.

use super::Severity::{Notice, Warning};
use super::restore::check_restore;
use super::{Checker, Finding, Permissions, fetch_settings};
use crate::Result;
use crate::address::Address;
use crate::client::Client;
use crate::group::{Instance, Sentinel, Sentinels, master_names, survey_alone};
use crate::survey::Survey;

pub(crate) async fn check_server(client: &Client, address: &Address, permissions: Permissions) -> Result<Vec<Finding>> {
    let survey = survey_alone(client, address).await?;
    let results = fetch_settings(client, &survey, permissions).await;
    let mut checker = Checker::of_servers(&survey);
    let settings = checker.readable_settings(&results, Notice);
    checker.servers(&settings);
    checker.findings.extend(check_restore(client, &survey, permissions).await);
    checker.findings.sort_by_key(|finding| finding.severity);
    Ok(checker.findings)
}

pub(crate) async fn check_sentinel(client: &Client, address: &Address) -> Result<Vec<Finding>> {
    let no_servers = Survey { nodes: Vec::new() };
    let mut findings = Vec::new();
    for name in master_names(client, address).await? {
        let sentinel = Sentinel::query(client, address, &name).await?;
        let mut checker = Checker::of_servers(&no_servers);
        if !sentinel.replicas.iter().any(Instance::is_promotable) && !sentinel.has_unannounced_replicas() {
            let message = "this sentinel knows no replica that it could promote".to_owned();
            checker.add(Warning, "no-failover", message, &format!("`russet check {address}` shows the cause."));
        }
        let mut sentinels = Sentinels::default();
        sentinels.reachable.push(sentinel);
        checker.election(&sentinels);
        for finding in checker.findings {
            findings.push(Finding { message: format!("{name}: {}", finding.message), ..finding });
        }
    }
    findings.sort_by_key(|finding| finding.severity);
    Ok(findings)
}
