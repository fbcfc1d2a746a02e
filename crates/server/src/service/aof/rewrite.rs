//! AOF rewrite. A snapshot becomes the new base, later commands are written to a new incremental file, and a manifest
//! of the two replaces the old one. Both files have temporary names until then.
//!
//! Meanwhile, the commands are still appended to the old incremental file, and the new one (the *successor*) receives a
//! copy. The old set therefore stays complete without a change of its manifest, and no reply waits for the rewrite.
//!
//! If there is no old set (the AOF was just enabled), or none that can be trusted, only the new incremental file is
//! written. The code calls that file *temporary* (`incremental_is_temp`).
//!
//! | state | field of `Aof` | next state |
//! |---|---|---|
//! | idle | | running, or scheduled if `request` cannot begin the rewrite yet |
//! | scheduled | `rewrite_scheduled` | running, when the snapshot queue calls `begin` |
//! | running: a job writes the base | `rewrite` | committing (`finish`), or idle (`failed`, `abandon`) |
//! | committing: a job installs the files | `committing` | idle (`committed`) |
//!
//! After a failure, another rewrite is scheduled only if the AOF has no valid files. `aof::follow` is called after
//! changes that affect whether writes are propagated or replies are held.
//!
//! An `Order` is a request to the AOF's background job. An *epoch* numbers an event loop iteration that writes, and is
//! *released* once its replies may be sent. `Trust::Lost` means that the files may lack writes after a disk error.

use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

use crate::base::disk::{parent, reason};
use crate::base::job::Urgency;
use crate::base::{Host, Now, log};
use crate::config::{AppendFsync, Config};
use crate::persistence::aof::{
    Aof, AofState, CommandSink, Commit, Committing, Lineage, Order, Rewrite, SharedChecksum, Successor, Trust, Writer,
};
use crate::persistence::claims::Written;
use crate::persistence::rdb::{FileSink, RdbWriter};
use crate::persistence::{Persistence, PieceSink, Purpose, Running, SnapshotEnd};
use crate::service::workers;
use crate::state::Server;

use super::backup;
use crate::service::slot_migration::import;
use crate::service::snapshot::{self, Waiting};
use crate::service::{PersistenceContext, aof, lineage};

/// The delay between attempts to enable the AOF, or to replace untrusted files. Each attempt writes the whole dataset,
/// so the delay doubles after each failure, up to `RETRY_DOUBLINGS_MAX` times.
const RETRY_US: u64 = 1_000_000;
const RETRY_DOUBLINGS_MAX: u64 = 5;

/// Why a rewrite cannot start now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RewriteRefusal {
    /// Another background operation is running. The rewrite is scheduled.
    Scheduled,
    /// A rewrite is running already.
    Busy,
    /// A system call failed.
    Failed(String),
}

/// A rewrite that failed after it had begun. `failed` cleans up after it.
pub(crate) struct Failure {
    incremental_is_temp: bool,
    why: String,
}

impl Failure {
    /// The failure of a rewrite whose files `abandon` has already removed.
    pub(crate) fn abandoned(why: &str) -> Failure {
        Failure { incremental_is_temp: false, why: why.to_owned() }
    }
}

/// Is the AOF without a valid set of files, because it was just enabled or has lost writes?
fn lacks_valid_files(aof: &Aof) -> bool {
    aof.state == AofState::WaitRewrite || matches!(aof.trust, Trust::Lost(_))
}

/// A file name as the log shows it.
fn text(name: &[u8]) -> String {
    String::from_utf8_lossy(name).into_owned()
}

/// Begins a rewrite, or schedules it for the end of the operation that is running.
///
/// # Errors
/// If the rewrite does not begin now.
pub fn request(server: &mut Server) -> Result<(), RewriteRefusal> {
    if server.persistence.aof.is_rewriting() {
        return Err(RewriteRefusal::Busy);
    }
    let is_free = snapshot::is_free(server);
    // The rewrite is postponed while a backup is in progress, because the backup needs the current files.
    let backup_needs_files = server.persistence.backup.state.needs_files();
    // Switching files within a transaction would split it.
    let is_in_transaction = server.propagation.is_within_unit();
    let must_wait = !is_free || backup_needs_files || is_in_transaction;
    if must_wait {
        server.persistence.aof.rewrite_scheduled = true;
        return Err(RewriteRefusal::Scheduled);
    }
    begin(server)
}

