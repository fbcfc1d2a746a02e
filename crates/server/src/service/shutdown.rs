//! Graceful shutdown: a master in a cluster or with an in-sync set fails over, any other master waits for its replicas
//! to catch up, and then the data are saved.
//!
//! | `HandOver` | the shutdown waits for | next state |
//! |---|---|---|
//! | `AwaitingSync` | a replica that can take over | `Asked` |
//! | `Asked` | the failover | `Done`; `None` if no replica has taken over |
//! | `Done` | clients to learn of the new master | exit |
//! | `None` | lagging replicas, with writes paused | exit |
//!
//! `shutdown-timeout` ends the wait in any state. SHUTDOWN ABORT, or a failure to save, cancels the shutdown.
//!
//! The *in-sync set* holds the replicas that must acknowledge each write under synchronous replication. A *parked*
//! script is a long-running one that is suspended between time slices. A server *claims* its data files, so that no
//! other server writes to them. `ShutdownRequest` holds the options of SHUTDOWN, such as NOW, FORCE and SAVE.

use crate::base::{CommitEpoch, MonoTime, log};
use crate::cluster::wire::Durability;
use crate::persistence::aof::{AofState, Trust};
use crate::persistence::claims::Claims;
use crate::pubsub::Kind as ChannelKind;
use crate::replication::replicas::Replica;
use crate::sentinel::{HELLO_CHANNEL, SAVED_AT_EXIT};
use crate::service::PersistenceContext;
use crate::service::sync_replication::SyncContext;
use crate::state::client::messages::{publish, write_error};
use crate::state::client::wake::{unblock_client, wait_for_end};
use crate::state::{
    Client, ClientFlags, ClientId, ClientIndex, HandOver, PauseCause, Server, ShutdownRequest, ShutdownWait,
};

use super::aof::rewrite;
use super::cluster::durability;
use super::replication::{full_sync, master};
use super::{aof, commit, last_run, snapshot, snapshot_queue, sync_replication};

/// The reply to SHUTDOWN if the server does not shut down.
const FAILED: &str = "ERR Errors trying to SHUTDOWN. Check logs.";
/// If no clients are connected, a demoted master stays up only this long, so that the other nodes learn of its
/// successor.
const IDLE_LINGER_US: u64 = 300_000;

/// Starts a shutdown requested by the client at `index` or by a signal. The client gets a reply only if the server does
/// not shut down.
pub fn begin(server: &mut Server, request: ShutdownRequest, index: Option<ClientIndex>) {
    match &mut server.shutdown.wait {
        // The most recent request takes effect.
        Some(wait) => wait.request = request,
        None => log::warning("User requested shutdown..."),
    }
    // A master may fail over before it exits, so this is a request for a change of role too.
    if let Some(client) = index.and_then(|index| server.clients.get_at(index)) {
        log::notice(&format!("SHUTDOWN accepted (user request from '{}')", client.log_identity()));
    }
    if !request.now && server.shutdown.wait.is_none() {
        begin_wait_if_needed(server, request);
    }
    let must_wait = !request.now && server.shutdown.wait.is_some();
    if must_wait {
        // A supervisor may kill the process during this wait already.
        if wants_final_save(server, request) {
            last_run::note_unsaved_shutdown(server);
        }
        if let Some(index) = index {
            // Block the client until the shutdown completes or fails.
            wait_for_end(&mut server.clients, index);
        }
        return;
    }
    let is_exiting = finish(server, request);
    if !is_exiting && let Some(index) = index {
        write_error(server, index, FAILED);
    }
}

/// Sets `Shutdown::wait` if the shutdown must wait for a failover, for a replica's sync or for lagging replicas.
fn begin_wait_if_needed(server: &mut Server, request: ShutdownRequest) {
    let has_started_failover = try_start_failover(server, request) || awaits_running_failover(server);
    if !has_started_failover && !awaits_sync(server, request) {
        if !can_wait(server) {
            return;
        }
        log_pending_writes(server);
        if !has_lagging(server) {
            return;
        }
    }
    let hand_over = if has_started_failover {
        HandOver::Asked
    } else if awaits_sync(server, request) {
        log::notice("Waiting for a replica to finish its sync before shutting down, so that it can take over.");
        HandOver::AwaitingSync
    } else {
        HandOver::None
    };
    let until = server.now.mono.plus_us(server.config.shutdown_timeout as u64 * 1_000_000);
    server.shutdown.wait = Some(ShutdownWait { request, until, hand_over });
    if hand_over == HandOver::None {
        hold_writes(server);
    }
}

