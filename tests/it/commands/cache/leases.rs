//! The replies of the CACHE commands, and their behaviour with permissions, scripts, pauses, replicas and files.

use std::collections::BTreeSet;

use super::{AOF, MISS, expect, info, lease, token_of};
use crate::runner::{TestNode, check, check3};

#[test]
fn replies_and_errors() {
    let transcript = "
!reference ends: only Russet has these commands
> CACHE.GET k LEASE 0
[miss (nil) (nil)]
> CACHE.GET k
[miss (nil) ...-1]
> CACHE.GET k
[miss (nil) (nil)]
> CACHE.SET k v TOKEN 1
(nil)
> CACHE.SET k v EX 100 STALE 100000
OK
> CACHE.GET k LEASE 10 WAIT 10
[hit v (nil)]
> GET k
v
> CACHE.INVALIDATE k
(int) 1
> CACHE.GET k LEASE 0 WAIT 100000
[stale v (nil)]
> GET k
(nil)
> CACHE.ABSENT k
OK
> CACHE.GET k
[absent (nil) (nil)]
> DBSIZE
(int) 0
> CACHE.RELEASE k nonsense
(int) 0
> RPUSH list a
(int) 1
> CACHE.GET list
(error) WRONGTYPE ...
> CACHE.INVALIDATE list
(error) WRONGTYPE ...
> CACHE.GET k WAIT
(error) ERR syntax error
> CACHE.GET k WAIT 1 WAIT 2
(error) ERR syntax error
> CACHE.GET k LEASE -1
(error) ERR value is out of range, must be positive
> CACHE.GET k LEASE soon
(error) ERR value is not an integer or out of range
> CACHE.SET k v EX 1 PX 1
(error) ERR syntax error
> CACHE.SET k v EX 0
(error) ERR invalid expire time in 'cache.set' command
> CACHE.SET k v PX 9223372036854775807
(error) ERR invalid expire time in 'cache.set' command
> CACHE.SET k v EX 1 JITTER 101
(error) ERR JITTER must be between 0 and 100
> CACHE.SET k v JITTER 10
(error) ERR JITTER requires EX or PX
> CACHE.ABSENT k STALE 1
(error) ERR syntax error
> CACHE.INVALIDATE k now
(error) ERR syntax error
> CACHE.GET k
[absent (nil) (nil)]
> CACHE.SET k 5 PX 9000000000000000000 STALE 9223372036854775807 JITTER 100
OK
> CACHE.INVALIDATE k
(int) 1
> CACHE.GET k LEASE 9223372036854775807 WAIT 9223372036854775807
[stale 5 ...-...]
> COMMAND GETKEYS CACHE.GET k WAIT 1
[k]
";
    check(transcript);
    check3(transcript);
}

#[test]
fn a_token_fills_its_own_key_once() {
    let mut node = TestNode::new(&[]);
    let (token, other) = (lease(&mut node, "k"), lease(&mut node, "other"));
    expect(
        &mut node,
        &[
            (&format!("CACHE.SET k wrong TOKEN {other}"), "(nil)"),
            (&format!("CACHE.ABSENT k TOKEN {other}"), "(nil)"),
            (&format!("CACHE.RELEASE k {other}"), "(int) 0"),
            ("SELECT 1", "OK"),
            (&format!("CACHE.SET k wrong TOKEN {token}"), "(nil)"),
            ("SELECT 0", "OK"),
            (&format!("CACHE.SET k v TOKEN {token} PX 500"), "OK"),
            (&format!("CACHE.SET k again TOKEN {token}"), "(nil)"),
            ("CACHE.GET k", "[hit v (nil)]"),
            ("PTTL k", "(int) 500"),
            (&format!("CACHE.RELEASE other {other}"), "(int) 1"),
            (&format!("CACHE.SET other v TOKEN {other}"), "(nil)"),
        ],
    );
    let fields = ["leases_granted", "lease_rejected_sets", "leases_active", "lease_table_bytes"];
    assert_eq!(fields.map(|field| info(&mut node, field)), [2, 5, 0, 0]);
    node.ask("CONFIG RESETSTAT");
    assert_eq!(info(&mut node, "leases_granted"), 0);
}

#[test]
fn a_lease_is_capped_and_ignores_the_wall_clock_and_its_connection() {
    let mut node = TestNode::new(&[("lease-max-time", "1000")]);
    node.send("b", b"CACHE.GET k LEASE 999999\r\nQUIT\r\n");
    let reply = node.read("b").expect("a reply");
    let first = token_of(&reply).expect("a token");
    node.wall_us = 3_600_000_000;
    node.advance_ms(999);
    expect(&mut node, &[("CACHE.GET k", MISS)]);
    node.wall_us = -3_600_000_000;
    node.advance_ms(1);
    expect(&mut node, &[(&format!("CACHE.SET k v TOKEN {first}"), "(nil)")]);
    assert_ne!(lease(&mut node, "k"), first);
    assert_eq!(info(&mut node, "leases_expired"), 1);
}

