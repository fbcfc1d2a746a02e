//! Commands that change the topology.

use std::process::Stdio;

use rustix::process::Signal;

use super::harness::{Lab, RUSSET, Writes, expect, kill, wait_until};
use crate::environment;

#[test]
fn growing_and_shrinking_loses_no_write_even_if_the_tool_is_killed() {
    let mut lab = Lab::cluster(3, 1, "");
    lab.fill(2000, "value");
    let library = "#!lua name=lib\nredis.register_function('one', function() return 1 end)";
    expect(lab.tool("cluster call @0 --yes FUNCTION LOAD").arg(library), 0, "lib");
    (6..10).for_each(|node| lab.start(node, RUSSET, ""));
    let writes = Writes::start(&lab, "set:");

    let grow = "cluster add-node @0 @6 @7 @8 @9 --replicas 1 --wait 60";
    assert_eq!(lab.json(&format!("{grow} --dry-run"))["dry_run"], true);
    lab.fails(grow, "pass --yes");
    lab.fails("cluster add-node @6 @0 --yes", "the first address");
    assert_eq!(lab.shards().len(), 3);
    let tool = lab.spawn(&format!("{grow} --yes"));
    wait_until(|| lab.call::<u64>(6, "DBSIZE") > 0);
    kill(tool);
    lab.ok(&format!("{grow} --yes"));
    lab.ok("cluster check @0 --wait 60");
    assert!(lab.shards().iter().all(|shard| matches!(shard["slot_count"].as_u64(), Some(3276..=3277))));
    assert_eq!(lab.call::<u64>(7, "FCALL one 0"), 1);
    assert_eq!(lab.json(&format!("{grow} --yes"))["moved_slots"], 0);

    let (shrink, keys) = ("cluster remove-node @0 @6 @7 @8 @9 --yes", lab.call::<u64>(6, "DBSIZE"));
    let tool = lab.spawn(shrink);
    wait_until(|| lab.call::<u64>(6, "DBSIZE") < keys);
    kill(tool);
    lab.ok(shrink);
    assert!(lab.ok(shrink).contains("Nothing to remove"));
    lab.ok("cluster check @0 --wait 60");
    assert_eq!(writes.verify(), 0);
    assert_eq!((lab.shards().len(), lab.key_count()), (3, 2200));
    lab.ok("cluster add-node @0 @6 --replica-of @1 --yes");
    assert_eq!(lab.call::<u64>(6, "DBSIZE"), lab.call::<u64>(1, "DBSIZE"));
}

#[test]
fn a_failover_after_the_plan_is_reported_and_a_second_run_completes_the_moves() {
    let mut lab = Lab::cluster(3, 1, "");
    lab.fill(500, "value");
    lab.start(6, RUSSET, "");
    let grow = "cluster add-node @0 @6 --yes --wait 120 --timeout 120";
    // The tool copies the functions right after its plan, and waits there while the new node is paused.
    let library = "#!lua name=lib\nredis.register_function('one', function() return 1 end)";
    expect(lab.tool("cluster call @0 --yes FUNCTION LOAD").arg(library), 0, "lib");
    lab.ok("ping @6 --wait 60");
    lab.call::<()>(6, "CLIENT PAUSE 120000 WRITE");
    let tool = lab.tool(grow).stderr(Stdio::piped()).spawn().expect("the tool starts");
    wait_until(|| lab.call::<String>(6, "INFO clients").contains("blocked_clients:1"));
    lab.ok("cluster failover @2 --yes --wait 60");
    lab.call::<()>(6, "CLIENT UNPAUSE");
    let output = tool.wait_with_output().expect("the tool exits");
    let messages = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{messages}");
    assert!(messages.contains("has become a replica"), "{messages}");

    lab.ok(grow);
    assert!(lab.shards().iter().all(|shard| shard["slot_count"] == 4096));
    assert_eq!(lab.key_count(), 500);
}

