//! Large replies that are serialized from a snapshot, in slices, after their command has executed.
//!
//! A handler returns a `SlicedReply`. That becomes a `Task`, which buffers the slices, and a `Placeholder` in the
//! client's output, which reads them from the task. Time budgets and statistics are in `dispatch::sliced`.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::fmt;
use std::rc::Rc;
use std::sync::Arc;

use crate::base::{Account, Table, Texts};
use crate::keyspace::{Db, DbIndex, Hold, Keyspace};
use crate::resp::output::{LongReply, SLICE_BYTES};
use crate::resp::{Output, Proto, Reply};
use crate::storage::{EntryRef, OwnedEntry, Value};

use super::{ClientId, CommandId, Outcome};

/// A reply with fewer elements than this is written directly by its handler.
pub const SLICED_ELEMENTS_MIN: usize = 1024;
/// How many bytes serialization may run ahead of the client's reading, for a paced reply.
pub(crate) const WINDOW_BYTES: usize = 128 * 1024;

/// The state of a reply after a slice.
#[derive(Clone, Copy, Debug)]
pub enum Step {
    /// The header is written, and so are `done` of `total` elements.
    Streaming { done: usize, total: usize },
    /// Like `Streaming`, but the elements come from copies that occupy `memory_bytes`, not from a snapshot.
    Draining { done: usize, total: usize, memory_bytes: usize },
    /// The header depends on the elements that are still to be serialized, so nothing can be sent yet. The producer
    /// holds `memory_bytes` of memory.
    Counting { memory_bytes: usize },
    /// That was the last slice.
    Done(Header),
}

/// The header that precedes the slices.
#[derive(Clone, Copy, Debug)]
pub enum Header {
    /// The handler has written it.
    Written,
    Array(usize),
    Map(usize),
    Bulk(usize),
}

