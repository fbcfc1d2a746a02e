//! The link to the master: connecting, reading, closing, and the steps that its state machine requests.
//!
//! There are up to three links. `Master::link` normally carries the handshake, the snapshot and the stream. While a
//! dual-channel sync transfers its snapshot on that link, `Master::early` holds the stream's link and buffers the
//! stream. `Master::ack_link` carries acknowledgements, heartbeats and access hints.

use crate::base::{LinkEnd, LinkId, log};
use crate::config::{Config, OutputBufferLimits};
use crate::keyspace::DbIndex;
use crate::persistence::rdb::LoadReport;
use crate::replication::master_link::{self, Greeting, Master, Phase, Step};
use crate::replication::{Incoming, Replication};
use crate::service::replication::{
    ReplicationContext, access_hints, failover, full_sync, lost_data, master, safety_copy,
};
use crate::service::sync_replication;
use crate::service::sync_replication::SyncContext;
use crate::state::{Action, Client, ClientFlags, ClientId, Clients, Server};
use crate::time_share;

use super::ack::{ack_link_of, acknowledge, connect_ack_link_if_due};
use super::handshake::{greeting, needs_repair};
use super::role::stream_db;
use super::stream::{awaits_disk, has_commands};

/// Maximum bytes of the stream buffered for execution. Beyond this, the link is not read.
const WAITING_MAX: usize = 4 << 20;
/// Maximum bytes of a compressed stream that are read before they can be decoded.
const UNDECODED_BYTES_MAX: usize = 512 << 10;
/// `decode_frames` stops after this many decoded bytes, unless turns are long.
const DECODED_BYTES_MAX: usize = 256 << 10;

/// Skips the pause between two attempts to connect.
pub fn reconnect_now(server: &mut Server) {
    if let Some(master) = &mut server.replication.master {
        master.retry_at = server.now.mono;
        connect_if_due(server);
    }
}

/// Starts connecting to the master, if there is no link and the retry delay has passed.
pub(crate) fn connect_if_due(server: &mut Server) {
    // Do not connect while shutting down. A master that the sentinels replaced during its shutdown is ahead of its
    // successor, and would start a full sync.
    if server.shutdown.wait.is_some() && server.cluster.is_none() && server.has_in_sync_set() {
        return;
    }
    // The data from the previous run must be loaded first. A replica that dropped the link because it could not persist
    // writes waits until the disk error has cleared.
    if server.persistence.loading.is_some() || awaits_disk(server) {
        return;
    }
    // A safety copy saves data that the resync would replace and that may exist nowhere else. This call starts the copy
    // if it is due.
    let awaits_safety_copy = safety_copy::is_pending(server);
    if awaits_safety_copy {
        return;
    }
    let now = server.now.mono;
    let number = server.replication.links_made;
    let Some(master) = &mut server.replication.master else { return };
    let Some(link) = master.begin_connecting(now, number) else { return };
    server.replication.links_made += 1;
    server.replication_state.link_stats.count_attempt(master, now);
    log::limited_notice(&format!("Connecting to MASTER {}:{}", master.host.escape_debug(), master.port));
    log::limited_notice("MASTER <-> REPLICA sync started");
    let is_tls = server.config.tls_replication;
    server.actions.push(Action::Connect { link, host: master.host.clone(), port: master.port, is_tls });
}

/// The master, if `link` is the current link to it.
fn master_of(replication: &mut Replication, link: LinkId) -> Option<&mut Master> {
    replication.master.as_deref_mut().filter(|master| master.link == Some(link))
}

/// Handles a newly established link to the master.
pub fn link_opened(server: &mut Server, link: LinkId) {
    let now = server.now.mono;
    let greeting = greeting(&mut ReplicationContext::of(server));
    if let Some(acks) = ack_link_of(&mut server.replication, link) {
        let bytes = acks.handle_opened(&greeting);
        server.actions.push(Action::Send { link, bytes });
        return;
    }
    let offers_compression = server.config.repl_compression.is_enabled();
    let Some(master) = master_of(&mut server.replication, link) else { return };
    if offers_compression {
        master.offer_compression();
    }
    let loads_directly = full_sync::is_loaded_directly(&mut server.keyspace, &server.config);
    // For a diskless load, the handshake asks for an uncompressed snapshot.
    master.set_loads_directly(loads_directly);
    let step = master.handle_opened(now, &greeting);
    apply_step(server, link, step);
}

