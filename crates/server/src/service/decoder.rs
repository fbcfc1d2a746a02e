//! Starts and aborts the background job that decodes an RDB file, an AOF or a master's snapshot. `load` inserts its output.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use crate::base::MonoTime;
use crate::base::job::Urgency;
use crate::config::{Config, RdbVersionCheck};
use crate::keyspace::{DbIndex, OnExisting};
use crate::persistence::aof::{AofSource, FileToLoad, TornEnd};
use crate::persistence::rdb::{BuildLimits, LoadError, LoadOptions, RdbLoader, Reader};
use crate::persistence::{CompressingSource, LoadSource, LoadedFrom, Loading, LoadingState, RdbSource};
use crate::state::Server;
use crate::storage::template::HintScope;

/// The options for decoding, from the configuration.
pub fn load_options(server: &Server) -> LoadOptions {
    let config = &server.config;
    LoadOptions {
        limits: BuildLimits::new(config, server.keyspace.hash_seed()).with_process_limit(server.keyspace.process_limit),
        hasher: server.keyspace.key_hasher(),
        databases: server.keyspace.databases(),
        // A replica leaves the deletion of expired keys to its master.
        drop_before: (!server.is_replica()).then_some(server.now.unix().0),
        checksum: config.rdbchecksum,
        any_version: config.rdb_version_check == RdbVersionCheck::Relaxed,
        policy: server.keyspace.policy,
        keeps_all_notes: false,
        template_hints: HintScope::All,
        now: server.now.unix(),
    }
}

/// The path of the RDB file.
pub fn rdb_path(config: &Config) -> PathBuf {
    Path::new(config.dbfilename.display().as_ref()).to_owned()
}

/// Begins to load the RDB file. False if there is none.
///
/// # Errors
/// Why it cannot be opened.
pub fn begin_rdb(server: &mut Server, path: &Path, on_existing: OnExisting) -> Result<bool, LoadError> {
    let disk = server.host.disk();
    let size = match disk.size(path) {
        Ok(size) => size,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
        Err(error) => return Err(LoadError::Io(error)),
    };
    let stream = disk.open(path).map_err(LoadError::Io)?;
    let loader = RdbLoader::new(Reader::of_stream(stream, Some(size)), load_options(server));
    let workers = super::workers::for_file(&mut *server.host, &server.config, size, Urgency::Usual);
    let source = RdbSource::new(loader).with_workers(workers);
    begin(server, Box::new(source), LoadedFrom::Rdb, size, on_existing)?;
    Ok(true)
}

/// Starts loading the files of an AOF, which have `total_bytes`. Returns false if there are none.
///
/// # Errors
/// If the thread cannot be started.
pub(super) fn begin_aof(
    server: &mut Server,
    files: Vec<FileToLoad>,
    total_bytes: u64,
    torn_end: TornEnd,
) -> Result<bool, LoadError> {
    if files.is_empty() {
        return Ok(false);
    }
    // Expired keys are kept until all commands are replayed: a later command may extend a key's TTL.
    let options = LoadOptions { drop_before: None, ..load_options(server) };
    let source = AofSource::new(server.host.disk(), files, options, torn_end, server.config.proto_max_bulk_len);
    let workers = super::workers::for_file(&mut *server.host, &server.config, total_bytes, Urgency::Usual);
    let source = Box::new(source.with_workers(workers));
    server.persistence.aof.loaded_checksum = source.checksum();
    begin(server, source, LoadedFrom::Aof, total_bytes, OnExisting::Refuse)?;
    Ok(true)
}

/// Starts decoding `source`, which has `total_bytes`.
///
/// # Errors
/// If the thread cannot be started.
pub fn begin(
    server: &mut Server,
    source: Box<dyn LoadSource>,
    from: LoadedFrom,
    total_bytes: u64,
    on_existing: OnExisting,
) -> Result<(), LoadError> {
    // Retire the compression dictionaries, so that new ones are trained. Keys in a file are in random order, so
    // dictionaries trained on the first keys suit all of them.
    server.keyspace.compression.retire_dictionaries();
    let source = match server.keyspace.compression.codec() {
        Some(codec) => Box::new(CompressingSource { source, codec, cpu_us: server.host.cpu_clock() }),
        None => source,
    };
    let delay = server.config.key_load_delay.into();
    let (loading, job) = Loading::new(source, delay, server.host.wake(), server.host.sleep());
    server.host.spawn("load", job).map_err(LoadError::Io)?;
    server.persistence.loading = Some(LoadingState {
        loading,
        from,
        started: server.now,
        file_started: MonoTime(server.host.mono_us()),
        db: DbIndex(0),
        total_bytes,
        on_existing,
        commands: None,
        has_more: true,
        access: server.keyspace.policy.access,
        aside: None,
    });
    // No key expires during loading.
    server.update_write_restrictions();
    Ok(())
}

/// Aborts loading. True if the previous data are intact.
pub(super) fn abandon(server: &mut Server) -> bool {
    let aside = server.persistence.loading.take().and_then(|state| state.aside);
    server.update_write_restrictions();
    let keeps_old = aside.is_some();
    if let Some(aside) = aside {
        server.keyspace.discard_aside(aside.dbs);
    }
    keeps_old
}
