//! The operators on words and tags.

use std::cmp::Reverse;
use std::collections::binary_heap::PeekMut;
use std::collections::{BTreeMap, BinaryHeap};
use std::ops::Range;

use smallvec::SmallVec;

use super::Visit;
use super::operator::Plan;
use super::pattern::TermPattern;
use super::proximity::{self, Spans};
use super::score::Scoring;
use crate::Budget;
use crate::index::dictionary::{Dictionary, Posting, Postings, TermId};
use crate::index::id_set::Bitmap;
use crate::index::{DocId, Index, varint};
use crate::query::Pattern;
use crate::schema::FieldId;

/// Checking one document's record takes about as long as testing this many dictionary terms against a pattern.
const TERMS_PER_RECORD: usize = 32;
/// Looking up one document takes about as long as reading this many postings.
const POSTINGS_PER_LOOKUP: usize = 32;
const LOOKUP_NS: usize = 80;
/// The estimated time to build a `Concordance`, and the additional time per byte of the document's record.
const CONCORDANCE_NS: usize = 20_000;
const CONCORDANCE_NS_PER_BYTE: usize = 50;
/// The time to collect and sort one span.
const SPAN_NS: usize = 40;

/// The dictionary in which a term is looked up.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Source {
    Words,
    Stems,
    Tags(FieldId),
}

pub(crate) enum Selector {
    /// A list of distinct exact terms.
    Exact(Vec<Vec<u8>>),
    Pattern(TermPattern),
}

/// Matches the documents that have any of the selected terms in any of the fields.
pub(crate) struct TermScan {
    source: Source,
    /// The searched fields, in ascending order.
    fields: Vec<FieldId>,
    /// The fields' bits in `Posting::fields`.
    field_bits: u8,
    /// Is one of the bits in `field_bits` shared with a field that the query does not search?
    has_shared_bit: bool,
    selector: Selector,
    state: State,
    terms: Vec<Term>,
    posting_count: usize,
    /// A min-heap with one item for each term that has further postings: a lower bound on its next document, and its
    /// index in `terms`.
    queue: BinaryHeap<Reverse<(DocId, u32)>>,
    /// The postings of the current window, by document, if scores are needed.
    hits: Vec<Hit>,
    next_hit: usize,
    /// An index version, and the ascending ids of the exact terms at that version. Used for documents that are
    /// evaluated against their records instead of the bitmaps.
    resolved: Option<(u64, SmallVec<TermId, 2>)>,
}

enum State {
    /// The selection of terms continues at this position among the exact terms, or at this id in the dictionary.
    SelectingAt(usize),
    /// The term at which the selection continues, and the number of terms tested so far.
    SelectingFrom(Vec<u8>, usize),
    Selected,
    /// Term expansion was abandoned, because the pattern matches too many terms or the query has few candidates. Each
    /// candidate's record is checked instead.
    Abandoned,
}

struct Term {
    id: TermId,
    /// The term's inverse document frequency, computed on first use.
    idf: Option<f64>,
}

struct Hit {
    doc: DocId,
    frequency: u8,
    idf: f64,
}

/// An index of the occurrences of each word and stem in one document. It saves a query with many terms from reading the
/// document's whole record for each term.
#[derive(Default)]
pub(crate) struct Concordance {
    words: BTreeMap<TermId, Vec<(FieldId, usize)>>,
    stems: BTreeMap<TermId, Vec<(FieldId, usize)>>,
}

/// Consecutive words within one value of a field.
pub(crate) struct Phrase {
    fields: Vec<FieldId>,
    words: Vec<Vec<u8>>,
    /// An index version, and the encoded IDs of the phrase's words at that version. The inner None means that a word is
    /// not in the dictionary.
    resolved: Option<(u64, Option<Vec<u8>>)>,
}