/// Handles a link to the master that was closed or could not be established.
pub fn link_closed(server: &mut Server, link: LinkId, end: LinkEnd) {
    let now = server.now.mono;
    if let Some(sync) = &mut server.sync_replication {
        // Let synchronous replication react at the end of this turn.
        sync.wake();
    }
    if let Some(acks) = ack_link_of(&mut server.replication, link) {
        acks.handle_closed(now);
        return;
    }
    if let Some(master) = &mut server.replication.master
        && master.early.link == Some(link)
    {
        log::warning("Lost the main replication connection before the snapshot was received");
        master.early.link = None;
        disconnect(server);
        return;
    }
    let Some(master) = master_of(&mut server.replication, link) else { return };
    if end == LinkEnd::Eof {
        // A clean EOF may prove that this replica has all acknowledged writes (`in_sync`).
        master.has_eof = true;
    }
    if !master.has_ended && has_commands(master) {
        // Execute the buffered commands before giving up the link: a master that died may have sent its last writes
        // only to this replica. `stream::apply` then calls this function again.
        master.has_ended = true;
        return;
    }
    match (&master.phase, end) {
        (Phase::Connecting, LinkEnd::Refused) => log::warning("Error condition on socket for SYNC: Connection refused"),
        (Phase::Connecting, LinkEnd::Lost) => log::warning("Error condition on socket for SYNC: no connection"),
        (Phase::Connected, _) => log::notice("Connection with master lost."),
        _ => log::warning("I/O error trying to sync with MASTER: connection lost"),
    }
    master.link = None;
    if master.phase == Phase::Loading {
        // The snapshot was fully received. The stream is requested again once it is loaded.
        return;
    }
    close_links(&mut server.replication, &mut server.actions);
    let Some(master) = &mut server.replication.master else { return };
    master.handle_closed(now);
    full_sync::abandon(server);
    connect_if_due(server);
}

/// Closes all links to the master, aborts any full sync, and removes the master's client. The replica reconnects later.
pub(crate) fn disconnect(server: &mut Server) {
    close_links(&mut server.replication, &mut server.actions);
    let Some(master) = &mut server.replication.master else { return };
    master.handle_closed(server.now.mono);
    full_sync::abandon(server);
    forget_client(&mut server.replication, &mut server.clients);
}

/// Maximum bytes of the stream to buffer while the snapshot arrives on another connection.
fn sync_buffer_bytes_max(config: &Config) -> usize {
    let limits = [
        config.replica_full_sync_buffer_limit.max(0) as u64,
        config.client_output_buffer_limit.replica.hard_bytes,
        OutputBufferLimits::DEFAULT.replica.hard_bytes,
    ];
    // Zero means that a limit is not set, so the next one applies.
    limits.into_iter().find(|limit| *limit > 0).unwrap_or(0) as usize
}

/// Should this link to the master be read? Not while a snapshot is loading, or while too many commands await execution.
/// The stream of a dual-channel sync is the exception.
pub fn takes_from(server: &Server, link: LinkId) -> bool {
    let Some(master) = &server.replication.master else { return true };
    let is_dual_channel = master.early.way.is_some();
    // After the transfer, only the stream's link is left, and it is `Master::link` again.
    let is_loading_dual_channel = master.phase == Phase::Loading && is_dual_channel;
    // A dual-channel sync keeps reading the stream during the transfer and the load, until its buffer is full.
    if master.early.link == Some(link) || is_loading_dual_channel {
        return master.early.bytes() < sync_buffer_bytes_max(&server.config);
    }
    if master.link != Some(link) || !master.is_compressed() {
        return takes_stream(server);
    }
    if master.is_up() {
        // A few compressed bytes can take long to execute. Reading ahead finds a dead master's EOF before an
        // acknowledgement can turn it into a reset.
        return !master.has_frame() || master.undecoded_bytes() < UNDECODED_BYTES_MAX;
    }
    // A snapshot's frames are decoded first, because the end of the link would discard them.
    !master.has_frame() && takes_stream(server)
}

/// Is a received frame waiting, whose content this replica can accept now?
pub(super) fn can_decode(server: &Server) -> bool {
    server.replication.master.as_ref().is_some_and(|master| master.has_frame()) && takes_stream(server)
}

