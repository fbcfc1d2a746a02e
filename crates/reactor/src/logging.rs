//! The log: `PID:M 21 Nov 2026 05:15:00.123 * text` as Redis writes it, or in one of Valkey's other formats. It is
//! written to a file, standard output or syslog.

use std::ffi::CStr;
use std::fmt::{self, Display, Write as _};
use std::fs::File;
use std::io::Write;
use std::os::fd::AsFd;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError, mpsc};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use jiff::Timestamp;
use jiff::tz::Offset;

use crate::base::disk::reason;
use crate::base::log::{self, Level};
use crate::config::file::Role;
use crate::config::{Config, LogFormat, LogLevel, LogTimestampFormat, SyslogFacility};

use super::file_calls::FileCall;
use super::{disk, sys};

static MIN_LEVEL: AtomicU8 = AtomicU8::new(Level::Notice as u8);
static IS_REPLICA: AtomicBool = AtomicBool::new(false);
static DESTINATION: OnceLock<Destination> = OnceLock::new();
/// `emergency` truncates its text to this size.
const EMERGENCY_BYTES_MAX: usize = 2048;

/// Sets the lowest level that is written.
pub(super) fn set_level(config: &Config) {
    let level = match config.loglevel {
        LogLevel::Debug => Level::Debug as u8,
        LogLevel::Verbose => Level::Verbose as u8,
        LogLevel::Notice => Level::Notice as u8,
        LogLevel::Warning => Level::Warning as u8,
        LogLevel::Nothing => u8::MAX,
    };
    MIN_LEVEL.store(level, Ordering::Relaxed);
}

/// The format of lines.
static FORMAT: Mutex<(LogFormat, LogTimestampFormat)> = Mutex::new((LogFormat::Legacy, LogTimestampFormat::Legacy));

/// Sets the format of lines.
pub(super) fn set_format(config: &Config) {
    *FORMAT.lock().unwrap_or_else(PoisonError::into_inner) = (config.log_format, config.log_timestamp_format);
}

/// Sets the replication role that lines show.
pub(super) fn set_replica(is_replica: bool) {
    IS_REPLICA.store(is_replica, Ordering::Relaxed);
}

/// Syslog's number for a facility.
pub(super) fn facility(named: SyslogFacility) -> i32 {
    match named {
        SyslogFacility::User => libc::LOG_USER,
        SyslogFacility::Local0 => libc::LOG_LOCAL0,
        SyslogFacility::Local1 => libc::LOG_LOCAL1,
        SyslogFacility::Local2 => libc::LOG_LOCAL2,
        SyslogFacility::Local3 => libc::LOG_LOCAL3,
        SyslogFacility::Local4 => libc::LOG_LOCAL4,
        SyslogFacility::Local5 => libc::LOG_LOCAL5,
        SyslogFacility::Local6 => libc::LOG_LOCAL6,
        SyslogFacility::Local7 => libc::LOG_LOCAL7,
    }
}

/// Checks whether the log file can be written. The error gives the reason.
pub(super) fn probe(config: &Config) -> Result<(), String> {
    if config.logfile.is_empty() {
        return Ok(());
    }
    let opened = open(&config.logfile.display());
    opened.map(drop).map_err(|error| format!("Can't open the log file: {}", reason(&error)))
}

/// The lines that were logged before the log was started.
pub(super) struct EarlyLog(mpsc::Receiver<(Level, String)>);

/// Collects the lines that are logged until `start`.
pub(super) fn hold() -> EarlyLog {
    let (sender, lines) = mpsc::channel();
    log::set_sink(Box::new(move |level, text| _ = sender.send((level, text.to_owned()))));
    EarlyLog(lines)
}

impl EarlyLog {
    /// Writes the lines to the log, which has been started.
    pub(super) fn release(&self) {
        for (level, text) in self.0.try_iter() {
            log::log(level, &text);
        }
    }

    /// Shows why the server does not start: on standard error, where the operator sees it at once, and in the log.
    pub(super) fn report_failure(&self, config: &Config, role: Role) {
        start(config, role);
        for (level, text) in self.0.try_iter() {
            if !config.logfile.is_empty() {
                eprintln!("{text}");
            }
            log::log(level, &text);
        }
    }
}

