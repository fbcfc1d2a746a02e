use std::collections::BTreeSet;

use super::check;
use crate::runner::{TestNode, run};

#[test]
fn members_expire_under_their_conditions() {
    check(
        &[],
        "
        > SADD s a b c 1
        (int) 4
        > SEXPIRE s 10 MEMBERS 2 a nosuch
        [(int) 1 (int) -2]
        > SPEXPIRE s 20000 MEMBERS 2 a b gt
        [(int) 1 (int) 0]
        > SEXPIRE s 5 LT MEMBERS 1 b
        [(int) 1]
        > STTL s MEMBERS 4 a b c nosuch
        [(int) 20 (int) 5 (int) -1 (int) -2]
        > SEXPIREAT s 1 MEMBERS 2 1 1
        [(int) 2 (int) -2]
        > SPERSIST s MEMBERS 3 a c nosuch
        [(int) 1 (int) -1 (int) -2]
        > ZUNION 1 s
        (error) ERR operation not supported on a set with member expirations
        ~ 5001
        > SORT s ALPHA
        [a c]
        > SEXPIRE s 1 NX XX MEMBERS 1 a
        (error) ERR Multiple condition flags specified
        > SEXPIRE s 1 XX XX MEMBERS 1 a
        [(int) 0]
        > SEXPIRE s 1 MEMBERS 2 a
        (error) ERR wrong number of arguments
        > SADDEX s MEMBERS 1 a EX
        (error) ERR missing expire time
        > SADDEX s MNX EX 1 MEMBERS 2 a new
        (int) 0
        > SADDEX s KEEPTTL MEMBERS 1 a
        (int) 0
        > SADDEX s MXX PX 10 MEMBERS 2 a c
        (int) 1
        ~ 200
        > DBSIZE
        (int) 0",
    );
}

#[test]
fn stored_results_and_moved_members_keep_their_expiries() {
    check(
        &[],
        "
        > SADDEX one EX 10 MEMBERS 3 a b c
        (int) 1
        > SADDEX two EX 20 MEMBERS 1 a
        (int) 1
        > SADD two b
        (int) 1
        > SUNIONSTORE d one two
        (int) 3
        > STTL d MEMBERS 3 a b c
        [(int) 20 (int) 10 (int) 10]
        > SINTERSTORE d one two
        (int) 2
        > STTL d MEMBERS 2 a b
        [(int) 10 (int) 10]
        > SMOVE one other c
        (int) 1
        > STTL other MEMBERS 1 c
        [(int) 10]",
    );
}

#[test]
fn smove_replaces_the_expiry_in_the_destination() {
    check(
        &[("notify-keyspace-events", "Ks")],
        "
        > SADDEX from EX 10 MEMBERS 2 expiring new
        (int) 1
        > SADD from lasting plain
        (int) 2
        > SADDEX to EX 20 MEMBERS 1 lasting
        (int) 1
        > SADD to expiring plain
        (int) 2
        s> SUBSCRIBE __keyspace@0__:to
        [subscribe __keyspace@0__:to (int) 1]
        > SMOVE from to plain
        (int) 1
        > SMOVE from to expiring
        (int) 1
        < s [message __keyspace@0__:to sexpire]
        > SMOVE from to lasting
        (int) 1
        < s [message __keyspace@0__:to spersist]
        > SMOVE from to new
        (int) 1
        < s [message __keyspace@0__:to sadd]
        < s [message __keyspace@0__:to sexpire]
        > STTL to MEMBERS 4 plain expiring lasting new
        [(int) -1 (int) 10 (int) -1 (int) 10]",
    );
}

#[test]
fn the_expiry_of_a_member_has_the_limit_of_a_field() {
    check(
        &[],
        "
        > SADDEX s PXAT 70368744177663 MEMBERS 1 m
        (int) 1
        > SADDEX s PXAT 70368744177664 MEMBERS 1 m
        (error) ERR invalid expire time in 'saddex' command
        > SPEXPIREAT s 70368744177664 MEMBERS 1 m
        (error) ERR invalid expire time in 'spexpireat' command
        > SEXPIRE s 70368744178 MEMBERS 1 m
        (error) ERR invalid expire time in 'sexpire' command",
    );
}

#[test]
fn a_server_that_may_not_delete_hides_expired_members() {
    check(
        &[],
        "
        > SADDEX s PX 100 MEMBERS 2 a b
        (int) 1
        > SADD s c
        (int) 1
        > SADDEX all PX 100 MEMBERS 1 a
        (int) 1
        > REPLICAOF 127.0.0.1 1
        OK
        ~ 500
        > SCARD s
        (int) 3
        > SMEMBERS s
        [c]
        > SMISMEMBER s a c
        [(int) 0 (int) 1]
        > SSCAN s 0
        [0 [c]]
        > SRANDMEMBER s -2
        [c c]
        > SRANDMEMBER all
        (nil)
        > SUNION all s
        [c]
        > SORT_RO s ALPHA
        [c]",
    );
}

