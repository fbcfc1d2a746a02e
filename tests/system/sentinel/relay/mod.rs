//! `russet sentinel relay`: between scripted sentinels and plain sockets, and in front of real groups.

mod bytes;
mod failover;
mod groups;
mod limits;
mod scripted;

use std::io::{ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::PathBuf;
use std::process::Command;

use super::OURS;
use crate::server::{ServerProcess, free_port};
use crate::wait::{TIMEOUT, wait_for, wait_until};
use scripted::ScriptedSentinel;

struct Relay {
    process: ServerProcess,
    port: u16,
    log: PathBuf,
}

impl Relay {
    /// `setup` is a shell command that precedes the relay.
    fn start_after(setup: &str, sentinels: &[u16], options: &[&str]) -> Relay {
        let port = free_port();
        let log = std::env::temp_dir().join(format!("russet-relay-{}-{port}.log", std::process::id()));
        let mut command = Command::new("sh");
        command.args(["-c", &format!("{setup} && exec \"$@\" 2>\"$0\"")]).arg(&log);
        command.args([OURS, "sentinel", "relay", "--master-name", "mymaster", "--listen", &port.to_string()]);
        command.args(options).args(sentinels.iter().map(u16::to_string));
        command.stdout(std::process::Stdio::null());
        let relay = Relay { process: ServerProcess::spawn(command), port, log };
        relay.until_logged("Listening on");
        relay
    }

    fn start(sentinels: &[u16], options: &[&str]) -> Relay {
        Relay::start_after("true", sentinels, options)
    }

    fn connect(&self) -> TcpStream {
        with_timeouts(TcpStream::connect(("127.0.0.1", self.port)).expect("a connection"))
    }

    fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    #[track_caller]
    fn until_logged(&self, text: &str) {
        wait_until(&format!("the relay logs {text:?}"), || self.log().contains(text));
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("The relay's log:\n{}", self.log());
        }
        let _ = std::fs::remove_file(&self.log);
    }
}

/// A socket that stands in for a master.
struct Master {
    listener: TcpListener,
    port: u16,
}

impl Master {
    fn new() -> Master {
        Master::at(free_port())
    }

    fn at(port: u16) -> Master {
        let listener = TcpListener::bind(("127.0.0.1", port)).expect("a free port");
        listener.set_nonblocking(true).expect("a socket option");
        Master { listener, port }
    }

    #[track_caller]
    fn accept(&self) -> TcpStream {
        let (stream, _) = wait_for(TIMEOUT, || self.listener.accept());
        stream.set_nonblocking(false).expect("a socket option");
        with_timeouts(stream)
    }

    fn has_connection(&self) -> bool {
        self.listener.accept().is_ok()
    }
}

/// A relay whose three sentinels name one master in epoch 5.
struct Setup {
    relay: Relay,
    sentinels: [ScriptedSentinel; 3],
    master: Master,
}

impl Setup {
    fn new(options: &[&str]) -> Setup {
        Setup::after("true", options)
    }

    fn after(setup: &str, options: &[&str]) -> Setup {
        let master = Master::new();
        let sentinels = [(); 3].map(|()| ScriptedSentinel::start(master.port, 5));
        let relay = Relay::start_after(setup, &sentinels.each_ref().map(|sentinel| sentinel.port), options);
        relay.until_logged("The master is");
        Setup { relay, sentinels, master }
    }

    /// The client's and the master's end of a new link.
    #[track_caller]
    fn link(&self) -> (TcpStream, TcpStream) {
        self.link_to(&self.master)
    }

    #[track_caller]
    fn link_to(&self, master: &Master) -> (TcpStream, TcpStream) {
        let mut client = self.relay.connect();
        let mut server = master.accept();
        assert_copied(&mut client, &mut server);
        (client, server)
    }

    fn fail_over(&self, port: u16, epoch: u64) {
        for sentinel in &self.sentinels {
            sentinel.switch(port, epoch);
        }
    }

    /// Waits until the relay has acted on the present answer of each running sentinel.
    fn until_asked(&self) {
        for sentinel in self.sentinels.iter().filter(|sentinel| sentinel.is_running()) {
            // The first query may have begun earlier, and the third shows that the second has been processed.
            let goal = sentinel.query_count() + 3;
            wait_until("the relay asks", || {
                sentinel.announce();
                sentinel.query_count() >= goal
            });
        }
    }
}

fn with_timeouts(stream: TcpStream) -> TcpStream {
    stream.set_read_timeout(Some(TIMEOUT)).expect("a socket option");
    stream.set_write_timeout(Some(TIMEOUT)).expect("a socket option");
    stream
}

#[track_caller]
fn assert_copied(sender: &mut TcpStream, receiver: &mut TcpStream) {
    sender.write_all(b"sample").expect("a write");
    let mut received = [0; 6];
    receiver.read_exact(&mut received).expect("a read");
    assert_eq!(&received, b"sample");
}

/// Reads until the peer closes or resets the connection.
#[track_caller]
fn rest(stream: &mut TcpStream) -> Vec<u8> {
    let mut bytes = Vec::new();
    if let Err(error) = stream.read_to_end(&mut bytes) {
        assert_eq!(error.kind(), ErrorKind::ConnectionReset);
    }
    bytes
}
