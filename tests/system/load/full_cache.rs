//! A server at `maxmemory`, over real sockets: everything that allocates has an account, and evicts nothing.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;

use super::io_threads::{ask, request, send, wait_for};
use super::ours;
use crate::info;
use crate::server::Server;
use crate::wait;

const MB: i64 = 1 << 20;
const MAXMEMORY: i64 = 48 * MB;
const WORKING_MEMORY: i64 = 32 * MB;

#[derive(Clone, Copy, Debug)]
enum Shape {
    Small,
    Large,
    Hashes,
    Documents,
}

struct Cache {
    server: Server,
    shape: Shape,
    written: usize,
    full_keys: i64,
}

impl Shape {
    fn write(self, number: usize) -> Vec<u8> {
        let key = format!("k{number:07}");
        let text = |bytes: usize| format!("{:010}", number * 7919).repeat(bytes / 10);
        match self {
            Shape::Small => request(&[b"SET", key.as_bytes(), text(1000).as_bytes(), b"EX", b"9999"]),
            Shape::Large => request(&[b"SET", key.as_bytes(), text(10_000).as_bytes(), b"EX", b"9999"]),
            Shape::Hashes => {
                let (fields, value) = ((0..200).map(|field| format!("f{field}")).collect::<Vec<_>>(), text(100));
                let pairs = fields.iter().flat_map(|field| [field.as_bytes(), value.as_bytes()]);
                request(&[b"HSET", key.as_bytes()].into_iter().chain(pairs).collect::<Vec<_>>())
            }
            Shape::Documents => {
                request(&[b"HSET", key.as_bytes(), b"n", number.to_string().as_bytes(), b"t", text(1000).as_bytes()])
            }
        }
    }
}

impl Cache {
    fn new(shape: Shape) -> Cache {
        let (maxmemory, working_memory) = (MAXMEMORY.to_string(), WORKING_MEMORY.to_string());
        let limits = ["--maxmemory", &maxmemory, "--working-memory", &working_memory];
        let others =
            ["--maxmemory-policy", "allkeys-lru", "--save", "3600 100000000", "--repl-diskless-sync-delay", "0"];
        let mut cache = Cache { server: ours(&[&limits[..], &others].concat()), shape, written: 0, full_keys: 0 };
        if matches!(shape, Shape::Documents) {
            assert_eq!(cache.ask("FT.CREATE index SCHEMA n NUMERIC SORTABLE"), "+OK");
        }
        while cache.info()["evicted_keys"] == 0 {
            cache.add((4 << 20) / shape.write(0).len());
        }
        cache.full_keys = cache.keys();
        cache
    }

    fn ask(&self, line: &str) -> String {
        ask(&self.server, line)
    }

    fn keys(&self) -> i64 {
        self.ask("DBSIZE")[1..].parse().unwrap()
    }

    /// The numbers of INFO. An account appears under its own name.
    fn info(&self) -> BTreeMap<String, i64> {
        let text = self.ask("INFO everything");
        let number = |(name, value): (&str, &str)| {
            Some((name.to_owned(), value.trim_start_matches("used=").split(',').next()?.parse().ok()?))
        };
        info::fields(&text).filter_map(number).collect()
    }

    fn account(&self, name: &str) -> i64 {
        self.info()[&format!("mem_account_{name}")]
    }

    fn wait_for_account(&self, name: &str, bytes_min: i64) {
        wait::wait_for(wait::TIMEOUT, || match self.account(name) >= bytes_min {
            true => Ok(()),
            false => Err(format!("{name} stays below {bytes_min}: {}", self.ask("INFO memory"))),
        });
    }

    fn pipe(&self, requests: impl Iterator<Item = Vec<u8>>) {
        let requests: Vec<Vec<u8>> = requests.collect();
        let replies = BufReader::new(send(&self.server, requests.concat())).lines().take(requests.len());
        replies.for_each(|line| assert!(!line.as_ref().unwrap().starts_with('-'), "{line:?}"));
    }

    fn add(&mut self, count: usize) {
        self.pipe((self.written..self.written + count).map(|number| self.shape.write(number)));
        self.written += count;
    }

