//! The tree of operators that a query is compiled into.

use std::ops::Range;

use super::pattern::TermPattern;
use super::proximity::{self, Spans};
use super::range::RangeScan;
use super::score::Scoring;
use super::terms::{Phrase, Selector, Source, TermScan};
use super::{EXPANSIONS_MAX, Visit};
use crate::arguments::check_limit;
use crate::index::id_set::Bitmap;
use crate::index::{DocId, Index, full_text};
use crate::query::{Expander, Node, Pattern, Proximity};
use crate::resp::CommandError;
use crate::schema::{FieldId, Language};
use crate::types::Point;
use crate::vector::Probe;
use crate::{Budget, Progress};

/// The estimated time that any operator takes per window.
const WINDOW_NS: usize = 80;

pub(crate) struct Operator {
    kind: Kind,
    weight: f64,
    /// The operator's position among its siblings in the query text. Intersections reorder their children.
    ordinal: usize,
    /// The candidates of the current window that may match.
    bitmap: Box<Bitmap>,
    /// The operator's estimates; None until it is prepared.
    plan: Option<Plan>,
}

/// The estimates for a prepared operator.
#[derive(Clone, Copy)]
pub(crate) struct Plan {
    /// An upper bound on the number of documents in the operator's bitmaps.
    pub(crate) estimate: usize,
    /// The total number of postings that the operator reads.
    pub(crate) postings: usize,
    /// Are the operator's bitmaps free of false positives?
    pub(crate) is_exact: bool,
}

enum Kind {
    All,
    And(Vec<Operator>),
    Or(Vec<Operator>),
    Not(Box<Operator>),
    Optional(Box<Operator>),
    /// A phrase. The child operator matches the documents that contain all its words.
    Phrase(Phrase, Box<Operator>),
    /// A proximity condition. The child operator is the intersection of its operands.
    Near(Proximity, Box<Operator>),
    Terms(Box<TermScan>),
    Range(Box<RangeScan>),
    Missing(FieldId),
    /// A vector range condition. `slot` is the index in `Match::distances` of the distance that its alias names.
    VectorRange {
        field: FieldId,
        probe: Probe,
        radius: f64,
        slot: Option<usize>,
    },
}

pub(crate) struct Compiler<'a> {
    pub(crate) index: &'a Index,
    pub(crate) language: Language,
    pub(crate) expander: Expander,
    /// The number of synonyms that words have been expanded to.
    pub(crate) synonym_count: usize,
    pub(crate) distance_names: Vec<Vec<u8>>,
    /// Does the query have a negation or a test for a missing field?
    pub(crate) matches_absence: bool,
}

