//! Output that has been taken from its clients, so that another thread can write it.

use std::ops::Range;

use super::{Output, Piece, SHARE_MIN};
use crate::storage::Shared;

/// The output of several clients. Short pieces are copied into one buffer, and long ones are moved.
#[derive(Debug, Default)]
pub(crate) struct Detached {
    pub(crate) copied: Vec<u8>,
    pub(crate) chunks: Vec<Chunk>,
}

/// Consecutive bytes of one client's output.
#[derive(Debug, Default)]
pub(crate) struct Chunk {
    source: Source,
    range: Range<usize>,
}

#[derive(Debug, Default)]
enum Source {
    /// `Detached::copied`.
    #[default]
    Copied,
    Owned(Vec<u8>),
    Blob(Shared<Vec<u8>>),
}

impl Chunk {
    /// `copied` is the buffer of the `Detached` that holds this chunk.
    pub(crate) fn bytes<'a>(&'a self, copied: &'a [u8]) -> &'a [u8] {
        let source = match &self.source {
            Source::Copied => copied,
            Source::Owned(bytes) => bytes,
            Source::Blob(blob) => blob.as_slice(),
        };
        &source[self.range.clone()]
    }

    /// The shared value that the bytes are a part of.
    pub(crate) fn blob(&self) -> Option<&Shared<Vec<u8>>> {
        if let Source::Blob(blob) = &self.source { Some(blob) } else { None }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.range.is_empty()
    }

    /// Drops up to `count` bytes from the front, and returns how many of them were beyond the end.
    pub(crate) fn advance(&mut self, count: usize) -> usize {
        let dropped = count.min(self.range.len());
        self.range.start += dropped;
        count - dropped
    }

    /// Moves the remaining bytes into a chunk that can outlive its `Detached`. It keeps no spare capacity, because the
    /// client's account counts only the bytes.
    pub(crate) fn take(&mut self, copied: &[u8]) -> Chunk {
        if let Source::Owned(bytes) = &mut self.source {
            bytes.shrink_to_fit();
        }
        match self.source {
            Source::Copied => Chunk { source: Source::Owned(self.bytes(copied).to_vec()), range: 0..self.range.len() },
            Source::Owned(_) | Source::Blob(_) => std::mem::take(self),
        }
    }

    /// The chunk's own buffer, for reuse.
    pub(crate) fn into_buffer(self) -> Option<Vec<u8>> {
        if let Source::Owned(buffer) = self.source { Some(buffer) } else { None }
    }
}

impl Output {
    /// Moves waiting bytes to `to` and counts them as sent: at most `sendable`, and no further piece once there are `enough`.
    /// Stops at a long reply. Returns the number of bytes.
    pub(crate) fn detach(&mut self, sendable: usize, enough: usize, to: &mut Detached) -> usize {
        let (mut total, first) = (0, to.chunks.len());
        while total < sendable.min(enough) && !self.awaits_writing() {
            let front = &self.pieces.front().map_or(self.tail.as_slice(), Piece::bytes)[self.sent..];
            let count = front.len().min(sendable - total);
            if count >= SHARE_MIN && count == front.len() {
                to.chunks.push(self.detach_front());
                total += count;
            } else {
                let (start, count) = (to.copied.len(), count.min(enough));
                to.copied.extend_from_slice(&front[..count]);
                match to.chunks[first..].last_mut() {
                    Some(Chunk { source: Source::Copied, range }) => range.end += count,
                    _ => to.chunks.push(Chunk { source: Source::Copied, range: start..start + count }),
                }
                self.advance(count);
                total += count;
            }
        }
        total
    }

    fn detach_front(&mut self) -> Chunk {
        let piece = self.pop_piece().unwrap_or_else(|| Piece::Bytes(std::mem::take(&mut self.tail)));
        let range = std::mem::take(&mut self.sent)..piece.bytes().len();
        self.sent_total += range.len() as u64;
        let source = match piece {
            Piece::Bytes(bytes) => Source::Owned(bytes),
            Piece::Blob(blob) => Source::Blob(blob),
            Piece::Long(_) => unreachable!("a long reply has no bytes to detach"),
        };
        Chunk { source, range }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::rng::Rng;

    #[test]
    fn detached_bytes_keep_their_order_and_never_pass_the_sendable_limit() {
        let (mut rng, mut out) = (Rng::new(1), Output::default());
        let (mut appended, mut taken) = (Vec::new(), Vec::new());
        for step in 0..2000_u32 {
            let bytes = vec![step as u8; 1 + rng.below([20, 3 * SHARE_MIN as u64][step as usize % 2]) as usize];
            appended.extend_from_slice(&bytes);
            if rng.below(3) == 0 {
                out.push_blob(Shared::new(bytes));
            } else {
                out.tail().extend_from_slice(&bytes);
            }
            let (sendable, mut to) = (out.len().min(rng.below(20_000) as usize), Detached::default());
            let (before, count) = (taken.len(), out.detach(sendable, rng.below(20_000) as usize, &mut to));
            to.chunks.iter_mut().for_each(|chunk| taken.extend_from_slice(chunk.take(&to.copied).bytes(&[])));
            assert!(count <= sendable && taken.len() == before + count);
            assert_eq!(out.position(), appended.len() as u64);
            assert_eq!(out.owned, out.pieces.iter().map(Piece::owned_bytes).sum::<usize>());
        }
        assert!(taken.len() > appended.len() / 2);
        assert!([taken, out.to_vec()].concat() == appended);
    }
}
