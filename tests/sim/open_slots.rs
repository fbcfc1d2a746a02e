//! Slots that move key by key while masters die.

use crate::world::World;
use crate::{CONFIG, ask, exchange, is_whole, make_cluster};

/// The slot of the key `{aga}`.
const SLOT: &str = "609";

fn id_of(world: &mut World, index: usize) -> String {
    ask(world, index, &["CLUSTER", "MYID"]).expect("an id")
}

/// Does the node's own line in CLUSTER NODES have this mark of an open slot?
fn notes(world: &mut World, index: usize, note: &str) -> bool {
    let nodes = ask(world, index, &["CLUSTER", "NODES"]).unwrap_or_default();
    nodes.lines().any(|line| line.contains("myself") && line.ends_with(note))
}

#[test]
fn a_migration_continues_after_failovers_of_both_masters() {
    let mut world = World::new(11, 6, CONFIG);
    make_cluster(&mut world);
    let ids: Vec<String> = (0..6).map(|index| id_of(&mut world, index)).collect();
    assert_eq!(ask(&mut world, 0, &["SET", "{aga}1", "one"]).as_deref(), Some("+OK"));
    assert_eq!(ask(&mut world, 1, &["CLUSTER", "SETSLOT", SLOT, "IMPORTING", &ids[0]]).as_deref(), Some("+OK"));
    assert_eq!(ask(&mut world, 0, &["CLUSTER", "SETSLOT", SLOT, "MIGRATING", &ids[1]]).as_deref(), Some("+OK"));
    // The reply implies that the replicas know of the open slot.
    assert!(
        notes(&mut world, 3, &format!("[{SLOT}->-{}]", ids[1]))
            && notes(&mut world, 4, &format!("[{SLOT}-<-{}]", ids[0]))
    );
    let missing = exchange(&mut world, 3, &[&["READONLY"], &["GET", "{aga}2"], &["MGET", "{aga}1", "{aga}2"]]);
    let missing = missing.expect("an answer");
    assert!(missing[1].starts_with("-ASK 609 10.0.0.2") && missing[2].starts_with("-TRYAGAIN"), "{missing:?}");

    world.crash(0);
    let source = format!("[{SLOT}->-{}]", ids[1]);
    assert!(world.run_until(20_000, |world| {
        world.node(3).is_some_and(|node| !node.server.is_replica()) && notes(world, 3, &source)
    }));
    assert!(world.run_until(20_000, |world| notes(world, 1, &format!("[{SLOT}-<-{}]", ids[3]))));
    world.start(0);
    assert!(world.run_until(60_000, is_whole));
    assert!(world.run_until(5000, |world| notes(world, 0, &source)), "the old master learns of the move again");

    world.crash(1);
    let (source, target) = (format!("[{SLOT}->-{}]", ids[4]), format!("[{SLOT}-<-{}]", ids[3]));
    assert!(world.run_until(20_000, |world| notes(world, 3, &source) && notes(world, 4, &target)));
    world.start(1);
    assert!(world.run_until(60_000, is_whole));

    // The end of the move is known to the replica before the master claims the slot.
    let moved = ask(&mut world, 3, &["MIGRATE", "10.0.0.5", "6379", "{aga}1", "0", "5000"]);
    assert_eq!(moved.as_deref(), Some("+OK"));
    assert_eq!(ask(&mut world, 4, &["CLUSTER", "SETSLOT", SLOT, "NODE", &ids[4]]).as_deref(), Some("+OK"));
    world.crash(4);
    let serves = |world: &mut World| ask(world, 1, &["GET", "{aga}1"]).as_deref() == Some("one");
    assert!(world.run_until(30_000, serves), "{:?}", ask(&mut world, 1, &["GET", "{aga}1"]));
    assert!(world.run_until(5000, |world| !notes(world, 3, "]") && !notes(world, 1, "]")));
}

#[test]
fn a_slot_change_is_refused_unless_the_replica_acknowledges_it() {
    let mut world = World::new(12, 6, CONFIG);
    make_cluster(&mut world);
    let target = id_of(&mut world, 1);
    world.pause(3, 4000);
    let answer = ask(&mut world, 0, &["CLUSTER", "SETSLOT", SLOT, "MIGRATING", &target, "TIMEOUT", "500"]);
    assert_eq!(answer.as_deref(), Some("-NOREPLICAS Not enough good replicas to write."));
    assert!(!notes(&mut world, 0, "]"));
}

#[test]
fn a_write_during_redis_cli_fix_waits_for_its_key() {
    let mut world = World::new(11, 6, CONFIG);
    make_cluster(&mut world);
    let (source, target) = (id_of(&mut world, 0), id_of(&mut world, 1));
    let run = |world: &mut World, node, line: &str| ask(world, node, &line.split(' ').collect::<Vec<_>>()).unwrap();
    for (node, line) in [
        (0, "SET {aga}1 one"),
        (1, &format!("CLUSTER SETSLOT {SLOT} IMPORTING {source}")),
        (0, &format!("CLUSTER SETSLOT {SLOT} MIGRATING {target}")),
        (0, "MIGRATE 10.0.0.2 6379 {aga}1 0 1000"),
    ] {
        assert_eq!(run(&mut world, node, line), "+OK", "{line}");
    }
    // The tool closes the slot on the source before it moves the key back.
    exchange(&mut world, 0, &[&["CLUSTER", "COUNTKEYSINSLOT", SLOT], &["CLUSTER", "SETSLOT", SLOT, "STABLE"]]).unwrap();
    let writer = world.connect(0).unwrap();
    world.send(writer, b"APPEND {aga}1 ,two\r\n");
    world.run_for(300);
    assert_eq!(run(&mut world, 1, "MIGRATE 10.0.0.1 6379 {aga}1 0 1000"), "+OK");
    assert_eq!(run(&mut world, 0, "SET {aga}new 1"), "+OK");
    assert_eq!(run(&mut world, 0, "GET {aga}1"), "one,two");
}

