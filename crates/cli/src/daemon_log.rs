//! The log of the relay and the invalidator, on standard error.

use std::panic::Location;
use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use crate::base::log::Level;
use crate::base::{LogLimiter, MonoTime};
use crate::output::note;

/// Logs a change of state.
pub(super) fn line(text: &str) {
    let time = jiff::Timestamp::now();
    // A server's reply must not start a line of its own.
    note(&format!("{time:.3} {}", text.replace('\n', ". ")));
}

/// Logs an event that can repeat often, at a limited rate.
#[track_caller]
pub(super) fn limited(text: &str) {
    let is_admitted = limiter().admit(Location::caller(), Level::Warning, text, now());
    if is_admitted {
        line(text);
    }
}

pub(super) fn due_summaries() {
    let summaries = limiter().poll_summaries(now());
    for (_, text) in summaries {
        line(&text);
    }
}

pub(super) fn final_summaries() {
    let summaries = limiter().take_summaries(now());
    for (_, text) in summaries {
        line(&text);
    }
}

fn limiter() -> MutexGuard<'static, LogLimiter> {
    static LIMITER: LazyLock<Mutex<LogLimiter>> = LazyLock::new(Mutex::default);
    LIMITER.lock().unwrap_or_else(PoisonError::into_inner)
}

fn now() -> MonoTime {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    MonoTime(ORIGIN.elapsed().as_micros() as u64)
}
