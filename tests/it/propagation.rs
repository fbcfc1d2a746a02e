//! What reaches the append-only file and the replicas.

use crate::runner::TestNode;

fn node_without_active_expiry() -> TestNode {
    let mut node = TestNode::new(&[("appendonly", "yes"), ("enable-debug-command", "yes")]);
    assert_eq!(node.ask("DEBUG SET-ACTIVE-EXPIRE 0"), "OK");
    node
}

/// The names of the commands that these requests propagate.
fn propagated(node: &mut TestNode, requests: &[&str]) -> Vec<String> {
    let file = "appendonlydir/appendonly.aof.1.incr.aof";
    let before = node.commands_of(file).len();
    for request in requests {
        node.ask(request);
    }
    let lines = node.commands_of(file).split_off(before);
    lines.iter().filter_map(|line| line.split(' ').next()).map(|name| name.replace("UNLINK", "DEL")).collect()
}

#[test]
fn scan_and_randomkey_propagate_expiry_without_a_transaction_unless_they_run_in_one() {
    let cases: [(&[&str], &[&str]); 4] = [
        (&["SCAN 0"], &["DEL", "DEL"]),
        (&["RANDOMKEY"], &["DEL", "DEL"]),
        (&["MULTI", "SCAN 0", "INCR n", "EXEC"], &["MULTI", "DEL", "DEL", "INCR", "EXEC"]),
        (&["EVAL \"redis.call('RANDOMKEY') redis.call('INCR', 'n')\" 0"], &["MULTI", "DEL", "DEL", "INCR", "EXEC"]),
    ];
    for (requests, expected) in cases {
        let mut node = node_without_active_expiry();
        node.ask("SET a v PX 1");
        node.ask("SET b v PX 1");
        node.advance_ms(5);
        assert_eq!(propagated(&mut node, requests), expected, "{requests:?}");
    }
}

#[test]
fn a_key_that_expired_under_a_blocked_client_is_deleted_at_its_next_lookup() {
    let mut node = node_without_active_expiry();
    node.send("b", b"SELECT 1\r\nBRPOP k 0\r\n");
    node.ask("RPUSH k v");
    node.ask("PEXPIRE k 1");
    node.advance_ms(5);
    assert_eq!(propagated(&mut node, &["SWAPDB 0 1"]), ["SWAPDB"]);
    assert_eq!(propagated(&mut node, &["SELECT 1", "EXISTS k"]), ["SELECT", "DEL"]);
    assert_eq!(node.read_raw("b"), b"+OK\r\n");
}

/// A master whose client `r` is an online replica.
fn master_with_replica() -> TestNode {
    let mut node = TestNode::new(&[("repl-diskless-sync-delay", "0")]);
    node.send("r", b"REPLCONF capa eof\r\n");
    node.send("r", b"PSYNC ? -1\r\n");
    node.settle();
    node.send("r", b"REPLCONF ACK 0\r\n");
    node.read_raw("r");
    node
}

#[test]
fn replicas_receive_the_same_commands_as_from_redis() {
    let mut node = master_with_replica();
    for (requests, expected) in [
        ("MULTI\nPUBLISH c m\nEXEC\n", "[SELECT 0][PUBLISH c m]"),
        ("MULTI\nPUBLISH c m\nINCR n\nEXEC\n", "[MULTI][PUBLISH c m][INCR n][EXEC]"),
        ("EVAL \"redis.set_repl(redis.REPL_NONE) redis.call('PUBLISH', 'c', 'm')\" 0\n", ""),
        ("MULTI\nPUBLISH c m\nPUBLISH c n\nEXEC\n", "[MULTI][PUBLISH c m][PUBLISH c n][EXEC]"),
        ("set k v pxat 9999999999999\n", "[set k v pxat 9999999999999]"),
    ] {
        node.send("a", requests.as_bytes());
        assert_eq!(std::iter::from_fn(|| node.read("r")).collect::<String>(), expected);
    }
}

#[test]
fn replicas_receive_no_transaction_whose_commands_are_only_for_the_aof() {
    let mut node = master_with_replica();
    node.ask("INCR n");
    node.read_raw("r");
    node.ask("EVAL \"redis.set_repl(redis.REPL_AOF) redis.call('INCR', 'n') redis.call('INCR', 'n')\" 0");
    // Newlines keep the offsets aligned.
    assert_eq!(String::from_utf8_lossy(&node.read_raw("r")).trim(), "");
}