/// Decodes a bounded part of the frames that a compressed link has received.
pub(super) fn decode_frames(server: &mut Server) {
    let mut decoded_bytes = 0;
    while can_decode(server) && decoded_bytes < DECODED_BYTES_MAX * time_share::stretch(server) as usize {
        let Some(link) = server.replication.master.as_ref().and_then(|master| master.link) else { return };
        let mut steps = Vec::new();
        match server.replication.decode_frame(&mut steps) {
            Ok(content_bytes) => decoded_bytes += content_bytes,
            Err(error) => {
                log::warning(&format!("Invalid frame on the compressed link from MASTER ({error}); reconnecting"));
                disconnect(server);
                return;
            }
        }
        apply_steps(server, link, steps);
    }
}

/// Whether this replica can accept more of the stream or the snapshot now.
pub(super) fn takes_stream(server: &Server) -> bool {
    let Some(master) = &server.replication.master else { return true };
    // The early buffer holds the stream that arrived during a dual-channel sync.
    let is_early_buffer_full = master.is_up() && master.early.bytes() >= WAITING_MAX;
    // A command or transaction longer than the limit must be received in full before anything can be executed.
    // `has_more` is false until then, so reading continues.
    let is_stream_buffer_full = master.stream.len() >= WAITING_MAX && master.stream.has_more();
    if master.phase == Phase::Loading || is_early_buffer_full || is_stream_buffer_full {
        return false;
    }
    master.incoming.as_ref().is_none_or(Incoming::has_room)
}

/// Handles bytes received from the master.
pub fn link_received(server: &mut Server, link: LinkId, bytes: &[u8]) {
    let now = server.now.mono;
    if let Some(acks) = ack_link_of(&mut server.replication, link) {
        let Some(heartbeats) = acks.handle_received(bytes) else {
            // The master has violated the protocol of this link.
            acks.handle_closed(now);
            server.actions.push(Action::CloseLink { link, flush: false });
            return;
        };
        for batch in acks.take_access_hints().iter() {
            access_hints::receive(server, link, batch);
        }
        for heartbeat in heartbeats {
            sync_replication::replica::handle_heartbeat(&mut SyncContext::of(server), link, heartbeat);
        }
        return;
    }
    server.stats.total_net_input_bytes += bytes.len() as u64;
    server.stats.total_net_repl_input_bytes += bytes.len() as u64;
    // Only the handshake needs the greeting.
    let is_up = master_of(&mut server.replication, link).is_some_and(|master| master.is_up());
    let greeting = if is_up { Greeting::default() } else { greeting(&mut ReplicationContext::of(server)) };
    let mut steps = Vec::new();
    if let Some(master) = &mut server.replication.master
        && master.early.link == Some(link)
    {
        master.handle_stream(now, bytes, &mut steps);
        for step in steps {
            apply_step(server, link, step);
        }
        log_if_sync_buffer_full(&mut server.replication, &server.config);
        return;
    }
    let Some(master) = master_of(&mut server.replication, link) else { return };
    master.handle_received(now, bytes, &greeting, &mut steps);
    // The master refuses a replica whose `cluster-pinned-databases` differs from its own.
    if master.has_pinning_conflict()
        && let Some(cluster) = server.cluster.as_deref_mut()
    {
        cluster.note_pinning_conflict();
    }
    if !apply_steps(server, link, steps) {
        return;
    }
    failover::note_answer(&mut server.replication, &mut server.pause, server.now.mono);
    decode_frames(server);
}

/// Executes steps in order. Returns false if some were dropped, because an earlier one has closed the link.
fn apply_steps(server: &mut Server, link: LinkId, steps: Vec<Step>) -> bool {
    for step in steps {
        if master_of(&mut server.replication, link).is_none() {
            return false;
        }
        apply_step(server, link, step);
    }
    true
}

