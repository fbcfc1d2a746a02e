//! Decides from the allocator's statistics whether defragmentation runs, and for which share of the time.
//!
//! The defaults of the directives are those of Redis, and suit a large server with memory to spare. Each directive that
//! is at its default is lowered where gaps cost more. Any other value applies as it is.

use crate::config::{Config, DEFRAG_IGNORE_BYTES_DEFAULT};
use crate::storage::alloc::AllocatorStats;

const DEFAULT: Thresholds =
    Thresholds { ignored_bytes: DEFRAG_IGNORE_BYTES_DEFAULT, lower_percent: 10, upper_percent: 100 };
/// For a full cache, whose gaps add to `maxmemory`, and for compression, whose gaps cancel its gain.
const TIGHT: Thresholds = Thresholds { ignored_bytes: SLAB_GAP_BYTES, lower_percent: 2, upper_percent: 5 };
/// No pass can close the gaps of each size class's newest slabs. Those are larger with the large pages of aarch64.
const SLAB_GAP_BYTES: u64 = if cfg!(target_arch = "aarch64") { 24 << 20 } else { 6 << 20 };
/// Otherwise, at most `1 / IGNORED_DIVISOR` of a memory limit is ignored, but at least `IGNORED_BYTES_MIN`.
const IGNORED_DIVISOR: u64 = 10;
const IGNORED_BYTES_MIN: u64 = 8 << 20;

/// The effective values of `active-defrag-ignore-bytes`, `-threshold-lower` and `-threshold-upper`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Thresholds {
    pub(super) ignored_bytes: u64,
    lower_percent: usize,
    upper_percent: usize,
}

/// The limits of `Memory`. Zero is no limit.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Limits {
    pub(super) data_bytes: usize,
    pub(super) process_bytes: usize,
}

impl Thresholds {
    /// `active_bytes` is the size of the pages that hold allocations.
    pub(super) fn of(config: &Config, limits: Limits, active_bytes: usize) -> Thresholds {
        let is_full = limits.data_bytes > 0 && active_bytes > limits.data_bytes;
        let mut defaults = Thresholds::relaxed(limits);
        if is_full || config.value_compression {
            defaults = Thresholds { ignored_bytes: TIGHT.ignored_bytes.min(defaults.ignored_bytes), ..TIGHT };
        }
        let lower_percent = config.active_defrag_threshold_lower as usize;
        let upper_percent = config.active_defrag_threshold_upper as usize;
        let mut thresholds =
            Thresholds { ignored_bytes: config.active_defrag_ignore_bytes, lower_percent, upper_percent };
        if thresholds.ignored_bytes == DEFAULT.ignored_bytes {
            thresholds.ignored_bytes = defaults.ignored_bytes;
        }
        // The two percentages are the ends of one scale, so they are lowered only together.
        if lower_percent == DEFAULT.lower_percent && upper_percent == DEFAULT.upper_percent {
            thresholds.lower_percent = defaults.lower_percent;
            thresholds.upper_percent = defaults.upper_percent;
        }
        thresholds
    }

    /// The share of time to be spent on moving entries, in percent; zero if too little memory is wasted.
    pub(super) fn time_percent(self, config: &Config, stats: &AllocatorStats) -> u32 {
        let wasted = wasted_bytes(stats);
        let wasted_percent = wasted.saturating_mul(100) / stats.allocated.max(1);
        if (wasted as u64) < self.ignored_bytes || wasted_percent < self.lower_percent {
            return 0;
        }
        // The share rises linearly from `cycle_min` at the lower threshold to `cycle_max` at the upper one.
        let cycle_min = config.active_defrag_cycle_min as usize;
        let cycle_max = config.active_defrag_cycle_max as usize;
        let threshold_span = self.upper_percent.saturating_sub(self.lower_percent);
        let above_lower = (wasted_percent - self.lower_percent).min(threshold_span);
        let increase = cycle_max.saturating_sub(cycle_min) * above_lower / threshold_span.max(1);
        (cycle_min + increase) as u32
    }

    fn relaxed(limits: Limits) -> Thresholds {
        let smallest_limit = [limits.data_bytes, limits.process_bytes].into_iter().filter(|&limit| limit > 0).min();
        let Some(limit) = smallest_limit else { return DEFAULT };
        let ignored_bytes = (limit as u64 / IGNORED_DIVISOR).clamp(IGNORED_BYTES_MIN, DEFAULT.ignored_bytes);
        Thresholds { ignored_bytes, ..DEFAULT }
    }
}

/// The free memory within the pages that hold allocations.
pub(super) fn wasted_bytes(stats: &AllocatorStats) -> usize {
    stats.active.saturating_sub(stats.allocated)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MB: usize = 1 << 20;
    const CACHE: Limits = Limits { data_bytes: 2000 * MB, process_bytes: 0 };

    fn time_percent(config: &Config, limits: Limits, allocated_mb: usize, gap_mb: usize) -> u32 {
        let active = (allocated_mb + gap_mb) * MB;
        let stats = AllocatorStats { allocated: allocated_mb * MB, active, ..AllocatorStats::default() };
        Thresholds::of(config, limits, active).time_percent(config, &stats)
    }

    #[test]
    fn a_server_without_limits_uses_the_defaults_of_the_directives() {
        let config = Config::default();
        assert_eq!(Thresholds::of(&config, Limits::default(), 500 * MB), DEFAULT);
        assert_eq!(Thresholds::of(&config, CACHE, 2001 * MB), TIGHT);
    }

    #[test]
    fn only_a_full_cache_closes_small_gaps() {
        let config = Config::default();
        for (allocated, gaps, percent) in
            [(2000, 39, 0), (2000, 40, 1), (2000, 100, 25), (1500, 149, 0), (1500, 150, 1)]
        {
            assert_eq!(time_percent(&config, CACHE, allocated, gaps), percent, "{gaps} MB beside {allocated}");
        }
    }

    #[test]
    fn compression_closes_small_gaps_without_a_limit() {
        let config = Config { value_compression: true, ..Config::default() };
        assert_eq!(time_percent(&config, Limits::default(), 100, 3), 0);
        assert_eq!(time_percent(&config, Limits::default(), 100, 60), 25);
        assert_eq!(time_percent(&Config::default(), Limits::default(), 100, 60), 0);
    }

    #[test]
    fn directives_that_were_changed_apply_to_a_full_cache() {
        let changed = [
            Config { active_defrag_ignore_bytes: 200 << 20, ..Config::default() },
            Config { active_defrag_threshold_lower: 11, ..Config::default() },
            Config { active_defrag_threshold_upper: 50, ..Config::default() },
        ];
        for config in changed {
            assert_eq!(time_percent(&config, CACHE, 2000, 180), 0);
        }
    }
}
