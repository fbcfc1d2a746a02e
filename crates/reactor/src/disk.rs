//! The `Disk` implementation that uses the real file system.

use std::fs::{self, File, OpenOptions, Permissions, TryLockError};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, PermissionsExt, fchown};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use crate::base::disk::{Disk, DiskFile, FileLock, Readers, Unlinked, parent};

use super::file_calls::FileCall;
use super::sys;

/// The file system of this machine.
pub struct RealDisk;

/// The mode of new files, before the umask applies.
const FILE_MODE: u32 = 0o660;
/// The mode of a file that has not yet taken the owner, group and mode of the file that it will replace.
const PRIVATE_MODE: u32 = 0o600;
/// The bits of a mode that apply to users other than the owner and the group.
const OTHERS: u32 = 0o007;
/// The unit of `st_blocks`.
const STAT_BLOCK_BYTES: u64 = 512;
/// The most bytes that are read from a lock file to name its owner.
const OWNER_BYTES_MAX: u64 = 64;
/// How many times a lock file is reopened if its owner has removed it in the meantime.
const LOCK_TRIES: u32 = 100;

/// See `Disk::full_errors`.
static FULL_ERRORS: AtomicU64 = AtomicU64::new(0);

struct RealFile(File);

/// A locked file. Dropping the value removes the file and releases the lock.
struct Locked {
    file: File,
    path: PathBuf,
}

impl Locked {
    /// Whether `path` still refers to the open file, rather than to nothing or to a new file.
    fn is_still_at_path(&self) -> bool {
        let number = |facts: io::Result<fs::Metadata>| facts.map(|facts| (facts.dev(), facts.ino())).ok();
        let ours = number(self.file.metadata());
        ours.is_some() && ours == number(fs::metadata(&self.path))
    }
}

impl Drop for Locked {
    fn drop(&mut self) {
        let _call = FileCall::begin();
        // The file is removed while it is still locked. A process that locks it afterwards sees that it is gone, and
        // creates another.
        if self.is_still_at_path() {
            let _ = fs::remove_file(&self.path);
        }
    }
}

impl Read for RealFile {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let _call = FileCall::begin();
        self.0.read(into)
    }
}

impl DiskFile for RealFile {
    fn append(&self, bytes: &[u8]) -> io::Result<usize> {
        let _call = FileCall::begin();
        (&self.0).write(bytes).inspect_err(count_if_full)
    }

    fn sync(&self) -> io::Result<()> {
        let _call = FileCall::begin();
        self.0.sync_data().inspect_err(count_if_full)
    }

    fn start_sync(&self) {
        let _call = FileCall::begin();
        sys::start_sync(&self.0);
    }

    fn truncate(&self, len: u64) -> io::Result<()> {
        let _call = FileCall::begin();
        self.0.set_len(len)
    }

    fn read_at(&self, offset: u64, len: usize) -> io::Result<Vec<u8>> {
        let _call = FileCall::begin();
        let mut bytes = vec![0; len];
        self.0.read_exact_at(&mut bytes, offset)?;
        Ok(bytes)
    }
}

impl Disk for RealDisk {
    fn absolute(&self, path: &Path) -> PathBuf {
        std::path::absolute(path).unwrap_or_else(|_| path.to_owned())
    }

    fn create(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let _call = FileCall::begin();
        // In append mode, writes go to the end of the file even after it was truncated.
        let file = creating().read(true).append(true).open(path).inspect_err(count_if_full)?;
        exclude_others(&file);
        file.set_len(0)?;
        Ok(Arc::new(RealFile(file)))
    }

    fn open_append(&self, path: &Path) -> io::Result<Arc<dyn DiskFile>> {
        let _call = FileCall::begin();
        let file = creating().append(true).open(path).inspect_err(count_if_full)?;
        exclude_others(&file);
        Ok(Arc::new(RealFile(file)))
    }

    fn open(&self, path: &Path) -> io::Result<Box<dyn Read + Send>> {
        let _call = FileCall::begin();
        Ok(Box::new(RealFile(File::open(path)?)))
    }

    fn open_at(&self, path: &Path, offset: u64) -> io::Result<Box<dyn Read + Send>> {
        let _call = FileCall::begin();
        let mut file = File::open(path)?;
        file.seek(SeekFrom::Start(offset))?;
        Ok(Box::new(RealFile(file)))
    }

    fn sync(&self, path: &Path) -> io::Result<()> {
        let _call = FileCall::begin();
        File::open(path)?.sync_data().inspect_err(count_if_full)
    }

    fn size(&self, path: &Path) -> io::Result<u64> {
        let _call = FileCall::begin();
        Ok(fs::metadata(path)?.len())
    }

