//! Detects when many connections of an I/O thread are active at once. Only then is it worth waiting for a batch to
//! grow: with only a few clients, all of them would be waiting for their replies, and none would send another request.

use std::time::{Duration, Instant};

const WINDOW: Duration = Duration::from_millis(4);
/// A thread is busy if this many different connections sent requests within one window.
const BUSY_CONNECTIONS: u32 = 64;

pub(super) struct Activity {
    window: u64,
    window_start: Instant,
    connections: u32,
    was_busy: bool,
}

impl Activity {
    pub(super) fn new(now: Instant) -> Activity {
        Activity { window: 1, window_start: now, connections: 0, was_busy: false }
    }

    pub(super) fn advance(&mut self, now: Instant) {
        let elapsed = now - self.window_start;
        if elapsed >= WINDOW {
            self.was_busy = self.connections >= BUSY_CONNECTIONS && elapsed < 2 * WINDOW;
            self.window += 1;
            self.window_start = now;
            self.connections = 0;
        }
    }

    /// Counts a read. `last_window` is the connection's record of the last window in which it was counted.
    pub(super) fn note_read(&mut self, last_window: &mut u64) {
        self.connections += u32::from(std::mem::replace(last_window, self.window) != self.window);
    }

    pub(super) fn is_busy(&self) -> bool {
        self.was_busy || self.connections >= BUSY_CONNECTIONS
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_many_connections_at_a_high_rate_count_as_busy() {
        for (connections, interval_us, is_busy) in [(200, 10, true), (50, 10, false), (200, 100, false)] {
            let mut now = Instant::now();
            let (mut activity, mut windows) = (Activity::new(now), vec![0; connections]);
            for read in 0..2000 {
                now += Duration::from_micros(interval_us);
                activity.advance(now);
                activity.note_read(&mut windows[read % connections]);
            }
            assert_eq!(activity.is_busy(), is_busy);
            activity.advance(now + 2 * WINDOW);
            assert!(!activity.is_busy());
        }
    }
}
