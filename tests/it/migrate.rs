//! MIGRATE, with the tests acting as the target server.

use std::net::{IpAddr, Ipv4Addr};

use russet_core::base::{LinkEnd, LinkId};
use russet_node::LinkAddresses;
use russet_server::state::Action;

use crate::runner::{TestNode, run};

fn started(lines: &[(&str, &str)]) -> TestNode {
    let mut node = TestNode::new(lines);
    node.links = Some(Vec::new());
    node
}

/// The link that the node asks for.
fn asked_for(node: &mut TestNode) -> LinkId {
    let actions = node.links.as_mut().expect("links are played").drain(..);
    let mut links = actions.filter_map(|action| match action {
        Action::Connect { link, .. } => Some(link),
        _ => None,
    });
    links.next_back().expect("the node connects")
}

fn open(node: &mut TestNode) -> LinkId {
    let link = asked_for(node);
    connect(node, link);
    link
}

fn connect(node: &mut TestNode, link: LinkId) {
    let here = IpAddr::V4(Ipv4Addr::LOCALHOST);
    node.node.link_opened(link, LinkAddresses { peer: here, local: here });
    node.turn();
}

/// The bytes sent since the last call, without unprintable ones.
fn sent(node: &mut TestNode) -> String {
    let actions = node.links.as_mut().expect("links are played").drain(..);
    let bytes = actions.filter_map(|action| match action {
        Action::Send { bytes, .. } => Some(bytes),
        _ => None,
    });
    let printed = |bytes: Vec<u8>| {
        bytes.iter().filter(|byte| byte.is_ascii_graphic()).map(|&byte| byte as char).collect::<String>()
    };
    bytes.map(printed).collect()
}

fn reply(node: &mut TestNode, link: LinkId, line: &str) {
    node.node.link_received(link, format!("{line}\r\n").as_bytes());
    node.turn();
}

#[test]
fn a_key_in_flight_is_read_and_not_changed() {
    let mut node = started(&[]);
    run(&mut node, "> MSET a 1 b 2\nOK\nm> MIGRATE host 7 a 0 1000\n(none)");
    let link = open(&mut node);
    assert!(sent(&mut node).contains("RESTORE$1a$10$"), "a value without an expiry, after no SELECT");
    run(
        &mut node,
        "b> GET a
         1
         b> SET b 3
         OK
         b> SET a 3
         (none)
         c> MULTI
         OK
         c> INCR a
         QUEUED
         c> EXEC
         (none)
         d> EVAL 'return 1' 0
         (none)
         e> FLUSHALL
         (none)
         f> EVAL_RO 'return 1' 0
         (int) 1",
    );
    reply(&mut node, link, "+OK");
    // The key is gone, and the blocked clients resume in the order in which they connected.
    run(&mut node, "< m OK\n< b OK\n< c [(int) 4]\n< d (int) 1\n< e OK\n> DBSIZE\n(int) 0");
}

#[test]
fn a_cached_connection_is_reused_and_reopened_after_the_target_closes_it() {
    let mut node = started(&[]);
    run(&mut node, "> MSET a 1 b 2 c 3\nOK\n> MIGRATE host 7 a 5 1000 REPLACE\n(none)");
    let link = open(&mut node);
    assert_eq!(sent(&mut node), "*2$6SELECT$15");
    reply(&mut node, link, "+OK");
    assert!(sent(&mut node).ends_with("$7REPLACE"));
    reply(&mut node, link, "+OK");
    run(&mut node, "< a OK\n> MIGRATE host 7 b 5 1000\n(none)");
    assert!(sent(&mut node).contains("RESTORE$1b"), "the database is selected already");
    node.node.link_closed(link, LinkEnd::Lost);
    node.turn();
    let link = open(&mut node);
    assert_eq!(sent(&mut node), "*2$6SELECT$15");
    reply(&mut node, link, "+OK");
    reply(&mut node, link, "+OK");
    run(&mut node, "< a OK\n> EXISTS b\n(int) 0\n> MIGRATE host 7 c 5 1000\n(none)\n~ 900\n> GET c\n(none)");
    // If the target does not reply, the key stays at the source.
    node.advance_ms(200);
    run(&mut node, "< a (error) IOERR error or timeout reading to target instance\n< a 3");
    let closes = |action: &Action| matches!(action, Action::CloseLink { .. });
    assert!(node.links.as_ref().is_some_and(|links| links.iter().any(closes)));
}

#[test]
fn an_error_of_the_target_leaves_the_keys_on_the_source() {
    let mut node = started(&[]);
    run(&mut node, "> MSET a 1 b 2\nOK\n> MIGRATE host 7 '' 0 1000 AUTH secret KEYS a b nosuch\n(none)");
    let link = open(&mut node);
    assert_eq!(sent(&mut node), "*2$4AUTH$6secret", "keys wait until the password is accepted");
    reply(&mut node, link, "-WRONGPASS no");
    run(
        &mut node,
        "< a (error) ERR Target instance replied with error: WRONGPASS no\n> MIGRATE host 7 '' 0 1000 KEYS a b\n(none)",
    );
    assert!(sent(&mut node).contains("RESTORE$1b"));
    reply(&mut node, link, "-BUSYKEY there\r\n+OK");
    run(&mut node, "< a (error) ERR Target instance replied with error: BUSYKEY there\n> KEYS *\n[a]");
}

