//! The main thread's side of a connection that an I/O thread serves.

use super::IoThreads;
use super::messages::{Address, Inbound, Instruction, Progress, Report};
use crate::base::Account;
use crate::net::clients::NOT_DRAINED;
use crate::net::connection::{Connection, Peer};
use crate::net::{MainLoop, SHUTDOWN_WRITES_MAX, WRITTEN_PER_TURN};
use crate::resp::output::SLICE_BYTES;
use crate::state::client::UNREPORTED_BYTES_MAX;
use crate::state::{ClientFlags, ClientId, ClientIndex, Server};
use crate::time_share;

/// The output window. The main thread passes no further output of a client to its I/O thread while that thread holds
/// this many bytes of the client's output.
const WINDOW_BYTES: usize = WRITTEN_PER_TURN;
/// Short pieces of output, including shared messages, are copied into the outbound batch. Once the batch holds this
/// many copied bytes, each client adds only one slice.
const COPIED_BYTES_MAX: usize = 1 << 20;

#[derive(Clone, Copy)]
pub(super) struct Remote {
    client: ClientId,
    thread: u16,
    phase: Phase,
    /// Whether the connection is closed once all its output is written.
    is_closing: bool,
    /// Has a write failed?
    is_broken: bool,
    /// Has `Instruction::Flush` been sent since the last progress report?
    awaits_progress: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Handshake,
    Open,
    /// The client has sent its last byte.
    Eof,
    /// `Instruction::Return` has been sent.
    Returning,
}

impl IoThreads {
    fn remote(&mut self, address: Address) -> Option<&mut Remote> {
        self.remotes.get_mut(address.index.as_usize())?.as_mut().filter(|remote| remote.client == address.client)
    }

    pub(in crate::net) fn is_handshaking(&mut self, index: ClientIndex, client: ClientId) -> bool {
        self.remote(Address { index, client }).is_some_and(|remote| remote.phase == Phase::Handshake)
    }
}

impl MainLoop {
    /// Assigns a new connection to the thread with the fewest clients.
    pub(in crate::net) fn add_remote(&mut self, index: ClientIndex, connection: Connection) {
        let server = &mut self.node.server;
        let least_used = server.stats.io_threads.iter_mut().enumerate().min_by_key(|(_, stats)| stats.clients);
        let (Some((thread, stats)), Some(client)) = (least_used, server.clients.at(index)) else { return };
        stats.clients += 1;
        client.io_thread = thread as u16 + 1;
        if self.io.remotes.len() <= index.as_usize() {
            self.io.remotes.resize(index.as_usize() + 1, None);
        }
        let phase = if connection.socket.is_handshaking() { Phase::Handshake } else { Phase::Open };
        let client = client.id;
        self.io.remotes[index.as_usize()] = Some(Remote {
            client,
            thread: thread as u16,
            phase,
            is_closing: false,
            is_broken: false,
            awaits_progress: false,
        });
        self.io.instruct(thread, Address { index, client }, Instruction::Adopt(Box::new(connection)));
    }

    /// Executes at least one read of an inbound batch, and more while the turn has time left. Returns true if the batch
    /// is finished.
    pub(super) fn execute_inbound(&mut self, thread: usize, inbound: &mut Inbound) -> bool {
        while let Some(read) = inbound.batch.take() {
            let address = Address { index: read.index, client: read.client };
            if self.io.remote(address).is_some_and(|remote| !remote.is_closing) {
                self.node.server.stats.io_threads[thread].reads += 1;
                self.execute_read(&mut inbound.batch, &read);
            }
            let special = ClientFlags::PEER.or(ClientFlags::CLOSING);
            let client = self.node.server.clients.get_at(read.index);
            let is_queued = client.is_some_and(|client| client.queued.is_some());
            if client.is_some_and(|client| client.partial.is_some() || client.flags.has(special))
                || is_queued && self.pause_reading(read.index)
            {
                inbound.paused.push(address);
                self.resume_remote(address);
            }
            if self.node.seems_turn_spent() && !inbound.batch.is_done() {
                return false;
            }
        }
        for (address, report) in inbound.reports.drain(..) {
            self.handle_report(address, report);
        }
        true
    }

