//! Replies that would take the process beyond its memory limit.

use std::io::Read;

use super::io_threads::{ask, bulk, request, send, wait_for, with_each_count};
use super::peak_anonymous_kb;
use crate::server::Server;
use crate::wait::wait_until;

const LIMIT_KB: usize = 64 * 1024;
const KEYS: usize = 4000;
/// The system's temporary directory may be on tmpfs, to which nothing is spilled.
const OPTIONS: [&str; 2] = ["--dir", env!("CARGO_TARGET_TMPDIR")];

fn key(number: usize) -> Vec<u8> {
    format!("key:{}", number % KEYS).into_bytes()
}

/// A value that is too short for replies to share it.
fn value(number: usize) -> Vec<u8> {
    format!("{:08}", number % KEYS).repeat(400).into_bytes()
}

fn exchange(server: &Server, requests: &[u8], expected: &[u8]) {
    let mut replies = vec![0; expected.len()];
    send(server, requests).read_exact(&mut replies).expect("all replies");
    assert!(replies == expected);
}

fn fill(server: &Server) {
    let requests: Vec<u8> = (0..KEYS).flat_map(|number| request(&[b"SET", &key(number), &value(number)])).collect();
    exchange(server, &requests, &b"+OK\r\n".repeat(KEYS));
}

fn values(count: usize) -> Vec<u8> {
    (0..count).map(|number| bulk(&value(number))).collect::<Vec<_>>().concat()
}

/// An MGET of `count` keys, and its reply.
fn mget(count: usize) -> (Vec<u8>, Vec<u8>) {
    let keys: Vec<Vec<u8>> = (0..count).map(key).collect();
    let argv: Vec<&[u8]> = [&b"MGET"[..]].into_iter().chain(keys.iter().map(Vec::as_slice)).collect();
    (request(&argv), [format!("*{count}\r\n").into_bytes(), values(count)].concat())
}

/// Limits the process, and reads `count` values with MGET, in a transaction, and in a pipeline before a write.
fn read_in_bulk(server: &Server, count: usize) {
    let gets = (0..count).map(|number| request(&[b"GET", &key(number)])).collect::<Vec<_>>().concat();
    let (mget, array) = mget(count);
    // The limit must apply without waiting for cron.
    assert_eq!(ask(server, "CONFIG SET process-memory-limit 64mb"), "+OK");
    exchange(server, &mget, &array);

    let queued = b"+QUEUED\r\n".repeat(count);
    exchange(server, &[b"MULTI\r\n", &gets[..], b"EXEC\r\n"].concat(), &[b"+OK\r\n", &queued[..], &array].concat());

    let mut pipeline = send(server, [&gets[..], b"SET last written\r\nQUIT\r\n"].concat());
    wait_for(server, "GET last", "written");
    let mut replies = Vec::new();
    pipeline.read_to_end(&mut replies).expect("all replies");
    assert!(replies == [&values(count)[..], b"+OK\r\n+OK\r\n"].concat());
}

fn has_spill_file(server: &Server) -> bool {
    let descriptors = std::fs::read_dir(format!("/proc/{}/fd", server.process.id())).expect("the descriptors");
    let mut paths = descriptors.filter_map(|entry| std::fs::read_link(entry.ok()?.path()).ok());
    paths.any(|path| path.to_string_lossy().contains(".replies"))
}

#[test]
fn replies_beyond_the_process_limit_are_spilled_and_arrive_complete() {
    with_each_count(&OPTIONS, |server| {
        fill(server);
        read_in_bulk(server, 24_000);
        assert!(peak_anonymous_kb(server) < LIMIT_KB, "{} KB", peak_anonymous_kb(server));
        assert_eq!(ask(server, "DBSIZE"), format!(":{}", KEYS + 1));
        assert!(!ask(server, "INFO memory").contains("client_output_spilled_bytes:0"));
        wait_until("the spill file is closed", || !has_spill_file(server));
    });
}

#[test]
fn many_stalled_clients_stay_within_the_process_limit() {
    with_each_count(&[&OPTIONS[..], &["--process-memory-limit", "64mb"]].concat(), |server| {
        fill(server);
        let (mget, reply) = mget(2000);
        let clients: Vec<_> = (0..12).map(|_| send(server, &mget)).collect();
        wait_for(server, "INFO commandstats", "cmdstat_mget:calls=12,");
        for mut client in clients {
            let mut received = vec![0; reply.len()];
            client.read_exact(&mut received).expect("the whole reply");
            assert!(received == reply);
        }
        assert!(peak_anonymous_kb(server) < LIMIT_KB, "{} KB", peak_anonymous_kb(server));
    });
}

#[test]
fn large_replies_that_fit_the_process_are_not_spilled() {
    with_each_count(&OPTIONS, |server| {
        fill(server);
        read_in_bulk(server, 3000);
        assert!(ask(server, "INFO memory").contains("client_output_spilled_bytes:0"));
    });
}

#[test]
fn nothing_is_spilled_with_client_output_spill_off() {
    with_each_count(&[&OPTIONS[..], &["--client-output-spill", "no"]].concat(), |server| {
        fill(server);
        assert_eq!(ask(server, "CONFIG SET process-memory-limit 64mb"), "+OK");
        let _client = send(server, mget(30_000).0);
        wait_for(server, "INFO commandstats", "cmdstat_mget:calls=1,");
        assert!(ask(server, "INFO memory").contains("client_output_spilled_bytes:0"));
        assert!(!has_spill_file(server));
    });
}

