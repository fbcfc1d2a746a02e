//! A graceful failover whose winner falls silent before its claim is heard.

use std::cell::Cell;
use std::rc::Rc;

use crate::episodes::{BUS_PORT, Files, Setup, is_master, isolate};
use crate::network::{Rule, Verdict};
use crate::scene::{A, B, Scene, serves};
use crate::world::World;
use crate::{each_of_seeds, request};

/// The longest pause of a failover, plus the clients' timeout and their search for the master.
const PAUSE_MS: u64 = 11_000;
/// The masters of the other two shards.
const VOTERS: [usize; 2] = [1, 2];
/// The second replica of A.
const SIBLING: usize = 6;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Trigger {
    Command,
    Shutdown,
    Failback,
}

#[derive(Clone, Copy, Debug)]
enum Silence {
    StalledDisk,
    Partition,
    Kill,
}

const SILENCES: [Silence; 3] = [Silence::StalledDisk, Silence::Partition, Silence::Kill];

/// Runs `fault` right after the event in which `candidate` wins its election, and returns at that time.
fn run_until_won(scene: &mut Scene, candidate: usize, fault: impl Fn(&mut World) + 'static) {
    // The claim waits for the disk, so it has not been sent when the fault begins.
    scene.world.slow_disk(candidate, 20_000);
    let has_won = Rc::new(Cell::new(false));
    let flag = has_won.clone();
    scene.world.watchers.push(Box::new(move |world| {
        if is_master(world, candidate) {
            fault(world);
            flag.set(true);
        }
        !flag.get()
    }));
    scene.wait(40_000, |_| has_won.get());
}

fn silence_winner(scene: &mut Scene, candidate: usize, silence: Silence) {
    run_until_won(scene, candidate, move |world| match silence {
        Silence::StalledDisk => world.hold_job(candidate, Some("nodes-conf")),
        Silence::Partition | Silence::Kill => drop(isolate(world, candidate, Verdict::Drop, None)),
    });
    if let Silence::Kill = silence {
        // The claim reaches the disk, but never leaves the machine.
        scene.run(200);
        scene.world.crash(candidate);
        scene.world.heal();
    }
}

fn end_silence(scene: &mut Scene, candidate: usize) {
    scene.world.slow_disk(candidate, 0);
    scene.world.hold_job(candidate, None);
    scene.world.heal();
    if scene.world.node(candidate).is_none() {
        scene.world.start(candidate);
    }
}

fn send(scene: &mut Scene, node: usize, command: &str) {
    let client = scene.world.connect(node).expect("the node runs");
    scene.world.send(client, &request(&command.split(' ').collect::<Vec<_>>()));
}

fn partition(world: &mut World, side: &[usize]) {
    for other in (0..world.nodes()).filter(|node| !side.contains(node)) {
        for &node in side {
            world.cut(node, other);
            world.cut(other, node);
        }
    }
}

fn enable_sync_replication(scene: &mut Scene) {
    for node in 0..scene.world.nodes() {
        assert_eq!(scene.ask(node, "CONFIG SET sync-replication yes"), "+OK");
        scene.world.edit_config(node, |text| format!("{text}sync-replication yes\n"));
    }
    scene.run(3000);
}

fn check_silent_winner(trigger: Trigger, silence: Silence, is_synchronous: bool) {
    println!("{trigger:?}, {silence:?}, synchronous: {is_synchronous}");
    let mut scene = Scene::new(Files::Aof);
    if is_synchronous {
        enable_sync_replication(&mut scene);
    }
    match trigger {
        Trigger::Command => send(&mut scene, B, "CLUSTER FAILOVER"),
        Trigger::Shutdown => scene.world.terminate(A),
        Trigger::Failback => {
            scene.terminate(&[A]);
            scene.world.start(A);
        }
    }
    let (master, candidate) = if trigger == Trigger::Failback { (B, A) } else { (A, B) };
    silence_winner(&mut scene, candidate, silence);
    if trigger == Trigger::Shutdown {
        scene.wait(PAUSE_MS, |world| world.node(master).is_none());
        scene.world.start(master);
    }
    let since_us = scene.world.now_us;
    scene.run(14_000);
    let gap_ms = scene.history.longest_gap_ms(&scene.world, 0, since_us);
    end_silence(&mut scene, candidate);
    scene.assert_nothing_lost_and_master_is(master);
    assert!(gap_ms < PAUSE_MS, "no write for {gap_ms} ms");
}

