//! Memory is taken only when there is room for it: writers, uploads and a replica's stream wait, and the growth of a
//! client's state is refused.

use russet_core::base::Account;
use russet_core::spec::Flags;
use russet_core::storage::alloc;
use russet_server::state::ClientIndex;

use crate::runner::{TestNode, encode};

const MB: usize = 1 << 20;

fn set(key: &str, bytes: usize) -> Vec<u8> {
    encode(&[b"SET".to_vec(), key.into(), vec![b'v'; bytes]])
}

fn data(node: &TestNode) -> usize {
    node.node.server.memory_usage().data
}

/// Writes 60,000 keys of about 120 bytes.
fn fill(node: &mut TestNode) {
    node.ask("EVAL \"for i = 1, 60000 do redis.call('SET', i, string.rep('v', 100)) end\" 0");
}

/// A full cache of small keys, in which a time slice evicts only a few hundred.
fn slowly_evicting_cache() -> (TestNode, usize) {
    alloc::count_from(0);
    let mut node = TestNode::new(&[("maxmemory-policy", "allkeys-random")]);
    fill(&mut node);
    node.ask("ACL SETUSER other on nopass +@all ~*");
    node.send("other", b"AUTH other x\r\n");
    node.read("other");
    let limit = data(&node);
    node.ask(&format!("CONFIG SET maxmemory {limit}"));
    node.host.tick_us.set(30);
    (node, limit)
}

fn await_reply(node: &mut TestNode, client: &str) -> String {
    for _ in 0..10_000 {
        if let Some(reply) = node.read(client) {
            return reply;
        }
        node.turn();
    }
    panic!("{client} gets no reply");
}

#[test]
fn a_writer_waits_until_its_earlier_writes_are_evicted_for() {
    let (mut node, limit) = slowly_evicting_cache();
    for key in 0..10 {
        node.send("writer", &set(&format!("large:{key}"), 300_000));
        assert_eq!(await_reply(&mut node, "writer"), "OK");
        assert!(data(&node) < limit + 400_000, "{} bytes too many after write {key}", data(&node) - limit);
    }
    assert!(node.node.server.stats.delayed_writes >= 9);
}

#[test]
fn a_waiting_write_is_overtaken_only_by_reads_and_by_deletions_of_other_users() {
    let (mut node, _) = slowly_evicting_cache();
    node.send("writer", b"SETRANGE large 1000000 v\r\nSET key v\r\n");
    assert_eq!(node.read("writer").as_deref(), Some("(int) 1000001"));
    assert_eq!(node.ask("EXISTS key"), "(int) 0");
    node.send("other", b"DEL absent\r\n");
    assert_eq!(node.read("other").as_deref(), Some("(int) 0"));
    node.send("deleter", b"DEL key\r\n");
    assert_eq!((node.read("writer"), node.read("deleter")), (None, None));
    assert_eq!(await_reply(&mut node, "deleter"), "(int) 1");
    assert_eq!(node.read("writer").as_deref(), Some("OK"));
}

#[test]
fn no_writer_waits_for_the_excess_over_a_lowered_maxmemory() {
    let (mut node, limit) = slowly_evicting_cache();
    node.ask(&format!("CONFIG SET maxmemory {}", limit / 2));
    for key in 0..20 {
        assert_eq!(node.ask(&format!("SET new:{key} v")), "OK");
    }
    assert!(data(&node) > limit / 2);
    assert_eq!(node.node.server.stats.delayed_writes, 0);
}

#[test]
fn a_waiting_writer_is_answered_once_nothing_can_be_evicted() {
    let (mut node, _) = slowly_evicting_cache();
    node.send("writer", b"SETRANGE large 1000000 v\r\nSET key v\r\n");
    assert_eq!(node.read("writer").as_deref(), Some("(int) 1000001"));
    assert_eq!(node.ask("CONFIG SET maxmemory-policy noeviction"), "OK");
    assert!(await_reply(&mut node, "writer").contains("OOM"));
}

