//! The sockets of clients that have disconnected. Closing a socket costs several times as much as removing its client,
//! so they are closed in slices, and no request waits behind thousands of them.

use std::collections::VecDeque;
use std::os::fd::OwnedFd;

use super::connection::Connection;

/// The number of sockets that an ordinary turn closes.
pub(super) const CLOSED_PER_TURN: usize = 8;

/// Sockets that no poll watches and no client owns. Each new connection closes one, so that the queue does not keep
/// descriptors from new clients.
///
/// The queue holds no TLS sessions: without a client to account for them, they would count as data and evict keys.
#[derive(Default)]
pub(super) struct Departed(VecDeque<OwnedFd>);

impl Departed {
    /// Closes a deregistered connection: later if its peer has closed already, otherwise now.
    pub(super) fn close(&mut self, connection: Connection) {
        // A reset is evidence for a replica, and must precede the next reply to any client.
        if connection.ended && !connection.resets_on_close {
            self.0.push_back(connection.socket.into_descriptor());
        }
    }

    /// Frees a descriptor for a new connection.
    pub(super) fn close_one(&mut self) {
        self.0.pop_front();
        if self.0.is_empty() {
            self.0.shrink_to(CLOSED_PER_TURN);
        }
    }

    pub(super) fn close_slice(&mut self, count_max: usize) {
        for _ in 0..self.0.len().min(count_max) {
            self.close_one();
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}
