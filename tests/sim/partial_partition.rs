//! Partitions in which some nodes reach both sides. `sweep` enumerates them.

use crate::episodes::{BUS_PORT, Files, Setup, isolate};
use crate::network::{Rule, Verdict};
use crate::scene::{A, B, Scene, serves};

#[test]
fn a_master_that_reaches_only_replicas_is_replaced_while_the_partition_lasts() {
    for seed in 0..4 {
        let mut scene = Scene::of(Setup { timeout_ms: 4000, ..Setup::of(Files::Aof) }, seed);
        for (from, to) in [(A, 1), (1, A), (A, 2), (2, A)] {
            scene.world.network.add_rule(Rule { from, to, port: Some(BUS_PORT), verdict: Verdict::Drop });
        }
        // A restarted master asks for confirmation too.
        if seed % 2 == 1 {
            scene.run(3000);
            scene.kill_for(A, 10);
        }
        scene.wait(10_000, |world| [B, 1, 2].iter().all(|node| serves(world, *node)));
        scene.assert_nothing_lost_and_master_is(B);
    }
}

#[test]
fn a_replica_that_reaches_its_failed_master_is_elected_although_a_voter_restarts() {
    for seed in 0..4 {
        let mut scene = Scene::of(Setup { timeout_ms: 3000, ..Setup::of(Files::Aof) }, seed);
        for (from, to) in [(A, 1), (1, A), (A, 2), (2, A)] {
            scene.world.cut(from, to);
        }
        // The voter reports the failure, but its vote never leaves.
        scene.world.hold_job(2, Some("nodes-conf"));
        scene.wait(6000, |world| !serves(world, 1));
        scene.kill_for(2, 600);
        scene.wait(12_000, |world| serves(world, B));
    }
}

/// Restarts A by SIGTERM, after the nodes have detected these cuts.
fn restart_during(cuts: &[(usize, usize)]) -> Scene {
    let mut scene = Scene::of(Setup { timeout_ms: 3000, ..Setup::of(Files::Aof) }, 1);
    for &(one, other) in cuts {
        scene.world.cut(one, other);
        scene.world.cut(other, one);
    }
    scene.run(8000);
    scene.terminate(&[A]);
    scene.world.start(A);
    scene.run(7000);
    scene
}

#[test]
fn a_shutdown_does_not_fail_over_to_a_replica_that_another_master_cannot_reach() {
    // Node 1 would lose its majority, or never learn of the failover.
    for cut in [(1, 2), (1, A)] {
        let scene = restart_during(&[cut, (1, B)]);
        assert!([A, 1, 2].iter().all(|node| serves(&scene.world, *node)), "{cut:?}");
    }
}

#[test]
fn a_shutdown_fails_over_if_the_other_masters_reach_the_replica() {
    for cut in [(1, 2), (4, A), (4, B)] {
        let scene = restart_during(&[cut]);
        assert!([B, 1, 2].iter().all(|node| serves(&scene.world, *node)), "{cut:?}");
    }
}

#[test]
fn a_shutdown_does_not_pause_writes_for_a_replica_that_lacks_a_majority() {
    let scene = restart_during(&[(1, B), (2, B)]);
    let since_us = scene.world.now_us - 14_000_000;
    assert!(scene.history.longest_gap_ms(&scene.world, 0, since_us) < 4000);
}

#[test]
fn reports_about_a_replicas_restart_do_not_prevent_a_failover_to_it() {
    for seed in 0..5 {
        let mut scene = Scene::of(Setup::of(Files::Aof), seed);
        scene.run(16_000);
        scene.kill_for(B, 1000);
        scene.run(300);
        scene.terminate(&[A]);
        assert!(serves(&scene.world, B));
    }
}

#[test]
fn a_restarted_voter_suspects_an_unreachable_master_after_one_node_timeout() {
    let mut scene = Scene::of(Setup { timeout_ms: 3000, ..Setup::of(Files::Aof) }, 1);
    isolate(&mut scene.world, A, Verdict::Drop, None);
    scene.kill_for(1, 10);
    scene.wait(6000, |world| serves(world, B));
}
