//! I/O threads: they own the sockets of ordinary clients, and do the reads, TLS, parsing and writes. This file starts them
//! and carries batches to and from them. Deliberately absent: any access to the node from those threads. Called by the main
//! loop; docs/internals/io-threads.md describes the protocol.

mod activity;
mod messages;
mod readable;
mod remote;
mod unsent;
mod worker;

use std::collections::VecDeque;
use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use mio::{Poll, Waker};

use super::MainLoop;
use crate::base::{KeyHasher, Ledger, MonoTime, log, shrink_slots};
use crate::clock::Clock;
use crate::logging::emergency;
use crate::resp::output::{Chunk, Detached};
use crate::storage::alloc;
use crate::threads;
pub(super) use messages::Address;
use messages::{INBOUND_BATCHES, Inbound, Instruction, Message, OUTBOUND_BATCHES, Outbound};
use readable::Backlog;
use remote::Remote;
use worker::Worker;

/// The capacity of each queue. It can hold every batch, so a send never blocks.
const QUEUE_MAX: usize = INBOUND_BATCHES + OUTBOUND_BATCHES;
/// The capacity that an outbound batch keeps for its next use.
const COPIED_BYTES_KEPT: usize = 256 * 1024;
const INSTRUCTIONS_KEPT: usize = 512;
/// How long the exit waits for the threads to write the last replies.
const FINISH_TIMEOUT: Duration = Duration::from_secs(2);

/// The main thread's state for all I/O threads. Empty with `io-threads 1`.
#[derive(Default)]
pub(super) struct IoThreads {
    threads: Vec<Thread>,
    /// The connections that I/O threads serve, by client index.
    remotes: Vec<Option<Remote>>,
    /// Batches to execute, oldest first, each with the index of its thread.
    received: VecDeque<(usize, Box<Inbound>)>,
}

struct Thread {
    to_thread: SyncSender<Message>,
    from_thread: Receiver<Message>,
    waker: Waker,
    backlog: Arc<Backlog>,
    /// The batch that collects new instructions. While `spare` is empty it cannot be sent and keeps growing, by at most
    /// one output window (`WINDOW_BYTES`) per client.
    next: Box<Outbound>,
    spare: VecDeque<Box<Outbound>>,
    /// Has a message been sent since the last wake-up?
    needs_wake: bool,
}

impl IoThreads {
    pub(super) fn is_active(&self) -> bool {
        !self.threads.is_empty()
    }

    /// Did the last turn run out of time before it had executed all input?
    pub(super) fn has_input(&self) -> bool {
        !self.received.is_empty()
    }

    /// When the oldest input that the node has not received yet became ready.
    pub(super) fn unread_since(&self, clock: &Clock) -> Option<MonoTime> {
        let in_batches = self.received.iter().filter_map(|(_, inbound)| inbound.ready_since);
        let since = in_batches.chain(self.threads.iter().filter_map(|thread| thread.backlog.since())).min()?;
        Some(MonoTime(clock.mono_us().saturating_sub(since.elapsed().as_micros() as u64)))
    }

    /// Releases the unused capacity of the table of connections, and returns its memory.
    pub(super) fn shrink_table(&mut self) -> usize {
        shrink_slots(&mut self.remotes)
    }

    fn instruct(&mut self, thread: usize, address: Address, instruction: Instruction) {
        self.threads[thread].next.instructions.push((address, instruction));
    }
}

impl Thread {
    fn start(number: usize, main: Arc<Waker>, hasher: KeyHasher, ledger: &Ledger) -> io::Result<Thread> {
        let poll = Poll::new()?;
        let waker = Waker::new(poll.registry(), worker::WAKE)?;
        let (to_thread, from_main) = sync_channel(QUEUE_MAX);
        let (to_main, from_thread) = sync_channel(QUEUE_MAX);
        let mut worker = Worker::new(poll, from_main, to_main, main, hasher);
        let backlog = worker.backlog();
        threads::spawn(&format!("io_thd_{number}"), move || {
            // A panic has already been reported by the panic hook. In either case the process must exit, because this
            // thread's clients would otherwise hang.
            if let Ok(error) = catch_unwind(AssertUnwindSafe(|| worker.run())) {
                emergency(format_args!("I/O thread {number} cannot poll its sockets: {error}"));
            }
            std::process::abort();
        })?;
        let outbound = || {
            let output = Detached { ledger: ledger.clone(), ..Detached::default() };
            Box::new(Outbound { output, ..Outbound::default() })
        };
        let spare = (0..OUTBOUND_BATCHES).map(|_| outbound()).collect();
        Ok(Thread { to_thread, from_thread, waker, backlog, next: outbound(), spare, needs_wake: false })
    }

    fn send(&mut self, message: Message) {
        assert!(self.to_thread.try_send(message).is_ok(), "an I/O thread's queue has space for every batch");
        self.needs_wake = true;
    }