/// Begins a rewrite, and logs any failure. No snapshot may be running.
pub(crate) fn begin(server: &mut Server) -> Result<(), RewriteRefusal> {
    server.persistence.aof.rewrite_scheduled = false;
    let result = try_begin(server);
    if let Err(why) = &result {
        log::warning(&format!("Can't rewrite append only file in background: {why}"));
        note_failure(&mut server.persistence, server.now);
    }
    result.map_err(RewriteRefusal::Failed)
}

/// Directs further commands to a new incremental file, if the AOF is enabled, and starts to write the new base.
fn try_begin(server: &mut Server) -> Result<(), String> {
    // The claim fails if another server writes to the same files.
    snapshot::claim(&mut PersistenceContext::of(server), Written::Aof)?;
    aof::prepare(&mut PersistenceContext::of(server)).map_err(|error| reason(&error))?;
    // Commands written so far are part of the base, so they must not be written to the file that follows it.
    aof::write_now(server);
    // The old files must stay complete in case the rewrite fails, so unwritten commands prevent it. `Trust::Lost` does
    // not, because those files are incomplete already, and only a rewrite repairs them.
    let aof = &server.persistence.aof;
    if aof.trust == Trust::Good && aof.writer.as_ref().is_some_and(|writer| writer.pending() > 0) {
        return Err("the commands before it cannot be written".to_owned());
    }
    if matches!(aof.trust, Trust::WriteFailed(_)) {
        return Err("the append only file cannot be written".to_owned());
    }
    let incremental_is_temp = lacks_valid_files(aof);
    if incremental_is_temp {
        open_incremental(server, incremental_is_temp).map_err(|error| reason(&error))?;
    } else if aof.state == AofState::On {
        open_successor(&mut PersistenceContext::of(server)).map_err(|error| reason(&error))?;
    }
    if let Err(why) = start_base(server, incremental_is_temp) {
        server.persistence.aof.rewrite = None;
        drop_successor(&mut server.persistence.aof);
        if incremental_is_temp {
            drop_temp_incremental(&mut server.persistence.aof, &*server.host);
        }
        return Err(why);
    }
    aof::follow(server);
    log::notice("Background append only file rewriting started");
    Ok(())
}

/// Begins a snapshot, records the rewrite as running, and starts the job that writes the snapshot to a temporary file.
fn start_base(server: &mut Server, incremental_is_temp: bool) -> Result<(), String> {
    let offset = server.propagation.offset();
    let base_is_rdb = server.config.aof_use_rdb_preamble;
    // This counter, which RDB saves share, makes the name of the temporary file unique.
    server.persistence.saves_begun += 1;
    let process = server.identity.process_id;
    let number = server.persistence.saves_begun;
    // The base includes the slots that are being imported (*arrivals*), because later commands continue those imports.
    let size = server.keyspace.begin_snapshot_with_arrivals();
    let disk = server.host.disk();
    let names = &server.persistence.aof.names;
    let temp_base = disk.absolute(&names.path(&names.temp_base(process, number)));
    let syncs_incrementally = server.config.aof_rewrite_incremental_fsync;
    let yield_cpu = server.host.breathe();
    let checksum = SharedChecksum::default();
    // The sink's temporary and final paths are the same, because only `commit` gives the base its final name.
    let file = checksum.sink(FileSink::new(disk, &temp_base, &temp_base, syncs_incrementally, yield_cpu));
    let sink: Box<dyn PieceSink> = if base_is_rdb {
        let is_aof_base = true;
        let mut options = snapshot::rdb_options(server, size.clone(), is_aof_base);
        options.arrivals = import::arrivals(server);
        let cx = &mut PersistenceContext::of(server);
        workers::for_writer(cx, RdbWriter::new(options, file), Purpose::AofRewrite, Urgency::Low)
    } else {
        let timestamp = server.config.aof_timestamp_enabled.then_some(server.now.unix().seconds());
        let mut sink = CommandSink::new(file, timestamp, server.scripting.libraries.codes())
            .with_catalog(server.keyspace.indexes.catalog());
        sink.pass(&import::arrivals_as_commands(server));
        Box::new(sink)
    };
    let dirty = server.keyspace.dirty;
    let started = server.now.mono;
    let epoch = server.propagation.ended_epoch();
    server.persistence.aof.rewrite = Some(Rewrite {
        base_is_rdb,
        incremental_is_temp,
        epoch,
        offset,
        started,
        temp_base,
        checksum,
        is_automatic: false,
    });
    snapshot::start(&mut PersistenceContext::of(server), sink, Purpose::AofRewrite, Waiting::No, &size, dirty)
}