#[test]
fn redis_8_12_features_are_refused_only_while_an_older_replica_may_be_promoted() {
    let writes = [
        "SEXPIRE s 9 MEMBERS 1 a",
        "SADDEX s EX 9 MEMBERS 1 b",
        "BLESS SET s NO-EVICT",
        "CMS.INITBYDIM m 9 2 CELL_SIZE 1",
    ];
    for (capa, assumed, is_refused) in
        [("russet", "17", true), ("eof", "10", true), ("eof", "17", false), ("redis-8.12", "10", false)]
    {
        let mut node = TestNode::new(&[("replica-assumed-rdb-version", assumed)]);
        node.send("r", format!("REPLCONF capa eof capa {capa}\r\nPSYNC ? -1\r\n").as_bytes());
        run(&mut node, "> SADDEX s MEMBERS 2 a c\n(int) 1\n> SEXPIRE s 0 MEMBERS 1 c\n[(int) 2]");
        for write in writes {
            assert_eq!(node.ask(write).contains("a replica whose version lacks it"), is_refused, "{capa}: {write}");
        }
        node.ask("CLIENT KILL TYPE replica");
        node.advance_ms(2000);
        assert_eq!(node.ask("BLESS SET s NO-EVICT").contains("lacks it"), is_refused, "{capa}: it may reconnect");
        node.advance_ms(60_000);
        node.ask("SADD s a");
        assert_eq!(node.ask("SEXPIRE s 9 MEMBERS 1 a"), "[(int) 1]");
        if is_refused {
            node.ask(&format!("REPLCONF capa eof capa {capa}"));
            assert!(node.ask("PSYNC ? -1").contains("lacks (member-expiry)"), "{capa}");
        }
    }
}

#[test]
fn subkey_notifications_name_the_members() {
    run(
        &mut TestNode::new(&[("notify-keyspace-events", "Ss")]),
        "
        s> SUBSCRIBE __subkeyspace@0__:tags
        [subscribe __subkeyspace@0__:tags (int) 1]
        > SADDEX tags PX 100 MEMBERS 2 a b
        (int) 1
        < s [message __subkeyspace@0__:tags sadd|1:a,1:b]
        < s [message __subkeyspace@0__:tags sexpire|1:a,1:b]
        > SPERSIST tags MEMBERS 1 a
        [(int) 1]
        < s [message __subkeyspace@0__:tags spersist|1:a]
        ~ 300
        < s [message __subkeyspace@0__:tags sexpired|1:b]
        ",
    );
}

#[test]
fn saddex_reports_and_propagates_only_changes() {
    let mut node = TestNode::new(&[("notify-keyspace-events", "Ss"), ("appendonly", "yes")]);
    run(
        &mut node,
        "
        > SADDEX s PXAT 4000000000000 MEMBERS 2 a b
        (int) 1
        s> SUBSCRIBE __subkeyspace@0__:s
        [subscribe __subkeyspace@0__:s (int) 1]
        > SADDEX s PXAT 4000000000000 MEMBERS 2 a b
        (int) 0
        > SADDEX s MXX PXAT 5000000000000 MEMBERS 2 a a
        (int) 1
        < s [message __subkeyspace@0__:s sadd|1:a]
        < s [message __subkeyspace@0__:s sexpire|1:a]
        > SADDEX s KEEPTTL MEMBERS 2 a c
        (int) 1
        < s [message __subkeyspace@0__:s sadd|1:c]
        > SADDEX s MEMBERS 3 d c b
        (int) 1
        < s [message __subkeyspace@0__:s sadd|1:d,1:b]
        > SPEXPIRETIME s MEMBERS 2 a b
        [(int) 5000000000000 (int) -1]",
    );
    let propagated = [
        "SELECT 0",
        "SADDEX s PXAT 4000000000000 MEMBERS 2 a b",
        "SADDEX s PXAT 5000000000000 MEMBERS 2 a a",
        "SADD s c",
        "MULTI",
        "SADD s d b",
        "SPERSIST s MEMBERS 1 b",
        "EXEC",
    ];
    assert_eq!(node.commands_of("appendonlydir/appendonly.aof.1.incr.aof"), propagated);
}

#[test]
fn commands_delete_the_expired_members_that_they_do_in_redis() {
    check(
        &[("enable-debug-command", "yes"), ("appendonly", "yes")],
        "
        > DEBUG SET-ACTIVE-EXPIRE 0
        OK
        > SADDEX s PX 10 MEMBERS 5 a b c d e
        (int) 1
        > SADDEX s EX 100 MEMBERS 1 live
        (int) 1
        ~ 20
        > SMEMBERS s
        [live]
        > SUNION s
        [live]
        > SEXPIRE s 100 MEMBERS 1 a
        [(int) -2]
        > SPERSIST s MEMBERS 2 a live
        [(int) -2 (int) 1]
        > DEBUG LOADAOF
        OK
        > SCARD s
        (int) 6
        > SISMEMBER s a
        (int) 0
        > SMISMEMBER s b live
        [(int) 0 (int) 1]
        > SREM s c
        (int) 1
        > SCARD s
        (int) 3
        > SADD s d
        (int) 1
        > SCARD s
        (int) 2",
    );
}

