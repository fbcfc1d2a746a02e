//! What is repeated in the append-only file and on replicas in place of commands on collections.

use russet_core::base::disk::MemoryDisk;

use crate::runner::TestNode;

/// What each of these requests is repeated as, one line each; `->` and nothing for requests that change nothing.
fn check_repeated(lines: &str) {
    let mut node = TestNode::start_on(MemoryDisk::default(), &[("appendonly", "yes")]);
    let mut seen = 0;
    for line in lines.lines().map(str::trim).filter(|line| !line.is_empty()) {
        if let Some(ms) = line.strip_prefix("~ ") {
            node.advance_ms(ms.parse().expect("milliseconds"));
            continue;
        }
        let (request, expected) = line.split_once(" ->").expect("a request and what is repeated");
        let reply = node.ask(request);
        let log = node.commands_of("appendonlydir/appendonly.aof.1.incr.aof").split_off(seen);
        seen += log.len();
        let got: Vec<String> =
            log.into_iter().filter(|line| !["MULTI", "EXEC", "SELECT 0"].contains(&line.as_str())).collect();
        assert_eq!(got.join("; "), expected.trim(), "{request}: {reply}");
    }
}

#[test]
fn commands_of_redis_8_12_and_valkey_9_2_are_propagated_in_the_oldest_possible_form() {
    check_repeated(
        "
        SADDEX s MEMBERS 2 a b -> SADD s a b
        SADDEX s EX 10 MEMBERS 2 b c -> SADDEX s PXAT 1700000010000 MEMBERS 2 b c
        SADDEX s MEMBERS 2 a b -> SPERSIST s MEMBERS 1 b
        SEXPIRE s 5 NX MEMBERS 2 a c -> SPEXPIREAT s 1700000005000 NX MEMBERS 1 a
        SEXPIRE s 0 MEMBERS 1 b -> SREM s b
        ZADD z 1.5 a 2 b -> ZADD z 1.5 a 2 b
        ZMOVE z y MIN -> ZREM z a; ZADD y 1.5 a
        BZMOVE z y MAX 0 -> ZREM z b; ZADD y 2 b
        SETBIT bits 1 1 -> SETBIT bits 1 1
        PHSET p /a FNX FIELDS 1 f v -> PHSET p /a FNX FIELDS 1 f v
        PHSET p /a FNX FIELDS 1 f v ->
        PHDEL p /a missing ->
        PHPATHDEL p / WITHSUBPATHS -> PHPATHDEL p / WITHSUBPATHS
        MOVE y 1 REPLACE -> MOVE y 1
        ",
    );
}

#[test]
fn field_expiries_are_propagated_as_absolute_times() {
    check_repeated(
        "
        HSET h a 1 b 2 c 3 d 4 -> HSET h a 1 b 2 c 3 d 4
        HINCRBYFLOAT h a 1.5 -> HSET h a 2.5
        HINCRBY h b 1 -> HINCRBY h b 1
        HEXPIRE h 100 NX FIELDS 2 a nosuch -> HPEXPIREAT h 1700000100000 NX FIELDS 1 a
        HEXPIRE h 100 NX FIELDS 1 a ->
        HINCRBYFLOAT h a 1 -> HSETEX h KEEPTTL FIELDS 1 a 3.5
        HINCRBYFLOAT h b 1 -> HSET h b 4
        HPERSIST h FIELDS 2 a nosuch -> HPERSIST h FIELDS 1 a
        HPERSIST h FIELDS 1 a ->
        HPEXPIRE h 0 FIELDS 2 a b -> HDEL h a; HDEL h b
        HGETEX h EX 10 FIELDS 2 c nosuch -> HPEXPIREAT h 1700000010000 FIELDS 2 c nosuch
        HGETEX h PERSIST FIELDS 1 c -> HPERSIST h FIELDS 1 c
        HGETEX h FIELDS 1 c ->
        HGETEX h PXAT 1 FIELDS 1 c -> HDEL h c
        HSETEX h FNX EX 10 FIELDS 1 x 1 -> HSETEX h FNX PXAT 1700000010000 FIELDS 1 x 1
        HSETEX h FNX FIELDS 1 x 1 ->
        HSETEX h PXAT 1 FIELDS 1 x 1 -> HDEL h x
        HGETDEL h FIELDS 2 d nosuch -> HDEL h d nosuch
        HGETDEL h FIELDS 1 d ->
        HDEL h d ->
        ",
    );
}

