//! Loading: another thread decodes the files, and the reactor inserts the results into the keyspace.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, TryRecvError, TrySendError, sync_channel};

use crate::base::job::{CpuClock, Job, Progress, Sleep, Wait, Wake};
use crate::keyspace::{DbIndex, LoadedKey};
use crate::search::catalog::Catalog;
use crate::storage::{Table, alloc, use_data_arena};
use crate::types::Codec;

use super::aof::{CommandBatch, FileToLoad};
use super::rdb::{Item, LoadError, LoadReport, RdbLoader};
use super::workers::{Pending, Workers};

/// The maximum number of keys per batch.
const BATCH_KEYS: usize = 512;
/// A batch also ends once its keys take this much memory. All queued batches must fit the margin below the process's
/// limit, because the decoder fills the queue even while the load waits for memory.
const BATCH_BYTES: usize = 256 << 10;
/// The maximum number of queued batches. At this limit the decoding thread blocks.
const BATCHES_MAX: usize = 16;

/// The metadata of an RDB file, available once its first key or its end is read.
pub struct Head {
    /// The file's AUX fields.
    pub aux: Vec<(Vec<u8>, Vec<u8>)>,
    /// Whether the file contains keys.
    pub has_keys: bool,
}

/// A message from the loading thread.
pub enum Loaded {
    /// The metadata of a master's snapshot, sent before any of its data.
    Head(Head),
    /// A preallocated table for a database. It is used if the database has no keys yet.
    Room(DbIndex, Box<Table>),
    /// Keys of an RDB file.
    Keys(Vec<LoadedKey>),
    /// A function library of an RDB file.
    Function(Vec<u8>),
    /// The index definitions of an RDB file.
    Catalog(Arc<Catalog>),
    /// Slots that the file's writer was importing: the migration's name, and the first and last slot of each range.
    /// Their keys are among those that follow.
    Arrival(Vec<u8>, Vec<(u64, u64)>),
    /// Commands of an append-only file.
    Commands(CommandBatch),
    /// All items of this file have been sent.
    FileEnd(FileToLoad),
    /// All items of all files have been sent.
    End(LoadReport),
    /// Loading has failed.
    Failed(LoadError),
}

/// Yields loaded items in order, on the loading thread. It is not called again after the end or a failure.
pub trait LoadSource: Send {
    /// The next item.
    fn next(&mut self) -> Loaded;

    /// Bytes read so far.
    fn bytes(&self) -> u64;

    /// The memory usage that the current RDB file records for its server, if any.
    fn used_mem(&self) -> Option<u64>;

    /// Whether all input for `next` is available; otherwise `next` may block. A job that runs on the node's thread
    /// checks this first.
    fn is_ready(&self) -> bool {
        true
    }
}

/// The keys of one RDB file.
pub struct RdbSource {
    loader: RdbLoader<'static>,
    /// The item that ended a partial batch of keys, to be returned next.
    next: Option<Loaded>,
    pub(crate) workers: Option<Workers>,
    /// Batches of keys that the workers are decoding. Later keys may be returned before them, but no other kind of item
    /// may.
    pending: VecDeque<Pending<Decoded>>,
}

type Decoded = Result<(Vec<LoadedKey>, LoadReport), LoadError>;

impl RdbSource {
    /// A source that yields all keys of this loader.
    pub fn new(mut loader: RdbLoader<'static>) -> RdbSource {
        loader.yields_commands = true;
        RdbSource { loader, next: None, workers: None, pending: VecDeque::new() }
    }

    /// Lets `workers` decode the keys.
    pub fn with_workers(mut self, workers: Option<Workers>) -> RdbSource {
        self.workers = workers;
        self
    }

    /// AUX fields that were read so far.
    pub fn aux(&self) -> Vec<(Vec<u8>, Vec<u8>)> {
        self.loader.report().aux
    }

    /// Was all input consumed? Called after the end.
    pub fn is_at_end(&mut self) -> bool {
        self.loader.is_at_end()
    }

