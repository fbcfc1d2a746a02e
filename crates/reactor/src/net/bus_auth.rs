//! Attaches bus authentication (`reactor/bus_auth.rs`) to the sockets of links, and applies changed directives to open links.

use std::io::{self, ErrorKind, IoSlice, Read};

use crate::base::{LinkEnd, LinkOwner, Table, log};
use crate::config::Config;

use super::MainLoop;
use super::connection::Socket;
use super::line::Line;
use crate::bus_auth::{Nonce, Policy, RECORD_BYTES_MAX, Session};

/// The interval, in microseconds, at which the unauthenticated links are counted for INFO.
const COUNT_US: u64 = 100_000;

/// The event loop's state of bus authentication.
pub(super) struct BusAuth {
    /// The authentication policy that all open links comply with.
    policy: Policy,
    next_count_us: u64,
}

impl BusAuth {
    pub(super) fn new(config: &Config) -> BusAuth {
        BusAuth { policy: Policy::of(config), next_count_us: 0 }
    }
}

impl MainLoop {
    /// Creates the authentication layer for a new link.
    pub(super) fn auth_layer(
        &mut self,
        owner: LinkOwner,
        start: fn(Policy, Nonce) -> Session,
    ) -> io::Result<AuthLayer> {
        let policy = Policy::of(&self.node.server.config);
        if owner != LinkOwner::Bus || !policy.is_active() {
            return Ok(AuthLayer(None));
        }
        let mut nonce = Nonce::default();
        self.node.server.host.fill_secret(&mut nonce)?;
        Ok(AuthLayer(Some(Box::new(start(policy, nonce)))))
    }

    /// After a change of the directives, closes the bus links that are not authenticated by a current secret; the
    /// cluster then reconnects under the new policy. If the directives have not changed, only counts such links for
    /// INFO.
    pub(super) fn apply_bus_policy(&mut self, now_us: u64) {
        let auth = &mut self.bus_auth;
        let config = &self.node.server.config;
        let has_changed = !auth.policy.matches(config);
        let is_count_due = auth.policy.is_active() && now_us >= auth.next_count_us;
        if !has_changed && !is_count_due {
            return;
        }
        auth.policy = Policy::of(config);
        auth.next_count_us = now_us + COUNT_US;
        let mut unauthenticated = Vec::new();
        for (index, line, is_connected) in self.links.bus_lines() {
            let is_authenticated =
                line.lock().auth.0.as_ref().is_some_and(|own| own.is_authenticated_under(&auth.policy));
            if !is_authenticated && (is_connected || has_changed) {
                unauthenticated.push(index);
            }
        }
        self.node.server.stats.cluster_bus_unauthenticated_links = unauthenticated.len() as u64;
        if has_changed {
            for index in unauthenticated {
                self.close_broken_link(index, LinkEnd::Lost);
            }
        }
    }

    /// Counts and logs a link that is closed because its authentication failed.
    pub(super) fn report_auth_failure(&mut self, line: &mut Line) {
        let Some(error) = line.auth.0.as_ref().and_then(|session| session.error()) else { return };
        self.node.server.stats.cluster_bus_auth_failures += 1;
        let peer = match &mut line.socket {
            Socket::Tcp(stream) => stream.peer_addr().ok(),
            Socket::Tls(stream) => stream.stream().peer_addr().ok(),
            Socket::Unix(_) => None,
        };
        let peer = peer.map_or_else(|| "a disconnected peer".to_owned(), |peer| peer.to_string());
        log::warning(&format!("Closing the cluster bus link with {peer}: {error}"));
    }
}

/// Reads and writes a socket through a session, or directly if the link has none.
#[derive(Default)]
pub(super) struct AuthLayer(Option<Box<Session>>);

impl AuthLayer {
    /// Reads the socket at most once. The error `Interrupted` means that the read has produced no plaintext yet.
    pub(super) fn read(&mut self, socket: &mut Socket, buf: &mut [u8]) -> io::Result<usize> {
        let Some(session) = &mut self.0 else { return socket.read(buf) };
        if session.plaintext.is_empty() && session.error().is_none() {
            match socket.read(buf)? {
                // A rejected handshake must not look like the clean EOF of a process that has exited.
                0 if session.is_handshaking() => return Err(ErrorKind::ConnectionAborted.into()),
                0 => return Ok(0),
                count => session.handle_received(&buf[..count]),
            }
        }
        match session.plaintext.read(buf)? {
            0 if session.error().is_some() => Err(ErrorKind::PermissionDenied.into()),
            0 => Err(ErrorKind::Interrupted.into()),
            count => Ok(count),
        }
    }

    /// Accepts at most one record, and only once the previous one is fully written to the socket. The remaining bytes
    /// stay in the link's queue, where `cluster-link-sendbuf-limit` counts them.
    pub(super) fn write_vectored(&mut self, socket: &mut Socket, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        let Some(session) = &mut self.0 else { return socket.write_vectored(slices) };
        let mut record = Vec::new();
        for slice in slices {
            record.extend_from_slice(&slice[..slice.len().min(RECORD_BYTES_MAX - record.len())]);
        }
        if !session.outgoing.is_empty() || !session.send(&record) {
            return Err(ErrorKind::WouldBlock.into());
        }
        match self.flush(socket) {
            Err(error) if error.kind() != ErrorKind::WouldBlock => Err(error),
            _ => Ok(record.len()),
        }
    }

    /// Sends the bytes that the session and the socket's TLS layer hold.
    pub(super) fn flush(&mut self, socket: &mut Socket) -> io::Result<()> {
        socket.flush()?;
        let Some(session) = &mut self.0 else { return Ok(()) };
        while !session.outgoing.is_empty() {
            match socket.write_vectored(&[IoSlice::new(session.outgoing.make_contiguous())]) {
                Ok(0) => return Err(ErrorKind::WouldBlock.into()),
                Ok(count) => drop(session.outgoing.drain(..count)),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Releases the unused capacity of the session's buffers, and returns their memory.
    pub(super) fn shrink_buffers(&mut self) -> usize {
        let Some(session) = &mut self.0 else { return 0 };
        session.outgoing.shrink_if_sparse() + session.plaintext.shrink_if_sparse()
    }

    /// Does the session hold bytes for the socket?
    pub(super) fn wants_write(&self) -> bool {
        self.0.as_ref().is_some_and(|session| !session.outgoing.is_empty())
    }
}
