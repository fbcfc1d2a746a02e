//! Unread replies and messages in a full cache: which clients are paused or closed, and which must not be.

use russet_core::base::{Account, Rng};
use russet_core::storage::alloc;
use russet_server::dispatch::backpressure::defers_send;
use russet_server::dispatch::memory::{Room, make_room};
use russet_server::state::{ClientFlags, ClientId, ClientIndex};

use crate::runner::{TestNode, encode};

const MB: usize = 1 << 20;

/// `v` has 1,000 bytes. Replies pause at 2 MB, and evict from 4 MB on.
fn full_cache(lines: &[(&str, &str)]) -> TestNode {
    alloc::count_from(0);
    let mut node = TestNode::new(&[&[("maxmemory-policy", "volatile-lru"), ("working-memory", "4mb")], lines].concat());
    node.ask("EVAL \"for i = 1, 2000 do redis.call('SETEX', i, 9999, string.rep('v', 10000)) end\" 0");
    node.ask("SETRANGE v 999 v");
    node.ask(&format!("CONFIG SET maxmemory {}", node.node.server.memory_usage().data + MB));
    node
}

fn send_unread(node: &mut TestNode, index: ClientIndex, bytes: &[u8]) {
    node.node.receive(index, bytes);
    node.turn();
    while node.node.has_input_left(index) {
        node.turn();
    }
}

/// A new client that sends these requests and reads nothing.
fn non_reader(node: &mut TestNode, requests: &str) -> (ClientId, ClientIndex) {
    let (id, index) = node.stop_reading("non-reader");
    requests.as_bytes().chunks(8192).for_each(|read| send_unread(node, index, read));
    (id, index)
}

fn is_paused(node: &TestNode, id: ClientId) -> bool {
    node.node.server.clients.get(id).expect("a connected client").flags.has(ClientFlags::OUTPUT_PAUSED)
}

fn is_open(node: &TestNode, id: ClientId) -> bool {
    node.node.server.clients.get(id).is_some()
}

fn evicted(node: &mut TestNode) -> u64 {
    node.ask("PING");
    node.node.server.keyspace.stats.evicted_keys
}

/// Lets two seconds pass, in which this client reads very slowly.
fn wait_with_reader(node: &mut TestNode, index: ClientIndex) {
    for _ in 0..20 {
        let client = node.node.server.clients.at(index).expect("a client that reads stays connected");
        client.out.advance(100);
        client.net_output_bytes += 100;
        node.advance_ms(101);
    }
}

#[test]
fn a_client_is_paused_only_for_its_own_replies() {
    let mut node = full_cache(&[]);
    let (stuck, _) = non_reader(&mut node, &"GET v\r\n".repeat(10_000));
    let (modest, _) = non_reader(&mut node, &"GET v\r\n".repeat(100));
    assert_eq!((is_paused(&node, stuck), is_paused(&node, modest), evicted(&mut node)), (true, false, 0));
    assert_eq!(node.node.server.stats.client_output_pauses, 1);
}

#[test]
fn a_waiting_write_ends_the_pause_until_it_has_executed() {
    for seed in 0..8 {
        let (mut node, mut rng) = (full_cache(&[]), Rng::new(seed));
        let (id, index) = non_reader(&mut node, &"GET v\r\n".repeat(3000));
        let mut length = 0;
        for _ in 0..5 {
            let value = vec![b'x'; [1, 10_000, 40_000, 300_000][rng.below(4) as usize]];
            length += value.len();
            let reads = b"EXISTS some-key-that-is-absent\r\n".repeat(rng.below(20_000) as usize);
            let input = [reads, encode(&[b"APPEND".to_vec(), b"log".to_vec(), value])].concat();
            input.chunks(1000 + rng.below(60_000) as usize).for_each(|read| send_unread(&mut node, index, read));
            assert_eq!(node.ask("STRLEN log"), format!("(int) {length}"), "seed {seed}");
            send_unread(&mut node, index, &b"GET v\r\n".repeat(50));
            assert!(is_paused(&node, id), "seed {seed}");
            node.node.server.check_invariants();
        }
    }
}

