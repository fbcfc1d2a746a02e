//! Cluster nodes whose disk is slow, hangs or fails. A is a master, B its replica.

use crate::episodes::{Files, Setup, is_master};
use crate::history::KEYS;
use crate::scene::{A, B, Scene, serves};

fn start(seed: u64) -> Scene {
    Scene::of(Setup { timeout_ms: 2000, sync_delay_s: 0, ..Setup::of(Files::Aof) }, seed)
}

/// Sends a write to A, and returns its connection.
fn send_write(scene: &mut Scene) -> u64 {
    let client = scene.world.connect(A).expect("a connection");
    scene.world.send(client, format!("SET {{{}}}held v\r\n", KEYS[A]).as_bytes());
    scene.world.run_for(200);
    client
}

fn reply(scene: &Scene, client: u64) -> &[u8] {
    scene.world.inboxes.get(&client).map_or(&[], Vec::as_slice)
}

#[test]
fn a_master_whose_fsync_hangs_is_replaced_and_acknowledges_nothing_afterwards() {
    for is_forced in [false, true] {
        let mut scene = start(1);
        scene.world.hold_job(A, Some("aof"));
        let client = send_write(&mut scene);
        if is_forced {
            scene.ask(B, "CLUSTER FAILOVER FORCE");
        }
        scene.wait(5000, |world| serves(world, B));
        scene.run(1500);
        scene.world.hold_job(A, None);
        scene.assert_nothing_lost_and_master_is(B);
        assert_eq!(reply(&scene, client), b"");
        assert!(scene.world.hung_up.contains(&client));
    }
}

#[test]
fn a_master_stays_silent_after_its_clients_have_timed_out() {
    let mut scene = start(1);
    scene.world.run_for(100);
    scene.world.hold_job(A, Some("aof"));
    let client = send_write(&mut scene);
    scene.world.leave(client);
    assert!(scene.world.run_until(5000, |world| serves(world, B)));
}

#[test]
fn a_master_answers_pings_if_no_reply_is_held_or_no_replica_is_eligible() {
    let preparations: [fn(&mut Scene); 3] = [
        |scene| drop(scene.ask(A, "CONFIG SET appendfsync everysec")),
        |scene| drop(scene.ask(B, "CONFIG SET cluster-replica-no-failover yes")),
        |scene| scene.world.kill(B),
    ];
    for prepare in preparations {
        let mut scene = start(1);
        prepare(&mut scene);
        scene.world.hold_job(A, Some("aof"));
        let has_failed =
            scene.history.run_until(&mut scene.world, 6000, |world| !serves(world, A) || !serves(world, 1));
        assert!(!has_failed);
    }
}

#[test]
fn a_master_whose_aof_fails_under_always_is_replaced() {
    for is_full in [false, true] {
        let mut scene = start(1);
        let disk = scene.world.disk(A);
        disk.set_full(is_full);
        disk.fail_syncs(!is_full);
        scene.wait(6000, |world| serves(world, B));
        scene.run(3000);
        assert!(!scene.ask(B, "CLUSTER NODES").contains("fail"), "the demotion ends the silence");
        disk.set_full(false);
        disk.fail_syncs(false);
        scene.assert_nothing_lost_and_master_is(B);
    }
}

#[test]
fn a_master_whose_aof_fails_stays_under_everysec_or_without_a_healthy_replica() {
    let preparations: [fn(&mut Scene); 3] = [
        |scene| drop(scene.ask(A, "CONFIG SET appendfsync everysec")),
        |scene| drop(scene.ask(B, "CONFIG SET cluster-replica-no-failover yes")),
        |scene| scene.world.fill_disk(B, true),
    ];
    for prepare in preparations {
        let mut scene = start(1);
        scene.world.run_for(100);
        prepare(&mut scene);
        scene.world.fill_disk(A, true);
        send_write(&mut scene);
        assert!(!scene.world.run_until(8000, |world| !serves(world, A) || !serves(world, 1)));
    }
}

#[test]
fn a_master_whose_aof_recovers_within_the_node_timeout_keeps_its_role() {
    let mut scene = start(1);
    scene.world.fill_disk(A, true);
    scene.run(1500);
    scene.world.fill_disk(A, false);
    scene.run(5000);
    scene.assert_nothing_lost_and_master_is(A);
}

