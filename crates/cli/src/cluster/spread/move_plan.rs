//! Chooses, describes and checks the moves of `spread --move-replicas`. Nothing here changes the cluster.

use super::inventory::Inventory;
use crate::admin::peer_access::{self, Purpose};
use crate::admin::{Domain, Layout, Move, Node, Repair, ReplicaKind, RequiredReplicas, Result, Shard, bail};
use crate::cluster::{early_election, join};
use crate::output::counted;
use crate::session::Session;
use futures_util::future::join_all;

const REPLICA_MIGRATION: &str = "cluster-allow-replica-migration";

/// The best repair. Fails if a shard stays exposed only because a replica is unfit for its new master, or if a
/// promoted replica would refuse writes.
pub(super) fn choose<'a>(inventory: &Inventory<'a>, layout: &Layout<'a>) -> Result<Repair<'a>> {
    if !layout.names(Domain::Zone).is_empty()
        && let Some(server) = layout.servers().find(|server| server.zone.is_empty())
    {
        bail!("{} reports no zone, but other nodes do; set its availability-zone", inventory.node(server).address);
    }
    let repair = layout.repair(&|master, replica| inventory.is_fit(master, replica));
    let ideal = layout.repair(&|_, _| true);
    if ideal.result.risk() < repair.result.risk() {
        for step in &ideal.moves {
            if let Some(reason) = inventory.deficiency(&layout.shards[step.to].master, &step.replica) {
                bail!("{} cannot be moved: {reason}\nNothing was changed.", inventory.node(&step.replica).address);
            }
        }
    }
    for (before, after) in layout.shards.iter().zip(&repair.result.shards) {
        if after.master != before.master {
            require_enough_replicas(inventory, after, "a failover")?;
        }
    }
    Ok(repair)
}

pub(super) async fn describe<'a>(
    session: &Session<'_>,
    inventory: &Inventory<'a>,
    layout: &Layout<'a>,
    moves: &[Move<'a>],
) -> Vec<String> {
    let mut lines = Vec::new();
    let mut current = layout.clone();
    let comparisons = moves.iter().map(|step| {
        let target = inventory.node(&layout.shards[step.to].master);
        join::warn_of_differences(session, target, inventory.node(&step.replica))
    });
    for (step, warnings) in moves.iter().zip(join_all(comparisons).await) {
        let replica = inventory.node(&step.replica);
        let source = inventory.node(&layout.shards[step.from].master).address_and_zone();
        let target = inventory.node(&layout.shards[step.to].master);
        lines.push(format!(
            "move replica {} from {source} to {}, with a full sync",
            replica.address_and_zone(),
            target.address_and_zone()
        ));
        lines.extend(warnings);
        current.apply(step);
        if current.shards[step.from].candidates().count() == 0 {
            lines.push(format!("warning: {source} has no replica that can replace it until its new one has synced"));
        }
    }
    for (before, after) in layout.shards.iter().zip(&current.shards) {
        if after.replicas.len() < before.replicas.len() {
            let master = &inventory.node(&before.master).address;
            lines.push(format!("warning: {master} gives up a spare replica, and keeps {}", after.replicas.len()));
        }
    }
    lines
}

/// Fails if a move could not complete, could lose data, would stop writes, or could be undone by the servers.
pub(super) fn check<'a>(inventory: &Inventory<'a>, layout: &Layout<'a>, moves: &[Move<'a>]) -> Result<()> {
    if moves.is_empty() {
        return Ok(());
    }
    let mut current = layout.clone();
    for step in moves {
        let replica = inventory.settings(&step.replica)?;
        let master = inventory.settings(&layout.shards[step.to].master)?;
        // A failover reverses the link, so both directions must work.
        for (from, to) in [(replica, master), (master, replica)] {
            if let Some(obstacle) = peer_access::obstacle(from, to, Purpose::Replication) {
                bail!("{obstacle}");
            }
        }
        // Each move starts only while all replicas are in sync.
        let has_synced_replica = current.shards[step.to].candidates().count() > 0;
        if !has_synced_replica && early_election::may_win_unopposed(replica.node) {
            let reason = early_election::describe_move(replica.node, master.node);
            bail!("{} cannot be moved into a shard without a synced replica: {reason}", replica.node.address);
        }
        current.apply(step);
        require_enough_replicas(inventory, &current.shards[step.from], &format!("moving {}", replica.node.address))?;
    }
    require_no_replica_migration(inventory, layout, moves)
}

/// Fails if the master of `shard` would refuse writes. `step` describes the change that leads to this shard.
fn require_enough_replicas(inventory: &Inventory<'_>, shard: &Shard<'_>, step: &str) -> Result<()> {
    let settings = inventory.settings(&shard.master)?;
    // All replicas are connected, but only Russet joins an in-sync set.
    let in_sync = shard.replicas.iter().filter(|replica| inventory.node(replica).product().0 == "Russet").count();
    for RequiredReplicas { directive, kind, count: required } in settings.required_replicas() {
        let remaining = if kind == ReplicaKind::Connected { shard.replicas.len() } else { in_sync };
        if (remaining as u64) < required {
            bail!(
                "{step} would stop the writes of {}: it would have {}, and {directive} is {required}\n\
                 Add a replica to that shard first, or lower {directive} during the repair.",
                settings.node.address,
                counted(remaining, "replica")
            );
        }
    }
    Ok(())
}

/// The servers give a master without replicas one from a shard that has several, even if only that one is in sync. This
/// concerns every shard that takes part in a move, or that has several replicas.
fn require_no_replica_migration(inventory: &Inventory<'_>, layout: &Layout<'_>, moves: &[Move<'_>]) -> Result<()> {
    let survey = inventory.survey;
    let changed: Vec<&str> =
        moves.iter().flat_map(|step| [step.from, step.to]).map(|index| layout.shards[index].master.id).collect();
    let is_concerned = |master: &Node| changed.contains(&master.id()) || survey.replicas_of(master).count() > 1;
    let mut enabled_count = 0;
    let mut offenders = Vec::new();
    for node in &survey.nodes {
        if inventory.settings(&node.server())?.config.text(REPLICA_MIGRATION) != "no" {
            enabled_count += 1;
            if survey.shard_master(node).is_some_and(is_concerned) {
                offenders.push(&node.address);
            }
        }
    }
    let Some(first) = offenders.first() else { return Ok(()) };
    // One command for all nodes can restore the values only if they are all the same.
    let programs: Vec<String> = if enabled_count == survey.nodes.len() {
        vec![format!("russet cluster call {first}")]
    } else {
        offenders.iter().map(|address| format!("russet cli {address}")).collect()
    };
    let [disable, restore]: [String; 2] = ["no", "yes"].map(|value| {
        programs.iter().map(|program| format!("\n  {program} CONFIG SET {REPLICA_MIGRATION} {value}")).collect()
    });
    bail!(
        "the servers' replica migration could undo a move, or take a shard's only synced replica\n\
         Turn it off, and repeat this command:{disable}\n\
         When the repair is complete, restore it:{restore}"
    )
}
