//! The directories of all nodes are copied, shard 0 changes, and some nodes then return with their copies.

use std::fmt;

use russet::base::disk::MemoryDisk;
use russet::base::slot::Slot;
use russet::cluster::node::{MYSELF, Node};
use russet::config::file::Role;

use super::deployment::{ALWAYS, DETECTION_MS, Deployment, SYNCHRONOUS, TIMEOUT_MS, Topology};
use super::{Case, Checked, run_cases};
use crate::episodes::is_master;
use crate::scene::serves;
use crate::world::{FILE, PORT, World};
use crate::{ask, known_nodes};

/// Slots of shard 0 and of shard 1 that the load does not use.
const OUTGOING_SLOT: u64 = 100;
const INCOMING_SLOT: u64 = 6000;
/// The time after their return within which the nodes must serve, or log why they cannot.
const RETURN_MS: u64 = 8000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    /// The master restarts, and gets its role back.
    Failback,
    Failover,
    MigrationOut,
    MigrationIn,
    /// A node joins as a replica. It has no copy.
    NewReplica,
    /// A node joins, and replaces the master.
    NewMaster,
    /// A second replica, which the copies know, is stopped and forgotten.
    Removal,
}

const CHANGES: [Change; 7] = [
    Change::Failback,
    Change::Failover,
    Change::MigrationOut,
    Change::MigrationIn,
    Change::NewReplica,
    Change::NewMaster,
    Change::Removal,
];