fn check_each_silence(trigger: Trigger) {
    for is_synchronous in [false, true] {
        for silence in SILENCES {
            check_silent_winner(trigger, silence, is_synchronous);
        }
    }
}

#[test]
fn a_silent_winner_of_cluster_failover_does_not_displace_the_resumed_master() {
    check_each_silence(Trigger::Command);
}

#[test]
fn a_silent_winner_of_a_shutdown_does_not_displace_the_restarted_master() {
    check_each_silence(Trigger::Shutdown);
}

#[test]
fn a_silent_winner_of_a_failback_does_not_displace_the_stand_in() {
    check_each_silence(Trigger::Failback);
}

#[test]
fn a_master_does_not_displace_a_winner_that_the_majority_follows() {
    let mut scene = Scene::new(Files::Aof);
    send(&mut scene, B, "CLUSTER FAILOVER");
    run_until_won(&mut scene, B, |world| partition(world, &[A]));
    scene.run(500);
    assert_eq!(scene.ask(B, "SET {b}key 1"), "+OK");
    scene.run(PAUSE_MS);
    assert!(scene.ask(A, "SET {b}key 2").starts_with("-CLUSTERDOWN"));
    scene.settle();
    assert_eq!(scene.ask(B, "GET {b}key"), "1");
}

#[test]
fn only_the_former_master_serves_if_each_rival_reaches_one_voter() {
    for restarts in [false, true] {
        let mut scene = Scene::new(Files::Aof);
        send(&mut scene, B, "CLUSTER FAILOVER");
        run_until_won(&mut scene, B, |world| partition(world, &[B, VOTERS[1], VOTERS[1] + 3]));
        scene.run(500);
        if restarts {
            scene.kill_for(B, 100);
        }
        scene.run(PAUSE_MS);
        assert_eq!(scene.ask(A, "SET {b}key 1"), "+OK");
        assert!(!serves(&scene.world, B));
        scene.assert_nothing_lost_and_master_is(A);
    }
}

#[test]
fn a_master_that_is_killed_or_frozen_during_its_pause_keeps_its_later_writes() {
    for is_killed in [true, false] {
        let mut scene = Scene::new(Files::Aof);
        send(&mut scene, B, "CLUSTER FAILOVER");
        silence_winner(&mut scene, B, Silence::StalledDisk);
        if is_killed {
            scene.kill_for(A, 100);
        } else {
            scene.world.pause(A, 12_000);
        }
        scene.run(33_000);
        assert!(serves(&scene.world, A));
        end_silence(&mut scene, B);
        scene.assert_nothing_lost_and_master_is(A);
    }
}

#[test]
fn a_master_that_wakes_after_its_pause_accepts_no_write_beside_its_successor() {
    let mut scene = Scene::new(Files::Aof);
    send(&mut scene, B, "CLUSTER FAILOVER");
    run_until_won(&mut scene, B, |world| {
        partition(world, &[A]);
        world.pause(A, 12_000);
    });
    scene.run(11_000);
    assert!(scene.ask(A, "SET {b}key 1").starts_with("-CLUSTERDOWN"));
}

#[test]
fn a_paused_write_is_answered_after_its_master_was_frozen() {
    let mut scene = Scene::new(Files::Aof);
    send(&mut scene, B, "CLUSTER FAILOVER");
    silence_winner(&mut scene, B, Silence::Partition);
    let client = scene.world.connect(A).expect("the master runs");
    scene.world.send(client, &request(&["SET", "{b}key", "1"]));
    scene.run(100);
    scene.world.pause(A, 12_000);
    scene.wait(13_000, |world| world.inboxes.contains_key(&client));
}

