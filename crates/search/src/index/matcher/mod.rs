//! Finds the documents that match a query, in bounded steps.
//!
//! A query is compiled into a tree of operators. They evaluate one window of consecutive document ids at a time into
//! bitmaps, and the documents of the root's bitmap are then visited one by one: to verify what a bitmap cannot
//! represent (phrases, distances), and to score them. The position of a query is thus only the next document id.
//!
//! The index may change between steps. Bitmaps and term ids stay valid for every document that has not changed since
//! the query began. A document that has changed is evaluated against its own records instead, and one that was added is
//! skipped.

mod knn;
mod operator;
pub(super) mod pattern;
mod proximity;
mod range;
mod score;
mod terms;

use std::ops::{ControlFlow, Range};

use super::id_set::{BLOCK_IDS, Bitmap};
use super::{DocId, Index, varint};
use crate::query::{Expander, Query, QueryOptions, Rescorer, Scorer};
use crate::resp::CommandError;
use crate::schema::{FieldId, Language};
use crate::{Budget, Progress, Scope};
use knn::KnnSearch;
use operator::{Compiler, Operator};
use score::{Rescoring, Scoring};
use terms::Concordance;

/// The maximum number of terms that the patterns of one query expand to. Further patterns are checked document by
/// document.
pub(crate) const EXPANSIONS_MAX: usize = 65_536;
/// A window is narrowed until it is expected to hold at most this many postings.
const WINDOW_POSTINGS_MAX: usize = 8192;
/// The work limit for evaluating word positions (spans) in one document, which cannot be interrupted: a fixed number of
/// estimated nanoseconds, plus an allowance for each byte of the document's record.
const SPANS_NS_MAX: usize = 50_000_000;
const SPANS_NS_PER_RECORD_BYTE: usize = 500;

/// A document that matches.
pub(crate) struct Match<'a> {
    pub(crate) doc: DocId,
    pub(crate) score: f64,
    /// The document's vector distances, in the order of `Matcher::distance_names`; NaN where a distance does not apply.
    pub(crate) distances: &'a [f64],
}

/// An indexed word of a document.
pub(crate) struct Word<'a> {
    pub(crate) field: FieldId,
    pub(crate) bytes: &'a [u8],
    /// Does this occurrence match the query?
    pub(crate) is_match: bool,
}

/// A running query.
pub(crate) struct Matcher {
    filter: Filter,
    knn: Option<KnnSearch>,
    scoring: Option<Scoring>,
    rescoring: Option<Rescoring>,
    /// For BM25STD.NORM: a first run of the query, which finds the highest score.
    survey: Option<Box<Matcher>>,
    distance_names: Vec<Vec<u8>>,
}

/// The scan over the documents that satisfy the condition of a query.
struct Filter {
    root: Operator,
    /// The version of the index when the query began.
    version: u64,
    /// Whether the query can match an absent field, so that the expiry of a hash field can make a document match.
    matches_absence: bool,
    expansions_left: usize,
    /// The document IDs of the current window that have not been visited yet.
    window: Range<DocId>,
    candidates: Bitmap,
    /// The distances of the document that was visited last.
    distances: Vec<f64>,
    /// Whether the evaluation of any document was aborted by the work limit.
    is_aborted: bool,
}

/// The evaluation of one document.
struct Visit<'a> {
    index: &'a Index,
    doc: DocId,
    /// Whether the operators' bitmaps are valid for this document.
    has_bitmaps: bool,
    /// The expiry times of the document's indexed hash fields. Empty unless one of them has expired.
    due_expiries: &'a [(FieldId, i64)],
    now_ms: i64,
    distances: &'a mut [f64],
    cost_ns: usize,
    concordance: Option<Box<Concordance>>,
    /// Whether evaluating the document exceeded the work limit for word positions. The result is then meaningless.
    is_aborted: bool,
}

/// How a document was found.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Origin {
    CurrentWindow,
    Elsewhere,
}

