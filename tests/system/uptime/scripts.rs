//! The peak memory of scripts.

use super::{execute, start};

#[test]
fn a_stored_argument_is_held_four_times() {
    const BYTES: usize = 20 << 20;
    let (_server, mut conn) = start("");
    let before = conn.info("used_memory");
    // Within the script, INFO sees every copy except the one in the arguments of SET.
    let script = "redis.call('SET',KEYS[1],ARGV[1]);redis.call('SET',KEYS[2],redis.call('INFO','memory'))";
    execute(&mut conn, [format!("EVAL {script} 2 key info {}", "v".repeat(BYTES))]);
    let during = crate::info::number(&conn.ask_inline("GET info"), "used_memory");
    assert!(during - before < BYTES as u64 * 39 / 10, "{during} bytes");
    assert_eq!(conn.ask_inline("STRLEN key"), format!(":{BYTES}"));
}
