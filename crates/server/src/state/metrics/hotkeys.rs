//! Hot key detection for `INFO hotkeys`, which is always on and samples requests, for HOTKEYS sessions, and for
//! `hotkey_windows`.
//!
//! All count keys in a [`Sketch`] of bounded size, which retains every key with a significant share of the load.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt::Write;

use crate::base::quote::quoted;
use crate::base::{Host, MonoTime, Now, PinnedDatabases, Rng, Slot};
use crate::config::Config;
use crate::keyspace::{DbIndex, Keyspace};
use crate::state::metrics::Metrics;
use crate::storage::alloc;

use super::hotkey_windows::Windows;
use super::slot_stats;
use crate::state::{CommandId, Server};

/// On average, one in this many requests is sampled.
const SAMPLE_RATIO: u64 = 64;
/// The number of keys that a sketch holds before it drops the half with the lowest weights.
const KEYS_MAX: usize = 1024;
/// The maximum number of bytes stored of each key.
const KEY_BYTES_MAX: usize = 128;
/// The length of a sampling period. INFO reports the hot keys of the current and the previous period.
const PERIOD_US: u64 = 30_000_000;
/// The number of keys that INFO reports.
const SHOWN: usize = 10;

/// A key and its cost in two metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HotKey {
    /// The first bytes of the key.
    pub key: Box<[u8]>,
    /// Its database.
    pub db: DbIndex,
    /// The key's cost: requests and bytes for INFO, or microseconds and bytes for a HOTKEYS session.
    pub weights: [u64; 2],
}

impl HotKey {
    /// Whether `key` may be only the beginning of the name.
    pub fn is_truncated(&self) -> bool {
        self.key.len() >= KEY_BYTES_MAX
    }
}

/// An approximate summary of the keys with the highest cost in a stream of requests.
#[derive(Debug, Default)]
pub struct Sketch {
    /// The tracked keys, indexed by hash.
    keys: BTreeMap<u64, HotKey>,
    totals: [u64; 2],
    /// The memory that `add` has allocated for `keys`.
    memory_bytes: usize,
}

impl Sketch {
    /// Adds a request's cost to the key with this hash.
    pub(crate) fn add(&mut self, hash: u64, db: DbIndex, key: &[u8], weights: [u64; 2]) {
        let hash = hash.wrapping_add(u64::from(db.0).wrapping_mul(0x9e37_79b9_7f4a_7c15));
        for (total, weight) in self.totals.iter_mut().zip(weights) {
            *total += weight;
        }
        if let Some(known) = self.keys.get_mut(&hash) {
            for (sum, weight) in known.weights.iter_mut().zip(weights) {
                *sum += weight;
            }
            return;
        }
        let ((), added_bytes) = alloc::measure(|| {
            if self.keys.len() >= KEYS_MAX {
                self.drop_colder_half();
            }
            self.keys.insert(hash, HotKey { key: key[..key.len().min(KEY_BYTES_MAX)].into(), db, weights });
        });
        self.memory_bytes = self.memory_bytes.saturating_add_signed(added_bytes as isize);
    }

    /// Drops the keys whose combined share of the two metrics is at most the median.
    #[cold]
    fn drop_colder_half(&mut self) {
        let scale = self.totals.map(|total| 1.0 / total.max(1) as f64);
        let score = |key: &HotKey| key.weights[0] as f64 * scale[0] + key.weights[1] as f64 * scale[1];
        let mut scores: Vec<f64> = self.keys.values().map(score).collect();
        let middle = scores.len() / 2;
        let median = *scores.select_nth_unstable_by(middle, f64::total_cmp).1;
        self.keys.retain(|_, key| score(key) > median);
    }

    /// The keys of both sketches, each once, with the sums of their weights.
    fn merged<'a>(&'a self, other: &'a Sketch) -> Vec<Weighted<'a>> {
        let mut merged = Vec::with_capacity(self.keys.len() + other.keys.len());
        let mut others = other.keys.iter().peekable();
        for (hash, key) in &self.keys {
            while let Some((_, earlier)) = others.next_if(|(other_hash, _)| *other_hash < hash) {
                merged.push(Weighted::of(earlier));
            }
            let more = others.next_if(|(other_hash, _)| *other_hash == hash).map_or([0; 2], |(_, same)| same.weights);
            merged.push(Weighted { key, weights: [key.weights[0] + more[0], key.weights[1] + more[1]] });
        }
        merged.extend(others.map(|(_, later)| Weighted::of(later)));
        merged
    }

