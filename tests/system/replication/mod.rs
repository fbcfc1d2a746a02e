//! Replication over real sockets that break: a replica must resume from its offset. `RUSSET_REPLICATION_CUTS` sets how
//! often the link breaks, `RUSSET_REPLICATION_CUT_MS` for how long at most, and `RUSSET_REPLICATION_STOPPED_MB` how
//! much is written while a replica is suspended.

mod compression;
mod divergence;
mod monitoring;
mod older_replicas;
mod resources;

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::server::{Server, signal};
use crate::{environment, info};
use redis::Connection;
use russet_core::base::Rng;

use crate::wait::wait_until;

fn ours(options: &[&str]) -> Server {
    let usual = ["--repl-diskless-sync-delay", "0", "--enable-debug-command", "yes"];
    Server::start(env!("CARGO_BIN_EXE_russet"), &[&usual, options].concat())
}

fn client(server: &Server) -> Connection {
    // The server listens by now, which `connect` makes sure of.
    drop(server.connect());
    let client = redis::Client::open(format!("redis://127.0.0.1:{}/", server.port())).expect("an address");
    client.get_connection().expect("a connection")
}

fn text(client: &mut Connection, words: &[&str]) -> String {
    redis::cmd(words[0]).arg(&words[1..]).query(client).unwrap_or_else(|error| panic!("{words:?}: {error}"))
}

fn info(client: &mut Connection, field: &str) -> String {
    info::field(&text(client, &["INFO", "everything"]), field)
}

fn dir_of(client: &mut Connection) -> std::path::PathBuf {
    let (_, dir): (String, String) = redis::cmd("CONFIG").arg(&["GET", "dir"]).query(client).expect("the directory");
    dir.into()
}

/// Does the replica have its master's offset and data?
fn is_in_step(master: &mut Connection, replica: &mut Connection) -> bool {
    info(replica, "master_link_status") == "up"
        && info(replica, "slave_repl_offset") == info(master, "master_repl_offset")
        && text(master, &["DEBUG", "DIGEST"]) == text(replica, &["DEBUG", "DIGEST"])
}

#[test]
fn client_list_of_a_replica_describes_the_link_to_its_master() {
    let (first, second) = (ours(&[]), ours(&[]));
    let (mut master, mut replica) = (client(&first), client(&second));
    text(&mut replica, &["REPLICAOF", "127.0.0.1", &first.port().to_string()]);
    wait_until("the replica is in sync", || is_in_step(&mut master, &mut replica));
    text(&mut master, &["SET", "key", "1"]);
    assert_eq!(text(&mut master, &["WAIT", "1", "60000"]), "1");
    let line = text(&mut replica, &["CLIENT", "LIST", "TYPE", "master"]);
    let field = |name: &str| line.split_whitespace().find_map(|field| field.strip_prefix(name)).expect(name);
    let replicas = text(&mut master, &["CLIENT", "LIST", "TYPE", "replica"]);
    assert!(replicas.contains(&format!(" addr={} ", field("laddr="))), "{line}{replicas}");
    assert_eq!((field("cmd="), field("user=")), ("set", "(superuser)"));
    for name in ["fd=", "tot-net-in=", "tot-net-out=", "tot-cmds="] {
        assert_ne!(field(name), "0", "{line}");
    }
}

/// A relay to a server whose connections can be broken.
#[derive(Clone)]
struct Wire {
    port: u16,
    is_cut: Arc<AtomicBool>,
    ends: Arc<Mutex<Vec<TcpStream>>>,
}

impl Wire {
    fn to(server: u16) -> Wire {
        let listener = TcpListener::bind(("127.0.0.1", 0)).expect("a port");
        let port = listener.local_addr().expect("an address").port();
        let wire = Wire { port, is_cut: Arc::default(), ends: Arc::default() };
        let of_thread = wire.clone();
        std::thread::spawn(move || {
            for replica in listener.incoming().map_while(Result::ok) {
                if !of_thread.is_cut.load(Ordering::SeqCst) {
                    of_thread.join(replica, server);
                }
            }
        });
        wire
    }

    fn join(&self, replica: TcpStream, server: u16) {
        let Ok(master) = TcpStream::connect(("127.0.0.1", server)) else { return };
        let twin = |stream: &TcpStream| stream.try_clone().expect("a second handle");
        self.ends.lock().expect("no panic").extend([twin(&replica), twin(&master)]);
        for (mut from, mut to) in [(twin(&replica), twin(&master)), (master, replica)] {
            std::thread::spawn(move || {
                let mut bytes = vec![0; 64 << 10];
                while let Ok(count @ 1..) = from.read(&mut bytes) {
                    if to.write_all(&bytes[..count]).is_err() {
                        break;
                    }
                }
                let _ = (from.shutdown(Shutdown::Both), to.shutdown(Shutdown::Both));
            });
        }
    }

    fn cut(&self, time: Duration) {
        self.is_cut.store(true, Ordering::SeqCst);
        for end in self.ends.lock().expect("no panic").drain(..) {
            let _ = end.shutdown(Shutdown::Both);
        }
        std::thread::sleep(time);
        self.is_cut.store(false, Ordering::SeqCst);
    }
}

