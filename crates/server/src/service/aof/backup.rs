//! BACKUP. An AOF rewrite produces the base, which is hard-linked into the backup directory. Sealing does the same for
//! the incremental files and writes a manifest. A disabled AOF is enabled for the duration of the backup.
//!
//! To *pin* a file is to create that hard link, which the AOF's background job does.
//!
//! | from | to | when |
//! |---|---|---|
//! | `Idle`, `Failed` | `Pending` | BACKUP START |
//! | `Pending` | `Snapshotting` | a rewrite of the enabled AOF is running; or nothing is, so one begins |
//! | `Snapshotting` | `Incrementing` | the new base is pinned |
//! | `Incrementing` | `Sealing` | BACKUP SEAL |
//! | `Sealing` | `Sealed` | the incremental files are pinned, and the manifest is written |
//! | `Pending` to `Sealing` | `Failed` | a step fails, the AOF is disabled, or BACKUP ABORT |
//! | `Sealed`, `Failed` | `Idle` | BACKUP CLEANUP, or a sealed backup reaches `backup-sealed-ttl` |
//!
//! The job executes requests (`Order`) in sequence, so the count of requests sent so far (`Aof::orders`) identifies the
//! latest one. `Trust::Good` means that the AOF has no unresolved disk error.

use std::path::{Path, PathBuf};

use crate::base::disk::reason;
use crate::base::{Host, log};
use crate::persistence::aof::{Aof, AofState, Manifest, Names, NewManifest, Order, Pin, PinFailure, Trust, path_of};
use crate::persistence::{Backup, BackupState, Persistence};
use crate::resp::CommandError;
use crate::state::Server;
use crate::state::client::wake::refuse_aof_waiter;

use super::rewrite;
use crate::service::{PersistenceContext, aof, snapshot};

const CANNOT_SYNC: &str = "Can't fsync the INCR file for the backup";

/// Why a backup in progress was aborted.
#[derive(Clone, Copy)]
pub(super) struct Failure<'a> {
    /// The error for the client that waits for BACKUP SEAL.
    reply: &'a str,
    /// The error in BACKUP STATUS.
    why: &'a str,
}

impl<'a> Failure<'a> {
    /// Writes to the AOF may be lost.
    pub(super) const UNSYNCED: Self = Failure { reply: CANNOT_SYNC, why: "failed to fsync INCR AOF" };

    fn new(why: &'a str) -> Self {
        Failure { reply: why, why }
    }
}

/// BACKUP START. In a transaction, the backup begins later, so that its base holds the whole transaction.
///
/// # Errors
/// If the backup cannot begin.
pub fn start(server: &mut Server, in_transaction: bool) -> Result<(), CommandError> {
    let state = server.persistence.backup.state;
    if state.is_in_progress() {
        return Err(CommandError::err("A backup is already in progress, ABORT it first"));
    }
    if state == BackupState::Sealed {
        return Err(CommandError::err("A sealed backup exists, CLEANUP it first"));
    }
    let disk = server.host.disk();
    let name = server.config.backupdirname.display().into_owned();
    let dir = disk.absolute(Path::new(&name));
    let names = disk
        .create_dir(&dir)
        .and_then(|_| disk.list(&dir))
        .map_err(|error| CommandError::err(format!("Can't create backup directory {name}: {}", reason(&error))))?;
    if !names.is_empty() {
        return Err(CommandError::err(format!("Backup directory {name} is not empty, CLEANUP it first")));
    }
    // The number that identifies a hard-link request keeps increasing across backups, so that a late result for the
    // previous backup is not attributed to this one.
    let pin = server.persistence.backup.pin;
    server.persistence.backup = Backup { state: BackupState::Pending, dir, pin, ..Backup::default() };
    if !in_transaction {
        begin_pending(server);
    }
    match server.persistence.backup.state {
        BackupState::Failed => Err(CommandError::err("Can't start the AOF rewrite for the backup")),
        _ => Ok(()),
    }
}

