//! The AOF: writes the commands that the commit step has collected, requests fsyncs according to `appendfsync`, and
//! handles disk errors. Deliberately absent: the file format (`persistence::aof`). Called by `commit`, `commands` and
//! `node`.
//!
//! With `always`, a background job makes one fsync for all writes of a turn. The turns that run during an fsync form
//! the group for the next one. A *turn* is one iteration of the event loop, and an *epoch* numbers a turn that writes.
//! An epoch is *released* once its replies may be sent.
//!
//! `AofState` records whether the AOF is enabled:
//!
//! | from | to | when |
//! |---|---|---|
//! | `Off` | `On` | the server starts with `appendonly yes` (`open_at_start`) |
//! | `Off` | `WaitRewrite` | the AOF is enabled at run time (`rewrite::turn_on`) |
//! | `WaitRewrite` | `On` | the files of its first rewrite are installed (`rewrite::committed`) |
//! | `On`, `WaitRewrite` | `Off` | the AOF is disabled (`turn_off`), or `rewrite::turn_on` fails |
//!
//! `Trust` records whether its files can be written. Clients' writes are refused unless it is `Good`.
//!
//! | from | to | when |
//! |---|---|---|
//! | `Good` | `WriteFailed` | a write fails; the commands stay in the buffer |
//! | `WriteFailed` | `Good` | a retry succeeds, or the file was temporary and is removed |
//! | `Good`, `WriteFailed` | `Lost` | an fsync, a manifest update or the background job fails (`mark_untrusted`) |
//! | `Lost` | `Good` | a rewrite has replaced all files |
//! | any | `Good` | the AOF is disabled |
//!
//! The background job executes requests (`Order`) in sequence. `epoch::end` ends the current epoch, which moves its
//! commands to the writer's buffer. `Propagation::ended_at` is the offset up to which that has happened.
//! `unsynced::drop_unacknowledged` disconnects the clients whose held replies depend on writes that may be lost.

pub mod backup;
pub mod rewrite;

use std::io;
use std::path::Path;
use std::sync::Arc;

use crate::base::disk::{Disk, reason};
use crate::base::{CommitEpoch, Host, MonoTime, PropagationOffset, log};
use crate::config::{AppendFsync, Config};
use crate::keyspace::SnapshotSize;
use crate::persistence::aof::{
    Aof, AofState, Background, Lineage, Manifest, Names, Order, SharedChecksum, Trust, Writer, sync_names,
};
use crate::persistence::rdb::{FileSink, RdbWriter};
use crate::persistence::{LoadedFrom, Persistence, PieceSink};
use crate::replication::Replication;
use crate::service::PersistenceContext;
use crate::state::client::wake::{refuse_aof_waiters, wake_aof_waiters, wake_synced};
use crate::state::memory::BUDGET_MIN;
use crate::state::{Propagation, Server};

use super::{epoch, lineage, snapshot};
use crate::dispatch::unsynced;

/// Recomputes whether writes are propagated and whether replies are held, after a change of the AOF's state.
pub use crate::state::apply::follow_consumers as follow;

/// The interval of `everysec`, and the delay between retries after a failure.
const SECOND_US: u64 = 1_000_000;
/// Under `appendfsync always`, the next fsync is delayed briefly for the clients that were just answered, so that all
/// writing clients share one fsync instead of forming two alternating groups. The delay is the last fsync's duration
/// divided by this value, and at most `GROUP_COMMIT_DELAY_US_MAX`.
const GROUP_COMMIT_DIVISOR: u64 = 4;
const GROUP_COMMIT_DELAY_US_MAX: u64 = 1000;
/// The bounds on how long a turn waits for its own fsync under `appendfsync always`, so that its replies need not wait
/// for another turn. Within these bounds it waits as long as the turn has taken so far. If requests are queued, it
/// waits only the minimum.
const SYNC_WAIT_US_MIN: u64 = 300;
const SYNC_WAIT_US_MAX: u64 = 1000;
/// After an fsync has outlasted that wait, turns stop waiting for a backoff period within these bounds. The period
/// doubles with each consecutive slow fsync.
const SYNC_BACKOFF_US_MIN: u64 = 1000;
const SYNC_BACKOFF_US_MAX: u64 = 128_000;
/// The longest time that a write to the AOF is postponed while an fsync is running, because the write could block
/// behind the fsync.
const POSTPONE_US: u64 = 2 * SECOND_US;

