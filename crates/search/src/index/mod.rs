//! The structures of one search index, and the matching of queries against them.
//!
//! Each indexed key is a document with a dense id. Every field maps values to documents and documents back to values,
//! so a change removes exactly the old values: there are no tombstones and no garbage collection.
//!
//! Deliberately absent: sorting, loading and replies. The catalog of indexes calls `Index::update`; `results` and
//! `aggregate` drive a `Matcher`.

mod column;
mod dictionary;
mod extract;
mod full_text;
mod geohash;
mod id_set;
mod interner;
mod matcher;
mod numbers;
mod sorted;
pub(crate) mod spelling;
pub(crate) mod tag_values;
mod tags;
#[cfg(test)]
mod tests;
mod varint;

use std::sync::Arc;

pub(crate) use full_text::stem;
pub(crate) use matcher::{Match, Matcher, Word};

use super::schema::{Field, FieldId, FieldKind, KeyType, Schema};
use super::vector::VectorIndex;
use super::vocabulary::Synonyms;
use super::{Budget, text};
use crate::storage::EntryRef;
use column::{Cell, Column, SmallBytes};
use dictionary::Dictionary;
use extract::{Content, Extractor, Values};
use full_text::TextIndex;
use id_set::IdSet;
use interner::Interner;
use numbers::NumberIndex;
use tags::TagIndex;

/// The maximum number of documents in an index, and of terms in a dictionary. At either limit, indexing further
/// documents fails.
pub(crate) const IDS_MAX: usize = 1 << 30;
/// The estimated time to add or remove one posting.
const POSTING_NS: usize = 150;

/// The id of a document. It is stable while the key stays indexed, and is reused afterwards.
pub type DocId = u32;

/// A search index.
pub struct Index {
    schema: Arc<Schema>,
    synonyms: Arc<Synonyms>,
    extractor: Extractor,
    seed: u64,
    documents: Documents,
    text: TextIndex,
    /// The index structures of each field, indexed by field ID.
    fields: Vec<FieldIndex>,
    failures: u64,
    last_error: Option<(String, Vec<u8>)>,
}

/// The value by which a document is sorted.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum SortValue<'a> {
    Number(f64),
    Text(&'a [u8]),
}

/// The counters of FT.INFO.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct IndexStats {
    pub documents: usize,
    /// The number of distinct words and stems.
    pub terms: usize,
    /// The number of postings, numeric values and vectors.
    pub records: usize,
    /// The memory of the whole index, including `vector_bytes`.
    pub memory_bytes: usize,
    pub vector_bytes: usize,
    pub failures: u64,
    /// The reason for the last indexing failure, and the key that could not be indexed.
    pub last_error: Option<(String, Vec<u8>)>,
}

/// The document table.
struct Documents {
    keys: Interner,
    live: IdSet,
    /// Counts changes, so that a query can tell which documents have changed since it began.
    version: u64,
    versions: Column<Versions>,
    expiries: Column<Expiry>,
    field_expiries: Column<Option<FieldExpiries>>,
    has_field_expiries: IdSet,
    /// The documents' scores, read from SCORE_FIELD.
    scores: Column<f64>,
    payloads: Column<Option<SmallBytes>>,
}

/// The versions of the index at which a document was added and last changed.
#[derive(Clone, Copy)]
struct Versions {
    created: u64,
    changed: u64,
}

/// The last millisecond in which a key exists.
#[derive(Clone, Copy)]
struct Expiry(i64);

/// The indexed hash fields that expire, by ascending id, each with the last millisecond in which it exists.
type FieldExpiries = Box<[(FieldId, i64)]>;

struct FieldIndex {
    structure: Structure,
    /// The documents that lack the field. Maintained only with INDEXMISSING.
    missing: IdSet,
    /// The documents' sort values. Maintained only for a SORTABLE field that is not NUMERIC.
    sort_texts: Column<Option<SmallBytes>>,
}

enum Structure {
    /// The field has no structure of its own. It is either a TEXT field, which is in the shared `TextIndex`, or a
    /// NOINDEX field that is not NUMERIC.
    None,
    Tags(Box<TagIndex>),
    Numbers(Box<NumberIndex>),
    Vectors(Box<VectorIndex>),
}

