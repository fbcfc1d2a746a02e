//! Reading, writing and closing the client connections that the main thread serves.

use std::io;

use mio::Token;
use mio::event::Event;

use super::connection::{Connection, ReadEnd, Socket};
use super::io_threads::Address;
use super::{MainLoop, SLICES, WRITTEN_PER_TURN};
use crate::dispatch::backpressure;
use crate::node::{Read, ReadBatch};
use crate::resp::Output;
use crate::service::memory::uploads;
use crate::service::replication::master::skip_turn;
use crate::service::replication::{ReplicationContext, in_sync, master};
use crate::state::{ClientFlags, ClientId, ClientIndex};
use crate::storage::alloc;
use crate::sys::{freeze_receive_buffer, limit_unsent};
use crate::time_share;

/// The maximum number of output buffers kept in the pool for the next turn. The next constants are the largest capacity
/// of a pooled buffer and the capacity of a new one.
const POOL_MAX: usize = 256;
const POOL_BUFFER_MAX: usize = 64 * 1024;
const POOL_BUFFER_FIRST: usize = 1024;
/// A buffer is pooled only while its capacity, multiplied by the number of buffers in the pool, is below this many
/// bytes.
const POOL_BYTES: usize = 1 << 20;
/// In each turn, one client may be sent this much in a single write if that completes its output. It fits a value of 1
/// MiB and its header.
const WHOLE_OUTPUT_MAX: usize = 1024 * 1024 + REMAINDER_MAX;
/// A remainder of at most this many bytes beyond the per-turn limit is written too, because it is not worth a separate
/// write.
pub(super) const REMAINDER_MAX: usize = 4096;
/// Enough I/O slices for a shared value, its header and its trailing CRLF.
const FEW_SLICES: usize = 4;
/// If at least this many clients have pending output, replies are written before published messages.
const FAN_OUT_MIN: usize = 32;
/// The limit on unsent bytes in a paused client's socket. By default the kernel buffers up to 4 MB, and charges them to
/// the container.
const PAUSED_UNSENT_MAX: i32 = 128 * 1024;
/// After a failed write, a client with one of these flags is closed without reading the rest of its requests.
pub(super) const NOT_DRAINED: ClientFlags = ClientFlags::PEER.or(ClientFlags::CLOSING).or(ClientFlags::EOF);

impl MainLoop {
    pub(super) fn handle_event(&mut self, index: ClientIndex, event: &Event) {
        let ended = event.is_read_closed() || event.is_error();
        if ended && let Some(Some(connection)) = self.connections.get_mut(index.as_usize()) {
            connection.ended = true;
        }
        // Only schedule the write: the output may hold replies to this turn's writes, which must reach the AOF and the
        // replicas first.
        if event.is_writable() {
            self.node.server.schedule_write(index);
        }
        let was_read = |connection: &Connection| connection.last_pending_read_turn == self.turns;
        if ended
            || event.is_readable()
                && !self.connections.get(index.as_usize()).and_then(Option::as_ref).is_some_and(was_read)
        {
            // Closing a connection takes time that `seems_turn_spent` does not account for, so read the clock with
            // `is_turn_spent` if the peer has closed.
            let is_spent = if ended { self.node.is_turn_spent() } else { self.node.seems_turn_spent() };
            if is_spent || self.last_spent_turn == self.turns {
                self.read_later(index);
            } else {
                self.read(index);
            }
        }
    }

    /// Reads each connection in `unread` once, as far as the turn's time allows.
    pub(super) fn read_pending(&mut self) {
        if !self.execute_gathered() {
            return;
        }
        for _ in 0..self.unread.len() {
            let Some((index, client, _)) = self.unread.pop_front() else { return };
            if let Some(Some(connection)) = self.connections.get_mut(index.as_usize())
                && connection.client == client
            {
                connection.more_to_read = false;
                connection.last_pending_read_turn = self.turns;
                self.read(index);
            }
            if self.node.is_turn_spent() {
                self.last_spent_turn = self.turns;
                return;
            }
        }
    }

    /// Adds a connection to `unread`, so that it is read without a new event.
    pub(super) fn read_later(&mut self, index: ClientIndex) {
        if let Some(Some(connection)) = self.connections.get_mut(index.as_usize())
            && !connection.more_to_read
        {
            connection.more_to_read = true;
            self.unread.push_back((index, connection.client, self.node.server.now.mono));
        }
    }