#[test]
fn writers_resume_once_a_pass_cannot_close_the_gaps() {
    let mut node = TestNode::new(&[("maxmemory-policy", "allkeys-lru")]);
    fill(&mut node);
    node.host.tick_us.set(100);
    node.host.resident_overhead.set(Some(61 * MB - alloc::used_memory()));
    node.host.gap_bytes.set(10 * MB);
    node.ask("CONFIG SET process-memory-limit 64mb");
    node.send("writer", &set("key", 10));
    assert_eq!(node.read("writer"), None);
    assert_eq!(node.ask("DBSIZE"), "(int) 60000", "nothing is evicted while the pass may still help");
    assert_eq!(await_reply(&mut node, "writer"), "OK");
    assert!(node.node.server.keyspace.stats.evicted_keys > 0);
}

/// A node whose process has about `free_mb` left below its margin.
fn node_with_free_memory(free_mb: usize, lines: &[(&str, &str)]) -> TestNode {
    alloc::count_from(0);
    let mut node = TestNode::new(&[&[("process-memory-limit", "1gb")], lines].concat());
    node.host.resident_overhead.set(Some((960 - free_mb) * MB));
    node.advance_ms(200);
    node
}

#[test]
fn writers_wait_for_a_purge_that_leaves_the_event_loop_free() {
    let mut node = node_with_free_memory(20, &[]);
    node.host.unused_page_bytes.set(16 * MB);
    *node.host.clock_us.borrow_mut() += 200_000;
    node.node.server.memory.probe.above = 0;
    node.node.begin_turn(node.now());
    node.end_turn();
    let purge = node.node.take_garbage();
    assert_eq!(purge.len(), 1);
    node.host.unused_page_bytes.set(0);

    node.send("writer", &set("key", 10));
    assert_eq!(node.read("writer"), None);
    assert_eq!(node.ask("GET key"), "(nil)");

    // Another purge is due as soon as this one ends.
    node.host.unused_page_bytes.set(16 * MB);
    *node.host.clock_us.borrow_mut() += 200_000;
    node.node.server.memory.probe.above = 0;
    drop(purge);
    node.turn();
    assert_eq!(node.read("writer").as_deref(), Some("OK"));
}

/// Sends the first `sent_bytes` of an upload of 3 MB. Returns its rest.
fn begin_upload(node: &mut TestNode, client: &str, sent_bytes: usize) -> Vec<u8> {
    let mut request = set(client, 3 * MB);
    let rest = request.split_off(sent_bytes);
    node.send(client, &request);
    rest
}

fn is_unread(node: &mut TestNode, client: &str) -> bool {
    let index = node.client(client);
    node.node.pause_reading(index)
}

/// Begins uploads that hold 14 MB at once. Their clients are named by numbers from zero.
fn begin_burst(node: &mut TestNode) {
    for number in 0..14 {
        begin_upload(node, &number.to_string(), MB);
    }
}

fn resumed(node: &mut TestNode) -> Vec<ClientIndex> {
    std::iter::from_fn(|| node.node.poll_readable()).map(|(index, _)| index).collect()
}

#[test]
fn announced_bytes_hold_back_no_upload() {
    let mut node = node_with_free_memory(16, &[]);
    for number in 0..20 {
        begin_upload(&mut node, &number.to_string(), 1000);
        assert!(!is_unread(&mut node, &number.to_string()));
    }
}

#[test]
fn beyond_their_budget_all_uploads_but_one_wait_briefly() {
    for (free_mb, must_wait) in [(24, true), (500, false)] {
        let mut node = node_with_free_memory(free_mb, &[]);
        begin_burst(&mut node);
        begin_upload(&mut node, "new", 1000);
        assert_eq!(["0", "new"].map(|client| is_unread(&mut node, client)), [must_wait; 2]);
        assert_eq!(node.ask("SET small v"), "OK");
        // No upload makes progress meanwhile.
        for _ in 0..50 {
            node.advance_ms(1);
        }
        assert_eq!(resumed(&mut node).len(), if must_wait { 2 } else { 0 });
        assert!(!is_unread(&mut node, "new"));
    }
}

