//! FT.SPELLCHECK. Each shard compares the words of the query with all words of its index, and counts the documents of
//! the similar ones. The coordinator adds the counts, and the similar words of the dictionaries.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use serde::{Deserialize, Serialize};

use super::matcher::pattern::TermPattern;
use super::{DocId, Index};
use crate::arguments::{check_limit, excerpt, take_count, take_keyword, take_value};
use crate::base::number::format_f64;
use crate::catalog::Catalog;
use crate::query::{Node, Pattern, Query, QueryOptions};
use crate::resp::{CommandError, Reply};
use crate::schema::{FieldId, Schema};
use crate::text::lowercase;
use crate::word_set::WordSet;
use crate::{Budget, Progress};

/// The maximum number of distinct words of a query, and of its TERMS options.
const TERMS_MAX: usize = 1024;
/// The maximum number of suggestions for all words together.
const SUGGESTIONS_MAX: usize = 100_000;
const SUGGESTION_NS: usize = 300;

/// A parsed FT.SPELLCHECK.
pub(crate) struct Request {
    terms: Vec<Term>,
    included: Vec<WordSet>,
    /// The excluded dictionaries. Only the coordinator applies them.
    excluded: Vec<WordSet>,
    pub(crate) timeout_ms: Option<u64>,
}

struct Term {
    word: Vec<u8>,
    fields: Vec<FieldId>,
    pattern: TermPattern,
}

/// The result of one shard.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Partial {
    documents: u64,
    /// The positions of the terms that the index has.
    known: Vec<usize>,
    /// The position of a term, a similar word, and its number of documents.
    suggestions: Vec<(usize, Vec<u8>, u64)>,
}

pub(crate) struct Collector {
    request: Rc<Request>,
    /// The position of the term, and the ID of the word that it is compared with next.
    next: (usize, u32),
    /// If that word's documents are being counted, the next one and the count so far.
    counting: (DocId, u64),
    partial: Partial,
}

pub(crate) struct Merger {
    request: Rc<Request>,
    documents: u64,
    incoming: Vec<(usize, Vec<u8>, u64)>,
    /// The positions of the terms that the reply lists, with their numbers of ranked suggestions.
    misspelled: BTreeMap<usize, usize>,
    /// The pairs of a term and a dictionary that remain to be compared, and a lower bound of the last pair's next word.
    comparisons: (usize, Vec<u8>),
    /// The number of excluded dictionaries that remain to be scanned, and a lower bound of the last one's next word.
    exclusions: (usize, Vec<u8>),
    counts: BTreeMap<(usize, Vec<u8>), u64>,
    ranked: BTreeSet<(usize, Reverse<u64>, Vec<u8>)>,
    /// The number of suggestions that the current term still lacks in the reply. None before the header.
    unwritten: Option<usize>,
}

