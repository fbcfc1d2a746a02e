//! The query language. A parsed query has its parameters substituted, its field names resolved, its words in lower
//! case and its stop words removed.

mod attributes;
mod lexer;
mod options;
mod parser;
mod ranges;
mod terms;
#[cfg(test)]
mod tests;

use std::ops::Bound;

pub(crate) use options::QueryOptions;
pub(crate) use options::{Expander, Rescorer};

use super::arguments::check_limit;
use super::schema::FieldId;
use crate::resp::CommandError;

/// The maximum length of a query's text.
pub(crate) const QUERY_BYTES_MAX: usize = 1 << 20;
/// The maximum number of terms and operators of a query, including the words of its phrases.
pub(crate) const TOKENS_MAX: usize = 65_536;
/// The maximum number of nested parentheses, negations and field modifiers.
pub(crate) const DEPTH_MAX: usize = 256;
/// The maximum number of bytes that parameters add to a query. Each use of a parameter counts.
pub(crate) const SUBSTITUTED_BYTES_MAX: usize = 4 << 20;
/// The maximum number of parameters of a query.
pub(crate) const PARAMETERS_MAX: usize = 16_384;
/// The largest k of a KNN search.
pub(crate) const K_MAX: usize = 1_000_000;
/// The maximum number of vector distances to which a query gives an alias.
pub(crate) const DISTANCES_MAX: usize = 64;
/// The maximum number of operands of an intersection with SLOP or INORDER.
pub(crate) const NEAR_OPERANDS_MAX: usize = 256;

/// A parsed query.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Query {
    pub(crate) filter: Node,
    /// The KNN clause, if any. It restricts the matches of `filter` to those nearest to a vector.
    pub(crate) knn: Option<Knn>,
}

/// A condition on documents.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Node {
    All,
    Nothing,
    And(Vec<Node>),
    /// An intersection whose words must also lie close together or in order.
    Near(Proximity, Vec<Node>),
    Or(Vec<Node>),
    Not(Box<Node>),
    /// `~`: matches every document, and adds to the score of those that match the child.
    Optional(Box<Node>),
    /// A node whose score is multiplied by a weight: `=>{$weight: w}`.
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
    /// Three or more ideographs, which may form several words. Each must occur next to one of its neighbors from the
    /// query, in one of these TEXT fields.
    Ideographs {
        fields: Vec<FieldId>,
        characters: Vec<Vec<u8>>,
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
    /// The documents within a distance of `vector`, which has the field's dimension. `alias` names the distance in
    /// results.
    VectorRange {
        field: FieldId,
        vector: Vec<u8>,
        radius: f64,
        epsilon: Option<f64>,
        alias: Option<Vec<u8>>,
    },
}

/// The SLOP and INORDER conditions. The default imposes no restriction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Proximity {
    /// The maximum number of other words between the operands, in total.
    pub(crate) slop: Option<usize>,
    pub(crate) is_ordered: bool,
}

/// The words or tags that a term matches. An empty `Exact` matches the empty value of an INDEXEMPTY field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Pattern {
    Exact(Vec<u8>),
    Prefix(Vec<u8>),
    Suffix(Vec<u8>),
    Infix(Vec<u8>),
    /// `w'…'`, with `*`, `?` and backslash escapes.
    Wildcard(Vec<u8>),
    /// `%word%`: the words within this Levenshtein distance, which is the number of percent signs on each side.
    Fuzzy(Vec<u8>, usize),
}

/// A search for nearest neighbours.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Knn {
    pub(crate) field: FieldId,
    /// The query vector, which has the field's dimension and element type.
    pub(crate) vector: Vec<u8>,
    pub(crate) k: usize,
    pub(crate) ef_runtime: Option<usize>,
    /// The name of the distance in results.
    pub(crate) alias: Vec<u8>,
}

/// The function that ranks matches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Scorer {
    #[default]
    Bm25Std,
    Bm25,
    TfIdf,
    TfIdfDocNorm,
    DisMax,
    DocScore,
}

impl Query {
    /// Adds a condition to the filter.
    pub(crate) fn restrict(&mut self, condition: Node) {
        self.filter = match std::mem::replace(&mut self.filter, Node::All) {
            Node::All => condition,
            Node::And(mut children) => {
                children.push(condition);
                Node::And(children)
            }
            filter => Node::And(vec![filter, condition]),
        };
    }

    /// The aliases of the vector distances that the query yields. The KNN clause's alias comes first.
    pub(crate) fn distance_aliases(&self) -> Vec<&[u8]> {
        let mut aliases: Vec<&[u8]> = self.knn.iter().map(|knn| &knn.alias[..]).collect();
        self.filter.visit(&mut |node| {
            if let Node::VectorRange { alias: Some(alias), .. } = node {
                aliases.push(alias);
            }
        });
        aliases
    }

    /// Does the filter search TEXT fields?
    pub(crate) fn has_words(&self) -> bool {
        let mut has_words = false;
        self.filter.visit(&mut |node| {
            has_words |= matches!(node, Node::Word { .. } | Node::Phrase { .. } | Node::Ideographs { .. })
        });
        has_words
    }
}

impl Node {
    /// Applies the query's SLOP and INORDER to every intersection. An intersection's own `$slop` attribute takes
    /// precedence.
    fn apply_proximity(&mut self, default: Proximity) -> Result<(), CommandError> {
        if let Node::And(children) = self
            && default != Proximity::default()
        {
            *self = Node::Near(default, std::mem::take(children));
        }
        if let Node::Near(own, children) = self {
            check_limit(children.len(), NEAR_OPERANDS_MAX, "operands with SLOP or INORDER")?;
            *own = Proximity { slop: own.slop.or(default.slop), is_ordered: own.is_ordered || default.is_ordered };
        }
        match self {
            Node::And(children) | Node::Near(_, children) | Node::Or(children) => {
                children.iter_mut().try_for_each(|child| child.apply_proximity(default))
            }
            Node::Not(child) | Node::Optional(child) | Node::Weighted(_, child) => child.apply_proximity(default),
            _ => Ok(()),
        }
    }

    /// Makes tags add nothing to the score, unless they have a `$weight` of their own.
    pub(crate) fn mute_tags(&mut self) {
        match self {
            Node::Tag { .. } => *self = Node::Weighted(0.0, Box::new(std::mem::replace(self, Node::All))),
            Node::Weighted(_, child) if matches!(**child, Node::Tag { .. }) => {}
            Node::And(children) | Node::Near(_, children) | Node::Or(children) => {
                for child in children.iter_mut() {
                    child.mute_tags();
                }
            }
            Node::Not(child) | Node::Optional(child) | Node::Weighted(_, child) => child.mute_tags(),
            _ => {}
        }
    }

    /// Passes this node and its descendants to `visitor`, in the order of the query text.
    pub(crate) fn visit<'a>(&'a self, visitor: &mut impl FnMut(&'a Node)) {
        visitor(self);
        match self {
            Node::And(children) | Node::Near(_, children) | Node::Or(children) => {
                for child in children {
                    child.visit(visitor);
                }
            }
            Node::Not(child) | Node::Optional(child) | Node::Weighted(_, child) => child.visit(visitor),
            _ => {}
        }
    }
}
