//! Opens the files that released versions wrote. Each test is followed by the function that records its fixture.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;
use std::process::Command;

use rustix::process::Signal;

use super::datasets::{ALL, CLASSIC, FIELD_TTLS, LIBRARY, MODULES, REDIS_8_12};
use super::fixture::{self, Recorder};
use super::sentinel::{self, SENTINELS};
use super::{create, query, start, wait_for_reply};
use crate::cluster_tool::harness::{Lab, RUSSET, expect};
use crate::wait::{TIMEOUT, wait_until};

const DIGEST: &str = "? DBSIZE\n? DEBUG DIGEST";
const SCHEDULED_BACKUP: &str = "cluster backup @0 backups --keep 2 --cluster-name shop";
const PREFIX_RESTORE: &str = "cluster restore @0 backup --yes --merge --prefix shop:";

#[test]
fn every_rdb_version_loads() {
    fixture::copies("rdb", record_rdb).for_each(|mut lab| fixture::start_and_verify(&mut lab));
}

fn record_rdb(recorder: &mut Recorder) {
    let versions: [(&str, &str, &[&str]); 5] = [
        ("REDIS0010", "redis-7.0", &[CLASSIC]),
        ("REDIS0011", "redis; maxmemory-policy allkeys-lru", &[CLASSIC, MODULES]),
        ("REDIS0012", "redis; maxmemory-policy allkeys-lfu", &[CLASSIC, FIELD_TTLS]),
        ("REDIS0015", "redis", ALL),
        ("VALKEY080", "valkey", &[CLASSIC, FIELD_TTLS]),
    ];
    for (node, (header, dialect, datasets)) in (0..).zip(versions) {
        create(&mut recorder.lab, node, &recorder.program, &format!("rdb-dialect {dialect}"));
        fill(recorder, node, datasets);
        recorder.run(node, DIGEST);
        recorder.lab.stop(node, Signal::TERM);
        assert!(read(&recorder.lab, &format!("{node}/dump.rdb")).starts_with(header));
    }
}

#[test]
fn append_only_files_and_sealed_backups_load() {
    for mut lab in fixture::copies("aof", record_aof) {
        fixture::start_and_verify(&mut lab);
        lab.stop(0, Signal::KILL);
        let aof = lab.dir.join("0/appendonlydir");
        fs::remove_dir_all(&aof).and_then(|()| fs::rename(lab.dir.join("sealed"), &aof)).expect("a restored backup");
        start(&mut lab, 0, RUSSET);
        fixture::verify(&lab);
    }
}

/// The data are in an RDB base, a base of commands, and an incremental file.
fn record_aof(recorder: &mut Recorder) {
    for (node, option) in
        (0..).zip(["aof-use-rdb-preamble yes", "aof-use-rdb-preamble no", "aof-timestamp-enabled yes"])
    {
        create(&mut recorder.lab, node, &recorder.program, &format!("appendonly yes; appendfsync always; {option}"));
        fill(recorder, node, ALL);
    }
    recorder.run(0, "BACKUP START");
    wait_for_reply(&recorder.lab, 0, "BACKUP STATUS", "incrementing");
    rewrite_aof(recorder, 1);
    (0..3).for_each(|node| recorder.run(node, &format!("MULTI; INCR integer; LPOP list; EXEC\n{DIGEST}")));
    recorder.run(0, "BACKUP SEAL");
    (0..3).for_each(|node| recorder.lab.stop(node, Signal::KILL));
    fs::rename(recorder.lab.dir.join("0/backupdir"), recorder.lab.dir.join("sealed")).expect("a sealed backup");
}

#[test]
fn member_expiry_blessings_time_series_and_roles_load() {
    fixture::copies("redis-8.12", record_redis_8_12).for_each(|mut lab| fixture::start_and_verify(&mut lab));
}

/// The data are in an RDB file, an incremental AOF and a base of commands, and the role is in a configuration file.
fn record_redis_8_12(recorder: &mut Recorder) {
    let aof = "appendonly yes; aof-use-rdb-preamble no";
    for (node, directives) in (0..).zip(["appendonly no", aof, aof]) {
        create(&mut recorder.lab, node, &recorder.program, directives);
        recorder.run(node, &format!("{REDIS_8_12}\n{DIGEST}"));
    }
    let script = "
        ACL SETROLE reader ~shared:* +get; ACL SETUSER shop on >example role=reader; CONFIG REWRITE
        ? ACL DRYRUN shop GET shared:1";
    recorder.run(0, script);
    rewrite_aof(recorder, 2);
    (0..3).for_each(|node| recorder.lab.stop(node, Signal::TERM));
}

