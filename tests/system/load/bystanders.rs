//! Near the process's limit, no client waits for another client or node, and none is closed while eviction still helps.

use std::net::TcpStream;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

use russet_core::base::Rng;

use super::io_threads::request;
use super::squeezes::{LIMIT_MB, MAXMEMORY_MB, MB, start, write};
use super::{ours, peak_anonymous_kb};
use crate::client::Conn;
use crate::server::{Server, signal};
use crate::six::Six;
use crate::wait::wait_until;

fn full_cache(options: &[&str]) -> (Server, Conn) {
    let server = start(&[&["--maxmemory-policy", "allkeys-lru"], options].concat());
    let mut conn = Conn::to(&server);
    write(&mut conn, &mut Rng::new(1), &["SET"], 10_000, MAXMEMORY_MB);
    (server, conn)
}

fn connect(port: u16) -> Conn {
    Conn::new(TcpStream::connect(("127.0.0.1", port)).unwrap())
}

fn set(key: &str, bytes: usize) -> Vec<u8> {
    request(&[b"SET", key.as_bytes(), &vec![b'v'; bytes]])
}

#[track_caller]
fn assert_accepted(conn: &mut Conn, bytes: &[u8]) {
    conn.send_bytes(bytes);
    assert_eq!(conn.line().as_deref(), Some("+OK"));
}

#[test]
fn no_upload_waits_for_slow_ones() {
    let upload = set("slow", MB);
    // The slow uploads are within their budget, or beyond it.
    for (sent_bytes, threads) in [(1000, "1"), (MB - 100_000, "1"), (MB - 100_000, "4")] {
        let (server, mut conn) = full_cache(&["--io-threads", threads]);
        let (head, rest) = upload.split_at(sent_bytes);
        let mut slow: Vec<Conn> = (0..16).map(|_| Conn::to(&server)).collect();
        let input_before = conn.info("total_net_input_bytes") as usize;
        for uploader in &mut slow {
            uploader.send_bytes(head);
        }
        wait_until("all bytes are read", || {
            conn.info("mem_clients_normal") as usize >= slow.len() * sent_bytes
                && conn.info("total_net_input_bytes") as usize >= input_before + slow.len() * sent_bytes
        });
        for _ in 0..10 {
            assert_accepted(&mut conn, &set("fast", MB));
        }
        for uploader in &mut slow {
            assert_accepted(uploader, rest);
        }
        assert!(peak_anonymous_kb(&server) < LIMIT_MB * 1024, "{} KB", peak_anonymous_kb(&server));
    }
}

/// The details that `ss` shows of the TCP sockets that match a filter.
fn sockets(filter: &str) -> String {
    let output = Command::new("ss").args(["-Htmn", "state", "established", filter]).output();
    String::from_utf8(output.expect("ss; install it with: apt install iproute2").stdout).unwrap()
}

#[test]
fn a_slow_upload_does_not_enlarge_its_receive_buffer() {
    let server = ours(&[]);
    let mut observer = Conn::to(&server);
    let mut uploader = Conn::to(&server);
    // The second part is read into the argument, and the third shows that the server has finished that read.
    let upload = set("key", MB);
    for end in [1000, 2000, 3000] {
        uploader.send_bytes(&upload[end - 1000..end]);
        wait_until("it is read", || observer.ask_inline("CLIENT LIST").contains(&format!(" tot-net-in={end} ")));
    }
    let details = sockets(&format!("sport = :{}", server.port()));
    let sizes: Vec<usize> = details.split(',').filter_map(|field| field.strip_prefix("rb")?.parse().ok()).collect();
    assert!(sizes.len() == 2 && sizes[0].abs_diff(sizes[1]) < MB / 2, "{details}");
}

/// Several I/O threads keep no order between connections, even for short requests.
#[test]
fn a_deletion_does_not_overtake_an_upload_that_has_arrived() {
    for threads in ["1", "2"] {
        delete_arrived_uploads(threads);
    }
}