    /// Resumes reading the connections that `Node::pause_reading` has paused.
    pub(super) fn resume_reading(&mut self) {
        while let Some((index, id)) = self.node.poll_readable() {
            if self.connection(index, id).is_some() {
                self.read_later(index);
            } else {
                self.resume_remote(Address { index, client: id });
            }
        }
    }

    /// The connection of a client, if the main thread serves it.
    pub(super) fn connection(&mut self, index: ClientIndex, id: ClientId) -> Option<&mut Connection> {
        self.connections.get_mut(index.as_usize())?.as_mut().filter(|connection| connection.client == id)
    }

    /// Reads a connection. If the read ends within a long argument, the argument's next part is read without another
    /// poll. So is all of the request's rest, if that has arrived.
    fn read(&mut self, index: ClientIndex) {
        if !self.read_once(index) {
            return;
        }
        let is_in_argument = self.node.awaits_argument(index);
        if is_in_argument && !self.node.is_turn_spent() && !self.read_once(index) {
            return;
        }
        let arrival = uploads::Arrival::of(&self.node.server, index);
        while arrival.is_some_and(|arrival| arrival.may_complete_upload(&self.node.server)) {
            if !self.read_once(index) {
                return;
            }
        }
        self.read_later(index);
    }

    /// Reads a connection once. Returns true if it must be read again without a new event. Short reads are batched
    /// before they are executed, so that their keys are prefetched together.
    fn read_once(&mut self, index: ClientIndex) -> bool {
        let Some(client) = self.node.server.clients.at(index) else { return false };
        let Some(Some(connection)) = self.connections.get_mut(index.as_usize()) else { return false };
        if connection.closing || connection.more_to_read {
            return false;
        }
        let id = connection.client;
        if connection.socket.is_handshaking() {
            self.handshakes.ready.push(connection, (index, id));
            return false;
        }
        let is_full = self.gathered.as_ref().is_some_and(|batch| batch.is_full());
        let must_execute_first = is_full || connection.ended || client.partial.is_some() || client.queued.is_some();
        if must_execute_first {
            if !self.execute_gathered() {
                self.read_later(index);
                return false;
            }
            if self.pause_reading(index) {
                return false;
            }
        }
        let (Some(connection), Some(batch)) = (&mut self.connections[index.as_usize()], &mut self.gathered) else {
            return false;
        };
        let end = if let Some(mut argument) = self.node.lend_argument(index) {
            let (_, end) = connection.read_argument(&mut argument);
            self.node.return_argument(index, argument);
            end
        } else {
            let (count, end) = connection.read(batch);
            if count > 0 {
                batch.push(index, id, count, self.node.server.keyspace.key_hasher());
            }
            end
        };
        let is_ready =
            batch.is_full() || batch.request_count() >= self.node.server.config.prefetch_batch_max_size as usize;
        if connection.socket.wants_write() {
            self.watch_own_bytes(index);
        }
        match end {
            ReadEnd::Drained if !is_ready => {}
            ReadEnd::Drained | ReadEnd::More => _ = self.execute_gathered(),
            ReadEnd::Eof | ReadEnd::Failed => {
                while !self.execute_gathered() {}
                if end == ReadEnd::Failed || self.node.end_input(id) {
                    self.close(index, id);
                }
            }
        }
        end == ReadEnd::More
    }

    /// Executes the batched reads: at least one, and more while the turn has time left. Returns true if none remain.
    #[inline]
    pub(super) fn execute_gathered(&mut self) -> bool {
        self.gathered.take_if(|batch| !batch.is_done()).is_none_or(|batch| self.execute_and_return_batch(batch))
    }

    fn execute_and_return_batch(&mut self, mut batch: Box<ReadBatch>) -> bool {
        self.report_freeze();
        while let Some(read) = batch.take() {
            self.execute_read(&mut batch, &read);
            if self.node.seems_turn_spent() {
                break;
            }
        }
        let is_done = batch.is_done();
        if is_done {
            batch.clear();
        }
        self.gathered = Some(batch);
        is_done
    }

