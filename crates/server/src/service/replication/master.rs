//! The master's side: partial resyncs, pings and acknowledgements. `output` sends the snapshot and the stream.
//!
//! | a replica's `Stage` | event | next stage |
//! |---|---|---|
//! | `Greeting` | PSYNC can resume from the log | `Online`; `Parallel` if another connection has the snapshot |
//! | `Greeting` | any other PSYNC, or SYNC | `Waiting`; `Apart` in Redis's dual-channel sync |
//! | `Apart` | the other connection's snapshot begins | `Parallel` |
//! | `Waiting` | a suitable snapshot begins | `Snapshot` |
//! | `Snapshot` | the last byte is queued | `Loading`; `Online` if the snapshot's length was sent |
//! | `Loading`, `Parallel` | the replica acknowledges | `Online` |
//!
//! A replica's `cursor` is the next offset to send to it. Its *send window* limits how far that may be ahead of its
//! acknowledgements. `Replication::places` holds the offsets from which the log is retained for disconnected replicas.
//! `Sharing` is the snapshot that replicas are receiving: its `spool` buffers the bytes, and `is_whole` is set once all
//! of them have been produced.

mod output;
mod shared_snapshot;

use std::io;
use std::path::Path;
use std::sync::Arc;

use crate::base::disk::reason;
use crate::base::{Account, Host, MonoTime, ReplOffset, log};
use crate::replication::compression::CAPABILITY;
use crate::replication::replicas::{Channel, Replica, SnapshotTransfer, Stage};
use crate::replication::{Absent, DiskQueue, REDIS_WRITES_WORD, Replication};
use crate::service::replication::{DISCARD_OUTPUT, ReplicationContext};
use crate::state::client::address::host_of;
use crate::state::client::wake::unblock_client;
use crate::state::sync_replication::SyncReplication;
use crate::state::{Action, ClientFlags, ClientId, ClientIndex, Clients, Server};

use super::{dual_channel, older_replicas, retention, spill};
use crate::service::epoch::{ASK_BYTES, GETACK};
use crate::service::event::Event;
use crate::service::{aof, history, snapshot, sync_replication};

pub use crate::service::history::activate;
pub use output::{feed, has_more, send_stream, skip_turn};
use shared_snapshot::abort_unused_snapshot;
pub(crate) use shared_snapshot::snapshot_ended;
pub use shared_snapshot::{begin_snapshot, drop_snapshot, share};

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
/// Indexes of the counters in `Replication::syncs`, named after their INFO fields.
const SYNC_FULL: usize = 0;
const SYNC_PARTIAL_OK: usize = 1;
const SYNC_PARTIAL_ERR: usize = 2;

/// A replica, and the bytes of the log that are kept for it.
struct Lag {
    client: u64,
    bytes: u64,
}

/// A replica's IP address and listening port, as `host:port`.
pub(crate) fn name_of(replication: &Replication, clients: &Clients, client: u64) -> String {
    let address = clients.get(ClientId(client)).map_or("", |client| &client.addr);
    let host = host_of(address).unwrap_or_default();
    let port = replication.replicas.get(client).map_or(0, |replica| replica.port);
    format!("{host}:{port}")
}

