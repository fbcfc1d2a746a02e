//! Frees memory near the process's limit by closing cursors and clients, and by aborting background work.

use super::decision::{ABORTED_MIN, RELEASED_MIN, Relief};
use crate::base::{Account, log};
use crate::resp::output::spilled_bytes;
use crate::service::replication::{ReplicationContext, master};
use crate::service::slot_migration::export;
use crate::service::{PersistenceContext, commit, snapshot};
use crate::state::client::closing::{self, Holder, Shortage};
use crate::state::search::Search;
use crate::state::{Client, ClientFlags, Server};

/// The default maximum of `net.ipv4.tcp_wmem`.
const SEND_BUFFER_MAX: usize = 4 << 20;

/// Closes and aborts what `relief` allows. Returns the bytes of its excess that remain to be freed.
pub(super) fn apply(server: &mut Server, relief: &Relief) -> usize {
    // The kernel reports only the total socket memory. Divide it among the clients with unsent output, because their
    // full send buffers hold most of it.
    let backlogged = server.clients.iter().filter(|client| !client.out.is_empty()).count();
    let send_buffer_bytes = (server.memory.pressure.charges.socket_bytes / backlogged.max(1)).min(SEND_BUFFER_MAX);

    // The clients that an earlier probe of this turn has closed are about to release their memory.
    let closed = server.clients.iter().filter(|client| client.is_gone());
    let excess = relief.excess.saturating_sub(closed.map(|client| held_bytes(client, send_buffer_bytes)).sum());
    if excess == 0 {
        return 0;
    }
    let excess = close_cursors(&mut server.search, excess);
    let stuck = holders(server, send_buffer_bytes, |client| is_stuck(server, client));
    let excess = closing::close_largest(server, stuck, excess, Shortage::ProcessLimit);
    let mut remaining = excess;
    if let Some(bytes_min) = relief.client_bytes_min {
        let mut large = holders(server, send_buffer_bytes, |_| true);
        large.retain(|holder| holder.bytes >= bytes_min);
        remaining = closing::close_largest(server, large, excess, Shortage::ProcessLimit);
    }
    if relief.may_abort && remaining == excess {
        abort_backlogs(server);
    }
    remaining
}

/// Closes search cursors, largest first, to free `excess` bytes. Returns the bytes that remain to be freed.
fn close_cursors(search: &mut Search, mut excess: usize) -> usize {
    while excess > 0
        && let Some((bytes, id)) = search.cursors.iter().map(|(id, cursor)| (cursor.charge.bytes(), *id)).max()
        && bytes >= RELEASED_MIN
    {
        log::warning(&format!("Closing search cursor {id} of {bytes} bytes: the process is near its memory limit"));
        search.cursors.remove(&id);
        excess = excess.saturating_sub(bytes);
    }
    excess
}

/// Whether a client is paused with only reads waiting, and has stopped reading or keeps sending.
fn is_stuck(server: &Server, client: &Client) -> bool {
    client.flags.of(ClientFlags::OUTPUT_PAUSED.or(ClientFlags::WRITE_WAITS)) == ClientFlags::OUTPUT_PAUSED
        && (server.clients.is_stalled(client.id) || client.usage.input > server.working_allowance())
}

/// The chosen clients, as far as they may be closed. `send_buffer_bytes` count for each one with unsent output.
fn holders(server: &Server, send_buffer_bytes: usize, is_chosen: impl Fn(&Client) -> bool) -> Vec<Holder> {
    let spared = ClientFlags::PEER.or(ClientFlags::NO_EVICT);
    let clients = server.clients.iter().filter(|client| !client.is_gone() && !client.flags.has(spared));
    let chosen = clients.filter(|client| is_chosen(client));
    chosen.map(|client| Holder { bytes: held_bytes(client, send_buffer_bytes), id: client.id }).collect()
}

/// The memory of a client's unexecuted input and unsent output.
fn held_bytes(client: &Client, send_buffer_bytes: usize) -> usize {
    let output = (client.out.len() - spilled_bytes(&client.out)).max(client.out.owned_bytes());
    let socket_bytes = if client.out.is_empty() { 0 } else { send_buffer_bytes };
    client.usage.input + output + client.detached_bytes() + socket_bytes
}

/// Aborts one kind of background work that holds much memory, a snapshot last.
fn abort_backlogs(server: &mut Server) {
    let usage = server.memory_usage();
    if server.replication.excess_bytes(&server.config) >= ABORTED_MIN {
        master::release_log(&mut ReplicationContext::of(server));
    } else if usage.bytes_of(Account::SlotMigration) >= ABORTED_MIN
        && server.slot_moves.exports.values().any(|export| export.paused_at.is_none())
    {
        export::abort_for_memory(server);
    } else if usage.bytes_of(Account::Snapshots) >= ABORTED_MIN {
        let event = snapshot::abort_for_memory(&mut PersistenceContext::of(server));
        commit::route(server, event);
    }
}
