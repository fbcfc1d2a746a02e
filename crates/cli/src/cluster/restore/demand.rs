//! Predicts the memory that the restored keys take on one master.
//!
//! Each key is built as the master will build it, and its allocations are counted when it is freed. Search indexes are
//! built from a sample of their documents. The keyspace's own tables are estimated from constants.

use std::collections::{BTreeMap, BTreeSet};

use super::target::{Layout, Policy};
use crate::base::crc::crc64;
use crate::base::{SLOTS, Slot};
use crate::search::schema::{Definition, KeyType};
use crate::search::{Budget, Index};
use crate::storage::alloc::{self, good_size};
use crate::storage::{EntryRef, OwnedEntry, Type};
use crate::types::hash::{HashRef, next_field_expiry};
use crate::types::read_series;
use russet_protocols::cluster::SlotSet;

/// A key's share of the key table, whose segments are at least 63 % full.
const TABLE_BYTES_PER_KEY: u64 = 14;
/// A key's share of the history that `allkeys-adaptive` and `allkeys-s3fifo` keep.
const HISTORY_BYTES_PER_KEY: u64 = 6;
/// In a cluster, each database with keys has an array of all slots, and each slot with keys has its own segment.
const BYTES_PER_DATABASE: u64 = 24 * SLOTS as u64;
const BYTES_PER_SLOT: u64 = 112;
/// A segment's record in the index of expiry times.
const BYTES_PER_EXPIRING_SLOT: u64 = 16;
/// A key's record in the index of field expiries.
const FIELD_EXPIRY_BYTES: u64 = 16;
/// A template without its names.
const TEMPLATE_BYTES: usize = 112;
/// In the index of time series: a distinct label without its text, and each use of a label.
const LABEL_BYTES: usize = 320;
const LABEL_USE_BYTES: u64 = 32;
/// Beyond this number of distinct labels, each further use of an unknown label counts as a new label.
const LABELS_MAX: usize = 1 << 16;

/// The size of the samples of all indexes on all masters. The tool holds two such sets if only some keys can be evicted.
const SAMPLES_BYTES_MAX: u64 = 32 << 20;
/// A smaller sample would consist mostly of the index's fixed allocations.
const SAMPLE_BYTES_MIN: u64 = 512 << 10;

/// The memory that a master needs in addition to that of an empty server.
pub(super) struct Demand {
    /// With all keys.
    pub(super) all_bytes: u64,
    /// With only the keys that the master cannot evict.
    pub(super) unevictable_bytes: u64,
    /// The part of `unevictable_bytes` that is extrapolated from samples of indexes. It can be several times too high,
    /// because later documents add fewer new words and tags.
    pub(super) extrapolated_bytes: u64,
    /// The part of `all_bytes` that belongs to single keys, without shared tables and indexes.
    pub(super) key_bytes: u64,
}

/// Computes a `Demand` from a master's keys, in the order of their restore.
pub(super) struct Meter {
    policy: Policy,
    all: Usage,
    /// None under `noeviction`, where it would equal `all`.
    unevictable: Option<Usage>,
}

/// The memory of a set of keys.
#[derive(Default)]
struct Usage {
    is_cluster: bool,
    key_bytes: u64,
    table_bytes: u64,
    /// The highest sum of a request and the data before it. A master admits a request only if that sum fits.
    peak_bytes: u64,
    slots_by_db: BTreeMap<u16, OccupiedSlots>,
    templates: BTreeSet<u16>,
    labels: BTreeSet<u64>,
    indexes: Vec<IndexSample>,
}

#[derive(Default)]
struct OccupiedSlots {
    any: SlotSet,
    expiring: SlotSet,
}

/// An index of the first documents. Files list keys in the order of their hashes, so those are a random sample.
struct IndexSample {
    index: Index,
    bytes_max: u64,
    size: SampleSize,
    /// The size before the sample reached half of `bytes_max`. Only the later growth is extrapolated, because the first
    /// documents also add the common words.
    half_size: SampleSize,
    omitted_documents: u64,
}

#[derive(Clone, Copy, Default)]
struct SampleSize {
    documents: u64,
    bytes: u64,
}

impl Meter {
    pub(super) fn new(layout: &Layout, policy: &Policy, indexes: &[Definition], seed: u64) -> Meter {
        let sample_count = (layout.policies.len() * indexes.len()).max(1) as u64;
        let sample_bytes = (SAMPLES_BYTES_MAX / sample_count).max(SAMPLE_BYTES_MIN);
        let usage = || Usage {
            is_cluster: layout.is_cluster,
            indexes: indexes.iter().map(|definition| IndexSample::new(definition, sample_bytes, seed)).collect(),
            ..Usage::default()
        };
        Meter { policy: policy.clone(), all: usage(), unevictable: (policy.name != "noeviction").then(usage) }
    }

    /// Counts the request that restores the next key.
    pub(super) fn add_request(&mut self, bytes: u64) {
        for usage in [&mut self.all].into_iter().chain(&mut self.unevictable) {
            usage.peak_bytes = usage.peak_bytes.max(usage.bytes() + bytes);
        }
    }

    pub(super) fn add_key(&mut self, db: u16, slot: Slot, entry: OwnedEntry) {
        let mut unevictable = if self.can_evict(db, entry.read()) { None } else { self.unevictable.as_mut() };
        self.all.add_to_tables(db, slot, entry.read());
        if let Some(usage) = &mut unevictable {
            usage.add_to_tables(db, slot, entry.read());
        }
        let ((), balance) = alloc::measure(|| drop(entry));
        let allocated_bytes = balance.unsigned_abs();
        let keeps_history = matches!(self.policy.name.as_str(), "allkeys-adaptive" | "allkeys-s3fifo");
        let history_bytes = if keeps_history { HISTORY_BYTES_PER_KEY } else { 0 };
        let bytes = allocated_bytes + TABLE_BYTES_PER_KEY + history_bytes;
        self.all.key_bytes += bytes;
        if let Some(usage) = unevictable {
            usage.key_bytes += bytes;
        }
    }

