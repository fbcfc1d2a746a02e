//! The directories of all nodes are copied, shard 0 changes, and some nodes then return with their copies. Another
//! node of the shard may be absent meanwhile, and return last.

use std::fmt;

use russet_core::base::Slot;
use russet_core::base::disk::MemoryDisk;
use russet_core::config::file::Role;
use russet_protocols::cluster::{MYSELF, Node};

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

const STORAGES: [Storage; 3] = [Storage::Rdb, Storage::Aof, Storage::Synchronous];

/// A node of shard 0 that is lost after the changes, and returns only when the restored nodes have accepted writes.
#[derive(Clone, Copy, Debug)]
struct Absence {
    node: usize,
    loss: Loss,
    /// A change that the absent node misses.
    missed: Option<Change>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Loss {
    /// The node returns with its own files. As a master, it flags its claim as unconfirmed.
    Killed,
    /// The node returns with its old view. As a master, it has no doubt about its claim.
    Frozen,
}

struct VolumeCase {
    storage: Storage,
    changes: Vec<Change>,
    absence: Option<Absence>,
    restored: &'static [usize],
    order: Return,
}

#[test]
fn nodes_that_return_with_old_volumes_serve_or_log_the_remedy() {
    let mut cases = Vec::new();
    for changes in histories() {
        for storage in STORAGES {
            for restored in SCOPES {
                let orders = [Return::AtOnce, Return::AfterDetection, Return::InOrder, Return::InReverse];
                let order_count = if restored.len() == 1 { 2 } else { orders.len() };
                for &order in &orders[..order_count] {
                    cases.push(VolumeCase { storage, changes: changes.clone(), absence: None, restored, order });
                }
            }
        }
    }
    run_cases("old volumes", &cases, 80);
}

#[test]
fn a_node_that_returns_after_the_restore_undoes_no_write() {
    // The other node of the shard is restored: alone, or with its host.
    let restores: [(usize, &[usize], Return); 6] = [
        (3, &[0], Return::AtOnce),
        (3, &[0], Return::AfterDetection),
        (3, &[0, 5], Return::AtOnce),
        (0, &[3], Return::AtOnce),
        (0, &[3], Return::AfterDetection),
        (0, &[1, 3], Return::AtOnce),
    ];
    let mut cases = Vec::new();
    for changes in histories() {
        for missed in missed_changes(&changes) {
            for storage in STORAGES {
                for (node, restored, order) in restores {
                    for loss in [Loss::Killed, Loss::Frozen] {
                        let absence = Some(Absence { node, loss, missed });
                        cases.push(VolumeCase { storage, changes: changes.clone(), absence, restored, order });
                    }
                }
            }
        }
    }
    run_cases("old volumes with an absent node", &cases, 40);
}

#[test]
fn a_restored_master_keeps_its_writes_when_the_master_that_it_replaced_returns() {
    for loss in [Loss::Killed, Loss::Frozen] {
        for missed in [None, Some(Change::MigrationOut)] {
            let case = VolumeCase {
                storage: Storage::Rdb,
                changes: vec![Change::Failover],
                absence: Some(Absence { node: 3, loss, missed }),
                restored: &[0],
                order: Return::AtOnce,
            };
            assert_eq!(case.run(), Ok(Checked::SafetyAndProgress), "{case}");
        }
    }
}

#[test]
fn a_member_of_the_in_sync_set_takes_over_the_slot_that_its_restored_master_has_forgotten() {
    let case = VolumeCase {
        storage: Storage::Synchronous,
        changes: vec![Change::MigrationIn],
        absence: None,
        restored: &[0],
        order: Return::AtOnce,
    };
    assert_eq!(case.run(), Ok(Checked::SafetyAndProgress));
}

#[test]
fn the_remedy_is_logged_if_a_failed_master_returns_as_the_replica_of_an_absent_node() {
    let case = VolumeCase {
        storage: Storage::Aof,
        changes: Vec::new(),
        absence: Some(Absence { node: 0, loss: Loss::Killed, missed: None }),
        restored: &[3],
        order: Return::AfterDetection,
    };
    assert_eq!(case.run(), Ok(Checked::Safety));
}

#[test]
fn a_node_that_returns_before_the_fix_serves_the_slot_that_the_restored_master_has_forgotten() {
    let mut deployment = Deployment::start(Topology::Cluster, &[ALWAYS], super::seed());
    let world = &mut deployment.world;
    let copy = world.disk(0).after_kill();
    for change in [Change::MigrationIn, Change::Failover] {
        change.apply(world).unwrap();
        world.run_for(2000);
    }
    Absence { node: 3, loss: Loss::Killed, missed: None }.begin(&mut deployment).unwrap();
    let world = &mut deployment.world;
    world.kill(0);
    world.replace_disk(0, copy);
    world.start(0);
    wait(world, "the restored master", |world| expect_ok(world, 0, "SET {b}new 1").is_ok()).unwrap();
    world.start(3);
    world.run_for(DETECTION_MS);

    assert_eq!(ask(world, 0, &["GET", "{b}new"]).as_deref(), Some("1"));
    assert!(serves(world, 3));
    assert_eq!(myself(world, 3).slots.iter().collect::<Vec<_>>(), [Slot::new(INCOMING_SLOT).unwrap()]);
    let shards = ask(world, 1, &["CLUSTER", "SHARDS"]).unwrap();
    for range in [":0\n:5460\n".to_owned(), format!(":{INCOMING_SLOT}\n:{INCOMING_SLOT}\n")] {
        assert!(shards.contains(&range), "{shards}");
    }

    let id = myself(world, 0).id;
    expect_ok(world, 3, &format!("CLUSTER MIGRATESLOTS SLOTSRANGE {INCOMING_SLOT} {INCOMING_SLOT} NODE {id}")).unwrap();
    wait(world, "the demotion", |world| master_of(world, 0) == Ok(0)).unwrap();
    check_later_operations(world).unwrap();
}

#[test]
fn a_restored_master_keeps_its_role_if_it_hears_the_master_that_it_replaced_first() {
    let mut deployment = Deployment::start(Topology::Cluster, &[ALWAYS], super::seed());
    let copy = deployment.world.disk(0).after_kill();
    Change::Failover.apply(&mut deployment.world).unwrap();
    deployment.run(2000);
    Absence { node: 3, loss: Loss::Killed, missed: None }.begin(&mut deployment).unwrap();
    let world = &mut deployment.world;
    world.kill(0);
    world.replace_disk(0, copy);
    for other in [1, 2, 4, 5] {
        world.pause(other, 500);
    }
    world.start(0);
    world.start(3);
    world.run_for(DETECTION_MS);
    assert_eq!(master_of(world, 0), Ok(0));
    assert!(is_served(&mut deployment, 0));
}

#[test]
fn a_restarted_master_yields_to_its_restarted_successor_without_the_voters() {
    let mut deployment = Deployment::start(Topology::Cluster, &[ALWAYS], super::seed());
    Absence { node: 0, loss: Loss::Killed, missed: None }.begin(&mut deployment).unwrap();
    let world = &mut deployment.world;
    world.kill(3);
    for other in [1, 2, 4, 5] {
        world.freeze(other);
    }
    world.start(0);
    world.start(3);
    // A master that a majority confirms can serve after 2 s.
    world.run_for(1500);
    assert_eq!(master_of(world, 0), Ok(3));
}

/// What an absent node may miss after these changes: nothing, or a migration that follows a single other change.
fn missed_changes(changes: &[Change]) -> Vec<Option<Change>> {
    let mut missed = vec![None];
    for migration in [Change::MigrationOut, Change::MigrationIn] {
        if changes.len() == 1 && changes[0] != migration {
            missed.push(Some(migration));
        }
    }
    missed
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
        if let Some(absence) = self.absence {
            absence.begin(deployment)?;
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
            let has_forgotten_import = self.includes(Change::MigrationIn) && uncovered_slots(world).len() == 1;
            if is_replaced || !(has_forgotten_promotion || has_forgotten_import) {
                return Err("slots have no master".to_owned());
            }
            if advice_count == 0 {
                return Err("no log names the remedy".to_owned());
            }
        }
        // `fix` is refused by a master that waits for its in-sync set, and promotes a node itself if there is none.
        let needs_takeover = self.storage == Storage::Synchronous && !self.has_survivor(world, 0);
        if needs_takeover
            && let Ok(master) = master_of(world, 0)
            && !is_served(deployment, 0)
        {
            expect_ok(&mut deployment.world, master, "CLUSTER FAILOVER TAKEOVER")?;
            deployment.run(1000);
        }
        if needs_fix {
            fix(&mut deployment.world)?;
        }
        if !(0..3).all(|shard| is_served(deployment, shard)) {
            return Err("no service".to_owned());
        }

        let served_us = deployment.world.now_us;
        let keeps_all = [0, 1, 2].map(|shard| self.keeps_all_writes(&deployment.world, shard));
        if let Some(absence) = self.absence {
            absence.end(deployment)?;
        }
        if self.includes(Change::MigrationOut) && !has_slot(&deployment.world, 1, OUTGOING_SLOT) {
            let is_target_restored = self.restored.contains(&1);
            if !is_target_restored {
                return Err("the restored shard has reclaimed the slot that it exported".to_owned());
            }
        }
        check_later_operations(&mut deployment.world)?;
        for (shard, keeps_all) in keeps_all.into_iter().enumerate() {
            let is_promised = |node, at_us| {
                let is_after_restore = at_us > served_us && !self.may_wake_as_master(node);
                keeps_all || at_us < copied_us || is_after_restore
            };
            let Deployment { world, history, .. } = deployment;
            history.check_writes_by_node(world, shard, is_promised)?;
        }
        Ok(if needs_fix { Checked::Safety } else { Checked::SafetyAndProgress })
    }