/// The process's limit in the tests of `amplifying_requests`. A script's reply may take half of it.
const LARGER_LIMIT_KB: usize = 192 * 1024;
const AMPLIFIED_COUNT: usize = 900;

/// A server with `LARGER_LIMIT_KB`, most of which the data take.
fn start_nearly_full(options: &[&str]) -> Server {
    let limit = format!("{LARGER_LIMIT_KB}kb");
    let server = super::ours(&[&OPTIONS[..], options, &["--process-memory-limit", &limit]].concat());
    for key in 0..130 {
        exchange(&server, &request(&[b"SET", key.to_string().as_bytes(), &[b'v'; 1 << 20]]), b"+OK\r\n");
    }
    server
}

/// Requests of a few kilobytes whose replies have `count` values of 100 KB. The script also writes the key `ran`.
fn amplifying_requests(server: &Server, count: usize) -> [Vec<u8>; 3] {
    let value = vec![b'v'; 100_000];
    let setup = [request(&[b"HSET", b"hash", b"f", &value]), request(&[b"XADD", b"stream", b"1-1", b"f", &value])];
    exchange(server, &setup.concat(), b":1\r\n$3\r\n1-1\r\n");
    let script = format!(
        "local all = {{}} for i = 1, {count} do all[i] = {{redis.call('HGET', 'hash', 'f')}} end \
         redis.call('INCR', 'ran') return all"
    );
    [
        request(&[vec![&b"HMGET"[..], b"hash"], vec![&b"f"[..]; count]].concat()),
        request(&[vec![&b"XREAD"[..], b"STREAMS"], vec![&b"stream"[..]; count], vec![&b"0"[..]; count]].concat()),
        request(&[b"EVAL", script.as_bytes(), b"0"]),
    ]
}

fn read_until_closed(server: &Server, requests: &[u8]) -> Vec<u8> {
    let mut replies = Vec::new();
    // The server may reset the connection.
    let _ = send(server, [requests, b"QUIT\r\n"].concat()).read_to_end(&mut replies);
    replies
}

#[test]
fn the_reply_of_any_command_or_script_is_spilled_while_it_grows() {
    let server = start_nearly_full(&[]);
    let value = bulk(&[b'v'; 100_000]);
    let entry = [&b"*2\r\n$6\r\nstream\r\n*1\r\n*2\r\n$3\r\n1-1\r\n*2\r\n$1\r\nf\r\n"[..], &value].concat();
    let elements = [value.clone(), entry, [b"*1\r\n", &value[..]].concat()];
    for (request, element) in amplifying_requests(&server, AMPLIFIED_COUNT).iter().zip(elements) {
        exchange(
            &server,
            request,
            &[format!("*{AMPLIFIED_COUNT}\r\n").into_bytes(), element.repeat(AMPLIFIED_COUNT)].concat(),
        );
        assert!(peak_anonymous_kb(&server) < LARGER_LIMIT_KB, "{} KB", peak_anonymous_kb(&server));
    }
}

#[test]
fn a_reply_stops_growing_at_the_hard_limit_or_where_nothing_can_hold_it() {
    let at_limit = (["--client-output-buffer-limit", "normal 8mb 0 0"], "client_output_buffer_limit_disconnections:4");
    for (options, closes) in [at_limit, (["--client-output-spill", "no"], "evicted_clients:4")] {
        let server = start_nearly_full(&options);
        let requests = amplifying_requests(&server, AMPLIFIED_COUNT);
        for request in &requests {
            assert_eq!(read_until_closed(&server, request), b"");
        }
        let transaction = [b"MULTI\r\n", &requests[0][..], b"INCR ran\r\nEXEC\r\n"].concat();
        assert!(b"+OK\r\n+QUEUED\r\n+QUEUED\r\n".starts_with(&read_until_closed(&server, &transaction)));
        let muted = [b"CLIENT REPLY OFF\r\n", &requests.concat()[..], b"CLIENT REPLY ON\r\n"].concat();
        assert_eq!(read_until_closed(&server, &muted), b"+OK\r\n+OK\r\n");
        assert_eq!(ask(&server, "GET ran"), "$1\r\n3");
        assert!(ask(&server, "INFO stats").contains(closes));
        assert!(peak_anonymous_kb(&server) < LARGER_LIMIT_KB, "{} KB", peak_anonymous_kb(&server));
    }
}

#[test]
fn the_pages_of_spilled_buffers_count_when_the_files_are_full() {
    const VALUE_BYTES: usize = 45_000;
    let server = super::ours(&[&OPTIONS[..], &["--process-memory-limit", &format!("{LIMIT_KB}kb")]].concat());
    exchange(&server, &request(&[b"HSET", b"hash", b"f", &[b'v'; VALUE_BYTES]]), b":1\r\n");
    let fields = vec![&b"f"[..]; 3 * LIMIT_KB * 1024 / VALUE_BYTES];
    assert_eq!(read_until_closed(&server, &request(&[vec![&b"HMGET"[..], b"hash"], fields].concat())), b"");
    assert!(peak_anonymous_kb(&server) < LIMIT_KB, "{} KB", peak_anonymous_kb(&server));
}
