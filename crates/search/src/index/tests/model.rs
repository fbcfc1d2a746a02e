//! Compares random queries, after and during random writes, with a simple model that evaluates the query on every
//! document.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, RangeBounds};

use super::*;
use crate::base::Rng;
use crate::base::glob::{self, Case};
use crate::query::{Knn, Node, Pattern};
use crate::schema::Language;
use crate::types::Point;

/// The fields of `Model::new`. Three of the TEXT fields share a bit of the postings.
const NAMES: [&str; 8] = ["t", "u", "v", "w", "g", "n", "p", "x"];
const TEXTS: [FieldId; 4] = [0, 1, 2, 3];
const NO_STEM: FieldId = 1;
const TAG: FieldId = 4;
const NUMBER: FieldId = 5;
const PLACE: FieldId = 6;
const VECTOR: FieldId = 7;
const WEIGHTS: [u32; 4] = [100, 1, 1, 5];
/// The number of unused TEXT fields between the fields `u` and `v` of the test schema.
const GAP: FieldId = 5;
const WORDS: [&str; 10] = ["run", "runs", "running", "cat", "cats", "dog", "bird", "fly", "flies", "catalog"];

struct Model {
    index: Index,
    documents: BTreeMap<Vec<u8>, Document>,
    rng: Rng,
    key_count: u64,
}

#[derive(Clone, Default)]
struct Document {
    /// The values of each field, by position in `NAMES`. A hash has at most one value per field.
    fields: [Vec<Value>; 8],
    expired_field: Option<FieldId>,
    expire_at: Option<i64>,
}

#[derive(Clone, PartialEq)]
enum Value {
    Words(Vec<String>),
    Number(f64),
    Place(Point),
    Vector([f32; 2]),
}

/// Converts between a position in `NAMES` and the field's ID in the schema.
fn id_of(position: FieldId) -> FieldId {
    if position < 2 { position } else { position + GAP }
}

fn position_of(id: FieldId) -> FieldId {
    if id < 2 { id } else { id - GAP }
}

fn blob(vector: [f32; 2]) -> Vec<u8> {
    vector.iter().flat_map(|component| component.to_le_bytes()).collect()
}

fn stem(word: &[u8]) -> &[u8] {
    match word {
        b"runs" | b"running" => b"run",
        b"cats" => b"cat",
        b"fly" | b"flies" => b"fli",
        _ => word,
    }
}

impl Model {
    fn new(seed: u64, key_type: KeyType, algorithm: &str, key_count: u64) -> Model {
        let vector = format!("x VECTOR {algorithm} 6 TYPE FLOAT32 DIM 2 DISTANCE_METRIC L2");
        let fields = ["t TEXT WEIGHT 100", "u TEXT NOSTEM", "a TEXT", "b TEXT", "c TEXT", "d TEXT", "e TEXT", "v TEXT"];
        let fields = fields.iter().chain(&["w TEXT WEIGHT 5", "g TAG SEPARATOR ,", "n NUMERIC", "p GEO"]).copied();
        let fields = fields.chain([&*vector]).map(|field| match key_type {
            KeyType::Hash => format!(" {field} INDEXMISSING"),
            KeyType::Json => format!(" $.{}[*] AS {field} INDEXMISSING", &field[..1]),
        });
        let index = index_of(&format!("ON {key_type:?} SCHEMA{}", fields.collect::<String>()));
        let mut model = Model { index, documents: BTreeMap::new(), rng: Rng::new(seed), key_count };
        (0..2 * key_count).for_each(|_| drop(model.write()));
        model
    }

    fn chance(&mut self, one_in: u64) -> bool {
        self.rng.below(one_in) == 0
    }

    fn word(&mut self) -> String {
        match self.rng.below(4) {
            0 => format!("rareword{}", self.rng.below(self.key_count)),
            _ => WORDS[self.rng.below(WORDS.len() as u64) as usize].into(),
        }
    }

    fn number(&mut self) -> f64 {
        (self.rng.below(200) as f64 - 100.0) / 2.0
    }

    fn point(&mut self) -> Point {
        let longitude = (175.0 + self.rng.below(40) as f64 / 4.0 + 180.0) % 360.0 - 180.0;
        Point { longitude, latitude: self.number() / 10.0 }
    }

    fn vector(&mut self) -> [f32; 2] {
        [0; 2].map(|_| self.rng.below(1000) as f32)
    }

