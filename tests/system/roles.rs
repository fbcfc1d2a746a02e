//! Commands that change a node's role: which of them a script may call.

use crate::client::Conn;
use crate::server::Server;
use crate::wait::wait_until;

const RUSSET: &str = env!("CARGO_BIN_EXE_russet");

/// A server, and a connection to it.
struct Node {
    server: Server,
    conn: Conn,
}

impl Node {
    fn start(options: &[&str]) -> Node {
        let server = Server::start(RUSSET, &[options, &["--bind", "127.0.0.1"]].concat());
        let mut conn = Conn::to(&server);
        wait_until("it has loaded its data", || !conn.ask_inline("INFO").contains("\nloading:1"));
        Node { server, conn }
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
