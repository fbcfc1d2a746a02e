//! Ordinary operations in which a failover must neither discard data nor need an operator. A is a master, B its replica.

use std::path::Path;

use russet_core::base::disk::{Disk, read_all};
use russet_core::config::file::Role;

use crate::episodes::{BUS_PORT, Files, Setup, is_master, isolate};
use crate::history::KEYS;
use crate::network::{Rule, Verdict};
use crate::scene::{A, ALL_FILES, B, Scene, serves};
use crate::world::{PORT, World};

#[test]
fn a_killed_master_is_replaced_or_back_within_a_second_and_nothing_is_lost() {
    for (files, down_ms) in ALL_FILES.into_iter().flat_map(|files| [0, 100, 220, 700].map(|ms| (files, ms))) {
        let mut scene = Scene::new(files);
        scene.ask(A, "SAVE");
        scene.run(1000);
        scene.kill_for(A, down_ms);
        scene.wait(1000 - down_ms, |world| serves(world, A) || serves(world, B));
        let master = if serves(&scene.world, A) { A } else { B };
        scene.assert_nothing_lost_and_master_is(master);
    }
}

#[test]
fn a_restarted_master_that_is_still_loading_is_replaced() {
    let mut scene = Scene::new(Files::Aof);
    scene.world.slow_disk(A, 3_000_000);
    scene.world.kill(A);
    scene.world.start(A);
    scene.wait(1000, |world| serves(world, B));
    scene.world.slow_disk(A, 0);
    scene.assert_nothing_lost_and_master_is(B);
}

#[test]
fn a_demoted_master_is_not_elected_before_it_has_synced() {
    for down_ms in [500, 40_000] {
        let mut scene = Scene::new(Files::Rdb);
        scene.kill_for(A, 2000);
        isolate(&mut scene.world, A, Verdict::Drop, Some(PORT));
        scene.run(1000);
        scene.terminate(&[B]);
        scene.run(down_ms);
        scene.world.start(B);
        scene.assert_nothing_lost_and_master_is(B);
    }
}

#[test]
fn a_saved_fail_flag_deposes_nobody() {
    for seed in 0..3 {
        let mut scene = Scene::of(Setup::of(Files::Aof), seed);
        scene.world.kill(A);
        scene.run(1000);
        let text = String::from_utf8(scene.file(A, "nodes.conf")).expect("text").replace(" slave ", " slave,fail ");
        scene.world.disk(A).put(Path::new("nodes.conf"), text.as_bytes());
        // A hears of the promotion from the others, before B's pong could clear the flag.
        scene.world.cut(B, A);
        scene.world.start(A);
        scene.run(2000);
        scene.assert_nothing_lost_and_master_is(B);
    }
}

#[test]
fn a_replica_that_is_unlinked_or_behind_waits_for_its_master() {
    let faults: [fn(&mut Scene); 4] = [
        |scene| drop(isolate(&mut scene.world, B, Verdict::Reject, Some(PORT))),
        |scene| drop(isolate(&mut scene.world, B, Verdict::Drop, Some(PORT))),
        |scene| {
            scene.ask(B, "CONFIG SET masterauth wrong");
            scene.ask(A, "CLIENT KILL TYPE replica");
        },
        |scene| {
            scene.world.network.buffer_bytes = 512;
            scene.world.pause(B, 3000);
        },
    ];
    for fault in faults {
        let mut scene = Scene::new(Files::Aof);
        fault(&mut scene);
        scene.run(3000);
        scene.kill_for(A, 1000);
        scene.ask(B, "CONFIG SET masterauth ");
        scene.assert_nothing_lost_and_master_is(A);
    }
}

#[test]
fn a_replica_that_cannot_save_is_not_elected() {
    let mut scene = Scene::new(Files::Aof);
    scene.world.fill_disk(B, true);
    scene.ask(B, "BGSAVE");
    scene.run(200);
    // nodes.conf fits again, but the save has not been retried yet.
    scene.world.fill_disk(B, false);
    scene.run(1000);
    scene.kill_for(A, 1000);
    scene.assert_nothing_lost_and_master_is(A);
}

#[test]
fn a_reject_rule_causes_no_failover_before_the_timeout() {
    for port in [None, Some(BUS_PORT)] {
        let mut scene = Scene::new(Files::Rdb);
        isolate(&mut scene.world, A, Verdict::Reject, port);
        scene.run(8000);
        scene.assert_nothing_lost_and_master_is(A);
    }
}

