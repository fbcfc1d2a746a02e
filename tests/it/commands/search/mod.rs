//! Search indexes on one server. The query language has unit tests, and tests/sim covers clusters.

mod access;
mod highlight;
mod hybrid;
mod options;
mod persistence;
mod redis_8;
mod replies;
mod scheduling;
mod updates;
mod vocabulary;

use crate::runner::{TestNode, check, check3};

const DEBUG: (&str, &str) = ("enable-debug-command", "yes");
const CREATE: &str = "FT.CREATE idx PREFIX 1 doc: SCHEMA color TAG size NUMERIC";

const NO_REFERENCE: &str = "!reference ends: the reference server lacks the search module\n";

/// Runs a transcript in RESP2, also through the proxy port of a cluster.
fn check_search(transcript: &[&str]) {
    check(&[NO_REFERENCE, &transcript.concat()].concat());
}

fn check_search3(transcript: &[&str]) {
    check3(&[NO_REFERENCE, &transcript.concat()].concat());
}

/// The reply of a request that may take several turns.
fn ask(node: &mut TestNode, request: &str) -> String {
    let reply = node.ask(request);
    if reply != "(none)" {
        return reply;
    }
    let next = |_| {
        node.turn();
        node.read("a")
    };
    (0..100_000).find_map(next).expect("a reply")
}

/// The number of matches of a query on `idx`.
#[track_caller]
fn count(node: &mut TestNode, query: &str) -> usize {
    let reply = ask(node, &format!("FT.SEARCH idx '{query}' LIMIT 0 0 DIALECT 2"));
    let count = reply.strip_prefix("[(int) ").and_then(|rest| rest.strip_suffix(']')?.parse().ok());
    count.unwrap_or_else(|| panic!("{reply}"))
}

/// Writes `doc:1` to `doc:<count>`, whose sizes are their numbers. The even ones are red.
fn fill(node: &mut TestNode, count: usize) {
    let script =
        "for n = 1, ARGV[1] do redis.call('HSET', 'doc:' .. n, 'size', n, 'color', n % 2 == 0 and 'red' or 'blue') end";
    assert_eq!(ask(node, &format!("EVAL \"{script}\" 0 {count}")), "(nil)");
}