impl Compiler<'_> {
    pub(crate) fn compile(&mut self, node: &Node) -> Result<Operator, CommandError> {
        Ok(Operator::new(match node {
            Node::All => Kind::All,
            Node::Nothing => Kind::Or(Vec::new()),
            Node::And(nodes) => self.intersection(nodes)?,
            Node::Near(proximity, nodes) => Kind::Near(*proximity, Box::new(Operator::new(self.intersection(nodes)?))),
            Node::Or(nodes) => Kind::Or(self.compile_all(nodes)?),
            Node::Not(node) => {
                self.matches_absence = true;
                Kind::Not(Box::new(self.compile(node)?))
            }
            Node::Optional(node) => Kind::Optional(Box::new(self.compile(node)?)),
            Node::Weighted(weight, node) => {
                let child = self.compile(node)?;
                return Ok(Operator { weight: weight * child.weight, ..child });
            }
            Node::Word { fields, pattern, stems } => match (TermPattern::compile(pattern)?, pattern) {
                (Some(pattern), _) => self.terms(Source::Words, fields, Selector::Pattern(pattern)),
                (None, Pattern::Exact(word)) if *stems && !word.is_empty() => self.expanded_word(fields, word)?,
                (None, _) => self.terms(Source::Words, fields, Selector::exact([pattern])),
            },
            Node::Phrase { fields, words } => self.phrase(fields, words),
            Node::Ideographs { fields, characters } => self.ideographs(fields, characters),
            Node::Tag { field, patterns } if self.index.tags(*field).is_some() => {
                let mut selectors = Vec::new();
                for pattern in patterns {
                    selectors.extend(TermPattern::compile(pattern)?.map(Selector::Pattern));
                }
                if selectors.len() < patterns.len() {
                    selectors.push(Selector::exact(patterns));
                }
                any_of(selectors.into_iter().map(|selector| self.terms(Source::Tags(*field), &[*field], selector)))
            }
            Node::Numeric { field, min, max } if self.is_indexed(*field) => {
                Kind::Range(Box::new(RangeScan::between(*field, *min, *max)))
            }
            Node::Geo { field, longitude, latitude, radius_m } if self.is_indexed(*field) => {
                let centre = Point { longitude: *longitude, latitude: *latitude };
                Kind::Range(Box::new(RangeScan::within(*field, centre, *radius_m)))
            }
            Node::Missing(field) if self.is_indexed(*field) => {
                self.matches_absence = true;
                Kind::Missing(*field)
            }
            Node::Tag { .. } | Node::Numeric { .. } | Node::Geo { .. } | Node::Missing(_) => Kind::Or(Vec::new()),
            Node::VectorRange { field, vector, radius, alias, .. } => {
                let slot = alias.as_ref().map(|alias| self.slot_of(alias));
                match self.index.vectors(*field) {
                    Some(vectors) => {
                        Kind::VectorRange { field: *field, probe: vectors.probe(vector), radius: *radius, slot }
                    }
                    None => Kind::Or(Vec::new()),
                }
            }
        }))
    }

    fn compile_all(&mut self, nodes: &[Node]) -> Result<Vec<Operator>, CommandError> {
        nodes.iter().zip(0..).map(|(node, ordinal)| Ok(Operator { ordinal, ..self.compile(node)? })).collect()
    }

    fn intersection(&mut self, nodes: &[Node]) -> Result<Kind, CommandError> {
        let mut children = self.compile_all(nodes)?;
        // Prepare exact terms first: their sizes are known immediately, and decide how the other children are
        // evaluated.
        children.sort_by_key(|child| !matches!(&child.kind, Kind::Terms(scan) if !scan.has_pattern()));
        Ok(Kind::And(children))
    }

    fn is_indexed(&self, field: FieldId) -> bool {
        self.index.schema.fields.get(usize::from(field)).is_some_and(|field| !field.no_index)
    }

    /// Matches the word itself, its synonyms, and in stemmed fields also its stem and all words with that stem.
    fn expanded_word(&mut self, fields: &[FieldId], word: &[u8]) -> Result<Kind, CommandError> {
        let text = &self.index.text;
        let is_stemmed = |field: &FieldId| text.fields().get(usize::from(*field)).is_some_and(|f| f.stem_frequency > 0);
        let stemmed: Vec<FieldId> = fields.iter().copied().filter(is_stemmed).collect();
        let stem = full_text::stem(self.language, word);
        let mut forms = vec![self.term(Source::Words, fields, word)];
        if self.expander.stems && text.stems().terms().find(&stem).is_some() {
            forms.push(self.term(Source::Stems, &stemmed, &stem));
        }
        if self.expander.stems && *stem != *word && text.words().terms().find(&stem).is_some() {
            forms.push(self.term(Source::Words, &stemmed, &stem));
        }
        let mut synonyms = Vec::new();
        for synonym in self.index.synonyms.of(word).take_while(|_| self.expander.synonyms) {
            self.synonym_count += 1 + synonym.len() / 64;
            check_limit(self.synonym_count, EXPANSIONS_MAX, "synonyms in the query")?;
            // The word itself is included, so that it ranks above its synonyms.
            synonyms.push(Pattern::Exact(synonym.to_vec()));
        }
        forms.extend((!synonyms.is_empty()).then(|| self.terms(Source::Words, fields, Selector::exact(&synonyms))));
        Ok(any_of(forms))
    }

    fn phrase(&self, fields: &[FieldId], words: &[Vec<u8>]) -> Kind {
        if words.is_empty() {
            return Kind::Or(Vec::new());
        }
        let all = words.iter().map(|word| Operator::new(self.term(Source::Words, fields, word)));
        Kind::Phrase(Phrase::new(fields, words), Box::new(Operator::new(Kind::And(all.collect()))))
    }

    /// Matches a sequence of ideographs by adjacent pairs. It requires the first and the last pair, and for each
    /// ideograph between them, at least one of its two pairs. A document that contains the whole sequence scores
    /// higher.
    fn ideographs(&self, fields: &[FieldId], characters: &[Vec<u8>]) -> Kind {
        let pairs = |characters: &[Vec<u8>]| any_of(characters.windows(2).map(|pair| self.phrase(fields, pair)));
        let [_, inner @ .., _] = characters else { return self.phrase(fields, characters) };
        let ends = [&characters[..2], &characters[characters.len() - 2..]];
        let whole = Kind::Optional(Box::new(Operator::new(self.phrase(fields, characters))));
        Kind::And(ends.into_iter().chain(inner.windows(3)).map(pairs).chain([whole]).map(Operator::new).collect())
    }

    fn term(&self, source: Source, fields: &[FieldId], term: &[u8]) -> Kind {
        self.terms(source, fields, Selector::Exact(vec![term.to_vec()]))
    }

    fn terms(&self, source: Source, fields: &[FieldId], selector: Selector) -> Kind {
        Kind::Terms(Box::new(TermScan::new(self.index, source, fields, selector)))
    }

    fn slot_of(&mut self, alias: &[u8]) -> usize {
        self.distance_names.iter().position(|name| name == alias).unwrap_or_else(|| {
            self.distance_names.push(alias.to_vec());
            self.distance_names.len() - 1
        })
    }
}

