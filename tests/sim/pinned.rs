//! Pinned databases, and databases that are exempt from eviction. Database 1 has slot 10125, which belongs to node 1
//! and its replica, node 4. The names `a` and `b` hash to the other two shards.

use russet_server::state::MoveState;

use super::slots::{begin_move, id_of, last_end, masters};
use super::world::World;
use super::{CONFIG, check_copies, describe, each_of_seeds, exchange, is_whole, make_cluster, request};

const SLOT: usize = 10_125;
const PINNED: &[(&str, &str)] = &[("cluster-databases", "3"), ("cluster-pinned-databases", "1")];

fn cluster(seed: u64, nodes: usize, config: &[(&str, &str)]) -> World {
    let mut world = World::new(seed, nodes, &[CONFIG, PINNED, config].concat());
    make_cluster(&mut world);
    world
}

/// Pipelines SELECT and the commands, which are separated by "; ". Returns their reply lines, joined by spaces.
fn run(world: &mut World, node: usize, db: u16, commands: &str) -> String {
    let text = format!("SELECT {db}; {commands}");
    let requests: Vec<Vec<&str>> = text.split("; ").map(|command| command.split(' ').collect()).collect();
    let lines = exchange(world, node, &requests.iter().map(Vec::as_slice).collect::<Vec<_>>());
    lines.map(|lines| lines[1..].join(" ")).unwrap_or_default()
}

#[track_caller]
fn expect(world: &mut World, node: usize, db: u16, commands: &str, part: &str) {
    let replies = run(world, node, db, commands);
    assert!(replies.contains(part), "{commands}: {replies}");
}

#[track_caller]
fn settle(world: &mut World) {
    assert!(world.run_until(60_000, is_whole), "{}", describe(world));
}

fn restart_with(world: &mut World, node: usize, pinned: &str) {
    world.terminate(node);
    assert!(world.run_until(30_000, |world| world.node(node).is_none()));
    world.edit_config(node, |text| format!("{text}cluster-databases 3\ncluster-pinned-databases \"{pinned}\"\n"));
    world.start(node);
}

fn owner(world: &mut World) -> usize {
    (0..world.nodes()).find(|&node| run(world, node, 1, "EXISTS a").starts_with(':')).expect("a master of the slot")
}

#[test]
fn all_keys_share_one_slot() {
    let world = &mut cluster(1, 3, &[]);
    for command in ["GET b", "MSET a 1 b 2", "EVAL return(1) 0", "BLPOP a b 0", "WATCH b", "MULTI; SET b 1"] {
        expect(world, 0, 1, command, "-MOVED 10125 10.0.0.2:");
    }
    for (commands, replies) in [
        ("MSET a 1 b 2; GET a; CLUSTER KEYSLOT a; CLUSTER COUNTKEYSINSLOT 10125", "+OK 1 :10125 :2"),
        ("MULTI; INCR a; SELECT 1; INCR b; EXEC", "*3 :2 +OK :3"),
        ("EVAL #!lua\nreturn(redis.call('incr','b')) 1 a", ":4"),
        ("RPUSH list b a; SORT list BY * GET *", ":2 *2 2 4"),
        ("COPY a c; RENAME c d; GET d", ":1 +OK 2"),
        ("SPUBLISH b message", "-MOVED 3300 "),
        ("GET a; SELECT 2; GET a; MGET a b", "2 +OK -MOVED 15495 10.0.0.3:6379 -CROSSSLOT"),
        ("FLUSHDB; SET a 1 PX 100; CLUSTER GETKEYSINSLOT 10125 9", "+OK +OK *1 a"),
    ] {
        expect(world, 1, 1, commands, replies);
    }
    assert!(world.run_until(5000, |world| run(world, 1, 1, "DBSIZE") == ":0"));
}

