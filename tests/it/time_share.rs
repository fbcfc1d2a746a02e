//! Sliced work keeps its share of the time beside slow commands, and its short slices beside short ones.

use crate::runner::{TestNode, encode};

fn node_with_keys(options: &str) -> TestNode {
    let mut node = TestNode::new(&[("enable-debug-command", "yes")]);
    node.ask(&format!("EVAL \"for i = 1, 30000 do redis.call('SET', 'key:' .. i, 'v'{options}) end\" 0"));
    node
}

/// The turns until `is_done`, while another client sends one command in each.
fn turns_beside(node: &mut TestNode, command: &str, mut is_done: impl FnMut(&mut TestNode) -> bool) -> usize {
    (1..1000)
        .find(|_| {
            node.ask(command);
            is_done(node)
        })
        .expect("the work ends")
}

fn assert_stretched(turns_beside: impl Fn(&str) -> usize) {
    let (short, slow) = (turns_beside("PING"), turns_beside("DEBUG SLEEP 0.02"));
    assert!(short >= 5 && slow <= 2, "{short} turns beside short commands, {slow} beside slow ones");
}

#[test]
fn a_large_reply_yields_only_to_short_commands() {
    assert_stretched(|command| {
        let mut node = node_with_keys("");
        node.host.tick_us.set(60);
        node.send("reader", b"KEYS *\r\n");
        turns_beside(&mut node, command, |node| node.node.server.sliced_replies.runnable() == 0)
    });
}

#[test]
fn expiry_keeps_its_share() {
    assert_stretched(|command| {
        let mut node = node_with_keys(", 'PX', 10");
        node.host.tick_us.set(30);
        *node.host.clock_us.borrow_mut() += 20_000;
        turns_beside(&mut node, command, |node| node.node.server.keyspace.total_keys() == 0)
    });
}

#[test]
fn a_connection_executes_16_kib_beside_each_slow_command() {
    let mut node = TestNode::new(&[("enable-debug-command", "yes")]);
    node.host.tick_us.set(10);
    let script = encode(&["EVAL".into(), "return redis.call('INCR', 'n')".into(), "0".into()]);
    node.send("shared", &script.repeat(64 * 1024 / script.len()));
    let index = node.client("shared");
    assert!(turns_beside(&mut node, "DEBUG SLEEP 0.02", |node| !node.node.has_input_left(index)) <= 3);
}
