//! The fuzz targets' drivers on seeded bytes: a short run of each in every test run. With `RUSSET_FUZZ_TIMES=100` it is so many
//! times as long; scripts/fuzz continues from the same samples.

#[path = "../fuzz/drivers.rs"]
mod drivers;

use std::fs;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::path::Path;

use russet_core::base::Rng;
use russet_core::types::sketch::{self, Layered};
use russet_invalidator::source::{Cause, Position};

use crate::commands::redis_8_12_valkey_9_2;
use crate::{environment, node};

/// How often each run is repeated with other seeds.
fn times() -> u64 {
    environment::count("RUSSET_FUZZ_TIMES", 1)
}

fn smoke(driver: fn(&[u8]), rounds: u64) {
    for round in 0..rounds * times() {
        let mut rng = Rng::new(round);
        let len = rng.below(6000) as usize;
        let data: Vec<u8> = (0..len).map(|_| rng.next_u64() as u8).collect();
        driver(&data);
    }
}

/// Runs mutations of valid samples, which reach more code than random bytes. The samples also seed the target's corpus.
fn smoke_changed(target: &str, driver: fn(&[u8]), samples: &[&[u8]], rounds: u64) {
    let source = format!("{}/tests/fuzz/fuzz_targets/{target}.rs", env!("CARGO_MANIFEST_DIR"));
    assert!(Path::new(&source).exists(), "{target} is no fuzz target");
    if let Some(corpus) = std::env::var_os("RUSSET_FUZZ_CORPUS").map(|corpora| Path::new(&corpora).join(target)) {
        fs::create_dir_all(&corpus).expect("a directory");
        for sample in samples {
            let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(sample);
            fs::write(corpus.join(format!("seed-{hash:016x}")), sample).expect("a file");
        }
    }
    for round in 0..rounds * times() {
        let mut rng = Rng::new(round);
        let mut data = samples[rng.below(samples.len() as u64) as usize].to_vec();
        for _ in 0..rng.below(4) {
            let at = rng.below(data.len() as u64 + 1) as usize;
            match rng.below(3) {
                0 if at < data.len() => data[at] = rng.next_u64() as u8,
                1 if at < data.len() => {
                    data.remove(at);
                }
                _ => data.insert(at, rng.next_u64() as u8),
            }
        }
        driver(&data);
    }
}

#[test]
fn a_replication_stream_of_postgresql_has_the_same_keys_in_any_pieces() {
    let message = |parts: &[&[u8]]| {
        let payload = [&b"w"[..], &[0; 24], &parts.concat()].concat();
        [&b"d"[..], &(payload.len() as u32 + 4).to_be_bytes(), &payload].concat()
    };
    let table = &[0, 0, 0, 1];
    let sample = [
        message(&[b"B", &[0; 16], &[0, 0, 0, 99]]),
        message(&[
            b"R",
            table,
            b"public\0t\0f\0\x03",
            b"\x01id\0\0\0\0\x17\0\0\0\0",
            b"\x01name\0\0\0\0\x19\0\0\0\0",
            b"\0token\0\0\0\0\x11\0\0\0\0",
        ]),
        message(&[b"I", table, b"N\0\x03t\0\0\0\x017nt\0\0\0\x04\\x0a"]),
        message(&[b"U", table, b"O\0\x03t\0\0\0\x017t\0\0\0\x03k:An", b"N\0\x03t\0\0\0\x018un"]),
        message(&[b"D", table, b"K\0\x03t\0\0\0\x018nn"]),
        message(&[b"T", table, b"\0", table]),
        message(&[b"C", &[0; 9], &[0, 0, 0, 0, 0, 0, 0, 5], &[0; 8]]),
        [&b"d\0\0\0\x16k"[..], &[0, 0, 0, 0, 0, 0, 0, 9], &[0; 9]].concat(),
    ]
    .concat();
    let (changes, consumed) = drivers::pgoutput::follow(&sample, 1);
    let keys: Vec<String> = changes.keys.iter().map(|key| key.name.escape_ascii().to_string()).collect();
    assert_eq!(keys, ["k:7", "k:-", "k:0a", "k:7", "k:8", "k:k:a", "k:A", "k:8", "k:-"]);
    assert_eq!(
        (changes.purges.len(), changes.reached.map(|position| position.0), consumed),
        (2, Some(9), sample.len())
    );
    smoke_changed("pgoutput", drivers::pgoutput::run, &[&sample], 3000);
}