#[test]
fn no_command_crosses_the_boundary() {
    let world = &mut cluster(2, 3, &[]);
    for (node, db, other) in [(0, 0, 1), (1, 1, 0)] {
        expect(world, node, db, &format!("MULTI; SELECT {other}; SET b 1; EXEC"), "-EXECABORT");
        let script = format!("EVAL redis.call('select',{other})redis.call('set','b',1) 0");
        expect(world, node, db, &script, "SELECT cannot enter or leave");
        expect(world, node, db, &format!("SET b 1; MOVE b {other}"), "+OK -ERR Keys cannot be moved");
        expect(world, node, db, &format!("COPY b b DB {other}"), "-ERR Keys cannot be moved");
        expect(world, node, other, "SWAPDB 0 1; DBSIZE", "not allowed in cluster mode :0");
    }
    expect(world, 0, 0, "MULTI; MOVE b 2; SELECT 2; GET b; EXEC", "*3 :1 +OK 1");
    for (node, action) in [(0, "IMPORTING"), (1, "MIGRATING")] {
        let command = format!("CLUSTER SETSLOT {SLOT} {action} {}", id_of(world, 1 - node));
        expect(world, node, 0, &command, "cannot migrate key by key");
    }
}

#[test]
fn a_write_revokes_a_lease() {
    let world = &mut cluster(3, 3, &[]);
    for (between, value) in [("DEL a", "$-1"), ("DEL b", "loaded")] {
        let reply = run(world, 1, 1, "CACHE.GET a LEASE 60000");
        let token = reply.split(' ').max_by_key(|word| word.len()).expect("a token");
        run(world, 1, 1, &format!("{between}; CACHE.SET a loaded TOKEN {token}"));
        assert_eq!(run(world, 1, 1, "GET a"), value, "{reply}");
    }
}

#[test]
fn a_queue_stays_whole_through_migrations_and_crashes() {
    const ENQUEUE: &str = "EVAL return(redis.call('set',redis.call('rpush','a',redis.call('incr','b')),1)) 1 a";
    each_of_seeds(4, |seed| {
        let world = &mut cluster(seed, 6, &[("sync-replication", if seed % 2 == 0 { "yes" } else { "no" })]);
        let mut jobs = 0;
        for _ in 0..3 {
            let source = owner(world);
            let target = masters(world).into_iter().find(|&node| node != source).expect("another master");
            let [producer, consumer] = [(); 2].map(|()| world.connect(source).expect("a connection"));
            world.send(producer, &request(&["SELECT", "1"]));
            world.send(consumer, &[request(&["SELECT", "1"]), request(&["BLPOP", "x", "y", "0"])].concat());
            run(world, source, 0, "DEBUG SLOTMIGRATION PREVENT-PAUSE 1");
            assert!(world.run_until(10_000, |world| begin_move(world, source, target, SLOT, SLOT)));
            let inbox = |world: &World, client| String::from_utf8_lossy(&world.inboxes[&client]).into_owned();
            let has_moved = (0..5000).any(|step| {
                if step == 20 {
                    expect(world, target, 1, "DBSIZE", ":0");
                    world.send(producer, &request(&["DEBUG", "SLOTMIGRATION", "PREVENT-PAUSE", "0"]));
                }
                world.send(producer, &request(&ENQUEUE.split(' ').collect::<Vec<_>>()));
                world.run_for(1);
                inbox(world, producer).contains("-MOVED 10125")
            });
            assert!(has_moved, "{}", describe(world));
            jobs += inbox(world, producer).matches("+OK").count() - 2;
            world.run_for(1000);
            assert!(inbox(world, consumer).contains("-MOVED 10125"));
            expect(world, source, 1, "DBSIZE", ":0");
            world.crash(target);
            let downtime_ms = world.rng.below(2) * 6000;
            world.run_for(downtime_ms);
            world.start(target);
            settle(world);
            world.run_for(3000);
            let owner = owner(world);
            assert_eq!(run(world, owner, 1, "LLEN a; GET b; DBSIZE"), format!(":{jobs} {jobs} :{}", jobs + 2));
        }
        check_copies(world, seed);
    });
}

#[test]
fn a_rolling_restart_pins_an_unused_database() {
    let world = &mut World::new(5, 6, CONFIG);
    make_cluster(world);
    expect(world, 1, 0, "SET c kept", "+OK");
    for node in [3, 4, 0, 1, 2, 5] {
        restart_with(world, node, "1");
        settle(world);
        world.run_for(2000);
    }
    let owner = owner(world);
    expect(world, owner, 1, "MSET a 1 b 2; WAIT 1 1000; SELECT 0; GET c", "+OK :1 +OK kept");
    check_copies(world, 5);
}

