//! Lets the rest of a long argument accumulate in its socket (`SO_RCVLOWAT`), so that receiving it needs one wake-up
//! and few reads.
//!
//! The low watermark never exceeds the bytes that the client has announced, and an EOF or error is reported regardless
//! of it. The watermark expires after a while, because a slow client whose bytes wait in the kernel would otherwise
//! appear idle.

use std::collections::VecDeque;
use std::os::fd::AsFd;

use super::MainLoop;
use super::connection::{Connection, ReadEnd, Socket};
use crate::base::Table;
use crate::state::{ClientId, ClientIndex};
use crate::sys;

/// Below this size, the wake-ups saved are not worth two system calls.
const BYTES_MIN: usize = 64 * 1024;
const BYTES_MAX: usize = 1024 * 1024;
const LIFETIME_US: u64 = 100_000;

/// The low watermark of one connection.
#[derive(Default)]
pub(crate) struct Watermark {
    is_set: bool,
    /// Whether the watermark has expired. The rest of the current argument is then read as it arrives.
    has_expired: bool,
    /// Distinguishes this watermark from the connection's earlier ones.
    serial: u16,
}

/// The expiry of each watermark that was set within the last `LIFETIME_US`, oldest first.
#[derive(Default)]
pub(super) struct Watermarks(VecDeque<Expiry>);

struct Expiry {
    at_us: u64,
    index: ClientIndex,
    client: ClientId,
    serial: u16,
}

impl Watermarks {
    /// Adjusts a connection's watermark after a read. `missing` is the number of bytes of a long argument that are
    /// still to arrive.
    pub(super) fn adjust(
        &mut self,
        now_us: u64,
        index: ClientIndex,
        connection: &mut Connection,
        missing: usize,
        end: ReadEnd,
    ) {
        if missing == 0 {
            connection.watermark.has_expired = false;
        } else if end != ReadEnd::Drained {
            return;
        }
        if missing < BYTES_MIN || connection.watermark.has_expired {
            return clear(connection);
        }
        if set(&connection.socket, missing.min(BYTES_MAX)) {
            let serial = connection.watermark.serial.wrapping_add(1);
            connection.watermark = Watermark { is_set: true, has_expired: false, serial };
            self.0.push_back(Expiry { at_us: now_us + LIFETIME_US, index, client: connection.client, serial });
        }
    }

    /// Releases the unused capacity of the queue, and returns its memory.
    pub(super) fn shrink_queue(&mut self) -> usize {
        self.0.shrink_if_sparse()
    }
}

impl MainLoop {
    /// Removes the watermarks that have expired, and reads their connections, whose awaited bytes have not arrived in
    /// time.
    pub(super) fn expire_watermarks(&mut self, now_us: u64) {
        while let Some(expiry) = self.watermarks.0.pop_front_if(|expiry| expiry.at_us <= now_us) {
            if let Some(Some(connection)) = self.connections.get_mut(expiry.index.as_usize())
                && connection.client == expiry.client
                && connection.watermark.is_set
                && connection.watermark.serial == expiry.serial
            {
                clear(connection);
                connection.watermark.has_expired = true;
                self.read_later(expiry.index);
            }
        }
    }
}

fn clear(connection: &mut Connection) {
    if std::mem::take(&mut connection.watermark.is_set) {
        set(&connection.socket, 1);
    }
}

/// Sets a socket's low watermark. Returns false if the socket does not support one: a TLS stream reads whole records,
/// and Linux ignores the option on Unix sockets.
fn set(socket: &Socket, bytes: usize) -> bool {
    matches!(socket, Socket::Tcp(stream) if sys::set_low_watermark(stream.as_fd(), bytes))
}