#[test]
fn a_second_replicas_request_revokes_the_first_failover() {
    let mut scene = Scene::of(Setup { replicas: 2, ..Setup::of(Files::Aof) }, 1);
    send(&mut scene, B, "CLUSTER FAILOVER");
    silence_winner(&mut scene, B, Silence::StalledDisk);
    send(&mut scene, SIBLING, "CLUSTER FAILOVER");
    silence_winner(&mut scene, SIBLING, Silence::StalledDisk);
    end_silence(&mut scene, B);
    scene.run(3000);
    end_silence(&mut scene, SIBLING);
    scene.assert_nothing_lost_and_master_is(SIBLING);
}

#[test]
fn a_vote_for_a_siblings_forced_failover_does_not_end_the_dispute() {
    let mut scene = Scene::of(Setup { replicas: 2, ..Setup::of(Files::Aof) }, 1);
    send(&mut scene, B, "CLUSTER FAILOVER");
    run_until_won(&mut scene, B, |world| partition(world, &[A, SIBLING]));
    scene.run(PAUSE_MS);
    send(&mut scene, SIBLING, "CLUSTER FAILOVER FORCE");
    scene.run(500);
    assert!(scene.ask(A, "SET {b}key 1").starts_with("-CLUSTERDOWN"));
}

#[test]
fn two_unsettled_winners_do_not_confirm_each_other() {
    let mut scene = Scene::new(Files::Aof);
    let winners = [B, VOTERS[0] + 3];
    for winner in winners {
        send(&mut scene, winner, "CLUSTER FAILOVER");
        silence_winner(&mut scene, winner, Silence::StalledDisk);
    }
    for winner in winners {
        end_silence(&mut scene, winner);
    }
    partition(&mut scene.world, &[A, VOTERS[0]]);
    scene.run(PAUSE_MS);
    scene.settle();
    for shard in 0..2 {
        assert_eq!(scene.history.check_writes(&mut scene.world, shard, |_| true), Ok(()));
    }
}

#[test]
fn an_unsettled_winner_does_not_help_to_replace_its_rivals_voter() {
    let mut scene = Scene::new(Files::Aof);
    send(&mut scene, B, "CLUSTER FAILOVER");
    run_until_won(&mut scene, B, |world| partition(world, &[A, VOTERS[0]]));
    scene.run(30_000);
    assert!(!is_master(&scene.world, VOTERS[0] + 3));
    assert!(!serves(&scene.world, B));
    scene.settle();
    assert_eq!(scene.history.check_writes(&mut scene.world, 0, |_| true), Ok(()));
}

#[test]
fn a_revoked_winner_replaces_a_master_that_exits_without_files() {
    for returns in [false, true] {
        let mut scene = Scene::new(Files::None);
        assert_eq!(scene.ask(A, "SET {b}key 1"), "+OK");
        scene.world.terminate(A);
        silence_winner(&mut scene, B, Silence::StalledDisk);
        scene.wait(PAUSE_MS, |world| world.node(A).is_none());
        end_silence(&mut scene, B);
        if returns {
            scene.world.start(A);
        }
        scene.run(1000);
        scene.wait(20_000, |world| serves(world, B));
        assert_eq!(scene.ask(B, "GET {b}key"), "1");
    }
}

#[test]
fn a_forced_failover_wins_although_its_winner_was_silent() {
    for command in ["CLUSTER FAILOVER FORCE", "CLUSTER FAILOVER TAKEOVER"] {
        let mut scene = Scene::new(Files::Aof);
        // The replica cannot catch up, so its master stays paused.
        scene.world.network.add_rule(Rule { from: A, to: B, port: Some(crate::world::PORT), verdict: Verdict::Drop });
        scene.run(1000);
        send(&mut scene, B, "CLUSTER FAILOVER");
        scene.run(1000);
        send(&mut scene, B, command);
        silence_winner(&mut scene, B, Silence::Partition);
        scene.run(PAUSE_MS);
        scene.settle();
        assert!(is_master(&scene.world, B), "{command}");
    }
}

