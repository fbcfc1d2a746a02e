//! A master that may have been replaced does not raise its epoch by itself.

use crate::ask;
use crate::episodes::{Files, Setup, isolate};
use crate::network::Verdict;
use crate::scene::{A, B, Scene, serves};
use crate::world::World;

fn config_epoch(world: &World, node: usize) -> u64 {
    world.cluster(node).expect("the node runs").nodes().myself().config_epoch
}

fn may_claim(scene: &mut Scene) -> bool {
    let server = &scene.world.node(A).expect("the master runs").server;
    server.cluster.as_ref().expect("a cluster").is_up_to_date(server.now)
}

/// Cuts off the master that must resolve a collision, and gives it the epoch of another master. Returns the two.
fn collide_in_partition(scene: &mut Scene) -> [usize; 2] {
    let mut masters = [0, 1];
    masters.sort_by_key(|node| scene.world.cluster(*node).expect("the node runs").nodes().myself().id);
    // Unlike dropped packets, rejected ones do not arrive after the partition.
    isolate(&mut scene.world, masters[0], Verdict::Reject, None);
    for node in masters {
        scene.ask(node, "CLUSTER BUMPEPOCH");
    }
    assert_eq!(config_epoch(&scene.world, 0), config_epoch(&scene.world, 1));
    masters
}

#[test]
fn a_replaced_master_does_not_regain_its_slots_through_an_epoch_collision() {
    for seed in 1..=8 {
        let mut scene = Scene::of(Setup { timeout_ms: 2000, ..Setup::of(Files::Aof) }, seed);
        let [master, other] = collide_in_partition(&mut scene);
        let successor = master + 3;
        scene.wait(10_000, |world| serves(world, successor));
        scene.run(15_000);

        // The first header that the master receives has its own configuration epoch, and the new current epoch.
        let epoch = config_epoch(&scene.world, master);
        scene.world.heal();
        for node in (0..6).filter(|node| ![master, other].contains(node)) {
            scene.world.cut(node, master);
        }
        scene.run(3000);
        let later_epoch = config_epoch(&scene.world, master);
        scene.settle();
        let result = scene.history.check_writes_by_node(&mut scene.world, master, |node, _| node == successor);
        assert_eq!((result, later_epoch), (Ok(()), epoch), "seed {seed}");
    }
}

#[test]
fn a_master_that_was_not_replaced_resolves_its_collision_after_the_partition() {
    let mut scene = Scene::of(Setup { timeout_ms: 2000, ..Setup::of(Files::Aof) }, 1);
    for replica in 3..6 {
        scene.ask(replica, "CONFIG SET cluster-replica-no-failover yes");
    }
    let [master, other] = collide_in_partition(&mut scene);
    scene.run(8000);
    scene.world.heal();
    scene.wait(5000, |world| config_epoch(world, master) > config_epoch(world, other));
    scene.assert_nothing_lost_and_master_is(master);
}

#[test]
fn a_master_serves_reads_but_claims_no_slots_while_its_candidate_may_win() {
    let mut scene = Scene::new(Files::Aof);
    assert!(may_claim(&mut scene));
    scene.world.hold_job(B, Some("nodes-conf"));
    let operator = scene.world.connect(B).expect("the replica runs");
    scene.world.send(operator, b"CLUSTER FAILOVER\r\n");
    scene.run(1000);
    assert!(!may_claim(&mut scene));
    assert_eq!(scene.ask(A, "EXISTS b"), ":1");
    scene.run(10_000);
    assert!(may_claim(&mut scene), "the failover has timed out");
}

#[test]
fn pongs_from_before_a_long_freeze_permit_no_claim() {
    for (freeze_ms, may_claim_at_once) in [(1000, true), (16_000, false)] {
        let mut scene = Scene::new(Files::Aof);
        scene.ask(B, "CONFIG SET cluster-replica-no-failover yes");
        // The master pings all nodes, and reads their pongs only when it wakes.
        let server = &mut scene.world.node(A).expect("the master runs").server;
        server.cluster.as_mut().expect("a cluster").ask_about_slots(server.now);
        scene.world.watchers.push(Box::new(move |world| {
            let has_pinged = world.delivery.is_some_and(|delivery| delivery.from == A);
            if has_pinged {
                world.pause(A, freeze_ms);
            }
            !has_pinged
        }));
        scene.world.run_for(freeze_ms + 300);
        assert_eq!(may_claim(&mut scene), may_claim_at_once, "{freeze_ms} ms");
        scene.run(6000);
        assert!(may_claim(&mut scene));
    }
}

