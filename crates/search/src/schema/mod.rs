//! The definition of an index: the keys that it covers and its fields, as arguments, as an RDB record and in FT.INFO.
//!
//! Deliberately absent: the catalog of indexes and their contents. Tuning options that change no result are validated
//! and discarded, so two definitions are equal if they behave equally.

mod create;
mod field;
pub(crate) mod info;
pub mod rdb;
mod vector;

pub use info::Summary;

use std::sync::Arc;

pub(crate) use vector::{parse_vector, vector_arguments};

use super::arguments::{excerpt, keyword_of, lookup};
use crate::resp::CommandError;
use crate::vocabulary::Synonyms;

/// The maximum number of fields of an index.
pub(crate) const FIELDS_MAX: usize = 1024;
/// The maximum number of TEXT fields of an index.
pub(crate) const TEXT_FIELDS_MAX: usize = 128;
/// The maximum number of key prefixes of an index.
pub(crate) const PREFIXES_MAX: usize = 1024;
/// The maximum number of stop words of an index.
pub(crate) const STOP_WORDS_MAX: usize = 1024;
/// The maximum number of bytes in the arguments that define an index.
pub(crate) const DEFINITION_BYTES_MAX: usize = 1 << 20;
/// The maximum number of components of a vector.
pub(crate) const DIM_MAX: usize = 32_768;
/// The largest M of an HNSW field.
pub(crate) const M_MAX: usize = 512;
/// The largest EF_CONSTRUCTION of an HNSW field.
pub(crate) const EF_CONSTRUCTION_MAX: usize = 4096;
/// The largest EF_RUNTIME of an HNSW field or a query.
pub(crate) const EF_RUNTIME_MAX: usize = 1_000_000;

/// An index with its aliases and synonyms, as it is saved and replicated.
#[derive(Clone, Debug, PartialEq)]
pub struct Definition {
    pub schema: Arc<Schema>,
    pub aliases: Vec<Vec<u8>>,
    pub synonyms: Arc<Synonyms>,
}

impl Definition {
    /// A definition without aliases and synonyms.
    pub(crate) fn new(schema: Arc<Schema>) -> Definition {
        Definition { schema, aliases: Vec::new(), synonyms: Arc::default() }
    }
}

/// The position of a field in `Schema::fields`. FT.ALTER only appends fields, so it is stable.
pub(crate) type FieldId = u16;

/// The type of the keys that an index covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyType {
    Hash,
    Json,
}

/// The language of a text, numbered as in the RDB format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Language {
    #[default]
    English = 0,
    Arabic = 1,
    Basque = 2,
    Catalan = 3,
    Chinese = 4,
    Danish = 5,
    Dutch = 6,
    Finnish = 7,
    French = 8,
    German = 9,
    Greek = 10,
    Hindi = 11,
    Hungarian = 12,
    Italian = 13,
    Indonesian = 14,
    Irish = 15,
    Lithuanian = 16,
    Nepali = 17,
    Norwegian = 18,
    Portuguese = 19,
    Romanian = 20,
    Russian = 21,
    Spanish = 22,
    Swedish = 23,
    Tamil = 24,
    Turkish = 25,
    Armenian = 26,
    Serbian = 27,
    Yiddish = 28,
}

/// The definition of an index.
#[derive(Clone, Debug, PartialEq)]
pub struct Schema {
    pub name: Vec<u8>,
    pub key_type: KeyType,
    /// The key prefixes, of which there is at least one. The empty prefix covers every key.
    pub prefixes: Vec<Vec<u8>>,
    pub(crate) language: Language,
    pub(crate) default_score: f64,
    /// The hash field or JSON path that holds a document's score.
    pub(crate) score_field: Option<Vec<u8>>,
    /// The hash field or JSON path that names the language in which a document is stemmed.
    pub(crate) language_field: Option<Vec<u8>>,
    /// The hash field that holds a document's payload.
    pub(crate) payload_field: Option<Vec<u8>>,
    /// The stop words; None for the default list.
    pub(crate) stop_words: Option<Vec<Vec<u8>>>,
    /// SKIPINITIALSCAN: keys that exist at creation are not indexed until they change.
    pub skips_initial_scan: bool,
    pub(crate) fields: Vec<Field>,
}

