//! The internal commands of proxy links. `crate::proxy` tests the port itself.

use crate::runner::TestNode;

#[test]
fn a_handshake_is_refused_with_its_reason() {
    let mut node = TestNode::new(&[("cluster-enabled", "yes"), ("cluster-databases", "2")]);
    let id = node.ask("CLUSTER MYID");
    for (request, reply) in [
        ("BEGIN 1 ANY", "not a proxy link"),
        ("HELLO 2 ID default 0", "Unsupported version"),
        ("HELLO 1 other default 0", "Another node has this address"),
        ("HELLO 1 ID nobody 0", "User 'nobody' does not exist"),
        ("HELLO 1 ID default 2", "disagree on cluster-databases"),
        ("HELLO 1 ID default 1 PINNED", "disagree on cluster-pinned-databases"),
        ("HELLO 1 ID default 1", "OK"),
        ("HELLO 1 ID default 0", "repeated handshake"),
        ("RESUME 16384", "syntax error"),
        ("SCAN 18446744073709551615", "[0 []]"),
    ] {
        let got = node.ask(&format!("_PROXY {}", request.replace("ID", &id)));
        assert!(got.contains(reply), "{request}: {got}");
    }
}