#[test]
fn a_master_whose_proxy_dies_stops_serving() {
    let mut scene = Scene::new(Files::Aof);
    scene.world.network.close_from_the_middle(scene.world.now_us, A);
    scene.run(5000);
    assert!(!serves(&scene.world, A));
    scene.assert_nothing_lost_and_master_is(B);
}

#[test]
fn the_third_shard_serves_while_two_masters_restart() {
    for files in ALL_FILES {
        let mut scene = Scene::new(files);
        let since_us = scene.world.now_us;
        scene.world.kill(1);
        scene.kill_for(A, 500);
        scene.world.start(1);
        scene.run(8000);
        assert!(scene.history.longest_gap_ms(&scene.world, 2, since_us) < 1000);
        scene.assert_nothing_lost_and_master_is(2);
    }
}

#[test]
fn a_replica_does_not_sync_from_another_node_at_its_masters_address() {
    let mut scene = Scene::new(Files::Rdb);
    scene.terminate(&[0, 1, 2, 3, 4, 5]);
    scene.world.swap_addresses(A, 1);
    (1..6).for_each(|node| scene.world.start(node));
    scene.run(30_000);
    assert!(scene.ask(B, "INFO replication").contains("master_link_status:down"));
    scene.world.start(A);
    scene.assert_nothing_lost_and_master_is(A);
}

#[test]
fn a_copy_of_a_masters_directory_has_no_effect() {
    let mut scene = Scene::new(Files::Aof);
    let disk = scene.world.disk(A).after_kill();
    scene.run(1000);
    // The check of owners would take the copy for a second master.
    scene.world.watchers.clear();
    let copy = scene.world.add_machine(Role::Server, disk);
    scene.run(10_000);
    assert!(!serves(&scene.world, copy) && !scene.ask(B, "CLUSTER NODES").contains("10.0.0.7"));
    scene.terminate(&[copy]);
    scene.run(3000);
    assert!(serves(&scene.world, A) && scene.ask(A, "INFO stats").contains("sync_full:1\nsync_partial_ok:0"));
    scene.history.assert_nothing_lost(&mut scene.world);
}

#[test]
fn a_replaced_master_that_reaches_nobody_accepts_no_writes() {
    let mut scene = Scene::new(Files::Aof);
    scene.world.kill(A);
    scene.run(1000);
    isolate(&mut scene.world, A, Verdict::Drop, None);
    scene.world.start(A);
    scene.run(5000);
    assert!(scene.ask(A, "RPUSH b 0").starts_with("-CLUSTERDOWN"));
    scene.assert_nothing_lost_and_master_is(B);
}

/// Saves a backup of A that has the key `{b}old`, and deletes the key afterwards.
fn take_backup(scene: &mut Scene) -> Vec<u8> {
    for line in ["SET {b}old 1", "SAVE", "DEL {b}old"] {
        scene.ask(A, line);
    }
    scene.run(500);
    scene.file(A, "dump.rdb")
}

#[test]
fn a_joint_stop_keeps_the_roles_so_that_backups_can_be_restored() {
    for nodes in [&[0, 1, 2, 3, 4, 5][..], &[5, 4, 3, 2, 1, 0], &[0, 1, 2]] {
        let mut scene = Scene::new(Files::Rdb);
        let backup = take_backup(&mut scene);
        scene.terminate(nodes);
        scene.world.disk(A).put(Path::new("dump.rdb"), &backup);
        for node in nodes.iter() {
            scene.world.start(*node);
        }
        scene.settle();
        assert!((0..3).all(|node| is_master(&scene.world, node)));
        assert_eq!(scene.ask(A, "GET {b}old"), "1");
    }
}

#[test]
fn only_replaced_files_are_copied_before_a_resync() {
    for is_replaced in [false, true] {
        let mut scene = Scene::new(Files::Rdb);
        let backup = take_backup(&mut scene);
        scene.terminate(&[A]);
        if is_replaced {
            scene.world.disk(A).put(Path::new("dump.rdb"), &backup);
        }
        scene.world.start(A);
        scene.assert_nothing_lost_and_master_is(B);
        let copy = read_all(&scene.world.disk(A), Path::new("dump.rdb.before-resync"));
        assert_eq!(copy.ok().map(|copy| copy.windows(6).any(|bytes| bytes == b"{b}old")), is_replaced.then_some(true));
    }
}

