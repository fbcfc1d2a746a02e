//! FT.AGGREGATE: a pipeline of steps over the rows of the matching documents.
//!
//! Each shard's `Collector` runs the pipeline on its own rows, up to and including the first GROUPBY, SORTBY or LIMIT,
//! so its `Partial` holds only reducer states or the best rows. The `Merger` completes that step across the shards, and
//! runs the remaining steps. A KNN query has an implicit first step that keeps the k nearest rows, so its whole
//! pipeline runs in the merger.
//!
//! Deliberately absent: the table of cursors and all timing, which belong to the caller.

mod arguments;
mod arrange;
mod collector;
mod expression;
mod group;
pub(crate) mod hybrid;
mod merger;
mod plan;
mod records;
mod reducer;
#[cfg(test)]
mod tests;
mod value;

use super::query::{Query, QueryOptions};
use super::schema::Schema;
use crate::resp::CommandError;

use arguments::Arguments;
pub use collector::Collector;
pub use merger::Merger;
use plan::Plan;
pub use records::Partial;

/// The maximum number of rows of a reply without a cursor, of a sort, and of a GROUPBY; also the maximum number of
/// values of a TOLIST.
pub(crate) const ROWS_MAX: usize = 1_000_000;
/// The maximum number of bytes that a result, a sort or a GROUPBY may hold.
pub(crate) const BYTES_MAX: usize = 256 << 20;
/// The maximum number of bytes of one row.
pub(crate) const ROW_BYTES_MAX: usize = 64 << 20;
/// The maximum number of bytes that functions, comparisons and grouping may read or produce for one row.
pub(crate) const ROW_WORK_MAX: usize = 16 << 20;
/// The maximum number of steps of a pipeline. The next constant is the maximum number of GROUPBY steps among them.
pub(crate) const STEPS_MAX: usize = 256;
pub(crate) const GROUPINGS_MAX: usize = 16;
/// The maximum number of properties of a row, and the maximum number of arguments of a step.
pub(crate) const PROPERTIES_MAX: usize = 1024;
/// The maximum number of bytes of all expressions of a request.
pub(crate) const EXPRESSION_BYTES_MAX: usize = 128 << 10;
/// The deepest nesting in an expression.
pub(crate) const EXPRESSION_DEPTH_MAX: usize = 64;
/// The maximum number of values of a RANDOM_SAMPLE.
pub(crate) const SAMPLE_LEN_MAX: usize = 1000;

/// A parsed FT.AGGREGATE command.
pub struct Request {
    pub(crate) query: Query,
    pub(crate) options: QueryOptions,
    cursor: Option<CursorOptions>,
    plan: Plan,
}

/// The arguments of WITHCURSOR.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CursorOptions {
    /// The number of rows in a page.
    pub(crate) count: usize,
    /// The idle time after which the cursor may be deleted.
    pub max_idle_ms: u64,
}

impl Request {
    /// Parses the arguments of FT.AGGREGATE. `argv` starts with the query text.
    pub(crate) fn parse(schema: &Schema, argv: &[&[u8]]) -> Result<Request, CommandError> {
        let Some(text) = argv.first() else { return Err(error("No query string provided")) };
        let arguments = Arguments::default().parse(argv)?;
        let query = Query::parse(text, schema, &arguments.options)?;
        let plan = Plan::new(schema, &query, &arguments)?;
        Ok(Request { query, options: arguments.options, cursor: arguments.cursor, plan })
    }

    /// The argument of TIMEOUT.
    pub(crate) fn timeout_ms(&self) -> Option<u64> {
        self.options.timeout_ms
    }

    /// The arguments of WITHCURSOR.
    pub(crate) fn cursor(&self) -> Option<CursorOptions> {
        self.cursor
    }

    /// The maximum number of rows of the result. With a cursor only its bytes are limited.
    fn rows_max(&self) -> usize {
        if self.cursor.is_some() { usize::MAX } else { ROWS_MAX }
    }
}

/// Creates an error without an error code, as RediSearch does.
fn error(text: impl Into<std::borrow::Cow<'static, str>>) -> CommandError {
    CommandError::coded(text)
}

fn malformed() -> CommandError {
    CommandError::err("malformed partial aggregation result")
}
/// The slot that identifies a row and breaks ties in sorts: the key of a document, or the properties of a group.
pub(crate) const ID_SLOT: usize = 0;
/// The number of rows that SORTBY keeps if it has neither MAX nor LIMIT.
pub(super) const SORTED_ROWS_DEFAULT: usize = 10;
