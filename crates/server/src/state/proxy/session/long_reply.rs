//! Moves a long reply to the client's output in chunks. When memory is low, forwarding starts before the reply is
//! complete; from then on the request cannot be retried.

use super::{COPIED_BYTES_MAX, Session, WINDOW_BYTES_MAX};
use crate::base::{Account, Rng};
use crate::keyspace::Retention;
use crate::resp::{Output, Reply};
use crate::state::proxy::chain::Chain;
use crate::state::proxy::frame::{self, Scanner};
use crate::state::proxy::merge::UNEXPECTED;
use crate::state::proxy::part::{Lane, Part, State};
use crate::storage::Shared;

/// The state of the oldest request's reply, once its beginning is in the client's output.
#[derive(Default)]
pub(super) struct Progress {
    pub(crate) bytes: usize,
    /// The next element of a merged array.
    next_element: usize,
    /// The offset of the next element in each part that the merge has reached.
    pub(crate) offsets: Vec<usize>,
}

impl Session {
    /// Forwards the received part of the oldest request's reply, if forwarding has started, or if the reply is long and
    /// `may_begin` is set. Returns whether anything was written.
    #[cold]
    pub(crate) fn poll_long_reply(
        &mut self,
        out: &mut Output,
        rng: &mut Rng,
        retention: &mut Retention,
        may_begin: bool,
    ) -> bool {
        if self.progress.is_none() && !(may_begin && self.has_long_reply()) {
            return false;
        }
        let mut progress = self.progress.take().unwrap_or_default();
        let mut written = 0;
        let is_muted = self.requests[0].is_muted;
        let mut write = |chunk: Shared<Vec<u8>>| {
            written += chunk.len();
            if !is_muted {
                out.push_blob(chunk.clone());
                retention.keep_string(chunk, Account::ClientOutput);
            }
        };
        if self.requests[0].is_verbatim() {
            for chunk in self.change_part(0, Part::take_chunked_reply).chunks().cloned() {
                write(chunk);
            }
        } else {
            while let Some(chunk) = self.merge_chunk(&mut progress, rng) {
                write(Shared::new(chunk));
            }
        }
        progress.bytes += written;
        self.progress = Some(progress);
        self.recount();
        written > 0
    }

    /// Could `poll_long_reply` have anything to write?
    #[inline]
    pub(crate) fn may_have_long_reply(&self) -> bool {
        self.progress.is_some() || self.part_bytes > COPIED_BYTES_MAX
    }

    pub(in crate::state::proxy) fn handle_chunk(&mut self, number: u64, chunk: Vec<u8>) {
        let at = number.wrapping_sub(self.first_part) as usize;
        if at < self.parts.len() {
            self.change_part(at, |part| {
                let long = part.long.get_or_insert_default();
                long.reply.push(chunk);
                // The rest of the reply may wait for the client to read, which must not hold up any upload.
                long.request_charge = None;
                // A write that has executed is never sent again, so its request can be freed.
                if part.writes {
                    long.request = Chain::default();
                }
            });
            self.awaits_silent_link = false;
            self.recount();
        }
    }

    /// Discards the replies of all requests. If a reply is being streamed over a dedicated link, aborts that reply and
    /// returns the link.
    pub(in crate::state::proxy) fn discard_replies(&mut self) -> Option<u64> {
        for request in &mut self.requests {
            request.is_muted = true;
        }
        let first = self.parts.front()?;
        if !self.is_relaying() {
            return None;
        }
        let (State::Sent(link), Lane::Exclusive) = (first.state, first.lane) else { return None };
        (self.parts[0].state, self.in_flight, self.unsent) = (State::Unsent, self.in_flight - 1, self.unsent + 1);
        self.complete(0, []);
        Some(link)
    }

    /// Whether the part with this `number` is being relayed to the client and has a full window of undelivered reply
    /// bytes, so that it waits only for the client to read.
    pub(in crate::state::proxy) fn is_backed_up(&self, number: u64) -> bool {
        number == self.first_part && self.is_relaying() && self.parts[0].chunked_reply_len() >= WINDOW_BYTES_MAX
    }

