//! Writes whose result depends on the server that has executed them: a replay must yield the data of that server.

use std::path::Path;

use russet_core::base::disk::{MemoryDisk, read_all};

use crate::runner::{TestNode, encode};

const AOF: &str = "appendonlydir/appendonly.aof.1.incr.aof";
const APPENDONLY: &[(&str, &str)] = &[("appendonly", "yes")];

/// The last five have different results in Redis 8.12 and in Russet 0.9.
const WRITES: &[&str] = &[
    "SADD from lasting expiring both",
    "SPEXPIREAT from 4000000000000 MEMBERS 2 expiring both",
    "SADD to lasting expiring both",
    "SPEXPIREAT to 5000000000000 MEMBERS 1 lasting",
    "MSET blessed v replaced v plain v",
    "BLESS SET blessed NO-EVICT",
    "BLESS SET replaced NO-EVICT",
    "SMOVE from to lasting",
    "SMOVE from to expiring",
    "SUNIONSTORE union from to",
    "COPY blessed copy",
    "COPY plain replaced REPLACE",
];
const PROBES: [&str; 5] = [
    "SMEMBERS from",
    "SPEXPIRETIME to MEMBERS 2 lasting expiring",
    "SPEXPIRETIME union MEMBERS 1 both",
    "BLESS GET copy",
    "BLESS GET replaced",
];
const CURRENT: [&str; 5] = ["[both]", "[(int) -1 (int) 4000000000000]", "[(int) 4000000000000]", "[NO-EVICT]", "[]"];
const LEGACY: [&str; 5] = ["[both]", "[(int) 5000000000000 (int) -1]", "[(int) -1]", "[]", "[NO-EVICT]"];

/// With `SMALL_NODES`, the first node of this stream has two pending entries.
const PARTLY_ACKNOWLEDGED: &[&str] = &[
    "XADD s 1 f v",
    "XADD s 2 f v",
    "XADD s 3 f v",
    "XADD s 4 f v",
    "XADD s 5 f v",
    "XGROUP CREATE s g 5",
    "XCLAIM s g c 0 1 2 TIME 5 RETRYCOUNT 1 FORCE JUSTID",
];
const SMALL_NODES: &[(&str, &str)] = &[("appendonly", "yes"), ("stream-node-max-entries", "3")];
const TRIMS: [&str; 2] = ["XTRIM s MAXLEN 3 ACKED", "XADD s ACKED MAXLEN 4 6 f v"];
const RANGE: &str = "XRANGE s 3 5";
const TRIMMED_FULLY: &str = "[[5-0 [f v]]]";
const TRIMMED_EARLY: &str = "[[4-0 [f v]] [5-0 [f v]]]";

/// The files that precede an incremental file.
struct Layout {
    /// The base, if it has RDB data.
    base: Option<&'static [u8]>,
    has_offsets: bool,
}

const REDIS_SNAPSHOT: &[u8] = b"REDIS0017\xfa\x09redis-ver\x068.12.2\xff\0\0\0\0\0\0\0\0";
const REDIS_8_10_SNAPSHOT: &[u8] = b"REDIS0014\xfa\x09redis-ver\x068.10.2\xff\0\0\0\0\0\0\0\0";
const RUSSET_SNAPSHOT: &[u8] = b"REDIS0011\xfa\x09redis-ver\x068.12.0\xfa\x0bbegan-empty\0\xff\0\0\0\0\0\0\0\0";
const RUSSET_SNAPSHOT_WITH_FEATURES: &[u8] =
    b"REDIS0017\xfa\x09redis-ver\x068.12.0\xfa\x0frusset-features\x0cblessed-keys\xff\0\0\0\0\0\0\0\0";
const REDIS: Layout = Layout { base: Some(REDIS_SNAPSHOT), has_offsets: true };
const RUSSET: Layout = Layout { base: Some(RUSSET_SNAPSHOT), has_offsets: false };

/// The replies to `REPLCONF version`.
const REDIS_REFUSAL: &str = "-ERR Unrecognized REPLCONF option: version";
const RUSSET_REPLY: &str = "+OK";