#[test]
fn an_upload_that_has_fully_arrived_never_stays_in_its_socket() {
    for is_reported in [true, false] {
        let mut node = node_with_free_memory(24, &[]);
        begin_burst(&mut node);
        let rest = begin_upload(&mut node, "new", 1000);
        // This one becomes exempt.
        assert!(is_unread(&mut node, "0"));
        node.host.unread_bytes.set(MB);
        assert!(is_unread(&mut node, "new"));
        node.host.unread_bytes.set(rest.len());
        // An I/O thread does not report the input of a paused connection.
        if !is_reported {
            node.turn();
            assert!(resumed(&mut node).contains(&node.client("new")));
        }
        assert!(!is_unread(&mut node, "new"));
    }
}

#[test]
fn an_upload_is_read_while_writers_wait_and_keeps_its_place_among_them() {
    let (mut node, _) = slowly_evicting_cache();
    node.ask("CONFIG SET process-memory-limit 1gb");
    node.send("grower", b"AUTH other x\r\nSETRANGE large 1000000 v\r\nSET other v\r\n");
    let upload = set("key", 200_000);
    let (head, rest) = upload.split_at(1000);
    node.send("writer", head);
    assert!(!is_unread(&mut node, "writer"));
    node.send("deleter", b"DEL key\r\n");
    assert_eq!(node.read("deleter").as_deref(), Some("(int) 0"), "an incomplete request holds back nothing");
    node.send("writer", rest);
    node.send("deleter", b"DEL key\r\n");
    assert_eq!(node.read("writer"), None);
    assert_eq!(await_reply(&mut node, "deleter"), "(int) 1");
}

#[test]
fn uploads_that_never_wait_starve_no_other() {
    let mut node = node_with_free_memory(24, &[("maxmemory-policy", "allkeys-lru")]);
    begin_burst(&mut node);
    assert!(is_unread(&mut node, "0"));
    let upload = set("key", 100_000);
    // The debt of the burst takes 131 ms.
    for _ in 0..200 {
        node.send("busy", &upload[..1000]);
        node.send("busy", &upload[1000..]);
        node.advance_ms(1);
    }
    assert!(!is_unread(&mut node, "0"));
}

#[test]
fn an_upload_that_has_arrived_keeps_its_place_in_the_queue_of_an_overloaded_server() {
    let mut node = TestNode::new(&[]);
    let [writer, deleter] = ["writer", "deleter"].map(|client| node.client(client));
    node.node.server.overload.is_scheduling = true;
    let upload = set("key", 100_000);
    let (head, rest) = upload.split_at(65_536);
    node.node.receive(writer, head);
    assert!(!node.node.pause_reading(writer));
    node.node.receive(writer, rest);
    node.node.receive(deleter, b"DEL key\r\n");
    assert_eq!(await_reply(&mut node, "deleter"), "(int) 1");
}

#[test]
fn a_large_upload_gets_its_turn_although_smaller_ones_take_all_credit() {
    for do_connections_arrive in [false, true] {
        let mut node = node_with_free_memory(24, &[("maxmemory-policy", "allkeys-lru")]);
        begin_upload(&mut node, "large", 1000);
        begin_burst(&mut node);
        // One upload becomes exempt, and another takes the credit that this frees.
        assert!(is_unread(&mut node, "13"));
        node.turn();
        begin_upload(&mut node, "14", MB);
        assert!(is_unread(&mut node, "large"));
        let mut client_count = 15;
        let has_turn = (0..1000).any(|elapsed_ms| {
            if do_connections_arrive && elapsed_ms % 25 == 0 {
                begin_upload(&mut node, &client_count.to_string(), 2000);
                client_count += 1;
            }
            for number in 0..client_count {
                is_unread(&mut node, &number.to_string());
            }
            node.advance_ms(1);
            resumed(&mut node).contains(&node.client("large"))
        });
        assert!(has_turn);
    }
}

