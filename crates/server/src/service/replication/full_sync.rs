//! The replica's side of a full sync: the snapshot is received into a file or streamed to the loader, and replaces the
//! old data.
//!
//! 1. `begin` chooses the destination, and `feed_snapshot` passes the bytes to it.
//! 2. Loading starts at once, or in `load_if_written` if the destination is a file.
//! 3. `replace_old_data` accepts or refuses the snapshot when its head is decoded.
//! 4. `loaded` adopts the master's replication history.
//!
//! `abandon` cleans up if the sync is interrupted at any step.
//!
//! A snapshot's *head* is what is known when its first key is reached: the AUX fields, and whether it has any keys.
//! `Master::incoming` is the state of the sync in progress.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};

use crate::base::disk::{Disk, parent, reason};
use crate::base::job::Urgency;
use crate::base::{Host, ReplOffset, log};
use crate::config::{Config, ReplDisklessLoad};
use crate::keyspace::{Keyspace, OnExisting};
use crate::persistence::aof::{AofState, Lineage};
use crate::persistence::claims::{Claimant, Written};
use crate::persistence::rdb::{BadFormat, LoadError, LoadOptions, LoadReport, RdbLoader, Reader};
use crate::persistence::{Head, LoadSource, Loaded, LoadedAside, LoadedFrom, RdbSource};
use crate::replication::log::Log;
use crate::replication::{Completeness, Destination, Feed, Incoming, IncomingFile, Replication};
use crate::service::replication::ReplicationContext;
use crate::service::sync_replication::SyncContext;
use crate::state::{Freeing, Server};

use super::lost_data::{BEGAN_EMPTY, has_keys};
use super::{master, replica};
use crate::dispatch::{deliver, script_libraries};
use crate::service::slot_migration::{MigrationContext, import};
use crate::service::{PersistenceContext, aof, decoder, lineage, snapshot, sync_replication, workers};

/// A received snapshot is written to a file whose name consists of `TEMP_PREFIX`, the process ID and `TEMP_SUFFIX`.
const TEMP_PREFIX: &str = "temp-";
const TEMP_SUFFIX: &str = ".master.rdb";
/// Microseconds before the next sync attempt after a master's snapshot was refused.
const REFUSED_RETRY_US: u64 = 10_000_000;

/// A master's snapshot, which may still be in transfer.
struct SnapshotSource {
    source: RdbSource,
    /// Reports whether the whole snapshot has been received. None if it is loaded from a file.
    completeness: Option<Completeness>,
    /// Whether the snapshot's head has been returned to the caller.
    has_begun: bool,
    /// Items that were read before the head was known, and are returned after it.
    read: VecDeque<Loaded>,
    /// A second reader of the file, to check it before the old data are flushed.
    dry_run: Option<RdbLoader<'static>>,
}

impl SnapshotSource {
    fn new(loader: RdbLoader<'static>, completeness: Option<Completeness>) -> Box<SnapshotSource> {
        let source = RdbSource::new(loader);
        Box::new(SnapshotSource { source, completeness, has_begun: false, read: VecDeque::new(), dry_run: None })
    }

    /// Validates the whole file in a dry run if the master may use value types that this server lacks. A Russet master
    /// never does.
    fn check(&mut self, head: &Head) -> Result<(), LoadError> {
        // Only a Russet master writes this field, and it does so even if it started with data.
        let is_russet = head.aux.iter().any(|(name, _)| name == BEGAN_EMPTY.as_bytes());
        let Some(mut loader) = self.dry_run.take() else { return Ok(()) };
        if is_russet {
            return Ok(());
        }
        log::notice("MASTER <-> REPLICA sync: Checking the snapshot before it replaces the old data");
        // The items, including AUX fields and database selections, are decoded only to find errors.
        loader.tell_all();
        while loader.next_item()?.is_some() {}
        Ok(())
    }

    /// Reads the next item. A streamed snapshot fails if bytes remain after the end of its RDB data.
    fn read(&mut self) -> Loaded {
        match self.source.next() {
            // The RDB data may end before the transfer does: only the master's EOF mark or length delimits it.
            Loaded::End(report) if self.completeness.is_some() && !self.source.is_at_end() => {
                let bad = BadFormat {
                    offset: report.bytes as usize,
                    what: "the transfer length does not match the RDB data",
                };
                Loaded::Failed(LoadError::Format(bad))
            }
            loaded => loaded,
        }
    }
}

