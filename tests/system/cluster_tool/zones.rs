//! Placement over zones and hosts. In a layout such as `ab bc ca`, each word is a shard with its master first, and each
//! letter is the zone of a node. Nodes are numbered in that order.

use std::io::{BufRead, BufReader};
use std::process::{Command, Stdio};

use rustix::process::Signal;
use serde_json::Value;

use super::harness::{Lab, RUSSET, Writes, expect, kill, wait_until};
use crate::server::ServerProcess;
use crate::{environment, info, scripts};

const NO_MIGRATION: &str = "--cluster-allow-replica-migration no";
const REPAIR: &str = "cluster spread @0 --move-replicas --yes";
const SURVIVES: &str = "cluster check @0 --survive zone --wait 60";

fn start(lab: &mut Lab, first: u16, zones: &str) {
    for (node, zone) in (first..).zip(zones.chars()) {
        lab.start(node, RUSSET, &format!("--availability-zone {zone}"));
    }
}

fn cluster(layout: &str, options: &str) -> Lab {
    cluster_of(RUSSET, layout, options)
}

fn cluster_of(program: &str, layout: &str, options: &str) -> Lab {
    let mut lab = Lab::new();
    let mut shards = Vec::new();
    let mut next = 0;
    for zones in layout.split(' ') {
        let mut nodes = Vec::new();
        for zone in zones.chars() {
            lab.start(next, program, &format!("--availability-zone {zone} {options}"));
            nodes.push(format!("@{next}"));
            next += 1;
        }
        shards.push(nodes);
    }
    let masters: Vec<&str> = shards.iter().map(|nodes| nodes[0].as_str()).collect();
    lab.ok(&format!("cluster create {} --yes --wait 60", masters.join(" ")));
    for nodes in shards.iter().filter(|nodes| nodes.len() > 1) {
        lab.ok(&format!("cluster add-node @0 {} --replica-of {} --yes --wait 60", nodes[1..].join(" "), nodes[0]));
    }
    lab
}

/// The current layout, with its shards in alphabetical order.
fn layout(lab: &Lab) -> String {
    let zones = |shard: &Value| -> String {
        shard["nodes"].as_array().expect("nodes").iter().map(|node| node["zone"].as_str().expect("a zone")).collect()
    };
    let mut shards: Vec<String> = lab.shards().iter().map(zones).collect();
    shards.sort();
    shards.join(" ")
}

fn total(lab: &Lab, node_count: u16, field: &str) -> u64 {
    let value = |node| info::find(&lab.call::<String>(node, "INFO"), field)?.parse::<u64>().ok();
    (0..node_count).filter_map(value).sum()
}

#[test]
fn new_shards_go_to_the_zones_with_the_fewest_masters() {
    let mut lab = Lab::new();
    start(&mut lab, 0, "aabbccabac");
    let two_zones = lab.ok("cluster create @0 @1 @2 @3 @6 @7 --replicas 1 --dry-run --wait 60");
    let create = "cluster create @0 @1 @2 @3 @4 @5 --replicas 1 --wait 60";
    assert!(!lab.ok(&format!("{create} --dry-run")).contains("warning"));
    lab.ok(&format!("{create} --yes"));
    let four_masters = lab.ok("cluster add-node @0 @6 @7 --replicas 1 --dry-run --wait 60");
    lab.ok("cluster add-node @0 @6 @7 --replicas 1 --yes");
    lab.ok("cluster add-node @0 @8 @9 --replicas 1 --yes --wait 60");
    assert!(lab.call::<String>(9, "INFO replication").contains("role:master"), "zone a has three of five masters");
    lab.ok(SURVIVES);
    assert!(two_zones.contains("Use at least three zones"), "{two_zones}");
    assert!(four_masters.contains("three masters or at least five"), "{four_masters}");
    assert_eq!(lab.json("cluster add-node @0 @8 @9 --replicas 1 --yes")["moved_slots"], 0);
}

#[test]
fn new_and_orphaned_replicas_go_to_exposed_shards() {
    let mut lab = cluster("ab bb cc aa", NO_MIGRATION);
    assert!(lab.ok("cluster remove-node @0 @6 @7 --dry-run").contains("--move-replicas"));
    assert!(!lab.ok("cluster remove-node @0 @6 --dry-run").contains("could be elected"));
    start(&mut lab, 8, "b");
    lab.ok("cluster add-node @0 @8 --as-replica --yes --wait 60");
    lab.ok("cluster remove-node @0 @6 --yes");
    lab.ok(SURVIVES);
    assert_eq!(layout(&lab), "ab bba ccb");
}