/// PSYNC: the client at `index` resumes after `offset` of the history `replid`, or gets a full sync. Returns the reply
/// to send now, after which the caller routes `Event::ReplicaOnline`. Starts the replication log if there is none.
/// Returns None if the replica must wait for a snapshot: `+FULLRESYNC` is sent when that snapshot begins.
pub fn begin_stream(
    server: &mut Server,
    index: ClientIndex,
    replid: &str,
    offset: Option<ReplOffset>,
) -> Option<String> {
    let client = server.clients.at(index)?.id.0;
    let now = server.now.mono;
    history::activate(server);
    // The log offset must include this turn's writes.
    aof::write_now(server);
    // Record the features that the replica's version lacks.
    older_replicas::admit(server, client);
    // The log beyond the backlog is guaranteed only to replicas for which it was retained.
    let backlog = server.config.repl_backlog_size as u64;
    let replication = &mut server.replication;
    replication.trim(backlog);
    let partial_resync = offset.map(|offset| check_partial_resync(replication, client, replid, offset));
    let name = name_of(&server.replication, &server.clients, client);
    log::notice(&format!("Replica {name} asks for synchronization"));
    let replication = &mut server.replication;
    let replica = replication.replicas.of(client, now);
    replica.ack_at = now;
    // In Valkey's dual-channel sync, this PSYNC requests the stream that follows another connection's snapshot.
    let snapshot_client = replica.joins.take();
    // This PSYNC joins no snapshot, so the connection is no longer one half of a dual-channel sync.
    if snapshot_client.is_none() && replica.channel == Channel::Stream {
        replica.channel = Channel::Both;
    }
    let answer = match partial_resync {
        Some(Ok(offset)) => {
            assert!(offset <= replication.log.end(), "a replica resumes within the log");
            replica.cursor = offset;
            replica.joined_at = offset;
            if snapshot_client.is_some() {
                replica.stage = Stage::Parallel;
                replica.ack_offset = ReplOffset::ZERO;
            } else {
                replica.stage = Stage::Online;
                replica.ack_offset = offset;
            }
            replication.syncs[SYNC_PARTIAL_OK] += 1;
            let backlog = replication.log.end() - offset;
            log::notice(&format!(
                "Partial resynchronization request from {name} accepted. Sending {backlog} bytes of backlog starting from \
                 offset {}.",
                offset + 1
            ));
            Some(continue_line(replication.replicas.of(client, now), &replication.replid, replication.has_redis_writes))
        }
        Some(Err(why)) => {
            log::notice(&why);
            replication.syncs[SYNC_PARTIAL_ERR] += 1;
            begin_full_sync(&mut ReplicationContext::of(server), client, &name)
        }
        None => begin_full_sync(&mut ReplicationContext::of(server), client, &name),
    };
    let replication = &mut server.replication;
    // The replica has returned, so release the log that was retained during its absence.
    replication.places.give_up(&Absent::Replica(name));
    if let Some(snapshot_client) = snapshot_client {
        replication.places.give_up(&Absent::Snapshot(snapshot_client));
    }
    // After an offer of Valkey's dual-channel sync, the connection remains an ordinary client until its next PSYNC.
    if replication.replicas.get(client).is_some_and(Replica::is_attached) {
        attach(&mut ReplicationContext::of(server), index);
    }
    if answer.is_some() {
        // Let synchronous replication send its in-sync record, or request an acknowledgement link, without delay.
        sync_replication::master::note_replica(server.sync_replication.as_deref_mut());
    }
    answer
}

/// The reply that accepts a partial resync.
fn continue_line(replica: &Replica, replid: &str, has_redis_writes: bool) -> String {
    let line = if replica.compression().is_some() {
        format!("CONTINUE {replid} {CAPABILITY}")
    } else if replica.capa_psync2 {
        format!("CONTINUE {replid}")
    } else {
        "CONTINUE".to_owned()
    };
    if has_redis_writes && replica.capa_russet { format!("{line} {REDIS_WRITES_WORD}") } else { line }
}

/// Returns `offset` if the replica of `client` can resume there.
///
/// # Errors
/// The reason why a full sync is needed, as a log message.
fn check_partial_resync(
    replication: &Replication,
    client: u64,
    replid: &str,
    offset: ReplOffset,
) -> Result<ReplOffset, String> {
    replication.continue_from(replid, offset)?;
    older_replicas::check_partial_resync(replication, client, offset)?;
    Ok(offset)
}

/// Starts a full sync for a replica that cannot resume from the log. Returns the reply that offers a dual-channel sync,
/// or None if the replica now waits for a snapshot on this connection.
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
    history::activate(server);
    dual_channel::inherit_version(&mut ReplicationContext::of(server), client);
    await_snapshot(&mut ReplicationContext::of(server), client);
    let replica = server.replication.replicas.of(client, server.now.mono);
    replica.uses_sync = true;
    // The reply to SYNC has no line that could announce compression.
    replica.disable_compression();
    // Record the features that the replica's version lacks.
    older_replicas::admit(server, client);
    attach(&mut ReplicationContext::of(server), index);
}