fn any_of(kinds: impl IntoIterator<Item = Kind>) -> Kind {
    match <[Operator; 1]>::try_from(kinds.into_iter().map(Operator::new).collect::<Vec<_>>()) {
        Ok([only]) => only.kind,
        Err(children) => Kind::Or(children),
    }
}

impl Operator {
    fn new(kind: Kind) -> Operator {
        Operator { kind, weight: 1.0, ordinal: 0, bitmap: Box::new(Bitmap::EMPTY), plan: None }
    }

    pub(crate) fn bitmap(&self) -> &Bitmap {
        &self.bitmap
    }

    pub(crate) fn postings(&self) -> usize {
        self.plan.map_or(0, |plan| plan.postings)
    }

    pub(crate) fn estimate(&self) -> usize {
        self.plan.map_or(usize::MAX, |plan| plan.estimate)
    }

    /// Must the documents in the operator's bitmap be evaluated one by one, even without scores?
    #[inline]
    pub(crate) fn needs_visit(&self) -> bool {
        self.plan.is_none_or(|plan| !plan.is_exact)
    }

    /// Expands the operator's patterns into terms, and collects the documents of its narrow ranges. `bound` is an upper
    /// bound on the number of candidate documents. `expansions` is what remains of the query's limit on expansions.
    pub(crate) fn prepare(
        &mut self,
        index: &Index,
        bound: usize,
        expansions: &mut usize,
        budget: &mut Budget,
    ) -> Progress {
        if self.plan.is_none() && !budget.is_spent() {
            self.plan = self.try_plan(index, bound, expansions, budget);
        }
        if self.plan.is_some() { Progress::Done } else { Progress::More }
    }

    /// Computes the operator's estimates. None if the budget is spent first.
    fn try_plan(
        &mut self,
        index: &Index,
        mut bound: usize,
        expansions: &mut usize,
        budget: &mut Budget,
    ) -> Option<Plan> {
        let documents = index.documents.live.len();
        let mut plan_of = |child: &mut Operator, bound, budget: &mut Budget| {
            child.prepare(index, bound, expansions, budget);
            child.plan
        };
        let joined = |left: Plan, right: Plan, estimate| Plan {
            estimate,
            postings: left.postings + right.postings,
            is_exact: left.is_exact && right.is_exact,
        };
        let all = Plan { estimate: documents, postings: 0, is_exact: true };
        match &mut self.kind {
            Kind::All => Some(all),
            Kind::And(children) => {
                let mut plan = all;
                for child in children.iter_mut() {
                    let child = plan_of(child, bound, budget)?;
                    plan = joined(plan, child, plan.estimate.min(child.estimate));
                    bound = bound.min(plan.estimate);
                }
                children.sort_by_key(Operator::estimate);
                Some(plan)
            }
            Kind::Or(children) => children.iter_mut().try_fold(Plan { estimate: 0, ..all }, |plan, child| {
                let child = plan_of(child, bound, budget)?;
                Some(joined(plan, child, documents.min(plan.estimate + child.estimate)))
            }),
            Kind::Not(child) | Kind::Optional(child) => {
                Some(Plan { estimate: documents, ..plan_of(child, bound, budget)? })
            }
            Kind::Phrase(_, child) | Kind::Near(_, child) => {
                Some(Plan { is_exact: false, ..plan_of(child, bound, budget)? })
            }
            Kind::Terms(scan) => scan.prepare(index, bound, expansions, budget),
            Kind::Range(scan) => scan.prepare(index, bound, expansions, budget),
            Kind::Missing(field) => Some(Plan { estimate: index.fields[usize::from(*field)].missing.len(), ..all }),
            Kind::VectorRange { .. } => Some(Plan { is_exact: false, ..all }),
        }
    }

