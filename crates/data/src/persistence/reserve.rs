//! Disk space that is set aside for the small state files, without which no failover completes.
//!
//! Each state file has two *spares*: hidden files beside it with allocated space. A write that finds the disk full
//! overwrites a spare, and exchanges it with the state file, so no space is released. One spare would not do: the first
//! exchange leaves the former state file in its place, which has no space to grow.
//!
//! Where that fails, as on a file system that copies on write, the write uses the *reserve*: a third hidden file, whose
//! content means nothing. It shrinks the reserve, tries again, and takes the space back once it has replaced the old
//! version. Released space need not come back, so this is a second chance and no guarantee.
//!
//! Reserves outlive the process, because the disk may be full at the next start. Any size of a reserve is valid, and so
//! is its absence, so a crash at any step is harmless.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::base::disk::{Disk, Readers, append_all, parent, reason};
use crate::base::{MonoTime, Rng, log};

/// The allocation unit of the usual file systems.
const BLOCK_BYTES: u64 = 4096;
/// The size of a reserve is a multiple of this, so that it rarely changes with its file's size.
const UNIT_BYTES: u64 = 64 << 10;
/// The part of a reserve that is for the file system's metadata, and for space lost to other writers. XFS creates no
/// file unless about 180 KiB are free.
const MARGIN_BYTES: u64 = 1 << 20;
/// The margin on tmpfs, whose files occupy memory and need no blocks for metadata.
const MARGIN_IN_MEMORY_BYTES: u64 = UNIT_BYTES;
/// The most bytes of a reserve that are written at once.
const CHUNK_BYTES: u64 = 128 << 10;
/// The interval of renewals while a reserve is incomplete.
const RETRY_US: u64 = 1_000_000;
/// The interval of renewals otherwise. They notice a reserve that was deleted.
const CHECK_US: u64 = 60_000_000;

/// The state files of which a process can have one each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum StateKind {
    LastRun,
    NodesConf,
    SyncReplication,
    SentinelConfig,
}

/// The reserves of one process. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Reserves(Arc<Shared>);

/// The handle through which one state file is written.
#[derive(Clone, Debug)]
pub struct Reserve {
    own: Arc<Entry>,
    all: Reserves,
}

/// A pass that completes all reserves. No other pass begins until it is dropped.
pub struct Renewal(Reserves);

#[derive(Debug, Default)]
struct Shared {
    /// Never locked during a file operation.
    entries: Mutex<BTreeMap<StateKind, Arc<Entry>>>,
    /// Must the next renewal begin at once?
    is_due: AtomicBool,
    is_renewing: AtomicBool,
    /// When the last renewal began, as a `MonoTime`.
    renewed_at: AtomicU64,
}

#[derive(Debug, Default)]
struct Entry {
    state_file: PathBuf,
    path: PathBuf,
    spares: [PathBuf; 2],
    /// The size that the last renewal aimed for, without the margin.
    content_bytes: AtomicU64,
    /// Did the last renewal fail, or has released space been lost since?
    is_incomplete: AtomicBool,
    /// The error of the state file's last write.
    write_error: Mutex<Option<ErrorKind>>,
    /// Has a write failed since the last call of `Reserve::take_failure`?
    has_new_failure: AtomicBool,
    /// Held while the size changes, because truncating to an outdated size could extend the file with a hole. No
    /// thread waits for it: the holder's file operation may hang.
    resizing: Mutex<()>,
}

/// A reserve that has released space, and its size before that.
struct Loan {
    lender: Arc<Entry>,
    size: u64,
}

impl Reserves {
    /// The reserve of the state file at this absolute path. The next renewal creates a new one.
    pub fn of(&self, kind: StateKind, state_file: &Path) -> Reserve {
        let mut entries = locked(&self.0.entries);
        let own = match entries.get(&kind) {
            Some(entry) if entry.state_file == state_file => entry.clone(),
            _ => {
                let path = hidden_path(state_file, ".reserve");
                let spares = [".1.reserve", ".2.reserve"].map(|suffix| hidden_path(state_file, suffix));
                let entry = Arc::new(Entry { state_file: state_file.to_owned(), path, spares, ..Entry::default() });
                entries.insert(kind, entry.clone());
                self.0.is_due.store(true, Relaxed);
                entry
            }
        };
        Reserve { own, all: self.clone() }
    }

