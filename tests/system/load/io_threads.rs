//! Behaviour that must not depend on which thread serves a socket. Each test runs with one thread and with four.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

use russet_core::base::Rng;

use crate::server::Server;
use crate::{info, wait};

fn start(threads: &str, options: &[&str]) -> Server {
    Server::start(env!("CARGO_BIN_EXE_russet"), &[&["--io-threads", threads], options].concat())
}

pub fn with_each_count(options: &[&str], test: impl Fn(&Server)) {
    for threads in ["1", "4"] {
        test(&start(threads, options));
    }
}

pub fn bulk(bytes: &[u8]) -> Vec<u8> {
    [format!("${}\r\n", bytes.len()).as_bytes(), bytes, b"\r\n"].concat()
}

pub fn request(argv: &[&[u8]]) -> Vec<u8> {
    [format!("*{}\r\n", argv.len()).into_bytes(), argv.iter().map(|arg| bulk(arg)).collect::<Vec<_>>().concat()]
        .concat()
}

pub fn send(server: &Server, bytes: impl AsRef<[u8]>) -> TcpStream {
    let mut stream = server.connect();
    stream.set_read_timeout(Some(Duration::from_secs(60))).unwrap();
    stream.write_all(bytes.as_ref()).unwrap();
    stream
}

fn read_all(mut stream: &TcpStream) -> Vec<u8> {
    let mut bytes = Vec::new();
    stream.read_to_end(&mut bytes).unwrap();
    bytes
}

pub fn ask(server: &Server, line: &str) -> String {
    let replies = String::from_utf8(read_all(&send(server, format!("{line}\r\nQUIT\r\n")))).unwrap();
    replies.strip_suffix("\r\n+OK\r\n").unwrap().to_owned()
}

#[track_caller]
pub fn wait_for(server: &Server, line: &str, text: &str) {
    wait::wait_for(wait::TIMEOUT, || {
        let reply = ask(server, line);
        if reply.contains(text) { Ok(()) } else { Err(format!("no {text:?} in {reply}")) }
    });
}

pub fn used_memory(server: &Server) -> i64 {
    let requests = [request(&[b"INFO", b"memory"]), request(&[b"QUIT"])].concat();
    let replies = read_all(&send(server, requests));
    info::field(&String::from_utf8_lossy(&replies), "used_memory")
}

/// Random requests of one client, and the replies to them.
fn conversation(rng: &mut Rng, key: &[u8]) -> (Vec<u8>, Vec<u8>) {
    let (mut requests, mut replies) = (Vec::new(), Vec::new());
    for step in 0..120_u8 {
        let around = [3, 100, 4096, 16_384, 32_768, 65_536, 600_000][rng.below(7) as usize];
        // Values look like requests, to mislead the parsing ahead.
        let mut value = request(&[b"ECHO", &[step]]).repeat(around / 20 + 2);
        value.truncate(around - 3 + rng.below(6) as usize);
        requests.extend([request(&[b"SET", key, &value, b"EX", b"1000"]), request(&[b"GET", key])].concat());
        replies.extend([b"+OK\r\n".to_vec(), bulk(&value)].concat());
        let (more, reply) = match rng.below(12) {
            0 => (request(&[b"BLPOP", b"none", b"0.002"]), b"*-1\r\n".to_vec()),
            1 => (request(&[b"PING"]).repeat(2000), b"+PONG\r\n".repeat(2000)),
            2 => (b"\r\nPING\r\n".to_vec(), b"+PONG\r\n".to_vec()),
            3 => (request(&[b"MSET", b"a", &value, b"b", &value]), b"+OK\r\n".to_vec()),
            4 => (request(&[b"EVAL", b"return redis.call('GET', KEYS[1])", b"1", key]), bulk(&value)),
            5 => (request(&[b"APPEND", key, b"!"]), format!(":{}\r\n", value.len() + 1).into_bytes()),
            _ => continue,
        };
        requests.extend(more);
        replies.extend(reply);
    }
    ([requests, request(&[b"QUIT"])].concat(), [&replies[..], b"+OK\r\n"].concat())
}

#[test]
fn requests_that_are_split_anywhere_get_their_replies_in_order() {
    for options in [&[][..], &["--appendonly", "yes", "--appendfsync", "always"]] {
        with_each_count(options, |server| {
            std::thread::scope(|scope| {
                for seed in 0..5 {
                    let (mut rng, stream) = (Rng::new(seed), send(server, ""));
                    let (requests, replies) = conversation(&mut rng, &[seed as u8]);
                    let mut writer = stream.try_clone().unwrap();
                    writer.set_nodelay(true).unwrap();
                    scope.spawn(move || assert!(read_all(&stream) == replies, "seed {seed}"));
                    scope.spawn(move || {
                        let mut rest = &requests[..];
                        while !rest.is_empty() {
                            let most = 2 << rng.below(18);
                            let count = rest.len().min(1 + rng.below(most) as usize);
                            rest = &rest[writer.write(&rest[..count]).unwrap()..];
                            std::thread::yield_now();
                        }
                    });
                }
            });
        });
    }
}

#[test]
fn a_client_that_has_closed_its_side_gets_its_whole_reply() {
    with_each_count(&[], |server| {
        ask(server, "SETRANGE big 19999999 x");
        let mut stream = send(server, "GET big\r\n");
        stream.shutdown(Shutdown::Write).unwrap();
        stream.read_exact(&mut [0; 1]).unwrap();
        wait_for(server, "CLIENT LIST", "flags=A");
        assert_eq!(read_all(&stream).len(), 20_000_000 + 12);
        wait_for(server, "INFO clients", "connected_clients:1\r");
    });
}