impl Index {
    /// An empty index. The seed keys its hash tables.
    pub fn new(schema: Arc<Schema>, seed: u64) -> Index {
        let mut index = Index {
            synonyms: Arc::default(),
            extractor: Extractor::new(&schema),
            seed,
            documents: Documents::new(seed),
            text: TextIndex::new(schema.language, seed),
            fields: Vec::new(),
            failures: 0,
            last_error: None,
            schema,
        };
        index.add_fields();
        index
    }

    pub fn schema(&self) -> &Arc<Schema> {
        &self.schema
    }

    /// Switches to a schema that extends the current one with more fields. The caller must then update every key again.
    pub fn extend(&mut self, schema: Arc<Schema>) {
        self.extractor = Extractor::new(&schema);
        self.schema = schema;
        self.add_fields();
    }

    pub fn set_synonyms(&mut self, synonyms: Arc<Synonyms>) {
        self.synonyms = synonyms;
    }

    /// Hides a document whose key is about to be deleted, in an index that is about to be dropped. Its values stay in
    /// the structures, like those of an expired key, until the index is freed or the key is written again.
    pub fn retire(&mut self, doc: DocId) {
        self.documents.live.remove(doc);
        self.documents.expiries.replace(doc, Expiry::RETIRED);
    }

    /// The value of PAYLOAD_FIELD.
    pub(crate) fn payload(&self, key: &[u8]) -> Option<&[u8]> {
        self.documents.payloads.get(self.documents.keys.find(key)?).as_deref()
    }

    /// Updates the document of a key that has one of the index's prefixes, from the key's entry. Unchanged fields cost
    /// little.
    ///
    /// The document is removed if the key has no entry or has another type. It is also removed if a value cannot be
    /// indexed, which counts as an indexing failure.
    pub fn update(&mut self, key: &[u8], entry: Option<EntryRef<'_>>, budget: &mut Budget) {
        budget.spend(200);
        let Index { schema, extractor, documents, text, fields, .. } = self;
        let mut extracted = entry.and_then(|entry| extractor.extract(schema, entry, budget));
        let dictionaries = fields.iter().filter_map(FieldIndex::dictionary).chain([text.words()]);
        if dictionaries.map(Dictionary::terms).chain([&documents.keys]).any(|ids| ids.len() >= IDS_MAX) {
            extracted = extracted.map(|_| Err("The index has too many documents or terms".into()));
        }
        let content = extracted.transpose().unwrap_or_else(|reason| {
            self.failures += 1;
            self.last_error = Some((reason, key.to_vec()));
            None
        });
        let doc = match &content {
            Some(content) => Some(documents.insert(key, content)),
            None => documents.remove(key),
        };
        let Some(doc) = doc else { return };

        let absent = Values::default();
        let mut texts = Vec::new();
        for ((id, field), field_index) in (0..).zip(&schema.fields).zip(fields) {
            let values = content.as_ref().map_or(&absent, |content| &content.fields[usize::from(id)]);
            field_index.set(schema, field, doc, values, budget);
            field_index.missing.set(doc, field.index_missing && content.is_some() && !values.is_present);
            if matches!(field.kind, FieldKind::Text { .. }) && !field.no_index {
                texts.extend(values.texts.iter().map(|value| (id, &**value)));
            }
        }
        text.set(schema, doc, content.as_ref().and_then(|content| content.language), &texts, budget);
    }