#[test]
fn check_warns_of_a_fatal_loss_only_if_asked() {
    let lab = cluster("ab bc ca", "");
    lab.ok(SURVIVES);
    lab.fails("cluster check @0 --survive zone,host", "[host-loss]: losing host 127.0.0.1 stops the cluster");
    expect(&mut lab.tool("cluster check @0 --survive rack"), 3, "possible values");
    let warns = |text: &str| {
        lab.ok("cluster check @0 --wait 60");
        lab.fails("cluster check @0 --survive zone --json", text);
    };
    lab.call::<()>(1, "CONFIG SET availability-zone a");
    warns(&format!("leaves no replica that can replace 127.0.0.1:{}", lab.port(0)));
    redis::cmd("CONFIG").arg(&["SET", "availability-zone", ""]).exec(&mut lab.connect(1)).expect("no zone");
    warns(&format!("the zone of 127.0.0.1:{} is unknown", lab.port(1)));
    lab.fails(REPAIR, "reports no zone");
    lab.call::<()>(1, "CONFIG SET availability-zone b");
    lab.ok("cluster failover @1 --yes");
    warns("stops the cluster (1 of 3 masters left)");
    lab.call::<()>(0, "CONFIG SET min-replicas-to-write 2");
    lab.fails(REPAIR, "a failover would stop the writes");
    lab.call::<()>(0, "CONFIG SET min-replicas-to-write 0");
    // Failovers suffice, so replica migration is no obstacle.
    assert_eq!(lab.json(REPAIR)["moved_replicas"], 0);
    lab.ok(SURVIVES);
}

#[test]
fn only_a_repair_prefers_survival_to_the_first_even_spread() {
    let lab = cluster("ac ac bc", "");
    // As a replica, node 0 would be no candidate.
    lab.call::<()>(0, "CONFIG SET cluster-replica-no-failover yes");
    let promotion = |node| format!("promote 127.0.0.1:{}", lab.port(node));
    let repair = lab.ok("cluster spread @0 --move-replicas --dry-run");
    assert!(repair.contains(&promotion(3)), "{repair}");
    let plain = lab.ok("cluster spread @0 --dry-run");
    assert!(plain.contains(&promotion(1)), "{plain}");
    assert!(plain.contains("does not survive the loss of a zone"), "{plain}");
}

#[test]
fn spread_advises_restoring_an_unreachable_replica() {
    let mut lab = cluster("ab bc ca", "");
    lab.stop(1, Signal::KILL);
    expect(&mut lab.tool("cluster spread @0 --yes"), 0, "First restore or remove");
}

#[test]
fn a_repair_under_writes_needs_one_full_sync_per_exposed_shard() {
    for mode in ["no", "yes"] {
        let lab = cluster("aa bb cc", &format!("{NO_MIGRATION} --sync-replication {mode}"));
        lab.fill(300, &"v".repeat(10_000));
        let plan = lab.ok("cluster spread @0 --move-replicas --dry-run");
        assert_eq!(plan.matches("has no replica").count(), 1, "{plan}");
        // The dry run has waited for the in-sync sets, on which this advice depends.
        assert!(lab.ok("cluster spread @0 --yes").contains("--move-replicas"));
        assert_eq!(layout(&lab), "aa bb cc");
        let syncs_before = total(&lab, 6, "sync_full");
        let writes = Writes::start(&lab, "set:");
        assert_eq!(lab.json(REPAIR)["moved_replicas"], 3);
        writes.verify();
        assert_eq!(total(&lab, 6, "sync_full"), syncs_before + 3);
        lab.ok(SURVIVES);
        wait_until(|| [1, 3, 5].map(|replica| lab.call::<u64>(replica, "DBSIZE")).iter().sum::<u64>() == 500);
        assert_eq!(lab.json(REPAIR)["moved_replicas"], 0);
    }
}

#[test]
fn a_repair_works_with_empty_masters() {
    let lab = cluster("aa bb cc", NO_MIGRATION);
    lab.fill(1, "value");
    lab.ok(REPAIR);
    lab.ok(SURVIVES);
}

