//! Output that has been taken from its clients, so that another thread can write it.

use std::ops::Range;

use super::{Output, Piece, SHARE_MIN};
use crate::base::{Account, Charge, Ledger};
use crate::storage::shared::OutputString;
use crate::storage::{Shared, alloc};

/// The output of several clients. Short pieces are copied into one buffer, and long ones are moved.
#[derive(Debug, Default)]
pub struct Detached {
    pub copied: Vec<u8>,
    pub chunks: Vec<Chunk>,
    /// The ledger to which the chunks' buffers are charged.
    pub ledger: Ledger,
}

/// Consecutive bytes of one client's output.
#[derive(Debug, Default)]
pub struct Chunk {
    source: Source,
    range: Range<usize>,
}

#[derive(Debug, Default)]
enum Source {
    /// The bytes are in the shared buffer `Detached::copied`.
    #[default]
    Copied,
    Owned(Buffer),
    Blob(OutputString),
}

/// A buffer that is charged as working memory until it is freed, even if it has been partly sent or its client has
/// disconnected.
#[derive(Debug)]
struct Buffer {
    bytes: Vec<u8>,
    _charge: Charge,
}

impl Buffer {
    fn new(ledger: &Ledger, bytes: Vec<u8>) -> Buffer {
        Buffer { _charge: ledger.charge(Account::ClientOutput, alloc::good_size(bytes.capacity())), bytes }
    }
}

impl Drop for Buffer {
    /// Frees the bytes before releasing the charge. In the other order, they would briefly count as data and could
    /// trigger eviction.
    fn drop(&mut self) {
        self.bytes = Vec::new();
        alloc::publish_thread();
    }
}

impl Chunk {
    /// The chunk's remaining bytes. `copied` must be the buffer of the `Detached` that holds this chunk.
    pub fn bytes<'a>(&'a self, copied: &'a [u8]) -> &'a [u8] {
        let source = match &self.source {
            Source::Copied => copied,
            Source::Owned(buffer) => &buffer.bytes,
            Source::Blob(blob) => blob.as_slice(),
        };
        &source[self.range.clone()]
    }

    /// The shared value that this chunk is a part of, if any.
    pub fn blob(&self) -> Option<&Shared<Vec<u8>>> {
        if let Source::Blob(blob) = &self.source { Some(blob) } else { None }
    }

    pub fn is_empty(&self) -> bool {
        self.range.is_empty()
    }

    /// Consumes up to `count` bytes from the front. Returns the part of `count` that exceeds the chunk's length.
    pub fn advance(&mut self, count: usize) -> usize {
        let dropped = count.min(self.range.len());
        self.range.start += dropped;
        count - dropped
    }

    /// Moves the remaining bytes into a chunk that can outlive its `Detached`. `copied` and `ledger` must belong to
    /// that `Detached`.
    pub fn take(&mut self, copied: &[u8], ledger: &Ledger) -> Chunk {
        let Source::Copied = self.source else { return std::mem::take(self) };
        Chunk { source: Source::Owned(Buffer::new(ledger, self.bytes(copied).to_vec())), range: 0..self.range.len() }
    }

    /// Returns the chunk's buffer for reuse. None if the chunk does not own one.
    pub fn into_buffer(self) -> Option<Vec<u8>> {
        if let Source::Owned(mut buffer) = self.source { Some(std::mem::take(&mut buffer.bytes)) } else { None }
    }
}

impl Output {
    /// Moves unsent bytes to `to`, counts them as sent, and returns their number. Moves at most `sendable` bytes. Stops
    /// early once at least `enough` bytes have been moved, or at a piece that must first be generated or read from a
    /// spill file.
    pub fn detach(&mut self, sendable: usize, enough: usize, to: &mut Detached) -> usize {
        let mut total = 0;
        let first = to.chunks.len();
        while total < sendable.min(enough) && !self.awaits_writing() {
            let front = &self.pieces.front().map_or(self.tail.as_slice(), Piece::bytes)[self.sent..];
            let count = front.len().min(sendable - total);
            if count >= SHARE_MIN && count == front.len() {
                to.chunks.push(self.detach_front(&to.ledger));
                total += count;
            } else {
                let start = to.copied.len();
                let count = count.min(enough);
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

    fn detach_front(&mut self, ledger: &Ledger) -> Chunk {
        let piece = self.pop_piece().unwrap_or_else(|| Piece::Bytes(std::mem::take(&mut self.tail)));
        let range = std::mem::take(&mut self.sent)..piece.bytes().len();
        self.sent_total += range.len() as u64;
        let source = match piece {
            Piece::Bytes(bytes) => Source::Owned(Buffer::new(ledger, bytes)),
            Piece::Blob(blob) => Source::Blob(blob),
            Piece::Long(_) | Piece::Spilled(_) => unreachable!("a deferred piece has no bytes to detach"),
        };
        Chunk { source, range }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::Rng;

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
            to.chunks
                .iter_mut()
                .for_each(|chunk| taken.extend_from_slice(chunk.take(&to.copied, &to.ledger).bytes(&[])));
            assert!(count <= sendable && taken.len() == before + count);
            assert_eq!(out.position(), appended.len() as u64);
            assert_eq!(out.owned, out.pieces.iter().map(Piece::owned_bytes).sum::<usize>());
        }
        assert!(taken.len() > appended.len() / 2);
        assert!([taken, out.to_vec()].concat() == appended);
    }

    #[test]
    fn a_buffer_is_charged_in_full_until_it_is_dropped() {
        let (mut out, mut to) = (Output::default(), Detached::default());
        out.push_buffer(vec![1; 1 << 20]);
        out.detach(usize::MAX, 1, &mut to);
        to.chunks[0].advance(1_000_000);
        let rest = to.chunks[0].take(&to.copied, &to.ledger);
        assert_eq!(to.ledger.bytes_of(Account::ClientOutput), 1 << 20);
        drop(rest);
        assert_eq!(to.ledger.bytes_of(Account::ClientOutput), 0);
    }
}
