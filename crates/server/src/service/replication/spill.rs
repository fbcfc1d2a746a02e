//! Deletes replication's spill files when disk space runs low, or when any write fails for lack of it. The replicas that
//! needed them get a full sync; persistence and the clients' writes continue. Spilled replies are deleted
//! before these files (`service::memory`).
//!
//! Spilled replies and replication share one disk budget. Replication *claims* it to have the replies deleted.

use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;

use crate::base::{ReplOffset, log};
use crate::replication::replicas::Stage;
use crate::replication::{Absent, Replication};
use crate::service::replication::{DISCARD_OUTPUT, ReplicationContext};
use crate::state::{ClientId, Server};

use super::master;

/// How long spilling is suspended after the spill files were deleted. Checking the free space is not enough, because it
/// may not reflect a disk quota.
const SUSPENSION_US: u64 = 60_000_000;

/// Sets the disk space that is reserved for the next snapshot to `reserved_bytes`, and checks the disk. Returns true
/// while spilling is suspended because its files were deleted.
pub(crate) fn cron(cx: &mut ReplicationContext<'_>, reserved_bytes: u64) -> bool {
    let disk = cx.host.disk();
    let now = cx.now.mono;
    // Failed writes of replies do not count. Nor do others while there are replies to delete, which may be enough.
    let shared = cx.replication.disk_budget().clone();
    let full_errors = disk.full_errors().saturating_sub(shared.reply_full_errors());
    let has_replies = shared.reply_bytes() > 0 || shared.is_claimed();
    let has_new_full_errors = full_errors != cx.replication.disk_full_errors;
    cx.replication.disk_full_errors = full_errors;
    let was_full = has_new_full_errors && !has_replies;
    shared.end_claim_if_met();
    let Some(queue) = cx.replication.disk_queue.clone() else { return false };
    // This is replication's part of the shared budget. The measurement at the end of this function sets its `is_low`.
    let budget = queue.budget.clone();
    budget.reserve.store(reserved_bytes, Relaxed);
    let is_low = budget.is_low.swap(false, Relaxed);
    let has_files = budget.used.load(Relaxed) > 0;
    if has_files && (was_full || is_low) {
        cx.replication.spill_suspended_until = now.plus_us(SUSPENSION_US);
        delete_files(cx);
    }
    let is_suspended = now < cx.replication.spill_suspended_until;
    budget.is_suspended.store(is_suspended, Relaxed);
    if has_files {
        // The disk thread measures the free space, with at most one measurement in flight.
        let was_probing = budget.is_probing.swap(true, Relaxed);
        if !was_probing {
            let dir = disk.absolute(Path::new("."));
            queue.push(move || shared.note_free_bytes(disk.free_bytes(&dir)));
        }
    }
    is_suspended
}

/// Stops keeping the log for disconnected replicas that would resume before `offset`.
pub(crate) fn forget_lost_replicas(replication: &mut Replication, offset: ReplOffset) {
    replication.places.retain(|place| match &place.absent {
        Absent::Replica(name) if place.offset < offset => {
            log::warning(&format!(
                "Cannot keep the replication log for replica {name} on disk; it will need a full sync"
            ));
            false
        }
        _ => true,
    });
}

/// An estimate of the disk space that the next save or AOF rewrite needs.
pub(super) fn snapshot_bytes(server: &Server) -> u64 {
    let persists = server.config.appendonly || !server.config.save.0.is_empty();
    // Values that are compressed in memory count with their uncompressed size.
    let plain_bytes = server.used_memory() + server.keyspace.compression.saved_bytes();
    if persists { plain_bytes.saturating_sub(server.replication.log.memory_bytes()) as u64 } else { 0 }
}

/// Releases the spill files, and disconnects the replicas that still need them.
fn delete_files(cx: &mut ReplicationContext<'_>) {
    let spilled_end = cx.replication.log.spilled_end().unwrap_or(ReplOffset::ZERO);
    let has_spool_file = cx.sharing.as_ref().is_some_and(|sharing| sharing.spool.has_spilled());
    for (client, replica) in cx.replication.replicas.iter() {
        let needs_spilled_log = replica.lacks_from().is_some_and(|from| from < spilled_end);
        let needs_spool_file = has_spool_file && matches!(replica.stage, Stage::Snapshot(_));
        if !needs_spilled_log && !needs_spool_file {
            continue;
        }
        let name = master::name_of(cx.replication, cx.clients, client);
        log::warning(&format!("Disconnecting replica {name} to free the disk space of the data buffered for it"));
        cx.clients.close(cx.actions, ClientId(client), DISCARD_OUTPUT);
    }
    forget_lost_replicas(cx.replication, spilled_end);
    cx.replication.log.forget_before(spilled_end);
}
