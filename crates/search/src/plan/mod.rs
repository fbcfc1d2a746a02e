//! The kind of a query and the result of a shard, as they travel between nodes. Deliberately absent: running a query
//! (`evaluation`). Used by the protocol between shards.

use serde::{Deserialize, Serialize};

use super::index::tag_values;
use super::{aggregate, results};

/// The command that reads an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Kind {
    Search,
    Aggregate,
    Info,
    TagValues,
}

/// The result of one shard.
#[derive(Serialize, Deserialize)]
pub enum Partial {
    Search(results::Partial),
    Aggregate(aggregate::Partial),
    /// Never sent. It keeps the position by which the postcard format identifies the next variant.
    Reserved,
    TagValues(tag_values::Partial),
}
