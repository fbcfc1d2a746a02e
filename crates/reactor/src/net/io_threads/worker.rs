//! The event loop of an I/O thread. It sleeps without a timeout, and closes a connection only when ordered to.

use std::collections::VecDeque;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender};
use std::time::{Duration, Instant};

use mio::{Events, Interest, Poll, Token, Waker};

use super::activity::Activity;
use super::messages::{Address, INBOUND_BATCHES, Inbound, Instruction, Message, Outbound, Progress, Report};
use super::readable::{Backlog, Readable};
use super::unsent::{Unsent, Written};
use crate::base::{KeyHasher, Table, shrink_slots};
use crate::net::SHUTDOWN_WRITES_MAX;
use crate::net::connection::{Connection, ReadEnd};
use crate::net::departed::Departed;
use crate::net::handshakes::ReadyHandshakes;
use crate::node::{READ_BYTES_MAX, ReadBatch};
use crate::resp::output::Detached;
use crate::state::ClientIndex;
use crate::storage::{Incoming, alloc};
use crate::tls::failure::HandshakeFailure;

pub(super) const WAKE: Token = Token(usize::MAX);
/// The memory of a thread's read buffers.
pub(super) const BUFFER_BYTES: usize = INBOUND_BATCHES * (BATCH_BYTES + READ_BYTES_MAX);
/// A batch is full when it reaches this many bytes, or one of the limits on reads and reports that follow. An EOF
/// counts as a read.
const BATCH_BYTES: usize = 192 * 1024;
const BATCH_READS_MAX: usize = 128;
const BATCH_REPORTS_MAX: usize = 8;
/// How long a batch keeps growing while further sockets are ready. Each batch costs the main thread a wake-up.
const GATHER: Duration = Duration::from_micros(300);
/// A busy thread also waits up to `GATHER` for a batch that has fewer requests than this.
const BUSY_BATCH_REQUESTS: usize = 32;

pub(super) struct Worker {
    poll: Poll,
    from_main: Receiver<Message>,
    to_main: SyncSender<Message>,
    main: Arc<Waker>,
    hasher: KeyHasher,
    /// The connections that this thread serves, by client index.
    sockets: Vec<Option<Box<Owned>>>,
    /// Connections that can be read, and connections that can be written, without a new event.
    readable: Readable,
    writable: Vec<Address>,
    handshakes: ReadyHandshakes<Address>,
    /// The inbound batches that the main thread does not hold. The first one is being filled.
    free: VecDeque<Box<Inbound>>,
    gathering_since: Option<Instant>,
    activity: Activity,
    departed: Departed,
    reports: Vec<(Address, Report)>,
    progress: Progress,
    /// Does the main thread wait for `progress`?
    is_progress_awaited: bool,
}

/// A connection that this thread serves.
struct Owned {
    connection: Connection,
    /// Might the socket have unread input?
    is_readable: bool,
    /// Whether reading is paused until the main thread asks for more input.
    is_paused: bool,
    has_failed: bool,
    is_in_writable: bool,
    /// The last `Activity` window in which this connection was counted.
    last_window: u64,
    argument: Option<Box<Incoming>>,
    unsent: Unsent,
}

impl Worker {
    pub(super) fn new(
        poll: Poll,
        from_main: Receiver<Message>,
        to_main: SyncSender<Message>,
        main: Arc<Waker>,
        hasher: KeyHasher,
    ) -> Worker {
        let inbound = |_| {
            let (reports, progress, paused) = Default::default();
            Box::new(Inbound { batch: ReadBatch::new(BATCH_BYTES), ready_since: None, reports, progress, paused })
        };
        Worker {
            poll,
            from_main,
            to_main,
            main,
            hasher,
            sockets: Vec::new(),
            readable: Readable::new(Instant::now()),
            handshakes: Default::default(),
            writable: Vec::new(),
            free: (0..INBOUND_BATCHES).map(inbound).collect(),
            gathering_since: None,
            activity: Activity::new(Instant::now()),
            departed: Departed::default(),
            reports: Vec::new(),
            progress: Progress::default(),
            is_progress_awaited: false,
        }
    }

    pub(super) fn backlog(&self) -> Arc<Backlog> {
        self.readable.backlog.clone()
    }

