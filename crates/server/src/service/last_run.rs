//! Maintains the record of how the process last ran (`persistence::last_run`), and reads it at startup.
//!
//! Every cluster node has a record. Another server gets one once it is a master that sentinels could replace after a
//! crash (`replication::stale_master`), and then keeps it up to date in any role.

use std::path::Path;

use crate::base::log;
use crate::cluster::Cluster;
use crate::cluster::wire::Durability;
use crate::config::Config;
use crate::persistence::last_run::{GroupFacts, LastRun, Record, Run, RunFiles, RunState};
use crate::persistence::{Persistence, Purpose, RecordedRun, StateKind};
use crate::state::Server;

use super::cluster::durability;
use super::replication::{master, stale_master};
use super::{PersistenceContext, decoder, lineage, snapshot};

/// The interval between retries of a failed write.
const RETRY_US: u64 = 1_000_000;

/// Finds out how the previous process ended. Called before loading changes any file.
pub(super) fn read(server: &mut Server) {
    let Some(record) = previous_record(server) else { return };
    if server.cluster.is_none() {
        server.persistence.previous_record = Some(record);
        return;
    }
    server.persistence.last_run = record.outcome(None);
    if server.persistence.last_run == LastRun::FilesReplaced {
        log::notice("The data files are not the ones that this node last wrote");
    }
}

fn previous_record(server: &mut Server) -> Option<Record> {
    let disk = server.host.disk();
    let record = files(server).read(&*disk)?;
    if record.has_same_files || !lineage::are_files_related(&PersistenceContext::of(server)) {
        return Some(record);
    }
    // The previous process had the other value of `appendonly`.
    files_with(server, !server.config.appendonly).read(&*disk)
}

/// Repeats a failed write of the record, and rewrites it after a save, a rewrite, a sync, or a change of the replication
/// history or of the replicas.
pub fn update(server: &mut Server) {
    retry_failed_write(server);
    if server.persistence.loading.is_some() {
        return;
    }
    let Some(run) = current_run(server) else { return };
    server.persistence.last_run = LastRun::Stopped;
    let recorded = RecordedRun {
        files: files(server),
        run,
        saved_at: server.persistence.last_save_at,
        synced_at: server.replication.master.as_ref().and_then(|master| master.up_since),
    };
    if server.persistence.recorded_run.as_ref() == Some(&recorded) {
        return;
    }
    let Ok(queue) = master::disk_queue(&mut server.replication, &mut *server.host) else { return };
    server.persistence.recorded_run = Some(recorded.clone());
    let disk = server.host.disk();
    let reserve = server.persistence.reserves.of(StateKind::LastRun, &recorded.files.record);
    queue.push(move || recorded.files.write(&*disk, &reserve, &recorded.run));
}

fn retry_failed_write(server: &mut Server) {
    let Some(RecordedRun { files, .. }) = &server.persistence.recorded_run else { return };
    // A retry during a shutdown could replace the record of that shutdown.
    let is_shutting_down = server.shutdown.signaled.is_some() || server.shutdown.wait.is_some();
    let now = server.now.mono;
    if is_shutting_down || now < server.persistence.last_run_retry_at {
        return;
    }
    if server.persistence.reserves.of(StateKind::LastRun, &files.record).take_failure() {
        server.persistence.last_run_retry_at = now.plus_us(RETRY_US);
        mark_outdated(&mut server.persistence);
    }
}

/// What the record should say now. None if the server needs no record, or if that of the previous process must stay:
/// until this process has served or synced, another restart must reach the same conclusion.
fn current_run(server: &mut Server) -> Option<Run> {
    let Some(cluster) = server.cluster.as_deref() else { return group_run(server, RunState::Running) };
    let is_active = server.replication.master.as_ref().map_or(!cluster.is_unconfirmed(), |master| master.is_up());
    if !is_active && server.persistence.recorded_run.is_none() {
        return None;
    }
    let state = run_state(&server.persistence, &server.config, cluster);
    Some(Run { state, replid: server.replication.replid.clone(), group: None })
}

