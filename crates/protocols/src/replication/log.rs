//! The replication log: the most recent bytes of the replication stream, stored in blocks. Each replica only holds an
//! offset into it, so there are no per-replica buffers. Its tail is the backlog for partial resyncs. Older blocks that
//! a slow replica still needs are spilled to temporary files, oldest first.
//!
//! A block goes from `Memory` to `Queued` when its write is queued, and to `File` once that write has succeeded. After
//! a failed write it stays `Queued`, and is written again. It can be discarded in any state.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use crate::base::disk::Disk;
use crate::base::{Content, ReplOffset, TempFile, contain_panic};

use super::features::{FeatureSet, LastUses};
use super::temp_file::{DiskQueue, ReadBack};

/// The size of a block. All blocks except the last are full, so an offset maps directly to a block.
const BLOCK_BYTES: usize = 64 << 10;
/// The minimum size of a spill file before the next one is started. Disk space is released file by file.
const FILE_BYTES: u64 = 64 << 20;
/// The maximum number of spill files, each of which uses a file descriptor. At the limit, the last file keeps growing.
pub(super) const FILES_MAX: usize = 8;
/// Bytes read at a time from a file.
pub const READ_BYTES: u64 = 256 << 10;
/// The maximum number of bytes queued for the disk at a time. It is limited because reads wait behind these writes.
const QUEUED_BYTES_MAX: u64 = 8 << 20;

/// Where the bytes of a block are.
enum Block {
    Memory(Vec<u8>),
    /// In memory, and queued to be written to the file.
    Queued(Arc<Vec<u8>>),
    File,
}

/// The oldest blocks, which are spilled to files in order.
struct Overflow {
    queue: Arc<DiskQueue>,
    files: VecDeque<SpillFile>,
    /// The offset up to which blocks have been queued for writing.
    queued_end: u64,
    /// The offset up to which blocks are known to be written.
    written_end: u64,
    writing: Arc<Writing>,
}

#[derive(Clone)]
struct SpillFile {
    /// The log offset of the first byte.
    start: u64,
    file: Arc<TempFile>,
}

/// The progress of the queued block writes, up to the first failure.
struct Writing {
    /// The offset up to which blocks are in the files.
    end: AtomicU64,
    failure: OnceLock<io::Error>,
}

impl Writing {
    /// The state of a series of writes that starts at this log offset.
    fn from(offset: u64) -> Arc<Writing> {
        Arc::new(Writing { end: AtomicU64::new(offset), failure: OnceLock::new() })
    }

    /// Appends a block to `file` on the disk thread, and records the new end or the error.
    fn write(&self, file: &TempFile, bytes: &[u8]) {
        // After a failed write, skip the later blocks, which would be stored at the wrong file offset.
        if self.failure.get().is_some() {
            return;
        }
        match contain_panic(|| file.append(bytes)).flatten() {
            Ok(()) => {
                self.end.fetch_add(bytes.len() as u64, Ordering::Release);
            }
            Err(error) => {
                let _ = self.failure.set(error);
            }
        }
    }
}

impl Drop for Overflow {
    fn drop(&mut self) {
        // Free the files on the disk thread, because that can block.
        let files = std::mem::take(&mut self.files);
        self.queue.push(move || drop(files));
    }
}

/// The retained part of the replication stream. Offsets count bytes from the start of the replication history.
#[derive(Default)]
pub struct Log {
    blocks: VecDeque<Block>,
    /// The offset of the first block's first byte.
    blocks_start: u64,
    /// The first valid offset of the log. The first block may start earlier.
    start: u64,
    end: u64,
    overflow: Option<Overflow>,
    /// Discarded blocks that the disk's queue still holds.
    forgotten: VecDeque<Arc<Vec<u8>>>,
    last_uses: LastUses,
}

impl Log {
    /// An empty log that starts at this offset.
    pub fn at(ReplOffset(offset): ReplOffset) -> Log {
        Log { blocks_start: offset, start: offset, end: offset, ..Log::default() }
    }

    /// The offset after the last byte.
    #[inline]
    pub fn end(&self) -> ReplOffset {
        ReplOffset(self.end)
    }

    /// The offset of the first byte.
    pub fn start(&self) -> ReplOffset {
        ReplOffset(self.start)
    }

