//! Nodes that return with old copies of their directories, as from volume snapshots.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use super::failback::{OPTIONS, restart_master};
use super::{beside_redis, cluster_tool, log, serves, start};
use crate::six::{RUSSET, Six};

/// The files of a node that has no AOF.
pub(super) struct Snapshot {
    node: usize,
    pub(super) files: Vec<(PathBuf, Vec<u8>)>,
}

impl Snapshot {
    pub(super) fn take(six: &mut Six, node: usize) -> Snapshot {
        six.until("the node saves", |six| six.try_ask::<()>(node, "SAVE").is_ok());
        six.ask::<()>(node, "CLUSTER SAVECONFIG");
        Snapshot::of_files(six, node)
    }

    fn of_files(six: &Six, node: usize) -> Snapshot {
        let paths = fs::read_dir(six.dir(node)).expect("a directory").map(|entry| entry.expect("an entry").path());
        // A temporary file may vanish meanwhile.
        let files = paths.filter_map(|path| fs::read(&path).ok().map(|bytes| (path, bytes))).collect();
        Snapshot { node, files }
    }

    /// Starts the stopped node with these files.
    fn restore(&self, six: &mut Six) {
        fs::remove_dir_all(six.dir(self.node)).expect("a directory");
        fs::create_dir(six.dir(self.node)).expect("a directory");
        for (path, bytes) in &self.files {
            fs::write(path, bytes).expect("a file");
        }
        six.restart(self.node);
    }
}

fn redis_cli(six: &Six, line: &str) -> String {
    let port = six.ports()[1].to_string();
    let output = Command::new("redis-cli").args(["-h", "127.0.0.1", "-p", &port, "-c"]).args(line.split(' ')).output();
    String::from_utf8_lossy(&output.expect("redis-cli, from Debian's redis-tools").stdout).trim().to_owned()
}

#[test]
fn a_shard_serves_from_copies_that_predate_a_failback() {
    beside_redis(|program| {
        let mut six = start(program, OPTIONS);
        let snapshots = [3, 0].map(|node| Snapshot::take(&mut six, node));
        restart_master(&mut six);
        six.until("the role returns", |six| serves(six, 0));
        six.until_all_know(3, 0);
        six.ask::<()>(0, "SET b 2");
        six.kill(3);
        six.kill(0);
        for snapshot in &snapshots {
            snapshot.restore(&mut six);
        }
        six.until("the shard serves its old data", |six| redis_cli(six, "GET b") == "1" && six.is_replica_in_step(3));

        if program == RUSSET {
            six.move_slots((100, 100), 0, 1);
            six.take_over(3, 0);
            six.move_slots((6000, 6000), 1, 3);
            assert_eq!(redis_cli(&six, "INCR b"), "2");
        }
    });
}

#[test]
fn fix_keeps_the_keys_of_nodes_that_replicate_each_other() {
    let mut six = start(RUSSET, OPTIONS);
    let older = Snapshot::take(&mut six, 3);
    six.ask::<()>(0, "SET b 2");
    let newer = Snapshot::take(&mut six, 0);
    six.take_over(3, 0);
    six.kill(0);
    six.kill(3);
    newer.restore(&mut six);
    six.until("the former master learns of its successor", |six| {
        six.try_ask::<String>(0, "INFO replication").is_ok_and(|info| info.contains("role:slave"))
    });
    older.restore(&mut six);
    six.until("the cluster is down", |six| six.cluster_info(1).contains("cluster_state:fail"));
    six.until("both logs name the cause", |six| [0, 3].iter().all(|node| log(six, *node).contains("each other")));
    six.until("the files are loaded", |six| [0, 3].iter().all(|node| six.try_ask::<u64>(*node, "DBSIZE").is_ok()));

    let findings = cluster_tool(&six, "check", 1, "--json");
    assert!(findings.contains("replicate each other") && findings.contains("russet cluster fix"), "{findings}");
    assert!(!findings.contains("few-masters"), "{findings}");
    let plan = cluster_tool(&six, "fix", 1, "--dry-run");
    assert!(plan.contains(&format!("promote 127.0.0.1:{}", six.ports()[0])), "{plan}");
    assert!(!six.is_master(0));

    let result = cluster_tool(&six, "fix", 1, "--yes");
    assert!(result.contains("Fixed 5461 slots"), "{result}");
    assert_eq!(redis_cli(&six, "GET b"), "2");
    assert!(six.ask::<String>(1, "CLUSTER NODES").contains(" 0-5460\n"));
    six.until("the shard has its replica", |six| six.is_replica_in_step(3));
}