impl Matcher {
    /// Compiles a query for matching, with the options of its request.
    ///
    /// # Errors
    /// If a wildcard pattern or a fuzzy term is too long.
    pub(crate) fn new(
        index: &Index,
        query: &Query,
        options: &QueryOptions,
        needs_scores: bool,
    ) -> Result<Matcher, CommandError> {
        let scorer = needs_scores.then_some(options.scorer);
        let language = options.language.unwrap_or(index.schema.language);
        let compile = || Matcher::compile(index, query, scorer, language, options.expander);
        let rescorer = if needs_scores { options.rescorer } else { None };
        let survey = (rescorer == Some(Rescorer::Norm)).then(|| compile().map(Box::new)).transpose()?;
        Ok(Matcher { rescoring: rescorer.map(|rescorer| Rescoring::new(rescorer, options)), survey, ..compile()? })
    }

    pub(super) fn compile(
        index: &Index,
        query: &Query,
        scorer: Option<Scorer>,
        language: Language,
        expander: Expander,
    ) -> Result<Matcher, CommandError> {
        let distance_names = query.knn.iter().map(|knn| knn.alias.clone()).collect();
        let mut compiler =
            Compiler { index, language, expander, synonym_count: 0, distance_names, matches_absence: false };
        let root = compiler.compile(&query.filter)?;
        let knn = query.knn.as_ref().map(|knn| KnnSearch::new(index, knn, &query.filter));
        let filter = Filter {
            root,
            version: index.documents.version,
            matches_absence: compiler.matches_absence,
            expansions_left: EXPANSIONS_MAX,
            window: 0..0,
            candidates: Bitmap::EMPTY,
            distances: vec![f64::NAN; compiler.distance_names.len()],
            is_aborted: false,
        };
        // A KNN query without a filter condition is not scored, unless the scorer is DOCSCORE.
        let scorer =
            scorer.filter(|&scorer| scorer == Scorer::DocScore || knn.as_ref().is_none_or(KnnSearch::has_filter));
        let scoring = scorer.map(|scorer| Scoring::new(index, scorer));
        Ok(Matcher { filter, knn, scoring, rescoring: None, survey: None, distance_names: compiler.distance_names })
    }

    /// The distance aliases of the KNN clause (first) and of vector ranges, in the order of `Match::distances`.
    pub(crate) fn distance_names(&self) -> &[Vec<u8>] {
        &self.distance_names
    }

    /// Passes each match that has not expired and that `scope` allows to `sink`, which may spend budget too. KNN
    /// matches are passed nearest first, and `scope` filters the documents before the k nearest are chosen.
    pub(crate) fn step(
        &mut self,
        index: &Index,
        scope: Scope<'_>,
        budget: &mut Budget,
        sink: &mut dyn FnMut(Match<'_>, &mut Budget),
    ) -> Result<Progress, CommandError> {
        if let (Some(survey), Some(Rescoring::Norm(highest))) = (&mut self.survey, &mut self.rescoring) {
            if survey.step(index, scope, budget, &mut |found, _| *highest = highest.max(found.score))? == Progress::More
            {
                return Ok(Progress::More);
            }
            self.survey = None;
        }
        let mut rescored;
        let sink: &mut dyn FnMut(Match<'_>, &mut Budget) = match &self.rescoring {
            Some(rescoring) => {
                rescored = |found: Match<'_>, budget: &mut Budget| {
                    sink(Match { score: rescoring.score(index, &found, budget), ..found }, budget);
                };
                &mut rescored
            }
            None => &mut *sink,
        };
        let scoring = self.scoring.as_ref();
        let progress = match &mut self.knn {
            Some(knn) => knn.step(&mut self.filter, index, scope, scoring, budget, sink),
            None => self.filter.scan(index, scope, scoring, budget, |found, budget| {
                sink(found, budget);
                ControlFlow::Continue(())
            }),
        };
        if self.filter.is_aborted { Err(too_many_spans()) } else { Ok(progress) }
    }