    /// Is the key indexed?
    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        self.documents.keys.find(key).is_some()
    }

    /// The documents whose ID is at least `from`, in ascending order.
    pub fn documents_from(&self, from: DocId) -> impl Iterator<Item = DocId> {
        std::iter::successors(self.documents.live.next(from), |doc| self.documents.live.next(doc + 1))
    }

    /// An upper bound of the ids of the documents.
    pub fn documents_end(&self) -> DocId {
        self.documents.keys.end()
    }

    /// The key of a document; empty if the id is free.
    #[inline]
    pub fn key(&self, doc: DocId) -> &[u8] {
        self.documents.keys.bytes(doc)
    }

    /// The first value of a NUMERIC or SORTABLE field. None if the document has none, or the field is not stored.
    #[inline]
    pub(crate) fn sort_value(&self, doc: DocId, field: FieldId) -> Option<SortValue<'_>> {
        let field_index = self.fields.get(usize::from(field))?;
        match &field_index.structure {
            Structure::Numbers(numbers)
                if matches!(self.schema.fields[usize::from(field)].kind, FieldKind::Numeric) =>
            {
                Some(*numbers.first().get(doc)).filter(|number| !number.is_nan()).map(SortValue::Number)
            }
            _ => field_index.sort_texts.get(doc).as_deref().map(SortValue::Text),
        }
    }

    /// The statistics for FT.INFO. Takes time proportional to the number of fields.
    pub fn stats(&self) -> IndexStats {
        let words = self.text.words();
        let stems = self.text.stems();
        let mut stats = IndexStats {
            documents: self.documents.live.len(),
            terms: words.terms().len() + stems.terms().len(),
            records: words.posting_count() + stems.posting_count(),
            memory_bytes: size_of::<Index>() + self.documents.memory_bytes() + self.text.memory_bytes(),
            vector_bytes: 0,
            failures: self.failures,
            last_error: self.last_error.clone(),
        };
        for field in &self.fields {
            let (records, bytes) = match &field.structure {
                Structure::None => (0, 0),
                Structure::Tags(tags) => (tags.dictionary().posting_count(), tags.memory_bytes()),
                Structure::Numbers(numbers) => (numbers.len(), numbers.memory_bytes()),
                Structure::Vectors(vectors) => {
                    stats.vector_bytes += vectors.memory_bytes();
                    (vectors.len(), vectors.memory_bytes())
                }
            };
            stats.records += records;
            stats.memory_bytes += bytes + field.missing.memory_bytes() + field.sort_texts.memory_bytes();
        }
        stats
    }

    fn add_fields(&mut self) {
        self.text.set_fields(&self.schema);
        let added = self.schema.fields.iter().skip(self.fields.len());
        self.fields.extend(added.map(|field| FieldIndex::new(field, self.seed)));
    }

    fn tags(&self, field: FieldId) -> Option<&TagIndex> {
        if let Structure::Tags(tags) = &self.fields.get(usize::from(field))?.structure { Some(tags) } else { None }
    }

    fn numbers(&self, field: FieldId) -> Option<&NumberIndex> {
        if let Structure::Numbers(index) = &self.fields.get(usize::from(field))?.structure { Some(index) } else { None }
    }

    fn vectors(&self, field: FieldId) -> Option<&VectorIndex> {
        if let Structure::Vectors(index) = &self.fields.get(usize::from(field))?.structure { Some(index) } else { None }
    }

    #[cfg(test)]
    fn check_invariants(&self) {
        let documents = &self.documents;
        let docs = documents.keys.checked_ids();
        assert_eq!(docs.len(), documents.live.len());
        assert!(docs.iter().all(|&doc| documents.live.contains(doc)));
        assert!(documents.versions.checked_cells().iter().map(|(doc, _)| doc).eq(&docs));
        assert_eq!(documents.field_expiries.checked_cells().len(), documents.has_field_expiries.len());
        self.text.check_invariants();
        for field in &self.fields {
            assert!(field.sort_texts.checked_cells().iter().all(|(doc, _)| documents.live.contains(*doc)));
            match &field.structure {
                Structure::Tags(tags) => tags.check_invariants(),
                Structure::Numbers(numbers) => numbers.check_invariants(),
                Structure::None | Structure::Vectors(_) => {}
            }
        }
    }
}

impl Documents {
    fn new(seed: u64) -> Documents {
        Documents {
            keys: Interner::new(seed),
            live: IdSet::default(),
            version: 0,
            versions: Column::default(),
            expiries: Column::default(),
            field_expiries: Column::default(),
            has_field_expiries: IdSet::default(),
            scores: Column::default(),
            payloads: Column::default(),
        }
    }