    fn handle_report(&mut self, address: Address, report: Report) {
        let Some(remote) = self.io.remote(address) else { return };
        let index = address.index;
        let id = address.client;
        match report {
            Report::Handshake(Ok(peer)) => {
                remote.phase = Phase::Open;
                self.admit_remote(address, &peer);
            }
            Report::Handshake(Err(failure)) => self.abort_handshake(index, id, &failure),
            Report::Argument(argument) => self.node.return_argument(address.index, *argument),
            // Ignore the EOF of a connection that is returning to the main thread, which will read the EOF itself.
            Report::Eof if remote.phase == Phase::Returning => {}
            Report::Eof => {
                remote.phase = Phase::Eof;
                if self.node.end_input(id) {
                    self.close(index, id);
                }
            }
            Report::Broken => {
                remote.is_broken = true;
                self.write_remote(index);
                return;
            }
            Report::Failed => self.close(index, id),
            Report::Returned(connection) => {
                let closing = remote.is_closing;
                self.forget_remote(address);
                self.add_local(index, Connection { closing, ..Connection::new(connection.socket, id) });
                self.read_later(index);
                self.node.server.schedule_write(address.index);
            }
        }
        self.resume_remote(address);
    }

    fn admit_remote(&mut self, address: Address, peer: &Peer) {
        let Err(line) = self.admit_tls_client(address.client, peer) else { return };
        if let Some(client) = self.node.server.clients.at(address.index) {
            client.out.tail().extend_from_slice(line.as_bytes());
        }
        self.node.server.close_client(address.client, true);
    }

    /// Lets the thread read a paused connection again, now or when the node is ready for more input.
    pub(in crate::net) fn resume_remote(&mut self, address: Address) {
        let Some(&mut remote) = self.io.remote(address) else { return };
        let Some(flags) = self.node.server.clients.at(address.index).map(|client| client.flags) else { return };
        if flags.has(ClientFlags::PEER) {
            self.node.server.schedule_write(address.index);
        } else if !remote.is_closing && !self.pause_reading(address.index) {
            let argument = if remote.phase == Phase::Open { self.node.lend_argument(address.index) } else { None };
            self.io.instruct(remote.thread.into(), address, Instruction::Resume(argument.map(Box::new)));
        }
    }

    pub(super) fn apply_progress(&mut self, thread: usize, progress: &mut Progress) {
        let server = &mut self.node.server;
        server.stats.io_threads[thread].busy_us += std::mem::take(&mut progress.busy_us);
        for (address, bytes) in progress.written.drain(..) {
            let (Some(remote), Some(client)) = (self.io.remote(address), server.clients.at(address.index)) else {
                continue;
            };
            client.bytes_in_flight -= bytes;
            // Only a large write counts as client activity. A smaller count may stem from an old write that is reported
            // only now because the client has closed.
            if bytes > UNREPORTED_BYTES_MAX {
                client.last_interaction = server.now.mono;
            }
            if std::mem::take(&mut remote.awaits_progress) {
                server.schedule_write(address.index);
            }
        }
    }

    /// Passes a client's sendable output to its thread, as far as the window allows. Returns true if more can be passed
    /// immediately.
    pub(in crate::net) fn write_remote(&mut self, index: ClientIndex) -> bool {
        let server = &mut self.node.server;
        let window = window_bytes(server);
        let (Some(Some(remote)), Some(client)) = (self.io.remotes.get_mut(index.as_usize()), server.clients.at(index))
        else {
            return false;
        };
        let address = Address { index, client: remote.client };
        if remote.is_broken {
            if remote.phase != Phase::Open || client.flags.has(NOT_DRAINED) {
                self.close(index, address.client);
            }
            return false;
        }
        let outbound = &mut *self.io.threads[usize::from(remote.thread)].next;
        if client.flags.has(ClientFlags::PEER) || remote.phase == Phase::Returning {
            // The connection must move to the main thread: a replica must receive each write before any client gets the
            // reply, which only the main thread can ensure.
            if client.bytes_in_flight > 0 {
                remote.await_progress(address, &mut outbound.instructions);
            } else if std::mem::replace(&mut remote.phase, Phase::Returning) != Phase::Returning {
                outbound.instructions.push((address, Instruction::Return));
            }
            return false;
        }
        let is_batch_full = outbound.output.copied.len() >= COPIED_BYTES_MAX && !server.shutdown.is_over;
        let in_flight = client.bytes_in_flight;
        let mut borrowed = 0;
        if in_flight < window {
            client.out.write_on();
            let is_counted = server.config.maxmemory_clients.bytes(server.config.maxmemory) > 0;
            let borrowed_before = if is_counted { client.out.borrowed_bytes() } else { 0 };
            let first = outbound.output.chunks.len() as u32;
            let step = if is_batch_full { SLICE_BYTES } else { WINDOW_BYTES };
            let bytes =
                client.out.detach(client.sendable(), step.min(window - client.bytes_in_flight), &mut outbound.output);
            if bytes > 0 {
                outbound.instructions.push((address, Instruction::Write(first..outbound.output.chunks.len() as u32)));
                client.bytes_in_flight += bytes;
                if borrowed_before > 0 {
                    borrowed = borrowed_before.saturating_sub(client.out.borrowed_bytes());
                }
                client.last_interaction = server.now.mono;
                client.net_output_bytes += bytes as u64;
                server.stats.total_net_output_bytes += bytes as u64;
                server.stats.total_writes_processed += 1;
                server.stats.io_threads[usize::from(remote.thread)].writes += 1;
            }
        }
        let Some(client) = server.clients.at(index) else { return false };
        if borrowed > 0 || client.rare().is_some() {
            let rare = client.rare_mut();
            rare.borrowed_in_flight = rare.borrowed_in_flight.min(in_flight) + borrowed;
        }
        let is_empty = client.out.is_empty();
        if is_empty && !remote.is_closing {
            self.reclaim(index);
        } else if is_empty && client.bytes_in_flight == 0 {
            self.close(index, address.client);
        } else if is_empty
            || client.bytes_in_flight >= window
            || is_batch_full && client.sendable() > 0 && client.bytes_in_flight > 0
        {
            remote.await_progress(address, &mut outbound.instructions);
        } else if client.out.awaits_writing() || client.sendable() > 0 {
            server.schedule_write(address.index);
            return true;
        }
        false
    }

