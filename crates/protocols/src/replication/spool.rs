//! Buffers a snapshot for replicas: the job thread writes chunks, and the event loop sends each to every participating
//! replica. Chunks are kept in memory up to a bound, and in a temporary file beyond it, so that the snapshot completes
//! at the disk's speed, however slow a replica is. The loop never waits for that file. If the file cannot be written,
//! the snapshot proceeds at the speed of the slowest replica instead.

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};

use crate::base::disk::{Disk, reason};
use crate::base::{Content, TempFile, log};
use crate::storage::Shared;
use crate::storage::alloc::good_size;

use super::temp_file::{DiskQueue, ReadBack};

/// The maximum size of the chunks in memory. Beyond it, chunks are written to the file, or the snapshot pauses.
const MEMORY_MAX: usize = 8 << 20;

/// How replicas read a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// Replicas read the snapshot after it is complete, because they need its length first. This requires the spill
    /// file.
    Whole,
    /// Replicas read the snapshot while it is written. Without the spill file, the keys that clients change meanwhile
    /// accumulate in memory, and the snapshot fails beyond `memory_max` bytes.
    Streamed { memory_max: usize },
}

/// A part of the snapshot.
enum Chunk {
    Memory(Counted),
    /// The offset and length of a chunk in the file.
    File {
        offset: u64,
        len: usize,
    },
}

impl Chunk {
    fn len(&self) -> usize {
        match self {
            Chunk::Memory(counted) => counted.bytes.len(),
            Chunk::File { len, .. } => *len,
        }
    }
}

/// Bytes that count toward `in_memory` until the spool drops them.
struct Counted {
    bytes: Shared<Vec<u8>>,
    in_memory: Arc<AtomicUsize>,
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.in_memory.fetch_sub(good_size(self.bytes.len()), Ordering::Relaxed);
    }
}

/// The writing end of the spool.
pub struct SpoolSink {
    sender: Sender<Chunk>,
    in_memory: Arc<AtomicUsize>,
    file: Arc<TempFile>,
    file_len: u64,
    has_file_failed: bool,
    delivery: Delivery,
    queue: Arc<DiskQueue>,
}

impl SpoolSink {
    /// Appends the next bytes of the snapshot.
    ///
    /// # Errors
    /// On a disk error, or if no replica is reading any more.
    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        // `good_size` rounds a length up to the size that the allocator really uses.
        let fits = self.in_memory.load(Ordering::Relaxed) + good_size(bytes.len()) <= MEMORY_MAX;
        let is_spilled = if fits { false } else { self.spill(bytes)? };
        let chunk = if is_spilled {
            let offset = self.file_len;
            self.file_len += bytes.len() as u64;
            Chunk::File { offset, len: bytes.len() }
        } else {
            self.in_memory.fetch_add(good_size(bytes.len()), Ordering::Relaxed);
            Chunk::Memory(Counted { bytes: Shared::new(bytes.to_vec()), in_memory: self.in_memory.clone() })
        };
        self.sender.send(chunk).map_err(|_| io::Error::other("no replica is receiving the snapshot"))?;
        (self.queue.wake())();
        Ok(())
    }

    /// Appends `bytes` to the spill file. Returns false if the file has failed and the bytes must stay in memory. They
    /// then exceed `MEMORY_MAX`, so `Spool::is_congested` pauses the snapshot.
    fn spill(&mut self, bytes: &[u8]) -> io::Result<bool> {
        let Delivery::Streamed { memory_max } = self.delivery else {
            // A snapshot that is delivered whole cannot do without the file.
            self.file.append(bytes)?;
            return Ok(true);
        };
        if !self.has_file_failed {
            let Err(error) = self.file.append(bytes) else { return Ok(true) };
            self.has_file_failed = true;
            log::notice(&format!(
                "Cannot buffer the snapshot on disk ({}); continuing at the speed of the slowest replica",
                reason(&error)
            ));
        }
        if self.in_memory.load(Ordering::Relaxed) > memory_max {
            return Err(io::Error::other("a replica reads too slowly, and the snapshot cannot be buffered on disk"));
        }
        Ok(false)
    }
}

/// A snapshot that is being sent to one or more replicas.
pub struct Sharing {
    /// The snapshot's bytes.
    pub spool: Spool,
    /// The end mark of a snapshot that is sent without its length.
    pub mark: String,
    /// Has the job written the whole snapshot?
    pub is_whole: bool,
}

/// A replica's cursor in the snapshot.
#[derive(Default)]
pub struct SpoolReader {
    next: u64,
    disk_buffer: ReadBack,
}

impl SpoolReader {
    /// Is the next chunk being read from disk?
    pub(crate) fn is_waiting(&self) -> bool {
        self.disk_buffer.is_asked()
    }
}

/// The reading end of the spool, from which replicas are served.
pub struct Spool {
    receiver: Receiver<Chunk>,
    chunks: VecDeque<Chunk>,
    /// The number of the first chunk that is kept.
    first: u64,
    /// Bytes of all chunks received.
    pub len: u64,
    in_memory: Arc<AtomicUsize>,
    file: Arc<TempFile>,
    queue: Arc<DiskQueue>,
}

