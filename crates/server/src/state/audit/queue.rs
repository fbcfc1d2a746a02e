//! The lines of the audit log that wait for its writer. A line stays here until it is written, and the lock is never
//! held during I/O. If the queue is full, a new line is dropped, but still takes its sequence number.

use std::collections::VecDeque;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

use super::record::{Priority, Record};
use crate::base::{Account, Charge, Ledger, UnixMillis};

const QUEUE_BYTES_MAX: usize = 1 << 20;
/// The most bytes that the writer takes at once.
pub const BATCH_BYTES_MAX: usize = 64 << 10;

#[derive(Debug)]
pub struct AuditLog {
    queue: Mutex<Queue>,
    has_lines: Condvar,
    /// The buffers are allocated at once, as working memory, so that no event evicts a key.
    _charge: Charge,
}

#[derive(Debug)]
struct Queue {
    lines: VecDeque<u8>,
    events: u64,
    dropped_events: u64,
    has_failed: bool,
}

/// The figures for INFO.
#[derive(Default)]
pub struct Status {
    pub(crate) events: u64,
    pub(crate) dropped_events: u64,
    pub pending_bytes: usize,
    pub(crate) has_failed: bool,
}

impl AuditLog {
    pub fn new(ledger: &Ledger) -> AuditLog {
        let lines = VecDeque::with_capacity(QUEUE_BYTES_MAX);
        AuditLog {
            queue: Mutex::new(Queue { lines, events: 0, dropped_events: 0, has_failed: false }),
            has_lines: Condvar::new(),
            _charge: ledger.charge(Account::CommandLog, QUEUE_BYTES_MAX + BATCH_BYTES_MAX),
        }
    }

    pub fn push(&self, now: UnixMillis, record: &Record) {
        let mut queue = self.lock();
        queue.events += 1;
        let line = record.emit(now, queue.events);
        let bytes_max = match record.priority {
            Priority::Anyone => QUEUE_BYTES_MAX / 2,
            Priority::Application => QUEUE_BYTES_MAX / 4 * 3,
            Priority::Administrator => QUEUE_BYTES_MAX,
        };
        if queue.lines.len() + line.len() > bytes_max {
            queue.dropped_events += 1;
            return;
        }
        let was_empty = queue.lines.is_empty();
        queue.lines.extend(line.as_bytes());
        drop(queue);
        if was_empty {
            self.has_lines.notify_one();
        }
    }

    /// Blocks until there are lines, and replaces `batch` with a copy of the oldest ones.
    pub fn wait_for_batch(&self, batch: &mut Vec<u8>) {
        let queue = self.has_lines.wait_while(self.lock(), |queue| queue.lines.is_empty());
        let queue = queue.unwrap_or_else(PoisonError::into_inner);
        batch.clear();
        batch.extend(queue.lines.iter().take(BATCH_BYTES_MAX));
        batch.truncate(memchr::memrchr(b'\n', batch).map_or(0, |index| index + 1));
    }

    /// Removes the first `written_bytes` of the last batch, which must be whole lines.
    pub fn note_written(&self, written_bytes: usize, has_failed: bool) {
        let mut queue = self.lock();
        queue.lines.drain(..written_bytes);
        queue.has_failed = has_failed;
    }

    pub fn status(&self) -> Status {
        let Queue { ref lines, events, dropped_events, has_failed } = *self.lock();
        Status { events, dropped_events, pending_bytes: lines.len(), has_failed }
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
