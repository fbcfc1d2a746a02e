//! Graceful failovers that start at the same moment in several shards.

use russet_core::base::SLOTS;

use crate::scene::serves;
use crate::world::{PORT, World};
use crate::{ask, describe, each_of_seeds, is_whole, known_nodes};

const CONFIG: &[(&str, &str)] = &[("cluster-enabled", "yes"), ("repl-diskless-sync-delay", "0"), ("save", "")];

#[derive(Clone, Copy, Debug)]
struct Latency {
    round_trip_ms: u64,
    disk_ms: u64,
}

impl Latency {
    /// A failover takes five messages and four saves. The network makes some messages up to 20 ms late.
    fn lone_pause_ms_max(self) -> u64 {
        self.round_trip_ms * 5 / 2 + self.disk_ms * 4 + 50
    }
}

const LATENCIES: [Latency; 3] = [
    Latency { round_trip_ms: 2, disk_ms: 2 },
    Latency { round_trip_ms: 100, disk_ms: 2 },
    Latency { round_trip_ms: 2, disk_ms: 100 },
];

/// A cluster in which only the first `count` masters have a replica. The replicas follow the masters.
struct Shards {
    world: World,
    master_count: usize,
    count: usize,
}

impl Shards {
    fn start(master_count: usize, count: usize, latency: Latency, seed: u64) -> Shards {
        let node_count = master_count + count;
        let mut world = World::new(seed, node_count, CONFIG);
        for master in 0..master_count {
            let first = SLOTS * master / master_count;
            let last = SLOTS * (master + 1) / master_count - 1;
            ask(&mut world, master, &["CLUSTER", "ADDSLOTSRANGE", &first.to_string(), &last.to_string()]);
        }
        for node in 0..node_count {
            ask(&mut world, node, &["CLUSTER", "SET-CONFIG-EPOCH", &(node + 1).to_string()]);
            ask(&mut world, node, &["CLUSTER", "MEET", "10.0.0.1", &PORT.to_string()]);
        }
        assert!(world.run_until(60_000, |world| (0..node_count).all(|node| known_nodes(world, node) == node_count)));
        for master in 0..count {
            let id = ask(&mut world, master, &["CLUSTER", "MYID"]).unwrap();
            ask(&mut world, master_count + master, &["CLUSTER", "REPLICATE", &id]);
        }
        assert!(world.run_until(30_000, is_whole));
        world.network.latency_us = latency.round_trip_ms * 500;
        for node in 0..node_count {
            world.slow_disk(node, latency.disk_ms * 1000);
            world.run_for(7);
        }
        world.run_for(1000);
        Shards { world, master_count, count }
    }

    fn terminate_masters(&mut self) {
        for master in 0..self.count {
            self.world.terminate(master);
        }
    }

    fn request_failovers(&mut self) {
        for replica in self.master_count..self.world.nodes() {
            let operator = self.world.connect(replica).unwrap();
            self.world.send(operator, b"CLUSTER FAILOVER\r\n");
        }
    }

    /// Runs until all replicas have taken over. Returns the longest time in which a shard accepted no write.
    fn longest_pause_ms(&mut self) -> u64 {
        let mut pauses_ms = vec![0; self.count];
        for _ in 0..10_000 {
            self.world.run_for(1);
            let mut is_complete = true;
            for (master, pause_ms) in pauses_ms.iter_mut().enumerate() {
                let has_successor = accepts_writes(&mut self.world, self.master_count + master);
                is_complete &= has_successor;
                *pause_ms += u64::from(!has_successor && !accepts_writes(&mut self.world, master));
            }
            if is_complete {
                return pauses_ms.into_iter().max().unwrap();
            }
        }
        panic!("a failover is missing:\n{}", describe(&mut self.world));
    }
}

fn accepts_writes(world: &mut World, node: usize) -> bool {
    serves(world, node) && world.node(node).is_some_and(|node| node.server.pause.until.is_none())
}

#[test]
fn the_masters_of_a_host_that_shuts_down_pause_writes_no_longer_than_one_master() {
    each_of_seeds(6, |seed| {
        for count in [1, 3, 5] {
            for latency in LATENCIES {
                let mut shards = Shards::start(2 * count + 1, count, latency, seed);
                shards.terminate_masters();
                let pause_ms = shards.longest_pause_ms();
                assert!(pause_ms <= latency.lone_pause_ms_max(), "{count} masters, {latency:?}: {pause_ms} ms");
            }
        }
    });
}

