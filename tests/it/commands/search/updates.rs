//! An index follows every way in which a key can change.

use crate::runner::TestNode;

use super::{CREATE, ask, count, fill};

#[test]
fn an_index_follows_every_kind_of_write() {
    let mut node = TestNode::new(&[]);
    fill(&mut node, 4);
    assert_eq!(node.ask(CREATE), "OK");
    let steps = [
        ("PING", 2),
        ("HSET doc:1 color red", 3),
        ("HDEL doc:1 color", 2),
        ("HSETNX doc:1 color red", 3),
        ("RENAME doc:1 other", 2),
        ("COPY other doc:5", 3),
        ("COPY other doc:6 DB 1", 3),
        ("MOVE doc:5 1", 2),
        ("SET doc:2 text", 1),
        ("RENAME other doc:2", 2),
        ("UNLINK doc:4", 1),
        ("SWAPDB 0 1", 2),
        ("SWAPDB 0 1", 1),
        ("HINCRBY doc:2 size 1", 1),
        ("HSET doc:2 size not-a-number", 0),
        ("HSET doc:2 size 1", 1),
        ("HGETDEL doc:2 FIELDS 1 color", 0),
    ];
    for (request, expected) in steps {
        assert!(!node.ask(request).starts_with("(error)"), "{request}");
        assert_eq!(count(&mut node, "@color:{red}"), expected, "{request}");
    }
}

#[test]
fn an_index_follows_changes_of_json_documents() {
    let mut node = TestNode::new(&[]);
    assert_eq!(node.ask("FT.CREATE idx ON JSON SCHEMA $.tags[*] AS tag TAG $.n AS n NUMERIC"), "OK");
    node.ask(r#"JSON.SET a $ '{"tags":["x"],"n":1}'"#);
    node.ask("HSET b n 1");
    assert_eq!(count(&mut node, "@n:[1 1]"), 1);
    node.ask(r#"JSON.ARRAPPEND a $.tags '"y"'"#);
    node.ask("JSON.NUMINCRBY a $.n 1");
    assert_eq!(count(&mut node, "@tag:{y} @n:[2 2]"), 1);
    node.ask("JSON.DEL a $.tags[1]");
    assert_eq!(count(&mut node, "@tag:{y}"), 0);
}

#[test]
fn expired_keys_and_fields_do_not_match() {
    let mut node = TestNode::new(&[super::DEBUG]);
    node.ask(CREATE);
    fill(&mut node, 6);
    node.ask("HPEXPIRE doc:2 10 FIELDS 1 color");
    node.ask("PEXPIRE doc:4 50");
    node.advance_ms(20);
    assert_eq!(count(&mut node, "@color:{red}"), 2);
    node.ask("DEBUG SET-ACTIVE-EXPIRE 0");
    node.advance_ms(40);
    assert_eq!((count(&mut node, "@color:{red}"), node.ask("DBSIZE")), (1, "(int) 6".to_owned()));
}

#[test]
fn a_transaction_and_a_script_find_their_own_writes() {
    let mut node = TestNode::new(&[]);
    for request in ["MULTI", CREATE, "HSET doc:1 color red", "FT.SEARCH idx @color:{red} NOCONTENT"] {
        node.ask(request);
    }
    assert_eq!(node.ask("EXEC"), "[OK (int) 1 [(int) 1 doc:1]]");
    let script = "redis.call('DEL', 'doc:1') return redis.call('FT.SEARCH', 'idx', '*')";
    assert_eq!(node.ask(&format!("EVAL \"{script}\" 0")), "[(int) 0]");
}

#[test]
fn eviction_removes_documents_and_their_share_of_the_index() {
    let mut node = TestNode::new(&[("maxmemory-policy", "allkeys-random")]);
    node.ask(CREATE);
    fill(&mut node, 500);
    node.ask("CONFIG SET maxmemory 1");
    (0..100).for_each(|_| node.advance_ms(100));
    node.ask("CONFIG SET maxmemory 0");
    let keys = node.ask("DBSIZE");
    assert_ne!(keys, "(int) 500");
    assert_eq!(format!("(int) {}", count(&mut node, "*")), keys);
}

#[test]
fn a_flush_of_database_0_drops_the_indexes() {
    let mut node = TestNode::new(&[]);
    node.ask(CREATE);
    node.ask("SELECT 1");
    assert_eq!(node.ask("FT.CREATE other SCHEMA f TAG"), "(error) Cannot create index on db != 0");
    ask(&mut node, "FLUSHDB");
    assert_eq!(node.ask("FT._LIST"), "[idx]");
    ask(&mut node, "FLUSHALL");
    assert_eq!(node.ask("FT._LIST"), "[]");
    assert_eq!(node.ask("FT.SEARCH idx *"), "(error) SEARCH_INDEX_NOT_FOUND Index not found: idx");
}

#[test]
fn an_added_field_covers_existing_keys() {
    let mut node = TestNode::new(&[]);
    node.ask("FT.CREATE idx PREFIX 1 doc: SCHEMA color TAG");
    fill(&mut node, 10);
    assert_eq!(node.ask("FT.ALTER idx SCHEMA ADD size NUMERIC"), "OK");
    assert_eq!(count(&mut node, "@color:{red} @size:[5 +inf]"), 3);
}

#[test]
fn dropping_an_index_deletes_documents_only_with_dd() {
    let mut node = TestNode::new(&[]);
    fill(&mut node, 3);
    node.ask("MSET doc:text 1 other 1");
    for (request, keys) in [("FT.DROPINDEX idx", "(int) 5"), ("FT.DROPINDEX idx DD", "(int) 2")] {
        node.ask(CREATE);
        assert_eq!(node.ask(request), "OK");
        assert_eq!(node.ask("DBSIZE"), keys);
    }
}

#[test]
fn reducers_skip_rows_without_a_number() {
    let mut node = TestNode::new(&[]);
    for request in ["FT.CREATE idx SCHEMA g TAG n NUMERIC", "HSET a g x n 10", "HSET b g x n 20", "HSET c g x"] {
        node.ask(request);
    }
    node.ask("HSET d g y");
    for (group, reducer, result) in
        [("x", "AVG", "15"), ("y", "AVG", "nan"), ("y", "SUM", "nan"), ("y", "MIN", "inf"), ("y", "MAX", "-inf")]
    {
        let reply = ask(&mut node, &format!("FT.AGGREGATE idx @g:{{{group}}} GROUPBY 0 REDUCE {reducer} 1 @n AS r"));
        assert!(reply.contains(&format!("[r {result}]")), "{reducer} of {group}: {reply}");
    }
}

#[test]
fn line_ends_separate_words() {
    super::check_search(&[r#"
> FT.CREATE idx SCHEMA t TEXT
OK
> HSET {a}1 t "first line\nsecond\r\nthird\rfourth"
(int) 1
> FT.SEARCH idx "line second third fourth" LIMIT 0 0
[(int) 1]
> FT.SEARCH idx "second\nthird" LIMIT 0 0
[(int) 1]
> FT.SEARCH idx linesecond LIMIT 0 0
[(int) 0]
"#]);
}
