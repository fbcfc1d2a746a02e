//! Scans the pending requests of a client that is paused because it does not read its replies. The pause may delay only
//! read commands: a delayed write would be lost if the client disconnected, or would wait in memory for as long as the
//! client keeps sending. Writes are delayed only when the process is at its memory limit (`dispatch::backpressure`).
//!
//! Positions are offsets in the bytes that the client has sent, as counted by `net_input_bytes`.

use super::Node;
use super::request_class::{self, Class};
use crate::dispatch::backpressure;
use crate::state::client::Partial;
use crate::state::{ClientFlags, ClientIndex};

/// The bytes that are examined at a time. A longer request counts as a write.
const WINDOW_BYTES: usize = 256 * 1024;

/// A client with one of these flags needs `look_ahead` after its input has been handled.
pub(super) const EXAMINED: ClientFlags = ClientFlags::OUTPUT_PAUSED.or(ClientFlags::WRITE_WAITS);

impl Node {
    /// Lifts a client's output pause if a write command is pending, and prevents a new pause until that write has
    /// executed. Only the process's memory limit overrides this. Returns whether the pause was lifted.
    #[cold]
    pub(super) fn look_ahead(&mut self, index: ClientIndex) -> bool {
        let Some(client) = self.server.clients.at(index) else { return false };
        let reads_end = client.rare().map_or(0, |rare| rare.reads_end);
        let executed = client.net_input_bytes.saturating_sub(client.query_bytes() as u64);
        if !client.flags.has(ClientFlags::OUTPUT_PAUSED) {
            if executed > reads_end {
                client.flags = client.flags.without(ClientFlags::WRITE_WAITS);
            }
            return false;
        }
        // Redis would have executed the reads, so they must not exceed the query buffer limit. They count as a write.
        let (read_bytes, has_write) = match client.is_near_query_limit(self.server.config.client_query_buffer_limit) {
            true => (client.query_bytes() - 1, true),
            false => self.skip_reads(index, reads_end.saturating_sub(executed) as usize),
        };
        let Some(client) = self.server.clients.at(index) else { return false };
        client.rare_mut().reads_end = executed + read_bytes as u64;
        if !has_write {
            client.flags = client.flags.without(ClientFlags::WRITE_WAITS);
            self.server.stats.client_output_pauses += u64::from(read_bytes > 0 && reads_end <= executed);
            return false;
        }
        client.flags = client.flags.or(ClientFlags::WRITE_WAITS);
        self.server.clients.resume_output(index);
        !backpressure::pause_if_backlogged(&mut self.server, index)
    }

    /// Advances an offset in the unexecuted input past all complete read commands. Also returns whether a write follows
    /// them.
    fn skip_reads(&mut self, index: ClientIndex, mut offset: usize) -> (usize, bool) {
        let Some(partial) = self.server.clients.get_at(index).and_then(|client| client.partial.as_deref()) else {
            return (0, false);
        };
        if partial.big.is_some() || !partial.bigs.is_empty() {
            return (0, true);
        }
        loop {
            let window = copy_window(partial, offset);
            let mut rest = &window[..];
            while let Some((class, length)) =
                request_class::parse_first(&self.server, &mut self.scheduler.parser, index, rest)
            {
                if !class.is_discardable() && class != Class::ReadOnlyScript {
                    return (offset, true);
                }
                offset += length;
                rest = &rest[length..];
            }
            if window.len() < WINDOW_BYTES || rest.len() == WINDOW_BYTES {
                return (offset, rest.len() == WINDOW_BYTES);
            }
        }
    }
}

fn copy_window(partial: &Partial, mut offset: usize) -> Vec<u8> {
    let mut window = Vec::new();
    for chunk in [&partial.buf[partial.done..]].into_iter().chain(partial.backlog.iter().map(Vec::as_slice)) {
        let rest = chunk.get(offset..).unwrap_or_default();
        window.extend_from_slice(&rest[..rest.len().min(WINDOW_BYTES - window.len())]);
        offset = offset.saturating_sub(chunk.len());
    }
    window
}
