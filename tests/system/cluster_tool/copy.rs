//! `russet migrate --copy`.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::process::{Child, ExitStatus, Stdio};
use std::{fs, thread};

use redis::{Commands, Value, cmd};

use super::harness::{Lab, RUSSET, expect, wait_until};
use super::migrate::{fill, start};
use crate::environment::reference_server;
use crate::server::signal;
use crate::wait::{TIMEOUT, wait_for};

const DEBUG: &str = "enable-debug-command yes\nsave \"\"\n";
/// Makes a page 8 KiB, so that small values count as large.
const SMALL: &str = "maxmemory 16mb\nmaxmemory-policy allkeys-lru\nrepl-backlog-size 16kb\n";
const FAR: &str = "9999999999999";

#[test]
fn a_managed_redis_moves_into_a_cluster_despite_a_failover() {
    let Some(redis) = reference_server("RUSSET_TEST_REDIS_8_10") else { return };
    let mut lab = Lab::cluster(3, 1, "--cluster-manual-failover-timeout 60000");
    let renamed =
        ["CONFIG", "ACL", "PSYNC", "SYNC", "REPLICAOF", "MIGRATE"].map(|name| format!("rename-command {name} \"\"\n"));
    start(&mut lab, 6..7, &redis, &format!("{DEBUG}{SMALL}{}notify-keyspace-events KAm", renamed.concat()));
    start(&mut lab, 7..8, &redis, DEBUG);
    fill_types(&lab, 6);
    run(
        &lab,
        6,
        &[
            "VADD vectors VALUES 2 1 2 a",
            &format!("HPEXPIREAT hash:1 {FAR} FIELDS 1 1"),
            &format!("HPEXPIREAT hash:400 {FAR} FIELDS 1 7"),
        ],
    );
    let library = "#!lua name=shop\nredis.register_function('answer', function() return 42 end)";
    cmd("FUNCTION").arg("LOAD").arg(library).exec(&mut lab.connect(6)).expect("a library");

    let copy = Running::start(&lab, "@6 @0");
    run(&lab, 6, &["RENAME list:400 renamed", "DEL set:400"]);
    let mut client = lab.client();
    wait_until(|| client.exists("renamed") == Ok(true) && client.exists("set:400") == Ok(false));
    run(&lab, 3, &["CLUSTER FAILOVER"]);
    copy.await_log("reconnecting", 1);
    copy.await_log("Stop the", 2);
    // XACK has no notification.
    run(&lab, 6, &["XACK stream:400 group 2-1", "APPEND string:400 more", "PERSIST zset:400"]);
    assert!(copy.finish().contains("Repaired"));
    lab.fails("migrate --copy @6 @0 --yes --idle 0", "has finished");

    lab.ok("migrate --copy @1 @7 --yes --idle 0 --progress-file back");
    assert_equal(&lab, 6, 7, &["FCALL answer 0", "VCARD vectors", "DEL vectors", "HPEXPIRETIME hash:400 FIELDS 2 7 8"]);
    assert_equal(
        &lab,
        6,
        7,
        &["DEBUG DIGEST", "PEXPIRETIME renamed", "XINFO GROUPS stream:400", "XPENDING stream:400 group"],
    );
}

#[test]
fn both_feeds_follow_every_kind_of_change() {
    let Some(valkey) = reference_server("RUSSET_TEST_VALKEY") else { return };
    for (method, client_type) in [("notifications", "pubsub"), ("replication", "replica")] {
        let mut lab = Lab::new();
        start(&mut lab, 0..2, &valkey, DEBUG);
        run(&lab, 0, &["MSET a 1 b 2 c 3", "RPUSH list 2 1"]);
        let copy = Running::start(&lab, &format!("@0 @1 --changes {method}"));
        let gap = format!("CLIENT KILL TYPE {client_type}");
        for lines in [
            &["MOVE a 1", "COPY b d DB 2", "SORT list STORE sorted", "PEXPIRE c 1"][..],
            &["SWAPDB 0 1"],
            &[&gap, "DEL a"],
            &["SET e 1"],
            &["DEL e"],
            &["FLUSHALL", "SET f 1"],
        ] {
            run(&lab, 0, lines);
            wait_until(|| lab.call::<String>(0, "DEBUG DIGEST") == lab.call::<String>(1, "DEBUG DIGEST"));
        }
        let written: (bool, u32) =
            redis::pipe().set("g", 1).cmd("WAIT").arg(1).arg(250).query(&mut lab.connect(0)).expect("replies");
        assert_eq!(written, (true, 0), "the tool acknowledges nothing");
        assert!(!copy.finish().contains("Repaired"));
        assert_equal(&lab, 0, 1, &["DEBUG DIGEST", "CONFIG GET notify-keyspace-events"]);
    }
}

