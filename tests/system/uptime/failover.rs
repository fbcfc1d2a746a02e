//! The replication stream that a former master retains.

use super::{execute, start};
use crate::six::{RUSSET, Six};
use crate::wait::wait_until;

#[test]
fn a_former_cluster_master_retains_no_stream() {
    let mut six = Six::start();
    six.take_over(3, 0);
    six.until("nothing is retained", |six| six.ask::<String>(0, "INFO replication").contains("lost_replicas:0"));
}

#[test]
fn a_former_cluster_master_retains_the_stream_for_a_replica_that_is_down() {
    let mut six = Six::start();
    let info = |six: &mut Six| six.ask::<String>(0, "INFO replication");
    let lost = six.add(RUSSET);
    six.introduce(&[lost], 0);
    six.until_members(&[0, 1, 2, 3, 4, 5, lost]);
    six.replicate(lost, 0);
    six.until_all_know(lost, 0);
    six.kill(lost);
    six.until("a replica is lost", |six| info(six).contains("lost_replicas:1"));
    six.take_over(3, 0);
    six.until("only the lost replica is awaited", |six| {
        let info = info(six);
        let has_cron_run = !info.contains("master_link_up_since_seconds:0");
        has_cron_run && info.contains("lost_replicas:1")
    });
    six.restart(lost);
    six.until("nothing is retained", |six| info(six).contains("lost_replicas:0"));
}

#[test]
fn a_former_master_retains_the_stream_only_for_replicas_that_may_return() {
    let (master, mut conn) = start("--repl-diskless-sync-delay 0");
    let options = format!("--repl-ping-replica-period 1 --replicaof 127.0.0.1 {}", master.port());
    let (_successor, _) = start(&options);
    let lost = start(&options);
    execute(&mut conn, ["SET key value".to_owned()]);
    wait_until("both replicas are in sync", || conn.ask_inline("WAIT 2 100") == ":2");
    drop(lost);
    wait_until("a replica is lost", || conn.info("lost_replicas") == 1);
    assert_eq!(conn.ask_inline("FAILOVER"), "+OK");
    wait_until("the failover", || conn.ask_inline("INFO replication").contains("master_link_status:up"));
    wait_until("only the lost replica is awaited", || {
        conn.info("master_link_up_since_seconds") >= 1 && conn.info("lost_replicas") == 1
    });
    assert_eq!(conn.ask_inline("CONFIG SET repl-timeout 2"), "+OK");
    wait_until("repl-timeout has passed", || conn.info("master_link_up_since_seconds") >= 4);
    assert_eq!(conn.info("lost_replicas"), 1);
}
