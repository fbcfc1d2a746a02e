//! The histograms of `INFO keysizes`. They are counted by a scan on request, so that writes do not pay for them.

use std::collections::BTreeMap;

use super::Keyspace;
use crate::storage::{EntryRef, Type};
use crate::types::hash::HashRef;
use crate::types::list::ListRef;
use crate::types::set::SetRef;
use crate::types::zset::ZsetRef;
use crate::types::{native_bitmap, string};

/// The number of keys and buckets that one slice of a scan visits.
const SLICE_STEPS: usize = 8192;
const KINDS: [&str; 6] = ["strings_sizes", "lists_items", "sets_items", "zsets_items", "hashes_items", "bitmaps_sizes"];

/// The number of keys by database, index in `KINDS`, and the bit length of their size.
type Counts = BTreeMap<(usize, usize), [u64; 65]>;

#[derive(Debug, Default)]
pub struct SizeHistograms {
    /// The result of the last complete scan.
    counts: Counts,
    scan: Option<Scan>,
}

#[derive(Debug, Default)]
struct Scan {
    db: usize,
    cursor: u64,
    counts: Counts,
}

impl SizeHistograms {
    /// Starts a scan unless one is running, and runs its first slice, which completes it in a small keyspace.
    pub fn request(&mut self, keyspace: &Keyspace) {
        if self.scan.is_none() || keyspace.total_keys() <= SLICE_STEPS / 2 {
            self.scan = Some(Scan::default());
            self.advance(keyspace);
        }
    }

    /// Runs one slice of the scan, if there is one.
    pub fn advance(&mut self, keyspace: &Keyspace) {
        let Some(Scan { db, cursor, counts }) = &mut self.scan else { return };
        let mut steps = 0;
        while let Some(table) = keyspace.dbs.get(*db).map(|db| db.table()) {
            if steps >= SLICE_STEPS {
                return;
            }
            if table.is_empty() {
                *db += 1;
                *cursor = 0;
                continue;
            }
            steps += 1;
            *cursor = table.scan(*cursor, |entry| {
                steps += 1;
                if let Some((kind, size)) = size_of_value(entry) {
                    counts.entry((*db, kind)).or_insert([0; 65])[(usize::BITS - size.leading_zeros()) as usize] += 1;
                }
            });
            *db += usize::from(*cursor == 0);
        }
        self.counts = std::mem::take(counts);
        self.scan = None;
    }

    /// The lines of INFO, such as `db0_distrib_strings_sizes:0=1,512=7,1K=2`.
    pub fn text(&self) -> String {
        let label = |bits: usize| match bits.checked_sub(1) {
            None => "0".to_owned(),
            Some(power) => format!("{}{}", 1 << (power % 10), ["", "K", "M", "G", "T", "P", "E"][power / 10]),
        };
        let line = |((db, kind), bins): (&(usize, usize), &[u64; 65])| {
            let used = bins.iter().enumerate().filter(|(_, count)| **count > 0);
            let bins: Vec<String> = used.map(|(bits, count)| format!("{}={count}", label(bits))).collect();
            format!("db{db}_distrib_{}:{}\r\n", KINDS[*kind], bins.join(","))
        };
        self.counts.iter().map(line).collect()
    }
}

/// The index in `KINDS`, and the length.
fn size_of_value(entry: EntryRef<'_>) -> Option<(usize, usize)> {
    Some(match entry.value_type() {
        Type::String => (0, string::len(entry)),
        Type::List => (1, ListRef::of(entry)?.len()),
        Type::Set => (2, SetRef::of(entry)?.len()),
        Type::Zset => (3, ZsetRef::of(entry)?.len()),
        Type::Hash => (4, HashRef::of(entry)?.len()),
        Type::Bitmap => (5, native_bitmap::read(entry)?.len_bytes() as usize),
        _ => return None,
    })
}