#[test]
fn member_expiry_and_blessings_are_copied() {
    let mut lab = Lab::new();
    start(&mut lab, 0..2, RUSSET, DEBUG);
    let saddex = format!("SADDEX s PXAT {FAR} MEMBERS 1 a");
    run(&lab, 0, &[&saddex, "MSET a 1 b 2", "BLESS SET s NO-EVICT", "BLESS SET a NO-EVICT"]);
    let copy = Running::start(&lab, "@0 @1");
    run(&lab, 0, &["BLESS CLEAR a NO-EVICT", "BLESS SET b NO-EVICT"]);
    copy.finish();
    assert_equal(&lab, 0, 1, &["SPEXPIRETIME s MEMBERS 1 a", "BLESS GET s", "BLESS GET a", "BLESS GET b"]);
}

#[test]
fn a_copy_that_would_lose_a_compaction_rule_is_refused() {
    let mut lab = Lab::cluster(3, 0, "");
    start(&mut lab, 3..4, RUSSET, DEBUG);
    for (source, destination) in [("{t}raw", "{t}hourly"), ("raw", "hourly")] {
        let rule = format!("TS.CREATERULE {source} {destination} AGGREGATION avg 10");
        run(&lab, 3, &[&format!("TS.CREATE {source}"), &format!("TS.CREATE {destination}"), &rule]);
    }
    lab.fails("migrate --copy @3 @0 --dry-run", "such as that into the key \"hourly\"");
    lab.ok("migrate --copy @3 @0 --dry-run --skip rules");
    lab.ok("migrate --copy @3 @0 --dry-run --prefix {t}");
}

#[test]
fn a_killed_copy_resumes_and_spares_foreign_keys() {
    let mut lab = Lab::new();
    start(&mut lab, 0..2, RUSSET, SMALL);
    run(&lab, 0, &["MSET a:1 1 a:2 2 a:3 3 a:tmp 1 b 1"]);
    let (line, target) =
        ("@0 @1 --prefix a: --exclude-prefix a:tmp --db 0:2", |line: &str| lab.ok(&format!("cli @1 -n 2 {line}")));
    target("SET b foreign");
    let copy = Running::start(&lab, &format!("{line} --rate 10kb"));
    lab.fails(&format!("migrate --copy {line} --yes"), "another copy running");
    run(&lab, 0, &["SETRANGE a:large 2000000 x"]);
    wait_until(|| target("KEYS *").contains("russet-copy"));
    assert_eq!(target("EXISTS a:large"), "0\n");
    drop(copy);

    run(&lab, 0, &["DEL a:1 a:large", "SET a:2 changed"]);
    target("SET a:other foreign");
    lab.fails("migrate --copy @0 @1 --yes", "belongs to another copy");
    for write in ["SET a:other 1", "SADD a:other 1", "SETRANGE a:other 50000 x"] {
        let mut copy = Running::start(&lab, line);
        run(&lab, 0, &[write]);
        copy.await_log("already has the key", 1);
        assert_eq!(copy.wait_for_exit().code(), Some(1));
        lab.fails(&format!("migrate --copy {line} --yes"), "nothing was changed");
        run(&lab, 0, &["DEL a:other"]);
    }
    assert_eq!(target("MGET a:2 a:3 a:other b") + &target("DBSIZE"), "changed\n3\nforeign\nforeign\n4\n");
    run(&lab, 0, &["SET a:other new"]);
    assert_eq!(lab.json(&format!("migrate --copy {line} --yes --idle 0 --replace"))["copied_keys"], 1);
    assert_eq!(target("MGET a:other b"), "new\nforeign\n");
    assert_equal(&lab, 0, 1, &["CONFIG GET notify-keyspace-events"]);
}

