//! A master outside a cluster that restarts with older data than its replicas have, with and without sentinels.

use std::path::Path;

use russet_core::base::disk::{Disk, read_all};
use russet_core::config::file::Role;

use crate::sentinels::settled_master;
use crate::world::{PORT, World};
use crate::{ask, environment, exchange};

const SAVE_POINTS: &str = "";
const AOF: &str = "appendonly yes";
const RECORD: &str = ".dump.rdb.run";
const COPY: &str = "dump.rdb.before-resync";

/// The master is machine 0. Its replicas follow, and then the sentinels.
struct Group {
    world: World,
    servers: usize,
}

impl Group {
    /// The sentinels have their default timeouts.
    fn new(seed: u64, persistence: &str, replicas: usize, sentinels: usize) -> Group {
        let master = format!("{persistence}\nrepl-diskless-sync-delay 0\n");
        let mut files = vec![(Role::Server, master.clone())];
        files.resize(1 + replicas, (Role::Server, format!("{master}replicaof 10.0.0.1 {PORT}\n")));
        let sentinel = format!("port {PORT}\nsentinel monitor mymaster 10.0.0.1 {PORT} 2\n");
        files.resize(1 + replicas + sentinels, (Role::Sentinel, sentinel));
        let mut group = Group { world: World::of(seed, &files), servers: 1 + replicas };
        assert_eq!(group.settle(), 0);
        group
    }

    /// A group whose master has saved the key `saved`, and whose replicas have then confirmed the key `confirmed`.
    fn with_unsaved_write(seed: u64, persistence: &str, replicas: usize, sentinels: usize) -> Group {
        let mut group = Group::new(seed, persistence, replicas, sentinels);
        group.confirm("saved");
        group.run(0, "SAVE");
        group.confirm("confirmed");
        group
    }

    #[track_caller]
    fn settle(&mut self) -> usize {
        let servers = self.servers;
        let master = |world: &mut World| match world.nodes() == servers {
            true => (1..servers).all(|index| is_linked(world, index)).then_some(0),
            false => settled_master(world, servers),
        };
        assert!(self.world.run_until(500_000, |world| master(world).is_some()), "{:#?}", self.world.said);
        master(&mut self.world).expect("a master")
    }

    fn ask(&mut self, index: usize, request: &str) -> String {
        ask(&mut self.world, index, &request.split(' ').collect::<Vec<_>>()).unwrap_or_default()
    }

    #[track_caller]
    fn run(&mut self, index: usize, request: &str) {
        assert_eq!(self.ask(index, request), "+OK", "{request}");
    }

    fn confirm(&mut self, key: &str) {
        let replicas = (self.servers - 1).to_string();
        let replies = exchange(&mut self.world, 0, &[&["SET", key, "1"], &["WAIT", &replicas, "0"]]);
        assert_eq!(replies, Some(vec!["+OK".to_owned(), format!(":{replicas}")]));
    }

    /// A power failure also takes the end of the AOF.
    fn crash_master(&mut self) {
        self.world.crash(0);
        self.world.start(0);
    }

    /// Sends a write to machine 0 on a connection that stays open.
    fn send_write(&mut self, key: &str) -> u64 {
        while self.ask(0, "PING") != "+PONG" {}
        let client = self.world.connect(0).expect("a running master");
        self.world.send(client, &crate::request(&["SET", key, "1"]));
        client
    }

    fn is_acknowledged(&self, client: u64) -> bool {
        is_acknowledged(&self.world, client)
    }

    /// The milliseconds until machine 0 acknowledges a write.
    fn time_write(&mut self, key: &str) -> u64 {
        let began_us = self.world.now_us;
        let client = self.send_write(key);
        assert!(self.world.run_until(60_000, |world| is_acknowledged(world, client)));
        (self.world.now_us - began_us) / 1000
    }

    fn have_all(&mut self, key: &str) -> bool {
        self.world.run_for(100);
        (0..self.servers).all(|index| self.ask(index, &format!("EXISTS {key}")) == ":1")
    }

