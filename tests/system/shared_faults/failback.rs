//! After a restart, the masters are where they were, and an operator's tools have not been disturbed.

use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use super::{beside_redis, cluster_tool, log, serves, start};
use crate::six::{RUSSET, Six};
use crate::slow_disk::SlowDisk;
use crate::wait::wait_for;

/// The long timeout lets a restart on a busy machine still count as one in time.
pub(super) const OPTIONS: &[&str] = &[
    "--appendonly",
    "no",
    "--save",
    "3600 1",
    "--cluster-node-timeout",
    "40000",
    "--maxmemory",
    "2gb",
    "--maxmemory-policy",
    "allkeys-lru",
];
/// Longer than the quiet period of a failback.
const QUIET: Duration = Duration::from_secs(14);

/// Restarts node 0, and returns the master of its shard once the other node is in sync.
pub(super) fn restart_master(six: &mut Six) -> usize {
    six.terminate(0);
    six.restart(0);
    six.until("the shard has a replica", |six| six.is_replica_in_step(0) || six.is_replica_in_step(3));
    let master = if six.is_master(0) { 0 } else { 3 };
    six.until("the shard serves", |six| serves(six, master));
    six.until_all_know(3 - master, master);
    master
}

#[track_caller]
fn redis_cli_cluster(arguments: &str) {
    let mut command = Command::new("redis-cli");
    command.arg("--cluster").args(arguments.split(' ')).stdin(Stdio::null());
    let output = command.output().expect("redis-cli, from Debian's redis-tools");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
}

#[test]
fn each_host_has_its_master_after_all_hosts_have_stopped_one_after_another() {
    beside_redis(|program| {
        let mut six = start(program, OPTIONS);
        for host in [[0, 5], [1, 3], [2, 4]] {
            for node in host {
                six.signal(node, "TERM");
            }
            sleep(Duration::from_millis(1500));
        }
        for node in 0..6 {
            six.await_exit(node);
        }
        for node in 0..6 {
            six.restart(node);
        }
        six.until("the first masters serve", |six| (0..3).all(|node| serves(six, node)));
    });
}

/// Redis is left out: it keeps the late master only if that boots before the others have agreed on its failure.
#[test]
fn each_host_has_its_master_after_the_hosts_have_booted_slowly() {
    let mut six = start(RUSSET, &["--appendonly", "no", "--save", "3600 1"]);
    for host in [[0, 5], [1, 3], [2, 4]] {
        for node in host {
            six.signal(node, "TERM");
        }
        sleep(Duration::from_millis(1500));
    }
    for node in 0..6 {
        six.await_exit(node);
    }
    // The last host is late by more than the node timeout.
    for (host, delay_s) in [([1, 3], 0), ([2, 4], 2), ([0, 5], 16)] {
        sleep(Duration::from_secs(delay_s));
        for node in host {
            six.restart(node);
        }
    }
    six.until("the first masters serve", |six| (0..3).all(|node| serves(six, node)));
}

#[test]
fn an_operator_who_promotes_a_stand_in_cancels_its_failback() {
    let mut six = start(RUSSET, OPTIONS);
    six.terminate(0);
    let status = cluster_tool(&six, "status", 1, "");
    assert!(status.contains("Failback pending"), "{status}");
    let plan = cluster_tool(&six, "failover", 3, "--promote --dry-run");
    assert!(plan.contains("cancel the failback"), "{plan}");
    assert!(cluster_tool(&six, "status", 1, "").contains("Failback pending"));

    six.restart(0);
    six.until("the former master is in sync", |six| six.is_replica_in_step(0));
    let result = cluster_tool(&six, "failover", 3, "--promote --yes");
    assert!(!cluster_tool(&six, "status", 1, "").contains("Failback pending"), "{result}");
    sleep(QUIET);
    assert!(six.is_master(3), "{result}");
}

#[test]
fn a_master_with_millions_of_keys_has_its_role_soon_after_its_restart() {
    beside_redis(|program| {
        let mut six = start(program, OPTIONS);
        // Redis has no failback. On a busy machine, its restart can outlast the node timeout of `OPTIONS`.
        if program != RUSSET {
            for node in 0..6 {
                six.ask::<()>(node, "CONFIG SET cluster-node-timeout 300000");
            }
        }
        for node in [0, 3] {
            six.ask::<()>(node, "DEBUG POPULATE 3000000 {b}");
        }
        restart_master(&mut six);
        wait_for(QUIET * 3 / 2, || six.is_master(0).then_some(()).ok_or("the role returns"));
    });
}

#[test]
fn a_master_has_its_role_after_a_restart_and_a_spell_of_slow_fsyncs() {
    beside_redis(|program| {
        let disk = SlowDisk::new(program);
        let mut six = start(&disk.program, OPTIONS);
        restart_master(&mut six);
        disk.set_delay_ms(400);
        let has_failed = |six: &Six| [0, 3].iter().any(|node| log(six, *node).contains("Manual failover timed out"));
        six.until("an attempt of the failback fails", |six| program != RUSSET || has_failed(six));
        disk.set_delay_ms(0);
        six.until("the role returns", |six| serves(six, 0));
    });
}

#[test]
fn reshards_right_after_a_restart_complete() {
    beside_redis(|program| {
        let mut six = start(program, OPTIONS);
        let master = restart_master(&mut six);
        let [from, to]: [String; 2] = [1, 2].map(|node| six.ask(node, "CLUSTER MYID"));
        let entry = six.ports()[1];
        let started = Instant::now();
        while started.elapsed() < QUIET {
            redis_cli_cluster(&format!(
                "reshard 127.0.0.1:{entry} --cluster-from {from} --cluster-to {to} --cluster-slots 20 --cluster-yes"
            ));
            assert!(six.is_master(master));
            six.until("all nodes agree on the slots", |six| {
                let views: Vec<Vec<Vec<redis::Value>>> = (0..6).map(|node| six.ask(node, "CLUSTER SLOTS")).collect();
                let ranges = |view: &[Vec<redis::Value>]| Vec::from_iter(view.iter().map(|range| range[..2].to_vec()));
                views.iter().all(|view| ranges(view) == ranges(&views[0]))
            });
            sleep(Duration::from_millis(500));
        }
        six.until("the role returns", |six| serves(six, 0));
    });
}

#[test]
fn a_node_can_join_right_after_a_restart() {
    beside_redis(|program| {
        let mut six = start(program, OPTIONS);
        let joining = six.add(program);
        let master = restart_master(&mut six);
        let restarted = Instant::now();
        sleep(QUIET / 2);
        let ports = six.ports();
        redis_cli_cluster(&format!("add-node 127.0.0.1:{} 127.0.0.1:{}", ports[joining], ports[1]));
        // With `--cluster-slave`, redis-cli would then name the master that it saw at its start.
        sleep(QUIET.saturating_sub(restarted.elapsed()));
        assert!(six.is_master(master));
        six.replicate(joining, master);
        six.until("the role returns", |six| serves(six, 0));
    });
}
