//! A full cache stays within its process's limit while its load changes.

use std::io::{Read, Write};
use std::net::TcpStream;

use russet_core::base::Rng;

use super::io_threads::request;
use super::{ours, peak_anonymous_kb};
use crate::client::{Conn, Reply};
use crate::server::Server;
use crate::six::{RUSSET, Six};
use crate::slow_disk::SlowDisk;
use crate::wait::{TIMEOUT, wait_until};

pub(super) const MB: usize = 1 << 20;
pub(super) const LIMIT_MB: usize = 192;
pub(super) const MAXMEMORY_MB: usize = 150;

pub(super) fn start(options: &[&str]) -> Server {
    let limit = format!("{LIMIT_MB}mb");
    let maxmemory = format!("{MAXMEMORY_MB}mb");
    ours(&[&["--process-memory-limit", &limit, "--maxmemory", &maxmemory], options].concat())
}

/// Writes about `total_mb` to new keys, in values of around `median` bytes. No write may fail.
pub(super) fn write(conn: &mut Conn, rng: &mut Rng, command: &[&str], median: usize, total_mb: usize) {
    let count = (MB / median).max(1);
    for _ in 0..total_mb {
        let mut batch = Vec::new();
        for _ in 0..count {
            let key = format!("{:016x}", rng.next_u64());
            let value = vec![b'v'; median / 2 + rng.below(median as u64) as usize];
            let mut argv = vec![command[0].as_bytes(), key.as_bytes()];
            argv.extend(command[1..].iter().map(|word| word.as_bytes()));
            argv.push(&value);
            batch.extend(request(&argv));
        }
        conn.send_bytes(&batch);
        for _ in 0..count {
            let reply = conn.line().expect("an open connection");
            assert!(!reply.starts_with('-'), "{reply}");
        }
    }
}

#[track_caller]
pub(super) fn assert_full_and_within_limit(server: &Server) {
    assert!(peak_anonymous_kb(server) < LIMIT_MB * 1024, "{} KB", peak_anonymous_kb(server));
    let used = Conn::to(server).info("used_memory") as usize;
    assert!(used > MAXMEMORY_MB * MB / 10 * 9, "{used} bytes");
}

/// Random eviction leaves a key in nearly every page, as hot keys do under LRU.
#[test]
fn large_values_replace_small_ones_within_the_limit() {
    let mut rng = Rng::new(1);
    for (old_command, new_median) in [(&["SET"][..], 10_000), (&["HSET", "field"], MB)] {
        let server = start(&["--maxmemory-policy", "allkeys-random"]);
        let mut conn = Conn::to(&server);
        write(&mut conn, &mut rng, old_command, 800, MAXMEMORY_MB);
        write(&mut conn, &mut rng, &["SET"], new_median, MAXMEMORY_MB / 2);
        assert_full_and_within_limit(&server);
    }
}

#[test]
fn strings_replace_time_series_within_the_limit_of_a_master_and_its_replica() {
    let master = start(&["--maxmemory-policy", "allkeys-random", "--repl-diskless-sync-delay", "0"]);
    let replica = start(&["--replicaof", "127.0.0.1", &master.port().to_string()]);
    let mut conn = Conn::to(&master);
    wait_until("the replica is online", || conn.ask_inline("INFO replication").contains("state=online"));
    let add = |id: usize| -> Vec<Vec<u8>> {
        let command = format!("TS.ADD sensor:{id} 1 1 LABELS id {id} region r{} kind temperature", id % 20);
        command.split(' ').map(Vec::from).collect()
    };
    let mut first = 0;
    while conn.info("evicted_keys") == 0 {
        conn.pipeline(&(first..first + 2000).map(add).collect::<Vec<_>>());
        first += 2000;
    }
    write(&mut conn, &mut Rng::new(12), &["SET"], 30_000, MAXMEMORY_MB);
    assert_eq!(conn.ask_inline("WAIT 1 0"), ":1");
    assert_full_and_within_limit(&master);
    assert_full_and_within_limit(&replica);
}

