//! Authentication of the cluster bus by a shared secret, between real processes.

use std::time::Duration;

use redis::{FromRedisValue, RedisResult};

use crate::environment;
use crate::info;
use crate::server::Server;
use crate::wait::wait_until;

const RUSSET: &str = env!("CARGO_BIN_EXE_russet");
const OLD: &str = "the-first-bus-secret";
const NEW: &str = "the-second-bus-secret";
const REQUIRED: [&str; 4] = ["--cluster-bus-secret", OLD, "--cluster-bus-require-auth", "yes"];

#[test]
fn authentication_is_enabled_and_rotated_one_node_at_a_time() {
    let nodes = [start(RUSSET, &[]), start(RUSSET, &[])];
    meet(&nodes[0], &nodes[1]);
    for step in [
        format!("cluster-bus-secret {OLD}"),
        "cluster-bus-require-auth yes".to_owned(),
        format!("cluster-bus-secret {NEW} cluster-bus-previous-secret {OLD}"),
        "cluster-bus-previous-secret ".to_owned(),
    ] {
        for node in &nodes {
            ask::<()>(node, &format!("CONFIG SET {step}")).expect("valid directives");
            exchange_messages(&nodes[0], &nodes[1], 10);
        }
        wait_until(&step, || nodes.iter().all(|node| field(node, "INFO", "cluster_bus_unauthenticated_links") == 0));
    }
    exchange_messages(&nodes[0], &nodes[1], 8 << 20);
    assert!(nodes.iter().all(|node| field(node, "INFO", "cluster_bus_auth_failures") == 0));
}

#[test]
fn a_node_without_the_secret_cannot_join() {
    for options in [&[][..], &["--cluster-bus-secret", NEW]] {
        let (member, stranger) = (start(RUSSET, &REQUIRED), start(RUSSET, options));
        meet(&stranger, &member);
        meet(&member, &stranger);
        wait_until("the stranger is rejected", || field(&member, "INFO", "cluster_bus_auth_failures") > 2);
        assert_eq!(field(&member, "CLUSTER INFO", "cluster_stats_messages_received"), 0);
        let id: String = ask(&member, "CLUSTER MYID").expect("an id");
        assert!(!ask::<String>(&stranger, "CLUSTER NODES").expect("nodes").contains(&id));
    }
}

#[test]
fn redis_and_valkey_stay_linked_until_authentication_is_required() {
    for variable in ["RUSSET_TEST_REDIS_7", "RUSSET_TEST_REDIS_8_10", "RUSSET_TEST_VALKEY"] {
        let Some(program) = environment::reference_server(variable) else { continue };
        let (node, other) = (start(RUSSET, &REQUIRED[..2]), start(&program, &[]));
        meet(&node, &other);
        exchange_messages(&node, &other, 10);
        wait_until(variable, || field(&node, "INFO", "cluster_bus_unauthenticated_links") >= 2);
        ask::<()>(&node, "CONFIG SET cluster-bus-require-auth yes").expect("a secret is set");
        wait_until(variable, || field(&node, "INFO", "cluster_bus_auth_failures") > 0);
    }
}

#[test]
fn a_blocked_node_answers_pings_on_authenticated_links() {
    let options = [&REQUIRED[..], &["--cluster-node-timeout", "2000", "--enable-debug-command", "yes"]].concat();
    let (blocked, observer) = (start(RUSSET, &options), start(RUSSET, &options));
    meet(&blocked, &observer);
    exchange_messages(&blocked, &observer, 10);
    let pongs = || field(&observer, "CLUSTER INFO", "cluster_stats_messages_pong_received");
    let await_pongs = |count| {
        let before = pongs();
        wait_until("pongs arrive", || pongs() >= before + count);
    };
    await_pongs(2);
    let mut client = connect(&blocked);
    client.send_packed_command(b"DEBUG SLEEP 600\r\n").expect("a connection");
    await_pongs(3);
    assert_eq!(field(&observer, "INFO", "cluster_bus_auth_failures"), 0);
}

#[test]
fn contradictory_directives_are_refused() {
    let open = start(RUSSET, &[]);
    for setting in ["require-auth yes", "secret short"] {
        assert!(ask::<()>(&open, &format!("CONFIG SET cluster-bus-{setting}")).is_err(), "{setting}");
    }
    assert!(ask::<()>(&start(RUSSET, &REQUIRED), "CONFIG SET cluster-bus-secret ").is_err());
}

fn start(program: &str, options: &[&str]) -> Server {
    Server::start(program, &[&["--cluster-enabled", "yes", "--bind", "127.0.0.1"], options].concat())
}

fn meet(node: &Server, other: &Server) {
    ask::<()>(node, &format!("CLUSTER MEET 127.0.0.1 {}", other.port())).expect("an address");
}

/// Waits until a published message of this size has crossed the bus in each direction.
fn exchange_messages(one: &Server, other: &Server, bytes: usize) {
    let message = "m".repeat(bytes);
    for (from, to) in [(one, other), (other, one)] {
        let mut connection = connect(to);
        let mut subscriber = connection.as_pubsub();
        subscriber.subscribe("news").expect("a subscription");
        subscriber.set_read_timeout(Some(Duration::from_micros(200_000 + bytes as u64))).expect("a timeout");
        wait_until("a message crosses the bus", || {
            ask::<()>(from, &format!("PUBLISH news {message}")).expect("a reply");
            subscriber.get_message().is_ok_and(|received| received.get_payload_bytes() == message.as_bytes())
        });
    }
}

fn field(node: &Server, request: &str, name: &str) -> u64 {
    let text: String = ask(node, request).expect("a reply");
    info::field(&text, name)
}

fn ask<T: FromRedisValue>(node: &Server, request: &str) -> RedisResult<T> {
    redis::Cmd::new().arg(request.split(' ').collect::<Vec<_>>()).query(&mut connect(node))
}

fn connect(node: &Server) -> redis::Connection {
    redis::Client::open(("127.0.0.1", node.port())).and_then(|client| client.get_connection()).expect("a connection")
}
