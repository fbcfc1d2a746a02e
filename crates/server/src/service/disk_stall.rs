//! Lets a master be replaced when its disk hangs. Redis makes its file calls on the event loop, and so stops answering
//! pings. Russet's event loop keeps running, so a master with an eligible replica goes *silent* deliberately, while one
//! file call of a background job has held replies for over a second (a *stall*).
//!
//! A silent cluster node delays all its bus packets, because peers take any packet as a sign of life. Any other master
//! holds its replies to PING, for the sentinels. Replication continues, so that the successor has the latest writes.
//!
//! Under `appendfsync always`, Redis exits at an AOF error. If such an error lasts for over a second in a cluster, a
//! master goes silent too, and a replica disconnects. Sentinels need neither, because PING replies with the error.
//!
//! Deliberately absent: file calls that block the event loop (`reactor::file_calls`). Called by `node`.

use crate::base::log;
use crate::config::AppendFsync;
use crate::dispatch::unsynced;
use crate::persistence::StateFile;
use crate::persistence::aof::Trust;
use crate::replication::Failover;
use crate::state::Server;
use crate::state::disk_stall::{AofError, DiskWait, FileCall};

use super::sync_replication::proof;

/// A file call is a stall once it has held replies for longer than this.
pub const STALL_US: u64 = 1_000_000;

/// Decides whether this server is silent. Called once per turn.
pub fn update(server: &mut Server, nodes_conf: Option<&StateFile>) {
    let error = current_error(server);
    let state = &server.disk_stall;
    let was_healthy = state.wait.is_none() && state.error.is_none();
    if was_healthy && server.waiters.held.is_empty() && error.is_none() {
        return;
    }
    server.disk_stall.error = error;
    // A replica whose disk is failing disconnects, and starts no election. Silence would then only take the cluster down.
    let awaits_replacement =
        has_lasting_error(server) && server.has_online_candidate() && !is_leaving_gracefully(server);
    let wait = current_wait(server, nodes_conf);
    let is_stalled = wait.is_some_and(|wait| server.now.mono.since(wait.since) > STALL_US);
    let is_silent = (is_stalled || awaits_replacement) && has_eligible_replica(server);
    let epoch = server.propagation.ended_epoch();
    let state = &mut server.disk_stall;
    if is_silent && !state.is_silent {
        let cause = if is_stalled { "A file operation has held replies" } else { "The AOF has been failing" };
        log::warning(&format!(
            "{cause} for over a second; not answering pings meanwhile, so that a replica can be promoted. Check the \
             disk."
        ));
    }
    state.wait = wait;
    state.is_silent = is_silent;
    if is_stalled {
        state.stalled_epoch = epoch;
        discard_stalled_replies(server);
    }
}

/// Does this master withhold its answers to pings?
#[inline]
pub fn is_silent(server: &Server) -> bool {
    server.disk_stall.is_silent
}

/// Does a reply wait for an fsync of the AOF?
pub fn has_unsynced_replies(server: &Server) -> bool {
    !server.waiters.held.is_empty() && has_unreleased_epoch(server)
}

/// Is this a master that a replica could replace? Outside a cluster, a master knows neither its replicas' priorities
/// nor whether sentinels monitor it, so any online replica counts.
pub fn has_eligible_replica(server: &Server) -> bool {
    match &server.cluster {
        Some(cluster) => cluster.is_replaceable(),
        None => !server.is_replica() && server.replication.replicas.iter().any(|(_, replica)| replica.is_online()),
    }
}

/// Has the AOF of this cluster node been failing for over a second under `appendfsync always`?
pub(super) fn has_lasting_error(server: &Server) -> bool {
    server.disk_stall.error.is_some_and(|error| server.now.mono.since(error.since) > STALL_US)
}

