//! The AOF: writes the commands that the commit step has collected, requests fsyncs according to `appendfsync`, and
//! handles disk errors. Deliberately absent: the file format (`persistence::aof`). Called by `commit`, `commands` and
//! `node`.
//!
//! With `always`, a background job makes one fsync for all writes of a turn. The turns that run during an fsync form
//! the group for the next one.

pub mod backup;
pub mod rewrite;

use std::io;
use std::ops::RangeInclusive;
use std::path::Path;

use crate::base::commit::PropagationOffset;
use crate::base::disk::reason;
use crate::base::host::Host;
use crate::base::log;
use crate::config::{AppendFsync, Config};
use crate::keyspace::SnapshotSize;
use crate::persistence::Persistence;
use crate::persistence::aof::background::{Background, Order, sync_names};
use crate::persistence::aof::manifest::Names;
use crate::persistence::aof::writer::Writer;
use crate::persistence::aof::{Aof, AofState, Trust};
use crate::persistence::rdb::save::FileSink;
use crate::persistence::rdb::writer::RdbWriter;
use crate::persistence::snapshot::PieceSink;
use crate::prelude::*;
use crate::replication::Replication;
use crate::server::client::wake::{refuse_aof_waiters, wake_aof_waiters, wake_synced};
use crate::server::{Propagation, Server};
use crate::service::PersistenceContext;

use super::{epoch, snapshot};
use crate::dispatch::unsynced;

pub use crate::server::apply::follow_consumers as follow;

/// The interval of `everysec`, and the delay between retries after a failure.
const SECOND_US: u64 = 1_000_000;
/// Under `appendfsync always`, the next fsync is delayed briefly for the clients that were just answered, so that all
/// writing clients share one fsync instead of forming two alternating groups. The delay is the last fsync's duration
/// divided by this value, and at most `GATHERING_MAX_US`.
const GATHERING_PART: u64 = 4;
const GATHERING_MAX_US: u64 = 1000;
/// The bounds on how long a turn waits for its own fsync under `appendfsync always`, so that its replies need not wait
/// for another turn. Within these bounds it waits as long as the turn has taken so far. If requests are queued, it
/// waits only the minimum.
const SYNC_WAIT_US: std::ops::Range<u64> = 300..1000;
/// After an fsync exceeds `SYNC_WAIT_US`, turns stop waiting for a backoff period within this range. The period doubles
/// with each consecutive slow fsync.
const SYNC_WAIT_PAUSES_US: RangeInclusive<u64> = 1000..=128_000;
/// The longest time that a write to the AOF is postponed while an fsync is running, because the write could block
/// behind the fsync.
const POSTPONE_US: u64 = 2 * SECOND_US;
/// A rewrite is delayed for an fsync if more bytes than this are unsynced.
const UNSYNCED_BYTES_MAX: u64 = 64 << 20;

/// The file names, from the configuration.
pub fn names(config: &Config) -> Names {
    Names::new(Path::new(config.appenddirname.display().as_ref()), &config.appendfilename.0)
}

