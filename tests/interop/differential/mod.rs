//! Sends the same random commands to Russet and to a reference server. Every reply and the final state must agree.
//!
//! `RUSSET_TEST_ORACLE` names the real server's program (scripts/test --extended sets it); `RUSSET_DIFF_COMMANDS` and
//! `RUSSET_DIFF_SEED` set the number of commands and the seed. `ALLOWED` lists intentional differences, with reasons.

mod commands;
mod divergence;
mod lua;
mod native_bitmaps;
mod redis_8_10;
mod scripts;
mod sessions;
mod users;
mod valkey_9_2;

use crate::client::{Conn, Reply, show_request};
use crate::server::Server;
use commands::{Compare, Generator, has_command};
use russet_core::base::Rng;

use crate::environment;

/// An intentional difference: its commands, a predicate (request, Russet's reply, reference reply), and the reason.
type Allowance = (&'static str, fn(&[Vec<u8>], &Reply, &Reply) -> bool, &'static str);

const ALLOWED: &[Allowance] = &[
    (
        "ACL",
        |argv, got, wanted| argv.len() == 2 && argv[1] == b"CAT" && got.texts().starts_with(&wanted.texts()),
        "Russet also lists the categories of newer types and of modules",
    ),
    ("NOSUCH", |argv, _, _| argv.len() == 1, "an unknown command without arguments has the text of Redis 8.2"),
    (
        "ZMOVE",
        |_, got, wanted| got.show() == "-ERR syntax error" && wanted.show().contains("wrong number of arguments"),
        "a missing bound of BYSCORE is a syntax error",
    ),
    (
        "INCREX",
        |_, got, wanted| {
            let is_about_options =
                ["-ERR syntax error", "-ERR ENX flag"].iter().any(|text| got.show().starts_with(text));
            let number_errors = ["-ERR Increment is not", "-ERR BYFLOAT increment", "-ERR LBOUND can't"];
            is_about_options && number_errors.iter().any(|text| wanted.show().starts_with(text))
        },
        "of a wrong option and a wrong number, Russet reports the first and Redis the second",
    ),
    (
        "SPEXPIREAT",
        |_, got, wanted| {
            got.show() == "-ERR Multiple condition flags specified"
                && wanted.show().starts_with("-ERR unknown argument")
        },
        "of two conditions and an unknown argument, Russet reports the first and Redis the second",
    ),
    (
        "MOVE SISMEMBER",
        |argv, got, wanted| {
            argv.len() > 3 && got.show().contains("wrong number") && wanted.show() == "-ERR syntax error"
        },
        "a superfluous argument has the error of Redis, not that of Valkey",
    ),
    ("BITCOUNT", |argv, _, _| argv.len() == 3, "a start without an end is accepted, as in Valkey"),
    (
        "HEXPIRE HPEXPIRE HEXPIREAT HPEXPIREAT HGETEX HSETEX",
        |_, got, wanted| {
            let older_texts = ["`numfields`", "Mandatory argument", "Number of fields", "for 'hsetex' command"];
            got.show().starts_with("-ERR") && older_texts.iter().any(|text| wanted.show().contains(text))
        },
        "Redis 8.2 has other texts for syntax errors",
    ),
    (
        "SORT",
        |_, got, wanted| [got, wanted].iter().any(|reply| reply.texts().iter().any(|text| text.contains('\0'))),
        "ALPHA compares whole strings; Redis's strcoll stops at a NUL byte",
    ),
    (
        "SORT",
        |_, got, _| got.show() == "-ERR One or more scores can't be converted into double",
        "Redis 8.2 reads a number up to a NUL byte, and more than a double holds as infinity; Redis 8.10 refuses both as we do",
    ),
    (
        "SORT",
        |argv, got, wanted| argv.iter().any(|arg| arg == b"nosort") && got.sorted(1) == wanted.sorted(1),
        "a set that was renamed to a list's key has no order of its own",
    ),
    (
        "OBJECT",
        |_, got, wanted| got.show() == "\"embstr\"" && wanted.show() == "\"raw\"",
        "embstr is what has up to 44 bytes, as up to Redis 7; from 8 on it depends on the key's length, and in 8.2 on its expiry",
    ),
    (
        "EXPIRETIME",
        |_, got, wanted| matches!((got, wanted), (Reply::Int(got), Reply::Int(wanted)) if got.abs_diff(*wanted) <= 1),
        "a relative expiry is counted from when each server saw the command",
    ),
    (
        "OBJECT",
        |_, got, wanted| {
            got.show() == "\"listpack\"" && ["\"btree\"", "\"skiplist\""].contains(&wanted.show().as_str())
        },
        "ZDIFFSTORE packs a result that fits, also when a member that was taken away would not have",
    ),
    (
        "OBJECT",
        |_, got, wanted| got.show() == "\"btree\"" && wanted.show() == "\"skiplist\"",
        "a large sorted set is a skiplist before Redis 8.12 and Valkey 9.2",
    ),
];