#[test]
fn a_cache_far_from_its_limit_does_not_defragment_for_writers() {
    let mut rng = Rng::new(2);
    let server =
        ours(&["--maxmemory", "30mb", "--maxmemory-policy", "allkeys-random", "--active-defrag-ignore-bytes", "1gb"]);
    let mut conn = Conn::to(&server);
    write(&mut conn, &mut rng, &["SET"], 800, 30);
    write(&mut conn, &mut rng, &["SET"], 10_000, 20);
    assert!(conn.info("allocator_frag_bytes") > 10 << 20);
    assert_eq!(conn.info("active_defrag_hits"), 0);
}

#[test]
fn a_huge_upload_waits_for_the_eviction_of_small_keys() {
    let server = start(&["--maxmemory-policy", "allkeys-lru"]);
    let mut conn = Conn::to(&server);
    write(&mut conn, &mut Rng::new(13), &["SET"], 400, MAXMEMORY_MB);
    conn.send_bytes(&request(&[b"SET", b"huge", &vec![b'v'; LIMIT_MB / 4 * MB]]));
    assert_eq!(conn.line().as_deref(), Some("+OK"));
    assert_full_and_within_limit(&server);
}

#[test]
fn a_flushed_cache_is_refilled_with_other_sizes() {
    let mut rng = Rng::new(5);
    let server = start(&[]);
    let mut conn = Conn::to(&server);
    while (conn.info("used_memory") as usize) < (MAXMEMORY_MB - 4) * MB {
        write(&mut conn, &mut rng, &["HSET", "field"], 40, 1);
    }
    assert_eq!(conn.ask_inline("FLUSHALL ASYNC"), "+OK");
    write(&mut conn, &mut rng, &["SET"], MB, MAXMEMORY_MB / 4 * 3);
    assert!(peak_anonymous_kb(&server) < LIMIT_MB * 1024, "{} KB", peak_anonymous_kb(&server));
}

#[test]
fn a_pipeline_behind_a_postponed_request_waits_in_its_socket() {
    const WRITE_COUNT: usize = 40_000;
    let server = start(&["--maxmemory-policy", "allkeys-lru"]);
    let mut conn = Conn::to(&server);
    write(&mut conn, &mut Rng::new(6), &["SET"], 10_000, MAXMEMORY_MB);
    assert_eq!(conn.ask_inline("CLIENT PAUSE 1000 WRITE"), "+OK");
    conn.send_bytes(&request(&[b"SET", b"key", &[b'v'; 4000]]).repeat(WRITE_COUNT));
    for _ in 0..WRITE_COUNT {
        assert_eq!(conn.line().as_deref(), Some("+OK"));
    }
    assert!(peak_anonymous_kb(&server) < LIMIT_MB * 1024, "{} KB", peak_anonymous_kb(&server));
    assert!(conn.info("evicted_keys") < 5000, "{} keys", conn.info("evicted_keys"));
}

/// The process has less free memory than `working-memory`, and each client holds less than 2 MB.
#[test]
fn many_short_pipelines_behind_blocked_requests_stay_within_the_limit() {
    let server = start(&["--maxmemory-policy", "allkeys-lru", "--working-memory", "128mb"]);
    let mut conn = Conn::to(&server);
    write(&mut conn, &mut Rng::new(12), &["SET"], 10_000, MAXMEMORY_MB);
    let mut clients = Vec::new();
    for _ in 0..300 {
        let mut client = TcpStream::connect(("127.0.0.1", server.port())).expect("a connection");
        client.write_all(b"BLPOP list 0\r\n").expect("an open connection");
        clients.push(client);
    }
    wait_until("all clients are blocked", || conn.info("blocked_clients") as usize == clients.len());
    let writes = request(&[b"SET", b"key", &[b'v'; 10_000]]).repeat(10);
    for _ in 0..10 {
        clients.retain_mut(|client| client.write_all(&writes).is_ok());
    }
    wait_until("clients are closed", || conn.info("evicted_clients") > 0);
    assert!(peak_anonymous_kb(&server) < LIMIT_MB * 1024, "{} KB", peak_anonymous_kb(&server));
}