#[test]
fn masters_that_restart_empty_yield_to_their_replicas() {
    for replicas in [1, 2] {
        let mut scene = Scene::of(Setup { replicas, ..Setup::of(Files::None) }, 2);
        (0..3).for_each(|node| scene.kill_for(node, 0));
        scene.settle();
        scene.history.assert_nothing_lost(&mut scene.world);
    }
}

#[test]
fn a_replica_that_may_not_be_promoted_saves_a_copy_and_follows_its_empty_master() {
    let mut scene = Scene::new(Files::None);
    scene.ask(B, "CONFIG SET cluster-replica-no-failover yes");
    scene.kill_for(A, 0);
    scene.settle();
    assert!(is_master(&scene.world, A));
    assert!(scene.world.disk(B).size(Path::new("dump.rdb.before-resync")).is_ok());
}

#[test]
fn a_replica_that_may_not_be_promoted_saves_a_copy_and_follows_its_stale_master() {
    let mut scene = Scene::new(Files::Rdb);
    scene.ask(B, "CONFIG SET cluster-replica-no-failover yes");
    scene.ask(A, "SAVE");
    scene.ask(A, "SET {b}unsaved 1");
    scene.world.run_for(500);
    scene.kill_for(A, 0);
    scene.settle();
    assert!(is_master(&scene.world, A));
    let copy = read_all(&scene.world.disk(B), Path::new("dump.rdb.before-resync")).expect("a copy");
    assert!(copy.windows(10).any(|bytes| bytes == b"{b}unsaved"));
}

#[test]
fn slots_do_not_migrate_to_a_master_whose_replica_is_unlinked() {
    let mut scene = Scene::new(Files::Aof);
    isolate(&mut scene.world, B, Verdict::Reject, Some(PORT));
    scene.run(1000);
    let (slot, target) = (scene.ask(1, &format!("CLUSTER KEYSLOT {}", KEYS[1])), scene.ask(A, "CLUSTER MYID"));
    assert_eq!(scene.ask(1, &format!("CLUSTER MIGRATESLOTS SLOTSRANGE {0} {0} NODE {target}", &slot[1..])), "+OK");
    scene.run(12_000);
    assert!(scene.ask(A, "CLUSTER GETSLOTMIGRATIONS").contains("replicas of the target are disconnected"));
    scene.kill_for(A, 30_000);
    scene.settle();
    assert_eq!(scene.history.check(&mut scene.world, 1, |_| true), Ok(()));
}

#[test]
fn a_replica_keeps_the_slot_that_its_master_accepted_just_before_it_died() {
    // The claim reaches nobody, or everybody but the replica.
    for unaware in [&[1, 2, 3, 4, 5][..], &[B]] {
        let mut scene = Scene::new(Files::Rdb);
        let (source, target) = (scene.ask(2, "CLUSTER MYID"), scene.ask(A, "CLUSTER MYID"));
        scene.ask(2, "SET {6ZJ} moved");
        scene.ask(A, &format!("CLUSTER SETSLOT 16383 IMPORTING {source}"));
        scene.ask(2, &format!("CLUSTER SETSLOT 16383 MIGRATING {target}"));
        assert_eq!(scene.ask(2, "MIGRATE 10.0.0.1 6379 {6ZJ} 0 1000"), "+OK");
        for &to in unaware {
            scene.world.network.add_rule(Rule { from: A, to, port: Some(BUS_PORT), verdict: Verdict::Drop });
        }
        assert_eq!(scene.ask(A, &format!("CLUSTER SETSLOT 16383 NODE {target}")), "+OK");
        scene.world.crash(A);
        scene.wait(40_000, |world| serves(world, B));
        scene.run(1000);
        assert_eq!(scene.ask(B, "GET {6ZJ}"), "moved");
    }
}

#[test]
fn a_master_rejoins_its_own_shard_after_a_slot_has_moved_in_its_absence() {
    for seed in 0..6 {
        let mut scene = Scene::of(Setup::of(Files::Aof), seed);
        scene.world.kill(A);
        scene.run(1000);
        let (target, successor) = (scene.ask(1, "CLUSTER MYID"), scene.ask(B, "CLUSTER MYID"));
        assert_eq!(scene.ask(B, &format!("CLUSTER MIGRATESLOTS SLOTSRANGE 0 0 NODE {target}")), "+OK");
        scene.run(1000);
        scene.world.start(A);
        scene.assert_nothing_lost_and_master_is(B);
        assert!(scene.ask(A, "CLUSTER NODES").contains(&format!("myself,slave {successor}")));
    }
}