    pub(super) fn memory_bytes(&self) -> usize {
        self.memory_bytes
    }

    /// The sum of one metric over all keys, including dropped keys.
    pub fn total(&self, measure: usize) -> u64 {
        self.totals[measure]
    }

    /// The top keys by one measure, in descending order.
    pub fn top(&self, measure: usize, count: usize) -> Vec<&HotKey> {
        let keys: Vec<Weighted<'_>> = self.keys.values().map(Weighted::of).collect();
        heaviest(&keys, measure, count).into_iter().map(|top| top.key).collect()
    }
}

/// A key with its cost in one sketch or in several.
#[derive(Clone, Copy)]
struct Weighted<'a> {
    key: &'a HotKey,
    weights: [u64; 2],
}

impl<'a> Weighted<'a> {
    fn of(key: &'a HotKey) -> Weighted<'a> {
        Weighted { key, weights: key.weights }
    }

    /// A heavier key has a lower rank.
    fn rank(&self, measure: usize) -> Reverse<[u64; 2]> {
        // Most commands take less than the clock's resolution of a microsecond, so the other metric breaks ties.
        Reverse([self.weights[measure], self.weights[1 - measure]])
    }
}

/// The top keys by one measure, in descending order. Most sampled keys tie, so names are compared only among the top.
fn heaviest<'a>(keys: &[Weighted<'a>], measure: usize, count: usize) -> Vec<Weighted<'a>> {
    let mut top: Vec<Weighted<'a>> = Vec::new();
    for key in keys {
        if top.len() < count || top.last().is_some_and(|last| key.rank(measure) < last.rank(measure)) {
            let index = top.partition_point(|known| known.rank(measure) <= key.rank(measure));
            top.insert(index, *key);
            top.truncate(count);
        }
    }
    top.sort_unstable_by_key(|top| (top.rank(measure), top.key.db, &top.key.key));
    top
}

/// The options of HOTKEYS START.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionOptions {
    /// Whether to track CPU time, and whether to track network bytes.
    pub cpu: bool,
    pub net: bool,
    /// The number of keys to report.
    pub count: usize,
    /// The session's duration, after which it stops automatically.
    pub duration_us: Option<u64>,
    /// One in this many requests is counted.
    pub sample_ratio: u64,
    /// The slots whose keys are counted; empty means all.
    pub slots: Vec<Slot>,
}

/// The cost of requests: microseconds and bytes.
type Cost = [u64; 2];

/// A HOTKEYS session, running or finished.
#[derive(Debug)]
pub struct Session {
    pub options: SessionOptions,
    pub started: Now,
    /// When the session ended.
    ended: Option<MonoTime>,
    /// The CPU time of this process at the start and at the end of the session, in milliseconds: user and system.
    pub cpu_ms: [[u64; 2]; 2],
    pub keys: Sketch,
    /// The cost of all requests with keys, of those for the selected slots, and of the sampled ones among these.
    pub all: Cost,
    pub selected: Cost,
    pub sampled: Cost,
    rng: Rng,
}

impl Session {
    /// When the session ended, if it has.
    pub fn end(&self, now: MonoTime) -> Option<MonoTime> {
        let due = self.options.duration_us.map(|us| MonoTime(self.started.mono.0 + us));
        self.ended.or(due.filter(|due| now >= *due))
    }

    /// Stops the session. False if it has already stopped.
    pub fn stop(&mut self, now: MonoTime) -> bool {
        let is_running = self.end(now).is_none();
        self.ended = self.end(now).or(Some(now));
        is_running
    }

