//! Saves an RDB file atomically: it is written under a temporary name, fsynced, and renamed.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::base::disk::{Disk, DiskFile, append_all, parent, reason};
use crate::base::job::Breathe;
use crate::base::log;

use super::writer::ByteSink;

/// Writeback is started after this many bytes. Starting it takes about 200 us of CPU time, during which the writer
/// cannot yield.
const SYNC_STEP_BYTES: u64 = 1 << 20;

/// A file that gets its final name once it is complete.
pub struct FileSink {
    disk: Arc<dyn Disk>,
    temp: PathBuf,
    path: PathBuf,
    file: Option<Arc<dyn DiskFile>>,
    incremental_sync: bool,
    unsynced: u64,
    breathe: Breathe,
    /// The old file that `commit` has replaced. It is kept open because freeing gigabytes takes seconds, and the save
    /// need not wait for that.
    replaced: Option<std::sync::Mutex<Box<dyn io::Read + Send>>>,
}

impl FileSink {
    /// Creates a sink that writes to `temp`, and renames that file to `path` on commit. `incremental_sync` is
    /// `rdb-save-incremental-fsync`.
    pub fn new(disk: Arc<dyn Disk>, temp: &Path, path: &Path, incremental_sync: bool, breathe: Breathe) -> FileSink {
        let temp = disk.absolute(temp);
        let path = disk.absolute(path);
        FileSink { disk, temp, path, file: None, incremental_sync, unsynced: 0, breathe, replaced: None }
    }

    fn file(&mut self) -> io::Result<&Arc<dyn DiskFile>> {
        if self.file.is_none() {
            (self.breathe)();
            let created = self.disk.create(&self.temp);
            (self.breathe)();
            if let Err(error) = &created {
                let temp = self.temp.display();
                let dir = parent(&self.path).display();
                let why = reason(error);
                log::warning(&format!(
                    "Failed opening the temp RDB file {temp} (in server root dir {dir}) for saving: {why}"
                ));
            }
            self.file = Some(created?);
        }
        self.file.as_ref().ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

impl ByteSink for FileSink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        let file = self.file()?;
        append_all(&**file, bytes)?;
        self.unsynced += bytes.len() as u64;
        if self.incremental_sync && self.unsynced >= SYNC_STEP_BYTES {
            self.unsynced = 0;
            (self.breathe)();
            self.file()?.start_sync();
        }
        (self.breathe)();
        Ok(())
    }

    fn commit(&mut self) -> io::Result<()> {
        self.file()?.sync()?;
        if self.disk.size(&self.path).is_ok_and(|size| size > SYNC_STEP_BYTES) {
            self.replaced = self.disk.open(&self.path).ok().map(Into::into);
        }
        self.disk.rename(&self.temp, &self.path)?;
        self.file = None;
        self.disk.sync_dir(parent(&self.path))
    }

    fn abandon(&mut self) {
        // Leave the file open, so that its disk space is freed only when this sink is dropped.
        if self.file.is_some() {
            // Ignore a failure. A leftover file is harmless, because no other save uses its name.
            let _ = self.disk.remove(&self.temp);
        }
    }
}
