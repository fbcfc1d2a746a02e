//! Masters and replicas without a cluster.

mod compression;
mod divergence;
mod spill;

use std::path::Path;

use russet_core::base::disk::Disk;
use russet_core::config::file::Role;
use russet_server::service::replication::replica;
use russet_server::service::shutdown;
use russet_server::state::ShutdownRequest;

use crate::world::World;
use crate::{ask, exchange, run_closely_until, stop_amid_full_sync};

const CONFIG: &[(&str, &str)] =
    &[("repl-diskless-sync-delay", "0"), ("repl-diskless-load", "swapdb"), ("repl-backlog-size", "16kb")];

fn answers(world: &mut World, index: usize, words: &[&str], wanted: &str) -> bool {
    world.run_until(20_000, |world| ask(world, index, words).is_some_and(|answer| answer.contains(wanted)))
}

#[test]
fn a_replica_keeps_its_old_data_until_the_new_ones_are_loaded() {
    let mut world = World::new(5, 3, CONFIG);
    let code = "#!lua name=words\nredis.register_function{function_name='word', \
                callback=function() return 'WORD' end, flags={'no-writes'}}";
    for (index, word) in [(0, "old"), (2, "other")] {
        ask(&mut world, index, &["SET", "key", word]);
        ask(&mut world, index, &["FUNCTION", "LOAD", &code.replace("WORD", word)]);
    }
    ask(&mut world, 1, &["REPLICAOF", "10.0.0.1", "6379"]);
    assert!(answers(&mut world, 1, &["GET", "key"], "old"));

    // The replica misses more than the backlog holds.
    world.cut(0, 1);
    world.cut(1, 0);
    assert_eq!(ask(&mut world, 0, &["CLIENT", "KILL", "TYPE", "replica"]).as_deref(), Some(":1"));
    for word in ["a", "b", "new"] {
        ask(&mut world, 0, &["SET", "long", &word.repeat(70_000)]);
        ask(&mut world, 0, &["SET", "key", word]);
        world.run_for(200);
    }
    world.hold_job(1, Some("load"));
    world.heal();
    assert!(answers(&mut world, 1, &["INFO", "persistence"], "async_loading:1"), "it is a state of the same history");
    assert_eq!(ask(&mut world, 1, &["GET", "key"]).as_deref(), Some("old"));
    world.hold_job(1, None);
    assert!(answers(&mut world, 1, &["GET", "key"], "new"));
    assert!(answers(&mut world, 1, &["INFO", "replication"], "master_link_status:up"));

    // Data of another replication history do not continue the current data, so no client is served during the load.
    world.hold_job(1, Some("load"));
    ask(&mut world, 1, &["REPLICAOF", "10.0.0.3", "6379"]);
    assert!(answers(&mut world, 1, &["GET", "key"], "-LOADING"));
    world.hold_job(1, None);
    assert!(answers(&mut world, 1, &["GET", "key"], "other"));
    assert_eq!(ask(&mut world, 1, &["FCALL_RO", "word", "0"]).as_deref(), Some("other"));
}

/// A master's stream has SELECT only once, so a replica must learn the selected database wherever it joins the stream.
#[test]
fn a_replica_of_a_replica_writes_into_the_database_that_the_stream_has_selected() {
    let mut world = World::new(7, 3, CONFIG);
    ask(&mut world, 1, &["REPLICAOF", "10.0.0.1", "6379"]);
    assert!(answers(&mut world, 1, &["INFO", "replication"], "master_link_status:up"));
    exchange(&mut world, 0, &[&["SELECT", "3"], &["SET", "first", "1"]]);
    assert!(answers(&mut world, 1, &["INFO", "keyspace"], "db3:keys=1"));
    ask(&mut world, 2, &["REPLICAOF", "10.0.0.2", "6379"]);
    assert!(answers(&mut world, 2, &["INFO", "replication"], "master_link_status:up"));
    exchange(&mut world, 0, &[&["SELECT", "3"], &["SET", "second", "2"]]);
    assert!(answers(&mut world, 2, &["INFO", "keyspace"], "keys=2"), "{:?}", ask(&mut world, 2, &["INFO", "keyspace"]));
}

#[test]
fn a_partial_resync_with_another_master_keeps_the_selected_database() {
    let mut world = World::new(8, 3, CONFIG);
    for replica in [1, 2] {
        ask(&mut world, replica, &["REPLICAOF", "10.0.0.1", "6379"]);
        assert!(answers(&mut world, replica, &["INFO", "replication"], "master_link_status:up"));
    }
    exchange(&mut world, 0, &[&["SELECT", "3"], &["SET", "first", "1"]]);
    for replica in [1, 2] {
        assert!(answers(&mut world, replica, &["INFO", "keyspace"], "db3:keys=1"));
    }
    // One replica misses a write, and gets it from the other.
    world.cut(0, 2);
    exchange(&mut world, 0, &[&["SELECT", "3"], &["SET", "second", "2"]]);
    assert!(answers(&mut world, 1, &["INFO", "keyspace"], "db3:keys=2"));
    ask(&mut world, 1, &["REPLICAOF", "NO", "ONE"]);
    ask(&mut world, 2, &["REPLICAOF", "10.0.0.2", "6379"]);
    assert!(answers(&mut world, 2, &["INFO", "replication"], "master_link_status:up"));
    assert!(answers(&mut world, 1, &["INFO", "stats"], "sync_partial_ok:1"), "it goes on where it was");
    assert!(answers(&mut world, 2, &["INFO", "keyspace"], "keys=2"), "{:?}", ask(&mut world, 2, &["INFO", "keyspace"]));
}

