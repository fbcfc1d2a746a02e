//! `russet cluster remove-node`: drains the node, resets it, and makes the other nodes forget it. With this order, an
//! interrupted removal leaves the node listed, so that the next run finds it. `CLUSTER RESET` itself rejects a master
//! that has keys.

use std::time::Duration;

use clap::Args;

use super::slot_migration::{self, MigrationOptions, Scope};
use super::{Seed, early_election, join, lost_shard, placement};
use crate::admin::address::Address;
use crate::admin::{Layout, Node, Result, Survey, bail};
use crate::endpoint::parse_node;
use crate::output::{Outcome, counted, note};
use crate::session::Session;

/// How long a drained node keeps redirecting, so that active clients update their slot maps.
const REDIRECT_PERIOD: Duration = Duration::from_secs(2);

#[derive(Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(super) seed: Seed,
    /// Addresses or IDs. Replicas of a removed master that are not listed move to other masters
    #[arg(value_name = "NODE", required = true, value_parser = parse_node)]
    nodes: Vec<String>,
    /// Shut the nodes down afterwards
    #[arg(long)]
    shutdown: bool,
    #[command(flatten)]
    migration: MigrationOptions,
}

pub(super) async fn run(session: &Session<'_>, arguments: &Arguments) -> Result<Outcome> {
    let initial = session.survey(arguments.seed.address()).await?;
    let mut leaving = Vec::new();
    for name in &arguments.nodes {
        match session.find(&initial, name).await? {
            Some(node) if !leaving.contains(&node.id()) => leaving.push(node.id()),
            Some(_) => {}
            None => note(&format!("{name} is not a member of this cluster.")),
        }
    }
    if leaving.is_empty() {
        return Ok(Outcome::message("Nothing to remove.".to_owned()).with("moved_slots", 0));
    }
    let stays = |node: &&Node| !leaving.contains(&node.id());
    initial.owners().try_for_each(|node| lost_shard::require_master(&initial, node, arguments.seed.address()))?;
    for node in initial.nodes.iter().filter(stays) {
        node.require_reachable()
            .map_err(|error| error.with_hint("Restart that node, or remove it in the same command."))?;
    }
    let Some(seed) = initial.owners().find(stays).map(|node| &node.address) else {
        bail!("no master with slots would remain in the cluster of {}", arguments.seed.address());
    };
    let survey = slot_migration::settled(session, seed).await?;
    let weights: Vec<(&Node, f64)> = survey.owners().map(|node| (node, f64::from(stays(&node)))).collect();
    let moves = slot_migration::plan(session, &weights, Scope::Drain, &arguments.migration).await?;
    let orphans = reassign_orphans(&survey, &leaving)?;
    let mut plan: Vec<String> = moves.iter().map(ToString::to_string).collect();
    plan.extend(describe(&survey, &leaving, &orphans, arguments));
    if let Some(dry_run) = session.options.confirm(&plan)? {
        return Ok(dry_run);
    }

    let moved = slot_migration::apply(session, &moves, &arguments.migration).await?;
    tokio::time::sleep(REDIRECT_PERIOD).await;
    // Survey the cluster again, because a failover since the plan was made may have given slots to a leaving node.
    let survey = slot_migration::settled(session, seed).await?;
    if let Some(node) = survey.owners().find(|node| !stays(node)) {
        bail!("{} owns slots again, so no node was removed; repeat the command", node.address);
    }
    // A failover may also have given a remaining replica a master that leaves.
    let is_planned = |replica: &Node| orphans.iter().any(|(planned, _)| planned.id() == replica.id());
    let mut late_orphans = reassign_orphans(&survey, &leaving)?;
    late_orphans.retain(|(replica, _)| !is_planned(replica));
    for (replica, master) in &late_orphans {
        note(&format!("Additional step: {}", join::describe_replica(replica, master)));
    }
    for (replica, master) in orphans.into_iter().chain(late_orphans) {
        session.options.deadline().call(session, &replica.address, &["CLUSTER", "REPLICATE", master.id()]).await?;
    }
    detach(session, &survey, &leaving, arguments.seed.address()).await?;
    for node in survey.reachable().filter(|node| arguments.shutdown && !stays(node)) {
        match session.client.call(&node.address, &["SHUTDOWN"]).await {
            Err(error) if !error.is_connection_failure() => return Err(error.with_hint("The nodes were removed.")),
            _ => {}
        }
    }
    let text = format!("Moved {} and removed {}.", counted(moved, "slot"), counted(leaving.len(), "node"));
    Ok(Outcome::message(text).with("moved_slots", moved))
}

