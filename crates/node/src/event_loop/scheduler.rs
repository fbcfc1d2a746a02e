//! Queues input that cannot be executed at once, and serves the queue: the rest of long pipelines, the requests of
//! users above their limit, and under contention all requests. `state::overload` decides the order.

use std::collections::VecDeque;

use super::Node;
use super::input::{SHORT_PIPELINE_BYTES_MAX, stopped};
use super::request_class::{self, Class};
use crate::base::{MonoTime, Table};
use crate::dispatch::memory;
use crate::resp::Parser;
use crate::service::memory::uploads;
use crate::state::client::{QueuedRead, TimeoutReply};
use crate::state::{ClientFlags, ClientId, ClientIndex, Lane, Server, Ticket, UserIndex};
use crate::time_share::{self, TURN_US};

/// While all input is queued, a turn has separate time budgets for reading sockets (`READING_US`) and for executing
/// requests (`EXECUTING_US`). Reading must keep up, because the scheduler can only choose among the requests that it
/// has seen.
const READING_US: u64 = 1000;
const EXECUTING_US: u64 = 250;
/// The time budget per turn for executing requests after `overload-control` was turned off. Executing must outrun
/// reading until the queue is empty.
const DRAINING_US: u64 = 20_000;
/// The queueing delay from which time is shared between users.
const CONTENTION_US: u64 = 1000;
/// The estimated cost of socket I/O, which the measured execution time omits: `SOCKET_US` each time a client is served,
/// plus one microsecond per `SOCKET_BYTES_PER_US` bytes of replies.
const SOCKET_US: u64 = 4;
const SOCKET_BYTES_PER_US: usize = 4096;
/// Under overload, a client is read until this much of its input waits, so that its writes and its close are seen.
const READ_AHEAD_BYTES_MAX: usize = 64 * 1024;
/// A client of the proxy port is read until this much of its input waits to be forwarded.
const UNFORWARDED_BYTES_MAX: usize = 4 << 20;
/// A handshake command bypasses the queue within the first `HANDSHAKE_BYTES_MAX` bytes of a connection, or after the
/// client was idle for `PROBE_IDLE_US`.
const HANDSHAKE_BYTES_MAX: u64 = 1024;
const PROBE_IDLE_US: u64 = 50_000;
/// The maximum number of requests of one read that bypass the queue.
const URGENT_REQUESTS_MAX: usize = 16;
/// Monitoring and administrative commands bypass the queue for at most `1 / URGENT_DIVISOR` of the time.
const URGENT_DIVISOR: u64 = 10;
/// An occasional monitoring or administrative command may use the time share of this many microseconds in advance, so
/// that polling clients do not keep an operator waiting.
const URGENT_BURST_US: u64 = 500_000;

/// A client with one of these flags needs `reschedule` after its input has been handled.
pub(super) const RESCHEDULED: ClientFlags = ClientFlags::INPUT_LEFT
    .or(ClientFlags::QUEUED)
    .or(ClientFlags::RATE_LIMITED)
    .or(ClientFlags::READ_PAUSED)
    .or(ClientFlags::EOF)
    .or(ClientFlags::YIELDING);

#[derive(Debug, Default)]
pub(super) struct Scheduler {
    /// When the current phase of the turn has used up its time.
    pub(super) deadline_us: u64,
    /// The client whose queued input is executing.
    pub(super) serving: Option<ClientIndex>,
    pub(super) unread_since: Option<MonoTime>,
    /// The start of the previous turn: the earliest time of any close that this turn detects.
    pub(super) previous_turn: MonoTime,
    /// The time until which requests that bypassed the queue have used up their share.
    urgent_due: MonoTime,
    /// Clients that accept input again.
    readable: VecDeque<(ClientIndex, ClientId)>,
    pub(super) parser: Parser,
}

impl Scheduler {
    /// Releases the unused capacity of the buffers, and returns their memory.
    pub(super) fn shrink_buffers(&mut self) -> usize {
        self.parser.reset();
        self.readable.shrink_if_sparse() + self.parser.args.shrink_if_sparse()
    }
}