    /// The memory of the log's blocks, in bytes.
    pub fn memory_bytes(&self) -> usize {
        let spilled_bytes =
            self.overflow.as_ref().map_or(0, |overflow| overflow.written_end.saturating_sub(self.blocks_start));
        self.blocks.len() * BLOCK_BYTES - spilled_bytes as usize
    }

    /// Memory that `memory_bytes` leaves out because it cannot be spilled: the index of blocks, and discarded blocks.
    pub fn overhead_bytes(&self) -> usize {
        self.blocks.capacity() * size_of::<Block>() + self.forgotten.len() * BLOCK_BYTES
    }

    /// The offset up to which the log has been written to spill files or queued for them. None if the log has no spill
    /// files.
    pub fn spilled_end(&self) -> Option<ReplOffset> {
        self.overflow.as_ref().map(|overflow| ReplOffset(overflow.queued_end))
    }

    /// Appends bytes of the stream.
    pub fn append(&mut self, mut bytes: &[u8]) {
        self.end += bytes.len() as u64;
        while !bytes.is_empty() {
            let block = match self.blocks.back_mut() {
                Some(Block::Memory(block)) if block.len() < BLOCK_BYTES => block,
                _ => {
                    self.blocks.push_back(Block::Memory(Vec::with_capacity(BLOCK_BYTES)));
                    continue;
                }
            };
            let count = bytes.len().min(BLOCK_BYTES - block.len());
            block.extend_from_slice(&bytes[..count]);
            bytes = &bytes[count..];
        }
        debug_assert!(self.has_exact_blocks(), "all blocks but the last are full");
    }

    /// Records that the writes which end at the offset `end` use these features. Call it before they can be sent.
    #[inline]
    pub fn record_features(&mut self, features: FeatureSet, end: ReplOffset) {
        if !features.is_empty() {
            self.last_uses.record(features, end);
        }
    }

    /// The features that a replica needs in order to apply the log after `offset`.
    pub fn features_after(&self, offset: ReplOffset) -> FeatureSet {
        self.last_uses.after(offset)
    }

    /// The contiguous bytes from an offset; empty at the end or outside the log. `None` while they are being read from
    /// disk into `back`.
    ///
    /// # Errors
    /// Any disk error.
    pub fn read<'a>(&'a self, ReplOffset(offset): ReplOffset, back: &'a mut ReadBack) -> io::Result<Option<&'a [u8]>> {
        if !self.has(ReplOffset(offset)) {
            return Ok(Some(&[]));
        }
        let distance = offset - self.blocks_start;
        let index = (distance / BLOCK_BYTES as u64) as usize;
        let at = (distance % BLOCK_BYTES as u64) as usize;
        let block = match self.blocks.get(index) {
            Some(Block::Memory(block)) => block,
            Some(Block::Queued(block)) => block,
            Some(Block::File) => {
                // `has` first collects the result of a completed read, which may be an error.
                if back.has(offset)? {
                    return Ok(Some(back.bytes(offset)));
                }
                // Start a read at the beginning of the block, unless a read is already in flight.
                if !back.is_asked()
                    && let Some(overflow) = &self.overflow
                {
                    overflow.read(offset - at as u64, back);
                }
                return Ok(None);
            }
            None => return Ok(Some(&[])),
        };
        Ok(Some(block.get(at..).unwrap_or_default()))
    }

    /// The bytes of a range, block by block, up to the first block that is only in a file.
    pub fn in_memory(&self, range: Range<ReplOffset>) -> impl Iterator<Item = &[u8]> {
        let ReplOffset(mut offset) = range.start;
        let ReplOffset(range_end) = range.end;
        let end = range_end.min(self.end);
        std::iter::from_fn(move || {
            if offset < self.start || offset >= end {
                return None;
            }
            let distance = offset - self.blocks_start;
            let block: &[u8] = match self.blocks.get((distance / BLOCK_BYTES as u64) as usize)? {
                Block::Memory(block) => block,
                Block::Queued(block) => block,
                Block::File => return None,
            };
            let rest = &block[(distance % BLOCK_BYTES as u64) as usize..];
            let part = &rest[..(end - offset).min(rest.len() as u64) as usize];
            offset += part.len() as u64;
            Some(part)
        })
    }