#[test]
fn an_interrupted_copy_leaves_nothing_behind() {
    let mut lab = Lab::new();
    start(&mut lab, 0..2, RUSSET, SMALL);
    run(&lab, 0, &["SET kept 1"]);
    for name in ["QUIT", "TSTP"] {
        let mut copy = Running::start(&lab, "@0 @1 --rate 10kb");
        signal("HUP", copy.process.id());
        run(&lab, 0, &["SETRANGE large 2000000 x"]);
        wait_until(|| lab.call::<u32>(1, "DBSIZE") == 2);
        signal(name, copy.process.id());
        assert_eq!(copy.wait_for_exit().code(), Some(1));
        run(&lab, 0, &["DEL large"]);
        assert_equal(&lab, 0, 1, &["KEYS *", "CONFIG GET notify-keyspace-events"]);
    }
    drop(Running::start(&lab, "@0 @1"));
    run(&lab, 0, &["FLUSHALL"]);
    lab.fails("migrate --copy @0 @1 --yes", "the source is empty");
    assert_equal(&lab, 0, 1, &["CONFIG GET notify-keyspace-events"]);
}

#[test]
fn keys_that_the_target_loses_are_noticed() {
    let mut lab = Lab::new();
    start(&mut lab, 0..2, RUSSET, SMALL);
    run(&lab, 0, &["SET kept 1"]);
    let copy = Running::start(&lab, "@0 @1");
    run(&lab, 1, &["FLUSHALL"]);
    wait_until(|| lab.call(1, "EXISTS kept"));
    run(&lab, 1, &["CONFIG SET maxmemory 1"]);
    copy.await_log("has evicted keys", 1);
}

#[test]
fn a_busy_source_is_awaited_and_an_old_snapshot_deletes_nothing() {
    let mut lab = Lab::new();
    start(&mut lab, 0..2, RUSSET, "save \"\"\nbusy-reply-threshold 10");
    run(&lab, 0, &["SET old 1", "SAVE"]);
    let copy = Running::start(&lab, "@0 @1");
    let mut script = lab.connect(0);
    script.send_packed_command(&cmd("EVAL").arg("while true do end").arg(0).get_packed_command()).expect("a request");
    copy.await_log("reconnecting", 1);
    run(&lab, 0, &["SCRIPT KILL"]);
    copy.await_log("Stop the", 2);
    run(&lab, 0, &["MSET a 1 b 2 c 3", "SWAPDB 1 2"]);
    copy.await_log("Scanning again", 1);
    wait_until(|| lab.call::<u32>(1, "DBSIZE") == 4);
    lab.restart(0..1);
    copy.await_log("lost most of its keys", 1);
    assert_eq!(lab.call::<u32>(1, "DBSIZE"), 4);
}

#[test]
fn a_proxy_port_is_refused() {
    let mut lab = Lab::cluster(1, 0, "--proxy-port @2");
    start(&mut lab, 1..2, RUSSET, "");
    lab.fails("migrate --copy @1 @2 --dry-run", "is a proxy port");
}

#[test]
fn a_progress_file_of_version_1_resumes() {
    let mut lab = Lab::new();
    start(&mut lab, 0..2, RUSSET, "");
    // The sample claims a:kept, a:deleted and the library shop, releases a:foreign, and ends in a torn record.
    let mut parts = include_bytes!("../../data/copy-v1.progress").splitn(3, |byte| *byte == b'\n');
    let [signature, header, records] = [(); 3].map(|()| parts.next().expect("three parts"));
    let header = lab.words(&String::from_utf8_lossy(header).replace("27110", "@0").replace("27111", "@1")).concat();
    let write = |signature: &[u8]| {
        fs::write(lab.dir.join("russet-copy.progress"), [signature, header.as_bytes(), records].join(&b'\n'))
            .expect("a file")
    };
    run(&lab, 0, &["SET a:kept new"]);
    lab.ok("cli @1 -n 2 MSET a:kept old a:deleted old a:foreign old");
    let library = "#!lua name=shop\nredis.register_function('f', function() end)";
    cmd("FUNCTION").arg("LOAD").arg(library).exec(&mut lab.connect(1)).expect("a library");
    let line = "migrate --copy @0 @1 --prefix a: --exclude-prefix a:tmp --db 0:2 --yes --idle 0";
    write(b"russet-copy 2");
    lab.fails(line, "format version 2");
    write(signature);
    lab.ok(line);
    assert_eq!(lab.ok("cli @1 -n 2 MGET a:kept a:deleted a:foreign"), "new\n\nold\n");
    assert_equal(&lab, 0, 1, &["FUNCTION LIST"]);
    lab.fails(line, "has finished");
}