    fn truncate(&self, path: &Path, len: u64) -> io::Result<()> {
        let _call = FileCall::begin();
        let file = OpenOptions::new().write(true).open(path)?;
        file.set_len(len)?;
        file.sync_all()
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let _call = FileCall::begin();
        fs::rename(from, to).inspect_err(count_if_full)
    }

    fn link(&self, from: &Path, to: &Path) -> io::Result<()> {
        let _call = FileCall::begin();
        fs::hard_link(from, to).inspect_err(count_if_full)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let _call = FileCall::begin();
        fs::remove_file(path)
    }

    fn unlink(&self, path: &Path) -> io::Result<Unlinked> {
        let _call = FileCall::begin();
        // The path may name any kind of file. O_NONBLOCK avoids waiting for the other end of a pipe, and O_NOFOLLOW
        // avoids following a symbolic link. A file that cannot be opened is removed anyway.
        let held = OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK | libc::O_NOFOLLOW).open(path);
        fs::remove_file(path)?;
        Ok(Box::new(held.ok()))
    }

    fn create_dir(&self, path: &Path) -> io::Result<bool> {
        let _call = FileCall::begin();
        match fs::create_dir(path).inspect_err(count_if_full) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => {
                if path.is_dir() {
                    Ok(false)
                } else {
                    Err(io::Error::from_raw_os_error(libc::ENOTDIR))
                }
            }
            result => result.map(|()| true),
        }
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        let _call = FileCall::begin();
        match File::open(path)?.sync_all().inspect_err(count_if_full) {
            // Some file systems cannot sync a directory and return one of these errors.
            Err(error) if matches!(error.raw_os_error(), Some(libc::EINVAL | libc::EBADF)) => Ok(()),
            result => result,
        }
    }

    fn lock(&self, path: &Path, owner: &str) -> Result<Option<FileLock>, String> {
        let _call = FileCall::begin();
        for _ in 0..LOCK_TRIES {
            let open = creating().read(true).write(true).truncate(false).open(path);
            // Another user's file may be read-only for this process, but it can still be locked.
            let Ok(file) = open.or_else(|_| File::open(path)) else { return Ok(None) };
            match file.try_lock() {
                Ok(()) => {}
                Err(TryLockError::Error(_)) => return Ok(None),
                Err(TryLockError::WouldBlock) => {
                    let mut owner = String::new();
                    // A read error is ignored: the file is locked even if the owner's name cannot be read.
                    let _ = file.take(OWNER_BYTES_MAX).read_to_string(&mut owner);
                    return Err(owner);
                }
            }
            let mut locked = Locked { file, path: path.to_owned() };
            if locked.is_still_at_path() {
                // A write error is ignored: the owner's name is used only in messages, and the lock works without it.
                let _ = locked.file.set_len(0).and_then(|()| locked.file.write_all(owner.as_bytes()));
                return Ok(Some(Box::new(locked)));
            }
        }
        Ok(None)
    }

    fn allocate_spare(&self, spare: &Path, bytes: u64) -> io::Result<()> {
        let _call = FileCall::begin();
        let file = spare_options().create(true).open(spare)?;
        // XFS needs free space even to confirm an allocation.
        if file.metadata()?.blocks() * STAT_BLOCK_BYTES >= bytes {
            return Ok(());
        }
        sys::allocate(&file, bytes)
    }

    fn replace_with_spare(&self, path: &Path, spare: &Path, content: &[u8], readers: Readers) -> io::Result<()> {
        let _call = FileCall::begin();
        let file = spare_options().open(spare)?;
        let metadata = file.metadata()?;
        // Another user may have opened the spare, and could then read the new content.
        if readers == Readers::OwnerAndGroup && metadata.mode() & OTHERS != 0 {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        // If the last exchange is not durable, a power failure would make this spare the file again.
        self.sync_dir(parent(path))?;
        file.write_all_at(&padded(content, metadata.len()), 0)?;
        let old = fs::metadata(path).ok();
        if let Some(old) = &old {
            copy_permissions(&file, old, readers)?;
        }
        file.sync_all()?;
        if old.is_some() {
            sys::exchange(spare, path)?;
        } else {
            fs::rename(spare, path)?;
        }
        // The former file is the next spare, unless it is read-only, or has another name, as in a backup by hard links.
        let former = spare_options().open(spare).and_then(|former| former.metadata());
        if !former.is_ok_and(|former| former.nlink() == 1) {
            let _ = fs::remove_file(spare);
        }
        self.sync_dir(parent(path))
    }

    fn free_bytes(&self, dir: &Path) -> Option<u64> {
        let _call = FileCall::begin();
        sys::free_bytes(dir)
    }

    fn is_in_memory(&self, dir: &Path) -> bool {
        let _call = FileCall::begin();
        sys::is_in_memory(dir)
    }

    fn full_errors(&self) -> u64 {
        FULL_ERRORS.load(Ordering::Relaxed)
    }

    fn list(&self, dir: &Path) -> io::Result<Vec<PathBuf>> {
        let _call = FileCall::begin();
        let mut names = Vec::new();
        for entry in fs::read_dir(dir)? {
            names.push(PathBuf::from(entry?.file_name()));
        }
        names.sort();
        Ok(names)
    }
}

