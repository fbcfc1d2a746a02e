//! Compression of the strings in the keyspace (`value-compression`). Written keys are queued, a job compresses their values
//! in batches, and each result replaces its value if that is unchanged. A scan finds the values that were not queued.
//!
//! Replacing a value with its compressed or decompressed form does not count as a change: it bypasses `before_change`,
//! and keeps the entry's flags, expiry and access bits. Deliberately absent: time budgets and free memory
//! (`dispatch::compression`).

mod hot;
mod job;
mod recompression;

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use crate::base::{Account, Host, Ledger, MonoTime};
use crate::storage::{CompressedRef, EntryMut, NewValue, Object, Predecessor, Totals, Type, Value};
use crate::types::{Codec, Thresholds, string};

use super::slot_import::Arrivals;
use super::{DbIndex, DbState, Keyspace};
use job::{Batch, Item, Worker};

/// A batch is sent once it has this many uncompressed bytes, or this many keys. The periodic task sends smaller
/// batches.
const BATCH_BYTES: usize = 64 * 1024;
const BATCH_KEYS: usize = 256;
const IN_FLIGHT_BYTES_MAX: usize = 8 * BATCH_BYTES;
/// The maximum length of the queue of keys. Keys that are written while it is full are found later by a scan.
const RECORDS_MAX: usize = 1 << 18;
/// The number of buckets that one scan step visits.
const SCAN_BUCKETS: usize = 8;
/// A compression class that receives no writes keeps its samples and its unused dictionary for one to two times this
/// interval.
const IDLE_US: u64 = 3_600_000_000;
/// While the limit of dictionaries prevents training, a scan looks for values to recompress at this interval.
const BLOCKED_SCAN_US: u64 = 600_000_000;

/// The state of compression in one keyspace.
#[derive(Default)]
pub struct Compression {
    /// The shared dictionaries; None while compression is disabled.
    codec: Option<Arc<Codec>>,
    pub totals: Arc<Totals>,
    /// When the event loop next has compression work to do.
    pub due_at: Option<MonoTime>,
    /// The earliest time at which the scan for uncompressed values may continue.
    pub scan_at: MonoTime,
    /// The event loop's time spent on compression, excluding decompression within commands.
    pub main_thread_us: u64,
    ledger: Ledger,
    worker: Option<Worker>,
    /// Keys whose values are to be compressed, and the sum of their lengths.
    pending: VecDeque<(Record, Option<Predecessor>)>,
    pending_bytes: usize,
    sends_partial_batch: bool,
    /// A batch from the compression job whose results have not all been stored in their entries yet.
    finished: Option<Batch>,
    /// The database and cursor of the running scan.
    scan: Option<(usize, u64)>,
    wants_scan: bool,
    /// Whether the scan looks for values that were never queued, as opposed to retrying values with a new dictionary.
    has_unqueued_values: bool,
    /// Whether a scan ran during a slot import, and therefore missed the imported keys.
    has_skipped_import: bool,
    /// Keys whose values are waiting to be decompressed.
    wanted: VecDeque<Record>,
    /// The keys marked as hot, each with the time at which it is next checked for recompression.
    hot: VecDeque<(Record, MonoTime)>,
    hot_bytes: usize,
    idle_check_at: MonoTime,
    /// Keys whose values keep a sparse dictionary alive. Beyond `RECORDS_MAX`, they are left to the next scan.
    to_recompress: VecDeque<Record>,
    blocked_scan_at: MonoTime,
}

/// A queued key, with the length that its string had when it was queued. The key may have been deleted or changed
/// since.
#[derive(Clone, Copy)]
struct Record {
    db: DbIndex,
    hash: u64,
    len: u32,
}

impl Compression {
    pub(super) fn new(ledger: Ledger) -> Compression {
        Compression { ledger, ..Compression::default() }
    }

    #[inline]
    pub fn is_enabled(&self) -> bool {
        self.codec.is_some()
    }

    /// The current dictionaries, for a thread that loads keys.
    pub fn codec(&self) -> Option<Arc<Codec>> {
        self.codec.clone()
    }