    /// The loader, after the end.
    pub(crate) fn into_loader(self) -> RdbLoader<'static> {
        self.loader
    }

    /// Submits the next batches of keys to the workers for decoding, if possible. Returns true if the maximum number of
    /// batches is pending.
    fn submit(&mut self) -> bool {
        let Some(workers) = &self.workers else { return false };
        while self.pending.len() < workers.pending_max() {
            let Some(mut part) = self.loader.split_off(BATCH_KEYS, BATCH_BYTES / 2) else { return false };
            self.pending.push_back(workers.submit(move || {
                use_data_arena();
                let mut keys = Vec::with_capacity(BATCH_KEYS + 1);
                while let Some(Item::Key(key)) = part.next_item()? {
                    keys.push(key);
                }
                Ok((keys, part.report()))
            }));
        }
        true
    }

    /// Waits for the oldest batch of keys that the workers are decoding, and returns it with `others` appended. None if
    /// there are no keys at all.
    fn join(&mut self, others: Vec<LoadedKey>) -> Option<Loaded> {
        let Some((workers, pending)) = self.workers.as_ref().zip(self.pending.pop_front()) else {
            return (!others.is_empty()).then_some(Loaded::Keys(others));
        };
        Some(workers.join(pending).map_err(LoadError::Io).flatten().map_or_else(
            Loaded::Failed,
            |(mut keys, report)| {
                self.loader.add_counts(&report);
                keys.extend(others);
                Loaded::Keys(keys)
            },
        ))
    }
}

impl LoadSource for RdbSource {
    fn next(&mut self) -> Loaded {
        let mut keys = Vec::new();
        let mut bytes = 0;
        while self.next.is_none() && keys.len() < BATCH_KEYS && bytes < BATCH_BYTES && !self.submit() {
            let (item, item_bytes) = alloc::measure(|| self.loader.next_item());
            let other = match item {
                Ok(Some(Item::Key(key))) => {
                    bytes += item_bytes.max(0) as usize;
                    keys.push(key);
                    continue;
                }
                Ok(Some(Item::Room(db, keys))) => {
                    let mut table = Box::new(Table::new(self.loader.hasher()));
                    table.reserve(keys);
                    Loaded::Room(db, table)
                }
                Ok(Some(Item::Function(code))) => Loaded::Function(code),
                Ok(Some(Item::Catalog(catalog))) => Loaded::Catalog(Arc::new(catalog)),
                Ok(Some(Item::Arrival(name, ranges))) => Loaded::Arrival(name, ranges),
                Ok(Some(Item::Selected(_))) if let Some(command) = self.loader.command.take() => {
                    Loaded::Commands(command)
                }
                // Skip AUX fields and database selections, which this source does not request.
                Ok(Some(Item::Aux(..) | Item::Selected(_))) => continue,
                Ok(None) => Loaded::End(LoadReport::default()),
                Err(error) => Loaded::Failed(error),
            };
            self.next = Some(other);
        }
        self.join(keys).unwrap_or_else(|| match self.next.take() {
            // The report is complete only now that no keys are pending.
            Some(Loaded::End(_)) => Loaded::End(self.loader.report()),
            other => other.unwrap_or(Loaded::Keys(Vec::new())),
        })
    }

    fn bytes(&self) -> u64 {
        self.loader.offset()
    }

    fn used_mem(&self) -> Option<u64> {
        self.loader.used_mem()
    }
}

/// Wraps another source and compresses its strings while loading, so that the dataset is never held uncompressed in
/// full.
pub struct CompressingSource {
    pub source: Box<dyn LoadSource>,
    pub codec: Arc<Codec>,
    pub cpu_us: CpuClock,
}

impl LoadSource for CompressingSource {
    fn next(&mut self) -> Loaded {
        let mut loaded = self.source.next();
        if let Loaded::Keys(keys) = &mut loaded {
            let start_us = (self.cpu_us)();
            for key in keys.iter_mut() {
                self.codec.compress_entry(&mut key.entry);
            }
            self.codec.totals().background_us.fetch_add((self.cpu_us)().saturating_sub(start_us), Ordering::Relaxed);
        }
        loaded
    }

    fn bytes(&self) -> u64 {
        self.source.bytes()
    }

    fn used_mem(&self) -> Option<u64> {
        self.source.used_mem()
    }

    fn is_ready(&self) -> bool {
        self.source.is_ready()
    }
}

#[derive(Default)]
struct Shared {
    bytes: AtomicU64,
    used_mem: AtomicU64,
    /// The delay per key (`key-load-delay`), in microseconds. A negative value -N means one microsecond every N keys.
    key_delay_us: AtomicI64,
}

