//! Decides from the queueing delay whether the server is overloaded. As in CoDel, only a standing queue counts: the
//! backlog of a burst or of one slow command drains within the interval.

use crate::base::{MonoTime, log};
use crate::state::Stats;

/// An episode begins when the delay has stayed above the target for this long.
const INTERVAL_US: u64 = 100_000;
/// Overload ends when the delay has stayed below the target for this long.
const RECOVERY_US: u64 = 500_000;
/// The longest delay is remembered for this long.
const PEAK_US: u64 = 1_000_000;

#[derive(Debug, Default)]
pub struct Detector {
    episode: Option<Episode>,
    /// Since when all delay samples have contradicted the current state: above the target while the server is not
    /// overloaded, or below it while it is.
    contradicted_since: Option<MonoTime>,
    peak_us: u64,
    peak_at: MonoTime,
}

#[derive(Debug)]
struct Episode {
    start: MonoTime,
    delay_us_max: u64,
    disconnections_before: u64,
}

impl Detector {
    #[inline]
    pub fn is_overloaded(&self) -> bool {
        self.episode.is_some()
    }

    /// The longest delay of about the last second.
    #[inline]
    pub fn recent_delay_us(&self) -> u64 {
        self.peak_us
    }

    /// Records one sample: the age of the oldest request that is still waiting after a turn.
    pub fn handle_sample(&mut self, stats: &mut Stats, now: MonoTime, delay_us: u64, target_us: u64) {
        if delay_us >= self.peak_us || now.since(self.peak_at) >= PEAK_US {
            self.peak_us = delay_us;
            self.peak_at = now;
        }
        if let Some(episode) = &mut self.episode {
            episode.delay_us_max = episode.delay_us_max.max(delay_us);
        }
        if (delay_us > target_us) == self.is_overloaded() {
            self.contradicted_since = None;
            return;
        }
        let since = *self.contradicted_since.get_or_insert(now);
        if now.since(since) < if self.is_overloaded() { RECOVERY_US } else { INTERVAL_US } {
            return;
        }
        self.contradicted_since = None;
        if let Some(episode) = self.episode.take() {
            log::notice(&format!(
                "Overload ended after {} ms: the longest wait was {} ms, and the reads of {} closed connections were \
                 discarded",
                since.since(episode.start) / 1000,
                episode.delay_us_max / 1000,
                stats.overload_disconnections.saturating_sub(episode.disconnections_before)
            ));
            return;
        }
        log::warning(&format!(
            "Overloaded: requests wait {} ms for execution (overload-target-delay is {} ms). Reduce the load or add \
             shards; INFO commandstats shows the costly commands",
            delay_us / 1000,
            target_us / 1000
        ));
        stats.overload_episodes += 1;
        self.episode = Some(Episode {
            start: since,
            delay_us_max: delay_us,
            disconnections_before: stats.overload_disconnections,
        });
    }
}
