//! The histograms of `INFO keysizes` and `INFO streams`. They are counted by a scan on request, so that writes do not
//! pay for them.

use std::collections::BTreeMap;
use std::num::NonZeroUsize;
use std::ops::RangeBounds;

use super::{Db, Keyspace};
use crate::storage::{EntryRef, Type, Value};
use crate::types::hash::HashRef;
use crate::types::list::ListRef;
use crate::types::set::SetRef;
use crate::types::zset::ZsetRef;
use crate::types::{native_bitmap, stream, string};

/// The number of keys and buckets that one slice of a scan visits.
const SLICE_STEPS: usize = 8192;
/// As in Redis, the last bin is `256P`. It also counts the larger sizes, which a sparse bitmap can have.
const BIN_COUNT: usize = 60;
/// The number of a collection's nodes from which its memory is estimated.
const MEMORY_SAMPLES: NonZeroUsize = NonZeroUsize::new(16).unwrap();

/// A histogram. INFO lists them in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Strings,
    Lists,
    Sets,
    Zsets,
    Hashes,
    Streams,
    Bitmaps,
    ListMemory,
    SetMemory,
    ZsetMemory,
    HashMemory,
    StreamMemory,
    GroupsOfStream,
    PendingOfGroup,
    ConsumersOfGroup,
}

/// The number of samples by database, histogram, and the bit length of their size.
type Counts = BTreeMap<(usize, Kind), [u64; BIN_COUNT]>;

#[derive(Debug, Default)]
pub struct SizeHistograms {
    /// The result of the last complete scan.
    counts: Counts,
    scan: Option<Scan>,
    /// `key-memory-histograms`.
    pub measures_memory: bool,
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
        let measures_memory = self.measures_memory;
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
                let mut count = |kind: Kind, size: usize| {
                    let bits = (usize::BITS - size.leading_zeros()) as usize;
                    counts.entry((*db, kind)).or_insert([0; BIN_COUNT])[bits.min(BIN_COUNT - 1)] += 1;
                };
                if let Some((kind, size)) = size_of_value(entry) {
                    count(kind, size);
                    if measures_memory && let Some(kind) = kind.of_memory() {
                        steps += size.min(MEMORY_SAMPLES.get());
                        count(kind, memory_of(entry));
                    }
                }
                if let Some(stream) = stream::read(entry) {
                    count(Kind::GroupsOfStream, stream.group_count());
                    for (_, group) in stream.groups() {
                        steps += 1;
                        count(Kind::PendingOfGroup, group.pending().len());
                        count(Kind::ConsumersOfGroup, group.consumer_count());
                    }
                }
            });
            *db += usize::from(*cursor == 0);
        }
        self.counts = std::mem::take(counts);
        self.scan = None;
    }

    /// The lines of `INFO keysizes`, such as `db0_distrib_strings_sizes:0=1,512=7,1K=2`.
    pub fn sizes_text(&self) -> String {
        self.text(..if self.measures_memory { Kind::GroupsOfStream } else { Kind::ListMemory })
    }

    /// The lines of `INFO streams`, such as `db0_stream_distrib_cgroups_pel:0=1,4=2`.
    pub fn groups_text(&self) -> String {
        self.text(Kind::GroupsOfStream..)
    }

    fn text(&self, kinds: impl RangeBounds<Kind>) -> String {
        let label = |bits: usize| match bits.checked_sub(1) {
            None => "0".to_owned(),
            Some(power) => format!("{}{}", 1 << (power % 10), ["", "K", "M", "G", "T", "P", "E"][power / 10]),
        };
        let line = |((db, kind), bins): (&(usize, Kind), &[u64; BIN_COUNT])| {
            let used = bins.iter().enumerate().filter(|(_, count)| **count > 0);
            let bins: Vec<String> = used.map(|(bits, count)| format!("{}={count}", label(bits))).collect();
            format!("db{db}_{}:{}\r\n", kind.name(), bins.join(","))
        };
        self.counts.iter().filter(|((_, kind), _)| kinds.contains(kind)).map(line).collect()
    }
}

impl Kind {
    /// The histogram of the memory of the collections whose lengths this one counts.
    fn of_memory(self) -> Option<Kind> {
        match self {
            Kind::Lists => Some(Kind::ListMemory),
            Kind::Sets => Some(Kind::SetMemory),
            Kind::Zsets => Some(Kind::ZsetMemory),
            Kind::Hashes => Some(Kind::HashMemory),
            Kind::Streams => Some(Kind::StreamMemory),
            _ => None,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Kind::Strings => "distrib_strings_sizes",
            Kind::Lists => "distrib_lists_items",
            Kind::Sets => "distrib_sets_items",
            Kind::Zsets => "distrib_zsets_items",
            Kind::Hashes => "distrib_hashes_items",
            Kind::Streams => "distrib_streams_items",
            Kind::Bitmaps => "distrib_bitmaps_sizes",
            Kind::ListMemory => "distrib_lists_sizes",
            Kind::SetMemory => "distrib_sets_sizes",
            Kind::ZsetMemory => "distrib_zsets_sizes",
            Kind::HashMemory => "distrib_hashes_sizes",
            Kind::StreamMemory => "distrib_streams_sizes",
            Kind::GroupsOfStream => "stream_distrib_streams_cgroups",
            Kind::PendingOfGroup => "stream_distrib_cgroups_pel",
            Kind::ConsumersOfGroup => "stream_distrib_cgroups_consumers",
        }
    }
}

/// The histogram of a value's type, and the value's length.
fn size_of_value(entry: EntryRef<'_>) -> Option<(Kind, usize)> {
    Some(match entry.value_type() {
        Type::String => (Kind::Strings, string::len(entry)),
        Type::List => (Kind::Lists, ListRef::of(entry)?.len()),
        Type::Set => (Kind::Sets, SetRef::of(entry)?.len()),
        Type::Zset => (Kind::Zsets, ZsetRef::of(entry)?.len()),
        Type::Hash => (Kind::Hashes, HashRef::of(entry)?.len()),
        Type::Stream => (Kind::Streams, stream::read(entry)?.len() as usize),
        Type::Bitmap => (Kind::Bitmaps, native_bitmap::read(entry)?.len_bytes() as usize),
        _ => return None,
    })
}

fn memory_of(entry: EntryRef<'_>) -> usize {
    let value_bytes = if let Value::Object(object) = entry.value() { object.sampled_bytes(MEMORY_SAMPLES) } else { 0 };
    Db::entry_overhead(entry) + value_bytes
}
