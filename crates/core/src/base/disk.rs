//! The disk interface of persistence. It has few operations, so that a simulator can implement it and lose unsynced
//! data. The reactor implements it for the real disk.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// An append-only file handle. Several threads may hold it, so that one can append while another syncs.
pub trait DiskFile: Send + Sync {
    /// Appends bytes and returns how many were written, which may be fewer than given.
    ///
    /// # Errors
    /// Any I/O error; nothing was written then.
    fn append(&self, bytes: &[u8]) -> io::Result<usize>;

    /// Blocks until all appended bytes are durable.
    ///
    /// # Errors
    /// Any I/O error. Unsynced data may then be lost, so the file must not be trusted again.
    fn sync(&self) -> io::Result<()>;

    /// Starts writeback of the appended bytes, without waiting for it.
    fn start_sync(&self) {}

    /// Truncates the file to `len` bytes.
    ///
    /// # Errors
    /// Any I/O error.
    fn truncate(&self, len: u64) -> io::Result<()>;

    /// Reads `len` bytes, starting at `offset`.
    ///
    /// # Errors
    /// On an I/O error, or if the file is shorter.
    fn read_at(&self, offset: u64, len: usize) -> io::Result<Vec<u8>>;
}

/// Appends all bytes, retrying short writes.
///
/// # Errors
/// Any error of `append`. Some of the bytes may have been written.
pub fn append_all(file: &dyn DiskFile, mut bytes: &[u8]) -> io::Result<()> {
    while !bytes.is_empty() {
        match file.append(bytes) {
            Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
            Ok(written) => bytes = &bytes[written..],
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// A handle that keeps the content of an unlinked file allocated.
pub type Unlinked = Box<dyn Send>;

/// A file lock that excludes other processes until it is dropped.
pub type FileLock = Box<dyn Send>;

/// A disk. Relative paths start at the working directory.
pub trait Disk: Send + Sync {
    /// The absolute path, so that work on another thread does not depend on the working directory.
    fn absolute(&self, path: &Path) -> PathBuf;

    /// Creates a file, truncating any existing one.
    ///
    /// # Errors
    /// Any I/O error.
    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>>;

    /// Opens a file for appending, creating it if missing.
    ///
    /// # Errors
    /// Any I/O error.
    fn open_append(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>>;

    /// Opens a file for reading from its beginning.
    ///
    /// # Errors
    /// Any I/O error.
    fn open(&self, path: &Path) -> io::Result<Box<dyn Read + Send>>;

    /// Like `open`, but reading starts at `offset`.
    ///
    /// # Errors
    /// Any I/O error.
    fn open_at(&self, path: &Path, offset: u64) -> io::Result<Box<dyn Read + Send>>;

    /// Fsyncs the file at this path, including data written through other handles.
    ///
    /// # Errors
    /// Any I/O error.
    fn sync(&self, path: &Path) -> io::Result<()>;

    /// The size of a file, in bytes.
    ///
    /// # Errors
    /// Any I/O error.
    fn size(&self, path: &Path) -> io::Result<u64>;

    /// Truncates a file to `len` bytes.
    ///
    /// # Errors
    /// Any I/O error.
    fn truncate(&self, path: &Path, len: u64) -> io::Result<()>;

    /// Renames a file, replacing any existing destination.
    ///
    /// # Errors
    /// Any I/O error.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Creates a hard link to a file.
    ///
    /// # Errors
    /// Any I/O error.
    fn link(&self, from: &Path, to: &Path) -> io::Result<()>;

    /// Removes a file.
    ///
    /// # Errors
    /// Any I/O error.
    fn remove(&self, path: &Path) -> io::Result<()>;

    /// Unlinks a file. Its content is freed when the returned value is dropped, which may take long.
    ///
    /// # Errors
    /// Any I/O error.
    fn unlink(&self, path: &Path) -> io::Result<Unlinked>;

    /// Creates a directory if it is missing. Returns whether it is new, in which case its parent must be synced.
    ///
    /// # Errors
    /// Any I/O error.
    fn create_dir(&self, path: &Path) -> io::Result<bool>;

    /// Fsyncs a directory, which makes creations, renames and removals in it durable.
    ///
    /// # Errors
    /// Any I/O error.
    fn sync_dir(&self, path: &Path) -> io::Result<()>;

    /// Locks a file against other processes, creating it if missing. None if locking is unsupported.
    ///
    /// # Errors
    /// If another process holds the lock. The error holds the `owner` text that the other process passed to `lock`.
    fn lock(&self, _path: &Path, _owner: &str) -> Result<Option<FileLock>, String> {
        Ok(None)
    }

    /// Allocates `bytes` of disk space to a spare for `replace_with_spare`, creating it if missing. Its length and
    /// content stay as they are.
    ///
    /// # Errors
    /// Any I/O error; `Unsupported` if the file system cannot allocate space in advance.
    fn allocate_spare(&self, _spare: &Path, _bytes: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Replaces a file atomically and durably, without needing or releasing disk space: overwrites `spare`, and
    /// exchanges the two names. The content is padded with newlines to the length of the spare.
    ///
    /// # Errors
    /// Any I/O error. The file is then whole, in its old or its new version.
    fn replace_with_spare(&self, _path: &Path, _spare: &Path, _content: &[u8], _readers: Readers) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    /// Bytes that can still be written to the file system of a directory, if that is known.
    fn free_bytes(&self, _dir: &Path) -> Option<u64> {
        None
    }

    /// Do the files of this directory occupy memory that the kernel cannot reclaim, as on tmpfs? True if unknown.
    fn is_in_memory(&self, _dir: &Path) -> bool {
        true
    }

    /// How many operations have failed so far, on any thread, because the disk or a quota was full.
    fn full_errors(&self) -> u64 {
        0
    }

    /// Names of the files of a directory, sorted.
    ///
    /// # Errors
    /// Any I/O error.
    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>>;
}

/// The directory that a file is in.
pub fn parent(path: &Path) -> &Path {
    path.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// The whole content of a file.
///
/// # Errors
/// Any I/O error.
pub fn read_all(disk: &dyn Disk, path: &Path) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    disk.open(path)?.read_to_end(&mut content)?;
    Ok(content)
}

/// The C library's message for an error, without std's `(os error N)` suffix.
pub fn reason(error: &io::Error) -> String {
    let text = error.to_string();
    text.split(" (os error").next().unwrap_or(&text).to_owned()
}

/// An in-memory disk, for tests. Clones are the same disk. It can fail, and it can lose what was not synced.
#[derive(Clone, Default)]
pub struct MemoryDisk {
    files: Files,
    /// The directory entries that would survive a crash.
    durable: Files,
    /// The created directories. Each maps to true if it would survive a crash.
    dirs: Arc<Mutex<BTreeMap<PathBuf, bool>>>,
    faults: Arc<Faults>,
}

type Files = Arc<Mutex<BTreeMap<PathBuf, MemoryFile>>>;
type MemoryFile = Arc<Mutex<Content>>;

#[derive(Default)]
struct Content {
    bytes: Vec<u8>,
    /// The content that has been synced, and so survives a crash.
    synced: Vec<u8>,
}

#[derive(Default)]
struct Faults {
    /// Whether free space is limited to the number of bytes in `writable_bytes`.
    is_limited: AtomicBool,
    writable_bytes: AtomicU64,
    full_errors: AtomicU64,
    reported_free_bytes: Mutex<Option<u64>>,
    fails_syncs: AtomicBool,
    /// The number of syncs that succeed before one fails.
    syncs_before_failure: Mutex<Option<u64>>,
    fails_renames: AtomicBool,
    /// Directories that act as separate file systems.
    mounts: Mutex<Vec<PathBuf>>,
    /// The number of successful file syncs.
    syncs: AtomicU64,
    /// The states of the disk after a simulated power failure and after a process kill, for each operation since
    /// `record` was called.
    records: Mutex<Option<Vec<MemoryDisk>>>,
}

struct Handle(MemoryFile, MemoryDisk);

fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl DiskFile for Handle {
    fn append(&self, bytes: &[u8]) -> io::Result<usize> {
        let mut count = bytes.len();
        let faults = &self.1.faults;
        if faults.is_limited.load(Ordering::Relaxed) {
            let writable_bytes = faults.writable_bytes.load(Ordering::Relaxed) as usize;
            count = count.min(writable_bytes);
            if count == 0 {
                faults.full_errors.fetch_add(1, Ordering::Relaxed);
                return Err(io::ErrorKind::StorageFull.into());
            }
            faults.writable_bytes.store((writable_bytes - count) as u64, Ordering::Relaxed);
        }
        locked(&self.0).bytes.extend_from_slice(&bytes[..count]);
        self.1.note();
        Ok(count)
    }

    fn sync(&self) -> io::Result<()> {
        self.1.inject_sync_failure()?;
        {
            let content = &mut *locked(&self.0);
            content.synced.clone_from(&content.bytes);
        }
        self.1.faults.syncs.fetch_add(1, Ordering::Relaxed);
        self.1.note();
        Ok(())
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        locked(&self.0).bytes.truncate(len as usize);
        self.1.note();
        Ok(())
    }

    fn read_at(&self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        let file = locked(&self.0);
        let bytes = usize::try_from(offset).ok().and_then(|offset| file.bytes.get(offset..)?.get(..len));
        bytes.map(<[u8]>::to_vec).ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
    }
}

impl MemoryDisk {
    /// Starts recording, after each operation, the state that a power failure or a process kill would leave on the
    /// disk.
    pub fn record(&self) {
        *locked(&self.faults.records) = Some(Vec::new());
    }

    /// Returns the disk states recorded since `record` was called, and stops recording.
    pub fn take_records(&self) -> Vec<MemoryDisk> {
        locked(&self.faults.records).take().unwrap_or_default()
    }

    /// Records the states that a power failure or a process kill would leave now, if recording is enabled.
    fn note(&self) {
        if let Some(records) = &mut *locked(&self.faults.records) {
            records.push(self.after_crash());
            records.push(self.after_kill());
        }
    }

    fn file(&self, path: &Path) -> io::Result<MemoryFile> {
        locked(&self.files).get(path).cloned().ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    /// Makes writes fail with a full disk, or succeed again.
    pub fn set_full(&self, full: bool) {
        self.faults.writable_bytes.store(0, Ordering::Relaxed);
        self.faults.is_limited.store(full, Ordering::Relaxed);
    }

    /// Limits the free space to `bytes`. The write that reaches the limit is short, and the next one fails.
    pub fn set_room(&self, bytes: u64) {
        self.faults.writable_bytes.store(bytes, Ordering::Relaxed);
        self.faults.is_limited.store(true, Ordering::Relaxed);
    }

    /// Sets the result of `free_bytes`. It does not limit writes.
    pub fn report_free_bytes(&self, bytes: u64) {
        *locked(&self.faults.reported_free_bytes) = Some(bytes);
    }

    /// Makes syncs fail, or succeed again.
    pub fn fail_syncs(&self, fail: bool) {
        self.faults.fails_syncs.store(fail, Ordering::Relaxed);
    }

    /// Lets `successes` syncs of files or directories succeed, and makes the next one fail. `None` cancels the failure.
    pub fn fail_one_sync(&self, successes: Option<u64>) {
        *locked(&self.faults.syncs_before_failure) = successes;
    }

    fn inject_sync_failure(&self) -> io::Result<()> {
        let mut left = locked(&self.faults.syncs_before_failure);
        let fails = *left == Some(0) || self.faults.fails_syncs.load(Ordering::Relaxed);
        *left = left.and_then(|count| count.checked_sub(1));
        if fails { Err(io::Error::other("Input/output error")) } else { Ok(()) }
    }

    /// Makes renames fail, or succeed again. Manifests are exempt, so that they can be written.
    pub fn fail_renames(&self, fail: bool) {
        self.faults.fails_renames.store(fail, Ordering::Relaxed);
    }

    /// Makes this directory a separate file system: files cannot be renamed or linked into it or out of it.
    pub fn mount(&self, dir: &Path) {
        locked(&self.faults.mounts).push(dir.to_owned());
    }

    /// Fails if the two paths are on different file systems.
    fn check_same_file_system(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mounts = locked(&self.faults.mounts);
        let is_across = mounts.iter().any(|dir| from.starts_with(dir) != to.starts_with(dir));
        if is_across { Err(io::ErrorKind::CrossesDevices.into()) } else { Ok(()) }
    }

    /// How often a file was synced.
    pub fn syncs(&self) -> u64 {
        self.faults.syncs.load(Ordering::Relaxed)
    }

    /// The disk after a power failure at this moment: only synced directory entries and content remain.
    pub fn after_crash(&self) -> MemoryDisk {
        let disk = MemoryDisk::default();
        let dirs = locked(&self.dirs);
        for (path, file) in locked(&self.durable).iter().filter(|(path, _)| dirs.get(parent(path)) != Some(&false)) {
            disk.put(path, &locked(file).synced);
        }
        disk
    }

    /// Like `after_crash`, but each file keeps a prefix of its unsynced bytes. `part` receives the number of unsynced
    /// bytes of a file, and returns how many of them survive.
    pub fn after_torn_crash(&self, mut part: impl FnMut(usize) -> usize) -> MemoryDisk {
        let disk = self.after_crash();
        for (path, file) in locked(&self.files).iter() {
            let content = locked(file);
            if let Some(tail) = content.bytes.strip_prefix(&*content.synced).filter(|tail| !tail.is_empty())
                && let Ok(found) = disk.file(path)
                && locked(&found).bytes == content.synced
            {
                disk.put(path, &content.bytes[..content.synced.len() + part(tail.len()).min(tail.len())]);
            }
        }
        disk
    }

    /// Returns a copy of the disk as it would be if the process were killed now, including unsynced data.
    pub fn after_kill(&self) -> MemoryDisk {
        let disk = MemoryDisk::default();
        for (path, file) in locked(&self.files).iter() {
            disk.put(path, &locked(file).bytes);
        }
        disk
    }

    /// The paths of all files, in order.
    pub fn names(&self) -> Vec<String> {
        locked(&self.files).keys().map(|path| path.display().to_string()).collect()
    }

    /// Creates a file that is already synced.
    pub fn put(&self, path: &Path, content: &[u8]) {
        let content = Content { bytes: content.to_vec(), synced: content.to_vec() };
        let file = Arc::new(Mutex::new(content));
        locked(&self.durable).insert(path.to_owned(), file.clone());
        locked(&self.files).insert(path.to_owned(), file);
    }
}

impl Disk for MemoryDisk {
    fn free_bytes(&self, _dir: &Path) -> Option<u64> {
        *locked(&self.faults.reported_free_bytes)
    }

    fn full_errors(&self) -> u64 {
        self.faults.full_errors.load(Ordering::Relaxed)
    }

    fn absolute(&self, path: &Path) -> PathBuf {
        path.to_owned()
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let file = MemoryFile::default();
        locked(&self.files).insert(path.to_owned(), file.clone());
        self.note();
        Ok(Arc::new(Handle(file, self.clone())))
    }

    fn open_append(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let file = locked(&self.files).entry(path.to_owned()).or_default().clone();
        self.note();
        Ok(Arc::new(Handle(file, self.clone())))
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn Read + Send>> {
        let content = locked(&*self.file(path)?).bytes.clone();
        Ok(Box::new(io::Cursor::new(content)))
    }

    fn open_at(&self, path: &Path, offset: u64) -> io::Result<Box<dyn Read + Send>> {
        let mut content = io::Cursor::new(locked(&*self.file(path)?).bytes.clone());
        content.set_position(offset);
        Ok(Box::new(content))
    }

    fn sync(&self, path: &Path) -> io::Result<()> {
        Handle(self.file(path)?, self.clone()).sync()
    }

    fn size(&self, path: &Path) -> io::Result<u64> {
        Ok(locked(&*self.file(path)?).bytes.len() as u64)
    }

    fn truncate(&self, path: &Path, len: u64) -> io::Result<()> {
        let file = self.file(path)?;
        {
            let content = &mut *locked(&file);
            content.bytes.truncate(len as usize);
            content.synced.clone_from(&content.bytes);
        }
        self.note();
        Ok(())
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.check_same_file_system(from, to)?;
        let is_manifest = to.extension().is_some_and(|extension| extension == "manifest");
        if self.faults.fails_renames.load(Ordering::Relaxed) && from != to && !is_manifest {
            return Err(io::Error::other("Input/output error"));
        }
        let file = locked(&self.files).remove(from).ok_or(io::ErrorKind::NotFound)?;
        locked(&self.files).insert(to.to_owned(), file);
        self.note();
        Ok(())
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.check_same_file_system(from, to)?;
        let file = self.file(from)?;
        locked(&self.files).insert(to.to_owned(), file);
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let removed = locked(&self.files).remove(path);
        self.note();
        removed.map(drop).ok_or_else(|| io::ErrorKind::NotFound.into())
    }

    fn unlink(&self, path: &Path) -> io::Result<Unlinked> {
        let file = self.file(path)?;
        self.remove(path)?;
        Ok(Box::new(file))
    }

    fn create_dir(&self, path: &Path) -> io::Result<bool> {
        let is_used = locked(&self.files).keys().any(|file| parent(file) == path);
        let mut dirs = locked(&self.dirs);
        if is_used || dirs.contains_key(path) {
            return Ok(false);
        }
        dirs.insert(path.to_owned(), false);
        Ok(true)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.inject_sync_failure()?;
        {
            let files = locked(&self.files);
            let mut durable = locked(&self.durable);
            durable.retain(|name, _| parent(name) != path);
            for (name, file) in files.iter().filter(|(name, _)| parent(name) == path) {
                durable.insert(name.clone(), file.clone());
            }
            let mut dirs = locked(&self.dirs);
            for (_, is_durable) in dirs.iter_mut().filter(|(dir, _)| parent(dir) == path) {
                *is_durable = true;
            }
        }
        self.note();
        Ok(())
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        let files = locked(&self.files);
        let names = files.keys().filter(|path| parent(path) == dir).filter_map(|path| path.file_name());
        Ok(names.map(PathBuf::from).collect())
    }
}

/// The users who may read a file once its content has been replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readers {
    /// The file keeps its mode.
    Unchanged,
    /// The content holds a secret, so other users lose their access.
    OwnerAndGroup,
}