#[test]
fn forcing_a_failover_that_has_just_happened_is_no_error() {
    let mut scene = Scene::new(Files::Rdb);
    scene.terminate(&[A]);
    assert_eq!(scene.ask(B, "CLUSTER FAILOVER TAKEOVER"), "+OK");
    scene.run(16_000);
    assert!(scene.ask(B, "CLUSTER FAILOVER TAKEOVER").starts_with("-ERR"));
}

#[test]
fn a_successors_old_rdb_file_does_not_overwrite_what_its_master_saved() {
    // Either the successor saves at once, or it waits for its former master and has it elected.
    for (held_job, late_ms) in [(None, 5000), (Some("snapshot"), 0), (Some("snapshot"), 60_000)] {
        let mut scene = Scene::new(Files::Rdb);
        scene.ask(A, "SET {b}saved 1");
        scene.world.hold_job(B, held_job);
        scene.terminate(&[A]);
        scene.kill_for(B, 0);
        scene.run(late_ms);
        scene.world.start(A);
        scene.settle();
        let master = if is_master(&scene.world, A) { A } else { B };
        assert_eq!(scene.ask(master, "GET {b}saved"), "1");
    }
}

#[test]
fn a_restored_copy_of_a_whole_directory_is_served() {
    let mut scene = Scene::new(Files::Rdb);
    take_backup(&mut scene);
    let files: Vec<_> = scene.world.disk(A).names().into_iter().map(|name| (scene.file(A, &name), name)).collect();
    scene.terminate(&[0, 1, 2, 3, 4, 5]);
    for (content, name) in files.iter() {
        scene.world.disk(A).put(Path::new(name), content);
    }
    (0..6).for_each(|node| scene.world.start(node));
    scene.settle();
    assert_eq!(scene.ask(A, "GET {b}old"), "1");
}

#[test]
fn a_replica_with_weaker_persistence_does_not_take_over_early() {
    let mut scene = Scene::new(Files::Aof);
    scene.ask(B, "CONFIG SET appendonly no");
    scene.run(200);
    scene.terminate(&[A]);
    scene.run(2000);
    scene.world.start(A);
    scene.assert_nothing_lost_and_master_is(A);
}

#[test]
fn a_master_without_persistence_waits_for_a_full_sync_before_it_shuts_down() {
    let mut scene = Scene::new(Files::None);
    // Late enough for `repl-diskless-sync-delay` to apply.
    scene.kill_for(A, 16_000);
    scene.run(1000);
    scene.terminate(&[B]);
    scene.world.start(B);
    scene.assert_nothing_lost_and_master_is(A);
}

#[test]
fn a_running_copy_of_a_masters_directory_stays_ignored_when_the_master_dies() {
    let mut scene = Scene::new(Files::Aof);
    scene.world.watchers.clear();
    let copy = scene.world.add_machine(Role::Server, scene.world.disk(A).after_kill());
    scene.run(3000);
    scene.kill_for(A, 1000);
    scene.run(8000);
    assert!(serves(&scene.world, B) && !serves(&scene.world, copy));
    scene.history.assert_nothing_lost(&mut scene.world);
}

#[test]
fn a_restarted_master_can_replace_its_successor_a_second_later() {
    for files in ALL_FILES {
        let mut scene = Scene::new(files);
        scene.kill_for(A, 2000);
        scene.run(1000);
        scene.world.kill(B);
        scene.wait(20_000, |world| serves(world, A));
        scene.history.assert_nothing_lost(&mut scene.world);
    }
}

/// A stops for `down_ms`, and B replaces it, but is killed before A is back.
fn fail_twice(files: Files, stop: fn(&mut Scene), down_ms: u64) -> Scene {
    let mut scene = Scene::of(Setup { timeout_ms: 6000, ..Setup::of(files) }, 1);
    scene.ask(A, "SET {b}saved 1");
    if files == Files::Rdb {
        scene.ask(A, "SAVE");
    }
    stop(&mut scene);
    scene.run(down_ms);
    assert!(serves(&scene.world, B));
    scene.world.kill(B);
    scene.world.start(A);
    scene
}

fn kill_a(scene: &mut Scene) {
    scene.world.kill(A);
}