/// The node's handle to a load.
pub struct Loading {
    receiver: Receiver<Loaded>,
    shared: Arc<Shared>,
}

impl Drop for Loading {
    fn drop(&mut self) {
        // The load is no longer needed: let the thread exit promptly, whatever the configured delay.
        self.set_key_delay(0);
    }
}

impl Loading {
    /// Returns the handle, and the job that loads from `source`.
    pub fn new(source: Box<dyn LoadSource>, key_delay_us: i64, wake: Wake, sleep: Sleep) -> (Loading, Box<dyn Job>) {
        let (sender, receiver) = sync_channel(BATCHES_MAX);
        let shared = Arc::new(Shared::default());
        shared.key_delay_us.store(key_delay_us, Ordering::Relaxed);
        let job = LoadJob { source, sender, unsent: None, shared: shared.clone(), wake, sleep, ended: false };
        (Loading { receiver, shared }, Box::new(job))
    }

    /// The next item, if one is ready. An unexpected exit of the thread counts as a failure.
    pub fn poll(&self) -> Option<Loaded> {
        match self.receiver.try_recv() {
            Ok(loaded) => Some(loaded),
            Err(TryRecvError::Empty) => None,
            Err(TryRecvError::Disconnected) => {
                Some(Loaded::Failed(LoadError::Io(std::io::Error::other("the loading thread exited unexpectedly"))))
            }
        }
    }

    /// Bytes read so far.
    pub fn bytes(&self) -> u64 {
        self.shared.bytes.load(Ordering::Relaxed)
    }

    /// The memory usage of the server that wrote the RDB file; 0 if unknown.
    pub fn used_mem(&self) -> u64 {
        self.shared.used_mem.load(Ordering::Relaxed)
    }

    /// Changes the delay per key.
    pub fn set_key_delay(&self, us: i64) {
        self.shared.key_delay_us.store(us, Ordering::Relaxed);
    }
}

struct LoadJob {
    source: Box<dyn LoadSource>,
    sender: SyncSender<Loaded>,
    /// An item that did not fit into the channel.
    unsent: Option<Loaded>,
    shared: Arc<Shared>,
    wake: Wake,
    sleep: Sleep,
    ended: bool,
}

impl LoadJob {
    fn delay(&self, keys: usize) {
        let per_key = || self.shared.key_delay_us.load(Ordering::Relaxed);
        match per_key() {
            0 => {}
            // Read the delay again for each key, because CONFIG SET may remove it.
            1.. => {
                for _ in 0..keys {
                    (self.sleep)(per_key().max(0) as u64);
                }
            }
            every => (self.sleep)(keys as u64 / every.unsigned_abs()),
        }
    }
}

impl Job for LoadJob {
    fn run(&mut self, wait: Wait) -> Progress {
        if wait == Wait::Block {
            use_data_arena();
        }
        loop {
            let loaded = match self.unsent.take() {
                Some(loaded) => loaded,
                None if self.ended => return Progress::Done,
                None if wait == Wait::Never && !self.source.is_ready() => return Progress::Idle,
                None => self.source.next(),
            };
            self.ended = matches!(loaded, Loaded::End(_) | Loaded::Failed(_));
            self.shared.bytes.store(self.source.bytes(), Ordering::Relaxed);
            if let Some(bytes) = self.source.used_mem() {
                self.shared.used_mem.store(bytes, Ordering::Relaxed);
            }
            match &loaded {
                Loaded::Keys(keys) => self.delay(keys.len()),
                Loaded::Commands(batch) => self.delay(batch.len()),
                _ => {}
            }
            alloc::publish_thread();
            let sent = match wait {
                Wait::Block => self.sender.send(loaded).map_err(|_| None),
                Wait::Never => self.sender.try_send(loaded).map_err(|error| match error {
                    TrySendError::Full(loaded) => Some(loaded),
                    TrySendError::Disconnected(_) => None,
                }),
            };
            (self.wake)();
            match sent {
                Ok(()) => {}
                Err(Some(loaded)) => {
                    self.unsent = Some(loaded);
                    return Progress::Idle;
                }
                // The load was aborted.
                Err(None) => return Progress::Done,
            }
        }
    }
}
