//! The work of one turn is bounded, and what is left over is neither lost nor reordered.

use russet_core::storage::alloc::thread_balance;

use crate::info;
use crate::runner::{TestNode, encode};

fn requests(lines: &[&str]) -> Vec<u8> {
    let split = |line: &&str| russet_core::resp::split_args(line.as_bytes()).expect("a request that can be split");
    lines.iter().map(split).flat_map(|argv| encode(&argv)).collect()
}

fn replies(node: &mut TestNode, client: &str) -> Vec<String> {
    std::iter::from_fn(|| node.read(client)).collect()
}

#[test]
fn a_long_pipeline_yields_to_other_clients() {
    let mut node = TestNode::new(&[]);
    // Each command takes some microseconds, so that the pipeline is worth many turns.
    node.host.tick_us.set(3);
    let pipeline: Vec<u8> = (0..20_000).flat_map(|_| requests(&["INCR n"])).collect();
    node.send("a", &pipeline);
    let mut seen = replies(&mut node, "a");
    assert!((780..1600).contains(&seen.len()), "{} requests in one turn", seen.len());
    node.send("b", &requests(&["PING"]));
    assert_eq!(node.read("b").as_deref(), Some("PONG"));
    let mut turns = 2;
    while node.node.sleep_us(node.now().mono) == 0 {
        node.turn();
        turns += 1;
        let more = replies(&mut node, "a");
        assert!(more.len() < 1600);
        seen.extend(more);
    }
    assert!(turns > 10, "{turns} turns");
    let expected: Vec<String> = (1..=20_000).map(|n| format!("(int) {n}")).collect();
    assert_eq!(seen, expected);
}

#[test]
fn several_long_pipelines_take_turns() {
    let mut node = TestNode::new(&[]);
    node.host.tick_us.set(3);
    let mut done = [0; 4];
    for (index, client) in ["a", "b", "c", "d"].into_iter().enumerate() {
        let pipeline: Vec<u8> = (0..15_000).flat_map(|_| requests(&["GET k"])).collect();
        node.send(client, &pipeline);
        done[index] += replies(&mut node, client).len();
    }
    for _ in 0..12 {
        let before = *node.host.clock_us.borrow();
        node.turn();
        assert!(*node.host.clock_us.borrow() - before < 6000);
        for (index, client) in ["a", "b", "c", "d"].into_iter().enumerate() {
            done[index] += replies(&mut node, client).len();
        }
    }
    assert!(done.iter().all(|count| (3000..6000).contains(count)), "{done:?}");
}

#[test]
fn the_rest_of_a_pipeline_waits_behind_a_blocked_command_and_is_dropped_with_its_client() {
    let mut node = TestNode::new(&[]);
    node.host.tick_us.set(3);
    let mut pipeline: Vec<u8> = (0..500).flat_map(|_| requests(&["INCR n"])).collect();
    pipeline.extend(requests(&["BLPOP l 0", "INCR n"]));
    node.send("a", &pipeline);
    for _ in 0..50 {
        node.turn();
    }
    assert_eq!(replies(&mut node, "a").len(), 500);
    node.send("b", &requests(&["RPUSH l x"]));
    assert_eq!(replies(&mut node, "a"), ["[l x]", "(int) 501"]);
    node.send("a", &(0..10_000).flat_map(|_| requests(&["INCR n"])).collect::<Vec<u8>>());
    assert_eq!(node.node.sleep_us(node.now().mono), 0);
    node.send("b", &requests(&["CLIENT KILL SKIPME yes"]));
    for _ in 0..3 {
        node.turn();
    }
    assert!(node.node.sleep_us(node.now().mono) > 0);
}

#[test]
fn a_pipeline_continues_after_its_auth() {
    let mut node = TestNode::new(&[("requirepass", "secret")]);
    node.host.tick_us.set(20);
    let mut pipeline = requests(&["GET k", "AUTH secret"]);
    pipeline.extend((0..200).flat_map(|_| requests(&["INCR n"])));
    node.send("a", &pipeline);
    for _ in 0..100 {
        node.turn();
    }
    let seen = replies(&mut node, "a");
    assert_eq!((seen.len(), seen[201].as_str()), (202, "(int) 200"));
}

