//! The proof that a node still has every write that it acknowledged. With this proof, the node stays in the in-sync set
//! across a restart.
//!
//! A proof exists after a shutdown that saved the data, and at all times under `appendfsync always`. A node
//! acknowledges nothing while its state file could claim more durability than the data files provide.

use std::path::Path;

use crate::base::commit::CommitEpoch;
use crate::base::time::MonoTime;
use crate::config::{AppendFsync, Config};
use crate::persistence::aof::manifest::Manifest;
use crate::persistence::aof::{Aof, AofState, Trust};
use crate::persistence::last_run::fingerprint;
use crate::replication::sync_replication::stored::{AofMark, Proof};
use crate::server::Server;
use crate::server::sync_replication::{DataClaim, SyncReplication};
use crate::service::sync_replication::SyncContext;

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

/// Would the state file still be correct after a restart, if this node acknowledged a write now?
pub(super) fn may_acknowledge(sync: Option<&SyncReplication>, aof: &Aof, config: &Config) -> bool {
    let Some(sync) = sync else { return false };
    let expected = if fsyncs(aof, config) { DataClaim::Fsynced(sync.stored.copy) } else { DataClaim::Nothing };
    !sync.awaits_nodes_conf && sync.saving.claims.iter().all(|(_, claim)| *claim == expected)
}

/// Has `appendfsync always` been turned off, while the state file may still claim it?
pub(crate) fn has_stale_fsync_claim(server: &Server) -> bool {
    let claims_fsync =
        |sync: &SyncReplication| sync.saving.claims.iter().any(|(_, claim)| matches!(claim, DataClaim::Fsynced(_)));
    server.sync_replication.as_deref().is_some_and(claims_fsync) && !fsyncs(&server.persistence.aof, &server.config)
}

/// Updates the proof to match the current persistence settings.
pub(super) fn update(cx: &mut SyncContext<'_>, now: MonoTime) {
    let is_wanted = fsyncs(&cx.persistence.aof, cx.config)
        && (cx.config.sync_replication || cx.sync_replication.as_deref().is_some_and(SyncReplication::has_in_sync_set));
    let aof = &cx.persistence.aof;
    let Some(sync) = cx.sync_replication.as_deref_mut().filter(|_| cx.persistence.has_started) else { return };
    let saving = &mut sync.saving;
    let proof = &mut sync.stored.proof;
    if !is_wanted {
        saving.next_mark = None;
        saving.is_needed |= proof.take().is_some();
        return;
    }
    let has_proof = matches!(proof, Some(Proof::AofAlways(_)));
    if saving.next_mark.is_none() && (!has_proof || now.since(saving.marked_at) >= MARK_US) {
        saving.next_mark = mark(aof).map(|mark| (cx.propagation.epoch(), mark));
    }
    let is_synced = |epoch: CommitEpoch| {
        aof.released >= epoch
            || !aof.unsynced && aof.syncing_since.is_none() && aof.is_released(epoch, cx.propagation.ended_epoch())
    };
    if let Some((_, mark)) = saving.next_mark.take_if(|(epoch, _)| aof.trust == Trust::Good && is_synced(*epoch)) {
        saving.marked_at = now;
        saving.is_needed |= proof.replace(Proof::AofAlways(mark)) != Some(Proof::AofAlways(mark));
    } else if !has_proof && saving.next_mark.is_some() {
        sync.timers.step_at = sync.timers.step_at.min(now.plus_us(POLL_US));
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

/// The proof for the data files written at shutdown.
pub(super) fn at_shutdown(cx: &SyncContext<'_>, has_saved: bool) -> Option<Proof> {
    if cx.config.appendonly {
        return mark(&cx.persistence.aof).map(Proof::AofClosed);
    }
    has_saved.then(|| fingerprint(&*cx.host.disk(), &decoder::rdb_path(cx.config))).flatten().map(Proof::RdbSaved)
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
        Proof::AofAlways(mark) => loads_aof && found >= *mark,
        Proof::AofClosed(mark) => loads_aof && found >= *mark && found.base_seq == mark.base_seq,
        Proof::RdbSaved(saved) => {
            !loads_aof && fingerprint(&*disk, &decoder::rdb_path(&server.config)).as_ref() == Some(saved)
        }
    }
}
