//! CACHE.PURGE on one server. `tests/sim/purge.rs` covers clusters.

use russet_core::base::Account;

use super::{AOF, MISS, expect, info, lease, token_of};
use crate::runner::{TestNode, check, check3};

const KEYS: usize = 3000;

#[test]
fn replies_and_errors() {
    let transcript = r#"
!reference ends: only Russet has this command
> MSET a: 1 a:1 1 a 1 A:1 1 b:a: 1 a*1 1 "\xff\x00z" 1
OK
> RPUSH a:list x
(int) 1
b> SELECT 1
OK
b> SET a:1 1
OK
> CACHE.PURGE a*
(int) 1
> CACHE.PURGE "\xff\x00"
(int) 1
> CACHE.PURGE a:
(int) 3
> CACHE.PURGE a:
(int) 0
b> CACHE.PURGE a
(int) 1
> CACHE.PURGE ""
(error) ERR The prefix must have 1 to 4096 bytes
> CACHE.PURGE a b
(error) ERR wrong number of arguments for 'cache.purge' command
> EVAL "return redis.call('CACHE.PURGE', 'a')" 0
(error) ERR This Redis command is not allowed from script...
> MULTI
OK
> CACHE.PURGE a
(error) ERR Command not allowed inside a transaction
> DISCARD
OK
> EXISTS a A:1 b:a:
(int) 3
"#;
    check(transcript);
    check3(transcript);
}

#[test]
fn watchers_subscribers_and_indexes_see_the_deletions() {
    check(
        "
!reference ends: only Russet has this command
> FT.CREATE idx SCHEMA f TAG
OK
> HSET a:1 f v
(int) 1
> CONFIG SET notify-keyspace-events Eg
OK
b> SUBSCRIBE __keyevent@0__:del
[subscribe __keyevent@0__:del (int) 1]
c> WATCH a:1
OK
> CACHE.PURGE a:
(int) 1
< b [message __keyevent@0__:del a:1]
c> MULTI
OK
c> EXEC
(nil)
> FT.SEARCH idx *
[(int) 0]
",
    );
}

#[test]
fn one_selector_must_allow_the_command_and_every_key_with_the_prefix() {
    check(
        r#"
!reference ends: only Russet has this command
> MSET shop:1 1 shopping 1 read:1 1 exact 1 other:1 1
OK
> ACL SETUSER shop on nopass +@write %W~shop:* %R~read:* ~exact "(+get ~other:*)"
OK
b> AUTH shop any
OK
b> CACHE.PURGE shop
(error) NOPERM No permissions to delete every key with this prefix
> ACL LOG 1
[[count (int) 1 reason key context toplevel object shop username shop ...]]
b> CACHE.PURGE read:
(error) NOPERM ...
b> CACHE.PURGE exact
(error) NOPERM ...
b> CACHE.PURGE other:
(error) NOPERM ...
b> CACHE.PURGE shop:
(int) 1
> DBSIZE
(int) 4
"#,
    );
}

#[test]
fn the_records_of_the_prefix_are_dropped_and_a_waiter_gets_a_new_lease() {
    let mut node = TestNode::new(&[]);
    let [purged, kept] = ["a", "b"].map(|prefix| {
        for request in ["CACHE.ABSENT @:absent", "SET @:stale v", "CACHE.INVALIDATE @:stale"] {
            node.ask(&request.replace('@', prefix));
        }
        lease(&mut node, &format!("{prefix}:leased"))
    });
    node.send("b", b"CACHE.GET a:leased WAIT 5000\r\n");
    expect(
        &mut node,
        &[
            ("CACHE.PURGE a:", "(int) 0"),
            ("CACHE.GET a:absent LEASE 0", MISS),
            ("CACHE.GET a:stale LEASE 0", MISS),
            (&format!("CACHE.SET a:leased old TOKEN {purged}"), "(nil)"),
            ("CACHE.GET b:absent LEASE 0", "[absent ..."),
            ("CACHE.GET b:stale LEASE 0", "[stale v ..."),
            (&format!("CACHE.SET b:leased v TOKEN {kept}"), "OK"),
        ],
    );
    let reply = node.read("b").expect("a reply");
    assert_eq!(node.ask(&format!("CACHE.SET a:leased new TOKEN {}", token_of(&reply).expect("a token"))), "OK");
}

