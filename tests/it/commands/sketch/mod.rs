//! Bloom and cuckoo filters, count-min sketches, top-k lists and t-digests.

mod limits;
mod persistence;
mod replies;

use crate::runner::{TestNode, encode};

/// Sends a request whose arguments need not be text, and returns its reply.
fn call(node: &mut TestNode, argv: &[&[u8]]) -> String {
    node.send("a", &encode(&argv.iter().map(|arg| arg.to_vec()).collect::<Vec<_>>()));
    node.read("a").expect("a reply")
}

/// The DUMP payload of a key. A large one takes several turns.
fn dump(node: &mut TestNode, key: &str) -> Vec<u8> {
    node.send("a", format!("DUMP {key}\r\n").as_bytes());
    let mut reply = node.read_raw("a");
    for _ in 0..10_000 {
        if crate::runner::render(&reply).is_some() {
            let start = reply.iter().position(|byte| *byte == b'\n').expect("a header") + 1;
            return reply[start..reply.len() - 2].to_vec();
        }
        node.turn();
        reply.extend(node.read_raw("a"));
    }
    panic!("DUMP {key} does not finish");
}

/// `prefix:N` for each number, separated by spaces.
fn items(prefix: &str, numbers: std::ops::Range<usize>) -> String {
    numbers.map(|number| format!("{prefix}:{number}")).collect::<Vec<_>>().join(" ")
}
