//! Synchronous replication as operators and clients see it. Node 0 is a master, and node 3 (1 under Sentinel) its replica.

use std::path::Path;

use russet_core::base::disk::{self, Disk};

use super::Scene;
use super::linearizability::Outcome;
use crate::episodes::{Files, isolate, remove_data_files};
use crate::network::Verdict;
use crate::request;

const STATE: &str = "sync_replication_state";
const SET: &str = "sync_replication_set";

fn inbox(scene: &Scene, connection: u64) -> String {
    String::from_utf8_lossy(scene.world.inboxes.get(&connection).map_or(&[], Vec::as_slice)).into_owned()
}

#[test]
fn writes_resume_within_two_seconds_of_a_kill() {
    for (seed, files, replicas, victim) in
        [(1, Files::Aof, 1, 0), (2, Files::None, 1, 3), (3, Files::None, 2, 0), (4, Files::Aof, 2, 6)]
    {
        let mut scene = Scene::cluster(seed, files, replicas, 0);
        scene.load.pause_us = 20_000;
        let since_us = scene.world.now_us;
        scene.world.kill(victim);
        scene.run(4000);
        let gap_ms = scene.load.longest_gap_ms(&scene.world, 0, since_us);
        assert!(gap_ms < 1500, "{gap_ms} ms without node {victim}");
        assert_eq!(scene.finish(), Ok(()));
    }
}

#[test]
fn a_slow_replica_leaves_the_set_and_rejoins() {
    let mut scene = Scene::cluster(1, Files::None, 1, 0);
    assert_eq!(scene.field(0, SET).split(',').count(), 2);
    scene.ask(3, "CLIENT PAUSE 3000 WRITE");
    scene.run(1600);
    assert_eq!((scene.field(0, SET), scene.field(3, STATE)), ("10.0.0.1:6379".to_owned(), "out-of-sync".to_owned()));
    assert!(scene.ask(3, "CLUSTER FAILOVER FORCE").contains("not in the in-sync set"));
    assert_eq!(scene.finish(), Ok(()));
    assert_eq!(scene.field(0, "sync_replication_replicas_dropped"), "1");
    assert!(scene.load.operations.iter().all(|operation| matches!(operation.outcome, Outcome::Saw(..))));
}

#[test]
fn pops_transactions_and_scripts_wait_unless_the_connection_opts_out() {
    let mut scene = Scene::cluster(1, Files::None, 1, 0);
    let pop = scene.send(0, "BLPOP {b}queue 0").expect("a connection");
    scene.run(20);
    scene.world.pause(3, 400);
    let held =
        ["RPUSH {b}queue job", "EXISTS {b}queue", "DBSIZE", "EVAL return(redis.call('INCR',KEYS[1])) 1 {b}count"]
            .map(|command| scene.send(0, command).expect("a connection"));
    let changes_mind = scene.world.connect(0).expect("a connection");
    let words: [&[&str]; 4] =
        [&["MULTI"], &["SET", "{b}early", "1"], &["EXEC"], &["CLIENT", "ASYNC-REPLICATION", "ON"]];
    scene.world.send(changes_mind, &words.map(request).concat());
    assert_eq!(scene.ask(0, "GET {b}other"), "$-1");
    let opted_out = scene.send(0, "CLIENT ASYNC-REPLICATION ON").expect("a connection");
    scene.world.send(opted_out, &request(&["INCR", "{b}count"]));
    scene.run(100);
    assert_eq!(inbox(&scene, opted_out), "+OK\r\n:2\r\n");
    assert_eq!([pop, held[0], held[2], held[3]].map(|connection| inbox(&scene, connection)), [""; 4]);
    assert_eq!(inbox(&scene, changes_mind), "+OK\r\n+QUEUED\r\n");
    scene.run(500);
    assert!(
        inbox(&scene, pop).contains("job") && held.iter().all(|connection| inbox(&scene, *connection).starts_with(':'))
    );
}

#[test]
fn too_few_replicas_refuse_writes_and_leave_those_in_flight_unanswered() {
    let mut scene = Scene::cluster(1, Files::None, 1, 0);
    assert_eq!(scene.ask(0, "CONFIG SET min-sync-replicas 1"), "+OK");
    scene.world.kill(3);
    let in_flight = scene.send(0, "SET {b}key 1").expect("a connection");
    scene.run(1500);
    assert!(scene.world.hung_up.contains(&in_flight) && inbox(&scene, in_flight).is_empty());
    assert!(scene.ask(0, "SET {b}key 2").starts_with("-NOREPLICAS"));
    assert!(scene.ask(0, "EVAL return(redis.call('DEL',KEYS[1])) 1 {b}key").contains("NOREPLICAS"));
    assert_eq!(scene.ask(0, "GET {b}key"), "1");
    assert_eq!(scene.finish(), Ok(()));
    assert_eq!(scene.ask(0, "SET {b}key 3"), "+OK");
}

