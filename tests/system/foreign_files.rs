//! Configurations of Redis 8 with its modules, and the files of Valkey 9.2.

use std::path::Path;
use std::process::Command;

use redis::{Commands, Connection};
use russet_core::base::{HashSeed, UnixMillis};
use russet_data::persistence::convert::load_options;
use russet_data::persistence::rdb::{RdbLoader, Reader};

use crate::server::Server;
use crate::six::RUSSET;
use crate::wait::wait_until;

/// Valkey's envelope around the output of `lz4 -B4 -BD -BX`. The key `k` has 100,000 bytes, in two linked blocks.
const LZ4_FILE: &[u8] = include_bytes!("../data/lz4_frame.rdb");

fn load(file: &[u8]) -> Result<u64, String> {
    let reader = Reader::of_stream(Box::new(file), Some(file.len() as u64));
    let mut loader = RdbLoader::new(reader, load_options(HashSeed::new(1), 16, UnixMillis(0)));
    while loader.next_item().map_err(|error| error.to_string())?.is_some() {}
    Ok(loader.report().keys_loaded)
}

fn connect(server: &Server) -> Connection {
    let client = redis::Client::open(("127.0.0.1", server.port())).expect("an address");
    let mut connection = client.get_connection().expect("a connection");
    wait_until("the data are loaded", || connection.exists::<_, bool>("k").is_ok());
    connection
}

/// Runs `test` with a directory that has this file.
fn with_file(name: &str, content: &[u8], test: impl FnOnce(&str)) {
    let dir = format!("{}/foreign-{name}-{}", env!("CARGO_TARGET_TMPDIR"), std::process::id());
    std::fs::create_dir_all(&dir).expect("a directory");
    std::fs::write(Path::new(&dir).join(name), content).expect("a file");
    test(&dir);
    std::fs::remove_dir_all(dir).expect("the directory is removed");
}

#[test]
fn a_damaged_lz4_file_is_refused() {
    assert_eq!(load(LZ4_FILE), Ok(1));
    for offset in 0..LZ4_FILE.len() {
        assert!(load(&LZ4_FILE[..offset]).is_err(), "truncated at {offset}");
        let mut damaged = LZ4_FILE.to_vec();
        damaged[offset] ^= 1;
        assert!(load(&damaged).is_err(), "changed at {offset}");
    }
}

#[test]
fn unsupported_content_is_named() {
    for (file, cause) in [
        (&b"VCS\x01\x03\x00\x01"[..], "an unknown codec"),
        (b"VALKEY081\x18\x04tree", "Key 'tree' has a newer type of Valkey"),
        (b"VALKEY082", "version 82"),
        (b"REDIS0012\x07\x03cpu\x81\x4d\x20\xc1\xf9\x36\x0f\x10\x63", "'TSDB-TYPE' (encoding version 99)"),
    ] {
        assert!(load(file).is_err_and(|error| error.contains(cause)), "{:?}", load(file));
    }
}

#[test]
fn an_aof_continues_after_an_lz4_preamble_and_is_truncated_at_the_right_offset() {
    let whole = [LZ4_FILE, b"*3\r\n$6\r\nAPPEND\r\n$1\r\nk\r\n$1\r\n!\r\n"].concat();
    with_file("appendonly.aof", &[&whole[..], b"*2\r\n$3\r\nDEL"].concat(), |dir| {
        let server = Server::start(RUSSET, &["--dir", dir, "--appendonly", "yes"]);
        assert_eq!(connect(&server).get("k"), Ok("0123456789".repeat(10_000) + "!"));
        assert_eq!(std::fs::read(format!("{dir}/appendonlydir/appendonly.aof")).expect("the AOF"), whole);
    });
}

#[test]
fn a_configuration_with_every_bundled_module_starts_with_warnings() {
    let lines = b"loadmodule m/redisbloom.so\nloadmodule m/rejson.so\nloadmodule m/redisearch.so WORKERS 4 NOGC\n\
        loadmodule m/redistimeseries.so RETENTION_POLICY 20\nts-num-threads 3\nts-encoding x\n\
        search-io-threads 2\nsearch-default-dialect 9\n\
        user app on nopass +@timeseries -TS.DEL +get\nrdbcompression lz4\nrepl-compression lz4-stream\n";
    with_file("redis.conf", lines, |dir| {
        let file = format!("{dir}/redis.conf");
        let server = Server::start(RUSSET, &[&file]);
        let setting = redis::cmd("CONFIG").arg(&["GET", "rdbcompression"]).query(&mut connect(&server));
        assert_eq!(setting, Ok(["rdbcompression", "yes"].map(str::to_owned)));
        let setting = redis::cmd("CONFIG").arg(&["GET", "ts-retention-policy"]).query(&mut connect(&server));
        assert_eq!(setting, Ok(["ts-retention-policy", "20"].map(str::to_owned)));
        let report = Command::new(RUSSET).args(["check-config", &file]).output().expect("it runs").stdout;
        for warning in [
            "ts-encoding",
            "arguments of m/redisearch.so",
            "search-io-threads, search-default-dialect, repl-compression",
        ] {
            assert!(String::from_utf8_lossy(&report).contains(warning), "{warning}");
        }
    });
}

#[test]
fn a_configuration_of_redis_stack_starts_and_names_the_missing_modules() {
    let lines = b"loadmodule lib/rediscompat.so\n\
        loadmodule lib/redisearch.so MAXSEARCHRESULTS 10000 MAXAGGREGATERESULTS 10000\n\
        loadmodule lib/redisgraph.so\nloadmodule lib/redistimeseries.so\nloadmodule lib/rejson.so\n\
        loadmodule lib/redisbloom.so\nloadmodule lib/redisgears.so v8-plugin-path lib/libredisgears_v8_plugin.so\n";
    with_file("redis-stack.conf", lines, |dir| {
        let file = format!("{dir}/redis-stack.conf");
        let server = Server::start(RUSSET, &[&file]);
        let modules: redis::Value = redis::cmd("MODULE").arg("LIST").query(&mut connect(&server)).expect("a list");
        assert!(!format!("{modules:?}").to_lowercase().contains("gears"), "{modules:?}");
        let report = Command::new(RUSSET).args(["check-config", &file]).output().expect("it runs").stdout;
        let report = String::from_utf8_lossy(&report);
        for warning in ["RedisGraph is not built in", "RedisGears is not built in"] {
            assert!(report.contains(warning), "{report}");
        }
        assert!(!report.contains("rediscompat"), "{report}");
    });
}