#[test]
fn replies_before_a_waiting_write_evict_early_only_in_a_tight_container() {
    for (free_mb, last, evicts) in
        [(32, "INCR n", true), (70, "INCR n", true), (32, "GET n", false), (100, "INCR n", false)]
    {
        let mut node = full_cache(&[("process-memory-limit", "128mb"), ("working-memory", "32mb")]);
        node.host.resident_overhead.set(Some((128 - free_mb) * MB - alloc::used_memory()));
        node.advance_ms(200);
        let (id, _) = non_reader(&mut node, &format!("{}{last}\r\n", "GET v\r\n".repeat(17_500)));
        assert_eq!((is_open(&node, id), evicted(&mut node) > 0), (true, evicts), "{free_mb} MB, {last}");
    }
}

#[test]
fn nothing_is_evicted_while_writes_are_paused() {
    let mut node = full_cache(&[]);
    node.ask("CLIENT PAUSE 1000 WRITE");
    node.ask("CONFIG SET maxmemory 10mb");
    node.advance_ms(500);
    assert_eq!((make_room(&mut node.node.server), evicted(&mut node)), (Room::Coming, 0));
    node.advance_ms(600);
    assert!(evicted(&mut node) > 0);
}

#[test]
fn a_huge_reply_evicts_only_if_its_client_cannot_be_paused() {
    let mut node = full_cache(&[]);
    let (_, index) = non_reader(&mut node, &format!("MULTI\r\n{}EXEC\r\n", "GET v\r\n".repeat(10_000)));
    assert!(node.node.server.memory_usage().bytes_of(Account::ClientOutput) < 11 * MB);
    assert_eq!(evicted(&mut node), 0);
    send_unread(&mut node, index, b"SET k v\r\n");
    assert!((400..700).contains(&evicted(&mut node)));
}

#[test]
fn a_burst_of_short_messages_is_stored_once_and_disconnects_nobody() {
    let mut node = full_cache(&[("working-memory", "8mb")]);
    let subscribers: Vec<_> = (0..50).map(|_| non_reader(&mut node, "SUBSCRIBE news\r\n").0).collect();
    let publish = format!("PUBLISH news {}\r\n", "m".repeat(150));
    non_reader(&mut node, &format!("MULTI\r\n{}EXEC\r\n", publish.repeat(2000)));
    node.advance_ms(3000);
    assert_eq!(evicted(&mut node), 0);
    non_reader(&mut node, &publish.repeat(6000));
    node.advance_ms(3000);
    assert!(evicted(&mut node) > 0 && subscribers.iter().all(|&id| is_open(&node, id)));
}

#[test]
fn only_a_monitor_that_has_stopped_reading_is_closed_at_the_budget() {
    let mut node = full_cache(&[]);
    let [(stuck, _), (slow, index)] = [(); 2].map(|()| non_reader(&mut node, "MONITOR\r\n"));
    let request = format!("EXISTS {}", "k".repeat(1000));
    (0..500).for_each(|_| drop(node.ask(&request)));
    wait_with_reader(&mut node, index);
    assert!(is_open(&node, stuck), "below the budget");
    (0..6000).for_each(|_| drop(node.ask(&request)));
    wait_with_reader(&mut node, index);
    assert_eq!((is_open(&node, stuck), is_open(&node, slow)), (false, true));
}

#[test]
fn near_the_process_limit_only_a_client_that_has_stopped_reading_is_closed() {
    let mut node = full_cache(&[("process-memory-limit", "64mb")]);
    let [(stuck, _), (slow, index)] =
        [3000, 8000].map(|keys| non_reader(&mut node, &format!("MGET{}\r\n", " v".repeat(keys))));
    node.host.resident_overhead.set(Some(61 * MB - alloc::used_memory()));
    wait_with_reader(&mut node, index);
    assert_eq!((is_open(&node, stuck), is_open(&node, slow), evicted(&mut node)), (false, true, 0));
}

