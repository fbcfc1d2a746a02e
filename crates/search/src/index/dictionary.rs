//! An inverted index: terms, and for each term the documents that contain it.

use std::cmp::Ordering;

use super::DocId;
use super::column::{Cell, Column};
use super::interner::Interner;
use super::sorted::{KeyedId, Runs, SortedList};

const INLINE_POSTINGS_MAX: usize = 3;

/// The id of a term in its dictionary. It is reused once the term has been released.
pub(crate) type TermId = u32;

pub(crate) struct Dictionary {
    terms: Interner,
    /// The terms in lexicographic order, keyed by their first eight bytes.
    order: SortedList<KeyedId>,
    postings: Column<Postings>,
    posting_count: usize,
}

/// The occurrences of a term in one document.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(C, packed(2))]
pub(crate) struct Posting {
    pub(crate) doc: DocId,
    /// A bitmask of the TEXT fields that contain the term.
    pub(crate) fields: u8,
    /// The weighted number of occurrences. It saturates at 255; the exact number can then be computed from the
    /// document's record of words (see `full_text`).
    pub(crate) frequency: u8,
}

/// The postings of a term, in the order of documents. Most terms are rare, and need no allocation.
#[derive(Clone)]
pub(crate) enum Postings {
    Inline(u8, [Posting; INLINE_POSTINGS_MAX]),
    List(Box<SortedList<Posting>>),
}

impl Dictionary {
    pub(crate) fn new(seed: u64) -> Dictionary {
        let terms = Interner::new(seed);
        Dictionary { terms, order: SortedList::default(), postings: Column::default(), posting_count: 0 }
    }

    pub(crate) fn terms(&self) -> &Interner {
        &self.terms
    }

    pub(crate) fn posting_count(&self) -> usize {
        self.posting_count
    }

    #[inline]
    pub(crate) fn postings(&self, term: TermId) -> &Postings {
        self.postings.get(term)
    }

    /// The terms that are not less than `from`, in lexicographic order.
    pub(crate) fn terms_from<'a>(&'a self, from: &[u8]) -> impl Iterator<Item = TermId> + use<'a> {
        self.order.runs_from(compare_with(&self.terms, from)).flatten().map(|entry| entry.id)
    }

    /// Adds a term if it is absent. Returns its ID, and whether the term is new.
    pub(crate) fn intern(&mut self, bytes: &[u8]) -> (TermId, bool) {
        let (id, is_new) = self.terms.intern(bytes);
        if is_new {
            self.order.insert(KeyedId { key: sort_key(bytes), id }, compare_with(&self.terms, bytes));
        }
        (id, is_new)
    }

    /// Removes a term that has no postings, and frees its ID.
    pub(crate) fn release(&mut self, term: TermId) {
        debug_assert!(self.postings(term).is_vacant());
        self.order.remove(compare_with(&self.terms, self.terms.bytes(term)));
        self.terms.remove(term);
    }

    /// Inserts or replaces the posting of a document.
    pub(crate) fn insert(&mut self, term: TermId, posting: Posting) {
        self.edit(term, |postings| postings.insert(posting));
    }

    /// Removes the posting of a document. Returns true if the term has no postings left.
    pub(crate) fn remove(&mut self, term: TermId, doc: DocId) -> bool {
        self.edit(term, |postings| postings.remove(doc)) == 0
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        self.terms.memory_bytes() + self.order.memory_bytes() + self.postings.memory_bytes()
    }

    /// Applies `change` to a term's postings, and returns their new number.
    fn edit(&mut self, term: TermId, change: impl FnOnce(&mut Postings)) -> usize {
        self.postings.update(term, |postings| {
            self.posting_count -= postings.len();
            change(postings);
            self.posting_count += postings.len();
            postings.len()
        })
    }

    /// All postings, by term and then by document. Panics if an invariant is violated.
    #[cfg(test)]
    pub(crate) fn checked_postings(&self) -> Vec<(TermId, Posting)> {
        let order = self.order.checked_items();
        assert_eq!(order.len(), self.terms.checked_ids().len());
        assert!(order.is_sorted_by(|left, right| self.terms.bytes(left.id) < self.terms.bytes(right.id)));
        let mut all = Vec::new();
        for (term, postings) in self.postings.checked_cells() {
            all.extend(postings.runs_from(0).flatten().map(|posting| (term, *posting)));
        }
        assert_eq!(all.len(), self.posting_count);
        all
    }
}

fn sort_key(bytes: &[u8]) -> u64 {
    u64::from_be_bytes(std::array::from_fn(|index| bytes.get(index).copied().unwrap_or(0)))
}

fn compare_with(terms: &Interner, target: &[u8]) -> impl Fn(&KeyedId) -> Ordering {
    let target_key = sort_key(target);
    move |&KeyedId { key, id }| key.cmp(&target_key).then_with(|| terms.bytes(id).cmp(target))
}

impl Postings {
    pub(crate) fn len(&self) -> usize {
        match self {
            Postings::Inline(len, _) => usize::from(*len),
            Postings::List(list) => list.len(),
        }
    }

    /// The postings of the documents whose ID is at least `doc`, as consecutive slices.
    #[inline]
    pub(crate) fn runs_from(&self, doc: DocId) -> Runs<'_, Posting> {
        match self {
            Postings::Inline(len, items) => {
                let items = &items[..usize::from(*len)];
                Runs::of(&items[items.partition_point(|item| item.doc < doc)..])
            }
            Postings::List(list) => list.runs_from(by_doc(doc)),
        }
    }

    /// The first posting whose document ID is at least `doc`.
    pub(crate) fn first_from(&self, doc: DocId) -> Option<Posting> {
        self.runs_from(doc).next().map(|run| run[0])
    }

    fn insert(&mut self, posting: Posting) {
        match self {
            Postings::List(list) => list.insert(posting, by_doc(posting.doc)),
            Postings::Inline(len, items) => match items[..usize::from(*len)].binary_search_by(by_doc(posting.doc)) {
                Ok(offset) => items[offset] = posting,
                Err(offset) if usize::from(*len) < INLINE_POSTINGS_MAX => {
                    items[offset..].rotate_right(1);
                    items[offset] = posting;
                    *len += 1;
                }
                Err(_) => {
                    let mut list = Postings::List(Box::default());
                    for item in items.iter().chain([&posting]) {
                        list.insert(*item);
                    }
                    *self = list;
                }
            },
        }
    }

    fn remove(&mut self, doc: DocId) {
        match self {
            Postings::Inline(len, items) => {
                if let Ok(offset) = items[..usize::from(*len)].binary_search_by(by_doc(doc)) {
                    items[offset..].rotate_left(1);
                    *len -= 1;
                }
            }
            Postings::List(list) => {
                list.remove(by_doc(doc));
                if list.len() < INLINE_POSTINGS_MAX {
                    let mut inline = Postings::VACANT;
                    for item in self.runs_from(0).flatten() {
                        inline.insert(*item);
                    }
                    *self = inline;
                }
            }
        }
    }
}

fn by_doc(doc: DocId) -> impl Fn(&Posting) -> Ordering {
    move |posting| { posting.doc }.cmp(&doc)
}

impl Cell for Postings {
    const VACANT: Postings = Postings::Inline(0, [Posting { doc: 0, fields: 0, frequency: 0 }; INLINE_POSTINGS_MAX]);

    fn is_vacant(&self) -> bool {
        self.len() == 0
    }

    fn heap_bytes(&self) -> usize {
        if let Postings::List(list) = self { size_of::<SortedList<Posting>>() + list.memory_bytes() } else { 0 }
    }
}