#[test]
fn a_valkey_replica_moves_only_into_a_shard_with_a_synced_replica() {
    let Some(valkey) = environment::reference_server("RUSSET_TEST_VALKEY") else { return };
    let mut lab = cluster_of(&valkey, "aa bc ca", NO_MIGRATION);
    lab.fails(REPAIR, "cannot be moved into a shard without a synced replica");
    assert_eq!(layout(&lab), "aa bc ca");
    lab.start(6, &valkey, &format!("--availability-zone b {NO_MIGRATION}"));
    lab.ok("cluster add-node @0 @6 --replica-of @0 --yes --wait 60");
    lab.ok(SURVIVES);

    // The first shard is exposed again, but now keeps a replica throughout.
    lab.call::<()>(6, "CONFIG SET availability-zone a");
    assert_eq!(lab.json(REPAIR)["moved_replicas"], 2);
    lab.ok(SURVIVES);
}

#[test]
fn remove_node_warns_of_a_valkey_replica_that_changes_its_shard() {
    let Some(valkey) = environment::reference_server("RUSSET_TEST_VALKEY") else { return };
    let lab = cluster_of(&valkey, "a b cb", NO_MIGRATION);
    expect(&mut lab.tool("cluster remove-node @0 @2 --dry-run"), 0, "could be elected without that master's data");
    lab.ok("cluster remove-node @0 @2 @3 --yes");
    lab.ok("cluster add-node @0 @3 --replica-of @0 --yes --wait 60");
}

#[test]
fn a_replica_needs_a_margin_below_the_limit_of_its_process() {
    let lab = cluster("aa bc ca", NO_MIGRATION);
    // Node 1 must move to one of these masters. Node 3 already is the replica of node 2.
    for (master, key) in [(2, "c"), (4, "a")] {
        lab.call::<()>(master, &format!("SETRANGE {key} 20000000 x"));
        wait_until(|| lab.call(master + 1, "DBSIZE"));
    }
    let memory: String = lab.call(2, "INFO memory");
    let number = |name| info::find(&memory, name).and_then(|value| value.parse::<u64>().ok()).expect(name);
    let data_bytes = number("used_memory") - number("mem_not_counted_for_evict");
    let set_limit = |node, bytes: u64| lab.call::<()>(node, &format!("CONFIG SET process-memory-limit {bytes}"));
    let dry_run = format!("{REPAIR} --dry-run");
    for node in [1, 3] {
        set_limit(node, data_bytes / 100 * 105);
    }
    lab.fails(&dry_run, "its process's memory limit leaves");
    expect(&mut lab.tool("cluster spread @0 --yes"), 0, &format!("skip 127.0.0.1:{}", lab.port(3)));

    for node in [1, 3] {
        set_limit(node, data_bytes * 2);
    }
    assert!(!lab.ok(&dry_run).contains("skip"));
    // A full master has replicas of its own size.
    for node in 0..6 {
        set_limit(node, data_bytes + (9 << 20));
    }
    assert!(!lab.ok(&dry_run).contains("skip"));
}

/// Redis has no zones, so the layout is `aa bc ca` over hosts.
#[test]
fn a_repair_moves_no_redis_replica() {
    let Some(redis) = environment::reference_server("RUSSET_TEST_REDIS_7") else { return };
    let mut lab = Lab::new();
    for (node, host) in (0..).zip([1, 1, 2, 3, 3, 1]) {
        let host = format!("127.0.0.{host}");
        let options = format!("--bind {host} --cluster-announce-ip {host} {NO_MIGRATION}");
        lab.start(node, &redis, &options);
    }
    lab.ok("cluster create @0 127.0.0.2:@2 127.0.0.3:@4 --yes --wait 60");
    for (replica, master) in [("@1", "@0"), ("127.0.0.3:@3", "127.0.0.2:@2"), ("@5", "127.0.0.3:@4")] {
        lab.ok(&format!("cluster add-node @0 {replica} --replica-of {master} --yes --wait 60"));
    }
    lab.fails(REPAIR, "could be elected without that master's data");
}

