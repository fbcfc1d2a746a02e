//! A client's output queue. It consists of a queue of *pieces*, followed by a *tail* buffer to which replies are
//! appended. A piece holds plain bytes, a long value that is sent without copying, bytes that were moved to a file
//! (`spill`), or an unbounded reply that is generated as the client reads it.

mod bound;
mod detached;
mod spill;

pub use detached::{Chunk, Detached};
pub use spill::{FatalSize, SPILLED_OUTPUT_MIN, Spill, SpillSettings, spill_excess, spill_output, spilled_bytes};

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io::IoSlice;
use std::sync::Arc;

use crate::storage::shared::OutputString;
use crate::storage::{Shared, alloc};
use bound::Bound;
use spill::Extent;

/// The minimum size of a pooled buffer. Each message to a replica or subscriber allocates a smaller buffer, and such
/// buffers would otherwise fill the pool.
const POOLED_BYTES_MIN: usize = 1024;
/// The maximum size of a buffer that is pooled and reused across clients.
const POOLED_BYTES_MAX: usize = 16 * 1024;
/// When more than this many bytes of the tail buffer have been sent, the buffer moves into the queue of pieces, and is
/// freed once it is fully sent. Unsent bytes therefore never need to be shifted.
const SENT_MAX: usize = 64 * 1024;
/// A long output is stored as a chain of chunks of this size. A single buffer would need up to three times the memory
/// while its capacity doubles.
const CHUNK_BYTES: usize = 64 * 1024;
/// Up to this many bytes that precede a shared value are copied into a separate piece, so that the tail buffer can be
/// reused.
const HEADER_MAX: usize = 256;
/// Above this many pieces, memory is estimated from their total length, to avoid iterating over them.
const MEASURED_PIECES_MAX: usize = 64;
/// Values of at least this size are sent from the key's own allocation instead of being copied.
pub const SHARE_MIN: usize = 4 * 1024;

/// A part of a reply that may be too large to buffer, or to generate in one event loop iteration. It is generated in
/// slices, each after all preceding output has been sent.
pub trait LongReply: Debug {
    /// Writes the next slice, of about `SLICE_BYTES`.
    fn write(&mut self, out: &mut Output);
    /// A lower bound on the bytes that remain to be generated; zero at the end.
    fn left_bytes_min(&self) -> u64;
    /// The bytes of memory that this reply keeps alive.
    fn memory_bytes(&self) -> usize;
    /// The part of `memory_bytes` that this reply does not share with a key.
    fn owned_bytes(&self) -> usize {
        0
    }
}

/// The approximate number of bytes of a long reply that are generated at a time.
pub const SLICE_BYTES: usize = 16 * 1024;

/// From this length on, `reserve_piece` enlarges a queue by a third to two thirds, in one of `GROWTH_STEPS` steps.
/// Smaller steps would copy the queues more often, and each copy leaves unused pages until the next purge.
const STAGGERED_PIECES_MIN: usize = 4096;
const GROWTH_STEPS: usize = 16;

#[derive(Debug)]
enum Piece {
    Bytes(Vec<u8>),
    Blob(OutputString),
    Long(Box<dyn LongReply>),
    Spilled(Box<Extent>),
}

// Each subscriber holds one piece per shared message.
const _: () = assert!(size_of::<Piece>() == size_of::<Vec<u8>>());

impl Piece {
    fn len(&self) -> usize {
        if let Piece::Spilled(extent) = self { extent.len() } else { self.bytes().len() }
    }

    /// Whether the piece must be generated or read back from a spill file, by `Output::write_on`, before it can be
    /// sent.
    fn is_deferred(&self) -> bool {
        matches!(self, Piece::Long(_) | Piece::Spilled(_))
    }

    fn bytes(&self) -> &[u8] {
        match self {
            Piece::Bytes(bytes) => bytes,
            Piece::Blob(blob) => blob,
            Piece::Long(_) | Piece::Spilled(_) => &[],
        }
    }

    fn owned_bytes(&self) -> usize {
        if let Piece::Bytes(bytes) = self { alloc::good_size(bytes.capacity()) } else { 0 }
    }

