//! Clients that close their connections to a proxy port while its node does not run, or is busy.

use std::net::{Shutdown, TcpStream};
use std::thread::sleep;
use std::time::Duration;

use super::{beside_redis, start};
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
