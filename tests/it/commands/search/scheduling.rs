//! Backfills and long queries run beside other clients; cursors keep their rows.

use russet_core::base::Rng;

use crate::runner::{TestNode, encode};

use super::{CREATE, ask, count, fill};

const DOCUMENTS: usize = 20_000;
const LONG_QUERY: &str = "FT.AGGREGATE idx * LOAD 1 @size GROUPBY 0 REDUCE SUM 1 @size AS sum";

/// A node on which each step of background work uses up a turn.
fn slow_node() -> TestNode {
    let mut node = TestNode::new(&[]);
    fill(&mut node, DOCUMENTS);
    node.host.tick_us.set(100);
    node
}

fn ask_as_b(node: &mut TestNode, request: &str) -> Option<String> {
    node.send("b", &encode(&request.split(' ').map(|word| word.as_bytes().to_vec()).collect::<Vec<_>>()));
    node.read("b")
}

fn finish_backfill(node: &mut TestNode) {
    while node.node.server.keyspace.indexes.is_backfilling() {
        node.turn();
    }
}

#[test]
fn writes_during_a_backfill_are_indexed() {
    let mut node = slow_node();
    assert_eq!(node.ask(CREATE), "OK");
    assert!(node.node.server.keyspace.indexes.is_backfilling());
    node.ask("HSET doc:new color green");
    node.ask("DEL doc:1 doc:2");
    assert_eq!(count(&mut node, "@color:{green}"), 1);
    finish_backfill(&mut node);
    assert_eq!(count(&mut node, "*"), DOCUMENTS - 1);
}

#[test]
fn a_rebuilt_index_answers_only_when_it_is_complete() {
    let mut node = slow_node();
    node.ask("SWAPDB 0 1");
    node.ask(CREATE);
    node.ask("SWAPDB 0 1");
    assert!(ask(&mut node, "FT.SEARCH idx * TIMEOUT 1").starts_with("(error) TRYAGAIN The index is being rebuilt"));
    assert_eq!(count(&mut node, "*"), DOCUMENTS);
}

#[test]
fn a_backfill_pauses_at_maxmemory() {
    let mut node = slow_node();
    node.ask(CREATE);
    node.ask("CONFIG SET maxmemory 1");
    assert!(ask(&mut node, "FT.SEARCH idx *").starts_with("(error) OOM The index is"));
    node.ask("CONFIG SET maxmemory 0");
    node.advance_ms(200);
    finish_backfill(&mut node);
    assert_eq!(count(&mut node, "*"), DOCUMENTS);
}

#[test]
fn other_clients_are_served_during_a_long_query() {
    let mut node = slow_node();
    node.ask(CREATE);
    finish_backfill(&mut node);
    assert_eq!(ask_as_b(&mut node, LONG_QUERY), None);
    assert_eq!(node.ask("PING"), "PONG");
    let reply = (0..100_000).find_map(|_| {
        node.turn();
        node.read("b")
    });
    assert_eq!(reply, Some(format!("[(int) 1 [sum {}]]", DOCUMENTS * (DOCUMENTS + 1) / 2)));

    assert!(ask(&mut node, &format!("{LONG_QUERY} TIMEOUT 1")).starts_with("(error) SEARCH_TIMEOUT"));
    assert_eq!(ask_as_b(&mut node, LONG_QUERY), None);
    node.ask("FT.DROPINDEX idx");
    assert_eq!(node.read("b").as_deref(), Some("(error) SEARCH_INDEX_NOT_FOUND Index not found: idx"));
}

/// The cursor at the end of a reply.
pub(super) fn cursor_of(reply: &str) -> u64 {
    let id = reply.rsplit(' ').next().and_then(|last| last.strip_suffix(']')?.parse().ok());
    id.unwrap_or_else(|| panic!("{reply}"))
}

#[test]
fn a_cursor_returns_every_row_once_and_expires() {
    const OPEN: &str = "FT.AGGREGATE idx * LOAD 1 @size WITHCURSOR COUNT 4 MAXIDLE 1000";
    let mut node = TestNode::new(&[]);
    node.ask(CREATE);
    fill(&mut node, 10);
    let mut pages = vec![node.ask(OPEN)];
    while let id @ 1.. = cursor_of(&pages[pages.len() - 1]) {
        pages.push(node.ask(&format!("FT.CURSOR READ idx {id}")));
    }
    let rows = pages.concat();
    assert!((1..=10).all(|size| rows.matches(&format!("[size {size}]")).count() == 1), "{pages:?}");

    let [deleted, expired] = [(); 2].map(|()| cursor_of(&node.ask(OPEN)));
    assert_eq!(node.ask(&format!("FT.CURSOR DEL idx {deleted}")), "OK");
    node.advance_ms(1200);
    for id in [deleted, expired] {
        assert!(node.ask(&format!("FT.CURSOR READ idx {id}")).starts_with("(error) Cursor not found"));
    }
}

#[test]
fn cursor_ids_fit_a_signed_32_bit_integer() {
    let mut node = TestNode::new(&[]);
    node.ask(CREATE);
    fill(&mut node, 2);
    for _ in 0..100 {
        let id = cursor_of(&node.ask("FT.AGGREGATE idx * WITHCURSOR COUNT 1"));
        assert!(i32::try_from(id).is_ok_and(|id| id > 0), "{id}");
    }
}

