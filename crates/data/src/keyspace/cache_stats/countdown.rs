//! Samples one kind of event. The gap between samples grows within each second, so light traffic is counted exactly and
//! heavy traffic cheaply. The gaps are random, so that they do not correlate with patterns in the requests.

use super::prefixes::Prefixes;
use super::report::Figure;
use crate::base::Rng;

/// The number of events at the start of each second that are all sampled.
const EXACT_EVENTS: u32 = 32;
const GAP_MAX: u32 = 512;

pub(super) struct Countdown {
    /// The number of events until the next sample. It wraps around while the statistics are disabled.
    left: u32,
    /// The value of `left` when events were last counted.
    gap: u32,
    samples: u32,
    /// The counter to which the last sampled event was added.
    pub(super) target: Option<Target>,
}

#[derive(Clone, Copy)]
pub(super) struct Target {
    pub(super) row: usize,
    pub(super) figure: Figure,
    pub(super) scale: f64,
}

impl Default for Countdown {
    fn default() -> Countdown {
        Countdown { left: 1, gap: 1, samples: 0, target: None }
    }
}

impl Countdown {
    /// Counts an event. Returns true if the event is to be sampled.
    #[inline(always)]
    pub(super) fn step(&mut self) -> bool {
        self.left = self.left.wrapping_sub(1);
        self.left == 0
    }

    /// Chooses the gap to the next sample. Returns the number of events that the current sample represents.
    pub(super) fn restart(&mut self, rng: &mut Rng) -> u32 {
        self.samples = self.samples.saturating_add(1);
        self.left = 1 + rng.below(self.samples.saturating_sub(EXACT_EVENTS).clamp(1, GAP_MAX).into()) as u32;
        std::mem::replace(&mut self.gap, self.left)
    }

    /// Adds the events since the last sample to that sample's counter, which makes the total exact.
    pub(super) fn settle(&mut self, prefixes: &mut Prefixes) {
        if let Some(target) = self.target {
            target.add(prefixes, self.gap - self.left);
            self.gap = self.left;
        }
    }
}

impl Target {
    pub(super) fn add(self, prefixes: &mut Prefixes, events: u32) {
        prefixes.add(self.row, self.figure, (f64::from(events) * self.scale + 0.5) as u64);
    }
}
