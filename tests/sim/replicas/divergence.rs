//! A replica never differs silently from its master: edited and copied AOFs, failing commands, failing disks.

use std::path::Path;

use russet_core::base::disk::{MemoryDisk, read_all};
use russet_core::config::file::Role;

use super::answers;
use crate::world::World;
use crate::{ask, exchange};

const CONFIG: &str =
    "repl-diskless-sync-delay 0\nappendonly yes\nappendfsync always\nenable-debug-command yes\nrdbchecksum no\n";
const FLUSHALL: &str = "*1\r\n$8\r\nFLUSHALL\r\n";

/// A master (node 0) and its replicas, in sync.
fn group(replicas: usize) -> World {
    let mut files = vec![(Role::Server, CONFIG.to_owned())];
    files.resize(1 + replicas, (Role::Server, format!("{CONFIG}replicaof 10.0.0.1 6379\n")));
    let mut world = World::of(40, &files);
    (1..=replicas).for_each(|replica| assert_in_sync(&mut world, replica, "at the start"));
    world
}

fn assert_in_sync(world: &mut World, replica: usize, case: &str) {
    assert!(answers(world, replica, &["INFO", "replication"], "master_link_status:up"), "{case}");
    world.run_for(1500);
    assert_eq!(ask(world, replica, &["DEBUG", "DIGEST"]), ask(world, 0, &["DEBUG", "DIGEST"]), "{case}");
}

fn rewrite(world: &mut World, index: usize) {
    ask(world, index, &["BGREWRITEAOF"]);
    assert!(answers(world, index, &["INFO", "persistence"], "aof_rewrite_in_progress:0"));
}

/// Edits the last file whose name contains `part`, as Latin-1 text.
fn edit(disk: &MemoryDisk, part: &str, change: impl Fn(&str) -> String) {
    let name = disk.names().into_iter().rfind(|name| name.contains(part)).expect("the file");
    let old: String = read_all(disk, Path::new(&name)).expect("its content").into_iter().map(char::from).collect();
    let new = change(&old);
    assert_ne!(new, old);
    disk.put(Path::new(&name), &new.chars().map(|c| c as u8).collect::<Vec<_>>());
}

fn without_lines(text: &str, part: &str) -> String {
    text.split_inclusive('\n').filter(|line| !line.contains(part)).collect()
}

#[test]
fn removing_a_flushall_from_the_masters_aof_restores_the_replica_too() {
    let mut world = group(1);
    ask(&mut world, 0, &["SET", "key", "value"]);
    ask(&mut world, 0, &["FLUSHALL"]);
    // A ping moves the offset, so that the AOF records it after the FLUSHALL.
    world.run_for(12_000);
    world.crash(0);
    edit(&world.disk(0), ".incr.", |text| text.replace(FLUSHALL, ""));
    world.start(0);
    assert!(answers(&mut world, 1, &["GET", "key"], "value"));
}

#[test]
fn every_edit_of_an_aof_leads_to_a_full_sync() {
    type Change = fn(&str) -> String;
    let cases: [(&str, &str, Change); 6] = [
        ("same length", ".incr.", |text| text.replace("first", "FIRST")),
        ("last write", ".incr.", |text| text.replace("second", "SECOND")),
        ("appended", ".incr.", |text| format!("{text}*2\r\n$3\r\nDEL\r\n$1\r\na\r\n")),
        ("no checksums", ".incr.", |text| without_lines(text, "#SUM:")),
        ("other base", ".base.", |text| text.replace("oldest", "OLDEST")),
        ("no base", ".manifest", |text| without_lines(text, ".base.")),
    ];
    for (victim, (case, file, change)) in [0, 1].into_iter().flat_map(|victim| cases.map(|case| (victim, case))) {
        let mut world = group(1);
        exchange(&mut world, 0, &[&["SET", "a", "oldest"], &["WAIT", "1", "0"]]);
        rewrite(&mut world, victim);
        ask(&mut world, 0, &["SET", "b", "first"]);
        ask(&mut world, 0, &["SET", "c", "second"]);
        ask(&mut world, 0, &["CONFIG", "RESETSTAT"]);
        world.run_for(1500);
        world.crash(victim);
        edit(&world.disk(victim), file, change);
        world.start(victim);
        world.run_for(100);
        assert_in_sync(&mut world, 1, case);
        assert!(answers(&mut world, 0, &["INFO", "stats"], "sync_partial_ok:0"), "{case} on node {victim}");
        assert_eq!(ask(&mut world, 1, &["EXISTS", "b", "c"]).as_deref(), Some(":2"), "{case}");
    }
}