#[test]
fn a_master_that_returned_in_time_replaces_its_lost_successor_as_a_last_resort() {
    let terminate_a: fn(&mut Scene) = |scene| scene.terminate(&[A]);
    for (files, stop, value) in
        [(Files::Rdb, terminate_a, "1"), (Files::Rdb, kill_a, "1"), (Files::None, kill_a, "$-1")]
    {
        let mut scene = fail_twice(files, stop, 1000);
        assert!(!scene.world.run_until(60_000, |world| serves(world, A)));
        assert!(scene.world.run_until(20_000, |world| serves(world, A)));
        assert_eq!(scene.ask(A, "GET {b}saved"), value);
    }
}

#[test]
fn a_successor_that_saved_before_its_master_returned_is_awaited() {
    let mut scene = Scene::of(Setup { timeout_ms: 6000, ..Setup::of(Files::Rdb) }, 1);
    kill_a(&mut scene);
    scene.run(1000);
    assert!(serves(&scene.world, B));
    scene.terminate(&[B]);
    scene.world.start(A);
    assert!(!scene.world.run_until(90_000, |world| serves(world, A)));
}

#[test]
fn a_master_that_returned_late_is_no_last_resort() {
    let mut scene = fail_twice(Files::Rdb, kill_a, 8000);
    assert!(!scene.world.run_until(90_000, |world| serves(world, A)));
}

#[test]
fn a_successor_with_an_aof_is_awaited_because_an_election_would_lose_its_writes() {
    for (factor, is_kept) in [(10, true), (0, false)] {
        let mut scene = fail_twice(Files::Aof, kill_a, 2000);
        scene.ask(A, &format!("CONFIG SET cluster-replica-validity-factor {factor}"));
        scene.world.run_until(90_000, |world| serves(world, A));
        scene.world.start(B);
        scene.settle();
        assert_eq!(scene.history.check(&mut scene.world, 0, |_| true).is_ok(), is_kept);
    }
}

#[test]
fn a_successor_that_crashed_before_its_first_save_waits_a_bounded_time() {
    let mut scene = Scene::new(Files::Rdb);
    scene.world.hold_job(B, Some("snapshot"));
    scene.terminate(&[A]);
    scene.kill_for(B, 0);
    scene.run(140_000);
    assert!(!serves(&scene.world, B));
    scene.wait(20_000, |world| serves(world, B));
}

#[test]
fn a_successor_that_crashed_before_its_first_save_keeps_waiting_for_its_killed_master() {
    for (saving_ms, restarts_again) in [(1000, false), (1000, true), (20_000, false)] {
        let mut scene = Scene::new(Files::Rdb);
        scene.ask(A, "SET {b}saved 1");
        scene.ask(A, "SAVE");
        scene.run(500);
        scene.world.hold_job(B, Some("snapshot"));
        scene.world.kill(A);
        scene.run(saving_ms);
        scene.kill_for(B, 0);
        scene.run(5000);
        if restarts_again {
            scene.terminate(&[B]);
            scene.world.start(B);
            scene.run(5000);
        }
        scene.world.start(A);
        scene.settle();
        assert_eq!(scene.ask(A, "GET {b}saved"), "1");
    }
}

#[test]
fn a_stall_just_below_the_timeout_ends_without_a_further_wait() {
    for (timeout_ms, stall_ms) in [(15_000, 14_000), (15_000, 14_900), (2000, 1900), (2000, 1500)] {
        let mut scene = Scene::of(Setup { timeout_ms, ..Setup::of(Files::Aof) }, stall_ms);
        let since_us = scene.world.now_us;
        scene.world.pause(A, stall_ms);
        scene.run(stall_ms + 6000);
        let gap_ms = scene.history.longest_gap_ms(&scene.world, 0, since_us);
        assert!(gap_ms < stall_ms + 400, "{gap_ms} ms for a stall of {stall_ms}");
        scene.assert_nothing_lost_and_master_is(A);
    }
}

#[test]
fn a_vanished_master_is_replaced_within_four_seconds_at_the_recommended_timeout() {
    for seed in 0..8 {
        let mut scene = Scene::of(Setup { timeout_ms: 2000, ..Setup::of(Files::Aof) }, seed);
        scene.run(seed * 170);
        isolate(&mut scene.world, A, Verdict::Drop, None);
        scene.wait(3500, |world| serves(world, B));
        assert!(!serves(&scene.world, A));
    }
}

