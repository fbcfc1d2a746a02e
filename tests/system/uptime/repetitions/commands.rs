//! Commands on a connection that stays open.

use std::ops::Range;

use super::footprint::account_bytes;
use super::{Plan, Standalone, execute, execute_steps, numbered};
use crate::client::{Conn, Reply};
use crate::wait::wait_until;

const KEYS: Plan = Plan::repeat(200).burst(2000);
const SLOW: Plan = Plan::repeat(60).burst(300);
/// The garbage that a Lua state has not collected yet.
const LUA_NOISE_BYTES: u64 = 256 << 10;

cases! {
    strings: plain(), KEYS, steps("SET k# value EX 100; APPEND k# more; SETBIT b# 900 1; PFADD p# a b; DEL k# b# p#");
    expired_keys: plain(), KEYS, expire_keys;
    lists: plain(), KEYS, steps("RPUSH k# a b c; LMOVE k# l# LEFT LEFT; UNLINK k# l#");
    hashes: plain(), KEYS, steps("HSET k# f# a g b; HEXPIRE k# 100 FIELDS 1 f#; HDEL k# f# g");
    sets: plain(), KEYS, steps("SADD k# a b#; SADD i# 1 2; SREM k# a b#; DEL i#");
    sorted_sets: plain(), KEYS, steps("ZADD k# 1 a#; GEOADD g# 13 38 a; ZREM k# a#; DEL g#");
    streams: plain(), KEYS, steps("XADD k# * f v; XGROUP CREATE k# g# 0; XREADGROUP GROUP g# c# STREAMS k# >; DEL k#");
    arrays: plain(), KEYS, steps("ARSET k# 1000 a; DEL k#");
    native_bitmaps: plain(), KEYS, steps("CONFIG SET bitmap-default-roaring yes; SETBIT k# 9# 1; DEL k#");
    path_hashes: plain(), KEYS, steps("PHSET k# /p# FIELDS 1 f# v; PHPATHDEL k# /p WITHSUBPATHS");
    json_documents: plain(), KEYS, steps(r#"JSON.SET k# $ {"f#":[1,2]}; JSON.GET k# $.f#; JSON.DEL k#"#);
    filters: plain(), KEYS, steps("BF.ADD b# a; CF.ADD c# a; DEL b# c#");
    sketches: plain(), KEYS, steps("CMS.INITBYDIM c# 8 2; TOPK.RESERVE k# 3; TDIGEST.CREATE t#; DEL c# k# t#");
    time_series: plain(), KEYS, steps("TS.ADD k# 1 1 LABELS l# v#; DEL k#");
    vector_sets: plain(), KEYS, steps("VADD k# VALUES 2 1 0 a#; VSIM k# ELE a#; DEL k#");
    suggestions: plain(), KEYS, steps("FT.SUGADD k# word# 1; DEL k#");
    rate_limits: plain(), KEYS, steps("CL.THROTTLE k# 5 5 60; DEL k#");
    leases: plain(), KEYS, steps("CACHE.GET k#; SET k# value; DEL k#");
    databases: plain(), KEYS, steps("SELECT 3; SET k# v; MOVE k# 4; SELECT 4; DEL k#");
    watched_keys: plain(), KEYS, steps("WATCH k#; UNWATCH");
    subscriptions: plain(), KEYS, steps(
        "SUBSCRIBE c#; PSUBSCRIBE p#*; SSUBSCRIBE s#; UNSUBSCRIBE c#; PUNSUBSCRIBE p#*; SUNSUBSCRIBE s#"
    );
    tracking_prefixes: plain(), SLOW, steps("CLIENT TRACKING ON BCAST PREFIX p#; CLIENT TRACKING OFF");
    field_sets: plain(), KEYS, steps("HIMPORT PREPARE s# a b#; HIMPORT SET k# s# 1 2; HIMPORT DISCARD s#; DEL k#");
    scripts: plain(), Plan::repeat(600).burst(1000).noise(LUA_NOISE_BYTES), steps("EVAL return(#) 0");
    script_flushes: plain(), Plan::repeat(600).noise(super::THREAD_NOISE_BYTES), steps("EVAL return(#) 0; SCRIPT FLUSH SYNC");
    functions: plain(), SLOW.noise(LUA_NOISE_BYTES), load_functions;
    acl_users: plain(), SLOW, steps("ACL SETUSER u# on >p# ~k#* &c# +get; ACL DELUSER u#");
    configuration: plain(), SLOW, steps("CONFIG SET masteruser u# maxmemory 1#000; CONFIG SET maxmemory 0");
    search_indexes: plain(), SLOW.noise(24 << 10), steps(
        "FT.CREATE i# PREFIX 1 k# SCHEMA t TEXT g TAG; HSET k# t w# g g#; FT.SEARCH i# w#; FT.DROPINDEX i# DD"
    );
    search_documents: indexed(), KEYS.noise(48 << 10), steps("HSET k# t w# g g# n #; FT.SEARCH index w#; DEL k#");
    search_cursors: indexed(), Plan::repeat(100).burst(100), open_cursors;
    errors: plain(), Plan::repeat(200), fail;
    acl_log: Standalone::start("--acllog-max-len 5000"), Plan::repeat(100).burst(1000), fill_acl_log;
    slow_log: Standalone::start("--slowlog-log-slower-than 0"), KEYS, steps(
        "CONFIG SET slowlog-max-len 100000; GET k#; CONFIG SET slowlog-max-len 1"
    );
    long_requests: plain(), Plan::repeat(100).burst(30_000), send_long_request;
    transactions: with_backlog(), KEYS, run_transaction;
}

#[test]
fn the_acl_log_is_not_data() {
    let Standalone { server: _server, mut conn } = plain();
    execute(&mut conn, ["ACL SETUSER default resetkeys".to_owned()]);
    let before = account_bytes(&conn.ask_inline("INFO memory"), "data");
    for number in 0..100 {
        let key = numbered(&"#".repeat(2000), number);
        assert!(matches!(conn.ask(&["GET", &key]), Reply::Error(_)));
    }
    let after = account_bytes(&conn.ask_inline("INFO memory"), "data");
    assert!(after < before + 100_000, "the data grew from {before} to {after} bytes");
}

fn plain() -> Standalone {
    Standalone::start("")
}

/// A master that propagates its writes, because it has had a replica.
fn with_backlog() -> Standalone {
    let mut standalone = plain();
    let mut replica = Conn::to(&standalone.server);
    assert!(replica.ask_inline("PSYNC ? -1").starts_with("+FULLRESYNC"));
    drop(replica);
    wait_until("the replica has left", || standalone.conn.info("connected_slaves") == 0);
    standalone
}

/// A server with an index of two documents.
fn indexed() -> Standalone {
    let mut standalone = plain();
    let requests = "FT.CREATE index SCHEMA t TEXT g TAG n NUMERIC; HSET a n 1; HSET b n 2";
    execute_steps(&mut standalone.conn, requests, 0..1);
    standalone
}

fn steps(steps: &'static str) -> impl Fn(&mut Standalone, Range<usize>) {
    move |standalone, numbers| execute_steps(&mut standalone.conn, steps, numbers)
}

/// Leaves the keys to active expiry.
fn expire_keys(standalone: &mut Standalone, numbers: Range<usize>) {
    execute_steps(&mut standalone.conn, "SET k# v PX 1; HSETEX h# PX 1 FIELDS 1 f v", numbers);
}

fn load_functions(standalone: &mut Standalone, numbers: Range<usize>) {
    for number in numbers.clone() {
        let code = numbered("name=l#\nredis.register_function('f#', function() return # end)", number);
        let reply = standalone.conn.ask(&["FUNCTION", "LOAD", &format!("#!lua {code}")]);
        assert!(matches!(reply, Reply::Bulk(_)), "{}", reply.show());
    }
    execute_steps(&mut standalone.conn, "FCALL f# 0; FUNCTION DELETE l#", numbers);
}

/// Lets every fourth cursor expire, and deletes the rest.
fn open_cursors(standalone: &mut Standalone, numbers: Range<usize>) {
    let mut deletions = Vec::new();
    for number in numbers {
        let is_deleted = number % 4 != 0;
        let idle_ms = if is_deleted { "100000" } else { "1" };
        let request = ["FT.AGGREGATE", "index", "*", "LOAD", "1", "@n", "WITHCURSOR", "COUNT", "1", "MAXIDLE", idle_ms];
        let reply = standalone.conn.ask(&request);
        let Reply::Array(Some(parts)) = &reply else { panic!("{}", reply.show()) };
        let Reply::Int(cursor @ 1..) = parts[1] else { panic!("{}", reply.show()) };
        if is_deleted {
            deletions.push(format!("FT.CURSOR DEL index {cursor}"));
        }
    }
    execute(&mut standalone.conn, deletions);
}

fn fail(standalone: &mut Standalone, numbers: Range<usize>) {
    for number in numbers {
        for request in ["UNKNOWN# k", "SET k# v WRONG#", "EVALSHA # 0"] {
            assert!(standalone.conn.ask_inline(&numbered(request, number)).starts_with('-'));
        }
    }
}

fn fill_acl_log(standalone: &mut Standalone, numbers: Range<usize>) {
    for number in numbers {
        assert!(standalone.conn.ask_inline(&numbered("AUTH u# p#", number)).starts_with("-WRONGPASS"));
    }
    assert_eq!(standalone.conn.ask_inline("ACL LOG RESET"), "+OK");
}

fn send_long_request(standalone: &mut Standalone, numbers: Range<usize>) {
    let keys: String = numbers.map(|number| numbered(" k#", number)).collect();
    execute(&mut standalone.conn, [format!("EXISTS{keys}")]);
}

fn run_transaction(standalone: &mut Standalone, numbers: Range<usize>) {
    assert_eq!(standalone.conn.ask_inline("MULTI"), "+OK");
    execute_steps(&mut standalone.conn, "SET k# v EX 100; DEL k#", numbers);
    execute(&mut standalone.conn, ["EXEC".to_owned()]);
}