    fn value(&mut self, field: FieldId) -> Value {
        match field {
            NUMBER => Value::Number(self.number()),
            PLACE => Value::Place(self.point()),
            VECTOR => Value::Vector(self.vector()),
            _ => Value::Words((0..=self.rng.below(4)).map(|_| self.word()).collect()),
        }
    }

    /// Changes or removes a random document, and returns its key.
    fn write(&mut self) -> Vec<u8> {
        let key = format!("key:{}", self.rng.below(self.key_count)).into_bytes();
        let old = self.documents.remove(&key);
        if self.chance(6) {
            self.index.update(&key, None, &mut Budget::step());
            return key;
        }
        let is_hash = self.index.schema.key_type == KeyType::Hash;
        let mut document = old.clone().unwrap_or_default();
        for field in 0..NAMES.len() as FieldId {
            if old.is_none() || self.chance(3) {
                let count = [0, 1, 1, 1, 1, if is_hash { 1 } else { 3 }][self.rng.below(6) as usize];
                document.fields[usize::from(field)] = (0..count).map(|_| self.value(field)).collect();
            }
        }
        document.expire_at = self.chance(10).then(|| NOW_MS - self.rng.below(2) as i64);
        document.expired_field = (is_hash && self.chance(10)).then(|| self.rng.below(8) as FieldId);
        let mut entry = if is_hash { document.to_hash(&key) } else { document.to_json(&key) };
        entry.edit().set_expire(document.expire_at);
        put(&mut self.index, &entry);
        self.documents.insert(key.clone(), document);
        key
    }

    fn pattern(&mut self) -> Pattern {
        let word = self.word().into_bytes();
        let cut = 1 + self.rng.below(word.len() as u64 - 1) as usize;
        match self.rng.below(10) {
            0 | 1 => Pattern::Prefix(word[..=cut].into()),
            2 => Pattern::Suffix(word[cut..].into()),
            3 => Pattern::Infix(word[1..=cut].into()),
            4 => Pattern::Wildcard([&word[..cut - 1], b"?*", &word[word.len() - 1..]].concat()),
            5 => Pattern::Fuzzy(word, 1 + cut % 3),
            _ => Pattern::Exact(word),
        }
    }

    fn bound(&mut self, limit: f64) -> Bound<f64> {
        [Bound::Unbounded, Bound::Excluded(limit), Bound::Included(limit), Bound::Included(limit)]
            [self.rng.below(4) as usize]
    }

    fn node(&mut self, depth: u32) -> Node {
        let subset = 1 + self.rng.below(30).min(14);
        let fields = TEXTS.into_iter().filter(|field| subset >> field & 1 == 1).map(id_of).collect();
        match self.rng.below(if depth == 0 { 10 } else { 19 }) {
            0..=2 => Node::Word { fields, pattern: self.pattern(), stems: self.chance(2) },
            3 => Node::Phrase { fields, words: vec![self.word().into(), self.word().into()] },
            4 | 5 => {
                Node::Tag { field: id_of(TAG), patterns: (0..=self.rng.below(3)).map(|_| self.pattern()).collect() }
            }
            6 => {
                let min = self.number();
                let max = min + [0.0, 1.0, 10.0, 60.0][self.rng.below(4) as usize];
                Node::Numeric { field: id_of(NUMBER), min: self.bound(min), max: self.bound(max) }
            }
            7 => {
                let Point { longitude, latitude } = self.point();
                Node::Geo { field: id_of(PLACE), longitude, latitude, radius_m: self.rng.unit().powi(2) * 1e6 }
            }
            8 if self.chance(4) => [Node::All, Node::Nothing][self.rng.below(2) as usize].clone(),
            8 => Node::Missing(id_of(self.rng.below(8) as FieldId)),
            9 => {
                let (vector, radius) = (blob(self.vector()), self.rng.below(200_000) as f64);
                Node::VectorRange { field: id_of(VECTOR), vector, radius, epsilon: None, alias: None }
            }
            10..=12 => Node::And((0..2 + self.rng.below(2)).map(|_| self.node(depth - 1)).collect()),
            13 | 14 => Node::Or((0..2 + self.rng.below(2)).map(|_| self.node(depth - 1)).collect()),
            15 | 16 => Node::Not(self.node(depth - 1).into()),
            17 => Node::Optional(self.node(depth - 1).into()),
            _ => Node::Weighted(2.5, self.node(depth - 1).into()),
        }
    }