impl Node {
    /// Serves waiting clients until the turn's time is over, but at least one.
    #[inline]
    pub fn resume_input(&mut self) {
        let overload = &self.server.overload;
        let budget_us = if overload.is_scheduling { READING_US + EXECUTING_US } else { TURN_US };
        let was_busy =
            overload.is_scheduling || overload.detector.is_overloaded() || overload.detector.recent_delay_us() > 0;
        if was_busy || overload.users.has_waiting() || self.scheduler.unread_since.is_some() {
            self.serve_queue();
            self.sample_delay();
        }
        let end_us = self.server.clock_us;
        let overrun = &mut self.server.overrun;
        time_share::note_commands(overrun, end_us, self.turn_start_us + budget_us);
        time_share::begin_slices(overrun);
    }

    /// Sets the time at which the oldest socket that the event loop has not read yet became readable.
    #[inline]
    pub fn set_unread_since(&mut self, since: Option<MonoTime>) {
        self.scheduler.unread_since = since;
    }

    /// Should the event loop limit the time that it spends accepting connections?
    #[inline]
    pub fn is_shedding_load(&self) -> bool {
        self.server.overload.detector.is_overloaded() && self.server.config.overload_control
    }

    /// Must further input of this client stay in its socket? If so, `poll_readable` returns the client when that ends.
    pub fn pause_reading(&mut self, index: ClientIndex) -> bool {
        let accepts_input = self.accepts_input(index);
        let client = if accepts_input { None } else { self.server.clients.at(index) };
        client.map(|client| client.flags = client.flags.or(ClientFlags::READ_PAUSED)).is_some()
    }

    /// Returns the next client whose socket may be read again after `pause_reading`.
    #[inline]
    pub fn poll_readable(&mut self) -> Option<(ClientIndex, ClientId)> {
        self.scheduler.readable.pop_front()
    }

    /// The time budget, in microseconds, for the first phase of a turn, in which sockets are read.
    #[inline]
    pub(super) fn reading_budget_us(&self) -> u64 {
        let server = &self.server;
        if !server.overload.is_scheduling {
            return TURN_US;
        }
        let is_full = server.clients.usage().queued > server.working_allowance() / 4;
        if (is_full || !server.config.overload_control) && server.overload.users.has_runnable() {
            0
        } else {
            READING_US
        }
    }

    /// Must new input of this client go through the queue?
    #[inline(never)]
    pub(super) fn must_queue(&mut self, index: ClientIndex) -> bool {
        let Server { clients, overload, now, .. } = &mut self.server;
        let Some(client) = clients.at(index) else { return false };
        if self.scheduler.serving == Some(index) {
            return false;
        }
        if client.flags.has(ClientFlags::QUEUED) || overload.is_scheduling && client.flags.has(ClientFlags::INPUT_LEFT)
        {
            return true;
        }
        let users = &overload.users;
        let user = client.user_index;
        let is_limited = client.flags.has(ClientFlags::RATE_LIMITED)
            && (users.is_throttled(user, now.mono) || users.waiting_count(user) > 0);
        (overload.is_scheduling || is_limited)
            && !client.flags.has(stopped().or(ClientFlags::PEER))
            && !request_class::is_sentinel(&self.server, index)
    }

