//! `russet cluster fix`. An interrupted slot migration is always completed, with MIGRATING and IMPORTING set: clients
//! then find each key on exactly one node throughout. Clearing a mark first would let a write recreate a key that has
//! already moved.

use std::collections::BTreeMap;

use clap::Args;

use super::replica_cycle::{self, Cycle};
use super::slot_migration::{count_keys, settled};
use super::{Seed, lost_shard};
use crate::admin::address::Address;
use crate::admin::hidden_keys::{self, hides_keys};
use crate::admin::topology::abbreviate;
use crate::admin::{ErrorKind, FrameExt, Node, Result, Survey, bail};
use crate::base::{SLOTS, Slot};
use crate::migrate::databases;
use crate::output::{Outcome, bar, counted};
use crate::session::{Session, concurrently};
use russet_protocols::cluster::SlotSet;

const KEYS_PER_MIGRATE: &str = "100";
const RANGES_PER_COMMAND: usize = 256;
const MIGRATE_TIMEOUT_MS: &[u8] = b"60000";

#[derive(Args)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(super) seed: Seed,
    /// Forget each shard whose nodes are all down, and assign its slots to the other masters; its keys are lost
    #[arg(long)]
    forget_lost_shards: bool,
}

struct Plan<'a> {
    cycles: Vec<Cycle<'a>>,
    /// The uncovered slots, by their new masters.
    assignments: Vec<(&'a Node, SlotSet)>,
    repairs: Vec<Repair<'a>>,
}

/// The affected slots in which a present or future master's shard has keys.
struct Holder<'a> {
    node: &'a Node,
    slots: SlotSet,
    /// Is the node about to be promoted, or has it been promoted without slots?
    is_successor: bool,
}

struct Repair<'a> {
    slot: Slot,
    owner: &'a Node,
    target: Option<&'a Node>,
    /// Nodes on which only the MIGRATING or IMPORTING state must be cleared.
    stale: Vec<&'a Node>,
}

pub(super) async fn run(session: &Session<'_>, arguments: &Arguments) -> Result<Outcome> {
    let seed = arguments.seed.address();
    let (survey, lost) = inspect(session, arguments).await?;
    let open: SlotSet = survey.masters().flat_map(|node| node.member.open_slots().iter().collect::<Vec<_>>()).collect();
    let affected: SlotSet = open.iter().chain(survey.uncovered_slots().iter()).collect();
    if affected.is_empty() {
        return Ok(Outcome::message("No slot is open or uncovered.".to_owned()).with("fixed_slots", 0));
    }
    let Plan { cycles, assignments, repairs } = plan(session, &survey, &affected, seed).await?;
    require_visible_keys(session, &repairs).await?;
    let mut steps = lost_shard::describe(&lost);
    steps.extend(cycles.iter().flat_map(Cycle::describe));
    for (node, slots) in &assignments {
        steps.push(format!("assign the uncovered slots {} to {}", abbreviate(slots), node.address));
    }
    steps.extend(repairs.iter().map(Repair::describe));
    if let Some(dry_run) = session.options.confirm(&steps)? {
        return Ok(dry_run);
    }
    let (current, _) = inspect(session, arguments).await?;
    if !current
        .owners()
        .map(|node| (node.id(), &node.member.slots))
        .eq(survey.owners().map(|node| (node.id(), &node.member.slots)))
    {
        bail!("slots have changed owners meanwhile; stop any running resharding, and repeat the command");
    }
    lost_shard::forget(session, survey.reachable().collect(), &lost.iter().map(Node::id).collect::<Vec<_>>(), seed)
        .await?;
    for cycle in &cycles {
        cycle.promote(session).await?;
    }
    let bar = bar("fixing", affected.len() as u64, "{pos} of {len} slots");
    for (node, slots) in &assignments {
        assign(session, node, slots).await?;
        bar.inc(slots.len() as u64);
    }
    for node in survey.masters() {
        let stale = repairs.iter().filter(|repair| repair.stale.iter().any(|stale| stale.id() == node.id()));
        set_slots(session, node, stale.map(|repair| repair.slot.index()), &["STABLE"]).await?;
    }
    for repair in &repairs {
        repair.complete_migration(session).await?;
        bar.inc(1);
    }
    let is_known = |survey: &Survey| Ok(survey.owners().find_map(|node| survey.disagreement(node)));
    session.survey_until(seed, &is_known).await?;
    settled(session, seed).await?;
    Ok(Outcome::message(format!("Fixed {}.", counted(affected.len(), "slot"))).with("fixed_slots", affected.len()))
}

