//! The connections that an I/O thread can read without waiting for a new event. The time that they wait here counts as
//! queueing delay.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use super::messages::Address;

const EMPTY: u64 = u64::MAX;

pub(super) struct Readable {
    pub(super) queue: VecDeque<(Address, Instant)>,
    /// The start of the thread's current turn.
    pub(super) now: Instant,
    pub(super) backlog: Arc<Backlog>,
}

/// The time at which the queue's oldest entry was added, shared with the main thread.
pub(super) struct Backlog {
    origin: Instant,
    since_us: AtomicU64,
}

impl Readable {
    pub(super) fn new(now: Instant) -> Readable {
        Readable { queue: VecDeque::new(), now, backlog: Arc::new(Backlog { origin: now, since_us: EMPTY.into() }) }
    }

    pub(super) fn push(&mut self, address: Address) {
        self.queue.push_back((address, self.now));
    }

    pub(super) fn publish(&self) {
        let since_us = self.queue.front().map_or(EMPTY, |&(_, since)| (since - self.backlog.origin).as_micros() as u64);
        self.backlog.since_us.store(since_us, Ordering::Relaxed);
    }
}

impl Backlog {
    pub(super) fn since(&self) -> Option<Instant> {
        let since_us = self.since_us.load(Ordering::Relaxed);
        (since_us != EMPTY).then(|| self.origin + Duration::from_micros(since_us))
    }
}
