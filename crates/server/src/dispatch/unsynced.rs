//! Replies that reveal a write which is not durable yet. They are held until the commit step releases them.

use std::collections::BTreeSet;

use crate::base::{CommitEpoch, log};
use crate::replication::sync_replication::Rule;
use crate::resp::output::Mark;
use crate::state::{Action, Client, ClientId, ClientIndex, Clients, Server};

use super::{gates, write_error};

/// A reply that is in its client's output, but may not be sent yet.
#[derive(Clone, Copy)]
pub(crate) struct Draft {
    /// The offset in the output at which the reply begins.
    pub(crate) position: u64,
    /// A mark at the start of the reply, if an error may replace the reply.
    pub(crate) mark: Option<Mark>,
    /// Whether the command changed any data, including by deleting an expired key.
    pub(crate) has_changed: bool,
}

/// What a client can learn from a reply, or from the absence of a reply.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Reveals {
    Nothing,
    /// The state of the keys that the command has read.
    Reads,
    /// The command's own write.
    Write,
}

/// Completes a command's reply, immediate or deferred. Redirections, MIGRATE's reply and pushed messages call
/// `Server::hold_output` directly; every other reply that can reveal data must pass through here.
///
/// If the reply would wait for a failing disk, an error replaces it. Then `record` counts and propagates the call; its
/// argument says whether the reply was replaced. Last, the reply is held until the writes that it reveals are durable.
#[inline(always)]
pub(crate) fn complete_reply(
    server: &mut Server,
    index: ClientIndex,
    draft: Draft,
    record: impl FnOnce(&mut Server, bool) -> Reveals,
) {
    let is_refused = server.keyspace.unsynced.is_active()
        && draft.mark.is_some_and(|mark| refuse_unsynced(server, index, mark, draft.has_changed));
    let reveals = record(server, is_refused);
    if server.keyspace.unsynced.is_active() && !is_refused && reveals != Reveals::Nothing {
        let seen = server.keyspace.unsynced.take_seen();
        if let Some(epoch) = awaited_epoch(server, reveals, seen) {
            server.hold_output(index, draft.position, epoch);
        }
    }
}

/// The epoch that must be durable before a reply is sent. `seen` is the newest unreleased epoch among the keys that the
/// command looked up, or among all keys if it reads without naming any (`Unsynced::see_all`). Commands about the
/// server, such as INFO and CONFIG, depend on no epoch, because their key counts are only metrics.
#[inline(never)]
fn awaited_epoch(server: &Server, reveals: Reveals, seen: CommitEpoch) -> Option<CommitEpoch> {
    let epoch = match reveals {
        Reveals::Write if server.keeps(Rule::HoldWrites) => server.propagation.epoch(),
        Reveals::Reads if server.keeps(Rule::HoldReads) => seen,
        _ => CommitEpoch::NONE,
    };
    (epoch > CommitEpoch::NONE).then_some(epoch)
}

/// Replaces the reply at `mark` with an error if it would have to wait for an AOF that cannot be written or fsynced,
/// because that wait has no bound. Returns whether the reply was replaced. `changed` is true if the command itself
/// changed data, for example by deleting an expired key.
#[cold]
fn refuse_unsynced(server: &mut Server, index: ClientIndex, mark: Mark, changed: bool) -> bool {
    let seen = server.keyspace.unsynced.seen();
    let aof = &server.persistence.aof;
    let waits = aof.holds_replies
        && (changed || (seen > CommitEpoch::NONE && !aof.is_released(seen, server.propagation.ended_epoch())));
    let Some(error) = gates::append_only_refusal(server) else { return false };
    if !waits {
        return false;
    }
    if let Some(client) = server.clients.at(index) {
        client.out.truncate(mark);
    }
    write_error(server, index, &error.to_string());
    true
}

/// Closes the connections of clients with held replies that depend on writes which may not reach the disk.
pub(crate) fn drop_unacknowledged(server: &mut Server) {
    let is_lost = |client: &Client| {
        client
            .holds
            .iter()
            .any(|&(_, epoch)| !server.persistence.aof.is_released(epoch, server.propagation.ended_epoch()))
    };
    let doomed = doomed_clients(server, is_lost);
    close_held(&mut server.clients, &mut server.waiters.held, &mut server.actions, &doomed);
    for id in doomed {
        log::warning(&format!("Closing client {}: its writes did not reach the disk", server.clients.log_identity(id)));
    }
}

/// Closes the connections of clients whose replies wait for the fsync of an epoch up to `last_epoch`, after which this
/// server was demoted.
pub(crate) fn drop_superseded(server: &mut Server, last_epoch: CommitEpoch) {
    let ended = server.propagation.ended_epoch();
    let is_superseded = |epoch| epoch <= last_epoch && !server.persistence.aof.is_released(epoch, ended);
    let doomed = doomed_clients(server, |client| client.holds.iter().any(|&(_, epoch)| is_superseded(epoch)));
    close_held(&mut server.clients, &mut server.waiters.held, &mut server.actions, &doomed);
    let count = doomed.len();
    if count > 0 {
        log::warning(&format!(
            "Closing {count} client connections without a reply: this master was replaced while they waited for its disk"
        ));
    }
}

/// Closes the connections of clients whose replies wait for the in-sync replicas. Their writes may or may not survive, and an
/// error would make a client repeat them.
pub(crate) fn drop_uncommitted(server: &mut Server, why: &str) {
    let doomed = doomed_clients(server, |client| server.awaits_commit(client));
    close_held(&mut server.clients, &mut server.waiters.held, &mut server.actions, &doomed);
    let mut count = doomed.len();
    // The clients of running searches are affected too, because a search may have read writes that are now lost.
    let searching = server.search.tasks.values().filter_map(|running| running.caller).map(|(client, _)| client);
    let affected: Vec<_> = if server.is_all_committed() { Vec::new() } else { searching.collect() };
    for client in affected {
        count += usize::from(server.clients.get(client).is_some_and(|client| !client.is_gone()));
        server.close_client(client, false);
    }
    if let Some(sync) = server.sync_replication.as_deref_mut()
        && count > 0
    {
        sync.stats.clients_closed += count as u64;
        log::warning(&format!("Closing {count} client connections without a reply: {why}"));
    }
}

/// The clients for which `is_doomed` says that their replies must never be sent. The candidates are the clients with
/// held replies and the client of a parked script.
fn doomed_clients(server: &Server, is_doomed: impl Fn(&Client) -> bool) -> Vec<ClientId> {
    let parked = server.scripting.parked.iter().filter_map(|running| server.clients.get(running.client));
    let held = server.waiters.held.iter().filter_map(|&index| server.clients.get_at(index));
    parked.chain(held).filter(|client| !client.is_gone() && is_doomed(client)).map(|client| client.id).collect()
}

/// Closes clients without sending their held replies.
fn close_held(clients: &mut Clients, held: &mut Vec<ClientIndex>, actions: &mut Vec<Action>, ids: &[ClientId]) {
    for &id in ids {
        clients.close(actions, id, false);
        // If one of the client's commands is running, the call puts the output back afterwards. A hold that is never
        // released keeps that output from being sent.
        if let Some(client) = clients.get_mut(id) {
            client.holds.push_front((0, CommitEpoch::MAX));
        }
    }
    let closed: BTreeSet<ClientIndex> = ids.iter().filter_map(|&id| clients.index_of(id)).collect();
    held.retain(|index| !closed.contains(index));
}