#[test]
fn imported_hashes_keep_their_templates() {
    fixture::copies("templates", record_templates).for_each(|mut lab| fixture::start_and_verify(&mut lab));
}

/// The hash is in an RDB file, an incremental AOF and a base of commands.
fn record_templates(recorder: &mut Recorder) {
    let aof = "appendonly yes; aof-use-rdb-preamble no";
    let script = "
        HIMPORT PREPARE user name city; HIMPORT SET row user first second
        ? OBJECT ENCODING row";
    for (node, directives) in (0..).zip(["appendonly no", aof, aof]) {
        create(&mut recorder.lab, node, &recorder.program, directives);
        recorder.run(node, &format!("{script}\n{DIGEST}"));
    }
    rewrite_aof(recorder, 2);
    (0..3).for_each(|node| recorder.lab.stop(node, Signal::TERM));
    assert!(read(&recorder.lab, "0/dump.rdb").contains("russet-templates"));
    assert!(read(&recorder.lab, "1/appendonlydir/appendonly.aof.1.incr.aof").contains("rESTORE"));
    assert!(read(&recorder.lab, "2/appendonlydir/appendonly.aof.2.base.aof").contains("hMSET"));
}

#[test]
fn a_schedule_of_backups_continues() {
    for mut lab in fixture::copies("schedule", record_schedule) {
        let recorded = dated_backups(&lab);
        assert_eq!(recorded.len(), 2);
        start(&mut lab, 0, RUSSET);
        lab.ok(&format!("cluster restore @0 backups/{} --yes", recorded[1]));
        fixture::verify(&lab);

        lab.ok(SCHEDULED_BACKUP);
        let kept = dated_backups(&lab);
        assert_eq!(kept.len(), 2);
        assert!(kept.contains(&recorded[1]) && !kept.contains(&recorded[0]), "{kept:?}");
    }
}

/// Only the backups have the data.
fn record_schedule(recorder: &mut Recorder) {
    create(&mut recorder.lab, 0, &recorder.program, "save \"\"");
    for value in ["old", "new"] {
        recorder.run(0, &format!("SET key {value}"));
        run_tool(recorder, SCHEDULED_BACKUP);
    }
    recorder.run(0, DIGEST);
    recorder.lab.stop(0, Signal::TERM);
}

#[test]
fn a_spared_backup_stays_until_its_keys_are_back() {
    for mut lab in fixture::copies("spared-backup", record_spared_backup) {
        let spared = dated_backups(&lab).remove(0);
        fixture::start_and_verify(&mut lab);
        assert_eq!(lab.json(&format!("{SCHEDULED_BACKUP} --run-id run-3"))["written"], false);
        expect(&mut lab.tool(SCHEDULED_BACKUP), 0, "is spared: it has 100 keys");

        lab.ok(&format!("cluster restore @0 backups/{spared} --flush --yes"));
        lab.ok(SCHEDULED_BACKUP);
        assert!(!dated_backups(&lab).contains(&spared));
    }
}

/// The schedule has already deleted the first backup after the loss of keys.
fn record_spared_backup(recorder: &mut Recorder) {
    create(&mut recorder.lab, 0, &recorder.program, "");
    for key_count in [100, 1, 2, 3] {
        recorder.run(0, &format!("FLUSHALL; DEBUG POPULATE {key_count}"));
        run_tool(recorder, &format!("{SCHEDULED_BACKUP} --run-id run-{key_count}"));
    }
    recorder.run(0, DIGEST);
    recorder.lab.stop(0, Signal::TERM);
}

#[test]
fn an_interrupted_restore_of_a_prefix_is_completed() {
    for mut lab in fixture::copies("restore-marker", record_restore_marker) {
        fixture::start_and_verify(&mut lab);
        lab.fails(SCHEDULED_BACKUP, "a restore is running or was interrupted");
        lab.ok(PREFIX_RESTORE);
        assert_eq!(lab.call::<Vec<String>>(0, "KEYS *"), ["shop:1"]);
    }
}

/// The restore's user may write the marker, but none of the backup's keys.
fn record_restore_marker(recorder: &mut Recorder) {
    create(&mut recorder.lab, 0, &recorder.program, "");
    recorder.run(0, "MSET shop:1 a blog:1 b");
    run_tool(recorder, "cluster backup @0 backup");
    recorder.run(0, "FLUSHALL; ACL SETUSER limited on nopass +@all ~*russet:restore-in-progress");
    let mut restore = released_tool(recorder, &format!("{PREFIX_RESTORE} --user limited"));
    expect(&mut restore, 1, "The restore is incomplete");
    recorder.run(0, DIGEST);
    recorder.lab.stop(0, Signal::TERM);
}

