//! Instructions per request, counted by valgrind's callgrind, against the bounds of `instructions.tsv`.
//!
//! `cargo test --bench instructions` counts the development build, `cargo bench --bench instructions` the tuned build, and
//! both fail above a bound. `RUSSET_REWRITE=1` sets that build's bounds to the measured counts plus 5 %.
//!
//! The program runs itself under callgrind twice for each case, with one and with two rounds of work, so the difference
//! excludes the start-up cost. Requests go to a node without sockets, and replies are collected as the reactor does.
//! The instructions of the server's allocator (jemalloc) are included. Its time-based cleanup is disabled, so that the
//! counts are reproducible.

use std::collections::BTreeMap;
use std::hint::black_box;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};

use russet_core::resp::output::Output;
use russet_core::resp::{Parser, Proto, Reply, RequestLimits, Status};
use russet_core::storage::alloc;
use russet_node::{NewConnection, Node, ReadBatch};
use russet_server::state::ClientIndex;

#[path = "../tests/support/environment.rs"]
mod environment;
#[path = "../tests/support/node.rs"]
mod node;

/// Operations of one round.
const ROUND: usize = 2048;
/// Requests that arrive together.
const PIPELINE: usize = 16;
/// Keys, and members of the sorted set.
const KEYS: usize = 512;
/// The number of keys in the `wide-*` cases.
const WIDE_KEYS: usize = 5000;
/// Lists, so that each one stays a listpack.
const LISTS: usize = 128;

struct Case {
    name: &'static str,
    run: fn(rounds: usize),
}

const CASES: &[Case] = &[
    Case { name: "get", run: |rounds| serve(rounds, PIPELINE, |n| request(&["GET", &key(n)])) },
    Case {
        name: "get-cluster",
        run: |rounds| serve_by(node_of_cluster(), rounds, PIPELINE, |n| request(&["GET", &key(n)])),
    },
    // A full cluster master that keeps a replication log.
    Case { name: "get-full", run: |rounds| serve_by(full_master(), rounds, PIPELINE, |n| request(&["GET", &key(n)])) },
    Case { name: "set-full", run: |rounds| serve_by(full_master(), rounds, PIPELINE, |n| set_expiring(WIDE_KEYS + n)) },
    Case { name: "get-alone", run: |rounds| serve(rounds, 1, |n| request(&["GET", &key(n)])) },
    Case { name: "set", run: |rounds| serve(rounds, PIPELINE, set) },
    Case {
        name: "hset",
        run: |rounds| serve(rounds, PIPELINE, |n| request(&["HSET", &hash(n), "field:3", &value(n)])),
    },
    Case { name: "zadd", run: |rounds| serve(rounds, PIPELINE, zadd) },
    Case { name: "lpush", run: |rounds| serve(rounds, PIPELINE, |n| request(&["LPUSH", &list(n), &value(n)])) },
    Case { name: "incr", run: |rounds| serve(rounds, PIPELINE, |n| request(&["INCR", &counter(n)])) },
    Case {
        name: "xadd",
        run: |rounds| serve(rounds, PIPELINE, |n| request(&["XADD", "stream", "*", "item", &value(n)])),
    },
    // One request of each pipeline is the subject, and the others are PINGs.
    Case {
        name: "info-all",
        run: |rounds| serve_by(monitored_node(), rounds, PIPELINE, |n| rarely(n, &["INFO", "all"])),
    },
    // A large table: freshly filled, and after it was filled and emptied ten times.
    Case { name: "wide-get", run: |rounds| serve_wide(rounds, 0, |n| request(&["GET", &wide(n)])) },
    Case { name: "wide-get-used", run: |rounds| serve_wide(rounds, 10, |n| request(&["GET", &wide(n)])) },
    Case { name: "wide-insert", run: |rounds| serve_wide(rounds, 0, insert) },
    Case { name: "wide-insert-used", run: |rounds| serve_wide(rounds, 10, insert) },
    Case { name: "wide-set", run: |rounds| serve_wide(rounds, 0, |n| request(&["SET", &wide(n), &value(n)])) },
    Case { name: "wide-set-used", run: |rounds| serve_wide(rounds, 10, |n| request(&["SET", &wide(n), &value(n)])) },
    Case { name: "wide-del", run: |rounds| serve_wide(rounds, 0, |n| request(&["DEL", &wide(n)])) },
    Case { name: "wide-del-used", run: |rounds| serve_wide(rounds, 10, |n| request(&["DEL", &wide(n)])) },
    Case { name: "wide-scan", run: |rounds| serve_wide(rounds, 0, scan) },
    Case { name: "wide-scan-used", run: |rounds| serve_wide(rounds, 10, scan) },
    Case { name: "wide-save", run: |rounds| serve_wide(rounds, 0, save) },
    Case { name: "wide-save-used", run: |rounds| serve_wide(rounds, 10, save) },
    Case { name: "parse-set", run: parse },
    Case { name: "reply", run: reply },
];

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    if let [flag, name, rounds] = arguments.as_slice()
        && flag == "--run"
    {
        let case = CASES.iter().find(|case| case.name == name).expect("a case");
        (case.run)(rounds.parse().expect("a number of rounds"));
        return ExitCode::SUCCESS;
    }
    if !cfg!(all(target_os = "linux", target_arch = "x86_64")) {
        environment::skip("the instruction bounds apply to x86-64 Linux only");
        return ExitCode::SUCCESS;
    }
    // Arguments filter the cases, as they filter tests.
    let filters: Vec<&String> = arguments.iter().filter(|word| !word.starts_with('-')).collect();
    let is_wanted = |name: &str| filters.is_empty() || filters.iter().any(|filter| name.contains(filter.as_str()));
    check(&CASES.iter().map(|case| case.name).filter(|name| is_wanted(name)).collect::<Vec<_>>())
}