/// Must the shutdown wait for the result of a graceful failover that was already running?
fn awaits_running_failover(server: &Server) -> bool {
    may_delay_exit(server) && server.cluster.as_ref().is_some_and(|cluster| cluster.may_have_to_concede())
}

/// Starts a failover, if one is wanted and possible, and returns whether it did. In a cluster, only a Russet replica
/// can be asked to take over.
fn try_start_failover(server: &mut Server, request: ShutdownRequest) -> bool {
    if !wants_failover(server, request) || !has_successor(server) {
        return false;
    }
    let Some(cluster) = &mut server.cluster else {
        return sync_replication::voting::ask_for_failover(&mut SyncContext::of(server));
    };
    // An explicitly requested failover accepts a replica with weaker persistence, and is not followed by a failback.
    let durability_min = if request.failover { Durability::None } else { durability(&server.config) };
    let has_started = cluster.hand_over(server.now, durability_min);
    // The other half of the timeout remains for this master's own failover.
    let timeout_us = server.config.shutdown_timeout as u64 * 1_000_000;
    cluster.queue_shutdown_failover(timeout_us / 2);
    if request.failover {
        cluster.forgo_failback();
    }
    has_started
}

/// Is there a replica that can be asked to take over?
fn has_successor(server: &Server) -> bool {
    if server.has_in_sync_set() {
        let sync = server.sync_replication.as_deref();
        sync_replication::master::has_successor(sync, &server.replication, server.now.mono)
    } else {
        online(server).any(|(_, replica)| replica.capa_russet)
    }
}

/// Does the request or `cluster-failover-on-shutdown` call for a failover, and may the shutdown wait for it?
fn wants_failover(server: &Server, request: ShutdownRequest) -> bool {
    (request.failover || request.failover_by_default) && can_wait(server)
}

/// Would the shard lose its data or stay down, unless this master waits for a replica that has requested a sync?
fn awaits_sync(server: &Server, request: ShutdownRequest) -> bool {
    if !wants_failover(server, request) {
        return false;
    }
    if server.has_in_sync_set() {
        return sync_replication::master::expects_successor(server);
    }
    let is_volatile = durability(&server.config) == Durability::None && !request.save;
    let is_syncing_cluster_node = |replica: &Replica| !replica.node_id.is_empty() && !replica.is_online();
    is_volatile && server.replication.replicas.attached().any(|(_, replica)| is_syncing_cluster_node(replica))
}

/// Pauses writes until the server exits or the shutdown is cancelled, and asks the replicas to acknowledge everything
/// written so far.
fn hold_writes(server: &mut Server) {
    log::notice("Waiting for replicas before shutting down.");
    let no_deadline = MonoTime(u64::MAX);
    let writes_only = true;
    server.pause(PauseCause::Shutdown, no_deadline, writes_only);
    master::request_final_acks(server);
}

/// The replicas that receive the stream. The others have no data that could be brought up to date.
fn online(server: &Server) -> impl Iterator<Item = (u64, &Replica)> {
    server.replication.replicas.iter().filter(|(_, replica)| replica.is_online() && !replica.rdb_only)
}

/// May the shutdown be delayed for a failover or for lagging replicas?
fn can_wait(server: &Server) -> bool {
    !server.is_replica() && may_delay_exit(server)
}

/// May the shutdown be delayed at all, in either role?
fn may_delay_exit(server: &Server) -> bool {
    server.config.shutdown_timeout > 0 && server.persistence.loading.is_none() && server.scripting.parked.is_none()
}

/// Appends this turn's writes to the replication log, so that `has_lagging` counts them.
fn log_pending_writes(server: &mut Server) {
    // A parked script's changes so far must not be propagated without its remaining ones.
    if server.scripting.parked.is_none() {
        // This feeds the replication log too, even if the AOF is disabled.
        aof::write_now(server);
    }
}

/// Whether a replica has not acknowledged the whole log, or a reply still waits for the in-sync set.
fn has_lagging(server: &Server) -> bool {
    // Held replies do not count on a *fenced* master, which has stopped serving because another node may have replaced
    // it.
    let has_held_replies = !server.is_fenced() && server.clients.iter().any(|client| server.awaits_commit(client));
    has_held_replies || online(server).any(|(_, replica)| !has_caught_up(server, replica))
}