#[test]
fn a_replica_that_disagrees_gets_no_key_of_the_database() {
    for (pinned, db) in [("", 1), ("1 2", 2)] {
        let world = &mut cluster(6, 6, &[]);
        restart_with(world, 4, pinned);
        settle(world);
        expect(world, 1, db, "SET c 1; WAIT 1 500", "+OK :0");
        world.run_for(3000);
        expect(world, 4, 0, "INFO replication", "master_link_status:down");
        expect(world, 4, db, "DBSIZE", ":0");
        restart_with(world, 4, "1");
        settle(world);
        assert!(world.run_until(5000, |world| run(world, 4, db, "READONLY; GET c") == "+OK 1"));
    }
}

/// A cluster whose node 4 has synced, but pins no database.
fn with_unpinned_replica() -> World {
    let mut world = cluster(6, 6, &[]);
    restart_with(&mut world, 4, "");
    settle(&mut world);
    world.run_for(1000);
    world
}

#[test]
fn a_refused_replica_is_not_elected() {
    let world = &mut with_unpinned_replica();
    expect(world, 1, 1, "SET a kept", "+OK");
    world.run_for(100);
    world.crash(1);
    world.run_for(8000);
    world.start(1);
    assert!(world.run_until(10_000, |world| run(world, 1, 1, "GET a") == "kept"));
    // An operator can accept the loss.
    world.crash(1);
    expect(world, 4, 0, "CLUSTER FAILOVER FORCE", "+OK");
    assert!(world.run_until(10_000, |world| run(world, 4, 0, "SET c 1") == "+OK"));
}

#[test]
fn a_refused_replica_is_elected_once_it_has_synced_again() {
    let world = &mut with_unpinned_replica();
    for command in ["SET a 1", "FLUSHDB"] {
        expect(world, 1, 1, command, "+OK");
        world.run_for(3000);
    }
    world.crash(1);
    assert!(world.run_until(10_000, |world| run(world, 4, 0, "SET c 1") == "+OK"));
}

#[test]
fn a_replica_that_lacks_the_database_keeps_its_other_keys() {
    let world = &mut cluster(6, 6, &[]);
    world.kill(4);
    world.edit_config(4, |text| format!("{text}cluster-databases 1\ncluster-pinned-databases \"\"\n"));
    world.start(4);
    settle(world);
    expect(world, 1, 0, "SET c kept; SELECT 1; SET c 1; DEL c", "+OK +OK +OK :1");
    world.run_for(5000);
    settle(world);
    expect(world, 4, 0, "READONLY; GET c", "kept");
}

#[test]
fn slots_do_not_migrate_between_nodes_that_disagree() {
    let world = &mut cluster(7, 3, &[]);
    restart_with(world, 0, "");
    settle(world);
    for (source, target, slot) in [(1, 0, SLOT), (0, 1, 3300)] {
        expect(world, source, 1, "SET b kept", "+OK");
        assert!(begin_move(world, source, target, slot, slot));
        assert!(world.run_until(5000, |world| last_end(world, source) == Some(MoveState::Failed)));
        expect(world, source, 1, "CLUSTER GETSLOTMIGRATIONS", "cluster-pinned-databases is");
        expect(world, source, 1, "GET b", "kept");
    }
}

#[test]
fn no_policy_evicts_an_exempt_database() {
    let fill: Vec<String> = (0..100).map(|key| format!("SET {key} value EX 1000")).collect();
    let allkeys = ["allkeys-lru", "allkeys-lfu", "allkeys-random", "allkeys-s3fifo", "allkeys-adaptive"];
    for policy in allkeys.into_iter().chain(["volatile-lru", "volatile-ttl"]) {
        let world = &mut World::new(8, 1, &[("maxmemory-policy", policy), ("maxmemory-exempt-databases", "1")]);
        (0..3).for_each(|db| expect(world, 0, db, &fill.join("; "), "+OK"));
        expect(world, 0, 0, "CONFIG SET maxmemory 1", "+OK");
        world.run_for(1000);
        assert_eq!([0, 1, 2].map(|db| run(world, 0, db, "DBSIZE")), [":0", ":100", ":0"], "{policy}");
        expect(world, 0, 1, "GET 1; DEL 1; SET 1 value", "value :1 -OOM");
        expect(world, 0, 0, "CONFIG SET maxmemory-exempt-databases 16", "requires 'databases 17'");
        expect(world, 0, 0, "CONFIG SET maxmemory-exempt-databases 2", "+OK");
        assert!(world.run_until(1000, |world| run(world, 0, 1, "DBSIZE") == ":0"), "{policy}");
    }
}