#[test]
fn an_excess_closes_only_the_clients_that_it_needs() {
    let mut node = node_with_free_memory(500, &[("maxmemory", "1"), ("working-memory", "16mb")]);
    let clients: Vec<String> = (0..60).map(|number| number.to_string()).collect();
    for client in &clients {
        begin_upload(&mut node, client, 3 * MB);
    }
    // Relief aims at 928 MB, and closes clients above 992 MB.
    for resident_mb in [980, 1000] {
        node.host.resident_overhead.set(Some(resident_mb * MB - alloc::used_memory()));
        node.node.server.memory.probe.above = 0;
        node.turn();
    }
    let closed_count = clients.iter().filter(|client| !node.is_connected(client)).count();
    assert!((23..=25).contains(&closed_count), "{closed_count} clients");
}

#[test]
fn a_stalled_upload_is_not_closed() {
    let mut node = node_with_free_memory(24, &[]);
    begin_upload(&mut node, "stalled", 1000);
    begin_burst(&mut node);
    for _ in 0..40 {
        is_unread(&mut node, "0");
        node.advance_ms(500);
    }
    assert!(node.is_connected("stalled"));
}

#[test]
fn a_waiting_upload_is_not_idle() {
    let mut node = node_with_free_memory(24, &[("timeout", "1")]);
    begin_burst(&mut node);
    let _freeing = node.node.server.keyspace.ledger().charge(Account::LazyFree, 4 * MB);
    node.advance_ms(200);
    assert!(is_unread(&mut node, "0"));
    for _ in 0..10 {
        for number in 1..14 {
            node.send(&number.to_string(), b"v");
        }
        node.advance_ms(500);
    }
    assert!(node.is_connected("0"));
}

#[test]
fn the_memory_of_the_kernel_counts_toward_the_limit() {
    for (kernel_mb, evicts) in [(10, false), (21, true)] {
        let mut node = TestNode::new(&[("maxmemory-policy", "allkeys-lru"), ("process-memory-limit", "64mb")]);
        fill(&mut node);
        node.host.resident_overhead.set(Some(40 * MB - alloc::used_memory()));
        node.host.kernel_bytes.set(kernel_mb * MB);
        node.advance_ms(200);
        assert_eq!(node.node.server.keyspace.stats.evicted_keys > 0, evicts);
    }
}

#[test]
fn a_muted_reply_keeps_its_length_for_the_command() {
    let pending = |mode: &str| {
        let mut node = TestNode::new(&[]);
        node.ask("EVAL \"for i = 1, 900 do redis.call('XADD', 's', '1-'..i, 'f', string.rep('v', 1000)) end\" 0");
        node.ask("XGROUP CREATE s g 0");
        node.send(
            "reader",
            format!("CLIENT REPLY {mode}\r\nXREADGROUP GROUP g c MAXSIZE 400000 STREAMS s >\r\n").as_bytes(),
        );
        node.ask("XPENDING s g")
    };
    assert_eq!(pending("SKIP"), pending("ON"));
}

#[test]
fn a_long_reply_of_a_script_matches_its_header_although_a_weak_table_shrinks() {
    let mut node = TestNode::new(&[]);
    let script = "local long = string.rep('x', 600000) local all = {long, long, long} local kept = {} \
                  for i = 4, 50000 do kept[i] = {ok = 'a'} all[i] = kept[i] end \
                  return setmetatable(all, {__mode = 'v'})";
    node.send("a", &[encode(&[b"EVAL".to_vec(), script.into(), b"0".to_vec()]), b"ECHO end\r\n".to_vec()].concat());
    await_reply(&mut node, "a");
    assert_eq!(await_reply(&mut node, "a"), "end");
}

#[test]
fn an_upload_that_can_never_fit_is_discarded_and_refused() {
    alloc::count_from(0);
    let mut node = TestNode::new(&[("process-memory-limit", "16mb")]);
    let request = [&b"MULTI\r\n"[..], &set("huge", 20 * MB), b"EXEC\r\n", &set("large", MB)].concat();
    let before = alloc::used_memory();
    for part in request.chunks(100_000) {
        node.send("writer", part);
        assert!(alloc::used_memory() < before + 3 * MB);
    }
    let replies: Vec<String> = std::iter::from_fn(|| node.read("writer")).collect();
    assert!(replies[1].contains("OOM the request is too large") && replies[2].contains("EXECABORT"), "{replies:?}");
    assert_eq!((replies[3].as_str(), node.ask("DBSIZE").as_str()), ("OK", "(int) 1"));
}

