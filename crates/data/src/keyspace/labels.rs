//! The index of a database's time series by label. `DbState` updates it with the table, so it follows every way in
//! which a key comes or goes, and belongs to its database through flushes, swaps and slot imports.

use russet_timeseries::{Labels, Series};

use super::Db;
use crate::storage::{EntryMut, EntryRef, Type};
use crate::types::{LabelIndex, module, read_series};

#[derive(Default)]
pub(super) struct SeriesAndSuggestions {
    pub(crate) labels: LabelIndex,
    /// The number of time series and suggestion dictionaries, which older replicas cannot load.
    pub(crate) count: usize,
}

impl SeriesAndSuggestions {
    /// Is a value of this type tracked here?
    #[inline]
    pub(crate) fn has(type_: Type) -> bool {
        matches!(type_, Type::TimeSeries | Type::Suggestions)
    }

    /// A series that arrives under another name, as by COPY or RESTORE, loses its rules and its source.
    #[cold]
    pub(crate) fn insert(&mut self, entry: &mut EntryMut<'_>) {
        self.count += 1;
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
        if SeriesAndSuggestions::has(entry.value_type()) {
            self.remove_tracked(entry);
        }
    }

    #[cold]
    fn remove_tracked(&mut self, entry: EntryRef<'_>) {
        self.count -= 1;
        if let Some(series) = read_series(entry) {
            self.labels.remove(entry.key(), &series.labels);
        }
    }
}

impl Db<'_> {
    /// Includes keys that have expired.
    pub fn label_index(&self) -> &LabelIndex {
        &self.keyspace.dbs[usize::from(self.index.0)].series_and_suggestions().labels
    }

    /// Replaces the labels of a time series. The caller must report the change with `modified`.
    pub fn set_labels(&mut self, key: &[u8], labels: Labels) {
        let Some(mut found) = self.find_to_change(key) else { return };
        let (entry, series_and_suggestions) = found.with_series_and_suggestions();
        if let Some(series) = module::write::<Series>(entry) {
            series_and_suggestions.labels.remove(key, &std::mem::replace(&mut series.labels, labels));
            series_and_suggestions.labels.insert(&series.key, &series.labels);
        }
    }
}
