//! The signals and the Enter key, with which the operator interrupts a copy or starts its verification.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use crate::signals::flag;

pub(super) struct Controls {
    has_signal: Arc<AtomicBool>,
    has_enter: Arc<AtomicBool>,
}

impl Controls {
    pub(super) fn new() -> Controls {
        Controls { has_signal: flag(&[libc::SIGUSR1]), has_enter: Arc::default() }
    }

    pub(super) fn read_terminal(&self) {
        // Read the terminal only in the foreground, because a background job that reads it is suspended.
        if rustix::termios::tcgetpgrp(io::stdin()) == Ok(rustix::process::getpgrp()) {
            let has_enter = self.has_enter.clone();
            tokio::task::spawn_blocking(move || {
                for _ in io::stdin().lines().map_while(io::Result::ok) {
                    has_enter.store(true, Ordering::Relaxed);
                }
            });
        }
    }

    /// Discards input that was typed before the prompt.
    pub(super) fn discard_enter(&self) {
        self.has_enter.store(false, Ordering::Relaxed);
    }

    pub(super) fn discard_signal(&self) {
        self.has_signal.store(false, Ordering::Relaxed);
    }

    /// Has the operator declared that the writers have stopped?
    pub(super) fn should_verify(&self) -> bool {
        self.has_signal.load(Ordering::Relaxed) || self.has_enter.load(Ordering::Relaxed)
    }
}
