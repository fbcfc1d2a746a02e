//! Backup and restore.

use std::collections::BTreeMap;
use std::fs;
use std::process::Command;

use redis::{Cmd, Commands};
use rustix::process::Signal;

use super::harness::{Lab, RUSSET, expect, kill, wait_until};
use crate::environment;

/// Written by the first version of the format, from `ALL_TYPES` and a library with the function `one`.
const SAMPLE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/data/cluster-backup-v1");
const ALL_TYPES: &str = "\
SET string hello
SET expiring 42 PXAT 4102444800000
RPUSH list a b 3
SADD set a b c
ZADD zset 1.5 a -inf b
HSET hash a 1 b 2
HPEXPIREAT hash 4102444800000 FIELDS 1 a
XADD stream 1-1 a 1
XGROUP CREATE stream group 0
PFADD hll a b c
ARSET array 7 a b
VADD vectors VALUES 2 1 0 a";

/// Every key's digest and expiry time.
fn contents(lab: &Lab) -> BTreeMap<Vec<u8>, (Vec<String>, i64)> {
    let mut all = BTreeMap::new();
    for node in 0..lab.shards().len() as u16 {
        let mut connection = lab.connect(node);
        for key in lab.call::<Vec<Vec<u8>>>(node, "KEYS *") {
            let facts =
                redis::pipe().cmd("DEBUG").arg("DIGEST-VALUE").arg(&key).pexpire_time(&key).query(&mut connection);
            all.insert(key, facts.expect("a digest"));
        }
    }
    all
}

#[test]
fn all_types_are_restored_into_a_larger_cluster() {
    let (source, target) = (Lab::cluster(3, 0, "--cluster-databases 2"), Lab::cluster(4, 1, "--cluster-databases 2"));
    let mut client = source.client();
    ALL_TYPES.lines().for_each(|line| Cmd::new().arg(source.words(line)).exec(&mut client).expect(line));
    let written = contents(&source);
    source.ok(&format!("cluster restore @0 {SAMPLE} --flush --yes"));
    assert_eq!(contents(&source), written);

    source.fill(300, "value");
    let () = client.set(b"\xff\r\n\0", vec![7u8; 3 << 20]).expect("a large value");
    redis::pipe().cmd("SELECT").arg(1).set("b", "other database").exec(&mut source.connect(0)).expect("a write");
    source.call::<()>(1, "CONFIG SET repl-diskless-sync no");
    source.call::<()>(2, "CONFIG SET repl-diskless-sync-delay 1000");
    let backup = format!("cluster backup @0 {}/backup", target.dir.display());
    assert_eq!(source.json(&backup)["keys"], 312);
    source.fails(&backup, "already contains a backup");

    target.call::<()>(0, "SET b kept");
    target.fails("cluster restore @0 backup --yes", "pass --flush");
    target.ok("cluster call @0 CONFIG SET proto-max-bulk-len 1mb");
    target.fails("cluster restore @0 backup --flush --yes", "CONFIG SET proto-max-bulk-len 4mb");
    target.ok("cluster call @0 CONFIG SET proto-max-bulk-len 4mb");
    target.call::<()>(3, "ACL SETUSER default -restore");
    target.fails("cluster restore @0 backup --flush --yes", "NOPERM");
    target.call::<()>(3, "ACL SETUSER default +restore");
    target.ok("cluster restore @0 backup --flush --dry-run");
    target.ok("cluster restore @0 backup --merge --yes");
    assert_eq!(target.call::<String>(0, "GET b"), "kept");
    target.ok("cluster restore @0 backup --flush --yes");
    assert_eq!((contents(&target), target.key_count()), (contents(&source), 312));
    assert_eq!(target.call::<u64>(3, "FCALL one 0"), 1);
    let field_expiry = Cmd::new().arg(target.words("HPEXPIRETIME hash FIELDS 2 a b")).query(&mut target.client());
    assert_eq!(field_expiry, Ok((4_102_444_800_000i64, -1)));
}

