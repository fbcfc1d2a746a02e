//! Requests: from bytes to executed commands. All complete requests that were read are parsed first, and the buckets
//! and entries of their keys are prefetched. Then the requests are executed in order, for a slice of time: the rest of
//! a long pipeline waits until the other clients have been served. A slice covers at least 16 KiB of input.

use smallvec::SmallVec;

use crate::base::{Table, log};
use crate::dispatch::{self, Dispatched, Flow, backpressure, deliver, memory, oversized, unblock};
use crate::resp::{ArgAt, Parser, ProtocolError, RequestLimits, Status};
use crate::service::memory::uploads;
use crate::service::replication::replica;
use crate::service::shutdown;
use crate::service::slot_migration::import;
use crate::state::client::{Partial, wake};
use crate::state::context::BigArg;
use crate::state::{ClientFlags, ClientIndex, Server};
use crate::storage::{Incoming, Shared};
use crate::time_share;

use super::lookahead::EXAMINED;
use super::read_batch::{Read, ReadBatch, first_key, widen};
use super::scheduler::RESCHEDULED;
use super::{Node, log_closing};

/// The maximum number of requests that are parsed before the first of them is executed.
const BATCH_MAX: usize = 64;
/// Memory for up to this many arguments is kept from one batch to the next.
const BATCH_ARGS_KEPT: usize = 64 * 1024;
/// The limit on unexecuted input for a client that has never authenticated. It is also the minimum of
/// `client-query-buffer-limit`.
const ANONYMOUS_QUERY_MAX: usize = 1 << 20;
/// The longest argument from the source of a slot migration. Memory is allocated only as its bytes arrive.
const SOURCE_BULK_MAX: i64 = 1 << 36;
/// Above this many bytes of pending output, the output limit is checked after each request, and a client that has never
/// authenticated is disconnected.
const OUTPUT_WATCH_BYTES: usize = 64 * 1024;
/// Above `OUTPUT_WATCH_BYTES`, the reply budget is checked each time the output grows by this many bytes.
const OUTPUT_CHECK_BYTES: u64 = 16 * 1024;
/// The time slice for one client's requests, in microseconds. The rest of its pipeline continues after the other
/// clients have been served.
const SHARE_US: u64 = 100;
/// A client does not yield until this much of its input has executed. Redis reads this much at once and executes it
/// without interruption, and applications rely on that.
pub(super) const SHORT_PIPELINE_BYTES_MAX: usize = 16 * 1024;

/// Buffers for the requests of one batch, kept between turns.
#[derive(Debug, Default)]
pub(super) struct Batch {
    requests: Vec<Request>,
    /// Start and length of each argument in the buffer.
    args: Vec<(usize, usize)>,
    hashes: Vec<u64>,
    /// The maximum number of requests to parse at once. It is reset to the number that fit into the last exhausted time
    /// slice, and doubles after each fully executed batch.
    limit: usize,
    /// The number of requests that had been executed when the time slice ran out.
    executed: usize,
    parser: Parser,
    /// When the current client's time slice began. At `slice_end_us` it ends, and other clients must be served.
    slice_start_us: u64,
    slice_end_us: u64,
    /// The length of the current client's input when its slice began.
    slice_input_bytes: usize,
    /// The number of slices and of requests in this turn, for INFO.
    pub(super) turn_slices: u64,
    pub(super) turn_requests: u64,
    /// The part of `turn_requests` that is already counted for a client.
    pub(super) counted_requests: u64,
}

impl Batch {
    /// Releases the capacity that a request with many arguments has left, and returns the memory of the buffers. No
    /// batch may be executing.
    pub(super) fn shrink_buffers(&mut self) -> usize {
        self.requests.clear();
        self.args.clear();
        self.parser.reset();
        self.hashes.clear();
        self.requests.shrink_if_sparse()
            + self.args.shrink_if_sparse()
            + self.hashes.shrink_if_sparse()
            + self.parser.args.shrink_if_sparse()
    }
}

#[derive(Clone, Copy, Debug)]
struct Request {
    start: usize,
    end: usize,
    first_arg: usize,
    args: usize,
    /// The index of the argument that is the request's first key, if it has one.
    key: usize,
}

