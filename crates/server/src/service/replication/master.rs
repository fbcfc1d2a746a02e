//! The master's side: partial resyncs, feeding snapshots and the stream, pings and acknowledgements.

mod shared_snapshot;

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;

use smallvec::SmallVec;

use crate::base::account::Account;
use crate::base::commit::ReplOffset;
use crate::base::disk::reason;
use crate::base::host::Host;
use crate::base::log;
use crate::base::time::MonoTime;
use crate::prelude::*;
use crate::replication::Replication;
use crate::replication::replicas::{Channel, Replica, SnapshotTransfer, Stage};
use crate::replication::retention::Absent;
use crate::replication::spool::Sharing;
use crate::replication::temp_file::DiskQueue;
use crate::server::client::wake::unblock_client;
use crate::server::sync_replication::SyncReplication;
use crate::server::{Action, ClientFlags, ClientId, ClientIndex, Clients, Server};
use crate::service::replication::ReplicationContext;

use super::{dual_channel, older_replicas, retention, spill};
use crate::service::epoch::{ASK_BYTES, GETACK};
use crate::service::event::Event;
use crate::service::{aof, history, snapshot, sync_replication};

pub use crate::service::history::activate;
use shared_snapshot::abort_unused_snapshot;
pub(crate) use shared_snapshot::snapshot_ended;
pub use shared_snapshot::{begin_snapshot, drop_snapshot, share};

/// Bytes added to a replica's output buffer at a time: about as much as one turn writes to a client.
const FED_MAX: usize = 256 * 1024;
/// Bounds on the log bytes kept in memory beyond the backlog. The memory budget determines the actual limit within
/// these bounds.
const EXCESS_MIN: usize = 2 << 20;
const EXCESS_MAX: usize = 24 << 20;
/// If the log exceeds its memory limit by this many bytes, a turn waits for the disk, for at most `DISK_WAIT_US`
/// microseconds.
const BEHIND_MAX: usize = 16 << 20;
const DISK_WAIT_US: u64 = 500;
/// Maximum bytes kept in memory beyond `EXCESS_MAX` while the disk cannot keep up.
const STUCK_MAX: usize = 256 << 20;
const SECOND_US: u64 = 1_000_000;

pub(crate) fn name_of(replication: &Replication, clients: &Clients, client: u64) -> String {
    let host = clients.get(ClientId(client)).map_or("", |client| client.addr.rsplit_once(':').map_or("", |at| at.0));
    let port = replication.replicas.get(client).map_or(0, |replica| replica.port);
    format!("{host}:{port}")
}

/// PSYNC: the client at `index` resumes after `offset` of the history `replid`, or gets a full sync. Returns the reply
/// to send now, after which the caller routes `Event::ReplicaOnline`.
pub fn begin_stream(
    server: &mut Server,
    index: ClientIndex,
    replid: &str,
    offset: Option<ReplOffset>,
) -> Option<String> {
    let client = server.clients.at(index)?.id.0;
    let now = server.now.mono;
    activate(server);
    // The log offset must include this turn's writes.
    aof::write_now(server);
    older_replicas::admit(server, client);
    // The log beyond the backlog is guaranteed only to replicas for which it was retained.
    let backlog = server.config.repl_backlog_size as u64;
    let replication = &mut server.replication;
    replication.trim(backlog);
    let check_resumption = |offset| {
        replication.continue_from(replid, offset)?;
        older_replicas::check_partial_resync(replication, client, offset)
    };
    let wanted = offset.map(|offset| (offset, check_resumption(offset)));
    let name = name_of(&server.replication, &server.clients, client);
    log::notice(&format!("Replica {name} asks for synchronization"));
    let replication = &mut server.replication;
    let replica = replication.replicas.of(client, now);
    replica.ack_at = now;
    let joins = replica.joins.take();
    if joins.is_none() && replica.channel == Channel::Stream {
        replica.channel = Channel::Both;
    }
    let answer = match wanted {
        Some((offset, Ok(()))) => {
            assert!(offset <= replication.log.end(), "a replica resumes within the log");
            replica.stage = if joins.is_some() { Stage::Parallel } else { Stage::Online };
            replica.cursor = offset;
            replica.joined_at = offset;
            replica.ack_offset = if joins.is_some() { ReplOffset::ZERO } else { offset };
            replication.syncs[1] += 1;
            let backlog = replication.log.end() - offset;
            log::notice(&format!(
                "Partial resynchronization request from {name} accepted. Sending {backlog} bytes of backlog starting from \
                 offset {}.",
                offset + 1
            ));
            let has_psync2 = replication.replicas.of(client, now).capa_psync2;
            Some(if has_psync2 { format!("CONTINUE {}", replication.replid) } else { "CONTINUE".to_owned() })
        }
        refused => {
            if let Some((_, Err(why))) = refused {
                log::notice(&why);
                replication.syncs[2] += 1;
            }
            begin_full_sync(&mut ReplicationContext::of(server), client, &name)
        }
    };
    let replication = &mut server.replication;
    replication.places.give_up(&Absent::Replica(name));
    joins.map(|snapshot| replication.places.give_up(&Absent::Snapshot(snapshot)));
    if replication.replicas.get(client).is_some_and(Replica::is_attached) {
        attach(&mut ReplicationContext::of(server), index);
    }
    if answer.is_some() {
        sync_replication::master::note_replica(server.sync_replication.as_deref_mut());
    }
    answer
}