#[test]
fn a_damaged_backup_is_refused_before_anything_is_written() {
    let lab = Lab::cluster(3, 0, "");
    lab.fill(3000, "value");
    let mut full_disk = Command::new("sh");
    full_disk.args(["-c", "ulimit -f 8; exec \"$@\"", "sh", RUSSET]).args(lab.words("cluster backup @0 backup"));
    expect(full_disk.current_dir(&lab.dir), 1, "No backup was written");
    assert_eq!(fs::read_dir(lab.dir.join("backup")).expect("the directory").count(), 0);
    lab.ok("cluster backup @0 backup");
    lab.call::<()>(0, "SET b newer");

    let paths = ["russet-shard-003.rdb", "manifest.json"].map(|name| lab.dir.join("backup").join(name));
    let originals = paths.each_ref().map(|path| fs::read(path).expect("a file"));
    let edited = |from, to| Some(String::from_utf8_lossy(&originals[1]).replace(from, to).into_bytes());
    for (file, content, cause) in [
        (0, None, "No such file"),
        (0, Some(originals[0][..100].to_vec()), "has 100 bytes"),
        (0, Some([b"X", &originals[0][1..]].concat()), "checksum"),
        (1, None, "incomplete backup"),
        (1, Some(originals[1][..100].to_vec()), "not a valid manifest"),
        (1, edited("0-5460", "1-5460"), "no file contains slots 0"),
        (1, edited("0-5460", "0-5461"), "overlap"),
        (1, edited("russet-shard", "../russet-shard"), "plain file name"),
        (1, edited("\"version\": 1", "\"version\": 2"), "format version 2"),
    ] {
        content
            .map_or_else(|| fs::remove_file(&paths[file]), |content| fs::write(&paths[file], content))
            .expect("damage");
        lab.fails("cluster restore @0 backup --flush --yes", cause);
        fs::write(&paths[file], &originals[file]).expect("repair");
    }
    fs::write(lab.dir.join("short.rdb"), &originals[0][..originals[0].len() - 1]).expect("a file");
    lab.fails("cluster restore @0 short.rdb --flush --yes", "unexpected end");
    lab.fails("cluster restore @0 backup backup --flush --yes", "shares slots");
    assert_eq!(lab.key_count(), 3001);
}

#[test]
fn every_slot_is_saved_once_while_slots_migrate() {
    let lab = Lab::cluster(3, 0, "");
    lab.fill(3000, "value");
    let mut count = 0;
    for node in 0..2 {
        let mut rebalance = lab.spawn(&format!("cluster rebalance @0 --weight @{node}=20 --yes"));
        while rebalance.try_wait().expect("a status").is_none() {
            count += 1;
            assert_eq!(lab.json(&format!("cluster backup @0 backup-{count}"))["keys"], 3000);
        }
        assert!(rebalance.wait().expect("a status").success());
    }
    for number in 1..=count.min(3) {
        lab.ok(&format!("cluster restore @0 backup-{number} --flush --yes"));
        assert_eq!(lab.key_count(), 3000);
    }
}

#[test]
fn a_backup_survives_being_killed_and_the_crash_of_a_master() {
    let mut lab = Lab::cluster(3, 1, "--cluster-node-timeout 5000");
    lab.fill(3000, "value");
    wait_until(|| lab.call::<u64>(3, "DBSIZE") == lab.call::<u64>(0, "DBSIZE"));
    lab.call::<()>(0, "CONFIG SET rdb-key-save-delay 100000");
    let is_fetching = |lab: &Lab| lab.call::<String>(0, "INFO replication").contains("connected_slaves:2");
    let first = lab.spawn("cluster backup @0 backup");
    wait_until(|| is_fetching(&lab));
    lab.fails("cluster backup @0 backup", "another backup");
    kill(first);
    lab.fails("cluster restore @0 backup --flush --yes", "incomplete backup");
    wait_until(|| !is_fetching(&lab));
    let mut second = lab.spawn("cluster backup @0 backup");
    wait_until(|| is_fetching(&lab));
    lab.stop(0, Signal::KILL);
    assert!(second.wait().expect("a status").success());
    assert_eq!(lab.json("cluster restore @1 backup --flush --yes")["keys"], 3000);
}