#[test]
fn the_tracking_table_shrinks_only_before_it_empties_a_tight_cache() {
    const NAME_COUNT: usize = 50_000;
    const BATCH_COUNT: usize = 2000;
    for (limit_mb, shrinks) in [(LIMIT_MB, true), (2048, false)] {
        let server = start(&["--maxmemory-policy", "allkeys-lru", "--working-memory", "16mb"]);
        let [mut conn, mut reader] = [(); 2].map(|()| Conn::to(&server));
        conn.ask_inline(&format!("CONFIG SET process-memory-limit {limit_mb}mb"));
        write(&mut conn, &mut Rng::new(11), &["SET"], 10_000, MAXMEMORY_MB);
        reader.ask_inline("CLIENT TRACKING on");
        for first in (0..NAME_COUNT).step_by(BATCH_COUNT) {
            let names: Vec<String> = (first..first + BATCH_COUNT).map(|number| format!("{number:04000}")).collect();
            let argv: Vec<&str> = std::iter::once("EXISTS").chain(names.iter().map(String::as_str)).collect();
            reader.ask(&argv);
        }
        assert_eq!((conn.info("tracking_total_keys") as usize) < NAME_COUNT, shrinks);
        if shrinks {
            assert!(peak_anonymous_kb(&server) < LIMIT_MB * 1024, "{} KB", peak_anonymous_kb(&server));
            let key_count: usize = conn.ask_inline("DBSIZE")[1..].parse().expect("a number");
            assert!(key_count > 10_000, "{key_count} keys");
        }
    }
}

/// Queues up to `count` commands, and returns the first refusal.
fn queue_pings(conn: &mut Conn, count: usize) -> Option<String> {
    const BATCH_COUNT: usize = 4096;
    assert_eq!(conn.ask_inline("MULTI"), "+OK");
    for _ in 0..count / BATCH_COUNT {
        conn.send_bytes(&request(&[b"PING"]).repeat(BATCH_COUNT));
        let replies: Vec<String> = (0..BATCH_COUNT).map(|_| conn.line().expect("an open connection")).collect();
        if let Some(refusal) = replies.into_iter().find(|reply| reply != "+QUEUED") {
            return Some(refusal);
        }
    }
    None
}

#[test]
fn a_transaction_is_refused_only_if_the_process_cannot_enlarge_its_queue() {
    // The first 2^19 commands take 36 MB, and the next one copies their queue of 16 MB.
    const COMMAND_COUNT: usize = (1 << 19) + 8192;
    for (limit, is_refused) in [("48mb", true), ("1gb", false)] {
        let server = ours(&["--process-memory-limit", limit]);
        let mut conn = Conn::to(&server);
        let refusal = queue_pings(&mut conn, COMMAND_COUNT);
        assert_eq!(refusal.is_some(), is_refused, "{refusal:?}");
        if let Some(refusal) = refusal {
            assert!(refusal.starts_with("-OOM"), "{refusal}");
            assert!(conn.ask_inline("EXEC").starts_with("-EXECABORT"));
            assert!(peak_anonymous_kb(&server) < 48 * 1024, "{} KB", peak_anonymous_kb(&server));
        }
    }
}