    fn expected(&self, node: &Node) -> BTreeSet<Vec<u8>> {
        let matching = self.documents.iter().filter(|(key, document)| is_allowed(key) && document.is_match(node));
        matching.map(|(key, _)| key.clone()).collect()
    }

    /// Runs a query in small steps, with the given number of writes after each. Returns the matches and the keys
    /// written.
    fn run(&mut self, query: &Query, scorer: Option<Scorer>, writes: usize) -> (Vec<Found>, BTreeSet<Vec<u8>>) {
        let mut matcher = Matcher::compile(&self.index, query, scorer, Language::English, Default::default()).unwrap();
        let scope = Scope { now_ms: NOW_MS, read: &|_| None, allows: Some(&is_allowed) };
        let (mut found, mut written) = (Vec::new(), BTreeSet::new());
        let step_ns = 1 + self.rng.below(self.key_count * 20) as usize;
        loop {
            let sink = &mut |Match { doc, score, distances }: Match<'_>, _: &mut Budget| {
                let key = self.index.key(doc);
                assert!(is_allowed(key) && self.documents[key].is_match(&query.filter), "{query:?}");
                found.push(Found { key: key.to_vec(), score, distance: distances.first().copied() });
            };
            if matcher.step(&self.index, scope, &mut Budget(step_ns), sink).unwrap() == Progress::Done {
                assert_eq!(key_set(&found).len(), found.len(), "{query:?}");
                return (found, written);
            }
            written.extend((0..writes).map(|_| self.write()));
        }
    }

    fn check_filters(&mut self, count: usize) {
        for _ in 0..count {
            let query = Query { filter: self.node(3), knn: None };
            let scorer = [None, Some(Scorer::Bm25Std), Some(Scorer::TfIdf)][self.rng.below(3) as usize];
            let writes = self.rng.below(2) as usize * 2;
            let (found, written) = self.run(&query, scorer, writes);
            assert_eq!(&key_set(&found) - &written, &self.expected(&query.filter) - &written, "{query:?}");
        }
        self.index.check_invariants();
    }

    /// Runs KNN queries, and returns their recall: the fraction of the true nearest documents that were found.
    fn check_knn(&mut self, count: usize) -> f64 {
        let (mut correct, mut total) = (0, 0);
        for _ in 0..count {
            let (vector, k) = (blob(self.vector()), [0, 1, 5, 40][self.rng.below(4) as usize]);
            let knn = Knn { field: id_of(VECTOR), vector: vector.clone(), k, ef_runtime: None, alias: b"d".into() };
            let query = Query { filter: if self.chance(4) { Node::All } else { self.node(1) }, knn: Some(knn) };
            assert!(self.run(&query, None, 1).0.len() <= k);

            let (found, _) = self.run(&query, Some(Scorer::Bm25Std), 0);
            let distance = |key: &Vec<u8>| self.documents[key].distance(&vector);
            let mut nearest: Vec<f64> = self.expected(&query.filter).iter().filter_map(distance).collect();
            nearest.sort_by(f64::total_cmp);
            nearest.truncate(k);
            assert_eq!(found.len(), nearest.len(), "{query:?}");
            assert!(found.iter().all(|found| found.distance == distance(&found.key)));
            assert!(found.is_sorted_by_key(|found| found.distance));
            correct += found.iter().filter(|found| found.distance <= nearest.last().copied()).count();
            total += nearest.len();
        }
        correct as f64 / total as f64
    }
}

struct Found {
    key: Vec<u8>,
    score: f64,
    distance: Option<f64>,
}

fn key_set(found: &[Found]) -> BTreeSet<Vec<u8>> {
    found.iter().map(|found| found.key.clone()).collect()
}

fn is_allowed(key: &[u8]) -> bool {
    !key.ends_with(b"7")
}

fn matches_pattern(pattern: &Pattern, term: &str) -> bool {
    let term = term.as_bytes();
    match pattern {
        Pattern::Exact(text) => term == text,
        Pattern::Prefix(text) => term.starts_with(text),
        Pattern::Suffix(text) => term.ends_with(text),
        Pattern::Infix(text) => term.windows(text.len()).any(|part| part == text),
        Pattern::Wildcard(text) => glob::is_match(text, term, Case::Sensitive),
        Pattern::Fuzzy(text, edits) => levenshtein(text, term) <= *edits,
    }
}