/// Starts the log as configured.
pub(super) fn start(config: &Config, role: Role) {
    set_level(config);
    set_format(config);
    if config.syslog_enabled {
        sys::open_syslog(&config.syslog_ident.display(), facility(config.syslog_facility));
    }
    let destination = DESTINATION.get_or_init(|| Destination {
        path: (!config.logfile.is_empty()).then(|| config.logfile.display().into_owned()),
        has_syslog: config.syslog_enabled,
        pid: std::process::id(),
        role,
    });
    // A mutex serializes the writers, so that lines never interleave.
    let out = Mutex::new(());
    log::set_sink(Box::new(move |level, text| {
        if (level as u8) < MIN_LEVEL.load(Ordering::Relaxed) {
            return;
        }
        let formats = *FORMAT.lock().unwrap_or_else(PoisonError::into_inner);
        let line = destination.line(formats, level, text).to_string();
        // The wait for another thread's write counts as part of the call.
        let _call = FileCall::begin();
        let _one_at_a_time = out.lock();
        // A failure to write the log cannot be reported anywhere.
        let _ = match &destination.path {
            Some(path) => append(path, line.as_bytes()),
            None => {
                let mut stdout = std::io::stdout().lock();
                stdout.write_all(line.as_bytes()).and_then(|()| stdout.flush())
            }
        };
        if destination.has_syslog {
            let priority = [libc::LOG_DEBUG, libc::LOG_INFO, libc::LOG_NOTICE, libc::LOG_WARNING][level as usize];
            sys::syslog(priority, &one_line(text).to_string());
        }
    }));
}

/// Logs a line of a crash report, at any `loglevel`, without allocating or waiting for other writers. Falls back to
/// standard error if the log file cannot be written.
pub(super) fn emergency(message: fmt::Arguments<'_>) {
    let Some(destination) = DESTINATION.get() else { return };
    // The buffer's last byte stays zero, because syslog needs a NUL-terminated string.
    let mut text_buffer = [0; EMERGENCY_BYTES_MAX + 1];
    let text = format_into(&mut text_buffer[..EMERGENCY_BYTES_MAX], message);
    let formats = FORMAT.try_lock().map_or((LogFormat::Legacy, LogTimestampFormat::Legacy), |formats| *formats);
    let mut line_buffer = [0; 3 * EMERGENCY_BYTES_MAX];
    let line = format_into(&mut line_buffer, destination.line(formats, Level::Warning, text)).as_bytes();
    match destination.path.as_ref().map(|path| append(path, line)) {
        Some(Ok(())) => {}
        Some(Err(_)) => sys::write_unbuffered(libc::STDERR_FILENO, line),
        None => sys::write_unbuffered(libc::STDOUT_FILENO, line),
    }
    if destination.has_syslog
        && let Ok(text) = CStr::from_bytes_until_nul(&text_buffer)
    {
        sys::syslog_c_str(libc::LOG_WARNING, text);
    }
}

/// The log's destination, and the process that writes to it.
struct Destination {
    /// The path of the log file. None for standard output.
    path: Option<String>,
    has_syslog: bool,
    pid: u32,
    role: Role,
}

impl Destination {
    /// A line with the current time and role.
    fn line(&self, (format, time): (LogFormat, LogTimestampFormat), level: Level, text: &str) -> impl Display {
        let role = match self.role {
            Role::Sentinel => ('X', "sentinel"),
            Role::Server if IS_REPLICA.load(Ordering::Relaxed) => ('S', "replica"),
            Role::Server => ('M', "primary"),
        };
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        format_line(format, self.pid, role, timestamp(time, since), level, text)
    }
}

/// The file is opened for each line, so that a new file begins after log rotation has moved the old one.
fn append(path: &str, line: &[u8]) -> std::io::Result<()> {
    open(path)?.write_all(line)
}

fn open(path: &str) -> std::io::Result<File> {
    inherited_stream(path.as_bytes()).unwrap_or_else(|| disk::creating().append(true).open(path))
}

/// A duplicate of the standard stream that `path` names, if it names one. Opening the path instead would fail if the
/// stream is a socket, as under systemd, or belongs to another user.
pub(super) fn inherited_stream(path: &[u8]) -> Option<std::io::Result<File>> {
    let descriptor = match path {
        b"/dev/stdout" | b"/dev/fd/1" => std::io::stdout().as_fd().try_clone_to_owned(),
        b"/dev/stderr" | b"/dev/fd/2" => std::io::stderr().as_fd().try_clone_to_owned(),
        _ => return None,
    };
    Some(descriptor.map(File::from))
}

/// Formats as much of `value` as fits into `buffer`.
fn format_into(buffer: &mut [u8], value: impl Display) -> &str {
    let mut cursor = std::io::Cursor::new(&mut *buffer);
    let _ = write!(cursor, "{value}");
    let len = cursor.position() as usize;
    buffer[..len].utf8_chunks().next().map_or("", |chunk| chunk.valid())
}