    pub(super) fn finish(self) -> Demand {
        let needed = |usage: &Usage| usage.bytes().max(usage.peak_bytes);
        let unevictable = self.unevictable.as_ref().unwrap_or(&self.all);
        // Evicting a database's keys does not free its array of slots.
        let evictable_databases = (self.all.slots_by_db.len() - unevictable.slots_by_db.len()) as u64;
        let extrapolated_bytes = unevictable.indexes.iter().map(IndexSample::extrapolated_bytes).sum();
        Demand {
            all_bytes: needed(&self.all),
            unevictable_bytes: needed(unevictable) + evictable_databases * BYTES_PER_DATABASE,
            extrapolated_bytes,
            key_bytes: self.all.key_bytes,
        }
    }

    fn can_evict(&self, db: u16, entry: EntryRef<'_>) -> bool {
        if entry.is_blessed() || self.policy.exempt_databases.contains(&db) {
            return false;
        }
        let name = &self.policy.name;
        name.starts_with("allkeys-") || (name.starts_with("volatile-") && entry.expire_at().is_some())
    }
}

impl Usage {
    fn bytes(&self) -> u64 {
        self.key_bytes + self.table_bytes + self.indexes.iter().map(IndexSample::predicted_bytes).sum::<u64>()
    }

    /// Counts the growth of the structures that keys share.
    fn add_to_tables(&mut self, db: u16, slot: Slot, entry: EntryRef<'_>) {
        if self.is_cluster {
            self.occupy_slot(db, slot, entry);
        }
        if entry.value_type() == Type::String {
            return;
        }
        if next_field_expiry(entry).is_some() {
            self.table_bytes += FIELD_EXPIRY_BYTES;
        }
        self.add_template(entry);
        self.add_labels(entry);
        // Only database 0 is indexed.
        if db == 0 {
            for sample in &mut self.indexes {
                sample.add(entry);
            }
        }
    }

    fn occupy_slot(&mut self, db: u16, slot: Slot, entry: EntryRef<'_>) {
        if !self.slots_by_db.contains_key(&db) {
            self.table_bytes += BYTES_PER_DATABASE;
        }
        let occupied = self.slots_by_db.entry(db).or_default();
        if !occupied.any.has(slot) {
            occupied.any.insert(slot);
            self.table_bytes += BYTES_PER_SLOT;
        }
        if entry.expire_at().is_some() && !occupied.expiring.has(slot) {
            occupied.expiring.insert(slot);
            self.table_bytes += BYTES_PER_EXPIRING_SLOT;
        }
    }

    fn add_template(&mut self, entry: EntryRef<'_>) {
        let Some(HashRef::Template(template, _)) = HashRef::of(entry) else { return };
        if self.templates.insert(template.number()) {
            let names = (0..template.len()).filter_map(|index| template.name(index));
            let name_bytes: usize = names.map(|name| good_size(name.len().max(1))).sum();
            let list_bytes = good_size(template.len().max(1) * size_of::<Box<[u8]>>());
            self.table_bytes += (TEMPLATE_BYTES + list_bytes + name_bytes) as u64;
        }
    }

    fn add_labels(&mut self, entry: EntryRef<'_>) {
        let Some(series) = read_series(entry) else { return };
        for (name, value) in series.labels.iter() {
            self.table_bytes += LABEL_USE_BYTES;
            let hash = crc64(crc64(0, name), value);
            if !self.labels.contains(&hash) {
                self.table_bytes += (LABEL_BYTES + name.len() + value.len()) as u64;
            }
            if self.labels.len() < LABELS_MAX {
                self.labels.insert(hash);
            }
        }
    }
}

impl IndexSample {
    fn new(definition: &Definition, bytes_max: u64, seed: u64) -> IndexSample {
        let (index, bytes) = alloc::measure(|| Index::new(definition.schema.clone(), seed));
        let size = SampleSize { documents: 0, bytes: bytes.unsigned_abs() };
        IndexSample { index, bytes_max, size, half_size: size, omitted_documents: 0 }
    }

    fn add(&mut self, entry: EntryRef<'_>) {
        let schema = self.index.schema();
        let indexed_type = if schema.key_type == KeyType::Hash { Type::Hash } else { Type::Json };
        if entry.value_type() != indexed_type || !schema.covers(entry.key()) {
            return;
        }
        if self.is_full() {
            self.omitted_documents += 1;
            return;
        }
        let ((), growth) = alloc::measure(|| self.index.update(entry.key(), Some(entry), &mut Budget::step()));
        self.size.documents += 1;
        self.size.bytes = self.size.bytes.saturating_add_signed(growth);
        if self.size.bytes < self.bytes_max / 2 || self.size.documents == 1 {
            self.half_size = self.size;
        }
    }

    fn is_full(&self) -> bool {
        self.size.bytes >= self.bytes_max && self.size.documents >= 2 * self.half_size.documents.max(1)
    }

    fn predicted_bytes(&self) -> u64 {
        self.size.bytes + self.extrapolated_bytes()
    }

    fn extrapolated_bytes(&self) -> u64 {
        let later_documents = (self.size.documents - self.half_size.documents).max(1);
        let bytes_per_document = self.size.bytes.saturating_sub(self.half_size.bytes).div_ceil(later_documents);
        self.omitted_documents * bytes_per_document
    }
}