#[test]
fn killing_the_masters_client_while_its_data_are_loaded_loses_none() {
    let mut world = World::new(9, 2, CONFIG);
    ask(&mut world, 0, &["SET", "key", "old"]);
    ask(&mut world, 1, &["REPLICAOF", "10.0.0.1", "6379"]);
    assert!(answers(&mut world, 1, &["GET", "key"], "old"));
    // The replica hears that its link is gone, and cannot make another.
    world.cut(1, 0);
    ask(&mut world, 0, &["CLIENT", "KILL", "TYPE", "replica"]);
    for word in ["a", "b", "new"] {
        ask(&mut world, 0, &["SET", "long", &word.repeat(70_000)]);
        ask(&mut world, 0, &["SET", "key", word]);
        world.run_for(200);
    }
    world.hold_job(1, Some("load"));
    world.heal();
    assert!(answers(&mut world, 1, &["INFO", "persistence"], "async_loading:1"));
    assert_eq!(ask(&mut world, 1, &["CLIENT", "KILL", "TYPE", "master"]).as_deref(), Some(":1"));
    world.run_for(500);
    // Nothing else comes from the master.
    world.cut(0, 1);
    world.cut(1, 0);
    world.hold_job(1, None);
    assert!(answers(&mut world, 1, &["INFO", "persistence"], "async_loading:0"));
    let key = ask(&mut world, 1, &["GET", "key"]);
    assert!(matches!(key.as_deref(), Some("old" | "new")), "{key:?}");
    world.heal();
    assert!(answers(&mut world, 1, &["INFO", "replication"], "master_link_status:up"));
    assert!(answers(&mut world, 1, &["GET", "key"], "new"));
}

/// Loaded data replace the data that a save has begun to write.
#[test]
fn a_save_of_old_data_does_not_replace_the_masters_snapshot() {
    let config = [("repl-diskless-sync-delay", "0"), ("save", "3600 1")];
    let mut world = World::new(10, 2, &config);
    ask(&mut world, 0, &["SET", "key", "new"]);
    ask(&mut world, 1, &["SET", "key", "old"]);
    world.hold_job(1, Some("snapshot"));
    ask(&mut world, 1, &["BGSAVE"]);
    ask(&mut world, 1, &["REPLICAOF", "10.0.0.1", "6379"]);
    assert!(answers(&mut world, 1, &["GET", "key"], "new"));
    world.hold_job(1, None);
    assert!(answers(&mut world, 1, &["INFO", "persistence"], "rdb_bgsave_in_progress:0"));
    world.run_for(200);
    world.crash(1);
    world.start(1);
    assert!(answers(&mut world, 1, &["GET", "key"], "new"), "{:?}", ask(&mut world, 1, &["GET", "key"]));
}

#[test]
fn a_snapshot_that_was_not_fsynced_does_not_replace_the_rdb_file() {
    let mut world = World::new(11, 2, &[CONFIG, &[("save", "")]].concat());
    ask(&mut world, 0, &["SET", "key", "new"]);
    ask(&mut world, 1, &["SET", "key", "old"]);
    ask(&mut world, 1, &["SAVE"]);
    world.hold_job(1, Some("load"));
    ask(&mut world, 1, &["REPLICAOF", "10.0.0.1", "6379"]);
    assert!(answers(&mut world, 1, &["INFO", "persistence"], "loading:1"));
    assert_eq!(ask(&mut world, 1, &["CONFIG", "SET", "save", "3600 1"]).as_deref(), Some("+OK"));
    world.hold_job(1, None);
    assert!(answers(&mut world, 1, &["GET", "key"], "new"));
    world.run_for(200);
    world.crash(1);
    world.start(1);
    assert!(answers(&mut world, 1, &["GET", "key"], "old"), "{:?}", ask(&mut world, 1, &["GET", "key"]));
}

#[test]
fn a_policy_change_during_loading_resets_the_access_data() {
    let mut world = World::new(12, 2, CONFIG);
    for key in ["a", "b", "c"] {
        ask(&mut world, 0, &["SET", key, "1"]);
    }
    world.hold_job(1, Some("load"));
    ask(&mut world, 1, &["REPLICAOF", "10.0.0.1", "6379"]);
    assert!(answers(&mut world, 1, &["INFO", "persistence"], "loading:1"));
    ask(&mut world, 1, &["CONFIG", "SET", "maxmemory-policy", "allkeys-lfu"]);
    world.hold_job(1, None);
    assert!(answers(&mut world, 1, &["DBSIZE"], ":3"));
    world.run_for(10);
    for key in ["a", "b", "c"] {
        assert_eq!(ask(&mut world, 1, &["OBJECT", "FREQ", key]).as_deref(), Some(":5"));
    }
}

#[test]
fn swapping_in_loaded_data_signals_watchers_and_blocked_clients() {
    let mut world = World::new(13, 2, CONFIG);
    ask(&mut world, 0, &["SET", "key", "old"]);
    ask(&mut world, 1, &["REPLICAOF", "10.0.0.1", "6379"]);
    assert!(answers(&mut world, 1, &["GET", "key"], "old"));
    let (watcher, reader) = (world.connect(1).expect("a client"), world.connect(1).expect("a client"));
    world.send(watcher, b"WATCH fresh\r\n");
    world.send(reader, b"XREAD BLOCK 0 STREAMS stream 0\r\n");
    world.run_for(100);
    world.cut(1, 0);
    ask(&mut world, 0, &["CLIENT", "KILL", "TYPE", "replica"]);
    ask(&mut world, 0, &["SET", "fresh", "there"]);
    ask(&mut world, 0, &["XADD", "stream", "1-1", "field", "value"]);
    for word in ["a", "b", "new"] {
        ask(&mut world, 0, &["SET", "long", &word.repeat(70_000)]);
        world.run_for(200);
    }
    world.heal();
    assert!(answers(&mut world, 1, &["GET", "fresh"], "there"));
    world.send(watcher, b"MULTI\r\nGET fresh\r\nEXEC\r\n");
    world.run_for(100);
    let mut answer = |client| String::from_utf8_lossy(&world.inboxes.remove(&client).unwrap_or_default()).into_owned();
    assert_eq!(answer(watcher), "+OK\r\n+OK\r\n+QUEUED\r\n*-1\r\n");
    assert!(answer(reader).contains("value"));
}

