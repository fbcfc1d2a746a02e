//! Replies in both protocols.

use russet_core::resp::split_args;

use crate::runner::{TestNode, encode};

use super::{CREATE, fill};

const RECORDED: &str = include_str!("../../../data/search_replies.tsv");

#[test]
fn replies_are_those_recorded_from_redisearch() {
    for protocol in [2, 3] {
        let mut node = TestNode::new(&[]);
        node.ask(&format!("HELLO {protocol}"));
        for line in RECORDED.lines().filter(|line| !line.starts_with('#')) {
            let columns: Vec<&str> = line.split('\t').collect();
            node.send("a", &encode(&split_args(columns[0].as_bytes()).expect("a request")));
            let reply = String::from_utf8_lossy(&node.read_raw("a")).replace("\r\n", " ");
            assert_eq!(reply.trim_end(), columns[protocol - 1], "RESP{protocol}: {}", columns[0]);
        }
    }
}

#[test]
fn aliases_are_listed_by_the_name_of_their_index() {
    let mut node = TestNode::new(&[]);
    for request in [CREATE, "FT.ALIASADD b idx", "FT.ALIASADD a idx"] {
        assert_eq!(node.ask(request), "OK");
    }
    assert_eq!(node.ask("FT.ALIASLIST idx"), "[a b]");
    assert_eq!(node.ask("FT.ALIASLIST a"), "(error) SEARCH_INDEX_NOT_FOUND Index not found: a");
}

#[test]
fn info_counts_indexes_and_documents() {
    let mut node = TestNode::new(&[]);
    node.ask(CREATE);
    fill(&mut node, 3);
    node.ask("HSET doc:bad size text");
    let info = node.ask("INFO search");
    for field in [
        "search_number_of_indexes:1",
        "search_total_num_docs_in_indexes:3",
        "search_errors_indexing_failures:1",
        "search_fields_tag:Tag=1",
    ] {
        assert!(info.contains(field), "{field} in {info}");
    }
}