#[test]
fn the_binlogs_of_mysql_and_mariadb_give_the_same_keys() {
    let files = [&include_bytes!("../data/binlogs/mysql.bin")[..], include_bytes!("../data/binlogs/mariadb.bin")];
    // Four bytes precede the first event.
    let samples = files.map(|file| &file[4..]);
    let composed = "k:0a000000000000000000000000000000:m:-1.50:2024-02-29";
    let expected = ["k:-1", "k:ä", composed, "k:-1", "k:2", "k:ä", composed, "k:3", "k:2", composed];
    for (sample, bookmark_end) in samples.into_iter().zip([":batch:1-4", "0-1-4,7-1-8"]) {
        let (changes, error) = drivers::binlog::follow(sample, Position(0));
        let keys: Vec<_> = changes.keys.iter().map(|key| String::from_utf8_lossy(&key.name)).collect();
        assert_eq!((keys, error), (expected.map(Into::into).to_vec(), None));
        assert_eq!(changes.purges, [(0, Cause::Truncate), (0, Cause::Cascade), (0, Cause::Statement)].into());
        assert!(changes.bookmark.ends_with(bookmark_end), "{}", changes.bookmark);
    }
    smoke_changed("binlog", drivers::binlog::run, &samples, 3000);
}

#[test]
fn lines_of_monitor_are_read_back_exactly() {
    let samples: [&[u8]; 3] = [
        b"1700000000.123456 [0 10.0.0.5:41234] \"SET\" \"a\\\"] \\\"b\" \"\\x00\\r\\n\"\r\n",
        b"+1700000000.123456 [15 [::1]:41234] \"AUTH\" \"(redacted)\"",
        b"\xef\xbb\xbfOK,\x00\xff,,] \"",
    ];
    smoke_changed("monitor_line", drivers::monitor_line::run, &samples, 3000);
}

#[test]
fn replies_of_other_nodes_are_framed_correctly() {
    let samples: [&[u8]; 4] = [
        b"*3\r\n$2\r\nab\r\n*2\r\n:1\r\n$-1\r\n-ERR x\r\n+OK\r\n",
        b">3\r\n%1\r\n+k\r\n~0\r\n|1\r\n+a\r\n#t\r\n,1.5\r\n=5\r\ntxt:\n\r\n",
        b"@12 1 \r\n-MOVED\r\n",
        b"$4\r\n\r\n@\n\r\n",
    ];
    smoke_changed("reply_scanner", drivers::reply_scanner::run, &samples, 3000);
}

#[test]
fn structures_agree_with_their_models() {
    let all: [fn(&[u8]); 13] = [
        drivers::array,
        drivers::listpack,
        drivers::packed,
        drivers::intset,
        drivers::quicklist,
        drivers::dict,
        drivers::zset,
        drivers::table,
        drivers::expiry_index,
        drivers::entry,
        drivers::stream,
        drivers::vectors,
        drivers::sketch::paged_bytes,
    ];
    for driver in all {
        smoke(driver, 40);
    }
}

/// A file as our server writes it, with keys of every encoding.
fn rdb_sample(dialect: &str, compression: &str) -> Vec<u8> {
    let (mut node, host) = node::new(&[("rdb-dialect", dialect), ("rdbcompression", compression), ("save", "")]);
    let connection = russet_node::NewConnection { is_loopback: true, ..Default::default() };
    let (_, index) = node.accept(connection).expect("room for a client");
    let now = russet_core::base::Now { mono: russet_core::base::MonoTime(1_000_000), unix_us: node::EPOCH_US };
    let many = |command: &str, count: usize, element: fn(usize) -> String| {
        (0..count).map(|n| format!("{command} {}\r\n", element(n))).collect::<String>()
    };
    let requests = [
        "SET int 12345\r\nSET text hello PX 100000\r\nSELECT 3\r\nSETBIT bits 3000 1\r\nPFADD hll a b c\r\n".to_owned(),
        "SADD numbers 1 2 300000\r\nSADD set a b 3\r\nRPUSH list 1 two 3\r\n".to_owned(),
        "HSET hash f 1 g two\r\nZADD zset 1 a -inf b 2.5 c\r\nHSET ttls f 1 g 2\r\n".to_owned(),
        "HPEXPIRE ttls 100000 FIELDS 1 f\r\n".to_owned(),
        "SADDEX tags PX 100000 MEMBERS 2 a b\r\nSADD tags c\r\nBLESS SET tags NO-EVICT\r\n".to_owned(),
        many("RPUSH long", 300, |n| format!("element-of-a-long-list-{n}")),
        many("SADD large", 200, |n| format!("m{n}")),
        many("HSET wide", 520, |n| format!("f{n} {n}")),
        many("HPEXPIRE wide 100000 FIELDS 1", 3, |n| format!("f{n}")),
        many("ZADD tree", 200, |n| format!("{n}.5 m{n}")),
        many("XADD stream", 120, |n| format!("{}-1 f {n} g v{n}", n + 1)),
        "XDEL stream 2-1 3-1\r\nXADD stream 200-1 other 1\r\nXGROUP CREATE stream g 0\r\n".to_owned(),
        "XGROUP CREATE stream h 5\r\nXREADGROUP GROUP g c COUNT 5 STREAMS stream >\r\n".to_owned(),
        "XREADGROUP GROUP g d COUNT 5 STREAMS stream >\r\nXGROUP CREATECONSUMER stream g e\r\n".to_owned(),
        "XNACK stream g FAIL IDS 2 5-1 1-1\r\nXADD ids IDMP p 1 * a 1\r\nXADD ids IDMP q 2 * a 1\r\n".to_owned(),
        "VADD vectors VALUES 3 1 2 3 a SETATTR {}\r\nVADD vectors VALUES 3 2 -1 3 b\r\n".to_owned(),
        "VADD vectors VALUES 3 1 2 0 c\r\nVADD short REDUCE 2 VALUES 3 1 2 3 a BIN M 4\r\n".to_owned(),
        "SAVE\r\n".to_owned(),
    ];
    for request in requests {
        node.begin_turn(now);
        node.receive(index, request.as_bytes());
        node.end_turn(&mut |_| {});
    }
    russet_core::base::disk::read_all(&host.disk, Path::new("dump.rdb")).expect("a file was saved")
}

