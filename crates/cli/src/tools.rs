//! `russet check-rdb` and `russet convert`.

use std::io;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use super::output::bar;
use crate::base::HashSeed;
use crate::base::disk::{Disk, reason};
use crate::base::log::{self, Level};
use crate::config::Config;
use crate::keyspace::OnExisting;
use crate::node::Node;
use crate::persistence::aof::{AofSource, CommandSink, FileToLoad, TornEnd};
use crate::persistence::rdb::encode::Form;
use crate::persistence::rdb::{FileSink, LoadError, LoadOptions, LoadReport, RdbLoader, RdbWriter, Reader, check};
use crate::persistence::{LoadedFrom, PieceSink, convert, pinned};
use crate::service::load;
use crate::state::{Identity, REDIS_VERSION, VALKEY_VERSION};

use crate::reactor::{Clock, RealDisk, RealHost};
use crate::storage::alloc;

/// Microseconds of loading between two updates of the progress bar.
const SLICE_US: u64 = 100_000;
/// The highest number of databases that a file may use.
const DATABASES_MAX: i32 = 1024;

const CONVERT_USAGE: &str = "\
Usage: russet convert IN OUT [--to redis|valkey|redis-7.0|aof] [--relaxed]

Converts IN to the oldest RDB version that can hold the data and that the target
server can load, or to a file of commands (--to aof). IN is an RDB file, an AOF,
an AOF manifest, or a directory that contains a manifest. --relaxed tries a file
of an unknown RDB version, and stops at the first unknown type.
";

/// Removes `--relaxed` from the arguments, and returns whether it was given.
fn take_relaxed(arguments: &[String]) -> (Vec<String>, bool) {
    let rest: Vec<String> = arguments.iter().filter(|argument| *argument != "--relaxed").cloned().collect();
    let is_relaxed = rest.len() < arguments.len();
    (rest, is_relaxed)
}

