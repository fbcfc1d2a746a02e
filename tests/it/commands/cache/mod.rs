//! Leases and rate limits. No reference server has these commands, so the tests run on Russet alone.

mod bypass;
mod invalidation;
mod lease_table;
mod leases;
mod memory;
mod purge;
mod races;
mod stats;
mod throttle;
mod waiters;

use crate::info;
use crate::runner::TestNode;

const MISS: &str = "[miss (nil) (nil)]";
const AOF: &str = "appendonlydir/appendonly.aof.1.incr.aof";

/// The token of a reply of CACHE.GET, if it has one.
fn token_of(reply: &str) -> Option<&str> {
    assert!(reply.starts_with('['), "{reply}");
    reply.trim_end_matches(']').rsplit(' ').next().filter(|token| *token != "(nil)")
}

/// Takes a lease and returns its token.
#[track_caller]
fn lease(node: &mut TestNode, arguments: &str) -> String {
    let reply = node.ask(&format!("CACHE.GET {arguments}"));
    token_of(&reply).expect(&reply).to_owned()
}

/// Sends requests and compares their replies. An expected reply that ends in `...` is a prefix.
#[track_caller]
fn expect(node: &mut TestNode, steps: &[(&str, &str)]) {
    for (request, expected) in steps {
        let reply = node.ask(request);
        let fits = expected.strip_suffix("...").map_or(reply == *expected, |prefix| reply.starts_with(prefix));
        assert!(fits, "{request}: expected {expected}, got {reply}");
        node.node.server.keyspace.leases.check_invariants();
    }
}

fn info(node: &mut TestNode, field: &str) -> u64 {
    let text = node.ask("INFO");
    info::field(&text, field)
}