#[test]
fn rdb_files_are_loaded_or_refused_in_bounded_memory() {
    let files = [rdb_sample("redis", "yes"), rdb_sample("redis", "no"), rdb_sample("valkey", "no")];
    let samples: Vec<&[u8]> = files.iter().map(Vec::as_slice).collect();
    smoke_changed("rdb_file", drivers::rdb_file, &samples, 1500);
    smoke_changed(
        "rdb_file",
        drivers::rdb_file,
        &[&redis_8_12_valkey_9_2::zstd_file(), &redis_8_12_valkey_9_2::file_with_commands()],
        3000,
    );
    // Lengths that promise more than there is.
    for head in [&b"REDIS0011\xfb\x81"[..], b"REDIS0011\x00\x81", b"REDIS0011\x02\x01k\x81", b"REDIS0011\x05\x01k\x80"]
    {
        for tail in 0..64 {
            drivers::rdb_file(&[head, &[0x7f; 8][..], &vec![1; tail * 40]].concat());
        }
    }
}

#[test]
fn filters_and_sketches_are_usable_or_refused() {
    let (mut node, _host) = node::new(&[]);
    let connection = russet_node::NewConnection { is_loopback: true, ..Default::default() };
    let (_, index) = node.accept(connection).expect("room for a client");
    node.begin_turn(russet_core::base::Now { mono: russet_core::base::MonoTime(1), unix_us: node::EPOCH_US });
    node.receive(
        index,
        b"BF.INSERT 0 CAPACITY 2 ITEMS a b c\r\nCF.INSERT 1 CAPACITY 4 ITEMS a b c d e f\r\n\
          CMS.INITBYDIM 2 20 2\r\nCMS.INCRBY 2 a 7\r\nTOPK.RESERVE 3 3 2 2 0.9\r\nTOPK.ADD 3 a b a\r\n\
          TDIGEST.CREATE 4 COMPRESSION 2\r\nTDIGEST.ADD 4 1 2 3 4 5 6 7 8 9\r\n",
    );
    node.end_turn(&mut |_| {});
    let db = node.server.keyspace.db(russet_data::keyspace::DbIndex(0));
    let entry = |selector: u8| db.view(&[b'0' + selector]).expect("the key exists");
    for selector in 0..5 {
        let dump = russet_data::persistence::rdb::encode::dump(entry(selector));
        assert_eq!(dump[2..10], drivers::sketch::IDS[usize::from(selector)].to_be_bytes());
        smoke_changed(
            "sketch_payload",
            drivers::sketch::payload,
            &[&[&[selector], &dump[10..dump.len() - 10]].concat()],
            3000,
        );
    }
    let bloom = sketch::read::<sketch::bloom::Bloom>(entry(0)).expect("a Bloom filter").header();
    let cuckoo = sketch::read::<sketch::cuckoo::Cuckoo>(entry(1)).expect("a cuckoo filter").header();
    smoke_changed("sketch_header", drivers::sketch::header, &[&bloom, &cuckoo], 6000);
}