    /// Like `Reserve::write`, for a file that has no reserve or spares of its own. A failure is not recorded.
    ///
    /// # Errors
    /// The error of the last attempt.
    pub fn lend(&self, disk: &dyn Disk, len: usize, mut attempt: impl FnMut() -> io::Result<()>) -> io::Result<()> {
        let result = attempt();
        if !lacks_space(&result) {
            return result;
        }
        self.retry_with_loans(None, disk, len, &mut attempt, result)
    }

    /// Has the last write of any state file failed?
    pub fn has_failed_write(&self) -> bool {
        locked(&self.0.entries).values().any(|entry| entry.write_error().is_some())
    }

    /// Has the last renewal of any reserve failed?
    pub fn is_incomplete(&self) -> bool {
        locked(&self.0.entries).values().any(|entry| entry.is_incomplete.load(Relaxed))
    }

    /// Returns a renewal if one is due. The caller runs it in the background.
    pub fn take_renewal(&self, now: MonoTime) -> Option<Renewal> {
        let shared = &self.0;
        if locked(&shared.entries).is_empty() || shared.is_renewing.load(Relaxed) {
            return None;
        }
        // Free space belongs to a state file that waits for it. Some file systems free a released reserve only after
        // seconds, and a renewal would then take it before each retry.
        let awaits_space = locked(&shared.entries).values().any(|entry| entry.write_error().is_some_and(is_no_space));
        if awaits_space {
            return None;
        }
        let interval_us = if self.is_incomplete() { RETRY_US } else { CHECK_US };
        let is_due = shared.is_due.swap(false, Relaxed);
        if !is_due && now.since(MonoTime(shared.renewed_at.load(Relaxed))) < interval_us {
            return None;
        }
        shared.renewed_at.store(now.0, Relaxed);
        shared.is_renewing.store(true, Relaxed);
        Some(Renewal(self.clone()))
    }

    fn entries(&self) -> Vec<Arc<Entry>> {
        locked(&self.0.entries).values().cloned().collect()
    }

    /// Repeats an attempt whose `result` was a lack of space.
    fn retry_with_loans(
        &self,
        own: Option<&Arc<Entry>>,
        disk: &dyn Disk,
        len: usize,
        attempt: &mut dyn FnMut() -> io::Result<()>,
        mut result: io::Result<()>,
    ) -> io::Result<()> {
        // The other reserves follow the file's own. They may hold the last free space of the disk, which a new file or
        // one that has lost its reserve could otherwise never use.
        let mut lenders = self.entries();
        lenders.sort_by_key(|entry| !own.is_some_and(|own| Arc::ptr_eq(own, entry)));
        let mut loans = Vec::new();
        for lender in lenders {
            let Ok(size) = disk.size(&lender.path) else {
                // No renewal notices this while a write waits for space.
                lender.is_incomplete.store(true, Relaxed);
                continue;
            };
            result = lender.release_and_retry(disk, size, len, attempt);
            loans.push(Loan { lender, size });
            if !lacks_space(&result) {
                break;
            }
        }
        // Take the space back before anything is logged, because the log may be on the same disk.
        let mut losses = Vec::new();
        for Loan { lender, size } in loans {
            if let Err(error) = lender.extend(disk, size)
                && error.kind() != ErrorKind::WouldBlock
            {
                losses.push((lender, error));
            }
        }
        // No renewal would report these while a write waits for space.
        for (lender, error) in losses {
            lender.report(Err(error));
        }
        self.0.is_due.store(true, Relaxed);
        result
    }
}

