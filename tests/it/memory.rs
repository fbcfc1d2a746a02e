//! Working memory and the process's limit, on a node whose disk and resident memory the test controls.

use russet_core::base::Account;
use russet_core::storage::alloc;

use crate::info;
use crate::runner::{TestNode, encode};

const MB: usize = 1 << 20;
const VALUE_BYTES: usize = 10_000;

#[derive(Clone, Copy, Debug)]
enum Shape {
    String,
    Hash,
}

fn write_request(shape: Shape, key: usize, byte: u8) -> Vec<u8> {
    let key = format!("k{key:06}").into_bytes();
    match shape {
        Shape::String => encode(&[b"SET".to_vec(), key, vec![byte; VALUE_BYTES]]),
        Shape::Hash => {
            let pairs = (0..100).flat_map(|field| [format!("f{field}").into_bytes(), vec![byte; 100]]);
            encode(&[b"HSET".to_vec(), key].into_iter().chain(pairs).collect::<Vec<_>>())
        }
    }
}

/// The reply, or None if the write waits.
fn write(node: &mut TestNode, shape: Shape, key: usize, byte: u8) -> Option<String> {
    node.send("writer", &write_request(shape, key, byte));
    node.read("writer")
}

fn keys(node: &TestNode) -> usize {
    node.node.server.keyspace.total_keys()
}

fn account(node: &TestNode, account: Account) -> usize {
    node.node.server.memory_usage().bytes_of(account)
}

fn field(node: &mut TestNode, name: &str) -> String {
    let text = node.ask("INFO everything");
    info::field(&text, name)
}

fn new_node(lines: &[(&str, &str)]) -> TestNode {
    alloc::count_from(0);
    TestNode::new(&[&[("save", "3600 1000000"), ("rdbcompression", "no")], lines].concat())
}

/// A node at its limit, and the number of keys that were written.
fn full_node(shape: Shape, lines: &[(&str, &str)]) -> (TestNode, usize) {
    let limits = [("maxmemory", "32mb"), ("maxmemory-policy", "allkeys-lru"), ("working-memory", "8mb")];
    let (mut node, mut written) = (new_node(&[&limits, lines].concat()), 0);
    while node.node.server.keyspace.stats.evicted_keys < 20 {
        write(&mut node, shape, written, b'1');
        written += 1;
    }
    (node, written)
}

fn begin_stalled_save(node: &mut TestNode) {
    node.host.holds_jobs.set(true);
    assert_eq!(node.ask("BGSAVE"), "Background saving started");
}

fn finish_save(node: &mut TestNode) {
    node.host.holds_jobs.set(false);
    node.finish_snapshot();
    assert_eq!(account(node, Account::Snapshots), 0);
}

/// Writes new keys until one waits. Returns the number of the next key.
fn write_until_delayed(node: &mut TestNode, shape: Shape, first: usize) -> usize {
    (first..first + 10_000).find(|&key| write(node, shape, key, b'2').is_none()).expect("a write waits") + 1
}

#[test]
fn values_that_a_snapshot_retains_are_not_data() {
    for (shape, overwrites) in
        [Shape::String, Shape::Hash].into_iter().flat_map(|shape| [(shape, false), (shape, true)])
    {
        let (mut node, written) = full_node(shape, &[("working-memory", "64mb")]);
        let full = keys(&node);
        begin_stalled_save(&mut node);
        for index in 0..full * 9 / 10 {
            let key = if overwrites { written - 1 - index } else { written + index };
            assert!(write(&mut node, shape, key, b'2').is_some_and(|reply| !reply.contains("error")));
            assert!(keys(&node).abs_diff(full) <= full / 40, "{shape:?} {overwrites}: {} of {full}", keys(&node));
        }
        assert!(account(&node, Account::Snapshots) > 10 * MB, "{shape:?} {overwrites}");
        finish_save(&mut node);
        assert!(keys(&node).abs_diff(full) <= full / 40);
    }
}

#[test]
fn a_flushed_database_that_a_snapshot_retains_is_not_data() {
    let (mut node, written) = full_node(Shape::String, &[("working-memory", "64mb")]);
    let full = keys(&node);
    begin_stalled_save(&mut node);
    assert_eq!(node.ask("FLUSHDB"), "OK");
    (0..full)
        .for_each(|index| assert_eq!(write(&mut node, Shape::String, written + index, b'2').as_deref(), Some("OK")));
    assert!(keys(&node) >= full - full / 50);
    finish_save(&mut node);
}