impl LoadSource for SnapshotSource {
    /// Returns the snapshot's head first, so that the caller can refuse the snapshot, and then its items in order.
    fn next(&mut self) -> Loaded {
        if self.has_begun {
            return self.read.pop_front().unwrap_or_else(|| self.read());
        }
        self.has_begun = true;
        // Read ahead to the first key or the end of the snapshot. Functions and index definitions precede all keys.
        loop {
            let loaded = self.read();
            let has_keys = match &loaded {
                Loaded::Failed(_) => return loaded,
                // These items do not show yet whether keys follow. An `Arrival` describes a slot import in progress.
                Loaded::Function(_) | Loaded::Catalog(_) | Loaded::Arrival(..) => None,
                Loaded::End(_) => Some(false),
                _ => Some(true),
            };
            self.read.push_back(loaded);
            if let Some(has_keys) = has_keys {
                let head = Head { aux: self.source.aux(), has_keys };
                return match self.check(&head) {
                    Ok(()) => Loaded::Head(head),
                    Err(error) => Loaded::Failed(error),
                };
            }
        }
    }

    fn bytes(&self) -> u64 {
        self.source.bytes()
    }

    fn used_mem(&self) -> Option<u64> {
        self.source.used_mem()
    }

    /// Whether the whole snapshot has been received, so that reading cannot wait for the master.
    fn is_ready(&self) -> bool {
        self.completeness.as_ref().is_none_or(Completeness::is_whole)
    }
}

/// Is a snapshot loaded while it is being received? Otherwise it is written to a file first.
pub(super) fn is_loaded_directly(keyspace: &mut Keyspace, config: &Config) -> bool {
    match config.repl_diskless_load {
        ReplDisklessLoad::Disabled => false,
        ReplDisklessLoad::OnEmptyDb => !has_keys(keyspace),
        ReplDisklessLoad::Swapdb | ReplDisklessLoad::Flushdb | ReplDisklessLoad::FlushBeforeLoad => true,
    }
}

/// The snapshot cannot be received, so the link to the master must be closed.
pub(crate) struct TransferFailed;

/// Prepares for a snapshot of the history `replid` at `offset`. `size` is its length in bytes, if the master sent it.
pub(crate) fn begin(server: &mut Server, replid: String, offset: Option<ReplOffset>, size: Option<u64>) {
    let is_direct = is_loaded_directly(&mut server.keyspace, &server.config);
    let what = match size {
        Some(size) => format!("receiving {size} bytes from master"),
        None => "receiving streamed RDB from master with EOF".to_owned(),
    };
    let target = if is_direct { "parser" } else { "disk" };
    log::notice(&format!("MASTER <-> REPLICA sync: {what} to {target}"));
    let keeps_old = server.config.repl_diskless_load == ReplDisklessLoad::Swapdb;
    let mut incoming =
        Incoming { replid, offset, destination: Destination::Loader(None), keeps_old, has_replaced: false };
    if is_direct {
        let (feed, reader) = Feed::new(server.host.wake());
        let completeness = reader.completeness();
        incoming.destination = Destination::Loader(Some(feed));
        let loader = RdbLoader::new(Reader::of_stream(Box::new(reader), size), load_options(server));
        set_incoming(&mut server.replication, incoming);
        begin_loading(server, SnapshotSource::new(loader, Some(completeness)), size.unwrap_or(0));
        return;
    }
    let path = PathBuf::from(format!("{TEMP_PREFIX}{}{TEMP_SUFFIX}", server.identity.process_id));
    let disk = server.host.disk();
    match disk.create(&path) {
        Ok(file) => {
            incoming.destination = Destination::File(IncomingFile::new(file, disk.absolute(&path)));
            set_incoming(&mut server.replication, incoming);
        }
        Err(error) => {
            let why = reason(&error);
            log::warning(&format!("Opening the temp file needed for MASTER <-> REPLICA synchronization: {why}"));
            replica::disconnect(server);
        }
    }
}