#[test]
fn removal_never_discards_data() {
    let mut lab = Lab::cluster(3, 1, "--maxmemory-policy allkeys-lru");
    lab.fill(600, &"v".repeat(50_000));
    lab.fails("cluster remove-node @0 @0 @1 @2 --yes", "no master with slots would remain");
    lab.fails("cluster remove-node @0 nosuch --yes", "neither the address nor the ID");
    let used = lab.shards()[0]["nodes"][0]["used_memory"].as_u64().expect("a size");
    lab.call::<()>(0, &format!("CONFIG SET maxmemory {}", used + 2_000_000));
    lab.fails("cluster remove-node @0 @2 --yes", "would need about");
    lab.call::<()>(0, "CONFIG SET maxmemory 0");
    // One replica is dead, and another is in the state that an interrupted removal leaves.
    lab.stop(4, Signal::KILL);
    lab.call::<()>(3, "CLUSTER RESET SOFT");
    lab.fails("cluster remove-node @0 @2 --yes", "Connection refused");
    lab.ok("cluster remove-node @2 @2 @3 @4 --yes --shutdown");
    assert_eq!((lab.shards().len(), lab.key_count()), (2, 600));
    lab.fails("ping @2", "");
    lab.stop(1, Signal::KILL);
    lab.fails("cluster remove-node @0 @1 --yes", "Restart this master");
}

#[test]
fn create_completes_an_interrupted_run_and_rejects_unsuitable_nodes() {
    let mut lab = Lab::new();
    (0..3).for_each(|node| lab.start(node, RUSSET, ""));
    lab.start(3, RUSSET, "--cluster-bus-secret 0123456789abcdef --cluster-bus-require-auth yes");
    lab.fails("cluster create @0 @1 @2 @3 --wait 60", "same cluster-bus-secret");
    lab.fails("cluster create @0 @1 @9", "Connection refused");
    lab.fails("cluster create @0 @1 @1", "same node ID");
    lab.fails("ping @0 --ready", "has not joined a cluster");
    lab.call::<()>(0, "CLUSTER ADDSLOTSRANGE 0 5460");
    lab.fails("cluster create @1 @0 @2", "already owns other slots");
    assert_eq!(lab.json("cluster create @0 @1 @2 --yes")["state"], "ok");
    lab.fails("cluster create @0 @3", "already belongs to a cluster");

    lab.fill(3000, "value");
    lab.call::<()>(0, "DEBUG POPULATE 1000 {b}");
    lab.ok("cluster rebalance @0 --by keys --weight @0=2 --yes");
    assert!(lab.call::<u64>(0, "DBSIZE").abs_diff(2000) <= 20);
    lab.ok("cluster rebalance @0 --by keys --yes");
    assert!((0..3).all(|node| lab.call::<u64>(node, "DBSIZE").abs_diff(1333) <= 20));
    assert!(lab.ok("cluster rebalance @0 --by keys").contains("balanced"));
    assert!(lab.ok("cluster create @0 @1 @2").contains("already form"));
}

#[test]
fn fix_completes_a_key_by_key_migration_under_writes() {
    let lab = Lab::cluster(3, 0, "");
    let [source, target] = [0, 1].map(|node| lab.call::<String>(node, "CLUSTER MYID"));
    let writes = Writes::start(&lab, "{b}");
    lab.call::<()>(1, &format!("CLUSTER SETSLOT 3300 IMPORTING {source}"));
    lab.call::<()>(0, &format!("CLUSTER SETSLOT 3300 MIGRATING {target}"));
    lab.call::<()>(2, &format!("CLUSTER SETSLOT 1 IMPORTING {source}"));
    (0..50).for_each(|key| lab.call(0, &format!("MIGRATE 127.0.0.1 @1 {{b}}{key} 0 60000")));
    lab.call::<()>(0, "MIGRATE 127.0.0.1 @1 {b}50 0 60000 COPY");
    expect(&mut lab.tool("cluster check @0"), 1, "russet cluster fix");
    lab.fails("cluster rebalance @0 --yes", "russet cluster fix");
    lab.fails("cluster backup @0 backup --wait 1", "russet cluster fix");
    assert_eq!(lab.json("cluster fix @0 --yes")["fixed_slots"], 2);
    assert_eq!(writes.verify(), 0);
    assert_eq!(lab.call::<u64>(1, "DBSIZE"), 200);

    lab.call::<()>(1, "CLUSTER DELSLOTS 3300 6000");
    expect(&mut lab.tool("cluster check @0"), 2, "uncovered-slots");
    lab.ok("cluster fix @0 --yes");
    lab.ok("cluster check @0 --ignore no-replica --wait 60");
    assert_eq!(lab.key_count(), 200);
}

