//! Payloads of every encoding version, snapshots and the AOF.

use std::path::Path;

use russet_core::base::disk::{MemoryDisk, read_all};
use russet_data::persistence::rdb::encode::{self, Compression};

use crate::runner::TestNode;

use super::{DEBUG, call, call_raw, joined, node_with};

/// The id of `ReJSON-RL` in version 0.
const ID: u64 = 0x45e2_5238_df91_2c00;

fn number(value: u64) -> Vec<u8> {
    let mut field = vec![2];
    encode::length(&mut field, value);
    field
}

fn string(bytes: &[u8]) -> Vec<u8> {
    let mut field = vec![5];
    encode::string(&mut field, bytes, Compression::None);
    field
}

/// The text of the document that these fields restore, or the error.
fn restored(version: u64, fields: &[Vec<u8>]) -> String {
    let payload = [&[7, 0x81][..], &(ID + version).to_be_bytes(), &fields.concat(), &[0, 10, 0], &[0; 8]].concat();
    let mut node = TestNode::new(&[]);
    match call(&mut node, &[&b"RESTORE"[..], b"k", b"0", &payload]).as_str() {
        "+OK" => call(&mut node, &["JSON.GET", "k"]),
        error => error.to_owned(),
    }
}

#[test]
fn a_payload_equals_that_of_redisjson() {
    const RECORDED: &[u8] = b"\x07\x81\x45\xe2\x52\x38\xdf\x91\x2c\x03\x05\x11{\x22a\x22:[1,2.0,\x22x\x22]}\x00\x0f\x00\xc9\x3d\x2b\x59\xac\x54\x47\x8d";
    const TEXT: &str = r#"{"a":[1,2.0,"x"]}"#;
    let mut node = node_with(TEXT);
    let (dump, value) = (call_raw(&mut node, &["DUMP", "k"]), &RECORDED[..RECORDED.len() - 10]);
    assert!(dump.windows(value.len()).any(|bytes| bytes == value), "{}", dump.escape_ascii());
    assert_eq!(call(&mut node, &[&b"RESTORE"[..], b"restored", b"0", RECORDED]), "+OK");
    assert_eq!(call(&mut node, &["JSON.GET", "restored"]), TEXT);
}

