//! Clients of a proxy port while its node, or a master behind it, does not run or is busy.

use std::net::{Shutdown, TcpStream};
use std::thread::sleep;
use std::time::Duration;

use super::old_volumes::Snapshot;
use super::{beside_redis, serves, start};
use crate::client::Conn;
use crate::six::{RUSSET, Six};

const PROXY: &[&str] = &["--proxy-port", "{free_port}"];
/// A master that does not own the key `b`.
const ENTRY: usize = 2;

fn proxy_port(six: &mut Six) -> u16 {
    six.ask::<(String, u16)>(ENTRY, "CONFIG GET proxy-port").1
}

fn send(port: u16, requests: &str) -> Conn {
    let mut conn = Conn::new(TcpStream::connect(("127.0.0.1", port)).expect("the kernel accepts"));
    conn.send_bytes(requests.as_bytes());
    conn
}

/// Does no reply arrive for a while?
fn is_silent(socket: &TcpStream) -> bool {
    let usual = socket.read_timeout().expect("a socket");
    socket.set_read_timeout(Some(Duration::from_millis(300))).expect("a socket");
    let result = socket.peek(&mut [0]);
    socket.set_read_timeout(usual).expect("a socket");
    result.is_err()
}

#[test]
fn a_woken_node_does_not_execute_the_writes_of_clients_that_have_left() {
    beside_redis(|program| {
        let is_russet = program == RUSSET;
        let mut six = start(program, if is_russet { PROXY } else { &[] });
        let port = if is_russet { proxy_port(&mut six) } else { six.ports()[ENTRY] };
        let mut established = send(port, "");
        established.ask_inline("EXISTS b");
        six.signal(ENTRY, "STOP");
        sleep(Duration::from_millis(1500));
        established.send_bytes(b"SET b old\r\n");
        drop(established);
        for _ in 0..100 {
            drop(send(port, "SET b old\r\n"));
        }
        let mut half_closed = send(port, "SET b old\r\nGET b\r\nDEL b\r\n");
        half_closed.socket().get_ref().shutdown(Shutdown::Write).expect("a half-close");
        let mut patient = send(port, "INCR a\r\n");
        six.ask::<()>(0, "SET b new");

        six.signal(ENTRY, "CONT");
        assert_eq!(patient.line().as_deref(), Some(":2"));
        let replies: Vec<String> = std::iter::from_fn(|| half_closed.line()).collect();
        assert_eq!(replies.iter().filter(|reply| reply.starts_with('-')).count(), 3, "{replies:?}");
        assert_eq!(six.get(0, "b"), "new");
    });
}

#[test]
fn a_client_that_sends_and_closes_while_the_node_is_busy_loses_nothing() {
    let mut six = start(RUSSET, PROXY);
    let port = proxy_port(&mut six);
    let script = "EVAL \"local start = os.clock() repeat until os.clock() > start + 5\" 0";
    for (work, count) in [(script, "3"), ("DEBUG SLEEP 5", "5")] {
        let mut operator = Conn::new(six.tell(ENTRY, work));
        six.until("the node is busy", |six| is_silent(&six.tell(ENTRY, "PING")));
        drop(send(port, "INCR b\r\nINCR b\r\n"));
        assert!(is_silent(operator.socket().get_ref()), "the client has left while the node is busy");
        assert!(matches!(operator.line().as_deref(), Some("$-1" | "+OK")));
        six.until("the writes arrive", |six| six.get(0, "b") == count);
    }
}

#[test]
fn the_proxy_port_follows_a_master_that_returns_at_a_new_address() {
    let options = &["--proxy-port", "{free_port}", "--appendonly", "no", "--cluster-node-timeout", "120000"];
    let mut six = start(RUSSET, options);
    six.ask::<()>(3, "CONFIG SET cluster-replica-no-failover yes");
    let mut client = send(proxy_port(&mut six), "");
    assert_eq!(client.ask_inline("INCR b"), ":2");

    let moved = six.add(RUSSET);
    six.kill(moved);
    for (path, bytes) in Snapshot::take(&mut six, 0).files {
        std::fs::write(six.dir(moved).join(path.file_name().expect("a name")), bytes).expect("a file");
    }
    // Like a dead machine, a suspended process closes no connection.
    six.signal(0, "STOP");
    six.restart(moved);
    let address = format!("127.0.0.1:{}@", six.ports()[moved]);
    six.until("the master is back", |six| {
        serves(six, moved) && six.ask::<String>(ENTRY, "CLUSTER NODES").contains(&address)
    });
    assert_eq!(client.ask_inline("INCR b"), ":3");
}
