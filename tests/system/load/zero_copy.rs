//! Replies that share their pages with a socket must not change, whatever happens to the key afterwards.

use std::io::{Read, Write};
use std::net::TcpStream;

use russet_core::base::Rng;
use russet_core::storage::frozen::Pager;

use super::io_threads::{ask, bulk, request, send, used_memory, with_each_count};
use crate::server::Server;

/// More reads than a string needs to be sent without a copy.
const WARM_UP_READS: usize = 12;

fn random_bytes(seed: u64, len: usize) -> Vec<u8> {
    let mut rng = Rng::new(seed);
    (0..len).map(|_| rng.below(256) as u8).collect()
}

#[track_caller]
fn expect(mut stream: &TcpStream, expected: &[u8]) {
    let mut reply = vec![0; expected.len()];
    stream.read_exact(&mut reply).unwrap();
    assert!(reply == expected, "the reply differs at byte {:?}", reply.iter().zip(expected).position(|(a, b)| a != b));
}

fn set(mut stream: &TcpStream, key: &str, value: &[u8]) {
    stream.write_all(&request(&[b"SET", key.as_bytes(), value])).unwrap();
    expect(stream, b"+OK\r\n");
}

/// Stores a string and reads it often. Returns the connection.
fn warm_up(server: &Server, key: &str, value: &[u8]) -> TcpStream {
    let mut stream = send(server, "");
    set(&stream, key, value);
    for _ in 0..WARM_UP_READS {
        stream.write_all(&request(&[b"GET", key.as_bytes()])).unwrap();
        expect(&stream, &bulk(value));
    }
    stream
}

#[test]
fn an_unread_reply_keeps_its_bytes_when_the_key_changes() {
    let changes =
        ["SETRANGE key 40000 changed", "BITFIELD key INCRBY u8 300000 1", "APPEND key tail", "DEL key", "FLUSHALL"];
    with_each_count(&[], |server| {
        for (seed, change) in (0..).zip(changes) {
            let value = random_bytes(seed, 70_000);
            let mut reader = warm_up(server, "key", &value);
            reader.write_all(b"GET key\r\n").unwrap();
            reader.peek(&mut [0]).unwrap();
            assert!(!ask(server, change).starts_with('-'));
            // These values reuse the freed memory.
            let writer = send(server, "");
            (0..20).for_each(|index| set(&writer, &format!("other:{seed}:{index}"), &vec![b'x'; value.len()]));
            expect(&reader, &bulk(&value));
        }
    });
}

#[test]
fn a_string_can_be_changed_after_it_was_sent_without_a_copy() {
    with_each_count(&[], |server| {
        let mut value = random_bytes(1, 300_000);
        let mut stream = warm_up(server, "key", &value);
        stream.write_all(b"SETRANGE key 100000 changed\r\nGET key\r\n").unwrap();
        value[100_000..100_007].copy_from_slice(b"changed");
        expect(&stream, &[&b":300000\r\n"[..], &bulk(&value)].concat());
    });
}

#[test]
fn bytes_that_a_full_or_closed_socket_refuses_reach_no_other_client() {
    with_each_count(&[], |server| {
        let (large, small) = (random_bytes(1, 1_000_003), random_bytes(2, 65_536));
        let (mut slow, mut fast) = (warm_up(server, "large", &large), warm_up(server, "small", &small));
        slow.write_all("GET large\r\nPING\r\nGET small\r\n".repeat(20).as_bytes()).unwrap();
        for _ in 0..20 {
            send(server, "GET large\r\n".repeat(8)).peek(&mut [0]).unwrap();
            fast.write_all(b"MGET small small\r\n").unwrap();
            expect(&fast, &[b"*2\r\n".to_vec(), bulk(&small), bulk(&small)].concat());
            expect(&slow, &[bulk(&large), b"+PONG\r\n".to_vec(), bulk(&small)].concat());
        }
    });
}

#[test]
fn deleting_a_string_that_was_sent_without_a_copy_frees_its_memory() {
    with_each_count(&[], |server| {
        let (value, before) = (random_bytes(1, 1 << 20), used_memory(server));
        for _ in 0..16 {
            warm_up(server, "key", &value);
        }
        assert!(used_memory(server) - before < 4 << 20);
    });
}

#[test]
fn a_system_that_keeps_discarded_pages_is_detected() {
    let can_replace = |replace| Pager { page_bytes: 4096, replace }.can_replace();
    assert!(!can_replace(|_| true));
    assert!(!can_replace(|_| false));
    assert!(can_replace(|pages| {
        pages.fill(0);
        true
    }));
}

#[test]
#[cfg(all(target_os = "linux", not(russet_portable)))]
fn only_the_directive_makes_the_server_open_a_pipe() {
    for (setting, opens_pipe) in [("yes", true), ("no", false)] {
        let server = Server::start(env!("CARGO_BIN_EXE_russet"), &["--zero-copy-replies", setting]);
        let info = ask(&server, "INFO server");
        let pid = crate::info::number(&info, "process_id");
        let count_pipes = || {
            let targets = std::fs::read_dir(format!("/proc/{pid}/fd")).unwrap().flatten();
            let targets = targets.filter_map(|entry| std::fs::read_link(entry.path()).ok());
            targets.filter(|target| target.to_string_lossy().starts_with("pipe:")).count()
        };
        let before = count_pipes();
        warm_up(&server, "key", &random_bytes(1, 65_536));
        assert_eq!(count_pipes() > before, opens_pipe);
    }
}
