//! Writes invalidate tokens, stale copies and absent markers, even while the key is missing. Reads do not.

use russet_core::spec::{Flags, KeyFlags};
use russet_node::commands::FAMILIES;
use russet_server::state::CommandTable;

use super::{MISS, expect, lease};
use crate::hits::TABLE;
use crate::runner::TestNode;

/// Requests, separated by `;`, that write or delete `k` in database 0. The key `source` exists.
const WRITES: &[&str] = &[
    "SET k v",
    "SET k v PXAT 1",
    "SET k v XX",
    "SET k v XX GET",
    "SET k v IFEQ old GET",
    "MSET k v",
    "MSETNX source v k v",
    "MSETEX 2 source v k v NX",
    "MSETEX 2 other v k v XX",
    "INCR k",
    "RPUSH k a",
    "DEL k",
    "UNLINK other k",
    "GETDEL k",
    "DELEX k",
    "DELIFEQ k v",
    "EXPIRE k -1",
    "PEXPIREAT k 1",
    "GETEX k PXAT 1",
    "RENAME source k",
    "RENAMENX source k",
    "COPY source k",
    "MOVE k 1",
    "SELECT 1;SET k v;MOVE k 0;SELECT 0",
    "SELECT 1;SET k v;COPY k k DB 0;SELECT 0",
    "SUNIONSTORE k nothing",
    "ZUNIONSTORE k 1 nothing",
    "SORT nothing STORE k",
    "BITOP AND k nothing",
    "GEOSEARCHSTORE k nothing FROMLONLAT 0 0 BYRADIUS 1 m",
    "EVAL \"redis.call('RESTORE', 'k', 0, redis.call('DUMP', 'source'))\" 0",
    "EVAL \"redis.call('RESTORE', 'k', 1, redis.call('DUMP', 'source'), 'ABSTTL')\" 0",
    "EVAL \"redis.call('DEL', 'k')\" 0",
    "MULTI;DEL k;EXEC",
    "CL.THROTTLE k 1 1 1",
    "CACHE.SET k v",
    "CACHE.INVALIDATE k STALE 0",
    "CACHE.ABSENT k PX 1",
    "FLUSHDB",
    "FLUSHALL ASYNC",
    "SWAPDB 0 1",
    "SWAPDB 1 0;SWAPDB 1 0",
    "DEBUG RELOAD",
    "REPLICAOF 127.0.0.1 1;REPLICAOF NO ONE",
];

#[test]
fn every_write_invalidates_the_token_the_stale_copy_and_the_absent_marker() {
    let states = ["PING", "CACHE.ABSENT k", "SET k old;CACHE.INVALIDATE k", "CACHE.SET k old PX 1 STALE 9000"];
    for (requests, state) in WRITES.iter().flat_map(|requests| states.map(|state| (requests, state))) {
        let mut node = TestNode::new(&[("enable-debug-command", "yes")]);
        let run = |node: &mut TestNode, requests: &str| {
            for request in requests.split(';') {
                let reply = node.ask(request);
                assert!(!reply.starts_with("(error)"), "{request}: {reply}");
            }
        };
        run(&mut node, &format!("DEBUG SET-ACTIVE-EXPIRE 0;SET source 1;{state}"));
        node.advance_ms(2);
        let token = (state == "PING").then(|| lease(&mut node, "k"));
        run(&mut node, requests);
        node.advance_ms(1);
        let reply = node.ask("CACHE.GET k LEASE 0");
        assert!(!reply.starts_with("[stale") && !reply.starts_with("[absent"), "{state};{requests}: {reply}");
        if let Some(token) = token {
            assert_eq!(node.ask(&format!("CACHE.SET k old TOKEN {token}")), "(nil)", "{requests}");
        }
        assert!(!node.node.server.keyspace.leases.is_active(), "{state};{requests}");
    }
}

#[test]
fn no_read_invalidates_a_token_and_every_command_that_creates_the_key_does() {
    let commands = CommandTable::new(FAMILIES);
    let mut node = TestNode::new(&[]);
    let (mut reads, mut writes) = (0, 0);
    for request in TABLE.lines().filter(|line| !line.starts_with('#')).filter_map(|line| line.split('\t').nth(1)) {
        let name = request.split(' ').next().expect("a name");
        let info = commands.entry(commands.lookup(name.as_bytes()).expect(name)).info();
        if info.flags.has(Flags::BLOCKING) || info.keys.iter().any(|spec| spec.flags.has(KeyFlags::NOT_KEY)) {
            continue;
        }
        node.ask("FLUSHALL");
        let token = lease(&mut node, "{k}");
        node.ask(request);
        let is_valid = node.ask(&format!("CACHE.RELEASE {{k}} {token}")) == "(int) 1";
        if info.flags.has(Flags::READONLY) {
            assert!(is_valid, "{request}");
            reads += 1;
        } else if node.ask("EXISTS {k}") == "(int) 1" {
            assert!(!is_valid, "{request}");
            writes += 1;
        }
    }
    assert!(reads > 50 && writes > 20, "{reads} reads, {writes} writes");
}

#[test]
fn a_write_or_an_eviction_ends_the_stale_period_of_a_fresh_key() {
    let eviction = "CONFIG SET maxmemory-policy allkeys-lru maxmemory 1;CONFIG SET maxmemory 0";
    for requests in ["APPEND k x", "SET k other KEEPTTL", "PEXPIRE k 50", "RENAME k l;RENAME l k", eviction] {
        let mut node = TestNode::new(&[]);
        node.ask("CACHE.SET k v PX 100 STALE 9000");
        requests.split(';').for_each(|request| drop(node.ask(request)));
        node.advance_ms(101);
        expect(&mut node, &[("CACHE.GET k LEASE 0", MISS)]);
        assert!(!node.node.server.keyspace.leases.is_active(), "{requests}");
    }
}

#[test]
fn writes_of_other_keys_and_databases_leave_a_token_valid() {
    let mut node = TestNode::new(&[]);
    let token = lease(&mut node, "k");
    for request in ["SET other v", "DEL other", "SELECT 1", "DEL k", "FLUSHDB", "SWAPDB 1 2", "SELECT 0"] {
        node.ask(request);
    }
    expect(&mut node, &[(&format!("CACHE.SET k v TOKEN {token}"), "OK")]);
}
