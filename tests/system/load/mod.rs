//! Many clients, slow clients and hostile ones against Russet, over real sockets.

#[cfg(target_os = "linux")]
mod blocking_save;
#[cfg(all(target_os = "linux", not(russet_portable)))]
mod bystanders;
mod full_cache;
mod io_threads;
mod large_node;
#[cfg(all(target_os = "linux", not(russet_portable)))]
mod loading;
mod overload;
#[cfg(all(target_os = "linux", not(russet_portable)))]
mod reply_spill;
#[cfg(all(target_os = "linux", not(russet_portable)))]
mod saves;
#[cfg(all(target_os = "linux", not(russet_portable)))]
mod squeezes;
// On Arm, partly used slabs alone leave larger gaps.
#[cfg(all(target_os = "linux", not(russet_portable), not(target_arch = "aarch64")))]
mod waste;
mod zero_copy;

use std::io::{ErrorKind, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use crate::client::Conn;
use crate::server::Server;
use crate::wait::{TIMEOUT, wait_for, wait_until};

fn ours(options: &[&str]) -> Server {
    Server::start(env!("CARGO_BIN_EXE_russet"), options)
}

/// Excludes the program's own pages, which the kernel can reclaim.
#[cfg(target_os = "linux")]
fn peak_anonymous_kb(server: &Server) -> usize {
    let status = std::fs::read_to_string(format!("/proc/{}/status", server.process.id())).expect("the status");
    let field = |name: &str| -> usize {
        let line = status.lines().find_map(|line| line.strip_prefix(name)).expect("the field");
        line.trim_end_matches("kB").trim().parse().expect("a number")
    };
    field("VmHWM:") - field("RssFile:")
}

/// As many as asked for, unless the machine allows fewer open files to this process.
pub(crate) fn allowed(count: usize) -> usize {
    let mut limit = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the pointer is to a live rlimit.
    unsafe { libc::getrlimit(libc::RLIMIT_NOFILE, &mut limit) };
    limit.rlim_cur = limit.rlim_max;
    // SAFETY: the pointer is to a live rlimit.
    unsafe { libc::setrlimit(libc::RLIMIT_NOFILE, &limit) };
    count.min((limit.rlim_max as usize).saturating_sub(500))
}

#[test]
fn thousands_of_idle_connections_take_little_memory_and_can_all_send_at_once() {
    let server = ours(&["--maxclients", "12000"]);
    let mut watcher = Conn::to(&server);
    let count = allowed(10_000);
    let mut clients: Vec<TcpStream> = Vec::with_capacity(count);
    let before = (watcher.info("used_memory"), watcher.info("used_memory_rss"));
    let mut pong = [0; 7];
    for _ in 0..count {
        let mut client = server.connect();
        client.set_read_timeout(Some(Duration::from_secs(60))).expect("a timeout");
        // Buffers that were lent for a request must be back.
        client.write_all(b"PING\r\n").expect("a request");
        client.read_exact(&mut pong).expect("a reply");
        clients.push(client);
    }
    let after = (watcher.info("used_memory"), watcher.info("used_memory_rss"));
    let each = |before: u64, after: u64| after.saturating_sub(before) / count as u64;
    let (used, resident) = (each(before.0, after.0), each(before.1, after.1));
    assert!(used <= 1024 && resident <= 1536, "{used} bytes used and {resident} resident for each connection");
    let request = b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1\r\nv\r\n*2\r\n$3\r\nGET\r\n$1\r\nk\r\n";
    for client in &mut clients[..count / 2] {
        client.write_all(request).expect("a request");
    }
    for client in &mut clients[..count / 2] {
        let mut reply = [0; 12];
        client.read_exact(&mut reply).expect("a reply");
        assert_eq!(&reply, b"+OK\r\n$1\r\nv\r\n");
    }
    assert_eq!(watcher.info("connected_clients"), count as u64 + 1);
}

#[test]
fn a_slow_reader_is_cut_off_at_its_limit() {
    let limit = 8 << 20;
    let server = ours(&["--client-output-buffer-limit", &format!("normal {limit} 0 0")]);
    let mut other = Conn::to(&server);
    for (kind, request) in [("long value", "GET long"), ("many small ones", "LRANGE list 0 -1")] {
        other.ask_inline(&format!("SET long {}", "x".repeat(60_000)));
        for _ in 0..20 {
            other.ask_inline(&format!("APPEND long {}", "x".repeat(50_000)));
            other.ask_inline(&format!("RPUSH list {}", "abcdefghij ".repeat(5_000)));
        }
        let (cut, base) = (other.info("client_output_buffer_limit_disconnections"), other.info("used_memory"));
        // It asks for a gigabyte and reads nothing.
        let mut slow = server.connect();
        let written = slow.write_all(format!("{request}\r\n").repeat(1000).as_bytes());
        assert!(written.is_ok() || written.is_err_and(|error| error.kind() == ErrorKind::ConnectionReset));
        let mut most = 0;
        while other.info("client_output_buffer_limit_disconnections") == cut {
            most = most.max(other.info("used_memory").saturating_sub(base));
        }
        assert!(most < 3 * limit, "{kind}: {most} bytes for one slow reader");
        slow.set_read_timeout(Some(Duration::from_secs(60))).expect("a timeout");
        // Bytes in the kernel's buffers may still arrive before EOF.
        let mut rest = vec![0; 1 << 20];
        while slow.read(&mut rest).is_ok_and(|count| count > 0) {}
        assert_eq!(other.ask_inline("PING"), "+PONG");
    }
}

#[test]
fn a_transaction_with_endless_replies_is_cut_off_too() {
    let limit = 8 << 20;
    let server = ours(&["--client-output-buffer-limit", &format!("normal {limit} 0 0")]);
    let mut other = Conn::to(&server);
    for _ in 0..20 {
        other.ask_inline(&format!("RPUSH list {}", "abcdefghij ".repeat(5_000)));
    }
    let peak = other.info("used_memory");
    let mut greedy = server.connect();
    greedy.set_read_timeout(Some(Duration::from_secs(60))).expect("a timeout");
    let queue = "LRANGE list 0 -1\r\n".repeat(500);
    greedy.write_all(format!("MULTI\r\n{queue}EXEC\r\n").as_bytes()).expect("a request");
    let mut rest = vec![0; 1 << 20];
    while greedy.read(&mut rest).is_ok_and(|count| count > 0) {}
    assert_eq!(other.info("client_output_buffer_limit_disconnections"), 1);
    let most = other.info("used_memory_peak") - peak;
    assert!(most < 6 * limit, "{most} bytes for one transaction");
}

#[test]
fn partial_requests_of_unauthenticated_clients_take_bounded_memory() {
    let server = ours(&["--requirepass", "secret", "--maxclients", "5000"]);
    let mut watcher = Conn::to(&server);
    assert_eq!(watcher.ask_inline("AUTH secret"), "+OK");
    let before = watcher.info("used_memory");
    let count = allowed(2_000);
    let half = [b"*3\r\n$4\r\nAUTH\r\n$1\r\nx\r\n$16384\r\n".as_slice(), &[b'x'; 16_000]].concat();
    let mut strangers: Vec<TcpStream> = (0..count).map(|_| server.connect()).collect();
    for stranger in &mut strangers {
        stranger.write_all(&half).expect("half a request");
    }
    wait_until("all input is read", || watcher.info("total_net_input_bytes") >= (count * half.len()) as u64);
    // I/O threads may still hold the buffers into which they have read.
    wait_for(TIMEOUT, || {
        let each = (watcher.info("used_memory") - before) / count as u64;
        (each < 24 * 1024).then_some(()).ok_or_else(|| format!("{each} bytes for each stranger"))
    });
    // A client that exceeds the limit is disconnected.
    let mut greedy = Conn::to(&server);
    greedy.send_bytes(b"*1000\r\n");
    assert_eq!(greedy.line().expect("a reply"), "-ERR Protocol error: unauthenticated multibulk length");
    drop(strangers);
    wait_until("the clients are closed", || watcher.info("connected_clients") <= 2);
    assert!(watcher.info("used_memory") < before + (1 << 20));
}

#[test]
fn clients_together_stay_below_their_limit() {
    let server = ours(&["--maxmemory-clients", "20mb"]);
    let mut watcher = Conn::to(&server);
    assert_eq!(watcher.ask_inline("CLIENT NO-EVICT ON"), "+OK");
    let before = watcher.info("used_memory");
    let mut hogs: Vec<TcpStream> = (0..60).map(|_| server.connect()).collect();
    for hog in &mut hogs {
        // The write fails if the client has been evicted meanwhile.
        let _ = hog.write_all(b"*2\r\n$3\r\nGET\r\n$10000000\r\n").and_then(|()| hog.write_all(&[b'x'; 1_000_000]));
    }
    wait_until("clients are evicted", || watcher.info("evicted_clients") >= 30);
    let used = watcher.info("used_memory") - before;
    assert!(used < 30 << 20, "{used} bytes for all clients");
}
