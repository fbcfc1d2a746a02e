//! Large replies are serialized in slices, and still show the instant at which their command executed.

use std::collections::BTreeSet;
use std::io::{Read, Write};
use std::net::Shutdown;

use russet_core::base::Rng;
use russet_core::base::crc::crc64;
use russet_core::resp::split_args;
use russet_core::storage::alloc::thread_balance;
use russet_core::storage::{NewValue, Type};
use russet_data::keyspace::{DbIndex, KeepTtl};
use russet_data::persistence::rdb::encode::dump;

use crate::runner::{TestNode, encode};
use crate::server::Server;

/// Elements of each collection, about 600 KB.
const COUNT: usize = 3000;
const COLLECTIONS: [&str; 6] = ["set", "hash", "zset", "list", "array", "stream"];

/// Sorts as `n` does.
fn name(n: usize) -> String {
    format!("m{n:05}{}", "-".repeat(194))
}

fn each(numbers: impl Iterator<Item = usize>, text: impl Fn(usize) -> String) -> String {
    numbers.map(text).collect::<Vec<_>>().join(" ")
}

fn request(line: &str) -> Vec<u8> {
    encode(&split_args(line.as_bytes()).expect("a valid request"))
}

/// A node with one collection of each type and `COUNT` strings, which serializes two or three slices per turn.
fn filled(config: &[(&str, &str)]) -> TestNode {
    let mut node = TestNode::new(config);
    let script = format!(
        "for n = 0, {COUNT} - 1 do local m = string.format('m%05d', n) .. string.rep('-', 194) \
         redis.call('set', m, n) redis.call('sadd', 'set', m) redis.call('hset', 'hash', m, n) \
         redis.call('zadd', 'zset', n, m) redis.call('rpush', 'list', m) redis.call('arset', 'array', 2 * n, m) \
         redis.call('xadd', 'stream', n .. '-1', 'f', m) end"
    );
    assert_eq!(ask(&mut node, &format!("EVAL \"{script}\" 0")), "(nil)");
    node.host.tick_us.set(100);
    node
}

/// Executes a request without running a turn.
fn start(node: &mut TestNode, client: &str, line: &str) {
    let index = node.client(client);
    node.node.begin_turn(node.now());
    node.node.receive(index, &request(line));
}

fn is_sliced(node: &mut TestNode, client: &str) -> bool {
    let index = node.client(client);
    node.node.server.clients.at(index).is_some_and(|client| client.out.unwritten_bytes_min() > 0)
}

fn run_until_idle(node: &mut TestNode) {
    for _ in 0..100_000 {
        node.turn();
        if node.node.sleep_us(node.now().mono) > 0 {
            return;
        }
    }
    panic!("the node stays busy");
}

fn ask(node: &mut TestNode, line: &str) -> String {
    start(node, "a", line);
    run_until_idle(node);
    node.read("a").expect("a reply")
}

/// The reply with its elements sorted, if their order is unspecified.
fn normalized(line: &str, reply: &str) -> String {
    if !["KEYS", "SMEMBERS", "H"].iter().any(|command| line.starts_with(command)) {
        return reply.to_owned();
    }
    let (kind, elements) = reply[..reply.len() - 1].split_at(reply.find(['[', '{']).expect("an aggregate") + 1);
    let words: Vec<&str> = elements.split(' ').map(|word| word.trim_end_matches([':', ','])).collect();
    let mut elements: Vec<&[&str]> = words.chunks(if line.starts_with("HGETALL") { 2 } else { 1 }).collect();
    elements.sort_unstable();
    format!("{kind}{}", elements.concat().join(" "))
}

/// Requests for the data of `filled`, and their replies.
fn cases(is_resp3: bool) -> Vec<(&'static str, String)> {
    let all = || 0..COUNT;
    let array = |elements: String| format!("[{elements}]");
    let pair = |n| format!("{} {n}", name(n));
    let scored = |n| if is_resp3 { format!("[{} (double) {n}]", name(n)) } else { pair(n) };
    let cell = |at: usize| if at.is_multiple_of(2) && at / 2 < COUNT { name(at / 2) } else { "(nil)".to_owned() };
    let indexed = |n| format!("[(int) {} {}]", 2 * n, name(n));
    let entry = |n| format!("[{n}-1 [f {}]]", name(n));
    vec![
        ("KEYS m*", array(each(all(), name))),
        ("SMEMBERS set", format!("{}[{}]", if is_resp3 { "~" } else { "" }, each(all(), name))),
        ("HGETALL hash", if is_resp3 { format!("{{{}}}", each(all(), pair)) } else { array(each(all(), pair)) }),
        ("HKEYS hash", array(each(all(), name))),
        ("LRANGE list 7 -3", array(each(7..COUNT - 2, name))),
        ("ZRANGE zset 0 -1 WITHSCORES", array(each(all(), scored))),
        ("ZREVRANGEBYSCORE zset 2000 -inf LIMIT 1 1500", array(each((500..2000).rev(), name))),
        ("ARGETRANGE array 1 16000", array(each(1..=16_000, cell))),
        ("ARGETRANGE array 6001 3", array(each((3..=6001).rev(), cell))),
        ("ARSCAN array 0 5998", array(each(all(), indexed))),
        ("ARSCAN array 9999 0 LIMIT 2000", array(each((1000..COUNT).rev(), indexed))),
        ("XRANGE stream 5 +", array(each(5..COUNT, entry))),
        ("XREVRANGE stream + - COUNT 2000", array(each((1000..COUNT).rev(), entry))),
    ]
}

