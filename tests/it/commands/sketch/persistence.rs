//! Files, payloads and propagation. `sketches.rdb` was saved by RedisBloom 8.8 after the requests of `build_sample`.

use std::path::Path;

use russet_core::base::disk::{MemoryDisk, read_all};
use russet_core::storage::alloc;
use russet_data::persistence::rdb::Reader;

use crate::runner::{TestNode, run};

use super::{call, dump, items};

const DEBUG: (&str, &str) = ("enable-debug-command", "yes");
const AOF: (&str, &str) = ("appendonly", "yes");
const SAMPLE: &[u8] = include_bytes!("../../../data/sketches.rdb");

fn start_with_file(rdb: &[u8]) -> TestNode {
    let disk = MemoryDisk::default();
    disk.put(Path::new("dump.rdb"), rdb);
    TestNode::start_on(disk, &[DEBUG])
}

fn ask_all(node: &mut TestNode, requests: &[impl AsRef<str>]) {
    for request in requests {
        let reply = node.ask(request.as_ref());
        assert!(!reply.contains("(error)"), "{}: {reply}", request.as_ref());
    }
}

fn build_sample(node: &mut TestNode) {
    let all = items("item", 0..1000);
    let counted = |count| (0..count).map(|n| format!(" item:{n} {}", n + 1)).collect::<String>();
    let requests = [
        format!("BF.MADD bf {all}"),
        "BF.RESERVE bf-fixed 0.001 2000 NONSCALING".to_owned(),
        format!("BF.MADD bf-fixed {all}"),
        "CF.RESERVE cf 100 EXPANSION 2".to_owned(),
        format!("CF.INSERT cf ITEMS {all}"),
        "CMS.INITBYPROB cms 0.01 0.01".to_owned(),
        format!("CMS.INCRBY cms{}", counted(1000)),
        "TOPK.RESERVE topk 5 50 4 0.9".to_owned(),
        format!("TOPK.INCRBY topk{}", counted(100)),
        "TDIGEST.CREATE tdigest".to_owned(),
        format!("TDIGEST.ADD tdigest {}", all.replace("item:", "")),
    ];
    ask_all(node, &requests);
    ask_all(node, &(0..300).map(|n| format!("CF.DEL cf item:{n}")).collect::<Vec<_>>());
}

/// The id and the tagged fields of a module value, with strings unpacked.
fn fields(value: &[u8]) -> Vec<Vec<u8>> {
    let mut reader = Reader::of_bytes(value);
    let mut fields = vec![reader.number().expect("an id").to_le_bytes().to_vec()];
    loop {
        fields.push(match reader.number().expect("a tag") {
            0 => return fields,
            2 => reader.number().expect("a number").to_le_bytes().to_vec(),
            4 => reader.take(8).expect("a double").to_vec(),
            _ => reader.string().expect("a string"),
        });
    }
}

#[test]
fn a_file_of_redisbloom_gives_the_recorded_answers() {
    let mut node = start_with_file(SAMPLE);
    for (request, hits) in [("BF.MEXISTS bf", 84), ("BF.MEXISTS bf-fixed", 0), ("CF.MEXISTS cf", 373)] {
        let count = |reply: String| reply.matches("(int) 1").count();
        assert_eq!(count(node.ask(&format!("{request} {}", items("other", 0..10_000)))), hits, "{request}");
        assert_eq!(count(node.ask(&format!("{request} {}", items("item", 300..1000)))), 700, "{request}");
    }
    run(
        &mut node,
        "> BF.INFO bf
         [Capacity (int) 1500 Size ... Number of filters (int) 4 Number of items inserted (int) 995 ...]
         > BF.CARD bf-fixed
         (int) 1000
         > CF.DEBUG cf
         ... items:700 deletes:50 filters:4 ...
         > CMS.QUERY cms item:0 item:999 other:0
         [(int) 608 (int) 2390 (int) 1009]
         > TOPK.LIST topk WITHCOUNT
         [item:99 (int) 99 item:98 (int) 99 item:96 (int) 97 item:93 (int) 94 item:92 (int) 93]
         > TDIGEST.QUANTILE tdigest 0.01 0.5 0.99
         [9.5 499.5 989.5]
         > TDIGEST.INFO tdigest
         [... Merged nodes (int) 42 ...]",
    );
}

#[test]
fn the_same_requests_give_the_same_payloads_as_in_redisbloom() {
    let mut node = TestNode::new(&[]);
    build_sample(&mut node);
    for key in ["bf", "bf-fixed", "cf", "cms", "tdigest"] {
        let head = [&[7, key.len() as u8], key.as_bytes()].concat();
        let start = SAMPLE.windows(head.len()).position(|bytes| bytes == head).expect("the key") + head.len();
        assert!(fields(&dump(&mut node, key)[1..]) == fields(&SAMPLE[start..]), "{key}");
    }
    // Decay is random, so only the accuracy of a top-k list can be compared.
    let list = node.ask("TOPK.LIST topk");
    assert_eq!(list.matches("item:9").count() + list.matches("item:8").count(), 5, "{list}");
}