    /// Executes one read of a batch, with a reply buffer from the pool.
    pub(super) fn execute_read(&mut self, batch: &mut ReadBatch, read: &Read) {
        let server = &mut self.node.server;
        let Some(client) = server.clients.at(read.index).filter(|client| client.id == read.client) else { return };
        if client.out.tail().capacity() == 0 {
            let pooled = self.pool.pop();
            server.memory.pooled_bytes -= pooled.as_ref().map_or(0, Vec::capacity);
            client.out.lend(pooled.unwrap_or_else(|| Vec::with_capacity(POOL_BUFFER_FIRST)));
        }
        self.node.receive_parsed(batch, read);
        self.reclaim(read.index);
        // The pooled buffer may have been counted as this client's memory. If the client has no reply, no write follows
        // to correct that, so recount now.
        let clients = &mut self.node.server.clients;
        if clients.at(read.index).is_some_and(|client| client.usage.has_output() && client.out.is_empty()) {
            clients.recount_output(read.index);
        }
    }

    /// If the TLS session has its own bytes to send, registers interest in the socket's writability.
    pub(super) fn watch_own_bytes(&mut self, index: ClientIndex) {
        if let Some(Some(connection)) = self.connections.get_mut(index.as_usize())
            && connection.socket.wants_write()
            && connection.watch_write(self.poll.registry(), Token(index.as_usize()), true).is_err()
        {
            let id = connection.client;
            self.close(index, id);
        }
    }

    /// If a client has nothing to send, returns its output buffer to the pool.
    #[inline]
    pub(super) fn reclaim(&mut self, index: ClientIndex) {
        let Some(client) = self.node.server.clients.at(index) else { return };
        if let Some(buffer) = client.out.reclaim() {
            self.keep_buffer(buffer);
        }
    }

    /// Puts an output buffer into the pool, if it fits there.
    pub(super) fn keep_buffer(&mut self, mut buffer: Vec<u8>) {
        // The pool counts as working memory, so it keeps only a few of the large buffers left over from backlogs.
        if buffer.capacity() <= POOL_BUFFER_MAX
            && self.pool.len() < POOL_MAX
            && self.pool.len() * buffer.capacity() < POOL_BYTES
        {
            buffer.clear();
            if !buffer.capacity().is_power_of_two() {
                // Grow the capacity to its allocator size class: those bytes are allocated anyway, and must be counted.
                buffer.reserve_exact(alloc::good_size(buffer.capacity()));
            }
            self.node.server.memory.pooled_bytes += buffer.capacity();
            self.pool.push(buffer);
        }
    }

    /// Writes to the cluster replicas in `pending` before any client, so that they have every write before it is
    /// acknowledged to a client (see `in_sync`).
    fn write_tracked_replicas(&mut self, pending: &mut Vec<ClientIndex>) {
        // Iterate backwards, because a failed write removes the replica from the list.
        for index in (0..self.node.server.replication.replicas.tracked.len()).rev() {
            let Some(id) = in_sync::tracked(&self.node.server, index) else { continue };
            let Some(client_index) = self.node.server.clients.index_of(id) else { continue };
            if let Some(at) = pending.iter().rposition(|other| *other == client_index) {
                pending.swap_remove(at);
                if let Some(client) = self.node.server.clients.at(client_index) {
                    client.pending_write = false;
                }
                self.write(client_index);
            }
            if let Some(Some(connection)) = self.connections.get_mut(client_index.as_usize()) {
                let has_all = in_sync::check(&mut ReplicationContext::of(&mut self.node.server), id)
                    && !connection.socket.wants_write();
                connection.set_reset_on_close(!has_all);
            }
        }
    }

