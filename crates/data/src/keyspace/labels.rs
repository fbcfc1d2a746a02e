//! The index of a database's time series by label, and the number of its keys of the types that older replicas cannot
//! load. `DbState` updates them with the table, so they follow every way in which a key comes or goes, and belong to
//! their database through flushes, swaps and slot imports.

use russet_timeseries::{Labels, Series};

use super::Db;
use crate::storage::{EntryMut, EntryRef, Type};
use crate::types::{LabelIndex, module, read_series};

const TYPES: [Type; 4] = [Type::TimeSeries, Type::Suggestions, Type::Bitmap, Type::PathHash];

#[derive(Default)]
pub(super) struct TrackedTypes {
    pub(crate) labels: LabelIndex,
    /// The number of keys of each of `TYPES`.
    counts: [usize; TYPES.len()],
}

impl TrackedTypes {
    /// Is a value of this type tracked here?
    #[inline]
    pub(crate) fn has(type_: Type) -> bool {
        matches!(type_, Type::TimeSeries | Type::Suggestions | Type::Bitmap | Type::PathHash)
    }

    /// Is there a key of this tracked type?
    pub(crate) fn contains(&self, type_: Type) -> bool {
        self.counts[index_of(type_)] > 0
    }

    /// Takes over the records of another database.
    pub(crate) fn absorb(&mut self, other: TrackedTypes) {
        self.labels.absorb(other.labels);
        for (count, added) in self.counts.iter_mut().zip(other.counts) {
            *count += added;
        }
    }

    /// A series that arrives under another name, as by COPY or RESTORE, loses its rules and its source.
    #[cold]
    pub(crate) fn insert(&mut self, entry: &mut EntryMut<'_>) {
        let type_ = entry.read().value_type();
        self.counts[index_of(type_)] += 1;
        if type_ != Type::TimeSeries {
            return;
        }
        let key = entry.read().key().to_vec();
        let Some(series) = module::write::<Series>(entry) else { return };
        if *series.key != *key {
            series.key = key.into();
            series.source = None;
            series.rules = Vec::new();
        }
        self.labels.insert(&series.key, &series.labels);
    }

    #[inline]
    pub(crate) fn remove(&mut self, entry: EntryRef<'_>) {
        if TrackedTypes::has(entry.value_type()) {
            self.remove_tracked(entry);
        }
    }

    #[cold]
    fn remove_tracked(&mut self, entry: EntryRef<'_>) {
        self.counts[index_of(entry.value_type())] -= 1;
        if let Some(series) = read_series(entry) {
            self.labels.remove(entry.key(), &series.labels);
        }
    }
}

fn index_of(type_: Type) -> usize {
    TYPES.iter().position(|tracked| *tracked == type_).expect("a tracked type")
}

impl Db<'_> {
    /// Includes keys that have expired.
    pub fn label_index(&self) -> &LabelIndex {
        &self.keyspace.dbs[usize::from(self.index.0)].tracked_types().labels
    }

    /// Replaces the labels of a time series. The caller must report the change with `modified`.
    pub fn set_labels(&mut self, key: &[u8], labels: Labels) {
        let Some(mut found) = self.find_to_change(key) else { return };
        let (entry, tracked_types) = found.with_tracked_types();
        if let Some(series) = module::write::<Series>(entry) {
            tracked_types.labels.remove(key, &std::mem::replace(&mut series.labels, labels));
            tracked_types.labels.insert(&series.key, &series.labels);
        }
    }
}