#[test]
fn fix_completes_a_migration_whose_empty_target_was_replaced() {
    let mut lab = Lab::cluster(3, 0, "--cluster-node-timeout 2000");
    (3..5).for_each(|node| lab.start(node, RUSSET, "--cluster-node-timeout 2000"));
    lab.ok("cluster add-node @0 @3 @4 --replicas 1 --no-rebalance --yes --wait 60");
    let (master, replica) =
        if lab.call::<String>(3, "INFO replication").contains("role:master") { (3, 4) } else { (4, 3) };
    let [source, target, successor] = [0, master, replica].map(|node| lab.call::<String>(node, "CLUSTER MYID"));
    lab.call::<()>(0, "MSET {b}moved 1 {b}left 2");
    lab.call::<()>(master, &format!("CLUSTER SETSLOT 3300 IMPORTING {source}"));
    lab.call::<()>(0, &format!("CLUSTER SETSLOT 3300 MIGRATING {target}"));
    lab.call::<()>(0, &format!("MIGRATE 127.0.0.1 @{master} {{b}}moved 0 60000"));
    wait_until(|| lab.call::<u64>(replica, "DBSIZE") == 1);
    lab.stop(master, rustix::process::Signal::KILL);
    lab.fails("cluster fix @0 --yes", "fail over to its replica");
    lab.call::<()>(replica, "CLUSTER FAILOVER TAKEOVER");
    wait_until(|| lab.call::<String>(0, "CLUSTER NODES").contains(&format!("[3300->-{successor}]")));
    lab.ok("cluster fix @0 --yes --wait 60");
    assert_eq!(lab.call::<Vec<u64>>(replica, "MGET {b}moved {b}left"), [1, 2]);
    lab.ok(&format!("cluster remove-node @0 {target} --yes --wait 60"));
}

#[test]
fn fix_does_not_move_a_slot_to_the_target_of_an_earlier_migration() {
    let lab = Lab::cluster(3, 0, "");
    let source = lab.call::<String>(1, "CLUSTER MYID");
    lab.call::<()>(2, &format!("CLUSTER SETSLOT 3300 IMPORTING {source}"));
    lab.call::<()>(0, "SET {b}deleted 1");
    lab.call::<()>(0, "MIGRATE 127.0.0.1 @2 {b}deleted 0 60000");
    lab.fails("cluster fix @0 --yes", "from an earlier migration");
    lab.call::<()>(2, "FLUSHALL");
    lab.call::<()>(2, "CLUSTER SETSLOT 3300 STABLE");
    assert_eq!(lab.call::<u64>(0, "EXISTS {b}deleted"), 0);
}

#[test]
fn slots_move_to_and_from_redis_and_valkey() {
    for program in
        ["RUSSET_TEST_VALKEY", "RUSSET_TEST_REDIS_8_10"].into_iter().filter_map(environment::reference_server)
    {
        let mut lab = Lab::cluster(3, 0, "");
        lab.fill(500, "value");
        lab.start(3, &program, "");
        lab.ok("cluster add-node @0 @3 --yes --wait 60");
        assert!(lab.call::<u64>(3, "DBSIZE") > 0);
        assert_eq!(lab.json("cluster backup @0 backup")["keys"], 500);
        lab.ok("cluster remove-node @0 @3 --yes");
        assert_eq!(lab.key_count(), 500);
    }
}

