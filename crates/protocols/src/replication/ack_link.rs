//! A replica's second connection to its master, which carries its acknowledgements, the master's access hints, and its
//! heartbeats under `sync-replication`. A cluster replica always opens it; any other does so at its master's request.
//!
//! A socket that is closed with unread input sends a reset and discards its unsent output. An acknowledgement on the
//! replication link would thus destroy the clean EOF by which a replica knows that it has the last writes of a dead
//! master. Without this link, acknowledgements use the replication link, and a failover may have to wait for the node
//! timeout.
//!
//! ```text
//! closed ──> connecting ──> handshake ── all replies are `+OK` ──> ready ── it closes ──> quiet ──> closed
//! ```

use crate::base::number::parse_u64;
use crate::base::{LinkId, MonoTime, Table};

use super::master_link::{Greeting, login, write_request};
use super::sync_replication::wire::{Heartbeat, MESSAGE_BYTES_MAX};

/// After this link closes, no acknowledgement is sent for this many microseconds, because the master may have died.
const QUIET_US: u64 = 250_000;
const RETRY_US: u64 = 1_000_000;

#[derive(Debug, Default)]
pub struct AckLink {
    pub link: Option<LinkId>,
    /// The number of outstanding handshake replies; None before the handshake is sent.
    replies_left: Option<usize>,
    /// The buffered start of an incomplete message.
    received: Vec<u8>,
    access_hints: Vec<Vec<u8>>,
    /// Has the master asked for this link?
    pub is_requested: bool,
    quiet_until: MonoTime,
    retry_at: MonoTime,
}

impl AckLink {
    /// May a connection attempt start now?
    pub fn is_due(&self, now: MonoTime) -> bool {
        self.link.is_none() && now >= self.retry_at
    }

    /// Handles the opening of the link, and returns the handshake requests to send.
    pub fn handle_opened(&mut self, greeting: &Greeting) -> Vec<u8> {
        let mut out = Vec::new();
        let login = login(greeting);
        if let Some(argv) = &login {
            write_request(&mut out, argv);
        }
        // The master finds this replica's replication link by the token, which was sent on that link too.
        let token = &greeting.introduction.stream_token;
        write_request(&mut out, &[b"REPLCONF", b"ack-for", token.as_bytes()]);
        self.replies_left = Some(1 + usize::from(login.is_some()));
        out
    }

    /// Consumes the handshake's `+OK` replies, stores access hints for `take_access_hints`, and returns the heartbeats.
    /// None on a protocol error: the master has sent anything else, or a message that is too long.
    pub fn handle_received(&mut self, bytes: &[u8]) -> Option<Vec<Heartbeat>> {
        let mut heartbeats = Vec::new();
        // An incomplete line is not searched again for each of its fragments. A buffered bulk string (`$`) is always
        // checked, because its length determines its end.
        let may_be_complete = self.received.first() == Some(&b'$') || bytes.contains(&b'\n');
        self.received.extend_from_slice(bytes);
        let mut rest = &self.received[..];
        while may_be_complete && let Some(end) = memchr::memchr(b'\n', rest) {
            let line = rest[..end].trim_ascii_end();
            let mut after = &rest[end + 1..];
            // The master must send nothing before the handshake.
            let replies_left = self.replies_left?;
            if replies_left > 0 {
                if line != b"+OK" {
                    return None;
                }
                self.replies_left = Some(replies_left - 1);
            } else if let Some(digits) = line.strip_prefix(b"$") {
                let len = usize::try_from(parse_u64(digits)?).ok()?;
                if len >= MESSAGE_BYTES_MAX {
                    return None;
                }
                // An incomplete bulk string stays in the buffer, with its header.
                let Some(bulk) = after.get(..len + "\r\n".len()) else { break };
                self.access_hints.push(bulk[..len].to_vec());
                after = &after[bulk.len()..];
            } else {
                heartbeats.push(Heartbeat::parse(line)?);
            }
            rest = after;
        }
        self.received.drain(..self.received.len() - rest.len());
        self.received.shrink_if_sparse();
        (self.received.len() <= MESSAGE_BYTES_MAX).then_some(heartbeats)
    }

    /// The batches of access hints that `handle_received` has found. They identify the keys in use on the master, so
    /// that this replica does not evict them after a promotion.
    pub fn take_access_hints(&mut self) -> Vec<Vec<u8>> {
        std::mem::take(&mut self.access_hints)
    }

    /// Resets the state and schedules a retry. If the link was ready, acknowledgements pause for `QUIET_US`.
    pub fn handle_closed(&mut self, now: MonoTime) {
        let quiet_until = if self.is_ready() { now.plus_us(QUIET_US) } else { self.quiet_until };
        *self = AckLink { quiet_until, retry_at: now.plus_us(RETRY_US), ..AckLink::default() };
    }

    /// The link on which to send an acknowledgement now: the acknowledgement link once its handshake is complete, or
    /// else the replication link `stream`. None during the `QUIET_US` after the acknowledgement link has closed.
    pub fn route(&self, now: MonoTime, stream: Option<LinkId>) -> Option<LinkId> {
        if self.is_ready() {
            return self.link;
        }
        if now < self.quiet_until { None } else { stream }
    }

    fn is_ready(&self) -> bool {
        self.replies_left == Some(0)
    }
}