impl Reserve {
    /// Calls `attempt`, which atomically replaces the state file with `content`. If that fails for lack of space, uses
    /// a spare, which may append newlines to the content. Failing that, releases reserved space and calls `attempt`
    /// again.
    ///
    /// # Errors
    /// The error of the last attempt.
    pub fn write(
        &self,
        disk: &dyn Disk,
        content: &[u8],
        readers: Readers,
        mut attempt: impl FnMut() -> io::Result<()>,
    ) -> io::Result<()> {
        let len = content.len();
        let mut result = attempt();
        if lacks_space(&result) {
            result = if self.own.write_to_spare(disk, content, readers) {
                Ok(())
            } else {
                self.all.retry_with_loans(Some(&self.own), disk, len, &mut attempt, result)
            };
            self.all.0.is_due.store(true, Relaxed);
        }
        *locked(&self.own.write_error) = result.as_ref().err().map(io::Error::kind);
        self.own.has_new_failure.store(result.is_err(), Relaxed);
        let has_outgrown = content_bytes(len as u64) > self.own.content_bytes.load(Relaxed);
        if result.is_ok() && has_outgrown {
            self.all.0.is_due.store(true, Relaxed);
        }
        result
    }

    /// Has the last write of the state file failed?
    pub(super) fn has_failed_write(&self) -> bool {
        self.own.write_error().is_some()
    }

    /// Like `has_failed_write`, but true only once for each write, so that retries do not pile up behind one that hangs.
    pub fn take_failure(&self) -> bool {
        self.own.has_new_failure.swap(false, Relaxed)
    }
}

impl Renewal {
    /// Blocks on the disk.
    pub fn run(self, disk: &dyn Disk) {
        for entry in self.0.entries() {
            let result = entry.renew(disk);
            if result.as_ref().is_err_and(|error| error.kind() == ErrorKind::WouldBlock) {
                self.0.0.is_due.store(true, Relaxed);
                continue;
            }
            entry.report(result);
        }
    }
}

impl Drop for Renewal {
    fn drop(&mut self) {
        self.0.0.is_renewing.store(false, Relaxed);
    }
}

impl Entry {
    fn write_error(&self) -> Option<ErrorKind> {
        *locked(&self.write_error)
    }

    /// Records whether all space is reserved, and logs a change.
    fn report(&self, result: io::Result<()>) {
        let was_incomplete = self.is_incomplete.swap(result.is_err(), Relaxed);
        let state_file = self.state_file.display();
        match result {
            Err(error) if !was_incomplete => log::warning(&format!(
                "Cannot reserve disk space for {state_file} in {}: {}. A full disk can now prevent a failover. \
                     Check the free space and the permissions of the directory.",
                self.path.display(),
                reason(&error)
            )),
            Ok(()) if was_incomplete => log::notice(&format!("Disk space is reserved for {state_file} again")),
            _ => {}
        }
    }

    /// Returns whether one of the spares has replaced the state file.
    fn write_to_spare(&self, disk: &dyn Disk, content: &[u8], readers: Readers) -> bool {
        self.spares.iter().any(|spare| disk.replace_with_spare(&self.state_file, spare, content, readers).is_ok())
    }

    /// Releases this reserve of `size` bytes in doubling steps, with an attempt after each. The first step is only as
    /// large as the write, so that a log or a save that competes for the space cannot take the whole reserve.
    fn release_and_retry(
        &self,
        disk: &dyn Disk,
        size: u64,
        len: usize,
        attempt: &mut dyn FnMut() -> io::Result<()>,
    ) -> io::Result<()> {
        let mut step_bytes = (len as u64).max(1).next_multiple_of(BLOCK_BYTES);
        let mut kept_bytes = size;
        loop {
            kept_bytes = kept_bytes.saturating_sub(step_bytes);
            // After a failure, the attempt fails too, and the next step follows.
            let _ = self.shrink(disk, kept_bytes);
            let result = attempt();
            if kept_bytes == 0 || !lacks_space(&result) {
                return result;
            }
            step_bytes = step_bytes.saturating_mul(2);
        }
    }