#[test]
fn requests_behind_a_long_one_that_a_pause_held_back_are_not_lost() {
    let mut node = TestNode::new(&[]);
    node.send("b", &requests(&["CLIENT PAUSE 100 ALL"]));
    let set = encode(&[b"SET".to_vec(), b"k".to_vec(), vec![b'x'; 100_000]]);
    node.send("a", &set[..90_000]);
    let index = node.client("a");
    let mut tail = set[90_000..].to_vec();
    tail.extend(requests(&["STRLEN k", "PING"]));
    let mut left = tail.as_slice();
    while !left.is_empty() {
        let read = |room: &mut [u8]| {
            let count = room.len().min(left.len());
            room[..count].copy_from_slice(&left[..count]);
            Ok::<usize, ()>(count)
        };
        node.node.begin_turn(node.now());
        match node.node.fill_big(index, read) {
            Some(Ok(count)) => left = &left[count..],
            _ => {
                let rest = left.to_vec();
                node.node.receive(index, &rest);
                left = &[];
            }
        }
    }
    node.turn();
    assert_eq!(node.read("a"), None);
    node.advance_ms(200);
    assert_eq!(replies(&mut node, "a"), ["OK", "(int) 100000", "PONG"]);
}

#[test]
fn a_request_can_arrive_one_byte_at_a_time() {
    let mut node = TestNode::new(&[]);
    let mut bytes = requests(&["SET k v", "GET k"]);
    bytes.extend(b"\r\nGET k\r\n*0\r\n*-1\r\n");
    bytes.extend(requests(&["APPEND k w"]));
    for byte in bytes {
        node.send("a", &[byte]);
    }
    assert_eq!(replies(&mut node, "a"), ["OK", "v", "v", "(int) 2"]);
}

#[test]
fn the_commands_of_a_turn_share_one_eviction_budget() {
    let mut node = TestNode::new(&[("maxmemory-policy", "allkeys-random")]);
    for n in 0..20_000 {
        node.ask(&format!("SET key:{n} {}", "x".repeat(100)));
    }
    let used = node.node.server.memory_usage().data;
    node.ask(&format!("CONFIG SET maxmemory {}", used - 1_000_000));
    // The clock is read once for many evictions.
    node.host.tick_us.set(30);
    let evicted = |node: &TestNode| node.node.server.keyspace.stats.evicted_keys;
    let mut before = evicted(&node);
    let mut answered = 0;
    // The first turn and all that follow evict a slice, whatever the number of commands.
    for _ in 0..5 {
        node.send("a", &(0..30).flat_map(|_| requests(&["PING"])).collect::<Vec<u8>>());
        let slice = evicted(&node) - before;
        assert!((16..500).contains(&slice), "{slice} evictions in one turn");
        answered += replies(&mut node, "a").len();
        before += slice;
    }
    assert!(node.node.server.memory.eviction.over_since.is_some());
    // An idle server keeps evicting until it is below the limit.
    let mut turns = 0;
    while node.node.sleep_us(node.now().mono) == 0 {
        node.turn();
        turns += 1;
    }
    assert_eq!(answered + replies(&mut node, "a").len(), 150);
    assert!(turns > 5 && node.node.server.memory_usage().data <= used - 1_000_000);
    // INFO reports how long that took.
    node.send("a", b"INFO stats\r\n");
    let stats = String::from_utf8(node.take_bulk("a")).expect("text");
    assert!(stats.contains("current_eviction_exceeded_time:0\r\n"), "{stats}");
    assert!(!stats.contains("total_eviction_exceeded_time:0\r\n"), "{stats}");
}

#[test]
fn eviction_notifications_cause_no_further_eviction() {
    let config = [("maxmemory-policy", "allkeys-random"), ("maxmemory-eviction-tenacity", "100")];
    let mut node = TestNode::new(&config);
    let readers: Vec<String> = ('b'..='k').map(String::from).collect();
    for reader in &readers {
        node.send(reader, &requests(&["HELLO 3", "CLIENT TRACKING ON"]));
    }
    for n in 0..300 {
        let key = format!("{n}{}", "x".repeat(1000));
        node.ask(&format!("SET {key} v"));
        for reader in readers.iter() {
            node.send(reader, &requests(&[&format!("GET {key}")]));
        }
    }
    let limit = node.node.server.memory_usage().data - 40_000;
    node.send("a", &requests(&[&format!("CONFIG SET maxmemory {limit}"), "PING", "PING"]));
    let evicted = node.node.server.keyspace.stats.evicted_keys;
    assert!((10..80).contains(&evicted), "{evicted} of 300 keys");
}

#[test]
fn writers_do_not_outrun_eviction() {
    let mut node = TestNode::new(&[("maxmemory-policy", "allkeys-random")]);
    for n in 0..20_000 {
        node.ask(&format!("SET key:{n} {}", "x".repeat(30)));
    }
    let (limit, own) = (node.node.server.used_memory(), thread_balance());
    node.ask(&format!("CONFIG SET maxmemory {limit}"));
    node.host.tick_us.set(2);
    // Each of these writes evicts many existing keys.
    for n in 0..300 {
        let argv = [b"SET".to_vec(), format!("new:{n}").into_bytes(), vec![b'y'; 4000]];
        node.send("a", &encode(&argv));
        assert_eq!(node.read("a").as_deref(), Some("OK"));
        // Tests on other threads can change the used memory at any moment.
        let own = usize::try_from(thread_balance() - own).unwrap_or(0);
        let over = node.node.server.used_memory().saturating_sub(limit).min(own);
        assert!(over < 200_000, "{over} bytes above the limit after {n} writes");
    }
}