/// How much of an input buffer was executed, and why execution stopped.
enum Used {
    /// This many bytes are executed; an unfinished request follows.
    Until(usize),
    /// This many bytes are executed; no more of the client's requests may be executed for now.
    Stopped(usize),
    /// This many bytes are executed; the client's slice of the turn is used up.
    Later(usize),
    /// A long argument follows. Its request begins at `start`, the argument at `data`; the argument has `len` bytes.
    Big { start: usize, data: usize, len: usize },
    /// The bytes are not a valid request.
    Invalid(ProtocolError),
}

impl Node {
    /// Takes bytes read from the client at `index` and executes or queues the complete requests.
    #[inline(never)]
    pub fn receive(&mut self, index: ClientIndex, bytes: &[u8]) {
        let Some(client) = self.server.clients.at(index) else { return };
        if (self.server.overload.is_scheduling || client.flags.has(RESCHEDULED))
            && self.must_queue(index)
            && !self.begins_upload(index, bytes)
        {
            self.queue_input(index, bytes);
        } else {
            self.execute_input(index, bytes);
        }
    }

    /// Are these bytes only the start of a request with a long argument? It joins the queue once it is complete. If its
    /// start waited there, later requests would overtake its rest.
    fn begins_upload(&mut self, index: ClientIndex, bytes: &[u8]) -> bool {
        let has_no_input =
            self.server.clients.get_at(index).is_some_and(|client| client.partial.is_none() && client.queued.is_none());
        let limits = self.limits(index);
        self.scheduler.parser.reset();
        has_no_input && matches!(self.scheduler.parser.parse(bytes, limits), Ok(Status::Big { .. }))
    }

    /// Executes bytes that do not continue a long argument.
    fn execute_bytes(&mut self, index: ClientIndex, bytes: &[u8]) {
        let Some(client) = self.server.clients.at(index) else { return };
        client.net_input_bytes += bytes.len() as u64;
        client.read_events += 1;
        self.server.stats.total_net_input_bytes += bytes.len() as u64;
        self.server.stats.total_reads_processed += 1;
        client.last_interaction = self.server.now.mono;
        if client.partial.is_none() && !client.flags.has(stopped()) {
            self.begin_slice(bytes.len());
            let mut parser = std::mem::take(&mut self.batch.parser);
            parser.reset();
            let used = self.execute_all(index, bytes, 0, &mut parser);
            self.buffer_remainder(index, bytes, parser, used);
            self.finish_input(index);
        } else {
            let is_stopped = client.flags.has(stopped());
            client.partial.get_or_insert_default().append(bytes, is_stopped);
            self.execute_buffered(index);
        }
    }

    /// Like `receive`, for one read of a batch.
    pub fn receive_parsed(&mut self, batch: &mut ReadBatch, read: &Read) {
        let index = read.index;
        let bytes = widen(&read.bytes);
        let Some(client) = self.server.clients.at(index) else { return };
        if client.partial.is_some()
            || client.flags.has(stopped().or(RESCHEDULED))
            || !client.is_authenticated()
            || self.server.overload.is_scheduling
        {
            return self.receive(index, &batch.bytes[bytes]);
        }
        client.net_input_bytes += bytes.len() as u64;
        client.read_events += 1;
        client.last_interaction = self.server.now.mono;
        self.server.stats.total_net_input_bytes += bytes.len() as u64;
        self.server.stats.total_reads_processed += 1;
        self.begin_slice(bytes.len());
        match self.execute_parsed(batch, read) {
            Used::Until(done) if done == bytes.end => {}
            mut used => {
                let buf = &batch.bytes[..bytes.end];
                let mut parser = std::mem::take(&mut self.batch.parser);
                parser.reset();
                if let Used::Until(done) = used {
                    used = self.execute_all(index, buf, done, &mut parser);
                }
                self.buffer_remainder(index, buf, parser, used);
            }
        }
        self.finish_input(index);
    }