    /// Can a reader resume from this offset?
    pub(crate) fn has(&self, ReplOffset(offset): ReplOffset) -> bool {
        (self.start..=self.end).contains(&offset)
    }

    /// Queues the oldest blocks for the disk, so that at most `memory_max` bytes will remain in memory. A later call
    /// frees the blocks that have been written. Until the files are unlinked, their names begin with `path`.
    ///
    /// # Errors
    /// The disk error of an earlier write. The blocks stay in memory, and the next call retries them.
    pub fn spill(
        &mut self,
        memory_max: usize,
        queue: &Arc<DiskQueue>,
        disk: &Arc<dyn Disk>,
        path: &Path,
    ) -> io::Result<()> {
        self.take_written()?;
        let blocks_end = self.blocks_start + (self.blocks.len() * BLOCK_BYTES) as u64;
        // The last block always stays in memory, because it may not be full yet.
        let memory_max = memory_max.max(BLOCK_BYTES) as u64;
        loop {
            let queued_end = self.overflow.as_ref().map_or(self.blocks_start, |overflow| overflow.queued_end);
            if blocks_end - queued_end <= memory_max {
                return Ok(());
            }
            let overflow = self.overflow.get_or_insert_with(|| Overflow {
                queue: queue.clone(),
                files: VecDeque::new(),
                queued_end,
                written_end: queued_end,
                writing: Writing::from(queued_end),
            });
            // The disk's queue is full, so a later call continues.
            if queued_end - overflow.written_end >= QUEUED_BYTES_MAX {
                return Ok(());
            }
            let index = ((queued_end - self.blocks_start) / BLOCK_BYTES as u64) as usize;
            let Some(block) = self.blocks.get_mut(index) else {
                return Ok(());
            };
            let bytes = match block {
                Block::Memory(bytes) => Arc::new(std::mem::take(bytes)),
                // This block is being retried: it was already queued when an earlier write failed.
                Block::Queued(bytes) => bytes.clone(),
                Block::File => return Ok(()),
            };
            *block = Block::Queued(bytes.clone());
            overflow.queue_block(bytes, disk, path);
        }
    }

    /// Whether the number of blocks matches the offsets that they cover.
    fn has_exact_blocks(&self) -> bool {
        (self.end - self.blocks_start).div_ceil(BLOCK_BYTES as u64) == self.blocks.len() as u64
    }

    /// Frees the blocks that have been written. After a failed write, it rewinds the queue to the first unwritten
    /// block, and returns the error.
    fn take_written(&mut self) -> io::Result<()> {
        let Some(overflow) = &mut self.overflow else { return Ok(()) };
        // Check for a failure first: nothing is written after a failure, so the end read afterwards is final.
        let failure = overflow.writing.failure.get().map(|error| io::Error::new(error.kind(), error.to_string()));
        let end = overflow.writing.end.load(Ordering::Acquire);
        // Skip the blocks that were discarded while their writes were queued.
        for at in (overflow.written_end.max(self.blocks_start)..end).step_by(BLOCK_BYTES) {
            if let Some(block) = self.blocks.get_mut(((at - self.blocks_start) / BLOCK_BYTES as u64) as usize) {
                *block = Block::File;
            }
        }
        debug_assert!(overflow.written_end <= end, "the spilled offset never decreases");
        debug_assert!(end <= overflow.queued_end, "only queued blocks are written");
        overflow.written_end = end;
        let Some(error) = failure else { return Ok(()) };
        overflow.queued_end = end;
        overflow.writing = Writing::from(end);
        // The retry appends to the last file, so drop the files that were started for blocks after the failed one.
        overflow.files.retain(|file| file.start <= end);
        // If all written blocks have been discarded meanwhile, the files are useless, and the retry starts a new one.
        if end <= self.blocks_start {
            self.overflow = None;
        }
        Err(error)
    }