    fn memory_bytes(&self) -> usize {
        match self {
            Piece::Bytes(bytes) => bytes.capacity(),
            Piece::Blob(blob) => blob.len(),
            Piece::Long(long) => long.memory_bytes(),
            // Spilled bytes count too, because client limits apply to the whole reply, wherever it is stored.
            Piece::Spilled(extent) => extent.len(),
        }
    }
}

/// A position in the output at which a header can be inserted later.
#[derive(Clone, Copy, Debug)]
pub struct Mark {
    piece: u32,
    offset: usize,
}

/// A queue of unsent bytes with cheap appending. Its owner checks the client's output buffer limits, and sets a `Bound`
/// for the duration of a command.
#[derive(Debug, Default)]
pub struct Output {
    tail: Vec<u8>,
    pieces: VecDeque<Piece>,
    /// The sequence number of the first queued piece: the number of fully sent pieces, modulo 2^32.
    first_piece: u32,
    /// The bytes already sent from the first piece, or from the tail buffer if there are no pieces.
    sent: usize,
    /// Bytes in `pieces`, sent or not.
    queued: usize,
    /// The sum of `Piece::owned_bytes` over `pieces`.
    owned: usize,
    /// The number of long replies in `pieces`.
    long_replies: u32,
    /// The total number of bytes sent since this output was created.
    sent_total: u64,
    /// The spill files to which this output may be moved when memory is short. Only the outputs of connections have
    /// them.
    spill: Option<Arc<Spill>>,
    bound: Bound,
}

impl Output {
    /// The number of unsent bytes, excluding the parts of long replies that are not generated yet.
    pub fn len(&self) -> usize {
        self.queued + self.tail.len() - self.sent
    }

    /// The total number of bytes appended, which is the offset of the next reply.
    #[inline]
    pub fn position(&self) -> u64 {
        self.sent_total + self.len() as u64
    }

    /// The number of unsent bytes before `position`, which is an earlier result of the method `position`.
    pub fn len_before(&self, position: u64) -> usize {
        usize::try_from(position.saturating_sub(self.sent_total)).unwrap_or(usize::MAX).min(self.len())
    }

    /// Has everything been sent?
    pub fn is_empty(&self) -> bool {
        self.len() == 0 && self.long_replies == 0
    }

    /// A lower bound on the bytes of long replies that remain to be generated.
    #[inline]
    pub fn unwritten_bytes_min(&self) -> u64 {
        if self.long_replies == 0 { 0 } else { self.long_bytes_min() }
    }

    #[cold]
    fn long_bytes_min(&self) -> u64 {
        self.long_pieces().map(|long| long.left_bytes_min()).fold(0, u64::saturating_add)
    }

    /// Iterates over the queued long replies. Iteration stops after the last one, to avoid scanning the many pieces
    /// that a pipeline may have queued after it.
    fn long_pieces(&self) -> impl Iterator<Item = &dyn LongReply> {
        let all =
            self.pieces.iter().filter_map(|piece| if let Piece::Long(long) = piece { Some(&**long) } else { None });
        all.take(self.long_replies as usize)
    }

    fn sendable_pieces(&self, count_max: usize) -> usize {
        self.pieces.iter().take(count_max).take_while(|piece| !piece.is_deferred()).count()
    }

    /// The buffer to append to.
    #[inline]
    pub fn tail(&mut self) -> &mut Vec<u8> {
        &mut self.tail
    }

    /// The buffer to append to, with capacity for `bytes` more.
    #[inline(always)]
    pub(super) fn reserve(&mut self, bytes: usize) -> &mut Vec<u8> {
        if self.tail.capacity() - self.tail.len() < bytes {
            self.grow(bytes);
        }
        &mut self.tail
    }

    #[cold]
    fn grow(&mut self, bytes: usize) {
        if self.tail.len() <= CHUNK_BYTES / 2 {
            return self.tail.reserve(bytes);
        }
        self.seal();
        self.tail.reserve_exact(alloc::good_size(bytes.max(CHUNK_BYTES)));
    }

