//! The signals that long-running tools handle themselves.

use std::io::{self, IsTerminal};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::admin::{Result, bail};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Ctrl-Z interrupts too, because servers would keep holding memory for a suspended tool. Without a terminal, as under
/// nohup, SIGHUP is ignored.
pub(super) struct Interruption {
    has_terminal: bool,
    is_interrupted: Arc<AtomicBool>,
    is_hung_up: Arc<AtomicBool>,
}

impl Interruption {
    /// Installs the signal handlers.
    pub(super) fn new() -> Interruption {
        Interruption {
            has_terminal: io::stdin().is_terminal() || io::stdout().is_terminal() || io::stderr().is_terminal(),
            is_interrupted: flag(&[libc::SIGINT, libc::SIGTERM, libc::SIGQUIT, libc::SIGTSTP]),
            is_hung_up: flag(&[libc::SIGHUP]),
        }
    }

    pub(super) async fn wait(&self) {
        let is_set = |flag: &AtomicBool| flag.load(Ordering::Relaxed);
        while !(is_set(&self.is_interrupted) || self.has_terminal && is_set(&self.is_hung_up)) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Fails at an interrupting signal.
pub(super) async fn interruption<T>() -> Result<T> {
    Interruption::new().wait().await;
    bail!("interrupted")
}

/// A flag that each of these signals sets.
pub(super) fn flag(signals: &[libc::c_int]) -> Arc<AtomicBool> {
    let flag = Arc::<AtomicBool>::default();
    for signal in signals {
        let _ = signal_hook::flag::register(*signal, flag.clone());
    }
    flag
}