fn delete_arrived_uploads(threads: &str) {
    let (server, mut conn) = full_cache(&["--io-threads", threads]);
    let mut deleter = Conn::to(&server);
    let upload = set("probe", 100_000);
    let own_socket = format!("sport = :{}", conn.socket().get_ref().local_addr().unwrap().port());
    let is_growing = AtomicBool::new(true);
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let mut grower = Conn::to(&server);
            let append = |key: usize| vec![b"APPEND".to_vec(), key.to_string().into_bytes(), vec![b'v'; 1000]];
            for _ in 0..24 {
                for first in (0..4000).step_by(200) {
                    grower.pipeline(&(first..first + 200).map(append).collect::<Vec<_>>());
                }
            }
            is_growing.store(false, Ordering::Relaxed);
        });
        while is_growing.load(Ordering::Relaxed) {
            conn.send_bytes(&upload);
            // The second column is the number of bytes that the server has not acknowledged.
            wait_until("it has arrived", || sockets(&own_socket).split_whitespace().nth(1) == Some("0"));
            // As in Redis, reading a long request can take several turns.
            for _ in 0..4 {
                deleter.ask_inline("PING");
            }
            deleter.ask_inline("DEL probe");
            assert_eq!(conn.line().as_deref(), Some("+OK"));
            assert_eq!(deleter.ask_inline("EXISTS probe"), ":0");
        }
    });
}

#[test]
fn a_deletion_does_not_overtake_a_request_with_several_long_arguments() {
    let server = ours(&["--io-threads", "1"]);
    let [mut writer, mut deleter] = [(); 2].map(|()| Conn::to(&server));
    let value = vec![b'v'; 40_000];
    let upload = request(&[b"RPUSH", b"list", &value, &value, &value, &value, &value]);
    let writer_port = writer.socket().get_ref().local_addr().unwrap().port();
    let server_socket = format!("sport = :{} and dport = :{writer_port}", server.port());
    let stat_path = format!("/proc/{}/stat", server.process.id());
    wait_until("the socket has held the whole request", || {
        // This enlarges the socket's buffers.
        assert_accepted(&mut writer, &set("large", 8 * MB));
        deleter.ask_inline("DEL list");
        signal("STOP", server.process.id());
        wait_until("the server has stopped", || std::fs::read_to_string(&stat_path).unwrap().contains(") T "));
        writer.send_bytes(&upload);
        // The first column is the number of bytes that the server has not read.
        let has_arrived = sockets(&server_socket).split_whitespace().next() == Some(&upload.len().to_string());
        deleter.send_bytes(b"DEL list\r\n");
        signal("CONT", server.process.id());
        assert_eq!(writer.line().as_deref(), Some(":5"));
        let reply = deleter.line().expect("an open connection");
        assert!(reply == ":1" || !has_arrived, "{reply}");
        has_arrived
    });
}

#[test]
fn subscribers_that_lag_cost_keys_instead_of_their_connections() {
    const MESSAGE_COUNT: usize = 100_000;
    let (server, mut conn) = full_cache(&["--working-memory", "16mb"]);
    let subscribe = |_| {
        let mut subscriber = Conn::to(&server);
        subscriber.ask_inline("SUBSCRIBE news");
        subscriber
    };
    let subscribers: Vec<Conn> = (0..20).map(subscribe).collect();
    let publish = vec![b"PUBLISH".to_vec(), b"news".to_vec(), vec![b'v'; 100]];
    for _ in 0..MESSAGE_COUNT / 500 {
        conn.pipeline(&vec![publish.clone(); 500]);
    }
    assert_eq!(conn.ask_inline("PUBLISH news last"), format!(":{}", subscribers.len()));
    assert!(conn.info("evicted_keys") > 1000, "{} keys", conn.info("evicted_keys"));
    assert!(peak_anonymous_kb(&server) < LIMIT_MB * 1024, "{} KB", peak_anonymous_kb(&server));
}