#[test]
fn an_interrupted_restore_fails_visibly_and_can_be_repeated() {
    let lab = Lab::cluster(3, 0, "");
    lab.fill(600, &"v".repeat(20_000));
    lab.ok("cluster backup @0 backup");
    let (saved, restore) = (contents(&lab), "cluster restore @0 backup --yes");
    lab.ok("cluster call @0 FLUSHALL SYNC --yes");
    lab.call::<()>(2, "CONFIG SET maxmemory 3mb");
    lab.fails(restore, "would need about");
    assert_eq!(lab.key_count(), 0);
    lab.fails(&format!("{restore} --allow-eviction"), "cannot evict");
    assert_eq!(lab.key_count(), 0);
    lab.call::<()>(2, "CONFIG SET maxmemory 0 maxmemory-policy allkeys-random");
    // This pattern admits the tool's own keys, so the restore passes its checks.
    lab.call::<()>(2, "ACL SETUSER default resetkeys ~*russet:restore-in-progress");
    lab.fails(restore, "The restore is incomplete");
    lab.call::<()>(2, "ACL SETUSER default allkeys");
    lab.fails(&format!("cluster restore @0 {SAMPLE} --yes"), "pass --flush");
    expect(&mut lab.tool(restore), 0, "repeat an interrupted restore");
    assert_eq!(contents(&lab), saved);
    lab.fails(restore, "pass --flush");
}

#[test]
fn eviction_during_a_restore_is_an_error() {
    let lab = Lab::cluster(3, 1, "--maxmemory-policy allkeys-random");
    // A paused replica keeps the restore from finishing.
    lab.call::<()>(3, "CLIENT PAUSE 600000 WRITE");
    let restore = format!("cluster restore @0 {SAMPLE} --yes");
    // The checks send WAIT too, but on a connection without a name.
    let is_writer_waiting = |client: &str| client.contains("cmd=wait") && !client.contains(" name= ");
    let is_waiting = || lab.call::<String>(0, "CLIENT LIST").lines().any(is_writer_waiting);
    let killed = lab.spawn(&restore);
    wait_until(is_waiting);
    kill(killed);
    // Only the marker survives.
    let evict_all = || {
        lab.ok("cluster call @0 --yes --masters CONFIG SET maxmemory 1");
        wait_until(|| lab.key_count() <= 1);
        lab.ok("cluster call @0 --masters CONFIG SET maxmemory 0");
    };
    evict_all();
    expect(&mut lab.tool("cluster check @0"), 1, "[incomplete-restore]");
    wait_until(|| !is_waiting());
    std::thread::scope(|scope| {
        scope.spawn(|| lab.fails(&restore, "has evicted"));
        wait_until(is_waiting);
        evict_all();
        lab.call::<()>(3, "CLIENT UNPAUSE");
    });
    lab.ok(&restore);
    assert_eq!(lab.key_count(), 10);
}

#[test]
fn an_rdb_file_of_redis_is_restored() {
    let Some(redis) = environment::reference_server("RUSSET_TEST_REDIS_7") else { return };
    let mut lab = Lab::cluster(3, 0, "");
    lab.start(3, &redis, "--cluster-enabled no");
    lab.ok("ping @3 --wait 60");
    for line in
        ["DEBUG POPULATE 100", "DEBUG SET-ACTIVE-EXPIRE 0", "SET expired 1 PX 1", "SET b 1 EXAT 4102444800", "SAVE"]
    {
        lab.call::<()>(3, line);
    }
    assert_eq!(lab.json("cluster restore @0 3 --yes")["expired_keys"], 1);
    assert_eq!(lab.call::<u64>(0, "EXPIRETIME b"), 4_102_444_800);
    for line in ["MOVE b 5", "SAVE"] {
        lab.call::<()>(3, line);
    }
    lab.fails("cluster restore @0 3/dump.rdb --flush --yes", "database 5");
    assert_eq!(lab.key_count(), 101);
}

#[test]
fn a_missing_permission_stops_a_restore_before_it_deletes_keys() {
    let lab = Lab::cluster(3, 0, "");
    lab.fill(30, "value");
    for rule in ["-set", "-ping", "-del", "-wait"] {
        lab.ok(&format!("cluster call @0 -- ACL SETUSER operator on nopass ~* +@all {rule}"));
        lab.fails(&format!("cluster restore @0 {SAMPLE} --user operator --flush --yes"), "NOPERM");
        assert_eq!(lab.key_count(), 30);
    }
    assert!(!lab.ok("cluster check @0 --ignore no-replica").contains("restore"));
}

