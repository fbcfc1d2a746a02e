//! The working memory of one client, and the sum over all clients.

use super::{Client, ClientFlags};

/// Few sockets hold more of an upload.
const SOCKET_UPLOAD_MAX: usize = 4 << 20;
/// An estimate of a connection's memory outside `Client`: its addresses and table entries.
const CONNECTION_BYTES: usize = 256;
/// The estimated memory of a TLS session without its buffers, which the reactor charges as they change.
const TLS_SESSION_BYTES: usize = 8 * 1024;
/// The estimated memory of a watched key without its name, here and in the table of all watches.
const WATCH_BYTES: usize = 256;
/// The estimated memory of a client's entry in the scheduler.
const QUEUED_BYTES: usize = 256;
/// The cap on the bytes that one client's not yet serialized replies add to `ClientUsage::unread`. It keeps sums from
/// overflowing.
const UNWRITTEN_MAX: u64 = 1 << 30;

/// The working memory of clients in bytes, by purpose.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClientUsage {
    /// The connection itself.
    pub(crate) connection: usize,
    /// Unexecuted requests, including a queued transaction.
    pub input: usize,
    /// The part of `input` that needs more data before it can execute: a partially received request, and a queued
    /// transaction.
    pub(crate) unfinished: usize,
    /// The bytes that could wait in the socket if the client repeated its largest upload. They take no memory yet.
    pub(crate) socket_upload: usize,
    /// The part of `input` that waits in the scheduler.
    pub queued: usize,
    /// The memory of unsent replies, excluding shared strings.
    pub(crate) replies: usize,
    /// The memory of unsent push messages, excluding shared strings.
    pub(crate) pushes: usize,
    /// The output of a replica or another node.
    pub(crate) peer: usize,
    /// The length of the unsent replies, which bounds the memory that they may retain.
    pub(crate) unread: usize,
}

impl ClientUsage {
    /// Is any output counted?
    #[inline]
    pub fn has_output(&self) -> bool {
        self.replies | self.pushes | self.peer > 0
    }

    /// Replaces one client's part of this sum.
    #[inline]
    pub(super) fn replace(&mut self, old: &ClientUsage, new: &ClientUsage) {
        self.connection = self.connection + new.connection - old.connection;
        self.input = self.input + new.input - old.input;
        self.unfinished = self.unfinished + new.unfinished - old.unfinished;
        self.socket_upload = self.socket_upload + new.socket_upload - old.socket_upload;
        self.queued = self.queued + new.queued - old.queued;
        self.replies = self.replies + new.replies - old.replies;
        self.pushes = self.pushes + new.pushes - old.pushes;
        self.peer = self.peer + new.peer - old.peer;
        self.unread = self.unread + new.unread - old.unread;
    }
}

impl Client {
    /// Bytes of replies and pushes that wait for this client to read, whether or not they are serialized yet.
    #[inline]
    pub(crate) fn unread_bytes(&self) -> usize {
        self.sendable() + self.out.unwritten_bytes_min().min(UNWRITTEN_MAX) as usize
    }

    /// Returns `usage` with the output fields recomputed. Buffers held by an I/O thread are accounted for separately.
    #[inline(always)]
    pub(super) fn measure_output(&mut self, usage: ClientUsage) -> ClientUsage {
        let bytes = self.out.owned_bytes();
        if self.flags.has(ClientFlags::PEER) {
            return ClientUsage { replies: 0, pushes: 0, peer: bytes, unread: 0, ..usage };
        }
        let pushes = if self.unread_pushes == 0 { 0 } else { self.share_of_pushes(bytes) };
        let unread = self.unread_bytes().saturating_sub(self.unread_pushes);
        ClientUsage { replies: bytes - pushes, pushes, peer: 0, unread, ..usage }
    }

    /// The output does not record which of its bytes are pushes, so its memory is divided in proportion.
    #[inline(never)]
    fn share_of_pushes(&mut self, bytes: usize) -> usize {
        self.unread_pushes = self.unread_pushes.min(self.out.len());
        (bytes as u128 * self.unread_pushes as u128 / self.out.len().max(1) as u128) as usize
    }

    #[inline]
    pub fn transport_bytes(&self) -> usize {
        let tls = if self.flags.has(ClientFlags::TLS) { TLS_SESSION_BYTES } else { 0 };
        CONNECTION_BYTES + tls
    }

    /// Recomputes the client's usage.
    pub(super) fn measure(&mut self) -> ClientUsage {
        let prefixes = self.tracking.as_ref().map_or(0, |options| options.prefix_bytes);
        let names = self.name.capacity() + self.lib_name.capacity() + self.lib_ver.capacity();
        let state = self.watched.len() * WATCH_BYTES + prefixes + names + self.fieldset_bytes();
        let connection = size_of::<Client>() + self.transport_bytes() + state;
        let multi = self.multi.as_ref().map_or(0, |multi| multi.allocated + multi.queue.capacity() * 32);
        let (input, waiting) = self.partial.as_ref().map_or((0, 0), |partial| {
            (self.query_capacity(), partial.buffer_capacity().saturating_sub(partial.parser.parsed()))
        });
        let queued = if self.queued.is_some() { QUEUED_BYTES + self.queued_bytes() } else { 0 };
        let unfinished = input - waiting + multi;
        let socket_upload = self.rare().map_or(0, |rare| rare.upload_bytes_max.min(SOCKET_UPLOAD_MAX));
        let executing = self.queued.as_ref().map_or(0, |queued| queued.executing_bytes);
        let input = input + multi + queued + executing;
        self.measure_output(ClientUsage {
            connection,
            input,
            unfinished,
            socket_upload,
            queued,
            ..ClientUsage::default()
        })
    }
}