#[test]
fn payloads_that_the_target_cannot_read_are_rebuilt_without_a_feed() {
    let (Some(valkey), Some(redis)) = (reference_server("RUSSET_TEST_VALKEY"), reference_server("RUSSET_TEST_REDIS_7"))
    else {
        return;
    };
    let mut lab = Lab::new();
    start(
        &mut lab,
        0..1,
        &valkey,
        &format!("{DEBUG}user default on nopass ~* +@all -psync -config -acl -replconf -memory"),
    );
    start(&mut lab, 1..3, &redis, DEBUG);
    fill_types(&lab, 0);
    lab.fails("migrate @0 @1 --yes", "--copy");
    for (maxmemory, is_full) in [("1mb", true), ("0", false)] {
        run(&lab, 1, &[&format!("CONFIG SET maxmemory {maxmemory}")]);
        assert_eq!(lab.ok("migrate --copy @1 @2 --dry-run").contains("latency-tracking"), is_full);
    }
    let copy = Running::start(&lab, "@0 @1");
    copy.await_log("later writes are not copied", 1);
    run(&lab, 0, &["DEL set:1", "LSET list:400 399 changed", "HSET hash:400 9 changed"]);
    copy.finish();
    assert_equal(&lab, 0, 1, &["DEBUG DIGEST", "XPENDING stream:400 group"]);
}

#[test]
fn writes_during_the_verification_and_an_emptied_source_prevent_success() {
    let mut lab = Lab::new();
    start(&mut lab, 0..2, RUSSET, DEBUG);
    run(&lab, 0, &["SETRANGE kept 5000 x"]);
    let copy = Running::start(&lab, "@0 @1 --rate 20kb");
    run(&lab, 1, &["SETRANGE kept 5000 y"]);
    wait_until(|| {
        run(&lab, 0, &["INCR counter"]);
        if !copy.log().contains("Verifying") {
            signal("USR1", copy.process.id());
        }
        copy.log().contains("during the verification")
    });
    lab.restart(0..1);
    copy.await_log("lost most of its keys", 1);
    drop(copy);
    lab.fails("migrate --copy @0 @1 --yes", "the source is empty");
    assert_eq!(lab.call::<String>(1, "GETRANGE kept -1 -1"), "x");
}

#[test]
fn collisions_and_a_small_target_are_refused() {
    let mut lab = Lab::new();
    start(&mut lab, 0..1, RUSSET, "");
    start(&mut lab, 1..2, RUSSET, "maxmemory 2mb\nmaxmemory-policy allkeys-lru\ndatabases 1");
    fill(&lab, 0, 300, 7000);
    lab.ok("cli @0 -n 1 SET a 1");
    for (line, cause) in [
        ("@0 localhost:@0", "same server"),
        ("@1 @0", "swapped"),
        ("@0 @1", "no database 1"),
        ("@0 @1 --db 0,1:0", "would collide"),
        ("@0 @1 --db 0", "too small: it has"),
    ] {
        lab.fails(&format!("migrate --copy {line} --yes"), cause);
    }
    lab.ok("migrate --copy @0 @1 --db 0 --prefix key:1 --dry-run");
    expect(&mut lab.tool("migrate @0 @1 --prefix key:1 --yes"), 2, "--copy");
    assert!(!lab.dir.join("russet-copy.progress").exists());
    assert_eq!(lab.call::<u32>(1, "DBSIZE"), 0);
    lab.fails("migrate --copy @0 @1 --db 0 --skip maxmemory --yes", "too small: it uses");
    assert!(lab.call::<String>(1, "INFO stats").contains("evicted_keys:0\r"));
}

