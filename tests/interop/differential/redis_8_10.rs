//! Compares arrays, vector sets and HIMPORT with Redis 8.10 (`RUSSET_TEST_REDIS_8_10`): replies to random commands, and
//! the resulting data after a transfer by DUMP payloads, RDB files and append-only files, in both directions.

use russet_core::base::Rng;

use super::commands::Compare::{Exact, Near, Ranked, Shape, Unordered, UnorderedPairs};
use super::commands::{Generator, Line, has_command};
use super::{compare_replies, compare_state};
use crate::client::{Conn, Reply};
use crate::environment;
use crate::server::Server;
use crate::wait::wait_until;

pub const ARRAYS: &[Line] = &[
    (Exact, "ARSET {array} [{place}|{place}|{int}] ([{val}|{int}|{float}|{weird}|{long}])*"),
    (Exact, "ARMSET {array} ({place} [{val}|{small}])*"),
    (Exact, "ARINSERT {array} ({val})*"),
    (Exact, "ARRING ring{small} [{trimlen}|8|8|8] ({val})*"),
    (Exact, "ARSEEK [{array}|ring{small}] [{trimlen}|{trimlen}|{place}]"),
    (Exact, "ARDEL [{array}|ring{small}] ({place})*"),
    (Exact, "ARDELRANGE {array} [{place} {place}|({trimlen} {trimlen})*]"),
    (Exact, "ARGET [{array}|{hash}] [{place}|{int}]"),
    (Exact, "ARMGET {array} ({place})*"),
    (Exact, "ARGETRANGE [{array}|ring{small}] {place} {place}"),
    (Exact, "ARSCAN {array} {place} {place} [|LIMIT {index}]"),
    (Exact, "[ARLEN|ARCOUNT|ARNEXT] [{array}|ring{small}|{nokey}]"),
    (Exact, "AROP {array} {place} {place} [SUM|MIN|MAX|AND|OR|XOR|USED|MATCH {val}]"),
    (
        Exact,
        "ARGREP {array} [-|+|{place}] [+|-|{place}] ([EXACT {val}|MATCH {val}|MATCH V|GLOB v*{small}|RE ^v.{small}$|RE L+o])* [|AND|OR] [|LIMIT {small}] [|WITHVALUES] [|NOCASE]",
    ),
    (Exact, "COPY [{array}|ring{small}] {array} REPLACE"),
];

/// Before Redis 8.12, the reply differs for an array with empty indexes.
const LAST_ITEMS: &[Line] = &[(Exact, "ARLASTITEMS [{array}|ring{small}] [{index}|{trimlen}] [|REV]")];

/// The sets are small enough that a graph search finds every element.
pub const VECTORS: &[Line] = &[
    (Exact, "VADD floats VALUES 3 {component} {component} {component} {member} NOQUANT [|SETATTR {attributes}]"),
    (Exact, "VADD bytes VALUES 3 {component} {component} {component} {member} [|Q8] [|SETATTR {attributes}]"),
    (Exact, "VADD signs VALUES 3 {component} {component} {component} {member} BIN [|EF 50] [|SETATTR {attributes}]"),
    (Exact, "VADD [other|{hash}] VALUES {small} ({component})* m{small} [|BIN|M 8|M 1|EF 0]"),
    (Exact, "VREM [floats|bytes|signs|other] {member}"),
    (Exact, "VSETATTR [floats|bytes|signs] {member} [{attributes}|{attributes}|{val}]"),
    (Exact, "[VGETATTR|VISMEMBER] [floats|bytes|signs|{nokey}|{array}] {member}"),
    (Exact, "[VCARD|VDIM] [floats|bytes|signs|other|{nokey}]"),
    (Exact, "VRANGE [floats|bytes|{nokey}] {lex} {lex} [|{index}]"),
    (Near, "VEMB [floats|bytes|signs|{nokey}] {member}"),
    (Shape, "VRANDMEMBER [floats|{nokey}] [|{index}|100]"),
    (Shape, "VINFO [floats|bytes|{nokey}]"),
    (
        Ranked,
        "VSIM [floats|bytes|signs|{nokey}] [ELE {member}|VALUES 3 {component} {component} {component}] WITHSCORES [TRUTH|EF 200] [|COUNT {trimlen}] [|FILTER {filter}]",
    ),
    (Ranked, "VSIM floats ELE {member} WITHSCORES EPSILON [0.1|0.37|2|0]"),
];

pub const IMPORTS: &[Line] = &[
    (Exact, "HIMPORT PREPARE f{small} [({member})*|{member} {member}]"),
    (Exact, "HIMPORT SET [{hash}|{hash}|{array}] f{small} ([{val}|{long}])*"),
    (Exact, "HIMPORT SET {hash} f{small} {val} {int}"),
    (Exact, "HIMPORT [DISCARD f{trimlen}|DISCARD f{trimlen}|DISCARD f{small}|DISCARD none|DISCARDALL surplus]"),
    (Exact, "[HSET|HSETNX|HINCRBY] {hash} {member} {int}"),
    (Exact, "[HDEL|HMGET] {hash} ({member})*"),
    (Exact, "HPEXPIREAT {hash} 4000000000000 FIELDS 1 {member}"),
    (UnorderedPairs, "HGETALL {hash}"),
    (Unordered, "[HKEYS|HVALS|HLEN|TYPE] {hash}"),
    (Exact, "DEL [h{trimlen}|a{trimlen}]"),
];

