//! New client connections: accepting them, their TLS handshakes and their admission.

use std::io;
use std::time::Duration;

use mio::{Interest, Token};

use super::MainLoop;
use super::connection::{Connection, Peer, Socket, is_loopback};
use super::listener::{Kind, Stream};
use crate::base::disk::reason;
use crate::base::link::concerns_one_connection;
use crate::base::log;
use crate::node::NewConnection;
use crate::reactor::tls::stream::TlsStream;
use crate::reactor::{descriptors, tls};
use crate::server::{ClientId, ClientIndex, permission};

/// Microseconds after which an unfinished handshake is given up.
const HANDSHAKE_US: u64 = 10_000_000;

impl MainLoop {
    pub(super) fn accept(&mut self) {
        let config = &self.node.server.config;
        let mut plain_left = config.max_new_connections_per_cycle.max(1);
        let mut tls_left = config.max_new_tls_connections_per_cycle.max(1);
        // The poll does not report a connection again after accepting it has failed.
        let had_failed = self.accept_failed.take().is_some();
        let changes = self.changes.clone();
        for listener in &changes.borrow().listeners {
            loop {
                let left = if listener.kind() == Kind::Tls { &mut tls_left } else { &mut plain_left };
                if *left == 0 {
                    self.unaccepted = true;
                    break;
                }
                match listener.accept() {
                    Ok(stream) => {
                        *left -= 1;
                        self.add_connection(stream);
                    }
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                    Err(error) if concerns_one_connection(&error) => *left -= 1,
                    Err(error) => {
                        if !had_failed {
                            log::warning(&format!("Accepting client connection: {}", reason(&error)));
                        }
                        self.accept_failed = Some(self.node.server.now.mono.0);
                        break;
                    }
                }
            }
        }
    }

    fn add_connection(&mut self, stream: Stream) {
        use std::os::fd::AsRawFd;
        let is_tls = matches!(stream, Stream::Tls(..));
        let (mut socket, connection) = match stream {
            Stream::Bus(stream, addr) => return self.accept_link(stream, addr, self.config().tls_cluster),
            Stream::Tcp(stream, addr) | Stream::Tls(stream, addr) => {
                // Replies are sent without waiting for more bytes. If this fails, the connection works with higher
                // latency.
                let _ = stream.set_nodelay(true);
                let keepalive = self.node.server.config.tcp_keepalive;
                if keepalive > 0 {
                    let time = Duration::from_secs(keepalive as u64);
                    let probes = socket2::TcpKeepalive::new()
                        .with_time(time)
                        .with_interval((time / 3).max(Duration::from_secs(1)))
                        .with_retries(3);
                    let _ = socket2::SockRef::from(&stream).set_tcp_keepalive(&probes);
                }
                let laddr = stream.local_addr().map(|addr| addr.to_string()).unwrap_or_default();
                let connection = NewConnection {
                    addr: addr.to_string(),
                    laddr,
                    fd: i64::from(stream.as_raw_fd()),
                    is_unix: false,
                    is_loopback: is_loopback(addr),
                    is_handshaking: is_tls,
                };
                let socket = match (is_tls, &self.tls) {
                    (false, _) => Socket::Tcp(stream),
                    (true, None) => return,
                    (true, Some(tls)) => match TlsStream::accept(stream, tls.clone()) {
                        Ok(stream) => Socket::Tls(Box::new(stream)),
                        Err(error) => {
                            return log::warning(&format!("Accepting client connection: {error}"));
                        }
                    },
                };
                (socket, connection)
            }
            Stream::Unix(stream, path) => {
                let connection = NewConnection {
                    addr: format!("{path}:0"),
                    laddr: format!("{path}:0"),
                    fd: i64::from(stream.as_raw_fd()),
                    is_unix: true,
                    is_loopback: true,
                    is_handshaking: false,
                };
                (Socket::Unix(stream), connection)
            }
        };
        let accepted = if descriptors::admits_client(&self.node.server, self.links.count()) {
            self.node.accept(connection)
        } else {
            self.node.server.stats.rejected_connections += 1;
            let links = if self.node.server.cluster.is_some() { " + cluster connections" } else { "" };
            Err(format!("-ERR max number of clients{links} reached\r\n"))
        };
        let (client, index) = match accepted {
            Ok(added) => added,
            Err(line) => {
                // The connection is closed whether or not the client gets the line. Before a TLS handshake it cannot be
                // sent.
                let _ = socket.write_vectored(&[io::IoSlice::new(line.as_bytes())]);
                return;
            }
        };
        if self.io.is_active() {
            self.add_remote(index, Connection::new(socket, client));
        } else {
            self.add_local(index, Connection::new(socket, client));
        }
        if is_tls {
            self.handshakes.push_back((self.node.server.now.mono.0 + HANDSHAKE_US, index, client));
        }
    }