#[test]
fn held_replies_are_bounded_in_size_and_time() {
    let mut scene = Scene::sentinels(1, Files::None, 1);
    assert_eq!(scene.ask(0, &format!("SET large {}", "x".repeat(100_000))), "+OK");
    isolate(&mut scene.world, 0, Verdict::Drop, None);
    let greedy = scene.send(0, "SET key 1").expect("a connection");
    scene.world.send(greedy, &request(&["GET", "large"]).repeat(1000));
    scene.run(200);
    let server = &scene.world.node(0).expect("the master").server;
    let held_bytes = server.clients.iter().map(|client| client.out.len()).max().unwrap_or(0);
    assert!((1_000_000..1_200_000).contains(&held_bytes), "{held_bytes}");
    scene.run(4000);
    assert!(scene.world.hung_up.contains(&greedy) && inbox(&scene, greedy).is_empty());
    assert!(scene.ask(0, "GET large").starts_with("-MASTERDOWN Synchronous replication: a majority of the voters"));
    assert_eq!(scene.finish(), Ok(()));
}

/// The replica leaves the set, and then the master loses its data.
fn lose_the_only_member(scene: &mut Scene, replica: usize) {
    scene.world.cut(0, replica);
    scene.run(1600);
    scene.world.kill(0);
    scene.world.heal();
    scene.run(6000);
    assert_eq!(
        (scene.field(replica, "role"), scene.field(replica, STATE)),
        ("slave".to_owned(), "out-of-sync".to_owned())
    );
    scene.world.start(0);
    scene.run(9000);
    assert_eq!(
        (scene.field(0, STATE), scene.field(replica, "master_link_status")),
        ("down".to_owned(), "down".to_owned())
    );
    assert!(scene.ask(0, "LLEN b").contains("Synchronous replication: this master may lack acknowledged writes"));
}

#[test]
fn a_postponed_psync_gets_an_error_after_which_redis_repeats_it() {
    let mut scene = Scene::cluster(1, Files::None, 1, 0);
    lose_the_only_member(&mut scene, 3);
    assert!(scene.ask(0, "PSYNC ? -1").starts_with("-NOMASTERLINK This master is not known to have"));
}

#[test]
fn a_shard_without_a_member_stays_down_until_a_takeover() {
    for node in [0, 3] {
        let mut scene = Scene::cluster(1, Files::None, 1, 0);
        assert_eq!(scene.ask(0, "SET {b}old 1"), "+OK");
        lose_the_only_member(&mut scene, 3);
        assert_eq!(scene.ask(node, "CLUSTER FAILOVER TAKEOVER"), "+OK");
        assert!(scene.settle(20_000), "{}", scene.describe());
        assert_eq!(scene.ask(node, "EXISTS {b}old"), if node == 3 { ":1" } else { ":0" });
    }
}

#[test]
fn a_group_without_a_member_stays_down_until_a_takeover() {
    for node in [0, 1] {
        let mut scene = Scene::sentinels(1, Files::None, 1);
        assert_eq!(scene.ask(0, "SET old 1"), "+OK");
        lose_the_only_member(&mut scene, 1);
        assert_eq!(scene.ask(node, "FAILOVER TAKEOVER"), "+OK");
        assert!(scene.settle(60_000), "{}", scene.describe());
        assert_eq!(scene.ask(node, "EXISTS old"), if node == 1 { ":1" } else { ":0" });
        let query = scene.send(2, "SENTINEL GET-MASTER-ADDR-BY-NAME mymaster").expect("a connection");
        scene.run(20);
        assert!(inbox(&scene, query).contains(&format!("10.0.0.{}", node + 1)));
    }
}

#[test]
fn a_takeover_needs_no_majority_of_the_voters() {
    let mut scene = Scene::cluster(1, Files::Aof, 1, 0);
    (0..3).for_each(|node| scene.world.kill(node));
    scene.run(3000);
    (3..6).for_each(|node| assert_eq!(scene.ask(node, "CLUSTER FAILOVER TAKEOVER"), "+OK"));
    scene.run(8000);
    assert_eq!([3, 4, 5].map(|node| scene.field(node, STATE)), ["active"; 3]);
    assert_eq!(scene.finish(), Ok(()));
}

