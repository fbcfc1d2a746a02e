//! Decides whether bytes may be forwarded now. A relay that was frozen may have missed a failover, so it holds all
//! bytes until it has asked the sentinels again.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant, SystemTime};

use tokio::sync::watch;

use crate::daemon_log as log;

/// A longer time between two readings of the clock is a freeze. An idle relay reads the clock at each tick.
const FREEZE_MIN: Duration = Duration::from_millis(500);
/// Without a majority of the sentinels, forwarding resumes after this time.
const HOLD_MAX: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Direction {
    ToMaster,
    ToClient,
}

pub(super) struct Gate {
    state: Mutex<State>,
    freezes: watch::Sender<u64>,
}

struct State {
    /// This is the wall clock, because the monotonic one stops while the machine is suspended. Setting the clock
    /// therefore looks like a freeze, which costs one query.
    last_reading: SystemTime,
    held_since: Option<Instant>,
    /// A task is added each time that one of its sockets wakes it, for at most `HOLD_MAX`.
    waiters: Vec<Waker>,
    are_requests_stopped: bool,
}

impl Gate {
    pub(super) fn new() -> Gate {
        let state = State {
            last_reading: SystemTime::now(),
            held_since: None,
            waiters: Vec::new(),
            are_requests_stopped: false,
        };
        Gate { state: Mutex::new(state), freezes: watch::Sender::new(0) }
    }

    /// Call this directly before each write.
    pub(super) fn poll_open(&self, cx: &Context<'_>, direction: Direction) -> Poll<()> {
        let mut state = self.current_state();
        if state.are_requests_stopped && direction == Direction::ToMaster {
            return Poll::Pending;
        }
        if state.held_since.is_some() {
            state.waiters.push(cx.waker().clone());
            return Poll::Pending;
        }
        Poll::Ready(())
    }

    /// Provides the number of freezes so far.
    pub(super) fn subscribe(&self) -> watch::Receiver<u64> {
        self.freezes.subscribe()
    }

    /// An answer of a sentinel is current only if this number has not changed since the question.
    pub(super) fn freeze_count(&self) -> u64 {
        drop(self.current_state());
        *self.freezes.borrow()
    }

    /// Reports that a majority of the sentinels has named one master since the freeze with this number.
    pub(super) fn confirm(&self, freeze_count: u64) {
        let mut state = self.current_state();
        if *self.freezes.borrow() == freeze_count {
            state.release();
        }
    }

    pub(super) fn tick(&self) {
        let mut state = self.current_state();
        if state.held_since.is_some_and(|since| since.elapsed() >= HOLD_MAX) {
            log::limited("No majority of the sentinels has agreed since the pause; resuming with the last master");
            state.release();
        }
    }

    /// Forwards no further request, until the process exits.
    pub(super) fn stop_requests(&self) {
        self.current_state().are_requests_stopped = true;
    }

    /// Reads the clock, and starts a hold if the process was frozen.
    fn current_state(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let now = SystemTime::now();
        let gap = now.duration_since(state.last_reading).unwrap_or_else(|backward| backward.duration());
        state.last_reading = now;
        if gap >= FREEZE_MIN {
            state.held_since = Some(Instant::now());
            self.freezes.send_modify(|count| *count += 1);
            log::limited(&format!("The relay was paused for {} ms; asking the sentinels first", gap.as_millis()));
        }
        state
    }
}

impl State {
    fn release(&mut self) {
        self.held_since = None;
        for waiter in std::mem::take(&mut self.waiters) {
            waiter.wake();
        }
    }
}