    /// Overwrites and adds keys, each this percentage of all.
    fn churn(&mut self, percent: usize) {
        let count = self.full_keys as usize * percent / 100;
        self.pipe((self.written - count..self.written).map(|number| self.shape.write(number)));
        self.add(count);
    }

    /// The keys all have one size, so their number measures the data independently. With the accounts, that must be
    /// the allocator's total within 2 %. Memory without an account evicts keys, and an overstated account admits more.
    #[track_caller]
    fn assert_accounts_add_up(&self, what: &str) {
        // Eviction runs before each request, for a slice of time.
        wait_for(&self.server, "INFO stats", "current_eviction_exceeded_time:0");
        let (info, keys) = (self.info(), self.keys());
        let (fixed, working) = (info["used_memory_startup"], info["mem_account_working"]);
        let total = info["mem_account_data"] + working;
        let data = fixed + (MAXMEMORY - fixed) * keys / self.full_keys;
        let message =
            format!("{what}, {:?}: {keys} of {} keys\n{}", self.shape, self.full_keys, self.ask("INFO memory"));
        assert!((data + working - total).abs() <= total / 50, "{message}");
        assert!(keys >= self.full_keys - self.full_keys / 50, "{message}");
    }

    fn finish_snapshot(&self) {
        assert_eq!(self.ask("CONFIG SET rdb-key-save-delay 0"), "+OK");
        for field in ["rdb_bgsave_in_progress:0", "aof_rewrite_scheduled:0", "aof_rewrite_in_progress:0"] {
            wait_for(&self.server, "INFO persistence", field);
        }
        assert!(!self.ask("INFO persistence").contains("status:err"));
    }

    fn reads(&self) -> Vec<u8> {
        let read: &[u8] = if matches!(self.shape, Shape::Hashes) { b"HGETALL" } else { b"GET" };
        let numbers = (0..self.full_keys as usize).map(|index| self.written - 1 - index);
        numbers.flat_map(|number| request(&[read, format!("k{number:07}").as_bytes()])).collect::<Vec<u8>>().repeat(2)
    }

    fn subscriber(&self, line: &str) -> TcpStream {
        let stream = send(&self.server, format!("{line}\r\n"));
        stream.peek(&mut [0]).unwrap();
        stream
    }
}

#[test]
fn snapshots_evict_nothing() {
    for shape in [Shape::Small, Shape::Large, Shape::Hashes] {
        let mut cache = Cache::new(shape);
        for start in ["BGSAVE", "CONFIG SET appendonly yes aof-use-rdb-preamble no"] {
            cache.ask("CONFIG SET rdb-key-save-delay 10000000");
            assert!(cache.ask(start).starts_with('+'));
            cache.churn(20);
            cache.wait_for_account("snapshots", 8 * MB);
            cache.assert_accounts_add_up(start);
            cache.finish_snapshot();
            cache.assert_accounts_add_up(start);
        }
        cache.ask("BGREWRITEAOF");
        cache.churn(90);
        cache.finish_snapshot();
        cache.assert_accounts_add_up("a rewrite under writes");
    }
}

#[test]
fn replicas_evict_nothing() {
    let mut cache = Cache::new(Shape::Large);
    let _stalled = cache.subscriber("PSYNC ? -1");
    cache.churn(60);
    cache.wait_for_account("replication", 2 * MB);
    cache.finish_snapshot();
    cache.assert_accounts_add_up("a stalled replica");
    drop(_stalled);
    let replica = ours(&["--replicaof", "127.0.0.1", &cache.server.port().to_string()]);
    cache.churn(50);
    wait_for(&replica, "INFO replication", "master_link_status:up");
    cache.assert_accounts_add_up("a new replica");
    wait_for(&replica, "DBSIZE", &format!(":{}", cache.keys()));
}

