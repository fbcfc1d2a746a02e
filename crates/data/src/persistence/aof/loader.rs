//! Loads an AOF: the base, then the incremental files. Each holds RDB data, commands, or an RDB preamble and commands.
//! An incompletely written (*torn*) tail of the last file is truncated if the configuration allows it.
//!
//! Each file passes through the states of `Section`. It starts in `Rdb` if it has an RDB signature, and otherwise in
//! `Commands`. The end of the RDB data leads to `Commands`, even if none follow. The end of the commands yields
//! `Loaded::FileEnd`, after which the next file is opened. `Loaded::End` follows the last file.
//!
//! `Stop::Short` reports a torn tail, and `Stop::Format` a corrupt one. In both, `valid` is the length of the file's
//! valid prefix. `pinned` is the value of `cluster-pinned-databases` with which a file was written.

use std::collections::VecDeque;
use std::io::{self, BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use crate::base::disk::{Disk, reason};
use crate::base::log;
use crate::persistence::load::{LoadSource, Loaded, RdbSource};
use crate::persistence::rdb;
use crate::persistence::rdb::{LoadError, LoadOptions, LoadReport, REDIS_8_STREAM, REDIS_STREAM, RdbLoader, Reader};
use crate::persistence::workers::Workers;

use super::checksum::SharedChecksum;
use super::manifest::Manifest;
use super::position::{LAST_KNOWN_FIELD, Position};
use super::reader::{ARGUMENT_MAX, CommandReader, Source, Stop};

/// A file to load.
#[derive(Clone, Debug)]
pub struct FileToLoad {
    /// The file's name, as logs show it.
    pub name: Arc<str>,
    /// The file's path.
    pub(crate) path: PathBuf,
    /// Whether this is the base file.
    pub is_base: bool,
    /// Whether the manifest records the file's start offset, as Redis does since 8.2.
    has_start_offset: bool,
}

impl FileToLoad {
    /// Looks up a file, and returns it with its size.
    ///
    /// # Errors
    /// If the file does not exist.
    pub(crate) fn find(
        disk: &dyn Disk,
        name: &[u8],
        path: &Path,
        is_base: bool,
    ) -> Result<(FileToLoad, u64), LoadError> {
        let name = String::from_utf8_lossy(name).into_owned();
        let bytes = disk.size(path).map_err(|error| {
            LoadError::Aof(format!("Unable to obtain the AOF file {name} length. stat: {}", reason(&error)))
        })?;
        Ok((FileToLoad { name: name.into(), path: path.to_owned(), is_base, has_start_offset: false }, bytes))
    }

    /// The file's name, with the name of its directory.
    fn in_directory(&self) -> String {
        let dir = self.path.parent().and_then(Path::file_name).unwrap_or_default();
        format!("{}/{}", dir.display(), self.name)
    }

    /// The files of a manifest in load order, and their total size. `path` maps a file name to its path.
    ///
    /// # Errors
    /// If a file does not exist.
    pub fn all(
        disk: &dyn Disk,
        manifest: &Manifest,
        path: impl Fn(&[u8]) -> PathBuf,
    ) -> Result<(Vec<FileToLoad>, u64), LoadError> {
        let mut files = Vec::new();
        let mut total = 0;
        for file in manifest.files() {
            let is_base = manifest.base.as_ref() == Some(file);
            let (start_offset, _) = file.offsets;
            let (file, bytes) = FileToLoad::find(disk, &file.name, &path(&file.name), is_base)?;
            files.push(FileToLoad { has_start_offset: start_offset.is_some(), ..file });
            total += bytes;
        }
        Ok((files, total))
    }
}

/// How to handle a torn or corrupt tail.
#[derive(Clone, Copy, Debug)]
pub struct TornEnd {
    /// Is an incomplete command truncated? (aof-load-truncated)
    pub truncate: bool,
    /// The longest corrupt tail that is truncated, in bytes (aof-load-corrupt-tail-max-size).
    pub corrupt_max: u64,
}

/// The first `len` bytes of a file on a disk.
struct FileSource {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    len: u64,
}

impl Source for FileSource {
    fn open_at(&self, offset: u64) -> io::Result<Box<dyn Read + Send>> {
        Ok(Box::new(self.disk.open_at(&self.path, offset)?.take(self.len.saturating_sub(offset))))
    }

    fn bytes(&self) -> u64 {
        self.len
    }
}

/// The file that is being loaded.
struct OpenFile {
    file: FileToLoad,
    section: Section,
}

/// The part of a file that is being read.
enum Section {
    /// RDB data in a file of `size` bytes; commands may follow.
    Rdb {
        source: Box<RdbSource>,
        size: u64,
    },
    Commands(Box<CommandReader>),
}

/// A `LoadSource` that yields the content of all files of an AOF, in order.
pub struct AofSource {
    disk: Arc<dyn Disk>,
    files: VecDeque<FileToLoad>,
    options: LoadOptions,
    torn_end: TornEnd,
    /// The length above which an incomplete argument counts as corrupt rather than torn.
    argument_max: u64,
    current: Option<OpenFile>,
    /// The total size of the files that are completely loaded.
    bytes_done: u64,
    report: LoadReport,
    /// The replication position of the loaded data.
    position: Option<Position>,
    /// The last position that is known in any of the files.
    last_known_position: Option<Position>,
    /// Whether the checksum matches, which validates `position`.
    is_intact: bool,
    /// Whether the base has RDB data that Redis 8.12 or later has written.
    has_redis_base: bool,
    checksum: SharedChecksum,
    pub(crate) workers: Option<Workers>,
}

impl AofSource {
    /// Creates a source that reads `files` in order. `bulk_max` is `proto-max-bulk-len`, which raises the limit on
    /// argument length if it exceeds `ARGUMENT_MAX`.
    pub fn new(
        disk: Arc<dyn Disk>,
        files: Vec<FileToLoad>,
        options: LoadOptions,
        torn_end: TornEnd,
        bulk_max: u64,
    ) -> AofSource {
        AofSource {
            disk,
            files: files.into(),
            options,
            torn_end,
            argument_max: bulk_max.max(ARGUMENT_MAX),
            current: None,
            bytes_done: 0,
            report: LoadReport::default(),
            position: None,
            last_known_position: None,
            is_intact: false,
            has_redis_base: false,
            checksum: SharedChecksum::default(),
            workers: None,
        }
    }

    /// Lets `workers` decode the keys of the base file.
    pub fn with_workers(mut self, workers: Option<Workers>) -> AofSource {
        self.workers = workers;
        self
    }

    /// The checksum of all files, complete once they are loaded.
    pub fn checksum(&self) -> SharedChecksum {
        self.checksum.clone()
    }

    /// The final report. The AOF's replication position is reported in the same AUX fields as an RDB file's.
    fn end_report(&self) -> LoadReport {
        let mut report = self.report.clone();
        if self.position.is_some() && !self.is_intact {
            log::notice(
                "Ignoring the replication offset in the AOF: its checksum is missing or does not match (the files were \
                 edited, torn, or written by an older version). Replication restarts with a full sync.",
            );
        } else if let Some(Position { replid, offset, db }) = &self.position {
            let fields =
                [("repl-id", replid.clone()), ("repl-offset", offset.to_string()), ("repl-stream-db", db.to_string())];
            report.aux.extend(fields.map(|(name, value)| (name.into(), value.into_bytes())));
            return report;
        }
        if let Some(position) = &self.last_known_position {
            report.aux.push((LAST_KNOWN_FIELD.into(), position.line().trim_end().into()));
        }
        report
    }

    /// Opens a file, and chooses the reader for its first part by its signature.
    fn open(&self, file: &FileToLoad) -> Result<Section, LoadError> {
        let name = &file.name;
        let failed = |error| {
            LoadError::Aof(format!(
                "Fatal error: can't open the append log file {name} for reading: {}",
                reason(&error)
            ))
        };
        // Six bytes cover the longest RDB signature, `VALKEY`. The file is then reopened to read it from the
        // start.
        let mut head = Vec::new();
        self.disk.open(&file.path).and_then(|stream| stream.take(6).read_to_end(&mut head)).map_err(failed)?;
        let stream = self.disk.open(&file.path).map_err(failed)?;
        let size = self.disk.size(&file.path).map_err(failed)?;
        let stream = self.checksum.reader(stream, size);
        if !rdb::has_signature(&head) {
            return Ok(Section::Commands(self.command_reader(file, size, Vec::new(), stream, 0)));
        }
        log::notice(if name.contains(".base.") {
            "Reading RDB base file on AOF loading..."
        } else {
            "Reading RDB preamble from AOF file..."
        });
        let loader = RdbLoader::new(Reader::of_stream(stream, Some(size)), self.options);
        let mut source = Box::new(RdbSource::new(loader));
        source.workers.clone_from(&self.workers);
        Ok(Section::Rdb { source, size })
    }

    /// Creates a reader for the commands of `file` between the offsets `start` and `len`. `buffered` holds the bytes at
    /// `start` that have already been read, and `stream` continues after them.
    fn command_reader(
        &self,
        file: &FileToLoad,
        len: u64,
        buffered: Vec<u8>,
        stream: Box<dyn Read + Send>,
        start: u64,
    ) -> Box<CommandReader> {
        let source = FileSource { disk: self.disk.clone(), path: file.path.clone(), len };
        Box::new(CommandReader::new(Arc::new(source), file.name.clone(), self.argument_max, (buffered, stream), start))
    }

    /// The next item of a file, or None at its end.
    /// Unless its commands have ended, the file is stored in `current` for the next call.
    fn next_in_file(&mut self, file: &FileToLoad, section: Section) -> Option<Loaded> {
        match section {
            Section::Rdb { mut source, size } => match source.next() {
                Loaded::End(report) => {
                    self.add_rdb_report(report);
                    let reader = self.commands_after_rdb(file, size, *source);
                    self.next_in_file(file, Section::Commands(reader))
                }
                loaded => {
                    self.current = Some(OpenFile { file: file.clone(), section: Section::Rdb { source, size } });
                    Some(loaded)
                }
            },
            Section::Commands(mut reader) => match reader.next_batch() {
                Ok(mut batch) => {
                    // Russet records offsets too, in backups and after it has adopted a manifest of Redis.
                    batch.is_from_redis = file.has_start_offset && self.has_redis_base;
                    self.current = Some(OpenFile { file: file.clone(), section: Section::Commands(reader) });
                    Some(Loaded::Commands(batch))
                }
                Err(stop) => match self.finish_file(file, &reader, stop) {
                    Ok(()) => None,
                    Err(error) => Some(Loaded::Failed(error)),
                },
            },
        }
    }

    /// Logs the end of a file's RDB data, and adds their report to that of the whole AOF.
    fn add_rdb_report(&mut self, report: LoadReport) {
        self.has_redis_base = report.is_from_redis_8_12();
        self.report.pinned = report.pinned;
        self.report.keys_loaded += report.keys_loaded;
        self.report.keys_expired += report.keys_expired;
        self.report.empty_keys_skipped += report.empty_keys_skipped;
        // These flags show whether any file stored idle times or access frequencies for its keys.
        self.report.notes_idle |= report.notes_idle;
        self.report.notes_frequency |= report.notes_frequency;
        // The only AUX fields that are kept describe the origin of the replication stream.
        let is_kept = |name: &[u8]| name == REDIS_8_STREAM.as_bytes() || name == REDIS_STREAM.as_bytes();
        let kept_fields = report.aux.into_iter().filter(|(name, _)| is_kept(name));
        self.report.aux.extend(kept_fields);
        let loaded = report.keys_loaded;
        let expired = report.keys_expired;
        log::notice(&format!("Done loading RDB, keys loaded: {loaded}, keys expired: {expired}."));
    }

    /// Creates a reader for the commands that follow the RDB data, which `source` has read to their end.
    fn commands_after_rdb(&self, file: &FileToLoad, size: u64, source: RdbSource) -> Box<CommandReader> {
        let loader = source.into_loader();
        let offset = loader.offset();
        let (buffered, stream) = loader.into_reader().into_rest();
        let stream = stream.unwrap_or_else(|| Box::new(io::empty()));
        self.command_reader(file, size, buffered, stream, offset)
    }

    /// Completes a file whose reader has stopped: repairs its tail if that is needed and allowed, verifies its
    /// checksum, and records its replication position.
    fn finish_file(&mut self, file: &FileToLoad, reader: &CommandReader, mut stop: Stop) -> Result<(), LoadError> {
        let is_last = self.files.is_empty();
        let may_truncate = self.torn_end.truncate && is_last;
        // A tail that looks corrupt may only be torn and padded with zeros, which `aof-load-truncated` covers.
        if may_truncate && let Stop::Format { valid } = stop {
            stop = self.stop_without_zeros(file, valid).unwrap_or_else(Stop::Io);
        }
        self.bytes_done += reader.offset();
        if let Some(pinned) = reader.pinned {
            self.report.pinned = pinned;
        }
        self.handle_stop(file, stop)?;
        let mut checksum = self.checksum.lock();
        // The commands are already loaded, so a read error here only invalidates the replication position.
        let is_intact = checksum.finish_file(&*self.disk, &file.path).unwrap_or(false);
        // The last file's checksum stays open, because the server may continue to append to that file.
        if !is_last {
            *checksum = checksum.next_file();
        }
        if let Some(position) = reader.last_known_position() {
            self.last_known_position = Some(position);
        }
        // An empty file keeps the position of the previous file.
        if reader.offset() > 0 {
            self.position = reader.position();
            self.is_intact = is_intact;
        }
        Ok(())
    }

    /// Parses the malformed tail of `file` from offset `valid` again, without its trailing zeros. A power loss leaves
    /// zeros if the file's size reached the disk before its data did; such a tail is torn, not corrupt.
    fn stop_without_zeros(&self, file: &FileToLoad, valid: u64) -> io::Result<Stop> {
        let mut tail = BufReader::with_capacity(1 << 20, self.disk.open_at(&file.path, valid)?);
        let mut offset = valid;
        // The length of the file without its trailing zeros.
        let mut len = valid;
        loop {
            let chunk = tail.fill_buf()?;
            if chunk.is_empty() {
                break;
            }
            if let Some(last) = chunk.iter().rposition(|&byte| byte != 0) {
                len = offset + last as u64 + 1;
            }
            let count = chunk.len();
            offset += count as u64;
            tail.consume(count);
        }
        let stream = Box::new(self.disk.open_at(&file.path, valid)?.take(len - valid));
        let mut reader = self.command_reader(file, len, Vec::new(), stream, valid);
        Ok(match reader.next_batch() {
            // No command precedes the zeros, but the zeros themselves must still be truncated.
            Err(Stop::End) => Stop::Short { valid, in_transaction: false },
            Err(stop) => stop,
            Ok(_) => Stop::Format { valid },
        })
    }

    /// Handles the reason `stop` for which reading `file` ended. Succeeds if the file is valid or was repaired by
    /// truncation. An error aborts loading.
    fn handle_stop(&self, file: &FileToLoad, stop: Stop) -> Result<(), LoadError> {
        let name = &file.name;
        let shown = file.in_directory();
        let is_last = self.files.is_empty();
        match stop {
            Stop::End => Ok(()),
            Stop::Io(error) => Err(LoadError::Aof(format!(
                "Unrecoverable error reading the append only file {name}: {}",
                reason(&error)
            ))),
            Stop::Short { valid, in_transaction } => {
                if in_transaction {
                    log::warning(&format!("Revert incomplete MULTI/EXEC transaction in AOF file {name}"));
                }
                if !self.torn_end.truncate {
                    return Err(LoadError::Aof(format!(
                        "Unexpected end of file reading the append only file {name}. You can: 1) Make a backup of your AOF \
                         file, then use ./redis-check-aof --fix <filename.manifest>. 2) Alternatively you can set the \
                         'aof-load-truncated' configuration option to yes and restart the server."
                    )));
                }
                log::warning(&format!("!!! Warning: short read while loading the AOF file {name}!!!"));
                // Later files would be replayed on data that lack this file's last writes.
                if !is_last {
                    return Err(LoadError::Aof("Fatal error: the truncated file is not the last file".to_owned()));
                }
                log::warning(&format!("!!! Truncating the AOF {name} at offset {valid} !!!"));
                self.truncate_file(file, valid, "aof-load-truncated")
            }
            Stop::Format { valid } => {
                let size = self.disk.size(&file.path).unwrap_or(u64::MAX);
                let rest = size.saturating_sub(valid);
                if is_last && rest <= self.torn_end.corrupt_max {
                    log::warning("!!! Warning: corrupt AOF file tail!!!");
                    log::warning(&format!("!!! Truncating the AOF {shown} at offset {valid} (remaining {rest}) !!!"));
                    return self.truncate_file(file, valid, "aof-load-corrupt-tail-max-size");
                }
                // Suggest the directive only for the last file, because no other file may be truncated.
                let alternative = if is_last {
                    format!(
                        " Alternatively you can set the 'aof-load-corrupt-tail-max-size' configuration option to {rest} and \
                         restart the server."
                    )
                } else {
                    String::new()
                };
                Err(LoadError::Aof(format!(
                    "Bad file format reading the append only file {shown} at offset {valid}. make a backup of your AOF file, \
                     then use ./redis-check-aof --fix <filename.manifest>.{alternative}"
                )))
            }
        }
    }

    /// Truncates `file` to its first `valid` bytes. `directive` names the setting that allows this, for the log.
    /// Returns an error if truncation fails.
    fn truncate_file(&self, file: &FileToLoad, valid: u64, directive: &str) -> Result<(), LoadError> {
        let name = &file.name;
        if let Err(error) = self.disk.truncate(&file.path, valid) {
            return Err(LoadError::Aof(format!("Error truncating the AOF file {name}: {}", reason(&error))));
        }
        log::warning(&format!("AOF {} loaded anyway because {directive} is enabled", file.in_directory()));
        Ok(())
    }
}

impl LoadSource for AofSource {
    fn next(&mut self) -> Loaded {
        let OpenFile { file, section } = match self.current.take() {
            Some(current) => current,
            None => {
                let Some(file) = self.files.pop_front() else { return Loaded::End(self.end_report()) };
                match self.open(&file) {
                    Ok(section) => OpenFile { file, section },
                    Err(error) => return Loaded::Failed(error),
                }
            }
        };
        self.next_in_file(&file, section).unwrap_or(Loaded::FileEnd(file))
    }

    fn bytes(&self) -> u64 {
        let Some(current) = &self.current else { return self.bytes_done };
        let current_bytes = match &current.section {
            Section::Rdb { source, .. } => source.bytes(),
            Section::Commands(reader) => reader.offset(),
        };
        self.bytes_done + current_bytes
    }

    /// The `used-mem` AUX field of the RDB data that are being read, if any.
    fn used_mem(&self) -> Option<u64> {
        let current = self.current.as_ref()?;
        match &current.section {
            Section::Rdb { source, .. } => source.used_mem(),
            Section::Commands(_) => None,
        }
    }
}