#[test]
fn a_copy_completes_in_the_smallest_target_that_its_plan_accepts() {
    const STEP_BYTES: usize = 16 << 10;
    let Some(redis) = reference_server("RUSSET_TEST_REDIS_8_10") else { return };
    // Values of 10,000 bytes are copied in pieces.
    for (target, value_bytes) in [(RUSSET, 10_000), (RUSSET, 5000), (RUSSET, 4000), (&redis, 1024)] {
        let mut lab = Lab::new();
        start(&mut lab, 0..1, RUSSET, DEBUG);
        start(&mut lab, 1..2, target, &format!("{DEBUG}{SMALL}"));
        fill(&lab, 0, 1200, value_bytes);
        let limits = Vec::from_iter((0..256).map(|step| 1200 * value_bytes + step * STEP_BYTES));
        let refused = limits.partition_point(|limit| {
            run(&lab, 1, &[&format!("CONFIG SET maxmemory {limit}")]);
            !lab.tool("migrate --copy @0 @1 --dry-run").output().expect("the tool runs").status.success()
        });
        // The plans themselves raise the target's memory usage, so the next few limits may be refused too.
        for limit in &limits[refused..] {
            run(&lab, 1, &[&format!("CONFIG SET maxmemory {limit}")]);
            let output = lab.tool("migrate --copy @0 @1 --yes --idle 0").output().expect("the tool runs");
            if output.status.success() {
                break;
            }
            let log = String::from_utf8_lossy(&output.stderr);
            assert!(log.contains("nothing was changed"), "{log}");
        }
        assert_eq!(lab.call::<u32>(1, "DBSIZE"), 1200);
    }
}

#[test]
fn a_source_that_reports_no_keys_role_or_commands_is_copied() {
    let mut lab = Lab::new();
    start(&mut lab, 0..2, RUSSET, DEBUG);
    run(&lab, 0, &["MSET a 1 b 2", "MOVE b 3"]);
    let relay = managed_service(lab.words("@0")[0].clone());
    assert_eq!(lab.json(&format!("migrate --copy {relay} @1 --yes --idle 0"))["compared_keys"], 2);
    assert_equal(&lab, 0, 1, &["DEBUG DIGEST"]);
}

#[test]
fn a_filter_must_match_keys() {
    let mut lab = Lab::new();
    start(&mut lab, 0..2, RUSSET, "");
    run(&lab, 0, &["MSET user:1 1 cart:1 1"]);
    for filter in ["--prefix user:*", "--prefix cart: --prefix user:*"] {
        lab.fails(&format!("migrate --copy @0 @1 --yes {filter}"), "pass \"user:\"");
    }
    for filter in ["--prefix User:", "--db 1", "--exclude-prefix u --exclude-prefix c"] {
        lab.fails(&format!("migrate --copy @0 @1 --yes {filter}"), "no key of the source matches");
    }
    assert!(lab.ok("migrate --copy @0 @1 --prefix user: --prefix x --dry-run").contains("no key starts with"));
}

#[test]
fn keys_deleted_after_a_rehearsal_do_not_return_unnoticed() {
    let mut lab = Lab::new();
    start(&mut lab, 0..2, RUSSET, DEBUG);
    run(&lab, 0, &["MSET kept 1 deleted 1"]);
    let line = "migrate --copy @0 @1 --yes --idle 0";
    assert!(lab.ok(line).contains("Point the clients"));
    run(&lab, 0, &["DEL deleted"]);
    lab.fails(line, "pass --repeat");
    lab.fails(&format!("{line} --progress-file new --repeat"), "empty the target");
    lab.fails(&format!("{line} --progress-file new"), "After a rehearsal");
    let report = lab.ok(&format!("{line} --progress-file new --replace"));
    assert!(report.contains("\"deleted\"") && report.contains("NOT verified"), "{report}");
    assert_eq!(lab.json(&format!("{line} --repeat"))["target_only_keys"], 0);
    assert_equal(&lab, 0, 1, &["DEBUG DIGEST"]);
}