    /// A lower bound on the next matching document at or after `from`. None if no such document can match.
    pub(crate) fn next_candidate(&self, index: &Index, from: DocId) -> Option<DocId> {
        match &self.kind {
            Kind::All | Kind::Not(_) | Kind::Optional(_) | Kind::VectorRange { .. } => Some(from),
            Kind::And(children) => children.iter().try_fold(from, |from, child| child.next_candidate(index, from)),
            Kind::Or(children) => children.iter().filter_map(|child| child.next_candidate(index, from)).min(),
            Kind::Phrase(_, child) | Kind::Near(_, child) => child.next_candidate(index, from),
            Kind::Terms(scan) => scan.next_candidate(from),
            Kind::Range(scan) => scan.next_candidate(from),
            Kind::Missing(field) => index.fields[usize::from(*field)].missing.next(from),
        }
    }

    /// Sets the bitmap to the candidates that may match. Windows must be filled in ascending order.
    pub(crate) fn fill(
        &mut self,
        index: &Index,
        window: &Range<DocId>,
        candidates: &Bitmap,
        scoring: Option<&Scoring>,
        budget: &mut Budget,
    ) {
        budget.spend(WINDOW_NS);
        let bitmap = &mut *self.bitmap;
        bitmap.clone_from(candidates);
        match &mut self.kind {
            Kind::All | Kind::VectorRange { .. } => {}
            Kind::And(children) => {
                for child in children {
                    child.fill(index, window, bitmap, scoring, budget);
                    bitmap.clone_from(&child.bitmap);
                    if bitmap.is_empty() {
                        break;
                    }
                }
            }
            Kind::Or(children) => {
                *bitmap = Bitmap::EMPTY;
                for child in children {
                    child.fill(index, window, candidates, scoring, budget);
                    bitmap.combine(&child.bitmap, |any, child| any | child);
                }
            }
            Kind::Not(child) => {
                child.fill(index, window, candidates, None, budget);
                if !child.needs_visit() {
                    bitmap.combine(&child.bitmap, |all, child| all & !child);
                }
            }
            Kind::Optional(child) => child.fill(index, window, candidates, scoring, budget),
            Kind::Phrase(_, child) | Kind::Near(_, child) => {
                child.fill(index, window, candidates, scoring, budget);
                bitmap.clone_from(&child.bitmap);
            }
            Kind::Terms(scan) => scan.retain(index, window, bitmap, scoring, budget),
            Kind::Range(scan) => scan.retain(index, window, bitmap, budget),
            Kind::Missing(field) => {
                let missing = index.fields[usize::from(*field)].missing.block(window.start);
                bitmap.combine(missing, |all, missing| all & missing);
            }
        }
    }

    /// The operator's contribution to the document's score, or None if the document does not match. The contribution is
    /// zero without `scoring`.
    #[inline]
    pub(crate) fn evaluate(&mut self, visit: &mut Visit<'_>, scoring: Option<&Scoring>) -> Option<f64> {
        visit.cost_ns += 4;
        if visit.has_bitmaps && !self.bitmap.contains(visit.doc) {
            return None;
        }
        let is_known = visit.has_bitmaps && !self.needs_visit();
        if is_known && scoring.is_none() {
            return Some(0.0);
        }
        // The most common operator is dispatched here, so that it is inlined into the scan.
        let score = match &mut self.kind {
            Kind::Terms(scan) => scan.evaluate(visit, scoring, is_known),
            kind => kind.evaluate(visit, scoring, is_known),
        };
        Some(self.weight * score?)
    }

    /// Returns the operands between which the legacy scorers compute their proximity penalty (see `score::slop`), and
    /// the operand count that the penalty uses if there are no distances.
    pub(crate) fn parts(&mut self) -> (&mut [Operator], usize) {
        match &mut self.kind {
            Kind::And(children) => {
                let count = children.len();
                (children, count)
            }
            Kind::Or(children) => (children, 0),
            Kind::Phrase(_, child) | Kind::Near(_, child) => child.parts(),
            _ => (&mut [], 0),
        }
    }

    /// Appends the positions of the document's words that match the operator.
    pub(crate) fn positions(&mut self, visit: &mut Visit<'_>, out: &mut Vec<usize>) {
        match &mut self.kind {
            Kind::And(children) | Kind::Or(children) => {
                for c in children.iter_mut() {
                    c.positions(visit, out);
                }
            }
            Kind::Optional(child) | Kind::Phrase(_, child) | Kind::Near(_, child) => child.positions(visit, out),
            Kind::Terms(scan) => scan.positions(visit, out),
            _ => {}
        }
    }

