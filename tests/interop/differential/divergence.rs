//! Random commands run on a master. Its replicas, and servers that replay its AOF, must end up with the same data,
//! although their limits and encodings differ from the master's.

use std::collections::BTreeMap;

use russet_core::base::Rng;

use super::commands::Compare::Shape;
use super::commands::{Generator, Line, has_command};
use super::redis_8_10::{ARRAYS, IMPORTS, VECTORS};
use super::{led_here, redis_8_12_state};
use crate::client::{Conn, Reply};
use crate::environment;
use crate::server::Server;
use crate::wait::{TIMEOUT, wait_for};

const RUSSET: &str = env!("CARGO_BIN_EXE_russet");
const LOG: &str = "log";
/// Russet reduces a later expiry from Valkey to this.
const FIELD_EXPIRY_MAX: Reply = Reply::Int((1 << 48) - 1);
/// Commands between two comparisons. A later write may hide a difference.
const BATCH: u64 = 250;

/// Writes whose effect depends on randomness, the clock or a limit, or that are propagated in another form.
const REWRITTEN: &[Line] = &[
    (Shape, "SPOP {set} [|{small}]"),
    (Shape, "SET {str} {val} [PX 1|PXAT 1|EX 100000] [|GET]"),
    (Shape, "GETEX {str} [PX 1|EX 100000|EXAT 1]"),
    (Shape, "PEXPIRE {any} [1|0|100000000] [|NX|GT|LT]"),
    (Shape, "HPEXPIRE {hash} [1|0|100000000] [|NX|GT|LT] FIELDS 2 {member} {member}"),
    (Shape, "HSETEX {hash} [|FNX|FXX] [PX 1|EX 100000|PXAT 1] FIELDS 1 {member} {int}"),
    (Shape, "HGETEX {hash} [PX 1|EX 100000|PXAT 1] FIELDS 2 {member} {member}"),
    (Shape, "SADDEX {set} [|MNX|MXX] [PX 1|EX 100000|PXAT 1] MEMBERS 2 {member} {small}"),
    (Shape, "SPEXPIRE {set} [1|0|100000000] [|NX|GT|LT] MEMBERS 2 {member} {small}"),
    (Shape, "SMOVE {set} {set} [m1|m2|{small}]"),
    (Shape, "MSETEX 2 {str} {val} {str} {val} [|NX|XX] [|PX 1|EX 100000|KEEPTTL]"),
    (Shape, "SET {str} {val} [IFEQ|IFNE] {val} [|KEEPTTL]"),
    (Shape, "DELEX {str} [|IFEQ {val}|IFNE {val}]"),
    (Shape, "DELIFEQ {str} {val}"),
    (Shape, "INCREX {str} [|BYINT {int}|BYFLOAT {float}] [|EX 100000|PX 1|PERSIST]"),
    (Shape, "XADD auto [|MAXLEN ~ {small}|MAXLEN ~ {trimlen} LIMIT {small}] * f {val}"),
    (Shape, "[BLPOP|BRPOP] {list} {list} 0.001"),
    (Shape, "BLMOVE {list} {list} LEFT RIGHT 0.001"),
    (Shape, "[BZPOPMIN|BZPOPMAX] {zset} 0.001"),
    (Shape, "BZMOVE {zset} {zset} [MIN|MAX] 0.001 [|COUNT {small}]"),
    (Shape, "BLMPOP 0.001 2 {list} {list} RIGHT COUNT {small}"),
    (Shape, "BZMPOP 0.001 2 {zset} {zset} MIN COUNT {small}"),
    (Shape, "SORT [{set}|{zset}|{list}] BY [nosort|s*|h*->m1] [|LIMIT 0 2] [|ALPHA] STORE {list}"),
    (Shape, "GEORADIUS {geo} {lon} {lat} 9000 km [|COUNT 2|COUNT 2 ANY] [STORE|STOREDIST] {geo}"),
    (Shape, "GEOSEARCHSTORE {geo} {geo} FROMLONLAT {lon} {lat} BYRADIUS 9000 km COUNT 2 [|ANY]"),
    (Shape, "EVAL redis.call('SET',KEYS[1],redis.call('TIME')[2]);redis.call('SPOP',KEYS[2]) 2 {str} {any}"),
    (Shape, "SETRANGE huge 104857{small}0 {val}"),
    (Shape, "SETBIT huge 838861{small} 1"),
    (Shape, "BITFIELD huge INCRBY i64 838860{small} {int}"),
    (Shape, "APPEND huge {val}"),
    (Shape, "DEL huge [|auto]"),
    (Shape, "[MULTI|EXEC|EXEC|EXEC]"),
    (Shape, "BLMOVEM {list} {list} LEFT RIGHT 0.001 [COUNT|EXACTLY] {small} [OBO|BULK]"),
    (Shape, "XADD auto [IDMP p i{trimlen}|IDMPAUTO p] * f {val}"),
    (Shape, "EXEC [IFEQ {str} {val}|IFNE {str} {val}|NX {any}|XX {any}]"),
    (Shape, "CONFIG SET bitmap-default-roaring [yes|no]"),
];