#[test]
fn an_aof_is_replayed_with_the_results_of_its_server() {
    let cases = [
        (REDIS, CURRENT),
        // Russet keeps the offsets of a manifest of Redis, also when it rewrites the base.
        (Layout { base: None, has_offsets: true }, LEGACY),
        (RUSSET, LEGACY),
        (Layout { base: None, has_offsets: false }, LEGACY),
        // A backup has offsets.
        (Layout { base: Some(RUSSET_SNAPSHOT), has_offsets: true }, LEGACY),
        (Layout { base: Some(RUSSET_SNAPSHOT_WITH_FEATURES), has_offsets: true }, LEGACY),
    ];
    for (number, (layout, expected)) in cases.into_iter().enumerate() {
        assert_eq!(probe(&mut load(&layout, &stream_of(WRITES))), expected, "case {number}");
    }
}

#[test]
fn clients_get_the_current_results_after_a_legacy_aof_and_propagate_them_for_every_reader() {
    let (history, writes) = WRITES.split_at(WRITES.len() - 5);
    let mut node = load(&RUSSET, &stream_of(history));
    for write in writes {
        node.ask(write);
    }
    assert_eq!(probe(&mut node), CURRENT);
    assert_every_reader_gets(&node, CURRENT);
}

#[test]
fn a_write_with_one_result_is_propagated_unchanged() {
    let writes = [
        "SADD from a b c",
        "SPEXPIREAT from 4000000000000 MEMBERS 2 a b",
        "SMOVE from to a",
        "SUNIONSTORE union from to",
        "SMOVE union to a",
        "SADD other b",
        "SINTERSTORE both from other",
        "COPY from copy",
    ];
    let mut node = TestNode::new(APPENDONLY);
    for write in writes {
        node.ask(write);
    }
    assert_eq!(node.commands_of(AOF)[1..], writes);
}

#[test]
fn the_blessing_of_a_copy_is_propagated_in_the_database_of_the_copy() {
    let mut node = TestNode::new(APPENDONLY);
    for write in ["SET k v", "BLESS SET k NO-EVICT", "COPY k copy DB 1"] {
        node.ask(write);
    }
    let mut restarted = TestNode::start_on(node.host.disk.after_kill(), APPENDONLY);
    restarted.ask("SELECT 1");
    assert_eq!(restarted.ask("BLESS GET copy"), "[NO-EVICT]");
}

#[test]
fn a_stream_is_replayed_with_the_results_of_its_master() {
    let redis = redis_reply("8.12.2");
    for (reply, snapshot, expected) in
        [(redis.as_str(), REDIS_SNAPSHOT, CURRENT), (RUSSET_REPLY, RUSSET_SNAPSHOT, LEGACY)]
    {
        let mut replica = TestNode::new(APPENDONLY);
        follow(&mut replica, 1, reply, &[&full_sync(snapshot), &stream_of(WRITES)]);
        assert_eq!(probe(&mut replica), expected);
        assert_every_reader_gets(&replica, expected);
    }
}

#[test]
fn a_replica_notices_that_redis_has_replaced_its_master() {
    let mut replica = TestNode::new(&[]);
    follow(&mut replica, 1, RUSSET_REPLY, &[&full_sync(RUSSET_SNAPSHOT)]);
    follow(&mut replica, 2, &redis_reply("8.12.2"), &[b"+CONTINUE\r\n", &stream_of(WRITES)]);
    assert_eq!(probe(&mut replica), CURRENT);

    follow(&mut replica, 3, RUSSET_REPLY, &[&full_sync(RUSSET_SNAPSHOT), &stream_of(WRITES)]);
    assert_eq!(probe(&mut replica), LEGACY);
}

#[test]
fn a_replica_asks_the_successor_of_redis_which_results_it_has() {
    for (reply, expected) in [("+CONTINUE\r\n", LEGACY), ("+CONTINUE redis-stream\r\n", CURRENT)] {
        let mut replica = TestNode::new(&[]);
        follow(&mut replica, 1, &redis_reply("8.12.2"), &[&full_sync(REDIS_SNAPSHOT)]);
        follow(&mut replica, 2, RUSSET_REPLY, &[reply.as_bytes(), &stream_of(WRITES)]);
        assert_eq!(probe(&mut replica), expected, "{reply}");
    }
}