/// Options that create a missing file without any access for other users.
pub(super) fn creating() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.create(true).mode(FILE_MODE);
    options
}

/// Options that open a spare for overwriting.
fn spare_options() -> OpenOptions {
    let mut options = OpenOptions::new();
    options.write(true).mode(PRIVATE_MODE).custom_flags(libc::O_NOFOLLOW);
    options
}

/// Replaces a file's content, atomically unless the file is a mount point. The file keeps its permissions, within the
/// limits of `copy_permissions`.
pub(super) fn replace_file(path: &Path, content: &[u8], readers: Readers) -> io::Result<()> {
    let temp = path.with_added_extension(format!("{}.tmp", std::process::id()));
    let write = || {
        let old = fs::metadata(path).ok();
        // Whoever has opened a leftover file could read the new content. The same holds for a new file, so it stays
        // private until it has its final group.
        let _ = fs::remove_file(&temp);
        let first_mode = if old.is_some() { PRIVATE_MODE } else { FILE_MODE };
        let mut file = OpenOptions::new().write(true).create_new(true).mode(first_mode).open(&temp)?;
        if let Some(old) = old {
            copy_permissions(&file, &old, readers)?;
        }
        file.write_all(content)?;
        file.sync_all()?;
        drop(file);
        match fs::rename(&temp, path) {
            Ok(()) => File::open(parent(path))?.sync_all(),
            Err(error) if error.kind() == io::ErrorKind::ResourceBusy => {
                fs::remove_file(&temp)?;
                overwrite(path, content, readers)
            }
            Err(error) => Err(error),
        }
    };
    // The temporary file may not exist. The caller gets the original error.
    write().inspect_err(|_| _ = fs::remove_file(&temp))
}

/// Overwrites a file with one write. Its space is allocated first and it is never truncated, so that neither a full
/// disk nor a killed process leaves it empty.
fn overwrite(path: &Path, content: &[u8], readers: Readers) -> io::Result<()> {
    let file = OpenOptions::new().write(true).open(path)?;
    let old = file.metadata()?;
    let mode = allowed_mode(&old, readers);
    if mode != old.mode() {
        file.set_permissions(Permissions::from_mode(mode))?;
    }
    let content = padded(content, old.len());
    let growth = content.len() - old.len() as usize;
    if growth > 0 && sys::allocate(&file, content.len() as u64).is_err() {
        // Not every file system has that call. Blank lines allocate the space too, and are harmless on a full disk.
        file.write_all_at(&vec![b'\n'; growth], old.len())?;
        file.sync_all()?;
    }
    file.write_all_at(&content, 0)?;
    file.sync_all()
}

/// The content, followed by newlines up to `len_min` bytes.
fn padded(content: &[u8], len_min: u64) -> Vec<u8> {
    let mut padded = content.to_vec();
    padded.resize(content.len().max(len_min as usize), b'\n');
    padded
}

/// Gives a file the mode of `old`, as far as `readers` allows, and its owner and group, as far as this process may
/// assign them.
fn copy_permissions(file: &File, old: &fs::Metadata, readers: Readers) -> io::Result<()> {
    // Only root may assign another owner, and other users only a group of their own.
    let _ = fchown(file, None, Some(old.gid()));
    file.set_permissions(Permissions::from_mode(allowed_mode(old, readers)))?;
    let _ = fchown(file, Some(old.uid()), None);
    Ok(())
}

fn allowed_mode(old: &fs::Metadata, readers: Readers) -> u32 {
    if readers == Readers::OwnerAndGroup { old.mode() & !OTHERS } else { old.mode() }
}

/// Keeps other users from reading what is written to a file that was created with a wider mode. Only its owner can do
/// that, and some file systems have no modes, so a failure is ignored.
fn exclude_others(file: &File) {
    if let Ok(metadata) = file.metadata()
        && metadata.is_file()
        && metadata.mode() & OTHERS != 0
    {
        let _ = file.set_permissions(Permissions::from_mode(metadata.mode() & !OTHERS));
    }
}

fn count_if_full(error: &io::Error) {
    if matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) {
        FULL_ERRORS.fetch_add(1, Ordering::Relaxed);
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn a_directory_that_needs_no_sync_is_as_good_as_synced() {
        let proc = Path::new("/proc");
        assert_eq!(File::open(proc).unwrap().sync_all().unwrap_err().raw_os_error(), Some(libc::EINVAL));
        assert!(RealDisk.sync_dir(proc).is_ok());
        assert!(RealDisk.sync_dir(Path::new("/proc/nosuch")).is_err());
    }
}
