//! A cluster under concurrent clients and random, overlapping faults. The seed chooses the configuration and the faults.
//!
//! Safety: `Episode::promise` says which writes Redis would keep, or Russet promises to keep beyond that; none of them may be lost.
//! Liveness: after the faults every slot is served and every replica is in sync, without an operator.

use std::collections::BTreeMap;

use russet_core::base::disk::Disk;
use russet_core::config::file::Role;

use crate::history::History;
use crate::network::{Rule, Verdict};
use crate::world::{PORT, World};
use crate::{check_copies, describe, each_of_seeds, is_whole, make_cluster, request};

pub const BUS_PORT: u16 = PORT + 10_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Files {
    None,
    /// The default save points.
    Rdb,
    /// `appendfsync always`.
    Aof,
}

#[derive(Clone, Copy, Debug)]
pub struct Setup {
    pub files: Files,
    pub replicas: usize,
    pub timeout_ms: u64,
    pub sync_delay_s: u64,
    pub has_hostnames: bool,
}

impl Setup {
    /// The default settings, with one replica per master.
    pub fn of(files: Files) -> Setup {
        Setup { files, replicas: 1, timeout_ms: 15_000, sync_delay_s: 5, has_hostnames: false }
    }

    /// A cluster whose replicas are in sync. Node N belongs to shard N % 3.
    pub fn start(self, seed: u64) -> World {
        let files = match self.files {
            Files::None => "save \"\"",
            Files::Rdb => "",
            Files::Aof => "appendonly yes\nappendfsync always",
        };
        let config = |index| {
            let Setup { timeout_ms, sync_delay_s, .. } = self;
            let name =
                if self.has_hostnames { format!("cluster-announce-hostname node-{index}") } else { String::new() };
            let text = format!(
                "cluster-enabled yes\nenable-debug-command yes\ncluster-node-timeout {timeout_ms}\n\
                 repl-diskless-sync-delay {sync_delay_s}\n{files}\n{name}\n"
            );
            (Role::Server, text)
        };
        let mut world = World::of(seed, &(0..3 + 3 * self.replicas).map(config).collect::<Vec<_>>());
        make_cluster(&mut world);
        world
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stop {
    Term,
    Kill,
    /// The machine disappears from the network, and loses what it had not synced.
    PowerLoss,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    Restart(Stop),
    /// A replica restarts without its data files.
    EmptyReplica,
    /// Every node gets SIGTERM. Two nodes swap addresses, and one of them returns late.
    RestartAll,
    /// Rules between the node and all others, for one port or all.
    Firewall(Verdict, Option<u16>),
    /// Rules for the node's inbound packets only.
    InboundFirewall(Verdict),
    Pause,
    SlowDisk,
    FullDisk,
    SlowDns,
    ManualFailover,
}

const FAULTS: &[Fault] = &[
    Fault::Restart(Stop::Term),
    Fault::Restart(Stop::Term),
    Fault::Restart(Stop::Kill),
    Fault::Restart(Stop::Kill),
    Fault::Restart(Stop::Kill),
    Fault::Restart(Stop::PowerLoss),
    Fault::EmptyReplica,
    Fault::RestartAll,
    Fault::Firewall(Verdict::Drop, None),
    Fault::Firewall(Verdict::Drop, Some(PORT)),
    Fault::Firewall(Verdict::Drop, Some(BUS_PORT)),
    Fault::Firewall(Verdict::Reject, None),
    Fault::Firewall(Verdict::Reject, Some(PORT)),
    Fault::Firewall(Verdict::Reject, Some(BUS_PORT)),
    Fault::InboundFirewall(Verdict::Drop),
    Fault::InboundFirewall(Verdict::Reject),
    Fault::Pause,
    Fault::SlowDisk,
    Fault::FullDisk,
    Fault::SlowDns,
    Fault::ManualFailover,
];

/// Some episodes draw from few faults, which makes particular sequences of them likely.
const RESTARTS: &[Fault] = &[Fault::Restart(Stop::Term), Fault::Restart(Stop::Kill)];
const LAG_AND_KILLS: &[Fault] = &[
    Fault::Firewall(Verdict::Drop, Some(PORT)),
    Fault::Firewall(Verdict::Reject, Some(PORT)),
    Fault::Pause,
    Fault::Restart(Stop::Kill),
    Fault::Restart(Stop::Kill),
];

/// A fault as it was injected.
#[derive(Debug)]
struct Injected {
    at_ms: u64,
    fault: Fault,
    node: usize,
    was_master: bool,
    duration_ms: u64,
}

/// The writes that must survive an episode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Promise {
    All,
    /// A failover by timeout may lose the writes that were acknowledged during the faults.
    OutsideFaults,
    /// Every copy of the shard's data may have been lost.
    AfterFaults,
}

type Repair = Box<dyn FnOnce(&mut World)>;

struct Episode {
    setup: Setup,
    injected: Vec<Injected>,
    /// What undoes each fault, and when.
    repairs: Vec<(u64, Repair)>,
    /// Nodes that a supervisor starts again: how long after their exit, and when it loses patience and kills them.
    stopping: BTreeMap<usize, (u64, u64)>,
    /// Did a node have to be killed after SIGTERM, as with a full disk?
    has_killed: bool,
}

/// Rules in both directions between a node and all others.
pub fn isolate(world: &mut World, node: usize, verdict: Verdict, port: Option<u16>) -> Vec<Rule> {
    let pairs = (0..world.nodes()).filter(|other| *other != node).flat_map(|other| [(node, other), (other, node)]);
    let rules: Vec<Rule> = pairs.map(|(from, to)| Rule { from, to, port, verdict }).collect();
    for rule in rules.iter() {
        world.network.add_rule(*rule);
    }
    rules
}

/// Deletes a node's RDB and append-only files.
pub fn remove_data_files(world: &World, node: usize) {
    let disk = world.disk(node);
    for name in disk.names().iter().filter(|name| name.ends_with(".rdb") || name.contains("appendonly")) {
        disk.remove(name.as_ref()).expect("a file");
    }
}

pub fn is_master(world: &World, node: usize) -> bool {
    world.cluster(node).is_some_and(|cluster| cluster.nodes().myself().is_voter())
}

fn pick<T: Copy>(world: &mut World, choices: &[T]) -> T {
    choices[world.rng.below(choices.len() as u64) as usize]
}

impl Episode {
    /// Injects a random fault, most often in the shard `focus` and at a master.
    fn inject_random(&mut self, world: &mut World, faults: &[Fault], focus: usize) {
        let fault = pick(world, faults);
        let shard = pick(world, &[focus, focus, focus, focus, 0, 1, 2]);
        let was_master = !matches!(fault, Fault::EmptyReplica | Fault::ManualFailover) && world.rng.below(3) > 0;
        let fits =
            |node: &usize| node % 3 == shard && world.cluster(*node).is_some() && is_master(world, *node) == was_master;
        let nodes: Vec<usize> = (0..world.nodes()).filter(fits).collect();
        if nodes.is_empty() {
            return;
        }
        let node = pick(world, &nodes);
        let longest_ms = match fault {
            _ if world.rng.below(10) == 0 => 3 * self.setup.timeout_ms,
            Fault::Restart(_) | Fault::EmptyReplica => pick(world, &[1, 300, 600, 2000]),
            _ => self.setup.timeout_ms / 2,
        };
        let injected =
            Injected { at_ms: world.now_us / 1000, fault, node, was_master, duration_ms: world.rng.below(longest_ms) };
        russet_core::base::log::notice(&format!("The test injects {injected:?}"));
        self.inject(world, fault, node, injected.duration_ms * 1000);
        self.injected.push(injected);
    }