    /// Executes bytes, which may have been read before the client's long argument was discovered.
    #[inline]
    pub(super) fn execute_input(&mut self, index: ClientIndex, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            match self.fill_big(index, |space| std::io::Read::read(&mut bytes, space)) {
                Some(Ok(1..)) => {}
                // The argument is complete but was not executed: the client is over its limit and is being closed.
                Some(_) => return,
                None => return self.execute_bytes(index, bytes),
            }
        }
    }

    /// Executes the requests that were parsed ahead. The offsets in the result refer to the whole batch.
    fn execute_parsed(&mut self, batch: &mut ReadBatch, read: &Read) -> Used {
        let mut done = read.bytes.start as usize;
        let mut argv: SmallVec<&[u8], 24> = SmallVec::new();
        let buf = &batch.bytes[..read.bytes.end as usize];
        for index in widen(&read.requests) {
            if index >= batch.prefetched && index + 1 < batch.requests.len() {
                batch.prefetched = self.prefetch_parsed(batch, index);
            }
            let request = &batch.requests[index];
            argv.clear();
            for range in &batch.args[widen(&request.args)] {
                argv.push(&buf[widen(range)]);
            }
            if let Some(key) = argv.get(request.key as usize) {
                self.server.keyspace.know_key(key, request.hash);
            }
            if let Some(used) = self.execute_one(read.index, &argv, buf, done, request.end as usize) {
                return used;
            }
            done = request.end as usize;
        }
        Used::Until(done)
    }

    /// Prefetches the keys of the next requests, whichever clients sent them. Returns the index after the last one.
    #[inline(never)]
    fn prefetch_parsed(&mut self, batch: &ReadBatch, first: usize) -> usize {
        let Server { clients, keyspace, config, stats, .. } = &mut self.server;
        let end = batch.requests.len().min(first + config.prefetch_batch_max_size as usize);
        let requests = &batch.requests[first..end];
        if requests.len() < 2 {
            return end;
        }
        let runs = requests.chunk_by(|one, next| one.client_index == next.client_index);
        let runs: SmallVec<_, 16> = runs.filter_map(|run| Some((clients.at(run[0].client_index)?.db, run))).collect();
        for &(db, run) in &runs {
            for request in run {
                keyspace.prefetch_bucket_of_hash(db, request.hash);
            }
        }
        for &(db, run) in &runs {
            for request in run {
                keyspace.prefetch_entry(db, request.hash);
            }
        }
        // Without pipelining, the kernel evicts more cache lines between requests, so extra prefetching is worth its
        // cost.
        if runs.len() == requests.len() {
            keyspace.prefetch_objects(runs.iter().map(|(db, run)| (*db, run[0].hash)));
        }
        stats.prefetch_batches += 1;
        stats.prefetch_entries += requests.len() as u64;
        end
    }

    /// Have the requests of this turn used up its time?
    pub fn is_turn_spent(&self) -> bool {
        self.server.host.mono_us() >= self.scheduler.deadline_us
    }

    /// Like `is_turn_spent`, judged by the last reading of the clock.
    pub fn seems_turn_spent(&self) -> bool {
        self.batch.slice_start_us.max(self.server.clock_us) >= self.scheduler.deadline_us
    }

    /// Whether the client at `index` has input that cannot be executed yet.
    pub fn has_input_left(&mut self, index: ClientIndex) -> bool {
        self.server.clients.at(index).is_some_and(|client| client.flags.has(ClientFlags::INPUT_LEFT))
    }

    fn begin_slice(&mut self, input_bytes: usize) {
        let now = self.server.host.mono_us();
        self.batch.slice_start_us = now;
        self.batch.slice_end_us = now + SHARE_US;
        self.batch.slice_input_bytes = input_bytes;
        self.batch.turn_slices += 1;
    }

    /// Handles the end of the current client's time slice. `rest` is its input that is still to be executed. Returns
    /// true if the client must yield to other clients.
    #[cold]
    fn end_slice(&mut self, rest: &[u8]) -> bool {
        if rest.is_empty() {
            return true;
        }
        let Batch { slice_start_us, slice_end_us, slice_input_bytes, .. } = self.batch;
        let spent_us = slice_end_us.max(self.server.clock_us) - slice_start_us;
        // While the scheduler is active, a client that yields waits for all other clients, so it executes twice as much
        // first. Redis also doubles the read size of a busy connection.
        let bytes_min = SHORT_PIPELINE_BYTES_MAX * if self.server.overload.is_scheduling { 2 } else { 1 };
        if slice_input_bytes >= rest.len() + bytes_min && spent_us >= time_share::slice_us(&self.server, SHARE_US) {
            return true;
        }
        // Advance the clock, so that the TTLs and timeouts of the remaining commands do not start before a preceding
        // slow command.
        self.server.catch_up_clocks();
        self.batch.slice_end_us = self.server.now.mono.0 + SHARE_US;
        false
    }

    /// Processes input that arrived while the client could not be served.
    pub(super) fn resume(&mut self, index: ClientIndex) {
        let Server { clients, overload, now, .. } = &mut self.server;
        if let Some(client) = clients.at(index)
            && client.flags.of(stopped().or(ClientFlags::RATE_LIMITED)) == ClientFlags::RATE_LIMITED
            && client.partial.is_some()
            && self.scheduler.serving != Some(index)
            && overload.users.is_throttled(client.user_index, now.mono)
        {
            client.flags = client.flags.or(ClientFlags::INPUT_LEFT);
            return self.finish_input(index);
        }
        self.execute_buffered(index);
    }

    /// Executes a client's buffered input for one time slice.
    pub(super) fn execute_buffered(&mut self, index: ClientIndex) {
        // Account for the input buffer first, so that eviction does not count it as data while it is moved out of the
        // client.
        self.server.clients.recount(index);
        let Some(client) = self.server.clients.at(index) else { return };
        if !client.flags.has(stopped())
            && let Some(partial) = client.partial.take()
        {
            self.begin_slice(partial.buf.len() - partial.done);
            self.drain_partial(index, partial);
        }
        self.finish_input(index);
    }

    /// Executes the complete requests in a client's buffered input, and keeps the rest.
    fn drain_partial(&mut self, index: ClientIndex, mut partial: Box<Partial>) {
        loop {
            if partial.big.is_some() {
                return self.restore_partial(index, partial);
            }
            if partial.parser.is_complete() {
                // A request with long arguments is complete.
                match self.execute_partial(index, partial) {
                    Some(rest) => partial = rest,
                    None => return,
                }
            }
            if partial.bigs.is_empty() {
                let Partial { buf, done, parser, .. } = &mut *partial;
                let used = self.execute_all(index, buf, *done, parser);
                return self.retain_remainder(index, partial, used);
            }
            match partial.parser.parse(&partial.buf, self.limits(index)) {
                Ok(Status::Complete { .. }) => {}
                Ok(Status::Big { consumed, len }) => {
                    partial.big = Some(Incoming::new(&partial.buf[consumed..], len + 2));
                    partial.buf.truncate(consumed);
                }
                Ok(_) => return self.restore_partial(index, partial),
                Err(error) => return self.protocol_error(index, &error),
            }
        }
    }

    fn restore_partial(&mut self, index: ClientIndex, partial: Box<Partial>) {
        if let Some(client) = self.server.clients.at(index) {
            client.partial = Some(partial);
        }
    }

    fn limits(&mut self, index: ClientIndex) -> RequestLimits {
        let client = self.server.clients.at(index);
        let authenticated = client.as_ref().is_some_and(|client| client.is_authenticated());
        // The source of a slot migration sends writes that have already passed its own `proto-max-bulk-len`.
        let is_source = client.is_some_and(|client| client.flags.has(ClientFlags::SLOT_SOURCE));
        let bulk_max = if is_source { SOURCE_BULK_MAX } else { self.server.config.proto_max_bulk_len as i64 };
        RequestLimits { bulk_max, authenticated }
    }

    /// Executes the requests in `buf` from `pos` on. `parser` may have parsed a part of the first one already.
    fn execute_all(&mut self, index: ClientIndex, buf: &[u8], mut pos: usize, parser: &mut Parser) -> Used {
        loop {
            self.batch.requests.clear();
            self.batch.args.clear();
            let limits = self.limits(index);
            let begin = pos;
            let mut ending = None;
            let limit = self.batch.limit.max(1);
            while self.batch.requests.len() < limit {
                match parser.parse(&buf[pos..], limits) {
                    Ok(Status::Complete { consumed }) => {
                        let first_arg = self.batch.args.len();
                        for arg in &parser.args {
                            if let ArgAt::Buffer { start, len } = *arg {
                                self.batch.args.push((pos + start, len));
                            }
                        }
                        let args = self.batch.args.len() - first_arg;
                        let key = match self.batch.args.get(first_arg) {
                            Some(&(start, len)) if matches!(buf[start], b'e' | b'E' | b'f' | b'F') => {
                                first_key(&buf[start..start + len])
                            }
                            _ => 1,
                        };
                        let end = pos + consumed;
                        self.batch.requests.push(Request { start: pos, end, first_arg, args, key });
                        pos += consumed;
                        parser.reset();
                        // AUTH may change the limits for the requests after it, so they are parsed after it is
                        // executed.
                        if !limits.authenticated {
                            break;
                        }
                    }
                    other => {
                        ending = Some(other);
                        break;
                    }
                }
            }
            if !self.batch.requests.is_empty() {
                let used = self.execute_batch(index, buf);
                if self.batch.args.capacity() > BATCH_ARGS_KEPT {
                    self.batch.args = Vec::new();
                }
                // Requests that are left for the next slice are parsed again there.
                let fits = if let Some(Used::Later(_)) = used { self.batch.executed } else { limit * 2 };
                self.batch.limit = fits.clamp(1, BATCH_MAX);
                if let Some(used) = used {
                    parser.reset();
                    return used;
                }
            }
            match ending {
                None => {}
                Some(Ok(Status::Incomplete)) => return Used::Until(pos),
                Some(Ok(Status::Nothing { consumed })) => {
                    pos += consumed;
                    parser.reset();
                }
                Some(Ok(Status::Inline { consumed, argv })) => {
                    let argv: SmallVec<&[u8], 8> = argv.iter().map(Vec::as_slice).collect();
                    self.server.metrics.slot_stats.inline_bytes = Some(consumed);
                    self.batch.turn_requests += 1;
                    let flow = execute_request(&mut self.server, index, &argv, &[]);
                    self.server.metrics.slot_stats.inline_bytes = None;
                    parser.reset();
                    match flow {
                        Flow::Next if !self.must_stop_for_output(index) => pos += consumed,
                        Flow::Stop if self.skip_nodes_conf_wait(index, &buf[pos + consumed..]) => pos += consumed,
                        Flow::Next | Flow::Stop => return Used::Stopped(pos + consumed),
                        Flow::Postpone => {
                            self.mark_paused(index);
                            return Used::Stopped(pos);
                        }
                    }
                }
                Some(Ok(Status::Big { consumed, len })) => {
                    return Used::Big { start: pos, data: pos + consumed, len };
                }
                Some(Ok(Status::Complete { .. })) => unreachable!("complete requests are in the batch"),
                Some(Err(error)) => return Used::Invalid(error),
            }
            debug_assert!(pos > begin);
            if self.server.host.mono_us() >= self.batch.slice_end_us && self.end_slice(&buf[pos..]) {
                return Used::Later(pos);
            }
        }
    }

    /// Executes the batch. Returns `Some` if the client must stop, or if its time slice is used up.
    fn execute_batch(&mut self, client_index: ClientIndex, buf: &[u8]) -> Option<Used> {
        self.prefetch(client_index, buf);
        let mut argv: SmallVec<&[u8], 24> = SmallVec::new();
        for index in 0..self.batch.requests.len() {
            let request = self.batch.requests[index];
            argv.clear();
            let args = &self.batch.args[request.first_arg..request.first_arg + request.args];
            argv.extend(args.iter().map(|&(start, len)| &buf[start..start + len]));
            if let (Some(key), Some(&hash)) = (argv.get(request.key), self.batch.hashes.get(index)) {
                self.server.keyspace.know_key(key, hash);
            }
            if let Some(used) = self.execute_one(client_index, &argv, buf, request.start, request.end) {
                self.batch.executed = index + 1;
                return Some(used);
            }
        }
        None
    }

    /// Executes the request in `buf[start..end]`. Returns `Some` if the client must stop, or if its time slice is used
    /// up.
    #[inline(always)]
    fn execute_one(
        &mut self,
        index: ClientIndex,
        argv: &[&[u8]],
        buf: &[u8],
        start: usize,
        end: usize,
    ) -> Option<Used> {
        self.batch.turn_requests += 1;
        match execute_request(&mut self.server, index, argv, &[]) {
            Flow::Next => {}
            Flow::Stop if self.skip_nodes_conf_wait(index, &buf[end..]) => {}
            Flow::Stop => return Some(Used::Stopped(end)),
            Flow::Postpone => {
                self.mark_paused(index);
                return Some(Used::Stopped(start));
            }
        }
        if self.must_stop_for_output(index) {
            return Some(Used::Stopped(end));
        }
        (self.server.clock_us >= self.batch.slice_end_us && self.end_slice(&buf[end..])).then_some(Used::Later(end))
    }

    /// Called after each request. Must the client stop, because of the output that it has not read?
    #[inline(always)]
    fn must_stop_for_output(&mut self, index: ClientIndex) -> bool {
        self.server.clients.at(index).is_some_and(|client| client.out.len() > OUTPUT_WATCH_BYTES)
            && self.limit_output(index)
    }

    #[inline(never)]
    fn limit_output(&mut self, index: ClientIndex) -> bool {
        deliver::check_output_limit(&mut self.server, index);
        let Some(client) = self.server.clients.at(index).filter(|client| !client.flags.has(ClientFlags::CLOSING))
        else {
            return true;
        };
        if client.is_anonymous() {
            let id = client.id;
            log_closing(client, "too many unread replies before authentication");
            self.server.stats.client_output_buffer_limit_disconnections += 1;
            self.server.close_client(id, false);
            return true;
        }
        let position = client.out.position();
        if position < client.next_output_check {
            return false;
        }
        client.next_output_check = position + OUTPUT_CHECK_BYTES;
        backpressure::pause_if_backlogged(&mut self.server, index)
    }

    /// Prefetches the buckets, then the entries, of the keys that the batch will look up.
    fn prefetch(&mut self, index: ClientIndex, buf: &[u8]) {
        let Batch { requests, args, hashes, .. } = &mut self.batch;
        hashes.clear();
        if requests.len() < 2 {
            return;
        }
        let Some(db) = self.server.clients.at(index).map(|client| client.db) else { return };
        for request in requests.iter() {
            // A request without arguments has no key.
            let (start, len) = if request.args > request.key { args[request.first_arg + request.key] } else { (0, 0) };
            hashes.push(self.server.keyspace.prefetch_bucket(db, &buf[start..start + len]));
        }
        for &hash in hashes.iter() {
            self.server.keyspace.prefetch_entry(db, hash);
        }
    }

    fn mark_paused(&mut self, index: ClientIndex) {
        if let Some(client) = self.server.clients.at(index) {
            // A preceding ASKING still applies when the request is retried.
            client.flags = client.flags.or(ClientFlags::PAUSED).without(ClientFlags::ASKED);
            self.server.waiters.postponed.insert(client.id);
        }
    }

    /// Keeps the part of newly read bytes that could not be executed yet.
    fn buffer_remainder(&mut self, index: ClientIndex, buf: &[u8], parser: Parser, used: Used) {
        let done = match used {
            Used::Until(done) | Used::Stopped(done) | Used::Later(done) => done,
            Used::Big { start, .. } => start,
            Used::Invalid(error) => return self.protocol_error(index, &error),
        };
        if done == buf.len() {
            self.batch.parser = parser;
            return;
        }
        let (end, big) = match used {
            Used::Big { data, len, .. } => (data, Some(Incoming::new(&buf[data..], len + 2))),
            _ => (buf.len(), None),
        };
        let rest = Box::new(Partial { buf: buf[done..end].to_vec(), parser, big, ..Partial::default() });
        let used = if let Used::Later(_) = used { Used::Later(0) } else { Used::Until(0) };
        self.retain_remainder(index, rest, used);
    }

    /// Keeps the part of a client's buffered input that could not be executed yet.
    fn retain_remainder(&mut self, index: ClientIndex, mut partial: Box<Partial>, mut used: Used) {
        let has_backlog = !partial.backlog.is_empty();
        match used {
            // A long argument stays in the buffer if its rest is already in the backlog.
            Used::Until(done) | Used::Big { start: done, .. } if has_backlog => {
                partial.refill(done);
                used = Used::Later(0);
            }
            Used::Stopped(done) | Used::Later(done) if has_backlog && done == partial.buf.len() => partial.refill(done),
            Used::Until(done) | Used::Stopped(done) | Used::Later(done) => {
                if done == partial.buf.len() {
                    return;
                }
                partial.done = done;
                // Executed bytes are dropped once they are the greater part of the buffer, so each byte is copied only
                // once, however long the rest waits.
                if done > partial.buf.len() / 2 {
                    partial.buf = partial.buf[done..].to_vec();
                    partial.done = 0;
                }
            }
            Used::Big { start, data, len } => {
                let big = Incoming::new(&partial.buf[data..], len + 2);
                partial.buf.truncate(data);
                partial.buf.drain(..start);
                partial.buf.shrink_to_fit();
                partial.done = 0;
                partial.big = Some(big);
            }
            Used::Invalid(error) => return self.protocol_error(index, &error),
        }
        let Some(client) = self.server.clients.at(index) else { return };
        if client.flags.has(ClientFlags::CLOSING) {
            return;
        }
        client.partial = Some(partial);
        if matches!(used, Used::Later(_)) {
            client.flags = client.flags.or(ClientFlags::INPUT_LEFT);
        }
    }

    /// Reads the next bytes of the long argument that the client at `index` is sending, directly into the argument's
    /// allocation. Returns the result of `read`, or None if the client is not sending a long argument.
    pub fn fill_big<E>(
        &mut self,
        index: ClientIndex,
        read: impl FnOnce(&mut [u8]) -> Result<usize, E>,
    ) -> Option<Result<usize, E>> {
        let mut argument = self.lend_argument(index)?;
        let result = argument.read(read);
        self.return_argument(index, argument);
        Some(result)
    }

    /// Is the client in the middle of a long argument?
    pub fn awaits_argument(&mut self, index: ClientIndex) -> bool {
        self.server
            .clients
            .at(index)
            .and_then(|client| client.partial.as_ref())
            .is_some_and(|partial| partial.big.is_some())
    }

    /// Takes the long argument that the client is sending, to read into it. The client must get no other input before
    /// `return_argument`.
    #[inline]
    pub fn lend_argument(&mut self, index: ClientIndex) -> Option<Incoming> {
        let client = self.server.clients.at(index)?;
        let argument = client.partial.as_mut()?.big.as_mut()?;
        // Do not lend the argument while reads are queued: they must be processed before the bytes that are still in
        // the socket.
        (!client.flags.has(ClientFlags::QUEUED) || self.scheduler.serving == Some(index)).then(|| argument.lend())
    }

    /// Takes a long argument back, and continues with its request if it is complete.
    pub fn return_argument(&mut self, index: ClientIndex, argument: Incoming) {
        let Some(client) = self.server.clients.at(index) else { return };
        let Some(placeholder) = client.partial.as_mut().and_then(|partial| partial.big.as_mut()) else { return };
        let count = argument.len() - placeholder.len();
        *placeholder = argument;
        client.net_input_bytes += count as u64;
        client.read_events += 1;
        client.last_interaction = self.server.now.mono;
        self.server.stats.total_net_input_bytes += count as u64;
        if count > 0 && self.enforce_query_limit(index) {
            self.resume_if_big_complete(index);
            self.finish_input(index);
        }
    }

    /// If the long argument is complete, continues with its request.
    fn resume_if_big_complete(&mut self, index: ClientIndex) {
        let Some(client) = self.server.clients.at(index) else { return };
        let Some(partial) = client.partial.as_mut() else { return };
        let Some(big) = partial.big.take_if(|big| big.missing() == 0) else { return };
        let (bytes, rest) = big.into_bytes();
        partial.bigs.push(Shared::new(bytes));
        partial.parser.big_done();
        partial.buf.extend_from_slice(&rest);
        uploads::handle_argument(&mut self.server, index);
        if !self.must_queue(index) {
            self.resume(index);
        } else if let Some(client) = self.server.clients.at(index) {
            client.flags = client.flags.or(ClientFlags::INPUT_LEFT);
        }
    }

    /// Executes a request with long arguments. Returns the input after it, or None if no more of the client's requests
    /// may be executed for now.
    fn execute_partial(&mut self, client_index: ClientIndex, mut partial: Box<Partial>) -> Option<Box<Partial>> {
        let mut bigs: SmallVec<BigArg, 2> = SmallVec::new();
        let flow = {
            let mut argv: SmallVec<&[u8], 16> = SmallVec::new();
            for (index, arg) in partial.parser.args.iter().enumerate() {
                match *arg {
                    ArgAt::Buffer { start, len } => argv.push(&partial.buf[start..start + len]),
                    ArgAt::Big(number) => {
                        bigs.push((index, partial.bigs[number].clone()));
                        argv.push(&partial.bigs[number]);
                    }
                }
            }
            self.batch.turn_requests += 1;
            match uploads::is_oversized(&self.server, client_index) {
                true => oversized::refuse(&mut self.server, client_index, &argv),
                false => execute_request(&mut self.server, client_index, &argv, &bigs),
            }
        };
        if flow == Flow::Postpone {
            self.mark_paused(client_index);
            self.restore_partial(client_index, partial);
            return None;
        }
        uploads::end(&mut self.server, client_index);
        let must_stop = flow != Flow::Next || self.must_stop_for_output(client_index);
        let buf = partial.buf.split_off(partial.parser.parsed());
        if buf.is_empty() {
            return None;
        }
        let rest = Box::new(Partial { buf, ..Partial::default() });
        if !must_stop {
            return Some(rest);
        }
        self.restore_partial(client_index, rest);
        None
    }

    fn protocol_error(&mut self, index: ClientIndex, error: &ProtocolError) {
        let Some(client) = self.server.clients.at(index) else { return };
        log_closing(client, &error.to_string());
        client.flags = client.flags.or(ClientFlags::PROTOCOL_ERROR);
        let id = client.id;
        uploads::end(&mut self.server, index);
        if let Some(session) = self.server.proxy.session(index).filter(|session| !session.is_idle()) {
            session.protocol_error = Some(error.to_string());
            return;
        }
        dispatch::write_error(&mut self.server, index, &error.to_string());
        self.server.close_client(id, true);
    }

    /// Finishes processing a client's input: schedules its output for writing, updates its memory usage, and enforces
    /// its limits.
    fn finish_input(&mut self, index: ClientIndex) {
        let server = &mut self.server;
        deliver::note_output_at(server, index);
        let requests = self.batch.turn_requests - self.batch.counted_requests;
        self.batch.counted_requests = self.batch.turn_requests;
        let Some(client) = server.clients.at(index) else { return };
        client.pipelines += u64::from(requests > 0);
        client.pipelined_requests += requests;
        let query = client.query_bytes();
        let had_input = client.usage.input > 0;
        let flags = client.flags;
        let has_state = client.multi.is_some() || !client.watched.is_empty();
        if query > 0 && client.flags.has(ClientFlags::BLOCKED) {
            let id = client.id;
            if unblock::is_in_lease_deadlock(&server.clients, &mut server.keyspace, server.now.mono, id) {
                wake::unblock_client(server, id, None);
            }
        }
        self.enforce_query_limit(index);
        let server = &mut self.server;
        if server.config.maxmemory_clients.bytes(server.config.maxmemory) > 0 || query > 0 {
            memory::count_sender(server, index);
        } else if had_input || server.memory.is_gated && has_state {
            server.clients.recount(index);
        }
        if query > 0 {
            uploads::handle_input(server, index);
        }
        if flags.has(EXAMINED) && self.look_ahead(index) {
            self.resume(index);
        } else if flags.has(RESCHEDULED) {
            self.reschedule(index);
        }
    }
}