    pub(super) fn write_pending(&mut self) {
        let mut pending = std::mem::take(&mut self.node.server.pending_writes);
        self.write_tracked_replicas(&mut pending);
        if pending.len() >= FAN_OUT_MIN && !self.node.server.pubsub.is_empty() {
            // Write to subscribers last. Publishers can then send their next messages during the fan-out, so that one
            // write to a subscriber carries several messages.
            pending.sort_by_cached_key(|&index| {
                self.node.server.clients.at(index).is_some_and(|client| client.is_subscriber())
            });
        }
        let sent_before = self.node.server.stats.total_net_output_bytes;
        let mut deferred = 0;
        for &index in &pending {
            if backpressure::defers_send(&self.node.server, index, sent_before) {
                // Move the deferred client to the front of the list, so that it is written first in the next turn.
                self.node.server.pending_writes.insert(deferred, index);
                deferred += 1;
                continue;
            }
            if let Some(client) = self.node.server.clients.at(index) {
                client.pending_write = false;
            }
            let mut writes = 1;
            while self.write(index) && writes < time_share::stretch(&self.node.server) {
                writes += 1;
            }
        }
        if self.node.server.pending_writes.is_empty() {
            // Put the vector back, so that its allocation is reused.
            self.node.server.pending_writes = pending;
            self.node.server.pending_writes.clear();
        }
    }

    /// Like `Node::pause_reading`. Also keeps the socket from growing while the client may wait for memory, because the kernel
    /// charges the waiting input to the container.
    pub(super) fn pause_reading(&mut self, index: ClientIndex) -> bool {
        let server = &mut self.node.server;
        let must_freeze =
            server.clients.get_at(index).is_some_and(|client| uploads::lacks_room_in_socket(server, client));
        if let Some(client) = server.clients.at(index)
            && client.flags.has(ClientFlags::BUFFER_FROZEN) != must_freeze
        {
            let flags = client.flags.without(ClientFlags::BUFFER_FROZEN);
            client.flags = if must_freeze { flags.or(ClientFlags::BUFFER_FROZEN) } else { flags };
            freeze_receive_buffer(client.fd as i32, must_freeze);
        }
        self.node.pause_reading(index)
    }

    /// Writes a client's output until the socket is full or the per-turn limit is reached. Returns true if the socket
    /// would accept more.
    pub(super) fn write(&mut self, index: ClientIndex) -> bool {
        let takes_more = self.write_output(index);
        let server = &mut self.node.server;
        if server.clients.at(index).is_some_and(|client| client.usage.has_output() || !client.out.is_empty()) {
            // Check `OUTPUT_PAUSED` before calling `note_output_sent`, which may clear the flag.
            if let Some(client) = server.clients.at(index).filter(|client| client.flags.has(ClientFlags::OUTPUT_PAUSED))
            {
                limit_unsent(client.fd as i32, PAUSED_UNSENT_MAX);
            }
            backpressure::note_output_sent(server, index);
        }
        takes_more
    }

