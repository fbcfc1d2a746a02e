//! What a client loses when a user is changed: subscriptions, MONITOR, and the rest of a transaction.

use crate::runner::{TestNode, encode};

/// A node with the unrestricted users `a` and `b`, and `r`, which has its permissions from a role.
fn with_users() -> TestNode {
    let mut node = TestNode::new(&[("aclfile", "users.acl")]);
    assert_eq!(node.ask("ACL SAVE"), "OK");
    for request in [
        "ACL SETROLE all ~* &* +@all",
        "ACL SETUSER a on nopass ~* &* +@all",
        "ACL SETUSER b on nopass ~* &* +@all",
        "ACL SETUSER r on nopass role=all",
    ] {
        assert_eq!(node.ask(request), "OK");
    }
    node
}

/// Sends requests, separated by commas, as the client `c`. Returns the last reply.
fn send(node: &mut TestNode, requests: &str) -> String {
    for request in requests.split(", ") {
        node.send("c", &encode(&request.split(' ').map(Vec::from).collect::<Vec<_>>()));
        node.settle();
    }
    std::iter::from_fn(|| node.read("c")).last().unwrap_or_default()
}

fn is_closed_by(requests: &str, change: &str) -> bool {
    let mut node = with_users();
    send(&mut node, &format!("HELLO 3, {requests}"));
    assert!(!node.ask(change).starts_with("(error)"), "{change}");
    node.settle();
    !node.is_connected("c")
}

/// Apart from the role, Redis 8.12.2 has the same outcomes.
#[test]
fn a_subscription_belongs_to_the_user_who_made_it() {
    for verb in ["SUBSCRIBE", "PSUBSCRIBE", "SSUBSCRIBE"] {
        let unsubscribe = verb.replace("SUB", "UNSUB");
        let inherited = format!("AUTH a x, {verb} news, AUTH b x");
        for (requests, change, is_closed) in [
            (inherited.clone(), "ACL SETUSER a resetchannels", true),
            (inherited.clone(), "ACL DELUSER a", true),
            (inherited.clone(), "ACL DELUSER b", true),
            (inherited.clone(), "ACL SETUSER a resetchannels &news", false),
            (inherited.clone(), "ACL SETUSER a off -@all", false),
            (inherited.clone(), "ACL SETUSER b resetchannels", false),
            (inherited.clone(), "CLIENT KILL USER a", false),
            (format!("{inherited}, {verb} news"), "ACL DELUSER a", true),
            (format!("{inherited}, {verb} news"), "ACL SETUSER b resetchannels", false),
            (format!("{inherited}, {verb} other, AUTH a x"), "ACL SETUSER b resetchannels &news", true),
            (format!("{inherited}, {verb} other, AUTH a x"), "ACL SETUSER b resetchannels &other", false),
            (format!("{inherited}, {unsubscribe} news"), "ACL DELUSER a", false),
            (format!("{inherited}, RESET"), "ACL DELUSER a", false),
            (format!("AUTH a x, {verb} news, AUTH default x"), "ACL LOAD", true),
            (format!("{verb} news"), "ACL LOAD", false),
            (format!("AUTH r x, {verb} news, AUTH b x"), "ACL SETROLE all resetchannels", true),
        ] {
            assert_eq!(is_closed_by(&requests, change), is_closed, "{requests}; {change}");
        }
    }
}

#[test]
fn a_monitor_belongs_to_the_user_who_started_it() {
    for (requests, change, is_closed) in [
        ("AUTH a x, MONITOR, AUTH b x", "ACL DELUSER a", true),
        ("AUTH a x, MONITOR, AUTH b x", "ACL SETUSER a -monitor", true),
        ("AUTH a x, MONITOR", "ACL SETUSER a -@admin", true),
        ("AUTH a x, MONITOR", "ACL SETUSER a -@write resetkeys", false),
        ("AUTH a x, MONITOR, AUTH b x", "ACL SETUSER b -monitor", false),
        ("AUTH a x, MONITOR, RESET", "ACL DELUSER a", false),
    ] {
        assert_eq!(is_closed_by(requests, change), is_closed, "{requests}; {change}");
    }
}

/// Whether the SET that follows `change` in a transaction of this user is executed.
fn continues_after(user: &str, change: &str) -> bool {
    let mut node = with_users();
    let reply = send(&mut node, &format!("AUTH {user} x, MULTI, SET before v, {change}, SET after v, EXEC"));
    assert_eq!(node.ask("GET before"), "v");
    let is_written = node.ask("GET after") == "v";
    assert_eq!(reply.contains("NOPERM"), !is_written, "{change}: {reply}");
    is_written
}

#[test]
fn a_user_that_deletes_or_restricts_itself_ends_its_transaction() {
    assert!(!continues_after("a", "ACL DELUSER a"));
    assert!(!continues_after("a", "ACL DELUSER a, ACL SETUSER a on nopass ~* +@all"));
    assert!(!continues_after("a", "ACL DELUSER a, AUTH b x"));
    assert!(!continues_after("a", "ACL LOAD"));
    assert!(!continues_after("a", "ACL SETUSER a resetkeys"));
    assert!(!continues_after("r", "ACL SETROLE all -set"));
    assert!(continues_after("a", "ACL DELUSER b"));
    assert!(continues_after("a", "ACL SETUSER a -get"));
    assert!(continues_after("a", "AUTH b x, ACL DELUSER a"));
}

#[test]
fn a_script_cannot_change_its_user() {
    let mut node = with_users();
    let reply = send(&mut node, "AUTH a x, EVAL redis.call('ACL','DELUSER','a') 0");
    assert!(reply.contains("not allowed from script"), "{reply}");
}
