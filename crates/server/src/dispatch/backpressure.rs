//! Backpressure: a client that does not read its replies is paused, and writers are delayed while they lack
//! room, or while a backlog is at its budget. Deliberately absent: when writers wait (`service::memory`), and the search
//! for a write among a paused client's requests (`event_loop::lookahead`).

use crate::base::Account;
use crate::resp::output::spill_excess;
use crate::spec::{CommandInfo, Flags};
use crate::state::client::messages::BACKLOG_MIN;
use crate::state::memory::{BACKLOGGED, Memory};
use crate::state::{Client, ClientFlags, ClientId, ClientIndex, Clients, CommandId, Server};

use super::{gates, script};

/// Buffers and free memory are *small* below `1 / SMALL_DIVISOR` of `working-memory`.
const SMALL_DIVISOR: usize = 8;

/// Pauses the execution of a client's requests if it has many unread replies and the memory account for client output
/// is near its budget. Its socket is still read, because many libraries write a whole pipeline before they read.
/// Returns whether it is paused.
#[cold]
pub fn pause_if_backlogged(server: &mut Server, index: ClientIndex) -> bool {
    server.clients.recount_output(index);
    let must_pause = must_pause(server, index);
    if must_pause {
        server.clients.pause_output(index);
    } else if let Some(client) = server.clients.at(index).filter(|client| client.flags.has(ClientFlags::WRITE_WAITS)) {
        server.memory.has_unbounded_replies = true;
        spill_excess(&mut client.out);
        server.clients.recount_output(index);
    }
    must_pause
}

/// Counts a client's output after some of it was sent, and resumes the client if it no longer has to pause.
pub fn note_output_sent(server: &mut Server, index: ClientIndex) {
    server.clients.recount_output(index);
    let Some(client) = server.clients.at(index).filter(|client| client.flags.has(ClientFlags::OUTPUT_PAUSED)) else {
        return;
    };
    let id = client.id;
    if !must_pause(server, index) {
        server.clients.resume_output(index);
        server.waiters.unblocked.push(id);
    }
}

fn must_pause(server: &Server, index: ClientIndex) -> bool {
    let clients = &server.clients;
    clients.get_at(index).is_some_and(|client| {
        client.usage.unread >= BACKLOG_MIN
            && !client.flags.has(ClientFlags::DETACHED)
            && (!client.flags.has(ClientFlags::WRITE_WAITS) || may_hold_writes(server, client))
            && server.memory_budget().pauses_reader(client.usage.unread, clients.usage().unread, clients.len())
    })
}

/// Whether a client may stay paused for its unread replies although one of its pending requests is a write. At the
/// process's memory limit, further replies would get the client disconnected, and its writes would be lost. Delaying
/// the writes is cheaper, unless the waiting requests themselves take too much memory.
fn may_hold_writes(server: &Server, client: &Client) -> bool {
    client.usage.input < small_bytes(server)
        && !client.is_near_query_limit(server.config.client_query_buffer_limit)
        && lacks_headroom_for_replies(server)
}

fn small_bytes(server: &Server) -> usize {
    server.working_allowance() / SMALL_DIVISOR
}

/// Whether the process's free memory is small, and spilling replies to disk would not free most of their memory.
pub(super) fn lacks_headroom_for_replies(server: &Server) -> bool {
    server.memory.pressure.lacks_headroom_for(small_bytes(server)) && !can_spill(server)
}

/// Would spilling free most of the replies' memory? It cannot free the deleted values that replies share.
fn can_spill(server: &Server) -> bool {
    let owned_bytes = server.clients.usage().replies;
    let retained_bytes = server.memory_usage().bytes_of(Account::ClientOutput) - owned_bytes;
    retained_bytes <= owned_bytes.max(small_bytes(server)) && server.memory.spill.is_available()
}

/// Must this request wait for room, or because it would add to a backlog that is at its budget? If so, marks the client
/// as delayed.
#[cold]
pub(super) fn delays_write(server: &mut Server, index: ClientIndex, id: CommandId, argv: &[&[u8]]) -> bool {
    let info = server.commands.entry(id).info();
    let Some(client) = server.clients.get_at(index) else { return false };
    let waits = |server: &Server, info: &CommandInfo, argv: &[&[u8]]| {
        is_write(server, info, argv)
            && (lacks_room(server, client, info) || adds_to_backlog(server, client, info, argv))
    };
    let must_wait = match info.name {
        "exec" => gates::any_queued(server, index, waits),
        _ => !client.flags.has(ClientFlags::MULTI) && waits(server, info, argv),
    };
    if must_wait {
        delay(server, index);
    }
    must_wait
}

