//! An I/O thread's state for one client's output: the bytes not yet written to the socket, and the progress not yet
//! reported to the main thread.

use std::io::{ErrorKind, IoSlice};
use std::ops::Range;

use smallvec::SmallVec;

use crate::base::{Account, Charge};
use crate::net::clients::REMAINDER_MAX;
use crate::net::connection::Socket;
use crate::net::{SLICES, WRITTEN_PER_TURN};
use crate::resp::output::{Chunk, Detached};
use crate::state::client::UNREPORTED_BYTES_MAX;
use crate::storage::alloc;

#[derive(Default)]
pub(super) struct Unsent {
    /// The unwritten chunks. Their size is bounded by the main thread's output window.
    queue: Vec<Chunk>,
    /// For the allocation of `queue` itself. Each chunk carries the charge for its bytes.
    queue_charge: Option<Charge>,
    unreported_bytes: usize,
    is_report_requested: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Written {
    All,
    /// Output remains, because the per-turn write limit was reached.
    Partly,
    /// The socket is full.
    Blocked,
    Failed,
}

impl Unsent {
    /// Writes the chunks in `range` of `output`, and queues what remains unwritten. Returns None, without writing, if
    /// earlier output is still queued.
    pub(super) fn write_new(
        &mut self,
        socket: &mut Socket,
        output: &mut Detached,
        range: Range<u32>,
    ) -> Option<Written> {
        let Detached { copied, chunks, ledger } = output;
        let chunks = &mut chunks[range.start as usize..range.end as usize];
        let written = self.queue.is_empty().then(|| write(socket, chunks, copied, &mut self.unreported_bytes));
        self.queue.extend(chunks.iter_mut().filter(|chunk| !chunk.is_empty()).map(|chunk| chunk.take(copied, ledger)));
        if !self.queue.is_empty() {
            let charge = self.queue_charge.get_or_insert_with(|| ledger.charge(Account::ClientOutput, 0));
            charge.set(alloc::good_size(self.queue.capacity() * size_of::<Chunk>()));
        }
        written
    }

    pub(super) fn write_queued(&mut self, socket: &mut Socket) -> Written {
        let written = write(socket, &mut self.queue, &[], &mut self.unreported_bytes);
        self.queue.retain(|chunk| !chunk.is_empty());
        if self.queue.is_empty() {
            self.queue = Vec::new();
            self.queue_charge = None;
        }
        written
    }

    pub(super) fn request_report(&mut self) {
        self.is_report_requested = true;
    }

    /// Returns true once for each call of `request_report`, as soon as all output has been written.
    pub(super) fn take_requested_report(&mut self, socket: &Socket) -> bool {
        self.queue.is_empty() && !socket.wants_write() && std::mem::take(&mut self.is_report_requested)
    }

    pub(super) fn is_report_due(&self) -> bool {
        self.unreported_bytes > UNREPORTED_BYTES_MAX
    }

    /// The bytes written since the last call. While a TLS session still buffers records, the last byte counts as unwritten,
    /// so that the main thread keeps the connection open.
    pub(super) fn take_unreported(&mut self, socket: &Socket) -> usize {
        let reported = self.unreported_bytes.saturating_sub(usize::from(socket.wants_write()));
        self.unreported_bytes -= reported;
        reported
    }
}

/// Writes `chunks` up to the per-turn limit, advances them past the written bytes, and adds the number of those bytes
/// to `total`.
fn write(socket: &mut Socket, mut chunks: &mut [Chunk], copied: &[u8], total: &mut usize) -> Written {
    let mut budget = WRITTEN_PER_TURN + REMAINDER_MAX;
    loop {
        let done = chunks.iter().take_while(|chunk| chunk.is_empty()).count();
        chunks = &mut chunks[done..];
        let mut offered = 0;
        let result = if chunks.is_empty() {
            socket.flush().map(|()| 0)
        } else if budget == 0 {
            return Written::Partly;
        } else {
            let slices = chunks.iter().take(SLICES).map(|chunk| {
                let bytes = chunk.bytes(copied);
                let count = bytes.len().min(budget - offered);
                offered += count;
                IoSlice::new(&bytes[..count])
            });
            let slices: SmallVec<IoSlice<'_>, SLICES> = slices.collect();
            socket.write_replies(&slices, offered, |index| chunks[index].blob())
        };
        match result {
            Ok(_) if chunks.is_empty() => return Written::All,
            Ok(count) => {
                chunks.iter_mut().take(SLICES).fold(count, |left, chunk| chunk.advance(left));
                *total += count;
                budget -= count;
                if count == 0 || count < offered && socket.is_blocked() {
                    return Written::Blocked;
                }
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => return Written::Blocked,
            Err(error) if error.kind() == ErrorKind::Interrupted => {}
            Err(_) => return Written::Failed,
        }
    }
}
