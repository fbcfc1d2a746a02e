//! The labels of a series, filters on them, and the index that finds the series for a filter.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use crate::{Error, Key, Relocator};

/// Up to this many pairs of a condition and a label are compared directly. Beyond it, the labels are sorted first.
const PAIRS_COMPARED_MAX: usize = 1024;

/// Pairs of a name and a value. A name may repeat.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Labels(Arc<[[Box<[u8]>; 2]]>);

/// Conditions that must all hold. Without any, it matches every series that has labels.
#[derive(Clone, Debug, Default)]
pub struct Filter(Vec<Matcher>);

#[derive(Clone, Debug)]
struct Matcher {
    name: Vec<u8>,
    /// Sorted. None stands for any value.
    values: Option<Vec<Vec<u8>>>,
    /// Must the series have such a label, or lack it?
    is_required: bool,
}

/// The keys of the series that have each label.
#[derive(Default)]
pub struct LabelIndex(BTreeMap<Vec<u8>, BTreeSet<Key>>);

/// An entry of the label index: a term, and a key that has it.
#[derive(Clone, Debug, Default)]
pub struct IndexEntry {
    term: Vec<u8>,
    key: Key,
}

/// A position in the candidates for a filter. It stays valid when the index changes.
pub struct LabelScan {
    /// The terms whose keys remain. The last one is being scanned.
    terms: Vec<Vec<u8>>,
    after: Bound<Key>,
}

impl Labels {
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&[u8], &[u8])> {
        self.0.iter().map(|[name, value]| (&**name, &**value))
    }

    pub(crate) fn heap_bytes(&self) -> usize {
        size_of_val(&*self.0) + self.iter().map(|(name, value)| name.len() + value.len()).sum::<usize>()
    }

    pub(crate) fn relocate(&mut self, relocator: &mut impl Relocator) {
        /// Bounds the time of a defragmentation step. Further labels stay in place.
        const LABELS_MAX: usize = 256;
        let Some(labels) = Arc::get_mut(&mut self.0) else { return };
        for [name, value] in labels.iter_mut().take(LABELS_MAX) {
            relocator.bytes(name);
            relocator.bytes(value);
        }
    }

    /// The terms under which the index lists a series. The empty term lists all that have labels.
    fn terms(&self) -> impl Iterator<Item = Vec<u8>> {
        self.iter().map(|(name, value)| term(name, value)).chain(self.0.first().map(|_| Vec::new()))
    }
}

impl<T: Into<Box<[u8]>>> FromIterator<(T, T)> for Labels {
    fn from_iter<I: IntoIterator<Item = (T, T)>>(pairs: I) -> Labels {
        Labels(pairs.into_iter().map(|(name, value)| [name.into(), value.into()]).collect())
    }
}

impl Filter {
    /// Parses expressions such as `name=value`, `name!=(a,b)` and `name=`. One of them must require a value.
    pub(crate) fn parse(expressions: &[&[u8]]) -> Result<Filter, Error> {
        let matchers: Option<Vec<_>> = expressions.iter().map(|text| Matcher::parse(text)).collect();
        let matchers = matchers.ok_or(Error::Text("failed parsing labels"))?;
        match matchers.iter().any(|matcher| matcher.required_values().is_some()) {
            true => Ok(Filter(matchers)),
            false => Err(Error::Text("please provide at least one matcher")),
        }
    }

    /// The work of `matches`, in the units of a query's budget.
    pub fn cost(&self) -> usize {
        4 * self.0.len()
    }

    pub fn matches(&self, labels: &Labels) -> bool {
        if self.0.len() * labels.0.len() > PAIRS_COMPARED_MAX {
            let sorted: BTreeSet<(&[u8], &[u8])> = labels.iter().collect();
            return self.0.iter().all(|Matcher { name, values, is_required }| {
                let is_present = match values {
                    Some(values) => values.iter().any(|value| sorted.contains(&(name, value))),
                    None => sorted.range((&name[..], &[][..])..).next().is_some_and(|label| label.0 == name),
                };
                is_present == *is_required
            });
        }
        self.0.iter().all(|Matcher { name, values, is_required }| {
            let is_listed =
                |value| values.as_ref().is_none_or(|all| all.binary_search_by(|it| it[..].cmp(value)).is_ok());
            labels.iter().any(|label| label.0 == name && is_listed(label.1)) == *is_required
        })
    }
}

