//! The deputy of the loop: a thread that answers the pings of other nodes while a command keeps the loop busy, so that the
//! cluster does not take a busy node for a dead one.
//!
//! It says what the cluster's machine last approved, decides nothing and hears nothing but pings; the loop reads all messages
//! afterwards. A process that is stopped or gone has no deputy. A loop that hangs is covered for `cluster-busy-timeout` only, and
//! one that ends its server not at all. Each turn costs the loop two stores.

use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::base::link::LinkId;
use crate::base::log;

use super::net::SharedLine;

/// The deputy looks at the loop so many times in a node timeout, within these bounds.
const LOOKS: u64 = 10;
const LOOK_MS: std::ops::RangeInclusive<u64> = 10..=1000;

/// What the deputy and the loop share.
#[derive(Default)]
pub(super) struct Deputy {
    /// Counts the beginnings and the ends of turns: odd while the loop is in a turn.
    turns: AtomicU64,
    /// Has the deputy used a line since the loop last asked?
    has_acted: AtomicBool,
    /// Does the server end?
    is_ending: AtomicBool,
    orders: Mutex<Orders>,
}

#[derive(Default)]
struct Orders {
    lines: BTreeMap<LinkId, SharedLine>,
    node_timeout_ms: u64,
    busy_timeout_ms: u64,
}

impl Deputy {
    fn orders(&self) -> MutexGuard<'_, Orders> {
        self.orders.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Starts the thread.
    pub(super) fn start(self: Arc<Deputy>) -> io::Result<()> {
        super::threads::spawn("deputy", move || self.run())
    }

    /// Notes that a turn begins or ends.
    pub(super) fn turn(&self, is_beginning: bool) {
        let before = self.turns.load(Ordering::Relaxed);
        let after = if is_beginning { before | 1 } else { (before | 1) + 1 };
        self.turns.store(after, Ordering::Release);
    }

    /// Follows the directives.
    pub(super) fn set_timeouts(&self, node_timeout_ms: u64, busy_timeout_ms: u64) {
        let mut orders = self.orders();
        (orders.node_timeout_ms, orders.busy_timeout_ms) = (node_timeout_ms, busy_timeout_ms);
    }

    /// A line on which another node may ping.
    pub(super) fn watch(&self, id: LinkId, line: SharedLine) {
        self.orders().lines.insert(id, line);
    }

    /// This line is closed.
    pub(super) fn forget(&self, id: LinkId) {
        self.orders().lines.remove(&id);
    }

    /// Has the deputy used lines that the loop has not looked at since?
    pub(super) fn has_acted(&self) -> bool {
        self.has_acted.load(Ordering::Acquire)
    }

    /// The loop is about to look at all lines, without an event of the poll.
    pub(super) fn take_over(&self) {
        self.has_acted.store(false, Ordering::Release);
    }

    /// The server ends, or goes on after all. While it ends a replica may take over, however long the last save takes.
    pub(super) fn set_ending(&self, is_ending: bool) {
        self.is_ending.store(is_ending, Ordering::Release);
    }

    fn run(&self) {
        let (mut turn, mut since, mut has_warned) = (0, Instant::now(), false);
        loop {
            let (look_ms, busy_timeout_ms) = {
                let orders = self.orders();
                ((orders.node_timeout_ms / LOOKS).clamp(*LOOK_MS.start(), *LOOK_MS.end()), orders.busy_timeout_ms)
            };
            std::thread::sleep(Duration::from_millis(look_ms));
            let present = self.turns.load(Ordering::Acquire);
            if present != turn || present.is_multiple_of(2) {
                (turn, since, has_warned) = (present, Instant::now(), false);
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
        let lines: Vec<SharedLine> = self.orders().lines.values().cloned().collect();
        // An operator wants this master replaced. It cannot agree while it is blocked, so the node timeout applies, as in Redis.
        if lines.iter().any(|line| line.lock().has_failover_request()) {
            return;
        }
        for line in lines {
            // The end of the turn needs no answer by this thread: the loop reads the same pings.
            if self.turns.load(Ordering::Acquire).is_multiple_of(2) || self.is_ending.load(Ordering::Acquire) {
                return;
            }
            line.lock().answer_pings();
            self.has_acted.store(true, Ordering::Release);
        }
    }
}