#[test]
fn a_safe_shard_keeps_its_replica_through_an_interrupted_repair() {
    let lab = cluster("aa bc ca", NO_MIGRATION);
    lab.fill(300, "value");
    // The first move cannot complete while its sync is postponed.
    lab.ok("cluster call @0 CONFIG SET repl-diskless-sync-delay 3600");
    let tool = lab.spawn(REPAIR);
    wait_until(|| layout(&lab) == "a bac ca");
    kill(tool);
    let mut repeated = lab.tool(REPAIR).stderr(Stdio::piped()).spawn().expect("the tool starts");
    let notes = BufReader::new(repeated.stderr.take().expect("a pipe"));
    let first_note = notes.lines().next().expect("a line").expect("text");
    kill(repeated);
    assert!(first_note.starts_with("Waiting"), "{first_note}");
    assert_eq!(layout(&lab), "a bac ca");
    lab.ok("cluster call @0 CONFIG SET repl-diskless-sync-delay 0");
    assert_eq!(lab.json(REPAIR)["moved_replicas"], 1);
    assert_eq!(layout(&lab), "ac ba ca");
}

#[test]
fn a_repair_stops_after_a_failover_and_can_be_repeated() {
    let lab = cluster("aa bc ca", NO_MIGRATION);
    lab.fill(300, "value");
    lab.call::<()>(2, "CONFIG SET repl-diskless-sync-delay 3600");
    let tool = lab.tool(REPAIR).stdout(Stdio::null()).stderr(Stdio::piped()).spawn().expect("the tool starts");
    wait_until(|| layout(&lab) == "a bac ca");
    // Node 3 is the replica that the tool would move next.
    lab.ok("cluster failover @3 --yes");
    let output = tool.wait_with_output().expect("a status");
    assert_eq!(output.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&output.stderr).contains("The repair is incomplete"), "{output:?}");
    assert_eq!(layout(&lab), "a ca cab");
    lab.call::<()>(2, "CONFIG SET repl-diskless-sync-delay 0");
    assert_eq!(lab.json(REPAIR)["moved_replicas"], 1);
    lab.ok(SURVIVES);
    assert_eq!(lab.key_count(), 300);
}

#[test]
fn a_repair_stops_if_replica_migration_is_turned_on_again() {
    let lab = cluster("aa bc ca", &format!("{NO_MIGRATION} --cluster-migration-barrier 9"));
    lab.call::<()>(2, "CONFIG SET repl-diskless-sync-delay 3600");
    let mut tool = lab.spawn(REPAIR);
    wait_until(|| layout(&lab) == "a bac ca");
    lab.call::<()>(3, "CONFIG SET cluster-allow-replica-migration yes");
    lab.call::<()>(2, "CONFIG SET repl-diskless-sync-delay 0");
    assert_eq!(tool.wait().expect("a status").code(), Some(1));
    assert_eq!(layout(&lab), "a bac ca");
}

#[test]
fn a_repair_refuses_harmful_moves() {
    let mut lab = cluster("aa bc ca", "");
    let advice = format!("cluster call 127.0.0.1:{} CONFIG SET cluster-allow-replica-migration", lab.port(0));
    lab.fails(REPAIR, &format!("restore it:\n  russet {advice} yes"));
    lab.ok(&format!("{advice} no"));
    let migration = ["yes", "no"].map(|value| format!("CONFIG SET cluster-allow-replica-migration {value}"));
    let single_advice = format!("russet cli 127.0.0.1:{} {}", lab.port(3), migration[1]);
    for (node, change, undo, cause) in [
        (3, migration[0].as_str(), migration[1].as_str(), single_advice.as_str()),
        (1, "CONFIG SET maxmemory 100mb", "CONFIG SET maxmemory 0", "less maxmemory"),
        (0, "ACL SETUSER shop", "ACL DELUSER shop", "lacks the user \"shop\""),
        (2, "ACL SETUSER default -psync", "ACL SETUSER default +@all", "lacks +psync"),
        (2, "ACL SETUSER default -acl|list", "ACL SETUSER default +@all", "NOPERM"),
        (0, "CONFIG SET min-replicas-to-write 1", "CONFIG SET min-replicas-to-write 0", "min-replicas-to-write is 1"),
        (
            0,
            "CONFIG SET sync-replication yes min-sync-replicas 1",
            "CONFIG SET sync-replication no",
            "sync-replicas is 1",
        ),
    ] {
        lab.call::<()>(node, change);
        if change.contains("sync-replication yes") {
            // The plan ignores a replica until it has joined its shard's new in-sync set.
            wait_until(|| lab.call::<String>(1, "INFO").contains("sync_replication_member:1"));
        }
        lab.fails(REPAIR, cause);
        lab.call::<()>(node, undo);
        assert_eq!(layout(&lab), "aa bc ca");
    }
    // The third shard takes no part, and the second receives a replica before it gives one.
    lab.call::<()>(5, &migration[0]);
    lab.call::<()>(2, "CONFIG SET min-replicas-to-write 1");
    assert_eq!(lab.json(REPAIR)["moved_replicas"], 2);
    lab.stop(5, Signal::KILL);
    lab.fails(&format!("{REPAIR} --wait 1"), "restart or remove that node");
}

