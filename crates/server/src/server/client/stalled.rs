//! Detects clients that have stopped reading. The size of the unsent output does not show this, because one large reply
//! or a burst of messages creates a backlog even for the fastest reader.

use std::collections::BTreeMap;

use super::{Client, ClientFlags, ClientId, Clients};

/// A client counts as stalled after one second's worth of cron runs without progress, and at least this many runs.
/// Stalls are measured in cron runs rather than time, because a client cannot read while a slow command blocks the
/// server.
const RUNS_MIN: u32 = 3;

/// For each client with unsent output: the bytes sent to it so far, and the cron runs left until it counts as stalled.
#[derive(Debug, Default)]
pub(crate) struct StalledClients(BTreeMap<ClientId, (u64, u32)>);

impl StalledClients {
    pub(crate) fn cron(&mut self, clients: &Clients, hz: u32) {
        let backlogged = clients.iter().filter(|client| client.sendable() > 0 && !client.flags.has(ClientFlags::PEER));
        let runs_left = |client: &Client| match self.0.get(&client.id) {
            Some(&(bytes, runs)) if bytes == client.net_output_bytes => runs.saturating_sub(1),
            _ => hz.max(RUNS_MIN),
        };
        self.0 = backlogged.map(|client| (client.id, (client.net_output_bytes, runs_left(client)))).collect();
    }

    pub(crate) fn contains(&self, client: &Client) -> bool {
        self.0.get(&client.id) == Some(&(client.net_output_bytes, 0))
    }

    pub(crate) fn iter<'a>(&self, clients: &'a Clients) -> impl Iterator<Item = &'a Client> {
        let stalled = self.0.iter().filter(|(_, (_, runs))| *runs == 0);
        stalled.filter_map(|(&id, _)| clients.get(id)).filter(|client| self.contains(client))
    }
}