/// The file names, from the configuration.
pub(crate) fn names(config: &Config) -> Names {
    Names::new(Path::new(config.appenddirname.display().as_ref()), &config.appendfilename.0)
}

/// Creates the AOF directory and starts the job that syncs its files, if they do not exist.
pub(super) fn prepare(cx: &mut PersistenceContext<'_>) -> io::Result<()> {
    cx.persistence.aof.names = names(cx.config);
    let disk = cx.host.disk();
    let dir = disk.absolute(cx.persistence.aof.names.dir());
    if let Err(error) = disk.create_dir(&dir) {
        let dir = cx.persistence.aof.names.dir().display();
        log::warning(&format!("Can't open or create append-only dir {dir}: {}", reason(&error)));
        return Err(error);
    }
    start_background(cx.persistence, cx.host)
}

/// Starts the AOF's background jobs, one for slow file operations and one for freeing, unless they are running.
pub(super) fn start_background(persistence: &mut Persistence, host: &mut dyn Host) -> io::Result<()> {
    if persistence.aof.background.is_none() {
        let (background, job, freeing) = Background::new(host.disk(), host.wake());
        host.spawn("aof", job)?;
        host.spawn("aof-free", freeing)?;
        persistence.aof.background = Some(background);
    }
    Ok(())
}

/// Opens the loaded AOF for appending, or creates its first files. `from` is the source of the dataset.
///
/// # Errors
/// If the files cannot be written.
pub(crate) fn open_at_start(server: &mut Server, from: LoadedFrom) -> io::Result<()> {
    prepare(&mut PersistenceContext::of(server))?;
    let disk = server.host.disk();
    let mut manifest = std::mem::take(&mut server.persistence.aof.manifest);
    let names = server.persistence.aof.names.clone();
    let loaded_manifest = manifest.clone();
    let checksum = std::mem::take(&mut server.persistence.aof.loaded_checksum);
    if manifest.is_empty() {
        create_empty_base(server, &disk, &names, &mut manifest, &checksum)?;
    }
    // Fsync the files and their directory, because a killed process may have left unsynced writes and renames. From
    // here on they count as durable.
    for file in manifest.files() {
        disk.sync(&names.path(&file.name))?;
    }
    sync_names(&*disk, names.dir())?;
    let mut writer = open_last_incremental(&mut server.propagation, &*disk, &names, &mut manifest, &checksum)?;
    if manifest != loaded_manifest {
        let new_manifest = server.persistence.aof.new_manifest(&manifest, |path| disk.absolute(path));
        new_manifest.persist(&*disk)?;
    }
    if loaded_manifest.is_empty() || from == LoadedFrom::Rdb {
        lineage::files(&PersistenceContext::of(server), &manifest).record_new_aof(&*disk);
    }
    // The writer knows the size of the last incremental file. The other files no longer change.
    let closed_count = manifest.incremental.len().saturating_sub(1);
    let closed_files = manifest.base.iter().chain(&manifest.incremental[..closed_count]);
    let other_bytes = closed_files.filter_map(|file| disk.size(&names.path(&file.name)).ok()).sum();
    let aof = &mut server.persistence.aof;
    aof.manifest = manifest;
    aof.lineage = Lineage::AHEAD;
    // If the loaded file ends with a replication position, the writer must revoke or replace it before it appends
    // commands.
    if aof.tells_position {
        writer.note_unknown_position();
    }
    aof.writer = Some(writer);
    // The first appended command must be preceded by a SELECT.
    server.propagation.forget_selected();
    aof.other_bytes = other_bytes;
    aof.rewrite_base_bytes = aof.current_bytes();
    aof.state = AofState::On;
    aof.synced_offset = server.propagation.offset();
    aof.last_sync = server.now.mono;
    rewrite::remove_history(&mut PersistenceContext::of(server));
    rewrite::remove_leftovers(&mut server.persistence, &*server.host);
    follow(server);
    Ok(())
}

