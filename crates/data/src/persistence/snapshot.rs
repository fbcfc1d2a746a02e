//! Passes the pieces of a snapshot to a writer on another thread. The node sends pieces as it takes them and polls for
//! the outcome. Dropping an unfinished snapshot aborts it.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::base::Charge;
use crate::base::disk::reason;
use crate::base::job::{Job, Progress, Received, Sleep, Urgency, Wait, Wake, receive};
use crate::keyspace::SnapshotPiece;
use crate::storage::{Type, Value, alloc};

/// A sink may buffer a string of up to this length. It passes longer ones on in chunks.
pub(super) const BUFFERED_STRING_MAX: usize = 1 << 20;
/// An upper bound on a sink's buffer memory while it writes only short values.
const BASE_BYTES: usize = 256 * 1024;

/// Writes a piece. The sink's buffers are charged before they are allocated, or the event loop would count them as
/// data.
pub(super) fn write_charged(
    sink: &mut dyn PieceSink,
    piece: &mut SnapshotPiece,
    charge: &mut Charge,
    after_key: &mut dyn FnMut(),
) -> io::Result<()> {
    let mut kept = charge.bytes().max(BASE_BYTES);
    let mut temporary = 0;
    for entry in piece.shared_entries() {
        kept = kept.max(BASE_BYTES + 2 * entry.shared_bytes().min(BUFFERED_STRING_MAX));
        if let Value::Compressed(value) = entry.value() {
            temporary = temporary.max(value.plain_len());
        }
        if let Value::Object(object) = entry.value()
            && sink.serializes_whole(entry.value_type())
        {
            // A serialized value can be larger than the value in memory, and its buffer grows by doubling.
            temporary = temporary.max(3 * object.memory_bytes());
        }
    }
    charge.set(kept + temporary);
    let result = sink.piece(piece, after_key);
    alloc::publish_thread();
    charge.set(kept);
    result
}

/// Serializes the pieces of a snapshot: to a file, to commands, or to a stream for replicas.
pub trait PieceSink: Send {
    /// Writes the next piece, and may free parts of its large values meanwhile. Calls `after_key` after each key.
    ///
    /// # Errors
    /// Any disk or link error.
    fn piece(&mut self, piece: &mut SnapshotPiece, after_key: &mut dyn FnMut()) -> io::Result<()>;

    /// A counter of the bytes that the sink has written. It also advances within a large value.
    fn written_bytes(&self) -> Arc<AtomicU64> {
        Arc::default()
    }

    /// Whether the sink builds the entire serialization of a value of this type in memory.
    fn serializes_whole(&self, type_: Type) -> bool {
        type_ == Type::Json
    }

    /// Creates the output file if it does not exist yet. A failure is reported later, by `finish`.
    fn create(&mut self) {}

    /// Completes the output after the last piece. Returns the bytes written.
    ///
    /// # Errors
    /// Any disk or link error.
    fn finish(&mut self) -> io::Result<u64>;

    /// Discards the output after an abort or a failure.
    fn abandon(&mut self);
}

/// How a snapshot ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SnapshotEnd {
    /// Complete, with its size in bytes.
    Written(u64),
    /// Failed, with the reason.
    Failed(String),
}

/// Artificial delays sleep in steps of this many microseconds, so that they can be interrupted.
const SLEEP_STEP_US: i64 = 10_000;

enum Request {
    /// Write the first of `Shared::pieces`.
    Piece,
    Finish,
}

#[derive(Default)]
struct Shared {
    /// The pieces that wait for the writer. An abort frees them even if the writer hangs, so that the next snapshot
    /// can start.
    pieces: Mutex<VecDeque<SnapshotPiece>>,
    keys: AtomicUsize,
    /// The delay per key (`rdb-key-save-delay`), in microseconds. A negative value -N means one microsecond every N
    /// keys.
    key_delay_us: AtomicU64,
    /// Was the `Snapshot` handle dropped?
    unwanted: AtomicBool,
    end: Mutex<Option<SnapshotEnd>>,
}

