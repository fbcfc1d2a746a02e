//! Limits the share of the event loop's time that a snapshot's scan gets: all of it on an idle server, and a quarter on
//! a saturated server, even when commands are slow.
//!
//! Deliberately absent: a clock (times are passed in, in microseconds).

/// An event loop iteration shorter than this is assumed to have processed no request.
const EMPTY_TURN_US: u64 = 5;
/// The interval over which load is measured before the share is adjusted.
const WINDOW_US: u64 = 2000;
/// The unit of shares: the scan's time budget is measured in thousandths of the time spent on other work.
const WHOLE: u64 = 1000;
const SHARE_MIN: u64 = 333;
/// Below this load, in thousandths, a snapshot may use all remaining time.
const LOW_LOAD: u64 = 150;
/// The maximum time credit that the scan can accumulate, which bounds the length of a slice. A single long event loop
/// iteration can earn more.
const CREDIT_MAX_US: i64 = 200;
/// The maximum slice after a long event loop iteration. It is about the time in which the scan fills the writer's
/// queue.
const SLICE_MAX_US: i64 = 5000;

/// The time budget of one snapshot's scan.
pub struct Pace {
    share: u64,
    credit_us: i64,
    /// When time was last accounted for, by `turn` or `spent`.
    last_us: Option<u64>,
    window_us: u64,
    busy_us: u64,
}

impl Pace {
    /// Creates the time budget of a new snapshot. It allows one initial slice, and then the minimum share until the
    /// load is known.
    pub fn new() -> Pace {
        Pace { share: SHARE_MIN, credit_us: CREDIT_MAX_US, last_us: None, window_us: 0, busy_us: 0 }
    }

    /// Accounts for an event loop iteration that took `turn_us` microseconds.
    pub fn turn(&mut self, now_us: u64, turn_us: u64) {
        let passed = self.last_us.map_or(turn_us, |last| now_us.saturating_sub(last)).max(turn_us);
        self.last_us = Some(now_us);
        self.window_us += passed;
        if turn_us >= EMPTY_TURN_US {
            self.busy_us += turn_us;
        }
        if self.window_us >= WINDOW_US {
            let load = self.busy_us * WHOLE / self.window_us;
            self.share = if load < LOW_LOAD { WHOLE } else { (WHOLE.saturating_sub(load) / 2).max(SHARE_MIN) };
            self.window_us = 0;
            self.busy_us = 0;
        }
        let owed = if self.share == WHOLE { CREDIT_MAX_US } else { (passed * self.share / WHOLE) as i64 };
        let credit_max_us = ((turn_us * SHARE_MIN / WHOLE) as i64).clamp(CREDIT_MAX_US, SLICE_MAX_US);
        self.credit_us = self.credit_us.saturating_add(owed).min(credit_max_us);
    }

    /// May the snapshot continue now? A step may overdraw the credit, which delays the following steps.
    pub fn may_continue(&self) -> bool {
        self.credit_us > 0
    }

    /// Is the snapshot throttled because of load?
    pub fn is_held_back(&self) -> bool {
        self.share < WHOLE && self.credit_us <= 0
    }

    /// Charges `us` microseconds of snapshot work that ended at `now_us`.
    pub fn spent(&mut self, us: u64, now_us: u64) {
        self.credit_us -= us as i64;
        self.last_us = Some(now_us);
    }
}

impl Default for Pace {
    fn default() -> Pace {
        Pace::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A snapshot's share of the time, in thousandths, when event loop iterations take `turn_us` and are `pause_us`
    /// apart.
    fn part_beside(turn_us: u64, pause_us: u64) -> u64 {
        let (mut pace, mut now, mut spent) = (Pace::new(), 0, 0);
        for _ in 0..2000 {
            now += pause_us + turn_us;
            pace.turn(now, turn_us);
            while pace.may_continue() {
                now += 15;
                spent += 15;
                pace.spent(15, now);
            }
        }
        spent * 1000 / now
    }

    #[test]
    fn the_share_follows_the_load() {
        assert!(part_beside(1, 1) > 950, "nobody asks for anything");
        assert!(part_beside(10, 990) > 150, "calm, with a millisecond between requests");
        for (turn_us, pause_us) in [(100, 100), (300, 0), (5000, 10), (15_000, 10)] {
            let share = part_beside(turn_us, pause_us);
            assert!((230..=260).contains(&share), "{share} beside turns of {turn_us} us");
        }
    }
}