/// Creates a base file without keys, and lists it in `manifest`.
fn create_empty_base(
    server: &mut Server,
    disk: &Arc<dyn Disk>,
    names: &Names,
    manifest: &mut Manifest,
    checksum: &SharedChecksum,
) -> io::Result<()> {
    let is_rdb = server.config.aof_use_rdb_preamble;
    let name = manifest.new_base(names, is_rdb);
    log::notice(&format!("Creating AOF base file {} on server start", String::from_utf8_lossy(&name)));
    let path = names.path(&name);
    if !is_rdb {
        let file = disk.create(&path)?;
        return file.sync();
    }
    let size = SnapshotSize::default();
    // No manifest is being written yet, so the base can use that temporary name.
    let temp = names.path(&names.temp_manifest());
    let syncs_incrementally = false;
    let yield_cpu = server.host.breathe();
    let file = FileSink::new(disk.clone(), &temp, &path, syncs_incrementally, yield_cpu);
    let is_aof_base = true;
    let options = snapshot::rdb_options(server, size, is_aof_base);
    RdbWriter::new(options, checksum.sink(file)).finish()?;
    Ok(())
}

/// Opens the last incremental file of `manifest` for appending, and resumes the propagation offset at its end. If the
/// manifest has no such file, one is created and listed. `checksum` covers the existing files.
fn open_last_incremental(
    propagation: &mut Propagation,
    disk: &dyn Disk,
    names: &Names,
    manifest: &mut Manifest,
    checksum: &SharedChecksum,
) -> io::Result<Writer> {
    let Some(last) = manifest.incremental.last() else {
        let name = manifest.new_incremental(names, propagation.offset().0);
        log::notice(&format!("Creating AOF incr file {} on server start", String::from_utf8_lossy(&name)));
        let file = disk.create(&names.path(&name))?;
        return Ok(Writer::new(file, 0, checksum.lock().next_file()));
    };
    log::notice(&format!("Opening AOF incr file {} on server start", String::from_utf8_lossy(&last.name)));
    let path = names.path(&last.name);
    let file = disk.open_append(&path)?;
    let len = disk.size(&path)?;
    let end_offset = manifest.reopen_last_incremental(len);
    propagation.resume(PropagationOffset(end_offset));
    Ok(Writer::new(file, len, checksum.lock().clone()))
}

/// Waits briefly for the fsync that this turn requested, if replies depend on it and recent fsyncs were fast. Returns
/// true if it has completed.
pub(crate) fn wait_for_quick_sync(server: &mut Server) -> bool {
    let now = server.now.mono;
    let aof = &server.persistence.aof;
    let has_waiting_replies = !server.waiters.held.is_empty() && aof.holds_replies;
    let was_requested_in_this_turn = aof.syncing_since == Some(now);
    if !has_waiting_replies || !was_requested_in_this_turn {
        return false;
    }
    // After a slow fsync, turns do not wait. An fsync that has already completed is still used, as that costs no time.
    let is_backing_off = now < aof.slow_until;
    if is_backing_off && has_pending_orders(aof) {
        return false;
    }
    let start_us = server.host.mono_us();
    let has_queued_requests = server.overload.detector.recent_delay_us() >= SYNC_WAIT_US_MIN;
    let wait_us = if has_queued_requests {
        SYNC_WAIT_US_MIN
    } else {
        let turn_us = start_us.saturating_sub(now.0);
        turn_us.clamp(SYNC_WAIT_US_MIN, SYNC_WAIT_US_MAX)
    };
    while has_pending_orders(&server.persistence.aof) {
        let waited_us = server.host.mono_us().saturating_sub(start_us);
        if waited_us >= wait_us {
            begin_sync_backoff(&mut server.persistence.aof, now);
            return false;
        }
        server.host.wait_for_jobs_at_most(wait_us - waited_us);
    }
    // The fsync was fast, so the backoff period returns to its minimum.
    server.persistence.aof.sync_wait_pause_us = 0;
    settle(server);
    true
}

/// Does the background job have requests left to execute?
fn has_pending_orders(aof: &Aof) -> bool {
    aof.background.as_ref().is_some_and(|background| background.waiting() > 0)
}

