//! MySQL's compressed transactions. One event holds the whole transaction, so it is decompressed in steps.

use zstd_safe::{DCtx, InBuffer, OutBuffer, ResetDirective};

use super::event::{EVENT_BYTES_MAX, HEADER_BYTES, length_of};
use crate::follower::DecodeError;

const STEP_BYTES: usize = 128 << 10;
const CORRUPT: DecodeError = DecodeError("a compressed transaction is corrupt");

#[derive(Default)]
pub(super) struct Payload {
    context: DCtx<'static>,
    /// How many of the compressed bytes have been read.
    consumed: usize,
    /// Is the decompressor between two frames?
    has_finished_frame: bool,
    content: Vec<u8>,
    /// The offset of the next event in `content`.
    next: usize,
}

impl Payload {
    /// Prepares for another transaction.
    pub(super) fn restart(&mut self) -> Result<(), DecodeError> {
        self.context.reset(ResetDirective::SessionOnly).map_err(|_| CORRUPT)?;
        self.consumed = 0;
        self.has_finished_frame = false;
        self.content.clear();
        self.content.shrink_to(2 * STEP_BYTES);
        self.next = 0;
        Ok(())
    }

    /// Decompresses some more. Every call for one transaction passes the same bytes.
    pub(super) fn step(&mut self, compressed: &[u8]) -> Result<(), DecodeError> {
        self.content.drain(..self.next);
        self.next = 0;
        let length = self.content.len();
        self.content.reserve(STEP_BYTES);
        let mut input = InBuffer::around(compressed.get(self.consumed..).ok_or(CORRUPT)?);
        let mut output = OutBuffer::around_pos(&mut self.content, length);
        let wanted = self.context.decompress_stream(&mut output, &mut input).map_err(|_| CORRUPT)?;
        let is_stuck = input.pos() == 0 && output.pos() == length;
        if is_stuck || length > EVENT_BYTES_MAX {
            return Err(CORRUPT);
        }
        self.consumed += input.pos();
        self.has_finished_frame = wanted == 0;
        Ok(())
    }

    /// The next event, if it has been decompressed in full.
    pub(super) fn event(&self) -> Option<&[u8]> {
        let rest = &self.content[self.next..];
        rest.get(..length_of(rest.first_chunk()?).max(HEADER_BYTES))
    }

    pub(super) fn skip_event(&mut self) {
        self.next += self.event().map_or(0, <[u8]>::len);
    }

    pub(super) fn is_finished(&self, compressed: &[u8]) -> bool {
        self.has_finished_frame && self.consumed == compressed.len() && self.next == self.content.len()
    }
}