#[test]
fn socket_buffers_close_only_enough_stalled_clients_and_only_near_the_limit() {
    let mut node = full_cache(&[("process-memory-limit", "64mb")]);
    let clients = [3000, 1000, 900].map(|keys| non_reader(&mut node, &format!("MGET{}\r\n", " v".repeat(keys))));
    node.host.resident_overhead.set(Some(49 * MB - alloc::used_memory()));
    node.host.socket_bytes.set(8 * MB);
    wait_with_reader(&mut node, clients[0].1);
    assert!(clients.iter().all(|&(id, _)| is_paused(&node, id)));
    node.host.socket_bytes.set(12 * MB);
    node.advance_ms(101);
    node.host.socket_bytes.set(8 * MB);
    assert_eq!((evicted(&mut node), clients.map(|(id, _)| is_open(&node, id))), (0, [true, false, true]));
}

#[test]
fn socket_buffers_evict_only_when_the_process_is_about_to_be_killed() {
    for (socket_mb, evicts) in [(21, false), (23, true)] {
        let mut node = full_cache(&[("process-memory-limit", "64mb")]);
        node.host.resident_overhead.set(Some(40 * MB - alloc::used_memory()));
        node.host.socket_bytes.set(socket_mb * MB);
        (0..20).for_each(|_| node.advance_ms(101));
        let keys = evicted(&mut node);
        assert!(if evicts { (300..700).contains(&keys) } else { keys == 0 }, "{keys}");
    }
}

#[test]
fn socket_buffers_are_measured_before_the_sent_bytes_could_fill_the_container() {
    let mut node = full_cache(&[("process-memory-limit", "64mb")]);
    node.host.resident_overhead.set(Some(40 * MB - alloc::used_memory()));
    node.advance_ms(101);
    node.host.socket_bytes.set(23 * MB);
    for evicts in [false, true] {
        node.node.server.stats.total_net_output_bytes += 6 * MB as u64;
        node.turn();
        assert_eq!(evicted(&mut node) > 0, evicts);
    }
}

#[test]
fn only_paused_clients_wait_for_the_next_measurement_of_socket_buffers() {
    for (resident_mb, is_tight) in [(30, false), (40, true)] {
        let mut node = full_cache(&[("process-memory-limit", "64mb")]);
        let [(_, paused), (_, other)] =
            [3000, 1].map(|keys| non_reader(&mut node, &format!("MGET{}\r\n", " v".repeat(keys))));
        node.host.resident_overhead.set(Some(resident_mb * MB - alloc::used_memory()));
        node.advance_ms(101);
        let server = &mut node.node.server;
        let sent_before = server.stats.total_net_output_bytes;
        server.stats.total_net_output_bytes += 12 * MB as u64;
        assert_eq!([paused, other].map(|index| defers_send(server, index, sent_before)), [is_tight, false]);
    }
}

#[test]
fn at_the_process_limit_a_write_waits_for_its_client_to_read_or_leave() {
    for leaves in [false, true] {
        let mut node = full_cache(&[("process-memory-limit", "64mb"), ("timeout", "1")]);
        let (id, index) = non_reader(&mut node, &"GET v\r\n".repeat(20_000));
        // The process is just below its margin, within which evicting keys would make room for the replies.
        node.host.resident_overhead.set(Some(60 * MB - 200_000 - alloc::used_memory()));
        node.advance_ms(200);
        send_unread(&mut node, index, b"INCR n\r\n");
        node.advance_ms(3000);
        assert_eq!((is_paused(&node, id), node.ask("EXISTS n").as_str()), (true, "(int) 0"));
        if leaves {
            node.node.detach(id);
        }
        for _ in 0..30 {
            node.node.server.clients.at(index).into_iter().for_each(|client| client.out.advance(client.out.len()));
            russet_server::dispatch::backpressure::note_output_sent(&mut node.node.server, index);
            node.turn();
        }
        assert_eq!((is_open(&node, id), node.ask("GET n").as_str()), (!leaves, "1"));
    }
}