#[test]
fn takeover_settles_a_dispute_without_a_quorum() {
    let mut scene = Scene::new(Files::Aof);
    send(&mut scene, B, "CLUSTER FAILOVER");
    run_until_won(&mut scene, B, |world| partition(world, &[B, VOTERS[1]]));
    scene.run(9000);
    assert_eq!(scene.ask(B, "CLUSTER FAILOVER TAKEOVER"), "+OK");
    assert_eq!(scene.ask(B, "SET {b}key 1"), "+OK");
    scene.settle();
    assert_eq!(scene.ask(B, "GET {b}key"), "1");
}

#[test]
fn an_undisturbed_graceful_failover_needs_no_arbitration() {
    let mut scene = Scene::new(Files::Aof);
    let epoch = scene.world.cluster(A).expect("a node").current_epoch();
    send(&mut scene, B, "CLUSTER FAILOVER");
    scene.run(PAUSE_MS);
    scene.assert_nothing_lost_and_master_is(B);
    for node in [A, B] {
        assert_eq!(scene.world.cluster(node).expect("a node").current_epoch(), epoch + 1);
        assert!(!scene.ask(node, "CLUSTER INFO").contains("module"));
        assert!(!String::from_utf8_lossy(&scene.file(node, "nodes.conf")).contains("failover"));
    }
}

/// Cuts each direction of each bus link with the given probability.
fn cut_random_links(world: &mut World, percent: u64) {
    world.heal();
    for from in 0..world.nodes() {
        for to in 0..world.nodes() {
            if world.rng.below(100) < percent {
                world.network.add_rule(Rule { from, to, port: Some(BUS_PORT), verdict: Verdict::Drop });
            }
        }
    }
}

/// Ends the winner's silence at about the time at which its master asks the voters, amid further faults. The node
/// timeout is too long for an automatic failover, so no write may be lost.
fn race_for_the_voters(seed: u64) {
    let mut scene = Scene::of(Setup { timeout_ms: 40_000, sync_delay_s: 0, ..Setup::of(Files::Aof) }, seed);
    if seed.is_multiple_of(3) {
        enable_sync_replication(&mut scene);
    }
    send(&mut scene, B, "CLUSTER FAILOVER");
    silence_winner(&mut scene, B, SILENCES[seed as usize / 3 % 3]);
    for node in [A, VOTERS[0], VOTERS[1]] {
        let latency_us = scene.world.rng.below(400_000);
        scene.world.slow_disk(node, latency_us);
    }
    let silence_ms = 6500 + scene.world.rng.below(2000);
    scene.run(silence_ms);
    end_silence(&mut scene, B);
    for _ in 0..6 {
        let percent = scene.world.rng.below(70);
        cut_random_links(&mut scene.world, percent);
        let node = scene.world.rng.below(20) as usize;
        if node <= B {
            scene.world.crash(node);
            scene.world.start(node);
        }
        let duration_ms = scene.world.rng.below(1500);
        scene.run(duration_ms);
    }
    for node in 0..scene.world.nodes() {
        scene.world.slow_disk(node, 0);
    }
    scene.settle();
    assert_eq!(scene.history.check_writes(&mut scene.world, 0, |_| true), Ok(()), "seed {seed}");
}

#[test]
fn rivals_that_race_for_the_voters_lose_no_write() {
    each_of_seeds(60, race_for_the_voters);
}

#[test]
fn masters_that_shut_down_before_they_hear_the_winners_still_concede() {
    let mut scene = Scene::new(Files::Aof);
    for master in 0..3 {
        let winner = master + 3;
        send(&mut scene, winner, "CLUSTER FAILOVER");
        silence_winner(&mut scene, winner, Silence::StalledDisk);
    }
    for master in 0..3 {
        scene.world.terminate(master);
    }
    scene.run(1000);
    for winner in 3..6 {
        end_silence(&mut scene, winner);
    }
    scene.wait(5000, |world| (0..3).all(|master| world.node(master).is_none()));
    scene.run(PAUSE_MS);
    assert!((3..6).all(|winner| serves(&scene.world, winner)));
    scene.history.assert_nothing_lost(&mut scene.world);
}