impl Request {
    /// Parses the arguments after the index name.
    pub(crate) fn parse(catalog: &Catalog, schema: &Schema, mut args: &[&[u8]]) -> Result<Request, CommandError> {
        let text = take_value(&mut args, "the query")?;
        let mut options = QueryOptions::default();
        let mut distance = 1;
        let mut request = Request { terms: Vec::new(), included: Vec::new(), excluded: Vec::new(), timeout_ms: None };
        while let Some(option) = args.first() {
            if take_keyword(&mut args, "DISTANCE") {
                let given = take_count(&mut args, "DISTANCE").ok().filter(|distance| (1..=4).contains(distance));
                distance = given.ok_or(CommandError::coded("DISTANCE must be between 1 and 4"))?;
            } else if take_keyword(&mut args, "TERMS") {
                let list = match &take_value(&mut args, "TERMS")?.to_ascii_uppercase()[..] {
                    b"INCLUDE" => &mut request.included,
                    b"EXCLUDE" => &mut request.excluded,
                    _ => return Err(CommandError::coded("TERMS must be followed by INCLUDE or EXCLUDE")),
                };
                let name = take_value(&mut args, "TERMS")?;
                let missing = || CommandError::coded(format!("Dict does not exist: {}", excerpt(name)));
                list.push(catalog.dictionaries.get(name).ok_or_else(missing)?.clone());
                check_limit(list.len(), 64, "dictionaries")?;
            } else if !options.take(&mut args)? {
                return Err(CommandError::coded(format!("Unknown argument `{}`", excerpt(option))));
            }
        }
        let query = Query::parse(text, schema, &options)?;
        let mut words = Vec::new();
        let mut seen = BTreeSet::new();
        query.filter.visit(&mut |node| match node {
            Node::Word { fields, pattern: Pattern::Exact(word), .. } => words.push((word, fields)),
            Node::Phrase { fields, words: phrase } => words.extend(phrase.iter().map(|word| (word, fields))),
            _ => {}
        });
        for (word, fields) in words.into_iter().filter(|(word, _)| !word.is_empty() && seen.insert(*word)) {
            let pattern = TermPattern::compile(&Pattern::Fuzzy(word.clone(), distance))?;
            request.terms.extend(pattern.map(|pattern| Term { word: word.clone(), fields: fields.clone(), pattern }));
            check_limit(request.terms.len(), TERMS_MAX, "words in the query")?;
        }
        Ok(Request { timeout_ms: options.timeout_ms, ..request })
    }
}

impl Collector {
    pub(crate) fn new(request: Rc<Request>) -> Collector {
        Collector { request, next: (0, 0), counting: (0, 0), partial: Partial::default() }
    }

    pub(crate) fn step(&mut self, index: &Index, budget: &mut Budget) -> Result<Option<Partial>, CommandError> {
        let dictionary = index.text.words();
        let text_fields = index.text.fields();
        while let Some(term) = self.request.terms.get(self.next.0) {
            let is_live = |doc| index.documents.live.contains(doc);
            let is_known = dictionary
                .terms()
                .find(&term.word)
                .is_some_and(|id| dictionary.postings(id).runs_from(0).flatten().any(|posting| is_live(posting.doc)));
            self.partial.known.extend(is_known.then_some(self.next.0));
            let bits = term.fields.iter().fold(0, |bits, &id| bits | text_fields[usize::from(id)].bit);
            while !is_known && self.next.1 < dictionary.terms().end() {
                if budget.is_spent() {
                    return Ok(None);
                }
                let word = dictionary.terms().bytes(self.next.1);
                budget.spend(term.pattern.cost_ns(word));
                if term.pattern.matches(word) {
                    for run in dictionary.postings(self.next.1).runs_from(self.counting.0) {
                        let count =
                            run.iter().filter(|posting| posting.fields & bits != 0 && is_live(posting.doc)).count()
                                as u64;
                        self.counting = (run.last().map_or(0, |posting| posting.doc + 1), self.counting.1 + count);
                        budget.spend(run.len());
                        if budget.is_spent() {
                            return Ok(None);
                        }
                    }
                    let suggestions = &mut self.partial.suggestions;
                    suggestions.extend((self.counting.1 > 0).then(|| (self.next.0, word.to_vec(), self.counting.1)));
                    check_limit(suggestions.len(), SUGGESTIONS_MAX, "suggestions")?;
                }
                self.next.1 += 1;
                self.counting = (0, 0);
            }
            self.next = (self.next.0 + 1, 0);
            self.counting = (0, 0);
        }
        Ok(Some(Partial { documents: index.documents.live.len() as u64, ..std::mem::take(&mut self.partial) }))
    }
}