    /// Must the oldest request's long replies be copied to be merged?
    pub(in crate::state::proxy) fn copies_reply(&self) -> bool {
        self.requests.front().is_some_and(|request| {
            !request.is_verbatim()
                && self.parts.range(..request.part_count).any(|part| part.chunked_reply_len() > 2 * WINDOW_BYTES_MAX)
        })
    }

    /// Whether the beginning of the first part's reply has already been written to the client.
    pub(super) fn is_relaying(&self) -> bool {
        self.progress.is_some() && self.requests[0].is_verbatim()
    }

    /// Moves a complete reply from its chunks into `Part::bytes`.
    #[inline]
    pub(super) fn join_chunks(&mut self, at: usize) {
        if self.parts[at].chunked_reply_len() > 0 {
            self.change_part(at, |part| part.bytes = part.take_chunked_reply().read(usize::MAX));
        }
    }

    fn has_long_reply(&self) -> bool {
        let Some((request, first)) = self.requests.front().zip(self.parts.front()) else { return false };
        if request.is_verbatim() {
            let is_final = first.options.as_ref().is_none_or(|options| options.stream_wait.is_none());
            return is_final && first.chunked_reply_len() > if self.done_prefix > 0 { 0 } else { WINDOW_BYTES_MAX };
        }
        let done = || self.parts.range(..self.done_prefix.min(request.part_count));
        // Do not start forwarding if a part's reply is an error or the null of an aborted transaction, because such a
        // reply may replace the whole array.
        request.merge.array_len().is_some()
            && done().map(Part::memory_bytes).sum::<usize>() > WINDOW_BYTES_MAX
            && !done().any(|part| frame::is_error(&part.bytes) || frame::is_null(&part.bytes))
    }

    /// Merges the next elements whose parts are complete, and frees each part after its last element.
    fn merge_chunk(&mut self, progress: &mut Progress, rng: &mut Rng) -> Option<Vec<u8>> {
        let mut chunk = Output::default();
        if progress.offsets.is_empty() {
            Reply::new(&mut chunk, self.identity.proto).array(self.requests[0].merge.array_len()?);
        }
        for at in progress.offsets.len()..self.done_prefix.min(self.requests[0].part_count) {
            self.join_chunks(at);
            progress.offsets.push(self.parts[at].bytes.len() - frame::body(&self.parts[at].bytes).len());
        }
        while chunk.len() < COPIED_BYTES_MAX
            && let Some((merge, sources)) = self.requests[0].merge.element(progress.next_element)
            && sources.iter().all(|&at| at < progress.offsets.len())
        {
            let elements: Vec<_> =
                sources.iter().map(|&at| next_element(&self.parts[at], &mut progress.offsets[at])).collect();
            merge.write(&mut Reply::new(&mut chunk, self.identity.proto), rng, &elements);
            for &at in sources {
                let part = &mut self.parts[at];
                if progress.offsets[at] == part.bytes.len() && !frame::is_error(&part.bytes) {
                    self.part_bytes -= part.memory_bytes();
                    part.bytes = Vec::new();
                    progress.offsets[at] = 0;
                    self.part_bytes += part.memory_bytes();
                }
            }
            progress.next_element += 1;
        }
        (!chunk.is_empty()).then(|| chunk.into_vec())
    }
}

/// Returns the next element of a part's reply. If the reply is an error, that error is returned for every element.
fn next_element<'a>(part: &'a Part, offset: &mut usize) -> &'a [u8] {
    debug_assert_eq!(part.state, State::Done, "only replies are merged");
    let rest = &part.bytes[*offset..];
    match Scanner::default().scan(rest) {
        Ok(Some(len)) => {
            *offset += len;
            &rest[..len]
        }
        _ if frame::is_error(&part.bytes) => &part.bytes,
        _ => UNEXPECTED,
    }
}
