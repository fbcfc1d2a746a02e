//! Key-by-key migration of slot 3300, which holds the list `b`, from node 0 to node 1.

use std::path::Path;

use russet_core::base::Slot;
use russet_core::base::disk::read_all;

use super::Scene;
use crate::episodes::{Files, isolate};
use crate::network::Verdict;
use crate::world::PORT;

fn run_all(scene: &mut Scene, steps: &[(usize, &str)]) {
    let [source, target] = [0, 1].map(|node| scene.ask(node, "CLUSTER MYID"));
    for (node, step) in steps {
        assert_eq!(scene.ask(*node, &step.replace("SOURCE", &source).replace("TARGET", &target)), "+OK", "{step}");
    }
}

const OPEN: [(usize, &str); 2] =
    [(1, "CLUSTER SETSLOT 3300 IMPORTING SOURCE"), (0, "CLUSTER SETSLOT 3300 MIGRATING TARGET")];

fn with_migrated_list(replicas: usize) -> Scene {
    let mut scene = Scene::cluster(1, Files::Aof, replicas, 0);
    scene.run(300);
    run_all(&mut scene, &OPEN);
    run_all(&mut scene, &[(0, "MIGRATE 10.0.0.2 6379 b 0 1000")]);
    scene
}

#[test]
fn a_restarted_replica_that_is_promoted_still_redirects_to_migrated_keys() {
    let mut scene = with_migrated_list(1);
    for node in [0, 3] {
        scene.world.kill(node);
    }
    scene.world.start(3);
    scene.run(6000);
    assert!(scene.ask(3, "LLEN b").starts_with("-ASK 3300"));
    assert_eq!(scene.finish(), Ok(()));
}

#[test]
fn a_replica_that_never_reaches_the_new_master_keeps_the_slot_open() {
    let mut scene = with_migrated_list(2);
    let rule = crate::network::Rule { from: 6, to: 3, port: Some(6379), verdict: Verdict::Drop };
    scene.world.network.add_rule(rule);
    scene.send(3, "CLUSTER FAILOVER");
    scene.run(500);
    assert_eq!(scene.nodes(0, true), [3]);
    assert_eq!(scene.world.cluster(6).expect("a node").open_slots().len(), 1);
    assert_eq!(scene.finish(), Ok(()));
}

#[test]
fn either_master_completes_the_migration() {
    for node in [0, 1] {
        let mut scene = with_migrated_list(1);
        let since_us = scene.world.now_us;
        run_all(&mut scene, &[(node, "CLUSTER SETSLOT 3300 NODE TARGET")]);
        assert!(scene.ask(1, "LLEN b").starts_with(':'));
        run_all(&mut scene, &[(1 - node, "CLUSTER SETSLOT 3300 NODE TARGET")]);
        run_all(&mut scene, &[(1, "CLUSTER SETSLOT 3300 STABLE")]);
        assert!(scene.world.now_us - since_us < 100_000, "{} us", scene.world.now_us - since_us);
        assert_eq!(scene.finish(), Ok(()));
        assert!((0..6).all(|node| scene.world.cluster(node).expect("a node").open_slots().is_empty()));
    }
}

#[test]
fn a_failover_of_the_source_during_the_last_step_loses_nothing() {
    for delay_ms in [0, 2, 5, 10, 20, 40] {
        let mut scene = with_migrated_list(1);
        let target = scene.ask(1, "CLUSTER MYID");
        scene.send(3, "CLUSTER FAILOVER FORCE");
        scene.world.cut(1, 3);
        scene.run(delay_ms);
        scene.send(1, &format!("CLUSTER SETSLOT 3300 NODE {target}"));
        scene.run(3000);
        assert_eq!(scene.finish(), Ok(()), "after {delay_ms} ms");
    }
}

