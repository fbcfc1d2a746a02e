//! Records the file calls in progress, so that the ping responder can tell an event loop that is blocked by its disk
//! from one that executes a long command. Each thread writes only its own record, without a lock.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Mutex, PoisonError, Weak};
use std::time::Instant;

use crate::service::disk_stall::STALL_US;

/// A time that `now_us` never returns.
const NEVER: u64 = 0;

static THREADS: Mutex<Vec<Weak<ThreadRecord>>> = Mutex::new(Vec::new());
/// When the event loop last waited for a background job. A long wait renews this every few milliseconds.
static WAITED_AT_US: AtomicU64 = AtomicU64::new(NEVER);

thread_local! {
    static RECORD: Arc<ThreadRecord> = register_thread();
}

#[derive(Default)]
struct ThreadRecord {
    is_event_loop: AtomicBool,
    /// When the thread's current file call began, or `NEVER`.
    began_at_us: AtomicU64,
}

/// Marks the current thread as being in a file call, until it is dropped.
pub(super) struct FileCall(());

impl FileCall {
    pub(super) fn begin() -> FileCall {
        set_began_at(now_us());
        FileCall(())
    }
}

impl Drop for FileCall {
    fn drop(&mut self) {
        set_began_at(NEVER);
    }
}

/// Declares that the current thread runs the event loop.
pub(super) fn register_event_loop() {
    RECORD.with(|record| record.is_event_loop.store(true, Ordering::Relaxed));
}

/// Records that the event loop waits for a background job, as in SAVE.
pub(super) fn note_wait_for_jobs() {
    WAITED_AT_US.store(now_us(), Ordering::Relaxed);
}

/// Has one file call blocked the event loop for over a second? While the loop waits for jobs, their calls count too.
pub(super) fn is_event_loop_stalled() -> bool {
    let waited_at_us = WAITED_AT_US.load(Ordering::Relaxed);
    let waits_for_jobs = waited_at_us != NEVER && now_us().saturating_sub(waited_at_us) < STALL_US;
    has_stalled_thread(|record| waits_for_jobs || record.is_event_loop.load(Ordering::Relaxed))
}

/// Has any thread been in one file call for over a second?
pub(super) fn is_any_thread_stalled() -> bool {
    has_stalled_thread(|_| true)
}

fn has_stalled_thread(counts: impl Fn(&ThreadRecord) -> bool) -> bool {
    let threads = THREADS.lock().unwrap_or_else(PoisonError::into_inner);
    threads.iter().filter_map(Weak::upgrade).any(|record| {
        let began_at_us = record.began_at_us.load(Ordering::Relaxed);
        let is_stalled = began_at_us != NEVER && now_us().saturating_sub(began_at_us) > STALL_US;
        is_stalled && counts(&record)
    })
}

fn register_thread() -> Arc<ThreadRecord> {
    let record = Arc::default();
    let mut threads = THREADS.lock().unwrap_or_else(PoisonError::into_inner);
    threads.retain(|thread| thread.strong_count() > 0);
    threads.push(Arc::downgrade(&record));
    record
}

fn set_began_at(time_us: u64) {
    // A thread that logs while it exits may have no record any more.
    let _ = RECORD.try_with(|record| record.began_at_us.store(time_us, Ordering::Relaxed));
}

fn now_us() -> u64 {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    ORIGIN.elapsed().as_micros() as u64 + 1
}
