//! Bounds an output while a command writes its reply, because a short request can have a reply of any size.
//!
//! Each new piece is checked. Near the process's limit, the output is spilled. It *overflows* at its client's hard limit,
//! or if the process can neither hold nor spill it. All further bytes are then discarded, so that the command can finish,
//! and the owner must close the connection.

use std::num::NonZeroUsize;

use super::spill::{self, SPILLED_OUTPUT_MIN};
use super::{CHUNK_BYTES, Output};

/// A long string is copied in parts of this size, each of which is checked.
const PART_BYTES: usize = 1 << 20;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Bound {
    /// The length at which the output overflows. None between commands, and for outputs that the server reads itself.
    len_max: Option<NonZeroUsize>,
    has_overflowed: bool,
}

impl Output {
    /// An output for replies that nobody reads. It keeps only short ones.
    pub fn muted() -> Output {
        let mut out = Output::default();
        out.begin_bound(CHUNK_BYTES);
        out
    }

    /// Bounds the output until `end_bound`. It may exceed `len_max` by a chunk, so the owner must check its limits too.
    #[inline]
    pub fn begin_bound(&mut self, len_max: usize) {
        self.bound.len_max = NonZeroUsize::new(len_max.max(CHUNK_BYTES));
    }

    /// Ends the bound. If the output has overflowed, drops all unsent bytes and returns their number.
    #[inline]
    pub fn end_bound(&mut self) -> Option<usize> {
        self.bound.len_max = None;
        self.has_overflowed().then(|| self.drop_unsent())
    }

    /// An overflowed output may lack any part of its reply, even the header, so none of it may be sent.
    #[cold]
    fn drop_unsent(&mut self) -> usize {
        let len = self.len();
        *self = Output { sent_total: self.position(), ..Output::default() };
        len
    }

    #[inline]
    pub(in crate::resp) fn has_overflowed(&self) -> bool {
        self.bound.has_overflowed
    }

    /// Counts bytes that an overflowed output does not store. A command may act on the length of its reply, as
    /// XREADGROUP does with MAXSIZE.
    pub(in crate::resp) fn discard(&mut self, bytes: usize) {
        self.queued += bytes;
    }

    pub(super) fn overflow(&mut self) {
        self.bound.has_overflowed = true;
    }

    /// Checks the output after it has got a new piece.
    #[inline]
    pub(super) fn enforce_bound(&mut self) {
        let Some(len_max) = self.bound.len_max else { return };
        let is_too_long = self.queued - self.sent >= len_max.get();
        if is_too_long {
            self.overflow();
        } else if self.owned >= SPILLED_OUTPUT_MIN {
            let fits = spill::spill_excess(self);
            if !fits {
                self.overflow();
            }
        }
    }

    /// Appends a long string and its line end.
    pub(in crate::resp) fn extend_long_line(&mut self, bytes: &[u8]) {
        const LINE_END: &[u8] = b"\r\n";
        let part_bytes = if self.bound.len_max.is_some() { PART_BYTES } else { usize::MAX };
        for part in bytes.chunks(part_bytes) {
            if self.has_overflowed() {
                self.discard(part.len());
            } else {
                self.reserve(part.len() + LINE_END.len()).extend_from_slice(part);
            }
        }
        self.tail.extend_from_slice(LINE_END);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::resp::{Proto, Reply};
    use crate::storage::Shared;

    #[test]
    fn an_output_stops_growing_at_its_bound_and_sends_nothing() {
        const BOUND: usize = 200_000;
        let value = vec![b'v'; if cfg!(miri) { 40_000 } else { 3 << 20 }];
        let writers: [&dyn Fn(&mut Reply<'_>); 4] = [
            &|reply| reply.bulk(&value[..1000]),
            &|reply| reply.bulk(&value),
            &|reply| reply.bulk_owned(value[..5000].to_vec()),
            &|reply| reply.bulk_shared(&Shared::new(value[..5000].to_vec())),
        ];
        for write in writers {
            let mut out = Output::default();
            out.begin_bound(BOUND);
            let mut reply = Reply::new(&mut out, Proto::Resp2);
            let outer = reply.mark();
            for _ in 0..1000 {
                let inner = reply.mark();
                let start = reply.len();
                write(&mut reply);
                let element = reply.split_off(start);
                reply.truncate(inner);
                assert_eq!(element.is_empty(), reply.output().has_overflowed());
                write(&mut reply);
                reply.array_at(inner, 1);
            }
            reply.array_at(outer, 1000);
            assert!(out.owned_bytes() < BOUND + 3 * PART_BYTES, "{}", out.owned_bytes());
            assert!(out.len() > 1000 * 1000, "the discarded bytes count");
            let position = out.position();
            assert!(out.end_bound().is_some_and(|len| len >= BOUND));
            assert!(out.is_empty());
            assert_eq!(out.position(), position);
        }
    }

    #[test]
    fn an_output_below_its_bound_is_unchanged() {
        let value = vec![b'v'; 2 * PART_BYTES + 7];
        let mut out = Output::default();
        out.begin_bound(3 * PART_BYTES);
        Reply::new(&mut out, Proto::Resp2).bulk(&value);
        assert_eq!(out.end_bound(), None);
        assert!(out.to_vec() == [format!("${}\r\n", value.len()).as_bytes(), &value, b"\r\n"].concat());
    }
}
