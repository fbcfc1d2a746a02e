//! Recent load history for the console's charts: five minutes at one-second resolution, and one hour at ten-second
//! resolution. Other nodes read it with INFO. Recording starts when `http-port` is set, or when INFO first requests the
//! history.

use std::collections::VecDeque;

use super::latency::Histogram;
use crate::base::MonoTime;
use crate::spec::{CommandInfo, Flags, Group};
use crate::state::{KeyPlace, Server};

/// The columns of a sample. Those from `requests` to `cpu_usec` count the events in the `elapsed_ms` milliseconds
/// before `unix_ms`.
const COLUMNS: [&str; 23] = [
    "unix_ms",
    "elapsed_ms",
    "requests",
    "hits",
    "misses",
    "evicted",
    "expired",
    "errors",
    "reads",
    "writes",
    "scripts",
    "input_bytes",
    "output_bytes",
    "cpu_usec",
    "used_memory",
    "maxmemory",
    "clients",
    "p50_ns",
    "p99_ns",
    "is_master",
    "shards",
    "data_memory",
    "queue_delay_usec",
];

const COUNTERS: usize = 12;

pub(crate) struct History {
    minutes: Series,
    hour: Series,
}

struct Series {
    step_us: u64,
    samples_max: usize,
    samples: VecDeque<[u64; COLUMNS.len()]>,
    previous: Totals,
    /// The longest queueing delay since the previous sample.
    queue_delay_us_max: u64,
}

#[derive(Clone)]
struct Totals {
    at: MonoTime,
    counters: [u64; COUNTERS],
    latency: Histogram,
}

pub fn cron(server: &mut Server) {
    let is_due = |history: &History| history.minutes.is_due(server.now.mono);
    if !server.metrics.history.as_deref().map_or(server.config.http_port != 0, is_due) {
        return;
    }
    let totals = Totals::of(server);
    let mut history = server.metrics.history.take().unwrap_or_else(|| History::new(server));
    let queue_delay_us = server.overload.detector.recent_delay_us();
    for series in [&mut history.minutes, &mut history.hour] {
        series.queue_delay_us_max = series.queue_delay_us_max.max(queue_delay_us);
        if series.is_due(totals.at) {
            series.record(server, &totals);
        }
    }
    server.metrics.history = Some(history);
}

pub(super) fn write_minutes(history: &History, out: &mut String) {
    history.minutes.write(out);
}

pub(super) fn write_hour(history: &History, out: &mut String) {
    history.hour.write(out);
}

impl History {
    pub(super) fn new(server: &mut Server) -> Box<History> {
        let totals = Totals::of(server);
        let series = |step_us, samples_max| Series {
            step_us,
            samples_max,
            samples: VecDeque::with_capacity(samples_max),
            previous: totals.clone(),
            queue_delay_us_max: 0,
        };
        Box::new(History { minutes: series(1_000_000, 300), hour: series(10_000_000, 360) })
    }
}

impl Series {
    fn is_due(&self, now: MonoTime) -> bool {
        now.0 / self.step_us != self.previous.at.0 / self.step_us
    }

    fn record(&mut self, server: &Server, totals: &Totals) {
        let previous = std::mem::replace(&mut self.previous, totals.clone());
        // A counter that has decreased was reset by CONFIG RESETSTAT, so its whole value counts.
        let counts: [u64; COUNTERS] = std::array::from_fn(|index| {
            totals.counters[index].checked_sub(previous.counters[index]).unwrap_or(totals.counters[index])
        });
        let latency = totals.latency.since(&previous.latency);
        if self.samples.len() == self.samples_max {
            self.samples.pop_front();
        }
        let times = [server.now.unix().0 as u64, totals.at.since(previous.at).div_ceil(1000)];
        let gauges = [
            server.used_memory() as u64,
            server.config.maxmemory,
            server.clients.len() as u64,
            latency.percentile_ns(50.0),
            latency.percentile_ns(99.0),
            u64::from(!server.is_replica()),
            server.cluster.as_ref().map_or(1, |cluster| cluster.nodes().size() as u64),
            server.memory_usage().data as u64,
            std::mem::take(&mut self.queue_delay_us_max),
        ];
        let mut values = times.into_iter().chain(counts).chain(gauges);
        self.samples.push_back(std::array::from_fn(|_| values.next().unwrap_or(0)));
    }

    /// One line per column, with the oldest value first.
    fn write(&self, out: &mut String) {
        let mut digits = itoa::Buffer::new();
        for (column, name) in COLUMNS.into_iter().enumerate() {
            out.extend(["history_", name, ":"]);
            for (index, sample) in self.samples.iter().enumerate() {
                out.extend([if index == 0 { "" } else { " " }, digits.format(sample[column])]);
            }
            out.push_str("\r\n");
        }
    }
}

impl Totals {
    fn of(server: &mut Server) -> Totals {
        let [system, user, ..] = server.host.process_facts().cpu;
        let calls = |is_counted: fn(&CommandInfo) -> bool| {
            let counted = server.commands.iter().filter(|(_, entry)| is_counted(entry.info()));
            counted.map(|(_, entry)| entry.stats.calls).sum()
        };
        let mut latency = Histogram::default();
        let keys = &server.keyspace.stats;
        // Only commands with keys are included. On a quiet server, the console's own requests would otherwise dominate
        // the percentiles.
        let with_keys = server.commands.iter().filter(|(_, entry)| entry.key_place != KeyPlace::Nowhere);
        for histogram in with_keys.filter_map(|(_, entry)| entry.stats.histogram.as_deref()) {
            latency.merge(histogram);
        }
        let counters = [
            server.stats.total_commands_processed,
            keys.keyspace_hits,
            keys.keyspace_misses,
            keys.evicted_keys,
            keys.expired_keys,
            server.stats.total_error_replies,
            calls(|info| info.group != Group::Scripting && info.flags.has(Flags::READONLY)),
            calls(|info| info.group != Group::Scripting && info.flags.has(Flags::WRITE)),
            calls(|info| info.group == Group::Scripting && !info.keys.is_empty()),
            server.stats.total_net_input_bytes,
            server.stats.total_net_output_bytes,
            ((system + user) * 1e6) as u64,
        ];
        Totals { at: server.now.mono, counters, latency }
    }
}
