//! For each rule of the protocol, a scenario that is linearizable with the rule and not without it. Node 0 is the master of the
//! list under test, and nodes 3 and 6 are its replicas.

use russet_core::base::Slot;
use russet_protocols::replication::sync_replication::Rule;
use russet_server::state::MoveState;

use super::Scene;
use crate::episodes::{Files, isolate, remove_data_files};
use crate::history::KEYS;
use crate::network::Verdict;
use crate::world::World;

const SEEDS: u64 = 3;

#[track_caller]
fn assert_needed(rule: Rule, replicas: usize, scenario: fn(&mut Scene)) {
    let run = |seed, broken_rule| {
        let mut scene = Scene::cluster(seed, Files::Aof, replicas, 0);
        scene.load.pause_us = 40_000;
        scene.run(300);
        scene.world.set_broken_rule(broken_rule);
        scenario(&mut scene);
        scene.finish()
    };
    let mut detected = 0;
    for seed in 0..SEEDS {
        assert_eq!(run(seed, None), Ok(()), "seed {seed}");
        detected += u32::from(run(seed, Some(rule)).is_err_and(|why| why.starts_with("not linearizable")));
    }
    assert!(detected > 0, "the checker does not notice the absence of {rule:?}");
}

fn cut_between(world: &mut World, one: usize, other: usize) {
    world.cut(one, other);
    world.cut(other, one);
}

/// The machine disappears without closing its connections.
fn lose_power(world: &mut World, node: usize) {
    isolate(world, node, Verdict::Drop, None);
    world.crash(node);
}

/// The master is cut off and replaced at once, while clients still reach it.
fn replace_isolated_master(scene: &mut Scene) {
    isolate(&mut scene.world, 0, Verdict::Drop, None);
    scene.send(3, "CLUSTER FAILOVER FORCE");
    scene.run(20);
    scene.load.add_client(0, 3, true);
    scene.run(1700);
}

/// The same, but the master's only client reads.
fn read_at_replaced_master(scene: &mut Scene) {
    assert_eq!(scene.ask(3, "CONFIG SET sync-replication-timeout 300"), "+OK");
    scene.load.remove_clients(&mut scene.world);
    scene.load.add_client(0, 0, false);
    scene.run(100);
    replace_isolated_master(scene);
}

#[test]
fn writes_wait_for_every_member() {
    assert_needed(Rule::HoldWrites, 1, replace_isolated_master);
}

#[test]
fn reads_of_uncommitted_keys_wait() {
    assert_needed(Rule::HoldReads, 1, replace_isolated_master);
}

#[test]
fn a_demoted_master_gives_no_held_reply() {
    assert_needed(Rule::CloseUnknown, 1, replace_isolated_master);
}

#[test]
fn reads_need_a_lease() {
    assert_needed(Rule::Lease, 1, read_at_replaced_master);
}

#[test]
fn a_new_master_waits_out_the_lease() {
    assert_needed(Rule::WaitOutLease, 1, read_at_replaced_master);
}

#[test]
fn a_member_is_dropped_only_after_a_quorum_has_stored_that() {
    assert_needed(Rule::StoreBeforeDrop, 1, |scene| {
        for node in 1..6 {
            scene.world.fill_disk(node, true);
        }
        cut_between(&mut scene.world, 0, 3);
        scene.run(1600);
        lose_power(&mut scene.world, 0);
        (1..6).for_each(|node| scene.world.kill(node));
        for node in 1..6 {
            scene.world.fill_disk(node, false);
            scene.world.start(node);
        }
        scene.run(10_000);
    });
}

#[test]
fn a_replica_is_added_only_after_it_has_caught_up() {
    assert_needed(Rule::WaitBeforeAdd, 1, |scene| {
        assert_eq!(scene.ask(3, "CLIENT PAUSE 7000 WRITE"), "+OK");
        cut_between(&mut scene.world, 0, 3);
        scene.run(1600);
        scene.world.heal();
        scene.run(600);
        lose_power(&mut scene.world, 0);
        scene.run(6000);
    });
}

#[test]
fn only_a_member_is_promoted() {
    assert_needed(Rule::OnlyMembers, 1, |scene| {
        cut_between(&mut scene.world, 0, 3);
        scene.run(1600);
        lose_power(&mut scene.world, 0);
        scene.run(6000);
    });
}

#[test]
fn a_node_that_restarts_without_its_data_is_no_member() {
    assert_needed(Rule::ProveData, 1, |scene| {
        scene.world.kill(0);
        remove_data_files(&scene.world, 0);
        scene.world.start(0);
        scene.run(3000);
    });
}

#[test]
fn a_new_master_commits_its_log_before_it_serves() {
    assert_needed(Rule::CommitLogFirst, 2, |scene| {
        // A write reaches only node 3, which is promoted and read, and then replaced by node 6.
        assert_eq!(scene.ask(6, "CLIENT PAUSE 4000 WRITE"), "+OK");
        scene.run(200);
        lose_power(&mut scene.world, 0);
        scene.load.remove_clients(&mut scene.world);
        scene.send(3, "CLUSTER FAILOVER FORCE");
        scene.run(100);
        scene.load.add_client(0, 3, false);
        scene.run(1300);
        lose_power(&mut scene.world, 3);
        scene.send(6, "CLUSTER FAILOVER FORCE");
        scene.run(3000);
    });
}

#[test]
fn slots_change_their_owner_through_the_records() {
    assert_needed(Rule::RecordTransfers, 1, |scene| {
        assert_eq!(scene.ask(0, "CONFIG SET cluster-require-full-coverage no"), "+OK");
        let (slot, target) = (Slot::of_key(KEYS[0].as_bytes()), scene.ask(1, "CLUSTER MYID"));
        scene.send(0, &format!("CLUSTER MIGRATESLOTS SLOTSRANGE {slot} {slot} NODE {target}"));
        // The target gets the slot, but no other shard hears of that, so the source resumes.
        scene.world.watchers.push(Box::new(|world| {
            let exports = &world.node(0).expect("the source").server.slot_moves.exports;
            let is_granted = exports.values().any(|export| export.about.state == MoveState::Granted);
            if is_granted {
                for other in [0, 2, 3, 5] {
                    for node in [1, 4] {
                        world.cut(node, other);
                    }
                }
            }
            !is_granted
        }));
        scene.run(100);
        scene.load.add_client(0, 1, true);
        scene.run(12_000);
    });
}
