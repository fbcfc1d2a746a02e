//! Loading an RDB file, an AOF or a master's snapshot: inserts the output of `decoder` in time slices, and
//! handles the result.

use std::io::ErrorKind;
use std::path::Path;

use crate::base::disk::{self, parent, reason};
use crate::base::{Host, MonoTime, log};
use crate::keyspace::{Keyspace, OnExisting, indexes};
use crate::persistence::aof::{Aof, AofState, CommandBatch, FileToLoad, Manifest, TornEnd, path_of};
use crate::persistence::claims::Claimant;
use crate::persistence::last_run::LastRun;
use crate::persistence::rdb::{LoadError, LoadReport, REDIS_8_STREAM, REDIS_STREAM};
use crate::persistence::{Loaded, LoadedAside, LoadedFrom, Persistence};
use crate::search::Budget;
use crate::service::PersistenceContext;
use crate::service::replay::replay;
use crate::service::slot_migration::MigrationContext;
use crate::state::context::BigArg;
use crate::state::{Client, ClientFlags, ClientIndex, Freeing, Server};
use crate::storage::alloc;
use crate::time_share;

use super::aof::{backup, rewrite};
use super::preload::Backup;
use super::propagation_error::{self, Origin};
use super::replication::lost_data::BEGAN_EMPTY;
use super::replication::{full_sync, replica, stale_master};
use super::slot_migration::import;
use super::{aof, decoder, lineage};
use crate::dispatch::{check_arity, deliver, lookup_propagated, script_libraries};

pub use super::decoder::{begin, begin_rdb, load_options, rdb_path};

/// Time budget per turn for inserting keys, in microseconds.
const SLICE_US: u64 = 500;
/// Number of AOF commands replayed between two clock reads.
const STEP_COMMANDS: usize = 32;
/// The number of attempts to claim files that another server still writes. `CLAIM_PAUSE_US` is the delay between two
/// attempts.
const CLAIM_TRIES: u32 = 20;
const CLAIM_PAUSE_US: u64 = 25_000;

/// Starts loading the AOF. Returns false if there is none.
///
/// # Errors
/// If the AOF cannot be loaded.
fn begin_aof(server: &mut Server) -> Result<bool, LoadError> {
    let disk = server.host.disk();
    let aof = &server.persistence.aof;
    let (files, total_bytes) = FileToLoad::all(&*disk, &aof.manifest, |name| disk.absolute(&aof.names.path(name)))?;
    let torn_end = TornEnd {
        truncate: server.config.aof_load_truncated,
        corrupt_max: server.config.aof_load_corrupt_tail_max_size.max(0) as u64,
    };
    decoder::begin_aof(server, files, total_bytes, torn_end)
}

/// Reads the manifest, if there is one. Logs the reason and returns false if it is unreadable or invalid.
fn read_manifest(cx: &mut PersistenceContext<'_>) -> bool {
    let names = aof::names(cx.config);
    let path = names.path(&names.manifest());
    cx.persistence.aof.names = names;
    let parsed = match disk::read_all(&*cx.host.disk(), &path) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Ok(Manifest::default()),
        Err(error) => {
            let name = path.display();
            let why = reason(&error);
            log::warning(&format!("Fatal error: can't open the AOF manifest file {name} for reading: {why}"));
            return false;
        }
        Ok(text) => Manifest::parse(&text),
    };
    match parsed {
        Ok(manifest) => {
            cx.persistence.aof.manifest = manifest;
            true
        }
        Err(bad) => {
            for line in bad.report().iter() {
                log::unlimited_warning(line.trim());
            }
            false
        }
    }
}

