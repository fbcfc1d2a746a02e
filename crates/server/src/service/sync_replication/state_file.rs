//! Opens and writes the state file of synchronous replication (`replication::sync_replication::stored`).
//!
//! A thread writes numbered versions of the file: `ordered()` is the last one submitted, and `written()` the last one
//! on disk. A version's *claim* is what a node that restarts with it would conclude about its data.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use crate::base::disk::{self, reason};
use crate::base::log;
use crate::persistence::{StateFile, StateKind};
use crate::replication::sync_replication::{CopyId, Follower, Proof, Rule, StoreId, Stored};
use crate::service::sync_replication::SyncContext;
use crate::state::Server;
use crate::state::sync_replication::{DataClaim, Saving, SyncReplication, VersionClaim};

use super::proof;

/// Beyond this many entries in `Saving::claims`, consecutive versions with the same claim share an entry.
const SEPARATE_CLAIMS_MAX: usize = 8;

impl Saving {
    /// Has a version of the state file been written since the last step?
    pub(super) fn has_new_write_result(&self) -> bool {
        // The first entry is the version that was on disk at the last step.
        self.claims.get(1).is_some_and(|next| self.file.written() >= next.file_version)
    }

    /// Records which version of the state file must be written to persist the current registers.
    pub(super) fn note_register_change(&mut self) {
        self.is_needed = true;
        self.registers_number = self.file.ordered() + 1;
    }
}

/// Reads the file that an earlier process has left. Called before the data files are loaded. This node leaves the
/// in-sync set unless the file's proof shows that the data files hold every acknowledged write.
///
/// # Errors
/// If the file cannot be read or understood.
pub(crate) fn open_at_start(server: &mut Server) -> Result<(), String> {
    let path = path(&SyncContext::of(server));
    let remedy = "Delete the file to start as a new voter that is outside the in-sync set";
    let mut stored = match disk::read_all(&*server.host.disk(), &path) {
        Ok(text) => Stored::parse(&text).map_err(|why| format!("{} is corrupt: {why}. {remedy}", path.display()))?,
        Err(error) if error.kind() == ErrorKind::NotFound => {
            // Without a file, start as if `sync-replication` had just been set to its configured value.
            let is_switched = true;
            super::follow_config(server, is_switched);
            return Ok(());
        }
        Err(error) => return Err(format!("Cannot read {}: {}", path.display(), reason(&error))),
    };
    // The file on disk keeps this claim until it is rewritten, even if the proof is discarded below.
    let claim = claim_of(&stored);
    let is_proven = stored.proof.as_ref().is_some_and(|proof| proof::holds(server, proof));
    // `keeps` is always true outside the simulator.
    if !is_proven && server.keeps(Rule::ProveData) {
        if stored.own().active().is_some_and(|record| record.has_member(stored.copy)) {
            log::warning("This node may have lost acknowledged writes in its restart; it has left the in-sync set");
        }
        // No record lists the new ID, so this node is outside the in-sync set.
        stored.copy = CopyId(server.rng.next_u64());
        stored.proof = None;
    }
    install(&mut SyncContext::of(server), stored, claim)?;
    super::update_write_restrictions(server);
    Ok(())
}

/// Creates this server's synchronous replication state (`cx.sync_replication`) with new random IDs, unless it already
/// exists.
pub(super) fn open(cx: &mut SyncContext<'_>) {
    if cx.sync_replication.is_some() {
        return;
    }
    let rng = &mut *cx.rng;
    // The IDs identify this state file as a voter, this node's data as a member, and the shard.
    let stored = Stored::new(StoreId(rng.next_u64()), CopyId(rng.next_u64()), rng.hex_digits(40));
    if let Err(why) = install(cx, stored, DataClaim::Nothing) {
        log::warning(&why);
    }
}