    /// Serves a connection on the main thread.
    pub(super) fn add_local(&mut self, index: ClientIndex, mut connection: Connection) {
        if let Err(error) =
            self.poll.registry().register(connection.socket.source(), Token(index.as_usize()), Interest::READABLE)
        {
            log::warning(&format!("Error registering fd event for the new client: {}", reason(&error)));
            return self.node.disconnect(connection.client);
        }
        if self.connections.len() <= index.as_usize() {
            self.connections.resize_with(index.as_usize() + 1, || None);
        }
        self.connections[index.as_usize()] = Some(connection);
    }

    /// Continues a TLS handshake. True if it is complete and the client is admitted.
    #[cold]
    pub(super) fn advance_handshake(&mut self, index: ClientIndex) -> bool {
        if self.handshakes_left == 0 {
            self.read_later(index);
            return false;
        }
        self.handshakes_left -= 1;
        let Some(Some(connection)) = self.connections.get_mut(index.as_usize()) else { return false };
        let id = connection.client;
        match connection.socket.handshake() {
            Ok(peer) => {
                let Err(line) = self.admit_tls_client(id, &peer) else { return true };
                if let Some(connection) = &mut self.connections[index.as_usize()] {
                    let _ = connection.socket.write_vectored(&[io::IoSlice::new(line.as_bytes())]);
                }
                self.close(index, id);
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.watch_own_bytes(index),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => self.read_later(index),
            Err(error) => self.give_up_handshake(index, id, &error.to_string()),
        }
        false
    }

    /// Applies protected mode, and logs the client in as the user that its certificate names.
    ///
    /// # Errors
    /// The line to send before closing the connection.
    pub(super) fn admit_tls_client(&mut self, id: ClientId, peer: &Peer) -> Result<(), String> {
        self.node.admit(peer.is_local)?;
        let field = self.node.server.config.tls_auth_clients_user;
        if let Some(names) = peer.certificate.as_ref().and_then(|certificate| tls::user_names(field, certificate)) {
            permission::log_in_by_certificate(&mut self.node.server, id, &names);
        }
        Ok(())
    }

    pub(super) fn give_up_handshake(&mut self, index: ClientIndex, id: ClientId, why: &str) {
        if let Some(client) = self.node.server.clients.at(index) {
            let (addr, laddr) = (&client.addr, &client.laddr);
            log::verbose(&format!("Error accepting a client connection: {why} (addr={addr} laddr={laddr})"));
        }
        self.close(index, id);
    }

    /// Closes connections whose handshake takes too long.
    pub(super) fn end_late_handshakes(&mut self, now: u64) {
        while let Some(&(deadline, index, id)) = self.handshakes.front() {
            let of_same = |connection: &&Connection| connection.client == id;
            let socket = self
                .connections
                .get(index.as_usize())
                .and_then(Option::as_ref)
                .filter(of_same)
                .map(|found| &found.socket);
            let goes_on = socket.is_some_and(Socket::is_handshaking) || self.io.is_handshaking(index, id);
            if goes_on && now < deadline {
                return;
            }
            self.handshakes.pop_front();
            if goes_on {
                self.give_up_handshake(index, id, "the handshake timed out");
            }
        }
    }
}