    /// A size of zero removes the file, which also frees its inode.
    fn shrink(&self, disk: &dyn Disk, size: u64) -> io::Result<()> {
        let _resizing = self.begin_resizing()?;
        if size == 0 {
            return disk.remove(&self.path);
        }
        if disk.size(&self.path)? <= size {
            return Ok(());
        }
        // `Disk::truncate` would wait for an fsync, during which other writers could take the space.
        disk.open_append(&self.path)?.truncate(size)
    }

    fn renew(&self, disk: &dyn Disk) -> io::Result<()> {
        let content_bytes = content_bytes(disk.size(&self.state_file).unwrap_or(0));
        self.content_bytes.store(content_bytes, Relaxed);
        let spares = self.allocate_spares(disk, content_bytes);
        let margin_bytes = if disk.is_in_memory(parent(&self.path)) { MARGIN_IN_MEMORY_BYTES } else { MARGIN_BYTES };
        let has_grown = self.extend(disk, content_bytes + margin_bytes)?;
        // A network file system may report a full disk or quota only at the fsync.
        if has_grown || self.is_incomplete.load(Relaxed) {
            disk.sync(&self.path)?;
        }
        spares
    }

    fn allocate_spares(&self, disk: &dyn Disk, bytes: u64) -> io::Result<()> {
        for spare in &self.spares {
            match disk.allocate_spare(spare, bytes) {
                // The reserve alone protects the file on such a file system.
                Err(error) if error.kind() == ErrorKind::Unsupported => break,
                result => result?,
            }
        }
        Ok(())
    }

    /// Returns whether the file was missing or smaller than `size`. After an error, it keeps the part that did fit.
    fn extend(&self, disk: &dyn Disk, size: u64) -> io::Result<bool> {
        let _resizing = self.begin_resizing()?;
        let old_size = match disk.size(&self.path) {
            Ok(old_size) if old_size >= size => return Ok(false),
            Ok(old_size) => old_size,
            Err(error) if error.kind() == ErrorKind::NotFound => 0,
            Err(error) => return Err(error),
        };
        let file = disk.open_append(&self.path)?;
        // The bytes are random, because zeros occupy no space on a file system that compresses.
        let mut rng = Rng::new(old_size);
        for offset in (old_size..size).step_by(CHUNK_BYTES as usize) {
            let mut chunk = vec![0; CHUNK_BYTES.min(size - offset) as usize];
            for word in chunk.as_chunks_mut().0 {
                *word = rng.next_u64().to_le_bytes();
            }
            append_all(&*file, &chunk)?;
        }
        Ok(true)
    }

    /// Fails with `WouldBlock` while another thread changes the size.
    fn begin_resizing(&self) -> io::Result<MutexGuard<'_, ()>> {
        self.resizing.try_lock().map_err(|_| ErrorKind::WouldBlock.into())
    }
}

/// The space for the next version of a state file of `file_bytes`, which may be twice as large.
fn content_bytes(file_bytes: u64) -> u64 {
    (2 * file_bytes).max(1).next_multiple_of(UNIT_BYTES)
}

/// The file's name, with a dot before it and `suffix` after it. A name that is hidden already gets no second dot.
fn hidden_path(state_file: &Path, suffix: &str) -> PathBuf {
    let name = state_file.file_name().unwrap_or_default();
    let mut hidden = OsString::new();
    if !name.as_encoded_bytes().starts_with(b".") {
        hidden.push(".");
    }
    hidden.push(name);
    hidden.push(suffix);
    state_file.with_file_name(hidden)
}

fn lacks_space(result: &io::Result<()>) -> bool {
    result.as_ref().is_err_and(|error| is_no_space(error.kind()))
}

/// Exhausted inodes are reported with the same errors as exhausted blocks.
fn is_no_space(kind: ErrorKind) -> bool {
    matches!(kind, ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