    /// Executes the urgent requests at the start of a read, and queues the rest.
    #[inline(never)]
    pub(super) fn queue_input(&mut self, index: ClientIndex, mut bytes: &[u8]) {
        for _ in 0..URGENT_REQUESTS_MAX {
            let Some((class, length)) = self.parse_urgent(index, bytes) else { break };
            let start = matches!(class, Class::Admin | Class::Monitoring).then(|| self.read_clock());
            self.execute_input(index, &bytes[..length]);
            if let Some(start) = start {
                let end = self.read_clock();
                let due = self.scheduler.urgent_due.max(start).plus_us((end.since(start) + SOCKET_US) * URGENT_DIVISOR);
                self.scheduler.urgent_due = due.min(end.plus_us(2 * URGENT_BURST_US));
            }
            bytes = &bytes[length..];
            if bytes.is_empty() || !self.must_queue(index) {
                return self.execute_input(index, bytes);
            }
        }
        let is_aligned = self.server.clients.at(index).is_some_and(|client| {
            client
                .queued
                .as_ref()
                .and_then(|queued| queued.reads.back())
                .map_or(client.partial.is_none(), |last| last.is_aligned)
        });
        let lane =
            if is_aligned && bytes.len() <= SHORT_PIPELINE_BYTES_MAX { self.lane_of(index, bytes) } else { None };
        let now = self.read_clock();
        let is_shedding = self.is_shedding_load();
        let Server { clients, overload, stats, .. } = &mut self.server;
        let Some(client) = clients.at(index) else { return };
        stats.user_limit_delays += u64::from(overload.users.is_throttled(client.user_index, now));
        client.last_interaction = now;
        client.flags = client.flags.or(ClientFlags::QUEUED);
        let arrival = overload.users.arrive(now);
        let is_aligned = lane.is_some();
        let mut read = QueuedRead { bytes: bytes.into(), arrival, lane: lane.unwrap_or(Lane::Ordered), is_aligned };
        if client.queued_bytes() + read.memory_bytes() > read_ahead_bytes(is_shedding) {
            // The socket will not be read further, and its unread input may contain a write, so treat this input as
            // ordered.
            read.lane = Lane::Ordered;
        }
        client.queued.get_or_insert_default().push(read);
        self.update_ticket(index);
        memory::count_sender(&mut self.server, index);
    }

    /// The class and the length of the first request in `bytes`, if it bypasses the queue.
    fn parse_urgent(&mut self, index: ClientIndex, bytes: &[u8]) -> Option<(Class, usize)> {
        let client =
            self.server.clients.at(index).filter(|client| client.partial.is_none() && client.queued.is_none())?;
        let has_priority = client.flags.has(ClientFlags::PRIORITY);
        let is_occasional = client.net_input_bytes <= HANDSHAKE_BYTES_MAX
            || self.server.now.mono.since(client.last_interaction) >= PROBE_IDLE_US;
        let is_limited = client.flags.has(ClientFlags::RATE_LIMITED);
        let (class, length) = request_class::parse_first(&self.server, &mut self.scheduler.parser, index, bytes)?;
        let debt_us = self.scheduler.urgent_due.0.saturating_sub(self.server.clock_us);
        let is_urgent = match class {
            Class::Write | Class::ReadOnlyScript | Class::BlockingPop => false,
            Class::Admin | Class::Monitoring => {
                has_priority || is_occasional && debt_us < URGENT_BURST_US || !is_limited && debt_us == 0
            }
            Class::Handshake => is_occasional || has_priority,
            Class::Read | Class::Other => has_priority && !is_limited,
        };
        is_urgent.then_some((class, length))
    }

    /// The lane for these requests. None unless they are all complete.
    pub(super) fn lane_of(&mut self, index: ClientIndex, mut bytes: &[u8]) -> Option<Lane> {
        let mut lane = Lane::Reads;
        while !bytes.is_empty() {
            let (class, length) = request_class::parse_first(&self.server, &mut self.scheduler.parser, index, bytes)?;
            if !class.is_discardable() {
                lane = Lane::Ordered;
            }
            bytes = &bytes[length..];
        }
        Some(lane)
    }