#[test]
fn a_client_that_reads_nothing_is_paused_and_later_gets_every_reply() {
    for shape in [Shape::Small, Shape::Large, Shape::Hashes] {
        let mut cache = Cache::new(shape);
        let mut stuck = send(&cache.server, cache.reads());
        // The server keeps reading, as a library that writes its whole pipeline first needs.
        stuck.write_all(&b"PING\r\n".repeat(1 << 20)).unwrap();
        stuck.write_all(b"ECHO last\r\n").unwrap();
        stuck.shutdown(std::net::Shutdown::Write).unwrap();
        cache.wait_for_account("client_input", 6 * MB);
        assert!(cache.info()["client_output_pauses"] > 0);
        cache.churn(100);
        cache.assert_accounts_add_up("a stuck client");
        assert!(cache.account("client_output") < WORKING_MEMORY);
        let mut replies = Vec::new();
        stuck.read_to_end(&mut replies).unwrap();
        assert!(replies.ends_with(&[b"+PONG\r\n".repeat(1 << 20), b"$4\r\nlast\r\n".to_vec()].concat()));
        cache.assert_accounts_add_up("after the client has read");
    }
}

#[test]
fn stuck_subscribers_share_their_messages_and_are_disconnected_at_their_limit() {
    let cache = Cache::new(Shape::Large);
    let _stuck: Vec<TcpStream> = (0..10).map(|_| cache.subscriber("SUBSCRIBE news")).collect();
    cache.ask("CONFIG SET client-output-buffer-limit \"pubsub 18mb 0 0\"");
    let publish = |count: usize| cache.pipe((0..count).map(|_| request(&[b"PUBLISH", b"news", &[b'm'; 1000]])));
    publish(16_000);
    assert!(cache.ask("PUBSUB NUMSUB news").ends_with(":10"));
    cache.assert_accounts_add_up("stuck subscribers");
    publish(40_000);
    assert!(cache.ask("PUBSUB NUMSUB news").ends_with(":0"));
    cache.assert_accounts_add_up("disconnected subscribers");
}

#[test]
fn the_state_of_clients_evicts_nothing() {
    let mut cache = Cache::new(Shape::Small);
    let monitor = cache.subscriber("MONITOR");
    cache.churn(15);
    cache.wait_for_account("pushes", 2 * MB);
    cache.assert_accounts_add_up("a stuck monitor");
    drop(monitor);

    let transaction = send(&cache.server, [b"MULTI\r\n".to_vec(), Shape::Large.write(0).repeat(1000)].concat());
    let argument = send(&cache.server, [&b"*2\r\n$4\r\nECHO\r\n$20000000\r\n"[..], &vec![b'a'; 8 << 20]].concat());
    cache.wait_for_account("client_input", 17 * MB);
    cache.assert_accounts_add_up("unfinished requests");
    drop((transaction, argument));

    let _idle: Vec<TcpStream> = (0..500).map(|_| cache.subscriber("PING")).collect();
    let names: Vec<String> = (0..20_000).map(|number| format!("channel:{number}")).collect();
    let _subscriber = send(&cache.server, names.iter().map(|name| format!("SUBSCRIBE {name}\r\n")).collect::<String>());
    let reads = (0..40_000).map(|number| format!("EXISTS tracked:{number}\r\n")).collect::<String>();
    let _tracker = send(&cache.server, format!("HELLO 3\r\nCLIENT TRACKING ON\r\n{reads}"));
    wait_for(&cache.server, "INFO stats", "tracking_total_keys:40000");
    wait_for(&cache.server, "INFO stats", "pubsub_channels:20000");
    cache.assert_accounts_add_up("connections, subscriptions and tracked keys");
}

#[test]
fn logs_and_blocked_clients_evict_nothing() {
    let cache = Cache::new(Shape::Small);
    let keys = |client: usize| (0..200).map(|key| format!(" queue:{client}:{key}")).collect::<String>();
    let _blocked: Vec<TcpStream> =
        (0..100).map(|client| send(&cache.server, format!("BLPOP{} 0\r\n", keys(client)))).collect();
    wait_for(&cache.server, "INFO clients", "blocked_clients:100");
    cache.assert_accounts_add_up("blocked clients");
    cache.ask("CONFIG SET slowlog-log-slower-than 0 slowlog-max-len 5000");
    cache.pipe(
        (0..5000)
            .map(|_| request(&[b"EXISTS".as_slice()].into_iter().chain([&[b'k'; 100][..]; 10]).collect::<Vec<_>>())),
    );
    cache.wait_for_account("command_log", 5 * MB);
    cache.assert_accounts_add_up("a long slow log");
}

