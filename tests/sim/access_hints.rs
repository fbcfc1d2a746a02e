//! A promoted replica keeps the keys that its master's clients were reading.

use crate::episodes::{is_in_sync, is_master};
use crate::world::World;
use crate::{CONFIG, ask, exchange, make_cluster};

const KEYS: usize = 3000;
const HOT_KEYS: usize = 600;
const POLICIES: [&str; 4] = ["allkeys-lru", "allkeys-lfu", "allkeys-s3fifo", "allkeys-adaptive"];

/// Sends one request for each key of master 0 with these numbers, and returns the number of nil replies.
fn for_keys(world: &mut World, node: usize, numbers: std::ops::Range<usize>, words: &[&str]) -> usize {
    let keys: Vec<String> = numbers.map(|number| format!("{{b}}{number:06}")).collect();
    let requests: Vec<Vec<&str>> = keys.iter().map(|key| [&[words[0], key], &words[1..]].concat()).collect();
    let replies = exchange(world, node, &requests.iter().map(Vec::as_slice).collect::<Vec<_>>()).unwrap();
    assert!(replies.iter().all(|reply| !reply.starts_with('-')), "{replies:?}");
    replies.iter().filter(|reply| *reply == "$-1").count()
}

fn write(world: &mut World, node: usize, numbers: std::ops::Range<usize>) {
    for first in numbers.step_by(100) {
        for_keys(world, node, first..first + 100, &["SET", &"v".repeat(1000)]);
        world.run_for(100);
    }
}

/// Fills the cache, and keeps reading its oldest keys meanwhile.
fn fill(world: &mut World, master: usize) {
    write(world, master, 0..HOT_KEYS);
    for first in (HOT_KEYS..KEYS).step_by(200) {
        write(world, master, first..first + 200);
        for_keys(world, master, 0..HOT_KEYS, &["GET"]);
    }
    for _ in 0..10 {
        world.run_for(400);
        assert_eq!(for_keys(world, master, 0..HOT_KEYS, &["GET"]), 0);
    }
}

/// The percentage of the keys in use that remain after new keys have displaced a third of the cache.
fn kept_percent(world: &mut World, master: usize) -> usize {
    let used = ask(world, master, &["INFO", "memory"]).unwrap();
    let used = used.lines().find_map(|line| line.strip_prefix("used_memory_dataset:")).unwrap();
    assert_eq!(ask(world, master, &["CONFIG", "SET", "maxmemory", used]).unwrap(), "+OK");
    write(world, master, KEYS..KEYS + KEYS / 3);
    assert!(!ask(world, master, &["INFO", "stats"]).unwrap().contains("\nevicted_keys:0\n"));
    100 - 100 * for_keys(world, master, 0..HOT_KEYS, &["GET"]) / HOT_KEYS
}

fn cluster(policy: &str, hints: &str) -> World {
    let limits = [("maxmemory", "100mb"), ("maxmemory-policy", policy), ("repl-access-hints", hints)];
    let mut world = World::new(1, 6, &[CONFIG, &limits].concat());
    make_cluster(&mut world);
    fill(&mut world, 0);
    world
}

#[test]
fn keys_in_use_survive_a_crash_under_every_policy() {
    for (policy, hints) in POLICIES.map(|policy| (policy, "yes")).into_iter().chain([("allkeys-lru", "no")]) {
        let world = &mut cluster(policy, hints);
        world.kill(0);
        assert!(world.run_until(2000, |world| is_master(world, 3)));
        world.run_for(500);
        let kept = kept_percent(world, 3);
        assert!(if hints == "yes" { kept >= 95 } else { kept < 50 }, "{policy}, hints {hints}: {kept} %");
    }
}

#[test]
fn keys_in_use_survive_a_restart_with_its_failback() {
    for policy in POLICIES {
        let world = &mut cluster(policy, "yes");
        world.terminate(0);
        assert!(world.run_until(5000, |world| world.node(0).is_none()));
        world.start(0);
        assert!(world.run_until(10_000, is_in_sync));
        assert!(world.run_until(30_000, |world| is_master(world, 0)));
        world.run_for(500);
        let kept = kept_percent(world, 0);
        assert!(kept >= 99, "{policy}: {kept} %");
    }
}

#[test]
fn hints_reach_a_replica_without_a_cluster_and_stay_out_of_the_stream() {
    let config = [("maxmemory", "100mb"), ("maxmemory-policy", "allkeys-lru"), ("repl-ping-replica-period", "9999")];
    let world = &mut World::new(1, 2, &config);
    ask(world, 1, &["REPLICAOF", "10.0.0.1", "6379"]);
    world.run_for(8000);
    fill(world, 0);
    world.run_for(5000);
    let offsets = |world: &mut World| [0, 1].map(|node| world.node(node).unwrap().server.replication.offset());
    let before = offsets(world);
    for_keys(world, 0, 0..HOT_KEYS, &["GET"]);
    world.run_for(500);
    assert_eq!(ask(world, 1, &["OBJECT", "IDLETIME", "{b}000000"]).map(|idle| idle.as_str() <= ":1"), Some(true));
    assert_eq!(offsets(world), before);
    ask(world, 1, &["REPLICAOF", "NO", "ONE"]);
    assert!(kept_percent(world, 1) >= 95);
}

/// A master, node 0, and its replica, with keys that no client has read.
fn replicated(policy: &str) -> World {
    let mut world = World::new(1, 2, &[("maxmemory", "100mb"), ("maxmemory-policy", policy)]);
    ask(&mut world, 1, &["REPLICAOF", "10.0.0.1", "6379"]);
    world.run_for(8000);
    write(&mut world, 0, 0..KEYS);
    world.run_for(2000);
    world
}

#[test]
fn hints_do_not_erase_the_reads_of_a_replica() {
    for policy in POLICIES {
        let world = &mut replicated(policy);
        for _ in 0..5 {
            assert_eq!(for_keys(world, 1, 0..HOT_KEYS, &["GET"]), 0);
        }
        // After a reconnection, the master sends hints for all keys.
        ask(world, 0, &["CLIENT", "KILL", "TYPE", "replica"]);
        world.run_for(5000);
        ask(world, 1, &["REPLICAOF", "NO", "ONE"]);
        let kept = kept_percent(world, 1);
        assert!(kept >= 95, "{policy}: {kept} %");
    }
}

#[test]
fn the_bytes_of_hints_follow_the_number_of_used_keys() {
    let sent_bytes = |world: &mut World| -> u64 {
        let clients = &world.node(0).unwrap().server.clients;
        clients.iter().map(|client| client.out.position()).sum()
    };
    for policy in POLICIES {
        let world = &mut replicated(policy);
        let before = sent_bytes(world);
        for key in 0..10 {
            for_keys(world, 0, key..key + 1, &["STRLEN"]);
            world.run_for(1000);
        }
        let bytes = sent_bytes(world) - before;
        assert!((250..5000).contains(&bytes), "{policy}: {bytes} bytes");
    }
}