async fn plan<'a>(session: &Session<'_>, survey: &'a Survey, affected: &SlotSet, seed: &Address) -> Result<Plan<'a>> {
    let uncovered = survey.uncovered_slots();
    let cycles = if uncovered.is_empty() { Vec::new() } else { replica_cycle::find(survey)? };
    let mut owners: Vec<&Node> = survey.owners().chain(cycles.iter().map(|cycle| cycle.successor)).collect();
    owners.sort_by_key(|node| node.member.slots.len());
    let Some(&smallest) = owners.first() else { bail!("{seed} has not joined a cluster") };
    // Consecutive uncovered slots without keys are assigned to one master until it has its share.
    let share = SLOTS.div_ceil(owners.len());
    let mut recipients =
        owners.iter().flat_map(|node| std::iter::repeat_n(*node, share.saturating_sub(node.member.slots.len())));
    let all_holders = find_holders(session, survey, &cycles, affected).await?;

    let mut assignments = Vec::<(&Node, SlotSet)>::new();
    let mut repairs = Vec::new();
    for slot in affected.iter() {
        let holders: Vec<&Node> =
            all_holders.iter().filter(|holder| holder.slots.has(slot)).map(|holder| holder.node).collect();
        let owner = match (survey.owner_of(slot), holders.as_slice()) {
            (Some(owner), _) | (None, &[owner]) => owner,
            (None, []) => nearest_successor(&all_holders, slot)
                .or_else(|| survey.masters().find(|node| node.member.open_slots().has(slot)))
                .or_else(|| recipients.next())
                .unwrap_or(smallest),
            (None, _) => {
                bail!("several masters have keys of the uncovered slot {slot}; choose one with CLUSTER ADDSLOTS")
            }
        };
        if !uncovered.has(slot) {
            repairs.push(Repair::plan(survey, slot, owner, &holders)?);
        } else if let Some((_, slots)) = assignments.iter_mut().find(|(node, _)| node.id() == owner.id()) {
            slots.insert(slot);
        } else {
            assignments.push((owner, [slot].into_iter().collect()));
        }
    }
    Ok(Plan { cycles, assignments, repairs })
}

/// Fails if a node whose keys must move would refuse to list them. The refusal would come after other changes.
async fn require_visible_keys(session: &Session<'_>, repairs: &[Repair<'_>]) -> Result<()> {
    let migrations = repairs.iter().filter(|repair| repair.target.is_some());
    let sources: BTreeMap<&Address, &Node> = migrations.map(|repair| (&repair.owner.address, repair.owner)).collect();
    let checks = sources.into_iter().map(async |(address, node)| {
        for db in databases(&node.info) {
            if hides_keys(&session.client, address, db, &[]).await? {
                bail!("{address} hides keys from this user; {}", hidden_keys::REMEDY);
            }
        }
        Ok(())
    });
    concurrently(checks).await.map(drop)
}

/// Finds the keys of the affected slots. Fails if an uncovered slot has keys only on a replica that is not promoted.
async fn find_holders<'a>(
    session: &Session<'_>,
    survey: &'a Survey,
    cycles: &[Cycle<'a>],
    affected: &SlotSet,
) -> Result<Vec<Holder<'a>>> {
    let uncovered = survey.uncovered_slots();
    let mut holders = Vec::new();
    let queries = involved_masters(survey).map(async |node| slots_with_keys(session, &[node], affected).await);
    for (node, slots) in involved_masters(survey).zip(concurrently(queries).await?) {
        let is_successor = node.member.slots.is_empty() && slots.iter().any(|slot| uncovered.has(slot));
        holders.push(Holder { node, slots, is_successor });
    }
    let queries = cycles.iter().map(async |cycle| {
        let nodes = [&[cycle.successor], cycle.others.as_slice()].concat();
        let slots = slots_with_keys(session, &nodes, &uncovered).await?;
        Ok(Holder { node: cycle.successor, slots, is_successor: true })
    });
    holders.extend(concurrently(queries).await?);
    let empty = holders.iter().fold(uncovered, |slots, holder| slots.without(&holder.slots));
    if empty.is_empty() {
        return Ok(holders);
    }
    let replicas = || survey.reachable().filter(|node| !node.member.is_master());
    let counts = concurrently(replicas().map(|replica| count_keys(session, replica, &empty))).await?;
    for (replica, counts) in replicas().zip(counts) {
        if let Some((slot, _)) = counts.first() {
            bail!(
                "replica {} has keys of the uncovered slot {slot}, but no master has. To keep them, send it SAVE and \
                 copy its RDB file, for `russet cluster restore --merge`. Then let it resync or stop it, and repeat \
                 the command",
                replica.address
            );
        }
    }
    Ok(holders)
}

