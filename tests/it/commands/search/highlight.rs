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
