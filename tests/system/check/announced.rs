//! Nodes that announce a port at which they do not listen. Nothing listens at the port of node 11.

use rustix::process::Signal;
use serde_json::Value;

use super::group::{Group, PLAIN};
use super::{await_finding, await_ok, remedy, start_server};
use crate::cluster_tool::harness::{Lab, RUSSET, wait_until};
use crate::wait::{TIMEOUT, wait_for};

/// Waits until the remedy for the unreachable node names `directive`, and advises nothing that disturbs the node.
#[track_caller]
fn await_address_remedy(report: impl Fn() -> Value, directive: &str) {
    let text = wait_for(TIMEOUT, || {
        let text = remedy(&report(), "unreachable").to_owned();
        if text.contains(directive) { Ok(text) } else { Err(text) }
    });
    for harmful in ["Restart", "--force", "remove-node", "RESET"] {
        assert!(!text.contains(harmful), "{text}");
    }
}

#[test]
fn a_wrong_client_port_is_found_through_any_node_of_a_cluster() {
    let mut lab = Lab::cluster(3, 0, "--cluster-node-timeout 2000");
    lab.call::<()>(0, "CONFIG SET cluster-announce-port @11");
    await_address_remedy(|| await_finding(&lab, "@1", "critical unreachable", ":@11"), "cluster-announce-port");
    await_address_remedy(|| await_finding(&lab, "@0", "warning unreachable", ":@11"), "cluster-announce-port");
    lab.call::<()>(0, "CONFIG SET cluster-announce-port @2");
    await_finding(&lab, "@0", "warning unreachable", ":@2 leads to another node");

    lab.call::<()>(0, "CONFIG SET cluster-announce-port 0");
    await_ok(&lab, "localhost:@0 --ignore no-replica", 3);
    // A node that is killed can no longer correct the port that the others know.
    let address = format!(":{}@", lab.port(0));
    for node in [1, 2] {
        wait_until(|| lab.call::<String>(node, "CLUSTER NODES").contains(&address));
    }
    lab.stop(0, Signal::KILL);
    let report = await_finding(&lab, "@1", "critical unreachable", ":@0");
    assert!(remedy(&report, "unreachable").starts_with("Restart the master"), "{report}");
}

#[test]
fn a_single_node_behind_a_port_mapping_is_only_unchecked() {
    let lab = Lab::cluster(1, 0, "");
    lab.call::<()>(0, "CONFIG SET cluster-announce-ip 127.0.0.1 cluster-announce-port @11");
    let report = await_finding(&lab, "@0 --ignore no-replica,few-masters", "notice not-checked", "fails from here");
    assert_eq!(report["state"], "ok");
}

#[test]
fn a_replica_that_announces_a_wrong_port_is_not_restarted() {
    let mut lab = Lab::new();
    start_server(&mut lab, 0, RUSSET, "");
    start_server(&mut lab, 1, RUSSET, "--replicaof 127.0.0.1 @0 --replica-announce-port @11");
    for seed in ["@0", "@1"] {
        await_address_remedy(|| await_finding(&lab, seed, "warning unreachable", ":@11"), "replica-announce-port");
    }
    lab.call::<()>(1, "CONFIG SET replica-announce-port 0");
    lab.call::<()>(1, "CLIENT KILL TYPE master");
    await_ok(&lab, "@0", 2);
}

#[test]
fn a_sentinel_that_announces_a_wrong_port_is_not_restarted() {
    let mut group = Group::healthy(&PLAIN, "");
    group.call::<()>(4, "SENTINEL CONFIG SET announce-port @11");
    for seed in ["@4", "@2"] {
        await_address_remedy(|| await_finding(&group.lab, seed, "warning unreachable", ":@11"), "announce-port");
    }
    group.call::<()>(4, "SENTINEL CONFIG SET announce-port 0");
    await_ok(&group.lab, "@2", 5);
    group.kill(4);
    let report = await_finding(&group.lab, "@2", "warning unreachable", ":@4");
    assert!(remedy(&report, "unreachable").starts_with("Restart the sentinel"), "{report}");
}
