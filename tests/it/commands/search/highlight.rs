//! HIGHLIGHT and SUMMARIZE where Russet differs from RediSearch. The recorded replies cover the rest.

use crate::runner::{TestNode, encode};

fn send(node: &mut TestNode, words: &[&str]) -> String {
    node.send("a", &encode(&words.iter().map(|word| word.as_bytes().to_vec()).collect::<Vec<_>>()));
    String::from_utf8(node.read_raw("a")).expect("text")
}

/// The last value in the reply to a query on `idx`.
fn last_value(node: &mut TestNode, query: &str, options: &str) -> String {
    let reply = send(node, &[&["FT.SEARCH", "idx", query][..], &options.split(' ').collect::<Vec<_>>()].concat());
    reply.trim_end_matches("\r\n").rsplit("\r\n").next().expect("a line").to_owned()
}

#[test]
fn a_summary_has_the_fragments_with_the_most_matching_words() {
    let mut node = TestNode::new(&[]);
    node.ask("FT.CREATE idx SCHEMA t TEXT u TEXT g TAG");
    let text = (1..=100).map(|n| format!("w{n}")).collect::<Vec<_>>().join(" ");
    send(&mut node, &["HSET", "k", "t", &text, "u", "One,  two\tthree. \n the four\n (five) six", "g", "red car"]);
    for (query, options, expected) in [
        ("w50", "RETURN 1 t SUMMARIZE LEN 5", "w48 w49 w50 w51 w52... "),
        ("w1 w100", "RETURN 1 t SUMMARIZE LEN 3 SEPARATOR |", "w1 w2 w3|w98 w99 w100|"),
        ("w10 w13 w14", "RETURN 1 t SUMMARIZE LEN 4 SEPARATOR |", "w10 w11 w12 w13|w14 w15 w16 w17|"),
        ("w10 w30 w70 w71", "RETURN 1 t SUMMARIZE FRAGS 2 LEN 2 HIGHLIGHT TAGS [ ]", "[w10] w11... [w70] [w71]... "),
        ("four", "RETURN 1 u SUMMARIZE LEN 6 HIGHLIGHT", "two three. the <b>four</b> (five) six... "),
        ("four", "RETURN 1 t SUMMARIZE FRAGS 2 LEN 2", "w1 w2 w3 w4"),
        ("w50", "RETURN 1 t SUMMARIZE FRAGS 1 LEN 0", "w50... "),
        ("w50", "RETURN 1 t SUMMARIZE FRAGS 0", "$0"),
        ("w50", "RETURN 1 t SUMMARIZE FRAGS 18446744073709551615 LEN 18446744073709551615", &format!("{text}... ")),
        ("w50", "RETURN 1 g SUMMARIZE FRAGS 1 LEN 1", "red car"),
    ] {
        assert_eq!(last_value(&mut node, query, options), expected, "{query} {options}");
    }
}

#[test]
fn only_the_occurrences_that_the_query_asks_for_are_highlighted() {
    let mut node = TestNode::new(&[]);
    node.ask("FT.CREATE idx SCHEMA t TEXT u AS alias TEXT");
    node.ask("HSET k t 'big dog, small dog' u 'the dog'");
    for (query, options, expected) in [
        ("\"small dog\"", "RETURN 1 t HIGHLIGHT", "big dog, <b>small</b> <b>dog</b>"),
        ("@t:dog", "HIGHLIGHT", "the dog"),
        ("dog", "HIGHLIGHT FIELDS 1 alias", "the <b>dog</b>"),
        ("dog", "RETURN 3 alias AS other HIGHLIGHT", "the <b>dog</b>"),
    ] {
        assert_eq!(last_value(&mut node, query, options), expected, "{query} {options}");
    }
}

#[test]
fn chinese_words_and_the_elements_of_json_arrays_are_highlighted() {
    let mut node = TestNode::new(&[]);
    node.ask("FT.CREATE idx ON JSON LANGUAGE chinese SCHEMA $.t AS t TEXT $.list[*] AS list TEXT");
    send(&mut node, &["JSON.SET", "k", "$", r#"{"t":"支持无线充电，电池很耐用","list":["aa bb","the cc"]}"#]);
    assert_eq!(last_value(&mut node, "电池耐用", "RETURN 1 t HIGHLIGHT"), "支持无线充电，<b>电池</b>很<b>耐用</b>");
    assert_eq!(last_value(&mut node, "cc", "RETURN 1 list HIGHLIGHT DIALECT 3"), r#"["aa bb","the <b>cc</b>"]"#);
}

/// A node whose only document has this text.
fn node_with_text(text: &str) -> TestNode {
    let mut node = TestNode::new(&[("search-timeout", "0")]);
    node.ask("FT.CREATE idx SCHEMA t TEXT");
    send(&mut node, &["HSET", "doc", "t", text]);
    node
}

#[test]
fn many_terms_in_a_long_document_stay_within_the_work_limit() {
    let words = |count: usize| (0..count).map(|number| format!("w{}", number % 5000)).collect::<Vec<_>>();
    let mut node = node_with_text(&format!("{} running far away", words(50_000).join(" ")));
    let any = format!("({}|run|awa*)", words(2000).join("|"));
    for (last, slop, expected) in [("w2002", 2, "doc"), ("w2002", 1, ":0"), ("far", 0, "doc")] {
        let options = format!("NOCONTENT SLOP {slop} INORDER DIALECT 2");
        assert_eq!(last_value(&mut node, &format!("{any} {last}"), &options), expected, "{last} {slop}");
    }
    let marked = last_value(&mut node, &any, "HIGHLIGHT DIALECT 2");
    assert_eq!(marked.matches("<b>").count(), 20_002);
    assert!(marked.ends_with("w4999 <b>running</b> far <b>away</b>"));
}

#[test]
fn terms_that_each_match_most_of_a_long_document_exceed_the_work_limit() {
    let mut node = node_with_text(&"a1 ".repeat(20_000));
    for term in ["a1", "\"a1 a1\""] {
        let query = format!("({}) a1", [term; 200].join("|"));
        for options in ["NOCONTENT SLOP 5", "HIGHLIGHT", "SUMMARIZE"] {
            let reply = last_value(&mut node, &query, &format!("{options} SCORER DOCSCORE DIALECT 2"));
            assert!(reply.contains("exceeds the work limit for one document"), "{term} {options}");
        }
    }
}
