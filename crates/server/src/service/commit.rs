//! The commit step at the end of each turn: passes the turn's writes to the AOF, the replication log and slot migrations,
//! and releases the replies whose writes have become durable.
//!
//! Each turn that writes is an epoch. A reply that reveals a write is held (`dispatch::unsynced`) until that epoch is
//! fsynced under `appendfsync always`, and until the in-sync replicas have it under `sync-replication`. All other replies
//! are sent at once.

use std::collections::BTreeSet;

use crate::base::log;
use crate::server::client::wake::wake_synced;
use crate::server::propagation::Listeners;
use crate::server::{Client, ClientId, Server};

use super::aof::{self, Postpone, backup};
use super::quorum;
use super::replication::{master, replica};
use super::slot_migration::export;

/// Writes the turn's commands to the file, before the replies are sent.
pub fn write_turn(server: &mut Server) {
    aof::settle(server);
    gather(server);
    // Replies that waited for the last sync are released first, so that they do not wait for the next one.
    release(server);
    aof::flush(server, Postpone::Allowed);
    if !server.replication.replicas.is_empty() || !server.replication.places.is_empty() {
        master::wake_replicas(server);
    }
    if server.quorum.is_some() {
        replica::acknowledge_sync(server);
    }
    backup::seal_after_turn(server);
}

/// Hands the commands of this turn to the log and to what the append-only file gets next.
pub(super) fn gather(server: &mut Server) {
    master::request_acks(server);
    let aof = &mut server.persistence.aof;
    let selected = server.propagation.selected();
    let run = server.propagation.gathered();
    if run.bytes.is_empty() {
        if server.keyspace.unsynced.is_active() {
            server.keyspace.unsynced.forget_fresh();
        }
        return;
    }
    if server.replication.is_active && server.replication.master.is_none() {
        for (listeners, part) in run.parts() {
            if listeners == Listeners::AppendOnlyFile {
                // Commands for the file alone are replaced by empty lines, which a replica ignores. So the offsets of
                // the log stay equal to those of propagation.
                server.replication.log.append(&vec![b'\n'; part.len()]);
            } else {
                server.replication.log.append(part);
            }
        }
    }
    let exported = match server.slot_moves.exports.is_empty() {
        true => Vec::new(),
        false => run.parts_for(Listeners::Replicas).collect::<Vec<_>>().concat(),
    };
    let takes_commands = aof.takes_commands();
    if let Some(writer) = aof.writer.as_mut().filter(|_| takes_commands) {
        let now = server.config.aof_timestamp_enabled.then_some(server.now.unix().seconds());
        let (position, is_stream) = (aof::position(&server.replication, selected), !server.replication.has_diverged);
        if run.is_for_all() {
            writer.gather_at(run.bytes, now, position, is_stream);
        } else {
            // The epoch must end with a sync even if none of its commands is for the file.
            aof.unsynced = true;
            let mut commands = run.parts_for(Listeners::AppendOnlyFile).flatten().copied().collect();
            writer.gather_at(&mut commands, now, position, false);
        }
    }
    server.replication.has_diverged = false;
    server.propagation.clear();
    let replication = &server.replication;
    debug_assert!(
        !replication.is_active
            || replication.master.is_some()
            || replication.offset_of(server.propagation.offset()) == replication.offset(),
        "a master's log has every propagated byte"
    );
    aof.epoch += 1;
    let epoch = aof.epoch;
    server.keyspace.unsynced.end_epoch(epoch);
    quorum::master::note_epoch(server, epoch - 1);
    if !exported.is_empty() {
        export::feed(server, &exported);
    }
}

