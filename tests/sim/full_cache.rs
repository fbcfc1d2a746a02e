//! Three masters and three replicas at `maxmemory` with values of 10 KB, under writes, while the seed chooses routine
//! operations. No write is refused, and nothing is evicted beyond what the writes displace.

use russet_core::base::{Account, Slot};
use russet_data::keyspace::DbIndex;

use crate::episodes::{is_in_sync, is_master, remove_data_files};
use crate::world::World;
use crate::{ask, check_copies, describe, each_of_seeds, is_whole, make_cluster, request};

const VALUE_BYTES: usize = 10_000;
const MAXMEMORY: usize = 12 << 20;
/// The least that `working-memory` can be, so that writers are delayed.
const WORKING_MEMORY: usize = 4 << 20;
const BATCH: usize = 40;
const KEPT_PERCENT: usize = 98;

#[derive(Clone, Copy, Debug)]
enum Operation {
    Save,
    Rewrite,
    ReplaceReplica,
    StallReplica,
    Migrate,
    Failover,
    StuckReader,
}

const OPERATIONS: &[Operation] = &[
    Operation::Save,
    Operation::Rewrite,
    Operation::ReplaceReplica,
    Operation::StallReplica,
    Operation::Migrate,
    Operation::Failover,
    Operation::StuckReader,
];

/// The shard of slots 0 to 5460, which is kept full.
struct Shard {
    master: usize,
    replica: usize,
    /// Hash tags of two of its slots. The second holds a tenth of the keys, and may migrate.
    tags: [String; 2],
    has_migrated: bool,
    written: u64,
    full_keys: usize,
}

impl Shard {
    fn key(&self, number: u64) -> String {
        format!("{{{}}}{number:08}", self.tags[usize::from(number.is_multiple_of(10) && !self.has_migrated)])
    }

    fn keys(&self, world: &mut World) -> usize {
        world.node(self.master).expect("the master runs").server.keyspace.db_size(DbIndex(0)).0
    }

    /// Writes new keys and overwrites recent ones, and waits for the replies.
    fn write(&mut self, world: &mut World) {
        let value = format!("{:x}", world.rng.next_u64() | 1 << 63).repeat(VALUE_BYTES / 16);
        let mut bytes = Vec::new();
        for _ in 0..BATCH {
            self.written += world.rng.below(2);
            let number = self.written - world.rng.below(2) * world.rng.below(self.written.min(900) + 1);
            bytes.extend(request(&["SET", &self.key(number), &value, "EX", "9999"]));
        }
        let client = world.connect(self.master).expect("the master runs");
        world.send(client, &bytes);
        let replies =
            |world: &World| String::from_utf8_lossy(world.inboxes.get(&client).map_or(&[], |inbox| inbox)).into_owned();
        assert!(world.run_until(20_000, |world| replies(world).lines().count() == BATCH), "{}", describe(world));
        let text = replies(world);
        assert!(text.lines().all(|line| line == "+OK" || line.starts_with("-MOVED")), "a write was refused: {text}");
        world.leave(client);
        world.inboxes.remove(&client);
    }

    /// Writes until `is_done`, and checks that the cache keeps `share` percent of its keys.
    fn write_until(&mut self, world: &mut World, share: usize, mut is_done: impl FnMut(&mut World) -> bool) {
        for round in 0.. {
            let master = self.master;
            let has_snapshot = |world: &mut World| {
                world.memory_usage(master).expect("the master runs").bytes_of(Account::Snapshots) > 0
            };
            let had_snapshot = has_snapshot(world);
            self.write(world);
            // A snapshot overstates its memory, which admits more keys. The first request after its end evicts them.
            if had_snapshot && !has_snapshot(world) {
                ask(world, master, &["PING"]);
            }
            let (keys, usage) = (self.keys(world), world.memory_usage(self.master).expect("the master runs"));
            assert!(keys * 100 >= self.full_keys * share, "{keys} of {} keys are left: {usage:?}", self.full_keys);
            assert!(usage.data <= MAXMEMORY + MAXMEMORY / 50, "{usage:?}");
            if round >= 8 && is_done(world) {
                return;
            }
            assert!(round < 2000, "the operation does not end: {}", describe(world));
        }
    }