fn levenshtein(left: &[u8], right: &[u8]) -> usize {
    let mut row: Vec<usize> = (0..=right.len()).collect();
    for byte in left {
        let mut next = vec![row[0] + 1];
        for (at, other) in right.iter().enumerate() {
            next.push((row[at] + usize::from(byte != other)).min(row[at + 1] + 1).min(next[at] + 1));
        }
        row = next;
    }
    row[right.len()]
}

impl Value {
    fn to_text(&self, field: FieldId) -> String {
        match self {
            Value::Words(words) => words.join(if field == TAG { ", " } else { " the " }).to_uppercase(),
            Value::Number(number) => number.to_string(),
            Value::Place(Point { longitude, latitude }) => format!("{longitude},{latitude}"),
            Value::Vector(vector) => format!("{vector:?}"),
        }
    }

    fn words(&self) -> &[String] {
        if let Value::Words(words) = self { words } else { &[] }
    }
}

impl Document {
    fn to_hash(&self, key: &[u8]) -> OwnedEntry {
        let mut fields = vec![("other", b"1".to_vec())];
        for (field, values) in (0..).zip(&self.fields) {
            fields.extend(values.iter().map(|value| match value {
                Value::Vector(vector) => (NAMES[usize::from(field)], blob(*vector)),
                _ => (NAMES[usize::from(field)], value.to_text(field).into_bytes()),
            }));
        }
        let mut entry = hash_entry(key, fields.iter().map(|(name, value)| (*name, &value[..])));
        if let Some(field) = self.expired_field {
            hash::set_expire(&mut entry.edit(), NAMES[usize::from(field)].as_bytes(), Some(NOW_MS - 1));
        }
        entry
    }

    fn to_json(&self, key: &[u8]) -> OwnedEntry {
        let members = (0..).zip(&self.fields).map(|(field, values)| {
            let quote = if matches!(field, NUMBER | VECTOR) { "" } else { "\"" };
            let values: Vec<_> = values.iter().map(|value| format!("{quote}{}{quote}", value.to_text(field))).collect();
            format!("\"{}\":[{}]", NAMES[usize::from(field)], values.join(","))
        });
        json_entry(key, &format!("{{{}}}", members.collect::<Vec<_>>().join(",")))
    }

    fn values(&self, id: FieldId) -> &[Value] {
        if self.expired_field == Some(position_of(id)) { &[] } else { &self.fields[usize::from(position_of(id))] }
    }

    fn distance(&self, probe: &[u8]) -> Option<f64> {
        let probe = probe.as_chunks().0.iter().map(|bytes| f32::from_le_bytes(*bytes));
        let distances = self.values(id_of(VECTOR)).iter().map(|value| match value {
            Value::Vector(vector) => probe.clone().zip(vector).map(|(a, b)| f64::from(a - b).powi(2)).sum(),
            _ => unreachable!(),
        });
        distances.reduce(f64::min)
    }

    fn is_match(&self, node: &Node) -> bool {
        self.expire_at.is_none_or(|at| at >= NOW_MS) && self.satisfies(node)
    }

    fn satisfies(&self, node: &Node) -> bool {
        let words = |field: &FieldId| self.values(*field).iter().flat_map(Value::words);
        match node {
            Node::All | Node::Optional(_) => true,
            Node::Nothing => false,
            Node::And(nodes) => nodes.iter().all(|node| self.satisfies(node)),
            Node::Near(..) | Node::Ideographs { .. } => unreachable!(),
            Node::Or(nodes) => nodes.iter().any(|node| self.satisfies(node)),
            Node::Not(node) => !self.satisfies(node),
            Node::Weighted(_, node) => self.satisfies(node),
            Node::Word { fields, pattern, stems } => fields.iter().any(|field| {
                words(field).any(|word| match pattern {
                    Pattern::Exact(text) if *stems && *field != NO_STEM => {
                        // A document's words of fewer than four bytes are not stemmed.
                        let word = word.as_bytes();
                        word == text || if word.len() < 4 { word } else { stem(word) } == stem(text)
                    }
                    _ => matches_pattern(pattern, word),
                })
            }),
            Node::Phrase { fields, words } => fields
                .iter()
                .flat_map(|field| self.values(*field))
                .any(|value| value.words().windows(words.len()).any(|run| run.iter().map(String::as_bytes).eq(words))),
            Node::Tag { field, patterns } => {
                words(field).any(|tag| patterns.iter().any(|pattern| matches_pattern(pattern, tag)))
            }
            Node::Numeric { field, min, max } => {
                self.values(*field).iter().any(|value| matches!(value, Value::Number(n) if (*min, *max).contains(n)))
            }
            &Node::Geo { field, longitude, latitude, radius_m } => self.values(field).iter().any(|value| {
                let stored = |point: &Point| Point::from_score(point.score() as f64);
                let centre = Point { longitude, latitude };
                matches!(value, Value::Place(point) if centre.distance(stored(point)) <= radius_m)
            }),
            Node::Missing(field) => self.values(*field).is_empty(),
            Node::VectorRange { vector, radius, .. } => self.distance(vector).is_some_and(|found| found <= *radius),
        }
    }