    /// Serves connections until the process exits, or the poll fails.
    pub(super) fn run(&mut self) -> io::Error {
        let mut events = Events::with_capacity(256);
        loop {
            let can_read = (!self.readable.queue.is_empty() || !self.reports.is_empty()) && !self.free.is_empty();
            let has_work = can_read
                || !self.handshakes.is_empty()
                || !self.writable.is_empty()
                || !self.departed.is_empty()
                || self.gather();
            if !has_work {
                alloc::publish_thread();
            }
            match self.poll.poll(&mut events, has_work.then_some(Duration::ZERO)) {
                Err(error) if error.kind() != ErrorKind::Interrupted => return error,
                _ => self.turn(&events),
            }
        }
    }

    /// Waits for the current batch to grow, if there is one. Returns true if the next poll must not block.
    fn gather(&self) -> bool {
        let (Some(since), Some(inbound)) = (self.gathering_since, self.free.front()) else { return false };
        if self.is_too_small(&inbound.batch) {
            if self.free.len() < INBOUND_BATCHES {
                // The main thread is still executing the previous batch, and wakes this thread with its replies.
                return false;
            }
            // One sleep is cheaper than a wake-up for each request, and the poll cannot wait for less than a millisecond.
            std::thread::sleep(GATHER.saturating_sub(since.elapsed()));
        }
        true
    }

    fn is_too_small(&self, batch: &ReadBatch) -> bool {
        self.activity.is_busy() && (1..BUSY_BATCH_REQUESTS).contains(&batch.request_count())
    }

    fn turn(&mut self, events: &Events) {
        let start = Instant::now();
        self.activity.advance(start);
        self.readable.now = start;
        for event in events {
            let Some(Some(owned)) = self.sockets.get_mut(event.token().0) else { continue };
            let address = Address { index: ClientIndex(event.token().0 as u32), client: owned.connection.client };
            owned.connection.ended |= event.is_read_closed() || event.is_error();
            if event.is_readable() || owned.connection.ended || owned.connection.socket.is_handshaking() {
                owned.is_readable = true;
                owned.queue_read(address, &mut self.readable);
            }
            if event.is_writable() || event.is_error() {
                owned.queue_write(address, &mut self.writable);
            }
        }
        // The loop is bounded, so that a main thread that keeps sending cannot starve the reads.
        for _ in 0..super::QUEUE_MAX {
            match self.from_main.try_recv() {
                Ok(Message::Inbound(inbound)) => self.recycle(inbound),
                Ok(Message::Outbound(outbound)) => self.execute(outbound),
                Err(_) => break,
            }
        }
        self.write_unsent();
        self.read_batch();
        self.readable.publish();
        self.departed.close_slice(1);
        // Run one handshake step at a time, and none while requests are waiting in an unsent batch.
        if self.gathering_since.is_none()
            && let Some(address) = self.handshakes.pop()
        {
            self.advance_handshake(address);
        }
        self.progress.busy_us += start.elapsed().as_micros() as u64;
    }

    fn recycle(&mut self, mut inbound: Box<Inbound>) {
        let addresses = inbound.batch.reads.iter().map(|read| Address { index: read.index, client: read.client });
        for address in addresses.filter(|address| !inbound.paused.contains(address)) {
            self.resume(address, None);
        }
        inbound.batch.clear();
        inbound.paused.clear();
        inbound.ready_since = None;
        self.free.push_back(inbound);
    }

    fn resume(&mut self, address: Address, argument: Option<Box<Incoming>>) {
        if let Some(owned) = find(&mut self.sockets, address) {
            owned.is_paused = false;
            owned.argument = argument;
            owned.queue_read(address, &mut self.readable);
        }
    }

    fn execute(&mut self, mut outbound: Box<Outbound>) {
        let Outbound { instructions, output, .. } = &mut *outbound;
        for (address, instruction) in instructions.drain(..) {
            match instruction {
                Instruction::Write(chunks) => self.write(address, output, chunks),
                Instruction::Flush => {
                    if let Some(owned) = find(&mut self.sockets, address) {
                        owned.unsent.request_report();
                    }
                    self.note_written(address);
                }
                Instruction::Resume(argument) => self.resume(address, argument),
                Instruction::Adopt(connection) => self.adopt(address, *connection),
                Instruction::Return => {
                    let returned = self.remove(address).map(|connection| Report::Returned(Box::new(connection)));
                    self.reports.extend(returned.map(|report| (address, report)));
                }
                Instruction::Reset => {
                    if let Some(removed) = self.remove(address).as_mut() {
                        removed.set_reset_on_close(true);
                    }
                }
                Instruction::Close => {
                    let removed = self.remove(address);
                    if let Some(mut connection) = removed {
                        connection.send_close_notify();
                        self.departed.close(connection);
                    }
                }
            }
        }
        if outbound.is_last {
            self.finish(outbound);
        }
        std::mem::swap(&mut outbound.progress, &mut self.progress);
        let is_awaited = std::mem::take(&mut self.is_progress_awaited) || outbound.is_awaited;
        self.send(Message::Outbound(outbound));
        if is_awaited {
            super::wake(&self.main);
        }
    }