/// Begins the requested backup, once nothing else is running.
pub(crate) fn begin_pending(server: &mut Server) {
    if server.persistence.backup.state != BackupState::Pending {
        return;
    }
    if can_reuse_rewrite(&server.persistence.aof) {
        server.persistence.backup.state = BackupState::Snapshotting;
        server.persistence.backup.start_time = server.now.unix().seconds();
        return;
    }
    let persistence = &server.persistence;
    // An open propagation unit is a transaction, which a switch of files would split.
    let is_busy = !snapshot::is_free(server)
        || persistence.loading.is_some()
        || persistence.aof.is_rewriting()
        || persistence.aof.trust != Trust::Good
        || server.propagation.is_within_unit();
    if is_busy {
        return;
    }
    let aof = &server.persistence.aof;
    let turns_on = aof.state == AofState::Off;
    // The AOF's files are removed after the backup only if none existed before it.
    let removes_aof = turns_on && aof.manifest.is_empty() && aof.manifest.history.is_empty();
    let backup = &mut server.persistence.backup;
    backup.turned_on_aof = turns_on;
    backup.removes_aof = removes_aof;
    let has_begun = if turns_on { rewrite::turn_on(server).is_ok() } else { rewrite::request(server).is_ok() };
    if !has_begun {
        let why = if turns_on {
            "failed to temporarily enable AOF for backup"
        } else {
            "failed to start AOF rewrite for backup"
        };
        fail(server, why);
        return;
    }
    server.persistence.backup.state = BackupState::Snapshotting;
    server.persistence.backup.start_time = server.now.unix().seconds();
}

/// Whether a rewrite is running whose base and incremental file will hold all writes, and can serve the backup.
fn can_reuse_rewrite(aof: &Aof) -> bool {
    aof.state == AofState::On && aof.trust == Trust::Good && aof.rewrite.is_some()
}

/// Handles a completed rewrite: its base becomes the first file of the backup.
pub(crate) fn handle_base_written(persistence: &mut Persistence, host: &dyn Host) {
    if persistence.backup.state != BackupState::Snapshotting {
        return;
    }
    if let Some(base) = &persistence.aof.manifest.base {
        let name = base.name.clone();
        pin(persistence, host, vec![name], None);
    }
}

/// Asks the background job to hard-link the AOF files `names` into the backup directory, and then to write `manifest`
/// there, if given. `pinned` handles the result.
fn pin(persistence: &mut Persistence, host: &dyn Host, mut names: Vec<Vec<u8>>, manifest: Option<&Manifest>) {
    let disk = host.disk();
    let backup = &mut persistence.backup;
    let aof = &mut persistence.aof;
    let links =
        names.iter().map(|name| (disk.absolute(&aof.names.path(name)), backup.dir.join(path_of(name)))).collect();
    let backup_names = Names::new(&backup.dir, aof.names.stem());
    if manifest.is_some() {
        names.push(backup_names.manifest());
    }
    let manifest = manifest.map(|manifest| NewManifest {
        temp: backup_names.path(&backup_names.temp_manifest()),
        path: backup_names.path(&backup_names.manifest()),
        text: manifest.emit(),
    });
    // Remember the request's number and its files until the result arrives.
    backup.pin += 1;
    backup.pinning = names;
    aof.send(Order::Pin(Box::new(Pin { number: backup.pin, links, manifest, dir: backup.dir.clone() })));
    backup.pin_orders = aof.orders();
}

/// Handles the result of the `pin` request `number`, and advances the backup's state on success. The caller must pass
/// an error to `interrupt`, which aborts the backup.
pub(super) fn pinned(
    cx: &mut PersistenceContext<'_>,
    number: u64,
    result: Result<(), PinFailure>,
) -> Result<(), Failure<'static>> {
    let now = cx.now;
    let backup = &mut cx.persistence.backup;
    if number != backup.pin {
        // This is the late result of an earlier request.
        return Ok(());
    }
    match (backup.state, result) {
        (BackupState::Snapshotting, Ok(())) => {
            backup.files.append(&mut backup.pinning);
            backup.state = BackupState::Incrementing;
            let name = backup.files.first().map(|name| String::from_utf8_lossy(name)).unwrap_or_default();
            log::notice(&format!("BACKUP: snapshot pinned ({name}), now accumulating writes"));
        }
        (BackupState::Snapshotting, Err(_)) => return Err(Failure::new("failed to pin snapshot file")),
        (BackupState::Sealing, Ok(())) => {
            backup.files.append(&mut backup.pinning);
            backup.state = BackupState::Sealed;
            backup.end_time = now.unix().seconds();
            backup.sealed = now.mono;
            log::notice(&format!("BACKUP: sealed backup in {}", cx.config.backupdirname.display()));
        }
        // The job refused to link the files, because an earlier disk error may have left them incomplete.
        (BackupState::Sealing, Err(PinFailure::Distrust)) => return Err(Failure::UNSYNCED),
        (BackupState::Sealing, Err(PinFailure::Link)) => {
            return Err(Failure { reply: "Can't pin the INCR AOF for the backup", why: "failed to pin INCR AOF" });
        }
        (BackupState::Sealing, Err(PinFailure::Manifest)) => {
            return Err(Failure { reply: "Can't write the backup manifest", why: "failed to write backup manifest" });
        }
        // The backup was aborted in the meantime. The abort has already arranged the removal of its files.
        _ => {}
    }
    Ok(())
}

