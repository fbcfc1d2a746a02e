//! Keeps the memory of a simulated disk or network out of the memory of the node that uses it.

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use russet_core::base::disk::{Disk, DiskFile, FileLock, MemoryDisk, Unlinked};
use russet_core::storage::alloc;

use super::{file_trace, interceptor};

/// Runs `work`. What it allocates or frees does not count for the current node.
pub fn uncounted<T>(work: impl FnOnce() -> T) -> T {
    let (result, bytes) = alloc::measure(work);
    alloc::set_aside(bytes);
    result
}

/// A value that was allocated in `uncounted`, and may be the last owner of a file's content.
struct Uncounted<T>(Option<T>);

impl<T> Drop for Uncounted<T> {
    fn drop(&mut self) {
        uncounted(|| self.0 = None);
    }
}

struct OpenFile {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
}

impl Uncounted<OpenFile> {
    fn of(file: Arc<dyn DiskFile>, path: &Path) -> Arc<dyn DiskFile> {
        let path = uncounted(|| path.to_owned());
        Arc::new(Uncounted(Some(OpenFile { file, path })))
    }

    /// The file, if the operation with this name may proceed.
    fn admit(&self, name: &'static str) -> io::Result<&dyn DiskFile> {
        let open = self.0.as_ref().expect("a file until it is dropped");
        interceptor::admit(name, &open.path)?;
        Ok(&*open.file)
    }
}

impl DiskFile for Uncounted<OpenFile> {
    fn append(&self, bytes: &[u8]) -> io::Result<usize> {
        file_trace::record("append", bytes);
        let file = self.admit("append")?;
        let len = interceptor::current().map_or(Ok(bytes.len()), |current| current.limit_append(bytes.len()))?;
        uncounted(|| file.append(&bytes[..len]))
    }

    fn sync(&self) -> io::Result<()> {
        file_trace::record("sync", ());
        let file = self.admit("sync")?;
        uncounted(|| file.sync())
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        file_trace::record("truncate", len);
        let file = self.admit("truncate")?;
        uncounted(|| file.truncate(len))
    }

    fn read_at(&self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        file_trace::record("read_at", (offset, len));
        let file = self.admit("read_at")?;
        file.read_at(offset, len)
    }
}

impl Read for Uncounted<Box<dyn Read + Send>> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.0.as_mut().expect("a reader until it is dropped").read(into)
    }
}

pub struct UncountedDisk(pub MemoryDisk);

impl Disk for UncountedDisk {
    fn absolute(&self, path: &Path) -> PathBuf {
        self.0.absolute(path)
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        file_trace::record("create", path);
        interceptor::admit("create", path)?;
        Ok(Uncounted::of(uncounted(|| self.0.create(path))?, path))
    }

    fn open_append(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        file_trace::record("open_append", path);
        interceptor::admit("open_append", path)?;
        Ok(Uncounted::of(uncounted(|| self.0.open_append(path))?, path))
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn Read + Send>> {
        file_trace::record("open", path);
        interceptor::admit("open", path)?;
        Ok(Box::new(Uncounted(Some(uncounted(|| self.0.open(path))?))))
    }

    fn open_at(&self, path: &Path, offset: u64) -> io::Result<Box<dyn Read + Send>> {
        file_trace::record("open_at", (path, offset));
        interceptor::admit("open_at", path)?;
        Ok(Box::new(Uncounted(Some(uncounted(|| self.0.open_at(path, offset))?))))
    }

    fn sync(&self, path: &Path) -> io::Result<()> {
        file_trace::record("sync", path);
        interceptor::admit("sync", path)?;
        uncounted(|| self.0.sync(path))
    }

    fn size(&self, path: &Path) -> io::Result<u64> {
        file_trace::record("size", path);
        interceptor::admit("size", path)?;
        self.0.size(path)
    }

    fn truncate(&self, path: &Path, len: u64) -> io::Result<()> {
        file_trace::record("truncate", (path, len));
        interceptor::admit("truncate", path)?;
        uncounted(|| self.0.truncate(path, len))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        file_trace::record("rename", (from, to));
        interceptor::admit("rename", to)?;
        uncounted(|| self.0.rename(from, to))
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        file_trace::record("link", (from, to));
        interceptor::admit("link", to)?;
        uncounted(|| self.0.link(from, to))
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        file_trace::record("remove", path);
        interceptor::admit("remove", path)?;
        uncounted(|| self.0.remove(path))
    }

    fn unlink(&self, path: &Path) -> io::Result<Unlinked> {
        file_trace::record("unlink", path);
        interceptor::admit("unlink", path)?;
        Ok(Box::new(Uncounted(Some(uncounted(|| self.0.unlink(path))?))))
    }

    fn create_dir(&self, path: &Path) -> io::Result<bool> {
        file_trace::record("create_dir", path);
        interceptor::admit("create_dir", path)?;
        uncounted(|| self.0.create_dir(path))
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        file_trace::record("sync_dir", path);
        interceptor::admit("sync_dir", path)?;
        uncounted(|| self.0.sync_dir(path))
    }

    fn lock(&self, path: &Path, owner: &str) -> Result<Option<FileLock>, String> {
        self.0.lock(path, owner)
    }

    fn free_bytes(&self, dir: &Path) -> Option<u64> {
        self.0.free_bytes(dir)
    }

    /// A disk that reports its free space stands for a real one, to which replies may spill.
    fn is_in_memory(&self, dir: &Path) -> bool {
        self.0.free_bytes(dir).is_none()
    }

    fn full_errors(&self) -> u64 {
        self.0.full_errors()
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        file_trace::record("list", dir);
        interceptor::admit("list", dir)?;
        self.0.list(dir)
    }
}