/// Stops turns from waiting for their fsync for one backoff period, and doubles the next period.
fn begin_sync_backoff(aof: &mut Aof, now: MonoTime) {
    let backoff_us = aof.sync_wait_pause_us.max(SYNC_BACKOFF_US_MIN);
    aof.slow_until = now.plus_us(backoff_us);
    aof.sync_wait_pause_us = (backoff_us * 2).min(SYNC_BACKOFF_US_MAX);
}

/// Is the AOF on, with no unresolved disk error?
fn is_healthy(aof: &Aof) -> bool {
    aof.state == AofState::On && aof.trust == Trust::Good
}

/// Whether a write may be postponed until the sync in flight completes, or until a failed write is due for a retry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Postpone {
    Allowed,
    Never,
}

/// May commands keep accumulating behind an fsync? A master bounds them by delaying its writers. A replica has to apply
/// its stream, so it writes them once the process could not hold as many again.
fn may_buffer_grow(server: &Server) -> bool {
    let pending_bytes = server.persistence.aof.writer.as_ref().map_or(0, Writer::pending);
    let lacks_room = pending_bytes >= BUDGET_MIN && server.memory.pressure.lacks_headroom_for(pending_bytes);
    !(lacks_room && server.is_replica())
}

/// Writes the buffered commands to the open incremental file, and requests an fsync if one is due.
pub(super) fn flush(server: &mut Server, postpone: Postpone) {
    let now = server.now.mono;
    let waiting_clients = server.waiters.held.len();
    let policy = server.config.appendfsync;
    let mut forced_at = server.persistence.aof_write_forced_at;
    let may_buffer_grow = may_buffer_grow(server);
    let aof = &mut server.persistence.aof;
    // No file is open, or the open file was abandoned after `Trust::Lost`.
    if !aof.takes_commands() {
        return;
    }
    // Under `everysec`, a write is postponed below if it could block behind an fsync of the same file, as in Redis. The
    // job's other work postpones nothing, because buffered commands are lost if the process is killed.
    let is_syncing = aof.background.as_ref().is_some_and(|background| background.is_syncing());
    let Some(writer) = &mut aof.writer else { return };
    // The end of a rewrite can empty the buffer of a failed write. The retry must still run, to clear the error.
    let has_failed_write = matches!(aof.trust, Trust::WriteFailed(_));
    // Even with nothing to write, earlier writes may be due for an fsync.
    if writer.pending() == 0 && !has_failed_write {
        sync_if_due(&mut PersistenceContext::of(server), waiting_clients);
        return;
    }
    let may_postpone = postpone == Postpone::Allowed;
    let waits_for_retry = aof.trust != Trust::Good && now.since(aof.last_retry) < SECOND_US;
    if may_postpone && waits_for_retry {
        return;
    }
    let waits_for_fsync = may_postpone && policy == AppendFsync::EverySec && is_syncing;
    if waits_for_fsync
        && may_buffer_grow
        && let Some(since) = aof.syncing_since
    {
        if now.since(since.max(forced_at)) < POSTPONE_US {
            return;
        }
        forced_at = now;
        aof.delayed_fsync += 1;
        log::limited_notice(
            "Asynchronous AOF fsync is taking too long (disk is busy?). Writing the AOF buffer without waiting for fsync \
             to complete, this may slow down the server.",
        );
    }
    if server.debug.aof_flush_sleep_us > 0 {
        server.host.sleep_us(server.debug.aof_flush_sleep_us);
    }
    let start_us = server.host.mono_us();
    let result = writer.write();
    let write_us = server.host.mono_us().saturating_sub(start_us);
    server.persistence.aof_write_forced_at = forced_at;
    record_write_latency(server, write_us);
    match result {
        Ok(()) => {
            handle_write_success(&mut server.persistence.aof, server.propagation.ended_at());
            sync_if_due(&mut PersistenceContext::of(server), waiting_clients);
        }
        Err(error) if rewrite::has_uncommitted_successor(&server.persistence.aof) => {
            rewrite::abort_for_write_error(server, &error);
            // The rewrite is gone, so this retries only once.
            flush(server, Postpone::Never);
        }
        Err(error) => handle_write_error(server, &error),
    }
}

