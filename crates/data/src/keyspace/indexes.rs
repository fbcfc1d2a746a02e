//! Keeps the search indexes in sync with the keys of database 0.
//!
//! A key that matches an index's prefix is queued before it changes, and is indexed after the command has ended. Keys
//! that appear without such a change (at FT.CREATE, SWAPDB or a slot migration) are indexed by a backfill, which scans
//! in steps.

use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;

use crate::base::{KeyOrder, SLOTS, Slot};
use crate::search::catalog::{self, Catalog, Stamp};
use crate::search::schema::{Definition, Schema};
use crate::search::{Budget, DocId, Index};

use super::{DbIndex, Events, Keyspace, OnDue};

/// The only database that has indexes.
pub const INDEXED_DB: DbIndex = DbIndex(0);
/// The number of scan cursors of a table.
const CURSORS: u64 = 1 << 48;
/// Estimated nanoseconds to visit a bucket of the key table.
const BUCKET_NS: usize = 300;

/// The search index definitions, and the index built for each.
#[derive(Default)]
pub struct Indexes {
    catalog: Arc<Catalog>,
    stamp: Option<Stamp>,
    /// The indexes, in the order of the catalog's definitions.
    all: Vec<LiveIndex>,
    /// Maps each key prefix to the positions in `all` of the indexes that cover it.
    by_prefix: BTreeMap<Vec<u8>, Vec<usize>>,
    /// The distinct lengths of the prefixes, in order.
    prefix_lens: Vec<usize>,
    /// In a cluster: a bitmap of the slots that may have documents.
    occupied_slots: Vec<u8>,
    last_generation: u64,
    /// Whether the visible databases are temporarily swapped with those of a slot import.
    pub(super) is_exchanged: bool,
    /// Whether only the definitions are kept, without building indexes, because no query will run.
    pub is_disabled: bool,
}

/// A search index, and the ranges of the keyspace that its backfill has yet to scan.
pub struct LiveIndex {
    pub index: Index,
    /// Changes when the index is emptied or replaced by another of the same name, which invalidates its cursors.
    pub id: u64,
    /// Changes when the index is emptied or altered, which invalidates running queries.
    pub generation: u64,
    /// The ranges of scan cursors that remain to be indexed.
    backfill: VecDeque<RangeInclusive<u64>>,
    /// Whether a client has just created the index or added fields to it. As in Redis, such an index can be queried
    /// before it is complete.
    is_new: bool,
}

/// The source of a catalog that replaces the current one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Origin {
    /// A command that is running now.
    Command,
    /// A command that is replayed from the AOF.
    Log,
    /// The catalog comes from a file or another node, where its indexes were already serving queries.
    Copy,
}

impl Indexes {
    /// The search index definitions.
    pub fn catalog(&self) -> &Arc<Catalog> {
        &self.catalog
    }

    /// The catalog's version stamp.
    pub fn stamp(&mut self) -> Stamp {
        *self.stamp.get_or_insert_with(|| self.catalog.stamp())
    }

    /// The index with this name.
    pub fn get(&self, name: &[u8]) -> Option<&LiveIndex> {
        self.all.get(self.catalog.position(name)?)
    }

    /// The `LiveIndex::id` of the index with this name.
    pub fn id_of(&self, name: &[u8]) -> Option<u64> {
        self.get(name).map(|live| live.id)
    }

    /// All indexes, in the order of their names.
    pub fn all(&self) -> &[LiveIndex] {
        &self.all
    }

    /// Does any index have keys left to scan?
    #[inline]
    pub fn is_backfilling(&self) -> bool {
        self.all.iter().any(LiveIndex::is_backfilling)
    }

    /// Queues a key that is about to change, if an index covers it.
    #[inline]
    pub(super) fn note_change(&self, events: &mut Events, db: DbIndex, key: &[u8]) {
        if !self.prefix_lens.is_empty() {
            self.queue(events, db, key);
        }
    }

    #[inline(never)]
    fn queue(&self, events: &mut Events, db: DbIndex, key: &[u8]) {
        let is_indexed = db == INDEXED_DB && !self.is_exchanged && !self.is_disabled;
        if is_indexed
            && covering(&self.by_prefix, &self.prefix_lens, key).next().is_some()
            && events.unindexed.back().is_none_or(|last| last != key)
        {
            events.unindexed.push_back(key.to_vec());
        }
    }