    /// Updates a client's limit, its position in the queue and the state of its connection after its input was handled.
    #[inline(never)]
    pub(super) fn reschedule(&mut self, index: ClientIndex) {
        if self.scheduler.serving == Some(index) {
            return;
        }
        if let Some(client) = self.server.clients.at(index).filter(|client| client.flags.has(ClientFlags::YIELDING)) {
            client.flags = client.flags.without(ClientFlags::YIELDING);
            if client.partial.is_some() && !client.flags.has(stopped()) {
                client.flags = client.flags.or(ClientFlags::INPUT_LEFT);
            }
        }
        self.update_ticket(index);
        let is_paused = self.server.clients.at(index).is_some_and(|client| client.flags.has(ClientFlags::READ_PAUSED));
        let resumes_reading = is_paused && self.accepts_input(index);
        let Some(client) = self.server.clients.at(index) else { return };
        self.server.overload.users.charge(client, self.server.now.mono);
        if resumes_reading {
            client.flags = client.flags.without(ClientFlags::READ_PAUSED);
            self.scheduler.readable.push_back((index, client.id));
        }
        if client.flags.has(ClientFlags::EOF) {
            self.close_if_finished(index);
        }
    }

    pub(super) fn update_ticket(&mut self, index: ClientIndex) {
        let users = &mut self.server.overload.users;
        let now = self.server.now.mono;
        let Some(client) = self.server.clients.at(index) else { return };
        let user = if client.flags.has(ClientFlags::PEER) { UserIndex::default() } else { client.user_index };
        let old = client.ticket();
        let new = if client.flags.has(ClientFlags::INPUT_LEFT) {
            // Long pipelines are served round-robin, unless the client may have timed out: its old writes must not
            // execute after its retries.
            let may_be_retried = client.flags.has(ClientFlags::EOF) || users.is_newest_first(user, now);
            let queued = client.queued.get_or_insert_default();
            let kept = if may_be_retried { queued.executing } else { None };
            let arrival = kept.or(old.map(|ticket| ticket.arrival)).unwrap_or_else(|| users.arrive(now));
            Some(Ticket { user, lane: Lane::Ordered, arrival })
        } else {
            let mut reads = client.queued.iter().flat_map(|queued| &queued.reads);
            let read = reads.clone().find(|read| read.lane == Lane::Ordered).or_else(|| reads.next());
            read.map(|read| Ticket { user, lane: read.lane, arrival: read.arrival })
        };
        if new != old {
            if let Some(ticket) = old {
                users.remove(ticket, now);
            }
            if let Some(ticket) = new {
                users.insert(ticket, index, now);
            }
        }
        match &mut client.queued {
            Some(queued) if new.is_some() => queued.ticket = new,
            queued => *queued = None,
        }
    }

    #[inline(never)]
    fn serve_queue(&mut self) {
        if !self.server.overload.users.has_waiting() {
            return;
        }
        let mut start = self.read_clock();
        if self.server.overload.is_scheduling {
            self.scheduler.deadline_us =
                start.0 + if self.server.config.overload_control { EXECUTING_US } else { DRAINING_US };
        }
        while let Some(index) = self.server.overload.users.next_client(self.server.now.mono) {
            let ticket = self.server.clients.at(index).and_then(|client| client.queued.as_mut()?.ticket.take());
            let ticket = ticket.expect("a client in the queue has a ticket");
            self.server.overload.users.remove(ticket, self.server.now.mono);
            let socket_us = SOCKET_US + (self.serve(index, ticket) / SOCKET_BYTES_PER_US) as u64;
            let end = self.read_clock();
            self.server.overload.users.note_served(ticket, end.since(start) + socket_us, self.server.now.mono);
            self.reschedule(index);
            self.server.clients.recount(index);
            if self.server.overload.is_scheduling {
                self.scheduler.deadline_us = self.scheduler.deadline_us.saturating_sub(socket_us);
            }
            if end.0 >= self.scheduler.deadline_us {
                return;
            }
            start = end;
        }
    }