/// Writes values of a kilobyte until it is told to stop.
fn write_on(server: &Server, is_over: &AtomicBool) {
    let (mut client, value) = (client(server), "v".repeat(1000));
    for round in 0u64.. {
        let mut pipe = redis::pipe();
        for number in 0..50 {
            pipe.cmd("SET").arg(format!("key{}", (round * 50 + number) % 5000)).arg(&value).ignore();
            pipe.cmd("INCR").arg("count").ignore();
        }
        pipe.query::<()>(&mut client).expect("writes");
        if is_over.load(Ordering::Relaxed) {
            return;
        }
        std::thread::sleep(Duration::from_millis(5));
    }
}

#[test]
fn a_link_that_breaks_again_and_again_costs_no_second_full_sync() {
    let (cuts, cut_ms) =
        (environment::count("RUSSET_REPLICATION_CUTS", 4), environment::count("RUSSET_REPLICATION_CUT_MS", 600));
    let (first, second) = (ours(&[]), ours(&[]));
    let (mut master, mut replica) = (client(&first), client(&second));
    let wire = Wire::to(first.port());
    text(&mut replica, &["REPLICAOF", "127.0.0.1", &wire.port.to_string()]);
    let is_over = AtomicBool::new(false);
    std::thread::scope(|scope| {
        scope.spawn(|| write_on(&first, &is_over));
        let mut rng = Rng::new(cuts);
        for _ in 0..cuts {
            wait_until("the link is up", || info(&mut replica, "master_link_status") == "up");
            std::thread::sleep(Duration::from_millis(rng.below(200)));
            wire.cut(Duration::from_millis(rng.below(cut_ms)));
        }
        is_over.store(true, Ordering::Relaxed);
    });
    wait_until("the replica is in step", || is_in_step(&mut master, &mut replica));
    let (full, partial) = (info(&mut master, "sync_full"), info(&mut master, "sync_partial_ok"));
    println!("{cuts} cuts of up to {cut_ms} ms: {full} full syncs, {partial} partial ones");
    assert!(full == "1" && partial.parse::<u64>().expect("a number") >= cuts, "{full} full, {partial} partial");
}

/// Megabytes of memory that a process has.
fn resident_mb(process: &str) -> u64 {
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).expect("a process");
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).expect("its memory");
    line.trim().trim_end_matches(" kB").parse::<u64>().expect("a number") / 1024
}

#[test]
fn a_suspended_replica_resumes_from_its_offset() {
    let written_mb = environment::count("RUSSET_REPLICATION_STOPPED_MB", 60);
    // The master closes the link on timeout meanwhile.
    let timeouts = ["--repl-timeout", "2", "--repl-ping-replica-period", "1"];
    let (first, second) = (ours(&timeouts), ours(&timeouts));
    let (mut master, mut replica) = (client(&first), client(&second));
    text(&mut replica, &["REPLICAOF", "127.0.0.1", &first.port().to_string()]);
    wait_until("the replica is in step", || is_in_step(&mut master, &mut replica));
    let (process, stopped) = (info(&mut master, "process_id"), info(&mut replica, "process_id"));
    let value = "v".repeat(100_000);
    let mut write = |count: u64| {
        for _ in 0..count {
            text(&mut master, &["SET", "key", &value]);
        }
    };
    write(100);
    let before = resident_mb(&process);
    signal("STOP", &stopped);
    let mut most = before;
    for _ in 0..written_mb {
        write(10);
        most = most.max(resident_mb(&process));
    }
    wait_until("the master gives the link up", || info(&mut master, "connected_slaves") == "0");
    assert_eq!(info(&mut master, "lost_replicas"), "1");
    signal("CONT", &stopped);
    wait_until("the replica is in step again", || is_in_step(&mut master, &mut replica));
    println!("{written_mb} MB while the replica stood still: the master grew from {before} to {most} MB");
    assert_eq!(info(&mut master, "sync_full"), "1", "it goes on where it was");
    resources::assert_used_memory_is_right(&mut master);
    assert!(most <= before + 64, "the master grew from {before} to {most} MB");
}

/// The replica may have the only copy of these writes.
#[test]
fn a_replica_applies_all_that_its_master_sent_before_it_died() {
    let (first, second) = (ours(&[]), ours(&[]));
    let (mut master, mut replica) = (client(&first), client(&second));
    text(&mut replica, &["REPLICAOF", "127.0.0.1", &first.port().to_string()]);
    wait_until("the replica is in step", || is_in_step(&mut master, &mut replica));
    let (process, stopped) = (info(&mut master, "process_id"), info(&mut replica, "process_id"));
    signal("STOP", &stopped);
    for number in 0..300 {
        text(&mut master, &["SET", &format!("key:{number}"), "1"]);
    }
    // WAIT times out without an acknowledgement, after the turn that has sent the last write.
    assert_eq!(text(&mut master, &["WAIT", "1", "10"]), "0");
    signal("KILL", &process);
    signal("CONT", &stopped);
    wait_until("the link is gone", || info(&mut replica, "master_link_status") == "down");
    assert_eq!(text(&mut replica, &["DBSIZE"]), "300");
}