#[test]
fn a_master_whose_aof_fails_still_fails_over_gracefully() {
    for is_shutdown in [false, true] {
        let mut scene = Scene::of(Setup { timeout_ms: 15_000, ..Setup::of(Files::Aof) }, 1);
        scene.world.fill_disk(A, true);
        scene.run(3000);
        if is_shutdown {
            scene.world.terminate(A);
        } else {
            scene.ask(B, "CLUSTER FAILOVER");
        }
        scene.wait(2000, |world| serves(world, B));
    }
}

#[test]
fn a_hung_fsync_under_everysec_does_not_delay_a_replicas_promotion() {
    for is_shutdown in [false, true] {
        let mut scene = Scene::of(Setup { timeout_ms: 15_000, ..Setup::of(Files::Aof) }, 1);
        for node in [A, B] {
            scene.ask(node, "CONFIG SET appendfsync everysec");
        }
        scene.world.hold_job(B, Some("aof"));
        scene.run(4000);
        if is_shutdown {
            scene.world.terminate(A);
        } else {
            scene.world.kill(A);
        }
        scene.wait(2000, |world| serves(world, B));
    }
}

#[test]
fn a_master_with_slow_fsyncs_keeps_its_role() {
    let mut scene = start(1);
    scene.world.slow_disk(A, 1_500_000);
    let has_failed = scene.history.run_until(&mut scene.world, 8000, |world| !serves(world, A));
    assert!(!has_failed);
}

#[test]
fn a_graceful_failover_delivers_the_replies_that_wait_for_a_slow_fsync() {
    let mut scene = start(1);
    scene.world.hold_job(A, Some("aof"));
    let client = send_write(&mut scene);
    scene.ask(B, "CLUSTER FAILOVER");
    scene.run(1300);
    scene.world.hold_job(A, None);
    scene.assert_nothing_lost_and_master_is(B);
    assert_eq!(reply(&scene, client), b"+OK\r\n");
}

#[test]
fn a_master_whose_state_file_holds_replies_is_replaced() {
    let mut scene = crate::sync::Scene::cluster(1, Files::Aof, 1, 0);
    scene.world.hold_job(A, Some("sync-state"));
    scene.run(5000);
    assert!(serves(&scene.world, A), "routine updates of the file hold no reply");
    scene.send(A, "CONFIG SET appendfsync everysec");
    scene.run(6000);
    assert!(is_master(&scene.world, B));
}

#[test]
fn a_candidate_with_a_slow_fsync_needs_one_election() {
    let mut scene = start(1);
    let epoch = |scene: &Scene| scene.world.cluster(B).expect("a node").current_epoch();
    scene.world.hold_job(B, Some("nodes-conf"));
    scene.world.pause(A, 60_000);
    let before = epoch(&scene);
    scene.wait(5000, |world| world.cluster(B).is_some_and(|cluster| cluster.current_epoch() > before));
    let first = epoch(&scene);
    scene.run(3000);
    scene.world.hold_job(B, None);
    scene.wait(500, |world| serves(world, B));
    assert_eq!(epoch(&scene), first);
}

#[test]
fn simultaneous_manual_failovers_do_not_retry_in_lockstep() {
    for seed in 0..3 {
        let mut scene = start(seed);
        for replica in 3..6 {
            let client = scene.world.connect(replica).expect("a connection");
            scene.world.send(client, b"CLUSTER FAILOVER\r\n");
        }
        scene.wait(1500, |world| (3..6).all(|node| serves(world, node)));
    }
}

#[test]
fn no_master_is_replaced_after_all_disks_have_stalled() {
    for seed in 1..=4 {
        let mut scene = start(seed);
        for node in 0..6 {
            scene.world.hold_job(node, Some("aof"));
        }
        scene.run(8000);
        for node in 0..6 {
            scene.world.hold_job(node, None);
            scene.run(100);
        }
        scene.assert_nothing_lost_and_master_is(A);
        assert!(is_master(&scene.world, 1) && is_master(&scene.world, 2), "seed {seed}");
    }
}

#[test]
fn voters_whose_turns_are_all_slow_still_detect_a_frozen_master() {
    let mut scene = start(1);
    scene.world.run_for(100);
    scene.world.freeze(A);
    for _ in 0..20 {
        for voter in [1, 2] {
            scene.world.pause(voter, 500);
        }
        scene.world.run_for(510);
    }
    assert!(is_master(&scene.world, B));
}
