//! A master that is killed and restarted at once, as systemd does, long before the sentinels' timeout.

use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use redis::{Commands, RedisResult};

use super::{OURS, Process};
use crate::environment;
use crate::wait::{TIMEOUT, wait_for, wait_until};

const RESTARTS: usize = 20;

#[test]
fn no_confirmed_write_is_lost_through_twenty_quick_restarts() {
    let first = server(OURS, None);
    let port = first.port;
    let mut servers = [first, server(OURS, Some(port)), server(OURS, Some(port))];
    let monitor = [format!("sentinel monitor mymaster 127.0.0.1 {port} 2")];
    wait_until("the replicas are known", || servers[0].has_info("replication", "connected_slaves:2"));
    let sentinels = [(); 3].map(|()| Process::start(OURS, true, &monitor));
    let confirmed = AtomicU64::new(0);
    for round in 0..=RESTARTS {
        let index = settled_master(&servers, &sentinels);
        let master = &mut servers[index];
        let count = confirmed.load(Ordering::Relaxed);
        let stored: u64 = master.ask(&format!("ZCOUNT numbers 0 ({count}")).expect("a reply");
        assert_eq!(stored, count, "confirmed writes were lost in restart {round}");
        if round == RESTARTS {
            break;
        }
        let port = master.port;
        thread::scope(|scope| {
            scope.spawn(|| write_until_closed(port, &confirmed));
            let await_writes = || {
                let before = confirmed.load(Ordering::Relaxed);
                wait_until("writes are confirmed", || confirmed.load(Ordering::Relaxed) > before + 10);
            };
            await_writes();
            if round % 2 == 0 {
                master.ask::<()>("SAVE").expect("a save");
                await_writes();
            }
            master.kill();
        });
        master.restart();
    }
}

#[test]
fn a_replica_saves_a_copy_before_it_follows_a_redis_master_with_older_data() {
    let Some(redis) = environment::reference_server("RUSSET_TEST_REDIS_7") else { return };
    let mut master = server(&redis, None);
    let replica = server(OURS, Some(master.port));
    for request in ["SET saved 1", "SAVE", "SET confirmed 1"] {
        replica.until("it is in sync", |replica| replica.has_info("replication", "master_link_status:up"));
        master.ask::<()>(request).expect("a reply");
    }
    replica.until("it has the write", |replica| replica.ask("EXISTS confirmed") == Ok(true));
    master.restart();
    replica.until("it has resynced", |replica| replica.ask("EXISTS confirmed") == Ok(false));
    wait_until("the copy has the write", || {
        let copy = std::fs::read(replica.dir.join("dump.rdb.before-resync")).unwrap_or_default();
        copy.windows(9).any(|bytes| bytes == b"confirmed")
    });
}

/// A server with the default save points.
fn server(program: &str, master: Option<u16>) -> Process {
    let mut lines = vec!["repl-diskless-sync-delay 0".to_owned()];
    lines.extend(master.map(|port| format!("replicaof 127.0.0.1 {port}")));
    Process::start(program, false, &lines)
}

/// The index of the master, once it accepts writes and all servers and sentinels follow it.
fn settled_master(servers: &[Process], sentinels: &[Process]) -> usize {
    wait_for(TIMEOUT, || {
        let port = sentinels[0].master().ok_or("a sentinel names a master")?;
        let status = format!("status=ok,address=127.0.0.1:{port},slaves=2,sentinels=3");
        let follows = |server: &Process| match server.port == port {
            true => server.has_info("clients", "paused_reason:none"),
            false => ["master_link_status:up", &format!("master_port:{port}")]
                .iter()
                .all(|line| server.has_info("replication", line)),
        };
        let is_settled =
            servers.iter().all(follows) && sentinels.iter().all(|sentinel| sentinel.has_info("sentinel", &status));
        servers.iter().position(|server| server.port == port).filter(|_| is_settled).ok_or("the group settles")
    })
}

/// Adds consecutive numbers to a sorted set, and counts those that a replica confirms.
fn write_until_closed(port: u16, confirmed: &AtomicU64) -> RedisResult<()> {
    let mut connection = redis::Client::open(("127.0.0.1", port))?.get_connection()?;
    loop {
        let number = confirmed.load(Ordering::Relaxed);
        connection.zadd::<_, _, _, ()>("numbers", number, number)?;
        if redis::cmd("WAIT").arg(1).arg(0).query::<u64>(&mut connection)? > 0 {
            confirmed.store(number + 1, Ordering::Relaxed);
        }
    }
}
