//! The index of one NUMERIC field, or of one GEO field, whose numbers are geohashes.

use super::column::Column;
use super::id_set::IdSet;
use super::sorted::{KeyedId, Runs, SortedList};
use super::{DocId, POSTING_NS};
use crate::Budget;

/// A two-way index: values by document, for sorting and wide ranges, and documents by value, for narrow ranges.
#[derive(Default)]
pub(crate) struct NumberIndex {
    first: Column<f64>,
    /// All values of the documents that have several.
    several: Column<Option<Box<[f64]>>>,
    has_several: IdSet,
    order: SortedList<KeyedId>,
}

/// An order-preserving integer key for a number. 0.0 and -0.0 have the same key.
pub(crate) fn key_of(number: f64) -> u64 {
    let bits = (number + 0.0).to_bits();
    if bits >> 63 == 0 { bits | 1 << 63 } else { !bits }
}

pub(crate) fn number_of(key: u64) -> f64 {
    f64::from_bits(if key >> 63 == 1 { key ^ 1 << 63 } else { !key })
}

impl NumberIndex {
    /// The number of values.
    pub(crate) fn len(&self) -> usize {
        self.order.len()
    }

    /// The first value of each document; NaN if it has none.
    pub(crate) fn first(&self) -> &Column<f64> {
        &self.first
    }

    pub(crate) fn has_several(&self) -> &IdSet {
        &self.has_several
    }

    pub(crate) fn values(&self, doc: DocId) -> &[f64] {
        match (self.several.get(doc), self.first.get(doc)) {
            (Some(values), _) => values,
            (None, first) if first.is_nan() => &[],
            (None, first) => std::slice::from_ref(first),
        }
    }

    /// The entries that are not less than `from`, in order. Each is a value's `key_of` key with its document ID.
    pub(crate) fn runs_from(&self, from: KeyedId) -> Runs<'_, KeyedId> {
        self.order.runs_from(|entry| entry.cmp(&from))
    }

    /// Replaces the values of a document. No value may be NaN.
    pub(crate) fn set(&mut self, doc: DocId, values: &[f64], budget: &mut Budget) {
        if self.values(doc).iter().map(|old| old.to_bits()).eq(values.iter().map(|new| new.to_bits())) {
            return;
        }
        budget.spend(2 * POSTING_NS * (self.values(doc).len() + values.len()));
        let entry_of = |value: &f64| KeyedId { key: key_of(*value), id: doc };
        let first = [self.first.replace(doc, values.first().copied().unwrap_or(f64::NAN))];
        let several = self.several.replace(doc, (values.len() > 1).then(|| values.into()));
        self.has_several.set(doc, values.len() > 1);
        for old in several.as_deref().unwrap_or(&first).iter().filter(|old| !old.is_nan()).map(entry_of) {
            self.order.remove(|entry| entry.cmp(&old));
        }
        for new in values.iter().map(entry_of) {
            self.order.insert(new, |entry| entry.cmp(&new));
        }
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        let several = self.several.memory_bytes() + self.has_several.memory_bytes();
        self.first.memory_bytes() + several + self.order.memory_bytes()
    }

    #[cfg(test)]
    pub(crate) fn check_invariants(&self) {
        let mut expected = std::collections::BTreeSet::new();
        for (doc, _) in self.first.checked_cells() {
            expected.extend(self.values(doc).iter().map(|&value| KeyedId { key: key_of(value), id: doc }));
            assert_eq!(self.has_several.contains(doc), self.values(doc).len() > 1);
        }
        assert!(self.order.checked_items().iter().eq(&expected));
        assert_eq!(self.several.checked_cells().len(), self.has_several.len());
    }
}