/// The old data stay until the first of the new ones are there, however a snapshot is loaded.
#[test]
fn a_full_sync_interrupted_before_its_first_key_changes_nothing() {
    for mode in ["disabled", "swapdb", "flush-before-load"] {
        let mut world = World::new(14, 2, CONFIG);
        ask(&mut world, 0, &["SET", "old", "1"]);
        ask(&mut world, 1, &["CONFIG", "SET", "repl-diskless-load", mode]);
        ask(&mut world, 1, &["REPLICAOF", "10.0.0.1", "6379"]);
        assert!(answers(&mut world, 1, &["INFO", "replication"], "master_link_status:up"));

        // The replica misses more than the backlog holds, and the next snapshot stalls at its start.
        world.cut(1, 0);
        ask(&mut world, 0, &["CLIENT", "KILL", "TYPE", "replica"]);
        for word in ["a", "b"] {
            ask(&mut world, 0, &["SET", "long", &word.repeat(70_000)]);
            world.run_for(200);
        }
        world.hold_job(0, Some("snapshot"));
        world.heal();
        assert!(answers(&mut world, 1, &["INFO", "replication"], "master_sync_in_progress:1"), "{mode}");
        world.run_for(100);
        ask(&mut world, 0, &["CONFIG", "SET", "repl-diskless-sync-delay", "1000"]);
        ask(&mut world, 0, &["CLIENT", "KILL", "TYPE", "replica"]);
        world.run_for(1000);
        let info = ask(&mut world, 1, &["INFO", "persistence"]).unwrap_or_default();
        assert!(info.lines().all(|line| line != "loading:1" && line != "async_loading:1"), "{mode}: {info}");
        assert_eq!(ask(&mut world, 1, &["GET", "old"]).as_deref(), Some("1"), "{mode}");
        let write = ask(&mut world, 1, &["SET", "own", "1"]).unwrap_or_default();
        assert!(write.starts_with("-READONLY"), "{mode}: {write}");
    }
}

/// Breaks the links of a master's replicas, and lets no snapshot begin for them.
fn drop_replicas(world: &mut World, master: usize) {
    ask(world, master, &["CONFIG", "SET", "repl-diskless-sync-delay", "1000"]);
    ask(world, master, &["CLIENT", "KILL", "TYPE", "replica"]);
    world.run_for(100);
}

#[test]
fn a_promoted_replica_writes_its_aof_after_an_interrupted_full_sync() {
    let config = [("repl-diskless-sync-delay", "0"), ("appendonly", "yes"), ("enable-debug-command", "yes")];
    let mut world = World::new(21, 2, &config);
    ask(&mut world, 0, &["DEBUG", "POPULATE", "20000"]);
    ask(&mut world, 1, &["SET", "old", "1"]);
    ask(&mut world, 1, &["REPLICAOF", "10.0.0.1", "6379"]);
    stop_amid_full_sync(&mut world, 1);
    replica::promote(&mut world.node(1).expect("a node").server);
    world.hold_job(1, None);
    assert_eq!(ask(&mut world, 1, &["DBSIZE"]).as_deref(), Some(":0"));
    assert_eq!(ask(&mut world, 1, &["SET", "new", "1"]).as_deref(), Some("+OK"));
    assert!(answers(&mut world, 1, &["INFO", "persistence"], "aof_enabled:1"));
    assert!(answers(&mut world, 1, &["INFO", "persistence"], "aof_rewrite_in_progress:0"));
    world.run_for(2000);
    world.crash(1);
    world.start(1);
    assert!(answers(&mut world, 1, &["GET", "new"], "1"));
    assert_eq!(ask(&mut world, 1, &["GET", "old"]).as_deref(), Some("$-1"));
}

#[test]
fn an_aof_enabled_during_an_interrupted_full_sync_is_still_written() {
    let mut world = World::new(22, 2, CONFIG);
    ask(&mut world, 0, &["SET", "key", "1"]);
    ask(&mut world, 1, &["SET", "old", "1"]);
    world.hold_job(0, Some("snapshot"));
    ask(&mut world, 1, &["REPLICAOF", "10.0.0.1", "6379"]);
    assert!(answers(&mut world, 1, &["INFO", "persistence"], "loading:1"));
    assert_eq!(ask(&mut world, 1, &["CONFIG", "SET", "appendonly", "yes"]).as_deref(), Some("+OK"));
    drop_replicas(&mut world, 0);
    assert_eq!(ask(&mut world, 1, &["GET", "old"]).as_deref(), Some("1"));
    assert!(answers(&mut world, 1, &["INFO", "persistence"], "aof_enabled:1"));
}

#[test]
fn a_master_that_restarts_empty_does_not_wipe_its_replicas() {
    let mut world = World::new(18, 2, CONFIG);
    ask(&mut world, 0, &["SET", "key", "1"]);
    ask(&mut world, 1, &["REPLICAOF", "10.0.0.1", "6379"]);
    assert!(answers(&mut world, 1, &["GET", "key"], "1"));
    assert!(answers(&mut world, 1, &["INFO", "replication"], "master_link_status:up"));
    // Nothing was saved.
    world.crash(0);
    world.start(0);
    ask(&mut world, 0, &["SET", "other", "2"]);
    world.run_for(15_000);
    assert_eq!(ask(&mut world, 1, &["GET", "key"]).as_deref(), Some("1"));
    assert!(answers(&mut world, 1, &["INFO", "replication"], "master_link_status:down"));
    // Repeating REPLICAOF confirms that the replica should sync from this master.
    assert_eq!(ask(&mut world, 1, &["REPLICAOF", "10.0.0.1", "6379"]).as_deref(), Some("+OK"));
    assert!(answers(&mut world, 1, &["GET", "other"], "2"));
    assert_eq!(ask(&mut world, 1, &["GET", "key"]).as_deref(), Some("$-1"));
}