/// Measures the cases, prints the counts, and compares them with the bounds.
fn check(names: &[&'static str]) -> ExitCode {
    let counted = count_all(names);
    let mut is_exceeded = false;
    // The `wide-*` cases are compared with each other.
    let (wide, counted): (Vec<_>, Vec<_>) = counted.into_iter().partition(|(name, _)| name.starts_with("wide-"));
    for (name, count) in &wide {
        let fresh = wide.iter().find(|(fresh, _)| name.strip_suffix("-used") == Some(fresh));
        let verdict =
            if fresh.is_some_and(|(_, fresh)| *count > fresh + fresh / 20) { "  MORE THAN FRESH" } else { "" };
        is_exceeded |= !verdict.is_empty();
        println!("{name:<16} {count:>8} instructions{verdict}");
    }
    let mut bounds = Bounds::read();
    if environment::flag("RUSSET_REWRITE") {
        for (name, count) in counted {
            bounds.set(name, count + count.div_ceil(20));
        }
        bounds.write();
        return ExitCode::SUCCESS;
    }
    for (name, count) in counted {
        let bound = bounds.of(name);
        let verdict = if count <= bound { "" } else { "  ABOVE THE BOUND" };
        is_exceeded |= count > bound;
        println!("{name:<16} {count:>8} instructions, at most {bound:>8}{verdict}");
    }
    if is_exceeded {
        println!("If the work is worth it, run again with RUSSET_REWRITE=1 and commit benches/instructions.tsv.");
        return ExitCode::FAILURE;
    }
    ExitCode::SUCCESS
}

/// Uses all CPUs, because callgrind's count does not depend on other load.
fn count_all(names: &[&'static str]) -> Vec<(&'static str, u64)> {
    let next = AtomicUsize::new(0);
    let counted = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while let Some(&name) = names.get(next.fetch_add(1, Ordering::Relaxed)) {
                    let count = (callgrind(name, 2) - callgrind(name, 1)) / ROUND as u64;
                    counted.lock().expect("no other count failed").push((name, count));
                }
            });
        }
    });
    let mut counted = counted.into_inner().expect("no count failed");
    counted.sort_by_key(|(name, _)| names.iter().position(|known| known == name));
    counted
}