fn set_incoming(replication: &mut Replication, incoming: Incoming) {
    if let Some(master) = &mut replication.master {
        master.incoming = Some(incoming);
    }
}

/// Passes bytes of the snapshot to the file or the loading thread. None marks the end of the snapshot.
pub(crate) fn feed_snapshot(cx: &mut ReplicationContext<'_>, bytes: Option<Vec<u8>>) -> Result<(), TransferFailed> {
    let is_kept = keeps_snapshot(cx.config);
    let queue = master::disk_queue(cx.replication, cx.host);
    let incoming = cx.replication.master.as_mut().and_then(|master| master.incoming.as_mut());
    let Some(incoming) = incoming else { return Err(TransferFailed) };
    match &mut incoming.destination {
        Destination::Loader(feed) => match bytes {
            Some(bytes) => {
                let Some(feed) = feed else { return Err(TransferFailed) };
                feed.push(bytes);
            }
            None => {
                if let Some(feed) = feed.take() {
                    feed.finish();
                }
            }
        },
        Destination::File(file) => {
            let queue = match queue {
                Ok(queue) => queue,
                Err(error) => {
                    log::warning(&format!("Can't write the snapshot of the MASTER: {}", reason(&error)));
                    return Err(TransferFailed);
                }
            };
            match bytes {
                Some(bytes) => file.append(bytes, &queue),
                // The file is fsynced only if it will be kept.
                None => file.finish(is_kept, &queue),
            }
        }
    }
    Ok(())
}

/// Whether the file of a loaded snapshot becomes this server's RDB file. It does only if save points are configured and
/// `rdb-del-sync-files` is off.
fn keeps_snapshot(config: &Config) -> bool {
    !config.save.0.is_empty() && !config.rdb_del_sync_files
}

/// Loads the snapshot once it is completely written to its file.
pub(crate) fn load_if_written(server: &mut Server) {
    let incoming = server.replication.master.as_mut().and_then(|master| master.incoming.as_mut());
    let Some(file) = incoming.and_then(Incoming::file_mut) else { return };
    match file.is_written() {
        Ok(is_written) => {
            // `is_written` covers only the bytes received so far. `is_to_load` is set at the end of the transfer.
            if is_written && file.is_to_load {
                file.is_to_load = false;
                let path = file.path.clone();
                let options = load_options(server);
                match open_file(&mut server.keyspace, &*server.host.disk(), options, &path) {
                    Ok((source, size)) => begin_loading(server, source, size),
                    Err(error) => fail(server, &LoadError::Io(error)),
                }
            }
        }
        Err(error) => {
            log::warning(&format!(
                "Write error or short write writing to the DB dump file needed for MASTER <-> REPLICA synchronization: {}",
                reason(error)
            ));
            replica::disconnect(server);
        }
    }
}

/// Opens a received snapshot for loading, and returns its size too.
fn open_file(
    keyspace: &mut Keyspace,
    disk: &dyn Disk,
    options: LoadOptions,
    path: &Path,
) -> std::io::Result<(Box<SnapshotSource>, u64)> {
    let size = disk.size(path)?;
    let open = || disk.open(path).map(|stream| RdbLoader::new(Reader::of_stream(stream, Some(size)), options));
    let mut source = SnapshotSource::new(open()?, None);
    // A dry run protects the old data, so an empty replica needs none.
    if has_keys(keyspace) {
        source.dry_run = Some(open()?);
    }
    Ok((source, size))
}

fn load_options(server: &Server) -> LoadOptions {
    // Expired keys are kept until the master deletes them.
    LoadOptions { drop_before: None, ..decoder::load_options(server) }
}

