//! The limits of the lease table. Memory is measured on real processes, where no test data count as used memory.

use super::{expect, info, lease};
use crate::runner::TestNode;
use crate::server::Server;

fn start(options: &[&str]) -> (Server, redis::Connection) {
    let server = Server::start(env!("CARGO_BIN_EXE_russet"), options);
    let client = redis::Client::open(("127.0.0.1", server.port())).expect("an address");
    let connection = client.get_connection().expect("a connection");
    (server, connection)
}

/// Sends a request for each number, which replaces `#`. Fails on any error reply.
fn flood(connection: &mut redis::Connection, count: usize, request: &str) {
    for first in (0..count).step_by(100) {
        let mut pipeline = redis::pipe();
        for request in (first..count.min(first + 100)).map(|number| request.replace('#', &number.to_string())) {
            let mut words = request.split(' ');
            pipeline.cmd(words.next().expect("a name")).arg(words.collect::<Vec<_>>());
        }
        pipeline.exec(connection).unwrap_or_else(|error| panic!("request {first} or later: {error}"));
    }
}

fn field(connection: &mut redis::Connection, name: &str) -> u64 {
    let text: String = redis::cmd("INFO").query(connection).expect("INFO");
    crate::info::number(&text, name)
}

#[test]
fn a_flood_of_markers_or_leases_neither_displaces_all_keys_nor_exhausts_memory() {
    let padding = "x".repeat(1000);
    for (policy, keys_min) in [("allkeys-lru", 2000), ("noeviction", 3000), ("volatile-lru", 3000)] {
        let (_server, mut connection) = start(&["--maxmemory-policy", policy]);
        flood(&mut connection, 3000, &format!("SET key:# {padding}"));
        let limit = field(&mut connection, "used_memory") + (1 << 20);
        flood(&mut connection, 1, &format!("CONFIG SET maxmemory {limit}"));
        flood(&mut connection, 6000, &format!("CACHE.ABSENT absent:#:{padding}"));
        flood(&mut connection, 6000, &format!("CACHE.GET leased:#:{padding}"));
        flood(&mut connection, 100, &format!("SET later:# {padding}"));
        let keys: usize = redis::cmd("DBSIZE").query(&mut connection).expect("DBSIZE");
        assert!(keys >= keys_min, "{policy}: {keys} keys");
        assert!(field(&mut connection, "lease_table_evictions") > 6000, "{policy}");
        // The sizing engine is working memory, and has a bound of its own.
        flood(&mut connection, 1, "CONFIG SET cache-stats no");
        assert!(field(&mut connection, "used_memory") < limit + (1 << 19), "{policy}");
    }
}

#[test]
fn the_estimate_of_the_table_is_close_to_its_memory() {
    let (_server, mut connection) = start(&[]);
    let before = field(&mut connection, "used_memory");
    flood(&mut connection, 20_000, "CACHE.ABSENT absent:# EX 1000");
    let (used, estimate) =
        (field(&mut connection, "used_memory") - before, field(&mut connection, "lease_table_bytes"));
    assert!((estimate * 3 / 4..estimate * 5 / 4).contains(&used), "{used} bytes, estimated as {estimate}");
}

#[test]
fn the_limit_evicts_stale_copies_and_markers_before_leases() {
    let mut node = TestNode::new(&[("lease-table-max-memory", "64kb")]);
    let token = lease(&mut node, "leased");
    node.ask("CACHE.SET fresh v EX 1000 STALE 1000");
    let value = "x".repeat(5000);
    for number in 0..100 {
        node.ask(&format!("CACHE.SET stale:{number} {value} PX 10 STALE 9000"));
        node.ask(&format!("CACHE.ABSENT absent:{number}"));
    }
    node.advance_ms(20);
    assert!((50_000..66_000).contains(&info(&mut node, "lease_table_bytes")));
    expect(&mut node, &[(&format!("CACHE.SET leased v TOKEN {token}"), "OK")]);
    node.advance_ms(1_000_000);
    expect(&mut node, &[("CACHE.GET fresh LEASE 0", "[stale v (nil)]")]);
}

#[test]
fn markers_expire_in_slices() {
    let mut node = TestNode::new(&[]);
    let requests: String = (0..1000).map(|number| format!("CACHE.ABSENT {number} PX 10\r\n")).collect();
    node.send("b", requests.as_bytes());
    while node.node.server.keyspace.leases.fallback_count() < 1000 {
        node.turn();
    }
    *node.host.clock_us.borrow_mut() += 10_000;
    node.host.tick_us.set(1000);
    node.turn();
    assert!((800..1000).contains(&node.node.server.keyspace.leases.fallback_count()));
    node.advance_ms(20);
    assert!(!node.node.server.keyspace.leases.is_active());
}