#[test]
fn a_repair_with_two_replicas_meets_min_sync_replicas_throughout() {
    let lab = cluster("aaa bbb ccc", &format!("{NO_MIGRATION} --sync-replication yes --sync-replication-timeout 3000"));
    lab.ok("cluster call @0 CONFIG SET min-sync-replicas 1 min-replicas-to-write 1");
    let writes = Writes::start(&lab, "set:");
    assert_eq!(lab.json(REPAIR)["moved_replicas"], 3);
    writes.verify();
    // Each shard now keeps one node without its master's zone, which is too few for these directives.
    lab.fails("cluster check @0 --survive zone", "stops the writes of the shard");
    lab.ok("cluster call @0 CONFIG SET min-sync-replicas 0 min-replicas-to-write 0");
    lab.ok(SURVIVES);
}

/// Node N runs on the host 127.0.0.1N, and all have the same port, as pods do.
#[test]
fn joining_pods_choose_their_roles_together() {
    let mut lab = Lab::new();
    for (node, zone) in (0..).zip("abcabcaabc".chars()) {
        let host = format!("127.0.0.1{node}");
        lab.start(
            node,
            RUSSET,
            &format!("--port @0 --bind {host} --cluster-announce-ip {host} --availability-zone {zone}"),
        );
        lab.ok(&format!("ping {host}:@0 --wait 60"));
    }
    for (pods, shards) in [(0..6, 3), (6..10, 5)] {
        let line = format!("pod join --pods 127.0.0.1%:@0 --shards {shards} --replicas 1 --yes");
        let join = |pod| ServerProcess::spawn(lab.tool(&format!("{line} --myself 127.0.0.1{pod}:@0")));
        for mut process in pods.map(join).collect::<Vec<_>>() {
            wait_until(|| process.has_exited());
        }
        lab.ok("cluster check 127.0.0.10:@0 --survive zone,host --wait 60");
    }
}

#[test]
fn a_joining_pod_stops_waiting_for_a_pod_that_never_starts() {
    let mut lab = Lab::new();
    for (node, zone) in (0..).zip("aba".chars()) {
        let host = format!("127.0.0.1{node}");
        let options = format!("--port @0 --bind {host} --cluster-announce-ip {host} --availability-zone {zone}");
        lab.start(node, RUSSET, &options);
        lab.ok(&format!("ping {host}:@0 --wait 60"));
    }
    lab.ok("cluster create 127.0.0.10:@0 127.0.0.11:@0 --yes --wait 60");
    let line = "pod join --pods 127.0.0.1%:@0 --shards 2 --replicas 1 --yes --myself 127.0.0.12:@0";
    let mut process = ServerProcess::spawn(lab.tool(line));
    wait_until(|| process.has_exited());
    expect(&mut lab.tool("cli 127.0.0.12:@0 INFO replication"), 0, "master_host:127.0.0.11");
}

#[test]
fn valkey_glide_reads_from_the_replica_in_its_zone() {
    let lab = cluster("abc bca cb", NO_MIGRATION);
    let mut script = scripts::python("system/cluster_tool/zone_affinity.py", "RUSSET_TEST_FRAMEWORKS_PYTHON");
    expect(script.arg(lab.port(0).to_string()), 0, "verified 5 replicas");
}

#[test]
fn a_cluster_in_three_namespaces_survives_the_loss_of_each() {
    let probe = Command::new("unshare").args(["--net", "ip", "link", "add", "probe", "type", "bridge"]).output();
    if !probe.is_ok_and(|output| output.status.success()) {
        environment::skip("network namespaces need root and ip");
        return;
    }
    let mut command = Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/scripts/bench"));
    // The longer node timeout keeps a loaded machine from causing further failovers.
    command.args(["zone-loss", "--node-timeout=5000", "--shards=3", "--rounds=3", "--modes=sync", "--binary", RUSSET]);
    expect(command.env("PYTHONDONTWRITEBYTECODE", "1"), 0, "lost writes | 0 (0 to 0)");
}
