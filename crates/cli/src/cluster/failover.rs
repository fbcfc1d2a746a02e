//! `russet cluster failover`.

use clap::Args;

use super::join;
use crate::admin::topology::View;
use crate::admin::{ErrorKind, Node, Result, Successor, Survey, bail, unsynced_warning};
use crate::endpoint::Endpoint;
use crate::output::{Outcome, note};
use crate::session::{Deadline, Session};

/// The time allowed for one attempt. Nodes abort a manual failover after 5 s by default, and each attempt pauses the
/// master's writes.
const ATTEMPT_SECONDS: u32 = 7;
const ATTEMPTS_MAX: u32 = 3;
/// Redis refuses votes, or reuses old ones, for some time after an election.
const REPEATED_FAILOVER_HINT: &str =
    "If the cluster has Redis nodes, wait four times cluster-node-timeout between two failovers of a shard.";

#[derive(Args)]
pub(crate) struct Arguments {
    /// The replica to promote, or a master to replace with its most up-to-date replica
    #[arg(value_name = "ADDR")]
    pub(super) node: Endpoint,
    /// Keep the role if ADDR already is a master, so that the command can be repeated
    #[arg(long)]
    promote: bool,
    /// Do not wait for an unreachable master; writes that the replica lacks are lost
    #[arg(long)]
    force: bool,
}

pub(super) async fn run(session: &Session<'_>, arguments: &Arguments) -> Result<Outcome> {
    let address = &arguments.node.address;
    let survey = session.survey(address).await?;
    let Some(node) = session.find(&survey, &address.to_string()).await? else {
        bail!("{address} has left the cluster")
    };
    let replica = if !node.member.is_master() {
        node
    } else if arguments.promote || arguments.force {
        if let Some(former_master) = failback_target(&survey, node) {
            return cancel_failback(session, node, former_master).await;
        }
        return Ok(Outcome::message(format!("{address} already is a master.")).with("master", address.to_string()));
    } else {
        let connected = survey.replicas_of(node).filter(|replica| replica.is_link_up());
        let best = connected.min_by_key(|replica| {
            (survey.is_outside_in_sync_set(replica), replica.member.has_flag("nofailover"), survey.lag_bytes(replica))
        });
        best.ok_or_else(|| format!("{address} has no connected replica"))?
    };
    if let Some(master) = survey.indirect_master(replica) {
        bail!("{} follows another replica; send it CLUSTER REPLICATE {} first", replica.address, master.id());
    }
    let Some(master) = survey.master_of(replica).filter(|master| !master.member.slots.is_empty()) else {
        bail!("the master of {} owns no slots", replica.address);
    };
    // A replica that sees the cluster up may reach masters that this tool does not.
    let is_master_lost = master.error.is_some() && !replica.is_cluster_up();
    if is_master_lost && let Some(obstacle) = survey.election_obstacle(replica) {
        let successor = survey.successor_of(master).unwrap_or(Successor::Best(replica));
        let advice = survey.takeover_advice(master, obstacle, &successor);
        bail!("{} cannot replace {}\n{advice}", replica.address, master.address);
    }
    if survey.is_outside_in_sync_set(replica) {
        bail!(
            "{} is outside the in-sync set, and may lack acknowledged writes; see docs/operations/durability.md",
            replica.address
        );
    }
    let mut plan = vec![describe(replica, master)];
    let mut command = vec!["CLUSTER", "FAILOVER"];
    if master.error.is_some() || !replica.is_link_up() {
        if !arguments.force {
            bail!(
                "{} is not in sync with a reachable master; --force promotes it anyway, and may lose writes",
                replica.address
            );
        }
        let loss = unsynced_warning(replica).unwrap_or_else(|| {
            format!("writes that it has not received are lost; its key count is {}", replica.info.key_count())
        });
        plan.push(format!("warning: {loss}"));
        if let Some(objection) = survey.successor_of(master).and_then(|successor| successor.objection(replica)) {
            plan.push(format!("warning: {objection}"));
        }
        command.push("FORCE");
    }
    if let Some(reference) = [master].into_iter().chain(survey.owners()).find(|node| node.error.is_none()) {
        plan.extend(join::warn_of_differences(session, reference, replica).await);
    }
    if let Some(dry_run) = session.options.confirm(&plan)? {
        return Ok(dry_run);
    }
    promote(session, replica, master, &command).await?;
    Ok(Outcome::message(format!("{} is now the master.", replica.address)).with("master", replica.address.to_string()))
}

