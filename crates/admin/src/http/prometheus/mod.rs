//! Metrics in Prometheus's text format. The main thread copies INFO and a few counters into a `Snapshot`; the HTTP thread
//! converts it. `redis_*` metrics have the names and labels of redis_exporter, and `russet_*` ones have no equivalent
//! there. Deliberately absent: anything that names a key, a channel or a client.

mod cache_stats;
mod table;

use std::collections::BTreeMap;
use std::fmt::Write;

use russet_data::keyspace::cache_stats::{Figures, Report, metrics};

use super::state::State;
use crate::base::MonoTime;
use crate::state::Server;
use crate::state::metrics::field_text::fields;
use crate::state::metrics::{Histogram, info};
use table::{Kind, LISTS, SCALARS};

pub(super) const MEDIA_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

const SECTIONS: [&str; 16] = [
    "server",
    "tls",
    "clients",
    "memory",
    "persistence",
    "threads",
    "stats",
    "replication",
    "cpu",
    "commandstats",
    "errorstats",
    "latencystats",
    "cluster",
    "sentinel",
    "keyspace",
    "proxy",
];
/// Histograms have a bucket for each power of two from 1 us to about 1 s. All series have the same buckets, so they can
/// be summed.
const BUCKETS: u32 = 21;
/// Databases with an index below this are reported even when they are empty.
const DATABASES_LISTED: usize = 16;

pub(super) struct Snapshot {
    pub(super) taken: MonoTime,
    /// `name:value` lines.
    text: String,
    histograms: Vec<(String, Histogram)>,
    cache_stats: Option<(Report, Vec<Figures>)>,
}

impl Snapshot {
    pub(super) fn take(server: &mut Server) -> Snapshot {
        let mut text = info::text(server, &SECTIONS.map(str::as_bytes));
        if let Some(cluster) = &server.cluster {
            text += &cluster.info_text();
            text += &server.slot_moves.info_text();
            // A replica that is never promoted does not make its zone a possible place for masters.
            let is_voter = cluster.nodes().myself().is_voter();
            if !server.config.availability_zone.is_empty() && (is_voter || !server.config.cluster_replica_no_failover) {
                fields! { text; "zone_masters": u8::from(is_voter); }
            }
            for result in ["success", "failed", "cancelled"] {
                let count = server.slot_moves.ended_exports.get(result).unwrap_or(&0);
                let _ = writeln!(text, "exports_{result}:count={count}");
            }
        }
        for (cause, stall) in &server.stats.stalls.by_cause {
            let _ = writeln!(
                text,
                "stall_{cause}:count={},usec={},worst_usec={}",
                stall.count, stall.total_us, stall.worst_us
            );
        }
        for (event, series) in &server.metrics.latency.events {
            if let Some(spike) = series.spikes.last() {
                let _ = writeln!(text, "spike_{event}:at={},ms={}", spike.at, spike.ms);
            }
        }
        let slowlog = &server.metrics.commandlog.slow;
        fields! { text;
            "up": 1;
            "start_time": (server.now.unix_us - server.now.mono.since(server.identity.started) as i64) / 1_000_000;
            "io_threads": server.stats.io_threads.len() + 1;
            "slowlog_length": slowlog.iter().len();
            "slowlog_last_id": slowlog.iter().next().map_or(0, |entry| entry.id);
            "slowlog_last_usec": slowlog.iter().next().map_or(0, |entry| entry.value);
        }
        let histograms = server.commands.iter().filter_map(|(_, entry)| {
            let histogram = entry.stats.histogram.as_deref()?;
            Some((entry.full_name.clone(), histogram.clone()))
        });
        let cache_stats = if server.sentinel.is_some() { None } else { metrics(&mut server.keyspace) };
        Snapshot { taken: server.now.mono, text, histograms: histograms.collect(), cache_stats }
    }
}