/// The record of a server outside a cluster, if it needs one.
fn group_run(server: &mut Server, state: RunState) -> Option<Run> {
    let promotable_replicas = stale_master::promotable_replicas(server);
    let has_record = server.persistence.previous_record.is_some() || server.persistence.recorded_run.is_some();
    if promotable_replicas == 0 && !has_record {
        return None;
    }
    let group = Some(GroupFacts { promotable_replicas, next_save: snapshot::next_save_number(server) });
    // While the master holds its writes, even a shutdown must leave the crash on record.
    Some(match stale_master::unsettled_replid(server) {
        Some(replid) => Run { state: RunState::Running, replid: replid.to_owned(), group },
        None => Run { state, replid: server.replication.replid.clone(), group },
    })
}

fn run_state(persistence: &Persistence, config: &Config, cluster: &Cluster) -> RunState {
    if durability(config) != Durability::Rdb {
        return RunState::Running;
    }
    if let Some(master) = cluster.master_node() {
        return RunState::Replica(master.id.to_string());
    }
    let is_unsaved =
        |at| persistence.rdb_scheduled || persistence.is_running(Purpose::Rdb) || persistence.last_save_at < at;
    match &persistence.recorded_run {
        Some(recorded) if cluster.promoted_early_at().is_some_and(is_unsaved) => recorded.run.state.clone(),
        _ => RunState::Running,
    }
}

/// Records in the background that a shutdown has begun whose RDB file is still to be saved. If the process is killed
/// before that, its old file must not pass for a restored backup.
pub(super) fn note_unsaved_shutdown(server: &mut Server) {
    // Until this process has a record of its own, the file describes the previous one.
    let Some(RecordedRun { files, .. }) = server.persistence.recorded_run.clone() else { return };
    // An AOF does not depend on the final save.
    if server.config.appendonly {
        return;
    }
    let Ok(queue) = master::disk_queue(&mut server.replication, &mut *server.host) else { return };
    let disk = server.host.disk();
    queue.push(move || {
        // A failure only disables the detection.
        let _ = files.mark_stopping(&*disk);
    });
}

/// Removes what `note_unsaved_shutdown` has recorded.
pub(super) fn note_cancelled_shutdown(persistence: &mut Persistence) {
    mark_outdated(persistence);
}

fn mark_outdated(persistence: &mut Persistence) {
    // No history has the empty ID, so `update` writes the record again.
    if let Some(recorded) = &mut persistence.recorded_run {
        recorded.run.replid.clear();
    }
}

/// Records a shutdown, after the last write to the data files.
pub(super) fn note_shutdown(server: &mut Server) {
    let run = if server.cluster.is_some() { stopped_cluster_run(server) } else { group_run(server, RunState::Stopped) };
    let Some(run) = run else { return };
    let files = files(server);
    let reserve = server.persistence.reserves.of(StateKind::LastRun, &files.record);
    files.write(&*server.host.disk(), &reserve, &run);
}

fn stopped_cluster_run(server: &Server) -> Option<Run> {
    let state = match &server.persistence.last_run {
        LastRun::FilesReplaced => return None,
        // Keep the recorded replica state, so that the next process continues to wait for the former master.
        LastRun::Crashed { state: state @ RunState::Replica(_), .. } if !server.is_replica() => state.clone(),
        LastRun::Crashed { .. } | LastRun::Stopped => RunState::Stopped,
    };
    Some(Run { state, replid: server.replication.replid.clone(), group: None })
}

fn files(server: &Server) -> RunFiles {
    files_with(server, server.config.appendonly)
}

fn files_with(server: &Server, appendonly: bool) -> RunFiles {
    let config = &server.config;
    let aof = &server.persistence.aof;
    let disk = server.host.disk();
    let rdb_file = disk.absolute(&decoder::rdb_path(config));
    let neighbor = match server.cluster {
        Some(_) => disk.absolute(Path::new(config.cluster_config_file.display().as_ref())),
        None => rdb_file.clone(),
    };
    let record = neighbor.with_file_name(format!(".{}.run", neighbor.file_name().unwrap_or_default().display()));
    if !appendonly {
        return RunFiles { record, snapshot: rdb_file, incremental: Vec::new() };
    }
    let mut aof_files = aof.manifest.files().map(|file| disk.absolute(&aof.names.path(&file.name)));
    let base = aof.manifest.base.as_ref().and_then(|_| aof_files.next());
    RunFiles { record, snapshot: base.unwrap_or(rdb_file), incremental: aof_files.collect() }
}
