//! Limits what concurrent readers take from a server: the bytes per second, and the number of large values.

use std::cell::Cell;
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::{Instant, sleep_until};

/// The maximum idle time that is credited toward a later burst.
const BURST: Duration = Duration::from_millis(50);
const LARGE_VALUES_MAX: usize = 4;

pub(crate) struct Throttle {
    bytes_per_second: Option<u64>,
    paid_until: Cell<Instant>,
    large_values: Semaphore,
}

impl Throttle {
    pub(crate) fn new(bytes_per_second: Option<u64>) -> Throttle {
        Throttle {
            bytes_per_second,
            paid_until: Cell::new(Instant::now()),
            large_values: Semaphore::new(LARGE_VALUES_MAX),
        }
    }

    /// A reader holds this permit while it transfers a value that exceeds a page.
    pub(super) async fn admit_large_value(&self) -> SemaphorePermit<'_> {
        self.large_values.acquire().await.expect("the semaphore is never closed")
    }

    pub(super) async fn spend(&self, bytes: u64) {
        let Some(rate) = self.bytes_per_second else { return };
        let start = self.paid_until.get().max(Instant::now() - BURST);
        self.paid_until.set(start + Duration::from_secs_f64(bytes as f64 / rate as f64));
        sleep_until(self.paid_until.get()).await;
    }
}