#[test]
fn a_flush_during_a_save_leaves_the_free_memory_to_writers() {
    let (mut node, written) = full_node(Shape::String, &[("process-memory-limit", "48mb")]);
    node.host.resident_overhead.set(Some(0));
    begin_stalled_save(&mut node);
    node.advance_ms(200);
    assert_eq!(node.ask("FLUSHDB"), "OK");
    let accepted = write_until_delayed(&mut node, Shape::String, written) - written;
    assert!(accepted * VALUE_BYTES > 4 * MB, "{accepted}");
    finish_save(&mut node);
}

#[test]
fn a_renamed_value_stays_charged_to_its_holder() {
    let mut node = new_node(&[]);
    node.ask("EVAL \"for i = 1, 20000 do redis.call('HSET', 'old', i, string.rep('v', 100)) end\" 0");
    let before = node.node.server.memory_usage().data;
    begin_stalled_save(&mut node);
    assert_eq!([node.ask("RENAME old new"), node.ask("DEL new")], ["OK", "(int) 1"]);
    assert!(node.node.server.memory_usage().data + 2 * MB < before);
    finish_save(&mut node);
}

#[test]
fn deleting_much_during_a_save_does_not_fail_it() {
    let mut node = new_node(&[]);
    let names: Vec<Vec<u8>> = (0..900).map(|key| format!("k{key}").into_bytes()).collect();
    for name in &names {
        node.send("a", &encode(&[b"SET".to_vec(), name.clone(), vec![b'v'; 100_000]]));
        node.read("a");
    }
    begin_stalled_save(&mut node);
    node.send("a", &encode(&[vec![b"UNLINK".to_vec()], names].concat()));
    assert_eq!(node.read("a").as_deref(), Some("(int) 900"));
    finish_save(&mut node);
    assert_eq!(keys(&TestNode::start_on(node.host.disk.clone(), &[])), 900);
}

#[test]
fn at_the_budget_only_writers_of_uncaptured_keys_wait() {
    let (mut node, written) = full_node(Shape::String, &[]);
    begin_stalled_save(&mut node);
    // This key is created after the snapshot began.
    assert_eq!(node.ask("SET fresh 1"), "OK");
    write_until_delayed(&mut node, Shape::String, written);
    assert!((5 * MB..7 * MB).contains(&account(&node, Account::Snapshots)));
    assert_eq!(node.ask("INCR fresh"), "(int) 2");
    assert_eq!(node.ask("GET fresh"), "2");
    node.send("other", b"MULTI\r\nSET new 1\r\nEXEC\r\n");
    assert_eq!([(); 3].map(|()| node.read("other")), [Some("OK".into()), Some("QUEUED".into()), None]);
    finish_save(&mut node);
    assert_eq!([node.read("writer"), node.read("other")], [Some("OK".into()), Some("[OK]".into())]);
}

#[test]
fn a_slow_disk_costs_free_memory_instead_of_blocking_writers() {
    let (mut node, written) = full_node(Shape::String, &[]);
    let (full, mut next, mut waits) = (keys(&node), written, 0);
    begin_stalled_save(&mut node);
    while next < written + 2 * full {
        if write(&mut node, Shape::String, next, b'2').is_none() {
            node.advance_ms(210);
            assert_eq!(node.read("writer").as_deref(), Some("OK"));
            waits += 1;
        }
        next += 1;
    }
    assert!((1..=3).contains(&waits) && keys(&node) >= full - full / 50, "{waits} waits, {} keys", keys(&node));
    finish_save(&mut node);
}

#[test]
fn without_free_memory_writers_wait_and_only_a_stopped_disk_fails_the_save() {
    for recovers in [true, false] {
        let (mut node, written) = full_node(Shape::String, &[("process-memory-limit", "48mb")]);
        node.host.resident_overhead.set(Some(4 * MB));
        let full = keys(&node);
        begin_stalled_save(&mut node);
        node.advance_ms(200);
        write_until_delayed(&mut node, Shape::String, written);
        node.advance_ms(9000);
        assert_eq!(node.read("writer"), None);
        assert!(alloc::used_memory() + 4 * MB < 44 * MB && keys(&node) >= full - full / 50);
        if recovers {
            finish_save(&mut node);
            assert_eq!(node.read("writer").as_deref(), Some("OK"));
        } else {
            node.advance_ms(1500);
            assert!(node.read("writer").is_some_and(|reply| reply.contains("MISCONF")));
        }
    }
}