#[test]
fn a_stream_that_russet_forwards_from_redis_keeps_its_results() {
    let mut forwarder = TestNode::new(&[]);
    follow(&mut forwarder, 1, &redis_reply("8.12.2"), &[&full_sync(REDIS_SNAPSHOT)]);
    assert_eq!(forwarder.ask("SAVE"), "OK");
    let snapshot = read_all(&forwarder.host.disk, Path::new("dump.rdb")).expect("the snapshot");

    let mut replica = TestNode::new(&[]);
    follow(&mut replica, 1, RUSSET_REPLY, &[&full_sync(&snapshot), &stream_of(WRITES)]);
    assert_eq!(probe(&mut replica), CURRENT);
}

#[test]
fn a_trim_of_acknowledged_entries_is_replayed_with_the_result_of_its_server() {
    for trim in TRIMS {
        let writes = stream_of(&[PARTLY_ACKNOWLEDGED, &[trim]].concat());
        let cases = [("8.12.2", REDIS_SNAPSHOT, TRIMMED_FULLY), ("8.10.2", REDIS_8_10_SNAPSHOT, TRIMMED_EARLY)];
        for (version, snapshot, expected) in cases {
            let layout = Layout { base: Some(snapshot), has_offsets: true };
            let mut loaded = TestNode::start_on(disk_with(&layout, &writes), SMALL_NODES);
            assert_eq!(loaded.ask(RANGE), expected, "{trim}");

            let mut replica = TestNode::new(SMALL_NODES);
            follow(&mut replica, 1, &redis_reply(version), &[&full_sync(snapshot), &writes]);
            assert_eq!(replica.ask(RANGE), expected, "{trim}");
            let mut restarted = TestNode::start_on(replica.host.disk.after_kill(), SMALL_NODES);
            assert_eq!(restarted.ask(RANGE), expected, "{trim}");
        }
    }
}

#[test]
fn a_partial_resync_has_the_results_of_the_new_masters_version() {
    let refusal = format!("{REDIS_REFUSAL}\r\n-ERR unknown command 'HELLO'\r\n+OK");
    let cases = [
        (REDIS_8_10_SNAPSHOT, redis_reply("8.10.2"), TRIMMED_EARLY),
        (REDIS_8_10_SNAPSHOT, redis_reply("8.12.2"), TRIMMED_FULLY),
        (REDIS_8_10_SNAPSHOT, redis_reply("10.0.0"), TRIMMED_FULLY),
        (REDIS_SNAPSHOT, redis_reply("8.2.3"), TRIMMED_EARLY),
        (REDIS_8_10_SNAPSHOT, refusal.clone(), TRIMMED_EARLY),
        (REDIS_SNAPSHOT, refusal.clone(), TRIMMED_FULLY),
    ];
    for (number, (snapshot, reply, expected)) in cases.into_iter().enumerate() {
        let mut replica = TestNode::new(SMALL_NODES);
        follow(&mut replica, 1, &refusal, &[&full_sync(snapshot), &stream_of(PARTLY_ACKNOWLEDGED)]);
        follow(&mut replica, 2, &reply, &[b"+CONTINUE\r\n", &stream_of(&TRIMS[..1])]);
        assert_eq!(replica.ask(RANGE), expected, "case {number}");
    }
}

#[test]
fn a_replayed_sort_accepts_an_empty_number() {
    let mut node = load(&RUSSET, &stream_of(&["RPUSH l 1  -1", "SORT l STORE sorted"]));
    assert_eq!(node.ask("LRANGE sorted 0 -1"), "[-1 \"\" 1]");
}

#[test]
fn a_replayed_expiry_may_exceed_the_limit_for_clients() {
    let mut node = load(&RUSSET, &stream_of(&["SADD s m", "SPEXPIREAT s 70368744177664 MEMBERS 1 m"]));
    assert_eq!(node.ask("SPEXPIRETIME s MEMBERS 1 m"), "[(int) 70368744177664]");
}

