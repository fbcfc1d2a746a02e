//! The clock of the event loop and its threads.

use std::cell::Cell;
use std::rc::Rc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use crate::base::{MonoTime, Now};
use crate::sys;

/// The clocks. The system clock is read once per turn. Between two readings, the time is derived from the CPU's cycle
/// counter, which is much cheaper per command than a system call.
#[derive(Clone)]
pub struct Clock {
    state: Rc<ClockState>,
}

struct ClockState {
    start: Instant,
    /// The rate of the CPU's cycle counter, in cycles per microsecond; zero if the counter cannot be trusted.
    cycles_per_us: u64,
    /// The inverse of that rate in units of 2^-64, rounded down. A division would cost more than reading the counter.
    us_per_cycle: u64,
    /// The last reading of the system clock, in microseconds. The next field is the cycle counter's value at that
    /// moment.
    us: Cell<u64>,
    cycles: Cell<u64>,
}

/// After this many microseconds without a reading, the system's clock is read again.
pub(super) const COUNTED_US_MAX: u64 = 100_000;
/// A value of `ClockState::cycles` that the counter never reaches, so that `mono_us` always reads the system clock.
const NOT_COUNTING: u64 = 1 << 63;

impl Default for Clock {
    fn default() -> Clock {
        Clock::new()
    }
}

impl Clock {
    pub fn new() -> Clock {
        let start = Instant::now();
        let cycles_per_us = if sys::has_steady_cycles() { measure_cycles_per_us() } else { 0 };
        Clock::counting_from(start, sys::cycles(), cycles_per_us)
    }

    /// A clock whose cycle counter had the value `cycles` at `start`.
    fn counting_from(start: Instant, cycles: u64, cycles_per_us: u64) -> Clock {
        let us_per_cycle = u64::MAX.checked_div(cycles_per_us).unwrap_or(0);
        let state = ClockState { start, cycles_per_us, us_per_cycle, us: Cell::new(1), cycles: Cell::new(cycles) };
        Clock { state: Rc::new(state) }
    }

    /// Microseconds since the program started. The value is never zero and never decreases.
    #[inline]
    pub(super) fn mono_us(&self) -> u64 {
        let state = &*self.state;
        if state.cycles_per_us == 0 {
            return state.start.elapsed().as_micros() as u64 + 1;
        }
        // If the counter has gone backwards, the wrapped difference is huge, so the system clock is read.
        let cycles = sys::cycles().wrapping_sub(state.cycles.get());
        let passed = ((u128::from(cycles) * u128::from(state.us_per_cycle)) >> 64) as u64;
        if passed > COUNTED_US_MAX {
            return self.read_system_us();
        }
        state.us.get() + passed
    }

    /// Reads the system clock and restarts cycle counting, because the counter may have jumped while the machine was
    /// suspended.
    #[cold]
    fn read_system_us(&self) -> u64 {
        let state = &*self.state;
        let cycles = sys::cycles();
        // Pass the latest time that `mono_us` can have returned since the last reading, so that time never goes
        // backwards.
        self.synchronize(state.us.get() + if cycles >= state.cycles.get() { COUNTED_US_MAX } else { 0 })
    }

    /// Restarts cycle counting from the system clock. If `counted_us` is ahead of that clock, time is held constant
    /// until the clock has caught up. Time must not go backwards, and an accumulated lead would shorten every timeout
    /// and lease.
    fn synchronize(&self, counted_us: u64) -> u64 {
        let state = &*self.state;
        let system_us = state.start.elapsed().as_micros() as u64 + 1;
        state.us.set(system_us.max(counted_us));
        state.cycles.set(if counted_us > system_us { NOT_COUNTING } else { sys::cycles() });
        state.us.get()
    }

    pub fn now(&self) -> Now {
        let unix = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        Now { mono: MonoTime(self.synchronize(self.mono_us())), unix_us: unix.as_micros() as i64 }
    }

    /// The name of the clock for the log and INFO.
    pub(super) fn describe(&self) -> String {
        match self.state.cycles_per_us {
            0 => "POSIX clock_gettime".to_owned(),
            cycles => format!("X86 TSC @ {cycles} ticks/us"),
        }
    }
}

/// Measures the rate of the cycle counter. The result is never too low, so counted time does not run ahead of the
/// system clock. Preemption can only raise a sample, so the lowest sample is used.
fn measure_cycles_per_us() -> u64 {
    let sample = |_| {
        let first = sys::cycles();
        let start = Instant::now();
        while start.elapsed() < Duration::from_micros(500) {
            std::hint::spin_loop();
        }
        let elapsed = start.elapsed();
        let last = sys::cycles();
        (last.wrapping_sub(first) as u128 * 1000).div_ceil(elapsed.as_nanos()) as u64
    };
    (0..4).map(sample).min().unwrap_or(0)
}

#[cfg(all(test, target_arch = "x86_64"))]
mod tests {
    use super::*;

    #[test]
    fn a_counter_that_runs_fast_does_not_make_time_go_back() {
        let start = Instant::now();
        let clock = Clock::counting_from(start, sys::cycles(), 100);
        let mut previous = 0;
        while previous < 2 * COUNTED_US_MAX {
            let now = clock.mono_us();
            assert!(now >= previous, "{now} after {previous}");
            previous = now;
        }
    }

    #[test]
    fn the_lead_of_a_counter_that_runs_fast_does_not_accumulate() {
        let start = Instant::now();
        let clock = Clock::counting_from(start, sys::cycles(), 100);
        let mut previous = 0;
        while previous < 2 * COUNTED_US_MAX {
            let now = clock.now().mono.0;
            let system = start.elapsed().as_micros() as u64 + 1;
            assert!((previous..=system + COUNTED_US_MAX).contains(&now), "{now} after {previous}, at {system}");
            previous = now;
        }
    }

    #[test]
    fn a_counter_that_jumps_moves_no_clock() {
        // Simulate a cycle counter that has jumped far ahead, and one that has gone backwards, as after a reset.
        for cycles in [sys::cycles().wrapping_sub(u64::MAX / 2), sys::cycles().wrapping_add(1 << 40)] {
            let clock = Clock::counting_from(Instant::now(), cycles, 1000);
            let first = clock.mono_us();
            assert!(first < 10_000_000, "{first}");
            assert!(clock.now().mono.0 >= first && clock.mono_us() < 10_000_000);
        }
    }
}