#[test]
fn a_key_migrates_once_and_a_blocked_move_does_not_change_it_in_flight() {
    let mut node = started(&[]);
    run(&mut node, "> RPUSH list 1\nOK\nw> BLMOVE source list LEFT LEFT 0\n(none)".replace("OK", "(int) 1").as_str());
    // Both start before the connection is established.
    run(&mut node, "m> MIGRATE host 7 '' 0 1000 KEYS list list\n(none)");
    let link = asked_for(&mut node);
    run(&mut node, "n> MIGRATE other 7 list 0 1000\n(none)");
    let second = asked_for(&mut node);
    connect(&mut node, link);
    assert_eq!(sent(&mut node).matches("RESTORE").count(), 1, "each key is sent once");
    connect(&mut node, second);
    run(
        &mut node,
        "< n (error) ERR Another MIGRATE is moving one of these keys\nb> RPUSH source x\n(int) 1\n~ 5\nb> LRANGE source 0 -1\n[x]",
    );
    reply(&mut node, link, "+OK");
    run(&mut node, "< m OK\n~ 5\n< w x\nb> LRANGE list 0 -1\n[x]");
}

#[test]
fn a_script_runs_between_the_batches_of_a_migration() {
    let mut node = started(&[]);
    let names: Vec<String> = (0..300).map(|number| format!("k{number}")).collect();
    for name in names.iter() {
        assert_eq!(node.ask(&format!("SET {name} v")), "OK");
    }
    run(&mut node, &format!("m> MIGRATE host 7 '' 0 1000 KEYS {}\n(none)", names.join(" ")));
    let link = open(&mut node);
    assert_eq!(sent(&mut node).matches("RESTORE").count(), 256);
    run(&mut node, "s> EVAL 'return redis.call(\"DBSIZE\")' 0\n(none)\nb> SET k0 w\n(none)\nc> SET k299 w\nOK");
    reply(&mut node, link, "+OK");
    assert_eq!(sent(&mut node), "", "nothing more is sent before the script has run");
    reply(&mut node, link, ["+OK"; 255].join("\r\n").as_str());
    run(&mut node, "< s (int) 44\n< b OK");
    assert_eq!(sent(&mut node).matches("RESTORE").count(), 44);
    reply(&mut node, link, ["+OK"; 44].join("\r\n").as_str());
    run(&mut node, "< m OK\n> KEYS *\n[k0]");
}

#[test]
fn the_error_of_a_target_without_auth_is_relayed_without_the_password() {
    let mut node = started(&[]);
    run(&mut node, "> SET a 1\nOK\n> MIGRATE host 7 a 0 1000 AUTH secret\n(none)");
    let link = open(&mut node);
    reply(&mut node, link, "-ERR unknown command 'AUTH', with args beginning with: 'secret' ");
    run(&mut node, "< a (error) ERR Target instance replied with error: ERR unknown command 'AUTH'");
}

#[test]
fn a_blessing_is_omitted_only_for_a_key_that_the_target_has_refused() {
    let mut node = started(&[]);
    node.ask("MSET a value b value");
    node.ask("BLESS SET a NO-EVICT");
    node.ask("BLESS SET b NO-EVICT");
    // The payload of DUMP has 17 bytes, and the blessing takes one more.
    run(&mut node, "> MIGRATE host 7 a 0 1000\n(none)");
    let link = open(&mut node);
    assert!(sent(&mut node).contains("RESTORE$1a$10$18"));
    reply(&mut node, link, "-ERR Bad data format");
    assert!(sent(&mut node).contains("RESTORE$1a$10$17"));
    reply(&mut node, link, "+OK");
    run(&mut node, "< a OK\n> MIGRATE host 7 b 0 1000\n(none)");
    assert!(sent(&mut node).contains("RESTORE$1b$10$18"));
    for _ in ["with the blessing", "without it", "in the portable format"] {
        reply(&mut node, link, "-ERR Bad data format");
    }
    run(&mut node, "< a (error) ERR Target instance replied with error: ERR Bad data format\n> KEYS *\n[b]");
}

#[test]
fn a_native_bitmap_is_not_sent_to_a_target_that_would_store_a_string() {
    const REFUSAL: &str = "(error) ERR Target instance would store a native bitmap as a string. Upgrade it";
    let targets = [
        ("-ERR wrong number of arguments for 'bitconvert' command", 1, REFUSAL, "(int) 2"),
        ("-ERR unknown command 'BITCONVERT'", 3, "OK", "(int) 0"),
    ];
    for (probe_reply, restore_count, expected, kept) in targets {
        let mut node = started(&[("bitmap-default-roaring", "yes")]);
        for request in ["SET text 1", "SETBIT b 100000000 1", "SETBIT c 1 1"] {
            node.ask(request);
        }
        run(&mut node, "> MIGRATE host 7 \"\" 0 1000 KEYS text b c\n(none)");
        let link = open(&mut node);
        let mut requests = sent(&mut node);
        assert!(requests.ends_with("BITCONVERT"), "{requests}");
        reply(&mut node, link, "+OK");
        reply(&mut node, link, probe_reply);
        requests += &sent(&mut node);
        assert_eq!(requests.matches("BITCONVERT").count(), 1);
        assert_eq!(requests.matches("RESTORE").count(), restore_count);
        for _ in 1..restore_count {
            reply(&mut node, link, "+OK");
        }
        run(&mut node, &format!("< a {expected}\n> DBSIZE\n{kept}"));
    }
}
