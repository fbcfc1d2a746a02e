//! The JSONPath extensions of Redis 8.10, according to its documentation.

use super::{call, node_with};

const DOCUMENT: &str = r#"{"n":6,"f":-2.5,"s":"née","nums":[3,1,8],"allow":[1,8.0],"pattern":"^B",
    "sets":[[1,2],[1,5],[],[9]],"words":["Bob","ab1","abc",""],
    "rows":[{"id":1,"on":false,"tags":["x","y"]},{"id":2,"tags":[]},{"id":3,"size":1}]}"#;

fn assert_results(cases: &[(&str, &str)]) {
    let mut node = node_with(DOCUMENT);
    for (path, expected) in cases {
        assert_eq!(call(&mut node, &["JSON.GET", "k", path]), *expected, "{path}");
    }
}

#[test]
fn filters_have_operators() {
    assert_results(&[
        ("$.rows[?!@.on].id", "[2,3]"),
        ("$.rows[?!!@.on].id", "[1]"),
        ("$.rows[?!(@.id == 1 || @.id == 2) && @.size].id", "[3]"),
        ("$.rows[?@.tags[*] == 'y'].id", "[1]"),
        (r#"$.rows[?@ == {"size":1.0,"id":3}].id"#, "[3]"),
        ("$.sets[?@ == [1,2]]", "[[1,2]]"),
        ("$.sets[?@ >= [1,2]]", "[]"),
        ("$.nums[?@ + 1 * 2 == 5]", "[3]"),
        ("$.nums[?(@ + 1) % 3 == 0]", "[8]"),
        ("$.nums[?-@ < -2]", "[3,8]"),
        ("$.nums[?@ / 0 != 1]", "[]"),
        ("$.nums[?@ in $.allow]", "[1,8]"),
        ("$.nums[?@ in $.rows[*].id]", "[3,1]"),
        ("$.nums[?@ nin [1, 3]]", "[8]"),
        ("$.words[?@ in ['abc', 'Bob']]", r#"["Bob","abc"]"#),
        ("$.sets[?@ subsetof [1,2,3]]", "[[1,2],[]]"),
        ("$.sets[?@ anyof [5,9]]", "[[1,5],[9]]"),
        ("$.sets[?@ noneof [1]]", "[[],[9]]"),
        ("$.sets[?@ sizeof 1]", "[[9]]"),
        ("$.rows[?@.tags size 2].id", "[1]"),
        ("$.rows[?@.tags empty true].id", "[2]"),
        ("$.words[?@ =~ $.pattern]", r#"["Bob"]"#),
        (r"$.words[?@ =~ '^\\w+\\d$']", r#"["ab1"]"#),
        ("$.words[?match(@, 'b|abc')]", r#"["abc"]"#),
        ("$.words[?!search(@, 'b')]", r#"[""]"#),
        ("$.rows[?count(@.*) == 3].id", "[1]"),
        ("$.rows[?value(@.tags[*]) == 'x'].id", "[]"),
    ]);
}

#[test]
fn the_first_segment_in_a_filter_may_omit_its_dot() {
    assert_results(&[
        ("$.rows[?(@id==1)].id", "[1]"),
        ("$.rows[?(@ id>1&&@id<3)].id", "[2]"),
        ("$.rows[?(@tags[0]=='x')].id", "[1]"),
        ("$.rows[?(@size)].id", "[3]"),
        ("$.rows[?(@ size 3)].id", "[1]"),
        ("$.rows[?(@*==false)].id", "[1]"),
        ("$.nums[?(@>$n)]", "[8]"),
        ("$.nums[?(@*2==6)]", "[3]"),
    ]);
}

#[test]
fn collection_operators_test_each_match() {
    assert_results(&[
        ("$[?@[*] sizeof 1]", "[[[1,2],[1,5],[],[9]]]"),
        ("$[?@[*] sizeof 4]", "[]"),
        ("$.rows[?@.* empty true].id", "[2]"),
        ("$.rows[?@.* empty false].id", "[1]"),
        ("$.rows[?@.* anyof ['y', 3]].id", "[1]"),
        ("$.rows[?@.* noneof ['y']].id", "[2]"),
        ("$.rows[?@.* subsetof ['x', 'y']].id", "[1,2]"),
        ("$.rows[?@.keys() anyof ['size']].id", "[3]"),
    ]);
}

#[test]
fn projections_compute_values() {
    assert_results(&[
        ("$.n + 1", "[7]"),
        ("$.n+1", "[]"),
        ("($.n - 2) / 2", "[2.0]"),
        ("-$.f", "[2.5]"),
        ("$.s * 2", "[]"),
        ("length($.s)", "[3]"),
        ("$.nums.length()", "[3]"),
        ("$.nums.length(1)", "[]"),
        ("$.f.abs().ceiling()", "[3.0]"),
        ("floor($.f)", "[-3.0]"),
        ("concat($.s, '-', $.words.first())", r#"["née-Bob"]"#),
        ("$.nums.last() - $.nums.index(-2)", "[7]"),
        ("$.nums.index(3)", "[]"),
        ("$.nums.max() - $.nums.min() + $.nums.sum() * $.nums.avg()", "[55.0]"),
        ("$.allow.stddev()", "[3.5]"),
        ("$.words.sum()", "[]"),
        ("$.rows[1:]~", r#"["id","tags","id","size"]"#),
        ("$.keys().count()", "[9]"),
        ("$.nums.append(0, $.rows[*].id)", "[3,1,8,0,[1,2,3]]"),
        ("$.nums.append($.missing)", "[]"),
    ]);
}

#[test]
fn a_write_changes_the_members_that_a_filter_selects() {
    let mut node = node_with(r#"{"a":1,"b":2,"c":3}"#);
    assert_eq!(call(&mut node, &["JSON.DEL", "k", "$[?(@ > 1)]"]), ":2");
    assert_eq!(call(&mut node, &["JSON.GET", "k"]), r#"{"a":1}"#);
}

#[test]
fn malformed_paths_are_errors() {
    let mut node = node_with(DOCUMENT);
    for path in ["$.rows~.id", "$~~", "$.keys()~", "$.n +", "$.n.nope()", "(@.n)", "$[99999999999999999999]", "$['a"] {
        let reply = call(&mut node, &["JSON.GET", "k", path]);
        assert!(reply.starts_with("-Error occurred on position"), "{path}: {reply}");
    }
}
