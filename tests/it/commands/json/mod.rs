//! JSON documents.

mod limits;
mod model;
mod paths;
mod persistence;
mod replies;

use crate::runner::{TestNode, encode};

const DEBUG: (&str, &str) = ("enable-debug-command", "yes");

/// Sends a request whose arguments need no quoting, and returns its reply in RESP.
fn call_raw(node: &mut TestNode, argv: &[impl AsRef<[u8]>]) -> Vec<u8> {
    node.send("a", &encode(&argv.iter().map(|arg| arg.as_ref().to_vec()).collect::<Vec<_>>()));
    node.read_raw("a")
}

/// As `call_raw`, but returns the content of a bulk string, or else the reply without its final line end.
fn call(node: &mut TestNode, argv: &[impl AsRef<[u8]>]) -> String {
    let reply = String::from_utf8_lossy(&call_raw(node, argv)).into_owned();
    let reply = reply.strip_suffix("\r\n").expect("a complete reply");
    reply.split_once("\r\n").filter(|_| reply.starts_with('$')).map_or(reply, |(_, content)| content).to_owned()
}

/// A node whose key `k` holds this document.
fn node_with(document: &str) -> TestNode {
    let mut node = TestNode::new(&[DEBUG]);
    assert_eq!(call(&mut node, &["JSON.SET", "k", "$", document]), "+OK");
    node
}

/// `count` items, separated by commas.
fn joined(count: usize, item: impl FnMut(usize) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(",")
}