/// Starts loading the snapshot. The old data are kept until its head is decoded or, with `swapdb`, until all of it is
/// loaded.
fn begin_loading(server: &mut Server, mut source: Box<SnapshotSource>, size: u64) {
    let incoming = server.replication.master.as_ref().and_then(|master| master.incoming.as_ref());
    let Some(incoming) = incoming else { return };
    // Old data of the same history are an earlier state of the new data, so with `swapdb` clients may read them during
    // the load.
    let serves = incoming.replid == server.replication.replid && server.replication.has_history;
    let keeps_old = incoming.keeps_old;
    log::notice("MASTER <-> REPLICA sync: Loading DB in memory");
    // Size 0 stands for a streamed snapshot of unknown size, which is treated as large.
    let bytes = if size == 0 { u64::MAX } else { size };
    let workers = workers::for_file(&mut *server.host, &server.config, bytes, Urgency::Low);
    source.source = source.source.with_workers(workers);
    if let Err(error) = decoder::begin(server, source, LoadedFrom::Master, size, OnExisting::Replace) {
        fail(server, &error);
        return;
    }
    // With `swapdb`, the snapshot is loaded into separate databases, which clients cannot see yet.
    if keeps_old && let Some(state) = &mut server.persistence.loading {
        state.aside = Some(LoadedAside {
            dbs: server.keyspace.aside(),
            libraries: Vec::new(),
            catalog: Default::default(),
            serves,
        });
        server.update_write_restrictions();
    }
}

/// Deletes the old data once the snapshot's head is decoded. With `swapdb` they are kept until loading has finished.
///
/// # Errors
/// If this snapshot must not replace the old data.
pub(crate) fn replace_old_data(server: &mut Server, head: &Head) -> Result<(), LoadError> {
    super::lost_data::check_snapshot(&mut ReplicationContext::of(server), head)?;
    let Some(incoming) = server.replication.master.as_mut().and_then(|master| master.incoming.as_mut()) else {
        return Ok(());
    };
    let keeps_old = incoming.keeps_old;
    if !keeps_old {
        incoming.has_replaced = true;
    }
    // Forget the replicated imports, because the snapshot lists the slots that the master is currently importing.
    import::forget_replicated(&mut MigrationContext::of(server));
    if !keeps_old {
        log::notice("MASTER <-> REPLICA sync: Flushing old data");
        close_aof_and_replicas(server);
        flush_dataset(server);
        // The replication ID and offset no longer describe the dataset, which rules out a partial resync.
        server.replication.has_history = false;
        server.replication.is_incomplete = true;
        // A save of the partial dataset must not supersede the AOF of the old one.
        server.persistence.aof.lineage = Lineage::default();
    }
    Ok(())
}

/// Closes the link after a failed load. The next attempt is delayed if the snapshot was refused or is unsupported.
fn fail(server: &mut Server, error: &LoadError) {
    if let LoadError::Unwanted(why) = error {
        log::warning(why);
        replica::disconnect(server);
        if let Some(master) = &mut server.replication.master {
            master.retry_at = server.now.mono.plus_us(REFUSED_RETRY_US);
        }
        return;
    }
    log::warning(&format!("Failed trying to load the MASTER synchronization DB: {error}"));
    replica::disconnect(server);
    if error.is_unsupported()
        && let Some(master) = &mut server.replication.master
    {
        let seconds = master.back_off(server.now.mono);
        log::warning(&format!("The MASTER has data that this server cannot load; retrying in {seconds} seconds"));
    }
}

/// Closes the AOF and disconnects this server's replicas, because neither can continue with data from a different
/// replication history.
fn close_aof_and_replicas(server: &mut Server) {
    // This node leaves the in-sync set and resets its fsynced offset, because both refer to the old data.
    sync_replication::replica::discard_copy(&mut SyncContext::of(server));
    server.replication.forget_applied();
    aof::backup::fail(server, "the dataset was replaced by a full sync");
    if server.persistence.aof.state != AofState::Off {
        // A new AOF is started once the new data are loaded.
        aof::turn_off(server);
    }
    master::disconnect_all(&mut ReplicationContext::of(server));
}

/// Deletes all keys, search indexes and functions, and notifies the clients that this affects.
fn flush_dataset(server: &mut Server) {
    let all_databases = None;
    let is_lazy = true;
    server.keyspace.flush(all_databases, is_lazy);
    server.keyspace.clear_catalog();
    script_libraries::flush_libraries(&mut server.scripting, &mut server.keyspace, Freeing::Async);
    deliver::after_command(server);
}