/// Counts a full sync, and makes the replica wait for the next snapshot.
fn await_snapshot(cx: &mut ReplicationContext<'_>, client: u64) {
    cx.replication.syncs[SYNC_FULL] += 1;
    if cx.sharing.is_some() {
        log::notice("Current BGSAVE has socket target. Waiting for next BGSAVE for SYNC");
    }
    let replica = cx.replication.replicas.of(client, cx.now.mono);
    replica.stage = Stage::Waiting;
    // `repl-diskless-sync-delay` counts from this time.
    replica.ack_at = cx.now.mono;
}

/// Turns the client at `index` into a replica's connection.
fn attach(cx: &mut ReplicationContext<'_>, index: ClientIndex) {
    cx.replication.alone_since = None;
    // Acknowledgements are next requested at this offset, to advance the send windows.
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

/// Handles the disconnection of a client that may be a replica. Closes the replica's other connections, retains the log
/// for its return, and aborts a snapshot that no replica needs any more. The event reports that the set of replicas has
/// changed.
#[must_use]
pub fn forget(cx: &mut ReplicationContext<'_>, client: ClientId) -> Option<Event> {
    if cx.replication.replicas.is_empty() {
        return None;
    }
    let name = name_of(cx.replication, cx.clients, client.0);
    let replica = cx.replication.replicas.remove(client.0)?;
    if !replica.is_attached() {
        return None;
    }
    super::in_sync::report(cx, &replica.node_id);
    if let Some(ack_link) = replica.ack_link {
        cx.clients.close(cx.actions, ClientId(ack_link), DISCARD_OUTPUT);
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
pub(crate) fn disconnect_all(cx: &mut ReplicationContext<'_>) {
    let clients: Vec<u64> = cx.replication.replicas.attached().map(|(client, _)| client).collect();
    for client in clients {
        cx.clients.close(cx.actions, ClientId(client), DISCARD_OUTPUT);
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
    // `last_question` is the range of offsets that the last GETACK occupies in the log.
    let ends_with_getack = server.replication.offset() == server.replication.last_question.end;
    if ends_with_getack {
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
    let (queue, worker) = DiskQueue::new(host.wake(), replication.disk_budget().clone());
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
    // The log beyond the backlog shares its account with the other buffers of replication.
    let beyond_backlog_bytes = bytes - backlog;
    let other_bytes = budget.usage.bytes_of(Account::Replication).saturating_sub(beyond_backlog_bytes);
    let available_bytes = budget.limit_of(Account::Replication).saturating_sub(other_bytes);
    let memory_max = backlog + available_bytes.clamp(EXCESS_MIN, EXCESS_MAX);
    (bytes > memory_max).then_some(memory_max)
}

/// Spills the part of the log that is kept for slow replicas to disk.
fn spill(cx: &mut ReplicationContext<'_>, memory_max: usize) {
    let disk = cx.host.disk();
    let path = disk.absolute(Path::new(&format!("temp-{}.replication.log", cx.identity.process_id)));
    let result = disk_queue(cx.replication, cx.host)
        .and_then(|queue| cx.replication.log.spill(memory_max, &queue, &disk, &path));
    // The disk is not keeping up, so block briefly to slow down the writers.
    if result.is_ok() && cx.replication.log.memory_bytes() > memory_max + BEHIND_MAX {
        cx.host.wait_for_jobs_at_most(DISK_WAIT_US);
    }
    // `is_claimed` means that clients' spilled replies are being deleted to free disk space. In that case the next turn
    // simply tries again.
    if let Err(error) = result
        && !cx.replication.disk_budget().is_claimed()
    {
        log::warning(&format!(
            "Cannot buffer the replication stream on disk for lagging replicas; keeping it in memory: {}",
            reason(&error)
        ));
        cx.replication.spill_again_at = cx.now.mono.plus_us(SECOND_US);
        // Stop retaining the log for disconnected replicas that need more of it than fits in memory.
        let kept_from = cx.replication.log.end().saturating_sub(memory_max as u64);
        spill::forget_lost_replicas(cx.replication, kept_from);
    }
}

/// Schedules a write to every replica that has data pending, and disconnects those that cannot apply their data. Also
/// trims the log, and spills it to disk if it exceeds its memory limit.
pub(crate) fn wake_replicas(server: &mut Server) {
    older_replicas::disconnect_before_write(server);
    server.replication.trim(server.config.repl_backlog_size as u64);
    if let Some(memory_max) = exceeded_memory_max(server) {
        spill(&mut ReplicationContext::of(server), memory_max);
    }
    let end = server.replication.log.end();
    // Only a master requests acknowledgements regularly. Without those requests, only Russet replicas have a send
    // window.
    let is_master = server.replication.master.is_none();
    server.replication.replicas.fit_windows(&server.replication.log);
    for (client, replica) in server.replication.replicas.iter_mut() {
        let has_more = match replica.stage {
            Stage::Online | Stage::Parallel => replica.cursor < end.min(replica.window_end(is_master)),
            Stage::Snapshot(_) => true,
            _ => false,
        };
        if !has_more {
            output::defer_new_writes(replica, end);
        } else if let Some(index) = server.clients.index_of(ClientId(client)) {
            wake(&mut server.clients, &mut server.pending_writes, index);
        }
    }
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
    // The next heartbeat must carry the in-sync record again, because the new link has not received it.
    replica.told_record = None;
    let former_link = replica.ack_link.replace(client.0);
    if let Some(former) = former_link {
        clients.close(actions, ClientId(former), DISCARD_OUTPUT);
    }
    sync_replication::master::note_replica(sync);
    if let Some(client) = clients.get_mut(client) {
        client.flags = client.flags.or(ClientFlags::REPLICA);
    }
    true
}

/// Records that a replica has applied the stream up to `offset`, and fsynced its append-only file up to `fsynced`. The
/// first acknowledgement after a full sync brings the replica online. Clients in WAIT and WAITAOF may be unblocked.
#[must_use]
pub fn acknowledge(
    server: &mut Server,
    client: ClientId,
    offset: ReplOffset,
    fsynced: Option<ReplOffset>,
) -> Option<Event> {
    // An acknowledgement on the separate link counts for the connection that carries the stream.
    let client = server.replication.replicas.of_ack_link(client.0).map_or(client, ClientId);
    let now = server.now.mono;
    let is_master = server.replication.master.is_none();
    if let Some(client) = server.clients.get_mut(client) {
        client.last_interaction = now;
    }
    let replica = server.replication.replicas.get_mut(client.0)?;
    replica.ack_at = now;
    replica.acknowledge(offset, is_master);
    if let Some(fsynced) = fsynced {
        // A replica cannot have fsynced more than it was sent.
        let fsynced = fsynced.min(replica.cursor);
        replica.fsynced_offset = replica.fsynced_offset.max(fsynced);
    }
    let has_finished_sync = matches!(replica.stage, Stage::Loading | Stage::Parallel);
    if has_finished_sync {
        replica.stage = Stage::Online;
    }
    // Schedule a write to the replica, because the acknowledgement may have opened its send window.
    if replica.cursor < server.replication.log.end()
        && let Some(index) = server.clients.index_of(client)
    {
        wake(&mut server.clients, &mut server.pending_writes, index);
    }
    if has_finished_sync {
        log::notice(&format!(
            "Synchronization with replica {} succeeded",
            name_of(&server.replication, &server.clients, client.0)
        ));
        sync_replication::master::note_replica(server.sync_replication.as_deref_mut());
    }
    if is_master && server.cluster.is_some() && server.replication.offset() == ReplOffset::ZERO {
        // Send a ping to advance the offset: other nodes assume that a replica at offset 0 is loading, and do not
        // direct clients to it.
        server.propagation.tell_replicas(&[b"ping"]);
    }
    wake_waiting(server);
    Some(if has_finished_sync { Event::ReplicaOnline } else { Event::Replicated })
}

/// Unblocks the clients in WAIT and WAITAOF whose writes have the requested acknowledgements.
pub(crate) fn wake_waiting(server: &mut Server) {
    let mut waiting = std::mem::take(&mut server.waiters.replicas);
    waiting.retain(|&id, wait| {
        // The kind of reply identifies the command in which a client is blocked. A client that has left it is dropped
        // from the list.
        let is_waiting = |client: &crate::state::Client| {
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
    // Spill files must leave enough disk space for the next save or AOF rewrite.
    let reserved_bytes = spill::snapshot_bytes(server);
    let has_deleted_spill_files = spill::cron(&mut ReplicationContext::of(server), reserved_bytes);
    if has_deleted_spill_files {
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
        // A replica adds no pings of its own, because its offsets must match those of its master's stream.
        if server.replication.master.is_none() {
            server.propagation.tell_replicas(&[b"ping"]);
        }
    }
    send_keepalives(&mut ReplicationContext::of(server), now);
    disconnect_stalled_transfers(&mut ReplicationContext::of(server), now);
    disconnect_silent(&mut ReplicationContext::of(server), now);
}

/// Sends a newline once a second as a keepalive to replicas that are waiting for a snapshot.
fn send_keepalives(cx: &mut ReplicationContext<'_>, now: MonoTime) {
    let last_keepalive_at = cx.replication.last_sign;
    if now.since(last_keepalive_at) < SECOND_US {
        return;
    }
    cx.replication.last_sign = now;
    let is_whole = cx.sharing.as_ref().is_some_and(|sharing| sharing.is_whole);
    for (client, replica) in cx.replication.replicas.iter() {
        let is_waiting = match &replica.stage {
            Stage::Waiting => true,
            Stage::Snapshot(transfer) => transfer.by_length && !is_whole,
            _ => false,
        };
        if is_waiting && let Some(index) = cx.clients.index_of(ClientId(client)) {
            if let Some(client) = cx.clients.at(index) {
                client.out.tail().push(b'\n');
            }
            wake(cx.clients, cx.pending_writes, index);
        }
    }
}

/// Disconnects replicas that have read none of their snapshot for `repl-timeout`, since other replicas wait for that
/// transfer to finish.
fn disconnect_stalled_transfers(cx: &mut ReplicationContext<'_>, now: MonoTime) {
    let timeout = cx.config.repl_timeout.max(1) as u64;
    let mut stuck = Vec::new();
    for (id, replica) in cx.replication.replicas.iter_mut() {
        let Stage::Snapshot(SnapshotTransfer { taken, .. }) = &mut replica.stage else { continue };
        let Some(client) = cx.clients.get(ClientId(id)) else { continue };
        let (sent_bytes, progressed_at) = *taken;
        // With an empty output buffer the replica is waiting for this master, which does not count as a stall.
        if client.out.is_empty() || client.net_output_bytes != sent_bytes {
            *taken = (client.net_output_bytes, now);
        } else if now.since(progressed_at) / SECOND_US > timeout {
            stuck.push(id);
        }
    }
    for client in stuck {
        log::warning(&format!(
            "Disconnecting timedout replica (full sync): {}",
            name_of(cx.replication, cx.clients, client)
        ));
        cx.clients.close(cx.actions, ClientId(client), DISCARD_OUTPUT);
    }
}

/// Disconnects replicas that owe an acknowledgement or a second connection, and have been silent for `repl-timeout`.
fn disconnect_silent(cx: &mut ReplicationContext<'_>, now: MonoTime) {
    let timeout = cx.config.repl_timeout.max(1) as u64;
    let replicas = &cx.replication.replicas;
    let has_snapshot_connection =
        |client: u64| replicas.iter().any(|(_, other)| other.channel == Channel::Snapshot(Some(client)));
    for (client, replica) in replicas.iter() {
        let owes_ack = replica.is_online() && !replica.rdb_only;
        let owes_connection = matches!(replica.stage, Stage::Apart) && !has_snapshot_connection(client);
        let has_timed_out = (owes_ack || owes_connection) && replica.lag(now) > timeout;
        if !has_timed_out {
            continue;
        }
        log::warning(&format!(
            "Disconnecting timedout replica (streaming sync): {}",
            name_of(cx.replication, cx.clients, client)
        ));
        cx.clients.close(cx.actions, ClientId(client), DISCARD_OUTPUT);
    }
}

/// Disconnects replicas whose pending data exceed `client-output-buffer-limit replica`. If the log piles up in memory
/// because it cannot be spilled, also disconnects the replica that lags most.
fn enforce_output_limits(cx: &mut ReplicationContext<'_>, now: MonoTime) {
    let limit = retention::limit(cx.config);
    let backlog = cx.config.repl_backlog_size as u64;
    let end = cx.replication.log.end();
    let mut over_limit = Vec::new();
    for (client, replica) in cx.replication.replicas.iter_mut() {
        // Bytes that the backlog keeps anyway do not count toward the replica's limit.
        let bytes = replica.lacks_from().map_or(0, |from| end.bytes_since(from).saturating_sub(backlog));
        let exceeds_hard_limit = limit.hard_bytes > 0 && bytes >= limit.hard_bytes;
        if limit.soft_bytes == 0 || bytes < limit.soft_bytes {
            replica.soft_limit_since = None;
        } else {
            replica.soft_limit_since.get_or_insert(now);
        }
        let soft_us = limit.soft_seconds.max(0) as u64 * SECOND_US;
        let exceeds_soft_limit = replica.soft_limit_since.is_some_and(|since| now.since(since) > soft_us);
        if exceeds_hard_limit || exceeds_soft_limit {
            over_limit.push(Lag { client, bytes });
        }
    }
    let unspilled_bytes = cx.replication.excess_bytes(cx.config).saturating_sub(EXCESS_MAX);
    // Connected replicas take priority. The log retained for disconnected replicas is released at half of `STUCK_MAX`,
    // and a connected replica is dropped only in a run that began without any retained log.
    let had_retained_log = !cx.replication.places.is_empty();
    let is_spill_stuck = unspilled_bytes > STUCK_MAX / 2;
    retention::release_former_replicas(cx);
    retention::cron(cx.replication, cx.config, now, is_spill_stuck);
    if unspilled_bytes > STUCK_MAX
        && !had_retained_log
        && let Some(lag) = largest_lag(cx.replication)
    {
        over_limit.push(lag);
    }
    for Lag { client, bytes } in over_limit {
        // A replica may exceed both limits, and it stays in the list until its connection has been closed.
        let is_disconnected = cx.clients.get(ClientId(client)).is_none_or(|client| client.is_gone());
        if is_disconnected {
            continue;
        }
        let identity = cx.clients.log_identity(ClientId(client));
        log::warning(&format!(
            "Client {identity} flags=S omem={bytes} scheduled to be closed ASAP for overcoming of output buffer limits."
        ));
        cx.stats.client_output_buffer_limit_disconnections += 1;
        cx.clients.close(cx.actions, ClientId(client), DISCARD_OUTPUT);
    }
}

/// Shrinks the log, because the process is near its memory limit. First releases the part that is retained for
/// disconnected replicas. If more than `EXCESS_MIN` remains beyond the backlog, disconnects the replica that lags most.
pub(crate) fn release_log(cx: &mut ReplicationContext<'_>) {
    if !cx.replication.places.is_empty() {
        spill::forget_lost_replicas(cx.replication, ReplOffset::MAX);
        cx.replication.trim(cx.config.repl_backlog_size as u64);
    }
    if let Some(Lag { client, .. }) = largest_lag(cx.replication)
        && cx.replication.excess_bytes(cx.config) > EXCESS_MIN
    {
        let name = name_of(cx.replication, cx.clients, client);
        log::warning(&format!("Disconnecting lagging replica {name}: the process is near its memory limit"));
        cx.clients.close(cx.actions, ClientId(client), DISCARD_OUTPUT);
    }
}

/// The connected replica that needs the oldest part of the log.
fn largest_lag(replication: &Replication) -> Option<Lag> {
    let offsets = replication.replicas.iter().filter_map(|(client, replica)| Some((replica.lacks_from()?, client)));
    let (oldest_offset, client) = offsets.min()?;
    Some(Lag { client, bytes: replication.log.end().bytes_since(oldest_offset) })
}