    /// Enables compression with `thresholds`, or disables it if they are None. Existing values are compressed or
    /// decompressed in the background.
    pub fn configure(&mut self, thresholds: Option<Thresholds>) {
        if thresholds != self.thresholds() {
            self.has_unqueued_values = true;
            self.restart(thresholds);
        }
    }

    /// Discards the training samples and starts over. The current dictionaries remain in use only for keys that are
    /// already compressed with them.
    pub fn retire_dictionaries(&mut self) {
        if self.is_enabled() {
            self.restart(self.thresholds());
        }
    }

    /// Starts the job if it is needed and not running.
    ///
    /// # Errors
    /// If the thread cannot be started.
    pub fn start_job(&mut self, host: &mut dyn Host, cpulist: &str) -> std::io::Result<()> {
        if self.is_enabled() && self.worker.is_none() {
            self.worker = Some(Worker::spawn(host, cpulist)?);
        }
        Ok(())
    }

    /// The periodic work.
    pub fn cron(&mut self, now: MonoTime) {
        if let Some(codec) = &self.codec {
            self.wants_scan |= codec.take_new_dictionary();
            codec.free_unused_encoders();
            if now >= self.blocked_scan_at && codec.take_blocked_training() {
                self.blocked_scan_at = now.plus_us(BLOCKED_SCAN_US);
                self.wants_scan = true;
            }
            if now >= self.idle_check_at {
                self.idle_check_at = now.plus_us(IDLE_US);
                codec.free_idle_classes();
            }
        }
        shrink(&mut self.pending);
        shrink(&mut self.hot);
        shrink(&mut self.to_recompress);
        self.sends_partial_batch = !self.pending.is_empty();
        let waits_for_memory = self.wants_memory() || !self.to_recompress.is_empty();
        if self.sends_partial_batch || self.is_scanning() || waits_for_memory || !self.hot.is_empty() {
            self.wake();
        }
    }

    /// The length of the strings that wait in the queue.
    #[inline]
    pub fn queued_bytes(&self) -> usize {
        self.pending_bytes
    }

    /// The length of the strings that the job has taken, and whose results are not installed yet.
    pub fn bytes_in_flight(&self) -> usize {
        let finished = self.finished.as_ref().map_or(0, |batch| batch.plain_bytes);
        finished + self.worker.as_ref().map_or(0, |worker| worker.bytes_in_flight)
    }

    pub fn is_scanning(&self) -> bool {
        self.scan.is_some() || self.wants_scan
    }

    /// Whether the scan is looking for values that were never queued, in which case it is likely to free much memory.
    pub fn has_unqueued_values(&self) -> bool {
        self.has_unqueued_values
    }

    /// Whether a scan is due, and the queue that it fills has space.
    pub fn can_scan(&self) -> bool {
        self.is_scanning()
            && if self.is_enabled() { self.pending_bytes < 2 * BATCH_BYTES } else { self.wanted.is_empty() }
    }

    /// The additional memory that the values would take uncompressed.
    pub fn saved_bytes(&self) -> usize {
        self.totals.saved_bytes.load(Relaxed)
    }

    /// The memory of the queues.
    #[inline]
    pub fn memory_bytes(&self) -> usize {
        self.pending.capacity() * size_of::<(Record, Option<Predecessor>)>()
            + self.wanted.capacity() * size_of::<Record>()
            + self.to_recompress.capacity() * size_of::<Record>()
            + self.hot.capacity() * size_of::<(Record, MonoTime)>()
    }

    pub(super) fn note_string(&mut self, db: DbIndex, hash: u64, plain: &[u8]) {
        if self.admits(plain) {
            self.enqueue(Record { db, hash, len: plain.len() as u32 }, None);
        }
    }

    /// Called after a slot import. If a scan ran meanwhile and missed the imported keys, schedules another.
    pub(super) fn note_import(&mut self) {
        if std::mem::take(&mut self.has_skipped_import) {
            self.note_unqueued_values();
        }
    }

    /// Updates the queue of hot keys after SWAPDB. The other queues are not updated; a scan finds their keys again.
    pub(super) fn note_swap(&mut self, a: DbIndex, b: DbIndex) {
        for (record, _) in self.hot.iter_mut().filter(|(record, _)| [a, b].contains(&record.db)) {
            record.db = if record.db == a { b } else { a };
        }
        if self.is_scanning() || self.wants_memory() || self.pending_bytes + self.bytes_in_flight() > 0 {
            self.note_unqueued_values();
        }
    }