    #[inline(always)]
    fn write_output(&mut self, index: ClientIndex) -> bool {
        let Some(Some(connection)) = self.connections.get_mut(index.as_usize()) else {
            return self.write_remote(index);
        };
        let Some(client) = self.node.server.clients.at(index) else { return false };
        let id = connection.client;
        let is_replica = client.flags.has(ClientFlags::REPLICA);
        let mut failed = false;
        let mut is_blocked = false;
        let mut written = 0;
        if let Err(error) = connection.socket.flush() {
            is_blocked = true;
            failed = error.kind() != io::ErrorKind::WouldBlock;
        }
        if is_replica && !is_blocked {
            let write = |slices: &mut [io::IoSlice<'_>]| write_stream(&mut connection.socket, slices);
            match master::send_stream(&mut self.node.server.replication, client, write) {
                Some((offered, Ok(sent))) => {
                    written = sent;
                    is_blocked = sent < offered;
                }
                Some((_, Err(_))) => failed = true,
                None => master::feed(&mut ReplicationContext::of(&mut self.node.server), index),
            }
        } else if is_replica {
            skip_turn(&mut self.node.server.replication, client);
        }
        let Some(client) = self.node.server.clients.at(index) else { return false };
        client.out.write_on();
        // The limit per turn keeps one fast reader of large replies from holding up the other clients.
        let limit = match client.sendable() {
            all if all <= WRITTEN_PER_TURN + REMAINDER_MAX => all,
            all if all <= WHOLE_OUTPUT_MAX && !connection.has_backlog && self.last_long_write_turn != self.turns => {
                self.last_long_write_turn = self.turns;
                all
            }
            _ => WRITTEN_PER_TURN,
        };
        while !is_blocked && written < limit {
            let write = match client.out.piece_count() {
                0 => write_slices::<1>,
                1..FEW_SLICES => write_slices::<FEW_SLICES>,
                _ => write_slices::<SLICES>,
            };
            let Some((offered, result)) = write(&mut connection.socket, &client.out, limit - written) else { break };
            match result {
                Ok(0) => is_blocked = true,
                Ok(sent) => {
                    written += sent;
                    client.out.advance(sent);
                    is_blocked = sent < offered && connection.socket.is_blocked();
                }
                Err(error) if error.kind() == io::ErrorKind::WouldBlock => is_blocked = true,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(_) => {
                    failed = true;
                    break;
                }
            }
        }
        client.net_output_bytes += written as u64;
        if written > 0 && !is_replica {
            // A client that is reading a long reply is not idle.
            client.last_interaction = self.node.server.now.mono;
        }
        // Held output is waiting for the disk, not for the socket, so it needs no writability event.
        let mut waits = client.sendable() > 0;
        let is_empty = client.out.is_empty();
        connection.has_backlog = waits;
        if is_replica {
            self.node.server.stats.total_net_repl_output_bytes += written as u64;
            waits |= master::has_more(
                &self.node.server.replication,
                &self.node.server.clients,
                &self.node.server.replication_state.sharing,
                index,
            );
        }
        let Some(client) = self.node.server.clients.at(index) else { return false };
        // The next slice of a long reply, and output beyond the per-turn limit, are written in the next turn without
        // waiting for a socket event.
        let continues = !failed && (client.out.awaits_writing() || (waits && !is_blocked));
        if continues && !client.pending_write {
            client.pending_write = true;
            self.node.server.pending_writes.push(index);
        }
        self.node.server.stats.total_net_output_bytes += written as u64;
        self.node.server.stats.total_writes_processed += u64::from(written > 0);
        let closing = connection.closing;
        let owes = connection.socket.wants_write();
        let asks = owes || (waits && !continues);
        if failed && !client.flags.has(NOT_DRAINED) {
            connection.note_broken();
            self.read_later(index);
            return false;
        }
        if failed
            || (closing && is_empty && !owes)
            || connection.watch_write(self.poll.registry(), Token(index.as_usize()), asks).is_err()
        {
            self.close(index, id);
            return false;
        }
        if is_empty {
            self.reclaim(index);
        }
        continues
    }

    pub(super) fn close(&mut self, index: ClientIndex, id: ClientId) {
        let slot = self.connections.get_mut(index.as_usize());
        let Some(mut connection) = slot.and_then(|slot| slot.take_if(|connection| connection.client == id)) else {
            self.close_remote(index, id);
            return;
        };
        let must_reset =
            self.node.server.clients.get_at(index).is_some_and(|client| client.flags.has(ClientFlags::MUST_RESET));
        connection.set_reset_on_close(must_reset || self.node.server.replication.replicas.tracked.contains(&id.0));
        connection.send_close_notify();
        // An error is ignored, because closing the socket deregisters it in any case.
        let _ = self.poll.registry().deregister(connection.socket.source());
        self.node.detach(id);
        self.departed.close(connection);
    }
}

/// Writes until the socket would block, and returns the number of bytes written. A TLS session accepts only part of the
/// data in each call.
fn write_stream(socket: &mut Socket, mut slices: &mut [io::IoSlice<'_>]) -> io::Result<usize> {
    let mut total = 0;
    while !slices.is_empty() {
        match socket.write_vectored(slices) {
            Ok(sent) => {
                total += sent;
                io::IoSlice::advance_slices(&mut slices, sent);
                if sent == 0 || socket.is_blocked() {
                    break;
                }
            }
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => break,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(total)
}

/// Writes up to `N` output pieces and `bytes_max` bytes to a socket. Returns the number of bytes offered and the
/// write's result, or None if there is nothing to write.
fn write_slices<const N: usize>(
    socket: &mut Socket,
    out: &Output,
    bytes_max: usize,
) -> Option<(usize, io::Result<usize>)> {
    let (slices, count) = out.slices::<N>(bytes_max);
    let slices = &slices[..count];
    let offered = slices.iter().map(|slice| slice.len()).sum();
    (count > 0).then(|| (offered, socket.write_replies(slices, offered, |index| out.blob_at(index))))
}