/// Commands of Russet that are propagated as SET and DEL.
const CACHE: &[Line] = &[
    (Shape, "CACHE.SET {str} {val} [|EX 100000|PX 1] [|STALE 100] [|JITTER 50]"),
    (Shape, "[CACHE.ABSENT|CACHE.INVALIDATE|CACHE.GET] {str}"),
    (Shape, "CL.THROTTLE limit{small} 9 1 10000 {index}"),
];

/// The reference servers run without modules.
const MODULES: &[Line] = &[
    (Shape, "BF.RESERVE bf{small} 0.01 {trimlen} [|EXPANSION 2|NONSCALING]"),
    (Shape, "[BF.ADD|BF.MADD] bf{small} {member}"),
    (Shape, "BF.INSERT bf{small} [|CAPACITY {trimlen}] [|NOCREATE] ITEMS ({member})*"),
    (Shape, "CF.RESERVE cf{small} {trimlen} [|BUCKETSIZE 1] [|EXPANSION {small}]"),
    (Shape, "[CF.ADD|CF.ADD|CF.ADDNX|CF.DEL] cf{small} {member}"),
    (Shape, "[CF.INSERT|CF.INSERTNX] cf{small} [|CAPACITY {trimlen}] ITEMS ({member})*"),
    (Shape, "CMS.INITBYDIM cms{small} 8 2"),
    (Shape, "CMS.INCRBY cms{small} ({member} {small})*"),
    (Shape, "CMS.MERGE cms{small} 2 cms{small} cms{small}"),
    (Shape, "TOPK.RESERVE top{small} 3 4 2 0.9"),
    (Shape, "TOPK.INCRBY top{small} ({member} {trimlen})*"),
    (Shape, "TDIGEST.CREATE td{small} COMPRESSION 2"),
    (Shape, "TDIGEST.ADD td{small} ({component})*"),
    (Shape, "TDIGEST.QUANTILE td{small} 0.5"),
    (Shape, "TDIGEST.MERGE td{small} 1 td{small}"),
    (Shape, "[JSON.SET|JSON.MERGE] j{small} [$|$.l|$..n|$.new] {attributes}"),
    (Shape, "[JSON.NUMINCRBY|JSON.NUMMULTBY|JSON.ARRAPPEND] j{small} [$..n|$..l|$..*] {float}"),
    (Shape, "[JSON.DEL|JSON.CLEAR|JSON.ARRPOP] j{small} [$.l|$..n|$.*]"),
    (Shape, "DEL [bf{small}|cf{small}|cms{small}|top{small}|td{small}|j{small}]"),
];

/// With these words, Redis and Valkey diverge from their own replicas: they propagate no BITFIELD that only grows its
/// key under OVERFLOW FAIL, and propagate a SORT whose ties have no defined order.
const SELF_DIVERGENT: &[&str] = &["FAIL", "ALPHA"];
const UNKNOWN_TO_VALKEY: &[&str] = &["0x1p3"];

const MASTER: &str = "--proto-max-bulk-len 2mb --hash-max-listpack-entries 3 --zset-max-listpack-value 2 \
    --set-max-intset-entries 2 --list-max-listpack-size 2 --stream-node-max-entries 3";
const FOLLOWER: &str = "--proto-max-bulk-len 1mb --client-query-buffer-limit 1mb --hash-max-listpack-value 3 \
    --zset-max-listpack-entries 4 --set-max-listpack-entries 3 --list-compress-depth 1 --stream-node-max-entries 7";

