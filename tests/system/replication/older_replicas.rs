//! Redis 8.10 as a replica. It lacks member expiry and negative count-min increments.

use redis::{InfoDict, RedisResult};
use rustix::process::Signal;

use crate::cluster_tool::harness::{Lab, RUSSET, expect};
use crate::environment::reference_server;
use crate::wait::wait_until;

const MASTER: u16 = 0;
const REDIS: u16 = 1;
const INTERMEDIATE: u16 = 2;
const STANDALONE: &str = "--cluster-enabled no";

#[test]
fn member_expiry_is_refused_throughout_the_full_sync_of_redis_8_10() {
    let Some(redis) = reference_server("RUSSET_TEST_REDIS_8_10") else { return };
    let mut lab = Lab::new();
    start(&mut lab, MASTER, RUSSET, &format!("{STANDALONE} --repl-diskless-sync-delay 1000"));
    start(&mut lab, REDIS, &redis, &replica_of(MASTER));
    wait_until("both connections wait for the snapshot", || {
        lab.call::<String>(MASTER, "CLIENT LIST TYPE replica").lines().count() == 2
    });
    assert!(add_expiring_member(&lab).is_err());
    lab.call::<()>(MASTER, "CONFIG SET repl-diskless-sync-delay 0");
    wait_until("the sync is complete", || {
        assert!(add_expiring_member(&lab).is_err());
        is_in_sync(&lab, REDIS)
    });
}

#[test]
fn redis_8_10_behind_a_replica_skips_no_write() {
    let Some(redis) = reference_server("RUSSET_TEST_REDIS_8_10") else { return };
    let mut lab = Lab::new();
    start(&mut lab, MASTER, RUSSET, STANDALONE);
    start(&mut lab, INTERMEDIATE, RUSSET, &replica_of(MASTER));
    wait_until("the intermediate replica is in sync", || is_in_sync(&lab, INTERMEDIATE));
    start(&mut lab, REDIS, &redis, &replica_of(INTERMEDIATE));
    wait_until("Redis is in sync", || is_in_sync(&lab, REDIS));

    add_expiring_member(&lab).expect("the master does not know of Redis");
    wait_until("Redis is locked out", || {
        assert_eq!(info(&lab, REDIS, "unexpected_error_replies"), "0");
        info(&lab, INTERMEDIATE, "locked_out_replicas") == "1"
    });
    assert_eq!(info(&lab, REDIS, "master_link_status"), "down");

    lab.call::<()>(MASTER, "SPERSIST s MEMBERS 1 a");
    wait_until("Redis is in sync again", || is_in_sync(&lab, REDIS));
    assert_eq!(lab.call::<Vec<String>>(REDIS, "SMEMBERS s"), ["a"]);
    assert_eq!(info(&lab, REDIS, "unexpected_error_replies"), "0");
}

#[test]
fn redis_8_10_resyncs_partially_after_an_earlier_use_of_a_feature() {
    let Some(redis) = reference_server("RUSSET_TEST_REDIS_8_10") else { return };
    let mut lab = Lab::new();
    start(&mut lab, MASTER, RUSSET, STANDALONE);
    redis::cmd("CMS.INCRBY").arg(&["missing", "a", "-1"]).exec(&mut lab.connect(MASTER)).expect_err("no sketch");
    add_expiring_member(&lab).expect("there is no replica");
    lab.call::<()>(MASTER, "DEL s");
    start(&mut lab, REDIS, &redis, &replica_of(MASTER));
    wait_until("Redis is in sync", || is_in_sync(&lab, REDIS));

    lab.call::<()>(MASTER, "CLIENT KILL TYPE replica");
    lab.call::<()>(MASTER, "SET k v");
    wait_until("Redis is in sync again", || is_in_sync(&lab, REDIS));
    assert_eq!(info(&lab, MASTER, "sync_full"), "1");
}

#[test]
fn cluster_check_explains_why_a_restarted_master_locks_out_redis_8_10() {
    let Some(redis) = reference_server("RUSSET_TEST_REDIS_8_10") else { return };
    let mut lab = Lab::new();
    start(&mut lab, MASTER, RUSSET, "");
    start(&mut lab, REDIS, &redis, "");
    lab.ok("cluster create @0 @1 --replicas 1 --yes --wait 60");
    lab.stop(REDIS, Signal::TERM);
    lab.call::<()>(MASTER, "SAVE");
    lab.stop(MASTER, Signal::TERM);
    start(&mut lab, MASTER, RUSSET, "");
    wait_until("the master accepts member expiry", || add_expiring_member(&lab).is_ok());

    start(&mut lab, REDIS, &redis, "");
    wait_until("Redis is refused", || !info(&lab, MASTER, "errorstat_NOMASTERLINK").is_empty());
    let lockout = format!("ip=127.0.0.1,port={},features=member-expiry", lab.port(REDIS));
    assert_eq!(info(&lab, MASTER, "locked_out_replica0"), lockout);
    let report = expect(&mut lab.tool("cluster check @0"), 1, "is locked out");
    assert!(report.contains("(member-expiry)"), "{report}");
    assert_eq!(report.matches("[replica-down]").count(), 1, "{report}");

    lab.call::<()>(MASTER, "DEL s");
    wait_until("Redis is in sync", || is_in_sync(&lab, REDIS));
    let report = expect(&mut lab.tool("cluster check @0"), 1, "[few-masters]");
    assert!(!report.contains("[replica-down]"), "{report}");
}

fn start(lab: &mut Lab, node: u16, program: &str, options: &str) {
    lab.start(node, program, options);
    lab.ok(&format!("ping @{node} --wait 60"));
}

fn replica_of(master: u16) -> String {
    format!("{STANDALONE} --replicaof 127.0.0.1 @{master}")
}

fn add_expiring_member(lab: &Lab) -> RedisResult<()> {
    redis::cmd("SADDEX").arg(&["s", "EX", "1000", "MEMBERS", "1", "a"]).exec(&mut lab.connect(MASTER))
}

fn is_in_sync(lab: &Lab, replica: u16) -> bool {
    info(lab, replica, "master_link_status") == "up"
        && info(lab, replica, "slave_repl_offset") == info(lab, MASTER, "master_repl_offset")
}

/// A field of INFO; empty if the node does not report it.
fn info(lab: &Lab, node: u16, field: &str) -> String {
    lab.call::<InfoDict>(node, "INFO").get(field).unwrap_or_default()
}