/// The key `b` belongs to node 0, `c` to node 1, and `a` to node 2.
#[test]
fn only_the_senders_to_a_frozen_shard_wait() {
    const FROZEN: usize = 0;
    const ENTRY: usize = 2;
    let options = &["--proxy-port", "{free_port}", "--proxy-timeout", "600000", "--cluster-node-timeout", "600000"];
    let mut six = Six::start_with(options);
    six.ask::<()>(ENTRY, "CONFIG SET process-memory-limit 96mb");
    let proxy_port = six.ask::<(String, u16)>(ENTRY, "CONFIG GET proxy-port").1;
    let mut direct = connect(six.ports()[ENTRY]);
    let mut proxied = connect(proxy_port);
    assert_accepted(&mut proxied, &set("b", 10));
    six.signal(FROZEN, "STOP");
    let forwarded_before = direct.info("proxy_forwarded_requests");
    let mut held = connect(proxy_port);
    held.send_bytes(&set("b", 24 * MB));
    wait_until("it is forwarded", || direct.info("proxy_forwarded_requests") > forwarded_before);
    let mut waiting = connect(proxy_port);
    let upload = set("b", MB);
    let (head, rest) = upload.split_at(1000);
    waiting.send_bytes(head);

    assert_accepted(&mut direct, &set("a", MB));
    assert_accepted(&mut proxied, &set("a", MB));
    assert_accepted(&mut proxied, &set("c", MB));

    six.signal(FROZEN, "CONT");
    assert_eq!(held.line().as_deref(), Some("+OK"));
    assert_accepted(&mut waiting, rest);
}

#[test]
fn the_link_to_a_frozen_node_is_closed_only_before_its_messages_exceed_the_limit() {
    const PUBLISHER: usize = 0;
    const FROZEN: usize = 4;
    for (limit, is_closed) in [("64mb", true), ("2gb", false)] {
        let mut six = Six::start_with(&["--cluster-node-timeout", "600000"]);
        six.ask::<()>(PUBLISHER, &format!("CONFIG SET process-memory-limit {limit}"));
        six.signal(FROZEN, "STOP");
        let mut conn = connect(six.ports()[PUBLISHER]);
        let publish = request(&[b"PUBLISH", b"news", &vec![b'v'; 100_000]]);
        for _ in 0..800 {
            conn.send_bytes(&publish);
            assert_eq!(conn.line().as_deref(), Some(":0"));
        }
        let peak_bytes = conn.info("used_memory_peak") as usize;
        assert_eq!(peak_bytes < 64 * MB, is_closed, "{peak_bytes} bytes");
        assert_eq!(six.cluster_info(PUBLISHER).contains("links_buffer_limit_exceeded:0"), !is_closed);
        six.signal(FROZEN, "CONT");
    }
}

#[test]
fn one_large_message_closes_no_link_of_a_tight_process() {
    const PUBLISHER: usize = 0;
    const RECEIVER: usize = 4;
    let mut six = Six::start_with(&["--cluster-node-timeout", "600000"]);
    six.ask::<()>(PUBLISHER, "CONFIG SET process-memory-limit 128mb");
    let mut subscriber = connect(six.ports()[RECEIVER]);
    subscriber.ask(&["SUBSCRIBE", "news"]);
    six.signal(RECEIVER, "STOP");
    let mut conn = connect(six.ports()[PUBLISHER]);
    conn.send_bytes(&request(&[b"PUBLISH", b"news", &vec![b'v'; 18 * MB]]));
    conn.send_bytes(&request(&[b"PUBLISH", b"news", b"last"]));
    assert_eq!([conn.line(), conn.line()].map(Option::unwrap), [":0", ":0"]);
    six.signal(RECEIVER, "CONT");
    while subscriber.line().expect("an open connection") != "last" {}
    assert!(six.cluster_info(PUBLISHER).contains("links_buffer_limit_exceeded:0"));
}