#[test]
fn simultaneous_manual_failovers_do_not_wait_for_the_election_timeout() {
    each_of_seeds(6, |seed| {
        for (master_count, count) in [(3, 1), (3, 3), (11, 5)] {
            for latency in LATENCIES {
                let mut shards = Shards::start(master_count, count, latency, seed);
                shards.request_failovers();
                let pause_ms = shards.longest_pause_ms();
                // At worst, the elections succeed one after another. Each also makes all other nodes save its epoch.
                let pause_ms_max = (2 * count as u64 - 1) * latency.lone_pause_ms_max();
                assert!(pause_ms <= pause_ms_max, "{count} masters, {latency:?}: {pause_ms} ms");
            }
        }
    });
}

#[test]
fn simultaneous_manual_failovers_on_slow_disks_pause_writes_for_less_than_a_second() {
    each_of_seeds(20, |seed| {
        for disk_ms in [10, 20, 30, 40] {
            let mut shards = Shards::start(3, 3, Latency { round_trip_ms: 2, disk_ms }, seed);
            shards.request_failovers();
            let pause_ms = shards.longest_pause_ms();
            assert!(pause_ms < 1000, "saves of {disk_ms} ms: {pause_ms} ms");
        }
    });
}

#[test]
fn simultaneous_manual_failovers_do_not_wait_for_one_slow_voter() {
    each_of_seeds(20, |seed| {
        for slow_disk_ms in [100, 200] {
            let mut shards = Shards::start(3, 3, Latency { round_trip_ms: 2, disk_ms: 30 }, seed);
            shards.world.slow_disk(0, slow_disk_ms * 1000);
            shards.request_failovers();
            let pause_ms = shards.longest_pause_ms();
            assert!(pause_ms < 1000, "a voter with saves of {slow_disk_ms} ms: {pause_ms} ms");
        }
    });
}

#[test]
fn a_shutdown_waits_only_briefly_for_a_master_that_does_not_fail_over() {
    let mut shards = Shards::start(5, 2, LATENCIES[0], 1);
    let world = &mut shards.world;
    let mut masters = [0, 1];
    masters.sort_by_key(|node| world.cluster(*node).unwrap().nodes().myself().id);
    let [first, second] = masters;
    world.terminate(first);
    world.terminate(second);
    world.run_for(300);
    world.freeze(first);
    world.run_for(4000);
    assert!(accepts_writes(world, second));
    assert!(world.run_until(2000, |world| accepts_writes(world, 5 + second)));
}

#[test]
fn a_manual_election_is_repeated_when_another_shard_has_won_a_later_epoch() {
    let mut shards = Shards::start(3, 2, LATENCIES[0], 1);
    let world = &mut shards.world;
    let [delayed, winner] = [3, 4];
    // The first candidate's requests wait for its disk.
    world.hold_job(delayed, Some("nodes-conf"));
    let operator = world.connect(delayed).unwrap();
    world.send(operator, b"CLUSTER FAILOVER\r\n");
    world.run_for(100);
    let epoch = world.cluster(delayed).unwrap().current_epoch();
    // The second candidate starts from a higher epoch, which a changed directive broadcasts.
    ask(world, 2, &["CLUSTER", "BUMPEPOCH"]);
    ask(world, 2, &["CONFIG", "SET", "cluster-announce-human-nodename", "third"]);
    world.run_for(100);
    ask(world, winner, &["CLUSTER", "FAILOVER"]);
    assert!(world.run_until(500, |world| accepts_writes(world, winner)));
    assert!(world.cluster(winner).unwrap().nodes().myself().config_epoch > epoch);
    world.hold_job(delayed, None);
    assert!(world.run_until(300, |world| accepts_writes(world, delayed)));
}

#[test]
fn a_higher_epoch_does_not_restart_an_election_whose_votes_await_the_disks() {
    let mut shards = Shards::start(3, 1, LATENCIES[0], 1);
    for voter in [0, 1] {
        shards.world.hold_job(voter, Some("nodes-conf"));
    }
    shards.request_failovers();
    let election_count = shards.world.count_log_lines("Starting a failover election", |world| {
        world.run_for(200);
        ask(world, 2, &["CLUSTER", "BUMPEPOCH"]);
        // A changed directive is broadcast, and with it the epoch.
        ask(world, 2, &["CONFIG", "SET", "cluster-announce-human-nodename", "third"]);
        world.run_for(300);
        assert_eq!(world.cluster(3).unwrap().current_epoch(), world.cluster(2).unwrap().current_epoch());
        for voter in [0, 1] {
            world.hold_job(voter, None);
        }
        assert!(world.run_until(300, |world| accepts_writes(world, 3)));
    });
    assert_eq!(election_count, 1);
}