#[test]
fn fix_leaves_the_choice_to_the_operator_if_the_newest_node_is_unknown() {
    let mut six = start(RUSSET, OPTIONS);
    six.ask::<()>(0, &format!("SET b {}", "x".repeat(100_000)));
    assert_eq!(six.ask::<u32>(0, "WAIT 1 0"), 1);
    let copy = Snapshot::take(&mut six, 3);
    // The shard restarts empty, so its new data have lower offsets than the copy.
    for node in [3, 0] {
        six.kill(node);
        let _ = fs::remove_file(six.dir(node).join("dump.rdb"));
    }
    six.restart(0);
    six.restart(3);
    six.until("the shard serves", |six| serves(six, 0) && six.is_replica_in_step(3));
    six.ask::<()>(0, "MSET b new {b}other new");
    six.take_over(3, 0);
    six.terminate(0);
    six.kill(3);

    copy.restore(&mut six);
    six.until("the cluster is down", |six| six.cluster_info(1).contains("cluster_state:fail"));
    let result = cluster_tool(&six, "fix", 1, "--yes");
    assert!(result.contains("Start this node first"), "{result}");

    six.restart(0);
    six.until("the nodes meet", |six| [0, 3].iter().all(|node| log(six, *node).contains("each other")));
    let result = cluster_tool(&six, "fix", 1, "--yes");
    assert!(result.contains("may have the newest data of their shard"), "{result}");

    six.ask::<()>(0, "CLUSTER FAILOVER TAKEOVER");
    let result = cluster_tool(&six, "fix", 1, "--yes");
    assert_eq!(redis_cli(&six, "GET b"), "new", "{result}");
    assert!(six.ask::<String>(1, "CLUSTER NODES").contains(" 0-5460\n"));
}

#[test]
fn fix_does_not_assign_a_slot_whose_keys_only_a_replica_has() {
    let mut six = start(RUSSET, OPTIONS);
    super::disconnect_replica(&mut six, 3);
    six.ask::<()>(0, "DEL b");
    six.ask::<()>(0, "CLUSTER DELSLOTS 3300");
    let result = cluster_tool(&six, "fix", 1, "--yes");
    assert!(result.contains("has keys of the uncovered slot 3300"), "{result}");

    super::reconnect_replica(&mut six, 3);
    six.until("the replica has caught up", |six| six.key_count(3) == 0);
    let result = cluster_tool(&six, "fix", 1, "--yes");
    assert!(result.contains("Fixed 1 slot"), "{result}");
}

#[test]
fn an_old_copy_does_not_displace_a_member_of_the_in_sync_set() {
    let mut six = start(RUSSET, &["--appendonly", "no", "--save", "3600 1", "--sync-replication", "yes"]);
    let is_member = |six: &mut Six| {
        six.try_ask::<String>(3, "INFO replication").is_ok_and(|info| info.contains("sync_replication_member:1"))
    };
    // The files of a master that has shut down prove that they were complete at that time.
    six.terminate(3);
    six.terminate(0);
    let snapshot = Snapshot::of_files(&six, 0);
    six.restart(0);
    six.restart(3);
    six.until("the shard serves", |six| serves(six, 0) && six.is_replica_in_step(3) && is_member(six));
    six.ask::<()>(0, "CONFIG SET sync-replication-timeout 20000");
    six.ask::<()>(0, "SET b 2");

    // Otherwise the replica would be promoted before the copy starts.
    six.ask::<()>(3, "CONFIG SET cluster-fail-on-refused no");
    six.kill(0);
    snapshot.restore(&mut six);
    six.until("the shard serves again", |six| serves(six, 0) || serves(six, 3));
    six.until("the acknowledged write is there", |six| redis_cli(six, "GET b") == "2");
}
