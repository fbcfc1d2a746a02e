//! CLUSTER SETSLOT NODE that is delayed by a replica, or replayed by one. It must never take a slot from its keys.

use crate::episodes::isolate;
use crate::network::Verdict;
use crate::world::{PORT, World};
use crate::{CONFIG, ask, is_whole, make_cluster, request};

/// Nodes. The source owns slot 3300, that of the key `b`; the replicas follow the target.
const SOURCE: usize = 0;
const TARGET: usize = 1;
const THIRD: usize = 2;
const REPLICA: usize = 4;
const SECOND_REPLICA: usize = 7;

fn cluster(nodes: usize) -> (World, [String; 3]) {
    let mut world = World::new(1, nodes, CONFIG);
    make_cluster(&mut world);
    let ids = [SOURCE, TARGET, THIRD].map(|node| run(&mut world, node, "CLUSTER MYID"));
    (world, ids)
}

fn run(world: &mut World, node: usize, command: &str) -> String {
    ask(world, node, &command.split(' ').collect::<Vec<_>>()).expect("a reply")
}

fn set_slot(world: &mut World, node: usize, action: &str, id: &str) {
    assert_eq!(run(world, node, &format!("CLUSTER SETSLOT 3300 {action} {id}")), "+OK");
}

fn disconnect_replica(world: &mut World) {
    assert_eq!(run(world, REPLICA, "CONFIG SET masteruser unknown masterauth wrong"), "+OK");
    assert_eq!(run(world, REPLICA, "CLIENT KILL TYPE master"), ":1");
    world.run_for(200);
}

fn write_and_migrate(world: &mut World, from: usize, to: &str) {
    assert_eq!(run(world, from, "SET b kept"), "+OK");
    assert_eq!(run(world, from, &format!("CLUSTER MIGRATESLOTS SLOTSRANGE 3300 3300 NODE {to}")), "+OK");
    assert!(world.run_until(5000, |world| run(world, from, "GET b").starts_with("-MOVED")));
}

/// Does the key stay on its owner when the replica has caught up and replaces the target?
fn assert_kept_through_failover(world: &mut World, owner: usize) {
    world.heal();
    ask(world, REPLICA, &["CONFIG", "SET", "masteruser", "", "masterauth", ""]);
    world.run_for(3000);
    assert!(world.run_until(20_000, is_whole));
    assert_eq!(run(world, REPLICA, "CLUSTER FAILOVER"), "+OK");
    world.run_for(5000);
    assert!(!world.node(REPLICA).expect("a node").server.is_replica());
    assert_eq!(run(world, owner, "GET b"), "kept");
}

#[test]
fn an_assignment_without_an_import_survives_a_failover() {
    let (mut world, ids) = cluster(6);
    // The replica does not hear its master's claim.
    isolate(&mut world, TARGET, Verdict::Drop, Some(crate::episodes::BUS_PORT));
    for node in [SOURCE, THIRD, TARGET] {
        set_slot(&mut world, node, "NODE", &ids[TARGET]);
    }
    assert_eq!(run(&mut world, TARGET, "SET b kept"), "+OK");
    world.run_for(20);
    world.crash(TARGET);
    assert!(world.run_until(20_000, |world| run(world, REPLICA, "GET b") == "kept"));
}

#[test]
fn an_assignment_without_an_import_holds_only_once_the_source_releases_the_slot() {
    for owner in [REPLICA, SOURCE] {
        let (mut world, ids) = cluster(6);
        run(&mut world, SOURCE, "CLUSTER BUMPEPOCH");
        world.run_for(3000);
        isolate(&mut world, TARGET, Verdict::Drop, Some(crate::episodes::BUS_PORT));
        set_slot(&mut world, TARGET, "NODE", &ids[TARGET]);
        assert_eq!(run(&mut world, if owner == SOURCE { SOURCE } else { TARGET }, "SET b kept"), "+OK");
        // The replica hears the source's claim, which has the higher epoch.
        world.run_for(1500);
        if owner == REPLICA {
            for node in [SOURCE, THIRD] {
                set_slot(&mut world, node, "NODE", &ids[TARGET]);
            }
        }
        world.crash(TARGET);
        world.run_for(10_000);
        assert!(!world.node(REPLICA).expect("a node").server.is_replica());
        assert_eq!(run(&mut world, owner, "GET b"), "kept");
    }
}

