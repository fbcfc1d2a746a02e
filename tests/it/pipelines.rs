//! A pipeline of up to 16 KiB runs without commands of other clients in between, as it does on Redis.

use crate::runner::TestNode;

const INCR: &[u8] = b"*2\r\n$4\r\nINCR\r\n$1\r\nn\r\n";

/// A node on which every command takes longer than a client's time slice.
fn slow_node() -> TestNode {
    let node = TestNode::new(&[]);
    node.host.tick_us.set(1000);
    node
}

#[test]
fn a_short_pipeline_does_not_yield() {
    for request in [INCR, b"INCR n\r\n"] {
        let mut node = slow_node();
        let count = 16 * 1024 / request.len();
        node.send("b", &request.repeat(count));
        assert_eq!(node.ask("GET n"), count.to_string());
    }
}

#[test]
fn a_longer_pipeline_yields() {
    let mut node = slow_node();
    node.send("b", &INCR.repeat(5000));
    assert!(node.ask("GET n").parse::<u32>().expect("a counter") < 1600);
}

#[test]
fn a_short_pipeline_does_not_yield_after_it_had_to_wait() {
    let mut node = slow_node();
    let pipeline = INCR.repeat(100);
    node.send("b", &pipeline[..5]);
    node.send("b", &pipeline[5..]);
    assert_eq!(node.ask("GET n"), "100");
    node.send("b", &[b"BLPOP list 0\r\n", pipeline.as_slice()].concat());
    node.ask("RPUSH list x");
    assert_eq!(node.ask("GET n"), "200");
    node.ask("CLIENT PAUSE 100000 WRITE");
    node.send("b", &pipeline);
    node.ask("CLIENT UNPAUSE");
    assert_eq!(node.ask("GET n"), "300");
}

#[test]
fn time_advances_within_a_short_pipeline() {
    let mut node = slow_node();
    node.send("b", &[b"SET early v PX 100\r\n", INCR.repeat(200).as_slice(), b"SET late v PX 100\r\n"].concat());
    assert_eq!(node.ask("MGET early late"), "[(nil) v]");
}
