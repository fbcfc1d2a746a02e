//! The query language. A parsed query has its parameters substituted, its field names resolved, its words in lower
//! case and its stop words removed.

use std::ops::Bound;

use super::schema::FieldId;

/// A parsed query.
#[derive(Clone, Debug, PartialEq)]
pub struct Query {
    pub filter: Node,
    /// If set, only the matches of `filter` that are nearest to a vector match.
    pub knn: Option<Knn>,
}

/// A condition on documents.
#[derive(Clone, Debug, PartialEq)]
pub enum Node {
    All,
    Nothing,
    And(Vec<Node>),
    Or(Vec<Node>),
    Not(Box<Node>),
    /// `~`: matches every document, and adds to the score of those that match the child.
    Optional(Box<Node>),
    /// `=>{$weight: w}`.
    Weighted(f64, Box<Node>),
    /// A word in one of these TEXT fields. With `stems`, an exact pattern also matches words with the same stem.
    Word {
        fields: Vec<FieldId>,
        pattern: Pattern,
        stems: bool,
    },
    /// Consecutive words in one of these TEXT fields.
    Phrase {
        fields: Vec<FieldId>,
        words: Vec<Vec<u8>>,
    },
    /// Any of these tags. They are in lower case unless the field is case-sensitive.
    Tag {
        field: FieldId,
        patterns: Vec<Pattern>,
    },
    Numeric {
        field: FieldId,
        min: Bound<f64>,
        max: Bound<f64>,
    },
    Geo {
        field: FieldId,
        longitude: f64,
        latitude: f64,
        radius_m: f64,
    },
    Missing(FieldId),
    /// `vector` has the field's size. `alias` names the distance in results.
    VectorRange {
        field: FieldId,
        vector: Vec<u8>,
        radius: f64,
        epsilon: Option<f64>,
        alias: Option<Vec<u8>>,
    },
}

/// The words or tags that a term matches. An empty `Exact` matches the empty value of an INDEXEMPTY field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Pattern {
    Exact(Vec<u8>),
    Prefix(Vec<u8>),
    Suffix(Vec<u8>),
    Infix(Vec<u8>),
    /// `w'…'`, with `*`, `?` and backslash escapes.
    Wildcard(Vec<u8>),
}

/// A search for nearest neighbours.
#[derive(Clone, Debug, PartialEq)]
pub struct Knn {
    pub field: FieldId,
    /// Has the field's size.
    pub vector: Vec<u8>,
    pub k: usize,
    pub ef_runtime: Option<usize>,
    /// The name of the distance in results.
    pub alias: Vec<u8>,
}

/// The function that ranks matches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Scorer {
    #[default]
    Bm25Std,
    Bm25,
    TfIdf,
    TfIdfDocNorm,
    DisMax,
    DocScore,
}