/// Adds the duration of a write to the statistics and to the latency monitor.
/// The event names are those of Redis. A running snapshot counts as an active child.
fn record_write_latency(server: &mut Server, write_us: u64) {
    let event = if server.persistence.aof.syncing_since.is_some() {
        "aof-write-pending-fsync"
    } else if server.persistence.running.is_some() {
        "aof-write-active-child"
    } else {
        "aof-write-alone"
    };
    server.stats.aof_write_us += write_us;
    server.metrics.note_latency(&server.config, server.now, event, write_us / 1000);
    server.metrics.note_latency(&server.config, server.now, "aof-write", write_us / 1000);
}

/// Records that all commands up to `written_offset` are in the file. This ends `Trust::WriteFailed`, but not
/// `Trust::Lost`, which needs a rewrite.
fn handle_write_success(aof: &mut Aof, written_offset: PropagationOffset) {
    if matches!(aof.trust, Trust::WriteFailed(_)) {
        log::unlimited_warning("AOF write error looks solved. The server can write again.");
        aof.trust = Trust::Good;
    }
    aof.unsynced = true;
    aof.written_offset = written_offset;
}

/// Records a failed write, which `flush` retries later, and disconnects the clients whose held replies depend on it.
fn handle_write_error(server: &mut Server, error: &io::Error) {
    let aof = &mut server.persistence.aof;
    let was_retry = matches!(aof.trust, Trust::WriteFailed(_));
    if !was_retry {
        log::warning(&format!("Error writing to the AOF file: {}", reason(error)));
    }
    aof.last_retry = server.now.mono;
    // After writes were lost, the AOF becomes valid only when a rewrite completes. The state must not become
    // `WriteFailed`, which a successful retry would end.
    if matches!(aof.trust, Trust::Lost(_)) {
        return;
    }
    aof.trust = Trust::WriteFailed(reason(error));
    unsynced::drop_unacknowledged(server);
}

/// Requests a sync if `appendfsync` calls for one and none is in flight. `waiting_clients` is the number of clients
/// whose replies are held.
fn sync_if_due(cx: &mut PersistenceContext<'_>, waiting_clients: usize) {
    let now = cx.now.mono;
    let skips_fsync = cx.config.no_appendfsync_on_rewrite && cx.persistence.running.is_some();
    let aof = &mut cx.persistence.aof;
    let may_sync = is_healthy(aof) && aof.unsynced && aof.syncing_since.is_none();
    let is_due = match cx.config.appendfsync {
        AppendFsync::No => false,
        AppendFsync::Always => {
            // There is a deadline only while fewer clients wait than `finish_sync` expects.
            let group_commit_deadline = aof.gathers_until(waiting_clients);
            group_commit_deadline.is_none_or(|deadline| now >= deadline)
        }
        AppendFsync::EverySec => now.since(aof.last_sync) >= SECOND_US,
    };
    if !may_sync || !is_due {
        return;
    }
    debug_assert!(
        aof.writer.as_ref().is_none_or(|writer| writer.pending() == 0),
        "an epoch is written before it is synced or released"
    );
    if skips_fsync {
        // While a snapshot is running, `no-appendfsync-on-rewrite` releases the replies without an fsync.
        aof.released = cx.propagation.ended_epoch();
    } else {
        request_sync(cx);
    }
}

/// Asks the background job to fsync the open incremental file.
fn request_sync(cx: &mut PersistenceContext<'_>) {
    let now = cx.now.mono;
    let aof = &mut cx.persistence.aof;
    let Some(writer) = &mut aof.writer else { return };
    let Some(background) = &mut aof.background else { return };
    if aof.committing.is_some()
        && let Some(successor) = writer.successor()
    {
        // These requests follow a commit whose result is not known yet, so both files need the fsync. Only the second
        // request reports the writes as durable.
        let file = successor.file.clone();
        background.send(Order::Sync { file, epoch: CommitEpoch::NONE, offset: PropagationOffset::ZERO });
    } else if let Some(file) = writer.poll_writeback() {
        background.start_writeback(file);
    }
    let order =
        Order::Sync { file: writer.file().clone(), epoch: cx.propagation.ended_epoch(), offset: aof.written_offset };
    aof.unsynced = false;
    aof.last_sync = now;
    aof.syncing_since = Some(now);
    aof.send(order);
}

