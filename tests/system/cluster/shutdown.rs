//! The time between the failover of a master that shuts down and its exit.

use std::io::{BufRead, BufReader, Write};
use std::net::TcpStream;

use crate::six::Six;

#[test]
fn a_former_master_refuses_new_clients_and_redirects_the_connected_ones() {
    let mut six = Six::start_with(&["--shutdown-linger", "600000", "--shutdown-timeout", "600"]);
    let address = ("127.0.0.1", six.ports()[0]);
    let mut client = BufReader::new(TcpStream::connect(address).expect("the node listens"));
    let mut ask = |request: &str| {
        let mut line = String::new();
        write!(client.get_mut(), "{request}\r\n").and_then(|()| client.read_line(&mut line)).expect("a reply");
        line
    };
    assert_eq!(ask("SET {b}key 1"), "+OK\r\n");
    six.signal(0, "TERM");
    six.until("the port is closed", |_| TcpStream::connect(address).is_err());
    assert!(ask("GET {b}key").starts_with("-MOVED") && six.is_master(3));
    assert!(ask("CLUSTER FAILOVER").starts_with("-ERR This node is shutting down"));
    assert_eq!(ask("SHUTDOWN ABORT"), "+OK\r\n");
    six.until("the port is open again", |_| TcpStream::connect(address).is_ok());
}