#[test]
fn the_stale_period_follows_expiry_and_never_yields_a_hit() {
    for active_expire in [0, 1] {
        let mut node = TestNode::new(&[("enable-debug-command", "yes")]);
        node.ask(&format!("DEBUG SET-ACTIVE-EXPIRE {active_expire}"));
        let value = "x".repeat(5000);
        node.ask(&format!("CACHE.SET k {value} PX 100 STALE 400"));
        node.advance_ms(101);
        let stale = format!("[stale {value} (nil)]");
        expect(&mut node, &[("GET k", "(nil)"), ("EXISTS k", "(int) 0"), ("CACHE.GET k LEASE 0", &stale)]);
        let token = lease(&mut node, "k");
        node.advance_ms(398);
        expect(&mut node, &[("CACHE.GET k WAIT 100", &stale)]);
        node.advance_ms(1);
        expect(&mut node, &[("CACHE.GET k", MISS), (&format!("CACHE.SET k new TOKEN {token}"), "OK")]);
        assert_eq!(info(&mut node, "lease_stale_hits"), 3);
    }
}

#[test]
fn invalidation_keeps_a_stale_copy_for_a_period_that_is_never_extended() {
    let cases = [("SET k v", "", 10_000), ("CACHE.SET k v STALE 700", "", 700), ("SET k v", "STALE 300", 300)];
    for (store, option, period_ms) in cases {
        let mut node = TestNode::new(&[]);
        expect(&mut node, &[(store, "OK"), (&format!("CACHE.INVALIDATE k {option}"), "(int) 1")]);
        node.advance_ms(period_ms - 1);
        let token = lease(&mut node, "k");
        expect(
            &mut node,
            &[
                ("CACHE.INVALIDATE k STALE 99999", "(int) 0"),
                (&format!("CACHE.SET k old TOKEN {token}"), "(nil)"),
                ("CACHE.GET k LEASE 0", "[stale v (nil)]"),
            ],
        );
        node.advance_ms(1);
        expect(&mut node, &[("CACHE.GET k LEASE 0", MISS)]);
        assert_eq!(info(&mut node, "lease_table_bytes"), 0);
    }
}

#[test]
fn an_absent_marker_expires() {
    let mut node = TestNode::new(&[]);
    let token = lease(&mut node, "k");
    expect(&mut node, &[(&format!("CACHE.ABSENT k TOKEN {token} EX 2"), "OK")]);
    node.advance_ms(1999);
    expect(&mut node, &[("CACHE.GET k", "[absent (nil) (nil)]"), ("GET k", "(nil)"), ("KEYS *", "[]")]);
    node.advance_ms(1);
    assert_eq!(["lease_table_fallbacks", "lease_absent_hits"].map(|field| info(&mut node, field)), [0, 1]);
    lease(&mut node, "k");
}

#[test]
fn jitter_spreads_expiry_below_the_given_time() {
    let mut node = TestNode::new(&[]);
    let mut ttl_ms = || {
        node.ask("CACHE.SET k v EX 100 JITTER 20");
        node.ask("PTTL k").trim_start_matches("(int) ").parse().expect("a number")
    };
    let times: BTreeSet<u64> = (0..200).map(|_| ttl_ms()).collect();
    assert!(times.len() > 190);
    assert!((80_000..82_000).contains(times.first().expect("a time")));
    assert!((98_000..=100_000).contains(times.last().expect("a time")));
}

#[test]
fn files_hold_only_set_and_del_and_a_restart_forgets_the_table() {
    let config = [("appendonly", "yes")];
    let mut node = TestNode::new(&config);
    let token = lease(&mut node, "leased");
    for request in [
        "CACHE.SET fresh v PX 5000 STALE 100",
        "CACHE.SET stale v",
        "CACHE.INVALIDATE stale",
        "CACHE.SET absent v",
        "CACHE.ABSENT absent",
        "CACHE.ABSENT missing",
        "CACHE.SET rejected v TOKEN 1",
    ] {
        node.ask(request);
    }
    let mut commands = node.commands_of(AOF);
    commands.retain(|line| !line.starts_with('#'));
    let expected =
        ["SELECT 0", "SET fresh v PXAT 1700000005000", "SET stale v", "DEL stale", "SET absent v", "DEL absent"];
    assert_eq!(commands, expected);
    expect(
        &mut TestNode::start_on(node.host.disk.clone(), &config),
        &[
            ("CACHE.GET fresh", "[hit v (nil)]"),
            ("CACHE.GET stale LEASE 0", MISS),
            ("CACHE.GET absent LEASE 0", MISS),
            (&format!("CACHE.SET leased v TOKEN {token}"), "(nil)"),
        ],
    );
}