#[test]
fn a_master_that_wakes_in_a_partition_claims_nothing_on_its_old_pongs() {
    let mut scene = Scene::new(Files::Aof);
    scene.ask(B, "CONFIG SET cluster-replica-no-failover yes");
    let server = &mut scene.world.node(A).expect("the master runs").server;
    server.cluster.as_mut().expect("a cluster").ask_about_slots(server.now);
    scene.world.watchers.push(Box::new(move |world| {
        let has_pinged = world.delivery.is_some_and(|delivery| delivery.from == A);
        if has_pinged {
            world.pause(A, 16_000);
        }
        !has_pinged
    }));
    scene.world.run_for(1000);
    // The pongs still reach the master, but none of its later pings leaves.
    for node in 1..6 {
        scene.world.cut(A, node);
    }
    scene.world.run_for(15_300);
    for _ in 0..24 {
        assert!(!may_claim(&mut scene));
        scene.world.run_for(500);
    }
}

#[test]
fn a_master_from_an_old_volume_can_revoke_a_failover() {
    let mut scene = Scene::new(Files::Aof);
    let copy = scene.world.disk(A).after_kill();
    scene.ask(A, "CLUSTER BUMPEPOCH");
    scene.run(10_000);
    scene.world.kill(B);
    scene.world.kill(A);
    scene.world.replace_disk(A, copy);
    // This master misses the UPDATE with its recorded epoch.
    for node in 1..6 {
        scene.world.cut(node, A);
    }
    scene.world.start(A);
    scene.world.start(B);
    scene.ask(A, "DEBUG DROP-CLUSTER-PACKET-FILTER 7");
    scene.settle();
    assert_eq!(config_epoch(&scene.world, A), 1);

    scene.world.hold_job(B, Some("nodes-conf"));
    let operator = scene.world.connect(B).expect("the replica runs");
    scene.world.send(operator, b"CLUSTER FAILOVER\r\n");
    scene.run(500);
    scene.world.freeze(B);
    scene.run(11_000);
    assert_eq!(scene.ask(A, "SET {b}later 1"), "+OK");
}

#[test]
fn the_only_master_remembers_the_claim_of_a_successor_that_dies_while_both_restart() {
    let mut world = after_the_death_of_a_loading_successor();
    world.run_for(3000);
    assert!(world.cluster(0).expect("the node runs").nodes().myself().is_replica());
}

#[test]
fn the_only_master_remembers_that_claim_through_a_further_restart() {
    let mut world = after_the_death_of_a_loading_successor();
    world.kill(0);
    world.start(0);
    world.run_for(3000);
    assert!(world.cluster(0).expect("the node runs").nodes().myself().is_replica());
}

/// Node 0 was the only master, and has restarted together with its successor, which has died again.
fn after_the_death_of_a_loading_successor() -> World {
    let [former, successor] = [0, 1];
    let mut own_world = World::new(1, 2, crate::CONFIG);
    let world = &mut own_world;
    ask(world, former, &["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]);
    ask(world, successor, &["CLUSTER", "MEET", "10.0.0.1", "6379"]);
    let id = ask(world, former, &["CLUSTER", "MYID"]).expect("an ID");
    let replicates =
        |world: &mut World| ask(world, successor, &["CLUSTER", "REPLICATE", &id]).as_deref() == Some("+OK");
    assert!(world.run_until(5000, replicates));
    assert!(world.run_until(10_000, crate::is_whole));
    world.kill(former);
    ask(world, successor, &["CLUSTER", "FAILOVER", "TAKEOVER"]);
    world.run_for(1000);
    assert_eq!(ask(world, successor, &["SET", "key", "1"]).as_deref(), Some("+OK"));

    // The successor's claim is unconfirmed while it loads its files.
    world.kill(successor);
    world.slow_disk(successor, 3_000_000);
    world.start(successor);
    world.start(former);
    world.run_for(500);
    world.kill(successor);
    own_world
}