#[test]
fn a_master_that_restarts_empty_does_not_wipe_a_loading_replica() {
    let mut world = World::new(26, 2, CONFIG);
    ask(&mut world, 0, &["SET", "key", "1"]);
    world.hold_job(1, Some("load"));
    ask(&mut world, 1, &["REPLICAOF", "10.0.0.1", "6379"]);
    assert!(answers(&mut world, 1, &["INFO", "persistence"], "loading:1"));
    // Everything has arrived by then.
    world.run_for(1000);
    world.crash(0);
    world.run_for(100);
    world.hold_job(1, None);
    assert!(answers(&mut world, 1, &["GET", "key"], "1"));
    world.start(0);
    ask(&mut world, 0, &["SET", "other", "2"]);
    world.run_for(15_000);
    assert_eq!(ask(&mut world, 1, &["GET", "key"]).as_deref(), Some("1"));
}

#[test]
fn a_shutdown_leaves_no_partial_snapshot() {
    let config = [("repl-diskless-sync-delay", "0")];
    let temp = Path::new("temp-0.master.rdb");
    for by_signal in [false, true] {
        let mut world = World::new(27, 2, &config);
        ask(&mut world, 0, &["SET", "key", "1"]);
        world.hold_job(1, Some("load"));
        ask(&mut world, 1, &["REPLICAOF", "10.0.0.1", "6379"]);
        assert!(answers(&mut world, 1, &["INFO", "persistence"], "loading:1"));
        let disk = world.disk(1);
        assert!(disk.size(temp).is_ok());
        let node = world.node(1).expect("a node");
        match by_signal {
            true => node.shut_down_by_signal(false),
            false => shutdown::begin(&mut node.server, ShutdownRequest::default(), None),
        }
        assert!(disk.size(temp).is_err(), "by signal: {by_signal}");
    }
}

/// A master that started without a file, as every first master does, continues with a new replication ID after its
/// replicas have been gone for long.
#[test]
fn a_replica_that_comes_back_late_follows_a_master_that_never_lost_anything() {
    let config = "repl-diskless-sync-delay 0\nrepl-backlog-ttl 1\n";
    let files = ["", "replicaof 10.0.0.1 6379\n"].map(|line| (Role::Server, format!("{config}{line}")));
    let mut world = World::of(23, &files);
    ask(&mut world, 0, &["SET", "key", "1"]);
    assert!(answers(&mut world, 1, &["GET", "key"], "1"));
    assert!(answers(&mut world, 1, &["INFO", "replication"], "master_link_status:up"));
    assert_eq!(ask(&mut world, 1, &["SAVE"]).as_deref(), Some("+OK"));
    world.crash(1);
    assert!(answers(&mut world, 0, &["INFO", "replication"], "repl_backlog_active:0"));
    ask(&mut world, 0, &["SET", "key", "2"]);
    world.start(1);
    assert!(answers(&mut world, 1, &["GET", "key"], "1"));
    assert!(answers(&mut world, 1, &["GET", "key"], "2"));
}

#[test]
fn a_master_whose_data_were_deleted_by_command_is_followed_after_its_restart() {
    let mut world = World::new(19, 2, CONFIG);
    ask(&mut world, 0, &["SET", "key", "1"]);
    ask(&mut world, 1, &["REPLICAOF", "10.0.0.1", "6379"]);
    assert!(answers(&mut world, 1, &["GET", "key"], "1"));
    assert!(answers(&mut world, 1, &["INFO", "replication"], "master_link_status:up"));
    world.cut(0, 1);
    world.cut(1, 0);
    // With save points the file follows at once.
    assert_eq!(ask(&mut world, 0, &["FLUSHALL"]).as_deref(), Some("+OK"));
    world.run_for(1000);
    world.crash(0);
    world.start(0);
    world.heal();
    assert!(answers(&mut world, 1, &["DBSIZE"], ":0"));
}

#[test]
fn a_replica_that_cannot_persist_pauses_the_replication_stream() {
    let mut world = World::new(20, 2, CONFIG);
    ask(&mut world, 1, &["REPLICAOF", "10.0.0.1", "6379"]);
    assert!(answers(&mut world, 1, &["INFO", "replication"], "master_link_status:up"));
    world.fill_disk(1, true);
    ask(&mut world, 1, &["BGSAVE"]);
    assert!(answers(&mut world, 1, &["INFO", "persistence"], "rdb_last_bgsave_status:err"));
    let answers_of_writer =
        exchange(&mut world, 0, &[&["SET", "key", "1"], &["WAIT", "1", "1000"]]).unwrap_or_default();
    assert_eq!(answers_of_writer, ["+OK", ":0"], "no replica claims to have the write");
    assert_eq!(ask(&mut world, 1, &["GET", "key"]).as_deref(), Some("$-1"));
    ask(&mut world, 1, &["CONFIG", "SET", "replica-ignore-disk-write-errors", "yes"]);
    assert!(answers(&mut world, 1, &["GET", "key"], "1"));
    ask(&mut world, 1, &["CONFIG", "SET", "replica-ignore-disk-write-errors", "no"]);
    ask(&mut world, 0, &["SET", "key", "2"]);
    world.fill_disk(1, false);
    ask(&mut world, 1, &["BGSAVE"]);
    assert!(answers(&mut world, 1, &["GET", "key"], "2"));
    assert!(answers(&mut world, 0, &["INFO", "stats"], "sync_full:1"), "a partial resync is enough");
}

#[test]
fn a_change_of_users_leaves_the_link_to_the_master_alone() {
    let mut world = World::new(15, 2, CONFIG);
    ask(&mut world, 1, &["REPLICAOF", "10.0.0.1", "6379"]);
    assert!(answers(&mut world, 1, &["INFO", "replication"], "master_link_status:up"));
    ask(&mut world, 1, &["ACL", "SETUSER", "somebody", "on", "nopass", "+@all", "~*"]);
    world.run_for(1000);
    assert!(answers(&mut world, 0, &["INFO", "stats"], "sync_partial_ok:0"));
    assert_eq!(ask(&mut world, 0, &["SET", "key", "1"]).as_deref(), Some("+OK"));
    assert!(answers(&mut world, 1, &["GET", "key"], "1"));
}

/// A node's replication offset, and the offsets that its replicas report.
fn role(world: &mut World, index: usize) -> String {
    let info = ask(world, index, &["INFO", "replication"]).unwrap_or_default();
    info.lines().find_map(|line| line.strip_prefix("role:")).unwrap_or_default().to_owned()
}