/// Starts every kind of large reply, lets `interfere` act, and checks that the replies are unaffected.
fn check_atomic(is_resp3: bool, interfere: impl FnOnce(&mut TestNode)) -> TestNode {
    let mut node = filled(&[("client-default-resp", if is_resp3 { "3" } else { "2" })]);
    let cases = cases(is_resp3);
    for (line, _) in &cases {
        start(&mut node, line, line);
    }
    let payloads = COLLECTIONS.map(|key| {
        start(&mut node, key, &format!("DUMP {key}"));
        dump(node.node.server.keyspace.inspect(DbIndex(0), key.as_bytes()).expect("the key"))
    });
    (0..10).for_each(|_| node.turn());
    interfere(&mut node);
    for client in cases.iter().map(|case| case.0).chain(COLLECTIONS) {
        assert!(is_sliced(&mut node, client), "{client} ended before the interference");
    }
    run_until_idle(&mut node);
    for (line, expected) in &cases {
        let reply = node.read(line).unwrap_or_else(|| panic!("no reply to {line}"));
        assert!(normalized(line, &reply) == normalized(line, expected), "{line}: {reply:.500}");
        assert!(node.read_raw(line).is_empty(), "{line}");
    }
    for (key, payload) in COLLECTIONS.iter().zip(payloads) {
        assert!(node.take_bulk(key) == payload, "DUMP {key}");
    }
    node
}

fn write_everywhere(node: &mut TestNode) {
    let some = each((0..COUNT).step_by(7), name);
    let removals = ["DEL", "SREM set", "HDEL hash", "ZREM zset"].map(|command| format!("{command} {some}"));
    let others = ["MSET m1 1 m2 2 m3 3", "LTRIM list 5 100", "ARSET array 3001 x y", "XTRIM stream MAXLEN 5"];
    for line in removals.iter().map(String::as_str).chain(others) {
        let reply = node.ask(line);
        assert!(reply == "OK" || reply.starts_with("(int) ") && reply != "(int) 0", "{reply}");
    }
}

#[test]
fn writes_do_not_affect_replies() {
    check_atomic(false, write_everywhere);
}

#[test]
fn deletions_do_not_affect_resp3_replies() {
    check_atomic(true, |node| assert_eq!(node.ask(&format!("DEL {}", COLLECTIONS.join(" "))), "(int) 6"));
}

#[test]
fn swaps_and_flushes_do_not_affect_replies() {
    check_atomic(false, |node| {
        for line in ["SWAPDB 0 1", "MSET m1 1 m2 2", "FLUSHDB", "SELECT 1", "MSET m1 1 m2 2", "FLUSHALL ASYNC"] {
            assert_eq!(node.ask(line), "OK");
        }
    });
}

#[test]
fn expiry_and_eviction_do_not_affect_replies() {
    check_atomic(false, |node| {
        for key in (0..100).map(name).chain(["set".to_owned(), "list".to_owned()]) {
            start(node, "b", &format!("PEXPIRE {key} 1"));
        }
        node.advance_ms(3);
        assert_eq!(node.node.server.keyspace.stats.expired_keys, 102);
        // A turn with such a slow command would complete the replies.
        start(node, "b", "CONFIG SET maxmemory 1 maxmemory-policy allkeys-random maxmemory-eviction-tenacity 100");
        start(node, "b", "CONFIG SET maxmemory 0");
        assert_eq!(node.node.server.keyspace.total_keys(), 0);
    });
}

#[test]
fn defragmentation_does_not_affect_replies() {
    check_atomic(false, |node| {
        write_everywhere(node);
        let keyspace = &mut node.node.server.keyspace;
        while !keyspace.move_entries(100) {}
        assert!(keyspace.defrag.mover.moved + keyspace.defrag.mover.stayed > 0);
    });
}

