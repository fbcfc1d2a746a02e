//! New client connections: accepting and admitting them.

use std::io;

use mio::{Interest, Token};

use super::MainLoop;
use super::connection::{Connection, Socket, is_loopback};
use super::listener::{self, Kind, Stream};
use crate::base::disk::reason;
use crate::base::{Account, concerns_one_connection, log};
use crate::node::NewConnection;
use crate::state::ClientIndex;
use crate::tls::stream::TlsStream;
use crate::{descriptors, sys};

/// Under overload, accepting connections gets about `1 / OVERLOAD_DIVISOR` of a turn. Reading and closing those
/// connections costs a further three times as much.
const OVERLOAD_DIVISOR: u64 = 16;
/// Replaces `OVERLOAD_DIVISOR` while clients time out, which gives accepting a smaller share. Such clients reconnect,
/// so accepting them faster only causes more timeouts.
const TIMEOUT_DIVISOR: u64 = 96;

impl MainLoop {
    /// Accepts at least one connection from each listener, so that a flood on one address does not block the others.
    pub(super) fn accept(&mut self, turn_start_us: u64) {
        let now_us = self.clock.mono_us();
        let is_shedding = self.node.is_shedding_load();
        // After a failed accept, the poll does not report the waiting connection again, so the event loop must retry by
        // itself.
        let had_failed = self.accept_failed.take().is_some();
        let changes = self.changes.clone();
        for listener in &changes.borrow().listeners {
            let deadline_us = is_shedding.then(|| now_us + (now_us - turn_start_us) / self.divisor(listener.kind()));
            let mut is_behind = false;
            let count_max = match listener.kind() {
                Kind::Tls => self.config().max_new_tls_connections_per_cycle,
                _ => self.config().max_new_connections_per_cycle,
            };
            for count in 0.. {
                if count > 0 && (count >= count_max || deadline_us.is_some_and(|at| self.clock.mono_us() >= at)) {
                    self.unaccepted = true;
                    is_behind = deadline_us.is_some();
                    break;
                }
                self.departed.close_one();
                match listener.accept() {
                    Ok(stream) => self.add_connection(stream),
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                    Err(error) if concerns_one_connection(&error) => {}
                    Err(error) => {
                        if !had_failed {
                            log::warning(&format!("Accepting client connection: {}", reason(&error)));
                        }
                        self.accept_failed = Some(self.node.server.now.mono.0);
                        break;
                    }
                }
            }
            self.syn_filter.update(now_us, listener, is_behind, &self.node.server.config.priority_subnets);
        }
    }

    /// Under overload, a listener of this kind gets `1 / divisor` of a turn. `TIMEOUT_DIVISOR` applies only to
    /// listeners on which `priority-subnets` keeps the listen queue short for operators.
    fn divisor(&self, kind: Kind) -> u64 {
        let is_reserved = matches!(kind, Kind::Tcp | Kind::Tls) && !self.config().priority_subnets.networks.is_empty();
        if is_reserved && self.node.server.overload.users.has_timeouts(self.node.server.now.mono) {
            TIMEOUT_DIVISOR
        } else {
            OVERLOAD_DIVISOR
        }
    }

    fn add_connection(&mut self, stream: Stream) {
        use std::os::fd::AsRawFd;
        let is_tls = matches!(stream, Stream::Tls(..));
        let (mut socket, connection) = match stream {
            Stream::Bus(stream, addr) => return self.accept_link(stream, addr, self.config().tls_cluster),
            Stream::Tcp(stream, addr) | Stream::Tls(stream, addr) => {
                if !sys::INHERITS_TCP_OPTIONS || self.config().mptcp {
                    listener::set_client_options(&socket2::SockRef::from(&stream), self.config());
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
                        Ok(stream) => {
                            let ledger = self.node.server.keyspace.ledger();
                            Socket::Tls(Box::new(stream.charged_to(ledger, Account::ClientOutput)))
                        }
                        Err(error) => {
                            log::warning(&format!("Accepting client connection: {error}"));
                            return;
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
        let has_priority = connection.has_priority(self.config());
        let accepted = if descriptors::admits_client(&self.node.server, self.links.count(), has_priority) {
            self.node.accept(connection)
        } else {
            self.node.server.stats.rejected_connections += 1;
            let links = if self.node.server.cluster.is_some() { " + cluster connections" } else { "" };
            Err(format!("-ERR max number of clients{links} reached\r\n"))
        };
        let (client, index) = match accepted {
            Ok(added) => added,
            Err(line) => {
                // A write error is ignored: the connection is closed whether or not the client gets the error line. The
                // line cannot be sent before a TLS handshake.
                let _ = socket.write_vectored(&[io::IoSlice::new(line.as_bytes())]);
                return;
            }
        };
        let connection = Connection { has_priority, ..Connection::new(socket, client) };
        if self.io.is_active() {
            self.add_remote(index, connection);
        } else {
            self.add_local(index, connection);
        }
        if is_tls {
            self.handshakes.add(self.node.server.now.mono.0, index, client);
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
}