/// Upgrades an old-style single-file AOF to the base file of a multi-part AOF.
fn upgrade_old_file(aof: &mut Aof, host: &dyn Host) -> std::io::Result<()> {
    let disk = host.disk();
    let old = path_of(aof.names.stem());
    if disk.size(&old).is_err() {
        return Ok(());
    }
    let is_begun = aof.manifest.incremental.is_empty()
        && aof.manifest.base.as_ref().is_some_and(|base| base.name == aof.names.stem())
        && disk.size(&aof.names.path(aof.names.stem())).is_err();
    let has_manifest = disk.size(&aof.names.path(&aof.names.manifest())).is_ok();
    if has_manifest && !is_begun {
        return Ok(());
    }
    if disk.create_dir(aof.names.dir())? {
        disk.sync_dir(parent(aof.names.dir()))?;
    }
    if !has_manifest {
        let mut manifest = Manifest::default();
        manifest.adopt_base(aof.names.stem());
        aof.manifest = manifest;
        aof.new_manifest(&aof.manifest, |path| disk.absolute(path)).persist(&*disk)?;
    }
    disk.rename(&old, &aof.names.path(aof.names.stem()))?;
    disk.sync_dir(aof.names.dir())?;
    let file = String::from_utf8_lossy(aof.names.stem()).into_owned();
    let dir = aof.names.dir().display();
    log::notice(&format!("Successfully migrated an old-style AOF file ({file}) into the AOF directory ({dir})."));
    Ok(())
}

/// Inserts decoded data into the keyspace for one time slice. Returns the result once loading has finished.
pub fn slice(server: &mut Server, budget_us: u64) -> Option<Result<LoadReport, LoadError>> {
    let start = server.host.mono_us();
    loop {
        let state = server.persistence.loading.as_mut()?;
        // Keys are indexed as they are loaded, so that the indexes are complete when clients are served.
        while !server.keyspace.events.unindexed.is_empty() {
            server.keyspace.index_some_changed_keys(&mut Budget::step());
            if server.host.mono_us() - start >= budget_us {
                state.has_more = true;
                return None;
            }
        }
        state.has_more = false;
        let next = match state.commands.take() {
            Some(batch) => Loaded::Commands(batch),
            None => state.loading.poll()?,
        };
        let on_existing = state.on_existing;
        let keyspace = &mut server.keyspace;
        let end = match next {
            Loaded::Head(head) => full_sync::replace_old_data(server, &head).err().map(Err),
            Loaded::Room(db, table) => {
                match &mut state.aside {
                    Some(aside) => keyspace.fill_aside(&mut aside.dbs, |keyspace| keyspace.adopt_table(db, *table)),
                    None => keyspace.adopt_table(db, *table),
                }
                None
            }
            Loaded::Keys(keys) => {
                let inserted = match &mut state.aside {
                    Some(aside) => {
                        keyspace.fill_aside(&mut aside.dbs, |keyspace| keyspace.insert_loaded(keys, on_existing))
                    }
                    None => keyspace.insert_loaded(keys, on_existing),
                };
                inserted.err().map(|(db, key)| Err(LoadError::Duplicate { db, key }))
            }
            Loaded::Arrival(name, ranges) => {
                import::begin_loaded(&mut MigrationContext::of(server), &name, &ranges);
                None
            }
            Loaded::Function(code) if let Some(aside) = &mut state.aside => {
                aside.libraries.push(code);
                None
            }
            Loaded::Function(code) => {
                let added = script_libraries::add_library_of_file(server, &code, on_existing);
                added.err().map(|why| Err(function_error(&why)))
            }
            Loaded::Catalog(catalog) => {
                match &mut state.aside {
                    Some(aside) => aside.catalog = catalog,
                    None => keyspace.set_catalog(catalog, indexes::Origin::Copy),
                }
                None
            }
            Loaded::Commands(_) if state.aside.is_some() => Some(Err(LoadError::Unwanted(
                "A snapshot with commands between its keys cannot be loaded with repl-diskless-load swapdb".to_owned(),
            ))),
            Loaded::Commands(batch) => {
                keyspace.policy.replays_redis_8_json = false;
                repeat_commands(server, batch).err().map(Err)
            }
            Loaded::FileEnd(file) => {
                note_file(&mut server.persistence, &*server.host, &file);
                None
            }
            Loaded::End(report) => {
                // A replica can tell only from the snapshot that its master runs Redis 8. It records that fact in its
                // own snapshots.
                let is_redis_8 =
                    state.from == LoadedFrom::Master && !report.has_aux(BEGAN_EMPTY) && !report.predates_redis_8();
                keyspace.policy.replays_redis_8_json = is_redis_8 || report.has_aux(REDIS_8_STREAM);
                let has_redis_master = server.replication.master.as_ref().is_some_and(|master| master.is_redis);
                let is_redis_8_12 = has_redis_master && report.is_from_redis_8_12();
                server.replication.has_redis_writes = is_redis_8_12 || report.has_aux(REDIS_STREAM);
                let check = |keyspace: &mut Keyspace| super::pinned::check_loaded(keyspace, report.pinned);
                let checked = match &mut state.aside {
                    Some(aside) => keyspace.fill_aside(&mut aside.dbs, check),
                    None => check(keyspace),
                };
                Some(checked.map(|()| report).map_err(LoadError::Unwanted))
            }
            Loaded::Failed(error) => Some(Err(error)),
        };
        if let Some(end) = end {
            let state = server.persistence.loading.as_mut()?;
            let aside = state.aside.take();
            let access = state.access;
            let end = match aside {
                Some(aside) => install_loaded_dataset(server, aside, end),
                None => end,
            };
            server.keyspace.renew_access_since(access);
            server.persistence.loaded_at = server.now.unix();
            server.persistence.loading = None;
            server.update_write_restrictions();
            return Some(end);
        }
        if server.host.mono_us() - start >= budget_us {
            if let Some(state) = &mut server.persistence.loading {
                state.has_more = true;
            }
            return None;
        }
    }
}