impl Merger {
    pub(crate) fn new(request: Rc<Request>, partials: Vec<Partial>) -> Merger {
        let is_excluded = |term: &Term| request.excluded.iter().any(|words| words.contains(&term.word));
        let unexcluded = request.terms.iter().enumerate().filter(|(_, term)| !is_excluded(term));
        let mut misspelled: BTreeMap<_, _> = unexcluded.map(|(position, _)| (position, 0)).collect();
        for position in partials.iter().flat_map(|partial| &partial.known) {
            misspelled.remove(position);
        }
        Merger {
            documents: partials.iter().map(|partial| partial.documents).fold(0, u64::saturating_add),
            incoming: partials.into_iter().flat_map(|partial| partial.suggestions).collect(),
            misspelled,
            comparisons: (request.terms.len() * request.included.len(), Vec::new()),
            exclusions: (request.excluded.len(), Vec::new()),
            counts: BTreeMap::new(),
            ranked: BTreeSet::new(),
            unwritten: None,
            request,
        }
    }

    pub(crate) fn step(&mut self, budget: &mut Budget) -> Result<Progress, CommandError> {
        let terms = &self.request.terms;
        let included = &self.request.included;
        while !budget.is_spent() {
            budget.spend(SUGGESTION_NS);
            if let Some((position, word, count)) = self.incoming.pop() {
                let sum = self.counts.entry((position, word)).or_default();
                *sum = sum.saturating_add(count);
            } else if let Some(last) = self.exclusions.0.checked_sub(1) {
                // Dictionaries keep the case of their words, so the lookup in `new` finds only lowercase ones.
                let word = self.request.excluded[last].iter_from(&self.exclusions.1).next();
                let word = if self.misspelled.is_empty() { None } else { word };
                let Some(word) = word else {
                    self.exclusions = (last, Vec::new());
                    continue;
                };
                budget.spend(4 * self.misspelled.len() + word.len());
                let lower = lowercase(word);
                self.misspelled.retain(|position, _| terms[*position].word[..] != lower[..]);
                self.exclusions.1 = [word, b"\0"].concat();
            } else if let Some(pair) = self.comparisons.0.checked_sub(1) {
                let position = pair % terms.len();
                let word = included[pair / terms.len()].iter_from(&self.comparisons.1).next();
                let word = if self.misspelled.contains_key(&position) { word } else { None };
                let Some(word) = word else {
                    self.comparisons = (pair, Vec::new());
                    continue;
                };
                budget.spend(terms[position].pattern.cost_ns(word) + word.len());
                if terms[position].pattern.matches(&lowercase(word)) {
                    self.counts.entry((position, word.to_vec())).or_default();
                }
                self.comparisons.1 = [word, b"\0"].concat();
            } else if let Some(((position, word), count)) = self.counts.pop_first() {
                if let Some(suggestion_count) = self.misspelled.get_mut(&position) {
                    *suggestion_count += 1;
                    self.ranked.insert((position, Reverse(count), word));
                }
            } else {
                return Ok(Progress::Done);
            }
            check_limit(self.counts.len(), SUGGESTIONS_MAX, "suggestions")?;
        }
        Ok(Progress::More)
    }

    /// Writes the next part of the reply, after `step` is done.
    pub(crate) fn write(&mut self, reply: &mut Reply<'_>, budget: &mut Budget) -> Progress {
        let unwritten = self.unwritten.get_or_insert_with(|| {
            if reply.is_resp3() {
                reply.map(1);
                reply.simple("results");
                reply.map(self.misspelled.len());
            } else {
                reply.array(self.misspelled.len());
            }
            0
        });
        while !budget.is_spent() {
            budget.spend(SUGGESTION_NS);
            if *unwritten == 0 {
                let Some((position, count)) = self.misspelled.pop_first() else { return Progress::Done };
                if !reply.is_resp3() {
                    reply.array(3);
                    reply.bulk(b"TERM");
                }
                reply.bulk(&self.request.terms[position].word);
                reply.array(count);
                *unwritten = count;
            } else if let Some((_, Reverse(count), word)) = self.ranked.pop_first() {
                let score = format_f64(count as f64 / self.documents.max(1) as f64);
                reply.map(1);
                if reply.is_resp3() {
                    reply.bulk(&word);
                    reply.double_text(score.as_bytes());
                } else {
                    reply.bulk(score.as_bytes());
                    reply.bulk(&word);
                }
                *unwritten -= 1;
            }
        }
        Progress::More
    }
}