    fn new_index(&mut self, schema: &Arc<Schema>, seed: u64) -> LiveIndex {
        self.last_generation += 1;
        let index = Index::new(schema.clone(), seed);
        LiveIndex {
            index,
            id: self.last_generation,
            generation: self.last_generation,
            backfill: VecDeque::new(),
            is_new: false,
        }
    }

    fn sort_prefixes(&mut self) {
        self.by_prefix.clear();
        for (position, live) in self.all.iter().enumerate() {
            for prefix in &live.index.schema().prefixes {
                self.by_prefix.entry(prefix.clone()).or_default().push(position);
            }
        }
        self.prefix_lens = self.by_prefix.keys().map(Vec::len).collect();
        self.prefix_lens.sort_unstable();
        self.prefix_lens.dedup();
    }
}

impl LiveIndex {
    /// Are keys left to scan?
    pub fn is_backfilling(&self) -> bool {
        !self.backfill.is_empty()
    }

    /// Is this the backfill of FT.CREATE or FT.ALTER?
    pub fn is_new(&self) -> bool {
        self.is_new && self.is_backfilling()
    }

    /// The fraction of the cursor space that needs no further scanning.
    pub fn scanned_share(&self) -> f64 {
        let left: f64 = self.backfill.iter().map(|range| (range.end() - range.start()) as f64).sum();
        (1.0 - left / CURSORS as f64).max(0.0)
    }

    fn scan_all(&mut self, origin: Origin) {
        self.is_new = origin == Origin::Command && (self.is_new || !self.is_backfilling());
        let all_cursors = 0..=CURSORS - 1;
        self.backfill = VecDeque::from([all_cursors]);
    }
}

impl Keyspace {
    /// Replaces the definitions. Indexes that stay the same or gain fields are kept.
    pub fn set_catalog(&mut self, catalog: Arc<Catalog>, origin: Origin) {
        self.index_changed_keys();
        let is_empty = self.dbs[0].table().is_empty();
        let mut old: Vec<_> = std::mem::take(&mut self.indexes.all).into_iter().map(Some).collect();
        for Definition { schema, synonyms, .. } in catalog.definitions() {
            let kept = self.indexes.catalog.position(&schema.name).and_then(|position| {
                old[position].take_if(|live| {
                    catalog::is_same(live.index.schema(), schema)
                        || schema.alter_arguments(live.index.schema()).is_some()
                })
            });
            let (mut live, needs_scan) = match kept {
                Some(live) if catalog::is_same(live.index.schema(), schema) => (live, false),
                Some(mut live) => {
                    self.indexes.last_generation += 1;
                    live.generation = self.indexes.last_generation;
                    live.index.extend(schema.clone());
                    (live, true)
                }
                None => {
                    let live = self.indexes.new_index(schema, self.seed.hash(&schema.name));
                    (live, !schema.skips_initial_scan || origin == Origin::Copy)
                }
            };
            live.index.set_synonyms(synonyms.clone());
            if needs_scan && !is_empty {
                live.scan_all(origin);
            }
            self.indexes.all.push(live);
        }
        for live in old.into_iter().flatten() {
            let bytes = live.index.stats().memory_bytes;
            self.garbage.push_sized(live.index, 1, bytes);
        }
        self.indexes.catalog = catalog;
        self.indexes.stamp = None;
        self.indexes.sort_prefixes();
    }

    /// Drops all indexes with their definitions.
    pub fn clear_catalog(&mut self) {
        self.set_catalog(Arc::default(), Origin::Copy);
    }

    /// Indexes all queued keys.
    #[inline]
    pub fn index_changed_keys(&mut self) {
        while !self.events.unindexed.is_empty() {
            self.index_some_changed_keys(&mut Budget::step());
        }
    }

    /// Indexes queued keys until `budget` is spent or the queue is empty.
    pub fn index_some_changed_keys(&mut self, budget: &mut Budget) {
        let Indexes { all, by_prefix, prefix_lens, occupied_slots, .. } = &mut self.indexes;
        while !budget.is_spent()
            && let Some(key) = self.events.unindexed.pop_front()
        {
            let entry = self.dbs[0].table().get(self.hasher.hash(&key), &key);
            for position in covering(by_prefix, prefix_lens, &key) {
                all[position].index.update(&key, entry, budget);
            }
            if entry.is_some() && self.hasher.order() == KeyOrder::BySlot {
                occupy(occupied_slots, &key);
            }
        }
    }