    fn note_unqueued_values(&mut self) {
        self.wants_scan = true;
        self.has_unqueued_values = true;
    }

    fn thresholds(&self) -> Option<Thresholds> {
        self.codec.as_ref().map(|codec| codec.thresholds)
    }

    fn admits(&self, plain: &[u8]) -> bool {
        self.thresholds().is_some_and(|thresholds| thresholds.admit(plain))
    }

    fn should_recompress(&self, value: CompressedRef<'_>) -> bool {
        let is_sparse = self.codec.as_ref().is_some_and(|codec| codec.has_sparse_dictionary(value));
        is_sparse && self.to_recompress.len() < RECORDS_MAX
    }

    fn restart(&mut self, thresholds: Option<Thresholds>) {
        self.codec =
            thresholds.map(|thresholds| Arc::new(Codec::new(thresholds, self.totals.clone(), self.ledger.clone())));
        self.worker.take_if(|_| thresholds.is_none());
        (self.pending, self.pending_bytes, self.wanted, self.finished) = Default::default();
        self.scan = None;
        self.wants_scan = true;
        self.wake();
    }

    fn enqueue(&mut self, record: Record, predecessor: Option<Predecessor>) {
        if self.pending.len() >= RECORDS_MAX {
            return self.note_unqueued_values();
        }
        self.pending.push_back((record, predecessor));
        self.pending_bytes += record.len as usize;
        self.sends_partial_batch |= self.thresholds() == Some(Thresholds::Lowered);
        if self.has_batch() {
            self.wake();
        }
    }

    fn has_batch(&self) -> bool {
        self.pending_bytes >= BATCH_BYTES || self.sends_partial_batch
    }

    fn wake(&mut self) {
        self.due_at = Some(MonoTime(0));
    }
}

impl Keyspace {
    /// Sends a batch to the compression job. Returns false if there is nothing to send, or the job already has enough
    /// work.
    pub fn send_compression_batch(&mut self) -> bool {
        let state = &mut self.compression;
        let has_space = state.worker.as_ref().is_some_and(|worker| worker.bytes_in_flight < IN_FLIGHT_BYTES_MAX);
        let Some(codec) = state.codec.as_ref() else { return false };
        if !has_space || !state.has_batch() {
            return false;
        }
        let codec = codec.clone();
        let mut items = Vec::new();
        let mut plain_bytes = 0;
        for _ in 0..state.pending.len().min(BATCH_KEYS) {
            let Some(item) = self.take_pending() else { continue };
            plain_bytes += item.record.len as usize;
            items.push(item);
            if plain_bytes >= BATCH_BYTES {
                break;
            }
        }
        let state = &mut self.compression;
        state.sends_partial_batch &= !state.pending.is_empty();
        if let Some(worker) = state.worker.as_mut()
            && !items.is_empty()
        {
            let bytes = items.capacity() * size_of::<Item>() + items.iter().map(Item::memory_bytes).sum::<usize>();
            worker.send(Batch { codec, items, plain_bytes, charge: state.ledger.charge(Account::Compression, bytes) });
        }
        true
    }

    /// Installs one result of the job. False if there is none.
    pub fn install_compressed(&mut self) -> bool {
        let state = &mut self.compression;
        let Some(mut batch) = state.finished.take().or_else(|| state.worker.as_mut()?.poll()) else { return false };
        if state.codec.as_ref().is_some_and(|codec| Arc::ptr_eq(codec, &batch.codec))
            && let Some(item) = batch.items.pop()
        {
            batch.charge.subtract(item.memory_bytes());
            state.finished = Some(batch);
            self.install(item);
        }
        true
    }

    /// Compresses the next queued value on this thread.
    pub fn compress_inline(&mut self) {
        let (Some(mut item), Some(codec)) = (self.take_pending(), &self.compression.codec) else { return };
        item.compress(codec);
        self.install(item);
    }