/// Handles the results of the background job.
/// These are disk errors, installed rewrites, a backup's hard links (*pins*), and completed fsyncs. Also releases the
/// durable epochs, and wakes the clients whose requests the job has executed.
pub(crate) fn settle(server: &mut Server) {
    let Some(background) = &server.persistence.aof.background else { return };
    if background.is_gone() {
        replace_background(server);
        return;
    }
    // The job publishes a result before it counts the request as done. The counts are read first, so that no request
    // is seen as done without its failure.
    let is_idle = background.waiting() == 0;
    let orders_done = background.done();
    let (synced_epoch, synced_offset) = background.synced();
    // Likewise, a commit that leaves the files unreliable is never seen without that failure.
    let commit = background.take_commit();
    let failure = background.take_failure();
    let pin = background.take_pin();
    if let Some(why) = failure {
        // `mark_untrusted` ignores an AOF that is off, but replies may still wait for its final fsync.
        if server.persistence.aof.turning_off.is_some() {
            unsynced::drop_unacknowledged(server);
        }
        mark_untrusted(server, why);
    }
    if let Some(result) = commit {
        rewrite::committed(server, result);
    }
    if let Some((number, result)) = pin {
        let outcome = backup::pinned(&mut PersistenceContext::of(server), number, result);
        if let Err(failure) = outcome {
            backup::interrupt(server, failure);
        }
    }
    if is_idle {
        finish_sync(server);
    }
    let aof = &mut server.persistence.aof;
    // In `WaitRewrite`, an fsync makes nothing durable, because the file is not valid without its base.
    if aof.state == AofState::On {
        aof.synced_offset = aof.synced_offset.max(synced_offset);
    }
    if aof.state == AofState::On || aof.turning_off.is_some() {
        debug_assert!(synced_epoch <= server.propagation.ended_epoch(), "only ended epochs are synced");
        aof.released = aof.released.max(synced_epoch);
    }
    // `turning_off` is the number of requests up to and including the last one that `turn_off` sent.
    let has_turned_off = aof.turning_off.is_some_and(|orders| orders_done >= orders);
    if has_turned_off {
        aof.turning_off = None;
        follow(server);
    }
    if let Some(background) = &mut server.persistence.aof.background {
        // Under every fsync policy, replies are held until the manifest lists a new incremental file.
        let has_listed_new_file = background.take_listed(orders_done);
        if has_listed_new_file {
            follow(server);
        }
    }
    wake_aof_waiters(server, orders_done);
}

/// Records the end of the fsync in flight, if any. Under `appendfsync always`, the next fsync then waits briefly for as
/// many clients as are held now (see `GROUP_COMMIT_DIVISOR`).
fn finish_sync(server: &mut Server) {
    let aof = &mut server.persistence.aof;
    let Some(since) = aof.syncing_since.take() else { return };
    if server.config.appendfsync != AppendFsync::Always {
        return;
    }
    let sync_us = server.now.mono.since(since);
    server.metrics.note_latency(&server.config, server.now, "aof-fsync-always", sync_us / 1000);
    let expected_clients = server.waiters.held.len();
    let delay_us = (sync_us / GROUP_COMMIT_DIVISOR).min(GROUP_COMMIT_DELAY_US_MAX);
    let deadline = server.now.mono.plus_us(delay_us);
    aof.gathering = (expected_clients, deadline);
}

/// Handles a background job that exited because of a bug. Its pending requests are lost, so the files are no longer
/// trusted, and a new job is started.
#[cold]
fn replace_background(server: &mut Server) {
    let why = "the background thread is gone".to_owned();
    log::warning(&format!("Append only file: {why}"));
    let aof = &mut server.persistence.aof;
    aof.background = None;
    if aof.turning_off.is_some() {
        // The result of the final fsync will never be known.
        aof.turning_off = None;
        unsynced::drop_unacknowledged(server);
    }
    if let Err(error) = start_background(&mut server.persistence, &mut *server.host) {
        log::warning(&format!("Cannot restart the AOF background thread: {}", reason(&error)));
    }
    // Fail the rewrite that the job was installing, if any.
    rewrite::committed(server, Err(why.clone()));
    mark_untrusted(server, why.clone());
    follow(server);
    refuse_aof_waiters(server, &format!("ERR {why}"));
}

