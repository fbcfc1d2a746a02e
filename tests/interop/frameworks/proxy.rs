//! Frameworks without cluster support, given only the URL of a proxy port, through failovers and rebalances.

use std::process::Command;
use std::thread;
use std::time::Instant;

use redis::Commands;

use super::application::Application;
use crate::scripts;
use crate::six::{RUSSET, Six};
use crate::wait::{TIMEOUT, wait_until};

const OPTIONS: &[[&str; 2]] = &[
    ["--proxy-port", "{free_port}"],
    ["--proxy-split-transactions", "yes"],
    ["--cluster-databases", "4"],
    ["--cluster-pinned-databases", "1 2 3"],
    ["--maxmemory-exempt-databases", "1 2 3"],
    ["--cluster-allow-replica-migration", "no"],
];
const SYNC_OPTIONS: &[[&str; 2]] =
    &[["--proxy-port", "{free_port}"], ["--sync-replication", "yes"], ["--sync-replication-timeout", "20000"]];
/// The node that all clients connect to. It is a replica, then a master, and then a replica again.
const ENTRY: usize = 3;

/// Each shard begins with one pinned database, so each queue sees a crash, a migration and a graceful failover.
#[test]
fn caches_and_queues_work_through_failovers_and_rebalances() {
    let mut six = Six::start_with(OPTIONS.as_flattened());
    let (_, port): (String, u16) = six.ask(ENTRY, "CONFIG GET proxy-port");
    let python = || scripts::python("interop/frameworks/proxy_applications.py", "RUSSET_TEST_FRAMEWORKS_PYTHON");
    let node = scripts::node("interop/frameworks/proxy_bullmq.cjs", "RUSSET_TEST_FRAMEWORKS_NODE_DIR");
    let mut applications =
        [("counters", python()), ("django", python()), ("celery", python()), ("rq", python()), ("bullmq", node)]
            .map(|(name, command)| Application::start(name, command, port));
    applications.iter_mut().for_each(Application::run_round);

    for master in 0..3 {
        six.until_all_know(master + 3, master);
        // A write in flight would raise a connection error in an application, so only the counters write at the moment
        // of the crash. The queues' workers stay connected.
        run_during(&mut applications[..1], || {
            let before = increments(&mut six, master);
            six.until("the counters are being written", |six| increments(six, master) > before);
            six.kill(master);
        });
        run_during(&mut applications, || {
            six.until("the replica is promoted", |six| six.is_master(master + 3));
            six.restart(master);
            six.until("the former master is in sync", |six| six.is_replica_in_step(master));
        });
    }
    run_during(&mut applications, || drain(&mut six, &[ENTRY]));
    run_during(&mut applications, || (1..3).for_each(|replica| six.take_over(replica, replica + 3)));
    run_during(&mut applications, || drain(&mut six, &[1, 2]));
    run_during(&mut applications, || six.take_over(0, ENTRY));
    applications.into_iter().for_each(Application::finish);
}

#[test]
fn the_adapter_of_socket_io_works_over_two_nodes() {
    let mut six = Six::start_with(OPTIONS.as_flattened());
    six.until_all_know(ENTRY, 0);
    let ports = [1, ENTRY].map(|node| six.ask::<(String, u16)>(node, "CONFIG GET proxy-port").1);
    for db in [0, 1] {
        let mut node = scripts::node("interop/frameworks/proxy_socket_io.cjs", "RUSSET_TEST_FRAMEWORKS_NODE_DIR");
        let output =
            node.args(ports.map(|port| format!("redis://127.0.0.1:{port}/{db}"))).output().expect("node starts");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
}

#[test]
fn a_replicated_write_is_not_repeated_when_its_master_dies_before_the_reply() {
    let mut six = Six::start_with(SYNC_OPTIONS.as_flattened());
    let (key, master, replica) = ("c", 1, 4);
    six.until_all_know(replica, master);
    six.until("every node is in its in-sync set", |six| {
        (0..6).all(|node| {
            let info: String = six.ask(node, "INFO replication");
            ["member:1", "replicas:1", "voters:3"]
                .iter()
                .all(|field| info.contains(&format!("sync_replication_{field}")))
        })
    });
    let (_, port): (String, u16) = six.ask(ENTRY, "CONFIG GET proxy-port");
    let mut proxy = redis::Client::open(("127.0.0.1", port)).expect("an address");
    let mut client = proxy.get_connection().expect("a connection");
    client.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
    assert_eq!(client.hincr(key, "count", 1), Ok(1));

    // The write reaches the socket of the stopped replica, and the master holds its reply.
    six.signal(replica, "STOP");
    client.send_packed_command(&redis::Cmd::hincr(key, "count", 1).get_packed_command()).expect("the proxy reads");
    six.until("the master executes the write", |six| increments(six, master) == 2);
    // The turn of the write has ended once another request is answered.
    six.ask::<()>(master, "PING");
    six.kill(master);
    six.signal(replica, "CONT");

    let reply = client.recv_response();
    assert!(reply.as_ref().is_err_and(|error| error.is_connection_dropped()), "{reply:?}");
    assert_eq!(proxy.hget(key, "count"), Ok(2));
}

/// The number of HINCRBY commands that a node has executed.
fn increments(six: &mut Six, node: usize) -> u64 {
    let info: String = six.ask(node, "INFO commandstats");
    info.split_once("cmdstat_hincrby:calls=").and_then(|(_, rest)| rest.split(',').next()?.parse().ok()).unwrap_or(0)
}

/// Runs the applications while `change` runs, and for one more round.
fn run_during(applications: &mut [Application], change: impl FnOnce() + Send) {
    thread::scope(|scope| {
        let change = scope.spawn(change);
        thread::scope(|scope| {
            for application in applications {
                scope.spawn(|| {
                    while !change.is_finished() {
                        let started = Instant::now();
                        application.run_round();
                        // Idling for as long as the round took leaves CPU time to the servers on a busy machine.
                        let next = Instant::now() + started.elapsed();
                        wait_until("the next round", || change.is_finished() || Instant::now() >= next);
                    }
                    application.run_round();
                });
            }
        });
    });
}

/// Rebalances all slots, and so the pinned databases, away from these masters.
fn drain(six: &mut Six, masters: &[usize]) {
    let mut command = Command::new(RUSSET);
    command.args(["cluster", "rebalance", "--yes", &six.ports()[ENTRY].to_string()]);
    command.args(masters.iter().map(|&master| format!("--weight={}=0", six.ask::<String>(master, "CLUSTER MYID"))));
    let output = command.output().expect("russet starts");
    assert!(output.status.success(), "{output:?}");
    six.until("the drained masters have no keys", |six| {
        masters.iter().all(|&master| !six.ask::<String>(master, "INFO keyspace").contains("keys="))
    });
}
