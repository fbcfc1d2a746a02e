//! Sends each master a write that changes nothing, and reports whatever refuses or blocks it.
//!
//! The write is `SET` with `XX` of a random key. It passes a master's admission checks like any other write, but is not
//! propagated. It therefore shows nothing about disks, replicas or acknowledgements.

use std::time::Duration;

use futures_util::future::join_all;

use super::Severity::{self, Critical, Notice, Warning};
use super::own_user::own_user;
use super::{Checker, list};
use crate::acl::Access;
use crate::client::Client;
use crate::running_copy::is_copy_announced;
use crate::settings::{Settings, may_use_key, missing_rules};
use crate::survey::{Node, Survey};
use crate::{Error, ErrorKind, Fault, Result};

const KEY_PREFIX: &str = "russet:check:";
/// The longest pause of writes in a planned failover or a shutdown, at the default settings.
const PLANNED_PAUSE_MS: u64 = 10_000;
const PAUSE_MARGIN_MS: u64 = 1000;

pub(super) struct Probe<'a> {
    master: &'a Node,
    outcome: Outcome,
}

enum Outcome {
    /// The master has executed the write, or has just passed its slot or its role to another node.
    Passed,
    Refused(Error),
    Blocked(Duration),
    /// The write was not sent, because the user is not known to have the permission.
    NotPermitted,
    /// The write was not sent, because it would disturb `russet migrate --copy`.
    CopyTarget,
    /// The attempt has failed for a reason that says nothing about writes.
    Inconclusive(Error),
}

/// `settings` has the result for each reachable node of the survey, in their order.
pub(super) async fn probe_writes<'a>(
    client: &Client,
    survey: &'a Survey,
    settings: &[Result<Settings<'_>>],
) -> Vec<Probe<'a>> {
    let masters = survey.reachable().zip(settings).filter(|(node, _)| seems_writable(node));
    let probes: Vec<_> = masters.map(|(master, settings)| probe(client, master, settings)).collect();
    join_all(probes).await
}

impl Checker<'_> {
    /// Call this last. A refusal is omitted if the other checks have already reported its cause.
    pub(super) fn probed_writes(&mut self, probes: &[Probe<'_>]) {
        let known: Vec<(Severity, &str)> = self.findings.iter().map(|known| (known.severity, known.code)).collect();
        let mut unchecked = Vec::new();
        let mut copy_targets = Vec::new();
        for Probe { master, outcome } in probes {
            match outcome {
                Outcome::Passed => {}
                Outcome::Refused(error) => {
                    let (severity, code, remedy) = classify(error);
                    if !known.contains(&(severity, code)) {
                        let message = format!("{} refuses writes: {}", master.address, error.reply());
                        self.add(severity, code, message, remedy);
                    }
                }
                Outcome::Blocked(duration) => self.blocked_write(master, *duration),
                Outcome::NotPermitted => unchecked.push(*master),
                Outcome::CopyTarget => copy_targets.push(*master),
                Outcome::Inconclusive(error) => {
                    let remedy = "Repeat the check. It needs SET and ACL LIST under their own names.";
                    self.add(Notice, "not-checked", format!("cannot test a write: {error}"), remedy);
                }
            }
        }
        if !copy_targets.is_empty() {
            let message = format!("no write was tested on {}, because a copy is writing there", list(&copy_targets));
            self.add(Notice, "not-checked", message, "Repeat the check after `russet migrate --copy` has finished.");
        }
        if !unchecked.is_empty() {
            let message = format!("no write was tested on {}", list(&unchecked));
            let remedy = format!("Log in as a user with +config|get +acl|list +pubsub|numsub (+set %W~{KEY_PREFIX}*).");
            self.add(Notice, "not-checked", message, &remedy);
        }
    }

    fn blocked_write(&mut self, master: &Node, duration: Duration) {
        let address = &master.address;
        let mut message = format!("{address} has blocked a write for more than {} s", duration.as_secs());
        let remedy = if master.info.text("master_failover_state") == "waiting-for-sync" {
            message += ": a FAILOVER waits for a replica";
            format!("Let the replica catch up, or run `russet cli {address} FAILOVER ABORT`.")
        } else if master.info.0.contains_key("shutdown_in_milliseconds") {
            message += ": a shutdown waits for its replicas";
            format!("Wait for shutdown-timeout, or run `russet cli {address} SHUTDOWN ABORT`.")
        } else {
            format!("Read its log. If CLIENT PAUSE is the cause, run `russet cli {address} CLIENT UNPAUSE`.")
        };
        self.add(Critical, "write-failed", message, &remedy);
    }
}