    fn has_file_with(&self, index: usize, name: &str, key: &str) -> bool {
        let content = read_all(&self.world.disk(index), Path::new(name)).unwrap_or_default();
        content.windows(key.len()).any(|bytes| bytes == key.as_bytes())
    }

    fn has_any_copy(&self) -> bool {
        (0..self.servers).any(|index| self.world.disk(index).size(Path::new(COPY)).is_ok())
    }

    fn stop(&mut self, index: usize) {
        self.world.terminate(index);
        assert!(self.world.run_until(20_000, |world| world.node(index).is_none()));
    }
}

fn is_linked(world: &mut World, index: usize) -> bool {
    let master = world.node(index).and_then(|node| node.server.replication.master.as_ref());
    master.is_some_and(|master| master.is_up())
}

fn is_acknowledged(world: &World, client: u64) -> bool {
    world.inboxes.get(&client).is_some_and(|reply| reply == b"+OK\r\n")
}

#[test]
fn sentinels_promote_a_replica_that_has_what_a_crashed_master_lost() {
    for (seed, (persistence, replicas)) in (1..).zip([(SAVE_POINTS, 1), (SAVE_POINTS, 2), (AOF, 1), (AOF, 2)]) {
        for has_saved in [false, true] {
            let mut group = Group::new(seed, persistence, replicas, 3);
            if has_saved {
                group.run(0, "SAVE");
            }
            group.confirm("confirmed");
            group.world.kill(0);
            // The AOF loses all that was not fsynced.
            group.world.replace_disk(0, group.world.disk(0).after_crash());
            group.world.start(0);
            let client = group.send_write("new");
            group.world.run_for(10_000);
            let case = format!("{persistence:?}, {replicas} replicas, saved: {has_saved}");
            assert!(is_linked(&mut group.world, 0), "{case}");
            assert_ne!(group.settle(), 0, "{case}");
            assert!(group.have_all("confirmed") && !group.is_acknowledged(client), "{case}");
            assert!(!group.has_any_copy(), "{case}");
        }
    }
}

#[test]
fn priority_decides_only_among_the_replicas_that_are_ahead_of_a_crashed_master() {
    for lags in [true, false] {
        let mut group = Group::new(1, SAVE_POINTS, 2, 3);
        group.run(1, "CONFIG SET replica-priority 10");
        group.world.run_for(11_000);
        if lags {
            group.world.freeze(1);
            assert_eq!(group.ask(0, "CLIENT KILL TYPE replica"), ":2");
            group.world.run_for(2000);
        }
        group.run(0, "SET saved 1");
        group.run(0, "SAVE");
        group.run(0, "SET replicated 1");
        group.world.run_for(100);
        group.world.kill(0);
        group.world.heal();
        // The default delay keeps the lagging replica on its old history.
        group.world.edit_config(0, |text| format!("{text}repl-diskless-sync-delay 5\n"));
        group.world.start(0);
        group.world.run_for(20_000);
        assert_eq!(group.settle(), if lags { 2 } else { 1 });
        assert!(group.have_all("saved") && group.have_all("replicated"));
    }
}

#[test]
fn a_late_promotion_does_not_depose_a_master_that_has_resumed_writes() {
    for (frozen_ms, master) in [(10_000, 1), (45_000, 0)] {
        let mut group = Group::with_unsaved_write(1, SAVE_POINTS, 1, 3);
        group.crash_master();
        let has_event = |world: &World, event| world.said.iter().any(|(_, _, text)| text.contains(event));
        assert!(group.world.run_until(10_000, |world| has_event(world, "+odown")));
        group.world.freeze(1);
        let client = group.send_write("new");
        group.world.run_for(frozen_ms);
        assert!(has_event(&group.world, "+selected-slave") && !has_event(&group.world, "+promoted-slave"));
        assert_eq!(group.is_acknowledged(client), master == 0);
        group.world.thaw(1);
        group.world.run_for(30_000);
        assert_eq!(group.settle(), master);
        assert!(group.have_all(if master == 0 { "new" } else { "confirmed" }));
    }
}

