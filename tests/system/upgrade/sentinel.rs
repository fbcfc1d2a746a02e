//! A Sentinel group, and its rolling restart under writes.

use std::ops::Range;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use redis::{Commands, Connection, RedisResult};
use rustix::process::Signal;

use super::{create, released_binary, start, wait_for_reply};
use crate::cluster_tool::harness::{Lab, RUSSET};
use crate::wait::{TIMEOUT, wait_for, wait_until};

/// Nodes 0 and 1 are the servers.
pub const SENTINELS: Range<u16> = 2..5;

/// Follows docs/operations/upgrade.md. With `RUSSET_UPGRADE_FROM`, the group starts on that binary and finally
/// returns to it.
#[test]
fn a_rolling_restart_loses_no_write() {
    let (mut lab, old) = (Lab::new(), released_binary());
    create_group(&mut lab, old.as_deref().unwrap_or(RUSSET), "appendonly yes");
    let ports: Vec<u16> = SENTINELS.map(|node| lab.port(node)).collect();
    let (stop, stopped) = mpsc::channel();
    let writer = thread::spawn(move || write_numbers(&ports, &stopped));

    let (mut master, mut replica) = (0, 1);
    for program in [RUSSET].into_iter().chain(old.as_deref()) {
        restart_replica(&mut lab, replica, program);
        fail_over(&lab, replica);
        (master, replica) = (replica, master);
        restart_replica(&mut lab, replica, program);
        for node in SENTINELS {
            let id: String = lab.call(node, "SENTINEL MYID");
            lab.stop(node, Signal::TERM);
            start(&mut lab, node, program);
            assert_eq!(lab.call::<String>(node, "SENTINEL MYID"), id);
            wait_for_group(&lab, master);
            wait_for_write(&lab, replica);
        }
    }

    drop(stop);
    let acknowledged = writer.join().expect("the writer succeeds");
    assert_eq!(lab.call::<u64>(master, "SCARD numbers"), acknowledged, "acknowledged writes were lost");
    wait_until("the replica has every write", || lab.call::<u64>(replica, "SCARD numbers") == acknowledged);
}

/// Starts node 0 as the master.
pub fn create_group(lab: &mut Lab, program: &str, directives: &str) {
    create(lab, 0, program, directives);
    create(lab, 1, program, &format!("{directives}; replicaof 127.0.0.1 @0"));
    wait_for_reply(lab, 1, "INFO replication", "master_link_status:up");
    SENTINELS.for_each(|node| create(lab, node, program, "sentinel monitor group 127.0.0.1 @0 2"));
    wait_for_group(lab, 0);
}

pub fn fail_over(lab: &Lab, replica: u16) {
    wait_for_reply(lab, SENTINELS.start, "SENTINEL FAILOVER group COORDINATED", "OK");
    wait_for_group(lab, replica);
}

pub fn wait_for_group(lab: &Lab, master: u16) {
    let status = format!("status=ok,address=127.0.0.1:{},slaves=1,sentinels=3", lab.port(master));
    for node in SENTINELS {
        wait_for_reply(lab, node, "INFO sentinel", &status);
        wait_for_reply(lab, node, "SENTINEL CKQUORUM group", "OK 3 usable");
    }
    wait_for_reply(lab, 1 - master, "INFO replication", "master_link_status:up");
}

fn restart_replica(lab: &mut Lab, node: u16, program: &str) {
    lab.stop(node, Signal::TERM);
    start(lab, node, program);
    wait_for_reply(lab, node, "INFO replication", "master_link_status:up");
    wait_for_write(lab, node);
}

fn wait_for_write(lab: &Lab, node: u16) {
    let before: u64 = lab.call(node, "SCARD numbers");
    wait_until("a new write is replicated", || lab.call::<u64>(node, "SCARD numbers") > before);
}

/// Adds consecutive numbers to a set, repeating each until it is acknowledged. Returns their count.
fn write_numbers(sentinel_ports: &[u16], stopped: &Receiver<()>) -> u64 {
    let (mut count, mut master, mut ports) = (0, None, sentinel_ports.iter().cycle());
    while stopped.recv_timeout(Duration::from_millis(2)) == Err(RecvTimeoutError::Timeout) {
        master = Some(wait_for(TIMEOUT, || {
            let mut connection = match master.take() {
                Some(connection) => connection,
                None => connect_to_master(*ports.next().expect("a sentinel"))?,
            };
            connection.sadd("numbers", count).map(|()| connection)
        }));
        count += 1;
    }
    count
}

fn connect_to_master(sentinel_port: u16) -> RedisResult<Connection> {
    let mut sentinel = redis::Client::open(("127.0.0.1", sentinel_port))?;
    let address: (String, u16) =
        redis::cmd("SENTINEL").arg(&["GET-MASTER-ADDR-BY-NAME", "group"]).query(&mut sentinel)?;
    redis::Client::open(address)?.get_connection()
}
