//! The checksum that validates the replication position recorded in an AOF.
//!
//! A position (see `position`) is valid only for the exact bytes that the server wrote. While a position is known,
//! every write therefore ends with an annotation `#SUM:xxxxxxxx`, which covers all earlier bytes of this file and all
//! files before it in the manifest. The loader accepts a position only from a file that ends with a matching
//! annotation. A mismatch never prevents loading, but replication then needs a full sync.

use std::io::{self, Read, Write};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use xxhash_rust::xxh3::{Xxh3Default, xxh3_64_with_seed};

use crate::base::disk::Disk;
use crate::persistence::rdb::ByteSink;

/// The prefix of a checksum annotation.
pub(super) const PREFIX: &[u8] = b"#SUM:";
/// An annotation shows the low 32 bits of the digest, in hexadecimal.
const DIGIT_COUNT: usize = 8;
const LINE_BYTES: usize = PREFIX.len() + DIGIT_COUNT + 2;

/// The running checksum of the files of an AOF.
#[derive(Clone, Default)]
pub struct Checksum {
    /// The digest of the files before the current one.
    preceding: u64,
    file: Xxh3Default,
    /// Bytes of the current file that were hashed.
    len: u64,
}

/// A checksum that a loader or rewrite thread computes for the main thread.
#[derive(Clone, Default)]
pub struct SharedChecksum(Arc<Mutex<Checksum>>);

/// Hashes a file while it is loaded, except for the bytes where a final annotation would be.
struct HashingReader {
    stream: Box<dyn Read + Send>,
    checksum: SharedChecksum,
    /// The number of bytes that are still to be hashed.
    left: u64,
}

/// Hashes a base file while it is written.
struct HashingSink<S> {
    sink: S,
    checksum: SharedChecksum,
}

impl Checksum {
    /// Adds the next bytes of the current file.
    pub(crate) fn update(&mut self, bytes: &[u8]) {
        self.file.update(bytes);
        self.len += bytes.len() as u64;
    }

    /// The checksum at the start of the file that follows the current one.
    pub fn next_file(&self) -> Checksum {
        Checksum { preceding: self.digest(), ..Checksum::default() }
    }

    /// Replaces the digest of the files before the current one with the digest of the rewritten `base`.
    pub(crate) fn rebase(&mut self, base: &Checksum) {
        self.preceding = base.digest();
    }

    /// The `#SUM` annotation line that covers all bytes hashed so far.
    pub(crate) fn line(&self) -> [u8; LINE_BYTES] {
        let mut line = *b"#SUM:00000000\r\n";
        let digest = self.digest();
        let digits = &mut line[PREFIX.len()..PREFIX.len() + DIGIT_COUNT];
        for (index, digit) in digits.iter_mut().enumerate() {
            let shift = 4 * (DIGIT_COUNT - 1 - index);
            let nibble = (digest >> shift) & 0xf;
            *digit = b"0123456789abcdef"[nibble as usize];
        }
        line
    }

    /// Hashes the rest of the current file. Returns whether the file ends with a matching annotation.
    pub(crate) fn finish_file(&mut self, disk: &dyn Disk, path: &Path) -> io::Result<bool> {
        // A final annotation covers all bytes before its own line.
        let covered = disk.size(path)?.saturating_sub(LINE_BYTES as u64);
        if self.len > covered {
            // A torn tail was hashed and then truncated, so hash the file again from the start.
            *self = Checksum { preceding: self.preceding, ..Checksum::default() };
        }
        let mut stream = disk.open_at(path, self.len)?;
        let mut unhashed = stream.by_ref().take(covered - self.len);
        // Writing to a `Checksum` hashes the bytes.
        io::copy(&mut unhashed, self)?;
        let mut tail = Vec::new();
        stream.take(LINE_BYTES as u64).read_to_end(&mut tail)?;
        let is_intact = tail == self.line();
        // Later annotations cover this line too.
        self.update(&tail);
        Ok(is_intact)
    }

    /// The digest of the preceding files and of the bytes hashed so far in the current one.
    fn digest(&self) -> u64 {
        xxh3_64_with_seed(&self.file.digest().to_le_bytes(), self.preceding)
    }
}

impl Write for Checksum {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.update(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl SharedChecksum {
    pub fn lock(&self) -> MutexGuard<'_, Checksum> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Wraps the stream of a file of `size` bytes. Call `Checksum::finish_file` after reading it.
    pub(crate) fn reader(&self, stream: Box<dyn Read + Send>, size: u64) -> Box<dyn Read + Send> {
        Box::new(HashingReader { stream, checksum: self.clone(), left: size.saturating_sub(LINE_BYTES as u64) })
    }

    /// Wraps the sink of a base file.
    pub fn sink(&self, sink: impl ByteSink + 'static) -> Box<dyn ByteSink> {
        Box::new(HashingSink { sink, checksum: self.clone() })
    }
}

impl std::fmt::Debug for SharedChecksum {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:016x}", self.lock().digest())
    }
}

impl Read for HashingReader {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = self.stream.read(into)?;
        let covered = self.left.min(count as u64);
        self.left -= covered;
        self.checksum.lock().update(&into[..covered as usize]);
        Ok(count)
    }
}

impl<S: ByteSink> ByteSink for HashingSink<S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.checksum.lock().update(bytes);
        self.sink.write(bytes)
    }

    fn commit(&mut self) -> io::Result<()> {
        self.sink.commit()
    }

    fn abandon(&mut self) {
        self.sink.abandon();
    }
}