#[test]
fn a_replay_restores_a_pending_entry_whose_message_is_deleted() {
    const RESTORE: &str = "XCLAIM x g c 0 1-1 TIME 5 RETRYCOUNT 3 JUSTID FORCE";
    const DROP: &str = "XCLAIM x g c 0 1-1 TIME 5 RETRYCOUNT 3 FORCE JUSTID LASTID 1-1";
    const PENDING: &str = "[(int) 1 1-1 1-1 [[c 1]]]";
    let stream = stream_of(&["XADD x 1-1 f 1", "XGROUP CREATE x g 1-1", "XDEL x 1-1"]);
    let pending_after =
        |claims: &[&str]| load(&RUSSET, &[&stream[..], &stream_of(claims)].concat()).ask("XPENDING x g");
    assert_eq!(pending_after(&[RESTORE]), PENDING);
    assert!(pending_after(&[RESTORE, DROP]).starts_with("[(int) 0 "));
    assert!(pending_after(&[DROP]).starts_with("[(int) 0 "));

    let mut master = load(&RUSSET, &stream);
    assert_eq!(master.ask(RESTORE), "[]");
    assert!(master.ask("XPENDING x g").starts_with("[(int) 0 "));

    let mut replica = TestNode::new(APPENDONLY);
    follow(&mut replica, 1, RUSSET_REPLY, &[&full_sync(RUSSET_SNAPSHOT), &stream, &stream_of(&[RESTORE])]);
    assert_eq!(replica.ask("XPENDING x g"), PENDING);
    assert_eq!(TestNode::start_on(replica.host.disk.after_kill(), APPENDONLY).ask("XPENDING x g"), PENDING);
}

fn probe(node: &mut TestNode) -> [String; 5] {
    PROBES.map(|request| node.ask(request))
}

fn stream_of(writes: &[&str]) -> Vec<u8> {
    writes.iter().flat_map(|line| encode(&line.split(' ').map(Vec::from).collect::<Vec<_>>())).collect()
}

/// Starts a node on an AOF whose incremental file has these commands.
fn load(layout: &Layout, commands: &[u8]) -> TestNode {
    TestNode::start_on(disk_with(layout, commands), APPENDONLY)
}

fn disk_with(layout: &Layout, commands: &[u8]) -> MemoryDisk {
    let offsets = if layout.has_offsets { " startoffset 0" } else { "" };
    let manifest = format!("file base seq 1 type b\nfile appendonly.aof.1.incr.aof seq 1 type i{offsets}\n");
    let disk = MemoryDisk::default();
    disk.put(Path::new("appendonlydir/appendonly.aof.manifest"), manifest.as_bytes());
    disk.put(Path::new("appendonlydir/base"), layout.base.unwrap_or_default());
    disk.put(Path::new(AOF), commands);
    disk
}

/// Checks that the node's last incremental file yields the same data under the current and the legacy results.
fn assert_every_reader_gets(node: &TestNode, expected: [&str; 5]) {
    let read = |name: &str| read_all(&node.host.disk, &Path::new("appendonlydir").join(name)).expect("a file");
    let manifest = String::from_utf8(read("appendonly.aof.manifest")).expect("a manifest");
    let name = manifest.lines().last().and_then(|line| line.split(' ').nth(1)).expect("an incremental file");
    for layout in [REDIS, RUSSET] {
        assert_eq!(probe(&mut load(&layout, &read(name))), expected);
    }
}

fn full_sync(snapshot: &[u8]) -> Vec<u8> {
    [format!("+FULLRESYNC {} 0\r\n${}\r\n", "a".repeat(40), snapshot.len()).as_bytes(), snapshot].concat()
}

/// The replies of Redis to `REPLCONF version`, and to the requests by which the replica then learns its version.
fn redis_reply(version: &str) -> String {
    let server = format!("$6\r\nserver\r\n$5\r\nredis\r\n$7\r\nversion\r\n${}\r\n{version}\r\n", version.len());
    let modules = "$7\r\nmodules\r\n*1\r\n*4\r\n$4\r\npath\r\n$0\r\n\r\n$4\r\nargs\r\n*1\r\n$3\r\n9.5\r\n";
    format!("{REDIS_REFUSAL}\r\n*6\r\n{server}{modules}+OK")
}

fn follow(replica: &mut TestNode, port: u16, reply: &str, script: &[&[u8]]) {
    replica.replicate_from(port, reply, script);
    assert!(replica.ask("INFO replication").contains("master_link_status:up"));
}