/// Creates the incremental file that will follow the new base, and has all subsequent commands copied to it.
fn open_successor(cx: &mut PersistenceContext<'_>) -> std::io::Result<()> {
    let disk = cx.host.disk();
    // The file is named like a temporary base, so that every release removes it after a crash.
    cx.persistence.saves_begun += 1;
    let aof = &mut cx.persistence.aof;
    let Some(writer) = &mut aof.writer else { return Ok(()) };
    let name = aof.names.temp_base(cx.identity.process_id, cx.persistence.saves_begun);
    log::notice(&format!("Creating AOF incr file {} on background rewrite", text(&name)));
    let temp_path = disk.absolute(&aof.names.path(&name));
    let file = disk.create(&temp_path)?;
    writer.attach_successor(Successor::new(file, temp_path));
    // The first command in the new file must be preceded by a SELECT.
    cx.propagation.forget_selected();
    // As in Redis, the writes before a rewrite are fsynced under every policy.
    let lacks_regular_fsync = cx.config.appendfsync == AppendFsync::No || cx.config.no_appendfsync_on_rewrite;
    if lacks_regular_fsync {
        aof::request_sync(cx);
    }
    Ok(())
}

/// Removes the successor, if any, of a rewrite that has failed or was aborted.
fn drop_successor(aof: &mut Aof) {
    let Some(successor) = aof.writer.as_mut().and_then(|writer| writer.detach_successor()) else { return };
    aof.send(Order::Remove(vec![successor.temp_path]));
    aof.send(Order::Free(Box::new(successor.file)));
}

/// Creates a new incremental file, which receives all subsequent commands. If it is not temporary, as for BACKUP
/// SEAL, their replies are held until the manifest lists it.
pub(crate) fn open_incremental(server: &mut Server, is_temp: bool) -> std::io::Result<()> {
    let disk = server.host.disk();
    let offset = server.propagation.offset();
    let aof = &mut server.persistence.aof;
    let mut manifest = aof.manifest.clone();
    let name = if is_temp { aof.names.temp_incremental() } else { manifest.new_incremental(&aof.names, offset.0) };
    log::notice(&format!("Creating AOF incr file {} on background rewrite", text(&name)));
    let file = disk.create(&aof.names.path(&name))?;
    let checksum = aof.writer.as_ref().map(|old| old.checksum().next_file()).unwrap_or_default();
    let file_len = 0;
    let old = aof.writer.replace(Writer::new(file, file_len, checksum));
    // The first command in the new file must be preceded by a SELECT.
    server.propagation.forget_selected();
    // The manifest must not list a temporary file until `commit` installs it together with its base.
    if is_temp {
        return Ok(());
    }
    aof.manifest = manifest;
    // The old file is fsynced before the manifest lists its successor, because a restart accepts a torn tail only in
    // the last file.
    if let Some(old) = old {
        // `other_bytes` is the size of all files except the open one.
        aof.other_bytes += old.len();
        aof.send(Order::Sync {
            file: old.file().clone(),
            epoch: server.propagation.ended_epoch(),
            offset: aof.written_offset,
        });
    }
    let manifest = aof.new_manifest(&aof.manifest, |path| disk.absolute(path));
    if let Some(background) = &mut aof.background {
        // This queues the manifest's write. `aof::follow` below then holds replies until it has completed.
        background.list_new_file(manifest);
    }
    // The requests above count as an fsync in flight, so `appendfsync` triggers no other until they have completed.
    aof.syncing_since = Some(server.now.mono);
    aof::follow(server);
    Ok(())
}