    /// Discards the log before this offset. Memory and disk space are released in whole blocks and files.
    pub fn forget_before(&mut self, ReplOffset(offset): ReplOffset) {
        self.start = self.start.max(offset.min(self.end));
        while self.blocks_start + BLOCK_BYTES as u64 <= self.start {
            self.blocks_start += BLOCK_BYTES as u64;
            if let Some(Block::Queued(block)) = self.blocks.pop_front() {
                self.forgotten.push_back(block);
            }
            if self.blocks.len() < self.blocks.capacity() / 4 {
                self.blocks.shrink_to(self.blocks.capacity() / 2);
            }
        }
        debug_assert!(self.blocks_start <= self.start, "the first retained byte is in a block");
        debug_assert!(self.has_exact_blocks(), "only whole blocks are discarded");
        // A block with one owner is no longer held by the disk's queue.
        while self.forgotten.front().is_some_and(|block| Arc::strong_count(block) == 1) {
            self.forgotten.pop_front();
        }
        let Some(overflow) = &mut self.overflow else { return };
        // Once all spilled blocks are discarded, no file is needed.
        if overflow.queued_end <= self.blocks_start {
            self.overflow = None;
            return;
        }
        // The first file is obsolete once the second one begins at or before the first block.
        while overflow.files.get(1).is_some_and(|file| file.start <= self.blocks_start) {
            let file = overflow.files.pop_front();
            overflow.queue.push(move || drop(file));
        }
    }
}

impl Overflow {
    /// Queues the write of the next block.
    fn queue_block(&mut self, bytes: Arc<Vec<u8>>, disk: &Arc<dyn Disk>, path: &Path) {
        // Each file grows as large as all earlier files combined, so that even a long log needs few files.
        let needs_file = match (self.files.front(), self.files.back()) {
            (Some(first), Some(last)) => {
                let earlier_bytes = last.start - first.start;
                let last_bytes = self.queued_end - last.start;
                last_bytes >= FILE_BYTES.max(earlier_bytes)
            }
            _ => true,
        };
        if needs_file && self.files.len() < FILES_MAX {
            let mut path = path.as_os_str().to_owned();
            path.push(format!(".{}", self.queued_end));
            let file =
                TempFile::with_budget(disk.clone(), path.into(), Some((self.queue.disk_budget.clone(), Content::Log)));
            self.files.push_back(SpillFile { start: self.queued_end, file });
        }
        debug_assert_eq!(bytes.len(), BLOCK_BYTES, "only full blocks are spilled");
        self.queued_end += BLOCK_BYTES as u64;
        let file = self.files[self.files.len() - 1].file.clone();
        let writing = self.writing.clone();
        self.queue.push(move || writing.write(&file, &bytes));
    }

