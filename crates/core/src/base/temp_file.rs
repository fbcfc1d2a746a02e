//! Unnamed temporary files, for the data that replication and unsent replies spill to disk.

use std::io;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

use super::disk::{Disk, DiskFile, append_all, parent};
use super::disk_budget::{Content, DiskBudget};

/// A file that is unlinked on creation, so that it is freed with its last owner, however the process exits.
pub struct TempFile {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    pub(crate) file: OnceLock<Arc<dyn DiskFile>>,
    len: AtomicU64,
    /// Did a failed write leave bytes that could not be truncated?
    is_broken: AtomicBool,
    budget: Option<(Arc<DiskBudget>, Content)>,
}

impl TempFile {
    /// A file of unlimited size, which the first write creates.
    pub fn new(disk: Arc<dyn Disk>, path: PathBuf) -> Arc<TempFile> {
        TempFile::with_budget(disk, path, None)
    }

    /// Like `new`, for a file that stays within a budget.
    pub fn with_budget(
        disk: Arc<dyn Disk>,
        path: PathBuf,
        budget: Option<(Arc<DiskBudget>, Content)>,
    ) -> Arc<TempFile> {
        let (len, is_broken) = Default::default();
        Arc::new(TempFile { disk, path, file: OnceLock::new(), len, is_broken, budget })
    }

    /// Bytes of this file that count against a budget.
    pub fn budgeted_bytes(&self) -> u64 {
        if self.budget.is_some() { self.len.load(Relaxed) } else { 0 }
    }

    /// Writes at the end, all or nothing. Only one thread writes.
    ///
    /// # Errors
    /// Any disk error, or if the budget is used up.
    pub fn append(&self, bytes: &[u8]) -> io::Result<()> {
        let Some((budget, content)) = &self.budget else { return self.write(bytes) };
        budget.admit(*content, self.disk.free_bytes(parent(&self.path)), bytes.len() as u64)?;
        let errors_before = self.disk.full_errors();
        self.write(bytes)
            .inspect_err(|_| budget.note_full_errors(*content, self.disk.full_errors() - errors_before))?;
        budget.used(*content).fetch_add(bytes.len() as u64, Relaxed);
        Ok(())
    }

    /// Reads `len` bytes at offset `at`.
    ///
    /// # Errors
    /// On a disk error, or if the file is too short.
    pub fn read(&self, at: u64, len: usize) -> io::Result<Vec<u8>> {
        self.file.get().ok_or(io::ErrorKind::NotFound)?.read_at(at, len)
    }

    fn write(&self, bytes: &[u8]) -> io::Result<()> {
        let file = match self.file.get() {
            Some(file) => file,
            None => {
                let file = self.disk.create(&self.path)?;
                self.disk.remove(&self.path)?;
                self.file.get_or_init(|| file)
            }
        };
        if self.is_broken.load(Relaxed) {
            return Err(io::Error::other("cannot truncate the file after a failed write"));
        }
        if let Err(error) = append_all(&**file, bytes) {
            self.is_broken.store(file.truncate(self.len.load(Relaxed)).is_err(), Relaxed);
            return Err(error);
        }
        self.len.fetch_add(bytes.len() as u64, Relaxed);
        Ok(())
    }
}

impl Drop for TempFile {
    fn drop(&mut self) {
        // Closing frees the space, which can take long. It counts as used until then.
        self.file.take();
        if let Some((budget, content)) = &self.budget {
            budget.used(*content).fetch_sub(self.budgeted_bytes(), Relaxed);
        }
    }
}
