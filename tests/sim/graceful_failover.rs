//! Graceful failovers that complete although messages are late or the master dies.

use crate::episodes::{Files, is_master};
use crate::scene::{A, B, Scene, serves};
use crate::world::World;
use crate::{CONFIG, ask, known_nodes};

#[test]
fn a_shutdown_fails_over_although_answers_are_late() {
    for late_nodes in [&[1, 2][..], &[B]] {
        let mut scene = Scene::new(Files::Aof);
        // An early failover after the exit would hide that the graceful one was aborted.
        scene.ask(B, "CONFIG SET cluster-fail-on-refused no");
        for &node in late_nodes {
            scene.world.pause(node, 1800);
        }
        scene.terminate(&[A]);
        assert!(serves(&scene.world, B), "{late_nodes:?}");
    }
}

const OTHER_MASTER: usize = 1;
const CANDIDATE: usize = 2;

/// Two masters, of which A is killed during a graceful failover. The vote of `slow_voter` waits for its disk until
/// then.
fn kill_one_of_two_masters_in_election(slow_voter: usize) -> World {
    let mut world = World::new(1, 3, CONFIG);
    ask(&mut world, A, &["CLUSTER", "ADDSLOTSRANGE", "0", "8191"]);
    ask(&mut world, OTHER_MASTER, &["CLUSTER", "ADDSLOTSRANGE", "8192", "16383"]);
    for node in [OTHER_MASTER, CANDIDATE] {
        ask(&mut world, node, &["CLUSTER", "MEET", "10.0.0.1", "6379"]);
    }
    assert!(world.run_until(10_000, |world| (0..3).all(|node| known_nodes(world, node) == 3)));
    let id = ask(&mut world, A, &["CLUSTER", "MYID"]).unwrap();
    ask(&mut world, CANDIDATE, &["CLUSTER", "REPLICATE", &id]);
    world.run_for(5000);
    world.hold_job(slow_voter, Some("nodes-conf"));
    assert_eq!(ask(&mut world, CANDIDATE, &["CLUSTER", "FAILOVER"]).unwrap(), "+OK");
    world.run_for(200);
    world.kill(A);
    world.run_for(200);
    world.hold_job(slow_voter, None);
    world
}

#[test]
fn with_two_masters_a_candidate_wins_although_its_master_dies_after_voting() {
    let world = &mut kill_one_of_two_masters_in_election(OTHER_MASTER);
    assert!(world.run_until(1000, |world| serves(world, CANDIDATE)));
    assert_eq!(ask(world, CANDIDATE, &["SET", "b", "1"]).unwrap(), "+OK");
    world.start(A);
    world.run_for(5000);
    assert!(!is_master(world, A));
    assert_eq!(ask(world, CANDIDATE, &["EXISTS", "b"]).unwrap(), ":1");
}

#[test]
fn with_two_masters_a_candidate_does_not_replace_a_master_that_restarts_before_voting() {
    let world = &mut kill_one_of_two_masters_in_election(A);
    world.start(A);
    assert!(!world.run_until(8000, |world| is_master(world, CANDIDATE)));
    assert!(serves(world, A));
}
