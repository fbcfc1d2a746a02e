//! A master that has lost its data recovers from a member that may not be promoted.

use std::path::Path;

use russet_core::base::{Slot, disk};

use super::Scene;
use crate::each_of_seeds;
use crate::episodes::{Files, remove_data_files};
use crate::history::KEYS;

const STATE: &str = "sync_replication_state";

impl Scene {
    /// Forbids or allows the promotion of a server, also after a restart.
    pub(super) fn allow_promotion(&mut self, node: usize, is_allowed: bool) {
        let setting = match (self.shards, is_allowed) {
            (1, true) => "replica-priority 100",
            (1, false) => "replica-priority 0",
            (_, true) => "cluster-replica-no-failover no",
            (_, false) => "cluster-replica-no-failover yes",
        };
        assert_eq!(self.ask(node, &format!("CONFIG SET {setting}")), "+OK");
        self.world.edit_config(node, |text| format!("{text}\n{setting}\n"));
    }

    fn expect_recovery(&mut self, ms: u64) {
        self.expect("the master serves", ms, |scene| scene.field(0, STATE) == "active");
        assert_eq!((self.finish(), self.nodes(0, true)), (Ok(()), vec![0]));
    }

    /// Restarts the master without data, and runs until it is blocked in loading those of the replica.
    fn begin_copy(&mut self, replica: usize) {
        self.world.kill(0);
        remove_data_files(&self.world, 0);
        self.world.pause(replica, 100);
        self.world.start(0);
        self.run(50);
        self.world.hold_job(0, Some("load"));
        self.expect("the master copies", 5000, |scene| scene.field(0, "master_sync_in_progress") == "1");
    }
}

/// A deployment whose node 0 is the master of a replica that may not be promoted. Returns that replica too.
fn deployment(seed: u64, files: Files, replicas: usize) -> (Scene, usize) {
    let mut scene = match seed % 2 {
        0 => Scene::cluster(seed, files, replicas, 0),
        _ => Scene::sentinels(seed, files, replicas),
    };
    let replica = scene.pair().1;
    scene.allow_promotion(replica, false);
    // Sentinels read the priority from INFO.
    scene.run(if scene.shards == 1 { 11_000 } else { 1000 });
    (scene, replica)
}

#[test]
fn a_restarted_master_recovers_whatever_it_has_lost() {
    each_of_seeds(12, |seed| {
        let (mut scene, replica) = deployment(seed, [Files::None, Files::Rdb, Files::Aof][seed as usize % 3], 1);
        assert_eq!(scene.ask(replica, "CONFIG SET replica-serve-stale-data no"), "+OK");
        if seed % 3 == 1 {
            assert_eq!(scene.ask(0, "SAVE"), "+OK");
            scene.run_at_most(1000);
        }
        scene.world.kill(0);
        if seed % 4 == 1 {
            scene.wipe(0);
        } else if seed % 3 == 2 {
            remove_data_files(&scene.world, 0);
        }
        scene.run_at_most(3000);
        scene.world.start(0);
        scene.expect_recovery(8000);
        assert_eq!(scene.world.node(0).map(|node| node.server.replication.syncs[0]), Some(0), "{replica} resumes");
    });
}

#[test]
fn a_master_that_still_has_the_members_data_copies_nothing() {
    each_of_seeds(2, |seed| {
        let (mut scene, replica) = deployment(seed, Files::Aof, 1);
        assert_eq!(scene.ask(0, "CONFIG SET appendfsync everysec"), "+OK");
        scene.run(1000);
        scene.world.kill(0);
        scene.world.start(0);
        scene.expect_recovery(8000);
        assert_eq!(scene.world.node(replica).map(|node| node.server.replication.syncs), Some([0; 3]));
    });
}

