//! The marker of an incomplete restore survives eviction, and every check reports it.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Child;

use serde_json::Value;

use super::backup_schedule::standalone;
use super::harness::{Lab, RUSSET, expect, kill, wait_until};
use super::migrate::start;
use crate::environment;

const MARKER: &str = "russet:restore-in-progress";
const RESTORE: &str = "cluster restore @0 backup --flush --allow-eviction --yes";
const FINDING: &str = "incomplete-restore";
/// These ports of the lab serve the consoles of the master and the replica.
const CONSOLES: [u16; 2] = [5, 6];

/// A master and a replica that cannot hold all keys of their backup.
fn small_cache(replica_program: &str, replica_options: &str) -> Lab {
    let mut lab = Lab::new();
    lab.start(0, RUSSET, "--cluster-enabled no --maxmemory-policy allkeys-lru --http-port @5");
    lab.ok("ping @0 --wait 60");
    lab.call::<()>(0, "DEBUG POPULATE 12000 key 1000");
    lab.ok("cluster backup @0 backup");
    lab.call::<()>(0, "FLUSHALL SYNC");
    lab.call::<()>(0, "CONFIG SET maxmemory 3mb");
    lab.start(1, replica_program, &format!("--cluster-enabled no --replicaof 127.0.0.1 @0 {replica_options}"));
    wait_until(|| lab.call::<String>(0, "INFO replication").contains("state=online"));
    lab
}

/// Starts a restore that sends all keys, and then waits for the paused replica.
fn stalled_restore(lab: &Lab) -> Child {
    lab.call::<()>(1, "CLIENT PAUSE 600000 WRITE");
    let tool = lab.spawn(RESTORE);
    // The plan sends WAIT too, but on a connection without a name.
    let is_waiting = |client: &str| client.contains("cmd=wait") && !client.contains(" name= ");
    wait_until(|| lab.call::<String>(0, "CLIENT LIST").lines().any(is_waiting));
    tool
}

/// The output of a check, whatever its exit code.
fn report(lab: &Lab, arguments: &str) -> String {
    let output = lab.tool(&format!("check {arguments}")).output().expect("the tool runs");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn console_findings(port: u16) -> String {
    let request = |head: &str, body: &str| {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).expect("a connection");
        let length = body.len();
        write!(stream, "{head}\r\nHost: 127.0.0.1:{port}\r\nContent-Length: {length}\r\n\r\n{body}")
            .expect("a request");
        let mut response = String::new();
        stream.read_to_string(&mut response).expect("a response");
        let (_, body) = response.split_once("\r\n\r\n").expect("a body");
        serde_json::from_str::<Value>(body).expect("JSON")
    };
    let login = r#"{"user": "default", "password": ""}"#;
    let session = request("POST /api/session HTTP/1.0\r\nContent-Type: application/json", login);
    let token = session["token"].as_str().expect("a token");
    request(&format!("GET /api/findings HTTP/1.0\r\nX-Russet-Token: {token}"), "").to_string()
}

#[test]
fn every_check_and_the_schedule_notice_a_killed_restore() {
    let mut lab = small_cache(RUSSET, "--http-port @6");
    let tool = stalled_restore(&lab);
    wait_until(|| lab.call(0, &format!("EXISTS {MARKER}")));
    kill(tool);
    lab.call::<()>(1, "CLIENT UNPAUSE");
    lab.fails("cluster backup @0 all --keep 1", "a restore is running or was interrupted");
    expect(&mut lab.tool("check @0"), 1, FINDING);
    wait_until(|| lab.call(1, &format!("EXISTS {MARKER}")));
    for console in CONSOLES {
        assert!(console_findings(lab.port(console)).contains(FINDING));
    }

    lab.call::<()>(0, "ACL SETUSER monitor on nopass +@all -memory");
    lab.call::<()>(1, "ACL SETUSER monitor on nopass +@all -memory");
    expect(&mut lab.tool("check @0 --user monitor --wait 60"), 0, "cannot check for an incomplete restore");
    lab.call::<()>(0, &format!("ACL SETUSER monitor +memory|usage ~{MARKER}"));
    expect(&mut lab.tool("check @0 --user monitor"), 1, FINDING);

    let monitor = format!("sentinel monitor cache 127.0.0.1 {} 1", lab.port(0));
    start(&mut lab, 2..3, RUSSET, &monitor);
    assert!(report(&lab, "@2").contains(FINDING));

    lab.ok(RESTORE);
    assert!(!report(&lab, "@2").contains(FINDING));
    assert!(!console_findings(lab.port(CONSOLES[0])).contains(FINDING));
    assert!(lab.call::<String>(0, "INFO stats").contains("blessed_keys:0"));
    lab.ok("cluster backup @0 all --keep 1");
}