/// Replaces the dataset with the one that was loaded separately, or discards the loaded one if loading failed.
fn install_loaded_dataset(
    server: &mut Server,
    aside: LoadedAside,
    end: Result<LoadReport, LoadError>,
) -> Result<LoadReport, LoadError> {
    let end = end.and_then(|report| {
        script_libraries::restore_libraries(server, &aside.libraries, script_libraries::OnLibrary::Flush)
            .map_err(|why| function_error(&why))?;
        Ok(report)
    });
    match end {
        Ok(_) => {
            server.keyspace.clear_catalog();
            server.keyspace.replace_by(aside.dbs);
            server.keyspace.set_catalog(aside.catalog, indexes::Origin::Copy);
        }
        Err(_) => server.keyspace.discard_aside(aside.dbs),
    }
    deliver::after_command(server);
    end
}

/// Replays part of a batch through an internal client, and keeps the remaining commands for the next step.
fn repeat_commands(server: &mut Server, mut batch: CommandBatch) -> Result<(), LoadError> {
    let Some(db) = server.persistence.loading.as_ref().map(|state| state.db) else { return Ok(()) };
    let flags = ClientFlags::AUTHENTICATED.or(ClientFlags::DENY_BLOCKING).or(ClientFlags::LOADER);
    let (id, index) = server.clients.add(Client { db, flags, ..Client::default() });
    server.keyspace.now = server.now.unix();
    server.keyspace.no_touch = false;
    // Replay must not count as a change, or the command that triggered it (DEBUG LOADAOF) would be propagated.
    let dirty = server.keyspace.dirty;
    let enabled = std::mem::take(&mut server.propagation.enabled);
    let file = batch.file.clone();
    server.keyspace.policy.replays_redis = Some(batch.is_from_redis);
    let result = batch.visit_with_long(STEP_COMMANDS, |argv, bigs| repeat(server, index, argv, bigs, &file));
    server.keyspace.policy.replays_redis = None;
    server.propagation.enabled = enabled;
    server.keyspace.dirty = dirty;
    let db = server.clients.remove(id).map_or(db, |client| client.db);
    if let Some(state) = &mut server.persistence.loading {
        state.db = db;
        state.commands = matches!(result, Ok(true)).then_some(batch);
    }
    result.map(drop)
}

/// The error of a function library may quote its code.
fn function_error(why: &impl ToString) -> LoadError {
    LoadError::Function(format!("Failed loading functions: {}", log::user_data(&why.to_string())))
}

fn repeat(
    server: &mut Server,
    index: ClientIndex,
    argv: &[&[u8]],
    bigs: &[BigArg],
    file: &str,
) -> Result<(), LoadError> {
    let unknown = || {
        let name = argv.first().map(|name| String::from_utf8_lossy(name)).unwrap_or_default();
        LoadError::Aof(format!("Unknown command '{name}' reading the append only file {file}"))
    };
    let id = lookup_propagated(&server.commands, argv).map_err(|_| unknown())?;
    let result = check_arity(server, id, argv).and_then(|()| replay(server, index, id, argv, bigs));
    if let Err(error) = result {
        let name = server.commands.entry(id).full_name.clone();
        if file == crate::persistence::rdb::COMMANDS_IN_RDB {
            return Err(LoadError::Aof(format!(
                "The command '{name}' between the keys of the RDB file failed: {}",
                log::user_data(&error.to_string())
            )));
        }
        propagation_error::report(server, Origin::Aof, &name, &error).map_err(LoadError::Aof)?;
    }
    // Replayed commands do not trigger notifications again.
    if !server.keyspace.events.is_quiet() {
        server.keyspace.events.forget();
    }
    Ok(())
}

