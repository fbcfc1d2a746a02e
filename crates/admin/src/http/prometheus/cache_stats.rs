//! The metrics of CACHE.STATS. The metrics name only the key prefixes that the operator has configured.

use russet_data::keyspace::FACTORS;
use russet_data::keyspace::cache_stats::{Figure, Figures, Report};

use super::Exposition;
use super::table::Kind::{self, Counter, Gauge};

const BY_PREFIX: [(&str, Kind, Figure, &str); 6] = [
    ("russet_prefix_hits_total", Counter, Figure::Hits, "Estimated lookups that found their key."),
    ("russet_prefix_misses_total", Counter, Figure::Misses, "Estimated lookups of missing keys."),
    ("russet_prefix_inserted_keys_total", Counter, Figure::InsertedKeys, "Estimated keys that clients created."),
    ("russet_prefix_evicted_keys_total", Counter, Figure::EvictedKeys, "Estimated evictions."),
    ("russet_prefix_keys", Gauge, Figure::Keys, "Estimated number of keys."),
    ("russet_prefix_memory_bytes", Gauge, Figure::Memory, "Estimated memory of keys and values."),
];

pub(super) fn write(out: &mut Exposition, report: &Report, lifetime: &[Figures]) {
    let total = report.total();
    let named = report.rows.iter().filter(|(prefix, _)| !prefix.is_empty());
    let rows: Vec<_> = named.map(|(prefix, figures)| (String::from_utf8_lossy(prefix), figures)).collect();
    for (name, kind, figure, help) in BY_PREFIX {
        out.family(name, kind, help);
        for ((prefix, recent), lifetime) in rows.iter().zip(lifetime) {
            let value = if matches!(kind, Counter) { lifetime[figure] } else { recent[figure] };
            out.sample("", &[("prefix", prefix)], Some(value as f64));
        }
    }
    out.family("russet_prefix_evicted_idle_seconds", Gauge, "Mean idle time of recently evicted keys.");
    for (prefix, figures) in rows.iter().filter(|(_, figures)| figures[Figure::SampledEvictions] > 0) {
        out.sample("", &[("prefix", prefix)], Some(figures[Figure::EvictedIdleMs] as f64 / 1000.0));
    }
    out.family("russet_prefix_uncertain", Gauge, "1 if a group of a prefix's recent figures rests on few samples.");
    for (prefix, figures) in &rows {
        for (group, is_uncertain) in figures.uncertainty(&total) {
            out.sample("", &[("prefix", prefix), ("figures", group)], Some(is_uncertain.into()));
        }
    }
    let write_causes = |out: &mut Exposition, labels: &[(&str, &str)], figures: &Figures| {
        for cause in Figure::CAUSES {
            let labels = [labels, &[("cause", cause.name().trim_start_matches("misses_"))]].concat();
            out.sample("", &labels, Some(figures[cause] as f64 / report.seconds as f64));
        }
    };
    out.family("russet_prefix_misses_per_second", Gauge, "Recent misses of a prefix, by cause.");
    for (prefix, figures) in &rows {
        write_causes(out, &[("prefix", prefix)], figures);
    }
    out.family("russet_misses_per_second", Gauge, "Recent misses, by cause.");
    write_causes(out, &[], &total);

    let Some(curve) = report.sizing else { return };
    out.family("russet_sizing_reliable", Gauge, "0 while the sizing advice has too little evidence.");
    out.sample("", &[], Some(curve.is_reliable.into()));
    out.family("russet_sizing_hit_ratio", Gauge, "Expected hit ratio at a multiple of maxmemory.");
    for (factor, ratio) in FACTORS.into_iter().zip(curve.hit_ratios) {
        out.sample("", &[("memory_factor", &factor.to_string())], curve.is_reliable.then_some(ratio));
    }
}