#[test]
fn a_save_and_replies_do_not_affect_each_other() {
    let mut node = check_atomic(false, |node| {
        assert!(node.ask("BGSAVE").contains("started"));
        write_everywhere(node);
    });
    while node.node.server.persistence.running.is_some() {
        node.advance_ms(10);
    }
    let mut restarted = TestNode::start_on(node.host.disk.clone(), &[]);
    assert_eq!([restarted.ask("DBSIZE"), restarted.ask("ZCARD zset")], ["(int) 3006", "(int) 3000"]);
}

#[test]
fn keys_is_atomic_while_segments_split_and_merge() {
    for cluster in ["no", "yes"] {
        let mut node = TestNode::new(&[("cluster-enabled", cluster)]);
        node.host.tick_us.set(300);
        let (mut rng, mut model, mut expected) = (Rng::new(5), BTreeSet::new(), Vec::new());
        for round in 0..12 {
            let mut db = node.node.server.keyspace.db(DbIndex(0));
            for n in 0..10_000 {
                let key = if n % 4 == 0 { format!("k{n}") } else { format!("{{t{}}}{n}", n % 2) };
                match (round % 3, rng.below(20)) {
                    (0, 1..) | (1, 0) if model.insert(key.clone()) => {
                        db.set_value(key.as_bytes(), Type::String, NewValue::Int(1), KeepTtl::Clear);
                    }
                    (2, 2..) if model.remove(&key) => assert!(db.delete(key.as_bytes())),
                    _ => {}
                }
            }
            let client = round.to_string();
            start(&mut node, &client, "KEYS *");
            (0..4).for_each(|_| node.turn());
            assert!(round % 3 == 2 || is_sliced(&mut node, &client));
            expected.push((client, model.clone()));
        }
        run_until_idle(&mut node);
        for (client, model) in expected {
            let reply = String::from_utf8(node.read_raw(&client)).expect("text");
            let mut keys: Vec<&str> = reply.lines().skip(2).step_by(2).collect();
            keys.sort_unstable();
            assert!(reply.starts_with(&format!("*{}\r", model.len())) && keys.iter().eq(&model), "round {client}");
        }
    }
}

#[test]
fn expired_keys_and_fields_are_left_out() {
    let mut node = filled(&[("enable-debug-command", "yes")]);
    node.ask("DEBUG SET-ACTIVE-EXPIRE 0");
    for (n, ms) in [(0, 1), (1, 5000)] {
        node.ask(&format!("HPEXPIRE hash {ms} FIELDS 1 {}", name(n)));
        node.ask(&format!("PEXPIRE {} {ms}", name(n)));
    }
    node.advance_ms(5);
    let cases = [
        ("KEYS m*", each(1..COUNT, name)),
        ("HGETALL hash", each(1..COUNT, |n| format!("{} {n}", name(n)))),
        ("HVALS hash", each(1..COUNT, |n| n.to_string())),
    ];
    for (line, _) in cases.iter() {
        start(&mut node, line, line);
    }
    *node.host.clock_us.borrow_mut() += 10_000_000;
    run_until_idle(&mut node);
    for (line, elements) in cases {
        let reply = node.read(line).expect("a reply");
        assert!(normalized(line, &reply) == normalized(line, &format!("[{elements}]")), "{line}");
    }
}

#[test]
fn transactions_and_pipelines_see_each_state_in_order() {
    let mut node = filled(&[]);
    let lines = ["LRANGE list 0 -1", "RPOP list 0", "KEYS l*", "DEL list", "KEYS l*"];
    let expected = format!("[{}] [] [list] (int) 1 []", each(0..COUNT, name));
    node.ask("COPY list copy");
    node.send("b", &lines.map(request).concat());
    node.ask("RENAME copy list");
    for line in ["MULTI"].iter().chain(&lines) {
        node.ask(line);
    }
    assert!(ask(&mut node, "EXEC") == format!("[{expected}]"));
    assert!(std::iter::from_fn(|| node.read("b")).collect::<Vec<_>>().join(" ") == expected);
    node.send("b", &["CLIENT REPLY SKIP", "SMEMBERS set", "PING"].map(request).concat());
    assert_eq!(node.read_raw("b"), b"+PONG\r\n");
}

