//! The keyspace's own tables return their memory once their content is gone.

use super::{execute, start};
use crate::client::Conn;
use crate::wait::wait_until;

/// The growth that the tests tolerate. Tables of a fixed size are allocated on first use.
const SLACK_BYTES: u64 = 200_000;

fn data_bytes(conn: &mut Conn) -> u64 {
    let info = conn.ask_inline("INFO memory");
    crate::info::number(&info, "used_memory") - crate::info::number(&info, "mem_not_counted_for_evict")
}

fn await_release(conn: &mut Conn, before: u64) {
    wait_until("the memory is released", || data_bytes(conn) < before + SLACK_BYTES);
}

fn names(count: usize) -> String {
    (0..count).map(|number| format!("key:{number}")).collect::<Vec<_>>().join(" ")
}

#[test]
fn a_command_with_many_indexed_keys_leaves_no_queue() {
    let (_server, mut conn) = start("");
    execute(&mut conn, ["FT.CREATE index SCHEMA n NUMERIC".to_owned()]);
    let before = data_bytes(&mut conn);
    execute(&mut conn, (0..20_000).map(|number| format!("HSET key:{number} n 1")));
    execute(&mut conn, [format!("DEL {}", names(20_000))]);
    await_release(&mut conn, before);
}

#[test]
fn a_command_with_many_unsynced_keys_leaves_no_table() {
    let (_server, mut conn) = start("--appendonly yes --appendfsync always");
    execute(&mut conn, ["SET first 1".to_owned()]);
    let before = data_bytes(&mut conn);
    execute(&mut conn, [format!("MSET {}", names(60_000)), format!("DEL {}", names(60_000))]);
    await_release(&mut conn, before);
}

#[test]
fn evicting_a_long_key_frees_its_name() {
    let (_server, mut conn) = start("--maxmemory-policy allkeys-lru");
    let before = data_bytes(&mut conn);
    execute(&mut conn, [format!("SET {} 1", "k".repeat(4_000_000))]);
    execute(&mut conn, [format!("CONFIG SET maxmemory {}", before + 2_000_000)]);
    await_release(&mut conn, before);
}

#[test]
fn the_ghosts_of_s3fifo_shrink_with_the_keys() {
    let (_server, mut conn) = start("--maxmemory-policy allkeys-s3fifo --enable-debug-command yes");
    let before = data_bytes(&mut conn);
    execute(&mut conn, ["DEBUG POPULATE 200000".to_owned()]);
    let full = data_bytes(&mut conn);
    execute(&mut conn, [format!("CONFIG SET maxmemory {}", full - 100_000)]);
    wait_until("keys are evicted", || conn.info("evicted_keys") > 0);
    execute(&mut conn, ["FLUSHALL".to_owned()]);
    await_release(&mut conn, before);
}

#[test]
fn only_expired_idempotency_records_are_freed_on_an_idle_server() {
    let (_server, mut conn) = start("");
    let first_id = conn.ask_inline("XADD lasting IDMP producer id * field 1");
    execute(&mut conn, ["XADD brief * field 1".to_owned(), "XCFGSET brief IDMP-DURATION 1".to_owned()]);
    let before = data_bytes(&mut conn);
    let id = "i".repeat(2000);
    execute(&mut conn, (0..500).map(|number| format!("XADD brief MAXLEN 1 IDMP {number} {id} * field 1")));
    execute(&mut conn, ["COPY brief copy DB 3".to_owned(), "RENAME brief renamed".to_owned()]);
    await_release(&mut conn, before);
    assert_eq!(conn.ask_inline("XADD lasting IDMP producer id * field 1"), first_id);
}

#[test]
fn a_suggestion_dictionary_shrinks_when_most_texts_are_deleted() {
    let (_server, mut conn) = start("");
    let empty = conn.info("used_memory");
    execute(&mut conn, (0..200_000).map(|n| format!("FT.SUGADD s text{n} 1")));
    let full = conn.info("used_memory") - empty;
    execute(&mut conn, (0..200_000).filter(|n| n % 20 > 0).map(|n| format!("FT.SUGDEL s text{n}")));
    let left = conn.info("used_memory") - empty;
    assert!(left < full / 5, "{left} of {full} bytes");
    assert_eq!(conn.ask(&["FT.SUGGET", "s", "text", "MAX", "20000"]).texts().len(), 10_000);
}
