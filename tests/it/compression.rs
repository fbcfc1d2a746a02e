//! `value-compression` at its real thresholds. Every transcript also runs with lowered ones (`runner.rs`).

use russet_core::base::Rng;
use russet_core::storage::alloc;

use crate::info;
use crate::runner::{TestNode, encode};

const ON: (&str, &str) = ("value-compression", "yes");
const DEBUG: (&str, &str) = ("enable-debug-command", "yes");

/// About `bytes` of JSON, which shrinks to less than a third with a dictionary.
fn value(number: usize, bytes: usize) -> String {
    let (mut names, mut rng) = (Rng::new(1), Rng::new(number as u64));
    let field = |_| format!("\"{:x}{:x}\":{},", names.next_u64(), names.next_u64(), rng.below(1000));
    format!("{{{}}}", (0..bytes / 39).map(field).collect::<String>())
}

fn fill(node: &mut TestNode, numbers: std::ops::Range<usize>, bytes: usize) {
    for number in numbers {
        node.send("a", &encode(&["SET".into(), format!("key:{number}").into(), value(number, bytes).into()]));
        assert_eq!(node.read_raw("a"), b"+OK\r\n");
    }
}

fn get(node: &mut TestNode, number: usize) -> String {
    node.send("a", format!("GET key:{number}\r\n").as_bytes());
    String::from_utf8(node.take_bulk("a")).unwrap()
}

fn info(node: &mut TestNode, field: &str) -> usize {
    node.send("info", b"INFO memory stats\r\n");
    let text = String::from_utf8(node.take_bulk("info")).unwrap();
    info::field(&text, field)
}

fn catch_up(node: &mut TestNode) {
    (0..5).for_each(|_| node.advance_ms(200));
    assert_eq!(info(node, "compression_pending_bytes"), 0);
}

fn limit_to(node: &mut TestNode, more_bytes: usize) {
    let limit = node.node.server.memory_usage().data + more_bytes;
    assert_eq!(node.ask(&format!("CONFIG SET maxmemory {limit}")), "OK");
}

#[test]
fn existing_values_follow_the_directive() {
    for (count, bytes) in [(5000, 300), (300, 10_000)] {
        let mut node = TestNode::new(&[DEBUG]);
        node.ask("SELECT 3");
        let empty = node.node.server.memory_usage().data;
        fill(&mut node, 0..count, bytes);
        let (digest, changes) = (node.ask("DEBUG DIGEST"), node.node.server.keyspace.changes_announced());
        let plain = node.node.server.memory_usage().data - empty;
        node.ask("CONFIG SET value-compression yes");
        catch_up(&mut node);
        let compressed = node.node.server.memory_usage().data - empty;
        assert!(compressed < plain / 2, "{compressed} of {plain}");
        assert!(info(&mut node, "compression_saved_bytes").abs_diff(plain - compressed) < plain / 5);
        assert_eq!((info(&mut node, "compressed_values"), node.ask("DEBUG DIGEST")), (count, digest.clone()));
        node.ask("CONFIG SET value-compression no");
        catch_up(&mut node);
        assert_eq!((info(&mut node, "compressed_values"), info(&mut node, "compression_dictionaries")), (0, 0));
        assert_eq!((node.ask("DEBUG DIGEST"), node.node.server.keyspace.changes_announced()), (digest, changes));
    }
}

#[test]
fn a_late_result_does_not_undo_a_write() {
    let writes = ["SETRANGE key:0 5 x", "APPEND key:0 x", "RENAME key:1 key:0", "DEL key:0", "SWAPDB 0 1", "FLUSHALL"];
    for (write, bytes) in writes.into_iter().flat_map(|write| [(write, 1000), (write, 10_000)]) {
        let mut node = TestNode::new(&[ON, DEBUG]);
        node.host.held_job.set(Some("compression"));
        for (key, letter) in ["a", "b"].into_iter().enumerate() {
            node.ask(&format!("SET key:{key} {}", letter.repeat(bytes)));
        }
        node.advance_ms(300);
        assert_eq!(node.node.server.keyspace.compression.bytes_in_flight(), 2 * bytes);
        node.ask(write);
        let digest = node.ask("DEBUG DIGEST");
        node.host.held_job.set(None);
        catch_up(&mut node);
        assert_eq!(node.ask("DEBUG DIGEST"), digest, "{write}");
    }
}

#[test]
fn a_frequently_read_value_is_plain_until_the_reads_stop() {
    let mut node = TestNode::new(&[ON, ("maxmemory", "1gb")]);
    fill(&mut node, 0..10, 1000);
    catch_up(&mut node);
    (0..500).for_each(|_| assert_eq!(get(&mut node, 3), value(3, 1000)));
    fill(&mut node, 3..4, 1000);
    for _ in 0..5 {
        node.advance_ms(15_000);
        get(&mut node, 3);
        assert_eq!(info(&mut node, "compressed_values"), 9);
    }
    node.advance_ms(60_000);
    assert_eq!((info(&mut node, "compressed_values"), info(&mut node, "compression_hot_bytes")), (10, 0));
}

