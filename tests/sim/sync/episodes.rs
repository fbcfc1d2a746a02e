//! Random, overlapping faults. Whatever they are, the history must be linearizable. The deployment must also recover without an
//! operator, so the faults never destroy the last copy in an in-sync set or the state files of most voters.

use std::path::Path;

use russet_core::base::Slot;
use russet_core::base::disk::Disk;

use super::Scene;
use super::reshard::Reshard;
use crate::episodes::{BUS_PORT, Files, isolate, remove_data_files};
use crate::history::KEYS;
use crate::network::{self, Verdict};
use crate::world::{PORT, World};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Terminate,
    Kill,
    PowerLoss,
    /// A restart without the data files.
    Wipe,
    /// A restart without the state file of synchronous replication.
    Amnesia,
    /// Every process stops.
    Blackout,
    Firewall(Verdict, Option<u16>),
    /// Nothing reaches the node.
    Deaf,
    /// Nothing leaves it.
    Mute,
    /// The node cannot reach the other servers of its shard.
    CutShard,
    Pause,
    SlowDisk,
    FullDisk,
    Failover,
    /// A failover that the master does not take part in.
    ForcedFailover,
    MigrateSlot,
    /// Moves a slot key by key, while further faults occur.
    MigrateKeys,
}

const FAULTS: &[Fault] = &[
    Fault::Terminate,
    Fault::Kill,
    Fault::Kill,
    Fault::PowerLoss,
    Fault::PowerLoss,
    Fault::Wipe,
    Fault::Amnesia,
    Fault::Blackout,
    Fault::Firewall(Verdict::Drop, None),
    Fault::Firewall(Verdict::Drop, None),
    Fault::Firewall(Verdict::Drop, Some(PORT)),
    Fault::Firewall(Verdict::Drop, Some(BUS_PORT)),
    Fault::Firewall(Verdict::Reject, None),
    Fault::Firewall(Verdict::Reject, Some(PORT)),
    Fault::Deaf,
    Fault::Mute,
    Fault::CutShard,
    Fault::Pause,
    Fault::SlowDisk,
    Fault::FullDisk,
    Fault::Failover,
    Fault::ForcedFailover,
    Fault::MigrateSlot,
    Fault::MigrateSlot,
    Fault::MigrateKeys,
    Fault::MigrateKeys,
];

type Repair = Box<dyn FnOnce(&mut World)>;

struct Episode {
    scene: Scene,
    files: Files,
    /// The time in milliseconds, the fault, its node and its duration.
    story: Vec<(u64, Fault, usize, u64)>,
    repairs: Vec<(u64, Repair)>,
    /// Nodes that restart once they have exited: after which pause, and when they are killed.
    stopping: Vec<(usize, u64, u64)>,
    /// Nodes that have lost their copy of the data, or may be about to.
    lost: Vec<usize>,
    has_amnesia: bool,
    reshard: Option<Reshard>,
}

fn pick<T: Copy>(world: &mut World, choices: &[T]) -> T {
    choices[world.rng.below(choices.len() as u64) as usize]
}

impl Episode {
    fn inject_random(&mut self, focus: usize, fault: Fault) {
        let scene = &mut self.scene;
        let shard = pick(&mut scene.world, &[focus, focus, focus, 0, 1, 2]) % scene.shards;
        let at_master = !matches!(fault, Fault::Failover | Fault::ForcedFailover) && scene.world.rng.below(3) > 0;
        let at_sentinel = scene.shards == 1 && scene.world.rng.below(4) == 0;
        let nodes =
            if at_sentinel { (scene.servers..scene.world.nodes()).collect() } else { scene.nodes(shard, at_master) };
        if nodes.is_empty() {
            return;
        }
        let node = pick(&mut scene.world, &nodes);
        let longest_ms = pick(&mut scene.world, &[10, 600, 1500, 4000, 4000]);
        let ms = scene.world.rng.below(longest_ms);
        self.inject_at(fault, node, ms);
    }

    fn inject_at(&mut self, fault: Fault, node: usize, ms: u64) {
        if self.scene.world.node(node).is_some() && self.is_survivable(fault, node) {
            russet_core::base::log::notice(&format!("The test injects {fault:?} at node {node} for {ms} ms"));
            self.story.push((self.scene.world.now_us / 1000, fault, node, ms));
            self.inject(fault, node, ms * 1000);
        }
    }

    /// Does a member of the in-sync set keep its data, and do most voters keep their state?
    fn is_survivable(&mut self, fault: Fault, node: usize) -> bool {
        let is_server = node < self.scene.servers;
        let loses_copy = match fault {
            Fault::Blackout => return self.files == Files::Aof && self.lost.is_empty(),
            // A shutdown with a full disk leaves no proof of the data.
            Fault::FullDisk => return self.files == Files::Aof,
            Fault::Amnesia if std::mem::replace(&mut self.has_amnesia, true) => return false,
            Fault::Wipe | Fault::Amnesia => true,
            Fault::Kill | Fault::PowerLoss => self.files != Files::Aof,
            Fault::Terminate => self.files == Files::None,
            _ => false,
        };
        if !loses_copy || !is_server {
            return true;
        }
        // A shutdown takes time, in which an earlier or later fault could leave its node as the only member.
        let is_first_in_shard = self.story.iter().all(|(_, fault, other, _)| {
            other % self.scene.shards != node % self.scene.shards
                && !matches!(fault, Fault::Blackout)
                && *other < self.scene.servers
        });
        let is_survivable = is_first_in_shard && fault != Fault::Terminate;
        self.lost.extend(is_survivable.then_some(node));
        is_survivable
    }