#[test]
fn a_slow_fsync_delays_writers_instead_of_growing_the_aof_buffer() {
    let (mut node, written) = full_node(Shape::String, &[("appendonly", "yes")]);
    if node.node.server.persistence.aof.writer.is_none() {
        node.node.load_at_start();
    }
    let full = keys(&node);
    node.host.holds_jobs.set(true);
    write(&mut node, Shape::String, written, b'2');
    node.advance_ms(1001);
    write_until_delayed(&mut node, Shape::String, written + 1);
    assert!(account(&node, Account::Aof) <= 12 * MB && keys(&node) >= full - full / 50);
    node.host.holds_jobs.set(false);
    node.advance_ms(5);
    assert_eq!(node.read("writer").as_deref(), Some("OK"));
}

#[test]
fn a_large_value_stops_being_data_before_it_is_freed() {
    let mut node = new_node(&[("maxmemory-policy", "allkeys-random")]);
    (0..500).for_each(|key| drop(write(&mut node, Shape::String, key, b'1')));
    node.ask("EVAL \"for i = 1, 100000 do redis.call('HSET', 'big', i, string.rep('v', 100)) end\" 0");
    let limit = node.node.server.memory_usage().data;
    node.ask(&format!("CONFIG SET maxmemory {}", limit + 100_000));
    // The lazy-free thread does not run before the end of the turn.
    let writes = (500..1200).flat_map(|key| write_request(Shape::String, key, b'1'));
    let bytes: Vec<u8> = b"UNLINK big\r\n".iter().copied().chain(writes).collect();
    alloc::set_aside(alloc::good_size(bytes.capacity()) as i64);
    node.send("writer", &bytes);
    assert_eq!(keys(&node), 1200);
}

#[test]
fn near_the_process_limit_a_computed_amount_is_evicted_once() {
    let mut node = new_node(&[("maxmemory-policy", "allkeys-lru"), ("process-memory-limit", "64mb")]);
    node.host.resident_overhead.set(Some(8 * MB));
    node.advance_ms(200);
    for key in 0..10_000 {
        assert_eq!(write(&mut node, Shape::String, key, b'1').as_deref(), Some("OK"));
        assert!(alloc::used_memory() + 8 * MB < 62 * MB);
    }
    node.advance_ms(200);
    // Fragmentation: the resident memory rises, and then stays whatever is freed.
    let (before, resident) = (keys(&node), 61 * MB);
    for _ in 0..50 {
        node.host.resident_overhead.set(Some(resident - alloc::used_memory()));
        node.advance_ms(101);
    }
    let evicted_bytes = (before - keys(&node)) * VALUE_BYTES;
    assert!((2 * MB..5 * MB).contains(&evicted_bytes), "{evicted_bytes}");
    assert_eq!(node.ask("CONFIG SET process-memory-limit 1gb"), "OK");
    node.advance_ms(200);
    assert!(field(&mut node, "mem_account_data").contains("budget=0"));
}

#[test]
fn near_the_process_limit_backlogs_go_first_and_then_writes_are_refused() {
    let mut node = new_node(&[("process-memory-limit", "64mb")]);
    node.host.resident_overhead.set(Some(8 * MB));
    node.advance_ms(200);
    node.ask(&format!("SET small {}", "v".repeat(1000)));
    let (id, index) = node.stop_reading("stuck");
    node.node.receive(index, &b"GET small\r\n".repeat(40_000));
    node.advance_ms(3000);
    let refused = (0..10_000).find(|&key| write(&mut node, Shape::String, key, b'1').as_deref() != Some("OK"));
    assert!(refused.is_some_and(|key| key * VALUE_BYTES > 45 * MB), "{refused:?}");
    assert!(node.node.server.clients.get(id).is_none());
    assert!(node.ask("SET other 1").contains("OOM"));
    assert_eq!(node.ask("FLUSHALL"), "OK");
    node.advance_ms(200);
    assert_eq!(node.ask("SET other 1"), "OK");
}

