//! Detects clients that have stopped reading. The size of the unsent output does not show this, because one large reply
//! or a burst of messages creates a backlog even for the fastest reader.

use super::{Client, ClientFlags, ClientId, Clients};

/// A client counts as stalled after one second's worth of cron runs without progress, and at least this many runs.
/// Stalls are measured in cron runs rather than time, because a client cannot read while a slow command blocks the
/// server.
const RUNS_MIN: u32 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReadProgress {
    /// The bytes that had been sent to the client in the last run of cron.
    sent_bytes: u64,
    /// The cron runs without progress that are left until the client counts as stalled.
    runs_left: u32,
}

impl Clients {
    /// Records the progress of the clients that have unsent output. Called by cron.
    pub(crate) fn watch_readers(&mut self, hz: u32) {
        self.watches_readers = true;
        for client in self.by_index.iter_mut().flatten() {
            let before = read_progress(client);
            let has_backlog = client.sendable() > 0 && !client.flags.has(ClientFlags::PEER);
            let after = has_backlog.then(|| {
                let unchanged = before.filter(|before| before.sent_bytes == client.net_output_bytes);
                let runs_left = unchanged.map_or(hz.max(RUNS_MIN), |before| before.runs_left.saturating_sub(1));
                ReadProgress { sent_bytes: client.net_output_bytes, runs_left }
            });
            if after != before {
                client.rare_mut().read_progress = after;
            }
        }
    }

    /// Discards what `watch_readers` has recorded.
    pub(crate) fn forget_readers(&mut self) {
        if !std::mem::take(&mut self.watches_readers) {
            return;
        }
        for client in self.by_index.iter_mut().flatten() {
            if let Some(rare) = &mut client.rare {
                rare.read_progress = None;
            }
        }
    }

    pub(crate) fn is_stalled(&self, id: ClientId) -> bool {
        self.get(id).is_some_and(is_stalled)
    }

    pub(crate) fn stalled(&self) -> impl Iterator<Item = &Client> {
        let watched = if self.watches_readers { &self.by_index[..] } else { &[] };
        watched.iter().filter_map(Option::as_deref).filter(|client| is_stalled(client))
    }
}

fn read_progress(client: &Client) -> Option<ReadProgress> {
    client.rare()?.read_progress
}

fn is_stalled(client: &Client) -> bool {
    read_progress(client) == Some(ReadProgress { sent_bytes: client.net_output_bytes, runs_left: 0 })
}