/// An indexed attribute.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Field {
    /// The hash field or JSON path.
    pub(crate) identifier: Vec<u8>,
    /// The name in queries: the argument of AS, or else the identifier.
    pub(crate) name: Vec<u8>,
    pub(crate) kind: FieldKind,
    pub(crate) is_sortable: bool,
    /// UNF: sort by the original text, not by its lower case.
    pub(crate) is_unnormalized: bool,
    /// NOINDEX: the field can be sorted by, but matches no query.
    pub(crate) no_index: bool,
    pub(crate) index_empty: bool,
    pub(crate) index_missing: bool,
    /// WITHSUFFIXTRIE, which is recorded but does not affect results.
    pub(crate) with_suffix_trie: bool,
}

/// The type of a field, with its options.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum FieldKind {
    Text { weight: f64, no_stem: bool },
    Tag { separator: Option<u8>, is_case_sensitive: bool },
    Numeric,
    Geo,
    Vector(VectorSpec),
}

/// The options of a vector field.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct VectorSpec {
    pub(crate) element: Element,
    pub(crate) dim: usize,
    pub(crate) metric: Metric,
    pub(crate) algorithm: Algorithm,
    pub(crate) recorded: RecordedOptions,
}

/// Options of a vector field that are only recorded and reported. The field is an uncompressed HNSW graph.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct RecordedOptions {
    /// GRAPH_MAX_DEGREE, if the field was declared as SVS-VAMANA.
    vamana_degree: Option<usize>,
    /// COMPRESSION and TRAINING_THRESHOLD.
    compression: Option<(&'static str, usize)>,
    reduce: Option<usize>,
}

/// The type of a vector's components, numbered as in the RDB format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Element {
    Float32,
    Float64,
    Bfloat16,
    Float16,
    Int8,
    Uint8,
}

/// The distance between vectors, numbered as in the RDB format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Metric {
    L2,
    InnerProduct,
    Cosine,
}

/// How nearest vectors are found.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Algorithm {
    Flat,
    Hnsw { m: usize, ef_construction: usize, ef_runtime: usize, epsilon: f64 },
}

impl Schema {
    /// Is this hash field omitted from a document's content, because it holds the language or the payload?
    pub(crate) fn hides(&self, name: &[u8]) -> bool {
        [&self.language_field, &self.payload_field].into_iter().flatten().any(|field| field == name)
    }

    /// The vector fields that have `RecordedOptions`, with their positions.
    pub(crate) fn vectors_with_recorded_options(&self) -> impl Iterator<Item = (usize, &VectorSpec)> {
        self.fields.iter().enumerate().filter_map(|(id, field)| match &field.kind {
            FieldKind::Vector(spec) if spec.recorded != RecordedOptions::default() => Some((id, spec)),
            _ => None,
        })
    }

    /// Does a key have one of the prefixes?
    pub fn covers(&self, key: &[u8]) -> bool {
        self.prefixes.iter().any(|prefix| key.starts_with(prefix))
    }

    /// The number of fields whose type has this keyword.
    pub fn count_fields(&self, type_name: &str) -> usize {
        self.fields.iter().filter(|field| field.kind.name() == type_name).count()
    }

    /// The field with this name.
    pub(crate) fn field(&self, name: &[u8]) -> Option<(FieldId, &Field)> {
        (0..).zip(&self.fields).find(|(_, field)| field.name == name)
    }
}

impl KeyType {
    const NAMES: [(&str, KeyType); 2] = [("HASH", KeyType::Hash), ("JSON", KeyType::Json)];
}

