//! The background thread that reads and writes replication's temporary files, since disk I/O can block.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};

use crate::base::job::{Job, Progress, Received, Wait, Wake, receive};
use crate::base::{DiskBudget, SpillBudget, contain_panic};
use crate::storage::alloc;

type Work = Box<dyn FnOnce() + Send>;

/// A queue of file operations, which a `DiskWorker` executes in order.
pub struct DiskQueue {
    sender: Sender<Work>,
    wake: Wake,
    /// Bounds the spill files that are written through this queue.
    pub(super) disk_budget: Arc<DiskBudget>,
    /// Replication's part of that budget.
    pub budget: Arc<SpillBudget>,
}

/// The job that does the work of a queue, until the queue is dropped.
pub struct DiskWorker(Receiver<Work>);

impl DiskQueue {
    /// Creates a queue and the job that executes it. `wake` wakes the node's event loop. Other files share the budget.
    pub fn new(wake: Wake, disk_budget: Arc<DiskBudget>) -> (Arc<DiskQueue>, DiskWorker) {
        let (sender, receiver) = channel();
        let budget = disk_budget.replication.clone();
        (Arc::new(DiskQueue { sender, wake, disk_budget, budget }), DiskWorker(receiver))
    }

    /// Queues work.
    pub fn push(&self, work: impl FnOnce() + Send + 'static) {
        // A send error is ignored: the worker lives as long as the queue, unless the process is exiting.
        let _ = self.sender.send(Box::new(work));
    }

    /// A callback with which queued work wakes the node.
    pub(crate) fn wake(&self) -> Wake {
        self.wake.clone()
    }
}

impl Job for DiskWorker {
    fn run(&mut self, wait: Wait) -> Progress {
        loop {
            match receive(&self.0, wait) {
                // A panic has already been logged, and must not stop the work that is queued behind it.
                Received::Item(work) => drop(contain_panic(work)),
                Received::Empty => return Progress::Idle,
                Received::Closed => return Progress::Done,
            }
            // Otherwise `used_memory` would count the freed work until it adds up to 64 KiB.
            alloc::publish_thread();
        }
    }
}

/// One reader's buffer for a file: the bytes last read, or a read in flight.
#[derive(Default)]
pub struct ReadBack {
    /// The offset of the requested bytes, in the reader's own offset space.
    from: u64,
    bytes: Vec<u8>,
    asked: Option<Receiver<io::Result<Vec<u8>>>>,
    /// The memory of the requested read: none while it is queued, and `usize::MAX` (unknown) while it runs.
    allocated: Arc<AtomicUsize>,
}

impl ReadBack {
    /// Is a read in flight? The node is woken when it completes.
    pub(crate) fn is_asked(&self) -> bool {
        self.asked.is_some()
    }

    /// The memory of the bytes that are buffered or being read. No read is longer than `read_bytes_max`.
    pub fn memory_bytes(&self, read_bytes_max: usize) -> usize {
        if self.is_asked() { self.allocated.load(Ordering::Relaxed).min(read_bytes_max) } else { self.bytes.capacity() }
    }

    /// Queues `read`, which must return the bytes that start at `from`. The buffered bytes and the result of any read
    /// in flight are discarded. `has` collects the new result.
    pub(crate) fn ask(
        &mut self,
        from: u64,
        queue: &DiskQueue,
        read: impl FnOnce() -> io::Result<Vec<u8>> + Send + 'static,
    ) {
        let (sender, receiver) = channel();
        self.from = from;
        self.bytes = Vec::new();
        self.asked = Some(receiver);
        // A superseded read may still update the old counter.
        self.allocated = Arc::default();
        let wake = queue.wake();
        let allocated = self.allocated.clone();
        queue.push(move || {
            allocated.store(usize::MAX, Ordering::Relaxed);
            let result = contain_panic(read).flatten();
            allocated.store(result.as_ref().map_or(0, Vec::capacity), Ordering::Relaxed);
            // Ignore the error: the reader may have been dropped.
            let _ = sender.send(result);
            wake();
        });
    }

    /// Is the byte at `offset` buffered? It first collects the result of a read that has completed.
    ///
    /// # Errors
    /// Any disk error.
    pub(crate) fn has(&mut self, offset: u64) -> io::Result<bool> {
        if let Some(receiver) = &self.asked {
            match receiver.try_recv() {
                Ok(read) => {
                    self.asked = None;
                    self.bytes = read?;
                }
                Err(TryRecvError::Empty) => return Ok(false),
                // The worker has exited without executing the read.
                Err(TryRecvError::Disconnected) => {
                    self.asked = None;
                    return Err(io::Error::other("the file has no reader"));
                }
            }
        }
        Ok(offset.checked_sub(self.from).is_some_and(|distance| distance < self.bytes.len() as u64))
    }

    /// The buffered bytes from `offset` on.
    pub(crate) fn bytes(&self, offset: u64) -> &[u8] {
        let distance = offset.saturating_sub(self.from) as usize;
        self.bytes.get(distance..).unwrap_or_default()
    }

    /// Takes all bytes that were read.
    pub(crate) fn take(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.bytes)
    }
}

#[cfg(test)]
mod tests {
    use crate::base::TempFile;

    use super::*;
    use crate::base::disk::MemoryDisk;

    #[test]
    fn a_read_completes_after_the_disk_worker_has_run() {
        let disk = MemoryDisk::default();
        let (queue, mut worker) = DiskQueue::new(Arc::new(|| {}), Arc::default());
        let file = TempFile::new(Arc::new(disk.clone()), "temp".into());
        let mut back = ReadBack::default();
        let (written, read) = (file.clone(), file.clone());
        queue.push(move || written.append(b"0123456789").unwrap());
        back.ask(1003, &queue, move || read.read(3, 5));
        assert!(back.is_asked() && !back.has(1003).unwrap());
        assert_eq!(back.memory_bytes(100), 0);
        assert_eq!(worker.run(Wait::Never), Progress::Idle);
        assert_eq!(back.memory_bytes(100), 5);
        assert!(back.has(1003).unwrap() && back.has(1007).unwrap() && !back.is_asked());
        assert!(!back.has(1002).unwrap() && !back.has(1008).unwrap());
        assert_eq!(back.bytes(1005), b"567");
        assert!(disk.names().is_empty(), "the file has no name");
        disk.set_room(4);
        assert!(file.append(b"abcdef").is_err());
        disk.set_full(false);
        file.append(b"xyz").unwrap();
        assert_eq!(file.read(8, 5).unwrap(), b"89xyz", "of a write that failed nothing is left");
        assert!(file.read(8, 6).is_err());
        let read = file.clone();
        back.ask(0, &queue, move || read.read(100, 1));
        drop(queue);
        assert_eq!(worker.run(Wait::Never), Progress::Done);
        assert!(back.has(0).is_err() && !back.is_asked());
    }
}