#[test]
fn only_a_user_who_may_fill_the_key_gets_a_lease() {
    for rules in ["%R~* +@all", "~* +@read", "%R~* %W~other +@all"] {
        let mut node = TestNode::new(&[]);
        node.ask(&format!("ACL SETUSER reader on nopass {rules}"));
        node.ask("SET hit v");
        expect(&mut node, &[("AUTH reader x", "OK"), ("CACHE.GET hit", "[hit v (nil)]"), ("CACHE.GET k", MISS)]);
        for request in ["CACHE.SET k v", "CACHE.ABSENT k", "CACHE.INVALIDATE k", "CACHE.RELEASE k 1"] {
            expect(&mut node, &[(request, "(error) NOPERM ...")]);
        }
    }
    let mut node = TestNode::new(&[]);
    node.ask("ACL SETUSER writer on nopass ~k %W~secret +@string");
    expect(&mut node, &[("AUTH writer x", "OK"), ("CACHE.GET secret", "(error) NOPERM ...")]);
    lease(&mut node, "k");
}

#[test]
fn transactions_and_scripts_never_wait_and_read_only_scripts_get_no_lease() {
    let get = "\"return redis.call('CACHE.GET', KEYS[1], 'WAIT', 1000)\" 1 k";
    let fill = "EVAL \"return redis.call('CACHE.SET', 'f', 'v', 'TOKEN', redis.call('CACHE.GET', 'f')[3])\" 0";
    let mut node = TestNode::new(&[]);
    expect(&mut node, &[(&format!("EVAL_RO {get}"), MISS), (fill, "OK")]);
    lease(&mut node, "k");
    expect(
        &mut node,
        &[
            (&format!("EVAL {get}"), MISS),
            ("MULTI", "OK"),
            ("CACHE.GET k WAIT 1000", "QUEUED"),
            ("EXEC", &format!("[{MISS}]")),
        ],
    );
    node.send("b", b"CLIENT REPLY SKIP\r\nCACHE.GET k\r\nPING\r\n");
    assert_eq!(node.read_raw("b"), b"+PONG\r\n");
}

#[test]
fn reads_and_leases_continue_while_writes_are_paused() {
    let mut node = TestNode::new(&[]);
    node.ask("CACHE.SET k v PX 100 STALE 5000");
    expect(&mut node, &[("CLIENT PAUSE 1000 WRITE", "OK"), ("CACHE.GET k", "[hit v (nil)]")]);
    node.advance_ms(200);
    let token = lease(&mut node, "k");
    expect(&mut node, &[("CACHE.GET k", "[stale v (nil)]")]);
    // The key is deleted after the pause, which ends neither the lease nor the stale period.
    node.advance_ms(1000);
    expect(
        &mut node,
        &[("DBSIZE", "(int) 0"), ("CACHE.GET k", "[stale v (nil)]"), (&format!("CACHE.SET k new TOKEN {token}"), "OK")],
    );
}

#[test]
fn a_server_that_refuses_writes_serves_hits_and_grants_no_lease() {
    for request in ["REPLICAOF 127.0.0.1 1", "CONFIG SET min-replicas-to-write 1", "CONFIG SET maxmemory 1"] {
        let mut node = TestNode::new(&[]);
        let steps = [("SET hit v", "OK"), (request, "OK"), ("CACHE.GET hit", "[hit v (nil)]"), ("CACHE.GET k", MISS)];
        expect(&mut node, &steps);
        expect(&mut node, &[("CACHE.SET k v", "(error) ...")]);
    }
}

#[test]
fn a_replica_keeps_no_records_and_redirects_clients_that_follow_redirects() {
    let mut node = TestNode::new(&[("replica-read-only", "no")]);
    expect(
        &mut node,
        &[
            ("REPLICAOF 127.0.0.1 1", "OK"),
            ("CACHE.ABSENT k", "OK"),
            ("CACHE.GET k", MISS),
            ("CLIENT CAPA redirect", "OK"),
            ("CACHE.GET k", "(error) REDIRECT 127.0.0.1:1"),
        ],
    );
}

#[test]
fn only_changes_of_the_key_reach_watchers_trackers_and_subscribers() {
    let mut node = TestNode::new(&[("notify-keyspace-events", "KA"), ("client-default-resp", "3")]);
    node.send("s", b"SUBSCRIBE __keyspace@0__:k\r\n");
    node.read_raw("s");
    node.ask("WATCH k");
    let token = lease(&mut node, "k");
    expect(&mut node, &[("MULTI", "OK"), ("EXEC", "[]"), ("WATCH k", "OK")]);
    expect(&mut node, &[(&format!("CACHE.SET k v TOKEN {token} EX 9"), "OK"), ("MULTI", "OK"), ("EXEC", "(nil)")]);
    node.send("t", b"CLIENT TRACKING ON\r\nCACHE.GET k\r\n");
    node.read_raw("t");
    node.ask("CACHE.INVALIDATE k");
    assert_eq!(node.read("t").as_deref(), Some(">[invalidate [k]]"));
    let events: Vec<String> = std::iter::from_fn(|| node.read("s")).collect();
    assert_eq!(events, ["set", "expire", "del"].map(|event| format!(">[message __keyspace@0__:k {event}]")));
}