/// Has the replica acknowledged the whole log, apart from a trailing request for acknowledgements?
fn has_caught_up(server: &Server, replica: &Replica) -> bool {
    server.replication.is_all(replica.ack_offset)
}

/// Shuts down once the replicas are in sync or the timeout has expired. Called at the end of each turn.
pub fn resume(server: &mut Server) {
    let Some(ShutdownWait { request, until, hand_over }) = server.shutdown.wait else { return };
    let now = server.now.mono;
    let is_over = match hand_over {
        HandOver::AwaitingSync => {
            let has_started_failover = try_start_failover(server, request);
            // If there is no sync left to wait for, the state `Asked` finds that no failover runs, and moves on.
            if has_started_failover || !awaits_sync(server, request) {
                server.shutdown.wait = Some(ShutdownWait { request, until, hand_over: HandOver::Asked });
            }
            false
        }
        HandOver::Asked => !poll_failover(server),
        // This `until` is the end of `shutdown-linger`. The outer one is the end of `shutdown-timeout`.
        HandOver::Done(until) => has_lingered(server, until),
        HandOver::None => {
            log_pending_writes(server);
            !has_lagging(server)
        }
    };
    let is_due = is_over || now >= until;
    // A master that has become a replica may be writing a new AOF after a full sync. It waits for that even beyond the
    // timeout, because `finish` would refuse to exit and cancel the shutdown.
    let awaits_aof = server.is_replica() && awaits_first_aof(server, request);
    if is_due && !awaits_aof {
        if hand_over == HandOver::AwaitingSync {
            log::warning(
                "No replica has finished its sync within shutdown-timeout; shutting down without a failover. The shard is \
                 down until this master returns with its data",
            );
        }
        finish(server, request);
    }
}

/// Checks whether a replica has taken over. Returns true if the shutdown must keep waiting: for the failover to
/// complete, for clients to be redirected to the new master, or, if the failover has failed, for lagging replicas.
fn poll_failover(server: &mut Server) -> bool {
    if server.cluster.as_ref().is_some_and(|cluster| cluster.is_handing_over() || cluster.may_have_to_concede())
        || sync_replication::voting::awaits_failover(&SyncContext::of(server))
    {
        return true;
    }
    let is_replica = server.is_replica();
    let lingers_until = server.now.mono.plus_us(linger_us(server));
    if let Some(wait) = &mut server.shutdown.wait {
        wait.hand_over = if is_replica { HandOver::Done(lingers_until) } else { HandOver::None };
    }
    if is_replica {
        // Stop accepting connections: a client that is disconnected during its first request, such as a topology
        // refresh, may wait for a long timeout.
        server.host.refuse_clients();
        return true;
    }
    log_pending_writes(server);
    let must_wait = has_lagging(server);
    if must_wait {
        hold_writes(server);
    }
    must_wait
}

/// How long a demoted master stays up to redirect its clients (`shutdown-linger`).
fn linger_us(server: &Server) -> u64 {
    server.config.shutdown_linger as u64 * 1000
}

/// Whether clients have had time to learn of the new master. Most learn it from a redirection; a closed connection
/// gives them no such information.
fn has_lingered(server: &Server, until: MonoTime) -> bool {
    let now = server.now.mono;
    // `PEER` marks another server, and `awaits_exit` a client that is blocked in SHUTDOWN.
    let is_application =
        |client: &Client| !client.flags.has(ClientFlags::PEER) && !client.is_sentinel() && !client.awaits_exit();
    if now >= until {
        return true;
    }
    // Without applications, only the first `IDLE_LINGER_US` of the period are needed.
    let optional_us = linger_us(server).saturating_sub(IDLE_LINGER_US);
    let remaining_us = until.since(now);
    let may_end_early = remaining_us <= optional_us;
    may_end_early && !server.clients.iter().any(is_application)
}

/// Whether a shutdown requested by a signal must wait for the initial AOF rewrite, which cannot be aborted.
pub fn awaits_first_aof(server: &Server, request: ShutdownRequest) -> bool {
    let aof = &server.persistence.aof;
    aof.state == AofState::WaitRewrite && aof.is_rewriting() && !request.force
}

/// SHUTDOWN ABORT. False if no shutdown is in progress.
pub fn abort(server: &mut Server) -> bool {
    // `signaled` is a shutdown that a signal has requested and cron has not started yet.
    if server.shutdown.signaled.is_none() && server.shutdown.wait.is_none() {
        return false;
    }
    server.shutdown.signaled = None;
    log::notice("Shutdown manually aborted.");
    cancel_shutdown(server);
    true
}

