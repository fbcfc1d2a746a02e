//! Logging, with four levels and one global sink that the program installs. Without a sink, log lines are discarded.

use std::sync::RwLock;
use std::sync::atomic::{AtomicBool, Ordering};

/// The severity of a log line, as in `loglevel`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    Debug,
    Verbose,
    Notice,
    Warning,
}

type Sink = Box<dyn Fn(Level, &str) + Send + Sync>;

static SINK: RwLock<Option<Sink>> = RwLock::new(None);
static HIDES_USER_DATA: AtomicBool = AtomicBool::new(false);

/// Installs the sink that receives log lines. The sink filters by level, and adds the timestamp and process ID.
pub fn set_sink(sink: Sink) {
    if let Ok(mut slot) = SINK.write() {
        *slot = Some(sink);
    }
}

/// Sets whether keys and arguments are redacted in later log lines (`hide-user-data-from-log`).
pub fn hide_user_data(hide: bool) {
    HIDES_USER_DATA.store(hide, Ordering::Relaxed);
}

/// Formats a key, or a text that may quote arguments, for the log. Redacts it if user data is hidden.
pub fn user_data(text: &str) -> &str {
    if HIDES_USER_DATA.load(Ordering::Relaxed) { "*redacted*" } else { text }
}

/// Writes one line.
pub fn log(level: Level, text: &str) {
    if let Ok(slot) = SINK.read()
        && let Some(sink) = slot.as_ref()
    {
        sink(level, text);
    }
}

/// Logs a problem that needs the operator's attention.
pub fn warning(text: &str) {
    log(Level::Warning, text);
}

/// Logs a normal event of interest in production.
pub fn notice(text: &str) {
    log(Level::Notice, text);
}

/// Logs a detail at the `verbose` level.
pub fn verbose(text: &str) {
    log(Level::Verbose, text);
}