#[test]
fn older_encoding_versions_load() {
    assert_eq!(restored(2, &[string(b"[1]"), number(0)]), "[1]");
    assert_eq!(restored(2, &[string(b"12"), number(1), string(b"index"), string(b"field")]), "12");
    let double = [&[4][..], &1.5f64.to_le_bytes()].concat();
    let object = [number(32), number(1), number(128), string(b"a"), number(64), number(5)];
    let elements =
        [number(1), number(2), string(b"x"), number(4), double, number(8), number(u64::MAX), number(16), string(b"1")];
    assert_eq!(restored(0, &[object.concat(), elements.concat()]), r#"{"a":[null,"x",1.5,-1,true]}"#);
}

/// The inputs follow RFC 8949 and RFC 8746.
#[test]
fn cbor_of_redis_8_8_loads() {
    let cases: [(&[u8], &str); 8] = [
        (b"\xa2\x61b\x83\xf4\xf5\xf6\x61a\x62\xc3\xa9", r#"{"b":[false,true,null],"a":"é"}"#),
        (
            b"\x9f\x17\x19\x03\xe8\x38\x63\x1b\xff\xff\xff\xff\xff\xff\xff\xff\xff",
            "[23,1000,-100,18446744073709551615]",
        ),
        (b"\x83\xf9\xc4\x00\xfa\x47\xc3\x50\x00\xfb\x3f\xf1\x99\x99\x99\x99\x99\x9a", "[-4.0,100000.0,1.1]"),
        (b"\x82\xd8\x40\x42\x01\xff\xd8\x48\x42\x01\xff", "[[1,255],[1,-1]]"),
        (b"\x82\xd8\x45\x42\x00\x80\xd8\x4e\x44\xfe\xff\xff\xff", "[[32768],[-2]]"),
        (b"\xd8\x54\x44\x00\x3e\x00\xc0", "[1.5,-2.0]"),
        (b"\xd8\x55\x44\xcd\xcc\x8c\x3f", "[1.1]"),
        (b"\xda\x00\x01\x00\x00\x42\xc0\x3f", "[1.5]"),
    ];
    for (cbor, text) in cases {
        assert_eq!(restored(4, &[string(cbor)]), text);
    }
}

#[test]
fn malformed_payloads_are_refused() {
    let cbor: [&[u8]; 7] = [
        b"",
        b"\x01\x01",
        b"\x9b\xff\xff\xff\xff\xff\xff\xff\xff",
        b"\x61\xff",
        b"\xf9\x7c\x00",
        b"\xd8\x55\x41\0",
        &[0x81; 50_000],
    ];
    let others = [
        (3, string(b"{")),
        (3, string(&[b'['; 50_000])),
        (1, string(b"1")),
        (0, [number(64), number(1)].concat().repeat(50_000)),
    ];
    for (version, field) in cbor.map(|bytes| (4, string(bytes))).into_iter().chain(others) {
        assert_eq!(restored(version, &[field]), "-ERR Bad data format");
    }
    assert!(restored(5, &[]).contains("'ReJSON-RL' (encoding version 5) is not supported"));
}

#[test]
fn writes_during_a_snapshot_do_not_reach_the_file() {
    let document = format!("[{}]", joined(3000, |n| format!(r#"{{"n":{:?}}}"#, 1.0 / (n + 1) as f64)));
    let mut node = node_with(&document);
    node.host.holds_jobs.set(true);
    node.ask("BGSAVE");
    assert_eq!(node.ask("JSON.DEL k $[?(@.n<0.1)]"), "(int) 2990");
    node.host.holds_jobs.set(false);
    node.finish_snapshot();
    let disk = MemoryDisk::default();
    disk.put(Path::new("dump.rdb"), &read_all(&node.host.disk, Path::new("dump.rdb")).expect("the file"));
    assert!(call(&mut TestNode::start_on(disk, &[]), &["JSON.GET", "k"]) == document);
}

#[test]
fn a_replayed_command_may_have_text_after_its_value_or_a_reply_format() {
    let disk = MemoryDisk::default();
    let requests: [&[&str]; 2] =
        [&["JSON.SET", "k", "$", "[1,2] ignored"], &["JSON.ARRPOP", "k", "FORMAT", "EXPAND", "$"]];
    let encode =
        |argv: &[&str]| crate::runner::encode(&argv.iter().map(|arg| arg.as_bytes().to_vec()).collect::<Vec<_>>());
    disk.put(Path::new("appendonly.aof"), &requests.map(encode).concat());
    assert_eq!(call(&mut TestNode::start_on(disk, &[("appendonly", "yes")]), &["JSON.GET", "k"]), "[1]");
}

#[test]
fn writes_that_redisjson_would_replay_differently_are_rewritten() {
    const FILE: &str = "appendonlydir/appendonly.aof.1.incr.aof";
    let cases: [(&str, &[&str]); 5] = [
        ("JSON.ARRPOP k FORMAT EXPAND $.format", &["JSON.ARRPOP k $.format -1"]),
        ("JSON.ARRPOP k FORMAT STRINGS format 0", &["JSON.ARRPOP k $.format 0"]),
        ("JSON.ARRPOP k FORMAT EXPAND $.missing", &[]),
        ("JSON.MSET k $.a {} k $.a.b 1", &["MULTI", "JSON.MSET k $.a {}", "JSON.MSET k $.a.b 1", "EXEC"]),
        ("JSON.MSET k $.a 1 l $ 2", &["JSON.MSET k $.a 1 l $ 2"]),
    ];
    let config = [DEBUG, ("appendonly", "yes")];
    let mut node = TestNode::new(&config);
    call(&mut node, &["JSON.SET", "k", "$", r#"{"format":[1,2,3]}"#]);
    call(&mut node, &["HELLO", "3"]);
    for (request, expected) in cases {
        let before = node.commands_of(FILE).len();
        call(&mut node, &request.split(' ').collect::<Vec<_>>());
        assert_eq!(node.commands_of(FILE)[before..], *expected, "{request}");
    }
    let mut restarted = TestNode::start_on(node.host.disk.after_kill(), &config);
    assert_eq!(call(&mut restarted, &["JSON.GET", "k"]), r#"{"format":[2],"a":1}"#);
}

#[test]
fn a_deletion_that_empties_the_root_is_propagated_as_del() {
    let mut node = TestNode::new(&[("appendonly", "yes")]);
    for request in ["JSON.SET k $ [1,2]", "JSON.DEL k $[0]", "JSON.DEL k $[0]"] {
        node.ask(request);
    }
    let commands = node.commands_of("appendonlydir/appendonly.aof.1.incr.aof");
    assert_eq!(commands[commands.len() - 2..], ["JSON.DEL k $[0]", "DEL k"]);
}

#[test]
fn the_aof_of_an_older_server_may_refill_an_emptied_root() {
    let disk = MemoryDisk::default();
    let requests = ["JSON.SET k $ [1]", "JSON.DEL k $[0]", "JSON.ARRAPPEND k $ 2"];
    let encode = |line: &str| crate::runner::encode(&line.split(' ').map(Vec::from).collect::<Vec<_>>());
    disk.put(Path::new("appendonly.aof"), &requests.map(encode).concat());
    let mut node = TestNode::start_on(disk, &[("appendonly", "yes")]);
    assert_eq!(call(&mut node, &["JSON.GET", "k"]), "[2]");
    assert_eq!([node.ask("JSON.DEL k $[0]"), node.ask("EXISTS k")], ["(int) 1", "(int) 0"]);
}

/// Requests whose words are separated by spaces.
fn encoded(lines: &[&str]) -> Vec<u8> {
    lines.iter().flat_map(|line| crate::runner::encode(&line.split(' ').map(Vec::from).collect::<Vec<_>>())).collect()
}

/// A document, a write, and its result under the legacy and the current rules.
const REVISED_WRITES: [[&str; 4]; 9] = [
    ["[[1,2],[3]]", "JSON.DEL k $[?(@[*]anyof[1])]", "[[3]]", "[[1,2],[3]]"],
    ["[[[1],[2]],0]", "JSON.DEL k $[?(@[*]anyof[1])]", "[[[1],[2]],0]", "[0]"],
    ["[[[1],[2]]]", "JSON.ARRPOP k FORMAT STRINGS $[?(@[*]sizeof(1))]", "[[[1],[2]]]", "[[[1]]]"],
    ["[[1,2],[[1,2],3,4],0]", "JSON.MSET k $[?(@[*]size(2))] 1 k $[2] 2", "[1,[[1,2],3,4],2]", "[[1,2],1,2]"],
    ["[9223372036854775808]", "JSON.NUMINCRBY k $[0] 1", "[9.223372036854776e18]", "[9223372036854775809]"],
    ["[9223372036854775808,1]", "JSON.DEL k $[?(@>9223372036854775807)]", "[9223372036854775808,1]", "[1]"],
    ["[0]", "JSON.SET k $[0] [0.3] FPHA FP16", "[[0.30004883]]", "[[0.3]]"],
    ["[[[1],[2]]]", "JSON.SET k $[?(@[*]anyof[1])] [0.3] FPHA BF16", "[[[1],[2]]]", "[[0.3]]"],
    ["[1,2]", "JSON.DEL k $[?(@in[1])]", "[2]", "[2]"],
];

#[test]
fn the_aof_of_an_older_server_yields_that_servers_data() {
    for [document, write, legacy, _] in REVISED_WRITES {
        let disk = MemoryDisk::default();
        disk.put(Path::new("appendonly.aof"), &encoded(&[&format!("JSON.SET k $ {document}"), write]));
        let mut node = TestNode::start_on(disk, &[("appendonly", "yes")]);
        assert_eq!(call(&mut node, &["JSON.GET", "k"]), legacy, "{write}");
    }
}

#[test]
fn a_write_that_depends_on_the_rules_is_propagated_as_its_result() {
    for [document, write, _, current] in REVISED_WRITES {
        let config = [("appendonly", "yes")];
        let mut node = TestNode::new(&config);
        call(&mut node, &["JSON.SET", "k", "$", document]);
        call(&mut node, &["HELLO", "3"]);
        call(&mut node, &write.split(' ').collect::<Vec<_>>());
        call(&mut node, &["HELLO", "2"]);
        let mut restarted = TestNode::start_on(node.host.disk.after_kill(), &config);
        assert_eq!([&mut node, &mut restarted].map(|node| call(node, &["JSON.GET", "k"])), [current; 2], "{write}");
    }
}

fn replica_of_script(disk: MemoryDisk, appendonly: &str, script: &[&[u8]]) -> TestNode {
    let mut node = TestNode::start_on(disk, &[("appendonly", appendonly)]);
    node.replicate_script(script);
    node
}

#[test]
fn a_replica_deletes_an_emptied_root_if_its_master_does() {
    for (version, exists) in [("8.0.0", "(int) 0"), ("7.4.1", "(int) 1")] {
        for appendonly in ["no", "yes"] {
            let snapshot = [b"REDIS0011\xfa\x09redis-ver\x05", version.as_bytes(), b"\xff", &[0; 8]].concat();
            let head = format!("+FULLRESYNC {} 0\r\n${}\r\n", "a".repeat(40), snapshot.len());
            let stream = encoded(&["JSON.SET k $ [1]", "JSON.DEL k $[0]", "INCR done"]);
            let mut node = replica_of_script(MemoryDisk::default(), appendonly, &[head.as_bytes(), &snapshot, &stream]);
            assert_eq!([node.ask("GET done"), node.ask("EXISTS k")], ["1", exists], "{version}");
            node.ask("SAVE");
            let mut node = replica_of_script(node.host.disk.after_kill(), appendonly, &[b"+CONTINUE\r\n", &stream]);
            assert_eq!([node.ask("GET done"), node.ask("EXISTS k")], ["2", exists], "{version} {appendonly}");
        }
    }
}

#[test]
fn an_aof_replays_identically() {
    for preamble in ["yes", "no"] {
        let config = [DEBUG, ("appendonly", "yes"), ("aof-use-rdb-preamble", preamble)];
        let mut node = TestNode::new(&config);
        call(
            &mut node,
            &["JSON.SET", "k", "$", &format!(r#"{{"a":1,"r":[{}],"b":2}}"#, joined(999, |n| n.to_string()))],
        );
        node.ask("JSON.SET number $ 12");
        node.ask("BGREWRITEAOF");
        node.finish_snapshot();
        let digest = node.ask("DEBUG DIGEST");
        for request in ["DEL k $.a", "NUMMULTBY k $.r[?(@>9)] 0.1", "ARRPOP k r 5", "MSET l $ [] k $.c 1", "DEL number"]
        {
            assert!(!node.ask(&format!("JSON.{request}")).contains("(error)"), "{request}");
        }
        let mut restarted = TestNode::start_on(node.host.disk.after_kill(), &config);
        assert_eq!(restarted.ask("DEBUG DIGEST"), node.ask("DEBUG DIGEST"), "preamble {preamble}");
        assert_ne!(node.ask("DEBUG DIGEST"), digest);
    }
}
