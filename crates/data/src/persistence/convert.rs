//! File conversion with the server's own loaders and writers: resolves the operator's path to input files, and sets how
//! they are read and written. Deliberately absent: loading, since replaying commands needs a whole server, and progress
//! display.

use std::io::{self, Read};
use std::path::{Path, PathBuf};

use crate::base::disk::{Disk, parent, read_all};
use crate::base::{HashSeed, UnixMillis};
use crate::config::Config;
use crate::keyspace::{AccessPolicy, Keyspace, KeyspacePolicy, SnapshotSize, SnapshotStep};
use crate::storage::Fidelity;
use crate::storage::template::HintScope;

use super::aof::{FileToLoad, Manifest, path_of};
use super::rdb::encode::{Compression, Form};
use super::rdb::{AccessNote, BuildLimits, LoadError, LoadOptions, LoadReport, RdbOptions};
use super::snapshot::PieceSink;

/// Bytes that are read to detect a file's format.
const HEAD_BYTES: u64 = 64 * 1024;

/// Resolves a path to its files and their total size. The path is an RDB file, a single-file AOF, a manifest, or a
/// directory with one manifest.
///
/// # Errors
/// If the path is none of these, or a file is missing.
pub fn files_of(disk: &dyn Disk, path: &Path) -> Result<(Vec<FileToLoad>, u64), LoadError> {
    let Ok(names) = disk.list(path) else { return files_of_file(disk, path) };
    let is_manifest = |name: &PathBuf| {
        let name = name.to_string_lossy();
        name.ends_with(".manifest") && !name.starts_with("temp-")
    };
    let manifests: Vec<PathBuf> = names.into_iter().filter(is_manifest).collect();
    match manifests.as_slice() {
        [name] => files_of_file(disk, &path.join(name)),
        [] => Err(LoadError::Aof("this directory contains no AOF manifest".to_owned())),
        _ => Err(LoadError::Aof("this directory contains several manifests: specify one".to_owned())),
    }
}

fn files_of_file(disk: &dyn Disk, path: &Path) -> Result<(Vec<FileToLoad>, u64), LoadError> {
    let mut head = Vec::new();
    disk.open(path).and_then(|file| file.take(HEAD_BYTES).read_to_end(&mut head)).map_err(LoadError::Io)?;
    // Both manifests and AOFs can contain comment lines.
    let line = head.split(|&byte| byte == b'\n').find(|line| line.first() != Some(&b'#')).unwrap_or_default();
    if line.starts_with(b"file ") {
        let text = read_all(disk, path).map_err(LoadError::Io)?;
        let manifest = Manifest::parse(&text).map_err(|bad| LoadError::Aof(bad.report().concat()))?;
        return FileToLoad::all(disk, &manifest, |name| parent(path).join(path_of(name)));
    }
    let is_known = super::rdb::has_signature(&head) || matches!(head.first(), Some(b'*' | b'#'));
    if !is_known {
        return Err(LoadError::Aof("it is neither an RDB file nor an append-only file".to_owned()));
    }
    let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    let (file, bytes) = FileToLoad::find(disk, name.as_bytes(), path, true)?;
    Ok((vec![file], bytes))
}

/// Load options for conversion and checking: all keys, including expired ones, with the default encodings.
pub fn load_options(seed: HashSeed, databases: usize, now: UnixMillis) -> LoadOptions {
    LoadOptions {
        limits: BuildLimits::new(&Config::default(), seed),
        hasher: seed.into(),
        databases,
        drop_before: None,
        checksum: true,
        any_version: false,
        policy: KeyspacePolicy::default(),
        keeps_all_notes: true,
        template_hints: HintScope::All,
        now,
    }
}

/// The options for writing a converted RDB file, based on the load report of the input. The caller provides AUX fields
/// and function libraries.
pub fn rdb_options(
    form: Form,
    aux: Vec<(&'static str, Vec<u8>)>,
    functions: Vec<Vec<u8>>,
    size: SnapshotSize,
    report: &LoadReport,
    now: UnixMillis,
) -> RdbOptions {
    let mut policy = KeyspacePolicy::default();
    let access = match (report.notes_frequency, report.notes_idle) {
        (true, _) => {
            policy.access = AccessPolicy::Lfu;
            AccessNote::Frequency
        }
        (_, true) => AccessNote::Idle,
        _ => AccessNote::None,
    };
    RdbOptions {
        form,
        compression: Compression::Lzf,
        checksum: true,
        aux,
        functions,
        catalog: Default::default(),
        arrivals: Vec::new(),
        size,
        access,
        policy,
        fidelity: Fidelity::Settled,
        omits_module_types: form != Form::Redis,
        now,
    }
}

/// Writes the running snapshot. `progress` receives the number of keys written so far. Returns the bytes written.
///
/// # Errors
/// Any error of the sink. The output is then discarded.
pub fn write(keyspace: &mut Keyspace, sink: &mut dyn PieceSink, progress: &mut dyn FnMut(u64)) -> io::Result<u64> {
    let mut keys = 0;
    loop {
        let step = keyspace.snapshot_step();
        for mut piece in keyspace.take_snapshot_pieces() {
            let written = sink.piece(&mut piece, &mut || keys += 1);
            if let Err(error) = written {
                sink.abandon();
                return Err(error);
            }
            progress(keys);
        }
        if step == SnapshotStep::Done {
            return sink.finish().inspect_err(|_| sink.abandon());
        }
    }
}
