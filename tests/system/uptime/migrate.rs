//! The output that waits for the target of a MIGRATE.

use russet_core::base::Rng;

use super::{execute, start};
use crate::client::Conn;
use crate::server::signal;
use crate::wait::wait_until;

#[test]
fn a_large_key_for_a_suspended_target_evicts_nothing() {
    let (source, mut conn) = start("--maxmemory-policy allkeys-lru");
    let (target, _) = start("");
    let mut rng = Rng::new(1);
    let noise: Vec<u8> = (0..2 << 20).flat_map(|_| rng.next_u64().to_le_bytes()).collect();
    conn.pipeline(&[vec!["SET".into(), "large".into(), noise]]);
    execute(&mut conn, (0..1000).map(|index| format!("SET key:{index} value")));
    let data_bytes = conn.info("used_memory") - conn.info("mem_not_counted_for_evict");
    execute(&mut conn, [format!("CONFIG SET maxmemory {}", data_bytes + 1_000_000)]);

    signal("STOP", target.process.id());
    let mut migrator = Conn::to(&source);
    migrator.send_bytes(format!("MIGRATE 127.0.0.1 {} large 0 1000\r\n", target.port()).as_bytes());
    wait_until("MIGRATE has begun", || conn.ask_inline("CLIENT LIST").contains("cmd=migrate"));
    wait_until("MIGRATE has timed out", || {
        execute(&mut conn, ["SET key:0 value".to_owned()]);
        conn.info("blocked_clients") == 0
    });
    signal("CONT", target.process.id());

    assert!(migrator.line().expect("a reply").starts_with("-IOERR"));
    assert_eq!(conn.info("evicted_keys"), 0);
}