    fn note(&mut self, pinned: PinnedDatabases, keys: &[(u64, DbIndex, &[u8])], cost: Cost) {
        let add = |sum: &mut Cost| {
            for (sum, more) in sum.iter_mut().zip(cost) {
                *sum += more;
            }
        };
        add(&mut self.all);
        let slots = &self.options.slots;
        let is_selected =
            |db: DbIndex, key| slots.is_empty() || slots.binary_search(&pinned.slot_in(db.0, key)).is_ok();
        if !keys.iter().any(|&(_, db, key)| is_selected(db, key)) {
            return;
        }
        add(&mut self.selected);
        if self.options.sample_ratio > 1 && self.rng.below(self.options.sample_ratio) != 0 {
            return;
        }
        add(&mut self.sampled);
        let share = cost.map(|cost| cost / keys.len() as u64);
        for (hash, db, key) in keys.iter().filter(|&&(_, db, key)| is_selected(db, key)) {
            self.keys.add(*hash, *db, key, share);
        }
    }
}

/// The state of hot key detection.
#[derive(Debug)]
pub struct HotKeys {
    /// Requests left until the next sample.
    left: u64,
    rng: Rng,
    /// Requests and bytes of this period and of the one before.
    periods: [Sketch; 2],
    period_began: MonoTime,
    /// When the first of the two periods began.
    shown_since: MonoTime,
    pub session: Option<Box<Session>>,
    pub windows: Windows,
}

impl HotKeys {
    /// Creates an empty tracker.
    pub(crate) fn new(seed: u64) -> HotKeys {
        HotKeys {
            left: 1,
            rng: Rng::new(seed),
            periods: Default::default(),
            period_began: MonoTime(0),
            shown_since: MonoTime(0),
            session: None,
            windows: Windows::default(),
        }
    }

    /// Counts a request. True if it is to be sampled.
    #[inline(always)]
    pub(crate) fn is_next(&mut self) -> bool {
        self.left = self.left.wrapping_sub(1);
        self.left == 0
    }

    /// Samples the next request, because the configuration or a session has changed.
    pub(crate) fn look_again(&mut self) {
        self.left = 1;
    }

    /// The memory of all sketches.
    #[inline]
    pub(crate) fn memory_bytes(&self) -> usize {
        let session_bytes = self.session.as_ref().map_or(0, |session| session.keys.memory_bytes);
        self.periods[0].memory_bytes + self.periods[1].memory_bytes + session_bytes + self.windows.memory_bytes()
    }

    fn rotate_periods(&mut self, now: MonoTime) {
        let age = now.since(self.period_began);
        if age < PERIOD_US {
            return;
        }
        let ended = std::mem::take(&mut self.periods[0]);
        let is_recent = age < 2 * PERIOD_US;
        self.periods[1] = if is_recent { ended } else { Sketch::default() };
        self.shown_since = if is_recent { self.period_began } else { now };
        self.period_began = now;
    }
}

/// Chooses the next request to sample. Returns whether a session is active.
pub(crate) fn pass(metrics: &mut Metrics, config: &Config, now: MonoTime) -> bool {
    let is_tracking = config.hotkeys_tracking || config.hotkeys_top_k > 0;
    let hotkeys = &mut metrics.hotkeys;
    let is_in_session = hotkeys.session.as_ref().is_some_and(|session| session.end(now).is_none());
    hotkeys.left = match (is_in_session, is_tracking) {
        (true, _) => 1,
        // Randomize the interval, because a fixed one would always sample the same part of a periodic load.
        (false, true) => 1 + hotkeys.rng.below(2 * sample_ratio(config) - 1),
        (false, false) => u64::MAX,
    };
    is_in_session
}

/// Outside a session, one in this many requests is sampled on average.
fn sample_ratio(config: &Config) -> u64 {
    if config.hotkeys_top_k == 0 {
        return SAMPLE_RATIO;
    }
    SAMPLE_RATIO.min(100 / config.hotkeys_sampling_percentage as u64)
}

