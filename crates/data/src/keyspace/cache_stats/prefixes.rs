//! The counters of a bounded number of key prefixes, one row each. The first row counts the keys that belong to no
//! other row, and the configured prefixes follow. Automatically detected prefixes compete for the remaining rows, as in
//! the frequent-items algorithm of Misra and Gries.

use std::collections::BTreeMap;

use super::KeyId;
use super::groups::{Groups, Shape, starts_with};
use super::report::{Figure, Figures, Mean, SAMPLES_MIN};
use crate::keyspace::footprint;

pub(super) const AUTOMATIC_MAX: usize = 64;
const OLDER_PERIODS_MAX: u64 = 15;
const OTHER: usize = 0;

pub(super) struct Prefixes {
    rows: Vec<Row>,
    first_automatic: usize,
    /// The index of the automatic row that the most recent new prefix tried to replace.
    hand: usize,
    periods: u64,
    groups: Groups,
}

struct Row {
    name: Shape,
    fingerprint: u64,
    /// The row's recent event count, minus the events of the prefixes that have tried to replace it.
    score: u32,
    current: Period,
    previous: Period,
    /// The counts of earlier periods. They supply the miss causes when a large keyspace yields few samples.
    older: Period,
    lifetime: Figures,
}

#[derive(Clone, Copy, Default)]
struct Period {
    /// The raw counts. The miss causes are sampled, and are not yet scaled to add up to the misses.
    counts: Figures,
    /// A hash bitmap of the missed keys whose cause was counted. Its set bits are a lower bound on the number of
    /// distinct keys.
    missed_keys: u64,
    idle_ms: Mean,
    inserted_size: Mean,
}

impl Prefixes {
    pub(super) fn new(configured: &[&[u8]]) -> Prefixes {
        let rows: Vec<Row> = [&b""[..]].iter().chain(configured).map(|name| Row::new(name)).collect();
        Prefixes { first_automatic: rows.len(), rows, hand: 0, periods: 0, groups: Groups::new() }
    }

    pub(super) fn configured(&self) -> impl Iterator<Item = &[u8]> {
        self.rows[OTHER + 1..self.first_automatic].iter().map(Row::name)
    }

    /// The name of a key's row: the longest configured prefix, or else the longest group that many keys share, or else
    /// the part up to the first colon. Empty if there is no colon either.
    pub(super) fn prefix_of(&self, key: &[u8]) -> Shape {
        let shape = Shape::of(key);
        let configured = self.configured().filter(|name| starts_with(key, name)).max_by_key(|name| name.len());
        let group = || self.group_of(&shape).or_else(|| self.group_of(&shape.with_leading_id()?));
        configured.map(Shape::literal).or_else(group).unwrap_or_else(|| Shape::literal(shape.first_part()))
    }

    /// A group stays one while it has a row, so that its events are not split between two rows.
    fn group_of(&self, shape: &Shape) -> Option<Shape> {
        let is_group = |name: &&[u8]| self.groups.is_shared(name) || self.find(name).is_some();
        shape.candidates().find(is_group).map(Shape::literal)
    }

    /// Lets a sampled key contribute to the groups.
    pub(super) fn observe(&mut self, key: &[u8]) {
        let shape = Shape::of(key);
        self.groups.observe(&shape, key);
        if !shape.candidates().any(|name| self.groups.is_shared(name)) {
            shape.with_leading_id().inspect(|shape| self.groups.observe(shape, key));
        }
    }

    /// Returns the index of the row in which to count `events` events of `key`.
    pub(super) fn row_of(&mut self, key: &[u8], events: u32) -> usize {
        self.observe(key);
        let name = self.prefix_of(key);
        let index = self.find(name.as_bytes()).unwrap_or_else(|| self.admit(name.as_bytes(), events));
        self.rows[index].score = self.rows[index].score.saturating_add(events);
        index
    }

    fn find(&self, name: &[u8]) -> Option<usize> {
        let fingerprint = xxhash_rust::xxh3::xxh3_64(name);
        self.rows.iter().position(|row| row.fingerprint == fingerprint && row.name() == name)
    }

    fn admit(&mut self, name: &[u8], events: u32) -> usize {
        if self.rows.len() < self.first_automatic + AUTOMATIC_MAX {
            self.rows.push(Row::new(name));
            return self.rows.len() - 1;
        }
        self.hand = (self.hand + 1) % AUTOMATIC_MAX;
        let index = self.first_automatic + self.hand;
        if let Some(score) = self.rows[index].score.checked_sub(events) {
            self.rows[index].score = score;
            return OTHER;
        }
        let replaced = std::mem::replace(&mut self.rows[index], Row::new(name));
        self.rows[OTHER].current.add(&replaced.current);
        self.rows[OTHER].previous.add(&replaced.previous);
        index
    }

