//! Overload control over real sockets, with and without I/O threads. `tests/it/overload.rs` checks the order of service.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

use super::io_threads::{ask, request, send, wait_for, with_each_count};
use crate::client::Conn;
use crate::server::signal;
use crate::wait::wait_until;

#[test]
fn a_backlog_of_departed_clients_loses_its_reads_and_keeps_its_writes() {
    with_each_count(&[], |server| {
        ask(server, "SETRANGE a 1000 x\r\nSETRANGE b 1000 y");
        let connect = |_| {
            let mut client = send(server, "PING\r\n");
            client.read_exact(&mut [0; 7]).unwrap();
            client
        };
        let mut clients: Vec<TcpStream> = (0..400).map(connect).collect();
        for (number, client) in clients.iter_mut().enumerate() {
            let requests = if number % 4 == 0 { "INCR n\r\n".to_owned() } else { "LCS a b LEN\r\n".repeat(20) };
            client.write_all(requests.as_bytes()).unwrap();
        }
        wait_for(server, "INFO stats", "overloaded:1");
        // A close is a timeout only after the request has waited for a few turns.
        (0..5).for_each(|_| assert_eq!(ask(server, "PING"), "+PONG"));
        drop(clients);
        wait_for(server, "INFO clients", "connected_clients:1\r");
        assert!(!ask(server, "INFO stats").contains("overload_disconnections:0"));
        assert_eq!(ask(server, "INCRBY n 0"), ":100");
        wait_for(server, "INFO stats", "overloaded:0");
    });
}

#[test]
fn a_throttled_bulk_load_gets_every_reply() {
    with_each_count(&["--user-limit", "default 0 1mb 0"], |server| {
        let sizes = [10, 100, 50_000].repeat(30);
        let load: Vec<u8> = sizes.iter().flat_map(|&size| request(&[b"APPEND", b"k", &vec![b'v'; size]])).collect();
        let mut client = send(server, load);
        client.shutdown(Shutdown::Write).unwrap();
        let mut replies = String::new();
        client.read_to_string(&mut replies).unwrap();
        assert_eq!(replies.lines().count(), sizes.len());
        assert!(replies.ends_with(&format!(":{}\r\n", sizes.iter().sum::<usize>())));
    });
}

#[test]
fn a_delayed_write_survives_the_reset_of_its_connection() {
    with_each_count(&["--user", "app", "on", "nopass", "~*", "+@all", "--user-limit", "app 0 1 0"], |server| {
        let mut client = send(server, format!("AUTH app x\r\nECHO {}\r\n", "x".repeat(1000)));
        client.peek(&mut [0]).unwrap();
        client.write_all(b"SET k v\r\n").unwrap();
        wait_for(server, "INFO stats", "user_limit_delays:1");
        // The unread replies make this a reset.
        drop(client);
        assert_eq!(ask(server, "EXISTS k"), ":0");
        ask(server, "CONFIG SET user-limit \"\"");
        wait_for(server, "EXISTS k", ":1");
        wait_for(server, "INFO clients", "connected_clients:1\r");
    });
}

#[test]
fn writes_that_are_still_in_the_socket_survive_its_reset() {
    with_each_count(&[], |server| {
        ask(server, "SETRANGE large 20000000 x");
        ask(server, "ACL SETUSER app on nopass ~* +@all");
        ask(server, "CONFIG SET user-limit \"app 0 1 0\"");
        let mut client = send(server, "AUTH app x\r\nGET large\r\n");
        client.read_exact(&mut [0; 100]).unwrap();
        // The server stops reading a throttled client after the first of these writes.
        client.write_all(&b"INCR n\r\n".repeat(2500)).unwrap();
        wait_for(server, "INFO stats", "user_limit_delays:1");
        client.set_nodelay(true).unwrap();
        client.write_all(&b"INCR n\r\n".repeat(500)).unwrap();
        drop(client);
        assert_eq!(ask(server, "EXISTS n"), ":0");
        ask(server, "CONFIG SET user-limit \"\"");
        wait_for(server, "INFO clients", "connected_clients:1\r");
        assert_eq!(ask(server, "INCRBY n 0"), ":3000");
    });
}

#[test]
fn new_connections_wait_for_their_share_only_under_overload() {
    let options = ["--max-new-connections-per-cycle", "1000", "--enable-debug-command", "yes", "--io-threads", "1"];
    let server = super::ours(&options);
    let mut watcher = Conn::to(&server);
    // How many of 100 waiting connections are accepted before the first of them is served.
    let mut accepted_at_once = || {
        let before = watcher.info("total_connections_received");
        signal("STOP", server.process.id());
        let mut first = Conn::new(send(&server, "INFO stats\r\n"));
        let _others: Vec<TcpStream> = (1..100).map(|_| server.connect()).collect();
        signal("CONT", server.process.id());
        let accepted = first.info("total_connections_received") - before;
        wait_until("all are accepted", || watcher.info("total_connections_received") >= before + 100);
        accepted
    };
    wait_until("one turn accepts all", || accepted_at_once() == 100);
    let request = "DEBUG SLEEP 0.001\r\n";
    std::thread::scope(|scope| {
        for mut client in (0..50).map(|_| server.connect()) {
            scope.spawn(move || {
                (0..200).all(|_| client.write_all(request.as_bytes()).is_ok() && client.read_exact(&mut [0; 5]).is_ok())
            });
        }
        wait_for(&server, "INFO stats", "overloaded:1");
        wait_until("accepting yields", || accepted_at_once() < 100);
        signal("KILL", server.process.id());
    });
}