    /// The position ranges (spans) at which the operator's words occur in the fields that it searches. None if a
    /// required word is missing. Conditions on non-text fields have no spans, and are assumed to hold.
    pub(crate) fn spans(&mut self, visit: &mut Visit<'_>) -> Option<Spans> {
        if visit.abort_if_over_limit() {
            return None;
        }
        let needs_all = matches!(self.kind, Kind::And(_));
        match &mut self.kind {
            Kind::And(children) | Kind::Or(children) => {
                let mut all = None::<Spans>;
                for child in children {
                    match child.spans(visit) {
                        Some(spans) => all.get_or_insert_default().extend(spans),
                        None if needs_all => return None,
                        None => {}
                    }
                    visit.cost_ns += 20;
                }
                visit.cost_ns += 10 * all.as_ref().map_or(0, Vec::len);
                all.map(proximity::normalized)
            }
            Kind::Near(_, child) => child.spans(visit),
            Kind::Optional(child) => Some(child.spans(visit).unwrap_or_default()),
            Kind::Phrase(phrase, _) => phrase.spans(visit),
            Kind::Terms(scan) => scan.spans(visit),
            Kind::All | Kind::Not(_) | Kind::Range(_) | Kind::Missing(_) | Kind::VectorRange { .. } => Some(Vec::new()),
        }
    }

    /// Do the operands of this intersection satisfy SLOP and INORDER? The result is meaningful only if the intersection
    /// matches the document.
    fn is_near(&mut self, visit: &mut Visit<'_>, proximity: Proximity) -> bool {
        let mut children: Vec<_> = self.parts().0.iter_mut().collect();
        children.sort_unstable_by_key(|child| child.ordinal);
        let operands: Vec<_> =
            children.into_iter().filter_map(|child| child.spans(visit)).filter(|spans| !spans.is_empty()).collect();
        visit.cost_ns += 100 + (20 + 2 * operands.len()) * operands.iter().map(Vec::len).sum::<usize>();
        !visit.abort_if_over_limit() && proximity::holds(proximity, &operands)
    }
}

impl Kind {
    /// Returns the document's score if it matches. With `is_known`, the match is already established, and only the
    /// score is computed.
    fn evaluate(&mut self, visit: &mut Visit<'_>, scoring: Option<&Scoring>, is_known: bool) -> Option<f64> {
        let index = visit.index;
        let doc = visit.doc;
        let condition_score = || scoring.map_or(0.0, Scoring::condition);
        match self {
            Kind::All => Some(scoring.map_or(0.0, |scoring| scoring.term(index, doc, 1.0, 1))),
            Kind::And(children) => children.iter_mut().map(|child| child.evaluate(visit, scoring)).sum(),
            Kind::Or(children) => {
                let needs_all = scoring.is_some() || !visit.distances.is_empty();
                let mut scores = children.iter_mut().filter_map(|child| child.evaluate(visit, scoring));
                let combine = |left, right| scoring.map_or(0.0, |scoring| scoring.either(left, right));
                if needs_all { scores.reduce(combine) } else { scores.next() }
            }
            Kind::Not(child) => (is_known || child.evaluate(visit, None).is_none()).then_some(0.0),
            Kind::Optional(child) => child.evaluate(visit, scoring).or(Some(0.0)),
            Kind::Phrase(phrase, child) => phrase.occurs(visit).then(|| child.evaluate(visit, scoring))?,
            // Check the word positions first, because their work limit then also bounds the scoring of the same words.
            Kind::Near(proximity, child) => child.is_near(visit, *proximity).then(|| child.evaluate(visit, scoring))?,
            Kind::Terms(scan) => scan.evaluate(visit, scoring, is_known),
            Kind::Range(scan) => (is_known || scan.matches(visit)).then(condition_score),
            Kind::Missing(field) => {
                let is_missing = index.fields[usize::from(*field)].missing.contains(doc) || visit.is_expired(*field);
                is_missing.then(condition_score)
            }
            Kind::VectorRange { field, probe, radius, slot } => {
                let vectors = index.vectors(*field)?;
                if visit.is_expired(*field) {
                    return None;
                }
                visit.cost_ns += vectors.compare_ns();
                vectors.prefetch(doc + 4);
                let distance = vectors.distance_within(probe, doc, *radius)?;
                if let Some(slot) = slot {
                    visit.distances[*slot] = distance;
                }
                Some(0.0)
            }
        }
    }
}