/// Handles the end of a rewrite's snapshot: commits the new base if it was written, and otherwise removes it.
pub(crate) fn finish(cx: &mut PersistenceContext<'_>, running: &Running, end: SnapshotEnd) -> Result<(), Failure> {
    let Some(rewrite) = cx.persistence.aof.rewrite.take() else { return Ok(()) };
    let aof = &mut cx.persistence.aof;
    aof.last_rewrite_seconds = (cx.now.mono.since(rewrite.started) / 1_000_000) as i64;
    // Record the peak memory of the snapshot's copies.
    aof.last_copied = running.copied_peak;
    // After CONFIG SET dir, the new base is no longer in the directory where the manifest would be written.
    let has_moved = parent(&rewrite.temp_base) != cx.host.disk().absolute(aof.names.dir());
    let end = if has_moved { SnapshotEnd::Failed("the working directory has changed".to_owned()) } else { end };
    match end {
        SnapshotEnd::Written(base_bytes) => {
            log::notice("Background AOF rewrite terminated with success");
            commit(cx, rewrite, base_bytes);
            Ok(())
        }
        SnapshotEnd::Failed(why) => {
            cx.keyspace.discard_snapshot();
            log::warning(&format!("Background AOF rewrite terminated with error: {why}"));
            // A failed writer normally removes its own file, but not if it stopped unexpectedly or failed after writing
            // the last byte.
            cx.persistence.aof.send(Order::Remove(vec![rewrite.temp_base]));
            Err(Failure { incremental_is_temp: rewrite.incremental_is_temp, why })
        }
    }
}

/// Asks the background job to replace the old files with the new ones.
fn commit(cx: &mut PersistenceContext<'_>, rewrite: Rewrite, base_bytes: u64) {
    let disk = cx.host.disk();
    let keeps_history = cx.config.aof_disable_auto_gc;
    // An AOF that exists only for a backup needs no record.
    let begins_aof = rewrite.incremental_is_temp && cx.config.appendonly;
    let lineage = begins_aof.then(|| lineage::files(cx, &cx.persistence.aof.manifest));
    let aof = &mut cx.persistence.aof;
    let absolute = |name: &[u8]| disk.absolute(&aof.names.path(name));
    let mut manifest = aof.manifest.clone();
    let base = manifest.new_base(&aof.names, rewrite.base_is_rdb);
    let mut renames = vec![(rewrite.temp_base.clone(), absolute(&base))];
    log::notice(&format!("The new AOF base file is {}", text(&base)));
    // An AOF that was enabled during this rewrite has no incremental file yet.
    let is_on = aof.writer.is_some();
    let successor = aof.writer.as_ref().and_then(|writer| writer.successor());
    let successor_file = successor.map(|successor| successor.file.clone());
    if is_on {
        debug_assert_eq!(successor.is_none(), rewrite.incremental_is_temp, "a rewrite has one new incremental file");
        let temp_path = match successor {
            Some(successor) => successor.temp_path.clone(),
            None => absolute(&aof.names.temp_incremental()),
        };
        let name = manifest.new_incremental(&aof.names, rewrite.offset.0);
        log::notice(&format!("The new AOF incr file is {}", text(&name)));
        renames.push((temp_path, absolute(&name)));
    }
    // The new base contains the writes of all incremental files except the new one.
    let kept_count = if is_on { 1 } else { 0 };
    manifest.retire_incrementals(kept_count);
    // The *history* lists the obsolete files, which now include the old base and the retired incremental files.
    let removals = manifest.history.iter().map(|file| absolute(&file.name)).collect();
    let new_manifest = aof.new_manifest(&manifest, |path| disk.absolute(path));
    // A second manifest, without the obsolete files, is installed after they have been removed.
    let cleaned = if keeps_history {
        None
    } else {
        for file in std::mem::take(&mut manifest.history) {
            log::notice(&format!("Removing the history file {} in the background", text(&file.name)));
        }
        Some(aof.new_manifest(&manifest, |path| disk.absolute(path)))
    };
    aof.committing = Some(Committing { rewrite, manifest, base_bytes, is_unwanted: false });
    let commit = Box::new(Commit { renames, manifest: new_manifest, removals, cleaned, lineage });
    let Some(background) = &mut aof.background else { return };
    match successor_file {
        Some(file) => background.commit_with_successor(commit, file),
        None => background.send(Order::Commit(commit)),
    }
}