    /// The indexed words of a key, by field and then in the order of the text.
    ///
    /// # Errors
    /// If finding the matching words exceeds the work limit.
    pub(crate) fn words<'a>(
        &mut self,
        index: &'a Index,
        key: &[u8],
        now_ms: i64,
        budget: &mut Budget,
    ) -> Result<Vec<Word<'a>>, CommandError> {
        let Some(doc) = index.documents.keys.find(key) else { return Ok(Vec::new()) };
        let mut visit = Visit::new(index, doc, due_expiries(index, doc, now_ms), now_ms, &mut []);
        let spans = self.filter.root.spans(&mut visit).unwrap_or_default();
        if visit.is_aborted {
            return Err(too_many_spans());
        }
        let mut spans = spans.iter().peekable();
        let mut words = Vec::new();
        for (field, first, ids) in index.text.positioned_values(doc) {
            for (id, position) in varint::ids(ids).zip(first..) {
                while spans.next_if(|span| span.end <= position).is_some() {}
                let is_match = spans.peek().is_some_and(|span| span.contains(&position));
                words.push(Word { field, bytes: index.text.words().terms().bytes(id), is_match });
            }
        }
        budget.spend(visit.cost_ns + 20 * words.len());
        Ok(words)
    }
}

impl Filter {
    /// Continues the scan until it is complete, the budget is spent, or `sink` returns `Break`.
    fn scan(
        &mut self,
        index: &Index,
        scope: Scope<'_>,
        scoring: Option<&Scoring>,
        budget: &mut Budget,
        mut sink: impl FnMut(Match<'_>, &mut Budget) -> ControlFlow<()>,
    ) -> Progress {
        if self.prepare(index, budget) == Progress::More {
            return Progress::More;
        }
        loop {
            while !self.window.is_empty()
                && let Some(doc) = self.candidates.next(self.window.start)
            {
                self.window.start = doc + 1;
                let (score, cost_ns) = self.visit(index, scope, scoring, doc, Origin::CurrentWindow);
                budget.spend(cost_ns);
                let flow = score.map(|score| sink(Match { doc, score, distances: &self.distances }, budget));
                if budget.is_spent() || flow.is_some_and(|flow| flow.is_break()) {
                    return Progress::More;
                }
            }
            if !self.advance(index, scope, scoring, budget) {
                return Progress::Done;
            }
            if budget.is_spent() {
                return Progress::More;
            }
        }
    }

    fn prepare(&mut self, index: &Index, budget: &mut Budget) -> Progress {
        self.root.prepare(index, index.documents.live.len(), &mut self.expansions_left, budget)
    }

    /// Evaluates the next window that may have matches. Returns false if there is none.
    fn advance(&mut self, index: &Index, scope: Scope<'_>, scoring: Option<&Scoring>, budget: &mut Budget) -> bool {
        let documents = &index.documents;
        let from = self.window.end;
        let expiring = self.matches_absence.then(|| documents.has_field_expiries.next(from)).flatten();
        let next = self.root.next_candidate(index, from).into_iter().chain(expiring).min();
        let Some(next) = next.and_then(|next| documents.live.next(next)) else { return false };

        let width = (WINDOW_POSTINGS_MAX * documents.live.len() / self.root.postings().max(1)).max(1);
        let width = (1 << width.ilog2()).clamp(64, BLOCK_IDS as usize) as u32;
        let start = next / width * width;
        self.window = start.max(from)..start + width;
        let words = (self.window.start % BLOCK_IDS / 64) as usize..((start % BLOCK_IDS + width) / 64) as usize;
        let mut live = Bitmap::EMPTY;
        live.0[words.clone()].copy_from_slice(&documents.live.block(start).0[words]);

        self.root.fill(index, &self.window, &live, scoring, budget);
        self.candidates.clone_from(self.root.bitmap());
        if expiring.is_some() {
            let expiring = documents.has_field_expiries.block(start).members(self.window.start);
            for doc in expiring.take_while(|doc| self.window.contains(doc)) {
                budget.spend(10);
                if !due_expiries(index, doc, scope.now_ms).is_empty() {
                    self.candidates.insert(doc);
                }
            }
        }
        true
    }

    /// Evaluates the query on `doc`. Returns the document's score, or None if it does not match, and the estimated time
    /// of the evaluation in nanoseconds.
    #[inline(always)]
    fn visit(
        &mut self,
        index: &Index,
        scope: Scope<'_>,
        scoring: Option<&Scoring>,
        doc: DocId,
        origin: Origin,
    ) -> (Option<f64>, usize) {
        let documents = &index.documents;
        let mut has_bitmaps = origin == Origin::CurrentWindow && self.root.bitmap().contains(doc);
        let mut cost_ns = 8;
        if documents.version != self.version {
            let versions = documents.versions.get(doc);
            // Skip a document created after the query began: its key may already have been returned under an earlier
            // ID.
            if versions.created > self.version {
                return (None, cost_ns);
            }
            has_bitmaps &= versions.changed <= self.version;
        }
        if scope.now_ms > documents.expiries.get(doc).0 {
            return (None, cost_ns);
        }
        let due_expiries = due_expiries(index, doc, scope.now_ms);
        has_bitmaps &= due_expiries.is_empty();

        let mut score = Some(0.0);
        if !has_bitmaps || scoring.is_some() || self.root.needs_visit() {
            self.distances.fill(f64::NAN);
            let mut visit = Visit::new(index, doc, due_expiries, scope.now_ms, &mut self.distances);
            visit.has_bitmaps = has_bitmaps;
            score = self.root.evaluate(&mut visit, scoring);
            if let (Some(sum), Some(scoring)) = (score, scoring) {
                score = Some(scoring.finish(&mut self.root, &mut visit, sum));
            }
            cost_ns += visit.cost_ns;
            self.is_aborted |= visit.is_aborted;
        }
        match scope.allows {
            Some(allows) if score.is_some() => {
                let is_allowed = allows(index.key(doc));
                (if is_allowed { score } else { None }, cost_ns + 50)
            }
            _ => (score, cost_ns),
        }
    }
}

/// Whether a query may match the indexed value of `field` in `doc`: neither the key nor the field has expired, and
/// `scope` allows the key.
pub(super) fn has_value(index: &Index, scope: Scope<'_>, doc: DocId, field: FieldId) -> bool {
    scope.now_ms <= index.documents.expiries.get(doc).0
        && !is_field_expired(due_expiries(index, doc, scope.now_ms), field, scope.now_ms)
        && scope.allows.is_none_or(|allows| allows(index.key(doc)))
}

/// Has this indexed hash field expired, without having been removed yet?
fn is_field_expired(expiries: &[(FieldId, i64)], field: FieldId, now_ms: i64) -> bool {
    expiries.binary_search_by_key(&field, |(id, _)| *id).is_ok_and(|position| now_ms > expiries[position].1)
}

/// The expiry times of a document's indexed hash fields if any of them has passed, and otherwise none.
#[inline]
fn due_expiries(index: &Index, doc: DocId, now_ms: i64) -> &[(FieldId, i64)] {
    let expiries = index.documents.field_expiries.get(doc).as_deref();
    expiries.filter(|expiries| expiries.iter().any(|(_, at)| now_ms > *at)).unwrap_or_default()
}

fn too_many_spans() -> CommandError {
    CommandError::err(
        "SLOP, INORDER, HIGHLIGHT or SUMMARIZE exceeds the work limit for one document; use fewer phrases, patterns or \
         repeated terms",
    )
}

impl<'a> Visit<'a> {
    #[inline]
    fn new(
        index: &'a Index,
        doc: DocId,
        due_expiries: &'a [(FieldId, i64)],
        now_ms: i64,
        distances: &'a mut [f64],
    ) -> Visit<'a> {
        Visit {
            index,
            doc,
            has_bitmaps: false,
            due_expiries,
            now_ms,
            distances,
            cost_ns: 0,
            concordance: None,
            is_aborted: false,
        }
    }

    /// Stops matching this document if comparing word positions has cost too much. Returns whether it has stopped.
    fn abort_if_over_limit(&mut self) -> bool {
        self.is_aborted |=
            self.cost_ns > SPANS_NS_MAX + SPANS_NS_PER_RECORD_BYTE * self.index.text.record_bytes(self.doc);
        self.is_aborted
    }

    fn is_expired(&self, field: FieldId) -> bool {
        is_field_expired(self.due_expiries, field, self.now_ms)
    }
}