    /// Writes as much as the sockets still accept. The sockets stay open until the process exits, like those of the
    /// main thread.
    fn finish(&mut self, outbound: Box<Outbound>) -> ! {
        for _ in 0..SHUTDOWN_WRITES_MAX {
            self.write_unsent();
        }
        for owned in self.sockets.iter_mut().flatten() {
            owned.connection.send_close_notify();
        }
        self.send(Message::Outbound(outbound));
        loop {
            std::thread::park();
        }
    }

    fn adopt(&mut self, address: Address, mut connection: Connection) {
        self.departed.close_one();
        let index = address.index;
        let registered =
            self.poll.registry().register(connection.socket.source(), Token(index.as_usize()), Interest::READABLE);
        if self.sockets.len() <= index.as_usize() {
            self.sockets.resize_with(index.as_usize() + 1, || None);
        }
        self.sockets[index.as_usize()] = Some(Box::new(Owned {
            connection,
            is_readable: false,
            is_paused: false,
            has_failed: false,
            is_in_writable: false,
            last_window: 0,
            argument: None,
            unsent: Unsent::default(),
        }));
        if registered.is_err() {
            self.fail(address);
        }
    }

    fn remove(&mut self, address: Address) -> Option<Connection> {
        let slot = self.sockets.get_mut(address.index.as_usize())?;
        let mut connection = slot.take_if(|owned| owned.connection.client == address.client)?.connection;
        // This fails only if the socket was never registered.
        let _ = self.poll.registry().deregister(connection.socket.source());
        self.shrink_tables();
        Some(connection)
    }

    /// Called when a connection leaves, because this thread has no timer. The queues are drained in every turn, so they
    /// shrink only together with the table of connections.
    fn shrink_tables(&mut self) {
        let capacity = self.sockets.capacity();
        shrink_slots(&mut self.sockets);
        if self.sockets.capacity() < capacity {
            self.readable.queue.shrink_if_sparse();
            self.handshakes.shrink_queues();
        }
    }

    fn fail(&mut self, address: Address) {
        if let Some(owned) = find(&mut self.sockets, address) {
            owned.has_failed = true;
            self.reports.push((address, Report::Failed));
        }
    }

    fn write(&mut self, address: Address, output: &mut Detached, chunks: Range<u32>) {
        let Some(owned) = find(&mut self.sockets, address) else { return };
        if let Some(written) = owned.unsent.write_new(&mut owned.connection.socket, output, chunks) {
            self.after_write(address, written);
        }
    }

    fn write_unsent(&mut self) {
        for address in std::mem::take(&mut self.writable) {
            let Some(owned) = find(&mut self.sockets, address) else { continue };
            owned.is_in_writable = false;
            let written = owned.unsent.write_queued(&mut owned.connection.socket);
            self.after_write(address, written);
        }
    }

    fn after_write(&mut self, address: Address, written: Written) {
        let Some(owned) = find(&mut self.sockets, address) else { return };
        if written == Written::Partly {
            owned.queue_write(address, &mut self.writable);
        }
        let registry = self.poll.registry();
        let token = Token(address.index.as_usize());
        if written == Written::Failed {
            owned.unsent = Unsent::default();
            if owned.connection.note_broken() {
                owned.is_readable = true;
                owned.queue_read(address, &mut self.readable);
                self.reports.push((address, Report::Broken));
            }
            return;
        }
        if owned.connection.watch_write(registry, token, written == Written::Blocked).is_err() {
            return self.fail(address);
        }
        self.note_written(address);
    }

    fn note_written(&mut self, address: Address) {
        let Some(owned) = find(&mut self.sockets, address) else { return };
        let is_flushed = owned.unsent.take_requested_report(&owned.connection.socket);
        if is_flushed || owned.unsent.is_report_due() {
            self.progress.written.push((address, owned.unsent.take_unreported(&owned.connection.socket)));
            self.is_progress_awaited |= is_flushed;
        }
    }