impl Shared {
    fn pieces(&self) -> MutexGuard<'_, VecDeque<SnapshotPiece>> {
        self.pieces.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn key_delay_us(&self) -> i64 {
        self.key_delay_us.load(Ordering::Relaxed) as i64
    }

    /// Sleeps after a key. Returns early if the delay is reduced or the snapshot is aborted.
    fn delay(&self, done: u64, sleep: &Sleep) {
        if self.unwanted.load(Ordering::Relaxed) {
            return;
        }
        match self.key_delay_us() {
            0 => {}
            1.. => {
                let mut slept = 0;
                while slept < self.key_delay_us() && !self.unwanted.load(Ordering::Relaxed) {
                    let step = (self.key_delay_us() - slept).clamp(1, SLEEP_STEP_US);
                    sleep(step as u64);
                    slept += step;
                }
            }
            every => {
                if done.is_multiple_of(every.unsigned_abs()) {
                    sleep(1);
                }
            }
        }
    }
}

/// How a snapshot is to be written.
#[derive(Clone, Debug)]
pub struct SnapshotOptions {
    /// The delay per key (`rdb-key-save-delay`), in microseconds. A negative value -N means one microsecond every N
    /// keys.
    pub key_delay_us: i32,
    /// The writer's priority, which depends on whether anything waits for the snapshot.
    pub urgency: Urgency,
    /// The name and value of the directive that lists the CPUs to use.
    pub processors: (&'static str, String),
}

/// The node's handle to a snapshot.
pub struct Snapshot {
    requests: Sender<Request>,
    written_bytes: Arc<AtomicU64>,
    shared: Arc<Shared>,
}

impl Snapshot {
    /// A snapshot that goes to `sink`, and the job that writes it. `charge` accounts for its buffers.
    pub fn new(
        sink: Box<dyn PieceSink>,
        mut buffers: Charge,
        options: SnapshotOptions,
        wake: Wake,
        sleep: Sleep,
    ) -> (Snapshot, Box<dyn Job>) {
        // The sink has already allocated its buffers, so charge them now instead of waiting for the first piece.
        buffers.set(buffers.bytes().max(BASE_BYTES));
        let (sender, requests) = channel();
        let shared = Arc::new(Shared::default());
        shared.key_delay_us.store(i64::from(options.key_delay_us) as u64, Ordering::Relaxed);
        let written_bytes = sink.written_bytes();
        let job = SnapshotJob {
            requests,
            sink: Some(sink),
            aborted: None,
            buffers,
            shared: shared.clone(),
            options,
            wake,
            sleep,
        };
        (Snapshot { requests: sender, written_bytes, shared }, Box::new(job))
    }

    /// Sends the next piece. If the job has exited, `end` returns the reason.
    pub fn send(&self, piece: SnapshotPiece) {
        self.shared.pieces().push_back(piece);
        if self.requests.send(Request::Piece).is_err() {
            self.shared.pieces().clear();
        }
    }

    /// Whether any piece waits for the writer, besides the one that it is writing.
    pub fn has_queued_pieces(&self) -> bool {
        !self.shared.pieces().is_empty()
    }

    /// Signals that all pieces were sent.
    pub fn finish(&self) {
        let _ = self.requests.send(Request::Finish);
    }

    /// Keys written so far.
    pub fn keys_written(&self) -> usize {
        self.shared.keys.load(Ordering::Relaxed)
    }

    /// A counter that increases whenever the writer makes progress.
    pub fn progress(&self) -> u64 {
        self.keys_written() as u64 + self.written_bytes.load(Ordering::Relaxed)
    }

    /// Changes the delay per key.
    pub fn set_key_delay(&self, us: i32) {
        self.shared.key_delay_us.store(i64::from(us) as u64, Ordering::Relaxed);
    }