#[test]
fn a_flush_requires_key_patterns_that_cover_the_backup() {
    let lab = Lab::cluster(3, 0, "");
    lab.call::<()>(0, "DEBUG POPULATE 600 {b}shop");
    lab.call::<()>(0, "SET {b}blog old");
    lab.ok("cluster backup @0 backup");
    lab.call::<()>(0, "SET {b}blog new");
    lab.ok("cluster call @0 ACL SETUSER operator on nopass +@all ~*russet:restore-in-progress ~{b}shop* %R~*");
    let restore = "cluster restore @0 backup --user operator --flush";
    for option in ["--yes", "--dry-run"] {
        lab.fails(&format!("{restore} {option}"), "may not write the key \"{b}blog\"");
        assert_eq!(lab.key_count(), 601);
        assert_eq!(lab.call::<String>(0, "GET {b}blog"), "new");
    }

    // Only the key's own master must permit it.
    lab.call::<()>(0, "ACL SETUSER operator ~{b}blog");
    lab.ok(&format!("{restore} --yes"));
    assert_eq!(lab.key_count(), 601);
    assert_eq!(lab.call::<String>(0, "GET {b}blog"), "old");
}

#[test]
fn a_replica_that_lacks_a_feature_stops_a_restore_before_it_deletes_keys() {
    let Some(redis) = environment::reference_server("RUSSET_TEST_REDIS_7") else { return };
    let mut lab = Lab::new();
    lab.start(0, RUSSET, "--cluster-enabled no");
    lab.start(1, RUSSET, "--cluster-enabled no");
    lab.start(2, &redis, "--cluster-enabled no --replicaof 127.0.0.1 @1");
    lab.ok("ping @0 --wait 60");
    lab.ok("ping @1 --wait 60");
    lab.call::<()>(0, "SET session 1");
    lab.ok("cluster backup @0 plain");
    lab.call::<()>(0, "BLESS SET session NO-EVICT");
    lab.ok("cluster backup @0 blessed");
    lab.call::<()>(1, "SET old 1");
    wait_until(|| lab.call::<String>(1, "INFO replication").contains("state=online"));

    lab.fails("cluster restore @1 blessed --flush --yes", "BLESS");
    assert_eq!(lab.call::<Vec<String>>(1, "KEYS *"), ["old"]);
    lab.ok("cluster restore @1 plain --flush --yes");
}

#[test]
fn one_server_is_restored_with_the_indexes_of_its_backup() {
    let mut lab = Lab::new();
    lab.start(0, RUSSET, "--cluster-enabled no");
    lab.ok("ping @0 --wait 60");
    let run = |line: &str| lab.ok(&format!("cli @0 -e {line}"));
    for line in ["FT.CREATE books SCHEMA title TEXT", "HSET book title apples", "-n 5 SET other 1"] {
        run(line);
    }
    assert_eq!(lab.json("cluster backup @0 backup")["keys"], 2);
    for line in ["FT.DROPINDEX books", "FT.CREATE books SCHEMA year NUMERIC", "SET later 1"] {
        run(line);
    }
    lab.call::<()>(0, "ACL SETUSER operator on nopass ~* +@all -ft.dropindex");
    lab.fails("cluster restore @0 backup --flush --yes --user operator", "Nothing was written");
    // These patterns cover the keys, but not the index, which has no prefix.
    lab.call::<()>(0, "ACL SETUSER operator +@all resetkeys ~*russet:restore-in-progress ~book ~other");
    lab.fails("cluster restore @0 backup --flush --yes --user operator", "Nothing was written");
    lab.fails("cluster restore @0 backup --yes", "the server has 3 keys");
    lab.ok("cluster restore @0 backup --flush --yes");
    assert_eq!(run("KEYS *") + &run("-n 5 GET other"), "book\n1\n");
    wait_until(|| run("FT.SEARCH books @title:apples NOCONTENT") == "1\nbook\n");
}