/// Follows docs/operations/upgrade.md. With `RUSSET_UPGRADE_FROM`, the cluster starts on that binary and finally
/// returns to it.
#[test]
fn a_rolling_restart_loses_no_write() {
    let old = crate::upgrade::released_binary();
    let options = |program: &str| {
        if program == RUSSET { "--appendonly yes" } else { "--appendonly yes --cluster-fail-on-refused no" }
    };
    let (mut lab, first) = (Lab::new(), old.as_deref().unwrap_or(RUSSET));
    (0..6).for_each(|node| lab.start(node, first, options(first)));
    lab.ok("cluster create @0 @1 @2 @3 @4 @5 --replicas 1 --yes --wait 60");
    let writes = Writes::start(&lab, "set:");
    for (round, program) in [RUSSET].into_iter().chain(old.as_deref()).enumerate() {
        lab.ok(&format!("cluster backup @0 backup-{round}"));
        for node in [3, 4, 5, 0, 1, 2] {
            if node < 3 {
                lab.ok(&format!("cluster failover @{node} --yes"));
            }
            lab.stop(node, Signal::TERM);
            lab.start(node, program, options(program));
            lab.ok(&format!("cluster check @{node} --wait 60"));
        }
        for node in [0, 1, 2, 2] {
            let promoted = lab.json(&format!("cluster failover @{node} --promote --yes"));
            assert_eq!(promoted["master"], format!("127.0.0.1:{}", lab.port(node)));
        }
    }
    writes.verify();
}

#[test]
fn a_lost_shard_is_forgotten_only_on_request() {
    let mut lab = Lab::cluster(3, 0, "");
    lab.start(3, RUSSET, "--maxmemory 1gb");
    lab.call::<()>(2, "ACL SETUSER shop on >secret");
    let adding = "cluster add-node @0 @3 --replica-of redis://localhost:@2 --wait 60";
    assert!(lab.ok(&format!("{adding} --dry-run")).contains("lacks the user \"shop\""));
    lab.ok(&format!("{adding} --yes"));
    assert!(lab.ok("cluster failover @3 --dry-run").contains("warning: maxmemory is"));
    lab.call::<()>(3, "CONFIG SET cluster-replica-no-failover yes");
    lab.call::<()>(0, "SET bar kept");

    lab.stop(2, Signal::KILL);
    lab.fails("cluster fix @0 --forget-lost-shards --yes", "fail over to its replica");
    lab.stop(3, Signal::KILL);
    for command in ["fix @0", "rebalance @0", "remove-node @0 @2"] {
        lab.fails(&format!("cluster {command} --yes"), "--forget-lost-shards");
    }
    (0..2).for_each(|node| lab.call(node, "CONFIG SET cluster-node-timeout 2000"));
    assert_eq!(lab.json("cluster fix @0 --forget-lost-shards --yes")["fixed_slots"], 5461);
    for shard in lab.shards() {
        assert!(shard["slot_count"] == 8192 && shard["slots"][2].is_null(), "{shard}");
    }
    assert_eq!(lab.key_count(), 1);
}

#[test]
fn a_suspended_master_is_not_a_lost_shard() {
    let lab = Lab::cluster(3, 0, "");
    lab.call::<()>(2, "SET foo kept");
    lab.signal(2, Signal::STOP);
    (0..2).for_each(|node| lab.call(node, "CONFIG SET cluster-node-timeout 2000"));
    lab.fails("cluster fix @0 --forget-lost-shards --yes", "still accepts connections");
    lab.signal(2, Signal::CONT);
    assert_eq!(lab.key_count(), 1);
}
