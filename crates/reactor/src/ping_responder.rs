//! The ping responder: a thread that answers the pings of other nodes while a command keeps the loop busy, so that the
//! cluster does not mistake a busy node for a dead one.
//!
//! It only sends the pongs that the cluster state machine last prepared, and makes no decisions; the loop processes all
//! messages afterwards. A stopped or dead process sends no pongs. A blocked loop is covered for at most
//! `cluster-busy-timeout`, and not at all during shutdown. A master with an eligible replica is not covered while its
//! disk hangs. Each turn costs the loop three atomic stores.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::base::{LinkId, contain_panic, log};

use super::file_calls;
use super::net::SharedLine;

/// The ping responder checks the event loop this many times per node timeout. `CHECK_INTERVAL_MS` bounds the interval.
const CHECKS_PER_TIMEOUT: u64 = 10;
const CHECK_INTERVAL_MS: std::ops::RangeInclusive<u64> = 10..=1000;

/// The state shared by the ping responder and the event loop.
#[derive(Default)]
pub(super) struct PingResponder {
    /// Counts the beginnings and the ends of turns: odd while the loop is in a turn.
    turns: AtomicU64,
    /// Has the ping responder used a link since the loop last checked?
    has_acted: AtomicBool,
    /// Is the server shutting down?
    is_shutting_down: AtomicBool,
    /// Is this node a master with an eligible replica?
    is_replaceable: AtomicBool,
    /// Had a hung background job silenced the node when the turn began?
    is_silent: AtomicBool,
    settings: Mutex<Settings>,
}

#[derive(Default)]
struct Settings {
    lines: BTreeMap<LinkId, SharedLine>,
    node_timeout_ms: u64,
    busy_timeout_ms: u64,
}

impl PingResponder {
    fn settings(&self) -> MutexGuard<'_, Settings> {
        self.settings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts the thread.
    pub(super) fn start(self: Arc<PingResponder>) -> io::Result<()> {
        super::threads::spawn("ping-responder", move || while contain_panic(|| self.run()).is_err() {})
    }

    /// Records that a turn begins or ends.
    pub(super) fn turn(&self, is_beginning: bool) {
        let before = self.turns.load(Ordering::Relaxed);
        let after = if is_beginning { before | 1 } else { (before | 1) + 1 };
        self.turns.store(after, Ordering::Release);
    }

    /// Applies the timeout directives.
    pub(super) fn set_timeouts(&self, node_timeout_ms: u64, busy_timeout_ms: u64) {
        let mut settings = self.settings();
        settings.node_timeout_ms = node_timeout_ms;
        settings.busy_timeout_ms = busy_timeout_ms;
    }

    /// Registers a link on which another node may ping.
    pub(super) fn watch(&self, id: LinkId, line: SharedLine) {
        self.settings().lines.insert(id, line);
    }

    /// Unregisters a closed link.
    pub(super) fn forget(&self, id: LinkId) {
        self.settings().lines.remove(&id);
    }

    /// Has the ping responder used links that the loop has not read since?
    pub(super) fn has_acted(&self) -> bool {
        self.has_acted.load(Ordering::Acquire)
    }

    /// Clears `has_acted`. The event loop calls this before it reads all links without waiting for poll events.
    pub(super) fn take_over(&self) {
        self.has_acted.store(false, Ordering::Release);
    }

    /// Marks the start or cancellation of a shutdown. During shutdown a replica may take over, however long the final
    /// save takes.
    pub(super) fn set_ending(&self, is_shutting_down: bool) {
        self.is_shutting_down.store(is_shutting_down, Ordering::Release);
    }

    pub(super) fn set_replaceable(&self, is_replaceable: bool) {
        self.is_replaceable.store(is_replaceable, Ordering::Relaxed);
    }

    pub(super) fn set_silent(&self, is_silent: bool) {
        self.is_silent.store(is_silent, Ordering::Relaxed);
    }

    /// Should a replica replace this master because of its disk?
    fn has_failed_disk(&self) -> bool {
        if !self.is_replaceable.load(Ordering::Relaxed) {
            return false;
        }
        if self.is_silent.load(Ordering::Relaxed) {
            // The job's call may have returned during this turn, and the master is then merely busy.
            return file_calls::is_any_thread_stalled();
        }
        file_calls::is_event_loop_stalled()
    }

    fn run(&self) {
        let mut turn = 0;
        let mut since = Instant::now();
        let mut has_warned = false;
        loop {
            let (look_ms, busy_timeout_ms) = {
                let settings = self.settings();
                (
                    (settings.node_timeout_ms / CHECKS_PER_TIMEOUT)
                        .clamp(*CHECK_INTERVAL_MS.start(), *CHECK_INTERVAL_MS.end()),
                    settings.busy_timeout_ms,
                )
            };
            std::thread::sleep(Duration::from_millis(look_ms));
            let present = self.turns.load(Ordering::Acquire);
            if present != turn || present.is_multiple_of(2) {
                turn = present;
                since = Instant::now();
                has_warned = false;
                continue;
            }
            if since.elapsed() < Duration::from_millis(busy_timeout_ms) {
                self.answer();
            } else if !std::mem::replace(&mut has_warned, true) && busy_timeout_ms > 0 {
                log::warning(&format!(
                    "Event loop blocked for {busy_timeout_ms} ms (cluster-busy-timeout); no longer answering \
                     cluster pings, so that a replica can be promoted"
                ));
            }
        }
    }

    fn answer(&self) {
        // Nothing is logged here, because the log may be on the same disk.
        if self.has_failed_disk() {
            return;
        }
        let lines: Vec<SharedLine> = self.settings().lines.values().cloned().collect();
        // An operator has requested a manual failover, to which this master cannot agree while it is blocked. Stop
        // answering pings, so that the node timeout applies, as in Redis.
        if lines.iter().any(|line| line.lock().has_failover_request()) {
            return;
        }
        for line in lines {
            // Once the turn has ended, the loop answers the same pings itself.
            if self.turns.load(Ordering::Acquire).is_multiple_of(2) || self.is_shutting_down.load(Ordering::Acquire) {
                return;
            }
            line.lock().answer_pings();
            self.has_acted.store(true, Ordering::Release);
        }
    }
}