/// Records a sampled request: it took `us` microseconds, and its reply has `reply_bytes`.
#[cold]
#[inline(never)]
pub(crate) fn note(server: &mut Server, id: CommandId, db: DbIndex, argv: &[&[u8]], us: u64, reply_bytes: u64) {
    let now = server.now.mono;
    let is_tracking = server.config.hotkeys_tracking;
    let is_in_session = pass(&mut server.metrics, &server.config, server.now.mono);
    // Health checks and memory analyses inspect keys with this command, and must not appear as load on those keys.
    if server.commands.entry(id).full_name == "memory|usage" {
        return;
    }
    let hotkeys = &mut server.metrics.hotkeys;
    // During a session every request is sampled, so its weight is one.
    let weight = if is_in_session { 1 } else { sample_ratio(&server.config) };
    let positions = server.commands.entry(id).info().find_keys(argv).unwrap_or_default();
    let bytes = slot_stats::request_bytes(argv) as u64 + reply_bytes;
    let hasher = server.keyspace.hash_seed();
    let keys = positions.iter().filter_map(|(at, _)| argv.get(*at).map(|key| (hasher.hash(key), db, *key)));
    if is_in_session {
        let keys: Vec<_> = keys.clone().collect();
        if let Some(session) = hotkeys.session.as_mut()
            && !keys.is_empty()
        {
            session.note(server.keyspace.pinned_databases(), &keys, [us, bytes]);
        }
    }
    if server.config.hotkeys_top_k > 0 && !server.commands.entry(id).full_name.starts_with("object|") {
        let window = hotkeys.windows.current(&server.config, &server.keyspace, now);
        for (hash, db, key) in keys.clone() {
            window.add(hash, db, key, [weight, 0]);
        }
    }
    if is_tracking {
        hotkeys.rotate_periods(now);
        let count = positions.len().max(1) as u64;
        for (hash, db, key) in keys {
            hotkeys.periods[0].add(hash, db, key, [weight, weight * bytes / count]);
        }
    }
}

/// Adds the cost of a reply that was serialized after its request. Such replies are rare, so INFO counts each of them.
pub(crate) fn note_sliced(
    keyspace: &Keyspace,
    metrics: &mut Metrics,
    config: &Config,
    now: MonoTime,
    db: DbIndex,
    key: &[u8],
    cost @ [_, bytes]: Cost,
) {
    let hash = keyspace.hash_seed().hash(key);
    let hotkeys = &mut metrics.hotkeys;
    if let Some(session) = hotkeys.session.as_mut().filter(|session| session.end(now).is_none()) {
        session.note(keyspace.pinned_databases(), &[(hash, db, key)], cost);
    }
    if config.hotkeys_tracking && bytes > 0 {
        hotkeys.rotate_periods(now);
        hotkeys.periods[0].add(hash, db, key, [0, bytes]);
    }
}

/// Begins a session.
pub fn start(metrics: &mut Metrics, host: &mut dyn Host, rng: &mut Rng, now: Now, options: SessionOptions) {
    let cpu = cpu_ms(host);
    metrics.hotkeys.session = Some(Box::new(Session {
        options,
        started: now,
        ended: None,
        cpu_ms: [cpu, cpu],
        keys: Sketch::default(),
        all: [0; 2],
        selected: [0; 2],
        sampled: [0; 2],
        rng: Rng::new(rng.next_u64()),
    }));
    metrics.hotkeys.look_again();
}

/// The CPU time of this process so far: user and system, in milliseconds.
pub fn cpu_ms(host: &mut dyn Host) -> [u64; 2] {
    let [sys, user, ..] = host.process_facts().cpu;
    [user, sys].map(|seconds| (seconds * 1000.0) as u64)
}