    /// Closes the connection once its output is written. Returns false if no I/O thread serves the connection.
    pub(in crate::net) fn flush_and_close_remote(&mut self, index: ClientIndex, client: ClientId) -> bool {
        let Some(remote) = self.io.remote(Address { index, client }) else { return false };
        remote.is_closing = true;
        self.write_remote(index);
        true
    }

    pub(in crate::net) fn close_remote(&mut self, index: ClientIndex, client: ClientId) {
        let address = Address { index, client };
        if let Some(thread) = self.forget_remote(address) {
            let must_reset =
                self.node.server.clients.get_at(index).is_some_and(|client| client.flags.has(ClientFlags::MUST_RESET));
            self.io.instruct(thread, address, if must_reset { Instruction::Reset } else { Instruction::Close });
            self.charge_until_closed(thread, index);
            self.node.detach(client);
        }
    }

    /// Keeps a departing client's memory in its accounts until the I/O thread has freed it. Otherwise it would count as
    /// data and evict keys.
    fn charge_until_closed(&mut self, thread: usize, index: ClientIndex) {
        let awaits_argument = self.node.awaits_argument(index);
        let Some(client) = self.node.server.clients.get_at(index) else { return };
        let ledger = self.node.server.keyspace.ledger();
        let charges = &mut self.io.threads[thread].next.charges;
        charges.push(ledger.charge(Account::Connections, client.transport_bytes()));
        if awaits_argument {
            charges.push(ledger.charge(Account::ClientInput, client.usage.input));
        }
    }

    /// Removes the record of a connection, and returns the I/O thread that served it.
    fn forget_remote(&mut self, address: Address) -> Option<usize> {
        let thread = usize::from(self.io.remote(address)?.thread);
        self.io.remotes[address.index.as_usize()] = None;
        self.node.server.stats.io_threads[thread].clients -= 1;
        if let Some(client) = self.node.server.clients.at(address.index) {
            client.io_thread = 0;
        }
        Some(thread)
    }
}

impl Remote {
    fn await_progress(&mut self, address: Address, instructions: &mut Vec<(Address, Instruction)>) {
        if !std::mem::replace(&mut self.awaits_progress, true) {
            instructions.push((address, Instruction::Flush));
        }
    }
}

/// The current output window. It grows after slow commands, but only while the I/O threads hold few replies, because
/// replies that they hold cannot be spilled.
#[inline]
fn window_bytes(server: &Server) -> usize {
    let holds_many = || server.keyspace.ledger().bytes_of(Account::ClientOutput) > server.working_allowance() / 8;
    match time_share::stretch(server) as usize {
        _ if server.shutdown.is_over => WINDOW_BYTES * SHUTDOWN_WRITES_MAX as usize,
        stretch if stretch > 1 && !holds_many() => WINDOW_BYTES * stretch,
        _ => WINDOW_BYTES,
    }
}