    /// The outcome, once the writer has finished.
    pub fn end(&self) -> Option<SnapshotEnd> {
        self.shared.end.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

impl Drop for Snapshot {
    fn drop(&mut self) {
        self.shared.unwanted.store(true, Ordering::Relaxed);
        self.shared.pieces().clear();
    }
}

struct SnapshotJob {
    requests: Receiver<Request>,
    /// The destination of the pieces. It is None after a failure, and further pieces are then dropped.
    sink: Option<Box<dyn PieceSink>>,
    /// The sink of an aborted snapshot. Closing a large file is slow, so the sink is dropped only after the current
    /// piece has been freed, because the next snapshot may wait for that.
    aborted: Option<Box<dyn PieceSink>>,
    buffers: Charge,
    shared: Arc<Shared>,
    options: SnapshotOptions,
    wake: Wake,
    sleep: Sleep,
}

impl SnapshotJob {
    fn end(&mut self, end: SnapshotEnd) {
        *self.shared.end.lock().unwrap_or_else(PoisonError::into_inner) = Some(end);
        (self.wake)();
    }

    fn fail(&mut self, error: &io::Error) {
        if let Some(mut sink) = self.sink.take() {
            sink.abandon();
        }
        self.end(SnapshotEnd::Failed(reason(error)));
    }

    /// Discards an aborted snapshot, even if all of its pieces have arrived.
    fn discard_if_aborted(&mut self) {
        if self.shared.unwanted.load(Ordering::Relaxed)
            && let Some(mut sink) = self.sink.take()
        {
            sink.abandon();
            self.aborted = Some(sink);
        }
    }

    fn has_ended(&self) -> bool {
        self.shared.end.lock().unwrap_or_else(PoisonError::into_inner).is_some()
    }

    fn take(&mut self, piece: &mut SnapshotPiece) {
        self.discard_if_aborted();
        let Some(sink) = &mut self.sink else { return };
        let shared = &self.shared;
        let sleep = &self.sleep;
        let mut after_key = || {
            let done = shared.keys.fetch_add(1, Ordering::Relaxed) as u64 + 1;
            shared.delay(done, sleep);
        };
        if let Err(error) = write_charged(&mut **sink, piece, &mut self.buffers, &mut after_key) {
            self.fail(&error);
        }
    }
}

/// A job that is dropped early, for example by a panic, still reports an outcome.
impl Drop for SnapshotJob {
    fn drop(&mut self) {
        self.shared.pieces().clear();
        if self.has_ended() {
            return;
        }
        if let Some(mut sink) = self.sink.take() {
            sink.abandon();
        }
        self.end(SnapshotEnd::Failed("the writer thread exited unexpectedly".to_owned()));
    }
}

impl Job for SnapshotJob {
    fn urgency(&self) -> Urgency {
        self.options.urgency
    }

    fn processors(&self) -> (&'static str, &str) {
        (self.options.processors.0, &self.options.processors.1)
    }

    fn run(&mut self, wait: Wait) -> Progress {
        loop {
            match receive(&self.requests, wait) {
                Received::Item(Request::Piece) => {
                    // The queue's lock orders a missing piece after `unwanted`, so `Finish` then discards the output.
                    let Some(mut piece) = self.shared.pieces().pop_front() else { continue };
                    self.take(&mut piece);
                    drop(piece);
                    alloc::publish_thread();
                    // Wake the event loop, so that work that was throttled for lack of memory can resume.
                    (self.wake)();
                }
                Received::Item(Request::Finish) => {
                    self.discard_if_aborted();
                    // After the next call of `discard_if_aborted`, a save can be aborted only by removing its file, so
                    // the file must exist by then.
                    if let Some(sink) = &mut self.sink {
                        sink.create();
                    }
                    self.discard_if_aborted();
                    if let Some(mut sink) = self.sink.take() {
                        match sink.finish() {
                            Ok(bytes) => self.end(SnapshotEnd::Written(bytes)),
                            Err(error) => {
                                sink.abandon();
                                self.end(SnapshotEnd::Failed(reason(&error)));
                            }
                        }
                    }
                    return Progress::Done;
                }
                Received::Empty => return Progress::Idle,
                Received::Closed => {
                    self.discard_if_aborted();
                    return Progress::Done;
                }
            }
        }
    }
}