impl Language {
    pub(super) const NAMES: [(&str, Language); 29] = [
        ("english", Language::English),
        ("arabic", Language::Arabic),
        ("armenian", Language::Armenian),
        ("basque", Language::Basque),
        ("catalan", Language::Catalan),
        ("chinese", Language::Chinese),
        ("danish", Language::Danish),
        ("dutch", Language::Dutch),
        ("finnish", Language::Finnish),
        ("french", Language::French),
        ("german", Language::German),
        ("greek", Language::Greek),
        ("hindi", Language::Hindi),
        ("hungarian", Language::Hungarian),
        ("indonesian", Language::Indonesian),
        ("irish", Language::Irish),
        ("italian", Language::Italian),
        ("lithuanian", Language::Lithuanian),
        ("nepali", Language::Nepali),
        ("norwegian", Language::Norwegian),
        ("portuguese", Language::Portuguese),
        ("romanian", Language::Romanian),
        ("russian", Language::Russian),
        ("serbian", Language::Serbian),
        ("spanish", Language::Spanish),
        ("swedish", Language::Swedish),
        ("tamil", Language::Tamil),
        ("turkish", Language::Turkish),
        ("yiddish", Language::Yiddish),
    ];

    /// The language with this name.
    pub(crate) fn parse(name: &[u8]) -> Result<Language, CommandError> {
        lookup(&Language::NAMES, name).ok_or_else(|| CommandError::unsupported(&format!("LANGUAGE {}", excerpt(name))))
    }

    fn name(self) -> &'static str {
        keyword_of(&Language::NAMES, self)
    }
}

impl FieldKind {
    /// The keyword of the type.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            FieldKind::Text { .. } => "TEXT",
            FieldKind::Tag { .. } => "TAG",
            FieldKind::Numeric => "NUMERIC",
            FieldKind::Geo => "GEO",
            FieldKind::Vector(_) => "VECTOR",
        }
    }

    /// Is the type TEXT?
    pub(crate) fn is_text(&self) -> bool {
        matches!(self, FieldKind::Text { .. })
    }
}

impl VectorSpec {
    /// Fails if a query vector has the wrong size.
    pub(crate) fn check_blob(&self, blob: &[u8]) -> Result<(), CommandError> {
        match self.dim * self.element.size() {
            size if size == blob.len() => Ok(()),
            size => Err(CommandError::coded(format!(
                "Error parsing vector similarity query: query vector blob size ({}) does not match index's expected \
                 size ({size}).",
                blob.len()
            ))),
        }
    }
}

impl Metric {
    const NAMES: [(&str, Metric); 3] = [("L2", Metric::L2), ("IP", Metric::InnerProduct), ("COSINE", Metric::Cosine)];
}

impl Algorithm {
    fn name(self) -> &'static str {
        match self {
            Algorithm::Flat => "FLAT",
            Algorithm::Hnsw { .. } => "HNSW",
        }
    }
}

impl Element {
    const NAMES: [(&str, Element); 6] = [
        ("FLOAT32", Element::Float32),
        ("FLOAT64", Element::Float64),
        ("BFLOAT16", Element::Bfloat16),
        ("FLOAT16", Element::Float16),
        ("INT8", Element::Int8),
        ("UINT8", Element::Uint8),
    ];

    /// Bytes of one component.
    pub(crate) fn size(self) -> usize {
        match self {
            Element::Float64 => 8,
            Element::Float32 => 4,
            Element::Bfloat16 | Element::Float16 => 2,
            Element::Int8 | Element::Uint8 => 1,
        }
    }
}

#[cfg(test)]
impl Schema {
    /// Parses the arguments of FT.CREATE, separated by spaces.
    pub(crate) fn from_line(line: &str) -> Result<Schema, CommandError> {
        Schema::parse(&line.split_whitespace().map(str::as_bytes).collect::<Vec<_>>())
    }
}