#[test]
fn expansion_evicts_nothing() {
    let mut node = TestNode::new(&[ON, ("maxmemory-policy", "allkeys-lru")]);
    fill(&mut node, 0..1000, 10_000);
    catch_up(&mut node);
    (0..1000).for_each(|number| drop(get(&mut node, number)));
    assert_eq!(info(&mut node, "compression_hot_bytes"), 0, "one read does not make a value hot");
    limit_to(&mut node, 100_000);
    (0..2000).for_each(|number| drop(get(&mut node, number % 100)));
    limit_to(&mut node, 2 << 20);
    node.ask("CONFIG SET value-compression no");
    catch_up(&mut node);
    assert!((700..900).contains(&info(&mut node, "compressed_values")));
    assert_eq!((info(&mut node, "evicted_keys"), node.node.sleep_us(node.now().mono) > 0), (0, true));
    node.ask("CONFIG SET maxmemory 0");
    catch_up(&mut node);
    assert_eq!(info(&mut node, "compressed_values"), 0);
}

#[test]
fn hot_strings_expand_in_a_full_cache_at_little_cost() {
    let mut node = TestNode::new(&[ON, ("maxmemory-policy", "allkeys-lru")]);
    fill(&mut node, 0..2000, 10_000);
    catch_up(&mut node);
    limit_to(&mut node, 0);
    (0..1000).for_each(|_| drop(node.ask("GETBIT key:7 0")));
    let before = info(&mut node, "compression_decompressions");
    assert!(!get(&mut node, 7).is_empty() && info(&mut node, "compression_decompressions") == before);
    (0..5000).for_each(|number| drop(node.ask(&format!("GETBIT key:{} 0", number % 100))));
    assert!(info(&mut node, "evicted_keys") < 60);
}

#[test]
fn a_full_cache_compresses_before_it_evicts_or_refuses() {
    for policy in ["allkeys-lru", "noeviction"] {
        let mut node = TestNode::new(&[ON, ("maxmemory-policy", policy)]);
        fill(&mut node, 0..2000, 1000);
        catch_up(&mut node);
        limit_to(&mut node, 3 << 20);
        node.host.holds_jobs.set(true);
        node.host.tick_us.set(5);
        // Repeated writes leave records in the queue that have nothing to compress.
        (0..3000).for_each(|_| fill(&mut node, 0..1, 1000));
        fill(&mut node, 2000..7000, 1000);
        assert_eq!(info(&mut node, "evicted_keys"), 0);
    }
}

#[test]
fn files_are_plain_and_load_into_the_compressed_size() {
    for (file, save) in [(("appendonly", "no"), "BGSAVE"), (("appendonly", "yes"), "BGREWRITEAOF")] {
        let mut node = TestNode::new(&[ON, DEBUG, file, ("aof-use-rdb-preamble", "no")]);
        fill(&mut node, 0..1500, 8000);
        catch_up(&mut node);
        node.ask(save);
        node.finish_snapshot();
        let (digest, disk) = (node.ask("DEBUG DIGEST"), node.host.disk.clone());
        drop(node);
        assert_eq!(TestNode::start_on(disk.clone(), &[DEBUG, file]).ask("DEBUG DIGEST"), digest);
        let before = alloc::used_memory();
        let mut node = TestNode::start_on(disk, &[ON, DEBUG, file]);
        assert!(info(&mut node, "compressed_values") > 1300, "{save}");
        catch_up(&mut node);
        assert!(alloc::used_memory().saturating_sub(before) < 1500 * 8000 / 2, "{save}");
        assert_eq!(node.ask("DEBUG DIGEST"), digest);
    }
}

#[test]
fn a_large_mget_is_sliced_and_outlives_flushall() {
    let mut node = TestNode::new(&[ON]);
    fill(&mut node, 0..300, 10_000);
    node.ask("MSET short text number 7");
    let keys: String = (0..300).map(|number| format!(" key:{number} short absent number")).collect();
    let bulk = |text: String| format!("${}\r\n{text}\r\n$4\r\ntext\r\n$-1\r\n$1\r\n7\r\n", text.len());
    let expected: String = (0..300).map(|number| bulk(value(number, 10_000))).collect();
    catch_up(&mut node);
    let script = "EVAL \"return #redis.call('MGET', unpack(KEYS))\" 1200";
    assert_eq!(node.ask(&format!("{script}{keys}")), "(int) 1200");
    node.advance_ms(60_000);
    let before = info(&mut node, "compression_decompressions");
    node.send("reader", format!("MGET{keys}\r\nFLUSHALL\r\n").as_bytes());
    assert!(info(&mut node, "compression_decompressions") - before < 100);
    assert_eq!(info(&mut node, "compression_dictionaries"), 1);
    catch_up(&mut node);
    assert!(node.read_raw("reader") == format!("*1200\r\n{expected}+OK\r\n").as_bytes());
    assert_eq!(info(&mut node, "compression_dictionaries"), 0);
}

