//! Only one snapshot runs at a time. This module starts the next one, in this order of priority: a full sync for
//! replicas, a postponed save, a backup, an AOF rewrite, a scheduled save.

use crate::base::log;
use crate::keyspace::SnapshotStep;
use crate::service::PersistenceContext;
use crate::state::Server;

use super::aof::{backup, rewrite};
use super::commit;
use super::replication::master;
use super::slot_migration::export;
use super::snapshot::{self, SaveRefusal, Waiting};

/// Handles the end of the running snapshot, and starts the next one.
pub fn settle(server: &mut Server) {
    // Pass the new output of a full sync's snapshot to its replicas.
    master::share(server);
    if server.persistence.running.is_some() {
        let event = snapshot::finish_if_written(&mut PersistenceContext::of(server));
        // Report the end of the snapshot to the AOF rewrite or the full sync that it served.
        commit::route(server, event);
    }
    master::begin_snapshot(server);
    begin_postponed_save(server);
    backup::begin_pending(server);
    begin_scheduled_rewrite(server);
    begin_scheduled_save(server);
}

/// Begins a save that had to wait for another snapshot or for memory, once it can run.
fn begin_postponed_save(server: &mut Server) {
    let is_postponed = server.persistence.rdb_waits;
    // `saves_resume_at` delays the retry of a save that was aborted for lack of memory.
    let is_due = is_postponed && server.now.mono >= server.persistence.saves_resume_at;
    if is_due && snapshot::is_free(server) {
        server.persistence.rdb_waits = false;
        // If the save does not begin, the log has the reason.
        let _ = snapshot::begin_rdb(server);
    }
}

/// Begins a scheduled AOF rewrite, once it can run.
fn begin_scheduled_rewrite(server: &mut Server) {
    if rewrite::is_scheduled_due(server) {
        // `begin` logs any failure.
        let _ = rewrite::begin(server);
    }
}

/// Begins the save that BGSAVE SCHEDULE has requested, once it can run.
fn begin_scheduled_save(server: &mut Server) {
    if server.persistence.rdb_scheduled && snapshot::is_free(server) {
        server.persistence.rdb_scheduled = false;
        if snapshot::begin_rdb(server).is_ok() {
            log::notice("Background saving started");
        }
    }
}

/// Saves the RDB file while all clients wait (SAVE, DEBUG RELOAD, SHUTDOWN). A running snapshot of another kind is
/// completed or aborted first.
///
/// # Errors
/// If data are loading, a background save is running, another server has claimed the file, or the save fails.
pub fn save_now(server: &mut Server) -> Result<(), SaveRefusal> {
    if server.persistence.loading.is_some() {
        return Err(SaveRefusal::Failed("only a part of the data is loaded".to_owned()));
    }
    wait_until_free(server);
    // This save makes a queued background save unnecessary.
    server.persistence.rdb_waits = false;
    snapshot::begin(server, Waiting::Yes)?;
    snapshot::complete_save(&mut PersistenceContext::of(server))
}

/// Aborts a full sync or an AOF rewrite of data that were flushed, so that `save_now` need not wait for it. The rewrite
/// is scheduled again. The caller must route the returned event, which reports the failed full sync.
#[must_use]
pub fn abort_obsolete(cx: &mut PersistenceContext<'_>) -> Option<super::event::Event> {
    // A rewrite with a temporary incremental file is not aborted, because the AOF or a backup depends on it.
    let is_optional = cx.persistence.aof.rewrite.as_ref().is_some_and(|rewrite| !rewrite.incremental_is_temp);
    if is_optional && !cx.persistence.backup.state.needs_files() {
        rewrite::abandon(cx);
        cx.persistence.aof.rewrite_scheduled = true;
    }
    snapshot::abort_full_sync(cx, "the data were flushed")
}

/// Completes the running snapshot, unless it is an RDB save, while all clients wait. No data may be loading.
pub(super) fn wait_until_free(server: &mut Server) {
    while let Some(event) = snapshot::wait_for_other(&mut PersistenceContext::of(server)) {
        commit::route(server, Some(event));
    }
    export::send_copied_keys(&server.slot_moves, &mut server.keyspace);
    // The scan of an aborted snapshot must still run to its end. After that, its writer thread must release the data
    // that the scan has copied for it, because `is_free` limits that memory too.
    while server.persistence.running.is_none() && !snapshot::is_free(server) {
        let step = server.keyspace.snapshot_step();
        if step == SnapshotStep::Done {
            server.host.wait_for_jobs();
        }
    }
}