/// Creates the AOF directory and starts the job that syncs its files, if they do not exist.
pub(super) fn prepare(cx: &mut PersistenceContext<'_>) -> io::Result<()> {
    cx.persistence.aof.names = names(cx.config);
    let disk = cx.host.disk();
    let dir = disk.absolute(cx.persistence.aof.names.dir());
    disk.create_dir(&dir).inspect_err(|error| {
        let dir = cx.persistence.aof.names.dir().display();
        log::warning(&format!("Can't open or create append-only dir {dir}: {}", reason(error)));
    })?;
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

/// Opens the loaded AOF for appending, or creates its first files.
///
/// # Errors
/// If the files cannot be written.
pub fn open_at_start(server: &mut Server) -> io::Result<()> {
    prepare(&mut PersistenceContext::of(server))?;
    let disk = server.host.disk();
    let mut manifest = std::mem::take(&mut server.persistence.aof.manifest);
    let names = server.persistence.aof.names.clone();
    let before = manifest.clone();
    let loaded = std::mem::take(&mut server.persistence.aof.loaded_checksum);
    if manifest.is_empty() {
        let is_rdb = server.config.aof_use_rdb_preamble;
        let name = manifest.new_base(&names, is_rdb);
        log::notice(&format!("Creating AOF base file {} on server start", String::from_utf8_lossy(&name)));
        let path = names.path(&name);
        if is_rdb {
            let size = SnapshotSize {
                dbs: Vec::new(),
                has_field_expiry: false,
                has_stream_extras: false,
                has_arrays: false,
                pinned: Default::default(),
            };
            let temp = names.path(&names.temp_manifest());
            let file = FileSink::new(disk.clone(), &temp, &path, false, server.host.breathe());
            RdbWriter::new(snapshot::rdb_options(server, size, true), loaded.sink(file)).finish()?;
        } else {
            disk.create(&path)?.sync()?;
        }
    }
    // Fsync the files and their directory, because a killed process may have left unsynced writes and renames. From
    // here on they count as durable.
    manifest.files().try_for_each(|file| disk.sync(&names.path(&file.name)))?;
    sync_names(&*disk, names.dir())?;
    let mut writer = match manifest.incremental.last() {
        Some(last) => {
            log::notice(&format!("Opening AOF incr file {} on server start", String::from_utf8_lossy(&last.name)));
            let path = names.path(&last.name);
            let file = disk.open_append(&path)?;
            let len = disk.size(&path)?;
            server.propagation.resume(PropagationOffset(manifest.reopen_last_incremental(len)));
            Writer::with_checksum(file, len, loaded.lock().clone())
        }
        None => {
            let name = manifest.new_incremental(&names, server.propagation.offset().0);
            log::notice(&format!("Creating AOF incr file {} on server start", String::from_utf8_lossy(&name)));
            Writer::with_checksum(disk.create(&names.path(&name))?, 0, loaded.lock().next_file())
        }
    };
    if manifest != before {
        server.persistence.aof.new_manifest(&manifest, |path| disk.absolute(path)).persist(&*disk)?;
    }
    let others = manifest.incremental.len().saturating_sub(1);
    let sized = manifest.base.iter().chain(&manifest.incremental[..others]);
    let other_bytes = sized.filter_map(|file| disk.size(&names.path(&file.name)).ok()).sum();
    let aof = &mut server.persistence.aof;
    aof.manifest = manifest;
    if aof.tells_position {
        writer.note_unknown_position();
    }
    aof.writer = Some(writer);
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

/// Waits briefly for the fsync that this turn requested, if replies depend on it and recent fsyncs were fast. Returns
/// true if it has completed.
pub fn wait_for_quick_sync(server: &mut Server) -> bool {
    let now = server.now.mono;
    let aof = &server.persistence.aof;
    let is_done = |server: &Server| server.persistence.aof.background.as_ref().is_none_or(|job| job.waiting() == 0);
    if server.held.is_empty()
        || !aof.holds_replies
        || aof.syncing_since != Some(now)
        || now < aof.slow_until && !is_done(server)
    {
        return false;
    }
    let start = server.host.mono_us();
    let turn_us =
        if server.overload.detector.recent_delay_us() < SYNC_WAIT_US.start { start.saturating_sub(now.0) } else { 0 };
    let wait_us = turn_us.clamp(SYNC_WAIT_US.start, SYNC_WAIT_US.end);
    while !is_done(server) {
        let waited = server.host.mono_us().saturating_sub(start);
        if waited >= wait_us {
            let aof = &mut server.persistence.aof;
            let pause = aof.sync_wait_pause_us.max(*SYNC_WAIT_PAUSES_US.start());
            aof.slow_until = now.plus_us(pause);
            aof.sync_wait_pause_us = (pause * 2).min(*SYNC_WAIT_PAUSES_US.end());
            return false;
        }
        server.host.wait_for_jobs_at_most(wait_us - waited);
    }
    server.persistence.aof.sync_wait_pause_us = 0;
    settle(server);
    true
}

/// Whether a write may be postponed until the sync in flight completes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Postpone {
    Allowed,
    Never,
}

pub(super) fn flush(server: &mut Server, postpone: Postpone) {
    let now = server.now.mono;
    let waiting_clients = server.held.len();
    let policy = server.config.appendfsync;
    let aof = &mut server.persistence.aof;
    let takes_commands = aof.takes_commands();
    // A kill loses postponed commands, so they wait for nothing but an fsync of their own file, as in Redis.
    let is_syncing = aof.background.as_ref().is_some_and(|background| background.is_syncing());
    let Some(writer) = aof.writer.as_mut().filter(|_| takes_commands) else { return };
    if writer.pending() == 0 {
        return sync_if_due(&mut PersistenceContext::of(server), waiting_clients);
    }
    if policy == AppendFsync::EverySec
        && is_syncing
        && let (Postpone::Allowed, Some(since)) = (postpone, aof.syncing_since)
    {
        if now.since(since) < POSTPONE_US {
            return;
        }
        aof.delayed_fsync += 1;
        log::notice(
            "Asynchronous AOF fsync is taking too long (disk is busy?). Writing the AOF buffer without waiting for fsync \
             to complete, this may slow down the server.",
        );
    }
    let is_retry = matches!(aof.trust, Trust::WriteFailed(_));
    // After writes were lost, this file becomes valid only when a rewrite completes. Until then the state stays
    // `Trust::Lost`, whether the write succeeds or fails.
    let is_lost = matches!(aof.trust, Trust::Lost(_));
    if (is_retry || is_lost) && postpone == Postpone::Allowed && now.since(aof.last_retry) < SECOND_US {
        return;
    }
    if server.debug.aof_flush_sleep_us > 0 {
        server.host.sleep_us(server.debug.aof_flush_sleep_us);
    }
    let start = server.host.mono_us();
    let result = writer.write();
    let us = server.host.mono_us().saturating_sub(start);
    let event = match (aof.syncing_since, &server.persistence.running) {
        (Some(_), _) => "aof-write-pending-fsync",
        (None, Some(_)) => "aof-write-active-child",
        (None, None) => "aof-write-alone",
    };
    server.ext_mut().stats.aof_write_us += us;
    let aof = &mut server.persistence.aof;
    server.metrics.note_latency(&server.config, server.now, event, us / 1000);
    server.metrics.note_latency(&server.config, server.now, "aof-write", us / 1000);
    match result {
        Ok(()) => {
            if is_retry {
                log::warning("AOF write error looks solved. The server can write again.");
                aof.trust = Trust::Good;
            }
            aof.unsynced = true;
            aof.written_offset = server.propagation.ended_at();
            sync_if_due(&mut PersistenceContext::of(server), waiting_clients);
        }
        Err(error) => {
            if !is_retry {
                log::warning(&format!("Error writing to the AOF file: {}", reason(&error)));
            }
            aof.last_retry = now;
            if !is_lost {
                aof.trust = Trust::WriteFailed(reason(&error));
                unsynced::drop_unacknowledged(server);
            }
        }
    }
}

/// Requests a sync if `appendfsync` calls for one and none is in flight.
fn sync_if_due(cx: &mut PersistenceContext<'_>, waiting_clients: usize) {
    let now = cx.now.mono;
    let spared = cx.config.no_appendfsync_on_rewrite && cx.persistence.running.is_some();
    let aof = &mut cx.persistence.aof;
    let may_sync = aof.state == AofState::On && aof.trust == Trust::Good && aof.unsynced && aof.syncing_since.is_none();
    let is_due = match cx.config.appendfsync {
        AppendFsync::No => false,
        AppendFsync::Always => aof.gathers_until(waiting_clients).is_none_or(|until| now >= until),
        AppendFsync::EverySec => now.since(aof.last_sync) >= SECOND_US,
    };
    if !may_sync || !is_due {
        return;
    }
    debug_assert!(
        aof.writer.as_ref().is_none_or(|writer| writer.pending() == 0),
        "an epoch is written before it is synced or released"
    );
    if spared {
        aof.released = cx.propagation.ended_epoch();
    } else {
        request_sync(cx);
    }
}

fn request_sync(cx: &mut PersistenceContext<'_>) {
    let now = cx.now.mono;
    let aof = &mut cx.persistence.aof;
    let Some(writer) = &mut aof.writer else { return };
    writer.note_sync();
    let order =
        Order::Sync { file: writer.file().clone(), epoch: cx.propagation.ended_epoch(), offset: aof.written_offset };
    aof.unsynced = false;
    aof.last_sync = now;
    aof.syncing_since = Some(now);
    aof.send(order);
}

/// Handles the results of the background job.
pub fn settle(server: &mut Server) {
    let Some(background) = &server.persistence.aof.background else { return };
    if background.is_gone() {
        return replace_background(server);
    }
    let waiting = background.waiting();
    let done = background.done();
    let (epoch, offset) = background.synced();
    let failure = background.take_failure();
    let commit = background.take_commit();
    let pin = background.take_pin();
    if let Some(why) = failure {
        if server.persistence.aof.turning_off.is_some() {
            unsynced::drop_unacknowledged(server);
        }
        mark_untrusted(server, why);
    }
    if let Some(result) = commit {
        rewrite::committed(server, result);
    }
    if let Some((number, result)) = pin
        && let Err(failure) = backup::pinned(&mut PersistenceContext::of(server), number, result)
    {
        backup::interrupt(server, failure);
    }
    let always = server.config.appendfsync == AppendFsync::Always;
    let aof = &mut server.persistence.aof;
    if waiting == 0
        && let Some(since) = aof.syncing_since.take()
        && always
    {
        let us = server.now.mono.since(since);
        server.metrics.note_latency(&server.config, server.now, "aof-fsync-always", us / 1000);
        let patience = (us / GATHERING_PART).min(GATHERING_MAX_US);
        aof.gathering = (server.held.len(), server.now.mono.plus_us(patience));
    }
    if aof.state == AofState::On {
        aof.synced_offset = aof.synced_offset.max(offset);
    }
    if aof.state == AofState::On || aof.turning_off.is_some() {
        debug_assert!(epoch <= server.propagation.ended_epoch(), "only ended epochs are synced");
        aof.released = aof.released.max(epoch);
    }
    if aof.turning_off.is_some_and(|orders| done >= orders) {
        aof.turning_off = None;
        follow(server);
    }
    if server.persistence.aof.background.as_mut().is_some_and(|background| background.take_listed(done)) {
        follow(server);
    }
    wake_aof_waiters(server, done);
}

/// Handles a background job that exited because of a bug. Its pending requests are lost, so the files are no longer
/// trusted, and a new job is started.
#[cold]
fn replace_background(server: &mut Server) {
    let why = "the background thread is gone".to_owned();
    log::warning(&format!("Append only file: {why}"));
    let aof = &mut server.persistence.aof;
    aof.background = None;
    if aof.turning_off.take().is_some() {
        unsynced::drop_unacknowledged(server);
    }
    if let Err(error) = start_background(&mut server.persistence, &mut *server.host) {
        log::warning(&format!("Cannot restart the AOF background thread: {}", reason(&error)));
    }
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
    // The buffered commands are kept if a rewrite is being committed, because its files may be independent of the
    // failed file.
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
    if aof.state == AofState::On
        && aof.trust == Trust::Good
        && let Some(writer) = &mut aof.writer
    {
        writer.note(epoch::position(replication, propagation.selected()));
        replication.has_diverged = false;
    }
}

/// Periodic work: records the replication offset in the AOF once a second, and begins a rewrite if the AOF has grown
/// enough.
pub fn cron(server: &mut Server) {
    let now = server.now.mono;
    if now.since(server.persistence.aof.last_note) >= SECOND_US
        && server.propagation.offset() == server.propagation.ended_at()
    {
        server.persistence.aof.last_note = now;
        note_position(&mut server.replication, &mut server.persistence.aof, &server.propagation);
    }
    let is_free = snapshot::is_free(server) && !server.persistence.backup.state.needs_files();
    let Some(growth) = rewrite::excess_growth(&server.persistence.aof, &server.config).filter(|_| is_free) else {
        return;
    };
    if is_synced_ahead(server) && rewrite::poll_automatic(&mut server.persistence.aof, growth, server.now) {
        // `begin` logs any failure.
        let _ = rewrite::begin(server);
        if let Some(rewrite) = &mut server.persistence.aof.rewrite {
            rewrite.is_automatic = true;
        }
    }
}

/// May a rewrite begin? Writers wait for its first fsync, which could take seconds if much is unsynced, as under
/// `appendfsync no`. The file is then synced once in advance, and the result is false until that has completed.
pub(super) fn is_synced_ahead(server: &mut Server) -> bool {
    let aof = &server.persistence.aof;
    let is_behind = aof.writer.as_ref().is_some_and(|writer| writer.unsynced_bytes() > UNSYNCED_BYTES_MAX);
    if is_behind && !std::mem::replace(&mut server.ext_mut().is_aof_synced_ahead, true) {
        write_and_sync(server);
    }
    !server.ext().is_aof_synced_ahead || server.persistence.aof.syncing_since.is_none()
}

/// Writes all buffered commands and requests a sync.
pub(super) fn write_and_sync(server: &mut Server) {
    epoch::end(server);
    note_position(&mut server.replication, &mut server.persistence.aof, &server.propagation);
    flush(server, Postpone::Never);
    let aof = &server.persistence.aof;
    if aof.state == AofState::On && aof.trust == Trust::Good && aof.writer.is_some() {
        request_sync(&mut PersistenceContext::of(server));
    }
}

/// Blocks until the background job has executed all requests.
pub(super) fn wait_for_background(server: &mut Server) {
    while server.persistence.aof.background.as_ref().is_some_and(|background| background.waiting() > 0) {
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
pub fn settle_files(server: &mut Server) {
    write_now(server);
    wait_for_background(server);
}

/// CONFIG SET appendonly. The writes are durable once the background job has executed the returned number of requests.
///
/// # Errors
/// The error for the client if the AOF cannot be enabled.
pub fn set_enabled(server: &mut Server, on: bool) -> Result<Option<u64>, String> {
    if server.persistence.loading.is_some() {
        // Nothing changes during loading: `appendonly` is read again when loading ends.
        return Ok(None);
    }
    match (server.persistence.aof.state, on) {
        (AofState::Off, true) => rewrite::turn_on(server).map(|()| None),
        (AofState::On | AofState::WaitRewrite, false) => {
            backup::fail(server, "appendonly is stopped");
            Ok(turn_off(server))
        }
        _ => Ok(None),
    }
}

/// Enables or disables the AOF to match `appendonly`, after a period in which the setting could not be applied.
pub(super) fn follow_directive(server: &mut Server) {
    if set_enabled(server, server.config.appendonly).is_err() {
        // There is no client to report the failure to, so the first rewrite is retried.
        let aof = &mut server.persistence.aof;
        aof.state = AofState::WaitRewrite;
        aof.rewrite_scheduled = true;
    }
}

/// Requests that the AOF's end offset be written to the manifest. Skipped while a rewrite is being committed: the
/// current manifest names files that are about to be replaced.
pub(super) fn request_end_offset(cx: &mut PersistenceContext<'_>) {
    let disk = cx.host.disk();
    let offset = cx.propagation.offset();
    let aof = &mut cx.persistence.aof;
    let is_whole = aof.state == AofState::On && aof.trust == Trust::Good && aof.committing.is_none();
    if is_whole && aof.manifest.end_last_incremental(offset.0) {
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
    if aof.writer.take().is_some() {
        log::notice("The append only file is closed");
    }
    aof.state = AofState::Off;
    aof.trust = Trust::Good;
    aof.rewrite_scheduled = false;
    aof.unsynced = false;
    let orders = aof.background.as_ref().filter(|background| background.waiting() > 0).map(Background::sent);
    // The job may have finished already, but only `settle` learns whether the sync succeeded.
    aof.turning_off = aof.background.as_ref().map(Background::sent);
    follow(server);
    for (offset, id) in std::mem::take(&mut server.waiters.fsync) {
        wake_synced(server, offset, id, Some(WAITAOF_OFF));
    }
    orders
}

/// The error of WAITAOF without an append-only file.
pub const WAITAOF_OFF: &str = "ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.";