/// Earlier commands shown with a difference: those that named the same key.
const HISTORY: usize = 12;

const BATCH: usize = 100;

#[test]
fn random_commands_are_answered_alike() {
    let Some(oracle) = environment::reference_server("RUSSET_TEST_ORACLE") else { return };
    let seed = environment::number("RUSSET_DIFF_SEED", 1);
    let total = environment::count("RUSSET_DIFF_COMMANDS", 200_000);
    let ours = Server::start(env!("CARGO_BIN_EXE_russet"), &[]);
    let theirs = Server::start(&oracle, &[]);
    let (mut us, mut them) = (Conn::new(ours.connect()), Conn::new(theirs.connect()));
    let mut generator = Generator::new(Rng::new(seed), &mut them);
    compare_replies(&mut generator, [&mut us, &mut them], total, seed);
    compare_state(&mut us, &mut them, seed);
}

/// Sends the given number of commands to both servers.
fn compare_replies(generator: &mut Generator, [us, them]: [&mut Conn; 2], total: u64, seed: u64) {
    let (mut differences, mut history) = (Vec::new(), Vec::new());
    let mut done = 0;
    while done < total && differences.len() < 20 {
        let batch: Vec<_> = (0..BATCH).map(|_| generator.next()).collect();
        let requests: Vec<_> = batch.iter().map(|(argv, _)| argv.clone()).collect();
        let (got, wanted) = (us.pipeline(&requests), them.pipeline(&requests));
        for (((argv, compare), got), wanted) in batch.iter().zip(&got).zip(&wanted) {
            if !is_same(*compare, got, wanted) && !is_allowed(argv, got, wanted) {
                differences.push(format!(
                    "command {done}: {}\n  ours:   {}\n  theirs: {}\n  after:{}",
                    show_request(argv),
                    got.show(),
                    wanted.show(),
                    led_here(&history, argv)
                ));
            }
            done += 1;
            history.push(argv.clone());
        }
    }
    assert!(differences.is_empty(), "seed {seed}, after {done} commands:\n{}", differences.join("\n"));
    println!("{done} commands answered alike (seed {seed})");
}

/// The last commands that named the key of `argv`.
fn led_here(history: &[Vec<Vec<u8>>], argv: &[Vec<u8>]) -> String {
    let Some(key) = argv.last().filter(|_| argv[0] == b"OBJECT").or(argv.get(1)) else { return String::new() };
    let named = history.iter().rev().filter(|earlier| earlier[1..].contains(key)).take(HISTORY);
    let mut lines: Vec<String> = named.map(|earlier| format!("\n    {}", show_request(earlier))).collect();
    lines.reverse();
    lines.concat()
}

fn is_same(compare: Compare, got: &Reply, wanted: &Reply) -> bool {
    match compare {
        Compare::Exact => got == wanted,
        Compare::Unordered => got.sorted(1) == wanted.sorted(1),
        Compare::UnorderedPairs => got.sorted(2) == wanted.sorted(2),
        Compare::Shape => got.shape() == wanted.shape(),
        Compare::Near => redis_8_10::is_near(got, wanted),
        Compare::Ranked => redis_8_10::is_ranked_alike(got, wanted),
    }
}

