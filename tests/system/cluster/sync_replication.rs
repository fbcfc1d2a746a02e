//! Synchronous replication among real processes. The simulator (`tests/sim/sync`) has the faults and the corner cases.

use std::io::Read;
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use super::moves::{SLOTS, TAGS, start_writer};
use crate::environment;
use crate::info;
use crate::six::{RUSSET, Six};

/// The timeout keeps a replica in the set on a busy machine.
const OPTIONS: &[&str] = &["--sync-replication", "yes", "--sync-replication-timeout", "20000"];

fn field(six: &mut Six, node: usize, name: &str) -> String {
    let text: String = six.try_ask(node, "INFO replication").unwrap_or_default();
    info::find(&text, &format!("sync_replication_{name}")).unwrap_or_default().to_owned()
}

fn await_full_sets(six: &mut Six) {
    six.until("every node is in its in-sync set", |six| {
        (0..6).all(|node| ["member", "replicas", "voters"].map(|name| field(six, node, name)) == ["1", "1", "3"])
    });
}

fn tool(six: &Six, words: &[&str]) -> String {
    let output = Command::new(RUSSET).arg("cluster").args(words).arg(format!("127.0.0.1:{}", six.ports()[1])).output();
    String::from_utf8_lossy(&output.expect("the tool runs").stdout).into_owned()
}

#[test]
fn a_write_is_acknowledged_once_the_replica_has_it_and_survives_the_master() {
    let mut six = Six::start_with(OPTIONS);
    await_full_sets(&mut six);
    six.ask::<()>(3, "CLIENT PAUSE 60000 WRITE");
    let mut writer = six.tell(0, "SET {b}key value");
    six.until("the write is uncommitted", |six| field(six, 0, "uncommitted_bytes") != "0");
    writer.set_nonblocking(true).expect("a socket");
    let mut reply = [0; 5];
    assert!(writer.peek(&mut reply).is_err(), "the reply is held");
    six.ask::<()>(3, "CLIENT UNPAUSE");
    writer.set_nonblocking(false).expect("a socket");
    writer.read_exact(&mut reply).expect("a reply");
    assert_eq!(&reply, b"+OK\r\n");

    let status: serde_json::Value = serde_json::from_str(&tool(&six, &["status", "--json"])).expect("JSON");
    let shards = status["shards"].as_array().expect("shards");
    let mut masters = shards.iter().map(|shard| &shard["nodes"][0]["sync_replication"]);
    assert!(masters.clone().all(|sync| sync["state"] == "active" && sync["set"][1].is_string()), "{status}");
    assert!(masters.any(|sync| sync["commit_p99_usec"].is_u64()), "{status}");
    assert!(tool(&six, &["status"]).contains("IN-SYNC-SET"));

    six.ask::<()>(3, "CONFIG SET sync-replication-timeout 500");
    six.kill(0);
    six.until("the replica serves", |six| field(six, 3, "state") == "active");
    assert_eq!(six.get(3, "{b}key"), "value");
    six.restart(0);
    await_full_sets(&mut six);
}

#[test]
fn slots_move_and_masters_change_under_writes() {
    let mut six = Six::start_with(OPTIONS);
    await_full_sets(&mut six);
    let (stop, all) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
    let writers = TAGS.map(|tag| start_writer(&six.ports(), tag, &stop, &all));
    let await_writes = |six: &mut Six| {
        let count = all.load(Ordering::Relaxed);
        six.until("clients write", |_| all.load(Ordering::Relaxed) > count + 500);
    };
    for (from, to) in [(2, 0), (0, 1)] {
        await_writes(&mut six);
        six.move_slots(SLOTS, from, to);
    }
    six.take_over(4, 1);
    await_writes(&mut six);
    stop.store(true, Ordering::Relaxed);
    for writer in writers.map(|writer| writer.join().expect("no check failed")) {
        assert_eq!(six.get(4, &writer.key), writer.count.to_string(), "{}", writer.key);
    }
}

#[test]
fn the_guarantee_is_not_claimed_while_another_server_is_a_voter() {
    let Some(valkey) = environment::reference_server("RUSSET_TEST_VALKEY") else { return };
    let mut six = Six::start_of([RUSSET, RUSSET, &valkey, RUSSET, RUSSET, RUSSET], &[]);
    for node in [0, 1, 3, 4, 5] {
        six.ask::<()>(node, "CONFIG SET sync-replication yes sync-replication-timeout 20000");
    }
    six.until("the master names the obstacle", |six| field(six, 0, "reason").contains("cannot take part"));
    assert_eq!(["state", "guaranteed"].map(|name| field(&mut six, 0, name)), ["inactive", "0"]);
    six.ask::<()>(0, "SET {b}key value");
    assert!(tool(&six, &["check"]).contains("synchronous replication is inactive"));

    six.take_over(5, 2);
    six.until("the guarantee holds", |six| [0, 1, 5].map(|node| field(six, node, "guaranteed")) == ["1"; 3]);
    // Valkey replicates, but is no member.
    assert_eq!(field(&mut six, 5, "replicas"), "0");

    six.ask::<()>(5, "CONFIG SET sync-replication no");
    six.until("the set is retired", |six| field(six, 5, "state") == "off");
    six.take_over(2, 5);
    six.until("the guarantee is withdrawn", |six| field(six, 0, "state") == "unguaranteed");
    six.ask::<()>(0, "SET {b}key value");
}

#[test]
fn a_busy_script_keeps_its_lease_and_its_connection() {
    let mut six = Six::start_with(OPTIONS);
    await_full_sets(&mut six);
    six.ask::<()>(0, "CONFIG SET busy-reply-threshold 10 sync-replication-timeout 300");
    let mut script = six.tell(0, "EVAL repeat--[[]]until(false) 0");
    // Longer than a master without a lease waits before it closes connections.
    script.set_read_timeout(Some(Duration::from_secs(3))).expect("a socket");
    let mut reply = [0; 4];
    assert!(script.read(&mut reply).is_err(), "the connection stays open");
    six.ask::<()>(0, "SCRIPT KILL");
    script.read_exact(&mut reply).expect("a reply");
    assert_eq!(&reply, b"-ERR");
}

#[test]
fn the_tools_refuse_a_replica_outside_the_set() {
    let mut six = Six::start_with(OPTIONS);
    await_full_sets(&mut six);
    six.ask::<()>(3, "CLIENT PAUSE 60000 WRITE");
    six.ask::<()>(0, "CONFIG SET sync-replication-timeout 300");
    six.ask::<()>(0, "SET {b}key value");
    six.until("the replica is dropped", |six| field(six, 3, "state") == "out-of-sync");
    let replica = format!("127.0.0.1:{}", six.ports()[3]);
    for words in [&["cluster", "failover", "--yes"][..], &["ping", "--ready"]] {
        let output = Command::new(RUSSET).args(words).arg(&replica).output().expect("the tool runs");
        let message = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && message.contains("outside the in-sync set"), "{words:?}: {message}");
    }
}

#[test]
fn a_restarted_master_recovers_from_a_replica_that_may_not_be_promoted() {
    let mut six = Six::start_with(&["--sync-replication", "yes", "--cluster-replica-no-failover", "yes"]);
    six.ask::<()>(0, "CONFIG SET sync-replication-timeout 20000");
    await_full_sets(&mut six);
    six.ask::<()>(0, "SET {b}key value");
    six.kill(0);
    six.restart(0);
    six.until("the master serves", |six| field(six, 0, "state") == "active");
    assert_eq!(six.get(0, "{b}key"), "value");
    assert!(six.is_master(0) && !six.is_master(3));
}
