//! `off-cpu-tracking`: whether a slow command or turn has computed, or has waited for a CPU or the disk.
//!
//! Reading the thread's CPU time is a system call, which is too expensive for every command. It is therefore read at
//! occasional checkpoints, and after a slow period. The CPU time since the checkpoint is an upper bound for that period.

use crate::base::job::CpuClock;

use super::stats::Stats;

/// Shorter periods are not measured, because the CPU time between the checkpoint and their start would dominate.
const MEASURED_US_MIN: u64 = 10_000;
/// The checkpoint is renewed after turns of this total duration, or at this age.
const RENEWAL_BUSY_US: u64 = 2_000;
const RENEWAL_AGE_US: u64 = 100_000;

/// The monotonic time and the main thread's CPU time at one moment.
#[derive(Clone, Copy, Debug)]
struct Checkpoint {
    mono_us: u64,
    cpu_us: u64,
}

#[derive(Clone, Copy, Debug)]
struct Checkpoints {
    clock: CpuClock,
    /// At the start of this turn or of a recent one.
    turn: Checkpoint,
    /// At the end of the latest measured command, so that it does not hide a later wait in the same turn.
    command: Checkpoint,
    /// The total duration of the turns since `turn`.
    busy_us: u64,
}

#[derive(Debug, Default)]
pub struct OffCpu {
    /// None while tracking is disabled, or if the host has no CPU clock.
    checkpoints: Option<Checkpoints>,
    /// `eventloop_duration_sum_us` at the start of the previous turn.
    duration_sum_us: u64,
}

impl Checkpoint {
    /// An upper bound for the CPU time from `start_us` until the clock has read `cpu_us`.
    fn cpu_us_max(self, start_us: u64, cpu_us: u64) -> u64 {
        self.mono_us.saturating_sub(start_us) + cpu_us.saturating_sub(self.cpu_us)
    }
}

impl OffCpu {
    /// Judges the previous turn, and renews the checkpoint if it is due. `clock` is called only then.
    #[inline]
    pub fn begin_turn(&mut self, stats: &mut Stats, now_us: u64, clock: impl FnOnce() -> CpuClock) {
        let turn_us = stats.eventloop_duration_sum_us.saturating_sub(self.duration_sum_us);
        self.duration_sum_us = stats.eventloop_duration_sum_us;
        if let Some(checkpoints) = &mut self.checkpoints {
            checkpoints.busy_us += turn_us;
            let age_us = now_us.saturating_sub(checkpoints.turn.mono_us);
            if checkpoints.busy_us < RENEWAL_BUSY_US && age_us < RENEWAL_AGE_US {
                return;
            }
        }
        self.renew(stats, now_us, turn_us, clock());
    }

    /// Forgets the checkpoints, which would be outdated when tracking resumes.
    #[inline]
    pub fn disable(&mut self) {
        self.checkpoints = None;
    }

    /// An upper bound for the CPU time of a command that has ended at `end_us`, or 0 if that is not measured.
    pub(crate) fn measure_command(&mut self, stats: &mut Stats, end_us: u64, duration_us: u64) -> u64 {
        let Some(checkpoints) = &mut self.checkpoints else { return 0 };
        if duration_us < MEASURED_US_MIN {
            return 0;
        }
        let now = Checkpoint { mono_us: end_us, cpu_us: (checkpoints.clock)() };
        let start_us = end_us.saturating_sub(duration_us);
        let since_turn_us = checkpoints.turn.cpu_us_max(start_us, now.cpu_us);
        let since_command_us = checkpoints.command.cpu_us_max(start_us, now.cpu_us);
        checkpoints.command = now;
        let cpu_us = since_turn_us.min(since_command_us).clamp(1, duration_us);
        stats.slow_command_off_cpu_events += u64::from(is_mostly_off_cpu(duration_us, cpu_us));
        cpu_us
    }

    #[cold]
    fn renew(&mut self, stats: &mut Stats, now_us: u64, turn_us: u64, clock: CpuClock) {
        let now = Checkpoint { mono_us: now_us, cpu_us: clock() };
        if let Some(earlier) = &self.checkpoints {
            let cpu_us = now.cpu_us.saturating_sub(earlier.turn.cpu_us);
            stats.eventloop_off_cpu_events += u64::from(is_mostly_off_cpu(turn_us, cpu_us));
        }
        self.checkpoints = (now.cpu_us > 0).then_some(Checkpoints { clock, turn: now, command: now, busy_us: 0 });
    }
}

/// Whether a period was long enough to be measured, and used the CPU for less than half of its duration.
pub(crate) fn is_mostly_off_cpu(duration_us: u64, cpu_us: u64) -> bool {
    duration_us >= MEASURED_US_MIN && cpu_us < duration_us / 2
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    thread_local! {
        static CPU_US: Cell<u64> = const { Cell::new(1) };
        static READS: Cell<u64> = const { Cell::new(0) };
    }

    fn clock() -> u64 {
        READS.update(|reads| reads + 1);
        CPU_US.get()
    }

    #[derive(Default)]
    struct Thread {
        off_cpu: OffCpu,
        stats: Stats,
        now_us: u64,
    }

    impl Thread {
        fn begin_turn(&mut self) {
            self.off_cpu.begin_turn(&mut self.stats, self.now_us, || clock);
        }

        fn command(&mut self, duration_us: u64, cpu_us: u64) -> u64 {
            self.now_us += duration_us;
            self.stats.eventloop_duration_sum_us += duration_us;
            CPU_US.update(|total| total + cpu_us);
            self.off_cpu.measure_command(&mut self.stats, self.now_us, duration_us)
        }

        fn events(&self) -> (u64, u64) {
            (self.stats.slow_command_off_cpu_events, self.stats.eventloop_off_cpu_events)
        }
    }

    #[test]
    fn only_commands_and_turns_that_wait_are_counted() {
        let mut thread = Thread::default();
        thread.begin_turn();
        assert_eq!(thread.command(50_000, 49_000), 49_000);
        thread.begin_turn();
        // Idle time between turns is no wait for a CPU.
        thread.now_us += 5_000_000;
        thread.begin_turn();
        assert_eq!(thread.events(), (0, 0));
        assert_eq!(thread.command(50_000, 300), 300);
        thread.begin_turn();
        assert_eq!(thread.events(), (1, 1));
    }

    #[test]
    fn a_computing_command_hides_no_later_wait() {
        let mut thread = Thread::default();
        thread.begin_turn();
        assert_eq!(thread.command(80_000, 80_000), 80_000);
        assert_eq!(thread.command(20_000, 100), 100);
        // A script that has called both commands is charged for both.
        assert_eq!(thread.off_cpu.measure_command(&mut thread.stats, thread.now_us, 100_000), 80_100);
    }

    #[test]
    fn short_commands_rarely_read_the_clock() {
        let mut thread = Thread::default();
        for _ in 0..10_000 {
            thread.begin_turn();
            assert_eq!(thread.command(10, 10), 0);
        }
        assert_eq!(READS.get(), 50);
    }
}