#[test]
fn random_and_blocking_commands_are_propagated_as_their_effects() {
    check_repeated(
        "
        SADD s a -> SADD s a
        SPOP s -> SREM s a
        SADD s a b -> SADD s a b
        SPOP s 2 -> DEL s
        SPOP s ->
        SADD s a -> SADD s a
        SMOVE s t a -> SMOVE s t a
        SINTERSTORE d nosuch ->
        ZADD z 1 a 2 b 3 c 4 d 5 e -> ZADD z 1 a 2 b 3 c 4 d 5 e
        ZADD z XX 9 nosuch ->
        ZINCRBY z 1 a -> ZINCRBY z 1 a
        ZPOPMIN z -> ZPOPMIN z
        ZMPOP 1 z MAX COUNT 2 -> ZPOPMAX z 2
        BZPOPMIN z 0 -> ZPOPMIN z
        BZMPOP 0 1 z MIN COUNT 5 -> ZPOPMIN z 1
        GEOADD g CH 13.361389 38.115556 Palermo -> ZADD g CH 3479099956230698 Palermo
        GEOADD g NX 1 1 Palermo ->
        ",
    );
}

#[test]
fn stream_commands_are_propagated_with_resolved_ids_and_deliveries() {
    check_repeated(
        "
        XADD s * a 1 -> XADD s 1700000000000-0 a 1
        XADD s 1700000000000-* a 2 -> XADD s 1700000000000-1 a 2
        XADD s 1700000000001-5 a 3 -> XADD s 1700000000001-5 a 3
        XADD s MAXLEN ~ 5 * a 4 -> XADD s MAXLEN = 4 1700000000001-6 a 4
        XADD s MINID ~ 5 LIMIT 3 * a 5 -> XADD s MINID = 1700000000000-0 LIMIT 3 1700000000001-7 a 5
        XADD nosuch NOMKSTREAM * a 1 ->
        XDEL s 1700000000001-7 9-9 -> XDEL s 1700000000001-7 9-9
        XDEL s 9-9 ->
        XTRIM s MAXLEN ~ 4 ->
        XTRIM s MAXLEN 3 -> XTRIM s MAXLEN 3
        XGROUP CREATE s g 0 -> XGROUP CREATE s g 0
        XREADGROUP GROUP g c COUNT 1 STREAMS s > -> XCLAIM s g c 0 1700000000000-1 TIME 1700000000000 RETRYCOUNT 1 FORCE JUSTID LASTID 0-0; XGROUP SETID s g 1700000000000-1 ENTRIESREAD -1
        XREADGROUP GROUP g d NOACK COUNT 1 STREAMS s > -> XGROUP SETID s g 1700000000001-5 ENTRIESREAD -1; XGROUP CREATECONSUMER s g d
        XREADGROUP GROUP g c STREAMS s 0 -> XCLAIM s g c 0 1700000000000-1 TIME 1700000000000 RETRYCOUNT 2 FORCE JUSTID LASTID 0-0
        XREADGROUP GROUP g e STREAMS s 0 -> XGROUP CREATECONSUMER s g e
        XREADGROUP GROUP g e BLOCK 5 STREAMS nosuch > ->
        XCLAIM s g e 0 1700000000000-1 RETRYCOUNT 7 -> XCLAIM s g e 0 1700000000000-1 TIME 1700000000000 RETRYCOUNT 7 FORCE JUSTID LASTID 1700000000001-5
        XCLAIM s g e 9999 1700000000000-1 ->
        XDEL s 1700000000000-1 -> XDEL s 1700000000000-1
        XAUTOCLAIM s g c 0 0 -> XCLAIM s g e 0 1700000000000-1 TIME 1700000000000 RETRYCOUNT 7 FORCE JUSTID LASTID 1700000000001-5
        XREADGROUP GROUP g c STREAMS s > -> XCLAIM s g c 0 1700000000001-6 TIME 1700000000000 RETRYCOUNT 1 FORCE JUSTID LASTID 1700000000001-5; XGROUP SETID s g 1700000000001-6 ENTRIESREAD -1
        XNACK s g FAIL IDS 1 1700000000001-6 -> XNACK s g FAIL IDS 1 1700000000001-6
        XNACK s g FAIL IDS 1 9-9 IDS 1 1700000000001-6 -> XNACK s g FAIL IDS 1 9-9 IDS 1 1700000000001-6
        XNACK s g FAIL IDS 1 9-9 ->
        XACK s g 1700000000001-6 9-9 -> XACK s g 1700000000001-6 9-9
        XACK s g 9-9 ->
        XCLAIM s g new 0 9-9 LASTID 1800000000000-0 -> XGROUP SETID s g 1800000000000-0 ENTRIESREAD -1; XGROUP CREATECONSUMER s g new
        XADD t IDMP p i * a 1 -> XADD t 1700000000000-0 a 1; XCFGSET t IDMP-DURATION 100 IDMP-MAXSIZE 100; XIDMPRECORD t p i 1700000000000-0
        XADD t IDMP p i * a 1 -> XTRIM t MINID 0
        XADD t IDMP p j * a 1 -> XADD t IDMP p j 1700000000000-1 a 1
        XCFGSET t IDMP-MAXSIZE 100 -> XCFGSET t IDMP-DURATION 100 IDMP-MAXSIZE 100
        ",
    );
}

