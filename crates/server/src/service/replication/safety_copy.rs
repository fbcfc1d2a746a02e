//! The RDB file that a replica saves before a resync replaces data that may exist nowhere else: a restored backup, or the data
//! that its master has lost.
//!
//! The resync waits for the copy. If the attempts still fail after `PATIENCE_US`, a replica without persistence resyncs
//! anyway. Any other keeps trying until the operator decides.

use std::io;
use std::path::{Path, PathBuf};

use crate::base::disk::{Disk, parent, reason};
use crate::base::{MonoTime, log};
use crate::config::Config;
use crate::persistence::last_run::LastRun;
use crate::persistence::rdb::{FileSink, RdbOptions, RdbWriter};
use crate::persistence::{Purpose, SnapshotEnd};
use crate::replication::Replication;
use crate::replication::master_link::SafetyCopy;
use crate::service::PersistenceContext;
use crate::service::replication::ReplicationContext;
use crate::service::snapshot::{self, Waiting};
use crate::state::Server;

use super::lost_data::has_keys;
use super::master;

const RETRY_US: u64 = 5_000_000;
const PATIENCE_US: u64 = 60_000_000;

/// Starts the safety copy if one is due. Returns true while the replica must wait for the copy before connecting to its
/// master.
pub(crate) fn is_pending(server: &mut Server) -> bool {
    if server.persistence.is_running(Purpose::SafetyCopy) {
        return true;
    }
    note_restored_files(server);
    let Some(master) = &server.replication.master else { return false };
    let retry_at = match master.safety_copy {
        SafetyCopy::NotNeeded => return false,
        SafetyCopy::Due => server.now.mono,
        SafetyCopy::Failing { retry_at, .. } | SafetyCopy::Overdue { retry_at } => retry_at,
    };
    if let Some(why) = reason_to_skip(master.safety_copy, &server.config) {
        log::warning(&format!("Saving no copy of the old data, since {why}"));
        set_state(&mut server.replication, SafetyCopy::NotNeeded);
        return false;
    }
    // Only one snapshot runs at a time, so a later call starts the copy.
    if server.now.mono < retry_at || !snapshot::is_free(server) {
        return true;
    }
    if !has_keys(&mut server.keyspace) {
        set_state(&mut server.replication, SafetyCopy::NotNeeded);
        return false;
    }
    let size = server.keyspace.begin_snapshot();
    let is_aof_base = false;
    let options = snapshot::rdb_options(server, size, is_aof_base);
    if let Err(why) = begin(&mut PersistenceContext::of(server), options) {
        note_failure(&mut ReplicationContext::of(server), &why);
    }
    true
}

/// Makes a copy due if this replica has started with a restored backup.
fn note_restored_files(server: &mut Server) {
    if server.persistence.last_run != LastRun::FilesReplaced || !server.is_replica() {
        return;
    }
    server.persistence.last_run = LastRun::Stopped;
    if has_keys(&mut server.keyspace) {
        log::warning(
            "The data files of this node were replaced, but it is a replica: the resync will overwrite them. To restore a \
             backup, stop the whole shard and put the backup on its current master.",
        );
        set_state(&mut server.replication, SafetyCopy::Due);
    }
}

/// Why the resync may proceed without the copy, if it may.
fn reason_to_skip(state: SafetyCopy, config: &Config) -> Option<&'static str> {
    let has_persistence = config.appendonly || !config.save.0.is_empty();
    match state {
        _ if !has_persistence && config.rdb_del_sync_files => Some("rdb-del-sync-files forbids data on disk"),
        SafetyCopy::NotNeeded | SafetyCopy::Due => None,
        _ if !config.replica_refuse_empty_master => Some("it fails, and replica-refuse-empty-master is off"),
        SafetyCopy::Overdue { .. } if !has_persistence => Some("it still fails, and this replica has no persistence"),
        SafetyCopy::Failing { .. } | SafetyCopy::Overdue { .. } => None,
    }
}

fn set_state(replication: &mut Replication, state: SafetyCopy) {
    if let Some(master) = &mut replication.master {
        master.safety_copy = state;
    }
}

