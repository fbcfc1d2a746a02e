//! One server on a disk that hangs.

use std::time::Instant;

use crate::client::Conn;
use crate::server::Server;
use crate::six::RUSSET;
use crate::slow_disk::SlowDisk;
use crate::wait::wait_until;

fn start(options: &[&str]) -> (SlowDisk, Server, Conn) {
    let disk = SlowDisk::new(RUSSET);
    let server = Server::start(&disk.program, options);
    let mut conn = Conn::to(&server);
    wait_until("it serves", || conn.ask_inline("SET key value") == "+OK");
    (disk, server, conn)
}

#[test]
fn the_aof_is_written_only_every_two_seconds_during_an_fsync() {
    let (disk, _server, mut conn) = start(&["--appendonly", "yes"]);
    let began = Instant::now();
    disk.hang();
    wait_until("three writes are forced", || {
        conn.ask_inline("INCR counter");
        conn.info("aof_delayed_fsync") >= 3
    });
    assert!(began.elapsed().as_secs() >= 5);
}

#[test]
fn no_client_waits_for_the_lock_file_of_a_background_save() {
    let (disk, server, mut conn) = start(&[]);
    disk.hang();
    assert_eq!(conn.ask_inline("BGSAVE"), "+Background saving started");
    assert_eq!(conn.ask_inline("GET key"), "value");
    disk.set_delay_ms(0);
    wait_until("the save completes", || conn.info("rdb_saves") == 1);
    assert!(!server.dir().join(".dump.rdb.lock").exists());
}

#[test]
fn a_save_shares_the_lock_that_a_cancelled_save_still_holds() {
    let (disk, server, mut conn) = start(&[]);
    disk.set_delay_ms(500);
    conn.ask_inline("BGSAVE");
    wait_until("the writer has the lock", || server.dir().join(".dump.rdb.lock").exists());
    conn.ask_inline("BGSAVE CANCEL");
    assert_eq!(conn.ask_inline("SAVE"), "+OK");
}

#[test]
fn a_diskless_replica_syncs_while_a_cancelled_save_hangs() {
    let (disk, master, mut conn) =
        start(&["--save", "3600 1", "--rdbcompression", "no", "--enable-debug-command", "yes"]);
    conn.ask_inline("CONFIG SET repl-diskless-sync-delay 0");
    conn.ask_inline("DEBUG POPULATE 30000 key 1000");
    disk.hang();
    conn.ask_inline("BGSAVE");
    wait_until("pieces wait for the writer", || conn.info("current_cow_size") > 6 << 20);
    assert_eq!(conn.ask_inline("BGSAVE CANCEL"), "+Background saving cancelled");
    // The compressed snapshot fits in memory. A larger one would spill to the hung disk if the replica fell behind.
    assert_eq!(conn.ask_inline("CONFIG SET rdbcompression yes"), "+OK");
    let replica = Server::start(RUSSET, &["--replicaof", "127.0.0.1", &master.port().to_string()]);
    wait_until("the replica has the keys", || Conn::to(&replica).ask_inline("DBSIZE") == ":30001");
}
