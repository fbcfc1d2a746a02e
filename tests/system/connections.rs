//! Many connections that come and go at once.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpStream};

use crate::client::Conn;
use crate::server::Server;
use crate::six::RUSSET;
use crate::wait::wait_until;

/// Growing the table later would block the event loop for tens of milliseconds.
#[test]
#[cfg(target_os = "linux")]
fn the_descriptor_table_is_sized_for_maxclients_at_startup() {
    let server = Server::start(RUSSET, &["--maxclients", "900"]);
    let pid = Conn::to(&server).info("process_id");
    let status = std::fs::read_to_string(format!("/proc/{pid}/status")).expect("the status");
    let size = status.lines().find_map(|line| line.strip_prefix("FDSize:")).expect("the table's size");
    assert!(size.trim().parse::<usize>().expect("a number") > 900, "{size}");
}

#[test]
fn departed_clients_get_their_replies_and_an_eof_and_leave_room_for_new_ones() {
    for threads in ["1", "3"] {
        let server = Server::start(RUSSET, &["--maxclients", "210", "--io-threads", threads]);
        let mut observer = Conn::to(&server);
        for _ in 0..5 {
            let mut streams: Vec<TcpStream> = (0..200).map(|_| server.connect()).collect();
            for stream in &mut streams {
                stream.write_all(b"INCR counter\r\n").expect("a request");
                stream.shutdown(Shutdown::Write).expect("an open socket");
            }
            for mut stream in streams {
                let mut reply = String::new();
                stream.read_to_string(&mut reply).expect("an EOF");
                assert!(reply.starts_with(':'), "{reply}");
            }
        }
        assert_eq!(observer.ask_inline("GET counter"), "1000");
        wait_until("the clients are gone", || observer.info("connected_clients") == 1);
    }
}