#[test]
fn values_survive_reload_copy_and_restore() {
    let mut node = TestNode::new(&[DEBUG]);
    build_sample(&mut node);
    let large = ["BF.INSERT sparse CAPACITY 900000 ITEMS a b", "CMS.INITBYDIM dense 20000 1"];
    ask_all(&mut node, &large);
    ask_all(&mut node, &[r#"TOPK.INCRBY topk "" 500 "a\x00b" 600"#, r#"CF.INSERT digits CAPACITY 4 ITEMS a"#]);
    ask_all(&mut node, &[r#"CF.LOADCHUNK digits 5 1234"#]);
    let counts: String = (0..30_000u64).map(|n| format!(" {n} {}", n * 2_654_435_761 % 100_000_007)).collect();
    ask_all(&mut node, &[format!("CMS.INCRBY dense{counts}")]);
    assert!(dump(&mut node, "sparse").len() < 20_000, "a sparse filter is compressed");
    for key in ["bf", "cf", "cms", "topk", "tdigest", "sparse", "dense", "digits"] {
        let (digest, payload) = (node.ask(&format!("DEBUG DIGEST-VALUE {key}")), dump(&mut node, key));
        assert_eq!(call(&mut node, &[b"RESTORE", b"restored", b"0", &payload, b"REPLACE"]), "OK");
        assert_eq!(node.ask(&format!("COPY {key} copied REPLACE")), "(int) 1");
        for other in ["restored", "copied"] {
            assert_eq!(node.ask(&format!("DEBUG DIGEST-VALUE {other}")), digest, "{key} {other}");
        }
    }
    let digest = node.ask("DEBUG DIGEST");
    assert_eq!(node.ask("DEBUG RELOAD"), "OK");
    assert_eq!(node.ask("DEBUG DIGEST"), digest);
    assert!(node.ask("TOPK.LIST topk").starts_with(r#"["a\x00b" "" "#));
    ask_all(&mut node, &["CF.DEL cf item:999"]);
    assert_ne!(node.ask("DEBUG DIGEST"), digest);
}

/// A replica executes the same commands after the same kind of snapshot.
#[test]
fn an_aof_replays_identically_under_other_settings() {
    let others = [("bf-error-rate", "0.2"), ("bf-expansion-factor", "0"), ("cf-bucket-size", "9")];
    let replay = [&others[..], &[AOF, DEBUG, ("cf-max-expansions", "1")]].concat();
    for preamble in ["yes", "no"] {
        let mut node = TestNode::new(&[AOF, DEBUG, ("aof-use-rdb-preamble", preamble)]);
        build_sample(&mut node);
        ask_all(&mut node, &["BF.INSERT large CAPACITY 900000 ITEMS a b c", "CF.RESERVE empty 10", "BGREWRITEAOF"]);
        node.finish_snapshot();
        for round in 0..8 {
            let some = items("more", round * 50..round * 50 + 100);
            let requests = [
                format!("BF.ADD single{round} a"),
                format!("BF.MADD new {some}"),
                format!("CF.ADDNX single{round}c a"),
                format!("CF.INSERTNX newc CAPACITY 16 ITEMS {}", items("more", round * 9..round * 9 + 20)),
                format!("TOPK.ADD topk {some} {some}"),
                format!("TOPK.INCRBY topk heavy{round} 300"),
                format!("TDIGEST.ADD tdigest {}", some.replace("more:", "")),
                "TDIGEST.QUANTILE tdigest 0.5".to_owned(),
                "TDIGEST.MERGE merged 1 tdigest".to_owned(),
                "CF.COMPACT cf".to_owned(),
            ];
            ask_all(&mut node, &requests);
        }
        let mut restarted = TestNode::start_on(node.host.disk.after_kill(), &replay);
        assert_eq!(restarted.ask("DEBUG DIGEST"), node.ask("DEBUG DIGEST"), "preamble {preamble}");
    }
}

#[test]
fn writes_during_a_snapshot_neither_copy_the_filter_nor_reach_the_file() {
    let mut node = TestNode::new(&[DEBUG]);
    ask_all(&mut node, &["BF.INSERT b CAPACITY 3000000 ITEMS before"]);
    let digest = node.ask("DEBUG DIGEST");
    node.host.holds_jobs.set(true);
    ask_all(&mut node, &["BGSAVE"]);
    let (added, before) = (items("during", 0..2000), alloc::thread_balance());
    ask_all(&mut node, &[format!("BF.MADD b {added}")]);
    let grown = alloc::thread_balance() - before;
    assert!(grown < 1_000_000, "{grown} bytes for a filter of 4 MB");
    node.host.holds_jobs.set(false);
    node.finish_snapshot();
    let file = read_all(&node.host.disk, Path::new("dump.rdb")).expect("the file");
    assert_eq!(start_with_file(&file).ask("DEBUG DIGEST"), digest);
    ask_all(&mut node, &[format!("BF.MADD b {}", items("after", 0..10))]);
    assert!(!node.ask(&format!("BF.MEXISTS b before {added}")).contains("(int) 0"));
}

#[test]
fn restore_names_an_unknown_module_type() {
    let mut node = TestNode::new(&[]);
    let payload = |id: u64| [&[7, 0x81][..], &id.to_be_bytes(), &[0, 10, 0], &[0; 8]].concat();
    for (id, named) in [
        (0x4d20_c1f9_360f_1063, "'TSDB-TYPE' (encoding version 99)"),
        (0x3016_e5a2_89be_f805, "'MBbloom--' (encoding version 5)"),
    ] {
        assert_eq!(
            call(&mut node, &[b"RESTORE", b"k", b"0", &payload(id)]),
            format!("(error) ERR Bad data format: the module type {named} is not supported")
        );
    }
}