/// A failover as a step of a plan.
pub(super) fn describe(replica: &Node, master: &Node) -> String {
    format!("promote {}, and make {} its replica", replica.address_and_zone(), master.address_and_zone())
}

/// The former master to which `node` is going to return its role.
pub(super) fn failback_target<'a>(survey: &'a Survey, node: &Node) -> Option<&'a Node> {
    survey.node(node.info.0.get("cluster_failback_to")?)
}

/// Makes a stand-in's role permanent. A failback that has already begun completes, and is then reversed.
async fn cancel_failback(session: &Session<'_>, stand_in: &Node, former_master: &Node) -> Result<Outcome> {
    let address = &stand_in.address;
    // No role changes, so scripts need no confirmation for this.
    if session.options.dry_run {
        let plan = [format!("cancel the failback from {address} to {}", former_master.address)];
        if let Some(dry_run) = session.options.confirm(&plan)? {
            return Ok(dry_run.with("master", address.to_string()));
        }
    }
    // FORCE would lose writes if the node has just become a replica.
    let command = ["CLUSTER", "FAILOVER"];
    let deadline = session.options.deadline();
    loop {
        let node = Node::query(&session.client, address).await?;
        if !node.member.is_master() {
            promote(session, stand_in, former_master, &command).await?;
            break;
        }
        if !node.info.0.contains_key("cluster_failback_to") {
            // The failback may have completed between the node's two replies.
            if View::fetch(&session.client, address).await?.myself.is_master() {
                break;
            }
            continue;
        }
        match session.client.call(address, &command).await {
            Ok(_) => {}
            Err(error) if error.kind == ErrorKind::Reply => deadline.pause(&error.message).await?,
            Err(error) => return Err(error),
        }
    }
    let text = format!("{address} already is a master. Its failback to {} is cancelled.", former_master.address);
    Ok(Outcome::message(text).with("master", address.to_string()))
}

/// Sends the replica a form of CLUSTER FAILOVER, and waits until all nodes know the new roles.
pub(crate) async fn promote(session: &Session<'_>, replica: &Node, master: &Node, command: &[&str]) -> Result<()> {
    let client = &session.client;
    let mut attempts = 0;
    let mut deadline = Deadline::after(0);
    while !View::fetch(client, &replica.address).await?.myself.is_master() {
        if deadline.pause("not elected").await.is_err() {
            if attempts == ATTEMPTS_MAX {
                bail!(
                    "{} was not elected; it needs votes from a majority of the masters. See its log\n\
                     {REPEATED_FAILOVER_HINT}",
                    replica.address
                );
            }
            client.call(&replica.address, command).await?;
            attempts += 1;
            deadline = Deadline::after(ATTEMPT_SECONDS);
        }
    }
    let is_reverted =
        |survey: &Survey| survey.reachable().any(|node| node.id() == replica.id() && !node.member.is_master());
    let obstacle = |survey: &Survey| {
        if is_reverted(survey) {
            return Ok(None);
        }
        let syncing = survey
            .reachable()
            .find(|node| node.id() == master.id() && (!node.is_link_up() || survey.is_outside_in_sync_set(node)));
        let syncing = syncing.map(|node| format!("{} has not synced with its new master", node.address));
        Ok(syncing.or_else(|| survey.reachable().find_map(|node| survey.disagreement(node))))
    };
    let text = format!("{} is now the master.", replica.address);
    let survey = session.survey_until(&replica.address, &obstacle).await.map_err(|error| error.with_hint(&text))?;
    if is_reverted(&survey) {
        bail!("{} was promoted, but is a replica again; see its log\n{REPEATED_FAILOVER_HINT}", replica.address);
    }
    attach_indirect_replicas(session, &survey, replica).await;
    Ok(())
}

/// Attaches to `master` those replicas of its shard that follow another replica, such as the demoted master.
async fn attach_indirect_replicas(session: &Session<'_>, survey: &Survey, master: &Node) {
    for node in survey.reachable() {
        let is_indirect = survey.indirect_master(node).is_some_and(|found| found.id() == master.id());
        if !is_indirect {
            continue;
        }
        // A failure is only a warning, because the failover itself is complete.
        if let Err(error) = session.client.call(&node.address, &["CLUSTER", "REPLICATE", master.id()]).await {
            note(&format!("warning: a replica does not follow {}: {error}", master.address));
        }
    }
}