/// The names of the directories in `backups`, in ascending order.
fn dated_backups(lab: &Lab) -> Vec<String> {
    let entries = fs::read_dir(lab.dir.join("backups")).expect("a directory");
    let directories = entries.map(|entry| entry.expect("an entry")).filter(|entry| entry.path().is_dir());
    let mut names: Vec<_> = directories.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect();
    names.sort();
    names
}

#[test]
fn rewritten_configurations_and_acl_files_load() {
    fixture::copies("config", record_config).for_each(|mut lab| fixture::start_and_verify(&mut lab));
}

fn record_config(recorder: &mut Recorder) {
    fs::write(recorder.lab.dir.join("users.acl"), "").expect("an ACL file");
    for (node, directives) in (0..).zip(["", "aclfile ../users.acl"]) {
        create(&mut recorder.lab, node, &recorder.program, directives);
        let script = "
            ACL SETUSER shop on >example ~shop:* %R~shared:* &news +@read -keys +config|get (~queue:* +lpush)
            CONFIG SET maxmemory 100mb notify-keyspace-events Ex; CONFIG REWRITE
            ? ACL GETUSER shop
            ? AUTH shop example; CONFIG GET maxmemory
            ? CONFIG GET notify-keyspace-events";
        recorder.run(node, script);
    }
    recorder.run(1, "ACL SAVE");
    (0..2).for_each(|node| recorder.lab.stop(node, Signal::KILL));
}

#[test]
fn adaptive_eviction_and_its_settings_survive_a_restart() {
    fixture::copies("eviction", record_eviction).for_each(|mut lab| fixture::start_and_verify(&mut lab));
}

/// The classes of the keys are in an RDB file, and the policy is in a rewritten configuration.
fn record_eviction(recorder: &mut Recorder) {
    create(&mut recorder.lab, 0, &recorder.program, "cache-stats-prefixes shop:");
    let script = "
        CONFIG SET maxmemory-policy allkeys-adaptive; CONFIG REWRITE; MSET used 1 unused 2; GET used; GET used
        ? CONFIG GET maxmemory-policy
        ? CONFIG GET cache-stats-prefixes
        ? OBJECT FREQ used
        ? OBJECT FREQ unused";
    recorder.run(0, &format!("{script}\n{DIGEST}"));
    recorder.lab.stop(0, Signal::TERM);
}

#[test]
fn stored_replication_offsets_allow_a_partial_resync() {
    for mut lab in fixture::copies("replication", record_replication) {
        fixture::start_and_verify(&mut lab);
        for master in [0, 2] {
            query(&lab, master, "SELECT 3; SET key new").expect("a write");
            wait_for_reply(&lab, master + 1, "SELECT 3; GET key", "new");
            assert!(lab.call::<String>(master, "INFO stats").contains("sync_full:0\r\nsync_partial_ok:1\r\n"));
        }
    }
}

/// One pair has its offsets in the `repl-*` fields of RDB files, the other in `#REPL:` and `#SUM:` annotations.
fn record_replication(recorder: &mut Recorder) {
    for (master, directives) in [(0, "appendonly no"), (2, "appendonly yes; save \"\"")] {
        let (lab, replica) = (&mut recorder.lab, master + 1);
        create(lab, master, &recorder.program, directives);
        create(lab, replica, &recorder.program, &format!("{directives}; replicaof 127.0.0.1 @{master}"));
        wait_for_reply(lab, replica, "INFO replication", "master_link_status:up");
        recorder.run(master, "SET first 1; SELECT 3; SET key old; WAIT 1 0");
        for node in [master, replica] {
            recorder.run(node, DIGEST);
            recorder.lab.stop(node, Signal::TERM);
        }
    }
}

