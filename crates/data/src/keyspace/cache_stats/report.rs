//! The result of CACHE.STATS, for one node or merged from several.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::{Index, IndexMut};

use crate::config::PREFIXES_MAX;

use super::prefixes::AUTOMATIC_MAX;

/// A figure based on fewer samples than this is marked as uncertain. The web console has a copy of this constant.
pub(super) const SAMPLES_MIN: u64 = 30;

#[derive(Clone, Debug, Default)]
pub struct Report {
    /// The time that the counters cover.
    pub seconds: u64,
    /// The figures of each prefix. The empty prefix holds all other keys.
    pub rows: BTreeMap<Vec<u8>, Figures>,
    pub sizing: Option<Curve>,
}

/// The expected hit ratio as a function of the memory limit.
#[derive(Clone, Copy, Debug, Default)]
pub struct Curve {
    pub maxmemory: u64,
    /// The hit ratio for each multiple of `maxmemory` in `FACTORS`.
    pub hit_ratios: [f64; 4],
    /// The number of reads on which the ratios are based.
    pub reads: u64,
    pub is_reliable: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Figures([u64; Figure::ALL.len()]);

/// A weighted mean.
#[derive(Clone, Copy, Default)]
pub(super) struct Mean {
    sum: f64,
    weight: f64,
}

macro_rules! figures {
    ($($variant:ident $name:literal,)*) => {
        /// The figures of a report, which are defined in `docs/reference/monitoring-details.md`.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Figure { $($variant,)* }

        impl Figure {
            pub const ALL: &[Figure] = &[$(Figure::$variant,)*];

            pub fn name(self) -> &'static str {
                match self { $(Figure::$variant => $name,)* }
            }
        }
    };
}

figures! {
    Hits "hits",
    Misses "misses",
    MissesEvicted "misses_evicted",
    MissesExpired "misses_expired",
    MissesDeleted "misses_deleted",
    MissesNeverSeen "misses_never_seen",
    MissesUnknown "misses_unknown",
    Keys "keys",
    Memory "memory",
    InsertedKeys "inserted_keys",
    InsertedBytes "inserted_bytes",
    EvictedKeys "evicted_keys",
    EvictedIdleMs "evicted_idle_ms",
    SampledReads "sampled_reads",
    SampledMisses "sampled_misses",
    SampledKeys "sampled_keys",
    SampledEvictions "sampled_evictions",
}

impl Figure {
    pub const CAUSES: [Figure; 5] = [
        Figure::MissesEvicted,
        Figure::MissesExpired,
        Figure::MissesDeleted,
        Figure::MissesNeverSeen,
        Figure::MissesUnknown,
    ];
}

impl Report {
    /// Combines the reports of shards. Their curves are weighted by their recent rates of reads, or equally if all
    /// are idle.
    pub fn merge(reports: &[Report]) -> Report {
        let mut merged = Report::default();
        let mut sum = Curve { is_reliable: true, ..Curve::default() };
        let mut total_rate = 0.0_f64;
        for report in reports {
            merged.seconds = merged.seconds.max(report.seconds);
            for (name, figures) in &report.rows {
                merged.rows.entry(name.clone()).or_default().merge(figures);
            }
            let Some(curve) = report.sizing else { continue };
            let reads = report.total().reads();
            sum.reads = sum.reads.saturating_add(curve.reads);
            let rate = if curve.reads == 0 { 0.0 } else { (reads as f64 + 1.0) / report.seconds.max(1) as f64 };
            sum.maxmemory = sum.maxmemory.saturating_add(curve.maxmemory);
            for (sum, ratio) in sum.hit_ratios.iter_mut().zip(curve.hit_ratios) {
                *sum += ratio * rate;
            }
            sum.is_reliable &= curve.is_reliable || (reads == 0 && curve.reads == 0);
            total_rate += rate;
        }
        sum.hit_ratios = sum.hit_ratios.map(|ratio| ratio / total_rate.max(f64::MIN_POSITIVE));
        sum.is_reliable &= sum.reads > 0;
        merged.sizing = reports.iter().all(|report| report.sizing.is_some()).then_some(sum);
        merged
    }

    pub fn total(&self) -> Figures {
        let mut total = Figures::default();
        for figures in self.rows.values() {
            total.merge(figures);
        }
        total
    }