#[test]
fn watched_names_are_working_memory() {
    alloc::count_from(0);
    let mut node = TestNode::new(&[("maxmemory", "100mb")]);
    let before = data(&node);
    for name in 0..1000 {
        node.ask(&format!("WATCH {name:01000}"));
    }
    assert!(data(&node).abs_diff(before) < 200_000, "{before}, {}", data(&node));
    node.ask("UNWATCH");
    node.advance_ms(2000);
    assert!(node.node.server.memory_usage().bytes_of(Account::Connections) < 100_000);
}

#[test]
fn large_client_state_and_scripts_are_refused_only_in_a_tight_process() {
    let prefixed = "CLIENT TRACKING ON BCAST PREFIX {}";
    for template in ["WATCH {}", "SUBSCRIBE {}", prefixed, "HIMPORT PREPARE {} f", "SCRIPT LOAD --{}"] {
        for (free_mb, is_refused) in [(12, true), (500, false)] {
            let lines = [("maxmemory", "9mb"), ("maxmemory-policy", "allkeys-lru"), ("working-memory", "4mb")];
            let mut node = node_with_free_memory(free_mb, &lines);
            fill(&mut node);
            let has_refused = (0..200).any(|number| {
                let reply = node.ask(&template.replace("{}", &format!("{number:030000}")));
                node.advance_ms(100);
                reply.contains("OOM no memory is left")
            });
            assert_eq!(has_refused, is_refused, "{template}");
            if is_refused {
                assert!(node.node.server.keyspace.total_keys() > 20_000, "{template}");
                node.send("modest", b"WATCH key\r\n");
                assert_eq!(node.read("modest").as_deref(), Some("OK"));
            }
            if is_refused && template.starts_with("WATCH") {
                node.send("a", b"MULTI\r\nPING\r\nEXEC\r\n");
                assert_eq!(node.read_raw("a"), b"+OK\r\n+QUEUED\r\n*-1\r\n");
            }
        }
    }
}

/// A replica within its margin, with gaps in its pages. A pass of defragmentation takes hundreds of turns.
fn fragmented_replica(lines: &[(&str, &str)]) -> TestNode {
    const SNAPSHOT: &[u8] = b"REDIS0010\xff\0\0\0\0\0\0\0\0";
    let mut node = TestNode::new(lines);
    let header = format!("+FULLRESYNC {} 0\r\n${}\r\n", "a".repeat(40), SNAPSHOT.len());
    node.replicate_script(&[header.as_bytes(), SNAPSHOT]);
    receive(&mut node, &(0..30_000).flat_map(|key| set(&key.to_string(), 100)).collect::<Vec<u8>>());
    node.advance_ms(2000);
    assert_eq!(node.ask("DBSIZE"), "(int) 30000");
    node.host.tick_us.set(100);
    node.host.resident_overhead.set(Some(61 * MB - alloc::used_memory()));
    node.host.gap_bytes.set(10 * MB);
    node.ask("CONFIG SET process-memory-limit 64mb");
    node
}

fn receive(node: &mut TestNode, stream: &[u8]) {
    let link = node.node.server.replication.master.as_ref().and_then(|master| master.link).expect("a link");
    node.node.link_received(link, stream);
    node.turn();
}

#[test]
fn a_replica_holds_its_stream_back_for_defragmentation_but_only_briefly() {
    let mut node = fragmented_replica(&[]);
    let offset = node.node.server.replication.offset();
    receive(&mut node, &set("new", 10));
    assert_eq!(node.ask("EXISTS new"), "(int) 0");
    assert_eq!(node.node.server.replication.offset(), offset);
    *node.host.clock_us.borrow_mut() += 100_000;
    node.turn();
    assert_eq!(node.ask("EXISTS new"), "(int) 1");
    assert!(node.node.server.keyspace.defrag.running_percent > 0);

    let mut node = fragmented_replica(&[("activedefrag", "no")]);
    receive(&mut node, &set("new", 10));
    assert_eq!(node.ask("EXISTS new"), "(int) 1");
}

