//! A long request or reply as a queue of chunks, so that it is stored once and can be freed piece by piece.

use std::collections::VecDeque;

use crate::storage::Shared;
use crate::storage::alloc::good_size;

/// Buffered bytes are split into chunks of about this length. A long argument is always a single chunk.
pub(super) const CHUNK_BYTES: usize = 128 * 1024;

#[derive(Clone, Debug, Default)]
pub(super) struct Chain {
    chunks: VecDeque<Shared<Vec<u8>>>,
    /// The number of bytes already read from the first chunk.
    offset: usize,
    len: usize,
    memory_bytes: usize,
}

impl Chain {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// The memory of the chunks that have no other owner.
    pub(crate) fn unshared_bytes(&self) -> usize {
        self.chunks().filter(|chunk| chunk.owners() == 1).map(|chunk| allocated(chunk.capacity())).sum()
    }

    pub(crate) fn chunks(&self) -> impl Iterator<Item = &Shared<Vec<u8>>> {
        self.chunks.iter()
    }

    pub(crate) fn push(&mut self, mut bytes: Vec<u8>) {
        if !bytes.is_empty() {
            bytes.shrink_to_fit();
            self.push_shared(Shared::new(bytes));
        }
    }

    pub(crate) fn push_shared(&mut self, chunk: Shared<Vec<u8>>) {
        self.len += chunk.len();
        self.memory_bytes += allocated(chunk.capacity());
        self.chunks.push_back(chunk);
    }

    /// Removes up to `len_max` bytes from the front.
    pub(crate) fn read(&mut self, len_max: usize) -> Vec<u8> {
        let len = self.len.min(len_max);
        let mut bytes = Vec::with_capacity(len);
        while let Some(chunk) = self.chunks.front()
            && bytes.len() < len
        {
            let end = chunk.len().min(self.offset + len - bytes.len());
            bytes.extend_from_slice(&chunk[self.offset..end]);
            self.offset = end;
            if end == chunk.len() {
                self.offset = 0;
                self.memory_bytes -= allocated(chunk.capacity());
                self.chunks.pop_front();
            }
        }
        self.len -= len;
        bytes
    }
}

/// The memory that an allocation of `bytes` occupies. For small allocations this is a cheaper upper bound: size classes
/// add less than 25%.
#[inline]
pub(super) fn allocated(bytes: usize) -> usize {
    if bytes <= 4096 { (bytes + bytes / 4).next_multiple_of(16) } else { good_size(bytes) }
}
