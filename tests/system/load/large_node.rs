//! Datasets that are large enough for worker threads and huge pages.

use std::fs;

use super::io_threads::{ask, send, wait_for};
use super::ours;
use crate::info;
use crate::server::Server;
#[cfg(all(target_os = "linux", not(russet_portable)))]
use crate::wait::wait_until;

/// Runs of common types between others, in two databases, with and without TTLs.
const MIXED: &str = "for i = 1, 6000 do local k, v = 'k' .. i, string.rep(i, i % 300) redis.call('SELECT', i % 7 == 0 and 1 or 0) \
    redis.call('SET', k, v, 'EX', 9000 + i) redis.call('HSET', 'h' .. i % 500, k, v) redis.call('SADD', 's' .. i % 40, i) \
    redis.call('ZADD', 'z' .. i % 30, i, k) redis.call('RPUSH', 'l' .. i % 200, v) redis.call('XADD', 'x' .. i % 90, i, k, v) end";

fn with_mixed_keys() -> Server {
    let server = ours(&["--enable-debug-command", "yes", "--maxmemory-policy", "allkeys-lru"]);
    assert_eq!(ask(&server, &format!("EVAL \"{MIXED}\" 0")), "$-1");
    ask(&server, "DEBUG POPULATE 4000 page 10000\r\nSETRANGE large 3000000 x");
    server
}

#[test]
fn a_large_file_loads_completely_or_not_at_all() {
    let server = with_mixed_keys();
    let (digest, keys) = (ask(&server, "DEBUG DIGEST"), ask(&server, "DBSIZE\r\nSELECT 1\r\nDBSIZE"));
    let keys: usize = keys.lines().filter_map(|line| line.strip_prefix(':')?.parse::<usize>().ok()).sum();
    for compression in ["yes", "no"] {
        assert_eq!(ask(&server, &format!("CONFIG SET rdbcompression {compression}\r\nDEBUG RELOAD")), "+OK\r\n+OK");
        assert_eq!(ask(&server, "DEBUG DIGEST"), digest);
        wait_for(&server, "INFO persistence", &format!("rdb_last_load_keys_loaded:{keys}\r"));
    }
    // The checksum is off, so only the thread that decodes this set can notice its false width.
    let (path, intset) = (server.dir().join("dump.rdb"), b"\x0b\x03s17");
    let mut file = fs::read(&path).unwrap();
    let (at, end) = (file.windows(intset.len()).position(|bytes| bytes == intset).unwrap(), file.len());
    file[at + intset.len() + 2] = 3;
    file[end - 8..].fill(0);
    fs::write(path, file).unwrap();
    assert!(ask(&server, "DEBUG RELOAD NOSAVE").starts_with("-ERR"));
}

#[cfg(all(target_os = "linux", not(russet_portable)))]
#[test]
fn huge_pages_are_allowed_only_for_a_large_dataset() {
    let is_allowed = |pid: u32| fs::read_to_string(format!("/proc/{pid}/status")).unwrap().contains("THP_enabled:\t1");
    let servers = ["yes", "no"].map(|value| ours(&["--enable-debug-command", "yes", "--disable-thp", value]));
    for server in &servers {
        assert!(!is_allowed(server.process.id()));
        ask(server, "DEBUG POPULATE 15000 page 10000");
    }
    // The servers inherit a prohibition of this process.
    wait_until("huge pages are allowed", || is_allowed(servers[1].process.id()) == is_allowed(std::process::id()));
    ask(&servers[1], "FLUSHALL");
    wait_until("huge pages are forbidden", || !is_allowed(servers[1].process.id()));
    assert!(!is_allowed(servers[0].process.id()));
}

#[test]
fn a_flush_or_shutdown_does_not_wait_for_an_obsolete_snapshot() {
    let start = || {
        let options = "--save|3600 1|--appendonly|yes|--repl-diskless-sync-delay|0|--enable-debug-command|yes";
        let server = ours(&options.split('|').collect::<Vec<_>>());
        ask(&server, "DEBUG POPULATE 1000\r\nCONFIG SET rdb-key-save-delay 1000000");
        server
    };
    let mut server = start();
    assert!(
        ask(&server, "BGREWRITEAOF\r\nFLUSHALL ASYNC\r\nCONFIG SET rdb-key-save-delay 0\r\nINCR n").ends_with(":1")
    );
    wait_for(&server, "INFO persistence", "aof_rewrite_in_progress:0\r\naof_rewrite_scheduled:0");
    assert_eq!(ask(&server, "DEBUG LOADAOF\r\nDBSIZE"), "+OK\r\n:1");
    let incomplete_aof = "CONFIG SET appendonly no\r\nCONFIG SET appendonly yes rdb-key-save-delay 0";
    for commands in ["FLUSHALL ASYNC", "CONFIG SET rdb-key-save-delay 0", incomplete_aof] {
        server = start();
        let _replica = ours(&["--replicaof", "127.0.0.1", &server.port().to_string()]);
        wait_for(&server, "INFO persistence", "current_save_keys_total:1000");
        let _client = send(&server, format!("{commands}\r\nSHUTDOWN NOW\r\n"));
        assert!(server.process.wait_for_exit().success());
    }
}

#[test]
fn only_a_replica_that_loads_from_the_socket_gets_an_uncompressed_snapshot() {
    let master = ours(&["--enable-debug-command", "yes", "--repl-diskless-sync-delay", "0"]);
    ask(&master, "DEBUG POPULATE 100 page 10000");
    for (mode, bytes) in [("disabled", 1..100_000), ("on-empty-db", 1_000_000..1_100_000)] {
        let replica = ours(&["--repl-diskless-load", mode, "--replicaof", "127.0.0.1", &master.port().to_string()]);
        wait_for(&replica, "INFO replication", "master_link_status:up");
        assert_eq!(ask(&replica, "DBSIZE"), ":100");
        let stats = ask(&replica, "INFO stats");
        let received = info::number(&stats, "total_net_repl_input_bytes");
        assert!(bytes.contains(&received), "{mode}: {received}");
    }
}