/// Cancels the shutdown: the clients that requested it get an error, and the shutdown's write pause ends.
fn cancel_shutdown(server: &mut Server) {
    server.shutdown.wait = None;
    last_run::note_cancelled_shutdown(&mut server.persistence);
    // A background thread may answer other servers' pings again.
    server.host.set_ending(false);
    server.host.accept_clients(&server.config);
    let now = server.now;
    if let Some(cluster) = &mut server.cluster {
        // Cancel the graceful failover, if one was started. Its own write pause continues if an arbitration must first
        // decide whether the replica has won.
        cluster.keep_slots(now);
    }
    if let Some(sync) = &mut server.sync_replication {
        // Stop waiting for a failover within the in-sync set.
        sync.timers.shutdown_failover_until = MonoTime(0);
    }
    server.end_pause_of(PauseCause::Shutdown);
    let waiting: Vec<ClientId> =
        server.clients.iter().filter(|client| client.awaits_exit()).map(|client| client.id).collect();
    for id in waiting {
        unblock_client(server, id, Some(FAILED));
    }
}

/// Shuts down now, unless that would lose data that must be persisted. Returns false if the server keeps running.
fn finish(server: &mut Server, request: ShutdownRequest) -> bool {
    report_replica_lag(server);
    let may_exit = prepare(server, request);
    if may_exit {
        // The reactor exits when it finds this request.
        server.shutdown.requested = Some(request);
        return true;
    }
    log::warning("Errors trying to shut down the server. Check the logs for more information.");
    cancel_shutdown(server);
    false
}

/// On a master, logs each lagging replica and the number of replicas that are in sync.
fn report_replica_lag(server: &Server) {
    if server.is_replica() {
        return;
    }
    let end = server.replication.offset();
    let now = server.now.mono;
    let mut all = 0;
    let mut in_sync = 0;
    for (client, replica) in online(server) {
        all += 1;
        let behind = end.bytes_since(replica.ack_offset);
        if has_caught_up(server, replica) {
            in_sync += 1;
            continue;
        }
        let name = master::name_of(&server.replication, &server.clients, client);
        let lag = replica.lag(now);
        let state = replica.state_name();
        log::unlimited_warning(&format!(
            "Lagging replica {name} reported offset {behind} behind master, lag={lag}, state={state}."
        ));
    }
    if all > 0 {
        log::notice(&format!("{in_sync} of {all} replicas are in sync when shutting down."));
    }
}

/// Aborts a running AOF rewrite. False if the rewrite must not be aborted because it creates the file for the first
/// time.
fn abort_rewrite(cx: &mut PersistenceContext<'_>, is_forced: bool) -> bool {
    if cx.persistence.aof.is_rewriting() {
        if cx.persistence.aof.state == AofState::WaitRewrite {
            if !is_forced {
                log::warning("Writing initial AOF, can't exit.");
                return false;
            }
            log::warning("Writing initial AOF. Exiting anyway.");
        }
        log::warning("There is a child rewriting the AOF. Killing it!");
        rewrite::abandon(cx);
    }
    true
}

/// Prepares the server to exit. False if it must not exit; the reason is logged. Otherwise no more requests are
/// executed, because their writes would not be persisted.
pub(crate) fn prepare(server: &mut Server, request: ShutdownRequest) -> bool {
    let owns_slots = server.cluster.as_ref().is_some_and(|cluster| cluster.nodes().myself().is_voter());
    if request.safe && !request.force && owns_slots {
        log::warning("Refusing to shut down: this master still owns slots (SAFE).");
        return false;
    }
    // From now on, no background thread answers other servers' pings, however long the final save takes.
    server.host.set_ending(true);
    let had_saved = server.persistence.saves > 0;
    // A partially loaded dataset must not replace the files.
    if server.persistence.loading.is_none() {
        let may_exit = save_before_exit(server, request);
        if !may_exit {
            return false;
        }
    }
    let was_first_save = !had_saved && server.persistence.saves > 0;
    if was_first_save && server.clients.iter().any(Client::is_sentinel) {
        // Notify the sentinels of the save, because the last INFO that they have read showed none.
        publish(server, ChannelKind::Channel, HELLO_CHANNEL, SAVED_AT_EXIT, CommitEpoch::NONE);
    }
    server.stop_serving();
    // Remove the temporary file of a snapshot that this replica was receiving, if any.
    full_sync::remove_file(&mut server.replication, &mut *server.host);
    // Release the claims on the data files now, so that a replacement server can claim them however long this
    // process takes to exit.
    server.persistence.claims = Claims::default();
    true
}