#[test]
fn senders_are_closed_only_if_the_process_keeps_growing_at_its_limit() {
    for (clients, bytes, are_closed) in [(5, 6 * MB, true), (30, MB, true), (12, MB, false)] {
        let limits = [("maxmemory", "24mb"), ("working-memory", "16mb"), ("process-memory-limit", "64mb")];
        let mut node = new_node(&[&limits[..], &[("maxmemory-policy", "allkeys-lru")]].concat());
        node.host.resident_overhead.set(Some(0));
        for key in 0..3000 {
            write(&mut node, Shape::String, key, b'1');
        }
        let before = keys(&node);
        for client in 0..clients {
            let request = encode(&[b"SET".to_vec(), b"k".to_vec(), vec![b'x'; bytes]]);
            node.send(&format!("sender{client}"), &request[..bytes]);
        }
        node.advance_ms(200);
        for (resident, are_closed) in [(61 * MB, false), (63 * MB, are_closed)] {
            node.host.resident_overhead.set(Some(resident - alloc::used_memory()));
            *node.host.clock_us.borrow_mut() += 100_000;
            node.turn();
            assert_eq!(node.node.server.stats.evicted_clients > 0, are_closed);
        }
        let evicted_bytes = (before - keys(&node)) * VALUE_BYTES;
        // Redis evicts for all bytes of the requests.
        assert!((2 * MB..=clients * bytes).contains(&evicted_bytes), "{evicted_bytes} of {before} keys");
    }
}

#[test]
fn a_file_beyond_the_process_limit_leaves_a_full_cache() {
    let mut source = new_node(&[]);
    (0..7000).for_each(|key| drop(write(&mut source, Shape::String, key, b'1')));
    assert_eq!(source.ask("SAVE"), "OK");
    let disk = source.host.disk.clone();
    drop(source);
    alloc::count_from(0);
    let limits = [("process-memory-limit", "32mb"), ("maxmemory", "60%"), ("maxmemory-policy", "allkeys-lru")];
    let mut node = TestNode::start_loading(disk, &limits);
    node.host.resident_overhead.set(Some(2 * MB));
    while node.node.server.persistence.loading.is_some() {
        node.advance_ms(1);
    }
    node.host.tick_us.set(0);
    node.advance_ms(1000);
    assert!(keys(&node) * VALUE_BYTES > 17 * MB, "{} keys", keys(&node));
}

#[test]
fn a_restart_needs_no_more_memory_for_hashes() {
    let mut node = new_node(&[("enable-debug-command", "yes")]);
    (0..300).for_each(|key| drop(write(&mut node, Shape::Hash, key, b'1')));
    let written = node.node.server.memory_usage().data;
    assert_eq!(node.ask("DEBUG RELOAD"), "OK");
    assert!(node.node.server.memory_usage().data < written - written / 50);
}

#[test]
fn only_the_request_that_does_not_fit_is_refused() {
    let set = |bytes: usize| encode(&[b"SET".to_vec(), b"large".to_vec(), vec![b'x'; bytes]]);
    let multi = |bytes: usize| {
        let writes = (0..bytes / VALUE_BYTES).flat_map(|key| write_request(Shape::String, key, b'1'));
        [b"MULTI\r\n".to_vec(), writes.collect(), b"EXEC\r\n".to_vec()].concat()
    };
    for (request, fits) in [(set(12 * MB), false), (multi(12 * MB), false), (set(4 * MB), true), (multi(4 * MB), true)]
    {
        let request = [request, b"INCR next\r\n".to_vec()].concat();
        for policy in ["noeviction", "volatile-lru", "allkeys-lru"] {
            let mut node = new_node(&[("maxmemory", "6mb"), ("maxmemory-policy", policy)]);
            for read in request.chunks(60_000) {
                node.send("writer", read);
                assert_eq!(node.ask("SET other 1"), "OK");
            }
            let replies = String::from_utf8(node.read_raw("writer")).unwrap();
            assert_eq!((replies.contains("OOM"), keys(&node) > 2), (!fits, fits));
            assert!(replies.ends_with(":1\r\n"));
        }
    }
}

#[test]
fn a_save_that_the_process_limit_aborts_is_repeated_without_misconf() {
    let (mut node, written) = full_node(Shape::String, &[("process-memory-limit", "64mb")]);
    node.host.resident_overhead.set(Some(0));
    begin_stalled_save(&mut node);
    write_until_delayed(&mut node, Shape::String, written);
    node.host.resident_overhead.set(Some(63 * MB - alloc::used_memory()));
    node.advance_ms(210);
    assert_eq!(node.read("writer").as_deref(), Some("OK"));
    let fields = ["rdb_saves", "rdb_last_bgsave_status", "rdb_bgsave_in_progress"];
    assert_eq!(fields.map(|name| field(&mut node, name)), ["0", "ok", "1"]);
    node.host.resident_overhead.set(Some(0));
    node.host.holds_jobs.set(false);
    node.advance_ms(5100);
    node.finish_snapshot();
    assert_eq!(field(&mut node, "rdb_saves"), "1");
}