    /// The number of the document's words for which `accepts` returns true, weighted by their fields.
    fn frequency(&self, accepts: impl Fn(&str) -> bool) -> f64 {
        let count = |values: &Vec<Value>| values.iter().flat_map(Value::words).filter(|word| accepts(word)).count();
        self.fields.iter().zip(WEIGHTS).map(|(values, weight)| count(values) as f64 * f64::from(weight)).sum()
    }
}

#[test]
fn filters_on_hashes_equal_a_scan() {
    Model::new(1, KeyType::Hash, "FLAT", 150).check_filters(500);
}

#[test]
fn filters_on_json_equal_a_scan() {
    Model::new(2, KeyType::Json, "FLAT", 150).check_filters(500);
}

#[test]
fn filters_on_several_blocks_equal_a_scan() {
    let mut model = Model::new(3, KeyType::Hash, "FLAT", 7000);
    assert!(model.index.documents.keys.end() > id_set::BLOCK_IDS + 500);
    model.check_filters(40);
}

#[test]
fn knn_without_a_graph_is_exact() {
    assert_eq!(Model::new(4, KeyType::Hash, "FLAT", 600).check_knn(60), 1.0);
    assert_eq!(Model::new(5, KeyType::Json, "FLAT", 200).check_knn(60), 1.0);
}

#[test]
fn knn_on_a_graph_finds_nearly_all_neighbours() {
    let recall = Model::new(6, KeyType::Hash, "HNSW", 2000).check_knn(60);
    assert!(recall > 0.95, "{recall}");
}

/// The constants are those of Redis 8; RediSearch 2.10 has b = 0.5.
#[test]
fn standard_scores_follow_the_bm25_formula() {
    let mut model = Model::new(7, KeyType::Json, "FLAT", 200);
    let documents = model.documents.clone();
    let count = documents.len() as f64;
    let average_length = documents.values().map(|document| document.frequency(|_| true)).sum::<f64>() / count;
    let score = |word: &str, document: &Document| {
        let frequency_in = |document: &Document| document.frequency(|other| other == word);
        let containing = documents.values().filter(|document| frequency_in(document) > 0.0).count() as f64;
        let idf = (1.0 + (count - containing + 0.5) / (containing + 0.5)).ln();
        let (frequency, length) = (frequency_in(document), document.frequency(|_| true));
        idf * frequency * 2.2 / (frequency + 1.2 * (0.25 + 0.75 * length / average_length))
    };
    let word = |fields: &[FieldId], pattern| Node::Word {
        fields: fields.iter().copied().map(id_of).collect(),
        pattern,
        stems: false,
    };
    let filter = Node::And(vec![
        word(&[0, 2], Pattern::Exact(b"dog".into())),
        Node::Optional(Node::Weighted(3.0, word(&TEXTS, Pattern::Prefix(b"fl".into())).into()).into()),
        word(&TEXTS, Pattern::Exact(b"cat".into())),
    ]);
    // Run the query with and without KNN, because KNN results are scored on a separate path that does not use the
    // bitmaps.
    let knn = Knn { field: id_of(VECTOR), vector: blob([0.0; 2]), k: 200, ef_runtime: None, alias: b"d".into() };
    for knn in [None, Some(knn)] {
        let (found, _) = model.run(&Query { filter: filter.clone(), knn }, Some(Scorer::Bm25Std), 0);
        assert!(found.len() > 10);
        for found in found {
            let [dog, fly, flies, cat] = ["dog", "fly", "flies", "cat"].map(|word| score(word, &documents[&found.key]));
            assert!((found.score - (dog + 3.0 * (fly + flies) + cat)).abs() < 1e-5);
        }
    }
}
