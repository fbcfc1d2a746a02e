//! A restore keeps many requests in flight.

use std::io::{self, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread;
use std::time::Duration;

use super::backup_schedule::standalone;
use super::harness::wait_until;

const IN_FLIGHT_BYTES: u64 = 4 << 20;

/// Forwards requests. From the first restored key on, it withholds them until it has `IN_FLIGHT_BYTES`.
fn forward_requests(mut tool: &TcpStream, mut server: &TcpStream) -> io::Result<()> {
    let mut buffer = [0; 4096];
    loop {
        let length = tool.read(&mut buffer)?;
        let mut requests = buffer[..length].to_vec();
        if requests.windows(4).any(|word| word == b"key:") {
            tool.set_read_timeout(Some(Duration::from_secs(60)))?;
            tool.take(IN_FLIGHT_BYTES).read_to_end(&mut requests)?;
            server.write_all(&requests)?;
            return io::copy(&mut tool, &mut server).map(drop);
        }
        if requests.is_empty() {
            return Ok(());
        }
        server.write_all(&requests)?;
    }
}

fn relay(tool: TcpStream, port: u16) {
    tool.set_nonblocking(false).expect("a blocking socket");
    let server = TcpStream::connect(("127.0.0.1", port)).expect("a connection");
    thread::scope(|scope| {
        scope.spawn(|| io::copy(&mut &server, &mut &tool));
        // An error closes the connection, which fails the restore.
        let _ = forward_requests(&tool, &server);
        let _ = server.shutdown(Shutdown::Both);
    });
}

#[test]
fn megabytes_are_sent_before_the_first_reply() {
    let lab = standalone();
    lab.call::<()>(0, "FLUSHALL");
    lab.call::<()>(0, "DEBUG POPULATE 12000 key 1000");
    let digest: String = lab.call(0, "DEBUG DIGEST");
    lab.ok("cluster backup @0 backup");
    lab.call::<()>(0, "FLUSHALL");

    let link = TcpListener::bind("127.0.0.1:0").expect("a listener");
    link.set_nonblocking(true).expect("a nonblocking listener");
    let port = lab.port(0);
    let mut tool =
        lab.spawn(&format!("cluster restore {} backup --yes --timeout 60", link.local_addr().expect("an address")));
    wait_until(|| {
        while let Ok((connection, _)) = link.accept() {
            thread::spawn(move || relay(connection, port));
        }
        tool.try_wait().expect("a status").is_some()
    });
    assert!(tool.wait().expect("a status").success());
    assert_eq!(lab.call::<String>(0, "DEBUG DIGEST"), digest);
}