/// Executes an action that the link's state machine has requested.
fn apply_step(server: &mut Server, link: LinkId, step: Step) {
    match step {
        Step::Send(bytes) => server.actions.push(Action::Send { link, bytes }),
        Step::SendForStream(bytes) => {
            // This DEBUG switch lets tests suspend the process before it requests the stream.
            if server.debug.pause_before_stream {
                server.debug.pause_before_stream = false;
                server.host.stop_process();
            }
            let stream_link = server.replication.master.as_ref().and_then(|master| master.early.link.or(master.link));
            if let Some(link) = stream_link {
                server.actions.push(Action::Send { link, bytes });
            }
        }
        Step::ConnectAgain => open_second_connection(&mut ReplicationContext::of(server)),
        Step::Continue(replid) => {
            let replication = &mut server.replication;
            // A master of unknown version is most likely the one that sent the stream so far.
            if let Some(has_redis_writes) = replication.master.as_ref().and_then(|master| master.continues_redis_writes)
            {
                replication.has_redis_writes = has_redis_writes;
            }
            resume(&mut ReplicationContext::of(server), replid);
        }
        Step::FullSync { replid, offset, size } => full_sync::begin(server, replid, offset, size),
        Step::Snapshot(bytes) => {
            let result = full_sync::feed_snapshot(&mut ReplicationContext::of(server), Some(bytes));
            if result.is_err() {
                disconnect(server);
            }
        }
        Step::SnapshotEnd => {
            let result = full_sync::feed_snapshot(&mut ReplicationContext::of(server), None);
            if result.is_err() {
                disconnect(server);
            }
            let Some(master) = &mut server.replication.master else { return };
            // In a dual-channel sync, the stream's link becomes `Master::link` again.
            if let Some(snapshot_link) = master.end_second() {
                server.actions.push(Action::CloseLink { link: snapshot_link, flush: false });
            }
        }
        Step::GiveUp => disconnect(server),
        Step::EmptyMaster { uptime_us, has_keys } => {
            disconnect(server);
            lost_data::handle_empty_master(&mut ReplicationContext::of(server), uptime_us, has_keys);
        }
        Step::StaleMaster { wait_us } => {
            disconnect(server);
            lost_data::handle_stale_master(&mut ReplicationContext::of(server), wait_us);
        }
        Step::Rejected => failover::abort(server, "Failover target rejected psync request"),
        // The target of FAILOVER is a master already, so reconnect with an ordinary PSYNC.
        Step::TakenOver => {
            failover::complete(&mut server.replication, &mut server.pause, server.now.mono);
            disconnect(server);
        }
    }
}

/// Opens the second connection of a full sync.
fn open_second_connection(cx: &mut ReplicationContext<'_>) {
    let number = cx.replication.links_made;
    let Some(master) = &mut cx.replication.master else { return };
    let link = master.begin_second(number);
    cx.replication.links_made += 1;
    let is_tls = cx.config.tls_replication;
    cx.actions.push(Action::Connect { link, host: master.host.clone(), port: master.port, is_tls });
}

/// Logs once that the stream buffer has filled up during a full sync, so the master must keep the rest.
fn log_if_sync_buffer_full(replication: &mut Replication, config: &Config) {
    let max = sync_buffer_bytes_max(config);
    if let Some(master) = &mut replication.master
        && master.early.bytes() >= max
        && !master.early.is_full
    {
        master.early.is_full = true;
        log::notice("Replication buffer limit reached, stopping buffering: the MASTER keeps the rest of the stream");
    }
}

/// Resumes the stream after a partial resync. If the master reports a new replication ID, this server adopts it, and
/// disconnects its own replicas so that they learn it too.
fn resume(cx: &mut ReplicationContext<'_>, replid: Option<String>) {
    // The data now continue a master's history, so this process no longer counts as having started without data.
    cx.replication.began_empty = false;
    if let Some(replid) = replid
        && replid != cx.replication.replid
    {
        cx.replication.take_name(replid);
        log::notice(&format!("Master replication ID changed to {}", cx.replication.replid));
        master::disconnect_all(cx);
    }
    mark_connected(cx);
}

/// Completes a sync: marks the link as up, creates the client that executes the stream, and acknowledges the offset.
fn mark_connected(cx: &mut ReplicationContext<'_>) {
    let now = cx.now.mono;
    // The replication ID and offset now describe the dataset, and writes are appended to the replication log.
    cx.replication.has_history = true;
    cx.replication.is_active = true;
    let Some(master) = &mut cx.replication.master else { return };
    master.phase = Phase::Connected;
    master.down_since = None;
    master.up_since = Some(now);
    cx.link_stats.handle_connected(now);
    master.awaits_disk = false;
    master.unsupported_snapshots = 0;
    master.is_trusted_with_data = true;
    master.refusal = master_link::Refusal::None;
    // A master that the operator has chosen may belong to any shard. That exemption ends with the first sync.
    master.is_operators_choice = false;
    let addr = format!("{}:{}", master.host, master.port);
    if master.client.is_none() {
        let flags = ClientFlags::AUTHENTICATED
            .or(ClientFlags::DENY_BLOCKING)
            .or(ClientFlags::REPLY_OFF)
            .or(ClientFlags::MASTER);
        let db = DbIndex(master.db);
        let client = Client { flags, addr, db, created: now, last_interaction: now, ..Client::default() };
        let (id, _index) = cx.clients.add(client);
        master.client = Some(id.0);
    }
    if let Some(client) = master.client.and_then(|id| cx.clients.get_mut(ClientId(id))) {
        (client.laddr, client.fd) = master.socket.clone();
    }
    let is_member = sync_replication::is_member(cx.sync_replication, cx.debug);
    if let Some(cluster) = &mut cx.cluster {
        cluster.note_master_link_up(is_member);
    }
    // The current offset counts as fsynced once the AOF is fsynced up to this point.
    cx.replication.note_applied(cx.propagation.offset());
    acknowledge(cx);
    connect_ack_link_if_due(cx);
    log::notice("MASTER <-> REPLICA sync: Finished with success");
}