/// Handles the result of `commit`: the new files were installed, or installing them failed.
pub(crate) fn committed(server: &mut Server, result: Result<(), String>) {
    let Some(Committing { rewrite, manifest, base_bytes, is_unwanted }) = server.persistence.aof.committing.take()
    else {
        return;
    };
    if is_unwanted {
        // The AOF existed only for a backup, which has already requested the removal of these files.
        return;
    }
    if let Err(why) = result {
        log::warning(&format!("Cannot install the rewritten AOF: {why}"));
        // The new manifest may be on disk despite the error, so its file numbers must not be reused.
        server.persistence.aof.manifest.skip_numbers_of(&manifest);
        failed(server, Failure { incremental_is_temp: rewrite.incremental_is_temp, why });
        return;
    }
    let aof = &mut server.persistence.aof;
    aof.manifest = manifest;
    aof.lineage = Lineage::AHEAD;
    // The base is now the only file besides the open one.
    aof.other_bytes = base_bytes;
    aof.last_rewrite_ok = true;
    aof.rewrites += 1;
    aof.limit.consecutive_failures = 0;
    if let Some(writer) = &mut aof.writer
        && let Some(obsolete) = writer.switch_to_successor()
    {
        // Closing the last handle of a removed file frees its blocks, which can be slow.
        aof.send(Order::Free(Box::new(obsolete)));
    }
    // The AOF may have been disabled and re-enabled meanwhile. Enabling it starts another rewrite.
    if aof.state != AofState::Off
        && let Some(writer) = &mut aof.writer
    {
        // The open file's checksum also covers the files before it, which the new base has replaced.
        writer.rebase(&rewrite.checksum.lock());
        debug_assert!(rewrite.epoch <= server.propagation.ended_epoch(), "a base file holds only ended epochs");
        resume_on_new_base(aof, &rewrite, server.now);
    }
    log::notice("Background AOF rewrite finished successfully");
    aof::follow(server);
    backup::handle_base_written(&mut server.persistence, &*server.host);
}

/// Updates an enabled AOF after the files of `rewrite` were installed. The writes in the new base are now durable.
fn resume_on_new_base(aof: &mut Aof, rewrite: &Rewrite, now: Now) {
    if aof.state == AofState::WaitRewrite {
        aof.last_sync = now.mono;
    }
    aof.state = AofState::On;
    let has_lost_writes = matches!(aof.trust, Trust::Lost(_));
    if rewrite.incremental_is_temp {
        if has_lost_writes {
            log::notice("The append only file has been repaired; accepting writes again");
            aof.trust = Trust::Good;
        }
        // The background job may trust the AOF again, because earlier failures concerned other files.
        aof.send(Order::Trust);
    } else if has_lost_writes {
        // The lost writes may belong to the incremental file that stays in use with the new base. Only a rewrite with
        // a temporary incremental file is certain to be complete.
        aof.rewrite_scheduled = true;
    }
    aof.released = aof.released.max(rewrite.epoch);
    aof.synced_offset = aof.synced_offset.max(rewrite.offset);
    // The writes made during the rewrite are in the open file, and may still need an fsync.
    aof.unsynced = true;
    aof.rewrite_base_bytes = aof.current_bytes();
}

/// Counts a failed rewrite, and decides whether it is retried.
fn note_failure(persistence: &mut Persistence, now: Now) {
    let aof = &mut persistence.aof;
    aof.last_rewrite_ok = false;
    aof.limit.consecutive_failures += 1;
    aof.last_retry = now.mono;
    // The AOF leaves `WaitRewrite` and `Trust::Lost` only through a successful rewrite, so another attempt is
    // scheduled.
    aof.rewrite_scheduled = lacks_valid_files(aof);
}

/// Cleans up after a rewrite that had begun, and fails the backup that depends on it, if any.
pub(crate) fn failed(server: &mut Server, Failure { incremental_is_temp, why }: Failure) {
    drop_successor(&mut server.persistence.aof);
    if incremental_is_temp {
        drop_temp_incremental(&mut server.persistence.aof, &*server.host);
    }
    note_failure(&mut server.persistence, server.now);
    aof::follow(server);
    if server.persistence.backup.state.needs_files() {
        backup::fail(server, &format!("snapshot rewrite failed: {why}"));
    }
}

/// Removes the temporary incremental file of a rewrite that failed.
fn drop_temp_incremental(aof: &mut Aof, host: &dyn Host) {
    let disk = host.disk();
    let name = aof.names.temp_incremental();
    log::notice(&format!("Removing the temp incr aof file {}", text(&name)));
    aof.writer = None;
    // Commands that could not be written to the temporary file are not needed, so a failed write to it is forgotten.
    if matches!(aof.trust, Trust::WriteFailed(_)) {
        aof.trust = Trust::Good;
    }
    // Unlink immediately, because the next rewrite creates a file with the same name. If unlinking fails, the next
    // rewrite truncates the file.
    if let Ok(content) = disk.unlink(&aof.names.path(&name)) {
        // Freeing the file's blocks can be slow, so it happens in the background.
        aof.send(Order::Free(content));
    }
}

