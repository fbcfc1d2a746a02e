//! What Redis 8 added. No server at hand has it, so the replies follow redis-py's tests and documentation.

use super::recorded;
use crate::runner::{TestNode, check, run};

#[test]
fn nan_is_stored_and_skipped_by_most_aggregators() {
    check(&recorded(
        "
        > TS.ADD a 1 nan LABELS x 1 y 2
        (int) 1
        > TS.MADD a 2 4 a 3 8 a 11 NaN
        [(int) 2 (int) 3 (int) 11]
        > TS.RANGE a - + AGGREGATION avg 10
        [[(int) 0 6]]
        > TS.RANGE a - + AGGREGATION min,countNan,countAll 10
        [[(int) 0 4 1 3] [(int) 10 NaN 1 1]]
        > TS.INCRBY a 1
        (error) ERR TSDB: cannot increment/decrement NaN value
        > TS.ADD b 3 1 LABELS x 1
        (int) 3
        > TS.MRANGE 11 + EXCLUDEEMPTY FILTER x=1
        [[a [] [[(int) 11 NaN]]]]
        > TS.MRANGE - + FILTER x=1 GROUPBY x REDUCE count
        [[x=1 [] [[(int) 1 0] [(int) 2 1] [(int) 3 2] [(int) 11 0]]]]
        > TS.QUERYLABELS LABELS
        [x y]
        > TS.QUERYLABELS VALUES x FILTER x=1 y=
        [1]
        ",
    ));
}

#[test]
fn series_are_joined_by_time() {
    check(&recorded(
        "
        > TS.ADD {t}a 1 1
        (int) 1
        > TS.ADD {t}b 2 5
        (int) 2
        > TS.ADD {t}a 2 3
        (int) 2
        > TS.NRANGE 3 {t}b {t}a {t}b - +
        [[(int) 1 [NaN 1 NaN]] [(int) 2 [5 3 5]]]
        > TS.NREVRANGE 2 {t}a {t}b - + COUNT 1
        [[(int) 2 [3 5]]]
        > TS.NRANGE 2 {t}a {t}b - + AGGREGATION avg,max count 10
        [[(int) 0 [2 3 1]]]
        > TS.NRANGE 2 {t}a {t}none - +
        (error) ERR TSDB: the key does not exist
        ",
    ));
}

#[test]
fn a_reader_waits_for_enough_samples_or_takes_what_exists() {
    check(&recorded(
        "
        > TS.READ a 0
        []
        b> TS.READ a - BLOCK 0 2
        (none)
        > TS.ADD a 1 1
        (int) 1
        > TS.ADD a 2 2
        (int) 2
        < b [[(int) 1 1] [(int) 2 2]]
        > TS.READ a - MAX_COUNT 1
        [[(int) 1 1]]
        > TS.READ a +
        [[(int) 2 2]]
        b> TS.READ a $ BLOCK 100000 5
        (none)
        > TS.ADD a 3 3
        (int) 3
        ~ 200000
        < b [[(int) 3 3]]
        ",
    ));
}

#[test]
fn a_reader_gets_no_samples_when_its_series_is_deleted() {
    for deletion in ["DEL a", "RENAME a b", "FLUSHALL", "PEXPIRE a 1", "SWAPDB 0 1"] {
        let mut node = TestNode::new(&[]);
        node.ask("TS.ADD a 1 1");
        node.send("reader", b"TS.READ a - BLOCK 0 5\r\n");
        node.settle();
        for request in ["TS.ADD a 2 2", "TS.DEL a 1 1", "SET other 1", "DEL other"] {
            node.ask(request);
            assert_eq!(node.read("reader"), None, "{request}");
        }
        node.ask(deletion);
        node.advance_ms(200);
        assert_eq!(node.read("reader").as_deref(), Some("[]"), "{deletion}");
    }
}

#[test]
fn directives_set_the_defaults_and_create_rules() {
    run(
        &mut TestNode::new(&[("ts-compaction-policy", "max:1s:1h;avg:10m:0:5m"), ("ts-duplicate-policy", "sum")]),
        "
        > TS.ADD a 1 1 LABELS x 1
        (int) 1
        > TS.MADD a 1 1 a 1000 1
        [(int) 1 (int) 1000]
        > TS.MGET WITHLABELS FILTER x=1 aggregation!=
        [[a_AVG_10_5 [[x 1] [aggregation AVG] [time_bucket 10]] [(int) 0 2]] [a_MAX_1000 [[x 1] [aggregation MAX] [time_bucket 1000]] [(int) 0 2]]]
        > CONFIG SET ts-compaction-policy max:1
        (error) ERR CONFIG SET failed ...
        ",
    );
}

#[test]
fn the_ignored_number_of_threads_can_be_set() {
    assert_eq!(TestNode::new(&[]).ask("CONFIG SET ts-num-threads 2"), "OK");
}

#[test]
fn command_docs_name_the_release_that_added_a_command() {
    let mut node = TestNode::new(&[]);
    for (since, names) in [
        ("1.0.0", "TS.ADD TS.RANGE TS.MRANGE TS.MGET"),
        ("1.4.0", "TS.REVRANGE TS.MREVRANGE"),
        ("1.6.0", "TS.DEL"),
        ("8.10.0", "TS.NRANGE TS.NREVRANGE TS.READ TS.QUERYLABELS"),
    ] {
        for name in names.split(' ') {
            let docs = node.ask(&format!("COMMAND DOCS {name}"));
            assert!(docs.contains(&format!("since {since}")), "{docs}");
        }
    }
}

#[test]
fn the_mean_of_the_largest_numbers_is_finite() {
    for value in ["1.7976931348623157e308", "-1.7976931348623157e308"] {
        let mut node = TestNode::new(&[]);
        for time in 1..=20 {
            node.ask(&format!("TS.ADD a {time} {value}"));
            let mean = node.ask("TS.RANGE a - + AGGREGATION avg 100");
            assert!(mean.contains("1.7976931348623"), "{time} samples: {mean}");
        }
    }
}

#[test]
fn a_reader_in_a_transaction_fails_only_if_it_would_wait() {
    check(&recorded(
        "
        > TS.ADD a 1 1
        (int) 1
        > MULTI
        OK
        > TS.READ a - BLOCK 0 1
        QUEUED
        > TS.READ a - BLOCK 0 2
        QUEUED
        > EXEC
        [[[(int) 1 1]] (error) ERR TSDB: blocking TS.READ (with BLOCK) is not allowed inside MULTI, EVAL, or a deny-blocking context]
        ",
    ));
}
