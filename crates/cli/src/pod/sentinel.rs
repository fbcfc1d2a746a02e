//! `russet pod find-master` and `step-down`. A pod's configuration is read-only, so the pod asks for its role at each
//! start.

use std::collections::BTreeSet;

use clap::{Args, value_parser};
use futures_util::future::join_all;

use super::{addresses, is_other_pod};
use crate::admin::address::Address;
use crate::admin::{Client, CurrentMaster, Result, bail};
use crate::output::{Outcome, note};
use crate::session::Session;

/// The commands that return the host name which a pod announces.
const SERVER_NAME: &[&str] = &["CONFIG", "GET", "replica-announce-ip"];
const SENTINEL_NAME: &[&str] = &["SENTINEL", "CONFIG", "GET", "announce-ip"];

#[derive(Args)]
pub(crate) struct Group {
    /// The name under which the sentinels monitor the master
    #[arg(long, env = "MASTER_NAME")]
    master_name: String,
    /// HOST:PORT of all sentinels, with % in place of the ordinal
    #[arg(long, env = "SENTINELS", value_name = "PATTERN")]
    sentinels: Address,
    /// The number of sentinels
    #[arg(long, env = "SENTINEL_COUNT", value_name = "N")]
    sentinel_count: u16,
    /// HOST:PORT of all servers, with % in place of the ordinal
    #[arg(long, env = "SERVERS", value_name = "PATTERN")]
    servers: Address,
    /// The number of servers
    #[arg(long, env = "SERVER_COUNT", value_name = "N", value_parser = value_parser!(u16).range(1..))]
    server_count: u16,
}

#[derive(Args)]
pub(crate) struct FindArguments {
    #[command(flatten)]
    group: Group,
    /// Do not wait for a majority of the sentinels. If no pod knows a master, print the first server
    #[arg(long)]
    bootstrap: bool,
}

pub(super) async fn find_master(session: &Session<'_>, arguments: &FindArguments) -> Result<Outcome> {
    let deadline = session.options.deadline();
    let mut reported = String::new();
    loop {
        let cause = match current_master(&session.client, arguments).await {
            Ok(host) => return Ok(Outcome::message(host)),
            Err(error) => error.message,
        };
        deadline.pause(&cause).await?;
        if cause != reported {
            note(&format!("Waiting: {cause}"));
            reported = cause;
        }
    }
}

async fn current_master(client: &Client, FindArguments { group, bootstrap }: &FindArguments) -> Result<String> {
    let views = group.views(client).await;
    if views.iter().any(is_failing_over) && !bootstrap {
        bail!("a failover is in progress");
    }
    require_agreement(client, &views)?;
    let named = views.first().map(|(_, view)| view.address.host.as_str());
    if let Some(host) = named
        && views.len() > usize::from(group.sentinel_count / 2)
    {
        return Ok(host.to_owned());
    }
    let query = async |server: &Address| client.fields(server, &["INFO", "replication"]).await;
    let servers = ask_all(client, &group.servers, group.server_count, SERVER_NAME, query).await;
    let masters = servers.iter().filter(|(_, info)| info.text("role") == "master");
    if let Some((address, _)) = masters.max_by_key(|(_, info)| info.number("connected_slaves")) {
        return Ok(address.host.clone());
    }
    if !bootstrap {
        bail!(
            "no master is running, and only {} of {} sentinels reply and accept the password",
            views.len(),
            group.sentinel_count
        );
    }
    let known = named.or(servers.first().map(|(_, info)| info.text("master_host")));
    Ok(known.map_or_else(|| group.servers.host.replace('%', "0"), str::to_owned))
}

/// Runs `step-down`, and waits until the sentinels have reconfigured the other replicas too.
pub(super) async fn step_down(session: &Session<'_>, group: &Group) -> Result<Outcome> {
    let client = &session.client;
    let deadline = session.options.deadline();
    loop {
        let views = group.views(client).await;
        let info = match client.fields(&Address::loopback(group.servers.port), &["INFO", "replication"]).await {
            Ok(info) => info,
            // Retry, because a sentinel disconnects the clients of a server whose role it changes.
            Err(error) => {
                deadline.retry(error).await?;
                continue;
            }
        };
        let mut cause = "the failover has not finished".to_owned();
        if !views.iter().any(is_failing_over) {
            if info.text("role") != "master" || info.number("connected_slaves") == 0 || views.is_empty() {
                return Ok(Outcome::message(format!("The server's role is {}.", info.text("role"))));
            }
            // A sentinel of another group would fail that group over.
            if let Err(error) = require_agreement(client, &views) {
                deadline.pause(&error.message).await?;
                continue;
            }
            for (sentinel, _) in &views {
                match client.call(sentinel, &["SENTINEL", "FAILOVER", &group.master_name, "COORDINATED"]).await {
                    Ok(_) => break,
                    Err(error) => cause = error.message,
                }
            }
        }
        deadline.pause(&cause).await?;
    }
}

impl Group {
    /// What each reachable sentinel reports about the master.
    async fn views(&self, client: &Client) -> Vec<(Address, CurrentMaster)> {
        let query = async |sentinel: &Address| CurrentMaster::query(client, sentinel, &self.master_name).await;
        ask_all(client, &self.sentinels, self.sentinel_count, SENTINEL_NAME, query).await
    }
}

/// Fails unless all sentinels name the same master. The highest epoch cannot decide, because it may be that of another
/// group with the same master name. Host names are compared without DNS, whose stale records can confuse two pods.
fn require_agreement(client: &Client, views: &[(Address, CurrentMaster)]) -> Result<()> {
    let masters: BTreeSet<&Address> = views.iter().map(|(_, view)| &view.address).collect();
    if masters.len() <= 1 {
        return Ok(());
    }
    // Close idle connections, because only a new connection resolves a sentinel's name again.
    client.close_idle();
    let describe = |(sentinel, view): &(Address, CurrentMaster)| {
        format!("{sentinel} names {} (epoch {})", view.address, view.config_epoch)
    };
    let answers: Vec<String> = views.iter().map(describe).collect();
    bail!("the sentinels disagree: {}", answers.join(", "))
}

fn is_failing_over((_, view): &(Address, CurrentMaster)) -> bool {
    view.is_failing_over
}

/// Sends a query to all pods. Each reply is listed under the name of the pod that sent it, even if a stale DNS record
/// led to that pod. Pods that fail are omitted.
async fn ask_all<T>(
    client: &Client,
    pattern: &Address,
    count: u16,
    name_command: &[&str],
    query: impl AsyncFn(&Address) -> Result<T>,
) -> Vec<(Address, T)> {
    let query = &query;
    let replies = join_all(addresses(pattern, count).into_iter().map(|mut pod| async move {
        let reply = query(&pod).await.ok()?;
        // Errors are ignored, because the user may lack the permission for this command.
        let name = client.fields(&pod, name_command).await.unwrap_or_default().0.into_values().next();
        if let Some(name) = name.filter(|name| is_other_pod(pattern, &pod, name)) {
            // Close idle connections, because only a new connection resolves the name again.
            client.close_idle();
            pod.host = name;
        }
        Some((pod, reply))
    }));
    let mut seen = BTreeSet::new();
    replies.await.into_iter().flatten().filter(|(pod, _)| seen.insert(pod.clone())).collect()
}
