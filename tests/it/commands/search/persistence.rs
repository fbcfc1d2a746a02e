//! Definitions in snapshots and the AOF.

use std::path::Path;

use russet_core::base::disk::MemoryDisk;

use crate::runner::{TestNode, encode};

use super::{CREATE, DEBUG, ask, count, fill};

const EDITS: [&str; 10] = [
    "FT.CREATE new PREFIX 1 new: LANGUAGE_FIELD l PAYLOAD_FIELD p SCHEMA t TEXT",
    "FT.ALTER new SCHEMA ADD v VECTOR SVS-VAMANA 10 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2 GRAPH_MAX_DEGREE 9 COMPRESSION LVQ8",
    "FT.SYNUPDATE new group boy child",
    "FT.DICTADD words one two three",
    "FT.DICTDEL words two",
    "FT.CREATE dropped PREFIX 1 temp: SCHEMA f TEXT",
    "HSET temp:1 f x",
    "FT.DROPINDEX dropped DD",
    "FT.ALTER idx SCHEMA ADD title TEXT WEIGHT 2 SORTABLE embedding VECTOR HNSW 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2",
    "FT.ALIASADD alias idx",
];

fn assert_restarts_identically(node: &mut TestNode, config: &[(&str, &str)]) {
    let mut restarted = TestNode::start_on(node.host.disk.after_kill(), config);
    assert_eq!(restarted.node.server.keyspace.indexes.catalog(), node.node.server.keyspace.indexes.catalog());
    assert_eq!((count(&mut restarted, "@color:{red}"), restarted.ask("DBSIZE")), (1000, "(int) 2000".to_owned()));
}

fn node_with_edits(config: &[(&str, &str)]) -> TestNode {
    let mut node = TestNode::new(config);
    node.ask(CREATE);
    fill(&mut node, 2000);
    for request in EDITS.iter() {
        assert!(!node.ask(request).starts_with("(error)"), "{request}");
    }
    node
}

#[test]
fn a_snapshot_restores_the_indexes() {
    let mut node = node_with_edits(&[DEBUG]);
    assert_eq!(node.ask("DEBUG RELOAD"), "OK");
    assert!(!node.node.server.keyspace.indexes.is_backfilling());
    assert_eq!(ask(&mut node, "FT.SEARCH alias * LIMIT 0 0"), "[(int) 2000]");
    assert_restarts_identically(&mut node, &[]);
}

#[test]
fn an_aof_restores_the_indexes_before_and_after_a_rewrite() {
    for preamble in ["yes", "no"] {
        let config = [("appendonly", "yes"), ("aof-use-rdb-preamble", preamble)];
        let mut node = node_with_edits(&config);
        assert_restarts_identically(&mut node, &config);
        node.ask("BGREWRITEAOF");
        node.finish_snapshot();
        assert_restarts_identically(&mut node, &config);
    }
}

#[test]
fn search_extensions_are_refused_while_a_replica_lacks_them() {
    let vamana = "FT.CREATE v SCHEMA v VECTOR SVS-VAMANA 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2";
    let writes = ["FT.SYNUPDATE idx g a", "FT.DICTADD d a", "FT.CREATE p PAYLOAD_FIELD p SCHEMA t TEXT", vamana];
    for (capa, refused) in [("russet", &writes[..]), ("eof", &[vamana]), ("redis-8.12", &[])] {
        let mut node = TestNode::new(&[]);
        node.send("r", format!("REPLCONF capa eof capa {capa}\r\nPSYNC ? -1\r\n").as_bytes());
        assert_eq!(node.ask(CREATE), "OK");
        for write in writes {
            assert_eq!(node.ask(write).contains("whose version lacks it"), refused.contains(&write), "{capa}: {write}");
        }
    }
    let mut node = TestNode::new(&[]);
    node.ask("FT.DICTADD d a");
    node.ask("REPLCONF capa eof capa russet");
    assert!(node.ask("PSYNC ? -1").contains("lacks (FT.DICTADD)"));
}