/// BACKUP SEAL. The backup is sealed once the AOF background job has executed the returned number of requests. Returns
/// `None` in a transaction: sealing is deferred to the end of the turn, so that the transaction is not split.
///
/// # Errors
/// If the backup cannot be sealed.
pub fn seal(server: &mut Server, in_transaction: bool) -> Result<Option<u64>, CommandError> {
    if server.persistence.backup.state != BackupState::Incrementing {
        return Err(CommandError::err("No backup ready to seal (must be in the incrementing state)"));
    }
    if in_transaction {
        server.persistence.backup.state = BackupState::Sealing;
        server.persistence.backup.seals_after_turn = true;
        return Ok(None);
    }
    seal_now(server).map(Some)
}

/// Seals a backup whose BACKUP SEAL was issued in a transaction. It blocks until the background job has finished, so
/// that the reply is not sent earlier.
pub(crate) fn seal_after_turn(server: &mut Server) {
    if server.persistence.backup.seals_after_turn {
        server.persistence.backup.seals_after_turn = false;
        // A failure is reported only by BACKUP STATUS and the log, because the client's reply is already buffered
        // (though not yet sent).
        let _ = seal_now(server);
        aof::wait_for_background(server);
    }
}

/// Stops appending to the current incremental file, and requests that all incremental files be pinned. The backup is
/// sealed once the background job has executed the returned number of requests.
fn seal_now(server: &mut Server) -> Result<u64, CommandError> {
    aof::write_now(server);
    let aof = &server.persistence.aof;
    let is_written = aof.trust == Trust::Good && aof.writer.as_ref().is_some_and(|writer| writer.pending() == 0);
    if !is_written {
        fail(server, "failed to fsync INCR AOF");
        return Err(CommandError::err(CANNOT_SYNC));
    }
    let offset = server.propagation.offset();
    server.persistence.aof.manifest.end_last_incremental(offset.0);
    let manifest = server.persistence.aof.manifest.for_backup();
    let names = manifest.incremental.iter().map(|file| file.name.clone()).collect();
    // A hard link shares the file's content, so later writes must not go to a pinned file. A temporary AOF is disabled
    // below; any other continues in a new file.
    if is_temporary(server) {
        aof::write_and_sync(server);
    } else {
        let is_temp = false;
        let rotation = rewrite::open_incremental(server, is_temp);
        if rotation.is_err() {
            // The current file stays in use, so clear its end offset. The size argument affects only the unused result.
            server.persistence.aof.manifest.reopen_last_incremental(0);
            fail(server, "failed to rotate the live AOF");
            return Err(CommandError::err("Can't rotate the live AOF after sealing the backup"));
        }
    }
    server.persistence.backup.state = BackupState::Sealing;
    pin(&mut server.persistence, &*server.host, names, Some(&manifest));
    stop_temporary_aof(server);
    Ok(server.persistence.backup.pin_orders)
}

/// Is the AOF enabled only for the backup?
fn is_temporary(server: &Server) -> bool {
    server.persistence.backup.turned_on_aof && !server.config.appendonly
}

/// Disables an AOF that was enabled only for a backup, and removes all its files if none existed before.
fn stop_temporary_aof(server: &mut Server) {
    if !is_temporary(server) || server.persistence.aof.state == AofState::Off {
        return;
    }
    server.persistence.backup.turned_on_aof = false;
    // While the AOF is valid, only BGREWRITEAOF can have scheduled a rewrite, which the backup has postponed.
    let aof = &server.persistence.aof;
    let is_rewrite_postponed = aof.rewrite_scheduled && aof.state == AofState::On && aof.trust == Trust::Good;
    aof::turn_off(server);
    server.persistence.aof.rewrite_scheduled = is_rewrite_postponed;
    if server.persistence.backup.removes_aof {
        remove_aof_files(&mut server.persistence, &*server.host);
    }
}