fn note_file(persistence: &mut Persistence, host: &dyn Host, file: &FileToLoad) {
    let now = MonoTime(host.mono_us());
    let Some(state) = &mut persistence.loading else { return };
    let seconds = now.since(state.file_started) as f64 / 1e6;
    state.file_started = now;
    let kind = if file.is_base { "base" } else { "incr" };
    log::notice(&format!("DB loaded from {kind} file {}: {seconds:.3} seconds", file.name));
}

/// Loads the RDB file while all clients are blocked (DEBUG RELOAD).
///
/// # Errors
/// If the file cannot be loaded completely.
pub fn load_now(server: &mut Server, path: &Path, on_existing: OnExisting) -> Result<(), LoadError> {
    if !begin_rdb(server, path, on_existing)? {
        return Ok(());
    }
    let report = run_to_end(server)?;
    note_loaded(&mut server.persistence, &server.keyspace, &report);
    Ok(())
}

fn run_to_end(server: &mut Server) -> Result<LoadReport, LoadError> {
    // The new data reuse only some of the pages of the flushed data, and no probe returns the others meanwhile.
    alloc::purge();
    loop {
        if let Some(end) = slice(server, u64::MAX) {
            return end.inspect_err(|error| log::warning(&error.to_string()));
        }
        server.host.wait_for_jobs();
    }
}

/// Flushes the dataset and reloads the AOF from disk while all clients are blocked (DEBUG LOADAOF).
///
/// # Errors
/// If the AOF cannot be loaded completely.
pub fn reload_aof(server: &mut Server) -> Result<(), LoadError> {
    aof::settle_files(server);
    if !read_manifest(&mut PersistenceContext::of(server)) {
        return Err(LoadError::Aof("the manifest is invalid".to_owned()));
    }
    rewrite::restart_if_independent(&mut PersistenceContext::of(server));
    server.keyspace.flush(None, false);
    server.keyspace.clear_catalog();
    script_libraries::flush_libraries(&mut server.scripting, &mut server.keyspace, Freeing::Sync);
    server.keyspace.events.forget();
    let result = begin_aof(server).and_then(|begun| if begun { run_to_end(server).map(drop) } else { Ok(()) });
    // Fail the backup only after loading, since the AOF may exist solely for the backup.
    backup::fail(server, "debug loadaof executed");
    server.persistence.dirty_saved = server.keyspace.dirty;
    result
}

fn note_loaded(persistence: &mut Persistence, keyspace: &Keyspace, report: &LoadReport) {
    let loaded = report.keys_loaded;
    let expired = report.keys_expired;
    let skipped = match report.empty_keys_skipped {
        0 => String::new(),
        count => format!(", empty keys skipped: {count}"),
    };
    log::notice(&format!("Done loading RDB, keys loaded: {loaded}, keys expired: {expired}{skipped}."));
    persistence.last_load = (loaded, expired);
    persistence.dirty_saved = keyspace.dirty;
}

/// Starts loading the persisted data at startup. The server replies LOADING until `work` has inserted the last key.
pub fn begin_at_start(server: &mut Server) {
    if let Err(why) = claim_files(&mut PersistenceContext::of(server)) {
        log::warning(&format!(
            "{why}. Stop that server, give this one its own directory (dir), or disable persistence with save \"\" and \
             appendonly no."
        ));
        return server.exit(1);
    }
    if !read_manifest(&mut PersistenceContext::of(server)) {
        return server.exit(1);
    }
    if server.config.preload_file.is_empty() {
        super::last_run::read(server);
    } else if server.cluster.is_some() {
        server.persistence.last_run = LastRun::FilesReplaced;
    }
    replica::follow_configured(server);
    open_sync_replication(server);
    if server.shutdown.is_over {
        return;
    }
    match begin_files(server) {
        Ok(true) => {}
        Ok(false) => {
            server.replication.began_empty = true;
            finish_start(server, LoadedFrom::Aof);
            stale_master::handle_start(server, &LoadReport::default());
        }
        Err(error) => {
            log_fatal(&error);
            server.exit(1);
        }
    }
}