/// Writes the `hotkeys` section of INFO.
/// `may_see` decides whether a key's name is shown, from its database, that name, and whether it may be truncated.
pub(crate) fn write(
    metrics: &mut Metrics,
    config: &Config,
    now: MonoTime,
    may_see: impl Fn(DbIndex, &[u8], bool) -> bool,
    out: &mut String,
) {
    let is_tracking = config.hotkeys_tracking;
    let hotkeys = &mut metrics.hotkeys;
    hotkeys.rotate_periods(now);
    let [current, previous] = &hotkeys.periods;
    let all = if is_tracking { current.merged(previous) } else { Vec::new() };
    let seconds = if all.is_empty() { 0 } else { now.since(hotkeys.shown_since).div_ceil(1_000_000) };
    // Writing to a string cannot fail.
    let _ = write!(out, "hotkeys_tracking:{}\r\nhotkeys_seconds:{seconds}\r\n", u8::from(is_tracking));
    if let Some(session) = &hotkeys.session {
        let _ = write!(out, "hotkeys-tracking-active:{}\r\n", u8::from(session.end(now).is_none()));
    }
    for (name, measure) in [("requests", 0), ("bytes", 1)] {
        let total = current.total(measure) + previous.total(measure);
        for (index, Weighted { key, weights }) in heaviest(&all, measure, SHOWN).into_iter().enumerate() {
            let [requests, bytes] = weights;
            let percent = weights[measure] as f64 * 100.0 / total.max(1) as f64;
            let is_visible = may_see(key.db, &key.key, key.is_truncated());
            let _ = write!(
                out,
                "hotkey_by_{name}_{}:db={},requests={requests},bytes={bytes},percent={percent:.2},key={}\r\n",
                index + 1,
                key.db.0,
                attribute_value(if is_visible { &key.key } else { b"(redacted)" }),
            );
        }
    }
}

/// Quotes a name, and escapes the separators of INFO, because its parsers know no quotes.
fn attribute_value(name: &[u8]) -> String {
    quoted(name).replace(',', "\\x2c").replace('=', "\\x3d").replace('#', "\\x23")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::HashSeed;

    #[test]
    fn the_heaviest_keys_of_a_million_are_found() {
        let (mut rng, seed, mut sketch) = (Rng::new(5), HashSeed::new(5), Sketch::default());
        // The probability of key n is proportional to 1/n: half of all requests are for a thousandth of the keys.
        let all = 1_000_000f64;
        for _ in 0..40_000 {
            let rank = (all.ln() * rng.unit()).exp() as u64;
            let key = format!("key:{rank}");
            sketch.add(seed.hash(key.as_bytes()), DbIndex(0), key.as_bytes(), [1, 100]);
            assert!(sketch.keys.len() <= KEYS_MAX);
        }
        let top = sketch.top(0, 10);
        let ranks: Vec<u64> = top.iter().map(|key| String::from_utf8_lossy(&key.key)[4..].parse().unwrap()).collect();
        assert!(ranks.iter().all(|rank| *rank <= 12) && ranks[..3] == [1, 2, 3], "{ranks:?}");
    }

    #[test]
    fn two_periods_rank_like_one_sketch_of_all_their_requests() {
        let mut rng = Rng::new(7);
        let mut periods = [Sketch::default(), Sketch::default()];
        let mut whole = Sketch::default();
        for round in 0..600 {
            let number = rng.below(400);
            let weights = [1, rng.below(1 << 30)];
            for sketch in [&mut periods[round % 2], &mut whole] {
                sketch.add(number, DbIndex(0), number.to_string().as_bytes(), weights);
            }
        }
        let merged = periods[0].merged(&periods[1]);
        for (measure, count) in [(0, 0), (0, 10), (1, 10), (1, 1000)] {
            let mut expected: Vec<_> = whole.keys.values().map(|key| (key.weights, &key.key)).collect();
            expected.sort_by_key(|&(weights, name)| (Reverse((weights[measure], weights[1 - measure])), name));
            expected.truncate(count);
            let actual: Vec<_> =
                heaviest(&merged, measure, count).iter().map(|top| (top.weights, &top.key.key)).collect();
            assert_eq!(actual, expected);
        }
    }

    #[test]
    fn a_rarely_requested_large_key_ranks_first_by_bytes() {
        let (mut rng, seed, mut sketch) = (Rng::new(6), HashSeed::new(5), Sketch::default());
        for round in 0..50_000 {
            let (key, bytes) = match round % 500 {
                0 => ("large".to_owned(), 1_000_000),
                _ => (rng.below(100_000).to_string(), 50),
            };
            sketch.add(seed.hash(key.as_bytes()), DbIndex(0), key.as_bytes(), [1, bytes]);
        }
        let first = sketch.top(1, 1)[0];
        assert_eq!((&*first.key, first.weights), (&b"large"[..], [100, 100_000_000]));
    }
}
