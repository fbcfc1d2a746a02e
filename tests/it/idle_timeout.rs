//! `timeout` after a stall of the event loop.

use crate::runner::TestNode;

#[test]
fn a_stall_closes_idle_clients_but_none_whose_request_is_unread() {
    let mut node = TestNode::new(&[("timeout", "2")]);
    node.client("idle");
    node.client("writer");
    node.advance_ms(200);
    *node.host.clock_us.borrow_mut() += 3_500_000;
    // The turn of the stall ends before any socket is polled. The next turns read other connections first.
    node.turn();
    node.node.set_unread_since(Some(node.now().mono));
    node.advance_ms(500);
    assert!(node.is_connected("writer"));
    node.send("writer", b"SET k v\r\n");
    node.node.set_unread_since(None);
    node.advance_ms(200);
    assert_eq!(node.read("writer").as_deref(), Some("OK"));
    assert!(node.is_connected("writer"));
    assert!(!node.is_connected("idle"));
}