/// Releases the replies, keys and waiting clients whose writes are safe. The turn's commands must be gathered before:
/// otherwise a reply of the current epoch would seem to depend on no write.
pub(super) fn release(server: &mut Server) {
    if server.keyspace.unsynced.is_active() || !server.held.is_empty() {
        release_replies(server);
    }
    let synced = server.persistence.aof.synced_offset;
    let served = |offset: u64| offset <= synced;
    if server.waiters.fsync.iter().any(|&(offset, _)| served(offset)) {
        let (done, rest): (Vec<_>, Vec<_>) =
            std::mem::take(&mut server.waiters.fsync).into_iter().partition(|&(offset, _)| served(offset));
        server.waiters.fsync = rest;
        done.into_iter().for_each(|(offset, id)| wake_synced(server, offset, id, None));
    }
}

fn release_replies(server: &mut Server) {
    quorum::master::commit(server);
    if quorum::proof::claims_too_much(server) {
        return;
    }
    let aof = &server.persistence.aof;
    let gathered = aof.epoch - 1;
    let on_disk = if aof.holds_replies { aof.released } else { gathered };
    debug_assert!(on_disk <= gathered, "only a finished epoch is on disk");
    let committed =
        server.quorum.as_ref().and_then(|quorum| quorum.committed_epoch).map_or(on_disk, |epoch| epoch.min(on_disk));
    server.keyspace.unsynced.release(committed);
    let mut held = std::mem::take(&mut server.held);
    held.retain(|&place| {
        let Some(client) = server.clients.at(place) else { return false };
        let released = |client: &Client, epoch| if client.is_sync_in(epoch) { committed } else { on_disk };
        // An epoch that wrote nothing depends on the earlier ones.
        while client.holds.front().is_some_and(|&(_, epoch)| epoch.min(gathered) <= released(client, epoch)) {
            client.holds.pop_front();
        }
        if client.sendable() > 0 && !client.pending_write {
            client.pending_write = true;
            server.pending_writes.push(place);
        }
        !client.holds.is_empty()
    });
    server.held = held;
}

/// Closes the connections of clients with held replies that depend on writes which may not reach the disk.
pub(super) fn drop_unacknowledged(server: &mut Server) {
    let is_lost = |server: &Server, client: &Client| {
        client.holds.iter().any(|&(_, epoch)| !server.persistence.aof.is_released(epoch))
    };
    for id in close_held(server, is_lost) {
        log::warning(&format!("Closing client id={}: its writes did not reach the disk", id.0));
    }
}

/// Closes the connections of clients whose replies wait for the in-sync replicas. Their writes may or may not survive, and an
/// error would make a client repeat them.
pub(super) fn drop_uncommitted(server: &mut Server, why: &str) {
    let mut count = close_held(server, Server::awaits_commit).len();
    // A running search may have read writes that are now lost.
    let searching = server.search.tasks.values().filter_map(|running| running.caller).map(|(client, _)| client);
    for client in searching.filter(|_| !server.is_all_committed()).collect::<Vec<_>>() {
        count += usize::from(server.clients.get(client).is_some_and(|client| !client.is_gone()));
        server.close_client(client, false);
    }
    if let Some(quorum) = server.quorum.as_deref_mut().filter(|_| count > 0) {
        quorum.stats.clients_closed += count as u64;
        log::warning(&format!("Closing {count} client connections without a reply: {why}"));
    }
}

/// Closes the clients among those with held replies, and that of a parked script, that must never get their reply.
fn close_held(server: &mut Server, is_doomed: impl Fn(&Server, &Client) -> bool) -> Vec<ClientId> {
    let mut ids: Vec<ClientId> = server.scripting.parked.iter().map(|running| running.client).collect();
    ids.extend(server.held.iter().filter_map(|&place| server.clients.at(place).map(|client| client.id)));
    ids.retain(|&id| server.clients.get(id).is_some_and(|client| !client.is_gone() && is_doomed(server, client)));
    for &id in &ids {
        server.close_client(id, false);
        // The client of a running command gets its output back afterwards.
        server.clients.get_mut(id).into_iter().for_each(|client| client.holds.push_front((0, u64::MAX)));
    }
    let places: BTreeSet<u32> = ids.iter().filter_map(|&id| server.clients.place(id)).collect();
    server.held.retain(|held| !places.contains(held));
    ids
}