/// Disables jemalloc's periodic cleanup.
const MALLOC_CONF: &str = "tcache_gc_incr_bytes:1073741824,dirty_decay_ms:-1,muzzy_decay_ms:-1";

/// All instructions of this program while it runs one case.
fn callgrind(name: &str, rounds: usize) -> u64 {
    let program = std::env::current_exe().expect("the path of this program");
    let output = Command::new("valgrind")
        .env("_RJEM_MALLOC_CONF", MALLOC_CONF)
        .args(["--tool=callgrind", "--callgrind-out-file=/dev/null"])
        .arg(program)
        .args(["--run", name, &rounds.to_string()])
        .output()
        .unwrap_or_else(|error| panic!("valgrind counts the instructions and does not start: {error}"));
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{name} fails under valgrind:\n{text}");
    let collected = text.lines().find_map(|line| line.split_once("Collected :")).expect("what callgrind counted");
    collected.1.trim().parse().expect("a number")
}

/// The bounds of each case, for the development build and the tuned build.
struct Bounds {
    rows: BTreeMap<String, [u64; 2]>,
}

const HEAD: &str = "# Most instructions per operation: case, development build, tuned build (see instructions.rs).\n";
/// The index of this build's bound.
const BUILD: usize = if cfg!(debug_assertions) { 0 } else { 1 };

impl Bounds {
    fn path() -> PathBuf {
        Path::new(env!("CARGO_MANIFEST_DIR")).join("instructions.tsv")
    }

    fn read() -> Bounds {
        let text = std::fs::read_to_string(Bounds::path()).unwrap_or_default();
        let row = |line: &str| {
            let mut words = line.split('\t');
            let name = words.next()?.to_owned();
            Some((name, [words.next()?.parse().ok()?, words.next()?.parse().ok()?]))
        };
        Bounds { rows: text.lines().filter_map(row).collect() }
    }

    fn of(&self, name: &str) -> u64 {
        self.rows.get(name).map_or(0, |row| row[BUILD])
    }

    fn set(&mut self, name: &str, bound: u64) {
        self.rows.entry(name.to_owned()).or_default()[BUILD] = bound;
    }

    fn write(&self) {
        let rows = self.rows.iter().filter(|(name, _)| CASES.iter().any(|case| case.name == name.as_str()));
        let lines: String = rows.map(|(name, [dev, tuned])| format!("{name}\t{dev}\t{tuned}\n")).collect();
        std::fs::write(Bounds::path(), format!("{HEAD}{lines}")).expect("the table can be written");
    }
}

fn key(n: usize) -> String {
    format!("key:{:012}", n * 7 % KEYS)
}

fn hash(n: usize) -> String {
    format!("hash:{:011}", n * 7 % KEYS)
}

fn list(n: usize) -> String {
    format!("list:{:011}", n * 7 % LISTS)
}

fn counter(n: usize) -> String {
    format!("count:{:010}", n * 7 % KEYS)
}

fn value(n: usize) -> String {
    format!("value:{n:026}")
}

fn set(n: usize) -> Vec<u8> {
    request(&["SET", &key(n), &value(n)])
}

fn wide(n: usize) -> String {
    format!("wide:{:011}", n * 7919 % WIDE_KEYS)
}

fn insert(n: usize) -> Vec<u8> {
    request(&["SET", &format!("new:{n:012}"), &value(n)])
}

fn set_expiring(n: usize) -> Vec<u8> {
    request(&["SET", &format!("new:{n:012}"), &"v".repeat(200), "EX", "3600"])
}

/// A part of a scan: a cursor from 2^31 on is the leading 48 bits of a hash.
fn scan(n: usize) -> Vec<u8> {
    request(&["SCAN", &((1 << 48) / ROUND * (n % ROUND)).to_string(), "COUNT", "10"])
}

