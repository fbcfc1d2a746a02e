//! `russet cluster rebalance`.

use std::collections::BTreeMap;

use clap::Args;

use super::Seed;
use super::slot_migration::{self, MigrationOptions, Scope};
use crate::admin::{Result, Survey};
use crate::endpoint::parse_node;
use crate::output::{Outcome, counted};
use crate::session::Session;

#[derive(Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(super) seed: Seed,
    /// A master's relative share; the default is 1, and 0 drains it. May be repeated
    #[arg(long, value_name = "NODE=WEIGHT", value_parser = parse_weight)]
    weight: Vec<(String, f64)>,
    /// Do nothing if every master is this close to its share
    #[arg(long, value_name = "PERCENT", default_value_t = 1)]
    threshold: u8,
    #[command(flatten)]
    migration: MigrationOptions,
}

pub(super) async fn run(session: &Session<'_>, arguments: &Arguments) -> Result<Outcome> {
    let seed = arguments.seed.address();
    let mut survey = slot_migration::settled(session, seed).await?;
    let mut given = BTreeMap::new();
    for (name, weight) in &arguments.weight {
        // Ignore a weight of zero for a replica: a drained master becomes a replica, and a repeated command still names
        // it.
        if *weight > 0.0 || session.find(&survey, name).await?.is_none_or(|node| node.member.is_master()) {
            given.insert(session.find_master(&survey, name).await?.id().to_owned(), *weight);
        }
    }
    // A new master reports the cluster as down for its first seconds. One that has a weight must not be skipped.
    let obstacle = |survey: &Survey| -> Result<Option<String>> {
        let mut weighted = survey.masters().filter(|node| given.get(node.id()).is_some_and(|weight| *weight > 0.0));
        let down = weighted.find(|node| !node.is_cluster_up());
        Ok(down.map(|node| format!("{} does not report that the cluster is up", node.address)))
    };
    if obstacle(&survey)?.is_some() {
        session.survey_until(seed, &obstacle).await?;
        survey = slot_migration::settled(session, seed).await?;
    }
    let masters = survey.masters().filter(|node| node.is_cluster_up());
    let weights: Vec<_> = masters.map(|node| (node, given.get(node.id()).copied().unwrap_or(1.0))).collect();
    let scope = Scope::All { threshold: f64::from(arguments.threshold) / 100.0 };
    let moves = slot_migration::plan(session, &weights, scope, &arguments.migration).await?;
    if moves.is_empty() {
        return Ok(Outcome::message("The cluster is balanced.".to_owned()).with("moved_slots", 0));
    }
    if let Some(dry_run) = session.options.confirm(&moves.iter().map(ToString::to_string).collect::<Vec<_>>())? {
        return Ok(dry_run);
    }
    let moved = slot_migration::apply(session, &moves, &arguments.migration).await?;
    Ok(Outcome::message(format!("Moved {}.", counted(moved, "slot"))).with("moved_slots", moved))
}

fn parse_weight(text: &str) -> std::result::Result<(String, f64), &'static str> {
    match text.rsplit_once('=').map(|(node, weight)| (node, weight.parse())) {
        Some((node, Ok(weight @ 0.0..=1e6))) => Ok((parse_node(node)?, weight)),
        _ => Err("expected NODE=WEIGHT, with a weight from 0 to 1000000"),
    }
}