    /// Continues the scan of the keyspace. It queues values for compression, or for decompression if compression is
    /// disabled.
    pub fn scan_for_compression(&mut self) {
        self.compression.has_skipped_import |= self.has_arrivals();
        let state = &mut self.compression;
        if state.scan.is_none() && std::mem::take(&mut state.wants_scan) {
            state.scan = Some((0, 0));
            // This scan finds the queued values again.
            state.to_recompress.clear();
        }
        for _ in 0..SCAN_BUCKETS {
            let Some((index, cursor)) = state.scan else { return };
            let db = DbIndex(index as u16);
            let table = self.dbs[index].table();
            let next = table.scan(cursor, |entry| {
                let record = |len: usize| Record { db, hash: table.hash(entry.key()), len: len as u32 };
                match (entry.value(), string::compressible(entry)) {
                    (Value::Compressed(value), _) if !state.is_enabled() => {
                        state.wanted.push_back(record(value.plain_len()))
                    }
                    (Value::Compressed(value), _) if !value.has_dictionary() => {
                        state.enqueue(record(value.plain_len()), None)
                    }
                    (Value::Compressed(value), _) if state.should_recompress(value) => {
                        state.to_recompress.push_back(record(value.plain_len()))
                    }
                    (_, Some(plain)) if !entry.is_hot() && state.admits(plain) => {
                        state.enqueue(record(plain.len()), None)
                    }
                    _ => {}
                }
            });
            state.scan = match next {
                0 => self.occupied.0.iter().find(|other| **other > db).map(|other| (usize::from(other.0), 0)),
                cursor => Some((index, cursor)),
            };
            state.has_unqueued_values &= state.is_scanning();
        }
    }

    /// Called before each value is stored while compression is enabled.
    pub(super) fn queue_for_compression(&mut self, db: DbIndex, hash: u64, type_: Type, value: &NewValue<'_>) {
        let plain: &[u8] = match value {
            NewValue::Bytes(_, plain) if type_ == Type::String => plain,
            NewValue::Object(_, object) if let Object::Blob(plain) = &**object => plain,
            _ => return,
        };
        if self.compression.admits(plain) {
            let record = Record { db, hash, len: plain.len() as u32 };
            let predecessor = find(&mut self.dbs, &mut self.arrivals, record).and_then(|old| match old.value() {
                Value::Compressed(value) => value.to_predecessor(),
                _ => None,
            });
            self.compression.enqueue(record, predecessor);
        }
    }

    /// Removes the next key from the queue. None if it needs no compression any more.
    fn take_pending(&mut self) -> Option<Item> {
        let (record, predecessor) = self.compression.pending.pop_front()?;
        self.compression.pending_bytes -= record.len as usize;
        let entry = find(&mut self.dbs, &mut self.arrivals, record)?.into_ref();
        // If the length has changed, the value was overwritten. The new value has its own, later queue entry if it is
        // eligible.
        (string::len(entry) == record.len as usize).then(|| Item::new(record, predecessor, entry))?
    }

    fn install(&mut self, item: Item) {
        let Record { db, hash, .. } = item.record;
        let Some(mut entry) = find(&mut self.dbs, &mut self.arrivals, item.record) else { return };
        let Some(compressed) = item.into_result_for(entry.read()) else { return };
        if let Some(blob) = entry.replace_value(Type::String, NewValue::Compressed(compressed.read())) {
            // A snapshot or a reply may still refer to the uncompressed string, so let `garbage` account for it.
            self.garbage.discard_object(entry.read().key(), blob, false);
        }
        self.cache_stats.note_resize(db, hash, entry.read());
    }
}

/// Finds the entry of a queued key, including in slots that are being imported.
fn find<'a>(dbs: &'a mut [DbState], arrivals: &'a mut Arrivals, record: Record) -> Option<EntryMut<'a>> {
    let state = arrivals.db_for(record.hash, record.db).unwrap_or(&mut dbs[usize::from(record.db.0)]);
    state.entry_to_reencode(record.hash)
}

fn shrink<T>(queue: &mut VecDeque<T>) {
    if queue.len() < queue.capacity() / 4 {
        queue.shrink_to(queue.capacity() / 2);
    }
}
