//! Limits the bytes per second that concurrent readers take from a server.

use std::cell::Cell;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// The maximum idle time that is credited toward a later burst.
const BURST: Duration = Duration::from_millis(50);

pub(super) struct Throttle {
    bytes_per_second: Option<u64>,
    paid_until: Cell<Instant>,
}

impl Throttle {
    pub(super) fn new(bytes_per_second: Option<u64>) -> Throttle {
        Throttle { bytes_per_second, paid_until: Cell::new(Instant::now()) }
    }

    pub(super) async fn spend(&self, bytes: u64) {
        let Some(rate) = self.bytes_per_second else { return };
        let start = self.paid_until.get().max(Instant::now() - BURST);
        self.paid_until.set(start + Duration::from_secs_f64(bytes as f64 / rate as f64));
        sleep_until(self.paid_until.get()).await;
    }
}