#[test]
fn deletions_are_propagated_apart_from_the_drop_unless_the_client_has_a_transaction() {
    let mut node = TestNode::new(&[("appendonly", "yes")]);
    let mut written_by = |requests: &[&str]| {
        node.ask(CREATE);
        fill(&mut node, 1);
        let file = "appendonlydir/appendonly.aof.1.incr.aof";
        let before = node.commands_of(file).len();
        for request in requests.iter() {
            drop(node.ask(request));
        }
        node.commands_of(file).split_off(before)
    };
    assert_eq!(written_by(&["FT.DROPINDEX idx DD"]), ["DEL doc:1", "FT.DROPINDEX idx"]);
    assert_eq!(
        written_by(&["MULTI", "FT.DROPINDEX idx DD", "EXEC"]),
        ["MULTI", "DEL doc:1", "FT.DROPINDEX idx", "EXEC"]
    );
}

#[test]
fn deletions_in_steps_are_propagated_before_the_drop() {
    let mut node = TestNode::new(&[("appendonly", "yes")]);
    node.ask(CREATE);
    fill(&mut node, 1000);
    let file = "appendonlydir/appendonly.aof.1.incr.aof";
    let before = node.commands_of(file).len();
    assert_eq!(ask(&mut node, "FT.DROPINDEX idx DD"), "OK");
    let expected: Vec<_> = (1..=1000).map(|n| format!("DEL doc:{n}")).chain(["FT.DROPINDEX idx".into()]).collect();
    assert_eq!(node.commands_of(file)[before..], expected);
}

#[test]
fn a_cluster_node_propagates_the_commands_of_a_redis_shard() {
    let config = [("appendonly", "yes"), ("cluster-enabled", "yes")];
    let mut node = TestNode::new(&config);
    assert_eq!(node.ask("CLUSTER ADDSLOTSRANGE 0 16383"), "OK");
    (0..30).for_each(|_| node.advance_ms(100));
    for (request, propagated) in [
        ("FT.CREATE idx SCHEMA f TAG", "_FT._CREATEIFNX idx "),
        ("FT.CREATE other SCHEMA f TAG", "_FT._CREATEIFNX other "),
        ("FT.ALTER idx SCHEMA ADD g TAG", "_FT._ALTERIFNX idx SCHEMA ADD g TAG"),
        ("FT.ALIASADD a idx", "_FT.ALIASUPDATE a idx"),
        ("FT.ALIASADD b idx", "_FT.ALIASUPDATE b idx"),
        ("FT.ALIASDEL a", "_FT._ALIASDELIFX a"),
        ("FT.DROPINDEX other", "_FT._DROPINDEXIFX other"),
    ] {
        assert_eq!(node.ask(request), "OK");
        let commands = node.commands_of("appendonlydir/appendonly.aof.1.incr.aof");
        assert!(commands[commands.len() - 2].starts_with(propagated), "{commands:?}");
    }
    let restarted = TestNode::start_on(node.host.disk.after_kill(), &config);
    assert_eq!(restarted.node.server.keyspace.indexes.catalog(), node.node.server.keyspace.indexes.catalog());
}

#[test]
fn the_commands_that_redis_propagates_are_replayed() {
    for prefix in ["FT.", "_FT."] {
        let lines = [
            "@_CREATEIFNX idx SCHEMA color TAG",
            "@_CREATEIFNX idx SCHEMA color TAG",
            "@_CREATEIFNX other SCHEMA f TAG",
            "HSET doc:1 size 1",
            "@_ALTERIFNX idx SCHEMA ADD size NUMERIC",
            "@_ALTERIFNX idx SCHEMA ADD size NUMERIC",
            "@_ALIASADDIFNX alias idx",
            "@_ALIASDELIFX missing",
            "@_DROPINDEXIFX other _FORCEKEEPDOCS",
            "@_DROPINDEXIFX other _FORCEKEEPDOCS",
        ];
        let words =
            |line: &str| line.replace('@', prefix).split(' ').map(|word| word.as_bytes().to_vec()).collect::<Vec<_>>();
        let disk = MemoryDisk::default();
        disk.put(Path::new("appendonly.aof"), &lines.map(|line| encode(&words(line))).concat());
        let mut node = TestNode::start_on(disk, &[("appendonly", "yes")]);
        assert_eq!(node.ask("FT.SEARCH alias '@size:[1 1]' NOCONTENT"), "[(int) 1 doc:1]");
        assert_eq!(node.ask("FT._LIST"), "[idx]");
        assert_eq!(node.node.server.stats.unexpected_error_replies, 0);
    }
}
