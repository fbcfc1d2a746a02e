//! A busy node is not considered failed, but a hung node is.

use std::io::{BufRead, BufReader};
use std::process::Command;

use crate::six::Six;

/// The longest silence that a node is allowed. Every command here runs longer.
const QUICK: &[&str] = &["--cluster-node-timeout", "1000", "--cluster-busy-timeout", "5000"];

#[test]
fn a_busy_master_keeps_its_role_and_a_hung_or_suspended_one_is_replaced() {
    let mut six = Six::start_with(QUICK);
    let epochs: Vec<String> = (0..6).map(|index| six.epoch(index)).collect();
    let script = "EVAL \"for i = 1, 1e8 do end return 1\" 0";
    let requests = [(0, script), (1, "DEBUG SLEEP 3"), (5, "DEBUG SLEEP 3")];
    let conns = requests.map(|(index, request)| six.tell(index, request));
    for conn in conns {
        let mut line = String::new();
        BufReader::new(conn).read_line(&mut line).expect("a reply");
        assert!([":1\r\n", "+OK\r\n"].contains(&line.as_str()), "{line}");
    }
    assert_eq!((0..6).map(|index| six.epoch(index)).collect::<Vec<_>>(), epochs, "nobody asked for votes");
    assert!((0..3).all(|index| six.is_master(index)));

    let _hanging = six.tell(0, "DEBUG SLEEP 20");
    six.until("a replica takes over from the master that hangs", |six| six.is_master(3));
    six.kill(0);
    six.signal(1, "STOP");
    six.until("a replica takes over from the master that stands still", |six| six.is_master(4));
    six.signal(1, "CONT");
    six.until("the master that stood still is a replica", |six| six.is_replica_in_step(1));
}

#[test]
fn a_master_that_is_blocked_by_a_file_call_is_replaced_without_the_busy_timeout() {
    let mut six = Six::start_with(&["--cluster-node-timeout", "1000", "--cluster-busy-timeout", "3600000"]);
    // DEBUG LOADAOF opens the manifest on the event loop. Opening a pipe without a writer never returns.
    let dir = six.dir(0).join("appendonlydir");
    std::fs::create_dir_all(&dir).expect("a directory");
    let pipe = dir.join("pipe");
    assert!(Command::new("mkfifo").arg(&pipe).status().expect("mkfifo").success());
    std::fs::rename(pipe, dir.join("appendonly.aof.manifest")).expect("a rename");
    six.until_all_know(3, 0);
    let _blocked = six.tell(0, "DEBUG LOADAOF");
    six.until("a replica replaces the blocked master", |six| six.is_master(3));
    six.kill(0);
}
