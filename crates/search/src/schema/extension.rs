//! The part of an index's definition that is not in its `Schema`, whose encoding is part of the protocol between shards.

use std::collections::BTreeMap;

use super::FieldId;
use crate::vocabulary::Synonyms;

/// The compressions of SVS-VAMANA.
pub(super) const VAMANA_COMPRESSIONS: [&str; 6] = ["LVQ8", "LVQ4", "LVQ4x4", "LVQ4x8", "LeanVec4x8", "LeanVec8x8"];
pub(super) const TRAINING_THRESHOLD_DEFAULT: usize = 10_240;

/// Stored in the catalog, beside the index's `Schema`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Extension {
    /// The hash field or JSON path that names the language in which a document is stemmed.
    pub(crate) language_field: Option<Vec<u8>>,
    /// The hash field that holds a document's payload.
    pub(crate) payload_field: Option<Vec<u8>>,
    pub(crate) vectors: BTreeMap<FieldId, VectorOptions>,
    pub(crate) synonyms: Synonyms,
}

/// Options of a vector field that are only recorded and reported. The field is an uncompressed HNSW graph.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct VectorOptions {
    /// GRAPH_MAX_DEGREE, if the field was declared as SVS-VAMANA.
    pub vamana_degree: Option<usize>,
    /// COMPRESSION and TRAINING_THRESHOLD.
    pub compression: Option<(&'static str, usize)>,
    pub reduce: Option<usize>,
}

impl Extension {
    /// Do both read the same parts of a document, so that an index that was built for one serves the other?
    pub fn reads_like(&self, other: &Extension) -> bool {
        self.language_field == other.language_field && self.payload_field == other.payload_field
    }

    /// Is this hash field omitted from a document's content?
    pub(crate) fn hides(&self, name: &[u8]) -> bool {
        [&self.language_field, &self.payload_field].into_iter().flatten().any(|field| field == name)
    }

    pub(super) fn vector(&self, field: usize) -> VectorOptions {
        self.vectors.get(&(field as FieldId)).copied().unwrap_or_default()
    }

    pub(crate) fn set_vector(&mut self, field: usize, options: VectorOptions) {
        self.vectors.extend((options != VectorOptions::default()).then_some((field as FieldId, options)));
    }

    /// Can commands turn `older`, the extension of an index with this many fields, into this one?
    pub(crate) fn extends(&self, older: &Extension, field_count: usize) -> bool {
        self.reads_like(older)
            && self.vectors.range(..field_count as FieldId).eq(&older.vectors)
            && self.synonyms.includes(&older.synonyms)
    }
}