#[test]
fn search_definitions_records_and_requests_are_usable_or_refused() {
    let definitions = [
        "i ON JSON PREFIX 2 a b LANGUAGE german STOPWORDS 1 x SCHEMA $.t AS t TEXT WEIGHT 2 SORTABLE $.c[*] AS c TAG",
        "i SCORE 0.5 SCHEMA v VECTOR HNSW 8 TYPE FLOAT16 DIM 4 DISTANCE_METRIC IP M 4 n NUMERIC INDEXMISSING g GEO",
        "i LANGUAGE_FIELD l PAYLOAD_FIELD p SCHEMA v VECTOR SVS-VAMANA 10 TYPE FLOAT32 DIM 4 DISTANCE_METRIC IP COMPRESSION LeanVec4x8 REDUCE 2",
    ];
    let definitions = definitions.map(|words| words.replace(' ', "\n"));
    smoke_changed(
        "search_definition",
        drivers::search::definition,
        &definitions.each_ref().map(String::as_bytes),
        3000,
    );
    smoke_changed("search_record", drivers::search::record, &[include_bytes!("../data/search_record.bin")], 4000);
    let requests = [
        "(a|b*) -@c:{x\\ y|*z} ~\"p q\"=>{$weight:2} ismissing(@c)\nSORTBY\nt\nDESC\nRETURN\n3\nn\nAS\nm\nDIALECT\n2",
        "(@n:[(1 +inf] @g:[1 2 3 km])=>[KNN $k @v $v AS d]\nPARAMS\n4\nk\n3\nv\nabcd\nLIMIT\n1\n5\nDIALECT\n2",
        "*\nLOAD\n1\n@n\nAPPLY\nsubstr(upper(@t),1,-2)\nAS\nu\nFILTER\n@n^2%3>=1&&!exists(@t)\nSORTBY\n2\n@u\nASC",
        "*\nGROUPBY\n1\n@c\nREDUCE\nQUANTILE\n2\n@n\n0.5\nREDUCE\nCOUNT\n0\nAS\nk\0\x01\x01\x01\x01\x01\x01\x01\x01",
        "*\nSCORER\nBM25STD.NORM\nADDSCORES\nGROUPBY\n0\nREDUCE\nCOLLECT\n9\nFIELDS\n1\n@t\nSORTBY\n1\n@n\nLIMIT\n1\n2",
    ];
    smoke_changed("search_request", drivers::search::request, &requests.map(str::as_bytes), 6000);
}

#[test]
fn hybrid_searches_spell_checks_and_catalog_files_are_usable_or_refused() {
    let requests: [&[u8]; 5] = [
        b"SEARCH\na\nVSIM\n@v\nabcd\nEXPLAINSCORE\0\x02\x01\0\x01\x1f\x1b\0\0\0\x03k\0\0\x02doc-id-1\0\x02score-01\0\xff\xff\xff\0\0\0\0",
        b"SEARCH\n@c:{x}\nYIELD_SCORE_AS\ns\nVSIM\n@v\n$v\nKNN\n2\nK\n3\nFILTER\n1\nb\nCOMBINE\nLINEAR\n4\nALPHA\n1\nBETA\n2\nPARAMS\n2\nv\nabcd",
        b"HYBRID\nLIMITED\nQUERY\nSEARCH\n*\nVSIM\n@v\nabcd\nRANGE\n2\nRADIUS\n1\nCOMBINE\nRRF\n2\nWINDOW\n5\nGROUPBY\n1\n@c",
        b"ward \"a b\"\nDISTANCE\n2\nTERMS\nINCLUDE\nd\0\x03\x01\x01\x01\x01\0\x01a\x01\0",
        b"((x y)=>{$slop:1} -@c:{z*} @n:[1 2] %f%)=>[KNN 1 @v $v]\nPARAMS\n2\nv\nabcd\nDIALECT\n2",
    ];
    smoke_changed("search_evaluation", drivers::search::evaluation, &requests, 6000);
    let mut node = crate::runner::TestNode::new(&[]);
    node.ask("FT.CREATE i PAYLOAD_FIELD p SCHEMA v VECTOR SVS-VAMANA 6 TYPE FLOAT32 DIM 4 DISTANCE_METRIC IP");
    for request in ["FT.SYNUPDATE i g a b", "FT.DICTADD d a b", "SAVE"].iter() {
        drop(node.ask(request));
    }
    let file = russet_core::base::disk::read_all(&node.host.disk, "dump.rdb".as_ref()).expect("a file");
    let start = file.windows(14).position(|name| name == b"search-vector-").expect("an AUX field") - 2;
    smoke_changed("search_catalog_file", drivers::search::catalog_file, &[&file[start..]], 4000);
}