    fn run(&mut self, world: &mut World, operation: Operation) {
        let (master, replica) = (self.master, self.replica);
        let is_idle =
            |world: &mut World| world.node(master).is_some_and(|node| node.server.persistence.running.is_none());
        match operation {
            Operation::Save | Operation::Rewrite => {
                ask(world, master, &[if matches!(operation, Operation::Save) { "BGSAVE" } else { "BGREWRITEAOF" }]);
                self.write_until(world, KEPT_PERCENT, is_idle);
            }
            Operation::ReplaceReplica => {
                world.kill(replica);
                remove_data_files(world, replica);
                world.start(replica);
                self.write_until(world, KEPT_PERCENT, is_whole);
            }
            Operation::StallReplica => {
                world.pause(replica, 3000);
                (0..3).for_each(|_| self.write_until(world, KEPT_PERCENT, |_| true));
            }
            Operation::Migrate if !self.has_migrated => {
                let slot = Slot::of_key(self.key(0).as_bytes()).to_string();
                let target = ask(world, 1, &["CLUSTER", "MYID"]).expect("an ID");
                let words = ["CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", &slot, &slot, "NODE", &target];
                assert_eq!(ask(world, master, &words).as_deref(), Some("+OK"));
                // The slot takes its keys along.
                self.write_until(world, 85, |world| {
                    world.node(master).is_some_and(|node| node.server.slot_moves.is_quiet())
                });
                assert!(
                    world.node(1).is_some_and(|node| node.server.keyspace.total_keys() > 0),
                    "the slot has migrated"
                );
                self.has_migrated = true;
                while self.keys(world) * 100 < self.full_keys * 99 {
                    self.write(world);
                }
            }
            Operation::Migrate => {}
            Operation::Failover => {
                // The replica reads what it lacks from the master's spill files, at the pace of that disk.
                let offset = |world: &mut World| world.node(replica).map(|node| node.server.replication.offset());
                while let before = offset(world)
                    && !world.run_until(5000, is_in_sync)
                {
                    assert!(offset(world) > before, "{}", describe(world));
                }
                assert_eq!(ask(world, replica, &["CLUSTER", "FAILOVER"]).as_deref(), Some("+OK"));
                assert!(world.run_until(30_000, |world| is_master(world, replica) && is_whole(world)));
                (self.master, self.replica) = (replica, master);
                self.write_until(world, KEPT_PERCENT, |_| true);
            }
            Operation::StuckReader => self.run_beside_stuck_reader(world),
        }
    }

    fn run_beside_stuck_reader(&mut self, world: &mut World) {
        let gets = (0..5000).flat_map(|index| request(&["GET", &self.key(self.written - index % 900)]));
        let client = world.connect_without_reading(self.master, &gets.collect::<Vec<u8>>());
        (0..3).for_each(|_| self.write_until(world, KEPT_PERCENT, |_| true));
        let usage = world.memory_usage(self.master).expect("the master runs");
        assert!(usage.bytes_of(Account::ClientOutput) <= WORKING_MEMORY, "{usage:?}");
        world.disconnect_reader(self.master, client);
    }
}

fn run(seed: u64) {
    let (maxmemory, working_memory) = (MAXMEMORY.to_string(), WORKING_MEMORY.to_string());
    let config = [
        ("cluster-enabled", "yes"),
        ("enable-debug-command", "yes"),
        ("repl-diskless-sync-delay", "0"),
        ("maxmemory", &maxmemory),
        ("working-memory", &working_memory),
        ("maxmemory-policy", ["allkeys-lru", "allkeys-random", "volatile-ttl"][seed as usize % 3]),
        ("appendonly", if seed.is_multiple_of(2) { "yes" } else { "no" }),
    ];
    let world = &mut World::new(seed, 6, &config);
    make_cluster(world);
    world.network.buffer_bytes = 1 << 20;
    let mut tags = (0..).map(|number| format!("t{number}")).filter(|tag| Slot::of_key(tag.as_bytes()).index() <= 5460);
    let tags = [(); 2].map(|()| tags.next().expect("a tag"));
    let mut shard = Shard { master: 0, replica: 3, tags, has_migrated: false, written: 0, full_keys: 0 };
    while world.node(0).is_some_and(|node| node.server.keyspace.stats.evicted_keys < 50) {
        shard.write(world);
    }
    shard.full_keys = shard.keys(world);
    for step in 0..4 {
        // Consecutive seeds begin with every operation.
        let index = if step == 0 { seed } else { world.rng.next_u64() } as usize % OPERATIONS.len();
        let latency_us = [0, 20_000, 150_000][world.rng.below(3) as usize];
        println!("seed {seed}: {:?} with a disk latency of {latency_us} us", OPERATIONS[index]);
        (0..6).for_each(|node| world.slow_disk(node, latency_us));
        shard.run(world, OPERATIONS[index]);
    }
    (0..6).for_each(|node| world.slow_disk(node, 0));
    // Otherwise the request for a digest could evict a key.
    assert_eq!(ask(world, shard.master, &["CONFIG", "SET", "maxmemory", "0"]).as_deref(), Some("+OK"));
    assert!(world.run_until(60_000, is_in_sync), "{}", describe(world));
    assert!(!ask(world, shard.master, &["INFO", "persistence"]).expect("INFO").contains("status:err"));
    check_copies(world, seed);
}

#[test]
fn routine_operations_on_a_full_cache_evict_only_what_the_writes_displace() {
    each_of_seeds(7, run);
}