/// Handles writes that may never reach the disk: the AOF files are no longer trusted, and a rewrite must create a new
/// base.
fn mark_untrusted(server: &mut Server, why: String) {
    let aof = &mut server.persistence.aof;
    if aof.state == AofState::Off || matches!(aof.trust, Trust::Lost(_)) {
        return;
    }
    log::warning(&format!("The append only file is unreliable ({why}); a rewrite will replace it"));
    aof.trust = Trust::Lost(why);
    aof.syncing_since = None;
    aof.last_retry = server.now.mono;
    aof.rewrite_scheduled = true;
    // End the epoch first: this turn's writes are affected too, and only writes of ended epochs count as
    // unacknowledged.
    epoch::end(server);
    rewrite::abandon(&mut PersistenceContext::of(server));
    // The buffered commands are kept only if a rewrite with a temporary incremental file is being committed, because
    // its files do not depend on the damaged ones.
    if !server.persistence.aof.takes_commands()
        && let Some(writer) = &mut server.persistence.aof.writer
    {
        writer.forget_pending();
    }
    server.propagation.forget_selected();
    unsynced::drop_unacknowledged(server);
    backup::interrupt(server, backup::Failure::UNSYNCED);
}

/// Records the applied replication offset in the AOF. The offset can advance even when nothing is written.
fn note_position(replication: &mut Replication, aof: &mut Aof, propagation: &Propagation) {
    if is_healthy(aof)
        && let Some(writer) = &mut aof.writer
    {
        writer.note(epoch::position(replication, propagation.selected()));
        // The recorded offset accounts for any earlier difference between the AOF's commands and the master's stream.
        replication.has_diverged = false;
    }
}

/// Periodic work: records the replication offset in the AOF once a second, and begins a rewrite if the AOF has grown
/// enough.
pub fn cron(server: &mut Server) {
    let now = server.now.mono;
    let is_note_due = now.since(server.persistence.aof.last_note) >= SECOND_US;
    // The recorded offset must follow all commands that it covers, so none may be missing from the writer's buffer.
    let has_uncollected_commands = server.propagation.offset() != server.propagation.ended_at();
    if is_note_due && !has_uncollected_commands {
        server.persistence.aof.last_note = now;
        note_position(&mut server.replication, &mut server.persistence.aof, &server.propagation);
    }
    rewrite_if_grown(server);
}

/// Begins an automatic rewrite if the AOF has grown by `auto-aof-rewrite-percentage`, and nothing delays the rewrite.
fn rewrite_if_grown(server: &mut Server) {
    if !snapshot::is_free(server) || server.persistence.backup.state.needs_files() {
        return;
    }
    let Some(growth) = rewrite::excess_growth(&server.persistence.aof, &server.config) else { return };
    let may_begin = rewrite::poll_automatic(&mut server.persistence.aof, growth, server.now);
    if !may_begin {
        return;
    }
    // `begin` logs any failure.
    let _ = rewrite::begin(server);
    if let Some(rewrite) = &mut server.persistence.aof.rewrite {
        // Clients cannot foresee this rewrite, so their saves wait for it instead of failing.
        rewrite.is_automatic = true;
    }
}

/// Ends the epoch, and writes all buffered commands. If the AOF is healthy, it also records the replication position
/// and requests an fsync, whatever `appendfsync` is. It does not wait for the fsync.
pub(super) fn write_and_sync(server: &mut Server) {
    epoch::end(server);
    note_position(&mut server.replication, &mut server.persistence.aof, &server.propagation);
    flush(server, Postpone::Never);
    let aof = &server.persistence.aof;
    if is_healthy(aof) && aof.writer.is_some() {
        request_sync(&mut PersistenceContext::of(server));
    }
}