/// `russet check-rdb FILE`, also as redis-check-rdb.
pub(super) fn check_rdb(called: &str, arguments: &[String]) -> ExitCode {
    let (arguments, any_version) = take_relaxed(arguments);
    let [name] = &arguments[..] else {
        eprintln!("Usage: {called} <rdb-file-name>");
        return ExitCode::FAILURE;
    };
    if name == "-v" || name == "--version" {
        println!("redis-check-rdb v={REDIS_VERSION} (Russet {})", env!("CARGO_PKG_VERSION"));
        return ExitCode::SUCCESS;
    }
    let now = Clock::new().now().unix();
    let options = convert::load_options(HashSeed::new(now.0 as u64), usize::from(u16::MAX), now);
    let is_ok = match open(Path::new(name), LoadOptions { any_version, ..options }) {
        Ok((mut loader, _)) => check::check(&mut loader, name, now, &mut |line| println!("{line}")),
        Err(error) => {
            println!("[offset 0] Checking RDB file {name}");
            eprintln!("Cannot open {name}: {error}");
            false
        }
    };
    if is_ok { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

fn open(path: &Path, options: LoadOptions) -> Result<(RdbLoader<'static>, u64), LoadError> {
    let size = RealDisk.size(path).map_err(LoadError::Io)?;
    let stream = RealDisk.open(path).map_err(LoadError::Io)?;
    Ok((RdbLoader::new(Reader::of_stream(stream, Some(size)), options), size))
}

/// `russet convert`.
pub(super) fn convert(arguments: &[String], seed: u64) -> ExitCode {
    let (arguments, any_version) = take_relaxed(arguments);
    let (input, output, to) = match &arguments[..] {
        [input, output] => (input, output, "redis"),
        [input, output, option, to] if option == "--to" => (input, output, to.as_str()),
        _ => {
            eprint!("{CONVERT_USAGE}");
            return ExitCode::FAILURE;
        }
    };
    let form = match to {
        "redis" => Some(Form::Redis),
        "redis-7.0" => Some(Form::Redis70),
        "valkey" => Some(Form::Valkey),
        "aof" => None,
        _ => {
            eprint!("{CONVERT_USAGE}");
            return ExitCode::FAILURE;
        }
    };
    // Commands of an append-only file that fail are reported as warnings.
    log::set_sink(Box::new(|level, text| {
        if level == Level::Warning {
            eprintln!("{text}");
        }
    }));
    match convert_files(Path::new(input), Path::new(output), form, any_version, seed) {
        Ok(keys) => {
            println!("{keys} keys written to {output}");
            ExitCode::SUCCESS
        }
        Err(text) => {
            eprintln!("{text}");
            ExitCode::FAILURE
        }
    }
}

/// A node without listeners, to load data files into.
pub(super) fn node(seed: u64) -> io::Result<Node> {
    let clock = Clock::new();
    let now = clock.now();
    let host = Box::new(RealHost::without_sockets(clock)?);
    let config = Config { databases: DATABASES_MAX, ..Config::default() };
    let mut node = Node::new(config, seed, now, Identity::default(), host);
    node.server.keyspace.indexes.is_disabled = true;
    Ok(node)
}

/// Loads all data of these files into the node's keyspace.
fn load(node: &mut Node, files: Vec<FileToLoad>, bytes: u64, any_version: bool) -> Result<LoadReport, LoadError> {
    let server = &mut node.server;
    let options = convert::load_options(server.keyspace.hash_seed(), server.keyspace.databases(), server.now.unix());
    let torn_end = TornEnd { truncate: false, corrupt_max: 0 };
    let source = AofSource::new(
        Arc::new(RealDisk),
        files,
        LoadOptions { any_version, ..options },
        torn_end,
        server.config.proto_max_bulk_len,
    );
    load::begin(server, Box::new(source), LoadedFrom::Aof, bytes, OnExisting::Refuse)?;
    let bar = bar("reading", bytes, "{bytes} of {total_bytes}");
    let end = loop {
        let end = load::slice(&mut node.server, SLICE_US);
        drop(node.take_garbage());
        if let Some(end) = end {
            break end;
        }
        let state = node.server.persistence.loading.as_ref();
        if let Some(state) = &state {
            bar.set_position(state.loading.bytes());
        }
        if state.is_none_or(|state| !state.has_more) {
            node.server.host.wait_for_jobs();
        }
    };
    bar.finish_and_clear();
    end
}

fn convert_files(
    input: &Path,
    output: &Path,
    form: Option<Form>,
    any_version: bool,
    seed: u64,
) -> Result<usize, String> {
    let failed = |error: LoadError| match error {
        LoadError::Io(error) => format!("Cannot read {}: {}", input.display(), reason(&error)),
        other => format!("{}: {other}", input.display()),
    };
    let (files, bytes) = convert::files_of(&RealDisk, input).map_err(failed)?;
    let mut node = node(seed).map_err(|error| reason(&error))?;
    let report = load(&mut node, files, bytes, any_version).map_err(failed)?;
    let functions = node.server.scripting.libraries.codes();
    let catalog = node.server.keyspace.indexes.catalog().clone();
    let keyspace = &mut node.server.keyspace;
    let now = node.server.now.unix();
    let mut size = keyspace.begin_snapshot();
    size.pinned = report.pinned;
    if form == Some(Form::Redis70) && size.has_field_expiry {
        eprintln!("Redis 7.0 does not support hash field expiration: the fields are written without their TTLs.");
    }
    if form.is_some_and(|form| form != Form::Redis) && size.has_stream_extras {
        eprintln!(
            "The target format lacks stream idempotency records and XNACK: the records are omitted, and released \
             entries are assigned to a consumer with an empty name."
        );
    }
    if form.is_some_and(|form| form != Form::Redis) && size.has_arrays {
        eprintln!("Arrays require Redis 8.8 or later: other servers reject a file that contains one.");
    }
    if form.is_some_and(|form| form != Form::Redis) && size.has_bitmaps {
        eprintln!(
            "The target format lacks native bitmaps: they are written as strings. One that is longer than 512 MB is \
             kept, and other servers then reject the file."
        );
    }
    if form == Some(Form::Redis) && size.has_path_hashes {
        eprintln!("Redis lacks path hashes, and rejects a file that contains one. Valkey 9.2 needs the format valkey.");
    }
    if form.is_some_and(|form| form != Form::Redis) && !catalog.commands_since(&Default::default()).is_empty() {
        eprintln!("The target format lacks search indexes: their definitions are omitted.");
    }
    let keys = size.keys();
    let bar = bar("writing", keys as u64, "{pos} of {len} keys");
    let version = match form {
        Some(Form::Valkey) => ("valkey-ver", VALKEY_VERSION.as_bytes().to_vec()),
        _ => ("redis-ver", REDIS_VERSION.as_bytes().to_vec()),
    };
    let mut aux = vec![
        version,
        ("redis-bits", usize::BITS.to_string().into_bytes()),
        ("ctime", now.seconds().to_string().into_bytes()),
        ("used-mem", alloc::used_memory().to_string().into_bytes()),
        ("aof-base", b"0".to_vec()),
    ];
    aux.extend(crate::persistence::rdb::features_field(keyspace));
    let mut temp = output.as_os_str().to_owned();
    temp.push(".temp");
    let sink = FileSink::new(Arc::new(RealDisk), Path::new(&temp), output, true, Arc::new(|| {}));
    let mut writer: Box<dyn PieceSink> = match form {
        Some(form) => {
            let mut options = convert::rdb_options(form, aux, functions, size, &report, now);
            options.catalog = catalog;
            Box::new(RdbWriter::new(options, Box::new(sink)))
        }
        None => {
            let mut commands = CommandSink::new(Box::new(sink), None, functions).with_catalog(&catalog);
            if !report.pinned.is_empty() {
                commands.pass(&pinned::annotation(report.pinned));
            }
            Box::new(commands)
        }
    };
    let written = convert::write(keyspace, &mut *writer, &mut |keys| bar.set_position(keys));
    bar.finish_and_clear();
    written.map_err(|error| format!("Cannot write {}: {}", output.display(), reason(&error)))?;
    Ok(keys)
}
