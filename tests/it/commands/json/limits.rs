//! Input past a limit is refused and changes nothing. Memory follows the size of the change.

use russet_core::storage::alloc;
use russet_core::types::json::{Budget, Error};

use super::{call, joined, node_with};

const TOO_MUCH_WORK: &str = "-ERR the command exceeds the JSON work limit; use a narrower path";

fn nested(depth: usize) -> String {
    "[".repeat(depth) + &"]".repeat(depth)
}

#[test]
fn no_command_nests_a_document_deeper_than_it_can_be_loaded() {
    let mut node = node_with(&nested(127));
    assert!(call(&mut node, &["JSON.SET", "k", "$", &nested(100_000)]).starts_with("-recursion limit exceeded"));
    let innermost = format!("${}", "[0]".repeat(126));
    assert_eq!(call(&mut node, &["JSON.SET", "k", &innermost, "[[]]"]), "-ERR recursion limit exceeded");
    assert_eq!(call(&mut node, &["JSON.ARRAPPEND", "k", &innermost, "[]"]), "-ERR recursion limit exceeded");
    assert_eq!(call(&mut node, &["JSON.MERGE", "k", &innermost, r#"{"a":{}}"#]), "-ERR recursion limit exceeded");
    assert_eq!(call(&mut node, &["JSON.SET", "k", &innermost, "{}"]), "+OK");
    let member = format!("{innermost}.a");
    assert_eq!(call(&mut node, &["JSON.SET", "k", &member, "[]"]), "-ERR recursion limit exceeded");
    // A long string turns every level into a tree.
    let long = format!("\"{}\"", "x".repeat(5000));
    assert_eq!(call(&mut node, &["JSON.SET", "k", &member, &long]), "+OK");
    assert_eq!(node.ask("DEBUG RELOAD"), "OK");
    assert_eq!(call(&mut node, &["JSON.GET", "k", "..a"]), long);
}

#[test]
fn long_and_deep_paths_are_refused() {
    let mut node = node_with("[1]");
    let long = format!("${}", ".a".repeat(40_000));
    assert_eq!(call(&mut node, &["JSON.GET", "k", &long]), "-ERR the path is longer than 65536 bytes");
    let deep = ["(", "!", "-", "@[?", "abs(", "['a',"].map(|opening| format!("$[?{}", opening.repeat(5000)));
    let chains = [format!("${}", ".abs()".repeat(5000)), format!("{}${}", "(".repeat(20), ").abs().abs()".repeat(20))];
    for path in deep.iter().chain(&chains) {
        assert_eq!(call(&mut node, &["JSON.GET", "k", path]), "-ERR the path is nested deeper than 32 levels");
    }
    assert_eq!(call(&mut node, &["JSON.GET", "k", &format!("$[0]{}", " + 1".repeat(10_000))]), "[10001]");
    assert_eq!(call(&mut node, &["JSON.GET", "k", &format!("${}", "[?@]".repeat(10_000))]), "[1]");
}

#[test]
fn explosive_paths_replies_and_writes_are_refused() {
    let document = format!(
        r#"{{"deep":{},"wide":[{}],"text":"{}"}}"#,
        nested(60),
        joined(2000, |_| "[]".into()),
        "a".repeat(20_000)
    );
    let mut node = node_with(&document);
    let (repeated, large) =
        (format!("$[{}]", joined(5000, |_| "'text'".into())), format!("\"{}\"", "x".repeat(50_000)));
    let requests: [&[&str]; 7] = [
        &["JSON.GET", "k", "$.deep..*..*..*..*..*..*..*"],
        &["JSON.DEL", "k", "$.wide[?$.wide[?$.wide[*]]]"],
        &["JSON.GET", "k", &repeated],
        &["JSON.GET", "k", "INDENT", &large, "$"],
        &["JSON.SET", "k", "$.wide[*]", &large],
        &["JSON.ARRAPPEND", "k", "$.wide[*]", &large],
        &["JSON.GET", "k", "$[?@ =~ '((a?){40}){40}b']"],
    ];
    for request in requests {
        assert_eq!(call(&mut node, request), TOO_MUCH_WORK, "{:.60}", request.join(" "));
    }
    for pattern in ["(a{1000}){1000}", &"a".repeat(3000)] {
        let path = format!("$[?@ =~ '{pattern}']");
        assert_eq!(call(&mut node, &["JSON.GET", "k", &path]), "-ERR the regular expression is too large");
    }
    assert_eq!(call(&mut node, &["JSON.GET", "k"]), document);
}

#[test]
fn repeating_a_key_does_not_raise_the_work_limit() {
    let mut node = node_with(&format!("[{}]", joined(2000, |_| "0".into())));
    let request = [&["JSON.MGET"][..], &["k"; 1000], &["$[*].missing"]].concat();
    assert_eq!(call(&mut node, &request), TOO_MUCH_WORK);
}

#[test]
fn moving_a_long_name_counts_as_work() {
    let (members, long) = (joined(1000, |n| format!(r#""{n}":1"#)), "x".repeat(100_000));
    let document = format!(r#"{{"o":{{{members},"{long}":1}}}}"#);
    let mut node = node_with(&document);
    // In descending order, every removal moves the long name.
    let path = format!("$.o[{}]", joined(1000, |n| format!("'{}'", 999 - n)));
    let patch = format!(r#"{{"o":{{{}}}}}"#, joined(1000, |n| format!(r#""{}":null"#, 999 - n)));
    assert_eq!(call(&mut node, &["JSON.DEL", "k", &path]), TOO_MUCH_WORK);
    assert_eq!(call(&mut node, &["JSON.MERGE", "k", "$", &patch]), TOO_MUCH_WORK);
    assert!(call(&mut node, &["JSON.GET", "k"]) == document);
    assert_eq!(call(&mut node, &["JSON.DEL", "k", "$.o['999','998']"]), ":2");
}

#[test]
fn case_folding_counts_as_work_however_its_flag_is_written() {
    let mut node = node_with(r#"["a"]"#);
    for flags in ["(?i)", "(?si-m)", "(?x)( ?i)"] {
        let path = format!("$[?@ =~ '{flags}{}']", "[a-z]".repeat(40));
        assert_eq!(call(&mut node, &["JSON.GET", "k", &path]), TOO_MUCH_WORK, "{flags}");
    }
}

#[test]
fn the_limit_on_added_data_covers_all_writes_of_a_command() {
    let mut budget = Budget::for_input(1 << 30);
    assert_eq!(budget.spend_copies(1 << 20, 300), Ok(()));
    assert_eq!(budget.spend_copies(1 << 20, 300), Err(Error::TooMuchWork));
}

#[test]
fn changing_one_field_of_a_shared_document_copies_little() {
    let user = |n| format!(r#""user{n}":{{"visits":{n},"bio":"{}"}}"#, "x".repeat(480));
    let mut node = node_with("1");
    let (document, before) = (format!("{{{}}}", joined(20_000, user)), alloc::thread_balance());
    assert_eq!(call(&mut node, &["JSON.SET", "k", "$", &document]), "+OK");
    let used = alloc::thread_balance() - before;
    let reported: i64 = call(&mut node, &["MEMORY", "USAGE", "k"])[1..].parse().expect("a number");
    assert!((10_000_000..11_500_000).contains(&reported) && used >= reported, "{reported} of {used} bytes");

    // A copy shares the value as a snapshot does.
    let before = alloc::thread_balance();
    assert_eq!(node.ask("COPY k shared"), "(int) 1");
    assert_eq!(node.ask("JSON.NUMINCRBY k user777.visits 1"), "778");
    assert_eq!(node.ask("JSON.SET k $.added 1"), "OK");
    assert_eq!(node.ask("JSON.DEL k $.user5"), "(int) 1");
    let grown = alloc::thread_balance() - before;
    assert!(grown < 64 * 1024, "{grown} bytes");
    assert_eq!(node.ask("JSON.GET shared user777.visits"), "777");
    assert_eq!(node.ask("JSON.GET shared user5.visits"), "5");
}