/// Creates `cx.sync_replication`, and the thread that writes its file. `on_disk` is the claim of the existing file.
fn install(cx: &mut SyncContext<'_>, stored: Stored, on_disk: DataClaim) -> Result<(), String> {
    let path = path(cx);
    let now = cx.now.mono;
    // The last argument names, for the log, what is blocked while the file cannot be written.
    let mut file = StateFile::open(cx.host, "sync-state", path, "Changes of in-sync sets").map_err(|error| {
        format!("Cannot start the thread for the state of synchronous replication: {}", reason(&error))
    })?;
    file.reserve_space(cx.reserves, StateKind::SyncReplication);
    // Version 0 stands for what is on disk now. Messages in the outbox wait for version 1, the first that this process
    // writes.
    let saving = Saving {
        file,
        is_needed: true,
        registers_number: 1,
        claims: [VersionClaim { file_version: 0, claim: on_disk }].into(),
        outbox: Default::default(),
        next_mark: None,
        marked_at: now,
    };
    *cx.sync_replication = Some(Box::new(SyncReplication {
        // The previous process may have granted a lease, which `after_restart` waits out.
        follower: if stored.own().active().is_some() { Follower::after_restart(now) } else { Follower::default() },
        stored,
        saving,
        proposer: Default::default(),
        members: Default::default(),
        admission: Default::default(),
        status: Default::default(),
        logged_status: Default::default(),
        committed_epoch: None,
        is_leading: false,
        began_at: now,
        blocked_since: None,
        is_successor: false,
        wants_takeover: false,
        sponsor: None,
        failed_source: None,
        // During startup, a master's requests wait while it asks the voters whether its shard has an in-sync set.
        is_starting: !cx.persistence.has_started,
        // This claim remains after a crash, and a recently restored backup of the AOF could satisfy it too.
        may_be_restored: matches!(on_disk, DataClaim::Fsynced(_)),
        has_changed_slots: false,
        awaits_nodes_conf: false,
        transfers: Default::default(),
        voter_clients: Default::default(),
        orphans: Default::default(),
        timers: Default::default(),
        stats: Default::default(),
    }));
    super::voting::follow_shard(cx);
    Ok(())
}

/// The path of the state file, next to nodes.conf or sentinel.conf. Servers in other modes may share a directory, so
/// their file name includes the port.
fn path(cx: &SyncContext<'_>) -> PathBuf {
    let config = cx.config;
    let name = if cx.sentinel.is_some() {
        format!("{}.sync", cx.identity.config_file)
    } else if config.cluster_enabled {
        format!("{}.sync", config.cluster_config_file.display())
    } else {
        format!("replication-{}.sync", if config.port == 0 { config.tls_port } else { config.port })
    };
    cx.host.disk().absolute(Path::new(&name))
}

/// What `stored` claims about this node's acknowledged writes: nothing, that each one is fsynced, or that the files
/// written at shutdown contain them all.
fn claim_of(stored: &Stored) -> DataClaim {
    match stored.proof {
        None => DataClaim::Nothing,
        Some(Proof::AofAlways(_)) => DataClaim::Fsynced(stored.copy),
        Some(Proof::AofClosed(_) | Proof::RdbSaved(_)) => DataClaim::Closed,
    }
}

/// Records which versions of the state file have been written, and retries a failed write.
pub(super) fn collect_write_results(cx: &mut SyncContext<'_>) {
    let Some(sync) = cx.sync_replication.as_deref_mut() else { return };
    let saving = &mut sync.saving;
    while saving.has_new_write_result() {
        saving.claims.pop_front();
    }
    debug_assert!(!saving.claims.is_empty(), "the claim of the version on disk is kept");
    let is_retry_due = saving.file.take_retry(cx.now.mono);
    if is_retry_due {
        saving.is_needed = true;
    }
}

/// Submits a new version of the state file if the state has changed, and records its claim.
pub(super) fn save_if_needed(sync: Option<&mut SyncReplication>) {
    let Some(SyncReplication { saving, stored, .. }) = sync else { return };
    if !saving.is_needed {
        return;
    }
    saving.is_needed = false;
    saving.file.save(stored.emit());
    let file_version = saving.file.ordered();
    let claim = claim_of(stored);
    // Versions pile up while the disk is full. To bound the list, the new entry replaces a last one with the same
    // claim.
    let is_same_claim = saving.claims.back().is_some_and(|last| last.claim == claim);
    if is_same_claim && saving.claims.len() > SEPARATE_CLAIMS_MAX {
        saving.claims.pop_back();
    }
    saving.claims.push_back(VersionClaim { file_version, claim });
}

/// Records which files hold this node's data, after their last write. `has_saved`: the shutdown has saved the RDB file.
pub(crate) fn note_shutdown(cx: &mut SyncContext<'_>, has_saved: bool) {
    let Some(proof) = proof::at_shutdown(cx, has_saved) else { return };
    let Some(sync) = cx.sync_replication.as_deref_mut() else { return };
    if !sync.has_in_sync_set() {
        return;
    }
    sync.stored.proof = Some(proof);
    sync.saving.is_needed = true;
    save_if_needed(Some(sync));
    // Wait until the write has succeeded or failed.
    let file = &sync.saving.file;
    while file.is_written(file.ordered()).is_none() {
        cx.host.wait_for_jobs();
    }
}