#[test]
fn a_master_yields_wherever_its_aof_is_torn() {
    let path = Path::new("appendonlydir/appendonly.aof.1.incr.aof");
    for lost_bytes in [1, 30, 60, 90, 120] {
        let mut group = Group::new(1, AOF, 1, 3);
        group.confirm("whole");
        group.world.run_for(3000);
        group.confirm("torn");
        group.world.kill(0);
        let content = read_all(&group.world.disk(0), path).expect("an AOF");
        group.world.disk(0).put(path, &content[..content.len() - lost_bytes]);
        group.world.start(0);
        group.world.run_for(10_000);
        group.settle();
        assert!(group.have_all("whole") && group.have_all("torn"), "{lost_bytes} bytes");
    }
}

#[test]
fn a_crash_right_after_a_save_is_not_taken_for_a_restore() {
    let mut group = Group::with_unsaved_write(1, SAVE_POINTS, 1, 3);
    group.world.run_for(1000);
    let record = read_all(&group.world.disk(0), Path::new(RECORD)).expect("a record");
    group.run(0, "SAVE");
    group.confirm("last");
    group.world.kill(0);
    group.world.disk(0).put(Path::new(RECORD), &record);
    group.world.start(0);
    group.world.run_for(10_000);
    assert_eq!(group.settle(), 1);
    assert!(group.have_all("last"));
}

#[test]
fn the_replica_with_the_most_data_is_promoted() {
    let mut group = Group::with_unsaved_write(1, SAVE_POINTS, 2, 3);
    group.world.cut(0, 1);
    let replies = exchange(&mut group.world, 0, &[&["SET", "last", "1"], &["WAIT", "1", "0"]]);
    assert_eq!(replies.expect("replies")[1], ":1");
    group.crash_master();
    group.world.heal();
    group.world.run_for(10_000);
    assert_eq!(group.settle(), 2);
    assert!(group.have_all("last"));
}

#[test]
fn a_master_that_has_lost_nothing_keeps_its_role_and_pauses_only_until_its_replicas_are_back() {
    for replicas in [1, 2] {
        let mut group = Group::with_unsaved_write(1, AOF, replicas, 3);
        group.world.run_for(15_000);
        group.world.kill(0);
        group.world.start(0);
        assert!(group.time_write("new") < 1500);
        assert_eq!(group.settle(), 0);
        assert!(group.have_all("confirmed") && group.have_all("new") && !group.has_any_copy());
    }
}

#[test]
fn a_planned_restart_pauses_nothing_and_makes_no_copy() {
    for (persistence, sentinels) in [(SAVE_POINTS, 3), (AOF, 3), (SAVE_POINTS, 0), (AOF, 0)] {
        let mut group = Group::with_unsaved_write(1, persistence, 1, sentinels);
        for _ in 0..2 {
            group.stop(0);
            group.world.start(0);
            assert!(group.time_write("new") < 100);
            group.world.run_for(2000);
            assert_eq!(group.settle(), 0);
        }
        assert!(group.have_all("confirmed") && !group.has_any_copy());
    }
}

#[test]
fn a_master_waits_three_seconds_for_an_absent_replica_and_never_yields_after_a_write() {
    let mut group = Group::with_unsaved_write(1, SAVE_POINTS, 1, 3);
    group.world.freeze(1);
    group.crash_master();
    assert!((2900..3200).contains(&group.time_write("new")));
    group.world.heal();
    group.world.run_for(10_000);
    assert_eq!(group.settle(), 0);
    assert!(group.have_all("new") && group.has_file_with(1, COPY, "confirmed"));
}

#[test]
fn a_master_yields_to_a_late_replica_if_it_has_executed_no_write() {
    let mut group = Group::with_unsaved_write(1, SAVE_POINTS, 1, 3);
    group.world.cut(1, 0);
    group.crash_master();
    group.world.run_for(6000);
    group.world.heal();
    group.world.run_for(20_000);
    assert_eq!(group.settle(), 1);
    assert!(group.have_all("confirmed"));
}

