//! `repl-compression`: its negotiation, every kind of sync, and the proof of an early failover.

use russet_core::base::Rng;

use super::{answers, cut_off};
use crate::ask;
use crate::episodes::Files;
use crate::scene::{A, B, Scene, serves};
use crate::world::World;

const CONFIG: &[(&str, &str)] =
    &[("repl-compression", "zstd"), ("repl-diskless-sync-delay", "0"), ("enable-debug-command", "yes")];

fn info(world: &mut World, node: usize, name: &str) -> String {
    let text = ask(world, node, &["INFO"]).expect("a reply");
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.unwrap_or_else(|| panic!("INFO lacks {name}")).trim().to_owned()
}

fn number(world: &mut World, node: usize, name: &str) -> u64 {
    info(world, node, name).parse().expect("a number")
}

/// Writes values that have much in common with each other, but nothing that LZF could save within one of them.
fn write(world: &mut World, prefix: &str) {
    let common = Rng::new(1).hex_digits(5000);
    for index in 0..50 {
        ask(world, 0, &["SET", &format!("{prefix}:{index}"), &format!("{index}{common}")]);
    }
}

fn follow(world: &mut World, replica: usize, master: usize) {
    let address = world.address(master).to_string();
    ask(world, replica, &["REPLICAOF", &address, "6379"]);
    assert!(answers(world, replica, &["INFO", "replication"], "master_link_status:up"));
}

#[track_caller]
fn assert_in_sync(world: &mut World, replica: usize) {
    let has_offset =
        |world: &mut World| info(world, 0, "master_repl_offset") == info(world, replica, "master_repl_offset");
    assert!(world.run_until(20_000, has_offset));
    assert_eq!(ask(world, 0, &["DEBUG", "DIGEST"]), ask(world, replica, &["DEBUG", "DIGEST"]));
}

#[test]
fn every_kind_of_sync_is_compressed() {
    for setting in [
        ("repl-diskless-load", "disabled"),
        ("repl-diskless-load", "swapdb"),
        ("repl-diskless-load", "flushdb"),
        ("repl-diskless-sync", "no"),
        ("dual-channel-replication-enabled", "yes"),
    ] {
        let mut world = World::new(1, 2, &[CONFIG, &[setting]].concat());
        write(&mut world, "snapshot");
        follow(&mut world, 1, 0);
        write(&mut world, "stream");
        assert_in_sync(&mut world, 1);
        let plain = number(&mut world, 1, "repl_uncompressed_input_bytes");
        let compressed = number(&mut world, 1, "repl_compressed_input_bytes");
        assert_eq!(plain, number(&mut world, 0, "repl_uncompressed_output_bytes"));
        assert_eq!(compressed, number(&mut world, 0, "repl_compressed_output_bytes"));
        assert!(plain > 400_000 && compressed < plain / 5, "{setting:?}: {compressed} of {plain}");

        cut_off(&mut world, 0, 1);
        write(&mut world, "backlog");
        world.heal();
        assert_in_sync(&mut world, 1);
        assert_eq!(number(&mut world, 0, "sync_full"), 1);
        assert!(number(&mut world, 1, "total_net_repl_input_bytes") < 150_000, "{setting:?}");
    }
}

#[test]
fn each_hop_is_compressed_only_if_both_ends_enable_it() {
    for enabled in 0..8 {
        let is_enabled = |node: usize| enabled & (1 << node) != 0;
        let mut world = World::new(2, 3, CONFIG);
        for (node, name) in ["yes", "lz4", "zstd"].into_iter().enumerate() {
            ask(&mut world, node, &["CONFIG", "SET", "repl-compression", if is_enabled(node) { name } else { "no" }]);
        }
        follow(&mut world, 1, 0);
        follow(&mut world, 2, 1);
        write(&mut world, "stream");
        for replica in [1, 2] {
            assert_in_sync(&mut world, replica);
            let is_compressed = is_enabled(replica) && is_enabled(replica - 1);
            assert_eq!(info(&mut world, replica, "master_link_compression") == "zstd", is_compressed);
            assert_eq!(number(&mut world, replica - 1, "compressed_replicas"), u64::from(is_compressed));
        }
    }
}

#[test]
fn a_plain_and_a_compressed_replica_share_a_snapshot_and_a_change_awaits_the_next_connection() {
    let mut world = World::new(3, 3, CONFIG);
    write(&mut world, "snapshot");
    ask(&mut world, 0, &["CONFIG", "SET", "repl-diskless-sync-delay", "2"]);
    ask(&mut world, 2, &["CONFIG", "SET", "repl-compression", "no"]);
    let shared_snapshots = world.count_log_lines("for 2 replicas", |world| {
        ask(world, 2, &["REPLICAOF", "10.0.0.1", "6379"]);
        follow(world, 1, 0);
    });
    assert_eq!(shared_snapshots, 1);
    ask(&mut world, 0, &["CONFIG", "SET", "repl-compression", "no"]);
    for expected in ["zstd", "no"] {
        write(&mut world, expected);
        assert_in_sync(&mut world, 1);
        assert_in_sync(&mut world, 2);
        assert_eq!(info(&mut world, 1, "master_link_compression"), expected);
        ask(&mut world, 0, &["CLIENT", "KILL", "TYPE", "replica"]);
    }
}

#[test]
fn a_replica_catches_up_from_the_log_on_disk() {
    let mut world = World::new(4, 2, CONFIG);
    follow(&mut world, 1, 0);
    cut_off(&mut world, 0, 1);
    for index in 0..40 {
        ask(&mut world, 0, &["SET", &format!("key:{}", index % 3), &format!("{index:4}").repeat(1 << 18)]);
    }
    world.run_for(500);
    assert!(world.node(0).expect("the master").server.replication.log.memory_bytes() < 30 << 20);
    world.heal();
    assert_in_sync(&mut world, 1);
    assert_eq!(number(&mut world, 0, "sync_full"), 1);
}

fn compressed_cluster() -> Scene {
    let mut scene = Scene::new(Files::Aof);
    for node in [A, B] {
        scene.ask(node, "CONFIG SET repl-compression zstd");
    }
    scene.ask(A, "CLIENT KILL TYPE replica");
    scene.run(3000);
    assert_eq!(info(&mut scene.world, B, "master_link_compression"), "zstd");
    scene
}

#[test]
fn a_killed_master_is_replaced_early() {
    let mut scene = compressed_cluster();
    scene.world.kill(A);
    scene.wait(1000, |world| serves(world, B));
    scene.world.start(A);
    scene.settle();
    scene.history.assert_nothing_lost(&mut scene.world);
}

#[test]
fn a_replica_whose_frames_are_unsent_waits_for_its_master() {
    let mut scene = compressed_cluster();
    scene.world.network.buffer_bytes = 512;
    scene.world.pause(B, 3000);
    scene.run(3000);
    scene.kill_for(A, 1000);
    scene.assert_nothing_lost_and_master_is(A);
}