#[test]
fn a_large_value_that_changes_during_a_reply_or_a_save_evicts_nothing() {
    let mut cache = Cache::new(Shape::Small);
    let fields = |byte: u8| {
        (0..10_000).map(move |field| request(&[b"HSET", b"large", field.to_string().as_bytes(), &[byte; 1000]]))
    };
    cache.ask("CONFIG SET maxmemory 0");
    cache.pipe(fields(b'a'));
    let limit = cache.account("data") + 100_000;
    cache.ask(&format!("CONFIG SET maxmemory {limit}"));
    cache.full_keys = cache.keys();
    let _stuck = cache.subscriber("HGETALL large");
    cache.pipe(fields(b'b'));
    cache.wait_for_account("client_output", 8 * MB);
    cache.ask("CONFIG SET rdb-key-save-delay 10000000");
    cache.ask("BGSAVE");
    cache.pipe(fields(b'c'));
    cache.wait_for_account("snapshots", 8 * MB);
    cache.finish_snapshot();
    assert!(cache.keys() >= cache.full_keys - cache.full_keys / 50);
}

#[test]
fn scripts_evict_nothing() {
    let cache = Cache::new(Shape::Large);
    for count in [50_000, 300_000] {
        let script = format!("local t = {{}} for i = 1, {count} do t[i] = 'element number ' .. i end return #t");
        assert_eq!(cache.ask(&format!("EVAL_RO \"{script}\" 0")), format!(":{count}"));
        cache.assert_accounts_add_up("a read-only script");
    }
    let loads = (0..3000).map(|number| format!("return '{number}{}'", "x".repeat(1000)));
    // Each reply has two lines.
    cache.pipe(loads.flat_map(|script| [request(&[b"SCRIPT", b"LOAD", script.as_bytes()]), Vec::new()]));
    cache.assert_accounts_add_up("cached scripts");
    assert_eq!(cache.ask("SCRIPT FLUSH ASYNC"), "+OK");
    wait_for(&cache.server, "INFO memory", "lazyfree_pending_objects:0");
    cache.assert_accounts_add_up("flushed scripts");
}

#[test]
fn queries_are_complete_or_fail_and_evict_nothing() {
    let cache = Cache::new(Shape::Documents);
    cache.ask("CONFIG SET search-timeout 0");
    // Exactly at the limit, any small allocation can evict a document that a running query has already selected.
    wait_for(&cache.server, "INFO stats", "current_eviction_exceeded_time:0");
    cache.ask(&format!("CONFIG SET maxmemory {}", MAXMEMORY + 64_000));
    let rows = |reply: &str| reply.matches("\r\nk0").count();
    assert_eq!(rows(&cache.ask("FT.SEARCH index * SORTBY n LIMIT 19990 10")), 10);
    assert_eq!(rows(&cache.ask("FT.SEARCH index * LIMIT 0 10000")), 10_000);
    assert!(cache.ask("FT.AGGREGATE index * LOAD 1 @t LIMIT 0 10000 WITHCURSOR COUNT 1").starts_with("*2"));
    cache.wait_for_account("queries", 8 * MB);
    cache.assert_accounts_add_up("an open cursor");
    assert!(cache.ask("FT.SEARCH index * LIMIT 0 35000").starts_with("-OOM"));
    cache.assert_accounts_add_up("a refused query");
    cache.ask("CONFIG SET maxmemory-policy noeviction");
    assert_eq!(cache.ask(&format!("DEL k{:07} k{:07}", cache.written - 1, cache.written - 2)), ":2");
    cache.ask(&format!("CONFIG SET maxmemory {}", MAXMEMORY + MB));
    assert_eq!(cache.ask("SET key value"), "+OK");
}
