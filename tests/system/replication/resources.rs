//! Memory accounting, disk use and file descriptors around replication and the cluster bus.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::process::Command;
use std::time::Duration;

use redis::Connection;

use super::{client, dir_of, info, is_in_step, ours, text};
use crate::server::Server;
use crate::wait::wait_until;

fn number(client: &mut Connection, field: &str) -> u64 {
    info(client, field).parse().expect("a number")
}

/// Compares `used_memory` with jemalloc's own total, which also includes the threads' caches.
pub fn assert_used_memory_is_right(client: &mut Connection) {
    wait_until("used_memory agrees with allocator_allocated", || {
        number(client, "used_memory").abs_diff(number(client, "allocator_allocated")) < 4 << 20
    });
}

#[test]
fn a_new_replica_counts_its_data_once() {
    let first = ours(&["--rdbcompression", "no"]);
    let mut master = client(&first);
    text(&mut master, &["DEBUG", "POPULATE", "2000", "key", "10000"]);
    for mode in ["disabled", "swapdb"] {
        let second = ours(&["--repl-diskless-load", mode, "--maxmemory", "30mb", "--maxmemory-policy", "allkeys-lru"]);
        let mut replica = client(&second);
        text(&mut replica, &["REPLICAOF", "127.0.0.1", &first.port().to_string()]);
        wait_until("the link is up", || info(&mut replica, "master_link_status") == "up");
        assert_used_memory_is_right(&mut replica);
        assert_used_memory_is_right(&mut master);
        text(&mut replica, &["REPLICAOF", "NO", "ONE"]);
        text(&mut replica, &["SET", "more", "1"]);
        assert_eq!(info(&mut replica, "evicted_keys"), "0");
    }
}

#[test]
fn a_slow_replica_gets_a_diskless_sync_without_a_writable_directory() {
    const KEYS: u64 = 6000;
    let server = ours(&["--rdbcompression", "no", "--rdbchecksum", "no", "--logfile", "log"]);
    let mut master = client(&server);
    text(&mut master, &["DEBUG", "POPULATE", &KEYS.to_string(), "key", "10000"]);
    // Permissions do not stop root; a directory in place of the spill file does.
    let dir = dir_of(&mut master);
    let spill_file = dir.join(format!("temp-{}.replicas.rdb", info(&mut master, "process_id")));
    std::fs::create_dir(spill_file).expect("a directory");
    let before = number(&mut master, "allocator_allocated");
    let mut link = BufReader::new(server.connect());
    assert_eq!(reply(&mut link, "REPLCONF capa eof rdb-only 1"), "+OK\r\n");
    link.get_mut().write_all(b"SYNC\r\n").expect("a request");
    wait_until("spilling fails", || {
        std::fs::read_to_string(dir.join("log")).is_ok_and(|log| log.contains("Cannot buffer the snapshot on disk"))
    });
    let mut snapshot = Vec::new();
    while link.by_ref().take(1 << 20).read_to_end(&mut snapshot).expect("the snapshot") > 0 {
        assert!(number(&mut master, "allocator_allocated") < before + (32 << 20));
    }
    let mark = &snapshot.trim_ascii_start()["$EOF:".len()..][..40];
    assert!(snapshot.len() as u64 > KEYS * 10_000 && snapshot.ends_with(mark));
}

/// The first line of the reply; empty if the connection is reset.
fn reply(link: &mut BufReader<TcpStream>, request: &str) -> String {
    let mut line = String::new();
    link.get_ref().set_read_timeout(Some(Duration::from_secs(60))).expect("a timeout");
    let _ = link.get_mut().write_all(format!("{request}\r\n").as_bytes()).and_then(|()| link.read_line(&mut line));
    line
}

#[test]
fn clients_leave_descriptors_for_saving_and_failover() {
    let options = ["--cluster-enabled", "yes", "--bind", "127.0.0.1", "--maxclients", "68"];
    let servers: Vec<Server> = (0..9).map(|_| ours(&options)).collect();
    let (mut master, mut replica) = (client(&servers[0]), client(&servers[1]));
    text(&mut master, &["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]);
    for server in servers.iter().filter(|server| server.port() != servers[1].port()) {
        text(&mut replica, &["CLUSTER", "MEET", "127.0.0.1", &server.port().to_string()]);
    }
    wait_until("the nodes have met", || !text(&mut replica, &["CLUSTER", "NODES"]).contains("handshake"));
    text(&mut replica, &["CLUSTER", "REPLICATE", &text(&mut master, &["CLUSTER", "MYID"])]);
    wait_until("the replica is in sync", || is_in_step(&mut master, &mut replica));
    wait_until("the master knows its replica", || text(&mut master, &["CLUSTER", "NODES"]).contains("slave"));
    assert_eq!(info(&mut replica, "cluster_connections"), "16");

    // The limit that `maxclients` alone calls for.
    let process = format!("--pid={}", info(&mut replica, "process_id"));
    assert!(Command::new("prlimit").args([&process, "--nofile=100:100"]).status().expect("prlimit runs").success());
    let connect = || {
        let mut link = BufReader::new(servers[1].connect());
        (reply(&mut link, "PING") == "+PONG\r\n").then_some(link)
    };
    let clients: Vec<_> = std::iter::from_fn(connect).collect();
    assert!(clients.len() >= 20 && number(&mut replica, "rejected_connections") == 1, "{}", clients.len());
    text(&mut replica, &["SAVE"]);
    text(&mut replica, &["CLUSTER", "SAVECONFIG"]);
    text(&mut replica, &["CLUSTER", "FAILOVER"]);
    wait_until("the replica is promoted", || info(&mut replica, "role") == "master");
}