#[test]
fn unwritten_output_counts_toward_limits() {
    let limits = [
        ("client-output-buffer-limit 'normal 0 10mb 0'", "client_output_buffer_limit_disconnections:1\r"),
        ("maxmemory-clients 10mb", "evicted_clients:1\r"),
    ];
    for ((limit, counter), last) in limits.into_iter().flat_map(|limit| [(limit, ""), (limit, "QUIT\r\n")]) {
        with_each_count(&[], |server| {
            ask(server, "SETRANGE big 50000000 x");
            let mut stream = send(server, format!("GET big\r\n{last}"));
            stream.read_exact(&mut [0; 1]).unwrap();
            assert_eq!(ask(server, "DEL big"), ":1");
            assert_eq!(ask(server, &format!("CONFIG SET {limit}")), "+OK");
            wait_for(server, "INFO stats", counter);
            assert!(read_all(&stream).len() < 40_000_000);
        });
    }
}

#[test]
fn written_output_does_not_count_toward_limits() {
    with_each_count(&["--client-output-buffer-limit", "normal 40000 0 0"], |server| {
        ask(server, "SETRANGE k 29999 x");
        let mut stream = send(server, "");
        for _ in 0..300 {
            stream.write_all(b"GET k\r\n").unwrap();
            stream.read_exact(&mut [0; 30_010]).unwrap();
        }
        assert!(ask(server, "INFO stats").contains("client_output_buffer_limit_disconnections:0\r"));
    });
}

#[test]
fn killed_clients_leave_no_memory_behind() {
    with_each_count(&[], |server| {
        let used = || used_memory(server);
        let before = used();
        ask(server, "SETRANGE big 30000000 x");
        let mut reader = send(server, "GETDEL big\r\nQUIT\r\n");
        reader.read_exact(&mut [0; 1]).unwrap();
        let writer = send(server, [&b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$90000000\r\n"[..], &vec![0; 10_000_000]].concat());
        wait_for(server, "CLIENT LIST", "qbuf=10000000 ");
        assert!((used() - before - 40_000_000).abs() < 1_000_000, "{}", used() - before);
        assert_eq!(ask(server, "CLIENT KILL TYPE normal"), ":2");
        assert!(read_all(&writer).is_empty() && !read_all(&reader).is_empty());
        wait::wait_until("the buffers are freed", || (used() - before).abs() <= 300_000);
    });
}

#[test]
fn a_request_with_many_arguments_leaves_no_memory_behind() {
    with_each_count(&[], |server| {
        let before = used_memory(server);
        let mut stream = send(server, request(&vec![&b"EXISTS"[..]; 100_000]));
        stream.read_exact(&mut [0; 4]).unwrap();
        assert!(used_memory(server) - before < 500_000);
    });
}

#[test]
fn replies_before_a_shutdown_are_sent() {
    with_each_count(&[], |server| assert_eq!(read_all(&send(server, "INCR n\r\nSHUTDOWN\r\n")), b":1\r\n"));
}

#[test]
fn a_reused_client_index_gets_nothing_of_its_predecessor() {
    with_each_count(&[], |server| {
        for number in 1000..1300 {
            let _victim = send(server, request(&[b"PING"]).repeat(50));
            let mut killer = send(server, format!("CLIENT KILL TYPE normal\r\nECHO {number}\r\n"));
            let lines: Vec<_> = BufReader::new(&mut killer).lines().take(3).map(Result::unwrap).collect();
            assert!(lines[0].starts_with(':') && lines[2] == number.to_string(), "{lines:?}");
        }
    });
}

#[test]
fn clients_are_spread_over_the_threads_and_replicas_return_to_the_main_thread() {
    let master = start("4", &["--repl-diskless-sync-delay", "0"]);
    let replica = start("auto", &["--replicaof", "127.0.0.1", &master.port().to_string()]);
    assert_eq!(ask(&master, "SET k v\r\nWAIT 1 0"), "+OK\r\n:1");
    wait_for(&replica, "GET k", "v");
    assert!(ask(&master, "CLIENT LIST TYPE replica").contains("io-thread=0"));
    let _clients: Vec<_> = (0..5).map(|_| send(&master, "")).collect();
    let info = ask(&master, "INFO threads");
    for (thread, clients) in [1, 2, 2, 2].into_iter().enumerate() {
        assert!(info.contains(&format!("io_thread_{thread}:clients={clients},")), "{info}");
    }
}

#[test]
fn idle_threads_are_never_woken() {
    let server = start("4", &[]);
    let pid = info::number(&ask(&server, "INFO"), "process_id");
    let activity = || -> Vec<String> {
        let tasks = std::fs::read_dir(format!("/proc/{pid}/task")).unwrap();
        let states = tasks.filter_map(|task| std::fs::read_to_string(task.unwrap().path().join("status")).ok());
        let sleepers = states.filter(|state| state.contains("io_thd_") && state.contains("(sleeping)"));
        sleepers.map(|state| state.lines().filter(|line| line.contains("ctxt_switches")).collect()).collect()
    };
    let _clients: Vec<_> = (0..6).map(|_| send(&server, "PING\r\n")).collect();
    let is_idle = |_| {
        let before = activity();
        // Several runs of cron.
        std::thread::sleep(Duration::from_millis(350));
        before.len() == 3 && before == activity()
    };
    assert!((0..30).any(is_idle));
}