#[test]
fn a_full_server_refuses_new_ttls_only_if_they_would_kill_it() {
    let fields: Vec<String> = (0..1000).map(|number| format!("field{number}")).collect();
    let values: String = fields.iter().map(|field| format!(" {field} value")).collect();
    let names = format!("FIELDS {} {}", fields.len(), fields.join(" "));
    for (limit, is_refused) in [("64mb", true), ("1gb", false)] {
        let server = ours(&["--process-memory-limit", limit, "--maxmemory", "44mb"]);
        let mut conn = Conn::to(&server);
        let key_count = (0..).take_while(|key| conn.ask_inline(&format!("HSET {key}{values}")) == ":1000").count();
        let mut expire = |key: usize| {
            let command = format!("HEXPIRE {key} 9999 {names}");
            conn.ask(&command.split(' ').collect::<Vec<_>>())
        };
        let refused_count = (0..key_count).filter(|&key| matches!(expire(key), Reply::Error(_))).count();
        assert_eq!(refused_count > 0, is_refused);
        if is_refused {
            assert!(peak_anonymous_kb(&server) < 64 * 1024, "{} KB", peak_anonymous_kb(&server));
            assert_eq!(conn.ask_inline("HDEL 0 field0"), ":1");
            assert_eq!(conn.ask_inline("PERSIST 0"), ":0");
            assert_eq!(conn.ask_inline("EXPIRE 0 0"), ":1");
        }
    }
}

/// The scan of so few keys ends at once, long before their values are written.
#[test]
fn writers_of_large_values_wait_for_a_save_whose_scan_has_ended() {
    const KEY_COUNT: usize = 32;
    let server = start(&["--rdb-key-save-delay", "50000"]);
    let mut conn = Conn::to(&server);
    let overwrite_all = |conn: &mut Conn, byte: u8| {
        for key in 0..KEY_COUNT {
            conn.send_bytes(&request(&[b"HSET", key.to_string().as_bytes(), b"field", &vec![byte; 4 * MB]]));
            let reply = conn.line().expect("an open connection");
            assert!(reply.starts_with(':'), "{reply}");
        }
    };
    overwrite_all(&mut conn, b'a');
    assert_eq!(conn.ask_inline("BGSAVE"), "+Background saving started");
    overwrite_all(&mut conn, b'b');
    wait_until("the save ends", || conn.info("rdb_bgsave_in_progress") == 0);
    assert_eq!(conn.info("rdb_changes_since_last_save") as usize, KEY_COUNT, "the first save has completed");
    assert!(peak_anonymous_kb(&server) < LIMIT_MB * 1024, "{} KB", peak_anonymous_kb(&server));
}

/// Uploads a value of 4 MB on each of 60 connections at once.
fn upload_concurrently(port: u16, key: &str) {
    let upload = request(&[b"SET", key.as_bytes(), &vec![b'v'; 4 * MB]]);
    let (head, rest) = upload.split_at(1000);
    let begin = |_| {
        let mut client = TcpStream::connect(("127.0.0.1", port)).expect("a connection");
        client.set_read_timeout(Some(TIMEOUT)).expect("a socket");
        client.write_all(head).expect("an open connection");
        client
    };
    let clients: Vec<TcpStream> = (0..60).map(begin).collect();
    std::thread::scope(|scope| {
        for mut client in clients {
            scope.spawn(move || {
                client.write_all(rest).expect("an open connection");
                let mut reply = [0; 5];
                client.read_exact(&mut reply).expect("a reply");
                assert_eq!(&reply, b"+OK\r\n");
            });
        }
    });
}

#[test]
fn concurrent_uploads_all_succeed_within_the_limit() {
    for threads in ["1", "4"] {
        let server = start(&["--maxmemory-policy", "allkeys-lru", "--io-threads", threads]);
        write(&mut Conn::to(&server), &mut Rng::new(3), &["SET"], 10_000, MAXMEMORY_MB);
        upload_concurrently(server.port(), "upload");
        assert!(peak_anonymous_kb(&server) < LIMIT_MB * 1024, "{} KB", peak_anonymous_kb(&server));
        assert!(Conn::to(&server).info("evicted_keys") < 5000);
    }
}