/// Starts a full sync for a replica that cannot resume from the log. Returns the reply to send now.
fn begin_full_sync(cx: &mut ReplicationContext<'_>, client: u64, name: &str) -> Option<String> {
    let offered = dual_channel::offer(cx, client);
    if offered.is_none() {
        log::notice(&format!("Full resync requested by replica {name}"));
        await_snapshot(cx, client);
    }
    offered
}

/// SYNC: the client at `index` gets a snapshot, and then the stream.
pub fn begin_old_sync(server: &mut Server, index: ClientIndex) {
    let Some(client) = server.clients.at(index).map(|client| client.id.0) else { return };
    activate(server);
    await_snapshot(&mut ReplicationContext::of(server), client);
    server.replication.replicas.of(client, server.now.mono).uses_sync = true;
    older_replicas::admit(server, client);
    attach(&mut ReplicationContext::of(server), index);
}

fn await_snapshot(cx: &mut ReplicationContext<'_>, client: u64) {
    cx.replication.syncs[0] += 1;
    if cx.sharing.is_some() {
        log::notice("Current BGSAVE has socket target. Waiting for next BGSAVE for SYNC");
    }
    let replica = cx.replication.replicas.of(client, cx.now.mono);
    replica.stage = Stage::Waiting;
    replica.ack_at = cx.now.mono;
}

fn attach(cx: &mut ReplicationContext<'_>, index: ClientIndex) {
    cx.replication.alone_since = None;
    cx.replication.ask_at = cx.replication.log.end() + ASK_BYTES;
    if let Some(client) = cx.clients.at(index) {
        client.flags = client.flags.or(ClientFlags::REPLICA);
        client.name.clear();
    }
    wake(cx.clients, cx.pending_writes, index);
}

/// Schedules a write to the client at `index` at the end of the turn.
fn wake(clients: &mut Clients, pending_writes: &mut Vec<ClientIndex>, index: ClientIndex) {
    if let Some(client) = clients.at(index)
        && !client.pending_write
    {
        client.pending_write = true;
        pending_writes.push(index);
    }
}

/// Handles the disconnection of a client that may be a replica.
#[must_use]
pub fn forget(cx: &mut ReplicationContext<'_>, client: ClientId) -> Option<Event> {
    if cx.replication.replicas.is_empty() {
        return None;
    }
    let name = name_of(cx.replication, cx.clients, client.0);
    let replica = cx.replication.replicas.remove(client.0).filter(Replica::is_attached)?;
    super::in_sync::report(cx, &replica.node_id);
    if let Some(ack_link) = replica.ack_link {
        cx.clients.close(cx.actions, ClientId(ack_link), false);
    }
    dual_channel::handle_disconnect(cx, client.0, &replica);
    retention::retain_log_for(cx, name.clone(), &replica);
    log::notice(&format!("Connection with replica {name} lost."));
    if cx.replication.replicas.attached().next().is_none() {
        cx.replication.alone_since = Some(cx.now.mono);
    }
    // Free the part of the log that only this replica needed.
    let backlog = cx.config.repl_backlog_size as u64;
    cx.replication.trim(backlog);
    abort_unused_snapshot(cx);
    Some(Event::Replicated)
}