pub(super) fn render(state: &State) -> String {
    let mut live = String::new();
    fields! { live;
        "blocked_usec": state.blocked_for().as_micros();
        "ready": u8::from(state.unready_cause.is_none());
        "failovers": state.timeline.failovers;
    }
    if state.mode != "sentinel" {
        for db in 0..state.databases.min(DATABASES_LISTED) {
            let _ = writeln!(live, "db{db}:keys=0,expires=0");
        }
    }
    let mut info = Info(BTreeMap::new());
    info.0.extend(live.lines().chain(state.snapshot.text.lines()).filter_map(|line| line.split_once(':')));
    let mut out = Exposition::default();
    write_tables(&mut out, &info);
    write_instance(&mut out, &info);
    write_replication(&mut out, &info);
    write_latency(&mut out, &info, &state.snapshot.histograms);
    if let Some((report, lifetime)) = &state.snapshot.cache_stats {
        cache_stats::write(&mut out, report, lifetime);
    }
    out.text
}

fn write_tables(out: &mut Exposition, info: &Info<'_>) {
    for metric in SCALARS {
        out.family(metric.name, metric.kind, metric.help);
        out.sample("", &[], metric.value(info.text(metric.field)));
    }
    for list in LISTS {
        for metric in list.metrics {
            out.family(metric.name, metric.kind, metric.help);
            for (name, line) in info.with_prefix(list.prefix) {
                let labels: Vec<_> =
                    list.labels.iter().map(|(label, source)| (*label, source.read(list, name, line))).collect();
                out.sample("", &labels, metric.value(attribute(line, metric.field)));
            }
        }
    }
}

fn write_instance(out: &mut Exposition, info: &Info<'_>) {
    let labels = [
        "role",
        "redis_version",
        "russet_version",
        "redis_build_id",
        "redis_mode",
        "os",
        "maxmemory_policy",
        "tcp_port",
        "run_id",
        "process_id",
    ];
    out.family("redis_instance_info", Kind::Gauge, "The node's role and version, as labels.");
    out.sample("", &labels.map(|name| (name, info.text(name))), Some(1.0));
    out.family("russet_zone_masters", Kind::Gauge, "1 for a master with slots, and 0 for a node that may become one.");
    out.sample("", &[("availability_zone", info.text("availability_zone"))], number(info.text("zone_masters")));
    out.family("russet_tls_certificate_expiry_seconds", Kind::Gauge, "Time until a certificate expires.");
    for name in
        ["server", "client", "ca"].into_iter().filter(|name| info.text(&format!("tls_{name}_cert_serial")) != "none")
    {
        out.sample("", &[("certificate", name)], number(info.text(&format!("tls_{name}_cert_expires_in_seconds"))));
    }
}

fn write_replication(out: &mut Exposition, info: &Info<'_>) {
    let master = ["master_host", "master_port"].map(|name| (name, info.text(name)));
    for metric in table::OF_REPLICAS {
        out.family(metric.name, metric.kind, metric.help);
        out.sample("", &master, metric.value(info.text(metric.field)));
    }
    out.family("redis_slave_info", Kind::Gauge, "A replica's master, as labels.");
    out.sample(
        "",
        &[master[0], master[1], ("read_only", info.text("slave_read_only"))],
        (info.text("role") == "slave").then_some(1.0),
    );
    out.family("russet_replica_lag_bytes", Kind::Gauge, "Bytes that an online replica has not acknowledged.");
    for (_, line) in info.with_prefix("slave").filter(|(_, line)| attribute(line, "state") == "online") {
        let offsets = number(info.text("master_repl_offset")).zip(number(attribute(line, "offset")));
        let labels = [("slave_ip", attribute(line, "ip")), ("slave_port", attribute(line, "port"))];
        out.sample("", &labels, offsets.map(|(sent, acknowledged)| (sent - acknowledged).max(0.0)));
    }
}