#[test]
fn without_a_failover_the_master_accepts_writes_after_thirty_seconds_and_keeps_them() {
    let mut group = Group::with_unsaved_write(1, SAVE_POINTS, 1, 3);
    for sentinel in 2..5 {
        group.world.kill(sentinel);
    }
    group.crash_master();
    assert!((30_000..31_500).contains(&group.time_write("new")));
    for sentinel in 2..5 {
        group.world.start(sentinel);
    }
    group.world.run_for(10_000);
    assert_eq!(group.settle(), 0);
    assert!(group.have_all("new") && group.has_file_with(1, COPY, "confirmed"));
}

#[test]
fn a_master_that_no_sentinel_would_replace_pauses_nothing_and_its_replica_saves_a_copy() {
    for cause in ["no sentinels", "priority 0", "a sentinel of Redis"] {
        let directives = if cause == "priority 0" { "replica-priority 0" } else { "" };
        let mut group = Group::with_unsaved_write(1, directives, 1, if cause == "no sentinels" { 0 } else { 3 });
        if cause == "a sentinel of Redis" {
            exchange(&mut group.world, 0, &[&["CLIENT", "SETNAME", "sentinel-12345678-cmd"], &["INFO"]]);
            group.world.run_for(500);
        }
        group.crash_master();
        assert!(group.time_write("new") < 100, "{cause}");
        group.world.run_for(2000);
        assert!(group.have_all("new") && group.has_file_with(1, COPY, "confirmed"), "{cause}");
    }
}

#[test]
fn a_server_without_sentinels_writes_no_record() {
    let mut group = Group::with_unsaved_write(1, SAVE_POINTS, 1, 0);
    group.world.run_for(1000);
    group.stop(0);
    assert!(group.world.disk(0).size(Path::new(RECORD)).is_err());
}

#[test]
fn a_demoted_master_makes_no_copy() {
    let mut group = Group::with_unsaved_write(1, SAVE_POINTS, 1, 0);
    group.run(1, "REPLICAOF NO ONE");
    group.run(0, "SET diverged 1");
    group.run(0, &format!("REPLICAOF 10.0.0.2 {PORT}"));
    assert!(group.world.run_until(5000, |world| is_linked(world, 0)));
    assert!(!group.has_any_copy());
}

#[test]
fn a_restored_backup_wins_without_a_failover() {
    for is_killed in [false, true] {
        let mut group = Group::with_unsaved_write(1, SAVE_POINTS, 1, 3);
        let backup = read_all(&group.world.disk(0), Path::new("dump.rdb")).expect("a snapshot");
        group.run(0, "SAVE");
        group.world.run_for(1000);
        if is_killed {
            group.world.kill(0)
        } else {
            group.stop(0)
        }
        group.world.disk(0).put(Path::new("dump.rdb"), &backup);
        group.world.start(0);
        assert!(group.time_write("new") < 100);
        group.world.run_for(10_000);
        assert_eq!(group.settle(), 0);
        assert_eq!(group.ask(1, "EXISTS confirmed"), ":0");
        assert!(group.have_all("saved") && group.has_file_with(1, COPY, "confirmed"));
    }
}

#[test]
fn a_master_whose_aof_was_disabled_at_run_time_yields_after_a_crash() {
    let mut group = Group::new(1, AOF, 1, 3);
    group.confirm("saved");
    group.run(0, "SAVE");
    group.run(0, "CONFIG SET appendonly no");
    group.world.run_for(1000);
    group.confirm("confirmed");
    group.world.kill(0);
    group.world.start(0);
    group.world.run_for(10_000);
    assert_eq!(group.settle(), 1);
    assert!(group.have_all("confirmed"));
}

/// The manual's step is to delete the record.
#[test]
fn a_restored_volume_looks_like_a_crash_until_its_record_is_deleted() {
    for deletes_record in [false, true] {
        let mut group = Group::with_unsaved_write(1, SAVE_POINTS, 1, 3);
        group.world.run_for(1000);
        let volume = group.world.disk(0).after_kill();
        group.stop(0);
        if deletes_record {
            volume.remove(Path::new(RECORD)).expect("a record");
        }
        group.world.replace_disk(0, volume);
        group.world.start(0);
        group.world.run_for(10_000);
        assert_eq!(group.settle(), usize::from(!deletes_record));
        assert_eq!(group.have_all("confirmed"), !deletes_record);
    }
}

