//! A lock that the event loop and the writers of saves can hold together. The last of them releases it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::base::disk::{Disk, FileLock};
use crate::persistence::rdb::ByteSink;

pub(super) struct LockFile {
    path: PathBuf,
    data_file: PathBuf,
    process_id: u32,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    claim_count: usize,
    /// None without claims, or if the file system does not support locking.
    lock: Option<FileLock>,
}

/// Keeps its lock file locked.
pub(super) struct Claim(Arc<LockFile>);

/// A claim that a save's writer has yet to acquire.
pub struct DeferredClaim(Arc<LockFile>);

/// A sink that holds a claim while it writes.
struct ClaimingSink {
    sink: Box<dyn ByteSink>,
    disk: Arc<dyn Disk>,
    lock_file: Arc<LockFile>,
    claim: Option<Claim>,
}

impl LockFile {
    pub(super) fn new(path: PathBuf, data_file: PathBuf, process_id: u32) -> LockFile {
        LockFile { path, data_file, process_id, state: Mutex::default() }
    }

    pub(super) fn data_file(&self) -> &Path {
        &self.data_file
    }

    pub(super) fn exists(&self, disk: &dyn Disk) -> bool {
        disk.size(&self.path).is_ok()
    }

    /// Removes the file if a killed process has left it, so that `exists` indicates another server.
    pub(super) fn remove_if_stale(&self, disk: &dyn Disk) {
        if self.exists(disk) {
            // Releasing a lock removes its file.
            drop(disk.lock(&self.path, &self.process_id.to_string()));
        }
    }

    /// Locks the file, unless this process already has. Fails if another server has.
    pub(super) fn claim(self: &Arc<Self>, disk: &dyn Disk) -> Result<Claim, String> {
        let mut state = self.state();
        if state.claim_count == 0 {
            let refusal =
                |owner| format!("{} is written by another server (process {owner})", self.data_file.display());
            state.lock = disk.lock(&self.path, &self.process_id.to_string()).map_err(refusal)?;
        }
        state.claim_count += 1;
        Ok(Claim(self.clone()))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Claim {
    pub(super) fn data_file(&self) -> &Path {
        self.0.data_file()
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let mut state = self.0.state();
        state.claim_count -= 1;
        if state.claim_count == 0 {
            state.lock = None;
        }
    }
}

impl DeferredClaim {
    pub(super) fn new(lock_file: Arc<LockFile>) -> DeferredClaim {
        DeferredClaim(lock_file)
    }

    /// Makes `sink` acquire the claim before its first write, and release it when it ends.
    pub fn guard(self, sink: Box<dyn ByteSink>, disk: Arc<dyn Disk>) -> Box<dyn ByteSink> {
        Box::new(ClaimingSink { sink, disk, lock_file: self.0, claim: None })
    }
}

impl ByteSink for ClaimingSink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.claim.is_none() {
            self.claim = Some(self.lock_file.claim(&*self.disk).map_err(io::Error::other)?);
        }
        self.sink.write(bytes)
    }

    fn commit(&mut self) -> io::Result<()> {
        self.sink.commit()?;
        self.claim = None;
        Ok(())
    }

    fn abandon(&mut self) {
        self.sink.abandon();
        self.claim = None;
    }
}