#[test]
fn russet_follows_russet() {
    check(RUSSET, RUSSET, &[REWRITTEN, CACHE, ARRAYS, IMPORTS, VECTORS, MODULES], &[]);
}

#[test]
fn russet_and_redis_follow_each_other() {
    let Some(redis) = environment::reference_server("RUSSET_TEST_REDIS_8_10") else { return };
    check(RUSSET, &redis, &[REWRITTEN, CACHE, ARRAYS, IMPORTS], &[]);
    check(&redis, RUSSET, &[REWRITTEN, ARRAYS, IMPORTS], SELF_DIVERGENT);
}

#[test]
fn russet_and_valkey_follow_each_other() {
    let Some(valkey) = environment::reference_server("RUSSET_TEST_VALKEY") else { return };
    check(RUSSET, &valkey, &[REWRITTEN, CACHE], UNKNOWN_TO_VALKEY);
    check(&valkey, RUSSET, &[REWRITTEN], SELF_DIVERGENT);
}

/// Runs the usual families of commands and `further` ones on `leader`. `follower` is its replica, and then replays its AOF.
/// Commands with an `unsupported` word are left out.
fn check(leader: &str, follower: &str, further: &[&'static [Line]], unsupported: &[&str]) {
    let seed = environment::number("RUSSET_DIFF_SEED", 1);
    let total = environment::count("RUSSET_DIFF_COMMANDS", 200_000u64).div_ceil(20);
    let context = format!("seed {seed}, {follower} after {leader}");
    let (first, mut master) = start(leader, MASTER, &["--appendonly", "yes", "--auto-aof-rewrite-percentage", "0"]);
    let (_second, mut replica) = start(follower, FOLLOWER, &[]);
    if leader == RUSSET {
        // Redis does not announce its version, so its newer commands would be refused.
        let version = if has_command(&mut replica, "BLESS") { "17" } else { "15" };
        assert_eq!(master.ask(&["CONFIG", "SET", "replica-assumed-rdb-version", version]).show(), "+OK");
    }
    assert_eq!(replica.ask(&["REPLICAOF", "127.0.0.1", &first.port().to_string()]).show(), "+OK");
    await_that(&context, || {
        (replica.ask(&["ROLE"]).texts().contains(&"connected".into())).then_some(()).ok_or(String::new())
    });
    let mut generator = Generator::with(Rng::new(seed), &mut master, further);
    let is_supported = |argv: &Vec<Vec<u8>>| !unsupported.iter().any(|word| argv.contains(&word.as_bytes().to_vec()));
    let mut history = Vec::new();
    for _ in 0..total.div_ceil(BATCH) {
        let batch: Vec<_> = (0..BATCH).map(|_| generator.next().0).filter(is_supported).collect();
        master.pipeline(&batch);
        master.ask(&["EXEC"]);
        history.extend(batch);
        assert_eq!(master.ask(&["WAIT", "1", "50000"]), Reply::Int(1), "{context}");
        assert_eq!(failures(&mut replica), [""; 0], "{context}");
        await_that(&context, || compare(&mut master, &mut replica, &history));
    }
    assert_eq!(master.ask(&["CONFIG", "SET", "appendonly", "no"]).show(), "+OK");
    let dir = master.ask(&["CONFIG", "GET", "dir"]).texts().remove(1);
    let (_third, mut reader) = start(follower, FOLLOWER, &["--dir", &dir, "--appendonly", "yes"]);
    assert_eq!(failures(&mut reader), [""; 0], "{context}, from the AOF");
    await_that(&format!("{context}, from the AOF"), || compare(&mut master, &mut reader, &history));
}

fn start(program: &str, limits: &str, options: &[&str]) -> (Server, Conn) {
    let usual = format!("--enable-debug-command yes --repl-diskless-sync-delay 0 --hz 100 --logfile {LOG}");
    let words = usual.split_whitespace().chain(limits.split_whitespace()).chain(options.iter().copied());
    let server = Server::start(program, &words.collect::<Vec<_>>());
    let mut conn = Conn::new(server.connect());
    await_that(program, || match conn.ask(&["DBSIZE"]) {
        Reply::Int(_) => Ok(()),
        loading => Err(loading.show()),
    });
    (server, conn)
}

/// A condition may fail at first, for example while a key has expired on only one of two servers.
fn await_that(context: &str, mut condition: impl FnMut() -> Result<(), String>) {
    wait_for(TIMEOUT, || condition().map_err(|why| format!("{context}: {why}")));
}

/// # Errors
/// The first key that differs, with the last commands that named it.
fn compare(master: &mut Conn, follower: &mut Conn, history: &[Vec<Vec<u8>>]) -> Result<(), String> {
    let has_redis_8_12 = has_command(master, "BLESS") && has_command(follower, "BLESS");
    let [expected, found] = [master, follower].map(|conn| {
        let mut contents = contents(conn);
        if has_redis_8_12 {
            for (key, content) in &mut contents {
                *content += &redis_8_12_state(conn, key);
            }
        }
        contents
    });
    let Some(key) = expected.keys().chain(found.keys()).find(|key| expected.get(*key) != found.get(*key)) else {
        return Ok(());
    };
    let commands = led_here(history, &[Vec::new(), key.clone().into_bytes()]);
    Err(format!("{key} is {:?} instead of {:?}, after:{commands}", found.get(key), expected.get(key)))
}

/// The value and expiry time of every key.
fn contents(conn: &mut Conn) -> BTreeMap<String, String> {
    let keys = conn.ask(&["KEYS", "*"]).texts();
    let request = |probe: &str, key: &str| probe.split(' ').map(|word| word.replace("{}", key).into_bytes()).collect();
    let types = conn.pipeline(&keys.iter().map(|key| request("TYPE {}", key)).collect::<Vec<_>>());
    let (mut contents, mut requests) = (BTreeMap::<String, String>::new(), Vec::new());
    let mut owners = Vec::new();
    for (key, type_) in keys.iter().zip(types) {
        for probe in probes(&type_.show()).iter().chain(&["PEXPIRETIME {}"]) {
            requests.push(request(probe, key));
            owners.push((key, *probe));
        }
    }
    for ((key, probe), reply) in owners.into_iter().zip(conn.pipeline(&requests)) {
        *contents.entry(key.clone()).or_default() += &match reply {
            Reply::Error(_) => "-".to_owned(),
            _ if probe.starts_with("SMEMBERS") => reply.sorted(1).show(),
            _ if probe.starts_with("HGETALL") => reply.sorted(2).show(),
            Reply::Array(Some(times)) if probe.starts_with("HPEXPIRETIME") => {
                format!("{:?}", times.into_iter().map(|at| at.min(FIELD_EXPIRY_MAX)).collect::<Vec<_>>())
            }
            // As in Redis, the encoding of a sorted set decides whether a score of zero keeps its sign.
            _ if probe.starts_with("ZRANGE") => reply.show().replace("\"-0\"", "\"0\""),
            _ => reply.show(),
        };
    }
    contents
}

/// The requests that read a value. A digest omits pending entries, and in Valkey the TTLs of fields. Redis's digest of
/// an array visits every index.
fn probes(type_: &str) -> &'static [&'static str] {
    match type_ {
        "+array" => &["ARSCAN {} 0 18446744073709551614", "ARNEXT {}"],
        "+hash" => &["HGETALL {}", "HPEXPIRETIME {} FIELDS 10 m0 m1 m2 m3 m4 m5 m6 m7 m8 m9"],
        "+set" => &["SMEMBERS {}", "DEBUG DIGEST-VALUE {}"],
        "+stream" => &["DEBUG DIGEST-VALUE {}", "XPENDING {} g", "XPENDING {} h"],
        "+zset" => &["ZRANGE {} 0 -1 WITHSCORES"],
        _ => &["DEBUG DIGEST-VALUE {}"],
    }
}

/// The commands from its master or its AOF that have failed on a follower, as its log reports them.
fn failures(follower: &mut Conn) -> Vec<String> {
    let dir = follower.ask(&["CONFIG", "GET", "dir"]).texts().remove(1);
    let log = std::fs::read(format!("{dir}/{LOG}")).expect("the log");
    String::from_utf8_lossy(&log).lines().filter(|line| line.contains("== CRITICAL ==")).map(str::to_owned).collect()
}
