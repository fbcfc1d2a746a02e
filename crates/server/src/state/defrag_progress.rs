//! Judges passes of active defragmentation by the memory that they free. Counting moves is not enough: allocations
//! that share their pages with unmovable ones can be moved forever without freeing a page.

use crate::base::MonoTime;

/// A pass has a gain if it removes more than `1 / GAIN_DIVISOR` of the wasted memory.
const GAIN_DIVISOR: usize = 32;
/// The number of consecutive passes without a gain after which defragmentation rests.
const GAINLESS_PASSES_MAX: u32 = 3;
/// A rest lasts `REST_FACTOR` times the CPU time of the last pass, and at least `REST_US_MIN`.
const REST_FACTOR: u64 = 200;
const REST_US_MIN: u64 = 60_000_000;
/// Fragmentation is new if the wasted memory has grown by `1 / GROWTH_DIVISOR`, and by `GROWTH_BYTES_MIN`.
const GROWTH_DIVISOR: usize = 8;
const GROWTH_BYTES_MIN: usize = 1 << 20;

/// The interval between two checks of the fragmentation.
const CHECK_US: u64 = 1_000_000;
/// The shorter interval after one in which the server took in `FAST_INTAKE_BYTES`. Gaps can grow as fast as that intake.
const FAST_CHECK_US: u64 = 100_000;
const FAST_INTAKE_BYTES: u64 = 1 << 20;

#[derive(Debug, Default)]
pub(crate) struct DefragProgress {
    /// `Server::intake_bytes` when the last check was scheduled.
    checked_intake_bytes: u64,
    /// The wasted memory with which later measurements are compared.
    baseline_bytes: usize,
    gainless_passes: u32,
    /// The time that the current pass has taken.
    pass_us: u64,
    rests_until: MonoTime,
}

impl DefragProgress {
    /// Returns the time until the next check of the fragmentation.
    pub(crate) fn next_check_us(&mut self, intake_bytes: u64) -> u64 {
        // CONFIG RESETSTAT lowers the counter.
        let added_bytes = intake_bytes.saturating_sub(self.checked_intake_bytes);
        self.checked_intake_bytes = intake_bytes;
        if added_bytes >= FAST_INTAKE_BYTES { FAST_CHECK_US } else { CHECK_US }
    }

    /// Records a measurement between passes. New fragmentation ends a rest.
    pub(crate) fn handle_measurement(&mut self, wasted_bytes: usize) {
        let growth_bytes_min = (self.baseline_bytes / GROWTH_DIVISOR).max(GROWTH_BYTES_MIN);
        if wasted_bytes >= self.baseline_bytes + growth_bytes_min {
            let checked_intake_bytes = self.checked_intake_bytes;
            *self = DefragProgress { baseline_bytes: wasted_bytes, checked_intake_bytes, ..DefragProgress::default() };
        } else {
            self.baseline_bytes = self.baseline_bytes.min(wasted_bytes);
        }
    }

    pub(crate) fn handle_slice(&mut self, spent_us: u64) {
        self.pass_us += spent_us;
    }

    /// Judges a pass that has left `wasted_bytes`, and begins a rest if further passes are unlikely to help.
    pub(crate) fn handle_pass(&mut self, now: MonoTime, wasted_bytes: usize, has_moved_little: bool) {
        let freed_bytes = self.baseline_bytes.saturating_sub(wasted_bytes);
        let has_gain = freed_bytes > self.baseline_bytes / GAIN_DIVISOR;
        self.gainless_passes = if has_gain { 0 } else { self.gainless_passes.saturating_add(1) };
        let pass_us = std::mem::take(&mut self.pass_us);
        // Deletions during the pass can hide its gain. In that case, this resets the count.
        self.handle_measurement(wasted_bytes);
        if has_moved_little || self.gainless_passes >= GAINLESS_PASSES_MAX {
            self.rests_until = now.plus_us((pass_us * REST_FACTOR).max(REST_US_MIN));
        }
    }

    pub(crate) fn is_resting(&self, now: MonoTime) -> bool {
        now < self.rests_until
    }
}
