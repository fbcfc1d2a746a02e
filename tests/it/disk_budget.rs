//! Spilled replies and the spilled replication log on one disk: the replies yield.

use russet_core::storage::alloc;
use russet_server::state::ClientId;

use crate::runner::{TestNode, encode};

const MB: usize = 1 << 20;

/// A master that keeps its log on disk for a replica that reads nothing.
fn master_with_spilled_log() -> (TestNode, ClientId) {
    alloc::count_from(0);
    let mut node = TestNode::new(&[("repl-diskless-sync-delay", "0"), ("save", "3600 1"), ("repl-timeout", "9999")]);
    node.host.disk.report_free_bytes(1 << 40);
    let (replica, index) = node.stop_reading("replica");
    node.node.receive(index, b"PSYNC ? -1\r\n");
    pass_time(&mut node);
    write_mb(&mut node, 40);
    // Near the limit, the log spills all but its minimum. Do that now, while the disk has space.
    approach_the_limit(&mut node);
    assert!(log_bytes(&node) > 8 << 20);
    (node, replica)
}

fn write_mb(node: &mut TestNode, count: usize) {
    send_mb(node, count);
    pass_time(node);
}

fn send_mb(node: &mut TestNode, count: usize) {
    let (writer, request) = (node.client("writer"), encode(&[b"SET".to_vec(), b"key".to_vec(), vec![b'v'; MB]]));
    for _ in 0..count {
        node.node.receive(writer, &request);
        node.turn();
    }
}

/// A client that reads nothing of a reply of 4 MB, while the process is near its limit for a moment.
fn spill_a_reply(node: &mut TestNode) -> ClientId {
    node.ask("SETRANGE v 999 v");
    let (id, index) = node.stop_reading("non-reader");
    node.node.receive(index, format!("MGET{}\r\n", " v".repeat(4000)).as_bytes());
    node.turn();
    approach_the_limit(node);
    id
}

fn approach_the_limit(node: &mut TestNode) {
    node.host.resident_overhead.set(Some(0));
    node.ask("CONFIG SET process-memory-limit 1gb");
    node.host.resident_overhead.set(Some(961 * MB - alloc::used_memory()));
    node.advance_ms(101);
    node.ask("CONFIG SET process-memory-limit 0");
    node.host.resident_overhead.set(None);
}

fn pass_time(node: &mut TestNode) {
    (0..5).for_each(|_| node.advance_ms(101));
}

fn log_bytes(node: &TestNode) -> u64 {
    node.node.server.replication.disk_budget().replication.used.load(std::sync::atomic::Ordering::Relaxed)
}

fn reply_bytes(node: &TestNode) -> u64 {
    node.node.server.replication.disk_budget().reply_bytes()
}

fn are_open<const N: usize>(node: &TestNode, ids: [ClientId; N]) -> [bool; N] {
    ids.map(|id| node.node.server.clients.get(id).is_some())
}

#[test]
fn the_log_claims_the_space_of_replies_only_when_it_needs_it() {
    let (mut node, replica) = master_with_spilled_log();
    let client = spill_a_reply(&mut node);
    write_mb(&mut node, 30);
    assert!(reply_bytes(&node) > 3 << 20);
    assert_eq!(are_open(&node, [replica, client]), [true, true]);
    let before = log_bytes(&node);
    node.host.disk.report_free_bytes(before + (1 << 20));
    write_mb(&mut node, 30);
    assert!(log_bytes(&node) > before);
    assert_eq!((are_open(&node, [replica, client]), reply_bytes(&node)), ([true, false], 0));
}

#[test]
fn a_full_disk_costs_the_replies_first_and_the_log_if_it_stays_full() {
    let (mut node, replica) = master_with_spilled_log();
    let client = spill_a_reply(&mut node);
    node.host.disk.set_full(true);
    node.ask("BGSAVE");
    pass_time(&mut node);
    assert_eq!(are_open(&node, [replica, client]), [true, false]);
    // The failed save is retried.
    (0..12).for_each(|_| pass_time(&mut node));
    assert_eq!(are_open(&node, [replica]), [false]);
}

#[test]
fn a_save_that_failed_beside_spilled_replies_is_retried_without_them() {
    let (mut node, replica) = master_with_spilled_log();
    spill_a_reply(&mut node);
    node.host.disk.set_full(true);
    node.ask("BGSAVE");
    pass_time(&mut node);
    assert!(node.ask("SET key value").contains("MISCONF"));
    node.host.disk.set_full(false);
    (0..12).for_each(|_| pass_time(&mut node));
    assert_eq!((node.ask("SET key value").contains("OK"), are_open(&node, [replica])), (true, [true]));
}

#[test]
fn the_log_waits_for_the_space_of_replies_when_its_write_fails() {
    let (mut node, replica) = master_with_spilled_log();
    let client = spill_a_reply(&mut node);
    node.host.disk.set_full(true);
    send_mb(&mut node, 30);
    assert!(node.node.server.replication.disk_budget().is_claimed());
    node.host.disk.set_full(false);
    let before = log_bytes(&node);
    pass_time(&mut node);
    assert!(log_bytes(&node) > before);
    assert_eq!(are_open(&node, [replica, client]), [true, false]);
}

#[test]
fn a_reply_that_finds_the_disk_full_does_not_cost_the_log() {
    let (mut node, replica) = master_with_spilled_log();
    // Without its disk job, the log attempts no write of its own.
    node.host.held_job.set(Some("replica-disk"));
    node.host.disk.set_full(true);
    spill_a_reply(&mut node);
    pass_time(&mut node);
    assert!(node.node.server.replication.disk_budget().reply_full_errors() > 0);
    node.host.disk.set_full(false);
    node.host.held_job.set(None);
    pass_time(&mut node);
    assert!(log_bytes(&node) > 8 << 20);
    assert_eq!(are_open(&node, [replica]), [true]);
}