#[test]
fn a_member_that_may_be_promoted_is_preferred() {
    each_of_seeds(4, |seed| {
        let (mut scene, replica) = deployment(seed, Files::None, 2);
        scene.world.kill(0);
        scene.world.start(0);
        assert_ne!(scene.successor(0, 10_000), replica);
        assert_eq!(scene.world.node(replica).map(|node| node.server.replication.syncs), Some([0; 3]));
        assert_eq!(scene.finish(), Ok(()));
    });
}

#[test]
fn one_copy_suffices_when_the_members_histories_have_different_names() {
    each_of_seeds(4, |seed| {
        let (mut scene, first) = deployment(seed, Files::Aof, 2);
        let second = scene.nodes(0, false)[1];
        scene.allow_promotion(second, false);
        scene.run(11_000);
        scene.world.node(second).expect("it runs").server.replication.replid = "f".repeat(40);
        scene.world.kill(0);
        remove_data_files(&scene.world, 0);
        scene.world.start(0);
        scene.expect_recovery(10_000);
        let syncs = |node| scene.world.node(node).map_or(0, |node| node.server.replication.syncs[0]);
        assert_eq!([first, second].map(syncs).iter().sum::<u64>(), 1);
    });
}

#[test]
fn a_master_whose_nodes_conf_lacks_a_slot_leaves_the_data_to_the_member() {
    let (mut scene, replica) = deployment(2, Files::None, 1);
    let path = Path::new("nodes.conf");
    let outdated = disk::read_all(&scene.world.disk(0), path).expect("a file");
    let (slot, id) = (Slot::of_key(KEYS[1].as_bytes()), scene.ask(0, "CLUSTER MYID"));
    assert_eq!(scene.ask(1, &format!("CLUSTER MIGRATESLOTS SLOTSRANGE {slot} {slot} NODE {id}")), "+OK");
    scene.run(3000);
    scene.world.kill(0);
    scene.world.disk(0).put(path, &outdated);
    scene.world.start(0);
    scene.run(6000);
    assert_eq!(scene.field(0, STATE), "down");
    scene.allow_promotion(replica, true);
    assert_eq!(scene.successor(0, 10_000), replica);
    assert_eq!(scene.finish(), Ok(()));
}

#[test]
fn a_master_that_cannot_copy_reports_why_and_then_waits_for_no_timeout() {
    let (mut scene, replica) = deployment(2, Files::None, 1);
    scene.world.edit_config(0, |text| format!("{text}sync-replication-timeout 20000\n"));
    assert_eq!(scene.ask(replica, "ACL SETUSER default -psync"), "+OK");
    scene.world.kill(0);
    scene.world.start(0);
    scene.expect("the shard is down", 3000, |scene| scene.field(0, STATE) == "down");
    assert!(scene.field(0, "sync_replication_reason").contains("cannot copy the data of member 10.0.0.4:6379"));
    assert_eq!(scene.ask(replica, "ACL SETUSER default +psync"), "+OK");
    scene.expect_recovery(10_000);
}

#[test]
fn an_interrupted_copy_is_repeated_and_serves_nothing() {
    each_of_seeds(12, |seed| {
        let (mut scene, replica) = deployment(seed, Files::Aof, 1);
        scene.begin_copy(replica);
        assert!(scene.ask(0, "GET {b}key").starts_with("-LOADING"));
        let node = [0, replica][seed as usize / 2 % 2];
        scene.world.hold_job(0, None);
        let longest_ms = [1, 20, 2000][seed as usize % 3];
        scene.run_at_most(longest_ms);
        scene.world.crash(node);
        scene.run_at_most(1000);
        scene.world.start(node);
        scene.expect_recovery(20_000);
    });
}

#[test]
fn the_member_takes_over_if_the_operator_allows_its_promotion_during_the_copy() {
    each_of_seeds(2, |seed| {
        let (mut scene, replica) = deployment(seed, Files::None, 1);
        scene.begin_copy(replica);
        scene.allow_promotion(replica, true);
        scene.run(1000);
        scene.world.hold_job(0, None);
        assert_eq!(scene.successor(0, 15_000), replica);
        assert_eq!(scene.finish(), Ok(()));
    });
}