    /// Removes and returns the bytes that were appended since `len` returned `start`. They must not include a long reply.
    pub(super) fn split_off(&mut self, start: usize) -> Vec<u8> {
        if self.has_overflowed() {
            return Vec::new();
        }
        let count = self.len() - start;
        let mut index = self.pieces.len();
        let mut covered = self.tail.len();
        while covered < count {
            index -= 1;
            covered += self.pieces[index].len();
        }
        let is_in_memory = self.unspill_from(index);
        if !is_in_memory {
            self.overflow();
            return Vec::new();
        }
        let mut parts: Vec<&[u8]> = self.pieces.range(index..).map(Piece::bytes).chain([&self.tail[..]]).collect();
        parts[0] = &parts[0][covered - count..];
        let bytes = parts.concat();
        self.truncate(Mark { piece: self.first_piece.wrapping_add(index as u32), offset: covered - count });
        bytes
    }

    /// The memory that this output retains. Shared values count, since the output keeps them alive. A buffer of pool
    /// size does not count, since other clients reuse it.
    pub fn memory_bytes(&self) -> usize {
        let pieces: usize = if self.pieces.len() <= MEASURED_PIECES_MAX {
            self.pieces.iter().map(Piece::memory_bytes).sum()
        } else {
            self.queued + self.long_pieces().map(LongReply::memory_bytes).sum::<usize>()
        };
        self.tail.capacity().saturating_sub(POOLED_BYTES_MAX) + 32 * self.pieces.len() + pieces
    }

    /// The part of `memory_bytes` that keys or other outputs account for. For many pieces, it is estimated from those
    /// at both ends.
    #[inline]
    pub fn borrowed_bytes(&self) -> usize {
        if self.queued <= self.owned { 0 } else { self.measure_borrowed() }
    }

    fn measure_borrowed(&self) -> usize {
        let count = self.pieces.len();
        let half = MEASURED_PIECES_MAX / 2;
        let measured = self.pieces.iter().take(half).chain(self.pieces.iter().skip(half).rev().take(half));
        let (shared, borrowed) = measured.fold((0, 0), |(shared, borrowed), piece| match piece {
            Piece::Blob(blob) => (shared + blob.len(), borrowed + blob.len() - blob.share()),
            _ => (shared, borrowed),
        });
        if count <= MEASURED_PIECES_MAX {
            return borrowed;
        }
        (self.shared_bytes() as u128 * borrowed as u128 / shared.max(1) as u128) as usize
    }

    /// The unsent bytes that refer to a string instead of copying it.
    pub fn shared_bytes(&self) -> usize {
        self.queued.saturating_sub(self.owned + spill::spilled_bytes(self))
    }

    /// Like `memory_bytes`, including a buffer borrowed from the pool.
    pub fn allocated_bytes(&self) -> usize {
        self.memory_bytes() + self.tail.capacity().min(POOLED_BYTES_MAX)
    }

    /// The memory that dropping this output would free, excluding shared strings.
    #[inline]
    pub fn owned_bytes(&self) -> usize {
        let long = if self.long_replies == 0 { 0 } else { self.long_owned_bytes() };
        let tail = if self.tail.capacity() == 0 { 0 } else { alloc::good_size(self.tail.capacity()) };
        tail + self.pieces.capacity() * size_of::<Piece>() + self.owned + long
    }

    #[cold]
    fn long_owned_bytes(&self) -> usize {
        self.long_pieces().map(LongReply::owned_bytes).sum()
    }

    /// The number of queued pieces. It corresponds to the number of reply nodes that CLIENT LIST reports as `oll`.
    pub fn piece_count(&self) -> usize {
        self.pieces.len()
    }

    /// The size that output buffer limits apply to: the unsent bytes, or zero if they fit in one pooled buffer.
    #[inline]
    pub fn limited_bytes(&self) -> usize {
        if self.long_replies == 0 && self.len() <= POOLED_BYTES_MAX { 0 } else { self.len() }
    }