#[test]
fn a_master_that_lacks_replicas_accepts_a_takeover_only_if_its_voters_are_gone() {
    let mut scene = Scene::cluster(1, Files::Aof, 1, 0);
    assert_eq!(scene.ask(0, "CONFIG SET min-sync-replicas 1"), "+OK");
    scene.world.kill(3);
    let has_reason = |scene: &mut Scene, text| scene.field(0, "sync_replication_reason").contains(text);
    scene.expect("writes are refused", 5000, |scene| has_reason(scene, "min-sync-replicas"));
    assert!(scene.ask(0, "CLUSTER FAILOVER TAKEOVER").starts_with("-ERR"));

    for node in [1, 2, 4, 5] {
        scene.world.kill(node);
    }
    scene.world.start(3);
    scene.expect("a takeover is advised", 10_000, |scene| has_reason(scene, "TAKEOVER"));
    assert_eq!(scene.ask(0, "CLUSTER FAILOVER TAKEOVER"), "+OK");
    scene.expect("the replica joins the set", 10_000, |scene| scene.field(3, STATE) == "in-sync");
}

#[test]
fn a_master_that_has_lost_all_its_files_is_replaced_under_sentinel() {
    let mut scene = Scene::sentinels(1, Files::Aof, 1);
    scene.run(500);
    scene.world.kill(0);
    remove_data_files(&scene.world, 0);
    scene.world.disk(0).remove(Path::new("replication-6379.sync")).expect("a state file");
    scene.world.start(0);
    assert_eq!(scene.finish(), Ok(()));
    assert_eq!(scene.nodes(0, true), [1]);
}

#[test]
fn a_shutdown_of_all_nodes_keeps_the_sets_but_a_restored_backup_is_no_member() {
    let mut scene = Scene::cluster(1, Files::Rdb, 1, 0);
    assert_eq!(scene.ask(0, "SAVE"), "+OK");
    let backup = disk::read_all(&scene.world.disk(0), Path::new("dump.rdb")).expect("a file");
    for restores in [false, true] {
        scene.run(500);
        (0..6).for_each(|node| scene.world.terminate(node));
        assert!(scene.load.run_until(&mut scene.world, 15_000, |world| (0..6).all(|node| world.node(node).is_none())));
        if restores {
            scene.world.disk(0).put(Path::new("dump.rdb"), &backup);
        }
        assert_eq!(scene.finish(), Ok(()));
        assert_eq!(scene.nodes(0, true), [if restores { 3 } else { 0 }]);
    }
}

#[test]
fn every_voter_can_be_replaced() {
    let mut scene = Scene::cluster(1, Files::Aof, 2, 0);
    for node in [1, 2, 0] {
        scene.world.kill(node);
        scene.run(2500);
    }
    let [master] = scene.nodes(0, true)[..] else { panic!("{}", scene.describe()) };
    let since_us = scene.world.now_us;
    scene.world.kill(master);
    scene.run(4000);
    assert!(scene.load.longest_gap_ms(&scene.world, 0, since_us) < 2000, "{}", scene.describe());
    assert_eq!(scene.finish(), Ok(()));
}

#[test]
fn a_graceful_failover_answers_every_request() {
    for (seed, files) in [(1, Files::Aof), (2, Files::None)] {
        let mut scene = Scene::cluster(seed, files, 1, 0);
        scene.load.pause_us = 5000;
        scene.world.slow_disk(3, 3000);
        scene.run(200);
        let since_us = scene.world.now_us;
        scene.send(3, "CLUSTER FAILOVER");
        scene.run(1500);
        let gap_ms = scene.load.longest_gap_ms(&scene.world, 0, since_us);
        assert!(gap_ms < 400, "{gap_ms} ms");
        assert_eq!((scene.finish(), scene.nodes(0, true)), (Ok(()), vec![3]));
        assert!(scene.load.operations.iter().all(|operation| operation.outcome != Outcome::Unknown));
        assert_eq!(scene.field(3, "sync_replication_replicas_dropped"), "0");
    }
}

#[test]
fn failover_promotes_a_member_without_asking_the_sentinels() {
    let mut scene = Scene::sentinels(1, Files::Aof, 1);
    assert_eq!(scene.ask(0, "FAILOVER"), "+OK");
    scene.run(2000);
    assert_eq!((scene.field(1, STATE), scene.field(0, STATE)), ("active".to_owned(), "in-sync".to_owned()));
    assert_eq!(scene.finish(), Ok(()));
}

