//! Measures how fast the nodes of this thread repeat a log line, behind the limiter that a real process has.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};

use russet_core::base::log::Level;
use russet_core::base::{CallSite, LogLimiter, MonoTime};

const WINDOW_US: u64 = 10_000_000;
/// A retry that is logged once a second, as by Redis, stays below this, even for a few peers.
const LINES_PER_WINDOW_MAX: usize = 40;

thread_local! {
    static CURRENT: RefCell<Option<Measurement>> = const { RefCell::new(None) };
}

#[derive(Default)]
struct Measurement {
    limiters: BTreeMap<usize, LogLimiter>,
    /// The times of the recent lines, by node and by the words that have no digit.
    times_us: BTreeMap<(usize, String), VecDeque<u64>>,
    flood: Option<String>,
}

/// Runs a history, and fails if a node floods its log.
pub fn check<T>(run: impl FnOnce() -> Result<T, String>) -> Result<T, String> {
    CURRENT.set(Some(Measurement::default()));
    let result = run();
    match CURRENT.take().and_then(|measurement| measurement.flood) {
        Some(flood) if result.is_ok() => Err(flood),
        _ => result,
    }
}

pub fn admit(node: usize, now_us: u64, site: CallSite, level: Level, text: &str) -> bool {
    CURRENT.with_borrow_mut(|current| {
        let Some(current) = current else { return true };
        let limiter = current.limiters.entry(node).or_default();
        limiter.poll_summaries(MonoTime(now_us));
        limiter.admit(site, level, text, MonoTime(now_us))
    })
}

pub fn record(node: usize, now_us: u64, text: &str) {
    CURRENT.with_borrow_mut(|current| {
        let Some(current) = current else { return };
        let words = text.split(' ').filter(|word| !word.contains(|c: char| c.is_ascii_digit()));
        let times_us = current.times_us.entry((node, words.collect())).or_default();
        times_us.retain(|&at| at <= now_us && now_us - at < WINDOW_US);
        times_us.push_back(now_us);
        if times_us.len() > LINES_PER_WINDOW_MAX {
            times_us.clear();
            current.flood.get_or_insert_with(|| format!("node {node} floods its log: {text}"));
        }
    });
}