/// Stops reading a client until `resume_writers`.
pub(super) fn delay(server: &mut Server, index: ClientIndex) {
    if let Some(client) = server.clients.at(index)
        && !client.flags.has(ClientFlags::DELAYED)
    {
        client.flags = client.flags.or(ClientFlags::DELAYED);
        server.memory.delayed.push(client.id);
        server.stats.delayed_writes += 1;
    }
}

fn is_write(server: &Server, info: &CommandInfo, argv: &[&[u8]]) -> bool {
    match info.flags.has(Flags::SCRIPT_RUNNER) {
        true => gates::may_replicate(server, info, argv),
        false => info.flags.has(Flags::WRITE),
    }
}

/// Must this write wait for eviction or defragmentation?
fn lacks_room(server: &Server, client: &Client, info: &CommandInfo) -> bool {
    let adds_data = info.flags.has(Flags::DENYOOM.or(Flags::SCRIPT_RUNNER));
    server.memory.awaits_room && (adds_data || follows_waiting_write(server, client))
}

/// A write that adds no data, such as DEL, must still not overtake an earlier write of the same user.
fn follows_waiting_write(server: &Server, client: &Client) -> bool {
    let mut delayed = server.memory.delayed.iter().filter_map(|&id| server.clients.get(id));
    delayed.any(|other| other.user_index == client.user_index)
}

/// Would this write add to a backlog that is at its budget?
fn adds_to_backlog(server: &Server, client: &Client, info: &CommandInfo, argv: &[&[u8]]) -> bool {
    if !BACKLOGGED.into_iter().any(|account| server.memory.is_delayed_by(account)) {
        return false;
    }
    let db = client.db;
    let is_script = info.flags.has(Flags::SCRIPT_RUNNER);
    let found = info.find_keys(argv).unwrap_or_default();
    let keys = || found.iter().filter_map(|(at, _)| argv.get(*at));
    let memory = &server.memory;
    if found.is_empty() || memory.is_delayed_by(Account::Aof) {
        return true;
    }
    let is_migrating = |slot| server.slot_moves.exports.values().any(|export| export.about.slots.has(slot));
    if memory.is_delayed_by(Account::SlotMigration) && keys().any(|key| is_migrating(server.keyspace.slot_in(db, key)))
    {
        return true;
    }
    // A write to a key that the snapshot has already captured adds nothing to the snapshot's backlog. It may still have
    // to wait, because the data that it adds may evict keys that are not captured yet.
    let may_evict = || {
        let adds_data = script::admission_flags(&server.scripting, info, argv).has(Flags::DENYOOM);
        (adds_data || follows_waiting_write(server, client)) && server.memory_budget().is_exhausted(Account::Snapshots)
    };
    memory.is_delayed_by(Account::Snapshots)
        && (is_script || !keys().all(|key| server.keyspace.is_captured(db, key)) || may_evict())
}

/// Lets the delayed writers try again.
pub(crate) fn resume_writers(clients: &mut Clients, memory: &mut Memory, unblocked: &mut Vec<ClientId>) {
    for id in std::mem::take(&mut memory.delayed) {
        if let Some(client) = clients.get_mut(id) {
            client.flags = client.flags.without(ClientFlags::DELAYED.or(ClientFlags::PAUSED));
            unblocked.push(id);
        }
    }
}

/// Whether a paused client's output must wait until the next turn has measured the kernel's socket buffers, which could
/// otherwise exhaust the container's memory. `sent_before` is `total_net_output_bytes` before this turn's writes.
#[inline]
pub fn defers_send(server: &Server, index: ClientIndex, sent_before: u64) -> bool {
    let sent = server.stats.total_net_output_bytes;
    sent > server.memory.probe_above_sent
        && sent - sent_before > crate::time_share::stretch(server) << 20
        && server.clients.get_at(index).is_some_and(|client| client.flags.has(ClientFlags::OUTPUT_PAUSED))
}