/// Aborts the running rewrite, if any.
pub(crate) fn abandon(cx: &mut PersistenceContext<'_>) {
    let Some(rewrite) = cx.persistence.aof.rewrite.take() else { return };
    // Dropping the snapshot signals its writer job to stop.
    cx.persistence.running = None;
    cx.keyspace.discard_snapshot();
    drop_successor(&mut cx.persistence.aof);
    if rewrite.incremental_is_temp {
        drop_temp_incremental(&mut cx.persistence.aof, cx.host);
    }
    // The writer does not delete a base that it has already written completely.
    cx.persistence.aof.send(Order::Remove(vec![rewrite.temp_base]));
}

/// Is a rewrite running whose successor no manifest can list yet? Once the commit is requested, a restart may load
/// either incremental file, so both need every write.
pub(super) fn has_uncommitted_successor(aof: &Aof) -> bool {
    aof.rewrite.is_some() && aof.writer.as_ref().is_some_and(|writer| writer.successor().is_some())
}

/// Fails the running rewrite and frees its disk space, so that the failed write can be retried in this turn.
#[cold]
pub(super) fn abort_for_write_error(server: &mut Server, error: &std::io::Error) {
    let aof = &server.persistence.aof;
    debug_assert!(has_uncommitted_successor(aof), "only unlisted files are truncated");
    let why = reason(error);
    log::warning(&format!("Aborting the AOF rewrite to free its disk space, because a write to the AOF failed: {why}"));
    // The removal in the background would free the space too late. It still does so if a truncation fails.
    if let Some(successor) = aof.writer.as_ref().and_then(|writer| writer.successor()) {
        let _ = successor.file.truncate(0);
    }
    if let Some(rewrite) = &aof.rewrite
        && let Ok(base) = server.host.disk().open_append(&rewrite.temp_base)
    {
        let _ = base.truncate(0);
    }
    abandon(&mut PersistenceContext::of(server));
    failed(server, Failure::abandoned(&why));
}

/// Called before the dataset is reloaded from the AOF. A rewrite with a temporary incremental file is aborted and
/// rescheduled, because its data may differ from the files that are loaded. Any other rewrite continues, because its
/// files hold the same data as those.
pub(crate) fn restart_if_independent(cx: &mut PersistenceContext<'_>) {
    if cx.persistence.aof.rewrite.as_ref().is_some_and(|rewrite| rewrite.incremental_is_temp) {
        abandon(cx);
        cx.persistence.aof.rewrite_scheduled = true;
    }
}

/// Aborts the running rewrite because the AOF is being enabled or disabled.
pub(crate) fn cancel(cx: &mut PersistenceContext<'_>) {
    if cx.persistence.aof.rewrite.is_some() {
        log::notice(&format!("Killing running AOF rewrite child: {}", cx.identity.process_id));
        abandon(cx);
    }
}

/// Enables the AOF by starting a rewrite.
///
/// # Errors
/// The error for the client if that fails.
pub(crate) fn turn_on(server: &mut Server) -> Result<(), String> {
    // A rewrite that began while the AOF was off has no incremental file, so it would only delay the first usable one.
    cancel(&mut PersistenceContext::of(server));
    server.persistence.aof.state = AofState::WaitRewrite;
    match request(server) {
        Ok(()) => Ok(()),
        // `Busy` means that an earlier rewrite is being committed, which `cancel` does not abort.
        Err(RewriteRefusal::Scheduled | RewriteRefusal::Busy) => {
            server.persistence.aof.rewrite_scheduled = true;
            log::notice(
                "AOF was enabled but there is already another background operation. An AOF background was scheduled to \
                 start when possible.",
            );
            Ok(())
        }
        Err(RewriteRefusal::Failed(_)) => {
            let aof = &mut server.persistence.aof;
            aof.state = AofState::Off;
            aof.rewrite_scheduled = false;
            aof.writer = None;
            aof::follow(server);
            Err("Unable to turn on AOF. Check server logs.".to_owned())
        }
    }
}