#[test]
fn a_failover_loses_no_write_and_ends_without_a_full_sync() {
    let mut world = World::new(16, 3, CONFIG);
    for replica in [1, 2] {
        ask(&mut world, replica, &["REPLICAOF", "10.0.0.1", "6379"]);
        assert!(answers(&mut world, replica, &["INFO", "replication"], "master_link_status:up"));
    }
    let writer = world.connect(0).expect("a client");
    world.send(writer, b"SET before 1\r\n");
    assert!(world.run_until(1000, |world| world.inboxes.get(&writer).is_some_and(|answer| answer == b"+OK\r\n")));
    // Later requests wait until it is decided which node is the master.
    let target = ["FAILOVER", "TO", "10.0.0.2", "6379", "TIMEOUT", "5000"];
    assert_eq!(ask(&mut world, 0, &target).as_deref(), Some("+OK"));
    world.send(writer, b"SET after 1\r\n");
    assert!(answers(&mut world, 0, &["INFO", "replication"], "master_failover_state:no-failover"));
    assert_eq!((role(&mut world, 0), role(&mut world, 1)), ("slave".to_owned(), "master".to_owned()));
    world.run_for(100);
    let answer = String::from_utf8_lossy(&world.inboxes.remove(&writer).unwrap_or_default()).into_owned();
    assert!(answer.starts_with("+OK\r\n-READONLY"), "{answer}");
    assert_eq!(ask(&mut world, 1, &["GET", "before"]).as_deref(), Some("1"));
    ask(&mut world, 2, &["REPLICAOF", "10.0.0.2", "6379"]);
    assert!(answers(&mut world, 2, &["INFO", "replication"], "master_link_status:up"));
    assert_eq!(ask(&mut world, 1, &["SET", "after", "2"]).as_deref(), Some("+OK"));
    for replica in [0, 2] {
        assert!(answers(&mut world, replica, &["GET", "after"], "2"));
    }
    assert!(answers(&mut world, 1, &["INFO", "stats"], "sync_full:0"), "both went on where they were");
}

/// A master, and a replica that is ready to take over from it. The master's turns are long, so that a test can step in.
fn slow_master_with_replica(seed: u64) -> World {
    let timeouts = [("repl-timeout", "2"), ("repl-ping-replica-period", "1")];
    let mut world = World::new(seed, 2, &[CONFIG, &timeouts].concat());
    ask(&mut world, 1, &["REPLICAOF", "10.0.0.1", "6379"]);
    assert!(answers(&mut world, 1, &["INFO", "replication"], "master_link_status:up"));
    assert!(answers(&mut world, 0, &["INFO", "replication"], "state=online"));
    world.slow(0, 20_000);
    world
}

fn is_replica(world: &mut World, index: usize) -> bool {
    world.node(index).is_some_and(|node| node.server.is_replica())
}

#[test]
fn a_failover_whose_answer_is_lost_ends_with_one_master() {
    let mut world = slow_master_with_replica(24);
    assert_eq!(ask(&mut world, 0, &["FAILOVER"]).as_deref(), Some("+OK"));
    assert!(run_closely_until(&mut world, |world| !is_replica(world, 1)));
    world.cut(1, 0);
    assert!(answers(&mut world, 0, &["INFO", "replication"], "failover-in-progress"));
    // The link times out, and the reply is lost with it.
    world.run_for(4000);
    world.heal();
    assert!(answers(&mut world, 0, &["INFO", "replication"], "no-failover"));
    assert!(answers(&mut world, 0, &["INFO", "replication"], "master_link_status:up"));
    assert!(is_replica(&mut world, 0) && !is_replica(&mut world, 1));
}

#[test]
fn a_master_resumes_after_the_timeout_if_its_failover_target_dies_early() {
    let mut world = slow_master_with_replica(25);
    assert_eq!(ask(&mut world, 0, &["FAILOVER", "TIMEOUT", "2000"]).as_deref(), Some("+OK"));
    assert!(run_closely_until(&mut world, |world| is_replica(world, 0)));
    assert!(is_replica(&mut world, 1));
    world.crash(1);
    assert!(answers(&mut world, 0, &["INFO", "replication"], "no-failover"));
    assert_eq!(ask(&mut world, 0, &["SET", "key", "1"]).as_deref(), Some("+OK"));
}

#[test]
fn an_impossible_failover_leaves_the_master_unchanged() {
    let mut world = World::new(17, 2, CONFIG);
    ask(&mut world, 1, &["REPLICAOF", "10.0.0.1", "6379"]);
    assert!(answers(&mut world, 1, &["INFO", "replication"], "master_link_status:up"));
    assert!(answers(&mut world, 0, &["INFO", "replication"], "state=online"));
    // The replica never hears of the last write.
    world.cut(0, 1);
    ask(&mut world, 0, &["SET", "key", "1"]);
    assert_eq!(ask(&mut world, 0, &["FAILOVER", "TIMEOUT", "2000"]).as_deref(), Some("+OK"));
    let writer = world.connect(0).expect("a client");
    world.send(writer, b"SET key 2\r\n");
    world.run_for(500);
    assert!(!world.inboxes.contains_key(&writer), "writes wait");
    assert!(answers(&mut world, 0, &["INFO", "replication"], "waiting-for-sync"));
    assert!(answers(&mut world, 0, &["INFO", "replication"], "no-failover"));
    assert_eq!(role(&mut world, 0), "master");
    assert!(world.run_until(1000, |world| world.inboxes.get(&writer).is_some_and(|answer| answer == b"+OK\r\n")));
    world.heal();
    assert!(answers(&mut world, 1, &["GET", "key"], "2"));
}

/// Breaks a replica's link, and blocks all traffic from its master until `World::heal`.
fn cut_off(world: &mut World, master: usize, replica: usize) {
    world.cut(master, replica);
    world.cut(replica, master);
    ask(world, master, &["CLIENT", "KILL", "TYPE", "replica"]);
}