#[test]
fn a_replica_that_is_promoted_before_the_sources_answer_keeps_the_keys_until_then() {
    for (is_released, keys) in [(true, ":1"), (false, ":0")] {
        let (mut world, ids) = cluster(6);
        run(&mut world, SOURCE, "CLUSTER BUMPEPOCH");
        world.run_for(3000);
        isolate(&mut world, TARGET, Verdict::Drop, Some(crate::episodes::BUS_PORT));
        set_slot(&mut world, TARGET, "NODE", &ids[TARGET]);
        assert_eq!(run(&mut world, TARGET, "SET b kept"), "+OK");
        world.run_for(1500);
        if is_released {
            for node in [SOURCE, THIRD] {
                set_slot(&mut world, node, "NODE", &ids[TARGET]);
            }
        }
        world.crash(TARGET);
        assert_eq!(run(&mut world, REPLICA, "CLUSTER FAILOVER TAKEOVER"), "+OK");
        world.run_for(5000);
        assert_eq!(run(&mut world, REPLICA, "DBSIZE"), keys);
        assert_eq!(run(&mut world, REPLICA, "GET b") == "kept", is_released);
    }
}

#[test]
fn a_replica_that_is_promoted_between_an_assignment_and_its_revocation_leaves_the_slot_alone() {
    let (mut world, ids) = cluster(9);
    assert_eq!(run(&mut world, SECOND_REPLICA, "CONFIG SET cluster-replica-no-failover yes"), "+OK");
    disconnect_replica(&mut world);
    set_slot(&mut world, TARGET, "IMPORTING", &ids[SOURCE]);
    for node in [TARGET, SOURCE, THIRD] {
        set_slot(&mut world, node, "NODE", &ids[TARGET]);
    }
    // The replica will receive the first of these writes, but not all of the second.
    for bytes in [1, 500_000] {
        assert_eq!(run(&mut world, TARGET, &format!("SET c {}", "x".repeat(bytes))), "+OK");
    }
    world.run_for(2000);
    write_and_migrate(&mut world, TARGET, &ids[SOURCE]);
    world.network.buffer_bytes = 4096;
    ask(&mut world, REPLICA, &["CONFIG", "SET", "masteruser", "", "masterauth", ""]);
    let has_key = |world: &mut World| world.node(REPLICA).is_some_and(|node| node.server.keyspace.total_keys() > 0);
    assert!(crate::run_closely_until(&mut world, has_key));
    world.crash(TARGET);
    world.run_for(10_000);
    assert_eq!(run(&mut world, REPLICA, "GET c"), "x");
    assert_eq!(run(&mut world, SOURCE, "GET b"), "kept");
}

#[test]
fn a_release_to_a_third_shard_does_not_validate_an_assignment() {
    let (mut world, ids) = cluster(6);
    run(&mut world, SOURCE, "CLUSTER BUMPEPOCH");
    world.run_for(3000);
    isolate(&mut world, TARGET, Verdict::Drop, Some(crate::episodes::BUS_PORT));
    set_slot(&mut world, TARGET, "NODE", &ids[TARGET]);
    world.run_for(1200);
    // The third master has not claimed the slot when the replica is promoted.
    set_slot(&mut world, SOURCE, "NODE", &ids[THIRD]);
    world.crash(TARGET);
    world.run_for(10_000);
    assert!(!world.node(REPLICA).expect("a node").server.is_replica());
    assert!(run(&mut world, REPLICA, "GET b").starts_with("-MOVED"));
}

#[test]
fn a_replica_that_comes_online_does_not_revoke_a_waiting_assignment() {
    let (mut world, ids) = cluster(9);
    set_slot(&mut world, TARGET, "IMPORTING", &ids[SOURCE]);
    isolate(&mut world, REPLICA, Verdict::Drop, Some(PORT));
    let connection = world.connect(TARGET).expect("a connection");
    world.send(connection, &request(&["CLUSTER", "SETSLOT", "3300", "NODE", &ids[TARGET], "TIMEOUT", "0"]));
    assert_eq!(run(&mut world, SECOND_REPLICA, "CLIENT KILL TYPE master"), ":1");
    world.run_for(1500);
    world.heal();
    isolate(&mut world, TARGET, Verdict::Drop, Some(crate::episodes::BUS_PORT));
    assert!(world.run_until(1500, |world| world.inboxes.get(&connection).is_some_and(|reply| reply == b"+OK\r\n")));
    assert_eq!(run(&mut world, TARGET, "SET b kept"), "+OK");
    world.run_for(20);
    world.crash(TARGET);
    world.run_for(10_000);
    assert!([REPLICA, SECOND_REPLICA].into_iter().any(|node| run(&mut world, node, "GET b") == "kept"));
}