#[test]
fn a_cluster_restarts_and_its_backup_is_restored() {
    const REPLACED: &str = "The data files are not the ones that this node last wrote";
    for mut lab in fixture::copies("cluster", record_cluster) {
        let run_record = read(&lab, "0/.nodes.conf.run");
        start_with_sync_state(&mut lab, &(0..4).map(|node| format!("{node}/nodes.conf.sync")).collect::<Vec<_>>());
        (0..3).for_each(|node| wait_for_reply(&lab, node, "INFO replication", "sync_replication_guaranteed:1"));
        wait_for_reply(&lab, 3, "INFO replication", "sync_replication_state:in-sync");
        for (node, mark) in [(1, "[6000->-"), (2, "[6000-<-")] {
            assert!(lab.call::<String>(node, "CLUSTER NODES").contains(mark));
            lab.call::<()>(node, "CLUSTER SETSLOT 6000 STABLE");
        }

        lab.ok("cluster restore @0 backup --flush --yes");
        fixture::verify(&lab);

        // The record of the last run matches the release's data files, and no others.
        assert!(!read(&lab, "0/log").contains(REPLACED));
        lab.call::<()>(0, "SAVE");
        lab.stop(0, Signal::KILL);
        fs::write(lab.dir.join("0/.nodes.conf.run"), run_record).expect("the release's record");
        start(&mut lab, 0, RUSSET);
        wait_until(REPLACED, || read(&lab, "0/log").contains(REPLACED));
    }
}

/// Three masters and a replica, with synchronous replication, a pinned database, an index and an open slot.
fn record_cluster(recorder: &mut Recorder) {
    let directives = "cluster-enabled yes; cluster-databases 2; cluster-pinned-databases 1; sync-replication yes; \
        cluster-failover-on-shutdown no; cluster-replica-no-failover yes";
    let persistence = ["", "appendonly yes; aof-use-rdb-preamble no", "appendonly yes", ""];
    for (node, persistence) in (0..).zip(persistence) {
        create(&mut recorder.lab, node, &recorder.program, &format!("{directives}; {persistence}"));
    }
    run_tool(recorder, "cluster create @0 @1 @2 --replicas 0 --yes --wait 60");
    run_tool(recorder, "cluster add-node @0 @3 --replica-of @1 --yes --wait 60");
    wait_for_reply(&recorder.lab, 3, "INFO replication", "sync_replication_state:in-sync");
    recorder.run(0, "FT.CREATE index SCHEMA rank NUMERIC; HSET b rank 1");
    recorder.run(1, "HSET c rank 2; SELECT 1; MSET a pinned b pinned\n? SELECT 1; MGET a b");
    recorder.run(2, "HSET a rank 3\n? FT.SEARCH index * NOCONTENT SORTBY rank");
    rewrite_aof(recorder, 1);
    run_tool(recorder, "cluster backup @0 backup");
    let [source, target] = [1, 2].map(|node| recorder.lab.call::<String>(node, "CLUSTER MYID"));
    recorder.run(2, &format!("CLUSTER SETSLOT 6000 IMPORTING {source}"));
    recorder.run(1, &format!("CLUSTER SETSLOT 6000 MIGRATING {target}"));
    (0..4).for_each(|node| recorder.run(node, &format!("? CLUSTER MYID\n? CLUSTER MYSHARDID\n{DIGEST}")));
    (0..4).for_each(|node| recorder.lab.stop(node, Signal::TERM));
}

#[test]
fn an_unsettled_graceful_failover_is_decided_after_a_restart() {
    for mut lab in fixture::copies("failover", record_failover) {
        // A rival that runs alone cannot settle the dispute, so it must write the same variable again.
        for (node, variable) in [(0, "failoverTo"), (3, "failoverFrom")] {
            let file = format!("{node}/nodes.conf");
            let recorded = read(&lab, &file);
            let dispute = &recorded[recorded.find(variable).expect(variable)..];
            start(&mut lab, node, RUSSET);
            fs::remove_file(lab.dir.join(&file)).expect("nodes.conf");
            lab.call::<()>(node, "CLUSTER SAVECONFIG");
            assert!(read(&lab, &file).contains(dispute.trim_end()), "node {node} has lost {dispute}");
            lab.stop(node, Signal::KILL);
        }

        fixture::start_and_verify(&mut lab);
        wait_until("one rival replicates the other", || {
            let is_synced = |node| lab.call::<String>(node, "INFO replication").contains("master_link_status:up");
            is_synced(0) != is_synced(3)
        });
        wait_until("the dispute is settled", || {
            !read(&lab, "0/nodes.conf").contains("failoverTo") && !read(&lab, "3/nodes.conf").contains("failoverFrom")
        });
        fixture::verify(&lab);
    }
}

