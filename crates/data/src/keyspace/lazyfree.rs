//! The queue of values for the lazy-free thread. The reactor takes them from this queue and passes them to that thread.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::base::{Account, Charge, HashSeed, Ledger, contain_panic};
use crate::storage::{EntryRef, Object, OwnedEntry, Value, alloc, flush_thread_cache};

use super::DbState;
use super::retention::Retention;

/// A value with this many allocations or more can be freed by another thread.
pub const LAZYFREE_EFFORT_MIN: usize = 64;

/// A value with this many allocations or more is always freed by another thread: freeing it would take longer than a
/// command, or a slice of expiry or eviction, should.
pub const LAZYFREE_EFFORT_MAX: usize = 1024;
/// After freeing this much at once, the thread empties its allocator's cache. Each of the thousands of cached regions
/// would otherwise keep a whole slab resident while the thread is idle.
const FLUSHED_BYTES_MIN: i64 = 2 << 20;

/// An item for the lazy-free thread.
pub enum Waste {
    /// A removed entry.
    Entry(OwnedEntry),
    /// A replaced value.
    Object(Box<Object>),
    /// A whole database, and its number of keys.
    Db(Box<dyn Send>, u64),
    /// Any other value, together with the charge for its memory, and the number of keys that it represents.
    Other(Box<dyn Send>, u64),
}

/// The charge for a queued value. Drop it after the value.
struct FreeingCharge {
    _charge: Charge,
}

impl Drop for FreeingCharge {
    fn drop(&mut self) {
        // Freed bytes that are neither published nor charged would count as data.
        alloc::publish_thread();
    }
}

/// Collects copies of entries that outlive their command. When a `KeptEntry` is dropped, its copy is moved here to be
/// freed later.
#[derive(Clone, Default)]
pub struct Bin(Rc<RefCell<Vec<OwnedEntry>>>);

impl Bin {
    /// Wraps a copy. When the wrapper is dropped, the copy goes into the bin, so dropping it takes no time.
    pub fn keep(&self, entry: OwnedEntry) -> KeptEntry {
        KeptEntry { entry: Some(entry), bin: self.clone() }
    }
}

/// A copy of an entry. Freeing it may be slow, so dropping this wrapper passes the copy to the lazy-free thread through
/// its `Bin`.
pub struct KeptEntry {
    /// Always `Some` until `drop` takes it.
    entry: Option<OwnedEntry>,
    bin: Bin,
}

impl KeptEntry {
    /// Read access.
    pub fn read(&self) -> Option<EntryRef<'_>> {
        self.entry.as_ref().map(OwnedEntry::read)
    }
}

impl Drop for KeptEntry {
    fn drop(&mut self) {
        self.bin.0.borrow_mut().extend(self.entry.take());
    }
}

/// Values that wait to be freed, and their number of keys.
pub struct Garbage {
    /// Values that cannot be freed yet.
    pub retention: Retention,
    waiting: Vec<Waste>,
    bin: Bin,
    /// The number of keys queued for lazy freeing since the server started.
    thrown: u64,
    /// The number of queued keys that have been freed. The lazy-free thread increments it.
    done: Arc<AtomicU64>,
    /// The value of `done` when statistics were reset.
    done_before: u64,
}

impl Garbage {
    pub(super) fn new(ledger: Ledger, seed: HashSeed) -> Garbage {
        let retention = Retention::new(ledger, seed);
        let bin = Bin::default();
        Garbage { retention, waiting: Vec::new(), bin, thrown: 0, done: Arc::default(), done_before: 0 }
    }

    /// Is the queue empty?
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Number of keys discarded since the start, freed or not.
    pub fn thrown(&self) -> u64 {
        self.thrown
    }

    /// Number of keys freed since the start. Keys are freed in the order in which they were discarded.
    pub fn done(&self) -> u64 {
        // Acquire ordering makes the freeing thread's changes to the memory counters visible with the count.
        self.done.load(Ordering::Acquire)
    }

    /// Keys not freed yet (lazyfree_pending_objects).
    pub fn pending(&self) -> u64 {
        self.thrown - self.done()
    }

    /// Keys freed since statistics were reset (lazyfreed_objects).
    pub fn freed(&self) -> u64 {
        self.done() - self.done_before
    }