/// One SAVE a round.
fn save(n: usize) -> Vec<u8> {
    request(&[if n.is_multiple_of(ROUND) { "SAVE" } else { "PING" }])
}

fn rarely(n: usize, argv: &[&str]) -> Vec<u8> {
    request(if n.is_multiple_of(PIPELINE) { argv } else { &["PING"] })
}

/// Gives each member another score than the round before.
fn zadd(n: usize) -> Vec<u8> {
    request(&["ZADD", "zset", &(n * 7919 % 9973).to_string(), &key(n)])
}

fn request(argv: &[&str]) -> Vec<u8> {
    let args = argv.iter().map(|arg| format!("${}\r\n{arg}\r\n", arg.len()));
    format!("*{}\r\n{}", argv.len(), args.collect::<String>()).into_bytes()
}

/// Sends rounds of requests to a node, `pipeline` in each turn.
fn serve(rounds: usize, pipeline: usize, request_of: fn(usize) -> Vec<u8>) {
    serve_by(node::new(&[]).0, rounds, pipeline, request_of);
}

/// A node that is a cluster by itself.
fn node_of_cluster() -> Node {
    let (mut node, host) = node::new(&[("cluster-enabled", "yes")]);
    node.open_cluster().expect("a new cluster");
    let connection = NewConnection { is_loopback: true, ..NewConnection::default() };
    let (id, index) = node.accept(connection).expect("room for a client");
    node.begin_turn(node.server.now);
    node.receive(index, &request(&["CLUSTER", "ADDSLOTSRANGE", "0", "16383"]));
    while !node.server.cluster.as_ref().is_some_and(|cluster| cluster.is_ok()) {
        host.run_jobs();
        node.begin_turn(node.server.now.plus_us(100_000));
        node.end_turn(&mut |_| {});
        node.cron();
    }
    node.disconnect(id);
    node
}

fn full_master() -> Node {
    let mut node = node_of_cluster();
    let (id, index) = node.accept(NewConnection { is_loopback: true, ..NewConnection::default() }).expect("a client");
    russet_server::service::replication::master::activate(&mut node.server);
    for n in 0..WIDE_KEYS {
        node.server.now = node.server.now.plus_us(10_000);
        turn(&mut node, index, &set_expiring(n));
    }
    let limit = node.server.memory_usage().data.to_string();
    turn(&mut node, index, &request(&["CONFIG", "SET", "maxmemory", &limit, "maxmemory-policy", "allkeys-lru"]));
    node.disconnect(id);
    node
}

/// A node whose sample of hot keys is as large as in production. A session samples every request.
fn monitored_node() -> Node {
    let (mut node, _) = node::new(&[]);
    let (id, index) = node.accept(NewConnection { is_loopback: true, ..NewConnection::default() }).expect("a client");
    turn(&mut node, index, &request(&["HOTKEYS", "START", "METRICS", "1", "NET"]));
    for n in 0..KEYS {
        turn(&mut node, index, &request(&["GET", &wide(n)]));
    }
    turn(&mut node, index, &request(&["HOTKEYS", "STOP"]));
    node.disconnect(id);
    node
}

/// Sends requests to a node with many keys, whose table was first filled and emptied `times` times.
fn serve_wide(rounds: usize, times: usize, request_of: fn(usize) -> Vec<u8>) {
    let (mut node, _) = node::new(&[("save", "")]);
    let (id, index) = node.accept(NewConnection { is_loopback: true, ..NewConnection::default() }).expect("room");
    for time in 0..times {
        let names: Vec<String> = (0..WIDE_KEYS).map(|n| format!("old:{time}:{n:010}")).collect();
        // In batches, because the setup is also slow under callgrind.
        for names in names.chunks(100) {
            let pairs = names.iter().flat_map(|name| [name.as_str(), "value:00000000000000000000000000"]);
            turn(&mut node, index, &request(&["MSET"].into_iter().chain(pairs).collect::<Vec<_>>()));
        }
        for names in names.chunks(100) {
            let names = names.iter().map(String::as_str);
            turn(&mut node, index, &request(&["DEL"].into_iter().chain(names).collect::<Vec<_>>()));
        }
    }
    for n in 0..WIDE_KEYS {
        turn(&mut node, index, &request(&["SET", &wide(n), &value(n)]));
    }
    node.disconnect(id);
    serve_by(node, rounds, PIPELINE, request_of);
}