/// Asks the background job to remove all files of the AOF, including those of a rewrite that is being committed.
fn remove_aof_files(persistence: &mut Persistence, host: &dyn Host) {
    let disk = host.disk();
    let aof = &mut persistence.aof;
    debug_assert!(aof.writer.is_none(), "the AOF is closed before its files are removed");
    let mut manifests = vec![std::mem::take(&mut aof.manifest)];
    if let Some(committing) = &mut aof.committing {
        // This makes `rewrite::committed` ignore the result.
        committing.is_unwanted = true;
        manifests.push(std::mem::take(&mut committing.manifest));
    }
    let files = manifests.iter().flat_map(|manifest| manifest.files().chain(&manifest.history));
    let paths = files.map(|file| disk.absolute(&aof.names.path(&file.name))).collect();
    // The manifest is removed first, so that a crash does not leave it without its files.
    aof.send(Order::Remove(vec![disk.absolute(&aof.names.path(&aof.names.manifest()))]));
    aof.send(Order::SyncDir(disk.absolute(aof.names.dir())));
    aof.send(Order::Remove(paths));
}

/// Aborts the backup in progress, if any, and removes its files.
pub(crate) fn fail(server: &mut Server, why: &str) {
    interrupt(server, Failure::new(why));
}

/// Like `fail`, with a different error for the client that waits for BACKUP SEAL.
pub(super) fn interrupt(server: &mut Server, Failure { reply, why }: Failure<'_>) {
    if !server.persistence.backup.state.is_in_progress() {
        return;
    }
    log::warning(&format!("BACKUP: failed: {why}"));
    if server.persistence.backup.state == BackupState::Sealing {
        // The client of BACKUP SEAL waits for the pin request, which `pin_orders` identifies.
        refuse_aof_waiter(server, server.persistence.backup.pin_orders, &format!("ERR {reply}"));
    }
    let backup = &mut server.persistence.backup;
    backup.state = BackupState::Failed;
    backup.error = why.to_owned();
    backup.seals_after_turn = false;
    let pinned_names = std::mem::take(&mut backup.files);
    let requested_names = std::mem::take(&mut backup.pinning);
    let names = pinned_names.into_iter().chain(requested_names);
    let paths: Vec<PathBuf> = names.map(|name| backup.dir.join(path_of(&name))).collect();
    if !paths.is_empty() {
        server.persistence.aof.send(Order::Remove(paths));
    }
    stop_temporary_aof(server);
}

/// BACKUP ABORT.
///
/// # Errors
/// If no backup is in progress.
pub fn abort(server: &mut Server) -> Result<(), CommandError> {
    let state = server.persistence.backup.state;
    if !state.is_in_progress() {
        return Err(CommandError::err("No backup in progress"));
    }
    fail(server, "aborted by user");
    Ok(())
}

/// BACKUP CLEANUP: removes all files in the backup directory, whatever their origin. They are deleted once the AOF
/// background job has executed the returned number of requests. Returns None if there are no files.
///
/// # Errors
/// If a backup is in progress.
pub fn clean_up(cx: &mut PersistenceContext<'_>) -> Result<Option<u64>, CommandError> {
    if cx.persistence.backup.state.is_in_progress() {
        return Err(CommandError::err("Backup is in progress"));
    }
    let disk = cx.host.disk();
    let backup = std::mem::take(&mut cx.persistence.backup);
    // As in `start`, the numbers of hard-link requests keep increasing across backups.
    cx.persistence.backup.pin = backup.pin;
    // Without a recorded backup, the configured directory may still hold the files of an earlier process.
    let dir = if backup.dir.as_os_str().is_empty() {
        disk.absolute(Path::new(cx.config.backupdirname.display().as_ref()))
    } else {
        backup.dir
    };
    // A missing directory counts as an empty one.
    let paths: Vec<PathBuf> = disk.list(&dir).unwrap_or_default().iter().map(|name| dir.join(name)).collect();
    if paths.is_empty() {
        return Ok(None);
    }
    aof::start_background(cx.persistence, cx.host).map_err(|error| CommandError::err(reason(&error)))?;
    cx.persistence.aof.send(Order::Remove(paths));
    Ok(Some(cx.persistence.aof.orders()))
}

/// Removes a sealed backup that is older than `backup-sealed-ttl`.
pub fn cron(cx: &mut PersistenceContext<'_>) {
    let ttl = cx.config.backup_sealed_ttl;
    let backup = &cx.persistence.backup;
    let age_seconds = cx.now.mono.since(backup.sealed) / 1_000_000;
    let is_expired = ttl > 0 && age_seconds >= ttl.unsigned_abs();
    if backup.state != BackupState::Sealed || !is_expired {
        return;
    }
    log::notice(&format!("BACKUP: auto cleaning sealed backup after {ttl} seconds"));
    // The backup is sealed, so this is not refused. If no thread can be started, the backup is forgotten anyway, and
    // its files stay until BACKUP CLEANUP.
    let _ = clean_up(cx);
}