#[test]
fn deletions_are_propagated_one_by_one_and_expired_keys_do_not_count() {
    let mut node = TestNode::new(&[("appendonly", "yes"), ("appendfsync", "always"), ("enable-debug-command", "yes")]);
    for request in ["DEBUG SET-ACTIVE-EXPIRE 0", "SELECT 2", "MSET a:1 v a:2 v", "CACHE.SET a:3 v PX 1 STALE 9000"] {
        assert_eq!(node.ask(request), "OK");
    }
    node.advance_ms(5);
    let before = node.commands_of(AOF).len();
    expect(&mut node, &[("CACHE.PURGE a:", "(int) 2"), ("CACHE.GET a:3 LEASE 0", MISS)]);
    let mut commands = node.commands_of(AOF).split_off(before);
    commands.sort();
    assert_eq!(commands, ["DEL a:3", "UNLINK a:1", "UNLINK a:2"]);
}

#[test]
fn no_old_value_survives_as_a_fill_or_a_stale_copy() {
    let mut node = slow_node();
    let tokens: Vec<String> = (0..500).map(|n| lease(&mut node, &format!("a:leased:{n} LEASE 60000"))).collect();
    node.send("b", b"CACHE.PURGE a:\r\n");
    for (n, token) in tokens.iter().enumerate() {
        node.ask(&format!("CACHE.SET a:leased:{n} old TOKEN {token}"));
        node.ask(&format!("CACHE.INVALIDATE a:{n} STALE 999999"));
    }
    assert!(reply_of_b(&mut node).starts_with("(int) "));
    assert_eq!((key_count(&node), info(&mut node, "lease_table_bytes")), (0, 0));
}

#[test]
fn a_turn_deletes_few_keys_in_constant_memory_even_after_the_client_has_left() {
    let mut node = slow_node();
    node.send("b", b"CACHE.PURGE a:\r\n");
    assert_eq!(node.ask("CLIENT KILL TYPE normal"), "(int) 1");
    for _ in 0..200 {
        let before = key_count(&node);
        assert!(before == 0 || (1..4096).contains(&node.node.server.keyspace.ledger().bytes_of(Account::Queries)));
        node.turn();
        assert!(before - key_count(&node) < 300);
    }
    assert_eq!((key_count(&node), node.node.server.keyspace.ledger().bytes_of(Account::Queries)), (0, 0));
}

#[test]
fn a_purge_obeys_a_pause_and_stops_when_it_may_no_longer_write() {
    for (request, code) in [
        ("REPLICAOF 127.0.0.1 1", "READONLY"),
        ("CONFIG SET min-replicas-to-write 1", "NOREPLICAS"),
        ("ACL SETUSER default resetkeys", "NOPERM"),
    ] {
        let mut node = slow_node();
        node.send("b", b"CACHE.PURGE a:\r\n");
        node.ask("CLIENT PAUSE 1000000 WRITE");
        let before = key_count(&node);
        node.advance_ms(200);
        expect(&mut node, &[(request, "OK"), ("CLIENT UNPAUSE", "OK")]);
        let reply = reply_of_b(&mut node);
        assert!(reply.contains(code) && reply.ends_with("(some keys may have been deleted)"), "{reply}");
        assert_eq!(key_count(&node), before);
    }
}

#[test]
fn purges_without_a_reply_run_in_the_background_up_to_a_limit() {
    let mut node = slow_node();
    node.send("b", format!("CLIENT REPLY OFF\r\n{}", "CACHE.PURGE a:\r\n".repeat(300)).as_bytes());
    expect(&mut node, &[("CACHE.PURGE a:", "(error) TRYAGAIN Too many purges...")]);
    (0..2000).for_each(|_| node.turn());
    assert_eq!((key_count(&node), node.read("b")), (0, None));
}

/// A node with `KEYS` keys, on which a step or two use up a turn.
fn slow_node() -> TestNode {
    let mut node = TestNode::new(&[]);
    node.ask(&format!("EVAL \"for n = 1, {KEYS} do redis.call('SET', 'a:' .. n, 'old') end\" 0"));
    assert_eq!(key_count(&node), KEYS);
    node.host.tick_us.set(100);
    node
}

fn key_count(node: &TestNode) -> usize {
    node.node.server.keyspace.total_keys()
}

fn reply_of_b(node: &mut TestNode) -> String {
    let next = |_| {
        node.advance_ms(1);
        node.read("b")
    };
    (0..1000).find_map(next).expect("a reply")
}
