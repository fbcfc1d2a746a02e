//! Eviction if nearly all keys are blessed.

use super::{execute, start};
use crate::wait::wait_until;

#[test]
fn the_last_evictable_keys_are_found_before_writes_are_refused() {
    let (_server, mut conn) = start("");
    execute(&mut conn, (0..100_000).flat_map(|n| [format!("SET {n} v EX 9999"), format!("BLESS SET {n} NO-EVICT")]));
    let value = "v".repeat(100_000);
    for policy in ["volatile-lru", "volatile-random", "allkeys-lru", "allkeys-s3fifo", "allkeys-adaptive"] {
        conn.ask_inline(&format!("CONFIG SET maxmemory 0 maxmemory-policy {policy}"));
        execute(&mut conn, (0..3).map(|n| format!("SET large:{n} {value} EX 9999")));
        let data = conn.info("used_memory") - conn.info("mem_not_counted_for_evict");
        conn.ask_inline(&format!("CONFIG SET maxmemory {}", data - 500_000));
        wait_until(policy, || {
            assert_eq!(conn.ask_inline("SET 0 v KEEPTTL"), "+OK", "{policy}");
            conn.ask_inline("DBSIZE") == ":100000"
        });
        // Blessed keys may exceed the limit only by a quarter.
        conn.ask_inline(&format!("CONFIG SET maxmemory {}", data / 2));
        wait_until("writes are refused", || conn.ask_inline("SET 0 v KEEPTTL").starts_with("-OOM"));
        assert_eq!(conn.ask_inline("DBSIZE"), ":100000", "{policy}");
    }
}