fn write_latency(out: &mut Exposition, info: &Info<'_>, histograms: &[(String, Histogram)]) {
    let totals = |out: &mut Exposition, command: &str, histogram: &Histogram| {
        out.sample("_sum", &[("cmd", command)], number(attribute(info.text(&format!("cmdstat_{command}")), "usec")));
        out.sample("_count", &[("cmd", command)], Some(histogram.count() as f64));
    };
    out.family("redis_commands_latencies_usec", Kind::Histogram, "Execution time of commands.");
    for (command, histogram) in histograms {
        let cumulative = histogram.cumulative_us();
        for bound in (0..BUCKETS).map(|power| 1 << power) {
            let count = cumulative.iter().rfind(|(limit, _)| *limit <= bound).map_or(0, |(_, count)| *count);
            out.sample("_bucket", &[("cmd", command), ("le", &bound.to_string())], Some(count as f64));
        }
        out.sample("_bucket", &[("cmd", command), ("le", "+Inf")], Some(histogram.count() as f64));
        totals(out, command, histogram);
    }
    out.family("redis_latency_percentiles_usec", Kind::Summary, "Execution time of commands since the last reset.");
    for (command, histogram) in histograms {
        let percentiles = info.text(&format!("latency_percentiles_usec_{command}")).split(',');
        for (percent, us) in percentiles.filter_map(|pair| pair.strip_prefix('p')?.split_once('=')) {
            out.sample("", &[("cmd", command), ("quantile", percent)], number(us));
        }
        totals(out, command, histogram);
    }
}

struct Info<'a>(BTreeMap<&'a str, &'a str>);

impl<'a> Info<'a> {
    fn text(&self, name: &str) -> &'a str {
        self.0.get(name).copied().unwrap_or_default()
    }

    fn with_prefix(&self, prefix: &'a str) -> impl Iterator<Item = (&'a str, &'a str)> {
        self.0
            .range(prefix..)
            .map(|(name, value)| (*name, *value))
            .take_while(move |(name, _)| name.starts_with(prefix))
    }
}

/// A value in a line such as `keys=1,expires=0`; empty if it is missing.
pub(super) fn attribute<'a>(line: &'a str, name: &str) -> &'a str {
    line.split(',').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('=')).unwrap_or_default()
}

fn number(text: &str) -> Option<f64> {
    match text {
        "ok" | "up" | "yes" => Some(1.0),
        "err" | "fail" | "down" | "sdown" | "odown" | "no" => Some(0.0),
        _ => text.parse().ok(),
    }
}

#[derive(Default)]
struct Exposition {
    text: String,
    name: &'static str,
    /// The family's type and help text. They are written before its first sample, so that a family without samples is
    /// omitted.
    header: Option<(Kind, &'static str)>,
    /// How often each series of the current metric family has been written, keyed by the series' name and labels.
    series: BTreeMap<String, usize>,
}

impl Exposition {
    fn family(&mut self, name: &'static str, kind: Kind, help: &'static str) {
        self.name = name;
        self.header = Some((kind, help));
        self.series.clear();
    }

    fn sample(&mut self, suffix: &str, labels: &[(&str, &str)], value: Option<f64>) {
        let (Exposition { text, name, header, series }, Some(value)) = (self, value) else { return };
        if let Some((kind, help)) = header.take() {
            let _ = writeln!(text, "# HELP {name} {help}\n# TYPE {name} {}", kind.name());
        }
        let start = text.len();
        text.extend([*name, suffix]);
        for (index, (label, content)) in labels.iter().enumerate() {
            text.extend([if index == 0 { "{" } else { "," }, label, "=\""]);
            for character in content.chars() {
                match character {
                    '"' | '\\' => text.extend(['\\', character]),
                    _ if character.is_control() => text.push(char::REPLACEMENT_CHARACTER),
                    _ => text.push(character),
                }
            }
            text.push('"');
        }
        // Repeats are counted because Prometheus drops a duplicate series, such as that of a second replica at the same
        // address.
        let repeats = *series.entry(text[start..].to_owned()).and_modify(|count| *count += 1).or_default();
        if repeats > 0 {
            let _ = write!(text, ",duplicate=\"{repeats}\"");
        }
        let _ = writeln!(text, "{} {value}", if labels.is_empty() { "" } else { "}" });
    }
}
