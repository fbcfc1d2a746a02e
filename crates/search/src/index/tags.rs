//! The index of one TAG field.

use smallvec::SmallVec;

use super::column::{Column, SmallBytes};
use super::dictionary::{Dictionary, Posting, TermId};
use super::extract::Text;
use super::{DocId, POSTING_NS, varint};
use crate::schema::{Field, FieldKind};
use crate::{Budget, text};

pub(crate) struct TagIndex {
    dictionary: Dictionary,
    /// For each document, the IDs of its tags in ascending order.
    records: Column<Option<SmallBytes>>,
    separator: Option<u8>,
    is_case_sensitive: bool,
    index_empty: bool,
}

impl TagIndex {
    pub(crate) fn new(field: &Field, seed: u64) -> TagIndex {
        let (separator, is_case_sensitive) = match field.kind {
            FieldKind::Tag { separator, is_case_sensitive } => (separator, is_case_sensitive),
            _ => (None, false),
        };
        let dictionary = Dictionary::new(seed);
        let records = Column::default();
        TagIndex { dictionary, records, separator, is_case_sensitive, index_empty: field.index_empty }
    }

    pub(crate) fn dictionary(&self) -> &Dictionary {
        &self.dictionary
    }

    pub(crate) fn tags(&self, doc: DocId) -> impl Iterator<Item = TermId> {
        varint::ids(self.records.get(doc).as_deref().unwrap_or_default())
    }

    /// Replaces the tags of a document by those in these values.
    pub(crate) fn set(&mut self, doc: DocId, values: &[Text<'_>], budget: &mut Budget) {
        let mut new = SmallVec::<TermId, 8>::new();
        for value in values {
            budget.spend(value.len());
            for part in value.split(|&byte| Some(byte) == self.separator) {
                let tag = if self.separator.is_some() { trim(part) } else { part };
                if self.index_empty || !tag.is_empty() {
                    let tag = if self.is_case_sensitive { tag.into() } else { text::lowercase(tag) };
                    new.push(self.dictionary.intern(&tag).0);
                }
            }
        }
        budget.spend(50 * new.len());
        new.sort_unstable();
        new.dedup();
        let old: SmallVec<TermId, 8> = self.tags(doc).collect();
        if old == new {
            return;
        }
        budget.spend(POSTING_NS * (old.len() + new.len()));
        let mut record = Vec::new();
        for &term in &new {
            varint::push(&mut record, term as usize);
            if old.binary_search(&term).is_err() {
                self.dictionary.insert(term, Posting { doc, fields: u8::MAX, frequency: 1 });
            }
        }
        for term in old {
            if new.binary_search(&term).is_err() && self.dictionary.remove(term, doc) {
                self.dictionary.release(term);
            }
        }
        self.records.replace(doc, (!record.is_empty()).then(|| record[..].into()));
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.dictionary.memory_bytes() + self.records.memory_bytes()
    }

    #[cfg(test)]
    pub(crate) fn check_invariants(&self) {
        let docs = self.records.checked_cells().into_iter().map(|(doc, _)| doc);
        let mut expected: Vec<_> = docs.flat_map(|doc| self.tags(doc).map(move |term| (term, doc))).collect();
        expected.sort_unstable();
        let postings = self.dictionary.checked_postings();
        assert!(postings.iter().map(|(term, posting)| (*term, posting.doc)).eq(expected.iter().copied()));
        expected.dedup_by_key(|(term, _)| *term);
        assert_eq!(expected.len(), self.dictionary.terms().len());
    }
}

/// Strips what C's `isspace` accepts, which includes the vertical tab.
fn trim(mut tag: &[u8]) -> &[u8] {
    while let [b' ' | b'\t'..=b'\r', rest @ ..] | [rest @ .., b' ' | b'\t'..=b'\r'] = tag {
        tag = rest;
    }
    tag
}
