//! Plans and runs atomic slot migrations. The nodes complete or roll back each batch on their own, so killing the tool
//! never leaves a slot in the migrating or importing state.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use clap::{Args, ValueEnum};
use indicatif::HumanBytes;

pub(super) use super::balance::Scope;
use super::balance::balance;
use super::lost_shard;
use crate::admin::address::Address;
use crate::admin::check::pinning_conflict;
use crate::admin::peer_access::Purpose;
use crate::admin::topology::{View, abbreviate};
use crate::admin::{Dialect, Error, ErrorKind, FrameExt, Migration, Node, Result, Survey, bail};
use crate::base::{SLOTS, Slot};
use crate::output::{bar, counted, note};
use crate::resp::client::write_request;
use crate::session::{Deadline, Session, concurrently};
use russet_protocols::cluster::SlotSet;

const BATCH_SLOTS: usize = 1024;
const ATTEMPTS_MAX: u64 = 4;
/// A load that is added to each slot's key count, so that empty slots are distributed evenly too.
const EMPTY_SLOT_LOAD: f64 = 0.001;

#[derive(Args)]
pub(super) struct MigrationOptions {
    /// What to distribute evenly
    #[arg(long, value_name = "UNIT", default_value = "slots")]
    by: Unit,
    /// Continue even if a receiving master exceeds maxmemory and evicts keys
    #[arg(long)]
    allow_eviction: bool,
}

#[derive(Clone, Copy, PartialEq, ValueEnum)]
enum Unit {
    Slots,
    Keys,
}

pub(super) struct Move<'a> {
    source: &'a Node,
    target: &'a Node,
    slots: SlotSet,
    keys: u64,
}

impl Move<'_> {
    /// Checks that the source can authenticate to the target. Redis nodes are skipped, because they use an internal
    /// secret instead of `masterauth`.
    pub(super) async fn require_access(&self, session: &Session<'_>) -> Result<()> {
        if [self.source, self.target].iter().any(|node| node.product().0 == "Redis") {
            return Ok(());
        }
        let purpose = if self.keys == 0 { Purpose::EmptySlotMigration } else { Purpose::SlotMigration };
        super::join::require_access(session, self.source, self.target, purpose).await
    }
}

impl fmt::Display for Move<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let slots = counted(self.slots.len(), "slot");
        let keys = counted(self.keys, "key");
        write!(
            f,
            "move {slots} ({}; {keys}) from {} to {}",
            abbreviate(&self.slots),
            self.source.address,
            self.target.address
        )
    }
}

/// Waits until no migration runs and the masters agree on the owner of every slot. Fails at once if waiting cannot help.
pub(crate) async fn settled(session: &Session<'_>, seed: &Address) -> Result<Survey> {
    let obstacle = |survey: &Survey| {
        if survey.owners().count() == 0 {
            bail!("{seed} has not joined a cluster; the first address must be a node of the existing cluster");
        }
        for node in survey.masters() {
            if !node.member.slots.is_empty() {
                lost_shard::require_master(survey, node, seed)?;
            }
            if !node.member.open_slots().is_empty() {
                bail!(
                    "{} has slots in a key-by-key migration; complete it with `russet cluster fix {seed}`",
                    node.address
                );
            }
            if !node.migrations.is_empty() {
                return Ok(Some(format!("a slot migration is running on {}", node.address)));
            }
        }
        if survey.owners().all(|node| node.info.number("cluster_slots_assigned") < SLOTS as u64) {
            bail!("some slots have no master; assign them with `russet cluster fix {seed}`");
        }
        if survey.owners().map(|node| node.member.slots.len()).sum::<usize>() != SLOTS {
            return Ok(Some("the masters disagree about the owners of slots".to_owned()));
        }
        Ok(survey.owners().find_map(|node| {
            let is_current =
                |owner: &Node| node.view.iter().any(|seen| seen.id == owner.id() && seen.slots == owner.member.slots);
            (!node.is_cluster_up() || !survey.owners().all(is_current))
                .then(|| format!("{} is down or has an outdated slot map", node.address))
        }))
    };
    session.survey_until(seed, &obstacle).await
}

