//! Runs the node's background jobs on threads, and wakes the event loop when they have results.

use std::io;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::{Duration, Instant};

use mio::Token;

use crate::base::job::{Breathe, Job, Progress, Urgency, Wait, Wake};
use crate::storage::alloc;

use super::{affinity, sys};

/// The longest time that a command sleeps while it waits for a job, before it checks the job again.
pub(super) const JOB_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// The scheduler time slice that an urgent job requests, in microseconds. With a shorter slice, the job gets a
/// contended CPU sooner.
const SLICE_US: u64 = 100;

/// The `nice` value of a low-urgency job. With it, the job gets a quarter of a CPU that it shares with one other busy
/// thread.
const NICENESS: i32 = 5;

/// A yield that takes this long has lost a whole time slice to another thread that does not yield in return.
const LONG_YIELD_US: u64 = 1000;
/// Long yields may take at most `1 / YIELD_DIVISOR` of the time, averaged over `YIELD_WINDOW_US`.
const YIELD_DIVISOR: u64 = 10;
const YIELD_WINDOW_US: u64 = 500_000;

/// Jobs wake the poll with this token.
pub(super) const JOBS: Token = Token(usize::MAX - 1);

/// The state that background jobs share with the event loop.
pub(super) struct Jobs {
    /// Wakes the loop's poll.
    waker: Arc<mio::Waker>,
    woken: Arc<(Mutex<Woken>, Condvar)>,
    last_cpus: Arc<LastCpus>,
    yields: Arc<YieldBudget>,
    allows_scheduling_hints: bool,
}

/// The wake-up state of the event loop's thread.
#[derive(Default)]
struct Woken {
    /// Set by the job that wakes the event loop's thread, and cleared by that thread after it has waited.
    woken: bool,
    /// Is the thread waiting in `Jobs::wait` rather than in its poll?
    waiting: bool,
}

/// The CPUs on which the event loop, and the last job that called `breathe`, were last seen. Each value is the CPU
/// number plus one, or zero if unknown.
#[derive(Default)]
struct LastCpus {
    node: AtomicUsize,
    job: AtomicUsize,
}

/// Bounds the time that the loop and its jobs lose by yielding. On a CPU shared with a busy process, a thread that
/// always yields would get only microseconds for each of that process's time slices.
struct YieldBudget {
    start: Instant,
    /// No thread yields until this many microseconds after `start`.
    resume_at_us: AtomicU64,
}

impl YieldBudget {
    fn new() -> YieldBudget {
        YieldBudget { start: Instant::now(), resume_at_us: AtomicU64::new(0) }
    }

    fn yield_now(&self) {
        let now_us = || self.start.elapsed().as_micros() as u64;
        let before_us = now_us();
        if self.allows(before_us) {
            std::thread::yield_now();
            self.charge(before_us, now_us() - before_us);
        }
    }

    fn allows(&self, now_us: u64) -> bool {
        now_us >= self.resume_at_us.load(Ordering::Relaxed)
    }

    fn charge(&self, start_us: u64, lost_us: u64) {
        if lost_us >= LONG_YIELD_US {
            self.resume_at_us.fetch_max(start_us.saturating_sub(YIELD_WINDOW_US), Ordering::Relaxed);
            self.resume_at_us.fetch_add(lost_us.min(YIELD_WINDOW_US) * YIELD_DIVISOR, Ordering::Relaxed);
        }
    }
}

/// Records this thread's CPU in `own`, and returns whether it equals the CPU in `other`. If so, the caller should
/// yield, because two busy threads on one CPU would otherwise alternate in slices of several milliseconds.
fn shares_cpu(own: &AtomicUsize, other: &AtomicUsize) -> bool {
    let Some(cpu) = sys::current_cpu() else { return false };
    own.store(cpu + 1, Ordering::Relaxed);
    other.load(Ordering::Relaxed) == cpu + 1
}

impl Jobs {
    /// Creates the shared state. Jobs wake the event loop's poll with `waker`.
    pub(super) fn new(waker: mio::Waker) -> Jobs {
        let allows_scheduling_hints = sys::allows_scheduling_hints();
        Jobs {
            waker: Arc::new(waker),
            woken: Arc::default(),
            last_cpus: Arc::default(),
            yields: Arc::new(YieldBudget::new()),
            allows_scheduling_hints,
        }
    }

    /// The waker of the main poll.
    pub(super) fn waker(&self) -> Arc<mio::Waker> {
        self.waker.clone()
    }

    pub(super) fn wake(&self) -> Wake {
        let waker = self.waker.clone();
        let woken = self.woken.clone();
        Arc::new(move || {
            let mut state = woken.0.lock().unwrap_or_else(PoisonError::into_inner);
            state.woken = true;
            if state.waiting {
                drop(state);
                woken.1.notify_one();
            } else {
                drop(state);
                // If waking the poll fails, the loop still checks its jobs when its timer ends.
                let _ = waker.wake();
            }
        })
    }

    pub(super) fn breathe(&self) -> Breathe {
        let last_cpus = self.last_cpus.clone();
        let yields = self.yields.clone();
        Arc::new(move || {
            shares_cpu(&last_cpus.job, &last_cpus.node);
            // Yield even if the event loop runs on another CPU: another process may be waiting for this CPU, such as a
            // client that cannot send its next request until it is scheduled.
            yields.yield_now();
        })
    }

    pub(super) fn give_way(&self) {
        if shares_cpu(&self.last_cpus.node, &self.last_cpus.job) {
            self.yields.yield_now();
        }
    }

    /// Runs a job on a thread of its own.
    pub(super) fn spawn(&self, name: &'static str, mut job: Box<dyn Job>) -> io::Result<()> {
        let wake = self.wake();
        let last_cpus = self.last_cpus.clone();
        let urgency = if self.allows_scheduling_hints { job.urgency() } else { Urgency::Usual };
        super::threads::spawn(name, move || {
            match urgency {
                Urgency::Prompt => sys::shorten_slice(SLICE_US),
                Urgency::Usual => {}
                Urgency::Low => sys::lower_priority(NICENESS),
            }
            let (directive, processors) = job.processors();
            affinity::bind_thread(directive, processors);
            while job.run(Wait::Block) != Progress::Done {}
            drop(job);
            last_cpus.job.store(0, Ordering::Relaxed);
            alloc::publish_thread();
            wake();
        })?;
        Ok(())
    }

    /// Sleeps until a job wakes the loop, but at most this long. The caller must check the results of jobs before the
    /// next poll, because a wake-up that ends this sleep does not end the poll.
    pub(super) fn wait(&self, at_most: Duration) {
        let (mutex, condvar) = &*self.woken;
        let mut state = mutex.lock().unwrap_or_else(PoisonError::into_inner);
        state.waiting = true;
        let waited = condvar.wait_timeout_while(state, at_most, |state| !state.woken);
        *waited.unwrap_or_else(PoisonError::into_inner).0 = Woken::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The percentage of time that is lost by a thread that offers to yield after every 100 us of work, if each yield
    /// takes `yield_us`.
    fn lost_percent(yield_us: u64) -> u64 {
        let (budget, mut now_us, mut lost_us) = (YieldBudget::new(), 0, 0);
        while now_us < 10_000_000 {
            now_us += 100;
            if budget.allows(now_us) {
                budget.charge(now_us, yield_us);
                (now_us, lost_us) = (now_us + yield_us, lost_us + yield_us);
            }
        }
        100 * lost_us / now_us
    }

    #[test]
    fn only_long_yields_are_rationed() {
        assert_eq!(lost_percent(100), 50);
        assert!((9..=11).contains(&lost_percent(4000)));
    }
}
