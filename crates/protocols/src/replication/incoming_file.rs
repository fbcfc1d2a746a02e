//! The file that receives a master's snapshot before it is loaded. A background thread writes it, since disk I/O can
//! block.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use crate::base::contain_panic;
use crate::base::disk::{DiskFile, append_all};

use super::temp_file::DiskQueue;

/// The maximum number of bytes queued for the disk. At this limit, reading from the link pauses.
const UNWRITTEN_MAX: usize = 16 << 20;

/// The state of the queued writes.
#[derive(Default)]
struct Unwritten {
    bytes: AtomicUsize,
    failure: OnceLock<io::Error>,
}

/// A file with the part of the snapshot received so far.
pub struct IncomingFile {
    file: Arc<dyn DiskFile>,
    /// The file's path.
    pub path: PathBuf,
    /// Is the snapshot completely received, but not yet loaded?
    pub is_to_load: bool,
    /// Is the file fsynced before it is loaded?
    pub is_synced: bool,
    unwritten: Arc<Unwritten>,
}

impl IncomingFile {
    /// An empty file for a snapshot.
    pub fn new(file: Arc<dyn DiskFile>, path: PathBuf) -> IncomingFile {
        IncomingFile { file, path, is_to_load: false, is_synced: false, unwritten: Arc::default() }
    }

    /// Queues a write. The node is woken when the queue drains or falls below its limit. A failure is reported by
    /// `is_written`.
    pub fn append(&self, bytes: Vec<u8>, queue: &DiskQueue) {
        self.push(bytes.len(), queue, move |file| {
            append_all(file, &bytes)?;
            // This starts the writeback without waiting for it.
            file.start_sync();
            Ok(())
        });
    }

    /// Marks the snapshot as complete. If `is_kept` is set, the file will be kept, and is fsynced before it is loaded.
    pub fn finish(&mut self, is_kept: bool, queue: &DiskQueue) {
        self.is_to_load = true;
        self.is_synced = is_kept;
        // This step counts as one unwritten byte, so that `is_written` waits for it.
        self.push(1, queue, move |file| if is_kept { file.sync() } else { Ok(()) });
    }

    /// Queues `work`, which counts as `len` unwritten bytes until it is done. It is skipped after an earlier failure.
    fn push(&self, len: usize, queue: &DiskQueue, work: impl FnOnce(&dyn DiskFile) -> io::Result<()> + Send + 'static) {
        let file = self.file.clone();
        let unwritten = self.unwritten.clone();
        let wake = queue.wake();
        unwritten.bytes.fetch_add(len, Ordering::Relaxed);
        queue.push(move || {
            if unwritten.failure.get().is_none()
                && let Err(error) = contain_panic(|| work(&*file)).flatten()
            {
                let _ = unwritten.failure.set(error);
            }
            let before = unwritten.bytes.fetch_sub(len, Ordering::Release);
            let after = before - len;
            let has_fallen_below_limit = before >= UNWRITTEN_MAX && after < UNWRITTEN_MAX;
            if after == 0 || has_fallen_below_limit {
                wake();
            }
        });
    }

    /// Is the queue below its limit?
    pub(crate) fn has_room(&self) -> bool {
        self.memory_bytes() < UNWRITTEN_MAX
    }

    /// Bytes that wait for the disk.
    pub(super) fn memory_bytes(&self) -> usize {
        self.unwritten.bytes.load(Ordering::Relaxed)
    }

    /// Have all received bytes been written?
    ///
    /// # Errors
    /// Any disk error.
    pub fn is_written(&self) -> Result<bool, &io::Error> {
        let is_written = self.unwritten.bytes.load(Ordering::Acquire) == 0;
        self.unwritten.failure.get().map_or(Ok(is_written), Err)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::disk::{Disk, MemoryDisk};
    use crate::base::job::{Job, Wait};

    #[test]
    fn a_stalled_disk_pauses_the_link_until_it_recovers() {
        let disk = MemoryDisk::default();
        let (queue, mut worker) = DiskQueue::new(Arc::new(|| {}), Arc::default());
        let file = disk.create("master.rdb".as_ref()).unwrap();
        let mut incoming = IncomingFile::new(file, "master.rdb".into());
        while incoming.has_room() {
            incoming.append(vec![7; 1 << 20], &queue);
        }
        assert!(!incoming.is_written().unwrap());
        worker.run(Wait::Never);
        assert!(incoming.has_room() && incoming.is_written().unwrap());
        assert_eq!(disk.size(&incoming.path).unwrap(), 16 << 20);
        incoming.finish(true, &queue);
        assert!(incoming.is_to_load && incoming.is_synced && !incoming.is_written().unwrap());
        worker.run(Wait::Never);
        assert!(incoming.is_written().unwrap() && disk.syncs() == 1);
        disk.set_full(true);
        incoming.append(b"more".to_vec(), &queue);
        worker.run(Wait::Never);
        assert!(incoming.is_written().is_err());
    }
}