    /// Makes the empty, pooled `buffer` this output's tail buffer, unless it already has one. Buffers are pooled so
    /// that idle clients hold no memory.
    pub fn lend(&mut self, buffer: Vec<u8>) {
        if self.tail.capacity() == 0 {
            self.tail = buffer;
        }
    }

    /// Returns the buffer for the pool once everything is sent. A buffer that is too small for the pool is freed
    /// instead.
    #[inline]
    pub fn reclaim(&mut self) -> Option<Vec<u8>> {
        if !self.is_empty() || self.tail.capacity() == 0 {
            return None;
        }
        self.sent = 0;
        if self.pieces.capacity() > MEASURED_PIECES_MAX {
            self.pieces = VecDeque::new();
        }
        let mut buffer = std::mem::take(&mut self.tail);
        buffer.clear();
        (buffer.capacity() >= POOLED_BYTES_MIN).then_some(buffer)
    }

    /// Appends a long value without copying it.
    pub fn push_blob(&mut self, blob: Shared<Vec<u8>>) {
        if self.has_overflowed() {
            self.discard(blob.len());
            return;
        }
        if (1..=HEADER_MAX).contains(&self.tail.len()) {
            // Copy the bytes, so that the tail buffer remains available for later output and can return to the pool.
            self.push_bytes(self.tail.clone());
            self.tail.clear();
        }
        self.seal();
        self.queued += blob.len();
        self.pieces.push_back(Piece::Blob(OutputString::new(blob)));
    }

    /// Makes room for another shared message. The queues of lagging subscribers would otherwise all double at the same
    /// message, which could exhaust the memory at once. Outputs with different values of `stagger` grow differently.
    pub fn reserve_piece(&mut self, stagger: usize) {
        let len = self.pieces.len();
        if len == self.pieces.capacity() && len >= STAGGERED_PIECES_MIN {
            let third = len / 3;
            self.pieces.reserve_exact(third + third * (stagger % GROWTH_STEPS) / GROWTH_STEPS);
        }
    }

    /// Appends a long buffer without copying it.
    pub fn push_buffer(&mut self, bytes: Vec<u8>) {
        self.seal();
        self.push_bytes(bytes);
    }

    fn push_bytes(&mut self, bytes: Vec<u8>) {
        if self.has_overflowed() {
            self.discard(bytes.len());
            return;
        }
        let piece = Piece::Bytes(bytes);
        self.queued += piece.bytes().len();
        self.owned += piece.owned_bytes();
        self.pieces.push_back(piece);
        self.enforce_bound();
    }

    fn push_spilled(&mut self, extent: Box<Extent>) {
        self.seal();
        self.queued += extent.len();
        *self.spilled_mut() += extent.len();
        self.pieces.push_back(Piece::Spilled(extent));
    }

    fn pop_piece(&mut self) -> Option<Piece> {
        let piece = self.pieces.pop_front()?;
        self.queued -= piece.bytes().len();
        self.owned -= piece.owned_bytes();
        self.first_piece = self.first_piece.wrapping_add(1);
        Some(piece)
    }

    /// Appends a long reply, which is generated once all earlier output is sent.
    pub fn push_long(&mut self, long: Box<dyn LongReply>) {
        self.seal();
        self.long_replies += 1;
        self.pieces.push_back(Piece::Long(long));
    }

    /// Must the next bytes first be generated by a long reply, or read from the spill file?
    pub fn awaits_writing(&self) -> bool {
        self.pieces.front().is_some_and(Piece::is_deferred)
    }

    /// Generates or reads the next slice of the output, if `awaits_writing`.
    pub fn write_on(&mut self) {
        match self.pieces.front() {
            Some(Piece::Long(_)) => {}
            Some(Piece::Spilled(_)) => return self.read_back(),
            _ => return,
        }
        let Some(Piece::Long(mut long)) = self.pieces.pop_front() else { return };
        let mut slice = Output::default();
        long.write(&mut slice);
        slice.seal();
        if long.left_bytes_min() > 0 {
            self.pieces.push_front(Piece::Long(long));
        } else {
            self.long_replies -= 1;
        }
        self.queued += slice.queued;
        self.owned += slice.owned;
        for piece in slice.pieces.into_iter().rev() {
            self.pieces.push_front(piece);
        }
    }

