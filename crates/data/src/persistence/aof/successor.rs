//! The incremental file that will follow the base of a running rewrite. No manifest lists it before the rewrite is
//! committed, so until then it receives a copy of everything that `Writer` appends to the current file.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use crate::base::disk::DiskFile;

use super::checksum::Checksum;

/// Writeback is started after this many bytes, so that the fsync of the commit has little left to write.
const WRITEBACK_BYTES: u64 = 4 << 20;

/// The next incremental file.
pub struct Successor {
    pub file: Arc<dyn DiskFile>,
    /// The file's path until the commit renames it.
    pub temp_path: PathBuf,
    /// Bytes written to the file.
    pub(super) len: u64,
    /// The checksum of those bytes.
    pub(super) checksum: Checksum,
    /// How many bytes at the start of the writer's buffer are in this file already. It is 0 except after an error.
    pub(super) copied: usize,
    /// The value of `len` when writeback was last started.
    written_back: u64,
}

impl Successor {
    /// Wraps an empty file.
    pub fn new(file: Arc<dyn DiskFile>, temp_path: PathBuf) -> Successor {
        Successor { file, temp_path, len: 0, checksum: Checksum::default(), copied: 0, written_back: 0 }
    }

    /// Appends the part of the writer's buffer that this file lacks. After an error, a retry adds no byte twice.
    pub(super) fn copy(&mut self, buffer: &[u8]) -> io::Result<()> {
        let missing = &buffer[self.copied..];
        let (written, result) = append_counted(&*self.file, missing);
        let is_undone = result.is_err() && self.file.truncate(self.len).is_ok();
        if !is_undone {
            self.checksum.update(&missing[..written]);
            self.len += written as u64;
            self.copied += written;
        }
        result
    }

    /// Returns the file if its writeback should be started now.
    pub(super) fn poll_writeback(&mut self) -> Option<Arc<dyn DiskFile>> {
        if self.len - self.written_back < WRITEBACK_BYTES {
            return None;
        }
        self.written_back = self.len;
        Some(self.file.clone())
    }
}

/// Appends all of `bytes`. Returns how many were written, which is fewer only with an error.
pub(super) fn append_counted(file: &dyn DiskFile, bytes: &[u8]) -> (usize, io::Result<()>) {
    let mut written = 0;
    while written < bytes.len() {
        match file.append(&bytes[written..]) {
            Ok(0) => return (written, Err(io::ErrorKind::WriteZero.into())),
            Ok(count) => written += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return (written, Err(error)),
        }
    }
    (written, Ok(()))
}