/// The bytes that wait in the sockets of the server on this port.
fn unread_bytes(port: u16) -> usize {
    let sockets = std::fs::read_to_string("/proc/net/tcp").expect("the sockets");
    let rows = sockets.lines().skip(1).map(|line| line.split_whitespace().collect::<Vec<_>>());
    let own = rows.filter(|row| row[1].ends_with(&format!(":{port:04X}")));
    own.map(|row| usize::from_str_radix(&row[4][9..], 16).expect("a length")).sum()
}

#[test]
fn the_sockets_of_a_pool_of_uploaders_stay_small() {
    const UPLOADER_COUNT: usize = 50;
    let server = start(&["--maxmemory-policy", "allkeys-lru"]);
    write(&mut Conn::to(&server), &mut Rng::new(9), &["SET"], 10_000, MAXMEMORY_MB);
    let upload = request(&[b"SET", b"upload", &vec![b'v'; 4 * MB]]);
    let (head, rest) = upload.split_at(1000);
    let mut pool: Vec<Conn> = (0..UPLOADER_COUNT).map(|_| Conn::to(&server)).collect();
    for conn in &mut pool {
        conn.send_bytes(head);
    }
    let mut peak_bytes = 0;
    std::thread::scope(|scope| {
        let upload_twice = |mut conn: Conn| {
            for bytes in [rest, &upload] {
                conn.send_bytes(bytes);
                assert_eq!(conn.line().as_deref(), Some("+OK"));
            }
        };
        let uploaders: Vec<_> = pool.into_iter().map(|conn| scope.spawn(move || upload_twice(conn))).collect();
        while !uploaders.iter().all(|uploader| uploader.is_finished()) {
            peak_bytes = peak_bytes.max(unread_bytes(server.port()));
        }
    });
    assert!(peak_bytes < UPLOADER_COUNT * MB / 2, "{peak_bytes} bytes");
}

#[test]
fn uploads_to_a_slow_shard_wait_before_the_proxy_port() {
    const OWNER: usize = 0;
    const ENTRY: usize = 2;
    let mut six = Six::start_with(&["--proxy-port", "{free_port}", "--proxy-timeout", "60000"]);
    six.ask::<()>(ENTRY, "CONFIG SET process-memory-limit 96mb");
    let proxy_port = six.ask::<(String, u16)>(ENTRY, "CONFIG GET proxy-port").1;
    six.ask::<()>(OWNER, "CLIENT PAUSE 1000 WRITE");
    upload_concurrently(proxy_port, "b");
    let peak_bytes = Conn::new(TcpStream::connect(("127.0.0.1", six.ports()[ENTRY])).unwrap()).info("used_memory_peak");
    assert!((peak_bytes as usize) < 70 * MB, "{peak_bytes} bytes");
}

#[test]
fn an_unread_reply_of_the_proxy_port_holds_up_no_upload() {
    const OWNER: usize = 0;
    const ENTRY: usize = 2;
    let mut six = Six::start_with(&["--proxy-port", "{free_port}", "--proxy-timeout", "600000"]);
    six.ask::<()>(ENTRY, "CONFIG SET process-memory-limit 96mb");
    six.ask::<()>(OWNER, &format!("SETRANGE b {} v", 60 * MB));
    let proxy_port = six.ask::<(String, u16)>(ENTRY, "CONFIG GET proxy-port").1;
    let mut stalled = TcpStream::connect(("127.0.0.1", proxy_port)).unwrap();
    stalled.write_all(&request(&[b"SET", b"b", &vec![b'v'; 24 * MB], b"GET"])).unwrap();
    stalled.read_exact(&mut [0]).unwrap();
    six.ask::<()>(ENTRY, &format!("SET a {}", "v".repeat(200_000)));
}