    /// Resets the count of `freed`.
    pub fn reset_stats(&mut self) {
        self.done_before = self.done();
    }

    /// The shared counter of freed keys, which the lazy-free thread passes to `Waste::free`.
    pub fn counter(&self) -> Arc<AtomicU64> {
        self.done.clone()
    }

    /// Frees a removed entry, or queues it for the lazy-free thread if it is large enough. `lazy` lowers the size
    /// threshold.
    #[inline]
    pub(super) fn discard_entry(&mut self, entry: OwnedEntry, lazy: bool) {
        if let Value::Object(object) = entry.read().value()
            && let Some(bytes) = self.note_removal(entry.read().key(), object, lazy)
        {
            self.push_sized(entry, 1, bytes);
        }
    }

    /// As `discard_entry`, for the replaced value of `key`.
    pub(super) fn discard_object(&mut self, key: &[u8], object: Box<Object>, lazy: bool) {
        if let Some(bytes) = self.note_removal(key, &object, lazy) {
            self.push_sized(object, 1, bytes);
        }
    }

    /// Records the removal of a value. Returns None if the value is small enough to free immediately. Otherwise the
    /// lazy-free thread should free it, and the result is the number of bytes to charge, which is zero if a snapshot or
    /// reply is already charged for them.
    #[inline]
    fn note_removal(&mut self, key: &[u8], object: &Object, lazy: bool) -> Option<usize> {
        let is_charged = self.retention.note_removal(key, object);
        let effort_min = if lazy { LAZYFREE_EFFORT_MIN } else { LAZYFREE_EFFORT_MAX };
        (object.free_effort() >= effort_min).then(|| if is_charged { 0 } else { object.memory_bytes() })
    }

    pub(super) fn push_db(&mut self, db: DbState) {
        self.retention.note_flush();
        let keys = db.table().len() as u64;
        let bytes = db.estimated_bytes();
        self.push_sized(db, keys, bytes);
    }

    /// Queues a value of about `bytes`, which from now on counts as working memory instead of data. It represents
    /// `keys` keys.
    pub fn push_sized(&mut self, value: impl Send + 'static, keys: u64, bytes: usize) {
        let charge = FreeingCharge { _charge: self.retention.ledger().charge(Account::LazyFree, bytes) };
        self.push_other((value, charge), keys);
    }

    /// As `push_sized`, for a value that is small or carries its own charge.
    pub fn push_other(&mut self, other: impl Send + 'static, count: u64) {
        self.thrown += count;
        self.waiting.push(Waste::Other(Box::new(other), count));
    }

    /// The bin for copies of entries.
    pub fn bin(&self) -> Bin {
        self.bin.clone()
    }

    /// Takes all waiting values. Another thread drops them with `free`.
    pub fn take(&mut self) -> Vec<Waste> {
        while let Some(entry) = self.take_from_bin() {
            self.push_other(entry, 1);
        }
        std::mem::take(&mut self.waiting)
    }

    fn take_from_bin(&mut self) -> Option<OwnedEntry> {
        self.bin.0.borrow_mut().pop()
    }
}

impl Waste {
    /// Drops the value and counts its keys. Called on the lazy-free thread.
    pub fn free(self, done: &AtomicU64) {
        let keys = match self {
            Waste::Entry(_) | Waste::Object(_) => 1,
            Waste::Db(_, keys) | Waste::Other(_, keys) => keys,
        };
        // The keys count as freed even after a panic, because clients and eviction wait for that.
        let ((), allocated_bytes) = alloc::measure(|| drop(contain_panic(|| drop(self))));
        if -allocated_bytes >= FLUSHED_BYTES_MIN {
            flush_thread_cache();
        }
        // A thread that reads the new count must also see the lower `used_memory`.
        alloc::publish_thread();
        done.fetch_add(keys, Ordering::Release);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn panic_while_freeing_a_value_does_not_stop_the_thread() {
        struct Faulty;
        impl Drop for Faulty {
            fn drop(&mut self) {
                panic!("a bug");
            }
        }
        let done = AtomicU64::new(0);
        Waste::Other(Box::new(Faulty), 3).free(&done);
        assert_eq!(done.into_inner(), 3);
    }
}