/// Handles the end of loading a snapshot. On success, this replica adopts the master's replication ID and offset,
/// restarts its AOF if `appendonly` is set, and continues with the stream. On failure, it drops the partially loaded
/// data and closes the link.
pub(crate) fn loaded(server: &mut Server, result: Result<LoadReport, LoadError>) {
    let announced_offset = server.replication.master.as_ref().and_then(|master| master.incoming.as_ref()?.offset);
    let result = result.and_then(|report| {
        let missing = BadFormat { offset: report.bytes as usize, what: "the snapshot has no replication offset" };
        let offset = announced_offset.or_else(|| replica::recorded_offset(&report));
        Ok((offset.ok_or(LoadError::Format(missing))?, report))
    });
    let (offset, report) = match result {
        Ok(loaded) => loaded,
        Err(error) => {
            let incoming = server.replication.master.as_ref().and_then(|master| master.incoming.as_ref());
            if incoming.is_some_and(|incoming| incoming.has_replaced) {
                flush_dataset(server);
            }
            fail(server, &error);
            return;
        }
    };
    let incoming = server.replication.master.as_mut().and_then(|master| master.incoming.take());
    let Some(incoming) = incoming else {
        replica::disconnect(server);
        return;
    };
    // With `swapdb`, `replace_old_data` has not closed the AOF or the replicas.
    close_aof_and_replicas(server);
    server.persistence.last_load = (report.keys_loaded, report.keys_expired);
    server.replication.replid.clone_from(&incoming.replid);
    // Clear `replid2`: the new data do not continue any earlier history of this server.
    server.replication.forget_second();
    server.replication.log = Log::at(offset);
    // Forget the slot assignments seen in the old stream, because the skipped part of the stream may have revoked them.
    server.propagation.slot_changes.clear();
    if let Some(cluster) = &mut server.cluster {
        cluster.note_full_sync();
    }
    server.replication.has_history = true;
    server.replication.is_incomplete = false;
    server.replication.began_empty = false;
    let is_kept = keep_or_discard(&mut ReplicationContext::of(server), incoming.destination);
    // The master's data supersede whatever the AOF holds.
    server.persistence.aof.lineage = Lineage::AHEAD;
    if is_kept {
        record_received_file(server);
    }
    replica::begin_stream(&mut ReplicationContext::of(server), &report);
    aof::follow_directive(server);
    replica::continue_after_loading(&mut ReplicationContext::of(server));
    server.persistence.dirty_saved = server.keyspace.dirty;
    if !is_kept {
        // Loaded keys that are not in any file count as unsaved changes for the save points.
        server.keyspace.dirty += report.keys_loaded;
    }
}

/// Records, in the background, that the received RDB file supersedes a leftover AOF.
fn record_received_file(server: &mut Server) {
    // With `appendonly yes`, a new AOF begins instead.
    if server.config.appendonly || server.persistence.aof.manifest.is_empty() {
        return;
    }
    let cx = PersistenceContext::of(server);
    let files = lineage::files(&cx, &cx.persistence.aof.manifest);
    let disk = server.host.disk();
    if let Ok(queue) = master::disk_queue(&mut server.replication, &mut *server.host) {
        queue.push(move || files.record_rdb_ahead(&*disk));
    }
}

/// Aborts a snapshot that was not fully received or is no longer needed.
pub(crate) fn abandon(server: &mut Server) {
    let incoming = server.replication.master.as_mut().and_then(|master| master.incoming.take());
    if let Some(state) = &server.persistence.loading
        && state.from == LoadedFrom::Master
    {
        let bad = BadFormat { offset: state.loading.bytes() as usize, what: "the link to the master was closed" };
        log::warning(&LoadError::Format(bad).to_string());
        let has_replaced = incoming.as_ref().is_some_and(|incoming| incoming.has_replaced);
        let is_old_data_intact = decoder::abandon(server);
        if has_replaced && !is_old_data_intact {
            // A partially loaded data set is useless.
            flush_dataset(server);
        }
    }
    let Some(incoming) = incoming else { return };
    if let Destination::File(file) = incoming.destination {
        discard(&mut server.replication, &mut *server.host, file);
    }
    // A partially loaded data set must not overwrite the AOF of the old data. Otherwise `appendonly` applies again.
    if !server.replication.is_incomplete {
        aof::follow_directive(server);
    }
}