#[test]
fn a_marker_that_cannot_be_blessed_is_set_again() {
    let Some(redis) = environment::reference_server("RUSSET_TEST_REDIS_7") else { return };
    let lab = small_cache(&redis, "");
    let mut tool = stalled_restore(&lab);
    lab.call::<()>(0, &format!("DEL {MARKER}"));
    wait_until(|| lab.call(0, &format!("EXISTS {MARKER}")));
    lab.call::<()>(1, "CLIENT UNPAUSE");
    assert!(tool.wait().expect("a status").success());
    assert!(!lab.call::<bool>(0, &format!("EXISTS {MARKER}")));
}

/// Restores the backup, and returns whether `master` received a RESTORE of the marker, which carries the blessing.
fn blesses_marker(lab: &Lab, master: u16) -> bool {
    for line in ["CONFIG SET slowlog-log-slower-than 0 slowlog-max-len 1000", "SLOWLOG RESET"] {
        lab.call::<()>(master, line);
    }
    lab.ok(RESTORE);
    let entries: Vec<Vec<redis::Value>> = lab.call(master, "SLOWLOG GET -1");
    let start = ["RESTORE", MARKER].map(|word| redis::Value::BulkString(word.into()));
    entries.iter().any(|entry| entry[3].as_sequence().is_some_and(|words| words.starts_with(&start)))
}

/// Starts a server without cluster mode that replicates `master`.
fn attach(lab: &mut Lab, node: u16, master: u16) {
    lab.start(node, RUSSET, &format!("--cluster-enabled no --replicaof 127.0.0.1 @{master}"));
    let online = format!("port={},state=online", lab.port(node));
    wait_until(|| lab.call::<String>(master, "INFO replication").contains(&online));
}

#[test]
fn a_single_server_does_not_bless_the_marker_above_a_chained_replica() {
    let mut lab = Lab::new();
    lab.start(0, RUSSET, "--cluster-enabled no --maxmemory-policy allkeys-lru");
    lab.ok("ping @0 --wait 60");
    lab.ok("cluster backup @0 backup");
    assert!(blesses_marker(&lab, 0));
    attach(&mut lab, 1, 0);
    assert!(blesses_marker(&lab, 0));
    attach(&mut lab, 2, 1);
    assert!(!blesses_marker(&lab, 0));
}

#[test]
fn a_cluster_does_not_bless_the_marker_above_a_chained_replica() {
    let mut lab = Lab::cluster(1, 1, "--maxmemory-policy allkeys-lru");
    let is_master = lab.call::<String>(0, "INFO replication").contains("role:master");
    let [master, replica] = if is_master { [0, 1] } else { [1, 0] };
    lab.ok("cluster backup @0 backup");
    assert!(blesses_marker(&lab, master));
    attach(&mut lab, 2, replica);
    assert!(!blesses_marker(&lab, master));
}

#[test]
fn the_plan_warns_of_a_backup_that_contains_the_marker() {
    let lab = standalone();
    lab.call::<()>(0, &format!("SET {MARKER} flushing"));
    lab.ok("cluster backup @0 backup");
    expect(&mut lab.tool(RESTORE), 0, "taken during an incomplete restore");
    assert!(!lab.call::<bool>(0, &format!("EXISTS {MARKER}")));
}

#[test]
fn the_marker_is_found_without_the_command_memory() {
    let mut lab = Lab::new();
    lab.start(0, RUSSET, "--cluster-enabled no --rename-command MEMORY hidden");
    lab.ok("ping @0 --wait 60");
    lab.call::<()>(0, &format!("SET {MARKER} flushing"));
    expect(&mut lab.tool("check @0"), 1, &format!("delete the key {MARKER}"));
    lab.call::<()>(0, &format!("DEL {MARKER}"));
    assert!(!lab.ok("check @0").contains("restore"));
}