impl Node {
    /// Closes a client whose unexecuted input exceeds `client-query-buffer-limit`. Returns false if it closed the
    /// client.
    fn enforce_query_limit(&mut self, index: ClientIndex) -> bool {
        let server = &mut self.server;
        let Some(client) = server.clients.at(index) else { return false };
        let query = client.query_bytes();
        server.stats.client_recent_max_input_buffer = server.stats.client_recent_max_input_buffer.max(query);
        // As in Redis, the complete arguments of a request do not count toward a lowered limit.
        let limit = server.config.client_query_buffer_limit;
        if query <= ANONYMOUS_QUERY_MAX
            || client.unparsed_bytes() as u64 <= limit && query as u64 <= limit.max(1 << 30) && !client.is_anonymous()
            || client.flags.has(ClientFlags::SLOT_SOURCE)
        {
            return true;
        }
        log::warning(&format!(
            "Closing client that reached max query buffer length: {} qbuf={query}",
            client.log_identity()
        ));
        let id = client.id;
        server.stats.client_query_buffer_limit_disconnections += 1;
        server.close_client(id, false);
        false
    }
}

/// The flags that prevent a client's requests from being executed.
pub(super) const fn stopped() -> ClientFlags {
    ClientFlags::BLOCKED
        .or(ClientFlags::CLOSING)
        .or(ClientFlags::CLOSE_AFTER_REPLY)
        .or(ClientFlags::PAUSED)
        .or(ClientFlags::OUTPUT_PAUSED)
        .or(ClientFlags::PROTOCOL_ERROR)
        .or(ClientFlags::SCRIPT)
}

/// Dispatches a request, and calls the service that completes it if there is one.
#[inline(always)]
fn execute_request(server: &mut Server, index: ClientIndex, argv: &[&[u8]], bigs: &[BigArg]) -> Flow {
    if server.is_replica() {
        replica::before_request(server, index, argv[0]);
    }
    match dispatch::execute_request(server, index, argv, bigs) {
        Dispatched::Done(flow) => return flow,
        Dispatched::Import(id) => import::take(server, index, id, argv),
        Dispatched::Shutdown(request) => shutdown::begin(server, request, Some(index)),
    }
    server.keyspace.forget_key();
    dispatch::flow_of(&server.clients, index)
}