    /// Executes one slice or one read of a client. Returns the length of the replies.
    fn serve(&mut self, index: ClientIndex, ticket: Ticket) -> usize {
        if ticket.lane == Lane::Reads {
            self.discard_if_abandoned(index);
        } else {
            self.end_blocking_pop(index);
        }
        let Some(client) = self.server.clients.at(index) else { return 0 };
        let output_before = client.out.len();
        self.scheduler.serving = Some(index);
        if client.flags.has(ClientFlags::INPUT_LEFT) {
            client.flags = client.flags.without(ClientFlags::INPUT_LEFT);
            self.execute_buffered(index);
        } else if let Some(read) = client.pop_queued() {
            self.execute_input(index, &read);
        }
        // Input that follows a blocked or paused command moves to the query buffer.
        while let Some(client) = self.server.clients.at(index).filter(|client| client.flags.has(stopped()))
            && let Some(read) = client.pop_queued()
        {
            self.execute_input(index, &read);
        }
        self.scheduler.serving = None;
        let Some(client) = self.server.clients.at(index) else { return 0 };
        client.finish_queued_read();
        client.out.len().saturating_sub(output_before)
    }

    /// Measures the queueing delay, and decides whether the next turn queues all input.
    #[inline(never)]
    fn sample_delay(&mut self) {
        let Server { overload, config, stats, clients, now, .. } = &mut self.server;
        // The delay is measured up to the start of the turn, so that one slow command or preemption is not mistaken for
        // a queue.
        let since = overload.users.waiting_since().into_iter().chain(self.scheduler.unread_since).min();
        let delay_us = since.map_or(0, |since| self.turn_start_us.saturating_sub(since.0));
        overload.detector.handle_sample(stats, now.mono, delay_us, u64::from(config.overload_target_delay) * 1000);
        let is_contended =
            overload.detector.recent_delay_us() >= CONTENTION_US && overload.users.has_several_connected();
        let is_queued = |index| clients.at(index).is_some_and(|client| client.flags.has(ClientFlags::QUEUED));
        // New writes must not overtake those that are still queued.
        overload.is_scheduling = config.overload_control && (overload.detector.is_overloaded() || is_contended)
            || overload.is_scheduling && overload.users.runnable_clients().any(is_queued);
    }

    /// Reads the clock, and caches the result for `seems_turn_spent`.
    fn read_clock(&mut self) -> MonoTime {
        self.server.clock_us = self.server.host.mono_us();
        MonoTime(self.server.clock_us)
    }

    /// May the client's socket be read? An upload that must wait for memory is queued for that.
    fn accepts_input(&mut self, index: ClientIndex) -> bool {
        let Some(client) = self.server.clients.get_at(index) else { return true };
        let is_shedding = self.is_shedding_load();
        // A client can send faster than its postponed requests are executed or forwarded. Reading can stop safely
        // unless they wait for the client itself to read its replies.
        let is_postponed = client.flags.of(ClientFlags::PAUSED.or(ClientFlags::OUTPUT_PAUSED)) == ClientFlags::PAUSED
            || client.blocked.as_ref().is_some_and(|blocked| is_synchronous_in_redis(blocked.block.timeout_reply));
        let is_ahead = is_postponed && {
            let is_near_limit = client.is_near_query_limit(self.server.config.client_query_buffer_limit)
                || uploads::lacks_room_behind(&self.server, client);
            self.server.proxy.busy_session(index).map_or(is_near_limit, |session| {
                (is_near_limit || client.query_bytes() > UNFORWARDED_BYTES_MAX) && !session.needs_client()
            })
        };
        !client.flags.has(ClientFlags::DELAYED)
            && !is_ahead
            && client.queued_bytes() <= read_ahead_bytes(is_shedding)
            && (!client.flags.has(ClientFlags::INPUT_LEFT) || is_shedding)
            && !uploads::postpone_if_needed(&mut self.server, index)
    }
}

/// Whether Redis would complete the command that waits for this reply before it reads more input.
fn is_synchronous_in_redis(reply: TimeoutReply) -> bool {
    use TimeoutReply::{CarriedOut, Found, Freed, Migrated, NodesSaved, Searched};
    matches!(reply, CarriedOut | Found { .. } | Freed | Migrated { .. } | NodesSaved | Searched { .. })
}

fn read_ahead_bytes(is_shedding: bool) -> usize {
    if is_shedding { READ_AHEAD_BYTES_MAX } else { SHORT_PIPELINE_BYTES_MAX }
}
