//! The label index, permissions, events and long queries.

use crate::runner::{TestNode, run};

#[test]
fn a_long_name_is_not_copied_for_each_of_many_labels() {
    let mut node = TestNode::new(&[]);
    let name = "n".repeat(20_000);
    let labels: String = (0..1000).map(|number| format!(" l{number} v")).collect();
    node.ask("TS.CREATE short LABELS l1 other");
    let before = node.node.server.memory_usage().data;
    assert_eq!(node.ask(&format!("TS.CREATE {name} LABELS{labels}")), "OK");
    assert!(node.node.server.memory_usage().data < before + 1_000_000);
    assert_eq!(node.ask("TS.QUERYINDEX l999=v"), format!("[{name}]"));
    assert_eq!(node.ask("TS.QUERYINDEX l1=other"), "[short]");
    node.ask(&format!("TS.ALTER {name} LABELS l1 other"));
    assert_eq!(node.ask("TS.QUERYINDEX l999=v"), "[]");
    assert_eq!(node.ask("TS.QUERYINDEX l1=other"), format!("[{name} short]"));
}

#[test]
fn the_label_index_follows_every_way_in_which_a_key_comes_or_goes() {
    for (requests, keys) in [
        ("DEL a", ""),
        ("SET a v", ""),
        ("RENAME a b", "b"),
        ("COPY a b", "a b"),
        ("SET b v;COPY a b REPLACE;RENAME b a", "a"),
        ("PEXPIRE a 1", ""),
        ("MOVE a 1", ""),
        ("MOVE a 1;SWAPDB 0 1", "a"),
        ("FLUSHALL ASYNC", ""),
        ("DEBUG RELOAD", "a"),
        ("EVAL \"redis.call('RESTORE', 'b', 0, redis.call('DUMP', 'a'))\" 0;UNLINK a", "b"),
        ("CONFIG SET maxmemory-policy allkeys-lru maxmemory 1;PING;CONFIG SET maxmemory 0", ""),
    ] {
        let mut node = TestNode::new(&[("enable-debug-command", "yes")]);
        node.ask("TS.CREATE a LABELS x 1");
        for request in requests.split(';') {
            assert!(!node.ask(request).contains("(error)"), "{request}");
            node.advance_ms(200);
        }
        assert_eq!(node.ask("TS.QUERYINDEX x=1"), format!("[{keys}]"), "{requests}");
    }
}

#[test]
fn queries_by_label_reveal_only_readable_keys() {
    run(
        &mut TestNode::new(&[]),
        "
        > TS.CREATE mine LABELS x 1
        OK
        > TS.CREATE secret LABELS x 1 y 2
        OK
        > ACL SETUSER u on nopass ~mine +@timeseries -ts.del +ts.future
        OK
        > AUTH u any
        OK
        > TS.QUERYINDEX x=1
        [mine]
        > TS.QUERYLABELS LABELS
        [x]
        > TS.MGET FILTER x=1
        (error) NOPERM No permissions to read every time series that matches the filter
        > TS.MGET FILTER x=1 y=
        [[mine [] []]]
        > TS.CREATERULE mine secret AGGREGATION avg 1
        (error) NOPERM ...
        > TS.DEL mine - +
        (error) NOPERM ...
        > _TS.SELECT 1 x
        (error) NOPERM ...
        ",
    );
}

#[test]
fn a_compaction_notifies_and_invalidates_its_destination() {
    let mut node = TestNode::new(&[("notify-keyspace-events", "Kd")]);
    for request in ["TS.CREATE a", "TS.CREATE b", "TS.CREATERULE a b AGGREGATION sum 10", "TS.ADD a 1 1"] {
        node.ask(request);
    }
    run(
        &mut node,
        "
        s> SUBSCRIBE __keyspace@0__:b
        [subscribe __keyspace@0__:b (int) 1]
        w> WATCH b
        OK
        > TS.ADD a 10 1
        (int) 10
        < s [message __keyspace@0__:b ts.add:dest]
        w> MULTI
        OK
        w> EXEC
        (nil)
        ",
    );
}

#[test]
fn a_sample_uses_its_destinations_and_a_query_by_label_its_series() {
    let mut node = TestNode::new(&[("maxmemory-policy", "allkeys-lru")]);
    for request in ["TS.CREATE a", "TS.CREATE b LABELS x 1", "TS.CREATERULE a b AGGREGATION sum 1000"] {
        node.ask(request);
    }
    for (request, idle_time) in [
        ("TS.ADD a 1 1", "(int) 0"),
        ("TS.MGET FILTER x=1", "(int) 0"),
        ("TS.MRANGE - + FILTER x=1", "(int) 0"),
        ("TS.QUERYINDEX x=1", "(int) 5"),
    ] {
        node.advance_ms(5000);
        node.ask(request);
        assert_eq!(node.ask("OBJECT IDLETIME b"), idle_time, "{request}");
    }
}

#[test]
fn long_queries_are_bounded_and_do_not_see_later_writes() {
    let mut node = TestNode::new(&[]);
    node.ask("TS.CREATE a LABELS x 1");
    node.ask("EVAL \"for time = 1, 70000 do redis.call('TS.ADD', 'a', time, 1) end\" 0");
    for query in ["TS.RANGE a - + {}", "TS.NRANGE 1 a - + {}", "TS.MRANGE - + {} FILTER x=1 GROUPBY x REDUCE sum"] {
        let query = query.replace("{}", "AGGREGATION count 1000000");
        node.send("b", format!("{query}\r\nTS.ADD a 0 1\r\nTS.DEL a 0 0\r\n").as_bytes());
        node.settle();
        assert!(node.read("b").is_some_and(|reply| reply.contains("70000]")), "{query}");
        assert_eq!([node.read("b"), node.read("b")].map(Option::unwrap), ["(int) 0", "(int) 1"]);
    }
    node.ask("TS.ADD far 0 1");
    node.ask("TS.ADD far 9223372036854775807 1");
    assert!(node.ask("TS.RANGE far - + AGGREGATION sum 1 EMPTY").contains("more than 1000000 values"));
    assert!(node.ask(&format!("TS.NRANGE 17 {}- +", "far ".repeat(17))).contains("more than 16 times"));
    assert_eq!(node.ask("TS.RANGE far - + COUNT 2 AGGREGATION sum 1 EMPTY"), "[[(int) 0 1] [(int) 1 0]]");
}