#[test]
fn a_replica_holds_its_stream_back_for_a_snapshot_only_near_its_limit() {
    for (limit, is_held) in [("64mb", true), ("1gb", false)] {
        let mut node = fragmented_replica(&[("activedefrag", "no"), ("working-memory", "4mb")]);
        node.ask(&format!("CONFIG SET process-memory-limit {limit}"));
        node.host.holds_jobs.set(true);
        assert_eq!(node.ask("BGSAVE"), "Background saving started");
        let backlog = node.node.server.keyspace.ledger().charge(Account::Snapshots, 4 * MB - 1000);
        node.turn();
        receive(&mut node, &set("new", 10));
        assert_eq!(node.ask("EXISTS new") == "(int) 0", is_held, "{limit}");
        drop(backlog);
        node.host.holds_jobs.set(false);
        node.finish_snapshot();
        node.turn();
        assert_eq!(node.ask("EXISTS new"), "(int) 1", "{limit}");
    }
}

#[test]
fn a_replica_applies_its_held_stream_before_a_promotion() {
    for promotion in ["REPLICAOF NO ONE\r\n", "MULTI\r\nSLAVEOF NO ONE\r\nEXEC\r\n"] {
        let mut node = fragmented_replica(&[]);
        receive(&mut node, &(0..500).flat_map(|key| set(&format!("new:{key}"), 10)).collect::<Vec<u8>>());
        assert_eq!(node.ask("DBSIZE"), "(int) 30000");
        node.send("sentinel", promotion.as_bytes());
        assert!(!node.node.server.is_replica());
        assert_eq!(node.ask("DBSIZE"), "(int) 30500");
    }
}

#[test]
fn a_replica_applies_what_it_held_for_lazy_freeing_before_a_promotion() {
    let mut node = fragmented_replica(&[("activedefrag", "no")]);
    let freeing = node.node.server.keyspace.ledger().charge(Account::LazyFree, 4 * MB);
    receive(&mut node, &set("first", 10));
    receive(&mut node, &(0..2000).flat_map(|key| set(&format!("new:{key}"), 10)).collect::<Vec<u8>>());
    assert_eq!(node.ask("DBSIZE"), "(int) 30000");
    assert!(node.node.sleep_us(node.node.server.now.mono) > 0);
    drop(freeing);
    node.turn();
    assert_eq!(node.ask("EXISTS first new:1999"), "(int) 1");
    node.send("sentinel", b"REPLICAOF NO ONE\r\n");
    assert_eq!(node.ask("DBSIZE"), "(int) 32001");
}

#[test]
fn a_replica_applies_its_held_stream_before_a_promotion_by_a_renamed_command() {
    for promotion in ["promote NO ONE\r\n", "MULTI\r\npromote NO ONE\r\ncommit\r\n"] {
        let mut node = fragmented_replica(&[]);
        assert!(node.node.server.commands.rename(b"replicaof", b"promote"));
        assert!(node.node.server.commands.rename(b"exec", b"commit"));
        receive(&mut node, &(0..500).flat_map(|key| set(&format!("new:{key}"), 10)).collect::<Vec<u8>>());
        assert_eq!(node.ask("DBSIZE"), "(int) 30000");
        node.send("sentinel", promotion.as_bytes());
        assert!(!node.node.server.is_replica());
        assert_eq!(node.ask("DBSIZE"), "(int) 30500");
    }
}

/// Leaves the process just below its limit, with nothing to evict.
fn make_critical(node: &mut TestNode) {
    node.host.resident_overhead.set(Some(1020 * MB - alloc::used_memory()));
    node.ask("CONFIG SET maxmemory 1");
    node.advance_ms(200);
}