#[test]
fn a_full_cache_is_copied_while_it_evicts() {
    let mut lab = Lab::new();
    start(&mut lab, 0..3, RUSSET, &format!("{DEBUG}{SMALL}"));
    fill(&lab, 0, 6000, 4000);
    lab.fails("migrate --copy @0 @1 --yes", "--allow-eviction");
    assert_eq!(lab.call::<u32>(1, "DBSIZE"), 0);
    run(&lab, 1, &["CONFIG SET maxmemory 8mb"]);
    let copy = Running::start(&lab, "@0 @1 --allow-eviction");
    run(&lab, 1, &["FLUSHALL"]);
    copy.await_log("Scanning again", 1);
    copy.finish();
    assert!(lab.call::<u32>(1, "DBSIZE") > 1000, "flushed keys are not taken for evicted ones");

    run(&lab, 2, &["CONFIG SET maxmemory 0"]);
    let mut copy = Running::start(&lab, "@0 @2 --progress-file second --changes none");
    signal("USR1", copy.process.id());
    let mut limit = 15 << 20;
    wait_until(|| {
        limit = (limit - 20_000).max(4 << 20);
        run(&lab, 0, &[&format!("CONFIG SET maxmemory {limit}")]);
        copy.process.try_wait().expect("a status").is_some()
    });
    assert!(copy.wait_for_exit().success() && !copy.log().contains("Repaired"), "{}", copy.log());
}

#[test]
fn a_refused_ping_does_not_restart_the_copy() {
    let mut lab = Lab::new();
    start(&mut lab, 0..1, RUSSET, "user default on nopass ~* &* +@all -ping");
    start(&mut lab, 1..2, RUSSET, "");
    run(&lab, 0, &["SET a 1"]);
    assert!(!Running::start(&lab, "@0 @1").finish().contains("reconnecting"));
}

#[test]
fn after_the_writers_stop_the_replication_feed_needs_no_scan() {
    let Some(redis) = reference_server("RUSSET_TEST_REDIS_8_10") else { return };
    let mut lab = Lab::new();
    start(&mut lab, 0..2, &redis, &format!("{DEBUG}repl-diskless-sync-delay 0"));
    fill_types(&lab, 0);
    let mut sentinel = lab.connect(0);
    let mut sentinel = sentinel.as_pubsub();
    sentinel.subscribe("__sentinel__:hello").expect("a subscription");
    let copy = Running::start(&lab, "@0 @1 --changes replication");
    assert!(lab.call::<String>(0, "INFO replication").contains("port=65536"), "sentinels would remember the tool");
    run(&lab, 0, &["CONFIG RESETSTAT", "XACK stream:400 group 2-1", "DEL set:1", "RENAME list:1 new", "MOVE hash:1 2"]);
    // The target is monitored.
    lab.ok("check @1");
    assert!(!copy.finish().contains("another client"));
    assert!(!lab.call::<String>(0, "INFO commandstats").contains("cmdstat_scan"));
    assert_equal(&lab, 0, 1, &["DEBUG DIGEST", "XPENDING stream:400 group"]);
}

#[test]
fn a_check_sends_no_write_to_a_cluster_only_while_a_copy_counts_them() {
    let mut lab = Lab::cluster(2, 0, "");
    start(&mut lab, 2..3, RUSSET, DEBUG);
    run(&lab, 2, &["MSET a 1 b 2"]);
    let copy = Running::start(&lab, "@2 @0 --changes replication");
    let check = || lab.ok("cluster check @0 --ignore no-replica,few-masters");
    let report = check();
    run(&lab, 2, &["CONFIG RESETSTAT"]);
    copy.finish();
    assert!(!lab.call::<String>(2, "INFO commandstats").contains("cmdstat_scan"));
    assert!(report.contains("no write was tested"), "{report}");
    wait_until(|| !check().contains("no write was tested"));
}

#[test]
fn a_deletion_on_the_target_brings_the_scan_back_and_long_strings_keep_their_size() {
    let mut lab = Lab::new();
    start(&mut lab, 0..2, RUSSET, &format!("{DEBUG}{SMALL}"));
    run(&lab, 0, &["SET a 1 EX 9999", "SETRANGE long 70000 x"]);
    // The copy works although it may not announce itself.
    run(&lab, 1, &["ACL SETUSER default resetchannels"]);
    let copy = Running::start(&lab, "@0 @1 --changes replication");
    // The source does not take the feed for a replica of Redis 7.0, which would lack this operation.
    run(&lab, 0, &["BITOP ONE bits long"]);
    run(&lab, 1, &["DEL a"]);
    let log = copy.finish();
    assert!(log.contains("Repaired"), "{log}");
    assert!(log.contains("another client has sent a write to the target"), "{log}");
    assert_equal(&lab, 0, 1, &["DEBUG DIGEST"]);
    assert!(lab.call::<u32>(1, "MEMORY USAGE long") < 90_000);
}