    /// Moves the tail buffer into the queue, so that later output starts a new piece.
    fn seal(&mut self) {
        if !self.tail.is_empty() {
            let mut tail = std::mem::take(&mut self.tail);
            if tail.len() < tail.capacity() / 4 * 3 && (self.sent == 0 || !self.pieces.is_empty()) {
                tail.shrink_to_fit();
            }
            self.push_bytes(tail);
        }
    }

    /// Moves all bytes of `other` to the end of this output.
    pub fn append(&mut self, other: &mut Output) {
        for piece in other.pieces.drain(..) {
            match piece {
                Piece::Bytes(bytes) if bytes.len() > CHUNK_BYTES / 2 => self.push_buffer(bytes),
                Piece::Bytes(bytes) => self.reserve(bytes.len()).extend_from_slice(&bytes),
                Piece::Blob(blob) => self.push_blob(Shared::clone(&blob)),
                Piece::Long(long) => self.push_long(long),
                Piece::Spilled(extent) => self.push_spilled(extent),
            }
        }
        self.reserve(other.tail.len()).extend_from_slice(&other.tail);
        *other = Output::default();
    }

    /// Marks the current end of the output, so that a header can be inserted there later.
    pub fn mark(&self) -> Mark {
        Mark { piece: self.first_piece.wrapping_add(self.pieces.len() as u32), offset: self.tail.len() }
    }

    /// Inserts `bytes` at a mark. Nothing may have been sent since the mark was taken.
    pub(crate) fn insert(&mut self, mark: Mark, bytes: &[u8]) {
        if self.has_overflowed() {
            return;
        }
        let index = mark.piece.wrapping_sub(self.first_piece) as usize;
        if index == self.pieces.len() {
            self.tail.splice(mark.offset..mark.offset, bytes.iter().copied());
            return;
        }
        if mark.offset > 0 && !self.unspill(index) {
            self.overflow();
            return;
        }
        self.queued += bytes.len();
        if let Some(Piece::Bytes(piece)) = self.pieces.get_mut(index)
            && mark.offset <= piece.len()
        {
            self.owned -= alloc::good_size(piece.capacity());
            piece.reserve_exact(bytes.len());
            piece.splice(mark.offset..mark.offset, bytes.iter().copied());
        } else {
            // The tail buffer was empty when the mark was taken, so the marked index holds only later bytes. Insert
            // the header before that piece.
            self.pieces.insert(index, Piece::Bytes(bytes.to_vec()));
        }
        self.owned += self.pieces[index].owned_bytes();
    }

    /// Discards everything that was appended after `mark`.
    pub fn truncate(&mut self, mark: Mark) {
        if self.has_overflowed() {
            return;
        }
        let index = mark.piece.wrapping_sub(self.first_piece) as usize;
        // The marked piece becomes the tail buffer again, to which earlier marks may refer.
        if mark.offset > 0 && !self.unspill(index) {
            self.overflow();
            return;
        }
        if index < self.pieces.len() {
            let mut cut: Vec<Piece> = self.pieces.drain(index..).collect();
            self.queued -= cut.iter().map(Piece::len).sum::<usize>();
            for piece in cut.iter().filter(|piece| matches!(piece, Piece::Spilled(_))) {
                *self.spilled_mut() -= piece.len();
            }
            self.owned -= cut.iter().map(Piece::owned_bytes).sum::<usize>();
            self.long_replies -= cut.iter().filter(|piece| matches!(piece, Piece::Long(_))).count() as u32;
            self.tail = Vec::new();
            if let Piece::Bytes(bytes) = cut.swap_remove(0) {
                self.tail = bytes;
            }
        }
        self.tail.truncate(mark.offset);
    }