#[test]
fn a_script_that_changes_all_keys_postpones_a_save_only_if_the_copies_do_not_fit() {
    const REWRITE: &str = "for _, key in ipairs(redis.call('KEYS', '*')) do redis.call('SET', key, 'new') end";
    for (limit, is_postponed) in [("48mb", true), ("1gb", false)] {
        let mut node = new_node(&[("process-memory-limit", limit), ("enable-debug-command", "yes")]);
        node.host.resident_overhead.set(Some(0));
        node.ask("EVAL \"for key = 1, 30000 do redis.call('SET', key, string.rep('v', 1000)) end\" 0");
        node.advance_ms(200);
        begin_stalled_save(&mut node);
        node.ask(&format!("EVAL \"{REWRITE}\" 0"));
        assert_eq!(account(&node, Account::Snapshots) < 16 * MB, is_postponed);
        node.host.holds_jobs.set(false);
        node.advance_ms(5100);
        node.finish_snapshot();
        assert_eq!(["rdb_saves", "rdb_last_bgsave_status"].map(|name| field(&mut node, name)), ["1", "ok"]);
        assert_eq!(node.ask("DEBUG RELOAD NOSAVE"), "OK");
        assert_eq!(keys(&node), 30_000);
        assert_eq!(node.ask("STRLEN 1"), if is_postponed { "(int) 3" } else { "(int) 1000" });
    }
}

#[test]
fn maxmemory_can_be_a_percentage_of_the_process_limit() {
    let mut node = new_node(&[("maxmemory", "75%"), ("process-memory-limit", "400mb")]);
    assert_eq!(node.ask("CONFIG GET maxmemory"), format!("[maxmemory {}]", 300 * MB));
    assert_eq!(node.ask("CONFIG SET process-memory-limit 800mb"), "OK");
    assert_eq!(field(&mut node, "maxmemory"), (600 * MB).to_string());
    node.node.server.identity.config_file = "russet.conf".to_owned();
    assert_eq!(node.ask("CONFIG REWRITE"), "OK");
    let file = russet_core::base::disk::read_all(&node.host.disk, "russet.conf".as_ref()).unwrap();
    assert!(String::from_utf8(file).unwrap().contains("\nmaxmemory 75%\n"));
    assert!(node.ask("CONFIG SET process-memory-limit 2").contains("at least 16mb"));
    assert!(node.ask("CONFIG SET maxmemory 101%").contains("less or equal to 100"));
    assert_eq!(node.ask("CONFIG SET maxmemory 100mb process-memory-limit 1gb"), "OK");
    assert_eq!(field(&mut node, "maxmemory"), (100 * MB).to_string());
}

#[test]
fn hot_key_sketches_are_not_data() {
    let mut node = new_node(&[]);
    let read_missing_keys = |node: &mut TestNode, keys: std::ops::Range<usize>| {
        for key in keys {
            node.ask(&format!("TYPE {key:0128}"));
        }
    };
    read_missing_keys(&mut node, 0..1);
    let before = node.node.server.memory_usage();
    // A session samples every request. The keys fill its sketch, and those of two periods.
    assert_eq!(node.ask("HOTKEYS START METRICS 1 NET"), "OK");
    read_missing_keys(&mut node, 0..1000);
    node.advance_ms(31_000);
    read_missing_keys(&mut node, 1000..2500);
    let full = node.node.server.memory_usage();
    assert!(full.data.abs_diff(before.data) < 32 << 10, "{before:?} {full:?}");
    assert!(full.bytes_of(Account::CommandLog) > 360 << 10, "{full:?}");

    for request in ["HOTKEYS STOP", "HOTKEYS RESET"] {
        assert_eq!(node.ask(request), "OK");
    }
    node.advance_ms(61_000);
    node.ask("INFO hotkeys");
    assert!(account(&node, Account::CommandLog) <= before.bytes_of(Account::CommandLog));
}

#[test]
fn sort_refuses_results_that_the_process_cannot_hold() {
    let mut node = new_node(&[("process-memory-limit", "64mb")]);
    node.ask(&format!("SET value:1 {}", "v".repeat(100_000)));
    node.ask(&format!("RPUSH list {}", "1 ".repeat(2000)));
    for options in [&"GET # ".repeat(2000), "GET value:*", "GET value:* STORE other", "BY value:* ALPHA LIMIT 0 1"] {
        let reply = node.ask(&format!("SORT list {options}"));
        assert!(reply.starts_with("(error) OOM"), "{reply:.100}");
    }
    assert_eq!(node.ask("SORT list LIMIT 0 10 GET value:* STORE other"), "(int) 10");
}
