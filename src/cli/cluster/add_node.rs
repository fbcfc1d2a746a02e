//! `russet cluster add-node`.

use clap::Args;

use super::migrate::{self, MigrationOptions, Scope};
use super::{Seed, join};
use crate::admin::connection::FrameExt;
use crate::admin::survey::{Node, Survey};
use crate::admin::{Result, bail};
use crate::cli::endpoint::{Endpoint, addresses, parse_node};
use crate::cli::output::{Outcome, counted};
use crate::cli::session::Session;

#[derive(Args)]
pub(in crate::cli) struct Arguments {
    #[command(flatten)]
    pub(super) seed: Seed,
    /// The running, empty nodes to add
    #[arg(required = true)]
    pub(super) new: Vec<Endpoint>,
    /// Form new shards with this many replicas per master
    #[arg(long, value_name = "N", default_value_t = 0, group = "role")]
    replicas: u16,
    /// Add the nodes as replicas of this master (address or ID)
    #[arg(long, value_name = "NODE", group = "role", value_parser = parse_node)]
    replica_of: Option<String>,
    /// Add the nodes as replicas of the masters that have the fewest
    #[arg(long, group = "role")]
    as_replica: bool,
    /// Leave new masters without slots
    #[arg(long)]
    no_rebalance: bool,
    #[command(flatten)]
    migration: MigrationOptions,
}

pub(super) async fn run(session: &Session<'_>, arguments: &Arguments) -> Result<Outcome> {
    let survey = migrate::settled(session, arguments.seed.address()).await?;
    let new = join::inspect(session, &addresses(&arguments.new)).await?;
    let is_empty = |node: &Node| node.member.slots.is_empty() && node.info.key_count() == 0;
    let is_new = |id: &str| new.iter().any(|node| node.id() == id);
    for node in new.iter().filter(|node| survey.node(node.id()).is_none()) {
        if !is_empty(node) || node.view.iter().any(|known| survey.node(&known.id).is_none() && !is_new(&known.id)) {
            bail!("{} has keys or slots, or belongs to another cluster; only empty nodes can be added", node.address);
        }
    }
    let mut masters = Vec::new();
    let mut replicas = Vec::new();
    let master_of = join::form_shards(&new, arguments.replicas)?;
    for (index, node) in new.iter().enumerate() {
        let master = match &arguments.replica_of {
            Some(name) => session.find_master(&survey, name).await?,
            None if !node.member.is_master() => continue,
            None if arguments.as_replica => master_with_fewest_replicas(&survey, node, &replicas, &[])?,
            None if master_of[index] == index || !is_empty(node) => {
                masters.push(node);
                continue;
            }
            None => &new[master_of[index]],
        };
        if (node.member.is_master() && !is_empty(node)) || master.id() == node.id() || !master.member.is_master() {
            bail!("{} is in use and cannot become a replica of {}", node.address, master.address);
        }
        replicas.push((node, master));
    }
    let nodes: Vec<&Node> = survey.reachable().filter(|node| !is_new(node.id())).chain(&new).collect();
    join::check_settings(session, &nodes, &replicas).await?;

    let mut moves = Vec::new();
    if !masters.is_empty() && !arguments.no_rebalance {
        let joining = masters.iter().copied().filter(|node| survey.owners().all(|owner| owner.id() != node.id()));
        let weights: Vec<(&Node, f64)> = survey.owners().chain(joining).map(|node| (node, 1.0)).collect();
        moves = migrate::plan(session, &weights, Scope::All { threshold: 0.0 }, &arguments.migration).await?;
    }
    for planned in &moves {
        planned.require_access(session).await?;
    }
    let mut plan: Vec<String> = masters.iter().map(|node| format!("add {} as a master", node.address)).collect();
    plan.extend(replicas.iter().map(|(replica, master)| join::describe_replica(replica, master)));
    plan.extend(moves.iter().map(ToString::to_string));
    if plan.is_empty() {
        return Ok(
            Outcome::message("The nodes already are replicas in this cluster.".to_owned()).with("moved_slots", 0)
        );
    }
    for node in &new {
        let own_master = replicas.iter().find(|(replica, master)| replica.id() == node.id() && !is_new(master.id()));
        if let Some(reference) =
            own_master.map(|(_, master)| *master).or(survey.owners().find(|owner| !is_new(owner.id())))
        {
            plan.extend(join::warn_of_differences(session, reference, node).await);
        }
    }
    if let Some(dry_run) = session.options.confirm(&plan)? {
        return Ok(dry_run);
    }
    if let Some(source) = survey.owners().find(|node| node.info.number("number_of_libraries") > 0) {
        // Copy the functions separately, because slot migration transfers only keys.
        let functions = session.client.call(&source.address, &["FUNCTION", "DUMP"]).await?;
        for master in masters.iter().filter(|node| node.member.slots.is_empty()) {
            let mut connection = session.client.connect(&master.address).await?;
            connection.call_bytes(&[b"FUNCTION", b"RESTORE", functions.bytes(), b"REPLACE"]).await?;
        }
    }
    join::join(session, &nodes, nodes.len() - new.len(), &replicas).await?;
    let moved = migrate::apply(session, &moves, &arguments.migration).await?;
    let text = format!("Added {} and moved {}.", counted(new.len(), "node"), counted(moved, "slot"));
    Ok(Outcome::message(text).with("moved_slots", moved))
}

/// The master with the fewest working replicas, counting `planned` replicas and ignoring `leaving` nodes. In a tie, a
/// master on a different host is preferred.
pub(super) fn master_with_fewest_replicas<'a>(
    survey: &'a Survey,
    replica: &Node,
    planned: &[(&Node, &Node)],
    leaving: &[&str],
) -> Result<&'a Node> {
    let stays = |node: &&Node| node.error.is_none() && !leaving.contains(&node.id());
    let master = survey.owners().filter(stays).min_by_key(|master| {
        let planned = planned.iter().filter(|(_, other)| other.id() == master.id()).count();
        (
            survey.replicas_of(master).filter(stays).count() + planned,
            master.member.address.host == replica.member.address.host,
        )
    });
    master.ok_or_else(|| format!("no master is available for {}", replica.address).into())
}
