//! Files and propagation. `timeseries.rdb` was saved by Redis Stack 7.4 after the requests of `sample`.

use std::path::Path;

use russet_core::base::disk::{MemoryDisk, read_all};

use crate::runner::TestNode;

const DEBUG: (&str, &str) = ("enable-debug-command", "yes");
const AGGREGATORS: &str = "min max sum avg count first last range std.p std.s var.p var.s twa";

fn sample() -> Vec<String> {
    let mut requests = vec!["TS.CREATE a CHUNK_SIZE 64 DUPLICATE_POLICY LAST IGNORE 1 0.5 LABELS x 1".to_owned()];
    for name in AGGREGATORS.split(' ') {
        requests.push(format!("TS.CREATE {name} RETENTION 5000 ENCODING UNCOMPRESSED LABELS x 1"));
        requests.push(format!("TS.CREATERULE a {name} AGGREGATION {name} 100 7"));
    }
    requests.extend((1..60).map(|n| format!("TS.ADD a {} {}.25", n * n / 4 + n * 2, n * 37 % 23)));
    requests.extend(["FT.SUGADD s Hello 1.5 PAYLOAD p", "FT.SUGADD s help 2"].map(str::to_owned));
    requests
}

fn node_after(config: &[(&str, &str)], requests: &[impl AsRef<str>]) -> TestNode {
    let mut node = TestNode::new(config);
    for request in requests.iter() {
        assert!(!node.ask(request.as_ref()).contains("(error)"), "{}", request.as_ref());
    }
    node
}

fn start_with_file(rdb: &[u8]) -> TestNode {
    let disk = MemoryDisk::default();
    disk.put(Path::new("dump.rdb"), rdb);
    TestNode::start_on(disk, &[DEBUG])
}

#[test]
fn a_file_of_redis_continues_like_the_same_requests() {
    let mut nodes = [start_with_file(include_bytes!("../../../data/timeseries.rdb")), node_after(&[], &sample())];
    for request in [
        "TS.ADD a 990 3",
        "TS.ADD a 2000 1",
        "TS.MRANGE - + LATEST FILTER x=1",
        "FT.SUGGET s he WITHSCORES WITHPAYLOADS",
    ] {
        assert_eq!(nodes[0].ask(request), nodes[1].ask(request));
    }
}

#[test]
fn every_stored_form_keeps_the_data_whatever_the_settings_of_its_reader() {
    let redis_8_writes =
        ["TS.ADD nan * 1", "TS.CREATERULE a nan AGGREGATION countnan 9", "TS.ADD a 3000 nan", "TS.INCRBY n 2"];
    let requests =
        [sample(), redis_8_writes.map(str::to_owned).into(), vec!["TS.MADD a * 1 none 1 1 n 1 x".to_owned()]].concat();
    for (rewrites, preamble) in [(false, "yes"), (true, "yes"), (true, "no")] {
        let config = [DEBUG, ("appendonly", "yes"), ("aof-use-rdb-preamble", preamble)];
        let mut node = node_after(
            &config,
            &[
                "CONFIG SET ts-compaction-policy sum:1s:0m ts-chunk-size-bytes 128",
                "TS.ADD auto 1 1",
                "CONFIG SET ts-compaction-policy '' ts-duplicate-policy sum",
                "TS.ADD sums 1 1",
                "TS.ADD sums 1 2",
                "TS.MADD sums 2 1 sums 2 3 sums 3 1",
                "CONFIG SET ts-duplicate-policy block",
            ],
        );
        for request in requests.iter() {
            drop(node.ask(request));
        }
        if rewrites {
            node.ask("BGREWRITEAOF");
            node.finish_snapshot();
        }
        let digest = node.ask("DEBUG DIGEST");
        node.advance_ms(10);
        node.ask("CONFIG SET ts-compaction-policy max:1h:0m ts-chunk-size-bytes 64 ts-encoding uncompressed");
        for reload in ["DEBUG LOADAOF", "DEBUG RELOAD"] {
            assert_eq!(
                (node.ask(reload), node.ask("DEBUG DIGEST")),
                ("OK".to_owned(), digest.clone()),
                "{reload}, {preamble}"
            );
        }
    }
}

#[test]
fn a_snapshot_keeps_the_state_of_its_start() {
    let mut node = node_after(&[DEBUG], &sample());
    let digest = node.ask("DEBUG DIGEST");
    node.send("b", b"BGSAVE\r\nTS.ADD a 5 9\r\nTS.DEL a 100 600\r\nTS.ADD a 9000 1\r\nFT.SUGDEL s help\r\n");
    node.finish_snapshot();
    assert_ne!(node.ask("DEBUG DIGEST"), digest);
    let file = read_all(&node.host.disk, Path::new("dump.rdb")).expect("the file");
    assert_eq!(start_with_file(&file).ask("DEBUG DIGEST"), digest);
}

#[test]
fn time_series_and_suggestions_exclude_the_replicas_that_lack_them() {
    for (announced, lacks) in
        [("capa russet", true), ("version 9.1.0", true), ("capa eof", false), ("capa russet capa timeseries", false)]
    {
        for write in ["TS.CREATE k", "TS.ADD k 1 1", "TS.INCRBY k 1", "FT.SUGADD k a 1"] {
            let mut node = TestNode::new(&[]);
            node.send("r", format!("REPLCONF {announced}\r\nPSYNC ? -1\r\n").as_bytes());
            assert_eq!(node.ask(write).contains("a replica whose version lacks them"), lacks, "{announced}: {write}");
            let mut node = node_after(&[], &[write, &format!("REPLCONF {announced}")]);
            node.send("a", b"PSYNC ? -1\r\n");
            assert_eq!(node.read_raw("a").starts_with(b"-NOMASTERLINK"), lacks, "{announced}: {write}");
        }
    }
}
