//! Temporary files of replication. A background thread reads and writes them, since disk I/O can block.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, TryRecvError, channel};
use std::sync::{Arc, OnceLock};

use crate::base::disk::{Disk, DiskFile, append_all, parent};
use crate::base::job::{Job, Progress, Received, Wait, Wake, receive};

use super::spill_budget::SpillBudget;

type Work = Box<dyn FnOnce() + Send>;

/// A queue of file operations, which a `DiskWorker` executes in order.
pub struct DiskQueue {
    sender: Sender<Work>,
    wake: Wake,
    /// Bounds the spill files that are written through this queue.
    pub budget: Arc<SpillBudget>,
}

/// The job that does the work of a queue, until the queue is dropped.
pub struct DiskWorker(Receiver<Work>);

impl DiskQueue {
    /// Creates a queue and the job that executes it. `wake` wakes the node's event loop.
    pub fn new(wake: Wake) -> (Arc<DiskQueue>, DiskWorker) {
        let (sender, receiver) = channel();
        (Arc::new(DiskQueue { sender, wake, budget: Arc::default() }), DiskWorker(receiver))
    }

    /// Queues work.
    pub fn push(&self, work: impl FnOnce() + Send + 'static) {
        // A send error is ignored: the worker lives as long as the queue, unless the process is exiting.
        let _ = self.sender.send(Box::new(work));
    }

    /// A callback with which queued work wakes the node.
    pub fn wake(&self) -> Wake {
        self.wake.clone()
    }
}

impl Job for DiskWorker {
    fn run(&mut self, wait: Wait) -> Progress {
        loop {
            match receive(&self.0, wait) {
                Received::Item(work) => work(),
                Received::Empty => return Progress::Idle,
                Received::Closed => return Progress::Done,
            }
        }
    }
}

/// A file that is unlinked on creation, so that it is freed with its last owner, however the process exits.
pub struct TempFile {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    file: OnceLock<Arc<dyn DiskFile>>,
    len: AtomicU64,
    /// Did a failed write leave bytes that could not be truncated?
    is_broken: AtomicBool,
    budget: Option<Arc<SpillBudget>>,
}

impl TempFile {
    /// A file of unlimited size, which the first write creates.
    pub fn new(disk: Arc<dyn Disk>, path: PathBuf) -> Arc<TempFile> {
        TempFile::with_budget(disk, path, None)
    }

    /// A file that is made by the first write, and that stays within `budget`.
    pub(crate) fn with_budget(disk: Arc<dyn Disk>, path: PathBuf, budget: Option<Arc<SpillBudget>>) -> Arc<TempFile> {
        Arc::new(TempFile {
            disk,
            path,
            file: OnceLock::new(),
            len: AtomicU64::new(0),
            is_broken: AtomicBool::new(false),
            budget,
        })
    }

    /// Bytes of this file that count against a budget.
    pub(crate) fn budgeted_bytes(&self) -> u64 {
        if self.budget.is_some() { self.len.load(Ordering::Relaxed) } else { 0 }
    }

    /// Writes at the end, all or nothing. Only one thread writes.
    ///
    /// # Errors
    /// Any disk error.
    pub fn append(&self, bytes: &[u8]) -> io::Result<()> {
        if let Some(budget) = &self.budget {
            budget.admit(&*self.disk, parent(&self.path), bytes.len() as u64)?;
        }
        let file = match self.file.get() {
            Some(file) => file,
            None => {
                let file = self.disk.create(&self.path)?;
                self.disk.remove(&self.path)?;
                self.file.get_or_init(|| file)
            }
        };
        let len = self.len.load(Ordering::Relaxed);
        if self.is_broken.load(Ordering::Relaxed) {
            return Err(io::Error::other("cannot truncate the file after a failed write"));
        }
        if let Err(error) = append_all(&**file, bytes) {
            if file.truncate(len).is_err() {
                self.is_broken.store(true, Ordering::Relaxed);
            }
            return Err(error);
        }
        self.len.store(len + bytes.len() as u64, Ordering::Relaxed);
        if let Some(budget) = &self.budget {
            budget.used.fetch_add(bytes.len() as u64, Ordering::Relaxed);
        }
        Ok(())
    }

    /// Reads `len` bytes at offset `at`.
    ///
    /// # Errors
    /// On a disk error, or if the file is too short.
    pub fn read(&self, at: u64, len: usize) -> io::Result<Vec<u8>> {
        self.file.get().ok_or(io::ErrorKind::NotFound)?.read_at(at, len)
    }
}

impl Drop for TempFile {
    fn drop(&mut self) {
        if let Some(budget) = &self.budget {
            budget.used.fetch_sub(self.budgeted_bytes(), Ordering::Relaxed);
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
    pub fn is_asked(&self) -> bool {
        self.asked.is_some()
    }

    /// The memory of the bytes that are buffered or being read. No read is longer than `read_bytes_max`.
    pub fn memory_bytes(&self, read_bytes_max: usize) -> usize {
        if self.is_asked() { self.allocated.load(Ordering::Relaxed).min(read_bytes_max) } else { self.bytes.capacity() }
    }

    /// Queues a read of the bytes that start at `from`.
    pub fn ask(&mut self, from: u64, queue: &DiskQueue, read: impl FnOnce() -> io::Result<Vec<u8>> + Send + 'static) {
        let (sender, receiver) = channel();
        (self.from, self.bytes, self.asked) = (from, Vec::new(), Some(receiver));
        self.allocated = Arc::default();
        let (wake, allocated) = (queue.wake(), self.allocated.clone());
        queue.push(move || {
            allocated.store(usize::MAX, Ordering::Relaxed);
            let result = read();
            allocated.store(result.as_ref().map_or(0, Vec::capacity), Ordering::Relaxed);
            // Ignore the error: the reader may have been dropped.
            let _ = sender.send(result);
            wake();
        });
    }

    /// Is the byte at `offset` buffered?
    ///
    /// # Errors
    /// Any disk error.
    pub fn has(&mut self, offset: u64) -> io::Result<bool> {
        if let Some(receiver) = &self.asked {
            match receiver.try_recv() {
                Ok(read) => {
                    self.asked = None;
                    self.bytes = read?;
                }
                Err(TryRecvError::Empty) => return Ok(false),
                Err(TryRecvError::Disconnected) => {
                    self.asked = None;
                    return Err(io::Error::other("the file has no reader"));
                }
            }
        }
        Ok(offset.checked_sub(self.from).is_some_and(|distance| distance < self.bytes.len() as u64))
    }

    /// The buffered bytes from `offset` on.
    pub fn bytes(&self, offset: u64) -> &[u8] {
        let distance = offset.saturating_sub(self.from) as usize;
        self.bytes.get(distance..).unwrap_or_default()
    }

    /// Takes all bytes that were read.
    pub fn take(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::disk::MemoryDisk;

    #[test]
    fn bytes_come_back_when_the_worker_had_its_time() {
        let disk = MemoryDisk::default();
        let (queue, mut worker) = DiskQueue::new(Arc::new(|| {}));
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