#[test]
fn json_texts_payloads_and_paths_are_usable_or_refused() {
    let long = format!(r#"{{"a":[{}1],"b":"{}","a":{{}}}}"#, "1,".repeat(300), "x".repeat(4090));
    let texts = [br#"{"a":[1,-2.5e3,"\u00e9\n",null,true],"b":{"a":18446744073709551615}}"#, long.as_bytes()];
    smoke_changed("json_text", drivers::json::text, &texts, 2000);
    let payloads: [&[u8]; 4] = [
        b"\x00\x02\x20\x02\x01\x02\x40\x80\x05\x01a\x02\x40\x40\x02\x02\x02\x08\x02\x07\x02\x10\x05\x011",
        b"\x02\x05\x03[1]\x02\x01\x05\x01i\x05\x01f",
        b"\x04\xa2\x61b\x9f\xf4\x38\x63\xf9\xc4\x00\xff\x61a\xfa\x47\xc3\x50\x00",
        b"\x04\x83\xd8\x54\x44\x00\x3e\x00\xc0\xd8\x4e\x44\xfe\xff\xff\xff\xd8\x55\x44\xcd\xcc\x8c\x3f",
    ];
    smoke_changed("json_payload", drivers::json::payload, &payloads, 4000);
    let paths: [&[u8]; 7] = [
        b"$..*",
        b".b['a','c'][-1:9:2][0,0]",
        b"$..a..[?(@.b < 0 || !(@ in [1,'x']) && @ size 2)]",
        b"$.*[?@ =~ '(?i)^T.{2}']",
        b"$.b.c[?@ subsetof $.a && -@[0] * 2 % 3 != 1]",
        b"$.b.keys().append(concat($.b.a, 'y'), $..b).index(-1).last()",
        b"($.b.c[1].stddev() + length($.a)) / $..b.count()",
    ];
    smoke_changed("json_path", drivers::json::path, &paths, 3000);
}

/// Five entries, a group of four consumers, two entries that were given back.
const STREAM: &[u8] = b"\x1b\x01\x10\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\x01\xc3;@D\x11D\x00\x00\x00\
    \x1e\x00\x05\x01\x00\x01\x01\x01\x81a\x02\x00\x01\x02 \n@\x0c\x00\x04 \t\x00\x01 \t\x00\x02`\t@\x15\x00\x03`\t\x00\x03 \x13\
    \x00\x04 \x01@\x17\x02\x00\x01\x05 \t\x00\xff\x05\x05\x01\x01\x01\x00\x00\x05\x01\x01g\x05\x01\x05\x04\x00\x00\x00\x00\x00\
    \x00\x00\x02\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\x00\x04\x00\x00\x00\x00\x00\x00\x00\x03\x00\x00\
    \x00\x00\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\x00\x81\x7f\xff\xff\xff\xff\xff\xff\xff\x00\x00\x00\x00\x00\x00\x00\x04\
    \x00\x00\x00\x00\x00\x00\x00\x01\xb7\xae\xb5\xfd\xa1\x01\x00\x00\x05\x00\x00\x00\x00\x00\x00\x00\x05\x00\x00\x00\x00\x00\x00\
    \x00\x01\xb7\xae\xb5\xfd\xa1\x01\x00\x00\x02\x04\x01c\x03\xae\xb5\xfd\xa1\x01\x00\x00\x03\xae\xb5\xfd\xa1\x01\x00\x00\x00\
    \x02c2\xb7\xae\xb5\xfd\xa1\x01\x00\x00\xac\xae\xb5\xfd\xa1\x01\x00\x00\x02\x00\x00\x00\x00\x00\x00\x00\x04\x00\x00\x00\x00\x00\
    \x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\x05\x00\x00\x00\x00\x00\x00\x00\x01\x02c3\xc8\xae\xb5\xfd\xa1\x01\x00\x00\xc8\xae\
    \xb5\xfd\xa1\x01\x00\x00\x00\x02c4\xd7\xae\xb5\xfd\xa1\x01\x00\x00\xd7\xae\xb5\xfd\xa1\x01\x00\x00\x00\x02\x00\x00\x00\x00\x00\
    \x00\x00\x02\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00\x00\x00\x00\x00\x03\x00\x00\x00\x00\x00\x00\x00\x01@d@d\x00\x00\x00";
/// Three elements with their graph, as Redis 8.10 dumps them.
const VECTORS: &[u8] =
    b"\x07\x81\xbd\xe7-\xa2\xbb\x1e\xb4\x00\x02\x03\x02\x03\x02D\x01\x02\x02\x05\x02e2\x05\x00\x05\x03\x7f*\xd6\
    \x02\x0e\x02\x03\x02\x80\x01\x00\x00\x02\x02\x02\x02\x08\x02\x02\x02\x01\x02\x81>\x07\x87\x98\x00\x00\x00\
    \x01\x02\x00\x02\x04\x02\x00\x02\x00\x02\x04\x02\x00\x02\x81?g\x8f\x8a@TC\x95\x05\x02e1\x05\x02{}\x05\x03\
    \x7f@\xc0\x02\x08\x02\x02\x02\x80\x01\x00\x00\x00\x02\x02\x02\x08\x02\x01\x02\x03\x02\x81=[\x0c\xf0\x00\x00\
    \x00\x00\x02\x81?Q\x05\xeb@\x1c\xc4q\x05\x02e0\x05\x00\x05\x03\x7f\x7f\x81\x02\x08\x02\x01\x02\x80\x01\x00\
    \x00\x00\x02\x02\x02\x08\x02\x02\x02\x03\x02\x81>\x07\x87\x98\x00\x00\x00\x01\x02\x81?\x13\xcd:?\xdd\xb3\xd7\
    \x00";
/// Three entries, and who added them.
const STREAM_IDS: &[u8] = b"\x1b\x01\x10\x00\x00\x01\xa1\xfd\xb9\xa4<\x00\x00\x00\x00\x00\x00\x00\x00\xc3'0\x110\x00\x00\x00\x14\
    \x00\x03\x01\x00\x01\x01\x01\x81a\x02\x00\x01\x02 \n@\x0c\x00\x04 \t\x00\x05\xe0\x00\t\x00\t\x80\t\x01\x01\xff\x03\x81\x00\x00\
    \x01\xa1\xfd\xb9\xa4E\x00\x81\x00\x00\x01\xa1\xfd\xb9\xa4<\x00\x00\x00\x03\x00@d@d\x02\x01a\x01\x01z\x81\x00\x00\x01\xa1\xfd\
    \xb9\xa4A\x00\x01p\x02\x01b\x81\x00\x00\x01\xa1\xfd\xb9\xa4<\x00\x01a\x81\x00\x00\x01\xa1\xfd\xb9\xa4E\x00\x03\x00";

#[test]
fn parsers_accept_or_refuse_any_input() {
    let requests: [&[u8]; 4] = [
        b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$5\r\nhello\r\n",
        b"SET k \"a\\x41\" 'b'\r\n",
        b"*2\r\n$3\r\nGET\r\n$40000\r\nabc",
        b"*-1\r\n*0\r\n\r\nPING\r\n",
    ];
    smoke_changed("request_parser", drivers::request_parser, &requests, 30_000);
    let payloads: [&[u8]; 13] = [
        b"\x00\x05hello",
        b"\x05\x02\x01a\x00\x00\x00\x00\x00\x00\xf0?\x01b\x00\x00\x00\x00\x00\x00\x00@",
        b"\x04\x01\x01f\x01v",
        b"\x0b\x0c\x02\x00\x00\x00\x02\x00\x00\x00\x01\x00\x02\x00",
        b"\x14\x0f\x0f\x00\x00\x00\x02\x00\x81a\x02\x81b\x02\x05\x01\xff",
        b"\x12\x01\x02\x0b\x0b\x00\x00\x00\x02\x00\x01\x01\x02\x01\xff",
        STREAM,
        STREAM_IDS,
        VECTORS,
        b"\x15\x00\x00\x00\x00\x00\x00\x00\x00\x00\x01\x01g\x05\x01\x05\x00\x00",
        b"\x1c\x03\x01\x08\x03\x01\x01\x00\x00\x00\x00\x00\x00\x00\x04\x02\x00\x00\x00\x00\x00\x00\x04@\x05\x03\x04text",
        b"\x1d\x00\x0c\x0c\x00\x00\x00\x02\x00\x81a\x02\x01\x01\xff\x0d\x0d\x00\x00\x00\x03\x00\x00\x01\x01\x01\x02\x01\xff",
        b"\x1f\x00\x0c\x0c\x00\x00\x00\x02\x00\x81a\x02\x01\x01\xff\x01x\x01y",
    ];
    smoke_changed("dump_payload", drivers::dump_payload, &payloads, 60_000);
    smoke_changed("dump_payload", drivers::dump_payload, &redis_8_12_valkey_9_2::VALUES, 6000);
    let packed: [&[u8]; 2] =
        [b"\x0b\x00\x00\x00\x02\x00\x01\x01\x02\x01\xff", b"\x02\x00\x00\x00\x02\x00\x00\x00\x01\x00\x02\x00"];
    smoke_changed("packed_bytes", drivers::packed_bytes, &packed, 30_000);
    smoke(drivers::glob_pattern, 300);
    let expressions: [&[u8]; 3] =
        [br"^(foo|bar)[0-9]{3,5}\w+$ foo123x", br"(?i:a[[:alpha:]b-d]*?)\x41|\Q.\E", br"\<a{2}.(b?c){1,20}\>"];
    smoke_changed("posix_regex", drivers::posix_regex, &expressions, 5000);
    let manifests: [&[u8]; 2] = [
        b"file a.1.base.rdb seq 1 type b\nfile a.1.incr.aof seq 1 type h\nfile a.2.incr.aof seq 2 type i startoffset 5\n",
        b"# x\nfile \" a\\n\" seq 3 type i k v\n",
    ];
    smoke_changed("aof_manifest", drivers::aof_manifest, &manifests, 20_000);
    // Longer than a batch.
    let long =
        [b"*1\r\n$5\r\nMULTI\r\n".as_slice(), &b"*1\r\n$1\r\na\r\n".repeat(600), b"*1\r\n$4\r\nEXEC\r\n"].concat();
    let files: [&[u8]; 3] = [
        &long,
        b"#TS:5\r\n*2\r\n$6\r\nSELECT\r\n$1\r\n0\r\n*1\r\n$5\r\nMULTI\r\n*1\r\n$1\r\na\r\n*1\r\n$4\r\nEXEC\r\n*1\r\n$1\r\nb\r\n",
        b"*1\r\n$5\r\nmulti\r\n*2\r\n$0\r\n\r\n$2\r\n\r\n\r\n",
    ];
    smoke_changed("aof_commands", drivers::aof_commands, &files, 5000);
    let configs: [&[u8]; 3] =
        [b"port 7000\nsave 60 1\n", b"bind 127.0.0.1 -::1\nmaxmemory 1gb\n", b"user x on\nrename-command GET \"\"\n"];
    smoke_changed("config_file", drivers::config_file, &configs, 3000);
}

#[test]
fn expressions_of_filters_are_read_or_refused() {
    let samples: [&[u8]; 4] = [
        b".a > 1 and .b in [\"x\", 2]\0{\"a\": 5, \"b\": \"x\"}",
        b"!(.a ** 2 == 4) || \"y\\n\" in .b\0{\"b\":[1,\"\\u00e9\\ud83d\\ude00\"],\"a\":-2e3}",
        b"((1 - -2) % .c) <= 'x'\0 {\"x\":{\"c\":[{}]},\"c\":null}",
        b"not .a != null and [1, \"2\"]\0{\"a\":true",
    ];
    smoke_changed("vector_filter", drivers::vector_filter, &samples, 30_000);
}

#[test]
fn streams_are_taken_whole_or_refused() {
    smoke_changed("stream_payload", drivers::stream_payload, &[STREAM, STREAM_IDS], 20_000);
}

#[test]
fn rules_of_users_are_taken_or_refused() {
    let rules: [&[u8]; 7] = [
        b"(~'it\\'s' +get)",
        b"on\n>secret\n~app:*\n%R~ro:*\n&news:*\n+@all\n-@dangerous\n-debug",
        b"reset\nnopass\nallkeys\nallchannels\nallcommands\n-flushall\n+config|get",
        b"(~a* +get)\n(%W~b +@write -del)\nclearselectors\n(db=1,2 +select|1)",
        b"#e3b0c44298fc1c149afbf4c8996fb92427ae41e4649b934ca495991b7852b855\n<secret\nresetkeys\nresetchannels",
        b"off\nsanitize-payload\nskip-sanitize-payload\n!abc\n-@all\n+@read\n+client|kill",
        b"user a on nopass ~* +@all\nuser default on #0123 ~x\n\nuser b (+get ~c) (+set ~d)",
    ];
    smoke_changed("acl_rules", drivers::acl_rules, &rules, 3000);
}

#[test]
fn lua_conversions_and_decoders_survive_any_input() {
    let replies: [&[u8]; 4] = [
        b"*3\r\n$1\r\na\r\n:5\r\n*-1\r\n",
        b"%2\r\n+a\r\n,1.5\r\n$1\r\nb\r\n~2\r\n#t\r\n_\r\n",
        b"|1\r\n+ttl\r\n:5\r\n=7\r\ntxt:abc\r\n",
        b"*2\r\n(123456789012345678901234567890\r\n-ERR no\r\n",
    ];
    smoke_changed("lua_reply", drivers::lua_reply, &replies, 5000);
    smoke(drivers::lua_result, 100);
    let packed: [&[u8]; 3] = [
        b"\x93\x01\xa3abc\x82\xa1k\xcb\x3f\xf8\x00\x00\x00\x00\x00\x00\xc3\xc0",
        b"\xdc\x00\x02\xd9\x01a\xcd\x01\x00",
        b"\xde\x00\x01\xda\x00\x01k\xd3\xff\xff\xff\xff\xff\xff\xff\xfe",
    ];
    smoke_changed("lua_cmsgpack", drivers::lua_cmsgpack, &packed, 5000);
    let documents: [&[u8]; 2] =
        [b"{\"a\":[1,2.5e3,-0,\"\\u00e9\\n\",null,true],\"b\":{}}", b" [ [ ] , 1e999 , \"\\ud83d\\ude00\" ] "];
    smoke_changed("lua_cjson", drivers::lua_cjson, &documents, 5000);
    // The first byte tells how long the format is.
    let formats: [&[u8]; 2] = [b"\x0b>bBhHlLsc0c2data\0and more of it", b"\x09!4i3xdfTwenty bytes of data"];
    smoke_changed("lua_struct", drivers::lua_struct, &formats, 5000);
    smoke(drivers::lua_struct, 500);
    let patterns: [&[u8]; 2] = [b"\x0f(%a+)%s*=%1.-[^x]the text = the text", b"\x06%b()%f[%w]%d*(nested (text) 12)"];
    smoke_changed("lua_pattern", drivers::lua_pattern, &patterns, 3000);
    smoke(drivers::lua_pattern, 100);
}

#[test]
fn the_replication_handshake_survives_any_master() {
    let (id, ok) = ("a".repeat(40), "+PONG\r\n+OK\r\n+OK\r\n+OK\r\n");
    let stream = "*1\r\n$5\r\nMULTI\r\n*2\r\n$4\r\nINCR\r\n$1\r\na\r\n*1\r\n$4\r\nEXEC\r\nPING\r\n";
    let samples = [
        format!("\x03\x00{ok}+OK\r\n+CONTINUE {id}\r\n{stream}"),
        format!("\x00\x02{ok}+FULLRESYNC {id} 1844674407370955161\r\n\n$5\r\nREDIS{stream}"),
        format!("\x06\x06{ok}+FULLRESYNC {id} 7\r\n$EOF:{id}\r\nREDIS{id}{stream}"),
        format!("\x02\x04{ok}+RDBCHANNELSYNC 9\r\n|+OK\r\n+FULLRESYNC {id} 7\r\n|{stream}|$EOF:{id}\r\nREDIS{id}"),
        format!("\x02\x00{ok}+DUALCHANNELSYNC\r\n|+OK\r\n$ENDOFF:7 {id} 0 9\r\n|+OK\r\n+CONTINUE\r\n{stream}|$1\r\nR"),
    ];
    let samples = samples.each_ref().map(String::as_bytes);
    for sample in samples.iter() {
        assert_eq!(drivers::handshake::run(sample).commands.len(), 4);
    }
    smoke_changed("replication_handshake", |data| drop(drivers::handshake::run(data)), &samples, 5000);
}

#[test]
fn the_cluster_bus_survives_any_peer() {
    let mut rng = Rng::new(1);
    let samples = [(); 50].map(|()| drivers::bus::sample(&[(); 200].map(|()| rng.next_u64() as u8)));
    smoke_changed("bus_packet", drivers::bus::packet, &samples.each_ref().map(Vec::as_slice), 5000);
    smoke(drivers::bus::state_machine, 100);
}

#[test]
fn time_series_and_suggestions_are_usable_or_refused() {
    let mut node = crate::runner::TestNode::new(&[("ts-compaction-policy", "twa:10m:0m;avg:7m:0m:2m;std.p:9m:0m")]);
    for request in [
        "TS.ADD 0 1 1 CHUNK_SIZE 48 LABELS a b",
        "TS.MADD 0 2 0.1 0 40 0.2 0 900 0.3 0 99999 7 0 9999999999 0.7 0 9999999999999 1e9",
        "FT.SUGADD 1 Hello 1 PAYLOAD p",
        "FT.SUGADD 1 help 2",
        "TS.ADD 2 5 1 ENCODING UNCOMPRESSED CHUNK_SIZE 48 RETENTION 9",
    ] {
        node.ask(request);
    }
    for (key, selector) in [("0", 2), ("1", 3), ("2", 2)] {
        node.send("a", format!("DUMP {key}\r\n").as_bytes());
        let dump = node.take_bulk("a");
        smoke_changed(
            "timeseries_payload",
            drivers::timeseries::payload,
            &[&[&[selector], &dump[10..dump.len() - 10]].concat()],
            3000,
        );
    }
    let requests: [&[u8]; 6] = [
        b"1 900 LATEST FILTER_BY_TS 1 9 FILTER_BY_VALUE 0 99 COUNT 9 ALIGN - AGGREGATION twa 9 BUCKETTIMESTAMP ~ EMPTY FILTER a=b",
        b"- + SELECTED_LABELS a AGGREGATION avg 9223372036854775807 FILTER a=(b,c) d!= GROUPBY a REDUCE max",
        b"RETENTION 50 CHUNK_SIZE 48 ENCODING UNCOMPRESSED DUPLICATE_POLICY sum IGNORE 1 2 LABELS a b",
        b"AGGREGATION twa 10 9223372036854775807",
        b"VALUES a FILTER a=b c!=(d,e)",
        b"max:1M:1h;twa:10s:5d:10m",
    ];
    smoke_changed("timeseries_request", drivers::timeseries::request, &requests, 6000);
}
