//! `russet cluster spread`: spreads the masters evenly over zones and hosts, by graceful failovers. With
//! `--move-replicas`, it first assigns replicas to other masters. Deliberately absent: the choice of the layout
//! (`admin::placement`).

mod inventory;
mod move_plan;
mod moves;

use clap::Args;
use futures_util::future::join_all;

use super::failover::{self, promote};
use super::{Seed, join, placement};
use crate::admin::{Node, Repair, Result, bail};
use crate::output::{Outcome, counted};
use crate::session::Session;
use inventory::Inventory;

#[derive(Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(super) seed: Seed,
    /// Also assign replicas to other masters, so that each shard spans zones and hosts
    #[arg(long)]
    move_replicas: bool,
}

pub(super) async fn run(session: &Session<'_>, arguments: &Arguments) -> Result<Outcome> {
    let seed = arguments.seed.address();
    let may_move = arguments.move_replicas;
    let survey = if may_move { moves::wait_until_synced(session, seed).await? } else { session.survey(seed).await? };
    if let Some(master) = survey.owners().find(|master| master.error.is_some() || !master.migrations.is_empty()) {
        bail!("{} is unreachable or is migrating slots; see `russet cluster check {seed}`", master.address);
    }
    let inventory = Inventory::take(&session.client, &survey).await;
    let layout = survey.layout();
    let Repair { moves, result } = if may_move {
        move_plan::choose(&inventory, &layout)?
    } else {
        Repair {
            moves: Vec::new(),
            result: layout.with_even_masters(&|master, replica| inventory.is_fit(master, replica)),
        }
    };

    let mut plan = Vec::new();
    let mut failovers: Vec<(&Node, &Node)> = Vec::new();
    for (before, after) in layout.shards.iter().zip(&result.shards) {
        for replica in before.candidates().filter(|replica| after.replicas.contains(replica)) {
            if let Some(reason) = inventory.deficiency(&before.master, &replica) {
                plan.push(format!("skip {}: {reason}", inventory.node(&replica).address));
            }
        }
        if after.master != before.master {
            failovers.push((inventory.node(&after.master), inventory.node(&before.master)));
        }
    }
    let warnings = placement::warnings(&result, &Vec::from_iter(&survey.nodes));
    let outcome = |text| Outcome::message(text).with("failovers", failovers.len()).with("moved_replicas", moves.len());
    if failovers.is_empty() && moves.is_empty() {
        if may_move {
            plan.push("No move of a replica would protect a further shard.".to_owned());
        }
        plan.push("No failover to a connected replica would spread the masters more evenly.".to_owned());
        plan.extend(warnings);
        return Ok(outcome(plan.join("\n")));
    }
    plan.extend(move_plan::describe(session, &inventory, &layout, &moves).await);
    let comparisons = failovers.iter().map(|(replica, master)| join::warn_of_differences(session, master, replica));
    for ((replica, master), warnings) in failovers.iter().zip(join_all(comparisons).await) {
        plan.push(failover::describe(replica, master));
        plan.extend(warnings);
    }
    plan.extend(warnings);
    move_plan::check(&inventory, &layout, &moves)
        .map_err(|error| error.with_hint(&format!("Nothing was changed. The plan was:\n  {}", plan.join("\n  "))))?;
    if let Some(dry_run) = session.options.confirm(&plan)? {
        return Ok(dry_run);
    }

    moves::apply(session, seed, &inventory, &layout, &moves).await?;
    for (replica, master) in &failovers {
        promote(session, replica, master, &["CLUSTER", "FAILOVER"]).await?;
    }
    let failover_count = counted(failovers.len(), "failover");
    Ok(outcome(match moves.len() {
        0 => format!("Spread the masters with {failover_count}."),
        count => format!("Moved {}, and spread the masters with {failover_count}.", counted(count, "replica")),
    }))
}
