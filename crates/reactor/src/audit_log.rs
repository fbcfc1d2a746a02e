//! The thread that writes the audit log to its file, to a standard stream or to syslog.

use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt, PermissionsExt};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use super::{logging, threads};
use crate::base::disk::reason;
use crate::base::log;
use crate::config::Config;
use crate::state::Server;
use crate::state::audit::record::Record;
use crate::state::audit::{AuditLog, BATCH_BYTES_MAX};

const SYSLOG_SOCKET: &str = if cfg!(target_os = "macos") { "/var/run/syslog" } else { "/dev/log" };
const MODE: u32 = 0o600;
const RETRY_INTERVAL: Duration = Duration::from_millis(250);
/// How long an exit waits for the remaining lines.
const EXIT_WAIT: Duration = Duration::from_secs(1);

pub(super) enum Destination {
    File {
        path: PathBuf,
        file: LineFile,
    },
    Stream(LineStream),
    /// The C library's `syslog` is not used, because it reports no errors, and shares a lock with the server's log.
    Syslog {
        socket: UnixDatagram,
        header: String,
    },
}

/// A file that consists of whole lines.
pub(super) struct LineFile {
    file: File,
    ends_within_line: bool,
}

/// Standard output or standard error. Other writers may share it, so it is never truncated, and keeps its mode.
pub(super) struct LineStream {
    file: File,
    /// The written part of the first pending line.
    partial_bytes: usize,
}

/// Refuses a path that the server uses for something else.
pub(super) fn check(config: &Config) -> Result<(), String> {
    let name = &config.audit_log;
    if name.is_empty() || **name == *b"syslog" || name.starts_with(b"/dev/") {
        return Ok(());
    }
    let resolve = |file: &[u8]| Path::new(OsStr::from_bytes(&config.dir)).join(OsStr::from_bytes(file));
    let path = resolve(name);
    let others = [&config.logfile, &config.dbfilename, &config.aclfile, &config.cluster_config_file, &config.pidfile];
    if path.is_dir() || others.iter().any(|other| resolve(other) == path) {
        return Err(format!("audit-log needs a file of its own, which {} is not", name.display()));
    }
    Ok(())
}

/// Opens the configured destination, if there is one.
pub(super) fn open(config: &Config) -> Result<Option<Destination>, String> {
    check(config)?;
    let name = &config.audit_log;
    let opened = match &name[..] {
        b"" => return Ok(None),
        b"syslog" => Destination::syslog(config),
        path => match logging::inherited_stream(path) {
            Some(stream) => stream.map(|file| Destination::Stream(LineStream { file, partial_bytes: 0 })),
            None => Destination::file(Path::new(OsStr::from_bytes(path))),
        },
    };
    opened.map(Some).map_err(|error| format!("Can't open audit-log {}: {}", name.display(), reason(&error)))
}

pub(super) fn start(server: &mut Server, destination: Destination) -> io::Result<()> {
    let log = Arc::new(AuditLog::new(server.keyspace.ledger()));
    log.push(server.now.unix(), &Record::of_process("start"));
    server.audit_log = Some(log.clone());
    let batch = Vec::with_capacity(BATCH_BYTES_MAX);
    threads::spawn("audit-log", move || write_forever(&log, destination, batch))
}

/// Records the end of the process, and waits briefly for the writer.
pub(super) fn finish(server: &Server) {
    let Some(log) = &server.audit_log else { return };
    log.push(server.now.unix(), &Record::of_process("stop"));
    let began = Instant::now();
    while log.status().pending_bytes > 0 {
        if began.elapsed() > EXIT_WAIT {
            log::warning("Exiting although the last lines of the audit log are not written");
            return;
        }
        thread::sleep(Duration::from_millis(1));
    }
}

fn write_forever(log: &AuditLog, mut destination: Destination, mut batch: Vec<u8>) {
    loop {
        log.wait_for_batch(&mut batch);
        let mut unwritten = &batch[..];
        let result = destination.write(&mut unwritten);
        log.note_written(batch.len() - unwritten.len(), result.is_err());
        if let Err(error) = result {
            log::warning(&format!("Cannot write the audit log: {}. Events wait in a bounded queue", reason(&error)));
            thread::sleep(RETRY_INTERVAL);
        }
    }
}

