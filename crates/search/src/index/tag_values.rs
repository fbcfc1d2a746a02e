//! FT.TAGVALS: the distinct tags of a field, collected from each shard's dictionary and merged in order.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};

use super::matcher::has_value;
use super::{DocId, Index};
use crate::arguments::check_limit;
use crate::resp::{CommandError, Reply};
use crate::results::RESULT_BYTES_MAX;
use crate::schema::{FieldId, FieldKind, Schema};
use crate::{Budget, Progress, Scope};

/// The estimated time to visit a posting, or to move a tag.
const ITEM_NS: usize = 100;

/// The tags of one shard, in ascending order.
#[derive(Default, Serialize, Deserialize)]
pub struct Partial(VecDeque<Vec<u8>>);

/// Finds the tags of the documents that a query could match.
pub(crate) struct Collector {
    field: FieldId,
    /// The tag and the document ID of the next posting to visit.
    position: (Vec<u8>, DocId),
    tags: Partial,
    bytes: usize,
}

/// Merges the tags of all shards, and writes the reply.
pub(crate) struct Merger {
    shards: Vec<Partial>,
    tags: VecDeque<Vec<u8>>,
    is_header_written: bool,
}

/// The TAG field with this name.
///
/// # Errors
/// If there is none.
pub(crate) fn parse_field(schema: &Schema, name: &[u8]) -> Result<FieldId, CommandError> {
    let (id, field) = schema.field(name).ok_or(CommandError::coded("No such field"))?;
    if matches!(field.kind, FieldKind::Tag { .. }) { Ok(id) } else { Err(CommandError::coded("Not a tag field")) }
}

impl Collector {
    pub(crate) fn new(field: FieldId) -> Collector {
        Collector { field, position: (Vec::new(), 0), tags: Partial::default(), bytes: 0 }
    }

    /// Continues collecting tags for about `budget`. Returns the result once it is complete.
    ///
    /// # Errors If the result exceeds its limit.
    pub(crate) fn step(
        &mut self,
        index: &Index,
        scope: Scope<'_>,
        budget: &mut Budget,
    ) -> Result<Option<Partial>, CommandError> {
        let Some(dictionary) = index.tags(self.field).map(|tags| tags.dictionary()) else {
            return Ok(Some(Partial::default()));
        };
        for term in dictionary.terms_from(&self.position.0) {
            let tag = dictionary.terms().bytes(term);
            let from = if tag == self.position.0 { self.position.1 } else { 0 };
            for doc in dictionary.postings(term).runs_from(from).flatten().map(|posting| posting.doc) {
                if budget.is_spent() {
                    self.position = (tag.to_vec(), doc);
                    return Ok(None);
                }
                budget.spend(ITEM_NS);
                if has_value(index, scope, doc, self.field) {
                    budget.spend(tag.len() / 4);
                    self.bytes += size_of::<Vec<u8>>() + tag.len();
                    check_limit(self.bytes, RESULT_BYTES_MAX, "bytes in the search result")?;
                    self.tags.0.push_back(tag.to_vec());
                    break;
                }
            }
        }
        Ok(Some(std::mem::take(&mut self.tags)))
    }
}

impl Merger {
    pub(crate) fn new(shards: Vec<Partial>) -> Merger {
        Merger { shards, tags: VecDeque::new(), is_header_written: false }
    }

    /// Continues merging for about `budget`.
    pub(crate) fn step(&mut self, budget: &mut Budget) -> Progress {
        while !budget.is_spent() {
            budget.spend(ITEM_NS + 10 * self.shards.len());
            let shards = self.shards.iter_mut().map(|shard| &mut shard.0).filter(|tags| !tags.is_empty());
            let least = shards.min_by(|left, right| left[0].cmp(&right[0])).and_then(VecDeque::pop_front);
            let Some(tag) = least else { return Progress::Done };
            if self.tags.back() != Some(&tag) {
                self.tags.push_back(tag);
            }
        }
        Progress::More
    }

    /// Writes the next part of the reply, after `step` is done.
    pub(crate) fn write(&mut self, reply: &mut Reply<'_>, budget: &mut Budget) -> Progress {
        if !std::mem::replace(&mut self.is_header_written, true) {
            reply.set(self.tags.len());
        }
        while !budget.is_spent()
            && let Some(tag) = self.tags.pop_front()
        {
            budget.spend(ITEM_NS + tag.len() / 4);
            reply.bulk(&tag);
        }
        if self.tags.is_empty() { Progress::Done } else { Progress::More }
    }
}