fn is_allowed(argv: &[Vec<u8>], got: &Reply, wanted: &Reply) -> bool {
    let is_command = |name: &str| argv[0].eq_ignore_ascii_case(name.as_bytes());
    ALLOWED.iter().any(|(names, is_meant, _)| names.split(' ').any(is_command) && is_meant(argv, got, wanted))
}

fn read_path_hash(conn: &mut Conn, key: &str) -> Reply {
    let Reply::Array(Some(page)) = conn.ask(&["PHPATHSCAN", key, "0", "COUNT", "1000000"]) else { panic!("{key}") };
    let read = |path: String| [conn.ask(&["PHGETALL", key, &path]).sorted(2), Reply::Simple(path)];
    Reply::Array(Some(page[1].texts().into_iter().flat_map(read).collect()))
}

/// A key's blessing and, if it is a set, the expiry of each member.
fn redis_8_12_state(conn: &mut Conn, key: &str) -> String {
    let blessing = conn.ask(&["BLESS", "GET", key]).show();
    let Reply::Array(Some(members)) = conn.ask(&["SMEMBERS", key]).sorted(1) else { return blessing };
    let mut request = ["SPEXPIRETIME", key, "MEMBERS", &members.len().to_string()].map(Vec::from).to_vec();
    request.extend(members.into_iter().filter_map(|member| if let Reply::Bulk(name) = member { name } else { None }));
    format!("{blessing} {}", conn.pipeline(&[request])[0].show())
}

/// Reads every key of both servers in full.
fn compare_state(us: &mut Conn, them: &mut Conn, seed: u64) {
    let mut keys = us.ask(&["KEYS", "*"]).texts();
    let mut their_keys = them.ask(&["KEYS", "*"]).texts();
    keys.sort();
    their_keys.sort();
    assert_eq!(keys, their_keys, "seed {seed}: the keys differ");
    let has_redis_8_12 = has_command(us, "BLESS") && has_command(them, "BLESS");
    for key in &keys {
        let read = |conn: &mut Conn| {
            let kind = conn.ask(&["TYPE", key]).show();
            let content = match kind.trim_start_matches('+') {
                "string" => conn.ask(&["GET", key]),
                "list" => conn.ask(&["LRANGE", key, "0", "-1"]),
                "set" => conn.ask(&["SMEMBERS", key]).sorted(1),
                "zset" => conn.ask(&["ZRANGE", key, "0", "-1", "WITHSCORES"]),
                "hash" => conn.ask(&["HGETALL", key]).sorted(2),
                "stream" => conn.ask(&["XRANGE", key, "-", "+"]),
                "array" => redis_8_10::read_array(conn, key),
                "pathhash" => read_path_hash(conn, key),
                "vectorset" => redis_8_10::read_vectors(conn, key),
                other => panic!("seed {seed}: {key} is a {other}"),
            };
            (kind, content)
        };
        let (ours, theirs) = (read(us), read(them));
        let is_near = ours.0 == "+vectorset" && redis_8_10::is_near(&ours.1, &theirs.1);
        assert!(ours == theirs || is_near, "seed {seed}: {key} is {}, not {}", ours.1.show(), theirs.1.show());
        if has_redis_8_12 {
            assert_eq!(redis_8_12_state(us, key), redis_8_12_state(them, key), "seed {seed}: {key}");
        }
        let expiry = |conn: &mut Conn| match conn.ask(&["PEXPIRETIME", key]) {
            Reply::Int(at) => at,
            other => panic!("seed {seed}: PEXPIRETIME {key} answers {}", other.show()),
        };
        // Relative expiries are counted from when each server saw the command.
        let (ours, theirs) = (expiry(us), expiry(them));
        assert!(ours.abs_diff(theirs) < 10_000, "seed {seed}: the key {key} expires at {ours}, not {theirs}");
    }
}