impl Selector {
    /// The exact terms among the patterns.
    pub(crate) fn exact<'a>(patterns: impl IntoIterator<Item = &'a Pattern>) -> Selector {
        let exact = |pattern: &Pattern| if let Pattern::Exact(term) = pattern { Some(term.clone()) } else { None };
        let mut terms: Vec<_> = patterns.into_iter().filter_map(exact).collect();
        terms.sort_unstable();
        terms.dedup();
        Selector::Exact(terms)
    }
}

impl Source {
    fn dictionary(self, index: &Index) -> &Dictionary {
        match self {
            Source::Words => index.text.words(),
            Source::Stems => index.text.stems(),
            Source::Tags(field) => index.tags(field).expect("the compiler has checked the field").dictionary(),
        }
    }
}

impl TermScan {
    pub(crate) fn new(index: &Index, source: Source, fields: &[FieldId], selector: Selector) -> TermScan {
        let mut fields = fields.to_vec();
        fields.sort_unstable();
        let mut field_bits = 0;
        let mut other_bits = 0;
        for (id, field) in (0..).zip(index.text.fields()) {
            *if fields.binary_search(&id).is_ok() { &mut field_bits } else { &mut other_bits } |= field.bit;
        }
        if let Source::Tags(_) = source {
            field_bits = u8::MAX;
            other_bits = 0;
        }
        let state = match &selector {
            Selector::Pattern(pattern) if !pattern.prefix().is_empty() => {
                State::SelectingFrom(pattern.prefix().to_vec(), 0)
            }
            _ => State::SelectingAt(0),
        };
        TermScan {
            source,
            fields,
            field_bits,
            has_shared_bit: field_bits & other_bits != 0,
            selector,
            state,
            terms: Vec::new(),
            posting_count: 0,
            queue: BinaryHeap::new(),
            hits: Vec::new(),
            next_hit: 0,
            resolved: None,
        }
    }

    pub(crate) fn has_pattern(&self) -> bool {
        matches!(self.selector, Selector::Pattern(_))
    }

    /// Selects the dictionary terms that the operator matches. Returns None if the budget is spent first.
    pub(crate) fn prepare(
        &mut self,
        index: &Index,
        bound: usize,
        expansions: &mut usize,
        budget: &mut Budget,
    ) -> Option<Plan> {
        let dictionary = self.source.dictionary(index);
        let selected = self.terms.len();
        self.state = self.select(dictionary, bound.saturating_mul(TERMS_PER_RECORD), expansions, budget);
        let documents = index.documents.live.len();
        if let State::Abandoned = self.state {
            (self.terms, self.queue) = Default::default();
            return Some(Plan { estimate: documents, postings: 0, is_exact: false });
        }
        for (position, term) in (0..).zip(&self.terms).skip(selected) {
            let postings = dictionary.postings(term.id);
            self.posting_count += postings.len();
            self.queue.extend(postings.first_from(0).map(|first| Reverse((first.doc, position))));
        }
        let postings = self.posting_count;
        let plan = Plan { estimate: postings.min(documents), postings, is_exact: !self.has_shared_bit };
        matches!(self.state, State::Selected).then_some(plan)
    }