/// Is this a master with slots, whose INFO shows no obstacle that the other checks report?
fn seems_writable(node: &Node) -> bool {
    let is_owner = node.member.is_master() && node.info.text("role") == "master" && !node.member.slots.is_empty();
    let is_paused = node.info.text("paused_reason") == "client_pause";
    let is_cluster_down = node.info.text("cluster_state") == "fail";
    is_owner && !is_paused && !is_cluster_down && !node.is_loading()
}

async fn probe<'a>(client: &Client, master: &'a Node, settings: &Result<Settings<'_>>) -> Probe<'a> {
    let outcome = try_write(client, master, settings).await;
    Probe { master, outcome: outcome.unwrap_or_else(Outcome::Inconclusive) }
}

async fn try_write(client: &Client, master: &Node, settings: &Result<Settings<'_>>) -> Result<Outcome> {
    let key = random_key(master)?;
    let Some(user) = own_user(client, master, settings).await? else { return Ok(Outcome::NotPermitted) };
    if !may_use_key(&user, "set", &key, Access { reads: false, writes: true }) {
        return Ok(Outcome::NotPermitted);
    }
    let may_ask = missing_rules(&user, &["pubsub|numsub"]).is_none();
    if may_ask && is_copy_announced(client, &master.address).await {
        return Ok(Outcome::CopyTarget);
    }
    // An idle connection still works at `maxclients`. It is not kept, because its reply may remain outstanding.
    let mut connection = client.reuse_or_connect(&master.address).await?;
    connection.timeout = connection.timeout.max(longest_planned_pause(settings.as_ref().ok()));
    let Err(error) = connection.call(&["SET", &key, "", "XX"]).await else { return Ok(Outcome::Passed) };
    Ok(match error.kind {
        ErrorKind::Connection(Fault::NoReply) => Outcome::Blocked(connection.timeout),
        ErrorKind::Reply if matches!(error.code(), "MOVED" | "ASK" | "TRYAGAIN" | "READONLY") => Outcome::Passed,
        ErrorKind::Reply if !error.is_unknown_command() => Outcome::Refused(error),
        _ => Outcome::Inconclusive(error),
    })
}

/// A key that does not exist, in a slot that the master owns. The slot is migrating only if all of them are.
fn random_key(master: &Node) -> Result<String> {
    let mut random = [0; 16];
    getrandom::fill(&mut random).map_err(|error| format!("cannot choose a random key: {error}"))?;
    let slots = &master.member.slots;
    let settled = slots.without(&master.member.open_slots());
    let staying = settled.iter().find(|slot| !master.migrations.iter().any(|migration| migration.has_slot(*slot)));
    let tag = staying.or_else(|| slots.iter().next()).map_or("", |slot| slot.tag());
    Ok(format!("{KEY_PREFIX}{{{tag}}}:{:032x}", u128::from_ne_bytes(random)))
}

fn longest_planned_pause(settings: Option<&Settings<'_>>) -> Duration {
    let failover_timeout_ms = settings.map_or(0, |settings| settings.config.number("cluster-manual-failover-timeout"));
    let pause_ms = PLANNED_PAUSE_MS.max(failover_timeout_ms.saturating_mul(2));
    Duration::from_millis(pause_ms.saturating_add(PAUSE_MARGIN_MS))
}

/// The severity, the code and the remedy for a refused write.
fn classify(error: &Error) -> (Severity, &'static str, &'static str) {
    match error.code() {
        "OOM" => (Warning, "memory", "Raise maxmemory, or set a maxmemory-policy that can evict its keys."),
        "MISCONF" => (Critical, "persistence", "Read its log; check the free space and permissions of its directory."),
        "NOREPLICAS" => (Critical, "min-replicas", "Add a replica, or lower the number of required replicas."),
        "CLUSTERDOWN" => (Critical, "cluster-down", "If this persists, read its log."),
        _ => (Critical, "write-failed", "Read its log. docs/operations/troubleshooting.md explains the error replies."),
    }
}