    /// Adds a document, or marks it as changed.
    fn insert(&mut self, key: &[u8], content: &Content<'_>) -> DocId {
        let (doc, is_new) = self.keys.intern(key);
        self.version += 1;
        let created = if is_new { self.version } else { self.versions.get(doc).created };
        self.versions.replace(doc, Versions { created, changed: self.version });
        self.live.insert(doc);
        self.set_attributes(doc, content);
        doc
    }

    fn remove(&mut self, key: &[u8]) -> Option<DocId> {
        let doc = self.keys.find(key).filter(|&doc| self.live.contains(doc))?;
        self.keys.remove(doc);
        self.version += 1;
        self.versions.take(doc);
        self.live.remove(doc);
        self.set_attributes(doc, &Content::default());
        Some(doc)
    }

    fn set_attributes(&mut self, doc: DocId, content: &Content<'_>) {
        let has_field_expiries = !content.field_expiries.is_empty();
        self.expiries.replace(doc, content.expire_at.map_or(Expiry::VACANT, Expiry));
        self.field_expiries.replace(doc, has_field_expiries.then(|| content.field_expiries[..].into()));
        self.has_field_expiries.set(doc, has_field_expiries);
        self.scores.replace(doc, content.score.filter(|score| score.is_finite()).unwrap_or(f64::NAN));
        self.payloads.replace(doc, content.payload.as_deref().map(SmallBytes::from));
    }

    fn memory_bytes(&self) -> usize {
        let expiries = self.expiries.memory_bytes() + self.field_expiries.memory_bytes();
        let sets = self.live.memory_bytes() + self.has_field_expiries.memory_bytes();
        let attributes = self.scores.memory_bytes() + self.payloads.memory_bytes();
        self.keys.memory_bytes() + self.versions.memory_bytes() + attributes + expiries + sets
    }
}

impl FieldIndex {
    fn new(field: &Field, seed: u64) -> FieldIndex {
        let structure = match field.kind {
            FieldKind::Numeric => Structure::Numbers(Box::default()),
            _ if field.no_index => Structure::None,
            FieldKind::Text { .. } => Structure::None,
            FieldKind::Tag { .. } => Structure::Tags(Box::new(TagIndex::new(field, seed))),
            FieldKind::Geo => Structure::Numbers(Box::default()),
            FieldKind::Vector(spec) => Structure::Vectors(Box::new(VectorIndex::new(spec, seed))),
        };
        FieldIndex { structure, missing: IdSet::default(), sort_texts: Column::default() }
    }

    fn dictionary(&self) -> Option<&Dictionary> {
        if let Structure::Tags(tags) = &self.structure { Some(tags.dictionary()) } else { None }
    }

    fn set(&mut self, schema: &Schema, field: &Field, doc: DocId, values: &Values<'_>, budget: &mut Budget) {
        match &mut self.structure {
            Structure::None => {}
            Structure::Tags(tags) => tags.set(doc, &values.texts, budget),
            Structure::Numbers(numbers) => numbers.set(doc, &values.numbers, budget),
            Structure::Vectors(vectors) => vectors.set(doc, &values.vectors, budget),
        }
        if field.is_sortable {
            let keeps_case = field.is_unnormalized
                || schema.key_type == KeyType::Json
                || matches!(field.kind, FieldKind::Tag { is_case_sensitive: true, .. });
            let first = values.texts.first().map(|value| &**value);
            let normalized = first.map(|value| if keeps_case { value.into() } else { text::lowercase(value) });
            if self.sort_texts.get(doc).as_deref() != normalized.as_deref() {
                self.sort_texts.replace(doc, normalized.as_deref().map(SmallBytes::from));
            }
        }
    }
}

impl Cell for Versions {
    const VACANT: Versions = Versions { created: u64::MAX, changed: u64::MAX };

    fn is_vacant(&self) -> bool {
        self.created == u64::MAX
    }
}

impl Expiry {
    const RETIRED: Expiry = Expiry(i64::MIN);
}

impl Cell for Expiry {
    const VACANT: Expiry = Expiry(i64::MAX);

    fn is_vacant(&self) -> bool {
        self.0 == i64::MAX
    }
}
