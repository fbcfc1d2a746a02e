//! What one link passes on.

use std::net::Shutdown;
use std::thread;
use std::time::Duration;

use super::*;

/// The period is a prime, so a repeated or missing chunk shows.
fn pattern(length: usize) -> Vec<u8> {
    let period: Vec<u8> = (0..251).collect();
    let mut bytes = period.repeat(length / period.len() + 1);
    bytes.truncate(length);
    bytes
}

/// Writes until the receiver has taken nothing for a while, and returns the number of bytes.
fn fill(sender: &mut TcpStream, bytes: &[u8]) -> usize {
    sender.set_write_timeout(Some(Duration::from_millis(200))).expect("a socket option");
    let mut count = 0;
    while let Ok(written) = sender.write(&bytes[count..]) {
        count += written;
        assert!(count < bytes.len(), "the relay takes bytes that nobody reads");
    }
    sender.set_write_timeout(Some(TIMEOUT)).expect("a socket option");
    count
}

#[test]
fn a_stalled_receiver_slows_only_its_sender_and_gets_each_byte_once() {
    let setup = Setup::new(&[]);
    let bytes = pattern(128 << 20);
    let (mut client, mut server) = setup.link();
    let request_count = fill(&mut client, &bytes);
    assert_copied(&mut server, &mut client);
    let reply_count = fill(&mut server, &bytes);
    setup.link();

    for stream in [&client, &server] {
        stream.shutdown(Shutdown::Write).expect("a half-close");
    }
    thread::scope(|scope| {
        scope.spawn(|| assert!(rest(&mut client) == bytes[..reply_count]));
        assert!(rest(&mut server) == bytes[..request_count]);
    });
}

#[test]
fn either_side_can_send_after_the_other_has_half_closed() {
    let setup = Setup::new(&[]);
    let (client, server) = setup.link();
    let (other_client, other_server) = setup.link();
    for (mut first, mut second) in [(client, server), (other_server, other_client)] {
        first.shutdown(Shutdown::Write).expect("a half-close");
        assert_eq!(rest(&mut second), b"");
        assert_copied(&mut second, &mut first);
        drop(second);
        assert_eq!(rest(&mut first), b"");
    }
}

#[test]
fn the_requests_of_a_client_that_has_reset_its_connection_arrive() {
    let setup = Setup::new(&["--max-clients", "1"]);
    let (mut client, mut server) = setup.link();
    let requests = pattern(20_000);
    crate::server::signal("STOP", setup.relay.process.id());
    client.set_nodelay(true).expect("a socket option");
    client.write_all(&requests).expect("a write");
    server.write_all(b"an unread reply").expect("a write");
    socket2::SockRef::from(&client).set_linger(Some(Duration::ZERO)).expect("a socket option");
    drop(client);
    crate::server::signal("CONT", setup.relay.process.id());
    let mut received = Vec::new();
    server.read_to_end(&mut received).expect("an orderly close");
    assert!(received == requests);
    drop(server);
    until_admitted(&setup);
}

fn until_admitted(setup: &Setup) {
    wait_until("another client is admitted", || {
        drop(setup.relay.connect());
        setup.master.has_connection()
    });
}

#[test]
fn a_client_that_never_closes_is_released_after_the_master_has_closed() {
    let setup = Setup::new(&["--max-clients", "1"]);
    let (mut leaked, server) = setup.link();
    assert_eq!(rest(&mut setup.relay.connect()), b"-ERR max number of clients reached\r\n");
    drop(server);
    assert_eq!(rest(&mut leaked), b"");
    until_admitted(&setup);
}

#[test]
fn a_client_that_only_writes_notices_that_the_master_has_gone() {
    let setup = Setup::new(&[]);
    let (mut client, server) = setup.link();
    drop(server);
    wait_until("a write fails", || client.write_all(b"PING\r\n").is_err());
}
