//! `russet estimate`, and the tools' handling of `value-compression`.

use std::fs;

use redis::InfoDict;
use serde_json::Value;

use super::harness::{Lab, RUSSET, expect, wait_until};

/// Writes similar JSON documents of one size to one slot.
fn fill(lab: &Lab, count: usize) {
    let mut pipeline = redis::pipe();
    for id in (100_000..).take(count) {
        let items = r#"{"product":"russet potatoes","quantity":1,"currency":"EUR"},"#.repeat(16);
        pipeline.set(format!("{{b}}{id}"), format!(r#"{{"id":{id},"items":[{items}null]}}"#)).ignore();
    }
    pipeline.exec(&mut lab.connect(0)).expect("the keys are written");
}

fn number(report: &Value, name: &str) -> u64 {
    report[name].as_u64().expect(name)
}

#[test]
fn estimates_from_a_file_and_from_a_sample_agree_with_the_server() {
    let mut lab = Lab::new();
    lab.start(0, RUSSET, "--cluster-enabled no");
    lab.ok("ping @0 --ready --wait 60");
    assert_eq!(lab.json("estimate @0")["keys"], 0);
    fill(&lab, 10_000);
    let mut expected = 10_000 * lab.call::<u64>(0, "MEMORY USAGE {b}100000");
    lab.call::<()>(0, "SETRANGE large 2000000 x");
    expected += 2_000_000;
    for line in ["HSET hash a b", "EXPIRE hash 100000", "MOVE hash 3", "MOVE large 3", "SAVE"] {
        lab.call::<()>(0, line);
    }
    for (source, sampled, unmeasured) in
        [("0/dump.rdb", 10_002..10_003, 0), ("@0", 10_002..10_003, 1), ("@0 --samples 4000", 4000..6000, 1)]
    {
        let report = lab.json(&format!("estimate {source}"));
        assert_eq!((number(&report, "keys"), number(&report, "unmeasured_keys")), (10_002, unmeasured), "{report}");
        assert!(sampled.contains(&number(&report, "sampled_keys")), "{report}");
        assert!(number(&report, "plain_bytes").abs_diff(expected) < expected / 10, "{expected}: {report}");
        assert!((2_000_000..expected / 2).contains(&number(&report, "compressed_bytes")), "{report}");
    }
    assert_eq!(lab.call::<InfoDict>(0, "INFO").get("rdb_changes_since_last_save"), Some(0));
    lab.call::<()>(0, "ACL SETUSER viewer on >secret ~* +@all -dump");
    lab.fails("estimate @0 --user viewer -a secret", "NOPERM");
}

#[test]
fn a_small_sample_accounts_for_every_large_key() {
    let mut lab = Lab::new();
    lab.start(0, RUSSET, "--cluster-enabled no");
    lab.ok("ping @0 --ready --wait 60");
    for (command, arguments) in [("HSET", "i,e"), ("ZADD", "i,e"), ("SADD", "e"), ("RPUSH", "e")] {
        let script = format!(
            "for i=1,6000 do local e=i..string.rep('x',400) redis.call('{command}','{command}',{arguments}) end"
        );
        expect(lab.tool("cli @0 -e EVAL").args([&script, "0"]), 0, "");
    }
    for line in ["DEBUG POPULATE 20000", "DEBUG POPULATE 5 large 900000", "SAVE"] {
        lab.call::<()>(0, line);
    }
    let (expected, live) =
        (number(&lab.json("estimate 0/dump.rdb"), "plain_bytes"), lab.json("estimate @0 --samples 1000"));
    assert!(number(&live, "plain_bytes").abs_diff(expected) < expected / 20, "{expected}: {live}");
    assert_eq!(live["unmeasured_keys"], 0);
}

#[test]
fn estimate_rejects_an_invalid_source() {
    let lab = Lab::new();
    fs::write(lab.dir.join("text"), "not a snapshot").expect("a file");
    fs::write(lab.dir.join("truncated"), b"REDIS0010\x00\x01a\x01b").expect("a file");
    lab.fails("estimate text", "Wrong signature");
    lab.fails("estimate truncated", "truncated: ");
    lab.fails("estimate @0", "Connection refused");
    lab.fails("estimate redis://127.0.0.1:@0/2", "remove /2");
    expect(&mut lab.tool("estimate missing.rdb"), 2, "an existing RDB file");
}

#[test]
fn restore_expects_the_compressed_size_only_if_the_destination_compresses() {
    let mut lab = Lab::new();
    lab.start(0, RUSSET, "--cluster-enabled no");
    lab.ok("ping @0 --ready --wait 60");
    fill(&lab, 30_000);
    lab.call::<()>(0, "SAVE");
    lab.start(1, RUSSET, "--cluster-enabled no --maxmemory 24mb");
    lab.ok("ping @1 --ready --wait 60");
    lab.fails("cluster restore @1 0/dump.rdb --dry-run", "would need about");
    lab.call::<()>(1, "CONFIG SET value-compression yes");
    lab.ok("cluster restore @1 0/dump.rdb --dry-run");
}

#[test]
fn check_reports_a_replica_that_does_not_compress() {
    let lab = Lab::cluster(3, 1, "--value-compression yes");
    let is_reported = || {
        let output = lab.tool("cluster check @0").output().expect("the tool runs");
        String::from_utf8_lossy(&output.stdout).contains("[replica-uncompressed]")
    };
    fill(&lab, 3000);
    wait_until(|| lab.call::<InfoDict>(0, "INFO memory").get::<u64>("compression_saved_bytes") > Some(0));
    assert!(!is_reported());
    (3..6).for_each(|replica| lab.call(replica, "CONFIG SET value-compression no"));
    wait_until(is_reported);
    // Replicas serve the sample too.
    wait_until(|| (3..6).any(|replica| lab.json(&format!("estimate @{replica}"))["keys"] == 3000));
    lab.fill(100, "value");
    wait_until(|| lab.json("estimate @4 --cluster")["keys"] == 3100);
    assert_eq!(lab.json("estimate @1 --cluster")["keys"], 3100);
    assert!(lab.ok("estimate @0").contains("this node only"));
}
