//! Active defragmentation after four of five keys are deleted.

use super::{execute, start};
use crate::client::Conn;
use crate::wait::wait_until;

const OPTIONS: &str = "--activedefrag no --active-defrag-ignore-bytes 1 --active-defrag-threshold-lower 0 \
                       --active-defrag-cycle-min 25 --enable-debug-command yes";

/// Creates `count` keys with `command key arguments`, and deletes four of five.
fn fragment(conn: &mut Conn, count: usize, command: &str, arguments: &str) {
    execute(conn, (0..count).map(|n| format!("{command} {command}:{n} {arguments}")));
    execute(conn, (0..count).filter(|n| n % 5 > 0).map(|n| format!("DEL {command}:{n}")));
}

#[test]
fn defragmentation_rests_without_a_gain_and_resumes_for_new_fragmentation() {
    let (_server, mut conn) = start(OPTIONS);
    fragment(&mut conn, 10_000, "TS.ADD", "1 1 LABELS region europe kind temperature");
    conn.ask_inline("CONFIG SET activedefrag yes");
    wait_until("it rests", || conn.info("active_defrag_hits") > 0 && conn.info("active_defrag_running") == 0);
    let hits = conn.info("active_defrag_hits");
    let uptime = conn.info("uptime_in_seconds");
    wait_until("a later check", || conn.info("uptime_in_seconds") > uptime + 2);
    assert_eq!(conn.info("active_defrag_hits"), hits);
    fragment(&mut conn, 10_000, "SET", &"v".repeat(900));
    wait_until("it resumes", || conn.info("active_defrag_hits") > hits);
}