    pub(super) fn add(&mut self, row: usize, figure: Figure, count: u64) {
        let row = &mut self.rows[row];
        row.current.counts[figure] = row.current.counts[figure].saturating_add(count);
        row.lifetime[figure] = row.lifetime[figure].saturating_add(count);
    }

    pub(super) fn note_missed_key(&mut self, row: usize, id: KeyId) {
        self.rows[row].current.missed_keys |= 1 << (id.0 % 64);
    }

    pub(super) fn note_idle_time(&mut self, row: usize, idle_ms: u64, events: u32) {
        self.rows[row].current.idle_ms.add(Mean::of(idle_ms, events.into()));
        self.add(row, Figure::SampledEvictions, 1);
    }

    pub(super) fn note_inserted_size(&mut self, row: usize, bytes: usize, events: u32) {
        self.rows[row].current.inserted_size.add(Mean::of(bytes as u64, events.into()));
    }

    pub(super) fn end_period(&mut self) {
        self.periods += 1;
        for row in &mut self.rows {
            if self.periods.is_multiple_of(OLDER_PERIODS_MAX) || row.previous.missed_key_count() >= SAMPLES_MIN {
                row.older = Period::default();
            }
            row.older.add(&row.previous);
            row.previous = std::mem::take(&mut row.current);
            row.score /= 8;
        }
    }

    pub(super) fn reset(&mut self) {
        self.rows.truncate(self.first_automatic);
        for row in &mut self.rows {
            *row = Row::new(row.name());
        }
    }

    /// The figures of the configured prefixes, and of the automatically detected prefixes that have recent events.
    pub(super) fn figures(&self) -> BTreeMap<Vec<u8>, Figures> {
        let rows = self.rows.iter().enumerate().filter_map(|(index, row)| {
            let mut window = row.current;
            window.add(&row.previous);
            let is_listed = window.counts != Figures::default() || (OTHER + 1..self.first_automatic).contains(&index);
            is_listed.then(|| (row.name().to_vec(), window.figures(&row.older)))
        });
        rows.collect()
    }

    pub(super) fn lifetime_counts(&self) -> Vec<Figures> {
        self.rows[OTHER + 1..self.first_automatic].iter().map(|row| row.lifetime).collect()
    }

    pub(super) fn memory_bytes(&self) -> usize {
        footprint::of_vec(&self.rows)
    }
}

impl Row {
    fn new(prefix: &[u8]) -> Row {
        let (current, previous, older, lifetime) = Default::default();
        Row {
            name: Shape::literal(prefix),
            fingerprint: xxhash_rust::xxh3::xxh3_64(prefix),
            score: 0,
            current,
            previous,
            older,
            lifetime,
        }
    }

    fn name(&self) -> &[u8] {
        self.name.as_bytes()
    }
}

impl Period {
    fn add(&mut self, other: &Period) {
        self.counts.add_counts(&other.counts);
        self.missed_keys |= other.missed_keys;
        self.idle_ms.add(other.idle_ms);
        self.inserted_size.add(other.inserted_size);
    }

    fn missed_key_count(&self) -> u64 {
        self.missed_keys.count_ones().into()
    }

    /// The ratio of the misses extrapolated from the sample to the actual number of misses.
    fn coverage(&self) -> f64 {
        Figure::CAUSES.iter().map(|&cause| self.counts[cause] as f64).sum::<f64>()
            / self.counts[Figure::Misses].max(1) as f64
    }

    /// Divides the misses among the causes. Misses that the sample cannot explain within its margin of error get an
    /// unknown cause, because they come from a few hot keys outside the sample, which need not resemble the others.
    fn figures(&self, older: &Period) -> Figures {
        let mut figures = self.counts;
        let mut evidence = *self;
        let misses = self.counts[Figure::Misses];
        if misses > 0 && self.missed_key_count() < SAMPLES_MIN && self.coverage() != 1.0 {
            evidence.add(older);
        }
        let coverage = evidence.coverage();
        let key_count = evidence.missed_key_count();
        let correction = coverage.recip().min(1.0 + 3.0 / (key_count.max(1) as f64).sqrt());
        let factor = correction * misses as f64 / evidence.counts[Figure::Misses].max(1) as f64;
        // Round the running sum instead of each term, so that the causes add up exactly.
        let mut sum = 0.0_f64;
        let mut assigned = 0;
        for cause in Figure::CAUSES {
            sum += evidence.counts[cause] as f64 * factor;
            figures[cause] = (sum.round() as u64).min(misses) - assigned;
            assigned += figures[cause];
        }
        figures[Figure::MissesUnknown] += misses - assigned;
        // If the sample has far too many misses, one hot key dominates the result, so report a sample size of one.
        figures[Figure::SampledMisses] = if coverage > 2.0 { 1 } else { key_count };
        figures[Figure::EvictedIdleMs] = self.idle_ms.value();
        figures[Figure::InsertedBytes] = self.inserted_size.value().saturating_mul(figures[Figure::InsertedKeys]);
        figures
    }
}