/// Those of `slots` in which any of the nodes has a key.
async fn slots_with_keys(session: &Session<'_>, nodes: &[&Node], slots: &SlotSet) -> Result<SlotSet> {
    let counts = concurrently(nodes.iter().map(|node| count_keys(session, node, slots))).await?;
    Ok(counts.into_iter().flatten().map(|(slot, _)| slot).collect())
}

/// The successor with keys closest to this empty slot. No node remembers which slots the
/// shards had, and this keeps the ranges together.
fn nearest_successor<'a>(holders: &[Holder<'a>], slot: Slot) -> Option<&'a Node> {
    let successors: Vec<&Holder<'a>> = holders.iter().filter(|holder| holder.is_successor).collect();
    // Shares suit better if a shard has no keys to go by.
    if successors.iter().any(|holder| holder.slots.is_empty()) {
        return None;
    }
    let distance = |holder: &&Holder<'a>| holder.slots.iter().map(|held| held.index().abs_diff(slot.index())).min();
    match successors.as_slice() {
        [only] => Some(only.node),
        _ => successors.into_iter().min_by_key(distance).map(|holder| holder.node),
    }
}

/// Returns a survey of the cluster without the nodes to forget, and the list of those nodes.
async fn inspect(session: &Session<'_>, arguments: &Arguments) -> Result<(Survey, Vec<Node>)> {
    let seed = arguments.seed.address();
    let may_forget = arguments.forget_lost_shards;
    let obstacle = |survey: &Survey| {
        for master in involved_masters(survey).filter(|node| !may_forget || !lost_shard::is_lost(survey, node)) {
            lost_shard::require_master(survey, master, seed)?;
        }
        if may_forget && let Some(cause) = lost_shard::unconfirmed(survey)? {
            return Ok(Some(cause));
        }
        let may_assign = may_forget || !survey.uncovered_slots().is_empty();
        if may_assign && let Some(node) = survey.reachable().find(|node| node.info.number("loading") == 1) {
            return Ok(Some(format!("{} is loading, and may have keys of uncovered slots", node.address)));
        }
        let claims: usize = survey.owners().map(|node| node.member.slots.len()).sum();
        let is_changing = claims + survey.uncovered_slots().len() != SLOTS
            || survey.masters().any(|node| !node.migrations.is_empty());
        Ok(is_changing.then(|| "slots are changing owners".to_owned()))
    };
    let mut survey = session.survey_until(seed, &obstacle).await?;
    let lost = if may_forget { lost_shard::extract(&mut survey) } else { Vec::new() };
    lost_shard::require_stopped(session, &lost).await?;
    Ok((survey, lost))
}

async fn assign(session: &Session<'_>, node: &Node, slots: &SlotSet) -> Result<()> {
    let client = &session.client;
    let address = &node.address;
    for ranges in slots.ranges().chunks(RANGES_PER_COMMAND) {
        let bounds: Vec<String> =
            ranges.iter().flat_map(|range| [range.start(), range.end()]).map(usize::to_string).collect();
        let mut command = vec!["CLUSTER", "ADDSLOTSRANGE"];
        command.extend(bounds.iter().map(String::as_str));
        match client.call(address, &command).await {
            // Fall back to SETSLOT, which is the only command that works while the node still attributes a slot to a
            // former owner.
            Err(error) if error.kind == ErrorKind::Reply => {
                set_slots(session, node, ranges.iter().cloned().flatten(), &["NODE", node.id()]).await?;
            }
            result => drop(result?),
        }
    }
    client.call(address, &["CLUSTER", "BUMPEPOCH"]).await.map(drop)
}

/// Sends CLUSTER SETSLOT for each slot.
async fn set_slots(
    session: &Session<'_>,
    node: &Node,
    slots: impl Iterator<Item = usize>,
    state: &[&str],
) -> Result<()> {
    let slots: Vec<String> = slots.map(|slot| slot.to_string()).collect();
    let commands: Vec<Vec<&str>> = slots.iter().map(|slot| [&["CLUSTER", "SETSLOT", slot], state].concat()).collect();
    session.call_all(&node.address, &commands).await.map(drop)
}

/// The masters that a repair involves. A master is left out if it is down, owns no slots and is not the target of a
/// migration, as is the case after it has been replaced.
fn involved_masters(survey: &Survey) -> impl Iterator<Item = &Node> {
    // All masters are needed if a slot is uncovered, because any of them may hold its keys.
    let needs_all = !survey.uncovered_slots().is_empty();
    let is_target =
        |node: &Node| survey.masters().flat_map(|other| &other.member.migrating).any(|(_, id)| id == node.id());
    survey
        .masters()
        .filter(move |node| needs_all || node.error.is_none() || !node.member.slots.is_empty() || is_target(node))
}