#[test]
fn sadd_deletes_a_bounded_number_of_expired_members_and_those_that_it_names() {
    check(
        &[("enable-debug-command", "yes")],
        "
        > DEBUG SET-ACTIVE-EXPIRE 0
        OK
        > EVAL \"for i = 1, 1000 do redis.call('SADDEX', 's', 'PX', i, 'MEMBERS', 1, i) end\" 0
        (nil)
        ~ 2000
        > SADD s 1000
        (int) 1
        > SCARD s
        (int) 744",
    );
}

/// A writable replica whose set `s` and hash `h` have the elements `live1` and so on, and expired ones.
fn replica_with_expired_elements(live: usize, expired: usize) -> TestNode {
    let mut node = TestNode::new(&[("replica-read-only", "no")]);
    for (prefix, count, ttl_ms) in [("live", live, 1_000_000), ("expired", expired, 100)] {
        let add_member = format!("redis.call('SADDEX', 's', 'PX', {ttl_ms}, 'MEMBERS', 1, '{prefix}' .. i)");
        let add_field = format!("redis.call('HSETEX', 'h', 'PX', {ttl_ms}, 'FIELDS', 1, '{prefix}' .. i, 'value')");
        assert_eq!(node.ask(&format!("EVAL \"for i = 1, {count} do {add_member} {add_field} end\" 0")), "(nil)");
    }
    node.ask("REPLICAOF 127.0.0.1 1");
    node.advance_ms(500);
    assert_eq!(node.ask("SCARD s"), format!("(int) {}", live + expired));
    node
}

#[test]
fn a_replica_samples_only_unexpired_elements() {
    for (live, expired) in [(3, 3), (1, 700), (80, 700), (700, 1)] {
        let mut node = replica_with_expired_elements(live, expired);
        for command in ["SRANDMEMBER s", "HRANDFIELD h"] {
            assert!(node.ask(command).starts_with("live"), "{command}");
            for count in [0isize, 1, 10, 11, 2000, -1, -10, -11, -2000] {
                let reply = node.ask(&format!("{command} {count}"));
                let names: Vec<&str> = reply.trim_matches(['[', ']']).split_whitespace().collect();
                assert!(names.iter().all(|name| name.starts_with("live")), "{command} {count}: {reply}");
                if count < 0 {
                    assert_eq!(names.len(), count.unsigned_abs());
                } else {
                    assert_eq!(names.len(), live.min(count.unsigned_abs()));
                    assert_eq!(BTreeSet::from_iter(&names).len(), names.len());
                }
            }
        }
        assert!(node.ask("HRANDFIELD h 1 WITHVALUES").ends_with(" value]"));
    }
}

#[test]
fn a_replica_combines_only_unexpired_members() {
    for (live, expired) in [(3, 3), (300, 300)] {
        let mut node = replica_with_expired_elements(live, expired);
        node.ask("SADD other live1 expired1");
        assert_eq!(node.ask("SMEMBERS s").split(' ').count(), live);
        assert_eq!(node.ask("SINTER other s"), "[live1]");
        assert_eq!(node.ask("SINTERCARD 2 s s"), format!("(int) {live}"));
        assert_eq!(node.ask("SDIFFSTORE result other s"), "(int) 1");
        assert_eq!(node.ask("STTL result MEMBERS 1 expired1"), "[(int) -1]");
    }
}

#[test]
fn a_writable_replica_adds_an_expired_member_again_and_does_not_move_one() {
    run(
        &mut replica_with_expired_elements(1, 2),
        "
        > SADD s expired1 expired1 live1
        (int) 1
        > STTL s MEMBERS 3 expired1 expired2 live1
        [(int) -1 (int) -2 (int) 1000]
        > SMOVE s other expired2
        (int) 0",
    );
}

#[test]
fn a_writable_replica_pops_only_unexpired_members() {
    for expired in [3, 700] {
        let mut node = replica_with_expired_elements(6, expired);
        let mut popped = Vec::new();
        for (request, count) in [("SPOP s", 1), ("SPOP s 0", 0), ("SPOP s 2", 2), ("SPOP s 1000", 3), ("SPOP s 1", 0)] {
            let reply = node.ask(request);
            let names: Vec<String> = reply.trim_matches(['[', ']']).split_whitespace().map(str::to_owned).collect();
            assert_eq!(names.len(), count, "{request}: {reply}");
            popped.extend(names);
        }
        popped.sort();
        assert_eq!(popped, ["live1", "live2", "live3", "live4", "live5", "live6"]);
        assert_eq!(node.ask("SPOP s"), "(nil)");
    }
}

#[test]
fn the_digest_of_an_expiring_member_is_that_of_redis_8_12() {
    let mut node = TestNode::new(&[("enable-debug-command", "yes")]);
    node.ask("SADDEX s PXAT 4000000000000 MEMBERS 1 m");
    assert_eq!(node.ask("DEBUG DIGEST-VALUE s"), "[7e12d69bcd15f0655a1e9498cde60835d57cccd1]");
}