/// By how much components and scores may differ: sums of floats depend on their order.
const ROUNDING: f64 = 1e-4;

#[test]
fn arrays_vector_sets_and_imported_hashes_are_answered_and_kept_alike() {
    let Some(redis) = environment::reference_server("RUSSET_TEST_REDIS_8_10") else { return };
    let (seed, total) = (
        environment::number("RUSSET_DIFF_SEED", 1),
        environment::count("RUSSET_DIFF_COMMANDS", 200_000u64).div_ceil(4),
    );
    let programs = [env!("CARGO_BIN_EXE_russet"), &redis];
    let servers =
        programs.map(|program| Server::start(program, &["--appendonly", "yes", "--enable-debug-command", "yes"]));
    let [mut us, mut them] = servers.each_ref().map(|server| Conn::new(server.connect()));
    let is_redis_8_12 = has_command(&mut them, "BLESS");
    let families = [ARRAYS, VECTORS, IMPORTS].into_iter().chain(is_redis_8_12.then_some(LAST_ITEMS));
    let mut generator = Generator::of(Rng::new(seed), &mut them, families);
    compare_replies(&mut generator, [&mut us, &mut them], total, seed);
    compare_state(&mut us, &mut them, seed);

    // Each server continues with the other's values.
    let (ours, theirs) = (restoring(&mut us), restoring(&mut them));
    let replies = [us.pipeline(&theirs), them.pipeline(&ours)].concat();
    assert!(replies.iter().all(|reply| reply.show() == "+OK"), "seed {seed}: {replies:?}");
    compare_state(&mut us, &mut them, seed);
    compare_replies(&mut generator, [&mut us, &mut them], total / 10, seed);

    // Redis omits from its AOF a VADD that replaces an element's vector, so compare with what Redis itself reloads.
    assert_eq!(them.ask(&["DEBUG", "LOADAOF"]).show(), "+OK");
    // Redis exits when it loads a CAS option from an AOF, even from its own.
    assert_eq!(us.ask(&["VADD", "bytes", "VALUES", "3", "1", "2", "3", "CAS", "CAS", "SETATTR", "CAS"]), Reply::Int(1));
    for (writer, reader) in [(&mut us, programs[1]), (&mut them, programs[0])] {
        assert_eq!(writer.ask(&["SAVE"]).show(), "+OK");
        assert_eq!(writer.ask(&["CONFIG", "SET", "appendonly", "no"]).show(), "+OK");
        let dir = writer.ask(&["CONFIG", "GET", "dir"]).texts().remove(1);
        for appendonly in ["no", "yes"] {
            println!("{reader} loads with appendonly {appendonly}");
            let reader = Server::start(reader, &["--dir", &dir, "--appendonly", appendonly]);
            let mut reader = Conn::new(reader.connect());
            wait_until("the file is loaded", || !reader.ask(&["DBSIZE"]).show().starts_with("-LOADING"));
            compare_state(&mut reader, writer, seed);
        }
    }
}

/// The requests that give another server all values of this one.
fn restoring(conn: &mut Conn) -> Vec<Vec<Vec<u8>>> {
    let keys = conn.ask(&["KEYS", "*"]).texts();
    let request = |key: String| match conn.ask(&["DUMP", &key]) {
        Reply::Bulk(Some(payload)) => vec!["RESTORE".into(), key.into(), "0".into(), payload, "REPLACE".into()],
        other => panic!("DUMP {key} answers {}", other.show()),
    };
    keys.into_iter().map(request).collect()
}

pub fn read_array(conn: &mut Conn, key: &str) -> Reply {
    Reply::Array(Some(vec![conn.ask(&["ARSCAN", key, "0", "18446744073709551614"]), conn.ask(&["ARNEXT", key])]))
}

pub fn read_vectors(conn: &mut Conn, key: &str) -> Reply {
    let names = conn.ask(&["VRANGE", key, "-", "+"]).texts();
    let read =
        |name: String| [conn.ask(&["VEMB", key, &name]), conn.ask(&["VGETATTR", key, &name]), Reply::Simple(name)];
    Reply::Array(Some(names.into_iter().flat_map(read).collect()))
}

/// Are two replies equal but for the rounding of numbers?
pub fn is_near(a: &Reply, b: &Reply) -> bool {
    let number = |text: &[u8]| str::from_utf8(text).ok()?.parse::<f64>().ok();
    match (a, b) {
        _ if a == b => true,
        (Reply::Array(Some(a)), Reply::Array(Some(b))) => {
            a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_near(a, b))
        }
        (Reply::Bulk(Some(a)), Reply::Bulk(Some(b))) => {
            number(a).zip(number(b)).is_some_and(|(a, b)| (a - b).abs() < ROUNDING)
        }
        _ => false,
    }
}

/// Do two VSIM WITHSCORES replies have the same scores, and the same elements for each score? The last score's elements
/// may differ, because COUNT truncates them.
pub fn is_ranked_alike(a: &Reply, b: &Reply) -> bool {
    let (Reply::Array(Some(a)), Reply::Array(Some(b))) = (a, b) else { return a == b };
    let (a, b) = (a.as_chunks::<2>().0, b.as_chunks::<2>().0);
    let is_there = |[name, score]: &[Reply; 2]| {
        b.iter().any(|other| other[0] == *name && is_near(&other[1], score))
            || b.last().is_some_and(|last| is_near(&last[1], score))
    };
    a.len() == b.len() && a.iter().zip(b).all(|(a, b)| is_near(&a[1], &b[1])) && a.iter().all(is_there)
}