/// Node 3 has won a graceful failover, but neither its master, node 0, nor the other voters have heard its claim.
fn record_failover(recorder: &mut Recorder) {
    const VOTERS: [u16; 2] = [1, 2];
    create_cluster_with_one_replica(recorder, "appendonly yes; appendfsync always");
    recorder.run(0, "SET b committed; WAITAOF 1 1 0");
    for node in [0, 3] {
        recorder.run(node, &format!("? CLUSTER MYID\n? READONLY; GET b\n{DIGEST}"));
    }

    let lab = &mut recorder.lab;
    for voter in VOTERS {
        lab.signal(voter, Signal::STOP);
    }
    lab.call::<()>(3, "CLUSTER FAILOVER");
    wait_until("the master stores the dispute", || read(lab, "0/nodes.conf").contains("failoverTo"));
    lab.signal(0, Signal::STOP);
    freeze_after_sending(lab, 3, "auth-req");
    for voter in VOTERS {
        lab.signal(voter, Signal::CONT);
        freeze_after_sending(lab, voter, "auth-ack");
    }
    lab.signal(3, Signal::CONT);
    wait_until("the winner stores the dispute", || read(lab, "3/nodes.conf").contains("failoverFrom"));
    for node in (0..4).rev() {
        lab.stop(node, Signal::KILL);
    }
}

/// Nodes 0 to 2 are masters, and node 3 replicates node 0.
fn create_cluster_with_one_replica(recorder: &mut Recorder, directives: &str) {
    for node in 0..4 {
        create(&mut recorder.lab, node, &recorder.program, &format!("cluster-enabled yes; {directives}"));
    }
    run_tool(recorder, "cluster create @0 @1 @2 --replicas 0 --yes --wait 60");
    run_tool(recorder, "cluster add-node @0 @3 --replica-of @0 --yes --wait 60");
}

/// Suspends a node once it has sent a bus message of this type.
fn freeze_after_sending(lab: &Lab, node: u16, message: &str) {
    wait_for_reply(lab, node, "CLUSTER INFO", &format!("cluster_stats_messages_{message}_sent"));
    // The message may still be waiting for a write of nodes.conf.
    query(lab, node, "CLUSTER SAVECONFIG; PING").expect("a saved configuration");
    lab.signal(node, Signal::STOP);
}

#[test]
fn a_pending_failback_completes_after_a_restart() {
    for mut lab in fixture::copies("failback", record_failback) {
        fixture::start_and_verify(&mut lab);
        wait_for_reply(&lab, 3, "INFO replication", "master_link_status:up");
        wait_for_reply(&lab, 0, "GET b", "new");
    }
}

/// Node 0 has handed its role to node 3, and is killed during its final save. Its RDB file has an old value.
fn record_failback(recorder: &mut Recorder) {
    create_cluster_with_one_replica(recorder, "cluster-failback-window 300000");
    recorder.run(0, "SET b old; SAVE; SET b new; WAIT 1 0; CONFIG SET rdb-key-save-delay 100000000");
    for node in [0, 3] {
        recorder.run(node, &format!("? CLUSTER MYID\n? READONLY; GET b\n{DIGEST}"));
    }

    let lab = &mut recorder.lab;
    lab.signal(0, Signal::TERM);
    wait_until("the stand-in stores the failback", || read(lab, "3/nodes.conf").contains("failbackTo"));
    wait_until("the final save begins", || read(lab, "0/log").contains("Saving the final RDB"));
    wait_until("the shutdown is recorded", || read(lab, "0/.nodes.conf.run").contains("stopping"));
    lab.stop(0, Signal::KILL);
    for node in (1..4).rev() {
        lab.stop(node, Signal::TERM);
    }
}

#[test]
fn a_finished_slot_import_is_kept_and_an_interrupted_one_is_discarded() {
    fixture::copies("slot-import", record_slot_import).for_each(|mut lab| fixture::start_and_verify(&mut lab));
}

