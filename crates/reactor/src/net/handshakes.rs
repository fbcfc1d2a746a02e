//! The TLS handshakes of clients. A handshake step that computes a signature can take a millisecond, so steps run after
//! a turn's replies have been sent, and get only a share of the time.

use std::collections::VecDeque;
use std::io;

use super::MainLoop;
use super::connection::{Connection, Peer};
use crate::base::{Table, log};
use crate::state::{ClientId, ClientIndex, audit, permission};
use crate::tls::failure::{FailureKind, HandshakeFailure};
use crate::{descriptors, tls};

/// The handshake timeout in microseconds. It is enforced only if connections are scarce.
const HANDSHAKE_US: u64 = 10_000_000;
/// After the first handshake step of a turn, further steps run for `1 / TURN_DIVISOR` of the time that the turn has
/// taken.
const TURN_DIVISOR: u64 = 4;
/// Under overload, handshakes pause for this multiple of the time that they have just used.
const OVERLOAD_PAUSE_FACTOR: u64 = 6;

#[derive(Default)]
pub(super) struct Handshakes {
    /// The handshake deadlines, earliest first. An entry may refer to a handshake that has already finished.
    deadlines: VecDeque<(u64, ClientIndex, ClientId)>,
    pub(super) ready: ReadyHandshakes<(ClientIndex, ClientId)>,
    paused_until_us: u64,
}

/// The connections whose handshake can continue. Those for which a signature has already been computed are served
/// first.
pub(super) struct ReadyHandshakes<T> {
    preferred: VecDeque<T>,
    new: VecDeque<T>,
}

impl Handshakes {
    pub(super) fn add(&mut self, now_us: u64, index: ClientIndex, client: ClientId) {
        self.deadlines.push_back((now_us + HANDSHAKE_US, index, client));
    }

    /// Releases the unused capacity of the queues, and returns their memory.
    pub(super) fn shrink_queues(&mut self) -> usize {
        self.deadlines.shrink_if_sparse() + self.ready.shrink_queues()
    }
}

impl<T> Default for ReadyHandshakes<T> {
    fn default() -> Self {
        ReadyHandshakes { preferred: VecDeque::new(), new: VecDeque::new() }
    }
}

impl<T> ReadyHandshakes<T> {
    pub(super) fn push(&mut self, connection: &mut Connection, name: T) {
        connection.more_to_read = true;
        let is_preferred = connection.has_priority || connection.socket.has_answered_hello();
        if is_preferred { &mut self.preferred } else { &mut self.new }.push_back(name);
    }

    pub(super) fn pop(&mut self) -> Option<T> {
        self.preferred.pop_front().or_else(|| self.new.pop_front())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.preferred.is_empty() && self.new.is_empty()
    }

    /// Releases the unused capacity of the queues, and returns their memory.
    pub(super) fn shrink_queues(&mut self) -> usize {
        self.preferred.shrink_if_sparse() + self.new.shrink_if_sparse()
    }
}

impl MainLoop {
    #[cold]
    pub(super) fn advance_handshakes(&mut self, turn_start_us: u64) {
        let start_us = self.clock.mono_us();
        let is_busy = self.node.is_shedding_load() && self.node.server.overload.users.has_runnable();
        if is_busy && start_us < self.handshakes.paused_until_us {
            return;
        }
        while let Some((index, id)) = self.handshakes.ready.pop() {
            self.advance_handshake(index, id);
            let spent_us = self.clock.mono_us() - start_us;
            self.handshakes.paused_until_us = start_us + spent_us * (1 + OVERLOAD_PAUSE_FACTOR);
            if spent_us >= (start_us - turn_start_us) / TURN_DIVISOR {
                return;
            }
        }
    }

    fn advance_handshake(&mut self, index: ClientIndex, id: ClientId) {
        let Some(connection) = self.connection(index, id) else { return };
        connection.more_to_read = false;
        match connection.handshake() {
            Ok(peer) => {
                let Err(line) = self.admit_tls_client(id, &peer) else { return self.read_later(index) };
                if let Some(connection) = self.connection(index, id) {
                    let _ = connection.socket.write_vectored(&[io::IoSlice::new(line.as_bytes())]);
                }
                self.close(index, id);
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.watch_own_bytes(index),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => self.read_later(index),
            Err(error) => {
                let failure = HandshakeFailure::new(&error, connection.socket.has_answered_hello());
                self.abort_handshake(index, id, &failure);
            }
        }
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
        } else if peer.certificate.is_some() {
            let has_succeeded = true;
            audit::note_handshake(&self.node.server, id, has_succeeded);
        }
        Ok(())
    }

    pub(super) fn abort_handshake(&mut self, index: ClientIndex, id: ClientId, failure: &HandshakeFailure) {
        if failure.kind == FailureKind::Certificate {
            let has_succeeded = false;
            audit::note_handshake(&self.node.server, id, has_succeeded);
        }
        if let Some(client) = self.node.server.clients.at(index) {
            let addr = &client.addr;
            let laddr = &client.laddr;
            let line = format!("Error accepting a client connection: {} (addr={addr} laddr={laddr})", failure.reason);
            if failure.kind == FailureKind::Probe {
                log::verbose(&line);
            } else {
                log::warning(&line);
            }
        }
        self.close(index, id);
    }

    /// Closes connections whose handshake takes too long, if they could prevent other clients from connecting.
    /// Otherwise a slow handshake is harmless, and its cause may be a long command on this server.
    pub(super) fn close_timed_out_handshakes(&mut self, now: u64) {
        while let Some(&(deadline, index, id)) = self.handshakes.deadlines.front() {
            let is_unfinished = self.connection(index, id).is_some_and(|connection| connection.socket.is_handshaking())
                || self.io.is_handshaking(index, id);
            if is_unfinished && now < deadline {
                return;
            }
            self.handshakes.deadlines.pop_front();
            let server = &self.node.server;
            let links = self.links.count();
            let is_nearly_full = (server.clients.len() + links) * 10 >= server.config.maxclients as usize * 9;
            if is_unfinished && (is_nearly_full || !descriptors::admits_client(server, links, false)) {
                self.abort_handshake(index, id, &HandshakeFailure::timeout());
            } else if is_unfinished {
                self.handshakes.add(now, index, id);
            }
        }
    }
}
