//! Commands that change a node's role: which of them a script may call, and how the log names their sender.

use crate::client::Conn;
use crate::server::{Server, signal};
use crate::wait::wait_until;

const RUSSET: &str = env!("CARGO_BIN_EXE_russet");

/// A server, and a connection with the name `deploy` and the user `operator`.
struct Node {
    server: Server,
    conn: Conn,
    /// The end of a log line about a request of `conn`.
    identity: String,
}

impl Node {
    fn start(options: &[&str]) -> Node {
        let common = ["--bind", "127.0.0.1", "--logfile", "log", "--hide-user-data-from-log", "no"];
        let server = Server::start(RUSSET, &[options, &common].concat());
        let stream = server.connect();
        let address = stream.local_addr().expect("an address");
        let mut conn = Conn::new(stream);
        wait_until("it has loaded its data", || !conn.ask_inline("INFO").contains("\nloading:1"));
        let mut node = Node { server, conn, identity: format!(" addr={address} name=deploy user=operator')") };
        node.run("ACL SETUSER operator on nopass ~* &* +@all");
        node.run("AUTH operator any");
        node.run("CLIENT SETNAME deploy");
        node
    }

    /// Two masters that know each other. The first has slots 0 and 1, and the second all others.
    fn start_cluster() -> [Node; 2] {
        let start = || Node::start(&["--cluster-enabled", "yes", "--cluster-port", "{free_port}"]);
        let mut first = start();
        let mut second = start();
        first.run("CLUSTER ADDSLOTS 0 1");
        second.run("CLUSTER ADDSLOTSRANGE 2 16383");
        let bus_port = second.conn.ask(&["CONFIG", "GET", "cluster-port"]).texts().remove(1);
        first.run(&format!("CLUSTER MEET 127.0.0.1 {} {bus_port}", second.server.port()));
        first.await_line("CLUSTER INFO", "cluster_state:ok");
        second.await_line("CLUSTER INFO", "cluster_state:ok");
        [first, second]
    }

    #[track_caller]
    fn run(&mut self, request: &str) {
        assert_eq!(self.conn.ask_inline(request), "+OK", "{request}");
    }

    /// Runs a request, and checks that the latest log line about `event` names this connection.
    #[track_caller]
    fn run_logged(&mut self, request: &str, event: &str) {
        self.run(request);
        self.assert_logged(event);
    }

    #[track_caller]
    fn assert_logged(&self, event: &str) {
        let log = self.log();
        let line = log.lines().rfind(|line| line.contains(&format!(" {event} (user request from 'id=")));
        assert!(line.is_some_and(|line| line.ends_with(&self.identity)), "{event:?} names no client in:\n{log}");
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.server.dir().join("log")).expect("a log")
    }

    fn await_line(&mut self, request: &str, line: &str) {
        wait_until(line, || self.conn.ask_inline(request).contains(line));
    }
}

#[test]
fn a_script_assigns_slots_unless_that_makes_the_node_a_replica() {
    let [mut node, mut other] = Node::start_cluster();
    let own_id = node.conn.ask_inline("CLUSTER MYID");
    let other_id = other.conn.ask_inline("CLUSTER MYID");
    let script = "EVAL \"return redis.call('CLUSTER', 'SETSLOT', ARGV[1], 'NODE', ARGV[2])\" 0";
    node.run(&format!("{script} 0 {other_id}"));
    node.run(&format!("{script} 1 {own_id}"));
    node.run(&format!("{script} 2 {other_id}"));
    let reply = node.conn.ask_inline(&format!("{script} 1 {other_id}"));
    assert!(reply.starts_with("-ERR A script cannot give away the last slot"), "{reply}");
    node.run("CONFIG SET cluster-allow-replica-migration no");
    node.run(&format!("{script} 1 {other_id}"));
    assert!(node.conn.ask_inline("INFO replication").contains("role:master"));
}

#[test]
fn the_migration_of_the_last_slot_is_logged_and_is_refused_in_a_script() {
    let [mut node, mut other] = Node::start_cluster();
    let other_id = other.conn.ask_inline("CLUSTER MYID");
    let script = "EVAL \"return redis.call('CLUSTER', 'MIGRATESLOTS', 'SLOTSRANGE', 0, ARGV[1], 'NODE', ARGV[2])\" 0";
    let reply = node.conn.ask_inline(&format!("{script} 1 {other_id}"));
    assert!(reply.starts_with("-ERR A script cannot give away the last slot"), "{reply}");
    node.run(&format!("{script} 0 {other_id}"));
    let request = format!("CLUSTER MIGRATESLOTS SLOTSRANGE 1 1 NODE {other_id}");
    node.run_logged(&request, "CLUSTER MIGRATESLOTS of the last slot accepted");
}

