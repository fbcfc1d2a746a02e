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
fn a_configuration_with_the_json_module_of_valkeys_rpm_package_starts() {
    with_file("valkey.conf", b"loadmodule /usr/lib64/valkey/modules/json.so\n", |dir| {
        let server = Server::start(RUSSET, &[&format!("{dir}/valkey.conf")]);
        assert_eq!(redis::cmd("JSON.SET").arg(&["document", "$", "1"]).exec(&mut connect(&server)), Ok(()));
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

/// Lines as Redis 8.12 or Valkey 9.2 write them, each with the value that CONFIG GET then reports.
const NEWEST_LINES: [(&str, &str); 21] = [
    ("cluster-replica-no-failover if-empty", "no"),
    ("cluster-replica-priority 3", "3"),
    ("cluster-slot-stats-enabled cpu net", "cpu net"),
    ("commandlog-reply-larger-than 1mb", "1048576"),
    ("commandlog-request-larger-than -1", "-1"),
    ("forkless-infrastructure-enabled yes", "yes"),
    ("forkless-policy prefer-forkless", "prefer-forkless"),
    ("io-threads-client-types master normal", "master normal"),
    ("key-memory-histograms yes", "yes"),
    ("lua-enable-insecure-api yes", "no"),
    ("maxmemory-scripts 5%", "5%"),
    ("notify-keyspace-events \"bE\"", "bE"),
    ("off-cpu-tracking no", "no"),
    ("priority-preemptive-poll-interval-us 500", "500"),
    ("rdbcompression lz4", "yes"),
    ("repl-compression 3", "3"),
    ("repl-compression-max-latency 7", "7"),
    ("repl-throttling-enabled yes", "yes"),
    ("stream-stats yes", "yes"),
    ("tls-alt-cert-file \"rsa.crt\"", ""),
    ("tls-alt-key-file-pass \"secret\"", ""),
];

fn rewritten_lines(connection: &mut Connection, file: &str) -> Vec<String> {
    redis::cmd("CONFIG").arg("REWRITE").exec(connection).expect("a rewrite");
    std::fs::read_to_string(file).expect("the file").lines().map(str::to_owned).collect()
}

#[test]
fn the_lines_of_the_newest_servers_load_and_survive_a_rewrite() {
    let content: String = NEWEST_LINES.iter().map(|(line, _)| format!("{line}\n")).collect();
    with_file("newest.conf", content.as_bytes(), |dir| {
        let file = format!("{dir}/newest.conf");
        let server = Server::start(RUSSET, &[&file]);
        let mut connection = connect(&server);
        let rewritten = rewritten_lines(&mut connection, &file);
        for (line, value) in NEWEST_LINES {
            let name = line.split(' ').next().expect("a name");
            let setting = redis::cmd("CONFIG").arg(&["GET", name]).query(&mut connection);
            assert_eq!(setting, Ok([name, value].map(str::to_owned)));
            // Older releases could not read this size with its unit.
            let line = line.replace("1mb", "1048576");
            assert!(rewritten.contains(&line), "{line}: {rewritten:?}");
        }
        // A value that the operator sets replaces the other server's, even if Russet treats both alike.
        let request = ["SET", "rdbcompression", "yes", "cluster-replica-no-failover", "yes"];
        redis::cmd("CONFIG").arg(&request).exec(&mut connection).expect("valid values");
        let rewritten = rewritten_lines(&mut connection, &file);
        for line in ["rdbcompression yes", "cluster-replica-no-failover yes"] {
            assert!(rewritten.iter().any(|kept| kept == line), "{line}: {rewritten:?}");
        }
    });
}

#[test]
fn a_rewrite_does_not_save_the_option_that_preloads_a_backup() {
    with_file("backup.rdb", LZ4_FILE, |dir| {
        let file = format!("{dir}/redis.conf");
        std::fs::write(&file, "").expect("a file");
        let server = Server::start(RUSSET, &[&file, "--preload-file", &format!("rdb:{dir}/backup.rdb")]);
        let mut connection = connect(&server);
        assert_eq!(connection.strlen("k"), Ok(100_000));
        assert!(!rewritten_lines(&mut connection, &file).concat().contains("preload-file"));
    });
}

#[test]
fn only_a_source_aware_rewrite_skips_options_and_keeps_spellings() {
    for (is_aware, expected) in [("yes", ["maxmemory 65536KB", "timeout 1"]), ("no", ["maxmemory 64mb", "timeout 200"])]
    {
        with_file("aware.conf", b"maxmemory 65536KB\ntimeout 1\nhz 20\n", |dir| {
            let file = format!("{dir}/aware.conf");
            let server = Server::start(RUSSET, &[&file, "--config-rewrite-source-aware", is_aware, "--timeout", "100"]);
            let mut connection = connect(&server);
            redis::cmd("CONFIG").arg(&["SET", "timeout", "200", "hz", "30"]).exec(&mut connection).expect("a change");
            let lines = rewritten_lines(&mut connection, &file);
            assert_eq!(lines[..2], expected);
            assert_eq!(lines[2], "hz 30");
        });
    }
}