/// Plans the moves that give each master its weighted share, and checks that they are possible.
pub(super) async fn plan<'a>(
    session: &Session<'_>,
    masters: &[(&'a Node, f64)],
    scope: Scope,
    options: &MigrationOptions,
) -> Result<Vec<Move<'a>>> {
    if masters.iter().all(|(_, weight)| *weight == 0.0) {
        bail!("at least one master must keep slots");
    }
    let mut keys = vec![0; SLOTS];
    let counts = concurrently(masters.iter().map(|(node, _)| count_keys(session, node, &node.member.slots))).await?;
    for (slot, count) in counts.into_iter().flatten() {
        keys[slot.index()] += count;
    }
    let loads: Vec<f64> =
        keys.iter().map(|keys| if options.by == Unit::Keys { *keys as f64 + EMPTY_SLOT_LOAD } else { 1.0 }).collect();
    let shares: Vec<(&SlotSet, f64)> = masters.iter().map(|(node, weight)| (&*node.member.slots, *weight)).collect();
    let mut moves = Vec::new();
    let mut expected_memory = BTreeMap::new();
    for ((source, target), slots) in balance(&shares, &loads, scope) {
        let source = masters[source].0;
        let target = masters[target].0;
        if let Some(node) = [source, target].into_iter().find(|node| node.dialect().is_none()) {
            let (product, version) = node.product();
            bail!(
                "{} runs {product} {version}, which lacks atomic slot migration; use `redis-cli --cluster`",
                node.address
            );
        }
        if let Some(conflict) = pinning_conflict([source, target]) {
            bail!("{conflict}");
        }
        let keys: u64 = slots.iter().map(|slot| keys[slot.index()]).sum();
        let expected = expected_memory.entry(target.id()).or_insert(target.info.number("used_memory"));
        let expansion = if target.compresses_values() { 0 } else { source.info.number("compression_saved_bytes") };
        let moved_bytes =
            keys * ((source.info.number("used_memory_dataset") + expansion) / source.info.key_count().max(1));
        *expected += moved_bytes;
        if !options.allow_eviction {
            require_memory(target, *expected)?;
        }
        moves.push(Move { source, target, slots, keys });
    }
    Ok(moves)
}

/// The given slots in which the node has keys, each with its key count over all databases.
pub(super) async fn count_keys(session: &Session<'_>, node: &Node, slots: &SlotSet) -> Result<Vec<(Slot, u64)>> {
    if node.info.key_count() == 0 {
        return Ok(Vec::new());
    }
    let mut counts: Vec<(Slot, u64)> = slots.iter().map(|slot| (slot, 0)).collect();
    let mut connection = session.client.connect(&node.address).await?;
    for (db, _) in node.info.databases() {
        let mut requests = Vec::new();
        write_request(&mut requests, &[b"SELECT", db.as_bytes()]);
        for slot in slots.iter() {
            write_request(&mut requests, &[b"CLUSTER", b"COUNTKEYSINSLOT", slot.to_string().as_bytes()])
        }
        connection.send(&requests).await?;
        connection.reply().await?;
        for (_, count) in &mut counts {
            *count += connection.reply().await?.count();
        }
    }
    counts.retain(|(_, count)| *count > 0);
    Ok(counts)
}

pub(super) fn require_memory(node: &Node, expected: u64) -> Result<()> {
    let maxmemory = node.info.number("maxmemory");
    if (1..expected).contains(&maxmemory) {
        let address = &node.address;
        let expected = HumanBytes(expected);
        let maxmemory = HumanBytes(maxmemory);
        bail!(
            "{address} would need about {expected}, but its maxmemory is {maxmemory}; raise it, or pass --allow-eviction"
        );
    }
    Ok(())
}

/// Fails if the node has evicted keys since it was surveyed.
pub(super) async fn require_no_eviction(session: &Session<'_>, node: &Node) -> Result<()> {
    let stats = session.client.fields(&node.address, &["INFO", "stats"]).await?;
    match stats.number("evicted_keys").saturating_sub(node.info.number("evicted_keys")) {
        0 => Ok(()),
        count => bail!(
            "{} has evicted {}; raise its maxmemory, or pass --allow-eviction",
            node.address,
            counted(count, "key")
        ),
    }
}