#[test]
fn a_master_that_crashes_before_it_saves_its_concession_discards_no_write_of_the_winner() {
    let mut scene = Scene::new(Files::Aof);
    send(&mut scene, B, "CLUSTER FAILOVER");
    run_until_won(&mut scene, B, |world| {
        world.hold_job(A, Some("nodes-conf"));
        partition(world, &[A, B]);
    });
    scene.wait(1000, |world| !is_master(world, A));
    scene.run(3000);

    // The voters have heard neither the claim nor the concession.
    scene.world.crash(A);
    scene.world.heal();
    partition(&mut scene.world, &[B]);
    scene.world.start(A);
    // They confirm the master once their votes have expired.
    scene.wait(40_000, |world| serves(world, A));
    scene.run(1000);
    scene.assert_nothing_lost_and_master_is(A);
}

#[test]
fn a_winner_shows_its_role_only_once_it_is_settled() {
    let mut scene = Scene::new(Files::Aof);
    send(&mut scene, B, "CLUSTER FAILOVER");
    silence_winner(&mut scene, B, Silence::StalledDisk);
    let clients = ["ROLE", "INFO replication", "CLUSTER NODES"].map(|command| {
        let client = scene.world.connect(B).expect("the winner runs");
        scene.world.send(client, format!("{command}\r\n").as_bytes());
        client
    });
    let have_replies =
        |world: &World| clients.map(|client| world.inboxes.get(&client).is_some_and(|bytes| !bytes.is_empty()));
    // An operator's longer pause must not hold them afterwards.
    assert_eq!(scene.ask(B, "CLIENT PAUSE 60000 WRITE"), "+OK");
    scene.run(1000);
    assert_eq!(have_replies(&scene.world), [false; 3]);
    end_silence(&mut scene, B);
    scene.run(200);
    assert_eq!(have_replies(&scene.world), [true; 3]);
}

#[test]
fn an_unsettled_winner_serves_reads_and_can_be_inspected_after_its_pause() {
    let mut scene = Scene::new(Files::Aof);
    send(&mut scene, B, "CLUSTER FAILOVER");
    silence_winner(&mut scene, B, Silence::Partition);
    assert_eq!(scene.ask(B, "EXISTS b"), ":1");
    assert!(scene.ask(A, "ROLE").contains("master"));
    scene.run(PAUSE_MS);
    assert!(scene.ask(B, "CLUSTER NODES").contains("myself,master"));
}

#[test]
fn the_end_of_another_pause_admits_no_write_during_a_failover() {
    let mut scene = Scene::new(Files::Aof);
    send(&mut scene, B, "CLUSTER FAILOVER");
    silence_winner(&mut scene, B, Silence::StalledDisk);
    let client = scene.world.connect(A).expect("the master runs");
    scene.world.send(client, b"CLIENT PAUSE 60000 WRITE\r\nCLIENT UNPAUSE\r\nINCR {b}count\r\n");
    scene.run(200);
    assert_eq!(String::from_utf8_lossy(&scene.world.inboxes[&client]), "+OK\r\n+OK\r\n");
}

#[test]
fn a_shutdown_starts_its_own_failover_if_the_running_one_fails() {
    let mut scene = Scene::of(Setup { replicas: 2, ..Setup::of(Files::Aof) }, 1);
    scene.world.hold_job(B, Some("nodes-conf"));
    send(&mut scene, B, "CLUSTER FAILOVER");
    scene.run(200);
    scene.world.terminate(A);
    scene.run(1000);
    scene.world.kill(B);
    scene.wait(PAUSE_MS, |world| !is_master(world, A));
    assert!(is_master(&scene.world, SIBLING), "the sibling has taken over before the exit");
}