/// The C library supplies the time zone, because jiff would allocate to load it, which `emergency` must not.
fn timestamp(format: LogTimestampFormat, since: Duration) -> impl Display {
    let time = Timestamp::from_millisecond(since.as_millis() as i64).unwrap_or_default();
    let offset = Offset::from_seconds(sys::utc_offset(time.as_second())).unwrap_or(Offset::UTC);
    fmt::from_fn(move |out| match format {
        LogTimestampFormat::Legacy => write!(out, "{}", offset.to_datetime(time).strftime("%d %b %Y %H:%M:%S%.3f")),
        LogTimestampFormat::Iso8601 => write!(out, "{:.3}", time.display_with_offset(offset)),
        LogTimestampFormat::Milliseconds => write!(out, "{}", since.as_millis()),
    })
}

fn format_line(
    format: LogFormat,
    pid: u32,
    (role_letter, role): (char, &str),
    time: impl Display,
    level: Level,
    text: &str,
) -> impl Display {
    let name = ["debug", "info", "notice", "warning"][level as usize];
    fmt::from_fn(move |out| match format {
        LogFormat::Legacy => {
            let mark = [".", "-", "*", "#"][level as usize];
            writeln!(out, "{pid}:{role_letter} {time} {mark} {}", one_line(text))
        }
        LogFormat::Logfmt => {
            write!(out, "pid={pid} role={role} timestamp=\"{time}\" level={name} message=\"")?;
            text.chars().try_for_each(|c| out.write_char(logfmt_char(c)))?;
            out.write_str("\"\n")
        }
        LogFormat::Json => {
            write!(out, "{{\"pid\":{pid},\"role\":\"{role}\",\"timestamp\":\"{time}\",")?;
            write!(out, "\"level\":\"{name}\",\"message\":\"")?;
            text.chars().try_for_each(|c| write_json_char(out, c))?;
            out.write_str("\"}\n")
        }
    })
}

/// Escapes control characters, so that a client's text can neither forge a line nor control the reader's terminal.
fn one_line(text: &str) -> impl Display {
    fmt::from_fn(move |out| {
        for c in text.chars() {
            if is_escaped(c) {
                write!(out, "{}", c.escape_default())?;
            } else {
                out.write_char(c)?;
            }
        }
        Ok(())
    })
}

fn is_escaped(c: char) -> bool {
    c.is_control() && c != '\t'
}

fn logfmt_char(c: char) -> char {
    match c {
        '"' => '\'',
        c if is_escaped(c) => ' ',
        c => c,
    }
}

/// serde_json allocates its errors, such as that of a full buffer, so `emergency` cannot use it.
fn write_json_char(out: &mut fmt::Formatter<'_>, c: char) -> fmt::Result {
    match c {
        '"' | '\\' | '\n' | '\r' | '\t' => write!(out, "{}", c.escape_default()),
        c if c < ' ' => write!(out, "\\u{:04x}", u32::from(c)),
        c => out.write_char(c),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_lines_follow_the_configured_format() {
        let line = |format| {
            format_line(format, 7, ('M', "primary"), "T", Level::Notice, "a\"b\\c\td\n\u{1}\u{e9}").to_string()
        };
        assert_eq!(line(LogFormat::Legacy), "7:M T * a\"b\\c\td\\n\\u{1}\u{e9}\n");
        assert_eq!(
            line(LogFormat::Logfmt),
            "pid=7 role=primary timestamp=\"T\" level=notice message=\"a'b\\c\td  \u{e9}\"\n"
        );
        assert_eq!(
            line(LogFormat::Json),
            "{\"pid\":7,\"role\":\"primary\",\"timestamp\":\"T\",\"level\":\"notice\",\
             \"message\":\"a\\\"b\\\\c\\td\\n\\u0001\u{e9}\"}\n"
        );
    }

    #[test]
    fn timestamps_follow_the_configured_format() {
        let since = Duration::from_millis(1_795_247_357_062);
        assert_eq!(timestamp(LogTimestampFormat::Milliseconds, since).to_string(), "1795247357062");
        let legacy = timestamp(LogTimestampFormat::Legacy, since).to_string();
        assert!(legacy.ends_with(":17.062") && legacy.contains(" Nov 2026 "), "{legacy}");
        let iso = timestamp(LogTimestampFormat::Iso8601, since).to_string();
        assert!(iso.starts_with("2026-11-2") && iso.contains(":17.062"), "{iso}");
        assert_eq!(iso.len(), "2026-11-21T07:49:17.062+00:00".len());
        for format in [LogTimestampFormat::Legacy, LogTimestampFormat::Iso8601] {
            let whole_second = timestamp(format, Duration::from_secs(since.as_secs())).to_string();
            assert!(whole_second.contains(":17.000"), "{whole_second}");
        }
    }
}