#[test]
fn scripts_get_whole_replies() {
    let mut node = filled(&[]);
    for (line, expected) in cases(false) {
        let reply = ask(&mut node, &format!("EVAL 'return redis.call(unpack(ARGV))' 0 {line}"));
        assert!(normalized(line, &reply) == normalized(line, &expected), "{line}");
    }
    assert_eq!(ask(&mut node, "EVAL \"return redis.call('restore', 'z', 0, redis.call('dump', 'zset'))\" 0"), "OK");
    assert!(ask(&mut node, "ZRANGE z 0 -1") == format!("[{}]", each(0..COUNT, name)));
    let length = "EVAL 'return #redis.call(unpack(ARGV))' 0";
    for command in ["SRANDMEMBER set", "HRANDFIELD hash", "ZRANDMEMBER zset"] {
        assert_eq!(ask(&mut node, &format!("{length} {command} -2000")), "(int) 2000");
        assert!(ask(&mut node, &format!("{length} {command} -9999999999")).contains("too large for a script"));
    }
}

#[test]
fn replies_that_reveal_unsynced_writes_are_held() {
    let mut node = filled(&[("appendonly", "yes"), ("appendfsync", "always")]);
    node.host.holds_jobs.set(true);
    node.send("before", &["LRANGE list 0 -1", "RPUSH list last"].map(request).concat());
    let lines = ["LRANGE list 0 -1", "KEYS m*", "DUMP list"];
    for line in lines.iter() {
        start(&mut node, line, line);
    }
    run_until_idle(&mut node);
    assert!(lines.iter().all(|line| node.read_raw(line).is_empty()));
    let mut replies: Vec<String> = std::iter::from_fn(|| node.read("before")).collect();
    assert!(replies.len() < 2, "the write is not acknowledged");
    node.host.holds_jobs.set(false);
    run_until_idle(&mut node);
    replies.extend(std::iter::from_fn(|| node.read("before")));
    assert!(replies == [format!("[{}]", each(0..COUNT, name)), "(int) 3001".to_owned()]);
    assert!(node.read(lines[0]).is_some_and(|reply| reply.ends_with(" last]")));
    assert!(node.read(lines[1]).is_some() && node.read(lines[2]).is_some());
}

#[test]
fn clients_that_do_not_read_share_a_snapshot_and_leave_nothing_behind() {
    let mut node = filled(&[]);
    let before = thread_balance();
    for _ in 0..50 {
        start(&mut node, "b", "SMEMBERS set");
        node.stop_reading("b");
    }
    let started = thread_balance();
    node.turn();
    assert!(thread_balance() - started < 100_000, "all clients share one time budget");
    run_until_idle(&mut node);
    assert!(thread_balance() - before < 50 * 200_000);
    for line in ["KEYS *", "DUMP set", "XRANGE stream - +"] {
        start(&mut node, line, line);
    }
    node.ask("DEL set");
    assert_eq!(node.ask("CLIENT KILL SKIPME yes"), "(int) 53");
    run_until_idle(&mut node);
    assert!(thread_balance() < before - 300_000, "the set and all buffers are freed");
}

#[test]
fn snapshots_count_toward_client_limits() {
    let mut node = filled(&[]);
    (0..9).for_each(|_| _ = node.ask(&format!("RPUSH list {}", each(0..COUNT, name))));
    for setting in ["client-output-buffer-limit 'normal {} 0 0'", "maxmemory-clients {}"] {
        assert_eq!(node.ask(&format!("CONFIG SET {}", setting.replace("{}", "500000"))), "OK");
        for line in ["SMEMBERS set", "LRANGE list 0 -1", "KEYS *", "XRANGE stream - +"] {
            start(&mut node, "b", line);
            let (id, _) = node.stop_reading("b");
            run_until_idle(&mut node);
            assert!(node.node.server.clients.get(id).is_none(), "{setting}: {line}");
        }
        // A range is not charged for the rest of its collection.
        assert!(ask(&mut node, "LRANGE list 0 1499") == format!("[{}]", each(0..1500, name)));
        node.ask(&format!("CONFIG SET {}", setting.replace("{}", "0")));
    }
}

#[test]
fn only_a_snapshot_that_is_kept_for_the_client_counts_toward_its_limit() {
    let mut node = filled(&[("client-output-buffer-limit", "normal 1000000 0 0")]);
    (0..9).for_each(|_| _ = node.ask(&format!("RPUSH list {}", each(0..COUNT, name))));
    // The first slice suggests a reply as long as the whole list.
    node.ask(&format!("LPUSH list {}", "x".repeat(40_000)));
    for (limit, line, is_kept) in [
        (1_000_000, "LRANGE list 0 1499", true),
        (1_000_000, "DUMP list", true),
        (1000, "DUMP list", false),
        (0, "LRANGE list 0 -1", false),
    ] {
        node.ask(&format!("CONFIG SET client-output-buffer-limit 'normal {limit} 0 0'"));
        let (id, index) = node.stop_reading("b");
        node.node.receive(index, format!("{line}\r\n").as_bytes());
        run_until_idle(&mut node);
        node.ask("CONFIG SET client-output-buffer-limit 'normal 1000000 0 0'");
        node.advance_ms(1000);
        assert_eq!(node.node.server.clients.get(id).is_some(), is_kept, "{line}");
    }
}