/// Disconnects all replicas. They reconnect and request a resync.
pub fn disconnect_all(cx: &mut ReplicationContext<'_>) {
    let clients: Vec<u64> = cx.replication.replicas.attached().map(|(client, _)| client).collect();
    for client in clients {
        cx.clients.close(cx.actions, ClientId(client), false);
    }
}

/// Flushes pending writes to the log, and requests acknowledgements if the log has grown since the last such request.
///
/// A Redis replica replies with the offset before the GETACK, and reports the end of the log up to a second later.
/// GETACK is therefore sent twice in one message: the reply to the second covers the first.
pub(crate) fn request_final_acks(server: &mut Server) {
    if server.scripting.parked.is_some() {
        // Defer the request, because the parked script's changes so far must not be propagated without its remaining
        // ones.
        server.replication.wants_ack = true;
        return;
    }
    aof::write_now(server);
    if server.replication.offset() == server.replication.last_question.end {
        return;
    }
    let mut begin = ReplOffset::ZERO;
    for _ in 0..2 {
        begin = server.replication.offset();
        server.propagation.tell_replicas(&GETACK);
        aof::write_now(server);
    }
    server.replication.last_question = begin..server.replication.offset();
}

/// The queue for I/O on temporary files. Its thread is spawned on first use.
///
/// # Errors
/// If the thread cannot be spawned.
pub(crate) fn disk_queue(replication: &mut Replication, host: &mut dyn Host) -> io::Result<Arc<DiskQueue>> {
    if let Some(queue) = &replication.disk_queue {
        return Ok(queue.clone());
    }
    let (queue, worker) = DiskQueue::with_budget(host.wake(), replication.disk_budget().clone());
    host.spawn("replica-disk", Box::new(worker))?;
    Ok(replication.disk_queue.insert(queue).clone())
}

/// Returns the log's memory limit if the log exceeds it and spilling to disk is due.
fn exceeded_memory_max(server: &Server) -> Option<usize> {
    let backlog = server.config.repl_backlog_size as usize;
    let bytes = server.replication.log.memory_bytes();
    if bytes <= backlog + EXCESS_MIN || server.now.mono < server.replication.spill_again_at {
        return None;
    }
    let budget = server.memory_budget();
    let others = budget.usage.bytes_of(Account::Replication).saturating_sub(bytes - backlog);
    let memory_max =
        backlog + budget.limit_for(Account::Replication).saturating_sub(others).clamp(EXCESS_MIN, EXCESS_MAX);
    (bytes > memory_max).then_some(memory_max)
}

/// Spills the part of the log that is kept for slow replicas to disk.
fn spill(cx: &mut ReplicationContext<'_>, memory_max: usize) {
    let disk = cx.host.disk();
    let path = disk.absolute(Path::new(&format!("temp-{}.replication.log", cx.identity.process_id)));
    let result = disk_queue(cx.replication, cx.host)
        .and_then(|queue| cx.replication.log.spill(memory_max, &queue, &disk, &path));
    if result.is_ok() && cx.replication.log.memory_bytes() > memory_max + BEHIND_MAX {
        cx.host.wait_for_jobs_at_most(DISK_WAIT_US);
    }
    // While spilled replies are being deleted to free the disk, the next turn simply tries again.
    if let Err(error) = result
        && !cx.replication.disk_budget().is_claimed()
    {
        log::warning(&format!(
            "Cannot buffer the replication stream on disk for lagging replicas; keeping it in memory: {}",
            reason(&error)
        ));
        cx.replication.spill_again_at = cx.now.mono.plus_us(SECOND_US);
        let kept_from = cx.replication.log.end().saturating_sub(memory_max as u64);
        spill::forget_lost_replicas(cx.replication, kept_from);
    }
}