    fn inject(&mut self, world: &mut World, fault: Fault, node: usize, duration_us: u64) {
        let remove = |rules: Vec<Rule>| -> Repair {
            Box::new(move |world| world.network.remove_rules(world.now_us, Some(&rules)))
        };
        let repair: Repair = match fault {
            Fault::Restart(stop) => {
                self.stopping.insert(node, (duration_us, world.now_us + 30_000_000));
                match stop {
                    Stop::Term => return world.terminate(node),
                    Stop::Kill => return world.kill(node),
                    Stop::PowerLoss => {
                        let rules = isolate(world, node, Verdict::Drop, None);
                        world.crash(node);
                        remove(rules)
                    }
                }
            }
            Fault::EmptyReplica => {
                self.inject(world, Fault::Restart(Stop::Kill), node, duration_us);
                return remove_data_files(world, node);
            }
            Fault::RestartAll => {
                for other in 0..world.nodes() {
                    let down_us = 2_000_000 + if other == node { duration_us } else { world.rng.below(500_000) };
                    self.inject(world, Fault::Restart(Stop::Term), other, down_us);
                }
                let other = world.rng.below(world.nodes() as u64) as usize;
                let swap = move |world: &mut World| {
                    if world.node(node).is_none() && world.node(other).is_none() {
                        world.swap_addresses(node, other);
                    }
                };
                return self.repairs.push((world.now_us + 1_900_000, Box::new(swap)));
            }
            Fault::Firewall(verdict, port) => remove(isolate(world, node, verdict, port)),
            Fault::InboundFirewall(verdict) => {
                let rules: Vec<Rule> =
                    (0..world.nodes()).map(|from| Rule { from, to: node, port: None, verdict }).collect();
                for rule in rules.iter() {
                    world.network.add_rule(*rule);
                }
                remove(rules)
            }
            Fault::Pause => {
                world.pause(node, duration_us / 1000);
                Box::new(|_| {})
            }
            Fault::SlowDisk => {
                let latency_us = world.rng.below(800_000);
                world.slow_disk(node, latency_us);
                Box::new(move |world| world.slow_disk(node, 0))
            }
            Fault::FullDisk => {
                world.fill_disk(node, true);
                Box::new(move |world| world.fill_disk(node, false))
            }
            Fault::SlowDns => return world.dns_us = 20_000_000,
            Fault::ManualFailover => {
                let client = world.connect(node).expect("the node runs");
                return world.send(client, &request(&["CLUSTER", "FAILOVER"]));
            }
        };
        self.repairs.push((world.now_us + duration_us, repair));
    }