#[test]
fn subscribers_that_lag_are_closed_only_if_nothing_can_be_evicted_in_a_tight_process() {
    // A hundred subscribers fill the process while the backlog of each is still small.
    let table = [
        (20, "16mb", LIMIT_MB, true),
        (100, "16mb", LIMIT_MB, true),
        (100, "64mb", LIMIT_MB, true),
        (20, "16mb", 2048, false),
    ];
    for (subscriber_count, working_memory, limit_mb, are_closed) in table {
        let server = start(&["--maxmemory-policy", "allkeys-lru", "--working-memory", working_memory]);
        let mut conn = Conn::to(&server);
        conn.ask_inline(&format!("CONFIG SET process-memory-limit {limit_mb}mb"));
        write(&mut conn, &mut Rng::new(7), &["SET"], 10_000, MAXMEMORY_MB);
        let subscribe = |_| {
            let mut subscriber = Conn::to(&server);
            subscriber.ask_inline("SUBSCRIBE news");
            subscriber
        };
        let _subscribers: Vec<Conn> = (0..subscriber_count).map(subscribe).collect();
        conn.ask_inline("CONFIG SET maxmemory-policy noeviction");
        let batch_count = 20_000 / subscriber_count;
        for _ in 0..400_000 / batch_count {
            conn.send_bytes(&request(&[b"PUBLISH", b"news", &[b'v'; 20]]).repeat(batch_count));
            for _ in 0..batch_count {
                conn.line().expect("an open connection");
            }
        }
        assert_eq!(conn.info("evicted_clients") > 0, are_closed);
        if are_closed {
            assert!(peak_anonymous_kb(&server) < LIMIT_MB * 1024, "{} KB", peak_anonymous_kb(&server));
        }
    }
}

#[test]
fn a_subscriber_that_reads_is_not_closed_for_the_backlog_of_another() {
    let server = start(&["--maxmemory-policy", "allkeys-lru", "--working-memory", "8mb"]);
    let [mut conn, mut spared, mut reader] = [(); 3].map(|()| Conn::to(&server));
    conn.ask_inline("CONFIG SET process-memory-limit 172mb");
    write(&mut conn, &mut Rng::new(8), &["SET"], 10_000, MAXMEMORY_MB);
    spared.ask_inline("CLIENT NO-EVICT on");
    spared.ask_inline("SUBSCRIBE slow");
    reader.ask_inline("SUBSCRIBE fast");
    let message = vec![b'v'; 200_000];
    for _ in 0..140 {
        for channel in ["slow", "fast"] {
            conn.send_bytes(&request(&[b"PUBLISH", channel.as_bytes(), &message]));
            assert_eq!(conn.line().as_deref(), Some(":1"));
        }
        while reader.line().expect("an open connection").len() < message.len() {}
    }
}

