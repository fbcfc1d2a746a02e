//! Nodes that reply to the check, but not to their peers or their clients.

use rustix::process::Signal;

use super::{await_finding, await_ok, start_server};
use crate::cluster_tool::harness::{Lab, RUSSET};

#[test]
fn a_replica_with_a_wrong_bus_port_is_reported() {
    let lab = Lab::cluster(3, 1, "--cluster-node-timeout 2000");
    lab.call::<()>(3, "CONFIG SET cluster-announce-bus-port @11");
    await_finding(&lab, "@0", "warning suspected", ":@3 replies, but");
    lab.call::<()>(3, "CONFIG SET cluster-announce-bus-port 0");
    await_ok(&lab, "@0", 6);
}

#[test]
#[cfg(target_os = "linux")]
fn the_hostnames_in_redirections_are_followed() {
    let options = "--cluster-announce-hostname localhost --cluster-preferred-endpoint-type hostname";
    let lab = Lab::cluster(3, 0, options);
    await_ok(&lab, "@0 --ignore no-replica", 3);
    // A hostname may consist of digits and dots, and then needs no DNS.
    lab.call::<()>(1, "CONFIG SET cluster-announce-hostname 127.0.0.2");
    await_finding(&lab, "@0", "warning no-failover", "redirected to 127.0.0.2:@1");
}

#[test]
fn a_proxy_port_is_not_mistaken_for_a_single_server() {
    let mut lab = Lab::new();
    lab.start(0, RUSSET, "--proxy-port @1");
    start_server(&mut lab, 2, RUSSET, "--proxy-port @3");
    lab.ok("cluster create @0 --yes --wait 60");
    await_finding(&lab, "@1", "notice not-checked", "is the proxy port of a cluster");
    assert!(!lab.ok("check @3").contains("proxy port"));
}

#[test]
fn a_replica_that_has_stopped_acknowledging_is_reported() {
    let mut lab = Lab::new();
    start_server(&mut lab, 0, RUSSET, "");
    start_server(&mut lab, 1, RUSSET, "--replicaof 127.0.0.1 @0");
    await_ok(&lab, "@0", 2);
    lab.signal(1, Signal::STOP);
    await_finding(&lab, "@0 --timeout 1", "warning replica-lag", ":@1 has not answered");
}

#[test]
fn a_writable_replica_may_have_further_keys_but_not_fewer() {
    let mut lab = Lab::new();
    start_server(&mut lab, 0, RUSSET, "");
    start_server(&mut lab, 1, RUSSET, "--replicaof 127.0.0.1 @0 --replica-read-only no");
    await_ok(&lab, "@0", 2);
    lab.call::<()>(0, "MSET a 1 b 2");
    lab.call::<()>(1, "SET own 1");
    crate::wait::wait_until("the keys are replicated", || lab.call::<u64>(1, "DBSIZE") == 3);
    await_ok(&lab, "@0", 2);
    lab.call::<()>(1, "FLUSHALL");
    await_finding(&lab, "@0", "warning replica-diverged", ":@1 lacks 2 of");
}
