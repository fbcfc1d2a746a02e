use super::check;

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
        [(nil) (int) 0]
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