/// Replaces the RDB file with the loaded snapshot's file, or deletes the latter. Returns whether it was replaced.
fn keep_or_discard(cx: &mut ReplicationContext<'_>, destination: Destination) -> bool {
    let Destination::File(file) = destination else { return false };
    let disk = cx.host.disk();
    let rdb_path = disk.absolute(&decoder::rdb_path(cx.config));
    // Save points may have been configured only after the transfer began. A file that was not fsynced must not replace
    // one that was.
    if !file.is_synced || !keeps_snapshot(cx.config) {
        discard(cx.replication, cx.host, file);
        return false;
    }
    // The claim fails if another server uses the same RDB file.
    let claimant = Claimant { disk: &*disk, config: cx.config, process_id: cx.identity.process_id };
    let claimed = cx.persistence.claims.claim(Written::Rdb, claimant);
    if claimed.is_err() {
        discard(cx.replication, cx.host, file);
        return false;
    }
    // Cancel any running save, which would overwrite the file with the old data.
    snapshot::cancel_and_remove_file(cx.persistence, cx.keyspace, cx.host);
    // Keep the old file open across the rename, so that the disk thread frees its blocks.
    let replaced = disk.open(&rdb_path);
    if let Err(error) = disk.rename(&file.path, &rdb_path) {
        log::warning(&format!(
            "Failed trying to rename the temp DB into {} in MASTER <-> REPLICA synchronization: {}",
            rdb_path.display(),
            reason(&error)
        ));
        discard(cx.replication, cx.host, file);
        return false;
    }
    if let Ok(queue) = master::disk_queue(cx.replication, cx.host) {
        queue.push(move || {
            if let Err(error) = disk.sync_dir(parent(&rdb_path)) {
                log::warning(&format!("Cannot fsync the directory of the RDB file: {}", reason(&error)));
            }
            drop(replaced);
        });
    }
    true
}

/// Removes the file of a snapshot that is not loaded yet. Called at shutdown.
pub fn remove_file(replication: &mut Replication, host: &mut dyn Host) {
    let incoming = replication.master.as_mut().and_then(|master| master.incoming.take());
    if let Some(Incoming { destination: Destination::File(file), .. }) = incoming {
        discard(replication, host, file);
    }
}

/// Removes the snapshot files left by killed processes. Files of other running servers in this directory are kept.
pub(crate) fn remove_leftovers(cx: &mut ReplicationContext<'_>) {
    let disk = cx.host.disk();
    let found = disk.list(Path::new(".")).unwrap_or_default();
    for name in &found {
        let Some(process_id) = parse_process_id(name) else { continue };
        // The file is kept if the host cannot tell whether its process runs.
        let Some(is_running) = cx.host.process_exists(process_id) else { continue };
        // A file with this server's own process ID is stale too: an earlier process with the same ID has left it.
        if is_running && process_id != cx.identity.process_id {
            continue;
        }
        log::notice(&format!("Removing stale temporary file {}", name.display()));
        let unlinked = disk.unlink(name);
        if let Ok(queue) = master::disk_queue(cx.replication, cx.host) {
            // Dropping the handle frees the file's blocks, which may be slow.
            queue.push(move || drop(unlinked));
        }
    }
}

/// The process ID in the name of a received snapshot's file. None for any other file.
fn parse_process_id(name: &Path) -> Option<u32> {
    let digits = name.to_str()?.strip_prefix(TEMP_PREFIX)?.strip_suffix(TEMP_SUFFIX)?;
    digits.parse().ok()
}

/// Removes the file of a snapshot.
fn discard(replication: &mut Replication, host: &mut dyn Host, file: IncomingFile) {
    // A failed unlink is harmless: the next snapshot reuses the file name.
    let unlinked = host.disk().unlink(&file.path);
    if let Ok(queue) = master::disk_queue(replication, host) {
        // Drop the file on the disk thread, because freeing its blocks may be slow.
        queue.push(move || drop((unlinked, file)));
    }
}