    /// Appends the selected terms of `dictionary` to `terms`, as far as the budget allows, and returns the scan's next
    /// `State`.
    fn select(
        &mut self,
        dictionary: &Dictionary,
        tested_max: usize,
        expansions: &mut usize,
        budget: &mut Budget,
    ) -> State {
        let names = dictionary.terms();
        // The closure returns false if the query has exceeded its limit on expanded terms.
        let mut test = |terms: &mut Vec<Term>, pattern: &TermPattern, id: TermId, budget: &mut Budget| {
            budget.spend(pattern.cost_ns(names.bytes(id)));
            if pattern.matches(names.bytes(id)) {
                let Some(left) = expansions.checked_sub(1) else { return false };
                *expansions = left;
                budget.spend(2 * LOOKUP_NS);
                terms.push(Term { id, idf: None });
            }
            true
        };
        match (&self.selector, &self.state) {
            (Selector::Exact(terms), &State::SelectingAt(start)) => {
                for (position, term) in terms.iter().enumerate().skip(start) {
                    if budget.is_spent() && position > start {
                        return State::SelectingAt(position);
                    }
                    budget.spend(2 * LOOKUP_NS);
                    self.terms.extend(names.find(term).map(|id| Term { id, idf: None }));
                }
            }
            (Selector::Pattern(_), State::SelectingAt(_)) if names.len() > tested_max => return State::Abandoned,
            (Selector::Pattern(pattern), &State::SelectingAt(start)) => {
                for id in start as TermId..names.end() {
                    if !test(&mut self.terms, pattern, id, budget) {
                        return State::Abandoned;
                    }
                    if budget.is_spent() {
                        return State::SelectingAt(id as usize + 1);
                    }
                }
            }
            (Selector::Pattern(pattern), State::SelectingFrom(from, start)) => {
                let ids = dictionary.terms_from(from).take_while(|&id| names.bytes(id).starts_with(pattern.prefix()));
                for (tested, id) in (*start..).zip(ids) {
                    if budget.is_spent() && tested > *start {
                        return State::SelectingFrom(names.bytes(id).to_vec(), tested);
                    }
                    if tested > tested_max || !test(&mut self.terms, pattern, id, budget) {
                        return State::Abandoned;
                    }
                }
            }
            _ => {}
        }
        State::Selected
    }

    pub(crate) fn next_candidate(&self, from: DocId) -> Option<DocId> {
        match self.state {
            State::Abandoned => Some(from),
            _ => self.queue.peek().map(|Reverse((next, _))| from.max(*next)),
        }
    }

    /// Removes the candidates that have none of the terms.
    pub(crate) fn retain(
        &mut self,
        index: &Index,
        window: &Range<DocId>,
        bitmap: &mut Bitmap,
        scoring: Option<&Scoring>,
        budget: &mut Budget,
    ) {
        if let State::Abandoned = self.state {
            return;
        }
        let dictionary = self.source.dictionary(index);
        let documents = index.documents.live.len();
        let candidates = std::mem::replace(bitmap, Bitmap::EMPTY);
        let mut term_count = 0;
        self.hits.clear();
        self.next_hit = 0;
        while let Some(mut top) = self.queue.peek_mut()
            && top.0.0 < window.end
        {
            let term = &mut self.terms[top.0.1 as usize];
            let postings = dictionary.postings(term.id);
            let idf = scoring.map(|scoring| *term.idf.get_or_insert_with(|| scoring.idf(postings.len())));
            let expected = postings.len() * window.len() / documents.max(1);
            let next = read_window(postings, window, &candidates, expected, budget, |posting| {
                if posting.fields & self.field_bits != 0 {
                    bitmap.insert(posting.doc);
                    self.hits.extend(idf.map(|idf| Hit { doc: posting.doc, frequency: posting.frequency, idf }));
                }
            });
            match next {
                Some(next) => top.0.0 = next,
                None => drop(PeekMut::pop(top)),
            }
            term_count += 1;
        }
        if term_count > 1 {
            budget.spend(15 * self.hits.len());
            self.hits.sort_by_key(|hit| hit.doc);
        }
    }

    /// The score if the document matches. With `is_known`, the current window's bitmap has already proved the match.
    #[inline]
    pub(crate) fn evaluate(&mut self, visit: &mut Visit<'_>, scoring: Option<&Scoring>, is_known: bool) -> Option<f64> {
        let from_hits = if is_known { scoring.and_then(|scoring| self.score_hits(visit, scoring)) } else { None };
        from_hits.or_else(|| self.score_posting(visit, scoring).unwrap_or_else(|| self.score_record(visit, scoring)))
    }

