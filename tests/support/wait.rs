//! Waiting for a condition in real time. It sleeps between checks, because a busy loop takes a core from the servers.

use std::fmt::Display;
use std::time::{Duration, Instant};

/// Shorter than the default `repl-timeout`, so that a link that recovers only by timing out fails its test.
pub const TIMEOUT: Duration = Duration::from_secs(55);

const PAUSE_MIN: Duration = Duration::from_micros(500);
const PAUSE_MAX: Duration = Duration::from_millis(10);

/// Waits until `condition` holds. Panics with `what` after [`TIMEOUT`].
#[track_caller]
pub fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    wait_for(TIMEOUT, || condition().then_some(()).ok_or(what));
}

/// Calls `poll` until it succeeds. Panics with its last error after `timeout`.
#[track_caller]
pub fn wait_for<T, E: Display>(timeout: Duration, mut poll: impl FnMut() -> Result<T, E>) -> T {
    let (started, mut pause) = (Instant::now(), PAUSE_MIN);
    loop {
        match poll() {
            Ok(value) => return value,
            Err(error) => assert!(started.elapsed() < timeout, "timed out after {timeout:?}: {error}"),
        }
        std::thread::sleep(pause);
        pause = (pause * 5 / 4).min(PAUSE_MAX);
    }
}