/// Is `node` importing `slot` from a shard other than that of the slot's current `owner`?
fn imports_elsewhere(survey: &Survey, node: &Node, slot: Slot, owner: &Node) -> bool {
    let source = node.member.importing.iter().find(|(open, _)| *open == slot).and_then(|(_, id)| survey.node(id));
    source
        .filter(|source| source.error.is_none())
        .is_some_and(|source| survey.master_of(source).unwrap_or(source).id() != owner.id())
}

impl<'a> Repair<'a> {
    /// Plans the repair of one slot. `holders` are the masters that have keys in the slot.
    fn plan(survey: &'a Survey, slot: Slot, owner: &'a Node, holders: &[&'a Node]) -> Result<Repair<'a>> {
        let is_other = |node: &&Node| node.id() != owner.id();
        let marked = owner.member.migrating.iter().find(|(open, _)| *open == slot).and_then(|(_, id)| survey.node(id));
        // The target that the MIGRATING state names may have failed over, so use the current master of its shard.
        let marked = marked.map(|node| survey.master_of(node).unwrap_or(node)).filter(is_other);
        let target = marked.or(holders.iter().copied().find(is_other));
        if let Some(replaced) = target.filter(|node| marked.is_none() && imports_elsewhere(survey, node, slot, owner)) {
            bail!(
                "{} has keys of slot {slot} from an earlier migration, and they may be outdated; if another master has \
                 replaced it, run FLUSHALL and CLUSTER SETSLOT {slot} STABLE there",
                replaced.address
            );
        }
        let is_party = |node: &Node| target.is_some_and(|target| [owner.id(), target.id()].contains(&node.id()));
        if let Some(third) = holders.iter().copied().filter(is_other).find(|node| !is_party(node)) {
            bail!(
                "{} has keys of slot {slot}, but is neither its source nor its target; move them with MIGRATE",
                third.address
            );
        }
        let stale = survey.masters().filter(|node| node.member.open_slots().has(slot) && !is_party(node)).collect();
        Ok(Repair { slot, owner, target, stale })
    }

    fn describe(&self) -> String {
        match self.target {
            Some(target) => format!(
                "complete the migration of slot {} from {} to {}",
                self.slot, self.owner.address, target.address
            ),
            None => format!("close slot {}, whose keys are all on {}", self.slot, self.owner.address),
        }
    }

    async fn complete_migration(&self, session: &Session<'_>) -> Result<()> {
        let client = &session.client;
        let owner = self.owner;
        let slot = &self.slot.to_string();
        let Some(target) = self.target else { return Ok(()) };
        client.call(&target.address, &["CLUSTER", "SETSLOT", slot, "IMPORTING", owner.id()]).await?;
        let mut connection = session.transfer_connection(&owner.address).await?;
        connection.call(&["CLUSTER", "SETSLOT", slot, "MIGRATING", target.id()]).await?;
        let host = target.address.host.as_bytes();
        let port = target.address.port.to_string();
        for (db, _) in client.fields(&owner.address, &["INFO", "keyspace"]).await?.databases() {
            connection.call(&["SELECT", db]).await?;
            loop {
                let keys = connection.call(&["CLUSTER", "GETKEYSINSLOT", slot, KEYS_PER_MIGRATE]).await?;
                if keys.elements().is_empty() {
                    break;
                }
                // Use REPLACE: if both nodes have a key, clients have been using the owner's copy.
                let mut command: Vec<&[u8]> =
                    vec![b"MIGRATE", host, port.as_bytes(), b"", db.as_bytes(), MIGRATE_TIMEOUT_MS, b"REPLACE"];
                if let Some((user, password)) = &session.dialer.credentials {
                    command.extend([&b"AUTH2"[..], user, password]);
                }
                command.push(b"KEYS");
                command.extend(keys.elements().iter().map(FrameExt::bytes));
                connection.call_bytes(&command).await?;
            }
        }
        client.call(&target.address, &["CLUSTER", "SETSLOT", slot, "NODE", target.id()]).await?;
        match client.call(&owner.address, &["CLUSTER", "SETSLOT", slot, "NODE", target.id()]).await {
            // This error is expected from an owner that lost its last slot and has become a replica.
            Err(error) if !error.reply().contains("only with") => Err(error),
            _ => Ok(()),
        }
    }
}
