//! Estimates the number of keys and their memory for each prefix, from a sample of the tables that is drawn for each
//! report. No figure is kept between reports, so loading, flushing or migrating keys cannot invalidate any.

use super::report::{Figure, Report};
use crate::base::Rng;
use crate::keyspace::{Keyspace, footprint};
use crate::storage::EntryRef;
use crate::storage::table::Table;

/// The number of sampled buckets, which hold up to seven keys each.
const BUCKETS: usize = 192;
/// Up to this number of keys, all keys are counted instead of a sample.
const EXACT_KEYS_MAX: usize = 4 * BUCKETS;

pub(super) fn add_to(report: &mut Report, keyspace: &mut Keyspace) {
    let Keyspace { occupied, dbs, cache_stats, .. } = keyspace;
    let tables = || occupied.of(dbs).map(|(_, db)| db.table()).filter(|table| !table.is_empty());
    let total = tables().map(Table::len).sum();
    // Learn the groups first, so that all keys of a group are counted in it.
    sample(tables(), total, &mut |entry, _| cache_stats.prefixes.observe(entry.key()));
    sample(tables(), total, &mut |entry, weight| {
        let figures = report.rows.entry(cache_stats.prefixes.prefix_of(entry.key()).as_bytes().to_vec()).or_default();
        figures[Figure::Keys] += weight as u64;
        let bytes = footprint::estimate(entry).saturating_mul(weight);
        figures[Figure::Memory] = figures[Figure::Memory].saturating_add(bytes as u64);
        figures[Figure::SampledKeys] += 1;
    });
}

/// Calls `count` for each sampled key, with the number of keys that it stands for.
fn sample<'a>(tables: impl Iterator<Item = &'a Table>, total: usize, count: &mut dyn FnMut(EntryRef<'_>, usize)) {
    if total <= EXACT_KEYS_MAX {
        for table in tables {
            table.for_each(|entry| count(entry, 1));
        }
        return;
    }
    // Use a fixed seed, so that the figures stay the same while the keys do not change.
    let mut rng = Rng::new(0);
    let mut keys = 0;
    let mut places = Vec::with_capacity(BUCKETS);
    for table in tables {
        keys += table.len();
        places.resize_with((keys * BUCKETS + total / 2) / total, || (table, table.random_place(&mut rng)));
    }
    for (table, place) in &places {
        table.prefetch_place(*place);
    }
    for (index, (table, place)) in places.into_iter().enumerate() {
        // Give every sampled bucket the same total weight, because the buckets of small slots hold fewer keys than
        // others.
        let mut len = 0;
        let mut position = 0;
        table.sample(place, 1, |_| len += 1);
        table.sample(place, 1, |entry| {
            count(entry, share(share(total, BUCKETS, index), len, position));
            position += 1;
        });
    }
}

/// Splits `total` into `count` nearly equal integer parts, and returns part number `index`.
fn share(total: usize, count: usize, index: usize) -> usize {
    (total + index) / count
}