/// Blocks until the background job has executed all requests, and handles their results.
pub(super) fn wait_for_background(server: &mut Server) {
    while has_pending_orders(&server.persistence.aof) {
        server.host.wait_for_jobs();
    }
    settle(server);
}

/// Writes all buffered commands now.
pub(super) fn write_now(server: &mut Server) {
    epoch::end(server);
    flush(server, Postpone::Never);
}

/// Writes all buffered commands and waits until any new manifest is installed, so that the files are as they would be
/// if the server shut down now.
pub(crate) fn settle_files(server: &mut Server) {
    write_now(server);
    wait_for_background(server);
}

/// CONFIG SET appendonly. Disabling the AOF also fails any backup in progress, and may return a number of requests: the
/// writes are durable once the background job has executed that many. Enabling only begins or schedules a rewrite.
///
/// # Errors
/// The error for the client if the AOF cannot be enabled.
pub fn set_enabled(server: &mut Server, on: bool) -> Result<Option<u64>, String> {
    if server.persistence.loading.is_some() {
        // Nothing changes during loading: `appendonly` is read again when loading ends.
        return Ok(None);
    }
    match (server.persistence.aof.state, on) {
        (AofState::Off, true) => {
            rewrite::turn_on(server)?;
            Ok(None)
        }
        (AofState::On | AofState::WaitRewrite, false) => {
            backup::fail(server, "appendonly is stopped");
            lineage::forget_if_volatile(&mut PersistenceContext::of(server));
            Ok(turn_off(server))
        }
        _ => Ok(None),
    }
}

/// Enables or disables the AOF to match `appendonly`, after a period in which the setting could not be applied.
pub(super) fn follow_directive(server: &mut Server) {
    let result = set_enabled(server, server.config.appendonly);
    if result.is_err() {
        // There is no client to report the failure to, so the first rewrite is retried.
        let aof = &mut server.persistence.aof;
        aof.state = AofState::WaitRewrite;
        aof.rewrite_scheduled = true;
    }
}

/// Requests that the AOF's end offset be written to the manifest. Skipped while a rewrite is being committed: the
/// current manifest names files that are about to be replaced. Also skipped unless the AOF is healthy.
pub(super) fn request_end_offset(cx: &mut PersistenceContext<'_>) {
    let disk = cx.host.disk();
    let offset = cx.propagation.offset();
    let aof = &mut cx.persistence.aof;
    if !is_healthy(aof) || aof.committing.is_some() {
        return;
    }
    let has_text_changed = aof.manifest.end_last_incremental(offset.0);
    if has_text_changed {
        let manifest = aof.new_manifest(&aof.manifest, |path| disk.absolute(path));
        aof.send(Order::Persist(manifest));
    }
}

/// Stops writing commands to the AOF. Replies that depend on a sync keep waiting for the final sync. If the background
/// job has pending requests, returns the total number that it must execute to complete them.
pub(super) fn turn_off(server: &mut Server) -> Option<u64> {
    write_and_sync(server);
    rewrite::cancel(&mut PersistenceContext::of(server));
    request_end_offset(&mut PersistenceContext::of(server));
    let aof = &mut server.persistence.aof;
    if is_healthy(aof) {
        aof.lineage = Lineage::equal_at(server.keyspace.dirty);
    }
    if aof.writer.is_some() {
        aof.writer = None;
        log::notice("The append only file is closed");
    }
    aof.state = AofState::Off;
    aof.trust = Trust::Good;
    aof.rewrite_scheduled = false;
    aof.unsynced = false;
    let orders = if has_pending_orders(aof) { Some(aof.orders()) } else { None };
    // The job may have finished already, but only `settle` learns whether the sync succeeded.
    aof.turning_off = aof.background.as_ref().map(Background::sent);
    follow(server);
    // Clients that are blocked in WAITAOF get an error.
    for (offset, id) in std::mem::take(&mut server.waiters.fsync) {
        wake_synced(server, offset, id, Some(WAITAOF_OFF));
    }
    orders
}

/// The error of WAITAOF without an append-only file.
pub const WAITAOF_OFF: &str = "ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.";
