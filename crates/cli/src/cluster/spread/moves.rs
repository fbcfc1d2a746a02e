//! Moves replicas to other masters, one at a time. Each move starts only while every replica is in sync.

use std::collections::BTreeMap;

use super::inventory::Inventory;
use super::move_plan;
use crate::admin::address::Address;
use crate::admin::check::LAG_BYTES_MAX;
use crate::admin::{Layout, Move, Node, Result, Survey, bail};
use crate::output::note;
use crate::session::Session;

pub(super) async fn apply<'a>(
    session: &Session<'_>,
    seed: &Address,
    inventory: &Inventory<'a>,
    layout: &Layout<'a>,
    moves: &[Move<'a>],
) -> Result<()> {
    let mut expected = layout.clone();
    for (index, step) in moves.iter().enumerate() {
        let replica = &inventory.node(&step.replica).address;
        let master = inventory.node(&layout.shards[step.to].master);
        let attempt = async {
            // Check again, because a restart since the last check would have reverted a CONFIG SET.
            let survey = wait_for_layout(session, seed, &expected).await?;
            move_plan::check(&Inventory::take(&session.client, &survey).await, &expected, &moves[index..])?;
            note(&format!("Moving {replica} to {} ({} of {})", master.address, index + 1, moves.len()));
            // A refusal is not retried: it can mean that a failover has outdated the checks above.
            let mut connection = session.transfer_connection(replica).await?;
            connection.call(&["CLUSTER", "REPLICATE", master.id()]).await?;
            expected.apply(step);
            wait_for_layout(session, seed, &expected).await
        };
        let hint = "The repair is incomplete, and a shard may lack a replica. Repeat the command to continue.";
        attempt.await.map_err(|error| error.with_hint(hint))?;
    }
    Ok(())
}

/// Waits until all nodes reply and agree, and all replicas are in sync.
pub(super) async fn wait_until_synced(session: &Session<'_>, seed: &Address) -> Result<Survey> {
    session.survey_until(seed, &|survey| Ok(obstacle(survey))).await
}

/// Like `wait_until_synced`, but fails if the nodes then have other roles than in `expected`.
async fn wait_for_layout(session: &Session<'_>, seed: &Address, expected: &Layout<'_>) -> Result<Survey> {
    let survey = wait_until_synced(session, seed).await?;
    if master_ids(&survey.layout()) != master_ids(expected) {
        bail!("a failover or another command has changed the roles since the plan was made");
    }
    Ok(survey)
}

/// Maps the ID of each node to that of its shard's master.
fn master_ids<'a>(layout: &Layout<'a>) -> BTreeMap<&'a str, &'a str> {
    layout.shards.iter().flat_map(|shard| shard.servers().map(|server| (server.id, shard.master.id))).collect()
}

fn obstacle(survey: &Survey) -> Option<String> {
    if let Some(error) = survey.nodes.iter().find_map(|node| node.error.as_ref()) {
        return Some(format!("{error}; restart or remove that node"));
    }
    let unsynced = survey.owners().find_map(|master| shard_obstacle(survey, master));
    unsynced.or_else(|| survey.nodes.iter().find_map(|node| survey.disagreement(node)))
}

fn shard_obstacle(survey: &Survey, master: &Node) -> Option<String> {
    let replicas: Vec<&Node> = survey.replicas_of(master).collect();
    for replica in &replicas {
        // The replication ID shows that the link does not still lead to the former master.
        let has_history = replica.info.text("master_replid") == master.info.text("master_replid");
        if !has_history || survey.lag_bytes(replica).is_none_or(|lag| lag >= LAG_BYTES_MAX) {
            return Some(format!("replica {} has not synced with {}", replica.address, master.address));
        }
    }
    // INFO has this count only while `min-replicas-to-write` is in effect.
    let good_count = master.info.text("min_slaves_good_slaves").parse().unwrap_or(master.online_replicas().len());
    if good_count < replicas.len() {
        return Some(format!("{} has not heard from all its replicas", master.address));
    }
    if master.info.text("sync_replication_set").is_empty() {
        return None;
    }
    // Only Russet joins an in-sync set. The set must also have dropped a replica that has moved away.
    let members: Vec<&Node> = replicas.into_iter().filter(|replica| replica.product().0 == "Russet").collect();
    let is_current = master.info.number("sync_replication_replicas") == members.len() as u64
        && !members.iter().any(|replica| survey.is_outside_in_sync_set(replica));
    (!is_current).then(|| format!("the in-sync set of {} does not match its replicas", master.address))
}