#[test]
fn the_copy_follows_a_sentinel_to_another_master() {
    let mut lab = Lab::new();
    start(&mut lab, 0..3, RUSSET, DEBUG);
    let monitor = |node| format!("SENTINEL MONITOR group 127.0.0.1 {} 1", lab.port(node));
    let (first, second) = (monitor(0), monitor(1));
    fs::write(lab.dir.join("sentinel.conf"), "logfile sentinel.log").expect("a file");
    lab.launch(3, lab.tool("sentinel.conf --sentinel --port @3 --bind 127.0.0.1"));
    lab.ok("ping @3 --live --wait 60");
    run(&lab, 0, &["SET a old"]);
    run(&lab, 1, &["SET a new"]);
    run(&lab, 3, &[&first]);
    let copy = Running::start(&lab, "@3 @2");
    run(&lab, 3, &["SENTINEL REMOVE group", &second]);
    copy.finish();
    assert_equal(&lab, 1, 2, &["DEBUG DIGEST"]);
}

/// Starts a relay to a port, which renames INFO's Keyspace section and its role field, and answers COMMAND with an
/// empty array. Returns the relay's port.
fn managed_service(port: String) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    let own = listener.local_addr().expect("an address").port();
    let pump = |mut from: TcpStream, mut to: TcpStream| {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(len @ 1..) = from.read(&mut buffer) {
            for name in [&b"\n# Keyspace"[..], b"\ndb0:", b"\ndb3:", b"\nrole:"] {
                if let Some(at) = memchr::memmem::find(&buffer[..len], name) {
                    buffer[at + 1] = b'x';
                }
            }
            let mut bytes = buffer[..len].to_vec();
            let command_info = b"$7\r\nCOMMAND\r\n";
            if let Some(at) = memchr::memmem::find(&bytes, command_info) {
                // The intersection of missing sets is an empty array.
                bytes.splice(at..at + command_info.len(), *b"$6\r\nSINTER\r\n");
            }
            let _ = to.write_all(&bytes);
        }
        let _ = to.shutdown(Shutdown::Both);
    };
    thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            let Ok(server) = TcpStream::connect(format!("127.0.0.1:{port}")) else { return };
            let (from, to) = (server.try_clone().expect("a socket"), client.try_clone().expect("a socket"));
            thread::spawn(move || pump(from, to));
            thread::spawn(move || pump(client, server));
        }
    });
    own
}

pub(super) struct Running {
    process: Child,
    log: std::path::PathBuf,
}

impl Running {
    /// Returns after the first scan.
    pub(super) fn start(lab: &Lab, line: &str) -> Running {
        let (mut command, log) = (lab.tool(&format!("migrate --copy {line} --yes")), lab.dir.join("copy.log"));
        command.stdout(Stdio::null()).stderr(fs::File::create(&log).expect("a log"));
        let copy = Running { process: command.spawn().expect("the tool starts"), log };
        copy.await_log("Stop the", 1);
        copy
    }

    fn log(&self) -> String {
        fs::read_to_string(&self.log).expect("a log")
    }

    fn await_log(&self, text: &str, count: usize) {
        wait_until(|| self.log().matches(text).count() >= count || self.log().contains("error: "));
        assert!(self.log().matches(text).count() >= count, "{text}: {}", self.log());
    }

    fn wait_for_exit(&mut self) -> ExitStatus {
        wait_for(TIMEOUT, || self.process.try_wait().expect("a status").ok_or_else(|| self.log()))
    }

    fn finish(mut self) -> String {
        signal("USR1", self.process.id());
        assert!(self.wait_for_exit().success(), "{}", self.log());
        self.log()
    }

