//! Clients that wait for a fill.

use super::{MISS, expect, info, lease, token_of};
use crate::runner::TestNode;

/// Blocks clients on the key `k`, and returns their names.
fn wait(node: &mut TestNode, count: usize) -> Vec<String> {
    let names: Vec<String> = (0..count).map(|number| format!("waiter{number}")).collect();
    for name in &names {
        let index = node.client(name);
        node.node.receive(index, b"CACHE.GET k LEASE 100 WAIT 5000\r\n");
    }
    node.settle();
    names
}

fn replies(node: &mut TestNode, names: &[String]) -> Vec<String> {
    names.iter().filter_map(|name| node.read(name)).collect()
}

#[test]
fn exactly_one_waiter_gets_the_next_token_and_only_that_one_runs_again() {
    let mut node = TestNode::new(&[]);
    let mut token = lease(&mut node, "k LEASE 100");
    let names = wait(&mut node, 1000);
    assert_eq!(replies(&mut node, &names), [""; 0]);
    let endings = ["CACHE.RELEASE k TOKEN", "CACHE.INVALIDATE k", "DEL k", "FLUSHALL ASYNC", "SWAPDB 0 1", "expiry"];
    for (index, ending) in endings.into_iter().enumerate() {
        let lookups = info(&mut node, "keyspace_misses");
        match ending {
            "expiry" => node.advance_ms(100),
            request => drop(node.ask(&request.replace("TOKEN", &token))),
        }
        let reply = node.read(&names[index]).expect(ending);
        assert_eq!(replies(&mut node, &names), [""; 0], "{ending}");
        assert_eq!(info(&mut node, "keyspace_misses"), lookups + 1, "{ending}");
        expect(&mut node, &[(&format!("CACHE.SET k old TOKEN {token}"), "(nil)")]);
        token = token_of(&reply).expect(ending).to_owned();
    }
    expect(&mut node, &[(&format!("CACHE.SET k v TOKEN {token}"), "OK")]);
    assert_eq!(replies(&mut node, &names), vec!["[hit v (nil)]"; 1000 - endings.len()]);
    assert_eq!(["lease_waits", "blocked_clients"].map(|field| info(&mut node, field)), [1000, 0]);
}

#[test]
fn waiters_get_the_result_of_any_fill() {
    for (request, expected) in [
        ("SET k v", "[hit v (nil)]"),
        ("CACHE.ABSENT k", "[absent (nil) (nil)]"),
        ("RPUSH k a", "(error) WRONGTYPE"),
        ("REPLICAOF 127.0.0.1 1", "(error) UNBLOCKED"),
    ] {
        let mut node = TestNode::new(&[]);
        lease(&mut node, "k");
        let names = wait(&mut node, 3);
        node.ask(request);
        let replies = replies(&mut node, &names);
        assert_eq!(replies.iter().filter(|reply| reply.starts_with(expected)).count(), 3, "{request}: {replies:?}");
    }
}

#[test]
fn a_wait_times_out_with_a_miss() {
    let mut node = TestNode::new(&[]);
    lease(&mut node, "k");
    let names = wait(&mut node, 2);
    node.advance_ms(4999);
    assert_eq!(replies(&mut node, &names), [""; 0]);
    node.advance_ms(1);
    assert_eq!(replies(&mut node, &names), [MISS; 2]);
}

#[test]
fn the_event_loop_wakes_when_a_lease_expires() {
    let mut node = TestNode::new(&[]);
    lease(&mut node, "k LEASE 7");
    assert_eq!(node.node.sleep_us(node.now().mono), 7000);
}

#[test]
fn the_token_skips_waiters_that_have_disconnected_or_may_not_write() {
    let mut node = TestNode::new(&[]);
    let token = lease(&mut node, "k");
    node.ask("ACL SETUSER reader on nopass %R~* +@all");
    node.send("waiter1", b"AUTH reader x\r\n");
    node.read_raw("waiter1");
    let names = wait(&mut node, 3);
    let (id, _) = node.stop_reading("waiter0");
    node.node.disconnect(id);
    node.ask(&format!("CACHE.RELEASE k {token}"));
    let replies = replies(&mut node, &names);
    assert_eq!(replies.iter().map(|reply| token_of(reply).is_some()).collect::<Vec<_>>(), [false, true]);
}

#[test]
fn a_pooled_connection_waits_for_its_own_lease() {
    let mut node = TestNode::new(&[]);
    let token = lease(&mut node, "k");
    node.send("a", b"CACHE.GET k WAIT 5000\r\n");
    // The holder's wait delays no fill, so it is no deadlock for a pipeline either.
    node.send("b", b"CACHE.GET k WAIT 5000\r\nPING\r\n");
    assert_eq!([node.read("a"), node.read("b")], [None, None]);
    node.send("c", format!("CACHE.SET k v TOKEN {token}\r\n").as_bytes());
    for client in ["a", "b"] {
        assert_eq!(node.read(client).as_deref(), Some("[hit v (nil)]"));
    }
}

#[test]
fn a_further_request_ends_the_wait_for_the_connections_own_lease() {
    let mut node = TestNode::new(&[]);
    let token = lease(&mut node, "k");
    node.send("a", &b"CACHE.GET k WAIT 5000\r\n".repeat(3));
    assert_eq!([(); 3].map(|()| node.read("a")).each_ref().map(Option::as_deref), [Some(MISS), Some(MISS), None]);
    node.send("a", format!("CACHE.RELEASE k {token}\r\n").as_bytes());
    assert_eq!([(); 2].map(|()| node.read("a")).each_ref().map(Option::as_deref), [Some(MISS), Some("(int) 1")]);
    // The same holds for a lease that the connection has waited for.
    let token = lease(&mut node, "k");
    node.send("b", b"CACHE.GET k WAIT 5000\r\nCACHE.GET k WAIT 5000\r\nPING\r\n");
    node.ask(&format!("CACHE.RELEASE k {token}"));
    assert!(token_of(&node.read("b").expect("a reply")).is_some());
    assert_eq!(node.read("b").as_deref(), Some(MISS));
}

#[test]
fn a_cycle_of_waits_ends_once_all_its_connections_have_queued_requests() {
    let mut node = TestNode::new(&[]);
    let leases = [("a", "ka"), ("b", "kb"), ("c", "kc")];
    let waits = [("a", "kb WAIT 5000"), ("b", "kc WAIT 5000"), ("c", "ka WAIT 5000")];
    for (client, request) in leases.into_iter().chain(waits) {
        node.send(client, format!("CACHE.GET {request}\r\n").as_bytes());
        assert_eq!(node.read(client).is_none(), request.contains("WAIT"));
    }
    for (client, key) in leases {
        node.send(client, format!("SET {key} v\r\n").as_bytes());
        assert_eq!(node.read(client).as_deref(), (client == "c").then_some(MISS));
    }
    for client in ["a", "b"] {
        assert_eq!(node.read(client).as_deref(), Some("[hit v (nil)]"));
    }
}