/// Removes unfinished files left by the rewrites of an earlier process. Only rewrites use these names.
pub(crate) fn remove_leftovers(persistence: &mut Persistence, host: &dyn Host) {
    let disk = host.disk();
    let aof = &mut persistence.aof;
    let found = disk.list(aof.names.dir()).unwrap_or_default();
    let found = found.into_iter().filter(|name| aof.names.is_temp_base(name.as_os_str().as_bytes()));
    let paths: Vec<PathBuf> = found.map(|name| disk.absolute(&aof.names.dir().join(name))).collect();
    if !paths.is_empty() {
        log::notice(&format!("Removing {} unfinished AOF files in the background", paths.len()));
        aof.send(Order::Remove(paths));
    }
}

/// The delay before the next attempt after `failures` consecutive failures.
fn retry_pause_us(failures: u64) -> u64 {
    let doublings = failures.saturating_sub(1).min(RETRY_DOUBLINGS_MAX);
    RETRY_US << doublings
}

/// Is a rewrite scheduled, with no other operation or retry delay to wait for?
pub(crate) fn is_scheduled_due(server: &Server) -> bool {
    let aof = &server.persistence.aof;
    if !aof.rewrite_scheduled {
        return false;
    }
    let is_busy = !snapshot::is_free(server) || aof.committing.is_some();
    let backup_needs_files = server.persistence.backup.state.needs_files();
    let failures = aof.limit.consecutive_failures;
    let follows_failure = failures > 0 || matches!(aof.trust, Trust::Lost(_));
    let is_backing_off = follows_failure && server.now.mono.since(aof.last_retry) < retry_pause_us(failures);
    !is_busy && !backup_needs_files && !is_backing_off
}

/// The percentage by which the files have grown since the last rewrite, if that calls for another one.
pub(super) fn excess_growth(aof: &Aof, config: &Config) -> Option<i64> {
    let percentage = i64::from(config.auto_aof_rewrite_percentage);
    let min_bytes = config.auto_aof_rewrite_min_size.max(0) as u64;
    let bytes = aof.current_bytes();
    if aof.state != AofState::On || percentage == 0 || aof.is_rewriting() || bytes <= min_bytes {
        return None;
    }
    let base = aof.rewrite_base_bytes.max(1);
    let percent_of_base = (bytes as i64).saturating_mul(100) / base as i64;
    let growth = percent_of_base - 100;
    (growth >= percentage).then_some(growth)
}

/// Returns true if a rewrite must begin for this `excess_growth`, and false while failed rewrites delay it.
pub(super) fn poll_automatic(aof: &mut Aof, growth: i64, now: Now) -> bool {
    // After repeated failures, this call may start a delay. Only that call returns the length, so it is logged once.
    let (must_wait, new_delay_minutes) = aof.limit.holds_back(now.mono);
    if !must_wait {
        log::notice(&format!("Starting automatic rewriting of AOF on {growth}% growth"));
        return true;
    }
    if let Some(minutes) = new_delay_minutes {
        let count = aof.limit.consecutive_failures;
        log::warning(&format!(
            "Background AOF rewrite has repeatedly failed {count} times and triggered the limit, will retry in {minutes} \
             minutes"
        ));
    }
    false
}

/// Removes obsolete history files, unless the configuration keeps them. They are deleted once the background job has
/// executed the returned number of requests.
pub fn remove_history(cx: &mut PersistenceContext<'_>) -> Option<u64> {
    let disk = cx.host.disk();
    let keeps_history = cx.config.aof_disable_auto_gc;
    let aof = &mut cx.persistence.aof;
    // A rewrite removes these files itself, and its new manifest must not be overwritten with the current one.
    if keeps_history || aof.manifest.history.is_empty() || aof.is_rewriting() || aof.background.is_none() {
        return None;
    }
    let mut paths = Vec::new();
    for file in std::mem::take(&mut aof.manifest.history) {
        log::notice(&format!("Removing the history file {} in the background", text(&file.name)));
        paths.push(disk.absolute(&aof.names.path(&file.name)));
    }
    let manifest = aof.new_manifest(&aof.manifest, |path| disk.absolute(path));
    aof.send(Order::Remove(paths));
    aof.send(Order::Persist(manifest));
    Some(aof.orders())
}