#[test]
fn the_reads_of_a_transaction_fail_only_if_their_replies_would_kill_the_process() {
    for (reads, last, fails) in [(8000, "GET", false), (16_000, "GET", true), (16_000, "DEL", false)] {
        let mut node = full_cache(&[("process-memory-limit", "64mb")]);
        let (_, index) = non_reader(&mut node, &format!("MULTI\r\n{}{last} v\r\n", "GET v\r\n".repeat(reads)));
        node.host.resident_overhead.set(Some(54 * MB - alloc::used_memory()));
        node.advance_ms(200);
        node.node.receive(index, b"EXEC\r\n");
        let out = String::from_utf8(node.node.server.clients.at(index).expect("a client").out.to_vec()).unwrap();
        assert_eq!(out.contains("-OOM"), fails, "{reads} reads, then {last}");
        assert!(!fails || out.len() < 12 * MB);
    }
}

#[test]
fn the_output_limit_applies_within_a_transaction_whose_writes_still_execute() {
    let mut node = full_cache(&[]);
    node.ask("CONFIG SET client-output-buffer-limit \"normal 3mb 0 0\"");
    let output = "EVAL \"redis.call('SET', 'used', redis.call('INFO', 'memory'):match('used_memory:(%d+)'))\" 0";
    let before = alloc::used_memory();
    let (id, _) = non_reader(&mut node, &format!("MULTI\r\n{}{output}\r\nEXEC\r\n", "GET v\r\n".repeat(10_000)));
    assert!(!is_open(&node, id));
    assert!(node.ask("GET used").parse::<usize>().expect("the write has executed") < before + 3 * MB);
}

#[test]
fn a_writer_that_never_reads_is_refused_only_at_the_process_limit_and_stays_connected() {
    for (free_mb, is_refused) in [(10, true), (34, false)] {
        let mut node = full_cache(&[("process-memory-limit", "64mb")]);
        node.ask("CONFIG SET maxmemory-policy noeviction");
        node.host.resident_overhead.set(Some((64 - free_mb) * MB - alloc::used_memory()));
        node.advance_ms(200);
        let (id, index) = node.stop_reading("writer");
        let requests = format!("GETSET v {}\r\n", "v".repeat(1000)).repeat(8);
        (0..1500).for_each(|_| send_unread(&mut node, index, requests.as_bytes()));
        assert_eq!((is_open(&node, id), node.ask("INFO errorstats").contains("OOM")), (true, is_refused));
    }
}

#[test]
fn a_pause_ends_before_the_reads_behind_it_exceed_the_query_buffer_limit() {
    let mut node = full_cache(&[("client-query-buffer-limit", "1mb")]);
    let (id, index) = non_reader(&mut node, &"GET v\r\n".repeat(4000));
    assert!(is_paused(&node, id));
    let request = format!("GET {}\r\n", "k".repeat(8000));
    (0..300).for_each(|_| send_unread(&mut node, index, request.as_bytes()));
    assert!(is_open(&node, id));
}

#[test]
fn postponed_requests_are_not_read_beyond_the_query_buffer_limit_and_are_not_idle() {
    let mut node = TestNode::new(&[("client-query-buffer-limit", "1mb"), ("timeout", "2")]);
    let (idle, index) = (node.stop_reading("idle").0, node.client("writer"));
    node.ask("CLIENT PAUSE 4500 WRITE");
    let (request, mut sent) = (format!("SET k {}\r\n", "v".repeat(8000)), 0);
    while !node.node.pause_reading(index) {
        node.send("writer", request.as_bytes());
        sent += 1;
        assert!(node.is_connected("writer"));
    }
    node.advance_ms(5000);
    assert_eq!(node.read_raw("writer"), b"+OK\r\n".repeat(sent));
    assert!(!is_open(&node, idle) && node.node.poll_readable().is_some());
}

#[test]
fn complete_arguments_do_not_count_toward_the_query_buffer_limit() {
    let mut node = TestNode::new(&[("client-query-buffer-limit", "1mb")]);
    node.send("writer", b"*3002\r\n$5\r\nRPUSH\r\n$1\r\nk\r\n");
    (0..3000).for_each(|_| node.send("writer", format!("$1000\r\n{}\r\n", "v".repeat(1000)).as_bytes()));
    assert_eq!(node.read_raw("writer"), b":3000\r\n");
}