#[test]
fn the_directive_can_be_changed_under_load() {
    for (mut scene, replica) in [(Scene::cluster(1, Files::None, 1, 0), 3), (Scene::sentinels(1, Files::None, 1), 1)] {
        for node in [replica, 0] {
            assert_eq!(scene.ask(node, "CONFIG SET sync-replication no"), "+OK");
        }
        scene.run(1500);
        assert_eq!([0, replica].map(|node| scene.field(node, STATE)), ["off"; 2]);
        scene.world.pause(replica, 300);
        let write = scene.send(0, "SET {b}key 1").expect("a connection");
        scene.run(100);
        assert_eq!(inbox(&scene, write), "+OK\r\n");
        // A replica takes part whatever its own setting is.
        assert_eq!(scene.ask(0, "CONFIG SET sync-replication yes"), "+OK");
        assert_eq!(scene.finish(), Ok(()));
        assert!(scene.load.operations.iter().all(|operation| matches!(operation.outcome, Outcome::Saw(..))));
    }
}

#[test]
fn a_server_without_voters_says_so_and_serves_asynchronously() {
    let mut world = crate::world::World::new(1, 1, &[("sync-replication", "yes")]);
    assert_eq!(crate::ask(&mut world, 0, &["SET", "key", "1"]).as_deref(), Some("+OK"));
    assert_eq!(super::field(&mut world, 0, STATE), "inactive");
    assert_eq!(super::field(&mut world, 0, "sync_replication_guaranteed"), "0");
    assert!(super::field(&mut world, 0, "sync_replication_reason").starts_with("no sentinel"));
}

#[test]
fn no_kind_of_read_is_served_without_a_lease() {
    let mut scene = Scene::cluster(1, Files::None, 1, 0);
    scene.load.remove_clients(&mut scene.world);
    assert_eq!(scene.ask(0, "SET {b}key old"), "+OK");
    isolate(&mut scene.world, 0, Verdict::Drop, None);
    scene.run(600);
    let reads = ["GET {b}key", "CACHE.GET {b}key", "BF.EXISTS {b}filter x", "SCAN 0", "FUNCTION LIST"]
        .map(|command| scene.send(0, command).expect("a connection"));
    scene.run(200);
    assert_eq!(reads.map(|connection| inbox(&scene, connection)), [""; 5]);
}

#[test]
fn a_client_cannot_publish_a_record_to_the_sentinels() {
    let mut scene = Scene::sentinels(1, Files::None, 1);
    let message = r#"sync-replication {"from":{"name":"server","store":1}}"#;
    let publish = |scene: &mut Scene, text| crate::ask(&mut scene.world, 0, &["PUBLISH", "__sentinel__:hello", text]);
    assert_eq!(publish(&mut scene, "other").as_deref(), Some(":3"));
    assert_eq!(publish(&mut scene, message).as_deref(), Some(":0"));
}

#[test]
fn a_master_that_returns_without_its_files_and_the_directive_is_replaced() {
    for (mut scene, replica) in [(Scene::cluster(1, Files::None, 1, 0), 3), (Scene::sentinels(1, Files::None, 1), 1)] {
        assert_eq!(scene.ask(0, "SET {b}key 1"), "+OK");
        scene.load.remove_clients(&mut scene.world);
        scene.world.kill(0);
        let disk = scene.world.disk(0);
        let state_file = disk.names().into_iter().find(|name| name.ends_with(".sync")).expect("a state file");
        disk.remove(Path::new(&state_file)).expect("a file");
        scene.world.edit_config(0, |text| text.replace("sync-replication yes", ""));
        scene.world.start(0);
        scene.run(20_000);
        assert_eq!(
            (scene.field(replica, STATE), scene.ask(replica, "GET {b}key")),
            ("active".to_owned(), "1".to_owned())
        );
    }
}

#[test]
fn a_replica_that_fails_to_apply_a_command_leaves_the_set_until_its_full_sync() {
    let mut scene = Scene::sentinels(1, Files::None, 1);
    assert_eq!(scene.ask(1, "CONFIG SET replica-read-only no"), "+OK");
    scene.load.remove_clients(&mut scene.world);
    assert_eq!(scene.ask(1, "SET key text"), "+OK");
    scene.world.hold_job(1, Some("load"));
    assert_eq!(scene.ask(0, "LPUSH key element"), ":1");
    scene.run(3000);
    assert_eq!(
        (scene.field(0, "sync_replication_replicas"), scene.field(1, STATE)),
        ("0".into(), "out-of-sync".into())
    );
    assert!(scene.field(1, "sync_replication_reason").contains("needs a full sync"));
    scene.world.hold_job(1, None);
    scene.run(3000);
    assert_eq!((scene.field(1, STATE), scene.ask(1, "LLEN key")), ("in-sync".into(), ":1".into()));
}