#[test]
fn a_disconnected_replica_resyncs_partially_however_much_was_written() {
    for ttl in [600, 0] {
        let ttl_text = ttl.to_string();
        let config =
            [("repl-diskless-sync-delay", "0"), ("repl-backlog-size", "100kb"), ("repl-lost-replica-ttl", &ttl_text)];
        let mut world = World::new(28, 2, &config);
        ask(&mut world, 1, &["REPLICAOF", "10.0.0.1", "6379"]);
        assert!(answers(&mut world, 0, &["INFO", "replication"], "state=online"));
        cut_off(&mut world, 0, 1);
        for number in 0..50 {
            ask(&mut world, 0, &["SET", &format!("key{number}"), &"v".repeat(1_000_000)]);
        }
        let info = ask(&mut world, 0, &["INFO", "replication"]).unwrap_or_default();
        assert!(info.contains(&format!("lost_replicas:{}\n", u8::from(ttl > 0))), "{info}");
        let excess = world.node(0).map_or(0, |node| node.server.replication.log.memory_bytes());
        assert!(excess < 40 << 20, "the disk has the rest of the log, and memory {excess} bytes");
        world.heal();
        assert!(answers(&mut world, 1, &["DBSIZE"], ":50"));
        let syncs = if ttl > 0 { "sync_full:1" } else { "sync_full:2" };
        assert!(answers(&mut world, 0, &["INFO", "stats"], syncs));
        assert!(answers(&mut world, 0, &["INFO", "replication"], "lost_replicas:0"));
    }
}

#[test]
fn a_thousand_disconnections_under_writes_cost_no_second_full_sync() {
    let config = [("repl-diskless-sync-delay", "0"), ("repl-backlog-size", "32kb")];
    let mut world = World::new(32, 2, &config);
    ask(&mut world, 1, &["REPLICAOF", "10.0.0.1", "6379"]);
    assert!(answers(&mut world, 1, &["INFO", "replication"], "master_link_status:up"));
    let (long, mut count) = ("v".repeat(30_000), 0);
    for _ in 0..1000 {
        cut_off(&mut world, 0, 1);
        let away_ms = world.rng.below(30_000);
        for _ in 0..5 {
            exchange(&mut world, 0, &[&["SET", "long", &long], &["INCR", "count"]]);
            count += 1;
            world.run_for(away_ms / 5);
        }
        world.heal();
        // Half of the links break again before the replica has caught up.
        assert!(answers(&mut world, 0, &["INFO", "replication"], "connected_slaves:1"));
        if world.rng.below(2) == 0 {
            assert!(answers(&mut world, 1, &["GET", "count"], &count.to_string()));
        }
    }
    assert!(answers(&mut world, 1, &["GET", "count"], "5000"));
    let stats = ask(&mut world, 0, &["INFO", "stats"]).unwrap_or_default();
    assert!(stats.contains("sync_full:1\n") && stats.contains("sync_partial_ok:1000\n"), "{stats}");
}

#[test]
fn the_log_keeps_nothing_for_a_replica_that_stays_away() {
    let config = [("repl-diskless-sync-delay", "0"), ("repl-backlog-size", "100kb"), ("repl-lost-replica-ttl", "20")];
    let mut world = World::new(29, 2, &config);
    ask(&mut world, 1, &["REPLICAOF", "10.0.0.1", "6379"]);
    assert!(answers(&mut world, 0, &["INFO", "replication"], "state=online"));
    world.crash(1);
    for number in 0..20 {
        ask(&mut world, 0, &["SET", &format!("key{number}"), &"v".repeat(100_000)]);
    }
    let length = |world: &mut World| {
        let log = &world.node(0).expect("a node").server.replication.log;
        log.end() - log.start()
    };
    assert!(length(&mut world) > 1_900_000);
    world.run_for(21_000);
    assert!(length(&mut world) < 200_000, "{}", length(&mut world));
}

#[test]
fn a_dual_channel_sync_sends_the_snapshot_beside_the_stream() {
    let config = [
        ("repl-diskless-sync-delay", "0"),
        ("dual-channel-replication-enabled", "yes"),
        ("enable-debug-command", "yes"),
    ];
    let mut world = World::new(30, 2, &config);
    ask(&mut world, 0, &["DEBUG", "POPULATE", "20000"]);
    exchange(&mut world, 0, &[&["SELECT", "3"], &["SET", "before", "1"]]);
    world.hold_job(0, Some("snapshot"));
    ask(&mut world, 1, &["REPLICAOF", "10.0.0.1", "6379"]);
    assert!(answers(&mut world, 0, &["INFO", "replication"], "state=bg_transfer,offset=0,lag=0,type=main-channel"));
    assert!(answers(&mut world, 0, &["INFO", "replication"], "type=rdb-channel"));
    for number in 0..100 {
        exchange(&mut world, 0, &[&["SELECT", "3"], &["RPUSH", "during", &number.to_string()]]);
    }
    let early =
        |world: &mut World| world.node(1).and_then(|node| Some(node.server.replication.master.as_ref()?.early.bytes()));
    assert!(world.run_until(5000, |world| early(world) > Some(3000)), "{:?}", early(&mut world));

    // Either connection is of no use without the other.
    assert_eq!(ask(&mut world, 0, &["CLIENT", "KILL", "TYPE", "replica"]).as_deref(), Some(":2"));
    assert!(answers(&mut world, 0, &["INFO", "replication"], "connected_slaves:0"));
    world.hold_job(0, None);
    assert!(answers(&mut world, 1, &["INFO", "replication"], "master_link_status:up"));
    let digest = ask(&mut world, 0, &["DEBUG", "DIGEST"]).expect("a digest");
    assert!(answers(&mut world, 1, &["DEBUG", "DIGEST"], &digest));

    // The next full sync uses two connections again, and nothing is applied twice.
    ask(&mut world, 1, &["REPLICAOF", "NO", "ONE"]);
    ask(&mut world, 1, &["SET", "own", "1"]);
    world.hold_job(0, Some("snapshot"));
    ask(&mut world, 1, &["REPLICAOF", "10.0.0.1", "6379"]);
    assert!(answers(&mut world, 0, &["INFO", "replication"], "type=main-channel"));
    exchange(&mut world, 0, &[&["SELECT", "3"], &["RPUSH", "during", "last"]]);
    world.run_for(50);
    world.hold_job(0, None);
    assert!(answers(&mut world, 1, &["INFO", "replication"], "master_link_status:up"));
    let digest = ask(&mut world, 0, &["DEBUG", "DIGEST"]).expect("a digest");
    assert!(answers(&mut world, 1, &["DEBUG", "DIGEST"], &digest));
    assert!(answers(&mut world, 0, &["INFO", "replication"], "connected_slaves:1"));
}