#[test]
fn closing_a_slot_without_counting_its_keys_delays_nothing() {
    let mut world = World::new(11, 3, CONFIG);
    make_cluster(&mut world);
    let open = format!("CLUSTER SETSLOT {SLOT} MIGRATING {}", id_of(&mut world, 1));
    let start_us = world.now_us;
    run_all(&mut world, &[(0, &open), (0, &format!("CLUSTER SETSLOT {SLOT} STABLE")), (0, "SET {aga}new 1")]);
    assert!(world.now_us - start_us < 500_000);
}

fn run_all(world: &mut World, steps: &[(usize, &str)]) {
    for (node, line) in steps {
        assert_eq!(ask(world, *node, &line.split(' ').collect::<Vec<_>>()).as_deref(), Some("+OK"), "{line}");
    }
}

#[test]
fn a_target_claims_a_slot_that_only_its_source_has_assigned_to_it() {
    let mut world = World::new(13, 6, CONFIG);
    make_cluster(&mut world);
    let (source, target) = (id_of(&mut world, 0), id_of(&mut world, 1));
    run_all(
        &mut world,
        &[
            (0, "SET {aga}1 one"),
            (1, &format!("CLUSTER SETSLOT {SLOT} IMPORTING {source}")),
            (0, &format!("CLUSTER SETSLOT {SLOT} MIGRATING {target}")),
            (0, "MIGRATE 10.0.0.2 6379 {aga}1 0 1000"),
            (0, &format!("CLUSTER SETSLOT {SLOT} NODE {target}")),
        ],
    );
    assert!(world.run_until(5000, |world| ask(world, 1, &["GET", "{aga}1"]).as_deref() == Some("one")));
    assert!(!notes(&mut world, 1, "]"));
}

#[test]
fn an_abandoned_import_does_not_claim_a_slot_that_has_moved_to_a_third_node() {
    for is_atomic in [true, false] {
        let mut world = World::new(14, 6, CONFIG);
        make_cluster(&mut world);
        let (source, third) = (id_of(&mut world, 0), id_of(&mut world, 2));
        run_all(&mut world, &[(0, "SET {aga}1 one"), (1, &format!("CLUSTER SETSLOT {SLOT} IMPORTING {source}"))]);
        if is_atomic {
            run_all(&mut world, &[(0, &format!("CLUSTER MIGRATESLOTS SLOTSRANGE {SLOT} {SLOT} NODE {third}"))]);
        } else {
            run_all(
                &mut world,
                &[
                    (2, &format!("CLUSTER SETSLOT {SLOT} IMPORTING {source}")),
                    (0, &format!("CLUSTER SETSLOT {SLOT} MIGRATING {third}")),
                    (0, "MIGRATE 10.0.0.3 6379 {aga}1 0 1000"),
                    (2, &format!("CLUSTER SETSLOT {SLOT} NODE {third}")),
                    (0, &format!("CLUSTER SETSLOT {SLOT} NODE {third}")),
                ],
            );
        }
        world.run_for(10_000);
        assert_eq!(ask(&mut world, 2, &["GET", "{aga}1"]).as_deref(), Some("one"), "atomic: {is_atomic}");
        assert!(ask(&mut world, 1, &["GET", "{aga}1"]).unwrap().starts_with("-MOVED"));
    }
}

#[test]
fn a_replica_follows_changes_in_transactions_and_not_those_that_time_out() {
    let mut world = World::new(15, 6, CONFIG);
    make_cluster(&mut world);
    let target = id_of(&mut world, 1);
    exchange(&mut world, 0, &[&["MULTI"], &["CLUSTER", "SETSLOT", SLOT, "MIGRATING", &target], &["EXEC"]]).unwrap();
    let is_open = |world: &mut World| !world.cluster(3).unwrap().open_slots().is_empty();
    assert!(world.run_until(1000, is_open));
    world.pause(3, 500);
    assert!(
        ask(&mut world, 0, &["CLUSTER", "SETSLOT", SLOT, "STABLE", "TIMEOUT", "100"]).unwrap().contains("NOREPLICAS")
    );
    world.run_for(3000);
    assert!(is_open(&mut world));
}

#[test]
fn a_replica_that_was_down_during_a_migration_does_not_take_the_slot_back() {
    let mut world = World::new(16, 6, CONFIG);
    make_cluster(&mut world);
    let target = id_of(&mut world, 1);
    world.kill(3);
    run_all(
        &mut world,
        &[(0, "SET {aga}1 one"), (0, &format!("CLUSTER MIGRATESLOTS SLOTSRANGE {SLOT} {SLOT} NODE {target}"))],
    );
    world.run_for(3000);
    assert!(ask(&mut world, 0, &["CLUSTER", "BUMPEPOCH"]).unwrap().starts_with("+BUMPED"));
    // The replica hears of its master's new epoch first.
    for other in [1, 2, 4, 5] {
        world.cut(other, 3);
    }
    world.start(3);
    world.run_for(1500);
    world.heal();
    world.run_for(10_000);
    run_all(&mut world, &[(3, "CLUSTER FAILOVER")]);
    world.run_for(5000);
    assert_eq!(ask(&mut world, 1, &["GET", "{aga}1"]).as_deref(), Some("one"));
}