#[test]
fn an_assignment_that_waited_for_a_replica_does_not_undo_a_later_migration() {
    let mut scene = Scene::cluster(1, Files::Aof, 1, 0);
    scene.run(300);
    let rules = isolate(&mut scene.world, 3, Verdict::Drop, Some(PORT));
    let source = scene.ask(0, "CLUSTER MYID");
    scene.send(0, &format!("CLUSTER SETSLOT 3300 NODE {source} TIMEOUT 0"));
    scene.run(1500);
    run_all(&mut scene, &[(0, "CLUSTER MIGRATESLOTS SLOTSRANGE 3300 3300 NODE TARGET")]);
    scene.run(200);
    scene.world.network.remove_rules(scene.world.now_us, Some(&rules));
    scene.load.run_until(&mut scene.world, 2000, |world| {
        for node in [0, 3] {
            let nodes = world.cluster(node).expect("a node").nodes();
            assert!(!nodes.is_in_own_shard(Slot::of_key(b"b")), "node {node} has taken the slot back");
        }
        false
    });
    assert_eq!(scene.finish(), Ok(()));
}

#[test]
fn a_target_does_not_take_a_slot_whose_source_has_keys() {
    let mut scene = Scene::cluster(1, Files::Aof, 1, 0);
    scene.run(300);
    run_all(&mut scene, &OPEN);
    let target = scene.ask(1, "CLUSTER MYID");
    let reply = scene.ask(1, &format!("CLUSTER SETSLOT 3300 NODE {target} TIMEOUT 100"));
    assert!(reply.starts_with("-ERR The slot has not changed its owner yet"), "{reply}");
    assert_eq!(scene.finish(), Ok(()));
}

#[test]
fn a_waiting_assignment_fails_when_the_slot_loses_its_owner() {
    let mut scene = Scene::cluster(1, Files::Aof, 1, 0);
    scene.run(300);
    run_all(&mut scene, &OPEN);
    let target = scene.ask(1, "CLUSTER MYID");
    let connection = scene.send(1, &format!("CLUSTER SETSLOT 3300 NODE {target} TIMEOUT 0")).expect("a connection");
    scene.run(300);
    assert!(scene.world.inboxes.get(&connection).is_none_or(Vec::is_empty));
    run_all(&mut scene, &[(1, "CLUSTER FORGET SOURCE")]);
    scene.run(300);
    let reply = scene.world.inboxes.get(&connection).expect("a reply");
    assert!(reply.starts_with(b"-ERR The slot has lost its owner"), "{reply:?}");
}

#[test]
fn a_key_that_may_be_on_both_masters_is_read_only_until_it_has_moved() {
    let mut scene = Scene::cluster(1, Files::Aof, 1, 0);
    run_all(&mut scene, &[(0, "SET {b}key 1")]);
    run_all(&mut scene, &OPEN);
    // The target's reply waits for its replica.
    scene.world.pause(4, 400);
    assert!(scene.ask(0, "MIGRATE 10.0.0.2 6379 {b}key 0 100").starts_with("-IOERR"));
    scene.run(500);
    for source in [0, 3] {
        if source == 3 {
            scene.send(3, "CLUSTER FAILOVER");
            scene.run(1000);
        }
        assert!(scene.ask(source, "DEL {b}key").starts_with("-TRYAGAIN The key is read-only"));
        assert_eq!(scene.ask(source, "GET {b}key"), "1");
    }
    run_all(&mut scene, &[(3, "MIGRATE 10.0.0.2 6379 {b}key 0 1000 REPLACE")]);
    assert!(scene.ask(3, "DEL {b}key").starts_with("-ASK"));
    assert_eq!(scene.finish(), Ok(()));
}