#[test]
fn a_new_cursor_avoids_the_ids_of_idle_cursors_and_of_those_being_read() {
    let mut node = slow_node();
    node.ask(CREATE);
    finish_backfill(&mut node);
    // Every cursor draws the same random numbers.
    let open = |node: &mut TestNode, query: &str| {
        node.node.server.rng = Rng::new(1);
        let mut reply = node.ask(&format!("FT.AGGREGATE idx '{query}' LOAD 1 @size WITHCURSOR COUNT 1"));
        while reply == "(none)" {
            node.node.server.rng = Rng::new(1);
            node.turn();
            reply = node.read("a").unwrap_or(reply);
        }
        cursor_of(&reply)
    };
    let long = open(&mut node, "*");
    assert_eq!(ask_as_b(&mut node, &format!("FT.CURSOR READ idx {long} COUNT {}", DOCUMENTS - 2)), None);
    let beside_read = open(&mut node, "@size:[1 2]");
    assert_eq!(node.read("b"), None);
    assert_ne!(beside_read, long);
    assert_eq!(cursor_of(&reply_of_b(&mut node)), long);

    let beside_idle = open(&mut node, "@size:[1 2]");
    assert!(![long, beside_read].contains(&beside_idle));
    assert_eq!(node.ask(&format!("FT.CURSOR DEL idx {long}")), "OK");
    assert_eq!(open(&mut node, "@size:[1 2]"), long);
}

#[test]
fn a_cursor_does_not_outlive_the_documents_of_its_index() {
    for (requests, is_readable) in [
        (&["FLUSHALL"][..], false),
        (&["FLUSHDB", CREATE], false),
        (&["FT.DROPINDEX idx", CREATE], false),
        (&["SWAPDB 0 1"], false),
        (&["FT.ALTER idx SCHEMA ADD title TEXT", "FT.CREATE other SCHEMA f TAG"], true),
    ] {
        let mut node = TestNode::new(&[]);
        node.ask(CREATE);
        fill(&mut node, 10);
        let id = cursor_of(&node.ask("FT.AGGREGATE idx * LOAD 1 @size WITHCURSOR COUNT 4"));
        for request in requests.iter() {
            assert_eq!(ask(&mut node, request), "OK");
        }
        let reply = node.ask(&format!("FT.CURSOR READ idx {id}"));
        assert_eq!(reply.starts_with("(error) Cursor not found"), !is_readable, "{requests:?}: {reply}");
    }
}

fn reply_of_b(node: &mut TestNode) -> String {
    let next = |_| {
        node.turn();
        node.read("b")
    };
    (0..100_000).find_map(next).expect("a reply")
}

fn key_count(node: &mut TestNode) -> usize {
    node.ask("DBSIZE")["(int) ".len()..].parse().expect("a count")
}

#[test]
fn other_clients_are_served_while_the_documents_of_an_index_are_deleted() {
    for is_complete in [true, false] {
        let mut node = slow_node();
        node.ask("SET doc:text 1");
        node.ask(CREATE);
        if is_complete {
            finish_backfill(&mut node);
        }
        assert_eq!(ask_as_b(&mut node, "FT.DROPINDEX idx DD"), None);
        (0..10).for_each(|_| node.turn());
        assert!((DOCUMENTS / 2..DOCUMENTS).contains(&key_count(&mut node)));
        assert_eq!(reply_of_b(&mut node), "OK");
        assert_eq!((node.ask("KEYS *"), node.ask("FT._LIST")), ("[doc:text]".to_owned(), "[]".to_owned()));
    }
}

#[test]
fn the_deletion_of_documents_obeys_a_pause_and_stops_with_its_index_or_role() {
    for (requests, error) in [
        (&["FT.DROPINDEX idx"][..], "(error) SEARCH_INDEX_NOT_FOUND"),
        (&["MULTI", "FT.DROPINDEX idx", CREATE, "EXEC"], "(error) TRYAGAIN The index was replaced"),
        (&["REPLICAOF 127.0.0.1 1"], "(error)"),
    ] {
        let mut node = slow_node();
        node.ask(CREATE);
        assert_eq!(ask_as_b(&mut node, "FT.DROP idx"), None);
        node.ask("CLIENT PAUSE 1000000 WRITE");
        let before = key_count(&mut node);
        (0..10).for_each(|_| node.advance_ms(20));
        assert_eq!(key_count(&mut node), before);
        node.ask("CLIENT UNPAUSE");
        for request in requests.iter() {
            drop(node.ask(request));
        }
        let before = key_count(&mut node);
        assert!(reply_of_b(&mut node).starts_with(error), "{requests:?}");
        (0..10).for_each(|_| node.advance_ms(20));
        assert_eq!(key_count(&mut node), before);
    }
}

#[test]
fn tag_values_are_listed_in_steps_and_omit_expired_documents() {
    let mut node = TestNode::new(&[super::DEBUG]);
    node.ask("FT.CREATE idx SCHEMA color TAG size TAG");
    fill(&mut node, 5000);
    node.ask("DEBUG SET-ACTIVE-EXPIRE 0");
    node.ask("EVAL \"for n = 1, 4999 do redis.call('HPEXPIRE', 'doc:' .. n, 10, 'FIELDS', 1, 'color') end\" 0");
    node.ask("PEXPIRE doc:1 10");
    node.advance_ms(20);
    node.host.tick_us.set(100);
    assert_eq!(ask(&mut node, "FT.TAGVALS idx color"), "[red]");
    let mut sizes: Vec<_> = (2..=5000).map(|size| size.to_string()).collect();
    sizes.sort();
    assert_eq!(ask_as_b(&mut node, "FT.TAGVALS idx size"), None);
    assert!(reply_of_b(&mut node) == format!("[{}]", sizes.join(" ")));
}