#[test]
fn a_critical_process_refuses_exactly_the_requests_that_add_memory() {
    let mut node = node_with_free_memory(500, &[]);
    make_critical(&mut node);
    let now_s = node.node.server.now.unix().0 / 1000;
    for (request, is_refused) in [
        ("EXPIRE key 10", true),
        ("EXPIRE key 0", false),
        (&format!("EXPIREAT key {now_s}"), false),
        (&format!("EXPIREAT key {}", now_s + 1), true),
        ("GETEX key px 10", true),
        ("GETEX key PXAT 1", false),
        ("GETEX ex", false),
        ("HEXPIRE key 10 FIELDS 1 field", true),
        ("HEXPIRE key 0 FIELDS 1 field", false),
        ("HPEXPIREAT key 5000 FIELDS 1 field", false),
        ("HGETEX key EX 10 FIELDS 1 field", true),
        ("HGETEX key FIELDS 1 field EX 10", true),
        ("HGETEX key FIELDS 1 ex", false),
        ("SPEXPIRE key 5001 MEMBERS 1 member", true),
        ("XREADGROUP GROUP group consumer STREAMS key >", true),
        ("XREADGROUP GROUP noack consumer STREAMS key >", true),
        ("XREADGROUP GROUP group > STREAMS key 0", false),
        ("XREADGROUP GROUP group consumer NOACK STREAMS key >", false),
        ("XCLAIM key group consumer 0 1-1 FORCE", true),
        ("XCLAIM key group force 0 1-1", false),
        ("XNACK key group FAIL IDS 1 1-1 FORCE", true),
        ("XNACK key force FAIL IDS 1 1-1", false),
        ("VSETATTR key element {}", true),
        ("VSETATTR key element \"\"", false),
        ("JSON.DEL key", false),
        ("RENAME key longer", true),
        ("RENAME key new", false),
        ("SMOVE key other member", true),
        ("FT.ALIASADD alias index", true),
    ] {
        let reply = node.ask(request);
        assert_eq!(reply.contains("OOM"), is_refused, "{request}: {reply}");
    }
}

/// The writes without the flag `denyoom` that add no memory, or at most the name of a stream's consumer.
const ADD_NOTHING: &str = "ardel ardelrange arseek bless|clear blmpop blpop brpop bzmpop bzpopmax bzpopmin \
    cache.invalidate cache.purge cache.release cf.compact cf.del cluster|flushslot del delex delifeq flushall flushdb \
    ft.aliasdel ft.dictdel ft.drop ft.dropindex ft.sugdel function|delete function|flush getdel hdel hgetdel hpersist \
    json.arrpop json.arrtrim json.clear json.del json.forget json.numincrby json.nummultby json.numpowby lmpop lpop \
    lrem ltrim migrate move persist phdel phpathdel rpop spersist spop srem swapdb trimslots ts.del ts.deleterule \
    unlink vrem xack xackdel xautoclaim xcfgset xdel xdelex xgroup|delconsumer xgroup|destroy xgroup|setid xtrim zmpop \
    zpopmax zpopmin zrem zremrangebylex zremrangebyrank zremrangebyscore";

#[test]
fn every_write_declares_whether_it_adds_memory() {
    let node = TestNode::new(&[]);
    let undeclared = node.node.server.commands.iter().map(|(_, entry)| entry).filter(|entry| {
        let info = entry.info();
        info.flags.has(Flags::WRITE) && !info.flags.has(Flags::DENYOOM) && info.growth.is_none() && !info.is_internal
    });
    let mut names: Vec<&str> = undeclared.map(|entry| entry.full_name.as_str()).collect();
    names.sort_unstable();
    assert_eq!(names.join(" "), ADD_NOTHING);
}

#[test]
fn a_critical_process_refuses_a_transaction_that_was_queued_before_and_adds_memory() {
    for (request, is_refused) in [("HEXPIRE key 10 FIELDS 1 field", true), ("HDEL key field", false)] {
        let mut node = node_with_free_memory(500, &[]);
        node.send("writer", format!("MULTI\r\n{request}\r\n").as_bytes());
        while node.read("writer").is_some() {}
        make_critical(&mut node);
        node.send("writer", b"EXEC\r\n");
        let reply = await_reply(&mut node, "writer");
        assert_eq!(reply.contains("OOM"), is_refused, "{request}: {reply}");
    }
}