    /// Restarts nodes and undoes faults when their time has come. True if nothing is left to do.
    fn repair(&mut self, world: &mut World) -> bool {
        let now_us = world.now_us;
        self.stopping.retain(|&node, &mut (down_us, kill_us)| {
            if world.node(node).is_some() && now_us < kill_us {
                return true;
            }
            self.has_killed |= world.node(node).is_some();
            world.kill(node);
            let start = move |world: &mut World| {
                if world.node(node).is_none() {
                    // Like Redis, Russet does not start if it cannot create its files.
                    world.fill_disk(node, false);
                    world.start(node);
                }
            };
            self.repairs.push((now_us + down_us, Box::new(start)));
            false
        });
        self.repairs.extract_if(.., |(at, _)| *at <= now_us).for_each(|(_, repair)| repair(world));
        self.stopping.is_empty() && self.repairs.is_empty()
    }

    /// What a shard must keep, if all faults together lasted `duration_ms`.
    fn promise(&self, shard: usize, duration_ms: u64) -> Promise {
        let files = self.setup.files;
        let destroys_copy = |injected: &Injected| match injected.fault {
            Fault::RestartAll => files == Files::None,
            _ if injected.node % 3 != shard => false,
            Fault::Restart(Stop::Term) => files == Files::None,
            Fault::Restart(_) => files != Files::Aof,
            // The replica may have been about to take over.
            Fault::EmptyReplica => true,
            _ => false,
        };
        let is_after_replica_only = |injected: &Injected| {
            let moves_master = |other: &Injected| {
                other.fault == Fault::ManualFailover
                    || other.fault == Fault::RestartAll
                    || other.was_master
                        && (matches!(other.fault, Fault::Restart(_))
                            || other.duration_ms + 2000 > self.setup.timeout_ms)
            };
            !injected.was_master
                && !self.injected.iter().any(|other| other.at_ms <= injected.at_ms && moves_master(other))
        };
        // A process that stops in a healthy cluster loses nothing: its replica has every write.
        let is_alone = self.injected.get(1).is_none_or(|second| second.at_ms > self.injected[0].at_ms + 1200);
        let is_survived = |index: usize, injected: &Injected| {
            let is_process = matches!(injected.fault, Fault::Restart(Stop::Term | Stop::Kill));
            index == 0 && is_alone && is_process || is_after_replica_only(injected)
        };
        let mut destroying = self.injected.iter().enumerate().filter(|(_, injected)| destroys_copy(injected));
        if destroying.any(|(index, injected)| !is_survived(index, injected)) || self.has_killed && files != Files::Aof {
            return Promise::AfterFaults;
        }
        // Reconnecting takes up to a second after the last fault.
        if duration_ms + 1500 < self.setup.timeout_ms { Promise::All } else { Promise::OutsideFaults }
    }
}

/// Runs the episode of this seed, and returns the hash of its trace.
fn run(seed: u64) -> u64 {
    let setup = Setup {
        files: [Files::None, Files::Rdb, Files::Aof, Files::Rdb, Files::Aof][seed as usize % 5],
        replicas: if seed.is_multiple_of(4) { 2 } else { 1 },
        timeout_ms: [4000, 15_000, 15_000, 2000, 15_000, 15_000][seed as usize % 6],
        sync_delay_s: if seed % 7 < 3 { 0 } else { 5 },
        has_hostnames: seed % 11 < 4,
    };
    let world = &mut setup.start(seed);
    let mut history = History::new();
    let mut episode =
        Episode { setup, injected: Vec::new(), repairs: Vec::new(), stopping: BTreeMap::new(), has_killed: false };
    world.network.buffer_bytes = pick(world, &[2048, 65_536]);
    history.run_for(world, 1500);
    let (began_us, focus) = (world.now_us, world.rng.below(3) as usize);
    let faults = pick(world, &[FAULTS, FAULTS, FAULTS, RESTARTS, LAG_AND_KILLS]);
    for left in (0..2 + world.rng.below(4)).rev() {
        episode.inject_random(world, faults, focus);
        let longest_ms = pick(world, &[50, 50, 600, 600, 3000, 3000, 3000, 16_000]);
        let pause_ms = if left == 0 { 0 } else { world.rng.below(longest_ms) };
        history.run_until(world, pause_ms, |world| {
            episode.repair(world);
            false
        });
    }
    assert!(history.run_until(world, 200_000, |world| episode.repair(world)));
    let duration_ms = (world.now_us - began_us) / 1000;
    let story = format!("seed {seed}: {setup:?} {:?}", episode.injected);
    let mut broken_us = world.now_us;
    let is_stable = |world: &mut World| {
        broken_us = if is_whole(world) { broken_us } else { world.now_us };
        world.now_us > broken_us + 2_000_000
    };
    assert!(history.run_until(world, 90_000, is_stable), "stuck: {story}\n{}", describe(world));
    let healed_us = world.now_us;
    // Some episodes last until the failback.
    history.run_for(world, if seed % 6 == 1 { 14_000 } else { 500 });
    assert!(world.run_until(90_000, is_in_sync), "not in sync: {story}\n{}", describe(world));
    for shard in 0..3 {
        let promise = episode.promise(shard, duration_ms);
        let is_promised = |at_us: u64| match promise {
            Promise::All => true,
            Promise::OutsideFaults => at_us + 100_000 < began_us || at_us > healed_us,
            Promise::AfterFaults => at_us > healed_us,
        };
        history.check(world, shard, is_promised).unwrap_or_else(|why| panic!("{why} ({promise:?}): {story}"));
    }
    check_copies(world, seed);
    (0..world.nodes()).filter_map(|node| world.cluster(node)).for_each(|cluster| cluster.check_invariants());
    world.trace()
}

/// Is the cluster whole, and has every replica applied its master's stream?
pub fn is_in_sync(world: &mut World) -> bool {
    let count = world.nodes();
    let position =
        |node| world.node(node).map(|node| (node.server.replication.replid.clone(), node.server.replication.offset()));
    let positions: std::collections::BTreeSet<_> = (0..count).map(position).collect();
    positions.len() == 3 && is_whole(world)
}

#[test]
fn overlapping_faults_lose_no_promised_write_and_the_cluster_heals() {
    each_of_seeds(300, run);
}

#[test]
fn a_seed_replays_the_whole_trace() {
    // Tables that are built on first use count as memory of the node that needs them first.
    let _ = [76, 77, 78].map(run);
    let traces = [76, 77, 78].map(run);
    assert_eq!(traces, [76, 77, 78].map(run));
    assert_ne!(traces[0], traces[1]);
}

#[test]
fn a_seed_replays_a_history_in_which_sentinels_read_info() {
    let trace = || crate::sync::Scene::sentinels(1, Files::Aof, 1).world.trace();
    // As above, the first run builds tables.
    trace();
    assert_eq!(trace(), trace());
}
