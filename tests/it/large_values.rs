//! The memory of large values: in files, during a save, in replies, and in compact encodings.

use russet_core::base::Rng;
use russet_core::base::disk::MemoryDisk;
use russet_core::storage::alloc;

use crate::runner::{TestNode, encode, run};

const MB: usize = 1 << 20;
const DEBUG: (&str, &str) = ("enable-debug-command", "yes");

/// Half of the text is compressible.
fn text(bytes: usize) -> Vec<u8> {
    let mut rng = Rng::new(bytes as u64);
    (0..bytes).map(|at| if at / 50_000 % 2 == 0 { b'a' + rng.below(26) as u8 } else { b'x' }).collect()
}

/// Sends `request`, in which `#` stands for `long`.
fn ask_with(node: &mut TestNode, request: &str, long: &[u8]) -> String {
    let argv: Vec<_> =
        request.split(' ').map(|word| if word == "#" { long } else { word.as_bytes() }.to_vec()).collect();
    node.send("a", &encode(&argv));
    for _ in 0..1000 {
        match node.read("a") {
            Some(reply) => return reply,
            None => node.turn(),
        }
    }
    panic!("no reply to {request}");
}

#[test]
fn long_elements_of_every_type_survive_each_kind_of_file() {
    let (long, mut node) = (text(MB + 70_000), TestNode::new(&[DEBUG, ("appendonly", "yes")]));
    for request in [
        "SET string # PX 100000",
        "HSET hash short 1 long # last 2",
        "HPEXPIRE hash 100000 FIELDS 1 long",
        "HSET names # 1",
        "SADD set short # 5",
        "ZADD zset 1 short 2 # 3 last",
        "RPUSH list short # last",
        "XADD stream 1 field #",
        "XADD stream 2 field short",
        "ARSET array 5 #",
        "MULTI",
        "SET first 1",
        "SET second # NX",
        "EXEC",
    ] {
        assert!(!ask_with(&mut node, request, &long).contains("ERR"), "{request}");
    }
    let digest = node.ask("DEBUG DIGEST");
    for (directives, load) in [
        ("rdbcompression yes", "LOADAOF"),
        ("rdbcompression yes", "RELOAD"),
        ("rdbcompression no", "RELOAD"),
        ("aof-use-rdb-preamble no", "LOADAOF"),
    ] {
        assert_eq!(node.ask(&format!("CONFIG SET {directives}")), "OK");
        if directives.starts_with("aof") {
            node.ask("BGREWRITEAOF");
            node.finish_snapshot();
        }
        assert_eq!((node.ask(&format!("DEBUG {load}")), node.ask("DEBUG DIGEST")), ("OK".to_owned(), digest.clone()));
    }
}

#[test]
fn a_damaged_long_string_is_refused() {
    let mut node = TestNode::new(&[]);
    for request in ["SET key #", "XADD key 1 field #"] {
        ask_with(&mut node, request, &text(2 * MB));
        node.send("a", b"DUMP key\r\nDEL key\r\n");
        let payload = node.take_bulk("a");
        node.read("a");
        let (body, version) = (&payload[..payload.len() - 10], &payload[payload.len() - 10..][..2]);
        // The declared length of the plain string follows the marker of LZF and the compressed length.
        let len_at = body.iter().position(|&byte| byte == 0xc3).unwrap() + 10;
        let mut longer = body.to_vec();
        longer[len_at - 1] += 1;
        let mut shorter = body.to_vec();
        shorter[len_at - 2] -= 1;
        for damaged in [&longer[..], &shorter, &body[..body.len() / 2]] {
            let reply = ask_with(&mut node, "RESTORE key 0 #", &[damaged, version, &[0; 8]].concat());
            assert!(reply.contains("Bad data format"), "{request}: {reply}");
        }
    }
}