    /// Looks a single word up in its postings, which is faster than reading a long text. Returns None if the postings
    /// cannot decide, `Some(None)` if the document does not match, and otherwise the score.
    #[inline(never)]
    fn score_posting(&self, visit: &mut Visit<'_>, scoring: Option<&Scoring>) -> Option<Option<f64>> {
        let (Source::Words | Source::Stems, Selector::Exact(terms)) = (self.source, &self.selector) else {
            return None;
        };
        let [word] = &terms[..] else { return None };
        if self.has_shared_bit || !visit.due_expiries.is_empty() {
            return None;
        }
        visit.cost_ns += 2 * LOOKUP_NS;
        let dictionary = self.source.dictionary(visit.index);
        let Some(postings) = dictionary.terms().find(word).map(|id| dictionary.postings(id)) else { return Some(None) };
        let is_match = |posting: &Posting| posting.doc == visit.doc && posting.fields & self.field_bits != 0;
        let Some(Posting { doc, frequency, .. }) = postings.first_from(visit.doc).filter(is_match) else {
            return Some(None);
        };
        let score = |scoring: &Scoring| scoring.term(visit.index, doc, scoring.idf(postings.len()), frequency.into());
        (frequency < u8::MAX).then(|| Some(scoring.map_or(0.0, score)))
    }

    /// Scores the document from the postings of the current window. None if a frequency has saturated. Documents must
    /// be visited in ascending order.
    #[inline]
    fn score_hits(&mut self, visit: &mut Visit<'_>, scoring: &Scoring) -> Option<f64> {
        let mut score = 0.0;
        while let Some(hit) = self.hits.get(self.next_hit).filter(|hit| hit.doc <= visit.doc) {
            self.next_hit += 1;
            if hit.doc == visit.doc {
                if hit.frequency == u8::MAX {
                    return None;
                }
                visit.cost_ns += 6;
                score = scoring.either(score, scoring.term(visit.index, hit.doc, hit.idf, hit.frequency.into()));
            }
        }
        Some(score)
    }

    #[inline(never)]
    fn score_record(&mut self, visit: &mut Visit<'_>, scoring: Option<&Scoring>) -> Option<f64> {
        let mut found = SmallVec::<Occurrence, 8>::new();
        self.occurrences(visit, |occurrence| found.push(occurrence));
        let Some(scoring) = scoring else { return found.iter().any(|found| found.is_in_fields).then_some(0.0) };
        found.sort_unstable_by_key(|found| found.term);
        let dictionary = self.source.dictionary(visit.index);
        let terms = found.chunk_by(|left, right| left.term == right.term);
        let scores = terms.filter(|all| all.iter().any(|found| found.is_in_fields)).map(|all| {
            let frequency = all.iter().fold(0, |sum, found| found.frequency.saturating_add(sum));
            scoring.term(visit.index, visit.doc, scoring.idf(dictionary.postings(all[0].term).len()), frequency)
        });
        scores.reduce(|left, right| scoring.either(left, right))
    }

    /// Appends the positions of the selected words in the document's text.
    pub(crate) fn positions(&mut self, visit: &mut Visit<'_>, out: &mut Vec<usize>) {
        if !matches!(self.source, Source::Tags(_)) {
            self.occurrences(visit, |occurrence| out.push(occurrence.position));
        }
    }

    /// See `Operator::spans`.
    pub(crate) fn spans(&mut self, visit: &mut Visit<'_>) -> Option<Spans> {
        if matches!(self.source, Source::Tags(_)) {
            return Some(Vec::new());
        }
        let mut spans = Vec::new();
        self.occurrences(visit, |found| spans.extend(found.is_in_fields.then_some(found.position..found.position + 1)));
        visit.cost_ns += SPAN_NS * spans.len();
        (!spans.is_empty()).then(|| proximity::normalized(spans))
    }