impl Destination {
    fn file(path: &Path) -> io::Result<Destination> {
        // CONFIG SET dir must not move the log.
        let path = std::path::absolute(path)?;
        Ok(Destination::File { file: LineFile::open(&path)?, path })
    }

    fn syslog(config: &Config) -> io::Result<Destination> {
        let socket = UnixDatagram::unbound()?;
        socket.connect(SYSLOG_SOCKET)?;
        let priority = logging::facility(config.syslog_facility) | libc::LOG_NOTICE;
        let header = format!("<{priority}>{}-audit", config.syslog_ident.display());
        Ok(Destination::Syslog { socket, header })
    }

    /// Writes `lines`, and removes from them each line that is written.
    fn write(&mut self, lines: &mut &[u8]) -> io::Result<()> {
        match self {
            Destination::File { path, file } => {
                if let Err(error) = file.follow_rotation(path) {
                    // Lines in a deleted file would be lost.
                    if file.file.metadata()?.nlink() == 0 {
                        return Err(error);
                    }
                    log::warning(&format!("Cannot reopen the audit log: {}. Using the renamed file", reason(&error)));
                }
                file.append(lines)
            }
            Destination::Stream(stream) => stream.append(lines),
            Destination::Syslog { socket, header } => {
                // The daemon may have restarted.
                socket.connect(SYSLOG_SOCKET)?;
                let header = format!("{header}[{}]: ", std::process::id());
                for line in lines.split_inclusive(|&byte| byte == b'\n') {
                    socket.send(&[header.as_bytes(), line.trim_ascii_end()].concat())?;
                    *lines = &lines[line.len()..];
                }
                Ok(())
            }
        }
    }
}

impl LineStream {
    /// Writes each line separately, because a pipe keeps only short writes apart from those of other writers.
    fn append(&mut self, lines: &mut &[u8]) -> io::Result<()> {
        for line in lines.split_inclusive(|&byte| byte == b'\n') {
            while self.partial_bytes < line.len() {
                match self.file.write(&line[self.partial_bytes..]) {
                    Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                    Ok(count) => self.partial_bytes += count,
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                    Err(error) => return Err(error),
                }
            }
            self.partial_bytes = 0;
            *lines = &lines[line.len()..];
        }
        Ok(())
    }
}

impl LineFile {
    fn open(path: &Path) -> io::Result<LineFile> {
        let file = OpenOptions::new().create(true).append(true).mode(MODE).open(path)?;
        let metadata = file.metadata()?;
        let mut last_byte = *b"\n";
        if metadata.is_file() {
            if metadata.mode() & 0o777 != MODE {
                file.set_permissions(Permissions::from_mode(MODE))?;
            }
            File::open(path)?.read_at(&mut last_byte, metadata.len().saturating_sub(1))?;
        }
        Ok(LineFile { file, ends_within_line: last_byte != *b"\n" })
    }

    /// Opens `path` again if this file has been renamed or deleted.
    fn follow_rotation(&mut self, path: &Path) -> io::Result<()> {
        let open = self.file.metadata()?;
        let is_current = fs::metadata(path).is_ok_and(|named| (named.dev(), named.ino()) == (open.dev(), open.ino()));
        if !is_current {
            *self = LineFile::open(path)?;
        }
        Ok(())
    }

    fn append(&mut self, lines: &mut &[u8]) -> io::Result<()> {
        if self.ends_within_line {
            self.file.write_all(b"\n")?;
            self.ends_within_line = false;
        }
        // The written part of the first line.
        let mut partial_bytes = 0;
        while !lines.is_empty() {
            match self.file.write(&lines[partial_bytes..]) {
                Ok(count @ 1..) => {
                    let written = &lines[..partial_bytes + count];
                    partial_bytes = written.iter().rev().take_while(|&&byte| byte != b'\n').count();
                    *lines = &lines[written.len() - partial_bytes..];
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                failure => {
                    self.ends_within_line = partial_bytes > 0 && self.remove_last(partial_bytes).is_err();
                    return Err(failure.err().unwrap_or(io::ErrorKind::WriteZero.into()));
                }
            }
        }
        Ok(())
    }

    fn remove_last(&self, bytes: usize) -> io::Result<()> {
        let len = self.file.metadata()?.len();
        self.file.set_len(len.saturating_sub(bytes as u64))
    }
}