#[test]
fn logs_count_all_slices() {
    let mut node = filled(&[("commandlog-reply-larger-than", "500000"), ("slowlog-log-slower-than", "2000")]);
    node.ask("SLOWLOG RESET");
    ask(&mut node, "SMEMBERS set");
    for log in ["SLOWLOG GET", "COMMANDLOG GET 10 large-reply"] {
        assert_eq!(node.ask(log).matches("[SMEMBERS set]").count(), 1, "{log}");
    }
}

#[test]
fn restore_accepts_any_member_order_and_rejects_duplicates() {
    let mut node = TestNode::new(&[]);
    // After a descending run: in order, out of order, and a duplicate in each position.
    for (member, score, rank) in [("x", -1, Some(0)), ("x", 9, Some(10)), ("7", -1, None), ("7", 9, None)] {
        // A sorted set of 300 members.
        let mut payload = vec![5, 0x41, 0x2c];
        for (member, score) in (0..299).rev().map(|n| (n.to_string(), n)).chain([(member.to_owned(), score)]) {
            payload.extend([&[member.len() as u8], member.as_bytes(), &f64::from(score).to_le_bytes()].concat());
        }
        payload.extend([9, 0]);
        payload.extend(crc64(0, &payload).to_le_bytes());
        node.send("a", &encode(&["RESTORE".into(), "z".into(), "0".into(), payload]));
        assert_eq!(node.read("a").as_deref(), Some(rank.map_or("(error) ERR Bad data format", |_| "OK")));
        assert_eq!(node.ask("ZRANK z x"), rank.map_or("(nil)".to_owned(), |rank| format!("(int) {rank}")));
        node.ask("DEL z");
    }
}

#[test]
fn large_intersections_aggregate_every_source() {
    let mut node = TestNode::new(&[]);
    // The first two are joined, and the remaining members are looked up in the third.
    for (key, step) in [("threes", 3), ("twos", 2)] {
        node.ask(&format!("ZADD {key} {}", each((0..15_000).step_by(step), |n| format!("{n} m{n}"))));
    }
    node.ask(&format!("SADD most {}", each(60..15_000, |n| format!("m{n}"))));
    assert_eq!(node.ask("ZINTERSTORE result 3 most twos threes WEIGHTS 7 2 1"), "(int) 2490");
    let expected = each((60..15_000).step_by(6), |n| format!("m{n} {}", 3 * n + 7));
    assert!(ask(&mut node, "ZRANGE result 0 -1 WITHSCORES") == format!("[{expected}]"));
    assert_eq!(node.ask("ZINTER 3 twos threes missing"), "[]");
}

#[test]
fn replies_are_complete_when_the_queues_are_full() {
    let mut node = TestNode::new(&[]);
    node.ask(&format!("MSET {}", each(0..2500, |n| format!("k{n} 1"))));
    // More key scans than can run at once, and then more output pieces than a client may queue.
    node.ask("SETRANGE blob 40000 x");
    let keys = request("KEYS k7").repeat(70);
    node.send("b", &[&keys[..], &request("GET blob").repeat(512), &keys, &request("DEL k7")].concat());
    run_until_idle(&mut node);
    let (replies, keys) = (node.read_raw("b"), request("k7").repeat(70));
    assert!(replies.starts_with(&keys) && replies.ends_with(&[&keys[..], b":1\r\n"].concat()));
}

#[test]
fn replies_arrive_whole_after_a_half_close() {
    for fsync in ["no", "always"] {
        let options = ["--appendonly", "yes", "--appendfsync", fsync];
        let server = Server::start(env!("CARGO_BIN_EXE_russet"), &options);
        let mut stream = server.connect();
        let names = each(0..COUNT, name);
        let ranges = request("LRANGE list 0 -1").repeat(20);
        stream.write_all(&[request(&format!("RPUSH list {names}")), ranges, request("DEL list")].concat()).unwrap();
        stream.shutdown(Shutdown::Write).unwrap();
        let mut replies = Vec::new();
        stream.read_to_end(&mut replies).unwrap();
        assert!(replies == [b":3000\r\n", &request(&names).repeat(20)[..], b":1\r\n"].concat());
    }
}