/// Reads the state of synchronous replication. The server exits if that fails.
pub fn open_sync_replication(server: &mut Server) {
    if let Err(why) = super::sync_replication::state_file::open_at_start(server) {
        log::warning(&why);
        server.exit(1);
    }
}

/// Starts loading `preload-file`, the AOF or the RDB file. Returns false if there is none.
fn begin_files(server: &mut Server) -> Result<bool, LoadError> {
    if let Some(backup) = Backup::of(&server.config) {
        return backup.begin(server).map(|()| true);
    }
    if server.config.appendonly {
        upgrade_old_file(&mut server.persistence.aof, &*server.host).map_err(LoadError::Io)?;
    }
    if lineage::choose(&mut PersistenceContext::of(server))? == LoadedFrom::Aof {
        return begin_aof(server);
    }
    let path = rdb_path(&server.config);
    begin_rdb(server, &path, OnExisting::Refuse)
}

/// Claims the files that this server is configured to write. Retries briefly, in case another server is shutting down.
fn claim_files(cx: &mut PersistenceContext<'_>) -> Result<(), String> {
    let disk = cx.host.disk();
    let process_id = cx.identity.process_id;
    let claims = &mut cx.persistence.claims;
    let config = cx.config;
    let claimant = Claimant { disk: &*disk, config, process_id };
    for _ in 1..CLAIM_TRIES {
        if claims.follow(claimant).is_ok() {
            return Ok(());
        }
        cx.host.sleep_us(CLAIM_PAUSE_US);
    }
    claims.follow(claimant)
}

/// Continues loading at the end of a turn.
pub fn work(server: &mut Server) {
    if server.persistence.loading.is_some() && server.awaits_pages() {
        return wait_for_pages(server);
    }
    let Some(state) = &server.persistence.loading else { return };
    let started = state.started.mono;
    let from = state.from;
    state.loading.set_key_delay(server.config.key_load_delay.into());
    let end = slice(server, time_share::slice_us(server, SLICE_US));
    if from == LoadedFrom::Master {
        // A full sync replaces the dataset without counting its keys as changes.
        server.persistence.aof.lineage.unchanged_at = None;
        if let Some(end) = end {
            full_sync::loaded(server, end);
        }
        return;
    }
    match end {
        None => {}
        Some(Ok(report)) if let Some(backup) = Backup::of(&server.config) => finish_preload(server, &backup, &report),
        Some(Ok(report)) => {
            let seconds = server.host.mono_us().saturating_sub(started.0) as f64 / 1e6;
            match from {
                LoadedFrom::Rdb => {
                    note_loaded(&mut server.persistence, &server.keyspace, &report);
                    replica::restore_history(server, &report);
                    log::notice(&format!("DB loaded from disk: {seconds:.3} seconds"));
                }
                LoadedFrom::Aof | LoadedFrom::Master => {
                    server.persistence.aof.tells_position = report.has_aux("repl-id");
                    server.persistence.last_load = (report.keys_loaded, report.keys_expired);
                    server.persistence.dirty_saved = server.keyspace.dirty;
                    log::notice(&format!("DB loaded from append only file: {seconds:.3} seconds"));
                    if !server.config.appendonly {
                        lineage::settle_unwritten_aof(&mut PersistenceContext::of(server));
                    }
                }
            }
            finish_start(server, from);
            // If a replayed command has failed, the data differ from those at the recorded offset, so the replication
            // history is not restored.
            if from == LoadedFrom::Aof && !server.shutdown.is_over && server.stats.unexpected_error_replies == 0 {
                replica::restore_history(server, &report);
            }
            stale_master::handle_start(server, &report);
        }
        Some(Err(error)) => {
            log_fatal(&error);
            server.exit(1);
        }
    }
}

