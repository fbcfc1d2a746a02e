//! The RDB file that a replica saves before a resync replaces data that may exist nowhere else: a restored backup, or the data
//! that its master has lost.

use std::path::PathBuf;

use crate::base::log;
use crate::config::Config;
use crate::persistence::last_run::LastRun;
use crate::persistence::rdb::save::FileSink;
use crate::persistence::rdb::writer::{RdbOptions, RdbWriter};
use crate::persistence::snapshot::SnapshotEnd;
use crate::persistence::state::Purpose;
use crate::server::Server;
use crate::service::PersistenceContext;
use crate::service::replication::ReplicationContext;

use crate::service::snapshot::{self, Waiting};

/// Starts the safety copy if one is due. Returns true while the replica must wait for the copy before connecting to its
/// master.
pub(crate) fn is_pending(server: &mut Server) -> bool {
    let Some(master) = &mut server.replication.master else { return false };
    let is_restored = server.persistence.last_run == LastRun::FilesReplaced;
    if !master.needs_safety_copy && !is_restored {
        // No new copy is due, but one that an earlier call has started may be unfinished.
        return server.persistence.is_running(Purpose::SafetyCopy);
    }
    // Only one snapshot runs at a time, so a later call starts the copy.
    if !snapshot::is_free(server) {
        return true;
    }
    // Clear both reasons for a copy, so that it is attempted only once.
    server.persistence.last_run = LastRun::Stopped;
    if let Some(master) = &mut server.replication.master {
        master.needs_safety_copy = false;
    }
    if !super::full_sync::has_keys(&mut server.keyspace) {
        return false;
    }
    if is_restored {
        log::warning(
            "The data files of this node were replaced, but it is a replica: the resync will overwrite them. To restore a \
             backup, stop the whole shard and put the backup on its current master.",
        );
    } else if server.config.rdb_del_sync_files && server.config.save.0.is_empty() && !server.config.appendonly {
        log::warning("Saving no copy of the old data, since rdb-del-sync-files forbids data on disk");
        return false;
    }
    let size = server.keyspace.begin_snapshot();
    let is_aof_base = false;
    let options = snapshot::rdb_options(server, size, is_aof_base);
    begin(&mut PersistenceContext::of(server), options);
    true
}

fn path(config: &Config) -> PathBuf {
    format!("{}.before-resync", config.dbfilename.display()).into()
}

/// Starts writing, in the background, the snapshot that the keyspace has begun. A failure is only logged.
fn begin(cx: &mut PersistenceContext<'_>, mut options: RdbOptions) {
    let path = path(cx.config);
    let incremental = cx.config.rdb_save_incremental_fsync;
    let file = FileSink::new(cx.host.disk(), &path.with_added_extension("tmp"), &path, incremental, cx.host.breathe());
    let dirty = cx.keyspace.dirty;
    let size = options.size.clone();
    // Omit the replication fields, so that a server that is restored from the copy begins a new replication history.
    options.aux.retain(|(name, _)| !name.starts_with("repl-"));
    let writer = Box::new(RdbWriter::new(options, Box::new(file)));
    if let Err(why) = snapshot::start(cx, writer, Purpose::SafetyCopy, Waiting::No, &size, dirty) {
        log::warning(&format!("Cannot save a copy of the data before the resync: {why}"));
    }
}

/// Handles the completion or failure of the safety copy. The resync proceeds in either case.
pub(crate) fn finish(cx: &mut ReplicationContext<'_>, end: &SnapshotEnd) {
    let path = cx.host.disk().absolute(&path(cx.config));
    match end {
        SnapshotEnd::Written(_) => {
            log::warning(&format!("Saved the data from before the resync as {}", path.display()))
        }
        SnapshotEnd::Failed(why) => {
            cx.keyspace.discard_snapshot();
            log::warning(&format!("Cannot save {} before the resync: {why}", path.display()));
        }
    }
}
