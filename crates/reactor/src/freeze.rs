//! Detects that the whole process did not run, as after SIGSTOP or while its container was paused.
//!
//! The event loop alone cannot distinguish that from a long command or a slow file call. A second thread, which does
//! nothing else, therefore records the time at short intervals. A freeze is a period in which neither thread did so.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

/// A shorter period does not count. CPU quotas and the migration of a virtual machine cause such periods routinely.
const FREEZE_MS_MIN: u64 = 1000;
const TICK: Duration = Duration::from_millis(100);

pub(super) struct FreezeDetector {
    started: Instant,
    /// When a thread last ran, in milliseconds since `started`.
    last_run_ms: AtomicU64,
}

impl FreezeDetector {
    /// Starts the thread, which exits when the detector is dropped.
    pub(super) fn start() -> io::Result<Arc<FreezeDetector>> {
        let detector = Arc::new(FreezeDetector { started: Instant::now(), last_run_ms: AtomicU64::new(0) });
        let shared = Arc::downgrade(&detector);
        super::threads::spawn("freeze-detector", move || {
            while let Some(detector) = shared.upgrade() {
                detector.tick();
                std::thread::sleep(TICK);
            }
        })?;
        Ok(detector)
    }

    /// Has the process been frozen since the last call? Only the event loop calls this.
    pub(super) fn take_freeze(&self) -> bool {
        let now_ms = self.now_ms();
        let last_run_ms = self.last_run_ms.fetch_max(now_ms, Ordering::Relaxed);
        now_ms >= last_run_ms + FREEZE_MS_MIN
    }

    fn tick(&self) {
        let now_ms = self.now_ms();
        // After a freeze the old time stays, so that the event loop finds it whichever thread resumes first.
        if now_ms < self.last_run_ms.load(Ordering::Relaxed) + FREEZE_MS_MIN {
            self.last_run_ms.fetch_max(now_ms, Ordering::Relaxed);
        }
    }

    fn now_ms(&self) -> u64 {
        self.started.elapsed().as_millis() as u64
    }
}