    /// Starts reading the block that begins at this offset, and some that follow it.
    fn read(&self, offset: u64, back: &mut ReadBack) {
        let Some(index) = self.files.iter().rposition(|file| file.start <= offset) else { return };
        let SpillFile { start, file } = self.files[index].clone();
        let end = self.files.get(index + 1).map_or(self.written_end, |next| self.written_end.min(next.start));
        let len = READ_BYTES.min(end - offset) as usize;
        back.ask(offset, &self.queue, move || file.read(offset - start, len));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::disk::MemoryDisk;
    use crate::base::job::{Job, Wait};
    use crate::replication::temp_file::DiskWorker;

    /// Reads from an offset to the end, running the worker whenever a disk read is needed.
    fn read_all(log: &Log, worker: &mut DiskWorker, mut offset: u64) -> Vec<u8> {
        let (mut all, mut back) = (Vec::new(), ReadBack::default());
        loop {
            match log.read(ReplOffset(offset), &mut back).unwrap() {
                Some([]) => return all,
                Some(part) => {
                    offset += part.len() as u64;
                    all.extend_from_slice(part);
                }
                None => drop(worker.run(Wait::Never)),
            }
        }
    }

    #[test]
    fn any_offset_that_is_kept_can_be_read_from() {
        let stream: Vec<u8> = (0..400_000u32).map(|number| (number / 7) as u8).collect();
        let (_queue, mut worker) = DiskQueue::new(Arc::new(|| {}), Arc::default());
        let mut log = Log::at(ReplOffset(1000));
        for part in stream.chunks(7777) {
            log.append(part);
        }
        assert_eq!((log.start().0, log.end().0), (1000, 401_000));
        for offset in [1000, 1001, 66_535, 66_536, 66_537, 400_999, 401_000] {
            assert_eq!(read_all(&log, &mut worker, offset), stream[offset as usize - 1000..], "from {offset}");
            let parts: Vec<&[u8]> = log.in_memory(ReplOffset(offset)..ReplOffset(offset + 70_000)).collect();
            assert!(parts.concat().iter().eq(stream[offset as usize - 1000..].iter().take(70_000)), "from {offset}");
        }
        log.forget_before(ReplOffset(200_000));
        assert!(
            !log.has(ReplOffset(199_999))
                && read_all(&log, &mut worker, 199_999).is_empty()
                && !log.has(ReplOffset(401_001))
        );
        assert_eq!(read_all(&log, &mut worker, 200_000), stream[199_000..]);
        assert!(log.memory_bytes() < 300_000);
        log.forget_before(ReplOffset::MAX);
        log.append(b"more");
        assert_eq!(read_all(&log, &mut worker, 401_000), b"more");
    }

    #[test]
    fn offsets_that_left_memory_are_read_from_spill_files() {
        let stream: Vec<u8> = (0..80_000_000u32).map(|number| (number / 1111) as u8).collect();
        let memory_disk = MemoryDisk::default();
        let disk: Arc<dyn Disk> = Arc::new(memory_disk.clone());
        let (queue, mut worker) = DiskQueue::new(Arc::new(|| {}), Arc::default());
        let mut log = Log::at(ReplOffset(5));
        for (number, part) in stream.chunks(50_000).enumerate() {
            log.append(part);
            log.spill(200_000, &queue, &disk, "overflow".as_ref()).unwrap();
            // Blocks that are queued for writing remain readable.
            if number % 100 == 0 {
                let offset = log.end().0 - 1_000_000.min(log.end().0 - 5);
                assert_eq!(read_all(&log, &mut worker, offset), stream[offset as usize - 5..log.end().0 as usize - 5]);
            }
            if number % 3 == 0 {
                worker.run(Wait::Never);
            }
        }
        worker.run(Wait::Never);
        log.spill(200_000, &queue, &disk, "overflow".as_ref()).unwrap();
        worker.run(Wait::Never);
        log.spill(200_000, &queue, &disk, "overflow".as_ref()).unwrap();
        assert!(log.memory_bytes() <= 200_000, "{}", log.memory_bytes());
        for offset in [5, 65_541, 700_000, 67_000_000, 80_000_005] {
            assert!(read_all(&log, &mut worker, offset) == stream[offset as usize - 5..], "from {offset}");
        }
        log.forget_before(ReplOffset(70_000_000));
        assert_eq!(log.overflow.as_ref().unwrap().files.len(), 1, "the disk gets room back");
        assert!(read_all(&log, &mut worker, 70_000_000) == stream[69_999_995..]);
        log.forget_before(ReplOffset(79_990_000));
        assert!(log.overflow.is_none() && memory_disk.names().is_empty());
        assert!(read_all(&log, &mut worker, 79_990_000) == stream[79_989_995..]);
    }

    #[test]
    fn a_failed_spill_stays_in_memory_and_is_retried() {
        let stream: Vec<u8> = (0..2_000_000u32).map(|number| (number / 11) as u8).collect();
        let memory_disk = MemoryDisk::default();
        let disk: Arc<dyn Disk> = Arc::new(memory_disk.clone());
        let (queue, mut worker) = DiskQueue::new(Arc::new(|| {}), Arc::default());
        let mut log = Log::at(ReplOffset(0));
        log.append(&stream);
        memory_disk.set_room(200_000);
        log.spill(100_000, &queue, &disk, "overflow".as_ref()).unwrap();
        worker.run(Wait::Never);
        assert!(log.spill(100_000, &queue, &disk, "overflow".as_ref()).is_err());
        assert_eq!(read_all(&log, &mut worker, 0), stream);
        assert!(log.memory_bytes() > 1_700_000);
        memory_disk.set_full(false);
        for _ in 0..3 {
            log.spill(100_000, &queue, &disk, "overflow".as_ref()).unwrap();
            worker.run(Wait::Never);
        }
        assert!(log.memory_bytes() <= 200_000);
        assert_eq!(read_all(&log, &mut worker, 0), stream);
    }
}