/// Aborts the background saves, completes the AOF, and saves the final RDB file if one is wanted. Returns false if the
/// server must not exit.
fn save_before_exit(server: &mut Server, request: ShutdownRequest) -> bool {
    if let Some(running) = &server.scripting.parked {
        // The script will never finish, so its changes are discarded.
        server.propagation.discard_unit(running.unit);
    }
    let was_saving = snapshot::cancel_and_remove_file(&mut server.persistence, &mut server.keyspace, &*server.host);
    if was_saving {
        log::warning("Aborting the background save in progress.");
    }
    // Force the shutdown while a script is parked, because a rewrite makes no progress then and waiting for it would
    // not help.
    let is_forced = request.force || server.scripting.parked.is_some();
    let had_rewrite = server.persistence.aof.rewrite.is_some();
    let may_exit = abort_rewrite(&mut PersistenceContext::of(server), is_forced);
    if !may_exit {
        return false;
    }
    let event = snapshot::abort_full_sync(&mut PersistenceContext::of(server), "the server is shutting down");
    commit::route(server, event);
    if server.persistence.aof.state != AofState::Off {
        complete_aof(server, is_forced);
    }
    let mut has_saved = false;
    if wants_final_save(server, request) {
        log::notice("Saving the final RDB snapshot before exiting.");
        last_run::note_unsaved_shutdown(server);
        has_saved = snapshot_queue::save_now(server).is_ok();
        if !has_saved {
            log::warning("Error trying to save the DB, can't exit.");
            if !request.force {
                if had_rewrite {
                    // The server keeps running, so the rewrite that was aborted above must be recorded as failed.
                    rewrite::failed(server, rewrite::Failure::abandoned("aborted by a shutdown"));
                }
                return false;
            }
            log::warning("Exiting despite errors, because FORCE was specified.");
        }
    }
    // This check comes after the RDB save, because a supervisor may kill a server that refuses to exit.
    let lacks_initial_aof = server.config.appendonly && server.persistence.aof.state == AofState::WaitRewrite;
    if lacks_initial_aof && !is_forced && !request.nosave {
        log::warning("Error writing the initial AOF, can't exit. SHUTDOWN FORCE exits without it.");
        return false;
    }
    // Record the AOF's end offset in its manifest, and wait for the AOF's pending disk operations.
    aof::request_end_offset(&mut PersistenceContext::of(server));
    aof::wait_for_background(server);
    // The data files are final now. Record the shutdown, and which files hold the data, for the next start.
    last_run::note_shutdown(server);
    super::sync_replication::state_file::note_shutdown(&mut SyncContext::of(server), has_saved);
    true
}

/// Fsyncs the AOF and releases the replies that waited for it. An incomplete AOF is rewritten, unless `is_forced`.
fn complete_aof(server: &mut Server, is_forced: bool) {
    log::notice("Calling fsync() on the AOF file.");
    aof::write_and_sync(server);
    aof::wait_for_background(server);
    if !is_forced && is_aof_incomplete(server) {
        log::notice("Rewriting the incomplete AOF before exiting.");
        snapshot_queue::wait_until_free(server);
        // The first `wait_until_free` lets the rewrite begin, and the second runs it to completion.
        if rewrite::begin(server).is_ok() {
            snapshot_queue::wait_until_free(server);
            aof::wait_for_background(server);
        }
    }
    commit::release(server);
}

/// Must the RDB file be saved before the exit? SAVE and NOSAVE take precedence over the save points.
fn wants_final_save(server: &Server, request: ShutdownRequest) -> bool {
    let has_save_points = !server.config.save.0.is_empty();
    request.save || (has_save_points && !request.nosave)
}

/// Whether the rewrite that enables or repairs the AOF is unfinished. If so, the next startup would load older AOF
/// files instead of the final RDB snapshot.
fn is_aof_incomplete(server: &Server) -> bool {
    let aof = &server.persistence.aof;
    server.config.appendonly && (aof.state == AofState::WaitRewrite || matches!(aof.trust, Trust::Lost(_)))
}
