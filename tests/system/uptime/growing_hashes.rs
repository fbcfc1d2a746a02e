//! Templates for hashes that are built field by field, or that have long values.

use super::{execute, start};
use crate::client::{Conn, Reply};
use crate::wait::wait_until;

const OPTIONS: &str = "--hash-min-template-entries 2 --enable-debug-command yes";
/// Enough hashes for their names to become a template.
const KEYS: usize = 80;

/// `count` names, in an order that depends on `key`.
fn names(prefix: &str, count: usize, key: usize) -> Vec<String> {
    let mut names: Vec<String> = (0..count).rev().map(|n| format!("{prefix}{n}")).collect();
    names.swap(0, key % 2);
    names
}

/// Sends `request` for each of `count` names of each key. It has the placeholders `KEY` and `NAME`.
fn build(conn: &mut Conn, request: &str, prefix: &str, count: usize) {
    for key in 0..KEYS {
        let request = request.replace("KEY", &key.to_string());
        execute(conn, names(prefix, count, key).iter().map(|name| request.replace("NAME", name)));
    }
}

fn dump(conn: &mut Conn, key: &str) -> Vec<u8> {
    let Reply::Bulk(Some(payload)) = conn.ask(&["DUMP", key]) else { panic!("{key} exists") };
    payload
}

#[test]
fn hashes_that_grow_field_by_field_share_their_names_and_keep_their_order() {
    let (_server, mut conn) = start(OPTIONS);
    let (_plain_server, mut plain) = start("");
    // With 130 fields, the packed header takes two bytes. With 260, so does each index of the order.
    let cases = [
        ("HINCRBY KEY NAME 7", "visits:", 130),
        ("HINCRBY KEY NAME 7", "", 260),
        ("HINCRBYFLOAT KEY NAME 0.5", "amount:", 10),
        ("HSETNX KEY NAME NAME", "first:", 10),
        ("HSETEX KEY FIELDS 1 NAME NAME", "last:", 10),
    ];
    for (request, prefix, count) in cases {
        for conn in [&mut conn, &mut plain] {
            conn.ask_inline("FLUSHALL");
            build(conn, request, prefix, count);
        }
        for step in ["PING", "DEBUG RELOAD", "DEBUG RELOAD"] {
            execute(&mut conn, [step.to_string()]);
            for key in ["78", "79"] {
                assert_eq!(conn.ask(&["HGETALL", key]), plain.ask(&["HGETALL", key]), "{request}");
                assert_eq!(dump(&mut conn, key), dump(&mut plain, key), "{request}");
                assert_eq!(conn.ask_inline(&format!("OBJECT ENCODING {key}")), "template-listpack", "{request}");
            }
        }
        for conn in [&mut conn, &mut plain] {
            execute(conn, (0..KEYS).map(|key| format!("HDEL {key} {prefix}3")));
        }
        assert_eq!(conn.ask(&["HGETALL", "79"]), plain.ask(&["HGETALL", "79"]), "{request}");
        assert_eq!(conn.ask_inline("OBJECT ENCODING 79"), "template-listpack", "{request}");
    }
}

#[test]
fn hashes_with_long_values_share_their_names_and_are_stored_as_hash_tables() {
    const RDB_TYPE_HASH: u8 = 4;
    let (_server, mut conn) = start(OPTIONS);
    let long = "v".repeat(100);
    build(&mut conn, &format!("HSET KEY NAME {long}"), "field:", 5);
    let digest = conn.ask_inline("DEBUG DIGEST");
    assert_eq!(conn.ask_inline("OBJECT ENCODING 79"), "template-array");
    assert_eq!(dump(&mut conn, "79")[0], RDB_TYPE_HASH);
    conn.ask_inline("DEBUG RELOAD");
    assert_eq!(conn.ask_inline("DEBUG DIGEST"), digest);
    assert_eq!(conn.ask_inline("OBJECT ENCODING 79"), "template-array");
    let huge = "v".repeat(20_000);
    let changes =
        ["HEXPIRE 77 900 FIELDS 1 field:0".into(), "HDEL 78 field:2".into(), format!("HSET 79 field:0 {huge}")];
    execute(&mut conn, changes);
    for (key, encoding) in [(77, "hashtable"), (78, "template-array"), (79, "hashtable")] {
        assert_eq!(conn.ask_inline(&format!("OBJECT ENCODING {key}")), encoding);
        assert_eq!(conn.ask_inline(&format!("HGET {key} field:4")), long);
    }
}

#[test]
fn the_shapes_of_growing_hashes_leave_templates_for_other_hashes() {
    let (_server, mut conn) = start(OPTIONS);
    let import = |n| [format!("HIMPORT PREPARE shape name{n}"), format!("HIMPORT SET imported:{n} shape v")];
    execute(&mut conn, (0..2040).flat_map(import));
    // Adding and removing a field 64 times makes a shape common, and the hash then keeps its template in use.
    for key in 0..20 {
        let toggle = [format!("HDEL {key} added"), format!("HINCRBY {key} added 1")];
        execute(&mut conn, [format!("HSETNX {key} base{key} 1")]);
        execute(&mut conn, std::iter::repeat_n(toggle, 64).flatten());
    }
    assert_eq!(conn.info("hash_templates"), 2048);
    execute(&mut conn, (0..KEYS).map(|key| format!("HSET user:{key} name a age 1")));
    assert_eq!(conn.ask_inline("OBJECT ENCODING user:79"), "template-listpack");
    conn.ask_inline("FLUSHALL");
    wait_until("no template is left", || conn.info("hash_templates") == 0);
}

#[test]
fn a_running_save_keeps_the_names_and_the_order_of_hashes_that_grow() {
    let long_value = format!("HSETNX long:KEY NAME {}", "v".repeat(100));
    let (_server, mut conn) = start(&format!("{OPTIONS} --rdb-key-save-delay 10000"));
    let grow = |conn: &mut Conn, prefix: &str| {
        build(conn, "HINCRBY KEY NAME 1", prefix, 3);
        build(conn, &long_value, prefix, 3);
    };
    grow(&mut conn, "old");
    let digest = conn.ask_inline("DEBUG DIGEST");
    conn.ask_inline("BGSAVE");
    let mut generation = 0;
    wait_until("the save completes", || {
        generation += 1;
        grow(&mut conn, &format!("new{generation}:"));
        execute(&mut conn, (0..KEYS).map(|key| format!("DEL {key} long:{key}")));
        conn.info("rdb_bgsave_in_progress") == 0
    });
    assert!(generation > 1);
    assert_eq!(conn.ask_inline("DEBUG RELOAD NOSAVE"), "+OK");
    assert_eq!(conn.ask_inline("DEBUG DIGEST"), digest);
    assert_eq!(conn.ask(&["HKEYS", "79"]).texts(), names("old", 3, 79));
    conn.ask_inline("FLUSHALL");
    wait_until("no template is left", || conn.info("hash_templates") == 0);
}