    /// Finds the selected terms in the document's record, in any field and in no particular order.
    fn occurrences(&mut self, visit: &mut Visit<'_>, mut found: impl FnMut(Occurrence)) {
        let index = visit.index;
        let doc = visit.doc;
        let names = self.source.dictionary(index).terms();
        let version = index.documents.version;
        if let Selector::Exact(terms) = &self.selector
            && self.resolved.as_ref().is_none_or(|(resolved_at, _)| *resolved_at != version)
        {
            let mut ids: SmallVec<_, _> = terms.iter().filter_map(|term| names.find(term)).collect();
            ids.sort_unstable();
            visit.cost_ns += LOOKUP_NS * terms.len();
            self.resolved = Some((version, ids));
        }
        if visit.cost_ns > CONCORDANCE_NS && !matches!(self.source, Source::Tags(_)) {
            Concordance::build_if_worthwhile(visit);
        }
        let exact = self.resolved.as_ref().map_or(&[][..], |(_, ids)| ids);
        let mut cost_ns = 30;
        let mut is_selected = |term: TermId| match &self.selector {
            Selector::Exact(_) => {
                cost_ns += 4;
                exact.binary_search(&term).is_ok()
            }
            Selector::Pattern(pattern) => {
                cost_ns += pattern.cost_ns(names.bytes(term));
                pattern.matches(names.bytes(term))
            }
        };
        if let Source::Tags(field) = self.source {
            let is_in_fields = !visit.is_expired(field);
            for term in index.tags(field).into_iter().flat_map(|tags| tags.tags(doc)).filter(|&id| is_selected(id)) {
                found(Occurrence { term, position: 0, frequency: 1, is_in_fields });
            }
        } else if let Some(concordance) = &visit.concordance {
            let terms = if self.source == Source::Stems { &concordance.stems } else { &concordance.words };
            let selected: SmallVec<_, 2> = match self.selector {
                Selector::Exact(_) => exact.iter().filter_map(|term| terms.get_key_value(term)).collect(),
                Selector::Pattern(_) => terms.iter().filter(|(term, _)| is_selected(**term)).collect(),
            };
            for (&term, occurrences) in selected {
                cost_ns += LOOKUP_NS + 4 * occurrences.len();
                for &(field, position) in occurrences {
                    let is_in_fields = self.fields.binary_search(&field).is_ok() && !visit.is_expired(field);
                    let options = index.text.fields()[usize::from(field)];
                    let frequency =
                        if self.source == Source::Stems { options.stem_frequency } else { options.word_frequency };
                    if frequency > 0 {
                        found(Occurrence { term, position, frequency, is_in_fields });
                    }
                }
            }
        } else {
            let stem_of = index.text.stemmer(doc);
            for (field, first, words) in index.text.positioned_values(doc) {
                let is_in_fields = self.fields.binary_search(&field).is_ok() && !visit.is_expired(field);
                let options = index.text.fields()[usize::from(field)];
                for (word, position) in varint::ids(words).zip(first..) {
                    let (term, frequency) = match self.source {
                        Source::Stems => (stem_of(word), options.stem_frequency),
                        _ => (Some(word), options.word_frequency),
                    };
                    if let Some(term) = term.filter(|&term| is_selected(term) && frequency > 0) {
                        found(Occurrence { term, position, frequency, is_in_fields });
                    }
                }
            }
        }
        visit.cost_ns += cost_ns;
    }
}

impl Concordance {
    /// Builds the document's concordance once evaluating the document has taken as long as building it would.
    #[inline(never)]
    fn build_if_worthwhile(visit: &mut Visit<'_>) {
        let text = &visit.index.text;
        let cost_ns = CONCORDANCE_NS + CONCORDANCE_NS_PER_BYTE * text.record_bytes(visit.doc);
        if visit.concordance.is_some() || visit.cost_ns < cost_ns {
            return;
        }
        visit.cost_ns += cost_ns;
        let Concordance { words, stems } = &mut **visit.concordance.insert(Box::default());
        let stem_of = text.stemmer(visit.doc);
        for (field, first, ids) in text.positioned_values(visit.doc) {
            for (word, position) in varint::ids(ids).zip(first..) {
                words.entry(word).or_default().push((field, position));
                if let Some(stem) = stem_of(word) {
                    stems.entry(stem).or_default().push((field, position));
                }
            }
        }
    }
}