#[test]
fn an_import_that_ends_during_a_rewrite_aborts_it_only_at_the_limit() {
    const SOURCE: usize = 0;
    const TARGET: usize = 2;
    const KEY_COUNT: usize = 40_000;
    for (limit, status) in [("80mb", "err"), ("1gb", "ok")] {
        let mut six = Six::start_with(&["--appendonly", "yes", "--auto-aof-rewrite-percentage", "0"]);
        let [mut source, mut target] =
            [SOURCE, TARGET].map(|node| Conn::new(TcpStream::connect(("127.0.0.1", six.ports()[node])).unwrap()));
        for key in 0..KEY_COUNT {
            source.send_bytes(&request(&[b"SET", format!("{{b}}{key}").as_bytes(), &[b'v'; 1000]]));
        }
        for _ in 0..KEY_COUNT {
            assert_eq!(source.line().as_deref(), Some("+OK"));
        }
        let digest = six.digest(SOURCE);
        six.ask::<()>(TARGET, &format!("CONFIG SET process-memory-limit {limit} rdb-key-save-delay 1000000"));
        six.ask::<()>(SOURCE, "DEBUG SLOTMIGRATION PREVENT-PAUSE 1");
        let target_id: String = six.ask(TARGET, "CLUSTER MYID");
        six.ask::<()>(SOURCE, &format!("CLUSTER MIGRATESLOTS SLOTSRANGE 3300 3300 NODE {target_id}"));
        six.until("the keys arrive", |six| six.key_count_in(TARGET, 3300) == KEY_COUNT);

        six.ask::<()>(TARGET, "BGREWRITEAOF");
        six.ask::<()>(SOURCE, "DEBUG SLOTMIGRATION PREVENT-PAUSE 0");
        six.until("the import ends", |six| six.key_count(TARGET) == KEY_COUNT);
        six.ask::<()>(TARGET, "CONFIG SET rdb-key-save-delay 0");
        six.until("the rewrite ends", |six| six.is_aof_idle(TARGET));
        let persistence = target.ask_inline("INFO persistence");
        assert!(persistence.contains(&format!("aof_last_bgrewrite_status:{status}")), "{persistence}");
        if status == "err" {
            let peak_bytes = target.info("used_memory_peak") as usize;
            assert!(peak_bytes < 80 * MB, "{peak_bytes} bytes");
        }
        six.ask::<()>(TARGET, "DEBUG LOADAOF");
        assert_eq!(six.digest(TARGET), digest);
    }
}

#[test]
fn a_replica_stays_within_the_limit_while_its_fsync_hangs() {
    // This master has the memory for a lagging replica.
    let maxmemory = format!("{MAXMEMORY_MB}mb");
    let master =
        ours(&["--maxmemory", &maxmemory, "--maxmemory-policy", "allkeys-lru", "--repl-diskless-sync-delay", "0"]);
    let disk = SlowDisk::new(RUSSET);
    let limit = format!("{LIMIT_MB}mb");
    let port = master.port().to_string();
    let options = ["--process-memory-limit", &limit, "--appendonly", "yes", "--auto-aof-rewrite-percentage", "0"];
    let replica = Server::start(&disk.program, &[&options[..], &["--replicaof", "127.0.0.1", &port]].concat());
    let mut conn = Conn::to(&master);
    wait_until("the replica is online", || conn.ask_inline("INFO replication").contains("state=online"));
    let mut observer = Conn::to(&replica);
    wait_until("its AOF is on", || {
        observer.info("aof_rewrite_scheduled") + observer.info("aof_rewrite_in_progress") == 0
    });
    let mut rng = Rng::new(10);
    write(&mut conn, &mut rng, &["SET"], 100_000, MAXMEMORY_MB);
    disk.hang();
    wait_until("an fsync hangs", || {
        conn.ask_inline("INCR counter");
        observer.info("aof_pending_bio_fsync") == 1
    });
    write(&mut conn, &mut rng, &["SET"], 100_000, MAXMEMORY_MB);
    assert_eq!(conn.ask_inline("WAIT 1 0"), ":1");
    assert_full_and_within_limit(&replica);
}

#[test]
fn one_large_write_is_replicated_within_the_limit() {
    let master = start(&["--maxmemory-policy", "allkeys-lru", "--repl-diskless-sync-delay", "0"]);
    let replica = start(&["--replicaof", "127.0.0.1", &master.port().to_string()]);
    let mut conn = Conn::to(&master);
    wait_until("the replica is online", || conn.ask_inline("INFO replication").contains("state=online"));
    write(&mut conn, &mut Rng::new(4), &["SET"], 100_000, MAXMEMORY_MB);
    conn.send_bytes(&request(&[b"SET", b"large", &vec![b'v'; 36 * MB]]));
    assert_eq!(conn.line().as_deref(), Some("+OK"));
    assert_eq!(conn.ask_inline("WAIT 1 0"), ":1");
    for server in [&master, &replica] {
        assert!(peak_anonymous_kb(server) < LIMIT_MB * 1024, "{} KB", peak_anonymous_kb(server));
    }
}