    /// Reads the ready connections into the current batch. Sends the batch to the main thread once no further input is
    /// ready.
    fn read_batch(&mut self) {
        let Some(mut inbound) = self.free.pop_front() else { return };
        let reads_before = inbound.batch.reads.len();
        let mut is_full = false;
        for _ in 0..self.readable.queue.len() {
            let Some((address, since)) = self.readable.queue.pop_front() else { break };
            self.read(address, &mut inbound.batch);
            if !inbound.batch.reads.is_empty() {
                inbound.ready_since.get_or_insert(since);
            }
            is_full = inbound.batch.is_full()
                || inbound.batch.reads.len() >= BATCH_READS_MAX
                || self.reports.len() >= BATCH_READS_MAX
                || self.reports.iter().filter(|(_, report)| !matches!(report, Report::Eof)).count()
                    >= BATCH_REPORTS_MAX;
            if is_full {
                break;
            }
        }
        let is_growing = !is_full
            && (inbound.batch.reads.len() > reads_before || self.is_too_small(&inbound.batch))
            && self.gathering_since.get_or_insert_with(Instant::now).elapsed() < GATHER;
        if is_growing || inbound.batch.reads.is_empty() && self.reports.is_empty() && self.progress.written.is_empty() {
            return self.free.push_front(inbound);
        }
        self.gathering_since = None;
        self.is_progress_awaited = false;
        std::mem::swap(&mut inbound.reports, &mut self.reports);
        std::mem::swap(&mut inbound.progress, &mut self.progress);
        self.send(Message::Inbound(inbound));
        super::wake(&self.main);
    }

    fn read(&mut self, address: Address, batch: &mut ReadBatch) {
        let Some(owned) = find(&mut self.sockets, address) else { return };
        let connection = &mut owned.connection;
        if connection.socket.is_handshaking() {
            return self.handshakes.push(connection, address);
        }
        let mut report = None;
        let end = if let Some(argument) = &mut owned.argument {
            let (count, end) = connection.read_argument(argument);
            report = owned.argument.take_if(|_| count > 0).map(Report::Argument);
            end
        } else {
            let (count, end) = connection.read(batch);
            if count > 0 {
                batch.push(address.index, address.client, count, self.hasher);
                owned.is_paused = true;
                self.activity.note_read(&mut owned.last_window);
            }
            end
        };
        self.after_read(address, end, report);
    }

    fn advance_handshake(&mut self, address: Address) {
        let Some(owned) = find(&mut self.sockets, address) else { return };
        let (end, report) = match owned.connection.handshake() {
            Err(error) if error.kind() == ErrorKind::WouldBlock => (ReadEnd::Drained, None),
            Err(error) if error.kind() == ErrorKind::Interrupted => (ReadEnd::More, None),
            Err(error) => {
                let failure = HandshakeFailure::new(&error, owned.connection.socket.has_answered_hello());
                (ReadEnd::More, Some(Report::Handshake(Err(failure))))
            }
            Ok(peer) => (ReadEnd::More, Some(Report::Handshake(Ok(peer)))),
        };
        self.after_read(address, end, report);
    }

    fn after_read(&mut self, address: Address, end: ReadEnd, mut report: Option<Report>) {
        let Some(owned) = find(&mut self.sockets, address) else { return };
        owned.connection.more_to_read = false;
        match end {
            ReadEnd::More | ReadEnd::Drained => {}
            ReadEnd::Eof => {
                // Report the progress too: the main thread closes the connection immediately if it knows that nothing
                // is left to write.
                self.progress.written.push((address, owned.unsent.take_unreported(&owned.connection.socket)));
                report = Some(Report::Eof);
            }
            ReadEnd::Failed => return self.fail(address),
        }
        owned.is_readable = end == ReadEnd::More;
        owned.is_paused |= report.is_some();
        self.reports.extend(report.map(|report| (address, report)));
        owned.queue_read(address, &mut self.readable);
        if owned.connection.socket.wants_write() {
            owned.queue_write(address, &mut self.writable);
        }
    }

    fn send(&self, message: Message) {
        alloc::publish_thread();
        // A send error is ignored: the queue has space for every batch, and the receiver is dropped only while the
        // process exits.
        let _ = self.to_main.send(message);
    }
}

impl Owned {
    fn queue_read(&mut self, address: Address, readable: &mut Readable) {
        if self.is_readable && !self.is_paused && !std::mem::replace(&mut self.connection.more_to_read, true) {
            readable.push(address);
        }
    }

    fn queue_write(&mut self, address: Address, writable: &mut Vec<Address>) {
        if !std::mem::replace(&mut self.is_in_writable, true) {
            writable.push(address);
        }
    }
}

/// The connection, unless it has been closed or has failed.
fn find(sockets: &mut [Option<Box<Owned>>], address: Address) -> Option<&mut Owned> {
    let owned = sockets.get_mut(address.index.as_usize())?.as_deref_mut()?;
    (owned.connection.client == address.client && !owned.has_failed).then_some(owned)
}