#[test]
fn a_shard_that_gives_away_its_last_slot_leaves_no_transfer_behind() {
    for (is_atomic, is_replica_down) in [(true, false), (true, true), (false, false), (false, true)] {
        let mut scene = Scene::cluster(1, Files::Aof, 1, 0);
        let last = scene.world.cluster(0).expect("a node").nodes().myself().slot_count - 1;
        if is_replica_down {
            scene.world.kill(3);
            scene.run(2000);
        }
        run_all(&mut scene, &[(0, &format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 3299 3301 {last} NODE TARGET"))]);
        scene.run(5000);
        if is_atomic {
            run_all(&mut scene, &[(0, "CLUSTER MIGRATESLOTS SLOTSRANGE 3300 3300 NODE TARGET")]);
        } else {
            run_all(&mut scene, &OPEN);
            run_all(&mut scene, &[(0, "MIGRATE 10.0.0.2 6379 b 0 1000"), (0, "CLUSTER SETSLOT 3300 NODE TARGET")]);
        }
        scene.run(5000);
        assert_eq!(scene.field(0, "role"), "slave");
        let state_file = |scene: &Scene| read_all(&scene.world.disk(2), Path::new("nodes.conf.sync")).expect("a file");
        let before = state_file(&scene);
        run_all(&mut scene, &[(1, "CLUSTER SETSLOT 3300 STABLE")]);
        scene.run(500);
        let registers =
            |bytes: &[u8]| serde_json::from_slice::<serde_json::Value>(bytes).expect("JSON")["registers"].clone();
        assert_eq!(
            registers(&state_file(&scene)),
            registers(&before),
            "atomic: {is_atomic}, replica down: {is_replica_down}"
        );
        assert_eq!(scene.finish(), Ok(()));
    }
}

#[test]
fn a_source_that_has_lost_its_data_redirects_no_request_for_a_missing_key() {
    let mut scene = Scene::cluster(1, Files::None, 1, 0);
    run_all(&mut scene, &[(0, "SET {b}key 1"), (3, "CONFIG SET cluster-replica-no-failover yes")]);
    run_all(&mut scene, &OPEN);
    scene.run(100);
    scene.world.kill(0);
    scene.world.start(0);
    scene.run(500);
    let lines = crate::exchange(&mut scene.world, 0, &[&["MULTI"], &["GET", "{b}key"], &["EXEC"]]).expect("replies");
    assert!(lines[1].starts_with("-CLUSTERDOWN"), "{lines:?}");
}

#[test]
fn a_slot_does_not_open_once_its_atomic_migration_has_begun() {
    let mut scene = Scene::cluster(1, Files::Aof, 1, 0);
    let [opened_to, migrated_to] = [1, 2].map(|node| scene.ask(node, "CLUSTER MYID"));
    // SETSLOT waits for the replica, and the migration then waits for its target.
    scene.world.pause(3, 200);
    scene.world.pause(2, 600);
    let operator = scene.send(0, &format!("CLUSTER SETSLOT 3300 MIGRATING {opened_to}")).expect("the source runs");
    scene.run(50);
    scene.send(0, &format!("CLUSTER MIGRATESLOTS SLOTSRANGE 3300 3300 NODE {migrated_to}"));
    assert_eq!(crate::proxy::read(&mut scene.world, operator, 400), "-ERR Slot export in progress.");
    assert!(scene.world.cluster(0).expect("the source runs").open_slots().is_empty());
    assert_eq!(scene.finish(), Ok(()));
}

#[test]
fn a_demoted_target_does_not_serve_a_client_that_was_redirected_to_it() {
    let mut scene = with_migrated_list(1);
    assert_eq!(scene.ask(0, "LLEN b"), "-ASK 3300 10.0.0.2:6379");
    scene.send(4, "CLUSTER FAILOVER");
    scene.run(500);
    assert_eq!(scene.nodes(1, true), [4]);
    let client = scene.world.connect(1).expect("the former target runs");
    assert_eq!(crate::proxy::call(&mut scene.world, client, "ASKING; LLEN b"), "+OK -MOVED 3300 10.0.0.1:6379");
    assert_eq!(scene.finish(), Ok(()));
}