impl Matcher {
    fn parse(text: &[u8]) -> Option<Matcher> {
        let is_negated = text.windows(2).any(|pair| pair == b"!=");
        let is_operator = |byte: &u8| *byte == b'=' || is_negated && *byte == b'!';
        text.iter().position(is_operator)?;
        let mut parts = text.split(is_operator).filter(|part| !part.is_empty());
        let name = parts.next()?.to_vec();
        let mut values: Vec<Vec<u8>> = match parts.next() {
            None => return Some(Matcher { name, values: None, is_required: is_negated }),
            Some(b"()") => Vec::new(),
            Some([b'(', list @ ..]) => {
                list.strip_suffix(b")")?.split(|byte| *byte == b',').map(<[u8]>::to_vec).collect()
            }
            Some(value) => vec![value.to_vec()],
        };
        values.sort_unstable();
        values.dedup();
        (!values.iter().any(Vec::is_empty)).then_some(Matcher { name, values: Some(values), is_required: !is_negated })
    }

    fn required_values(&self) -> Option<&[Vec<u8>]> {
        if self.is_required { self.values.as_deref() } else { None }
    }
}

impl LabelIndex {
    pub fn insert(&mut self, key: &Key, labels: &Labels) {
        for term in labels.terms() {
            self.0.entry(term).or_default().insert(key.clone());
        }
    }

    pub fn remove(&mut self, key: &[u8], labels: &Labels) {
        for term in labels.terms() {
            self.remove_entry(&term, key);
        }
    }

    /// Defragments a part of the index. The nodes of its trees cannot be moved, so this removes some entries, beginning
    /// at `first`, and inserts them again. It calls `after_removal` in between. Returns the next entry, if any.
    pub fn reinsert(&mut self, first: &IndexEntry, after_removal: impl FnOnce()) -> Option<IndexEntry> {
        const ENTRIES_MAX: usize = 512;
        const TERM_BYTES_MAX: usize = 64 * 1024;
        let mut entries = Vec::new();
        let mut term_bytes = 0;
        let mut next = None;
        for entry in self.entries_from(first) {
            if entries.len() == ENTRIES_MAX || term_bytes >= TERM_BYTES_MAX {
                next = Some(entry);
                break;
            }
            term_bytes += entry.term.len();
            entries.push(entry);
        }
        if entries.is_empty() {
            return None;
        }
        for entry in &entries {
            self.remove_entry(&entry.term, &entry.key);
        }
        after_removal();
        // Ascending insertions leave the nodes half full, which could take more memory than before. A second round with
        // every third entry fills them.
        let (second_round, first_round): (Vec<_>, Vec<_>) =
            entries.into_iter().enumerate().partition(|(index, _)| index % 3 == 0);
        for (_, entry) in first_round.into_iter().chain(second_round) {
            self.0.entry(entry.term).or_default().insert(entry.key);
        }
        next
    }

    fn entries_from(&self, first: &IndexEntry) -> impl Iterator<Item = IndexEntry> {
        self.0.range::<Vec<u8>, _>(&first.term..).flat_map(move |(term, keys)| {
            let start = if *term == first.term { Bound::Included(&first.key) } else { Bound::Unbounded };
            let keys = keys.range::<Key, _>((start, Bound::Unbounded));
            keys.map(move |key| IndexEntry { term: term.clone(), key: key.clone() })
        })
    }

    fn remove_entry(&mut self, term: &[u8], key: &[u8]) {
        let Some(keys) = self.0.get_mut(term) else { return };
        keys.remove(key);
        if keys.is_empty() {
            self.0.remove(term);
        }
    }

    /// Takes over the series of another index.
    pub fn absorb(&mut self, other: LabelIndex) {
        for (term, keys) in other.0 {
            self.0.entry(term).or_default().extend(keys);
        }
    }

    /// Starts a scan of the series that satisfy the filter's most selective condition.
    pub fn scan(&self, filter: &Filter) -> LabelScan {
        let terms_of = |matcher: &Matcher| -> Option<Vec<_>> {
            Some(matcher.required_values()?.iter().map(|value| term(&matcher.name, value)).collect())
        };
        let count = |terms: &Vec<_>| terms.iter().filter_map(|term| self.0.get(term)).map(BTreeSet::len).sum::<usize>();
        let terms = filter.0.iter().filter_map(terms_of).min_by_key(count);
        LabelScan { terms: terms.unwrap_or_else(|| vec![Vec::new()]), after: Bound::Unbounded }
    }

    /// The next candidate. A series that has several of the wanted values appears once for each.
    pub fn next(&self, scan: &mut LabelScan) -> Option<Key> {
        loop {
            let after = std::mem::replace(&mut scan.after, Bound::Unbounded);
            let keys = self.0.get(scan.terms.last()?);
            if let Some(key) = keys.and_then(|keys| keys.range::<Key, _>((after, Bound::Unbounded)).next()) {
                scan.after = Bound::Excluded(key.clone());
                return Some(key.clone());
            }
            scan.terms.pop();
        }
    }
}

/// Different labels can have the same term, which only adds candidates.
fn term(name: &[u8], value: &[u8]) -> Vec<u8> {
    [name, b"=", value].concat()
}