/// Node 0 writes an RDB base during two imports. The test acts as their source, to control their progress.
fn record_slot_import(recorder: &mut Recorder) {
    let directives = "cluster-enabled yes; appendonly yes; appendfsync always";
    (0..3).for_each(|node| create(&mut recorder.lab, node, &recorder.program, directives));
    run_tool(recorder, "cluster create @0 @1 @2 --replicas 0 --yes --wait 60");
    let source: String = recorder.lab.call(2, "CLUSTER MYID");
    let exchange = |mut link: &TcpStream, request: &str, reply: &str| {
        write!(link, "{request}\r\n").expect(request);
        assert!(BufReader::new(link).lines().any(|line| line.expect(request) == reply), "{request}");
    };
    let [finished, _interrupted] = [("a", 15495), ("d", 11298)].map(|(key, slot)| {
        let link = TcpStream::connect(("127.0.0.1", recorder.lab.port(0))).expect("a connection");
        link.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        let proposal = format!("SOURCE {source} NAME {} SLOTSRANGE {slot} {slot}", key.repeat(40));
        exchange(&link, &format!("CLUSTER SYNCSLOTS ESTABLISH {proposal}"), "+OK");
        exchange(&link, &format!("SET {key} imported\r\nCLUSTER SYNCSLOTS SNAPSHOT-EOF"), "REQUEST-PAUSE");
        link
    });
    rewrite_aof(recorder, 0);
    exchange(&finished, "CLUSTER SYNCSLOTS PAUSED", "REQUEST-FAILOVER");
    write!(&finished, "CLUSTER SYNCSLOTS FAILOVER-GRANTED\r\n").expect("a request");
    wait_for_reply(&recorder.lab, 0, "GET a", "imported");
    recorder.run(0, &format!("SET b own\n? GET a\n{DIGEST}"));
    (0..3).for_each(|node| recorder.lab.stop(node, Signal::KILL));
}

#[test]
fn a_sentinel_group_restarts_after_a_crash() {
    for mut lab in fixture::copies("sentinel", record_sentinel) {
        let servers = (0..2).map(|node| format!("{node}/replication-{}.sync", lab.port(node)));
        let files: Vec<_> = servers.chain(SENTINELS.map(|node| format!("{node}/sentinel.conf.sync"))).collect();
        start_with_sync_state(&mut lab, &files);
        sentinel::wait_for_group(&lab, 1);
        wait_for_reply(&lab, 1, "INFO replication", "sync_replication_guaranteed:1");
        SENTINELS.for_each(|node| wait_for_reply(&lab, node, "SENTINEL MASTER group", r#""config-epoch", "1""#));
    }
}

/// A group with synchronous replication, after one failover.
fn record_sentinel(recorder: &mut Recorder) {
    let lab = &mut recorder.lab;
    sentinel::create_group(lab, &recorder.program, "appendonly yes; appendfsync always; sync-replication yes");
    wait_for_reply(lab, 1, "INFO replication", "sync_replication_state:in-sync");
    sentinel::fail_over(lab, 1);
    wait_for_reply(lab, 0, "INFO replication", "sync_replication_state:in-sync");
    recorder.run(1, "SET key committed\n? GET key");
    SENTINELS.for_each(|node| recorder.run(node, "SENTINEL FLUSHCONFIG\n? SENTINEL MYID"));
    (0..SENTINELS.end).rev().for_each(|node| recorder.lab.stop(node, Signal::KILL));
}

/// Also checks that each node accepts its state file: it remains the same voter, and does not leave its in-sync set.
fn start_with_sync_state(lab: &mut Lab, files: &[String]) {
    let voters = |lab: &Lab| -> Vec<serde_json::Value> {
        let states = files.iter().map(|file| serde_json::from_str::<serde_json::Value>(&read(lab, file)).expect(file));
        states.map(|state| state.get("store").expect("the voter's ID").clone()).collect()
    };
    let before = voters(lab);
    fixture::start_and_verify(lab);
    assert_eq!(voters(lab), before);
    for node in 0..files.len() {
        assert!(!read(lab, &format!("{node}/log")).contains("may have lost acknowledged writes"), "node {node}");
    }
}

fn fill(recorder: &mut Recorder, node: u16, datasets: &[&str]) {
    redis::cmd("FUNCTION").arg("LOAD").arg(LIBRARY).exec(&mut recorder.lab.connect(node)).expect("a library");
    recorder.run(node, &format!("? FCALL one 0\n{}", datasets.concat()));
}

fn rewrite_aof(recorder: &mut Recorder, node: u16) {
    recorder.run(node, "BGREWRITEAOF");
    wait_for_reply(&recorder.lab, node, "INFO persistence", r"aof_rewrite_in_progress:0\r\naof_rewrite_scheduled:0");
}

/// Runs a subcommand of the released binary.
fn run_tool(recorder: &Recorder, line: &str) {
    expect(&mut released_tool(recorder, line), 0, "");
}

fn released_tool(recorder: &Recorder, line: &str) -> Command {
    let mut command = Command::new(&recorder.program);
    command.args(recorder.lab.words(line)).current_dir(&recorder.lab.dir);
    command
}

fn read(lab: &Lab, file: &str) -> String {
    String::from_utf8_lossy(&fs::read(lab.dir.join(file)).expect(file)).into_owned()
}