#[test]
fn an_unedited_aof_keeps_its_offset_through_rewrites_and_torn_writes() {
    let mut world = group(1);
    for case in ["rewritten", "rewriting", "torn", "without preamble"] {
        // The AOF records a ping up to a second late.
        ask(&mut world, 0, &["CONFIG", "SET", "repl-ping-replica-period", "50"]);
        ask(&mut world, 0, &["INCR", "count"]);
        match case {
            "rewriting" => world.hold_job(0, Some("snapshot")),
            "without preamble" => drop(ask(&mut world, 0, &["CONFIG", "SET", "aof-use-rdb-preamble", "no"])),
            _ => {}
        }
        exchange(&mut world, 0, &[&["BGREWRITEAOF"], &["INCR", "count"]]);
        world.run_for(1500);
        world.crash(0);
        if case == "torn" {
            edit(&world.disk(0), ".incr.", |text| format!("{text}*2\r\n$4\r\nINCR\r\n$5\r\nco"));
        }
        world.start(0);
        assert!(answers(&mut world, 0, &["INFO", "stats"], "sync_partial_ok:1"), "{case}");
        assert_in_sync(&mut world, 1, case);
    }
}

#[test]
fn a_replica_seeded_from_the_masters_aof_continues_in_the_selected_database() {
    let mut world = group(2);
    world.crash(2);
    exchange(&mut world, 0, &[&["SELECT", "3"], &["SET", "first", "1"]]);
    world.run_for(12_000);
    let (from, to) = (world.disk(0), world.disk(2));
    for name in from.names().into_iter().filter(|name| name.starts_with("appendonlydir")) {
        to.put(Path::new(&name), &read_all(&from, Path::new(&name)).expect("a file"));
    }
    exchange(&mut world, 0, &[&["SELECT", "3"], &["SET", "second", "2"]]);
    world.start(2);
    assert!(answers(&mut world, 0, &["INFO", "stats"], "sync_partial_ok:1"));
    assert!(answers(&mut world, 2, &["INFO", "keyspace"], "db3:keys=2"));
}

#[test]
fn a_failing_command_in_the_aof_invalidates_its_offset() {
    let mut world = group(1);
    exchange(&mut world, 0, &[&["SELECT", "9"], &["SET", "key", "1"], &["WAIT", "1", "0"]]);
    world.run_for(1500);
    world.crash(0);
    edit(&world.disk(0), ".conf", |text| format!("{text}databases 4\n"));
    world.start(0);
    assert!(answers(&mut world, 0, &["INFO", "stats"], "unexpected_error_replies:1"));
    assert!(answers(&mut world, 0, &["INFO", "stats"], "sync_full:1"));
}

#[test]
fn a_replica_that_cannot_persist_does_not_look_healthy_and_recovers_unaided() {
    for appendonly in ["no", "yes"] {
        let mut world = group(1);
        ask(&mut world, 0, &["CONFIG", "SET", "min-replicas-to-write", "1"]);
        ask(&mut world, 1, &["CONFIG", "SET", "appendonly", appendonly]);
        world.fill_disk(1, true);
        ask(&mut world, 0, &["INCR", "count"]);
        if appendonly == "no" {
            ask(&mut world, 1, &["BGSAVE"]);
        }
        // Sentinel takes this reply for a failure.
        assert!(answers(&mut world, 1, &["PING"], "-MISCONF"));
        assert_eq!(
            exchange(&mut world, 0, &[&["INCR", "count"], &["WAIT", "1", "100"]]).expect("replies"),
            [":2", ":0"]
        );
        for _ in 0..10 {
            assert!(ask(&mut world, 0, &["INCR", "count"]).is_some_and(|reply| reply.starts_with("-NOREPLICAS")));
            world.run_for(700);
        }
        assert!(answers(&mut world, 1, &["INFO", "replication"], "master_link_down_reason:disk-write-error"));
        world.fill_disk(1, false);
        assert_in_sync(&mut world, 1, appendonly);
        assert!(answers(&mut world, 0, &["INFO", "stats"], "sync_full:1"));
    }
}