#[test]
fn comparisons_are_propagated_in_a_form_that_every_server_knows() {
    check_repeated(
        "
        SET k GET NX GET -> SET k GET NX
        SET k v IFEQ GET -> SET k v
        SET k w IFNE KEEPTTL GET -> SET k w
        SET k x KEEPTTL IFNE x -> SET k x KEEPTTL
        SET k y IFNE x ->
        DELEX k -> DEL k
        ",
    );
}

#[test]
fn a_sort_that_may_have_ties_is_propagated_as_its_result() {
    check_repeated(
        "
        SADD s b a -> SADD s b a
        SORT s BY w* ALPHA STORE l -> DEL l; RPUSH l b a
        SORT s BY w* STORE l -> SORT s BY w* STORE l
        SORT absent BY w* ALPHA STORE l -> SORT absent BY w* ALPHA STORE l
        ",
    );
}

#[test]
fn an_approximate_trim_that_empties_a_stream_empties_it_on_replicas() {
    check_repeated(
        "
        XADD s 1-1 f v -> XADD s 1-1 f v
        XTRIM s MINID ~ 2 -> XTRIM s MINID = 18446744073709551615-18446744073709551615
        ",
    );
}

#[test]
fn a_geo_search_with_repeated_options_is_propagated_unchanged() {
    let search = "GEOSEARCHSTORE d g FROMMEMBER a BYRADIUS 1 m BYRADIUS 2 m";
    check_repeated(&format!("ZADD g 5 a -> ZADD g 5 a\n{search} -> {search}"));
}

#[test]
fn moved_and_repeated_options_are_propagated_in_the_form_that_every_server_accepts() {
    check_repeated(
        "
        HSETEX h FIELDS 2 a 1 NX 2 NX EX 10 FNX -> HSETEX h FNX PXAT 1700000010000 FIELDS 2 a 1 NX 2
        HSETEX h NX FIELDS 1 a 2 ->
        HSETEX h XX FIELDS 1 a 2 -> HSET h a 2
        HEXPIRE h 100 FIELDS 2 a NX NX -> HPEXPIREAT h 1700000100000 NX FIELDS 1 a
        HEXPIRE h 200 XX GT FIELDS 1 a -> HPEXPIREAT h 1700000200000 XX FIELDS 1 a
        HGETEX h FIELDS 1 a PERSIST -> HPERSIST h FIELDS 1 a
        HEXPIRE h 50 LT XX FIELDS 1 a ->
        XADD s 1-1 f v -> XADD s 1-1 f v
        XDELEX s IDS 2 IDS 3-1 DELREF IDS 1 1-1 -> XDEL s 1-1
        XDELEX s IDS 1 2-1 IDS 1 1-1 ->
        HSETEX h FIELDS 1 a b FXX FIELDS 2 ->
        ",
    );
}

#[test]
fn removing_only_the_pending_entries_of_a_deleted_entry_is_propagated() {
    let mut node = TestNode::start_on(MemoryDisk::default(), &[("appendonly", "yes")]);
    let last = "XDELEX s DELREF IDS 1 1-0";
    for request in ["XADD s 1-0 f v", "XGROUP CREATE s g 0", "XREADGROUP GROUP g c STREAMS s >", "XDEL s 1-0", last] {
        node.ask(request);
    }
    assert_eq!(node.commands_of("appendonlydir/appendonly.aof.1.incr.aof").pop().as_deref(), Some("XACK s g 1-0"));
}

#[test]
fn newer_commands_are_propagated_in_an_equivalent_older_form() {
    check_repeated(
        "
        MSETEX 2 a 1 b 2 NX -> MSET a 1 b 2
        MSETEX 2 a 1 b 2 NX ->
        MSETEX 2 a 1 b 2 EX 1 -> SET a 1 PXAT 1700000001000; SET b 2 PXAT 1700000001000
        MSETEX 1 a 3 KEEPTTL -> SET a 3 KEEPTTL
        XADD s KEEPREF MAXLEN 9 1-1 f v -> XADD s MAXLEN 9 1-1 f v
        XADD s ACKED 2-* f v -> XADD s 2-0 f v
        XADD s DELREF MAXLEN 9 3-0 f v -> XADD s DELREF MAXLEN 9 3-0 f v
        XGROUP CREATE s g 0 -> XGROUP CREATE s g 0
        XDELEX s ACKED IDS 1 1-1 ->
        XDELEX s IDS 2 1-1 1-2 -> XDEL s 1-1
        XTRIM s MAXLEN 1 KEEPREF -> XTRIM s MAXLEN 1
        ",
    );
}