#[test]
fn a_restart_from_the_append_only_file_costs_no_full_sync() {
    let config = [("repl-diskless-sync-delay", "0"), ("appendonly", "yes"), ("appendfsync", "always"), ("save", "")];
    let files = ["", "replicaof 10.0.0.1 6379\n"].map(|line| {
        (Role::Server, config.iter().map(|(name, value)| format!("{name} {value:?}\n")).collect::<String>() + line)
    });
    let mut world = World::of(31, &files);
    assert!(answers(&mut world, 0, &["INFO", "replication"], "state=online"));
    let write = |world: &mut World| {
        for number in 0..40 {
            let db = (number % 3).to_string();
            // One command in four changes nothing, so that the replica's file has other commands than the stream.
            exchange(
                world,
                0,
                &[&["SELECT", &db], &["INCR", "count"], &["SADD", "set", "a", "b"], &["SREM", "set", "c"]],
            );
            exchange(world, 0, &[&["MULTI"], &["INCR", "a"], &["INCR", "b"], &["EXEC"]]);
        }
    };
    for victim in [1, 0, 1, 0] {
        write(&mut world);
        assert!(answers(&mut world, 0, &["WAIT", "1", "1000"], ":1"));
        world.run_for(1500);
        let before = ask(&mut world, 0, &["INFO", "stats"]).unwrap_or_default().contains("sync_full:0");
        world.crash(victim);
        if victim == 1 {
            write(&mut world);
        }
        world.start(victim);
        assert!(answers(&mut world, 1, &["INFO", "replication"], "master_link_status:up"));
        write(&mut world);
        assert!(answers(&mut world, 0, &["WAIT", "1", "1000"], ":1"));
        for key in ["count", "a", "b"] {
            let value = ask(&mut world, 0, &["GET", key]);
            assert_eq!(ask(&mut world, 1, &["GET", key]), value);
        }
        let stats = ask(&mut world, 0, &["INFO", "stats"]).unwrap_or_default();
        let syncs = if victim == 0 || before { "sync_full:0" } else { "sync_full:1" };
        assert!(stats.contains(syncs), "after the crash of {victim}: {stats}");
    }
}

/// Node 1 is the replica of node 0, and node 2 the replica of node 1.
fn chain_of_three(seed: u64) -> World {
    let mut world = World::new(seed, 3, &[("repl-diskless-sync-delay", "0")]);
    for (replica, master) in [(1, "10.0.0.1"), (2, "10.0.0.2")] {
        ask(&mut world, replica, &["REPLICAOF", master, "6379"]);
        assert!(answers(&mut world, replica, &["INFO", "replication"], "master_link_status:up"));
    }
    world
}

/// A command can be applied only once it has arrived completely.
#[test]
fn a_command_larger_than_the_send_window_reaches_the_replica() {
    let mut world = chain_of_three(32);
    for length in [40_000_000, 3] {
        ask(&mut world, 0, &["SET", "long", &"v".repeat(length)]);
        assert!(answers(&mut world, 2, &["STRLEN", "long"], &format!(":{length}")));
    }
}

/// A replica that waits for the rest of a command acknowledges only once a second.
#[test]
fn a_command_larger_than_the_send_window_does_not_wait_for_periodic_acknowledgements() {
    let mut world = chain_of_three(34);
    for length in [40_000_000, 35_000_000] {
        ask(&mut world, 0, &["SET", "long", &"v".repeat(length)]);
        let has_arrived = |world: &mut World| ask(world, 2, &["STRLEN", "long"]) == Some(format!(":{length}"));
        assert!(world.run_until(900, has_arrived), "{length} bytes");
    }
}

/// A server that starts as a master continues the history of its files with a new replication ID, until it gets
/// REPLICAOF.
#[test]
fn replicaof_after_a_restart_leads_to_a_partial_resync() {
    let config = [("repl-diskless-sync-delay", "0"), ("appendonly", "yes"), ("appendfsync", "always")];
    let mut world = World::new(33, 2, &config);
    ask(&mut world, 1, &["REPLICAOF", "10.0.0.1", "6379"]);
    assert!(answers(&mut world, 0, &["INFO", "replication"], "state=online"));
    for number in 0..20 {
        ask(&mut world, 0, &["INCRBY", "count", &number.to_string()]);
    }
    world.run_for(2000);
    world.crash(1);
    for number in 0..20 {
        ask(&mut world, 0, &["INCRBY", "count", &number.to_string()]);
    }
    world.start(1);
    world.run_for(100);
    ask(&mut world, 1, &["REPLICAOF", "10.0.0.1", "6379"]);
    assert!(answers(&mut world, 1, &["INFO", "replication"], "master_link_status:up"));
    assert!(answers(&mut world, 1, &["GET", "count"], "380"), "{:?}", ask(&mut world, 1, &["GET", "count"]));
    let offset = |world: &mut World, node: usize| world.node(node).map(|node| node.server.replication.offset());
    assert_eq!(offset(&mut world, 1), offset(&mut world, 0));
    assert!(answers(&mut world, 0, &["INFO", "stats"], "sync_full:1"));
}