    /// Merges the prefixes that `is_named` rejects into the row for all other keys.
    pub fn retain(&mut self, is_named: impl Fn(&[u8]) -> bool) {
        let mut other: Option<Figures> = None;
        for (_, figures) in self.rows.extract_if(.., |name, _| name.is_empty() || !is_named(name)) {
            other.get_or_insert_default().merge(&figures);
        }
        self.rows.extend(other.map(|figures| (Vec::new(), figures)));
    }

    /// Returns a bounded number of prefixes, in descending order of their share of the traffic and the memory. All
    /// other keys are merged into a last row without a name.
    pub fn ranking(&self) -> Vec<(Option<&[u8]>, Figures)> {
        let total = self.total();
        let importance = |figures: &Figures| {
            let measures = [Figure::Hits, Figure::Misses, Figure::InsertedBytes, Figure::Memory].into_iter();
            measures.map(|figure| (1e9 * figures[figure] as f64 / total[figure].max(1) as f64) as u64).sum::<u64>()
        };
        let mut named: Vec<_> = self.rows.iter().filter(|(name, _)| !name.is_empty()).collect();
        named.sort_by_cached_key(|(_, figures)| Reverse(importance(figures)));
        let mut other = self.rows.get(&b""[..]).copied();
        for (_, figures) in named.split_off(named.len().min(PREFIXES_MAX + AUTOMATIC_MAX)) {
            other.get_or_insert_default().merge(figures);
        }
        let named = named.into_iter().map(|(name, figures)| (Some(name.as_slice()), *figures));
        named.chain(other.map(|figures| (None, figures))).collect()
    }
}

impl Figures {
    pub fn reads(&self) -> u64 {
        self[Figure::Hits].saturating_add(self[Figure::Misses])
    }

    /// For each group of figures, returns its name and whether it is extrapolated from too few samples. `total` holds
    /// the figures of all prefixes together. If `total` is itself extrapolated, even a zero is uncertain.
    pub fn uncertainty(&self, total: &Figures) -> [(&'static str, bool); 4] {
        let groups = [
            ("reads", Figure::SampledReads, total[Figure::SampledReads] < total.reads()),
            ("causes", Figure::SampledMisses, self[Figure::SampledMisses] < self[Figure::Misses]),
            ("memory", Figure::SampledKeys, total[Figure::SampledKeys] != total[Figure::Keys]),
            ("evictions", Figure::SampledEvictions, self[Figure::SampledEvictions] < self[Figure::EvictedKeys]),
        ];
        groups.map(|(name, samples, is_sampled)| (name, is_sampled && self[samples] < SAMPLES_MIN))
    }

    /// The names of the uncertain groups.
    pub fn uncertain(&self, total: &Figures) -> Vec<&'static str> {
        self.uncertainty(total).into_iter().filter(|(_, is_uncertain)| *is_uncertain).map(|(name, _)| name).collect()
    }

    pub(super) fn add_counts(&mut self, other: &Figures) {
        for (sum, count) in self.0.iter_mut().zip(other.0) {
            *sum = sum.saturating_add(count);
        }
    }

    fn merge(&mut self, other: &Figures) {
        let [mut idle_ms, other_idle_ms] = [&*self, other].map(|of| {
            Mean::of(
                of[Figure::EvictedIdleMs],
                if of[Figure::SampledEvictions] > 0 { of[Figure::EvictedKeys].max(1) } else { 0 },
            )
        });
        idle_ms.add(other_idle_ms);
        self.add_counts(other);
        self[Figure::EvictedIdleMs] = idle_ms.value();
    }
}

impl Mean {
    pub(super) fn of(value: u64, weight: u64) -> Mean {
        Mean { sum: value as f64 * weight as f64, weight: weight as f64 }
    }

    pub(super) fn add(&mut self, other: Mean) {
        self.sum += other.sum;
        self.weight += other.weight;
    }

    pub(super) fn value(self) -> u64 {
        (self.sum / self.weight.max(1.0)) as u64
    }
}

impl Index<Figure> for Figures {
    type Output = u64;

    fn index(&self, figure: Figure) -> &u64 {
        &self.0[figure as usize]
    }
}

impl IndexMut<Figure> for Figures {
    fn index_mut(&mut self, figure: Figure) -> &mut u64 {
        &mut self.0[figure as usize]
    }
}