fn serve_by(mut node: Node, rounds: usize, pipeline: usize, request_of: fn(usize) -> Vec<u8>) {
    let connection = NewConnection { is_loopback: true, ..NewConnection::default() };
    let (id, index) = node.accept(connection).expect("room for a client");
    for n in 0..KEYS {
        let fields: Vec<String> = (0..10).flat_map(|field| [format!("field:{field}"), value(field)]).collect();
        let key = hash(n);
        let hset: Vec<&str> = ["HSET", &key].into_iter().chain(fields.iter().map(String::as_str)).collect();
        let first = [set(n), request(&hset), zadd(n), request(&["SET", &counter(n), "1000"])];
        turn(&mut node, index, &first.concat());
    }
    let node_bytes = alloc::counted();
    let turns: Vec<Vec<u8>> = (0..2 * ROUND / pipeline)
        .map(|turn| (0..pipeline).flat_map(|at| request_of(turn * pipeline + at)).collect())
        .collect();
    let (mut batch, hasher) = (ReadBatch::new(0), node.server.keyspace.key_hasher());
    // The requests are not the node's data.
    alloc::count_from(node_bytes);
    for bytes in &turns[..rounds * ROUND / pipeline] {
        node.begin_turn(node.server.now);
        batch.buffer()[..bytes.len()].copy_from_slice(bytes);
        batch.push(index, id, bytes.len(), hasher);
        let read = batch.take().expect("the read");
        node.receive_parsed(&mut batch, &read);
        batch.clear();
        end_turn(&mut node, index);
    }
}

/// One turn of a node: bytes in, replies out.
fn turn(node: &mut Node, index: ClientIndex, bytes: &[u8]) {
    node.begin_turn(node.server.now);
    node.receive(index, bytes);
    end_turn(node, index);
}

fn end_turn(node: &mut Node, index: ClientIndex) {
    node.end_turn(&mut |_| {});
    if node.server.replication.is_active {
        node.write_append_only_file(&mut |_| {});
    }
    node.server.pending_writes.clear();
    let client = node.server.clients.at(index).expect("the client is still there");
    client.pending_write = false;
    let (slices, count) = client.out.slices::<64>(usize::MAX);
    let len: usize = black_box(&slices[..count]).iter().map(|slice| slice.len()).sum();
    assert!(len > 0, "no reply");
    client.out.advance(len);
}

/// Parses requests that came together; one operation is one SET.
fn parse(rounds: usize) {
    let bytes: Vec<u8> = (0..PIPELINE).flat_map(set).collect();
    let limits = RequestLimits { bulk_max: 512 << 20, authenticated: true };
    let mut parser = Parser::default();
    for _ in 0..rounds * ROUND / PIPELINE {
        let mut rest = black_box(bytes.as_slice());
        while !rest.is_empty() {
            let Ok(Status::Complete { consumed }) = parser.parse(rest, limits) else { panic!("a whole request") };
            rest = &rest[consumed..];
            black_box(&parser.args);
            parser.reset();
        }
    }
}

/// Serializes replies: one operation is an array of a short string, an integer and a null.
fn reply(rounds: usize) {
    let mut out = Output::default();
    let value = value(1);
    for _ in 0..rounds * ROUND / PIPELINE {
        for n in 0..PIPELINE {
            let mut reply = Reply::new(&mut out, Proto::Resp2);
            reply.array(3);
            reply.bulk(black_box(value.as_bytes()));
            reply.int(black_box(1000 + n as i64));
            reply.null();
        }
        let len = out.len();
        out.advance(len);
    }
}