    /// Returns the first `len_max` unsent bytes as up to `N` slices in order, together with the number of slices that
    /// are filled.
    pub fn slices<const N: usize>(&self, len_max: usize) -> ([IoSlice<'_>; N], usize) {
        let mut slices = [IoSlice::new(&[]); N];
        let mut count = 0;
        let mut left = len_max;
        let tail = (!self.tail.is_empty()).then_some(self.tail.as_slice());
        let sendable = self.sendable_pieces(N);
        let pieces_max = if sendable == self.pieces.len() { N } else { sendable };
        for bytes in self.pieces.iter().map(Piece::bytes).chain(tail).take(pieces_max) {
            let bytes = if count == 0 { &bytes[self.sent..] } else { bytes };
            let bytes = &bytes[..bytes.len().min(left)];
            if left == 0 {
                break;
            }
            left -= bytes.len();
            slices[count] = IoSlice::new(bytes);
            count += 1;
        }
        (slices, count)
    }

    /// The shared value that slice number `index` of `slices` points into. None if that slice is not part of a shared
    /// value.
    pub fn blob_at(&self, index: usize) -> Option<&Shared<Vec<u8>>> {
        if let Piece::Blob(blob) = self.pieces.get(index)? { Some(blob) } else { None }
    }

    /// Notes that `count` bytes have been sent.
    pub fn advance(&mut self, mut count: usize) {
        self.sent_total += count as u64;
        while let Some(first) = self.pieces.front() {
            if self.awaits_writing() {
                assert!(count == 0);
                return;
            }
            let left = first.bytes().len() - self.sent;
            if count < left {
                self.sent += count;
                return;
            }
            count -= left;
            self.sent = 0;
            self.pop_piece();
        }
        self.sent += count;
        assert!(self.sent <= self.tail.len());
        if self.sent == self.tail.len() {
            self.tail.clear();
            self.sent = 0;
        } else if self.sent > SENT_MAX {
            // The queue is empty, so the tail becomes the first piece and its count of sent bytes stays valid.
            self.seal();
        }
    }

    /// Returns all unsent bytes as one vector, without copying if they are already contiguous.
    pub fn into_vec(self) -> Vec<u8> {
        if self.pieces.is_empty() && self.sent == 0 { self.tail } else { self.to_vec() }
    }

    /// Copies all unsent bytes into one vector, for tests and for queued replies.
    pub fn to_vec(&self) -> Vec<u8> {
        let mut all = Vec::with_capacity(self.queued + self.tail.len());
        for piece in &self.pieces {
            all.extend_from_slice(piece.bytes());
        }
        all.extend_from_slice(&self.tail);
        all.drain(..self.sent);
        all
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_keeps_its_order_and_headers_are_inserted_at_their_marks() {
        let mut out = Output::default();
        out.tail().extend_from_slice(b"a");
        let early = out.mark();
        out.push_blob(Shared::new(vec![b'B'; 5]));
        let late = out.mark();
        out.tail().extend_from_slice(b"z");
        out.insert(late, b"2");
        out.insert(early, b"1");
        assert_eq!(out.to_vec(), b"a1BBBBB2z");
        out.advance(4);
        assert_eq!((out.to_vec(), out.len()), (b"BBB2z".to_vec(), 5));
        let (slices, count) = out.slices::<8>(usize::MAX);
        assert_eq!(slices[..count].iter().map(|slice| slice.len()).sum::<usize>(), 5);
        out.advance(4);
        out.tail().extend_from_slice(b"!");
        assert_eq!(out.to_vec(), b"z!");
        out.advance(2);
        assert!(out.is_empty() && out.reclaim().is_none(), "an undersized buffer is freed");
        out.lend(Vec::with_capacity(POOLED_BYTES_MIN));
        assert!(out.reclaim().is_some() && out.reclaim().is_none());
    }

    #[test]
    fn a_partial_send_does_not_move_the_remaining_bytes() {
        const LEN: usize = 1 << 20;
        let mut out = Output::default();
        out.tail().extend((0..LEN).map(|n| n as u8));
        let address = |out: &Output| out.slices::<1>(usize::MAX).0[0].as_ptr().addr();
        let start = address(&out);
        for sent in (100_000..LEN).step_by(100_000) {
            out.advance(100_000);
            assert_eq!((address(&out) - start, out.len()), (sent, LEN - sent));
        }
        // Later output is appended after the remaining unsent bytes.
        out.tail().extend_from_slice(b"next");
        out.advance(LEN - LEN / 100_000 * 100_000 + 1);
        assert_eq!((out.to_vec(), out.position()), (b"ext".to_vec(), LEN as u64 + 4));
    }

    #[test]
    fn a_large_reply_is_a_chain_of_well_filled_chunks() {
        use crate::resp::{Proto, Reply};
        for len in [0, 10, 1000, 20_000, 33_000, 70_000] {
            let (mut out, value, count) = (Output::default(), "v".repeat(len), 2_000_000 / (len + 10));
            let element = format!("${len}\r\n{value}\r\n:7\r\n");
            let write =
                |reply: &mut Reply<'_>| (0..count).for_each(|_| _ = (reply.bulk(value.as_bytes()), reply.int(7)));
            let mut reply = Reply::new(&mut out, Proto::Resp2);
            let mark = reply.mark();
            write(&mut reply);
            let kept = reply.len();
            write(&mut reply);
            assert!(reply.split_off(kept) == element.repeat(count).as_bytes());
            reply.array_at(mark, 2 * count);
            assert!(out.to_vec() == format!("*{}\r\n{}", 2 * count, element.repeat(count)).as_bytes());
            assert!(out.pieces.iter().all(|piece| piece.owned_bytes() <= 2 * CHUNK_BYTES), "{len}");
            assert!(out.owned_bytes() < out.len() / 3 * 4, "{len}");
        }
    }

    /// A test reply that writes one letter per slice.
    #[derive(Debug)]
    struct Letters(std::ops::RangeInclusive<u8>);

    impl LongReply for Letters {
        fn write(&mut self, out: &mut Output) {
            out.tail().extend(self.0.next());
        }

        fn left_bytes_min(&self) -> u64 {
            self.0.len() as u64
        }

        fn memory_bytes(&self) -> usize {
            100
        }
    }

    fn take(out: &mut Output, len_max: usize) -> Vec<u8> {
        out.write_on();
        let (slices, count) = out.slices::<8>(len_max);
        let bytes: Vec<u8> = slices[..count].iter().flat_map(|slice| slice.iter().copied()).collect();
        out.advance(bytes.len());
        bytes
    }

    #[test]
    fn a_long_reply_is_generated_only_after_earlier_output_is_sent() {
        let mut out = Output::default();
        out.tail().extend_from_slice(b"1");
        out.push_long(Box::new(Letters(b'a'..=b'c')));
        out.push_blob(Shared::new(vec![b'B'; 2]));
        let mark = out.mark();
        out.push_long(Box::new(Letters(b'x'..=b'y')));
        out.tail().extend_from_slice(b"2");
        assert_eq!((out.len(), out.unwritten_bytes_min()), (4, 5));
        let mut other = Output::default();
        other.append(&mut out);
        other.insert(mark, b"!");
        let taken: Vec<Vec<u8>> =
            std::iter::from_fn(|| Some(take(&mut other, 2)).filter(|taken| !taken.is_empty())).collect();
        assert_eq!(taken, [&b"1"[..], b"a", b"b", b"cB", b"B!", b"x", b"y2"]);
        assert!(other.is_empty() && other.unwritten_bytes_min() == 0);
        let mark = other.mark();
        other.push_long(Box::new(Letters(b'a'..=b'c')));
        assert!(!other.is_empty() && other.memory_bytes() >= 100);
        other.truncate(mark);
        assert!(other.is_empty());
    }

    #[test]
    fn truncating_discards_the_output_after_the_mark() {
        let mut out = Output::default();
        out.tail().extend_from_slice(b"keep");
        let mark = out.mark();
        out.tail().extend_from_slice(b"drop");
        out.push_blob(Shared::new(vec![1; 9]));
        out.tail().extend_from_slice(b"this");
        out.truncate(mark);
        assert_eq!((out.to_vec(), out.len()), (b"keep".to_vec(), 4));
    }
}
