//! The file that a snapshot of the master is received into, before it is loaded. A thread beside the loop writes it, since a
//! disk may take long.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use crate::base::disk::{DiskFile, append_all};

use super::temp_file::DiskQueue;

/// Bytes that wait for the disk, at most: more is left to the link.
const UNWRITTEN_MAX: usize = 16 << 20;

/// What the disk has not taken yet.
#[derive(Default)]
struct Unwritten {
    bytes: AtomicUsize,
    failure: OnceLock<io::Error>,
}

/// A file with as much of the snapshot as has come.
pub struct IncomingFile {
    file: Arc<dyn DiskFile>,
    /// The file's path.
    pub path: PathBuf,
    /// Has the whole snapshot come, and is it still to be loaded?
    pub is_to_load: bool,
    /// Is the file synced by the time it is loaded?
    pub is_synced: bool,
    unwritten: Arc<Unwritten>,
}

impl IncomingFile {
    /// An empty file for a snapshot.
    pub fn new(file: Arc<dyn DiskFile>, path: PathBuf) -> IncomingFile {
        IncomingFile { file, path, is_to_load: false, is_synced: false, unwritten: Arc::default() }
    }

    /// Hands bytes to the disk. The node is woken when it has taken all, or so much that there is room for more.
    pub fn append(&self, bytes: Vec<u8>, queue: &DiskQueue) {
        self.push(bytes.len(), queue, move |file| {
            append_all(file, &bytes)?;
            file.start_sync();
            Ok(())
        });
    }

    /// All of it has come. Is the file to be kept, it is synced before it is loaded.
    pub fn finish(&mut self, is_kept: bool, queue: &DiskQueue) {
        (self.is_to_load, self.is_synced) = (true, is_kept);
        self.push(1, queue, move |file| if is_kept { file.sync() } else { Ok(()) });
    }

    fn push(&self, len: usize, queue: &DiskQueue, work: impl FnOnce(&dyn DiskFile) -> io::Result<()> + Send + 'static) {
        let (file, unwritten, wake) = (self.file.clone(), self.unwritten.clone(), queue.wake());
        unwritten.bytes.fetch_add(len, Ordering::Relaxed);
        queue.push(move || {
            if unwritten.failure.get().is_none()
                && let Err(error) = work(&*file)
            {
                let _ = unwritten.failure.set(error);
            }
            let before = unwritten.bytes.fetch_sub(len, Ordering::Release);
            if before == len || (before >= UNWRITTEN_MAX && before - len < UNWRITTEN_MAX) {
                wake();
            }
        });
    }

    /// Is there room for more?
    pub fn has_room(&self) -> bool {
        self.memory_bytes() < UNWRITTEN_MAX
    }

    /// Bytes that wait for the disk.
    pub(super) fn memory_bytes(&self) -> usize {
        self.unwritten.bytes.load(Ordering::Relaxed)
    }

    /// Is all that came in the file?
    ///
    /// # Errors
    /// As the disk's.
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
    fn a_disk_that_takes_nothing_stops_the_link_until_it_does() {
        let disk = MemoryDisk::default();
        let (queue, mut worker) = DiskQueue::new(Arc::new(|| {}));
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