/// One occurrence of a term in a document.
struct Occurrence {
    term: TermId,
    position: usize,
    frequency: u32,
    /// Is the occurrence in an unexpired field that the query searches?
    is_in_fields: bool,
}

/// Reads a term's postings in the window, and passes the postings of the documents in `candidates` to the callback.
/// Returns a lower bound on the term's first document after the window.
#[inline]
fn read_window(
    postings: &Postings,
    window: &Range<DocId>,
    candidates: &Bitmap,
    expected: usize,
    budget: &mut Budget,
    mut found: impl FnMut(Posting),
) -> Option<DocId> {
    budget.spend(2 * LOOKUP_NS);
    let lookups_max = expected / POSTINGS_PER_LOOKUP;
    if lookups_max > 0 && candidates.members(window.start).nth(lookups_max).is_none() {
        for doc in candidates.members(window.start) {
            budget.spend(LOOKUP_NS);
            if let Some(posting) = postings.first_from(doc)
                && posting.doc == doc
            {
                found(posting);
            }
        }
        return Some(window.end);
    }
    for run in postings.runs_from(window.start) {
        for (count, &posting) in run.iter().enumerate() {
            if posting.doc >= window.end {
                budget.spend(3 * count);
                return Some(posting.doc);
            }
            if candidates.contains(posting.doc) {
                found(posting);
            }
        }
        budget.spend(3 * run.len());
    }
    None
}

impl Phrase {
    pub(crate) fn new(fields: &[FieldId], words: &[Vec<u8>]) -> Phrase {
        let mut fields = fields.to_vec();
        fields.sort_unstable();
        Phrase { fields, words: words.to_vec(), resolved: None }
    }

    pub(crate) fn occurs(&mut self, visit: &mut Visit<'_>) -> bool {
        self.resolve(visit);
        let Some((_, Some(phrase))) = &self.resolved else { return false };
        visit.index.text.values(visit.doc).any(|(field, words)| {
            visit.cost_ns += 100 + words.len() / 4;
            self.searches(visit, field) && varint::contains(words, phrase)
        })
    }

    /// See `Operator::spans`.
    pub(crate) fn spans(&mut self, visit: &mut Visit<'_>) -> Option<Spans> {
        self.resolve(visit);
        let Some((_, Some(phrase))) = &self.resolved else { return None };
        let mut spans = Vec::new();
        for (field, first, words) in visit.index.text.positioned_values(visit.doc) {
            visit.cost_ns += 100 + 4 * words.len();
            if self.searches(visit, field) && words.len() >= phrase.len() {
                spans.extend(varint::find_all(words, phrase).map(|at| first + at..first + at + self.words.len()));
            }
        }
        visit.cost_ns += SPAN_NS * spans.len();
        (!spans.is_empty()).then(|| proximity::normalized(spans))
    }

    fn searches(&self, visit: &Visit<'_>, field: FieldId) -> bool {
        self.fields.binary_search(&field).is_ok() && !visit.is_expired(field)
    }

    fn resolve(&mut self, visit: &mut Visit<'_>) {
        let text = &visit.index.text;
        let version = visit.index.documents.version;
        if self.resolved.as_ref().is_none_or(|(resolved_at, _)| *resolved_at != version) {
            let encoded = self.words.iter().try_fold(Vec::new(), |mut encoded, word| {
                varint::push(&mut encoded, text.words().terms().find(word)? as usize);
                Some(encoded)
            });
            visit.cost_ns += LOOKUP_NS * self.words.len();
            self.resolved = Some((version, encoded));
        }
    }
}