#[test]
fn a_spare_replica_moves_to_a_promoted_master() {
    let mut scene = Scene::of(Setup { replicas: 2, ..Setup::of(Files::Aof) }, 1);
    scene.world.kill(6);
    scene.run(1000);
    let successor = scene.world.cluster(B).unwrap().nodes().myself().id;
    let has_moved = |world: &mut World| {
        let nodes = |node| world.cluster(node).unwrap().nodes();
        let master_of = |node| Some(nodes(node).get(nodes(node).myself().master?)?.id);
        [4, 5, 7, 8].into_iter().any(|node| master_of(node) == Some(successor))
    };
    scene.world.kill(A);
    assert!(!scene.history.run_until(&mut scene.world, 19_000, has_moved), "the former master may still return");
    scene.wait(3000, has_moved);
}

#[test]
fn slots_migrate_to_a_master_whose_replica_has_failed() {
    let mut scene = Scene::of(Setup { timeout_ms: 2000, ..Setup::of(Files::Aof) }, 1);
    scene.world.pause(B, 30_000);
    scene.run(5000);
    let target = scene.ask(A, "CLUSTER MYID");
    scene.ask(2, "SET {6ZJ} moved");
    assert_eq!(scene.ask(2, &format!("CLUSTER MIGRATESLOTS SLOTSRANGE 16383 16383 NODE {target}")), "+OK");
    scene.run(2000);
    assert_eq!(scene.ask(A, "GET {6ZJ}"), "moved");
}

#[test]
fn a_migrated_stream_keeps_the_pending_entries_of_trimmed_and_deleted_messages() {
    let mut scene = Scene::new(Files::Aof);
    for (key, removals) in
        [("{6ZJ}some", &["XTRIM _ MAXLEN 3", "XDEL _ 3-0 4-0"][..]), ("{6ZJ}all", &["XTRIM _ MAXLEN 0"])]
    {
        (1..=4).for_each(|id| drop(scene.ask(2, &format!("XADD {key} {id}-0 f v"))));
        for line in ["XGROUP CREATE _ g 0", "XREADGROUP GROUP g c STREAMS _ >"].iter().chain(removals) {
            scene.ask(2, &line.replace('_', key));
        }
    }
    let lines = ["XPENDING _ g", "XRANGE _ - +", "XINFO GROUPS _", "XLEN _"];
    let lines: Vec<String> =
        ["{6ZJ}some", "{6ZJ}all"].iter().flat_map(|key| lines.map(|line| line.replace('_', key))).collect();
    let before: Vec<String> = lines.iter().map(|line| scene.ask(2, line)).collect();
    let target = scene.ask(A, "CLUSTER MYID");
    assert_eq!(scene.ask(2, &format!("CLUSTER MIGRATESLOTS SLOTSRANGE 16383 16383 NODE {target}")), "+OK");
    scene.run(2000);
    assert_eq!(lines.iter().map(|line| scene.ask(A, line)).collect::<Vec<_>>(), before);
    assert!(before[0].contains(":4"));
}

#[test]
fn without_a_majority_a_shutdown_is_prompt_and_a_manual_failover_pauses_five_seconds() {
    let mut scene = Scene::new(Files::Aof);
    let since_us = scene.world.now_us;
    for node in [1, 2] {
        scene.world.pause(node, 12_000);
    }
    assert_eq!(scene.ask(B, "CLUSTER FAILOVER"), "+OK");
    scene.run(7000);
    let gap_ms = scene.history.longest_gap_ms(&scene.world, 0, since_us);
    assert!((4500..5800).contains(&gap_ms), "{gap_ms}");
    scene.world.terminate(A);
    scene.wait(2500, |world| world.node(A).is_none());
    scene.world.start(A);
    scene.run(5000);
    scene.settle();
    scene.history.assert_nothing_lost(&mut scene.world);
}

#[test]
fn a_replica_that_missed_writes_because_of_its_disk_is_elected_only_after_a_sync() {
    for has_synced in [false, true] {
        let mut scene = Scene::of(Setup { timeout_ms: 3000, ..Setup::of(Files::Aof) }, 1);
        scene.world.fill_disk(B, true);
        scene.run(2000);
        scene.world.fill_disk(B, false);
        if has_synced {
            scene.settle();
        }
        scene.kill_for(A, 8000);
        scene.assert_nothing_lost_and_master_is(if has_synced { B } else { A });
    }
}
