//! A Redis replica that follows another replica, as it can after a failover.

use std::fs;

use rustix::process::Signal;

use super::harness::{Lab, RUSSET, expect, wait_until};
use crate::environment;

/// Three masters, of which node 1 has the replicas 3 and 5. Node 4 runs Redis, and follows node 3.
fn cluster_with_chain() -> Option<Lab> {
    const OPTIONS: &str = "--cluster-allow-replica-migration no --cluster-replica-no-failover yes";
    let redis = environment::reference_server("RUSSET_TEST_REDIS_8_10")?;
    let mut lab = Lab::cluster(3, 0, OPTIONS);
    lab.fill(500, "value");
    lab.start(3, RUSSET, OPTIONS);
    lab.start(4, &redis, OPTIONS);
    lab.start(5, RUSSET, OPTIONS);
    lab.ok("cluster add-node @0 @3 @4 @5 --replica-of @1 --yes --wait 60");
    // Redis reaches this state by a race. No command creates it.
    lab.stop(4, Signal::TERM);
    let path = lab.dir.join("4/nodes.conf");
    let text = fs::read_to_string(&path).expect("the node's file");
    let line = text.lines().find(|line| line.contains("myself")).expect("the node's own line");
    let [master, replica] = [1, 3].map(|node| lab.call::<String>(node, "CLUSTER MYID"));
    fs::write(&path, text.replace(line, &line.replace(&master, &replica))).expect("a writable file");
    lab.start(4, &redis, OPTIONS);
    lab.ok("ping @4 --wait 60");
    await_sync_with(&lab, 3);
    Some(lab)
}

fn await_sync_with(lab: &Lab, node: u16) {
    let expected = format!("master_port:{}\r\nmaster_link_status:up", lab.port(node));
    wait_until(|| lab.call::<String>(4, "INFO replication").contains(&expected));
    assert_eq!(lab.call::<u64>(4, "DBSIZE"), lab.call::<u64>(node, "DBSIZE"));
}

#[test]
fn removing_the_followed_replica_attaches_the_other_to_its_master() {
    let Some(lab) = cluster_with_chain() else { return };
    expect(&mut lab.tool("cluster check @0"), 1, "follows another replica");
    lab.ok("cluster remove-node @0 @3 --yes --wait 60");
    await_sync_with(&lab, 1);
}

#[test]
fn a_failover_attaches_the_replica_to_the_new_master() {
    let Some(lab) = cluster_with_chain() else { return };
    lab.fails("cluster failover @4 --yes", "follows another replica");
    lab.ok("cluster failover @5 --yes --wait 60");
    await_sync_with(&lab, 5);
}

#[test]
fn a_shard_is_not_lost_while_the_replica_runs() {
    let Some(mut lab) = cluster_with_chain() else { return };
    for node in [1, 3, 5] {
        lab.stop(node, Signal::KILL);
    }
    lab.fails("cluster fix @0 --forget-lost-shards --yes --wait 60", "fail over to its replica");
    assert!(lab.call::<u64>(4, "DBSIZE") > 0);
}