#[test]
fn a_replica_that_missed_two_failovers_resyncs_partially() {
    let mut world = World::new(9, 3, CONFIG);
    for replica in [1, 2] {
        ask(&mut world, replica, &["REPLICAOF", "10.0.0.1", "6379"]);
        assert!(answers(&mut world, replica, &["INFO", "replication"], "master_link_status:up"));
    }
    ask(&mut world, 0, &["SET", "first", "1"]);
    assert!(answers(&mut world, 2, &["DBSIZE"], ":1"));
    for other in [0, 1] {
        world.cut(2, other);
        world.cut(other, 2);
    }
    for (from, to) in [(0, 1), (1, 0)] {
        assert_eq!(ask(&mut world, from, &["FAILOVER"]).as_deref(), Some("+OK"));
        assert!(answers(&mut world, from, &["INFO", "replication"], "master_link_status:up"));
        ask(&mut world, to, &["SET", &format!("by:{to}"), "1"]);
    }
    world.heal();
    assert!(answers(&mut world, 2, &["DBSIZE"], ":3"));
    let stats = ask(&mut world, 0, &["INFO", "stats"]).expect("an answer");
    assert!(stats.contains("sync_full:2"), "{stats}");
}

#[test]
fn a_replica_that_was_a_master_for_a_moment_keeps_the_selected_database() {
    let mut world = World::new(10, 2, CONFIG);
    ask(&mut world, 1, &["REPLICAOF", "10.0.0.1", "6379"]);
    assert!(answers(&mut world, 1, &["INFO", "replication"], "master_link_status:up"));
    exchange(&mut world, 0, &[&["SELECT", "3"], &["SET", "first", "1"]]);
    assert!(answers(&mut world, 1, &["INFO", "keyspace"], "db3:keys=1"));
    // Its configuration names no master.
    ask(&mut world, 1, &["SAVE"]);
    world.crash(1);
    world.start(1);
    assert!(answers(&mut world, 1, &["PING"], "PONG"));
    ask(&mut world, 1, &["REPLICAOF", "10.0.0.1", "6379"]);
    assert!(answers(&mut world, 1, &["INFO", "replication"], "master_link_status:up"));
    exchange(&mut world, 0, &[&["SELECT", "3"], &["SET", "second", "2"]]);
    assert!(answers(&mut world, 1, &["INFO", "keyspace"], "db3:keys=2"));
    assert!(answers(&mut world, 0, &["INFO", "stats"], "sync_full:1"));
}

#[test]
fn a_writable_replica_needs_a_full_sync_after_replicaof_no_one() {
    let mut world = World::new(11, 2, &[CONFIG, &[("replica-read-only", "no")]].concat());
    ask(&mut world, 1, &["REPLICAOF", "10.0.0.1", "6379"]);
    assert!(answers(&mut world, 1, &["INFO", "replication"], "master_link_status:up"));
    exchange(&mut world, 1, &[&["SET", "own", "1"], &["REPLICAOF", "NO", "ONE"], &["REPLICAOF", "10.0.0.1", "6379"]]);
    assert!(answers(&mut world, 1, &["DBSIZE"], ":0"));
}

#[test]
fn a_replica_that_is_promoted_in_the_turn_of_a_write_does_not_log_that_write_again() {
    let mut world = World::new(12, 2, &[CONFIG, &[("appendonly", "yes")]].concat());
    ask(&mut world, 1, &["REPLICAOF", "10.0.0.1", "6379"]);
    assert!(answers(&mut world, 1, &["INFO", "replication"], "master_link_status:up"));
    let connection = world.connect(1).expect("the replica runs");
    world.send(connection, b"XREAD BLOCK 0 STREAMS stream $\r\nREPLICAOF NO ONE\r\n");
    world.run_for(100);
    ask(&mut world, 0, &["XADD", "stream", "*", "field", "value"]);
    assert!(answers(&mut world, 1, &["INFO", "replication"], "role:master"));
    let replication = &world.node(1).expect("it runs").server.replication;
    assert_eq!(replication.offset().0 as i64 + 1, replication.second_repl_offset);
}

#[test]
fn a_promoted_replica_has_the_adaptive_classes_of_its_full_sync() {
    let mut world = World::new(14, 2, &[CONFIG, &[("maxmemory-policy", "allkeys-adaptive")]].concat());
    for key in 0..100 {
        ask(&mut world, 0, &["SET", &key.to_string(), "1"]);
    }
    ask(&mut world, 0, &["GET", "0"]);
    ask(&mut world, 1, &["REPLICAOF", "10.0.0.1", "6379"]);
    assert!(answers(&mut world, 1, &["DBSIZE"], ":100"));
    ask(&mut world, 1, &["REPLICAOF", "NO", "ONE"]);
    assert_eq!(ask(&mut world, 1, &["OBJECT", "FREQ", "0"]).as_deref(), Some(":7"));
    ask(&mut world, 1, &["CONFIG", "SET", "maxmemory", "1"]);
    assert!(answers(&mut world, 1, &["DBSIZE"], ":0"));
}

#[test]
fn missed_commands_larger_than_the_send_window_do_not_wait_for_periodic_acknowledgements() {
    let mut world = World::new(35, 2, &[("repl-diskless-sync-delay", "0"), ("repl-backlog-size", "200mb")]);
    ask(&mut world, 1, &["REPLICAOF", "10.0.0.1", "6379"]);
    assert!(answers(&mut world, 1, &["INFO", "replication"], "master_link_status:up"));
    // The wrong credentials keep the replica from reconnecting.
    ask(&mut world, 1, &["CONFIG", "SET", "masteruser", "nobody", "masterauth", "wrong"]);
    ask(&mut world, 1, &["CLIENT", "KILL", "TYPE", "master"]);
    assert!(answers(&mut world, 0, &["INFO", "replication"], "connected_slaves:0"));
    for key in ["a", "b"] {
        ask(&mut world, 0, &["SET", key, &"v".repeat(40_000_000)]);
    }
    ask(&mut world, 1, &["CONFIG", "SET", "masteruser", "", "masterauth", ""]);
    assert!(answers(&mut world, 0, &["INFO", "stats"], "sync_partial_ok:1"));
    assert!(world.run_until(900, |world| ask(world, 1, &["DBSIZE"]).as_deref() == Some(":2")));
}