#[test]
fn changing_a_part_of_a_string_during_a_snapshot_copies_only_that_part() {
    for (operation, appendonly, preamble) in [("BGSAVE", "no", "yes"), ("BGREWRITEAOF", "yes", "no")] {
        alloc::count_from(0);
        let lines = [DEBUG, ("appendonly", appendonly), ("aof-use-rdb-preamble", preamble)];
        let mut node = TestNode::start_on(MemoryDisk::default(), &lines);
        ask_with(&mut node, "SET key #", &text(8 * MB));
        node.ask("APPEND key x");
        let digest = node.ask("DEBUG DIGEST");
        node.host.held_job.set(Some("snapshot"));
        node.ask(operation);
        let before = alloc::used_memory();
        run(&mut node, "> SETBIT key 7000000 1\n...\n> SETRANGE key 4094 part\n...\n> APPEND key end\n...");
        run(&mut node, "> BITFIELD key INCRBY u32 32760 1 GET u8 0 INCRBY u8 #5000000 1\n...");
        assert!(alloc::used_memory() < before + MB, "{operation}");
        // The AOF has the changes after its base, where a second APPEND or INCRBY would show.
        let expected = if appendonly == "yes" { node.ask("DEBUG DIGEST") } else { digest };
        node.host.held_job.set(None);
        node.finish_snapshot();
        assert_eq!(TestNode::start_on(node.host.disk.after_kill(), &lines).ask("DEBUG DIGEST"), expected);
    }
}

#[test]
fn a_string_counts_for_maxmemory_clients_only_after_its_key_is_gone() {
    let mut node = TestNode::new(&[("maxmemory-clients", "5mb")]);
    let read_each = |node: &mut TestNode, keys: &[&str]| {
        for key in keys {
            let (_, index) = node.stop_reading("reader");
            node.node.receive(index, format!("GET {key}\r\n").as_bytes());
            node.turn();
        }
    };
    for key in ["one", "two", "three"].iter() {
        drop(ask_with(&mut node, &format!("SET {key} #"), &text(4 * MB)));
    }
    read_each(&mut node, &["one"; 30]);
    read_each(&mut node, &["two", "three", "three"]);
    for (request, evicted) in [("PING", 0), ("DEL one", 0), ("SETBIT three 0 1", 2), ("FLUSHALL", 3)] {
        node.ask(request);
        node.advance_ms(2000);
        assert_eq!(node.node.server.stats.evicted_clients, evicted, "{request}");
    }
}

#[test]
fn a_large_value_is_not_evicted_to_free_memory_for_itself() {
    for policy in ["allkeys-lfu", "allkeys-lru", "allkeys-random"] {
        alloc::count_from(0);
        let mut node = TestNode::new(&[("maxmemory-policy", policy), ("maxmemory", "3mb")]);
        for round in 0..20 {
            for key in 0..if round == 0 { 300 } else { 50 } {
                node.ask(&format!("SETRANGE {round}:{key} 10000 v"));
                node.ask(&format!("STRLEN {round}:{key}"));
            }
            ask_with(&mut node, "SET page #", &text(MB / 2));
            assert_eq!(node.ask("DEL page"), "(int) 1", "{policy}");
        }
    }
}

#[test]
fn list_compress_depth_shrinks_a_list_and_changes_no_result() {
    let mut nodes = ["0", "1"].map(|depth| TestNode::new(&[DEBUG, ("list-compress-depth", depth)]));
    let job = |number: usize| {
        format!("job{number}:{}", "argument".repeat(if number.is_multiple_of(500) { 2000 } else { 50 }))
    };
    let pushes = (0..3000).map(|number| format!("{} list {}", ["LPUSH", "RPUSH"][number % 2], job(number)));
    let others = [
        format!("LINSERT list BEFORE {} new", job(301)),
        format!("LPOS list {} RANK -1 COUNT 0", job(700)),
        format!("LREM list 0 {}", job(500)),
    ];
    let fixed = ["LINDEX list 1000", "LSET list 900 new", "LRANGE list 0 -1", "SORT list ALPHA DESC LIMIT 0 3"];
    let ends = ["LTRIM list 100 -100", "RPOP list 300", "LMOVE list list LEFT RIGHT", "DEBUG RELOAD", "DEBUG DIGEST"];
    for (step, request) in pushes.chain(others).chain(fixed.into_iter().chain(ends).map(String::from)).enumerate() {
        let [plain, compressed] = nodes.each_mut().map(|node| ask_with(node, &request, b""));
        assert!(plain == compressed, "{request}");
        if step >= 2999 {
            let usage = |node: &mut TestNode| node.ask("MEMORY USAGE list")[6..].parse::<usize>().unwrap();
            let [plain, compressed] = nodes.each_mut().map(usage);
            assert!(compressed < plain / 5, "{request}: {compressed} of {plain} bytes");
        }
    }
}