    /// Starts the verification, and expects it to fail.
    pub(super) fn fails(mut self, cause: &str) {
        signal("USR1", self.process.id());
        assert!(!self.wait_for_exit().success() && self.log().contains(cause), "{}", self.log());
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}

/// A small and a large key of each type, with expiry times.
fn fill_types(lab: &Lab, node: u16) {
    let mut lines = vec!["XGROUP CREATE empty group $ MKSTREAM".to_owned(), "PFADD visitors a b".to_owned()];
    for size in [1, 400] {
        for index in 1..=size {
            let element = format!("{index:0100}");
            lines.extend(["APPEND string", "RPUSH list", "SADD set"].map(|start| format!("{start}:{size} {element}")));
            lines.extend(["ZADD zset", "HSET hash"].map(|start| format!("{start}:{size} {index} {element}")));
            lines.push(format!("XADD stream:{size} {index}-1 field {element}"));
        }
        lines.push(format!("XGROUP CREATE stream:{size} group 0"));
        lines.push(format!("XREADGROUP GROUP group reader COUNT 250 STREAMS stream:{size} >"));
        lines.extend(["string", "list", "zset"].map(|name| format!("PEXPIREAT {name}:{size} {FAR}")));
    }
    run(lab, node, &lines.iter().map(String::as_str).collect::<Vec<_>>());
}

fn run(lab: &Lab, node: u16, lines: &[&str]) {
    let mut pipeline = redis::pipe();
    for line in lines {
        pipeline.add_command(redis::Cmd::new()).arg(line.split(' ').collect::<Vec<_>>());
    }
    pipeline.exec(&mut lab.connect(node)).expect("the commands succeed");
}

#[track_caller]
fn assert_equal(lab: &Lab, one: u16, other: u16, lines: &[&str]) {
    for line in lines.iter() {
        assert_eq!(lab.call::<Value>(one, line), lab.call::<Value>(other, line), "{line}");
    }
}

#[test]
fn a_client_that_only_deletes_prevents_the_success_of_a_filtered_copy() {
    let mut lab = Lab::new();
    start(&mut lab, 0..2, RUSSET, DEBUG);
    run(&lab, 0, &["DEBUG POPULATE 5000 a"]);
    let copy = Running::start(&lab, "@0 @1 --prefix a: --changes replication");
    signal("USR1", copy.process.id());
    let mut index = 0;
    wait_until(|| {
        index += 1;
        run(&lab, 0, &[&format!("DEL a:{index}")]);
        copy.log().contains("clients have written")
    });
    copy.await_log("Stop the", 2);
    copy.finish();
    assert_equal(&lab, 0, 1, &["DEBUG DIGEST"]);
}

#[test]
fn a_count_from_before_the_last_changes_is_marked_as_approximate() {
    let mut lab = Lab::new();
    start(&mut lab, 0..2, RUSSET, "");
    run(&lab, 0, &["MSET a:1 1 b 1"]);
    let report = lab.ok("migrate --copy @0 @1 --yes --idle 0 --prefix a: --changes replication");
    assert!(report.contains("verified about 1 key"), "{report}");
}

#[test]
fn the_pause_is_estimated_before_the_writers_must_stop() {
    for (method, estimate) in [("notifications", "At the measured rate of "), ("replication", "Only the last changes")]
    {
        let mut lab = Lab::new();
        start(&mut lab, 0..2, RUSSET, DEBUG);
        run(&lab, 0, &["DEBUG POPULATE 100"]);
        let log = Running::start(&lab, &format!("@0 @1 --changes {method}")).finish();
        let (before, _) = log.split_once("Stop the").expect("a prompt");
        assert!(before.contains(estimate), "{log}");
    }
}

#[test]
fn bitmaps_and_path_hashes_are_copied_and_compared() {
    let mut lab = Lab::new();
    start(&mut lab, 0..1, RUSSET, &format!("{DEBUG}bitmap-default-roaring yes\n"));
    start(&mut lab, 1..2, RUSSET, DEBUG);
    let writes = (1..3000).flat_map(|n| [format!("SETBIT b {n}000 1"), format!("PHSET p /{n} FIELDS 1 f {n}")]);
    let writes: Vec<String> = writes.collect();
    run(&lab, 0, &writes.iter().map(String::as_str).collect::<Vec<_>>());
    let copy = Running::start(&lab, "@0 @1");
    run(&lab, 0, &["SETBIT new 5 1", "PHSET other /a FIELDS 1 f v"]);
    // These changes on the target keep the number of bits and of paths, and lie beyond the first page.
    run(&lab, 1, &["SETBIT b 2999000 0", "SETBIT b 2998999 1", "PHSET p /999 FIELDS 1 f changed"]);
    assert!(copy.finish().contains("Repaired"));
    assert_equal(&lab, 0, 1, &["DEBUG DIGEST", "TYPE new"]);
}