/// Prepares for the stream that follows the master's loaded snapshot.
pub(crate) fn begin_stream(cx: &mut ReplicationContext<'_>, report: &LoadReport) {
    // The snapshot names the stream's database, because a master that is itself a replica sends no new SELECT.
    let db = stream_db(cx.keyspace, report);
    // Remove the old client, so that `mark_connected` creates one that starts in `master.db`.
    forget_client(cx.replication, cx.clients);
    if let Some(master) = &mut cx.replication.master {
        master.db = db;
        // The data came from this master, even if the link has closed since. From now on, this replica refuses to sync
        // if the master has become empty.
        master.is_trusted_with_data = true;
    }
}

/// Reads the stream from the link that carried the snapshot, or requests it on a new link if that link has closed.
pub(crate) fn continue_after_loading(cx: &mut ReplicationContext<'_>) {
    let now = cx.now.mono;
    match &mut cx.replication.master {
        Some(master) if master.link.is_none() => {
            master.handle_closed(now);
            // The data are as recent as if the stream had started and been interrupted immediately.
            master.down_since = Some(now);
            // Activate the replication log, as `mark_connected` would have.
            cx.replication.is_active = true;
        }
        _ => mark_connected(cx),
    }
}

/// Handles CLIENT KILL of the master's client. Returns true if the caller must close the link with `disconnect`.
/// While a snapshot is loading, closes the link itself and returns false, so that the load continues.
pub(super) fn handle_kill(cx: &mut ReplicationContext<'_>) -> bool {
    let Some(master) = &mut cx.replication.master else { return false };
    let Some(link) = master.link else { return false };
    let client = master.client.and_then(|client| cx.clients.get(ClientId(client)));
    let is_killed = client.is_some_and(|client| client.flags.has(ClientFlags::CLOSING));
    if !is_killed {
        return false;
    }
    log::notice("Connection with master lost.");
    if master.phase != Phase::Loading {
        return true;
    }
    // The snapshot was fully received. The stream is requested again once it is loaded.
    master.link = None;
    cx.actions.push(Action::CloseLink { link, flush: false });
    forget_client(cx.replication, cx.clients);
    false
}

/// Closes all links to the master.
pub(super) fn close_links(replication: &mut Replication, actions: &mut Vec<Action>) {
    let Some(master) = &mut replication.master else { return };
    let main_link = master.link.take();
    let early_link = master.early.link.take();
    let ack_link = std::mem::take(&mut master.ack_link).link;
    for link in [main_link, early_link, ack_link].into_iter().flatten() {
        actions.push(Action::CloseLink { link, flush: false });
    }
}

/// Removes the client that executes the master's stream.
pub(super) fn forget_client(replication: &mut Replication, clients: &mut Clients) {
    let Some(master) = &mut replication.master else { return };
    if let Some(client) = master.client.take() {
        clients.remove(ClientId(client));
    }
}

/// Closes the link if a replicated command has failed here and the shard has an in-sync set. The next connection
/// requests a full sync to repair the data. Repeated repairs are delayed with a backoff.
pub(super) fn repair_if_needed(server: &mut Server) {
    if needs_repair(server.sync_replication.as_deref(), &server.replication)
        && server.replication.master.as_ref().is_some_and(|master| master.is_up())
    {
        log::warning("Requesting a full sync, because a command from the MASTER has failed on this replica");
        disconnect(server);
        if let Some(master) = &mut server.replication.master {
            master.schedule_repair(server.now.mono);
        }
    }
}