/// The path of the latest copy.
fn path(disk: &dyn Disk, config: &Config) -> PathBuf {
    disk.absolute(Path::new(&format!("{}.before-resync", config.dbfilename.display())))
}

/// Starts writing, in the background, the snapshot that the keyspace has begun. Earlier copies stay until it is complete.
fn begin(cx: &mut PersistenceContext<'_>, mut options: RdbOptions) -> Result<(), String> {
    let disk = cx.host.disk();
    let path = path(&*disk, cx.config);
    let incremental = cx.config.rdb_save_incremental_fsync;
    let temp = path.with_added_extension("tmp");
    let file = FileSink::new(disk, &temp, &path.with_added_extension("new"), incremental, cx.host.breathe());
    let dirty = cx.keyspace.dirty;
    let size = options.size.clone();
    // Omit the replication fields, so that a server that is restored from the copy begins a new replication history.
    options.aux.retain(|(name, _)| !name.starts_with("repl-"));
    let writer = Box::new(RdbWriter::new(options, Box::new(file)));
    snapshot::start(cx, writer, Purpose::SafetyCopy, Waiting::No, &size, dirty)
}

/// Handles the completion or failure of an attempt.
pub(crate) fn finish(cx: &mut ReplicationContext<'_>, end: &SnapshotEnd) {
    if let SnapshotEnd::Failed(why) = end {
        cx.keyspace.discard_snapshot();
        note_failure(cx, why);
        return;
    }
    // Replacing a large file takes long, so the disk thread does it.
    let queue = match master::disk_queue(cx.replication, cx.host) {
        Ok(queue) => queue,
        Err(error) => {
            note_failure(cx, &reason(&error));
            return;
        }
    };
    set_state(cx.replication, SafetyCopy::NotNeeded);
    let disk = cx.host.disk();
    let path = path(&*disk, cx.config);
    queue.push(move || match install(&*disk, &path) {
        Ok(()) => log::warning(&format!("Saved the data from before the resync as {}", path.display())),
        Err(error) => {
            log::warning(&format!("Cannot rename the safety copy {}.new: {}", path.display(), reason(&error)))
        }
    });
}

/// Gives the new copy its name. The previous copy stays beside it if it is larger, because a master that restarts empty
/// twice leaves little for the second copy. For the same reason, it does not replace an earlier one of twice its size.
fn install(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    let new = path.with_added_extension("new");
    let earlier = path.with_added_extension("earlier");
    let size = |path: &Path| disk.size(path).unwrap_or(0);
    if size(path) > size(&new) && 2 * size(path) > size(&earlier) {
        disk.rename(path, &earlier)?;
    }
    disk.rename(&new, path)?;
    disk.sync_dir(parent(path))
}

fn note_failure(cx: &mut ReplicationContext<'_>, why: &str) {
    let path = path(&*cx.host.disk(), cx.config);
    log::warning(&format!("Cannot save {} before the resync: {why}", path.display()));
    let Some(master) = &mut cx.replication.master else { return };
    let was_overdue = master.is_safety_copy_overdue();
    master.safety_copy = state_after_failure(master.safety_copy, cx.now.mono);
    if master.is_safety_copy_overdue() && !was_overdue && reason_to_skip(master.safety_copy, cx.config).is_none() {
        log::unlimited_warning(
            "This replica serves no reads and does not resync until it has saved its data. Free disk space, or discard \
             the data with CONFIG SET replica-refuse-empty-master no",
        );
    }
}

fn state_after_failure(state: SafetyCopy, now: MonoTime) -> SafetyCopy {
    let retry_at = now.plus_us(RETRY_US);
    match state {
        // REPLICAOF has waived the copy in the meantime.
        SafetyCopy::NotNeeded => SafetyCopy::NotNeeded,
        SafetyCopy::Due => SafetyCopy::Failing { since: now, retry_at },
        SafetyCopy::Failing { since, .. } if now.since(since) < PATIENCE_US => SafetyCopy::Failing { since, retry_at },
        SafetyCopy::Failing { .. } | SafetyCopy::Overdue { .. } => SafetyCopy::Overdue { retry_at },
    }
}
