use super::check;
use crate::runner::{TestNode, run};

#[test]
fn members_move_between_sorted_sets() {
    check(
        &[],
        "
        > ZADD z 1 a 2 b 3 c 4 d 5 e
        (int) 5
        > ZMOVE z y MAX COUNT 2
        [[e 5] [d 4]]
        > ZMOVE z y BYSCORE (1 2
        [[b 2]]
        > ZMOVE z z MIN
        (nil)
        > ZADD y 9 a
        (int) 1
        > ZMOVEMEMBER z y NX MEMBERS 3 a c c
        [[c 3]]
        > ZMOVEMEMBER z y XX MEMBERS 1 a
        [[a 1]]
        > ZRANGE z 0 -1 XX
        (nil)
        b> BZMOVE z y MIN 0
        (none)
        > ZADD z 7 f
        (int) 1
        < b [[f 7]]
        > ZRANGE y 0 -1
        [a b c d e f]",
    );
}

#[test]
fn offsets_of_bits_are_listed_up_to_a_limit() {
    check(
        &[],
        r#"
        > SET k "\x81\x7e"
        OK
        > BITRANGEINTARRAY k 0 -1 LIMIT 1
        [(int) 0 (int) 7]
        > BITRANGEINTARRAY k 7 -1 BIT LIMIT 2
        [(int) 7 (int) 9]
        > BITRANGEINTARRAY k -1 99 ZEROS
        [(int) 8 (int) 15]
        > BITRANGEINTARRAY k 0 -1 LIMIT 0
        []"#,
    );
}

#[test]
fn counters_of_every_size_stay_within_their_range() {
    check(
        &[("enable-debug-command", "yes")],
        "
        > CMS.INITBYDIM small 100 3 CELL_SIZE 1
        OK
        > CMS.INCRBY small a 255 a 1 a -5 b -1
        [(int) 255 (error) CMS: INCRBY overflow (int) 250 (error) CMS: INCRBY underflow]
        > CMS.INITBYPROB wide 0.1 0.1 CELL_SIZE 8
        OK
        > CMS.INCRBY wide a 5000000000
        [(int) 5000000000]
        > CMS.MERGE small 2 small small
        (error) CMS: MERGE overflow
        > CMS.MERGE wide 2 wide wide
        OK
        > DEBUG RELOAD
        OK
        > CMS.QUERY wide a
        [(int) 10000000000]
        > CMS.INFO small
        [width (int) 100 depth (int) 3 count (int) 250 cell_size (int) 1]",
    );
}

#[test]
fn json_set_creates_parents_only_if_configured() {
    check(
        &[],
        r#"
        > JSON.SET k $.a.b 1
        (error) ERR new objects must be created at the root
        > CONFIG SET json-auto-create-deep-paths yes
        OK
        > JSON.SET k $.a.b 1
        OK
        > JSON.SET k $.a.c.d 2
        OK
        > JSON.SET k $.a.b.c.d 3
        (nil)
        > JSON.SET k $.x.y 4 XX
        (nil)
        > JSON.GET k
        "{\"a\":{\"b\":1,\"c\":{\"d\":2}}}""#,
    );
}

#[test]
fn exec_runs_only_if_all_conditions_hold() {
    for (conditions, reply) in [
        ("IFEQ k 1 NX none XX list IFNE none 1", "[(int) 2]"),
        ("IFEQ k 1 XX none", "(nil)"),
        ("IFNE k 1", "(nil)"),
        ("IFEQ list 1", "(error) EXECABORT ..."),
        ("IFEQ k", "(error) EXECABORT ..."),
    ] {
        let value = if reply.starts_with('[') { 2 } else { 1 };
        let setup = "> SET k 1\nOK\n> RPUSH list 1\n(int) 1\n> MULTI\nOK\n> INCR k\nQUEUED";
        check(&[], &format!("{setup}\n> EXEC {conditions}\n{reply}\n> GET k\n{value}"));
    }
    check(
        &[],
        "
        > ACL SETUSER default resetkeys %W~k
        OK
        > MULTI
        OK
        > EXEC NX k
        (error) EXECABORT Transaction discarded because of: NOPERM ...
        > ACL LOG 1
        [[count (int) 1 reason key context multi object k ...
        > COMMAND GETKEYS EXEC IFEQ a 1 NX b XX c
        [a b c]",
    );
}

#[test]
fn valkeys_options_of_existing_commands() {
    check(
        &[],
        "
        > SISMEMBER s a XX
        (int) -1
        > SISMEMBER s a NX
        (error) ERR wrong number of arguments for 'sismember' command
        > INCREX n XX
        [(int) 0 (int) 0]
        > INCREX n XX BYFLOAT 1.5
        [0 0]
        > INCREX n NX BYINT 5
        [(int) 5 (int) 5]
        > INCREX n NX
        [(int) 5 (int) 0]
        > COPY n n DB 1
        (int) 1
        > MOVE n 1
        (int) 0
        > MOVE n 1 REPLACE
        (int) 1",
    );
}

#[test]
fn in_import_mode_only_the_source_sees_expired_keys() {
    check(
        &[],
        "
        b> CLIENT IMPORT-SOURCE ON
        (error) ERR Server is not in import mode
        > CONFIG SET import-mode yes
        OK
        b> CLIENT IMPORT-SOURCE ON
        OK
        b> SET k 1 PX 10
        OK
        ~ 500
        > GET k
        (nil)
        b> KEYS *
        [k]
        b> EXPIREAT k -5
        (int) 1
        b> GET k
        1
        b> SCAN 0
        [0 [k]]
        b> INCR k
        (int) 2
        b> SETRANGE k 600000000 x
        (error) ERR string exceeds maximum allowed size (proto-max-bulk-len)
        > SET p:1 v
        OK
        > CACHE.PURGE p:
        (int) 1
        > CONFIG SET import-mode no
        OK
        ~ 500
        > DBSIZE
        (int) 0",
    );
}

#[test]
fn the_condition_of_zmovemember_may_follow_the_members() {
    check(
        &[],
        "
        > ZADD from 1 a 2 b 3 NX
        (int) 3
        > ZADD to 9 b
        (int) 1
        > ZMOVEMEMBER from to MEMBERS 2 a b NX
        [[a 1]]
        > ZMOVEMEMBER from to MEMBERS 2 b NX xx
        [[b 2]]
        > ZMOVEMEMBER from to XX MEMBERS 1 a NX
        (error) ERR XX and NX options at the same time are not compatible
        > ZMOVEMEMBER from to NX MEMBERS 1 a NX
        (error) ERR syntax error
        > ZMOVEMEMBER from to NX XX MEMBERS
        (error) ERR syntax error
        > ZMOVEMEMBER from to MEMBERS 2 a
        (error) ERR The `num-members` parameter must match the number of arguments",
    );
}

#[test]
fn a_lex_range_over_several_scores_is_the_first_run_of_a_small_sorted_set() {
    crate::runner::check(
        "
        > ZADD z 0 d 1 a 2 x 3 e
        (int) 4
        > ZRANGEBYLEX z [c [f
        [d a]
        > ZREVRANGEBYLEX z [f [c
        [e x]
        > ZRANGEBYLEX z [w +
        []
        > ZRANGEBYLEX z - [b
        []
        > ZREMRANGEBYLEX z [c [f
        (int) 2
        > ZRANGE z 0 -1
        [x e]",
    );
}

#[test]
fn blmovem_is_served_by_every_command_that_replaces_its_source() {
    let mut node = TestNode::new(&[("enable-debug-command", "yes")]);
    node.ask("RPUSH feed 1 2 3");
    let restore = "EVAL \"return redis.call('RESTORE', 'source', 0, redis.call('DUMP', 'feed'), 'REPLACE')\" 0";
    let replacements: [&[&str]; 6] = [
        &["SORT feed STORE source"],
        &["COPY feed source REPLACE"],
        &["COPY feed spare", "RENAME spare source"],
        &[restore],
        &["COPY feed source DB 1", "SELECT 1", "MOVE source 0 REPLACE", "SELECT 0"],
        &["COPY feed source DB 1", "SWAPDB 0 1"],
    ];
    for requests in replacements {
        run(&mut node, "> RPUSH source x\n(int) 1\nb> BLMOVEM source target LEFT RIGHT 0 EXACTLY 3 BULK\n(none)");
        run(&mut node, "> SORT feed LIMIT 0 2 STORE source\n(int) 2\n< b (none)");
        for request in requests {
            node.ask(request);
        }
        assert_eq!(node.read("b").as_deref(), Some("[1 2 3]"), "{requests:?}");
    }
}

#[test]
fn lmovem_within_one_list_announces_the_push_first() {
    check(
        &[("notify-keyspace-events", "Kl")],
        "
        > RPUSH l a b
        (int) 2
        s> SUBSCRIBE __keyspace@0__:l
        [subscribe __keyspace@0__:l (int) 1]
        > LMOVEM l l LEFT RIGHT COUNT 2 BULK
        [a b]
        < s [message __keyspace@0__:l rpush]
        < s [message __keyspace@0__:l lpop]",
    );
}

#[test]
fn arlastitems_counts_empty_indexes_within_the_array() {
    check(
        &[],
        "
        > ARINSERT a v w x y z
        (int) 4
        > ARDEL a 1 4
        (int) 2
        > ARLASTITEMS a 2000000
        [v (nil) x y]
        > ARLASTITEMS a 2 REV
        [y x]
        > ARSET a 2000000 far
        (int) 1
        > ARLASTITEMS a 1000001
        (error) ERR count exceeds maximum of 1000000 items",
    );
}

#[test]
fn an_overflowing_ttl_and_an_infinite_value_are_errors() {
    check(
        &[],
        "
        > SET k inf
        OK
        > INCREX k BYFLOAT 1 UBOUND 5 SATURATE
        (error) ERR value cannot be Infinity
        > EVAL \"return redis.pcall('RESTORE', 'k', ARGV[1], redis.call('DUMP', 'k'), 'REPLACE')\" 0 9223372036854775807
        (error) ERR invalid expire time in 'restore' command
        > TTL k
        (int) -1
        > GET k
        inf",
    );
}

#[test]
fn xsetid_limits_the_entries_that_groups_have_read() {
    let mut node = TestNode::new(&[("appendonly", "yes")]);
    run(
        &mut node,
        "
        > XADD x 1-1 f v
        1-1
        > XSETID x 9-1 ENTRIESADDED 9
        OK
        > XGROUP CREATE x ahead 9-1 ENTRIESREAD 9
        OK
        > XGROUP CREATE x behind 1-1 ENTRIESREAD 1
        OK
        > XSETID x 9-1 ENTRIESADDED 2
        OK
        > XINFO GROUPS x
        [[name ahead ... entries-read (int) 2 ...] [name behind ... entries-read (int) 1 ...]]",
    );
    let commands = node.commands_of("appendonlydir/appendonly.aof.1.incr.aof");
    let last = ["MULTI", "XSETID x 9-1 ENTRIESADDED 2", "XGROUP SETID x ahead 9-1 ENTRIESREAD 2", "EXEC"];
    assert_eq!(commands[commands.len() - last.len()..], last);
}

#[test]
fn a_large_sorted_set_is_a_btree() {
    check(
        &[("zset-max-listpack-entries", "1"), ("enable-debug-command", "yes")],
        "
        > ZADD z 1 a 2 b
        (int) 2
        > OBJECT ENCODING z
        btree
        > DEBUG OBJECT z
        ...encoding:btree...",
    );
}

#[test]
fn a_value_that_is_written_with_a_past_expiry_counts_as_expired() {
    let config = [("appendonly", "yes"), ("lazyfree-lazy-expire", "yes"), ("lazyfree-lazy-server-del", "no")];
    let mut node = TestNode::new(&config);
    let restore = "EVAL \"return redis.call('RESTORE', 'new', 1, redis.call('DUMP', 'c'), 'ABSTTL')\" 0";
    for request in ["MSET a 1 b 1 c 1", restore, "SET a 2 PXAT 1", "INCREX b PXAT 1", "GETEX c PXAT 1"] {
        node.ask(request);
    }
    // GETEX writes no value.
    assert!(node.ask("INFO stats").contains("expired_keys:3"));
    assert_eq!(node.commands_of("appendonlydir/appendonly.aof.1.incr.aof")[2..], ["DEL a", "UNLINK b", "UNLINK c"]);
}

#[test]
fn hpersist_neither_revives_nor_propagates_an_expired_field() {
    let mut node = TestNode::new(&[("appendonly", "yes"), ("enable-debug-command", "yes")]);
    run(
        &mut node,
        "
        > DEBUG SET-ACTIVE-EXPIRE 0
        OK
        > HSETEX h PX 10 FIELDS 1 expired v
        (int) 1
        > HSETEX h EX 10 FIELDS 1 live v
        (int) 1
        ~ 20
        > HPERSIST h FIELDS 2 expired live
        [(int) -2 (int) 1]",
    );
    assert_eq!(node.commands_of("appendonlydir/appendonly.aof.1.incr.aof")[3..], ["HPERSIST h FIELDS 1 live"]);
}

#[test]
fn trimming_acknowledged_entries_continues_past_pending_ones() {
    for trim in ["XTRIM s MAXLEN 4 ACKED", "XADD s ACKED MAXLEN 5 9-0 f v"] {
        let mut node = TestNode::new(&[("stream-node-max-entries", "2")]);
        for id in 1..=8 {
            node.ask(&format!("XADD s {id}-0 f v"));
        }
        for request in ["XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s >", "XACK s g 1 4 6 7 8", trim] {
            node.ask(request);
        }
        assert_eq!(node.ask("XRANGE s - 8"), "[[2-0 [f v]] [3-0 [f v]] [5-0 [f v]] [8-0 [f v]]]", "{trim}");
    }
}

#[test]
fn a_sorted_set_that_is_large_for_a_long_member_is_loaded_with_its_negative_zeros() {
    let mut node = TestNode::new(&[("enable-debug-command", "yes"), ("zset-max-listpack-entries", "0")]);
    node.ask(&format!("ZADD z -1 {} -0 zero", "x".repeat(100)));
    let score = node.ask("ZSCORE z zero");
    node.ask("CONFIG SET zset-max-listpack-entries 128");
    node.ask("DEBUG RELOAD");
    assert_eq!(node.ask("ZSCORE z zero"), score);
    assert_eq!(score, "-0");
}

#[test]
fn a_client_sees_the_shared_values_of_its_own_replies() {
    let mut node = TestNode::new(&[]);
    for request in ["SETRANGE big 199999 v", "MULTI", "GET big", "CLIENT INFO", "CLIENT LIST"] {
        node.ask(request);
    }
    let replies = node.ask("EXEC");
    let shared = replies.split(' ').filter_map(|field| field.strip_prefix("omem-shared="));
    // The figure is an estimate.
    let is_near: Vec<bool> = shared.map(|bytes| bytes.parse::<u64>().unwrap().abs_diff(200_000) < 100).collect();
    assert_eq!(is_near, [true, true]);
}

#[test]
fn scans_print_the_shortest_score_and_delete_expired_keys_of_any_type() {
    check(
        &[("enable-debug-command", "yes"), ("zset-max-listpack-entries", "0")],
        "
        > DEBUG SET-ACTIVE-EXPIRE 0
        OK
        > ZADD z 3.3 m
        (int) 1
        > ZSCAN z 0
        [0 [m 3.3]]
        > PEXPIRE z 1
        (int) 1
        ~ 10
        > SCAN 0 TYPE string
        [0 []]
        > DBSIZE
        (int) 0
        ",
    );
}

#[test]
fn a_pattern_of_sort_reads_no_expired_field() {
    check(
        &[("enable-debug-command", "yes")],
        "
        > DEBUG SET-ACTIVE-EXPIRE 0
        OK
        > RPUSH ids 1
        (int) 1
        > HSETEX user:1 PX 5 FIELDS 1 name Ann
        (int) 1
        ~ 10
        > SORT ids GET user:*->name
        [(nil)]
        > EXISTS user:1
        (int) 0
        ",
    );
}

#[test]
fn sort_refuses_an_empty_number_but_not_a_missing_one() {
    check(
        &[],
        r#"
        > RPUSH l 1 ""
        (int) 2
        > SORT l
        (error) ERR One or more scores can't be converted into double
        > SORT l BY w*
        ["" 1]
        > SET w1 ""
        OK
        > SORT l BY w*
        (error) ERR One or more scores can't be converted into double
        "#,
    );
}

#[test]
fn a_comparison_of_the_old_value_shows_in_the_key_flags() {
    check(
        &[],
        "
        > COMMAND GETKEYSANDFLAGS SET k v IFDNE old
        [[k [RW update]]]
        > COMMAND GETKEYSANDFLAGS SET k ifeq
        [[k [OW update]]]
        > COMMAND GETKEYSANDFLAGS SET k v IFEQ old GET
        [[k [RW access update]]]
        > COMMAND GETKEYSANDFLAGS DELEX k
        [[k [RM delete]]]
        > COMMAND GETKEYSANDFLAGS DELEX k IFEQ old
        [[k [RW delete]]]
        ",
    );
}

#[test]
fn the_last_bin_of_key_sizes_counts_all_larger_bitmaps() {
    let bytes = 1_u64 << 59;
    let mut node = TestNode::new(&[("bitmap-default-roaring", "yes"), ("proto-max-bulk-len", &bytes.to_string())]);
    assert_eq!(node.ask(&format!("SETBIT b {} 0", (bytes - 1) * 8)), "(int) 0");
    assert!(node.ask("INFO keysizes").contains("db0_distrib_bitmaps_sizes:256P=1"));
}

#[test]
fn bitrangeintarray_stops_at_the_output_limit() {
    let mut node = TestNode::new(&[("client-output-buffer-limit", "normal 100000 0 0")]);
    node.ask("SETBIT b 20000000 1");
    node.send("b", b"BITRANGEINTARRAY b 0 -1 ZEROS\r\n");
    assert!(node.ask("INFO stats").contains("client_output_buffer_limit_disconnections:1"));
    // The command would otherwise have continued to its error for too many offsets.
    assert!(!node.ask("INFO errorstats").contains("errorstat_ERR"));
}