#[test]
fn defragmentation_compacts_sparse_pages_in_slices() {
    let config = [("activedefrag", "no"), ("active-defrag-ignore-bytes", "1"), ("active-defrag-threshold-lower", "0")];
    let mut node = TestNode::new(&config);
    for n in 0..20_000 {
        node.ask(&format!("SET key:{n} {}", "x".repeat(100)));
    }
    for n in (0..20_000).filter(|n| n % 10 < 7) {
        node.ask(&format!("DEL key:{n}"));
    }
    node.host.tick_us.set(30);
    let moved = |node: &TestNode| node.node.server.keyspace.defrag.mover.moved;
    (0..20).for_each(|_| node.advance_ms(100));
    assert_eq!(moved(&node), 0, "nobody asked for it");
    node.ask("CONFIG SET activedefrag yes");
    let (mut before, mut worst) = (0, 0);
    for _ in 0..3000 {
        node.advance_ms(1);
        worst = worst.max(moved(&node) - before);
        before = moved(&node);
    }
    assert!(before > 3000 && worst < 1500, "{before} moved, {worst} in one turn");
    assert_eq!((node.ask("DBSIZE").as_str(), node.ask("STRLEN key:9").as_str()), ("(int) 6000", "(int) 100"));
}

#[test]
fn used_memory_excludes_the_info_reply_itself() {
    let mut node = TestNode::new(&[]);
    node.ask("INFO memory");
    let used = node.node.server.used_memory();
    let text = node.ask("INFO memory");
    let reported: usize = info::field(&text, "used_memory");
    assert!(reported.abs_diff(used) < 2048, "{reported} reported, {used} used");
}

fn members(node: &mut TestNode) {
    node.send("a", &requests(&["SADD s a b c", "SADD i 1 2 3", "HSET h f v g w", "ZADD z 1 a 2 b"]));
    for (key, add) in [("big", "SADD"), ("bigh", "HSET"), ("bigz", "ZADD")] {
        let extra = if add == "SADD" { "" } else { " 1" };
        let line = |n: usize| match add {
            "ZADD" => format!("ZADD {key} {n} member:{n}"),
            _ => format!("{add} {key} member:{n}{extra}"),
        };
        let lines: Vec<String> = (0..700).map(line).collect();
        node.send("a", &requests(&lines.iter().map(String::as_str).collect::<Vec<_>>()));
    }
    while node.node.sleep_us(node.now().mono) == 0 {
        node.turn();
    }
    replies(node, "a");
}

/// The elements of a flat array as the runner renders it.
fn elements(reply: &str) -> Vec<&str> {
    reply.trim_start_matches('[').trim_end_matches(']').split(' ').collect()
}

#[test]
fn long_replies_of_random_elements_have_the_requested_content() {
    let mut node = TestNode::new(&[]);
    members(&mut node);
    for (key, command, pairs) in [
        ("s", "SRANDMEMBER", ""),
        ("i", "SRANDMEMBER", ""),
        ("big", "SRANDMEMBER", ""),
        ("h", "HRANDFIELD", ""),
        ("bigh", "HRANDFIELD", "WITHVALUES"),
        ("z", "ZRANDMEMBER", "WITHSCORES"),
        ("bigz", "ZRANDMEMBER", ""),
    ] {
        let request = format!("{command} {key} -5000 {pairs}");
        node.send("a", &requests(&[request.trim(), "PING", "MULTI", request.trim(), "ECHO last", "EXEC", "PING"]));
        let seen = replies(&mut node, "a");
        assert_eq!(seen.len(), 7, "{request}");
        let expected = if pairs.is_empty() { 5000 } else { 10_000 };
        let first = elements(&seen[0]);
        assert_eq!((first.len(), seen[1].as_str(), seen[6].as_str()), (expected, "PONG", "PONG"), "{request}");
        assert!(seen[5].ends_with("] last]"), "{request}");
        assert_eq!(elements(&seen[5]).len(), expected + 1, "{request}");
        let mut kinds = first.clone();
        kinds.sort();
        kinds.dedup();
        assert!(kinds.len() > 1, "{request}");
        for (index, element) in first.iter().enumerate().filter(|(index, _)| pairs.is_empty() || index % 2 == 0) {
            let held = match command {
                "SRANDMEMBER" => node.ask(&format!("SISMEMBER {key} {element}")) == "(int) 1",
                "HRANDFIELD" => {
                    let value = node.ask(&format!("HGET {key} {element}"));
                    value != "(nil)" && (pairs.is_empty() || first[index + 1] == value)
                }
                _ => {
                    let score = node.ask(&format!("ZSCORE {key} {element}"));
                    score != "(nil)" && (pairs.is_empty() || first[index + 1] == score)
                }
            };
            assert!(held, "{request}: {element}");
        }
    }
    node.send("a", &requests(&["HELLO 3", "HRANDFIELD h -2000 WITHVALUES", "CLIENT REPLY OFF"]));
    let seen = replies(&mut node, "a");
    assert_eq!((seen.len(), seen[1].matches("[f v]").count() + seen[1].matches("[g w]").count()), (2, 2000));
    node.send("a", &requests(&["SRANDMEMBER s -4000000000", "CLIENT REPLY ON", "PING"]));
    assert_eq!(replies(&mut node, "a"), ["OK", "PONG"]);
}

