//! The proof that a node still has every write that it acknowledged. With this proof, the node stays in the in-sync set
//! across a restart.
//!
//! A proof exists after a shutdown that saved the data, and at all times under `appendfsync always`. A node
//! acknowledges nothing while its state file could claim more durability than the data files provide.
//!
//! The state file is written in the background, so any of several versions may be on disk. `Saving::claims` lists what
//! each of them claims about the data. A *mark* is a position in the AOF: the sequence number of its base file, and its
//! total size. `Aof::released` is the last epoch whose replies no longer wait for an fsync.

use std::path::Path;

use crate::base::MonoTime;
use crate::config::{AppendFsync, Config};
use crate::persistence::aof::{Aof, AofState, Manifest, Trust};
use crate::persistence::last_run::fingerprint;
use crate::replication::sync_replication::{AofMark, Proof};
use crate::service::sync_replication::SyncContext;
use crate::state::Server;
use crate::state::sync_replication::{DataClaim, PendingMark, SyncReplication};

use crate::service::decoder;

/// The interval at which the proof is advanced to the end of a growing AOF. After a crash, a restored backup that is
/// newer than the proof can be detected only by comparison with another member.
const MARK_US: u64 = 1_000_000;
/// The interval of steps while acknowledgements wait for a first proof.
const POLL_US: u64 = 5000;

/// Does the configuration promise that every acknowledged write is on disk?
pub(super) fn is_always(config: &Config) -> bool {
    config.appendonly && config.appendfsync == AppendFsync::Always && !config.no_appendfsync_on_rewrite
}

/// Does this node acknowledge only what it has fsynced?
pub(super) fn fsyncs(aof: &Aof, config: &Config) -> bool {
    is_always(config) && aof.state == AofState::On
}

/// Whether this node may acknowledge a write now. The state file must still be correct after a restart, and nodes.conf
/// must contain the latest migrating and importing states of the slots.
pub(crate) fn may_acknowledge(sync: Option<&SyncReplication>, aof: &Aof, config: &Config) -> bool {
    let Some(sync) = sync else { return false };
    // Any of the listed versions may be found after a crash, so each must match what this node does now.
    let expected = if fsyncs(aof, config) { DataClaim::Fsynced(sync.stored.copy) } else { DataClaim::Nothing };
    !sync.awaits_nodes_conf && sync.saving.claims.iter().all(|version| version.claim == expected)
}

/// Has `appendfsync always` been turned off, while the state file may still claim it?
pub(crate) fn has_stale_fsync_claim(server: &Server) -> bool {
    let Some(sync) = &server.sync_replication else { return false };
    let claims_fsync = sync.saving.claims.iter().any(|version| matches!(version.claim, DataClaim::Fsynced(_)));
    claims_fsync && !fsyncs(&server.persistence.aof, &server.config)
}

/// Updates the proof to match the current persistence settings.
///
/// Under `appendfsync always` this takes two steps: the end of the AOF is noted, and becomes the proof once it is
/// fsynced.
pub(super) fn update(cx: &mut SyncContext<'_>, now: MonoTime) {
    // Keep the previous process's proof until the data files are loaded.
    if !cx.persistence.has_started {
        return;
    }
    let aof = &cx.persistence.aof;
    let takes_part = cx.config.sync_replication || cx.has_in_sync_set();
    let is_wanted = takes_part && fsyncs(aof, cx.config);
    let Some(sync) = cx.sync_replication.as_deref_mut() else { return };
    if !is_wanted {
        sync.saving.next_mark = None;
        set_proof(sync, None);
        return;
    }

    let has_proof = matches!(sync.stored.proof, Some(Proof::AofAlways(_)));
    let is_mark_due = !has_proof || now.since(sync.saving.marked_at) >= MARK_US;
    if is_mark_due && sync.saving.next_mark.is_none() {
        sync.saving.next_mark = mark(aof).map(|mark| PendingMark { epoch: cx.propagation.epoch(), mark });
    }

    let Some(pending) = sync.saving.next_mark else { return };
    // An epoch is a batch of propagated writes, so on an idle server the mark's epoch does not end. It is then enough
    // that no write awaits an fsync, no fsync is running, and every epoch that has ended is released.
    let is_aof_idle = !aof.unsynced && aof.syncing_since.is_none();
    let are_ended_epochs_released = aof.is_released(pending.epoch, cx.propagation.ended_epoch());
    let is_mark_epoch_released = aof.released >= pending.epoch;
    let is_mark_fsynced = is_mark_epoch_released || (is_aof_idle && are_ended_epochs_released);
    // `Trust::Good` means that no failure to write or fsync the AOF is unresolved.
    if is_mark_fsynced && aof.trust == Trust::Good {
        sync.saving.next_mark = None;
        sync.saving.marked_at = now;
        set_proof(sync, Some(Proof::AofAlways(pending.mark)));
    } else if !has_proof {
        sync.timers.step_at = sync.timers.step_at.min(now.plus_us(POLL_US));
    }
}

/// Replaces the proof, and schedules a write of the state file if it has changed.
fn set_proof(sync: &mut SyncReplication, proof: Option<Proof>) {
    if sync.stored.proof != proof {
        sync.stored.proof = proof;
        sync.saving.is_needed = true;
    }
}

/// The current end position of the AOF. None while its files are being replaced.
fn mark(aof: &Aof) -> Option<AofMark> {
    let is_whole = aof.state == AofState::On && aof.trust == Trust::Good && aof.committing.is_none();
    is_whole.then(|| AofMark { base_seq: base_seq(&aof.manifest), bytes: aof.current_bytes() })
}

fn base_seq(manifest: &Manifest) -> u64 {
    manifest.base.as_ref().map_or(0, |base| base.seq)
}

/// The proof for the data files written at shutdown. `has_saved` means that the shutdown has saved the RDB file. The
/// caller must have waited for the AOF's pending disk operations.
pub(super) fn at_shutdown(cx: &SyncContext<'_>, has_saved: bool) -> Option<Proof> {
    if cx.config.appendonly {
        return mark(&cx.persistence.aof).map(Proof::AofClosed);
    }
    if !has_saved {
        return None;
    }
    fingerprint(&*cx.host.disk(), &decoder::rdb_path(cx.config)).map(Proof::RdbSaved)
}

/// Whether the files that this process is about to load match this proof.
pub(super) fn holds(server: &Server, proof: &Proof) -> bool {
    let disk = server.host.disk();
    let aof = &server.persistence.aof;
    let size = |name: &[u8]| disk.size(Path::new(&aof.names.path(name))).unwrap_or(0);
    let found =
        AofMark { base_seq: base_seq(&aof.manifest), bytes: aof.manifest.files().map(|file| size(&file.name)).sum() };
    let loads_aof = server.config.appendonly && !aof.manifest.is_empty();
    match proof {
        // The server kept running after this mark, so the AOF may have grown or been rewritten since. Marks compare by
        // `base_seq` first, so a rewritten AOF is greater even if it is smaller.
        Proof::AofAlways(mark) => loads_aof && found >= *mark,
        // This mark was taken at shutdown, so the base file must still be the same.
        Proof::AofClosed(mark) => loads_aof && found >= *mark && found.base_seq == mark.base_seq,
        Proof::RdbSaved(saved) => {
            !loads_aof && fingerprint(&*disk, &decoder::rdb_path(&server.config)).as_ref() == Some(saved)
        }
    }
}