    fn inject(&mut self, fault: Fault, node: usize, us: u64) {
        let (servers, shards, world) = (self.scene.servers, self.scene.shards, &mut self.scene.world);
        let block = |world: &mut World, pairs: Vec<(usize, usize)>| {
            let rules: Vec<_> = pairs
                .into_iter()
                .map(|(from, to)| network::Rule { from, to, port: None, verdict: Verdict::Drop })
                .collect();
            for rule in rules.iter() {
                world.network.add_rule(*rule);
            }
            rules
        };
        let others = (0..world.nodes()).filter(move |other| *other != node);
        let rules = match fault {
            Fault::Terminate => {
                self.stopping.push((node, us, world.now_us + 20_000_000));
                return world.terminate(node);
            }
            Fault::Kill | Fault::Wipe | Fault::Amnesia => {
                self.stopping.push((node, us, 0));
                world.kill(node);
                let disk = world.disk(node);
                let state_files =
                    disk.names().into_iter().filter(|name| name.ends_with(".sync") && fault == Fault::Amnesia);
                state_files.for_each(|name| disk.remove(Path::new(&name)).expect("a file"));
                if fault == Fault::Wipe {
                    remove_data_files(world, node);
                }
                return;
            }
            Fault::PowerLoss => {
                self.stopping.push((node, us, 0));
                let rules = isolate(world, node, Verdict::Drop, None);
                world.crash(node);
                rules
            }
            Fault::Blackout => {
                let fault = pick(world, &[Fault::Terminate, Fault::Kill, Fault::PowerLoss]);
                let running: Vec<usize> = (0..world.nodes()).filter(|other| world.node(*other).is_some()).collect();
                return running
                    .into_iter()
                    .for_each(|other| self.inject(fault, other, if other == node { us } else { us / 3 }));
            }
            Fault::Firewall(verdict, port) => isolate(world, node, verdict, port),
            Fault::Deaf => block(world, others.map(|other| (other, node)).collect()),
            Fault::Mute => block(world, others.map(|other| (node, other)).collect()),
            Fault::CutShard => {
                let peers = others.filter(|other| *other < servers && other % shards == node % shards);
                block(world, peers.flat_map(|other| [(node, other), (other, node)]).collect())
            }
            Fault::Pause => {
                world.pause(node, us / 1000);
                return self.repairs.push((world.now_us + us + 100_000, Box::new(|_| {})));
            }
            Fault::SlowDisk => {
                let latency_us = pick(world, &[5000, 50_000, 600_000]);
                world.slow_disk(node, latency_us);
                return self.repairs.push((world.now_us + us, Box::new(move |world| world.slow_disk(node, 0))));
            }
            Fault::FullDisk => {
                world.fill_disk(node, true);
                return self.repairs.push((world.now_us + us, Box::new(move |world| world.fill_disk(node, false))));
            }
            Fault::Failover | Fault::ForcedFailover => return self.fail_over(node, fault == Fault::ForcedFailover),
            Fault::MigrateSlot | Fault::MigrateKeys => return self.migrate(node, fault == Fault::MigrateKeys),
        };
        self.repairs
            .push((world.now_us + us, Box::new(move |world| world.network.remove_rules(world.now_us, Some(&rules)))));
    }

    fn fail_over(&mut self, node: usize, is_forced: bool) {
        let scene = &mut self.scene;
        match (scene.shards, is_forced) {
            (1, true) => scene.send(scene.servers, "SENTINEL FAILOVER mymaster"),
            (1, false) => scene.send(scene.servers, "SENTINEL FAILOVER mymaster COORDINATED"),
            (_, true) => scene.send(node, "CLUSTER FAILOVER FORCE"),
            (_, false) => scene.send(node, "CLUSTER FAILOVER"),
        };
    }

