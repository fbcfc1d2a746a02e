//! Counters, logs and histograms, and the INFO text that reports them. Deliberately absent: the commands that read
//! them. Updated by `dispatch`, `service` and the reactor.

pub mod cache_stats;
pub(crate) mod commandlog;
pub mod field_text;
pub mod history;
pub mod hotkey_windows;
pub mod hotkeys;
pub mod info;
mod latency;
pub(crate) mod master_link_stats;
pub(crate) mod off_cpu;
pub(crate) mod process_sample;
pub(super) mod replication_info;
pub(crate) mod slot_stats;
pub(crate) mod stats;
mod sync_replication_info;

pub use commandlog::LogKind;
pub use latency::{EventSeries, Histogram, Spike};

use crate::base::Now;
use crate::config::Config;
use crate::keyspace::SizeHistograms;

/// Statistics about commands and events, in addition to the plain counters in `stats`.
pub struct Metrics {
    pub commandlog: commandlog::CommandLog,
    pub(crate) history: Option<Box<history::History>>,
    pub latency: latency::Latency,
    pub off_cpu: off_cpu::OffCpu,
    /// The most heavily used keys.
    pub hotkeys: hotkeys::HotKeys,
    /// Resource usage per slot.
    pub slot_stats: slot_stats::SlotStats,
    /// With the number of flushes before they were counted.
    pub(crate) size_histograms: (u64, SizeHistograms),
    pub(crate) process_sample: Option<process_sample::ProcessSample>,
}

impl Metrics {
    pub fn new(seed: u64) -> Metrics {
        Metrics {
            commandlog: Default::default(),
            history: None,
            latency: Default::default(),
            off_cpu: Default::default(),
            hotkeys: hotkeys::HotKeys::new(seed),
            slot_stats: Default::default(),
            size_histograms: Default::default(),
            process_sample: None,
        }
    }

    /// Records an event for LATENCY if it reaches `latency-monitor-threshold`.
    pub fn note_latency(&mut self, config: &Config, now: Now, event: &'static str, ms: u64) {
        self.latency.add_if_slow(event, ms, config.latency_monitor_threshold.max(0) as u64, now.unix().seconds());
    }
}