/// Runs the migrations one batch at a time. Returns the number of moved slots.
pub(super) async fn apply(session: &Session<'_>, moves: &[Move<'_>], options: &MigrationOptions) -> Result<usize> {
    let Some(first) = moves.first() else { return Ok(0) };
    let total: usize = moves.iter().map(|step| step.slots.len()).sum();
    let bar = bar("migrating", total as u64, "{pos} of {len} slots");
    let with_progress = |error: Error| {
        error.with_hint(&format!("Moved {} of {total} slots. Repeat the command to continue.", bar.position()))
    };
    bar.tick();
    for step in moves {
        for batch in step.slots.iter().collect::<Vec<Slot>>().rchunks(BATCH_SLOTS) {
            let slots: SlotSet = batch.iter().copied().collect();
            for attempt in 1.. {
                match migrate(session, step.source, step.target, &slots).await {
                    Ok(()) => break,
                    Err(error) if error.kind == ErrorKind::Reply && attempt < ATTEMPTS_MAX => {
                        require_masters(session, step).await.map_err(with_progress)?;
                        bar.suspend(|| note(&format!("Retrying: {error}")));
                        tokio::time::sleep(Duration::from_millis(500 * attempt)).await;
                    }
                    Err(error) => return Err(with_progress(error)),
                }
            }
            bar.inc(batch.len() as u64);
            if !options.allow_eviction {
                require_no_eviction(session, step.target).await.map_err(with_progress)?;
            }
        }
    }
    settled(session, &first.target.address).await?;
    Ok(total)
}

/// Fails if a failover has replaced the source or the target, because no retry can succeed then.
async fn require_masters(session: &Session<'_>, step: &Move<'_>) -> Result<()> {
    for node in [step.source, step.target] {
        // A node that is busy may still be a master. If the error lasts, the retry reports it.
        let Ok(view) = View::fetch(&session.client, &node.address).await else { continue };
        let member = view.myself;
        // A source that has lost its last slot may follow the target. The retry then finds the move complete.
        let follows_target = member.replicates(&step.target.member);
        if !member.is_master() && !follows_target {
            bail!("{} has become a replica by a failover or a failback, so the plan is outdated", node.address);
        }
    }
    Ok(())
}

async fn migrate(session: &Session<'_>, source: &Node, target: &Node, slots: &SlotSet) -> Result<()> {
    let client = &session.client;
    // The target of a failed migration may briefly claim the slots too, so the migration is done only once both the
    // source and the target assign them to the target.
    let is_done = async || -> Result<bool> {
        for node in [source, target] {
            let view = View::fetch(client, &node.address).await?;
            if !view.members.iter().any(|member| member.id == target.id() && slots.without(&member.slots).is_empty()) {
                return Ok(false);
            }
        }
        Ok(true)
    };
    if is_done().await? {
        return Ok(());
    }
    let bounds: Vec<String> =
        slots.ranges().iter().flat_map(|range| [range.start(), range.end()]).map(usize::to_string).collect();
    let bounds: Vec<&str> = bounds.iter().map(String::as_str).collect();
    let (driver, dialect, command) = if [source, target].iter().any(|node| node.dialect() == Some(Dialect::Redis)) {
        (target, Dialect::Redis, [&["CLUSTER", "MIGRATION", "IMPORT"], &bounds[..]].concat())
    } else {
        (
            source,
            Dialect::Valkey,
            [&["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE"], &bounds[..], &["NODE", target.id()]].concat(),
        )
    };
    // Use the long transfer timeout, because a search query can postpone this command.
    session.transfer_connection(&driver.address).await?.call(&command).await?;
    // The nodes abort a stalled migration after `repl-timeout`, so the deadline applies only once the migration is no
    // longer running.
    let mut deadline = Deadline::after(1);
    loop {
        let mut migrations = Migration::list(client, &driver.address, dialect).await?;
        migrations.retain(|migration| migration.source_id == source.id() && migration.target_id == target.id());
        if migrations.iter().any(Migration::is_running) {
            deadline.extend();
        } else if is_done().await? {
            return Ok(());
        }
        if deadline.pause("the slots did not move").await.is_err() {
            let (state, cause) =
                migrations.first().map_or(("failed", "see their logs"), |last| (&last.state, &last.message));
            let kind = if state.starts_with("cancel") { ErrorKind::Other } else { ErrorKind::Reply };
            return Err(Error::new(
                kind,
                format!("migration from {} to {}: {state}: {cause}", source.address, target.address),
            ));
        }
    }
}
