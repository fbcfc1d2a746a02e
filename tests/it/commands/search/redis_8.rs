//! Results that follow RediSearch 8.10.

use super::{CREATE, ask, check_search, count, fill};
use crate::runner::TestNode;

#[test]
fn a_sorted_collect_keeps_ten_entries_by_default() {
    let mut node = TestNode::new(&[]);
    node.ask(CREATE);
    fill(&mut node, 14);
    for (arguments, entries) in [
        ("3 FIELDS 1 @size", 14),
        ("6 FIELDS 1 @size SORTBY 1 @size", 10),
        ("9 FIELDS 1 @size SORTBY 1 @size LIMIT 0 13", 13),
    ] {
        let reply = ask(&mut node, &format!("FT.AGGREGATE idx * GROUPBY 0 REDUCE COLLECT {arguments} AS all"));
        assert_eq!(reply.matches("size").count(), entries, "{reply}");
    }
}

#[test]
fn a_text_parameter_may_have_escapes() {
    check_search(&[r"
> FT.CREATE idx SCHEMA t TEXT
OK
> HSET k t 'wi\-fi'
(int) 1
> FT.SEARCH idx $W LIMIT 0 0 PARAMS 2 W 'wi\-fi' DIALECT 2
[(int) 1]
> FT.SEARCH idx $W LIMIT 0 0 PARAMS 2 W wi-fi DIALECT 2
[(int) 1]
"]);
}

#[test]
fn a_wildcard_of_asterisks_matches_the_empty_tag() {
    let mut node = TestNode::new(&[]);
    node.ask("FT.CREATE idx SCHEMA c TAG INDEXEMPTY");
    node.ask("HSET blank c ''");
    node.ask("HSET painted c red");
    assert_eq!(count(&mut node, r"@c:{w\'*\'}"), 2);
    assert_eq!(count(&mut node, r"@c:{w\'*?\'}"), 1);
}

#[test]
fn dialect_3_returns_all_values_and_computes_with_the_first() {
    check_search(&[r#"
> FT.CREATE idx ON JSON SCHEMA $.c[*] AS c TAG $.n[*] AS each NUMERIC SORTABLE $.n AS whole NUMERIC SORTABLE
OK
> JSON.SET k $ '{"c":["red","blue"],"n":[4,2]}'
OK
> FT.SEARCH idx * RETURN 2 each whole DIALECT 3
[(int) 1 k [each "[4,2]" whole "[[4,2]]"]]
> FT.AGGREGATE idx * FILTER '@c=="red"' APPLY upper(@c) AS loud APPLY @c AS copy DIALECT 3
[(int) 1 [c "[\"red\",\"blue\"]" loud RED copy "[\"red\",\"blue\"]"]]
"#]);
}

#[test]
fn an_infinite_radius_covers_the_earth() {
    let mut node = TestNode::new(&[]);
    node.ask("FT.CREATE idx SCHEMA at GEO");
    node.ask("HSET near at 10,50");
    node.ask("HSET opposite at -170,-50");
    assert_eq!(count(&mut node, "@at:[10 50 inf m]"), 2);
}

#[test]
fn a_limit_of_zero_overrides_a_later_max() {
    let mut node = TestNode::new(&[]);
    node.ask(CREATE);
    fill(&mut node, 4);
    assert_eq!(ask(&mut node, "FT.AGGREGATE idx * LIMIT 0 0 SORTBY 1 @size MAX 2"), "[(int) 4]");
}
