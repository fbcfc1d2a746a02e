//! The process's limiter of repeated log lines.

use std::sync::{LazyLock, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use crate::base::{LogLimiter, MonoTime, log, set_log_filter};

/// Limits all later lines. The start-up warnings precede this, so that all of them are logged.
pub(super) fn start() {
    set_log_filter(|site, level, text| limiter().admit(site, level, text, now()));
}

pub(super) fn log_due_summaries() {
    let summaries = limiter().poll_summaries(now());
    for (level, text) in summaries {
        log::log(level, &text);
    }
}

pub(super) fn log_final_summaries() {
    let summaries = limiter().take_summaries(now());
    for (level, text) in summaries {
        log::log(level, &text);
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