    /// Sends the collected instructions if a batch is free.
    fn submit(&mut self, pooled_bytes: &mut usize) {
        self.next.count_as_pooled(pooled_bytes);
        if (!self.next.instructions.is_empty() || self.next.is_last)
            && let Some(spare) = self.spare.pop_back()
        {
            let mut outbound = std::mem::replace(&mut self.next, spare);
            outbound.is_awaited = self.spare.is_empty();
            self.send(Message::Outbound(outbound));
        }
        if std::mem::take(&mut self.needs_wake) {
            wake(&self.waker);
        }
    }
}

impl Outbound {
    /// Counts the buffers of a batch as working memory, like the pool of reply buffers.
    fn count_as_pooled(&mut self, pooled_bytes: &mut usize) {
        let lists = self.output.chunks.capacity() * size_of::<Chunk>()
            + self.instructions.capacity() * size_of::<(Address, Instruction)>();
        let bytes = alloc::good_size(self.output.copied.capacity()) + lists;
        *pooled_bytes = *pooled_bytes + bytes - std::mem::replace(&mut self.pooled_bytes, bytes);
    }
}

impl MainLoop {
    /// Starts the threads that `io-threads` asks for. They inherit the CPU affinity of the calling thread.
    pub(crate) fn start_io_threads(&mut self, waker: &Arc<Waker>) -> io::Result<()> {
        let server = &mut self.node.server;
        let count = server.config.io_threads.count(std::thread::available_parallelism().map_or(1, usize::from));
        for number in 1..count {
            self.io.threads.push(Thread::start(
                number,
                waker.clone(),
                server.keyspace.key_hasher(),
                server.keyspace.ledger(),
            )?);
            server.stats.io_threads.push(Default::default());
            server.memory.pooled_bytes += worker::BUFFER_BYTES;
        }
        if count > 1 {
            log::notice(&format!("Threaded I/O is enabled: {count} threads, including the main thread"));
        }
        Ok(())
    }

    /// Receives the I/O threads' messages, and executes their input while the turn has time left.
    pub(super) fn receive_from_io_threads(&mut self) {
        for thread in 0..self.io.threads.len() {
            while let Ok(message) = self.io.threads[thread].from_thread.try_recv() {
                self.handle_message(thread, message);
            }
        }
        while let Some((thread, mut inbound)) = self.io.received.pop_front() {
            self.report_freeze();
            if !self.execute_inbound(thread, &mut inbound) {
                return self.io.received.push_front((thread, inbound));
            }
            self.io.threads[thread].send(Message::Inbound(inbound));
            if self.node.seems_turn_spent() {
                return;
            }
        }
    }

    fn handle_message(&mut self, thread: usize, message: Message) {
        match message {
            Message::Inbound(mut inbound) => {
                self.apply_progress(thread, &mut inbound.progress);
                self.io.received.push_back((thread, inbound));
            }
            Message::Outbound(mut outbound) => {
                self.apply_progress(thread, &mut outbound.progress);
                outbound.charges = Vec::new();
                let output = &mut outbound.output;
                for buffer in output.chunks.drain(..).filter_map(Chunk::into_buffer) {
                    self.keep_buffer(buffer);
                }
                output.copied.clear();
                output.copied.shrink_to(COPIED_BYTES_KEPT);
                output.chunks.shrink_to(INSTRUCTIONS_KEPT);
                outbound.instructions.shrink_to(INSTRUCTIONS_KEPT);
                outbound.count_as_pooled(&mut self.node.server.memory.pooled_bytes);
                self.io.threads[thread].spare.push_back(outbound);
            }
        }
    }

    /// Sends the instructions of this turn.
    #[inline]
    pub(super) fn submit_to_io_threads(&mut self) {
        if self.io.is_active() {
            self.submit_instructions();
        }
    }

    fn submit_instructions(&mut self) {
        self.resume_reading();
        for thread in &mut self.io.threads {
            thread.submit(&mut self.node.server.memory.pooled_bytes);
        }
    }

    /// Called before the process exits. Waits until the threads have written as much of the replies as the sockets
    /// accept.
    pub(super) fn finish_io_threads(&mut self) {
        let deadline = Instant::now() + FINISH_TIMEOUT;
        for thread in &mut self.io.threads {
            thread.next.is_last = true;
            loop {
                thread.submit(&mut self.node.server.memory.pooled_bytes);
                match thread.from_thread.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
                    Ok(Message::Outbound(outbound)) if !outbound.is_last => thread.spare.push_back(outbound),
                    Ok(Message::Inbound(_)) => {}
                    Ok(Message::Outbound(_)) | Err(_) => break,
                }
            }
        }
    }
}

fn wake(waker: &Waker) {
    // This fails only while the process exits, when the other thread's poll has been dropped.
    let _ = waker.wake();
}