    /// Continues the backfill of the index `name`, or of any index if `name` is None, for about `budget`.
    pub fn backfill(&mut self, name: Option<&[u8]>, budget: &mut Budget) {
        let Indexes { catalog, all, occupied_slots, .. } = &mut self.indexes;
        let position = match name {
            Some(name) => catalog.position(name),
            None => all.iter().position(LiveIndex::is_backfilling),
        };
        let Some(live) = position.map(|position| &mut all[position]) else { return };
        let schema = live.index.schema().clone();
        let is_by_slot = self.hasher.order() == KeyOrder::BySlot;
        while !budget.is_spent()
            && let Some(range) = live.backfill.pop_front()
        {
            budget.spend(BUCKET_NS);
            let next = self.dbs[0].table().scan(*range.start(), |entry| {
                if schema.covers(entry.key()) {
                    live.index.update(entry.key(), Some(entry), budget);
                    if is_by_slot {
                        occupy(occupied_slots, entry.key());
                    }
                }
            });
            if next != 0 && next <= *range.end() {
                live.backfill.push_front(next..=*range.end());
            }
        }
    }

    /// Whether any index may have documents in a hash slot that is not set in the bitmap `slots`.
    pub fn has_documents_outside(&mut self, slots: &[u8]) -> bool {
        for (byte, (occupied, inside)) in self.indexes.occupied_slots.iter_mut().zip(slots).enumerate() {
            while *occupied & !inside != 0 {
                let bit = (*occupied & !inside).trailing_zeros();
                if self.dbs[0].table().count_in_slot(Slot::of_bits(byte as u64 * 8 + u64::from(bit))) > 0 {
                    return true;
                }
                *occupied &= !(1 << bit);
            }
        }
        false
    }

    /// The keys of the documents in the named index.
    pub fn documents_of(&self, name: &[u8]) -> Vec<Vec<u8>> {
        let Some(LiveIndex { index, .. }) = self.indexes.get(name) else { return Vec::new() };
        index.documents_from(0).map(|doc| index.key(doc).to_vec()).collect()
    }

    /// See `Index::retire`.
    pub fn retire_document(&mut self, index: &[u8], doc: DocId) {
        if let Some(position) = self.indexes.catalog.position(index) {
            self.indexes.all[position].index.retire(doc);
        }
    }

    /// Called after a flush of database 0. In a cluster the definitions are kept, since all nodes share them.
    pub(super) fn flush_indexes(&mut self) {
        self.events.unindexed.clear();
        let replays_cluster = self.indexes.catalog.version > 0 && self.policy.on_due == OnDue::Ignore;
        if self.hasher.order() == KeyOrder::BySlot || replays_cluster {
            self.rebuild_indexes();
        } else {
            self.clear_catalog();
        }
    }

    /// Called after database 0 has been replaced.
    pub(super) fn rebuild_indexes(&mut self) {
        let catalog = self.indexes.catalog.clone();
        self.clear_catalog();
        self.set_catalog(catalog, Origin::Copy);
    }

    /// Schedules the scan of slots whose keys have been imported.
    pub(super) fn index_slots(&mut self, slots: &[Slot]) {
        const PER_SLOT: u64 = CURSORS / SLOTS as u64;
        for slot in slots.iter().filter(|slot| self.dbs[0].table().count_in_slot(**slot) > 0) {
            let first = slot.index() as u64 * PER_SLOT;
            for live in &mut self.indexes.all {
                live.is_new = live.is_new();
                live.backfill.push_back(first..=first + PER_SLOT - 1);
            }
        }
    }
}

/// The positions of the indexes that cover a key. An index appears once for each of its prefixes that matches.
fn covering<'a>(
    by_prefix: &'a BTreeMap<Vec<u8>, Vec<usize>>,
    prefix_lens: &'a [usize],
    key: &'a [u8],
) -> impl Iterator<Item = usize> + 'a {
    prefix_lens.iter().map_while(|len| key.get(..*len)).filter_map(|prefix| by_prefix.get(prefix)).flatten().copied()
}

fn occupy(slots: &mut Vec<u8>, key: &[u8]) {
    let slot = Slot::of_key(key).index();
    slots.resize(SLOTS / 8, 0);
    slots[slot / 8] |= 1 << (slot % 8);
}