    /// Moves the slot of a list between this node's shard and the next one.
    fn migrate(&mut self, node: usize, is_key_by_key: bool) {
        let scene = &mut self.scene;
        let key = KEYS[(node + scene.world.rng.below(2) as usize) % 3];
        let slot = Slot::of_key(key.as_bytes());
        let owns =
            |node: &usize| scene.world.cluster(*node).is_some_and(|cluster| cluster.nodes().myself().slots.has(slot));
        let Some(source) = (0..scene.servers).find(owns) else { return };
        // SETSLOT checks nothing, so the tools refuse a slot that is still open on some node. Atomic migration must check itself.
        let has_open_slot = |node| {
            scene.world.cluster(node).is_some_and(|cluster| cluster.open_slots().iter().any(|open| open.0 == slot))
        };
        if is_key_by_key && (scene.shards == 1 || self.reshard.is_some() || (0..scene.servers).any(has_open_slot)) {
            return;
        }
        let shard = if source % 3 == node % 3 { (node + 1) % 3 } else { node % 3 };
        let Some(&target) = scene.nodes(shard, true).first() else { return };
        let target_id = scene.world.cluster(target).expect("a node").nodes().myself().id;
        if !is_key_by_key {
            scene.send(source, &format!("CLUSTER MIGRATESLOTS SLOTSRANGE {slot} {slot} NODE {target_id}"));
            return;
        }
        let steps = if scene.world.rng.below(2) == 0 { usize::MAX } else { 1 + scene.world.rng.below(4) as usize };
        self.reshard = Some(Reshard::new(key, source % 3, shard, steps));
    }

    /// Runs under load for at most so long, while nodes restart and faults end. True if none is left.
    fn run(&mut self, ms: u64, stops_early: bool) -> bool {
        let Episode { scene, stopping, repairs, reshard, .. } = self;
        scene.load.run_until(&mut scene.world, ms, |world| {
            let now_us = world.now_us;
            stopping.retain(|&(node, down_us, kill_us)| {
                if world.node(node).is_some() && now_us < kill_us {
                    return true;
                }
                world.kill(node);
                let start = move |world: &mut World| {
                    if world.node(node).is_none() {
                        world.fill_disk(node, false);
                        world.start(node);
                    }
                };
                repairs.push((now_us + down_us, Box::new(start)));
                false
            });
            repairs.extract_if(.., |(at, _)| *at <= now_us).for_each(|(_, repair)| repair(world));
            reshard.take_if(|reshard| !reshard.advance(world));
            stops_early && stopping.is_empty() && repairs.is_empty() && reshard.is_none()
        })
    }
}

/// Runs the episode of a seed, in a cluster or under Sentinel.
pub fn run(seed: u64, is_cluster: bool) -> Result<(), String> {
    run_with(seed, is_cluster, |_| {})
}

fn run_with(seed: u64, is_cluster: bool, prepare: fn(&mut Scene)) -> Result<(), String> {
    let files = [Files::Aof, Files::None, Files::Aof, Files::Rdb, Files::Aof][seed as usize % 5];
    let (replicas, focus) = (if seed.is_multiple_of(3) { 2 } else { 1 }, (seed / 15) as usize % 3);
    let scene =
        if is_cluster { Scene::cluster(seed, files, replicas, focus) } else { Scene::sentinels(seed, files, replicas) };
    let mut episode = Episode {
        scene,
        files,
        story: Vec::new(),
        repairs: Vec::new(),
        stopping: Vec::new(),
        lost: Vec::new(),
        has_amnesia: false,
        reshard: None,
    };
    prepare(&mut episode.scene);
    // In two of seven episodes, a replica may not be promoted, and its master soon loses its data.
    let has_fixed_replica = matches!(seed % 7, 0 | 2);
    if has_fixed_replica {
        let shard = focus % episode.scene.shards;
        let (master, replica) = (episode.scene.nodes(shard, true)[0], episode.scene.nodes(shard, false)[0]);
        episode.scene.allow_promotion(replica, false);
        episode.run(if is_cluster { 1000 } else { 11_000 }, false);
        episode.inject_at(Fault::Wipe, master, 300);
        let ms = episode.scene.world.rng.below(4000);
        episode.run(ms, false);
    }
    for _ in 0..2 + episode.scene.world.rng.below(4) {
        let fault = match pick(&mut episode.scene.world, FAULTS) {
            // A member with open slots sponsors no master.
            Fault::MigrateKeys if has_fixed_replica => Fault::MigrateSlot,
            fault => fault,
        };
        episode.inject_random(focus, fault);
        // A migration takes some tens of milliseconds.
        let longest_ms = if matches!(fault, Fault::MigrateSlot | Fault::MigrateKeys) {
            120
        } else {
            pick(&mut episode.scene.world, &[30, 400, 1500, 2500])
        };
        let ms = episode.scene.world.rng.below(longest_ms);
        episode.run(ms, false);
    }
    assert!(episode.run(60_000, true));
    episode.scene.finish().map_err(|why| format!("seed {seed} ({files:?}, {:?}): {why}", episode.story))
}

#[test]
fn a_cluster_stays_linearizable_under_overlapping_faults() {
    crate::each_of_seeds(120, |seed| run(seed, true).unwrap_or_else(|why| panic!("{why}")));
}

#[test]
fn the_proxy_port_stays_linearizable_under_overlapping_faults() {
    crate::each_of_seeds(60, |seed| {
        run_with(seed, true, |scene| scene.load.use_proxy_port(&mut scene.world)).unwrap_or_else(|why| panic!("{why}"))
    });
}

#[test]
fn a_group_under_sentinel_stays_linearizable_under_overlapping_faults() {
    crate::each_of_seeds(60, |seed| run(seed, false).unwrap_or_else(|why| panic!("{why}")));
}