/// Each node of shard 0, the shard, each host of the shard, and all nodes.
const SCOPES: [&[usize]; 6] = [&[0], &[3], &[0, 3], &[0, 5], &[1, 3], &[0, 1, 2, 3, 4, 5]];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Return {
    AtOnce,
    AfterDetection,
    /// One second apart.
    InOrder,
    InReverse,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Storage {
    Rdb,
    Aof,
    Synchronous,
}

struct VolumeCase {
    storage: Storage,
    changes: Vec<Change>,
    restored: &'static [usize],
    order: Return,
}

#[test]
fn nodes_that_return_with_old_volumes_serve_or_log_the_remedy() {
    let mut cases = Vec::new();
    for changes in histories() {
        for storage in [Storage::Rdb, Storage::Aof, Storage::Synchronous] {
            for restored in SCOPES {
                let orders = [Return::AtOnce, Return::AfterDetection, Return::InOrder, Return::InReverse];
                let order_count = if restored.len() == 1 { 2 } else { orders.len() };
                for &order in &orders[..order_count] {
                    cases.push(VolumeCase { storage, changes: changes.clone(), restored, order });
                }
            }
        }
    }
    run_cases("old volumes", &cases, 80);
}

/// Each change alone, and followed by each change of roles, which raises the shard's epoch.
fn histories() -> Vec<Vec<Change>> {
    let with_sequels = |first| [vec![first], vec![first, Change::Failback], vec![first, Change::Failover]];
    CHANGES.into_iter().flat_map(with_sequels).collect()
}

impl Case for VolumeCase {
    fn run(&self) -> Result<Checked, String> {
        let directives: &[&str] = match self.storage {
            Storage::Rdb => &[],
            Storage::Aof => &[ALWAYS],
            Storage::Synchronous => &[ALWAYS, SYNCHRONOUS],
        };
        let mut deployment = Deployment::start(Topology::Cluster, directives, super::seed());
        self.run_on(&mut deployment).map_err(|why| deployment.failure(&why))
    }
}

impl VolumeCase {
    fn run_on(&self, deployment: &mut Deployment) -> Result<Checked, String> {
        if self.changes.contains(&Change::Removal) {
            add_replica(&mut deployment.world)?;
        }
        let copied_us = deployment.world.now_us;
        let copies = self.copy_directories(&mut deployment.world);
        for change in &self.changes {
            change.apply(&mut deployment.world)?;
            deployment.run(2000);
        }

        let was_replica_promoted = is_master(&deployment.world, 3);
        let Deployment { world, history, .. } = deployment;
        let advice_count = world.count_log_lines("russet cluster fix", |world| {
            self.restore(world, copies);
            history.run_for(world, RETURN_MS);
        });
        let needs_fix = !uncovered_slots(world).is_empty();
        if needs_fix {
            // Redis loses slots in the same two cases, unless the other masters have had time to elect a survivor.
            let has_majority = !self.restored.contains(&1);
            let is_replaced = self.order == Return::AfterDetection && has_majority && self.has_survivor(world, 0);
            let has_forgotten_promotion = was_replica_promoted && self.restored.contains(&3);
            let has_forgotten_import = self.changes.contains(&Change::MigrationIn) && uncovered_slots(world).len() == 1;
            if is_replaced || !(has_forgotten_promotion || has_forgotten_import) {
                return Err("slots have no master".to_owned());
            }
            if advice_count == 0 {
                return Err("no log names the remedy".to_owned());
            }
            fix(world)?;
        }
        let needs_takeover = self.storage == Storage::Synchronous && !self.has_survivor(world, 0);
        if needs_takeover && !is_served(deployment, 0) {
            let master = master_of(&deployment.world, 0)?;
            expect_ok(&mut deployment.world, master, "CLUSTER FAILOVER TAKEOVER")?;
        }
        if !(0..3).all(|shard| is_served(deployment, shard)) {
            return Err("no service".to_owned());
        }

        let served_us = deployment.world.now_us;
        check_later_operations(&mut deployment.world)?;
        for shard in 0..3 {
            let Deployment { world, history, .. } = deployment;
            let is_untouched = !self.restored.iter().any(|node| node % 3 == shard);
            let keeps_all = is_untouched || (self.storage == Storage::Synchronous && self.has_survivor(world, shard));
            history.check_writes(world, shard, |at_us| keeps_all || at_us < copied_us || at_us > served_us)?;
        }
        Ok(if needs_fix { Checked::Safety } else { Checked::SafetyAndProgress })
    }

    /// Takes the volume snapshots of running nodes.
    fn copy_directories(&self, world: &mut World) -> Vec<(usize, MemoryDisk)> {
        world.run_for(100);
        if self.storage == Storage::Rdb {
            for &node in self.restored {
                assert_eq!(expect_ok(world, node, "SAVE"), Ok(()));
            }
            world.run_for(200);
        }
        self.restored.iter().map(|&node| (node, world.disk(node).after_kill())).collect()
    }

    fn restore(&self, world: &mut World, mut copies: Vec<(usize, MemoryDisk)>) {
        russet::base::log::notice("The test restores the copies");
        // The restore of a whole cluster discards the nodes that have joined since.
        let is_complete = self.restored.len() == 6;
        for node in (0..world.nodes()).filter(|node| is_complete || self.restored.contains(node)) {
            world.kill(node);
        }
        if self.order == Return::AfterDetection {
            world.run_for(DETECTION_MS);
        }
        if self.order == Return::InReverse {
            copies.reverse();
        }
        for (node, disk) in copies {
            world.replace_disk(node, disk);
            world.start(node);
            if matches!(self.order, Return::InOrder | Return::InReverse) {
                world.run_for(1000);
            }
        }
    }

    /// Has a node of this shard kept its current data?
    fn has_survivor(&self, world: &World, shard: usize) -> bool {
        members(world, shard).iter().any(|node| !self.restored.contains(node))
    }
}

impl Change {
    fn apply(self, world: &mut World) -> Result<(), String> {
        let master = master_of(world, 0)?;
        match self {
            Change::Failback => {
                world.terminate(master);
                wait(world, "the exit", |world| world.node(master).is_none())?;
                world.start(master);
                wait(world, "the demotion", |world| !is_master(world, master))?;
                wait(world, "the failback", |world| serves(world, master))
            }
            Change::Failover => fail_over(world, if master == 3 { 0 } else { 3 }),
            Change::MigrationOut => migrate(world, OUTGOING_SLOT, 0, 1),
            Change::MigrationIn => migrate(world, INCOMING_SLOT, 1, 0),
            Change::NewReplica => add_replica(world).map(drop),
            Change::NewMaster => {
                let node = add_replica(world)?;
                fail_over(world, node)
            }
            Change::Removal => {
                let forget = format!("CLUSTER FORGET {}", myself(world, 6).id);
                world.kill(6);
                (0..6).try_for_each(|node| expect_ok(world, node, &forget))
            }
        }
    }
}

/// The steps of `russet cluster fix`.
fn fix(world: &mut World) -> Result<(), String> {
    if master_of(world, 0).is_err() {
        let mut nodes = members(world, 0);
        nodes.sort_by_key(|node| world.node(*node).map(|node| node.server.replication.offset()));
        let newest = nodes.pop().expect("a node");
        expect_ok(world, newest, "CLUSTER FAILOVER TAKEOVER")?;
        let replicate = format!("CLUSTER REPLICATE {}", myself(world, newest).id);
        for node in nodes {
            wait(world, "the news of the promotion", |world| expect_ok(world, node, &replicate).is_ok())?;
        }
    }
    let master = master_of(world, 0)?;
    let slots: Vec<String> = uncovered_slots(world).iter().map(Slot::to_string).collect();
    let (unassigned, assigned): (Vec<String>, Vec<String>) = slots.into_iter().partition(|slot| {
        let slot = Slot::new(slot.parse().expect("a number")).expect("a slot");
        world.cluster(master).expect("the master runs").nodes().owner(slot).is_none()
    });
    if !unassigned.is_empty() {
        expect_ok(world, master, &format!("CLUSTER ADDSLOTS {}", unassigned.join(" ")))?;
    }
    for slot in assigned {
        expect_ok(world, master, &format!("CLUSTER SETSLOT {slot} NODE {}", myself(world, master).id))?;
    }
    ask(world, master, &["CLUSTER", "BUMPEPOCH"]);
    // Only the regular heartbeats carry the new epoch.
    world.run_for(TIMEOUT_MS);
    Ok(())
}

/// The restored shard must be as good as any other. Each operation that raises its epoch follows those that do not.
fn check_later_operations(world: &mut World) -> Result<(), String> {
    wait(world, "the replicas' syncs", |world| (0..world.nodes()).all(|node| !is_link_down(world, node)))?;
    let has_failback = |world: &World, node| world.cluster(node).is_some_and(|it| it.info_text().contains("failback"));
    for _ in 0..30 {
        let is_pending = running(world).any(|node| has_failback(world, node));
        world.run_for(1000);
        if !is_pending {
            break;
        }
    }
    migrate(world, OUTGOING_SLOT + 1, 0, 1)?;
    Change::Failover.apply(world)?;
    world.run_for(2000);
    migrate(world, INCOMING_SLOT + 1, 1, 0)?;
    wait(world, "one owner of each slot", |world| {
        let owned: usize = running(world).map(|node| myself(world, node).slot_count).sum();
        owned == Slot::all().len() && uncovered_slots(world).is_empty()
    })
}

fn add_replica(world: &mut World) -> Result<usize, String> {
    let master = master_of(world, 0)?;
    let disk = MemoryDisk::default();
    disk.put(FILE.as_ref(), &russet::base::disk::read_all(&world.disk(0), FILE.as_ref()).expect("a configuration"));
    let node = world.add_machine(Role::Server, disk);
    expect_ok(world, node, &format!("CLUSTER MEET {} {PORT}", world.address(0)))?;
    wait(world, "the new node", |world| (0..=node).all(|other| known_nodes(world, other) == node + 1))?;
    expect_ok(world, node, &format!("CLUSTER REPLICATE {}", myself(world, master).id))?;
    wait(world, "the new replica's sync", |world| !is_link_down(world, node))?;
    // The replica writes its first AOF, and joins the in-sync set.
    world.run_for(3000);
    Ok(node)
}

fn fail_over(world: &mut World, replica: usize) -> Result<(), String> {
    expect_ok(world, replica, "CLUSTER FAILOVER")?;
    wait(world, "the failover", |world| serves(world, replica))
}

fn migrate(world: &mut World, slot: u64, from_shard: usize, to_shard: usize) -> Result<(), String> {
    let source = master_of(world, from_shard)?;
    let target = master_of(world, to_shard)?;
    let id = myself(world, target).id;
    expect_ok(world, source, &format!("CLUSTER MIGRATESLOTS SLOTSRANGE {slot} {slot} NODE {id}"))?;
    let slot = Slot::new(slot).expect("a slot");
    wait(world, "the migration", |world| {
        world.cluster(target).is_some_and(|cluster| cluster.nodes().owner(slot) == Some(MYSELF))
    })?;
    world.run_for(500);
    Ok(())
}

fn is_served(deployment: &mut Deployment, shard: usize) -> bool {
    let Deployment { world, history, .. } = deployment;
    let nodes = members(world, shard);
    (0..20).any(|_| history.probe(world, shard, &nodes, 300))
}

fn uncovered_slots(world: &World) -> Vec<Slot> {
    let nodes: Vec<&Node> = running(world).map(|node| myself(world, node)).collect();
    Slot::all().filter(|slot| !nodes.iter().any(|node| node.slots.has(*slot))).collect()
}

fn is_link_down(world: &mut World, node: usize) -> bool {
    world.node(node).and_then(|node| node.server.replication.master.as_ref()).is_some_and(|master| !master.is_up())
}

fn master_of(world: &World, shard: usize) -> Result<usize, String> {
    let masters: Vec<usize> =
        members(world, shard).into_iter().filter(|node| myself(world, *node).is_master()).collect();
    match masters[..] {
        [master] => Ok(master),
        _ => Err(format!("shard {shard} has the masters {masters:?}")),
    }
}

/// The running nodes of a shard. Node 6, which joins later, belongs to shard 0.
fn members(world: &World, shard: usize) -> Vec<usize> {
    running(world).filter(|node| node % 3 == shard).collect()
}

fn running(world: &World) -> impl Iterator<Item = usize> {
    (0..world.nodes()).filter(|node| world.cluster(*node).is_some())
}

fn myself(world: &World, node: usize) -> &Node {
    world.cluster(node).expect("the node runs").nodes().myself()
}

fn expect_ok(world: &mut World, node: usize, line: &str) -> Result<(), String> {
    match ask(world, node, &Vec::from_iter(line.split(' '))) {
        Some(reply) if reply == "+OK" => Ok(()),
        reply => Err(format!("node {node} answers {line:.40} with {reply:?}")),
    }
}

fn wait(world: &mut World, what: &str, is_so: impl FnMut(&mut World) -> bool) -> Result<(), String> {
    if world.run_until(20_000, is_so) { Ok(()) } else { Err(format!("timed out waiting for {what}")) }
}

impl fmt::Display for VolumeCase {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "volumes {:?} {:?} {:?} {:?}", self.storage, self.changes, self.restored, self.order)
    }
}