#[test]
fn a_replica_that_replays_an_assignment_does_not_take_the_slot_back() {
    for (owner, imports) in [(THIRD, true), (SOURCE, true), (THIRD, false), (SOURCE, false)] {
        let (mut world, ids) = cluster(9);
        disconnect_replica(&mut world);
        if imports {
            set_slot(&mut world, TARGET, "IMPORTING", &ids[SOURCE]);
        }
        for node in [SOURCE, THIRD, TARGET] {
            set_slot(&mut world, node, "NODE", &ids[TARGET]);
        }
        world.run_for(2000);
        write_and_migrate(&mut world, TARGET, &ids[owner]);
        assert_kept_through_failover(&mut world, owner);
        assert_eq!(world.cluster(REPLICA).expect("a node").open_slots(), []);
    }
}

#[test]
fn a_waiting_import_yields_to_a_migration_to_a_third_shard() {
    let (mut world, ids) = cluster(6);
    set_slot(&mut world, TARGET, "IMPORTING", &ids[SOURCE]);
    isolate(&mut world, REPLICA, Verdict::Drop, Some(PORT));
    let connection = world.connect(TARGET).expect("a connection");
    world.send(connection, &request(&["CLUSTER", "SETSLOT", "3300", "NODE", &ids[TARGET], "TIMEOUT", "0"]));
    write_and_migrate(&mut world, SOURCE, &ids[THIRD]);
    assert_kept_through_failover(&mut world, THIRD);
    assert!(world.inboxes[&connection].starts_with(b"-ERR Slot 3300 moved to another shard"));
}

#[test]
fn an_assignment_that_timed_out_is_not_applied_with_the_next_command() {
    let (mut world, ids) = cluster(6);
    assert_eq!(run(&mut world, SOURCE, "SET b kept"), "+OK");
    set_slot(&mut world, TARGET, "IMPORTING", &ids[SOURCE]);
    isolate(&mut world, REPLICA, Verdict::Drop, Some(PORT));
    let connection = world.connect(TARGET).expect("a connection");
    world.send(connection, &request(&["CLUSTER", "SETSLOT", "3300", "NODE", &ids[TARGET], "TIMEOUT", "100"]));
    world.send(connection, &request(&["CLUSTER", "SETSLOT", "3300", "STABLE"]));
    world.run_for(300);
    assert_kept_through_failover(&mut world, SOURCE);
    assert_eq!(world.inboxes[&connection], b"-NOREPLICAS Not enough good replicas to write.\r\n+OK\r\n");
}

#[test]
fn an_assignment_is_revoked_after_a_failover_and_a_failback() {
    let (mut world, ids) = cluster(9);
    disconnect_replica(&mut world);
    set_slot(&mut world, TARGET, "IMPORTING", &ids[SOURCE]);
    set_slot(&mut world, TARGET, "NODE", &ids[TARGET]);
    for node in [SECOND_REPLICA, TARGET] {
        world.run_for(2000);
        assert_eq!(run(&mut world, node, "CLUSTER FAILOVER"), "+OK");
        world.run_for(2000);
    }
    write_and_migrate(&mut world, TARGET, &ids[SOURCE]);
    assert_kept_through_failover(&mut world, SOURCE);
}

#[test]
fn a_full_sync_drops_an_assignment_whose_revocation_it_skips() {
    for imports in [true, false] {
        let (mut world, ids) = cluster(9);
        assert_eq!(run(&mut world, SOURCE, "SET b kept"), "+OK");
        if imports {
            set_slot(&mut world, TARGET, "IMPORTING", &ids[SOURCE]);
        }
        isolate(&mut world, SECOND_REPLICA, Verdict::Drop, Some(PORT));
        let connection = world.connect(TARGET).expect("a connection");
        world.send(connection, &request(&["CLUSTER", "SETSLOT", "3300", "NODE", &ids[TARGET], "TIMEOUT", "500"]));
        world.run_for(100);
        disconnect_replica(&mut world);
        world.run_for(500);
        world.heal();
        world.run_for(2000);
        assert_eq!(run(&mut world, TARGET, "DEBUG CHANGE-REPL-ID"), "+OK");
        assert_kept_through_failover(&mut world, SOURCE);
    }
}

#[test]
fn no_client_sees_the_state_between_two_pipelined_slot_commands() {
    let mut world = crate::episodes::Setup::of(crate::episodes::Files::None).start(1);
    world.slow_disk(0, 100_000);
    let admin = world.connect(0).expect("a connection");
    let pipeline = ["DELSLOTS", "ADDSLOTS"].map(|verb| crate::request(&["CLUSTER", verb, "7"]));
    world.send(admin, &pipeline.concat());
    world.run_for(10);
    assert!(ask(&mut world, 0, &["CLUSTER", "INFO"]).expect("a reply").contains("cluster_slots_assigned:16384"));
    assert_eq!(world.inboxes[&admin], b"+OK\r\n", "the last command waits for nodes.conf");
    assert!(world.run_until(5000, |world| world.inboxes[&admin] == b"+OK\r\n+OK\r\n"));
}