/// Pairs each remaining replica that follows a leaving node with its next master.
fn reassign_orphans<'a>(survey: &'a Survey, leaving: &[&str]) -> Result<Vec<(&'a Node, &'a Node)>> {
    let stays = |node: &Node| !leaving.contains(&node.id());
    let mut orphans = Vec::new();
    let mut shardless = Vec::new();
    for followed in survey.nodes.iter().filter(|node| !stays(node)) {
        // A replica that follows a leaving replica stays in its shard, so that it keeps its data.
        let shard_master = survey.shard_master(followed).filter(|master| stays(master));
        for replica in survey.replicas_of(followed).filter(|replica| stays(replica)) {
            match shard_master {
                Some(master) => orphans.push((replica, master)),
                None => shardless.push(replica),
            }
        }
    }
    let layout = remaining_layout(survey, leaving, &orphans);
    orphans.extend(placement::choose_masters(survey, &layout, &shardless)?);
    Ok(orphans)
}

fn remaining_layout<'a>(survey: &'a Survey, leaving: &[&str], orphans: &[(&'a Node, &'a Node)]) -> Layout<'a> {
    let mut layout = survey.settled_layout();
    for id in leaving {
        layout.remove(id);
    }
    placement::with_attached(layout, orphans)
}

fn describe(survey: &Survey, leaving: &[&str], orphans: &[(&Node, &Node)], arguments: &Arguments) -> Vec<String> {
    let stays = |node: &Node| !leaving.contains(&node.id());
    let mut plan: Vec<String> =
        orphans.iter().map(|(replica, master)| join::describe_replica(replica, master)).collect();
    plan.extend(
        orphans.iter().filter_map(|(replica, master)| warn_of_early_election(survey, leaving, replica, master)),
    );
    for node in survey.nodes.iter().filter(|node| !stays(node)) {
        plan.push(match &node.error {
            Some(error) => format!("forget node {} ({error})", node.id()),
            None if arguments.shutdown => format!("remove {}, reset it and shut it down", node.address),
            None => format!("remove {} and reset it to an empty node", node.address),
        });
    }
    let masters: Vec<&Node> = survey.owners().filter(|node| stays(node)).collect();
    for master in masters.iter().filter(|master| survey.replicas_of(master).count() > 0) {
        if !survey.replicas_of(master).any(stays) && orphans.iter().all(|(_, other)| other.id() != master.id()) {
            plan.push(format!("warning: {} will have no replica", master.address));
        }
    }
    if masters.len() < 3 {
        plan.push("warning: automatic failover needs at least three masters".to_owned());
    }
    let remaining: Vec<&Node> = survey.nodes.iter().filter(|node| stays(node)).collect();
    plan.extend(placement::warnings(&remaining_layout(survey, leaving, orphans), &remaining));
    plan
}

fn warn_of_early_election(survey: &Survey, leaving: &[&str], replica: &Node, master: &Node) -> Option<String> {
    if survey.shard_master(replica).is_some_and(|own| own.id() == master.id()) {
        return None;
    }
    let is_successor = |node: &Node| node.is_link_up() && node.server().is_candidate && !leaving.contains(&node.id());
    let is_at_risk = match survey.replicas_of(master).any(is_successor) {
        true => early_election::may_beat_synced_replica(replica),
        false => early_election::may_win_unopposed(replica),
    };
    if !is_at_risk {
        return None;
    }
    Some(format!(
        "warning: {} changes its shard, but {}. To avoid that, remove it too, and add it again with \
         `russet cluster add-node --replica-of`",
        replica.address,
        early_election::describe_risk(replica, master)
    ))
}

async fn detach(session: &Session<'_>, survey: &Survey, leaving: &[&str], seed: &Address) -> Result<()> {
    let client = &session.client;
    let (mut removed, remaining): (Vec<&Node>, Vec<&Node>) =
        survey.reachable().partition(|node| leaving.contains(&node.id()));
    removed.sort_by_key(|node| node.member.is_master());
    for node in &removed {
        // Retry the reset until the deadline, because a drained master may still be deleting the migrated keys.
        session.options.deadline().call(session, &node.address, &["CLUSTER", "RESET", "SOFT"]).await?;
    }
    lost_shard::forget(session, remaining, leaving, seed).await?;
    // The cluster bans forgotten node IDs for a minute. A hard reset assigns new IDs, so the nodes can be added again
    // immediately.
    for node in removed {
        client.call(&node.address, &["CLUSTER", "RESET", "HARD"]).await?;
    }
    Ok(())
}
