//! The time between the failover of a master that shuts down and its exit.

use std::net::TcpStream;

use crate::client::Conn;
use crate::six::Six;

#[test]
fn a_former_master_refuses_new_clients_and_redirects_the_connected_ones() {
    let mut six = Six::start_with(&["--shutdown-linger", "600000", "--shutdown-timeout", "600"]);
    six.until_candidate(3, 0);
    let address = ("127.0.0.1", six.ports()[0]);
    let mut client = Conn::new(TcpStream::connect(address).expect("the node listens"));
    assert_eq!(client.ask_inline("SET {b}key 1"), "+OK");
    six.signal(0, "TERM");
    six.until("the port is closed", |_| TcpStream::connect(address).is_err());
    assert!(client.ask_inline("GET {b}key").starts_with("-MOVED") && six.is_master(3));
    assert!(client.ask_inline("CLUSTER FAILOVER").starts_with("-ERR This node is shutting down"));
    assert_eq!(client.ask_inline("SHUTDOWN ABORT"), "+OK");
    six.until("the port is open again", |_| TcpStream::connect(address).is_ok());
}