#[test]
fn the_copies_of_an_unread_mget_count_toward_the_clients_limit() {
    let mut node = TestNode::new(&[ON, ("client-output-buffer-limit", "normal 2mb 0 0")]);
    fill(&mut node, 0..1, 10_000);
    catch_up(&mut node);
    let (id, index) = node.stop_reading("reader");
    node.node.receive(index, format!("MGET{}\r\n", " key:0".repeat(2000)).as_bytes());
    node.advance_ms(300);
    assert!(node.node.server.clients.get(id).is_none());
}

#[test]
fn the_copies_of_a_stalled_save_are_not_data() {
    for (compression, count, bytes) in [("yes", 3000, 10_000), ("no", 20_000, 200)] {
        let mut node = TestNode::new(&[("value-compression", compression)]);
        fill(&mut node, 0..count, bytes);
        catch_up(&mut node);
        let before = node.node.server.memory_usage();
        node.host.holds_jobs.set(true);
        node.ask("BGSAVE");
        for number in 0..count {
            node.ask(&format!("RENAME key:{number} yek:{number}"));
        }
        let after = node.node.server.memory_usage();
        let (copied, grown) = (after.working - before.working, after.data.saturating_sub(before.data));
        assert!(copied > 1 << 20 && grown < copied / 100, "{compression}: {grown} of {copied} bytes");
    }
}

#[test]
fn rewriting_older_content_evicts_nothing_while_training_lags() {
    let mut node = TestNode::new(&[ON, ("maxmemory-policy", "allkeys-lru")]);
    fill(&mut node, 0..3000, 4000);
    catch_up(&mut node);
    for number in 0..2000 {
        node.send(
            "a",
            &encode(&[
                "SET".into(),
                format!("key:{}", 5000 + number).into(),
                value(number, 4000).to_uppercase().into(),
            ]),
        );
        node.read_raw("a");
    }
    catch_up(&mut node);
    assert_eq!(info(&mut node, "compression_dictionaries"), 2);
    limit_to(&mut node, 3 << 19);
    node.host.held_job.set(Some("compression"));
    fill(&mut node, 0..3000, 4000);
    assert_eq!(info(&mut node, "evicted_keys"), 0);
    node.host.held_job.set(None);
    (0..3000).for_each(|number| assert_eq!(get(&mut node, number), value(number, 4000)));
    (0..7000).for_each(|number| drop(node.ask(&format!("DEL key:{number}"))));
    catch_up(&mut node);
    assert_eq!(info(&mut node, "compression_dictionaries"), 1);
}

#[test]
fn large_writes_that_fit_once_compressed_are_neither_refused_nor_evicted() {
    for policy in ["noeviction", "allkeys-lru"] {
        alloc::count_from(0);
        let mut node = TestNode::new(&[ON, ("maxmemory-policy", policy)]);
        limit_to(&mut node, 5 << 20);
        node.host.tick_us.set(10);
        for batch in 0..20 {
            let pairs = (0..500).flat_map(|key| [format!("{batch}:{key}"), format!("{key:01000}")]);
            node.send("a", &encode(&["MSET".to_owned()].into_iter().chain(pairs).map(Vec::from).collect::<Vec<_>>()));
            assert_eq!(node.read("a").as_deref(), Some("OK"), "{policy}: batch {batch}");
        }
        assert_eq!(info(&mut node, "evicted_keys"), 0);
    }
}

#[test]
fn sparse_dictionaries_are_freed_without_evictions() {
    let mut node = TestNode::new(&[ON, DEBUG, ("value-compression-eager", "yes"), ("maxmemory-policy", "allkeys-lru")]);
    // The survivors are so long that their plain size does not fit below the limit.
    for kind in 0..63 {
        change_content(&mut node, kind, 3000);
    }
    assert_eq!(info(&mut node, "compression_dictionaries"), 63, "few dictionaries are left alone");
    limit_to(&mut node, 100_000);
    for kind in 63..70 {
        change_content(&mut node, kind, 1);
    }
    assert!(info(&mut node, "compression_dictionaries") > 63);
    assert_eq!(info(&mut node, "evicted_keys"), 0);
    limit_to(&mut node, 1_000_000);
    for kind in 70..150 {
        change_content(&mut node, kind, 1);
    }
    assert!(info(&mut node, "compression_dictionaries") <= 64);
    assert_eq!(info(&mut node, "evicted_keys"), 0);
    for kind in 0..150 {
        assert!(get(&mut node, kind).starts_with(&content(kind)));
    }
}

fn content(kind: usize) -> String {
    Rng::new(kind as u64).hex_digits(60)
}

/// Writes new content until it has a dictionary, and leaves one value that repeats it.
fn change_content(node: &mut TestNode, kind: usize, repetitions: usize) {
    let content = content(kind);
    let codec = node.node.server.keyspace.compression.codec().unwrap();
    let prefix = russet_core::types::prefix_hash(b"key:0");
    for number in 0..1000 {
        codec.compress(prefix, format!("{content}{number:04}").as_bytes(), None);
        codec.train();
    }
    node.send("a", &encode(&["SET".into(), format!("key:{kind}").into(), content.repeat(repetitions).into()]));
    assert_eq!(node.read_raw("a"), b"+OK\r\n");
    catch_up(node);
}