#[test]
fn a_master_that_restarts_from_a_recent_copy_of_its_aof_yields_to_its_replica() {
    for mut scene in [Scene::cluster(1, Files::Aof, 1, 0), Scene::sentinels(1, Files::Aof, 1)] {
        scene.load.pause_us = 10_000;
        scene.run(300);
        let disk = scene.world.disk(0);
        let copy = |name: String| (disk::read_all(&disk, Path::new(&name)).expect("a file"), name);
        let backup: Vec<_> = disk.names().into_iter().map(copy).collect();
        scene.run(100);
        scene.world.kill(0);
        for (bytes, name) in backup.iter() {
            scene.world.disk(0).put(Path::new(name), bytes);
        }
        scene.world.start(0);
        assert_eq!(scene.finish(), Ok(()));
    }
}

#[test]
fn a_master_that_restarts_from_a_copy_of_an_earlier_term_waits_for_its_replica() {
    for files in [Files::Rdb, Files::Aof] {
        for mut scene in [Scene::cluster(1, files, 1, 0), Scene::sentinels(1, files, 1)] {
            // The copy is taken while all nodes are stopped, so its proof holds.
            let count = scene.world.nodes();
            for node in 0..count {
                scene.world.terminate(node);
            }
            assert!(scene.world.run_until(20_000, |world| (0..count).all(|node| world.node(node).is_none())));
            let copy = scene.world.disk(0).after_kill();
            for node in 0..count {
                scene.world.start(node);
            }
            scene.run(8000);
            assert_eq!(scene.nodes(0, true), [0]);

            for replica in scene.nodes(0, false) {
                scene.world.pause(replica, 8000);
            }
            scene.world.kill(0);
            scene.world.replace_disk(0, copy);
            scene.world.start(0);
            scene.run(12_000);
            assert_eq!(scene.finish(), Ok(()));
        }
    }
}

#[test]
fn waitaof_counts_a_member_of_the_set() {
    for mut scene in [Scene::cluster(1, Files::Aof, 1, 0), Scene::sentinels(1, Files::Aof, 1)] {
        let connection = scene.send(0, "SET {b}key 1").expect("a connection");
        scene.world.send(connection, &request(&["WAITAOF", "1", "1", "0"]));
        scene.run(200);
        assert_eq!(inbox(&scene, connection), "+OK\r\n*2\r\n:1\r\n:1\r\n");
    }
}

#[test]
fn the_guarantee_is_not_claimed_while_a_running_sentinel_may_not_vote() {
    let mut scene = Scene::sentinels(1, Files::None, 1);
    for node in [0, 1] {
        assert_eq!(scene.ask(node, "ACL SETUSER limited on >secret ~* &* +@all -replconf"), "+OK");
    }
    scene.send(2, "SENTINEL SET mymaster auth-user limited auth-pass secret");
    scene.run(15_000);
    assert_eq!(scene.field(0, STATE), "unguaranteed");
    assert!(scene.field(0, "sync_replication_reason").contains("sentinel"), "{}", scene.describe());
    for node in [0, 1] {
        assert_eq!(scene.ask(node, "ACL SETUSER limited +replconf"), "+OK");
    }
    assert_eq!(scene.finish(), Ok(()));
}

#[test]
fn a_master_does_not_yield_to_a_replica_that_may_not_be_promoted() {
    for seed in 1..=4 {
        let mut scene = Scene::cluster(seed, Files::Aof, 1, 0);
        assert_eq!(scene.ask(3, "CONFIG SET cluster-replica-no-failover yes"), "+OK");
        scene.world.slow_disk(0, 200_000);
        scene.send(0, "SET {b}unacknowledged 1");
        scene.run(100);
        scene.world.crash(0);
        scene.world.slow_disk(0, 0);
        assert_eq!((scene.finish(), scene.nodes(0, true)), (Ok(()), vec![0]));
    }
}

#[test]
fn a_replica_whose_acknowledgements_are_refused_reconnects_slowly_and_recovers() {
    let mut scene = Scene::sentinels(1, Files::None, 1);
    assert_eq!(scene.ask(0, "ACL SETUSER default -replconf"), "+OK");
    scene.run(5000);
    let resyncs = scene.world.node(0).expect("the master").server.replication.syncs.iter().sum::<u64>();
    assert!(resyncs < 20, "{resyncs}");
    assert_eq!(scene.ask(0, "ACL SETUSER default +replconf"), "+OK");
    assert_eq!(scene.finish(), Ok(()));
}