/// Has an fsync been pending for over a second, for which this server's writers would have to wait?
pub(super) fn is_fsync_overdue(server: &Server) -> bool {
    let Some(since) = server.persistence.aof.syncing_since else { return false };
    server.config.appendfsync == AppendFsync::Always && server.now.mono.since(since) > STALL_US
}

/// Called when a master becomes a replica, after its last epoch has ended.
pub(super) fn handle_demotion(server: &mut Server) {
    // The target of FAILOVER has all writes, unless the operator has accepted their loss with FORCE.
    let is_coordinated = !matches!(server.replication.failover, Failover::None);
    if !is_coordinated {
        server.disk_stall.demoted_after = Some(server.propagation.ended_epoch());
        discard_stalled_replies(server);
    }
}

/// Closes the clients whose replies date from before a demotion, if a stall has held them. The successor may lack their
/// writes, so a late fsync must not acknowledge them.
fn discard_stalled_replies(server: &mut Server) {
    let released = server.persistence.aof.released;
    let state = &mut server.disk_stall;
    if released < state.stalled_epoch
        && let Some(last_epoch) = state.demoted_after.take()
    {
        unsynced::drop_superseded(server, last_epoch);
    }
}

fn current_error(server: &Server) -> Option<AofError> {
    if server.config.appendfsync != AppendFsync::Always || server.cluster.is_none() {
        return None;
    }
    let aof = &server.persistence.aof;
    let previous = server.disk_stall.error;
    if aof.trust != Trust::Good {
        let since = previous.map_or(server.now.mono, |error| error.since);
        return Some(AofError { since, last_epoch: server.propagation.ended_epoch() });
    }
    // A repair counts only once an fsync has confirmed it, because the new file may fail like the old one.
    let error = previous?;
    let is_repaired = aof.syncing_since.is_none() || aof.released > error.last_epoch;
    if is_repaired { None } else { Some(error) }
}

/// Is a graceful failover in progress, which needs this master's bus packets?
fn is_leaving_gracefully(server: &Server) -> bool {
    let is_failing_over = server.cluster.as_ref().is_some_and(|cluster| cluster.is_failing_over());
    is_failing_over || server.shutdown.wait.is_some()
}

fn current_wait(server: &Server, nodes_conf: Option<&StateFile>) -> Option<DiskWait> {
    let call = blocking_call(server, nodes_conf)?;
    // A wait lasts until its call returns, even if the clients time out and disconnect.
    if let Some(wait) = server.disk_stall.wait
        && wait.call == call
    {
        return Some(wait);
    }
    if server.waiters.held.is_empty() {
        return None;
    }
    Some(DiskWait { call, since: server.now.mono })
}

/// The file call that must return before another write can be acknowledged.
fn blocking_call(server: &Server, nodes_conf: Option<&StateFile>) -> Option<FileCall> {
    // The state files come first: the AOF's fsyncs continue while one of them hangs, and would restart the wait.
    if let Some(call) = blocking_state_call(server, nodes_conf) {
        return Some(call);
    }
    if !has_unreleased_epoch(server) {
        return None;
    }
    let background = server.persistence.aof.background.as_ref()?;
    background.current_call().map(FileCall::Aof)
}

/// Like `blocking_call`, for the files that synchronous replication waits for.
fn blocking_state_call(server: &Server, nodes_conf: Option<&StateFile>) -> Option<FileCall> {
    let sync = server.sync_replication.as_deref()?;
    let holds_replies = sync.committed_epoch.is_some() || proof::has_stale_fsync_claim(server);
    if !holds_replies || proof::may_acknowledge(Some(sync), &server.persistence.aof, &server.config) {
        return None;
    }
    if sync.awaits_nodes_conf {
        nodes_conf?.current_call().map(FileCall::NodesConf)
    } else {
        sync.saving.file.current_call().map(FileCall::SyncState)
    }
}

fn has_unreleased_epoch(server: &Server) -> bool {
    let ended = server.propagation.ended_epoch();
    !server.persistence.aof.is_released(ended, ended)
}