impl Spool {
    /// A spool with its temporary file, which is made only if it is needed.
    pub fn new(disk: Arc<dyn Disk>, path: PathBuf, queue: Arc<DiskQueue>, delivery: Delivery) -> (Spool, SpoolSink) {
        let (sender, receiver) = channel();
        // The disk budget limits only optional spilling. A snapshot that is delivered whole needs its file.
        let budget = (delivery != Delivery::Whole).then(|| (queue.disk_budget.clone(), Content::Snapshot));
        let file = TempFile::with_budget(disk, path, budget);
        let in_memory = Arc::<AtomicUsize>::default();
        let chunks = VecDeque::new();
        let sink = SpoolSink {
            sender,
            in_memory: in_memory.clone(),
            file: file.clone(),
            file_len: 0,
            has_file_failed: false,
            delivery,
            queue: queue.clone(),
        };
        (Spool { receiver, chunks, first: 0, len: 0, in_memory, file, queue }, sink)
    }

    /// Bytes of chunks in memory.
    pub fn memory_bytes(&self) -> usize {
        self.in_memory.load(Ordering::Relaxed)
    }

    /// Must the snapshot pause until replicas have read more?
    pub fn is_congested(&self) -> bool {
        self.memory_bytes() > MEMORY_MAX
    }

    /// Whether the spool uses disk space that the full sync does not strictly need.
    pub fn has_spilled(&self) -> bool {
        self.file.budgeted_bytes() > 0
    }

    /// Receives the chunks that the job has written.
    pub fn receive(&mut self) {
        while let Ok(chunk) = self.receiver.try_recv() {
            self.len += chunk.len() as u64;
            self.chunks.push_back(chunk);
        }
    }

    /// Has this reader read all chunks received so far?
    pub fn is_read(&self, reader: &SpoolReader) -> bool {
        reader.next == self.first + self.chunks.len() as u64
    }

    /// The next bytes for this reader, if available. The node is woken when a disk read completes.
    ///
    /// # Errors
    /// Any disk error.
    pub fn next(&self, reader: &mut SpoolReader) -> io::Result<Option<Shared<Vec<u8>>>> {
        let index = reader.next.saturating_sub(self.first) as usize;
        let Some(chunk) = self.chunks.get(index) else { return Ok(None) };
        let bytes = match chunk {
            Chunk::Memory(counted) => counted.bytes.clone(),
            &Chunk::File { offset, len } => {
                // If the chunk is not in the reader's buffer yet, queue a disk read, unless one is in flight.
                if !reader.disk_buffer.has(offset)? {
                    if !reader.disk_buffer.is_asked() {
                        let file = self.file.clone();
                        reader.disk_buffer.ask(offset, &self.queue, move || file.read(offset, len));
                    }
                    return Ok(None);
                }
                Shared::new(reader.disk_buffer.take())
            }
        };
        reader.next += 1;
        Ok(Some(bytes))
    }

    /// Frees the chunks that all these readers have read. Without readers, it frees nothing.
    pub fn forget_read<'a>(&mut self, readers: impl Iterator<Item = &'a SpoolReader>) {
        let least = readers.map(|reader| reader.next).min().unwrap_or(self.first);
        while self.first < least && !self.chunks.is_empty() {
            self.chunks.pop_front();
            self.first += 1;
        }
    }
}

impl Drop for Spool {
    fn drop(&mut self) {
        // Free the file on the disk thread, because that can block.
        let file = self.file.clone();
        self.queue.push(move || drop(file));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::disk::MemoryDisk;
    use crate::base::job::{Job, Wait};
    use crate::replication::temp_file::DiskWorker;

    fn read_all(spool: &mut Spool, reader: &mut SpoolReader, worker: &mut DiskWorker, all: &mut Vec<u8>) {
        while !spool.is_read(reader) {
            match spool.next(reader).unwrap() {
                Some(bytes) => all.extend_from_slice(&bytes),
                None => drop(worker.run(Wait::Never)),
            }
        }
    }

    #[test]
    fn readers_of_any_speed_get_the_same_bytes() {
        let disk = MemoryDisk::default();
        let (queue, mut worker) = DiskQueue::new(Arc::new(|| {}), Arc::default());
        let (mut spool, mut sink) = Spool::new(Arc::new(disk.clone()), "spool".into(), queue, Delivery::Whole);
        let written: Vec<u8> = (0..40u32 << 20).map(|number| (number >> 10) as u8).collect();
        let (mut quick, mut slow) = (SpoolReader::default(), SpoolReader::default());
        let (mut of_quick, mut of_slow) = (Vec::new(), Vec::new());
        for part in written.chunks(100_000) {
            sink.write(part).unwrap();
            spool.receive();
            read_all(&mut spool, &mut quick, &mut worker, &mut of_quick);
            spool.forget_read([&quick, &slow].into_iter());
        }
        assert!(spool.file.read(20 << 20, 1).is_ok(), "what memory does not hold is in the file");
        read_all(&mut spool, &mut slow, &mut worker, &mut of_slow);
        assert!(of_quick == written && of_slow == written && spool.is_read(&slow) && spool.len == written.len() as u64);
        assert!(disk.names().is_empty(), "the file has no name");
    }
}
