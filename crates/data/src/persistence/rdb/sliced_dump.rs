//! The payload of DUMP in chunks. The ordinary encoder runs as a coroutine, which is suspended between elements.

use std::io;
use std::rc::Rc;

use corosensei::stack::DefaultStack;
use corosensei::{Coroutine, Yielder};

use crate::base::{crc, lzf};
use crate::storage::OwnedEntry;

use super::encode::{self, Compression, Form, Out};
use super::version_of;

/// The size of the coroutine's stack. The encoder does not recurse, and only the pages that it touches become resident.
const STACK_BYTES: usize = 256 * 1024;
/// A chunk ends after this many bytes, counted before compression.
const CHUNK_BYTES: usize = 16 * 1024;

/// The chunks of `encode::dump(entry)`.
///
/// # Errors
/// If the stack cannot be allocated.
pub fn chunks(entry: Rc<OwnedEntry>) -> io::Result<impl Iterator<Item = Vec<u8>>> {
    let mut encoder = Coroutine::with_stack(DefaultStack::new(STACK_BYTES)?, move |yielder, ()| {
        let kind = encode::payload_kind_of(entry.read(), Form::Redis);
        let mut out = Chunks { yielder, chunk: vec![kind], lzf: lzf::Compressor::default(), lzf_bytes: 0, checksum: 0 };
        encode::value(&mut out, entry.read(), kind, Compression::Lzf);
        let Chunks { mut chunk, checksum, .. } = out;
        chunk.extend_from_slice(&version_of(kind).to_le_bytes());
        chunk.extend_from_slice(&crc::crc64(checksum, &chunk).to_le_bytes());
        yielder.suspend(chunk);
    });
    Ok(std::iter::from_fn(move || encoder.resume(()).as_yield()).fuse())
}

struct Chunks<'y> {
    yielder: &'y Yielder<(), Vec<u8>>,
    chunk: Vec<u8>,
    lzf: lzf::Compressor,
    /// The number of bytes passed to the compressor for this chunk.
    lzf_bytes: usize,
    /// The checksum of the earlier chunks.
    checksum: u64,
}

impl Out for Chunks<'_> {
    fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.chunk
    }

    #[inline]
    fn spill(&mut self) {
        if self.chunk.len().max(self.lzf_bytes) >= CHUNK_BYTES {
            self.checksum = crc::crc64(self.checksum, &self.chunk);
            self.lzf_bytes = 0;
            self.yielder.suspend(std::mem::take(&mut self.chunk));
            self.chunk.reserve(CHUNK_BYTES + CHUNK_BYTES / 4);
        }
    }

    fn count_compressed(&mut self, bytes: usize) {
        self.lzf_bytes += bytes;
    }

    fn compressed(&mut self, bytes: &[u8]) -> bool {
        self.lzf_bytes += bytes.len();
        encode::compress_to(&mut self.chunk, &mut self.lzf, bytes)
    }
}
