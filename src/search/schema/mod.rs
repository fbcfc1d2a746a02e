//! The definition of an index: the keys that it covers and its fields.

/// The position of a field in `Schema::fields`. FT.ALTER only appends fields, so it is stable.
pub type FieldId = u16;

/// The type of the keys that an index covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyType {
    Hash,
    Json,
}

/// The language of stems, numbered as in the RDB format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Language {
    #[default]
    English = 0,
    Arabic = 1,
    Danish = 5,
    Dutch = 6,
    Finnish = 7,
    French = 8,
    German = 9,
    Greek = 10,
    Hungarian = 12,
    Italian = 13,
    Norwegian = 18,
    Portuguese = 19,
    Romanian = 20,
    Russian = 21,
    Spanish = 22,
    Swedish = 23,
    Tamil = 24,
    Turkish = 25,
}

/// The definition of an index.
#[derive(Clone, Debug, PartialEq)]
pub struct Schema {
    pub name: Vec<u8>,
    pub key_type: KeyType,
    /// At least one; the empty prefix covers every key.
    pub prefixes: Vec<Vec<u8>>,
    pub language: Language,
    pub default_score: f64,
    /// The hash field or JSON path that holds a document's score.
    pub score_field: Option<Vec<u8>>,
    /// None for the default list.
    pub stop_words: Option<Vec<Vec<u8>>>,
    /// SKIPINITIALSCAN: keys that exist at creation are not indexed until they change.
    pub skips_initial_scan: bool,
    pub fields: Vec<Field>,
}

/// An indexed attribute.
#[derive(Clone, Debug, PartialEq)]
pub struct Field {
    /// The hash field or JSON path.
    pub identifier: Vec<u8>,
    /// The name in queries: the argument of AS, or else the identifier.
    pub name: Vec<u8>,
    pub kind: FieldKind,
    pub is_sortable: bool,
    /// UNF: sort by the original text, not by its lower case.
    pub is_unnormalized: bool,
    /// NOINDEX: the field can be sorted by, but matches no query.
    pub no_index: bool,
    pub index_empty: bool,
    pub index_missing: bool,
    /// WITHSUFFIXTRIE, which changes no result.
    pub with_suffix_trie: bool,
}

/// The type of a field, with its options.
#[derive(Clone, Debug, PartialEq)]
pub enum FieldKind {
    Text { weight: f64, no_stem: bool },
    Tag { separator: Option<u8>, is_case_sensitive: bool },
    Numeric,
    Geo,
    Vector(VectorSpec),
}

/// The options of a vector field.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct VectorSpec {
    pub element: Element,
    pub dim: usize,
    pub metric: Metric,
    pub algorithm: Algorithm,
}

/// The type of a vector's components, numbered as in the RDB format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Element {
    Float32,
    Float64,
    Bfloat16,
    Float16,
    Int8,
    Uint8,
}

/// The distance between vectors, numbered as in the RDB format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Metric {
    L2,
    InnerProduct,
    Cosine,
}

/// How nearest vectors are found.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Algorithm {
    Flat,
    Hnsw { m: usize, ef_construction: usize, ef_runtime: usize, epsilon: f64 },
}

impl Schema {
    /// Does a key have one of the prefixes?
    pub fn covers(&self, key: &[u8]) -> bool {
        self.prefixes.iter().any(|prefix| key.starts_with(prefix))
    }

    /// The field with this name.
    pub fn field(&self, name: &[u8]) -> Option<(FieldId, &Field)> {
        (0..).zip(&self.fields).find(|(_, field)| field.name == name)
    }
}

impl Element {
    /// Bytes of one component.
    pub fn size(self) -> usize {
        match self {
            Element::Float64 => 8,
            Element::Float32 => 4,
            Element::Bfloat16 | Element::Float16 => 2,
            Element::Int8 | Element::Uint8 => 1,
        }
    }
}