/// A failover takes up to about three seconds, so the delays cover each of its steps.
#[test]
fn a_second_fault_at_any_step_loses_no_confirmed_write_without_a_copy() {
    let groups = [(SAVE_POINTS, 1), (AOF, 2), (SAVE_POINTS, 2), (AOF, 1)];
    for (persistence, replicas) in groups.into_iter().take(environment::seed_count(4) as usize) {
        sweep_second_fault(persistence, replicas);
    }
}

fn sweep_second_fault(persistence: &str, replicas: usize) {
    let faults = ["kill the master", "stop the master", "stop the replica", "kill a sentinel", "isolate the master"];
    for (seed, delay_ms) in (1..).zip((0..3000).step_by(250)) {
        for fault in faults {
            let mut group = Group::with_unsaved_write(seed, persistence, replicas, 3);
            group.crash_master();
            let client = group.send_write("new");
            group.world.run_for(delay_ms);
            let victim = match fault {
                "stop the replica" => 1,
                "kill a sentinel" => 1 + replicas + seed as usize % 3,
                _ => 0,
            };
            if fault.starts_with("kill") {
                group.world.kill(victim);
            } else if fault.starts_with("stop") {
                group.stop(victim);
            } else {
                for other in 1..replicas + 4 {
                    group.world.cut(0, other);
                    group.world.cut(other, 0);
                }
            }
            group.world.run_for(500);
            if group.world.node(victim).is_none() {
                group.world.start(victim);
            }
            group.world.heal();
            group.world.run_for(40_000);
            group.settle();
            let case =
                format!("{persistence}, {replicas} replicas, {fault} after {delay_ms} ms: {:#?}", group.world.said);
            assert!(!group.is_acknowledged(client) || group.have_all("new"), "{case}");
            // A sentinel that dies as the leader delays the next election by six minutes.
            let is_copied = fault == "kill a sentinel" && group.has_file_with(1, COPY, "confirmed");
            assert!(group.have_all("confirmed") || is_copied, "{case}");
        }
    }
}

#[test]
fn further_empty_restarts_keep_the_latest_large_copy() {
    let mut group = Group::new(1, "save \"\"\nrdbcompression no", 1, 0);
    for (key, bytes) in [("first", 9000), ("second", 8000), ("third", 20), ("fourth", 10)] {
        group.run(0, &format!("SET {key}-value {}", "x".repeat(bytes)));
        group.confirm(key);
        group.crash_master();
        group.world.run_for(35_000);
    }
    assert!(group.has_file_with(1, &format!("{COPY}.earlier"), "second"));
    assert!(group.has_file_with(1, COPY, "fourth"));
}

#[test]
fn a_replica_whose_copy_fails_waits_for_the_operator() {
    let waiver = format!("REPLICAOF 10.0.0.1 {PORT}");
    for remedy in ["free the disk", "CONFIG SET replica-refuse-empty-master no", &waiver] {
        let mut group = Group::with_unsaved_write(1, "repl-diskless-load swapdb", 1, 0);
        group.world.fill_disk(1, true);
        group.crash_master();
        group.world.run_for(55_000);
        assert_eq!(group.ask(1, "GET confirmed"), "1");
        group.world.run_for(120_000);
        assert!(group.ask(1, "GET confirmed").starts_with("-MASTERDOWN This replica has data"));
        let info = group.ask(1, "INFO replication");
        assert!(info.contains("master_safety_copy_failed:1") && info.contains("master_sync_refused:0"), "{info}");

        if remedy == "free the disk" {
            group.world.fill_disk(1, false)
        } else {
            group.run(1, remedy)
        }
        assert!(group.world.run_until(10_000, |world| is_linked(world, 1)), "{remedy}");
        assert_eq!(group.ask(1, "EXISTS confirmed"), ":0");
        assert_eq!(group.has_file_with(1, COPY, "confirmed"), remedy == "free the disk");
    }
}
