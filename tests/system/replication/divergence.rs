//! A master sends commands and keys that its replica does not support.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

use super::{client, info, is_in_step, ours, text};
use crate::wait::wait_until;

#[test]
fn a_failing_command_of_the_master_is_counted_or_stops_the_replica() {
    for (behavior, read_only, survives) in
        [("ignore", "yes", true), ("panic", "no", true), ("panic", "yes", false), ("panic-on-replicas", "yes", false)]
    {
        let (first, second) =
            (ours(&[]), ours(&["--propagation-error-behavior", behavior, "--replica-read-only", read_only]));
        let (mut master, mut replica) = (client(&first), client(&second));
        text(&mut replica, &["REPLICAOF", "127.0.0.1", &first.port().to_string()]);
        wait_until("the replica is in sync", || is_in_step(&mut master, &mut replica));
        text(&mut master, &["DEBUG", "REPLICATE", "GRAPH.DELETE", "graph"]);
        text(&mut master, &["SET", "key", "1"]);
        if survives {
            assert_eq!(text(&mut master, &["WAIT", "1", "60000"]), "1");
            assert_eq!(info(&mut replica, "unexpected_error_replies"), "1");
        } else {
            assert_eq!(text(&mut master, &["WAIT", "1", "100"]), "0");
            wait_until("the replica exits", || redis::cmd("PING").exec(&mut replica).is_err());
        }
    }
}

#[test]
fn a_failing_command_of_the_aof_stops_loading_only_under_panic() {
    for behavior in ["ignore", "panic-on-replicas", "panic"] {
        let server = ours(&["--appendonly", "yes", "--propagation-error-behavior", behavior]);
        let mut client = client(&server);
        let path = super::dir_of(&mut client).join("appendonlydir/appendonly.aof.1.incr.aof");
        std::fs::write(path, "*3\r\n$6\r\nINCRBY\r\n$1\r\na\r\n$1\r\nx\r\n").expect("the AOF");
        assert_eq!(redis::cmd("DEBUG").arg("LOADAOF").exec(&mut client).is_err(), behavior == "panic");
    }
}

#[test]
fn a_key_of_an_unknown_module_leaves_the_old_data_in_place() {
    // A string, then a time series: type 7, and the ID of "TSDB-TYPE" in an unknown version.
    const SNAPSHOT: &[u8] = b"REDIS0012\xfe\x00\xfb\x02\x00\x00\x03new\x011\
        \x07\x06series\x81\x4d\x20\xc1\xf9\x36\x0f\x10\x63\x00\xff\0\0\0\0\0\0\0\0";
    for mode in ["disabled", "on-empty-db", "swapdb"] {
        let server = ours(&["--repl-diskless-load", mode, "--logfile", "log"]);
        let mut replica = client(&server);
        text(&mut replica, &["SET", "old", "1"]);
        let listener = TcpListener::bind(("127.0.0.1", 0)).expect("a port");
        let port = listener.local_addr().expect("an address").port();
        text(&mut replica, &["REPLICAOF", "127.0.0.1", &port.to_string()]);
        let (mut link, _) = listener.accept().expect("the replica");
        let requests = BufReader::new(link.try_clone().expect("a second handle")).lines().map_while(Result::ok);
        for _ in requests.take_while(|line| line != "PSYNC").filter(|line| line == "PING" || line == "REPLCONF") {
            link.write_all(b"+OK\r\n").expect("a reply");
        }
        let header = format!("+FULLRESYNC {} 0\r\n${}\r\n", "a".repeat(40), SNAPSHOT.len());
        link.write_all(&[header.as_bytes(), SNAPSHOT].concat()).expect("the snapshot");
        wait_until("the snapshot is rejected", || {
            text(&mut replica, &["INFO", "replication"]).contains("master_link_down_reason:unsupported-snapshot")
        });
        assert_eq!((text(&mut replica, &["GET", "old"]), text(&mut replica, &["DBSIZE"])), ("1".into(), "1".into()));
        let log = std::fs::read_to_string(super::dir_of(&mut replica).join("log")).expect("the log");
        assert!(log.contains("module type 'TSDB-TYPE'") && log.contains("retrying in 5 seconds"), "{log}");
    }
}