#[test]
fn replication_commands_log_their_sender() {
    let mut master = Node::start(&["--repl-diskless-sync-delay", "0"]);
    let mut replica = Node::start(&[]);
    let port = master.server.port();
    replica.run_logged("SLAVEOF 127.0.0.1 0", "REPLICAOF 127.0.0.1:0 enabled");
    replica.run_logged("REPLICAOF NO ONE", "MASTER MODE enabled");
    replica.run_logged(&format!("REPLICAOF 127.0.0.1 {port}"), &format!("REPLICAOF 127.0.0.1:{port} enabled"));
    replica.await_line("INFO replication", "master_link_status:up");
    master.await_line("INFO replication", "state=online");

    // A failover waits for a replica that lacks a write.
    signal("STOP", replica.server.process.id());
    master.run("SET key value");
    master.run_logged("FAILOVER", "FAILOVER accepted");
    master.run_logged("FAILOVER ABORT", "FAILOVER ABORT accepted");
    signal("CONT", replica.server.process.id());

    master.run("FAILOVER");
    replica.await_line("INFO replication", "role:master");
    assert!(replica.log().contains("MASTER MODE enabled (failover request from 'id="), "{}", replica.log());
    assert_eq!(replica.conn.try_ask_inline("SHUTDOWN NOSAVE NOW"), None);
    replica.assert_logged("SHUTDOWN accepted");
}

#[test]
fn cluster_commands_log_their_sender() {
    let [mut node, mut other] = Node::start_cluster();
    let id = other.conn.ask_inline("CLUSTER MYID");
    node.run(&format!("CLUSTER SETSLOT 0 NODE {id}"));
    assert!(!node.log().contains("user request from"), "{}", node.log());
    node.run_logged(&format!("CLUSTER SETSLOT 1 NODE {id}"), "CLUSTER SETSLOT of the last slot accepted");
    node.run_logged("CLUSTER REPLICATE NO ONE", "CLUSTER REPLICATE NO ONE accepted");
    node.run_logged(&format!("CLUSTER REPLICATE {id}"), &format!("CLUSTER REPLICATE {id} accepted"));
    node.run_logged("CLUSTER FAILOVER TAKEOVER", "CLUSTER FAILOVER TAKEOVER accepted");
    node.run_logged("CLUSTER RESET HARD", "CLUSTER RESET HARD accepted");
}

#[test]
fn a_sentinel_logs_who_requested_a_failover() {
    let mut master = Node::start(&["--repl-diskless-sync-delay", "0"]);
    let port = master.server.port().to_string();
    let _replica = Node::start(&["--replicaof", "127.0.0.1", &port]);
    master.await_line("INFO replication", "state=online");
    let file = master.server.dir().join("sentinel.conf");
    std::fs::write(&file, format!("sentinel monitor mymaster 127.0.0.1 {port} 1\n")).expect("a file");
    let mut sentinel = Node::start(&[&file.display().to_string(), "--sentinel"]);
    assert!(sentinel.conn.ask_inline("SENTINEL FAILOVER unknown").starts_with("-ERR"));
    sentinel.await_line("SENTINEL FAILOVER mymaster", "+OK");
    sentinel.assert_logged("SENTINEL FAILOVER mymaster accepted");
    assert_eq!(sentinel.log().matches("user request from").count(), 1);
}

#[test]
fn a_request_that_changes_no_role_is_not_logged() {
    let mut node = Node::start(&[]);
    node.run("REPLICAOF NO ONE");
    for request in ["REPLICAOF 127.0.0.1 port", "FAILOVER", "FAILOVER ABORT", "CLUSTER RESET"] {
        assert!(node.conn.ask_inline(request).starts_with("-ERR"), "{request}");
    }
    assert!(!node.log().contains("user request"), "{}", node.log());
}

#[test]
fn a_request_cannot_forge_a_log_line() {
    let mut node = Node::start(&[]);
    node.run(r#"ACL SETUSER "a\x1b')" on nopass +@all"#);
    node.run(r#"AUTH "a\x1b')" any"#);
    // The zero byte fails the lookup before a resolver is asked.
    node.run(r#"REPLICAOF "127.0.0.1\x00\nforged" 0"#);
    wait_until("the lookup fails", || node.log().contains("Unable to look up"));
    let log = node.log();
    assert!(!log.contains("\nforged"), "{log}");
    assert!(log.contains(r"name=deploy user=a\x1b\')')"), "{log}");
}