#[test]
fn an_endless_reply_is_generated_in_slices() {
    let mut node = TestNode::new(&[]);
    members(&mut node);
    // Of this thread: other tests run beside it.
    let used = thread_balance();
    let endless = ["SRANDMEMBER s -9223372036854775807", "HRANDFIELD bigh -4611686018427387903 WITHVALUES"];
    for (client, request) in ["b", "c"].into_iter().zip(endless) {
        node.send(client, &requests(&[request, "PING"]));
    }
    node.send("d", &requests(&["MULTI", "ZRANDMEMBER bigz -4611686018427387903 WITHSCORES", "EXEC"]));
    let mut bytes = 0;
    for n in 0..50 {
        // Other clients are served meanwhile, and may delete the data of the reply.
        assert_eq!(node.ask(&format!("SET k {n}")), "OK");
        if n == 20 {
            assert_eq!(node.ask("DEL s bigh bigz"), "(int) 3");
        }
        for client in ["b", "c", "d"] {
            let index = node.client(client);
            let held = node.node.server.clients.at(index).map_or(0, |client| client.out.len());
            assert!(held < 20_000, "{held} bytes are held");
            let taken = node.read_raw(client).len();
            assert!(taken > 0);
            bytes += taken;
        }
        let more = thread_balance() - used;
        assert!(more < 1_000_000, "{more} bytes of memory after {bytes} sent");
    }
    // With a limit the client that asks for more than that is closed at once.
    node.ask("SADD s a b c");
    node.ask("CONFIG SET client-output-buffer-limit \"normal 1000000 0 0\"");
    node.send("e", &requests(&["SRANDMEMBER s -999999999"]));
    assert!(!node.is_connected("e"));
    let freed = node.node.server.keyspace.garbage.freed();
    node.ask("CLIENT KILL SKIPME yes");
    node.turn();
    assert_eq!(node.node.server.keyspace.garbage.freed(), freed + 3, "the copies are for another thread to free");
    assert!(["b", "c", "d"].iter().all(|client| !node.is_connected(client)));
    assert!(node.node.sleep_us(node.now().mono) > 0);
}

#[test]
fn defragmentation_stops_on_an_empty_keyspace() {
    let config = [("activedefrag", "yes"), ("active-defrag-ignore-bytes", "1"), ("active-defrag-threshold-lower", "0")];
    let mut node = TestNode::new(&config);
    node.advance_ms(2000);
    assert!(node.node.server.keyspace.defrag.look_at_us > 0, "it was looked whether it is worth it");
    assert_eq!(node.node.server.keyspace.defrag.running_percent, 0);
}

#[test]
fn a_long_backlog_behind_a_blocked_command_is_executed_whole_and_in_order() {
    let mut node = TestNode::new(&[]);
    node.send("c", &requests(&["BLPOP l 0"]));
    let lengths = || (0..3000).map(|n| if n % 500 == 250 { 300 * n } else { n % 400 });
    let append = |len| encode(&[b"APPEND".to_vec(), b"k".to_vec(), vec![b'x'; len]]);
    let pipeline: Vec<u8> = lengths().flat_map(append).collect();
    for piece in pipeline.chunks(16_001) {
        node.send("c", piece);
    }
    let listed = node.ask("CLIENT LIST");
    assert!(listed.contains(&format!(" qbuf={} ", pipeline.len())), "{listed}");
    let index = node.client("c");
    let capacity = node.node.server.clients.at(index).unwrap().query_capacity();
    assert!(capacity < pipeline.len() + (600 << 10), "{capacity} bytes hold {}", pipeline.len());

    node.send("b", &requests(&["RPUSH l x"]));
    node.send("c", &requests(&["PING"]));
    while node.node.sleep_us(node.now().mono) == 0 {
        node.turn();
    }
    let totals = lengths().scan(0, |total, len| {
        *total += len;
        Some(format!("(int) {total}"))
    });
    let expected: Vec<String> = ["[l x]".to_owned()].into_iter().chain(totals).chain(["PONG".to_owned()]).collect();
    assert_eq!(replies(&mut node, "c"), expected);
}