    fn includes(&self, change: Change) -> bool {
        self.changes.contains(&change) || self.absence.is_some_and(|absence| absence.missed == Some(change))
    }

    /// Must this shard also keep the writes between the copy and the restore?
    fn keeps_all_writes(&self, world: &World, shard: usize) -> bool {
        let is_untouched = !self.restored.iter().any(|node| node % 3 == shard);
        is_untouched || (self.storage == Storage::Synchronous && self.has_survivor(world, shard))
    }

    /// A frozen master accepts the writes that have waited for it before it learns of its successor, as in Redis.
    fn may_wake_as_master(&self, node: usize) -> bool {
        let was_frozen = self.absence.is_some_and(|absence| absence.node == node && absence.loss == Loss::Frozen);
        was_frozen && self.storage != Storage::Synchronous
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
        russet_core::base::log::notice("The test restores the copies");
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

impl Absence {
    fn begin(self, deployment: &mut Deployment) -> Result<(), String> {
        let world = &mut deployment.world;
        wait(world, "the absent node's snapshot", |world| expect_ok(world, self.node, "SAVE").is_ok())?;
        match self.loss {
            Loss::Killed => world.kill(self.node),
            Loss::Frozen => world.freeze(self.node),
        }
        deployment.run(DETECTION_MS);
        let world = &mut deployment.world;
        wait(world, "a master", |world| members(world, 0).into_iter().any(|node| serves(world, node)))?;
        if let Some(change) = self.missed {
            change.apply(world)?;
        }
        deployment.run(2000);
        Ok(())
    }

    /// The node must return as a replica, and the shard must stay in service.
    fn end(self, deployment: &mut Deployment) -> Result<(), String> {
        deployment.run(2000);
        russet_core::base::log::notice("The test brings the absent node back");
        match self.loss {
            Loss::Killed => deployment.world.start(self.node),
            Loss::Frozen => deployment.world.thaw(self.node),
        }
        deployment.run(DETECTION_MS);
        master_of(&deployment.world, 0)?;
        if is_served(deployment, 0) { Ok(()) } else { Err("no service after the absent node's return".to_owned()) }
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
    disk.put(
        FILE.as_ref(),
        &russet_core::base::disk::read_all(&world.disk(0), FILE.as_ref()).expect("a configuration"),
    );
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

fn has_slot(world: &World, shard: usize, slot: u64) -> bool {
    let slot = Slot::new(slot).expect("a slot");
    members(world, shard).into_iter().any(|node| myself(world, node).slots.has(slot))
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
    (0..world.nodes()).filter(|node| world.cluster(*node).is_some() && !world.is_frozen(*node))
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
        write!(formatter, "volumes {:?} {:?} {:?} {:?}", self.storage, self.changes, self.restored, self.order)?;
        match self.absence {
            Some(Absence { node, loss, missed }) => write!(formatter, " without {node} {loss:?} {missed:?}"),
            None => Ok(()),
        }
    }
}