/// Schedules a write to every replica that has data pending, and disconnects those that cannot apply their data.
pub fn wake_replicas(server: &mut Server) {
    older_replicas::disconnect_before_write(server);
    server.replication.trim(server.config.repl_backlog_size as u64);
    if let Some(memory_max) = exceeded_memory_max(server) {
        spill(&mut ReplicationContext::of(server), memory_max);
    }
    let end = server.replication.log.end();
    let asks = server.replication.master.is_none();
    let has_more = |replica: &Replica| match replica.stage {
        Stage::Online | Stage::Parallel => replica.cursor < end.min(replica.window_end(asks)),
        Stage::Snapshot(_) => true,
        _ => false,
    };
    let found = server.replication.replicas.iter().filter(|(_, replica)| has_more(replica)).map(|(client, _)| client);
    for client in found.collect::<Vec<_>>() {
        if let Some(index) = server.clients.index_of(ClientId(client)) {
            wake(&mut server.clients, &mut server.pending_writes, index);
        }
    }
}

/// Passes a replica's stream from the log to `write`, without a copy into its output buffer. Returns the bytes offered
/// and the result, or None if the next data must come from `feed`.
///
/// Each call offers all bytes logged since the last one, and `FED_MAX` more. With a fixed amount per turn, the replica
/// would fall behind writers of large values.
pub fn send_stream(
    replication: &mut Replication,
    client: &crate::server::Client,
    write: impl FnOnce(&mut [IoSlice<'_>]) -> io::Result<usize>,
) -> Option<(usize, io::Result<usize>)> {
    const SLICES_MAX: usize = 64;
    let log = &replication.log;
    let asks = replication.master.is_none();
    let replica = replication.replicas.get_mut(client.id.0)?;
    let logged = log.end().bytes_since(std::mem::replace(&mut replica.log_end_seen, log.end()));
    let is_streaming = matches!(replica.stage, Stage::Online | Stage::Parallel);
    if !is_streaming || !client.out.is_empty() || !client.holds.is_empty() || client.flags.has(ClientFlags::CLOSING) {
        return None;
    }
    if !replica.blocking_features(log).is_empty() {
        // The replica would skip a write. `wake_replicas` disconnects it.
        return None;
    }
    let end = replica.window_end(asks).min(replica.cursor + logged + FED_MAX as u64);
    let mut slices: SmallVec<[_; 8]> = log.in_memory(replica.cursor..end).take(SLICES_MAX).map(IoSlice::new).collect();
    let offered = slices.iter().map(|slice| slice.len()).sum();
    (offered > 0).then(|| (offered, write(&mut slices).inspect(|&sent| replica.cursor += sent as u64)))
}

/// Appends a replica's next data to the output buffer of the client at `index`, up to a limit.
pub fn feed(cx: &mut ReplicationContext<'_>, index: ClientIndex) {
    let clients = &mut *cx.clients;
    let replication = &mut *cx.replication;
    let sharing = &*cx.sharing;
    let Some(client) = clients.at(index).filter(|client| !client.flags.has(ClientFlags::CLOSING)) else { return };
    let id = client.id;
    let asks = replication.master.is_none();
    let Some(replica) = replication.replicas.get_mut(id.0) else { return };
    if !replica.blocking_features(&replication.log).is_empty() {
        // The replica would skip a write. `wake_replicas` disconnects it.
        return;
    }
    let mut failure = None;
    let window_end = replica.window_end(asks);
    match &mut replica.stage {
        Stage::Online | Stage::Parallel => {
            while client.out.len() < FED_MAX && replica.cursor < window_end {
                match replication.log.read(replica.cursor, &mut replica.read_back) {
                    Ok(None | Some([])) => break,
                    Ok(Some(part)) => {
                        let left = usize::try_from(window_end - replica.cursor).unwrap_or(usize::MAX);
                        let part = &part[..part.len().min(left)];
                        client.out.tail().extend_from_slice(part);
                        replica.cursor += part.len() as u64;
                    }
                    Err(error) => {
                        failure = Some(error);
                        break;
                    }
                }
            }
        }
        Stage::Snapshot(transfer) => {
            let Some(sharing) = sharing else { return };
            if transfer.by_length && !sharing.is_whole {
                return;
            }
            if !std::mem::replace(&mut transfer.has_begun, true) {
                let header = match transfer.by_length {
                    true => format!("${}\r\n", sharing.spool.len),
                    false => format!("$EOF:{}\r\n", sharing.mark),
                };
                client.out.tail().extend_from_slice(header.as_bytes());
            }
            while client.out.len() < FED_MAX {
                match sharing.spool.next(&mut transfer.reader) {
                    Ok(Some(bytes)) => client.out.push_blob(bytes),
                    Ok(None) => break,
                    Err(error) => {
                        failure = Some(error);
                        break;
                    }
                }
            }
            if sharing.is_whole && sharing.spool.is_read(&transfer.reader) {
                let by_length = transfer.by_length;
                if !by_length {
                    client.out.tail().extend_from_slice(sharing.mark.as_bytes());
                }
                // A replica that knows the snapshot's length can receive the stream immediately. Other replicas report
                // when they are ready.
                replica.stage = if by_length { Stage::Online } else { Stage::Loading };
                if replica.rdb_only {
                    cx.clients.close(cx.actions, id, true);
                } else if by_length {
                    feed(cx, index);
                }
                abort_unused_snapshot(cx);
            }
        }
        _ => {}
    }
    if let Some(error) = failure {
        log::warning(&format!("Cannot read the replication data buffered on disk: {error}"));
        cx.clients.close(cx.actions, id, false);
    }
}

/// Is more data available for the replica at `index` than its output buffer holds?
pub fn has_more(replication: &Replication, clients: &Clients, sharing: &Option<Sharing>, index: ClientIndex) -> bool {
    let Some(client) = clients.get_at(index).map(|client| client.id.0) else { return false };
    let end = replication.log.end();
    let asks = replication.master.is_none();
    let Some(replica) = replication.replicas.get(client) else { return false };
    let is_there = match &replica.stage {
        Stage::Online | Stage::Parallel => replica.cursor < end.min(replica.window_end(asks)),
        Stage::Snapshot(transfer) => sharing.as_ref().is_some_and(|sharing| {
            !sharing.spool.is_read(&transfer.reader) && (sharing.is_whole || !transfer.by_length)
        }),
        _ => false,
    };
    is_there && !replica.awaits_disk()
}

/// Makes a client the acknowledgement link of the replica with this token. False if there is no such replica.
pub fn add_ack_link(
    sync: Option<&mut SyncReplication>,
    replication: &mut Replication,
    clients: &mut Clients,
    actions: &mut Vec<Action>,
    client: ClientId,
    token: &[u8],
) -> bool {
    let is_named = |(stream, replica): &(u64, &mut Replica)| {
        *stream != client.0 && replica.is_attached() && !token.is_empty() && replica.stream_token == token
    };
    let Some((_, replica)) = replication.replicas.iter_mut().find(is_named) else { return false };
    replica.told_record = None;
    if let Some(former) = replica.ack_link.replace(client.0) {
        clients.close(actions, ClientId(former), false);
    }
    sync_replication::master::note_replica(sync);
    if let Some(client) = clients.get_mut(client) {
        client.flags = client.flags.or(ClientFlags::REPLICA);
    }
    true
}

/// Records that a replica has applied the stream up to `offset`, and fsynced its append-only file up to `fsynced`.
#[must_use]
pub fn acknowledge(
    server: &mut Server,
    client: ClientId,
    offset: ReplOffset,
    fsynced: Option<ReplOffset>,
) -> Option<Event> {
    let client = server.replication.replicas.of_ack_link(client.0).map_or(client, ClientId);
    let now = server.now.mono;
    let asks = server.replication.master.is_none();
    if let Some(client) = server.clients.get_mut(client) {
        client.last_interaction = now;
    }
    let replica = server.replication.replicas.get_mut(client.0)?;
    replica.ack_at = now;
    replica.acknowledge(offset, asks);
    replica.fsynced_offset = replica.fsynced_offset.max(fsynced.unwrap_or(ReplOffset::ZERO).min(replica.cursor));
    let is_ready = matches!(replica.stage, Stage::Loading | Stage::Parallel);
    if is_ready {
        replica.stage = Stage::Online;
    }
    // Schedule a write to the replica, because the acknowledgement may have opened its send window.
    if replica.cursor < server.replication.log.end()
        && let Some(index) = server.clients.index_of(client)
    {
        wake(&mut server.clients, &mut server.pending_writes, index);
    }
    if is_ready {
        log::notice(&format!(
            "Synchronization with replica {} succeeded",
            name_of(&server.replication, &server.clients, client.0)
        ));
        sync_replication::master::note_replica(server.sync_replication.as_deref_mut());
    }
    if asks && server.cluster.is_some() && server.replication.offset() == ReplOffset::ZERO {
        // Send a ping to advance the offset: other nodes assume that a replica at offset 0 is loading, and do not
        // direct clients to it.
        server.propagation.tell_replicas(&[b"ping"]);
    }
    wake_waiting(server);
    Some(if is_ready { Event::ReplicaOnline } else { Event::Replicated })
}

/// Unblocks the clients in WAIT and WAITAOF whose writes have the requested acknowledgements.
pub fn wake_waiting(server: &mut Server) {
    let mut waiting = std::mem::take(&mut server.waiters.replicas);
    waiting.retain(|&id, wait| {
        let is_waiting = |client: &crate::server::Client| {
            client.blocked.as_ref().is_some_and(|blocked| blocked.block.timeout_reply == wait.reply())
        };
        if !server.clients.get(id).is_some_and(is_waiting) {
            return false;
        }
        if wait.is_over(server) {
            unblock_client(server, id, None);
            return false;
        }
        true
    });
    server.waiters.replicas.append(&mut waiting);
}

/// Periodic work: backlog expiry, buffer limits, pings and timeouts.
pub fn cron(server: &mut Server) {
    let now = server.now.mono;
    if let Some(since) = server.replication.alone_since
        && server.replication.master.is_none()
        && server.config.repl_backlog_ttl > 0
        && now.since(since) / SECOND_US >= server.config.repl_backlog_ttl as u64
    {
        history::expire(server);
    }
    let reserved_bytes = spill::snapshot_bytes(server);
    if spill::cron(&mut ReplicationContext::of(server), reserved_bytes) {
        // A save may have failed because of the spill files that were just deleted. Retry it, because writes are
        // refused until a save succeeds.
        snapshot::retry_failed(server);
    }
    enforce_output_limits(&mut ReplicationContext::of(server), now);
    let backlog = server.config.repl_backlog_size as u64;
    server.replication.trim(backlog);
    older_replicas::update(server);
    if server.replication.replicas.is_empty() {
        return;
    }
    let period = server.config.repl_ping_replica_period.max(1) as u64 * SECOND_US;
    if now.since(server.replication.last_ping) >= period {
        server.replication.last_ping = now;
        if server.replication.master.is_none() {
            server.propagation.tell_replicas(&[b"ping"]);
        }
    }
    send_keepalives(&mut ReplicationContext::of(server), now);
    disconnect_timed_out(&mut ReplicationContext::of(server), now);
}

/// Sends a newline once a second as a keepalive to replicas that are waiting for a snapshot.
fn send_keepalives(cx: &mut ReplicationContext<'_>, now: MonoTime) {
    if now.since(cx.replication.last_sign) < SECOND_US {
        return;
    }
    cx.replication.last_sign = now;
    let is_whole = cx.sharing.as_ref().is_some_and(|sharing| sharing.is_whole);
    let waits = |replica: &Replica| match &replica.stage {
        Stage::Waiting => true,
        Stage::Snapshot(transfer) => transfer.by_length && !is_whole,
        _ => false,
    };
    let waiting = cx.replication.replicas.iter().filter(|(_, replica)| waits(replica)).map(|(client, _)| client);
    for client in waiting.collect::<Vec<_>>() {
        if let Some(index) = cx.clients.index_of(ClientId(client)) {
            if let Some(client) = cx.clients.at(index) {
                client.out.tail().push(b'\n');
            }
            wake(cx.clients, cx.pending_writes, index);
        }
    }
}

/// Disconnects replicas that have been silent for `repl-timeout`, or have read none of their snapshot for that long,
/// since other replicas wait for that transfer to finish.
fn disconnect_timed_out(cx: &mut ReplicationContext<'_>, now: MonoTime) {
    let timeout = cx.config.repl_timeout.max(1) as u64;
    let mut stuck = Vec::new();
    for (id, replica) in cx.replication.replicas.iter_mut() {
        let Stage::Snapshot(SnapshotTransfer { taken, .. }) = &mut replica.stage else { continue };
        let Some(client) = cx.clients.get(ClientId(id)) else { continue };
        if client.out.is_empty() || client.net_output_bytes != taken.0 {
            *taken = (client.net_output_bytes, now);
        } else if now.since(taken.1) / SECOND_US > timeout {
            stuck.push(id);
        }
    }
    for client in stuck {
        log::warning(&format!(
            "Disconnecting timedout replica (full sync): {}",
            name_of(cx.replication, cx.clients, client)
        ));
        cx.clients.close(cx.actions, ClientId(client), false);
    }
    let all = &cx.replication.replicas;
    let has_partner = |client: u64| all.iter().any(|(_, replica)| replica.channel == Channel::Snapshot(Some(client)));
    let is_silent = |(client, replica): &(u64, &Replica)| {
        let waits_in_vain = matches!(replica.stage, Stage::Apart) && !has_partner(*client);
        (replica.is_online() && !replica.rdb_only || waits_in_vain) && replica.lag(now) > timeout
    };
    let silent: Vec<u64> = all.iter().filter(is_silent).map(|(client, _)| client).collect();
    for client in silent {
        log::warning(&format!(
            "Disconnecting timedout replica (streaming sync): {}",
            name_of(cx.replication, cx.clients, client)
        ));
        cx.clients.close(cx.actions, ClientId(client), false);
    }
}

/// Disconnects replicas whose pending data exceed `client-output-buffer-limit replica`.
fn enforce_output_limits(cx: &mut ReplicationContext<'_>, now: MonoTime) {
    let limit = retention::limit(cx.config);
    let backlog = cx.config.repl_backlog_size as u64;
    let end = cx.replication.log.end();
    let mut over = Vec::new();
    for (client, replica) in cx.replication.replicas.iter_mut() {
        // Bytes that the backlog keeps anyway do not count toward the replica's limit.
        let bytes = replica.lacks_from().map_or(0, |from| end.bytes_since(from).saturating_sub(backlog));
        let is_hard = limit.hard_bytes > 0 && bytes >= limit.hard_bytes;
        if limit.soft_bytes == 0 || bytes < limit.soft_bytes {
            replica.soft_limit_since = None;
        } else {
            replica.soft_limit_since.get_or_insert(now);
        }
        let soft_us = limit.soft_seconds.max(0) as u64 * SECOND_US;
        if is_hard || replica.soft_limit_since.is_some_and(|since| now.since(since) > soft_us) {
            over.push((client, bytes));
        }
    }
    let stuck = cx.replication.excess_bytes(cx.config).saturating_sub(EXCESS_MAX);
    // Connected replicas take priority over the log retained for disconnected replicas.
    let had_places = !cx.replication.places.is_empty();
    retention::cron(cx.replication, cx.config, now, stuck > STUCK_MAX / 2);
    if stuck > STUCK_MAX && !had_places {
        let last = cx.replication.replicas.iter().filter_map(|(client, replica)| Some((replica.lacks_from()?, client)));
        over.extend(last.min().map(|(from, client)| (client, end - from)).filter(|last| !over.contains(last)));
    }
    for (client, bytes) in over {
        let name = name_of(cx.replication, cx.clients, client);
        log::warning(&format!(
            "Client id={client} addr={name} flags=S omem={bytes} scheduled to be closed ASAP for overcoming of output buffer \
             limits."
        ));
        cx.stats.client_output_buffer_limit_disconnections += 1;
        cx.clients.close(cx.actions, ClientId(client), false);
    }
}

/// Frees the log that the most lagging replica needs, because the process is near its memory limit.
pub fn release_log(cx: &mut ReplicationContext<'_>) {
    if !cx.replication.places.is_empty() {
        spill::forget_lost_replicas(cx.replication, ReplOffset::MAX);
        cx.replication.trim(cx.config.repl_backlog_size as u64);
    }
    let offsets = cx.replication.replicas.iter().filter_map(|(client, replica)| Some((replica.lacks_from()?, client)));
    if let Some((_, client)) = offsets.min().filter(|_| cx.replication.excess_bytes(cx.config) > EXCESS_MIN) {
        let name = name_of(cx.replication, cx.clients, client);
        log::warning(&format!("Disconnecting lagging replica {name}: the process is near its memory limit"));
        cx.clients.close(cx.actions, ClientId(client), false);
    }
}
