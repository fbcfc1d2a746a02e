//! Logging, with four levels and one global sink that the program installs. Without a sink, log lines are discarded.
//!
//! A warning is limited per call site, if the program has installed a limiter (see `log_limit`).

use std::panic::Location;
use std::sync::RwLock;
use std::sync::atomic::{AtomicBool, Ordering};

use super::log_limit;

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

/// Another server's error reply to AUTH, without the password that it quotes if it does not know the command.
pub fn without_quoted_arguments(error: &str) -> &str {
    error.split_once(", with args beginning with").map_or(error, |(head, _)| head)
}

/// Writes one line, without a limit on its rate.
pub fn log(level: Level, text: &str) {
    if let Ok(slot) = SINK.read()
        && let Some(sink) = slot.as_ref()
    {
        sink(level, text);
    }
}

/// Logs a problem that needs the operator's attention, at a limited rate.
#[track_caller]
pub fn warning(text: &str) {
    limited(Level::Warning, text);
}

/// Logs a warning of which every occurrence matters: a change of role or state, or one line of a list.
pub fn unlimited_warning(text: &str) {
    log(Level::Warning, text);
}

/// Logs a notice that a lasting fault can repeat, at a limited rate.
#[track_caller]
pub fn limited_notice(text: &str) {
    limited(Level::Notice, text);
}

/// Logs a normal event of interest in production.
pub fn notice(text: &str) {
    log(Level::Notice, text);
}

/// Logs a detail at the `verbose` level.
pub fn verbose(text: &str) {
    log(Level::Verbose, text);
}

#[track_caller]
fn limited(level: Level, text: &str) {
    let is_admitted = log_limit::is_admitted(Location::caller(), level, text);
    log(if is_admitted { level } else { Level::Verbose }, text);
}