#[test]
fn pending_stream_entries_need_no_more_memory_after_a_restart() {
    alloc::count_from(0);
    let mut node = TestNode::new(&[DEBUG]);
    node.ask("XGROUP CREATE jobs group 0 MKSTREAM");
    let script = "for i = 1, 20000 do redis.call('XADD', 'jobs', i, 'f', 1) \
                  redis.call('XREADGROUP', 'GROUP', 'group', i % 10, 'STREAMS', 'jobs', '>') end";
    node.ask(&format!("EVAL \"{script}\" 0"));
    let before = node.node.server.memory_usage().data;
    assert_eq!(node.ask("DEBUG RELOAD"), "OK");
    let after = node.node.server.memory_usage().data;
    assert!(after < before + before / 8, "{after} after {before}");
}

#[test]
fn hashes_become_templates_if_the_directives_ask_for_it() {
    let mut node = TestNode::new(&[DEBUG, ("hash-min-template-entries", "2"), ("hash-max-template-entries", "3")]);
    for key in 0..100 {
        node.ask(&format!("HSET two:{key} requested b auto a"));
        node.ask(&format!("HSET four:{key} requested d auto a load b too c"));
    }
    run(&mut node, "> OBJECT ENCODING two:99\ntemplate-listpack\n> HMGET two:99 auto requested\n[a b]");
    run(&mut node, "> DEBUG RELOAD\nOK\n> OBJECT ENCODING four:99\nlistpack");
    run(&mut node, "> CONFIG SET hash-rdb-load-min-template-entries 4\nOK\n> DEBUG RELOAD\nOK\n> DEBUG RELOAD\nOK");
    run(&mut node, "> OBJECT ENCODING four:99\ntemplate-listpack\n> HMGET four:99 too auto\n[c a]");
}

fn memory_usage(node: &mut TestNode, arguments: &str) -> f64 {
    let reply = node.ask(&format!("MEMORY USAGE {arguments}"));
    reply.strip_prefix("(int) ").expect("an integer").parse().expect("a number")
}

#[test]
fn a_sampled_memory_usage_is_close_to_the_exact_one() {
    for command in ["'RPUSH', 'k'", "'SADD', 'k'", "'HSET', 'k', i", "'ZADD', 'k', i", "'XADD', 'k', '*', 'f'"] {
        let mut node = TestNode::new(&[]);
        node.ask(&format!("EVAL \"for i = 10000, 30000 do redis.call({command}, 'element:' .. i) end\" 0"));
        let ratio = memory_usage(&mut node, "k") / memory_usage(&mut node, "k SAMPLES 0");
        assert!((0.75..1.25).contains(&ratio), "{command}: {ratio}");
    }
}

#[test]
fn memory_usage_without_sampling_finds_a_single_large_element() {
    let mut node = TestNode::new(&[]);
    node.ask("EVAL \"for i = 1, 50000 do redis.call('ZADD', 'k', i, i) end\" 0");
    let before = memory_usage(&mut node, "k SAMPLES 0");
    node.ask("EVAL \"redis.call('ZADD', 'k', 45000, string.rep('x', 1000000))\" 0");
    let growth = memory_usage(&mut node, "k SAMPLES 0") - before;
    assert!((1e6..1.1e6).contains(&growth), "{growth}");
}

#[test]
fn memory_usage_is_accurate_for_uneven_values() {
    for script in [
        "for i = 1, 150000 do redis.call('RPUSH', 'k', i == 1000 and string.rep('x', 1e6) or 'element:' .. i) end",
        "for i = 1, 50000 do redis.call('ZADD', 'k', i, i == 10 and string.rep('x', 1e6) or i) end",
        "for i = 1, 50000 do redis.call('ZADD', 'k', i, string.rep('x', i / 500) .. i) end",
        "for i = 1, 150000 do redis.call('ZADD', 'k', i, string.rep('x', i < 1000 and 1000 or 1) .. i) end",
        "for i = 1, 5000 do redis.call('XADD', 'k', i, 'f', 1) end \
         for i = 100, 299 do redis.call('XGROUP', 'CREATE', 'k', i, 0) end \
         for i = 250, 254 do redis.call('XREADGROUP', 'GROUP', i, 'c', 'STREAMS', 'k', '>') end",
        "for i = 1, 5000 do redis.call('ARSET', 'k', i * 4096, i) end \
         for i = 1, 200000 do redis.call('ARSET', 'k', 1e8 + i, i) end",
    ] {
        let mut node = TestNode::new(&[]);
        node.ask(&format!("EVAL \"{script}\" 0"));
        for arguments in ["k", "k SAMPLES 5"] {
            let ratio = memory_usage(&mut node, arguments) / memory_usage(&mut node, "k SAMPLES 0");
            assert!((0.7..1.3).contains(&ratio), "{script}: {ratio}");
        }
    }
}
