//! The index that finds the candidates for a filter on the labels of time series.
//!
//! The index is the tree of a sorted set, so its entries are packed, and defragmentation moves them a leaf at a time.
//! A member is the name of a key, and its score is a *term*: the hash of one of the series' labels. Different labels
//! can have the same term, which only adds candidates.

use std::ops::Bound::Included;

use russet_timeseries::{Filter, Labels};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::storage::Mover;
use crate::storage::mover::TreePath;
use crate::storage::zset::score_tree::ScoreTree;

/// Each entry has a copy of its key's name. A series whose copies would take more is `UNLISTED` instead.
const NAME_COPIES_BYTES_MAX: usize = 32 * 1024;

/// The term of every series that is listed under its labels.
const LISTED: Term = -1.0;
/// The only term of the other series that have labels. They are candidates for every filter.
const UNLISTED: Term = -2.0;

/// A whole number.
type Term = f64;

/// The keys of the series that have each label. None while it is empty.
#[derive(Default)]
pub struct LabelIndex(Option<ScoreTree>);

/// A position in the candidates for a filter. It stays valid when the index changes.
pub struct LabelScan {
    /// The terms whose keys remain. The last one is being scanned.
    terms: Vec<Term>,
    /// The last key that was found for that term.
    after: Option<Vec<u8>>,
}

/// The position of defragmentation in the index.
#[derive(Clone, Copy, Debug, Default)]
pub struct LabelCursor(TreePath);

impl LabelIndex {
    pub fn insert(&mut self, key: &[u8], labels: &Labels) {
        for term in terms_of_series(key, labels) {
            self.insert_entry(term, key);
        }
    }

    pub fn remove(&mut self, key: &[u8], labels: &Labels) {
        let Some(tree) = &mut self.0 else { return };
        for term in terms_of_series(key, labels) {
            tree.remove(term, key);
        }
        if tree.is_empty() {
            self.0 = None;
        }
    }

    /// Takes over the series of another index.
    pub fn absorb(&mut self, other: LabelIndex) {
        for (term, key) in other.0.iter().flat_map(ScoreTree::iter) {
            self.insert_entry(term, key);
        }
    }

    /// Starts a scan of the series that satisfy the filter's most selective condition.
    pub fn scan(&self, filter: &Filter) -> LabelScan {
        let conditions = filter
            .required_labels()
            .map(|(name, values)| -> Vec<Term> { values.iter().map(|value| term_of_label(name, value)).collect() });
        let most_selective = conditions.min_by_key(|terms| terms.iter().map(|&term| self.count(term)).sum::<u64>());
        let mut terms = most_selective.unwrap_or_else(|| vec![LISTED]);
        terms.push(UNLISTED);
        LabelScan { terms, after: None }
    }

    /// The next candidate. A series that has several of the wanted values appears once for each.
    pub fn next(&self, scan: &mut LabelScan) -> Option<Vec<u8>> {
        let tree = self.0.as_ref()?;
        loop {
            let term = *scan.terms.last()?;
            let after = scan.after.take();
            let is_passed = |key: &[u8]| after.as_deref().is_some_and(|after| key <= after);
            let rank = tree.partition_point(|other, key| other < term || other == term && is_passed(key));
            if let Some((_, key)) = tree.select(rank).filter(|&(other, _)| other == term) {
                scan.after = Some(key.to_vec());
                return Some(key.to_vec());
            }
            scan.terms.pop();
        }
    }

    /// Defragments one leaf. Returns the position of the next, if there is one.
    pub fn defragment(&mut self, cursor: LabelCursor, mover: &mut Mover) -> Option<LabelCursor> {
        self.0.as_mut()?.move_nodes(cursor.0, mover).map(LabelCursor)
    }

    fn insert_entry(&mut self, term: Term, key: &[u8]) {
        self.0.get_or_insert_with(ScoreTree::new).insert(term, key);
    }

    fn count(&self, term: Term) -> u64 {
        let Some(tree) = &self.0 else { return 0 };
        let ranks = tree.score_range(Included(term), Included(term));
        ranks.end - ranks.start
    }
}

fn terms_of_series(key: &[u8], labels: &Labels) -> Vec<Term> {
    let label_count = labels.iter().len();
    if label_count == 0 {
        return Vec::new();
    }
    if label_count.saturating_mul(key.len()) > NAME_COPIES_BYTES_MAX {
        return vec![UNLISTED];
    }
    labels.iter().map(|(name, value)| term_of_label(name, value)).chain([LISTED]).collect()
}

/// A term has 31 bits, because the tree stores such scores in four bytes.
fn term_of_label(name: &[u8], value: &[u8]) -> Term {
    (xxh3_64_with_seed(value, xxh3_64(name)) >> 33) as Term
}
