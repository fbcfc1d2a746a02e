//! The job that compresses batches of values and trains dictionaries, and the event loop's handle to it.

use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{Receiver, Sender, channel};

use crate::base::job::{Breathe, CpuClock, Job, Progress, Received, Urgency, Wait, receive};
use crate::base::{Charge, Host, contain_panic};
use crate::storage::{Compressed, EntryRef, Object, Predecessor, Shared, Type, Value, alloc, use_data_arena};
use crate::types::{Codec, prefix_hash};

use super::Record;

/// The job yields the CPU after compressing this many input bytes.
const YIELD_BYTES: usize = 16 * 1024;

/// The event loop's handle to the job. Dropping it stops the job.
pub(super) struct Worker {
    to_job: Sender<Batch>,
    from_job: Receiver<Batch>,
    /// The uncompressed size of the batches in flight.
    pub(super) bytes_in_flight: usize,
}

pub(super) struct Batch {
    pub(super) codec: Arc<Codec>,
    pub(super) items: Vec<Item>,
    pub(super) plain_bytes: usize,
    pub(super) charge: Charge,
}

/// A value as it was when it was queued, and its compressed form.
pub(super) struct Item {
    pub(super) record: Record,
    prefix_hash: u8,
    source: Source,
    predecessor: Option<Predecessor>,
    result: Option<Compressed>,
}

enum Source {
    Inline(Box<[u8]>),
    /// A shared long string. While this reference exists, any change reallocates the key's string, so comparing
    /// addresses detects a change.
    Blob(Shared<Vec<u8>>),
    /// A value that was compressed before its class had a trained dictionary.
    Untrained(Compressed),
}

struct CompressionJob {
    from_node: Receiver<Batch>,
    to_node: Sender<Batch>,
    breathe: Breathe,
    cpu_us: CpuClock,
    cpulist: String,
}

impl Worker {
    pub(super) fn spawn(host: &mut dyn Host, cpulist: &str) -> std::io::Result<Worker> {
        let (to_job, from_node) = channel();
        let (to_node, from_job) = channel();
        let breathe = host.breathe();
        let cpu_us = host.cpu_clock();
        let cpulist = cpulist.to_owned();
        host.spawn("compression", Box::new(CompressionJob { from_node, to_node, breathe, cpu_us, cpulist }))?;
        Ok(Worker { to_job, from_job, bytes_in_flight: 0 })
    }

    pub(super) fn send(&mut self, batch: Batch) {
        let bytes = batch.plain_bytes;
        if self.to_job.send(batch).is_ok() {
            self.bytes_in_flight += bytes;
        }
    }

    pub(super) fn poll(&mut self) -> Option<Batch> {
        self.from_job.try_recv().ok().inspect(|batch| self.bytes_in_flight -= batch.plain_bytes)
    }
}

impl Item {
    /// Creates a work item for an entry. None if its value is not eligible for compression.
    pub(super) fn new(record: Record, predecessor: Option<Predecessor>, entry: EntryRef<'_>) -> Option<Item> {
        let source = match may_replace(entry).then(|| entry.value())? {
            Value::Bytes(bytes) => Source::Inline(bytes.into()),
            Value::Object(Object::Blob(blob)) => Source::Blob(blob.clone()),
            Value::Compressed(value) if !value.has_dictionary() => Source::Untrained(value.into()),
            Value::Compressed(_) | Value::Int(_) | Value::Object(_) => return None,
        };
        Some(Item { record, prefix_hash: prefix_hash(entry.key()), source, predecessor, result: None })
    }

    pub(super) fn compress(&mut self, codec: &Codec) {
        let predecessor = self.predecessor.take();
        self.result = match &self.source {
            Source::Inline(plain) => codec.compress(self.prefix_hash, plain, predecessor.as_ref()),
            Source::Blob(plain) => codec.compress(self.prefix_hash, plain, predecessor.as_ref()),
            Source::Untrained(old) => {
                let plain = old.read().decompress();
                codec
                    .is_trained_for(self.prefix_hash, &plain)
                    .then(|| codec.compress(self.prefix_hash, &plain, None))
                    .flatten()
            }
        };
    }

    /// The compressed value, if the entry still has the string from which it was made.
    pub(super) fn into_result_for(self, entry: EntryRef<'_>) -> Option<Compressed> {
        let is_unchanged = match (&self.source, entry.value()) {
            (Source::Inline(old), Value::Bytes(new)) => **old == *new,
            (Source::Blob(old), Value::Object(Object::Blob(new))) => std::ptr::eq::<Vec<u8>>(&**old, &**new),
            (Source::Untrained(old), Value::Compressed(new)) => old.read() == new,
            _ => false,
        };
        let result = self.result?;
        let is_usable = is_unchanged && may_replace(entry);
        is_usable.then_some(result)
    }

    /// The memory of the item's copy of the value and of its compressed result.
    pub(super) fn memory_bytes(&self) -> usize {
        let copied = match &self.source {
            Source::Inline(plain) => plain.len(),
            Source::Blob(_) => 0,
            Source::Untrained(old) => old.read().stored_len(),
        };
        alloc::good_size(copied) + alloc::good_size(self.result.as_ref().map_or(0, |new| new.read().stored_len()))
    }
}

fn may_replace(entry: EntryRef<'_>) -> bool {
    entry.value_type() == Type::String && !entry.is_raw() && !entry.is_hot()
}

impl Job for CompressionJob {
    fn run(&mut self, wait: Wait) -> Progress {
        // The event loop frees the results, and its thread cache reuses their memory for entries. In another arena,
        // those entries would leave gaps that defragmentation can close only by taking new pages.
        use_data_arena();
        loop {
            let mut batch = match receive(&self.from_node, wait) {
                Received::Item(batch) => batch,
                Received::Empty => return Progress::Idle,
                Received::Closed => return Progress::Done,
            };
            let codec = batch.codec.clone();
            let start_us = (self.cpu_us)();
            let mut unyielded = 0;
            for item in &mut batch.items {
                // The temporary buffers and the result are charged before they are allocated.
                let before = item.memory_bytes();
                let reserved = 4 * item.record.len as usize;
                batch.charge.add(reserved);
                // After a panic, the value stays uncompressed.
                drop(contain_panic(|| item.compress(&codec)));
                batch.charge.add(item.memory_bytes() - before);
                batch.charge.subtract(reserved);
                unyielded += item.record.len as usize;
                if unyielded >= YIELD_BYTES {
                    unyielded = 0;
                    (self.breathe)();
                }
            }
            drop(contain_panic(|| codec.train()));
            codec.totals().background_us.fetch_add((self.cpu_us)().saturating_sub(start_us), Relaxed);
            alloc::publish_thread();
            // Do not wake the event loop. It polls for results, which is cheaper than being woken for each batch.
            if self.to_node.send(batch).is_err() {
                return Progress::Done;
            }
        }
    }

    fn urgency(&self) -> Urgency {
        Urgency::Low
    }

    fn processors(&self) -> (&'static str, &str) {
        ("bio-cpulist", &self.cpulist)
    }
}
