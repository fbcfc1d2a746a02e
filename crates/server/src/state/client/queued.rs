//! Socket reads of a client that are waiting in the overload scheduler. Each read keeps its position in the global
//! arrival order, so that a later write command on this connection cannot overtake an earlier one on another
//! connection.

use std::collections::VecDeque;

use super::{Client, ClientFlags};
use crate::state::overload::{Arrival, Lane, Ticket};
use crate::storage::alloc::good_size;

/// A query buffer longer than this is not examined, because that would take too long.
const EXAMINED_BYTES_MAX: usize = 128 * 1024;

/// `ClientFlags::QUEUED` is set while `reads` is not empty.
#[derive(Debug, Default)]
pub struct Queued {
    pub reads: VecDeque<QueuedRead>,
    pub ticket: Option<Ticket>,
    /// When the read that is being executed arrived.
    pub executing: Option<Arrival>,
    bytes: usize,
    /// The memory of the read that is being executed.
    pub(super) executing_bytes: usize,
}

#[derive(Debug)]
pub struct QueuedRead {
    pub bytes: Box<[u8]>,
    pub arrival: Arrival,
    pub lane: Lane,
    /// Whether the read is known to end at a request boundary.
    pub is_aligned: bool,
}

impl Queued {
    pub fn push(&mut self, read: QueuedRead) {
        self.bytes += read.memory_bytes();
        self.reads.push_back(read);
    }
}

impl QueuedRead {
    pub fn memory_bytes(&self) -> usize {
        good_size(self.bytes.len()) + 2 * size_of::<QueuedRead>()
    }
}

impl Client {
    pub fn ticket(&self) -> Option<Ticket> {
        self.queued.as_ref()?.ticket
    }

    /// The memory of the queued reads.
    #[inline]
    pub fn queued_bytes(&self) -> usize {
        self.queued.as_ref().map_or(0, |queued| queued.bytes)
    }

    /// Takes the oldest queued read for execution. It counts as the client's input until the next call, or until
    /// `finish_queued_read`.
    pub fn pop_queued(&mut self) -> Option<Box<[u8]>> {
        let queued = self.queued.as_mut()?;
        let read = queued.reads.pop_front()?;
        queued.bytes -= read.memory_bytes();
        queued.executing = Some(read.arrival);
        queued.executing_bytes = good_size(read.bytes.len());
        if queued.reads.is_empty() {
            self.flags = self.flags.without(ClientFlags::QUEUED);
        }
        Some(read.bytes)
    }

    /// Records that the result of `pop_queued` has been dropped.
    #[inline]
    pub fn finish_queued_read(&mut self) {
        if let Some(queued) = &mut self.queued {
            queued.executing_bytes = 0;
        }
    }

    /// A copy of all input that has not been executed. None if the input is too long to examine (`EXAMINED_BYTES_MAX`),
    /// or has long arguments.
    pub fn unexecuted_input(&self) -> Option<Vec<u8>> {
        let mut input = Vec::new();
        if let Some(partial) = &self.partial {
            let is_plain = partial.big.is_none() && partial.bigs.is_empty() && partial.backlog.is_empty();
            input.extend_from_slice(
                Some(&partial.buf[partial.done..]).filter(|rest| is_plain && rest.len() <= EXAMINED_BYTES_MAX)?,
            );
        }
        for read in self.queued.iter().flat_map(|queued| &queued.reads) {
            input.extend_from_slice(&read.bytes);
        }
        Some(input)
    }
}