/// Writes the next slice, of about `SLICE_BYTES`. The first call follows the handler immediately.
type Producer = Box<dyn FnMut(&mut Keyspace, &mut Reply<'_>) -> Step>;

/// The part of a reply that its handler has not written.
pub struct SlicedReply {
    producer: Producer,
    /// The snapshot of the value. It is shared with the producer, so that it can be measured here and freed by the
    /// lazy-free thread.
    snapshot: Option<Rc<OwnedEntry>>,
}

/// The tasks that can make progress, in round-robin order.
#[derive(Clone, Default)]
pub struct SlicedReplies(Rc<RefCell<VecDeque<Rc<RefCell<Task>>>>>);

/// A reply that is being serialized.
pub(crate) struct Task {
    pub(crate) call: Call,
    /// None once the reply is complete or abandoned.
    source: Option<SlicedReply>,
    proto: Proto,
    step: Step,
    slices: VecDeque<Output>,
    buffered_bytes: usize,
    /// The memory of `slices`.
    allocated_bytes: usize,
    /// Bytes of all slices so far.
    pub(crate) total_bytes: usize,
    /// The bytes of the snapshot that count toward the client's limits.
    snapshot_bytes: usize,
    /// The memory of the snapshot that the keyspace no longer shares.
    hold: Option<Hold>,
    /// Does serialization pause while the client does not read?
    is_paced: bool,
    is_queued: bool,
    /// Was the client's output dropped?
    is_abandoned: bool,
}

/// The call that a task completes, for statistics and logs.
pub(crate) struct Call {
    pub(crate) client: ClientId,
    pub(crate) command: CommandId,
    pub(crate) db: DbIndex,
    pub(crate) argv: Texts,
    /// The microseconds spent in the handler. `sliced_us` is the time spent in slices.
    pub(crate) handler_us: u64,
    pub(crate) sliced_us: u64,
}

/// The position of a task's reply in the client's output.
struct Placeholder {
    task: Rc<RefCell<Task>>,
    queue: SlicedReplies,
}

impl Step {
    /// The state of a reply whose header and `done` of `total` elements are written.
    pub fn after(done: usize, total: usize) -> Step {
        if done < total { Step::Streaming { done, total } } else { Step::Done(Header::Written) }
    }
}

impl SlicedReply {
    /// A reply from a snapshot of `key`, which the handler has just found.
    pub fn of_key(
        db: &Db<'_>,
        key: &[u8],
        mut write: impl FnMut(EntryRef<'_>, &mut Reply<'_>) -> Option<Step> + 'static,
    ) -> Outcome {
        let snapshot = Rc::new(OwnedEntry::snapshot_of(db.view(key).expect("the handler has found the key")));
        SlicedReply::outcome(Some(snapshot.clone()), move |_, reply| {
            write(snapshot.read(), reply).expect("the handler has checked the type")
        })
    }

    /// Creates a sliced reply from an arbitrary producer.
    pub fn outcome(
        snapshot: Option<Rc<OwnedEntry>>,
        producer: impl FnMut(&mut Keyspace, &mut Reply<'_>) -> Step + 'static,
    ) -> Outcome {
        Outcome::Sliced(Box::new(SlicedReply { producer: Box::new(producer), snapshot }))
    }

    fn snapshot_bytes(&self) -> usize {
        self.snapshot.as_ref().map_or(0, |entry| match entry.read().value() {
            Value::Object(object) => object.memory_bytes(),
            Value::Int(_) | Value::Bytes(_) | Value::Compressed(_) => entry.read().allocated_bytes(),
        })
    }
}

impl SlicedReplies {
    /// Number of tasks that can make progress.
    #[inline]
    pub fn runnable(&self) -> usize {
        self.0.borrow().len()
    }

    /// Releases the unused capacity of the queue, and returns its memory.
    pub(super) fn shrink_queue(&self) -> usize {
        self.0.borrow_mut().shrink_if_sparse()
    }

    /// Queues a task, and appends a placeholder for its reply to `out`. A snapshot larger than `pinned_bytes_max` is
    /// not kept alive for a slow client.
    pub(crate) fn add(&self, mut task: Task, out: &mut Output, pinned_bytes_max: usize) {
        if let Some(reply_bytes) = task.estimated_bytes() {
            // A slow client must not pin a value that is much larger than its reply. Such a reply is buffered without
            // pausing, so that the snapshot is short-lived.
            let snapshot_bytes = task.source.as_ref().map_or(0, SlicedReply::snapshot_bytes);
            task.is_paced = snapshot_bytes <= reply_bytes.saturating_add(reply_bytes / 2).min(pinned_bytes_max);
            task.snapshot_bytes = if task.is_paced { snapshot_bytes } else { 0 };
        }
        let task = Rc::new(RefCell::new(task));
        self.push(&task);
        out.push_long(Box::new(Placeholder { task, queue: self.clone() }));
    }

    /// Queues a task unless it is queued or has ended.
    pub(crate) fn push(&self, shared: &Rc<RefCell<Task>>) {
        let mut task = shared.borrow_mut();
        if task.source.is_some() && !std::mem::replace(&mut task.is_queued, true) {
            self.0.borrow_mut().push_back(shared.clone());
        }
    }

    /// The task that has waited longest.
    pub(crate) fn pop(&self) -> Option<Rc<RefCell<Task>>> {
        self.0.borrow_mut().pop_front().inspect(|task| task.borrow_mut().is_queued = false)
    }
}

impl Task {
    pub(crate) fn new(source: SlicedReply, proto: Proto, call: Call) -> Task {
        Task {
            call,
            source: Some(source),
            proto,
            step: Step::Counting { memory_bytes: 0 },
            slices: VecDeque::new(),
            buffered_bytes: 0,
            allocated_bytes: 0,
            total_bytes: 0,
            snapshot_bytes: 0,
            hold: None,
            is_paced: false,
            is_queued: false,
            is_abandoned: false,
        }
    }

    /// Registers the snapshot, which is about to outlive its command.
    pub(crate) fn hold_snapshot(&mut self, keyspace: &mut Keyspace) {
        if let Some(source @ SlicedReply { snapshot: Some(snapshot), .. }) = &self.source {
            let hold = self.hold.insert(Arc::new(keyspace.ledger().charge(Account::ClientOutput, 0)));
            keyspace.garbage.retention.hold(snapshot.read().key(), source.snapshot_bytes(), hold);
        }
    }

    /// Serializes one slice.
    pub(crate) fn produce(&mut self, keyspace: &mut Keyspace) {
        let Some(source) = self.source.as_mut() else { return };
        if self.is_abandoned {
            return;
        }
        let mut slice = Output::default();
        slice.lend(Vec::with_capacity(SLICE_BYTES + SLICE_BYTES / 4));
        self.step = (source.producer)(keyspace, &mut Reply::new(&mut slice, self.proto));
        let mut bytes = slice.len();
        if bytes > 0 {
            if slice.tail().len() < slice.tail().capacity() / 4 * 3 {
                slice.tail().shrink_to_fit();
            }
            self.allocated_bytes += slice.owned_bytes();
            self.slices.push_back(slice);
        }
        if let Step::Done(header) = self.step {
            let mut first = Output::default();
            let mut reply = Reply::new(&mut first, self.proto);
            match header {
                Header::Written => {}
                Header::Array(count) => reply.array(count),
                Header::Map(count) => reply.map(count),
                Header::Bulk(len) => reply.raw(format!("${len}\r\n").as_bytes()),
            }
            if !first.is_empty() {
                bytes += first.len();
                self.allocated_bytes += first.owned_bytes();
                self.slices.push_front(first);
            }
        }
        self.buffered_bytes += bytes;
        self.total_bytes += bytes;
    }

    /// Is there nothing more to serialize?
    pub(crate) fn is_finished(&self) -> bool {
        self.is_abandoned || matches!(self.step, Step::Done(_))
    }

    /// Must the client read before serialization continues?
    pub(crate) fn is_ahead_by(&self, window_bytes: usize) -> bool {
        self.is_paced && self.buffered_bytes >= window_bytes
    }

    /// The length of the whole reply, extrapolated from the slices so far, if the number of elements is known.
    pub(crate) fn estimated_bytes(&self) -> Option<usize> {
        let (Step::Streaming { done, total } | Step::Draining { done, total, .. }) = self.step else { return None };
        Some(self.total_bytes.saturating_mul(total) / done.max(1))
    }

    /// Drops the producer of a finished task and returns its snapshot, which may be the last owner of a large value.
    pub(crate) fn release(&mut self, keyspace: &mut Keyspace) -> Option<(OwnedEntry, Option<Hold>)> {
        let SlicedReply { producer, snapshot } = self.source.take()?;
        drop(producer);
        keyspace.remove_dropped_key_scans();
        self.snapshot_bytes = 0;
        Some((Rc::into_inner(snapshot?)?, self.hold.take()))
    }

    /// Appends the whole reply of a finished task.
    pub(crate) fn append_to(&mut self, out: &mut Output) {
        for mut slice in self.slices.drain(..) {
            out.append(&mut slice);
        }
        self.buffered_bytes = 0;
        self.allocated_bytes = 0;
    }
}

impl LongReply for Placeholder {
    fn write(&mut self, out: &mut Output) {
        let mut task = self.task.borrow_mut();
        while !matches!(task.step, Step::Counting { .. })
            && out.len() < WINDOW_BYTES
            && let Some(mut slice) = task.slices.pop_front()
        {
            task.buffered_bytes -= slice.len();
            task.allocated_bytes -= slice.owned_bytes();
            if slice.piece_count() == 0 {
                out.push_buffer(slice.into_vec());
            } else {
                out.append(&mut slice);
            }
        }
        drop(task);
        self.queue.push(&self.task);
    }

    /// A lower bound on the remaining bytes. The snapshot's size is used in place of the bytes that are not serialized
    /// yet.
    fn left_bytes_min(&self) -> u64 {
        (self.memory_bytes() as u64).max(u64::from(!self.task.borrow().is_finished()))
    }

    fn memory_bytes(&self) -> usize {
        let task = self.task.borrow();
        match task.step {
            Step::Counting { memory_bytes } | Step::Draining { memory_bytes, .. } => task.buffered_bytes + memory_bytes,
            _ => task.buffered_bytes + task.snapshot_bytes,
        }
    }

    fn owned_bytes(&self) -> usize {
        let task = self.task.borrow();
        match task.step {
            Step::Counting { memory_bytes } | Step::Draining { memory_bytes, .. } => {
                task.allocated_bytes + memory_bytes
            }
            _ => task.allocated_bytes,
        }
    }
}

impl Drop for Placeholder {
    fn drop(&mut self) {
        // An unfinished task runs once more, to release its snapshot.
        self.task.borrow_mut().is_abandoned = true;
        self.queue.push(&self.task);
    }
}

impl fmt::Debug for Placeholder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Placeholder")
    }
}

impl fmt::Debug for SlicedReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SlicedReply")
    }
}
