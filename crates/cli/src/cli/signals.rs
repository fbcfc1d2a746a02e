//! The signals that long-running tools handle themselves.

use std::io::{self, IsTerminal};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use crate::admin::{Result, bail};

const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Waits for an interrupting signal. Ctrl-Z interrupts too, because servers would keep holding memory for a suspended
/// tool. Without a terminal, as under nohup, SIGHUP is ignored.
pub(super) async fn interruption<T>() -> Result<T> {
    let has_terminal = io::stdin().is_terminal() || io::stdout().is_terminal() || io::stderr().is_terminal();
    let is_interrupted = flag(&[libc::SIGINT, libc::SIGTERM, libc::SIGQUIT, libc::SIGTSTP]);
    let is_hung_up = flag(&[libc::SIGHUP]);
    while !(is_interrupted.load(Ordering::Relaxed) || has_terminal && is_hung_up.load(Ordering::Relaxed)) {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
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