/// Completes a start from `preload-file`. The backup's replication history is not restored, so replicas sync fully.
fn finish_preload(server: &mut Server, backup: &Backup, report: &LoadReport) {
    server.persistence.last_load = (report.keys_loaded, report.keys_expired);
    log::notice(&format!("DB loaded from preload-file: {} keys", server.keyspace.total_keys()));
    if let Err(error) = backup.adopt(server) {
        log_fatal(&error);
        server.exit(1);
        return;
    }
    finish_start(server, LoadedFrom::Rdb);
    stale_master::handle_start(server, &LoadReport::default());
}

/// Skips a slice. The decoder stops once its queue is full.
fn wait_for_pages(server: &mut Server) {
    // Freeing lowers the allocator's total, so the next probe would come too late for the data that follow.
    server.memory.probe.above = 0;
    // The event loop polls while this is set, and `memory::regulate` clears it.
    server.memory.awaits_room = true;
    if let Some(state) = &mut server.persistence.loading {
        state.has_more = false;
    }
}

/// Completes startup after loading: opens the AOF if it is enabled, and starts serving clients.
fn finish_start(server: &mut Server, from: LoadedFrom) {
    // Loading may have counted changes.
    if let Some(unchanged_at) = &mut server.persistence.aof.lineage.unchanged_at {
        *unchanged_at = server.keyspace.dirty;
    }
    server.persistence.has_started = true;
    if let Some(sync) = &mut server.sync_replication {
        sync.wake();
    }
    if server.config.appendonly && server.persistence.aof.state == AofState::Off {
        let opened = match from {
            LoadedFrom::Aof => aof::open_at_start(server, from).map_err(|error| reason(&error)),
            // The append-only file is new, or was turned on while loading: the loaded keys are not in it yet.
            LoadedFrom::Rdb if adopt_rdb_file(&mut PersistenceContext::of(server)) => {
                aof::open_at_start(server, from).map_err(|error| reason(&error))
            }
            LoadedFrom::Rdb | LoadedFrom::Master => rewrite::turn_on(server),
        };
        if let Err(why) = opened {
            log::warning(&format!("Can't open the append-only file: {why}"));
            return server.exit(1);
        }
    }
    // Resolve the imports that were in progress when the server stopped.
    import::settle_imports(&mut MigrationContext::of(server));
    super::cluster::reconcile_loaded_keys(
        &mut server.slot_moves,
        &mut server.keyspace,
        server.cluster.as_deref_mut(),
        server.now,
    );
    announce_ready(server);
}

/// Hard-links the loaded RDB file as the base of the first AOF, so that there is no window in which a crash loses
/// acknowledged writes. Returns false if an AOF already exists or the link cannot be created.
fn adopt_rdb_file(cx: &mut PersistenceContext<'_>) -> bool {
    let disk = cx.host.disk();
    let path = rdb_path(cx.config);
    if !cx.persistence.aof.manifest.is_empty() || aof::prepare(cx).is_err() {
        return false;
    }
    let aof = &mut cx.persistence.aof;
    let mut manifest = aof.manifest.clone();
    let base = aof.names.path(&manifest.new_base(&aof.names, true));
    // An earlier startup may have created the link and stopped before writing the manifest.
    let _ = disk.remove(&base);
    let is_linked = disk.link(&path, &base).is_ok();
    if is_linked {
        log::notice(&format!("Creating the append-only file from the data in {}", path.display()));
        aof.manifest = manifest;
        // An operator may overwrite the RDB file in place, as `cp` does, which would also change the hard-linked base.
        // A rewrite is scheduled to give the base its own file.
        aof.rewrite_scheduled = true;
    }
    is_linked
}

fn log_fatal(error: &LoadError) {
    log::warning(&error.to_string());
    if !matches!(error, LoadError::Aof(_) | LoadError::Unwanted(_)) {
        log::warning("Terminating server after rdb file reading failure.");
        log::warning("Fatal error loading the DB, check server logs. Exiting.");
    }
}

/// Logs that the server is ready to accept connections.
fn announce_ready(server: &Server) {
    if server.config.port != 0 {
        log::notice("Ready to accept connections tcp");
    }
    if server.config.tls_port != 0 {
        log::notice("Ready to accept connections tls");
    }
    if !server.config.unixsocket.is_empty() {
        log::notice("Ready to accept connections unix");
    }
}
